//! Finds out whether answers wait behind other data on a slow line.
//!
//! In that case a health check is late although bytes arrive. A busy server answers the check at once, and a frozen one sends nothing.

use parking_lot::Mutex;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Time after which a health check is late.
const DELAY: Duration = Duration::from_millis(200);
/// Time for which a connection counts as congested afterwards. The last answers in the queue are decoded meanwhile.
const HOLD: Duration = Duration::from_secs(1);

/// The state of one connection.
#[derive(Debug, Default)]
pub(crate) struct Congestion {
    has_received: AtomicBool,
    is_measuring: AtomicBool,
    last_seen: Mutex<Option<Instant>>,
}

impl Congestion {
    /// Records that bytes have arrived.
    pub(crate) fn note_bytes(&self) {
        self.has_received.store(true, Ordering::Relaxed);
    }

    /// Returns whether the connection was congested a moment ago, and starts a measurement unless one is running. `check` sends a health check.
    pub(crate) fn is_congested<F: Future + Send + 'static>(self: &Arc<Self>, check: impl FnOnce() -> F) -> bool {
        if !self.is_measuring.swap(true, Ordering::Relaxed) {
            tokio::spawn(Arc::clone(self).measure(check()));
        }
        self.last_seen.lock().is_some_and(|seen| seen.elapsed() < HOLD)
    }

    async fn measure(self: Arc<Self>, check: impl Future) {
        let mut check = pin!(check);
        self.has_received.store(false, Ordering::Relaxed);
        while timeout(DELAY, &mut check).await.is_err() && self.has_received.swap(false, Ordering::Relaxed) {
            *self.last_seen.lock() = Some(Instant::now());
        }
        // Many requests may wait for a busy server. Together, they cause only a few checks per second.
        tokio::time::sleep(DELAY / 2).await;
        self.is_measuring.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn only_a_late_check_with_arriving_bytes_is_congestion() {
        for (check_millis, receives, expected) in [(5, true, false), (9_000, false, false), (9_000, true, true)] {
            let congestion = Arc::new(Congestion::default());
            let ask = || congestion.is_congested(|| sleep(Duration::from_millis(check_millis)));
            for step in 0..50 {
                assert_eq!(ask(), expected && step > 2, "step {step}");
                sleep(Duration::from_millis(45)).await;
                if receives {
                    congestion.note_bytes();
                }
                sleep(Duration::from_millis(45)).await;
            }
            sleep(DELAY + HOLD).await;
            assert!(!ask(), "no bytes arrive any more");
        }
    }
}
