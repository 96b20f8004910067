//! A plain list of the samples of a bucket. Each series has at most one sample in an hour, whose value has one bit for that hour of the day.

use super::START;
use crate::HOUR;
use farview_block::BlockId;
use farview_model::TimeRange;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const METRICS: [&str; 3] = ["long", "short", "recorded"];
pub(super) const PODS: [&str; 2] = ["a", "b"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sample {
    /// Also its label `job`.
    pub(super) metric: &'static str,
    pub(super) pod: &'static str,
    /// Hours since [`START`].
    pub(super) hour: i64,
}

impl Sample {
    pub(super) fn time(&self) -> i64 {
        START + self.hour * HOUR + 31 * 60_000
    }

    pub(super) fn value(&self) -> u64 {
        1 << (self.hour % 24 + if self.pod == PODS[1] { 24 } else { 0 })
    }
}

/// Returns the hours of a range of whole hours.
pub(super) fn hours(range: TimeRange) -> std::ops::RangeInclusive<i64> {
    (range.mint - START) / HOUR..=(range.maxt - START) / HOUR
}

/// The expected state of a sample after retentions, deletions and restores.
#[derive(Debug, Clone, Default)]
pub(super) struct Fate {
    /// Whether the bucket must have it, unless it is deleted.
    pub(super) is_kept: bool,
    /// Whether the roll-ups must have it, unless it is deleted.
    pub(super) is_in_totals: bool,
    /// Whether a retention has ever ended for it. A deletion by pod cannot reach its totals then.
    pub(super) has_expired: bool,
    pub(super) deleted_by: BTreeSet<BlockId>,
    /// Whether a restore may have undone its deletion.
    pub(super) may_be_back: bool,
}

impl Fate {
    pub(super) fn is_required(&self) -> bool {
        self.is_kept && self.deleted_by.is_empty()
    }

    pub(super) fn is_allowed(&self) -> bool {
        self.deleted_by.is_empty() || self.may_be_back
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Model(pub(super) BTreeMap<Sample, Fate>);

impl Model {
    pub(super) fn is_required(&self, sample: &Sample) -> bool {
        self.0.get(sample).is_some_and(Fate::is_required)
    }

    /// Records samples that have been written. Earlier deletions do not apply to them.
    pub(super) fn add(&mut self, samples: impl IntoIterator<Item = Sample>) {
        for sample in samples {
            let fate = self.0.entry(sample).or_default();
            *fate = Fate { is_kept: true, is_in_totals: true, has_expired: fate.has_expired, ..Fate::default() };
        }
    }

    pub(super) fn change(&mut self, is_selected: impl Fn(&Sample) -> bool, change: impl Fn(&mut Fate)) {
        self.0.iter_mut().filter(|(sample, _)| is_selected(sample)).for_each(|(_, fate)| change(fate));
    }

    /// Records a restore. The samples that `saved` requires within `range` are back, unless one of the `open` deletions hides them.
    pub(super) fn restore(&mut self, saved: &Self, range: TimeRange, open: &[BlockId]) {
        for (sample, fate) in &mut self.0 {
            fate.may_be_back |= fate.deleted_by.iter().all(|id| !open.contains(id));
            if saved.is_required(sample) && range.contains(sample.time()) {
                fate.is_kept = true;
                fate.deleted_by.retain(|id| open.contains(id));
            }
        }
    }
}
