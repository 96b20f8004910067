//! Reads the chunks of series.

use crate::block::Block;
use crate::cache::File;
use crate::error::ReadError;
use crate::pieces::Source;
use crate::ranges;
use crate::read::series::{ChunkLocation, List};
use farview_model::{Aggregate, Budget, Reservation};
use farview_objstore::Purpose;
use farview_series::chunk_series::Aggregated;
use farview_series::{AggrChunk, ChunkData, numbered};
use farview_storeapi::SelectRequest;
use farview_tsdb::ChunkError;
use farview_tsdb::segment::{self, SegmentChunk, StoredChunk};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// Approximate memory of a chunk in addition to its data, in bytes.
const CHUNK_COST: u64 = 128;
/// Maximum size of consecutive chunks that are planned as one range, in bytes.
const MAX_RUN: u64 = 256 << 10;

/// Series with their chunks, and the memory reserved for them.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) series: numbered::Batch,
    /// Size of the requested chunks, in bytes.
    pub(crate) needed: u64,
    /// Number of bytes fetched for them.
    pub(crate) fetched: u64,
    pub(crate) held: Reservation,
    /// Reservation for the list of series that this batch belongs to.
    pub(crate) listed: Option<Arc<Reservation>>,
    /// Unknown encodings. Chunks with them are left out.
    pub(crate) unknown_encodings: BTreeSet<u8>,
    /// Warnings about the whole response.
    pub(crate) messages: Vec<String>,
}

impl Batch {
    /// Creates a batch for which nothing was fetched.
    pub(crate) fn of(series: numbered::Batch, held: Reservation) -> Self {
        Self {
            series,
            needed: 0,
            fetched: 0,
            held,
            listed: None,
            unknown_encodings: BTreeSet::new(),
            messages: Vec::new(),
        }
    }
}

/// Returns the maximum memory that reading the chunks of a series takes, in bytes. This includes gaps between chunks, and the gap after the
/// previously read chunk, whose segment and range are in `last`.
pub(crate) fn cost(chunks: &[ChunkLocation], block: &Block, last: &mut Option<Span>) -> u64 {
    let one = |place: &ChunkLocation| {
        let (segment, range) = span(place, block);
        let before = last.replace((segment, range.clone()));
        CHUNK_COST
            + match before.filter(|before| before.0 == segment && before.1.start <= range.start) {
                // The estimated end of the previous chunk may be far behind the start of this one.
                Some((_, before)) if before.end > range.start => {
                    *last = Some((segment, range.start..range.end.max(before.end)));
                    range.end.saturating_sub(before.end)
                }
                Some((_, before)) => range.end - range.start + ranges::read_over(range.start - before.end),
                None => range.end - range.start,
            }
    };
    chunks.iter().map(one).sum()
}

/// The number of a segment, and a range in it.
pub(crate) type Span = (u32, Range<u64>);

/// Returns the estimated range of a chunk. A longer chunk is read again.
fn span(place: &ChunkLocation, block: &Block) -> Span {
    let start = u64::from(place.meta.reference.offset());
    (place.meta.reference.segment(), start..place.next.map_or(start + block.chunk_len, u64::from))
}

/// Returns the reads that cover chunks, sorted.
fn plan(block: &Block, chunks: &[ChunkLocation]) -> Vec<Span> {
    let mut wanted: Vec<Span> = Vec::new();
    for (segment, range) in chunks.iter().map(|place| span(place, block)) {
        match wanted.last_mut() {
            Some(last) if last.0 == segment && last.1.end == range.start && range.end - last.1.start <= MAX_RUN => {
                last.1.end = range.end;
            }
            _ => wanted.push((segment, range)),
        }
    }
    wanted.sort_by_key(|(segment, range)| (*segment, range.start));
    let mut reads = Vec::new();
    for run in wanted.chunk_by(|a, b| a.0 == b.0) {
        let number = run[0].0;
        let size = block.size(File::Segment(number));
        let ranges: Vec<Range<u64>> = run.iter().map(|(_, range)| range.start.min(size)..range.end.min(size)).collect();
        reads.extend(ranges::join(&ranges).into_iter().map(|part| (number, part.range)));
    }
    reads
}

/// Consecutive series of a list.
#[derive(Debug, Clone)]
pub(crate) struct SeriesSlice {
    pub(crate) list: Arc<List>,
    pub(crate) series: Range<usize>,
    /// The source of all their chunks.
    pub(crate) origin: Option<Arc<farview_series::Source>>,
}

impl SeriesSlice {
    /// Returns the series without chunks.
    pub(crate) fn without_chunks(&self) -> numbered::Batch {
        let sets = Arc::clone(&self.list.sets);
        let counts = vec![0; self.series.len()];
        numbered::Batch { sets, first: self.series.start, counts, chunks: Vec::new() }
    }
}

/// Reads the chunks of series. They stay in the buffers into which they are read. If cached data are corrupt, they are read again from the
/// bucket.
pub(crate) async fn read(
    block: &Block,
    part: &SeriesSlice,
    request: &SelectRequest,
    budget: &Arc<Budget>,
) -> Result<Batch, ReadError> {
    match read_from(block, part, request, budget, Source::CacheFirst).await {
        Err(ReadError::Corrupt { .. }) => read_from(block, part, request, budget, Source::Bucket).await,
        done => done,
    }
}

async fn read_from(
    block: &Block,
    part: &SeriesSlice,
    request: &SelectRequest,
    budget: &Arc<Budget>,
    source: Source,
) -> Result<Batch, ReadError> {
    let all = part.list.chunks(part.series.clone());
    let reads = plan(block, all);
    let count = all.len();
    let fetched: u64 = reads.iter().map(|(_, range)| range.end - range.start).sum();
    // Reserve the memory before fetching anything.
    let held = budget.reserve(fetched + CHUNK_COST * count as u64)?;
    let fetches = reads.into_iter().map(|(number, range)| async move {
        let start = (number, range.start);
        Ok::<_, ReadError>((start, block.read(Purpose::Chunks, File::Segment(number), range, source).await?))
    });
    let mut buffers: Vec<_> = stream::iter(fetches).buffer_unordered(ranges::AT_ONCE).try_collect().await?;
    buffers.sort_by_key(|(start, _)| *start);
    let mut series = part.without_chunks();
    let mut sizes = Vec::with_capacity(count);
    series.chunks.reserve_exact(count);
    let mut unknown_encodings = BTreeSet::new();
    for (index, count) in part.series.clone().zip(&mut series.counts) {
        let first = series.chunks.len();
        let chunks = &mut series.chunks;
        for ChunkLocation { meta, .. } in part.list.chunks(index..index + 1) {
            let number = meta.reference.segment();
            let offset = u64::from(meta.reference.offset());
            let key = || block.key(File::Segment(number));
            // The first read of a segment begins with its first chunk.
            let ((_, start), bytes) = &buffers[buffers.partition_point(|(start, _)| *start <= (number, offset)) - 1];
            let at = (offset - start) as usize;
            let chunk = match segment::read(bytes, at) {
                Err(error) if error.is_truncated() => {
                    let head = bytes.get(at..).unwrap_or_default();
                    read_again(block, number, offset, head, source).await?
                }
                found => found.map_err(|error| ReadError::format(key(), error.at_base(*start)))?,
            };
            sizes.push(chunk.stored().len());
            let opened = match chunk.into_opened() {
                Err(ChunkError::UnknownEncoding(number)) => {
                    unknown_encodings.insert(number);
                    continue;
                }
                opened => opened.map_err(|error| ReadError::chunk(key(), offset, error))?,
            };
            if let Some(data) = choose(opened, meta.mint, request) {
                chunks.push(AggrChunk { mint: meta.mint, maxt: meta.maxt, data, source: part.origin.clone() });
            }
        }
        chunks[first..].sort_by_key(|chunk| (chunk.mint, chunk.maxt));
        *count = chunks.len() - first;
    }
    // All threads share the lock of the histogram. In a loop of its own, it seldom moves between cores.
    sizes.iter().for_each(|size| block.metrics().sent_chunk_size.observe(*size as f64));
    let needed = sizes.iter().sum::<usize>() as u64;
    Ok(Batch { needed, fetched, unknown_encodings, ..Batch::of(series, held) })
}

/// Reads a chunk that is longer than estimated. `head` is the part that has been read.
async fn read_again(
    block: &Block,
    number: u32,
    offset: u64,
    head: &[u8],
    source: Source,
) -> Result<SegmentChunk, ReadError> {
    block.metrics().chunk_refetches.inc();
    let file = File::Segment(number);
    let size = block.size(file);
    let len = if head.len() >= 5 {
        segment::encoded_len(head)
    } else {
        let range = offset.min(size)..offset.saturating_add(5).min(size);
        segment::encoded_len(&block.read(Purpose::Chunks, file, range, source).await?)
    };
    let based = |error: farview_tsdb::FormatError| ReadError::format(block.key(file), error.at_base(offset));
    let len = len.map_err(based)? as u64;
    if offset.saturating_add(len) > size {
        let reason = format!("the chunk at byte {offset} reaches beyond the end");
        return Err(ReadError::Corrupt { object: block.key(file), reason });
    }
    let bytes = block.read(Purpose::Chunks, file, offset..offset + len, source).await?;
    segment::read(&bytes, 0).map_err(based)
}

/// Returns the requested part of a chunk: all of a raw chunk, or the requested aggregates.
fn choose(stored: StoredChunk, mint: i64, request: &SelectRequest) -> Option<ChunkData> {
    match stored {
        StoredChunk::Raw(chunk) => Some(ChunkData::Raw(chunk)),
        StoredChunk::Aggregated([count, sum, min, max, counter]) => {
            let has = |aggregate: Aggregate| request.aggregates.contains(&aggregate);
            // Only Farview's query services ask for sources.
            let needs_start = request.sources && has(Aggregate::Count) && !has(Aggregate::Counter);
            let mut chosen = Aggregated {
                count: count.filter(|_| has(Aggregate::Count)),
                sum: sum.filter(|_| has(Aggregate::Sum)),
                min: min.filter(|_| has(Aggregate::Min)),
                max: max.filter(|_| has(Aggregate::Max)),
                counter: counter.filter(|_| has(Aggregate::Counter) || needs_start),
            };
            if needs_start {
                chosen.reduce_counter_to_start(mint);
            }
            (chosen != Aggregated::default()).then(|| ChunkData::Aggregated(Box::new(chosen)))
        }
    }
}
