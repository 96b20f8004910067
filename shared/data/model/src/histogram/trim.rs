//! The operators `</` and `>/`, which keep the observations on one side of a value.

use super::sparse::to_spans;
use super::{Bucket, FloatHistogram};

/// The side to keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// `</`: observations at or below the value.
    Below,
    /// `>/`: observations at or above the value.
    Above,
}

/// The remaining observations of a bucket: their number, and their assumed value for the sum.
struct Remaining {
    count: f64,
    middle: f64,
}

impl FloatHistogram {
    /// Keeps the observations on one side of `value`. The interpolation within a bucket is that for quantiles. If observations are
    /// removed, count and sum are estimated from the remaining buckets.
    #[must_use]
    pub fn trimmed(&self, value: f64, keep: Keep) -> Self {
        let mut count = 0.0;
        let mut sum = 0.0;
        let mut changed = false;
        let mut take = |bucket: Bucket, rest: Remaining| {
            count += rest.count;
            sum += rest.middle * rest.count;
            changed |= rest.count != bucket.count;
            (bucket.index, rest.count)
        };
        let populated = |bucket: &Bucket| bucket.count != 0.0;
        let positive: Vec<_> = self
            .positive()
            .filter(populated)
            .map(|bucket| take(bucket, self.trim_bucket(&bucket, value, keep)))
            .collect();
        let negative: Vec<_> = self
            .negative()
            .filter(populated)
            .map(|bucket| take(bucket, self.trim_bucket(&bucket, value, keep)))
            .collect();
        let mut zero_count = self.zero_count;
        if zero_count > 0.0 {
            let zero = self.zero_bucket();
            (_, zero_count) =
                take(zero, trim_zero_bucket(zero, value, keep, !negative.is_empty(), !positive.is_empty()));
        }
        if !changed {
            return self.clone();
        }
        let compacted = |buckets: Vec<(i32, f64)>| to_spans(buckets.into_iter().filter(|(_, count)| *count != 0.0));
        let (positive_spans, positive_buckets) = compacted(positive);
        let (negative_spans, negative_buckets) = compacted(negative);
        Self {
            zero_count,
            count,
            sum,
            positive_spans,
            positive_buckets,
            negative_spans,
            negative_buckets,
            custom_values: self.custom_values.clone(),
            ..*self
        }
    }

    fn trim_bucket(&self, bucket: &Bucket, value: f64, keep: Keep) -> Remaining {
        let (inside, outside) = match keep {
            Keep::Below => (bucket.upper <= value, bucket.lower >= value),
            Keep::Above => (bucket.lower >= value, bucket.upper <= value),
        };
        if inside {
            return Remaining { count: bucket.count, middle: self.middle(bucket.lower, bucket.upper) };
        }
        if outside || value.is_nan() {
            return Remaining { count: 0.0, middle: 0.0 };
        }
        if bucket.lower.is_infinite() || bucket.upper.is_infinite() {
            return trim_infinite_bucket(bucket, value, keep);
        }
        let below = bucket.count * self.share_below(bucket, value);
        match keep {
            Keep::Below => Remaining { count: below, middle: self.middle(bucket.lower, value) },
            Keep::Above => Remaining { count: bucket.count - below, middle: self.middle(value, bucket.upper) },
        }
    }

    /// Returns the assumed mean of the observations between two bounds, as for the variance.
    fn middle(&self, lower: f64, upper: f64) -> f64 {
        match (lower.is_infinite(), upper.is_infinite()) {
            (true, true) => 0.0,
            (true, false) if upper > 0.0 => upper / 2.0,
            (true, false) => upper,
            (false, true) => lower,
            (false, false) if self.uses_custom_buckets() => f64::midpoint(lower, upper),
            (false, false) => (lower * upper).abs().sqrt().copysign(if lower < 0.0 { -1.0 } else { 1.0 }),
        }
    }
}

/// Trims the zero bucket, which ends at 0 if one side of zero has no observations.
fn trim_zero_bucket(zero: Bucket, value: f64, keep: Keep, has_negative: bool, has_positive: bool) -> Remaining {
    let lower = if has_positive && !has_negative { 0.0 } else { zero.lower };
    let upper = if has_negative && !has_positive { 0.0 } else { zero.upper };
    let whole = Remaining { count: zero.count, middle: f64::midpoint(lower, upper) };
    let none = Remaining { count: 0.0, middle: 0.0 };
    let part = |from: f64, to: f64| Remaining {
        count: zero.count * ((to - from) / (upper - lower)),
        middle: f64::midpoint(from, to),
    };
    match keep {
        Keep::Below if value <= lower => none,
        Keep::Below if value >= upper => whole,
        Keep::Below => part(lower, value),
        Keep::Above if value <= lower => whole,
        Keep::Above if value >= upper => none,
        Keep::Above => part(value, upper),
    }
}

/// Trims a bucket with an infinite bound. The first custom bucket is assumed to start at 0 if its upper bound is positive. In any other
/// bucket the values of the observations are unknown, so that it is kept or removed as a whole.
fn trim_infinite_bucket(bucket: &Bucket, value: f64, keep: Keep) -> Remaining {
    let all = |middle| Remaining { count: bucket.count, middle };
    let none = Remaining { count: 0.0, middle: 0.0 };
    if bucket.lower == f64::NEG_INFINITY {
        let from_zero = bucket.upper > 0.0 && bucket.upper.is_finite();
        return match keep {
            Keep::Below if from_zero && value > 0.0 => {
                Remaining { count: bucket.count * value / bucket.upper, middle: value / 2.0 }
            }
            Keep::Below if bucket.upper <= 0.0 => all(value),
            Keep::Below => none,
            Keep::Above if from_zero && value >= 0.0 => Remaining {
                count: bucket.count * (1.0 - value / bucket.upper),
                middle: f64::midpoint(value, bucket.upper),
            },
            Keep::Above => none,
        };
    }
    match keep {
        Keep::Above if value >= bucket.lower => all(value),
        _ => none,
    }
}
