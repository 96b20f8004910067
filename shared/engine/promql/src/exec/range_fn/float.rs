//! Range functions for windows of floats.

use super::rate::Layouts;
use super::sums::{self, Total};
use super::{Buffers, Covered, Extrapolation, Findings, RangeFn, Task, each_float_window, has_new_start, overlaps};
use crate::exec::column::Column;
use farview_model::sum::{Mean, Sum, kahan_add};
use farview_model::{Samples, vectorized};
use std::cmp::Ordering;
use std::ops::Range;

/// Evaluates a function for a series without histograms. Each function has its own loop, which avoids a decision for
/// every sample or step.
pub(super) fn evaluate(
    task: &Task,
    samples: &Samples,
    Buffers { values: scratch, rates: layouts }: &mut Buffers,
    out: &mut Column,
    findings: &mut Findings,
) {
    let times = &samples.timestamps[..];
    let values = &samples.values[..];
    let windows = task.windows;
    let mut seen = 0;
    // Evaluates an expression for each window and sets its step to the result.
    macro_rules! each {
        (|$k:ident, $lo:ident, $hi:ident| $value:expr) => {
            each_float_window(windows, times, |$k, $lo, $hi| {
                seen += ($hi - $lo) as u64;
                if let Some(value) = $value {
                    out.set($k, value);
                }
            })
        };
    }
    match task.function {
        RangeFn::Rate | RangeFn::Increase | RangeFn::Delta => seen = rates(task, samples, layouts, out, findings),
        RangeFn::Changes => {
            let prefix = prefix_count(values, |i| {
                let a = values[i - 1];
                let b = values[i];
                a != b && !(a.is_nan() && b.is_nan())
            });
            each!(|k, lo, hi| Some(f64::from(prefix[hi - 1] - prefix[lo])));
        }
        RangeFn::Resets => {
            let prefix = prefix_count(values, |i| values[i] < values[i - 1] || restarted(task, samples, i));
            each!(|k, lo, hi| Some(f64::from(prefix[hi - 1] - prefix[lo])));
        }
        RangeFn::Irate | RangeFn::Idelta => each!(|k, lo, hi| last_two(task, samples, lo, hi)),
        RangeFn::Count => each!(|k, lo, hi| Some((hi - lo) as f64)),
        RangeFn::Last => each!(|k, _lo, hi| Some(values[hi - 1])),
        RangeFn::First => each!(|k, lo, _hi| Some(values[lo])),
        RangeFn::Present => each!(|k, _lo, _hi| Some(1.0)),
        RangeFn::TsOfLast => each!(|k, _lo, hi| Some(times[hi - 1] as f64 / 1_000.0)),
        RangeFn::TsOfFirst => each!(|k, lo, _hi| Some(times[lo] as f64 / 1_000.0)),
        RangeFn::Sum => match sums::evaluate(Total::Sum, windows, times, values, scratch, out) {
            Some(samples) => seen = samples,
            None => each!(|k, lo, hi| Some(sum(&values[lo..hi]))),
        },
        RangeFn::Avg => match sums::evaluate(Total::Mean, windows, times, values, scratch, out) {
            Some(samples) => seen = samples,
            None => each!(|k, lo, hi| Some(mean(&values[lo..hi]))),
        },
        RangeFn::Min => {
            let mut least = Extreme::new(|new, old| new < old);
            each!(|k, lo, hi| Some(least.slide(values, lo, hi)));
        }
        RangeFn::Max => {
            let mut most = Extreme::new(|new, old| new > old);
            each!(|k, lo, hi| Some(most.slide(values, lo, hi)));
        }
        // If the values never decrease, as in a counter without resets, they need not be sorted.
        RangeFn::Quantile if values.iter().copied().map(sort_key).is_sorted() => {
            each!(|k, lo, hi| Some(quantile_of_sorted(task.param(0, k), hi - lo, |i| values[lo + i])));
        }
        RangeFn::Quantile => {
            let mut sorted = SortedWindow::default();
            each!(|k, lo, hi| {
                sorted.slide(values, lo, hi);
                Some(sorted.quantile(task.param(0, k)))
            });
        }
        function => each!(|k, lo, hi| window_value(task, function, k, &times[lo..hi], &values[lo..hi], scratch)),
    }
    findings.samples += seen;
}

/// Returns whether the start timestamps indicate a counter reset before sample `i`. `i` must be greater than 0.
fn restarted(task: &Task, samples: &Samples, i: usize) -> bool {
    let starts = &samples.start_timestamps;
    task.start_timestamps
        && !starts.is_empty()
        && has_new_start((starts[i - 1], samples.timestamps[i - 1]), (starts[i], samples.timestamps[i]))
}

/// Evaluates `rate`, `increase` and `delta`: the difference over the window, extrapolated to its boundaries. Counter
/// resets are located once per series, and each window adds the values before its resets in order. Most windows have
/// the same position relative to their samples as the previous one. They use the same extrapolation factor, so no
/// division is needed.
fn rates(task: &Task, samples: &Samples, layouts: &mut Layouts, out: &mut Column, findings: &mut Findings) -> u64 {
    let times = &samples.timestamps[..];
    let values = &samples.values[..];
    let windows = task.windows;
    let counter = task.function.is_counter();
    let starts = if task.start_timestamps && counter { &samples.start_timestamps[..] } else { &[] };
    let per_second = if task.function == RangeFn::Rate { windows.range as f64 / 1_000.0 } else { 1.0 };
    // This can be vectorized, unlike a search that stops at the first decrease.
    let pairs = values.iter().zip(values.get(1..).unwrap_or_default());
    let falls = || {
        vectorized(
            #[inline(always)]
            || pairs.fold(false, |any, (before, value)| any | (value < before)),
        )
    };
    if starts.is_empty() && (!counter || !falls()) {
        return layouts.evaluate(task, samples, per_second, out);
    }
    let fell = |i: &usize| values[*i] < values[*i - 1] || (!starts.is_empty() && restarted(task, samples, *i));
    let resets: Vec<usize> = (1..values.len()).filter(fell).collect();
    let overlap = (1..starts.len()).filter(|i| overlaps((starts[i - 1], times[i - 1]), starts[*i]));
    let overlap: Vec<usize> = overlap.collect();
    let mut reset = 0;
    let mut seen = 0;
    // The position of the last window relative to its samples, the time that these cover, and the resulting factor.
    let mut last = (0, 0, 0);
    let mut covered = Covered::default();
    let mut usual = 0.0;
    each_float_window(windows, times, |k, lo, hi| {
        let n = hi - lo;
        seen += n as u64;
        let end = windows.end(k);
        let first_t = times[lo];
        let last_t = times[hi - 1];
        let counter_start = starts.get(lo).copied().filter(|t| *t != 0 && *t > end - windows.range && *t < first_t);
        if n < 2 && counter_start.is_none() {
            return;
        }
        while reset < resets.len() && resets[reset] <= lo {
            reset += 1;
        }
        let first = values[lo];
        let mut result = if counter_start.is_some() { values[hi - 1] } else { values[hi - 1] - first };
        for i in resets[reset..].iter().take_while(|i| **i < hi) {
            result += values[*i - 1];
        }
        let ends = Extrapolation { end, range: windows.range, first_t, last_t, count: n, counter_start };
        let lies = (end - first_t, end - last_t, n);
        if lies != last && counter_start.is_none() {
            (last, covered) = (lies, ends.covered());
            usual = covered.factor() / per_second;
        }
        let factor = if counter_start.is_none() && covered.is_far_from_zero(result, first) {
            usual
        } else {
            ends.factor(Some((result, first))) / per_second
        };
        out.set(k, result * factor);
        if !overlap.is_empty() {
            findings.start_overlaps |= overlap.iter().any(|i| (lo + 1..hi).contains(i));
        }
    });
    seen
}

/// Evaluates `irate` and `idelta`, which use the last two samples.
fn last_two(task: &Task, samples: &Samples, lo: usize, hi: usize) -> Option<f64> {
    if hi - lo < 2 {
        return None;
    }
    let i = hi - 1;
    let is_rate = task.function == RangeFn::Irate;
    let interval = samples.timestamps[i] - samples.timestamps[i - 1];
    let now = samples.values[i];
    let before = samples.values[i - 1];
    if !is_rate {
        return Some(now - before);
    }
    let increase = if now < before || restarted(task, samples, i) { now } else { now - before };
    Some(increase / (interval as f64 / 1_000.0))
}

fn prefix_count(values: &[f64], counts: impl Fn(usize) -> bool) -> Vec<u32> {
    let mut total = 0;
    let mut prefix = Vec::with_capacity(values.len());
    for i in 0..values.len() {
        total += u32::from(i > 0 && counts(i));
        prefix.push(total);
    }
    prefix
}

pub(super) fn sum(values: &[f64]) -> f64 {
    let mut sum = Sum::default();
    values.iter().for_each(|value| sum.add(*value));
    sum.value()
}

pub(super) fn mean(values: &[f64]) -> f64 {
    let mut mean = Mean::new(values[0]);
    values[1..].iter().for_each(|value| mean.add(*value));
    mean.value()
}

/// The minimum or maximum of a moving window. NaN is worse than any number, and of equal values the earliest is kept.
///
/// The window has two parts. For the older one, the best value from each position to its end is stored. For the newer one, only the best
/// value is. When the older part is used up, the whole window takes its place. Each value is thus compared twice, without a branch.
struct Extreme<F> {
    better: F,
    /// The number than which all others are better.
    worst: f64,
    has_worst: Option<bool>,
    /// The best values from the end of the older part backwards.
    older: Vec<f64>,
    newer: f64,
    /// The positions of the newer part.
    range: Range<usize>,
}

impl<F: Fn(f64, f64) -> bool> Extreme<F> {
    fn new(better: F) -> Self {
        let worst = if better(0.0, 1.0) { f64::INFINITY } else { f64::NEG_INFINITY };
        Self { better, worst, has_worst: None, older: Vec::new(), newer: worst, range: 0..0 }
    }

    fn slide(&mut self, values: &[f64], lo: usize, hi: usize) -> f64 {
        let best = |old: f64, new: f64| if (self.better)(new, old) { new } else { old };
        if lo >= self.range.end {
            // Windows that do not overlap need no older part.
            (self.newer, self.range) = (self.worst, lo..lo);
        } else if lo > self.range.start {
            let mut later = self.worst;
            self.older.clear();
            self.older.extend(values[lo..hi].iter().rev().map(|value| {
                later = best(best(self.worst, *value), later);
                later
            }));
            (self.newer, self.range) = (self.worst, hi..hi);
        }
        self.newer = values[self.range.end..hi].iter().copied().fold(self.newer, best);
        self.range.end = hi;
        let older = self.range.start.checked_sub(lo + 1).map_or(self.worst, |at| self.older[at]);
        match best(older, self.newer) {
            found if found != self.worst => found,
            worst
                if *self.has_worst.get_or_insert_with(|| values.contains(&worst))
                    && values[lo..hi].contains(&worst) =>
            {
                worst
            }
            _ => values[hi - 1],
        }
    }
}

/// Compares by value, with NaN first.
fn nan_first(a: &f64, b: &f64) -> Ordering {
    b.is_nan().cmp(&a.is_nan()).then_with(|| a.total_cmp(b))
}

/// Returns an integer with the same order as [`nan_first`], which is faster to compare. [`from_sort_key`] converts it back.
fn sort_key(value: f64) -> i64 {
    if value.is_nan() { i64::MIN } else { flip(value.to_bits() as i64) }
}

fn from_sort_key(key: i64) -> f64 {
    f64::from_bits(flip(key) as u64)
}

/// Reverses the order of negative floats, whose bit patterns increase as the values decrease.
fn flip(bits: i64) -> i64 {
    bits ^ (bits >> 63) & i64::MAX
}

/// The values of a moving window in sorted order, stored as [`sort_key`] integers.
#[derive(Default)]
struct SortedWindow {
    keys: Vec<i64>,
    lo: usize,
    hi: usize,
}

impl SortedWindow {
    fn slide(&mut self, all: &[f64], lo: usize, hi: usize) {
        let leaving = lo.saturating_sub(self.lo).min(self.keys.len());
        let coming = hi - self.hi.max(lo);
        // Each replaced value moves a part of the window. If there are many, sorting the window again is faster.
        if leaving + coming > 8.max((hi - lo) / 4) || self.hi < lo {
            self.keys.clear();
            self.keys.extend(all[lo..hi].iter().copied().map(sort_key));
            self.keys.sort_unstable();
        } else {
            let mut coming = all[self.hi..hi].iter().copied().map(sort_key);
            for old in &all[self.lo..lo] {
                let at = self.find(sort_key(*old));
                match coming.next() {
                    Some(new) => self.replace(at, new),
                    None => {
                        self.keys.remove(at);
                    }
                }
            }
            for new in coming {
                self.keys.insert(self.find(new), new);
            }
        }
        (self.lo, self.hi) = (lo, hi);
    }

    fn find(&self, key: i64) -> usize {
        self.keys.partition_point(|other| *other < key)
    }

    /// Replaces the value at index `old` by `new` at its sorted position. Only the values between these positions are
    /// moved.
    fn replace(&mut self, old: usize, new: i64) {
        let to = self.find(new);
        if to > old {
            self.keys.copy_within(old + 1..to, old);
            self.keys[to - 1] = new;
        } else {
            self.keys.copy_within(to..old, to + 1);
            self.keys[to] = new;
        }
    }

    fn quantile(&self, q: f64) -> f64 {
        quantile_of_sorted(q, self.keys.len(), |i| from_sort_key(self.keys[i]))
    }
}

/// Sorts the values and returns the quantile: NaN values come first, and the result is interpolated linearly between
/// neighbours.
pub(crate) fn quantile(q: f64, values: &mut [f64]) -> f64 {
    values.sort_unstable_by(nan_first);
    quantile_of_sorted(q, values.len(), |i| values[i])
}

fn quantile_of_sorted(q: f64, count: usize, value: impl Fn(usize) -> f64) -> f64 {
    if count == 0 || q.is_nan() {
        return f64::NAN;
    }
    if q < 0.0 {
        return f64::NEG_INFINITY;
    }
    if q > 1.0 {
        return f64::INFINITY;
    }
    let rank = q * (count - 1) as f64;
    let lower = rank.floor().max(0.0) as usize;
    let upper = (lower + 1).min(count - 1);
    let weight = rank - rank.floor();
    value(lower) * (1.0 - weight) + value(upper) * weight
}

/// Evaluates functions that process each window as a whole.
pub(super) fn window_value(
    task: &Task,
    function: RangeFn,
    k: usize,
    times: &[i64],
    values: &[f64],
    scratch: &mut Vec<f64>,
) -> Option<f64> {
    let n = values.len();
    Some(match function {
        RangeFn::Deriv => {
            if n < 2 {
                return None;
            }
            regression(times, values, times[0]).0
        }
        RangeFn::PredictLinear => {
            if n < 2 {
                return None;
            }
            let (slope, intercept) = regression(times, values, task.windows.grid.at(k));
            slope * task.param(0, k) + intercept
        }
        RangeFn::Sum => sum(values),
        RangeFn::Avg => mean(values),
        RangeFn::Min => {
            values[1..].iter().fold(values[0], |least, v| if *v < least || least.is_nan() { *v } else { least })
        }
        RangeFn::Max => {
            values[1..].iter().fold(values[0], |most, v| if *v > most || most.is_nan() { *v } else { most })
        }
        RangeFn::Stdvar => variance(values),
        RangeFn::Stddev => variance(values).sqrt(),
        RangeFn::Mad => {
            if values.iter().any(|value| value.is_nan()) {
                return Some(f64::NAN);
            }
            scratch.clear();
            scratch.extend_from_slice(values);
            let median = quantile(0.5, scratch);
            scratch.iter_mut().for_each(|value| *value = (*value - median).abs());
            quantile(0.5, scratch)
        }
        RangeFn::TsOfMin => time_of(times, values, |value, least| value <= least || least.is_nan()),
        RangeFn::TsOfMax => time_of(times, values, |value, most| value >= most || most.is_nan()),
        RangeFn::Quantile => {
            scratch.clear();
            scratch.extend_from_slice(values);
            quantile(task.param(0, k), scratch)
        }
        RangeFn::DoubleExponentialSmoothing => {
            if n < 2 {
                return None;
            }
            smoothed(values, task.param(0, k), task.param(1, k))
        }
        _ => return None,
    })
}

fn time_of(times: &[i64], values: &[f64], better: impl Fn(f64, f64) -> bool) -> f64 {
    let mut best = 0;
    for (i, value) in values.iter().enumerate().skip(1) {
        if better(*value, values[best]) {
            best = i;
        }
    }
    times[best] as f64 / 1_000.0
}

/// Calculates the variance with Welford's algorithm and compensated sums.
fn variance(values: &[f64]) -> f64 {
    let mut count = 0.0;
    let mut mean = 0.0;
    let mut c_mean = 0.0;
    let mut aux = 0.0;
    let mut c_aux = 0.0;
    for value in values {
        count += 1.0;
        let delta = value - (mean + c_mean);
        (mean, c_mean) = kahan_add(delta / count, mean, c_mean);
        (aux, c_aux) = kahan_add(delta * (value - (mean + c_mean)), aux, c_aux);
    }
    (aux + c_aux) / count
}

/// Calculates a linear regression over the seconds since `origin` (in ms). Returns the slope and the value at the
/// origin.
fn regression(times: &[i64], values: &[f64], origin: i64) -> (f64, f64) {
    let first = values[0];
    if values.iter().all(|value| *value == first) {
        return if first.is_infinite() { (f64::NAN, f64::NAN) } else { (0.0, first) };
    }
    let mut x_sum = Sum::default();
    let mut y_sum = Sum::default();
    let mut xy_sum = Sum::default();
    let mut x2_sum = Sum::default();
    for (t, y) in times.iter().zip(values) {
        let x = (t - origin) as f64 / 1_000.0;
        x_sum.add(x);
        y_sum.add(*y);
        xy_sum.add(x * y);
        x2_sum.add(x * x);
    }
    let n = values.len() as f64;
    let x = x_sum.value();
    let y = y_sum.value();
    let xy = xy_sum.value();
    let x2 = x2_sum.value();
    let covariance = xy - x * y / n;
    let variance = x2 - x * x / n;
    let slope = covariance / variance;
    (slope, y / n - slope * x / n)
}

/// Double exponential smoothing (Holt-Winters without seasonality).
fn smoothed(values: &[f64], sf: f64, tf: f64) -> f64 {
    let mut s0 = 0.0;
    let mut s1 = values[0];
    let mut b = values[1] - values[0];
    for (i, value) in values.iter().enumerate().skip(1) {
        let x = sf * value;
        if i > 1 {
            b = tf * (s1 - s0) + (1.0 - tf) * b;
        }
        let y = (1.0 - sf) * (s1 + b);
        (s0, s1) = (s1, x + y);
    }
    s1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grid::{Grid, Windows};
    use farview_model::Labels;
    use proptest::prelude::*;

    fn value() -> impl Strategy<Value = f64> {
        prop_oneof![
            (-50i32..50).prop_map(f64::from),
            Just(f64::NAN),
            Just(-0.0),
            Just(f64::INFINITY),
            Just(f64::NEG_INFINITY)
        ]
    }

    fn same(a: f64, b: f64) -> bool {
        a == b || a.is_nan() && b.is_nan()
    }

    proptest! {
        #[test]
        fn rates_without_resets_match_recalculated_windows(
            samples in prop::collection::vec((prop_oneof![12 => Just(0), 1 => -2i64..3, 1 => Just(45_000)], 0i32..4), 0..150),
            (start, step, range) in (0i64..40, 1i64..9, 1i64..40),
            counter in any::<bool>(),
        ) {
            let mut last = (0, 0.0);
            let (times, values): (Vec<i64>, Vec<f64>) = samples.into_iter().map(|(late, increase)| {
                last = (last.0 + 15_000 + late, last.1 + f64::from(increase));
                last
            }).unzip();
            let grid = Grid { start: start * 7_500, step: step * 7_500, count: 70, margins: [0; 2] };
            let windows = Windows { grid, at: None, offset: 0, range: range * 7_500 };
            let [mut found, mut expected] = [(); 2].map(|()| Column::new(Labels::empty(), grid.count));
            let mut layouts = Layouts::default();
            let function = if counter { RangeFn::Rate } else { RangeFn::Delta };
            let extension = crate::ast::Extension::None;
            let task = Task { function, windows, params: Vec::new(), start_timestamps: false, extension, lookback: 0 };
            let from = |at: usize| Samples { timestamps: times[at..].to_vec(), values: values[at..].to_vec(), ..Samples::default() };
            for earlier in [times.len() / 2, 0] {
                layouts.evaluate(&task, &from(earlier), 7.0, &mut found.clone());
            }
            let mut seen = layouts.evaluate(&task, &from(0), 7.0, &mut found);
            each_float_window(windows, &times, |k, lo, hi| {
                let count = hi - lo;
                let result = values[hi - 1] - values[lo];
                seen -= count as u64;
                let end = windows.end(k);
                let first_t = times[lo];
                let last_t = times[hi - 1];
                let ends = Extrapolation { end, range: windows.range, first_t, last_t, count, counter_start: None };
                if count > 1 {
                    expected.set(k, result * (ends.factor(counter.then_some((result, values[lo]))) / 7.0));
                }
            });
            prop_assert_eq!((found.values, found.present, seen), (expected.values, expected.present, 0));
        }

        #[test]
        fn sliding_windows_match_recalculated_windows(
            values in prop::collection::vec(value(), 1..80),
            moves in prop::collection::vec((0usize..9, 1usize..30), 1..30),
            q in 0.0f64..1.0,
        ) {
            let mut least = Extreme::new(|new, old| new < old);
            let mut most = Extreme::new(|new, old| new > old);
            let mut sorted = SortedWindow::default();
            let mut lo = 0;
            let mut hi = 0;
            for (step, width) in moves {
                lo = (lo + step).min(values.len() - 1);
                hi = (lo + width).min(values.len()).max(hi);
                let window = &values[lo..hi];
                let naive_min =
                    window.iter().copied().fold(f64::NAN, |a, v| if v < a || a.is_nan() { v } else { a });
                let naive_max =
                    window.iter().copied().fold(f64::NAN, |a, v| if v > a || a.is_nan() { v } else { a });
                prop_assert_eq!(least.slide(&values, lo, hi).to_bits(), naive_min.to_bits());
                prop_assert_eq!(most.slide(&values, lo, hi).to_bits(), naive_max.to_bits());
                sorted.slide(&values, lo, hi);
                prop_assert!(same(sorted.quantile(q), quantile(q, &mut window.to_vec())));
            }
        }
    }
}
