//! JSON responses. Results are written directly from the engine's columns.

use crate::request::{EndpointStats, MissingSource, Notes, QueryRun};
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use farview_model::Reservation;
use farview_model::{Labels, TimeRange};
use farview_promql::engine::OperatorNode;
use farview_storeapi::MissingData;
use farview_storeapi::StoreError;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

/// Header that tells whether the answer is complete.
const COMPLETE: HeaderName = HeaderName::from_static("x-farview-complete");

/// Header of an incomplete answer with the labels that deduplication has removed. A ruler needs them to tell which results a missing source
/// can affect.
pub(super) const REPLICA_LABELS: HeaderName = HeaderName::from_static("x-farview-replica-labels");

/// Formats a time for JSON.
pub(super) fn rfc3339(t: std::time::SystemTime) -> String {
    jiff::Timestamp::try_from(t).map(|t| t.to_string()).unwrap_or_default()
}

/// Returns the headers of an answer with these notes.
pub(super) fn headers(notes: &Notes) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(COMPLETE, HeaderValue::from_static(if notes.complete { "true" } else { "false" }));
    if !notes.complete {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    headers
}

/// Approximate maximum size of a response that is sent with a known length, in bytes. Larger ones are streamed.
const WHOLE: usize = 64 << 10;

/// Returns a response with `data`, whose pieces form one JSON value. Pieces are created when the client is ready to
/// receive them.
pub(crate) fn success(data: impl Iterator<Item = String> + Send + 'static, notes: &Notes) -> Response {
    let mut end = String::new();
    for (name, texts) in [("warnings", &notes.warnings), ("infos", &notes.infos)] {
        if !texts.is_empty() {
            end.push_str(&format!(",\"{name}\":{}", json!(texts)));
        }
    }
    end.push('}');
    let mut pieces = data.chain([end]);
    let mut first = "{\"status\":\"success\",\"data\":".to_owned();
    while first.len() < WHOLE
        && let Some(piece) = pieces.next()
    {
        first.push_str(&piece);
    }
    let body = match pieces.next() {
        None => Body::from(first),
        Some(next) => {
            let pieces = [first, next].into_iter().chain(pieces);
            Body::from_stream(futures::stream::iter(pieces.map(Ok::<_, Infallible>)))
        }
    };
    (StatusCode::OK, headers(notes), body).into_response()
}

/// Returns a body whose memory stays reserved until the client has received it.
pub(crate) fn reserved(mut bytes: Vec<u8>, mut memory: Reservation) -> Result<Body, StoreError> {
    struct Reserved(Vec<u8>, #[expect(dead_code, reason = "it is only held")] Reservation);

    impl AsRef<[u8]> for Reserved {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    bytes.shrink_to_fit();
    memory.resize(bytes.len() as u64)?;
    Ok(axum::body::Bytes::from_owner(Reserved(bytes, memory)).into())
}

/// Returns a response with `data`.
pub(crate) fn json(data: &Json, notes: &Notes) -> Response {
    success(std::iter::once(data.to_string()), notes)
}

/// Returns a response with data of this process. It is always complete.
pub(crate) fn local(data: &Json) -> Response {
    json(data, &Notes { complete: true, ..Notes::default() })
}

/// Returns the operator tree with the cost of each operator, in the format of Thanos. Times include those of the
/// children.
pub(crate) fn analysis(node: &OperatorNode) -> Json {
    json!({
        "name": node.name,
        "executionTime": format!("{:?}", Duration::from_nanos(node.nanos)),
        "totalSamples": node.samples,
        "series": node.series,
        "children": node.children.iter().map(analysis).collect::<Vec<_>>(),
    })
}

/// Returns the operator tree.
pub(crate) fn explanation(node: &OperatorNode) -> Json {
    let mut explained =
        json!({ "name": node.name, "children": node.children.iter().map(explanation).collect::<Vec<_>>() });
    if !node.placements.is_empty() {
        explained["evaluation"] = json!(node.placements);
    }
    explained
}

/// Returns the statistics of all endpoints, with the field names of Thanos.
pub(crate) fn fanout(endpoint_stats: &BTreeMap<String, EndpointStats>) -> Json {
    let all = endpoint_stats.iter().map(|(address, stats)| {
        let mut entry = json!({
            "endpointAddr": address,
            "duration": stats.duration.as_secs_f64(),
            "bytesProcessed": stats.bytes,
            "numResponses": stats.responses,
            "series": stats.series,
            "chunks": stats.chunks,
            "samples": stats.samples,
        });
        if let Some(error) = &stats.error {
            entry["error"] = json!(error);
        }
        entry
    });
    Json::Array(all.collect())
}

/// Converts labels to a JSON object.
pub(crate) fn labels(labels: &Labels) -> Json {
    Json::Object(labels.iter().map(|(name, value)| (name.to_owned(), json!(value))).collect())
}

/// Converts missing data to JSON.
pub(crate) fn missing_data(missing: &MissingData) -> Json {
    json!({
        "component": missing.component,
        "endpoint": missing.endpoint,
        "labels": labels(&missing.labels),
        "since": missing.since,
        "problem": missing.problem,
        "replicaAnswers": missing.replica_answers,
    })
}

/// Returns the data for `completeness=true`: the numbers of expected, answering, failed and unknown endpoints, and the
/// points of the answer that missing data may affect. `margin` is the time that was read before the first window, in ms.
pub(crate) fn completeness(run: &QueryRun, points: TimeRange, margin: i64) -> Json {
    let with_margin = TimeRange::new(points.mint.saturating_sub(margin), points.maxt);
    let endpoint_stats = run.endpoint_stats();
    let missing: Vec<MissingSource> = run.missing_sources();
    let failed = endpoint_stats.values().filter(|stats| stats.error.is_some()).count();
    let unknown = missing.iter().filter(|source| !source.known).count();
    let gaps = run.gaps().into_iter().filter_map(|gap| {
        let TimeRange { mint, maxt } =
            Some(gap.affected_points(with_margin).intersect(points)).filter(|range| !range.is_empty())?;
        Some(json!({ "endpoint": gap.endpoint, "minTime": mint, "maxTime": maxt }))
    });
    json!({
        "complete": run.is_complete(),
        "expected": endpoint_stats.len() + missing.len(),
        "answered": endpoint_stats.len() - failed,
        "failed": failed + missing.len() - unknown,
        "unknown": unknown,
        "endpoints": fanout(&endpoint_stats),
        "missing": missing,
        "lacks": run.missing_data().iter().map(missing_data).collect::<Vec<_>>(),
        "skipped": run.skipped_endpoints(),
        "gaps": gaps.collect::<Vec<_>>(),
    })
}
