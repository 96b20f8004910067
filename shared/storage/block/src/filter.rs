//! Filters that select the blocks of a bucket to use. They look only at metadata, and record why they exclude a block.

use crate::inventory::provenance::is_of_thanos_receiver;
use crate::inventory::state::replacements;
use crate::{BlockId, BlockState, FetchedBlock, Inventory};
use farview_model::{Labels, LabelsBuilder, RelabelConfig, TimeRange, is_of_receiver};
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
    by_relabelling_like(blocks, excluded, rules, &Blocks::new());
}

/// Like [`by_relabelling`], but a block also stays if the rules keep it with the replica label of a receiver among `others`. Farview's
/// receivers leave out that label, so a selector from the time with Thanos would drop all new blocks.
///
/// If the pods of several StatefulSets have had the labels of the block, the rules must keep one of each. They may belong to different teams.
pub fn by_relabelling_like(
    blocks: &mut Blocks,
    excluded: &mut ExcludedBlocks,
    rules: &[RelabelConfig],
    others: &Blocks,
) {
    let mut of_receivers: BTreeMap<Labels, BTreeMap<String, BTreeSet<Labels>>> = BTreeMap::new();
    for block in others.values().filter(|_| !rules.is_empty()) {
        let labels = block.meta.external_labels().labels().clone();
        let replica = labels.get("replica").filter(|_| is_of_receiver(&labels) || is_of_thanos_receiver(&block.meta));
        let Some(pod) = labels.get("receive_replica").or(replica) else {
            continue;
        };
        let stateful_set = pod.trim_end_matches(|c: char| c.is_ascii_digit()).to_owned();
        let common = labels.without(|name| ["receive_replica", "replica"].contains(&name));
        of_receivers.entry(common).or_default().entry(stateful_set).or_default().insert(labels);
    }
    exclude(blocks, excluded, Excluded::Label, |block| {
        let own = block.meta.external_labels();
        let is_dropped = |labels: &Labels| {
            let mut builder = LabelsBuilder::new(labels);
            builder.set("__block_id", &block.meta.ulid.to_string());
            farview_model::relabel(&builder.build(), rules).is_none()
        };
        is_dropped(own.labels())
            && of_receivers.get(own.labels()).is_none_or(|sets| sets.values().any(|pods| pods.iter().all(is_dropped)))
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

/// Excludes tombstones, and the retired blocks that were marked for deletion before the time `before`, in ms.
pub fn by_deletion_mark(blocks: &mut Blocks, excluded: &mut ExcludedBlocks, inventory: &Inventory, before: i64) {
    exclude(blocks, excluded, Excluded::MarkedForDeletion, |block| {
        match inventory.get(block.meta.ulid).map(|entry| &entry.state) {
            Some(BlockState::Tombstone) => true,
            Some(BlockState::Retired { .. }) => block.deletion.is_some_and(|time| time < before),
            _ => false,
        }
    });
}

/// Excludes the blocks that others among them [replace](replacements).
pub fn by_duplication(blocks: &mut Blocks, excluded: &mut ExcludedBlocks) {
    let replaced = replacements(blocks.values(), &[]);
    exclude(blocks, excluded, Excluded::Duplicate, |block| replaced.contains_key(&block.meta.ulid));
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
            labels: [("cluster".to_owned(), label.to_owned())].into_iter().collect(),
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
        let objects = BlockObjects { files: [("index".into(), 1)].into_iter().collect(), ..BlockObjects::default() };
        (id(n), FetchedBlock { meta: Arc::new(meta), objects: Arc::new(objects), deletion: None })
    }

    fn left(mut blocks: Blocks, filter: impl FnOnce(&mut Blocks, &mut ExcludedBlocks)) -> Vec<BlockId> {
        let before = blocks.len();
        let mut excluded = ExcludedBlocks::new();
        filter(&mut blocks, &mut excluded);
        assert_eq!(before, blocks.len() + excluded.len());
        blocks.into_keys().collect()
    }

    #[test]
    fn a_selector_on_the_replica_label_of_receivers_keeps_the_blocks_of_their_successors() {
        let of_receiver = |n, cluster, pod: &str| {
            let mut one = block(n, &[n], cluster, 0);
            let labels = [("cluster", cluster), ("receive_replica", pod)]
                .map(|(name, value)| (name.to_owned(), value.to_owned()));
            Arc::make_mut(&mut one.1.meta).thanos.as_mut().unwrap().labels = labels.into_iter().collect();
            one
        };
        let blocks = Blocks::from([
            of_receiver(1, "a", "kept"),
            of_receiver(2, "b", "other"),
            block(3, &[3], "a", 0),
            block(4, &[4], "b", 0),
            of_receiver(5, "a", "kept1"),
            of_receiver(6, "b", "kept"),
        ]);
        let rule = serde_json::from_str(r#"{"action": "keep", "source_labels": ["receive_replica"], "regex": "kept"}"#)
            .unwrap();
        assert_eq!(left(blocks.clone(), |b, t| by_relabelling_like(b, t, &[rule], &blocks)), [1, 3, 6].map(id));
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
        let listing = crate::Fetched { blocks: blocks.clone(), ..Default::default() };
        let inventory = Inventory::new(Arc::default(), listing.into(), Default::default());
        assert_eq!(left(blocks.clone(), |b, t| by_deletion_mark(b, t, &inventory, uploaded + 1)), [1, 2].map(id));
        assert_eq!(left(blocks.clone(), |b, t| by_deletion_mark(b, t, &inventory, uploaded)).len(), 3);
        assert_eq!(left(blocks, |b, t| by_time(b, t, TimeRange::new(0, 2_999))), [1, 2].map(id));
    }
}
