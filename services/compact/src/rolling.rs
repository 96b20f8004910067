//! Plans roll-ups from the lists of blocks and roll-ups, without I/O.

use crate::group::{DAY, FORTNIGHT, LabelMap, is_live, labels, sources, without};
use crate::plan::{Kind, MAX_INPUTS, Plan, Rules, SILENCE, Task};
use crate::retention::Retention;
use crate::view::View;
use farview_block::inventory::expired::Filters;
use farview_block::rollups::{Description, Details, Renewal, Rollup, State, with_margin};
use farview_block::{BlockId, BlockMeta, FetchedBlock, Holders, Inventory, is_filtered};
use farview_compaction::{Previous, RollUp};
use farview_model::rollup::ALIGNMENT;
use farview_model::{TimeRange, TimeSet};
use farview_objstore::Bucket;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum length of a block that is rolled up, ms. Longer ones have wrong times.
const LONGEST_BLOCK: i64 = 400 * DAY;
/// A time with more series is rolled up in parts, because each one takes up to 330 bytes in the temporary files.
const MAX_SERIES: f64 = 16e6;

/// The settings of roll-ups.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) details: Details,
    /// Sorted.
    pub(crate) replica_labels: Vec<String>,
    /// Those of them that also tell replicas apart if they are labels of the series.
    pub(crate) series_replica_labels: Vec<String>,
}

/// The work on the roll-ups of a bucket.
#[derive(Debug, Default)]
pub(crate) struct Rolling {
    /// Roll-ups to mark for deletion, so that they are made again.
    pub(crate) outdated: Vec<BlockId>,
    /// Roll-ups to make or merge, the newest first.
    pub(crate) plans: Vec<Plan>,
    /// Blocks that are needed for a roll-up that does not exist yet.
    pub(crate) unrolled: BTreeSet<BlockId>,
}

/// The state from which roll-ups are planned.
pub(crate) struct Roller<'a> {
    pub(crate) blocks: &'a View,
    /// The listing of the roll-ups. It is older than that of the blocks.
    pub(crate) rollups: &'a View,
    pub(crate) inventory: &'a Inventory,
    pub(crate) settings: &'a Settings,
    /// The rules for roll-ups, and the age of uploaded blocks before they are used.
    pub(crate) rules: &'a Rules,
    /// The bucket with the blocks.
    pub(crate) source: &'a Bucket,
}

/// Returns the aligned range with the length `size` that contains `t`.
fn slot(t: i64, size: i64) -> TimeRange {
    let start = t.saturating_sub(t.rem_euclid(size));
    TimeRange::new(start, start.saturating_add(size - 1))
}

/// Divides a range at the multiples of `size`.
fn divide(range: TimeRange, size: i64) -> impl Iterator<Item = TimeRange> {
    let slots = std::iter::successors(Some(slot(range.mint, size)), move |last| {
        (last.maxt < range.maxt).then(|| slot(last.maxt + 1, size))
    });
    slots.map(move |slot| slot.intersect(range))
}

fn overlapping<'a>(blocks: &[&'a FetchedBlock], range: TimeRange) -> Vec<&'a FetchedBlock> {
    blocks.iter().copied().filter(|block| block.meta.range().overlaps(range)).collect()
}

/// Estimates the number of series that blocks have within a range. In a long block, most series are those of short-lived pods.
fn series_within(blocks: &[&FetchedBlock], range: TimeRange) -> f64 {
    let share = |meta: &BlockMeta| {
        (meta.max_time.min(range.maxt) - meta.min_time.max(range.mint)).max(0) as f64 / meta.duration() as f64
    };
    blocks.iter().map(|block| block.meta.stats.num_series as f64 * share(&block.meta)).sum()
}

/// Returns the blocks with the finest data of each source.
fn finest<'a>(blocks: &[&'a FetchedBlock]) -> Vec<&'a FetchedBlock> {
    let mut all = blocks.to_vec();
    let mut covered: BTreeMap<BlockId, Vec<Filters>> = BTreeMap::new();
    all.sort_by_key(|block| {
        let meta = &block.meta;
        (!block.is_intact(), is_filtered(meta), meta.resolution(), Reverse(sources(meta).len()), meta.ulid)
    });
    all.retain(|block| {
        let own = Filters::of(&block.meta);
        // A coarser block may have the series that have expired in a finer one.
        let has_all = |finer: &Vec<Filters>| finer.iter().any(|filters| !filters.remove_more(&own, &[]));
        let is_needed = sources(&block.meta).iter().any(|source| !covered.get(source).is_some_and(has_all));
        sources(&block.meta).iter().for_each(|source| covered.entry(*source).or_default().push(own.clone()));
        is_needed
    });
    all.sort_by_key(|block| block.meta.min_time);
    all
}

/// Returns the blocks that have the coarsest copy of a source which no roll-up names, in the time of a roll-up that cannot be made again.
/// `retention` is that of the roll-ups.
pub(crate) fn unnamed(rollups: &[Rollup], inventory: &Inventory, retention: &Retention, now: i64) -> Vec<BlockId> {
    let is_lacking =
        |rollup: &&Rollup| rollup.state == State::Partial || rollup.is_final() && !rollup.block.is_intact();
    let lacking: Vec<&Rollup> = rollups.iter().filter(is_lacking).collect();
    let is_beside = |block: &FetchedBlock, rollup: &Rollup| {
        let own = &rollup.block.meta;
        own.range().overlaps(block.meta.range())
            && rollup.streams.contains_key(labels(&block.meta))
            && !retention.is_expired(labels(own), 0, own.max_time, now)
    };
    let live = inventory.blocks.blocks.values().filter(|block| is_live(block) && block.is_intact());
    let beside: Vec<_> = live.filter(|block| lacking.iter().any(|rollup| is_beside(block, rollup))).collect();
    if beside.is_empty() {
        return Vec::new();
    }
    let is_near = |other: &&Rollup| {
        other.block.is_intact() && lacking.iter().any(|own| own.block.meta.range().overlaps(other.block.meta.range()))
    };
    let near = Vec::from_iter(
        rollups.iter().filter(is_near).map(|other| (other.block.meta.range(), other.description().sources)),
    );
    // A source can reach into several roll-ups, and each of them needs it.
    let is_named = |block: &FetchedBlock, source: &BlockId| {
        let mut own = lacking.iter().filter(|rollup| is_beside(block, rollup));
        own.all(|own| {
            near.iter().any(|(range, sources)| range.overlaps(own.block.meta.range()) && sources.contains(source))
        })
    };
    let whole: Holders<'_> = beside.iter().map(|block| &*block.meta).filter(|meta| !is_filtered(meta)).collect();
    let is_last = |block: &&&FetchedBlock| {
        let has_coarser = |id: &BlockId| whole.of(*id).iter().any(|other| other.resolution() > block.meta.resolution());
        sources(&block.meta).iter().any(|source| !is_named(block, source) && !has_coarser(source))
    };
    beside.iter().filter(is_last).map(|block| block.meta.ulid).collect()
}

impl Roller<'_> {
    /// Returns the work that is due.
    pub(crate) fn plan(&self) -> Rolling {
        let mut groups: BTreeMap<LabelMap, Vec<&FetchedBlock>> = BTreeMap::new();
        let is_sane = |block: &&FetchedBlock| (1..=LONGEST_BLOCK).contains(&block.meta.duration());
        for block in self.blocks.fetched.blocks.values().filter(|block| is_live(block)).filter(is_sane) {
            groups.entry(without(labels(&block.meta), &self.settings.replica_labels)).or_default().push(block);
        }
        let mut all = self.inventory.assess_rollups();
        // The inputs of a damaged roll-up are used only if it cannot be made again.
        all.retain(|rollup| is_live(&rollup.block) || rollup.is_final());
        let (good, outdated): (Vec<Rollup>, _) = all.into_iter().partition(|rollup| self.is_good(rollup, &groups));
        let outdated =
            outdated.iter().map(|rollup| rollup.block.meta.ulid).filter(|id| !self.rollups.excluded.contains_key(id));
        let mut found = Rolling { outdated: outdated.collect(), ..Rolling::default() };
        let mut missing = BTreeMap::new();
        let mut done: BTreeMap<LabelMap, TimeSet> = BTreeMap::new();
        for rollup in &good {
            for stream in rollup.streams.keys() {
                done.entry(without(stream, &self.settings.replica_labels)).or_default().add(rollup.block.meta.range());
            }
        }
        for (group, blocks) in &groups {
            missing.insert(group, self.plan_new(group, blocks, &done.remove(group).unwrap_or_default(), &mut found));
        }
        found.unrolled.extend(unnamed(&good, self.inventory, &self.rules.retention, self.blocks.time));
        let mut taken = BTreeSet::new();
        for rollup in good.iter().filter(|rollup| is_live(&rollup.block)) {
            if let Some(renewal) = &rollup.renewal {
                taken.insert(rollup.block.meta.ulid);
                found.unrolled.extend(renewal.blocks.iter().map(|block| block.meta.ulid));
                found.plans.extend(self.renew(&rollup.block.meta, renewal));
            }
        }
        for size in [FORTNIGHT, 2 * DAY] {
            let mut ranges: BTreeMap<(&LabelMap, i64), Vec<&Rollup>> = BTreeMap::new();
            for rollup in good.iter().filter(|rollup| !taken.contains(&rollup.block.meta.ulid)) {
                let meta = &rollup.block.meta;
                if meta.range().maxt <= slot(meta.min_time, size).maxt
                    && !self.rollups.excluded.contains_key(&meta.ulid)
                {
                    ranges.entry((labels(meta), slot(meta.min_time, size).mint)).or_default().push(rollup);
                }
            }
            for ((group, start), members) in ranges {
                let range = slot(start, size);
                let is_whole = !missing.get(group).is_some_and(|missing: &TimeSet| missing.overlaps(range));
                if let Some(plan) = self.join(range, members).filter(|_| is_whole) {
                    taken.extend(plan.ids());
                    found.plans.push(plan);
                }
            }
        }
        found.plans.sort_by_key(|plan| Reverse(plan.range().1));
        found
    }

    /// Returns whether a roll-up can stay.
    fn is_good(&self, rollup: &Rollup, groups: &BTreeMap<LabelMap, Vec<&FetchedBlock>>) -> bool {
        let own = &rollup.schema;
        let group = labels(&rollup.block.meta);
        // An update alone must not make a roll-up coarser.
        let would_be_coarser = || {
            let blocks = overlapping(groups.get(group).map_or(&[], Vec::as_slice), rollup.block.meta.range());
            finest(&blocks).iter().any(|block| block.meta.resolution() > own.resolution)
        };
        let is_up_to_date = match own.format < Description::FORMAT {
            true => would_be_coarser(),
            false => own.details == self.settings.details.clone().besides(group),
        };
        let is_as_set = is_up_to_date
            && rollup.streams.keys().all(|stream| without(stream, &self.settings.replica_labels) == *group);
        rollup.is_final() || rollup.state == State::Current && is_as_set && rollup.block.is_intact()
    }

    /// Plans the missing roll-ups of a group. Returns their times.
    fn plan_new(&self, group: &LabelMap, blocks: &[&FetchedBlock], done: &TimeSet, found: &mut Rolling) -> TimeSet {
        let selected = blocks.iter().filter(|block| !self.blocks.excluded.contains_key(&block.meta.ulid));
        let rounded = |range: TimeRange| slot(range.mint, ALIGNMENT).union(slot(range.maxt, ALIGNMENT));
        let wanted: TimeSet = selected.map(|block| rounded(block.meta.range())).collect();
        let now = self.blocks.time;
        let retention = &self.rules.retention;
        let mut missing = TimeSet::default();
        let mut due = TimeSet::default();
        for slot in wanted.without(done).iter().flat_map(|range| divide(range, ALIGNMENT)) {
            let needed = finest(&overlapping(blocks, with_margin(slot)));
            // With the mark, an operator has accepted that the block is damaged.
            let is_lost = needed.iter().any(|block| !block.is_intact() && block.objects.no_compact_mark.is_some());
            if is_lost || retention.is_expired(group, 0, slot.maxt.saturating_add(1), now) {
                continue;
            }
            missing.add(slot);
            found.unrolled.extend(needed.iter().map(|block| block.meta.ulid));
            if needed.iter().all(|block| self.is_ready(block)) && self.is_closed(group, blocks, slot) {
                due.add(slot);
            }
        }
        let mut ranges: Vec<TimeRange> = due.iter().flat_map(|range| divide(range, FORTNIGHT)).collect();
        while let Some(range) = ranges.pop() {
            let all = overlapping(blocks, with_margin(range));
            let inputs = finest(&all);
            if (inputs.len() > MAX_INPUTS || series_within(&inputs, range) > MAX_SERIES)
                && range.maxt - range.mint >= ALIGNMENT
            {
                ranges.extend(divide(range, if range.maxt - range.mint >= 2 * DAY { 2 * DAY } else { ALIGNMENT }));
                continue;
            }
            found.plans.push(self.roll_up(group, range, &inputs, &all));
        }
        missing
    }

    fn is_ready(&self, block: &FetchedBlock) -> bool {
        let id = block.meta.ulid;
        !self.blocks.aside.contains_key(&id)
            && !self.blocks.exempt.contains(&id)
            && block.is_intact()
            && !block.is_fresh(self.blocks.time, self.rules.consistency_delay)
    }

    /// Returns whether every replica with a block in `slot` has uploaded a later one. A day after its end, this is not required.
    fn is_closed(&self, group: &LabelMap, blocks: &[&FetchedBlock], slot: TimeRange) -> bool {
        let has_later = |stream: &LabelMap| {
            blocks
                .iter()
                .any(|block| block.meta.range().maxt > slot.maxt && (stream == group || labels(&block.meta) == stream))
        };
        let age = self.blocks.time.saturating_sub(slot.maxt);
        age > DAY || age > 0 && overlapping(blocks, slot).iter().all(|block| has_later(labels(&block.meta)))
    }

    fn roll_up(&self, group: &LabelMap, range: TimeRange, inputs: &[&FetchedBlock], all: &[&FetchedBlock]) -> Plan {
        let details = self.settings.details.clone().besides(group);
        let resolution = overlapping(inputs, range).iter().map(|block| block.meta.resolution()).max();
        let mut description =
            Description::new(details.clone(), self.settings.replica_labels.clone(), resolution.unwrap_or_default());
        all.iter().for_each(|block| description.add_block(&block.meta, range));
        let whole = all.iter().map(|block| &*block.meta).filter(|meta| !is_filtered(meta));
        description.lacks_expired = !description.is_within(whole);
        // Blocks that have been merged still have the labels of their sidecars, which queries then do not have to ask.
        for meta in
            self.blocks.fetched.blocks.values().map(|block| &block.meta).filter(|meta| meta.range().overlaps(range))
        {
            if sources(meta).iter().all(|source| description.sources.contains(source))
                && without(labels(meta), &description.schema.replica_labels) == *group
            {
                description.add_times(labels(meta), [meta.range().intersect(range)]);
            }
        }
        let replica_labels = self.settings.series_replica_labels.clone();
        let task = Task::RollUp(
            Box::new(RollUp { source: self.source.clone(), range, details, replica_labels, previous: None }),
            Arc::new(description),
        );
        Plan {
            kind: Kind::Compact,
            labels: group.clone(),
            resolution: 0,
            inputs: inputs.iter().copied().cloned().collect(),
            task,
        }
    }

    /// Returns the plan that brings a final roll-up up to date.
    fn renew(&self, meta: &Arc<BlockMeta>, renewal: &Renewal) -> Option<Plan> {
        let range = meta.range();
        let inputs = finest(&Vec::from_iter(&renewal.blocks));
        let mut description = renewal.description.clone();
        let coarsest = overlapping(&inputs, range).iter().map(|block| block.meta.resolution()).max();
        description.schema.resolution = description.schema.resolution.max(coarsest.unwrap_or_default());
        let replica_labels = description.schema.replica_labels.clone();
        let previous = Some(Previous { meta: Arc::clone(meta), take_over: renewal.take_over.clone(), replica_labels });
        let what = RollUp {
            source: self.source.clone(),
            range,
            details: description.schema.details.clone(),
            replica_labels: if description.schema.format == 0 {
                Vec::new()
            } else {
                self.settings.series_replica_labels.clone()
            },
            previous,
        };
        let is_due = !self.rollups.excluded.contains_key(&meta.ulid) && inputs.iter().all(|block| self.is_ready(block));
        is_due.then(|| Plan {
            kind: Kind::Compact,
            labels: labels(meta).clone(),
            resolution: 0,
            inputs: inputs.into_iter().cloned().collect(),
            task: Task::RollUp(Box::new(what), Arc::new(description)),
        })
    }

    /// Returns the plan that merges the roll-ups of a range, if it has ended and they are alike.
    fn join(&self, range: TimeRange, mut members: Vec<&Rollup>) -> Option<Plan> {
        members.sort_by_key(|rollup| rollup.block.meta.min_time);
        let first = *members.first()?;
        let last = *members.last()?;
        let planner = self.rollups.planner(self.rules);
        let has_ended =
            last.block.meta.range().maxt == range.maxt || self.blocks.time > range.maxt.saturating_add(SILENCE);
        let fits = |rollup: &&Rollup| {
            rollup.state == first.state
                && rollup.schema == first.schema
                && is_live(&rollup.block)
                && planner.is_mergeable(&rollup.block)
        };
        (members.len() > 1 && has_ended && members.iter().all(fits)).then(|| {
            let mut description = first.description();
            members.iter().for_each(|rollup| description.add(&rollup.description()));
            let labels = labels(&first.block.meta).clone();
            let inputs = members.iter().map(|rollup| rollup.block.clone()).collect();
            Plan { kind: Kind::Compact, labels, resolution: 0, inputs, task: Task::Join(Arc::new(description)) }
        })
    }
}
