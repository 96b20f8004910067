//! Tombstones: ranges of series that are deleted although their samples are still in the chunks of a block (Prometheus
//! `tsdb/docs/format/tombstones.md`). Only Prometheus writes them. In a bucket, a block is replaced by another one without the deleted
//! samples.

use crate::format::{Cursor, FormatError, FormatFault, Section, crc32c, put_uvarint};
use crate::index::SeriesRef;
use farview_model::TimeRange;
use std::collections::BTreeMap;

const MAGIC: u32 = 0x0130_BA30;
const VERSION: u8 = 1;
/// Length of magic number and version, which are not part of the checksum.
const HEAD_LEN: usize = 5;

/// Deleted time ranges by series. The ranges of a series are sorted and neither overlap nor touch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tombstones(BTreeMap<SeriesRef, Vec<TimeRange>>);

impl Tombstones {
    /// Decodes the file `tombstones` of a block.
    ///
    /// # Errors
    /// [`FormatError`] if the file is truncated or corrupt, or its version is not supported.
    pub fn decode(file: &[u8]) -> Result<Self, FormatError> {
        let Some(end) = file.len().checked_sub(4).filter(|end| *end >= HEAD_LEN) else {
            return Err(FormatError::truncated(Section::Tombstones, file.len(), HEAD_LEN + 4 - file.len()));
        };
        let mut cursor = Cursor::new(Section::Tombstones, file, 0);
        if cursor.u32()? != MAGIC {
            return Err(FormatError::malformed(Section::Tombstones, 0, "this is not a tombstones file"));
        }
        let version = cursor.u8()?;
        if version != VERSION {
            return Err(FormatError { section: Section::Tombstones, offset: 4, fault: FormatFault::Version(version) });
        }
        Cursor::new(Section::Tombstones, file, end).checksum_of(&file[HEAD_LEN..end])?;
        let mut cursor = Cursor::new(Section::Tombstones, &file[..end], HEAD_LEN);
        let mut out = Self::default();
        while cursor.left() > 0 {
            let series = u32::try_from(cursor.uvarint()?).map(SeriesRef);
            let series = series.map_err(|_| cursor.malformed("the reference of a series is too large"))?;
            out.add(series, TimeRange::new(cursor.varint()?, cursor.varint()?));
        }
        Ok(out)
    }

    /// Encodes the file.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_be_bytes().to_vec();
        out.push(VERSION);
        let zigzag = |n: i64| (n << 1 ^ n >> 63) as u64;
        for (series, range) in
            self.0.iter().flat_map(|(series, ranges)| ranges.iter().map(move |range| (series, range)))
        {
            put_uvarint(&mut out, u64::from(series.0));
            put_uvarint(&mut out, zigzag(range.mint));
            put_uvarint(&mut out, zigzag(range.maxt));
        }
        let checksum = crc32c(&out[HEAD_LEN..]);
        out.extend_from_slice(&checksum.to_be_bytes());
        out
    }

    /// Adds a deleted range of a series. Ranges that overlap or touch are merged.
    pub fn add(&mut self, series: SeriesRef, range: TimeRange) {
        if range.is_empty() {
            return;
        }
        let ranges = self.0.entry(series).or_default();
        let from = ranges.partition_point(|other| other.maxt.saturating_add(1) < range.mint);
        let to = ranges.partition_point(|other| other.mint <= range.maxt.saturating_add(1)).max(from);
        let joined = ranges[from..to].iter().copied().fold(range, TimeRange::union);
        ranges.splice(from..to, [joined]);
    }

    /// Returns the deleted ranges of a series.
    pub fn of(&self, series: SeriesRef) -> &[TimeRange] {
        self.0.get(&series).map_or(&[], Vec::as_slice)
    }

    /// Returns whether nothing is deleted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of ranges, which is `numTombstones` in `meta.json`.
    pub fn len(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_touch_are_merged_and_can_be_read_back() {
        let mut stones = Tombstones::default();
        let a = SeriesRef(7);
        let b = SeriesRef(300);
        for (mint, maxt) in [(10, 20), (40, 50), (-9, -5), (21, 22), (24, 30), (5, 1)] {
            stones.add(a, TimeRange::new(mint, maxt));
        }
        stones.add(b, TimeRange::ALL);
        let ranges = |pairs: &[(i64, i64)]| -> Vec<TimeRange> {
            pairs.iter().map(|(mint, maxt)| TimeRange::new(*mint, *maxt)).collect()
        };
        assert_eq!(stones.of(a), ranges(&[(-9, -5), (10, 22), (24, 30), (40, 50)]));
        assert_eq!(Tombstones::decode(&stones.encode()), Ok(stones.clone()));
        stones.add(a, TimeRange::new(23, 45));
        assert_eq!(stones.of(a), ranges(&[(-9, -5), (10, 50)]));
        assert_eq!(stones.len(), 3);
    }

    #[test]
    fn flipped_bits_and_truncation_are_detected() {
        let mut stones = Tombstones::default();
        stones.add(SeriesRef(3), TimeRange::new(1_700_000_000_000, 1_700_000_900_000));
        let file = stones.encode();
        for cut in 0..file.len() {
            assert!(Tombstones::decode(&file[..cut]).is_err(), "{cut}");
        }
        for bit in 0..file.len() * 8 {
            let mut file = file.clone();
            file[bit / 8] ^= 1 << (bit % 8);
            assert!(Tombstones::decode(&file).is_err(), "{bit}");
        }
    }
}
