//! The times after which a call is repeated or given up.

use crate::config::LimitFlags;
use farview_model::ErrorKind;
use farview_storeapi::StoreError;
use std::time::Duration;

/// The timeouts of calls to endpoints.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timing {
    /// Maximum time until the first frame.
    pub(crate) first_frame: Duration,
    /// Maximum time between two frames.
    pub(crate) gap: Duration,
}

impl Timing {
    /// Default for the maximum time between two frames.
    const DEFAULT_GAP: Duration = Duration::from_secs(30);
    /// Minimum delay before a hedged request is sent to another endpoint with the same data.
    pub(super) const HEDGE_AFTER: Duration = Duration::from_millis(500);
    /// Minimum time before an endpoint is given up because its replica has answered.
    pub(super) const MIN_WAIT: Duration = Duration::from_millis(500);
    /// An endpoint is given up if it takes this many times as long as its replica, and as it usually does.
    pub(super) const MAX_RATIO: u32 = 4;
    /// Time after giving up an endpoint during which other requests do not wait for it longer than for its replica.
    pub(super) const GIVEN_UP_FOR: Duration = Duration::from_secs(5);
    /// Interval for checking whether an endpoint is given up.
    pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(100);
    /// A leaf without progress is given up after this fraction of the timeouts, so that time remains for reading the series.
    const PATIENCE_DIVISOR: u32 = 8;

    pub(super) fn new(flags: &LimitFlags) -> Self {
        let gap = Duration::from(flags.response_timeout);
        Self { first_frame: flags.first_frame.into(), gap: if gap.is_zero() { Self::DEFAULT_GAP } else { gap } }
    }

    /// Returns the maximum time for which a leaf may make no progress, in a request with this remaining time.
    pub(crate) fn patience(self, remaining: Duration) -> Duration {
        self.first_frame.min(self.gap).min(remaining) / Self::PATIENCE_DIVISOR
    }

    /// Returns the error for a frame that is late.
    pub(crate) fn gap_error(self) -> StoreError {
        timeout_error("the next frame", self.gap, "--store.response-timeout")
    }
}

/// Returns the error for `what` not arriving within the limit that a flag sets.
pub(super) fn timeout_error(what: &str, limit: Duration, flag: &str) -> StoreError {
    let seconds = limit.as_secs_f64();
    StoreError::new(ErrorKind::Timeout, format!("{what} did not arrive within {seconds:.1}s ({flag})"))
}
