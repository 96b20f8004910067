//! Reads series: their labels and the locations of their chunks.

use crate::block::Block;
use crate::cache::File;
use crate::error::ReadError;
use crate::header::Loaded;
use crate::pieces::Source;
use crate::ranges;
use farview_model::{Labels, Matcher, TimeRange};
use farview_objstore::Purpose;
use farview_tsdb::index::{ChunkMeta, LabelReader, SeriesEntry, SeriesRef, series};
use futures::{StreamExt, TryStreamExt, stream};
use std::ops::Range;

/// Number of bytes to read of a series whose length is unknown.
const DEFAULT_SERIES_LEN: u64 = 4 << 10;
/// Maximum distance between two chunks, in bytes, at which the second is assumed to follow the first.
const MAX_CHUNK_DISTANCE: u64 = 1 << 20;
/// Maximum number of concurrent reads of series for one block.
const MAX_CONCURRENT_READS: usize = 8;

/// A series of a block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Series {
    /// Labels with those of [`Wanted::added`].
    pub(crate) labels: Labels,
    /// Whether the labels are unsorted in the index, so that the series may be out of order.
    pub(crate) misplaced: bool,
    /// Chunks that overlap the requested time range, sorted by start time.
    pub(crate) chunks: Vec<ChunkLocation>,
}

impl Series {
    /// Returns the approximate memory that this takes, in bytes.
    pub(crate) fn size_bytes(&self) -> u64 {
        (size_of::<Self>() + self.labels.size_bytes() + self.chunks.capacity() * size_of::<ChunkLocation>()) as u64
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
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) range: TimeRange,
    /// Matchers that the posting lists have not covered.
    pub(crate) untested: &'a [Matcher],
    /// Labels to add to each series.
    pub(crate) added: Option<&'a Labels>,
}

/// Reads a batch of series, whose references must be ascending. Series that fail a matcher or have no chunks in the range are left out. If
/// cached data are corrupt, they are read again from the bucket.
pub(crate) async fn read(
    block: &Block,
    loaded: &Loaded,
    refs: &[SeriesRef],
    wanted: Wanted<'_>,
) -> Result<Vec<Series>, ReadError> {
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
) -> Result<Vec<Series>, ReadError> {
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
    let mut out = Vec::with_capacity(refs.len());
    let mut decoder = Decoder {
        labels: LabelReader::new(&loaded.header.symbols).adding(wanted.added.cloned().unwrap_or_default()),
        key: &key,
        entry: SeriesEntry::default(),
    };
    while let Some((part, bytes)) = reads.try_next().await? {
        for series in &refs[part.wanted] {
            let start = series.offset(version);
            let bytes = &bytes[(start - part.range.start).min(bytes.len() as u64) as usize..];
            let found = match decoder.decode(bytes, start)? {
                Decoded::Whole => decoder.series(wanted)?,
                Decoded::Cut(len) => {
                    block.metrics().series_refetches.inc();
                    let end = start.saturating_add(len).min(size);
                    let bytes = block.read(Purpose::Series, File::Index, start..end, source).await?;
                    match decoder.decode(&bytes, start)? {
                        Decoded::Whole => decoder.series(wanted)?,
                        Decoded::Cut(_) => {
                            let reason = format!("the series at byte {start} reaches beyond the end");
                            return Err(ReadError::Corrupt { object: key.clone(), reason });
                        }
                    }
                }
            };
            out.extend(found);
        }
    }
    Ok(out)
}

enum Decoded {
    Whole,
    /// The series takes this many bytes.
    Cut(u64),
}

/// Decodes the series of one index.
struct Decoder<'a> {
    labels: LabelReader<'a>,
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

    /// Returns the decoded series if it meets the conditions.
    fn series(&mut self, wanted: Wanted<'_>) -> Result<Option<Series>, ReadError> {
        let all = &self.entry.chunks;
        let is_wanted = |meta: &&ChunkMeta| TimeRange::new(meta.mint, meta.maxt).overlaps(wanted.range);
        let mut chunks = Vec::with_capacity(all.iter().filter(is_wanted).count());
        for (i, meta) in all.iter().enumerate().filter(|(_, meta)| is_wanted(meta)) {
            let next = all.get(i + 1).map(|next| next.reference);
            let near = meta.reference.0 + 1..meta.reference.0 + MAX_CHUNK_DISTANCE;
            let next = next.filter(|next| next.segment() == meta.reference.segment() && near.contains(&next.0));
            chunks.push(ChunkLocation { meta: *meta, next: next.map(|next| next.offset()) });
        }
        if chunks.is_empty() {
            return Ok(None);
        }
        let (labels, sorted) =
            self.labels.labels(&self.entry).map_err(|error| ReadError::format(self.key.to_owned(), error))?;
        let passes = |matcher: &Matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default());
        Ok(wanted.untested.iter().all(passes).then_some(Series { labels, misplaced: !sorted, chunks }))
    }
}
