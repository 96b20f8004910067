//! A circuit breaker for cache servers.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// After several consecutive failures, no requests are sent for a while. Then a single request tests the server while the others still
/// wait.
#[derive(Debug)]
pub(crate) struct Breaker {
    patience: u32,
    pause: Duration,
    state: Mutex<Failures>,
}

#[derive(Debug, Default)]
struct Failures {
    failures: u32,
    until: Option<Instant>,
}

impl Breaker {
    pub(crate) fn new(patience: u32, pause: Duration) -> Self {
        Self { patience: patience.max(1), pause, state: Mutex::default() }
    }

    /// Returns whether to send a request. The caller must report the result with [`Breaker::record`].
    pub(crate) fn allows_request(&self) -> bool {
        let mut state = self.state.lock();
        let now = Instant::now();
        match state.until {
            None => true,
            Some(until) if now < until => false,
            Some(_) => {
                state.until = Some(now + self.pause);
                true
            }
        }
    }

    pub(crate) fn record(&self, worked: bool) {
        let mut state = self.state.lock();
        if worked {
            *state = Failures::default();
            return;
        }
        state.failures = state.failures.saturating_add(1);
        if state.failures >= self.patience {
            state.until = Some(Instant::now() + self.pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failing_server_is_tested_by_a_single_request() {
        let pause = Duration::from_secs(5);
        let breaker = Breaker::new(3, pause);
        for _ in 0..3 {
            assert!(breaker.allows_request());
            breaker.record(false);
        }
        assert!(!breaker.allows_request());
        tokio::time::advance(pause).await;
        assert!(breaker.allows_request() && !breaker.allows_request(), "only one request tests the server");
        breaker.record(true);
        assert!(breaker.allows_request() && breaker.allows_request());
    }
}
