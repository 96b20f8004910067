//! A series with its compressed chunks.

use crate::Source;
use farview_model::rollup::Marker;
use farview_model::{Labels, Resolution, Samples, TimeRange, TimeSet};
use farview_tsdb::aggr::{self, AGGR_ENCODING};
use farview_tsdb::segment::{SegmentChunk, StoredChunk};
use farview_tsdb::{Chunk, ChunkError, EncodeError, Encoding, MAX_SAMPLES};
use std::ops::Range;
use std::sync::Arc;

/// A series and its chunks, sorted by [`AggrChunk::mint`].
#[derive(Debug, Clone, PartialEq)]
pub struct ChunkSeries {
    /// The labels of the series.
    pub labels: Labels,
    /// The chunks; empty if only labels were requested.
    pub chunks: Vec<AggrChunk>,
}

impl ChunkSeries {
    /// Creates the series that describes roll-ups at some times.
    pub fn marker(marker: &Marker, times: &TimeSet) -> Self {
        let chunk = |TimeRange { mint, maxt }| {
            let data = ChunkData::Raw(Chunk::encode_xor(&[mint, maxt], &[0.0; 2]));
            AggrChunk { mint, maxt, data, source: None }
        };
        Self {
            labels: marker.labels(),
            chunks: times.iter().filter(|range| range.mint < range.maxt).map(chunk).collect(),
        }
    }

    /// Returns the approximate memory of the series, in bytes.
    pub fn size_bytes(&self) -> usize {
        let chunk = |chunk: &AggrChunk| match &chunk.data {
            ChunkData::Raw(raw) => 64 + raw.data.len(),
            ChunkData::Aggregated(parts) => 64 + parts.iter().map(|part| 40 + part.data.len()).sum::<usize>(),
        };
        self.labels.size_bytes() + 48 + self.chunks.iter().map(chunk).sum::<usize>()
    }
}

/// A chunk of raw samples, or the downsampled aggregates of a time range.
#[derive(Debug, Clone, PartialEq)]
pub struct AggrChunk {
    /// Time of the first sample, in ms.
    pub mint: i64,
    /// Time of the last sample, in ms, inclusive.
    pub maxt: i64,
    /// The samples.
    pub data: ChunkData,
    /// Origin of the samples; `None` if unknown.
    pub source: Option<Arc<Source>>,
}

impl AggrChunk {
    /// Returns the time range that the chunk covers.
    pub fn range(&self) -> TimeRange {
        TimeRange::new(self.mint, self.maxt)
    }

    /// Returns the samples unless they are downsampled.
    #[inline]
    pub fn raw(&self) -> Option<&Chunk> {
        if let ChunkData::Raw(raw) = &self.data { Some(raw) } else { None }
    }

    /// Returns whether the chunk has aggregates.
    #[inline]
    pub fn is_downsampled(&self) -> bool {
        matches!(self.data, ChunkData::Aggregated(_))
    }

    /// Returns whether the chunk has native histograms that are not downsampled.
    pub fn has_raw_histograms(&self) -> bool {
        self.raw().is_some_and(|raw| !raw.encoding.is_float())
    }

    /// Returns the number of samples in the chunk.
    ///
    /// # Errors
    /// [`ChunkError`] if the chunk is truncated.
    pub fn num_samples(&self) -> Result<usize, ChunkError> {
        match &self.data {
            ChunkData::Raw(raw) => raw.num_samples(),
            ChunkData::Aggregated(parts) => parts.count.as_ref().map_or(Ok(0), Chunk::num_samples),
        }
    }

    /// Removes the samples in `deleted` and returns the remaining chunks. Downsampled chunks are returned unchanged, because Prometheus
    /// deletes only raw samples.
    ///
    /// # Errors
    /// [`ChunkError`] if the chunk cannot be decoded.
    pub fn without(self, deleted: &[TimeRange]) -> Result<Vec<Self>, ChunkError> {
        let raw = match &self.data {
            ChunkData::Raw(raw) if deleted.iter().any(|deleted| deleted.overlaps(self.range())) => raw,
            _ => return Ok(vec![self]),
        };
        let mut all = Samples::default();
        let mut left = Samples::default();
        raw.decode(TimeRange::ALL, &mut all)?;
        let is_left = |t: i64| !deleted.iter().any(|deleted| deleted.contains(t));
        for (i, t) in all.timestamps.iter().enumerate().filter(|(_, t)| is_left(**t)) {
            left.push_with_start(*t, all.values[i], all.start_timestamp(i));
        }
        for (i, t) in all.histogram_timestamps.iter().enumerate().filter(|(_, t)| is_left(**t)) {
            left.push_histogram_with_start(*t, all.histograms[i].clone(), all.histogram_start_timestamp(i));
        }
        let malformed = |_| ChunkError::Malformed {
            offset: 0,
            reason: "the samples that remain after a deletion cannot be encoded",
        };
        Self::encode(raw.encoding, &left).map_err(malformed)
    }

    /// Returns the size of the encoded samples, in bytes.
    #[inline]
    pub fn data_len(&self) -> usize {
        match &self.data {
            ChunkData::Raw(raw) => raw.data.len(),
            ChunkData::Aggregated(parts) => parts.iter().map(|part| part.data.len()).sum(),
        }
    }

    /// Returns the mean interval between samples, in ms, without decoding them; `None` if there are fewer than five.
    pub fn interval(&self) -> Option<i64> {
        let part = match &self.data {
            ChunkData::Raw(raw) => raw,
            ChunkData::Aggregated(parts) => parts.iter().next()?,
        };
        let distances = part.num_samples().ok()?.checked_sub(1).filter(|distances| *distances >= 4)?;
        Some((self.maxt - self.mint) / distances as i64)
    }

    /// Returns the resolution, in ms, estimated from the data; 0 for raw samples.
    pub fn resolution(&self) -> i64 {
        const FIVE_MINUTES: i64 = Resolution::FiveMinutes.millis();
        const ONE_HOUR: i64 = Resolution::OneHour.millis();
        match &self.data {
            ChunkData::Raw(_) => 0,
            ChunkData::Aggregated(_) if self.interval().is_some_and(|interval| interval > ONE_HOUR / 2) => ONE_HOUR,
            ChunkData::Aggregated(_) => FIVE_MINUTES,
        }
    }

    /// Encodes samples as chunks of at most [`MAX_SAMPLES`] each. A chunk contains either floats or histograms. Samples
    /// with start timestamps use an encoding that stores them.
    ///
    /// # Errors
    /// [`EncodeError`] if the buckets and spans of a histogram are inconsistent.
    pub fn pack(samples: &Samples) -> Result<Vec<Self>, EncodeError> {
        let times = &samples.timestamps;
        let others = &samples.histogram_timestamps;
        let mut float = 0;
        let mut histogram = 0;
        let mut packed = Vec::new();
        let has_starts = |starts: &[i64], run: &Range<usize>| {
            starts.get(run.clone()).is_some_and(|starts| starts.iter().any(|start| *start != 0))
        };
        while float < times.len() || histogram < others.len() {
            let next = others.get(histogram);
            let run = times[float..].partition_point(|t| next.is_none_or(|next| t < next));
            if run > 0 {
                let run = float..float + run.min(MAX_SAMPLES);
                float = run.end;
                let starts = has_starts(&samples.start_timestamps, &run);
                encode(if starts { Encoding::Xor2 } else { Encoding::Xor }, samples, run, &mut packed)?;
                continue;
            }
            let next = times.get(float);
            let run = others[histogram..].partition_point(|t| next.is_none_or(|next| t <= next));
            let run = histogram..histogram + run;
            histogram = run.end;
            let starts = has_starts(&samples.histogram_start_timestamps, &run);
            encode(if starts { Encoding::HistogramSt } else { Encoding::Histogram }, samples, run, &mut packed)?;
        }
        Ok(packed)
    }

    /// Encodes samples of one kind, floats or histograms, as chunks of at most [`MAX_SAMPLES`] each. Histograms whose
    /// counts are not integers always use an encoding with float counts. Counts above 2^53 were already rounded when
    /// they were decoded.
    ///
    /// # Errors
    /// See [`AggrChunk::pack`].
    pub fn encode(encoding: Encoding, samples: &Samples) -> Result<Vec<Self>, EncodeError> {
        let count = if encoding.is_float() { samples.timestamps.len() } else { samples.histograms.len() };
        let mut out = Vec::new();
        for from in (0..count).step_by(MAX_SAMPLES) {
            encode(encoding, samples, from..count.min(from + MAX_SAMPLES), &mut out)?;
        }
        Ok(out)
    }

    /// Encodes the samples of a raw chunk again without start timestamps, for clients that do not support the newer
    /// encodings. Nothing else is lost. Aggregates, and chunks without start timestamps, are returned unchanged.
    ///
    /// # Errors
    /// [`ChunkError`] if the chunk cannot be decoded.
    pub fn without_starts(self) -> Result<Vec<Self>, ChunkError> {
        let raw = match &self.data {
            ChunkData::Raw(raw) if raw.encoding.has_starts() => raw,
            _ => return Ok(vec![self]),
        };
        let mut samples = Samples::default();
        raw.decode(TimeRange::ALL, &mut samples)?;
        let malformed = |_| ChunkError::Malformed { offset: 0, reason: "its histograms cannot be encoded again" };
        Self::encode(raw.encoding.without_starts(), &samples).map_err(malformed)
    }
}

/// Encodes a run of samples. A run of floats has at most [`MAX_SAMPLES`].
fn encode(
    encoding: Encoding,
    samples: &Samples,
    run: Range<usize>,
    out: &mut Vec<AggrChunk>,
) -> Result<(), EncodeError> {
    if encoding.is_float() {
        let times = &samples.timestamps[run.clone()];
        let values = &samples.values[run.clone()];
        let starts = samples.start_timestamps.get(run).unwrap_or_default();
        let chunk = match encoding {
            Encoding::Xor2 => Chunk::encode_xor2(times, values, starts),
            _ => Chunk::encode_xor(times, values),
        };
        push(times, [chunk], out);
        return Ok(());
    }
    let times = &samples.histogram_timestamps[run.clone()];
    let values = &samples.histograms[run.clone()];
    let starts = samples.histogram_start_timestamps.get(run).unwrap_or_default();
    let floats = || match encoding.has_starts() {
        true => Chunk::encode_float_histograms_st(times, values, starts),
        false => Chunk::encode_float_histograms(times, values),
    };
    let chunks = match encoding {
        Encoding::Histogram => Chunk::encode_histograms(times, values).or_else(|_| floats()),
        Encoding::HistogramSt => Chunk::encode_histograms_st(times, values, starts).or_else(|_| floats()),
        _ => floats(),
    };
    push(times, chunks?, out);
    Ok(())
}

fn push(mut times: &[i64], chunks: impl IntoIterator<Item = Chunk>, packed: &mut Vec<AggrChunk>) {
    for chunk in chunks {
        let (now, later) = times.split_at(chunk.num_samples().map_or(times.len(), |count| count.min(times.len())));
        times = later;
        if let (Some(mint), Some(maxt)) = (now.first(), now.last()) {
            packed.push(AggrChunk { mint: *mint, maxt: *maxt, data: ChunkData::Raw(chunk), source: None });
        }
    }
}

/// The data of an [`AggrChunk`].
#[derive(Debug, Clone, PartialEq)]
pub enum ChunkData {
    /// Samples as scraped.
    Raw(Chunk),
    /// Aggregates of downsampled data. Only the requested ones are set.
    Aggregated(Box<Aggregated>),
}

impl ChunkData {
    /// Returns the encoding byte and the data of the chunk as they are stored in a segment.
    pub fn to_stored(&self) -> SegmentChunk {
        match self {
            Self::Raw(raw) => SegmentChunk::new(raw.encoding as u8, &raw.data),
            Self::Aggregated(parts) => {
                let Aggregated { count, sum, min, max, counter } = Aggregated::clone(parts);
                SegmentChunk::new(AGGR_ENCODING, &aggr::encode(&[count, sum, min, max, counter]))
            }
        }
    }
}

impl From<StoredChunk> for ChunkData {
    fn from(chunk: StoredChunk) -> Self {
        match chunk {
            StoredChunk::Raw(raw) => Self::Raw(raw),
            StoredChunk::Aggregated([count, sum, min, max, counter]) => {
                Self::Aggregated(Box::new(Aggregated { count, sum, min, max, counter }))
            }
        }
    }
}

/// The aggregate chunks of one time range. All have the same timestamps, except that the counter repeats the last
/// timestamp, with the last raw value.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Aggregated {
    /// Number of samples per window.
    pub count: Option<Chunk>,
    /// Sum per window.
    pub sum: Option<Chunk>,
    /// Minimum per window.
    pub min: Option<Chunk>,
    /// Maximum per window.
    pub max: Option<Chunk>,
    /// Counter total per window, adjusted for resets.
    pub counter: Option<Chunk>,
}

impl Aggregated {
    /// Returns the chunks of the aggregates that are set.
    pub fn iter(&self) -> impl Iterator<Item = &Chunk> {
        [&self.count, &self.sum, &self.min, &self.max, &self.counter].into_iter().flatten()
    }

    /// Returns the time of the first raw sample, in ms, if the counter has it. `mint` is the timestamp of the first window.
    pub(crate) fn start(&self, mint: i64) -> Option<i64> {
        if let Some(first) = self.counter.as_ref()?.first_xor_time() {
            return (first <= mint).then_some(first);
        }
        let mut first = Samples::default();
        self.counter.as_ref()?.decode_counter(TimeRange::new(i64::MIN, mint), &mut first).ok()?;
        // Thanos' counters of histograms begin with the first window.
        first.timestamps.first().or(first.histogram_timestamps.first().filter(|t| **t < mint)).copied()
    }

    /// Reduces the counter to the timestamp of the first raw sample, which the other aggregates lack. A reader needs it to tell chunks
    /// that meet in a window from chunks that overlap. `mint` is the timestamp of the first window.
    pub fn reduce_counter_to_start(&mut self, mint: i64) {
        self.counter = self.start(mint).map(|t| Chunk::encode_xor(&[t], &[f64::NAN]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_model::{FloatHistogram, Span};
    use proptest::prelude::*;
    use std::sync::Arc;

    fn histogram(count: f64) -> Arc<FloatHistogram> {
        let positive_spans = vec![Span { offset: 1, length: 1 }];
        Arc::new(FloatHistogram { count, positive_spans, positive_buckets: vec![count], ..FloatHistogram::default() })
    }

    proptest! {
        #[test]
        fn encoded_samples_can_be_decoded_unchanged(
            runs in proptest::collection::vec((0u8..3, 1usize..300, prop_oneof![2 => Just(0), 1 => Just(5)]), 0..6),
        ) {
            let mut samples = Samples::default();
            let mut t = 0;
            for (kind, len, start) in runs {
                for _ in 0..len {
                    t += 15_000;
                    match kind {
                        0 => samples.push_with_start(t, t as f64 / 7.0, start),
                        1 => samples.push_histogram_with_start(t, histogram(t as f64), start),
                        _ => samples.push_histogram_with_start(t, histogram(t as f64 + 0.5), start),
                    }
                }
            }
            let packed = AggrChunk::pack(&samples).unwrap();
            prop_assert!(packed.is_sorted_by(|a, b| a.maxt < b.mint));
            let mut unpacked = Samples::default();
            for chunk in &packed {
                let ChunkData::Raw(raw) = &chunk.data else { panic!("samples are packed raw") };
                prop_assert!(raw.num_samples().unwrap() <= MAX_SAMPLES);
                raw.decode(chunk.range(), &mut unpacked).unwrap();
            }
            prop_assert_eq!(&unpacked.timestamps, &samples.timestamps);
            prop_assert_eq!(&unpacked.values, &samples.values);
            prop_assert_eq!(&unpacked.histogram_timestamps, &samples.histogram_timestamps);
            prop_assert!(unpacked.histograms.iter().map(|h| h.count).eq(samples.histograms.iter().map(|h| h.count)));
            prop_assert_eq!(unpacked.start_timestamps, samples.start_timestamps);
            prop_assert_eq!(unpacked.histogram_start_timestamps, samples.histogram_start_timestamps);
        }

        #[test]
        fn removing_start_timestamps_loses_nothing_else(len in 1usize..400, kind in 0usize..3) {
            let mut samples = Samples::default();
            for t in (1..).map(|i| i * 15_000).take(len) {
                match kind {
                    0 => samples.push_with_start(t, t as f64 / 7.0, t - 5),
                    1 => samples.push_histogram_with_start(t, histogram(t as f64), t - 5),
                    _ => samples.push_histogram_with_start(t, histogram(t as f64 + 0.5), t - 5),
                }
            }
            let encoding = [Encoding::Xor2, Encoding::HistogramSt, Encoding::FloatHistogramSt][kind];
            let mut read = Samples::default();
            for chunk in AggrChunk::encode(encoding, &samples).unwrap() {
                prop_assert!(matches!(&chunk.data, ChunkData::Raw(raw) if raw.encoding == encoding));
                for chunk in chunk.without_starts().unwrap() {
                    let ChunkData::Raw(raw) = &chunk.data else { panic!("raw chunks stay raw") };
                    prop_assert_eq!(raw.encoding, encoding.without_starts());
                    prop_assert!(raw.num_samples().unwrap() <= MAX_SAMPLES);
                    raw.decode(chunk.range(), &mut read).unwrap();
                }
            }
            samples.start_timestamps.clear();
            samples.histogram_start_timestamps.clear();
            prop_assert_eq!(read, samples);
        }
    }
}
