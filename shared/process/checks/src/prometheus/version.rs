//! A version of Prometheus with a fault that matters for its settings. The faults are from the changelog of Prometheus.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation};
use farview_facts::prometheus::Prometheus;

pub(crate) const CHECK: Check = Check { id: "prometheus-version", run };

/// A fault: the first version without it, the condition under which it matters, and its consequence.
type Fault = ([u32; 3], fn(&Prometheus) -> bool, &'static str);

const FAULTS: [Fault; 3] = [
    ([2, 13, 0], |_| true, "It cannot stream remote read, and holds each answer for the sidecar in memory."),
    (
        [2, 40, 4],
        |one| !one.flag("web.config.file").is_empty(),
        "Its basic authentication can be bypassed, unless the fix of CVE-2022-46146 was backported.",
    ),
    ([2, 49, 0], |one| one.out_of_order_window > 0, "Queries over late samples can fail or be inaccurate."),
];

fn numbers(version: &str) -> Option<[u32; 3]> {
    let mut parts = version.trim_start_matches('v').split(|c: char| !c.is_ascii_digit()).map(|part| part.parse().ok());
    Some([parts.next()??, parts.next()??, parts.next()??])
}

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.servers().filter_map(|(sidecar, prometheus)| {
        let version = numbers(&prometheus.version)?;
        let ([major, minor, patch], _, consequence) =
            FAULTS.iter().rfind(|(fixed, matters, _)| version < *fixed && matters(prometheus))?;
        let remedy = format!("Update Prometheus to version {major}.{minor}.{patch} or newer.");
        let finding = Finding::new(
            Warning,
            format!("Prometheus {} has a known fault.", prometheus.version),
            *consequence,
            remedy,
        );
        Some(finding.at(sidecar).since(prometheus.started))
    });
    findings.collect()
}
