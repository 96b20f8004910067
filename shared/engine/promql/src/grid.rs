//! The steps of an evaluation, and the window of samples that belongs to each step.

use farview_model::{Resolution, TimeRange};
use std::ops::Range;

/// The steps of an evaluation, in ms: `start + k * step` for each `k` less than `count`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grid {
    /// Time of the first step.
    pub start: i64,
    /// Distance between two steps.
    pub step: i64,
    /// Number of steps.
    pub count: usize,
    /// The time that selectors read before the first window and after the last one. With it, a step has the same value in every grid.
    pub margins: [i64; 2],
}

impl Grid {
    /// Maximum margin for raw data, in ms. The combination of replicas looks this far for gaps and counter resets, so that a part of a
    /// grid needs these samples to get the same values as the whole.
    pub const MARGIN: i64 = 5 * 60_000;

    /// Returns the maximum margin for data up to a resolution, in ms. A step over downsampled data also depends on the windows that its
    /// ends lie in, and on their neighbours.
    pub fn margin(max_resolution: i64) -> i64 {
        let windows = [Resolution::OneHour, Resolution::FiveMinutes].map(Resolution::millis);
        Self::MARGIN + 2 * windows.into_iter().find(|window| *window <= max_resolution).unwrap_or(0)
    }

    pub(crate) fn instant(t: i64) -> Self {
        Self { start: t, step: 1, count: 1, margins: [0; 2] }
    }

    /// Returns the grid of some of the steps, with margins of at most `most` ms.
    #[must_use]
    pub fn part(self, steps: &Range<usize>, most: i64) -> Self {
        let margin = |steps: usize, own: i64| self.step.saturating_mul(steps as i64).saturating_add(own).min(most);
        let margins = [margin(steps.start, self.margins[0]), margin(self.count - steps.end, self.margins[1])];
        Self { start: self.at(steps.start), step: self.step, count: steps.len(), margins }
    }

    pub(crate) fn at(self, k: usize) -> i64 {
        self.start + self.step * k as i64
    }
}

/// The window of each step: `(end - range, end]`. `end` is the time of the step, or a fixed time, minus the offset.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Windows {
    pub(crate) grid: Grid,
    pub(crate) at: Option<i64>,
    pub(crate) offset: i64,
    pub(crate) range: i64,
}

impl Windows {
    /// Returns the last millisecond of the window of step `k`.
    #[inline(always)]
    pub(crate) fn end(self, k: usize) -> i64 {
        self.at.unwrap_or_else(|| self.grid.at(k)).saturating_sub(self.offset)
    }

    /// Returns steps that include all whose windows contain some of these sorted timestamps. A pod exists in few steps of a long query.
    #[inline]
    pub(crate) fn steps_over<const N: usize>(self, times: [&[i64]; N]) -> Range<usize> {
        let ends = times.iter().filter_map(|times| Some(TimeRange::new(*times.first()?, *times.last()?)));
        let Some(TimeRange { mint, maxt }) = ends.reduce(TimeRange::union) else { return 0..0 };
        let Grid { step, count, .. } = self.grid;
        // Near the limits of timestamps, the ends of the windows are not evenly spaced.
        if self.at.is_some() || count < 2 || step <= 0 || self.end(0).unsigned_abs() > 1 << 60 || maxt > 1 << 60 {
            return 0..count;
        }
        // The last step that does not end after a time.
        let step_at = |t: i64| (t.saturating_sub(self.end(0)).max(0) / step).min(count as i64) as usize;
        step_at(mint)..(step_at(maxt.saturating_add(self.range)) + 1).min(count)
    }

    /// Returns the margins of the grid. A fixed window is the same in all parts of a grid, and has none.
    pub(crate) fn margins(self) -> [i64; 2] {
        if self.at.is_some() { [0; 2] } else { self.grid.margins }
    }

    /// Returns the time range that a selector reads for these windows.
    pub(crate) fn bounds_with_margins(self) -> TimeRange {
        let TimeRange { mint, maxt } = self.bounds();
        let [before, after] = self.margins();
        TimeRange::new(mint.saturating_sub(before), maxt.saturating_add(after))
    }

    /// Returns the time range that all windows cover together.
    pub(crate) fn bounds(self) -> TimeRange {
        let last = self.grid.count.saturating_sub(1);
        TimeRange::new(self.end(0).saturating_sub(self.range).saturating_add(1), self.end(last))
    }
}
