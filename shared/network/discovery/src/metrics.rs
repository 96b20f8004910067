//! Metrics of DNS discovery.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::{Answer, Target};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct AddrLabel {
    addr: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabel {
    reason: &'static str,
}

/// Metrics of DNS lookups, with the names used by alerts and dashboards for Thanos.
///
/// `Default` creates unregistered metrics for tests. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct DnsMetrics {
    lookups: Counter,
    failures: Counter,
    reasons: Family<ReasonLabel, Counter>,
    results: Family<AddrLabel, Gauge>,
}

impl DnsMetrics {
    /// Registers `<prefix>_dns_{lookups_total,failures_total,provider_results}` and
    /// `<prefix>_dns_failures_by_reason_total` for each prefix. Thanos renamed its prefix from
    /// `thanos_query_store_apis` to `thanos_query_endpoints`, but its published alerts still use the old one, so
    /// callers should pass both.
    pub fn register(registry: &mut Registry, prefixes: &[&str]) -> Self {
        let metrics = Self::default();
        for prefix in prefixes {
            let name = |rest: &str| format!("{prefix}_dns_{rest}");
            registry.register(name("lookups"), "Total number of DNS lookups", metrics.lookups.clone());
            registry.register(name("failures"), "Total number of failed DNS lookups", metrics.failures.clone());
            let help = "Total number of failed DNS lookups by reason";
            registry.register(name("failures_by_reason"), help, metrics.reasons.clone());
            let help = "The number of resolved endpoints for each configured address";
            registry.register(name("provider_results"), help, metrics.results.clone());
        }
        metrics
    }

    /// Returns metrics that count the same lookups, and do not export the numbers of addresses.
    pub(crate) fn only_lookups(&self) -> Self {
        Self { results: Family::default(), ..self.clone() }
    }

    pub(crate) fn answered<T>(&self, answer: &Answer<T>) {
        self.lookups.inc();
        if let Answer::Unavailable(why) = answer {
            self.failures.inc();
            self.reasons.get_or_create(&ReasonLabel { reason: why.label() }).inc();
        }
    }

    pub(crate) fn resolved(&self, target: &Target, count: usize) {
        let label = AddrLabel { addr: target.to_string() };
        self.results.get_or_create(&label).set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    pub(crate) fn forget(&self, target: &Target) {
        self.results.remove(&AddrLabel { addr: target.to_string() });
    }
}
