//! Servers of different clusters whose external labels differ at most in replica labels.

use crate::Severity::Critical;
use crate::finding::labels;
use crate::installation::{have_other_targets, without};
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "cluster-name-shared", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let pairs =
        installation.namesakes(|a, b| installation.are_in_different_clusters(a.0, b.0) && have_other_targets(a.1, b.1));
    let names = installation.replica_labels();
    let findings = pairs.into_iter().map(|((sidecar, prometheus), (_, other))| {
        Finding::new(Critical,
            format!("Different clusters have the external labels {}.", labels(&without(&prometheus.labels, &names))),
            "Their servers count as replicas. Series with the same name are merged, and the loss of a cluster is not reported.",
            "Give each cluster its own value in `global.external_labels`, such as `cluster: east`. With the manifests of Farview, set `CLUSTER` in the ConfigMap `cluster-env`.")
        .at(sidecar).since(prometheus.started.max(other.started))
    });
    findings.collect()
}
