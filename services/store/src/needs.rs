//! Tries the bucket, so that a store that is cut off from it steps aside before a query fails.

use crate::block_set::BlockSet;
use crate::status::Status;
use arc_swap::ArcSwap;
use farview_block::BlockId;
use farview_objstore::{Bucket, Purpose};
use farview_siblings::{Kind, Need, StepAside};
use std::sync::Arc;

/// A folder without objects, whose listing is short.
const EMPTY_FOLDER: &str = "farview/empty";

/// Adds reading and listing the bucket to the needs of the store. Listings cost more, so they are tried only after a sync has failed.
pub(crate) fn add_to(
    step_aside: &StepAside,
    bucket: &Bucket,
    blocks: Arc<ArcSwap<BlockSet>>,
    status: Arc<ArcSwap<Status>>,
) {
    let bucket = bucket.purpose(Purpose::Sync);
    step_aside.add(move || {
        let set = blocks.load();
        let ends = [set.blocks.last_key_value(), set.blocks.first_key_value()];
        let ends = ends.into_iter().flatten().map(|(id, _)| *id).collect();
        let listed = bucket.clone();
        let list = async move { listed.list(EMPTY_FOLDER).await.map(drop).map_err(|error| error.to_string()) };
        let has_failed = status.load().listing_error.is_some();
        vec![
            Need::new(Kind::Bucket, "the bucket", true, find_any(bucket.clone(), ends)),
            Need::new(Kind::Bucket, "the listing of the bucket", has_failed, list),
        ]
    });
}

/// Succeeds if the bucket has one of these blocks. One of them may have been deleted, but a lost volume has none. Without blocks, any answer of the
/// bucket is enough.
async fn find_any(bucket: Bucket, blocks: Vec<BlockId>) -> Result<(), String> {
    if blocks.is_empty() {
        let error = bucket.size(EMPTY_FOLDER).await.err().filter(|error| !error.is_not_found());
        return error.map_or(Ok(()), |error| Err(error.to_string()));
    }
    let mut result = Ok(());
    for id in blocks {
        match bucket.size(&format!("{id}/meta.json")).await {
            Ok(_) => return Ok(()),
            Err(error) if error.is_not_found() => result = Err(error.to_string()),
            Err(error) => return Err(error.to_string()),
        }
    }
    result
}
