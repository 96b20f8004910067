//! `rate`, `increase` and `delta` of the usual series: floats without resets and start timestamps.
//!
//! The series of one target have the same timestamps. The samples of each window and its extrapolation are found once for all of them.

use super::{Extrapolation, Task, TimeCursor, Windows};
use crate::exec::column::{Bits, Column};
use farview_model::Samples;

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
struct Layout {
    /// The timestamps to which it applies. Empty if it is not kept.
    times: Vec<i64>,
    steps: Vec<Step>,
    present: Option<Bits>,
    /// Number of samples in all windows.
    seen: u64,
}

struct Step {
    k: usize,
    /// Indices of the first and the last sample.
    first: usize,
    last: usize,
    /// The factor of the difference, unless a counter is near zero.
    factor: f64,
}

impl Step {
    #[inline(always)]
    fn ends(&self, windows: Windows, times: &[i64]) -> Extrapolation {
        let first_t = times[self.first];
        let last_t = times[self.last];
        let count = self.last + 1 - self.first;
        Extrapolation { end: windows.end(self.k), range: windows.range, first_t, last_t, count, counter_start: None }
    }
}

impl Layouts {
    /// Evaluates a series. `per_second` makes a rate of a difference. Returns the number of samples in all windows.
    pub(super) fn evaluate(&mut self, task: &Task, samples: &Samples, per_second: f64, out: &mut Column) -> u64 {
        let times = &samples.timestamps[..];
        let values = &samples.values[..];
        let is_counter = task.function.is_counter();
        let Layout { steps, present, seen, .. } = self.of(task.windows, times, per_second);
        present.iter().for_each(|present| out.present.clone_from(present));
        let results = &mut out.values[..];
        for step in steps {
            let first = values[step.first];
            let result = values[step.last] - values[step.first];
            results[step.k] = result * step.factor;
            // The extrapolation before the first sample is shorter than 1.1 times the sampled time. Few steps are this near to zero.
            if first < 1.2 * result && is_counter {
                results[step.k] = result * (step.ends(task.windows, times).factor(Some((result, first))) / per_second);
            }
        }
        *seen
    }

    fn of(&mut self, windows: Windows, times: &[i64], per_second: f64) -> &Layout {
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
        let mut start = TimeCursor::default();
        let mut stop = TimeCursor::default();
        let mut seen = 0;
        // Most windows lie over their samples like the previous one, or like the one before a late scrape, and need no division.
        let [mut recent, mut earlier] = [((0, 0, 0), 0.0); 2];
        for k in windows.steps_over([times]) {
            let end = windows.end(k);
            let lo = start.advance(times, end.saturating_sub(windows.range));
            let hi = stop.advance(times, end);
            let count = hi.saturating_sub(lo);
            seen += count as u64;
            if count > 1 {
                let step = Step { k, first: lo, last: hi - 1, factor: 0.0 };
                let lay = (end - times[lo], end - times[hi - 1], count);
                if recent.0 != lay {
                    (recent, earlier) = (earlier, recent);
                    if recent.0 != lay {
                        recent = (lay, step.ends(windows, times).factor(None) / per_second);
                    }
                }
                self.steps.push(Step { factor: recent.1, ..step });
            }
        }
        self.seen = seen;
        let present = self.present.insert(Bits::none(windows.grid.count));
        match &self.steps[..] {
            all @ [first, .., last] if last.k - first.k + 1 == all.len() => present.set_range(first.k..last.k + 1),
            all => all.iter().for_each(|step| present.set(step.k)),
        }
    }
}
