//! Caches aligned pieces of files of blocks: series sections of indices, and chunk segments (`--store.caching-bucket.config`).
//!
//! Because of the alignment, queries for other times or other series in the same part of a file hit the same pieces. All pieces from the first
//! to the last missing one are read with one request, so that the cache never adds a request.

use crate::cache::{Cache, CachedItem, Content, File, Key};
use crate::downloads;
use crate::error::ReadError;
use crate::metrics::CacheMetrics;
use bytes::{Bytes, BytesMut};
use std::future::Future;
use std::ops::Range;

/// The kind of the cached data. It selects the metrics.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Read {
    Series,
    Chunks,
}

/// The source of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// The cache, or the bucket for missing data.
    CacheFirst,
    /// Only the bucket, because the cached data were corrupt. They are replaced.
    Bucket,
}

/// A cache of pieces. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Pieces {
    cache: Cache,
    /// Size of a piece, in bytes.
    len: u64,
    read: Read,
    metrics: CacheMetrics,
}

impl Pieces {
    pub(crate) fn new(cache: Cache, len: u64, read: Read, metrics: CacheMetrics) -> Self {
        Self { cache, len: len.max(1), read, metrics }
    }

    /// Returns a range of a file of `size` bytes. Missing pieces are read with `fetch`, which is called with aligned ranges.
    pub(crate) async fn read<F: Future<Output = Result<Bytes, ReadError>>>(
        &self,
        (content, file, size): (Content, File, u64),
        range: Range<u64>,
        source: Source,
        fetch: impl Fn(Range<u64>) -> F,
    ) -> Result<Bytes, ReadError> {
        let first = range.start / self.len;
        let end = range.end.div_ceil(self.len);
        let key = |piece| Key { content, part: CachedItem::Piece { file, start: piece * self.len, len: self.len } };
        let mut pieces = match source {
            Source::CacheFirst => self.cache.get(&(first..end).map(key).collect::<Vec<_>>()).await,
            Source::Bucket => vec![None; (end - first) as usize],
        };
        for (piece, found) in (first..end).zip(&mut pieces) {
            let len = self.len.min(size.saturating_sub(piece * self.len));
            *found = found.take().filter(|bytes| bytes.len() as u64 == len);
        }
        let hits = pieces.iter().flatten().count();
        match self.read {
            Read::Series => self.metrics.count_lookups("Series", pieces.len(), hits),
            Read::Chunks => self.metrics.chunk_cache(pieces.len(), hits),
        }
        // A query over a year would otherwise fill the cache with series that other queries do not need.
        let is_scan = matches!((self.read, source), (Read::Series, Source::CacheFirst))
            && self.cache.capacity().is_some_and(|all| downloads::count_series(range.end - range.start) > all / 2);
        let missing = pieces.iter().position(Option::is_none).zip(pieces.iter().rposition(Option::is_none));
        if let Some((at, last)) = missing {
            let start = (first + at as u64) * self.len;
            let bytes = fetch(start..((first + last as u64 + 1) * self.len).min(size)).await?;
            let offset = |position: u64| ((position - start) as usize).min(bytes.len());
            for (number, found) in (first..).zip(&mut pieces).filter(|(_, found)| found.is_none()) {
                let piece = found.insert(bytes.slice(offset(number * self.len)..offset((number + 1) * self.len)));
                if !is_scan {
                    // Copy the piece, because a slice would keep the whole response in memory.
                    self.cache.put(key(number), Bytes::copy_from_slice(piece));
                }
            }
            if at == 0 && last + 1 == pieces.len() {
                return Ok(bytes.slice(offset(range.start)..offset(range.end)));
            }
        }
        let within = |piece: usize| {
            let start = (first + piece as u64) * self.len;
            (range.start.saturating_sub(start) as usize, (range.end - start).min(self.len) as usize)
        };
        let part = |(i, bytes): (usize, Bytes)| {
            let (from, to) = within(i);
            // If the file is shorter than expected, the result is too short as well, which the caller detects.
            bytes.slice(from.min(bytes.len())..to.min(bytes.len()))
        };
        let mut parts = pieces.into_iter().flatten().enumerate().map(part);
        if end - first <= 1 {
            return Ok(parts.next().unwrap_or_default());
        }
        let mut whole = BytesMut::with_capacity((range.end - range.start) as usize);
        parts.for_each(|part| whole.extend_from_slice(&part));
        Ok(whole.freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_block::BlockId;
    use parking_lot::Mutex;
    use proptest::prelude::*;

    fn object(size: usize) -> Vec<u8> {
        (0..size).map(|i| (i * 31 % 251) as u8).collect()
    }

    fn pieces(max_bytes: u64, len: u64) -> Pieces {
        let metrics = CacheMetrics::register(&mut prometheus_client::registry::Registry::default());
        Pieces::new(Cache::new(max_bytes, None), len, Read::Chunks, metrics)
    }

    fn file(size: u64) -> (Content, File, u64) {
        (Content { block: BlockId::generate(), files: 1, generation: 0 }, File::Segment(0), size)
    }

    proptest! {
        #[test]
        fn reads_return_the_bytes_of_the_object_for_any_cache_state(
            len in 1_u64..40,
            max_bytes in prop::sample::select(vec![0_u64, 500, 100_000]),
            ranges in prop::collection::vec((0_u64..200, 0_u64..120), 1..20),
        ) {
            let object = object(230);
            let pieces = pieces(max_bytes, len);
            let file = file(230);
            let fetched = Mutex::new(Vec::new());
            for (start, len) in ranges {
                let range = start..(start + len).min(230);
                let fetch = |range: Range<u64>| {
                    fetched.lock().push(range.clone());
                    let bytes = Bytes::copy_from_slice(&object[range.start as usize..range.end as usize]);
                    async move { Ok(bytes) }
                };
                let read = pieces.read(file, range.clone(), Source::CacheFirst, fetch);
                let read = futures::executor::block_on(read).unwrap();
                prop_assert_eq!(&read[..], &object[range.start as usize..range.end as usize]);
            }
            prop_assert!(fetched.lock().iter().all(|range| range.start % len == 0 && range.start < range.end));
        }
    }

    #[test]
    fn only_missing_pieces_are_fetched() {
        let object = object(100);
        let pieces = pieces(100_000, 10);
        let file = file(100);
        let fetched = Mutex::new(Vec::new());
        let read = |range: Range<u64>, source| {
            let fetch = |range: Range<u64>| {
                fetched.lock().push(range.clone());
                let bytes = Bytes::copy_from_slice(&object[range.start as usize..range.end as usize]);
                async move { Ok(bytes) }
            };
            futures::executor::block_on(pieces.read(file, range, source, fetch)).unwrap()
        };
        read(12..25, Source::CacheFirst);
        read(51..55, Source::CacheFirst);
        assert_eq!(std::mem::take(&mut *fetched.lock()), [10..30, 50..60]);
        assert_eq!(read(11..59, Source::CacheFirst)[..], object[11..59]);
        assert_eq!(std::mem::take(&mut *fetched.lock()), vec![30..50; 1]);
        assert_eq!(read(10..60, Source::CacheFirst)[..], object[10..60]);
        assert_eq!(read(95..100, Source::CacheFirst)[..], object[95..100]);
        assert_eq!(std::mem::take(&mut *fetched.lock()), vec![90..100; 1]);
        assert_eq!(read(5..85, Source::CacheFirst)[..], object[5..85]);
        assert_eq!(std::mem::take(&mut *fetched.lock()), vec![0..90; 1], "two holes need one request");
        assert_eq!(read(11..25, Source::Bucket)[..], object[11..25]);
        assert_eq!(*fetched.lock(), vec![10..30; 1], "cached data are ignored");
    }

    #[tokio::test]
    async fn one_request_fills_only_half_of_the_index_cache() {
        let pieces = Pieces { read: Read::Series, ..pieces(99_000, 10_000) };
        let file = file(80_000);
        for (first, expected) in [(0, 0..8), (0, 5..8), (6, 6..8), (6, 8..8)] {
            let fetched = Mutex::new(Vec::new());
            let fetch = |range: Range<u64>| {
                fetched.lock().push(range.start / 10_000);
                async { Ok(Bytes::from(object(10_000))) }
            };
            let request = async {
                for piece in first..8 {
                    pieces.read(file, piece * 10_000..(piece + 1) * 10_000, Source::CacheFirst, fetch).await.unwrap();
                }
            };
            downloads::Downloads::new(0).of(request).await;
            assert_eq!(*fetched.lock(), Vec::from_iter(expected));
        }
    }
}
