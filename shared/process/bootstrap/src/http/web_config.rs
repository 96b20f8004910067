//! `--http.config`: the web configuration of Prometheus' exporter-toolkit, in the same format.

mod document;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use arc_swap::ArcSwap;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, Response, StatusCode, header};
use axum::middleware::Next;
use axum::response::IntoResponse;
use farview_config::tls::{Reloading, TlsServerFiles};
use farview_config::{read_text, yaml};
use farview_model::error::with_causes;
use farview_telemetry::TlsMetrics;
use parking_lot::Mutex;
use rustls::ServerConfig;

use super::auth::Users;
use document::Settings;

/// Minimum interval between checks of the file. The exporter-toolkit reads it for every request.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The parsed content of the file.
struct Parsed {
    text: String,
    users: Arc<Users>,
    headers: Vec<(HeaderName, HeaderValue)>,
    tls: Option<Arc<Reloading<ServerConfig>>>,
    limit: Option<Limit>,
}

/// A rate limiter for requests (`rate_limit`).
struct Limit {
    interval: Duration,
    burst: f64,
    /// The number of requests allowed now, and the time of the last update.
    left: Mutex<(f64, Instant)>,
}

impl Limit {
    fn new((interval, burst): (Duration, u32)) -> Self {
        let burst = f64::from(burst);
        Self { interval, burst, left: Mutex::new((burst, Instant::now())) }
    }

    fn allows(&self) -> bool {
        let mut left = self.left.lock();
        let now = Instant::now();
        let earned = now.duration_since(left.1).as_secs_f64() / self.interval.as_secs_f64();
        *left = ((left.0 + earned).min(self.burst), now);
        let allows = left.0 >= 1.0;
        if allows {
            left.0 -= 1.0;
        }
        allows
    }
}

/// The web configuration, which is reloaded when the file changes. If the new content is invalid, the previous configuration stays in use.
pub(super) struct WebConfig {
    path: PathBuf,
    parsed: ArcSwap<Parsed>,
    last_check: Mutex<(Instant, Option<String>)>,
    metrics: TlsMetrics,
}

impl WebConfig {
    /// Reads the file.
    pub(super) fn open(path: &Path, metrics: &TlsMetrics) -> anyhow::Result<Arc<Self>> {
        let text = read(path)?;
        let parsed = parse(path, text, metrics).context("--http.config")?;
        Ok(Arc::new(Self {
            path: path.to_owned(),
            parsed: ArcSwap::from_pointee(parsed),
            last_check: Mutex::new((Instant::now(), None)),
            metrics: metrics.clone(),
        }))
    }

    /// Returns the TLS configuration, or `None` if TLS is disabled.
    pub(super) fn tls(&self) -> Option<Arc<Reloading<ServerConfig>>> {
        self.current().tls.clone()
    }

    fn current(&self) -> Arc<Parsed> {
        let mut last_check = self.last_check.lock();
        if last_check.0.elapsed() >= CHECK_INTERVAL {
            last_check.0 = Instant::now();
            let before = self.parsed.load();
            let outcome = read(&self.path).and_then(|text| match text == before.text {
                true => Ok(None),
                false => parse(&self.path, text, &self.metrics).map(Some),
            });
            let problem = match outcome {
                Ok(None) => None,
                // Other programs may truncate the file before writing it. This must not disable authentication.
                Ok(Some(parsed)) if yaml::is_blank(&parsed.text) && !yaml::is_blank(&before.text) => {
                    Some("the file became empty; to remove all settings, use {}".to_owned())
                }
                // The scheme is part of the address that clients use, so it cannot change while the server is running.
                Ok(Some(parsed)) if parsed.tls.is_some() != before.tls.is_some() => {
                    Some("enabling or disabling TLS requires a restart".to_owned())
                }
                Ok(Some(parsed)) => {
                    tracing::info!(path = %self.path.display(), "reloaded web configuration");
                    self.parsed.store(Arc::new(parsed));
                    None
                }
                Err(error) => Some(with_causes(error.as_ref())),
            };
            if let Some(error) = problem.as_ref().filter(|t| last_check.1.as_ref() != Some(t)) {
                tracing::error!(path = %self.path.display(), error, "invalid web configuration, keeping the previous one");
            }
            last_check.1 = problem;
        }
        self.parsed.load_full()
    }
}

/// Checks the content of a file for `--http.config`, without reading the files that it names.
///
/// # Errors
/// The first key or password hash that is not valid.
pub fn check_web_config(text: &str, path: &Path) -> anyhow::Result<()> {
    Users::new(Settings::parse(text, path)?.users).map(drop).context("basic_auth_users")
}

fn read(path: &Path) -> anyhow::Result<String> {
    read_text(path).with_context(|| format!("read {}", path.display()))
}

fn parse(path: &Path, text: String, metrics: &TlsMetrics) -> anyhow::Result<Parsed> {
    let Settings { tls, headers, users, rate_limit } = Settings::parse(&text, path)?;
    let tls = tls.map(TlsServerFiles::watch).transpose()?;
    if let Some(tls) = &tls {
        metrics.add("http", tls.state());
    }
    Ok(Parsed {
        text,
        users: Arc::new(Users::new(users).context("basic_auth_users")?),
        headers,
        tls,
        limit: rate_limit.map(Limit::new),
    })
}

/// Enforces the rate limit and authentication, and adds the configured headers to responses.
pub(super) async fn guard(State(web): State<Arc<WebConfig>>, request: Request, next: Next) -> Response<Body> {
    let parsed = web.current();
    if parsed.limit.as_ref().is_some_and(|limit| !limit.allows()) {
        return (StatusCode::TOO_MANY_REQUESTS, "the rate_limit in --http.config is exceeded\n").into_response();
    }
    if !parsed.users.is_empty() {
        let header = request.headers().get(header::AUTHORIZATION).and_then(|v| v.to_str().ok());
        if !parsed.users.is_authorized(header).await {
            let challenge = [(header::WWW_AUTHENTICATE, "Basic")];
            return (StatusCode::UNAUTHORIZED, challenge, "Unauthorized\n").into_response();
        }
    }
    let mut response = next.run(request).await;
    response.headers_mut().extend(parsed.headers.iter().cloned());
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_emptied_file_does_not_disable_authentication() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write = |text: &str| std::fs::write(file.path(), text).unwrap();
        write(&format!("basic_auth_users: {{alice: {}}}", bcrypt::hash("a", 4).unwrap()));
        let web = WebConfig::open(file.path(), &TlsMetrics::default()).unwrap();
        for (text, open) in [("", false), ("# nobody\n", false), ("{}", true)] {
            write(text);
            web.last_check.lock().0 -= 2 * CHECK_INTERVAL;
            assert_eq!(web.current().users.is_empty(), open, "{text:?}");
        }
    }

    #[test]
    fn requests_above_the_rate_limit_are_rejected() {
        let limit = Limit::new((Duration::from_secs(3_600), 3));
        assert_eq!((0..5).filter(|_| limit.allows()).count(), 3);
        limit.left.lock().1 -= Duration::from_secs(3_601);
        assert_eq!((0..5).filter(|_| limit.allows()).count(), 1);
    }
}
