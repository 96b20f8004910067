//! `/federate`: the latest sample of each selected series, in Prometheus' text or protobuf format.

mod format;
mod protobuf;

use super::Api;
use super::error::ApiError;
use super::params::Params;
use super::raw::Raw;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use farview_model::labels::is_legacy_name;
use farview_model::number::push_g;
use farview_model::time::unix_millis;
use farview_model::{ErrorKind, FloatHistogram, Labels, METRIC_NAME, Samples, TimeRange, is_stale_nan};
use farview_storeapi::StoreError;
use format::{Escaping, Format};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The value of a sample.
enum Value {
    Float(f64),
    Histogram(Arc<FloatHistogram>),
}

/// The latest time and value of each series of a metric.
type Family = BTreeMap<Labels, (i64, Value)>;

pub(crate) async fn federate(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    params: Params,
) -> Result<Response, ApiError> {
    let selectors = params.selectors("match[]")?;
    if selectors.is_empty() {
        return Err(ApiError::new(ErrorKind::Invalid, "no match[] parameter provided"));
    }
    let now = unix_millis(farview_host::now());
    let lookback = api.engine.engine.options().lookback_delta;
    let raw = Raw::start(api, &params, lookback).await?;
    let mut memory = raw.run.budget.reserve(0).map_err(StoreError::from)?;
    let mut metrics = BTreeMap::<String, Family>::new();
    for matchers in selectors {
        let mut selected = raw.select(matchers, TimeRange::new(now - lookback + 1, now), 0)?;
        while let Some(batch) =
            selected.next(|labels, samples| Ok(latest(samples).map(|sample| (labels, sample)))).await?
        {
            for (labels, sample) in batch.into_iter().flatten().filter(|(labels, _)| !labels.metric_name().is_empty()) {
                let value_bytes = if let Value::Histogram(histogram) = &sample.1 { histogram.size_bytes() } else { 0 };
                memory.grow(3 * (labels.size_bytes() + value_bytes) as u64 + 128).map_err(StoreError::from)?;
                metrics.entry(labels.metric_name().to_owned()).or_default().insert(labels, sample);
            }
        }
    }
    let format =
        Format::negotiate(headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default());
    let write = if format.is_protobuf { protobuf::write } else { write_text };
    let mut body = Vec::new();
    metrics
        .iter()
        .for_each(|(metric, family)| write(&format.escaping.apply(metric), family, format.escaping, &mut body));
    Ok(([(header::CONTENT_TYPE, format.content_type())], super::response::reserved(body, memory)?).into_response())
}

/// Returns the last sample, unless it is a stale marker.
fn latest(samples: &Samples) -> Option<(i64, Value)> {
    let float_time = samples.timestamps.last();
    if samples.histogram_timestamps.last() > float_time {
        let (time, histogram) = samples.histogram_timestamps.last().zip(samples.histograms.last())?;
        return (!is_stale_nan(histogram.sum)).then(|| (*time, Value::Histogram(Arc::clone(histogram))));
    }
    let (time, value) = float_time.zip(samples.values.last())?;
    (!is_stale_nan(*value)).then_some((*time, Value::Float(*value)))
}

/// Returns the escaped names and the values of the labels. With an empty `instance`, a scraper does not add the address of this service.
fn pairs(labels: &Labels, escaping: Escaping) -> impl Iterator<Item = (String, &str)> {
    let instance = labels.get("instance").is_none().then_some(("instance", ""));
    let own = labels.iter().filter(|(name, _)| *name != METRIC_NAME);
    own.chain(instance).map(move |(name, value)| (escaping.of_label(name), value))
}

/// Writes the floats of a metric. As in Prometheus, the text format has no native histograms.
fn write_text(metric: &str, family: &Family, escaping: Escaping, out: &mut Vec<u8>) {
    let is_plain = is_legacy_name(&metric.replace(':', "_"));
    let name = if is_plain { metric.to_owned() } else { quoted(metric) };
    let pair = |(name, value): (String, &str)| {
        format!("{}={}", if is_legacy_name(&name) { name } else { quoted(&name) }, quoted(value))
    };
    let mut text = String::new();
    for (labels, (time, value)) in family {
        let Value::Float(value) = value else { continue };
        if text.is_empty() {
            text = format!("# TYPE {name} untyped\n");
        }
        let inner =
            Vec::from_iter((!is_plain).then(|| name.clone()).into_iter().chain(pairs(labels, escaping).map(pair)));
        text += &format!("{}{{{}}} ", if is_plain { &name } else { "" }, inner.join(","));
        push_g(&mut text, *value);
        text += &format!(" {time}\n");
    }
    out.extend(text.into_bytes());
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
}
