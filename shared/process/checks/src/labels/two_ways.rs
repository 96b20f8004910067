//! Targets whose series arrive through a sidecar and through a receiver.

use crate::Severity::Critical;
use crate::finding::labels;
use crate::installation::{replica_labels, without};
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "targets-arrive-twice", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (query, _) in installation.queries() {
        let ignored = replica_labels(query);
        let receivers = installation.all("receive").filter(|receiver| installation.reads(query, receiver));
        let receivers =
            Vec::from_iter(receivers.filter(|receiver| !ignored.contains(receiver.flag("receive.tenant-label-name"))));
        for (sidecar, server) in installation.servers().filter(|(sidecar, _)| installation.reads(query, sidecar)) {
            let own = without(&server.labels, &ignored);
            let is_pushed = receivers.iter().flat_map(|receiver| &receiver.pushed_targets).any(|(hash, pushed)| {
                server.targets.binary_search(hash).is_ok()
                    && own.iter().all(|(name, value)| pushed.get(name) == Some(value))
            });
            if is_pushed {
                let finding = Finding::new(
                    Critical,
                    format!("The series of {} arrive through a sidecar and through remote write.", labels(&own)),
                    "The pushed copy has the label of its tenant, so sums and counts are twice as high.",
                    "Remove `remote_write` from this Prometheus, or remove its sidecar.",
                );
                findings.push(finding.at(sidecar));
            }
        }
    }
    findings
}
