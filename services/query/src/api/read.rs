//! `/read`: Prometheus' remote read, with streamed chunks or with samples.

use super::Api;
use super::error::ApiError;
use super::params::Params;
use super::raw::Raw;
use axum::body::Body;
use axum::extract::{FromRequest, Request, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::{BufMut, Bytes};
use farview_model::{ErrorKind, Labels, MatchOp, Matcher, Samples, TimeRange};
use farview_proto::prometheus::{self as pb, label_matcher::Type, read_request::ResponseType};
use farview_proto::prometheus_copy::{Sample, TimeSeries};
use farview_series::{AggrChunk, ChunkData};
use farview_storeapi::StoreError;
use farview_storeapi::info::labels_to_proto;
use prost::Message;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Maximum size of a request, compressed or not, in bytes.
const MAX_REQUEST_BYTES: usize = 1 << 20;
/// Size of the chunks from which a series continues in another frame, in bytes. The client of Prometheus takes each frame for a series of
/// its own, and accepts frames of 50 MB.
const MAX_FRAME_BYTES: usize = 32 << 20;
const STREAMED: &str = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";

type Query = (Vec<Matcher>, TimeRange);

fn invalid(problem: impl std::fmt::Display) -> ApiError {
    ApiError::new(ErrorKind::Invalid, format!("invalid remote read request: {problem}"))
}

fn decode(body: &[u8]) -> Result<(Vec<Query>, bool), ApiError> {
    if snap::raw::decompress_len(body).map_err(invalid)? > MAX_REQUEST_BYTES {
        return Err(invalid(format_args!("it exceeds {MAX_REQUEST_BYTES} bytes")));
    }
    let request =
        pb::ReadRequest::decode(&*snap::raw::Decoder::new().decompress_vec(body).map_err(invalid)?).map_err(invalid)?;
    let matcher = |sent: &pb::LabelMatcher| {
        let op = match Type::try_from(sent.r#type).map_err(invalid)? {
            Type::Eq => MatchOp::Equal,
            Type::Neq => MatchOp::NotEqual,
            Type::Re => MatchOp::Regex,
            Type::Nre => MatchOp::NotRegex,
        };
        Matcher::new(op, &sent.name, &sent.value).map_err(invalid)
    };
    let query = |sent: &pb::Query| {
        Ok((
            sent.matchers.iter().map(matcher).collect::<Result<_, _>>()?,
            TimeRange::new(sent.start_timestamp_ms, sent.end_timestamp_ms),
        ))
    };
    let is_streamed = request.accepted_response_types().next() == Some(ResponseType::StreamedXorChunks);
    Ok((request.queries.iter().map(query).collect::<Result<_, ApiError>>()?, is_streamed))
}

pub(super) async fn read(State(api): State<Arc<Api>>, request: Request) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let params = Params::from_request(Request::from_parts(head, Body::empty()), &()).await?;
    let (queries, is_streamed) = decode(&axum::body::to_bytes(body, MAX_REQUEST_BYTES).await.map_err(invalid)?)?;
    let span = queries.iter().map(|(_, range)| range.maxt.saturating_sub(range.mint)).max().unwrap_or(0);
    let raw = Raw::start(api, &params, span).await?;
    if !is_streamed {
        let headers = [(header::CONTENT_TYPE, "application/x-protobuf"), (header::CONTENT_ENCODING, "snappy")];
        return Ok((headers, whole(&raw, queries).await?).into_response());
    }
    let (out, mut frames) = mpsc::channel(2);
    tokio::spawn(async move {
        let late = || StoreError::new(ErrorKind::Timeout, "the response took longer than --query.timeout");
        let sent = tokio::time::timeout(raw.run.remaining(), stream(&raw, queries, &out)).await;
        drop(raw);
        if let Err(error) = sent.unwrap_or_else(|_| Err(late())) {
            let _ = out.send(Err(error)).await;
        }
    });
    // An error before the first frame gets its status. A later one ends the connection, so that the client notices it.
    let first = frames.recv().await.transpose()?.map(Ok);
    let rest = futures::stream::poll_fn(move |context| frames.poll_recv(context));
    Ok((
        [(header::CONTENT_TYPE, STREAMED)],
        Body::from_stream(futures::StreamExt::chain(futures::stream::iter(first), rest)),
    )
        .into_response())
}

async fn stream(
    raw: &Raw,
    queries: Vec<Query>,
    out: &mpsc::Sender<Result<Bytes, StoreError>>,
) -> Result<(), StoreError> {
    for (index, (matchers, range)) in (0..).zip(queries) {
        let mut selected = raw.select(matchers, range, 0)?;
        while let Some(frames) = selected.next(move |labels, samples| frames(index, &labels, samples)).await? {
            if !frames.is_empty() && out.send(Ok(frames.concat().into())).await.is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Encodes a series as frames, each with its length and checksum.
fn frames(query_index: i64, labels: &Labels, samples: &Samples) -> Result<Vec<u8>, StoreError> {
    let failed =
        |error: &dyn std::fmt::Display| StoreError::new(ErrorKind::Internal, format!("series {labels}: {error}"));
    let mut chunks = Vec::new();
    for chunk in AggrChunk::pack(samples).map_err(|error| failed(&error))? {
        // Most clients cannot read the encodings with start timestamps.
        for AggrChunk { mint, maxt, data, .. } in chunk.without_starts().map_err(|error| failed(&error))? {
            if let ChunkData::Raw(raw) = data {
                chunks.push(pb::Chunk {
                    min_time_ms: mint,
                    max_time_ms: maxt,
                    r#type: raw.encoding as u32,
                    data: raw.data,
                });
            }
        }
    }
    let mut out = Vec::new();
    let largest = chunks.iter().map(Message::encoded_len).max().unwrap_or(1);
    let size: usize = chunks.iter().map(Message::encoded_len).sum();
    for part in chunks.chunks(if size <= MAX_FRAME_BYTES { usize::MAX } else { (MAX_FRAME_BYTES / largest).max(1) }) {
        let series = pb::ChunkedSeries { labels: labels_to_proto(labels).labels, chunks: part.to_vec() };
        let message = pb::ChunkedReadResponse { chunked_series: vec![series], query_index }.encode_to_vec();
        prost::encoding::encode_varint(message.len() as u64, &mut out);
        out.put_u32(crc_fast::crc32_iscsi(&message));
        out.extend(message);
    }
    Ok(out)
}

/// Returns a compressed `ReadResponse`. It is built in memory, within `--query.max-query-bytes`.
async fn whole(raw: &Raw, queries: Vec<Query>) -> Result<Body, StoreError> {
    let mut response = Vec::new();
    let mut held = raw.run.budget.reserve(0)?;
    for (matchers, range) in queries {
        let mut selected = raw.select(matchers, range, 0)?;
        let mut result = Vec::new();
        loop {
            let budget = Arc::clone(&raw.run.budget);
            let encode = move |labels, samples: &Samples| {
                let message = pb::QueryResult { timeseries: vec![time_series(&labels, samples)] }.encode_to_vec();
                // The result is copied into the response, which is then compressed.
                Ok((budget.reserve(3 * message.len() as u64)?, message))
            };
            let Some(batch) = selected.next(encode).await? else { break };
            for (memory, message) in batch {
                result.extend(message);
                held.absorb(memory);
            }
        }
        prost::encoding::bytes::encode(1, &result, &mut response);
    }
    let compressed = snap::raw::Encoder::new().compress_vec(&response);
    super::response::reserved(
        compressed.map_err(|error| StoreError::new(ErrorKind::LimitExceeded, error.to_string()))?,
        held,
    )
}

fn time_series(labels: &Labels, samples: &Samples) -> TimeSeries {
    let floats = samples.timestamps.iter().zip(&samples.values).map(|(&timestamp, &value)| Sample { value, timestamp });
    let histograms = samples.histogram_timestamps.iter().zip(&samples.histograms);
    TimeSeries {
        labels: labels_to_proto(labels).labels,
        samples: floats.collect(),
        histograms: histograms
            .map(|(time, histogram)| farview_storeapi::histogram::to_proto(*time, histogram))
            .collect(),
        exemplars: Vec::new(),
    }
}
