//! The ruler: evaluates recording and alerting rules over the answers of query services.
//!
//! - [`book`] has the loaded rules with their times and dependencies. [`earlier`] hides later rules from them. [`manager`] reloads them, and runs the groups of this member.
//! - [`group`] evaluates a group, and fills the [`gaps`] of its rules when the data that they [`lack`] return. [`history`] finds where it has stopped.
//! - [`plan`] combines the queries of similar rules, and [`client`] sends queries to the [`servers`].
//! - [`output`] stores the results, [`recent`] reads them from the journal, and a [`probe`] looks for them in a query service.
//! - [`notifier`] sends the alerts, and [`missing`] adds one for each missing source.
//! - [`api`], [`info`] and [`facts`] show the [`status`] of the rules and announce the data.
//! - [`backfill`] is a tool that evaluates recording rules for the past.

mod api;
mod app;
mod backfill;
mod book;
mod client;
mod config;
mod connect;
mod earlier;
mod facts;
mod gaps;
mod group;
mod history;
mod info;
mod lack;
mod manager;
mod metrics;
mod missing;
mod notifier;
mod output;
mod plan;
mod probe;
mod recent;
mod servers;
mod status;

pub use app::App;
pub use backfill::backfill_tool;
pub use config::Config;

/// Returns the current time in ms since the epoch.
fn now() -> i64 {
    farview_model::time::unix_millis(farview_host::now())
}

/// Converts ms to a duration. Negative numbers become zero.
fn duration(millis: i64) -> std::time::Duration {
    std::time::Duration::from_millis(millis.max(0).unsigned_abs())
}

/// Runs work that blocks or needs much CPU time outside of the threads that serve connections.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down.
        Err(Err(_)) => std::future::pending().await,
    }
}
