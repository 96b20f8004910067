//! Native histograms, with exponential or custom buckets. Prometheus calls this type a float histogram.
//!
//! This module defines the type. Its submodules implement the operations: iteration over buckets, sums and means ([`HistogramSum`],
//! [`HistogramMean`]), counter resets, quantiles and fractions, trimming, and text formats. All operations are pure. Classic histograms,
//! which are series with the label `le`, are in [`classic`](crate::classic).

mod accumulate;
mod bounds;
mod buckets;
mod custom;
mod error;
mod reset;
mod sparse;
mod statistics;
mod text;
mod trim;
mod validate;

#[cfg(test)]
mod tests;

pub use accumulate::{Accumulator, Combined, HistogramMean, HistogramSum, PlainSum};
pub use bounds::{MAX_EXPONENTIAL_SCHEMA, MIN_EXPONENTIAL_SCHEMA, is_exponential, upper_bound};
pub use buckets::{Bucket, Indexed};
pub use error::HistogramError;
pub use sparse::Count;
pub use statistics::NanObservations;
pub use trim::Keep;

use std::sync::Arc;

/// Whether a counter was reset before a histogram.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum CounterResetHint {
    /// Unknown: compare with the previous sample.
    #[default]
    Unknown,
    /// The counter was reset before this sample.
    Reset,
    /// The counter was not reset.
    NotReset,
    /// The histogram is a gauge, for which resets have no meaning.
    Gauge,
}

/// A sequence of consecutive buckets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Span {
    /// Gap to the end of the previous span. For the first span, this is the index of its first bucket.
    pub offset: i32,
    /// Number of buckets.
    pub length: u32,
}

/// The schema of histograms with custom bucket bounds.
pub const CUSTOM_BUCKETS_SCHEMA: i32 = -53;

/// A native histogram with float counts. The counts of the buckets are absolute, not deltas.
#[derive(Debug, Clone, Default)]
pub struct FloatHistogram {
    /// Whether the counter was reset before this sample.
    pub counter_reset_hint: CounterResetHint,
    /// -4..=8: exponential buckets with the base 2^(2^-schema). [`CUSTOM_BUCKETS_SCHEMA`]: custom bounds.
    pub schema: i32,
    /// Width of the zero bucket.
    pub zero_threshold: f64,
    /// Number of observations in the zero bucket.
    pub zero_count: f64,
    /// Total number of observations.
    pub count: f64,
    /// Sum of all observations.
    pub sum: f64,
    /// Spans of the positive buckets.
    pub positive_spans: Vec<Span>,
    /// Spans of the negative buckets.
    pub negative_spans: Vec<Span>,
    /// Counts of the positive buckets, as many as the positive spans contain.
    pub positive_buckets: Vec<f64>,
    /// Counts of the negative buckets, as many as the negative spans contain.
    pub negative_buckets: Vec<f64>,
    /// Upper bounds of custom buckets in ascending order, without the last one, which is +Inf. Only set with the custom schema.
    pub custom_values: Option<Arc<[f64]>>,
}

impl FloatHistogram {
    /// Returns the stale marker for a series of histograms.
    pub fn stale() -> Self {
        Self { sum: f64::from_bits(crate::STALE_NAN_BITS), ..Self::default() }
    }

    /// Returns whether this is a stale marker: its sum has the bits of the stale NaN.
    pub fn is_stale(&self) -> bool {
        crate::is_stale_nan(self.sum)
    }

    /// Returns whether the buckets have custom bounds.
    pub fn uses_custom_buckets(&self) -> bool {
        self.schema == CUSTOM_BUCKETS_SCHEMA
    }

    /// Returns the custom bounds, which are empty for exponential buckets.
    pub fn custom_bounds(&self) -> &[f64] {
        self.custom_values.as_deref().unwrap_or_default()
    }

    /// Returns the size in bytes as Prometheus counts it for its limits of samples.
    pub fn size_bytes(&self) -> usize {
        let parts = self.positive_spans.len()
            + self.negative_spans.len()
            + self.positive_buckets.len()
            + self.negative_buckets.len()
            + self.custom_bounds().len();
        168 + 8 * parts
    }

    /// Returns the number of float samples for which the histogram counts in limits. One sample has 16 bytes: a value and a timestamp.
    pub fn sample_count(&self) -> usize {
        (self.size_bytes() + 8) / 16
    }

    /// Removes empty buckets and merges adjacent spans.
    pub fn compact(&mut self) {
        let is_compact = |spans: &[Span], buckets: &[f64]| {
            spans.iter().enumerate().all(|(at, span)| span.length > 0 && (at == 0 || span.offset > 0))
                && spans.iter().map(|span| span.length as usize).sum::<usize>() == buckets.len()
                && !buckets.contains(&0.0)
        };
        if is_compact(&self.positive_spans, &self.positive_buckets)
            && is_compact(&self.negative_spans, &self.negative_buckets)
        {
            return;
        }
        let populated = |bucket: &(i32, f64)| bucket.1 != 0.0;
        let (spans, buckets) = sparse::to_spans(self.positive_indexed().filter(populated));
        (self.positive_spans, self.positive_buckets) = (spans, buckets);
        let (spans, buckets) = sparse::to_spans(self.negative_indexed().filter(populated));
        (self.negative_spans, self.negative_buckets) = (spans, buckets);
    }

    /// Returns the histogram without empty buckets.
    #[must_use]
    pub fn compacted(mut self) -> Self {
        self.compact();
        self
    }
}

impl PartialEq for FloatHistogram {
    /// Compares the bits of the fields, and the buckets however they are split into spans. The counter reset hint is ignored.
    fn eq(&self, other: &Self) -> bool {
        let same = |a: f64, b: f64| a.to_bits() == b.to_bits();
        self.schema == other.schema
            && self.zero_threshold == other.zero_threshold
            && same(self.zero_count, other.zero_count)
            && same(self.count, other.count)
            && same(self.sum, other.sum)
            && custom::same_bounds(self.custom_bounds(), other.custom_bounds())
            && same_buckets(self.positive_indexed(), other.positive_indexed())
            && same_buckets(self.negative_indexed(), other.negative_indexed())
    }
}

fn same_buckets(a: Indexed<'_>, b: Indexed<'_>) -> bool {
    let bits = |(index, count): (i32, f64)| (index, count.to_bits());
    a.map(bits).eq(b.map(bits))
}
