//! Chunks: up to a few hundred compressed samples of one series.

pub use crate::encoding::{ChunkError, Encoding, MAX_SAMPLES};
use crate::encoding::{Order, sample_count};
use crate::histogram::{self, EncodeError, FloatCounts, IntegerCounts};
use crate::{xor, xor2};
use bytes::Bytes;
use farview_model::{FloatHistogram, Samples, TimeRange};
use std::sync::Arc;

/// A compressed chunk as in a block or in a StoreAPI response, without length and checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// Encoding of the data.
    pub encoding: Encoding,
    /// The compressed samples: a slice of the buffer in which they arrived.
    pub data: Bytes,
}

impl Chunk {
    /// Returns the number of samples that the chunk claims to contain.
    ///
    /// # Errors
    /// [`ChunkError`] if the data is too short to contain the number, or that many samples.
    #[inline]
    pub fn num_samples(&self) -> Result<usize, ChunkError> {
        sample_count(self.encoding, &self.data)
    }

    /// Returns the first timestamp of an XOR chunk without decoding the others. Returns `None` for other chunks.
    pub fn first_xor_time(&self) -> Option<i64> {
        (self.encoding == Encoding::Xor).then(|| xor::first_time(&self.data))?
    }

    /// Like [`Chunk::first_xor_time`], for the first value.
    pub fn first_xor_value(&self) -> Option<f64> {
        (self.encoding == Encoding::Xor).then(|| xor::first_value(&self.data))?
    }

    /// Decodes the samples in `range` and appends them to `out`. Their timestamps must be in ascending order.
    ///
    /// # Errors
    /// [`ChunkError`] if the chunk is malformed. `out` then contains the samples before the error.
    pub fn decode(&self, range: TimeRange, out: &mut Samples) -> Result<(), ChunkError> {
        self.decode_ordered(range, Order::Increasing, out)
    }

    /// Like [`Chunk::decode`] for one chunk after the other, but faster.
    ///
    /// # Errors
    /// The errors of [`Chunk::decode`].
    pub fn decode_all<'a>(
        chunks: impl IntoIterator<Item = &'a Self>,
        range: TimeRange,
        out: &mut Samples,
    ) -> Result<(), ChunkError> {
        let mut chunks = chunks.into_iter().fuse();
        while let Some(first) = chunks.next() {
            let mut group = [first; 4];
            let mut count = 1;
            for chunk in chunks.by_ref().take(3) {
                group[count] = chunk;
                count += 1;
            }
            #[cfg(target_arch = "x86_64")]
            if count > 1 && out.start_timestamps.is_empty() && group.iter().all(|one| one.encoding == Encoding::Xor) {
                let data = group.map(|chunk| &chunk.data[..]);
                if xor::four::decode(&data[..count], range, &mut out.timestamps, &mut out.values).is_some() {
                    continue;
                }
            }
            group[..count].iter().try_for_each(|chunk| chunk.decode(range, out))?;
        }
        Ok(())
    }

    /// Like [`Chunk::decode`], for the counter of downsampled data. Two of its timestamps may be repeated: that of the first sample, in
    /// the first window, and the last one, with the last raw value.
    ///
    /// # Errors
    /// The errors of [`Chunk::decode`].
    pub fn decode_counter(&self, range: TimeRange, out: &mut Samples) -> Result<(), ChunkError> {
        self.decode_ordered(range, Order::NonDecreasing, out)
    }

    fn decode_ordered(&self, range: TimeRange, order: Order, out: &mut Samples) -> Result<(), ChunkError> {
        match self.encoding {
            Encoding::Xor => {
                let before = out.timestamps.len();
                let result = xor::decode(&self.data, range, order, &mut out.timestamps, &mut out.values);
                if !out.start_timestamps.is_empty() {
                    let added = out.timestamps.len() - before;
                    out.start_timestamps.extend(std::iter::repeat_n(0, added));
                }
                result
            }
            Encoding::Xor2 => xor2::decode(&self.data, range, order, out),
            Encoding::Histogram | Encoding::HistogramSt => {
                histogram::decode::<IntegerCounts>(self.encoding, &self.data, range, order, out)
            }
            Encoding::FloatHistogram | Encoding::FloatHistogramSt => {
                histogram::decode::<FloatCounts>(self.encoding, &self.data, range, order, out)
            }
        }
    }

    /// Encodes floats as one XOR chunk. The timestamps must be in ascending order. A chunk can have up to 65,535 samples, but Prometheus
    /// writes at most [`MAX_SAMPLES`].
    pub fn encode_xor(timestamps: &[i64], values: &[f64]) -> Self {
        Self { encoding: Encoding::Xor, data: xor::encode(timestamps, values).into() }
    }

    /// Like [`Chunk::encode_xor`], but smaller for integers with a few fractions among them. The bytes differ from those of Prometheus.
    pub fn encode_xor_tight(timestamps: &[i64], values: &[f64]) -> Self {
        Self { encoding: Encoding::Xor, data: xor::encode_tight(timestamps, values).into() }
    }

    /// Like [`Chunk::encode_xor`], but as an XOR2 chunk with start timestamps. `starts` is empty if no sample has one.
    pub fn encode_xor2(timestamps: &[i64], values: &[f64], starts: &[i64]) -> Self {
        Self { encoding: Encoding::Xor2, data: xor2::encode(timestamps, values, starts).into() }
    }

    /// Encodes histograms as chunks with integer counts. The timestamps must be in ascending order. A new chunk starts after
    /// [`MAX_SAMPLES`], and where a histogram cannot be in the same chunk as the previous one.
    ///
    /// # Errors
    /// [`EncodeError`] if a count is not an integer, or the number of buckets does not match the spans.
    pub fn encode_histograms(timestamps: &[i64], histograms: &[Arc<FloatHistogram>]) -> Result<Vec<Self>, EncodeError> {
        Ok(Self::all(Encoding::Histogram, histogram::encode_integer(timestamps, histograms, None)?))
    }

    /// Like [`Chunk::encode_histograms`], but with start timestamps. `starts` is empty if no sample has one.
    ///
    /// # Errors
    /// The errors of [`Chunk::encode_histograms`].
    pub fn encode_histograms_st(
        timestamps: &[i64],
        histograms: &[Arc<FloatHistogram>],
        starts: &[i64],
    ) -> Result<Vec<Self>, EncodeError> {
        Ok(Self::all(Encoding::HistogramSt, histogram::encode_integer(timestamps, histograms, Some(starts))?))
    }

    /// Like [`Chunk::encode_histograms`], but with float counts.
    ///
    /// # Errors
    /// [`EncodeError`] if the number of buckets does not match the spans.
    pub fn encode_float_histograms(
        timestamps: &[i64],
        histograms: &[Arc<FloatHistogram>],
    ) -> Result<Vec<Self>, EncodeError> {
        Ok(Self::all(Encoding::FloatHistogram, histogram::encode_float(timestamps, histograms, None)?))
    }

    /// Like [`Chunk::encode_float_histograms`], but with start timestamps. `starts` is empty if no sample has one.
    ///
    /// # Errors
    /// The errors of [`Chunk::encode_float_histograms`].
    pub fn encode_float_histograms_st(
        timestamps: &[i64],
        histograms: &[Arc<FloatHistogram>],
        starts: &[i64],
    ) -> Result<Vec<Self>, EncodeError> {
        Ok(Self::all(Encoding::FloatHistogramSt, histogram::encode_float(timestamps, histograms, Some(starts))?))
    }

    /// Encodes aggregated histograms as a single chunk with float counts, even if counts decrease. All histograms must have the same buckets.
    ///
    /// # Errors
    /// [`EncodeError`] if the number of buckets does not match the spans.
    pub fn encode_aggregated_histograms(
        timestamps: &[i64],
        histograms: &[Arc<FloatHistogram>],
    ) -> Result<Self, EncodeError> {
        let data = histogram::encode_aggregated(timestamps, histograms)?;
        Ok(Self { encoding: Encoding::FloatHistogram, data: data.into() })
    }

    fn all(encoding: Encoding, data: Vec<Vec<u8>>) -> Vec<Self> {
        data.into_iter().map(|data| Self { encoding, data: data.into() }).collect()
    }
}
