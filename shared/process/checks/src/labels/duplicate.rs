//! Several Prometheus servers with the same external labels.

use crate::Severity::Critical;
use crate::finding::labels;
use crate::installation::have_other_targets;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "labels-duplicate", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let pairs = installation.namesakes(|a, b| {
        // Otherwise two clusters share a name.
        a.1.labels == b.1.labels && !(installation.are_in_different_clusters(a.0, b.0) && have_other_targets(a.1, b.1))
    });
    let findings = pairs.into_iter().map(|((sidecar, prometheus), (_, other))| {
        Finding::new(Critical,
            format!("Several Prometheus servers have the external labels {}.", labels(&prometheus.labels)),
            "Their samples get mixed, so that rates and sums are wrong. Their blocks overlap and are not compacted.",
            "Give each server its own value in `global.external_labels`. Replicas differ in one label, such as `replica: a` and `replica: b`, which `--query.replica-label` names.")
        .at(sidecar).since(prometheus.started.max(other.started))
    });
    findings.collect()
}
