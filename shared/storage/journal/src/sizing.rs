//! Adapts the size of segments to the connection to the bucket.
//!
//! A request fails unless its segment is written within the timeout, and its sender repeats it. On a slow connection, a backlog would
//! therefore form segments that never complete.

use std::time::Duration;

/// Size of a full segment on a fast connection, in bytes of records.
const MAX_FULL_BYTES: usize = 8 << 20;
/// Size of a full segment until larger ones have been fast enough. Four such segments fit through 100 kB/s within the default timeout.
const FIRST_FULL_BYTES: usize = 256 << 10;
/// Share of the timeout that a segment may take before the next ones get smaller.
const TARGET_SHARE: f64 = 0.4;

pub(crate) struct Sizing {
    full_bytes: usize,
    timeout: Duration,
}

impl Sizing {
    /// `timeout` is the maximum time that a request waits for its segment.
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { full_bytes: FIRST_FULL_BYTES, timeout }
    }

    /// Returns the size at which a segment takes no more requests and is written without delay. It is at least 1.
    pub(crate) fn full_bytes(&self) -> usize {
        self.full_bytes
    }

    /// Returns whether a request that has waited this long has enough time left for a segment.
    pub(crate) fn has_time(&self, waited: Duration) -> bool {
        waited <= self.timeout / 2
    }

    /// Records the duration of a segment, whether it was written or not.
    pub(crate) fn record(&mut self, bytes: usize, duration: Duration) {
        let target = self.timeout.mul_f64(TARGET_SHARE);
        let next = if duration > target {
            self.full_bytes.min((bytes as f64 * target.div_duration_f64(duration) / 2.0) as usize)
        } else {
            self.full_bytes.max(bytes + bytes / 2)
        };
        self.full_bytes = next.clamp(1, MAX_FULL_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_full_size_returns_soon_after_an_outage() {
        let timeout = Duration::from_secs(20);
        let mut sizing = Sizing::new(timeout);
        sizing.record(1_000, Duration::from_secs(7));
        assert_eq!(sizing.full_bytes(), FIRST_FULL_BYTES);
        for _ in 0..100 {
            sizing.record(sizing.full_bytes(), timeout);
        }
        assert_eq!(sizing.full_bytes(), 1);
        for _ in 0..12 {
            // A segment has at least one request.
            sizing.record(sizing.full_bytes().max(100_000), Duration::from_millis(100));
        }
        assert_eq!(sizing.full_bytes(), MAX_FULL_BYTES);
    }
}
