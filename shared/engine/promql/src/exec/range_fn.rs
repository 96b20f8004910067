//! Range functions: read the samples of one series and return one value per step.
//!
//! The samples are decoded once, and indices move over them from step to step. State is reused for the next window
//! where possible ([`float`], [`sums`]).
//! [`histogram`] handles windows with histograms, and [`extended`] handles `anchored` and
//! `smoothed`. [`downsampled`] handles samples that represent many raw ones, and [`deltas`] those of OpenTelemetry.

use super::column::Column;
use crate::annotations::{Annotations, Note, Operation};
use crate::ast::{Extension, Span};
pub(crate) use crate::grid::Windows;
use farview_model::{Samples, is_stale_nan, vectorized};
use std::sync::Arc;

mod deltas;
mod downsampled;
mod extended;
mod float;
mod histogram;
mod rate;
mod sums;
mod x_functions;

pub(crate) use extended::{instant as smoothed_instant, points as extended_points};
pub(crate) use float::quantile;
pub(crate) use x_functions::X_LOOKBACK;

/// The range functions.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum RangeFn {
    Rate,
    Increase,
    Delta,
    Irate,
    Idelta,
    Deriv,
    Changes,
    Resets,
    Sum,
    Avg,
    Min,
    Max,
    Count,
    Stddev,
    Stdvar,
    Last,
    First,
    Present,
    Mad,
    TsOfMin,
    TsOfMax,
    TsOfLast,
    TsOfFirst,
    /// The parameter is the number of seconds to predict, for each step.
    PredictLinear,
    /// The parameter is the quantile, for each step.
    Quantile,
    /// The parameters are the smoothing factor and the trend factor, for each step.
    DoubleExponentialSmoothing,
    XRate,
    XIncrease,
    XDelta,
}

impl RangeFn {
    pub(crate) fn find(name: &str) -> Option<Self> {
        Some(match name {
            "rate" => Self::Rate,
            "increase" => Self::Increase,
            "delta" => Self::Delta,
            "xrate" => Self::XRate,
            "xincrease" => Self::XIncrease,
            "xdelta" => Self::XDelta,
            "irate" => Self::Irate,
            "idelta" => Self::Idelta,
            "deriv" => Self::Deriv,
            "changes" => Self::Changes,
            "resets" => Self::Resets,
            "sum_over_time" => Self::Sum,
            "avg_over_time" => Self::Avg,
            "min_over_time" => Self::Min,
            "max_over_time" => Self::Max,
            "count_over_time" => Self::Count,
            "stddev_over_time" => Self::Stddev,
            "stdvar_over_time" => Self::Stdvar,
            "last_over_time" => Self::Last,
            "first_over_time" => Self::First,
            "present_over_time" | "absent_over_time" => Self::Present,
            "mad_over_time" => Self::Mad,
            "ts_of_min_over_time" => Self::TsOfMin,
            "ts_of_max_over_time" => Self::TsOfMax,
            "ts_of_last_over_time" => Self::TsOfLast,
            "ts_of_first_over_time" => Self::TsOfFirst,
            "predict_linear" => Self::PredictLinear,
            "quantile_over_time" => Self::Quantile,
            "double_exponential_smoothing" => Self::DoubleExponentialSmoothing,
            _ => return None,
        })
    }

    /// Returns whether the result keeps the metric name.
    pub(crate) fn keeps_name(self) -> bool {
        matches!(self, Self::Last | Self::First)
    }

    /// Returns whether the function treats the samples as a counter.
    pub(crate) fn is_counter(self) -> bool {
        matches!(self, Self::Rate | Self::Increase)
    }

    /// Returns the standard function that corresponds to a function of Thanos. Applied to anchored windows, it is used
    /// for native histograms.
    pub(crate) fn anchored(self) -> Option<Self> {
        Some(match self {
            Self::XRate => Self::Rate,
            Self::XIncrease => Self::Increase,
            Self::XDelta => Self::Delta,
            _ => return None,
        })
    }

    /// Checks whether the function supports a modifier. The error lists the functions that do.
    pub(crate) fn allows(self, extension: Extension) -> Result<(), &'static str> {
        match extension {
            Extension::None => Ok(()),
            Extension::Anchored => match self {
                Self::Rate | Self::Increase | Self::Delta | Self::Changes | Self::Resets => Ok(()),
                _ => Err("changes, delta, increase, rate, resets"),
            },
            Extension::Smoothed => match self {
                Self::Rate | Self::Increase | Self::Delta => Ok(()),
                _ => Err("delta, increase, rate"),
            },
        }
    }
}

/// The calculation that is applied to the windows of every series.
#[derive(Debug, Clone)]
pub(crate) struct Task {
    pub(crate) function: RangeFn,
    pub(crate) windows: Windows,
    /// The values of each parameter at every step.
    pub(crate) params: Vec<Arc<[f64]>>,
    /// Whether start timestamps are used to detect counter resets.
    pub(crate) start_timestamps: bool,
    pub(crate) extension: Extension,
    /// Time that extended windows look beyond their boundaries, in ms.
    pub(crate) lookback: i64,
}

impl Task {
    fn param(&self, i: usize, k: usize) -> f64 {
        self.params.get(i).map_or(f64::NAN, |values| values[k])
    }
}

/// Buffers that a worker reuses for all series of one [`Task`].
#[derive(Default)]
pub(crate) struct Buffers {
    values: Vec<f64>,
    rates: rate::Layouts,
}

/// Conditions found in the windows of one series, for statistics and annotations.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Findings {
    /// Number of samples in all windows.
    pub(crate) samples: u64,
    pub(crate) mixed_types: bool,
    pub(crate) not_counter: bool,
    pub(crate) not_gauge: bool,
    pub(crate) mixed_schemas: bool,
    pub(crate) reconciled_addition: bool,
    pub(crate) reconciled_subtraction: bool,
    pub(crate) reconciled_aggregation: bool,
    pub(crate) conflicting_resets: bool,
    pub(crate) ignored_histograms: bool,
    pub(crate) start_overlaps: bool,
    pub(crate) borders_on_gap: bool,
}

impl Findings {
    /// Adds the annotations for the conditions. `argument` is the range vector and `first` the first argument.
    pub(crate) fn annotate(&self, to: &Annotations, name: &str, argument: Span, first: Span) {
        let notes = [
            (self.mixed_types, Note::MixedTypes(name)),
            (self.not_counter, Note::NotCounter(name)),
            (self.not_gauge, Note::NotGauge(name)),
            (self.mixed_schemas, Note::MixedSchemas(name)),
            (self.reconciled_addition, Note::Reconciled(Operation::Addition)),
            (self.reconciled_subtraction, Note::Reconciled(Operation::Subtraction)),
            (self.reconciled_aggregation, Note::Reconciled(Operation::Aggregation)),
            (self.conflicting_resets, Note::ConflictingResets(Operation::Aggregation)),
            (self.start_overlaps, Note::StartOverlaps { name, times: 1 }),
        ];
        notes.into_iter().filter(|(found, _)| *found).for_each(|(_, note)| note.add(to, argument));
        if self.borders_on_gap {
            let cause = "its range begins, ends or has few samples beside a gap in downsampled data";
            to.info(argument, format!("the growth of a counter is an estimate where {cause}"));
        }
        if self.ignored_histograms {
            Note::IgnoredInRange(name).add(to, first);
        }
    }
}

/// Removes stale markers, which are not part of a window.
pub(crate) fn drop_stale(samples: &mut Samples) {
    // The series of a pod that has ended has only one marker.
    if samples.values.pop_if(|value| is_stale_nan(*value)).is_some() {
        samples.timestamps.pop();
        samples.start_timestamps.pop();
    }
    // Looking at all values can be vectorized, unlike a search that stops at the first marker.
    let has_nan = vectorized(
        #[inline(always)]
        || samples.values.iter().fold(false, |any, value| any | value.is_nan()),
    );
    if has_nan {
        let stale = positions(&samples.values, |value| is_stale_nan(*value));
        remove(&mut samples.timestamps, &stale);
        remove(&mut samples.values, &stale);
        remove(&mut samples.start_timestamps, &stale);
    }
    if samples.histograms.iter().any(|histogram| histogram.is_stale()) {
        let stale = positions(&samples.histograms, |histogram| histogram.is_stale());
        remove(&mut samples.histogram_timestamps, &stale);
        remove(&mut samples.histogram_start_timestamps, &stale);
        samples.histograms.retain(|histogram| !histogram.is_stale());
    }
}

fn positions<T>(items: &[T], is_wanted: impl Fn(&T) -> bool) -> Vec<usize> {
    (0..items.len()).filter(|at| is_wanted(&items[*at])).collect()
}

/// Removes the items at ascending positions, unless the column is empty.
fn remove<T: Copy>(items: &mut Vec<T>, positions: &[usize]) {
    let len = items.len();
    for (removed, at) in positions.iter().enumerate().take(len) {
        items.copy_within(at + 1..positions.get(removed + 1).copied().unwrap_or(len), at - removed);
    }
    items.truncate(len.saturating_sub(positions.len()));
}

/// The samples of one window: the floats `lo..hi` and the histograms `hlo..hhi` of the series.
#[derive(Debug, Clone, Copy)]
struct Window {
    k: usize,
    lo: usize,
    hi: usize,
    hlo: usize,
    hhi: usize,
}

/// A position in sorted timestamps that moves forward from step to step.
#[derive(Debug, Clone, Copy, Default)]
struct TimeCursor {
    at: usize,
    /// Distance of the last move. The next one is usually the same.
    stride: usize,
}

impl TimeCursor {
    /// Number of samples that a search skips at a time.
    const LEAP: usize = 16;

    #[inline(always)]
    fn advance(&mut self, times: &[i64], t: i64) -> usize {
        let guess = self.at + self.stride;
        let found = guess > 0 && guess < times.len() && times[guess - 1] <= t && times[guess] > t;
        if !found {
            let before = self.at;
            // A window of hours has hundreds of samples.
            while times.get(self.at + Self::LEAP).is_some_and(|time| *time <= t) {
                self.at += Self::LEAP;
            }
            while self.at < times.len() && times[self.at] <= t {
                self.at += 1;
            }
            self.stride = self.at - before;
            return self.at;
        }
        self.at = guess;
        guess
    }
}

/// Calls `each` with the step and the sample indices of every window that contains samples.
#[inline(always)]
fn each_float_window(windows: Windows, times: &[i64], mut each: impl FnMut(usize, usize, usize)) {
    let mut start = TimeCursor::default();
    let mut stop = TimeCursor::default();
    for k in windows.steps_over([times]) {
        let end = windows.end(k);
        let lo = start.advance(times, end.saturating_sub(windows.range));
        let hi = stop.advance(times, end);
        if lo < hi {
            each(k, lo, hi);
        }
    }
}

/// Calls `each` with every window that contains floats or histograms.
fn each_window(windows: Windows, samples: &Samples, mut each: impl FnMut(Window)) {
    let mut cursors = [TimeCursor::default(); 4];
    let [start, stop, histogram_start, histogram_stop] = &mut cursors;
    for k in windows.steps_over([&samples.timestamps, &samples.histogram_timestamps]) {
        let end = windows.end(k);
        let begin = end.saturating_sub(windows.range);
        let lo = start.advance(&samples.timestamps, begin);
        let hi = stop.advance(&samples.timestamps, end);
        let times = &samples.histogram_timestamps;
        let hlo = histogram_start.advance(times, begin);
        let hhi = histogram_stop.advance(times, end);
        if lo < hi || hlo < hhi {
            each(Window { k, lo, hi, hlo, hhi });
        }
    }
}

/// Calls `each` with the step and the number of samples of every window that contains samples.
pub(crate) fn samples_per_step(windows: Windows, samples: &Samples, each: &mut dyn FnMut(usize, u64)) {
    each_window(windows, samples, |window| {
        let histograms = &samples.histograms[window.hlo..window.hhi];
        let histograms: usize = histograms.iter().map(|histogram| histogram.sample_count()).sum();
        each(window.k, (window.hi - window.lo + histograms) as u64);
    });
}

/// Calls `each` with the step and the number of samples of its window that no earlier window contains.
pub(crate) fn new_samples_per_step(windows: Windows, samples: &Samples, mut each: impl FnMut(usize, u64)) {
    for times in [&samples.timestamps, &samples.histogram_timestamps].into_iter().filter(|times| !times.is_empty()) {
        let mut done = 0;
        each_float_window(windows, times, |k, lo, hi| {
            each(k, (hi - lo.max(done)) as u64);
            done = hi;
        });
    }
}

/// Evaluates a function over the windows of one series. Stale markers must have been removed.
pub(crate) fn evaluate(task: &Task, samples: &Samples, buffers: &mut Buffers, out: &mut Column) -> Findings {
    let mut findings = Findings::default();
    if let Some(function) = task.function.anchored() {
        if samples.histograms.is_empty() {
            findings.samples = x_functions::evaluate(task, samples, out);
        } else {
            let task = Task { function, extension: Extension::Anchored, ..task.clone() };
            extended::evaluate(&task, samples, out, &mut findings);
        }
    } else if task.extension != Extension::None {
        extended::evaluate(task, samples, out, &mut findings);
    } else if deltas::applies(task.function, samples) {
        deltas::evaluate(task, samples, out, &mut findings);
    } else if let Some(scrapes) = downsampled::rare_scrapes(task.function, samples) {
        float::evaluate(task, &scrapes, buffers, out, &mut findings);
    } else if !samples.windows.is_empty() && downsampled::is_weighted(task.function) {
        downsampled::evaluate(task, samples, out, &mut findings);
    } else if samples.histograms.is_empty() {
        float::evaluate(task, samples, buffers, out, &mut findings);
    } else {
        histogram::evaluate(task, samples, &mut buffers.values, out, &mut findings);
    }
    findings
}

/// Returns whether a counter restarted between two samples, each given as `(start, t)`. This is the case if the later
/// sample has a start timestamp after the earlier sample, or equal to it if the earlier sample had a valid start
/// timestamp of its own. A start timestamp of 0 is unknown, and one that is not before its sample is invalid.
fn has_new_start((previous_start, previous_t): (i64, i64), (start, t): (i64, i64)) -> bool {
    let continues = previous_start == 0 || previous_start >= previous_t;
    start != 0 && start < t && (start > previous_t || (start == previous_t && !continues))
}

/// Returns whether the start timestamp of a sample is before the previous sample although that one has a different
/// start timestamp.
fn overlaps((previous_start, previous_t): (i64, i64), start: i64) -> bool {
    start != 0 && start < previous_t && start != previous_start
}

/// The input for extrapolating a difference to the boundaries of its window (`extrapolatedRate` in Prometheus'
/// `promql/functions.go`).
#[derive(Debug, Clone, Copy)]
struct Extrapolation {
    /// Last millisecond and length of the window, in ms.
    end: i64,
    range: i64,
    first_t: i64,
    last_t: i64,
    /// Number of samples in the window.
    count: usize,
    /// The start timestamp of the counter if it is in the window before the first sample. The counter was zero at that
    /// time.
    counter_start: Option<i64>,
}

/// The time that an extrapolated difference covers, in seconds.
#[derive(Debug, Clone, Copy, Default)]
struct Covered {
    /// From the first sample to the last.
    sampled: f64,
    /// Extrapolated time before the first and after the last sample.
    to_start: f64,
    to_end: f64,
}

impl Extrapolation {
    /// Returns the factor by which the difference must be multiplied. For counters, `counter` contains the difference
    /// and the first value.
    #[inline(always)]
    fn factor(self, counter: Option<(f64, f64)>) -> f64 {
        let covered = self.covered();
        match counter {
            Some((result, first)) if self.counter_start.is_none() => covered.not_below_zero(result, first).factor(),
            _ => covered.factor(),
        }
    }

    #[inline(always)]
    fn covered(self) -> Covered {
        let seconds = |millis: i64| millis as f64 / 1_000.0;
        let mut to_start = seconds(self.first_t - (self.end - self.range));
        let mut to_end = seconds(self.end - self.last_t);
        let mut sampled = seconds(self.last_t - self.first_t);
        let average = if self.count > 1 { sampled / (self.count - 1) as f64 } else { 0.0 };
        if let Some(counter_start) = self.counter_start {
            sampled = seconds(self.last_t - counter_start);
            to_start = 0.0;
        } else if to_start >= average * 1.1 {
            to_start = average / 2.0;
        }
        if to_end >= average * 1.1 {
            to_end = average / 2.0;
        }
        Covered { sampled, to_start, to_end }
    }
}

impl Covered {
    /// Limits the extrapolation before the first sample, because a counter cannot have been negative.
    #[inline(always)]
    fn not_below_zero(mut self, result: f64, first: f64) -> Self {
        if result > 0.0 && first >= 0.0 {
            let to_zero = self.sampled * (first / result);
            if to_zero < self.to_start {
                self.to_start = to_zero;
            }
        }
        self
    }

    /// Returns whether the counter was certainly above zero at the start of the window. This needs no division.
    #[inline(always)]
    fn is_far_from_zero(self, result: f64, first: f64) -> bool {
        first * self.sampled > self.to_start * result * 1.001
    }

    #[inline(always)]
    fn factor(self) -> f64 {
        (self.sampled + self.to_start + self.to_end) / self.sampled
    }
}
