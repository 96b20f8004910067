//! Limits the number of concurrent requests to a server after the server has asked for fewer.
//!
//! The limit follows additive increase, multiplicative decrease (Chiu and Jain, 1989), as in TCP.

use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Minimum number of concurrent requests, however often a server refuses.
const MIN_CONCURRENCY: f64 = 4.0;
/// Maximum number of concurrent requests.
const MAX_CONCURRENCY: f64 = 4_096.0;

/// Limits the number of concurrent requests.
#[derive(Debug)]
pub(crate) struct Pace {
    state: Mutex<Concurrency>,
    freed: Notify,
}

#[derive(Debug)]
struct Concurrency {
    running: usize,
    limit: f64,
    /// Time at which the limit was last halved.
    halved: Option<Instant>,
}

/// A running request. It ends on drop.
#[derive(Debug)]
pub(crate) struct Turn {
    pace: Arc<Pace>,
    since: Instant,
}

impl Pace {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(Concurrency { running: 0, limit: MAX_CONCURRENCY, halved: None }),
            freed: Notify::new(),
        })
    }

    /// Waits until another request may be sent.
    pub(crate) async fn turn(self: &Arc<Self>) -> Turn {
        while !self.begin() {
            self.freed.notified().await;
        }
        Turn { pace: Arc::clone(self), since: Instant::now() }
    }

    fn begin(&self) -> bool {
        let mut state = self.state.lock();
        let free = (state.running as f64) < state.limit.floor();
        state.running += usize::from(free);
        if free && (state.running as f64) < state.limit.floor() {
            self.freed.notify_one();
        }
        free
    }
}

impl Turn {
    /// Records that the server has accepted the request.
    pub(crate) fn accepted(&self) {
        let mut state = self.pace.state.lock();
        state.limit = (state.limit + 1.0 / state.limit).min(MAX_CONCURRENCY);
    }

    /// Records that the server has asked for fewer requests. Requests that were sent before the limit was last halved are ignored.
    pub(crate) fn refused(&self) {
        let mut state = self.pace.state.lock();
        if state.halved.is_none_or(|halved| self.since >= halved) {
            state.limit = (state.limit.min(state.running as f64) / 2.0).max(MIN_CONCURRENCY);
            state.halved = Some(Instant::now());
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.pace.state.lock().running -= 1;
        self.pace.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;
    use tokio::task::JoinSet;

    /// Number of requests that the server accepts at a time.
    const CAPACITY: usize = 10;
    /// Number of concurrent readers.
    const READERS: usize = 64;
    /// Number of reads of each reader.
    const READS: usize = 50;

    #[tokio::test(start_paused = true)]
    async fn concurrency_adapts_to_the_capacity_of_the_server() {
        let pace = Pace::new();
        let busy = Arc::new(AtomicUsize::new(0));
        let requests = Arc::new(AtomicUsize::new(0));
        let mut readers = JoinSet::new();
        for _ in 0..READERS {
            let pace = Arc::clone(&pace);
            let busy = Arc::clone(&busy);
            let requests = Arc::clone(&requests);
            readers.spawn(async move {
                let mut done = 0;
                while done < READS {
                    let turn = pace.turn().await;
                    requests.fetch_add(1, Ordering::Relaxed);
                    let full = busy.fetch_add(1, Ordering::Relaxed) >= CAPACITY;
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    busy.fetch_sub(1, Ordering::Relaxed);
                    if full {
                        turn.refused();
                    } else {
                        turn.accepted();
                        done += 1;
                    }
                }
            });
        }
        let begun = Instant::now();
        readers.join_all().await;
        let requests = requests.load(Ordering::Relaxed);
        let waves = begun.elapsed().as_millis() as usize / 10;
        assert!(requests < READERS * READS * 5 / 4, "{requests}");
        assert!(waves < READERS * READS / CAPACITY * 2, "{waves}");
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_waiters_do_not_take_a_turn() {
        let pace = Pace::new();
        pace.state.lock().limit = 1.0;
        let first = pace.turn().await;
        assert!(tokio::time::timeout(Duration::from_secs(1), pace.turn()).await.is_err());
        let second = tokio::spawn({
            let pace = Arc::clone(&pace);
            async move { pace.turn().await }
        });
        tokio::task::yield_now().await;
        drop(first);
        drop(second.await.unwrap());
        assert_eq!(pace.state.lock().running, 0);
    }
}
