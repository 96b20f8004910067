//! Reads a block in a local folder.

use crate::{BlockMeta, BlockSummary, LocalBlockError, LocalBlockWriter, postings};
use bytes::Bytes;
use farview_mapped::Mapped;
use farview_model::{ExternalLabels, Labels, Matcher, TimeRange};
use farview_series::AggrChunk;
use farview_series::numbered::{Batch, IndexLabels};
use farview_tsdb::index::{
    ChunkMeta, INDEX_HEAD_LEN, IndexVersion, PostingsOffsets, SeriesEntry, SeriesRef, Symbols, TOC_LEN, Toc, series,
};
use farview_tsdb::segment::{self, SEGMENT_HEAD_LEN, SegmentChunk};
use farview_tsdb::{ChunkError, Tombstones};
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Number of bytes that are first read for a series in the index. Longer series need a second read.
const SERIES_GUESS: u64 = 4 << 10;
/// Chunks of a series that start within this many bytes are read together.
const READ_AT_ONCE: u64 = 1 << 20;
/// Assumed size of the last chunk of a read, in bytes. Longer chunks need a second read.
const CHUNK_GUESS: u64 = 4 << 10;
/// Number of series after which a rewrite frees the texts of their labels.
const SERIES_PER_READER: usize = 1_024;

/// A file for positioned reads.
#[derive(Debug)]
struct PositionedFile {
    content: Content,
    path: PathBuf,
    len: u64,
}

#[derive(Debug)]
enum Content {
    Read(File),
    Mapped(Bytes),
}

impl PositionedFile {
    fn open(path: PathBuf) -> Result<Self, LocalBlockError> {
        let open = || -> io::Result<(File, u64)> {
            let file = File::open(&path)?;
            let len = file.metadata()?.len();
            Ok((file, len))
        };
        let (file, len) = open().map_err(LocalBlockError::io(&path))?;
        Ok(Self { content: Content::Read(file), path, len })
    }

    fn map(path: PathBuf) -> Result<Self, LocalBlockError> {
        let bytes = Mapped::open(&path).map_err(LocalBlockError::io(&path))?.bytes();
        Ok(Self { len: bytes.len() as u64, content: Content::Mapped(bytes), path })
    }

    /// Reads the part of the range that is in the file.
    fn read(&self, range: Range<u64>) -> Result<Bytes, LocalBlockError> {
        let start = range.start.min(self.len);
        let end = range.end.clamp(start, self.len);
        match &self.content {
            Content::Mapped(bytes) => Ok(bytes.slice(start as usize..end as usize)),
            Content::Read(file) => {
                let mut bytes = vec![0; (end - start) as usize];
                file.read_exact_at(&mut bytes, start).map_err(LocalBlockError::io(&self.path))?;
                Ok(bytes.into())
            }
        }
    }
}

/// Opens or maps a file.
type Open = fn(PathBuf) -> Result<PositionedFile, LocalBlockError>;

/// Read-ahead buffer. Consecutive series are stored next to each other, in the index and in the segments, so that a read can fetch more
/// than was requested. The more reads are sequential, the larger they become.
#[derive(Debug, Default)]
pub struct ReadAhead {
    /// Identifies the file by a number that the caller chooses.
    file: u32,
    start: u64,
    bytes: Bytes,
    /// Size of the last read-ahead, in bytes.
    size: u64,
}

/// Minimum and maximum size of a read-ahead, in bytes.
const MIN_READ_AHEAD: u64 = 16 << 10;
const MAX_READ_AHEAD: u64 = 256 << 10;

impl ReadAhead {
    /// Reads the part of the range that is in the file.
    fn read(&mut self, source: &PositionedFile, file: u32, range: Range<u64>) -> Result<Bytes, LocalBlockError> {
        let end = self.start + self.bytes.len() as u64;
        let here = file == self.file && (self.start..=end).contains(&range.start);
        if !here || range.end.min(source.len) > end {
            self.size = if here { (2 * self.size).clamp(MIN_READ_AHEAD, MAX_READ_AHEAD) } else { 0 };
            self.bytes = source.read(range.start..range.end.max(range.start + self.size))?;
            (self.file, self.start) = (file, range.start);
        }
        let from = (range.start - self.start) as usize;
        let to = ((range.end - self.start) as usize).min(self.bytes.len());
        Ok(self.bytes.slice(from.min(to)..to))
    }
}

/// A series of a block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalSeries {
    /// Its labels, including the external labels of the block.
    pub labels: Labels,
    /// Its reference in the index.
    pub reference: SeriesRef,
    /// Its chunks that overlap the requested range, ordered by `mint`.
    pub chunks: Vec<ChunkMeta>,
}

/// A block in a local folder. Of the index, only the symbols and the postings offset table are held in memory.
#[derive(Debug)]
pub struct LocalBlock {
    folder: PathBuf,
    meta: BlockMeta,
    external_labels: ExternalLabels,
    version: IndexVersion,
    index: PositionedFile,
    symbols: Symbols,
    postings: PostingsOffsets,
    segments: Vec<PositionedFile>,
    tombstones: Tombstones,
}

impl LocalBlock {
    /// Opens the block in `folder` and validates the parts of its index that are held in memory.
    ///
    /// # Errors
    /// [`LocalBlockError`] if a file is missing or not valid.
    pub fn open(folder: &Path) -> Result<Self, LocalBlockError> {
        Self::open_with(folder, BlockMeta::read(folder)?, PositionedFile::open)
    }

    /// Opens a block in the data folder of Prometheus, which never modifies index and segments. They are mapped, so that they need
    /// little memory and stay readable after Prometheus has deleted them. Like Prometheus, this ignores external labels in `meta.json`.
    ///
    /// # Errors
    /// [`LocalBlockError`] if a file is missing or not valid.
    pub fn open_of_prometheus(folder: &Path) -> Result<Self, LocalBlockError> {
        Self::open_with(folder, BlockMeta { thanos: None, ..BlockMeta::read(folder)? }, PositionedFile::map)
    }

    fn open_with(folder: &Path, meta: BlockMeta, open: Open) -> Result<Self, LocalBlockError> {
        let external_labels = meta.external_labels();
        let index = open(folder.join("index"))?;
        let format = || LocalBlockError::format(&index.path);
        let version = IndexVersion::decode(&index.read(0..INDEX_HEAD_LEN as u64)?).map_err(format())?;
        let tail = index.len.saturating_sub(TOC_LEN as u64);
        let toc = Toc::decode(&index.read(tail..index.len)?).map_err(|error| format()(error.at_base(tail)))?;
        let symbols = Symbols::decode(index.read(toc.symbols_range())?, version)
            .map_err(|error| format()(error.at_base(toc.symbols)))?;
        let postings = PostingsOffsets::decode(index.read(toc.postings_table_range(index.len))?, toc.postings_end())
            .map_err(|error| format()(error.at_base(toc.postings_table)))?;
        let segments = open_segments(&folder.join("chunks"), open)?;
        let tombstones = read_tombstones(&folder.join("tombstones"))?;
        Ok(Self {
            folder: folder.to_owned(),
            meta,
            external_labels,
            version,
            index,
            symbols,
            postings,
            segments,
            tombstones,
        })
    }

    /// Returns the folder.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the metadata of the block.
    pub fn meta(&self) -> &BlockMeta {
        &self.meta
    }

    /// Returns the postings offset table, which lists the label names and values of the block without its external labels.
    pub fn postings(&self) -> &PostingsOffsets {
        &self.postings
    }

    fn posting_list(&self, range: Range<u64>) -> Result<Vec<SeriesRef>, LocalBlockError> {
        let bytes = self.index.read(range.clone())?;
        let list = farview_tsdb::index::postings::decode(&bytes);
        Ok(list.map_err(|error| LocalBlockError::format(&self.index.path)(error.at_base(range.start)))?.to_vec())
    }

    /// Returns the series that match all matchers and have a chunk that overlaps `range`, in the order of the index: sorted by labels
    /// without the external labels. Matchers apply to the external labels as well.
    /// # Errors
    /// [`LocalBlockError`] if the index cannot be read or is corrupt, or if more than `max_series` series match.
    pub fn series(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        max_series: usize,
    ) -> Result<Vec<LocalSeries>, LocalBlockError> {
        self.series_at(&self.matching(matchers)?, range, max_series)
    }

    /// Returns the references of the series that match all matchers, in the order of the index.
    ///
    /// # Errors
    /// [`LocalBlockError`] if the index cannot be read or is corrupt.
    pub fn matching(&self, matchers: &[Matcher]) -> Result<Vec<SeriesRef>, LocalBlockError> {
        let Some(own) = self.external_labels.strip(matchers) else { return Ok(vec![]) };
        postings::matching(&self.postings, &own, |range| self.posting_list(range))
    }

    /// Like [`LocalBlock::series`], for references from [`LocalBlock::matching`].
    ///
    /// # Errors
    /// As for [`LocalBlock::series`].
    pub fn series_at(
        &self,
        found: &[SeriesRef],
        range: TimeRange,
        max_series: usize,
    ) -> Result<Vec<LocalSeries>, LocalBlockError> {
        let mut out = Vec::with_capacity(found.len().min(max_series));
        let mut entry = SeriesEntry::default();
        let mut ahead = ReadAhead::default();
        let mut reader = IndexLabels::new(&self.symbols, self.external_labels.labels(), 0);
        for &reference in found {
            self.read_series(reference, range, &mut entry, &mut ahead)?;
            if entry.chunks.is_empty() {
                continue;
            }
            if out.len() == max_series {
                return Err(LocalBlockError::TooManySeries { limit: max_series });
            }
            reader.read(&entry).map_err(LocalBlockError::format(&self.index.path))?;
            out.push(LocalSeries { labels: reader.labels(), reference, chunks: entry.chunks.clone() });
        }
        Ok(out)
    }

    /// Like [`LocalBlock::series_at`], with the labels as numbers and with the chunks.
    ///
    /// # Errors
    /// [`LocalBlockError`] if a file cannot be read or is corrupt.
    pub fn batch(&self, found: &[SeriesRef], range: TimeRange) -> Result<Batch, LocalBlockError> {
        let mut entry = SeriesEntry::default();
        let mut index = ReadAhead::default();
        let mut segments = ReadAhead::default();
        let mut reader = IndexLabels::new(&self.symbols, self.external_labels.labels(), found.len());
        let mut counts = Vec::with_capacity(found.len());
        let mut chunks = Vec::new();
        for &reference in found {
            let before = chunks.len();
            self.read_series(reference, range, &mut entry, &mut index)?;
            self.read_chunks(reference, &entry.chunks, &mut segments, None, &mut chunks)?;
            if chunks.len() > before {
                reader.read(&entry).map_err(LocalBlockError::format(&self.index.path))?;
                reader.keep();
                counts.push(chunks.len() - before);
            }
        }
        Ok(Batch { sets: Arc::new(reader.finish()), first: 0, counts, chunks })
    }

    /// Writes index and segments of the same series to the folder `into`. `change` converts each chunk into any number of chunks. Deleted
    /// samples are left out. Only one series is held in memory at a time.
    ///
    /// # Errors
    /// [`LocalBlockError`] if reading, writing or `change` fails.
    pub fn rewrite(
        &self,
        into: &Path,
        mut change: impl FnMut(AggrChunk) -> Result<Vec<AggrChunk>, ChunkError>,
    ) -> Result<BlockSummary, LocalBlockError> {
        let mut writer = LocalBlockWriter::create(into, self.symbols.iter())?;
        let mut entry = SeriesEntry::default();
        let mut index = ReadAhead::default();
        let mut segments = ReadAhead::default();
        let new_reader = || IndexLabels::new(&self.symbols, &Labels::empty(), 0);
        let mut reader = new_reader();
        for (reference, count) in self.matching(&[])?.into_iter().zip(1..) {
            if count % SERIES_PER_READER == 0 {
                reader = new_reader();
            }
            self.read_series(reference, TimeRange::ALL, &mut entry, &mut index)?;
            reader.read(&entry).map_err(LocalBlockError::format(&self.index.path))?;
            let series = LocalSeries { labels: reader.labels(), reference, chunks: std::mem::take(&mut entry.chunks) };
            let mut chunks = Vec::with_capacity(series.chunks.len());
            self.chunks_ahead(&series, &mut segments, None, &mut chunks)?;
            let mut changed = Vec::with_capacity(chunks.len());
            for chunk in chunks {
                let range = chunk.range();
                let wrong = |source| LocalBlockError::Samples { labels: series.labels.clone(), range, source };
                changed.extend(change(chunk).map_err(wrong)?);
            }
            if !changed.is_empty() {
                writer.add_series(&series.labels, &changed)?;
            }
        }
        writer.finish()
    }

    fn read_series(
        &self,
        reference: SeriesRef,
        range: TimeRange,
        entry: &mut SeriesEntry,
        ahead: &mut ReadAhead,
    ) -> Result<(), LocalBlockError> {
        let start = reference.offset(self.version);
        let format = |error: farview_tsdb::FormatError| LocalBlockError::format(&self.index.path)(error.at_base(start));
        let mut bytes = ahead.read(&self.index, 0, start..start + SERIES_GUESS)?;
        let len = series::encoded_len(&bytes).map_err(format)?;
        if len > bytes.len() as u64 {
            bytes = self.index.read(start..start.saturating_add(len))?;
        }
        series::decode(&bytes, range, entry).map(drop).map_err(format)
    }

    /// Reads the chunks of a series, without deleted samples.
    ///
    /// # Errors
    /// [`LocalBlockError`] if a segment cannot be read or is corrupt.
    pub fn chunks(&self, series: &LocalSeries) -> Result<Vec<AggrChunk>, LocalBlockError> {
        let mut out = Vec::with_capacity(series.chunks.len());
        self.chunks_ahead(series, &mut ReadAhead::default(), None, &mut out)?;
        Ok(out)
    }

    /// Like [`LocalBlock::chunks`], for series that are read in the order of the index. Appends the chunks to `out`. Chunks with an
    /// unknown encoding are skipped and the encoding is added to `unknown`; if that is `None`, they are an error.
    ///
    /// # Errors
    /// [`LocalBlockError`] if a segment cannot be read or is corrupt.
    pub fn chunks_ahead(
        &self,
        series: &LocalSeries,
        ahead: &mut ReadAhead,
        unknown: Option<&mut BTreeSet<u8>>,
        out: &mut Vec<AggrChunk>,
    ) -> Result<(), LocalBlockError> {
        self.read_chunks(series.reference, &series.chunks, ahead, unknown, out)
    }

    fn read_chunks(
        &self,
        series: SeriesRef,
        mut rest: &[ChunkMeta],
        ahead: &mut ReadAhead,
        mut unknown: Option<&mut BTreeSet<u8>>,
        out: &mut Vec<AggrChunk>,
    ) -> Result<(), LocalBlockError> {
        let deleted = self.tombstones.of(series);
        while let Some(first) = rest.first() {
            // Chunks that start shortly after this one, in the same segment, are part of the same read.
            let start = first.reference.0;
            let together = |meta: &&ChunkMeta| {
                meta.reference.segment() == first.reference.segment()
                    && (start..start.saturating_add(READ_AT_ONCE)).contains(&meta.reference.0)
            };
            let count = rest.iter().take_while(together).count();
            let (now, later) = rest.split_at(count);
            rest = later;
            let end = now.iter().map(|meta| meta.reference.0).max().unwrap_or(start).saturating_add(CHUNK_GUESS);
            let segment = self.segment(first)?;
            let offset = u64::from(first.reference.offset());
            let bytes = ahead.read(segment, first.reference.segment(), offset..offset + end - start)?;
            for meta in now {
                let stored = read_chunk(segment, meta, (meta.reference.0 - start) as usize, &bytes)?;
                let opened = match (stored.into_opened(), &mut unknown) {
                    (Err(ChunkError::UnknownEncoding(number)), Some(unknown)) => {
                        unknown.insert(number);
                        continue;
                    }
                    (opened, _) => opened.map_err(|source| chunk_error(segment, meta, source))?,
                };
                let chunk = AggrChunk { mint: meta.mint, maxt: meta.maxt, data: opened.into(), source: None };
                match deleted {
                    [] => out.push(chunk),
                    _ => out.extend(chunk.without(deleted).map_err(|source| chunk_error(segment, meta, source))?),
                }
            }
        }
        Ok(())
    }

    fn segment(&self, meta: &ChunkMeta) -> Result<&PositionedFile, LocalBlockError> {
        let number = meta.reference.segment();
        self.segments.get(number as usize).ok_or_else(|| {
            let path = self.folder.join("chunks").join(segment::file_name(number));
            LocalBlockError::Io { path, source: io::ErrorKind::NotFound.into() }
        })
    }
}

fn open_segments(folder: &Path, open: Open) -> Result<Vec<PositionedFile>, LocalBlockError> {
    let mut segments = Vec::new();
    loop {
        let path = folder.join(segment::file_name(segments.len() as u32));
        if !path.exists() {
            return Ok(segments);
        }
        let segment = open(path)?;
        let head = segment.read(0..SEGMENT_HEAD_LEN as u64)?;
        segment::check_head(&head).map_err(LocalBlockError::format(&segment.path))?;
        segments.push(segment);
    }
}

fn read_tombstones(path: &Path) -> Result<Tombstones, LocalBlockError> {
    match std::fs::read(path) {
        Ok(file) => Tombstones::decode(&file).map_err(LocalBlockError::format(path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Tombstones::default()),
        Err(error) => Err(LocalBlockError::io(path)(error)),
    }
}

/// Reads the chunk at position `at` of `bytes`, or from the file if `bytes` does not contain all of it.
fn read_chunk(
    segment: &PositionedFile,
    meta: &ChunkMeta,
    at: usize,
    bytes: &Bytes,
) -> Result<SegmentChunk, LocalBlockError> {
    let offset = u64::from(meta.reference.offset());
    let based =
        |error: farview_tsdb::FormatError, base: u64| LocalBlockError::format(&segment.path)(error.at_base(base));
    match segment::read(bytes, at) {
        Err(error) if error.is_truncated() => {
            let head = segment.read(offset..offset + 5)?;
            let len = segment::encoded_len(&head).map_err(|error| based(error, offset))?;
            segment::read(&segment.read(offset..offset + len as u64)?, 0).map_err(|error| based(error, offset))
        }
        found => found.map_err(|error| based(error, offset - at as u64)),
    }
}

fn chunk_error(segment: &PositionedFile, meta: &ChunkMeta, source: ChunkError) -> LocalBlockError {
    LocalBlockError::Chunk { path: segment.path.clone(), offset: meta.reference.offset(), source }
}
