//! Reuses the [totals](crate::recent) of the hours after the last roll-up, and extends them.
//!
//! The totals end at a border of the slots. The growth on one side of it depends only on the nearest samples on the other side, unless a
//! series has a long gap there. Such series are recorded. If one of them continues, all hours are read again. So the answer is the same
//! as without these totals.

use super::form::Form;
use super::found::Found;
use super::slots::{Slots, Table, last_window};
use crate::divide::Grid;
use crate::grid::Windows;
use crate::recent::{RecentTotals, TotalsEntry};
use crate::run::Run;
use crate::source::Select;
use farview_model::counter::CounterValue;
use farview_model::downsampled::sufficient_resolution;
use farview_model::rollup::windows::Points;
use farview_model::rollup::{MARGIN, MAX_GAP, WINDOW};
use farview_model::{Labels, Samples, Series, TimeRange, TimeSet};
use hashbrown::HashMap;
use std::sync::Arc;

const HOUR: i64 = 3_600_000;
/// A longer distance between two samples is a long gap, in ms.
const SHORT_GAP: i64 = 2 * WINDOW;
/// The growth at a border depends on the samples within this time of it, in ms. This includes those by which replicas are chosen.
const REACH: i64 = SHORT_GAP + Grid::MARGIN;
/// The totals begin this long before the end of the last roll-up, in ms. The roll-ups of other clusters may end earlier.
const LEAD: i64 = 24 * HOUR;
/// Maximum length of the totals, in ms.
const MAX_LENGTH: i64 = 30 * 24 * HOUR;
/// Maximum number of steps within the totals.
const MAX_STEPS: i64 = 2_048;
/// Maximum number of recorded series with a gap.
const MAX_PAUSED: usize = 1 << 18;

/// The times at which totals end, in ms.
#[derive(Clone, Copy, Default)]
pub(super) struct Ends {
    /// Of those that the query takes from an earlier one.
    pub(super) reused: Option<i64>,
    /// Of those that it keeps for a later one.
    kept: Option<i64>,
}

/// The long gaps of a series at the [`Ends`]. Each array is for floats and for histograms.
#[derive(Default)]
pub(super) struct Gaps {
    /// Whether it begins or continues after the reused totals.
    appears: [bool; 2],
    /// The time of its last sample, if it is shortly before the end of the kept totals.
    last: [Option<i64>; 2],
    /// Whether the kept totals could not be reused with this series.
    is_unsuitable: bool,
}

/// Returns the times of the samples before and after a long gap at `t`. Returns `None` if there is no such gap.
fn gap_at<V: CounterValue>(points: &Points<'_, V>, t: i64) -> Option<(Option<i64>, Option<i64>)> {
    let at = points.times.partition_point(|time| *time <= t);
    let is_number = |at: &usize| !points.values[*at].is_missing() && points.values[*at].count().is_finite();
    let before = (0..at).rfind(is_number).map(|at| points.times[at]).filter(|before| *before >= t - MAX_GAP);
    let after = (at..points.times.len()).find(is_number).map(|at| points.times[at]);
    before.zip(after).is_none_or(|(before, after)| after - before > SHORT_GAP).then_some((before, after))
}

impl Ends {
    pub(super) fn gaps(self, form: &Form<'_>, samples: &Samples) -> Gaps {
        let at = |t| {
            [gap_at(&Points::floats(samples), t), gap_at(&Points::histograms(samples), t)]
                .map(Option::unwrap_or_default)
        };
        let mut gaps = Gaps::default();
        if let Some(end) = self.reused {
            gaps.appears = at(end).map(|(_, after)| after.is_some());
        }
        if let Some(end) = self.kept {
            let both = at(end);
            gaps.last = both.map(|(before, _)| before);
            // Downsampled data depend on more distant samples, and too coarse ones have a warning.
            gaps.is_unsuitable = both.iter().any(|(before, after)| before.is_some() && after.is_some())
                || samples.windows.iter().any(|window| {
                    window.t > end - MARGIN || window.resolution > sufficient_resolution(form.func, form.range())
                });
        }
        gaps
    }
}

/// The use of recent totals by an aggregation. By default, none are reused or kept.
#[derive(Default)]
pub(super) struct Recent {
    entry: Option<Box<dyn TotalsEntry>>,
    /// The start of the samples of the query, and the border at which totals begin, in ms.
    read_from: i64,
    start: i64,
    pub(super) ends: Ends,
    reused: Vec<Series>,
    /// See [`RecentTotals::paused`]: of the reused totals, and as found since.
    was_paused: HashMap<u64, i64>,
    paused: HashMap<u64, i64>,
}

/// Returns the distance between the windows in ms, if there are several.
fn step_of(windows: Windows) -> Option<i64> {
    Some(windows.grid.step).filter(|step| *step > 0 && windows.grid.count > 1 && windows.at.is_none())
}

/// Describes an aggregation without its start and end, so that it has the same key when it is refreshed.
fn key(form: &Form<'_>, found: &Found, start: i64) -> String {
    let (windows @ Windows { range, offset, .. }, bounds) = (form.windows, form.windows.bounds());
    let steps = step_of(windows).map(|step| (step, bounds.maxt.rem_euclid(step)));
    let within = |times: &TimeSet| {
        let times = times.iter().filter(|range| range.maxt >= bounds.mint);
        Vec::from_iter(times.map(|range| (Some(range.mint).filter(|mint| *mint > bounds.mint), range.maxt)))
    };
    let covered = Vec::from_iter(found.covered.0.iter().map(|(labels, times)| (labels.to_string(), within(times))));
    let (grouping, days) =
        ((form.aggregate.without, &form.aggregate.grouping), bounds.maxt.abs_diff(bounds.mint) / LEAD as u64);
    format!("{grouping:?} {range} {offset} {steps:?} {days} {start} {covered:?} {:?}", found.detail_labels)
}

impl Recent {
    /// Asks the source for the totals. `select` is the request for all series with detail labels.
    pub(super) fn open(run: &Run<'_>, form: &Form<'_>, found: &Found, select: &Select) -> Self {
        let (bounds, rolled) = (form.windows.bounds(), found.used.hull().maxt);
        // The growth at the start of the query depends on where it starts.
        let start = rolled
            .saturating_sub(LEAD)
            .max((bounds.mint.saturating_add(MARGIN).div_euclid(HOUR) + 1).saturating_mul(HOUR));
        let longest = step_of(form.windows).map_or(MAX_LENGTH, |step| step.saturating_mul(MAX_STEPS).min(MAX_LENGTH));
        let is_useful =
            (rolled.saturating_add(MARGIN)..start.saturating_add(longest)).contains(&bounds.maxt) && start < rolled;
        if !form.is_growth() || !is_useful || !found.partial.is_empty() {
            return Self::default();
        }
        let Some(mut entry) = run.source.recent_totals(select, &key(form, found, start)) else {
            return Self::default();
        };
        let mut this = Self { read_from: select.range.mint, start, ..Self::default() };
        let fits = |totals: &RecentTotals| {
            totals.read.mint <= select.range.mint && (start..=bounds.maxt - REACH).contains(&totals.times.maxt)
        };
        if let Some(RecentTotals { times, series, paused, .. }) = entry.take().filter(fits) {
            (this.ends.reused, this.reused, this.was_paused) = (Some(times.maxt), series, paused.into_iter().collect());
        }
        let end = last_window(entry.settled().min(bounds.maxt).saturating_sub(REACH));
        this.ends.kept = Some(end).filter(|end| *end > this.ends.reused.unwrap_or(rolled));
        Self { entry: Some(entry), ..this }
    }

    /// Returns the request for the series that the reused totals lack.
    pub(super) fn remaining(&self, all: &Select) -> Select {
        let mut select = all.clone();
        if let Some(end) = self.ends.reused {
            select.range.mint = end - REACH;
            // A source rounds the range to whole windows of downsampled data.
            let before = TimeRange::new(all.range.mint, select.range.mint - 1);
            Arc::make_mut(&mut select.covered).0.values_mut().for_each(|times| times.add(before));
        }
        select
    }

    /// Returns the times at which the slots must be divided. They include the starts of the windows that later queries will have.
    pub(super) fn borders(&self, windows: Windows) -> Vec<i64> {
        let mut all = Vec::from_iter(self.ends.reused);
        if let Some(end) = self.ends.kept {
            all.extend([self.start, end]);
            if let Some(step) = step_of(windows) {
                let first = self.start
                    + windows.end(0).saturating_sub(windows.range).saturating_sub(self.start).rem_euclid(step);
                all.extend((first..end).step_by(step as usize));
            }
        }
        all
    }

    /// Records the gaps of a series. Returns `false` if the reused totals lack a part of its growth. They are then dropped.
    pub(super) fn observe(&mut self, labels: &Labels, gaps: &Gaps) -> bool {
        for (kind, (appears, last)) in (0..).zip(gaps.appears.into_iter().zip(gaps.last)) {
            let hash = || labels.hash64() ^ kind;
            if appears && !self.was_paused.is_empty() && self.was_paused.contains_key(&hash()) {
                (self.ends.reused, self.reused, self.was_paused, self.paused) = Default::default();
                return false;
            }
            self.paused.extend(last.filter(|_| self.ends.kept.is_some()).map(|last| (hash(), last)));
        }
        self.ends.kept.take_if(|_| gaps.is_unsuitable || self.paused.len() > MAX_PAUSED);
        true
    }

    pub(super) fn take_reused(&mut self) -> Vec<Series> {
        std::mem::take(&mut self.reused)
    }

    /// Keeps the totals of all series with detail labels for a later query.
    pub(super) fn keep(mut self, slots: &Slots, table: &Table) {
        let Some((entry, end)) = self.entry.zip(self.ends.kept) else { return };
        let (series, times) = (table.until(slots, end), TimeRange::new(self.start + 1, end));
        // Earlier slots differ in the next query. They have values if roll-ups are missing there.
        let mut ends = series.iter().flat_map(|one| one.timestamps.iter().chain(one.histograms.iter().map(|(t, _)| t)));
        if ends.all(|t| times.contains(*t)) {
            self.paused.extend(self.was_paused.into_iter().filter(|(_, last)| *last >= end - MAX_GAP));
            let (read, paused) = (TimeRange::new(self.read_from, end + REACH), self.paused.into_iter().collect());
            entry.keep(RecentTotals { read, times, series, paused });
        }
    }
}

#[cfg(test)]
mod tests;
