//! The blocks that a store announces, and the version of its announcement.

use crate::block::Block;
use crate::block_set::BlockSet;
use farview_model::{Slots, TimeRange};
use farview_storeapi::fingerprints::hash;

/// Returns the blocks that the store announces. `slots` is set if the blocks are divided among stores.
pub(crate) fn blocks(set: &BlockSet, slots: Option<Slots>, served: TimeRange) -> impl Iterator<Item = &Block> {
    set.announced()
        .filter(move |block| slots.is_none_or(|slots| set.is_in(block, slots)) && block.range.overlaps(served))
}

/// Returns the version of the announcement. It does not change while a relative time limit moves through a block.
pub(crate) fn version(set: &BlockSet, slots: Option<Slots>, served: TimeRange) -> u64 {
    let blocks = blocks(set, slots, served).map(|block| (block.id, block.range.intersect(served) == block.range));
    blocks.fold(hash(()), |version, block| hash((version, block)))
}
