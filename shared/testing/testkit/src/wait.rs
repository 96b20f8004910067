//! Waiting for a condition with a time limit.

use std::time::Duration;
use tokio::time::Instant;

/// A timeout or interval that does not end during a test. A test gives it to all mechanisms but the one that it
/// examines, and then needs no measurement of time to tell them apart.
pub const NEVER: Duration = Duration::from_secs(3_600);

/// Maximum time to wait.
const LIMIT: Duration = Duration::from_secs(60);

/// Calls `attempt` until it returns a value. An error describes the current state.
///
/// # Errors
/// The last state, after a minute.
pub async fn poll<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T, String>) -> anyhow::Result<T> {
    let deadline = Instant::now() + LIMIT;
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(state) => {
                anyhow::ensure!(Instant::now() < deadline, "timed out after {LIMIT:?} waiting until {what}: {state}");
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until `condition` returns true.
///
/// # Panics
/// After a minute.
pub async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !condition().await {
        assert!(Instant::now() < deadline, "timed out after {LIMIT:?} waiting until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
