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
    /// The time that selectors read before the first window and after the last one, if this is a part of a longer grid.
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

    /// Returns the margins of the grid. A fixed window is the same in all parts of a grid, and has none.
    pub(crate) fn margins(self) -> [i64; 2] {
        if self.at.is_some() { [0; 2] } else { self.grid.margins }
    }

    /// Returns the time range that a selector reads for these windows.
    pub(crate) fn bounds_with_margins(self) -> TimeRange {
        let (TimeRange { mint, maxt }, [before, after]) = (self.bounds(), self.margins());
        TimeRange::new(mint.saturating_sub(before), maxt.saturating_add(after))
    }

    /// Returns the time range that all windows cover together.
    pub(crate) fn bounds(self) -> TimeRange {
        let last = self.grid.count.saturating_sub(1);
        TimeRange::new(self.end(0).saturating_sub(self.range).saturating_add(1), self.end(last))
    }
}
