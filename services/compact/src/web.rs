//! The web UI and the HTTP API about blocks.

use crate::claim::create_mark;
use crate::config::{PageFlags, WebFlags};
use crate::group::{is_live, is_tombstone};
use crate::metrics::MarkReason;
use crate::overview::Overview;
use crate::schedule::{Compactor, CompactorParts};
use crate::storage::Storage;
use crate::work::Worker;
use axum::extract::rejection::FormRejection;
use axum::extract::{Form, Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use axum::{Router, routing::get, routing::post};
use farview_block::{BlockId, DeletionMark, FetchedBlock, MarkFile, NoCompactMark, NoDownsampleMark};
use farview_model::error::with_causes;
use farview_webui::Pages;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tower_http::CompressionLevel;
use tower_http::compression::CompressionLayer;
use tower_http::cors::CorsLayer;

/// State of the handlers.
pub(crate) struct Api<S, W> {
    pub(crate) compactor: Arc<Compactor<S, W>>,
    /// External label by which the blocks are grouped; empty for no grouping.
    pub(crate) label: String,
    /// Whether blocks can be marked.
    pub(crate) is_writable: bool,
    /// Whether this process compacts the bucket. A viewer does not know the flags of the compactor.
    pub(crate) is_compacting: bool,
    /// Maximum age of the listing that is shown.
    pub(crate) refresh: Duration,
}

/// Returns the routes of the web UI and of the API, or none if they are disabled.
///
/// # Errors
/// If the path prefix is invalid.
pub(crate) fn routes<S: Storage, W: Worker>(
    flags: &WebFlags,
    compactor: Arc<Compactor<S, W>>,
) -> anyhow::Result<Router> {
    if flags.disable {
        return Ok(Router::new());
    }
    let label = flags.label.clone();
    let refresh = flags.viewer_interval.into();
    serve(&flags.pages, Api { compactor, label, is_writable: !flags.disable_admin, is_compacting: true, refresh })
}

/// Returns the routes of the web UI and of `api`.
///
/// # Errors
/// If a path prefix is invalid.
pub(crate) fn serve<S: Storage, W: Worker>(flags: &PageFlags, api: Api<S, W>) -> anyhow::Result<Router> {
    let routes = farview_webui::router(Pages::Blocks).nest("/api/v1", router(api));
    let routes = routes.layer(CompressionLayer::new().gzip(true).quality(CompressionLevel::Fastest));
    let routes = if flags.disable_cors { routes } else { routes.layer(CorsLayer::permissive()) };
    farview_webui::mount(Pages::Blocks, routes, &flags.route_prefix, &flags.external_prefix)
}

/// Returns the routes below `/api/v1`.
fn router<S: Storage, W: Worker>(api: Api<S, W>) -> Router {
    Router::new()
        .route("/blocks", get(blocks::<S, W>))
        .route("/blocks/overview", get(overview::<S, W>))
        .route("/blocks/mark", post(mark::<S, W>))
        .route("/blocks/{id}", get(block::<S, W>))
        .with_state(Arc::new(api))
}

#[derive(Debug, Deserialize)]
struct Selection {
    #[serde(default)]
    view: String,
}

/// Responds in the format of Thanos' block viewer: with all blocks, or with `view=loaded` only with those that the compactor uses.
async fn blocks<S: Storage, W: Worker>(
    State(api): State<Arc<Api<S, W>>>,
    Query(selection): Query<Selection>,
) -> Json<Value> {
    api.refresh();
    let status = &api.compactor.status;
    let view = status.view();
    let is_shown = |block: &FetchedBlock| match selection.view.as_str() {
        "loaded" => is_live(block) && view.as_ref().is_some_and(|view| !view.excluded.contains_key(&block.meta.ulid)),
        _ => !is_tombstone(&block.meta),
    };
    let blocks = view.iter().flat_map(|view| view.fetched.blocks.values()).filter(|block| is_shown(block));
    let metas: Vec<Value> = blocks.map(|block| serde_json::to_value(block.meta.as_ref()).unwrap_or_default()).collect();
    let refreshed = jiff::Timestamp::from_millisecond(view.as_ref().map_or(0, |view| view.time)).unwrap_or_default();
    succeed(json!({
        "label": api.label, "blocks": metas, "refreshedAt": refreshed.to_string(), "err": status.notes().trouble,
    }))
}

/// Responds with everything that the Blocks page shows.
async fn overview<S: Storage, W: Worker>(State(api): State<Arc<Api<S, W>>>) -> Response {
    api.refresh();
    let CompactorParts { status, owner, pace, .. } = &**api.compactor;
    let notes = status.notes();
    let trouble = notes.trouble.map(|why| format!("The bucket cannot be listed: {why}"));
    let warnings: Vec<String> = trouble.into_iter().chain(notes.paused).chain(notes.kept).collect();
    let mut data = Overview::new(status, owner, pace.patience.as_millis() as i64, &api.label, api.is_writable);
    let view = status.view().filter(|_| api.is_compacting);
    data.next = view.map(|view| api.compactor.outlook(&view, &data.jobs));
    #[derive(Serialize)]
    struct Answer {
        status: &'static str,
        data: Overview,
        warnings: Vec<String>,
    }
    Json(Answer { status: "success", data, warnings }).into_response()
}

/// Responds with `meta.json`, files and marks of one block.
async fn block<S: Storage, W: Worker>(State(api): State<Arc<Api<S, W>>>, Path(id): Path<String>) -> Response {
    let view = api.compactor.status.view();
    let block = id.parse::<BlockId>().ok().and_then(|id| view.as_ref()?.fetched.blocks.get(&id));
    let Some(block) = block else { return refuse(StatusCode::NOT_FOUND, "there is no such block") };
    let mut marks = Vec::new();
    for file in [DeletionMark::NAME, NoCompactMark::NAME, NoDownsampleMark::NAME] {
        // The last listing may be older than the mark.
        let mark = match api.compactor.storage.get(&format!("{id}/{file}")).await {
            Ok(bytes) => serde_json::from_slice::<Value>(&bytes).unwrap_or_default(),
            Err(error) if error.is_not_found() => continue,
            Err(error) => return refuse(StatusCode::BAD_GATEWAY, &error.to_string()),
        };
        let times = ["deletion_time", "no_compact_time", "no_downsample_time"];
        let time = times.iter().find_map(|key| mark[*key].as_i64()).unwrap_or_default();
        let text = |key: &str| mark[key].as_str().unwrap_or_default().to_owned();
        marks.push(json!({
            "file": file, "time": time.saturating_mul(1_000), "reason": text("reason"), "details": text("details"),
        }));
    }
    let files = block.objects.files.iter().map(|(path, bytes)| json!({"path": path, "bytes": bytes}));
    let files: Vec<Value> = files.collect();
    succeed(json!({"meta": block.meta.as_ref(), "files": files, "marks": marks})).into_response()
}

impl<S: Storage, W: Worker> Api<S, W> {
    /// Lists the bucket in the background if the last listing is too old.
    fn refresh(&self) {
        if !self.compactor.is_outdated(self.refresh) {
            return;
        }
        let compactor = Arc::clone(&self.compactor);
        tokio::spawn(async move {
            if let Err(error) = compactor.view().await {
                tracing::warn!(error = with_causes(error.as_ref()), "cannot list the bucket for the Blocks page");
            }
        });
    }
}

/// Parameters of `/api/v1/blocks/mark`, in the URL or in a form.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Marking {
    id: String,
    action: String,
    detail: String,
}

/// Marks a block, as the block viewer of Thanos does.
async fn mark<S: Storage, W: Worker>(
    State(api): State<Arc<Api<S, W>>>,
    Query(query): Query<Marking>,
    form: Result<Form<Marking>, FormRejection>,
) -> Response {
    if !api.is_writable {
        return refuse(StatusCode::FORBIDDEN, "marking blocks is disabled by --disable-admin-operations");
    }
    let Marking { id, action, detail: details } = match form {
        Ok(Form(form)) if !form.id.is_empty() => form,
        _ => query,
    };
    let Ok(id) = id.parse::<BlockId>() else {
        return refuse(StatusCode::BAD_REQUEST, "id is not the ULID of a block");
    };
    let compactor = &api.compactor;
    if compactor.status.view().is_none_or(|view| !view.fetched.blocks.contains_key(&id)) {
        return refuse(StatusCode::NOT_FOUND, "there is no such block");
    }
    let version = 1;
    let now = compactor.storage.now().div_euclid(1_000);
    let (marker, created) = match action.as_str() {
        "DELETION" => {
            let mark = DeletionMark { id, version, details, deletion_time: now };
            (DeletionMark::NAME, create_mark(&compactor.storage, id, &mark).await)
        }
        "NO_COMPACTION" => {
            let mark = NoCompactMark { id, version, details, no_compact_time: now, reason: "manual".to_owned() };
            (NoCompactMark::NAME, create_mark(&compactor.storage, id, &mark).await)
        }
        _ => return refuse(StatusCode::BAD_REQUEST, "action must be DELETION or NO_COMPACTION"),
    };
    match created {
        Ok(_) => {
            compactor.metrics.marked(MarkReason::Manual(marker));
            compactor.has_changed();
            succeed(Value::Null).into_response()
        }
        Err(error) => refuse(StatusCode::BAD_GATEWAY, &error.to_string()),
    }
}

fn succeed(data: Value) -> Json<Value> {
    Json(json!({"status": "success", "data": data}))
}

pub(crate) fn refuse(status: StatusCode, error: &str) -> Response {
    let kind = if status.is_server_error() { "internal" } else { "bad_data" };
    (status, Json(json!({"status": "error", "errorType": kind, "error": error}))).into_response()
}
