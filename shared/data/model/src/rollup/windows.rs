//! The contribution of one series to the windows of a roll-up.

use super::{ALIGNMENT, MAX_GAP, WINDOW, window_of};
use crate::counter::CounterValue;
use crate::downsampled::Window;
use crate::{FloatHistogram, Samples, TimeRange, deltas};
use std::sync::Arc;

/// A longer time between two samples is a gap, unless the series is scraped that rarely. In ms.
const MIN_GAP: i64 = 2 * WINDOW;
/// A longer time between two samples is always a gap, in ms.
const MAX_STEP: i64 = 48 * MAX_GAP;
/// A counter that begins with at most this number is new. Many counters appear with their first events.
const FIRST_EVENTS: f64 = 10.0;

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

/// The growth of one series, in the order of time.
#[derive(Debug)]
pub struct Growths<V> {
    /// For [`Column::Growth`](super::Column::Growth).
    pub windows: Vec<Growth<V>>,
    /// The growth in the last windows before a border of roll-ups, if only a sample after that border shows it. The later roll-up stores it.
    pub carried: Vec<Growth<V>>,
    /// The expected growth until the next scrape of a rarely scraped series, if that is after the time that was read. No roll-up stores it.
    pub expected: Option<Growth<V>>,
    /// For [`Column::Gap`](super::Column::Gap).
    pub gaps: Vec<Growth<V>>,
    /// For [`Column::Start`](super::Column::Start).
    pub start: Option<Growth<f64>>,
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
    /// Returns the growth between all samples. No sample outside of `read` is known.
    ///
    /// As in PromQL, the first value does not count, and the growth is extrapolated by half a scrape where the series begins and ends.
    pub fn growths(&self, read: TimeRange) -> Growths<V> {
        let is_number = |value: &V| !value.is_missing() && value.count().is_finite();
        let count = self.values.iter().filter(|value| is_number(value)).count();
        let times = &self.times[..count];
        let values = &self.values[..count];
        // Usually only the last sample is a stale marker.
        if self.values[count..].iter().any(is_number) {
            let numbers =
                self.times.iter().copied().zip(self.values.iter().cloned()).filter(|(_, value)| is_number(value));
            let (times, values): (Vec<i64>, Vec<V>) = numbers.unzip();
            return Points { times: &times, values: &values, windows: self.windows }.growths(read);
        }
        let mut all = Growths {
            windows: Vec::with_capacity(count / 4),
            carried: Vec::new(),
            expected: None,
            gaps: Vec::new(),
            start: None,
        };
        if deltas::are_deltas(times, values) {
            let delta =
                |at| Some(Growth { from: times[at] - 1, to: times[at], amount: deltas::growth(times, values, at)? });
            all.windows.extend((0..count).filter_map(delta));
            return all;
        }
        let longest = self.longest_step(times);
        let mut begin = 0;
        for run in times.chunk_by(|a, b| b.saturating_sub(*a) <= longest) {
            let end = begin + run.len();
            let points = Points { times: run, values: &values[begin..end], windows: self.windows };
            points.run([begin == 0, end == count], read.maxt, &mut all);
            if begin > 0 {
                all.gaps.push(Growth { from: times[begin - 1], to: run[0], amount: self.change(begin - 1, begin) });
            } else if !points.is_new(&all.windows, longest) {
                all.start = Some(Growth { from: read.mint, to: run[0], amount: values[0].count() });
            }
            points.extrapolate_rare([begin == 0, end == count], read, &mut all);
            begin = end;
        }
        all
    }

    /// Returns the longest time between two samples that is no gap, in ms.
    fn longest_step(&self, times: &[i64]) -> i64 {
        let steps = times.array_windows().map(|[a, b]| b.saturating_sub(*a));
        if steps.clone().all(|step| step <= MIN_GAP) {
            return MIN_GAP;
        }
        let mut steps = Vec::from_iter(steps);
        let middle = (steps.len() - 1) / 2;
        let usual = *steps.select_nth_unstable(middle).1;
        let is_regular = steps.len() > 2 && usual > self.resolution();
        usual.saturating_mul(2).max(self.resolution()).clamp(MIN_GAP, if is_regular { MAX_STEP } else { MAX_GAP })
    }

    /// Returns the resolution of the downsampled data in ms, or 0.
    fn resolution(&self) -> i64 {
        self.windows.iter().map(|window| window.resolution).max().unwrap_or(0)
    }

    /// Returns whether a counter with these growths can have reached its first value within `time` ms.
    fn is_new(&self, growths: &[Growth<V>], time: i64) -> bool {
        let first = self.values[0].count();
        let total: f64 = growths.iter().map(|growth| growth.amount.count()).sum();
        let length = self.times[self.times.len() - 1].saturating_sub(self.times[0]).max(1);
        first <= total * time as f64 / length as f64 || first <= FIRST_EVENTS && first.fract() == 0.0
    }

    /// Appends the growth of numbers without a gap. The flags say whether the series begins and ends with them.
    fn run(&self, [is_first, is_last]: [bool; 2], until: i64, out: &mut Growths<V>) {
        let times = self.times;
        let certain_step = self.resolution().max(MIN_GAP);
        let mut at = 0;
        while at + 1 < times.len() {
            let from = times[at];
            let end = window_of(times[at + 1]);
            let is_distant = times[at + 1] - from > WINDOW;
            let last = if is_distant { at + 1 } else { at + times[at + 1..].iter().take_while(|t| **t <= end).count() };
            let to = times[last];
            let amount = self.change(at, last);
            let length = (to - from) as f64;
            let is_downsampled =
                |_: &f64| self.windows.last().is_some_and(|window| window.span.maxt.max(window.t) >= from);
            let interval = || self.scrape_interval().filter(is_downsampled).unwrap_or(length / (last - at) as f64);
            // A series with long intervals would seem to end at the end of each roll-up.
            let begins = is_first && at == 0;
            let finishes = is_last && last + 1 == times.len();
            let ends = (begins || finishes).then(interval).filter(|interval| *interval <= WINDOW as f64);
            if let Some(interval) = ends.filter(|_| begins) {
                let to_zero = if amount.count() > 0.0 { self.values[0].count().max(0.0) / amount.count() } else { 1.0 };
                let amount = amount.about((interval / 2.0 / length.max(interval)).min(to_zero));
                out.windows.push(Growth { from: from.saturating_sub((interval as i64 / 2).max(1)), to: from, amount });
            }
            let after = ends.filter(|_| finishes).map(|interval| {
                let goes_on = (until.saturating_sub(to) as f64) < interval * 1.1;
                let time = if goes_on { interval * 1.1 } else { interval / 2.0 };
                // A downsampled value is at the end of its window, so the growth of a whole scrape can follow it within milliseconds.
                let amount = amount.about(time / length.max(interval));
                Growth { from: to, to: to.saturating_add((time as i64).max(1)), amount }
            });
            if finishes && ends.is_none() && until.saturating_sub(to) <= to - from {
                out.expected = Some(Growth { from: to, to: to.saturating_add(to - from), amount: amount.clone() });
            }
            match is_distant {
                // Another roll-up may take a long distance for a gap. All its growth is stored where that gap would be.
                true => {
                    spread(Growth { from, to, amount }, if to - from > certain_step { window_of(to) } else { to }, out)
                }
                false => out.windows.push(Growth { from, to, amount }),
            }
            out.windows.extend(after);
            at = last;
        }
    }

    /// Appends half a scrape at the ends of a rarely scraped series, if the time that was read shows that a scrape is missing there.
    fn extrapolate_rare(&self, [is_first, is_last]: [bool; 2], read: TimeRange, out: &mut Growths<V>) {
        let times = self.times;
        let Some(last) = times.len().checked_sub(2) else { return };
        let rare_interval = |at: usize| {
            let length = times[at + 1] - times[at];
            let interval = self.scrape_interval().map_or(length, |interval| interval as i64);
            (interval > WINDOW)
                .then(|| (interval, self.change(at, at + 1), interval as f64 / 2.0 / length.max(interval) as f64))
        };
        if is_first
            && let Some((interval, amount, share)) = rare_interval(0)
            && times[0].saturating_sub(interval + interval / 10) >= read.mint
        {
            let to_zero = if amount.count() > 0.0 { self.values[0].count().max(0.0) / amount.count() } else { 1.0 };
            let share_of_time = (to_zero / share).min(1.0);
            let from = times[0] - (interval as f64 / 2.0 * share_of_time) as i64;
            spread(Growth { from, to: times[0], amount: amount.about(share.min(to_zero)) }, times[1], out);
        }
        if is_last && let Some((interval, amount, share)) = rare_interval(last) {
            let from = times[last + 1];
            let missed = from.saturating_add(interval + interval / 10);
            if missed < read.maxt {
                spread(Growth { from, to: from + interval / 2, amount: amount.about(share) }, missed, out);
            }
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

/// Divides the growth between two distant samples among the windows. It is `known` only at a later time, so the part in the windows of an earlier
/// roll-up is carried.
fn spread<V: CounterValue>(Growth { mut from, to, amount }: Growth<V>, known: i64, out: &mut Growths<V>) {
    let border = known.saturating_sub(known.rem_euclid(ALIGNMENT));
    let length = (to - from) as f64;
    while from < to {
        let end = window_of(from + 1).min(to);
        let list = if window_of(end) < border { &mut out.carried } else { &mut out.windows };
        list.push(Growth { from, to: end, amount: amount.times((end - from) as f64 / length) });
        from = end;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn growths(times: &[i64], values: &[f64], until: i64) -> Vec<Growth<f64>> {
        let all =
            Points { times, values, windows: &[] }.growths(TimeRange::new(times.first().copied().unwrap_or(0), until));
        let stored = all.carried.into_iter().map(|one| Growth { to: super::super::border_after(one.to), ..one });
        [all.windows, all.gaps, stored.collect()].concat()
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
            has_deltas: false,
        };
        let windows = [window(0, WINDOW - 1, 10.0), window(WINDOW, WINDOW + 9, 1.0)];
        let points = Points { times: &[9, WINDOW - 1, WINDOW + 9], values: &[0.0, 90.0, 100.0], windows: &windows };
        assert_eq!(by_window(points.growths(TimeRange::ALL).windows)[&(2 * WINDOW)], 10.0 + 5.0);
    }

    #[test]
    fn a_rarely_scraped_series_gets_half_a_scrape_at_both_ends() {
        for minutes in [10, 60, 120] {
            let times = [3, 4, 5, 6].map(|scrape| scrape * minutes * 60_000 + scrape);
            let all = Points { times: &times, values: &[8.0, 16.0, 24.0, 32.0], windows: &[] }.growths(TimeRange::ALL);
            let total: f64 = all.windows.iter().chain(&all.carried).map(|growth| growth.amount).sum();
            assert!(all.gaps.is_empty() && (total - 32.0).abs() < 1e-3, "{minutes}: {total}");
        }
    }

    #[test]
    fn a_gap_keeps_its_growth_and_both_of_its_ends() {
        let times = [1, 2, 3, 100, 101].map(|minute| minute * 60_000);
        let all =
            Points { times: &times, values: &[0.0, 1.0, 2.0, 502.0, 503.0], windows: &[] }.growths(TimeRange::ALL);
        assert_eq!(all.gaps, [Growth { from: times[2], to: times[3], amount: 500.0 }]);
        assert_eq!(super::super::gap_at(super::super::time_of_gap(times[2], times[3])), (WINDOW, 20 * WINDOW));
    }

    #[test]
    fn only_a_counter_that_begins_far_above_zero_may_have_had_a_gap() {
        let start = |values: [f64; 2]| {
            let points = Points { times: &[WINDOW, WINDOW + 60_000], values: &values, windows: &[] };
            points.growths(TimeRange::ALL).start.map(|start| start.amount)
        };
        let found = [[3.0, 3.0], [500.0, 1_500.0], [500.0, 501.0], [0.5, 0.501]].map(start);
        assert_eq!(found, [None, None, Some(500.0), Some(0.5)]);
    }

    #[test]
    fn a_selector_sees_the_last_sample_of_a_window_unless_it_is_stale() {
        let stale = f64::from_bits(crate::STALE_NAN_BITS);
        let mut seen = Vec::new();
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
            let mut t = 0;
            let mut total = 0.0;
            let (times, values): (Vec<i64>, Vec<f64>) = steps.into_iter().map(|(distance, growth)| {
                (t, total) = (t + distance, total + f64::from(growth));
                (t, total)
            }).unzip();
            let [end, start] = [ALIGNMENT, ALIGNMENT - super::super::MARGIN].map(|border| times.partition_point(|t| *t < border));
            let first = by_window(growths(&times[..end], &values[..end], times[end - 1]));
            let second = by_window(growths(&times[start..], &values[start..], t));
            let sum: f64 = first.range(..ALIGNMENT).chain(second.range(ALIGNMENT..)).map(|(_, amount)| amount).sum();
            prop_assert!((sum - (total - values[0])).abs() < 1e-6, "{sum}");
        }
    }
}
