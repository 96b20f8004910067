//! Errors of a journal.

use farview_model::ErrorKind;

/// An error of a journal.
#[derive(Debug, Clone, thiserror::Error)]
pub enum JournalError {
    /// A request to the bucket failed.
    #[error(transparent)]
    Bucket(#[from] farview_objstore::BucketError),
    /// The bucket or a member cannot do the work at present.
    #[error("{0}")]
    Unavailable(String),
    /// An object of the journal is missing or malformed.
    #[error("the object {key} of the journal cannot be read: {reason}")]
    Damaged {
        /// The key within the folder of the journal.
        key: String,
        /// The reason.
        reason: String,
    },
    /// Records in memory or from another member are malformed.
    #[error(transparent)]
    Records(#[from] farview_head::RecordError),
    /// A block cannot be written or uploaded.
    #[error("cannot write a block: {0}")]
    Block(String),
}

impl JournalError {
    /// Returns the kind of the error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Bucket(error) => error.kind(),
            Self::Unavailable(_) | Self::Block(_) => ErrorKind::Unavailable,
            Self::Damaged { .. } | Self::Records(_) => ErrorKind::Corrupt,
        }
    }
}

impl From<JournalError> for farview_storeapi::StoreError {
    fn from(error: JournalError) -> Self {
        Self::new(error.kind(), error.to_string()).external()
    }
}

pub(crate) type Result<T, E = JournalError> = std::result::Result<T, E>;
