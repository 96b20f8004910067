//! Finds out whether the bucket may have other values for imported samples.
//!
//! A block stays in the bucket for days after a request to delete its series. Its samples are hidden in that time, so they conflict with nothing.
//! The indexes of the blocks are too large to read for a warning. A block therefore counts as having every series that no open deletion hides.

use farview_block::deletions::{Listed, Outcome};
use farview_block::{BlockMeta, Provenance};
use farview_model::{Deletion, Labels, TimeRange, TimeSet};

struct EarlierBlock {
    range: TimeRange,
    /// The open deletions that apply to it.
    deletions: Vec<Deletion>,
}

/// The blocks that had the external labels of an import when it began.
pub(super) struct EarlierBlocks(Vec<EarlierBlock>);

impl EarlierBlocks {
    pub(super) fn new<'a>(blocks: impl Iterator<Item = &'a BlockMeta>, open: &Listed) -> Self {
        let describe = |meta: &BlockMeta| {
            let exempt = Provenance::of(meta).exempt;
            let requests = open
                .requests
                .iter()
                .filter(|request| !exempt.contains(&request.id) && open.outcome(request) != Some(Outcome::Cancelled));
            EarlierBlock { range: meta.range(), deletions: requests.map(|request| request.deletion.clone()).collect() }
        };
        Self(blocks.map(describe).collect())
    }

    /// Returns whether queries may get samples of a series within `range` from these blocks.
    pub(super) fn may_have(&self, series: &Labels, external: &Labels, range: TimeRange) -> bool {
        self.0.iter().filter(|block| block.range.overlaps(range)).any(|block| {
            let labels = series.with(external);
            let mut hidden = TimeSet::default();
            for deletion in block.deletions.iter().filter(|deletion| deletion.matches(&labels)) {
                hidden.add(deletion.range);
            }
            !hidden.outside(block.range.intersect(range)).is_empty()
        })
    }
}
