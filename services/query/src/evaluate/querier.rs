//! Connects the PromQL engine with the endpoints: each selector becomes a fan-out. The merged series are deduplicated
//! when they are decoded.

use crate::endpoints::Api;
use crate::pushdown::Leaves;
use crate::request::QueryRun;
use crate::select::attached::Attached;
use crate::select::{BatchReceiver, Fanout};
use farview_leaf::series::{select_request, source_error, source_series};
use farview_model::{Matcher, Reservation, TimeRange, rollup};
use farview_promql::divide::{Divisible, Division};
use farview_promql::resolution::Policy;
use farview_promql::source::EmptySource;
use farview_promql::{Queryable, Select, SeriesStream, SourceError, SourceSeries};
use farview_series::{ChunkSeries, DedupFunc, SeriesReader};
use farview_storeapi::{SelectRequest, ShardInfo};
use std::sync::Arc;
use tokio::runtime::Handle;
use tracing::Span;

/// Provides the data of all endpoints to the engine.
pub(crate) struct FanoutQueryable {
    pub(crate) fanout: Arc<Fanout>,
    pub(crate) run: Arc<QueryRun>,
    pub(crate) dedup: DedupFunc,
    pub(crate) leaves: Arc<Leaves>,
    /// Shard of the series to evaluate. `None` for all series.
    pub(crate) shard: Option<ShardInfo>,
    pub(crate) resolutions: Policy,
    /// See [`Queryable::margins`].
    pub(crate) margins: [i64; 2],
    /// Runtime and tracing span for calls to endpoints. The engine calls this type from its own threads.
    pub(crate) runtime: Handle,
    pub(crate) span: Span,
}

impl FanoutQueryable {
    fn request(&self, select: &Select) -> SelectRequest {
        SelectRequest {
            partial_response: self.run.partial_response,
            without_replica_labels: self.run.replica_labels.clone(),
            tenant: self.run.tenant.id.clone(),
            ..select_request(select)
        }
    }
}

impl Queryable for FanoutQueryable {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        let _within = (self.runtime.enter(), self.span.enter());
        // Without deduplication, different sources of a series are copies or resolutions of the same replica.
        let dedup = if self.run.replica_labels.is_empty() || select.func == rollup::FUNC {
            DedupFunc::Fill
        } else {
            self.dedup
        };
        let request = self.request(select);
        let attached = Attached::select(&self.run.attached, &request).map_err(source_error)?;
        let batches = self.fanout.select(&self.run, request).map_err(source_error)?;
        Ok(Box::new(FanoutStream {
            run: Arc::clone(&self.run),
            batches,
            attached,
            reader: SeriesReader::new(&select.func, dedup),
            shard: self.shard.clone(),
            held: None,
        }))
    }

    fn divide(&self, divisible: &Divisible) -> Result<Division, SourceError> {
        // Leaves do not support shards and would evaluate all series.
        if self.shard.is_some() {
            return Ok(Division::default());
        }
        let _within = (self.runtime.enter(), self.span.enter());
        self.leaves.divide(divisible).map_err(source_error)
    }

    fn margins(&self) -> [i64; 2] {
        self.margins
    }

    fn resolutions(&self) -> Policy {
        self.resolutions
    }

    fn rollups(&self) -> Option<TimeRange> {
        let is_allowed = self.resolutions.is_automatic || self.resolutions.max() >= rollup::WINDOW;
        (is_allowed && self.shard.is_none() && self.run.attached.is_empty())
            .then(|| self.fanout.endpoints.rollups())
            .flatten()
    }

    fn is_in_several_buckets(&self, matchers: &[Matcher], range: TimeRange) -> bool {
        let matchers = self.run.tenant.restrict(matchers);
        self.fanout.endpoints.is_in_several_buckets(&self.run.criteria(range, &matchers, Api::Store))
    }
}

/// A data source for `/query_explain`. It has only roll-ups, and returns where aggregations would be evaluated.
pub(crate) struct ExplainSource(pub(crate) FanoutQueryable);

impl Queryable for ExplainSource {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        if select.func == rollup::FUNC { self.0.select(select) } else { EmptySource.select(select) }
    }

    fn divide(&self, divisible: &Divisible) -> Result<Division, SourceError> {
        let _within = self.0.runtime.enter();
        Ok(self.0.leaves.explain(divisible))
    }

    fn margins(&self) -> [i64; 2] {
        self.0.margins
    }

    fn resolutions(&self) -> Policy {
        self.0.resolutions
    }

    fn rollups(&self) -> Option<TimeRange> {
        self.0.rollups()
    }

    fn is_in_several_buckets(&self, matchers: &[Matcher], range: TimeRange) -> bool {
        self.0.is_in_several_buckets(matchers, range)
    }
}

struct FanoutStream {
    run: Arc<QueryRun>,
    batches: BatchReceiver,
    attached: Attached,
    shard: Option<ShardInfo>,
    reader: SeriesReader,
    /// Memory of the batch that the engine processes.
    held: Option<Reservation>,
}

impl SeriesStream for FanoutStream {
    fn next(&mut self) -> Result<Option<Vec<SourceSeries>>, SourceError> {
        self.held = None;
        let batch = self.run.wait_for_endpoints(|| farview_host::wait(self.batches.recv()));
        let batch = batch.transpose().map_err(source_error)?;
        let is_end = batch.is_none();
        let (series, held) = batch.map(|batch| (batch.series, batch.held)).unzip();
        self.held = held;
        let mut series = series.unwrap_or_default();
        if is_end || !series.is_empty() {
            self.attached.add_to(&mut series).map_err(source_error)?;
        }
        if is_end && series.is_empty() {
            return Ok(None);
        }
        // Shards are filtered here, because some stores do not support them.
        let wanted = |series: &ChunkSeries| self.shard.as_ref().is_none_or(|shard| shard.matches(&series.labels));
        let series = series.into_iter().filter(wanted).map(|series| source_series(series, self.reader));
        Ok(Some(series.collect()))
    }
}
