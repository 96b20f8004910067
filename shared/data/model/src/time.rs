//! Time as in Prometheus: milliseconds since the Unix epoch, in an `i64`.

use jiff::Timestamp;
use serde::{Deserialize, Deserializer};
use std::time::SystemTime;

/// Maximum time from the end of the newest block of a Prometheus or a receiver of Thanos to its newest sample, in ms.
pub const HEAD_SPAN: i64 = 3 * 3_600_000;
/// Length of the blocks that Prometheus, receivers and rulers write, in ms. They are aligned to it.
pub const BLOCK_DURATION: i64 = 2 * 3_600_000;
/// Time for which a sample is certain to stay in the memory of a receiver, in ms.
pub const IN_MEMORY_FOR: i64 = 45 * 60_000;

/// Converts a time to milliseconds since the Unix epoch. Earlier times are 0.
pub fn unix_millis(time: SystemTime) -> i64 {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

/// Formats a time in ms as in RFC 3339. A time out of range is formatted as a number.
pub fn rfc3339(millis: i64) -> String {
    Timestamp::from_millisecond(millis).map_or_else(|_| millis.to_string(), |time| time.to_string())
}

/// Formats a time in ms like [`rfc3339`], but without fractions of a second.
pub fn rfc3339_seconds(millis: i64) -> String {
    rfc3339(millis.div_euclid(1_000).saturating_mul(1_000))
}

/// Reads a time of Prometheus' HTTP API. Go's zero time, which stands for no time, becomes `None`.
pub(crate) fn api_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    let time: Option<Timestamp> = String::deserialize(deserializer)?.parse().ok();
    Ok(time.filter(|time| time.as_second() > 0))
}

/// A time range in milliseconds since the Unix epoch, both ends inclusive. It is empty if `mint > maxt`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TimeRange {
    /// First millisecond of the range.
    pub mint: i64,
    /// Last millisecond of the range.
    pub maxt: i64,
}

impl TimeRange {
    /// The range of all timestamps.
    pub const ALL: Self = Self { mint: i64::MIN, maxt: i64::MAX };

    /// The range that contains no timestamp. Its union with another range is the other range.
    pub const EMPTY: Self = Self { mint: i64::MAX, maxt: i64::MIN };

    /// Creates the range `[mint, maxt]`.
    #[inline]
    pub const fn new(mint: i64, maxt: i64) -> Self {
        Self { mint, maxt }
    }

    /// Returns whether the range contains `t`.
    #[inline]
    pub const fn contains(self, t: i64) -> bool {
        self.mint <= t && t <= self.maxt
    }

    /// Returns whether the ranges have a millisecond in common.
    #[inline]
    pub const fn overlaps(self, other: Self) -> bool {
        self.mint <= other.maxt && other.mint <= self.maxt && !self.is_empty() && !other.is_empty()
    }

    /// Returns whether the range is empty.
    #[inline]
    pub const fn is_empty(self) -> bool {
        self.mint > self.maxt
    }

    /// Returns the smallest range that contains both ranges, including the time between them.
    #[inline]
    pub fn union(self, other: Self) -> Self {
        Self { mint: self.mint.min(other.mint), maxt: self.maxt.max(other.maxt) }
    }

    /// Returns the intersection of the ranges, which may be empty.
    #[inline]
    pub fn intersect(self, other: Self) -> Self {
        Self { mint: self.mint.max(other.mint), maxt: self.maxt.min(other.maxt) }
    }
}
