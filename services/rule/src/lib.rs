//! The ruler: evaluates recording and alerting rules over the answers of query services.
//!
//! The modules are layers. Each one uses only those below it:
//!
//! | module | job |
//! |---|---|
//! | `backfill` | the tool that evaluates recording rules for the past |
//! | `app` | builds the service |
//! | `api` | HTTP, gRPC and the facts for the doctor |
//! | `manager` | reloads the rule files, runs the groups of this member, and alerts about missing sources |
//! | `group` | evaluates a group, for the present and for missed times |
//! | `notifier` | sends alerts to Alertmanagers |
//! | `results` | stores the results of rules, and reads them back |
//! | `status` | the state of each rule, and the times that it has not stored |
//! | `metrics` | the metrics |
//! | `book` | the loaded rules, with their times and dependencies |
//! | `plan` | combines the queries of similar rules |
//! | `client` | sends a query, and finds out which data the answer lacks |
//! | `servers` | discovery of query services and Alertmanagers |
//! | `config` | the flags |
//! | `clock` | the time of day |

mod api;
mod app;
mod backfill;
mod book;
mod client;
mod clock;
mod config;
mod group;
mod manager;
mod metrics;
mod notifier;
mod plan;
mod results;
mod servers;
mod status;

pub use app::App;
pub use backfill::backfill_tool;
pub use config::Config;
