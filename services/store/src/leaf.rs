//! The store as a leaf: the times for which it has blocks, and the checks that it has the blocks of a sidecar or of another store.

use crate::block::Block;
use crate::block_set::BlockSet;
use crate::select::BucketStore;
use arc_swap::ArcSwap;
use farview_block::{BlockId, is_filtered};
use farview_leaf::{LeafRequest, LeafStore};
use farview_model::{Labels, Slots, TimeRange};
use farview_storeapi::{Extent, Holding};
use futures::future::BoxFuture;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// Maximum distance between two blocks of one extent, in ms. A block of Prometheus begins only with its first sample.
const MAX_DISTANCE: i64 = 10 * 60_000;
/// Maximum number of extents in an Info response. A store with more is not a leaf.
const MAX_EXTENTS: usize = 20_000;

/// Returns the extents of the blocks within `served`. `slots` is set if the blocks are divided among stores.
pub(crate) fn holdings(set: &BlockSet, slots: Option<Slots>, served: TimeRange) -> Option<Vec<Holding>> {
    let mut streams: BTreeMap<&Labels, Vec<Extent>> = BTreeMap::new();
    for block in set.blocks.values().filter(|block| is_in(block, slots) && block.range.overlaps(served)) {
        // Blocks are not cut to `served`, because a request returns whole chunks.
        let resolution = block.resolution;
        let slot = slots.map_or(0, |_| block.slot);
        streams.entry(block.external.labels()).or_default().push(Extent {
            resolution,
            slot,
            ..Extent::raw(block.range)
        });
    }
    let holdings = streams.into_iter().map(|(labels, mut extents)| {
        extents.sort_by_key(|extent| (extent.resolution, extent.slot, extent.range.mint));
        extents.dedup_by(|next, last| {
            let follows = (next.resolution, next.slot) == (last.resolution, last.slot)
                && next.range.mint <= last.range.maxt.saturating_add(MAX_DISTANCE);
            if follows {
                last.range = last.range.union(next.range);
            }
            follows
        });
        Holding { labels: labels.clone(), extents }
    });
    let holdings: Vec<Holding> = holdings.collect();
    (holdings.iter().map(|holding| holding.extents.len()).sum::<usize>() <= MAX_EXTENTS).then_some(holdings)
}

fn is_in(block: &Block, slots: Option<Slots>) -> bool {
    slots.is_none_or(|slots| slots.contains(block.slot))
}

/// Reports whether a block has the samples of its sources as they were uploaded.
fn is_unchanged(block: &Block) -> bool {
    block.resolution == 0
        && block.quarantined().is_none()
        && !is_filtered(&block.meta)
        && block.meta.thanos.as_ref().is_none_or(|thanos| !thanos.rest.contains_key("rewrites"))
}

impl LeafStore for BucketStore {
    fn reduces_labels(&self) -> bool {
        true
    }

    fn as_helper<'a>(&'a self, request: &'a LeafRequest) -> BoxFuture<'a, Option<Arc<dyn LeafStore>>> {
        Box::pin(async {
            let set = self.all_blocks.load_full();
            let slots = request.slots?;
            (set.identities(slots, &self.limits.identity()) == request.slot_identities).then_some(())?;
            let range = TimeRange::new(request.fragment.start, request.fragment.end);
            let mut lacking = Vec::new();
            for block in set.blocks.values().filter(|block| slots.contains(block.slot) && block.range.overlaps(range)) {
                if block.resolution <= request.settings.resolutions.max && !block.borrow().await {
                    lacking.push(Arc::clone(block));
                }
            }
            if lacking.is_empty() {
                return Some(Arc::new(Self { blocks: Arc::new(ArcSwap::new(set)), ..self.clone() }) as _);
            }
            // An owner is faster than the download. After an error, the next request tries again.
            tokio::spawn(async move {
                for block in lacking {
                    drop(block.header().await);
                }
            });
            None
        })
    }

    fn has_blocks(&self, blocks: &Holding, slots: Option<Slots>) -> bool {
        let range = blocks.extents.iter().fold(TimeRange::EMPTY, |range, extent| range.union(extent.range));
        let set = self.blocks.load();
        let own = set.blocks.values().filter(|block| {
            block.range.overlaps(range)
                && is_in(block, slots)
                && *block.external.labels() == blocks.labels
                && is_unchanged(block)
        });
        let sources: HashSet<BlockId> = own.flat_map(|block| block.meta.compaction.sources.iter().copied()).collect();
        let mut required = blocks.extents.iter().flat_map(|extent| &extent.sources);
        range.intersect(self.limits.range()) == range
            && required.all(|id| id.parse().is_ok_and(|id: BlockId| sources.contains(&id)))
    }
}
