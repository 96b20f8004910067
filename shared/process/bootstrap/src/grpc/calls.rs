//! A middleware that counts the calls of each connection. On connections beyond the limit, only health checks are answered.

use std::pin::Pin;
use std::task::{Context, Poll};

use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};

use super::incoming::Caller;
use crate::connections::Holding;

const HEALTH: &str = "/grpc.health.v1.Health/";

/// The layer that adds [`Calls`] to a service.
#[derive(Debug, Clone)]
pub(super) struct CountCalls;

/// Counts the calls in progress for each connection.
#[derive(Debug, Clone)]
pub(super) struct Calls<S>(S);

impl<S> Layer<S> for CountCalls {
    type Service = Calls<S>;

    fn layer(&self, inner: S) -> Calls<S> {
        Calls(inner)
    }
}

impl<S> Service<http::Request<Body>> for Calls<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let Some(caller) = request.extensions().get::<Caller>().cloned() else {
            return Box::pin(self.0.call(request));
        };
        if let Some(limit) = caller.max_connections.filter(|_| !request.uri().path().starts_with(HEALTH)) {
            let text =
                format!("all {limit} connections are busy (--grpc-server-max-connections={limit}); try again later");
            return Box::pin(async { Ok(Status::unavailable(text).into_http()) });
        }
        let in_flight = caller.usage.begin();
        let answer = self.0.call(request);
        Box::pin(async move { Ok(answer.await?.map(|body| Body::new(Holding::new(body, in_flight)))) })
    }
}
