//! Serves the web UI, whose files are part of the binary. All services with pages use the same files: the document names
//! its service, and the UI shows the pages of that service. All links are relative, so that they work under any path
//! prefix.

use axum::Router;
use axum::extract::Path;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;
use std::io::Read;

/// Names and gzip-compressed contents of all files. Empty if the binary was built without the UI. `build.rs` generates
/// the list.
static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/ui.rs"));

/// The pages that a service has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pages {
    /// Those of a query service.
    Query,
    /// The blocks of a bucket.
    Blocks,
    /// The alerts and rules of a ruler.
    Rule,
}

impl Pages {
    /// Returns the name by which the UI chooses its pages.
    fn name(self) -> &'static str {
        match self {
            Self::Query => "query",
            Self::Blocks => "blocks",
            Self::Rule => "rule",
        }
    }

    /// Returns the paths of the pages. They include paths of Prometheus and Thanos, for which the UI shows its closest
    /// page.
    fn paths(self) -> &'static [&'static str] {
        match self {
            Self::Query => &QUERY,
            Self::Blocks => &["/blocks", "/global", "/loaded"],
            Self::Rule => &["/alerts", "/rules"],
        }
    }
}

const QUERY: [&str; 19] = [
    "/query",
    "/graph",
    "/endpoints",
    "/stores",
    "/alerts",
    "/rules",
    "/targets",
    "/service-discovery",
    "/explore",
    "/tsdb-status",
    "/status",
    "/flags",
    "/config",
    "/slo",
    "/backtest",
    "/queries",
    "/cardinality",
    "/health",
    "/doctor",
];

/// Cache control for files whose names change with their content.
const CACHE_FOREVER: &str = "public, max-age=31536000, immutable";

const NOT_BUILT: &str = "<!doctype html><title>Farview</title><h1>Farview</h1>\
    <p>This binary was built without its web UI. <code>./justw build</code> includes the UI, as does <code>cargo install</code> if Node.js is installed.\
    <p>The HTTP API is available below <code>api/v1</code>.";

/// Returns the content security policy of the pages: they may only load files and call the API of this service, and no
/// other page may embed them. `nonce` allows the styles that the pages create at runtime.
fn policy(nonce: &str) -> String {
    format!(
        "default-src 'none'; script-src 'self'; style-src 'self' 'nonce-{nonce}'; img-src 'self' data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )
}

fn compressed(name: &str) -> Option<&'static [u8]> {
    let found = FILES.iter().find(|(file, _)| file.strip_suffix(".gz") == Some(name));
    found.map(|(_, bytes)| *bytes)
}

/// Returns the decompressed content of a file.
fn decompressed(name: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    flate2::read::GzDecoder::new(compressed(name)?).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

async fn page(pages: Pages) -> Response {
    let Some(text) = decompressed("index.html").and_then(|bytes| String::from_utf8(bytes).ok()) else {
        return (StatusCode::NOT_FOUND, Html(NOT_BUILT)).into_response();
    };
    let nonce = ulid::Ulid::generate().to_string();
    let headers = [
        (header::CACHE_CONTROL, "no-cache".to_owned()),
        (header::CONTENT_SECURITY_POLICY, policy(&nonce)),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        (header::REFERRER_POLICY, "no-referrer".to_owned()),
    ];
    (headers, Html(text.replace("%NONCE%", &nonce).replace("%SERVICE%", pages.name()))).into_response()
}

/// Returns the response for a file, compressed if the client accepts that.
fn file(name: &str, request_headers: &HeaderMap) -> Response {
    let Some(bytes) = compressed(name) else { return StatusCode::NOT_FOUND.into_response() };
    let (kind, cache) = match name.rsplit('.').next() {
        Some("js") => ("text/javascript; charset=utf-8", CACHE_FOREVER),
        Some("css") => ("text/css; charset=utf-8", CACHE_FOREVER),
        Some("svg") => ("image/svg+xml", "no-cache"),
        _ => ("text/plain; charset=utf-8", "no-cache"),
    };
    let mut headers = HeaderMap::new();
    let mut put = |name: HeaderName, value| headers.insert(name, HeaderValue::from_static(value));
    put(header::CONTENT_TYPE, kind);
    put(header::CACHE_CONTROL, cache);
    put(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    put(header::VARY, "accept-encoding");
    let gzip = request_headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if gzip.contains("gzip") {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        return (headers, bytes).into_response();
    }
    (headers, decompressed(name).unwrap_or_default()).into_response()
}

/// Returns the routes of all files and pages except `/`, which [`mount`] adds.
pub fn router(pages: Pages) -> Router {
    let asset = |Path(name): Path<String>, headers: HeaderMap| async move { file(&format!("assets/{name}"), &headers) };
    let icon = |headers: HeaderMap| async move { file("favicon.svg", &headers) };
    let router = Router::new().route("/assets/{name}", get(asset)).route("/favicon.svg", get(icon));
    // The UI shows an error for unknown pages, with links to the others.
    let unknown = move || async move { (StatusCode::NOT_FOUND, page(pages).await) };
    let known = get(move || page(pages));
    let router = pages.paths().iter().fold(router, |router, path| router.route(path, known.clone()));
    router.route("/{page}", get(unknown))
}

/// Mounts `routes` and the start page of `pages` under the path prefix `route`. Without `route`, they are mounted at the root and
/// additionally under `external`, because a reverse proxy may or may not remove the external prefix.
///
/// # Errors
/// If a prefix has characters that are not allowed.
pub fn mount(pages: Pages, routes: Router, route: &str, external: &str) -> anyhow::Result<Router> {
    let [route, external] = [("route", route), ("external", external)].map(|(flag, prefix)| {
        // Charts set a whole URL.
        let path = prefix.split_once("://").map(|(_, rest)| rest.split_once('/').unwrap_or_default().1);
        let prefix = path.unwrap_or(prefix).trim_matches('/');
        let plain = prefix.chars().all(|c| c.is_ascii_alphanumeric() || "/-._~".contains(c));
        anyhow::ensure!(
            plain,
            "--web.{flag}-prefix={prefix}: expected a path of letters, digits, '-', '.', '_' and '~'"
        );
        Ok(prefix.to_owned())
    });
    let route = route?;
    let external = external?;
    if !route.is_empty() {
        return Ok(nest(pages, &route, routes).route("/", get(Redirect::temporary(&format!("{route}/")))));
    }
    let also = if external.is_empty() { Router::new() } else { nest(pages, &external, routes.clone()) };
    Ok(also.merge(routes.route("/", get(move || page(pages)))))
}

fn nest(pages: Pages, prefix: &str, routes: Router) -> Router {
    let last = prefix.rsplit('/').next().unwrap_or(prefix);
    Router::new()
        .nest(&format!("/{prefix}"), routes)
        .route(&format!("/{prefix}"), get(Redirect::temporary(&format!("{last}/"))))
        .route(&format!("/{prefix}/"), get(move || page(pages)))
}
