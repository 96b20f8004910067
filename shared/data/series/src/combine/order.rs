//! Groups chunks by source, the preferred source first.

use super::lane::interval_of;
use super::list::List;
use super::{few_samples, receivers, shares, unknown};
use crate::{AggrChunk, ChunkData};
use smallvec::SmallVec;
use std::cmp::Ordering;

/// Groups chunks, which must be sorted by mint, by source and orders the groups by preference.
pub(crate) fn lists<'a>(chunks: impl Iterator<Item = &'a AggrChunk>) -> SmallVec<List<'a>, 4> {
    let mut lists: SmallVec<List<'a>, 4> = SmallVec::new();
    let mut unknown: Vec<&AggrChunk> = Vec::new();
    for chunk in chunks {
        let Some(source) = chunk.source.as_deref() else {
            unknown.push(chunk);
            continue;
        };
        // Overlapping downsampled chunks contain the same samples twice, in totals that begin at different times.
        let has_room = |list: &List<'_>| matches!(chunk.data, ChunkData::Raw(_)) || list.has_room(chunk);
        let is_identical = |list: &List<'_>| list.source.is_some_and(|other| std::ptr::eq(other, source));
        let is_equal = |list: &List<'_>| list.source.is_some_and(|other| other.is_same(source));
        // Sources usually share memory, so they are compared by address first.
        let found = lists.iter().position(|list| is_identical(list) && has_room(list));
        let found = found.or_else(|| lists.iter().position(|list| is_equal(list) && has_room(list)));
        let used = found.unwrap_or(lists.len());
        if used == lists.len() {
            lists.push(List::new(Some(source), source.resolution));
        }
        lists[used].chunks.push(chunk);
    }
    lists.extend(unknown::lists(&unknown));
    if lists.len() > 1 {
        receivers::unite(&mut lists);
        let is_divided = lists.iter().any(|list| list.is_of_thanos_receiver() || receivers::has_receiver_label(list));
        lists.iter_mut().for_each(|list| list.may_be_share = is_divided);
        shares::label_merged(&mut lists);
        shares::limit_intervals(&mut lists);
        shares::unite(&mut lists);
        receivers::unite_with_merged(&mut lists);
        sort(&mut lists);
        lists[0].may_have_two_servers |= few_samples::are_far_apart(&lists);
    }
    lists
}

/// Sorts lists by resolution. Within a resolution, sources that are scraped less often and unknown sources come last;
/// the others are sorted like [`Source`]. Unknown sources are sorted by their scrape times, so that the order does not
/// depend on the time range.
fn sort(lists: &mut [List<'_>]) {
    // Two chunks of each source usually show that the intervals are equal.
    let mut shortest = measure(lists, 2);
    if lists
        .iter()
        .any(|list| list.resolution == 0 && list.interval.is_some_and(|interval| is_slower(interval, shortest)))
    {
        shortest = measure(lists, usize::MAX);
    }
    let is_slow = |interval: i64| is_slower(interval, shortest);
    for list in lists.iter_mut().filter(|list| list.resolution == 0 && list.interval.is_some_and(is_slow)) {
        // Missed scrapes increase the mean distance, but not the median.
        let fullest =
            list.chunks.iter().filter(|chunk| chunk.interval().is_some()).min_by_key(|chunk| chunk.interval());
        list.interval = fullest.and_then(|chunk| interval_of(chunk)).or(list.interval);
        list.is_slow = list.interval.is_some_and(is_slow);
    }
    lists.sort_by(by_preference);
}

/// Determines the interval of each list from the given number of its chunks. Returns the shortest one of raw data.
fn measure(lists: &mut [List<'_>], chunks: usize) -> Option<i64> {
    for list in lists.iter_mut() {
        list.interval = list.chunks.iter().filter_map(|chunk| chunk.interval()).take(chunks).min();
    }
    lists.iter().filter(|list| list.resolution == 0).filter_map(|list| list.interval).min()
}

fn is_slower(interval: i64, shortest: Option<i64>) -> bool {
    shortest.is_some_and(|shortest| interval * 2 > shortest * 3)
}

fn by_preference(a: &List<'_>, b: &List<'_>) -> Ordering {
    let key = |list: &List<'_>| (list.resolution, !list.is_merged, list.is_slow, list.source.is_none());
    key(a).cmp(&key(b)).then_with(|| a.source.cmp(&b.source)).then_with(|| a.schedule.cmp(&b.schedule))
}

/// Returns the shortest sample interval of all lists, in ms. It is very long if nothing shows it.
pub(super) fn shortest_interval(lists: &[List<'_>]) -> i64 {
    let known = lists.iter().filter_map(|list| list.interval).min();
    known.unwrap_or_else(|| few_samples::interval(lists))
}
