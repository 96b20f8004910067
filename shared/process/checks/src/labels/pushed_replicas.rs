//! Replicas that push their samples, and whose label a receiver or a query service does not know.

use crate::Severity::{Advice, Critical};
use crate::installation::replica_labels;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "pushed-replicas", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for receiver in installation.services {
        for (label, is_external) in &receiver.pushed_replica_labels {
            let readers = installation.all("query").filter(|query| installation.reads(query, receiver));
            findings.extend(readers.filter(|query| !replica_labels(query).contains(label.as_str())).map(|query| {
                Finding::new(
                    Critical,
                    format!(
                        "Senders differ in the label {label}, which the query service does not know as a replica label."
                    ),
                    "Each series is returned once for each replica, so that sums and counts are too high.",
                    format!("Start the query service with `--query.replica-label={label}`."),
                )
                .in_flags_of(query)
            }));
            findings.extend((!is_external).then(|| {
                Finding::new(
                    Advice,
                    format!(
                        "Senders differ in the label {label}, which the receiver does not know as a replica label."
                    ),
                    "The compactor cannot deduplicate their blocks, so the bucket keeps the samples of all replicas.",
                    format!("Start the receivers with `--receive.replica-label={label}`."),
                )
                .in_flags_of(receiver)
            }));
        }
    }
    findings
}
