//! Makes this service a leaf of the query services above it. It has the timelines of its endpoints, and evaluates aggregations over them.

use super::Grpc;
use crate::endpoints::timeline::{open, version};
use crate::pushdown::Leaves;
use crate::request::QueryRun;
use farview_leaf::{LeafLimits, LeafRequest, LeafService, LeafStore};
use farview_model::{Budget, Resolution, TimeRange};
use farview_promql::divide::{Divisible, Division};
use farview_proto::farview::leaf_server::LeafServer;
use farview_storeapi::fingerprints::{
    Fingerprint, FingerprintSource, Fingerprints, FingerprintsRequest, UNSETTLED, hash,
};
use farview_storeapi::{AnswerLimits, EndpointInfo, Extent, Holding, PartialResponse, StoreError};
use std::sync::Arc;

pub(super) fn server(grpc: &Arc<Grpc>) -> LeafServer<LeafService> {
    let limits = LeafLimits {
        concurrency: grpc.leaf_concurrency,
        budget: Arc::clone(&grpc.engine.process_budget),
        request_bytes: grpc.engine.query_bytes,
        timeout: grpc.timeout,
    };
    LeafService::server(Arc::<Grpc>::clone(grpc), limits)
}

impl Grpc {
    /// Returns the data to announce as a leaf. An endpoint that has never answered may have any labels, and the stored series do not
    /// have the labels of `--selector-label`.
    pub(super) fn holdings(&self, info: &EndpointInfo, range: TimeRange) -> Option<Vec<Holding>> {
        let is_leaf = self.engine.uses_leaves
            && self.engine.fanout.selector_labels.is_empty()
            && self.tenancy.enforced_label.is_none()
            && info.missing.iter().all(|missing| !missing.labels.is_empty())
            && !info.label_sets.is_empty();
        // The timeline has the details.
        let extent = Extent { resolution: Resolution::FiveMinutes.millis(), ..Extent::raw(range) };
        let holding = |labels| Holding { labels, extents: vec![extent.clone()] };
        is_leaf.then(|| info.label_sets.iter().cloned().map(holding).collect())
    }
}

impl LeafStore for Grpc {
    fn divide(&self, request: &LeafRequest, divisible: &Divisible, budget: &Arc<Budget>) -> Division {
        let mut settings = request.settings.clone();
        // Margins and the limits of this service apply to series that pass through it.
        let may_divide = !request.fragment.is_part() && self.limits == AnswerLimits::default();
        let Some(tenant) = self.tenancy.tenant(&settings.tenant).ok().filter(|_| may_divide) else {
            return Division::default();
        };
        settings.matchers = tenant.restrict(&settings.matchers);
        let limits = [settings.max_series, self.engine.fanout.max_series];
        settings.max_series = limits.into_iter().filter(|limit| *limit > 0).min().unwrap_or_default();
        let replica_labels = settings.replica_labels.clone();
        let budget = Arc::clone(budget);
        let run = QueryRun::new(PartialResponse::Abort, replica_labels, Vec::new(), tenant, self.timeout, budget);
        let leaves = Leaves { expected: Some(request.own.clone()), ..self.engine.leaves_with(&run, settings) };
        Arc::new(leaves).divide(divisible).ok().filter(|_| run.is_complete()).unwrap_or_default()
    }
}

#[async_trait::async_trait]
impl FingerprintSource for Grpc {
    async fn fingerprints(&self, request: FingerprintsRequest) -> Result<Fingerprints, StoreError> {
        let fanout = &self.engine.fanout;
        let tenant = self.tenancy.tenant("")?;
        let before = version(&fanout.endpoints.all());
        // Endpoints get a quarter of this time. The caller probably has the same timeout, and needs an answer before it ends.
        let timeout = 2 * fanout.timeline_timeout;
        let replica_labels = self.replica_labels.clone();
        let run =
            QueryRun::new(PartialResponse::Warn, replica_labels, Vec::new(), tenant, timeout, self.engine.budget());
        // During an outage, nothing of this service is cached, but it still evaluates aggregations.
        let Ok(timeline) = fanout.timeline(&run, request.clone()).await else {
            return Ok(open(&self.info(), &request));
        };
        let is_current = timeline.is_current && before == version(&fanout.endpoints.all());
        let mut answer = Fingerprints { data_version: if is_current { before } else { 0 }, ..Fingerprints::default() };
        for (labels, all) in timeline.sets {
            let salted = all.into_iter().map(|one| match one.hash {
                UNSETTLED => one,
                own => Fingerprint { hash: hash((own, self.settings)), ..one },
            });
            answer.sets.entry(labels.with(&fanout.selector_labels)).or_default().extend(salted);
        }
        Ok(answer)
    }
}
