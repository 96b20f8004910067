//! The blocks that a deletion has changed.
//!
//! The `meta.json` of a rewritten block names the deletion and the old block. So does that of each block that is later merged, downsampled
//! or rolled up from it. All these blocks and their inputs stay in the bucket while the deletion can be cancelled.

use crate::{BlockId, DeletionMark, FetchedBlock, Inventory, Provenance};
use std::collections::{BTreeMap, BTreeSet};

/// The changes of some deletions.
#[derive(Debug)]
pub struct Changes<'a> {
    /// The blocks and roll-ups that lack the deleted samples, including the marked ones.
    pub results: BTreeMap<BlockId, &'a FetchedBlock>,
}

impl<'a> Changes<'a> {
    /// Finds the changes among the roll-ups and blocks.
    pub fn of(ids: impl IntoIterator<Item = BlockId>, inventory: &'a Inventory) -> Self {
        let ids = BTreeSet::from_iter(ids);
        let all = inventory.described().filter(|_| !ids.is_empty()).map(|(_, block)| block);
        let results = all.filter(|block| !Provenance::of(&block.meta).deletions.is_disjoint(&ids));
        Self { results: results.map(|block| (block.meta.ulid, block)).collect() }
    }

    /// Returns the results that have not been discarded.
    pub fn in_effect(&self) -> impl Iterator<Item = &'a FetchedBlock> {
        self.results.values().copied().filter(|block| block.deletion != Some(DeletionMark::LONG_AGO))
    }

    /// Returns the IDs of the blocks that the results in effect were made of.
    pub fn inputs(&self) -> impl Iterator<Item = BlockId> {
        self.in_effect().flat_map(|block| Provenance::of(&block.meta).inputs)
    }

    /// Returns the IDs of the blocks that the results were made of, and that are not results themselves.
    pub fn originals(&self) -> BTreeSet<BlockId> {
        let all = self.results.values().flat_map(|block| Provenance::of(&block.meta).inputs);
        all.filter(|id| !self.results.contains_key(id)).collect()
    }

    /// Returns the IDs of the blocks and roll-ups without which the deletions cannot be cancelled.
    pub(crate) fn needed_to_cancel(&self) -> BTreeSet<BlockId> {
        self.inputs().chain(self.in_effect().map(|block| block.meta.ulid)).collect()
    }
}
