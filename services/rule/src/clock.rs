//! Times and durations in ms, which is the unit of samples.

use std::time::Duration;

/// Returns the current time in ms since the epoch.
pub(crate) fn now() -> i64 {
    farview_model::time::unix_millis(farview_host::now())
}

/// Converts ms to a duration. Negative numbers become zero.
pub(crate) fn duration(millis: i64) -> Duration {
    Duration::from_millis(millis.max(0).unsigned_abs())
}

/// Returns the next delay of a backoff.
pub(crate) fn doubled(delay: i64, longest: i64) -> i64 {
    farview_model::backoff(duration(delay), 1, duration(longest)).as_millis() as i64
}
