//! The polling task of one DNS target.

use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::hub::{DiscoveryConfig, Hub};
use crate::resolve::resolve_routable;
use crate::{Address, Answer, Lookup, Target};

/// The status of one target for the status page.
#[derive(Debug, Clone)]
pub struct TargetStatus {
    /// The target.
    pub target: Target,
    /// Its addresses, sorted.
    pub addresses: Vec<Address>,
    /// A description of the last answer; empty before the first one.
    pub last_answer: String,
    /// Time of the last lookup.
    pub last_lookup: Option<SystemTime>,
    /// Time of the last successful lookup.
    pub last_success: Option<SystemTime>,
    /// Whether the last lookup has failed.
    pub is_failing: bool,
    /// Whether DNS has ever returned addresses.
    pub resolved: bool,
    /// Whether lookups have failed for so long that the addresses count as stale ([`crate::HoldConfig::stale_after`]).
    pub stale: bool,
}

pub(crate) struct Poller {
    pub(crate) target: Target,
    pub(crate) lookup: Arc<dyn Lookup>,
    pub(crate) config: DiscoveryConfig,
    /// Weak, because the poller ends when the hub is dropped and so must not keep it alive.
    pub(crate) hub: Weak<Hub>,
    pub(crate) refresh: watch::Receiver<u64>,
    pub(crate) failures: watch::Receiver<u64>,
}

impl Poller {
    pub(crate) async fn run(mut self) {
        let mut failed_attempts = 0;
        loop {
            let asked = Instant::now();
            let answer = resolve_routable(&*self.lookup, &self.target).await;
            let Some(hub) = self.hub.upgrade() else { return };
            let resolved = hub.answered(&self.target, &answer, Instant::now());
            drop(hub);
            // A name that has never had addresses is probably about to be created, for example when all services start
            // at the same time, so it is looked up again soon.
            let urgent = matches!(answer, Answer::Unavailable(_)) || !resolved;
            failed_attempts = if urgent { failed_attempts + 1 } else { 0 };
            let delay = self.delay(&answer, failed_attempts);
            if !self.wait(asked, delay).await {
                return;
            }
        }
    }

    /// Returns the delay until the next lookup: the interval, or less if the records expire earlier, but at least the
    /// minimum interval, so that a TTL of 0 does not cause a busy loop. After failures, the delay increases
    /// exponentially.
    fn delay<T>(&self, answer: &Answer<T>, failed_attempts: i32) -> Duration {
        let jitter = SmallRng::seed_from_u64(farview_host::seed()).random_range(0.8..1.2);
        let regular = self.config.interval.mul_f64(jitter);
        let retry = || {
            let grown = self.config.retry_first.as_secs_f64() * 1.6_f64.powi(failed_attempts.clamp(1, 64) - 1);
            Duration::from_secs_f64(grown.min(self.config.retry_last.as_secs_f64()) * jitter)
        };
        match answer {
            Answer::Found { ttl, .. } => regular.min(*ttl).max(self.config.floor),
            Answer::Absent if failed_attempts > 0 => retry().min(self.config.floor),
            Answer::Absent => regular.max(self.config.floor),
            Answer::Unavailable(_) => retry(),
        }
    }

    /// Waits for the delay, or for a request for an early lookup, which is honoured after the minimum interval. Returns
    /// false when the discovery has been dropped.
    async fn wait(&mut self, asked: Instant, delay: Duration) -> bool {
        let due = Instant::now() + delay;
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(due) => return true,
                changed = self.refresh.changed() => {
                    if changed.is_err() {
                        return false;
                    }
                }
                changed = self.failures.changed() => {
                    if changed.is_err() {
                        return false;
                    }
                    match self.hub.upgrade() {
                        Some(hub) if hub.has_unhealthy(&self.target) => {}
                        Some(_) => continue,
                        None => return false,
                    }
                }
            }
            tokio::time::sleep_until((asked + self.config.floor.min(self.config.early_floor)).min(due)).await;
            return true;
        }
    }
}
