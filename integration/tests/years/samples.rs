//! The generated samples, and sets of them.
//!
//! A series has twelve samples an hour, with the values 16⁰ to 16¹¹. Each hexadecimal digit of the sum over an hour therefore tells how often one sample
//! was counted, even in downsampled data.

use crate::{HOUR, MINUTE};
use farview_model::{Labels, STALE_NAN_BITS, Samples, Series, TimeRange};
use farview_series::{AggrChunk, ChunkSeries};
use farview_workload::Mesh;
use std::collections::{BTreeMap, BTreeSet};

/// Time between two samples of a series, ms.
pub(crate) const INTERVAL: i64 = 5 * MINUTE;
pub(crate) const PER_HOUR: u32 = (HOUR / INTERVAL) as u32;
/// Names of the metrics of each server. Samples of the first one can arrive late. The second one has a series for each of the [`Pods`].
pub(crate) const NAMES: [&str; 2] = ["pushed", "scraped"];
/// Earliest time of any sample: 2015-01-01.
pub(crate) const EPOCH: i64 = 1_420_070_400_000;

/// A sample: its time in ms, and the position of its metric in [`NAMES`].
pub(crate) type Sample = (i64, usize);

/// Returns the time of the first sample after `time`.
pub(crate) fn next_after(time: i64) -> i64 {
    (time / INTERVAL + 1) * INTERVAL + 2 * MINUTE
}

fn value(time: i64) -> u64 {
    1 << (time % HOUR / INTERVAL * 4)
}

/// Returns the number of the hour that contains `time`.
pub(crate) fn hour(time: i64) -> usize {
    ((time.max(EPOCH) - EPOCH) / HOUR) as usize
}

/// Returns the sum of all samples of an hour that are in a time range.
pub(crate) fn within(hour: usize, range: TimeRange) -> u64 {
    let first = next_after(EPOCH + hour as i64 * HOUR - 1);
    (0..PER_HOUR.into()).map(|at: i64| first + at * INTERVAL).filter(|time| range.contains(*time)).map(value).sum()
}

/// The pods of a workload of the reference mesh. One of them runs at a time.
pub(crate) struct Pods {
    /// The life and the labels of each pod, in the order of time.
    all: Vec<(TimeRange, Labels)>,
    lives: BTreeMap<String, TimeRange>,
}

impl Pods {
    pub(crate) fn new(seed: u64, release_interval: i64, until: i64) -> Self {
        let pods =
            Mesh { seed, workloads: 1, pods: 1, release_interval, ..Mesh::DAY }.pods(TimeRange::new(EPOCH, until));
        let name = Labels::from_pairs([("__name__", NAMES[1])]);
        let all = pods.iter().map(|pod| (pod.life, pod.target_labels().with(&name))).collect();
        Self { all, lives: pods.into_iter().map(|pod| (pod.name, pod.life)).collect() }
    }

    pub(crate) fn life(&self, name: &str) -> Option<TimeRange> {
        self.lives.get(name).copied()
    }

    fn position(&self, time: i64) -> usize {
        self.all.partition_point(|(life, _)| life.maxt < time)
    }

    /// Returns the samples of an hour for each pod that runs in it.
    pub(crate) fn parts(&self, hour: usize) -> Vec<u64> {
        let start = EPOCH + hour as i64 * HOUR;
        self.all[self.position(start)..=self.position(start + HOUR)]
            .iter()
            .map(|(life, _)| within(hour, *life))
            .collect()
    }

    /// Returns the series with these samples, sorted by labels. The first scrape of a pod adds a stale marker to the previous one.
    pub(crate) fn series(&self, samples: &BTreeSet<Sample>) -> Vec<Series> {
        let mut all: BTreeMap<Option<usize>, Series> = BTreeMap::new();
        let mut push = |pod: Option<usize>, time, value| {
            let pushed = || Labels::from_pairs([("__name__", NAMES[0]), ("job", NAMES[0])]);
            let labels = || pod.map_or_else(pushed, |at| self.all[at].1.clone());
            let series = all.entry(pod).or_insert_with(|| Series { labels: labels(), ..Series::default() });
            series.timestamps.push(time);
            series.values.push(value);
        };
        for &(time, metric) in samples {
            let pod = (metric == 1).then(|| self.position(time));
            push(pod, time, value(time) as f64);
            if let Some(at) = pod.filter(|at| *at > 0 && self.all[*at].0.mint > time - INTERVAL) {
                push(Some(at - 1), time, f64::from_bits(STALE_NAN_BITS));
            }
        }
        let mut all: Vec<Series> = all.into_values().collect();
        all.sort_by(|a, b| a.labels.cmp(&b.labels));
        all
    }

    /// Like [`Pods::series`], with chunks.
    pub(crate) fn encode(&self, samples: &BTreeSet<Sample>) -> Vec<ChunkSeries> {
        let encode = |Series { labels, timestamps, values, .. }| ChunkSeries {
            labels,
            chunks: AggrChunk::pack(&Samples { timestamps, values, ..Samples::default() }).unwrap(),
        };
        self.series(samples).into_iter().map(encode).collect()
    }
}

/// The samples of a Prometheus server or a sender.
pub(crate) struct Record {
    pub(crate) cluster: &'static str,
    pub(crate) replica: String,
    /// The samples that an answer may have.
    pub(crate) accepted: Sums,
    /// The samples that an answer must have. Those that were deleted before their upload are not among them.
    pub(crate) required: Sums,
    /// The samples that have arrived out of order or repeatedly.
    pub(crate) late: Sums,
}

impl Record {
    pub(crate) fn new(cluster: &'static str, replica: String) -> Self {
        Self { cluster, replica, accepted: Sums::default(), required: Sums::default(), late: Sums::default() }
    }
}

/// A set of samples, as the sums of their values by hour and series.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sums(Vec<[u64; NAMES.len()]>);

impl Sums {
    pub(crate) fn get(&self, hour: usize, series: usize) -> u64 {
        if hour < self.0.len() { self.0[hour][series] } else { 0 }
    }

    pub(crate) fn get_mut(&mut self, hour: usize, series: usize) -> &mut u64 {
        if self.0.len() <= hour {
            self.0.resize(hour + 1_000, Default::default());
        }
        &mut self.0[hour][series]
    }

    pub(crate) fn insert(&mut self, (time, series): Sample) {
        *self.get_mut(hour(time), series) |= value(time);
    }

    pub(crate) fn remove(&mut self, (time, series): Sample) {
        *self.get_mut(hour(time), series) &= !value(time);
    }

    pub(crate) fn contains(&self, (time, series): Sample) -> bool {
        self.get(hour(time), series) & value(time) != 0
    }
}
