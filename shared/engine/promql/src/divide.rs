//! Division of the steps of an aggregation: leaves evaluate some of them, and the engine computes the others from series.

use crate::distribute::{Distributable, Distributed};
pub use crate::grid::Grid;
pub use crate::profile::Placement;
use farview_model::TimeRange;
use std::ops::Range;

/// An aggregation whose steps a source may divide.
#[derive(Debug, Clone)]
pub struct Divisible {
    /// The aggregation, with the times of the whole query.
    pub aggregation: Distributable,
    /// Its steps. Within a subquery, they are not those of the query.
    pub grid: Grid,
    /// The times that each of [`Distributable::selects`] reads.
    pub reaches: Vec<Reach>,
}

/// The times that a selector may read for each step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reach {
    /// The window of the first step, in ms.
    pub first: TimeRange,
    /// Distance between the windows of two steps, in ms; 0 if `@` fixes the window.
    pub stride: i64,
}

impl Reach {
    /// Returns those of the first `count` steps whose windows overlap `range`.
    pub fn steps(self, range: TimeRange, count: usize) -> Range<usize> {
        if self.stride == 0 || range.is_empty() {
            return 0..if self.first.intersect(range).is_empty() { 0 } else { count };
        }
        // The first step at which `edge` of the window is after `t`.
        let passes = |edge: i64, t: i128| {
            ((t - i128::from(edge)).div_euclid(self.stride.into()) + 1).clamp(0, count as i128) as usize
        };
        passes(self.first.maxt, i128::from(range.mint) - 1)..passes(self.first.mint, range.maxt.into())
    }
}

/// The places where the steps of an aggregation are evaluated.
#[derive(Default)]
pub struct Division {
    /// The segments, in order. Together they have each step once. Empty if the source has no leaves.
    pub segments: Vec<Segment>,
    /// Maximum number of series of a selector; 0 for no limit. If the segments together have more, the aggregation is evaluated
    /// again from series, so that the source can apply its limit.
    pub max_series: u64,
    /// The [margin](Grid::margin) of the segments, in ms.
    pub margin: i64,
    /// Whether `explain` also has each leaf as an operator `[remote]`.
    pub shows_remotes: bool,
}

/// Consecutive steps that are evaluated in the same place.
pub struct Segment {
    /// Indices of the steps.
    pub steps: Range<usize>,
    /// The evaluation at leaves, or the reason why the steps are computed from series.
    pub leaves: Result<Box<dyn Distributed>, String>,
}

/// The part of a query that a leaf evaluates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fragment {
    /// The aggregation.
    pub query: String,
    /// Start of the whole query, in ms.
    pub start: i64,
    /// End of the whole query, in ms.
    pub end: i64,
    /// Step of the whole query, in ms; 0 for an instant query.
    pub step: i64,
    /// The steps to evaluate.
    pub grid: Grid,
}

impl Fragment {
    /// Reports whether other steps of the query are evaluated elsewhere.
    pub fn is_part(&self) -> bool {
        let [before, after] = self.grid.margins;
        // A whole range query has a margin before its start too.
        after > 0 || before > 0 && (self.step == 0 || self.grid.start > self.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_those_whose_windows_overlap() {
        let times = || (-12..40).chain([i64::MIN, i64::MAX]);
        for stride in [0, 1, 3, 10] {
            for range in times().flat_map(|mint| times().map(move |maxt| TimeRange::new(mint, maxt))) {
                let overlaps = |k: &usize| (-4..=2).any(|t| range.contains(t + *k as i64 * stride));
                let steps = Reach { first: TimeRange::new(-4, 2), stride }.steps(range, 4);
                assert!(steps.eq((0..4).filter(overlaps)), "{stride} {range:?}");
            }
        }
    }
}
