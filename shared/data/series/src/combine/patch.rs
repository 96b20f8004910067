//! Fills single gaps of a source in place.
//!
//! Replicas usually miss only few scrapes. The general way ([`super::fill`]) copies all samples and takes several times as long.

use super::lane::{are_finite, between_scrapes, is_edge_gap, min_distance_if_even, shortest_distance};
use super::list::List;
use super::nearby::{self, is_gap};
use super::steps::MAX_DISTANCE;
use crate::{AggrChunk, ChunkData, Reading};
use farview_model::{Samples, TimeRange};
use farview_tsdb::ChunkError;
use smallvec::SmallVec;
use std::ops::Range;

/// Maximum number of gaps that are filled in place. Each one moves the samples after it.
const MAX_GAPS: usize = 8;

/// The floats of a source. Its chunks end at the indices `ends`.
struct Floats<'a> {
    times: &'a [i64],
    ends: &'a [usize],
}

impl Floats<'_> {
    fn chunk(&self, number: usize) -> Option<Range<usize>> {
        let begin = number.checked_sub(1).map_or(0, |before| self.ends[before]);
        self.ends.get(number).map(|end| begin..*end)
    }

    /// Returns whether the distance from the sample `at` of a chunk to an end of the requested range is a gap, or could be one.
    fn is_edge_gap(&self, number: usize, at: usize, distance: i64) -> bool {
        let exceeds = |interval: i64| is_edge_gap(distance, interval);
        let least = self.chunk(number).and_then(|chunk| min_distance_if_even(&self.times[chunk]));
        distance > 0 && least.is_none_or(exceeds) && nearby::interval(self.times, at).is_none_or(exceeds)
    }

    /// Returns the indices of the samples before a gap, each with the scrape interval. Returns `None` if an interval is unknown or there are too many
    /// gaps.
    fn gaps(&self) -> Option<SmallVec<(usize, i64), MAX_GAPS>> {
        let mut gaps = SmallVec::new();
        for number in 0..self.ends.len() {
            let chunk = self.chunk(number)?;
            // The distance to the next chunk belongs to this one.
            let end = (chunk.end + 1).min(self.times.len());
            let times = &self.times[chunk.start..end];
            if min_distance_if_even(times).is_some() {
                continue;
            }
            let shortest = shortest_distance(times);
            for at in chunk.start..end - 1 {
                let distance = self.times[at + 1] - self.times[at];
                if shortest.is_none_or(|shortest| is_gap(distance, shortest))
                    && nearby::is_gap_at(self.times, at, distance)?
                {
                    gaps.push((at, nearby::interval(self.times, at)?));
                }
                if gaps.len() > MAX_GAPS {
                    return None;
                }
            }
        }
        Some(gaps)
    }
}

/// Returns whether a scrape is due at an end of `range`, and one of the `others` may have it. `times` are those of the source.
pub(super) fn may_have_due_scrape(times: &[i64], others: &[List<'_>], range: TimeRange) -> Result<bool, ChunkError> {
    let Some((&first, &last)) = times.first().zip(times.last()) else { return Ok(false) };
    let ends = [
        (0, TimeRange::new(range.mint, first.saturating_sub(1))),
        (times.len() - 1, TimeRange::new(last.saturating_add(1), range.maxt)),
    ];
    for (at, beyond) in ends.into_iter().filter(|(_, beyond)| !beyond.is_empty()) {
        let chunks = || others.iter().flat_map(|list| &list.chunks);
        if !chunks().any(|chunk| chunk.range().overlaps(beyond)) {
            continue;
        }
        let Some(interval) = nearby::interval(times, at) else { return Ok(true) };
        let [before, after] = between_scrapes(times[at], interval);
        let around = before.union(after);
        let is_due = |chunk: &&AggrChunk| {
            let outside = chunk.range().intersect(beyond);
            !outside.is_empty() && outside.intersect(around) != outside
        };
        if chunks().any(is_due) {
            let mut found = Samples::default();
            for chunk in chunks().filter(|chunk| chunk.range().overlaps(around)) {
                Reading::Average.read(chunk, around, &mut found)?;
            }
            if found.timestamps.iter().all(|t| *t == times[at]) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Fills the gaps of a source with the samples of `second`. `first` contains its floats, whose chunks end at the indices `ends`. Returns `false` and
/// leaves `first` unchanged if this simple way is not sufficient: at the ends of `range`, with stale markers, and near a decrease of a counter.
pub(super) fn fill_gaps(
    first: &mut Samples,
    ends: &[usize],
    second: &List<'_>,
    range: TimeRange,
    counter: bool,
) -> Result<bool, ChunkError> {
    let is_disjoint = second.chunks.windows(2).all(|pair| pair[0].maxt < pair[1].mint);
    if !is_disjoint || second.source.is_none() || !first.start_timestamps.is_empty() || !are_finite(&first.values) {
        return Ok(false);
    }
    let floats = Floats { times: &first.timestamps, ends };
    let (Some(gaps), Some(begin), Some(end)) = (floats.gaps(), first.timestamps.first(), first.timestamps.last())
    else {
        return Ok(false);
    };
    if floats.is_edge_gap(0, 0, begin.saturating_sub(range.mint))
        || floats.is_edge_gap(ends.len() - 1, floats.times.len() - 1, range.maxt.saturating_sub(*end))
    {
        return Ok(false);
    }
    let mut found = Samples::default();
    let mut patches: SmallVec<(usize, Range<usize>), MAX_GAPS> = SmallVec::new();
    for (at, interval) in gaps {
        let near = interval / 2 + 1;
        let from = first.timestamps[at] + near;
        let to = first.timestamps[at + 1] - near;
        let wanted = TimeRange::new(from.max(range.mint), to.min(range.maxt));
        let begin = found.timestamps.len();
        let chunks = &second.chunks[second.chunks.partition_point(|chunk| chunk.maxt < wanted.mint)..];
        for chunk in chunks.iter().take_while(|chunk| chunk.mint <= wanted.maxt) {
            if !matches!(&chunk.data, ChunkData::Raw(raw) if raw.encoding.is_float()) {
                return Ok(false);
            }
            Reading::Average.read(chunk, wanted, &mut found)?;
        }
        let added = begin..found.timestamps.len();
        let values = &found.values[added.clone()];
        let around = [first.values[at], first.values[at + 1]];
        let increases = || {
            // The second source may have missed a recent counter reset.
            let recent = first.timestamps.partition_point(|t| *t < first.timestamps[at].saturating_sub(MAX_DISTANCE));
            first.values[recent.saturating_sub(1)..=at].is_sorted()
                && values.is_sorted()
                && values.iter().all(|value| (around[0]..=around[1]).contains(value))
        };
        if !are_finite(values) || !found.start_timestamps.is_empty() || counter && !values.is_empty() && !increases() {
            return Ok(false);
        }
        patches.push((at + 1, added));
    }
    for (at, added) in patches.into_iter().rev() {
        first.timestamps.splice(at..at, found.timestamps[added.clone()].iter().copied());
        first.values.splice(at..at, found.values[added].iter().copied());
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use crate::combine::combine;
    use crate::{AggrChunk, DedupFunc, SeriesReader, Source};
    use farview_model::{Labels, Samples, TimeRange};
    use std::sync::Arc;

    #[test]
    fn a_gap_after_a_counter_reset_is_filled_as_in_the_general_way() {
        for reset in 1..50 {
            let mut a = Samples::default();
            let mut b = Samples::default();
            for n in 0..100 {
                if !(50..60).contains(&n) {
                    a.push(n * 10_000, if (reset..50).contains(&n) { 1.0 } else { 10.0 });
                }
                b.push(n * 10_000 + 4_000, 10.0);
            }
            let mut chunks = Vec::new();
            for (name, samples) in [("a", &a), ("b", &b)] {
                let replica = Labels::from_pairs([("replica", name)]);
                let source = Some(Arc::new(Source { replica, ..Source::default() }));
                let packed = AggrChunk::pack(samples).unwrap().into_iter();
                chunks.extend(packed.map(|chunk| AggrChunk { source: source.clone(), ..chunk }));
            }
            let range = TimeRange::new(0, 990_000);
            let mut found = Samples::default();
            let mut expected = Samples::default();
            SeriesReader::new("rate", DedupFunc::Fill).read(&chunks, range, &mut found).unwrap();
            combine(vec![a, b], range, true, &mut expected);
            assert_eq!(found, expected, "reset at scrape {reset}");
        }
    }
}
