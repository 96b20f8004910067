//! The record of the last complete restore of a bucket. It tells [shippers](crate::Shipper) that no further blocks are going to come back.

use farview_objstore::{Bucket, BucketError};
use serde::{Deserialize, Serialize};

const KEY: &str = "farview/restored.json";
const MAX_BYTES: u64 = 1 << 10;

/// A restore that has finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The time at which the bucket had all blocks of the backup, in Unix ms.
    pub finished: i64,
}

impl Restored {
    /// Replaces the record in a bucket.
    ///
    /// # Errors
    /// [`BucketError`] if it cannot be written.
    pub async fn write(self, bucket: &Bucket) -> Result<(), BucketError> {
        bucket.put(KEY, serde_json::json!(self).to_string().into()).await
    }

    /// Reads the record. An uploader may lack the right to do so, and must go on then.
    pub(crate) async fn read(bucket: &Bucket) -> Option<Self> {
        serde_json::from_slice(&bucket.get(KEY, MAX_BYTES).await.ok()?).ok()
    }
}
