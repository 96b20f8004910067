//! Range functions that depend on the number and the times of the raw samples that a downsampled sample represents.

use super::histogram::{self, Value};
use super::{Covered, Findings, RangeFn, Task};
use crate::exec::column::Column;
use farview_model::downsampled::{Window, whole_windows};
use farview_model::sum::Sum;
use farview_model::{FloatHistogram, Samples, TimeRange};
use std::ops::Range;
use std::sync::Arc;

/// Number of windows in a range from which on the totals at its ends are always interpolated. The total of a window is up to one scrape older
/// than its end, which matters in shorter ranges.
const LONG_RANGE: i64 = 6;
/// Number of windows on each side of one that may show the scrape interval.
const INTERVAL_FROM: usize = 8;
/// With fewer raw samples in a range, their unknown times around a gap change the extrapolation by much.
const FEW_SAMPLES: f64 = 50.0;
/// A longer mean distance between samples is more likely a gap than a scrape interval, in seconds.
const MAX_INTERVAL: f64 = 120.0;

/// Returns whether this module evaluates a function. The others treat downsampled samples like raw ones.
pub(super) fn is_weighted(function: RangeFn) -> bool {
    use RangeFn::{Avg, Count, Delta, Deriv, Increase, PredictLinear, Rate};
    matches!(function, Count | Avg | Rate | Increase | Delta | Deriv | PredictLinear)
}

/// The raw samples that one sample represents.
#[derive(Debug, Clone, Copy)]
struct Weight {
    span: TimeRange,
    count: f64,
    /// Number of raw samples in the series up to the end of `span`.
    total: f64,
    /// Like `count`, with a first raw sample that is also a sample of its own.
    scrapes: f64,
    /// The resolution in ms; 0 for a raw sample.
    resolution: i64,
}

impl Weight {
    /// Returns the scrape interval in seconds, if `span` ends with its window and not at a raw sample.
    fn interval(&self) -> Option<f64> {
        let is_closed = self.resolution > 0 && whole_windows(self.span, self.resolution).maxt == self.span.maxt;
        is_closed.then(|| seconds(0, self.resolution) / self.scrapes)
    }

    /// Returns whether `span` begins with its window, and not at a raw sample.
    fn has_unknown_start(&self) -> bool {
        self.resolution > 0 && whole_windows(self.span, self.resolution).mint == self.span.mint
    }

    /// Returns the time that an average belongs to, in seconds after `origin` (ms).
    fn middle(&self, origin: i64) -> f64 {
        (seconds(origin, self.span.mint) + seconds(origin, self.span.maxt)) / 2.0
    }
}

fn seconds(from: i64, to: i64) -> f64 {
    to.saturating_sub(from) as f64 / 1_000.0
}

fn weights(times: &[i64], windows: &[Window], is_counter: bool) -> Vec<Weight> {
    let mut windows = windows.iter().peekable();
    let mut total = 0.0;
    let mut before = None;
    let weight = |t: &i64| {
        while windows.next_if(|window| window.t < *t).is_some() {}
        let window = windows.next_if(|window| window.t == *t);
        let (span, scrapes) = window.map_or((TimeRange::new(*t, *t), 1.0), |window| (window.span, window.count));
        // The first raw value of a counter chunk is a sample of its own.
        let count = scrapes - f64::from(before.replace(*t) == Some(span.mint) && is_counter);
        total += count;
        Weight { span, count, total, scrapes, resolution: window.map_or(0, |window| window.resolution) }
    };
    times.iter().map(weight).collect()
}

/// Returns the samples of a counter that is scraped less often than every second window. A window then is one scrape, and says nothing about the
/// scrape interval.
pub(super) fn rare_scrapes(function: RangeFn, samples: &Samples) -> Option<Samples> {
    let is_rare = |[a, b]: &[Window; 2]| a.count <= 1.0 && b.count <= 1.0 && b.t - a.t > a.resolution;
    if samples.windows.len() < 2
        || !matches!(function, RangeFn::Rate | RangeFn::Increase)
        || !samples.histograms.is_empty()
        || !samples.windows.array_windows().all(is_rare)
    {
        return None;
    }
    let mut scrapes = Samples::default();
    for (at, weight) in weights(&samples.timestamps, &samples.windows, true).into_iter().enumerate() {
        // The first scrape of a chunk has two samples. The one at the end of its window has the usual distance to the next.
        if weight.count == 0.0 {
            scrapes.timestamps.pop();
            scrapes.values.pop();
        }
        scrapes.push(samples.timestamps[at], samples.values[at]);
    }
    Some(scrapes)
}

/// Returns the number of raw samples.
fn count(weights: &[Weight]) -> f64 {
    weights.first().zip(weights.last()).map_or(0.0, |(first, last)| last.total - first.total + first.count)
}

/// Returns whether the series has had no samples for at least a window before that of sample `at`.
fn follows_gap(all: &[Weight], at: usize) -> bool {
    let pair = at.checked_sub(1).and_then(|before| all.get(before..=at));
    pair.is_some_and(|pair| {
        let resolution = pair[0].resolution.max(pair[1].resolution);
        resolution > 0 && pair[1].span.mint.saturating_sub(pair[0].span.maxt) > resolution
    })
}

/// Returns whether the windows beside the sample `at` have a gap between them, or together lack a quarter of the samples of a window.
fn lacks_samples_around(all: &[Weight], at: usize) -> bool {
    let around = |distance: usize| all.iter().take(at + distance + 1).skip(at.saturating_sub(distance));
    let windows = |distance| around(distance).filter(|one| one.resolution == all[at].resolution);
    let length = |one: &Weight| seconds(one.span.mint, one.span.maxt);
    let intervals = windows(INTERVAL_FROM).filter(|one| one.scrapes > 1.0).map(|one| length(one) / (one.scrapes - 1.0));
    let interval = intervals.fold(f64::INFINITY, f64::min);
    let lacking: f64 = windows(1).map(|one| (length(one) - one.scrapes * interval).max(0.0)).sum();
    follows_gap(all, at)
        || follows_gap(all, at + 1)
        || lacking >= seconds(0, all[at].resolution) / 4.0
        || are_all_incomplete(windows(INTERVAL_FROM), interval)
}

/// Returns whether windows do not confirm the shortest scrape `interval` that one of them shows, in seconds. That one may lack scrapes too.
fn are_all_incomplete<'a>(windows: impl Iterator<Item = &'a Weight> + Clone, interval: f64) -> bool {
    let with_distances = windows.filter(|one| one.scrapes > 1.0);
    let is_complete = |one: &&Weight| (one.scrapes + 1.0) * interval >= 0.95 * seconds(one.span.mint, one.span.maxt);
    let needed = if interval > MAX_INTERVAL { 3 } else { 2 };
    with_distances.clone().count() > 1 && with_distances.filter(is_complete).count() < needed
}

/// Returns whether a range with these samples begins in a gap, so that the growth within its first window is unknown, or most of the time in which it has
/// grown. A chunk begins with a raw sample.
fn begins_in_gap(all: &[Weight], within: &Range<usize>) -> bool {
    let own = &all[within.clone()];
    let is_brief = matches!(own, [first, .., last] if last.span.maxt - first.span.maxt < first.resolution);
    own.first().is_some_and(Weight::has_unknown_start)
        && (within.start == 0 || follows_gap(all, within.start))
        && (is_brief || own.iter().any(|weight| weight.scrapes > 1.0))
}

/// Returns whether a range has few samples, and a gap between two of its windows or within one.
fn is_sparse(all: &[Weight], within: &Range<usize>) -> bool {
    let has_gap = |one: &Weight| seconds(one.span.mint, one.span.maxt) / one.scrapes > MAX_INTERVAL;
    let with_previous = &all[within.start.saturating_sub(1)..within.end];
    count(&all[within.clone()]) < FEW_SAMPLES
        && (with_previous.iter().any(has_gap) || within.clone().skip(1).any(|at| follows_gap(all, at)))
}

/// Returns whether an end of the range of step `k` is in or beside a gap, or the range has few samples around one. The times and values of the samples in these windows are unknown, and
/// decide whether the range has the growth across that gap.
fn borders_on_gap(task: &Task, k: usize, all: &[Weight], within: Range<usize>) -> bool {
    let end = task.windows.end(k);
    let start = end.saturating_sub(task.windows.range);
    // The samples after the range are not read.
    let precedes_gap = |at: usize| at + 1 == all.len() && end.saturating_sub(all[at].span.maxt) > all[at].resolution;
    let is_uncertain = |at: usize, t: i64| {
        let is_cut = all.get(at).is_some_and(|own| own.resolution > 0 && own.span.mint <= t);
        is_cut && (lacks_samples_around(all, at) || precedes_gap(at) && all[at].interval().is_some())
    };
    !within.is_empty()
        && (is_sparse(all, &within)
            || begins_in_gap(all, &within)
            || is_uncertain(within.start, start)
            || is_uncertain(within.end, end))
}

/// Estimates the time of the first sample in the window `at` after a gap, from the scrape interval in the windows around it. In ms.
fn end_of_gap(all: &[Weight], at: usize) -> i64 {
    let own = all[at];
    let around = all[at.saturating_sub(2)..].iter().take(4);
    let interval = around.filter_map(Weight::interval).reduce(f64::min).unwrap_or(f64::INFINITY);
    own.span.mint.max(own.span.maxt.saturating_sub(((own.scrapes - 0.5) * interval * 1_000.0) as i64))
}

/// Evaluates a function for which [`is_weighted`] is true.
pub(super) fn evaluate(task: &Task, samples: &Samples, out: &mut Column, findings: &mut Findings) {
    let floats = weights(&samples.timestamps, &samples.windows, task.function.is_counter());
    let histograms = weights(&samples.histogram_timestamps, &samples.windows, task.function.is_counter());
    // Counters are totals, unless Thanos' deduplication has mixed them with raw samples.
    let falls = |i: &usize| task.function.is_counter() && samples.values[*i] < samples.values[*i - 1];
    let resets: Vec<usize> = (1..floats.len()).filter(falls).collect();
    histogram::each_value(task, samples, out, findings, |super::Window { k, lo, hi, hlo, hhi }, findings| {
        let weights = &floats[lo..hi];
        let values = &samples.values[lo..hi];
        let is_mixed = lo < hi && hlo < hhi;
        findings.borders_on_gap |= task.function.is_counter()
            && (borders_on_gap(task, k, &floats, lo..hi) || borders_on_gap(task, k, &histograms, hlo..hhi));
        let value = match task.function {
            RangeFn::Count => count(weights) + count(&histograms[hlo..hhi]),
            RangeFn::Deriv | RangeFn::PredictLinear => {
                findings.ignored_histograms |= is_mixed;
                let (slope, intercept) = regression(weights, values, task.windows.grid.at(k))?;
                if task.function == RangeFn::Deriv { slope } else { slope * task.param(0, k) + intercept }
            }
            _ if is_mixed => {
                findings.mixed_types = true;
                return None;
            }
            _ if lo == hi => {
                let count = |at: usize| samples.histograms[at].count;
                if let Some((used, growth)) = interpolated(task, k, &histograms, hlo..hhi, count) {
                    let mut change = histogram::difference(task, samples, used.start, used.end, false, findings)?;
                    change.multiply_by(if change.count > 0.0 { growth / change.count } else { 0.0 });
                    return Some(Value::Histogram(Arc::new(change)));
                }
                return of_histograms(task, k, samples, hlo..hhi, &histograms[hlo..hhi], findings)
                    .map(Value::Histogram);
            }
            RangeFn::Avg => mean(weights, |i| values[i]),
            _ if resets.is_empty()
                && let Some((_, growth)) = interpolated(task, k, &floats, lo..hi, |at| samples.values[at]) =>
            {
                growth
            }
            _ => {
                let resets = resets[resets.partition_point(|i| *i <= lo)..].iter().take_while(|i| **i < hi);
                let change = resets.fold(values[values.len() - 1] - values[0], |sum, i| sum + samples.values[*i - 1]);
                change * factor(task, k, weights, &samples.windows, (change, values[0]))?
            }
        };
        Some(Value::Float(value))
    });
}

/// Returns `rate` or `increase` of a total whose windows reach over the ends of the range, with the samples that it depends on.
///
/// The total is interpolated at these ends. Extrapolating the windows within the range would miss the growth of a series that has few of
/// them, and any change of the rate in the first window. Returns `None` for a short range of a series that exists throughout.
fn interpolated(
    task: &Task,
    k: usize,
    all: &[Weight],
    within: Range<usize>,
    total: impl Fn(usize) -> f64,
) -> Option<(Range<usize>, f64)> {
    let end = task.windows.end(k);
    let start = end.saturating_sub(task.windows.range);
    let time = |at: usize| all[at].span.maxt;
    // Returns the total at `t`, if the window of sample `at` has begun by then.
    let total_at = |t: i64, at: usize| {
        let before = at.checked_sub(1).filter(|_| all.get(at).is_some_and(|own| own.span.mint <= t))?;
        let begin = match follows_gap(all, at) {
            true if t < end_of_gap(all, at) => t,
            // The first sample after a gap has the growth across it.
            true => time(before),
            false => time(before).max(all[at].span.mint.saturating_sub(1)),
        };
        Some(
            total(before)
                + (total(at) - total(before)) * (seconds(begin, t) / seconds(begin, time(at))).clamp(0.0, 1.0),
        )
    };
    let from = total_at(start, within.start);
    let to = total_at(end, within.end);
    if !task.function.is_counter() || within.is_empty() || from.is_none() && to.is_none() {
        return None;
    }
    let first = within.start;
    let last = within.end - 1;
    // The total before a gap is outside of the range, and so is the growth across that gap.
    if from.is_some() && all[first].span.mint.saturating_sub(time(first - 1)) > all[first].resolution.max(1)
        || begins_in_gap(all, &within)
    {
        return None;
    }
    let used = first - usize::from(from.is_some())..within.end + usize::from(to.is_some());
    let interval =
        seconds(time(used.start), time(used.end - 1)) / (all[used.end - 1].total - all[used.start].total).max(1.0);
    let before = if from.is_some() { 0.0 } else { seconds(start, time(first)) };
    let after = if to.is_some() { 0.0 } else { seconds(time(last), end) };
    let exists_throughout = before + after < interval * 1.1;
    let resolution = from.map_or(0, |_| all[first].resolution).max(to.map_or(0, |_| all[within.end].resolution));
    if exists_throughout && task.windows.range < resolution.saturating_mul(LONG_RANGE) {
        return None;
    }
    let from = from.unwrap_or_else(|| total(first));
    let to = to.unwrap_or_else(|| total(last));
    let beyond = |distance: f64| if exists_throughout { distance } else { distance.min(interval / 2.0) };
    let inside = seconds(start, end) - before - after;
    // The last seconds of a series can have the growth of a whole scrape.
    let sampled = if exists_throughout || inside <= 0.0 { inside } else { inside.max(interval) };
    let covered = Covered { sampled, to_start: beyond(before), to_end: beyond(after) };
    let growth = (to - from) * covered.not_below_zero(to - from, from).factor();
    let growth = if task.function == RangeFn::Rate { growth / seconds(start, end) } else { growth };
    (growth.is_finite() && growth >= 0.0).then_some((used, growth))
}

/// Returns the average or the extrapolated difference of the histograms `at`.
fn of_histograms(
    task: &Task,
    k: usize,
    samples: &Samples,
    at: Range<usize>,
    weights: &[Weight],
    findings: &mut Findings,
) -> Option<Arc<FloatHistogram>> {
    let times = |histogram: &FloatHistogram, factor: f64| {
        let mut product = histogram.clone();
        product.multiply_by(factor);
        Arc::new(product)
    };
    let all = &samples.histograms[at.clone()];
    if task.function == RangeFn::Avg {
        let shares = all.iter().zip(weights).map(|(histogram, weight)| times(histogram, weight.count / count(weights)));
        return histogram::sum(&shares.collect::<Vec<_>>(), findings);
    }
    let change = histogram::difference(task, samples, at.start, at.end, false, findings)?;
    Some(times(&change, factor(task, k, weights, &samples.windows, (change.count, all[0].count))?))
}

fn mean(weights: &[Weight], value: impl Fn(usize) -> f64) -> f64 {
    let mut sum = Sum::default();
    weights.iter().enumerate().for_each(|(i, weight)| sum.add(value(i) * weight.count));
    sum.value() / count(weights)
}

/// Calculates a weighted linear regression. Returns the slope per second and the value at `origin` (ms).
fn regression(weights: &[Weight], values: &[f64], origin: i64) -> Option<(f64, f64)> {
    let [first, _, ..] = values else { return None };
    let x = mean(weights, |i| weights[i].middle(origin));
    let y = mean(weights, |i| values[i] - first);
    let dx = |i: usize| weights[i].middle(origin) - x;
    let slope = mean(weights, |i| dx(i) * (values[i] - first - y)) / mean(weights, |i| dx(i) * dx(i));
    Some((slope, first + y - slope * x))
}

/// Returns the seconds between the scrapes of two totals. A total at the end of a window was scraped up to one interval earlier. This
/// matters if the other total has the time of its scrape. `intervals` are those of the two windows, if they are known.
fn between_scrapes(first: &Weight, last: &Weight, intervals: [Option<f64>; 2]) -> f64 {
    let sampled = seconds(first.span.maxt, last.span.maxt);
    let (interval, least) = match intervals {
        [Some(interval), _] if last.interval().is_none() => (interval, sampled),
        [_, Some(interval)] if first.interval().is_none() => (interval, sampled - interval),
        _ => return sampled,
    };
    let regular = (last.total - first.total) * interval;
    if regular > 0.0 && (least..=least + interval).contains(&regular) { regular } else { sampled }
}

/// Returns the factor that extrapolates the change from the first sample to the last one, or `None` for a single sample.
///
/// The series exists throughout its windows. Beyond them, the rule for raw samples applies, with their mean distance.
fn factor(
    task: &Task,
    k: usize,
    weights: &[Weight],
    windows: &[Window],
    (change, first_value): (f64, f64),
) -> Option<f64> {
    let [first, .., last] = weights else { return None };
    let end = task.windows.end(k);
    let start = end.saturating_sub(task.windows.range);
    let sampled = seconds(first.span.maxt, last.span.maxt);
    let before = seconds(start, first.span.mint);
    let starts_in_gap = first.has_unknown_start() && before > 0.0;
    let next = windows.get(windows.partition_point(|window| window.t <= end));
    let after = seconds(last.span.maxt, end);
    let ends_in_gap = after > 0.0 && next.is_none_or(|next| next.span.mint > end);
    // A window beside a gap lacks scrapes, so it does not show the scrape interval.
    let intervals = [first.interval().filter(|_| !starts_in_gap), last.interval().filter(|_| !ends_in_gap)];
    let scraped = between_scrapes(first, last, intervals);
    let interval = scraped / (last.total - first.total).max(1.0);
    let beyond = |distance: f64| if distance < interval * 1.1 { distance } else { interval / 2.0 };
    // A single scrape after a long gap is the start of the series, and has no growth in its window.
    let is_first_scrape =
        starts_in_gap && first.scrapes <= 1.0 && before >= interval * 1.1 && task.function.is_counter();
    let to_start = beyond(before) + if is_first_scrape { 0.0 } else { seconds(first.span.mint, first.span.maxt) };
    let to_end = if ends_in_gap { beyond(after) } else { after };
    let covered = Covered { sampled, to_start, to_end };
    let factor = match task.function {
        RangeFn::Delta => (to_start + sampled + to_end) / (last.middle(end) - first.middle(end)),
        _ => covered.not_below_zero(change, first_value).factor() * sampled / scraped,
    };
    let factor = if task.function == RangeFn::Rate { factor / seconds(start, end) } else { factor };
    factor.is_finite().then_some(factor)
}
