//! The set of served blocks, and the selection of blocks for a request.

use crate::block::Block;
use crate::rollups::Served;
use farview_block::BlockId;
use farview_model::{Labels, Matcher, Slots, TimeRange};
use farview_storeapi::TsdbInfo;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use xxhash_rust::xxh64::Xxh64;

/// An immutable snapshot of the served blocks.
#[derive(Debug, Default)]
pub(crate) struct BlockSet {
    pub(crate) blocks: BTreeMap<BlockId, Arc<Block>>,
    /// The set has all blocks of these slots.
    pub(crate) slots: Slots,
    /// The slots in which blocks are also served, while other stores have other replica labels.
    other_slots: HashMap<BlockId, Slots>,
    streams: Vec<Stream>,
    pub(crate) rollups: Vec<Served>,
}

/// The blocks with the same external labels.
#[derive(Debug)]
struct Stream {
    labels: Labels,
    /// Blocks by resolution in ms, coarsest first, each sorted by time.
    levels: Vec<(i64, Vec<Arc<Block>>)>,
    /// Each block with the finest resolution, in ms, up to which coarser blocks have all of its sources. `None` if they lack some.
    downsampled: Vec<(Arc<Block>, Option<i64>)>,
}

impl BlockSet {
    pub(crate) fn new(blocks: BTreeMap<BlockId, Arc<Block>>, slots: Slots) -> Self {
        let mut streams: BTreeMap<Labels, BTreeMap<i64, Vec<Arc<Block>>>> = BTreeMap::new();
        for block in blocks.values() {
            let stream = streams.entry(block.external.labels().clone()).or_default();
            stream.entry(block.resolution).or_default().push(Arc::clone(block));
        }
        let streams = streams.into_iter().map(|(labels, levels)| {
            let mut levels: Vec<_> = levels.into_iter().rev().collect();
            for (_, blocks) in &mut levels {
                blocks.sort_by_key(|block| (block.range.mint, block.id));
            }
            Stream { labels, downsampled: downsampled(&levels), levels }
        });
        Self { streams: streams.collect(), blocks, slots, other_slots: HashMap::new(), rollups: Vec::new() }
    }

    pub(crate) fn with_other_slots(self, other_slots: HashMap<BlockId, Slots>) -> Self {
        Self { other_slots, ..self }
    }

    pub(crate) fn with_rollups(self, rollups: Vec<Served>) -> Self {
        Self { rollups, ..self }
    }

    /// Returns the blocks, and then the roll-ups that have outlived some of their blocks. Both are announced in the same way.
    pub(crate) fn announced(&self) -> impl Iterator<Item = &Block> {
        let rollups = self.rollups.iter().filter(|one| one.rollup.is_final()).map(|one| &one.block);
        self.blocks.values().chain(rollups).map(|block| &**block)
    }

    /// Reports whether some blocks are served in more than one slot.
    pub(crate) fn has_other_slots(&self) -> bool {
        !self.other_slots.is_empty()
    }

    /// Reports whether a block is served in one of these slots.
    pub(crate) fn is_in(&self, block: &Block, slots: Slots) -> bool {
        slots.contains(block.slot)
            || self.other_slots.get(&block.id).is_some_and(|others| !others.intersection(slots).is_empty())
    }

    /// Selects blocks with matching external labels that cover `range`. For each time, the coarsest resolution up to `max_resolution` (in
    /// ms) is used. Returns the blocks with the remaining matchers, without those on external labels. `slots` restricts the selection;
    /// `None` selects from all blocks.
    pub(crate) fn choose(
        &self,
        range: TimeRange,
        matchers: &[Matcher],
        max_resolution: i64,
        slots: Option<Slots>,
    ) -> Vec<(Arc<Block>, Arc<[Matcher]>)> {
        let mut chosen = Vec::new();
        for stream in &self.streams {
            let Some(first) = stream.levels.iter().find_map(|(_, blocks)| blocks.first()) else { continue };
            let Some(own) = first.external.strip(matchers) else { continue };
            let own: Arc<[Matcher]> = own.into();
            let fine = stream.levels.iter().filter(|(resolution, _)| *resolution <= max_resolution);
            let mut blocks = Vec::new();
            match slots {
                None => cover(&fine.collect::<Vec<_>>(), range, &mut blocks),
                Some(slots) => {
                    let within = fine.map(|(resolution, blocks)| {
                        let blocks = blocks.iter().filter(|block| self.is_in(block, slots)).cloned().collect();
                        (*resolution, blocks)
                    });
                    let levels: Vec<(i64, Vec<Arc<Block>>)> = within.collect();
                    cover(&levels.iter().collect::<Vec<_>>(), range, &mut blocks);
                }
            }
            // A downsampled block lacks the samples that were uploaded later for its time range.
            let covering: HashSet<BlockId> = blocks.iter().map(|block| block.id).collect();
            let late = stream.downsampled.iter().filter(|(block, downsampled)| {
                block.range.overlaps(range)
                    && block.resolution < max_resolution
                    && downsampled.is_none_or(|resolution| resolution > max_resolution)
                    && slots.is_none_or(|slots| self.is_in(block, slots))
                    && !covering.contains(&block.id)
            });
            blocks.extend(late.map(|(block, _)| Arc::clone(block)));
            chosen.extend(blocks.into_iter().map(|block| (block, Arc::clone(&own))));
        }
        chosen
    }

    /// Returns the part of `range` for which there are only blocks coarser than `max_resolution`, and the finest resolution there, in ms.
    pub(crate) fn coarser_only_range(
        &self,
        range: TimeRange,
        matchers: &[Matcher],
        max_resolution: i64,
        slots: Option<Slots>,
    ) -> Option<(TimeRange, i64)> {
        let mut found: Option<(TimeRange, i64)> = None;
        for stream in &self.streams {
            let mut all = stream
                .levels
                .iter()
                .flat_map(|(_, blocks)| blocks)
                .filter(|block| block.range.overlaps(range) && slots.is_none_or(|slots| self.is_in(block, slots)));
            if all.clone().next().is_none_or(|block| block.external.strip(matchers).is_none()) {
                continue;
            }
            let mut fine: Vec<TimeRange> =
                all.clone().filter(|block| block.resolution <= max_resolution).map(|block| block.range).collect();
            fine.sort_by_key(|range| range.mint);
            let coarse = all.by_ref().filter(|block| block.resolution > max_resolution);
            for block in coarse {
                let Some(gap) = uncovered(block.range.intersect(range), &fine) else { continue };
                let (before, resolution) = found.unwrap_or((gap, block.resolution));
                found = Some((before.union(gap), resolution.min(block.resolution)));
            }
        }
        found
    }

    /// Returns the block that was compacted from `gone` and all its sources, if there is one.
    pub(crate) fn successor(&self, gone: &Block) -> Option<Arc<Block>> {
        let sources = &gone.meta.compaction.sources;
        let stream = self.streams.iter().find(|stream| stream.labels == *gone.external.labels())?;
        let (_, blocks) = stream.levels.iter().find(|(resolution, _)| *resolution == gone.resolution)?;
        let holds = |block: &&Arc<Block>| {
            let these = &block.meta.compaction.sources;
            block.id != gone.id && !sources.is_empty() && sources.iter().all(|source| these.contains(source))
        };
        blocks.iter().find(holds).cloned()
    }

    /// Returns the external labels and time ranges of the blocks in these slots.
    pub(crate) fn tsdbs(&self, slots: Slots) -> Vec<TsdbInfo> {
        let mut ranges: BTreeMap<&Labels, TimeRange> = BTreeMap::new();
        for block in self.announced().filter(|block| self.is_in(block, slots)) {
            let range = ranges.entry(block.external.labels()).or_insert(TimeRange::EMPTY);
            *range = range.union(block.range);
        }
        let infos = ranges.into_iter().map(|(labels, range)| TsdbInfo { labels: labels.clone(), range });
        infos.filter(|info| !info.range.is_empty()).collect()
    }

    /// Returns a hash of the blocks in each of `slots`, in ascending order; 0 for a slot without blocks. Stores with equal hashes have the
    /// same blocks.
    pub(crate) fn identities(&self, slots: Slots, limits: &str) -> Vec<u64> {
        let mut by_slot: BTreeMap<u8, Xxh64> = BTreeMap::new();
        for block @ Block { id, .. } in self.announced() {
            for slot in self.other_slots.get(id).into_iter().flat_map(|others| others.iter()).chain([block.slot]) {
                by_slot.entry(slot).or_insert_with(|| Xxh64::new(0)).update(id.to_string().as_bytes());
            }
        }
        let identity = |slot: u8| {
            by_slot.get(&slot).map_or(0, |hash| {
                let mut hash = hash.clone();
                hash.update(limits.as_bytes());
                hash.digest().max(1)
            })
        };
        slots.iter().map(identity).collect()
    }
}

/// Computes [`Stream::downsampled`] from the levels of a stream.
fn downsampled(levels: &[(i64, Vec<Arc<Block>>)]) -> Vec<(Arc<Block>, Option<i64>)> {
    // The finest resolution of each source in the levels so far.
    let mut finest: HashMap<BlockId, i64> = HashMap::new();
    let mut all = Vec::new();
    for (resolution, blocks) in levels {
        for block in blocks {
            let mut sources = block.meta.compaction.sources.iter();
            all.push((Arc::clone(block), sources.try_fold(0, |needed, source| Some(needed.max(*finest.get(source)?)))));
        }
        if *resolution > 0 {
            finest.extend(blocks.iter().flat_map(|block| &block.meta.compaction.sources).map(|id| (*id, *resolution)));
        }
    }
    all
}

/// Returns the range from the first to the last time in `range` that is not covered by `by`, which must be sorted by start time.
fn uncovered(range: TimeRange, by: &[TimeRange]) -> Option<TimeRange> {
    let (mut next, mut gap) = (range.mint, None);
    for covered in by.iter().filter(|covered| covered.overlaps(range)) {
        if covered.mint > next {
            gap = Some(TimeRange::new(gap.map_or(next, |gap: TimeRange| gap.mint), covered.mint - 1));
        }
        next = next.max(covered.maxt.saturating_add(1));
    }
    if next <= range.maxt {
        gap = Some(TimeRange::new(gap.map_or(next, |gap| gap.mint), range.maxt));
    }
    gap
}

/// Selects blocks that cover `range`. Gaps in the coarsest level are filled from the next finer one.
fn cover(levels: &[&(i64, Vec<Arc<Block>>)], range: TimeRange, out: &mut Vec<Arc<Block>>) {
    let Some(((_, blocks), finer)) = levels.split_first() else { return };
    let mut start = range.mint;
    for block in blocks.iter().filter(|block| block.range.overlaps(range)) {
        if start < block.range.mint {
            cover(finer, TimeRange::new(start, block.range.mint - 1), out);
        }
        // A finer block may fill several gaps.
        if out.iter().all(|chosen| chosen.id != block.id) {
            out.push(Arc::clone(block));
        }
        start = start.max(block.range.maxt.saturating_add(1));
    }
    if start <= range.maxt {
        cover(finer, TimeRange::new(start, range.maxt), out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncovered_times_are_found() {
        let range = |from, until| TimeRange::new(from, until);
        for (by, gap) in [
            (vec![], Some(range(10, 99))),
            (vec![range(0, 99)], None),
            (vec![range(0, 49), range(50, 200)], None),
            (vec![range(0, 49)], Some(range(50, 99))),
            (vec![range(50, 99)], Some(range(10, 49))),
            (vec![range(20, 29), range(40, 79)], Some(range(10, 99))),
        ] {
            assert_eq!(uncovered(range(10, 99), &by), gap, "{by:?}");
        }
    }
}
