//! The state of each block, and the one rule by which a block replaces others. No I/O.

use super::expired::Filters;
use super::provenance::{Provenance, is_filtered, is_tombstone};
use crate::lineage::{LabelMap, is_live, labels, sources, without};
use crate::{BlockId, BlockMeta, Fetched, FetchedBlock, MarkReason};
use farview_model::TimeSet;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The state of a listed block or roll-up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BlockState {
    /// It is complete, and no other block has taken its place.
    Current,
    /// It cannot be read, for this reason. It replaces nothing.
    Damaged(String),
    /// Another block has all its sources. It is not marked for deletion yet.
    Replaced {
        /// That block.
        by: BlockId,
    },
    /// It is marked for deletion. Stores serve it for a while, until they have all found its replacement.
    Retired {
        /// The time of the mark, in ms.
        since: i64,
    },
    /// It is marked as replaced, but its replacement is damaged or gone. Or it has expired, and its downsampled data or its roll-up
    /// are damaged. It is served and kept.
    LastCopy,
    /// It has no `meta.json`: an upload or a deletion is in progress, or was interrupted.
    Uploading,
    /// It is a [tombstone](is_tombstone).
    Tombstone,
}

impl BlockState {
    /// Returns whether readers depend on the block.
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::Current | Self::LastCopy | Self::Damaged(_))
    }
}

/// Blocks by their sources.
#[derive(Debug, Default)]
pub struct Holders<'a>(HashMap<BlockId, Vec<&'a BlockMeta>>);

impl<'a> FromIterator<&'a BlockMeta> for Holders<'a> {
    fn from_iter<T: IntoIterator<Item = &'a BlockMeta>>(blocks: T) -> Self {
        let mut holders = Self::default();
        blocks.into_iter().for_each(|meta| holders.add(meta));
        holders
    }
}

impl<'a> Holders<'a> {
    /// Indexes `blocks` only by the sources of `asked`. The index of a whole bucket would take hundreds of megabytes.
    pub fn for_sources_of<'b>(
        asked: impl Iterator<Item = &'b FetchedBlock>,
        blocks: impl Iterator<Item = &'a FetchedBlock>,
    ) -> Self {
        let mut all: HashMap<_, Vec<_>> =
            asked.flat_map(|block| sources(&block.meta)).map(|source| (*source, Vec::new())).collect();
        let Some((first, last)) = all.keys().min().copied().zip(all.keys().max().copied()) else { return Self(all) };
        for block in blocks {
            for source in sources(&block.meta).iter().filter(|source| (first..=last).contains(source)) {
                all.entry(*source).and_modify(|holders| holders.push(&*block.meta));
            }
        }
        Self(all)
    }

    fn add(&mut self, meta: &'a BlockMeta) {
        sources(meta).iter().for_each(|source| self.0.entry(*source).or_default().push(meta));
    }

    /// Returns the blocks that have a source.
    pub fn of(&self, source: BlockId) -> &[&'a BlockMeta] {
        self.0.get(&source).map_or(&[], Vec::as_slice)
    }

    /// Returns another block with the resolution and all sources of `meta`.
    pub fn replacement(&self, meta: &BlockMeta) -> Option<&'a BlockMeta> {
        let wanted = sources(meta);
        let has_all = |other: &&BlockMeta| {
            wanted.iter().all(|source| self.of(*source).iter().any(|holder| holder.ulid == other.ulid))
        };
        let candidates = self.of(*wanted.first()?).iter().copied();
        candidates.filter(|other| other.ulid != meta.ulid && other.resolution() == meta.resolution()).find(has_all)
    }

    /// Returns whether each source of `meta` is in another block that `counts`.
    pub fn have_all(&self, meta: &BlockMeta, counts: impl Fn(&BlockMeta) -> bool) -> bool {
        let is_held = |source: &BlockId| self.of(*source).iter().any(|other| other.ulid != meta.ulid && counts(other));
        sources(meta).iter().all(is_held)
    }

    /// Returns whether each source of `meta` is in another block of the same resolution.
    pub fn have_copy_of(&self, meta: &BlockMeta) -> bool {
        self.have_all(meta, |other| other.resolution() == meta.resolution())
    }
}

/// Returns the blocks that others replace, each with the ID of its replacement. Labels in `replica_labels` do not separate blocks.
///
/// An intact block replaces those with the same labels and resolution of which it has all sources. Of blocks with the same sources, one without a
/// deletion mark stays, and then the one with the lowest ID, as in Thanos.
pub fn replacements<'a>(
    blocks: impl IntoIterator<Item = &'a FetchedBlock>,
    replica_labels: &[String],
) -> BTreeMap<BlockId, BlockId> {
    let mut streams: BTreeMap<LabelMap, Vec<&FetchedBlock>> = BTreeMap::new();
    for block in blocks {
        streams.entry(without(labels(&block.meta), replica_labels)).or_default().push(block);
    }
    let mut replaced = BTreeMap::new();
    for mut stream in streams.into_values() {
        stream.sort_by_cached_key(|block| {
            (!block.is_intact(), Reverse(sources(&block.meta).len()), block.deletion.is_some(), block.meta.ulid)
        });
        let mut kept = Holders::default();
        for block in stream {
            match kept.replacement(&block.meta) {
                Some(holder) => drop(replaced.insert(block.meta.ulid, holder.ulid)),
                None if block.is_intact() => kept.add(&block.meta),
                None => {}
            }
        }
    }
    replaced
}

/// Returns whether a retention by metric has removed series from a block that `original` has.
pub(super) fn has_lost_series(meta: &BlockMeta, original: &BlockMeta) -> bool {
    is_filtered(meta) && Filters::of(meta).remove_more(&Filters::of(original), &[])
}

/// Returns the sources that a damaged roll-up has, unless it has been made again.
pub(super) fn in_damaged_rollups(rollups: &Fetched) -> BTreeSet<BlockId> {
    let damaged = rollups.blocks.values().filter(|block| !block.is_intact() && is_live(block));
    let lost = damaged.filter(|block| !is_rolled_up_again(&block.meta, rollups));
    lost.filter_map(|block| Provenance::of(&block.meta).rollup).flat_map(|rollup| rollup.sources).collect()
}

/// Returns the states of the blocks in one folder. `unrolled` are the sources [in damaged roll-ups](in_damaged_rollups).
pub(super) fn of_all(listing: &Fetched, unrolled: &BTreeSet<BlockId>) -> BTreeMap<BlockId, BlockState> {
    let blocks = || listing.blocks.values();
    let replaced = replacements(blocks().filter(|block| is_live(block)), &[]);
    // The inputs of an expired or outdated block follow it.
    let is_dependable = |block: &&FetchedBlock| {
        let has_ended = matches!(block.objects.mark_reason, Some(MarkReason::Expired | MarkReason::Outdated));
        block.is_intact() && (is_live(block) || has_ended)
    };
    let dependable = Holders::for_sources_of(
        blocks().filter(|block| block.objects.mark_reason.is_some()),
        blocks().filter(is_dependable),
    );
    let is_lost = |block: &&FetchedBlock| {
        !block.is_intact() && (is_live(block) || matches!(block.objects.mark_reason, Some(MarkReason::Order(_))))
    };
    let lost: Holders<'_> = blocks().filter(is_lost).map(|block| &*block.meta).collect();
    // Series expire only if their samples stay in a coarser resolution or a roll-up, as far as those are to be kept.
    let has_lost_successor = |block: &FetchedBlock| {
        let meta = &*block.meta;
        let is_damaged = lost.have_all(meta, |other| other.resolution() > meta.resolution())
            || sources(meta).iter().any(|source| unrolled.contains(source));
        let keeps_it = |other: &BlockMeta| {
            other.resolution() >= meta.resolution()
                && is_live(&listing.blocks[&other.ulid])
                && !has_lost_series(other, meta)
        };
        is_damaged && block.is_intact() && !dependable.have_all(meta, keeps_it)
    };
    let is_last_copy = |block: &FetchedBlock| match block.objects.mark_reason {
        Some(MarkReason::ReplacedBy(_)) => match dependable.have_copy_of(&block.meta) {
            true => {
                let is_whole = |other: &BlockMeta| {
                    other.resolution() == block.meta.resolution() && !has_lost_series(other, &block.meta)
                };
                has_lost_successor(block) && !dependable.have_all(&block.meta, is_whole)
            }
            false => !is_rolled_up_again(&block.meta, listing),
        },
        Some(MarkReason::Expired) => has_lost_successor(block),
        _ => false,
    };
    let state = |block: &FetchedBlock| match (block.marked_at(), block.damage()) {
        _ if is_tombstone(&block.meta) => BlockState::Tombstone,
        (Some(since), _) if !is_last_copy(block) => BlockState::Retired { since },
        (None, _) if replaced.contains_key(&block.meta.ulid) => BlockState::Replaced { by: replaced[&block.meta.ulid] },
        (_, Some(damage)) => BlockState::Damaged(damage),
        (Some(_), None) => BlockState::LastCopy,
        (None, None) => BlockState::Current,
    };
    let unreadable = listing.corrupt.iter().chain(&listing.failed);
    let unreadable = unreadable.map(|(id, why)| (*id, BlockState::Damaged(format!("cannot read meta.json: {why}"))));
    let partial = listing.partial.keys().map(|id| (*id, BlockState::Uploading));
    unreadable.chain(partial).chain(blocks().map(|block| (block.meta.ulid, state(block)))).collect()
}

/// Returns whether `meta` is a roll-up, and others cover its time. A roll-up that is made again has new sources.
fn is_rolled_up_again(meta: &BlockMeta, listing: &Fetched) -> bool {
    let others = listing.blocks.values().filter(|other| is_live(other) && other.is_intact());
    let times = others.filter(|other| labels(&other.meta) == labels(meta)).map(|other| other.meta.range());
    super::provenance::is_rollup(meta) && TimeSet::from_iter(times).outside(meta.range()).is_empty()
}

#[cfg(test)]
mod tests {
    use super::super::testing::{block, changed, coarse, damaged, id, listing, marked};
    use super::*;

    fn states(blocks: impl IntoIterator<Item = FetchedBlock>) -> Vec<BlockState> {
        of_all(&listing(blocks), &BTreeSet::new()).into_values().collect()
    }

    #[test]
    fn a_block_replaces_those_of_its_stream_and_resolution_whose_sources_it_has() {
        let other_stream = changed(block(5, &[1]), |meta| {
            meta.thanos.get_or_insert_default().labels.insert("replica".to_owned(), "b".to_owned());
        });
        let blocks = [
            block(1, &[1]),
            block(3, &[1, 2]),
            coarse(4, &[1, 2], 5),
            other_stream,
            block(6, &[2, 7]),
            block(8, &[1, 2]),
        ];
        assert_eq!(replacements(&blocks, &[]), [(id(1), id(3)), (id(8), id(3))].into());
        assert_eq!(replacements(&blocks, &["replica".to_owned()]).get(&id(5)), Some(&id(3)));
    }

    #[test]
    fn of_two_copies_the_intact_one_stays() {
        assert_eq!(
            states([damaged(block(1, &[7])), block(2, &[7])]),
            [BlockState::Replaced { by: id(2) }, BlockState::Current]
        );
    }

    #[test]
    fn an_expired_block_is_the_last_copy_while_its_downsampled_data_are_damaged() {
        let raw = || marked(block(1, &[1]), MarkReason::Expired);
        let retired = BlockState::Retired { since: 0 };
        assert_eq!(states([raw()])[0], retired);
        assert_eq!(states([raw(), damaged(coarse(2, &[1], 5))])[0], BlockState::LastCopy);
        assert_eq!(states([raw(), damaged(coarse(2, &[1], 5)), coarse(3, &[1], 60)])[0], retired);
        assert_eq!(states([raw(), marked(damaged(coarse(2, &[1], 5)), MarkReason::Expired)])[0], retired);
    }

    #[test]
    fn a_marked_input_is_the_last_copy_without_an_intact_result() {
        let input = || marked(block(1, &[1]), MarkReason::ReplacedBy(Some(id(3))));
        let result = || block(3, &[1, 2]);
        let retired = BlockState::Retired { since: 0 };
        assert_eq!(states([input(), result()])[0], retired);
        assert_eq!(states([input(), marked(result(), MarkReason::Expired)])[0], retired);
        assert_eq!(states([input(), damaged(result())])[0], BlockState::LastCopy);
        assert_eq!(
            states([input(), marked(result(), MarkReason::Order("corrupt".to_owned()))])[0],
            BlockState::LastCopy
        );
        assert_eq!(states([input(), coarse(3, &[1, 2], 5)])[0], BlockState::LastCopy);
        assert_eq!(states([input()])[0], BlockState::LastCopy);
    }
}
