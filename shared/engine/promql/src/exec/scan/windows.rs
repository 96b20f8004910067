//! Instant selectors over downsampled data.
//!
//! The sample of a window is at its end, and downsampling drops stale markers. With the rule for raw samples, a pod would appear up to a
//! window too late and stay for another one, so that sums would count it together with its successor. The spans of the windows show when a
//! series begins and ends.

use super::Instant;
use crate::exec::Column;
use crate::grid::Windows;
use farview_model::downsampled::Window;
use farview_model::{Resolution, Samples, TimeRange, is_stale_nan};
use std::sync::Arc;

/// Maximum distance between two raw samples of a series that has not ended, in ms.
const MAX_INTERVAL: i64 = Resolution::FiveMinutes.millis();

/// Returns a range with the samples of the windows before and after it.
pub(super) fn around(range: TimeRange) -> TimeRange {
    let window = Resolution::OneHour.millis();
    TimeRange::new(range.mint.saturating_sub(window), range.maxt.saturating_add(window))
}

/// Returns the last time at which the series is visible, if it ends within window `at`. `times` are those of all its samples.
fn end_within(windows: &[Window], at: usize, times: [&[i64]; 2]) -> Option<i64> {
    let Window { span, t, resolution, .. } = windows[at];
    let later = times.into_iter().filter_map(|times| times.get(times.partition_point(|time| *time <= t)).copied());
    let next = later.chain(windows.get(at + 1).map(|next| next.span.mint)).min();
    if resolution == 0 || next.is_some_and(|next| next.saturating_sub(span.maxt) <= MAX_INTERVAL) {
        return None;
    }
    // The stale marker was one scrape after the last sample.
    let intervals = windows[at.saturating_sub(1)..=at].iter().filter(|window| window.count > 1.0);
    let interval = intervals
        .map(|window| (window.span.maxt.saturating_sub(window.span.mint) as f64 / (window.count - 0.5)) as i64)
        .min();
    Some(span.maxt.saturating_add(interval.unwrap_or(MAX_INTERVAL).min(MAX_INTERVAL)))
}

/// Returns whether the series has paused before window `at`. The time of its first sample in that window is then unknown.
fn follows_pause(windows: &[Window], at: usize) -> bool {
    let Window { span, resolution, .. } = windows[at];
    let before = at.checked_sub(1).map(|before| windows[before].span.maxt);
    resolution > 0 && span.mint.rem_euclid(resolution) == 0 && before.is_some_and(|end| end < span.mint - 1)
}

/// Like [`newest`](super::newest), for samples with windows.
pub(super) fn newest(samples: &Samples, steps: Windows, what: Instant, out: &mut Column) -> u64 {
    let times = [&samples.timestamps[..], &samples.histogram_timestamps[..]];
    let windows = &samples.windows[..];
    // Returns the time, kind and index of the last sample until a time.
    let last = |t: i64| {
        let of_kind = |kind: usize| {
            times[kind].partition_point(|time| *time <= t).checked_sub(1).map(|at| (times[kind][at], kind, at))
        };
        of_kind(0).max(of_kind(1))
    };
    let mut begun = 0;
    let mut end = None;
    let mut seen = 0;
    let first =
        times.iter().filter_map(|times| times.first()).fold(windows[0].span.mint, |first, time| first.min(*time));
    let until =
        times.iter().filter_map(|times| times.last()).fold(windows[windows.len() - 1].t, |last, time| last.max(*time));
    for k in steps.steps_over([&[first, until]]) {
        let t = steps.end(k);
        if windows.get(begun).is_some_and(|window| window.span.mint <= t) {
            begun += windows[begun..].partition_point(|window| window.span.mint <= t);
            end = end_within(windows, begun - 1, times);
        }
        let current = begun.checked_sub(1).map(|at| &windows[at]);
        let newest = last(t).filter(|(time, ..)| *time > t.saturating_sub(steps.range));
        let is_later = |window: &Window| newest.is_some_and(|(time, ..)| time > window.t);
        if end.is_some_and(|end| t > end) && !current.is_some_and(is_later) {
            continue;
        }
        let own = || {
            current
                .filter(|window| window.t > t && !(t == window.span.mint && follows_pause(windows, begun - 1)))
                .and_then(|window| last(window.t).filter(|(time, ..)| *time == window.t))
        };
        // Within an hour, its own aggregate is closer than that of the previous hour, which Thanos returns.
        let is_within_hour =
            current.is_some_and(|window| window.resolution >= Resolution::OneHour.millis() && t > window.span.mint);
        match if is_within_hour { own().or(newest) } else { newest.or_else(own) } {
            None => {}
            Some((_, 0, at)) if is_stale_nan(samples.values[at]) => {}
            Some((_, 1, at)) if samples.histograms[at].is_stale() => {}
            Some((time, ..)) if what == Instant::Timestamp => {
                out.set(k, time.min(t) as f64 / 1_000.0);
                seen += 1;
            }
            Some((_, 0, at)) => {
                out.set(k, samples.values[at]);
                seen += 1;
            }
            Some((_, _, at)) => {
                out.set_histogram(k, Arc::clone(&samples.histograms[at]));
                seen += samples.histograms[at].sample_count() as u64;
            }
        }
    }
    seen
}
