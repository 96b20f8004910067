//! Keeps parts of answers, and reuses them as long as their data have not changed. `docs/internals/speed.md` has the rules.
//!
//! Each request asks the endpoints for their current timelines. An [`entry`] is used only if the fingerprints of the times that it has read
//! are those with which it was computed. [`range`] answers range queries: [`reach`] finds the times that steps read, and [`parts`] divides
//! the steps. [`labels`] answers requests for labels and series. [`storage`] holds the entries.
//!
//! For example, a dashboard of 24 hours is loaded again after a minute. Only its newest steps are evaluated. If a block with late samples has
//! arrived meanwhile, so are the steps that read its times.
//!
//! The invariant: an answer from the cache equals that of a new evaluation.

mod earlier;
mod entry;
mod labels;
mod parts;
mod range;
pub(crate) mod storage;

use crate::config::Config;
use crate::endpoints::timeline::Timeline;
use crate::evaluate::QueryEngine;
use crate::request::QueryRun;
use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use farview_bootstrap::Process;
use farview_model::time::unix_millis;
use farview_promql::engine::EngineOptions;
use farview_storeapi::fingerprints::{FingerprintsRequest, hash};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use storage::Storage;

/// The cached answers of a query service.
pub(crate) struct Cache {
    engine: Arc<QueryEngine>,
    /// A hash of the version and of the flags that change answers.
    pub(crate) settings: u64,
    ranges: Option<Storage>,
    labels: Option<Storage>,
    earlier: earlier::Timelines,
    metrics: Metrics,
}

/// The use of the cache in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    /// There is no cache for such requests.
    Off,
    /// The cache was not consulted, for this reason.
    Bypass(&'static str),
    Miss,
    Partial,
    Hit,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Outcome {
    op: &'static str,
    result: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Operation {
    op: &'static str,
}

#[derive(Default)]
struct Metrics {
    queries: Family<Operation, Counter>,
    outcomes: Family<Outcome, Counter>,
    steps: Counter,
    step_hits: Counter,
}

impl Metrics {
    fn register(registry: &mut Registry) -> Self {
        let this = Self::default();
        let help = "Total number of answered queries, and requests for labels and series";
        registry.register("thanos_query_frontend_queries", help, this.queries.clone());
        let group = registry.sub_registry_with_prefix("farview_query_cache");
        let help = "Total number of requests by their use of the cache: hit, partial, miss or bypass";
        group.register("requests", help, this.outcomes.clone());
        group.register("steps", "Total number of steps that were looked up in the cache", this.steps.clone());
        group.register("step_hits", "Total number of steps that were taken from the cache", this.step_hits.clone());
        this
    }
}

impl Cache {
    /// Creates the configured caches.
    ///
    /// # Errors
    /// If their configuration is invalid.
    pub(crate) fn new(config: &Config, process: &Process, engine: Arc<QueryEngine>) -> anyhow::Result<Self> {
        let options = EngineOptions { workers: 0, ..engine.engine.options().clone() };
        let fanout = &engine.fanout;
        let build = process.build;
        let selector = config.endpoint.selector.read()?;
        let settings = hash((
            (build.version, build.revision, farview_model::ENGINE_VERSION),
            format!("{options:?} {:?} {:?}", engine.dedup, config.query.mode),
            (engine.dynamic_lookback, engine.uses_leaves, config.query.pairs, &config.query.partition_labels),
            (fanout.max_series, &fanout.selector_labels, selector.as_ref().map(|text| text.expose())),
            (config.web.enforce_tenancy, &config.web.tenant_label, &config.web.default_tenant),
            &config.query.replica_labels,
        ));
        let (ranges, labels) = storage::open(config, process)?;
        let metrics = process.registry.register(Metrics::register);
        Ok(Self { engine, settings, ranges, labels, earlier: earlier::Timelines::new(), metrics })
    }

    /// Returns the state of the data that the selectors of a request may read.
    ///
    /// # Errors
    /// The reason why the state is unknown.
    async fn timeline(&self, run: &Arc<QueryRun>, request: &FingerprintsRequest) -> Result<Timeline, &'static str> {
        let began = tokio::time::Instant::now();
        let timeline = earlier::current(&self.engine.fanout, run, request).await?;
        self.earlier.record(&timeline, began.elapsed());
        Ok(timeline)
    }

    /// Returns a function that makes the keys of the entries for a question. The keys contain no text from users.
    fn keys(&self, run: &QueryRun, question: std::fmt::Arguments<'_>) -> impl Fn(&str) -> String + use<> {
        let QueryRun { replica_labels, store_matchers, tenant, .. } = run;
        let text = format!("{:x} {replica_labels:?} {store_matchers:?} {:?} {question}", self.settings, tenant.id);
        let question = hex::encode(Sha256::digest(text));
        move |part| format!("farview-answer-1/{question}/{part}")
    }

    /// Records the metrics of selectors as used, which otherwise happens only when they are sent to endpoints.
    fn record_use(&self, run: &QueryRun, selectors: &[Vec<farview_model::Matcher>]) {
        let now = unix_millis(farview_host::now());
        selectors.iter().for_each(|matchers| self.engine.fanout.usage.record(run.tenant.scope(), matchers, now));
    }

    /// Counts a request, and adds the header of RFC 9211 to its response. `op` has the names of Thanos' query frontend.
    pub(crate) fn report(&self, op: &'static str, status: Status, mut response: Response) -> Response {
        self.metrics.queries.get_or_create(&Operation { op }).inc();
        let (result, header) = match status {
            Status::Off => return response,
            Status::Bypass(reason) => ("bypass", format!("farview; fwd=bypass; detail=\"{reason}\"")),
            Status::Miss => ("miss", "farview; fwd=miss".to_owned()),
            Status::Partial => ("partial", "farview; fwd=partial".to_owned()),
            Status::Hit => ("hit", "farview; hit".to_owned()),
        };
        self.metrics.outcomes.get_or_create(&Outcome { op, result }).inc();
        let header = HeaderValue::try_from(header).map(|value| (HeaderName::from_static("cache-status"), value));
        response.headers_mut().extend(header);
        response
    }
}
