//! Calls a leaf.

use crate::LeafRequest;
use crate::column::from_column;
use crate::series::memory_size;
use bytes::Bytes;
use farview_model::{Budget, ErrorKind, Reservation};
use farview_promql::distribute::PartAnswer;
use farview_promql::engine::Stats;
use farview_proto::farview::leaf_client::LeafClient;
use farview_proto::farview::{EvaluateResponse, EvaluateSummary};
use farview_storeapi::query::series_from_proto;
use farview_storeapi::{CallOptions, Notice, StoreError};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tonic::Streaming;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codegen::StdError;

/// A call whose first message has arrived.
#[derive(Debug)]
pub struct LeafCall {
    first: Option<EvaluateResponse>,
    rest: Streaming<EvaluateResponse>,
    patience: Duration,
}

/// The complete answer of a leaf.
#[derive(Debug)]
pub struct LeafAnswer {
    /// The result.
    pub part: PartAnswer,
    /// The notices about endpoints whose data it lacks.
    pub missing: Vec<Notice>,
    /// Number of chunks that the leaf has read.
    pub chunks: u64,
    /// Number of received messages.
    pub messages: u64,
    /// Their size.
    pub bytes: u64,
    /// The memory of the result.
    pub held: Reservation,
}

async fn within<T>(patience: Duration, wait: impl Future<Output = Result<T, tonic::Status>>) -> Result<T, StoreError> {
    let late = |_| StoreError::new(ErrorKind::Timeout, format!("the leaf made no progress for {patience:?}"));
    Ok(tokio::time::timeout(patience, wait).await.map_err(late)??)
}

impl LeafCall {
    /// Sends a request and waits for the first sign of progress. `patience` limits the wait for each message.
    ///
    /// # Errors
    /// [`StoreError`] if the call fails or the leaf refuses.
    pub async fn open<T>(
        channel: T,
        request: &LeafRequest,
        options: &CallOptions,
        patience: Duration,
    ) -> Result<Self, StoreError>
    where
        T: GrpcService<Body>,
        T::Error: Into<StdError>,
        T::ResponseBody: http_body::Body<Data = Bytes> + Send + 'static,
        <T::ResponseBody as http_body::Body>::Error: Into<StdError> + Send,
    {
        let mut client = LeafClient::new(channel);
        if let Some(max) = options.max_message_bytes {
            client = client.max_decoding_message_size(max);
        }
        let call = request.to_call(options)?;
        let opened = async {
            let mut rest = client.evaluate(call).await?.into_inner();
            Ok(Self { first: rest.message().await?, rest, patience })
        };
        within(patience, opened).await
    }

    /// Receives the answer, and charges its memory to `budget`.
    ///
    /// # Errors
    /// [`StoreError`] if the answer is not complete or exceeds the budget.
    pub async fn finish(mut self, budget: &Arc<Budget>) -> Result<LeafAnswer, StoreError> {
        let mut held = budget.reserve(0)?;
        let mut result = Vec::new();
        let mut summary = None;
        let mut messages = 0;
        let mut bytes = 0;
        let mut next = self.first;
        while let Some(message) = next {
            messages += 1;
            bytes += message.encoded_len() as u64;
            let columns = message.columns.into_iter().map(from_column);
            for series in message.series.into_iter().map(series_from_proto).map(Ok).chain(columns) {
                let series = series?;
                held.grow(memory_size(&series))?;
                result.push(series);
            }
            summary = message.summary;
            next = within(self.patience, self.rest.message()).await?;
        }
        let EvaluateSummary { notes, total_samples, samples_read, peak_samples, series, chunks, missing, .. } =
            summary.ok_or_else(|| StoreError::new(ErrorKind::Unavailable, "the answer of the leaf ended early"))?;
        let stats = Stats { total_samples, samples_read, peak_samples, series, ..Stats::default() };
        let notice = |(text, meaning): (String, String)| {
            let mut notice = Notice::parse(&text, 0);
            notice.decode_meaning(&meaning);
            notice
        };
        let missing = missing.into_iter().map(notice).collect();
        Ok(LeafAnswer { missing, part: PartAnswer { series: result, notes, stats }, chunks, messages, bytes, held })
    }
}
