//! The gRPC service `thanos.WriteableStore`, to which the routers of Thanos forward requests.
//!
//! The generated service would decode a whole request before its memory is counted, so this one passes its bytes on.

use crate::intake::Outcome;
use crate::receiver::Receiver;
use crate::refusal::Refusal;
use crate::remote_write::{self, Version};
use crate::senders::Sender;
use bytes::{Buf, Bytes};
use farview_storeapi::wire::{Cursor, Field};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http;
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::{Request, Response, Status};

/// Maximum number of tenants of a request that are written at a time.
const CONCURRENT_TENANTS: usize = 64;

#[derive(Clone)]
pub(crate) struct WriteService {
    pub(crate) receiver: Arc<Receiver>,
    /// In bytes.
    pub(crate) max_message: usize,
}

impl WriteService {
    /// Stores a `WriteRequest` or one of its `TimeSeriesTenantTuple`s. Their series have the same field number as in remote write 1.0.
    async fn store(&self, part: Bytes) -> Result<Outcome, Refusal> {
        let mut fields = Cursor::new(&part);
        let mut tenant = "";
        let mut has_series = false;
        while let Some(field) = fields.field()? {
            match field {
                (1, _) => has_series = true,
                (2, Field::Bytes(start, end)) => tenant = fields.text(start, end)?,
                _ => {}
            }
        }
        if !has_series {
            return Ok(Outcome::default());
        }
        let rules = &self.receiver.rules;
        let sender = Sender { tenant: rules.tenants.or_default(tenant)?, is_relabelled: true, ..Sender::default() };
        let decode = move |intake: &mut _| remote_write::decode(Version::V1, &part, intake);
        self.receiver.store(sender, rules.memory.request()?, decode).await
    }

    async fn write(&self, message: Bytes) -> Result<(), Refusal> {
        let mut memory = self.receiver.rules.memory.request()?;
        let mut fields = Cursor::new(&message);
        let mut parts = vec![message.clone()];
        memory.add(message.len())?;
        while let Some(field) = fields.field()? {
            if let (4, Field::Bytes(start, end)) = field {
                memory.add(2 * size_of::<Bytes>())?;
                parts.push(fields.bytes(start, end));
            }
        }
        let mut results = stream::iter(parts).map(|part| self.store(part)).buffer_unordered(CONCURRENT_TENANTS);
        let mut worst = None;
        while let Some(result) = results.next().await {
            let refusal = result
                .inspect_err(|refusal| self.receiver.note(refusal))
                .map_or_else(Some, |outcome| outcome.refusal());
            worst = worst.into_iter().chain(refusal).max_by_key(|refusal: &Refusal| refusal.status);
        }
        worst.map_or(Ok(()), Err)
    }
}

impl UnaryService<Bytes> for WriteService {
    type Response = ();
    type Future = BoxFuture<'static, Result<Response<()>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move { Ok(Response::new(this.write(request.into_inner()).await?)) })
    }
}

impl NamedService for WriteService {
    const NAME: &'static str = "thanos.WriteableStore";
}

impl tower::Service<http::Request<tonic::body::Body>> for WriteService {
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<tonic::body::Body>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move {
            if request.uri().path() != "/thanos.WriteableStore/RemoteWrite" {
                return Ok(Status::unimplemented("the only method is RemoteWrite").into_http());
            }
            Ok(Grpc::new(Undecoded).max_decoding_message_size(this.max_message).unary(this, request).await)
        })
    }
}

/// Returns the bytes of a request, and writes an empty response.
struct Undecoded;

impl Codec for Undecoded {
    type Encode = ();
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Undecoded {
    type Item = ();
    type Error = Status;

    fn encode(&mut self, (): (), _: &mut EncodeBuf<'_>) -> Result<(), Status> {
        Ok(())
    }
}

impl Decoder for Undecoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
