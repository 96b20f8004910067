//! Arithmetic for the values of counters.

use crate::histogram::Combined;
use crate::{CounterResetHint, FloatHistogram, HistogramError};
use std::sync::Arc;

/// A value of a counter: a float or a native histogram.
pub trait CounterValue: Clone {
    /// Returns whether the value is NaN or a stale marker.
    fn is_missing(&self) -> bool;
    /// Returns the float, or the number of observations of a histogram.
    fn count(&self) -> f64;
    /// Returns whether the counter was reset between `previous` and this value.
    fn is_reset(&self, previous: &Self) -> bool;
    /// Returns whether it is the value before a [delta](crate::deltas).
    fn precedes_delta(&self) -> bool;
    /// Adds another value.
    #[must_use]
    fn plus(&self, other: &Self) -> Self;
    /// Subtracts another value.
    #[must_use]
    fn minus(&self, other: &Self) -> Self;
    /// Multiplies the value by `factor`.
    #[must_use]
    fn times(&self, factor: f64) -> Self;
    /// Like [`CounterValue::times`], for an estimate that may be rounded.
    #[must_use]
    fn about(&self, factor: f64) -> Self {
        self.times(factor)
    }
}

impl CounterValue for f64 {
    #[inline]
    fn is_missing(&self) -> bool {
        self.is_nan()
    }

    #[inline]
    fn count(&self) -> f64 {
        *self
    }

    #[inline]
    fn is_reset(&self, previous: &Self) -> bool {
        self < previous
    }

    #[inline]
    fn precedes_delta(&self) -> bool {
        is_negative_zero(*self)
    }

    #[inline]
    fn plus(&self, other: &Self) -> Self {
        self + other
    }

    #[inline]
    fn minus(&self, other: &Self) -> Self {
        self - other
    }

    #[inline]
    fn times(&self, factor: f64) -> Self {
        self * factor
    }

    /// After one long fraction, all later samples of an XOR chunk take eight bytes.
    #[inline]
    fn about(&self, factor: f64) -> Self {
        if self.fract() == 0.0 { (self * factor * 16.0).round() / 16.0 } else { self * factor }
    }
}

impl CounterValue for Arc<FloatHistogram> {
    fn is_missing(&self) -> bool {
        self.is_stale()
    }

    fn count(&self) -> f64 {
        self.count
    }

    fn is_reset(&self, previous: &Self) -> bool {
        self.detect_reset(previous)
    }

    fn precedes_delta(&self) -> bool {
        self.count == 0.0 && is_negative_zero(self.sum)
    }

    fn plus(&self, other: &Self) -> Self {
        combined(self, FloatHistogram::plus(self, other))
    }

    fn minus(&self, other: &Self) -> Self {
        combined(self, FloatHistogram::minus(self, other))
    }

    fn times(&self, factor: f64) -> Self {
        let mut histogram = FloatHistogram::clone(self);
        histogram.multiply_by(factor);
        Self::new(histogram)
    }
}

/// Returns the result of an operation on `histogram`. Exponential and custom buckets cannot be combined; the histogram
/// is returned unchanged then, and PromQL reports the change.
fn combined(histogram: &Arc<FloatHistogram>, result: Result<Combined, HistogramError>) -> Arc<FloatHistogram> {
    let Ok(result) = result else { return Arc::clone(histogram) };
    // Totals never decrease, but without this hint PromQL could take a rounding error for a counter reset.
    let counter_reset_hint = match histogram.counter_reset_hint {
        CounterResetHint::Gauge => CounterResetHint::Gauge,
        _ => CounterResetHint::NotReset,
    };
    Arc::new(FloatHistogram { counter_reset_hint, ..result.histogram })
}

/// Returns whether a float is the value before a [delta](crate::deltas).
pub(crate) fn is_negative_zero(value: f64) -> bool {
    value == 0.0 && value.is_sign_negative()
}
