//! The format of a cached part of an answer. Its version is in the key.

use bytes::Bytes;
use farview_model::classic::Repair;
use farview_model::{Labels, Series, TimeRange};
use farview_promql::annotations::Raised;
use farview_promql::ast::Span;
use farview_proto::prometheus_copy::Histogram;
use farview_storeapi::histogram;
use prost::Message;
use std::sync::Arc;

/// A part of an answer.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Entry {
    /// The times of its first and last step, in ms.
    #[prost(sint64, tag = "1")]
    first: i64,
    #[prost(sint64, tag = "2")]
    last: i64,
    /// The digest of the fingerprints with which it was computed.
    #[prost(bytes = "vec", tag = "3")]
    digest: Vec<u8>,
    #[prost(string, repeated, tag = "4")]
    pub(super) warnings: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    pub(super) infos: Vec<String>,
    /// Each one is a [`StoredSeries`]. They are decoded only if the entry is valid.
    #[prost(bytes = "bytes", repeated, tag = "6")]
    series: Vec<Bytes>,
    /// Names or values of labels.
    #[prost(string, repeated, tag = "7")]
    pub(super) values: Vec<String>,
    /// The annotations of single steps.
    #[prost(message, repeated, tag = "8")]
    raised: Vec<StoredRaised>,
}

/// A [`Raised`].
#[derive(Clone, PartialEq, Message)]
struct StoredRaised {
    #[prost(sint64, tag = "1")]
    time: i64,
    #[prost(uint32, tag = "2")]
    start: u32,
    #[prost(uint32, tag = "3")]
    end: u32,
    #[prost(string, tag = "4")]
    name: String,
    #[prost(double, tag = "5")]
    min_bucket: f64,
    #[prost(double, tag = "6")]
    max_bucket: f64,
    #[prost(double, tag = "7")]
    max_diff: f64,
    #[prost(uint64, tag = "8")]
    samples: u64,
}

#[derive(Clone, PartialEq, Message)]
struct StoredSeries {
    /// Names and values alternate.
    #[prost(string, repeated, tag = "1")]
    labels: Vec<String>,
    /// The steps of the floats, counted from the first step of the entry.
    #[prost(uint32, repeated, tag = "2")]
    steps: Vec<u32>,
    #[prost(double, repeated, tag = "3")]
    values: Vec<f64>,
    #[prost(message, repeated, tag = "4")]
    histograms: Vec<Histogram>,
}

/// Returns the samples of a series within a time range, if it has any.
pub(super) fn cut(series: &Series, times: TimeRange) -> Option<Series> {
    let Series { labels, timestamps, values, histograms } = series;
    let floats = timestamps.partition_point(|t| *t < times.mint)..timestamps.partition_point(|t| *t <= times.maxt);
    let others =
        histograms.partition_point(|(t, _)| *t < times.mint)..histograms.partition_point(|(t, _)| *t <= times.maxt);
    (!floats.is_empty() || !others.is_empty()).then(|| Series {
        labels: labels.clone(),
        timestamps: timestamps[floats.clone()].to_vec(),
        values: values[floats].to_vec(),
        histograms: histograms[others].to_vec(),
    })
}

impl Entry {
    /// Creates an entry with series whose samples are at the steps within `times`.
    pub(super) fn new(times: TimeRange, step: i64, digest: u128, series: impl Iterator<Item = Series>) -> Self {
        let encode = |series: Series| {
            let cached = StoredSeries {
                labels: series.labels.iter().flat_map(<[&str; 2]>::from).map(str::to_owned).collect(),
                steps: series.timestamps.iter().map(|t| ((t - times.mint) / step) as u32).collect(),
                values: series.values,
                histograms: series.histograms.iter().map(|(t, one)| histogram::to_proto(*t, one)).collect(),
            };
            Bytes::from(cached.encode_to_vec())
        };
        let digest = digest.to_be_bytes().to_vec();
        let series = series.map(encode).collect();
        Self { first: times.mint, last: times.maxt, digest, series, ..Self::default() }
    }

    pub(super) fn times(&self) -> TimeRange {
        TimeRange::new(self.first, self.last)
    }

    /// Keeps those annotations that are about its steps.
    pub(super) fn set_raised(&mut self, all: &[Raised]) {
        let encode = |Raised { time, span: Span { start, end }, name, repair, samples }| {
            let Repair { min_bucket, max_bucket, max_diff } = repair;
            StoredRaised { time, start, end, name, min_bucket, max_bucket, max_diff, samples }
        };
        self.raised = all.iter().filter(|one| self.times().contains(one.time)).cloned().map(encode).collect();
    }

    /// Returns the annotations of the steps within `times`.
    pub(super) fn raised(&self, times: TimeRange) -> impl Iterator<Item = Raised> {
        let decode = |StoredRaised { time, start, end, name, min_bucket, max_bucket, max_diff, samples }| {
            let repair = Repair { min_bucket, max_bucket, max_diff };
            Raised { time, span: Span { start, end }, name, repair, samples }
        };
        self.raised.iter().filter(move |one| times.contains(one.time)).cloned().map(decode)
    }

    /// Reports whether it was computed with the fingerprints that have this digest.
    pub(super) fn has_digest(&self, digest: Option<u128>) -> bool {
        digest.is_some_and(|digest| self.digest == digest.to_be_bytes())
    }

    /// Returns the series, or `None` if they are malformed.
    pub(super) fn series(&self, step: i64) -> Option<Vec<Series>> {
        let decode = |bytes: &Bytes| {
            let StoredSeries { labels, steps, values, histograms } = StoredSeries::decode(&bytes[..]).ok()?;
            let labels = Labels::from_sorted(labels.as_chunks().0.iter().map(|[name, value]| (&**name, &**value)))?;
            (steps.len() == values.len()).then(|| Series {
                labels,
                timestamps: steps.iter().map(|k| self.first.saturating_add(step.saturating_mul((*k).into()))).collect(),
                values,
                histograms: histograms
                    .iter()
                    .map(|one| (one.timestamp, Arc::new(histogram::from_proto(one))))
                    .collect(),
            })
        };
        self.series.iter().map(decode).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_model::FloatHistogram;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn values_keep_all_bits(bits in prop::collection::btree_map(0..64i64, any::<u64>(), 0..64), value in "\\PC+") {
            let series = Series {
                labels: Labels::from_pairs([("a.b", value)]),
                timestamps: bits.keys().map(|k| -70 + k * 7).collect(),
                values: bits.values().map(|bits| f64::from_bits(*bits)).collect(),
                histograms: vec![(378, Arc::new(FloatHistogram { count: 2.0, zero_count: 2.0, ..Default::default() }))],
            };
            let bytes = Entry::new(TimeRange::new(-70, 378), 7, 9, [series.clone()].into_iter()).encode_to_vec();
            let entry = Entry::decode(&bytes[..]).unwrap();
            prop_assert!(entry.has_digest(Some(9)) && !entry.has_digest(Some(8)) && !entry.has_digest(None));
            let read = entry.series(7).unwrap().remove(0);
            prop_assert!(read.values.iter().map(|value| value.to_bits()).eq(bits.into_values()));
            prop_assert_eq!(Series { values: Vec::new(), ..read }, Series { values: Vec::new(), ..series });
        }

        #[test]
        fn no_series_causes_a_panic(bytes in prop::collection::vec(any::<u8>(), 0..60), first: i64, step: i64) {
            Entry { first, series: vec![bytes.into()], ..Entry::default() }.series(step);
        }
    }
}
