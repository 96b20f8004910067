//! Finds the scrape interval at a sample from the samples near it. It therefore does not depend on where chunks or requests begin and end.

use smallvec::SmallVec;

/// Minimum number of distances from which a scrape interval can be determined. At least as many count on each side of a sample.
pub(super) const MIN_DISTANCES: usize = 4;
/// Maximum number of distances that count on each side of a sample.
pub(super) const MAX_DISTANCES: usize = 16;
/// Time on each side of a sample in which distances count, in ms. It is less than the margin that a part of a query reads.
const REACH: i64 = 4 * 60_000;

/// Room for a sample, the next one, and those on both sides.
pub(super) type Times = SmallVec<[i64; 2 * MAX_DISTANCES + 2]>;

/// Returns the distances near the one that follows the sample at the index `at`.
fn distances(times: &[i64], at: usize) -> impl ExactSizeIterator<Item = i64> + Clone {
    let (before, after) = (&times[at.saturating_sub(MAX_DISTANCES)..at], times.get(at + 2..).unwrap_or_default());
    let next = times.get(at + 1).unwrap_or(&times[at]);
    let earlier = before.iter().filter(|t| times[at].saturating_sub(**t) <= REACH).count();
    let later = after.iter().take(MAX_DISTANCES).filter(|t| t.saturating_sub(*next) <= REACH).count();
    let (begin, end) = (at.saturating_sub(earlier.max(MIN_DISTANCES)), at + 2 + later.max(MIN_DISTANCES));
    times[begin..end.min(times.len())].windows(2).map(|pair| pair[1] - pair[0])
}

/// Returns the median of the distances near the sample at the index `at`, in ms; `None` if there are too few.
pub(super) fn interval(times: &[i64], at: usize) -> Option<i64> {
    let mut distances: Times = distances(times, at).collect();
    let middle = distances.len().checked_sub(1)? / 2;
    (distances.len() >= MIN_DISTANCES).then(|| *distances.select_nth_unstable(middle).1)
}

/// Returns whether `distance` is a gap for the [`interval`] at the index `at`. This is faster than finding the interval.
pub(super) fn is_gap_at(times: &[i64], at: usize, distance: i64) -> Option<bool> {
    let all = distances(times, at);
    (all.len() >= MIN_DISTANCES).then(|| 2 * all.clone().filter(|other| is_gap(distance, *other)).count() >= all.len())
}

/// Returns whether a distance between two samples is a gap: more than 1.5 scrape intervals.
pub(super) fn is_gap(distance: i64, interval: i64) -> bool {
    distance > interval.saturating_mul(3) / 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn distant_samples_do_not_change_the_interval(
            distances in prop::collection::vec(10_000..50_000i64, 0..120),
            (at, distance) in (any::<prop::sample::Index>(), 10_000..90_000i64),
        ) {
            let sum = |t: &mut i64, distance: i64| { *t += distance; Some(*t) };
            let times: Vec<i64> = [0].into_iter().chain(distances).scan(0, sum).collect();
            let at = at.index(times.len());
            let (begin, end) = (times.partition_point(|t| *t < times[at] - 300_000), times.partition_point(|t| *t <= times[at] + 300_000));
            prop_assert_eq!(interval(&times[begin..end], at - begin), interval(&times, at));
            prop_assert_eq!(is_gap_at(&times, at, distance), interval(&times, at).map(|interval| is_gap(distance, interval)));
        }
    }
}
