//! The time of the simulation: Tokio's paused clock, and jumps over the times in which nothing is checked.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::{Duration, SystemTime};
use tokio::runtime::Handle;
use tokio::time::Instant;

#[derive(Debug)]
pub(crate) struct Clock {
    runtime: Handle,
    began: Instant,
    /// Time of day at `began`, ms.
    origin: i64,
    /// The part of the jumps that Tokio's clock has not made yet, ms.
    pending: AtomicI64,
    /// The sum of all jumps, ms.
    jumped: AtomicI64,
}

pub(crate) fn millis(duration: i64) -> Duration {
    Duration::from_millis(duration as u64)
}

impl Clock {
    pub(crate) fn new(origin: i64) -> Self {
        Self { runtime: Handle::current(), began: Instant::now(), origin, pending: 0.into(), jumped: 0.into() }
    }

    /// Returns the time of day, ms since the epoch.
    pub(crate) fn now(&self) -> i64 {
        let _within = self.runtime.enter();
        self.origin + self.began.elapsed().as_millis() as i64 + self.pending()
    }

    pub(crate) fn time(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + millis(self.now())
    }

    /// Returns the time for which the services have run, without the jumps, ms.
    pub(crate) fn uptime(&self) -> i64 {
        self.now() - self.origin - self.jumped.load(Relaxed)
    }

    pub(crate) fn pending(&self) -> i64 {
        self.pending.load(Relaxed)
    }

    /// Moves the time of day. The timers of the services stand still until [`Clock::wake`], as in a suspended machine.
    pub(crate) fn jump(&self, duration: i64) {
        self.pending.fetch_add(duration, Relaxed);
        self.jumped.fetch_add(duration, Relaxed);
    }

    /// Lets the timers expire that the jumps have passed. Ends at a full second, so that the number of writes to the bucket has no effect.
    pub(crate) async fn wake(&self) {
        self.jump(1_000 - self.now() % 1_000);
        tokio::time::advance(millis(self.pending.swap(0, Relaxed))).await;
    }
}
