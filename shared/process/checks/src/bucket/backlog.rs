//! Blocks that have waited for a compactor for more than a day.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation};
use farview_facts::bucket::PROCESSED_WITHIN;

pub(crate) const CHECK: Check = Check { id: "compaction-backlog", run };

/// The last blocks of a stream may stay as they are. This many are the blocks of a day.
const MIN_BLOCKS: usize = 12;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.streams().filter(|(_, stream)| stream.uncompacted >= MIN_BLOCKS).filter_map(|(store, stream)| {
        let compactors = installation.compactors_of(store);
        let states = compactors.iter().flat_map(|service| service.compactor.iter().zip(&service.buckets));
        // Another finding has the cause.
        if states.clone().any(|(state, bucket)| state.foreign_block.is_some() || bucket.failure.is_some()) {
            return None;
        }
        let remedy = match compactors.is_empty() {
            true => "Run `farview compact --wait` with the same `--objstore.config`. If it runs, it cannot write to the bucket: add its address with `--url`.",
            false => "Raise `--compact.concurrency`, or run more compactors. Check that their `--selector.relabel-config` and `--min-time` select these blocks.",
        };
        let finding = Finding::new(Warning,
            format!("Blocks of bucket {} have not been compacted for more than a day.", store.buckets.first().map_or("", |bucket| &bucket.name)),
            "Queries over long ranges become slow, and the retention has no effect.",
            remedy);
        Some(finding.at(store).since(stream.uncompacted_since.map(|time| time + PROCESSED_WITHIN)))
    });
    findings.collect()
}
