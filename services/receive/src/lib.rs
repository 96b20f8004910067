//! The receiver: stores samples that arrive by remote write or OTLP in a journal, and serves them until stores have their blocks.
//!
//! - [`http`] and [`grpc`] accept requests. [`remote_write`] and [`otlp`] decode them.
//! - [`intake`] checks their series and converts them to records, and [`receiver`] writes these to the journal.
//! - [`tenants`] has the external labels and limits of each tenant.
//! - [`info`] announces the data, [`metadata`] serves exemplars and metadata, and [`status`] statistics. The journal itself serves the
//!   series.

mod app;
mod config;
mod grpc;
mod http;
mod info;
mod intake;
mod metadata;
mod metrics;
mod otlp;
mod receiver;
mod refusal;
mod remote_write;
mod status;
mod tenants;

pub use app::App;
pub use config::Config;
