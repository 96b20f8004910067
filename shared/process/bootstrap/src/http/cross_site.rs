//! Keeps pages of other sites from changing anything, and from reading the settings and logs of an installation. Browsers send such
//! requests with the network access and the passwords of their users.

use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

/// The paths of the API that only read, although they accept POST. As in Prometheus, all sites may use them.
const READING: [&str; 13] = [
    "query",
    "query_range",
    "query_explain",
    "query_range_explain",
    "query_exemplars",
    "format_query",
    "parse_query",
    "series",
    "labels",
    "search/metric_names",
    "search/label_names",
    "search/label_values",
    "read",
];

/// The beginnings of the paths of the API that describe the installation or its users.
const PRIVATE: [&str; 9] = [
    "doctor",
    "endpoints",
    "status/flags",
    "status/config",
    "status/runtimeinfo",
    "status/active_queries",
    "status/top_queries",
    "status/finished_queries",
    "status/unused_metrics",
];

/// Returns whether a browser has sent the request for a page of another origin.
fn is_foreign(headers: &HeaderMap, host: Option<&str>) -> bool {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    if let Some(site) = text("sec-fetch-site") {
        return !matches!(site, "same-origin" | "none");
    }
    // Browsers send that header only over HTTPS and to localhost. Some proxies drop the port from the host.
    let Some(origin) = text(header::ORIGIN.as_str()) else { return false };
    let origin = origin.split_once("://").map_or("", |(_, authority)| authority);
    let is_own = |host: &str| host == origin || origin.strip_prefix(host).is_some_and(|port| port.starts_with(':'));
    ![text("x-forwarded-host"), text(header::HOST.as_str()), host].into_iter().flatten().any(is_own)
}

fn is_allowed(request: &Request) -> bool {
    let headers = request.headers();
    let uri = request.uri();
    let api = uri.path().rsplit_once("/api/v1/").map_or("", |(_, rest)| rest);
    let is_harmless = match *request.method() {
        // The page with a link cannot read the response.
        Method::GET if headers.get("sec-fetch-mode").is_some_and(|mode| mode == "navigate") => true,
        Method::GET | Method::HEAD | Method::OPTIONS => !PRIVATE.iter().any(|start| api.starts_with(start)),
        _ => READING.contains(&api),
    };
    is_harmless || !is_foreign(headers, uri.authority().map(|authority| authority.as_str()))
}

pub(super) async fn refuse(request: Request, next: Next) -> Response {
    if is_allowed(&request) {
        return next.run(request).await;
    }
    let text =
        "this request is not accepted from other web sites; a proxy must pass on the header Host or X-Forwarded-Host\n";
    (StatusCode::FORBIDDEN, text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_sites_can_only_query() {
        let foreign = ("sec-fetch-site", "cross-site");
        let origin = |origin| ("origin", origin);
        for (method, path, header, expected) in [
            ("POST", "/-/flush", foreign, false),
            ("POST", "/prefix/api/v1/endpoints/gone", ("sec-fetch-site", "same-site"), false),
            ("POST", "/-/reload", origin("http://other.test"), false),
            ("POST", "/-/reload", origin("http://own.test:81"), false),
            ("POST", "/-/reload", origin("null"), false),
            ("GET", "/api/v1/doctor/facts", origin("http://other.test"), false),
            ("GET", "/api/v1/status/flags", foreign, false),
            ("POST", "/prefix/api/v1/query", foreign, true),
            ("GET", "/graph", foreign, true),
            ("POST", "/-/reload", ("sec-fetch-site", "same-origin"), true),
            ("POST", "/-/reload", origin("http://own.test:80"), true),
            ("POST", "/-/reload", ("user-agent", "curl"), true),
        ] {
            let request =
                Request::builder().method(method).uri(path).header("host", "own.test:80").header(header.0, header.1);
            assert_eq!(is_allowed(&request.body(axum::body::Body::empty()).unwrap()), expected, "{path} {header:?}");
        }
    }
}
