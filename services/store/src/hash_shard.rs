//! Describes the part of the blocks that `--selector.relabel-config` selects by a hash, so that query services can expect the other parts.

use farview_block::filter::{self, Blocks, ExcludedBlocks};
use farview_block::lineage::{is_live, labels};
use farview_block::{BlockMeta, FetchedBlock};
use farview_model::{HashSelection, Labels, RelabelConfig, TimeRange, hash_shard, relabel, rules_beside_hashes};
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

/// Returns the selection of a store that divides the blocks with others by a hash of their IDs.
pub(crate) fn selection(rules: &[RelabelConfig]) -> Option<HashSelection> {
    hash_shard(rules, BLOCK_ID)
}

/// Returns the result of the `hashmod` for a block.
pub(crate) fn shard_of(selection: &HashSelection, meta: &BlockMeta) -> u64 {
    selection.shard_of(&meta.external_labels().labels().with(&Labels::from_pairs([(BLOCK_ID, meta.ulid.to_string())])))
}

/// Returns the shard of a store, without the bucket and the times in its group. `selected` are those of `all` blocks that the rules keep.
/// `rolled_up` has the labels and times of the roll-ups, which one of the shards serves. `now` is in ms.
pub(crate) fn describe(
    rules: &[RelabelConfig],
    (all, selected): (&Blocks, &Blocks),
    rolled_up: impl Iterator<Item = TsdbInfo>,
    served: TimeRange,
    now: i64,
) -> Option<HashShard> {
    rules.first()?;
    let Some(selection) = selection(rules) else {
        // A selector can also have a pattern for the IDs. The number of such shards is unknown.
        let by_pattern = HashShard { modulus: 1, kept: vec![0], ..HashShard::default() };
        let reads_ids = rules.iter().any(|rule| rule.reads(BLOCK_ID));
        let divided = || of_all_shards(&rules_beside_hashes(rules, BLOCK_ID), all);
        return (reads_ids && divided().keys().any(|id| !selected.contains_key(id))).then_some(by_pattern);
    };
    let mut divided = of_all_shards(&selection.common, all);
    filter::by_duplication(&mut divided, &mut ExcludedBlocks::new());
    let sample = |block: &FetchedBlock| {
        let shard = shard_of(&selection, &block.meta);
        let time = block.meta.min_time.saturating_add(OFFSET);
        // Relative limits move until the next sync.
        let is_served =
            served.contains(time.saturating_sub(LOADED_AFTER)) && served.contains(time.saturating_add(OFFSET));
        let is_loaded = block.is_intact() && now - block.objects.modified > LOADED_AFTER;
        (!selection.kept.contains(&shard) && is_served && is_loaded && block.meta.range().contains(time))
            .then(|| ShardBlock { shard, labels_hash: block.meta.external_labels().labels().hash64(), time })
    };
    let mut other_blocks = Vec::from_iter(divided.values().filter_map(sample));
    // Older times also have downsampled blocks, which can be in any shard.
    other_blocks.sort_by_key(|block| Reverse(block.time));
    other_blocks.truncate(MAX_BLOCKS);
    let mut streams: BTreeMap<Labels, TimeRange> = BTreeMap::new();
    let metas = divided.values().map(|block| &block.meta);
    let of_blocks = metas.map(|meta| TsdbInfo { labels: meta.external_labels().labels().clone(), range: meta.range() });
    let of_rollups = rolled_up.filter(|tsdb| relabel(&tsdb.labels, &selection.common).is_some());
    for TsdbInfo { labels, range } in of_blocks.chain(of_rollups).filter(|tsdb| tsdb.range.overlaps(served)) {
        let times = streams.entry(labels).or_insert(TimeRange::EMPTY);
        *times = times.union(range);
    }
    let streams = streams.into_iter().map(|(labels, range)| TsdbInfo { labels, range }.to_proto()).collect();
    Some(HashShard { group: selection.group, modulus: selection.modulus, kept: selection.kept, other_blocks, streams })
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
    if rules.iter().all(|rule| rule.target_label().is_empty() || rule.reads(BLOCK_ID)) {
        return Blocks::new();
    }
    let of_group = selection(rules).map(|selection| of_all_shards(&selection.common, all));
    let own = BTreeSet::from_iter(of_group.as_ref().unwrap_or(selected).values().map(|block| labels(&block.meta)));
    let mut blocks = of_all_shards(&rules_beside_hashes(rules, BLOCK_ID), all);
    blocks.retain(|_, block| !own.contains(labels(&block.meta)) && now - block.objects.modified > LOADED_AFTER);
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_times_of_the_shards_include_those_that_only_roll_ups_have() {
        let text = "[{action: hashmod, source_labels: [__block_id], target_label: s, modulus: 2}, {action: keep, source_labels: [team], regex: a}]";
        let rules: Vec<RelabelConfig> = farview_config::yaml::from_str_verbatim(text, "").unwrap();
        let of_team = |team| TsdbInfo { labels: Labels::from_pairs([("team", team)]), range: TimeRange::new(5, 9) };
        let none = Blocks::new();
        let shard = describe(&rules, (&none, &none), ["a", "b"].into_iter().map(of_team), TimeRange::ALL, 0).unwrap();
        assert_eq!(shard.streams, [of_team("a").to_proto()]);
    }
}
