//! Patterns of rule files that match nothing.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "rule-files-missing", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    // One of several patterns may be meant for files that come later, as with the Prometheus Operator.
    let rulers = installation.rulers().filter(|(_, ruler)| ruler.rules == 0);
    let patterns = rulers.flat_map(|(service, ruler)| ruler.unmatched.iter().map(move |pattern| (service, pattern)));
    let findings = patterns.map(|(service, pattern)| {
        Finding::new(
            Warning,
            format!("--rule-file={pattern} matches no file."),
            "The ruler has no rules, and sends no alerts.",
            "Correct the pattern, or mount the rule files there.",
        )
        .in_flags_of(service)
    });
    findings.collect()
}
