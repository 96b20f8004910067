//! Reads the data of a block for a request.

mod misplaced;
mod substitutes;

pub(super) use substitutes::read_substitutes;

use super::read_ahead::ReadAhead;
use super::{FIRST_SERIES, Limits};
use crate::block::Block;
use crate::downloads;
use crate::error::ReadError;
use crate::header::Loaded;
use crate::read::chunks::{self, Batch, Part};
use crate::read::postings::{self, Chosen};
use crate::read::series::{self, ChunkLocation, List, Wanted};
use crate::successors::Successors;
use farview_model::{Budget, Labels, Matcher, OpenDeletion, TimeRange};
use farview_series::{LabelRewriteError, LabelRewriter, Source, numbered};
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
const LABELS_COST: u64 = 384;
/// Expected memory of the texts of the labels of a series, in bytes.
const TEXTS_COST: u64 = 1_024;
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
    pub(super) deletions: Vec<OpenDeletion>,
}

impl Request {
    /// Returns the name of the source of a block's chunks. It names the deletions that spare the block, so that its chunks are not dropped for
    /// equal ones that are hidden. Usually it is empty.
    fn source_name(&self, block: &Block) -> String {
        let is_of_other_replica = |matcher: &Matcher| {
            self.select.without_replica_labels.iter().any(|name| name == matcher.name())
                && block.external.labels().get(matcher.name()).is_some_and(|value| !matcher.matches(value))
        };
        let of_others = self.deletions.iter().filter(|open| open.deletion.matchers.iter().any(is_of_other_replica));
        let ids = block.exempt.iter().chain(of_others.map(|open| &open.id));
        OpenDeletion::exempt_source(ids.cloned()).unwrap_or_default()
    }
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
    let mut output = Output { batches, added: Labels::empty(), last: None, after: None, opening };
    let range = match request.select.covered.is_empty() {
        true => request.range,
        false => request.select.covered.needed(block.external.labels(), request.range.intersect(block.range)),
    };
    // The state of a read takes much memory, so it is allocated only while the block is read.
    let mut result = Box::pin(read_batches(&block, &matchers, &request, range, &mut output)).await;
    if matches!(result, Err(ReadError::Misplaced)) {
        output.restart();
        result = Box::pin(read_batches(&block, &matchers, &request, range, &mut output)).await;
    }
    if result.as_ref().is_err_and(ReadError::is_deleted)
        && let Some(next) = request.successors.of(&block).await
    {
        tracing::info!(block = %block.id, successor = %next.id, "the block was deleted while it was read, continuing with its successor");
        output.restart();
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
    /// The labels that have no effect on the order in which this attempt sends the series.
    added: Labels,
    /// Labels of the last series that this attempt has sent.
    last: Option<Labels>,
    /// `last` and `added` of an earlier attempt. Series up to there are skipped.
    after: Option<(Labels, Labels)>,
    /// Held until the first batch is sent, see [`Request::opening`].
    opening: Option<OwnedSemaphorePermit>,
}

impl Output {
    /// Begins another attempt.
    fn restart(&mut self) {
        let added = std::mem::take(&mut self.added);
        self.after = self.last.take().map(|last| (last, added)).or(self.after.take());
    }

    /// Reports whether an earlier attempt has passed the position of a series.
    fn has_passed(&self, labels: &Labels) -> bool {
        self.after.as_ref().is_some_and(|(last, added)| {
            let own = |labels: &Labels| labels.without(|name| added.get(name).is_some());
            own(labels) <= own(last)
        })
    }

    /// Sends the series that have not been sent yet. Returns whether the receiver still exists.
    pub(super) async fn send(&mut self, mut batch: Batch) -> bool {
        if self.after.is_some() {
            let mut series = batch.series.into_series();
            series.retain(|series| !self.has_passed(&series.labels));
            batch.series = numbered::Batch::of(series);
        }
        self.last = batch.series.last().or(self.last.take());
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
    let source_name = request.source_name(block);
    let mut relabel = relabel?.with_resolution(block.resolution).with_source_name(&source_name);
    let is_replica = |name: &str| select.without_replica_labels.iter().any(|label| label == name);
    if block.has_merged_replicas() && source_name.is_empty() && block.external.labels().only(is_replica).is_empty() {
        relabel = relabel.of_several_replicas();
    }
    let (added, origin) = relabel.only_adds().unzip();
    output.added = added.clone().unwrap_or_default();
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
        let (loaded, chosen) = (Arc::clone(&loaded), Arc::clone(&chosen));
        let (added, origin) = (added.clone(), origin.clone().flatten());
        spawn_read(async move {
            let mut held = request.budget.reserve(series_cost * these.len() as u64)?;
            let list = list((&block, &loaded), (&chosen, these), &request, range, added.as_ref()).await?;
            if !list.misplaced.is_empty() {
                block.found_misplaced();
                return Err(ReadError::Misplaced);
            }
            held.resize(list.size_bytes())?;
            let (held, parts) = (Arc::new(held), parts(&block, &request, list, origin, first == count));
            Ok(parts.into_iter().map(|part| (part, Arc::clone(&held))).collect::<Vec<_>>())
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
        let mut batch = batch?;
        if added.is_none() {
            let mut ordered = Vec::with_capacity(batch.series.counts.len());
            for series in batch.series.into_series() {
                relabel.push(series, &mut ordered).map_err(relabel_error)?;
            }
            batch.series = numbered::Batch::of(ordered);
        }
        if !output.send(batch).await {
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
    Ok(Some(Batch { messages, ..Batch::of(numbered::Batch::of(rest), held) }))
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

/// Reads some of the chosen series from the index. Series of other shards are left out.
async fn list(
    (block, loaded): (&Block, &Loaded),
    (chosen, these): (&Chosen, Range<usize>),
    request: &Request,
    range: TimeRange,
    added: Option<&Labels>,
) -> Result<List, ReadError> {
    let shard = request.select.shard.as_ref();
    let matches = |own: &Labels| shard.is_none_or(|shard| shard.matches(&in_answer(block, request, own)));
    let wanted = Wanted { added, is_in_shard: shard.map(|_| &matches as _), ..Wanted::new(range, &chosen.untested) };
    series::read(block, loaded, &chosen.refs[these], wanted).await
}

/// Returns the labels that a series of a block has in the answer.
fn in_answer(block: &Block, request: &Request, own: &Labels) -> Labels {
    block.external.merge(own).without(|name| request.select.without_replica_labels.iter().any(|label| label == name))
}

/// Splits series into parts whose chunks take at most the size of a batch. If these are `all` series of the block, and small enough, they
/// are not split.
fn parts(block: &Block, request: &Request, list: List, origin: Option<Arc<Source>>, all: bool) -> Vec<Part> {
    let ReadAhead { batch_bytes, block_bytes, .. } = request.read_ahead;
    let is_small = all && chunks::cost(list.chunks(list.all()), block, &mut None) <= block_bytes;
    let limit = if is_small { block_bytes } else { batch_bytes };
    let list = Arc::new(list);
    let (mut parts, mut bytes, mut end): (Vec<Part>, _, _) = (Vec::new(), 0, None);
    for at in list.all() {
        bytes += chunks::cost(list.chunks(at..at + 1), block, &mut end);
        if let Some(part) = parts.last_mut().filter(|_| bytes <= limit) {
            part.series.end += 1;
            continue;
        }
        end = None;
        bytes = chunks::cost(list.chunks(at..at + 1), block, &mut end);
        parts.push(Part { list: Arc::clone(&list), series: at..at + 1, origin: origin.clone() });
    }
    parts
}

async fn fetch(block: &Block, request: &Request, part: Part) -> Result<Batch, ReadError> {
    if request.select.skip_chunks {
        return Ok(Batch::of(part.without_chunks(), request.budget.reserve(0)?));
    }
    let batch = chunks::read(block, &part, &request.select, &request.budget).await?;
    request.chunk_bytes.fetch_add(batch.fetched, Ordering::Relaxed);
    Ok(batch)
}
