//! `sum_over_time` and `avg_over_time` for windows that overlap, with the same bits as the compensated sums of Prometheus.
//!
//! A compensated sum consists of the plain sum and the sum of its rounding errors. Unless the values of a series differ by many orders
//! of magnitude, the errors are added without an error of their own. The compensation is then the exact sum minus the plain sum.
//!
//! Exact sums are differences of running totals. Each value is split into a high and a low part, which have so few bits that their
//! totals are not rounded. Only the mean needs the plain sum as well, because it divides sum and compensation separately.

use super::{Windows, each_float_window};
use crate::exec::column::Column;
use smallvec::SmallVec;

/// Number of windows whose plain sums are calculated together.
const LANES: usize = 8;
/// Range for the largest magnitude of a series, far from overflow and underflow.
const MAGNITUDES: std::ops::Range<f64> = 1e-200..1e200;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Total {
    Sum,
    Mean,
}

/// The values `lo..hi` at step `k`.
#[derive(Debug, Clone, Copy)]
struct Window {
    k: usize,
    lo: usize,
    hi: usize,
}

/// Sets the steps of `out`, and returns the number of samples in all windows. Returns `None` and sets nothing if each window has to be
/// added up separately, or if that is faster.
pub(super) fn evaluate(
    total: Total,
    windows: Windows,
    times: &[i64],
    values: &[f64],
    scratch: &mut Vec<f64>,
    out: &mut Column,
) -> Option<u64> {
    if windows.grid.count < 3 || windows.range / 2 < windows.grid.step {
        return None;
    }
    let has_low_parts = running_totals(values, scratch)?;
    let (totals, _) = scratch.as_chunks::<2>();
    let exact = |lo: usize, hi: usize| (totals[hi][0] - totals[lo][0], totals[hi][1] - totals[lo][1]);
    let mut seen = 0;
    if total == Total::Sum || !has_low_parts {
        each_float_window(windows, times, |k, lo, hi| {
            seen += (hi - lo) as u64;
            let (high, low) = exact(lo, hi);
            // Without low parts, the plain sum is exact.
            out.set(k, if total == Total::Sum { high + low } else { high / (hi - lo) as f64 });
        });
        return Some(seen);
    }
    let mut set_means = |group: &[Window]| {
        for (Window { k, lo, hi }, plain) in group.iter().zip(plain_sums(group, values)) {
            let (high, low) = exact(*lo, *hi);
            let count = (hi - lo) as f64;
            out.set(*k, plain / count + ((high - plain) + low) / count);
        }
    };
    let mut group: SmallVec<Window, LANES> = SmallVec::new();
    each_float_window(windows, times, |k, lo, hi| {
        seen += (hi - lo) as u64;
        group.push(Window { k, lo, hi });
        if group.len() == LANES {
            set_means(&group);
            group.clear();
        }
    });
    set_means(&group);
    Some(seen)
}

/// Replaces `totals` by the sums of the high and the low parts before each position, alternately. Returns whether there are low parts,
/// or `None` if the sums would not be exact.
fn running_totals(values: &[f64], totals: &mut Vec<f64>) -> Option<bool> {
    let magnitude: f64 = values.iter().map(|value| value.abs()).sum();
    if magnitude != 0.0 && !MAGNITUDES.contains(&magnitude) {
        return None;
    }
    // Adding and subtracting 1.5 times a power of two rounds a small number to a multiple of the last bit of that power. Sums of such
    // multiples are exact up to twice the power.
    let rounder = |at_least: f64| 1.5 * f64::from_bits((((4.0 * at_least).to_bits() >> 52) + 1) << 52);
    let coarse = rounder(magnitude);
    // A low part, and a rounding error of a plain sum, is less than the last bit of `coarse`.
    let fine = rounder(coarse * f64::EPSILON * values.len() as f64);
    totals.clear();
    totals.resize(2 * values.len() + 2, 0.0);
    let mut sums = [0.0; 2];
    let mut has_low_parts = false;
    let mut is_exact = true;
    for (value, slot) in values.iter().zip(totals[2..].as_chunks_mut().0) {
        let high = (value + coarse) - coarse;
        let low = value - high;
        has_low_parts |= low != 0.0;
        is_exact &= (low + fine) - fine == low;
        sums = [sums[0] + high, sums[1] + low];
        *slot = sums;
    }
    is_exact.then_some(has_low_parts)
}

/// Adds the values of each window in order. The values that all windows contain are added to all sums at once.
#[inline(never)]
fn plain_sums(group: &[Window], values: &[f64]) -> [f64; LANES] {
    let mut sums = [0.0; LANES];
    let (Some(first), Some(last)) = (group.first(), group.last()) else { return sums };
    let add = |sum: f64, values: &[f64]| values.iter().fold(sum, |sum, value| sum + value);
    for (sum, window) in sums.iter_mut().zip(group) {
        *sum = add(0.0, &values[window.lo..window.hi.min(last.lo)]);
    }
    let common = last.lo..first.hi.max(last.lo);
    sums = values[common.clone()].iter().fold(sums, |sums, value| sums.map(|sum| sum + value));
    for (sum, window) in sums.iter_mut().zip(group) {
        *sum = add(*sum, &values[common.end.min(window.hi)..window.hi]);
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::super::float::{mean, sum};
    use super::*;
    use crate::grid::Grid;
    use farview_model::Labels;
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// Asserts that the results have the bits of compensated sums. Returns whether the shortcut was taken.
    fn check(values: &[f64], step: i64, range: i64) -> bool {
        let times: Vec<i64> = (0..values.len() as i64).map(|i| i * 10 + i / 50 * 200).collect();
        let windows =
            Windows { grid: Grid { start: -20, step, count: 90, margins: [0; 2] }, at: None, offset: 0, range };
        [(Total::Sum, sum as fn(&[f64]) -> f64), (Total::Mean, mean)].into_iter().all(|(total, compensated)| {
            let [mut found, mut expected] = [(); 2].map(|()| Column::new(Labels::empty(), windows.grid.count));
            let Some(mut seen) = evaluate(total, windows, &times, values, &mut Vec::new(), &mut found) else {
                assert!(found.present.is_empty());
                return false;
            };
            each_float_window(windows, &times, |k, lo, hi| {
                seen -= (hi - lo) as u64;
                expected.set(k, compensated(&values[lo..hi]));
            });
            let bits = |column: &Column| column.values.iter().map(|value| value.to_bits()).collect::<Vec<_>>();
            assert_eq!((bits(&found), found.present, seen), (bits(&expected), expected.present, 0), "{total:?}");
            true
        })
    }

    proptest! {
        #[test]
        fn usual_values_take_the_shortcut(
            values in prop_oneof![
                vec((-1_000_000..1_000_000).prop_map(f64::from), 0..300),
                vec((-1_000_000..1_000_000).prop_map(|n| f64::from(n) / 100.0), 0..300),
                vec(1e9..2e9, 0..300),
                vec(prop_oneof![Just(0.0), Just(-0.0)], 0..300),
            ],
            step in 1i64..60,
            range in 120i64..2_000,
        ) {
            prop_assert!(check(&values, step, range));
        }

        #[test]
        fn values_of_any_magnitude_have_the_bits_of_compensated_sums(
            values in (0..70, -1_080..960).prop_flat_map(|(spread, least)| {
                vec((-2.0..2.0, 0..=spread).prop_map(move |(value, scale): (f64, i32)| value * 2f64.powi(least + scale)), 0..300)
            }),
            step in 1i64..60,
            range in 1i64..2_000,
        ) {
            check(&values, step, range);
        }
    }

    #[test]
    fn special_values_are_left_to_the_compensated_sums() {
        for special in [f64::NAN, f64::INFINITY, f64::MAX, 1e100, 1e-100] {
            assert!(!check(&[1.0, special, 1.0, -special], 10, 100), "{special}");
        }
    }
}
