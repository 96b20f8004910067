//! Metrics of the query service. Those that dashboards and alerts of Thanos use have the same names as there.

use farview_facts::Limits;
use farview_storeapi::EndpointInfo;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::time::Duration;

/// The metrics of the query service.
#[derive(Debug, Clone)]
pub(crate) struct Metrics {
    gate_max: Gauge,
    gate_in_flight: Gauge,
    gate_total: Counter,
    gate_duration: Histogram,
    timespan: Histogram,
    duration: Histogram,
    endpoints: Gauge,
    endpoints_in_use: Gauge,
    missing: Gauge,
    connections: Family<Connections, Gauge>,
    limits_hit: Family<Limit, Counter>,
    /// The same limits for the doctor.
    limits: Limits,
    pub(crate) leaf_answers: Counter,
    pub(crate) leaf_failures: Counter,
}

/// A limit, identified by its flag.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Limit {
    limit: &'static str,
}

/// Endpoints with the same external labels and component, as Thanos groups them.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, EncodeLabelSet)]
struct Connections {
    external_labels: String,
    store_type: String,
}

/// Counts a query as running until this value is dropped.
pub(crate) struct RunningGuard(Gauge);

impl Drop for RunningGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Metrics {
    pub(crate) fn register(registry: &mut Registry, max_concurrent: usize, limits: Limits) -> Self {
        let metrics = Self {
            gate_max: Gauge::default(),
            gate_in_flight: Gauge::default(),
            gate_total: Counter::default(),
            gate_duration: Histogram::new([0.01, 0.1, 0.3, 0.6, 1.0, 3.0, 6.0, 9.0, 20.0, 30.0, 60.0, 90.0, 120.0]),
            timespan: Histogram::new([60.0, 1_800.0, 3_600.0, 21_600.0, 86_400.0, 604_800.0, 2_592_000.0, 7_776_000.0]),
            duration: Histogram::new(exponential_buckets(0.001, 2.0, 18)),
            endpoints: Gauge::default(),
            endpoints_in_use: Gauge::default(),
            missing: Gauge::default(),
            connections: Family::default(),
            limits_hit: Family::default(),
            limits,
            leaf_answers: Counter::default(),
            leaf_failures: Counter::default(),
        };
        metrics.gate_max.set(max_concurrent as i64);
        let gate = "thanos_query_concurrent_gate_queries";
        registry.register(format!("{gate}_max"), "Maximum number of concurrent queries", metrics.gate_max.clone());
        registry.register(format!("{gate}_in_flight"), "Number of running queries", metrics.gate_in_flight.clone());
        registry.register(gate, "Total number of queries that were started", metrics.gate_total.clone());
        registry.register(
            format!("{gate}_duration_seconds"),
            "Time that queries waited in the queue",
            metrics.gate_duration.clone(),
        );
        registry.register(
            "thanos_query_range_requested_timespan_duration_seconds",
            "Time ranges of range queries",
            metrics.timespan.clone(),
        );
        registry.register("farview_query_duration_seconds", "Duration of evaluated queries", metrics.duration.clone());
        registry.register("farview_query_endpoints", "Number of discovered endpoints", metrics.endpoints.clone());
        registry.register(
            "farview_query_endpoints_in_use",
            "Number of available endpoints",
            metrics.endpoints_in_use.clone(),
        );
        registry.register(
            "farview_query_missing_sources",
            "Number of sources whose data are expected but unavailable",
            metrics.missing.clone(),
        );
        registry.register(
            "farview_query_limits_hit",
            "Total number of queries that were rejected or cancelled because of a limit, by the flag of the limit",
            metrics.limits_hit.clone(),
        );
        registry.register(
            "thanos_store_nodes_grpc_connections",
            "Number of connected endpoints, by external labels and component",
            metrics.connections.clone(),
        );
        registry.register(
            "farview_query_leaf_answers",
            "Total number of results that endpoints evaluated as leaves",
            metrics.leaf_answers.clone(),
        );
        registry.register(
            "farview_query_leaf_failures",
            "Total number of aggregations that were computed from series because a leaf refused or failed",
            metrics.leaf_failures.clone(),
        );
        registry.register(
            "farview_query_pair_spared_series",
            "Always 0, because the series of a spared replica are not counted",
            Counter::<u64>::default(),
        );
        metrics
    }

    pub(crate) fn gate_waited(&self, waited: Duration) {
        self.gate_total.inc();
        self.gate_duration.observe(waited.as_secs_f64());
    }

    pub(crate) fn limit_hit(&self, limit: &'static str) {
        self.limits_hit.get_or_create(&Limit { limit }).inc();
        self.limits.hit(limit);
    }

    pub(crate) fn running(&self) -> RunningGuard {
        self.gate_in_flight.inc();
        RunningGuard(self.gate_in_flight.clone())
    }

    /// Records an answered query. `length` is the time from start to end of a range query, in ms.
    pub(crate) fn observe(&self, length: Option<i64>, took: Duration) {
        self.duration.observe(took.as_secs_f64());
        if let Some(length) = length {
            self.timespan.observe(length as f64 / 1_000.0);
        }
    }

    pub(crate) fn set_endpoints(&self, all: usize, in_use: usize, missing: usize) {
        self.endpoints.set(all as i64);
        self.endpoints_in_use.set(in_use as i64);
        self.missing.set(missing as i64);
    }

    /// Sets the numbers of connected endpoints. `shows_labels` tells whether they are grouped by external labels.
    pub(crate) fn set_connections<'a>(&self, live: impl Iterator<Item = &'a EndpointInfo>, shows_labels: bool) {
        let mut counts: BTreeMap<Connections, i64> = BTreeMap::new();
        for info in live {
            let sets = info.label_sets.iter().filter(|_| shows_labels);
            let external_labels = sets.map(ToString::to_string).collect::<Vec<_>>().join(",");
            *counts.entry(Connections { external_labels, store_type: info.component.clone() }).or_default() += 1;
        }
        self.connections.clear();
        for (of, count) in counts {
            self.connections.get_or_create_owned(&of).set(count);
        }
    }
}
