//! Metrics and spans for gRPC calls, with the metric names and labels of go-grpc-middleware, which Thanos uses.

mod body;
mod methods;

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::task::{Context, Poll};
use std::time::Instant;

use futures::FutureExt;
use futures::future::BoxFuture;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use tonic::Code;
use tonic::body::Body;
use tower::{Layer, Service};
use tracing::{Instrument, Span};

use crate::http::DURATION_BUCKETS;
use crate::requests::{Line, RequestLog};
use crate::spans;
use body::{CountedBody, Direction};
pub(crate) use methods::Method;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Handled {
    grpc_code: &'static str,
    grpc_method: Arc<str>,
    grpc_service: Arc<str>,
    grpc_type: &'static str,
}

type Total = Counter<u64, AtomicU64>;

/// Records metrics, spans and log lines for gRPC calls. Cheap to clone. Servers use it as a tower layer.
///
/// Calls to methods that are not in the given descriptors are counted as `unknown`, so that clients cannot create
/// arbitrary labels. On servers, a panic in a handler or its response stream is caught and returned as the status
/// `Internal` of that call.
#[derive(Debug, Clone)]
pub struct GrpcMetrics(Arc<Families>);

#[derive(Debug)]
struct Families {
    started: Family<Method, Total>,
    handled: Family<Handled, Total>,
    sent: Family<Method, Total>,
    received: Family<Method, Total>,
    handling: Family<Method, Histogram, fn() -> Histogram>,
    /// The number of caught panics; `None` for clients, which do not catch panics.
    recovered: Option<Total>,
    methods: HashMap<String, Method>,
    log: RequestLog,
}

impl GrpcMetrics {
    /// Registers `grpc_server_*` and `grpc_req_panics_recovered_total`. Calls are logged as configured in `log`.
    /// `descriptors` are encoded file descriptor sets.
    pub fn server(registry: &mut Registry, descriptors: &[&[u8]], log: RequestLog) -> Self {
        let recovered = Total::default();
        registry.register(
            "grpc_req_panics_recovered",
            "Total number of gRPC requests recovered from internal panic",
            recovered.clone(),
        );
        Self::register(registry, "server", descriptors, Some(recovered), log)
    }

    /// Registers `grpc_client_*`. `descriptors` are encoded file descriptor sets.
    pub fn client(registry: &mut Registry, descriptors: &[&[u8]]) -> Self {
        Self::register(registry, "client", descriptors, None, RequestLog::default())
    }

    fn register(
        registry: &mut Registry,
        side: &str,
        descriptors: &[&[u8]],
        recovered: Option<Total>,
        log: RequestLog,
    ) -> Self {
        let buckets: fn() -> Histogram = || Histogram::new(DURATION_BUCKETS);
        let this = Families {
            started: Family::default(),
            handled: Family::default(),
            sent: Family::default(),
            received: Family::default(),
            handling: Family::new_with_constructor(buckets),
            recovered,
            methods: methods::of(descriptors),
            log,
        };
        let name = |what: &str| format!("grpc_{side}_{what}");
        let on = if side == "server" { "on the server" } else { "on the client" };
        registry.register(name("started"), format!("Total number of RPCs started {on}"), this.started.clone());
        registry.register(
            name("handled"),
            format!("Total number of RPCs completed {on}, regardless of success or failure"),
            this.handled.clone(),
        );
        registry.register(name("msg_sent"), format!("Total number of gRPC messages sent {on}"), this.sent.clone());
        registry.register(
            name("msg_received"),
            format!("Total number of gRPC messages received {on}"),
            this.received.clone(),
        );
        registry.register(
            name("handling_seconds"),
            format!("Histogram of response latency (seconds) of RPCs handled {on}, including the whole stream"),
            this.handling.clone(),
        );
        // Initialises the counters with zero. Otherwise `rate()` would miss the first error, because the series would start with the value 1.
        for method in this.methods.values() {
            this.started.get_or_create_owned(method);
            this.handled.get_or_create_owned(&handled(method, "OK"));
        }
        Self(Arc::new(this))
    }
}

fn handled(method: &Method, grpc_code: &'static str) -> Handled {
    let Method { grpc_method, grpc_service, grpc_type } = method.clone();
    Handled { grpc_code, grpc_method, grpc_service, grpc_type }
}

impl GrpcMetrics {
    /// Wraps the channel of a client to the server at `address`.
    pub fn measure<S>(&self, inner: S, address: &str) -> GrpcMetricsService<S> {
        GrpcMetricsService { address: address.into(), ..self.layer(inner) }
    }
}

impl<S> Layer<S> for GrpcMetrics {
    type Service = GrpcMetricsService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        GrpcMetricsService { inner, families: Arc::clone(&self.0), address: Arc::default() }
    }
}

/// A service that records metrics for its calls.
#[derive(Debug, Clone)]
pub struct GrpcMetricsService<S> {
    inner: S,
    families: Arc<Families>,
    /// The address of the server, for clients.
    address: Arc<str>,
}

impl<S> Service<http::Request<Body>> for GrpcMetricsService<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Self::Response, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let path = request.uri().path().to_owned();
        let span = match self.families.recovered {
            Some(_) => spans::incoming_call(&path, request.headers()),
            None => spans::outgoing_call(&path, &self.address, request.headers_mut()),
        };
        let mut call = Call::start(&self.families, &path, span.clone());
        let (out, back) = match call.families.recovered {
            Some(_) => (Direction::Received, Direction::Sent),
            None => (Direction::Sent, Direction::Received),
        };
        let counter = call.messages(out);
        let request = request.map(|body| Body::new(CountedBody::request(body, counter)));
        let response = AssertUnwindSafe(span.in_scope(|| self.inner.call(request)).instrument(span));
        Box::pin(async move {
            let response = match call.families.recovered.clone() {
                None => response.0.await,
                Some(recovered) => match response.catch_unwind().await {
                    Ok(response) => response,
                    Err(_) => {
                        recovered.inc();
                        Ok(tonic::Status::internal("internal error: the handler of this call panicked").into_http())
                    }
                },
            };
            match response {
                Ok(response) => {
                    call.status_in(response.headers());
                    let counter = call.messages(back);
                    Ok(response.map(|body| Body::new(CountedBody::response(body, counter, call))))
                }
                Err(e) => {
                    call.set_code(Code::Unavailable);
                    Err(e)
                }
            }
        })
    }
}

/// The state of a call in progress. It is recorded when dropped: after the last message, or when the client has cancelled the call.
#[derive(Debug)]
struct Call {
    families: Arc<Families>,
    method: Method,
    start: Instant,
    /// `Cancelled` until the status is known.
    code: Code,
    line: Option<Line>,
    span: Span,
}

impl Call {
    fn start(families: &Arc<Families>, path: &str, span: Span) -> Self {
        let method = families.methods.get(path).cloned().unwrap_or_else(Method::unknown);
        families.started.get_or_create(&method).inc();
        let line = families.log.grpc(path);
        Self { families: Arc::clone(families), method, start: Instant::now(), code: Code::Cancelled, line, span }
    }

    fn messages(&self, direction: Direction) -> Total {
        let family = match direction {
            Direction::Sent => &self.families.sent,
            Direction::Received => &self.families.received,
        };
        family.get_or_create_owned(&self.method)
    }

    fn set_code(&mut self, code: Code) {
        self.code = code;
    }

    /// Reads the status from trailers, or from the headers if the response has no body.
    fn status_in(&mut self, headers: &http::HeaderMap) {
        if let Some(status) = headers.get(tonic::Status::GRPC_STATUS) {
            self.code = Code::from_bytes(status.as_bytes());
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let took = self.start.elapsed();
        self.span.record("rpc.grpc.status_code", self.code as i32);
        if !matches!(self.code, Code::Ok | Code::Cancelled) {
            self.span.record("otel.status_code", "ERROR");
        }
        self.families.handled.get_or_create(&handled(&self.method, code_name(self.code))).inc();
        self.families.handling.get_or_create(&self.method).observe(took.as_secs_f64());
        if let Some(line) = &self.line {
            line.grpc_ended(self.code, code_name(self.code), took);
        }
    }
}

/// Returns the name of a code in Go's `codes` package.
fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "Canceled",
        Code::Unknown => "Unknown",
        Code::InvalidArgument => "InvalidArgument",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "OutOfRange",
        Code::Unimplemented => "Unimplemented",
        Code::Internal => "Internal",
        Code::Unavailable => "Unavailable",
        Code::DataLoss => "DataLoss",
        Code::Unauthenticated => "Unauthenticated",
    }
}

#[cfg(test)]
mod tests;
