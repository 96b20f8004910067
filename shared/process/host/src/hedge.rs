//! Hedged requests: a second attempt if the first is slow.

use parking_lot::Mutex;
use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use tokio::time::Instant;

/// Conditions for a second attempt.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct HedgeConfig {
    /// Minimum delay before a second attempt. Default 1 s.
    pub after: Duration,
    /// Quantile of recent call durations that the delay must also exceed. Default 0.95.
    pub quantile: f64,
    /// Maximum number of second attempts per call on average. Default 0.1.
    pub budget: f64,
    /// Maximum number of second attempts that a quiet period saves up. Default 1.
    pub burst: f64,
    /// Whether calls that take more than twice the delay are exempt from the budget. Default true.
    pub suspects_freeze: bool,
    /// Number of calls that are recorded before any second attempt. Default 0.
    pub min_calls: usize,
}

impl Default for HedgeConfig {
    fn default() -> Self {
        Self {
            after: Duration::from_secs(1),
            quantile: 0.95,
            budget: 0.1,
            burst: 1.0,
            suspects_freeze: true,
            min_calls: 0,
        }
    }
}

/// Runs `call`, and a second time concurrently if `stuck` ends before it. The first success is returned and the other attempt is dropped.
/// An error is returned only if the other attempt has failed, too, or was not started.
pub async fn hedged<T, E, F: Future<Output = Result<T, E>>>(
    call: impl Fn() -> F,
    stuck: impl Future<Output = ()>,
) -> Result<T, E> {
    let mut first = pin!(call());
    tokio::select! {
        biased;
        result = &mut first => return result,
        () = stuck => {}
    }
    let mut second = pin!(call());
    tokio::select! {
        result = &mut first => if result.is_ok() { result } else { second.await.or(result) },
        result = &mut second => if result.is_ok() { result } else { first.await.or(result) },
    }
}

/// Number of recent calls whose durations are considered.
const WINDOW: usize = 256;

/// Sends a second attempt if the first is slow. Use one instance per group and type of call.
#[derive(Debug)]
pub struct Hedge {
    config: HedgeConfig,
    stats: Mutex<Stats>,
}

#[derive(Debug, Default)]
struct Stats {
    latencies: Vec<Duration>,
    next: usize,
    tokens: f64,
}

impl Hedge {
    /// Creates a hedge without recorded calls.
    pub fn new(config: HedgeConfig) -> Self {
        Self { config, stats: Mutex::default() }
    }

    /// Runs `call` as in [`hedged`]. The second attempt starts if the first is slow and the budget allows it.
    ///
    /// For a stream, `call` should return when the first frame has arrived.
    pub async fn run<T, E, F: Future<Output = Result<T, E>>>(&self, call: impl Fn() -> F) -> Result<T, E> {
        let started = Instant::now();
        let stuck = async {
            // Most calls end before this, and need no quantile.
            tokio::time::sleep(self.config.after).await;
            let delay = self.delay();
            tokio::time::sleep_until(started + delay).await;
            // Without budget, the second attempt is still sent after twice the delay, because the first endpoint may be
            // frozen rather than slow and might never answer.
            if !self.take_token() {
                match self.config.suspects_freeze {
                    true => tokio::time::sleep(delay).await,
                    false => std::future::pending().await,
                }
            }
        };
        let result = hedged(call, stuck).await;
        self.record(started.elapsed());
        result
    }

    fn delay(&self) -> Duration {
        let stats = self.stats.lock();
        let mut sorted = stats.latencies.clone();
        sorted.sort_unstable();
        let index = (sorted.len() as f64 * self.config.quantile) as usize;
        sorted.get(index).or(sorted.last()).map_or(self.config.after, |latency| self.config.after.max(*latency))
    }

    fn take_token(&self) -> bool {
        let mut stats = self.stats.lock();
        let enough = stats.tokens >= 1.0 && stats.latencies.len() >= self.config.min_calls;
        if enough {
            stats.tokens -= 1.0;
        }
        enough
    }

    fn record(&self, latency: Duration) {
        let mut stats = self.stats.lock();
        // The saved budget is limited, so that a quiet period does not allow a burst of second attempts.
        stats.tokens = (stats.tokens + self.config.budget).min(self.config.burst);
        let next = stats.next;
        match stats.latencies.get_mut(next) {
            Some(slot) => *slot = latency,
            None => stats.latencies.push(latency),
        }
        stats.next = (next + 1) % WINDOW;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    async fn calls(hedge: &Hedge, times: u32, took: Duration) -> u32 {
        let sent = AtomicU32::new(0);
        for _ in 0..times {
            let result: Result<(), ()> = hedge
                .run(|| async {
                    sent.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(took).await;
                    Ok(())
                })
                .await;
            assert_eq!(result, Ok(()));
        }
        sent.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn fast_calls_are_sent_once() {
        assert_eq!(calls(&Hedge::new(HedgeConfig::default()), 100, Duration::from_millis(900)).await, 100);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_calls_are_hedged_within_the_budget() {
        let sent = calls(&Hedge::new(HedgeConfig::default()), 1000, Duration::from_millis(1500)).await;
        assert!(sent <= 1100, "{sent}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_second_attempt_replaces_a_stuck_one() {
        let hedge = Hedge::new(HedgeConfig::default());
        calls(&hedge, 20, Duration::from_millis(10)).await;
        let tries = AtomicU32::new(0);
        let started = Instant::now();
        let result: Result<u32, ()> = hedge
            .run(|| async {
                let n = tries.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_secs(if n == 0 { 3600 } else { 0 })).await;
                Ok(n)
            })
            .await;
        assert_eq!(result, Ok(1));
        assert!(started.elapsed() < Duration::from_secs(2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_second_attempt_does_not_affect_the_first() {
        let hedge = Hedge::new(HedgeConfig::default());
        calls(&hedge, 20, Duration::from_millis(10)).await;
        let tries = AtomicU32::new(0);
        let result = hedge
            .run(|| async {
                let n = tries.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_secs(if n == 0 { 5 } else { 0 })).await;
                if n == 0 { Ok(n) } else { Err(n) }
            })
            .await;
        assert_eq!(result, Ok(0));
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_calls_are_sent_once_unless_a_freeze_is_suspected() {
        let config = HedgeConfig { suspects_freeze: false, min_calls: 20, ..HedgeConfig::default() };
        let hedge = Hedge::new(config);
        calls(&hedge, 19, Duration::from_millis(10)).await;
        assert_eq!(calls(&hedge, 1, Duration::from_secs(5)).await, 1);
        assert_eq!(calls(&hedge, 1, Duration::from_secs(60)).await, 2);
    }
}
