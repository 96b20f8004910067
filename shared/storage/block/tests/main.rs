//! The tests of the public interface. They are one program, because each program is compiled and linked separately.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a failed step fails the test")]

mod encodings;
mod listing;
mod shipper;

use farview_block::inventory::garbage::Policy;
use farview_block::{BlockId, BlockKind, DeletionMark, Inventory, MarkReason, change};
use farview_objstore::Bucket;

/// Deletes a block as an operator does: with a mark and a cleanup.
async fn delete(bucket: &Bucket, id: BlockId) {
    change::mark(bucket, DeletionMark::new(id, &MarkReason::Order("test".to_owned()), 0)).await.unwrap();
    let policy = Policy { now: bucket.now() + 60_000, delete_delay: 0, consistency_delay: 0, is_expired: &|_| false };
    let plan = Inventory::read(bucket).await.unwrap().garbage(BlockKind::Series, policy);
    let garbage = plan.garbage.iter().find(|garbage| garbage.id == id).unwrap();
    assert!(change::delete(bucket, garbage).await.unwrap());
}
