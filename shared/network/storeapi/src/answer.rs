//! Writes the answer to a request for series: applies its limits and stops when the client is done.

use crate::{Frame, Notice, PartialResponse, SelectRequest, SelectStream, StoreError};
use farview_series::ChunkSeries;
use farview_tsdb::MAX_SAMPLES;
use futures::FutureExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Maximum number of frames that are buffered for a slow client.
const FRAMES_AHEAD: usize = 4;

/// Limits for an answer. 0 means no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AnswerLimits {
    /// Maximum number of series (`--store.limits.request-series`).
    pub series: u64,
    /// Maximum number of samples (`--store.limits.request-samples`). A chunk counts as [`MAX_SAMPLES`].
    pub samples: u64,
}

/// The reason why an answer ends early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stop {
    /// The client has disconnected, or has received as many series as it requested.
    ClientDone,
    /// The request failed.
    Failed(StoreError),
}

impl From<StoreError> for Stop {
    fn from(error: StoreError) -> Self {
        Self::Failed(error)
    }
}

/// Totals of the data sent in an answer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sent {
    /// Number of series.
    pub series: u64,
    /// Number of chunks.
    pub chunks: u64,
    /// Size of the chunks, in bytes.
    pub chunk_bytes: u64,
}

/// Sends the frames of an answer. [`StoreServer`](crate::StoreServer) splits them to the size that the client requested.
#[derive(Debug)]
pub struct AnswerWriter {
    frames: mpsc::Sender<Result<Frame, StoreError>>,
    limits: AnswerLimits,
    /// Maximum number of series that the client requested; 0 for all.
    requested: u64,
    partial_response: PartialResponse,
    sent: Sent,
}

/// Starts the task that writes `frames`. A small answer is written at once, so that its headers, frames and status leave in one packet.
pub fn written_by(task: impl Future<Output = ()> + Send + 'static, frames: SelectStream) -> SelectStream {
    let mut task = Box::pin(task);
    if task.as_mut().now_or_never().is_none() {
        tokio::spawn(task);
    }
    frames
}

impl AnswerWriter {
    /// Creates the answer to `request`, and the stream from which the client receives it.
    pub fn new(request: &SelectRequest, limits: AnswerLimits) -> (Self, SelectStream) {
        let (frames, receiver) = mpsc::channel(FRAMES_AHEAD);
        let requested = request.limit as u64;
        let partial_response = request.partial_response;
        let writer = Self { frames, limits, requested, partial_response, sent: Sent::default() };
        (writer, Box::pin(ReceiverStream::new(receiver)))
    }

    /// Returns what has been sent.
    pub fn sent(&self) -> Sent {
        self.sent
    }

    /// Waits until the client disconnects.
    pub async fn closed(&self) {
        self.frames.closed().await;
    }

    /// Sends series, but not more than the client requested.
    ///
    /// # Errors
    /// [`Stop::Failed`] if the answer exceeds a limit, and [`Stop::ClientDone`] if the client needs nothing more.
    pub async fn series(&mut self, mut series: Vec<ChunkSeries>) -> Result<(), Stop> {
        let left = match self.requested {
            0 => u64::MAX,
            requested => requested.saturating_sub(self.sent.series),
        };
        let is_enough = series.len() as u64 >= left;
        series.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        self.sent.series += series.len() as u64;
        for chunk in series.iter().flat_map(|series| &series.chunks) {
            self.sent.chunks += 1;
            self.sent.chunk_bytes += chunk.data_len() as u64;
        }
        self.check_limits()?;
        if !series.is_empty() {
            self.frame(Frame::Series(series)).await?;
        }
        if is_enough { Err(Stop::ClientDone) } else { Ok(()) }
    }

    fn check_limits(&self) -> Result<(), StoreError> {
        let samples = self.sent.chunks * MAX_SAMPLES as u64;
        for (flag, limit, found) in [
            ("--store.limits.request-series", self.limits.series, self.sent.series),
            ("--store.limits.request-samples", self.limits.samples, samples),
        ] {
            if limit > 0 && found > limit {
                let text = format!("the response has {found}, more than the limit of {limit} set by {flag}");
                return Err(StoreError::limit(flag, text));
            }
        }
        Ok(())
    }

    /// Sends a warning about missing data.
    ///
    /// # Errors
    /// [`Stop::Failed`] with this error if the client does not accept partial answers.
    pub async fn missing(&self, error: StoreError) -> Result<(), Stop> {
        match self.partial_response {
            PartialResponse::Abort => Err(error.into()),
            PartialResponse::Warn => self.frame(Frame::Warning(Notice::warning(error.message))).await,
        }
    }

    /// Sends any frame.
    ///
    /// # Errors
    /// [`Stop::ClientDone`] if the client has disconnected.
    pub async fn frame(&self, frame: Frame) -> Result<(), Stop> {
        self.frames.send(Ok(frame)).await.map_err(|_| Stop::ClientDone)
    }

    /// Ends the answer with an error.
    pub async fn fail(&self, error: StoreError) {
        // If the client has disconnected, the error is not needed.
        let _ = self.frames.send(Err(error)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_model::{Labels, TimeRange};
    use futures::StreamExt;

    fn series(count: usize) -> Vec<ChunkSeries> {
        let labels = |i: usize| Labels::from_pairs([("i", i.to_string())]);
        (0..count).map(|i| ChunkSeries { labels: labels(i), chunks: Vec::new() }).collect()
    }

    #[tokio::test]
    async fn an_answer_ends_at_the_requested_number_of_series() {
        let request = SelectRequest { limit: 3, ..SelectRequest::new(TimeRange::ALL, Vec::new()) };
        let (mut writer, mut stream) = AnswerWriter::new(&request, AnswerLimits::default());
        assert_eq!(writer.series(series(2)).await, Ok(()));
        assert_eq!(writer.series(series(2)).await, Err(Stop::ClientDone));
        assert_eq!(writer.sent().series, 3);
        drop(writer);
        let mut counts = Vec::new();
        while let Some(Ok(Frame::Series(series))) = stream.next().await {
            counts.push(series.len());
        }
        assert_eq!(counts, [2, 1]);
    }

    #[tokio::test]
    async fn an_answer_above_a_limit_fails_with_its_flag() {
        let request = SelectRequest::new(TimeRange::ALL, Vec::new());
        let (mut writer, _stream) = AnswerWriter::new(&request, AnswerLimits { series: 1, samples: 0 });
        let Err(Stop::Failed(error)) = writer.series(series(2)).await else { panic!("the limit has no effect") };
        assert_eq!(error.limit, Some("--store.limits.request-series"));
    }
}
