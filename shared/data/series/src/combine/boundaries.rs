//! Finds the series that may have a scrape twice because they begin or end at a boundary of merged blocks.
//!
//! The compactor merges each block without its neighbours. For example, a series begins just before 12:00. The replica `b` scrapes it at
//! 11:59:50, and `a` at 12:00:10. The first block has only the sample of `b`, and the second one prefers that of `a`. Neither block shows that
//! both stand for the same scrape.
//!
//! The invariant: such samples are kept, because they could also be irregular ones of a single source. The result says so.

use super::columns::is_stale_marker;
use farview_model::{Samples, TimeRange};

/// Blocks begin at multiples of this time, in ms.
const BLOCK_LENGTH: i64 = 2 * 3_600_000;
/// Number of samples on each side of a boundary that are compared.
const COMPARED: usize = 3;

/// Returns whether samples that were read for a range have uneven distances at a boundary, next to the start or the end of their series.
pub(crate) fn may_have_scrape_twice(samples: &Samples, range: TimeRange) -> bool {
    let is_marker = |at: usize| is_stale_marker(samples.values[at]);
    let has_ended = |at: usize| is_stale_marker(samples.histograms[at].sum);
    any_is_uneven(&samples.timestamps, is_marker, range)
        || any_is_uneven(&samples.histogram_timestamps, has_ended, range)
}

fn any_is_uneven(times: &[i64], is_marker: impl Fn(usize) -> bool, range: TimeRange) -> bool {
    let mut at = 0;
    while let Some(time) = times.get(at) {
        if is_uneven(times, at, &is_marker, range) {
            return true;
        }
        at += times[at..].partition_point(|other| other.div_euclid(BLOCK_LENGTH) == time.div_euclid(BLOCK_LENGTH));
    }
    false
}

/// `after` is the index of the first sample after a boundary.
fn is_uneven(times: &[i64], after: usize, is_marker: impl Fn(usize) -> bool, range: TimeRange) -> bool {
    let earlier = after.saturating_sub(COMPARED)..after;
    let later = after..times.len().min(after + COMPARED);
    let previous_marker = earlier.clone().rfind(|at| is_marker(*at));
    let next_marker = later.clone().find(|at| is_marker(*at));
    let first = previous_marker.map_or(earlier.start, |at| at + 1);
    let last = next_marker.unwrap_or(later.end - 1);
    let distances = || times[first..=last].array_windows().map(|[a, b]| b - a);
    let longest = distances().max().unwrap_or(0);
    let is_near = times[after].rem_euclid(BLOCK_LENGTH) <= longest + longest / 10;
    let begins = previous_marker.is_some() || first == 0 && times[first].saturating_sub(range.mint) > longest;
    let ends = next_marker.is_some() || last + 1 == times.len() && range.maxt.saturating_sub(times[last]) > longest;
    let count = last + 1 - first - usize::from(next_marker.is_some());
    // A single distance has nothing to compare with.
    let are_uneven = distances().len() == 1 || distances().any(|distance| distance < longest - longest / 50);
    is_near && (begins || ends) && count > 1 && are_uneven
}
