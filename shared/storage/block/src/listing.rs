//! Lists the blocks of a bucket.

use crate::{BlockId, DeletionMark, MarkFile, MarkReason, NoCompactMark, NoDownsampleMark};
use farview_objstore::{Bucket, BucketError, Object};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// The folder of the journals of receivers and rulers.
pub const JOURNALS: &str = "farview/journal";

/// The object in the folder of a block that says that one of its checksums is wrong.
pub(crate) const DAMAGE_MARK: &str = "farview-damage-mark.json";

/// The objects of one block.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BlockObjects {
    /// `meta.json`. Without it, the block is incomplete or is being deleted.
    pub meta: Option<Object>,
    /// Requests the deletion of the block.
    pub deletion_mark: Option<Object>,
    /// The reason in the deletion mark, once that has been read.
    pub mark_reason: Option<MarkReason>,
    /// A fault that reading the files has revealed.
    pub fault: Option<String>,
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

/// Number of objects outside of blocks after which the listing of the whole bucket ends. A bucket may have millions of them.
const MAX_OTHER_OBJECTS: usize = 500;

fn folder_of(key: &str) -> &str {
    key.split_once('/').map_or(key, |(folder, _)| folder)
}

/// Returns the objects of all blocks, and a few others.
async fn list_objects(bucket: &Bucket) -> Result<Vec<Object>, BucketError> {
    let (mut others, mut is_sorted, mut last) = (0, true, String::new());
    let goes_on = |key: &str| {
        others += usize::from(folder_of(key).parse::<BlockId>().is_err());
        // The key of a folder that is an object comes without its slash.
        is_sorted &= last.as_str() <= key || last.starts_with(key);
        key.clone_into(&mut last);
        others <= MAX_OTHER_OBJECTS
    };
    let mut objects = match bucket.list_while("", goes_on).await {
        Ok(objects) if others <= MAX_OTHER_OBJECTS => return Ok(objects),
        Ok(objects) if is_sorted => objects,
        // An unsorted listing may have only some objects of a block. A listing with an invalid key has none.
        Ok(_) | Err(BucketError::ForeignKey { .. }) => Vec::new(),
        Err(error) => return Err(error),
    };
    // Names of blocks begin with a digit, so a sorted listing has usually shown all of them. The names of the folders prove it.
    let mut folders = bucket.folders().await?;
    let listed: BTreeSet<&str> = objects.iter().map(|object| folder_of(&object.key)).collect();
    folders.retain(|name| name.parse::<BlockId>().is_ok() && !listed.contains(name.as_str()));
    objects.extend(list_folders(bucket, folders).await?);
    Ok(objects)
}

async fn list_folders(bucket: &Bucket, folders: Vec<String>) -> Result<Vec<Object>, BucketError> {
    let lists = stream::iter(folders).map(|folder| async move { bucket.list(&folder).await });
    lists.buffered(FOLDERS_AT_ONCE).try_concat().await
}

/// Lists the blocks of a bucket. Other objects are ignored.
///
/// # Errors
/// [`BucketError`] if the bucket cannot be listed completely.
pub async fn list(bucket: &Bucket) -> Result<Listing, BucketError> {
    Ok(by_block(list_objects(bucket).await?))
}

/// Like [`list`], for some blocks, with one request for each.
pub(crate) async fn list_some(bucket: &Bucket, ids: &BTreeSet<BlockId>) -> Result<Listing, BucketError> {
    Ok(by_block(list_folders(bucket, ids.iter().map(BlockId::to_string).collect()).await?))
}

fn by_block(objects: Vec<Object>) -> Listing {
    let mut listing = Listing::default();
    let mut damage_marks = Vec::new();
    let mut written = BTreeMap::new();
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
            DAMAGE_MARK => damage_marks.push((id, object)),
            path => {
                if path == "index" || path.starts_with("chunks/") {
                    let last = written.entry(id).or_insert(i64::MIN);
                    *last = object.modified.max(*last);
                }
                block.files.insert(path.to_owned(), object.size);
            }
        }
    }
    for (id, mark) in damage_marks {
        if written.get(&id).is_some_and(|time| *time <= mark.modified) {
            listing.blocks.entry(id).or_default().fault = Some(format!("a checksum is wrong, as {} records", mark.key));
        }
    }
    listing
}
