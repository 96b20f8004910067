//! Errors of operations on buckets.

use farview_model::ErrorKind;

/// An error of an operation on a bucket.
#[derive(Debug, Clone, thiserror::Error)]
pub enum BucketError {
    /// The object does not exist.
    #[error("{bucket}: {key} does not exist")]
    NotFound {
        /// The bucket.
        bucket: String,
        /// The object.
        key: String,
    },
    /// Access was denied: the credentials are missing or wrong, or the policy of the bucket does not allow the operation.
    #[error(
        "bucket {bucket} denied access: cannot {operation} {}: check the credentials in the configuration and the policy \
         of the bucket: {reason}",
        if key.is_empty() { "objects" } else { key.as_str() }
    )]
    Refused {
        /// The bucket.
        bucket: String,
        /// The operation.
        operation: &'static str,
        /// The object; empty for the whole bucket.
        key: String,
        /// The response of the bucket.
        reason: String,
    },
    /// The bucket cannot be reached or returned an invalid response.
    #[error("{bucket}: {operation} {}: {reason}", if key.is_empty() { "objects" } else { key.as_str() })]
    Failed {
        /// The bucket.
        bucket: String,
        /// The operation.
        operation: &'static str,
        /// The object; empty for the whole bucket.
        key: String,
        /// The reason.
        reason: String,
    },
    /// A listing contains a key that Farview cannot represent: one with an empty part (`a//b`) or a control character.
    #[error("{bucket}: cannot list {folder:?} completely: {reason}")]
    ForeignKey {
        /// The bucket.
        bucket: String,
        /// The listed folder; empty for the whole bucket.
        folder: String,
        /// The key.
        reason: String,
    },
    /// The response had the wrong length, even after retries.
    #[error("{bucket}: {key}: received {got} bytes, expected {wanted}")]
    Length {
        /// The bucket.
        bucket: String,
        /// The object.
        key: String,
        /// Expected number of bytes.
        wanted: u64,
        /// Received number of bytes.
        got: u64,
    },
    /// The object exceeds the size limit for its kind.
    #[error("{bucket}: {key}: size of {size} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// The bucket.
        bucket: String,
        /// The object.
        key: String,
        /// Its size in bytes.
        size: u64,
        /// The limit in bytes.
        limit: u64,
    },
}

impl BucketError {
    /// Returns the kind of the error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotFound { .. } => ErrorKind::NotFound,
            Self::Refused { .. } | Self::Failed { .. } | Self::ForeignKey { .. } => ErrorKind::Unavailable,
            Self::Length { .. } => ErrorKind::Corrupt,
            Self::TooLarge { .. } => ErrorKind::LimitExceeded,
        }
    }

    /// Returns whether the object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::NotFound { .. })
    }
}
