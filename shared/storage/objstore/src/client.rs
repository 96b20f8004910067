//! The HTTP client of a bucket: TLS, the clock of the server, and the handling of overloaded and slow servers.

use crate::pace::Pace;
use crate::standstill::{self, Standstill};
use async_trait::async_trait;
use farview_config::Error;
use farview_config::tls::{Clients, TlsClientSection};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use serde::Deserialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

/// Maximum time to wait if a server sends `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(10);

/// `http_config` in the YAML. Sizes of connection pools and timeouts of the handshake are accepted but have no effect.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct HttpConfig {
    idle_conn_timeout: Option<String>,
    response_header_timeout: Option<String>,
    pub(crate) insecure_skip_verify: bool,
    tls_handshake_timeout: Option<String>,
    expect_continue_timeout: Option<String>,
    max_idle_conns: Option<u64>,
    max_idle_conns_per_host: Option<u64>,
    max_conns_per_host: Option<u64>,
    tls_config: TlsClientSection,
    disable_compression: Option<bool>,
    /// Maximum time in which a request moves no data. Thanos does not have this key.
    standstill_timeout: Option<farview_config::PromDuration>,
}

/// The HTTP client of a bucket.
#[derive(Debug, Clone)]
pub(crate) struct Connector {
    clients: Arc<Clients<reqwest::Client>>,
    clock: Clock,
    pace: Arc<Pace>,
    standstill: Standstill,
}

/// The clock of the bucket, as seen in the `Date` header of its responses. All processes that use the bucket agree on it, even if their
/// own clocks are wrong.
#[derive(Clone, Default)]
pub(crate) struct Clock {
    /// Replaces the clock in simulations.
    simulated: Option<Arc<dyn Fn() -> i64 + Send + Sync>>,
    /// Difference to the local clock, in ms.
    ahead: Arc<AtomicI64>,
}

/// Smaller differences between the clocks, in ms, are ignored: `Date` has a resolution of one second, and the response was in transit.
const MAX_IGNORED_DIFFERENCE: i64 = 30_000;

impl std::fmt::Debug for Clock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Clock").field("ahead", &self.ahead).finish_non_exhaustive()
    }
}

impl Clock {
    pub(crate) fn simulated(now: impl Fn() -> i64 + Send + Sync + 'static) -> Self {
        Self { simulated: Some(Arc::new(now)), ..Self::default() }
    }

    fn observe(&self, date: &str) {
        let Ok(date) = jiff::fmt::rfc2822::parse(date) else { return };
        let ahead = date.timestamp().as_millisecond() - jiff::Timestamp::now().as_millisecond();
        self.ahead.store(if ahead.abs() < MAX_IGNORED_DIFFERENCE { 0 } else { ahead }, Ordering::Relaxed);
    }

    /// Returns the difference to the local clock, in ms.
    pub(crate) fn ahead(&self) -> i64 {
        self.ahead.load(Ordering::Relaxed)
    }

    /// Returns the time in ms since the epoch.
    pub(crate) fn now(&self) -> i64 {
        match &self.simulated {
            Some(now) => now(),
            None => jiff::Timestamp::now().as_millisecond() + self.ahead(),
        }
    }
}

impl Connector {
    /// Returns a client for the servers that issue credentials. Their clocks and their refusals say nothing about the bucket.
    pub(crate) fn for_tokens(&self) -> Self {
        Self { clock: Clock::default(), pace: Pace::new(), ..self.clone() }
    }

    pub(crate) fn new(config: &HttpConfig, clock: &Clock) -> Result<Self, Error> {
        let mut files = config.tls_config.files(b"http/1.1");
        files.skip_verify |= config.insecure_skip_verify;
        let timeout = config.standstill_timeout.map(Duration::from).filter(|timeout| !timeout.is_zero());
        let timeout = timeout.unwrap_or(standstill::DEFAULT_TIMEOUT).min(standstill::MAX_TIMEOUT);
        let clients = Clients::new(files.watch()?, move |tls| {
            let builder = reqwest::Client::builder()
                .connect_timeout(timeout.max(standstill::DEFAULT_TIMEOUT) / 2)
                .pool_idle_timeout(Duration::from_secs(90))
                .no_gzip()
                .tcp_nodelay(true)
                .tls_backend_preconfigured(tls.clone());
            // Only the kernel knows whether the data in its buffers move.
            #[cfg(target_os = "linux")]
            let builder = builder.tcp_user_timeout(3 * timeout);
            builder.build().map_err(|error| Error::Tls { what: "http_config".to_owned(), reason: error.to_string() })
        })?;
        Ok(Self {
            clients: Arc::new(clients),
            clock: clock.clone(),
            pace: Pace::new(),
            standstill: Standstill::new(timeout),
        })
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

/// Delays the response to a refused request by the time in `Retry-After`, so that the request is not retried earlier. Also reduces the number of
/// concurrent requests after a refusal.
#[async_trait]
impl HttpService for Connector {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        crate::folder_objects::restore_slash(&mut request);
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type=2"));
        // The turn ends when the headers have arrived: a caller may read one body while it waits for another response.
        let turn = self.pace.turn().await;
        let response = self.standstill.send(&self.clients.current(), request).await?;
        // An error of a server may come from a proxy.
        if let Some(date) = response.headers().get(http::header::DATE).and_then(|date| date.to_str().ok())
            && !response.status().is_server_error()
        {
            self.clock.observe(date);
        }
        if matches!(response.status().as_u16(), 429 | 503) {
            turn.refused();
            let header = response.headers().get(http::header::RETRY_AFTER);
            let seconds = header.and_then(|value| value.to_str().ok()?.trim().parse::<u64>().ok());
            if let Some(wait) = seconds.map(Duration::from_secs) {
                tokio::time::sleep(wait.min(MAX_RETRY_AFTER)).await;
            }
        } else {
            turn.accepted();
        }
        if is_listing { whole_page(response).await } else { Ok(response) }
    }
}

/// Refuses a page of a listing that has further objects and no token for them. `object_store` would take it for the last page.
async fn whole_page(response: HttpResponse) -> Result<HttpResponse, HttpError> {
    let (head, body) = response.into_parts();
    let body = body.bytes().await?;
    let text = String::from_utf8_lossy(&body);
    let has_token = text.split_once("<NextContinuationToken>").is_some_and(|(_, token)| !token.starts_with("</"));
    if text.contains("<IsTruncated>true<") && !has_token {
        let reason = "the listing is truncated and has no continuation token; the server must support ListObjectsV2";
        return Err(HttpError::new(HttpErrorKind::Decode, std::io::Error::other(reason)));
    }
    Ok(HttpResponse::from_parts(head, body.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_of_the_bucket_is_used_if_the_local_one_is_wrong() {
        let clock = Clock::default();
        let now = jiff::Timestamp::now();
        let far = |time: i64| (time - now.as_millisecond()).abs() < 10_000;
        assert!(far(clock.now()));
        let date = |time: jiff::Timestamp| time.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
        for hours in [-48, 3, 0] {
            clock.observe(&date(now + jiff::SignedDuration::from_hours(hours)));
            assert!(far(clock.now() - hours * 3_600_000), "{hours}");
        }
        clock.observe(&date(now + jiff::SignedDuration::from_secs(20)));
        clock.observe("yesterday");
        assert!(far(clock.now()));
    }

    #[tokio::test]
    async fn a_truncated_listing_needs_a_token() {
        for (is_truncated, token, is_whole) in
            [(false, None, true), (true, Some("a"), true), (true, Some(""), false), (true, None, false)]
        {
            let token = token.map(|token| format!("<NextContinuationToken>{token}</NextContinuationToken>"));
            let page = format!("<IsTruncated>{is_truncated}</IsTruncated>{}", token.unwrap_or_default());
            assert_eq!(whole_page(HttpResponse::new(page.clone().into())).await.is_ok(), is_whole, "{page}");
        }
    }
}
