//! Request logging, as configured by `--request.logging-config` of Thanos.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::OriginalUri;
use clap::Args;
use farview_config::{Error, PairSpec, PathOrContent};
use serde::Deserialize;
use tonic::Code;
use tracing::Level;

/// The flags `--request.logging-config` and `--request.logging-config-file`.
#[derive(Debug)]
pub struct RequestLoggingConfig;

impl PairSpec for RequestLoggingConfig {
    const NAME: &'static str = "request.logging-config";
    const ABOUT: &'static str =
        "YAML with the request logging configuration, see https://thanos.io/tip/thanos/logging.md/";
    const GROUP: &'static str = "Logging";
}

/// `--request.*`.
#[derive(Debug, Clone, Default, Args)]
pub struct RequestLoggingFlags {
    /// The request logging configuration.
    #[command(flatten)]
    pub config: PathOrContent<RequestLoggingConfig>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Document {
    options: Options,
    http: Section<Endpoint>,
    grpc: Section<Method>,
}

/// The settings for one protocol. Without any options, those of the document apply.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Section<T> {
    options: Options,
    config: Vec<T>,
}

impl<T> Default for Section<T> {
    fn default() -> Self {
        Self { options: Options::default(), config: Vec::new() }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Options {
    level: String,
    decision: Decision,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Decision {
    log_start: Option<bool>,
    log_end: Option<bool>,
}

impl Options {
    /// Returns whether all options are missing.
    fn are_blank(&self) -> bool {
        self.level.is_empty() && self.decision.log_start.is_none() && self.decision.log_end.is_none()
    }
}

/// A path and the port in the `Host` header; 0 for any port.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Endpoint {
    path: String,
    #[serde(default)]
    port: u16,
}

/// A gRPC service, including its package, and one of its methods.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Method {
    service: String,
    method: String,
}

/// Selects the requests that are logged; by default none. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct RequestLog(Arc<Policies>);

#[derive(Debug, Default)]
struct Policies {
    http: Policy<Endpoint>,
    grpc: Policy<Method>,
}

#[derive(Debug)]
struct Policy<T> {
    /// The minimum level of log lines.
    min_level: Level,
    start: bool,
    end: bool,
    /// The requests to log; empty for all.
    only: Vec<T>,
}

impl<T> Default for Policy<T> {
    fn default() -> Self {
        Self { min_level: Level::DEBUG, start: false, end: false, only: Vec::new() }
    }
}

impl<T> Policy<T> {
    fn new(section: Section<T>, global: &Options) -> Result<Self, String> {
        let Options { level, decision } = if section.options.are_blank() { global } else { &section.options };
        let start = decision.log_start.unwrap_or_default();
        let end = decision.log_end.unwrap_or_default();
        let min_level = match level.to_ascii_uppercase().as_str() {
            "" | "DEBUG" => Level::DEBUG,
            "INFO" => Level::INFO,
            "WARN" | "WARNING" => Level::WARN,
            "ERROR" => Level::ERROR,
            _ => return Err(format!("unknown level {level:?}, valid are DEBUG, INFO, WARN, ERROR")),
        };
        if start && !end {
            return Err("log_start requires log_end".to_owned());
        }
        Ok(Self { min_level, start, end, only: section.config })
    }

    /// Starts logging a request, if it is selected.
    fn begin(&self, protocol: &'static str, what: impl FnOnce() -> String, is: impl Fn(&T) -> bool) -> Option<Line> {
        if !self.end || !(self.only.is_empty() || self.only.iter().any(is)) {
            return None;
        }
        let line = Line { protocol, what: what(), min_level: self.min_level };
        if self.start && Level::INFO <= self.min_level {
            tracing::info!(protocol, request = line.what, "started call");
        }
        Some(line)
    }
}

impl RequestLoggingFlags {
    /// Returns the configured request log.
    ///
    /// # Errors
    /// Fails if the configuration cannot be read or is invalid. The error names the flag.
    pub fn log(&self) -> Result<RequestLog, Error> {
        let document: Document = self.config.parse()?.unwrap_or_default();
        let invalid = |reason| Error::Yaml { origin: self.config.origin(), message: reason };
        let http = Policy::new(document.http, &document.options).map_err(invalid)?;
        let grpc = Policy::new(document.grpc, &document.options).map_err(invalid)?;
        Ok(RequestLog(Arc::new(Policies { http, grpc })))
    }
}

impl RequestLog {
    /// Starts logging an HTTP request, if it is selected.
    pub(crate) fn http<B>(&self, request: &http::Request<B>) -> Option<Line> {
        // Nested routers only receive the last part of the path.
        let original = request.extensions().get::<OriginalUri>().map(|OriginalUri(uri)| uri);
        let path = original.unwrap_or(request.uri()).path();
        let host = request.headers().get(http::header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let is = |endpoint: &Endpoint| {
            let port = || host.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
            endpoint.path == path && (endpoint.port == 0 || Some(endpoint.port) == port())
        };
        self.0.http.begin("http", || format!("{} {path}", request.method()), is)
    }

    /// Starts logging a gRPC call, if it is selected. `path` has the form `/thanos.Store/Series`.
    pub(crate) fn grpc(&self, path: &str) -> Option<Line> {
        let is = |one: &Method| path.trim_start_matches('/').split_once('/') == Some((&one.service, &one.method));
        self.0.grpc.begin("grpc", || path.to_owned(), is)
    }
}

/// A request that is being logged.
#[derive(Debug)]
pub(crate) struct Line {
    protocol: &'static str,
    what: String,
    min_level: Level,
}

impl Line {
    /// Logs the end of an HTTP request.
    pub(crate) fn http_ended(&self, code: u16, bytes: u64, took: Duration) {
        let level = match code {
            500.. => Level::ERROR,
            400.. => Level::WARN,
            _ => Level::INFO,
        };
        self.ended(level, &code.to_string(), bytes, took);
    }

    /// Logs the end of a gRPC call, with the same levels as go-grpc-middleware.
    pub(crate) fn grpc_ended(&self, code: Code, name: &str, took: Duration) {
        let level = match code {
            Code::Ok
            | Code::Cancelled
            | Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::Unauthenticated => Level::INFO,
            Code::Unknown | Code::Unimplemented | Code::Internal | Code::DataLoss => Level::ERROR,
            _ => Level::WARN,
        };
        self.ended(level, name, 0, took);
    }

    fn ended(&self, level: Level, code: &str, bytes: u64, took: Duration) {
        if level > self.min_level {
            return;
        }
        let Self { protocol, what, .. } = self;
        let bytes = (bytes > 0).then_some(bytes);
        match level {
            Level::ERROR => tracing::error!(protocol, request = what, code, bytes, duration = ?took, "finished call"),
            Level::WARN => tracing::warn!(protocol, request = what, code, bytes, duration = ?took, "finished call"),
            _ => tracing::info!(protocol, request = what, code, bytes, duration = ?took, "finished call"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::LogFormat;
    use crate::logs::format::tests::logged;

    fn log(yaml: &str) -> Result<RequestLog, String> {
        RequestLoggingFlags { config: PathOrContent::inline(yaml) }.log().map_err(|error| error.to_string())
    }

    /// Returns the log lines for successful and failed requests of both protocols, without timestamp and caller.
    fn lines(yaml: &str) -> Vec<String> {
        let log = log(yaml).unwrap();
        let text = logged(LogFormat::Logfmt, || {
            let took = Duration::from_millis(3);
            for (path, code) in [("/api/v1/query", 200), ("/api/v1/query", 503), ("/metrics", 200)] {
                let request = http::Request::get(path).header("host", "localhost:10902").body(()).unwrap();
                if let Some(line) = log.http(&request) {
                    line.http_ended(code, 7, took);
                }
            }
            for (path, code) in [("/thanos.Store/Series", Code::Ok), ("/thanos.info.Info/Info", Code::Internal)] {
                if let Some(line) = log.grpc(path) {
                    line.grpc_ended(code, &format!("{code:?}"), took);
                }
            }
        });
        text.lines().map(|line| line[line.find("level=").unwrap()..].to_owned()).collect()
    }

    #[test]
    fn requests_are_not_logged_by_default() {
        for yaml in ["", "{}", "http: {options: {level: DEBUG}}", "options: {decision: {log_end: false}}"] {
            assert!(lines(yaml).is_empty(), "{yaml}");
        }
    }

    #[test]
    fn requests_are_logged_at_the_end_and_optionally_at_the_start() {
        let all = lines("options: {level: DEBUG, decision: {log_start: true, log_end: true}}");
        assert_eq!(all.len(), 10, "{all:#?}");
        assert_eq!(all[0], r#"level=info msg="started call" protocol=http request="GET /api/v1/query""#);
        let ended =
            r#"level=info msg="finished call" protocol=http request="GET /api/v1/query" code=200 bytes=7 duration=3ms"#;
        assert_eq!(all[1], ended);
        assert!(all[3].starts_with("level=error") && all[3].contains("code=503"), "{}", all[3]);
        assert!(all[9].starts_with("level=error") && all[9].contains("request=/thanos.info.Info/Info"), "{}", all[9]);
    }

    #[test]
    fn requests_can_be_selected_by_level_method_path_and_port() {
        let failed = lines("options: {level: ERROR, decision: {log_end: true}}");
        assert_eq!(failed.len(), 2, "{failed:#?}");
        let options = "options: {decision: {log_end: true}}";
        let only = |rest: &str| lines(&format!("{options}\n{rest}")).len();
        assert_eq!(
            only("http: {config: [{path: /api/v1/query, port: 10902}]}\ngrpc: {options: {decision: {log_end: false}}}"),
            2
        );
        assert_eq!(
            only("http: {config: [{path: /api/v1/query, port: 1}]}\ngrpc: {options: {decision: {log_end: false}}}"),
            0
        );
        assert_eq!(
            only(
                "http: {options: {decision: {log_end: false}}}\ngrpc: {config: [{service: thanos.Store, method: Series}]}"
            ),
            1
        );
    }

    #[test]
    fn blank_options_of_a_protocol_are_those_of_the_document() {
        let options = "options: {level: DEBUG, decision: {log_end: true}}";
        for blank in ["", "{}", "{level: '', decision: }", "{level: , decision: {log_start: '', log_end: }}"] {
            let all = lines(&format!("{options}\nhttp: {{options: {blank}}}\ngrpc: {{options: {blank}}}"));
            assert_eq!(all.len(), 5, "{blank}: {all:#?}");
        }
    }

    #[test]
    fn invalid_configurations_are_rejected() {
        let error = log("http: {options: {level: LOUD, decision: {log_end: true}}}").unwrap_err();
        assert!(error.contains("--request.logging-config") && error.contains("LOUD"), "{error}");
        assert!(log("options: {decision: {log_start: true}}").unwrap_err().contains("log_end"));
        assert!(log("htp: {}").unwrap_err().contains("htp"));
    }
}
