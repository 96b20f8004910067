//! Reads the data of a block for a request.

mod misplaced;
mod pipeline;
mod substitutes;

pub(super) use substitutes::read_substitutes;

use super::Limits;
use super::read_ahead::{Lease, Window};
use crate::block::Block;
use crate::cache::File;
use crate::error::ReadError;
use crate::header::Loaded;
use crate::read::chunks::{self, Batch, SeriesSlice};
use crate::read::labels::has_series;
use crate::read::postings::{self, Chosen};
use crate::read::series::{self, ChunkLocation, LABELS_COST, List, Wanted};
use crate::successors::Successors;
use farview_model::{Budget, Labels, Matcher, OpenDeletion, Reservation, TimeRange, is_of_receiver};
use farview_series::{LabelRewriteError, LabelRewriter, Source, numbered};
use farview_storeapi::SelectRequest;
use pipeline::Pipeline;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Expected memory of the texts of the labels of a series, in bytes.
const TEXTS_COST: u64 = 1_024;

/// The state of a request, which the tasks of all blocks share.
pub(super) struct Request {
    pub(super) select: SelectRequest,
    pub(super) started: Instant,
    pub(super) range: TimeRange,
    pub(super) budget: Arc<Budget>,
    /// The size of a batch for the blocks whose series are sorted again, in bytes. These do not read ahead.
    pub(super) sorted_batch: u64,
    /// Number of bytes fetched for chunks.
    pub(super) chunk_bytes: AtomicU64,
    pub(super) successors: Successors,
    pub(super) limits: Limits,
    pub(super) deletions: Vec<OpenDeletion>,
}

impl Request {
    /// Returns the name of the source of a block's chunks. It names the deletions that spare the block, so that its chunks are not dropped for
    /// equal ones that are hidden. Otherwise it is [`PUSHED`] or empty.
    fn source_name(&self, block: &Block) -> String {
        let is_of_other_replica = |matcher: &Matcher| {
            self.select.without_replica_labels.iter().any(|name| name == matcher.name())
                && block.external.labels().get(matcher.name()).is_some_and(|value| !matcher.matches(value))
        };
        let of_others = self.deletions.iter().filter(|open| open.deletion.matchers.iter().any(is_of_other_replica));
        let ids = block.exempt.iter().chain(of_others.map(|open| &open.id));
        let is_pushed = block.is_of_thanos_receiver || is_of_receiver(block.external.labels());
        OpenDeletion::exempt_source(ids.cloned()).unwrap_or_else(|| if is_pushed { PUSHED } else { "" }.to_owned())
    }
}

/// The name of the source of all blocks of receivers. Their late samples can be in a block of another store, and are no replica.
const PUSHED: &str = "blocks-of-receivers";

/// A batch for the merge.
pub(super) struct Sent {
    pub(super) batch: Batch,
    /// The parts of the window for its chunks and for its list. The merge keeps them until it asks for the next batch.
    pub(super) leases: Option<(Lease, Arc<Lease>)>,
}

impl From<Batch> for Sent {
    fn from(batch: Batch) -> Self {
        Self { batch, leases: None }
    }
}

/// The series that a request reads from a block.
struct Selected {
    block: Arc<Block>,
    loaded: Arc<Loaded>,
    chosen: Chosen,
    _held: Reservation,
}

impl Selected {
    async fn new(block: &Arc<Block>, matchers: &[Matcher], request: &Request) -> Result<Self, ReadError> {
        // The semaphore is never closed.
        let _permit = block.memory().opening.acquire().await.ok();
        let loaded = Box::pin(block.header()).await?;
        let chosen = Box::pin(postings::choose(block, &loaded, matchers, request.limits.lazy_config)).await?;
        let held = request.budget.reserve(chosen.refs.bytes().len() as u64)?;
        Ok(Self { block: Arc::clone(block), loaded, chosen, _held: held })
    }

    /// Returns the expected memory of the entries and chunks in a time range, in bytes.
    fn expected_bytes(&self, range: TimeRange) -> u64 {
        let block = &self.block;
        let chunks = block.objects.size().saturating_sub(block.size(File::Index)) / block.meta.stats.num_series.max(1);
        let each = block.usual_series_len() + ((LABELS_COST + 2 * chunks) as f64 * share_of(block, range)) as u64;
        each.saturating_mul(self.chosen.refs.len() as u64)
    }

    /// Reads all series from the index, and reserves the memory for sorting them. Series of other shards are left out.
    async fn list_all(&self, request: &Request, range: TimeRange) -> Result<(List, Reservation), ReadError> {
        let Self { block, loaded, chosen, .. } = self;
        let held = request.budget.reserve((series_cost(block, range) + TEXTS_COST) * chosen.refs.len() as u64)?;
        let Some(batch) = series::Batch::take(block, loaded, &mut chosen.refs.iter().peekable(), u64::MAX) else {
            return Ok((List::default(), held));
        };
        let _room = block.memory().room(batch.size_bytes()).await;
        let filter = shard_filter(block, request);
        let wanted =
            Wanted { is_in_shard: filter.as_ref().map(|filter| filter as _), ..Wanted::new(range, &chosen.untested) };
        Ok((batch.fetch(block).await?.decode(block, loaded, wanted, u64::MAX).await?, held))
    }

    /// Returns the external labels and replica labels that these series have themselves. Only such series have to be sorted again.
    async fn clashing_names<'a>(
        &'a self,
        matchers: &[Matcher],
        request: &Request,
        range: TimeRange,
    ) -> Result<Vec<&'a str>, ReadError> {
        let mut names = Vec::from_iter(self.loaded.header.postings.names());
        names.retain(|name| {
            self.block.external.labels().get(name).is_some()
                || request.select.without_replica_labels.iter().any(|label| label == name)
        });
        let mut found = Vec::new();
        for name in names {
            let with_label = [matchers, &[Matcher::equal(name, "").negated()]].concat();
            // Sorting a few series costs less than another round trip.
            if self.expected_bytes(range) < request.sorted_batch / 4
                || Box::pin(has_series(&self.block, &with_label, range, request.limits.lazy_config)).await?
            {
                found.push(name);
            }
        }
        Ok(found)
    }

    /// Returns whether a series of the block may have the samples of several replicas. Late samples and the receivers of Thanos give a block
    /// many sources too, but these keep the label of the senders.
    fn has_merged_replicas(&self) -> bool {
        let is_of_server =
            |name: &str, value: &str| name.contains("replica") && !Source::is_receiver_label(name, value);
        let is_in_series = || self.loaded.header.postings.names().any(|name| SENDER_LABELS.contains(&name));
        self.block.may_have_replicas
            && !self.block.external.labels().iter().any(|(name, value)| is_of_server(name, value))
            && !(self.block.is_of_thanos_receiver && self.block.merged_by_thanos.is_empty() && is_in_series())
    }
}

/// The usual replica labels of senders. Thanos' receivers leave them in the series.
const SENDER_LABELS: [&str; 2] = ["prometheus_replica", "__replica__"];

/// Reads the data of a block for a request and sends them in order. If the block is deleted in the meantime, reading continues with its
/// successor.
pub(super) async fn read_block(
    block: Arc<Block>,
    matchers: Arc<[Matcher]>,
    request: Arc<Request>,
    window: Window,
    batches: mpsc::Sender<Result<Sent, ReadError>>,
) {
    let mut output = Output { batches, added: Labels::empty(), last: None, after: None };
    let range = match request.select.covered.is_empty() {
        true => request.range,
        false => request.select.covered.needed(block.external.labels(), request.range.intersect(block.range)),
    };
    // The state of a read takes much memory, so it is allocated only while the block is read.
    let mut result = Box::pin(read_batches(&block, &matchers, &request, range, &window, &mut output)).await;
    if matches!(result, Err(ReadError::Misplaced)) {
        output.restart();
        result = Box::pin(read_batches(&block, &matchers, &request, range, &window, &mut output)).await;
    }
    if result.as_ref().is_err_and(ReadError::is_deleted)
        && let Some(next) = request.successors.of(&block).await
    {
        tracing::info!(block = %block.id, successor = %next.id, "the block was deleted while it was read, continuing with its successor");
        output.restart();
        let range = range.intersect(block.range);
        result = Box::pin(read_batches(&next, &matchers, &request, range, &window, &mut output)).await;
    }
    drop(window);
    match result {
        Ok(last) => {
            block.succeeded();
            if let Some(last) = last {
                output.send(last.into()).await;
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
    pub(super) batches: mpsc::Sender<Result<Sent, ReadError>>,
    /// The labels that have no effect on the order in which this attempt sends the series.
    added: Labels,
    /// Labels of the last series that this attempt has sent.
    last: Option<Labels>,
    /// `last` and `added` of an earlier attempt. Series up to there are skipped.
    after: Option<(Labels, Labels)>,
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
    pub(super) async fn send(&mut self, Sent { mut batch, leases }: Sent) -> bool {
        if self.after.is_some() {
            let mut series = batch.series.into_series();
            series.retain(|series| !self.has_passed(&series.labels));
            batch.series = numbered::Batch::of(series);
        }
        self.last = batch.series.last().or(self.last.take());
        self.batches.send(Ok(Sent { batch, leases })).await.is_ok()
    }
}

/// Sends the series of a block, and returns the last batch.
async fn read_batches(
    block: &Arc<Block>,
    matchers: &[Matcher],
    request: &Arc<Request>,
    range: TimeRange,
    window: &Window,
    output: &mut Output,
) -> Result<Option<Batch>, ReadError> {
    let selected = Selected::new(block, matchers, request).await?;
    if selected.chosen.refs.is_empty() {
        return Ok(None);
    }
    if block.has_misplaced() {
        window.finish();
        return Box::pin(misplaced::read(&selected, request, range, output)).await.map(|()| None);
    }
    window.expect(selected.expected_bytes(range));
    let select = &request.select;
    let names = selected.clashing_names(matchers, request, range).await?;
    let relabel = LabelRewriter::new(
        block.external.labels(),
        &select.without_replica_labels,
        |name| names.contains(&name),
        &request.budget,
    );
    let source_name = request.source_name(block);
    let mut relabel = relabel?.with_resolution(block.resolution).with_source_name(&source_name);
    relabel = relabel.of_thanos_receiver(block.is_of_thanos_receiver);
    let is_replica = |name: &str| select.without_replica_labels.iter().any(|label| label == name);
    let is_exempt = OpenDeletion::is_exempt_source(&source_name);
    if selected.has_merged_replicas() && !is_exempt && block.external.labels().only(is_replica).is_empty() {
        relabel = relabel.of_several_replicas();
    }
    let (added, origin) = relabel.only_adds().unzip();
    output.added = added.clone().unwrap_or_default();
    let filter = shard_filter(block, request);
    let is_in_shard = filter.as_ref().map(|filter| filter as _);
    let wanted = Wanted { added: added.as_ref(), is_in_shard, ..Wanted::new(range, &selected.chosen.untested) };
    let pipeline = Pipeline { selected: &selected, request, window, wanted, origin: origin.flatten() };
    let (sender, mut started) = mpsc::unbounded_channel();
    let reading = Box::pin(pipeline.run(sender));
    // The error is `None` if the merge wants no further series.
    let sending = async {
        while let Some(next) = started.recv().await {
            let mut sent = next.await?;
            if added.is_none() {
                let mut ordered = Vec::with_capacity(sent.batch.series.counts.len());
                for series in sent.batch.series.into_series() {
                    relabel.push(series, &mut ordered).map_err(relabel_error)?;
                }
                sent.batch.series = numbered::Batch::of(ordered);
            }
            if !output.send(sent).await {
                return Err(None);
            }
        }
        Ok(())
    };
    if let Err(error) = tokio::try_join!(async { reading.await.map_err(Some) }, sending) {
        return error.map_or(Ok(None), Err);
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
    let stats = &block.meta.stats;
    let chunks = stats.num_chunks as f64 / stats.num_series.max(1) as f64 * share_of(block, range);
    LABELS_COST + (chunks as u64 + 1) * size_of::<ChunkLocation>() as u64
}

/// Returns the part of the time of a block that is in `range`, from 0 to 1.
fn share_of(block: &Block, range: TimeRange) -> f64 {
    let duration = |range: TimeRange| range.maxt.saturating_sub(range.mint).max(1) as f64;
    duration(range.intersect(block.range)) / duration(block.range)
}

fn relabel_error(error: LabelRewriteError) -> ReadError {
    ReadError::Limit(error.to_string())
}

/// Returns the test for the series of the requested shard, if there is one.
fn shard_filter(block: &Block, request: &Request) -> Option<impl Fn(&Labels) -> bool + Sync> {
    request.select.shard.as_ref().map(move |shard| move |own: &Labels| shard.matches(&in_answer(block, request, own)))
}

/// Returns the labels that a series of a block has in the answer.
fn in_answer(block: &Block, request: &Request, own: &Labels) -> Labels {
    block.external.merge(own).without(|name| request.select.without_replica_labels.iter().any(|label| label == name))
}

/// Removes the first series from `left` whose chunks take at most `limit` bytes, and at least one. Returns them with their memory.
fn next_part(
    block: &Block,
    request: &Request,
    list: &List,
    left: &mut Range<usize>,
    limit: u64,
) -> (Range<usize>, u64) {
    let first = left.start;
    let mut bytes = 1;
    let mut end = None;
    while left.start < left.end {
        let cost = if request.select.skip_chunks {
            0
        } else {
            chunks::cost(list.chunks(left.start..left.start + 1), block, &mut end)
        };
        if left.start > first && bytes + cost > limit {
            break;
        }
        bytes += cost;
        left.start += 1;
    }
    (first..left.start, bytes)
}

/// Splits a sorted list into batches.
fn parts(block: &Block, request: &Request, list: List) -> Vec<SeriesSlice> {
    let list = Arc::new(list);
    let mut left = list.all();
    let mut parts = Vec::new();
    while !left.is_empty() {
        let (series, _) = next_part(block, request, &list, &mut left, request.sorted_batch);
        parts.push(SeriesSlice { list: Arc::clone(&list), series, origin: None });
    }
    parts
}

async fn fetch(block: &Block, request: &Request, part: SeriesSlice) -> Result<Batch, ReadError> {
    if request.select.skip_chunks {
        return Ok(Batch::of(part.without_chunks(), request.budget.reserve(0)?));
    }
    let batch = chunks::read(block, &part, &request.select, &request.budget).await?;
    request.chunk_bytes.fetch_add(batch.fetched, Ordering::Relaxed);
    Ok(batch)
}
