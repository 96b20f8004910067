//! Reads posting lists in pieces, so that the memory does not depend on their length.

use crate::block::Block;
use crate::cache::File;
use crate::error::ReadError;
use crate::pieces::Source;
use crate::ranges;
use bytes::Bytes;
use farview_objstore::Purpose;
use farview_tsdb::FormatError;
use farview_tsdb::index::postings::{self, Postings, PostingsReader};
use futures::{StreamExt, TryStreamExt, stream};
use std::ops::Range;

/// Maximum size of a piece, in bytes.
const PIECE: u64 = 1 << 20;
/// Size of the reads that run at the same time, in bytes.
pub(crate) const BUFFER: u64 = 24 << 20;
/// Lists are cached only if together they are smaller than this, in bytes. Larger ones would displace everything else.
const MAX_CACHED: u64 = 32 << 20;

/// A list, or a part of a long one.
struct ListSlice {
    /// The position of the list among the wanted ones.
    list: usize,
    range: Range<u64>,
    is_first: bool,
    is_last: bool,
}

impl ListSlice {
    /// Returns its key in the cache. No list begins one byte after another one.
    fn key(&self) -> u64 {
        self.range.start + u64::from(!self.is_first || !self.is_last)
    }

    fn decode<'a>(
        &self,
        mut bytes: &'a [u8],
        reader: &mut Option<PostingsReader>,
    ) -> Result<Postings<'a>, FormatError> {
        match reader {
            _ if self.is_first && self.is_last => postings::decode(bytes),
            Some(reader) if !self.is_first => reader.read(bytes, self.is_last),
            _ => reader.insert(PostingsReader::new(&mut bytes)?).read(bytes, self.is_last),
        }
    }
}

/// Returns the size of lists, in bytes.
pub(crate) fn size(lists: &[Range<u64>]) -> u64 {
    lists.iter().map(|list| list.end - list.start).sum()
}

/// Calls `each` with the position of a list and its next references. A list may be wanted several times. The references count only if the result
/// is `Ok`, because the checksum of a list is at its end.
pub(crate) async fn read(
    block: &Block,
    lists: &[Range<u64>],
    source: Source,
    mut each: impl FnMut(usize, Postings<'_>),
) -> Result<(), ReadError> {
    let mut order = Vec::from_iter(0..lists.len());
    order.sort_by_key(|at| lists[*at].start);
    let distinct = Vec::from_iter(order.chunk_by(|a, b| lists[*a] == lists[*b]));
    let index_size = block.size(File::Index);
    let mut pieces = Vec::with_capacity(distinct.len());
    for (list, whole) in distinct.iter().map(|equal| &lists[equal[0]]).enumerate() {
        // The postings table does not contain the end of the last list. Its assumed end may exceed the index.
        let end = whole.end.min(index_size).max(whole.start + 1);
        for start in (whole.start..end).step_by(PIECE as usize) {
            let range = start..end.min(start + PIECE);
            pieces.push(ListSlice { list, is_first: start == whole.start, is_last: range.end == end, range });
        }
    }
    let parts = ranges::join(&Vec::from_iter(pieces.iter().map(|piece| piece.range.clone())));
    let usual = parts.iter().map(|part| part.range.end - part.range.start).sum::<u64>() / parts.len().max(1) as u64;
    let reads = Vec::from_iter(parts.into_iter().map(|part| fetch(block, &pieces[part.wanted], source)));
    let mut reads = stream::iter(reads).buffered(((BUFFER / usual.max(1)) as usize).clamp(1, ranges::AT_ONCE));
    let is_cached = size(lists) <= MAX_CACHED;
    let mut left = pieces.iter();
    let mut reader = None;
    while let Some(found) = reads.try_next().await? {
        for ((bytes, is_new), piece) in found.into_iter().zip(&mut left) {
            let corrupt =
                |error: FormatError| ReadError::format(block.key(File::Index), error.at_base(piece.range.start));
            let refs = piece.decode(&bytes, &mut reader).map_err(corrupt)?;
            distinct[piece.list].iter().for_each(|at| each(*at, refs));
            if is_new && is_cached {
                // A slice would keep the whole response in memory.
                block.cache().put_postings(block.content(), piece.key(), Bytes::copy_from_slice(&bytes));
            }
        }
    }
    Ok(())
}

/// Returns the bytes of neighbouring pieces, each with whether it was read from the bucket. That takes at most one request.
async fn fetch(block: &Block, pieces: &[ListSlice], source: Source) -> Result<Vec<(Bytes, bool)>, ReadError> {
    let cached = match source {
        Source::CacheFirst => {
            block.cache().postings(block.content(), &Vec::from_iter(pieces.iter().map(ListSlice::key))).await
        }
        Source::Bucket => vec![None; pieces.len()],
    };
    let missing = pieces.iter().zip(&cached).filter(|(_, bytes)| bytes.is_none()).map(|(piece, _)| piece.range.clone());
    let hull = missing.reduce(|a, b| a.start..a.end.max(b.end)).unwrap_or_default();
    let read = match hull.is_empty() {
        true => Bytes::new(),
        false => block.read(Purpose::Postings, File::Index, hull.clone(), Source::Bucket).await?,
    };
    let within = |offset: u64| ((offset - hull.start) as usize).min(read.len());
    let bytes = |(piece, cached): (&ListSlice, Option<Bytes>)| match cached {
        Some(bytes) => (bytes, false),
        None => (read.slice(within(piece.range.start)..within(piece.range.end)), true),
    };
    Ok(pieces.iter().zip(cached).map(bytes).collect())
}
