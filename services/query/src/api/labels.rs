//! `/series`, `/labels`, `/label/{name}/values`.

use super::Api;
use super::error::ApiError;
use super::params::Params;
use super::response;
use super::retries::Retries;
use crate::cache::Status;
use crate::evaluate::listing::{Found, Listing};
use crate::request::Notes;
use crate::request::with_reservation;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::response::Response;
use farview_model::time::unix_millis;
use farview_model::{ErrorKind, TimeRange};
use farview_promql::answer_json;
use serde_json::json;
use std::sync::Arc;

fn range(api: &Api, params: &Params) -> Result<TimeRange, ApiError> {
    let now = unix_millis(farview_host::now());
    let (mint, maxt) = match api.settings.metadata_range {
        0 => (i64::MIN, i64::MAX),
        range => (now - range, now),
    };
    let range = TimeRange::new(params.time("start")?.unwrap_or(mint), params.time("end")?.unwrap_or(maxt));
    if range.is_empty() {
        return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
    }
    Ok(range)
}

/// Lists the values of a label, the names of all labels if it is empty, or series if it is `None`. The result may
/// exceed a `limit` other than 0.
async fn list(api: &Api, params: &Params, label: Option<&str>, limit: usize) -> Result<(Found, Status), ApiError> {
    let mut selectors = params.selectors("match[]")?;
    if selectors.is_empty() {
        if label.is_none() {
            return Err(ApiError::new(ErrorKind::Invalid, "no match[] parameter provided"));
        }
        selectors.push(Vec::new());
    }
    let range = range(api, params)?;
    let attempts = api.settings.labels;
    let run = params.run_with(&api.settings, attempts.partial_response, api.engine.budget())?;
    // Lists of labels have the replica labels unless the request has deduplication parameters: dashboards offer them as variables.
    let told = ["dedup", "replicaLabels[]", "replicaLabels"].iter().any(|name| params.get(name).is_some());
    let dropped = if told || label.is_none() { run.replica_labels.clone() } else { Vec::new() };
    let listing = Listing { label: label.map(str::to_owned), selectors, dropped, limit };
    let mut retries = Retries::new(attempts.retries);
    loop {
        match api.cache.list(&run, &listing, range, params.no_store()).await {
            Ok(answer) => return Ok(answer),
            Err(error) => retries.wait(&run, error.into()).await?,
        }
    }
}

async fn answer(api: &Api, params: &Params, op: &'static str, label: Option<&str>) -> Result<Response, ApiError> {
    let limit = params.limit()?;
    let (Found { series, values, mut notes, mut memory }, status) = list(api, params, label, limit).await?;
    if limit > 0 && series.len() + values.len() > limit {
        notes.warnings.push("results truncated due to limit".to_owned());
    }
    let count = if limit > 0 { limit } else { usize::MAX };
    let sizes = series.iter().map(|labels| labels.size_bytes()).chain(values.iter().map(String::len));
    memory.resize(sizes.map(|size| size as u64 + 32).sum()).map_err(farview_storeapi::StoreError::from)?;
    let series = series.into_iter().map(|labels| {
        let mut text = String::new();
        answer_json::push_labels(&mut text, &labels);
        text
    });
    let items = series.chain(values.into_iter().map(|value| json!(value).to_string())).take(count);
    Ok(api.cache.report(op, status, response::success(with_reservation(array(items), memory), &notes)))
}

/// Returns the pieces of a JSON array. Each is made when the client has taken the one before.
fn array(items: impl Iterator<Item = String>) -> impl Iterator<Item = String> {
    const PIECE: usize = 64 << 10;
    let mut items = items.enumerate();
    let pieces = std::iter::from_fn(move || {
        let mut text = String::new();
        while text.len() < PIECE
            && let Some((at, item)) = items.next()
        {
            text.extend([if at > 0 { "," } else { "" }, &item]);
        }
        Some(text).filter(|text| !text.is_empty())
    });
    std::iter::once("[".to_owned()).chain(pieces).chain(["]".to_owned()])
}

/// `/series`
pub(super) async fn series(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    answer(&api, &params, "series", None).await
}

/// `/labels`
pub(super) async fn names(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    answer(&api, &params, "label_names", Some("")).await
}

/// `/label/{name}/values`
pub(super) async fn values(
    State(api): State<Arc<Api>>,
    name: Result<Path<String>, PathRejection>,
    params: Params,
) -> Result<Response, ApiError> {
    // Fails if the path is not UTF-8.
    let Path(name) = name.map_err(|error| ApiError::new(ErrorKind::Invalid, error.body_text()))?;
    let name = farview_model::escape::unescape_name(&name);
    if name.is_empty() {
        return Err(ApiError::new(ErrorKind::Invalid, format!("invalid label name: {name:?}")));
    }
    answer(&api, &params, "label_values", Some(&name)).await
}

/// Returns the values of a label, or the names of all labels if `label` is empty, sorted.
pub(super) async fn all_of(api: &Api, params: &Params, label: &str) -> Result<(Notes, Vec<String>), ApiError> {
    let (found, _) = list(api, params, Some(label), 0).await?;
    Ok((found.notes, found.values.into_iter().collect()))
}
