//! The StoreAPI client.

use crate::codec::SeriesClientCodec;
use crate::encodings::{ENCODINGS_METADATA_KEY, Encodings};
use crate::frame::LABELS_METADATA_KEY;
use crate::{
    DecodedFrame, LabelsAnswer, LabelsRequest, SLOTS_METADATA_KEY, SelectRequest, StoreError, TENANT_METADATA_KEY,
};
use bytes::Bytes;
use farview_model::{ErrorKind, Slots, Warnings};
use farview_proto::thanos;
use futures::Stream;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codegen::{StdError, http};
use tonic::metadata::MetadataValue;
use tonic::{GrpcMethod, Request, Streaming};

/// Options of a call that are not part of the request.
#[derive(Debug, Clone, Default)]
pub struct CallOptions {
    /// Timeout of the whole call, which is also sent to the server (`grpc-timeout`). `None` for no timeout.
    pub timeout: Option<Duration>,
    /// Maximum size of a response message, in bytes. `None` for [`StoreClient::DEFAULT_MAX_MESSAGE_BYTES`].
    pub max_message_bytes: Option<usize>,
}

/// A client for `thanos.Store` over any gRPC channel `T`.
#[derive(Debug, Clone)]
pub struct StoreClient<T> {
    channel: T,
}

impl<T> StoreClient<T>
where
    T: GrpcService<Body> + Clone,
    T::Error: Into<StdError>,
    T::ResponseBody: http_body::Body<Data = Bytes> + Send + 'static,
    <T::ResponseBody as http_body::Body>::Error: Into<StdError> + Send,
{
    /// Default maximum size of a response message, in bytes. Frames from Thanos can be large, because a frame contains whole series.
    pub const DEFAULT_MAX_MESSAGE_BYTES: usize = 64 << 20;

    /// Creates a client that uses `channel`. Does not connect.
    pub fn new(channel: T) -> Self {
        Self { channel }
    }

    async fn ready(&self, options: &CallOptions) -> Result<Grpc<T>, StoreError> {
        let max = options.max_message_bytes.unwrap_or(Self::DEFAULT_MAX_MESSAGE_BYTES);
        let mut grpc = Grpc::new(self.channel.clone()).max_decoding_message_size(max);
        grpc.ready().await.map_err(|error| {
            let error: StdError = error.into();
            StoreError::new(ErrorKind::Unavailable, format!("the channel is not ready: {error}"))
        })?;
        Ok(grpc)
    }

    /// Requests series. Returns when the server has accepted the call; the stream then returns the frames.
    ///
    /// # Errors
    /// [`StoreError`] if the call fails or the server rejects it.
    ///
    /// # Cancellation
    /// Dropping the future or the stream resets the call, so that the server stops working on it.
    pub async fn select(&self, request: &SelectRequest, options: &CallOptions) -> Result<FrameStream, StoreError> {
        let mut grpc = self.ready(options).await?;
        let path = http::uri::PathAndQuery::from_static("/thanos.Store/Series");
        let mut call = call(request.to_proto(), (&request.tenant, request.slots), options)?;
        if let Ok(encodings) = Encodings::ALL.to_string().parse() {
            call.metadata_mut().insert(ENCODINGS_METADATA_KEY, encodings);
        }
        call.metadata_mut().insert(LABELS_METADATA_KEY, MetadataValue::from_static("changes"));
        call.extensions_mut().insert(GrpcMethod::new("thanos.Store", "Series"));
        let response = grpc.server_streaming(call, path, SeriesClientCodec).await?;
        Ok(FrameStream { inner: response.into_inner() })
    }

    /// Requests label names.
    ///
    /// # Errors
    /// [`StoreError`] if the call fails.
    pub async fn label_names(
        &self,
        request: &LabelsRequest,
        options: &CallOptions,
    ) -> Result<LabelsAnswer, StoreError> {
        let mut grpc = self.ready(options).await?;
        let path = http::uri::PathAndQuery::from_static("/thanos.Store/LabelNames");
        let mut call = call(request.to_names_proto(), (&request.tenant, request.slots), options)?;
        call.extensions_mut().insert(GrpcMethod::new("thanos.Store", "LabelNames"));
        let codec = tonic_prost::ProstCodec::<thanos::LabelNamesRequest, thanos::LabelNamesResponse>::default();
        let response = grpc.unary(call, path, codec).await?.into_inner();
        Ok(LabelsAnswer { values: response.names, warnings: warnings(response.warnings) })
    }

    /// Requests the values of a label.
    ///
    /// # Errors
    /// [`StoreError`] if the call fails.
    pub async fn label_values(
        &self,
        request: &LabelsRequest,
        options: &CallOptions,
    ) -> Result<LabelsAnswer, StoreError> {
        let mut grpc = self.ready(options).await?;
        let path = http::uri::PathAndQuery::from_static("/thanos.Store/LabelValues");
        let mut call = call(request.to_values_proto(), (&request.tenant, request.slots), options)?;
        call.extensions_mut().insert(GrpcMethod::new("thanos.Store", "LabelValues"));
        let codec = tonic_prost::ProstCodec::<thanos::LabelValuesRequest, thanos::LabelValuesResponse>::default();
        let response = grpc.unary(call, path, codec).await?.into_inner();
        Ok(LabelsAnswer { values: response.values, warnings: warnings(response.warnings) })
    }
}

fn warnings(texts: Vec<String>) -> Warnings {
    let mut warnings = Warnings::default();
    texts.into_iter().for_each(|text| warnings.add(text));
    warnings
}

/// Creates a call with the metadata for tenant and slots.
///
/// # Errors
/// Fails if the tenant is not valid as metadata.
pub fn call<M>(
    message: M,
    (tenant, slots): (&str, Option<Slots>),
    options: &CallOptions,
) -> Result<Request<M>, StoreError> {
    let mut call = Request::new(message);
    if let Some(value) = slots.and_then(|slots| slots.to_string().parse().ok()) {
        call.metadata_mut().insert(SLOTS_METADATA_KEY, value);
    }
    if !tenant.is_empty() {
        let value = tenant.parse().map_err(|_| {
            StoreError::new(ErrorKind::Invalid, format!("the tenant {tenant:?} is not valid as gRPC metadata"))
        })?;
        call.metadata_mut().insert(TENANT_METADATA_KEY, value);
    }
    if let Some(timeout) = options.timeout {
        call.set_timeout(timeout);
    }
    Ok(call)
}

/// The frames of a response. The stream ends after an error. If it ends without an error, the server has confirmed that the response is complete.
#[derive(Debug)]
pub struct FrameStream {
    inner: Streaming<DecodedFrame>,
}

impl Stream for FrameStream {
    type Item = Result<DecodedFrame, StoreError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Pin::new(&mut self.inner).poll_next(cx).map(|frame| frame.map(|frame| frame.map_err(StoreError::from)))
    }
}
