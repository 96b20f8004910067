//! Sums and means of histograms.
//!
//! An [`Accumulator`] stores its buckets in two sorted columns and adds one histogram after the other. It reconciles different schemas,
//! zero buckets and custom bounds. With [`Sum`] as the type of its counts, it compensates for rounding errors in each bucket.

use super::bounds::upper_bound;
use super::custom;
use super::error::HistogramError;
use super::sparse::{Count, Sparse, subtract};
use super::{CounterResetHint, FloatHistogram};
use crate::sum::Sum;
use std::sync::Arc;

/// A histogram to which others are added.
#[derive(Debug, Clone)]
pub struct Accumulator<C> {
    hint: CounterResetHint,
    schema: i32,
    zero_threshold: f64,
    zero: C,
    count: C,
    sum: C,
    positive: Sparse<C>,
    negative: Sparse<C>,
    custom_values: Option<Arc<[f64]>>,
    conflicts: Conflicts,
}

/// Differences between the histograms that were added.
#[derive(Debug, Clone, Copy, Default)]
struct Conflicts {
    reset: bool,
    not_reset: bool,
    bounds_reconciled: bool,
}

/// A sum without compensation for rounding errors, as in binary operators and rates.
pub type PlainSum = Accumulator<f64>;

/// A sum with compensation for rounding errors, as in aggregations.
pub type HistogramSum = Accumulator<Sum>;

/// The result of adding or subtracting two histograms.
#[derive(Debug, Clone)]
pub struct Combined {
    /// The result, compacted.
    pub histogram: FloatHistogram,
    /// Whether one histogram reports a counter reset and the other reports none.
    pub conflicting_resets: bool,
    /// Whether the custom bounds differ. The result only has the bounds that are in both histograms.
    pub bounds_reconciled: bool,
}

/// Returns the index of a bucket in a schema that is coarser by `steps`.
fn coarser(index: i32, steps: i32) -> i32 {
    (index.wrapping_sub(1) >> steps.clamp(0, 31)).wrapping_add(1)
}

impl<C: Count> Accumulator<C> {
    /// Starts with `first`.
    pub fn new(first: &FloatHistogram) -> Self {
        let mut conflicts = Conflicts::default();
        conflicts.note(first.counter_reset_hint);
        Self {
            hint: first.counter_reset_hint,
            schema: first.schema,
            zero_threshold: first.zero_threshold,
            zero: C::of(first.zero_count),
            count: C::of(first.count),
            sum: C::of(first.sum),
            positive: Sparse::collect(first.positive_indexed()),
            negative: Sparse::collect(first.negative_indexed()),
            custom_values: first.custom_values.clone(),
            conflicts,
        }
    }

    /// Adds `other`.
    ///
    /// # Errors
    /// [`HistogramError::MixedSchemas`] if only one of the two has custom buckets. Nothing is added in this case.
    pub fn add(&mut self, other: &FloatHistogram) -> Result<(), HistogramError> {
        self.combine(other, false)
    }

    /// Subtracts `other`. The result is a gauge.
    ///
    /// # Errors
    /// The errors of [`Accumulator::add`].
    pub fn sub(&mut self, other: &FloatHistogram) -> Result<(), HistogramError> {
        self.combine(other, true)?;
        self.hint = CounterResetHint::Gauge;
        Ok(())
    }

    /// Returns whether some of the histograms reported a counter reset and others reported none.
    pub fn conflicting_resets(&self) -> bool {
        self.conflicts.reset && self.conflicts.not_reset
    }

    /// Returns whether custom bounds differed, so that only the common ones remain.
    pub fn bounds_reconciled(&self) -> bool {
        self.conflicts.bounds_reconciled
    }

    /// Returns the result, compacted.
    pub fn histogram(&self) -> FloatHistogram {
        let (positive_spans, positive_buckets) = self.positive.to_spans();
        let (negative_spans, negative_buckets) = self.negative.to_spans();
        FloatHistogram {
            counter_reset_hint: self.hint,
            schema: self.schema,
            zero_threshold: self.zero_threshold,
            zero_count: self.zero.value(),
            count: self.count.value(),
            sum: self.sum.value(),
            positive_spans,
            negative_spans,
            positive_buckets,
            negative_buckets,
            custom_values: self.custom_values.clone(),
        }
    }

    /// Returns the size in bytes, for memory budgets.
    pub fn size_bytes(&self) -> usize {
        let bucket = size_of::<i32>() + size_of::<C>();
        size_of::<Self>() + bucket * (self.positive.index.capacity() + self.negative.index.capacity())
    }

    fn combine(&mut self, other: &FloatHistogram, negate: bool) -> Result<(), HistogramError> {
        let own_custom = self.schema == super::CUSTOM_BUCKETS_SCHEMA;
        if own_custom != other.uses_custom_buckets() {
            return Err(HistogramError::MixedSchemas);
        }
        self.hint = merge_hints(self.hint, other.counter_reset_hint);
        self.conflicts.note(other.counter_reset_hint);
        let signed = move |count: f64| if negate { -count } else { count };
        self.count.add(signed(other.count));
        self.sum.add(signed(other.sum));
        if own_custom {
            self.combine_custom(other, signed);
        } else {
            self.combine_exponential(other, signed);
        }
        Ok(())
    }

    fn combine_exponential(&mut self, other: &FloatHistogram, signed: impl Fn(f64) -> f64 + Copy) {
        let other_zero = self.reconcile_zero_buckets(other);
        self.zero.add(signed(other_zero));
        self.reduce_to(other.schema);
        let threshold = self.zero_threshold;
        let schema = other.schema;
        let steps = other.schema.saturating_sub(self.schema);
        if steps == 0 && other.begins_after(threshold) {
            self.positive.add_spans(&other.positive_spans, &other.positive_buckets, signed);
            return self.negative.add_spans(&other.negative_spans, &other.negative_buckets, signed);
        }
        // Buckets within the zero bucket are already part of its count.
        let in_zero = move |bucket: &(i32, f64)| upper_bound(bucket.0, schema, &[]) <= threshold;
        let place = move |(index, count)| (coarser(index, steps), signed(count));
        self.positive.add(other.positive_indexed().skip_while(in_zero).map(place));
        self.negative.add(other.negative_indexed().skip_while(in_zero).map(place));
    }

    fn combine_custom(&mut self, other: &FloatHistogram, signed: impl Fn(f64) -> f64 + Copy) {
        let own = self.custom_values.clone().unwrap_or_default();
        if custom::same_bounds(&own, other.custom_bounds()) {
            return self.positive.add(other.positive_indexed().map(|(index, count)| (index, signed(count))));
        }
        self.conflicts.bounds_reconciled = true;
        let shared = custom::shared_bounds(&own, other.custom_bounds());
        self.positive.remap(|index| custom::index_in(&shared, index, &own));
        self.positive.add(
            other
                .positive_indexed()
                .map(|(index, count)| (custom::index_in(&shared, index, other.custom_bounds()), signed(count))),
        );
        self.custom_values = Some(shared);
    }

    /// Reduces the buckets to `schema` if it is coarser.
    pub(super) fn reduce_to(&mut self, schema: i32) {
        if schema < self.schema {
            let steps = self.schema.saturating_sub(schema);
            self.positive.remap(|index| coarser(index, steps));
            self.negative.remap(|index| coarser(index, steps));
            self.schema = schema;
        }
    }

    /// Widens the zero bucket so that it includes that of `other`. Returns the number of observations of `other` in it.
    fn reconcile_zero_buckets(&mut self, other: &FloatHistogram) -> f64 {
        let mut other_zero = other.zero_count;
        let mut other_threshold = other.zero_threshold;
        loop {
            if self.zero_threshold > other_threshold {
                (other_zero, other_threshold) = other.zero_count_within(self.zero_threshold);
            } else if other_threshold > self.zero_threshold {
                self.widen_zero_bucket(other_threshold);
            } else {
                return other_zero;
            }
        }
    }

    fn widen_zero_bucket(&mut self, threshold: f64) {
        let positive = self.positive.iter();
        let negative = self.negative.iter();
        (self.zero, self.zero_threshold) = count_within(self.schema, self.zero, positive, negative, threshold);
        // The threshold is the end of a populated bucket, or within an empty one.
        self.drop_within(self.zero_threshold);
    }

    /// Removes the buckets that are completely within `threshold` of zero.
    pub(super) fn drop_within(&mut self, threshold: f64) {
        let schema = self.schema;
        for side in [&mut self.positive, &mut self.negative] {
            let outside = side.index.iter().find(|index| upper_bound(**index, schema, &[]) > threshold);
            side.drop_below(outside.copied().unwrap_or(i32::MAX));
        }
    }

    pub(super) fn positive(&self) -> impl Iterator<Item = (i32, C)> + '_ {
        self.positive.iter()
    }

    pub(super) fn negative(&self) -> impl Iterator<Item = (i32, C)> + '_ {
        self.negative.iter()
    }

    fn linear(&mut self, operation: impl Fn(f64) -> f64 + Copy) {
        self.zero = self.zero.linear(operation);
        self.count = self.count.linear(operation);
        self.sum = self.sum.linear(operation);
        self.positive.linear(operation);
        self.negative.linear(operation);
    }

    fn has_overflow(&self) -> bool {
        let infinite = |count: &C| count.value().is_infinite();
        [&self.zero, &self.count, &self.sum].into_iter().any(infinite)
            || self.positive.count.iter().any(infinite)
            || self.negative.count.iter().any(infinite)
    }
}

impl Conflicts {
    fn note(&mut self, hint: CounterResetHint) {
        self.reset |= hint == CounterResetHint::Reset;
        self.not_reset |= hint == CounterResetHint::NotReset;
    }
}

/// Returns the counter reset hint for the sum of two histograms. The sum with a gauge is a gauge. If the hints differ otherwise, the
/// result is unknown.
fn merge_hints(a: CounterResetHint, b: CounterResetHint) -> CounterResetHint {
    match (a, b) {
        (a, b) if a == b => a,
        (CounterResetHint::Gauge, _) | (_, CounterResetHint::Gauge) => CounterResetHint::Gauge,
        _ => CounterResetHint::Unknown,
    }
}

/// Counts the observations within `threshold` of zero. If the threshold is within a populated bucket, it is increased to the end of that
/// bucket. Also returns the resulting threshold.
fn count_within<C: Count>(
    schema: i32,
    zero: C,
    positive: impl Iterator<Item = (i32, C)> + Clone,
    negative: impl Iterator<Item = (i32, C)> + Clone,
    mut threshold: f64,
) -> (C, f64) {
    let bound = |index: i32| upper_bound(index, schema, &[]);
    let one_side = |buckets: &mut dyn Iterator<Item = (i32, C)>, total: &mut C, threshold: f64| {
        for (index, count) in buckets {
            if bound(index.saturating_sub(1)) >= threshold {
                break;
            }
            total.absorb(count);
            if bound(index) > threshold {
                return if count.is_zero() { threshold } else { bound(index) };
            }
        }
        threshold
    };
    loop {
        let mut total = zero;
        threshold = one_side(&mut positive.clone(), &mut total, threshold);
        let grown = one_side(&mut negative.clone(), &mut total, threshold);
        // If the negative side has increased the threshold, the positive side must be counted again.
        if grown > threshold {
            threshold = grown;
        } else {
            return (total, threshold);
        }
    }
}

impl FloatHistogram {
    /// Adds two histograms.
    ///
    /// # Errors
    /// [`HistogramError::MixedSchemas`] if only one of the two has custom buckets.
    pub fn plus(&self, other: &Self) -> Result<Combined, HistogramError> {
        self.combined(other, PlainSum::add)
    }

    /// Subtracts `other` from this histogram. The result is a gauge.
    ///
    /// # Errors
    /// [`HistogramError::MixedSchemas`] if only one of the two has custom buckets.
    pub fn minus(&self, other: &Self) -> Result<Combined, HistogramError> {
        self.minus_with_same_buckets(other).map_or_else(|| self.combined(other, PlainSum::sub), Ok)
    }

    /// Like [`FloatHistogram::minus`], for exponential histograms with the same spans, as in one chunk.
    fn minus_with_same_buckets(&self, other: &Self) -> Option<Combined> {
        let layout = |of: &Self| (of.schema, of.zero_threshold, of.positive_buckets.len(), of.negative_buckets.len());
        if self.uses_custom_buckets()
            || layout(self) != layout(other)
            || (&self.positive_spans, &self.negative_spans) != (&other.positive_spans, &other.negative_spans)
            || !self.begins_after(self.zero_threshold)
        {
            return None;
        }
        let positive = subtract(&self.positive_spans, &self.positive_buckets, &other.positive_buckets);
        let negative = subtract(&self.negative_spans, &self.negative_buckets, &other.negative_buckets);
        let mut conflicts = Conflicts::default();
        [self, other].into_iter().for_each(|histogram| conflicts.note(histogram.counter_reset_hint));
        let histogram = Self {
            counter_reset_hint: CounterResetHint::Gauge,
            zero_count: self.zero_count - other.zero_count,
            count: self.count - other.count,
            sum: self.sum - other.sum,
            positive_spans: positive.0,
            positive_buckets: positive.1,
            negative_spans: negative.0,
            negative_buckets: negative.1,
            custom_values: self.custom_values.clone(),
            ..*self
        };
        Some(Combined {
            histogram,
            conflicting_resets: conflicts.reset && conflicts.not_reset,
            bounds_reconciled: false,
        })
    }

    /// Returns whether the exponential spans begin outside of a zero bucket with this threshold.
    pub(super) fn begins_after(&self, threshold: f64) -> bool {
        let first = [self.positive_spans.first(), self.negative_spans.first()];
        first.into_iter().flatten().all(|span| upper_bound(span.offset, self.schema, &[]) > threshold)
    }

    fn combined(
        &self,
        other: &Self,
        operation: impl Fn(&mut PlainSum, &Self) -> Result<(), HistogramError>,
    ) -> Result<Combined, HistogramError> {
        let mut sum = PlainSum::new(self);
        operation(&mut sum, other)?;
        Ok(Combined {
            histogram: sum.histogram(),
            conflicting_resets: sum.conflicting_resets(),
            bounds_reconciled: sum.bounds_reconciled(),
        })
    }

    /// Multiplies all counts and the sum. With a negative factor, the histogram becomes a gauge.
    pub fn multiply_by(&mut self, factor: f64) {
        self.linear(|count| count * factor);
        self.gauge_if(factor < 0.0);
    }

    /// Divides all counts and the sum. With a negative divisor, the histogram becomes a gauge. With zero, its buckets are removed.
    pub fn divide_by(&mut self, divisor: f64) {
        if divisor == 0.0 {
            self.positive_spans.clear();
            self.positive_buckets.clear();
            self.negative_spans.clear();
            self.negative_buckets.clear();
        }
        self.linear(|count| count / divisor);
        self.gauge_if(divisor < 0.0);
    }

    fn linear(&mut self, operation: impl Fn(f64) -> f64) {
        let counts = self.positive_buckets.iter_mut().chain(&mut self.negative_buckets);
        for count in counts.chain([&mut self.zero_count, &mut self.count, &mut self.sum]) {
            *count = operation(*count);
        }
    }

    fn gauge_if(&mut self, gauge: bool) {
        if gauge {
            self.counter_reset_hint = CounterResetHint::Gauge;
        }
    }

    /// Returns the histogram in a coarser schema, compacted. A histogram that is not finer or has custom buckets is returned unchanged.
    #[must_use]
    pub fn reduced_to(&self, schema: i32) -> Self {
        if self.uses_custom_buckets() || schema >= self.schema {
            return self.clone();
        }
        let mut reduced = PlainSum::new(self);
        reduced.reduce_to(schema);
        reduced.histogram()
    }

    /// Counts the observations within `threshold` of zero. It must not be less than the threshold of the histogram. Also returns the
    /// threshold for which the count is valid: `threshold`, or the end of the populated bucket that contains it.
    pub(super) fn zero_count_within(&self, threshold: f64) -> (f64, f64) {
        count_within(self.schema, self.zero_count, self.positive_indexed(), self.negative_indexed(), threshold)
    }
}

/// The mean of histograms: their sum with compensation, divided by their number. If the sum would overflow, the mean is computed
/// incrementally.
#[derive(Debug, Clone)]
pub struct HistogramMean {
    /// The sum, or the mean if `stepwise` is set.
    state: HistogramSum,
    n: f64,
    stepwise: bool,
    /// No count in the sum is greater than this. As long as it is far below the largest float, no overflow is possible.
    ceiling: f64,
}

impl HistogramMean {
    /// Starts with `first`.
    pub fn new(first: &FloatHistogram) -> Self {
        Self { state: HistogramSum::new(first), n: 1.0, stepwise: false, ceiling: largest(first) }
    }

    /// Adds `next` to the mean.
    ///
    /// # Errors
    /// [`HistogramError::MixedSchemas`] if only one of the two has custom buckets.
    pub fn add(&mut self, next: &FloatHistogram) -> Result<(), HistogramError> {
        if !self.stepwise {
            self.ceiling += largest(next);
            if self.ceiling < f64::MAX / 4.0 {
                self.state.add(next)?;
                self.n += 1.0;
                return Ok(());
            }
            let mut tried = self.state.clone();
            tried.add(next)?;
            if !tried.has_overflow() {
                self.state = tried;
                self.n += 1.0;
                return Ok(());
            }
            self.stepwise = true;
            let n = self.n;
            self.state.linear(|count| count / n);
        }
        let mut part = next.clone();
        part.divide_by(self.n + 1.0);
        let weight = self.n / (self.n + 1.0);
        self.state.linear(|count| count * weight);
        self.n += 1.0;
        self.state.add(&part)
    }

    /// Like [`Accumulator::conflicting_resets`].
    pub fn conflicting_resets(&self) -> bool {
        self.state.conflicting_resets()
    }

    /// Like [`Accumulator::bounds_reconciled`].
    pub fn bounds_reconciled(&self) -> bool {
        self.state.bounds_reconciled()
    }

    /// Returns the size in bytes, for memory budgets.
    pub fn size_bytes(&self) -> usize {
        size_of::<Self>() - size_of::<HistogramSum>() + self.state.size_bytes()
    }

    /// Returns the mean, compacted.
    pub fn histogram(&self) -> FloatHistogram {
        if self.stepwise {
            return self.state.histogram();
        }
        let mut mean = self.state.clone();
        mean.linear(|count| count / self.n);
        mean.histogram()
    }
}

/// Returns the largest magnitude of all counts and the sum, or infinity if one of them is NaN.
fn largest(histogram: &FloatHistogram) -> f64 {
    let counts = histogram.positive_buckets.iter().chain(&histogram.negative_buckets);
    counts.chain([&histogram.zero_count, &histogram.count, &histogram.sum]).fold(0.0, |largest, count| {
        let count = if count.is_nan() { f64::INFINITY } else { count.abs() };
        if count > largest { count } else { largest }
    })
}
