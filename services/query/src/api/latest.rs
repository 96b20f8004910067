//! `/federate`: the latest sample of each selected series, in Prometheus' text format.

use super::Api;
use super::error::ApiError;
use super::params::Params;
use super::raw::Raw;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use farview_model::labels::is_legacy_name;
use farview_model::number::push_g;
use farview_model::time::unix_millis;
use farview_model::{ErrorKind, Labels, METRIC_NAME, Samples, TimeRange, is_stale_nan};
use farview_storeapi::StoreError;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) async fn federate(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let selectors = params.selectors("match[]")?;
    if selectors.is_empty() {
        return Err(ApiError::new(ErrorKind::Invalid, "no match[] parameter provided"));
    }
    let (now, lookback) = (unix_millis(farview_host::now()), api.engine.engine.options().lookback_delta);
    let raw = Raw::start(api, &params, lookback).await?;
    let (mut memory, mut metrics) =
        (raw.run.budget.reserve(0).map_err(StoreError::from)?, BTreeMap::<String, BTreeMap<_, _>>::new());
    for matchers in selectors {
        let mut selected = raw.select(matchers, TimeRange::new(now - lookback + 1, now), 0)?;
        while let Some(batch) =
            selected.next(|labels, samples| Ok(latest(samples).map(|sample| (labels, sample)))).await?
        {
            for (labels, sample) in batch.into_iter().flatten().filter(|(labels, _)| !labels.metric_name().is_empty()) {
                memory.grow(3 * labels.size_bytes() as u64 + 128).map_err(StoreError::from)?;
                metrics.entry(labels.metric_name().to_owned()).or_default().insert(labels, sample);
            }
        }
    }
    let mut text = String::new();
    for (metric, series) in metrics {
        let is_plain = is_legacy_name(&metric.replace(':', "_"));
        let name = if is_plain { metric } else { quoted(&metric) };
        text += &format!("# TYPE {name} untyped\n");
        for (labels, (time, value)) in series {
            let inner =
                (!is_plain).then(|| name.clone()).into_iter().chain(pairs(&labels)).collect::<Vec<_>>().join(",");
            text += &format!("{}{{{inner}}} ", if is_plain { &name } else { "" });
            push_g(&mut text, value);
            text += &format!(" {time}\n");
        }
    }
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response())
}

/// Returns the last sample if it is a float. As in Prometheus, the text format has no native histograms.
fn latest(samples: &Samples) -> Option<(i64, f64)> {
    let (time, value) = samples.timestamps.last().zip(samples.values.last())?;
    (!is_stale_nan(*value) && samples.histogram_timestamps.last() < Some(time)).then_some((*time, *value))
}

fn pairs(labels: &Labels) -> impl Iterator<Item = String> {
    let pair = |(name, value): (&str, &str)| {
        format!("{}={}", if is_legacy_name(name) { name.to_owned() } else { quoted(name) }, quoted(value))
    };
    labels.iter().filter(|(name, _)| *name != METRIC_NAME).map(pair)
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
}
