//! Empty objects which prove that a receiver or ruler has written all samples of its journal to blocks when it stopped.
//!
//! It does that on a volume of Thanos, which may be its successor and reads only blocks. The blocks alone do not tell whether more follow.

use farview_objstore::{Bucket, BucketError};

const FOLDER: &str = "farview/flushed";
/// Age up to which the objects are of interest, in ms.
const MAX_AGE: i64 = 24 * 3_600_000;

/// Records that the process with this instance ID has uploaded its last block.
///
/// # Errors
/// If the object cannot be written.
pub async fn write(bucket: &Bucket, instance_id: &str) -> Result<(), BucketError> {
    bucket.put(&format!("{FOLDER}/{instance_id}"), Default::default()).await
}

/// Returns the instance IDs of the last day, each with a time in Unix ms before which its blocks were uploaded.
///
/// # Errors
/// If the bucket cannot be listed.
pub async fn read(bucket: &Bucket) -> Result<Vec<(String, i64)>, BucketError> {
    let recent = bucket.list(FOLDER).await?.into_iter().filter(|object| bucket.now() - object.modified <= MAX_AGE);
    // S3 cuts off the fractions of a second.
    Ok(recent.filter_map(|object| Some((object.key.rsplit('/').next()?.to_owned(), object.modified + 1_000))).collect())
}
