//! Detects chunk encodings that Thanos cannot read, and re-encodes blocks that use them.

use crate::{BlockError, BlockFile};
use farview_localblock::{BlockSummary, LocalBlock, LocalBlockError};
use farview_mapped::Mapped;
use farview_model::ErrorKind;
use farview_tsdb::aggr::AGGR_ENCODING;
use farview_tsdb::segment::{self, SEGMENT_HEAD_LEN};
use farview_tsdb::{Encoding, FormatError};
use std::collections::BTreeSet;
use std::path::Path;

/// Returns the numbers of the chunk encodings in a block that Thanos' store and compactor cannot read.
///
/// # Errors
/// [`BlockError`] if a segment cannot be read or is not valid.
pub(crate) fn unsupported(folder: &Path, files: &[BlockFile]) -> Result<BTreeSet<u8>, BlockError> {
    let mut found = BTreeSet::new();
    for file in files.iter().filter(|file| file.rel_path.starts_with("chunks/")) {
        encodings(&folder.join(&file.rel_path), &mut found)?;
    }
    let is_common = |number: &u8| Encoding::from_byte(*number).is_some_and(|encoding| !encoding.has_starts());
    found.retain(|number| *number != AGGR_ENCODING && !is_common(number));
    Ok(found)
}

fn encodings(path: &Path, found: &mut BTreeSet<u8>) -> Result<(), BlockError> {
    // Mapping the file is safe: the segments of a finished block never change.
    let segment = Mapped::open(path).map_err(BlockError::io(path))?;
    let bytes = segment.bytes();
    let mut at = SEGMENT_HEAD_LEN;
    while let Some(head) = bytes.get(at..).filter(|rest| !rest.is_empty()) {
        let wrong = |error: FormatError| BlockError::Corrupt {
            path: path.to_owned(),
            reason: error.at_base(at as u64).to_string(),
        };
        found.insert(segment::encoding(head).map_err(wrong)?);
        at += segment::encoded_len(head).map_err(wrong)?;
    }
    segment.release();
    Ok(())
}

/// Writes the block in `from` to the folder `into`, in encodings that Thanos can read. Start timestamps are lost.
///
/// # Errors
/// [`BlockError`] if the block cannot be read or written.
pub(crate) fn reencode(from: &Path, into: &Path) -> Result<BlockSummary, BlockError> {
    let done = LocalBlock::open(from).and_then(|block| block.rewrite(into, |chunk| chunk.without_starts()));
    done.map_err(|error: LocalBlockError| match error.kind() {
        ErrorKind::Corrupt => BlockError::Corrupt { path: from.to_owned(), reason: error.to_string() },
        _ => BlockError::io(from)(std::io::Error::other(error)),
    })
}
