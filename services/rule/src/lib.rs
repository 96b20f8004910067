//! The ruler: evaluates recording and alerting rules over the answers of query services.
//!
//! - [`book`] has the loaded rules with their times and dependencies. [`manager`] reloads them, and runs the groups of this member.
//! - [`group`] evaluates a group, repeats incomplete evaluations and makes up missed ones. [`history`] finds where it has stopped.
//! - [`plan`] combines the queries of similar rules, and [`client`] sends queries to the [`servers`].
//! - [`output`] stores the results, and [`notifier`] sends the alerts.
//! - [`api`] and [`info`] show the [`status`] of the rules and announce the data.

mod api;
mod app;
mod book;
mod client;
mod config;
mod group;
mod history;
mod info;
mod manager;
mod metrics;
mod notifier;
mod output;
mod plan;
mod servers;
mod status;

pub use app::App;
pub use config::Config;

/// Returns the current time in ms since the epoch.
fn now() -> i64 {
    farview_model::time::unix_millis(std::time::SystemTime::now())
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
