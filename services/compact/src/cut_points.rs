//! Handles the downsampled points of which a deletion covers only a part.
//!
//! Such a point cannot be split. So its block is downsampled again from a finer one, after the samples have been removed from that. The finer
//! block does not expire until then.
//!
//! For example, a deletion ends at 00:10:30. With raw data, the 5m and 1h blocks keep all later samples. Without them, the 5m point until 00:15
//! is removed, and the 1h block is made again from the remaining ones.
//!
//! The invariant: a deletion takes samples outside of its range only from the finest data that exist, and whoever requests it is told so.

use crate::examined::may_contain;
use crate::group::{labels, sources};
use farview_block::deletions::Outcome;
use farview_block::{BlockId, BlockKind, BlockMeta, FetchedBlock, Inventory, Provenance, is_filtered};
use farview_model::downsampled::whole_windows;
use farview_model::time::rfc3339;
use farview_model::{Deletion, TimeRange};
use std::collections::BTreeMap;

/// Returns the times of the points of a block that a deletion touches, if these exceed its range.
pub(crate) fn widened(block: &BlockMeta, deletion: &Deletion) -> Option<TimeRange> {
    let whole = whole_windows(deletion.range, block.resolution()).intersect(block.range());
    let is_wider = !deletion.range.is_empty() && !whole.is_empty() && whole != deletion.range.intersect(block.range());
    (is_wider && block.external_labels().strip(&deletion.matchers).is_some()).then_some(whole)
}

/// Returns whether downsampling `fine` gives the series of `coarse`.
pub(crate) fn is_finer_copy(fine: &BlockMeta, coarse: &BlockMeta) -> bool {
    let has_same_series = || {
        let [fine, coarse] = [fine, coarse].map(Provenance::of);
        [&fine, &coarse].iter().all(|one| one.filtered.is_none() && one.rollup.is_none())
            && fine.deletions.is_superset(&coarse.deletions)
    };
    fine.resolution() < coarse.resolution()
        && fine.range() == coarse.range()
        && labels(fine) == labels(coarse)
        && sources(fine) == sources(coarse)
        && has_same_series()
}

/// Returns whether a roll-up can be made again from this block, with points that it has only in part.
pub(crate) fn is_finer_input(block: &BlockMeta, rollup: &BlockMeta) -> bool {
    block.resolution() < rollup.resolution() && block.range().overlaps(rollup.range()) && !is_filtered(block)
}

fn in_use(inventory: &Inventory, kind: BlockKind) -> impl Iterator<Item = &FetchedBlock> {
    let own = inventory.described().filter(move |(entry, _)| entry.kind == kind && entry.state.is_in_use());
    own.map(|(_, block)| block)
}

/// Returns the blocks and roll-ups through whose points a deletion cuts. Each has the times of these points, and its finer blocks.
fn cut_blocks<'a>(inventory: &'a Inventory, deletion: &Deletion) -> Vec<(&'a FetchedBlock, TimeRange, Vec<BlockId>)> {
    let mut all = Vec::new();
    for kind in BlockKind::ALL {
        let is_finer = if kind == BlockKind::Series { is_finer_copy } else { is_finer_input };
        for block in in_use(inventory, kind) {
            let Some(whole) = widened(&block.meta, deletion) else { continue };
            let finer = in_use(inventory, BlockKind::Series).filter(|other| is_finer(&other.meta, &block.meta));
            all.push((block, whole, finer.map(|other| other.meta.ulid).collect()));
        }
    }
    all
}

/// Returns the blocks that must not expire, because others have yet to be made again from them.
pub(crate) fn needed(inventory: &Inventory) -> Vec<BlockId> {
    let open = &inventory.deletions;
    let mut needed = Vec::new();
    for request in open.requests.iter().filter(|request| open.outcome(request) != Some(Outcome::Cancelled)) {
        let left =
            cut_blocks(inventory, &request.deletion).into_iter().filter(|(block, ..)| may_contain(block, request));
        needed.extend(left.flat_map(|(_, _, finer)| finer));
    }
    needed
}

/// Returns the times of the roll-ups that a deletion with a start makes coarser. They are made again from the blocks that are left.
fn coarsened(inventory: &Inventory, deletion: &Deletion) -> Option<TimeRange> {
    let gets_coarser = |rollup: &&FetchedBlock| {
        let range = rollup.meta.range();
        let is_input = |block: &&FetchedBlock| block.meta.range().overlaps(range) && !is_filtered(&block.meta);
        let finest = in_use(inventory, BlockKind::Series).filter(is_input).map(|block| block.meta.resolution()).min();
        range.overlaps(deletion.range) && finest > Some(rollup.meta.resolution())
    };
    let rollups = in_use(inventory, BlockKind::Rollup).filter(|_| deletion.range.mint > 0).filter(gets_coarser);
    rollups.map(|rollup| rollup.meta.range()).reduce(TimeRange::union)
}

/// Returns a warning for each resolution in which a deletion takes more than its range.
pub(crate) fn warnings(inventory: &Inventory, deletion: &Deletion) -> Vec<String> {
    let mut taken: BTreeMap<i64, TimeRange> = BTreeMap::new();
    for (block, whole, _) in cut_blocks(inventory, deletion).into_iter().filter(|(.., finer)| finer.is_empty()) {
        let known = taken.entry(block.meta.resolution()).or_insert(whole);
        *known = known.union(whole);
    }
    let describe = |(resolution, whole): (i64, TimeRange)| {
        let [from, until] = [whole.mint, whole.maxt].map(rfc3339);
        let start = if whole.mint < deletion.range.mint { format!(" from {from}") } else { String::new() };
        let end = if whole.maxt > deletion.range.maxt { format!(" until {until}") } else { String::new() };
        format!(
            "points of {} minutes cannot be split, and no finer block has all their series, so these downsampled data are deleted{start}{end}; \
             to keep such a point, leave its whole time out of the range, to which both ends belong",
            resolution / 60_000
        )
    };
    let coarser = coarsened(inventory, deletion).map(|range| {
        let [from, until] = [range.mint, range.maxt].map(rfc3339);
        format!(
            "the roll-ups from {from} until {until} are made again from coarser data, because finer ones have expired; \
             the totals of other metrics lose their resolution too"
        )
    });
    taken.into_iter().map(describe).chain(coarser).collect()
}
