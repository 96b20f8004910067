//! `/api/v1/admin/tsdb/delete_series`, as in Prometheus.

use crate::config::WebFlags;
use crate::cut_points;
use crate::deletion::request;
use crate::group::HOUR;
use crate::web::refuse;
use axum::body::Bytes;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use farview_block::deletions::Request;
use farview_block::{BlockError, Inventory};
use farview_model::TimeRange;
use farview_model::error::with_causes;
use farview_objstore::Bucket;
use serde_json::json;
use std::collections::BTreeSet;
use url::form_urlencoded;

/// Returns the route. It explains the flag if it is disabled.
pub(crate) fn routes(flags: &WebFlags, bucket: Bucket) -> Router {
    let grace = flags.enable_admin_api.then(|| flags.deletion_grace.as_millis());
    Router::new().route("/api/v1/admin/tsdb/delete_series", post(delete).put(delete)).with_state((bucket, grace))
}

async fn delete(
    State((bucket, grace)): State<(Bucket, Option<i64>)>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Response {
    let Some(grace) = grace else {
        return refuse(
            StatusCode::FORBIDDEN,
            "admin APIs are disabled: start the compactor with --web.enable-admin-api",
        );
    };
    let query = query.unwrap_or_default();
    let parameters = form_urlencoded::parse(&body).chain(form_urlencoded::parse(query.as_bytes()));
    let requests = match requests(
        &parameters.map(|(name, value)| (name.into(), value.into())).collect::<Vec<_>>(),
        grace,
        bucket.now(),
    ) {
        Ok(requests) => requests,
        Err(error) => return refuse(StatusCode::BAD_REQUEST, &with_causes(error.as_ref())),
    };
    let warnings = match warnings(&bucket, &requests).await {
        Ok(warnings) => warnings,
        Err(error) => return refuse(StatusCode::BAD_GATEWAY, &error.to_string()),
    };
    for request in requests {
        if let Err(error) = request.write(&bucket).await {
            return refuse(StatusCode::BAD_GATEWAY, &error.to_string());
        }
        tracing::info!(id = %request.id, "accepted a deletion of series");
    }
    if warnings.is_empty() {
        return StatusCode::NO_CONTENT.into_response();
    }
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    Json(json!({"status": "success", "warnings": warnings})).into_response()
}

/// Describes the downsampled data that these requests delete beyond their range, which they have in common.
async fn warnings(bucket: &Bucket, requests: &[Request]) -> Result<BTreeSet<String>, BlockError> {
    let is_cut = |time: i64| time > 0 && time % HOUR != 0 && time < bucket.now() - HOUR;
    let mut ranges = requests.iter().map(|request| request.deletion.range);
    if !ranges.any(|range| range.mint > 0 || is_cut(range.maxt + 1)) {
        return Ok(BTreeSet::new());
    }
    let inventory = Inventory::read(bucket).await?;
    Ok(requests.iter().flat_map(|request| cut_points::warnings(&inventory, &request.deletion)).collect())
}

fn requests(parameters: &[(String, String)], grace: i64, now: i64) -> anyhow::Result<Vec<Request>> {
    let values = |wanted: &'static str| {
        parameters.iter().filter(move |(name, value)| name == wanted && !value.is_empty()).map(|(_, value)| value)
    };
    let time = |name, default| {
        let Some(text) = values(name).next() else { return Ok(default) };
        let seconds = text
            .parse::<f64>()
            .ok()
            .filter(|seconds| seconds.is_finite())
            .map(|seconds| (seconds * 1_000.0).round() as i64);
        let time = seconds.or_else(|| Some(text.parse::<jiff::Timestamp>().ok()?.as_millisecond()));
        time.ok_or_else(|| anyhow::anyhow!("invalid parameter {name}: expected seconds since the epoch, or RFC 3339"))
    };
    let range = TimeRange::new(time("start", i64::MIN)?, time("end", i64::MAX)?);
    anyhow::ensure!(values("match[]").next().is_some(), "no match[] parameter provided");
    values("match[]").map(|selector| request(selector, range, grace, now)).collect()
}
