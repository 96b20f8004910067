//! Follows the write-ahead log of a running Prometheus, to learn the series and samples that it accepts.
//!
//! The format is described in `tsdb/docs/format/wal.md` of Prometheus. Prometheus writes a sample to the log before queries can see it.

mod record;

use farview_model::METRIC_NAME;
pub use record::WalEntry;
use std::fs::File;
use std::io::{Error, ErrorKind, Result};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Size of a page, in bytes. A fragment of a record does not cross pages.
const PAGE: u64 = 32 << 10;
/// Size of the type, length and checksum of a fragment, in bytes.
const HEADER: usize = 7;
/// Maximum size of a record, also after decompression, in bytes.
const MAX_RECORD: usize = 64 << 20;

/// The position of a reader at the end of a log.
#[derive(Debug)]
pub struct WalTail {
    folder: PathBuf,
    /// The segment in which the reader began.
    first: u32,
    segment: u32,
    file: File,
    offset: u64,
    /// The fragments of an incomplete record. `None` between records, and in one that began before the reader did.
    record: Option<Vec<u8>>,
}

fn invalid(text: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidData, text.into())
}

fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

fn segment_path(folder: &Path, number: u32) -> PathBuf {
    folder.join(format!("{number:08}"))
}

fn segments(folder: &Path) -> Result<impl Iterator<Item = u32>> {
    Ok(std::fs::read_dir(folder)?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()))
}

impl WalTail {
    /// Starts at the end of the log in `folder`.
    ///
    /// # Errors
    /// If the folder has no readable segment.
    pub fn open(folder: &Path) -> Result<Self> {
        let mut this = Self::at_segment(folder, segments(folder)?.max())?;
        this.offset = this.file.metadata()?.len() / PAGE * PAGE;
        // Only the start of a page is known to be that of a fragment.
        this.records(&mut |_| Ok(()))?;
        Ok(this)
    }

    /// Starts at the beginning of the log in `folder`. The log of out-of-order samples has the same format.
    ///
    /// # Errors
    /// If the folder has no readable segment.
    pub fn open_at_start(folder: &Path) -> Result<Self> {
        Self::at_segment(folder, segments(folder)?.min())
    }

    fn at_segment(folder: &Path, segment: Option<u32>) -> Result<Self> {
        let segment = segment.ok_or_else(|| Error::new(ErrorKind::NotFound, "the log has no segment"))?;
        let file = File::open(segment_path(folder, segment))?;
        Ok(Self { folder: folder.to_owned(), first: segment, segment, file, offset: 0, record: None })
    }

    /// Reports whether Prometheus has deleted a segment that was read.
    pub fn is_truncated(&self) -> bool {
        !segment_path(&self.folder, self.first).exists()
    }

    /// Returns the number of the segment that is being read.
    pub fn segment(&self) -> u32 {
        self.segment
    }

    /// Reads to the end of the log, and calls `sample` with the timestamp of each new sample, in ms. `metric` gets the name of each new
    /// series.
    ///
    /// # Errors
    /// If samples may have changed in another way: series were deleted, a record is unknown or damaged, or the log was repaired or
    /// replaced. The reader cannot continue after an error.
    pub fn read(&mut self, sample: &mut impl FnMut(i64), metric: &mut impl FnMut(&[u8])) -> Result<()> {
        self.records(&mut |record| match record {
            [3, ..] => Err(invalid("series were deleted")),
            _ => record::decode(record, &mut |entry| match entry {
                WalEntry::Series(_, labels) => {
                    labels
                        .iter()
                        .filter(|(name, _)| *name == METRIC_NAME.as_bytes())
                        .for_each(|(_, value)| metric(value));
                }
                WalEntry::Sample(_, t, _) | WalEntry::Histogram(_, t, _) => sample(t),
                WalEntry::Deletion(_) => {}
            }),
        })
    }

    /// Reads to the end of the log, and calls `each` with all entries. `check` is called after each record, and can end the reading.
    ///
    /// # Errors
    /// The error of `check`, or as for [`Self::read`], except for deletions.
    pub fn read_entries(&mut self, each: &mut impl FnMut(WalEntry<'_>), check: &impl Fn() -> Result<()>) -> Result<()> {
        self.records(&mut |record| record::decode(record, each).and_then(|()| check()))
    }

    /// Reads the last checkpoint of the log in `folder` and all later segments, as Prometheus does when it starts.
    ///
    /// # Errors
    /// If a segment is missing, or as for [`Self::read_entries`].
    pub fn replay(folder: &Path, each: &mut impl FnMut(WalEntry<'_>), check: &impl Fn() -> Result<()>) -> Result<Self> {
        let checkpoints = std::fs::read_dir(folder)?.flatten().filter_map(|entry| {
            Some((entry.file_name().to_str()?.strip_prefix("checkpoint.")?.parse::<u32>().ok()?, entry.path()))
        });
        let mut first = 0;
        if let Some((last, path)) = checkpoints.max() {
            Self::at_segment(&path, Some(0))?.read_entries(each, check)?;
            first = last.saturating_add(1);
        }
        let mut this = Self::at_segment(folder, Some(first))?;
        this.read_entries(each, check)?;
        Ok(this)
    }

    /// Returns the segment and the offset up to which the log was read.
    pub fn position(&self) -> (u32, u64) {
        (self.segment, self.offset)
    }

    /// Reports whether nothing was written since the last read.
    pub fn is_at_end(&self) -> bool {
        let is_read = |now: std::fs::Metadata| {
            now.len() == self.offset && self.file.metadata().is_ok_and(|open| open.ino() == now.ino())
        };
        !segment_path(&self.folder, self.segment.saturating_add(1)).exists()
            && std::fs::metadata(segment_path(&self.folder, self.segment)).is_ok_and(is_read)
    }

    /// Checks that all of a log was read to which nobody writes any more.
    ///
    /// # Errors
    /// If it ends within a fragment, or a segment is missing.
    pub fn check_end(&self) -> Result<()> {
        if segments(&self.folder)?.any(|number| number > self.segment) {
            return Err(invalid("a segment is missing"));
        }
        if self.is_at_end() { Ok(()) } else { Err(invalid("the last fragment is incomplete")) }
    }

    fn records(&mut self, each: &mut impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        loop {
            // A segment is complete when the next one exists, so this has to be checked first.
            let next = File::open(segment_path(&self.folder, self.segment.saturating_add(1)));
            let now = std::fs::metadata(segment_path(&self.folder, self.segment))?;
            if now.ino() != self.file.metadata()?.ino() || now.len() < self.offset {
                return Err(invalid("the log was replaced"));
            }
            while self.offset < now.len() && self.read_page(now.len(), each)? {}
            match next {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
                Ok(_) if self.offset < now.len() || self.record.is_some() => {
                    return Err(invalid("a segment ends within a record"));
                }
                next => (self.file, self.segment, self.offset) = (next?, self.segment + 1, 0),
            }
        }
    }

    /// Reads the complete fragments of the current page that are before `end`. Returns whether it has reached the next page.
    fn read_page(&mut self, end: u64, each: &mut impl FnMut(&[u8]) -> Result<()>) -> Result<bool> {
        let page_end = (self.offset / PAGE + 1) * PAGE;
        let mut bytes = vec![0; (page_end.min(end) - self.offset) as usize];
        self.file.read_exact_at(&mut bytes, self.offset)?;
        let mut rest = &bytes[..];
        while let Some((&[kind, l0, l1, c0, c1, c2, c3], after)) = rest.split_first_chunk::<HEADER>()
            && kind != 0
        {
            let Some((fragment, after)) = after.split_at_checked(u16::from_be_bytes([l0, l1]).into()) else {
                return if end < page_end { Ok(false) } else { Err(invalid("a fragment is longer than its page")) };
            };
            if checksum(fragment) != u32::from_be_bytes([c0, c1, c2, c3]) {
                return Err(invalid("a fragment has a wrong checksum"));
            }
            self.add(kind, fragment, each)?;
            self.offset += (HEADER + fragment.len()) as u64;
            rest = after;
        }
        if rest.first() == Some(&0) && rest.iter().any(|byte| *byte != 0) {
            return Err(invalid("the padding of a page has data"));
        }
        if end >= page_end {
            self.offset = page_end;
        }
        Ok(end >= page_end)
    }

    fn add(&mut self, kind: u8, fragment: &[u8], each: &mut impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        let (is_first, is_last) = match kind & 7 {
            1 => (true, true),
            2 => (true, false),
            3 => (false, false),
            4 => (false, true),
            other => return Err(invalid(format!("unknown type of fragment {other}"))),
        };
        if is_first && self.record.replace(Vec::new()).is_some() {
            return Err(invalid("a record has no end"));
        }
        let Some(record) = &mut self.record else { return Ok(()) };
        record.extend_from_slice(fragment);
        if record.len() > MAX_RECORD {
            return Err(invalid("a record is too large"));
        }
        let Some(record) = self.record.take_if(|_| is_last) else { return Ok(()) };
        let record = match kind >> 3 {
            0 => record,
            1 if snap::raw::decompress_len(&record)? <= MAX_RECORD => {
                snap::raw::Decoder::new().decompress_vec(&record)?
            }
            2 => {
                let decoder = zstd::Decoder::with_buffer(&record[..])?;
                let mut plain = Vec::new();
                std::io::Read::read_to_end(&mut std::io::Read::take(decoder, MAX_RECORD as u64 + 1), &mut plain)?;
                plain
            }
            _ => return Err(invalid("a record is too large or has an unknown compression")),
        };
        if record.len() > MAX_RECORD {
            return Err(invalid("a record is too large"));
        }
        each(&record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::io::Write;

    /// Appends a record with `count` samples of the time `t` to a segment.
    fn log(segment: &mut Vec<u8>, t: i64, count: usize) {
        let record = [&[2][..], &[0; 8], &t.to_be_bytes(), &vec![0; 10 * count]].concat();
        let mut rest = &record[..];
        let mut is_first = true;
        while !rest.is_empty() {
            let left = PAGE as usize - segment.len() % PAGE as usize;
            if left <= HEADER {
                segment.resize(segment.len() + left, 0);
                continue;
            }
            let (fragment, after) = rest.split_at(rest.len().min(left - HEADER));
            segment.push([[3, 4], [2, 1]][usize::from(is_first)][usize::from(after.is_empty())]);
            segment.extend((fragment.len() as u16).to_be_bytes());
            segment.extend(checksum(fragment).to_be_bytes());
            segment.extend(fragment);
            (rest, is_first) = (after, false);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn each_sample_is_seen_once_however_the_writes_are_cut(
            segments in prop::collection::vec(prop::collection::vec(1..5_000usize, 0..5), 1..4),
            piece in 1_000..40_000usize,
        ) {
            let dir = tempfile::tempdir().unwrap();
            let mut tail = None;
            let mut seen = Vec::new();
            let mut written = Vec::new();
            for (number, counts) in segments.iter().enumerate() {
                let mut file = File::create(segment_path(dir.path(), number as u32)).unwrap();
                let tail = tail.get_or_insert_with(|| WalTail::open(dir.path()).unwrap());
                let mut bytes = Vec::new();
                for count in counts {
                    let t = written.len() as i64;
                    log(&mut bytes, t, *count);
                    written.extend(vec![t; *count]);
                }
                for piece in bytes.chunks(piece) {
                    file.write_all(piece).unwrap();
                    tail.read(&mut |t| seen.push(t), &mut |_| ()).unwrap();
                }
            }
            prop_assert_eq!(&seen, &written);
            seen.clear();
            WalTail::open_at_start(dir.path()).unwrap().read(&mut |t| seen.push(t), &mut |_| ()).unwrap();
            prop_assert_eq!(seen, written);
        }

        #[test]
        fn no_record_causes_a_panic(kind in 0..12u8, rest in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = record::decode(&[&[kind][..], &rest].concat(), &mut |_| ());
        }
    }

    #[test]
    fn a_deletion_is_an_error_only_for_readers_that_began_before_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = File::create(segment_path(dir.path(), 0)).unwrap();
        let mut tail = WalTail::open(dir.path()).unwrap();
        file.write_all(&[&[1, 0, 1][..], &checksum(&[3]).to_be_bytes(), &[3]].concat()).unwrap();
        assert_eq!(tail.read(&mut |_| (), &mut |_| ()).unwrap_err().to_string(), "series were deleted");
        WalTail::open(dir.path()).unwrap().read(&mut |_| (), &mut |_| ()).unwrap();
    }

    #[test]
    fn histograms_of_all_kinds_are_decoded() {
        let float = &[0; 8][..];
        let custom = 105;
        for (kind, count, schema) in [(7, &[0x81, 1][..], 0), (8, float, 0), (9, &[5][..], custom), (10, float, custom)]
        {
            let bounds = if schema == custom { [&[1], float].concat() } else { Vec::new() };
            // One positive span with two buckets.
            let value =
                [&[0, schema], float, count, count, float, &[1, 0, 2, 0, 2], count, count, &[0], &bounds].concat();
            let record = [&[kind], float, &9i64.to_be_bytes(), &[0, 0], &value, &[2, 5], &value].concat();
            let mut seen = Vec::new();
            record::decode(&record, &mut |entry| {
                if let WalEntry::Histogram(_, t, histogram) = entry {
                    assert_eq!(histogram.positive_buckets.len(), 2);
                    seen.push(t)
                }
            })
            .unwrap();
            assert_eq!(seen, [9, 6], "{kind}");
        }
    }

    #[test]
    fn a_replaced_or_damaged_log_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = segment_path(dir.path(), 7);
        let mut bytes = Vec::new();
        log(&mut bytes, 5, 3);
        std::fs::write(&path, &bytes).unwrap();
        let mut tail = WalTail::open(dir.path()).unwrap();
        tail.read(&mut |_| (), &mut |_| ()).unwrap();
        std::fs::remove_file(&path).unwrap();
        bytes[20] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(tail.read(&mut |_| (), &mut |_| ()).unwrap_err().to_string(), "the log was replaced");
        let damaged = WalTail::open(dir.path());
        assert_eq!(damaged.unwrap_err().to_string(), "a fragment has a wrong checksum");
    }

    #[test]
    fn samples_with_start_timestamps_have_times_but_no_values() {
        let value = &1.5f64.to_be_bytes()[..];
        // The start timestamps are 7, the same, none, the same, and 9.
        let samples = [&[11, 10, 100, 14][..], &[2, 0, 1], &[2, 2, 0], &[5, 3, 1], &[2, 0, 2, 4]];
        let record = samples.map(|head| [head, value].concat()).concat();
        let mut seen = Vec::new();
        let mut each = |entry: WalEntry<'_>| {
            if let WalEntry::Sample(number, t, value) = entry {
                seen.push((number, t, value));
            }
        };
        record::decode(&record, &mut each).unwrap();
        assert_eq!(seen, [(5, 50, None), (6, 50, None), (7, 51, Some(1.5)), (4, 48, Some(1.5)), (5, 50, None)]);
        assert!(record::decode(&record[..record.len() - 1], &mut |_| ()).is_err());
    }
}
