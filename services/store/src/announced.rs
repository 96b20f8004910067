//! The blocks that a store announces, and the version of its announcement.

use crate::block::Block;
use crate::block_set::BlockSet;
use farview_block::filter::Blocks;
use farview_model::{Labels, Slots, TimeRange, TimeSet};
use farview_storeapi::TsdbInfo;
use farview_storeapi::fingerprints::hash;
use std::collections::BTreeMap;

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

/// Returns the times of the blocks that are outside of the `served` ones.
pub(crate) fn other_times(blocks: &Blocks, served: TimeRange) -> Vec<TsdbInfo> {
    /// Further periods of a stream are announced as one.
    const MAX_PERIODS: usize = 16;
    let mut streams: BTreeMap<Labels, TimeSet> = BTreeMap::new();
    for meta in blocks.values().filter(|block| block.deletion.is_none()).map(|block| &block.meta) {
        if meta.range().intersect(served) != meta.range() {
            streams.entry(meta.external_labels().labels().clone()).or_default().add(meta.range());
        }
    }
    let served = TimeSet::from_iter([served]);
    let mut all = Vec::new();
    for (labels, times) in streams {
        let others =
            if times.iter().count() > MAX_PERIODS { served.outside(times.hull()) } else { times.without(&served) };
        all.extend(others.iter().map(|range| TsdbInfo { labels: labels.clone(), range }));
    }
    all
}
