//! A client for one Prometheus server: its HTTP API and remote read.

mod own_metrics;
mod query;
mod remote_read;
mod series;
mod storage;
mod wal;

use farview_httpclient::{HttpClient, HttpClientConfig, root_cause};
use farview_model::{ErrorKind, Labels, Matcher, Reservation, TimeRange};
use farview_storeapi::StoreError;
use farview_telemetry::spans;
use reqwest::header::HeaderMap;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tracing::Span;
use url::Url;

pub use own_metrics::OwnMetrics;
pub use query::InstantAnswer;
pub use remote_read::{ReadRequest, ReadStream, Reader};
pub use storage::Storage;
pub use wal::{WalEntry, WalTail};

/// Maximum size of a response that is read into memory, in bytes.
const MAX_ANSWER_BYTES: usize = 256 << 20;

/// A client for one Prometheus server.
#[derive(Debug, Clone)]
pub struct Prometheus {
    base: Url,
    /// One client for general use and one for remote read. The connections of the second belong to the thread of `reader`.
    clients: Arc<[HttpClient; 2]>,
    /// The thread for remote read.
    pub reader: Arc<Reader>,
    /// Aborts requests that still wait for a response when the heartbeat finds Prometheus unavailable.
    unavailable: Arc<Notify>,
}

/// The JSON envelope of every API response.
#[derive(Debug, Deserialize)]
struct Envelope<T> {
    status: String,
    data: Option<T>,
    #[serde(default)]
    error: String,
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(default)]
    infos: Vec<String>,
}

/// The content of a successful API response.
struct Success<T> {
    data: T,
    warnings: Vec<String>,
    infos: Vec<String>,
}

/// The configuration part of `/api/v1/status/runtimeinfo`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RuntimeInfo {
    /// Whether the last reload was successful.
    #[serde(default)]
    pub reload_config_success: bool,
    /// Time of the last reload, RFC 3339.
    #[serde(default)]
    pub last_config_time: String,
}

fn error(kind: ErrorKind, message: String) -> StoreError {
    StoreError::new(kind, message)
}

impl Prometheus {
    /// Creates a client for the server at `base`, which may have a path. Does not connect yet.
    ///
    /// # Errors
    /// [`StoreError`] of kind Invalid if the client settings are invalid, or Internal if the remote-read thread cannot be started.
    pub fn new(mut base: Url, settings: HttpClientConfig) -> Result<Self, StoreError> {
        let settings = settings.with_user_of(&mut base);
        let invalid =
            |cause| error(ErrorKind::Invalid, format!("invalid HTTP client settings for Prometheus: {cause}"));
        let clients =
            [HttpClient::new(settings.clone()).map_err(invalid)?, HttpClient::new(settings).map_err(invalid)?];
        let reader = Reader::start()
            .map_err(|cause| error(ErrorKind::Internal, format!("cannot start the remote-read thread: {cause}")))?;
        Ok(Self { base, clients: Arc::new(clients), reader: Arc::new(reader), unavailable: Arc::default() })
    }

    /// Returns the base URL of the server.
    pub fn base(&self) -> &Url {
        &self.base
    }

    /// Aborts all requests that still wait for response headers. Called when the heartbeat fails, so that they do not wait for their
    /// timeout.
    pub fn abort_pending(&self) {
        self.unavailable.notify_waiters();
    }

    fn client(&self) -> &HttpClient {
        &self.clients[0]
    }

    fn url(&self, path: &str) -> Url {
        let mut url = self.base.clone();
        url.set_path(&format!("{}{path}", self.base.path().trim_end_matches('/')));
        url
    }

    async fn send(&self, request: reqwest::RequestBuilder, url: &Url) -> Result<reqwest::Response, StoreError> {
        let mut headers = HeaderMap::new();
        spans::add_to_headers(&Span::current(), &mut headers);
        let request = self
            .client()
            .authorize(request)
            .await
            .map_err(|text| error(ErrorKind::Unavailable, text))?
            .headers(headers);
        let unavailable = std::pin::pin!(self.unavailable.notified());
        let answer = tokio::select! {
            answer = request.send() => answer,
            () = unavailable => {
                let text = format!("Prometheus at {url} has stopped responding");
                return Err(error(ErrorKind::Unavailable, text));
            }
        };
        answer.map_err(|cause| {
            let kind = if cause.is_timeout() { ErrorKind::Timeout } else { ErrorKind::Unavailable };
            error(kind, format!("Prometheus at {url} cannot be reached: {}", root_cause(&cause)))
        })
    }

    /// Sends a request to an API endpoint and returns the data and the warnings of the response.
    pub async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        params: &[(&str, String)],
        timeout: Duration,
    ) -> Result<(T, Vec<String>), StoreError> {
        self.call(path, params, timeout, None).await.map(|answer| (answer.data, answer.warnings))
    }

    /// Like [`Prometheus::get`]. The memory of the response is added to `held`.
    async fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        params: &[(&str, String)],
        timeout: Duration,
        held: Option<&mut Reservation>,
    ) -> Result<Success<T>, StoreError> {
        let url = self.url(path);
        let mut request = self.client().request(reqwest::Method::GET, url.clone()).timeout(timeout);
        // Long matchers can exceed the maximum URL length, so they are posted to the endpoints that accept it.
        let post = matches!(path, "/api/v1/series" | "/api/v1/labels" | "/api/v1/query")
            && params.iter().map(|p| p.1.len()).sum::<usize>() > 2_000;
        request = if post {
            self.client().request(reqwest::Method::POST, url.clone()).timeout(timeout).form(params)
        } else {
            request.query(params)
        };
        let response = self.send(request, &url).await?;
        let status = response.status();
        let body = read_within(response, &url, held).await?;
        let envelope: Result<Envelope<T>, _> = serde_json::from_slice(&body);
        match envelope {
            Ok(Envelope { status, data: Some(data), warnings, infos, .. }) if status == "success" => {
                Ok(Success { data, warnings, infos })
            }
            Ok(envelope) => {
                let kind = match status.as_u16() {
                    400 => ErrorKind::Invalid,
                    404 => ErrorKind::NotFound,
                    422 => ErrorKind::Execution,
                    _ => ErrorKind::Unavailable,
                };
                Err(error(kind, format!("Prometheus at {url} answered {status}: {}", envelope.error)))
            }
            Err(cause) => {
                let start = String::from_utf8_lossy(&body[..body.len().min(200)]).into_owned();
                let text =
                    format!("Prometheus at {url} answered {status} with an invalid API response ({cause}): {start:?}");
                Err(error(ErrorKind::Unavailable, text))
            }
        }
    }

    /// Succeeds if Prometheus reports that it is ready.
    pub async fn ready(&self, timeout: Duration) -> Result<(), StoreError> {
        let url = self.url("/-/ready");
        let response =
            self.send(self.client().request(reqwest::Method::GET, url.clone()).timeout(timeout), &url).await?;
        if response.status().is_success() {
            return Ok(());
        }
        Err(error(ErrorKind::Unavailable, format!("Prometheus at {url} is not ready: {}", response.status())))
    }

    /// Reads the external labels from Prometheus' configuration.
    pub async fn external_labels(&self, timeout: Duration) -> Result<Labels, StoreError> {
        #[derive(Deserialize)]
        struct File {
            #[serde(default)]
            global: Global,
        }
        #[derive(Deserialize, Default)]
        struct Global {
            #[serde(default)]
            external_labels: BTreeMap<String, String>,
        }
        let file: File = self.configuration(timeout).await?;
        Ok(Labels::from_pairs(file.global.external_labels))
    }

    /// Reads the loaded configuration file.
    /// `T` has the keys that the caller needs.
    pub async fn configuration<T: serde::de::DeserializeOwned>(&self, timeout: Duration) -> Result<T, StoreError> {
        #[derive(Deserialize)]
        struct Config {
            yaml: String,
        }
        let (config, _): (Config, _) = self.get("/api/v1/status/config", &[], timeout).await?;
        farview_config::yaml::from_str_verbatim(&config.yaml, "the configuration of Prometheus").map_err(|cause| {
            error(ErrorKind::Unavailable, format!("the configuration of Prometheus at {}: {cause}", self.base))
        })
    }

    /// Returns the command-line flags of Prometheus.
    pub async fn flags(&self, timeout: Duration) -> Result<BTreeMap<String, String>, StoreError> {
        Ok(self.get("/api/v1/status/flags", &[], timeout).await?.0)
    }

    /// Makes Prometheus write a snapshot, including the samples that are only in memory, to a folder below `snapshots/` in its data folder.
    /// Returns the name of the folder.
    pub async fn snapshot(&self, timeout: Duration) -> Result<String, StoreError> {
        #[derive(Deserialize)]
        struct Made {
            data: Snapshot,
        }
        #[derive(Deserialize)]
        struct Snapshot {
            name: String,
        }
        let url = self.url("/api/v1/admin/tsdb/snapshot");
        let response =
            self.send(self.client().request(reqwest::Method::POST, url.clone()).timeout(timeout), &url).await?;
        let status = response.status();
        let text = response.text().await.unwrap_or_default();
        let made: Result<Made, _> = serde_json::from_str(&text);
        match made {
            Ok(made) if status.is_success() && !made.data.name.contains(['/', '\\']) => Ok(made.data.name),
            _ => Err(error(
                ErrorKind::Unavailable,
                format!(
                    "Prometheus did not create a snapshot: {status}: {text:.200}; it must run with --web.enable-admin-api"
                ),
            )),
        }
    }

    /// Returns the result and time of the last configuration reload.
    pub async fn runtime_info(&self, timeout: Duration) -> Result<RuntimeInfo, StoreError> {
        Ok(self.get("/api/v1/status/runtimeinfo", &[], timeout).await?.0)
    }

    /// Returns Prometheus' version.
    pub async fn version(&self, timeout: Duration) -> Result<String, StoreError> {
        #[derive(Deserialize)]
        struct Build {
            version: String,
        }
        let (build, _): (Build, _) = self.get("/api/v1/status/buildinfo", &[], timeout).await?;
        Ok(build.version)
    }

    /// Returns the time of the oldest sample in ms, from Prometheus' own metrics: `i64::MAX` if it has no samples, `None` if the metric is
    /// missing.
    pub async fn lowest_timestamp(&self, timeout: Duration) -> Result<Option<i64>, StoreError> {
        let metrics = self.own_metrics(timeout).await?;
        let value = |name: &str| metrics.value(name);
        let seconds = value("prometheus_tsdb_lowest_timestamp_seconds").map(|seconds| seconds * 1_000.0);
        Ok(seconds
            .or_else(|| value("prometheus_tsdb_lowest_timestamp"))
            // The cast saturates: values out of range become `i64::MAX`.
            .map(|millis| millis as i64))
    }

    /// Returns the label names of the matching series, or of all series without matchers.
    pub async fn label_names(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        timeout: Duration,
    ) -> Result<(Vec<String>, Vec<String>), StoreError> {
        let mut params = times(range);
        if !matchers.is_empty() {
            params.push(("match[]", selector(matchers)));
        }
        self.get("/api/v1/labels", &params, timeout).await
    }

    /// Returns the values of a label in the matching series, or in all series without matchers.
    pub async fn label_values(
        &self,
        label: &str,
        matchers: &[Matcher],
        range: TimeRange,
        timeout: Duration,
    ) -> Result<(Vec<String>, Vec<String>), StoreError> {
        let mut params = times(range);
        if !matchers.is_empty() {
            params.push(("match[]", selector(matchers)));
        }
        let mut path = Url::parse("http://x/").expect("a constant URL");
        path.path_segments_mut().expect("it has a path").extend(["api", "v1", "label", label, "values"]);
        self.get(path.path(), &params, timeout).await
    }

    /// Requests a reload of the configuration.
    pub async fn reload(&self, url: Option<&Url>, timeout: Duration) -> Result<(), StoreError> {
        let url = url.cloned().unwrap_or_else(|| self.url("/-/reload"));
        let response =
            self.send(self.client().request(reqwest::Method::POST, url.clone()).timeout(timeout), &url).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        let body = read_all(response, &url).await.unwrap_or_default();
        let text = String::from_utf8_lossy(&body[..body.len().min(500)]).into_owned();
        Err(error(ErrorKind::Unavailable, format!("reload at {url} answered {status}: {}", text.trim())))
    }
}

/// Reads a response body of at most [`MAX_ANSWER_BYTES`].
async fn read_all(response: reqwest::Response, url: &Url) -> Result<Vec<u8>, StoreError> {
    read_within(response, url, None).await
}

/// Like [`read_all`]. Adds the memory of the body and of its decoded content to `held`.
async fn read_within(
    mut response: reqwest::Response,
    url: &Url,
    mut held: Option<&mut Reservation>,
) -> Result<Vec<u8>, StoreError> {
    let mut body = Vec::new();
    loop {
        let chunk = response.chunk().await.map_err(|cause| {
            error(ErrorKind::Unavailable, format!("the response of {url} was interrupted: {}", root_cause(&cause)))
        })?;
        let Some(chunk) = chunk else { return Ok(body) };
        if body.len() + chunk.len() > MAX_ANSWER_BYTES {
            let text = format!("the response of {url} is larger than {MAX_ANSWER_BYTES} bytes");
            return Err(error(ErrorKind::LimitExceeded, text));
        }
        if let Some(held) = &mut held {
            held.grow(2 * chunk.len() as u64)?;
        }
        body.extend_from_slice(&chunk);
    }
}

fn times(range: TimeRange) -> Vec<(&'static str, String)> {
    vec![("start", seconds(range.mint)), ("end", seconds(range.maxt))]
}

/// Formats a time in ms as seconds, the unit of Prometheus' API.
pub fn seconds(millis: i64) -> String {
    // Prometheus rejects times outside its own range. A float represents every millisecond up to this limit.
    const FAR: i64 = 9_000_000_000_000;
    format!("{:.3}", millis.clamp(-FAR, FAR) as f64 / 1_000.0)
}

/// Formats matchers as a PromQL selector in braces.
pub fn selector(matchers: &[Matcher]) -> String {
    let each: Vec<String> = matchers.iter().map(Matcher::to_string).collect();
    format!("{{{}}}", each.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_before_and_after_the_epoch_are_formatted_in_seconds() {
        for (millis, text) in [
            (0, "0.000"),
            (1_700_000_000_123, "1700000000.123"),
            (-1, "-0.001"),
            (-1_500, "-1.500"),
            (i64::MAX, "9000000000.000"),
            (i64::MIN, "-9000000000.000"),
        ] {
            assert_eq!(seconds(millis), text);
        }
    }
}
