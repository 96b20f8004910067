//! Blocks with the same labels and times that no compactor has merged.

use crate::Severity::Warning;
use crate::finding::{labels, range};
use crate::{Check, Finding, HOUR, Installation};

pub(crate) const CHECK: Check = Check { id: "overlaps", run };

/// Blocks with late samples overlap others until a compactor merges them.
const MERGED_WITHIN: i64 = 12 * HOUR;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.streams().filter_map(|(store, stream)| {
        let overlap = stream.overlap.as_ref().filter(|overlap| installation.now - overlap.since > MERGED_WITHIN)?;
        let compactors = installation.compactors_of(store);
        let mut blocked = compactors.iter().flat_map(|service| &service.compactor).flat_map(|state| &state.blocked);
        // The compactor knows more about it.
        if blocked.any(|one| overlap.blocks.iter().any(|block| one.block == *block || one.reason.contains(block))) {
            return None;
        }
        let [first, second] = &overlap.blocks;
        let finding = Finding::new(Warning,
            format!("The blocks {first} and {second} of {} overlap {}.", labels(&stream.labels), range(overlap.range)),
            "Queries read both. If they are from different servers, their samples get mixed.",
            "If one server has written both, run `farview compact --wait`, which merges them. Otherwise give each server unique external labels, and mark one block for deletion with `farview tools bucket mark`.");
        Some(finding.at(store).since(overlap.since))
    });
    findings.collect()
}
