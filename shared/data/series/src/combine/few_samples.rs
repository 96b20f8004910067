//! Estimates the interval of a series of which each source has only a few samples.
//!
//! This happens in a short range, and with a short series. The interval decides whether the samples of two sources are the same scrape.
//!
//! For example, one source has a sample at 7 s, and another one at 37 s. Replicas of a ruler evaluate at the same times, to the millisecond. Their
//! results are therefore whole intervals apart, which the scrapes of two servers almost never are. So these are two results.
//!
//! The invariant: single samples of two servers are one scrape, because a sidecar removes the samples outside of the query's range. If they are so
//! far apart that the series would end between them, both are used, and the result says so.

use super::lane::UNKNOWN_INTERVAL;
use super::list::List;
use crate::AggrChunk;
use smallvec::SmallVec;

/// The usual intervals of rules are multiples of this one, in ms.
const RULE_INTERVAL: i64 = 15_000;
/// Time for which a sample is current by default, in ms. Scrape intervals are almost always shorter.
pub(super) const LOOKBACK: i64 = 5 * 60_000;

/// Returns the interval in ms. It is very long if nothing shows it.
pub(super) fn interval(lists: &[List<'_>]) -> i64 {
    let own = lists.iter().filter_map(shortest_distance).min();
    let of_servers = || if are_far_apart(lists) { LOOKBACK } else { UNKNOWN_INTERVAL };
    own.into_iter().chain(of_evaluations(lists)).min().unwrap_or_else(of_servers)
}

/// Reports whether single samples count as different scrapes only because of their distance.
pub(super) fn are_far_apart(lists: &[List<'_>]) -> bool {
    are_single(lists) && distances(lists).iter().any(|distance| *distance > LOOKBACK) && of_evaluations(lists).is_none()
}

/// Reports whether each source has one raw sample, or copies of it.
fn are_single(lists: &[List<'_>]) -> bool {
    let is_single =
        |list: &List<'_>| list.chunks.iter().all(|chunk| [chunk.mint, chunk.maxt] == [list.chunks[0].mint; 2]);
    lists.iter().all(|list| list.resolution == 0 && is_single(list))
}

/// Returns the shortest distance that the chunks of a source show without being decoded, in ms.
fn shortest_distance(list: &List<'_>) -> Option<i64> {
    let mean = |chunk: &&AggrChunk| {
        let count = chunk.num_samples().ok()?.saturating_sub(1);
        chunk.maxt.saturating_sub(chunk.mint).checked_div(count as i64)
    };
    let between = list.chunks.array_windows().map(|[a, b]| b.mint.saturating_sub(a.maxt));
    list.chunks.iter().filter_map(mean).chain(between).filter(|distance| *distance > 0).min()
}

/// Returns the distances between the ends of all chunks, in ms.
fn distances(lists: &[List<'_>]) -> SmallVec<i64, 8> {
    let chunks = lists.iter().flat_map(|list| &list.chunks);
    let mut ends = SmallVec::<i64, 8>::from_iter(chunks.flat_map(|chunk| [chunk.mint, chunk.maxt]));
    ends.sort_unstable();
    ends.dedup();
    ends.array_windows().map(|[a, b]| b.saturating_sub(*a)).collect()
}

/// Returns the shortest distance between the samples if they are results of a rule, in ms.
fn of_evaluations(lists: &[List<'_>]) -> Option<i64> {
    let has_ruler = lists.iter().any(List::is_of_ruler);
    let unit = if has_ruler { 1_000 } else { are_single(lists).then_some(RULE_INTERVAL)? };
    let distances = distances(lists);
    let shortest = distances.iter().copied().min().filter(|shortest| shortest % unit == 0)?;
    // Rulers that evaluate at different times show their interval, which is no multiple of their distance.
    let unit = if are_single(lists) { unit } else { shortest };
    distances.iter().all(|distance| distance % unit == 0).then_some(shortest)
}
