//! Checks the content of a block in a local folder.

use crate::{BlockError, BlockMeta};
use farview_localblock::LocalBlock;
use farview_model::time::rfc3339;
use farview_model::{Labels, Samples, TimeRange};
use farview_series::{AggrChunk, ChunkData};
use farview_tsdb::ChunkError;
use std::path::Path;

/// The content of a block, to compare with its `meta.json`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockContent {
    series: u64,
    chunks: u64,
    range: TimeRange,
}

fn wrong(reason: String) -> BlockError {
    BlockError::Content(reason)
}

impl BlockContent {
    /// Reads and checks every series and every chunk of the block in `folder`.
    ///
    /// # Errors
    /// [`BlockError`] if the block cannot be read, series or chunks are not in order, or a chunk cannot be decoded.
    pub fn read(folder: &Path) -> Result<Self, BlockError> {
        let block = LocalBlock::open(folder)?;
        let all = block.series(&[], TimeRange::ALL, usize::MAX)?;
        let mut content = Self { series: all.len() as u64, chunks: 0, range: TimeRange::EMPTY };
        let mut before: Option<&Labels> = None;
        for series in &all {
            let labels = &series.labels;
            if let Some(before) = before.filter(|before| *before >= labels) {
                return Err(wrong(format!("the series are not sorted: {labels} follows {before}")));
            }
            before = Some(labels);
            let mut last = i64::MIN;
            for meta in &series.chunks {
                if meta.mint > meta.maxt {
                    return Err(wrong(format!("{labels} has a chunk that ends before its start")));
                }
                if meta.mint <= last {
                    return Err(wrong(format!("{labels} has overlapping chunks at {}", rfc3339(meta.mint))));
                }
                last = meta.maxt;
                content.range = content.range.union(TimeRange::new(meta.mint, meta.maxt));
            }
            content.chunks += series.chunks.len() as u64;
            for chunk in block.chunks(series)? {
                decode(&chunk).map_err(|error| wrong(format!("{labels} at {}: {error}", rfc3339(chunk.mint))))?;
            }
        }
        Ok(content)
    }

    /// Compares the content with `meta.json`.
    ///
    /// # Errors
    /// [`BlockError::Content`] with the first difference.
    pub fn compare(&self, meta: &BlockMeta) -> Result<(), BlockError> {
        let stats = &meta.stats;
        let range = meta.range();
        // The statistics still include deleted series.
        if stats.num_tombstones == 0 && stats.num_series > 0 {
            for (name, found, stated) in
                [("series", self.series, stats.num_series), ("chunks", self.chunks, stats.num_chunks)]
            {
                if found != stated {
                    return Err(wrong(format!("it has {found} {name}, but meta.json states {stated}")));
                }
            }
        }
        if !self.range.is_empty() && (self.range.mint < range.mint || self.range.maxt > range.maxt) {
            let first = rfc3339(self.range.mint);
            let last = rfc3339(self.range.maxt);
            return Err(wrong(format!("it has samples from {first} to {last}, outside of its time range")));
        }
        Ok(())
    }
}

/// Decodes all samples of a chunk.
pub(crate) fn decode(chunk: &AggrChunk) -> Result<(), ChunkError> {
    let mut samples = Samples::default();
    match &chunk.data {
        ChunkData::Raw(chunk) => chunk.decode(TimeRange::ALL, &mut samples),
        ChunkData::Aggregated(all) => {
            for chunk in [&all.count, &all.sum, &all.min, &all.max].into_iter().flatten() {
                samples = Samples::default();
                chunk.decode(TimeRange::ALL, &mut samples)?;
            }
            samples = Samples::default();
            all.counter.as_ref().map_or(Ok(()), |chunk| chunk.decode_counter(TimeRange::ALL, &mut samples))
        }
    }
}
