//! The samples that a Prometheus replica stores.

use crate::random::Use;
use crate::{Mesh, Pod, Value};
use farview_model::{FloatHistogram, Labels, METRIC_NAME, STALE_NAN_BITS, Series, TimeRange};
use std::sync::Arc;

/// One scrape in this many is late, by up to [`MAX_DELAY`] ms.
const LATE_ONE_IN: u64 = 20;
const MAX_DELAY: i64 = 7;

impl Mesh {
    /// Returns the series of a replica with their samples in `range`, in ms. They are in the order of their pods, not of their labels.
    ///
    /// Replicas are numbered from 0. They scrape the same counters at different times.
    pub fn series(&self, replica: usize, range: TimeRange) -> impl Iterator<Item = Series> + use<> {
        let mesh = *self;
        self.scraped_pods(range)
            .into_iter()
            .flat_map(move |pod| mesh.series_of(&pod, &pod.stored_series(), replica, range))
    }

    /// Returns the pods that can have a sample or a stale marker in `range`.
    pub(crate) fn scraped_pods(&self, range: TimeRange) -> Vec<Pod> {
        self.pods(TimeRange::new(range.mint - self.interval - MAX_DELAY, range.maxt))
    }

    /// Returns the series of one pod. `labels` is the result of [`Pod::stored_series`].
    pub(crate) fn series_of(&self, pod: &Pod, labels: &[Labels], replica: usize, range: TimeRange) -> Vec<Series> {
        let mut all: Vec<Series> =
            labels.iter().map(|labels| Series { labels: labels.clone(), ..Series::default() }).collect();
        let up = all.len() - 1;
        for (t, shown) in self.scrapes(pod, replica, range) {
            let mut add = |index: usize, value: Value| {
                let series = &mut all[index];
                let has_ended = shown != t;
                match value {
                    Value::Float(value) => {
                        series.timestamps.push(t);
                        series.values.push(if has_ended { f64::from_bits(STALE_NAN_BITS) } else { value });
                    }
                    Value::Histogram(value) => {
                        series.histograms.push((t, Arc::new(if has_ended { FloatHistogram::stale() } else { value })));
                    }
                }
            };
            pod.values(shown, &mut add);
            add(up, Value::Float(1.0));
        }
        all.retain(|series| !series.timestamps.is_empty() || !series.histograms.is_empty());
        all
    }

    /// Returns the time of each scrape in `range`, and the time at which its series were read. The two differ for stale markers, which end
    /// the series of the last successful scrape.
    fn scrapes(&self, pod: &Pod, replica: usize, range: TimeRange) -> impl Iterator<Item = (i64, i64)> {
        let interval = self.interval;
        // The second replica scrapes half an interval after the first one, and the third a quarter.
        let shift = if replica == 0 { 0 } else { interval >> replica.min(32) };
        let offset = (pod.random.of(Use::Offset).0 % interval as u64) as i64 + shift;
        let random = pod.random.of(Use::Scrape).at(replica as i64);
        let time = move |number: i64| {
            let bits = random.at(number).0;
            let delay = if bits.is_multiple_of(LATE_ONE_IN) { MAX_DELAY - (bits >> 32) as i64 % 5 } else { 0 };
            number * interval + offset + delay
        };
        let missed_one_in = self.missed_one_in;
        let succeeds =
            move |number: i64| missed_one_in == 0 || !(random.at(number).0 >> 16).is_multiple_of(missed_one_in);
        let number_at = move |t: i64| (t - offset).div_euclid(interval);
        let first = number_at(pod.life.mint) + 1;
        let end = number_at(pod.life.maxt - MAX_DELAY) + 1;
        let numbers = first.max(number_at(range.mint) - 1)..end.min(number_at(range.maxt) + 1);
        let samples = numbers.filter(move |number| succeeds(*number)).map(move |number| (time(number), time(number)));
        let marker = (first..end).rev().find(|number| succeeds(*number)).map(|last| (time(end), time(last)));
        samples.chain(marker).filter(move |(t, _)| range.contains(*t))
    }
}

impl Pod {
    /// Returns the labels of [`Pod::series`] as Prometheus stores them, followed by those of `up`.
    pub(crate) fn stored_series(&self) -> Vec<Labels> {
        let target = self.target_labels();
        let up = Labels::from_pairs([(METRIC_NAME, "up")]);
        self.series().iter().chain([&up]).map(|labels| labels.with(&target)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DAY, DURATION, HOUR, MEMORY, REQUESTS};
    use farview_model::is_stale_nan;
    use std::collections::BTreeMap;

    /// Six hours during an incident.
    const RANGE: TimeRange = TimeRange::new(12 * DAY + 8 * HOUR, 12 * DAY + 14 * HOUR - 1);

    fn floats(all: impl Iterator<Item = Series>) -> BTreeMap<Labels, Vec<(i64, u64)>> {
        let mut joined: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for Series { labels, timestamps, values, .. } in all {
            joined.entry(labels).or_default().extend(timestamps.into_iter().zip(values.into_iter().map(f64::to_bits)));
        }
        joined
    }

    #[test]
    fn samples_do_not_depend_on_the_requested_range() {
        let starts = (RANGE.mint..=RANGE.maxt).step_by(1_000_003);
        let parts =
            starts.flat_map(|mint| Mesh::SMALL.series(1, TimeRange::new(mint, RANGE.maxt.min(mint + 1_000_002))));
        assert!(floats(parts) == floats(Mesh::SMALL.series(1, RANGE)));
    }

    #[test]
    fn series_have_the_shape_of_a_mesh() {
        let all: Vec<Series> = Mesh::SMALL.series(0, RANGE).collect();
        let labels = |name: &str| all.iter().find(|series| series.labels.metric_name() == name).unwrap().labels.len();
        assert_eq!([REQUESTS, DURATION, &format!("{DURATION}_bucket"), MEMORY].map(labels), [30, 30, 31, 7]);
        let mut ended = 0;
        let mut gaps = BTreeMap::new();
        for series in all.iter().filter(|series| series.histograms.is_empty()) {
            let (last, others) = series.values.split_last().unwrap();
            assert!(is_stale_nan(*last) || series.timestamps[others.len()] > RANGE.maxt - 60_000, "{}", series.labels);
            assert!(series.labels.metric_name() == MEMORY || others.is_sorted(), "{}", series.labels);
            ended += usize::from(is_stale_nan(*last));
            series.timestamps.windows(2).for_each(|pair| *gaps.entry(pair[1] - pair[0]).or_insert(0) += 1);
        }
        assert!(ended > all.len() / 2, "{ended} of {}", all.len());
        assert!(gaps[&15_000] > 10 * (gaps[&15_005] + gaps[&30_000]), "{gaps:?}");
    }

    #[test]
    fn counters_have_the_true_counts_except_for_the_last_seconds_of_pods() {
        let mesh = Mesh { missed_one_in: 0, ..Mesh::SMALL };
        let mut seen = 0.0;
        for series in mesh.series(0, RANGE).filter(|series| series.labels.metric_name() == REQUESTS) {
            let mut values = series.values.iter().filter(|value| !value.is_nan());
            let before = if series.timestamps[0] < RANGE.mint + mesh.interval { values.next() } else { None };
            seen += values.next_back().map_or(0.0, |last| last - before.unwrap_or(&0.0));
        }
        let truth: crate::Requests = (0..3).map(|workload| mesh.requests(workload, RANGE.mint, RANGE.maxt)).sum();
        let share = seen / (truth.good + truth.failed) as f64;
        assert!((0.99..=1.0).contains(&share), "{share}");
    }
}
