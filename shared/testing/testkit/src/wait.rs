//! Waiting for a condition with a time limit.

use std::time::Duration;
use tokio::time::Instant;

/// A timeout or interval that does not end during a test. A test gives it to all mechanisms but the one that it
/// examines, and then needs no measurement of time to tell them apart.
pub const NEVER: Duration = Duration::from_secs(3_600);

/// Maximum time to wait.
const LIMIT: Duration = Duration::from_secs(60);

/// Waits before the next attempt. The pause grows, because many tests wait at the same time and each attempt takes CPU time.
async fn pause(deadline: Instant) {
    let waited = LIMIT.saturating_sub(deadline - Instant::now());
    tokio::time::sleep((waited / 20).clamp(Duration::from_millis(20), Duration::from_millis(200))).await;
}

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
        pause(deadline).await;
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
        pause(deadline).await;
    }
}
