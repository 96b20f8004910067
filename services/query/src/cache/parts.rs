//! Divides the steps of a range query into the parts that are cached, and into the runs that are evaluated.

use farview_model::TimeRange;
use std::ops::Range;

/// Number of steps of a part. Parts begin at multiples of this number times the step.
const PART: i64 = 64;
/// Maximum number of evaluations for one request. Each one reads the index again.
const MAX_RUNS: usize = 3;

/// The steps of a query. Times are in ms.
#[derive(Debug, Clone, Copy)]
pub(super) struct Steps {
    pub(super) start: i64,
    pub(super) step: i64,
    pub(super) count: i64,
}

/// Steps that are cached under one key.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CachedSteps {
    /// The end of the key.
    pub(super) name: String,
    /// Indices of those of its steps that the query has.
    pub(super) steps: Range<i64>,
}

impl Steps {
    /// Returns the times of the first and the last of some steps, which may be outside of the query.
    pub(super) fn times(self, steps: &Range<i64>) -> TimeRange {
        let at = |k: i64| self.start.saturating_add(self.step.saturating_mul(k));
        TimeRange::new(at(steps.start), at(steps.end - 1))
    }

    /// Returns those of `steps` that are within a range whose ends are times of steps.
    pub(super) fn within(self, steps: &Range<i64>, times: TimeRange) -> Range<i64> {
        let index = |t: i64| t.saturating_sub(self.start).div_euclid(self.step);
        steps.start.max(index(times.mint))..steps.end.min(index(times.maxt).saturating_add(1))
    }

    /// Returns the steps that other queries may have cached in the parts of this one.
    pub(super) fn of_whole_parts(self) -> Range<i64> {
        let first = self.start.div_euclid(self.step);
        -first.rem_euclid(PART)..((first + self.count - 1).div_euclid(PART) + 1) * PART - first
    }

    /// Returns the number of steps that cover a duration.
    pub(super) fn covering(self, duration: i64) -> i64 {
        duration.unsigned_abs().div_ceil(self.step.unsigned_abs()) as i64
    }

    /// Returns all steps as one part, which only queries with the same times share.
    pub(super) fn undivided(self, end: i64) -> Vec<CachedSteps> {
        vec![CachedSteps { name: format!("{}..{end}", self.start), steps: 0..self.count }]
    }

    /// Returns the parts in order. The last `margin` steps may depend on where the query ends, and are a part of their own. The query
    /// must have more steps than that.
    pub(super) fn parts(self, margin: i64) -> Vec<CachedSteps> {
        let first = self.start.div_euclid(self.step);
        let phase = self.start.rem_euclid(self.step);
        let mut parts = Vec::new();
        let mut from = 0;
        let until = self.count - margin;
        while from < until {
            let number = (first + from).div_euclid(PART);
            let end = ((number + 1) * PART - first).min(until);
            parts.push(CachedSteps { name: format!("{margin}/{phase}+{number}"), steps: from..end });
            from = end;
        }
        let last = until..self.count;
        parts.push(CachedSteps { name: format!("{margin}/..{}", self.times(&last).maxt), steps: last });
        parts.retain(|part| !part.steps.is_empty());
        parts
    }

    /// Returns the runs of steps to evaluate. `cached` are in order. Runs are joined unless more than `distance` steps are between them.
    pub(super) fn runs(self, cached: impl Iterator<Item = Range<i64>>, distance: i64) -> Vec<Range<i64>> {
        let mut runs: Vec<Range<i64>> = Vec::new();
        let mut next = 0;
        for cached in cached.chain(std::iter::once(self.count..self.count)) {
            if next < cached.start {
                runs.push(next..cached.start);
            }
            next = cached.end;
        }
        while let Some((gap, at)) = (1..runs.len()).map(|at| (runs[at].start - runs[at - 1].end, at)).min()
            && (gap <= distance || runs.len() > MAX_RUNS)
        {
            runs[at - 1].end = runs.remove(at).end;
        }
        runs
    }
}

/// Returns the pieces of `steps` that are in none of the `runs`, which are in order.
pub(super) fn outside(steps: &Range<i64>, runs: &[Range<i64>]) -> Vec<Range<i64>> {
    let starts = [steps.start].into_iter().chain(runs.iter().map(|run| run.end));
    let ends = runs.iter().map(|run| run.start).chain([steps.end]);
    let pieces = starts.zip(ends).map(|(start, end)| start.max(steps.start)..end.min(steps.end));
    pieces.filter(|piece| !piece.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::HashMap;

    proptest! {
        #[test]
        fn cached_pieces_and_runs_have_each_step_once(
            (start, step, count) in (-10_000..10_000i64, 1..40i64, 12..600i64),
            margin in 0..6i64,
            cuts in prop::collection::vec((0..3i64, 0..70i64), 16),
        ) {
            let steps = Steps { start, step, count };
            let parts = steps.parts(margin);
            prop_assert!(parts.iter().flat_map(|part| part.steps.clone()).eq(0..count));
            let all = steps.of_whole_parts();
            prop_assert!(all.start <= 0 && count <= all.end && (all.end - all.start) % PART == 0);
            let cached = parts.iter().zip(cuts).map(|(part, (first, last))| part.steps.start + first..part.steps.end - last / 2);
            let cached: Vec<_> = cached.filter(|steps| !steps.is_empty()).collect();
            let runs = steps.runs(cached.iter().cloned(), 2 * margin);
            let mut covered: Vec<i64> = cached.iter().flat_map(|cached| outside(cached, &runs)).chain(runs.clone()).flatten().collect();
            covered.sort_unstable();
            prop_assert!(runs.len() <= MAX_RUNS && covered.into_iter().eq(0..count));
        }

        #[test]
        fn a_moved_query_has_the_same_parts_for_the_same_times(start in -10_000..10_000i64, step in 1..40i64, moved in 0..99i64) {
            let names = |start| -> HashMap<i64, String> {
                let steps = Steps { start, step, count: 200 };
                let name = |part: CachedSteps| part.steps.map(move |k| (start + k * step, part.name.clone()));
                steps.parts(0).into_iter().flat_map(name).collect()
            };
            let before = names(start);
            let after = names(start + moved * step);
            prop_assert!(before.iter().all(|(t, name)| after.get(t).is_none_or(|other| other == name)));
        }
    }
}
