//! The response of a pod to a scrape, in Prometheus' protobuf format. Only this format has native histograms.

use crate::{MEMORY, Pod, Value};
use farview_model::{FloatHistogram, METRIC_NAME};
use farview_proto::prometheus_copy::BucketSpan;
use farview_proto::thanos::Label;
use prost::Message;
use std::collections::BTreeMap;

/// The content type of [`encode`].
pub const CONTENT_TYPE: &str =
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";

/// Values of `MetricType`.
const COUNTER: i32 = 0;
const GAUGE: i32 = 1;
const HISTOGRAM: i32 = 4;

// The fields of `io/prometheus/client/metrics.proto` that a pod uses.
#[derive(Message)]
struct MetricFamily {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(int32, tag = "3")]
    kind: i32,
    #[prost(message, repeated, tag = "4")]
    metrics: Vec<Metric>,
}

#[derive(Message)]
struct Metric {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, optional, tag = "2")]
    gauge: Option<f64>,
    #[prost(message, optional, tag = "3")]
    counter: Option<f64>,
    #[prost(message, optional, tag = "7")]
    histogram: Option<Histogram>,
}

#[derive(Message)]
struct Histogram {
    #[prost(uint64, tag = "1")]
    count: u64,
    #[prost(double, tag = "2")]
    sum: f64,
    #[prost(sint32, tag = "5")]
    schema: i32,
    #[prost(message, repeated, tag = "12")]
    spans: Vec<BucketSpan>,
    #[prost(sint64, repeated, tag = "13")]
    deltas: Vec<i64>,
}

impl From<FloatHistogram> for Histogram {
    fn from(from: FloatHistogram) -> Self {
        let spans = from.positive_spans.iter().map(|span| BucketSpan { offset: span.offset, length: span.length });
        let before = [&0.0].into_iter().chain(&from.positive_buckets);
        let deltas = from.positive_buckets.iter().zip(before).map(|(count, before)| (count - before) as i64);
        Self {
            count: from.count as u64,
            sum: from.sum,
            schema: from.schema,
            spans: spans.collect(),
            deltas: deltas.collect(),
        }
    }
}

/// Returns the metrics of a pod at time `t`, in ms.
///
/// The series of a classic histogram are exposed as counters. Prometheus then stores them beside the native histogram of the same name
/// without further settings.
pub fn encode(pod: &Pod, t: i64) -> Vec<u8> {
    let series = pod.series();
    let mut families: BTreeMap<&str, MetricFamily> = BTreeMap::new();
    pod.values(t, |index, value| {
        let name = series[index].metric_name();
        let labels = series[index].iter().filter(|(name, _)| *name != METRIC_NAME);
        let labels = labels.map(|(name, value)| Label { name: name.to_owned(), value: value.to_owned() }).collect();
        let empty = Metric { labels, ..Metric::default() };
        let (kind, metric) = match value {
            Value::Float(value) if name == MEMORY => (GAUGE, Metric { gauge: Some(value), ..empty }),
            Value::Float(value) => (COUNTER, Metric { counter: Some(value), ..empty }),
            Value::Histogram(value) => (HISTOGRAM, Metric { histogram: Some(value.into()), ..empty }),
        };
        let family = || MetricFamily { name: name.to_owned(), kind, metrics: Vec::new() };
        families.entry(name).or_insert_with(family).metrics.push(metric);
    });
    families.values().flat_map(Message::encode_length_delimited_to_vec).collect()
}
