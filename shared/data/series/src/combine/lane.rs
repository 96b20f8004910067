//! The samples of one source in order of time, decoded when they are needed.

use super::columns::{Columns, is_stale_marker};
use super::nearby::{self, MAX_DISTANCES, MIN_DISTANCES, Times, is_gap};
use super::other_scrapes;
use crate::{AggrChunk, Reading};
use farview_model::{Samples, TimeRange, vectorized};
use farview_tsdb::ChunkError;
use smallvec::SmallVec;
use std::ops::Range;

/// Maximum number of [`Lane::limits`] that count for one time.
const MAX_LIMITS: usize = 8;
/// The scrape interval of a source that does not show it, in ms. No distance is a gap for it.
pub(super) const UNKNOWN_INTERVAL: i64 = i64::MAX / 4;

/// The samples of one source.
#[derive(Debug)]
pub(crate) struct Lane<'a> {
    segments: Vec<Segment<'a>>,
    /// The decoded samples, by segment, in the order in which the segments were needed.
    pub(super) columns: Columns,
    reading: Reading,
    /// Assumed scrape interval if there are too few samples to determine it, in ms.
    default_interval: i64,
    /// Whether chunks are decoded only up to the time that is needed. Otherwise they are decoded completely, to
    /// determine the scrape interval.
    pub(super) decode_partially: bool,
    /// Whether its chunks with fewer replica labels may have [other scrapes](other_scrapes).
    pub(super) has_shares: bool,
    /// Whether its origin is unknown, so that it may have been merged from the replicas.
    pub(super) may_be_merged: bool,
    /// Whether other receivers may have some of its scrapes.
    pub(super) may_be_share: bool,
    /// Whether it is a known replica, and no ruler.
    pub(super) is_of_server: bool,
    /// See [`List::limits`](super::list::List::limits).
    pub(super) limits: Vec<(TimeRange, i64)>,
}

/// A chunk, or several overlapping ones. Segments do not overlap.
#[derive(Debug)]
struct Segment<'a> {
    mint: i64,
    maxt: i64,
    chunks: SmallVec<&'a AggrChunk, 1>,
    read: Option<Decoded>,
}

/// The decoded samples of a segment.
#[derive(Debug, Clone)]
struct Decoded {
    /// Indices of the samples in the columns.
    range: Range<usize>,
    /// Samples up to this time have been decoded.
    until: i64,
    /// A lower bound of the distances, set only if the samples are evenly spaced and contain no stale marker.
    min_distance: Option<i64>,
    /// The shortest distance, set only if the samples are not evenly spaced and enough to show the scrape interval.
    shortest: Option<i64>,
}

/// The position of a sample in a lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) segment: usize,
    /// Index in the columns.
    pub(super) at: usize,
}

impl<'a> Lane<'a> {
    /// Creates a lane from chunks sorted by mint. Overlapping chunks are merged.
    pub(crate) fn of_chunks(chunks: &[&'a AggrChunk], reading: Reading, default_interval: i64) -> Self {
        let mut segments: Vec<Segment<'a>> = Vec::with_capacity(chunks.len());
        for chunk in chunks {
            let TimeRange { mint, maxt } = reading.range(chunk);
            match segments.last_mut().filter(|last| mint <= last.maxt) {
                Some(last) => {
                    last.maxt = last.maxt.max(maxt);
                    last.chunks.push(chunk);
                }
                None => segments.push(Segment { mint, maxt, chunks: SmallVec::from([*chunk]), read: None }),
            }
        }
        Self {
            segments,
            columns: Columns::default(),
            reading,
            default_interval,
            decode_partially: false,
            has_shares: false,
            may_be_merged: false,
            may_be_share: false,
            is_of_server: false,
            limits: Vec::new(),
        }
    }

    /// Creates a lane from decoded samples. `ends` are the indices at which chunks end.
    pub(super) fn of_columns(columns: Columns, ends: &[usize], default_interval: i64) -> Self {
        let mut begin = 0;
        let mut segments = Vec::with_capacity(ends.len());
        for end in ends.iter().copied() {
            if end > begin {
                let read = Decoded::new(begin..end, i64::MAX, &columns);
                let mint = columns.time(begin);
                let maxt = columns.time(end - 1);
                segments.push(Segment { mint, maxt, chunks: SmallVec::new(), read: Some(read) });
                begin = end;
            }
        }
        Self { segments, columns, ..Self::of_chunks(&[], Reading::Average, default_interval) }
    }

    /// Reuses the memory of the empty `samples` for decoding.
    pub(super) fn reuse(&mut self, samples: Samples) {
        if self.columns.len() == 0 {
            self.columns.samples = samples;
        }
    }

    /// Decodes all segments and returns their ranges in the columns.
    pub(super) fn read_all(&mut self) -> Result<Vec<Range<usize>>, ChunkError> {
        (0..self.segments.len()).map(|segment| Ok(self.read(segment, i64::MAX)?.range.clone())).collect()
    }

    pub(super) fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Returns the chunks of a segment.
    pub(super) fn chunks_of(&self, segment: usize) -> &[&'a AggrChunk] {
        &self.segments[segment].chunks
    }

    /// Decodes a segment and returns its range in the columns.
    pub(super) fn read_segment(&mut self, segment: usize) -> Result<Range<usize>, ChunkError> {
        Ok(self.read(segment, i64::MAX)?.range.clone())
    }

    /// Returns the chunks whose samples are all in a range of the columns, with the number of samples. Chunks that overlap others are omitted.
    pub(super) fn whole_chunks(&self, range: &Range<usize>) -> impl Iterator<Item = (&'a AggrChunk, usize)> {
        let from = self.columns.time(range.start);
        let to = self.columns.time(range.end - 1);
        let first = self.segments.partition_point(|segment| segment.mint < from);
        let segments = self.segments[first..].iter().take_while(move |segment| segment.maxt <= to);
        segments.filter_map(move |segment| {
            let ([chunk], Some(read)) = (&segment.chunks[..], &segment.read) else { return None };
            let is_whole = read.until >= segment.maxt && range.start <= read.range.start && read.range.end <= range.end;
            (is_whole && !read.range.is_empty()).then_some((*chunk, read.range.len()))
        })
    }

    /// Decodes a segment up to a point in time.
    fn read(&mut self, segment: usize, until: i64) -> Result<&mut Decoded, ChunkError> {
        let until = if self.decode_partially && !self.has_shares { until } else { i64::MAX };
        let Segment { maxt, chunks, read, .. } = &mut self.segments[segment];
        if read.as_ref().is_none_or(|read| read.until < until.min(*maxt)) {
            let begin = self.columns.len();
            // A segment that is needed a second time is decoded completely, because it will probably be needed again.
            let until = if read.is_some() { i64::MAX } else { until };
            let range = TimeRange::new(i64::MIN, until);
            if let [chunk] = chunks[..] {
                self.reading.read(chunk, range, &mut self.columns.samples)?;
                self.columns.settle();
            } else {
                let mut lists = Vec::with_capacity(chunks.len());
                for chunk in chunks.iter() {
                    let mut columns = Columns::default();
                    self.reading.read(chunk, range, &mut columns.samples)?;
                    columns.settle();
                    lists.push(columns);
                }
                if self.has_shares {
                    other_scrapes::remove(chunks, &mut lists);
                }
                self.columns.merge(&lists);
            }
            *read = Some(Decoded::new(begin..self.columns.len(), until, &self.columns));
        }
        Ok(read.as_mut().expect("the segment has been decoded"))
    }

    /// Returns the times of the samples around a position, including stale markers, and the index of its own time among them.
    fn around(&mut self, position: Position) -> Result<(Times, usize), ChunkError> {
        let own = &self.read(position.segment, i64::MAX)?.range;
        let end = position.at + 2 + MAX_DISTANCES;
        if own.start + MAX_DISTANCES <= position.at && end <= own.end {
            return Ok((
                Times::from(&self.columns.samples.timestamps[position.at - MAX_DISTANCES..end]),
                MAX_DISTANCES,
            ));
        }
        let t = self.columns.time(position.at);
        let mut times = Times::new();
        for segment in (0..=position.segment).rev() {
            let all = self.times(segment)?;
            let earlier = &all[..all.partition_point(|time| *time < t)];
            times.splice(..0, earlier[earlier.len().saturating_sub(MAX_DISTANCES - times.len())..].iter().copied());
            if times.len() == MAX_DISTANCES {
                break;
            }
        }
        let at = times.len();
        let end = times.len() + 2 + MAX_DISTANCES;
        for segment in position.segment..self.segments.len() {
            let all = self.times(segment)?;
            let later = &all[all.partition_point(|time| *time < t)..];
            times.extend(&later[..later.len().min(end - times.len())]);
            if times.len() == end {
                break;
            }
        }
        Ok((times, at))
    }

    /// Returns the longest possible scrape interval at a sample, in ms.
    fn limit(&self, at: usize) -> i64 {
        if self.limits.is_empty() {
            return i64::MAX;
        }
        let t = self.columns.time(at);
        let begun = &self.limits[..self.limits.partition_point(|(range, _)| range.mint <= t)];
        let current = begun.iter().rev().take(MAX_LIMITS).filter(|(range, _)| range.contains(t));
        current.map(|(_, limit)| *limit).min().unwrap_or(i64::MAX)
    }

    /// Returns the scrape interval at a sample, in ms.
    pub(super) fn interval(&mut self, position: Position) -> Result<i64, ChunkError> {
        let (times, at) = self.around(position)?;
        // With so few distances, any of them may be a gap.
        let least = || times.windows(2).map(|pair| pair[1] - pair[0]).fold(self.default_interval, i64::min);
        Ok(nearby::interval(&times, at).unwrap_or_else(least).min(self.limit(position.at)))
    }

    /// Returns the scrape interval at a sample if there are enough samples to show it, and otherwise their shortest distance, in ms.
    pub(super) fn own_interval(&mut self, position: Position) -> Result<Result<i64, i64>, ChunkError> {
        let (times, at) = self.around(position)?;
        let least = || times.windows(2).map(|pair| pair[1] - pair[0]).fold(i64::MAX, i64::min);
        Ok(nearby::interval(&times, at).map(|interval| interval.min(self.limit(position.at))).ok_or_else(least))
    }

    /// Returns the scrape interval at `t`, in ms; `None` if the source begins later.
    pub(super) fn interval_at(&mut self, t: i64) -> Result<Option<i64>, ChunkError> {
        self.before(t.saturating_add(1))?.map(|position| self.interval(position)).transpose()
    }

    /// Returns the timestamps of a segment.
    fn times(&mut self, segment: usize) -> Result<&[i64], ChunkError> {
        let range = self.read(segment, i64::MAX)?.range.clone();
        Ok(&self.columns.samples.timestamps[range])
    }

    /// Returns whether the time from a sample until `end` is more than 1.5 scrape intervals.
    pub(super) fn is_gap(&mut self, position: Position, end: i64) -> Result<bool, ChunkError> {
        let distance = end.saturating_sub(self.columns.time(position.at));
        if is_gap(distance, self.limit(position.at)) {
            return Ok(true);
        }
        let min_distance = self.read(position.segment, i64::MAX)?.min_distance;
        if min_distance.is_some_and(|least| !is_gap(distance, least)) {
            return Ok(false);
        }
        let (times, at) = self.around(position)?;
        nearby::is_gap_at(&times, at, distance).map_or_else(|| Ok(is_gap(distance, self.interval(position)?)), Ok)
    }

    /// Returns whether a scrape is missing between an end of the requested range and the nearest sample.
    pub(super) fn is_edge_gap(&mut self, nearest: Position, distance: i64) -> Result<bool, ChunkError> {
        let min_distance = self.read(nearest.segment, i64::MAX)?.min_distance;
        Ok(min_distance.is_none_or(|least| is_edge_gap(distance, least))
            && is_edge_gap(distance, self.interval(nearest)?))
    }

    /// Returns the sample after `position`, or the first sample if `position` is `None`.
    fn step(&mut self, position: Option<Position>) -> Result<Option<Position>, ChunkError> {
        let mut segment = 0;
        if let Some(position) = position {
            if position.at + 1 < self.read(position.segment, i64::MAX)?.range.end {
                return Ok(Some(Position { at: position.at + 1, ..position }));
            }
            segment = position.segment + 1;
        }
        self.first_of(segment)
    }

    /// Returns the first sample of a segment, or of the next one that has samples.
    fn first_of(&mut self, mut segment: usize) -> Result<Option<Position>, ChunkError> {
        while segment < self.segments.len() {
            let range = self.read(segment, i64::MAX)?.range.clone();
            if !range.is_empty() {
                return Ok(Some(Position { segment, at: range.start }));
            }
            segment += 1;
        }
        Ok(None)
    }

    /// Returns the next sample that is not a stale marker, and the stale markers before it.
    pub(super) fn next(
        &mut self,
        position: Option<Position>,
    ) -> Result<(SmallVec<Position, 2>, Option<Position>), ChunkError> {
        let mut markers = SmallVec::new();
        let mut next = self.step(position)?;
        while let Some(position) = next.filter(|position| is_stale_marker(self.columns.value(position.at))) {
            markers.push(position);
            next = self.step(next)?;
        }
        Ok((markers, next))
    }

    /// Returns the last sample before `t` that is not a stale marker.
    pub(super) fn before(&mut self, t: i64) -> Result<Option<Position>, ChunkError> {
        let segments = self.segments.partition_point(|segment| segment.mint < t);
        for segment in (0..segments).rev() {
            let range = self.read(segment, t.saturating_sub(1))?.range.clone();
            let times = &self.columns.samples.timestamps[range.clone()];
            let end = range.start + times.partition_point(|time| *time < t);
            if let Some(at) = (range.start..end).rev().find(|at| !is_stale_marker(self.columns.value(*at))) {
                return Ok(Some(Position { segment, at }));
            }
        }
        Ok(None)
    }

    /// Returns the run of samples that begins at `position`. It ends at `to`, at the end of the segment, at a gap or at a
    /// stale marker.
    pub(super) fn run(&mut self, position: Position, to: i64) -> Result<Range<usize>, ChunkError> {
        let read = self.read(position.segment, i64::MAX)?;
        let Range { start: begin, end } = read.range.clone();
        let is_even = read.min_distance.is_some();
        let shortest = read.shortest;
        let times = &self.columns.samples.timestamps[position.at..end];
        if is_even && self.limits.is_empty() {
            let wanted = if times[times.len() - 1] <= to { times.len() } else { times.partition_point(|t| *t <= to) };
            return Ok(position.at..position.at + wanted);
        }
        let mut at = position.at + 1;
        while at < end && self.columns.time(at) <= to && !is_stale_marker(self.columns.value(at)) {
            let times = &self.columns.samples.timestamps[begin..end];
            let t = self.columns.time(at);
            let before = at - 1 - begin;
            let distance = t - self.columns.time(at - 1);
            let is_inside = before >= MAX_DISTANCES && at + MAX_DISTANCES < end;
            let ends_run = if is_gap(distance, self.limit(at - 1)) {
                true
            } else if shortest.is_some_and(|shortest| !is_gap(distance, shortest)) {
                false
            } else if is_inside {
                nearby::is_gap_at(times, before, distance) == Some(true)
            } else {
                self.is_gap(Position { at: at - 1, ..position }, t)?
            };
            if ends_run {
                break;
            }
            at += 1;
        }
        Ok(position.at..at)
    }

    /// Returns all samples from `from` to `to`, including stale markers, as ranges of the columns.
    pub(super) fn slices(&mut self, from: i64, to: i64) -> Result<SmallVec<Range<usize>, 2>, ChunkError> {
        let mut slices = SmallVec::new();
        let first = self.segments.partition_point(|segment| segment.maxt < from);
        for segment in first..self.segments.len() {
            if self.segments[segment].mint > to {
                break;
            }
            let range = self.read(segment, to)?.range.clone();
            let times = &self.columns.samples.timestamps[range.clone()];
            let begin = range.start + times.partition_point(|t| *t < from);
            let end = range.start + times.partition_point(|t| *t <= to);
            if begin < end {
                slices.push(begin..end);
            }
        }
        Ok(slices)
    }
}

impl Decoded {
    fn new(range: Range<usize>, until: i64, columns: &Columns) -> Self {
        let times = &columns.samples.timestamps[range.clone()];
        let values = &columns.samples.values[range.clone()];
        let min_distance =
            min_distance_if_even(times).filter(|_| are_finite(values) || !values.iter().copied().any(is_stale_marker));
        let shortest = if min_distance.is_none() { shortest_distance(times) } else { None };
        Self { range, until, min_distance, shortest }
    }
}

/// Returns whether a scrape is missing between an end of the requested range and the nearest sample.
///
/// Prometheus sends no samples outside of the range, so the whole gap is unknown. The limit is below the 1.1 intervals from which `rate`
/// takes the sample for the start or end of its series.
pub(super) fn is_edge_gap(distance: i64, interval: i64) -> bool {
    distance > interval.saturating_add(interval / 20)
}

/// Returns the distance from a sample at which the next scrape is about due, in ms.
pub(super) fn due_after(interval: i64) -> i64 {
    interval - interval / 10
}

/// Returns the times around a sample at which a source with the same scrapes has no other sample.
pub(super) fn between_scrapes(t: i64, interval: i64) -> [TimeRange; 2] {
    let reach = due_after(interval) - 1;
    [
        TimeRange::new(t.saturating_sub(reach), t.saturating_sub(1)),
        TimeRange::new(t.saturating_add(1), t.saturating_add(reach)),
    ]
}

/// Returns the shortest distance between `times`, if they are enough to show the scrape interval.
pub(super) fn shortest_distance(times: &[i64]) -> Option<i64> {
    (times.len() > MAX_DISTANCES).then(|| {
        vectorized(
            #[inline(always)]
            || times.iter().zip(&times[1..]).fold(i64::MAX, |least, (a, b)| least.min(b - a)),
        )
    })
}

/// Returns whether floats are evenly spaced, cover `range` without a gap and have no stale marker among them.
pub(super) fn is_complete(samples: &Samples, range: TimeRange) -> bool {
    let times = &samples.timestamps;
    let (Some(first), Some(last)) = (times.first(), times.last()) else { return false };
    let Some(least) = min_distance_if_even(times) else { return false };
    let edge = first.saturating_sub(range.mint).max(range.maxt.saturating_sub(*last));
    !is_edge_gap(edge, least) && are_finite(&samples.values)
}

/// Returns whether no value is NaN or infinite. The loop has no branch, so that it can be vectorized.
pub(crate) fn are_finite(values: &[f64]) -> bool {
    // These values have the largest exponent. One more sets the highest bit.
    const ONE: u64 = 1 << (f64::MANTISSA_DIGITS - 1);
    let next = |value: &f64| value.abs().to_bits() + ONE;
    values.iter().fold(0, |bits, value| bits | next(value)) >> 63 == 0
}

/// Returns the median distance between at least two `times`; the lower one of the two middle distances if their number is
/// even.
pub(super) fn median_distance(times: &[i64]) -> i64 {
    let distances = times.windows(2).map(|pair| pair[1] - pair[0]);
    let middle = (distances.len() - 1) / 2;
    // Most distances are usually equal. The median is then found without a copy.
    let usual = times[middle + 1] - times[middle];
    if distances.clone().filter(|distance| *distance == usual).count() * 2 > distances.len() {
        return usual;
    }
    *distances.collect::<SmallVec<i64, 128>>().select_nth_unstable(middle).1
}

/// Returns the median distance of the samples of a raw chunk, in ms; `None` if there are too few.
pub(super) fn interval_of(chunk: &AggrChunk) -> Option<i64> {
    let mut columns = Columns::default();
    Reading::Average.read(chunk, TimeRange::ALL, &mut columns.samples).ok()?;
    columns.settle();
    let times = &columns.samples.timestamps;
    (times.len() > MIN_DISTANCES).then(|| median_distance(times))
}

/// Returns a lower bound of the distances between `times` if the largest one is less than 1.5 times that bound. This is
/// the usual case, and the check can be vectorized.
pub(super) fn min_distance_if_even(times: &[i64]) -> Option<i64> {
    let first = times.first()?;
    let last = times.last()?;
    let interval = (last - first) / (times.len() as i64 - 1).max(1);
    if times.len() <= MIN_DISTANCES || interval < 8 {
        return None;
    }
    // The width is a power of two, so the differences can be combined with OR: if none exceeds the width, no higher bit
    // is set.
    let width = 1u64 << (interval as u64 / 4).ilog2();
    let least = interval - (width / 2) as i64;
    let above = |pair: &[i64]| pair[1].wrapping_sub(pair[0]).wrapping_sub(least) as u64;
    (times.windows(2).fold(0, |bits, pair| bits | above(pair)) < width).then_some(least)
}
