//! Checks the series of a request, and converts them to records for each tenant and window.

use crate::config::check_tenant;
use crate::refusal::Refusal;
use crate::tenants::Tenants;
use axum::http::StatusCode;
use farview_head::point;
use farview_head::record::{MAX_KEY_BYTES, RecordWriter, put_key};
use farview_journal::{Batch, MAX_BATCH_BYTES, window_of};
use farview_model::metadata::Exemplar;
use farview_model::time::rfc3339_seconds;
use farview_model::{Budget, FloatHistogram, Labels, RelabelConfig, Reservation, Span, TimeRange, relabel};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// Memory is reserved in steps of this size, in bytes.
const RESERVATION_STEP: u64 = 16 << 10;
/// Upper bound for the size of a record without its key and value, in bytes.
const RECORD_OVERHEAD: usize = 32;
/// Maximum size of the labels of an exemplar in characters, as in OpenMetrics.
const MAX_EXEMPLAR_CHARS: usize = 128;

/// The settings that apply to all requests.
pub(crate) struct Rules {
    pub(crate) tenants: Tenants,
    pub(crate) relabel: Vec<RelabelConfig>,
    /// In ms.
    pub(crate) max_age: i64,
    pub(crate) max_ahead: i64,
    pub(crate) keeps_exemplars: bool,
    /// The memory of all requests, and its limit in bytes.
    pub(crate) budget: Arc<Budget>,
    pub(crate) max_memory: u64,
}

/// The memory of one request.
pub(crate) struct Memory {
    reservation: Reservation,
    used: u64,
    limit: u64,
}

impl Memory {
    pub(crate) fn new(rules: &Rules) -> Result<Self, Refusal> {
        let reservation = rules.budget.reserve(0).map_err(Refusal::unavailable)?;
        Ok(Self { reservation, used: 0, limit: rules.max_memory.min(MAX_BATCH_BYTES as u64) })
    }

    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.used += bytes as u64;
        if self.used > self.limit {
            let limit = self.limit;
            return Err(Refusal::too_large(format!(
                "the request needs more than {limit} bytes of memory (--farview.write-memory, at most 256MiB); send fewer samples at a time"
            )));
        }
        if self.used > self.reservation.bytes() {
            self.reservation.resize(self.limit.min(self.used + RESERVATION_STEP)).map_err(Refusal::unavailable)?;
        }
        Ok(())
    }
}

pub(crate) enum Value {
    Float(f64),
    Histogram(Box<FloatHistogram>),
}

pub(crate) struct Sample {
    pub(crate) time: i64,
    /// 0 if it is unknown.
    pub(crate) start: i64,
    pub(crate) value: Value,
}

/// A series as it was sent. Decoders use one value for all series of a request.
#[derive(Default)]
pub(crate) struct Series<'a> {
    pub(crate) labels: Vec<(&'a str, &'a str)>,
    pub(crate) samples: Vec<Sample>,
    pub(crate) exemplars: Vec<Exemplar>,
    /// A fault that the decoder has found.
    pub(crate) fault: Option<&'static str>,
}

/// The numbers of a request.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) sent_series: u64,
    pub(crate) sent_samples: u64,
    pub(crate) floats: u64,
    pub(crate) histograms: u64,
    pub(crate) exemplars: u64,
    /// For each status, the number of rejected samples and the reason for the first one.
    pub(crate) rejected: BTreeMap<StatusCode, (u64, String)>,
}

impl Outcome {
    pub(crate) fn reject(&mut self, status: StatusCode, samples: usize, reason: impl FnOnce() -> String) {
        self.rejected.entry(status).or_insert_with(|| (0, reason())).0 += samples as u64;
    }

    pub(crate) fn rejected_samples(&self) -> u64 {
        self.rejected.values().map(|(count, _)| count).sum()
    }

    /// Describes the rejected samples, if there are any.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        let status = *self.rejected.keys().next()?;
        let reasons: Vec<&str> = self.rejected.values().map(|(_, reason)| reason.as_str()).collect();
        let (stored, rejected) = (self.floats + self.histograms, self.rejected_samples());
        Some(Refusal::new(status, format!("samples stored: {stored}, rejected: {rejected}; {}", reasons.join("; "))))
    }
}

/// The records of one tenant.
struct Tenant {
    external: Labels,
    /// The records of a batch are in its writer until the end.
    windows: BTreeMap<i64, (RecordWriter, Batch)>,
}

impl Tenant {
    /// Returns the writer for a record of `bytes` at `time`.
    fn window(&mut self, time: i64, bytes: usize, memory: &mut Memory) -> Result<&mut (RecordWriter, Batch), Refusal> {
        let mut bytes = bytes + RECORD_OVERHEAD;
        let window = self.windows.entry(window_of(time)).or_insert_with(|| {
            bytes += self.external.size_bytes() + 1024;
            (RecordWriter::new(&self.external), Batch::default())
        });
        memory.add(bytes).map(|()| window)
    }
}

fn tenant<'a>(known: &'a mut BTreeMap<String, Tenant>, rules: &Rules, name: &str) -> Result<&'a mut Tenant, Refusal> {
    if !known.contains_key(name) {
        known.insert(
            name.to_owned(),
            Tenant { external: rules.tenants.external_labels(name)?, windows: BTreeMap::new() },
        );
    }
    Ok(known.get_mut(name).expect("it was inserted"))
}

/// A request that is being decoded.
pub(crate) struct Intake {
    pub(crate) memory: Memory,
    pub(crate) outcome: Outcome,
    rules: Arc<Rules>,
    tenant: String,
    now: i64,
    tenants: BTreeMap<String, Tenant>,
    described: HashSet<String>,
    key: Vec<u8>,
    points: Vec<u8>,
}

impl Intake {
    pub(crate) fn new(rules: Arc<Rules>, tenant: String, now: i64, memory: Memory) -> Self {
        let (outcome, tenants, described, key, points) = Default::default();
        Self { memory, outcome, rules, tenant, now, tenants, described, key, points }
    }

    /// Adds a series and empties `series`. Invalid parts are recorded in the outcome; an error refuses the whole request.
    pub(crate) fn add(&mut self, series: &mut Series<'_>) -> Result<(), Refusal> {
        let Series { labels, samples, exemplars, fault } = series;
        self.outcome.sent_series += 1;
        self.outcome.sent_samples += samples.len() as u64;
        if let Some(fault) = fault.take().or_else(|| normalise(labels)) {
            self.outcome.reject(StatusCode::BAD_REQUEST, samples.len(), || format!("{}: {fault}", show(labels)));
        } else if self.rules.relabel.is_empty() {
            self.store(labels, samples, exemplars)?;
        } else if let Some(changed) = relabel(&Labels::from_pairs(labels.iter().copied()), &self.rules.relabel) {
            self.store(&changed.iter().collect::<Vec<_>>(), samples, exemplars)?;
        } else {
            // A sender of remote write 2.0 reports an error for samples that are not confirmed.
            let floats = samples.iter().filter(|sample| matches!(sample.value, Value::Float(_))).count();
            self.outcome.floats += floats as u64;
            self.outcome.histograms += (samples.len() - floats) as u64;
        }
        labels.clear();
        samples.clear();
        exemplars.clear();
        Ok(())
    }

    fn store(
        &mut self,
        labels: &[(&str, &str)],
        samples: &mut Vec<Sample>,
        exemplars: &[Exemplar],
    ) -> Result<(), Refusal> {
        let Self { rules, outcome, memory, key, points, now, .. } = self;
        let is_split = |label: &&(&str, &str)| rules.tenants.flags.split_label.as_deref() == Some(label.0);
        let own_tenant = labels.iter().find(is_split).map(|(_, value)| *value);
        key.clear();
        put_key(key, labels.iter().filter(|label| !is_split(label)).copied());
        let fault = match key.len() {
            0 => Some("the series has no labels".to_owned()),
            1..=MAX_KEY_BYTES => own_tenant.and_then(|name| check_tenant(name).err()),
            _ => Some(LONG_LABELS.to_owned()),
        };
        if let Some(fault) = fault {
            outcome.reject(StatusCode::BAD_REQUEST, samples.len(), || format!("{}: {fault}", show(labels)));
            return Ok(());
        }
        let accepted = TimeRange::new(now.saturating_sub(rules.max_age), now.saturating_add(rules.max_ahead));
        samples.retain_mut(|sample| {
            let Err(Refusal { status, text }) = check_sample(sample, accepted) else { return true };
            outcome.reject(status, 1, || format!("{} at {}: {text}", show(labels), rfc3339_seconds(sample.time)));
            false
        });
        samples.sort_by_key(|sample| sample.time);
        let tenant = tenant(&mut self.tenants, rules, own_tenant.unwrap_or(&self.tenant))?;
        for run in samples.chunk_by(|a, b| window_of(a.time) == window_of(b.time)) {
            points.clear();
            for Sample { time, start, value } in run {
                let start = if (0..=*time).contains(start) { *start } else { 0 };
                match value {
                    Value::Float(value) => {
                        point::put_sample(points, *time, start, *value);
                        outcome.floats += 1;
                    }
                    Value::Histogram(histogram) => {
                        point::put_histogram(points, *time, start, histogram);
                        outcome.histograms += 1;
                    }
                }
            }
            let (records, batch) = tenant.window(run[0].time, key.len() + points.len(), memory)?;
            records.series(key, points);
            batch.samples += run.len() as u64;
            batch.range = batch.range.union(TimeRange::new(run[0].time, run[run.len() - 1].time));
        }
        for exemplar in
            exemplars.iter().filter(|exemplar| rules.keeps_exemplars && accepted.contains(exemplar.timestamp))
        {
            // Senders repeat old exemplars. In their own windows, these would start a new cut again and again.
            tenant.window(*now, key.len() + exemplar.labels.size_bytes(), memory)?.0.exemplar(key, exemplar);
            outcome.exemplars += 1;
        }
        Ok(())
    }

    /// Adds the metadata of a metric, unless the request has already had some for it.
    pub(crate) fn describe(&mut self, metric: &str, metric_type: &str, help: &str, unit: &str) -> Result<(), Refusal> {
        let bytes = metric.len() + metric_type.len() + help.len() + unit.len();
        if metric.is_empty() || bytes > MAX_KEY_BYTES / 2 || self.described.contains(metric) {
            return Ok(());
        }
        self.described.insert(metric.to_owned());
        // If the series name their tenants, that of the request need not be in a hashring.
        if let Ok(tenant) = tenant(&mut self.tenants, &self.rules, &self.tenant) {
            tenant.window(self.now, bytes, &mut self.memory)?.0.metadata(metric, metric_type, help, unit);
        }
        Ok(())
    }

    /// Returns the names and external labels of the tenants of the series.
    pub(crate) fn tenants(&self) -> impl Iterator<Item = (&str, &Labels)> {
        self.tenants.iter().map(|(name, tenant)| (name.as_str(), &tenant.external))
    }

    /// Removes the records, and returns them by window.
    pub(crate) fn take_batches(&mut self) -> BTreeMap<i64, Batch> {
        let mut batches: BTreeMap<i64, Batch> = BTreeMap::new();
        for (window, (records, batch)) in
            std::mem::take(&mut self.tenants).into_values().flat_map(|tenant| tenant.windows)
        {
            batches.entry(window).or_default().append(Batch { records: records.finish(), ..batch });
        }
        batches
    }
}

/// Creates an exemplar, unless its labels are too long. As in Prometheus, such an exemplar does not fail its request.
pub(crate) fn exemplar(labels: &[(&str, &str)], value: f64, timestamp: i64) -> Option<Exemplar> {
    let fits =
        labels.iter().flat_map(|(name, value)| name.chars().chain(value.chars())).nth(MAX_EXEMPLAR_CHARS).is_none();
    fits.then(|| Exemplar {
        labels: Labels::from_pairs(labels.iter().copied().filter(|(name, _)| !name.is_empty())),
        value,
        timestamp,
    })
}

const LONG_LABELS: &str = "the labels are longer than 1 MiB";

/// Sorts labels and removes those without a value. Returns their fault, if they have one.
fn normalise(labels: &mut Vec<(&str, &str)>) -> Option<&'static str> {
    labels.retain(|(_, value)| !value.is_empty());
    if labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAX_KEY_BYTES {
        return Some(LONG_LABELS);
    }
    if !labels.is_sorted_by(|a, b| a.0 < b.0) {
        labels.sort_unstable();
        if labels.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Some("a label name occurs twice");
        }
    }
    labels.first().is_some_and(|(name, _)| name.is_empty()).then_some("a label has no name")
}

fn check_sample(sample: &mut Sample, accepted: TimeRange) -> Result<(), Refusal> {
    let conflict = |text| Err(Refusal::new(StatusCode::CONFLICT, text));
    match &mut sample.value {
        _ if sample.time < accepted.mint => conflict("the sample is too old (--tsdb.out-of-order.time-window)"),
        _ if sample.time > accepted.maxt => conflict(
            "the sample is too far in the future (--tsdb.too-far-in-future.time-window); check the clock of the sender",
        ),
        Value::Float(_) => Ok(()),
        Value::Histogram(histogram) => {
            check_histogram(histogram).map_err(|reason| Refusal::invalid(format!("invalid histogram: {reason}")))
        }
    }
}

/// Checks that a histogram can be stored in a chunk, and reduces finer schemas than 8 as Prometheus does.
fn check_histogram(histogram: &mut FloatHistogram) -> Result<(), String> {
    if histogram.is_stale() {
        *histogram = FloatHistogram::stale();
        return Ok(());
    }
    let schema = histogram.schema;
    let is_finer = (9..=30).contains(&schema);
    histogram.schema = if is_finer { 8 } else { schema };
    histogram.validate().map_err(|error| error.to_string())?;
    histogram.schema = schema;
    let sides = [&histogram.positive_spans, &histogram.negative_spans];
    let extent = |span: &Span| u64::from(span.offset.unsigned_abs()) + u64::from(span.length);
    if sides.iter().any(|spans| spans.iter().map(extent).sum::<u64>() >= i32::MAX as u64) {
        return Err("the index of a bucket is out of range".to_owned());
    }
    if is_finer {
        *histogram = histogram.reduced_to(8);
    } else if sides.into_iter().flatten().any(|span| span.length == 0) {
        histogram.compact();
    }
    Ok(())
}

/// Formats the labels of a series for a message. Prometheus logs only the beginning of a response.
fn show(labels: &[(&str, &str)]) -> String {
    let short = |text: &str| text.chars().take(60).collect::<String>();
    let shown = labels.iter().take(8).map(|(name, value)| format!("{}={:?}", short(name).escape_debug(), short(value)));
    format!("series {{{}{}}}", shown.collect::<Vec<_>>().join(", "), if labels.len() > 8 { ", ..." } else { "" })
}
