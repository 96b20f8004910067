//! Decodes remote-read responses that consist of samples, and encodes the samples as chunks.

use farview_model::{Budget, BudgetExceeded, ErrorKind, Labels, Reservation, Samples};
use farview_proto::prometheus_copy::TimeSeries;
use farview_series::{AggrChunk, ChunkSeries};
use farview_storeapi::wire::{Cursor, Field};
use farview_storeapi::{FrameError, StoreError, histogram};
use farview_tsdb::EncodeError;
use prost::Message;
use std::sync::Arc;

/// Maximum size of a decompressed response, in bytes.
const MAX_ANSWER_BYTES: usize = 256 << 20;

/// An error in a response of samples.
#[derive(Debug, thiserror::Error)]
pub(super) enum SamplesError {
    #[error("{0}")]
    Snappy(#[from] snap::Error),
    #[error("{0}")]
    Message(#[from] FrameError),
    #[error("{0}")]
    Series(#[from] prost::DecodeError),
    #[error(
        "the response has {0} bytes of samples, more than the maximum of {MAX_ANSWER_BYTES}: request less data at a time"
    )]
    TooLarge(usize),
    #[error(transparent)]
    Budget(#[from] BudgetExceeded),
    #[error("the samples of {0} are not sorted by time")]
    Unordered(Labels),
    #[error("invalid histogram in {0}: {1}")]
    Histogram(Labels, #[source] EncodeError),
}

impl From<SamplesError> for StoreError {
    fn from(error: SamplesError) -> Self {
        let kind = match &error {
            SamplesError::TooLarge(_) | SamplesError::Budget(_) => ErrorKind::LimitExceeded,
            _ => ErrorKind::Corrupt,
        };
        Self::new(kind, error.to_string())
    }
}

/// Decodes a Snappy-compressed `prometheus.ReadResponse`. Its decompressed size is charged to `budget` until the reservation is dropped.
///
/// # Errors
/// [`SamplesError`] if the response is malformed or too large.
pub(super) fn read_samples(body: &[u8], budget: &Arc<Budget>) -> Result<(Vec<ChunkSeries>, Reservation), SamplesError> {
    // Check the size that the compressed data claim before allocating memory for it.
    let len = snap::raw::decompress_len(body)?;
    if len > MAX_ANSWER_BYTES {
        return Err(SamplesError::TooLarge(len));
    }
    let held = budget.reserve(len as u64)?;
    let plain = snap::raw::Decoder::new().decompress_vec(body)?.into();
    let mut all = Vec::new();
    // Decode one series at a time: the structs for all series would take several times the size of the message.
    let mut response = Cursor::new(&plain);
    while let Some((number, field)) = response.field()? {
        let (1, Field::Bytes(start, end)) = (number, field) else { continue };
        let mut result = response.within(start, end);
        while let Some((number, field)) = result.field()? {
            let (1, Field::Bytes(start, end)) = (number, field) else { continue };
            all.push(pack(TimeSeries::decode(result.bytes(start, end))?)?);
        }
    }
    Ok((all, held))
}

fn pack(series: TimeSeries) -> Result<ChunkSeries, SamplesError> {
    let labels = Labels::from_pairs(series.labels.iter().map(|label| (label.name.as_str(), label.value.as_str())));
    let samples = Samples {
        timestamps: series.samples.iter().map(|sample| sample.timestamp).collect(),
        values: series.samples.iter().map(|sample| sample.value).collect(),
        histogram_timestamps: series.histograms.iter().map(|histogram| histogram.timestamp).collect(),
        histograms: series.histograms.iter().map(|histogram| Arc::new(histogram::from_proto(histogram))).collect(),
        ..Samples::default()
    };
    if ![&samples.timestamps, &samples.histogram_timestamps].iter().all(|times| times.is_sorted_by(|a, b| a < b)) {
        return Err(SamplesError::Unordered(labels));
    }
    match AggrChunk::pack(&samples) {
        Ok(chunks) => Ok(ChunkSeries { labels, chunks }),
        Err(cause) => Err(SamplesError::Histogram(labels, cause)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_proto::prometheus::{QueryResult, ReadResponse};
    use farview_proto::prometheus_copy::Sample;
    use proptest::prelude::*;

    fn read(response: &ReadResponse) -> Result<Vec<ChunkSeries>, SamplesError> {
        let body = snap::raw::Encoder::new().compress_vec(&response.encode_to_vec()).unwrap();
        read_samples(&body, &Budget::root("test", 10_000)).map(|(series, _)| series)
    }

    fn answer(timestamps: impl IntoIterator<Item = i64>) -> ReadResponse {
        let samples = timestamps.into_iter().map(|timestamp| Sample { value: 1.0, timestamp }).collect();
        let timeseries = vec![TimeSeries { samples, ..TimeSeries::default() }];
        ReadResponse { results: vec![QueryResult { timeseries }] }
    }

    #[test]
    fn samples_that_are_too_large_or_unsorted_are_an_error() {
        assert_eq!(read(&answer(0..10)).unwrap().len(), 1);
        std::assert_matches!(read(&answer([3, 2])), Err(SamplesError::Unordered(_)));
        std::assert_matches!(read(&answer(0..3_000)), Err(SamplesError::Budget(_)));
        // Five bytes that claim a decompressed size of four gigabytes.
        let claims = read_samples(&[0xff, 0xff, 0xff, 0xff, 0x0f], &Budget::root("test", 0));
        std::assert_matches!(claims, Err(SamplesError::TooLarge(_)));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_cause_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let budget = Budget::root("test", 0);
            let _ = read_samples(&bytes, &budget);
            let _ = read_samples(&snap::raw::Encoder::new().compress_vec(&bytes).unwrap(), &budget);
        }
    }
}
