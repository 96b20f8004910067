//! Spans for requests, which are propagated to all calls made on behalf of them.
//!
//! They are `tracing` spans with a separate target. They are only created if `--tracing.config` is set, and their
//! fields are not added to log lines. The parent span is propagated with the `traceparent` header (W3C Trace Context).

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::middleware::Next;
use axum::response::Response;
use opentelemetry::Context;
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator};
use opentelemetry::trace::TraceContextExt;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing::{Instrument, Span, field};
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// The target of exported spans: `info_span!(target: spans::TARGET, …)`.
pub const TARGET: &str = "spans";

/// Requests with this header are always traced, regardless of the sampler.
const FORCE: HeaderName = HeaderName::from_static("x-thanos-force-tracing");
/// Response header with the trace ID.
const TRACE_ID: HeaderName = HeaderName::from_static("x-thanos-trace-id");

/// Marks the context of a trace that was requested with the header.
#[derive(Debug)]
pub(crate) struct Forced;

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).and_then(|value| value.to_str().ok())
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(HeaderName::as_str).collect()
    }
}

struct HeadersMut<'a>(&'a mut HeaderMap);

impl Injector for HeadersMut<'_> {
    fn set(&mut self, key: &str, value: String) {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(key), HeaderValue::try_from(value)) {
            self.0.insert(name, value);
        }
    }
}

/// Sets the parent of a span to the span of the caller, if the headers contain one.
fn set_parent_from(span: &Span, headers: &HeaderMap) {
    if span.is_disabled() {
        return;
    }
    let mut parent = TraceContextPropagator::new().extract_with_context(&Context::new(), &Headers(headers));
    if headers.contains_key(FORCE) {
        parent = parent.with_value(Forced);
    }
    let _ = span.set_parent(parent);
}

/// Adds the span to the headers of an outgoing request. Without an active span, no header is added.
pub fn add_to_headers(span: &Span, headers: &mut HeaderMap) {
    if !span.is_disabled() {
        TraceContextPropagator::new().inject_context(&span.context(), &mut HeadersMut(headers));
    }
}

/// Returns the trace ID of a span, if the trace is exported.
fn trace_id(span: &Span) -> Option<String> {
    if span.is_disabled() {
        return None;
    }
    let context = span.context();
    let span = context.span().span_context().clone();
    (span.is_valid() && span.is_sampled()).then(|| span.trace_id().to_string())
}

/// Handles a request within a new span, and adds the trace ID to the response.
pub(crate) async fn trace_request(handler: &'static str, request: Request, next: Next) -> Response {
    let span = tracing::info_span!(
        target: TARGET,
        "request",
        otel.name = format!("{} {handler}", request.method()),
        otel.kind = "server",
        otel.status_code = field::Empty,
        http.request.method = %request.method(),
        url.path = request.uri().path(),
        http.response.status_code = field::Empty,
    );
    set_parent_from(&span, request.headers());
    let id = trace_id(&span).and_then(|id| HeaderValue::try_from(id).ok());
    let mut response = next.run(request).instrument(span.clone()).await;
    let status = response.status();
    span.record("http.response.status_code", status.as_u16());
    if status.is_server_error() {
        span.record("otel.status_code", "ERROR");
    }
    if let Some(id) = id {
        response.headers_mut().insert(TRACE_ID, id);
    }
    response
}

/// Returns whether a call is made regularly in the background. Such calls do not start a trace.
fn is_probe(path: &str) -> bool {
    ["/thanos.info.Info/", "/grpc.health.", "/grpc.reflection."].iter().any(|service| path.starts_with(service))
}

/// Creates the span of an incoming call.
pub(crate) fn incoming_call(path: &str, headers: &HeaderMap) -> Span {
    if is_probe(path) {
        return Span::none();
    }
    let span = grpc(path, "server", "");
    set_parent_from(&span, headers);
    span
}

/// Creates the span of an outgoing call to `address` within the current request, and adds it to the headers. Calls
/// outside of a request have no span.
pub(crate) fn outgoing_call(path: &str, address: &str, headers: &mut HeaderMap) -> Span {
    if Span::current().is_disabled() {
        return Span::none();
    }
    let span = grpc(path, "client", address);
    add_to_headers(&span, headers);
    span
}

fn grpc(path: &str, kind: &str, address: &str) -> Span {
    tracing::info_span!(
        target: TARGET,
        "call",
        otel.name = path.trim_start_matches('/'),
        otel.kind = kind,
        otel.status_code = field::Empty,
        rpc.system = "grpc",
        rpc.grpc.status_code = field::Empty,
        server.address = (!address.is_empty()).then_some(address),
    )
}
