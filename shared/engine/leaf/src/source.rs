//! Provides the series of a leaf to the engine. Chunks stay in the buffers into which the store has read them.

use crate::series::{select_request, source_error, source_series};
use crate::{LeafRequest, LeafStore};
use farview_model::downsampled::Resolutions;
use farview_model::{Budget, ErrorKind, Labels, Reservation};
use farview_promql::divide::{Divisible, Division};
use farview_promql::resolution::Policy;
use farview_promql::{Queryable, Select, SeriesStream, SourceError, SourceSeries};
use farview_series::{AggrChunk, ChunkSeries, Merge, SeriesReader};
use farview_storeapi::{Cause, Frame, Notice, SelectRequest, StoreError};
use futures::StreamExt;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, Span};

/// Maximum number of series in a batch for the engine.
const BATCH: usize = 512;
/// Size of the chunks and results of a batch from which it is complete, in bytes.
const BATCH_BYTES: u64 = 2 << 20;
/// Size up to which a batch of long series grows to have some for each worker, in bytes.
const MAX_BATCH_BYTES: u64 = 16 << 20;
/// Number of series for each worker at which the workers finish a batch at about the same time.
const SERIES_PER_WORKER: usize = 4;

/// Distinguishes a long evaluation from one whose store does not answer.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    is_waiting: AtomicBool,
    has_received: AtomicBool,
    chunks: AtomicU64,
    /// The notices of a query service about its endpoints.
    pub(crate) missing: Mutex<Vec<Notice>>,
}

impl Progress {
    /// Reports whether the engine computes, or has received series since the last call.
    pub(crate) fn has_advanced(&self) -> bool {
        self.has_received.swap(false, Ordering::Relaxed) || !self.is_waiting.load(Ordering::Relaxed)
    }

    pub(crate) fn chunks(&self) -> u64 {
        self.chunks.load(Ordering::Relaxed)
    }
}

#[derive(Clone)]
pub(crate) struct LeafSource {
    pub(crate) store: Arc<dyn LeafStore>,
    pub(crate) request: Arc<LeafRequest>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) cancelled: CancellationToken,
    /// Number of threads that evaluate a batch.
    pub(crate) workers: usize,
    pub(crate) runtime: Handle,
    pub(crate) span: Span,
}

/// A batch with its memory, or `None` at the end. A channel that closes without the end is an error.
type Message = Result<Option<(Vec<ChunkSeries>, Reservation)>, StoreError>;

fn cancelled() -> StoreError {
    StoreError::new(ErrorKind::Cancelled, "the evaluation was cancelled")
}

impl Queryable for LeafSource {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        let settings = &self.request.settings;
        let mut request = SelectRequest {
            without_replica_labels: settings.replica_labels.clone(),
            tenant: settings.tenant.clone(),
            slots: self.request.slots,
            began: settings.began,
            takes_infos: true,
            ..select_request(select)
        };
        request.matchers.extend(settings.matchers.iter().cloned());
        if let Some(kept) = select.kept.as_ref().filter(|_| self.store.reduces_labels()) {
            let external = self.request.own.iter().chain(&self.request.foreign).flat_map(Labels::iter);
            let names: BTreeSet<&str> = external.map(|(name, _)| name).chain(kept.iter().map(String::as_str)).collect();
            request.kept_labels = Some(names.into_iter().map(str::to_owned).collect());
            request.batch_size = BATCH;
        }
        let source = self.clone();
        let (sender, batches) = mpsc::channel(1);
        let task = async move {
            if let Some(result) = source.cancelled.run_until_cancelled(source.read(request, &sender)).await {
                let _ = sender.send(result.map(|()| None)).await;
            }
        };
        Ok(Box::new(LeafStream {
            batches: Some(batches),
            reader: SeriesReader::new(&select.func, settings.dedup),
            progress: Arc::clone(&self.progress),
            held: None,
            _task: AbortOnDropHandle::new(self.runtime.spawn(task.instrument(self.span.clone()))),
        }))
    }

    fn resolutions(&self) -> Policy {
        let Resolutions { preferred, max } = self.request.settings.resolutions;
        Policy { fallback: max, ..Policy::fixed(preferred) }
    }

    fn divide(&self, divisible: &Divisible) -> Result<Division, SourceError> {
        let _within = (self.runtime.enter(), self.span.enter());
        Ok(self.store.divide(&self.request, divisible, &self.budget))
    }
}

/// Reports whether a batch of `series` series that takes `bytes` bytes is passed to the engine.
fn is_complete(series: usize, bytes: u64, workers: usize) -> bool {
    series >= BATCH || bytes >= if series < workers * SERIES_PER_WORKER { MAX_BATCH_BYTES } else { BATCH_BYTES }
}

impl LeafSource {
    /// Sends the series of a selector.
    async fn read(&self, request: SelectRequest, out: &mpsc::Sender<Message>) -> Result<(), StoreError> {
        let step = request.hints.as_ref().map_or(0, |hints| hints.step.unsigned_abs());
        let steps = request.range.maxt.abs_diff(request.range.mint).checked_div(step).unwrap_or(1);
        let result_bytes = steps.min(MAX_BATCH_BYTES) * 8;
        // The merge checks the order, and joins a series that comes in several frames.
        let mut merge = request.kept_labels.is_none().then(|| Merge::new(1));
        let mut frames = self.store.select(request).await?;
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut count = 0;
        let mut is_done = false;
        while !is_done {
            let mut received = match frames.next().await.transpose()? {
                Some(Frame::Series(series)) => series,
                Some(Frame::Warning(notice)) if matches!(notice.cause, Cause::Missing(_)) => {
                    self.progress.missing.lock().push(notice);
                    continue;
                }
                // The query service reports the warning when it reads the series.
                Some(Frame::Warning(notice)) => return Err(StoreError::new(ErrorKind::Unavailable, notice.text)),
                Some(Frame::Hints(_)) => continue,
                None => {
                    is_done = true;
                    Vec::new()
                }
            };
            self.progress.has_received.store(true, Ordering::Relaxed);
            if let Some(merge) = &mut merge {
                match is_done {
                    true => merge.finish(0),
                    false => {
                        merge.feed(0, received).map_err(|error| StoreError::new(error.kind(), error.to_string()))?
                    }
                }
                received = std::iter::from_fn(|| merge.pop()).collect();
            }
            for series in received {
                if batch.last().is_some_and(|last: &ChunkSeries| last.labels == series.labels)
                    || self.is_own(&series.labels)?
                {
                    self.check_divisible(&series)?;
                    bytes += series.size_bytes() as u64;
                    batch.push(series);
                }
                if is_complete(batch.len(), bytes + result_bytes * batch.len() as u64, self.workers) {
                    self.send((std::mem::take(&mut batch), std::mem::take(&mut bytes)), &mut count, out).await?;
                }
            }
        }
        self.send((batch, bytes), &mut count, out).await
    }

    async fn send(
        &self,
        (batch, bytes): (Vec<ChunkSeries>, u64),
        count: &mut u64,
        out: &mpsc::Sender<Message>,
    ) -> Result<(), StoreError> {
        *count += batch.len() as u64;
        let max = self.request.settings.max_series;
        if max > 0 && *count > max {
            let text = format!("a selector has more than {max} series (--query.max-series)");
            return Err(StoreError::new(ErrorKind::LimitExceeded, text));
        }
        self.progress.chunks.fetch_add(batch.iter().map(|one| one.chunks.len() as u64).sum(), Ordering::Relaxed);
        let held = self.budget.reserve(bytes)?;
        out.send(Ok(Some((batch, held)))).await.map_err(|_| cancelled())
    }

    /// Fails if the values of a series depend on steps that this leaf does not evaluate. After a change of the replica, native
    /// histograms keep the lower of both resolutions until the end of the query.
    ///
    /// It also fails if the series is a replica, and the others may be at another leaf.
    fn check_divisible(&self, series: &ChunkSeries) -> Result<(), StoreError> {
        let is_replica = |chunk: &AggrChunk| chunk.source.as_ref().is_some_and(|source| !source.replica.is_empty());
        if self.store.separates_replicas(self.request.slots) && series.chunks.iter().any(is_replica) {
            return Err(StoreError::new(ErrorKind::Execution, "other receivers may have replicas of a series"));
        }
        if self.request.fragment.is_part()
            && series.chunks.iter().any(AggrChunk::has_raw_histograms)
            && series.chunks.windows(2).any(|pair| pair[0].source != pair[1].source)
        {
            return Err(StoreError::new(
                ErrorKind::Execution,
                "steps over native histograms of several replicas cannot be divided",
            ));
        }
        Ok(())
    }

    /// Reports whether this leaf evaluates a series.
    ///
    /// # Errors
    /// If the caller does not know its external labels. Another endpoint may have the same series.
    fn is_own(&self, series: &Labels) -> Result<bool, StoreError> {
        let has = |external: &Labels| series.includes(external);
        let is_own = self.request.own.iter().any(has);
        if is_own || self.request.foreign.iter().any(has) {
            return Ok(is_own);
        }
        Err(StoreError::new(ErrorKind::Unavailable, format!("the external labels of {series} were not expected")))
    }
}

struct LeafStream {
    /// `None` after the end.
    batches: Option<mpsc::Receiver<Message>>,
    reader: SeriesReader,
    progress: Arc<Progress>,
    /// Memory of the batch that the engine processes.
    held: Option<Reservation>,
    _task: AbortOnDropHandle<()>,
}

impl SeriesStream for LeafStream {
    fn next(&mut self) -> Result<Option<Vec<SourceSeries>>, SourceError> {
        self.held = None;
        let Some(batches) = &mut self.batches else { return Ok(None) };
        self.progress.is_waiting.store(true, Ordering::Relaxed);
        let message = farview_host::wait(batches.recv());
        self.progress.is_waiting.store(false, Ordering::Relaxed);
        let Some((batch, held)) = message.unwrap_or_else(|| Err(cancelled())).map_err(source_error)? else {
            self.batches = None;
            return Ok(None);
        };
        self.held = Some(held);
        Ok(Some(batch.into_iter().map(|series| source_series(series, self.reader)).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_limited_in_bytes_and_keep_the_workers_busy() {
        let len = |bytes: u64, workers| (1..).find(|series| is_complete(*series, *series as u64 * bytes, workers));
        assert_eq!(len(300, 2), Some(BATCH));
        assert_eq!(len(64 << 10, 2), Some(32));
        assert_eq!(len(1 << 20, 2), Some(2 * SERIES_PER_WORKER));
        assert_eq!(len(1 << 20, 64), Some(16));
        assert_eq!(len(100 << 20, 2), Some(1));
    }
}
