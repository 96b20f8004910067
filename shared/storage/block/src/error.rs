//! Errors of operations on blocks.

use crate::BlockId;
use farview_localblock::LocalBlockError;
use farview_model::ErrorKind;
use farview_objstore::BucketError;
use std::path::{Path, PathBuf};

/// An error of an operation on a block.
#[derive(Debug, thiserror::Error)]
pub enum BlockError {
    /// A request to the bucket failed.
    #[error(transparent)]
    Bucket(#[from] BucketError),
    /// A local file cannot be read or written.
    #[error("{path}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// A block or its metadata is not valid.
    #[error("{place}: invalid block: {reason}")]
    Meta {
        /// The file, object or block.
        place: String,
        /// The reason.
        reason: String,
    },
    /// A local file is corrupt.
    #[error("{path} is corrupt: {reason}")]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The position and the reason.
        reason: String,
    },
    /// The content of a block is wrong.
    #[error("{0}")]
    Content(String),
    /// A block in a local folder cannot be read or written.
    #[error(transparent)]
    Local(LocalBlockError),
    /// The bucket has metadata of the block, but it could not be read this time.
    #[error("the metadata of block {id} in the bucket cannot be read: {reason}")]
    Unread {
        /// The block.
        id: BlockId,
        /// The reason.
        reason: String,
    },
    /// The block already exists in the bucket and is not overwritten.
    #[error("block {0} already exists in the bucket")]
    Exists(BlockId),
    /// A block must not be uploaded.
    #[error("{0}")]
    LeftOut(crate::LeftOut),
    /// A file was deleted from the bucket during the upload.
    #[error("{file} of block {block} was deleted during the upload")]
    Vanished {
        /// The block.
        block: BlockId,
        /// The path of the file in the block.
        file: String,
    },
}

impl BlockError {
    pub(crate) fn io(path: &Path) -> impl FnOnce(std::io::Error) -> Self + use<> {
        let path = path.to_owned();
        |source| Self::Io { path, source }
    }

    /// Returns the kind of the error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Bucket(error) => error.kind(),
            Self::Io { source, .. } if source.kind() == std::io::ErrorKind::NotFound => ErrorKind::NotFound,
            Self::Io { .. } | Self::Unread { .. } => ErrorKind::Unavailable,
            Self::Meta { .. } | Self::Corrupt { .. } | Self::Content(_) => ErrorKind::Corrupt,
            Self::Local(error) => error.kind(),
            Self::Exists(_) | Self::LeftOut(_) => ErrorKind::Invalid,
            Self::Vanished { .. } => ErrorKind::Unavailable,
        }
    }
}

impl From<LocalBlockError> for BlockError {
    fn from(error: LocalBlockError) -> Self {
        match error {
            LocalBlockError::Meta { path, reason } => Self::Meta { place: path.display().to_string(), reason },
            error => Self::Local(error),
        }
    }
}
