//! Filters that select the blocks of a bucket to use. They look only at metadata, and record why they exclude a block.

use crate::{BlockId, FetchedBlock};
use farview_model::{LabelsBuilder, RelabelConfig, TimeRange};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Reason why a block is not used, as in the label `state` of the metric `thanos_blocks_meta_synced`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Excluded {
    /// It has no data in the configured time range.
    Time,
    /// The relabelling rules drop it.
    Label,
    /// It was uploaded so recently that it may not be completely visible everywhere.
    TooFresh,
    /// It was marked for deletion longer ago than the configured delay.
    MarkedForDeletion,
    /// Another block contains all of its data.
    Duplicate,
    /// Another store serves it.
    Shard,
}

impl Excluded {
    /// Returns the value of the label `state`.
    pub fn word(self) -> &'static str {
        match self {
            Self::Time => "time-excluded",
            Self::Label => "label-excluded",
            Self::TooFresh => "too-fresh",
            Self::MarkedForDeletion => "marked-for-deletion",
            Self::Duplicate => "duplicate",
            Self::Shard => "shard-excluded",
        }
    }
}

impl fmt::Display for Excluded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// Blocks by ID.
pub type Blocks = BTreeMap<BlockId, FetchedBlock>;
/// Excluded blocks, with the reason.
pub type ExcludedBlocks = BTreeMap<BlockId, Excluded>;

fn exclude(
    blocks: &mut Blocks,
    excluded: &mut ExcludedBlocks,
    reason: Excluded,
    mut is_excluded: impl FnMut(&FetchedBlock) -> bool,
) {
    blocks.retain(|id, block| {
        let excluded_now = is_excluded(block);
        if excluded_now {
            excluded.insert(*id, reason);
        }
        !excluded_now
    });
}

/// Excludes blocks without data in `range`, in ms.
pub fn by_time(blocks: &mut Blocks, excluded: &mut ExcludedBlocks, range: TimeRange) {
    exclude(blocks, excluded, Excluded::Time, |block| !block.meta.range().overlaps(range));
}

/// Excludes blocks that the relabelling rules drop. The rules see the external labels of the block and `__block_id`.
pub fn by_relabelling(blocks: &mut Blocks, excluded: &mut ExcludedBlocks, rules: &[RelabelConfig]) {
    exclude(blocks, excluded, Excluded::Label, |block| {
        let mut builder = LabelsBuilder::new(block.meta.external_labels().labels());
        builder.set("__block_id", &block.meta.ulid.to_string());
        farview_model::relabel(&builder.build(), rules).is_none()
    });
}

/// Excludes blocks for which `keeps` returns false, because other stores serve them.
pub fn by_shard(blocks: &mut Blocks, excluded: &mut ExcludedBlocks, keeps: impl Fn(&FetchedBlock) -> bool) {
    exclude(blocks, excluded, Excluded::Shard, |block| !keeps(block));
}

/// Excludes blocks that were uploaded less than `delay` ms before `now` ([`FetchedBlock::is_fresh`]).
pub fn by_age(blocks: &mut Blocks, excluded: &mut ExcludedBlocks, now: i64, delay: i64) {
    exclude(blocks, excluded, Excluded::TooFresh, |block| block.is_fresh(now, delay));
}

/// Excludes blocks that were marked for deletion more than `delay` ms before `now`.
pub fn by_deletion_mark(blocks: &mut Blocks, excluded: &mut ExcludedBlocks, now: i64, delay: i64) {
    exclude(blocks, excluded, Excluded::MarkedForDeletion, |block| {
        block.deletion.is_some_and(|time| now.saturating_sub(time) > delay)
    });
}

/// Excludes blocks whose data is also in another block with the same external labels and resolution.
pub fn by_duplication(blocks: &mut Blocks, excluded: &mut ExcludedBlocks) {
    let mut groups: BTreeMap<(i64, Vec<u8>), Vec<&FetchedBlock>> = BTreeMap::new();
    for block in blocks.values() {
        let labels = block.meta.external_labels().labels().as_bytes().to_vec();
        groups.entry((block.meta.resolution(), labels)).or_default().push(block);
    }
    let mut duplicates = BTreeSet::new();
    for mut group in groups.into_values() {
        // Blocks with the most sources come first. Of blocks with the same sources, the oldest is kept.
        group.sort_by_key(|block| (std::cmp::Reverse(block.meta.compaction.sources.len()), block.meta.ulid));
        // For each level 1 block, the positions of the kept blocks that contain it.
        let mut within: BTreeMap<BlockId, Vec<usize>> = BTreeMap::new();
        for (i, block) in group.iter().enumerate() {
            let sources = &block.meta.compaction.sources;
            let mut holders: Option<BTreeSet<usize>> = None;
            for source in sources {
                let of_this: BTreeSet<usize> = within.get(source).into_iter().flatten().copied().collect();
                holders = Some(match holders {
                    None => of_this,
                    Some(before) => before.intersection(&of_this).copied().collect(),
                });
            }
            if holders.is_some_and(|holders| !holders.is_empty()) {
                duplicates.insert(block.meta.ulid);
                continue;
            }
            for source in sources {
                within.entry(*source).or_default().push(i);
            }
        }
    }
    exclude(blocks, excluded, Excluded::Duplicate, |block| duplicates.contains(&block.meta.ulid));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BlockMeta, BlockObjects, Compaction, Downsample, Source, Stats, ThanosMeta};
    use std::sync::Arc;

    fn id(n: u32) -> BlockId {
        format!("{:026}", n).parse().unwrap()
    }

    fn block(n: u32, sources: &[u32], label: &str, resolution: i64) -> (BlockId, FetchedBlock) {
        let thanos = ThanosMeta {
            labels: [("cluster".to_owned(), label.to_owned())].into(),
            downsample: Downsample { resolution },
            source: Source("sidecar".to_owned()),
            upload_time: Some("2026-01-01T00:00:00Z".to_owned()),
            ..ThanosMeta::default()
        };
        let meta = BlockMeta {
            ulid: id(n),
            min_time: i64::from(n) * 1_000,
            max_time: i64::from(n) * 1_000 + 1_000,
            stats: Stats::default(),
            compaction: Compaction { sources: sources.iter().map(|n| id(*n)).collect(), ..Compaction::default() },
            version: 1,
            thanos: Some(thanos),
            rest: Default::default(),
        };
        (id(n), FetchedBlock { meta: Arc::new(meta), objects: Arc::new(BlockObjects::default()), deletion: None })
    }

    fn left(mut blocks: Blocks, filter: impl FnOnce(&mut Blocks, &mut ExcludedBlocks)) -> Vec<BlockId> {
        let (before, mut excluded) = (blocks.len(), ExcludedBlocks::new());
        filter(&mut blocks, &mut excluded);
        assert_eq!(before, blocks.len() + excluded.len());
        blocks.into_keys().collect()
    }

    #[test]
    fn blocks_contained_in_others_with_equal_labels_and_resolution_are_duplicates() {
        let blocks = Blocks::from([
            block(1, &[1], "a", 0),
            block(2, &[2], "a", 0),
            block(3, &[1, 2], "a", 0),
            block(4, &[1, 2], "a", 300_000),
            block(5, &[1], "b", 0),
            block(6, &[2, 7], "a", 0),
            block(8, &[1, 2], "a", 0),
            block(9, &[], "a", 0),
        ]);
        assert_eq!(left(blocks, by_duplication), [3, 4, 5, 6, 9].map(id));
    }

    #[test]
    fn blocks_are_excluded_by_age_deletion_mark_and_time() {
        let uploaded = 1_767_225_600_000;
        let mut compacted = block(2, &[2], "a", 0);
        let mut meta = BlockMeta::clone(&compacted.1.meta);
        meta.thanos.as_mut().unwrap().source = Source("compactor".to_owned());
        compacted.1.meta = Arc::new(meta);
        let mut marked = block(3, &[3], "a", 0);
        marked.1.deletion = Some(uploaded);
        let blocks = Blocks::from([block(1, &[1], "a", 0), compacted, marked]);
        assert_eq!(left(blocks.clone(), |b, t| by_age(b, t, uploaded + 999, 1_000)), [2].map(id));
        assert_eq!(left(blocks.clone(), |b, t| by_age(b, t, uploaded + 1_000, 1_000)), [1, 2, 3].map(id));
        assert_eq!(
            left(blocks.clone(), |b, t| by_age(b, t, uploaded - 86_400_000, 1_000)).len(),
            3,
            "the clock of the uploader was ahead"
        );
        let mut ahead = block(4, &[4], "a", 0);
        ahead.1.objects = Arc::new(BlockObjects { modified: uploaded - 86_400_000, ..BlockObjects::default() });
        let ahead = Blocks::from([ahead]);
        assert!(left(ahead.clone(), |b, t| by_age(b, t, uploaded - 86_399_500, 1_000)).is_empty());
        assert_eq!(left(ahead, |b, t| by_age(b, t, uploaded - 86_399_000, 1_000)).len(), 1);
        assert_eq!(left(blocks.clone(), |b, t| by_deletion_mark(b, t, uploaded + 1_001, 1_000)), [1, 2].map(id));
        assert_eq!(left(blocks.clone(), |b, t| by_deletion_mark(b, t, uploaded + 1_000, 1_000)).len(), 3);
        assert_eq!(left(blocks, |b, t| by_time(b, t, TimeRange::new(0, 2_999))), [1, 2].map(id));
    }
}
