//! Reads series: their labels and the locations of their chunks.

use crate::block::Block;
use crate::cache::File;
use crate::error::ReadError;
use crate::header::Loaded;
use crate::pieces::Source;
use crate::ranges;
use bytes::Bytes;
use farview_model::{Labels, Matcher, TimeRange};
use farview_objstore::Purpose;
use farview_series::numbered::{IndexLabels, LabelSets};
use farview_tsdb::index::{ChunkMeta, SeriesEntry, SeriesRef, series};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::VecDeque;
use std::iter::Peekable;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

/// Number of bytes to read of a series whose length is unknown.
const DEFAULT_SERIES_LEN: u64 = 4 << 10;
/// Maximum distance between two chunks, in bytes, at which the second is assumed to follow the first.
const MAX_CHUNK_DISTANCE: u64 = 1 << 20;
/// Size of the reads for [`each_list`], in bytes.
const SCAN_BATCH: u64 = 2 << 20;
/// Memory of [`each_list`], in bytes.
pub(crate) const SCAN_BUFFER: u64 = 16 * SCAN_BATCH;
/// Expected memory of the labels of a series in a list, in bytes.
pub(crate) const LABELS_COST: u64 = 256;

/// Series of a block.
#[derive(Debug, Default)]
pub(crate) struct List {
    /// Their labels, with those of [`Wanted::added`].
    pub(crate) sets: Arc<LabelSets>,
    /// The indices of those whose labels are unsorted in the index, so that they may be out of order.
    pub(crate) misplaced: Vec<usize>,
    /// The chunks that overlap the requested time range. Those of a series are sorted by start time.
    chunks: Vec<ChunkLocation>,
    /// The index of the first chunk of each series.
    starts: Vec<usize>,
}

impl List {
    /// Creates a list from labels and chunks.
    pub(crate) fn of<'a>(series: impl Iterator<Item = (Labels, &'a [ChunkLocation])>) -> Self {
        let mut list = Self::default();
        let mut sets = LabelSets::default();
        for (labels, chunks) in series {
            sets.push(&labels);
            list.starts.push(list.chunks.len());
            list.chunks.extend_from_slice(chunks);
        }
        Self { sets: Arc::new(sets), ..list }
    }

    /// Returns the indices of all series.
    pub(crate) fn all(&self) -> Range<usize> {
        0..self.starts.len()
    }

    /// Returns the chunks of consecutive series.
    pub(crate) fn chunks(&self, series: Range<usize>) -> &[ChunkLocation] {
        let start = |at: usize| self.starts.get(at).copied().unwrap_or(self.chunks.len());
        &self.chunks[start(series.start)..start(series.end)]
    }

    /// Returns the approximate memory that this takes, in bytes.
    pub(crate) fn size_bytes(&self) -> u64 {
        (self.sets.size_bytes() + size_of_val(&self.starts[..]) + size_of_val(&self.chunks[..])) as u64
    }
}

/// The location of a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChunkLocation {
    pub(crate) meta: ChunkMeta,
    /// Offset of the series' next chunk in the same segment, if there is one. The chunk ends there at the latest.
    pub(crate) next: Option<u32>,
}

/// Conditions for the series to return.
#[derive(Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) range: TimeRange,
    /// Matchers that the posting lists have not covered.
    pub(crate) untested: &'a [Matcher],
    /// Labels to add to each series.
    pub(crate) added: Option<&'a Labels>,
    /// Reports whether a series is in the requested shard.
    pub(crate) is_in_shard: Option<&'a (dyn Fn(&Labels) -> bool + Sync)>,
}

impl<'a> Wanted<'a> {
    pub(crate) fn new(range: TimeRange, untested: &'a [Matcher]) -> Self {
        Self { range, untested, added: None, is_in_shard: None }
    }
}

/// Series whose entries in the index are read together.
pub(crate) struct Batch {
    refs: Vec<SeriesRef>,
    /// The reads, each with the positions of its series in `refs`.
    parts: Vec<ranges::JoinedRead>,
}

impl Batch {
    /// Takes the next ascending references whose entries, with the gaps between them, have about `limit` bytes.
    pub(crate) fn take(
        block: &Block,
        loaded: &Loaded,
        all: &mut Peekable<impl Iterator<Item = SeriesRef>>,
        limit: u64,
    ) -> Option<Self> {
        let size = block.size(File::Index);
        let mut refs = Vec::new();
        // Runs of neighbours, and the position in `refs` at which each begins.
        let mut runs: Vec<Range<u64>> = Vec::new();
        let mut firsts = Vec::new();
        let mut bytes = 0;
        while let Some(series) = all.peek() {
            let start = series.offset(loaded.header.version).min(size);
            let end = start.saturating_add(block.series_len).min(size);
            if let Some(last) = runs.last() {
                bytes += ranges::read_over(start.saturating_sub(last.end)) + end - start.max(last.end);
                if bytes > limit {
                    break;
                }
            }
            match runs.last_mut() {
                Some(last) if start <= last.end && end - last.start <= SCAN_BATCH => last.end = end,
                _ => {
                    runs.push(start..end);
                    firsts.push(refs.len());
                }
            }
            refs.extend(all.next());
        }
        firsts.push(refs.len());
        let mut parts = ranges::join(&runs);
        parts.iter_mut().for_each(|part| part.wanted = firsts[part.wanted.start]..firsts[part.wanted.end]);
        (!refs.is_empty()).then_some(Self { refs, parts })
    }

    /// Returns the memory of the entries, in bytes.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.range.end - part.range.start).sum::<u64>()
            + size_of_val(&self.refs[..]) as u64
    }

    pub(crate) async fn fetch(self, block: &Block) -> Result<Entries, ReadError> {
        let reads = self.parts.into_iter().map(|part| async {
            let bytes = block.read(Purpose::Series, File::Index, part.range.clone(), Source::CacheFirst).await?;
            Ok::<_, ReadError>((part, bytes))
        });
        Ok(Entries { refs: self.refs, parts: stream::iter(reads).buffered(ranges::AT_ONCE).try_collect().await? })
    }
}

/// The entries of a [`Batch`] that have not been decoded.
pub(crate) struct Entries {
    refs: Vec<SeriesRef>,
    parts: VecDeque<(ranges::JoinedRead, Bytes)>,
}

impl Entries {
    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Decodes the next series, until they take about `limit` bytes. Series that fail a matcher or have no chunks in the range are left out. If
    /// cached data are corrupt, they are read again from the bucket.
    pub(crate) async fn decode(
        &mut self,
        block: &Block,
        loaded: &Loaded,
        wanted: Wanted<'_>,
        limit: u64,
    ) -> Result<List, ReadError> {
        let key = block.key(File::Index);
        let expected = self.refs.len().min((limit / LABELS_COST).min(1_024) as usize + 1);
        let labels = IndexLabels::new(&loaded.header.symbols, &wanted.added.cloned().unwrap_or_default(), expected);
        let mut decoder = Decoder { labels, list: List::default(), key: &key, entry: SeriesEntry::default() };
        let mut source = Source::CacheFirst;
        while let Some((part, bytes)) = self.parts.front_mut() {
            let start = self.refs[part.wanted.start].offset(loaded.header.version);
            let decoded =
                match decoder.decode(&bytes[(start - part.range.start).min(bytes.len() as u64) as usize..], start) {
                    Ok(Decoded::Cut(len)) => {
                        Box::pin(decoder.read_again(block, start..start.saturating_add(len), source)).await
                    }
                    decoded => decoded.map(drop),
                };
            if matches!(decoded, Err(ReadError::Corrupt { .. })) && source == Source::CacheFirst {
                source = Source::Bucket;
                *bytes = Box::pin(block.read(Purpose::Series, File::Index, part.range.clone(), source)).await?;
                continue;
            }
            decoded?;
            decoder.add(wanted)?;
            part.wanted.start += 1;
            if part.wanted.is_empty() {
                self.parts.pop_front();
                source = Source::CacheFirst;
            }
            if decoder.list.starts.len() as u64 * LABELS_COST + size_of_val(&decoder.list.chunks[..]) as u64 > limit {
                break;
            }
        }
        decoder.list.chunks.shrink_to_fit();
        Ok(List { sets: Arc::new(decoder.labels.finish()), ..decoder.list })
    }
}

/// Reads series, and calls `each` with one list after the other until it breaks.
pub(crate) async fn each_list(
    block: &Block,
    loaded: &Loaded,
    refs: impl Iterator<Item = SeriesRef> + Send,
    wanted: Wanted<'_>,
    mut each: impl FnMut(List) -> ControlFlow<()>,
) -> Result<ControlFlow<()>, ReadError> {
    let mut refs = refs.peekable();
    let reads = std::iter::from_fn(|| Some(Batch::take(block, loaded, &mut refs, SCAN_BATCH)?.fetch(block)));
    let mut reads = stream::iter(reads).buffered((SCAN_BUFFER / SCAN_BATCH) as usize).boxed();
    while let Some(mut entries) = reads.try_next().await? {
        while !entries.is_empty() {
            if each(entries.decode(block, loaded, wanted, SCAN_BATCH / 2).await?).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(ControlFlow::Continue(()))
}

enum Decoded {
    Whole,
    /// The series takes this many bytes.
    Cut(u64),
}

/// Decodes the series of one index.
struct Decoder<'a> {
    labels: IndexLabels<'a>,
    list: List,
    key: &'a str,
    entry: SeriesEntry,
}

impl Decoder<'_> {
    fn decode(&mut self, bytes: &[u8], start: u64) -> Result<Decoded, ReadError> {
        let corrupt = |error: farview_tsdb::FormatError| ReadError::format(self.key.to_owned(), error.at_base(start));
        match series::decode(bytes, TimeRange::ALL, &mut self.entry) {
            Ok(_) => Ok(Decoded::Whole),
            Err(error) if error.is_truncated() => {
                // With fewer than ten bytes, even the length may be incomplete.
                Ok(Decoded::Cut(series::encoded_len(bytes).unwrap_or(DEFAULT_SERIES_LEN)))
            }
            Err(error) => Err(corrupt(error)),
        }
    }

    /// Reads and decodes a series that is longer than estimated.
    async fn read_again(&mut self, block: &Block, range: Range<u64>, source: Source) -> Result<(), ReadError> {
        block.metrics().series_refetches.inc();
        let size = block.size(File::Index);
        let bytes =
            block.read(Purpose::Series, File::Index, range.start.min(size)..range.end.min(size), source).await?;
        match self.decode(&bytes, range.start)? {
            Decoded::Whole => Ok(()),
            Decoded::Cut(_) => {
                let reason = format!("the series at byte {} reaches beyond the end", range.start);
                Err(ReadError::Corrupt { object: self.key.to_owned(), reason })
            }
        }
    }

    /// Adds the decoded series to the list if it meets the conditions.
    fn add(&mut self, wanted: Wanted<'_>) -> Result<(), ReadError> {
        let all = &self.entry.chunks;
        let labels = &mut self.labels;
        let list = &mut self.list;
        let is_wanted = |meta: &ChunkMeta| TimeRange::new(meta.mint, meta.maxt).overlaps(wanted.range);
        if !all.iter().any(is_wanted) {
            return Ok(());
        }
        let is_sorted = labels.read(&self.entry).map_err(|error| ReadError::format(self.key.to_owned(), error))?;
        if !wanted.untested.iter().all(|matcher| matcher.matches(labels.value(matcher.name())))
            || wanted.is_in_shard.is_some_and(|is_in_shard| !is_in_shard(&labels.labels()))
        {
            return Ok(());
        }
        labels.keep();
        list.misplaced.extend((!is_sorted).then_some(list.starts.len()));
        list.starts.push(list.chunks.len());
        for (i, meta) in all.iter().enumerate().filter(|(_, meta)| is_wanted(meta)) {
            let next = all.get(i + 1).map(|next| next.reference);
            let near = meta.reference.0 + 1..meta.reference.0 + MAX_CHUNK_DISTANCE;
            let next = next.filter(|next| next.segment() == meta.reference.segment() && near.contains(&next.0));
            list.chunks.push(ChunkLocation { meta: *meta, next: next.map(|next| next.offset()) });
        }
        Ok(())
    }
}
