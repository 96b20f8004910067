//! Unites the sources that differ only in the label of a receiver.
//!
//! Receivers do not scrape. Whether they replicate a series or divide it, each of their samples is one that the sender has sent. Where the
//! labels do not show that, [`shares`](super::shares) and [`copies`](super::copies) have to infer it from the samples.
//!
//! For example, `{receive_replica="0", replica="a"}` and `{replica="a"}` become one source, and `{replica="b"}` stays its replica.
//!
//! The invariant: sources stay apart if they have the scrape times of two servers, each of which may write to its own receiver.

use super::lane::median_distance;
use super::list::List;
use super::nearby::phase_difference;
use super::pairs::{have_same_scrapes, overlaps, samples};
use crate::{AggrChunk, Source};
use smallvec::SmallVec;

/// Maximum number of overlapping pairs of chunks that are compared.
const MAX_COMPARED: usize = 16;
/// Deviation of scrape times that Prometheus corrects, in ms.
const ALIGNED_WITHIN: i64 = 2;

fn is_of_receiver((name, value): (&str, &str)) -> bool {
    Source::is_receiver_label(name, value)
}

fn have_one_sender(first: &List<'_>, second: &List<'_>) -> bool {
    let Some((first, second)) = first.source.zip(second.source) else { return false };
    let [own, others] = [first, second].map(|source| source.replica.iter().filter(|label| !is_of_receiver(*label)));
    first.resolution == 0
        && second.resolution == 0
        && first.replica.iter().chain(second.replica.iter()).any(is_of_receiver)
        && own.eq(others)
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

    /// Reports whether both have a sample of their own in each interval. Receivers that take turns have that too, but at a fraction of it.
    fn are_beside(&self, other: &Self) -> bool {
        let since_previous = |time: &i64| {
            let previous = self.times[..self.times.partition_point(|own| own <= time)].last()?;
            Some(time - previous).filter(|distance| *distance <= self.interval + self.jitter)
        };
        let mut distances = Vec::from_iter(other.times.iter().filter_map(since_previous));
        distances.sort_unstable();
        let count = distances.len();
        if count < 2 || distances[count / 4] == 0 || (self.interval - other.interval).abs() > self.interval / 20 {
            return false;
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
        !(2..=most_receivers).any(take_turns)
    }
}

/// Reports whether two chunks have the scrapes of different servers.
fn are_scraped_apart((first, second): (&AggrChunk, &AggrChunk)) -> bool {
    // A late scrape at an end of a chunk hides its offset within a second.
    let offset = |chunk: &AggrChunk| {
        Some(chunk.mint % 1_000).filter(|offset| chunk.mint < chunk.maxt && chunk.maxt % 1_000 == *offset)
    };
    let difference = offset(first).zip(offset(second)).map(|(a, b)| phase_difference(a - b, 1_000));
    let are_beside = || Scrapes::of(first).zip(Scrapes::of(second)).is_some_and(|(a, b)| a.are_beside(&b));
    match difference {
        Some(difference) if difference > ALIGNED_WITHIN => true,
        Some(0) if have_same_scrapes(first, second) => false,
        _ => are_beside(),
    }
}

fn are_two_servers<'a>(first: &List<'a>, second: &List<'a>) -> bool {
    let compared = || overlaps(first, second).take(MAX_COMPARED);
    compared().filter(|pair| are_scraped_apart(*pair)).count() * 4 > compared().count()
}

/// Moves the chunks of each source to the first one with the same sender, which gets the preferred labels of both.
pub(super) fn unite(lists: &mut SmallVec<[List<'_>; 4]>) {
    for at in (1..lists.len()).rev() {
        let own = &lists[at];
        let found = lists[..at].iter().position(|other| have_one_sender(own, other) && !are_two_servers(own, other));
        let Some(other) = found else { continue };
        let own = lists.remove(at);
        let other = &mut lists[other];
        let sources = own.source.into_iter().chain(other.source);
        other.source = sources.min_by_key(|source| (std::cmp::Reverse(source.replica.len()), *source));
        other.chunks.extend(own.chunks);
        other.chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    }
}
