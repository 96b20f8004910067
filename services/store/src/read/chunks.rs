//! Reads the chunks of series.

use crate::block::Block;
use crate::cache::File;
use crate::error::ReadError;
use crate::pieces::Source;
use crate::ranges;
use crate::read::series::{ChunkLocation, Series};
use bytes::Bytes;
use farview_model::{Aggregate, Budget, Reservation};
use farview_objstore::Purpose;
use farview_series::chunk_series::Aggregated;
use farview_series::{AggrChunk, ChunkData, ChunkSeries};
use farview_storeapi::SelectRequest;
use farview_tsdb::ChunkError;
use farview_tsdb::segment::{self, SegmentChunk, StoredChunk};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// Approximate memory of a chunk in addition to its data, in bytes.
const CHUNK_COST: u64 = 128;
/// Maximum number of concurrent reads of chunks for one block.
const MAX_CONCURRENT_READS: usize = 8;

/// Series with their chunks, and the memory reserved for them.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) series: Vec<ChunkSeries>,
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
    /// Creates a batch of series without chunks.
    pub(crate) fn of(series: Vec<ChunkSeries>, held: Reservation) -> Self {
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

/// Returns the estimated size of a chunk. A longer chunk is read again.
pub(crate) fn size(place: &ChunkLocation, block: &Block) -> u64 {
    place.next.map_or(block.chunk_len, |next| u64::from(next - place.meta.reference.offset()))
}

/// Returns the maximum number of bytes that reading the chunks of a series takes. This includes gaps between chunks, and the gap after the
/// previously read chunk, whose segment and end are in `end`.
pub(crate) fn cost(series: &Series, block: &Block, end: &mut Option<(u32, u64)>) -> u64 {
    let one = |place: &ChunkLocation| {
        let (segment, start) = (place.meta.reference.segment(), u64::from(place.meta.reference.offset()));
        let size = size(place, block);
        let before = end.replace((segment, start + size)).filter(|before| before.0 == segment);
        size + before.map_or(0, |before| ranges::read_over(start.saturating_sub(before.1)))
    };
    series.chunks.iter().map(one).sum()
}

/// The location of a requested chunk.
struct Wanted {
    segment: u32,
    range: Range<u64>,
    series: usize,
    chunk: usize,
}

/// Reads the chunks of a batch of series. If cached data are corrupt, they are read again from the bucket.
pub(crate) async fn read(
    block: &Block,
    series: Vec<Series>,
    request: &SelectRequest,
    budget: &Arc<Budget>,
) -> Result<Batch, ReadError> {
    let (chunks, totals) = match read_from(block, &series, request, budget, Source::CacheFirst).await {
        Err(ReadError::Corrupt { .. }) => read_from(block, &series, request, budget, Source::Bucket).await?,
        done => done?,
    };
    let series = series.into_iter().zip(chunks).map(|(one, chunks)| {
        let mut chunks: Vec<AggrChunk> = chunks.into_iter().flatten().collect();
        chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
        ChunkSeries { labels: one.labels, chunks }
    });
    Ok(Batch { series: series.collect(), ..totals })
}

/// Returns the chunks of each series, and a batch without series that has the totals and the reservation.
async fn read_from(
    block: &Block,
    series: &[Series],
    request: &SelectRequest,
    budget: &Arc<Budget>,
    source: Source,
) -> Result<(Vec<Vec<Option<AggrChunk>>>, Batch), ReadError> {
    let mut wanted: Vec<Wanted> = Vec::new();
    for (i, one) in series.iter().enumerate() {
        for (j, place) in one.chunks.iter().enumerate() {
            let start = u64::from(place.meta.reference.offset());
            let range = start..start + size(place, block);
            wanted.push(Wanted { segment: place.meta.reference.segment(), range, series: i, chunk: j });
        }
    }
    wanted.sort_by_key(|wanted| (wanted.segment, wanted.range.start));
    let mut reads: Vec<(u32, Range<u64>, Range<usize>)> = Vec::new();
    let mut from = 0;
    for run in wanted.chunk_by(|a, b| a.segment == b.segment) {
        let number = run[0].segment;
        let size = block.size(File::Segment(number));
        let ranges: Vec<Range<u64>> = run.iter().map(|w| w.range.start.min(size)..w.range.end.min(size)).collect();
        for part in ranges::join(&ranges, MAX_CONCURRENT_READS) {
            reads.push((number, part.range, from + part.wanted.start..from + part.wanted.end));
        }
        from += run.len();
    }
    let bytes: u64 = reads.iter().map(|(_, range, _)| range.end - range.start).sum();
    // Reserve the memory before fetching anything.
    let held = budget.reserve(bytes + CHUNK_COST * wanted.len() as u64)?;
    let mut chunks: Vec<Vec<Option<AggrChunk>>> = series.iter().map(|one| vec![None; one.chunks.len()]).collect();
    let fetches = reads.into_iter().map(|(number, range, which)| async move {
        let bytes = block.read(Purpose::Chunks, File::Segment(number), range.clone(), source).await?;
        Ok::<_, ReadError>((number, range, which, bytes))
    });
    let mut fetches = stream::iter(fetches).buffer_unordered(MAX_CONCURRENT_READS);
    let (mut needed, mut unknown_encodings) = (0, BTreeSet::new());
    while let Some((number, range, which, bytes)) = fetches.try_next().await? {
        for wanted in &wanted[which] {
            let place = &series[wanted.series].chunks[wanted.chunk];
            let at = (wanted.range.start - range.start) as usize;
            let chunk = one(block, number, wanted.range.start, at, &bytes, source).await?;
            needed += chunk.stored().len() as u64;
            block.metrics().sent_chunk_size.observe(chunk.stored().len() as f64);
            let key = || block.key(File::Segment(number));
            let opened = match chunk.open() {
                Err(ChunkError::UnknownEncoding(number)) => {
                    unknown_encodings.insert(number);
                    continue;
                }
                opened => opened.map_err(|error| ReadError::chunk(key(), wanted.range.start, error))?,
            };
            chunks[wanted.series][wanted.chunk] = choose(opened, place.meta.mint, request).map(|data| AggrChunk {
                mint: place.meta.mint,
                maxt: place.meta.maxt,
                data,
                source: None,
            });
        }
    }
    drop(fetches);
    Ok((chunks, Batch { needed, fetched: bytes, unknown_encodings, ..Batch::of(Vec::new(), held) }))
}

/// Returns the chunk at offset `at` of `bytes`. It is read again if it is longer than estimated.
async fn one(
    block: &Block,
    number: u32,
    offset: u64,
    at: usize,
    bytes: &Bytes,
    source: Source,
) -> Result<SegmentChunk, ReadError> {
    let file = File::Segment(number);
    let key = || block.key(file);
    let based = |error: farview_tsdb::FormatError| ReadError::format(key(), error.at_base(offset - at as u64));
    match segment::read(bytes, at) {
        Err(error) if error.is_truncated() => {
            block.metrics().chunk_refetches.inc();
            let size = block.size(file);
            let head = match bytes.get(at..) {
                Some(head) if head.len() >= 5 => bytes.slice(at..at + 5),
                _ => {
                    let range = offset.min(size)..offset.saturating_add(5).min(size);
                    block.read(Purpose::Chunks, file, range, source).await?
                }
            };
            let again = |error: farview_tsdb::FormatError| ReadError::format(key(), error.at_base(offset));
            let len = segment::encoded_len(&head).map_err(again)? as u64;
            if offset.saturating_add(len) > size {
                let reason = format!("the chunk at byte {offset} reaches beyond the end");
                return Err(ReadError::Corrupt { object: key(), reason });
            }
            let bytes = block.read(Purpose::Chunks, file, offset..offset + len, source).await?;
            segment::read(&bytes, 0).map_err(again)
        }
        found => found.map_err(based),
    }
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
