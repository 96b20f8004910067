//! Repeats transfers that broke after a long time.
//!
//! `object_store` counts its time for retries from the start of a request, so it never repeats one that has run for minutes. On a slow line,
//! each interruption would then cost the progress of a whole file.

use crate::RETRY_TIMEOUT;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of attempts.
const ATTEMPTS: usize = 3;
/// A request to a server that does not answer fails sooner than this, with all its retries.
const LONG: Duration = RETRY_TIMEOUT.saturating_add(Duration::from_secs(30));

/// Runs `transfer` again if it fails after a long time.
pub(crate) async fn if_long<T, E, F: Future<Output = Result<T, E>>>(transfer: impl Fn() -> F) -> Result<T, E> {
    let mut attempt = 1;
    loop {
        let start = Instant::now();
        match transfer().await {
            Err(_) if attempt < ATTEMPTS && start.elapsed() > LONG => attempt += 1,
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn only_long_transfers_are_repeated_and_not_for_ever() {
        for (seconds, failures, expected) in [(70, 1, Err(1)), (600, 1, Ok(2)), (600, 9, Err(3))] {
            let attempts = Cell::new(0);
            let transfer = || async {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                attempts.set(attempts.get() + 1);
                if attempts.get() > failures { Ok(attempts.get()) } else { Err(attempts.get()) }
            };
            assert_eq!(if_long(transfer).await, expected);
        }
    }
}
