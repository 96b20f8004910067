//! Logs, traces, metrics and readiness of a process.
//!
//! - [`logs`]: log lines in logfmt or JSON with the same keys as Thanos (`ts caller level msg …`).
//! - [`traces`]: exports spans with OTLP, as configured by `--tracing.config` of Thanos. [`spans`] creates them.
//! - [`RootRegistry`]: the metrics of one process, rendered as OpenMetrics or Prometheus text. It is created at startup
//!   and passed to all components, which register their metrics on it. There is no global registry.
//! - [`HttpMetrics`], [`GrpcMetrics`]: metrics for all servers, with the names used by dashboards for Thanos.
//! - [`RequestLog`]: selects the requests that are logged.
//! - [`Readiness`]: the conditions for accepting traffic, each of which is a latch held by a component.
//! - [`admin_router`]: `/metrics`, `/-/healthy`, `/-/ready`.
//!
//! This crate does not open listeners or install signal handlers. The log subscriber and the panic hook are global to
//! the process, so only `bootstrap` installs them, with [`logs::init`] and [`Panics::install`].

mod admin;
mod build_info;
mod exposition;
mod grpc;
mod http;
pub mod logs;
mod panics;
mod process;
mod readiness;
mod registry;
mod requests;
pub mod spans;
mod tls;
pub mod traces;

pub use admin::admin_router;
pub use build_info::BuildInfo;
pub use exposition::Exposition;
pub use grpc::{GrpcMetrics, GrpcMetricsService};
pub use http::HttpMetrics;
pub use logs::LogFlags;
pub use panics::Panics;
pub use process::ProcessCollector;
pub use readiness::{Latch, Readiness};
pub use registry::RootRegistry;
pub use requests::{RequestLog, RequestLoggingFlags};
pub use tls::TlsMetrics;
pub use traces::{TracingError, TracingFlags};
