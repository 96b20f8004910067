//! The query service: evaluates PromQL over many endpoints and serves Prometheus' HTTP API.
//!
//! Requests arrive through [`api`] (HTTP) or [`grpc`]. [`engine`] admits and evaluates queries. Each selector of a
//! query becomes a fan-out ([`querier`], [`fanout`]) over the endpoints that [`endpoints`] tracks. The query's [`run`]
//! collects warnings about missing data and adds them to the answer. [`distribute`] evaluates aggregations in query
//! services below this one. [`federate`] merges rules, targets, metadata and exemplars. [`ui`] serves the web UI.
//!
//! Between requests, the service keeps the state of its endpoints, a list of recent queries, and parts of answers
//! ([`kept`]). It stores no samples.

mod active;
mod api;
mod app;
mod config;
mod distribute;
mod endpoints;
mod engine;
mod evaluated;
mod facts;
mod fanout;
mod federate;
mod frontend;
mod gate;
mod grpc;
mod kept;
mod leaves;
pub mod ledger;
mod listing;
mod metrics;
mod pairs;
mod querier;
mod query;
mod replicas;
mod run;
mod running;
mod siblings;
mod sources;
mod stragglers;
mod usage;

pub use app::App;
pub use config::Config;
pub use kept::storage::check_cache_config;
