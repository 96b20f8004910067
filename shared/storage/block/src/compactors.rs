//! Reads the reports that running compactors keep in their bucket.

use farview_facts::Service;
use farview_facts::bucket::{COMPACTORS, REPORT_INTERVAL};
use farview_objstore::{Bucket, BucketError};

/// Maximum size of a report, in bytes.
const MAX_REPORT_BYTES: u64 = 1 << 20;
/// Maximum number of compactors whose reports are read.
const MAX_COMPACTORS: usize = 128;

/// Returns the reports of the running compactors. Those of Thanos have none.
///
/// # Errors
/// [`BucketError`] if the bucket cannot be read.
pub async fn reports(bucket: &Bucket) -> Result<Vec<Service>, BucketError> {
    let mut objects = bucket.list(COMPACTORS).await?;
    objects.retain(|object| bucket.now() - object.modified < 3 * REPORT_INTERVAL);
    let mut compactors = Vec::new();
    for object in objects.iter().take(MAX_COMPACTORS) {
        let bytes = match bucket.get(&object.key, MAX_REPORT_BYTES).await {
            Err(error) if error.is_not_found() => continue,
            bytes => bytes?,
        };
        compactors.extend(serde_json::from_slice(&bytes).ok().map(|compactor: Service| {
            // Both know their difference to the clock of the bucket.
            let behind = compactor.buckets.first().map_or(0, |theirs| theirs.clock_ahead);
            Service { clock_ahead: bucket.facts().clock_ahead.saturating_sub(behind), ..compactor }
        }));
    }
    Ok(compactors)
}
