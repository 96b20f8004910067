//! The contribution of one series to the windows of a roll-up.

use super::{ALIGNMENT, MAX_GAP, WINDOW, window_of};
use crate::counter::CounterValue;
use crate::downsampled::Window;
use crate::{FloatHistogram, Samples};
use std::sync::Arc;

/// The growth of a counter in the time `(from, to]`. It belongs to the window that contains `to`.
#[derive(Debug, Clone, PartialEq)]
pub struct Growth<V> {
    /// Start of the time in ms, exclusive.
    pub from: i64,
    /// End of the time in ms, inclusive.
    pub to: i64,
    /// The growth.
    pub amount: V,
}

/// The samples of one kind of a series.
#[derive(Debug)]
pub struct Points<'a, V> {
    /// The timestamps, in ms.
    pub times: &'a [i64],
    /// The values.
    pub values: &'a [V],
    /// The windows of those that are downsampled.
    pub windows: &'a [Window],
}

impl<'a> Points<'a, f64> {
    /// Returns the floats of a series.
    pub fn floats(samples: &'a Samples) -> Self {
        Self { times: &samples.timestamps, values: &samples.values, windows: &samples.windows }
    }
}

impl<'a> Points<'a, Arc<FloatHistogram>> {
    /// Returns the histograms of a series.
    pub fn histograms(samples: &'a Samples) -> Self {
        Self { times: &samples.histogram_timestamps, values: &samples.histograms, windows: &samples.windows }
    }
}

impl<V: CounterValue> Points<'_, V> {
    /// Appends the growth between all samples to `out`, in the order of time. No sample after `until` (ms) is known.
    ///
    /// As in PromQL, the first value does not count, and the growth is extrapolated by half a scrape where the series begins and ends.
    pub fn growths(&self, until: i64, out: &mut Vec<Growth<V>>) {
        let is_number = |value: &V| !value.is_missing() && value.count().is_finite();
        let count = self.values.iter().filter(|value| is_number(value)).count();
        let (times, values) = (&self.times[..count], &self.values[..count]);
        // Usually only the last sample is a stale marker.
        if self.values[count..].iter().any(is_number) {
            let numbers =
                self.times.iter().copied().zip(self.values.iter().cloned()).filter(|(_, value)| is_number(value));
            let (times, values): (Vec<i64>, Vec<V>) = numbers.unzip();
            return Points { times: &times, values: &values, windows: self.windows }.growths(until, out);
        }
        let mut begin = 0;
        for run in times.chunk_by(|a, b| b.saturating_sub(*a) <= MAX_GAP) {
            Points { times: run, values: &values[begin..begin + run.len()], windows: self.windows }.run(until, out);
            begin += run.len();
        }
    }

    /// Like [`Points::growths`], for numbers without a long gap.
    fn run(&self, until: i64, out: &mut Vec<Growth<V>>) {
        let (times, mut at) = (self.times, 0);
        while at + 1 < times.len() {
            let (from, end) = (times[at], window_of(times[at + 1]));
            let is_gap = times[at + 1] - from > WINDOW;
            let last = if is_gap { at + 1 } else { at + times[at + 1..].iter().take_while(|t| **t <= end).count() };
            let (to, amount) = (times[last], self.change(at, last));
            let length = (to - from) as f64;
            let is_downsampled =
                |_: &f64| self.windows.last().is_some_and(|window| window.span.maxt.max(window.t) >= from);
            let interval = || self.scrape_interval().filter(is_downsampled).unwrap_or(length / (last - at) as f64);
            // A series with long intervals would seem to end at the end of each roll-up.
            let ends =
                (at == 0 || last + 1 == times.len()).then(interval).filter(|interval| *interval <= WINDOW as f64);
            if let Some(interval) = ends.filter(|_| at == 0) {
                let to_zero = if amount.count() > 0.0 { self.values[0].count().max(0.0) / amount.count() } else { 1.0 };
                let amount = amount.about((interval / 2.0 / length.max(interval)).min(to_zero));
                out.push(Growth { from: from.saturating_sub((interval as i64 / 2).max(1)), to: from, amount });
            }
            let after = ends.filter(|_| last + 1 == times.len()).map(|interval| {
                let goes_on = (until.saturating_sub(to) as f64) < interval * 1.1;
                let time = if goes_on { interval * 1.1 } else { interval / 2.0 };
                // A downsampled value is at the end of its window, so the growth of a whole scrape can follow it within milliseconds.
                let amount = amount.about(time / length.max(interval));
                Growth { from: to, to: to.saturating_add((time as i64).max(1)), amount }
            });
            match is_gap {
                true => spread(Growth { from, to, amount }, out),
                false => out.push(Growth { from, to, amount }),
            }
            out.extend(after);
            at = last;
        }
    }

    /// Returns the growth from sample `first` to sample `last`, with resets.
    fn change(&self, first: usize, last: usize) -> V {
        let values = self.values;
        // A loop without a branch can be vectorized.
        if !values[first..=last].array_windows().fold(false, |any, [before, value]| any | value.is_reset(before)) {
            return values[last].minus(&values[first]);
        }
        let mut resets = (first + 1..=last).filter(|at| values[*at].is_reset(&values[at - 1])).chain([last + 1]);
        let before = values[resets.next().unwrap_or(last + 1) - 1].minus(&values[first]);
        resets.fold(before, |sum, next| values[next - 1].plus(&sum))
    }

    /// Returns the time between two raw samples of downsampled data, in ms.
    fn scrape_interval(&self) -> Option<f64> {
        let fullest =
            self.windows.iter().filter(|window| window.count > 1.0).max_by(|a, b| a.count.total_cmp(&b.count))?;
        Some(fullest.span.maxt.saturating_sub(fullest.span.mint) as f64 / fullest.count)
    }

    /// Calls `each` with the end of each window and the value that a selector sees then. `others` has the times of the samples of the other
    /// kind.
    pub fn at_ends(&self, others: &[i64], mut each: impl FnMut(i64, &V), is_stale: impl Fn(&V) -> bool) {
        let interval = self.scrape_interval().map_or(1, |interval| (interval as i64).clamp(1, WINDOW));
        let mut samples = self.spans().peekable();
        while let Some((first, last, value)) = samples.next() {
            let next = samples.peek().map(|(first, ..)| *first);
            let next = next
                .into_iter()
                .chain(others.get(others.partition_point(|t| *t <= last)).copied())
                .min()
                .unwrap_or(i64::MAX);
            // Downsampled data have no stale markers. Their series ends one scrape after its last sample.
            let is_continued = first == last || next.saturating_sub(last) <= WINDOW;
            let visible = last.saturating_add(if is_continued { WINDOW - 1 } else { interval }).min(next - 1);
            if visible >= first && !is_stale(value) {
                ends(window_of(first), visible).for_each(|end| each(end, value));
            }
        }
    }

    /// Calls `each` with each value and the end of each window in which it lies.
    pub fn within(&self, mut each: impl FnMut(i64, &V)) {
        for (first, last, value) in self.spans().filter(|(.., value)| !value.is_missing()) {
            ends(window_of(first), window_of(last)).for_each(|end| each(end, value));
        }
    }

    /// Returns each value with the first and the last time that it represents.
    fn spans(&self) -> impl Iterator<Item = (i64, i64, &V)> {
        let mut windows = self.windows.iter().peekable();
        self.times.iter().zip(self.values).map(move |(t, value)| {
            while windows.next_if(|window| window.t < *t).is_some() {}
            match windows.next_if(|window| window.t == *t).map(|window| window.span) {
                // A downsampled window includes its start, and one of a roll-up its end.
                Some(span) => (span.mint.saturating_add(1).min(span.maxt), span.maxt, value),
                None => (*t, *t, value),
            }
        })
    }
}

/// Returns the ends of windows from `first` on that are not after `last`.
fn ends(first: i64, last: i64) -> impl Iterator<Item = i64> {
    std::iter::successors(Some(first), |end| end.checked_add(WINDOW)).take_while(move |end| *end <= last)
}

/// Divides the growth between two distant samples among the windows. An earlier roll-up does not know the second sample, so its windows get
/// nothing.
fn spread<V: CounterValue>(Growth { from, to, amount }: Growth<V>, out: &mut Vec<Growth<V>>) {
    let mut from = from.max(to.saturating_sub(to.rem_euclid(ALIGNMENT) + WINDOW));
    let length = (to - from) as f64;
    while from < to {
        let end = window_of(from + 1).min(to);
        out.push(Growth { from, to: end, amount: amount.times((end - from) as f64 / length) });
        from = end;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn growths(times: &[i64], values: &[f64], until: i64) -> Vec<Growth<f64>> {
        let mut out = Vec::new();
        Points { times, values, windows: &[] }.growths(until, &mut out);
        out
    }

    fn by_window(all: Vec<Growth<f64>>) -> BTreeMap<i64, f64> {
        let mut windows = BTreeMap::new();
        all.into_iter().for_each(|growth| *windows.entry(window_of(growth.to)).or_default() += growth.amount);
        windows
    }

    #[test]
    fn resets_count_and_the_ends_get_half_a_scrape() {
        let times = [240_000, 270_000, 300_000, 330_000, 360_000, 390_000];
        let stale = f64::from_bits(crate::STALE_NAN_BITS);
        let all = growths(&times, &[1.0, 11.0, 21.0, 4.0, 8.0, stale], i64::MAX);
        // The counter cannot have grown by more than its first value before its first sample.
        assert_eq!(by_window(all), [(300_000, 1.0 + 20.0), (600_000, 8.0 + 2.0)].into());
    }

    #[test]
    fn a_downsampled_series_that_ends_just_after_a_window_gets_half_a_scrape() {
        let window = |mint, t, count| Window {
            span: crate::TimeRange::new(mint, t),
            t,
            count,
            resolution: WINDOW,
            is_uncertain: false,
        };
        let (windows, mut all) = ([window(0, WINDOW - 1, 10.0), window(WINDOW, WINDOW + 9, 1.0)], Vec::new());
        Points { times: &[9, WINDOW - 1, WINDOW + 9], values: &[0.0, 90.0, 100.0], windows: &windows }
            .growths(i64::MAX, &mut all);
        assert_eq!(by_window(all)[&(2 * WINDOW)], 10.0 + 5.0);
    }

    #[test]
    fn a_selector_sees_the_last_sample_of_a_window_unless_it_is_stale() {
        let (stale, mut seen) = (f64::from_bits(crate::STALE_NAN_BITS), Vec::new());
        let points = Points {
            times: &[1, WINDOW, WINDOW + 1, WINDOW + 2, 3 * WINDOW + 1],
            values: &[1.0, 2.0, 3.0, stale, 4.0],
            windows: &[],
        };
        points.at_ends(&[], |end, value| seen.push((end, *value)), |value| crate::is_stale_nan(*value));
        assert_eq!(seen, [(WINDOW, 2.0), (4 * WINDOW, 4.0)]);
    }

    proptest! {
        #[test]
        fn two_roll_ups_have_the_growth_of_one(steps in prop::collection::vec((WINDOW + 1..MAX_GAP, 0..100u32), 2..40)) {
            let (mut t, mut total) = (0, 0.0);
            let (times, values): (Vec<i64>, Vec<f64>) = steps.into_iter().map(|(distance, growth)| {
                (t, total) = (t + distance, total + f64::from(growth));
                (t, total)
            }).unzip();
            let [end, start] = [ALIGNMENT, ALIGNMENT - super::super::MARGIN].map(|border| times.partition_point(|t| *t < border));
            let first = by_window(growths(&times[..end], &values[..end], ALIGNMENT));
            let second = by_window(growths(&times[start..], &values[start..], i64::MAX));
            let sum: f64 = first.range(..ALIGNMENT).chain(second.range(ALIGNMENT..)).map(|(_, amount)| amount).sum();
            prop_assert!((sum - (total - values[0])).abs() < 1e-6, "{sum}");
        }
    }
}
