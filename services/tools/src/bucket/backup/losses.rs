//! Compares the previous state of a backup with the bucket, to tell an accident from a retention.
//!
//! For example, the state of Monday has the blocks of ten days, and on Tuesday the fifth one is gone. A retention would have taken the first.
//!
//! The invariant: a block that vanishes without a mark is reported, unless it is among the oldest of its labels and a retention explains it.

use super::needed;
use super::states::{State, States};
use farview_block::inventory::provenance::is_rollup;
use farview_block::lineage::{labels, sources};
use farview_block::rollups::Description;
use farview_block::{BlockId, BlockKind, BlockMeta, BlockState, FetchedBlock, Holders, Inventory, is_filtered};
use farview_config::PromDuration;
use farview_facts::Service;
use farview_model::TimeSet;
use farview_objstore::Bucket;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the blocks that are marked for deletion, and have the only copy of samples that were in a journal at the time of a state. The
/// backup is about to drop its segments of these samples.
pub(super) fn marked_after_flush<'a>(
    state: &State,
    backup: &Inventory,
    bucket: &'a Inventory,
) -> BTreeMap<BlockId, &'a FetchedBlock> {
    let from_journal = |block: &FetchedBlock| {
        Vec::from_iter(sources(&block.meta).iter().copied().filter(|id| state.was_in_journal(*id)))
    };
    let saved = backup.blocks.blocks.values().filter(|block| block.is_intact());
    let copied = needed(bucket).into_iter().filter(|(kind, _)| *kind == BlockKind::Series).map(|(_, block)| block);
    let known = BTreeSet::from_iter(saved.chain(copied).flat_map(from_journal));
    let is_only_copy = |block: &&FetchedBlock| {
        block.marked_at().is_some() && block.is_intact() && from_journal(block).iter().any(|id| !known.contains(id))
    };
    bucket.blocks.blocks.values().filter(is_only_copy).map(|block| (block.meta.ulid, block)).collect()
}

/// Returns the blocks of a state whose samples the bucket no longer has in any resolution.
pub(super) fn gone(state: &State, backup: &Inventory, bucket: &Inventory) -> Vec<BlockId> {
    let in_use = bucket.described().filter(|(entry, _)| entry.state.is_in_use());
    let holders: Holders<'_> = in_use.map(|(_, block)| &*block.meta).collect();
    let saved = state.blocks.difference(&state.unrestored).filter_map(|id| backup.blocks.blocks.get(id));
    let is_in_use = |id: BlockId| bucket.get(id).is_some_and(|entry| entry.state.is_in_use());
    let gone = saved.filter(|block| !is_in_use(block.meta.ulid) && !holders.have_all(&block.meta, |_| true));
    gone.map(|block| block.meta.ulid).collect()
}

/// Returns the blocks and roll-ups of a state that have vanished from the bucket, and that cannot be made again from what it has.
fn vanished<'a>(state: &State, backup: &'a Inventory, bucket: &Inventory) -> Vec<&'a FetchedBlock> {
    let with_state = |is_wanted: fn(&BlockState) -> bool| {
        Vec::from_iter(bucket.described().filter(|(entry, _)| is_wanted(&entry.state)).map(|(_, block)| &*block.meta))
    };
    // A deletion of series has emptied these.
    let tombstones = Holders::from_iter(with_state(|state| *state == BlockState::Tombstone));
    let in_use = with_state(BlockState::is_in_use);
    let holders = Holders::from_iter(in_use.iter().copied());
    let has_totals = |rollup: &BlockMeta, own: Description| {
        let overlapping = in_use.iter().filter(|other| other.range().overlaps(rollup.range()));
        let successors = overlapping.filter_map(|other| Description::of(other));
        let successors = successors.filter(|other| own.lacks_expired || !other.lacks_expired);
        let rolled_up = BTreeSet::from_iter(successors.flat_map(|other| other.sources));
        let is_whole = |source: &BlockId| holders.of(*source).iter().any(|other| !is_filtered(other));
        own.sources.iter().all(|source| rolled_up.contains(source) || is_whole(source))
    };
    let is_replaced = |meta: &BlockMeta| match Description::of(meta) {
        Some(description) => has_totals(meta, description),
        None => holders.have_all(meta, |other| other.resolution() <= meta.resolution()),
    };
    let absent = state.blocks.difference(&state.unrestored).filter(|id| bucket.block(**id).is_none());
    let absent = absent.filter_map(|id| backup.block(*id));
    absent.filter(|block| !is_replaced(&block.meta) && !tombstones.have_all(&block.meta, |_| true)).collect()
}

/// Returns whether one of these compactors can have marked and deleted a block within the time `since_last_run`. Times are in ms.
fn may_have_expired(meta: &BlockMeta, compactors: &[Service], since_last_run: i64, now: i64) -> bool {
    let flag = match meta.resolution() {
        _ if is_rollup(meta) => "retention.rollups",
        0 => "retention.resolution-raw",
        1..3_600_000 => "retention.resolution-5m",
        _ => "retention.resolution-1h",
    };
    let explains = |compactor: &Service| {
        let millis = |flag: &str| compactor.flag(flag).parse().map_or(0, PromDuration::as_millis);
        let has_file = compactor.explicit.iter().any(|flag| flag.starts_with("retention.config"));
        since_last_run >= millis("delete-delay") && (has_file || (1..now - meta.max_time).contains(&millis(flag)))
    };
    compactors.iter().any(explains)
}

/// Returns the next [`State::lost_blocks`]. A bucket that was lost has none of the blocks, or only those that a restore has written so far.
/// `delete_delay` applies if no compactor of Farview runs, and is in ms.
pub(super) async fn lost_blocks(
    states: &States,
    previous: &State,
    backup: &Inventory,
    (live, bucket): (&Bucket, &Inventory),
    delete_delay: i64,
) -> anyhow::Result<BTreeMap<i64, BTreeSet<BlockId>>> {
    let mut all = BTreeMap::new();
    for (time, known) in previous.lost_blocks.iter().filter(|(time, _)| states.times.contains(time)) {
        let ids = vanished(&states.read(*time).await?, backup, bucket).into_iter().map(|block| block.meta.ulid);
        all.insert(*time, BTreeSet::from_iter(ids.filter(|id| known.is_empty() || known.contains(id))));
    }
    let lost = vanished(previous, backup, bucket);
    let compactors = if lost.is_empty() { Vec::new() } else { farview_block::compactors::reports(live).await? };
    let saved = previous.blocks.difference(&previous.unrestored).filter(|id| backup.blocks.blocks.contains_key(id));
    let remaining = saved.clone().filter_map(|id| bucket.block(*id)).filter(|block| block.marked_at().is_none());
    let remaining = Vec::from_iter(remaining);
    let first_written = remaining.iter().map(|block| block.objects.modified).min();
    let is_all_gone =
        || gone(previous, backup, bucket).iter().filter(|id| bucket.block(**id).is_none()).count() == saved.count();
    let is_bucket_lost = first_written.map_or_else(is_all_gone, |time| time > previous.time);
    let is_before = |older: &BlockMeta, meta: &BlockMeta| {
        older.max_time <= meta.min_time && older.resolution() == meta.resolution() && labels(older) == labels(meta)
    };
    let now = live.now();
    let since_last_run = now - previous.time;
    let is_explained = |meta: &BlockMeta| match compactors.is_empty() {
        true => since_last_run >= delete_delay,
        false => may_have_expired(meta, &compactors, since_last_run, now),
    };
    // A state has the old blocks of an open deletion, so no run has seen the marks of their successors.
    let deleted = TimeSet::from_iter(previous.deletions().map(|request| request.deletion.range));
    let is_lost = |meta: &&BlockMeta| {
        is_bucket_lost
            || !is_explained(meta) && !deleted.overlaps(meta.range())
            || !is_rollup(meta) && remaining.iter().any(|older| is_before(&older.meta, meta))
    };
    all.insert(previous.time, lost.iter().map(|block| &*block.meta).filter(is_lost).map(|meta| meta.ulid).collect());
    all.retain(|_, ids| !ids.is_empty());
    Ok(all)
}
