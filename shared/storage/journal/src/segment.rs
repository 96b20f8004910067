//! The objects of a log: segments, and the end marker as the last one. They are stored, so their format must stay readable.
//!
//! | bytes | content; integers are little endian |
//! |---|---|
//! | 4 | `FVJ1` |
//! | 4 | CRC32C of all following bytes |
//! | 1 | 1 for a segment, 2 for an end marker, which ends here |
//! | 16 | random ID, by which a writer recognises its segment after a lost response |
//! | 8 | number of samples |
//! | 8, 8 | time of the first and of the last sample, in ms |
//! | 4 | size of the records |
//! | rest | zstd frames with [records](farview_head::record) |
//!
//! A [snapshot](crate::snapshots) has the kind 3. Instead of ID, samples and times, it has the total number of slots and the number of logs
//! in 4 bytes each, and for each log its number and its first missing segment in 8 bytes each.

use crate::Export;
use crate::batch::{Batch, MAX_BATCH_BYTES, ZSTD_LEVEL};
use bytes::{Buf, BufMut, Bytes};
use farview_model::Slots;

const MAGIC: &[u8; 4] = b"FVJ1";
const RECORDS: u8 = 1;
const END: u8 = 2;
const SNAPSHOT: u8 = 3;
const INCOMPLETE: &str = "its header is incomplete";
/// Size of the ID, the number of samples and their times, in bytes.
const DESCRIPTION: usize = 40;
/// Maximum size of a segment, compressed or not, in bytes.
pub(crate) const MAX_SEGMENT_BYTES: usize = 2 * MAX_BATCH_BYTES;

#[derive(Debug, PartialEq)]
pub(crate) enum Segment {
    Records(Vec<u8>),
    End,
}

fn with_checksum(content: &[u8]) -> Bytes {
    [&MAGIC[..], &crc_fast::crc32_iscsi(content).to_le_bytes(), content].concat().into()
}

/// Returns the last object of a log.
pub fn end_marker() -> Bytes {
    with_checksum(&[END])
}

/// Encodes the parts of a batch. Their frames are the end of the result.
pub(crate) fn encode(batch: &Batch) -> Bytes {
    let mut content = vec![RECORDS];
    content.put_u128_le(rand::random());
    content.put_u64_le(batch.samples);
    content.put_i64_le(batch.range.mint);
    content.put_i64_le(batch.range.maxt);
    content.put_u32_le(batch.size() as u32);
    batch.parts.iter().for_each(|part| content.extend_from_slice(&part.frame));
    with_checksum(&content)
}

pub(crate) fn encode_snapshot(export: &Export) -> std::io::Result<Bytes> {
    let mut content = vec![SNAPSHOT];
    content.put_u32_le(Slots::COUNT.into());
    content.put_u32_le(export.next.len() as u32);
    for (log, next) in &export.next {
        content.put_u64_le(*log);
        content.put_u64_le(*next);
    }
    content.put_u32_le(export.records.len() as u32);
    content.extend(zstd::bulk::compress(&export.records, ZSTD_LEVEL)?);
    Ok(with_checksum(&content))
}

pub(crate) fn decode(object: &[u8]) -> Result<Segment, &'static str> {
    match checked(object)? {
        [END] => Ok(Segment::End),
        [RECORDS, rest @ ..] => records(rest.get(DESCRIPTION..).ok_or(INCOMPLETE)?).map(Segment::Records),
        _ => Err("its kind is unknown"),
    }
}

/// Returns the time of the first sample of a segment, in ms, without decompressing it.
pub(crate) fn first_time(object: &[u8]) -> Option<i64> {
    // The ID and the number of samples are before it.
    checked(object).ok()?.strip_prefix(&[RECORDS])?.get(24..)?.try_get_i64_le().ok()
}

pub(crate) fn decode_snapshot(object: &[u8]) -> Result<Export, &'static str> {
    let mut rest = checked(object)?.strip_prefix(&[SNAPSHOT]).ok_or("it is not a snapshot")?;
    if rest.try_get_u32_le().ok() != Some(Slots::COUNT.into()) {
        return Err("it is for another number of slots");
    }
    let logs = rest.try_get_u32_le().map_err(|_| INCOMPLETE)?;
    let next = (0..logs).map(|_| rest.try_get_u64_le().ok().zip(rest.try_get_u64_le().ok())).collect::<Option<_>>();
    Ok(Export { next: next.ok_or(INCOMPLETE)?, records: records(rest)?.into() })
}

/// Returns whether an object of a log has a wrong checksum, or none.
pub fn is_damaged(object: &[u8]) -> bool {
    checked(object).is_err()
}

/// Returns the bytes after the checksum.
fn checked(object: &[u8]) -> Result<&[u8], &'static str> {
    let mut rest = object.strip_prefix(MAGIC).ok_or("it does not start with FVJ1")?;
    let is_intact = rest.try_get_u32_le().ok() == Some(crc_fast::crc32_iscsi(rest));
    is_intact.then_some(rest).ok_or("its checksum is wrong")
}

fn records(mut rest: &[u8]) -> Result<Vec<u8>, &'static str> {
    let size = rest.try_get_u32_le().map_err(|_| INCOMPLETE)? as usize;
    let records = zstd::bulk::decompress(rest, size.min(MAX_SEGMENT_BYTES)).ok();
    records.filter(|records| records.len() == size).ok_or("it cannot be decompressed")
}

/// Reads bytes as the content of a segment or snapshot, and returns its records. The fuzz target uses it to get past the checksum.
pub fn read_any(content: &[u8]) -> Option<Vec<u8>> {
    let object = with_checksum(content);
    match decode(&object) {
        Ok(Segment::Records(records)) => Some(records),
        _ => decode_snapshot(&object).ok().map(|export| export.records.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CompressedRecords;
    use farview_head::point;
    use farview_head::record::{RecordWriter, key};
    use farview_model::metadata::Exemplar;
    use farview_model::{FloatHistogram, Labels, Span, TimeRange};
    use proptest::prelude::*;

    /// Returns a record of each kind.
    fn records() -> Vec<u8> {
        let mut out = RecordWriter::new(&Labels::from_pairs([("tenant_id", "a")]));
        let mut points = Vec::new();
        let positive_spans = vec![Span { offset: -1, length: 2 }];
        let positive_buckets = vec![1.0, 2.0];
        let histogram =
            FloatHistogram { schema: 3, count: 3.0, sum: 2.5, positive_spans, positive_buckets, ..Default::default() };
        point::put_sample(&mut points, 1000, 500, 1.5);
        point::put_histogram(&mut points, 2000, 0, &histogram);
        let series = key(&Labels::from_pairs([("__name__", "m"), ("long", &"ü".repeat(100))]));
        out.series(&series, &points);
        out.exemplar(
            &series,
            &Exemplar { labels: Labels::from_pairs([("trace_id", "7")]), value: 2.0, timestamp: 900 },
        );
        out.metadata("m", "counter", "Help.", "bytes");
        out.finish()
    }

    fn segment(parts: usize) -> Bytes {
        let parts = vec![CompressedRecords::new(&records()).unwrap(); parts];
        encode(&Batch { records: Vec::new(), parts, samples: 2, range: TimeRange::new(1000, 2000) })
    }

    #[test]
    fn the_parts_of_a_segment_are_read_as_one() {
        for parts in 0..3 {
            assert_eq!(decode(&segment(parts)), Ok(Segment::Records(records().repeat(parts))));
        }
    }

    #[test]
    fn objects_of_the_first_version_stay_readable() {
        assert_eq!(decode(&std::fs::read("testdata/segment").unwrap()), Ok(Segment::Records(records())));
        assert_eq!(decode(&std::fs::read("testdata/end").unwrap()), Ok(Segment::End));
    }

    proptest! {
        #[test]
        fn damage_is_detected(at in any::<prop::sample::Index>(), change in 1..=255u8) {
            let mut object = segment(2).to_vec();
            prop_assert!(decode(&object[..at.index(object.len())]).is_err());
            *at.get_mut(&mut object) ^= change;
            prop_assert!(decode(&object).is_err());
            // With a matching checksum, the damage reaches the rest of the decoder, which must not panic.
            read_any(&object[8..]);
            let export = Export { records: records().into(), next: [(2, 7), (3, 1)].into() };
            let mut snapshot = encode_snapshot(&export).unwrap().to_vec();
            *at.get_mut(&mut snapshot) ^= change;
            prop_assert!(decode_snapshot(&snapshot).is_err());
            read_any(&snapshot[8..]);
        }
    }
}
