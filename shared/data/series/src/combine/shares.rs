//! Unites sources that have divided the samples of one series between them.
//!
//! A receiver of Thanos adds a replica label of its own. Without a hashring, or beside receivers of Farview, each request of a sender can
//! reach another one. For example, one source then has the scrapes 1, 2 and 5, and the other one 3, 4 and 6. As replicas, they would look
//! like two servers with a longer interval, and the result would lack samples.
//!
//! Sources are shares if their samples together keep one scrape interval. The scrapes of two servers never do that: every second distance
//! between them is at most half an interval. Sources with the same number of replica labels are usually such servers. They are decoded
//! and compared only if their scrapes have the same offset within a second, and they must keep the interval exactly.
//!
//! Shares that take turns at every scrape look exactly like two servers. They are united only if one is known to be a receiver of Thanos.

use super::copies::are_copies;
use super::lane::interval_of;
use super::list::List;
use super::nearby::phase_difference;
use super::pairs::{JITTER, Sample, have_one_offset, have_same_scrapes, overlaps, samples};
use crate::{AggrChunk, Source};
use smallvec::SmallVec;
use std::sync::LazyLock;

/// Number of changes between two sources after which they can be told to be different servers.
const ENOUGH_CHANGES: usize = 8;

/// The source of [merged](label_merged) chunks.
static MERGED: LazyLock<Source> = LazyLock::new(Source::default);

/// The places in the samples of two sources at which one that only the first has is next to one that only the second has.
#[derive(Debug, Clone, Copy, Default)]
struct Changes {
    all: usize,
    /// Those whose distance does not fit the scrape interval. In shares, they come from late scrapes.
    irregular: usize,
    /// Those whose distance is a multiple of the interval of the second source, if the first has fewer replica labels.
    exact: usize,
}

impl Changes {
    fn keep_one_interval(self) -> bool {
        self.irregular * 4 < self.all || self.exact * 8 > self.all
    }

    /// Adds the changes between two chunks. Returns `None` if they have different values at one time.
    fn add(&mut self, first: &[Sample], second: &[Sample], is_strict: bool) -> Option<()> {
        let of_second = usual_interval(second);
        let interval = usual_interval(first).into_iter().chain(of_second).min();
        let mut all: Vec<(Sample, bool)> = first.iter().map(|sample| (*sample, true)).collect();
        all.extend(second.iter().map(|sample| (*sample, false)));
        all.sort_unstable();
        let by_time: Vec<&[(Sample, bool)]> = all.chunk_by(|(a, _), (b, _)| a.0 == b.0).collect();
        if by_time.iter().any(|same| same.iter().any(|(sample, _)| *sample != same[0].0)) {
            return None;
        }
        if is_strict {
            // Servers that share their scrape times can alternate after a change of the interval.
            let common = by_time.iter().filter(|same| same.len() > 1).count();
            self.all += common;
            self.irregular += common;
        }
        for pair in by_time.windows(2) {
            if let [[(earlier, is_first)], [(later, is_first_too)]] = pair
                && is_first != is_first_too
                && let Some(interval) = interval
            {
                let distance = later.0.saturating_sub(earlier.0);
                let is_off = is_strict && phase_difference(distance, interval) > interval / 50;
                self.all += 1;
                self.irregular += usize::from(is_off || distance <= interval / 5 * 3);
                let is_multiple = |of: i64| distance > of / 2 && phase_difference(distance, of) <= of / 50;
                self.exact += usize::from(!is_strict && of_second.is_some_and(is_multiple));
            }
        }
        Some(())
    }
}

/// Returns one of the shortest distances, in ms. A share lacks so many scrapes that its median can be several intervals.
fn usual_interval(samples: &[Sample]) -> Option<i64> {
    let mut distances: Vec<i64> = samples.windows(2).map(|pair| pair[1].0.saturating_sub(pair[0].0)).collect();
    distances.sort_unstable();
    distances.get(distances.len() / 8).copied()
}

/// Reports whether a source has taken over from one with more replica labels. Its samples may be too few or too irregular for an interval.
fn continues(list: &List<'_>, earlier: &List<'_>) -> bool {
    let begin = list.chunks.iter().map(|chunk| chunk.mint).min();
    let has_one_time = |list: &List<'_>| list.chunks.iter().all(|chunk| chunk.maxt == list.chunks[0].mint);
    earlier.chunks.iter().all(|chunk| Some(chunk.maxt) < begin) || has_one_time(list) && has_one_time(earlier)
}

/// Reports whether a receiver of Thanos has samples that lie in the middle between those of a source without its label.
fn take_turns<'a>(list: &List<'a>, receiver: &List<'a>) -> bool {
    let alternate = |(own, other): (&AggrChunk, &AggrChunk)| {
        let Some((interval, of_other)) = own.interval().zip(other.interval()) else { return false };
        let is_half = |distance: i64| phase_difference(distance.saturating_sub(interval / 2), interval) <= JITTER;
        interval > 4 * JITTER
            && (interval - of_other).abs() <= JITTER
            && (is_half(own.mint.saturating_sub(other.mint)) || is_half(own.maxt.saturating_sub(other.maxt)))
    };
    receiver.is_of_thanos_receiver() && overlaps(list, receiver).any(alternate)
}

pub(super) fn are_shares<'a>(first: &List<'a>, second: &List<'a>, is_strict: bool) -> bool {
    let mut changes = Changes::default();
    for (own, other) in overlaps(first, second) {
        // The offset spares the decoding of replicas. Chunks of unknown origin have been decoded anyway, and their scrapes may have jitter.
        if is_strict && changes.all == 0 && first.source.is_some() && !have_one_offset(own, other) {
            return false;
        }
        if have_same_scrapes(own, other) {
            continue;
        }
        let both = samples(own).zip(samples(other));
        let added = both.and_then(|(own, other)| changes.add(&own, &other, is_strict));
        if added.is_none() || changes.all >= ENOUGH_CHANGES && !changes.keep_one_interval() {
            return false;
        }
    }
    changes.keep_one_interval()
}

/// Returns the number of replica labels of a known source of raw samples.
fn label_count(list: &List<'_>) -> Option<usize> {
    list.source.filter(|_| list.resolution == 0).map(|source| source.replica.len())
}

/// Moves the chunks of a source to each source that has another share or a copy of its samples, and at least as many replica labels.
pub(super) fn unite<'a>(lists: &mut SmallVec<List<'a>, 4>) {
    let is_only = |own: &List<'_>| {
        let replica = own.source.map(|source| &source.replica);
        let mut peers = lists.iter().filter(|other| label_count(other) == label_count(own));
        peers.all(|other| other.source.map(|source| &source.replica) == replica)
    };
    let is_mixed = lists.windows(2).any(|pair| label_count(&pair[0]) != label_count(&pair[1]));
    let are_only: SmallVec<bool, 4> = lists.iter().map(|own| is_mixed && is_only(own)).collect();
    for at in (0..lists.len()).rev() {
        let own = &lists[at];
        let Some((count, source)) = label_count(own).zip(own.source) else { continue };
        let mut others = SmallVec::<(usize, bool), 4>::new();
        for (number, other) in lists.iter().enumerate() {
            let is_peer = label_count(other) == Some(count);
            // The two servers of a pair must not end up in one source, even if they scrape at the same times.
            let has = |(name, value): (&str, &str)| {
                other
                    .source
                    .and_then(|other| other.replica.get(name))
                    .map_or(are_only[at], |of_other| of_other == value)
            };
            let fits = || source.replica.iter().all(has);
            let may_take = if is_peer { other.source < own.source } else { label_count(other) > Some(count) && fits() };
            if !may_take {
                continue;
            }
            let is_copy = are_copies(own, other);
            let lacks_label = !is_peer && (continues(own, other) || take_turns(own, other));
            if is_copy || lacks_label || are_shares(own, other, is_peer) {
                others.push((number, own.has_shares || !is_peer && !is_copy));
            }
        }
        if others.is_empty() {
            continue;
        }
        let chunks = own.chunks.clone();
        for (other, has_shares) in others {
            lists[other].has_shares |= has_shares;
            lists[other].chunks.extend(&chunks);
            lists[other].chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
        }
        lists.remove(at);
    }
}

/// Gives a source without labels to the raw chunks of unknown origin that overlap those of a receiver of Thanos. The compactor has merged
/// them from the blocks of Farview's receivers, so they may be the other shares.
pub(super) fn label_merged(lists: &mut SmallVec<List<'_>, 4>) {
    let mut unknown = (0..lists.len()).filter(|at| lists[*at].source.is_none() && lists[*at].resolution == 0);
    let (Some(at), None) = (unknown.next(), unknown.next()) else { return };
    let receivers = lists.iter().filter(|list| label_count(list) > Some(0) && list.is_of_thanos_receiver());
    let times = Vec::from_iter(receivers.flat_map(|list| overlaps(&lists[at], list)).map(|(own, _)| own.mint));
    if times.is_empty() {
        return;
    }
    let (chunks, others) = lists[at].chunks.iter().copied().partition(|chunk| times.contains(&chunk.mint));
    lists.push(List { chunks, ..List::new(Some(&MERGED), 0) });
    lists[at].chunks = others;
    lists.retain(|list| !list.chunks.is_empty());
}

/// Finds the chunks for which the same endpoint has others with fewer replica labels, and gives both the shorter of their scrape intervals.
///
/// The compactor has merged these from the other shares of all senders. They may have the scrape times of another server, and are then not
/// united. A share alone can lack so many scrapes that it looks complete, with a longer interval.
pub(super) fn limit_intervals(lists: &mut [List<'_>]) {
    for (share, merged) in
        (0..lists.len()).flat_map(|share| (0..share).flat_map(move |other| [(share, other), (other, share)]))
    {
        let endpoint = |at: usize| lists[at].source.map(|source| &source.endpoint);
        let has_fewer = label_count(&lists[merged]).is_some_and(|count| Some(count) < label_count(&lists[share]));
        let is_merged = lists[merged].source.is_some_and(|source| std::ptr::eq(source, &*MERGED));
        if !has_fewer || !is_merged && endpoint(share) != endpoint(merged) {
            continue;
        }
        let mut limits = Vec::new();
        let mut is_sparse = false;
        for (own, other) in overlaps(&lists[share], &lists[merged]) {
            let interval = [own, other].into_iter().filter_map(interval_of).min();
            is_sparse |= own.interval().zip(interval).is_none_or(|(mean, usual)| mean > usual + usual / 50);
            limits.extend(interval.map(|interval| (own.range().union(other.range()), interval)));
        }
        lists[merged].is_merged |= is_sparse && !limits.is_empty();
        for at in [share, merged] {
            lists[at].limits.extend(&limits);
            lists[at].limits.sort_by_key(|(range, _)| range.mint);
        }
    }
}
