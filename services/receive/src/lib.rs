//! The receiver: stores samples that arrive by remote write or OTLP in a journal, and serves them until stores have their blocks.
//!
//! - [`http`] and [`grpc`] accept requests. [`compression`], [`remote_write`] and [`otlp`] decode them.
//! - A [`router`] only passes them on to other receivers.
//! - [`intake`] checks their series and converts them to records, and [`receiver`] writes these to the journal.
//! - [`tenants`] has the external labels and limits of each tenant. At a limit, [`admission`] refuses new series of the targets that
//!   [`growth`] has found. [`memory`] limits the requests themselves.
//! - [`senders`], [`members`] and [`thanos_peers`] notice set-ups that would spoil answers. [`deliveries`] finds the senders whose samples
//!   are outstanding.
//! - [`info`] announces the data, [`metadata`] serves exemplars and metadata, and [`status`] statistics. The journal itself serves the
//!   series.

mod admission;
mod app;
mod compression;
mod config;
mod deliveries;
mod findings;
mod fuzzing;
mod growth;
mod grpc;
mod http;
mod info;
mod intake;
mod members;
mod memory;
mod metadata;
mod metrics;
mod otlp;
mod receiver;
mod refusal;
mod remote_write;
mod router;
mod sample;
mod senders;
mod status;
mod tenants;
mod thanos_peers;

pub use app::App;
pub use config::Config;
pub use fuzzing::Decoders;
pub use tenants::check_tenant_config;
