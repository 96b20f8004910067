//! Plans compaction from the list of blocks, without I/O.

use crate::group::{DAY, FORTNIGHT, GroupKey, Groups, HOUR, LabelMap, Unit, labels, range_end, show};
use crate::overlap::{are_strangers, clusters, end_of, overlaps, share_sources};
use crate::retention::Retention;
use crate::streams::Streams;
use farview_block::inventory::provenance::Removed;
use farview_block::rollups::Description;
use farview_block::{BlockId, BlockMeta, FetchedBlock, is_filtered};
use farview_compaction::{Findings, Removal, RollUp};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of blocks that are merged into one.
pub(crate) const MAX_INPUTS: usize = 64;
/// Time after the end of a range from which retention no longer waits for more blocks in it, ms.
pub(crate) const SILENCE: i64 = 2 * DAY;

/// The settings of the planner.
#[derive(Debug, Clone)]
pub(crate) struct Rules {
    /// Lengths of the ranges in which blocks are merged, ms, shortest first.
    pub(crate) ranges: Vec<i64>,
    /// Labels by which replicas differ. Blocks of different replicas are merged.
    pub(crate) replica_labels: Vec<String>,
    /// Whether overlapping blocks without replica labels are merged.
    pub(crate) vertical: bool,
    /// Age of uploaded blocks before they are used, ms.
    pub(crate) consistency_delay: i64,
    /// Maximum size of an index, bytes.
    pub(crate) max_index: u64,
    /// Maximum memory of a job, bytes.
    pub(crate) memory: u64,
    pub(crate) downsampling: bool,
    pub(crate) retention: Retention,
    /// Disables the check for shared sources before downsampling, so that the simulation can show that this check is necessary.
    #[cfg(test)]
    pub(crate) ignores_fit: bool,
    /// Replaces the planner for compaction in the simulation.
    #[cfg(test)]
    pub(crate) choice: Option<crate::simulation::Choice>,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            ranges: ranges(4),
            replica_labels: Vec::new(),
            vertical: false,
            consistency_delay: 0,
            max_index: 64 << 30,
            memory: 0,
            downsampling: true,
            retention: Retention::default(),
            #[cfg(test)]
            ignores_fit: false,
            #[cfg(test)]
            choice: None,
        }
    }
}

/// The two ways to create a block from others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Compact,
    Downsample,
}

/// A block to create.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) kind: Kind,
    /// External labels of the result.
    pub(crate) labels: LabelMap,
    /// Resolution of the result, ms.
    pub(crate) resolution: i64,
    /// Sorted by start time.
    pub(crate) inputs: Vec<FetchedBlock>,
    pub(crate) task: Task,
}

/// The work of a plan. For claims, all tasks are compactions or downsamplings, which every version understands.
#[derive(Debug, Clone)]
pub(crate) enum Task {
    /// Merge or downsample blocks.
    Plain,
    /// Write one block again without some series.
    Remove(Rewrite, Removed),
    /// Make a roll-up. The inputs are in another folder, and stay.
    RollUp(Box<RollUp>, Arc<Description>),
    /// Merge roll-ups.
    Join(Arc<Description>),
}

/// The way in which a block loses series.
#[derive(Debug, Clone)]
pub(crate) enum Rewrite {
    /// Its other samples are copied.
    Copy(Box<(Removal, Findings)>),
    /// It is made again from this finer block, which has lost them already. See [`crate::cut_points`].
    Downsample(Arc<farview_block::BlockMeta>),
}

impl Plan {
    /// Returns whether the result replaces the inputs.
    pub(crate) fn replaces_inputs(&self) -> bool {
        self.kind == Kind::Compact && !matches!(self.task, Task::RollUp(..))
    }

    /// Returns the name of the result in the log.
    pub(crate) fn noun(&self) -> &'static str {
        match self.task {
            Task::Plain => "a block",
            Task::Remove(..) => "a block without deleted or expired series",
            Task::RollUp(..) | Task::Join(_) => "a roll-up",
        }
    }

    /// Returns the units to claim, the earliest first.
    pub(crate) fn units(&self) -> Vec<Unit> {
        let windows: BTreeSet<i64> = match &self.task {
            Task::RollUp(rollup, _) => [rollup.range.mint.div_euclid(FORTNIGHT)].into(),
            _ => self.inputs.iter().map(|block| block.meta.min_time.div_euclid(FORTNIGHT)).collect(),
        };
        let unit = |window| Unit { labels: self.labels.clone(), resolution: self.resolution, window };
        windows.into_iter().map(unit).collect()
    }

    /// Returns the start and the end of the result's time range, ms.
    pub(crate) fn range(&self) -> (i64, i64) {
        if let Task::RollUp(rollup, _) = &self.task {
            return (rollup.range.mint, rollup.range.maxt + 1);
        }
        let start = self.inputs.iter().map(|block| block.meta.min_time).min();
        let end = self.inputs.iter().map(|block| block.meta.max_time).max();
        (start.unwrap_or_default(), end.unwrap_or_default())
    }

    /// Returns the size of the inputs, bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.inputs.iter().map(|block| block.objects.size()).sum()
    }

    pub(crate) fn ids(&self) -> Vec<BlockId> {
        self.inputs.iter().map(|block| block.meta.ulid).collect()
    }
}

/// A reason why a unit is not compacted, which an operator has to resolve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Obstacle {
    pub(crate) unit: Unit,
    pub(crate) block: BlockId,
    pub(crate) reason: String,
    pub(crate) command: String,
}

/// A block that would make the index of every result too large.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Oversized {
    pub(crate) block: BlockId,
    pub(crate) details: String,
}

/// The planned compactions of a group.
#[derive(Debug, Default)]
pub(crate) struct Compactions {
    /// Plans without common inputs, the most urgent first.
    pub(crate) plans: Vec<Plan>,
    pub(crate) obstacles: Vec<Obstacle>,
    /// Blocks to exclude from compaction with a mark.
    pub(crate) oversized: Vec<Oversized>,
    /// Blocks that are not expected to be merged, or not before their retention ends.
    pub(crate) finished: BTreeSet<BlockId>,
}

/// Returns the lengths of the ranges up to a compaction level, ms.
pub(crate) fn ranges(max_level: usize) -> Vec<i64> {
    [2 * HOUR, 8 * HOUR, 2 * DAY, 14 * DAY].into_iter().take(max_level.clamp(1, 4)).collect()
}

/// The state of a bucket from which work is planned.
#[derive(Clone, Copy)]
pub(crate) struct Planner<'a> {
    pub(crate) groups: &'a Groups,
    pub(crate) streams: &'a Streams,
    pub(crate) rules: &'a Rules,
    /// Blocks that are neither merged nor downsampled, because this has failed.
    pub(crate) aside: &'a BTreeSet<BlockId>,
    /// Time of the bucket, ms.
    pub(crate) now: i64,
}

impl Planner<'_> {
    pub(crate) fn is_mergeable(&self, block: &FetchedBlock) -> bool {
        // The result of a block that lacks expired series would be downsampled again, and replace data that still have them.
        let is_excluded = block.objects.no_compact_mark.is_some() || is_filtered(&block.meta);
        !is_excluded && !self.aside.contains(&block.meta.ulid) && !self.is_future(block)
    }

    /// Returns whether a block ends in the future. It would close all ranges before it, which would then be merged again with each new block.
    pub(crate) fn is_future(&self, block: &FetchedBlock) -> bool {
        // A block of late samples ends at the next border of two hours.
        block.meta.min_time > self.now || block.meta.max_time > self.now.saturating_add(2 * HOUR)
    }

    pub(crate) fn is_fresh(&self, block: &FetchedBlock) -> bool {
        block.is_fresh(self.now, self.rules.consistency_delay)
    }

    /// Returns the compactions that are due in a group.
    pub(crate) fn compactions(&self, key: &GroupKey) -> Compactions {
        let Some(group) = self.groups.get(key) else { return Compactions::default() };
        #[cfg(test)]
        if let Some(choice) = &self.rules.choice {
            return Compactions { plans: choice.plans(key, group, self.aside), ..Compactions::default() };
        }
        let mut by_stream: BTreeMap<&LabelMap, Vec<&FetchedBlock>> = BTreeMap::new();
        let mut newest: BTreeMap<&LabelMap, i64> = BTreeMap::new();
        for block in group.blocks.iter().filter(|block| !self.is_future(block)) {
            by_stream.entry(self.streams.of(key, block)).or_default().push(block);
            let start = newest.entry(labels(&block.meta)).or_insert(i64::MIN);
            *start = block.meta.min_time.max(*start);
        }
        let mut found = Compactions::default();
        let awaited = &self.awaited_windows(key);
        for (labels, blocks) in by_stream {
            Stream { labels, key, blocks, newest: &newest, awaited, planner: *self }.plan(&mut found);
        }
        found
    }
}

/// Blocks that may be merged with each other, and the data for planning this.
struct Stream<'a> {
    /// Labels of the results.
    labels: &'a LabelMap,
    key: &'a GroupKey,
    blocks: Vec<&'a FetchedBlock>,
    /// Start time of the newest block of each replica in the group, ms.
    newest: &'a BTreeMap<&'a LabelMap, i64>,
    /// Windows to which downsampling is going to add blocks.
    awaited: &'a BTreeSet<i64>,
    planner: Planner<'a>,
}

impl Stream<'_> {
    fn plan(&self, found: &mut Compactions) {
        // The later blocks of a replica may belong to another stream of the group.
        let Some(newest) = self.newest.values().copied().max() else { return };
        let first = found.plans.len();
        let mut taken = BTreeSet::new();
        let mergeable = self
            .blocks
            .iter()
            .copied()
            .filter(|block| self.planner.is_mergeable(block) && !self.planner.is_fresh(block));
        for cluster in clusters(mergeable).into_iter().filter(|cluster| cluster.len() > 1) {
            self.plan_overlap(&cluster, newest, &mut taken, found);
        }
        let urgent = found.plans.len();
        for size in self.planner.rules.ranges.iter().skip(1).rev() {
            self.plan_ranges(*size, newest, &mut taken, found);
        }
        found.plans[first..urgent].sort_by_key(|plan| Reverse(plan.range().0));
        found.plans[urgent..].sort_by_key(|plan| Reverse(plan.range().0));
        let blocked: BTreeSet<&Unit> = found.obstacles.iter().map(|obstacle| &obstacle.unit).collect();
        found.plans.retain(|plan| !plan.units().iter().any(|unit| blocked.contains(unit)));
        let planned = found.plans[first..].iter().flat_map(Plan::units).map(|unit| unit.window);
        let unfinished: BTreeSet<i64> = planned.chain(blocked.iter().map(|unit| unit.window)).collect();
        let finished = self.finished(newest).filter(|meta| !unfinished.contains(&meta.min_time.div_euclid(FORTNIGHT)));
        found.finished.extend(finished.map(|meta| meta.ulid));
    }

    /// Returns the blocks of closed windows. Expired raw blocks do not wait for their window, only for the range that is usually downsampled.
    fn finished(&self, newest: i64) -> impl Iterator<Item = &BlockMeta> {
        let closed = move |size: i64| {
            let ranges = self.blocks.chunk_by(move |a, b| range_end(&a.meta, size) == range_end(&b.meta, size));
            ranges.filter(move |members| self.is_closed(members, range_end(&members[0].meta, size), newest)).flatten()
        };
        let expired = closed(2 * DAY).filter(|block| self.key.resolution == 0 && self.planner.is_expired(block, 0));
        closed(FORTNIGHT).chain(expired).map(|block| &*block.meta)
    }

    /// Returns whether no more blocks are expected in the range with these members, which ends at `end`.
    fn is_closed(&self, members: &[&FetchedBlock], end: i64, newest: i64) -> bool {
        let planner = &self.planner;
        // A stream that has ended never gets a newer block.
        let has_ended = || {
            planner.now > end.saturating_add(SILENCE) && members.iter().any(|block| planner.is_urgent(self.key, block))
        };
        (newest >= end || has_ended())
            && self.is_settled(members, end)
            && !members.iter().any(|block| planner.is_mergeable(block) && planner.is_fresh(block))
            && !self.awaited.contains(&end.saturating_sub(1).div_euclid(FORTNIGHT))
    }

    /// Plans the compaction of overlapping blocks. Plans by range are not sufficient for them, because such blocks may not lie within any range.
    fn plan_overlap(
        &self,
        cluster: &[&FetchedBlock],
        newest: i64,
        taken: &mut BTreeSet<BlockId>,
        found: &mut Compactions,
    ) {
        let ids = cluster.iter().map(|block| block.meta.ulid);
        if self.key.resolution > 0 {
            // Chunks of downsampled blocks cannot be joined.
            taken.extend(ids);
            return;
        }
        let has_newest = cluster.iter().any(|block| block.meta.min_time == newest);
        if !self.planner.rules.replica_labels.is_empty() {
            // Blocks of different replicas always overlap. They are merged by range, when all replicas have uploaded their blocks.
            let end = cluster.iter().map(|block| block.meta.max_time).max().unwrap_or_default();
            let is_torn = overlaps(cluster).any(|(a, b)| share_sources(&a.meta, &b.meta));
            let crosses = |block: &&FetchedBlock| end_of(&block.meta) > range_end(&block.meta, FORTNIGHT);
            if is_torn || !has_newest && cluster.iter().any(crosses) && self.is_settled(cluster, end) {
                self.add(cluster, taken, found);
            }
            return;
        }
        let strangers = overlaps(cluster).find(|(a, b)| are_strangers(a, b));
        match strangers {
            None => self.add(cluster, taken, found),
            Some(_) if self.planner.rules.vertical => {
                if !has_newest {
                    self.add(cluster, taken, found);
                }
            }
            Some((a, b)) => {
                taken.extend(ids);
                let first = a.meta.ulid;
                let second = b.meta.ulid;
                let labels = show(self.labels);
                let window = |block: &FetchedBlock| block.meta.min_time.div_euclid(FORTNIGHT);
                let windows: BTreeSet<i64> = cluster.iter().map(|block| window(block)).collect();
                found.obstacles.extend(windows.into_iter().map(|window| Obstacle {
                    unit: Unit { labels: self.labels.clone(), resolution: self.key.resolution, window },
                    block: second,
                    reason: format!(
                        "blocks {first} and {second} overlap and both have the labels {labels}: probably two Prometheus servers have the \
                         same external labels. Give each server its own labels, and merge the existing blocks"
                    ),
                    command: "farview compact --compact.enable-vertical-compaction".to_owned(),
                }));
            }
        }
    }

    /// Plans the compaction of ranges with the length `size` that will receive no more blocks.
    fn plan_ranges(&self, size: i64, newest: i64, taken: &mut BTreeSet<BlockId>, found: &mut Compactions) {
        let is_shortest = self.planner.rules.ranges.get(1) == Some(&size);
        let mut ranges: BTreeMap<i64, Vec<&FetchedBlock>> = BTreeMap::new();
        for block in &self.blocks {
            let range = block.meta.min_time.div_euclid(size);
            if end_of(&block.meta) <= (range + 1).saturating_mul(size) {
                ranges.entry(range).or_default().push(block);
            }
        }
        for (range, members) in ranges {
            let end = (range + 1).saturating_mul(size);
            if !self.is_closed(&members, end, newest) {
                continue;
            }
            // The result of two blocks would overlap a block between them.
            let runs = members.split(|block| !self.planner.is_mergeable(block) || taken.contains(&block.meta.ulid));
            let runs: Vec<&[&FetchedBlock]> = runs.collect();
            for run in runs {
                // A backlog is merged in shorter ranges first.
                if run.len() <= MAX_INPUTS || is_shortest {
                    run.chunks(MAX_INPUTS).filter(|part| part.len() > 1).for_each(|part| self.add(part, taken, found));
                }
            }
        }
    }

    fn add(&self, inputs: &[&FetchedBlock], taken: &mut BTreeSet<BlockId>, found: &mut Compactions) {
        let inputs = &inputs[..inputs.len().min(MAX_INPUTS)];
        if self.planner.prevents_downsampling(self.key, inputs) || self.planner.spans_expired_time(self.key, inputs) {
            return;
        }
        taken.extend(inputs.iter().map(|block| block.meta.ulid));
        let index = |block: &FetchedBlock| block.objects.files.get("index").copied().unwrap_or_default();
        let total: u64 = inputs.iter().map(|block| index(block)).sum();
        if total > self.planner.rules.max_index / 100 * 85 {
            let largest = inputs.iter().max_by_key(|block| index(block));
            found.oversized.extend(largest.map(|block| Oversized {
                block: block.meta.ulid,
                details: format!("the indexes of {} blocks to merge have {total} bytes together", inputs.len()),
            }));
            return;
        }
        found.plans.push(Plan {
            kind: Kind::Compact,
            labels: self.labels.clone(),
            resolution: self.key.resolution,
            inputs: inputs.iter().map(|block| (*block).clone()).collect(),
            task: Task::Plain,
        });
    }

    /// Returns whether every replica with a block among `members` also has a block that starts at `end` or later. A day after `end`, this is not
    /// required.
    fn is_settled(&self, members: &[&FetchedBlock], end: i64) -> bool {
        if self.key.resolution > 0
            || self.planner.rules.replica_labels.is_empty()
            || self.planner.now > end.saturating_add(DAY)
        {
            return true;
        }
        let replicas = members.iter().map(|block| labels(&block.meta)).filter(|labels| *labels != self.labels);
        replicas.into_iter().all(|replica| self.newest.get(replica).is_some_and(|start| *start >= end))
    }
}

#[cfg(test)]
mod tests;
