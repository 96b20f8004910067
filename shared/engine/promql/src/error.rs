//! The errors of queries and of the source of their data.

#[cfg(doc)]
use crate::options::EngineOptions;
use crate::parse_error::ParseError;
use farview_model::{BudgetExceeded, ErrorKind};

/// The reason why a query failed.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Error {
    /// The query cannot be parsed.
    #[error("invalid parameter \"query\": {0}")]
    Parse(ParseError),
    /// The query cannot be evaluated in this way, or its parameters are invalid.
    #[error("invalid parameter \"query\": {0}")]
    Invalid(String),
    /// The query fails for the selected data.
    #[error("{0}")]
    Execution(String),
    /// The query needs more memory than its budget has.
    #[error(transparent)]
    Memory(BudgetExceeded),
    /// The query exceeds [`EngineOptions::max_samples`].
    #[error("query processing would load too many samples into memory in query execution")]
    TooManySamples,
    /// The operating system does not allow another thread.
    #[error("cannot start a thread for the query: {0}")]
    Thread(String),
    /// The query reached its deadline.
    #[error("query timed out in expression evaluation")]
    Timeout,
    /// The query was cancelled.
    #[error("query was canceled in expression evaluation")]
    Cancelled,
    /// The source of series failed.
    #[error("expanding series: {0}")]
    Source(SourceError),
}

impl Error {
    /// Returns the kind of error, which tells the caller how to react.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Parse(_) | Self::Invalid(_) => ErrorKind::Invalid,
            Self::Execution(_) => ErrorKind::Execution,
            Self::Memory(_) | Self::TooManySamples | Self::Thread(_) => ErrorKind::LimitExceeded,
            Self::Timeout => ErrorKind::Timeout,
            Self::Cancelled => ErrorKind::Cancelled,
            Self::Source(error) => error.kind,
        }
    }
}

impl From<SourceError> for Error {
    fn from(error: SourceError) -> Self {
        Self::Source(error)
    }
}

impl From<BudgetExceeded> for Error {
    fn from(error: BudgetExceeded) -> Self {
        Self::Memory(error)
    }
}

/// The reason why a source failed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct SourceError {
    /// The kind of error, which tells the caller how to react.
    pub kind: ErrorKind,
    /// Description of the error.
    pub message: String,
    /// Name of the limit that was reached, if the error is about a limit: the flag that sets it.
    pub limit: Option<&'static str>,
}

impl SourceError {
    /// Creates an error that is not about a limit.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), limit: None }
    }
}

impl PartialEq for SourceError {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind && self.message == other.message
    }
}
