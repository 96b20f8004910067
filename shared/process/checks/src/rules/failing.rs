//! Rules whose query or result is refused.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "rules-failing", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let failed =
        installation.services.iter().flat_map(|service| service.failed_rules.iter().map(move |one| (service, one)));
    let findings = failed.map(|(service, (rule, error))| {
        Finding::new(
            Warning,
            format!("The rule {rule} fails: {error}."),
            "It records nothing, and its alerts do not fire.",
            "Correct its expression. `farview promql test` runs unit tests of rules.",
        )
        .at(service)
    });
    findings.collect()
}
