//! Tells clients not to reuse their connections while the service is not ready.
//!
//! A load balancer only stops new connections. During a shutdown, a request on a kept connection is also lost if the server closes the
//! connection at the same moment.

use axum::extract::State;
use axum::http::{HeaderValue, Version, header};
use axum::response::Response;
use farview_facts::ruler::READY_HEADER;
use farview_telemetry::Readiness;

/// Adds `Connection: close`, and a header for clients that choose among several services themselves. With HTTP/2, the connection sends GOAWAY
/// when it sees that header.
pub(super) async fn close(State(readiness): State<Readiness>, version: Version, mut response: Response) -> Response {
    if !readiness.is_ready() {
        response.headers_mut().insert(READY_HEADER, HeaderValue::from_static("false"));
        if version < Version::HTTP_2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
    response
}
