//! The sidecar of a Prometheus server: serves its data over StoreAPI, uploads its finished blocks, and renders and reloads its
//! configuration.
//!
//! - [`heartbeat`] polls Prometheus and keeps the [`state`] current: availability, external labels, oldest sample, label names.
//! - [`store`] implements StoreAPI. It evaluates matchers on external labels itself, reads the rest from Prometheus over remote read
//!   ([`prometheus`]), and adds the external labels to the result in sorted order ([`farview_series::LabelRewriter`]). Chunks are not decoded.
//! - [`proxy`] serves the other gRPC APIs from Prometheus' HTTP API, and [`info`] announces what the sidecar serves.
//! - [`siblings`] detects other sidecars that announce the same labels.
//! - [`upload`] ships finished blocks to a bucket.
//! - [`reloader`] renders Prometheus' configuration and triggers reloads.

mod app;
mod config;
mod fingerprints;
mod finished;
mod heartbeat;
mod info;
mod metrics;
mod proxy;
mod reloader;
mod restart;
mod siblings;
mod state;
mod store;
mod upload;

pub use app::App;
pub use config::Config;
