//! Merges the series of all blocks of a request and sends them to the client.

use super::read_ahead::Lease;
use super::reading::{Request, Sent};
use super::{RequestPermit, timeout_error};
use crate::block::Block;
use crate::error::{ReadError, unknown_encoding};
use crate::metrics::RequestMetrics;
use farview_model::{ErrorKind, Reservation};
use farview_proto::hintspb;
use farview_series::ChunkSeries;
use farview_series::numbered::{self, NumberedMerge};
use farview_storeapi::{AnswerWriter, Frame, Notice, Stop, StoreError, times};
use prost::Message;
use prost_types::Any;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Size from which a frame is sent with fewer series than the client asked for, in bytes. A series of a year has more than this.
const FRAME_BYTES: usize = 1 << 20;

/// The series of a block.
pub(super) struct Input {
    pub(super) block: Arc<Block>,
    pub(super) batches: mpsc::Receiver<Result<Sent, ReadError>>,
    /// Memory of the current batch.
    pub(super) held: Option<(Reservation, Option<Arc<Reservation>>)>,
    pub(super) leases: Option<(Lease, Arc<Lease>)>,
}

/// Merges the series of all blocks and sends the frames.
pub(super) struct Relay {
    pub(super) inputs: Vec<Input>,
    pub(super) missing: Vec<String>,
    /// Notices for clients that know infos.
    pub(super) infos: Vec<Notice>,
    /// Warnings that do not fail a request without partial responses.
    pub(super) remarks: Vec<String>,
    /// The series that describe roll-ups. They are the last input of the merge.
    pub(super) markers: Vec<ChunkSeries>,
    pub(super) request: Arc<Request>,
    pub(super) metrics: RequestMetrics,
    pub(super) answer: AnswerWriter,
    /// Size of the chunks that were needed, in bytes.
    pub(super) chunk_bytes: u64,
    /// Time when the first series of every block were available.
    pub(super) merging_since: Option<Instant>,
    /// Memory for the state of each block.
    pub(super) _held: Reservation,
}

impl Relay {
    /// Sends the response. The tasks that read the blocks end with it.
    pub(super) async fn run(mut self, tasks: JoinSet<()>, permit: RequestPermit) {
        let timeout = self.request.limits.timeout;
        let started = Instant::now();
        let relayed = tokio::time::timeout(timeout, self.relay()).await;
        let ended = Instant::now();
        let merging = self.merging_since.unwrap_or(ended);
        let result = relayed.unwrap_or_else(|_| Err(Stop::Failed(timeout_error(timeout))));
        if let Err(Stop::Failed(error)) = result {
            if error.kind == ErrorKind::LimitExceeded {
                self.metrics.dropped("limit");
            }
            self.answer.fail(error).await;
        }
        let sent = self.answer.sent();
        self.metrics.series_sent.inc_by(sent.series);
        self.metrics.chunks_sent.inc_by(sent.chunks);
        self.metrics.chunk_bytes_needed.inc_by(self.chunk_bytes);
        self.metrics.series_result.observe(sent.series as f64);
        let fetched = self.request.chunk_bytes.load(Ordering::Relaxed);
        self.metrics.touched_chunks(sent.chunks, self.chunk_bytes, fetched);
        self.metrics.get_all_duration.observe((merging - started).as_secs_f64());
        self.metrics.merge_duration.observe((ended - merging).as_secs_f64());
        drop((tasks, permit));
    }

    async fn relay(&mut self) -> Result<(), Stop> {
        for why in std::mem::take(&mut self.missing) {
            self.answer.missing(StoreError::new(ErrorKind::Unavailable, why)).await?;
        }
        // Thanos' query treats every warning as an error if partial responses are disabled, so only clients that know infos get these
        // messages.
        self.infos.retain(|_| self.request.select.takes_infos);
        for notice in std::mem::take(&mut self.infos) {
            self.answer.frame(Frame::Warning(notice)).await?;
        }
        for text in std::mem::take(&mut self.remarks) {
            if let Some(frame) = self.request.select.remark(Notice::info(text)) {
                self.answer.frame(frame).await?;
            }
        }
        let batch = self.request.select.batch_size.max(1);
        let inputs = self.inputs.len() + usize::from(!self.markers.is_empty());
        let mut merge = NumberedMerge::new(inputs, self.request.select.kept_labels.clone());
        let mut ready = Vec::new();
        let mut bytes = 0;
        while !merge.is_done() {
            while let Some(input) = merge.needs() {
                merge.feed(self.next_batch(input).await?);
            }
            self.merging_since.get_or_insert_with(Instant::now);
            while let Some(series) = merge.pop() {
                bytes += series.size_bytes();
                ready.push(series);
                if ready.len() >= batch || bytes >= FRAME_BYTES {
                    bytes = 0;
                    self.answer.series(std::mem::take(&mut ready)).await?;
                }
            }
            while let Some(error) = merge.take_error() {
                let Some(Input { block, batches, .. }) = self.inputs.get_mut(error.input) else {
                    return Err(StoreError::new(ErrorKind::Internal, error.to_string()).into());
                };
                batches.close();
                let block = Arc::clone(block);
                let reason = error.to_string();
                let error = ReadError::Corrupt { object: format!("{}/index", block.id), reason };
                block.failed(&error, self.request.started).await;
                self.missing_block(&block, error.of_block(block.id)).await?;
            }
        }
        self.answer.series(ready).await?;
        self.send_hints().await
    }

    /// Returns the next batch of a block, or `None` at its end. Stops waiting when the client disconnects.
    async fn next_batch(&mut self, input: usize) -> Result<Option<numbered::Batch>, Stop> {
        let Some(Input { block, batches, held, leases }) = self.inputs.get_mut(input) else {
            return Ok((!self.markers.is_empty()).then(|| numbered::Batch::of(std::mem::take(&mut self.markers))));
        };
        *held = None;
        *leases = None;
        let batch = tokio::select! {
            biased;
            () = self.answer.closed() => return Err(Stop::ClientDone),
            batch = batches.recv() => batch,
        };
        let block = Arc::clone(block);
        match batch {
            Some(Ok(sent)) => {
                let batch = sent.batch;
                *leases = sent.leases;
                *held = Some((batch.held, batch.listed));
                self.chunk_bytes += batch.needed;
                for frame in
                    batch.messages.into_iter().filter_map(|text| self.request.select.remark(Notice::info(text)))
                {
                    self.answer.frame(frame).await?;
                }
                for number in batch.unknown_encodings {
                    self.missing_block(&block, unknown_encoding(block.id, number)).await?;
                }
                Ok(Some(batch.series))
            }
            Some(Err(error)) if error.is_limit() => Err(error.of_block(block.id).into()),
            Some(Err(error)) => self.missing_block(&block, error.of_block(block.id)).await.map(|()| None),
            None => Ok(None),
        }
    }

    /// Reports that data of a block are missing, with their times.
    async fn missing_block(&self, block: &Block, mut error: StoreError) -> Result<(), Stop> {
        error.message += &times::describe(&[block.range], self.request.select.range);
        self.answer.missing(error).await
    }

    /// Sends the queried blocks and statistics, if the client requested hints.
    async fn send_hints(&self) -> Result<(), Stop> {
        let Some(asked) = &self.request.select.any_hints else { return Ok(()) };
        let wants_stats =
            hintspb::SeriesRequestHints::decode(&asked.value[..]).is_ok_and(|hints| hints.enable_query_stats);
        let blocks = self.inputs.iter().map(|input| hintspb::Block { id: input.block.id.to_string() });
        let hints = hintspb::SeriesResponseHints {
            queried_blocks: blocks.collect(),
            query_stats: wants_stats.then(|| hintspb::QueryStats {
                blocks_queried: self.inputs.len() as i64,
                merged_series_count: self.answer.sent().series as i64,
                merged_chunks_count: self.answer.sent().chunks as i64,
                chunks_fetched_size_sum: self.request.chunk_bytes.load(Ordering::Relaxed) as i64,
                ..hintspb::QueryStats::default()
            }),
        };
        let type_url = "type.googleapis.com/hintspb.SeriesResponseHints".to_owned();
        self.answer.frame(Frame::Hints(Any { type_url, value: hints.encode_to_vec() })).await
    }
}
