//! The web page and the HTTP API about blocks.

use crate::block_set::BlockSet;
use crate::config::WebFlags;
use crate::status::Status;
use anyhow::Context;
use arc_swap::ArcSwap;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, header};
use axum::response::{Html, IntoResponse, Json, Response};
use axum::{Router, routing::get};
use serde_json::{Value, json};
use std::fmt::Write;
use std::sync::Arc;
use tower_http::compression::CompressionLayer;
use tower_http::cors::CorsLayer;

/// Returns the routes of the pages, or none if they are disabled.
///
/// # Errors
/// If the prefix of links is invalid.
pub(crate) fn routes(
    flags: &WebFlags,
    blocks: Arc<ArcSwap<BlockSet>>,
    status: Arc<ArcSwap<Status>>,
) -> anyhow::Result<Router> {
    if flags.disable {
        return Ok(Router::new());
    }
    let prefix = Prefix::new(&flags.external_prefix, &flags.prefix_header)?;
    let pages = router(Pages { blocks, status, label: flags.label.clone(), prefix });
    let pages = pages.layer(CompressionLayer::new().gzip(true));
    Ok(if flags.disable_cors { pages } else { pages.layer(CorsLayer::permissive()) })
}

/// State of the handlers.
#[derive(Clone)]
struct Pages {
    blocks: Arc<ArcSwap<BlockSet>>,
    status: Arc<ArcSwap<Status>>,
    /// External label by which the blocks are grouped; empty for no grouping.
    label: String,
    prefix: Prefix,
}

/// Path prefix of links, set by `--web.external-prefix` or `--web.prefix-header`.
#[derive(Debug, Clone)]
enum Prefix {
    /// A fixed path without a trailing slash; empty for no prefix.
    Fixed(String),
    /// The path is in this header of each request.
    Header(HeaderName),
}

impl Prefix {
    /// Parses `--web.external-prefix` and `--web.prefix-header`. The first takes precedence.
    ///
    /// # Errors
    /// If the path or the header name is invalid.
    fn new(external: &str, header: &str) -> anyhow::Result<Self> {
        if external.is_empty() && !header.is_empty() {
            return Ok(Self::Header(header.parse().with_context(|| format!("--web.prefix-header={header}"))?));
        }
        let url = external.parse::<axum::http::Uri>().ok().filter(|url| url.scheme().is_some());
        let path = plain(url.as_ref().map_or(external, |url| url.path())).with_context(|| {
            format!("--web.external-prefix={external}: expected a path of letters, digits, '-', '.', '_' and '~'")
        });
        Ok(Self::Fixed(path?))
    }

    /// Returns the link to `path`.
    fn link(&self, headers: &HeaderMap, path: &str) -> String {
        let prefix = match self {
            Self::Fixed(path) => path.clone(),
            // The value is untrusted: accept only plain paths, so that nothing else can be injected into the page.
            Self::Header(name) => headers.get(name).and_then(|value| plain(value.to_str().ok()?)).unwrap_or_default(),
        };
        // All pages are one level deep, so without a prefix, relative links work behind any proxy.
        if prefix.is_empty() { path.to_owned() } else { format!("{prefix}/{path}") }
    }
}

/// Normalises a path to a leading and no trailing slash. Returns `None` if it has other characters than those of a plain path.
fn plain(prefix: &str) -> Option<String> {
    let path = prefix.trim_matches('/');
    let plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "/-._~".contains(c)) && !path.contains("//");
    plain.then(|| if path.is_empty() { String::new() } else { format!("/{path}") })
}

/// Returns the routes of the pages.
fn router(pages: Pages) -> Router {
    Router::new()
        .route("/", get(page))
        .route("/blocks", get(page))
        .route("/loaded", get(page))
        .route("/api/v1/blocks", get(blocks))
        .with_state(pages)
}

/// Returns the data of Thanos' block viewer, and additionally the faults of blocks.
async fn blocks(State(pages): State<Pages>) -> Json<Value> {
    let set = pages.blocks.load_full();
    let status = pages.status.load_full();
    let metas: Vec<Value> =
        set.blocks.values().map(|block| serde_json::to_value(block.meta.as_ref()).unwrap_or_default()).collect();
    let trouble: Vec<Value> = set
        .blocks
        .values()
        .filter_map(|block| {
            let (failures, error) = block.last_failure()?;
            Some(json!({"ulid": block.id, "failures": failures, "error": error, "quarantined": block.quarantined().is_some()}))
        })
        .collect();
    let unreadable: Vec<&String> = status.unreadable.iter().map(|(_, why)| why).collect();
    let excluded: Vec<Value> =
        status.excluded.iter().map(|(id, why)| json!({"ulid": id, "state": why.word()})).collect();
    let refreshed = jiff::Timestamp::from_millisecond(status.synced).unwrap_or_default();
    Json(json!({"status": "success", "data": {
        "label": pages.label, "blocks": metas, "refreshedAt": refreshed.to_string(), "err": status.listing_error,
        "trouble": trouble, "unreadable": unreadable, "excluded": excluded, "partial": status.partial,
    }}))
}

async fn page(State(pages): State<Pages>, headers: HeaderMap) -> Response {
    let set = pages.blocks.load_full();
    let status = pages.status.load_full();
    let time = |millis: i64| {
        let text = jiff::Timestamp::from_millisecond(millis).map(|time| time.strftime("%Y-%m-%d %H:%M:%S").to_string());
        text.unwrap_or_else(|_| millis.to_string())
    };
    let mut rows = String::new();
    let mut blocks: Vec<_> = set.blocks.values().rev().collect();
    blocks.sort_by_key(|block| block.external.labels().get(&pages.label));
    for block in blocks {
        let meta = &block.meta;
        let trouble = match (block.quarantined(), block.last_failure()) {
            (Some(why), _) => why,
            (None, Some((_, error))) => error,
            (None, None) => String::new(),
        };
        let resolution = match block.resolution {
            0 => "raw".to_owned(),
            millis => format!("{} s", millis / 1_000),
        };
        let _ = write!(
            rows,
            "<tr><td><code>{}</code><td>{}<td>{}<td>{resolution}<td>{}<td>{}<td>{}<td>{}<td>{}</tr>",
            block.id,
            time(meta.min_time),
            time(meta.max_time),
            meta.compaction.level,
            meta.stats.num_series,
            meta.stats.num_samples,
            escape(&block.external.labels().to_string()),
            escape(&trouble),
        );
    }
    let mut notices = String::new();
    for notice in status.notices() {
        let _ = write!(notices, "<p class=bad>{}</p>", escape(&notice));
    }
    let page = include_str!("pages.html")
        .replace("{count}", &set.blocks.len().to_string())
        .replace("{synced}", &time(status.synced))
        .replace("{excluded}", &status.excluded.len().to_string())
        .replace("{partial}", &status.partial.len().to_string())
        .replace("{api}", &pages.prefix.link(&headers, "api/v1/blocks"))
        .replace("{notices}", &notices)
        .replace("{rows}", &rows);
    let policy = "default-src 'none'; style-src 'unsafe-inline'";
    let headers = [(header::CONTENT_SECURITY_POLICY, policy), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    (headers, Html(page)).into_response()
}

/// Escapes text for HTML. Labels and errors may contain any characters.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
