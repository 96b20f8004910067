//! Measures the largest series and the largest chunk of a block, so that readers know how much to request.

use crate::{BlockError, BlockFile, IndexStats};
use farview_model::TimeRange;
use farview_tsdb::index::{INDEX_HEAD_LEN, IndexVersion, SeriesEntry, TOC_LEN, Toc, series};
use farview_tsdb::{FormatError, segment};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Size of the part of the index that is held in memory, in bytes. A longer series enlarges it.
const WINDOW: u64 = 1 << 20;

/// Measures the block in `folder`. `files` are the files of the block with their sizes.
///
/// # Errors
/// [`BlockError`] if the index cannot be read or is not valid.
pub(crate) fn measure(folder: &Path, files: &[BlockFile]) -> Result<IndexStats, BlockError> {
    let path = folder.join("index");
    let file = File::open(&path).map_err(BlockError::io(&path))?;
    let len = file.metadata().map_err(BlockError::io(&path))?.len();
    let read = |start: u64, end: u64| -> Result<Vec<u8>, BlockError> {
        let mut bytes = vec![0; end.min(len).saturating_sub(start) as usize];
        file.read_exact_at(&mut bytes, start).map_err(BlockError::io(&path))?;
        Ok(bytes)
    };
    let wrong = |error: FormatError| BlockError::Corrupt { path: path.clone(), reason: error.to_string() };
    let version = IndexVersion::decode(&read(0, INDEX_HEAD_LEN as u64)?).map_err(wrong)?;
    let toc = Toc::decode(&read(len.saturating_sub(TOC_LEN as u64), len)?).map_err(wrong)?;
    let mut at = toc.series_range().start;
    let end = toc.series_range().end.min(len);
    let mut sizes = Sizes { files, stats: IndexStats::default(), last: None };
    let mut window = Vec::new();
    let mut base = at;
    let mut entry = SeriesEntry::default();
    loop {
        if version == IndexVersion::V2 {
            at = at.next_multiple_of(series::SERIES_ALIGN);
        }
        let rest = window.get((at - base) as usize..).unwrap_or_default();
        match series::decode(rest, TimeRange::ALL, &mut entry) {
            // The last series is followed by padding.
            _ if at >= end || rest.first() == Some(&0) => break,
            Ok(len) => {
                sizes.series(len as u64, &entry);
                at += len as u64;
            }
            Err(error) if error.is_truncated() && base + (window.len() as u64) < end => {
                let more = if base == at { window.len() as u64 * 2 } else { 0 };
                (base, window) = (at, read(at, end.min(at + WINDOW.max(more)))?);
            }
            Err(error) => return Err(wrong(error.at_base(at))),
        }
    }
    sizes.end_of_segment();
    Ok(sizes.stats)
}

/// Collects the largest sizes. Chunks are stored in the order of the series, so that a chunk ends where the next one begins.
struct Sizes<'a> {
    files: &'a [BlockFile],
    stats: IndexStats,
    /// Segment and offset of the last chunk.
    last: Option<(u32, u32)>,
}

impl Sizes<'_> {
    fn series(&mut self, len: u64, entry: &SeriesEntry) {
        self.stats.series_max_size = self.stats.series_max_size.max(len);
        for chunk in &entry.chunks {
            let segment = chunk.reference.segment();
            let offset = chunk.reference.offset();
            match self.last {
                Some((last, start)) if last == segment => self.chunk(u64::from(offset.saturating_sub(start))),
                _ => self.end_of_segment(),
            }
            self.last = Some((segment, offset));
        }
    }

    fn end_of_segment(&mut self) {
        let Some((segment, start)) = self.last else { return };
        let name = format!("chunks/{}", segment::file_name(segment));
        let size = self.files.iter().find(|file| file.rel_path == name).map_or(0, |file| file.size_bytes);
        self.chunk(size.saturating_sub(u64::from(start)));
    }

    fn chunk(&mut self, size: u64) {
        self.stats.chunk_max_size = self.stats.chunk_max_size.max(size);
    }
}
