//! The JSON objects of a journal to which all members add, such as [`LATE_BACKLOGS`](crate::LATE_BACKLOGS).
//!
//! Another member may overwrite such an object at the same moment, so an addition counts as stored only when it has been read back.

use farview_objstore::{Bucket, BucketError};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Maximum size of an object, in bytes.
const MAX_BYTES: u64 = 64 << 20;

/// Reads an object, and replaces it if `merge` returns a new content. Returns whether the object was complete.
///
/// # Errors
/// [`BucketError`] if the bucket fails.
pub async fn merge_object<T: Default + Serialize + DeserializeOwned>(
    folder: &Bucket,
    name: &str,
    merge: impl FnOnce(T) -> Option<T>,
) -> Result<bool, BucketError> {
    let stored = match folder.get(name, MAX_BYTES).await {
        Err(error) if error.is_not_found() => T::default(),
        content => serde_json::from_slice(&content?).unwrap_or_else(|error| {
            tracing::error!(%error, "{name} of the journal is damaged, so its entries are lost");
            T::default()
        }),
    };
    let Some(merged) = merge(stored) else { return Ok(true) };
    folder.put(name, serde_json::to_vec(&merged).unwrap_or_default().into()).await?;
    Ok(false)
}
