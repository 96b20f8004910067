//! The samples of one series in one cut. New points are appended as they are, and compressed to chunks when there are enough of them.
//!
//! Stale markers are not compressed. Readers can therefore find them without decoding the chunks.

use crate::RecordError;
use crate::point::{self, Content, Point, points};
use crate::record::{Kind, Record, records};
use bytes::Bytes;
use farview_model::{CounterResetHint, FloatHistogram, Samples, TimeRange, is_stale_nan};
use farview_series::precedence::{interrupts, rank};
use farview_series::{AggrChunk, ChunkData};
use farview_tsdb::{Chunk, MAX_SAMPLES};
use std::cmp::Ordering;
use std::sync::Arc;

/// Minimum number of new points before they are compressed.
const MIN_LOOSE: u16 = 8;
/// Minimum growth of the buffer, in bytes. It is the size of two floats.
const GROWTH: usize = 32;

#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) cut: u64,
    pub(crate) range: TimeRange,
    /// Chunks, followed by the points that were added since.
    pub(crate) points: Vec<u8>,
    /// Size of the chunks, in bytes.
    compressed: u32,
    /// Number of points after the chunks.
    loose: u16,
    /// Whether the last sample is a stale marker.
    pub(crate) has_ended: bool,
}

impl Run {
    pub(crate) fn new(cut: u64) -> Self {
        Self { cut, range: TimeRange::EMPTY, points: Vec::new(), compressed: 0, loose: 0, has_ended: false }
    }

    /// Adds points, and returns their time range. Adds the number of values that were dropped for another one at the same time to
    /// `conflicts`.
    pub(crate) fn add(&mut self, added: &[u8], conflicts: &mut u64) -> Result<TimeRange, RecordError> {
        let mut range = TimeRange::EMPTY;
        let mut last = (self.range.maxt, !self.has_ended);
        for point in points(added) {
            let point = point?;
            (range, last) = (range.union(point.range), last.max((point.range.maxt, !point.content.is_marker())));
            self.loose = self.loose.saturating_add(1);
        }
        (self.range, self.has_ended) = (self.range.union(range), !last.1);
        if self.points.capacity() - self.points.len() < added.len() {
            self.points.reserve_exact(added.len().max(GROWTH).max(self.points.len() / 16));
        }
        self.points.extend_from_slice(added);
        // The second condition bounds the work for each sample of a long series whose samples arrive in any order.
        let compressed = self.compressed as usize;
        if self.loose >= MIN_LOOSE && self.points.len() - compressed >= compressed / 8 {
            self.compress(conflicts);
        }
        Ok(range)
    }

    /// Compresses the new points and frees the space for further ones. More points can still be added.
    pub(crate) fn shrink(&mut self, conflicts: &mut u64) {
        // A single point is smaller than a chunk.
        if self.loose > 1 {
            self.compress(conflicts);
        }
        self.points.shrink_to_fit();
    }

    fn compress(&mut self, conflicts: &mut u64) {
        // If the points cannot be compressed, they stay, and their readers get the error.
        if let Ok(points) = compress(&self.points, conflicts) {
            self.points = points;
        }
        (self.compressed, self.loose) = (u32::try_from(self.points.len()).unwrap_or(u32::MAX), 0);
    }

    /// Returns the number of chunks. Without any, the points count as one.
    pub(crate) fn chunks(&self) -> usize {
        let chunks = points(&self.points).flatten().filter(|point| matches!(point.content, Content::Chunk { .. }));
        chunks.count().max(1)
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.points.capacity()
    }
}

fn compress(data: &[u8], conflicts: &mut u64) -> Result<Vec<u8>, RecordError> {
    let mut parts = PointsInRange::of(data, TimeRange::ALL)?;
    let mut markers: Vec<Sample> = parts.samples.extract_if(.., |sample| is_stale_nan(sample.value)).collect();
    sort(&mut markers);
    let (mut chunks, mut samples) = parts.split(Rewrite::Unfilled)?;
    *conflicts += sort(&mut samples);
    chunks.extend(pack(samples)?);
    let mut out = Vec::with_capacity(chunks.iter().map(|chunk| chunk.data_len() + 16).sum::<usize>() + GROWTH);
    for chunk in &chunks {
        if let ChunkData::Raw(raw) = &chunk.data {
            point::put_chunk(&mut out, chunk.range(), raw.encoding, &raw.data);
        }
    }
    for Sample { time, start, value, histogram } in markers {
        match histogram {
            Some(histogram) => point::put_histogram(&mut out, time, start, &histogram),
            None => point::put_sample(&mut out, time, start, value),
        }
    }
    Ok(out)
}

/// Converts the points in `range` to sorted chunks that do not overlap. The chunks may extend beyond the range.
///
/// # Errors
/// [`RecordError`] if the points are malformed.
pub fn chunks(points: &[u8], range: TimeRange) -> Result<Vec<AggrChunk>, RecordError> {
    // Blocks ask for all samples, and should have full chunks.
    merge(points, range, if range == TimeRange::ALL { Rewrite::Unfilled } else { Rewrite::Overlapped })
}

/// Removes the samples after `until` from sorted chunks.
pub(crate) fn end_at(chunks: &mut Vec<AggrChunk>, until: i64) -> Result<(), RecordError> {
    chunks.retain(|chunk| chunk.mint <= until);
    if let Some(AggrChunk { data: ChunkData::Raw(last), .. }) = chunks.pop_if(|last| last.maxt > until) {
        let mut samples = Vec::new();
        decode(&last, &mut samples)?;
        samples.retain(|sample| sample.time <= until);
        chunks.extend(pack(samples)?);
    }
    Ok(())
}

/// Returns the number of different samples in records that have each series once.
///
/// # Errors
/// [`RecordError`] if the records are malformed.
pub fn count_samples(data: &[u8]) -> Result<u64, RecordError> {
    let mut count = 0;
    for record in records(data) {
        let Record { kind: Kind::Series, value, .. } = record? else { continue };
        for chunk in merge(value, TimeRange::ALL, Rewrite::Overlapped)? {
            if let ChunkData::Raw(raw) = chunk.data {
                count += raw.num_samples().map_err(|_| RecordError("a chunk cannot be decoded"))? as u64;
            }
        }
    }
    Ok(count)
}

fn merge(data: &[u8], range: TimeRange, rewrite: Rewrite) -> Result<Vec<AggrChunk>, RecordError> {
    let parts = PointsInRange::of(data, range)?;
    let may_interrupt = parts.samples.iter().any(|sample| is_stale_nan(sample.value) && sample.time < parts.last);
    // The samples around a marker decide whether it stays, also if they are outside of the range.
    let (mut chunks, mut samples) = if may_interrupt {
        PointsInRange::of(data, TimeRange::ALL)?.split(Rewrite::All)?
    } else {
        parts.split(rewrite)?
    };
    sort(&mut samples);
    if may_interrupt {
        let needless =
            samples.array_windows().filter(|four| interrupts(four.each_ref().map(|one| (one.time, one.value))));
        let needless: Vec<i64> = needless.map(|[_, _, marker, _]| marker.time).collect();
        samples.retain(|sample| needless.binary_search(&sample.time).is_err());
    }
    chunks.extend(pack(samples)?.into_iter().filter(|chunk| chunk.range().overlaps(range)));
    Ok(chunks)
}

/// The chunks that are encoded again together with the loose points.
#[derive(Clone, Copy, PartialEq)]
enum Rewrite {
    /// The first one that another point overlaps, and all later ones.
    Overlapped,
    /// Also the one before these, if it is not full.
    Unfilled,
    All,
}

/// The points that overlap a time range.
struct PointsInRange {
    stored: Vec<(TimeRange, Chunk)>,
    samples: Vec<Sample>,
    /// The time of the last sample, which may be outside of the range.
    last: i64,
}

impl PointsInRange {
    fn of(data: &[u8], range: TimeRange) -> Result<Self, RecordError> {
        let mut stored = Vec::new();
        let mut samples = Vec::with_capacity(MIN_LOOSE.into());
        let mut last = i64::MIN;
        for point in points(data) {
            let Point { range: own, content } = point?;
            last = last.max(own.maxt);
            match content {
                _ if !own.overlaps(range) => {}
                Content::Float { start, value } => {
                    samples.push(Sample { time: own.mint, start, value, histogram: None })
                }
                Content::Histogram { start, data } => {
                    samples.push(Sample::of_histogram(own.mint, start, Arc::new(point::histogram(data)?)));
                }
                Content::Chunk { encoding, data } => {
                    stored.push((own, Chunk { encoding, data: Bytes::copy_from_slice(data) }))
                }
            }
        }
        stored.sort_by_key(|(range, _)| range.mint);
        Ok(Self { stored, samples, last })
    }

    /// Returns the leading chunks that stay as they are, and all other samples.
    fn split(self, rewrite: Rewrite) -> Result<(Vec<AggrChunk>, Vec<Sample>), RecordError> {
        let Self { mut stored, mut samples, .. } = self;
        let overlaps = stored.windows(2).filter(|pair| pair[1].0.mint <= pair[0].0.maxt).map(|pair| pair[1].0.mint);
        if let Some(first_change) = overlaps.chain(samples.iter().map(|sample| sample.time)).min() {
            let mut kept =
                stored.iter().take_while(|(range, _)| rewrite != Rewrite::All && range.maxt < first_change).count();
            if rewrite == Rewrite::Unfilled
                && kept > 0
                && stored[kept - 1].1.num_samples().is_ok_and(|count| count < MAX_SAMPLES)
            {
                kept -= 1;
            }
            let loose = std::mem::take(&mut samples);
            stored.drain(kept..).try_for_each(|(_, chunk)| decode(&chunk, &mut samples))?;
            samples.extend(loose);
        }
        let chunk = |(range, chunk): (TimeRange, Chunk)| AggrChunk {
            mint: range.mint,
            maxt: range.maxt,
            data: ChunkData::Raw(chunk),
            source: None,
        };
        Ok((stored.into_iter().map(chunk).collect(), samples))
    }
}

struct Sample {
    time: i64,
    start: i64,
    /// The float, or the count of the histogram.
    value: f64,
    histogram: Option<Arc<FloatHistogram>>,
}

impl Sample {
    fn of_histogram(time: i64, start: i64, mut histogram: Arc<FloatHistogram>) -> Self {
        if matches!(histogram.counter_reset_hint, CounterResetHint::NotReset | CounterResetHint::Reset) {
            // Another sample may be inserted before this one.
            Arc::make_mut(&mut histogram).counter_reset_hint = CounterResetHint::Unknown;
        }
        let value = if histogram.is_stale() { histogram.sum } else { histogram.count };
        Self { time, start, value, histogram: Some(histogram) }
    }

    /// Orders samples with the same time. The greatest is kept. Only equal samples are ties, so the order of arrival has no effect.
    fn rank(&self, other: &Self) -> Ordering {
        let class = |sample: &Self| rank(sample.value, sample.histogram.is_some());
        let content = |sample: &Self| {
            let mut bytes = Vec::new();
            if let Some(histogram) = sample.histogram.as_ref().filter(|histogram| !histogram.is_stale()) {
                point::put_histogram(&mut bytes, 0, 0, &FloatHistogram::clone(histogram).compacted());
            }
            bytes
        };
        let order = class(self).cmp(&class(other));
        order.then(self.start.cmp(&other.start)).then_with(|| content(self).cmp(&content(other)))
    }
}

fn decode(chunk: &Chunk, out: &mut Vec<Sample>) -> Result<(), RecordError> {
    let mut columns = Samples::default();
    chunk.decode(TimeRange::ALL, &mut columns).map_err(|_| RecordError("a chunk cannot be decoded"))?;
    out.reserve(columns.len() + 2 * MIN_LOOSE as usize);
    for (at, (&time, &value)) in columns.timestamps.iter().zip(&columns.values).enumerate() {
        out.push(Sample { time, start: columns.start_timestamp(at), value, histogram: None });
    }
    for (at, histogram) in std::mem::take(&mut columns.histograms).into_iter().enumerate() {
        out.push(Sample::of_histogram(
            columns.histogram_timestamps[at],
            columns.histogram_start_timestamp(at),
            histogram,
        ));
    }
    Ok(())
}

/// Sorts samples, and keeps one for each time. Returns the number of dropped values that differ from the kept ones.
fn sort(samples: &mut Vec<Sample>) -> u64 {
    let mut conflicts = 0;
    samples.sort_by(|a, b| a.time.cmp(&b.time).then_with(|| b.rank(a)));
    samples.dedup_by(|next, kept| {
        let is_other = next.value.to_bits() != kept.value.to_bits() && !is_stale_nan(next.value);
        conflicts += u64::from(next.time == kept.time && is_other);
        next.time == kept.time
    });
    conflicts
}

fn pack(samples: Vec<Sample>) -> Result<Vec<AggrChunk>, RecordError> {
    let mut columns = Samples::default();
    columns.timestamps.reserve(samples.len());
    columns.values.reserve(samples.len());
    for Sample { time, start, value, histogram } in samples {
        match histogram {
            Some(histogram) => columns.push_histogram_with_start(time, histogram, start),
            None => columns.push_with_start(time, value, start),
        }
    }
    AggrChunk::pack(&columns).map_err(|_| RecordError("a histogram cannot be encoded"))
}
