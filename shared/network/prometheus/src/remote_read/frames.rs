//! Decodes the frames of a streamed remote-read response.

use bytes::{Buf, Bytes, BytesMut};
use farview_series::{AggrChunk, ChunkData, ChunkSeries};
use farview_storeapi::FrameError;
use farview_storeapi::wire::{Cursor, Field, LabelFields, LabelsDecoder};
use farview_tsdb::{Chunk, Encoding};

/// Maximum size of a frame, in bytes. Prometheus' default is 1 MiB.
const MAX_FRAME_BYTES: u64 = 64 << 20;
/// Maximum size of the length before a frame, in bytes.
const MAX_LENGTH_BYTES: usize = 9;

/// Decodes a `prometheus.ChunkedReadResponse` field by field. Chunk data are slices of the frame and are not copied. Returns `None` if a
/// chunk has an unknown encoding.
///
/// # Errors
/// [`FrameError`] if the message is malformed.
pub(super) fn read_chunked(frame: &Bytes, labels: &mut LabelsDecoder) -> Result<Option<Vec<ChunkSeries>>, FrameError> {
    let mut all = Vec::new();
    let mut message = Cursor::new(frame);
    while let Some((number, field)) = message.field()? {
        let (1, Field::Bytes(start, end)) = (number, field) else { continue };
        let mut cursor = message.within(start, end);
        let mut fields = LabelFields::new();
        let mut chunks = Vec::new();
        while let Some((number, field)) = cursor.field()? {
            match (number, field) {
                (1, Field::Bytes(start, end)) => fields.push((start, end)),
                (2, Field::Bytes(start, end)) => match read_chunk(cursor.within(start, end))? {
                    Some(chunk) => chunks.push(chunk),
                    None => return Ok(None),
                },
                _ => {}
            }
        }
        all.push(ChunkSeries { labels: labels.labels(cursor, &fields)?, chunks });
    }
    Ok(Some(all))
}

fn read_chunk(mut cursor: Cursor<'_>) -> Result<Option<AggrChunk>, FrameError> {
    let mut mint = 0;
    let mut maxt = 0;
    let mut number = 0;
    let mut data = Bytes::new();
    while let Some(field) = cursor.field()? {
        match field {
            (1, Field::Varint(time)) => mint = time as i64,
            (2, Field::Varint(time)) => maxt = time as i64,
            (3, Field::Varint(encoding)) => number = encoding as u32,
            (4, Field::Bytes(start, end)) => data = cursor.bytes(start, end),
            _ => {}
        }
    }
    let encoding = u8::try_from(number).ok().and_then(Encoding::from_byte);
    Ok(encoding.map(|encoding| AggrChunk { mint, maxt, data: ChunkData::Raw(Chunk { encoding, data }), source: None }))
}

/// Takes a complete frame from the buffer: length as LEB128, CRC-32C in big-endian order, content. Returns `None` if more bytes are needed,
/// and a description of the fault if the frame is malformed.
pub(super) fn take_frame(buffer: &mut BytesMut) -> Result<Option<Bytes>, String> {
    let Some((len, head)) = farview_model::varint::decode(buffer.iter().copied().take(MAX_LENGTH_BYTES)) else {
        return if buffer.len() > MAX_LENGTH_BYTES {
            Err("the length of a frame does not end".to_owned())
        } else {
            Ok(None)
        };
    };
    if len > MAX_FRAME_BYTES {
        return Err(format!("a frame of {len} bytes is larger than {MAX_FRAME_BYTES}"));
    }
    let len = len as usize;
    if buffer.len() < head + 4 + len {
        return Ok(None);
    }
    buffer.advance(head);
    let expected = buffer.get_u32();
    let content = buffer.split_to(len).freeze();
    let actual = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &content) as u32;
    if actual != expected {
        return Err(format!("the checksum of a frame is {actual:08x}, not {expected:08x}"));
    }
    Ok(Some(content))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BufMut;
    use farview_model::Labels;
    use farview_proto::prometheus as pb;
    use proptest::prelude::*;
    use prost::Message;

    fn framed(content: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        prost::encoding::encode_varint(content.len() as u64, &mut out);
        out.put_u32(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, content) as u32);
        out.extend_from_slice(content);
        out
    }

    #[test]
    fn impossible_frame_length_is_rejected_before_allocating_memory() {
        let mut huge = BytesMut::from(&[0xff, 0xff, 0xff, 0xff, 0x7f][..]);
        assert!(take_frame(&mut huge).unwrap_err().contains("larger than"));
        assert!(huge.capacity() < 1_000);
        let mut endless = BytesMut::from(&[0xff; 20][..]);
        assert!(take_frame(&mut endless).unwrap_err().contains("does not end"));
    }

    proptest! {
        #[test]
        fn frames_are_decoded_from_arbitrarily_split_data(
            contents in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..300), 0..6),
            step in 1usize..50,
        ) {
            let stream: Vec<u8> = contents.iter().flat_map(|content| framed(content)).collect();
            let mut buffer = BytesMut::new();
            let mut got = Vec::new();
            for part in stream.chunks(step) {
                buffer.extend_from_slice(part);
                while let Some(frame) = take_frame(&mut buffer).unwrap() {
                    got.push(frame.to_vec());
                }
            }
            prop_assert!(buffer.is_empty());
            prop_assert_eq!(got, contents);
        }

        #[test]
        fn series_of_the_generated_encoder_are_decoded(
            series in proptest::collection::vec(
                (
                    proptest::collection::btree_map("[a-zé]{1,9}", ".{1,150}", 0..6),
                    proptest::collection::vec((any::<i64>(), any::<i64>(), prop_oneof![20 => 1u32..7, 1 => 7u32..600], proptest::collection::vec(any::<u8>(), 0..50)), 0..5),
                ),
                0..5,
            ),
        ) {
            let label = |(name, value)| farview_proto::thanos::Label { name, value };
            let chunk = |(min_time_ms, max_time_ms, r#type, data): (i64, i64, u32, Vec<u8>)| {
                pb::Chunk { min_time_ms, max_time_ms, r#type, data: data.into() }
            };
            let chunked = |(labels, chunks): &(std::collections::BTreeMap<String, String>, Vec<_>)| pb::ChunkedSeries {
                labels: labels.clone().into_iter().map(label).collect(),
                chunks: chunks.iter().cloned().map(chunk).collect(),
            };
            let message = pb::ChunkedReadResponse { chunked_series: series.iter().map(chunked).collect(), query_index: 1 };
            let read = read_chunked(&message.encode_to_vec().into(), &mut LabelsDecoder::default()).unwrap();
            let is_readable = series.iter().all(|(_, chunks)| chunks.iter().all(|chunk| chunk.2 < 7));
            prop_assert_eq!(read.is_some(), is_readable);
            let read = read.unwrap_or_default();
            prop_assert!(!is_readable || read.len() == series.len());
            for (read, (labels, chunks)) in read.iter().zip(&series) {
                prop_assert_eq!(&read.labels, &Labels::from_pairs(labels));
                prop_assert_eq!(read.chunks.len(), chunks.len());
                for (read, (mint, maxt, encoding, data)) in read.chunks.iter().zip(chunks) {
                    let ChunkData::Raw(chunk) = &read.data else { panic!("raw chunks stay raw") };
                    prop_assert_eq!((read.mint, read.maxt, chunk.encoding as u32, &chunk.data[..]), (*mint, *maxt, *encoding, &data[..]));
                }
            }
        }

        #[test]
        fn flipped_bit_in_a_frame_is_an_error(content in proptest::collection::vec(any::<u8>(), 1..300), at in any::<proptest::sample::Index>(), bit in 0u8..8) {
            let mut bytes = framed(&content);
            let head = bytes.len() - content.len();
            let at = head + at.index(content.len());
            bytes[at] ^= 1u8 << bit;
            prop_assert!(take_frame(&mut BytesMut::from(&bytes[..])).is_err());
        }

        #[test]
        fn arbitrary_bytes_do_not_cause_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut buffer = BytesMut::from(&bytes[..]);
            while let Ok(Some(frame)) = take_frame(&mut buffer) {
                let _ = read_chunked(&frame, &mut LabelsDecoder::default());
            }
            let _ = read_chunked(&Bytes::copy_from_slice(&bytes), &mut LabelsDecoder::default());
        }
    }
}
