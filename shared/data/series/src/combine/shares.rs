//! Unites sources that have divided the samples of one series between them.
//!
//! Receivers of Thanos add a replica label of their own, and those of Farview do not. While both kinds run, each request of a sender can
//! reach either. For example, one source then has the scrapes 1, 2 and 5, and the other one 3, 4 and 6. As replicas, they would look like
//! two servers with a longer interval, and the result would lack samples.
//!
//! Replicas have the same number of replica labels, so only other sources are compared. They are shares if their samples together keep
//! one scrape interval. The scrapes of two servers never do that: every second distance between them is at most half an interval.

use super::list::List;
use crate::AggrChunk;
use farview_model::{Samples, TimeRange};
use smallvec::SmallVec;

/// Number of changes between two sources after which they can be told to be different servers.
const ENOUGH_CHANGES: usize = 8;

/// The places in the samples of two sources at which one that only the first has is next to one that only the second has.
#[derive(Debug, Clone, Copy, Default)]
struct Changes {
    all: usize,
    /// Those with much less than a scrape interval between the two samples. In shares, they come from late scrapes.
    close: usize,
}

impl Changes {
    fn keep_one_interval(self) -> bool {
        self.close * 4 < self.all
    }

    fn add(&mut self, first: &[i64], second: &[i64]) {
        let interval = usual_interval(first).into_iter().chain(usual_interval(second)).min();
        let Some(interval) = interval else { return };
        let mut times: Vec<(i64, bool)> = first.iter().map(|time| (*time, true)).collect();
        times.extend(second.iter().map(|time| (*time, false)));
        times.sort_unstable();
        let by_time: Vec<&[(i64, bool)]> = times.chunk_by(|a, b| a.0 == b.0).collect();
        for pair in by_time.windows(2) {
            if let [[earlier], [later]] = pair
                && earlier.1 != later.1
            {
                self.all += 1;
                self.close += usize::from(later.0.saturating_sub(earlier.0) <= interval / 5 * 3);
            }
        }
    }
}

/// Returns the lower quartile of the distances, in ms. A share lacks so many scrapes that its median can be two intervals.
fn usual_interval(times: &[i64]) -> Option<i64> {
    let mut distances: Vec<i64> = times.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).collect();
    distances.sort_unstable();
    distances.get(distances.len() / 4).copied()
}

/// Returns `None` for a damaged chunk. Reading it reports the error.
fn times(chunk: &AggrChunk) -> Option<Vec<i64>> {
    let mut samples = Samples::default();
    chunk.raw()?.decode(TimeRange::ALL, &mut samples).ok()?;
    samples.timestamps.append(&mut samples.histogram_timestamps);
    Some(samples.timestamps)
}

fn are_shares(first: &List<'_>, second: &List<'_>) -> bool {
    let mut changes = Changes::default();
    for own in &first.chunks {
        let later = &second.chunks[second.chunks.partition_point(|other| other.maxt < own.mint)..];
        for other in later.iter().take_while(|other| other.mint <= own.maxt) {
            let Some((own, other)) = times(own).zip(times(other)) else { return false };
            changes.add(&own, &other);
            if changes.all >= ENOUGH_CHANGES && !changes.keep_one_interval() {
                return false;
            }
        }
    }
    changes.keep_one_interval()
}

/// Moves the chunks of a source to each source with more replica labels that has another share of its samples.
pub(super) fn unite(lists: &mut SmallVec<[List<'_>; 4]>) {
    let label_count = |list: &List<'_>| list.source.filter(|_| list.resolution == 0).map(|source| source.replica.len());
    for at in (0..lists.len()).rev() {
        let Some(count) = label_count(&lists[at]) else { continue };
        let is_share = |other: &List<'_>| label_count(other) > Some(count) && are_shares(&lists[at], other);
        let others: SmallVec<[usize; 4]> = (0..lists.len()).filter(|other| is_share(&lists[*other])).collect();
        if others.is_empty() {
            continue;
        }
        let chunks = lists[at].chunks.clone();
        for other in others {
            lists[other].chunks.extend_from_slice(&chunks);
            lists[other].chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
        }
        lists.remove(at);
    }
}
