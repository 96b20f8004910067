//! The times and series of the Query API, which evaluates PromQL over gRPC.

use crate::histogram;
use farview_model::{Labels, Series};
use farview_proto::prometheus_copy::{Sample, TimeSeries};
use farview_proto::thanos::Label;
use std::sync::Arc;
use tonic::metadata::MetadataMap;

/// gRPC metadata key for [`ExactTimes`].
const TIMES_METADATA_KEY: &str = "farview-query-times";

/// Times of a query in ms. Earlier versions send them as metadata, because the messages of the Query API only have whole seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExactTimes {
    /// Time of the first step.
    pub start: i64,
    /// End of the query.
    pub end: i64,
    /// Distance between steps; 0 for an instant query.
    pub step: i64,
    /// Lookback delta of instant selectors.
    pub lookback: i64,
    /// Maximum resolution of downsampled data; 0 for raw data.
    pub max_resolution: i64,
}

impl ExactTimes {
    /// Parses the times from the metadata of a request. Returns `None` if the client is not a query service of Farview.
    pub fn of(metadata: &MetadataMap) -> Option<Self> {
        let numbers = metadata.get(TIMES_METADATA_KEY)?.to_str().ok()?.split(',').map(str::parse);
        let numbers: Vec<i64> = numbers.collect::<Result<_, _>>().ok()?;
        let [start, end, step, lookback, max_resolution] = numbers[..] else { return None };
        Some(Self { start, end, step, lookback, max_resolution })
    }
}

/// Converts a series to protobuf.
pub fn series_to_proto(series: &Series) -> TimeSeries {
    let label = |(name, value): (&str, &str)| Label { name: name.to_owned(), value: value.to_owned() };
    let samples = series.timestamps.iter().zip(&series.values);
    TimeSeries {
        labels: series.labels.iter().map(label).collect(),
        samples: samples.map(|(timestamp, value)| Sample { value: *value, timestamp: *timestamp }).collect(),
        exemplars: Vec::new(),
        histograms: series.histograms.iter().map(|(t, histogram)| histogram::to_proto(*t, histogram)).collect(),
    }
}

/// Converts a series from protobuf.
pub fn series_from_proto(series: TimeSeries) -> Series {
    let labels = series.labels.iter().map(|label| (label.name.as_str(), label.value.as_str()));
    Series {
        labels: Labels::from_pairs(labels),
        timestamps: series.samples.iter().map(|sample| sample.timestamp).collect(),
        values: series.samples.iter().map(|sample| sample.value).collect(),
        histograms: series.histograms.iter().map(|h| (h.timestamp, Arc::new(histogram::from_proto(h)))).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_model::histogram::{CUSTOM_BUCKETS_SCHEMA, CounterResetHint, FloatHistogram, Span};

    #[test]
    fn series_survive_the_conversion_to_protobuf_and_back() {
        let histogram = FloatHistogram {
            counter_reset_hint: CounterResetHint::Gauge,
            schema: 1,
            count: 3.5,
            sum: -1.0,
            zero_count: 0.5,
            positive_spans: vec![Span { offset: -2, length: 1 }],
            positive_buckets: vec![3.0],
            ..FloatHistogram::default()
        };
        let custom = FloatHistogram {
            schema: CUSTOM_BUCKETS_SCHEMA,
            custom_values: Some([1.0, 2.0].into()),
            ..FloatHistogram::default()
        };
        let series = Series {
            labels: Labels::from_pairs([("a", "b"), ("c", "d")]),
            timestamps: vec![1_001, 2_002],
            values: vec![0.5, f64::INFINITY],
            histograms: vec![(3_003, Arc::new(histogram)), (4_004, Arc::new(custom))],
        };
        assert_eq!(series_from_proto(series_to_proto(&series)), series);
    }
}
