//! Range functions for windows that may contain native histograms as well as floats.

use super::float::{self, window_value};
use super::{Extrapolation, Findings, RangeFn, Task, Window, each_window, has_new_start, overlaps};
use crate::exec::column::Column;
use farview_model::histogram::{HistogramMean, HistogramSum};
use farview_model::{CounterResetHint, FloatHistogram, HistogramError, Samples};
use std::borrow::Cow;
use std::sync::Arc;

/// Evaluates a function for a series with histograms, window by window.
pub(super) fn evaluate(
    task: &Task,
    samples: &Samples,
    scratch: &mut Vec<f64>,
    out: &mut Column,
    findings: &mut Findings,
) {
    let events = match task.function {
        RangeFn::Changes | RangeFn::Resets => Events::count(task, samples),
        _ => Events::default(),
    };
    let steady = if task.function.is_counter() { steady_since(task, samples) } else { Vec::new() };
    each_value(task, samples, out, findings, |window, findings| {
        evaluate_window(task, samples, window, (&events, &steady), scratch, findings)
    });
}

/// Sets each step to the value of its window, and counts the samples.
pub(super) fn each_value(
    task: &Task,
    samples: &Samples,
    out: &mut Column,
    findings: &mut Findings,
    mut value: impl FnMut(Window, &mut Findings) -> Option<Value>,
) {
    // The number of samples for which the histograms before each position count.
    let mut weights = vec![0; samples.histograms.len() + 1];
    for (at, histogram) in samples.histograms.iter().enumerate() {
        weights[at + 1] = weights[at] + histogram.sample_count();
    }
    each_window(task.windows, samples, |window| {
        findings.samples += (window.hi - window.lo + weights[window.hhi] - weights[window.hlo]) as u64;
        match value(window, findings) {
            Some(Value::Float(value)) => out.set(window.k, value),
            Some(Value::Histogram(histogram)) => out.set_histogram(window.k, histogram),
            None => {}
        }
    });
}

pub(super) enum Value {
    Float(f64),
    Histogram(Arc<FloatHistogram>),
}

/// The resets or changes between consecutive samples, counted from the start of the series.
#[derive(Default)]
struct Events {
    /// The timestamp of each sample, and the number of events up to it.
    counts: Vec<(i64, u32)>,
}

impl Events {
    /// Counts resets or changes over floats and histograms in order of time. A change between floats and histograms is
    /// an event too.
    fn count(task: &Task, samples: &Samples) -> Self {
        let times = &samples.timestamps;
        let histogram_times = &samples.histogram_timestamps;
        let mut counts = Vec::with_capacity(samples.len());
        let mut f = 0;
        let mut h = 0;
        let mut total = 0;
        let mut previous: Option<(bool, usize)> = None;
        while f < times.len() || h < histogram_times.len() {
            let float = h >= histogram_times.len() || (f < times.len() && times[f] < histogram_times[h]);
            let i = if float { f } else { h };
            if let Some((was_float, j)) = previous {
                let event = match (was_float, float) {
                    (true, true) => float_event(task, samples, j, i),
                    (false, false) if task.function == RangeFn::Changes => {
                        samples.histograms[i] != samples.histograms[j]
                    }
                    (false, false) => is_reset(task, samples, j, i),
                    _ => true,
                };
                total += u32::from(event);
            }
            previous = Some((float, i));
            counts.push((if float { times[i] } else { histogram_times[i] }, total));
            if float { f += 1 } else { h += 1 }
        }
        Self { counts }
    }

    /// Returns the number of events between the samples in `(start, end]`.
    fn within(&self, start: i64, end: i64) -> f64 {
        let first = self.counts.partition_point(|(t, _)| *t <= start);
        let last = self.counts.partition_point(|(t, _)| *t <= end);
        if last <= first { 0.0 } else { f64::from(self.counts[last - 1].1 - self.counts[first].1) }
    }
}

fn float_event(task: &Task, samples: &Samples, before: usize, now: usize) -> bool {
    let a = samples.values[before];
    let b = samples.values[now];
    if task.function == RangeFn::Changes {
        return a != b && !(a.is_nan() && b.is_nan());
    }
    let starts = &samples.start_timestamps;
    let restarted = task.start_timestamps
        && !starts.is_empty()
        && has_new_start((starts[before], samples.timestamps[before]), (starts[now], samples.timestamps[now]));
    b < a || restarted
}

/// Returns whether a histogram was reset, according to its buckets or start timestamp.
fn is_reset(task: &Task, samples: &Samples, before: usize, now: usize) -> bool {
    let starts = &samples.histogram_start_timestamps;
    let times = &samples.histogram_timestamps;
    let restarted = task.start_timestamps
        && !starts.is_empty()
        && has_new_start((starts[before], times[before]), (starts[now], times[now]));
    restarted || samples.histograms[now].detect_reset(&samples.histograms[before])
}

fn evaluate_window(
    task: &Task,
    samples: &Samples,
    window: Window,
    (events, steady): (&Events, &[usize]),
    scratch: &mut Vec<f64>,
    findings: &mut Findings,
) -> Option<Value> {
    let Window { k, lo, hi, hlo, hhi } = window;
    let times = &samples.timestamps[lo..hi];
    let values = &samples.values[lo..hi];
    let histogram_times = &samples.histogram_timestamps[hlo..hhi];
    let histograms = &samples.histograms[hlo..hhi];
    let mixed = lo < hi && hlo < hhi;
    let last_is_float = hhi == hlo || (hi > lo && times[hi - lo - 1] > histogram_times[hhi - hlo - 1]);
    let first_is_float = hhi == hlo || (hi > lo && times[0] < histogram_times[0]);
    let seconds = |t: i64| Value::Float(t as f64 / 1_000.0);
    let end = task.windows.end(k);
    match task.function {
        RangeFn::Rate | RangeFn::Increase | RangeFn::Delta => {
            if mixed {
                findings.mixed_types = true;
                return None;
            }
            if hlo == hhi {
                float_rate(task, samples, window, findings)
            } else {
                rate(task, samples, window, steady, findings)
            }
        }
        RangeFn::Irate | RangeFn::Idelta => last_two(task, samples, window, findings),
        RangeFn::Changes | RangeFn::Resets => Some(Value::Float(events.within(end - task.windows.range, end))),
        RangeFn::Count => Some(Value::Float((hi - lo + hhi - hlo) as f64)),
        RangeFn::Present => Some(Value::Float(1.0)),
        RangeFn::Last => Some(match last_is_float {
            true => Value::Float(values[hi - lo - 1]),
            false => Value::Histogram(Arc::clone(&histograms[hhi - hlo - 1])),
        }),
        RangeFn::First => Some(match first_is_float {
            true => Value::Float(values[0]),
            false => Value::Histogram(Arc::clone(&histograms[0])),
        }),
        RangeFn::TsOfLast => {
            Some(seconds(if last_is_float { times[hi - lo - 1] } else { histogram_times[hhi - hlo - 1] }))
        }
        RangeFn::TsOfFirst => Some(seconds(if first_is_float { times[0] } else { histogram_times[0] })),
        RangeFn::Sum | RangeFn::Avg => {
            if mixed {
                findings.mixed_types = true;
                return None;
            }
            match (task.function, lo < hi) {
                (RangeFn::Sum, true) => Some(Value::Float(float::sum(values))),
                (_, true) => Some(Value::Float(float::mean(values))),
                (RangeFn::Sum, false) => sum(histograms, findings).map(Value::Histogram),
                (_, false) => mean(histograms, findings).map(Value::Histogram),
            }
        }
        // The other functions support only floats. A window with histograms only has no result and causes no
        // annotation.
        function => {
            findings.ignored_histograms |= mixed;
            if lo == hi {
                return None;
            }
            window_value(task, function, k, times, values, scratch).map(Value::Float)
        }
    }
}

pub(super) fn sum(histograms: &[Arc<FloatHistogram>], findings: &mut Findings) -> Option<Arc<FloatHistogram>> {
    let (first, rest) = histograms.split_first()?;
    let mut sum = HistogramSum::new(first);
    let added = rest.iter().try_for_each(|histogram| sum.add(histogram));
    findings.conflicting_resets |= sum.conflicting_resets();
    findings.reconciled_aggregation |= sum.bounds_reconciled();
    combined(added.map(|()| sum.histogram()), findings)
}

fn mean(histograms: &[Arc<FloatHistogram>], findings: &mut Findings) -> Option<Arc<FloatHistogram>> {
    let (first, rest) = histograms.split_first()?;
    let mut mean = HistogramMean::new(first);
    let added = rest.iter().try_for_each(|histogram| mean.add(histogram));
    findings.conflicting_resets |= mean.conflicting_resets();
    findings.reconciled_aggregation |= mean.bounds_reconciled();
    combined(added.map(|()| mean.histogram()), findings)
}

fn combined(result: Result<FloatHistogram, HistogramError>, findings: &mut Findings) -> Option<Arc<FloatHistogram>> {
    match result {
        Ok(histogram) => Some(Arc::new(histogram)),
        Err(_) => {
            findings.mixed_schemas = true;
            None
        }
    }
}

/// Calculates the rate of a window that contains only floats, in a series that also has histograms.
fn float_rate(task: &Task, samples: &Samples, window: Window, findings: &mut Findings) -> Option<Value> {
    let lo = window.lo;
    let hi = window.hi;
    let starts = &samples.start_timestamps;
    let floats = Samples {
        timestamps: samples.timestamps[lo..hi].to_vec(),
        values: samples.values[lo..hi].to_vec(),
        start_timestamps: starts.get(lo..hi).map_or_else(Vec::new, <[i64]>::to_vec),
        ..Samples::default()
    };
    let grid = crate::exec::Grid::instant(task.windows.grid.at(window.k));
    let single = Task { windows: super::Windows { grid, ..task.windows }, ..task.clone() };
    let mut column = Column::new(farview_model::Labels::empty(), 1);
    let mut here = Findings::default();
    float::evaluate(&single, &floats, &mut super::Buffers::default(), &mut column, &mut here);
    findings.start_overlaps |= here.start_overlaps;
    column.float(0).map(Value::Float)
}

/// Returns for each histogram the first one since which all are counters with the same schema and without a reset. The rate of such a
/// window needs only its ends.
fn steady_since(task: &Task, samples: &Samples) -> Vec<usize> {
    let all = &samples.histograms;
    let mut since = 0;
    let next = |at: usize| {
        if all[at].counter_reset_hint == CounterResetHint::Gauge {
            since = at + 1;
        } else if at > since && (all[at].schema != all[at - 1].schema || is_reset(task, samples, at - 1, at)) {
            since = at;
        }
        since
    };
    (0..all.len()).map(next).collect()
}

/// Evaluates `rate`, `increase` and `delta` for histograms.
fn rate(task: &Task, samples: &Samples, window: Window, steady: &[usize], findings: &mut Findings) -> Option<Value> {
    let lo = window.hlo;
    let hi = window.hhi;
    let times = &samples.histogram_timestamps;
    let counter = task.function.is_counter();
    let starts = if task.start_timestamps && counter { &samples.histogram_start_timestamps[..] } else { &[] };
    let end = task.windows.end(window.k);
    let first_t = times[lo];
    let last_t = times[hi - 1];
    let counter_start = starts.get(lo).copied().filter(|t| *t != 0 && *t > end - task.windows.range && *t < first_t);
    if hi - lo < 2 && counter_start.is_none() {
        return None;
    }
    if !starts.is_empty() {
        findings.start_overlaps |= (lo + 1..hi).any(|i| overlaps((starts[i - 1], times[i - 1]), starts[i]));
    }
    let mut result = if counter_start.is_none() && steady.get(hi - 1).is_some_and(|since| *since <= lo) {
        let combined = samples.histograms[hi - 1].minus(&samples.histograms[lo]).ok()?;
        findings.reconciled_subtraction |= combined.bounds_reconciled;
        combined.histogram
    } else {
        difference(task, samples, lo, hi, counter_start.is_some(), findings)?
    };
    let ends = Extrapolation { end, range: task.windows.range, first_t, last_t, count: hi - lo, counter_start };
    let first = samples.histograms[lo].count;
    let mut factor = ends.factor(counter.then_some((result.count, first)));
    if task.function == RangeFn::Rate {
        factor /= task.windows.range as f64 / 1_000.0;
    }
    result.multiply_by(factor);
    Some(Value::Histogram(Arc::new(result)))
}

/// Subtracts the first histogram of a window from the last one, and adds the histograms before each reset
/// (`histogramRate` in Prometheus).
pub(super) fn difference(
    task: &Task,
    samples: &Samples,
    lo: usize,
    hi: usize,
    from_zero: bool,
    findings: &mut Findings,
) -> Option<FloatHistogram> {
    let points = &samples.histograms[lo..hi];
    let first = &points[0];
    let last = &points[points.len() - 1];
    let counter = task.function.is_counter();
    let is_gauge = |histogram: &FloatHistogram| histogram.counter_reset_hint == CounterResetHint::Gauge;
    findings.not_counter |= counter && points.iter().any(|point| is_gauge(point));
    findings.not_gauge |= !(counter || is_gauge(first) && is_gauge(last));
    // If the second sample follows a reset, the first one is irrelevant, including its bucket layout.
    let reset_at_once = counter && points.len() > 1 && is_reset(task, samples, lo, lo + 1);
    let from_empty = from_zero || reset_at_once;
    let base = if from_empty { &points[usize::from(reset_at_once && !from_zero).min(points.len() - 1)] } else { first };
    let custom = base.uses_custom_buckets();
    let mixed = last.uses_custom_buckets() != custom
        || (counter && points[1..].iter().any(|point| point.uses_custom_buckets() != custom));
    if mixed {
        findings.mixed_schemas = true;
        return None;
    }
    let inner = if counter { &points[1..] } else { &points[points.len() - 1..] };
    let schema = inner.iter().map(|point| point.schema).min().unwrap_or(last.schema).min(base.schema);
    let total = if schema < last.schema { Cow::Owned(last.reduced_to(schema)) } else { Cow::Borrowed(&**last) };
    let mut result = PlainDifference { total, failed: false };
    if !from_empty {
        findings.reconciled_subtraction |= result.combine(first, FloatHistogram::minus);
    }
    if counter {
        let skipped = usize::from(reset_at_once && !from_zero);
        for i in lo + 1 + skipped..hi {
            if is_reset(task, samples, i - 1, i) {
                findings.reconciled_addition |= result.combine(&samples.histograms[i - 1], FloatHistogram::plus);
            }
        }
    }
    if result.failed {
        findings.mixed_schemas = true;
        return None;
    }
    let mut total = result.total.into_owned();
    total.counter_reset_hint = CounterResetHint::Gauge;
    total.compact();
    Some(total)
}

struct PlainDifference<'a> {
    total: Cow<'a, FloatHistogram>,
    failed: bool,
}

type Combine = fn(&FloatHistogram, &FloatHistogram) -> Result<farview_model::histogram::Combined, HistogramError>;

impl PlainDifference<'_> {
    /// Adds or subtracts a histogram. Returns whether custom bounds had to be reconciled.
    fn combine(&mut self, other: &FloatHistogram, combine: Combine) -> bool {
        match combine(&self.total, other) {
            Ok(combined) => {
                self.total = Cow::Owned(combined.histogram);
                combined.bounds_reconciled
            }
            Err(_) => {
                self.failed = true;
                false
            }
        }
    }
}

/// Evaluates `irate` and `idelta`, which use the last two samples of any kind.
fn last_two(task: &Task, samples: &Samples, window: Window, findings: &mut Findings) -> Option<Value> {
    let Window { lo, hi, hlo, hhi, .. } = window;
    if hi - lo + hhi - hlo < 2 {
        return None;
    }
    let times = &samples.timestamps;
    let histogram_times = &samples.histogram_timestamps;
    let mut last: Vec<(i64, bool, usize)> = (lo.max(hi.saturating_sub(2))..hi).map(|i| (times[i], true, i)).collect();
    last.extend((hlo.max(hhi.saturating_sub(2))..hhi).map(|i| (histogram_times[i], false, i)));
    last.sort_unstable();
    let [(before_t, before_is_float, before), (t, is_float, now)] = last[last.len() - 2..] else { return None };
    let is_rate = task.function == RangeFn::Irate;
    let interval = (t - before_t) as f64 / 1_000.0;
    if interval == 0.0 {
        return None;
    }
    if before_is_float != is_float {
        findings.mixed_types = true;
        return None;
    }
    if is_float {
        let reset = is_rate && float_event(&Task { function: RangeFn::Resets, ..task.clone() }, samples, before, now);
        let a = samples.values[before];
        let b = samples.values[now];
        let difference = if reset { b } else { b - a };
        return Some(Value::Float(if is_rate { difference / interval } else { difference }));
    }
    let a = &samples.histograms[before];
    let b = &samples.histograms[now];
    let gauges = [a, b].iter().filter(|h| h.counter_reset_hint == CounterResetHint::Gauge).count();
    findings.not_counter |= is_rate && gauges > 0;
    findings.not_gauge |= !is_rate && gauges < 2;
    let mut result = if is_rate && is_reset(task, samples, before, now) {
        FloatHistogram::clone(b)
    } else {
        match b.minus(a) {
            Ok(combined) => {
                findings.reconciled_subtraction |= combined.bounds_reconciled;
                combined.histogram
            }
            Err(_) => {
                findings.mixed_schemas = true;
                return None;
            }
        }
    };
    result.counter_reset_hint = CounterResetHint::Gauge;
    result.compact();
    if is_rate {
        result.divide_by(interval);
    }
    Some(Value::Histogram(Arc::new(result)))
}
