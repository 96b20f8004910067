//! The form in which the deltas of OpenTelemetry are stored.
//!
//! A delta is the number of events in an interval. It is stored as a counter that was reset a millisecond earlier: [`RESET`], and then the
//! value. For example, 100 events at 12:00:30 are the samples `-0` at 12:00:29.999 and `100` at 12:00:30. This needs no state, so it is right
//! with any number of receivers, with repeated requests, and with several processes that share a series.
//!
//! Any reader of counters finds the growth. Prometheus' `rate` would also extrapolate it, which turns a single delta of 100 into 150. No real
//! counter has a negative zero, so Farview recognises deltas by it, and adds them up instead.

use crate::FloatHistogram;
use crate::counter::CounterValue;

/// The value before a delta. For a histogram, it is the sum.
pub const RESET: f64 = -0.0;

/// Number of samples at each end of a series in which a reset is looked for.
const SEARCHED: usize = 4;

/// Returns the histogram before a delta. It has the same layout, so that a chunk keeps it unchanged.
pub fn reset_before(delta: &FloatHistogram) -> FloatHistogram {
    FloatHistogram {
        schema: delta.schema,
        zero_threshold: delta.zero_threshold,
        custom_values: delta.custom_values.clone(),
        sum: RESET,
        ..FloatHistogram::default()
    }
}

/// Returns whether a float is [`RESET`].
pub fn is_reset(value: f64) -> bool {
    crate::counter::is_negative_zero(value)
}

/// Returns whether a series begins or ends with deltas.
#[inline]
pub fn are_deltas<V: CounterValue>(times: &[i64], values: &[V]) -> bool {
    let is_pair = |at: usize| times[at].saturating_sub(times[at - 1]) == 1 && values[at - 1].precedes_delta();
    let count = times.len();
    (1..count.min(SEARCHED)).chain(count.saturating_sub(SEARCHED).max(1)..count).any(is_pair)
}

/// Adds each delta that has taken the place of a reset to the one before it, so that any reader of counters finds it. Returns `None` if
/// there is none.
pub fn joined<V: CounterValue>(times: &[i64], values: &[V]) -> Option<(Vec<i64>, Vec<V>)> {
    let is_delta = |value: &V| !value.is_missing() && !value.precedes_delta();
    let lacks_reset = |at: usize| {
        at > 0 && times[at].saturating_sub(times[at - 1]) == 1 && is_delta(&values[at]) && is_delta(&values[at - 1])
    };
    if !are_deltas(times, values) || !(0..times.len()).any(lacks_reset) {
        return None;
    }
    let mut all: Vec<(i64, V)> = Vec::with_capacity(times.len());
    for at in 0..times.len() {
        match all.last_mut().filter(|_| lacks_reset(at)) {
            Some((_, sum)) => *sum = sum.plus(&values[at]),
            None => all.push((times[at], values[at].clone())),
        }
    }
    Some(all.into_iter().unzip())
}

/// Returns the growth that a sample adds. The series may have been an ordinary counter at that time.
pub fn growth<V: CounterValue>(times: &[i64], values: &[V], at: usize) -> Option<V> {
    let value = &values[at];
    let before = at.checked_sub(1).filter(|_| !value.is_missing() && !value.precedes_delta())?;
    // The delta of another process can take the place of a reset.
    let is_whole = times[at].saturating_sub(times[before]) == 1 || value.is_reset(&values[before]);
    if is_whole { Some(value.clone()) } else { Some(value.minus(&values[before])).filter(|one| !one.is_missing()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deltas_of_two_processes_count_although_one_reset_is_overwritten() {
        let times = [9, 10, 11, 59, 60];
        let values = [RESET, 3.0, 5.0, RESET, 7.0];
        assert!(are_deltas(&times, &values));
        assert_eq!(Vec::from_iter((0..5).filter_map(|at| growth(&times, &values, at))), [3.0, 5.0, 7.0]);
    }

    #[test]
    fn a_counter_that_begins_at_zero_has_no_deltas() {
        assert!(!are_deltas(&[9, 10], &[0.0, 3.0]) && !are_deltas(&[9, 11], &[RESET, 3.0]));
    }
}
