//! Receivers that refuse samples.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "samples-refused", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let problems =
        installation.services.iter().filter_map(|service| Some((service, service.refused_samples.as_ref()?)));
    let findings = problems.map(|(service, problem)| {
        Finding::new(
            Warning,
            format!("Pushed samples are refused: {}.", problem.error),
            "They are lost, unless the sender tries again and succeeds.",
            "Correct the sender, or raise the limit that the message names.",
        )
        .at(service)
        .since(problem.since)
    });
    findings.collect()
}
