//! The sidecar of a Prometheus server: serves its data over StoreAPI, uploads its finished blocks, and renders and reloads its
//! configuration.
//!
//! - [`heartbeat`] polls Prometheus and keeps the [`state`] current: availability, external labels, oldest sample, label names.
//! - [`timeline`] follows the files of Prometheus, and decides which times are final.
//! - [`store`] implements StoreAPI. It evaluates matchers on external labels itself, and reads finished blocks from the [`disk`] and newer
//!   samples from Prometheus over remote read. Its `relay` adds the external labels to the result in sorted order.
//! - [`aggregate`] lets Prometheus evaluate simple instant aggregations.
//! - [`scraping`] describes the series of each target, so that query services can compare the replicas of a pair.
//! - [`proxy`] serves the other gRPC APIs from Prometheus' HTTP API, and [`info`] announces what the sidecar serves.
//! - [`siblings`] detects other sidecars that announce the same labels.
//! - [`upload`] ships finished blocks to a bucket.
//! - [`reloader`] renders Prometheus' configuration and triggers reloads.

mod aggregate;
mod app;
mod config;
mod disk;
mod facts;
mod head;
mod heartbeat;
mod info;
mod inventory;
mod lists;
mod metrics;
mod proxy;
mod reloader;
mod restart;
mod scraping;
mod siblings;
mod state;
mod store;
mod targets;
mod timeline;
mod upload;

pub use app::App;
pub use config::Config;
