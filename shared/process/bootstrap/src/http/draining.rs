//! Tells clients not to reuse their connections while the service shuts down. A request on a kept connection is lost if
//! the server closes the connection at the same moment.

use axum::extract::State;
use axum::http::{HeaderValue, Version, header};
use axum::response::Response;
use farview_telemetry::Readiness;

/// Adds `Connection: close` during the shutdown. HTTP/2 has GOAWAY frames instead.
pub(super) async fn close(State(readiness): State<Readiness>, version: Version, mut response: Response) -> Response {
    if version < Version::HTTP_2 && readiness.is_shutting_down() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}
