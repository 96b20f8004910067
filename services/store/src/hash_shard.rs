//! Describes the part of the blocks that `--selector.relabel-config` selects by their IDs, so that query services can expect the other parts.

use farview_block::FetchedBlock;
use farview_block::filter::{self, Blocks, ExcludedBlocks};
use farview_block::lineage::{is_live, labels};
use farview_model::{RelabelConfig, TimeRange, hash_shard, hashmod};
use farview_proto::thanos::info::{HashShard, ShardBlock};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Maximum number of blocks of other shards that are announced.
const MAX_BLOCKS: usize = 128;
/// Time after which any store has loaded a new block, in ms.
const LOADED_AFTER: i64 = 3_600_000;
/// Distance of an announced time from the start of its block, in ms. Query services ignore shorter gaps between blocks. Thanos can
/// announce a wrong end for overlapping blocks.
const OFFSET: i64 = 15 * 60_000;

/// Returns the shard of a store, without its group. `selected` are those of `all` blocks that the rules keep. `now` is in ms.
pub(crate) fn describe(
    rules: &[RelabelConfig],
    all: &Blocks,
    selected: &Blocks,
    served: TimeRange,
    now: i64,
) -> Option<HashShard> {
    rules.first()?;
    let streams = BTreeSet::from_iter(selected.values().map(|block| labels(&block.meta)));
    let mut divided = all.clone();
    divided.retain(|_, block| is_live(block) && streams.contains(labels(&block.meta)));
    let Some((modulus, kept)) = hash_shard(rules, "__block_id") else {
        // A selector can also have a pattern for the IDs. The number of such shards is unknown.
        let by_pattern = HashShard { modulus: 1, kept: vec![0], ..HashShard::default() };
        return divided.keys().any(|id| !selected.contains_key(id)).then_some(by_pattern);
    };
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
    Some(HashShard { group: String::new(), modulus, kept, other_blocks })
}
