//! Writes the index and the segments of a block to a folder. Callers write `meta.json` last.

use crate::LocalBlockError;
use farview_model::{Labels, TimeRange};
use farview_series::{AggrChunk, ChunkData};
use farview_tsdb::index::{ChunkMeta, IndexWriter};
use farview_tsdb::segment::{self, MAX_SEGMENT_LEN, SegmentChunk, SegmentSink, SegmentWriter};
use farview_tsdb::{Tombstones, index::IndexWriteError};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Seek, Write};
use std::path::{Path, PathBuf};

/// Size of the write buffer of a file, in bytes.
const BUFFER: usize = 256 << 10;
/// Posting lists beyond this size are moved to a temporary file, in bytes.
const MAX_POSTINGS: u64 = 32 << 20;

/// Writes a block to a folder, series by series.
#[derive(Debug)]
pub struct LocalBlockWriter {
    folder: PathBuf,
    index: IndexWriter<BufWriter<File>>,
    spilled: Vec<BufReader<File>>,
    segments: SegmentWriter<Files>,
    summary: BlockSummary,
}

/// Statistics of a written block, for `meta.json`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockSummary {
    /// Number of series.
    pub series: u64,
    /// Number of chunks.
    pub chunks: u64,
    /// Number of samples in raw chunks.
    pub samples: u64,
    /// Time range of the samples in ms, both ends inclusive; empty without samples.
    pub range: TimeRange,
}

impl LocalBlockWriter {
    /// Creates `folder` and starts a block in it. `symbols` are all label names and values of the series that will be added, in ascending
    /// order.
    ///
    /// # Errors
    /// [`LocalBlockError`] if the files cannot be created or the symbols are not in ascending order.
    pub fn create<S: AsRef<str>>(folder: &Path, symbols: impl IntoIterator<Item = S>) -> Result<Self, LocalBlockError> {
        let chunks = folder.join("chunks");
        std::fs::create_dir_all(&chunks).map_err(LocalBlockError::io(&chunks))?;
        let path = folder.join("index");
        let file = File::create(&path).map_err(LocalBlockError::io(&path))?;
        let index = IndexWriter::new(BufWriter::with_capacity(BUFFER, file), symbols);
        Ok(Self {
            folder: folder.to_owned(),
            index: index.map_err(|source| LocalBlockError::Write { path, source })?,
            spilled: Vec::new(),
            segments: SegmentWriter::new(Files { folder: chunks, current: None }, MAX_SEGMENT_LEN),
            summary: BlockSummary { series: 0, chunks: 0, samples: 0, range: TimeRange::EMPTY },
        })
    }

    /// Adds a series with its chunks, ordered by `mint`. Series must be added in the order of their labels.
    ///
    /// # Errors
    /// [`LocalBlockError`] if the order is wrong or the data cannot be written.
    pub fn add_series(&mut self, labels: &Labels, chunks: &[AggrChunk]) -> Result<(), LocalBlockError> {
        let stored: Vec<SegmentChunk> = chunks.iter().map(|chunk| chunk.data.to_stored()).collect();
        let refs = self.segments.write(&stored).map_err(LocalBlockError::io(&self.folder.join("chunks")))?;
        let metas: Vec<ChunkMeta> = chunks
            .iter()
            .zip(refs)
            .map(|(chunk, reference)| ChunkMeta { mint: chunk.mint, maxt: chunk.maxt, reference })
            .collect();
        self.index.add_series(labels, &metas).map_err(|source| write_error(&self.folder, source))?;
        if self.index.postings_size() > MAX_POSTINGS {
            self.spill().map_err(LocalBlockError::io(&self.folder))?;
        }
        self.summary.series += 1;
        for chunk in chunks {
            self.summary.chunks += 1;
            let range = &mut self.summary.range;
            *range = range.union(chunk.range());
            if let ChunkData::Raw(raw) = &chunk.data {
                self.summary.samples += raw.num_samples().unwrap_or(0) as u64;
            }
        }
        Ok(())
    }

    fn spill(&mut self) -> io::Result<()> {
        let mut out = BufWriter::with_capacity(BUFFER, tempfile::tempfile_in(&self.folder)?);
        self.index.spill(&mut out)?;
        let mut file = out.into_inner()?;
        file.rewind()?;
        self.spilled.push(BufReader::with_capacity(BUFFER, file));
        Ok(())
    }

    /// Writes the remaining data. Index and segments have been synced to disk when this returns.
    ///
    /// # Errors
    /// [`LocalBlockError`] if the data cannot be written.
    pub fn finish(self) -> Result<BlockSummary, LocalBlockError> {
        let chunks = self.folder.join("chunks");
        self.segments.finish().complete().map_err(LocalBlockError::io(&chunks))?;
        let (out, _) = self.index.finish_with(self.spilled).map_err(|source| write_error(&self.folder, source))?;
        let synced = out.into_inner().map_err(io::IntoInnerError::into_error).and_then(|file| file.sync_all());
        synced.map_err(LocalBlockError::io(&self.folder.join("index")))?;
        let path = self.folder.join("tombstones");
        std::fs::write(&path, Tombstones::default().encode()).map_err(LocalBlockError::io(&path))?;
        Ok(self.summary)
    }
}

fn write_error(folder: &Path, source: IndexWriteError) -> LocalBlockError {
    LocalBlockError::Write { path: folder.join("index"), source }
}

/// Segments as files in a folder.
#[derive(Debug)]
struct Files {
    folder: PathBuf,
    current: Option<BufWriter<File>>,
}

impl Files {
    /// Flushes the current file and syncs it to disk.
    fn complete(&mut self) -> io::Result<()> {
        match self.current.take() {
            Some(current) => current.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all(),
            None => Ok(()),
        }
    }
}

impl SegmentSink for Files {
    fn begin(&mut self, segment: u32) -> io::Result<()> {
        self.complete()?;
        let file = File::create(self.folder.join(segment::file_name(segment)))?;
        self.current = Some(BufWriter::with_capacity(BUFFER, file));
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.current {
            Some(current) => current.write_all(bytes),
            None => Err(io::Error::other("no segment has been started")),
        }
    }
}
