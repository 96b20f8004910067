//! Records that wait for a segment.

use bytes::Bytes;
use farview_head::record::shorten;
use farview_model::TimeRange;

/// Maximum size of the records of a [`Batch`], in bytes.
pub const MAX_BATCH_BYTES: usize = 256 << 20;
pub(crate) const ZSTD_LEVEL: i32 = 1;

/// Records with samples of one window.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The records that are not compressed yet. They start with that of a stream.
    pub records: Vec<u8>,
    /// The other records.
    pub parts: Vec<CompressedRecords>,
    /// Number of samples.
    pub samples: u64,
    /// Time range of the samples.
    pub range: TimeRange,
}

impl Default for Batch {
    fn default() -> Self {
        Self { records: Vec::new(), parts: Vec::new(), samples: 0, range: TimeRange::EMPTY }
    }
}

impl Batch {
    /// Adds the records of another batch.
    pub fn append(&mut self, other: Self) {
        match self.records.is_empty() {
            true => self.records = other.records,
            false => self.records.extend_from_slice(&other.records),
        }
        self.parts.extend(other.parts);
        self.samples += other.samples;
        self.range = self.range.union(other.range);
    }

    /// Returns the size of all records without compression, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.records.len() + self.parts.iter().map(|part| part.size).sum::<usize>()
    }
}

/// Compressed records. With the labels of a service mesh, they need a twentieth of the memory.
#[derive(Debug, Clone)]
pub struct CompressedRecords {
    /// One frame of zstd.
    pub(crate) frame: Bytes,
    /// Size of the records, in bytes.
    pub(crate) size: usize,
    /// The records with the IDs of series instead of their labels.
    pub(crate) short: Bytes,
}

impl CompressedRecords {
    /// Compresses records that start with that of a stream.
    ///
    /// # Errors
    /// If they are malformed, or zstd fails.
    pub fn new(records: &[u8]) -> std::io::Result<Self> {
        let short = shorten(records).map_err(std::io::Error::other)?;
        // The copies have no spare capacity. That of the frame is as large as the records.
        let frame = Bytes::copy_from_slice(&zstd::bulk::compress(records, ZSTD_LEVEL)?);
        Ok(Self { frame, size: records.len(), short: Bytes::copy_from_slice(&short) })
    }

    /// Returns the records.
    ///
    /// # Errors
    /// If zstd fails.
    pub fn records(&self) -> std::io::Result<Vec<u8>> {
        zstd::bulk::decompress(&self.frame, self.size)
    }
}
