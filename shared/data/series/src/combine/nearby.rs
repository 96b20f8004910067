//! Finds the scrape interval at a sample from the samples near it. It therefore does not depend on where chunks or requests begin and end.

use smallvec::SmallVec;

/// Minimum number of distances from which a scrape interval can be determined. At least as many count on each side of a sample.
pub(super) const MIN_DISTANCES: usize = 4;
/// Maximum number of distances that count on each side of a sample.
pub(super) const MAX_DISTANCES: usize = 16;
/// Time on each side of a sample in which distances count, in ms. It is less than the margin that a part of a query reads.
const REACH: i64 = 4 * 60_000;

/// Room for a sample, the next one, and those on both sides.
pub(super) type Times = SmallVec<i64, { 2 * MAX_DISTANCES + 2 }>;

/// Returns the samples whose distances are near the one that follows the sample at the index `at`; `None` if there are too few.
#[inline(always)]
fn near(times: &[i64], at: usize) -> Option<&[i64]> {
    let before = &times[at.saturating_sub(MAX_DISTANCES)..at];
    let after = times.get(at + 2..).unwrap_or_default();
    let from = times[at].saturating_sub(REACH);
    let until = times.get(at + 1).unwrap_or(&times[at]).saturating_add(REACH);
    let earlier = before.len() - before.partition_point(|t| *t < from);
    let later = after[..after.len().min(MAX_DISTANCES)].partition_point(|t| *t <= until);
    let begin = at.saturating_sub(earlier.max(MIN_DISTANCES));
    let end = at + 2 + later.max(MIN_DISTANCES);
    Some(&times[begin..end.min(times.len())]).filter(|near| near.len() > MIN_DISTANCES)
}

/// Returns the number of distances between `times` that are shorter than `limit`.
#[inline(always)]
fn count_below(times: &[i64], limit: i64) -> usize {
    times.array_windows().map(|[a, b]| ((b - a).wrapping_sub(limit) as u64 >> 63) as usize).sum()
}

/// Returns the deviation of a distance from the nearest multiple of the interval, in ms.
pub(super) fn phase_difference(distance: i64, interval: i64) -> i64 {
    let rest = distance.rem_euclid(interval.max(1));
    rest.min(interval - rest)
}

/// Returns the scrape interval near the sample at the index `at`, in ms; `None` if there are too few samples.
pub(super) fn interval(times: &[i64], at: usize) -> Option<i64> {
    let near = near(times, at)?;
    let median = median(near);
    Some(interval_of_sparse(near, median).unwrap_or(median))
}

/// Returns the scrape interval of a source that lacks many scrapes, if `distance` is a gap for it. Its shortest distance then alternates with
/// multiples of it. An interval that was changed does not alternate, and irregular timestamps are no multiples.
fn interval_of_sparse(near: &[i64], distance: i64) -> Option<i64> {
    let distances = || near.array_windows().map(|[a, b]| b - a);
    let shortest = distances().min().filter(|shortest| is_gap(distance, *shortest))?;
    // The shortest distance has the jitter of two scrapes, and its multiples have that much more.
    let are_multiples = distances().all(|distance| phase_difference(distance, shortest) <= distance / 50);
    let is_long = || distances().map(|distance| is_gap(distance, shortest));
    let changes = is_long().zip(is_long().skip(1)).filter(|(a, b)| a != b).count();
    // A target with its own regular timestamps can have one and two of its intervals between the scrapes, but never also three.
    let lacks_two = distances().any(|distance| distance / 5 > shortest / 2);
    (are_multiples && changes > 1 && lacks_two).then_some(shortest)
}

/// Returns the lower median of the distances between `near`, in ms.
fn median(near: &[i64]) -> i64 {
    // Counting has no branches, and is faster than sorting so few values. Each count narrows the range of the median.
    let middle = (near.len() - 2) / 2;
    let mut median = -1;
    let mut beyond = i64::MAX;
    for distance in near.array_windows().map(|[a, b]| b - a) {
        if (median < distance) & (distance < beyond) {
            (median, beyond) =
                if count_below(near, distance) <= middle { (distance, beyond) } else { (median, distance) };
        }
    }
    median
}

/// Returns whether `distance` is a gap for the [`interval`] at the index `at`. This is faster than finding the interval.
pub(super) fn is_gap_at(times: &[i64], at: usize, distance: i64) -> Option<bool> {
    let near = near(times, at)?;
    let shorter = count_below(near, distance - distance / 3);
    Some(2 * shorter >= near.len() - 1 || shorter > 0 && interval_of_sparse(near, distance).is_some())
}

/// Returns whether a distance between two samples is a gap: more than 1.5 scrape intervals.
pub(super) fn is_gap(distance: i64, interval: i64) -> bool {
    distance > interval.saturating_mul(3) / 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_source_that_lacks_most_scrapes_has_their_interval() {
        let of = |distances: &[i64]| {
            let times =
                Vec::from_iter((0..=distances.len()).map(|count| distances[..count].iter().sum::<i64>() * 1_000));
            (interval(&times, 2), is_gap_at(&times, 2, 30_000))
        };
        assert_eq!(of(&[30, 15, 30, 45, 15, 30, 30]), (Some(15_000), Some(true)));
        let with_jitter = [0, 30_000, 44_800, 74_900, 314_900, 330_000, 360_100, 405_100];
        assert_eq!(interval(&with_jitter, 2), Some(14_800));
        assert_eq!(of(&[15, 15, 30, 30, 30, 30, 30]), (Some(30_000), Some(false)), "the interval was changed");
        assert_eq!(of(&[30, 15, 30, 30, 15, 30, 30]), (Some(30_000), Some(false)), "the target has its own timestamps");
        assert_eq!(of(&[30, 14, 30, 37, 19, 30, 30]), (Some(30_000), Some(false)), "the timestamps are irregular");
    }

    proptest! {
        #[test]
        fn the_interval_is_the_lower_median_unless_the_source_is_sparse(mut distances in prop::collection::vec(1..9i64, 4..17), distance in 0..15i64) {
            let times = Vec::from_iter((0..=distances.len()).map(|count| distances[..count].iter().sum::<i64>()));
            distances.sort_unstable();
            let median = distances[(distances.len() - 1) / 2];
            let usual = interval_of_sparse(&times, median).unwrap_or(median);
            prop_assert_eq!((interval(&times, 0), is_gap_at(&times, 0, distance)), (Some(usual), Some(is_gap(distance, usual))));
        }

        #[test]
        fn distant_samples_do_not_change_the_interval(
            distances in prop::collection::vec(10_000..50_000i64, 0..120),
            (at, distance) in (any::<prop::sample::Index>(), 10_000..90_000i64),
        ) {
            let sum = |t: &mut i64, distance: i64| { *t += distance; Some(*t) };
            let times: Vec<i64> = [0].into_iter().chain(distances).scan(0, sum).collect();
            let at = at.index(times.len());
            let begin = times.partition_point(|t| *t < times[at] - 300_000);
            let end = times.partition_point(|t| *t <= times[at] + 300_000);
            prop_assert_eq!(interval(&times[begin..end], at - begin), interval(&times, at));
            prop_assert_eq!(is_gap_at(&times, at, distance), interval(&times, at).map(|interval| is_gap(distance, interval)));
        }
    }
}
