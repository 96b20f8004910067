//! Groups, windows and units: which blocks belong together.

use farview_block::inventory::state::replacements;
pub(crate) use farview_block::is_tombstone;
pub(crate) use farview_block::lineage::{LabelMap, is_live, labels, sources, without};
use farview_block::{BlockId, BlockMeta, FetchedBlock};
use farview_model::{Labels, Slots};
use std::collections::BTreeMap;
use xxhash_rust::xxh64::Xxh64;

pub(crate) const HOUR: i64 = 3_600_000;
pub(crate) const DAY: i64 = 24 * HOUR;
/// Length of a window, ms. It is the longest range that compaction creates, and the same as in [`Slots::of_block`].
pub(crate) const FORTNIGHT: i64 = 14 * DAY;
/// The finer resolution of downsampled blocks, ms. The coarser one is [`HOUR`].
pub(crate) const FIVE_MINUTES: i64 = 300_000;

/// Identifies a group: the external labels without replica labels, and the resolution in ms.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupKey {
    pub(crate) labels: LabelMap,
    pub(crate) resolution: i64,
}

/// The groups of a bucket.
pub(crate) type Groups = BTreeMap<GroupKey, Group>;

/// The part of a stream that one compactor works on at a time: the blocks with the same labels and resolution that begin in the same window.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Unit {
    pub(crate) labels: LabelMap,
    pub(crate) resolution: i64,
    /// Number of the window, counted from the epoch.
    pub(crate) window: i64,
}

impl Unit {
    /// Returns the name of the unit in the keys of claims.
    pub(crate) fn name(&self) -> String {
        let mut hash = Xxh64::new(0);
        for (name, value) in &self.labels {
            for part in [name.as_bytes(), &[0xff], value.as_bytes(), &[0xff]] {
                hash.update(part);
            }
        }
        hash.update(&self.resolution.to_le_bytes());
        hash.update(&self.window.to_le_bytes());
        format!("{:016x}", hash.digest())
    }

    /// Returns the slot by which compactors divide the units.
    pub(crate) fn slot(&self) -> u8 {
        Slots::of_block(&Labels::from_pairs(&self.labels), self.window.saturating_mul(FORTNIGHT))
    }
}

/// The live blocks of a group: complete, not marked for deletion, and not replaced by another one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Group {
    /// Sorted by start time and ID.
    pub(crate) blocks: Vec<FetchedBlock>,
    /// Blocks whose sources are all in another live block, with the ID of that block.
    pub(crate) replaced: Vec<(FetchedBlock, BlockId)>,
}

impl Group {
    /// Separates the blocks that are replaced by others. They differ in no other labels than `replica_labels`.
    pub(crate) fn new(candidates: Vec<FetchedBlock>, replica_labels: &[String]) -> Self {
        let replaced = replacements(&candidates, replica_labels);
        let mut group = Self::default();
        for block in candidates {
            match replaced.get(&block.meta.ulid) {
                Some(holder) => group.replaced.push((block, *holder)),
                None => group.blocks.push(block),
            }
        }
        group.blocks.sort_by_key(|block| (block.meta.min_time, block.meta.ulid));
        group
    }

    /// Returns the group after `inputs` have been replaced by `result`.
    pub(crate) fn with(&self, result: FetchedBlock, inputs: &[FetchedBlock], replica_labels: &[String]) -> Self {
        let is_input = |block: &&FetchedBlock| inputs.iter().any(|input| input.meta.ulid == block.meta.ulid);
        let others = self.blocks.iter().filter(|block| !is_input(block)).cloned();
        Self::new(others.chain([result]).collect(), replica_labels)
    }
}

/// Puts the live blocks into groups. Labels in `replica_labels` do not separate groups.
pub(crate) fn groups<'a>(blocks: impl IntoIterator<Item = &'a FetchedBlock>, replica_labels: &[String]) -> Groups {
    let mut groups: BTreeMap<GroupKey, Vec<FetchedBlock>> = BTreeMap::new();
    for block in blocks.into_iter().filter(|block| is_live(block)) {
        let labels = without(labels(&block.meta), replica_labels);
        groups.entry(GroupKey { labels, resolution: block.meta.resolution() }).or_default().push(block.clone());
    }
    groups.into_iter().map(|(key, blocks)| (key, Group::new(blocks, replica_labels))).collect()
}

/// Returns the end of the aligned range with the length `size` in which a block begins, ms.
pub(crate) fn range_end(meta: &BlockMeta, size: i64) -> i64 {
    (meta.min_time.div_euclid(size) + 1).saturating_mul(size)
}

/// Writes labels as `{a="b"}`.
pub(crate) fn show(labels: &LabelMap) -> String {
    Labels::from_pairs(labels).to_string()
}
