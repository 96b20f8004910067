//! Chunk segments: the files in which a block stores its chunks (Prometheus `tsdb/docs/format/chunks.md`).
//!
//! A segment has a header of eight bytes. For each chunk follow the length of its data, an encoding byte, the data, and a checksum of
//! encoding and data.

mod writer;

pub use writer::{MAX_SEGMENT_LEN, SegmentSink, SegmentWriter};

use crate::aggr::{self, AGGR_ENCODING};
use crate::chunk::{Chunk, ChunkError, Encoding};
use crate::encoding::sample_count;
use crate::format::{Cursor, FormatError, FormatFault, Section, crc32c, put_uvarint};
use bytes::{Buf, Bytes};

/// The first four bytes of a segment.
pub const SEGMENT_MAGIC: u32 = 0x85BD_40DD;
/// Length of magic number, version and padding. The first chunk follows.
pub const SEGMENT_HEAD_LEN: usize = 8;
/// Maximum number of bytes that a chunk takes in addition to its data: length, encoding and checksum.
pub const CHUNK_OVERHEAD: usize = MAX_LEN_BYTES + 1 + CHECKSUM_LEN;
/// Maximum size of a length, in bytes.
const MAX_LEN_BYTES: usize = 5;
const CHECKSUM_LEN: usize = 4;

/// A chunk as it is stored in a segment: the length of its data, an encoding byte, the data, and a checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentChunk {
    stored: Bytes,
    /// Position of the data, which follow the encoding byte.
    data: usize,
}

/// The content of a chunk in a block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredChunk {
    /// Raw samples.
    Raw(Chunk),
    /// Downsampled aggregates, in the order of [`aggr::AGGREGATES`].
    Aggregated([Option<Chunk>; 5]),
}

impl StoredChunk {
    /// Interprets the data of a chunk according to its encoding byte.
    ///
    /// # Errors
    /// [`ChunkError`] if the encoding is unknown or the container of aggregates is malformed.
    #[inline]
    pub fn new(encoding: u8, data: Bytes) -> Result<Self, ChunkError> {
        if encoding == AGGR_ENCODING {
            return aggr::decode(&data).map(Self::Aggregated);
        }
        let encoding = Encoding::from_byte(encoding).ok_or(ChunkError::UnknownEncoding(encoding))?;
        Ok(Self::Raw(Chunk { encoding, data }))
    }
}

impl SegmentChunk {
    /// Creates a chunk from its encoding byte, [`AGGR_ENCODING`] or that of an [`Encoding`], and its data.
    pub fn new(encoding: u8, data: &[u8]) -> Self {
        let mut stored = Vec::with_capacity(data.len() + CHUNK_OVERHEAD);
        put_uvarint(&mut stored, data.len() as u64);
        let start = stored.len();
        stored.push(encoding);
        stored.extend_from_slice(data);
        let checksum = crc32c(&stored[start..]);
        stored.extend_from_slice(&checksum.to_be_bytes());
        Self { stored: stored.into(), data: start + 1 }
    }

    /// Reads the chunk at the start of `stored` and verifies its checksum.
    ///
    /// # Errors
    /// [`FormatError`] if the chunk is truncated or its checksum is wrong.
    #[inline]
    pub fn decode(mut stored: Bytes) -> Result<Self, FormatError> {
        let (data, len) = data_range(&stored)?;
        let mut cursor = Cursor::new(Section::Segment, &stored, data - 1);
        let content = cursor.take(1 + len)?;
        cursor.checksum_of(content)?;
        let end = cursor.at();
        stored.truncate(end);
        Ok(Self { stored, data })
    }

    /// Returns the encoding byte.
    pub fn encoding(&self) -> u8 {
        self.stored[self.data - 1]
    }

    /// Returns the data.
    pub fn data(&self) -> Bytes {
        self.stored.slice(self.data..self.stored.len() - CHECKSUM_LEN)
    }

    fn data_len(&self) -> usize {
        self.stored.len() - CHECKSUM_LEN - self.data
    }

    /// Returns the number of samples, or that of the windows of downsampled data, without decoding them.
    ///
    /// # Errors
    /// The errors of [`StoredChunk::new`], and [`ChunkError`] if the data cannot contain that many samples.
    pub fn num_samples(&self) -> Result<usize, ChunkError> {
        match Encoding::from_byte(self.encoding()) {
            Some(encoding) => sample_count(encoding, &self.stored[self.data..self.stored.len() - CHECKSUM_LEN]),
            None => match self.open()? {
                StoredChunk::Aggregated([Some(count), ..]) => count.num_samples(),
                _ => Ok(0),
            },
        }
    }

    /// Returns all bytes that the chunk takes in a segment.
    pub fn stored(&self) -> &Bytes {
        &self.stored
    }

    /// Interprets the data according to the encoding.
    ///
    /// # Errors
    /// The errors of [`StoredChunk::new`].
    pub fn open(&self) -> Result<StoredChunk, ChunkError> {
        self.clone().into_opened()
    }

    /// Like [`SegmentChunk::open`], without counting another reference to the buffer.
    ///
    /// # Errors
    /// The errors of [`StoredChunk::new`].
    #[inline]
    pub fn into_opened(mut self) -> Result<StoredChunk, ChunkError> {
        let encoding = self.encoding();
        let len = self.data_len();
        self.stored.advance(self.data);
        self.stored.truncate(len);
        StoredChunk::new(encoding, self.stored)
    }
}

/// Returns the file name of a segment. The first segment is 0.
pub fn file_name(segment: u32) -> String {
    format!("{:06}", u64::from(segment) + 1)
}

/// Validates the first [`SEGMENT_HEAD_LEN`] bytes of a segment.
///
/// # Errors
/// [`FormatError`] if this is not a segment, or its version is not supported.
pub fn check_head(head: &[u8]) -> Result<(), FormatError> {
    let mut cursor = Cursor::new(Section::Segment, head, 0);
    if cursor.u32()? != SEGMENT_MAGIC {
        return Err(FormatError::malformed(Section::Segment, 0, "this is not a chunk segment"));
    }
    match cursor.u8()? {
        1 => cursor.take(3).map(|_| ()),
        version => Err(FormatError { section: Section::Segment, offset: 4, fault: FormatFault::Version(version) }),
    }
}

/// Returns the number of bytes that the chunk that starts with `head` takes, including length, encoding and checksum. Five bytes are
/// always enough.
///
/// # Errors
/// [`FormatError`] if `head` ends within the length, or the length is impossible.
pub fn encoded_len(head: &[u8]) -> Result<usize, FormatError> {
    let (start, len) = data_range(head)?;
    Ok(start + len + CHECKSUM_LEN)
}

/// Returns the encoding byte of the chunk that starts with `head`. Six bytes are always enough. The checksum is not verified.
///
/// # Errors
/// The errors of [`encoded_len`], and [`FormatError`] if `head` ends before the encoding.
pub fn encoding(head: &[u8]) -> Result<u8, FormatError> {
    let (start, _) = data_range(head)?;
    head.get(start - 1).copied().ok_or_else(|| FormatError::truncated(Section::Segment, head.len(), start - head.len()))
}

/// Returns the position of the data, which follow the encoding, and their length.
#[inline]
fn data_range(head: &[u8]) -> Result<(usize, usize), FormatError> {
    let mut cursor = Cursor::new(Section::Segment, &head[..head.len().min(MAX_LEN_BYTES)], 0);
    let len = match cursor.size() {
        Err(_) if head.len() >= MAX_LEN_BYTES => usize::MAX,
        len => len?,
    };
    if u32::try_from(len).is_err() {
        return Err(FormatError::malformed(Section::Segment, 0, "a chunk is too long"));
    }
    Ok((cursor.at() + 1, len))
}

/// Reads the chunk at `offset` of `bytes` and verifies its checksum. `bytes` may be any range of a segment. If the chunk ends after it,
/// the error [is_truncated](FormatError::is_truncated).
///
/// # Errors
/// [`FormatError`] if the chunk is truncated or its checksum is wrong.
#[inline]
pub fn read(bytes: &Bytes, offset: usize) -> Result<SegmentChunk, FormatError> {
    SegmentChunk::decode(bytes.slice(offset.min(bytes.len())..)).map_err(|error| error.at_base(offset as u64))
}
