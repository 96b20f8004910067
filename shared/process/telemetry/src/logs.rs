//! Log lines in the format of Thanos: `ts=… caller=file.rs:12 level=info msg="…" key=value`, or JSON with the same keys.
//!
//! The formatters of existing crates have fixed keys (`message`, `target`, nested `fields`), whereas existing log
//! queries use `level`, `msg`, `err` and `caller`.

pub(crate) mod format;
mod recent;

use std::io;

use clap::{Args, ValueEnum};
use tracing::Level;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry};

pub use format::Lines;
pub use recent::recent;

use crate::spans;
use crate::traces::Tracer;

/// `--log.*`.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Logging")]
pub struct LogFlags {
    /// Minimum level of log lines.
    #[arg(long = "log.level", value_enum, default_value = "info")]
    pub level: LogLevel,
    /// Format of log lines.
    #[arg(long = "log.format", value_enum, default_value = "logfmt")]
    pub format: LogFormat,
}

/// The minimum level of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogLevel {
    /// Debugging information and all higher levels.
    Debug,
    /// Normal events and all higher levels.
    Info,
    /// Unexpected events and errors.
    Warn,
    /// Only errors that require action.
    Error,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// `key=value`.
    Logfmt,
    /// One JSON object per line.
    Json,
    /// Logfmt with a priority prefix, which the systemd journal reads from standard error (sd-daemon(3)).
    Journald,
}

impl LogLevel {
    fn filter(self) -> Level {
        match self {
            Self::Debug => Level::DEBUG,
            Self::Info => Level::INFO,
            Self::Warn => Level::WARN,
            Self::Error => Level::ERROR,
        }
    }
}

/// Libraries with verbose internal debug messages. They are logged only at level `warn` and above.
const NOISY: [&str; 9] =
    ["object_store", "h2", "hyper", "hyper_util", "tower", "tonic", "rustls", "opentelemetry", "hickory_proto"];

/// Writes logs to standard error and sends spans to `tracer`, if given. Only the first call in a process has an effect;
/// later calls happen in tests that start several services.
pub fn init(flags: &LogFlags, tracer: Option<&Tracer>) {
    let level = flags.level.filter();
    let noisy = NOISY.iter().map(|name| (*name, level.min(Level::WARN)));
    // Spans are excluded because they are only meant for the tracer, and their fields would make log lines longer.
    let filter = Targets::new().with_default(level).with_targets(noisy).with_target(spans::TARGET, LevelFilter::OFF);
    // The filters of the layers alone would let the registry create each span, even if no layer uses it.
    let wanted =
        Targets::new().with_default(level.max(Level::INFO)).with_target(spans::TARGET, tracer.map(|_| Level::INFO));
    let lines = tracing_subscriber::fmt::layer()
        .event_format(Lines::new(flags.format))
        .fmt_fields(format::Fields)
        .with_ansi(false)
        .with_writer(io::stderr)
        .with_filter(filter);
    let recent = tracing_subscriber::fmt::layer()
        .event_format(Lines::new(LogFormat::Logfmt))
        .fmt_fields(format::Fields)
        .with_ansi(false)
        .with_writer(|| recent::Writer)
        .with_filter(Targets::new().with_default(Level::WARN).with_target(spans::TARGET, LevelFilter::OFF));
    let sent = tracer.map(|t| {
        // Log lines within a span are exported as its events.
        let ours = Targets::new().with_targets([(spans::TARGET, Level::INFO), ("farview", Level::INFO)]);
        t.layer::<Registry>().with_filter(ours)
    });
    let _ = tracing_subscriber::registry().with(sent).with(lines).with(recent).with(wanted).try_init();
}
