//! A DNS name of endpoints that has no addresses, or cannot be looked up.

use crate::Severity::{Critical, Warning};
use crate::{Check, Finding, Installation, Place};
use farview_facts::Service;
use farview_facts::query::{Answer, Name};

pub(crate) const CHECK: Check = Check { id: "name-without-addresses", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.names().filter_map(|(query, name)| {
        let target = &name.target;
        let (summary, remedy) = match &name.answer {
            Answer::Absent => (
                format!("The name {target} has no addresses."),
                "Correct the name in `--endpoint`. In Kubernetes, check that the selector of the Service matches running pods, and set `publishNotReadyAddresses: true`.",
            ),
            Answer::Failed(why) => (
                format!("The name {target} cannot be looked up: {why}."),
                "Check the DNS servers in /etc/resolv.conf or `--farview.dns-server`, and that a network policy allows port 53.",
            ),
            Answer::Found(_) | Answer::Truncated => return None,
        };
        Some(unresolved(query, name, summary, remedy))
    });
    findings.collect()
}

/// Returns the finding for a name without a current answer.
pub(crate) fn unresolved(query: &Service, name: &Name, summary: String, remedy: &str) -> Finding {
    let (severity, consequence) = match name.known.is_empty() {
        true => (
            Critical,
            "The data of its endpoints are missing from all answers. Strict queries fail, such as those of Thanos' ruler.",
        ),
        false => (Warning, "The known addresses are still used, but new pods are not found."),
    };
    let since = if name.answer == Answer::Absent { None } else { name.last_success };
    let missing = query.query.iter().flat_map(|state| &state.missing).find(|one| one.address == name.target);
    let finding = Finding::new(severity, summary, consequence, remedy).at(Place::address("name", &name.target));
    finding.since(since.or(missing.map(|one| one.since)))
}
