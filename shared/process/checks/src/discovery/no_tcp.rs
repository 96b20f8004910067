//! A DNS answer that does not fit into a UDP packet, while TCP is blocked.

use crate::{Check, Finding, Installation};

use super::no_addresses::unresolved;
use farview_facts::query::Answer;

pub(crate) const CHECK: Check = Check { id: "dns-without-tcp", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.names().filter(|(_, name)| name.answer == Answer::Truncated).map(|(query, name)| {
        let summary = format!("The DNS answer for {} is too large for UDP, and TCP does not work.", name.target);
        unresolved(query, name, summary, "Allow TCP to port 53 of the DNS servers, in network policies and firewalls.")
    });
    findings.collect()
}
