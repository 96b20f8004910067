//! The mapping between kinds of errors and gRPC codes.

use crate::StoreError;
use farview_model::ErrorKind;
use farview_model::error::append_causes;
use tonic::{Code, Status};

/// [`StoreError::limit`] of an error about a message that is longer than [`CallOptions::max_message_bytes`](crate::CallOptions::max_message_bytes).
pub const MESSAGE_SIZE: &str = "max_message_bytes";

/// Returns the gRPC code for a kind of error.
pub const fn code(kind: ErrorKind) -> Code {
    match kind {
        ErrorKind::Invalid => Code::InvalidArgument,
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::LimitExceeded => Code::ResourceExhausted,
        ErrorKind::Unavailable => Code::Unavailable,
        ErrorKind::Timeout => Code::DeadlineExceeded,
        ErrorKind::Cancelled => Code::Cancelled,
        ErrorKind::Corrupt => Code::DataLoss,
        ErrorKind::Execution => Code::Aborted,
        ErrorKind::Internal => Code::Internal,
    }
}

/// Returns the kind of error for a gRPC code.
pub const fn kind(code: Code) -> ErrorKind {
    match code {
        Code::InvalidArgument | Code::FailedPrecondition | Code::Unimplemented => ErrorKind::Invalid,
        Code::NotFound => ErrorKind::NotFound,
        // tonic uses OutOfRange for messages that are too large.
        Code::ResourceExhausted | Code::OutOfRange => ErrorKind::LimitExceeded,
        Code::DeadlineExceeded => ErrorKind::Timeout,
        Code::Cancelled => ErrorKind::Cancelled,
        Code::DataLoss => ErrorKind::Corrupt,
        Code::Aborted | Code::AlreadyExists => ErrorKind::Execution,
        // A call that ends because the server died is reported as Unknown with a transport error as its source.
        Code::Ok | Code::Unknown | Code::Unavailable | Code::PermissionDenied | Code::Unauthenticated => {
            ErrorKind::Unavailable
        }
        Code::Internal => ErrorKind::Internal,
    }
}

impl From<StoreError> for Status {
    fn from(error: StoreError) -> Self {
        // Clients stop using an endpoint that often returns `Unavailable`. They read `Unknown` as the same kind of error.
        let code = match code(error.kind) {
            Code::Unavailable if error.is_external => Code::Unknown,
            code => code,
        };
        Self::new(code, error.message)
    }
}

impl From<Status> for StoreError {
    /// Adds the causes of the error to the message, because the message of tonic is only "transport error".
    fn from(status: Status) -> Self {
        let mut text = status.message().to_owned();
        append_causes(&mut text, &status);
        if text.is_empty() {
            text = format!("gRPC status {:?} without a message", status.code());
        }
        // tonic reports messages that are longer than `CallOptions::max_message_bytes` in this way.
        let limit = (status.code() == Code::OutOfRange).then_some(MESSAGE_SIZE);
        Self { limit, ..Self::new(kind(status.code()), text) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_kind_can_be_restored_from_its_code() {
        for k in [
            ErrorKind::Invalid,
            ErrorKind::NotFound,
            ErrorKind::LimitExceeded,
            ErrorKind::Unavailable,
            ErrorKind::Timeout,
            ErrorKind::Cancelled,
            ErrorKind::Corrupt,
            ErrorKind::Execution,
            ErrorKind::Internal,
        ] {
            assert_eq!(kind(code(k)), k);
            let external = StoreError::new(k, "x").external();
            assert_eq!(StoreError::from(Status::from(external)).kind, k);
        }
        let external = StoreError::new(ErrorKind::Unavailable, "x").external();
        assert_eq!(Status::from(external).code(), Code::Unknown, "the endpoint itself is available");
    }
}
