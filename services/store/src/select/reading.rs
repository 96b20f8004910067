//! Reads the data of a block for a request.

mod misplaced;

use super::read_ahead::ReadAhead;
use super::{FIRST_SERIES, Limits};
use crate::block::Block;
use crate::downloads;
use crate::error::ReadError;
use crate::read::chunks::{self, Batch};
use crate::read::postings;
use crate::read::series::{self, ChunkLocation, Series, Wanted};
use crate::successors::Successors;
use farview_model::{Budget, Labels, Matcher, TimeRange};
use farview_series::{ChunkSeries, LabelRewriteError, LabelRewriter};
use farview_storeapi::SelectRequest;
use futures::{StreamExt, stream};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// Expected memory of the labels of a series read from an index, in bytes.
const LABELS_COST: u64 = 1_024;
/// Minimum number of series to read from an index at once.
const MIN_SERIES: usize = 4;

/// The state of a request, which the tasks of all blocks share.
pub(super) struct Request {
    pub(super) select: SelectRequest,
    pub(super) started: Instant,
    pub(super) range: TimeRange,
    pub(super) budget: Arc<Budget>,
    pub(super) read_ahead: ReadAhead,
    /// Limits the number of blocks whose first batch is being read, because that takes much more memory than waiting for the merge.
    pub(super) opening: Arc<Semaphore>,
    /// Number of bytes fetched for chunks.
    pub(super) chunk_bytes: AtomicU64,
    pub(super) successors: Successors,
    pub(super) limits: Limits,
}

/// Reads the data of a block for a request and sends them in order. If the block is deleted in the meantime, reading continues with its
/// successor.
pub(super) async fn read_block(
    block: Arc<Block>,
    matchers: Arc<[Matcher]>,
    request: Arc<Request>,
    batches: mpsc::Sender<Result<Batch, ReadError>>,
) {
    // The semaphore is never closed.
    let opening = Arc::clone(&request.opening).acquire_owned().await.ok();
    let mut output = Output { batches, last: None, after: None, opening };
    let range = match request.select.covered.is_empty() {
        true => request.range,
        false => request.select.covered.needed(block.external.labels(), request.range.intersect(block.range)),
    };
    // The state of a read takes much memory, so it is allocated only while the block is read.
    let mut result = Box::pin(read_batches(&block, &matchers, &request, range, &mut output)).await;
    if matches!(result, Err(ReadError::Misplaced)) {
        output.after = output.last.take();
        result = Box::pin(read_batches(&block, &matchers, &request, range, &mut output)).await;
    }
    if result.as_ref().is_err_and(ReadError::is_deleted)
        && let Some(next) = request.successors.of(&block).await
    {
        tracing::info!(block = %block.id, successor = %next.id, "the block was deleted while it was read, continuing with its successor");
        output.after = output.last.take();
        let range = range.intersect(block.range);
        result = Box::pin(read_batches(&next, &matchers, &request, range, &mut output)).await;
    }
    match result {
        Ok(last) => {
            block.succeeded();
            if let Some(last) = last {
                output.send(last).await;
            }
        }
        Err(error) => {
            block.failed(&error, request.started).await;
            // Sending fails only if the client has disconnected.
            let _ = output.batches.send(Err(error)).await;
        }
    }
}

/// Sends the series of a block.
pub(super) struct Output {
    pub(super) batches: mpsc::Sender<Result<Batch, ReadError>>,
    /// Labels of the last series that was sent.
    pub(super) last: Option<Labels>,
    /// Last series that an earlier attempt has sent. Series up to here are skipped.
    pub(super) after: Option<Labels>,
    /// Held until the first batch is sent, see [`Request::opening`].
    opening: Option<OwnedSemaphorePermit>,
}

impl Output {
    /// Sends the series that have not been sent yet. Returns whether the receiver still exists.
    pub(super) async fn send(&mut self, mut batch: Batch) -> bool {
        if let Some(after) = &self.after {
            batch.series.retain(|series| series.labels > *after);
        }
        if let Some(series) = batch.series.last() {
            self.last = Some(series.labels.clone());
        }
        let is_sent = self.batches.send(Ok(batch)).await.is_ok();
        self.opening = None;
        is_sent
    }
}

/// Sends the series of a block, and returns the last batch.
async fn read_batches(
    block: &Arc<Block>,
    matchers: &[Matcher],
    request: &Arc<Request>,
    range: TimeRange,
    output: &mut Output,
) -> Result<Option<Batch>, ReadError> {
    let loaded = block.header().await?;
    let chosen = postings::choose(block, &loaded, matchers, request.limits.lazy_config).await?;
    if chosen.refs.is_empty() {
        return Ok(None);
    }
    if block.has_misplaced() {
        return misplaced::read(block, &loaded, &chosen, request, range, output).await.map(|()| None);
    }
    let select = &request.select;
    let names: BTreeSet<&str> = loaded.header.postings.names().collect();
    let relabel = LabelRewriter::new(
        block.external.labels(),
        &select.without_replica_labels,
        |name| names.contains(name),
        &request.budget,
    );
    let mut relabel = relabel?.with_resolution(block.resolution);
    let is_replica = |name: &str| select.without_replica_labels.iter().any(|label| label == name);
    if block.has_merged_replicas() && block.external.labels().only(is_replica).is_empty() {
        relabel = relabel.of_several_replicas();
    }
    let added = relabel.only_adds().cloned();
    let count = chosen.refs.len();
    let ReadAhead { batches, batch_bytes, block_bytes } = request.read_ahead;
    let series_cost = series_cost(block, range);
    let at_once = ((batch_bytes / series_cost) as usize).clamp(MIN_SERIES, request.limits.series_batch);
    let is_small = count as u64 * series_cost <= block_bytes;
    let first = if is_small { count } else { count.min(at_once) }.min(FIRST_SERIES);
    let rest = (first..count).step_by(at_once).map(|from| from..(from + at_once).min(count));
    let reads: Vec<Range<usize>> = std::iter::once(0..first).chain(rest).collect();
    let chosen = Arc::new(chosen);
    let listed = stream::iter(reads).map(|these| {
        let (block, request) = (Arc::clone(block), Arc::clone(request));
        let (loaded, chosen, added) = (Arc::clone(&loaded), Arc::clone(&chosen), added.clone());
        spawn_read(async move {
            let mut held = request.budget.reserve(series_cost * these.len() as u64)?;
            let wanted = Wanted { range, untested: &chosen.untested, added: added.as_ref() };
            let series = series::read(&block, &loaded, &chosen.refs[these], wanted).await?;
            if series.iter().any(|one| one.misplaced) {
                block.found_misplaced();
                return Err(ReadError::Misplaced);
            }
            held.resize(series.iter().map(Series::size_bytes).sum())?;
            let held = Arc::new(held);
            Ok(parts(&block, &request, series, first == count)
                .into_iter()
                .map(|part| (part, Arc::clone(&held)))
                .collect::<Vec<_>>())
        })
    });
    let parts = listed.buffered(batches).flat_map(|parts| {
        let parts: Vec<_> = match parts {
            Ok(parts) => parts.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        };
        stream::iter(parts)
    });
    let fetched = parts.map(|part| {
        let (block, request) = (Arc::clone(block), Arc::clone(request));
        spawn_read(async move {
            let (part, listed) = part?;
            let batch = fetch(&block, &request, part).await?;
            Ok(Batch { listed: Some(listed), ..batch })
        })
    });
    let mut fetched = std::pin::pin!(fetched.buffered(batches));
    while let Some(batch) = fetched.next().await {
        let batch = batch?;
        let mut ordered = Vec::with_capacity(batch.series.len());
        for series in batch.series {
            match added {
                Some(_) => relabel.push_joined(series, &mut ordered),
                None => relabel.push(series, &mut ordered).map_err(relabel_error)?,
            }
        }
        if !output.send(Batch { series: ordered, ..batch }).await {
            return Ok(None);
        }
    }
    let mut rest = Vec::new();
    relabel.finish(&mut rest);
    let messages: Vec<String> = relabel.clashes().collect();
    if rest.is_empty() && messages.is_empty() {
        return Ok(None);
    }
    let held = request.budget.reserve(rest.iter().map(|series| series.size_bytes() as u64).sum())?;
    Ok(Some(Batch { messages, ..Batch::of(rest, held) }))
}

/// Returns the expected memory of a series in a list, in bytes: its labels, and the locations of its chunks in a time range.
fn series_cost(block: &Block, range: TimeRange) -> u64 {
    let duration = |range: TimeRange| (range.maxt - range.mint).max(1) as f64;
    let stats = &block.meta.stats;
    let all = stats.num_chunks as f64 / stats.num_series.max(1) as f64;
    let chunks = all * duration(range.intersect(block.range)) / duration(block.range);
    LABELS_COST + (chunks.clamp(0.0, all) as u64 + 1) * size_of::<ChunkLocation>() as u64
}

/// Starts a read immediately in its own task. Streams do not start new work while they have items to return, but the response must be
/// received even when no task waits for it yet. Dropping the result aborts the task.
fn spawn_read<T: Send + 'static>(
    read: impl Future<Output = Result<T, ReadError>> + Send + 'static,
) -> impl Future<Output = Result<T, ReadError>> {
    let task = AbortOnDropHandle::new(tokio::spawn(downloads::follow(read)));
    async {
        match task.await {
            Ok(read) => read,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The runtime is shutting down.
                Err(_) => std::future::pending().await,
            },
        }
    }
}

fn relabel_error(error: LabelRewriteError) -> ReadError {
    ReadError::Limit(error.to_string())
}

/// Splits series into parts whose chunks take at most the size of a batch. If these are `all` series of the block, and small enough, they
/// are not split. Series of other shards are left out.
fn parts(block: &Block, request: &Request, mut series: Vec<Series>, all: bool) -> Vec<Vec<Series>> {
    let select = &request.select;
    if let Some(shard) = &select.shard {
        let without = &select.without_replica_labels;
        series.retain(|one| {
            let labels = block.external.merge(&one.labels).without(|name| without.iter().any(|label| label == name));
            shard.matches(&labels)
        });
    }
    let ReadAhead { batch_bytes, block_bytes, .. } = request.read_ahead;
    let total = || {
        let mut end = None;
        series.iter().map(|one| chunks::cost(one, block, &mut end)).sum::<u64>()
    };
    let limit = if all && total() <= block_bytes { block_bytes } else { batch_bytes };
    let mut parts = Vec::new();
    let (mut part, mut bytes, mut end) = (Vec::new(), 0, None);
    for one in series {
        let mut more = chunks::cost(&one, block, &mut end);
        if bytes + more > limit && !part.is_empty() {
            parts.push(std::mem::take(&mut part));
            (bytes, end) = (0, None);
            more = chunks::cost(&one, block, &mut end);
        }
        bytes += more;
        part.push(one);
    }
    if !part.is_empty() {
        parts.push(part);
    }
    parts
}

async fn fetch(block: &Block, request: &Request, series: Vec<Series>) -> Result<Batch, ReadError> {
    if request.select.skip_chunks {
        let series = series.into_iter().map(|one| ChunkSeries { labels: one.labels, chunks: Vec::new() }).collect();
        return Ok(Batch::of(series, request.budget.reserve(0)?));
    }
    let batch = chunks::read(block, series, &request.select, &request.budget).await?;
    request.chunk_bytes.fetch_add(batch.fetched, Ordering::Relaxed);
    Ok(batch)
}
