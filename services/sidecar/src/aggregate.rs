//! Lets Prometheus evaluate simple instant aggregations. For many series, that costs it less than sending their samples.

use crate::store::PrometheusStore;
use farview_leaf::{LeafRequest, SimpleAggregation, SimpleAnswer};
use farview_prometheus::selector;
use farview_storeapi::AnswerLimits;

/// Features of Prometheus that change the results of simple aggregations.
const FEATURES: [&str; 3] = ["promql-delayed-name-removal", "type-and-unit-labels", "use-start-timestamps"];

/// Reports whether a Prometheus with this version and `--enable-feature` evaluates like the engine. Version 2 includes samples at
/// the start of a window.
pub(crate) fn evaluates_alike(version: &str, features: &str) -> bool {
    version.starts_with("3.") && !FEATURES.iter().any(|feature| features.contains(feature))
}

impl PrometheusStore {
    /// Returns the result of Prometheus, or `None` if it could differ from that of the engine.
    pub(crate) async fn aggregate_in_prometheus(
        &self,
        request: &LeafRequest,
        simple: &SimpleAggregation,
    ) -> Option<SimpleAnswer> {
        let snapshot = self.ready().ok()?;
        let range = simple.range();
        let reduced = self.reduce(&snapshot, &simple.matchers, range)?;
        let replica_labels = &request.settings.replica_labels;
        let is_replica = |name: &str| replica_labels.iter().any(|label| label == name);
        let is_replaced = |name: &str| is_replica(name) || snapshot.external.get(name).is_some();
        let group = snapshot.external.without(is_replica);
        let is_same = self.aggregates
            && snapshot.evaluates_alike
            && reduced.range == range
            && self.limits.answer == AnswerLimits::default()
            && request.own.contains(&group)
            && snapshot.renamed_in(range).next().is_none()
            && snapshot.unscraped_in(range).is_none();
        let view = self.timeline.recent();
        // The engine needs no request to Prometheus for these.
        if !is_same
            || self.reads_blocks && range.maxt < view.border()
            || view.lacks(&reduced.matchers)
            || self.head.has(&reduced.matchers)
            || !self.clashing_names(&snapshot, &reduced.matchers, range, replica_labels).await.ok()?.is_empty()
        {
            return None;
        }
        let mut held = self.budget.child("--store.limits.request-bytes", self.limits.request_bytes).reserve(0).ok()?;
        let query = simple.query(&selector(&reduced.matchers));
        let answer = self.prometheus.query(&query, (simple.time, simple.window), self.limits.timeout, &mut held);
        let answer = self.in_turn(answer).await;
        let answer = answer.inspect_err(|error| tracing::debug!(%error, query, "Prometheus did not aggregate")).ok()?;
        // The label names of the snapshot may be outdated.
        let has_clash = answer.values.iter().any(|(labels, _)| labels.iter().any(|(name, _)| is_replaced(name)));
        if answer.has_notes || has_clash {
            return None;
        }
        self.metrics.aggregations.inc();
        let added = group.only(|name| simple.keeps(name));
        let values = answer.values.into_iter().map(|(labels, value)| (labels.with(&added), value)).collect();
        Some(SimpleAnswer { values, samples: answer.samples })
    }
}
