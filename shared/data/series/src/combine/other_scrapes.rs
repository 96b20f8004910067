//! Removes the scrapes of another server from a [share](super::shares) of a series.
//!
//! Thanos keeps the replica label of a sender in the series, where it survives compaction. Farview makes it an external label, so the
//! compactor fills the share of one sender from that of the other. The result has fewer replica labels than the shares in Thanos' blocks.
//!
//! For example, Thanos has the scrapes of the sender `a` at 15 s and 45 s. Farview's block has those at 0 s and 30 s, and one of `b` at 19 s.
//! That one stands for the scrape at 15 s, and is removed.

use super::columns::Columns;
use super::nearby::is_gap;
use crate::AggrChunk;

/// Returns whether all samples are the scrapes of one server. Each share alone may lack so many of them that it does not show the interval.
fn have_one_interval(lists: &[Columns]) -> bool {
    let times = sorted_times(lists.iter());
    let distances = || times.array_windows().map(|[a, b]| b.saturating_sub(*a));
    let Some(shortest) = distances().min() else { return true };
    distances().filter(|distance| is_gap(*distance, shortest)).count() * 4 <= times.len()
}

fn sorted_times<'a>(lists: impl Iterator<Item = &'a Columns>) -> Vec<i64> {
    let mut times = Vec::from_iter(lists.flat_map(|columns| &columns.samples.timestamps).copied());
    times.sort_unstable();
    times.dedup();
    times
}

/// Removes the samples from the chunks with fewer replica labels that stand for a scrape which the other chunks have. `lists` are the
/// samples of each chunk.
pub(super) fn remove(chunks: &[&AggrChunk], lists: &mut [Columns]) {
    if have_one_interval(lists) {
        return;
    }
    let label_count = |chunk: &AggrChunk| chunk.source.as_ref().map(|source| source.replica.len());
    let most = chunks.iter().map(|chunk| label_count(chunk)).max().flatten();
    let own = chunks.iter().zip(&*lists).filter(|(chunk, _)| label_count(chunk) == most);
    let times = sorted_times(own.map(|(_, columns)| columns));
    let shortest = times.array_windows().map(|[a, b]| b.saturating_sub(*a)).min();
    for (chunk, columns) in chunks.iter().zip(lists).filter(|(chunk, _)| label_count(chunk) < most) {
        // Either share may lack so many scrapes that it does not show the interval.
        let mean = chunk.maxt.saturating_sub(chunk.mint).checked_div(columns.len().saturating_sub(1) as i64);
        let Some(interval) = shortest.into_iter().chain(mean).min() else { continue };
        let replaced = replaced(&times, &columns.samples.timestamps, interval);
        columns.retain(|t| replaced.binary_search(&t).is_err());
    }
}

/// Returns those of the times `others` that stand for one of the scrapes `own`. All are sorted.
fn replaced(own: &[i64], others: &[i64], interval: i64) -> Vec<i64> {
    let jitter = interval / 50;
    let mut replaced = Vec::new();
    for (at, time) in own.iter().enumerate() {
        let next = others.partition_point(|other| other < time);
        let mut near = [next.checked_sub(1), Some(next)].into_iter().flatten().filter(|near| {
            others.get(*near).is_some_and(|other| other.abs_diff(*time) <= (interval / 2 + jitter).unsigned_abs())
        });
        let (Some(first), second) = (near.next(), near.next()) else { continue };
        // Of two samples that are half an interval away, one stays if it is needed between this scrape and the next sample beyond it.
        let is_needed = |near: usize| {
            let step = if others[near] < *time { -1 } else { 1 };
            let beyond = |times: &[i64], at: usize| times.get(at.checked_add_signed(step)?).copied();
            let mut next = [beyond(own, at), beyond(others, near)].into_iter().flatten();
            next.all(|next| next.abs_diff(*time) > (interval + interval / 4).unsigned_abs())
        };
        let nearest =
            second.filter(|second| others[*second].abs_diff(*time) < others[first].abs_diff(*time)).unwrap_or(first);
        let gone = [Some(first), second].into_iter().flatten().filter(|near| *near == nearest || !is_needed(*near));
        replaced.extend(gone.map(|near| others[near]).filter(|other| other != time));
    }
    replaced.sort_unstable();
    replaced
}
