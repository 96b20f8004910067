//! Marks: small files in the folder of a block that request or prevent operations on it.

use crate::{BlockError, BlockId};
use farview_objstore::Bucket;
use serde::{Deserialize, Serialize};

/// A file that marks a block.
pub trait MarkFile: Serialize + for<'de> Deserialize<'de> {
    /// Name of the file in the folder of the block.
    const NAME: &'static str;
}

/// Requests the deletion of a block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionMark {
    /// The block.
    pub id: BlockId,
    /// Version of the format: 1.
    pub version: u64,
    /// Reason, as free text.
    #[serde(default)]
    pub details: String,
    /// Time of the request, in seconds since the epoch.
    pub deletion_time: i64,
}

/// Marks a block for deletion.
///
/// # Errors
/// [`BlockError`] if the mark cannot be written.
pub async fn mark_for_deletion(bucket: &Bucket, id: BlockId, details: String) -> Result<(), BlockError> {
    let mark = DeletionMark { id, version: 1, details, deletion_time: bucket.now() / 1_000 };
    let json = serde_json::to_vec(&mark).expect("a deletion mark can be serialised");
    Ok(bucket.put(&format!("{id}/{}", DeletionMark::NAME), json.into()).await?)
}

/// Excludes a block from compaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoCompactMark {
    /// The block.
    pub id: BlockId,
    /// Version of the format: 1.
    pub version: u64,
    /// Reason, as free text.
    #[serde(default)]
    pub details: String,
    /// Time of the decision, in seconds since the epoch.
    pub no_compact_time: i64,
    /// Reason, as one of Thanos' keywords, such as `manual`.
    pub reason: String,
}

/// Excludes a block from downsampling.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoDownsampleMark {
    /// The block.
    pub id: BlockId,
    /// Version of the format: 1.
    pub version: u64,
    /// Reason, as free text.
    #[serde(default)]
    pub details: String,
    /// Time of the decision, in seconds since the epoch.
    pub no_downsample_time: i64,
    /// Reason, as one of Thanos' keywords, such as `manual`.
    pub reason: String,
}

impl MarkFile for DeletionMark {
    const NAME: &'static str = "deletion-mark.json";
}

impl MarkFile for NoCompactMark {
    const NAME: &'static str = "no-compact-mark.json";
}

impl MarkFile for NoDownsampleMark {
    const NAME: &'static str = "no-downsample-mark.json";
}
