//! Errors of compaction.

use farview_block::BlockId;
use farview_model::ErrorKind;
use farview_objstore::BucketError;
use farview_tsdb::index::IndexWriteError;
use std::io;
use std::path::PathBuf;

/// An error while compacting or downsampling. The files of the result that were already uploaded are not usable.
#[derive(Debug, thiserror::Error)]
pub enum CompactionError {
    /// An input block is corrupt.
    #[error("block {block} is corrupt: {file}: {reason}")]
    Corrupt {
        /// The input.
        block: BlockId,
        /// The corrupt file.
        file: String,
        /// Position and description of the fault.
        reason: String,
    },
    /// An input block has a format that is not supported.
    #[error("block {block} cannot be compacted: {reason}")]
    Unsupported {
        /// The input.
        block: BlockId,
        /// The reason.
        reason: String,
    },
    /// Downsampled chunks of two inputs cover the same time.
    #[error("blocks {first} and {second} have different downsampled chunks for the same time, which cannot be merged")]
    Overlap {
        /// One input.
        first: BlockId,
        /// The other input.
        second: BlockId,
    },
    /// An input cannot be read.
    #[error("cannot read block {block}: {source}")]
    Read {
        /// The input.
        block: BlockId,
        /// The error of the bucket.
        source: BucketError,
    },
    /// The result cannot be written.
    #[error("cannot write the result: {0}")]
    Write(#[source] BucketError),
    /// A local file cannot be written or read.
    #[error("{path}: {source}")]
    Spill {
        /// The folder.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The memory limit is too low for the buffers of the job.
    #[error("the job needs {needed} bytes of memory, more than the limit of {limit}")]
    Memory {
        /// Required memory in bytes.
        needed: u64,
        /// Maximum memory in bytes.
        limit: u64,
    },
    /// The result exceeds a limit of the format.
    #[error("{what} would need {needed} bytes, more than the limit of {limit}")]
    TooLarge {
        /// The limited resource.
        what: &'static str,
        /// Required size in bytes.
        needed: u64,
        /// Maximum size in bytes.
        limit: u64,
    },
    /// The arguments are invalid.
    #[error("{0}")]
    Invalid(String),
    /// The job was cancelled.
    #[error("the compaction was stopped")]
    Stopped,
    /// A bug.
    #[error("compaction failed: {0}")]
    Internal(String),
}

impl CompactionError {
    /// Returns the input block that caused the error, if any.
    pub fn block(&self) -> Option<BlockId> {
        match self {
            Self::Corrupt { block, .. } | Self::Unsupported { block, .. } | Self::Read { block, .. } => Some(*block),
            Self::Overlap { first, .. } => Some(*first),
            _ => None,
        }
    }

    /// Classifies the error. A retry can help with [`ErrorKind::Unavailable`]. [`ErrorKind::NotFound`] means that an input was deleted.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Corrupt { .. } => ErrorKind::Corrupt,
            Self::Unsupported { .. } | Self::Overlap { .. } | Self::Invalid(_) => ErrorKind::Invalid,
            Self::Read { source, .. } | Self::Write(source) => source.kind(),
            Self::Spill { .. } => ErrorKind::Unavailable,
            Self::Memory { .. } | Self::TooLarge { .. } => ErrorKind::LimitExceeded,
            Self::Stopped => ErrorKind::Cancelled,
            Self::Internal(_) => ErrorKind::Internal,
        }
    }
}

impl From<IndexWriteError> for CompactionError {
    fn from(error: IndexWriteError) -> Self {
        match error {
            IndexWriteError::Io(error) => error.into(),
            // The format has a limit of 4 GiB for each part but the series.
            IndexWriteError::TooLarge(what) => Self::TooLarge { what, needed: 1 << 32, limit: u64::from(u32::MAX) },
            other => Self::Internal(other.to_string()),
        }
    }
}

impl From<io::Error> for CompactionError {
    /// The files of the result are written to channels, which fail only if the receiver is gone. Errors of temporary files are unwrapped.
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::Stopped,
            _ => error.downcast().unwrap_or_else(|error| Self::Internal(error.to_string())),
        }
    }
}
