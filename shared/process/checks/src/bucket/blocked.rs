//! Blocks that a compactor cannot process.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "compaction-blocked", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let blocked = installation
        .all("compact")
        .flat_map(|service| service.compactor.iter().flat_map(|state| &state.blocked).map(move |one| (service, one)));
    let findings = blocked.map(|(service, one)| {
        Finding::new(
            Warning,
            format!("The compactor cannot process block {}: {}.", one.block, one.reason),
            "The blocks of this time are not compacted or downsampled. Other blocks are not affected.",
            "Remove the cause, or use this. Commands need `--objstore.config-file`.",
        )
        .command(&one.command)
        .at(service)
        .since(one.since)
    });
    findings.collect()
}
