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
