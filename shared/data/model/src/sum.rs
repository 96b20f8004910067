//! Sums with compensation for rounding errors: Kahan's algorithm with Neumaier's improvement, exactly as in Prometheus.

/// A sum and its accumulated rounding error.
///
/// The additions have a fixed order: the compiler neither reorders nor fuses them. The result therefore has the same bits as in
/// Prometheus on platforms without fused multiply-add.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Sum {
    /// The sum without compensation.
    pub sum: f64,
    /// The accumulated rounding error.
    pub compensation: f64,
}

impl Sum {
    /// Creates a sum with the initial value `value`.
    pub const fn new(value: f64) -> Self {
        Self { sum: value, compensation: 0.0 }
    }

    /// Adds `value`.
    #[inline]
    pub fn add(&mut self, value: f64) {
        (self.sum, self.compensation) = kahan_add(value, self.sum, self.compensation);
    }

    /// Returns the sum with compensation.
    #[inline]
    pub fn value(self) -> f64 {
        self.sum + self.compensation
    }
}

/// Adds `value` to `sum` and returns the new sum and compensation. The compensation of an infinite sum is 0.
#[inline(always)]
pub fn kahan_add(value: f64, sum: f64, compensation: f64) -> (f64, f64) {
    let total = sum + value;
    // Choosing between values instead of between calculations lets loops use vector instructions.
    let (larger, smaller) = if sum.abs() >= value.abs() { (sum, value) } else { (value, sum) };
    let compensation = compensation + ((larger - total) + smaller);
    (total, if total.is_infinite() { 0.0 } else { compensation })
}

/// A mean: a sum with compensation that is divided at the end. If the sum would overflow, the mean is computed incrementally.
#[derive(Debug, Clone, Copy)]
pub struct Mean {
    count: f64,
    /// The sum, or the mean if `incremental` is set.
    value: f64,
    compensation: f64,
    incremental: bool,
}

impl Mean {
    /// Creates a mean with the first value.
    pub const fn new(first: f64) -> Self {
        Self { count: 1.0, value: first, compensation: 0.0, incremental: false }
    }

    /// Adds `value`.
    #[inline]
    pub fn add(&mut self, value: f64) {
        self.count += 1.0;
        if !self.incremental {
            let (sum, compensation) = kahan_add(value, self.value, self.compensation);
            if !sum.is_infinite() {
                (self.value, self.compensation) = (sum, compensation);
                return;
            }
            self.incremental = true;
            self.value /= self.count - 1.0;
            self.compensation /= self.count - 1.0;
        }
        let q = (self.count - 1.0) / self.count;
        (self.value, self.compensation) = kahan_add(value / self.count, q * self.value, q * self.compensation);
    }

    /// Returns the mean.
    pub fn value(self) -> f64 {
        if self.incremental {
            self.value + self.compensation
        } else {
            self.value / self.count + self.compensation / self.count
        }
    }
}

/// The smallest float with full precision.
const MIN_NORMAL: f64 = f64::MIN_POSITIVE;

/// Returns whether two values differ by less than `epsilon`, relative to the sum of their magnitudes. Near zero, the smallest normal
/// float is used instead of that sum. NaN is equal to NaN, but the stale marker is equal only to itself.
pub fn almost_equal(a: f64, b: f64, epsilon: f64) -> bool {
    let a_stale = crate::is_stale_nan(a);
    let b_stale = crate::is_stale_nan(b);
    if a_stale || b_stale {
        return a_stale && b_stale;
    }
    if a.is_nan() && b.is_nan() || a == b {
        return true;
    }
    let magnitude = a.abs() + b.abs();
    let difference = (a - b).abs();
    if a == 0.0 || b == 0.0 || magnitude < MIN_NORMAL {
        return difference < epsilon * MIN_NORMAL;
    }
    difference / magnitude.min(f64::MAX) < epsilon
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn rounding_errors_are_compensated() {
        let mut sum = Sum::default();
        for value in [1.0, 1e100, 1.0, -1e100] {
            sum.add(value);
        }
        assert_eq!(sum.value(), 2.0);
    }

    #[test]
    fn an_infinite_sum_stays_infinite() {
        let mut sum = Sum::new(f64::MAX);
        sum.add(f64::MAX);
        sum.add(1.0);
        assert_eq!(sum.value(), f64::INFINITY);
        sum.add(f64::NEG_INFINITY);
        assert!(sum.value().is_nan());
    }

    #[test]
    fn nearly_equal_is_relative() {
        assert!(almost_equal(1e300, 1e300 * (1.0 + 1e-13), 1e-12));
        assert!(!almost_equal(1.0, 1.0 + 1e-11, 1e-12));
        assert!(!almost_equal(0.0, 1e-300, 1e-12));
        assert!(almost_equal(f64::NAN, -f64::NAN, 1e-12));
        assert!(!almost_equal(f64::NAN, f64::from_bits(crate::STALE_NAN_BITS), 1e-12));
        assert!(!almost_equal(f64::INFINITY, f64::NEG_INFINITY, 1e-12));
        assert!(!almost_equal(f64::INFINITY, 1.0, 1e-12));
    }

    proptest! {
        #[test]
        fn a_sum_of_integers_in_any_scale_is_exact(values in prop::collection::vec(-1_000_000i64..1_000_000, 0..200)) {
            let mut sum = Sum::default();
            values.iter().for_each(|value| sum.add(*value as f64 * 2f64.powi(-20)));
            sum.add(1e16);
            sum.add(-1e16);
            prop_assert_eq!(sum.value(), values.iter().sum::<i64>() as f64 * 2f64.powi(-20));
        }
    }
}
