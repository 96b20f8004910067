//! gRPC services with a single method whose response is JSON in a `google.protobuf.StringValue`.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use prost::Message;
use serde::Serialize;
use tonic::body::Body;
use tonic::server::{NamedService, UnaryService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

/// Maximum size of a response, in bytes. The largest ones have the unstored results of rules.
const MAX_ANSWER_BYTES: usize = 32 << 20;

/// A method with a JSON response.
#[async_trait::async_trait]
pub trait JsonMethod: Clone + Send + Sync + 'static {
    /// The name of the service.
    const SERVICE: &'static str;
    /// The path of the method.
    const PATH: &'static str;
    /// Maximum size of a request, in bytes.
    const MAX_REQUEST_BYTES: usize = 4 << 20;
    /// The request.
    type Request: Message + Default + 'static;
    /// The response.
    type Response: Serialize;

    /// Answers a request.
    async fn call(&self, request: Self::Request) -> Result<Self::Response, Status>;
}

/// Serves a [`JsonMethod`].
#[derive(Debug, Clone)]
pub struct JsonServer<M>(pub M);

impl<M: JsonMethod> NamedService for JsonServer<M> {
    const NAME: &'static str = M::SERVICE;
}

impl<M: JsonMethod> tower::Service<http::Request<Body>> for JsonServer<M> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let method = Unary(self.0.clone());
        Box::pin(async move {
            if request.uri().path() != M::PATH {
                return Ok(Status::unimplemented(format!("the only method is {}", M::PATH)).into_http());
            }
            Ok(tonic::server::Grpc::new(ProstCodec::<String, M::Request>::default())
                .max_decoding_message_size(M::MAX_REQUEST_BYTES)
                .unary(method, request)
                .await)
        })
    }
}

/// Calls the [`JsonMethod`] at `path`, over a channel that is always ready.
///
/// # Errors
/// If the call fails, or its response is invalid.
pub async fn call_json<C, R>(channel: C, path: &'static str, request: impl Message + 'static) -> Result<R, Status>
where
    C: tonic::client::GrpcService<Body>,
    C::ResponseBody: Send + 'static,
    <C::ResponseBody as tonic::codegen::Body>::Error: Into<tonic::codegen::StdError>,
    R: serde::de::DeserializeOwned,
{
    let path = http::uri::PathAndQuery::from_static(path);
    let answer = tonic::client::Grpc::new(channel)
        .max_decoding_message_size(MAX_ANSWER_BYTES)
        .unary(Request::new(request), path, ProstCodec::<_, String>::default())
        .await?;
    serde_json::from_str(answer.get_ref()).map_err(|error| Status::internal(error.to_string()))
}

struct Unary<M>(M);

impl<M: JsonMethod> UnaryService<M::Request> for Unary<M> {
    type Response = String;
    type Future = BoxFuture<'static, Result<Response<String>, Status>>;

    fn call(&mut self, request: Request<M::Request>) -> Self::Future {
        let method = self.0.clone();
        Box::pin(async move {
            let json = serde_json::to_string(&method.call(request.into_inner()).await?);
            json.map(Response::new).map_err(|error| Status::internal(error.to_string()))
        })
    }
}
