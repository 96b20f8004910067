//! Unites the sources that differ only in the label of a receiver.
//!
//! Receivers do not scrape. Whether they replicate a series or divide it, each of their samples is one that the sender has sent. Where the
//! labels do not show that, [`shares`](super::shares) and [`copies`](super::copies) have to infer it from the samples.
//!
//! For example, `{receive_replica="0", replica="a"}` and `{replica="a"}` become one source, and `{replica="b"}` stays its replica.
//!
//! The invariant: sources stay apart if they have the exact scrape times of two servers, each of which may write to its own receiver.

use super::list::List;
use super::pairs::overlaps;
use crate::{AggrChunk, Source};
use smallvec::SmallVec;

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

/// Reports whether the sources keep different offsets within a second. A late scrape at the end of a chunk hides that.
fn are_two_servers<'a>(first: &List<'a>, second: &List<'a>) -> bool {
    let offset = |chunk: &AggrChunk| {
        Some(chunk.mint % 1_000).filter(|offset| chunk.mint < chunk.maxt && chunk.maxt % 1_000 == *offset)
    };
    let different = overlaps(first, second).filter_map(|(a, b)| offset(a).zip(offset(b))).filter(|(a, b)| a != b);
    different.count() * 4 > overlaps(first, second).count()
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
