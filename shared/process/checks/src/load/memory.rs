//! Memory that is near its limit, and flags that allow more memory than the container has.

use crate::Severity::{Critical, Warning};
use crate::finding::size;
use crate::{Check, Finding, Installation};
use farview_config::ByteSize;
use farview_facts::Service;

pub(crate) const CHECK: Check = Check { id: "memory", run };

/// The share of a limit from which it is reported.
const NEAR: f64 = 0.9;
/// Flags for the memory of one service. These amounts are used at the same time.
const FLAGS: [&str; 9] = [
    "query.max-total-bytes",
    "query.cache-size",
    "chunk-pool-size",
    "index-cache-size",
    "store.index-header-memory",
    "store.limits.total-bytes",
    "farview.compact-memory",
    "farview.journal-memory",
    "farview.write-memory",
];

/// Compares the flags that are set with the limit of the container. Defaults adapt to that limit.
fn overcommitted(service: &Service) -> Option<Finding> {
    let flags: Vec<&str> = FLAGS.into_iter().filter(|flag| service.explicit.contains(*flag)).collect();
    let sum =
        flags.iter().filter_map(|flag| service.flag(flag).parse().ok()).map(ByteSize::get).fold(0, u64::saturating_add);
    let limit = service.memory_limit.filter(|limit| sum > *limit)?;
    let finding = Finding::new(
        Warning,
        format!("The flags allow {} of memory, but the container has {}.", size(sum), size(limit)),
        "The service uses less than the flags say, so that large requests fail earlier than expected.",
        format!("Raise `resources.limits.memory` to {}Mi, or lower `--{}`.", (sum >> 20) * 5 / 4, flags.join("`, `--")),
    );
    Some(finding.in_flags_of(service))
}

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let processes: Vec<&Service> = installation.processes().collect();
    let uses = installation.services.iter().flat_map(|service| service.memory.iter().map(move |one| (service, one)));
    let near = uses.filter(|(service, one)| {
        one.used as f64 >= NEAR * one.limit as f64
            && (one.flag.is_some() || processes.iter().any(|first| first.id == service.id))
    });
    let findings = near.map(|(service, one)| {
        let limit = size(one.limit);
        match &one.flag {
            Some(flag) => Finding::new(
                if one.used > one.limit { Critical } else { Warning },
                format!("The service uses more than 90 % of {flag}={limit}."),
                "At the limit, it refuses new samples.",
                format!("Add members, or raise `{flag}` and the memory of the container."),
            ),
            None => Finding::new(
                Warning,
                format!("The service uses more than 90 % of the {limit} of its container."),
                "At the limit, the kernel kills it.",
                format!("Raise `resources.limits.memory` to {}Mi.", (one.limit >> 20) * 3 / 2),
            ),
        }
        .at(service)
    });
    findings.chain(processes.iter().filter_map(|service| overcommitted(service))).collect()
}
