//! The samples of one series in one cut. New points are appended as they are, and compressed to chunks when there are enough of them.

use crate::RecordError;
use crate::point::{self, Content, Point, points};
use crate::record::{Kind, Record, records};
use bytes::Bytes;
use farview_model::{CounterResetHint, FloatHistogram, Samples, TimeRange, is_stale_nan};
use farview_series::{AggrChunk, ChunkData};
use farview_tsdb::{Chunk, MAX_SAMPLES};
use std::cmp::Ordering;
use std::sync::Arc;

/// Minimum number of new points before they are compressed.
const MIN_LOOSE: u32 = 8;
/// Minimum growth of the buffer, in bytes. It is the size of four floats.
const GROWTH: usize = 64;

#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) cut: u64,
    pub(crate) range: TimeRange,
    /// Chunks, followed by the points that were added since.
    pub(crate) points: Vec<u8>,
    /// Size of the chunks, in bytes.
    compressed: u32,
    /// Number of points after the chunks.
    loose: u32,
}

impl Run {
    pub(crate) fn new(cut: u64) -> Self {
        Self { cut, range: TimeRange::EMPTY, points: Vec::new(), compressed: 0, loose: 0 }
    }

    /// Adds points, and returns their time range.
    pub(crate) fn add(&mut self, added: &[u8]) -> Result<TimeRange, RecordError> {
        let mut range = TimeRange::EMPTY;
        for point in points(added) {
            range = range.union(point?.range);
            self.loose = self.loose.saturating_add(1);
        }
        self.range = self.range.union(range);
        if self.points.capacity() - self.points.len() < added.len() {
            self.points.reserve_exact(added.len().max(GROWTH).max(self.points.len() / 16));
        }
        self.points.extend_from_slice(added);
        // The second condition bounds the work for each sample of a long series whose samples arrive in any order.
        let compressed = self.compressed as usize;
        if self.loose >= MIN_LOOSE && self.points.len() - compressed >= compressed / 8 {
            // If the points cannot be compressed, they stay, and their readers get the error.
            if let Ok(merged) = merge(&self.points, TimeRange::ALL, true) {
                self.points = encode(&merged);
            }
            (self.compressed, self.loose) = (u32::try_from(self.points.len()).unwrap_or(u32::MAX), 0);
        }
        Ok(range)
    }

    /// Returns the number of chunks. Without any, the points count as one.
    pub(crate) fn chunks(&self) -> usize {
        let chunks = points(&self.points).flatten().filter(|point| matches!(point.content, Content::Chunk { .. }));
        chunks.count().max(1)
    }

    pub(crate) fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.points.capacity()
    }
}

fn encode(chunks: &[AggrChunk]) -> Vec<u8> {
    let mut out = Vec::with_capacity(chunks.iter().map(|chunk| chunk.data_len() + 16).sum::<usize>() + GROWTH);
    for chunk in chunks {
        if let ChunkData::Raw(raw) = &chunk.data {
            point::put_chunk(&mut out, chunk.range(), raw.encoding, &raw.data);
        }
    }
    out
}

/// Converts the points in `range` to sorted chunks that do not overlap. The chunks may extend beyond the range.
///
/// # Errors
/// [`RecordError`] if the points are malformed.
pub fn chunks(points: &[u8], range: TimeRange) -> Result<Vec<AggrChunk>, RecordError> {
    // Blocks ask for all samples, and should have full chunks.
    merge(points, range, range == TimeRange::ALL)
}

/// Returns the number of different samples in records that have each series once.
///
/// # Errors
/// [`RecordError`] if the records are malformed.
pub fn count_samples(data: &[u8]) -> Result<u64, RecordError> {
    let mut count = 0;
    for record in records(data) {
        let Record { kind: Kind::Series, value, .. } = record? else { continue };
        for chunk in merge(value, TimeRange::ALL, false)? {
            if let ChunkData::Raw(raw) = chunk.data {
                count += raw.num_samples().map_err(|_| RecordError("a chunk cannot be decoded"))? as u64;
            }
        }
    }
    Ok(count)
}

/// Keeps the leading chunks that no other point overlaps, and encodes the rest again. With `fill`, the last of these chunks is filled up.
fn merge(data: &[u8], range: TimeRange, fill: bool) -> Result<Vec<AggrChunk>, RecordError> {
    let (mut stored, mut samples) = (Vec::new(), Vec::new());
    for point in points(data) {
        let Point { range: own, content } = point?;
        match content {
            _ if !own.overlaps(range) => {}
            Content::Float { start, value } => samples.push(Sample { time: own.mint, start, value, histogram: None }),
            Content::Histogram { start, data } => {
                samples.push(Sample::of_histogram(own.mint, start, Arc::new(point::histogram(data)?)));
            }
            Content::Chunk { encoding, data } => {
                stored.push((own, Chunk { encoding, data: Bytes::copy_from_slice(data) }))
            }
        }
    }
    stored.sort_by_key(|(range, _)| range.mint);
    let overlaps = stored.windows(2).filter(|pair| pair[1].0.mint <= pair[0].0.maxt).map(|pair| pair[1].0.mint);
    if let Some(first_change) = overlaps.chain(samples.iter().map(|sample| sample.time)).min() {
        let mut kept = stored.iter().take_while(|(range, _)| range.maxt < first_change).count();
        if fill && kept > 0 && stored[kept - 1].1.num_samples().is_ok_and(|count| count < MAX_SAMPLES) {
            kept -= 1;
        }
        let loose = std::mem::take(&mut samples);
        stored.drain(kept..).try_for_each(|(_, chunk)| decode(&chunk, &mut samples))?;
        samples.extend(loose);
    }
    let kept = stored.into_iter().map(|(range, chunk)| AggrChunk {
        mint: range.mint,
        maxt: range.maxt,
        data: ChunkData::Raw(chunk),
        source: None,
    });
    Ok(kept.chain(pack(samples)?).collect())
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
        let class = |sample: &Self| (!is_stale_nan(sample.value), !sample.value.is_nan(), sample.histogram.is_some());
        let content = |sample: &Self| {
            let mut bytes = Vec::new();
            if let Some(histogram) = sample.histogram.as_ref().filter(|histogram| !histogram.is_stale()) {
                point::put_histogram(&mut bytes, 0, 0, &FloatHistogram::clone(histogram).compacted());
            }
            bytes
        };
        let order = class(self).cmp(&class(other)).then(self.value.total_cmp(&other.value));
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

fn pack(mut samples: Vec<Sample>) -> Result<Vec<AggrChunk>, RecordError> {
    samples.sort_by(|a, b| a.time.cmp(&b.time).then_with(|| b.rank(a)));
    samples.dedup_by_key(|sample| sample.time);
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
