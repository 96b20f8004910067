//! Common elements of the files in a block: big-endian numbers, LEB128, CRC32-Castagnoli, and the error type.

use farview_model::ErrorKind;
use std::fmt;

/// A part of a block, for error messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Section {
    /// The first bytes of an index.
    IndexHead,
    /// The table of contents at the end of an index.
    Toc,
    /// The symbols of an index: its label names and values.
    Symbols,
    /// The series of an index.
    Series,
    /// A posting list.
    Postings,
    /// The table with the positions of the posting lists.
    PostingsOffsets,
    /// The local copy of the parts of an index that are always needed.
    IndexHeader,
    /// A file of chunks.
    Segment,
    /// The deleted ranges of the series in a block.
    Tombstones,
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::IndexHead => "index head",
            Self::Toc => "index table of contents",
            Self::Symbols => "index symbols",
            Self::Series => "index series",
            Self::Postings => "index postings",
            Self::PostingsOffsets => "index postings offset table",
            Self::IndexHeader => "index header",
            Self::Segment => "chunk segment",
            Self::Tombstones => "tombstones",
        })
    }
}

/// An error in the format of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{section} at byte {offset}: {fault}")]
pub struct FormatError {
    /// The part with the error.
    pub section: Section,
    /// Position of the error, relative to the decoded bytes unless [`FormatError::at_base`] has been called.
    pub offset: u64,
    /// The error.
    pub fault: FormatFault,
}

/// An error in the bytes of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FormatFault {
    /// The bytes end too early. A caller that has read a range of an object can try again with a longer one.
    #[error("the data is truncated: at least {0} more bytes are needed")]
    Truncated(u64),
    /// The checksum does not match.
    #[error("checksum mismatch: expected {stored:08x}, got {computed:08x}")]
    Checksum {
        /// The checksum in the file.
        stored: u32,
        /// The checksum of the bytes.
        computed: u32,
    },
    /// A field has an impossible value.
    #[error("{0}")]
    Malformed(&'static str),
    /// The version of the format is not supported.
    #[error("unsupported version {0}")]
    Version(u8),
}

impl FormatError {
    pub(crate) fn malformed(section: Section, offset: usize, reason: &'static str) -> Self {
        Self { section, offset: offset as u64, fault: FormatFault::Malformed(reason) }
    }

    pub(crate) fn truncated(section: Section, offset: usize, more: usize) -> Self {
        Self { section, offset: offset as u64, fault: FormatFault::Truncated(more as u64) }
    }

    /// Adds `base`, the position of the decoded bytes in the object, to the position of the error.
    pub fn at_base(self, base: u64) -> Self {
        Self { offset: self.offset.saturating_add(base), ..self }
    }

    /// Returns whether decoding may succeed with a longer range of the same object.
    pub fn is_truncated(&self) -> bool {
        matches!(self.fault, FormatFault::Truncated(_))
    }

    /// Returns the kind of the error.
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::Corrupt
    }
}

/// Returns the checksum that is used in all files of a block.
pub(crate) fn crc32c(bytes: &[u8]) -> u32 {
    // The library needs longer to prepare its parallel loops than this takes for a usual chunk.
    #[cfg(target_arch = "x86_64")]
    if let Some(sse) = fearless_simd::Level::new().as_sse4_2().filter(|_| bytes.len() < 2_048) {
        return short_crc32c(sse, bytes);
    }
    crc_fast::crc32_iscsi(bytes)
}

#[cfg(target_arch = "x86_64")]
fearless_simd::kernel!(
    #[inline]
    fn short_crc32c(sse: Sse4_2, bytes: &[u8]) -> u32 {
        use std::arch::x86_64::{_mm_crc32_u8, _mm_crc32_u64};
        let (words, rest) = bytes.as_chunks();
        let mut sum = u32::MAX;
        for word in words {
            sum = _mm_crc32_u64(sum.into(), u64::from_le_bytes(*word)) as u32;
        }
        for byte in rest {
            sum = _mm_crc32_u8(sum, *byte);
        }
        !sum
    }
);

/// Reads one field after the other. Errors contain the section and the position.
///
/// Functions for rare cases get the cursor by value, so that the others can keep it in registers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
    section: Section,
}

impl<'a> Cursor<'a> {
    pub(crate) fn new(section: Section, bytes: &'a [u8], at: usize) -> Self {
        Self { bytes, at, section }
    }

    pub(crate) fn at(&self) -> usize {
        self.at
    }

    pub(crate) fn left(&self) -> usize {
        self.bytes.len().saturating_sub(self.at)
    }

    #[cold]
    pub(crate) fn malformed(self, reason: &'static str) -> FormatError {
        FormatError::malformed(self.section, self.at, reason)
    }

    #[inline]
    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8], FormatError> {
        match self.bytes.get(self.at..).and_then(|rest| rest.get(..count)) {
            Some(taken) => {
                self.at += count;
                Ok(taken)
            }
            None => Err(self.truncated(count)),
        }
    }

    #[cold]
    fn truncated(self, count: usize) -> FormatError {
        FormatError::truncated(self.section, self.at, count - self.left())
    }

    pub(crate) fn u8(&mut self) -> Result<u8, FormatError> {
        Ok(self.take(1)?[0])
    }

    pub(crate) fn u32(&mut self) -> Result<u32, FormatError> {
        Ok(u32::from_be_bytes(self.take(4)?.try_into().expect("four bytes were taken")))
    }

    pub(crate) fn u64(&mut self) -> Result<u64, FormatError> {
        Ok(u64::from_be_bytes(self.take(8)?.try_into().expect("eight bytes were taken")))
    }

    /// Reads an unsigned LEB128 number. Most numbers have one byte. The lengths of the others are hard to predict, so that numbers of up
    /// to eight bytes are decoded without a branch for each byte.
    #[inline(always)]
    pub(crate) fn uvarint(&mut self) -> Result<u64, FormatError> {
        const HIGH: u64 = 0x8080_8080_8080_8080;
        if let Some(byte) = self.bytes.get(self.at).filter(|byte| **byte < 0x80) {
            self.at += 1;
            return Ok(u64::from(*byte));
        }
        if let Some(eight) = self.bytes.get(self.at..).and_then(|rest| rest.first_chunk::<8>()) {
            let word = u64::from_le_bytes(*eight);
            let ends = !word & HIGH;
            if ends != 0 {
                let bits = ends.trailing_zeros() + 1;
                self.at += bits as usize / 8;
                return Ok(join_sevens(word & (u64::MAX >> (64 - bits)) & !HIGH));
            }
        }
        let (value, len) = self.bytewise_uvarint()?;
        self.at += len;
        Ok(value)
    }

    /// Returns the next number and its length.
    #[inline(never)]
    fn bytewise_uvarint(self) -> Result<(u64, usize), FormatError> {
        farview_model::varint::decode(self.bytes.get(self.at..).unwrap_or_default().iter().copied())
            .ok_or_else(|| self.uvarint_error())
    }

    /// Returns the error for a position without a valid number.
    #[cold]
    fn uvarint_error(self) -> FormatError {
        match self.left() {
            0..10 => FormatError::truncated(self.section, self.bytes.len(), 1),
            _ => self.malformed("a number has more than 64 bits"),
        }
    }

    #[inline(always)]
    pub(crate) fn varint(&mut self) -> Result<i64, FormatError> {
        self.uvarint().map(farview_model::varint::unzigzag)
    }

    /// Reads a number that is the size of something in memory.
    #[inline(always)]
    pub(crate) fn size(&mut self) -> Result<usize, FormatError> {
        usize::try_from(self.uvarint()?).map_err(|_| self.malformed("a number is too large"))
    }

    /// Reads a length and that many bytes.
    #[inline]
    pub(crate) fn prefixed(&mut self) -> Result<&'a [u8], FormatError> {
        let len = self.size()?;
        self.take(len)
    }

    /// Reads a length and a string of that many bytes.
    pub(crate) fn text(&mut self) -> Result<&'a str, FormatError> {
        let at = self.at;
        let bytes = self.prefixed()?;
        std::str::from_utf8(bytes).map_err(|_| FormatError::malformed(self.section, at, "a string is not UTF-8"))
    }

    /// Reads the checksum of `content` and compares it.
    #[inline]
    pub(crate) fn checksum_of(&mut self, content: &[u8]) -> Result<(), FormatError> {
        let at = self.at;
        let stored = self.u32()?;
        let computed = crc32c(content);
        // A fuzzer cannot guess checksums, so that it could not test anything after this check.
        if stored == computed || cfg!(fuzzing) {
            return Ok(());
        }
        Err(FormatError { section: self.section, offset: at as u64, fault: FormatFault::Checksum { stored, computed } })
    }
}

/// Joins the low seven bits of eight bytes, the least significant byte first.
#[inline]
pub(crate) fn join_sevens(bytes: u64) -> u64 {
    let pairs = bytes & 0x007f_007f_007f_007f | (bytes & 0x7f00_7f00_7f00_7f00) >> 1;
    let fours = pairs & 0x0000_3fff_0000_3fff | (pairs & 0x3fff_0000_3fff_0000) >> 2;
    fours & 0x0fff_ffff | (fours & 0x0fff_ffff_0000_0000) >> 4
}

/// Decodes a frame at the start of `bytes`: a length of four bytes, the content, and the checksum of the content. Returns the content,
/// which starts at byte 4.
pub(crate) fn framed(section: Section, bytes: &[u8]) -> Result<&[u8], FormatError> {
    let mut cursor = Cursor::new(section, bytes, 0);
    let len = cursor.u32()? as usize;
    if cursor.left() < len + 4 {
        return Err(FormatError::truncated(section, bytes.len(), len + 4 - cursor.left()));
    }
    let content = cursor.take(len)?;
    cursor.checksum_of(content)?;
    Ok(content)
}

#[inline]
pub(crate) fn put_uvarint(out: &mut Vec<u8>, value: u64) {
    farview_model::varint::encode(value, |byte| out.push(byte));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_can_be_read_back_at_every_position() {
        let shifts = (0..64)
            .flat_map(|shift| [1u64 << shift, (1u64 << shift) - 1, u64::MAX >> shift, 0x5a5a_5a5a_5a5a_5a5a >> shift]);
        for number in shifts {
            let mut bytes = vec![];
            put_uvarint(&mut bytes, number);
            let len = bytes.len();
            for rest in [0, 1, 7, 12] {
                bytes.resize(len + rest, 0xff);
                let mut cursor = Cursor::new(Section::Series, &bytes, 0);
                assert_eq!((cursor.uvarint(), cursor.at()), (Ok(number), len), "{number} and {rest} bytes more");
            }
            for cut in 0..len {
                let error = Cursor::new(Section::Series, &bytes[..cut], 0).uvarint().unwrap_err();
                assert!(error.is_truncated(), "{number} cut at {cut}");
            }
        }
        for long in [[0xff; 10], [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2]] {
            let error = Cursor::new(Section::Series, &long, 0).uvarint().unwrap_err();
            assert!(!error.is_truncated());
        }
    }

    #[test]
    fn checksums_of_all_lengths_are_those_of_the_library() {
        let bytes = Vec::from_iter((0..2_100u32).map(|at| (at * at / 7) as u8));
        (0..bytes.len())
            .for_each(|len| assert_eq!(crc32c(&bytes[..len]), crc_fast::crc32_iscsi(&bytes[..len]), "{len}"));
    }
}
