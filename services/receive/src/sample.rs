//! Series and samples as they were sent, and their checks.

use crate::refusal::Refusal;
use axum::http::StatusCode;
use farview_head::record::MAX_KEY_BYTES;
use farview_model::metadata::Exemplar;
use farview_model::{FloatHistogram, Labels, Span, TimeRange};

/// Maximum size of the labels of an exemplar in characters, as in OpenMetrics.
const MAX_EXEMPLAR_CHARS: usize = 128;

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

pub(crate) const LONG_LABELS: &str = "the labels are longer than 1 MiB";

/// Sorts labels and removes those without a value. Returns their fault, if they have one.
pub(crate) fn normalise(labels: &mut Vec<(&str, &str)>) -> Option<&'static str> {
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

pub(crate) fn check_sample(sample: &mut Sample, accepted: TimeRange) -> Result<(), Refusal> {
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
pub(crate) fn show(labels: &[(&str, &str)]) -> String {
    let short = |text: &str| text.chars().take(60).collect::<String>();
    let shown = labels.iter().take(8).map(|(name, value)| format!("{}={:?}", short(name).escape_debug(), short(value)));
    format!("series {{{}{}}}", shown.collect::<Vec<_>>().join(", "), if labels.len() > 8 { ", ..." } else { "" })
}
