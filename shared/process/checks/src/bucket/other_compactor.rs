//! A compactor other than Farview's that works on the same bucket.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "other-compactor", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.all("compact").filter_map(|service| {
        let (block, created) = service.compactor.as_ref()?.foreign_block.as_ref()?;
        let finding = Finding::new(Critical,
            format!("A compactor of Thanos works on the same bucket: it has created block {block}."),
            "Samples can be duplicated while both run. The compactor of Farview pauses until an hour after the last such block.",
            "Stop one of the two compactors.");
        Some(finding.at(service).since(*created))
    });
    findings.collect()
}
