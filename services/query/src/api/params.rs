//! Request parameters, from the URL, from a form in the body, or from both.

use super::{Settings, error::ApiError};
use crate::request::{AttachedSeries, QueryRun, Tenant};
use axum::extract::{ConnectInfo, FromRequest, Request};
use axum::http::{HeaderMap, header};
use farview_bootstrap::{Grant, WholeQuery};
use farview_facts::ruler::METRICS_HEADER;
use farview_model::{Budget, ErrorKind, Matcher};
use farview_promql::{duration, parse};
use farview_storeapi::{PartialResponse, attached};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Request headers that identify the origin of a query, with their names in logs.
const ORIGIN_HEADERS: [(&str, &str); 6] = [
    ("x-dashboard-uid", "dashboard"),
    ("x-panel-id", "panel"),
    ("x-grafana-user", "user"),
    ("x-rule-uid", "rule"),
    ("fromalert", "alert"),
    ("x-forwarded-for", "forwarded-for"),
];

/// The parameters of a request in their original order, and its headers.
#[derive(Debug, Default)]
pub(crate) struct Params {
    pairs: Vec<(String, String)>,
    pub(crate) headers: HeaderMap,
    /// Address of the client.
    peer: Option<IpAddr>,
    /// `None` without an access file.
    pub(crate) grant: Option<Grant>,
}

impl<S: Send + Sync> FromRequest<S> for Params {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let headers = request.headers().clone();
        let peer = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|peer| peer.ip().to_canonical());
        let grant = request.extensions().get().cloned();
        let mut pairs = Vec::new();
        let query = match request.extensions().get::<WholeQuery>() {
            Some(WholeQuery(query)) => query.clone(),
            None => request.uri().query().unwrap_or_default().to_owned(),
        };
        let is_form = headers
            .get(header::CONTENT_TYPE)
            .and_then(|value| value.to_str().ok())
            .is_some_and(|value| value.starts_with("application/x-www-form-urlencoded"));
        if is_form {
            // The HTTP server already limits the size of the body (--http.max-body-size).
            let body = axum::body::to_bytes(request.into_body(), usize::MAX).await;
            let body =
                body.map_err(|error| ApiError::new(ErrorKind::Invalid, format!("cannot read the form: {error}")))?;
            pairs.extend(decode(&body));
        }
        pairs.extend(decode(query.as_bytes()));
        Ok(Self { pairs, headers, peer, grant })
    }
}

/// Refuses a range query that is longer than `--query-range.max-query-length`. Both durations are in ms.
pub(crate) fn check_length(length: i64, limit: i64) -> Result<(), ApiError> {
    if limit == 0 || length <= limit {
        return Ok(());
    }
    let [length, limit] =
        [length, limit].map(|millis| farview_config::PromDuration::from_millis(millis.unsigned_abs()));
    // The message of Thanos, with the flag.
    let text = format!(
        "the query time range exceeds the limit (query length: {length}, limit: {limit}) (--query-range.max-query-length)"
    );
    Err(ApiError::new(ErrorKind::Invalid, text))
}

fn decode(text: &[u8]) -> impl Iterator<Item = (String, String)> + '_ {
    url::form_urlencoded::parse(text).map(|(name, value)| (name.into_owned(), value.into_owned()))
}

impl Params {
    /// Returns the parameters for a request of the service itself.
    pub(crate) fn internal() -> Self {
        Self { grant: Some(Grant::internal()), ..Self::default() }
    }

    /// Returns an info for a user of any tenant who has named none, and may expect all series.
    pub(crate) fn tenant_info(&self, settings: &Settings) -> Option<String> {
        let header = &settings.tenant_header;
        let is_named = self.headers.get(header).is_some_and(|value| !value.is_empty());
        self.grant.as_ref().filter(|grant| !grant.sees_everything && !is_named)?;
        Some(format!(
            "this answer has only the series of the tenant {:?}; name another one in the header {header}, or give the user 'query_all: true' in \
             --farview.access-file to read all series",
            settings.tenancy.default_tenant
        ))
    }

    /// Returns a warning for a user of all tenants whose request has probably got its tenant from the frontend of Thanos. That sends the
    /// default tenant and the default user agent of Go.
    pub(crate) fn frontend_warning(&self) -> Option<String> {
        let header = |name: &str| self.headers.get(name).and_then(|value| value.to_str().ok());
        let is_from_frontend = header("THANOS-TENANT").is_some_and(|named| named == "default-tenant")
            && header("user-agent").is_some_and(|agent| agent.starts_with("Go-http-client/"));
        self.grant.as_ref().filter(|grant| grant.allows("*") && is_from_frontend)?;
        Some(String::from(
            "this answer has only the series of the tenant that the header THANOS-TENANT names; the query frontend of Thanos sets \
             that header itself, so replace it with that of Farview to read all series",
        ))
    }

    /// Returns a parameter. An empty one counts as missing.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.pairs.iter().find(|(n, value)| n == name && !value.is_empty()).map(|(_, value)| value.as_str())
    }

    /// Returns all values of a repeated parameter.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> + 'a {
        self.pairs.iter().filter(move |(n, value)| n == name && !value.is_empty()).map(|(_, value)| value.as_str())
    }

    /// Returns a time in ms, or `None` if it is missing.
    pub(crate) fn time(&self, name: &str) -> Result<Option<i64>, ApiError> {
        self.get(name)
            .map(|text| {
                time(text).ok_or_else(|| {
                    ApiError::parameter(name, format_args!("cannot parse {text:?} to a valid timestamp"))
                })
            })
            .transpose()
    }

    /// Returns a duration in ms, or `None` if it is missing.
    pub(crate) fn duration(&self, name: &str) -> Result<Option<i64>, ApiError> {
        self.get(name)
            .map(|text| {
                millis(text)
                    .ok_or_else(|| ApiError::parameter(name, format_args!("cannot parse {text:?} to a valid duration")))
            })
            .transpose()
    }

    /// Returns a boolean.
    pub(crate) fn switch(&self, name: &str, default: bool) -> Result<bool, ApiError> {
        match self.get(name) {
            None => Ok(default),
            Some("1" | "t" | "T" | "true" | "TRUE" | "True") => Ok(true),
            Some("0" | "f" | "F" | "false" | "FALSE" | "False") => Ok(false),
            Some(text) => Err(ApiError::parameter(name, format_args!("{text:?} is neither true nor false"))),
        }
    }

    /// Returns the maximum number of results. 0 means no limit.
    pub(crate) fn limit(&self) -> Result<usize, ApiError> {
        self.get("limit").map_or(Ok(0), |text| {
            text.parse().map_err(|_| ApiError::parameter("limit", "limit must be a non-negative number"))
        })
    }

    /// Returns the maximum number of results, or `default` if it is missing or 0.
    pub(crate) fn limit_or(&self, default: usize) -> Result<usize, ApiError> {
        self.limit().map(|limit| if limit == 0 { default } else { limit })
    }

    /// Returns the selectors of a parameter such as `match[]`, each as a list of matchers.
    pub(crate) fn selectors(&self, name: &str) -> Result<Vec<Vec<Matcher>>, ApiError> {
        self.all(name)
            .map(|text| parse::parse_selector(text).map_err(|error| ApiError::parameter(name, error)))
            .collect()
    }

    /// Returns the matchers of a parameter that chooses from a small set. All of them may match the empty string.
    pub(crate) fn matchers(&self, name: &str) -> Result<Vec<Matcher>, ApiError> {
        let parsed = self.get(name).map(parse::parse_matchers).transpose();
        parsed.map(Option::unwrap_or_default).map_err(|error| ApiError::parameter(name, error))
    }

    /// Returns the matchers of a parameter with at most one selector.
    pub(crate) fn one_selector(&self, name: &str) -> Result<Vec<Matcher>, ApiError> {
        let mut all = self.selectors(name)?;
        if all.len() > 1 {
            return Err(ApiError::parameter(name, "only one selector is supported"));
        }
        Ok(all.pop().unwrap_or_default())
    }

    /// Returns the origin of a query: the headers of Grafana and of proxies, and the address of the client.
    pub(crate) fn asker(&self, settings: &Settings) -> String {
        let configured = settings.origin_headers.iter().map(|(header, name)| (header.as_str(), *name));
        let told = ORIGIN_HEADERS.into_iter().chain(configured).filter_map(|(header, name)| {
            let value = String::from_utf8_lossy(self.headers.get(header)?.as_bytes());
            Some(format!("{name}={value}"))
        });
        told.chain(self.peer.map(|peer| format!("address={peer}"))).collect::<Vec<_>>().join(" ")
    }

    /// Returns the reason not to use the cache, if the request has `Cache-Control: no-store`.
    pub(crate) fn no_store(&self) -> Option<&'static str> {
        let values = self.headers.get_all(header::CACHE_CONTROL).into_iter().filter_map(|value| value.to_str().ok());
        let mut directives = values.flat_map(|value| value.split(','));
        directives.any(|one| one.trim().eq_ignore_ascii_case("no-store")).then_some("the request has no-store")
    }

    /// Returns the tenant.
    ///
    /// # Errors
    /// If the tenant ID is invalid. It must not be treated as missing, because the request would be assigned to the
    /// default tenant.
    pub(crate) fn tenant(&self, settings: &Settings) -> Result<Tenant, ApiError> {
        if self.grant.as_ref().is_some_and(|grant| grant.sees_everything) {
            return Ok(Tenant::everything());
        }
        let named = self.headers.get(&settings.tenant_header).map(|value| String::from_utf8_lossy(value.as_bytes()));
        Ok(settings.tenancy.tenant(&named.unwrap_or_default())?)
    }

    /// Creates the state of a request from its parameters for replicas, partial responses, stores and timeout.
    pub(crate) fn run(&self, settings: &Settings, budget: Arc<Budget>) -> Result<Arc<QueryRun>, ApiError> {
        self.run_with(settings, settings.partial_response, budget)
    }

    /// Like [`Params::run`], with another default of `partial_response`.
    pub(crate) fn run_with(
        &self,
        settings: &Settings,
        partial: bool,
        budget: Arc<Budget>,
    ) -> Result<Arc<QueryRun>, ApiError> {
        let given: Vec<String> = self
            .all("replicaLabels[]")
            .chain(self.all("replicaLabels"))
            .flat_map(|text| text.split(','))
            .map(str::to_owned)
            .collect();
        let replica_labels = match (self.switch("dedup", true)?, given.is_empty()) {
            (false, _) => Vec::new(),
            (true, true) => settings.replica_labels.clone(),
            (true, false) => given,
        };
        let partial = self.switch("partial_response", partial)?;
        let partial = if partial { PartialResponse::Warn } else { PartialResponse::Abort };
        let store_matcher =
            |text| parse::parse_matchers(text).map_err(|error| ApiError::parameter("storeMatch[]", error));
        let store_matchers = self.all("storeMatch[]").map(store_matcher).collect::<Result<Vec<_>, _>>()?;
        if let Some(other) = store_matchers.iter().flatten().find(|matcher| matcher.name() != "__address__") {
            let text = format!("storeMatch[] selects by __address__ only, not by {:?}", other.name());
            return Err(ApiError::parameter("storeMatch[]", text));
        }
        let timeout =
            self.duration("timeout")?.map_or(settings.timeout, |millis| Duration::from_millis(millis.max(0) as u64));
        let tenant = self.tenant(settings)?;
        let timeout = timeout.min(settings.timeout);
        let mut attached = Vec::new();
        for (name, is_correction) in [(attached::PARAMETER, false), (attached::CORRECTIONS, true)] {
            let all =
                self.get(name).map(attached::decode).transpose().map_err(|error| ApiError::parameter(name, error))?;
            attached.extend(all.into_iter().flatten().map(|series| AttachedSeries { series, is_correction }));
        }
        let mut run = QueryRun::new(partial, replica_labels, store_matchers, tenant, timeout, budget);
        if let Some(run) = Arc::get_mut(&mut run) {
            run.is_outermost = true;
            run.attached = attached.into();
            run.ruler_metrics = self.headers.get(METRICS_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
        }
        Ok(run)
    }
}

/// Maximum absolute value of a time, ms. Prometheus uses values beyond it for an unlimited range.
const FAR: f64 = 9.2e15;

/// Parses a time: seconds since the epoch, of any size, or RFC 3339. Returns ms.
pub(crate) fn time(text: &str) -> Option<i64> {
    if let Ok(seconds) = text.parse::<f64>() {
        let millis = seconds * 1_000.0;
        return millis.is_finite().then(|| millis.round().clamp(-FAR, FAR) as i64);
    }
    match text {
        // Prometheus' Go client sends these values for an unlimited range.
        "-292273086-05-16T16:47:06Z" => return Some(-(FAR as i64)),
        "292277025-08-18T07:12:54.999999999Z" => return Some(FAR as i64),
        _ => {}
    }
    // The parser does not accept the last days of the year 9999, so an earlier day is parsed and the difference added.
    let (text, later) = match text.strip_prefix("9999-12-31") {
        Some(rest) => (format!("9999-12-29{rest}"), 2 * 86_400_000),
        None => (text.to_owned(), 0),
    };
    text.parse::<jiff::Timestamp>().ok().map(|t| t.as_millisecond() + later)
}

/// Parses a duration: seconds, or a text such as `1h30m`. Returns ms.
pub(crate) fn millis(text: &str) -> Option<i64> {
    if let Ok(seconds) = text.parse::<f64>() {
        let millis = seconds * 1_000.0;
        return (millis.is_finite() && millis.abs() < FAR).then_some(millis as i64);
    }
    duration::parse(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_seconds_or_dates() {
        for (text, millis) in [
            ("0", 0),
            ("1.5", 1_500),
            ("-3.001", -3_001),
            ("1767312000000", 1_767_312_000_000_000),
            ("2026-01-02T03:04:05.678Z", 1_767_323_045_678),
            ("2026-01-02T03:04:05+01:00", 1_767_319_445_000),
            ("9999-12-31T23:59:59Z", 253_402_300_799_000),
            ("1e30", FAR as i64),
        ] {
            assert_eq!(time(text), Some(millis), "{text}");
        }
        for text in ["", "yesterday", "NaN", "Inf", "2026-13-01T00:00:00Z", "5m"] {
            assert_eq!(time(text), None, "{text}");
        }
    }

    #[test]
    fn durations_are_seconds_or_units() {
        assert_eq!(millis("15"), Some(15_000));
        assert_eq!(millis("0.5"), Some(500));
        assert_eq!(millis("1h30m"), Some(5_400_000));
        for text in ["", "1x", "NaN", "1h1h", "1e300"] {
            assert_eq!(millis(text), None, "{text}");
        }
    }
}
