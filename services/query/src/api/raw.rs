//! Reads the samples of a selector without the engine, for the APIs that have no place for warnings.

use super::Api;
use super::error::ApiError;
use super::params::Params;
use crate::evaluate::QueryError;
use crate::request::QueryRun;
use crate::select::BatchReceiver;
use farview_model::{ErrorKind, Labels, Matcher, Samples, TimeRange};
use farview_series::{ChunkSeries, DedupFunc, SeriesReader};
use farview_storeapi::{Notice, SelectRequest, StoreError};
use std::sync::Arc;
use tokio_util::sync::DropGuard;

/// A request for raw samples. It has a place among the running queries, and fails if data are missing.
pub(super) struct Raw {
    api: Arc<Api>,
    pub(super) run: Arc<QueryRun>,
    _place: Box<dyn Send + Sync>,
    _cancel: DropGuard,
}

/// The deduplicated series of a selector, in the order of their labels.
pub(super) struct Selected {
    run: Arc<QueryRun>,
    batches: BatchReceiver,
    reader: SeriesReader,
    range: TimeRange,
}

impl Raw {
    /// Waits for a place. `span` is the length of the time range, in ms.
    pub(super) async fn start(api: Arc<Api>, params: &Params, span: i64) -> Result<Self, ApiError> {
        let run = params.run_with(&api.settings, false, api.engine.budget())?;
        let place = api.engine.gate.enter(&run.tenant.id, span).await.map_err(QueryError::Refused)?;
        Ok(Self { _cancel: run.cancelled.clone().drop_guard(), _place: Box::new(place), api, run })
    }

    /// Starts to read at most `limit` series, or all of them if it is 0.
    pub(super) fn select(
        &self,
        matchers: Vec<Matcher>,
        range: TimeRange,
        limit: usize,
    ) -> Result<Selected, StoreError> {
        Selected::start(&self.api, &self.run, matchers, range, limit)
    }
}

impl Selected {
    /// Like [`Raw::select`], as a part of another request.
    pub(super) fn start(
        api: &Api,
        run: &Arc<QueryRun>,
        matchers: Vec<Matcher>,
        range: TimeRange,
        limit: usize,
    ) -> Result<Self, StoreError> {
        let engine = &api.engine;
        let request = SelectRequest {
            partial_response: run.partial_response,
            without_replica_labels: run.replica_labels.clone(),
            tenant: run.tenant.id.clone(),
            sources: true,
            limit,
            ..SelectRequest::new(range, matchers)
        };
        let reader = SeriesReader::new("", if run.replica_labels.is_empty() { DedupFunc::Fill } else { engine.dedup });
        Ok(Self { run: Arc::clone(run), batches: engine.fanout.select(run, request)?, reader, range })
    }

    /// Converts each series of the next batch that has samples, in another thread. Returns `None` at the end.
    pub(super) async fn next<T: Send + 'static>(
        &mut self,
        convert: impl Fn(Labels, &Samples) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<Option<Vec<T>>, StoreError> {
        let batch = self.batches.recv().await.transpose()?;
        if let Some(notice) = self.run.notices(true).into_iter().find(Notice::lacks_raw_data) {
            let times = notice.text.split(';').next().unwrap_or_default();
            let text = format!(
                "only raw samples can be read in this way, but {times}; leave these times out, or copy the bucket"
            );
            return Err(StoreError::new(ErrorKind::Execution, text));
        }
        let Some(batch) = batch else { return Ok(None) };
        let reader = self.reader;
        let range = self.range;
        let decode = move || {
            let _held = batch.held;
            let mut samples = Samples::default();
            let mut all = Vec::new();
            for ChunkSeries { labels, chunks } in batch.series {
                samples.clear();
                reader
                    .read(&chunks, range, &mut samples)
                    .map_err(|error| StoreError::new(ErrorKind::Corrupt, error.to_string()))?;
                if !samples.is_empty() {
                    all.push(convert(labels, &samples)?);
                }
            }
            Ok(Some(all))
        };
        tokio::task::spawn_blocking(decode)
            .await
            .map_err(|error| StoreError::new(ErrorKind::Internal, error.to_string()))?
    }
}
