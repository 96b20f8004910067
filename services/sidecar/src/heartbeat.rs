//! Polls Prometheus and keeps the [`CurrentSnapshot`] current: availability, external labels, oldest sample and label names.

use crate::aggregate::evaluates_alike;
use crate::metrics::Metrics;
use crate::restart::Restart;
use crate::state::CurrentSnapshot;
use farview_bootstrap::CancellationToken;
use farview_model::time::unix_millis;
use farview_model::{ErrorKind, TimeRange};
use farview_prometheus::Prometheus;
use farview_storeapi::StoreError;
use farview_telemetry::Latch;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// Maximum backoff before the next attempt while Prometheus responds, but with errors.
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Maximum interval between attempts while Prometheus is unreachable. It is short because queries lack its data until it is found again.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Timeout for `/-/ready`, which a healthy Prometheus answers at once.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

/// Polls Prometheus until the sidecar stops.
pub(crate) struct Heartbeat {
    pub(crate) prometheus: Prometheus,
    pub(crate) state: Arc<CurrentSnapshot>,
    pub(crate) metrics: Metrics,
    pub(crate) latch: Latch,
    /// Whether missing external labels are an error.
    pub(crate) require_external_labels: bool,
    /// Interval for checking readiness.
    pub(crate) interval: Duration,
    /// Interval for reading the configuration and the label names.
    pub(crate) config_interval: Duration,
    pub(crate) config_timeout: Duration,
    /// Time for which Prometheus may be unavailable before an error is logged.
    pub(crate) ready_timeout: Duration,
}

impl Heartbeat {
    /// Runs until `stop` is cancelled. Failures are logged and retried.
    pub(crate) async fn run(self, stop: CancellationToken) -> anyhow::Result<()> {
        let mut failures = 0u32;
        let mut down_since: Option<Instant> = Some(Instant::now());
        let mut error_logged = false;
        let mut configured: Option<Instant> = None;
        let mut restart = None;
        loop {
            let mut is_unreachable = false;
            let stale = configured.is_none_or(|at| at.elapsed() >= self.config_interval);
            let result = if stale || failures > 0 { self.refresh().await } else { self.check_ready().await };
            match result {
                Ok(()) => {
                    if failures > 0 || down_since.is_some() {
                        tracing::info!(url = %self.prometheus.base(), labels = %self.state.get().external, "Prometheus is available");
                    }
                    if stale || failures > 0 {
                        configured = Some(Instant::now());
                    }
                    restart = self.follow_restart(restart, down_since.is_some()).await;
                    (failures, down_since, error_logged) = (0, None, false);
                    self.metrics.prometheus_up.set(1);
                    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
                    self.metrics.last_heartbeat.set(now.as_secs_f64());
                    let due = restart.as_ref().map(|restart| restart.due);
                    self.state.update(|snapshot| (snapshot.down, snapshot.scrape_due) = (None, due));
                    self.latch.open();
                }
                Err(error) => {
                    is_unreachable = matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Timeout);
                    if failures == 0 {
                        tracing::warn!(%error, "Prometheus is unavailable");
                    }
                    failures += 1;
                    let since = *down_since.get_or_insert_with(Instant::now);
                    if !error_logged && since.elapsed() >= self.ready_timeout {
                        error_logged = true;
                        tracing::error!(%error, "Prometheus has not been ready for {:?}", self.ready_timeout);
                    }
                    self.metrics.prometheus_up.set(0);
                    self.prometheus.abort_pending();
                    let text = error.to_string();
                    self.state.update(|snapshot| snapshot.down = Some(text.clone()));
                    self.latch.close(text);
                }
            }
            let wait = match is_unreachable {
                true => self.interval.min(RETRY_INTERVAL),
                false => farview_model::backoff(self.interval, failures, MAX_BACKOFF.max(self.interval)),
            };
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = tokio::time::sleep(wait) => {}
                () = self.state.refresh_requested() => configured = None,
            }
        }
    }

    /// Returns the restart after which Prometheus has not scraped yet. `is_back` tells that it has just become available.
    async fn follow_restart(&self, known: Option<Restart>, is_back: bool) -> Option<Restart> {
        let prometheus = &self.prometheus;
        let timeout = self.config_timeout.min(READY_TIMEOUT);
        let unknown = |error: &anyhow::Error| tracing::warn!(%error, "cannot determine whether Prometheus has scraped");
        let restart =
            if is_back { Restart::find(prometheus, timeout).await.inspect_err(unknown).ok()? } else { known }?;
        let is_over = restart.is_over(prometheus, timeout).await.inspect_err(unknown).ok()?;
        (!is_over).then_some(restart)
    }

    async fn check_ready(&self) -> Result<(), StoreError> {
        self.prometheus.ready(self.config_timeout.min(READY_TIMEOUT)).await
    }

    /// Reads everything that [`CurrentSnapshot`] holds about Prometheus.
    async fn refresh(&self) -> Result<(), StoreError> {
        self.check_ready().await?;
        let timeout = self.config_timeout;
        let external = self.prometheus.external_labels(timeout).await?;
        if external.is_empty() && self.require_external_labels {
            let text = "Prometheus has no external labels: set global.external_labels in its configuration to labels that no other Prometheus has";
            return Err(StoreError::new(ErrorKind::Invalid, text));
        }
        let version = self.prometheus.version(timeout).await?;
        let flags = self.prometheus.flags(timeout).await?;
        let features = flags.get("enable-feature").map_or("", String::as_str);
        if !self.state.get().is_loaded {
            let retention = flags.get("storage.tsdb.retention.time").map_or("", String::as_str);
            tracing::info!(version, retention, "connected to Prometheus");
        }
        let mint = match self.prometheus.lowest_timestamp(timeout).await {
            // An empty Prometheus must not be announced as holding data for all times.
            Ok(Some(i64::MAX)) => unix_millis(SystemTime::now()),
            Ok(lowest) => lowest.unwrap_or(i64::MIN),
            Err(error) => {
                tracing::debug!(%error, "cannot determine the time of the oldest sample");
                i64::MIN
            }
        };
        let (names, _) = self.prometheus.label_names(&[], TimeRange::ALL, timeout).await?;
        self.state.update(|snapshot| {
            if snapshot.external != external || !snapshot.is_loaded {
                if snapshot.is_loaded {
                    tracing::warn!(before = %snapshot.external, now = %external, "the external labels of Prometheus have changed");
                }
                snapshot.generation += 1;
                snapshot.external = external.clone();
            }
            snapshot.is_loaded = true;
            snapshot.supports_utf8_names = !version.starts_with("2.");
            snapshot.evaluates_alike = evaluates_alike(&version, features);
            snapshot.mint = mint;
            snapshot.label_names = names.iter().cloned().collect();
        });
        self.state.refresh_finished();
        Ok(())
    }
}
