//! The metrics of the sidecar.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Metrics of the heartbeat and of StoreAPI.
#[derive(Debug, Clone, Default)]
pub(crate) struct Metrics {
    /// Whether Prometheus is available.
    pub(crate) prometheus_up: Gauge,
    /// Unix time of the last successful heartbeat, in seconds.
    pub(crate) last_heartbeat: Gauge<f64, std::sync::atomic::AtomicU64>,
    /// Number of other sidecars that announce the same external labels.
    pub(crate) duplicated_identity: Gauge,
    /// Series sent over StoreAPI.
    pub(crate) series_sent: Counter,
    /// Chunks sent over StoreAPI.
    pub(crate) chunks_sent: Counter,
    /// Bytes of chunks sent over StoreAPI.
    pub(crate) chunk_bytes_sent: Counter,
    /// Number of blocks that are read from their files.
    pub(crate) disk_blocks: Gauge,
    /// Requests that read blocks from their files.
    pub(crate) disk_reads: Counter,
    /// Memory of the head cache.
    pub(crate) head_cache_bytes: Gauge,
    /// Requests that the head cache has answered.
    pub(crate) head_cache_reads: Counter,
    /// Aggregations that Prometheus has evaluated.
    pub(crate) aggregations: Counter,
}

impl Metrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register(
            "thanos_sidecar_prometheus_up",
            "Whether the sidecar can talk to Prometheus",
            metrics.prometheus_up.clone(),
        );
        registry.register(
            "thanos_sidecar_last_heartbeat_success_time_seconds",
            "Time of the last successful heartbeat",
            metrics.last_heartbeat.clone(),
        );
        registry.register(
            "farview_sidecar_duplicated_identity",
            "Number of other sidecars that announce the same external labels",
            metrics.duplicated_identity.clone(),
        );
        registry.register("farview_sidecar_series_sent", "Series sent over StoreAPI", metrics.series_sent.clone());
        registry.register("farview_sidecar_chunks_sent", "Chunks sent over StoreAPI", metrics.chunks_sent.clone());
        registry.register(
            "farview_sidecar_chunk_bytes_sent",
            "Bytes of chunks sent over StoreAPI",
            metrics.chunk_bytes_sent.clone(),
        );
        registry.register(
            "farview_sidecar_disk_blocks",
            "Number of blocks of Prometheus that the sidecar reads from their files",
            metrics.disk_blocks.clone(),
        );
        registry.register(
            "farview_sidecar_disk_reads",
            "Requests that read blocks from their files",
            metrics.disk_reads.clone(),
        );
        registry.register(
            "farview_sidecar_head_cache_bytes",
            "Estimated memory of the recent samples that the sidecar has read from the write-ahead log",
            metrics.head_cache_bytes.clone(),
        );
        registry.register(
            "farview_sidecar_head_cache_reads",
            "Requests whose recent samples came from the head cache instead of Prometheus",
            metrics.head_cache_reads.clone(),
        );
        registry.register(
            "farview_sidecar_prometheus_aggregations",
            "Instant aggregations that Prometheus has evaluated for query services",
            metrics.aggregations.clone(),
        );
        metrics
    }
}

/// Metrics of the reloader, with Thanos' names.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReloaderMetrics {
    pub(crate) reloads: Counter,
    pub(crate) reload_failures: Counter,
    last_successful: Gauge,
    last_success_time: Gauge<f64, std::sync::atomic::AtomicU64>,
    pub(crate) applies: Counter,
    pub(crate) apply_failures: Counter,
    pub(crate) expansion_errors: Gauge,
    pub(crate) watches: Gauge,
    pub(crate) watch_events: Counter,
    pub(crate) watch_errors: Counter,
}

impl ReloaderMetrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let this = Self::default();
        let registry = registry.sub_registry_with_prefix("thanos_sidecar_reloader");
        registry.register("reloads", "Total number of reload requests to Prometheus", this.reloads.clone());
        registry.register(
            "reloads_failed",
            "Total number of reload requests that failed",
            this.reload_failures.clone(),
        );
        registry.register(
            "last_reload_successful",
            "Whether the last reload was successful",
            this.last_successful.clone(),
        );
        registry.register(
            "last_reload_success_timestamp_seconds",
            "Unix time of the last successful reload",
            this.last_success_time.clone(),
        );
        registry.register(
            "config_apply_operations",
            "Total number of times the configuration was rendered and checked for changes",
            this.applies.clone(),
        );
        registry.register(
            "config_apply_operations_failed",
            "Total number of times that rendering the configuration failed",
            this.apply_failures.clone(),
        );
        registry.register(
            "config_environment_variable_expansion_errors",
            "Total number of failed environment variable expansions",
            this.expansion_errors.clone(),
        );
        registry.register("watches", "Number of watched directories", this.watches.clone());
        registry.register("watch_events", "Total number of file events", this.watch_events.clone());
        registry.register("watch_errors", "Total number of errors while watching files", this.watch_errors.clone());
        this
    }

    pub(crate) fn reloaded(&self, worked: bool) {
        self.last_successful.set(i64::from(worked));
        if worked {
            let now = std::time::SystemTime::now().duration_since(std::time::SystemTime::UNIX_EPOCH);
            self.last_success_time.set(now.unwrap_or_default().as_secs_f64());
        }
    }
}
