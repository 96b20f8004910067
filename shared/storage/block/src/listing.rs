//! Lists the blocks of a bucket.

use crate::{BlockId, DeletionMark, MarkFile, MarkReason, NoCompactMark, NoDownsampleMark};
use compact_str::CompactString;
use farview_objstore::{Bucket, BucketError, Object};
use futures::{StreamExt, TryStreamExt, stream};
use litemap::LiteMap;
use std::collections::{BTreeMap, BTreeSet};

/// The folder of the journals of receivers and rulers.
pub const JOURNALS: &str = "farview/journal";

/// The object in the folder of a block that says that one of its checksums is wrong.
pub(crate) const DAMAGE_MARK: &str = "farview-damage-mark.json";

/// Time after the index by which an upload has written `meta.json`, in ms.
const META_WITHIN: i64 = 60_000;

/// The objects of one block.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BlockObjects {
    /// `meta.json`. Without it, the block is incomplete or is being deleted.
    pub meta: Option<Object>,
    /// Requests the deletion of the block.
    pub deletion_mark: Option<Box<Object>>,
    /// The reason in the deletion mark, once that has been read.
    pub mark_reason: Option<MarkReason>,
    /// A fault that reading the files has revealed.
    pub fault: Option<String>,
    /// Excludes the block from compaction.
    pub no_compact_mark: Option<Box<Object>>,
    /// Excludes the block from downsampling.
    pub no_downsample_mark: Option<Box<Object>>,
    /// Sizes of all other objects in bytes, by path within the block.
    pub files: LiteMap<CompactString, u64>,
    /// Time of the last change to any of its objects, in ms since the epoch.
    pub modified: i64,
}

impl BlockObjects {
    /// Returns the size of the files in bytes, without metadata and marks.
    pub fn size(&self) -> u64 {
        self.files.values().sum()
    }

    /// Returns whether it has chunks and an index, but neither `meta.json` nor a deletion mark. Uploads write `meta.json` right after the index.
    pub fn lacks_only_meta(&self) -> bool {
        let has_data = || self.files.contains_key("index") && self.files.keys().any(|path| path.starts_with("chunks/"));
        self.meta.is_none() && self.deletion_mark.is_none() && has_data()
    }

    /// Returns whether it [lacks only `meta.json`](Self::lacks_only_meta) for longer than a running upload does. `now` is in ms.
    pub(crate) fn may_have_lost_meta(&self, now: i64) -> bool {
        self.lacks_only_meta() && now - self.modified > META_WITHIN
    }
}

/// The blocks of a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// Blocks by ID, including incomplete ones.
    pub blocks: BTreeMap<BlockId, BlockObjects>,
}

/// Number of listed objects that are in memory at a time.
const BATCH: usize = 1_000;

/// Number of block folders to list at a time.
const FOLDERS_AT_ONCE: usize = 32;

/// Number of objects outside of blocks after which the listing of the whole bucket ends. A bucket may have millions of them.
const MAX_OTHER_OBJECTS: usize = 500;

fn folder_of(key: &str) -> &str {
    key.split_once('/').map_or(key, |(folder, _)| folder)
}

/// Lists the blocks of a bucket. Other objects are ignored.
///
/// # Errors
/// [`BucketError`] if the bucket cannot be listed completely.
pub async fn list(bucket: &Bucket) -> Result<Listing, BucketError> {
    let mut others = 0;
    let mut is_sorted = true;
    let mut last = String::new();
    let goes_on = |key: &str| {
        others += usize::from(folder_of(key).parse::<BlockId>().is_err());
        // The key of a folder that is an object comes without its slash.
        is_sorted &= last.as_str() <= key || last.starts_with(key);
        key.clone_into(&mut last);
        others <= MAX_OTHER_OBJECTS
    };
    let mut found = ByBlock::default();
    match bucket.list_in_batches("", BATCH, goes_on, |objects| found.add(objects)).await {
        Ok(()) if others <= MAX_OTHER_OBJECTS => return Ok(found.finish()),
        Ok(()) if is_sorted => {}
        // An unsorted listing may have only some objects of a block, and so may one that ends at an invalid key.
        Ok(()) | Err(BucketError::ForeignKey { .. }) => found = ByBlock::default(),
        Err(error) => return Err(error),
    }
    // Names of blocks begin with a digit, so a sorted listing has usually shown all of them. The names of the folders prove it.
    let mut folders = bucket.folders().await?;
    folders.retain(|name| name.parse().is_ok_and(|id| !found.blocks.contains_key(&id)));
    list_folders(bucket, folders, found).await
}

async fn list_folders(bucket: &Bucket, folders: Vec<String>, mut found: ByBlock) -> Result<Listing, BucketError> {
    let lists = stream::iter(folders).map(|folder| async move { bucket.list(&folder).await });
    let mut lists = lists.buffered(FOLDERS_AT_ONCE);
    while let Some(objects) = lists.try_next().await? {
        found.add(objects);
    }
    Ok(found.finish())
}

/// Like [`list`], for some blocks, with one request for each.
pub(crate) async fn list_some(bucket: &Bucket, ids: &BTreeSet<BlockId>) -> Result<Listing, BucketError> {
    list_folders(bucket, ids.iter().map(BlockId::to_string).collect(), ByBlock::default()).await
}

/// A listing in progress.
#[derive(Default)]
struct ByBlock {
    blocks: BTreeMap<BlockId, BlockObjects>,
    damage_marks: Vec<(BlockId, Object)>,
    /// The time of the last change to the index or a segment, in ms.
    written: BTreeMap<BlockId, i64>,
}

impl ByBlock {
    fn add(&mut self, objects: Vec<Object>) {
        for of_block in objects.chunk_by(|a, b| folder_of(&a.key) == folder_of(&b.key)) {
            let Ok(id) = folder_of(&of_block[0].key).parse::<BlockId>() else { continue };
            for object in of_block {
                self.add_object(id, object, of_block.len() - 1);
            }
        }
    }

    fn add_object(&mut self, id: BlockId, object: &Object, expected_files: usize) {
        // Some servers list an empty folder as an object.
        let Some((_, path)) = object.key.split_once('/').filter(|(_, path)| *path != "chunks") else { return };
        let new = || BlockObjects { files: LiteMap::with_capacity(expected_files), ..BlockObjects::default() };
        let block = self.blocks.entry(id).or_insert_with(new);
        block.modified = block.modified.max(object.modified);
        match path {
            "meta.json" => block.meta = Some(object.clone()),
            DeletionMark::NAME => block.deletion_mark = Some(object.clone().into()),
            NoCompactMark::NAME => block.no_compact_mark = Some(object.clone().into()),
            NoDownsampleMark::NAME => block.no_downsample_mark = Some(object.clone().into()),
            DAMAGE_MARK => self.damage_marks.push((id, object.clone())),
            path => {
                if path == "index" || path.starts_with("chunks/") {
                    let last = self.written.entry(id).or_insert(i64::MIN);
                    *last = object.modified.max(*last);
                }
                block.files.insert(path.into(), object.size);
            }
        }
    }

    fn finish(mut self) -> Listing {
        for (id, mark) in self.damage_marks {
            if self.written.get(&id).is_some_and(|time| *time <= mark.modified) {
                self.blocks.entry(id).or_default().fault =
                    Some(format!("a checksum is wrong, as {} records", mark.key));
            }
        }
        Listing { blocks: self.blocks }
    }
}
