//! Errors of local blocks.

use farview_model::{ErrorKind, Labels, TimeRange};
use farview_tsdb::{ChunkError, FormatError, index::IndexWriteError};
use std::io;
use std::path::{Path, PathBuf};

/// An error of a local block.
#[derive(Debug, thiserror::Error)]
pub enum LocalBlockError {
    /// The file cannot be read.
    #[error("cannot read {path}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file is corrupt.
    #[error("{path} is corrupt: {source}")]
    Format {
        /// The file.
        path: PathBuf,
        /// The corrupt part and its position.
        source: FormatError,
    },
    /// A chunk cannot be decoded.
    #[error("{path} is corrupt: chunk at byte {offset}: {source}")]
    Chunk {
        /// The segment.
        path: PathBuf,
        /// Position of the chunk in the segment.
        offset: u32,
        /// The reason.
        source: ChunkError,
    },
    /// The samples of a chunk cannot be read.
    #[error("a chunk of {labels} from {} to {}: {source}", range.mint, range.maxt)]
    Samples {
        /// The series.
        labels: Labels,
        /// The time of the chunk, ms.
        range: TimeRange,
        /// The reason.
        source: ChunkError,
    },
    /// The metadata of the block is not valid.
    #[error("{path}: invalid block: {reason}")]
    Meta {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The index cannot be written.
    #[error("cannot write {path}: {source}")]
    Write {
        /// The index.
        path: PathBuf,
        /// The reason.
        source: IndexWriteError,
    },
    /// Two blocks with the same external labels overlap in time and have different resolutions. A query over both would count samples
    /// twice.
    #[error(
        "{a} and {b} have the same external labels and overlap in time at different resolutions; query them separately"
    )]
    Resolutions {
        /// One block.
        a: PathBuf,
        /// The other.
        b: PathBuf,
    },
    /// A selector matches more series than the limit.
    #[error("a selector matches more than {limit} series (max_series); use a more specific selector")]
    TooManySeries {
        /// The limit.
        limit: usize,
    },
}

impl LocalBlockError {
    pub(crate) fn io(path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        |source| Self::Io { path, source }
    }

    pub(crate) fn format(path: &Path) -> impl FnOnce(FormatError) -> Self + use<> {
        let path = path.to_owned();
        |source| Self::Format { path, source }
    }

    /// Returns the kind of the error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound => ErrorKind::NotFound,
            Self::Write { source: IndexWriteError::Io(_), .. } | Self::Io { .. } => ErrorKind::Unavailable,
            Self::Write { .. } | Self::Resolutions { .. } => ErrorKind::Invalid,
            Self::TooManySeries { .. } => ErrorKind::LimitExceeded,
            Self::Format { .. } | Self::Chunk { .. } | Self::Samples { .. } | Self::Meta { .. } => ErrorKind::Corrupt,
        }
    }
}
