//! Volumes without free space.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "disk-full", run };

/// A volume with less free space is full, in bytes.
const MIN_FREE: u64 = 16 << 20;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.processes().filter_map(|service| {
        let (flag, _) = service.free_space.iter().find(|(_, free)| **free < MIN_FREE)?;
        let finding = Finding::new(
            Critical,
            format!("The volume of --{flag} is full."),
            "No blocks or index headers can be written there, and a Prometheus on it loses new samples.",
            "Enlarge the volume, or remove other files from it.",
        );
        Some(finding.at(service))
    });
    findings.collect()
}
