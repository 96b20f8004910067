//! Unites the sources that differ only in the label of a receiver.
//!
//! Receivers do not scrape. Whether they replicate a series or divide it, each of their samples is one that the sender has sent. Where the
//! labels do not show that, [`shares`](super::shares) and [`copies`](super::copies) have to infer it from the samples.
//!
//! For example, `{receive_replica="0", replica="a"}` and `{replica="a"}` become one source, and `{replica="b"}` stays its replica.
//!
//! The invariant: sources stay apart if they have the scrape times of two servers, each of which may write to its own receiver. Where
//! these times also fit receivers that take turns or late samples, the sources are united, and the result says so.

use super::lane::median_distance;
use super::list::List;
use super::nearby::phase_difference;
use super::pairs::{have_same_scrapes, overlaps, samples};
use super::shares;
use crate::{AggrChunk, Source};
use smallvec::SmallVec;

/// Maximum number of overlapping pairs of chunks that are compared.
const MAX_COMPARED: usize = 16;
/// Deviation of scrape times that Prometheus corrects, in ms.
const ALIGNED_WITHIN: i64 = 2;
/// Number of scrapes with their own rhythm that are not taken for late samples.
const SCRAPES_OF_SERVER: usize = 20;

fn is_of_receiver((name, value): (&str, &str)) -> bool {
    Source::is_receiver_label(name, value)
}

pub(super) fn has_receiver_label(list: &List<'_>) -> bool {
    list.source.is_some_and(|source| source.replica.iter().any(is_of_receiver))
}

fn have_one_sender(first: &List<'_>, second: &List<'_>) -> bool {
    let is_of_any_receiver = has_receiver_label(first) || has_receiver_label(second);
    let Some((first, second)) = first.source.zip(second.source) else { return false };
    let [own, others] = [first, second].map(|source| source.replica.iter().filter(|label| !is_of_receiver(*label)));
    first.resolution == 0 && second.resolution == 0 && is_of_any_receiver && own.eq(others)
}

/// The origin of the samples of two chunks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    OneSender,
    TwoServers,
    /// Receivers that take turns, or two servers whose scrapes happen to be evenly spaced.
    Either,
}

/// The samples of a chunk that keeps an interval. Times are in ms.
struct Scrapes {
    times: Vec<i64>,
    interval: i64,
    /// The deviation from the interval that three quarters of the distances do not exceed.
    jitter: i64,
}

impl Scrapes {
    fn of(chunk: &AggrChunk) -> Option<Self> {
        let mut times = Vec::from_iter(samples(chunk)?.into_iter().map(|(time, _)| time));
        times.sort_unstable();
        let interval = (times.len() > 2).then(|| median_distance(&times))?;
        let mut deviations = Vec::from_iter(times.array_windows().map(|[a, b]| (b - a - interval).abs()));
        deviations.sort_unstable();
        let jitter = deviations[deviations.len() * 3 / 4];
        (jitter <= interval / 10).then_some(Self { times, interval, jitter })
    }

    /// Two servers have a sample of their own in each interval. Receivers that take turns have that too, but at a fraction of it.
    fn origin(&self, other: &Self) -> Origin {
        let since_previous = |time: &i64| {
            let (earlier, later) = self.times.split_at(self.times.partition_point(|own| own <= time));
            let distance = time - earlier.last()?;
            // The other source has the scrape that this one lacks.
            let continues = (distance - self.interval).abs() <= ALIGNED_WITHIN + self.jitter
                && later.first().is_none_or(|next| next - time > self.interval / 2);
            (distance <= self.interval + self.jitter && !continues).then_some(distance)
        };
        let mut distances = Vec::from_iter(other.times.iter().filter_map(since_previous));
        distances.sort_unstable();
        let count = distances.len();
        if count < 2 || distances[count / 4] == 0 || (self.interval - other.interval).abs() > self.interval / 20 {
            return Origin::OneSender;
        }
        let distance = distances[count / 2];
        let jitter = self.jitter.max(other.jitter);
        // The median of many distances is more exact than a single one.
        let error = ALIGNED_WITHIN + jitter.min(4 * jitter / count.isqrt() as i64);
        let most_receivers = if jitter == 0 { 8 } else { 4 };
        let take_turns = |receivers: i64| {
            // Scrape intervals are multiples of half a second.
            phase_difference(self.interval, receivers * 500) <= ALIGNED_WITHIN + jitter
                && phase_difference(distance, self.interval) * receivers > self.interval / 2
                && phase_difference(distance * receivers, self.interval) <= error * receivers
        };
        if (2..=most_receivers).any(take_turns) { Origin::Either } else { Origin::TwoServers }
    }
}

/// Reports whether the distances in each chunk are multiples of its shortest one. Those of late samples usually are not.
fn may_be_scrapes(first: &AggrChunk, second: &AggrChunk) -> bool {
    let keeps_rhythm = |chunk: &AggrChunk| {
        let all = samples(chunk).unwrap_or_default();
        let distances = || all.array_windows().map(|[a, b]| b.0 - a.0);
        let fits = |interval: i64| {
            let is_off = |distance: &i64| phase_difference(*distance, interval) > interval / 10;
            distances().filter(is_off).count() * 4 <= distances().count()
        };
        distances().min().is_none_or(fits) || Scrapes::of(chunk).is_some()
    };
    first.interval().is_some() && first.interval() == second.interval() || keeps_rhythm(first) && keeps_rhythm(second)
}

/// Reports whether two sources have a chunk each with many scrapes that do not fit the rhythm of the other one.
fn have_own_rhythms<'a>(first: &List<'a>, second: &List<'a>) -> bool {
    let has_own = |own: &Scrapes, other: &Scrapes| {
        let tolerance = ALIGNED_WITHIN + 2 * own.jitter.max(other.jitter);
        let middle = other.times[other.times.len() / 2];
        let is_off = |time: &&i64| phase_difference(*time - middle, other.interval) > tolerance;
        own.times.iter().filter(is_off).count() >= SCRAPES_OF_SERVER
    };
    let mut pairs = overlaps(first, second).take(MAX_COMPARED).filter_map(|(a, b)| Scrapes::of(a).zip(Scrapes::of(b)));
    // With jitter, the interval is too inexact for distant scrapes. Shares still keep it from one sample to the next.
    pairs.any(|(a, b)| has_own(&a, &b) && has_own(&b, &a)) && !shares::are_shares(first, second, false)
}

fn origin_of_chunks((first, second): (&AggrChunk, &AggrChunk)) -> Origin {
    // A late scrape at an end of a chunk hides its offset within a second.
    let offset = |chunk: &AggrChunk| {
        Some(chunk.mint % 1_000).filter(|offset| chunk.mint < chunk.maxt && chunk.maxt % 1_000 == *offset)
    };
    let difference = offset(first).zip(offset(second)).map(|(a, b)| phase_difference(a - b, 1_000));
    let is_short = |chunk: &AggrChunk| chunk.num_samples().is_ok_and(|count| count <= 2);
    match difference {
        Some(difference) if difference > ALIGNED_WITHIN && may_be_scrapes(first, second) => Origin::TwoServers,
        Some(0) if have_same_scrapes(first, second) => Origin::OneSender,
        Some(_) if is_short(first) && is_short(second) && first.mint != second.mint => Origin::Either,
        _ => Scrapes::of(first).zip(Scrapes::of(second)).map_or(Origin::OneSender, |(a, b)| a.origin(&b)),
    }
}

fn origin<'a>(first: &List<'a>, second: &List<'a>) -> Origin {
    let all =
        SmallVec::<Origin, MAX_COMPARED>::from_iter(overlaps(first, second).take(MAX_COMPARED).map(origin_of_chunks));
    let is_frequent = |origin: &Origin| all.iter().filter(|one| *one == origin).count() * 4 > all.len();
    [Origin::TwoServers, Origin::Either].into_iter().find(is_frequent).unwrap_or(Origin::OneSender)
}

/// Unites the sources of each sender.
pub(super) fn unite(lists: &mut SmallVec<List<'_>, 4>) {
    // The receivers of Farview have no such label. They take turns with those of Thanos during a move.
    let are_labelled = |first: &List<'_>, second: &List<'_>| has_receiver_label(first) && has_receiver_label(second);
    unite_if(lists, |own, other| match origin(own, other) {
        Origin::TwoServers => Origin::TwoServers,
        Origin::Either if are_labelled(own, other) => Origin::Either,
        _ => Origin::OneSender,
    });
    // After a move, they also get the late samples for the times of Thanos. A few of these can look like the scrapes of another server.
    unite_if(lists, |own, other| {
        if are_labelled(own, other) || have_own_rhythms(own, other) { Origin::TwoServers } else { Origin::Either }
    });
}

/// Moves the chunks of each source to the first one that may have the same sender, which gets the preferred labels of both.
fn unite_if<'a>(lists: &mut SmallVec<List<'a>, 4>, origin: impl Fn(&List<'a>, &List<'a>) -> Origin) {
    for at in (1..lists.len()).rev() {
        let own = &lists[at];
        let candidates = lists[..at].iter().enumerate().filter(|(_, other)| have_one_sender(own, other));
        let mut origins = candidates.map(|(at, other)| (at, origin(own, other)));
        let Some((other, origin)) = origins.find(|(_, origin)| *origin != Origin::TwoServers) else { continue };
        let own = lists.remove(at);
        let other = &mut lists[other];
        let sources = own.source.into_iter().chain(other.source);
        other.source = sources.min_by_key(|source| (std::cmp::Reverse(source.replica.len()), *source));
        other.absorb(own, origin == Origin::Either);
    }
}

/// Reports whether the first chunk has a sample between those of the second one.
fn adds_samples((own, other): (&AggrChunk, &AggrChunk)) -> bool {
    let times = |chunk| Vec::from_iter(samples(chunk).into_iter().flatten().map(|(time, _)| time));
    !have_same_scrapes(own, other) && {
        let mut others = times(other);
        others.sort_unstable();
        times(own).iter().any(|time| other.range().contains(*time) && others.binary_search(time).is_err())
    }
}

/// Compares a source with chunks of unknown origin. Only one without replica labels can have late samples for them.
fn origin_beside_merged<'a>(own: &List<'a>, merged: &List<'a>) -> Origin {
    match own.source {
        None if shares::are_shares(own, merged, true) => Origin::OneSender,
        Some(source) if source.replica.is_empty() && overlaps(own, merged).any(adds_samples) => {
            match origin(own, merged) {
                Origin::TwoServers if have_own_rhythms(own, merged) => Origin::TwoServers,
                Origin::TwoServers => Origin::Either,
                Origin::OneSender | Origin::Either => Origin::OneSender,
            }
        }
        _ => Origin::TwoServers,
    }
}

/// Moves late samples and shares to the chunks of unknown origin between whose samples they lie. These chunks can come from a block in which
/// a compactor has merged receivers, and has removed their label.
pub(super) fn unite_with_merged(lists: &mut SmallVec<List<'_>, 4>) {
    for at in (0..lists.len()).rev() {
        let own = &lists[at];
        let is_merged = |number: &usize| lists[*number].source.is_none() && lists[*number].resolution == 0;
        let others = (0..lists.len()).filter(|other| *other != at && own.resolution == 0).filter(is_merged);
        let mut origins = others.map(|other| (other, origin_beside_merged(own, &lists[other])));
        let Some((other, origin)) = origins.find(|(_, origin)| *origin != Origin::TwoServers) else { continue };
        let own = lists.remove(at);
        lists[other - usize::from(other > at)].absorb(own, origin == Origin::Either);
    }
}
