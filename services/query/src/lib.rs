//! The query service: evaluates PromQL over many endpoints and serves Prometheus' HTTP API.
//!
//! The modules are layers. Each one uses only those below it:
//!
//! | module | job |
//! |---|---|
//! | `app` | builds the service |
//! | `api` | HTTP, gRPC, the federated APIs and the facts for the doctor |
//! | `cache` | parts of answers |
//! | `evaluate` | admits and runs a query |
//! | `pushdown` | aggregations in other services |
//! | `select` | series, labels and timelines of all endpoints |
//! | `call` | a request to an endpoint and its replicas |
//! | `request` | tenant, deadline, memory budget and the report of missing data |
//! | `endpoints` | discovery and state of the endpoints |
//! | `ledger` | the expected data; no I/O |
//! | `metrics` | the metrics |
//! | `config` | the flags |
//!
//! The service stores no samples.

mod api;
mod app;
mod cache;
mod call;
mod config;
mod endpoints;
mod evaluate;
pub mod ledger;
mod metrics;
mod pushdown;
mod request;
mod select;

pub use app::App;
pub use app::frontend::Frontend;
pub use cache::storage::check_cache_config;
pub use config::Config;
