//! Range functions with `anchored` or `smoothed`. `anchored` uses the newest sample at or before the start of the
//! window as the value at the start. `smoothed` interpolates the values at both boundaries. Nothing is extrapolated.
//! Both look beyond the window by the lookback delta.

use super::{Findings, RangeFn, Task, Windows};
use crate::ast::Extension;
use crate::exec::column::Column;
use farview_model::{CounterResetHint, FloatHistogram, HistogramError, Samples};
use std::ops::Range;
use std::sync::Arc;

/// The operations on floats and histograms that differences need.
trait Quantity: Clone {
    /// Returns whether the values can be added.
    fn goes_with(&self, other: &Self) -> bool;
    fn is_reset(&self, previous: &Self) -> bool;
    fn plus(&self, other: &Self, findings: &mut Findings) -> Result<Self, HistogramError>;
    fn minus(&self, other: &Self, findings: &mut Findings) -> Result<Self, HistogramError>;
    fn times(&self, factor: f64) -> Self;
    fn per(&self, seconds: f64) -> Self;
}

impl Quantity for f64 {
    fn goes_with(&self, _: &Self) -> bool {
        true
    }

    fn is_reset(&self, previous: &Self) -> bool {
        self < previous
    }

    fn plus(&self, other: &Self, _: &mut Findings) -> Result<Self, HistogramError> {
        Ok(self + other)
    }

    fn minus(&self, other: &Self, _: &mut Findings) -> Result<Self, HistogramError> {
        Ok(self - other)
    }

    fn times(&self, factor: f64) -> Self {
        self * factor
    }

    fn per(&self, seconds: f64) -> Self {
        self / seconds
    }
}

impl Quantity for Arc<FloatHistogram> {
    fn goes_with(&self, other: &Self) -> bool {
        self.uses_custom_buckets() == other.uses_custom_buckets()
    }

    fn is_reset(&self, previous: &Self) -> bool {
        self.detect_reset(previous)
    }

    fn plus(&self, other: &Self, findings: &mut Findings) -> Result<Self, HistogramError> {
        let combined = FloatHistogram::plus(self, other)?;
        findings.reconciled_addition |= combined.bounds_reconciled;
        Ok(Self::new(combined.histogram))
    }

    fn minus(&self, other: &Self, findings: &mut Findings) -> Result<Self, HistogramError> {
        let combined = FloatHistogram::minus(self, other)?;
        findings.reconciled_subtraction |= combined.bounds_reconciled;
        Ok(Self::new(combined.histogram))
    }

    fn times(&self, factor: f64) -> Self {
        let mut product = FloatHistogram::clone(self);
        product.multiply_by(factor);
        Self::new(product)
    }

    fn per(&self, seconds: f64) -> Self {
        let mut quotient = FloatHistogram::clone(self);
        quotient.divide_by(seconds);
        Self::new(quotient)
    }
}

/// Evaluates a function over the extended windows of a series.
pub(super) fn evaluate(task: &Task, samples: &Samples, out: &mut Column, findings: &mut Findings) {
    for k in 0..task.windows.grid.count {
        let (floats, histograms) = sample_ranges(task.windows, task.extension, task.lookback, samples, k);
        findings.samples += (floats.len() + histograms.len()) as u64;
        let end = task.windows.end(k);
        if !floats.is_empty() && !histograms.is_empty() {
            match task.function {
                RangeFn::Changes | RangeFn::Resets => {
                    if let Some(count) = count_mixed(task, samples, floats, histograms, end) {
                        out.set(k, count);
                    }
                }
                _ => findings.mixed_types = true,
            }
            continue;
        }
        if histograms.is_empty() {
            let times = &samples.timestamps[floats.clone()];
            let values = &samples.values[floats];
            if let Some(value) = evaluate_window(task, times, values, end, findings) {
                out.set(k, value);
            }
        } else {
            let times = &samples.histogram_timestamps[histograms.clone()];
            let values = &samples.histograms[histograms];
            match task.function {
                RangeFn::Changes | RangeFn::Resets => {
                    if let Some(count) = count(task, times, values, end) {
                        out.set(k, count);
                    }
                }
                _ => histogram_hints(task, times, values, end, findings),
            }
            if !matches!(task.function, RangeFn::Changes | RangeFn::Resets)
                && let Some(value) = difference(task, times, values, end, findings)
            {
                let mut value = FloatHistogram::clone(&value);
                value.counter_reset_hint = CounterResetHint::Gauge;
                out.set_histogram(k, Arc::new(value.compacted()));
            }
        }
    }
}

/// Returns the indices of the samples that may be used for step `k`. The range is extended by the lookback delta before
/// the window and, with `smoothed`, also after it.
fn sample_ranges(
    windows: Windows,
    extension: Extension,
    lookback: i64,
    samples: &Samples,
    k: usize,
) -> (Range<usize>, Range<usize>) {
    let end = windows.end(k);
    let from = end.saturating_sub(windows.range).saturating_sub(lookback);
    let to = if extension == Extension::Smoothed { end.saturating_add(lookback) } else { end };
    let within = |times: &[i64]| {
        let start = times.partition_point(|t| *t <= from);
        start..times.partition_point(|t| *t <= to).max(start)
    };
    (within(&samples.timestamps), within(&samples.histogram_timestamps))
}

fn evaluate_window(task: &Task, times: &[i64], values: &[f64], end: i64, findings: &mut Findings) -> Option<f64> {
    match task.function {
        RangeFn::Changes | RangeFn::Resets => count(task, times, values, end),
        _ => difference(task, times, values, end, findings),
    }
}

/// Returns the first and the last sample to use: the newest at or before the start, and the last one in the window.
/// With `smoothed`, the last one is the first at or after the end. Returns `None` if there is no sample in the window.
fn ends(task: &Task, times: &[i64], end: i64) -> Option<(usize, usize)> {
    let start = end.saturating_sub(task.windows.range);
    let mut last = times.len().checked_sub(1)?;
    let first = times[..last].partition_point(|t| *t <= start).saturating_sub(1);
    if task.extension == Extension::Smoothed {
        last = times[..last].partition_point(|t| *t < end);
    }
    (times[last] > start && !(last == 0 && times[0] > end)).then_some((first, last))
}

fn count<T: Quantity + SameOrNan>(task: &Task, times: &[i64], values: &[T], end: i64) -> Option<f64> {
    let (first, last) = ends(task, times, end)?;
    let pairs = values[first..=last].windows(2);
    Some(pairs.filter(|pair| is_event(task.function, &pair[0], &pair[1])).count() as f64)
}

/// Returns whether there is a reset or a change between two consecutive samples.
fn is_event<T: Quantity + SameOrNan>(function: RangeFn, before: &T, now: &T) -> bool {
    if function == RangeFn::Resets { now.is_reset(before) } else { !now.same(before) }
}

/// Counts events like [`count`], but for a window with floats and histograms. A change between them is always an event.
fn count_mixed(
    task: &Task,
    samples: &Samples,
    floats: Range<usize>,
    histograms: Range<usize>,
    end: i64,
) -> Option<f64> {
    let floats = floats.map(|i| (samples.timestamps[i], true, i));
    let histograms = histograms.map(|i| (samples.histogram_timestamps[i], false, i));
    let mut all: Vec<(i64, bool, usize)> = floats.chain(histograms).collect();
    all.sort_unstable();
    let times: Vec<i64> = all.iter().map(|(t, ..)| *t).collect();
    let (first, last) = ends(task, &times, end)?;
    let events = all[first..=last].windows(2).filter(|pair| match (pair[0], pair[1]) {
        ((_, true, before), (_, true, now)) => is_event(task.function, &samples.values[before], &samples.values[now]),
        ((_, false, before), (_, false, now)) => {
            is_event(task.function, &samples.histograms[before], &samples.histograms[now])
        }
        _ => true,
    });
    Some(events.count() as f64)
}

trait SameOrNan {
    fn same(&self, other: &Self) -> bool;
}

impl SameOrNan for f64 {
    fn same(&self, other: &Self) -> bool {
        self == other || self.is_nan() && other.is_nan()
    }
}

impl SameOrNan for Arc<FloatHistogram> {
    fn same(&self, other: &Self) -> bool {
        self == other
    }
}

fn histogram_hints(task: &Task, times: &[i64], values: &[Arc<FloatHistogram>], end: i64, findings: &mut Findings) {
    let Some((first, last)) = ends(task, times, end) else { return };
    let is_gauge = |h: &Arc<FloatHistogram>| h.counter_reset_hint == CounterResetHint::Gauge;
    if task.function.is_counter() {
        findings.not_counter |= values[first..=last].iter().any(is_gauge);
    } else {
        findings.not_gauge |= !(is_gauge(&values[first]) && is_gauge(&values[last]));
    }
}

/// Evaluates `rate`, `increase` and `delta`: the difference of the values at both boundaries, plus the values before
/// each reset.
fn difference<T: Quantity>(task: &Task, times: &[i64], values: &[T], end: i64, findings: &mut Findings) -> Option<T> {
    let (first, last) = ends(task, times, end)?;
    let start = end.saturating_sub(task.windows.range);
    let counter = task.function.is_counter();
    let smoothed = task.extension == Extension::Smoothed;
    let left_between = smoothed && times[first] < start && first < last;
    let right_between = smoothed && last > 0 && times[last] > end;
    let mut run = || -> Result<T, HistogramError> {
        let left = match left_between {
            true => between(times, values, first, start, counter, findings)?,
            false => values[first].clone(),
        };
        let right = match right_between {
            true => between(times, values, last - 1, end, counter, findings)?,
            false => values[last].clone(),
        };
        let mut result = right.minus(&left, findings)?;
        if counter {
            for i in first + 1..=last {
                // For a reset across the start of the window, the interpolation has already begun at zero.
                if values[i].is_reset(&values[i - 1]) && !(left_between && i == first + 1) {
                    result = result.plus(&values[i - 1], findings)?;
                }
            }
        }
        Ok(result)
    };
    match run() {
        Ok(result) if task.function == RangeFn::Rate => Some(result.per(task.windows.range as f64 / 1_000.0)),
        Ok(result) => Some(result),
        Err(_) => {
            findings.mixed_schemas = true;
            None
        }
    }
}

/// Interpolates the value at `t` between sample `i` and the next one. After a counter reset, the interpolation begins
/// at zero.
fn between<T: Quantity>(
    times: &[i64],
    values: &[T],
    i: usize,
    t: i64,
    counter: bool,
    findings: &mut Findings,
) -> Result<T, HistogramError> {
    let a = &values[i];
    let b = &values[i + 1];
    if !a.goes_with(b) {
        return Err(HistogramError::MixedSchemas);
    }
    let part = (t - times[i]) as f64 / (times[i + 1] - times[i]) as f64;
    if counter && b.is_reset(a) {
        return Ok(b.times(part));
    }
    b.minus(a, findings)?.times(part).plus(a, findings)
}

/// Evaluates an instant selector with `smoothed`. At each step it returns the sample at that time, or a value
/// interpolated between its neighbours, or the last sample if there is none after it. For histograms that are counters,
/// the interpolation begins at zero after a reset.
pub(crate) fn instant(windows: Windows, lookback: i64, samples: &Samples, out: &mut Column) -> Findings {
    let mut findings = Findings::default();
    let point = Windows { range: 0, ..windows };
    for k in 0..windows.grid.count {
        let t = point.end(k);
        let (floats, histograms) = sample_ranges(point, Extension::Smoothed, lookback, samples, k);
        if !floats.is_empty() && !histograms.is_empty() {
            findings.mixed_types = true;
            continue;
        }
        let times = &samples.timestamps[floats.clone()];
        let values = &samples.values[floats];
        if let Some(value) = at(times, values, t, false, &mut findings) {
            findings.samples += 1;
            out.set(k, value);
        }
        let times = &samples.histogram_timestamps[histograms.clone()];
        let values = &samples.histograms[histograms];
        let counter = values.iter().all(|h| h.counter_reset_hint != CounterResetHint::Gauge);
        if let Some(value) = at(times, values, t, counter, &mut findings) {
            findings.samples += 1;
            out.set_histogram(k, value);
        }
    }
    findings
}

fn at<T: Quantity>(times: &[i64], values: &[T], t: i64, counter: bool, findings: &mut Findings) -> Option<T> {
    let next = times.partition_point(|time| *time < t);
    if times.get(next) == Some(&t) {
        return Some(values[next].clone());
    }
    let before = next.checked_sub(1)?;
    if next == times.len() {
        return Some(values[before].clone());
    }
    let value = between(times, values, before, t, counter, findings);
    findings.mixed_schemas |= value.is_err();
    value.ok()
}

/// Returns the points of an extended window: the values at its boundaries and the samples between them. Only floats are
/// supported.
pub(crate) fn points(windows: Windows, extension: Extension, lookback: i64, samples: &Samples) -> (Vec<i64>, Vec<f64>) {
    let task =
        Task { function: RangeFn::Delta, windows, params: Vec::new(), start_timestamps: false, extension, lookback };
    let (floats, _) = sample_ranges(windows, extension, lookback, samples, 0);
    let times = &samples.timestamps[floats.clone()];
    let values = &samples.values[floats];
    let end = windows.end(0);
    let start = end.saturating_sub(windows.range);
    let Some((first, last)) = ends(&task, times, end) else { return Default::default() };
    let smoothed = extension == Extension::Smoothed;
    let mut findings = Findings::default();
    let mut line = |i: usize, t: i64| between(times, values, i, t, false, &mut findings).unwrap_or(f64::NAN);
    let left = if smoothed && times[first] < start && first < last { line(first, start) } else { values[first] };
    let right = if smoothed && last > 0 && times[last] > end { line(last - 1, end) } else { values[last] };
    let inner = times.partition_point(|t| *t <= start)..times.partition_point(|t| *t < end);
    let times = [&[start], &times[inner.clone()], &[end]].concat();
    let values = [&[left], &values[inner], &[right]].concat();
    (times, values)
}
