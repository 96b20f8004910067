//! Statistics about the observations in a native histogram: quantiles, fractions, mean and variance.

use super::{Bucket, FloatHistogram};
use crate::sum::Sum;

/// Effect of NaN observations on a result. They are part of the total count but are in no bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NanObservations {
    /// There are no NaN observations.
    None,
    /// The quantile is above all buckets, so that the result is NaN.
    ResultIsNan,
    /// The quantile is skewed upwards.
    SkewsHigher,
    /// The fraction does not include them.
    Excluded,
}

impl FloatHistogram {
    /// Returns the q-quantile. It is -Inf for q below 0, +Inf for q above 1, and NaN if q is NaN or there are no observations. The
    /// interpolation within a bucket is geometric in exponential buckets, and linear in custom buckets and the zero bucket.
    pub fn quantile(&self, q: f64) -> (f64, NanObservations) {
        if q < 0.0 {
            return (f64::NEG_INFINITY, NanObservations::None);
        }
        if q > 1.0 {
            return (f64::INFINITY, NanObservations::None);
        }
        if self.count == 0.0 || q.is_nan() {
            return (f64::NAN, NanObservations::None);
        }
        let has_nan = self.sum.is_nan();
        // Counting from the top is more exact for high quantiles. But NaN observations are in no bucket, so that with them the rank is
        // only known from the bottom.
        let from_below = has_nan || q < 0.5;
        let rank = if from_below { q * self.count } else { (1.0 - q) * self.count };
        let found = if from_below { reach(self.buckets(), rank) } else { reach(self.buckets().rev(), rank) };
        let Some((bucket, reached)) = found else { return (f64::NAN, self.nan_note(NanObservations::ResultIsNan)) };
        let note = self.nan_note(NanObservations::SkewsHigher);
        let (lower, upper) = match self.finite_bounds(&bucket) {
            Ok(bounds) => bounds,
            Err(bound) => return (bound, note),
        };
        let reached = if reached > self.count { self.count } else { reached };
        if reached < rank {
            return match has_nan {
                true => (f64::NAN, NanObservations::ResultIsNan),
                false if from_below => (upper, note),
                false => (lower, note),
            };
        }
        let within = if from_below { rank - (reached - bucket.count) } else { reached - rank };
        let bucket = Bucket { lower, upper, ..bucket };
        (self.value_at(&bucket, within / bucket.count), note)
    }

    /// Returns the fraction of observations between `lower` and `upper`. It is 0 if the range is empty, and NaN if a parameter is NaN or
    /// there are no observations. The interpolation is that of [`FloatHistogram::quantile`].
    pub fn fraction(&self, lower: f64, upper: f64) -> (f64, NanObservations) {
        if self.count == 0.0 || lower.is_nan() || upper.is_nan() {
            return (f64::NAN, NanObservations::None);
        }
        if lower >= upper {
            return (0.0, NanObservations::None);
        }
        let note = self.nan_note(NanObservations::Excluded);
        (((self.rank_of(upper)) - self.rank_of(lower)) / self.count, note)
    }

    /// Returns the number of observations below `value`.
    fn rank_of(&self, value: f64) -> f64 {
        let mut rank = 0.0;
        let mut below = None;
        for bucket in self.buckets() {
            let (lower, upper) = self.sided_bounds(&bucket);
            if lower >= value {
                below = Some(rank);
                break;
            }
            if upper > value {
                below = Some(if lower == f64::NEG_INFINITY {
                    // Interpolation from minus infinity is not possible: the whole bucket counts as below `value`.
                    rank + bucket.count
                } else {
                    rank + bucket.count * self.share_below(&Bucket { lower, upper, ..bucket }, value)
                });
                break;
            }
            rank += bucket.count;
        }
        let all = if self.sum.is_nan() { rank } else { self.count };
        below.filter(|below| below.partial_cmp(&self.count).is_some_and(|order| order.is_le())).unwrap_or(all)
    }

    /// Returns the mean of the observations.
    pub fn average(&self) -> f64 {
        self.sum / self.count
    }

    /// Returns the estimated variance. All observations of a bucket are assumed to be at its geometric mean, in the middle of a custom
    /// bucket, and at 0 in the zero bucket.
    pub fn variance(&self) -> f64 {
        let mean = self.average();
        let mut variance = Sum::default();
        for bucket in self.buckets().filter(|bucket| bucket.count != 0.0) {
            let value = if self.uses_custom_buckets() {
                f64::midpoint(bucket.upper, bucket.lower)
            } else if bucket.lower <= 0.0 && bucket.upper >= 0.0 {
                0.0
            } else {
                (bucket.upper * bucket.lower).sqrt().copysign(bucket.upper)
            };
            let delta = value - mean;
            variance.add(bucket.count * delta * delta);
        }
        variance.value() / self.count
    }

    /// Returns the estimated standard deviation.
    pub fn standard_deviation(&self) -> f64 {
        self.variance().sqrt()
    }

    /// Returns `note` if there are NaN observations. They make the sum NaN and are part of the total count, but are in no bucket. If all
    /// observations are in buckets, the sum is NaN because it includes both infinities.
    fn nan_note(&self, note: NanObservations) -> NanObservations {
        let in_buckets = || self.buckets().map(|bucket| bucket.count).sum::<f64>();
        if self.sum.is_nan() && in_buckets() < self.count { note } else { NanObservations::None }
    }

    /// Returns the bounds for interpolation. If one side of zero has no observations, the zero bucket ends at 0. The first custom bucket
    /// starts at 0.
    fn sided_bounds(&self, bucket: &Bucket) -> (f64, f64) {
        let mut lower = bucket.lower;
        let mut upper = bucket.upper;
        if self.uses_custom_buckets() {
            if lower == f64::NEG_INFINITY && upper > 0.0 {
                lower = 0.0;
            }
        } else if lower < 0.0 && upper > 0.0 {
            if self.negative_buckets.is_empty() && !self.positive_buckets.is_empty() {
                lower = 0.0;
            } else if self.positive_buckets.is_empty() && !self.negative_buckets.is_empty() {
                upper = 0.0;
            }
        }
        (lower, upper)
    }

    /// Like [`FloatHistogram::sided_bounds`]. If a custom bucket has an infinite bound, returns the other bound as an error, which
    /// replaces interpolation.
    fn finite_bounds(&self, bucket: &Bucket) -> Result<(f64, f64), f64> {
        let (lower, upper) = self.sided_bounds(bucket);
        if self.uses_custom_buckets() {
            if lower == f64::NEG_INFINITY {
                return Err(upper);
            }
            if upper == f64::INFINITY {
                return Err(lower);
            }
        }
        Ok((lower, upper))
    }

    fn interpolates_linearly(&self, bucket: &Bucket) -> bool {
        self.uses_custom_buckets() || bucket.lower <= 0.0 && bucket.upper >= 0.0
    }

    /// Returns the value below which `share` of the observations in a bucket are.
    fn value_at(&self, bucket: &Bucket, share: f64) -> f64 {
        if self.interpolates_linearly(bucket) {
            return bucket.lower + (bucket.upper - bucket.lower) * share;
        }
        let lower = bucket.lower.abs().log2();
        let upper = bucket.upper.abs().log2();
        if bucket.lower > 0.0 {
            (lower + (upper - lower) * share).exp2()
        } else {
            -(upper + (lower - upper) * (1.0 - share)).exp2()
        }
    }

    /// Returns the share of observations in a bucket that are below `value`. This is the inverse of [`FloatHistogram::value_at`].
    pub(super) fn share_below(&self, bucket: &Bucket, value: f64) -> f64 {
        if self.interpolates_linearly(bucket) {
            return (value - bucket.lower) / (bucket.upper - bucket.lower);
        }
        let lower = bucket.lower.abs().log2();
        let upper = bucket.upper.abs().log2();
        let value_log = value.abs().log2();
        if value > 0.0 { (value_log - lower) / (upper - lower) } else { 1.0 - (value_log - upper) / (lower - upper) }
    }
}

/// Adds up buckets until `rank` observations are reached. Returns the last bucket and the number of observations up to and including it.
/// `rank` may be higher than the number of observations. Returns `None` if all buckets are empty.
fn reach(buckets: impl Iterator<Item = Bucket>, rank: f64) -> Option<(Bucket, f64)> {
    let mut last = None;
    let mut passed = 0.0;
    for bucket in buckets.filter(|bucket| bucket.count != 0.0) {
        passed += bucket.count;
        last = Some(bucket);
        if passed >= rank {
            break;
        }
    }
    last.map(|bucket| (bucket, passed))
}
