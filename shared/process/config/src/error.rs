//! Configuration errors. Each message is one line that names the problem, its location and, if possible, the solution.

use std::path::PathBuf;

/// The reason why no configuration was loaded: an error, or a request such as `--help`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// `--help` was given. Contains the text to print.
    #[error("{0}")]
    HelpRequested(String),
    /// `--version` was given.
    #[error("version requested")]
    VersionRequested,
    /// The flag is not declared.
    #[error("unknown flag --{flag}{}", did_you_mean("--", .nearest))]
    UnknownFlag {
        /// The flag as given, without dashes.
        flag: String,
        /// The most similar declared flag.
        nearest: Option<String>,
    },
    /// A flag that Thanos has removed, or that Farview replaces by something else.
    #[error("flag --{flag} is not supported: {instead}")]
    RemovedFlag {
        /// The flag as given, without dashes.
        flag: String,
        /// The replacement.
        instead: String,
    },
    /// A key in the configuration file that does not belong to any flag.
    #[error("{file}: unknown key {key:?}{}", did_you_mean("", .nearest))]
    UnknownKey {
        /// The file.
        file: String,
        /// The dotted path of the key.
        key: String,
        /// The most similar valid key.
        nearest: Option<String>,
    },
    /// A value that the flag does not accept.
    #[error("invalid value {value:?} for --{flag}{}: {reason}", from_origin(.origin))]
    InvalidValue {
        /// The flag, without dashes.
        flag: String,
        /// The value, redacted for secrets.
        value: String,
        /// The origin of the value; empty for the command line.
        origin: String,
        /// The reason why the value was rejected.
        reason: String,
    },
    /// Any other error on the command line.
    #[error("{0}")]
    Usage(String),
    /// Flags that are valid individually but not in combination.
    #[error("{0}")]
    Inconsistent(String),
    /// Two declared flags map to the same key or environment variable. This is a bug in a declaration, which tests detect.
    #[error("flags --{a} and --{b} collide in {place}")]
    Collision {
        /// One flag.
        a: String,
        /// The other flag.
        b: String,
        /// The key or variable that both flags map to.
        place: String,
    },
    /// A file could not be read.
    #[error("read {}: {reason}", .path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error. It is part of the message, and therefore not a source of this error.
        reason: std::io::Error,
    },
    /// Invalid YAML. The message includes the line number.
    #[error("{origin}: {message}")]
    Yaml {
        /// The file or flag that contains the text.
        origin: String,
        /// The error message of the parser.
        message: String,
    },
    /// The variable of a `$(VAR)` reference is not set.
    #[error("{origin}: environment variable {name} is not set")]
    UnsetVariable {
        /// The file or flag that contains the reference.
        origin: String,
        /// The variable.
        name: String,
    },
    /// TLS files that cannot be used.
    #[error("{what}: {reason}")]
    Tls {
        /// The file or flag.
        what: String,
        /// The problem with it.
        reason: String,
    },
}

fn did_you_mean(dashes: &str, nearest: &Option<String>) -> String {
    nearest.as_ref().map(|n| format!(", did you mean {dashes}{n}?")).unwrap_or_default()
}

fn from_origin(origin: &str) -> String {
    if origin.is_empty() { String::new() } else { format!(" (from {origin})") }
}
