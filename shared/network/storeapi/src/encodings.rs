//! Negotiates the chunk encodings of a response.
//!
//! StoreAPI has no mechanism for this. Thanos supports three encodings and fails a query if it receives another one.
//! Therefore only these are used, unless the client lists more in the gRPC metadata of its call.

use crate::{Frame, Notice, PartialResponse, StoreError};
use farview_model::ErrorKind;
use farview_series::{AggrChunk, ChunkData, ChunkSeries};
use farview_tsdb::Encoding;
use tonic::metadata::MetadataMap;

/// gRPC metadata key for the chunk encodings that a client supports, by their numbers in Prometheus.
pub const ENCODINGS_METADATA_KEY: &str = "farview-encodings";

/// The chunk encodings that a client supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Encodings(u8);

impl Encodings {
    /// The encodings that every StoreAPI client supports: XOR, HISTOGRAM, FLOAT_HISTOGRAM.
    pub const COMMON: Self = Self(0b000_1110);
    /// The encodings that this version supports.
    pub const ALL: Self = Self(0b111_1110);

    /// Returns whether `encoding` is supported.
    pub const fn contains(self, encoding: Encoding) -> bool {
        self.0 >> encoding as u8 & 1 != 0
    }

    /// Reads the supported encodings from the metadata of a call. Unknown numbers are ignored, because such chunks are never sent.
    pub fn of_client(metadata: &MetadataMap) -> Self {
        let named = metadata.get(ENCODINGS_METADATA_KEY).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let numbers = named.split(',').filter_map(|number| number.trim().parse().ok().and_then(Encoding::from_byte));
        Self(numbers.fold(Self::COMMON.0, |set, encoding| set | 1 << encoding as u8))
    }
}

impl std::fmt::Display for Encodings {
    /// Formats the numbers, separated by commas.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let numbers = (0..8).filter(|number| self.0 >> number & 1 != 0).map(|number| number.to_string());
        f.write_str(&numbers.collect::<Vec<_>>().join(","))
    }
}

/// Returns whether the client does not support the encoding of a chunk.
fn is_unsupported(chunk: &AggrChunk, to: Encodings) -> bool {
    matches!(&chunk.data, ChunkData::Raw(raw) if !to.contains(raw.encoding))
}

/// Returns whether a frame has chunks with encodings that the client does not support.
pub(crate) fn needs_recoding(frame: &Frame, to: Encodings) -> bool {
    let Frame::Series(series) = frame else { return false };
    to != Encodings::ALL && series.iter().flat_map(|series| &series.chunks).any(|chunk| is_unsupported(chunk, to))
}

/// Converts chunks with unsupported encodings to those that every client supports. Their start timestamps are lost.
///
/// A chunk that cannot be decoded is omitted and reported as a warning, or as an error if the client does not accept partial responses.
pub(crate) fn recode(frame: Frame, to: Encodings, policy: PartialResponse) -> Vec<Result<Frame, StoreError>> {
    let Frame::Series(series) = frame else { return vec![Ok(frame)] };
    let mut missing = Vec::new();
    let series = series.into_iter().map(|ChunkSeries { labels, chunks }| {
        let mut recoded = Vec::with_capacity(chunks.len());
        for chunk in chunks {
            if !is_unsupported(&chunk, to) {
                recoded.push(chunk);
                continue;
            }
            match chunk.without_starts() {
                Ok(chunks) => recoded.extend(chunks),
                Err(error) => missing.push(format!("a chunk of {labels} is missing: {error}")),
            }
        }
        ChunkSeries { labels, chunks: recoded }
    });
    let series = Frame::Series(series.collect());
    if policy == PartialResponse::Abort
        && let Some(first) = missing.first()
    {
        return vec![Err(StoreError::new(ErrorKind::Corrupt, first.clone()))];
    }
    missing.into_iter().map(Notice::warning).map(Frame::Warning).chain([series]).map(Ok).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_support_the_encodings_of_thanos_and_those_they_list() {
        let of = |value: Option<&str>| {
            let mut metadata = MetadataMap::new();
            if let Some(value) = value {
                metadata.insert(ENCODINGS_METADATA_KEY, value.parse().unwrap());
            }
            Encodings::of_client(&metadata)
        };
        assert_eq!(Encodings::ALL.to_string(), "1,2,3,4,5,6");
        assert_eq!(of(Some("1,2,3,4,5,6")), Encodings::ALL);
        for common in [None, Some(""), Some("1,2,3"), Some("7, 255, x,-1")] {
            assert_eq!(of(common), Encodings::COMMON, "{common:?}");
        }
        let some = of(Some("4, 9"));
        assert!(some.contains(Encoding::Xor2) && some.contains(Encoding::Xor) && !some.contains(Encoding::HistogramSt));
    }
}
