//! Sends the series of Prometheus and of its blocks to a client, with the external labels.

use super::PrometheusStore;
use crate::disk::DiskStream;
use farview_model::error::with_causes;
use farview_model::{ErrorKind, Labels, Reservation};
use farview_prometheus::ReadStream;
use farview_series::{ChunkSeries, LabelRewriteError, LabelRewriter, Merge};
use farview_storeapi::{AnswerWriter, Frame, Notice, SelectRequest, Stop, StoreError};
use std::collections::BTreeSet;

/// Maximum number of times that a response is restarted because the labels of Prometheus have changed.
const MAX_RESTARTS: usize = 2;

/// A response that is ready to be read.
pub(crate) struct OpenResponse {
    /// The parts for consecutive time ranges.
    pub(crate) parts: Vec<SourceReader>,
    /// The warnings of Prometheus.
    pub(crate) warnings: Vec<String>,
    /// Generation of the external labels that the parts add.
    pub(crate) generation: u64,
}

/// The series from one source.
pub(crate) struct SourceReader {
    /// `None` after the end.
    source: Option<Source>,
    relabel: LabelRewriter,
}

pub(crate) enum Source {
    /// Series that are in memory.
    Listed {
        series: std::vec::IntoIter<ChunkSeries>,
        _held: Option<Reservation>,
    },
    Remote(Box<ReadStream>),
    Disk(DiskStream),
}

impl SourceReader {
    pub(crate) fn new(source: Source, relabel: LabelRewriter) -> Self {
        Self { source: Some(source), relabel }
    }

    pub(crate) fn is_remote(&self) -> bool {
        matches!(self.source, Some(Source::Remote(_)))
    }

    /// Returns at least `count` series in their final order, unless the source has ended.
    async fn next(&mut self, count: usize) -> Result<Vec<ChunkSeries>, StopReason> {
        let mut ordered = Vec::new();
        while let Some(source) = self.source.as_mut().filter(|_| ordered.len() < count) {
            let batch = match source {
                Source::Listed { series, .. } => {
                    Some(Vec::from_iter(series.take(count))).filter(|some| !some.is_empty())
                }
                Source::Remote(stream) => stream.next().await?,
                Source::Disk(stream) => stream.next().await.map_err(StopReason::Unreadable)?,
            };
            match batch {
                Some(batch) => batch.into_iter().try_for_each(|series| self.relabel.push(series, &mut ordered))?,
                None => {
                    self.source = None;
                    self.relabel.finish(&mut ordered);
                }
            }
        }
        Ok(ordered)
    }
}

/// Sends one response to the client in its own task. If the client disconnects, the channel closes, which ends the task and with it the
/// connection to Prometheus.
pub(crate) struct Relay {
    pub(crate) store: PrometheusStore,
    pub(crate) request: SelectRequest,
    pub(crate) answer: AnswerWriter,
    /// The last series that was sent.
    pub(crate) last: Option<Labels>,
}

/// The reason why a relay ends early.
enum StopReason {
    /// The client has disconnected or has received as many series as it requested.
    ClientDone,
    /// The labels of Prometheus have changed since the request was sent.
    LabelsChanged(StoreError),
    /// A block cannot be read from its files.
    Unreadable(anyhow::Error),
    Failed(StoreError),
}

impl From<StoreError> for StopReason {
    fn from(error: StoreError) -> Self {
        Self::Failed(error)
    }
}

impl From<Stop> for StopReason {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::ClientDone => Self::ClientDone,
            Stop::Failed(error) => Self::Failed(error),
        }
    }
}

impl From<LabelRewriteError> for StopReason {
    fn from(error: LabelRewriteError) -> Self {
        let text = error.to_string();
        match error {
            LabelRewriteError::Budget(_) => Self::Failed(StoreError::new(ErrorKind::LimitExceeded, text)),
            LabelRewriteError::NewLabel(_) | LabelRewriteError::Changed(_) => {
                Self::LabelsChanged(StoreError::new(ErrorKind::Unavailable, text))
            }
        }
    }
}

impl Relay {
    pub(crate) async fn run(mut self, response: OpenResponse) {
        let mut result = self.relay(response).await;
        let mut restarts = 0;
        let mut reads_disk = true;
        loop {
            match result {
                // Series already sent cannot be taken back and may be in the wrong order.
                Err(StopReason::LabelsChanged(_)) if restarts < MAX_RESTARTS && self.answer.sent().series == 0 => {
                    restarts += 1;
                    self.store.state.refresh_and_wait().await;
                }
                Err(StopReason::Unreadable(error)) => {
                    tracing::warn!(
                        error = with_causes(error.as_ref()),
                        "cannot read a block, Prometheus continues the response"
                    );
                    reads_disk = false;
                }
                Err(StopReason::LabelsChanged(error)) => {
                    self.store.state.request_refresh();
                    break self.answer.fail(error).await;
                }
                Err(StopReason::Failed(error)) => break self.answer.fail(error).await,
                Ok(()) | Err(StopReason::ClientDone) => break,
            }
            result = self.restart(reads_disk).await;
        }
        let sent = self.answer.sent();
        let metrics = &self.store.metrics;
        metrics.series_sent.inc_by(sent.series);
        metrics.chunks_sent.inc_by(sent.chunks);
        metrics.chunk_bytes_sent.inc_by(sent.chunk_bytes);
    }

    /// Repeats the request, and sends the series that the client lacks.
    async fn restart(&mut self, reads_disk: bool) -> Result<(), StopReason> {
        let Some(response) = self.store.open(&self.request, reads_disk).await? else { return Ok(()) };
        self.relay(response).await
    }

    async fn relay(&mut self, response: OpenResponse) -> Result<(), StopReason> {
        let OpenResponse { mut parts, warnings, generation } = response;
        for warning in warnings {
            self.answer.frame(Frame::Warning(Notice::warning(warning))).await?;
        }
        let mut merge = Merge::new(parts.len());
        let resume = self.last.clone();
        loop {
            let (mut series, is_last) = tokio::select! {
                biased;
                () = self.answer.closed() => return Err(StopReason::ClientDone),
                next = next_batch(&mut parts, &mut merge, self.request.batch_size.max(1)) => next?,
            };
            if let Some(resume) = &resume {
                series.retain(|series| series.labels > *resume);
            }
            if is_last {
                self.conclude(&parts, generation, !series.is_empty()).await?;
                return self.send_series(series).await;
            }
            self.send_series(series).await?;
        }
    }

    /// Checks that the external labels are still valid, and sends the remarks. `has_more` tells whether series will follow.
    async fn conclude(&self, parts: &[SourceReader], generation: u64, has_more: bool) -> Result<(), StopReason> {
        let snapshot = self.store.state.get();
        if snapshot.generation != generation {
            let text = "the external labels of Prometheus changed during the response; repeat the request";
            return Err(StopReason::LabelsChanged(StoreError::new(ErrorKind::Unavailable, text)));
        }
        let clashes: BTreeSet<String> = parts.iter().flat_map(|part| part.relabel.clashes()).collect();
        // The warning is relevant only if the response has series.
        let renamed = snapshot.renamed_in(self.request.range).filter(|_| self.answer.sent().series > 0 || has_more);
        let notices: Vec<Notice> = clashes
            .into_iter()
            .chain(renamed)
            .map(Notice::info)
            .chain(snapshot.unscraped_in(self.request.range))
            .collect();
        for frame in notices.into_iter().filter_map(|notice| self.request.remark(notice)) {
            self.answer.frame(frame).await?;
        }
        Ok(())
    }

    async fn send_series(&mut self, mut series: Vec<ChunkSeries>) -> Result<(), StopReason> {
        if let Some(shard) = &self.request.shard {
            series.retain(|series| shard.matches(&series.labels));
        }
        if self.request.skip_chunks {
            series.iter_mut().for_each(|one| one.chunks.clear());
        }
        if let Some(last) = series.last() {
            self.last = Some(last.labels.clone());
        }
        Ok(self.answer.series(series).await?)
    }
}

/// Returns the next series of all parts, and whether they are the last ones.
async fn next_batch(
    parts: &mut [SourceReader],
    merge: &mut Merge,
    count: usize,
) -> Result<(Vec<ChunkSeries>, bool), StopReason> {
    if let [only] = parts {
        return Ok((only.next(count).await?, only.source.is_none()));
    }
    let mut batch = Vec::with_capacity(count.min(256));
    while batch.len() < count && !merge.is_done() {
        let Some(&input) = merge.needs().first() else {
            batch.extend(merge.pop());
            continue;
        };
        let series = parts[input].next(count).await?;
        merge.feed(input, series).map_err(|error| StopReason::Unreadable(error.into()))?;
        if parts[input].source.is_none() {
            merge.finish(input);
        }
    }
    Ok((batch, merge.is_done()))
}
