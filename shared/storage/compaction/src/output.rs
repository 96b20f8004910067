//! Writes a block and uploads its files at the same time.

use crate::estimate::Budget;
use crate::input::InputChunk;
use crate::spool::{Spool, temporary_file};
use crate::{CompactionError, Progress, Written};
use bytes::Bytes;
use farview_block::{BlockFile, BlockId, IndexStats, MetricSet, Stats};
use farview_model::{METRIC_NAME, TimeRange};
use farview_objstore::{Bucket, BucketError, ObjectWriter};
use farview_tsdb::Encoding;
use farview_tsdb::index::{ChunkMeta, IndexWriter, SeriesRef, SymbolTable, series::SERIES_ALIGN};
use farview_tsdb::segment::{self, MAX_SEGMENT_LEN, SegmentChunk, SegmentSink, SegmentWriter};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Seek, Write};
use std::path::{Path, PathBuf};
use tokio::sync::mpsc;

/// Size of the buffers that are passed to the uploads, in bytes.
const PIECE: usize = 1 << 20;
/// Maximum number of buffers that wait for an upload.
const WAITING: usize = 4;
/// Size of the read buffer for each file with postings lists, in bytes.
const RUN_BUFFER: usize = 64 << 10;

/// A message to an upload.
#[derive(Debug)]
enum Message {
    /// Finish the current file, if any, and start this one.
    Begin(String),
    Append(Bytes),
    /// Finish the current file. If the channel is closed without this message, the job has failed.
    End,
}

/// Uploads the files that are sent through a channel, one after the other.
#[derive(Debug)]
pub(crate) struct Upload(mpsc::Receiver<Message>);

impl Upload {
    /// Uploads all files and returns them. If the job fails, the upload of the current file is aborted.
    pub(crate) async fn run(
        mut self,
        bucket: &Bucket,
        id: BlockId,
        part_size: u64,
        progress: &Progress,
    ) -> Result<Vec<BlockFile>, BucketError> {
        let mut files = Vec::new();
        let mut open: Option<(String, ObjectWriter)> = None;
        while let Some(message) = self.0.recv().await {
            if let Message::Append(bytes) = message {
                if let Some((path, writer)) = &mut open {
                    writer.write(bytes).await?;
                    progress.uploading(path, writer.upload_id());
                }
                continue;
            }
            if let Some((rel_path, writer)) = open.take() {
                let size_bytes = writer.finish().await?;
                progress.uploading(&rel_path, None);
                files.push(BlockFile { rel_path, size_bytes, hash: None });
            }
            if let Message::Begin(path) = message {
                let writer = bucket.writer(&format!("{id}/{path}"), part_size)?;
                open = Some((path, writer));
            }
        }
        Ok(files)
    }
}

/// Sends data to an [`Upload`].
#[derive(Debug)]
struct Pipe {
    sender: mpsc::Sender<Message>,
    buffer: Vec<u8>,
}

impl Pipe {
    fn new() -> (Self, Upload) {
        let (sender, receiver) = mpsc::channel(WAITING);
        (Self { sender, buffer: Vec::new() }, Upload(receiver))
    }

    fn send(&self, message: Message) -> io::Result<()> {
        self.sender.blocking_send(message).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn end(mut self) -> io::Result<()> {
        self.flush()?;
        self.send(Message::End)
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.capacity() == 0 {
            self.buffer.reserve_exact(PIECE);
        }
        let len = bytes.len().min(PIECE - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..len]);
        if self.buffer.len() == PIECE {
            self.flush()?;
        }
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let piece = std::mem::take(&mut self.buffer);
        self.send(Message::Append(piece.into()))
    }
}

impl SegmentSink for Pipe {
    fn begin(&mut self, segment: u32) -> io::Result<()> {
        self.flush()?;
        self.send(Message::Begin(format!("chunks/{}", segment::file_name(segment))))
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)
    }
}

/// Writes a block, one series after the other.
#[derive(Debug)]
pub(crate) struct BlockWriter {
    index: IndexWriter<Pipe, Spool>,
    segments: SegmentWriter<Pipe>,
    spill: Spill,
    samples: Counts,
    series: u64,
    chunks: u64,
    range: TimeRange,
    last_series: Option<SeriesRef>,
    sizes: IndexStats,
    /// See [`Written::two_servers`].
    two_servers: MetricSet,
}

/// Temporary files with postings lists.
#[derive(Debug)]
struct Spill {
    folder: PathBuf,
    /// Maximum size of the postings lists in memory, in bytes.
    limit: u64,
    runs: Vec<File>,
}

/// Number of samples by type.
#[derive(Debug, Default)]
struct Counts {
    floats: u64,
    histograms: u64,
    /// Samples of downsampled data.
    windows: u64,
}

/// A writer before the symbols are known.
#[derive(Debug)]
pub(crate) struct Unstarted {
    index: Pipe,
    segments: Pipe,
}

impl Unstarted {
    /// Returns the writer and the uploads of the index and the segments.
    pub(crate) fn new() -> (Self, [Upload; 2]) {
        let (index, index_upload) = Pipe::new();
        let (segments, segments_upload) = Pipe::new();
        (Self { index, segments }, [index_upload, segments_upload])
    }

    /// Writes the symbols. Data that exceed the budget are moved to temporary files in `folder`.
    pub(crate) fn start(
        self,
        symbols: SymbolTable<Spool>,
        folder: &Path,
        budget: Budget,
    ) -> Result<BlockWriter, CompactionError> {
        self.index.send(Message::Begin("index".to_owned()))?;
        Ok(BlockWriter {
            index: IndexWriter::with_scratch(self.index, symbols, || Spool::new(folder, budget.spool))?,
            segments: SegmentWriter::new(self.segments, MAX_SEGMENT_LEN),
            spill: Spill { folder: folder.to_owned(), limit: budget.postings, runs: Vec::new() },
            samples: Counts::default(),
            series: 0,
            chunks: 0,
            range: TimeRange::new(i64::MAX, i64::MIN),
            last_series: None,
            sizes: IndexStats::default(),
            two_servers: MetricSet::default(),
        })
    }
}

impl BlockWriter {
    /// Adds a series with its chunks, which must be sorted and must not overlap. A series without chunks is omitted.
    pub(crate) fn add(&mut self, labels: &[(u32, u32)], chunks: &[InputChunk]) -> Result<(), CompactionError> {
        let (Some(first), Some(last)) = (chunks.first(), chunks.last()) else { return Ok(()) };
        self.range = TimeRange::new(self.range.mint.min(first.mint), self.range.maxt.max(last.maxt));
        let places = self.segments.write(chunks.iter().map(|piece| &piece.chunk))?;
        let metas: Vec<ChunkMeta> = chunks
            .iter()
            .zip(places)
            .map(|(chunk, reference)| ChunkMeta { mint: chunk.mint, maxt: chunk.maxt, reference })
            .collect();
        let reference = self.index.add_numbered(labels, &metas)?;
        if let Some(last) = self.last_series.replace(reference) {
            self.note_series(u64::from(reference.0 - last.0) * SERIES_ALIGN);
        }
        self.series += 1;
        self.chunks += chunks.len() as u64;
        for piece in chunks {
            self.samples.add(&piece.chunk);
            self.sizes.chunk_max_size = self.sizes.chunk_max_size.max(piece.chunk.stored().len() as u64);
        }
        if self.index.postings_size() > self.spill.limit {
            let spill = &mut self.spill;
            let index = &mut self.index;
            spill.write(|file| index.spill(file))?;
        }
        Ok(())
    }

    /// Records that the series with these labels may have the samples of two servers.
    pub(crate) fn note_two_servers(&mut self, labels: &[(u32, u32)]) -> Result<(), CompactionError> {
        let symbols = self.index.symbols();
        for (name, value) in labels {
            if symbols.get(*name)? == METRIC_NAME {
                self.two_servers.extend([symbols.get(*value)?]);
                break;
            }
        }
        Ok(())
    }

    fn note_series(&mut self, size: u64) {
        self.sizes.series_max_size = self.sizes.series_max_size.max(size);
    }

    /// Completes the index and the segments.
    pub(crate) fn finish(mut self) -> Result<Written, CompactionError> {
        self.segments.finish().end()?;
        let runs = self.spill.runs.iter().map(|file| BufReader::with_capacity(RUN_BUFFER, file)).collect();
        let (index, summary) = self.index.finish_with(runs)?;
        index.end()?;
        if let Some(last) = self.last_series {
            let size = summary.toc.series_range().end.saturating_sub(u64::from(last.0) * SERIES_ALIGN);
            self.sizes.series_max_size = self.sizes.series_max_size.max(size.next_multiple_of(SERIES_ALIGN));
        }
        let Counts { floats, histograms, windows } = self.samples;
        let stats = Stats {
            num_samples: floats + histograms + windows,
            num_series: self.series,
            num_chunks: self.chunks,
            num_float_samples: floats,
            num_histogram_samples: histograms,
            ..Stats::default()
        };
        let range = (!self.range.is_empty()).then_some(self.range);
        Ok(Written { stats, range, files: Vec::new(), index_stats: self.sizes, two_servers: self.two_servers })
    }
}

impl Counts {
    fn add(&mut self, chunk: &SegmentChunk) {
        // Chunks with an unknown encoding are copied, but their samples cannot be counted.
        let count = chunk.num_samples().unwrap_or(0) as u64;
        match Encoding::from_byte(chunk.encoding()) {
            None => self.windows += count,
            Some(encoding) if encoding.is_float() => self.floats += count,
            Some(_) => self.histograms += count,
        }
    }
}

impl Spill {
    /// Writes to a new temporary file.
    fn write(&mut self, run: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) -> Result<(), CompactionError> {
        let write = || -> io::Result<File> {
            let mut file = BufWriter::new(temporary_file(&self.folder)?);
            run(&mut file)?;
            let mut file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
            file.rewind()?;
            Ok(file)
        };
        let file = write().map_err(|source| CompactionError::Spill { path: self.folder.clone(), source })?;
        self.runs.push(file);
        Ok(())
    }
}
