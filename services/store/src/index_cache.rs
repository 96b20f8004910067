//! The index cache: posting lists, the series selected by matchers, and pieces of the index with series.

use crate::cache::{Cache, CachedItem, Content, Key};
use crate::metrics::CacheMetrics;
use crate::pieces::Pieces;
use crate::refs::Refs;
use bytes::Bytes;
use std::sync::Arc;

/// The kinds of items to cache (`enabled_items`).
#[derive(Debug, Clone)]
pub(crate) struct Items {
    pub(crate) postings: bool,
    pub(crate) expanded: bool,
    pub(crate) series: Option<Pieces>,
}

/// The index cache. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct IndexCache {
    cache: Cache,
    items: Items,
    metrics: CacheMetrics,
}

impl IndexCache {
    pub(crate) fn new(cache: Cache, items: Items, metrics: CacheMetrics) -> Self {
        Self { cache, items, metrics }
    }

    /// Returns the cached posting lists at these offsets of the index, in the same order.
    pub(crate) async fn postings(&self, content: Content, offsets: &[u64]) -> Vec<Option<Bytes>> {
        if !self.items.postings {
            return vec![None; offsets.len()];
        }
        let keys: Vec<Key> =
            offsets.iter().map(|offset| Key { content, part: CachedItem::Postings(*offset) }).collect();
        let found = self.cache.get(&keys).await;
        self.metrics.count_lookups("Postings", found.len(), found.iter().flatten().count());
        found
    }

    /// Caches a posting list. `bytes` must not be a slice of a much larger buffer, which would stay in memory.
    pub(crate) fn put_postings(&self, content: Content, offset: u64, bytes: Bytes) {
        if self.items.postings {
            self.keep(Key { content, part: CachedItem::Postings(offset) }, bytes);
        }
    }

    /// Returns the cached series that matchers select. The key is the text of the matchers.
    pub(crate) async fn expanded(&self, content: Content, matchers: &Arc<str>) -> Option<Refs> {
        if !self.items.expanded {
            return None;
        }
        let key = Key { content, part: CachedItem::Expanded(Arc::clone(matchers)) };
        let found = self.cache.get(&[key]).await.pop().flatten().and_then(Refs::of);
        self.metrics.count_lookups("ExpandedPostings", 1, usize::from(found.is_some()));
        found
    }

    /// Caches the series that matchers select.
    pub(crate) fn put_expanded(&self, content: Content, matchers: &Arc<str>, refs: &Refs) {
        if self.items.expanded {
            self.keep(Key { content, part: CachedItem::Expanded(Arc::clone(matchers)) }, refs.bytes().clone());
        }
    }

    fn keep(&self, key: Key, value: Bytes) {
        self.cache.put(key, value);
        let (items, bytes) = self.cache.held();
        self.metrics.cache_items.set(items as i64);
        self.metrics.cache_bytes.set(bytes as i64);
    }

    /// Returns the cache for pieces of the index, if series are cached.
    pub(crate) fn series(&self) -> Option<&Pieces> {
        self.items.series.as_ref()
    }
}
