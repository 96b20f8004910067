//! Prometheus' protobuf format for scrapes (`io.prometheus.client`), with the fields that federation needs.

use super::format::Escaping;
use super::{Family, Value, pairs};
use farview_model::histogram::Span;
use farview_model::{CounterResetHint, FloatHistogram};
use prost::Message;
use std::collections::BTreeMap;

/// Values of `MetricType`.
const UNTYPED: i32 = 3;
const HISTOGRAM: i32 = 4;
const GAUGE_HISTOGRAM: i32 = 5;

#[derive(Message)]
struct MetricFamily {
    #[prost(string, tag = 1)]
    name: String,
    #[prost(int32, tag = 3)]
    kind: i32,
    #[prost(message, repeated, tag = 4)]
    metrics: Vec<Metric>,
}

#[derive(Message)]
struct Metric {
    #[prost(message, repeated, tag = 1)]
    labels: Vec<LabelPair>,
    #[prost(message, optional, tag = 5)]
    untyped: Option<Untyped>,
    #[prost(int64, tag = 6)]
    timestamp_ms: i64,
    #[prost(message, optional, tag = 7)]
    histogram: Option<Histogram>,
}

#[derive(Message)]
struct LabelPair {
    #[prost(string, required, tag = 1)]
    name: String,
    #[prost(string, required, tag = 2)]
    value: String,
}

#[derive(Message)]
struct Untyped {
    #[prost(double, required, tag = 1)]
    value: f64,
}

#[derive(Message)]
struct Histogram {
    #[prost(double, tag = 2)]
    sample_sum: f64,
    #[prost(message, repeated, tag = 3)]
    buckets: Vec<Bucket>,
    #[prost(double, tag = 4)]
    sample_count_float: f64,
    #[prost(sint32, tag = 5)]
    schema: i32,
    #[prost(double, tag = 6)]
    zero_threshold: f64,
    #[prost(double, tag = 8)]
    zero_count_float: f64,
    #[prost(message, repeated, tag = 9)]
    negative_spans: Vec<BucketSpan>,
    #[prost(double, repeated, packed = "false", tag = 11)]
    negative_counts: Vec<f64>,
    #[prost(message, repeated, tag = 12)]
    positive_spans: Vec<BucketSpan>,
    #[prost(double, repeated, packed = "false", tag = 14)]
    positive_counts: Vec<f64>,
}

#[derive(Message)]
struct Bucket {
    #[prost(double, tag = 2)]
    upper_bound: f64,
    #[prost(double, tag = 4)]
    cumulative_count_float: f64,
}

#[derive(Message)]
struct BucketSpan {
    #[prost(sint32, tag = 1)]
    offset: i32,
    #[prost(uint32, tag = 2)]
    length: u32,
}

/// Returns the classic buckets of a histogram with custom bounds. The format has no native form for these.
fn classic_buckets(from: &FloatHistogram) -> Vec<Bucket> {
    let mut counts = BTreeMap::new();
    let mut values = from.positive_buckets.iter();
    let mut index = 0i64;
    for span in &from.positive_spans {
        index += i64::from(span.offset);
        counts.extend((index..index + i64::from(span.length)).zip(values.by_ref()));
        index += i64::from(span.length);
    }
    let mut cumulative_count_float = 0.0;
    let bucket = |(index, bound): (i64, &f64)| {
        cumulative_count_float += counts.get(&index).map_or(0.0, |count| **count);
        Bucket { upper_bound: *bound, cumulative_count_float }
    };
    (0..).zip(from.custom_bounds()).map(bucket).collect()
}

fn histogram(from: &FloatHistogram) -> Histogram {
    let totals = Histogram { sample_sum: from.sum, sample_count_float: from.count, ..Histogram::default() };
    if from.uses_custom_buckets() {
        return Histogram { buckets: classic_buckets(from), ..totals };
    }
    let spans = |spans: &[Span]| -> Vec<BucketSpan> {
        spans.iter().map(|span| BucketSpan { offset: span.offset, length: span.length }).collect()
    };
    let mut positive_spans = spans(&from.positive_spans);
    // Without any span, a scraper would take an empty histogram for a classic one.
    positive_spans.extend((positive_spans.is_empty() && from.negative_spans.is_empty()).then(BucketSpan::default));
    Histogram {
        schema: from.schema,
        zero_threshold: from.zero_threshold,
        zero_count_float: from.zero_count,
        negative_spans: spans(&from.negative_spans),
        negative_counts: from.negative_buckets.clone(),
        positive_spans,
        positive_counts: from.positive_buckets.clone(),
        ..totals
    }
}

/// Writes a metric, as one family for each type of sample that it has.
pub(super) fn write(metric: &str, family: &Family, escaping: Escaping, out: &mut Vec<u8>) {
    let mut kinds: BTreeMap<i32, Vec<Metric>> = BTreeMap::new();
    for (labels, (time, value)) in family {
        let labels = pairs(labels, escaping).map(|(name, value)| LabelPair { name, value: value.to_owned() }).collect();
        let mut one = Metric { labels, timestamp_ms: *time, untyped: None, histogram: None };
        let kind = match value {
            Value::Float(value) => {
                one.untyped = Some(Untyped { value: *value });
                UNTYPED
            }
            Value::Histogram(value) => {
                one.histogram = Some(histogram(value));
                if value.counter_reset_hint == CounterResetHint::Gauge { GAUGE_HISTOGRAM } else { HISTOGRAM }
            }
        };
        kinds.entry(kind).or_default().push(one);
    }
    for (kind, metrics) in kinds {
        out.extend(MetricFamily { name: metric.to_owned(), kind, metrics }.encode_length_delimited_to_vec());
    }
}
