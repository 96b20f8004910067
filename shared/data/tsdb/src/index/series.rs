//! The series of an index, with their labels and chunks.

use super::IndexVersion;
use super::labels::LabelRefs;
use crate::format::{Cursor, FormatError, FormatFault, Section};
use farview_model::TimeRange;

/// Reference to a series in an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SeriesRef(pub u32);

/// Alignment of the series in an index of version 2, in bytes.
pub const SERIES_ALIGN: u64 = 16;

impl SeriesRef {
    /// Returns the offset of the series in the index.
    pub fn offset(self, version: IndexVersion) -> u64 {
        match version {
            IndexVersion::V1 => u64::from(self.0),
            IndexVersion::V2 => u64::from(self.0) * SERIES_ALIGN,
        }
    }
}

/// Reference to a chunk in a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChunkRef(pub u64);

impl ChunkRef {
    /// Creates the reference to the chunk at `offset` in a segment. The first segment is 0.
    pub fn new(segment: u32, offset: u32) -> Self {
        Self(u64::from(segment) << 32 | u64::from(offset))
    }

    /// Returns the number of the segment. The first segment is 0.
    pub fn segment(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// Returns the offset in the segment, in bytes.
    pub fn offset(self) -> u32 {
        self.0 as u32
    }
}

/// Metadata of a chunk in an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkMeta {
    /// Time of the first sample, ms.
    pub mint: i64,
    /// Time of the last sample, ms, inclusive.
    pub maxt: i64,
    /// Reference to the chunk.
    pub reference: ChunkRef,
}

/// A series. Callers can reuse an entry for many reads to avoid allocations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SeriesEntry {
    /// Its labels.
    pub labels: LabelRefs,
    /// Its chunks, sorted by start time even if the index has them in another order.
    pub chunks: Vec<ChunkMeta>,
}

/// Returns the length of the series that starts with `head`, including its length and checksum. Ten bytes are always enough.
///
/// # Errors
/// [`FormatError`] if `head` ends within the length.
pub fn encoded_len(head: &[u8]) -> Result<u64, FormatError> {
    let mut cursor = Cursor::new(Section::Series, head, 0);
    let len = cursor.uvarint()?;
    let rest = cursor.at() as u64 + 4;
    len.checked_add(rest).ok_or(FormatError::malformed(Section::Series, 0, "a series is too long"))
}

/// Decodes the series at the start of `bytes`, with the chunks that overlap `range`, into `out` and returns its length. The previous content of `out`
/// is replaced. Bytes after the series are ignored, so that callers can read a range of estimated length. If this range was too short, the error
/// [is_truncated](FormatError::is_truncated), and [`encoded_len`] returns the required length.
///
/// # Errors
/// [`FormatError`] if the series is truncated or malformed, or its checksum is wrong. The content of `out` is then not usable.
pub fn decode(bytes: &[u8], range: TimeRange, out: &mut SeriesEntry) -> Result<usize, FormatError> {
    out.chunks.clear();
    let mut frame = Cursor::new(Section::Series, bytes, 0);
    let len = frame.size()?;
    let start = frame.at();
    if frame.left() < len.saturating_add(4) {
        return Err(FormatError::truncated(Section::Series, bytes.len(), len.saturating_add(4) - frame.left()));
    }
    let content = frame.take(len)?;
    frame.checksum_of(content)?;
    let mut cursor = Cursor::new(Section::Series, &bytes[..start + len], start);
    let labels = bounded(&mut cursor, 2, "there are more labels than the series can hold")?;
    out.labels.read(&mut cursor, labels)?;
    chunks(&mut cursor, range, &mut out.chunks)?;
    Ok(frame.at())
}

fn chunks(cursor: &mut Cursor<'_>, range: TimeRange, out: &mut Vec<ChunkMeta>) -> Result<(), FormatError> {
    let count = bounded(cursor, 3, "there are more chunks than the series can hold")?;
    let mut end = 0i64;
    let mut reference = 0u64;
    for i in 0..count {
        let mint = if i == 0 { cursor.varint()? } else { end.wrapping_add_unsigned(cursor.uvarint()?) };
        let maxt = mint.wrapping_add_unsigned(cursor.uvarint()?);
        reference = if i == 0 { cursor.uvarint()? } else { reference.wrapping_add_signed(cursor.varint()?) };
        // Chunks of compacted blocks may overlap, and Prometheus 2.47.0 wrote some chunks out of order. The difference to the previous
        // end is then negative and wraps around.
        if mint > maxt {
            return Err(cursor.malformed("a chunk ends before it begins"));
        }
        end = maxt;
        if TimeRange::new(mint, maxt).overlaps(range) {
            out.push(ChunkMeta { mint, maxt, reference: ChunkRef(reference) });
        }
    }
    if !out.is_sorted_by_key(|chunk| chunk.mint) {
        out.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    }
    Ok(())
}

/// Reads the number of items that take at least `least` bytes each.
#[inline(always)]
fn bounded(cursor: &mut Cursor<'_>, least: usize, reason: &'static str) -> Result<usize, FormatError> {
    let count = cursor.size()?;
    if count > cursor.left() / least {
        return Err(cursor.malformed(reason));
    }
    Ok(count)
}

/// Iterates over the series of a section that is in memory.
#[derive(Debug, Clone)]
pub struct SeriesSection<'a> {
    bytes: &'a [u8],
    base: u64,
    at: usize,
    version: IndexVersion,
}

impl<'a> SeriesSection<'a> {
    /// Creates an iterator over the bytes of [`Toc::series_range`](super::Toc::series_range), which start at `base` in the index.
    pub fn new(bytes: &'a [u8], base: u64, version: IndexVersion) -> Self {
        Self { bytes, base, at: 0, version }
    }

    /// Decodes the next series with all its chunks into `out`. Returns `None` at the end.
    ///
    /// # Errors
    /// [`FormatError`] with an offset in the index. The iteration cannot continue after an error.
    pub fn next(&mut self, out: &mut SeriesEntry) -> Result<Option<SeriesRef>, FormatError> {
        let position = self.base.checked_add(self.at as u64).and_then(|position| match self.version {
            IndexVersion::V1 => Some(position),
            IndexVersion::V2 => position.checked_next_multiple_of(SERIES_ALIGN),
        });
        let position = position.ok_or(FormatError { section: Section::Series, offset: self.base, fault: TOO_LARGE })?;
        self.at = usize::try_from(position - self.base).unwrap_or(usize::MAX);
        let Some(rest) = self.bytes.get(self.at..).filter(|rest| !rest.is_empty()) else { return Ok(None) };
        // A series is never empty: a length of 0 is the padding before the next section.
        if rest[0] == 0 {
            return Ok(None);
        }
        let reference = match self.version {
            IndexVersion::V1 => position,
            IndexVersion::V2 => position / SERIES_ALIGN,
        };
        let reference = u32::try_from(reference).map_err(|_| FormatError {
            section: Section::Series,
            offset: position,
            fault: TOO_LARGE,
        })?;
        let len = decode(rest, TimeRange::ALL, out).map_err(|error| error.at_base(position))?;
        self.at += len;
        Ok(Some(SeriesRef(reference)))
    }
}

const TOO_LARGE: FormatFault = FormatFault::Malformed("the index is too large for series references");
