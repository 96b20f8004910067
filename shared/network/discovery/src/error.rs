//! Errors in targets and configuration files.

use std::path::PathBuf;

/// A target or file that cannot be used. DNS failures are not errors of this type, see [`crate::Answer`].
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The target is invalid. The message includes the expected format.
    #[error("address {text:?}: {problem}")]
    Target {
        /// The target as given.
        text: String,
        /// The problem with the target.
        problem: String,
    },
    /// The file cannot be read.
    #[error("read {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The content of the file is invalid.
    #[error("{path}: {problem}")]
    Content {
        /// The file.
        path: PathBuf,
        /// The problem, with the line number if known.
        problem: String,
    },
    /// The configuration of the DNS resolver is invalid.
    #[error("resolver configuration {path}: {problem}")]
    Resolver {
        /// The file, usually `/etc/resolv.conf`.
        path: PathBuf,
        /// The problem with it.
        problem: String,
    },
    /// The file cannot be watched for changes.
    #[error("watch {path}")]
    Watch {
        /// The file or its directory.
        path: PathBuf,
        /// The reason.
        source: notify::Error,
    },
}
