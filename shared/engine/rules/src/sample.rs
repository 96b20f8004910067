//! The samples that rules read and write.

use crate::EvalError;
use farview_model::{FloatHistogram, Labels, STALE_NAN_BITS, Series};
use farview_promql::engine::Value;
use std::sync::Arc;

/// One sample of a series.
#[derive(Debug, Clone, PartialEq)]
pub struct Sample {
    /// The labels of the series.
    pub labels: Labels,
    /// The timestamp.
    pub t: i64,
    /// The value, or 0 for a histogram.
    pub value: f64,
    /// The value, if it is a native histogram.
    pub histogram: Option<Arc<FloatHistogram>>,
}

impl Sample {
    /// Creates a float sample.
    pub fn float(labels: Labels, t: i64, value: f64) -> Self {
        Self { labels, t, value, histogram: None }
    }

    /// Creates a stale marker.
    pub fn stale(labels: Labels, t: i64) -> Self {
        Self::float(labels, t, f64::from_bits(STALE_NAN_BITS))
    }
}

/// Evaluates an instant query for the function `query` of templates.
pub type QueryFn<'a> = dyn FnMut(&str) -> Result<Vec<Sample>, String> + 'a;

/// Returns the samples of an instant query. A scalar is a sample without labels.
///
/// # Errors
/// [`EvalError::NotAVector`] for a string or a range vector.
pub fn samples_of(value: Value) -> Result<Vec<Sample>, EvalError> {
    let sample = |mut series: Series| match series.histograms.pop() {
        Some((t, histogram)) => Some(Sample { labels: series.labels, t, value: 0.0, histogram: Some(histogram) }),
        None => Some(Sample::float(series.labels, series.timestamps.pop()?, series.values.pop()?)),
    };
    match value {
        Value::Scalar(t, value) => Ok(vec![Sample::float(Labels::empty(), t, value)]),
        Value::Vector(series) => Ok(series.into_iter().filter_map(sample).collect()),
        Value::String(..) | Value::Matrix(_) => Err(EvalError::NotAVector),
    }
}
