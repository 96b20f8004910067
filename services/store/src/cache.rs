//! Caches data of the bucket in memory and optionally in a second tier [outside of the process](Outer).
//!
//! A [`Key`] identifies a part of a certain content of a block. Entries therefore never need to be invalidated when blocks change, and
//! stores can share a cache.
//!
//! Chunks are cached as they are stored. Fields of equal width decode twice as fast, but that saves at most a sixth of a query, and
//! converting a chunk costs more than decoding it.

pub(crate) mod config;

use bytes::Bytes;
use farview_block::BlockId;
use farview_cache::Outer;
use moka::sync::Cache as Memory;
use sha2::{Digest, Sha256};
use std::fmt;
use std::sync::Arc;

/// Approximate memory of a cache entry in addition to key and value, in bytes.
const OVERHEAD: usize = 128;

/// A version of the content of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Content {
    pub(crate) block: BlockId,
    /// Hash of the names and sizes of the block's files.
    pub(crate) files: u64,
    /// Incremented when cached data of the block may be corrupt.
    pub(crate) generation: u32,
}

/// A part of a block, or data derived from it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum CachedItem {
    /// The posting list at this offset of the index.
    Postings(u64),
    /// The series that these matchers select.
    Expanded(Arc<str>),
    /// The piece of a file that begins at `start`. The last piece of a file is shorter than `len`, in bytes.
    Piece { file: File, start: u64, len: u64 },
}

/// A file of a block that is read in ranges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum File {
    Index,
    /// A chunk segment file, numbered from 0.
    Segment(u32),
}

/// The key of a cache entry.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub(crate) content: Content,
    pub(crate) part: CachedItem,
}

/// The key in caches outside of the process, which includes the version of the format. It has at most 160 bytes, no spaces, and no text
/// from users.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Content { block, files, generation } = self.content;
        write!(f, "farview-1/{block}/{files:x}.{generation}/")?;
        match &self.part {
            CachedItem::Postings(offset) => write!(f, "postings/{offset}"),
            CachedItem::Expanded(matchers) => {
                write!(f, "expanded/{}", hex::encode(Sha256::digest(matchers.as_bytes())))
            }
            CachedItem::Piece { file: File::Index, start, len } => write!(f, "index/{start}+{len}"),
            CachedItem::Piece { file: File::Segment(number), start, len } => write!(f, "chunks/{number}/{start}+{len}"),
        }
    }
}

/// A key-value cache. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Cache {
    memory: Option<Memory<Key, Bytes>>,
    outer: Option<Outer>,
}

impl Cache {
    /// Creates a cache with up to `memory` bytes in memory.
    pub(crate) fn new(memory: u64, outer: Option<Outer>) -> Self {
        let weigh = |key: &Key, value: &Bytes| {
            let text = if let CachedItem::Expanded(matchers) = &key.part { matchers.len() } else { 0 };
            u32::try_from(OVERHEAD + text + value.len()).unwrap_or(u32::MAX)
        };
        let memory = (memory > 0).then(|| Memory::builder().weigher(weigh).max_capacity(memory).build());
        Self { memory, outer }
    }

    /// Returns the cached values, in the order of the keys.
    pub(crate) async fn get(&self, keys: &[Key]) -> Vec<Option<Bytes>> {
        let near = |key| self.memory.as_ref()?.get(key);
        let mut found: Vec<Option<Bytes>> = keys.iter().map(near).collect();
        let Some(outer) = &self.outer else { return found };
        let missing: Vec<usize> = (0..keys.len()).filter(|i| found[*i].is_none()).collect();
        if missing.is_empty() {
            return found;
        }
        let far = outer.get(missing.iter().map(|i| keys[*i].to_string()).collect()).await;
        for (i, value) in missing.into_iter().zip(far) {
            if let (Some(memory), Some(value)) = (&self.memory, &value) {
                memory.insert(keys[i].clone(), value.clone());
            }
            found[i] = value;
        }
        found
    }

    /// Caches a value, which must not be a slice of a much larger buffer.
    pub(crate) fn put(&self, key: Key, value: Bytes) {
        if let Some(outer) = &self.outer {
            outer.put(key.to_string(), value.clone());
        }
        if let Some(memory) = &self.memory {
            memory.insert(key, value);
        }
    }

    /// Returns the size of the cache in bytes, unless it has a tier outside of the process.
    pub(crate) fn capacity(&self) -> Option<u64> {
        self.memory.as_ref().filter(|_| self.outer.is_none())?.policy().max_capacity()
    }

    /// Returns the number and total size of the entries in memory.
    pub(crate) fn held(&self) -> (u64, u64) {
        self.memory.as_ref().map_or((0, 0), |memory| (memory.entry_count(), memory.weighted_size()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_external_caches_are_short_safe_and_unique() {
        let content = Content { block: BlockId::generate(), files: u64::MAX, generation: u32::MAX };
        let hostile: Arc<str> = "{a=~\"../../\r\nflush_all \u{0}\"}".repeat(100).into();
        let parts = [
            CachedItem::Postings(u64::MAX),
            CachedItem::Expanded(hostile),
            CachedItem::Expanded("".into()),
            CachedItem::Piece { file: File::Index, start: 0, len: 1 },
            CachedItem::Piece { file: File::Index, start: 0, len: 2 },
            CachedItem::Piece { file: File::Segment(0), start: 0, len: 1 },
            CachedItem::Piece { file: File::Segment(u32::MAX), start: u64::MAX, len: u64::MAX },
        ];
        let names: std::collections::BTreeSet<String> =
            parts.iter().map(|part| Key { content, part: part.clone() }.to_string()).collect();
        assert_eq!(names.len(), parts.len());
        for name in names {
            assert!(name.len() <= 160 && name.bytes().all(|byte| byte.is_ascii_graphic()), "{name}");
        }
    }
}
