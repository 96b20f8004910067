//! Encodes and decodes the container of downsampled chunks (Thanos `pkg/compact/downsample/aggr.go`, encoding byte 0xff in a block).
//!
//! The container has five chunks in the order of [`AGGREGATES`]: for each the length of its data and, unless that is 0, the encoding byte
//! and the data. A length of 0 means that the aggregate is absent.

use crate::chunk::{Chunk, ChunkError, Encoding};
use crate::format::put_uvarint;
use bytes::Bytes;
use farview_model::Aggregate;

/// Encoding byte of the container in a block. It is not an encoding of samples.
pub const AGGR_ENCODING: u8 = 0xff;

/// The aggregates in the order of the container.
pub const AGGREGATES: [Aggregate; 5] =
    [Aggregate::Count, Aggregate::Sum, Aggregate::Min, Aggregate::Max, Aggregate::Counter];

/// Decodes a container. The data of the chunks, which are in the order of [`AGGREGATES`], are slices of `data`.
///
/// # Errors
/// [`ChunkError`] if the data is truncated or an encoding is unknown.
pub fn decode(data: &Bytes) -> Result<[Option<Chunk>; 5], ChunkError> {
    let mut chunks = [const { None }; 5];
    let mut at = 0;
    for chunk in &mut chunks {
        let len = uvarint(data, &mut at)?;
        if len == 0 {
            continue;
        }
        let truncated = ChunkError::Truncated { offset: at, len: data.len() };
        let encoding = *data.get(at).ok_or(truncated.clone())?;
        let encoding = Encoding::from_byte(encoding).ok_or(ChunkError::UnknownEncoding(encoding))?;
        at += 1;
        let end = usize::try_from(len).ok().and_then(|len| at.checked_add(len)).filter(|end| *end <= data.len());
        let end = end.ok_or(truncated)?;
        *chunk = Some(Chunk { encoding, data: data.slice(at..end) });
        at = end;
    }
    Ok(chunks)
}

/// Encodes chunks, which must be in the order of [`AGGREGATES`], as a container.
pub fn encode(chunks: &[Option<Chunk>; 5]) -> Bytes {
    let len = chunks.iter().flatten().map(|chunk| chunk.data.len() + 11).sum::<usize>();
    let mut out = Vec::with_capacity(len + chunks.len());
    for chunk in chunks {
        put_uvarint(&mut out, chunk.as_ref().map_or(0, |chunk| chunk.data.len() as u64));
        if let Some(chunk) = chunk.as_ref().filter(|chunk| !chunk.data.is_empty()) {
            out.push(chunk.encoding as u8);
            out.extend_from_slice(&chunk.data);
        }
    }
    out.into()
}

fn uvarint(data: &[u8], at: &mut usize) -> Result<u64, ChunkError> {
    let rest = data.get(*at..).unwrap_or_default();
    let (value, len) = farview_model::varint::decode(rest.iter().copied()).ok_or(match rest.len() {
        0..10 => ChunkError::Truncated { offset: data.len(), len: data.len() },
        _ => ChunkError::Malformed { offset: *at, reason: "a length has more than 64 bits" },
    })?;
    *at += len;
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_can_be_read_back_and_truncated_ones_are_rejected() {
        let xor = |n: i64| Some(Chunk::encode_xor(&[n, n + 1], &[1.5, 2.5]));
        let chunks = [xor(1), None, xor(200_000), None, xor(3)];
        let data = encode(&chunks);
        assert_eq!(decode(&data), Ok(chunks));
        for cut in 0..data.len() {
            assert!(decode(&data.slice(..cut)).is_err(), "{cut}");
        }
    }
}
