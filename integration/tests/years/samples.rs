//! The generated samples, and sets of them.
//!
//! A series has twelve samples an hour, with the values 16⁰ to 16¹¹. Each hexadecimal digit of the sum over an hour therefore tells how often one sample
//! was counted, even in downsampled data.

use crate::{HOUR, MINUTE};
use farview_model::{Labels, Samples};
use farview_series::{AggrChunk, ChunkSeries};
use std::collections::BTreeSet;

/// Time between two samples of a series, ms.
pub(crate) const INTERVAL: i64 = 5 * MINUTE;
/// Names of the series of each server. Samples of the first one can arrive late.
pub(crate) const NAMES: [&str; 2] = ["pushed", "scraped"];
/// Earliest time of any sample: 2015-01-01.
pub(crate) const EPOCH: i64 = 1_420_070_400_000;

/// A sample: its time in ms, and the position of its series in [`NAMES`].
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

/// Encodes samples as series, sorted by labels.
pub(crate) fn encode(samples: &BTreeSet<Sample>) -> Vec<ChunkSeries> {
    let mut columns = NAMES.map(|_| Samples::default());
    for &(time, series) in samples {
        columns[series].push(time, value(time) as f64);
    }
    let series = NAMES.into_iter().zip(columns).filter(|(_, samples)| !samples.is_empty());
    let encode = |(name, samples)| ChunkSeries {
        labels: Labels::from_pairs([("__name__", name)]),
        chunks: AggrChunk::pack(&samples).unwrap(),
    };
    series.map(encode).collect()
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
