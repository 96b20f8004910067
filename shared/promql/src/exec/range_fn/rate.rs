//! `rate`, `increase` and `delta` of the usual series: floats without resets and start timestamps.
//!
//! The series of one target have the same timestamps. The samples of each window and its extrapolation are found once for all of them.

use super::{Covered, Extrapolation, TimeCursor, Windows};
use crate::exec::column::{Bits, Column};

/// Number of layouts that are kept. Series that began at different times alternate in the order of labels.
const KEPT: usize = 4;
/// Maximum number of samples of a layout that is kept.
const MAX_SAMPLES: usize = 1 << 16;

/// The last layouts of one task.
#[derive(Default)]
pub(super) struct Layouts {
    all: [Layout; KEPT],
    /// The layout that is replaced next.
    oldest: usize,
}

/// The windows with at least two samples.
#[derive(Default)]
pub(super) struct Layout {
    /// The timestamps to which it applies. Empty if it is not kept.
    times: Vec<i64>,
    steps: Vec<Step>,
    present: Option<Bits>,
    /// The divisor that makes a rate of a difference.
    per_second: f64,
    /// Number of samples in all windows.
    seen: u64,
}

struct Step {
    k: usize,
    /// Indices of the first and the last sample.
    first: usize,
    last: usize,
    covered: Covered,
    /// The factor of the difference, unless a counter is near zero.
    factor: f64,
}

impl Layouts {
    pub(super) fn of(&mut self, windows: Windows, times: &[i64], per_second: f64) -> &Layout {
        let is_same = |layout: &Layout| {
            layout.times.first() == times.first() && layout.present.is_some() && layout.times == times
        };
        if let Some(at) = self.all.iter().position(is_same).filter(|_| !times.is_empty()) {
            return &self.all[at];
        }
        self.oldest = (self.oldest + 1) % KEPT;
        self.all[self.oldest].find(windows, times, per_second);
        &self.all[self.oldest]
    }
}

impl Layout {
    fn find(&mut self, windows: Windows, times: &[i64], per_second: f64) {
        self.times.clear();
        self.times.extend(if times.len() <= MAX_SAMPLES { times } else { &[] });
        self.steps.clear();
        (self.per_second, self.seen) = (per_second, 0);
        let present = self.present.insert(Bits::none(windows.grid.count));
        let (mut start, mut stop) = (TimeCursor::default(), TimeCursor::default());
        // Most windows lie in the same way over their samples as the previous one, and need no division.
        let (mut lay, mut covered, mut factor) = ((0, 0, 0), Covered::default(), 0.0);
        for k in windows.steps_over([times]) {
            let end = windows.end(k);
            let (lo, hi) = (start.advance(times, end.saturating_sub(windows.range)), stop.advance(times, end));
            let count = hi.saturating_sub(lo);
            self.seen += count as u64;
            if count > 1 {
                let (first_t, last_t) = (times[lo], times[hi - 1]);
                if lay != (end - first_t, end - last_t, count) {
                    lay = (end - first_t, end - last_t, count);
                    covered = Extrapolation { end, range: windows.range, first_t, last_t, count, counter_start: None }
                        .covered();
                    factor = covered.factor() / per_second;
                }
                present.set(k);
                self.steps.push(Step { k, first: lo, last: hi - 1, covered, factor });
            }
        }
    }

    /// Evaluates a series with these timestamps. Returns the number of samples in all windows.
    pub(super) fn evaluate(&self, values: &[f64], counter: bool, out: &mut Column) -> u64 {
        self.present.iter().for_each(|present| out.present.clone_from(present));
        let (results, mut near_zero) = (&mut out.values[..], 0);
        // A branch could not be predicted here. Without resets, only the first steps of a counter are near zero.
        for (Step { k, first, last, covered, factor }, count) in self.steps.iter().zip(1..) {
            let (first, result) = (values[*first], values[*last] - values[*first]);
            results[*k] = result * factor;
            near_zero = std::hint::select_unpredictable(
                covered.is_far_from_zero(result, first) | (result == 0.0),
                near_zero,
                count,
            );
        }
        for Step { k, first, last, covered, .. } in &self.steps[..if counter { near_zero } else { 0 }] {
            let (first, result) = (values[*first], values[*last] - values[*first]);
            if !covered.is_far_from_zero(result, first) && result != 0.0 {
                results[*k] = result * (covered.not_below_zero(result, first).factor() / self.per_second);
            }
        }
        self.seen
    }
}
