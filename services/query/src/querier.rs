//! Connects the PromQL engine with the endpoints: each selector becomes a fan-out. The merged series are deduplicated
//! when they are decoded.

use crate::distribute::Distribution;
use crate::fanout::{BatchReceiver, Fanout};
use crate::run::{QueryRun, source_error};
use farview_model::downsampled::{needs_two_samples, whole_windows};
use farview_model::{ErrorKind, Reservation, Samples, TimeRange};
use farview_promql::distribute::{Distributable, Distributed};
use farview_promql::{Queryable, SampleSource, Select, SeriesStream, SourceError, SourceSeries};
use farview_series::{AggrChunk, ChunkSeries, DedupFunc, Reading, SeriesReader};
use farview_storeapi::{QueryHints, SelectRequest, ShardInfo};
use std::sync::Arc;
use tokio::runtime::Handle;
use tracing::Span;

/// Provides the data of all endpoints to the engine.
pub(crate) struct FanoutQueryable {
    pub(crate) fanout: Arc<Fanout>,
    pub(crate) run: Arc<QueryRun>,
    pub(crate) dedup: DedupFunc,
    /// Set if query services below this one may evaluate aggregations.
    pub(crate) distribution: Option<Distribution>,
    /// Shard of the series to evaluate. `None` for all series.
    pub(crate) shard: Option<ShardInfo>,
    /// Maximum resolution of downsampled data, ms. 0 for raw data.
    pub(crate) max_resolution: i64,
    /// Runtime and tracing span for calls to endpoints. The engine calls this type from its own threads.
    pub(crate) runtime: Handle,
    pub(crate) span: Span,
}

impl FanoutQueryable {
    fn request(&self, select: &Select) -> SelectRequest {
        let mut max_resolution = self.max_resolution;
        if needs_two_samples(&select.func) && select.window > 0 {
            max_resolution = max_resolution.min(select.window / 2);
        }
        let reading = Reading::of(&select.func);
        let range = whole_windows(select.range, max_resolution);
        let grouping = (!select.grouping.is_empty() || select.by).then(|| (select.by, select.grouping.clone()));
        SelectRequest {
            max_resolution,
            aggregates: reading.aggregates().to_vec(),
            partial_response: self.run.partial_response,
            skip_chunks: select.labels_only,
            without_replica_labels: self.run.replica_labels.clone(),
            sources: true,
            limit: select.limit,
            hints: Some(QueryHints { step: select.step, func: select.func.clone(), grouping, range: select.window }),
            tenant: self.run.tenant.id.clone(),
            ..SelectRequest::new(range, select.matchers.clone())
        }
    }
}

impl Queryable for FanoutQueryable {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        let _within = (self.runtime.enter(), self.span.enter());
        let batches = self.fanout.select(&self.run, self.request(select)).map_err(source_error)?;
        // Without deduplication, different sources of a series are copies or resolutions of the same replica.
        let dedup = if self.run.replica_labels.is_empty() { DedupFunc::Fill } else { self.dedup };
        Ok(Box::new(FanoutStream {
            run: Arc::clone(&self.run),
            batches,
            reader: SeriesReader::new(&select.func, dedup),
            shard: self.shard.clone(),
            held: None,
        }))
    }

    fn distribute(&self, aggregation: &Distributable) -> Result<Option<Box<dyn Distributed>>, SourceError> {
        let Some(distribution) = &self.distribution else { return Ok(None) };
        let _within = (self.runtime.enter(), self.span.enter());
        distribution.distribute(&self.fanout, &self.run, aggregation, self.max_resolution).map_err(source_error)
    }
}

struct FanoutStream {
    run: Arc<QueryRun>,
    batches: BatchReceiver,
    shard: Option<ShardInfo>,
    reader: SeriesReader,
    /// Memory of the batch that the engine processes.
    held: Option<Reservation>,
}

impl SeriesStream for FanoutStream {
    fn next(&mut self) -> Result<Option<Vec<SourceSeries>>, SourceError> {
        self.held = None;
        let Some(batch) = self.run.wait_for_endpoints(|| self.batches.blocking_recv()) else { return Ok(None) };
        let batch = batch.map_err(source_error)?;
        self.held = Some(batch.held);
        // Shards are filtered here, because some stores do not support them.
        let wanted = |series: &ChunkSeries| self.shard.as_ref().is_none_or(|shard| shard.matches(&series.labels));
        let series = batch.series.into_iter().filter(wanted).map(|series| SourceSeries {
            labels: series.labels,
            samples: Box::new(Chunks { chunks: series.chunks, reader: self.reader }),
        });
        Ok(Some(series.collect()))
    }
}

/// Chunks of a series from all endpoints that have it.
struct Chunks {
    chunks: Vec<AggrChunk>,
    reader: SeriesReader,
}

impl SampleSource for Chunks {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), SourceError> {
        self.reader
            .read(&self.chunks, range, out)
            .map_err(|error| SourceError::new(ErrorKind::Corrupt, error.to_string()))
    }

    fn size_bytes(&self) -> usize {
        self.chunks.iter().map(AggrChunk::data_len).sum()
    }
}
