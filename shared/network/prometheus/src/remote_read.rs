//! Remote read: passes on the compressed chunks of Prometheus without decoding them.
//!
//! The response is a stream of frames, each with length and checksum. If the stream ends within a frame, or the connection closes before
//! the last HTTP chunk, the request fails; a truncated response is never taken for a complete one.
//!
//! The protocol has no way to negotiate chunk encodings: Prometheus sends chunks as it stores them. If a chunk has an encoding unknown to
//! this version, the request is repeated for decoded samples. Those lack start timestamps.

mod frames;
mod reader;
mod samples;

use crate::{Prometheus, error, read_all, root_cause};
use bytes::{Bytes, BytesMut};
use farview_model::{Budget, ErrorKind, Labels, MatchOp, Matcher, Reservation, TimeRange};
use farview_proto::prometheus as pb;
use farview_series::ChunkSeries;
use farview_storeapi::wire::LabelsDecoder;
use farview_storeapi::{QueryHints, StoreError};
use frames::{read_chunked, take_frame};
use pb::read_request::ResponseType;
use prost::Message;
pub use reader::Reader;
use samples::read_samples;
use std::sync::Arc;

/// Number of frames after which a response counts as large, so that its reads are batched (see [`Reader`]).
const LARGE_RESPONSE_FRAMES: usize = 16;

/// Parameters of a remote-read request.
#[derive(Debug, Clone)]
pub struct ReadRequest {
    /// Matchers of the series.
    pub matchers: Vec<Matcher>,
    /// The time range.
    pub range: TimeRange,
    /// Hints of the query engine.
    pub hints: Option<QueryHints>,
    /// The external labels. Prometheus adds them to the labels of each series without sorting the series again.
    pub external: Labels,
    /// Memory budget for responses that must be buffered.
    pub budget: Arc<Budget>,
}

/// The series of a response, in the order in which they arrive. They have the external labels, but are sorted as without them.
pub struct ReadStream {
    labels: LabelsDecoder,
    prometheus: Prometheus,
    request: ReadRequest,
    /// The rest of the response.
    response: Option<reqwest::Response>,
    buffer: BytesMut,
    frames: usize,
    /// The last series so far, whose chunks may continue in the next frame.
    open: Option<ChunkSeries>,
    /// Labels of the last series that was returned.
    last: Option<Labels>,
    /// A response of decoded samples, which is buffered as a whole, and the memory reserved for it.
    whole: Option<Vec<ChunkSeries>>,
    held: Option<Reservation>,
}

impl Prometheus {
    /// Requests the chunks of all matching series. Call this, and read the stream, on the thread of the [`Reader`].
    ///
    /// # Errors
    /// [`StoreError`] if Prometheus refuses the request or is unreachable.
    pub async fn remote_read(&self, request: ReadRequest) -> Result<ReadStream, StoreError> {
        let response = self.ask(&request, ResponseType::StreamedXorChunks).await?;
        let mut stream = ReadStream {
            labels: LabelsDecoder::default(),
            prometheus: self.clone(),
            request,
            response: None,
            buffer: BytesMut::new(),
            frames: 0,
            open: None,
            last: None,
            whole: None,
            held: None,
        };
        match content_type(&response) {
            kind if kind.starts_with("application/x-streamed-protobuf") => stream.response = Some(response),
            // Prometheus before 2.13 supports only samples.
            kind if kind.starts_with("application/x-protobuf") => {
                stream.whole = Some(stream.read_samples(response).await?)
            }
            kind => {
                let text =
                    format!("remote read at {} answered with the unsupported content type {kind:?}", response.url());
                return Err(error(ErrorKind::Unavailable, text));
            }
        }
        Ok(stream)
    }

    /// Sends the request and checks that a truncated response could be detected.
    async fn ask(&self, request: &ReadRequest, kind: ResponseType) -> Result<reqwest::Response, StoreError> {
        let url = self.url("/api/v1/read");
        let message = to_proto(request, kind).encode_to_vec();
        let body = snap::raw::Encoder::new()
            .compress_vec(&message)
            .map_err(|cause| error(ErrorKind::Internal, format!("cannot compress the remote-read request: {cause}")))?;
        let request = self.clients[1]
            .request(reqwest::Method::POST, url.clone())
            .header("Content-Type", "application/x-protobuf")
            .header("Content-Encoding", "snappy")
            .header("X-Prometheus-Remote-Read-Version", "0.1.0")
            .body(body);
        let response = self.send(request, &url).await?;
        let status = response.status();
        if !status.is_success() {
            let body = read_all(response, &url).await.unwrap_or_default();
            let text = String::from_utf8_lossy(&body[..body.len().min(1_000)]).trim().to_owned();
            let kind = match status.as_u16() {
                400 => ErrorKind::Invalid,
                422 => ErrorKind::Execution,
                _ => ErrorKind::Unavailable,
            };
            return Err(error(kind, format!("remote read at {url} answered {status}: {text}")));
        }
        if !has_detectable_end(&response) {
            // Without either, a closed connection could not be distinguished from the end of the response.
            let text = format!(
                "the remote-read response of {url} has neither Content-Length nor chunked encoding; a proxy may have removed them"
            );
            return Err(error(ErrorKind::Unavailable, text));
        }
        Ok(response)
    }
}

fn content_type(response: &reqwest::Response) -> &str {
    response.headers().get("content-type").and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns whether a truncated response can be distinguished from a complete one.
fn has_detectable_end(response: &reqwest::Response) -> bool {
    let headers = response.headers();
    let chunked = || {
        let encodings = headers.get_all("transfer-encoding").iter().filter_map(|value| value.to_str().ok());
        encodings.flat_map(|value| value.split(',')).any(|coding| coding.trim().eq_ignore_ascii_case("chunked"))
    };
    response.version() >= reqwest::Version::HTTP_2 || headers.contains_key("content-length") || chunked()
}

fn to_proto(request: &ReadRequest, kind: ResponseType) -> pb::ReadRequest {
    use pb::label_matcher::Type;
    let matchers = request.matchers.iter().map(|matcher| pb::LabelMatcher {
        r#type: match matcher.op() {
            MatchOp::Equal => Type::Eq,
            MatchOp::NotEqual => Type::Neq,
            MatchOp::Regex => Type::Re,
            MatchOp::NotRegex => Type::Nre,
        }
        .into(),
        name: matcher.name().to_owned(),
        value: matcher.value().to_owned(),
    });
    let hints = request.hints.as_ref().map(|hints| {
        let (by, grouping) = hints.grouping.clone().unwrap_or_default();
        pb::ReadHints {
            step_ms: hints.step,
            func: hints.func.clone(),
            start_ms: request.range.mint,
            end_ms: request.range.maxt,
            grouping,
            by,
            range_ms: hints.range,
        }
    });
    let query = pb::Query {
        start_timestamp_ms: request.range.mint,
        end_timestamp_ms: request.range.maxt,
        matchers: matchers.collect(),
        hints,
    };
    pb::ReadRequest { queries: vec![query], accepted_response_types: vec![kind.into()] }
}

impl ReadStream {
    /// Returns the next complete series, or `None` at the end of the response.
    ///
    /// # Errors
    /// [`StoreError`] if the stream is interrupted or malformed.
    pub async fn next(&mut self) -> Result<Option<Vec<ChunkSeries>>, StoreError> {
        if let Some(series) = self.whole.take() {
            return Ok(Some(series));
        }
        while let Some(frame) = self.next_frame().await? {
            let series = read_chunked(&frame, &mut self.labels).map_err(|cause| self.malformed(&cause.to_string()))?;
            let Some(series) = series else { return self.read_as_samples().await.map(Some) };
            let complete = self.complete(series);
            if let Some(series) = complete.last() {
                self.last = Some(series.labels.clone());
                return Ok(Some(complete));
            }
        }
        Ok(self.open.take().map(|series| vec![series]))
    }

    async fn next_frame(&mut self) -> Result<Option<Bytes>, StoreError> {
        loop {
            if let Some(frame) = take_frame(&mut self.buffer).map_err(|what| self.malformed(&what))? {
                self.frames += 1;
                return Ok(Some(frame));
            }
            let Some(response) = &mut self.response else {
                return if self.buffer.is_empty() {
                    Ok(None)
                } else {
                    Err(self.malformed("the response ends within a frame"))
                };
            };
            let chunk = response.chunk().await.map_err(|cause| {
                let text = format!("remote read at {} was interrupted: {}", self.prometheus.base(), root_cause(&cause));
                error(ErrorKind::Unavailable, text)
            })?;
            match chunk {
                Some(chunk) => {
                    if self.frames > LARGE_RESPONSE_FRAMES {
                        self.prometheus.reader.received(chunk.len());
                    }
                    self.buffer.extend_from_slice(&chunk);
                }
                None => self.response = None,
            }
        }
    }

    fn malformed(&self, what: &str) -> StoreError {
        error(ErrorKind::Corrupt, format!("remote read at {}: {what}", self.prometheus.base()))
    }

    /// Returns the complete series and keeps the last one, whose chunks may continue in the next frame.
    fn complete(&mut self, series: Vec<ChunkSeries>) -> Vec<ChunkSeries> {
        let mut complete = Vec::with_capacity(series.len());
        for series in series {
            match &mut self.open {
                Some(open) if open.labels == series.labels => open.chunks.extend(series.chunks),
                open => complete.extend(open.replace(series)),
            }
        }
        complete
    }

    /// Requests decoded samples and returns all series that have not been returned yet.
    async fn read_as_samples(&mut self) -> Result<Vec<ChunkSeries>, StoreError> {
        // Prometheus limits concurrent remote reads: close the first request before sending another.
        (self.response, self.open) = (None, None);
        self.buffer.clear();
        let response = self.prometheus.ask(&self.request, ResponseType::Samples).await?;
        self.read_samples(response).await
    }

    async fn read_samples(&mut self, response: reqwest::Response) -> Result<Vec<ChunkSeries>, StoreError> {
        let url = response.url().clone();
        let body = read_all(response, &url).await?;
        let (mut series, held) = read_samples(&body, &self.request.budget)
            .map_err(|fault| StoreError::from(fault).within(format_args!("remote read at {url}")))?;
        self.held = Some(held);
        let external = &self.request.external;
        let own = |labels: &Labels| labels.without(|name| external.get(name) == labels.get(name));
        if let Some(last) = self.last.as_ref().map(own) {
            series.retain(|series| own(&series.labels) > last);
        }
        series.sort_by_cached_key(|series| own(&series.labels));
        Ok(series)
    }
}
