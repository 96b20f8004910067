//! The index of a block (Prometheus `tsdb/docs/format/index.md`), decoded from parts of the file.
//!
//! ```text
//! head | symbols | series | (label indices) | postings | (label index table) | postings offset table | table of contents
//! ```
//!
//! No function needs the whole index. [`Toc`] is at the end and contains the positions of the sections. [`Symbols`] and
//! [`PostingsOffsets`] decode their sections, [`postings`] and [`series`] single entries. The label indices are obsolete and are not
//! read. [`IndexHeader`] contains the parts of an index in object storage that a store keeps locally.

mod header;
mod labels;
mod matching;
pub mod postings;
mod postings_offsets;
pub mod series;
mod symbols;
mod toc;
mod writer;

pub use header::{IndexHeader, IndexHeaderError};
pub use labels::LabelRefs;
pub use matching::{failing, passing};
pub use postings::Postings;
pub use postings_offsets::{PostingsEntry, PostingsOffsets};
pub use series::{ChunkMeta, ChunkRef, SeriesEntry, SeriesRef};
pub use symbols::Symbols;
pub use toc::{TOC_LEN, Toc};
pub use writer::{IndexSummary, IndexWriteError, IndexWriter, Scratch, SymbolTable};

use crate::format::{Cursor, FormatError, FormatFault, Section};

/// The first four bytes of an index.
pub const INDEX_MAGIC: u32 = 0xBAAA_D700;
/// Length of magic number and version. The symbols follow.
pub const INDEX_HEAD_LEN: usize = 5;
/// Name and value of the posting list that contains all series.
pub const ALL_POSTINGS: (&str, &str) = ("", "");

/// The version of an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum IndexVersion {
    /// References to series and symbols are offsets in the index.
    V1 = 1,
    /// References to series are offsets divided by 16. References to symbols are positions in the list, starting at 0.
    V2 = 2,
}

impl IndexVersion {
    pub(crate) fn from_byte(section: Section, offset: usize, byte: u8) -> Result<Self, FormatError> {
        match byte {
            1 => Ok(Self::V1),
            2 => Ok(Self::V2),
            other => Err(FormatError { section, offset: offset as u64, fault: FormatFault::Version(other) }),
        }
    }

    /// Decodes the version from the first [`INDEX_HEAD_LEN`] bytes of an index.
    ///
    /// # Errors
    /// [`FormatError`] if this is not an index, or its version is not supported.
    pub fn decode(head: &[u8]) -> Result<Self, FormatError> {
        let mut cursor = Cursor::new(Section::IndexHead, head, 0);
        if cursor.u32()? != INDEX_MAGIC {
            return Err(FormatError::malformed(Section::IndexHead, 0, "this is not the index of a block"));
        }
        Self::from_byte(Section::IndexHead, 4, cursor.u8()?)
    }
}
