//! Prometheus servers that have targets and no recent samples.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation, MINUTE};
use farview_facts::Service;

pub(crate) const CHECK: Check = Check { id: "no-new-samples", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let empty = installation.endpoints().filter(|(_, endpoint)| endpoint.trial == Some(Ok(0)));
    let sidecars = empty.filter_map(|(_, endpoint)| installation.service_at(endpoint));
    let has_targets =
        |service: &&Service| matches!(&service.prometheus, Some(Ok(prometheus)) if !prometheus.targets.is_empty());
    // A new server has not scraped yet.
    let has_had_time =
        |service: &&Service| service.started.is_some_and(|started| installation.now - started > 10 * MINUTE);
    let findings = sidecars.filter(has_targets).filter(has_had_time).map(|service| {
        Finding::new(
            Critical,
            "Prometheus has targets, but its sidecar returns no sample of `up` for the last 10 minutes.",
            "Queries and rules lack its current data.",
            "Check the log and the disk of Prometheus, and the clock of its machine.",
        )
        .at(service)
    });
    findings.collect()
}
