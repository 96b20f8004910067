//! The metrics of a receiver. The journal has its own.

use parking_lot::Mutex;
use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram};
use prometheus_client::registry::Registry;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time without requests after which the metrics of a tenant are removed.
const FORGET_AFTER: Duration = Duration::from_hours(6);

type LabelSet<const N: usize> = [(&'static str, String); N];
type By<const N: usize, M> = Family<LabelSet<N>, M>;

#[derive(Debug, Clone)]
pub(crate) struct Metrics {
    series: By<2, Histogram>,
    samples: By<2, Histogram>,
    /// The last use of each label set of these two.
    used: Arc<Mutex<HashMap<LabelSet<2>, Instant>>>,
    pub(crate) pending: Gauge,
    pub(crate) last_late_backlog: Gauge,
    pub(crate) rejected: By<1, Counter>,
    pub(crate) limited: By<1, Counter>,
    pub(crate) series_limit: By<1, Gauge>,
    pub(crate) hashrings: Reloads,
    pub(crate) limits: Reloads,
}

/// The reloads of a file.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reloads {
    pub(crate) attempts: Counter,
    pub(crate) errors: Counter,
    pub(crate) is_successful: Gauge,
}

impl Metrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let sizes: fn() -> Histogram = || Histogram::new([10.0, 50.0, 100.0, 500.0, 1000.0, 5000.0, 10000.0]);
        let this = Self {
            series: Family::new_with_constructor(sizes),
            samples: Family::new_with_constructor(sizes),
            used: Arc::default(),
            pending: Gauge::default(),
            last_late_backlog: Gauge::default(),
            rejected: Family::default(),
            limited: Family::default(),
            series_limit: Family::default(),
            hashrings: Reloads::default(),
            limits: Reloads::default(),
        };
        for code in ["400", "409"] {
            drop(this.rejected.get_or_create(&[("code", code.to_owned())]));
        }
        let own = registry.sub_registry_with_prefix("farview_receive");
        own.register(
            "rejected_samples",
            "Number of samples that were invalid or beyond a limit for series (400), or too old or too new (409)",
            this.rejected.clone(),
        );
        own.register(
            "last_late_backlog_timestamp_seconds",
            "Time at which samples last arrived after rules had gone on without them; 0 if none did",
            this.last_late_backlog.clone(),
        );
        own.register(
            "limits_last_reload_successful",
            "Whether the file with the limits is valid",
            this.limits.is_successful.clone(),
        );
        let thanos = registry.sub_registry_with_prefix("thanos_receive");
        thanos.register("write_timeseries", "Number of series in a request", this.series.clone());
        thanos.register("write_samples", "Number of samples in a request", this.samples.clone());
        thanos.register(
            "pending_write_requests",
            "Number of requests that are decoded or wait for the journal",
            this.pending.clone(),
        );
        thanos.register(
            "head_series_limited_requests",
            "Number of requests with series that were refused because of head_series_limit",
            this.limited.clone(),
        );
        thanos.register(
            "head_series_limit",
            "Maximum number of series of a tenant; the default has no tenant",
            this.series_limit.clone(),
        );
        thanos.register(
            "config_last_reload_successful",
            "Whether the file with the hashrings is valid",
            this.hashrings.is_successful.clone(),
        );
        for (name, help, counter) in [
            ("hashrings_file_refreshes", "Number of reads of the file with the hashrings", &this.hashrings.attempts),
            ("hashrings_file_errors", "Number of failed reads of the file with the hashrings", &this.hashrings.errors),
            ("limits_config_reload", "Number of reads of the file with the limits", &this.limits.attempts),
            ("limits_config_reload_err", "Number of failed reads of the file with the limits", &this.limits.errors),
        ] {
            thanos.register(name, help, counter.clone());
        }
        this
    }

    /// Records the size of a request.
    pub(crate) fn observe(&self, code: &str, tenant: String, series: u64, samples: u64) {
        let labels = [("code", code.to_owned()), ("tenant", tenant)];
        let mut used = self.used.lock();
        self.series.get_or_create(&labels).observe(series as f64);
        self.samples.get_or_create(&labels).observe(samples as f64);
        used.insert(labels, Instant::now());
    }

    /// Removes the metrics of tenants that have stopped sending, until it is dropped.
    pub(crate) async fn forget_tenants(&self) {
        loop {
            sleep(FORGET_AFTER / 6).await;
            for (labels, _) in self.used.lock().extract_if(|_, used| used.elapsed() >= FORGET_AFTER) {
                self.series.remove(&labels);
                self.samples.remove(&labels);
                if ["400", "429"].contains(&&*labels[0].1) {
                    self.limited.remove(&[labels[1].clone()]);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn metrics_of_tenants_that_have_stopped_sending_are_removed() {
        let mut registry = Registry::default();
        let metrics = Metrics::register(&mut registry);
        for tenant in ["gone", "recent"] {
            metrics.observe("200", tenant.to_owned(), 1, 1);
            let _ = tokio::time::timeout(FORGET_AFTER * 3 / 4, metrics.forget_tenants()).await;
        }
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        assert!(!text.contains(r#"tenant="gone""#) && text.contains(r#"tenant="recent""#), "{text}");
    }
}
