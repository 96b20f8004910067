//! Servers that differ only in replica labels, but scrape different targets.

use crate::Severity::Critical;
use crate::installation::have_other_targets;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "not-replicas", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let pairs = installation.namesakes(|a, b| {
        a.1.labels != b.1.labels && !installation.are_in_different_clusters(a.0, b.0) && have_other_targets(a.1, b.1)
    });
    let findings = pairs.into_iter().filter_map(|((sidecar, a), (_, b))| {
        let label = a.labels.keys().chain(b.labels.keys()).filter(|name| a.labels.get(*name) != b.labels.get(*name)).min()?;
        let finding = Finding::new(Critical,
            format!("Prometheus servers that differ only in the replica label {label} scrape different targets."),
            "Queries treat them as replicas. Results of their rules replace each other, and the loss of one is not reported as missing data.",
            format!("Remove `--query.replica-label={label}`, or add an external label that tells the servers apart, such as `shard`."));
        Some(finding.at(sidecar).since(a.started.max(b.started)))
    });
    findings.collect()
}
