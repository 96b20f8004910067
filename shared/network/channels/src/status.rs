//! Classifies failed calls: converts transport errors to statuses, and determines from a status whether the call can be repeated.

use std::error::Error as StdError;
use std::fmt;
use std::sync::Arc;

use tonic::{Code, Status};

use crate::Failure;

/// The connection to an endpoint failed, rather than the endpoint itself. This is the source of every status created by this crate.
#[derive(Debug, thiserror::Error)]
#[error("{whom}: {problem}")]
pub struct TransportError {
    /// The address of the endpoint.
    pub whom: String,
    /// The error with its causes.
    pub problem: String,
    /// Whether the request certainly did not reach the endpoint.
    pub unsent: bool,
}

impl TransportError {
    /// Converts the error to a status with the code Unavailable. tonic itself would use Unknown for a stream that ends because its server died.
    pub(crate) fn into_status(self) -> Status {
        let mut status = Status::unavailable(self.to_string());
        status.set_source(Arc::new(self));
        status
    }
}

/// The consequence of a status for repeating the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransportStatus {
    /// The request did not reach the endpoint. It can be sent again to any endpoint.
    Unsent,
    /// The connection broke during the call. Calls that only read data can be repeated.
    Broken,
    /// The endpoint answered that it is unavailable. Another replica may be available.
    Unavailable,
    /// The endpoint answered. Repeating the call would give the same result.
    Answered,
}

impl TransportStatus {
    /// Classifies a status returned by a [`crate::Channel`].
    pub fn of(status: &Status) -> Self {
        let mut cause: Option<&(dyn StdError + 'static)> = status.source();
        while let Some(error) = cause {
            if let Some(transport) = error.downcast_ref::<TransportError>() {
                return if transport.unsent { Self::Unsent } else { Self::Broken };
            }
            cause = error.source();
        }
        match status.code() {
            // `Unknown` means that another service failed that the endpoint depends on. A replica may still answer.
            Code::Unavailable | Code::Unknown => Self::Unavailable,
            _ => Self::Answered,
        }
    }

    /// Returns whether the connection failed rather than the endpoint.
    pub fn is_transport(self) -> bool {
        matches!(self, Self::Unsent | Self::Broken)
    }

    /// Returns the failure of the endpoint that a status code indicates, or `None` if it indicates that the endpoint works.
    pub(crate) fn evidence(code: Code) -> Option<Failure> {
        (code == Code::Unavailable).then_some(Failure::Answered)
    }
}

impl fmt::Display for TransportStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unsent => "not sent",
            Self::Broken => "connection broken",
            Self::Unavailable => "not available",
            Self::Answered => "answered",
        })
    }
}
