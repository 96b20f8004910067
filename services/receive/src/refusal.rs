//! The reasons for not storing samples.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use tonic::{Code, Status};

/// The reason why a request, or a part of it, is not stored. Senders repeat requests with the status 503, and drop most others.
#[derive(Debug, Clone)]
pub(crate) struct Refusal {
    pub(crate) status: StatusCode,
    pub(crate) text: String,
}

impl Refusal {
    pub(crate) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: text.into() }
    }

    pub(crate) fn invalid(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    pub(crate) fn unsupported(header: &str, found: &str, expected: &str) -> Self {
        Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, format!("unsupported {header} {found:?}, expected {expected}"))
    }

    pub(crate) fn too_large(text: String) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, text)
    }

    pub(crate) fn unavailable(text: impl ToString) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, text.to_string())
    }
}

impl From<farview_storeapi::FrameError> for Refusal {
    fn from(error: farview_storeapi::FrameError) -> Self {
        Self::invalid(format!("invalid remote write message at byte {}: {}", error.offset, error.reason))
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let may_retry = [StatusCode::SERVICE_UNAVAILABLE, StatusCode::TOO_MANY_REQUESTS].contains(&self.status);
        (self.status, may_retry.then_some([(header::RETRY_AFTER, "2")]), self.text + "\n").into_response()
    }
}

/// A router of Thanos takes only `AlreadyExists` as final, and answers it with 409. Most other codes become 500, which its sender repeats
/// for ever.
impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        let code = match refusal.status {
            StatusCode::SERVICE_UNAVAILABLE => Code::Unavailable,
            _ => Code::AlreadyExists,
        };
        Self::new(code, refusal.text)
    }
}
