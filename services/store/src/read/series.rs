//! Reads series: their labels and the locations of their chunks.

use crate::block::Block;
use crate::cache::File;
use crate::error::ReadError;
use crate::header::Loaded;
use crate::pieces::Source;
use crate::ranges;
use farview_model::{Labels, Matcher, TimeRange};
use farview_objstore::Purpose;
use farview_series::numbered::{IndexLabels, LabelSets};
use farview_tsdb::index::{ChunkMeta, SeriesEntry, SeriesRef, series};
use futures::{StreamExt, TryStreamExt, stream};
use std::ops::Range;
use std::sync::Arc;

/// Number of bytes to read of a series whose length is unknown.
const DEFAULT_SERIES_LEN: u64 = 4 << 10;
/// Maximum distance between two chunks, in bytes, at which the second is assumed to follow the first.
const MAX_CHUNK_DISTANCE: u64 = 1 << 20;
/// Maximum number of concurrent reads of series for one block.
const MAX_CONCURRENT_READS: usize = 8;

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
        let (mut list, mut sets) = (Self::default(), LabelSets::default());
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

/// Reads a batch of series, whose references must be ascending. Series that fail a matcher or have no chunks in the range are left out. If
/// cached data are corrupt, they are read again from the bucket.
pub(crate) async fn read(
    block: &Block,
    loaded: &Loaded,
    refs: &[SeriesRef],
    wanted: Wanted<'_>,
) -> Result<List, ReadError> {
    match read_from(block, loaded, refs, wanted, Source::CacheFirst).await {
        Err(ReadError::Corrupt { .. }) => read_from(block, loaded, refs, wanted, Source::Bucket).await,
        done => done,
    }
}

async fn read_from(
    block: &Block,
    loaded: &Loaded,
    refs: &[SeriesRef],
    wanted: Wanted<'_>,
    source: Source,
) -> Result<List, ReadError> {
    let version = loaded.header.version;
    let (key, size) = (block.key(File::Index), block.size(File::Index));
    let ranges: Vec<Range<u64>> = refs
        .iter()
        .map(|series| {
            let start = series.offset(version);
            start..start.saturating_add(block.series_len).min(size)
        })
        .collect();
    let parts = ranges::join(&ranges, MAX_CONCURRENT_READS);
    let reads = parts.into_iter().map(|part| async {
        let bytes = block.read(Purpose::Series, File::Index, part.range.clone(), source).await?;
        Ok::<_, ReadError>((part, bytes))
    });
    let mut reads = stream::iter(reads).buffered(MAX_CONCURRENT_READS);
    let mut decoder = Decoder {
        labels: IndexLabels::new(&loaded.header.symbols, &wanted.added.cloned().unwrap_or_default(), refs.len()),
        list: List::default(),
        key: &key,
        entry: SeriesEntry::default(),
    };
    while let Some((part, bytes)) = reads.try_next().await? {
        for series in &refs[part.wanted] {
            let start = series.offset(version);
            let bytes = &bytes[(start - part.range.start).min(bytes.len() as u64) as usize..];
            match decoder.decode(bytes, start)? {
                Decoded::Whole => decoder.add(wanted)?,
                Decoded::Cut(len) => {
                    block.metrics().series_refetches.inc();
                    let end = start.saturating_add(len).min(size);
                    let bytes = block.read(Purpose::Series, File::Index, start..end, source).await?;
                    match decoder.decode(&bytes, start)? {
                        Decoded::Whole => decoder.add(wanted)?,
                        Decoded::Cut(_) => {
                            let reason = format!("the series at byte {start} reaches beyond the end");
                            return Err(ReadError::Corrupt { object: key.clone(), reason });
                        }
                    }
                }
            }
        }
    }
    decoder.list.chunks.shrink_to_fit();
    Ok(List { sets: Arc::new(decoder.labels.finish()), ..decoder.list })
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

    /// Adds the decoded series to the list if it meets the conditions.
    fn add(&mut self, wanted: Wanted<'_>) -> Result<(), ReadError> {
        let (all, labels, list) = (&self.entry.chunks, &mut self.labels, &mut self.list);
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
