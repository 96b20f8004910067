//! Serves a [`Store`] over gRPC.

use crate::codec::SeriesServerCodec;
use crate::encodings::{Encodings, needs_recoding, recode};
use crate::frame::{LABELS_METADATA_KEY, LabelFormat};
use crate::{
    Frame, LabelsRequest, PartialResponse, SLOTS_METADATA_KEY, SelectRequest, Store, StoreError, TENANT_METADATA_KEY,
};
use farview_model::{ErrorKind, Slots, SlotsError, TimeRange};
use farview_proto::thanos;
use farview_series::{combine_shares, has_shares};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::metadata::MetadataMap;
use tonic::server::{NamedService, ServerStreamingService, UnaryService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

/// Maximum size of a request in bytes. Regular expressions in matchers can list thousands of values.
const MAX_REQUEST_BYTES: usize = 4 << 20;

/// The gRPC service `thanos.Store` for any [`Store`].
///
/// It is written by hand in the style of generated code, because generated services support only one codec and Series frames need their own.
#[derive(Clone)]
pub struct StoreServer {
    store: Arc<dyn Store>,
}

impl StoreServer {
    /// Creates the service for `store`.
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store }
    }
}

impl NamedService for StoreServer {
    const NAME: &'static str = "thanos.Store";
}

impl<B> Service<http::Request<B>> for StoreServer
where
    B: http_body::Body + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>> + Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let store = Arc::clone(&self.store);
        Box::pin(async move {
            Ok(match request.uri().path() {
                "/thanos.Store/Series" => {
                    let takes_changes =
                        request.headers().get(LABELS_METADATA_KEY).is_some_and(|value| value == "changes");
                    let codec =
                        SeriesServerCodec(if takes_changes { LabelFormat::Changes } else { LabelFormat::Whole });
                    let mut grpc = tonic::server::Grpc::new(codec).max_decoding_message_size(MAX_REQUEST_BYTES);
                    grpc.server_streaming(SeriesMethod(store), request).await
                }
                "/thanos.Store/LabelNames" => {
                    let mut grpc =
                        tonic::server::Grpc::new(ProstCodec::default()).max_decoding_message_size(MAX_REQUEST_BYTES);
                    grpc.unary(LabelNamesMethod(store), request).await
                }
                "/thanos.Store/LabelValues" => {
                    let mut grpc =
                        tonic::server::Grpc::new(ProstCodec::default()).max_decoding_message_size(MAX_REQUEST_BYTES);
                    grpc.unary(LabelValuesMethod(store), request).await
                }
                _ => Status::unimplemented("the methods of thanos.Store are Series, LabelNames and LabelValues")
                    .into_http(),
            })
        })
    }
}

/// Maximum size of a frame with several series, in bytes. Clients reject large messages, and a series with the samples of a year takes megabytes.
const MAX_FRAME_BYTES: usize = 4 << 20;

struct SeriesMethod(Arc<dyn Store>);
struct LabelNamesMethod(Arc<dyn Store>);
struct LabelValuesMethod(Arc<dyn Store>);

type FrameResults = std::pin::Pin<Box<dyn Stream<Item = Result<Frame, Status>> + Send>>;

impl ServerStreamingService<thanos::SeriesRequest> for SeriesMethod {
    type Response = Frame;
    type ResponseStream = FrameResults;
    type Future = BoxFuture<Response<FrameResults>, Status>;

    fn call(&mut self, request: Request<thanos::SeriesRequest>) -> Self::Future {
        let store = Arc::clone(&self.0);
        Box::pin(async move {
            let tenant = tenant(request.metadata())?;
            let slots = slots(request.metadata())?;
            let takes_infos = takes_infos(request.metadata());
            let encodings = Encodings::of_client(request.metadata());
            let request =
                SelectRequest { tenant, slots, takes_infos, ..SelectRequest::from_proto(request.into_inner())? };
            let batch = request.batch_size.max(1);
            let policy = request.partial_response;
            let sources = request.sources;
            let skip_chunks = request.skip_chunks;
            let range = request.range;
            let frames = store.select(request).await?;
            let frames = frames.and_then(move |frame| with_combined_shares(frame, sources, range));
            let frames =
                frames.then(move |frame| in_supported_encodings(frame, encodings, policy)).flat_map(stream::iter);
            let frames = frames.flat_map(move |mut frame| {
                if let Ok(Frame::Series(series)) = &mut frame {
                    // All chunks of a series may be unreadable. Thanos' query fails if it receives a series without chunks.
                    series.retain(|series| skip_chunks || !series.chunks.is_empty());
                    if !sources {
                        series.iter_mut().flat_map(|series| &mut series.chunks).for_each(|chunk| chunk.source = None);
                    }
                }
                stream::iter(split_into_batches(frame, batch))
            });
            Ok(Response::new(Box::pin(frames) as FrameResults))
        })
    }
}

impl UnaryService<thanos::LabelNamesRequest> for LabelNamesMethod {
    type Response = thanos::LabelNamesResponse;
    type Future = BoxFuture<Response<thanos::LabelNamesResponse>, Status>;

    fn call(&mut self, request: Request<thanos::LabelNamesRequest>) -> Self::Future {
        let store = Arc::clone(&self.0);
        Box::pin(async move {
            let tenant = tenant(request.metadata())?;
            let slots = slots(request.metadata())?;
            let takes_infos = takes_infos(request.metadata());
            let request =
                LabelsRequest { tenant, slots, takes_infos, ..LabelsRequest::from_names_proto(request.into_inner())? };
            let answer = store.label_names(request).await?;
            let warnings = answer.warnings.iter().map(str::to_owned).collect();
            Ok(Response::new(thanos::LabelNamesResponse { names: answer.values, warnings, hints: None }))
        })
    }
}

impl UnaryService<thanos::LabelValuesRequest> for LabelValuesMethod {
    type Response = thanos::LabelValuesResponse;
    type Future = BoxFuture<Response<thanos::LabelValuesResponse>, Status>;

    fn call(&mut self, request: Request<thanos::LabelValuesRequest>) -> Self::Future {
        let store = Arc::clone(&self.0);
        Box::pin(async move {
            let tenant = tenant(request.metadata())?;
            let slots = slots(request.metadata())?;
            let takes_infos = takes_infos(request.metadata());
            let request =
                LabelsRequest { tenant, slots, takes_infos, ..LabelsRequest::from_values_proto(request.into_inner())? };
            let answer = store.label_values(request).await?;
            let warnings = answer.warnings.iter().map(str::to_owned).collect();
            Ok(Response::new(thanos::LabelValuesResponse { values: answer.values, warnings, hints: None }))
        })
    }
}

/// Combines the overlapping chunks that each have a share of the samples of a series, unless the client takes their `sources`. The query
/// service of Thanos would skip samples and stale markers.
async fn with_combined_shares(frame: Frame, sources: bool, range: TimeRange) -> Result<Frame, StoreError> {
    let mut series = match frame {
        Frame::Series(series) if !sources && series.iter().any(|one| has_shares(&one.chunks)) => series,
        frame => return Ok(frame),
    };
    let combine = move || {
        for one in series.iter_mut().filter(|one| has_shares(&one.chunks)) {
            combine_shares(&mut one.chunks, range)
                .map_err(|error| StoreError::new(ErrorKind::Corrupt, format!("a chunk of {}: {error}", one.labels)))?;
        }
        Ok(Frame::Series(series))
    };
    let combined = tokio::task::spawn_blocking(combine).await;
    combined.map_err(|error| StoreError::new(ErrorKind::Internal, error.to_string()))?
}

/// Converts a frame to encodings that the client supports.
async fn in_supported_encodings(
    frame: Result<Frame, StoreError>,
    encodings: Encodings,
    policy: PartialResponse,
) -> Vec<Result<Frame, StoreError>> {
    match frame {
        Ok(frame) if needs_recoding(&frame, encodings) => {
            // Converting a large frame takes some milliseconds, which would block the threads that serve connections.
            let recoded = tokio::task::spawn_blocking(move || recode(frame, encodings, policy)).await;
            recoded.unwrap_or_else(|error| vec![Err(StoreError::new(ErrorKind::Internal, error.to_string()))])
        }
        frame => vec![frame],
    }
}

/// Splits a frame into frames of at most `batch` series, the size requested by the client, and at most [`MAX_FRAME_BYTES`].
fn split_into_batches(frame: Result<Frame, StoreError>, batch: usize) -> Vec<Result<Frame, Status>> {
    let series = match frame {
        Ok(Frame::Series(series)) => series,
        Ok(frame) => return vec![Ok(frame)],
        Err(error) => return vec![Err(error.into())],
    };
    let mut parts = Vec::new();
    let mut part = Vec::new();
    let mut bytes = 0;
    for one in series {
        let size = one.size_bytes();
        if part.len() >= batch || !part.is_empty() && bytes + size > MAX_FRAME_BYTES {
            parts.push(Ok(Frame::Series(std::mem::take(&mut part))));
            bytes = 0;
        }
        bytes += size;
        part.push(one);
    }
    if !part.is_empty() {
        parts.push(Ok(Frame::Series(part)));
    }
    parts
}

/// Returns the tenant from the metadata of a call; empty if there is none.
///
/// # Errors
/// Fails if the metadata cannot be read, because the request must not be treated as one without a tenant.
pub fn tenant(metadata: &MetadataMap) -> Result<String, StoreError> {
    let Some(value) = metadata.get(TENANT_METADATA_KEY) else { return Ok(String::new()) };
    let tenant = value.to_str().map_err(|_| {
        StoreError::new(ErrorKind::Invalid, format!("the tenant in the metadata {TENANT_METADATA_KEY} is not ASCII"))
    })?;
    Ok(tenant.to_owned())
}

/// Returns whether the client distinguishes infos from warnings. Farview's client does, and is identified by its user agent.
pub fn takes_infos(metadata: &MetadataMap) -> bool {
    metadata.get("user-agent").is_some_and(|agent| agent.as_encoded_bytes().starts_with(b"farview/"))
}

/// Returns the slots from the metadata of a call, if it has any.
///
/// # Errors
/// Fails if they are invalid.
pub fn slots(metadata: &MetadataMap) -> Result<Option<Slots>, StoreError> {
    let Some(value) = metadata.get(SLOTS_METADATA_KEY) else { return Ok(None) };
    let slots = value.to_str().unwrap_or_default().parse();
    slots.map(Some).map_err(|error: SlotsError| StoreError::new(ErrorKind::Invalid, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_model::Labels;
    use farview_series::{AggrChunk, ChunkData, ChunkSeries};
    use farview_tsdb::{Chunk, Encoding};

    #[test]
    fn frames_are_limited_in_series_and_bytes() {
        let series = |bytes: usize| {
            let data = ChunkData::Raw(Chunk { encoding: Encoding::Xor, data: vec![0; bytes].into() });
            ChunkSeries { labels: Labels::default(), chunks: vec![AggrChunk { mint: 0, maxt: 1, data, source: None }] }
        };
        let split = |sizes: &[usize]| -> Vec<usize> {
            let frame = Frame::Series(sizes.iter().map(|bytes| series(*bytes)).collect());
            let len = |frame| match frame {
                Ok(Frame::Series(series)) => series.len(),
                other => panic!("{other:?}"),
            };
            split_into_batches(Ok(frame), 3).into_iter().map(len).collect()
        };
        assert_eq!(split(&[]), Vec::<usize>::new());
        assert_eq!(split(&[10; 7]), [3, 3, 1]);
        assert_eq!(split(&[MAX_FRAME_BYTES / 2, MAX_FRAME_BYTES / 4, MAX_FRAME_BYTES / 2]), [2, 1]);
        // A series is never divided.
        assert_eq!(split(&[10, 2 * MAX_FRAME_BYTES, 10]), [1, 1, 1]);
    }
}
