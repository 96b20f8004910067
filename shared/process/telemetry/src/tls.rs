//! Metrics about TLS certificates.

use std::fmt;
use std::sync::Arc;

use farview_config::tls::TlsState;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

/// Exports the expiry times of certificates and the results of reloading them, by their `use`.
#[derive(Debug, Clone, Default)]
pub struct TlsMetrics(Arc<Mutex<Vec<Used>>>);

/// The use of a certificate and its state.
type Used = (String, Arc<TlsState>);

impl TlsMetrics {
    /// Registers the metrics, which have no series until a certificate is added.
    pub fn register(registry: &mut Registry) -> Self {
        let this = Self::default();
        registry.register_collector(Box::new(this.clone()));
        this
    }

    /// Adds a certificate. `name` is its use, such as `http`, `grpc` or the name of an endpoint configuration. Replaces
    /// a certificate with the same use.
    pub fn add(&self, name: &str, state: Arc<TlsState>) {
        let mut states = self.0.lock();
        states.retain(|(known, _)| known != name);
        states.push((name.to_owned(), state));
    }

    /// Returns the uses of all certificates with their states.
    pub fn states(&self) -> Vec<(String, Arc<TlsState>)> {
        self.0.lock().clone()
    }
}

/// Returns the value of a metric.
type Read = fn(&TlsState) -> Option<i64>;

impl Collector for TlsMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        const METRICS: [(&str, &str, MetricType, Read); 5] = [
            (
                "farview_tls_certificate_expiry_timestamp_seconds",
                "Expiry time of the current certificate since unix epoch in seconds.",
                MetricType::Gauge,
                |s| s.not_after(),
            ),
            (
                "farview_tls_last_reload_success_timestamp_seconds",
                "Time of the last successful load of the TLS files since unix epoch in seconds.",
                MetricType::Gauge,
                |s| Some(s.last_success()),
            ),
            (
                "farview_tls_last_reload_successful",
                "Whether the last reload of the TLS files was successful (1) or not (0).",
                MetricType::Gauge,
                |s| Some(i64::from(s.is_current())),
            ),
            (
                "farview_tls_reloads",
                "Total number of successful reloads of changed TLS files.",
                MetricType::Counter,
                |s| i64::try_from(s.reloads()).ok(),
            ),
            (
                "farview_tls_reload_failures",
                "Total number of failed reloads of changed TLS files.",
                MetricType::Counter,
                |s| i64::try_from(s.failures()).ok(),
            ),
        ];
        let states = self.0.lock();
        if states.is_empty() {
            return Ok(());
        }
        for (name, help, kind, read) in METRICS {
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for (used_for, state) in states.iter() {
                let Some(value) = read(state) else { continue };
                let labels = [("use", used_for.as_str())];
                let metric = family.encode_family(&labels)?;
                match kind {
                    MetricType::Counter => ConstCounter::new(value.unsigned_abs()).encode(metric)?,
                    _ => ConstGauge::new(value).encode(metric)?,
                }
            }
        }
        Ok(())
    }
}
