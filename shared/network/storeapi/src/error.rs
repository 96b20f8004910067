//! Errors of a store, used by both client and server.

use farview_model::ErrorKind;

/// The reason why a store could not answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    /// The kind of the error, which determines how callers react.
    pub kind: ErrorKind,
    /// A description with the location of the error.
    pub message: String,
    /// The flag that sets the limit that was reached, if the message is about a limit of this process.
    pub limit: Option<&'static str>,
    /// Whether another service failed that this store depends on. The store itself works, and clients must not consider
    /// it unhealthy.
    pub is_external: bool,
}

impl StoreError {
    /// Creates an error.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), limit: None, is_external: false }
    }

    /// Creates an error about the limit that `flag` sets. The message should name the flag and its value.
    pub fn limit(flag: &'static str, message: impl Into<String>) -> Self {
        Self { limit: Some(flag), ..Self::new(ErrorKind::LimitExceeded, message) }
    }

    /// Marks the error as a failure of another service.
    #[must_use]
    pub fn external(self) -> Self {
        Self { is_external: true, ..self }
    }

    /// Returns the kind of the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Adds `context`, such as the address of the store, before the message.
    #[must_use]
    pub fn within(self, context: impl std::fmt::Display) -> Self {
        Self { message: format!("{context}: {}", self.message), ..self }
    }
}

impl From<farview_model::BudgetExceeded> for StoreError {
    fn from(error: farview_model::BudgetExceeded) -> Self {
        Self::limit(error.name, error.to_string())
    }
}

impl From<crate::FrameError> for StoreError {
    fn from(error: crate::FrameError) -> Self {
        Self::new(ErrorKind::Corrupt, error.to_string())
    }
}
