//! Lets the PromQL engine query blocks in local folders.

use farview_localblock::{LocalBlock, LocalBlockError, LocalSeries, ReadAhead};
use farview_model::downsampled::whole_windows;
use farview_model::{Labels, Samples, TimeRange, Warnings};
use farview_promql::{Queryable, SampleSource, Select, SeriesStream, SourceError, SourceSeries};
use farview_series::{AggrChunk, DedupFunc, SeriesReader, Source};
use farview_tsdb::ChunkError;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::iter::Peekable;
use std::sync::Arc;

/// Number of series in a batch.
const BATCH: usize = 256;

/// Settings of [`LocalBlocks`].
#[derive(Debug, Clone)]
pub struct LocalBlocksConfig {
    /// Maximum number of series that a selector may match in all blocks together. During a query, their labels and chunk references take
    /// about 1 KiB of memory each.
    pub max_series: usize,
    /// Labels that distinguish replicas. They are removed and the replicas merged into one series. If empty, nothing is deduplicated.
    pub replica_labels: Vec<String>,
    /// Method of merging replicas.
    pub dedup: DedupFunc,
}

impl Default for LocalBlocksConfig {
    fn default() -> Self {
        Self { max_series: 1_000_000, replica_labels: vec![], dedup: DedupFunc::default() }
    }
}

/// Several blocks that the PromQL engine can query.
#[derive(Debug, Clone)]
pub struct LocalBlocks {
    blocks: Arc<[LocalBlock]>,
    config: LocalBlocksConfig,
    /// Warnings of all queries so far.
    warnings: Arc<Mutex<Warnings>>,
}

impl LocalBlocks {
    /// Combines the blocks.
    ///
    /// # Errors
    /// [`LocalBlockError::Resolutions`] if two blocks with the same external labels overlap in time and have different resolutions.
    pub fn new(blocks: Vec<LocalBlock>, config: LocalBlocksConfig) -> Result<Self, LocalBlockError> {
        for (i, a) in blocks.iter().enumerate() {
            let clashes = |b: &&LocalBlock| {
                let a = a.meta();
                let b = b.meta();
                a.resolution() != b.resolution()
                    && a.external_labels() == b.external_labels()
                    && a.range().overlaps(b.range())
            };
            if let Some(b) = blocks[i + 1..].iter().find(clashes) {
                return Err(LocalBlockError::Resolutions { a: a.folder().to_owned(), b: b.folder().to_owned() });
            }
        }
        Ok(Self { blocks: blocks.into(), config, warnings: Arc::default() })
    }

    /// Returns warnings about data that is missing from the answers so far.
    pub fn warnings(&self) -> Warnings {
        self.warnings.lock().clone()
    }

    /// Returns the time range of the blocks in ms; empty without blocks.
    pub fn range(&self) -> TimeRange {
        self.blocks.iter().map(|block| block.meta().range()).fold(TimeRange::EMPTY, TimeRange::union)
    }

    /// Returns the matching series of all blocks, sorted by labels.
    fn matching(&self, select: &Select) -> Result<Vec<Found>, LocalBlockError> {
        let mut found: Vec<Found> = Vec::new();
        let coarsest = self.blocks.iter().map(|block| block.meta().resolution()).max();
        let range = whole_windows(select.range, coarsest.unwrap_or(0));
        for (number, block) in self.blocks.iter().enumerate() {
            if !block.meta().range().overlaps(range) {
                continue;
            }
            let series = block.series(&select.matchers, range, self.config.max_series - found.len());
            // `block.series` was given only the rest of the limit; the message should name the configured limit.
            let series = series.map_err(|error| match error {
                LocalBlockError::TooManySeries { .. } => {
                    LocalBlockError::TooManySeries { limit: self.config.max_series }
                }
                error => error,
            })?;
            let is_replica = |name: &str| self.config.replica_labels.iter().any(|label| label == name);
            let mut last: Option<Arc<Source>> = None;
            found.extend(series.into_iter().map(|mut series| {
                let replica = series.labels.only(is_replica);
                if !self.config.replica_labels.is_empty() {
                    series.labels = series.labels.without(is_replica);
                }
                let source = match last.take().filter(|last| last.replica == replica) {
                    Some(source) => source,
                    None => Arc::new(Source { replica, resolution: block.meta().resolution(), ..Source::default() }),
                };
                last = Some(Arc::clone(&source));
                Found { block: number, series, source }
            }));
        }
        // The series of each block are usually sorted already, which this sort exploits.
        found.sort_by(|a, b| a.series.labels.cmp(&b.series.labels));
        Ok(found)
    }
}

impl Queryable for LocalBlocks {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        let found = self.matching(select).map_err(source_error)?;
        // Without deduplication, all sources of a series are copies of the same replica.
        let dedup = if self.config.replica_labels.is_empty() { DedupFunc::Fill } else { self.config.dedup };
        Ok(Box::new(Stream {
            blocks: self.blocks.clone(),
            ahead: self.blocks.iter().map(|_| ReadAhead::default()).collect(),
            series: found.into_iter().peekable(),
            left: if select.limit == 0 { usize::MAX } else { select.limit },
            reader: SeriesReader::new(&select.func, dedup),
            labels_only: select.labels_only,
            warnings: Arc::clone(&self.warnings),
        }))
    }
}

fn source_error(error: LocalBlockError) -> SourceError {
    SourceError::new(error.kind(), error.to_string())
}

/// A series of one block.
struct Found {
    /// Position of the block in [`Stream::blocks`].
    block: usize,
    /// Its labels have no replica labels.
    series: LocalSeries,
    source: Arc<Source>,
}

struct Stream {
    blocks: Arc<[LocalBlock]>,
    /// Read-ahead buffer of each block.
    ahead: Vec<ReadAhead>,
    /// Sorted by labels. A series occurs once for each block that contains it.
    series: Peekable<std::vec::IntoIter<Found>>,
    /// Number of series that may still be returned.
    left: usize,
    reader: SeriesReader,
    labels_only: bool,
    warnings: Arc<Mutex<Warnings>>,
}

impl Stream {
    /// Returns the next series with its chunks from all blocks.
    fn series(&mut self) -> Result<Option<(Labels, Vec<AggrChunk>)>, LocalBlockError> {
        let Some(first) = self.series.next().filter(|_| self.left > 0) else { return Ok(None) };
        self.left -= 1;
        let mut chunks = Vec::with_capacity(first.series.chunks.len());
        self.read(&first, &mut chunks)?;
        while let Some(same) = self.series.next_if(|next| next.series.labels == first.series.labels) {
            self.read(&same, &mut chunks)?;
        }
        // Same order as when streams are merged: of chunks with the same start, the shortest comes first. Duplicates are removed.
        chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
        chunks.dedup();
        Ok(Some((first.series.labels, chunks)))
    }

    fn read(&mut self, found: &Found, out: &mut Vec<AggrChunk>) -> Result<(), LocalBlockError> {
        if self.labels_only {
            return Ok(());
        }
        let begin = out.len();
        let block = found.block;
        let from = &self.blocks[block];
        let mut unknown = BTreeSet::new();
        from.chunks_ahead(&found.series, &mut self.ahead[block], Some(&mut unknown), out)?;
        for number in unknown {
            let name = from.folder().file_name().unwrap_or(from.folder().as_os_str()).display();
            let text = format!("block {name}: {}; its samples are missing", ChunkError::UnknownEncoding(number));
            self.warnings.lock().add(text);
        }
        out[begin..].iter_mut().for_each(|chunk| chunk.source = Some(Arc::clone(&found.source)));
        Ok(())
    }
}

impl SeriesStream for Stream {
    fn next(&mut self) -> Result<Option<Vec<SourceSeries>>, SourceError> {
        let mut batch = Vec::with_capacity(BATCH);
        while batch.len() < BATCH
            && let Some((labels, chunks)) = self.series().map_err(source_error)?
        {
            let samples = Box::new(Chunks { chunks, reader: self.reader });
            batch.push(SourceSeries { labels, samples });
        }
        Ok((!batch.is_empty()).then_some(batch))
    }
}

/// The chunks of one series from all blocks.
struct Chunks {
    chunks: Vec<AggrChunk>,
    reader: SeriesReader,
}

impl SampleSource for Chunks {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), SourceError> {
        self.reader.read(&self.chunks, range, out).map_err(|error| SourceError::new(error.kind(), error.to_string()))
    }

    fn size_bytes(&self) -> usize {
        self.chunks.iter().map(AggrChunk::data_len).sum()
    }

    fn is_downsampled(&self) -> bool {
        self.chunks.iter().any(AggrChunk::is_downsampled)
    }
}
