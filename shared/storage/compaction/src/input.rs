//! Reads an input block, one series after the other.

use crate::spool::Numbers;
use crate::window::{FileReader, Files};
use crate::{CompactionError, Input, Progress};
use farview_block::BlockId;
use farview_model::Labels;
use farview_model::TimeRange;
use farview_objstore::{Bucket, BucketError};
use farview_series::{AggrChunk, ChunkData};
use farview_tsdb::aggr::AGGR_ENCODING;
use farview_tsdb::index::{ChunkMeta, SeriesEntry, SeriesRef, TOC_LEN, Toc, series};
use farview_tsdb::segment::{self, SEGMENT_HEAD_LEN, SegmentChunk};
use farview_tsdb::{ChunkError, FormatError, Tombstones};
use std::sync::Arc;
use tokio::task::JoinSet;

/// Maximum size of `tombstones` in bytes.
const MAX_TOMBSTONES: u64 = 64 << 20;

/// An input block whose table of contents and tombstones have been read.
#[derive(Debug)]
pub(crate) struct Opened {
    files: Files,
    toc: Toc,
    replica: usize,
    external: Labels,
    is_of_thanos_receiver: bool,
    resolution: i64,
    range: TimeRange,
    tombstones: Tombstones,
}

impl Opened {
    /// Reads the table of contents of the index and the tombstones.
    pub(crate) async fn open(bucket: Bucket, input: Input, progress: Arc<Progress>) -> Result<Self, CompactionError> {
        let block = input.meta.ulid;
        let unreadable = |source: BucketError| CompactionError::Read { block, source };
        let sizes = sizes(&bucket, &input).await.map_err(unreadable)?;
        let files = Files { bucket, block, sizes: sizes.into(), progress };
        let len = files.sizes[0];
        let tail = len.saturating_sub(TOC_LEN as u64);
        let key = format!("{block}/tombstones");
        let (toc, tombstones) = tokio::join!(files.read(0, tail..len), files.bucket.get(&key, MAX_TOMBSTONES));
        let toc = Toc::decode(&toc?).map_err(|error| files.corrupt(0, error.at_base(tail)))?;
        if toc.postings_table > len {
            return Err(files.corrupt(0, "it is shorter than its table of contents says"));
        }
        let tombstones = match tombstones {
            Ok(file) => Tombstones::decode(&file).map_err(|error| CompactionError::Corrupt {
                block,
                file: "tombstones".to_owned(),
                reason: error.to_string(),
            })?,
            Err(error) if error.is_not_found() => Tombstones::default(),
            Err(error) => return Err(unreadable(error)),
        };
        let external = input.meta.external_labels().labels().clone();
        let is_of_thanos_receiver = farview_block::inventory::provenance::is_of_thanos_receiver(&input.meta);
        let resolution = input.meta.resolution();
        let range = input.meta.range();
        Ok(Self { files, toc, replica: input.replica, external, is_of_thanos_receiver, resolution, range, tombstones })
    }

    /// Starts reading symbols, series and chunks. Chunks are read in windows of `window` bytes.
    pub(crate) fn start(&self, window: u64, tasks: &mut JoinSet<()>) -> BlockReader {
        // Without series, the next section starts at the same offset.
        let next =
            [self.toc.label_indices, self.toc.postings].into_iter().filter(|next| *next >= self.toc.series).min();
        let series = self.toc.series..next.unwrap_or(self.toc.series);
        let ranges = vec![(0, 0..series.end)];
        let index = FileReader::new(self.files.clone(), ranges, window / 4, tasks);
        let segments = (1..self.files.sizes.len()).map(|file| (file as u32, 0..self.files.sizes[file])).collect();
        BlockReader {
            block: self.files.block,
            replica: self.replica,
            external: self.external.clone(),
            is_of_thanos_receiver: self.is_of_thanos_receiver,
            resolution: self.resolution,
            range: self.range,
            index,
            at: series.start,
            end: series.end,
            chunks: FileReader::new(self.files.clone(), segments, window, tasks),
            symbols_at: self.toc.symbols,
            symbols: Numbers::Memory(Vec::new()),
            tombstones: self.tombstones.clone(),
            entry: SeriesEntry::default(),
            reference: SeriesRef(0),
            labels: Vec::new(),
            last: Vec::new(),
            is_done: false,
        }
    }
}

/// Returns the sizes of the index and the segments. They come from `meta.json`, or from a listing of the block if `meta.json` lacks them.
async fn sizes(bucket: &Bucket, input: &Input) -> Result<Vec<u64>, BucketError> {
    let files = input.meta.thanos.as_ref().map(|thanos| thanos.files.as_slice()).unwrap_or_default();
    let mut known: Vec<(String, u64)> =
        files.iter().map(|file| (file.rel_path.clone(), file.size_bytes)).filter(|(_, size)| *size > 0).collect();
    if !known.iter().any(|(path, _)| path == "index") {
        let folder = input.meta.ulid.to_string();
        let objects = bucket.list(&folder).await?;
        known = objects
            .into_iter()
            .filter_map(|object| Some((object.key.get(folder.len() + 1..)?.to_owned(), object.size)))
            .collect();
    }
    let size = |file: u32| known.iter().find(|(path, _)| *path == Files::name(file)).map(|(_, size)| *size);
    // A block without an index was deleted.
    let index = size(0).ok_or_else(|| BucketError::NotFound {
        bucket: bucket.name().to_owned(),
        key: format!("{}/index", input.meta.ulid),
    })?;
    Ok([index].into_iter().chain((1..).map_while(size)).collect())
}

/// A chunk of an input.
#[derive(Debug, Clone)]
pub(crate) struct InputChunk {
    pub(crate) mint: i64,
    pub(crate) maxt: i64,
    pub(crate) chunk: SegmentChunk,
    /// Index of the input.
    pub(crate) input: usize,
}

impl InputChunk {
    /// Converts the chunk, so that it can be decoded.
    pub(crate) fn open(&self) -> Result<AggrChunk, ChunkError> {
        let data = ChunkData::from(self.chunk.open()?);
        Ok(AggrChunk { mint: self.mint, maxt: self.maxt, data, source: None })
    }

    pub(crate) fn new(chunk: AggrChunk, input: usize) -> Self {
        Self { mint: chunk.mint, maxt: chunk.maxt, chunk: chunk.data.to_stored(), input }
    }

    pub(crate) fn is_downsampled(&self) -> bool {
        self.chunk.encoding() == AGGR_ENCODING
    }
}

/// Reads the series of a block in the order of the index.
#[derive(Debug)]
pub(crate) struct BlockReader {
    pub(crate) block: BlockId,
    pub(crate) replica: usize,
    /// Its external labels.
    pub(crate) external: Labels,
    pub(crate) is_of_thanos_receiver: bool,
    /// Resolution of the block, in ms.
    pub(crate) resolution: i64,
    pub(crate) range: TimeRange,
    pub(crate) index: FileReader,
    /// Offset of the symbols.
    pub(crate) symbols_at: u64,
    /// Offsets of the next series and of the end of the series section.
    at: u64,
    end: u64,
    chunks: FileReader,
    /// Maps the symbols of the block to those of the result.
    pub(crate) symbols: Numbers,
    tombstones: Tombstones,
    entry: SeriesEntry,
    reference: SeriesRef,
    /// Labels of the current series, as symbols of the result.
    pub(crate) labels: Vec<(u32, u32)>,
    last: Vec<(u32, u32)>,
    /// Whether all series have been read.
    pub(crate) is_done: bool,
}

impl BlockReader {
    /// Reads the next series.
    pub(crate) fn advance(&mut self) -> Result<(), CompactionError> {
        let is_first = self.reference == SeriesRef(0);
        self.at = self.at.next_multiple_of(series::SERIES_ALIGN);
        if self.at >= self.end {
            self.is_done = true;
            return Ok(());
        }
        let bytes = self.index.item(0, self.at, series_len)?;
        let files = &self.index.files;
        if bytes[..] == [0] {
            // Padding is shorter than any series.
            self.is_done = self.end - self.at < series::SERIES_ALIGN;
            let reason = || files.corrupt(0, format!("the series at byte {} is empty", self.at));
            return if self.is_done { Ok(()) } else { Err(reason()) };
        }
        let len = series::decode(&bytes, TimeRange::ALL, &mut self.entry)
            .map_err(|error| files.corrupt(0, error.at_base(self.at)))?;
        std::mem::swap(&mut self.last, &mut self.labels);
        self.labels.clear();
        for (name, value) in self.entry.labels.iter() {
            match (self.symbols.get(name)?, self.symbols.get(value)?) {
                (Some(name), Some(value)) => self.labels.push((name, value)),
                _ => return Err(files.corrupt(0, format!("the series at byte {} has an unknown symbol", self.at))),
            }
        }
        let rises = |labels: &[(u32, u32)]| labels.is_sorted_by(|a, b| a.0 < b.0);
        if !rises(&self.labels) || !is_first && self.last >= self.labels {
            let reason = format!("the series at byte {} is not in the order of its labels", self.at);
            return Err(files.corrupt(0, reason));
        }
        // References are places in units of 16 bytes.
        let reference = u32::try_from(self.at / series::SERIES_ALIGN);
        self.reference = SeriesRef(reference.map_err(|_| files.corrupt(0, "it is larger than references can say"))?);
        self.at += len as u64;
        Ok(())
    }

    /// Returns the time ranges of the chunks of the current series.
    pub(crate) fn chunk_ranges(&self) -> impl Iterator<Item = TimeRange> {
        self.entry.chunks.iter().map(|meta| TimeRange::new(meta.mint, meta.maxt))
    }

    /// Leaves out the chunks of the current series that do not overlap `range`.
    pub(crate) fn limit_to(&mut self, range: TimeRange) {
        self.entry.chunks.retain(|meta| range.overlaps(TimeRange::new(meta.mint, meta.maxt)));
    }

    /// Appends the chunks of the current series, without deleted samples.
    pub(crate) fn read_chunks(&mut self, input: usize, out: &mut Vec<InputChunk>) -> Result<(), CompactionError> {
        // Chunks are read in file order, which can differ from the order of time.
        self.entry.chunks.sort_by_key(|meta| meta.reference);
        let deleted = self.tombstones.of(self.reference);
        for ChunkMeta { mint, maxt, reference } in self.entry.chunks.iter().copied() {
            let file = reference.segment().saturating_add(1);
            let at = u64::from(reference.offset());
            if at < SEGMENT_HEAD_LEN as u64 {
                return Err(self.chunks.files.corrupt(file, format!("no chunk can begin at byte {at}")));
            }
            let bytes = self.chunks.item(file, at, segment::encoded_len)?;
            let files = &self.chunks.files;
            let chunk = SegmentChunk::decode(bytes).map_err(|error| files.corrupt(file, error.at_base(at)))?;
            let piece = InputChunk { mint, maxt, chunk, input };
            if !deleted.iter().any(|deleted| deleted.overlaps(TimeRange::new(mint, maxt))) {
                out.push(piece);
                continue;
            }
            let corrupt = |error: ChunkError| files.corrupt(file, format!("at byte {at}: {error}"));
            let left = piece.open().and_then(|chunk| chunk.without(deleted)).map_err(corrupt)?;
            out.extend(left.into_iter().map(|chunk| InputChunk::new(chunk, input)));
        }
        Ok(())
    }
}

/// Returns the length of a series, or 1 for the padding after the last series.
fn series_len(head: &[u8]) -> Result<usize, FormatError> {
    if head.first() == Some(&0) {
        return Ok(1);
    }
    series::encoded_len(head).map(|len| usize::try_from(len).unwrap_or(usize::MAX))
}
