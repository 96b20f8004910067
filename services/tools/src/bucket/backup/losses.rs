//! Compares the previous state of a backup with the bucket, to tell an accident from a retention.
//!
//! For example, the state of Monday has the blocks of ten days, and on Tuesday the fifth one is gone. A retention would have taken the first.
//!
//! The invariant: a block that vanishes without a mark is reported, unless it is among the oldest of its labels and a retention explains it.

use super::needed;
use super::states::{State, States};
use farview_block::lineage::{labels, sources};
use farview_block::{BlockId, BlockKind, BlockState, FetchedBlock, Holders, Inventory};
use farview_config::PromDuration;
use farview_facts::Service;
use farview_objstore::Bucket;
use std::collections::{BTreeMap, BTreeSet};

/// The default of `--delete-delay`, in ms. It is assumed if no compactor of Farview runs.
const DEFAULT_DELETE_DELAY: i64 = 48 * 3_600_000;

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

/// Returns the blocks of a state that have vanished from the bucket, and that no deletion of series has emptied.
fn vanished<'a>(state: &State, backup: &'a Inventory, bucket: &Inventory) -> Vec<&'a FetchedBlock> {
    let tombstones = bucket.described().filter(|(entry, _)| entry.state == BlockState::Tombstone);
    let tombstones: Holders<'_> = tombstones.map(|(_, block)| &*block.meta).collect();
    let absent = gone(state, backup, bucket).into_iter().filter(|id| bucket.block(*id).is_none());
    absent.filter_map(|id| backup.block(id)).filter(|block| !tombstones.have_all(&block.meta, |_| true)).collect()
}

/// Returns whether a retention can have marked and deleted a block within the time `since_last_run`. Times are in ms.
fn may_have_expired(block: &FetchedBlock, compactors: &[Service], since_last_run: i64, now: i64) -> bool {
    let flag = match block.meta.resolution() {
        0 => "retention.resolution-raw",
        ..3_600_000 => "retention.resolution-5m",
        _ => "retention.resolution-1h",
    };
    let mut periods = compactors.iter().filter_map(|one| one.flag(flag).parse().ok().map(PromDuration::as_millis));
    match compactors.is_empty() {
        true => since_last_run > DEFAULT_DELETE_DELAY,
        false => periods.any(|period| period > 0 && now - block.meta.max_time > period),
    }
}

/// Returns the next [`State::lost_states`]. A bucket that was lost has none of the blocks, or only those that a restore has written so far.
pub(super) async fn lost_states(
    states: &States,
    previous: &State,
    backup: &Inventory,
    (live, bucket): (&Bucket, &Inventory),
) -> anyhow::Result<BTreeSet<i64>> {
    let mut times = BTreeSet::new();
    for time in previous.lost_states.iter().filter(|time| states.times.contains(time)) {
        if !vanished(&states.read(*time).await?, backup, bucket).is_empty() {
            times.insert(*time);
        }
    }
    let lost = vanished(previous, backup, bucket);
    if lost.is_empty() {
        return Ok(times);
    }
    let saved = previous.blocks.difference(&previous.unrestored).filter(|id| backup.blocks.blocks.contains_key(id));
    let remaining = saved.clone().filter_map(|id| bucket.block(*id)).filter(|block| block.marked_at().is_none());
    let remaining = Vec::from_iter(remaining);
    let first_written = remaining.iter().map(|block| block.objects.modified).min();
    let is_bucket_lost = first_written.map_or(lost.len() == saved.count(), |time| time > previous.time);
    let is_before = |older: &FetchedBlock, block: &FetchedBlock| {
        older.meta.max_time <= block.meta.min_time
            && older.meta.resolution() == block.meta.resolution()
            && labels(&older.meta) == labels(&block.meta)
    };
    let compactors = farview_block::compactors::reports(live).await?;
    let now = live.now();
    let is_lost = |block: &&FetchedBlock| {
        !may_have_expired(block, &compactors, now - previous.time, now)
            || remaining.iter().any(|older| is_before(older, block))
    };
    times.extend((is_bucket_lost || lost.iter().any(is_lost)).then_some(previous.time));
    Ok(times)
}
