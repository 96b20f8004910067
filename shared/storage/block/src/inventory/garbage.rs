//! Finds the blocks that may be deleted, and gives the reason for each marked block that stays. No I/O.
//!
//! [`change::delete`](crate::change::delete) takes a [`Garbage`], and only this module can make one.

use super::state::has_lost_series;
use super::{BlockKind, BlockState, Entry, Holders, Inventory};
use crate::deletions::Changes;
use crate::lineage::{is_live, sources};
use crate::{BlockId, BlockMeta, BlockObjects, FetchedBlock, MarkReason};
use farview_model::time::rfc3339;
use std::collections::BTreeSet;
use std::fmt;

/// Age in ms after which a block without `meta.json` counts as an aborted upload (Thanos' `PartialUploadThresholdAge`).
pub const MAX_UPLOAD_DURATION: i64 = 2 * 86_400_000;
/// Time for which a tombstone must stay in the bucket, in ms.
pub const TOMBSTONE_LIFETIME: i64 = 30 * 86_400_000;

/// The proof that a block may be deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Garbage {
    /// The block.
    pub id: BlockId,
    /// Its kind.
    pub kind: BlockKind,
    /// The reason.
    pub reason: Reason,
}

/// The reason why a block may be deleted. Times are in ms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// It was marked at this time: by a retention, by an operator, or because intact blocks of the same bucket have its sources.
    Marked(i64),
    /// It has a deletion mark, and no `meta.json` any more.
    InterruptedDeletion,
    /// It has no `meta.json`, and was last written at this time. It lacks other files too, or another block has its samples.
    AbandonedUpload(i64),
    /// It is a tombstone that was written at this time.
    OldTombstone(i64),
    /// Files were written beside a tombstone. The tombstone stays.
    BesideTombstone,
    /// It is in a backup, and no state that the backup keeps names it.
    InNoState,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Marked(time) => write!(f, "marked for deletion at {}", rfc3339(time)),
            Self::InterruptedDeletion => f.write_str("its deletion was interrupted"),
            Self::AbandonedUpload(time) => write!(f, "partial upload, last written at {}", rfc3339(time)),
            Self::OldTombstone(time) => write!(f, "tombstone of a compactor, written at {}", rfc3339(time)),
            Self::BesideTombstone => f.write_str("files of a result that was given up"),
            Self::InNoState => f.write_str("no state of the backup has it"),
        }
    }
}

/// The reason why a block stays after its delay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kept {
    /// It is a [last copy](BlockState::LastCopy).
    LastCopy,
    /// A deletion of series has replaced it, and can still be cancelled.
    ForCancellation,
    /// It may be a block [without `meta.json`](crate::Fetched::without_meta).
    WithoutMeta,
    /// It has expired, and this block without `meta.json` may have been made from it.
    ForLostMeta(BlockId),
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LastCopy => f.write_str("kept, because no complete block contains its data"),
            Self::ForCancellation => f.write_str("kept while a deletion of series can be cancelled"),
            Self::WithoutMeta => {
                f.write_str("kept, because it may have lost its meta.json; restore it, or remove its folder")
            }
            Self::ForLostMeta(id) => write!(f, "kept, because {id} has no meta.json and may have been made from it"),
        }
    }
}

/// The settings of a cleanup. Times are in ms.
#[derive(Clone, Copy)]
pub struct Policy<'a> {
    /// The time of the bucket. With the time of this machine, blocks could be deleted too early.
    pub now: i64,
    /// Time between marking a block and deleting it. Stores need this time to load its replacement.
    pub delete_delay: i64,
    /// Minimum age of an incomplete upload, if that is longer than [`MAX_UPLOAD_DURATION`].
    pub consistency_delay: i64,
    /// Tells whether a block is past its retention, so that even its last copy may go.
    pub is_expired: &'a (dyn Fn(&BlockMeta) -> bool + Sync),
}

/// The result of a cleanup that has not been carried out yet.
#[derive(Debug, Default)]
pub struct Plan {
    /// The blocks to delete.
    pub garbage: Vec<Garbage>,
    /// The blocks that stay although their delay has ended.
    pub kept: Vec<(BlockId, Kept)>,
}

impl Inventory {
    /// Returns the garbage among the blocks of one kind.
    pub fn garbage(&self, kind: BlockKind, policy: Policy<'_>) -> Plan {
        let reversible = Changes::of(self.deletions.reversible(), self).needed_to_cancel();
        let without_meta = self.without_meta(policy.now);
        let mut plan = Plan::default();
        for entry in self.entries().filter(|entry| entry.kind == kind) {
            let objection = |reason: Reason| match reason {
                Reason::Marked(_) if reversible.contains(&entry.id) => Some(Kept::ForCancellation),
                Reason::Marked(_) => lost_successor(entry.block.as_ref()?, &without_meta).map(Kept::ForLostMeta),
                _ => without_meta.contains(&entry.id).then_some(Kept::WithoutMeta),
            };
            match self
                .judge(entry, policy)
                .map(|verdict| verdict.and_then(|reason| objection(reason).map_or(Ok(reason), Err)))
            {
                Some(Ok(reason)) => plan.garbage.push(Garbage { id: entry.id, kind, reason }),
                Some(Err(kept)) => plan.kept.push((entry.id, kept)),
                None => {}
            }
        }
        plan
    }

    /// Returns the blocks and roll-ups that have the last copy of samples when `garbage` is gone.
    pub fn successors(&self, garbage: &[Garbage]) -> BTreeSet<BlockId> {
        let mut found = BTreeSet::new();
        let leaving = BTreeSet::from_iter(garbage.iter().map(|one| one.id));
        if leaving.is_empty() {
            return found;
        }
        let staying = self.described().map(|(_, block)| block);
        let staying = staying.filter(|block| block.is_intact() && !leaving.contains(&block.meta.ulid));
        let live = Holders::for_sources_of(
            leaving.iter().filter_map(|id| self.block(*id)),
            staying.clone().filter(|block| is_live(block)),
        );
        // These were read when they were merged. The result is read when they go.
        let merged = staying.filter(|block| matches!(block.objects.mark_reason, Some(MarkReason::ReplacedBy(_))));
        let merged: Holders<'_> = merged.map(|block| &*block.meta).collect();
        let mut only_in_rollups = BTreeSet::new();
        for (one, block) in garbage.iter().filter_map(|one| Some((one, self.block(one.id)?))) {
            let is_kept = matches!(block.objects.mark_reason, Some(MarkReason::ReplacedBy(_) | MarkReason::Expired));
            if !is_kept && one.reason != Reason::InNoState || merged.have_copy_of(&block.meta) {
                continue;
            }
            for source in sources(&block.meta) {
                let holders = live.of(*source).iter().filter(|other| other.resolution() >= block.meta.resolution());
                // A block from which a retention has removed series does not keep all samples.
                let whole = holders.clone().filter(|other| !has_lost_series(other, &block.meta));
                let finest = whole.map(|other| other.resolution()).min();
                found.extend(
                    holders
                        .filter(|other| finest.is_none_or(|finest| other.resolution() <= finest))
                        .map(|other| other.ulid),
                );
                only_in_rollups.extend(finest.is_none().then_some(*source));
            }
        }
        if !only_in_rollups.is_empty() {
            let rollups = self.assess_rollups().into_iter().filter(|rollup| rollup.block.is_intact());
            let needed = rollups.filter(|rollup| !rollup.description().sources.is_disjoint(&only_in_rollups));
            found.extend(needed.map(|rollup| rollup.block.meta.ulid));
        }
        found
    }

    fn judge(&self, entry: &Entry, policy: Policy<'_>) -> Option<Result<Reason, Kept>> {
        let Some(block) = &entry.block else {
            return judge_partial(self.listing(entry.kind).partial.get(&entry.id)?, policy).map(Ok);
        };
        if entry.state == BlockState::Tombstone {
            let written = block.objects.meta.as_ref()?.modified;
            let is_old = policy.now - written > TOMBSTONE_LIFETIME;
            let has_files = !block.objects.files.is_empty();
            return is_old
                .then_some(Reason::OldTombstone(written))
                .or(has_files.then_some(Reason::BesideTombstone))
                .map(Ok);
        }
        let since = block.marked_at().filter(|since| policy.now - since >= policy.delete_delay)?;
        let is_replaced = matches!(block.objects.mark_reason, Some(MarkReason::ReplacedBy(_)));
        let may_go =
            matches!(entry.state, BlockState::Retired { .. }) || is_replaced && (policy.is_expired)(&block.meta);
        Some(if may_go { Ok(Reason::Marked(since)) } else { Err(Kept::LastCopy) })
    }

    /// Returns the garbage of a backup whose states have the blocks `named`. There is none if one of those is missing or damaged, because the
    /// others may then have the last copy of its samples.
    pub fn garbage_of_backup(&self, named: &BTreeSet<BlockId>) -> Vec<Garbage> {
        if !named.iter().all(|id| self.block(*id).is_some_and(|block| block.is_intact())) {
            return Vec::new();
        }
        let others = self.entries().filter(|entry| !named.contains(&entry.id));
        others.map(|entry| Garbage { id: entry.id, kind: entry.kind, reason: Reason::InNoState }).collect()
    }
}

fn judge_partial(objects: &BlockObjects, policy: Policy<'_>) -> Option<Reason> {
    if objects.deletion_mark.as_ref().is_some_and(|mark| policy.now - mark.modified >= policy.delete_delay) {
        return Some(Reason::InterruptedDeletion);
    }
    let is_old = policy.now - objects.modified > MAX_UPLOAD_DURATION.max(policy.consistency_delay);
    (is_old && objects.deletion_mark.is_none()).then_some(Reason::AbandonedUpload(objects.modified))
}

/// Returns one of the blocks `without_meta` that may have the downsampled data or the roll-up of an expired block.
fn lost_successor(block: &FetchedBlock, without_meta: &BTreeSet<BlockId>) -> Option<BlockId> {
    let has_expired = block.objects.mark_reason == Some(MarkReason::Expired);
    without_meta.last().copied().filter(|id| has_expired && id.time() >= block.meta.min_time)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{block, coarse, damaged, extended, id, listing, marked};
    use super::*;
    use serde_json::json;

    const DAY: i64 = 86_400_000;

    fn inventory(blocks: impl IntoIterator<Item = FetchedBlock>) -> Inventory {
        Inventory::new(Default::default(), listing(blocks).into(), Default::default())
    }

    fn reasons(inventory: &Inventory, now: i64, is_expired: bool) -> Vec<Reason> {
        let policy = Policy { now, delete_delay: DAY, consistency_delay: 0, is_expired: &|_| is_expired };
        inventory.garbage(BlockKind::Series, policy).garbage.into_iter().map(|garbage| garbage.reason).collect()
    }

    #[test]
    fn tombstones_stay_for_thirty_days() {
        let tombstone = inventory([damaged(extended(block(1, &[]), &json!({"aborted": "late"})))]);
        assert_eq!(reasons(&tombstone, 30 * DAY, false), []);
        assert_eq!(reasons(&tombstone, 31 * DAY, false), [Reason::OldTombstone(0)]);
    }

    #[test]
    fn a_block_with_the_extension_of_a_tombstone_keeps_its_files() {
        let copied = inventory([extended(block(1, &[1]), &json!({"aborted": "copied by Thanos"}))]);
        assert_eq!(reasons(&copied, 31 * DAY, false), []);
    }

    #[test]
    fn a_marked_block_stays_while_its_replacement_lacks_files() {
        let input = || marked(block(1, &[1]), MarkReason::ReplacedBy(Some(id(3))));
        let intact = inventory([input(), block(3, &[1, 2])]);
        assert_eq!(reasons(&intact, DAY - 1, false), []);
        assert_eq!(reasons(&intact, DAY, false), [Reason::Marked(0)]);
        let broken = inventory([input(), damaged(block(3, &[1, 2]))]);
        assert_eq!(reasons(&broken, DAY, false), []);
        assert_eq!(reasons(&broken, DAY, true), [Reason::Marked(0)]);
    }

    /// Adds a folder that lacks only `meta.json`.
    fn beside_folder(blocks: impl IntoIterator<Item = FetchedBlock>, id: BlockId) -> Inventory {
        let files = [("index".into(), 1), ("chunks/000001".into(), 1)].into_iter().collect();
        let mut fetched = listing(blocks);
        fetched.partial.insert(id, BlockObjects { files, ..BlockObjects::default() }.into());
        Inventory::new(Default::default(), fetched.into(), Default::default())
    }

    #[test]
    fn an_upload_without_meta_json_is_garbage_only_if_a_raw_block_has_its_source() {
        let attempt = BlockId::generate_for(id(1), 500);
        for (other, is_garbage) in [
            (block(3, &[1, 2]), true),
            (block(3, &[2]), false),
            (damaged(block(3, &[1])), false),
            (coarse(3, &[1], 300_000), false),
        ] {
            let inventory = beside_folder([other], attempt);
            assert_eq!(reasons(&inventory, 3 * DAY, false) == [Reason::AbandonedUpload(0)], is_garbage);
            assert_eq!(inventory.without_meta(3 * DAY).is_empty(), is_garbage);
        }
    }

    #[test]
    fn an_expired_block_stays_while_its_successor_may_have_lost_its_meta_json() {
        for (created, expected) in [(5, 1), (500, 0), (DAY, 0)] {
            let inventory = beside_folder([marked(block(1, &[1]), MarkReason::Expired)], BlockId::generate_at(created));
            assert_eq!(reasons(&inventory, 3 * DAY, true).len(), expected, "{created}");
        }
    }

    #[test]
    fn a_backup_has_no_garbage_while_a_named_block_is_damaged() {
        let named = [id(3)].into();
        assert_eq!(inventory([block(1, &[1]), block(3, &[1, 2])]).garbage_of_backup(&named).len(), 1);
        assert_eq!(inventory([block(1, &[1]), damaged(block(3, &[1, 2]))]).garbage_of_backup(&named), []);
    }
}
