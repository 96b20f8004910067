//! The set of served blocks, and the selection of blocks for a request.

use crate::block::Block;
use crate::rollups::Served;
use farview_block::inventory::needed::{self, Condition, Question};
use farview_block::{BlockId, Holders};
use farview_model::{Labels, Matcher, Slots, TimeRange};
use farview_storeapi::TsdbInfo;
use std::collections::{BTreeMap, HashMap};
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
    /// Sorted by time.
    blocks: Vec<Arc<Block>>,
    relations: needed::Stream,
}

/// A block that a request needs.
pub(crate) struct Needed {
    pub(crate) block: Arc<Block>,
    /// The matchers that are not about its external labels.
    pub(crate) matchers: Arc<[Matcher]>,
    /// See [`needed::Need`].
    pub(crate) times: TimeRange,
    pub(crate) only_for: Option<Vec<Vec<Matcher>>>,
}

impl BlockSet {
    pub(crate) fn new(blocks: BTreeMap<BlockId, Arc<Block>>, slots: Slots) -> Self {
        let mut streams: BTreeMap<&Labels, Vec<Arc<Block>>> = BTreeMap::new();
        for block in blocks.values() {
            streams.entry(block.external.labels()).or_default().push(Arc::clone(block));
        }
        let streams = streams.into_values().map(|mut blocks| {
            blocks.sort_by_key(|block| (block.range.mint, block.id));
            let relations = needed::Stream::new(&Vec::from_iter(blocks.iter().map(|block| &*block.meta)));
            Stream { blocks, relations }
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

    /// Returns the blocks with matching external labels that a request needs. `slots` restricts the selection; `None` selects from all blocks.
    pub(crate) fn needed(&self, question: Question<'_>, slots: Option<Slots>) -> Vec<Needed> {
        let mut all = Vec::new();
        for Stream { blocks, relations } in &self.streams {
            let Some(own) = blocks.first().and_then(|block| block.external.strip(question.matchers)) else { continue };
            let matchers: Arc<[Matcher]> = own.into();
            let condition = |position: usize| match &blocks[position] {
                block if slots.is_some_and(|slots| !self.is_in(block, slots)) => Condition::Elsewhere,
                block if block.quarantined().is_some() => Condition::Unreadable,
                _ => Condition::Readable,
            };
            all.extend(relations.needed(question, condition).into_iter().map(|need| Needed {
                block: Arc::clone(&blocks[need.block]),
                matchers: Arc::clone(&matchers),
                times: need.times,
                only_for: need.only_for,
            }));
        }
        all
    }

    /// Returns the block that has replaced `gone`, if there is one.
    pub(crate) fn successor(&self, gone: &Block) -> Option<Arc<Block>> {
        let stream = self.blocks.values().filter(|block| block.external.labels() == gone.external.labels());
        let holders: Holders<'_> = stream.map(|block| &*block.meta).collect();
        self.blocks.get(&holders.replacement(&gone.meta)?.ulid).cloned()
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
