//! Handles the downsampled points of which a deletion covers only a part.
//!
//! Such a point cannot be split. So its block is downsampled again from a finer one, after the samples have been removed from that.
//!
//! For example, a deletion ends at 00:10:30. With raw data, the 5m and 1h blocks keep all later samples. Without them, the 5m point until 00:15
//! is removed, and the 1h block is made again from the remaining ones.
//!
//! The invariant: a deletion takes samples outside of its range only from the finest data that exist, and whoever requests it is told so.

use crate::group::{labels, sources};
use farview_block::{BlockKind, BlockMeta, Inventory, Provenance};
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

/// Returns a warning for each resolution in which a deletion takes more than its range.
pub(crate) fn warnings(inventory: &Inventory, deletion: &Deletion) -> Vec<String> {
    let in_use = || inventory.described().filter(|(entry, _)| entry.state.is_in_use());
    let of_series = || in_use().filter(|(entry, _)| entry.kind == BlockKind::Series).map(|(_, block)| &*block.meta);
    let mut taken: BTreeMap<i64, TimeRange> = BTreeMap::new();
    for (entry, block) in in_use() {
        let Some(whole) = widened(&block.meta, deletion) else { continue };
        // A roll-up is made again from the blocks of its time.
        let is_remade = |other: &BlockMeta| match entry.kind {
            BlockKind::Series => is_finer_copy(other, &block.meta),
            _ => other.resolution() < block.meta.resolution() && other.range().overlaps(block.meta.range()),
        };
        if !of_series().any(is_remade) {
            let known = taken.entry(block.meta.resolution()).or_insert(whole);
            *known = known.union(whole);
        }
    }
    let describe = |(resolution, whole): (i64, TimeRange)| {
        let [from, until] = [whole.mint, whole.maxt].map(rfc3339);
        let start = if whole.mint < deletion.range.mint { format!(" from {from}") } else { String::new() };
        let end = if whole.maxt > deletion.range.maxt { format!(" until {until}") } else { String::new() };
        format!(
            "points of {} minutes cannot be split and have no finer data, so these downsampled data are deleted{start}{end}; \
             to keep such a point, leave its whole time out of the range, to which both ends belong",
            resolution / 60_000
        )
    };
    taken.into_iter().map(describe).collect()
}
