//! `rate`, `irate` and `increase` of [deltas](farview_model::deltas), which are added up without extrapolation.

use super::histogram::{self, Value};
use super::{Findings, RangeFn, Task, Window};
use crate::exec::column::Column;
use farview_model::counter::CounterValue;
use farview_model::deltas::{are_deltas, growth};
use farview_model::{CounterResetHint, FloatHistogram, Samples};
use std::ops::Range;
use std::sync::Arc;

/// Returns whether this module evaluates a function for a series.
#[inline]
pub(super) fn applies(function: RangeFn, samples: &Samples) -> bool {
    matches!(function, RangeFn::Rate | RangeFn::Irate | RangeFn::Increase)
        && (are_deltas(&samples.timestamps, &samples.values)
            || are_deltas(&samples.histogram_timestamps, &samples.histograms))
}

/// `irate` is the same as `rate`. The time between two deltas says nothing about their intervals.
pub(super) fn evaluate(task: &Task, samples: &Samples, out: &mut Column, findings: &mut Findings) {
    let divisor = if task.function == RangeFn::Increase { 1.0 } else { task.windows.range as f64 / 1_000.0 };
    histogram::each_value(task, samples, out, findings, |Window { lo, hi, hlo, hhi, .. }, findings| {
        let floats = sum(&samples.timestamps, &samples.values, lo..hi);
        match (floats, sum(&samples.histogram_timestamps, &samples.histograms, hlo..hhi)) {
            (floats, None) => Some(Value::Float(floats? / divisor)),
            (None, Some(total)) => {
                let mut total =
                    FloatHistogram { counter_reset_hint: CounterResetHint::Gauge, ..Arc::unwrap_or_clone(total) };
                total.divide_by(divisor);
                Some(Value::Histogram(Arc::new(total.compacted())))
            }
            (Some(_), Some(_)) => {
                findings.mixed_types = true;
                None
            }
        }
    });
}

fn sum<V: CounterValue>(times: &[i64], values: &[V], window: Range<usize>) -> Option<V> {
    window.filter_map(|at| growth(times, values, at)).reduce(|sum, one| sum.plus(&one))
}
