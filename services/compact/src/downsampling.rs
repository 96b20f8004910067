//! Plans downsampling, and compares the sources of blocks with those of coarser ones.

use crate::group::{FIVE_MINUTES, FORTNIGHT, GroupKey, HOUR, labels, sources};
use crate::overlap::end_of;
use crate::plan::{Kind, Plan, Planner, Task};
use farview_block::{BlockId, FetchedBlock, Holders, downsampling_step};
use farview_model::TimeSet;
use std::collections::BTreeSet;

/// Returns the resolutions that are coarser than this one, the finest first.
fn coarser(resolution: i64) -> impl Iterator<Item = i64> {
    let next = |resolution: &i64| downsampling_step(*resolution).map(|(to, _)| to);
    std::iter::successors(next(&resolution), next)
}

impl<'a> Planner<'a> {
    /// Returns the blocks with the labels of a group in any resolution.
    fn blocks(&self, key: &GroupKey, resolution: i64) -> &'a [FetchedBlock] {
        let group = self.groups.get(&GroupKey { labels: key.labels.clone(), resolution });
        group.map(|group| group.blocks.as_slice()).unwrap_or_default()
    }

    /// Returns whether the data of a block are older than the retention of `resolution`.
    pub(crate) fn is_expired(&self, block: &FetchedBlock, resolution: i64) -> bool {
        self.rules.retention.is_expired(labels(&block.meta), resolution, block.meta.max_time, self.now)
    }

    /// Returns whether the block has data that the next resolution to be kept lacks. A resolution in between counts too, because its blocks are kept
    /// by the same rule. Only blocks for which `counts` is true are considered.
    pub(crate) fn is_needed(
        &self,
        key: &GroupKey,
        block: &FetchedBlock,
        counts: impl Fn(&FetchedBlock) -> bool,
    ) -> bool {
        if !self.rules.downsampling || block.objects.no_downsample_mark.is_some() {
            return false;
        }
        let mut lacking: BTreeSet<&BlockId> = sources(&block.meta).iter().collect();
        for resolution in coarser(block.meta.resolution()) {
            let others = self.blocks(key, resolution).iter().filter(|other| touch(block, other) && counts(other));
            for source in others.flat_map(|other| sources(&other.meta)) {
                lacking.remove(source);
            }
            if !self.is_expired(block, resolution) {
                return !lacking.is_empty();
            }
        }
        false
    }

    /// Returns whether a retention has ended for the time of a block that still has to be downsampled.
    pub(crate) fn is_urgent(&self, key: &GroupKey, block: &FetchedBlock) -> bool {
        let rules =
            |resolution| self.rules.retention.rules(labels(&block.meta), resolution, block.meta.max_time, self.now);
        [0, FIVE_MINUTES].into_iter().flat_map(rules).any(|rule| rule.is_expired)
            && self.is_needed(key, block, |_| true)
    }

    /// Returns whether `inputs` have data that `resolution` lacks, and only a part of the sources of a block there. Their downsampled version could
    /// not replace that block, and readers would see data twice.
    fn is_partial(&self, key: &GroupKey, inputs: &[&FetchedBlock], resolution: i64) -> bool {
        #[cfg(test)]
        if self.rules.ignores_fit {
            return false;
        }
        let own: BTreeSet<&BlockId> = inputs.iter().flat_map(|block| sources(&block.meta)).collect();
        let mut covered = BTreeSet::<&BlockId>::new();
        let mut is_partial = false;
        for other in self.blocks(key, resolution).iter().filter(|other| inputs.iter().any(|block| touch(block, other)))
        {
            let common: Vec<&BlockId> = sources(&other.meta).iter().filter(|id| own.contains(id)).collect();
            is_partial |= !common.is_empty() && common.len() < sources(&other.meta).len();
            covered.extend(common);
        }
        is_partial && covered.len() < own.len()
    }

    /// Returns whether the downsampled version of a block would replace each block with which it shares sources.
    pub(crate) fn fits(&self, key: &GroupKey, block: &FetchedBlock) -> bool {
        coarser(block.meta.resolution()).next().is_some_and(|to| !self.is_partial(key, &[block], to))
    }

    /// Returns whether the result of merging `inputs` could not be downsampled, although this is possible or done for some of them.
    pub(crate) fn prevents_downsampling(&self, key: &GroupKey, inputs: &[&FetchedBlock]) -> bool {
        let prevents =
            |to| self.is_partial(key, inputs, to) && !inputs.iter().all(|block| self.is_partial(key, &[block], to));
        self.rules.downsampling && coarser(key.resolution).any(prevents)
    }

    /// Returns whether there is a time between `inputs` that only coarser blocks have. Readers would take the result for a copy of that time.
    pub(crate) fn spans_expired_time(&self, key: &GroupKey, inputs: &[&FetchedBlock]) -> bool {
        let times = TimeSet::from_iter(inputs.iter().map(|block| block.meta.range()));
        let gaps = TimeSet::from_iter(times.outside(times.hull()).iter().filter(|gap| gap.maxt - gap.mint > HOUR));
        if gaps.is_empty() {
            return false;
        }
        let own = Holders::from_iter(self.blocks(key, key.resolution).iter().map(|block| &*block.meta));
        let mut others = coarser(key.resolution).flat_map(|resolution| self.blocks(key, resolution));
        others.any(|other| gaps.overlaps(other.meta.range()) && !own.have_all(&other.meta, |_| true))
    }

    /// Returns whether the block has to be downsampled, and can be.
    fn is_pending(&self, key: &GroupKey, block: &FetchedBlock) -> bool {
        !self.aside.contains(&block.meta.ulid)
            && !self.is_future(block)
            && self.is_needed(key, block, |_| true)
            && self.fits(key, block)
    }

    /// Returns the windows of a group to which downsampling is going to add blocks. If their blocks were merged first, the new ones might not fit.
    pub(crate) fn awaited_windows(&self, key: &GroupKey) -> BTreeSet<i64> {
        let finer = [0, FIVE_MINUTES, HOUR].into_iter().take_while(|resolution| *resolution < key.resolution);
        let pending =
            finer.flat_map(|resolution| self.blocks(key, resolution)).filter(|block| self.is_pending(key, block));
        pending
            .flat_map(|block| [block.meta.min_time, block.meta.range().maxt])
            .map(|time| time.div_euclid(FORTNIGHT))
            .collect()
    }

    /// Returns the downsampling that is due in a group, the newest data first.
    pub(crate) fn downsamplings(&self, key: &GroupKey) -> Vec<Plan> {
        let Some((resolution, shortest)) = downsampling_step(key.resolution) else { return Vec::new() };
        let blocks = self.blocks(key, key.resolution);
        let finished = self.compactions(key).finished;
        // Overlapping blocks can be merged only while they are raw.
        let will_be_merged = |block: &FetchedBlock| {
            let overlaps = |other: &FetchedBlock| {
                other.meta.ulid != block.meta.ulid
                    && other.meta.min_time < end_of(&block.meta)
                    && block.meta.min_time < end_of(&other.meta)
                    && self.streams.of(key, block) == self.streams.of(key, other)
            };
            key.resolution == 0
                && self.is_mergeable(block)
                && blocks.iter().any(|other| overlaps(other) && self.is_mergeable(other))
        };
        let is_due = |block: &&FetchedBlock| {
            let is_ready =
                finished.contains(&block.meta.ulid) || block.meta.duration() >= shortest && !will_be_merged(block);
            is_ready && !self.is_fresh(block) && self.is_pending(key, block)
        };
        let plan = |block: &FetchedBlock| Plan {
            kind: Kind::Downsample,
            labels: labels(&block.meta).clone(),
            resolution,
            inputs: vec![block.clone()],
            task: Task::Plain,
        };
        blocks.iter().rev().filter(is_due).map(plan).collect()
    }
}

/// Returns whether two blocks overlap or are adjacent. Other blocks cannot have a common source.
fn touch(a: &FetchedBlock, b: &FetchedBlock) -> bool {
    a.meta.min_time <= b.meta.max_time && b.meta.min_time <= a.meta.max_time
}
