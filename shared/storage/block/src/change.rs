//! Marks, unmarks and deletes blocks. All functions take the [folder](crate::BlockKind::folder) of the block.

use crate::inventory::garbage::{Garbage, Reason};
use crate::inventory::provenance::is_tombstone;
use crate::{BlockId, BlockMeta, DeletionMark, MarkFile};
use bytes::Bytes;
use farview_objstore::{Bucket, BucketError, Object};
use futures::FutureExt as _;
use futures::future::BoxFuture;

/// Maximum size of a mark or another small object, in bytes.
pub const MAX_SMALL_OBJECT: u64 = 1 << 20;

/// The operations on a bucket that deleting needs. The simulation of the compactors has another implementation.
pub trait Objects: Send + Sync {
    /// Lists the objects in a folder, sorted by key.
    fn list(&self, folder: &str) -> impl Future<Output = Result<Vec<Object>, BucketError>> + Send;
    /// Reads a small object.
    fn get(&self, key: &str) -> impl Future<Output = Result<Bytes, BucketError>> + Send;
    /// Deletes an object.
    fn delete(&self, key: &str) -> impl Future<Output = Result<(), BucketError>> + Send;
    /// Deletes an empty folder, if the bucket keeps folders as objects.
    fn delete_empty_folder(&self, _folder: &str) -> impl Future<Output = Result<(), BucketError>> + Send {
        async { Ok(()) }
    }
}

impl Objects for Bucket {
    async fn list(&self, folder: &str) -> Result<Vec<Object>, BucketError> {
        Bucket::list(self, folder).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, BucketError> {
        Bucket::get(self, key, MAX_SMALL_OBJECT).await
    }

    async fn delete(&self, key: &str) -> Result<(), BucketError> {
        Bucket::delete(self, key).await
    }

    async fn delete_empty_folder(&self, folder: &str) -> Result<(), BucketError> {
        Bucket::delete_empty_folder(self, folder).await
    }
}

fn mark_key(id: BlockId) -> String {
    format!("{id}/{}", DeletionMark::NAME)
}

/// Marks a block for deletion, in place of any earlier mark.
///
/// # Errors
/// [`BucketError`] if the mark cannot be written.
pub fn mark(folder: &Bucket, mark: DeletionMark) -> BoxFuture<'_, Result<(), BucketError>> {
    let json = serde_json::to_vec(&mark).unwrap_or_default();
    async move { folder.put(&mark_key(mark.id), json.into()).await }.boxed()
}

/// Removes the deletion mark of a block.
///
/// # Errors
/// [`BucketError`] if the mark cannot be deleted.
pub fn unmark(folder: &impl Objects, id: BlockId) -> BoxFuture<'_, Result<(), BucketError>> {
    async move { folder.delete(&mark_key(id)).await }.boxed()
}

async fn has_tombstone(folder: &impl Objects, key: &str) -> Result<bool, BucketError> {
    match folder.get(key).await {
        Err(error) if error.is_not_found() => Ok(false),
        read => Ok(BlockMeta::parse(&read?, key).is_ok_and(|meta| is_tombstone(&meta))),
    }
}

/// Deletes garbage. Returns `false` if the block stays, because its mark has been removed or its upload finished since the listing.
///
/// `meta.json` is deleted first, so that no reader starts to read the block. The deletion mark is deleted last, so that an incomplete deletion
/// can be recognised.
///
/// # Errors
/// [`BucketError`] if an object cannot be deleted. A retry continues where the deletion has stopped.
pub async fn delete(folder: &impl Objects, garbage: &Garbage) -> Result<bool, BucketError> {
    let name = garbage.id.to_string();
    let meta = format!("{name}/meta.json");
    let mark = mark_key(garbage.id);
    let mut keys: Vec<String> = folder.list(&name).await?.into_iter().map(|object| object.key).collect();
    match garbage.reason {
        Reason::Marked(_) | Reason::InterruptedDeletion if !keys.contains(&mark) => return Ok(keys.is_empty()),
        Reason::AbandonedUpload(_) if keys.contains(&meta) && !has_tombstone(folder, &meta).await? => return Ok(false),
        // A compactor puts a tombstone there before it deletes the files.
        Reason::AbandonedUpload(_) | Reason::BesideTombstone => keys.retain(|key| *key != meta && *key != mark),
        _ => keys.sort_by_key(|key| (*key != meta, *key == mark)),
    }
    for key in keys {
        folder.delete(&key).await?;
    }
    folder.delete_empty_folder(&name).await?;
    Ok(true)
}
