//! Lists the blocks of a bucket.

use crate::{BlockId, DeletionMark, MarkFile, NoCompactMark, NoDownsampleMark};
use farview_objstore::{Bucket, BucketError, Object};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;

/// The objects of one block.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BlockObjects {
    /// `meta.json`. Without it, the block is incomplete or is being deleted.
    pub meta: Option<Object>,
    /// Requests the deletion of the block.
    pub deletion_mark: Option<Object>,
    /// Excludes the block from compaction.
    pub no_compact_mark: Option<Object>,
    /// Excludes the block from downsampling.
    pub no_downsample_mark: Option<Object>,
    /// Sizes of all other objects in bytes, by path within the block.
    pub files: BTreeMap<String, u64>,
    /// Time of the last change to any of its objects, in ms since the epoch.
    pub modified: i64,
}

impl BlockObjects {
    /// Returns the size of the files in bytes, without metadata and marks.
    pub fn size(&self) -> u64 {
        self.files.values().sum()
    }
}

/// The blocks of a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// Blocks by ID, including incomplete ones.
    pub blocks: BTreeMap<BlockId, BlockObjects>,
}

/// Number of block folders to list at a time.
const FOLDERS_AT_ONCE: usize = 32;

/// Lists each block separately, for buckets that contain other objects with keys that cannot be listed.
async fn list_blocks_alone(bucket: &Bucket) -> Result<Vec<Object>, BucketError> {
    let folders = bucket.folders().await?.into_iter().filter(|name| name.parse::<BlockId>().is_ok());
    let lists = stream::iter(folders).map(|folder| async move { bucket.list(&folder).await });
    let lists: Vec<Vec<Object>> = lists.buffered(FOLDERS_AT_ONCE).try_collect().await?;
    Ok(lists.into_iter().flatten().collect())
}

/// Lists the blocks of a bucket. Other objects are ignored.
///
/// # Errors
/// [`BucketError`] if the bucket cannot be listed completely.
pub async fn list(bucket: &Bucket) -> Result<Listing, BucketError> {
    let objects = match bucket.list("").await {
        Err(BucketError::ForeignKey { .. }) => list_blocks_alone(bucket).await?,
        objects => objects?,
    };
    let mut listing = Listing::default();
    for object in objects {
        let Some((id, path)) = object.key.split_once('/') else { continue };
        let Ok(id) = id.parse::<BlockId>() else { continue };
        // Some servers list an empty folder as an object.
        if path == "chunks" {
            continue;
        }
        let block = listing.blocks.entry(id).or_default();
        block.modified = block.modified.max(object.modified);
        match path {
            "meta.json" => block.meta = Some(object),
            DeletionMark::NAME => block.deletion_mark = Some(object),
            NoCompactMark::NAME => block.no_compact_mark = Some(object),
            NoDownsampleMark::NAME => block.no_downsample_mark = Some(object),
            path => {
                block.files.insert(path.to_owned(), object.size);
            }
        }
    }
    Ok(listing)
}
