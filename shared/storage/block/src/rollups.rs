//! Roll-ups in a bucket, and whether they still agree with the blocks.
//!
//! A roll-up is an ordinary block in [`FOLDER`]. Thanos and older versions do not look there; they would count its samples twice.

pub(crate) mod description;
mod renewal;

pub use description::{Description, Details, Schema, Stream};
pub use renewal::{Renewal, TakeOver};

use crate::inventory::expired::Filters;
use crate::lineage::{LabelMap, edits, is_live, labels, sources, without};
use crate::{BlockId, BlockMeta, FetchedBlock, Provenance, is_filtered, is_tombstone};
use farview_localblock::Shared;
use farview_model::rollup::{MARGIN, WINDOW};
use farview_model::{Matcher, TimeRange, TimeSet};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// The folder of the roll-ups in a bucket.
pub const FOLDER: &str = "farview/rollups";

impl Description {
    /// Reads the description of a roll-up. Returns `None` for a tombstone or an unknown format.
    pub fn of(meta: &BlockMeta) -> Option<Self> {
        Provenance::of(meta).rollup
    }
}

/// The relation of a roll-up to the blocks of the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// It has the samples of all blocks of its time.
    Current,
    /// A block has been added or changed. Stores ignore the roll-up, and the compactor makes it again.
    Outdated,
    /// Some of its blocks have expired, so it cannot be made again.
    Final,
    /// It is final, and a block has been added.
    Partial,
}

/// A roll-up in the bucket.
#[derive(Debug, Clone)]
pub struct Rollup {
    /// Its block.
    pub block: FetchedBlock,
    /// The way in which it was made.
    pub schema: Shared<Schema>,
    /// See [`Description::edits`].
    pub edits: BTreeSet<BlockId>,
    /// See [`Description::may_have_deleted`].
    pub may_have_deleted: bool,
    /// Its sources, if it is final.
    final_sources: Box<[BlockId]>,
    /// Its state.
    pub state: State,
    /// The times of its live and its former blocks, by external labels.
    pub streams: BTreeMap<LabelMap, TimeSet>,
    /// Whether a deletion or a repair has changed its blocks since it was made.
    pub is_edited: bool,
    /// Set if it is final, and can be brought up to date nevertheless.
    pub renewal: Option<Box<Renewal>>,
    filters: Filters,
    /// The live blocks of its time, if it is final or lacks expired series.
    remains: Vec<(Arc<BlockMeta>, Filters)>,
}

impl Rollup {
    /// Parses its description. It is not kept, because its sources take up to 25 KiB.
    pub fn description(&self) -> Description {
        Description::of(&self.block.meta).unwrap_or_default()
    }

    /// Returns whether some of its blocks have expired.
    pub fn is_final(&self) -> bool {
        matches!(self.state, State::Final | State::Partial)
    }

    /// Returns whether it may have totals for a selector whose series with detail labels have expired.
    pub fn has_outlived(&self, selector: &[Matcher]) -> bool {
        self.lacks_sources(|filters| !filters.remove_more(&self.filters, selector))
    }

    /// Returns whether some of its blocks have expired as a whole.
    pub fn has_outlived_blocks(&self) -> bool {
        self.lacks_sources(|_| true)
    }

    /// Returns whether it has samples that the live blocks with acceptable filters lack.
    fn lacks_sources(&self, is_acceptable: impl Fn(&Filters) -> bool) -> bool {
        if !self.is_final() {
            return false;
        }
        let whole = || self.remains.iter().filter(|(_, filters)| is_acceptable(filters)).map(|(meta, _)| &**meta);
        // One replica is enough. Its blocks begin with their first sample.
        let left: TimeSet =
            whole().map(|meta| TimeRange::new(meta.min_time.saturating_sub(2 * WINDOW), meta.max_time)).collect();
        let has_all_times = self.state == State::Final
            && self.streams.len() > 1
            && self.streams.values().all(|times| times.without(&left).is_empty());
        !has_all_times && !description::have_sources(whole(), &self.final_sources)
    }

    /// Returns selectors for the series that retentions by metric have removed from its blocks.
    pub fn expired_selectors(&self) -> Vec<Vec<Matcher>> {
        let mut all = Vec::new();
        for selector in self.remains.iter().flat_map(|(_, filters)| filters.removed()) {
            if !all.contains(&selector) {
                all.push(selector);
            }
        }
        all
    }

    /// Returns whether series of a selector may have expired in it, although blocks still have them.
    pub fn has_lost(&self, selector: &[Matcher]) -> bool {
        // An exception for some pods keeps their series, but matches no total.
        let own = self.filters.without_exceptions_by(|name| self.schema.details.names().any(|detail| detail == name));
        self.remains.iter().any(|(_, filters)| own.remove_more(filters, selector))
    }
}

/// Returns `range` with the time before it on which its first windows depend.
pub fn with_margin(range: TimeRange) -> TimeRange {
    TimeRange::new(range.mint.saturating_sub(MARGIN), range.maxt)
}

/// Compares roll-ups with all `blocks` of the bucket, including the marked ones.
pub(crate) fn assess<'a>(
    rollups: impl IntoIterator<Item = &'a FetchedBlock>,
    blocks: &BTreeMap<BlockId, FetchedBlock>,
) -> Vec<Rollup> {
    // Usually all roll-ups have the same replica labels.
    let mut groups: HashMap<Vec<String>, BTreeMap<LabelMap, Vec<&FetchedBlock>>> = HashMap::new();
    let by_group = |replica_labels: &Vec<String>| {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for block in blocks.values().filter(|block| !is_tombstone(&block.meta)) {
            groups.entry(without(labels(&block.meta), replica_labels)).or_default().push(block);
        }
        groups
    };
    let mut schemas = HashSet::new();
    let assess = |block: &FetchedBlock| {
        let description = Description::of(&block.meta)?;
        let own = description.streams.iter().map(|stream| (stream.labels.clone(), stream.ranges().collect())).collect();
        let mut rollup = Rollup {
            block: block.clone(),
            schema: description.schema.clone().into(),
            edits: description.edits.clone(),
            may_have_deleted: description.may_have_deleted,
            final_sources: Box::default(),
            state: State::Current,
            streams: own,
            is_edited: false,
            renewal: None,
            filters: Filters::of(&block.meta),
            remains: Vec::new(),
        };
        rollup.schema.intern(&mut schemas);
        let groups = groups.entry(rollup.schema.replica_labels.clone()).or_insert_with_key(by_group);
        let group = groups.get(labels(&block.meta)).map_or(&[][..], Vec::as_slice);
        let range = block.meta.range();
        rollup.state = state(&description, range, group);
        rollup.is_edited = is_edited(&description, range, group);
        if rollup.is_final() {
            rollup.final_sources = description.sources.iter().copied().collect();
        }
        if rollup.is_final() && block.is_intact() {
            rollup.renewal = Renewal::of(&rollup, &description, group).map(Box::new);
        }
        for other in group.iter().filter(|other| is_live(other) && other.meta.range().overlaps(range)) {
            rollup.streams.entry(labels(&other.meta).clone()).or_default().add(other.meta.range().intersect(range));
            if rollup.is_final() || is_filtered(&block.meta) {
                rollup.remains.push((Arc::clone(&other.meta), Filters::of(&other.meta)));
            }
        }
        Some(rollup)
    };
    rollups.into_iter().filter_map(assess).collect()
}

fn is_edited(description: &Description, range: TimeRange, group: &[&FetchedBlock]) -> bool {
    let mut own = group.iter().filter(|block| is_live(block) && block.meta.range().overlaps(range));
    own.any(|block| !edits(&block.meta).is_subset(&description.edits))
}

fn state(description: &Description, range: TimeRange, group: &[&FetchedBlock]) -> State {
    let live = || {
        group
            .iter()
            .filter(|block| is_live(block) && block.meta.range().overlaps(with_margin(range)))
            .map(|block| &*block.meta)
    };
    let is_final = !description.is_within(live().filter(|meta| !is_filtered(meta)));
    // A merged block also has sources of other times. The shortest block with a source shows its time; inputs stay listed for two days.
    let unknown = live().flat_map(|meta| sources(meta).iter().map(move |source| (source, meta)));
    let mut shortest: HashMap<&BlockId, &BlockMeta> =
        unknown.filter(|(source, _)| !description.knows(source)).collect();
    if !shortest.is_empty() {
        let near = live().fold(TimeRange::EMPTY, |all, meta| all.union(meta.range()));
        for meta in group.iter().map(|block| &*block.meta).filter(|meta| meta.range().overlaps(near)) {
            for source in sources(meta) {
                shortest
                    .entry(source)
                    .and_modify(|known| *known = if meta.duration() < known.duration() { meta } else { known });
            }
        }
    }
    let is_new = |meta: &BlockMeta| {
        meta.range().overlaps(with_margin(range)) && !sources(meta).iter().any(|id| description.knows(id))
    };
    let lacks_samples = shortest.values().any(|meta| meta.range().overlaps(range));
    // A restore can undo an edit.
    let is_edited = is_edited(description, range, group)
        || !description.edits.iter().all(|id| live().any(|meta| edits(meta).contains(id)));
    match (is_final, lacks_samples) {
        (true, true) => State::Partial,
        (true, false) => State::Final,
        (false, _) if lacks_samples || is_edited || shortest.values().any(|meta| is_new(meta)) => State::Outdated,
        (false, _) => State::Current,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Source, Stats};
    use farview_model::Labels;
    use serde_json::json;

    const HOUR: i64 = 3_600_000;

    fn hours(from: i64, to: i64) -> TimeRange {
        TimeRange::new(from * HOUR, to * HOUR - 1)
    }

    fn block(range: TimeRange, parts: &[&FetchedBlock]) -> FetchedBlock {
        let mut meta = BlockMeta::new(
            BlockId::generate(),
            range,
            Stats::default(),
            &Labels::empty(),
            Source::default(),
            Vec::new(),
        );
        if !parts.is_empty() {
            meta.compaction.sources = parts.iter().map(|part| part.meta.ulid).collect();
        }
        FetchedBlock { meta: meta.into(), objects: Default::default(), deletion: None }
    }

    fn marked(block: &FetchedBlock) -> FetchedBlock {
        FetchedBlock { deletion: Some(1), ..block.clone() }
    }

    fn extended(block: &FetchedBlock, extension: serde_json::Value) -> FetchedBlock {
        let mut meta = BlockMeta::clone(&block.meta);
        meta.thanos.get_or_insert_default().extensions = Some(json!({"farview": extension}).into());
        FetchedBlock { meta: meta.into(), ..block.clone() }
    }

    #[test]
    fn blocks_whose_replacement_is_not_listed_yet_have_not_expired() {
        use crate::inventory::testing::{self, id, listing};
        let input = testing::block(1, &[1]);
        let mut description = Description::default();
        description.add_block(&input.meta, input.meta.range());
        let provenance = Provenance { rollup: Some(description), ..Provenance::default() };
        let rollup = testing::changed(testing::block(3, &[1]), |meta| provenance.store(meta));
        let state = |reason| {
            let blocks = listing([testing::marked(input.clone(), reason)]);
            crate::Inventory::new(listing([rollup.clone()]).into(), blocks.into(), Default::default())
                .assess_served_rollups()[0]
                .state
        };
        assert_eq!(state(crate::MarkReason::ReplacedBy(Some(id(2)))), State::Current);
        assert_eq!(state(crate::MarkReason::Order(String::new())), State::Final);
    }

    #[test]
    fn a_roll_up_is_outdated_only_by_changes_in_its_own_time() {
        let [early, before, own, after] =
            [(0, 6), (6, 8), (8, 16), (16, 24)].map(|(from, to)| block(hours(from, to), &[]));
        let range = hours(8, 16);
        let mut description = Description::default();
        description.add_block(&before.meta, range);
        description.add_block(&own.meta, range);
        let state = |blocks: &[&FetchedBlock]| state(&description, range, blocks);
        assert_eq!(state(&[&early, &before, &own, &after]), State::Current);
        let merged = block(hours(0, 24), &[&early, &before, &own, &after]);
        assert_eq!(
            state(&[&merged, &marked(&early), &marked(&before), &marked(&own), &marked(&after)]),
            State::Current
        );
        assert_eq!(state(&[&merged]), State::Outdated, "the times of its sources are unknown");
        assert_eq!(state(&[&block(hours(0, 8), &[&early, &before]), &own]), State::Current);

        let late = block(hours(10, 12), &[]);
        assert_eq!(state(&[&own, &late]), State::Outdated);
        assert_eq!(state(&[&own, &marked(&late)]), State::Current);
        assert_eq!(state(&[&own, &block(hours(6, 8), &[])]), State::Outdated, "the first window lacks its samples");
        assert_eq!(state(&[&extended(&own, json!({"edits": [late.meta.ulid]}))]), State::Outdated);

        assert_eq!(state(&[&marked(&own), &after]), State::Final);
        assert_eq!(state(&[&extended(&own, json!({"filtered": true}))]), State::Final);
        assert_eq!(state(&[&late]), State::Partial);
    }
}
