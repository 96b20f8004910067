//! Converts OTLP metrics to the series that Prometheus would store for them.
//!
//! Sums and histograms with delta temporality are stored as described in [`deltas`].

mod attributes;
mod json;
mod messages;
mod names;
mod size;
mod thanos;

use crate::config::{OtlpFlags, Spelling};
use crate::intake::{Intake, Outcome};
use crate::refusal::Refusal;
use crate::sample::{self, Sample, Series, Value};
use attributes::LabelMap;
use axum::http::StatusCode;
use bytes::Bytes;
use farview_model::{FloatHistogram, METRIC_NAME, Resolution, STALE_NAN_BITS, Span, deltas};
use farview_storeapi::wire::Cursor;
use messages::{
    Buckets, CUMULATIVE, DELTA, Exemplar, ExponentialPoint, HistogramPoint, KeyValue, Metric, NumberPoint,
    PartialSuccess, Request, ResourceMetrics, Response, ScopeMetrics, Status, SummaryPoint,
};
use prost::Message;
use std::collections::{BTreeSet, HashMap};
use std::hash::BuildHasher;

/// The work for a label besides copying its texts, in bytes.
const LABEL_WORK: usize = 64;
/// `DATA_POINT_FLAGS_NO_RECORDED_VALUE_MASK`
const NO_RECORDED_VALUE: u32 = 1;
/// The width of the zero bucket that Prometheus assumes.
const DEFAULT_ZERO_THRESHOLD: f64 = 1e-128;
/// Minimum interval of `target_info` within a request, in ms: half of the usual lookback of queries.
const TARGET_INFO_INTERVAL: i64 = 150_000;
/// The attributes of a resource that become `job` and `instance`.
const IDENTITY: [&str; 3] = ["service.namespace", "service.name", "service.instance.id"];

/// The encoding of a request and its response.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Format {
    Protobuf,
    Json,
}

/// Decodes an uncompressed `ExportMetricsServiceRequest`.
pub(crate) fn decode(format: Format, body: &Bytes, flags: &OtlpFlags, intake: &mut Intake) -> Result<(), Refusal> {
    let invalid = |error: &dyn std::fmt::Display| {
        Refusal::invalid(format!("the body is not an OTLP request with metrics: {error}"))
    };
    let request = match format {
        Format::Protobuf => {
            intake.memory.add(size::of_protobuf(Cursor::new(body)).map_err(|error| invalid(&error.reason))?)?;
            Request::decode(&body[..]).map_err(|error| invalid(&error))?
        }
        Format::Json => {
            intake.memory.add(body.len())?;
            let (json, bytes) = json::normalise(body);
            intake.memory.add(bytes)?;
            let request: Request = serde_json::from_slice(&json).map_err(|error| invalid(&error))?;
            if request.resource_metrics.is_empty() && json.iter().filter(|byte| **byte == b'{').count() > 1 {
                return Err(invalid(&"it has no resourceMetrics"));
            }
            request
        }
    };
    request.resource_metrics.iter().try_for_each(|resource| convert(resource, flags, intake))
}

/// Encodes the `google.rpc.Status` for a refused request. Collectors log no other body.
pub(crate) fn failure(format: Format, Refusal { status, text: message }: Refusal) -> Vec<u8> {
    let code = match status {
        StatusCode::SERVICE_UNAVAILABLE => tonic::Code::Unavailable,
        StatusCode::PAYLOAD_TOO_LARGE | StatusCode::TOO_MANY_REQUESTS => tonic::Code::ResourceExhausted,
        StatusCode::FORBIDDEN => tonic::Code::PermissionDenied,
        _ => tonic::Code::InvalidArgument,
    } as i32;
    match format {
        Format::Protobuf => Status { code, message }.encode_to_vec(),
        Format::Json => serde_json::json!({"code": code, "message": message}).to_string().into_bytes(),
    }
}

/// Encodes the `ExportMetricsServiceResponse`. OTLP reports rejected samples in a successful response.
pub(crate) fn response(format: Format, outcome: &Outcome) -> Vec<u8> {
    let rejected_data_points = outcome.rejected_samples() as i64;
    match (format, outcome.refusal()) {
        (Format::Protobuf, refusal) => {
            let partial_success =
                refusal.map(|refusal| PartialSuccess { rejected_data_points, error_message: refusal.text });
            Response { partial_success }.encode_to_vec()
        }
        (Format::Json, None) => b"{}".to_vec(),
        (Format::Json, Some(Refusal { text, .. })) => {
            let partial =
                serde_json::json!({"rejectedDataPoints": rejected_data_points.to_string(), "errorMessage": text});
            serde_json::json!({"partialSuccess": partial}).to_string().into_bytes()
        }
    }
}

fn convert(resource: &ResourceMetrics, flags: &OtlpFlags, intake: &mut Intake) -> Result<(), Refusal> {
    let attributes = resource.resource.as_ref().map_or(&[][..], |resource| &resource.attributes);
    let [namespace, service, instance] =
        IDENTITY.map(|key| attributes.iter().find(|attribute| attribute.key == key).map(names::text));
    let job =
        service.map(|service| namespace.map_or_else(|| service.clone(), |namespace| format!("{namespace}/{service}")));
    let identity = [("job", job), ("instance", instance)]
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)))
        .collect();
    note_names(flags, attributes, intake);
    let promoted =
        attributes::labels(flags, attributes.iter().filter(|attribute| flags.promoted.contains(&attribute.key)));
    let (scope, name, times, seen) = Default::default();
    let mut converter = Converter { intake, flags, identity, promoted, scope, name, is_delta: false, times, seen };
    for scope in &resource.scope_metrics {
        if flags.scope_labels {
            converter.scope = scope_labels(flags, scope);
        }
        scope.metrics.iter().try_for_each(|metric| converter.metric(metric))?;
    }
    let others =
        attributes::labels(flags, attributes.iter().filter(|attribute| !IDENTITY.contains(&attribute.key.as_str())));
    if flags.target_info && !others.is_empty() && !converter.identity.is_empty() {
        converter.target_info(others)?;
    }
    Ok(())
}

fn note_names(flags: &OtlpFlags, attributes: &[KeyValue], intake: &mut Intake) {
    if intake.outcome.unclear_name.is_none() {
        intake.outcome.unclear_name = attributes::unclear_label(flags, attributes);
    }
}

fn scope_labels(flags: &OtlpFlags, metrics: &ScopeMetrics) -> LabelMap {
    let Some(scope) = metrics.scope.as_ref().filter(|scope| !scope.name.is_empty()) else { return LabelMap::new() };
    let own = [("name", &scope.name), ("version", &scope.version), ("schema_url", &metrics.schema_url)];
    let all = attributes::labels(flags, &scope.attributes)
        .into_iter()
        .chain(own.map(|(name, value)| (name.to_owned(), value.clone())));
    all.map(|(name, value)| (format!("otel_scope_{name}"), value)).collect()
}

/// Converts the metrics of one resource.
struct Converter<'a> {
    intake: &'a mut Intake,
    flags: &'a OtlpFlags,
    /// The labels of the resource that override those of a point, and those that do not.
    identity: LabelMap,
    promoted: LabelMap,
    /// The labels of the current scope.
    scope: LabelMap,
    /// The name of the current metric, and whether it is a counter or histogram with deltas.
    name: String,
    is_delta: bool,
    /// The values of the floats so far, by the hash of their labels and time.
    seen: HashMap<u64, u64>,
    /// The times of all points, in ms.
    times: BTreeSet<i64>,
}

/// The common fields of all kinds of data points.
struct Point {
    labels: LabelMap,
    time: i64,
    start: i64,
    is_stale: bool,
}

fn millis(nanos: u64) -> i64 {
    (nanos / 1_000_000) as i64
}

fn number(as_double: Option<f64>, as_int: Option<i64>) -> Option<f64> {
    as_double.or(as_int.map(|value| value as f64))
}

impl Converter<'_> {
    fn reject(&mut self, points: usize, reason: &str) -> Result<(), Refusal> {
        self.intake
            .outcome
            .reject(StatusCode::BAD_REQUEST, points, || format!("metric \"{:.100}\": {reason}", self.name));
        Ok(())
    }

    fn metric(&mut self, metric: &Metric) -> Result<(), Refusal> {
        let (metric_type, last, temporality, points) = match metric {
            Metric { gauge: Some(data), unit, .. } => {
                ("gauge", (unit == "1").then_some("ratio"), CUMULATIVE, data.data_points.len())
            }
            Metric { sum: Some(data), .. } => {
                let (metric_type, last) = if data.is_monotonic { ("counter", Some("total")) } else { ("gauge", None) };
                (metric_type, last, data.aggregation_temporality, data.data_points.len())
            }
            Metric { histogram: Some(data), .. } => {
                ("histogram", None, data.aggregation_temporality, data.data_points.len())
            }
            Metric { exponential_histogram: Some(data), .. } => {
                ("histogram", None, data.aggregation_temporality, data.data_points.len())
            }
            Metric { summary: Some(data), .. } => ("summary", None, CUMULATIVE, data.data_points.len()),
            _ => return Ok(()),
        };
        self.name.clone_from(&metric.name);
        if ![CUMULATIVE, DELTA].contains(&temporality) {
            return self.reject(points, "its temporality is neither cumulative nor delta");
        }
        self.is_delta = temporality == DELTA && metric_type != "gauge";
        let Some(name) = self.metric_name(metric, last) else {
            return self.reject(points, "its name has no ASCII letters or digits");
        };
        self.intake.describe(&name, metric_type, &metric.description, &names::unit_suffixes(&metric.unit).join("_"))?;
        self.name = name;
        metric
            .gauge
            .iter()
            .chain(&metric.sum)
            .flat_map(|data| &data.data_points)
            .try_for_each(|sent| self.number(sent))?;
        metric.histogram.iter().flat_map(|data| &data.data_points).try_for_each(|sent| self.histogram(sent))?;
        metric
            .exponential_histogram
            .iter()
            .flat_map(|data| &data.data_points)
            .try_for_each(|sent| self.exponential(sent))?;
        metric.summary.iter().flat_map(|data| &data.data_points).try_for_each(|sent| self.summary(sent))
    }

    /// Returns the name of a metric, or `None` if nothing of it is left. `last` is the word with which it must end.
    fn metric_name(&mut self, Metric { name, unit, .. }: &Metric, last: Option<&str>) -> Option<String> {
        let usual = names::metric_name(self.flags.strategy, name, unit, last)?;
        match (self.flags.spelling, thanos::other_name(self.flags.strategy, &usual, unit, last)) {
            (Some(Spelling::Thanos), Some(of_thanos)) => return Some(of_thanos),
            (None, Some(of_thanos)) => self.intake.outcome.unclear_name = Some(thanos::describe(&usual, &of_thanos)),
            _ => {}
        }
        Some(usual)
    }

    fn point(&mut self, attributes: &[KeyValue], start: u64, time: u64, flags: u32) -> Result<Point, Refusal> {
        let shared = self.promoted.iter().chain(&self.scope).chain(&self.identity);
        self.intake.memory.work(shared.map(|(name, value)| name.len() + value.len() + LABEL_WORK).sum())?;
        note_names(self.flags, attributes, self.intake);
        let mut labels = self.promoted.clone();
        labels.extend(
            attributes::labels(self.flags, attributes)
                .into_iter()
                .chain(self.scope.clone())
                .chain(self.identity.clone()),
        );
        self.times.insert(millis(time));
        Ok(Point { labels, time: millis(time), start: millis(start), is_stale: flags & NO_RECORDED_VALUE != 0 })
    }

    /// Adds a sample of the current metric, whose name gets `suffix`.
    fn add<'e>(
        &mut self,
        point: &Point,
        suffix: &str,
        value: Value,
        exemplars: impl IntoIterator<Item = &'e Exemplar>,
    ) -> Result<(), Refusal> {
        let name = format!("{}{suffix}", self.name);
        let labels = point
            .labels
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .filter(|(name, _)| *name != METRIC_NAME);
        let value = if point.is_stale { Value::Float(f64::from_bits(STALE_NAN_BITS)) } else { value };
        let labels: Vec<_> = [(METRIC_NAME, name.as_str())].into_iter().chain(labels).collect();
        if let Value::Float(value) = value {
            self.intake.memory.add(4 * size_of::<(u64, u64)>())?;
            let earlier = self.seen.insert(self.seen.hasher().hash_one((&labels, point.time)), value.to_bits());
            // Two equal deltas are two events.
            if earlier.is_some_and(|earlier| earlier != value.to_bits() || self.is_delta) {
                let text = "two points have the same labels and time; if their scopes differ, set --receive.otlp-promote-scope-metadata";
                self.intake.memory.work(labels.iter().map(|(name, value)| name.len() + value.len()).sum())?;
                return self.reject(1, text);
            }
        }
        // Downsampling would put a delta into the window after its interval, and its reset into the one before.
        let begins_window = self.is_delta && point.time % Resolution::FiveMinutes.millis() == 0;
        let time = point.time - i64::from(begins_window);
        let reset = (self.is_delta && !point.is_stale).then(|| {
            let value = match &value {
                Value::Float(_) => Value::Float(deltas::RESET),
                Value::Histogram(sent) => Value::Histogram(Box::new(deltas::reset_before(sent))),
            };
            Sample { time: time - 1, start: 0, value }
        });
        let start = if self.is_delta { 0 } else { point.start };
        self.intake.add(&mut Series {
            labels,
            samples: reset.into_iter().chain([Sample { time, start, value }]).collect(),
            exemplars: exemplars.into_iter().filter_map(exemplar).collect(),
            fault: None,
        })
    }

    fn number(&mut self, sent: &NumberPoint) -> Result<(), Refusal> {
        let point = self.point(&sent.attributes, sent.start_time_unix_nano, sent.time_unix_nano, sent.flags)?;
        match number(sent.as_double, sent.as_int) {
            None if !point.is_stale => self.reject(1, "a data point has no value"),
            value => self.add(&point, "", Value::Float(value.unwrap_or_default()), &sent.exemplars),
        }
    }

    fn histogram(&mut self, sent: &HistogramPoint) -> Result<(), Refusal> {
        let mut point = self.point(&sent.attributes, sent.start_time_unix_nano, sent.time_unix_nano, sent.flags)?;
        if let Some(sum) = sent.sum {
            self.add(&point, "_sum", Value::Float(sum), [])?;
        }
        self.add(&point, "_count", Value::Float(sent.count as f64), [])?;
        let totals = sent.bucket_counts.iter().scan(0u64, |total, count| {
            *total = total.saturating_add(*count);
            Some(*total)
        });
        let value = |exemplar: &Exemplar| number(exemplar.as_double, exemplar.as_int).unwrap_or_default();
        let mut exemplars: Vec<&Exemplar> = sent.exemplars.iter().collect();
        exemplars.sort_by(|a, b| value(b).total_cmp(&value(a)));
        for (bound, total) in sent.explicit_bounds.iter().copied().zip(totals).chain([(f64::INFINITY, sent.count)]) {
            point.labels.insert("le".to_owned(), names::plain(bound));
            let within = std::iter::from_fn(|| exemplars.pop_if(|exemplar| value(exemplar) <= bound));
            self.add(&point, "_bucket", Value::Float(total as f64), within)?;
        }
        Ok(())
    }

    fn exponential(&mut self, sent: &ExponentialPoint) -> Result<(), Refusal> {
        let side = |buckets: &Option<Buckets>| match buckets {
            // OpenTelemetry numbers a bucket by its lower bound, and Prometheus by its upper bound.
            Some(Buckets { offset, bucket_counts: counts }) if !counts.is_empty() => (
                vec![Span { offset: offset.saturating_add(1), length: counts.len() as u32 }],
                counts.iter().map(|count| *count as f64).collect(),
            ),
            _ => (Vec::new(), Vec::new()),
        };
        let (positive_spans, positive_buckets) = side(&sent.positive);
        let (negative_spans, negative_buckets) = side(&sent.negative);
        let histogram = FloatHistogram {
            schema: sent.scale,
            zero_threshold: sent.zero_threshold.max(DEFAULT_ZERO_THRESHOLD),
            zero_count: sent.zero_count as f64,
            count: sent.count as f64,
            sum: sent.sum,
            positive_spans,
            positive_buckets,
            negative_spans,
            negative_buckets,
            ..FloatHistogram::default()
        };
        let point = self.point(&sent.attributes, sent.start_time_unix_nano, sent.time_unix_nano, sent.flags)?;
        self.add(&point, "", Value::Histogram(Box::new(histogram)), &sent.exemplars)
    }

    fn summary(&mut self, sent: &SummaryPoint) -> Result<(), Refusal> {
        let mut point = self.point(&sent.attributes, sent.start_time_unix_nano, sent.time_unix_nano, sent.flags)?;
        self.add(&point, "_sum", Value::Float(sent.sum), [])?;
        self.add(&point, "_count", Value::Float(sent.count as f64), [])?;
        sent.quantile_values.iter().try_for_each(|quantile| {
            point.labels.insert("quantile".to_owned(), names::plain(quantile.quantile));
            self.add(&point, "", Value::Float(quantile.value), [])
        })
    }

    /// Adds `target_info` so often that a query finds it for each point of the resource.
    fn target_info(mut self, mut labels: LabelMap) -> Result<(), Refusal> {
        "target_info".clone_into(&mut self.name);
        self.is_delta = false;
        labels.append(&mut self.identity);
        let times = std::mem::take(&mut self.times);
        let mut point = Point { labels, time: i64::MIN, start: 0, is_stale: false };
        for time in &times {
            if *time >= point.time + TARGET_INFO_INTERVAL || Some(time) == times.last() {
                point.time = *time;
                self.add(&point, "", Value::Float(1.0), [])?;
            }
        }
        Ok(())
    }
}

/// Converts an exemplar. Its attributes are left out if the labels would be too long with them.
fn exemplar(sent: &Exemplar) -> Option<farview_model::metadata::Exemplar> {
    let ids = [("trace_id", hex::encode(&sent.trace_id)), ("span_id", hex::encode(&sent.span_id))];
    let attributes = sent.filtered_attributes.iter().map(|attribute| (attribute.key.as_str(), names::text(attribute)));
    let all: Vec<(&str, String)> = ids.into_iter().chain(attributes).collect();
    let all: Vec<(&str, &str)> = all.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let value = number(sent.as_double, sent.as_int)?;
    let time = millis(sent.time_unix_nano);
    sample::exemplar(&all, value, time).or_else(|| sample::exemplar(&all[..2], value, time))
}
