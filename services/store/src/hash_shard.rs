//! Describes the part of the blocks that `--selector.relabel-config` selects by a hash, so that query services can expect the other parts.

use farview_block::FetchedBlock;
use farview_block::filter::{self, Blocks, ExcludedBlocks};
use farview_block::lineage::{is_live, labels};
use farview_model::{Labels, RelabelConfig, TimeRange, hash_shard, hashmod, rules_beside_hashes};
use farview_proto::thanos::info::{HashShard, ShardBlock};
use farview_storeapi::TsdbInfo;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

const BLOCK_ID: &str = "__block_id";
/// Maximum number of blocks of other shards that are announced.
const MAX_BLOCKS: usize = 128;
/// Time after which any store has loaded a new block, in ms.
const LOADED_AFTER: i64 = 3_600_000;
/// Distance of an announced time from the start of its block, in ms. Query services ignore shorter gaps between blocks. Thanos can
/// announce a wrong end for overlapping blocks.
const OFFSET: i64 = 15 * 60_000;

/// Returns the shard of a store, without the bucket and the times in its group. `selected` are those of `all` blocks that the rules keep. `now` is in ms.
pub(crate) fn describe(
    rules: &[RelabelConfig],
    all: &Blocks,
    selected: &Blocks,
    served: TimeRange,
    now: i64,
) -> Option<HashShard> {
    rules.first()?;
    let own = BTreeSet::from_iter(selected.values().map(|block| labels(&block.meta)));
    let Some((modulus, kept)) = hash_shard(rules, BLOCK_ID) else {
        // A selector can also have a pattern for the IDs. The number of such shards is unknown.
        let by_pattern = HashShard { modulus: 1, kept: vec![0], ..HashShard::default() };
        return all
            .iter()
            .any(|(id, block)| is_live(block) && own.contains(labels(&block.meta)) && !selected.contains_key(id))
            .then_some(by_pattern);
    };
    let common = rules_beside_hashes(rules, BLOCK_ID);
    let mut divided = of_all_shards(&common, all);
    filter::by_duplication(&mut divided, &mut ExcludedBlocks::new());
    let sample =
        |block: &FetchedBlock| {
            let shard = hashmod(&block.meta.ulid.to_string(), modulus);
            let time = block.meta.min_time.saturating_add(OFFSET);
            // Relative limits move until the next sync.
            let is_served =
                served.contains(time.saturating_sub(LOADED_AFTER)) && served.contains(time.saturating_add(OFFSET));
            let is_loaded = block.is_intact() && now - block.objects.modified > LOADED_AFTER;
            (!kept.contains(&shard) && is_served && is_loaded && block.meta.range().contains(time))
                .then(|| ShardBlock { shard, labels_hash: block.meta.external_labels().labels().hash64(), time })
        };
    let mut other_blocks = Vec::from_iter(divided.values().filter_map(sample));
    // Older times also have downsampled blocks, which can be in any shard.
    other_blocks.sort_by_key(|block| Reverse(block.time));
    other_blocks.truncate(MAX_BLOCKS);
    let mut streams: BTreeMap<Labels, TimeRange> = BTreeMap::new();
    for meta in divided.values().map(|block| &block.meta).filter(|meta| meta.range().overlaps(served)) {
        let times = streams.entry(meta.external_labels().labels().clone()).or_insert(TimeRange::EMPTY);
        *times = times.union(meta.range());
    }
    let streams = streams.into_iter().map(|(labels, range)| TsdbInfo { labels, range }.to_proto()).collect();
    // Several groups of stores can select different labels in one bucket.
    let group = Vec::from_iter(common.iter().map(ToString::to_string)).join(", ");
    Some(HashShard { group, modulus, kept, other_blocks, streams })
}

/// Returns the live blocks that are kept by the rules which all shards have in common.
fn of_all_shards(common: &[RelabelConfig], all: &Blocks) -> Blocks {
    let mut blocks = all.clone();
    blocks.retain(|_, block| is_live(block));
    filter::by_relabelling_like(&mut blocks, &mut ExcludedBlocks::new(), common, all);
    blocks
}

/// Returns the blocks that a `hashmod` of external labels leaves to other stores, once these must have loaded them.
pub(crate) fn with_other_labels(rules: &[RelabelConfig], all: &Blocks, selected: &Blocks, now: i64) -> Blocks {
    if rules.iter().all(|rule| rule.target_label().is_empty()) || hash_shard(rules, BLOCK_ID).is_some() {
        return Blocks::new();
    }
    let own = BTreeSet::from_iter(selected.values().map(|block| labels(&block.meta)));
    let mut blocks = of_all_shards(&rules_beside_hashes(rules, BLOCK_ID), all);
    blocks.retain(|_, block| !own.contains(labels(&block.meta)) && now - block.objects.modified > LOADED_AFTER);
    blocks
}
