//! The times at which a replica scrapes a target. They distinguish replicas of unknown origin.

use super::lane::median_distance;
use super::nearby::MIN_DISTANCES;
use std::f64::consts::TAU;

/// The times at which a replica scrapes a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Schedule {
    /// Scrape interval, in ms.
    pub(super) interval: i64,
    /// Offset of the scrapes within the interval, in thousandths of the interval.
    pub(super) offset: i64,
}

impl Schedule {
    /// Determines the schedule from the times of scrapes; `None` if there are too few.
    pub(super) fn of_times(times: &[i64]) -> Option<Self> {
        if times.len() <= MIN_DISTANCES {
            return None;
        }
        // Scrapes that are early or late hardly change the mean, because they make one distance longer and the next one
        // shorter. Gaps are left out.
        let longest = median_distance(times) / 5 * 8;
        let regular = times.windows(2).map(|pair| pair[1] - pair[0]).filter(|distance| *distance <= longest);
        let mean = regular.clone().sum::<i64>() / regular.count().max(1) as i64;
        // An offset can be compared with others only if the interval is exact. Most intervals are multiples of five
        // seconds, and nearly all are multiples of half a second.
        let candidates = [5_000, 1_000, 500].map(|step| (mean + step / 2) / step * step);
        let candidates = candidates.into_iter().filter(|interval| *interval > 0);
        let mut found = candidates.map(|interval| Self::with_interval(times, interval));
        let exact = found.find(|(_, regularity)| *regularity > 0.5);
        Some(exact.unwrap_or_else(|| Self::with_interval(times, mean.max(1))).0)
    }

    /// Returns the schedule for a known interval, and how regular the scrapes are: 1 if all have the same offset, 0 if
    /// they are evenly distributed.
    pub(super) fn with_interval(times: &[i64], interval: i64) -> (Self, f64) {
        let mut x = 0.0;
        let mut y = 0.0;
        for t in times {
            let (sin, cos) = (t.rem_euclid(interval) as f64 / interval as f64 * TAU).sin_cos();
            (x, y) = (x + cos, y + sin);
        }
        let offset = (y.atan2(x) / TAU * 1_000.0).round() as i64;
        (Self { interval, offset: offset.rem_euclid(1_000) }, x.hypot(y) / times.len() as f64)
    }

    /// Returns the difference between the offsets, in thousandths of the interval.
    pub(super) fn difference(self, other: Self) -> i64 {
        if self.interval != other.interval {
            return 1_000;
        }
        let difference = (self.offset - other.offset).abs();
        difference.min(1_000 - difference)
    }
}
