//! Senders whose series have equal labels.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "senders-with-equal-labels", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let problems = installation.services.iter().filter_map(|service| Some((service, service.twin_senders.as_ref()?)));
    let findings = problems.map(|(service, problem)| {
        Finding::new(
            Critical,
            format!("Two senders have equal labels: {}.", problem.error),
            "Their samples are mixed in one series, so that counters seem to be reset and rates are too high.",
            "Give each sender its own external labels. Replicas need different values of `prometheus_replica`.",
        )
        .at(service)
        .since(problem.since)
    });
    findings.collect()
}
