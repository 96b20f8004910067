//! Takes back the [changes](Changes) of a deletion.
//!
//! The old blocks lose their deletion marks, and the blocks that were made without the deleted samples get one. No data are written. The
//! compactor then merges, downsamples and rolls up again, and applies other deletions and the retention again.
//!
//! Each step follows from a listing, and can be repeated. Compactors therefore finish an interrupted cancellation, and also take back a
//! block that was being written during it.

use crate::group::{is_live, sources};
use crate::storage::{BucketStorage, Storage};
use anyhow::{Context, bail, ensure};
use farview_block::deletions::{self, Changes, OPEN, Outcome, Request};
use farview_block::{
    BlockId, BlockKind, DeletionMark, FetchedBlock, Inventory, Lister, MarkReason, MetaFetcher, Provenance, change,
};
use farview_objstore::Bucket;
use std::collections::BTreeSet;

/// A compactor may have read a request this long before it is due, ms.
const LAST_CALL: i64 = 60_000;
const TOO_LATE: &str = "its old blocks are being deleted";

/// Cancels an open deletion, and restores the blocks that it has changed.
///
/// # Errors
/// If the samples cannot be restored. Nothing has been changed then, unless the bucket has failed.
pub async fn cancel_deletion(bucket: &Bucket, id: BlockId) -> anyhow::Result<()> {
    let open = deletions::read(bucket, OPEN, &[]).await?;
    let request = open.requests.iter().find(|request| request.id == id);
    let request =
        request.with_context(|| format!("there is no open deletion {id}; run the command without flags for a list"))?;
    if bucket.now() < request.due - LAST_CALL {
        // The record keeps a restore from bringing the request back.
        return Ok(request.finish(bucket, Outcome::Cancelled).await?);
    }
    let mut lister = Lister::new(bucket);
    if open.outcome(request) != Some(Outcome::Cancelled) {
        let decided = decide(bucket, request, &lister.list().await?).await;
        decided.with_context(|| format!("deletion {id} cannot be cancelled"))?;
    }
    while Cancellation::new(bucket, id, &lister.list().await?).advance().await? {}
    Ok(request.finish(bucket, Outcome::Cancelled).await?)
}

/// Records that a request is cancelled, if all its changes can be taken back.
async fn decide(bucket: &Bucket, request: &Request, inventory: &Inventory) -> anyhow::Result<()> {
    ensure!(request.is_reversible, "it is from an older version or from a backup, and its grace period has ended");
    ensure!(inventory.deletions.outcome(request).is_none(), TOO_LATE);
    let cancellation = Cancellation::new(bucket, request.id, inventory);
    cancellation.check_inputs()?;
    cancellation.check_history()?;
    let storage = BucketStorage::new(bucket.clone(), MetaFetcher::new(bucket.clone(), None, 1));
    storage.probe().await?;
    ensure!(storage.create(&Outcome::key(request.id), Outcome::Cancelled.text().into()).await?, TOO_LATE);
    Ok(())
}

/// Returns the live blocks that must not expire, because a cancellation would have to roll them up again.
pub(crate) fn needed_for_rollups(inventory: &Inventory) -> Vec<BlockId> {
    let blocks = &inventory.blocks;
    let changes = Changes::of(inventory.deletions.reversible(), inventory);
    let changed = changes.in_effect().filter(|block| inventory.rollups.blocks.contains_key(&block.meta.ulid));
    let rolled = changed.flat_map(|block| Provenance::of(&block.meta).inputs).filter_map(|id| blocks.blocks.get(&id));
    let needed: BTreeSet<_> = rolled.flat_map(keyed_sources).collect();
    let is_needed = |block: &&FetchedBlock| is_live(block) && keyed_sources(block).any(|key| needed.contains(&key));
    blocks.blocks.values().filter(is_needed).map(|block| block.meta.ulid).collect()
}

/// Returns the sources of a block, each with its resolution.
fn keyed_sources(block: &FetchedBlock) -> impl Iterator<Item = (BlockId, i64)> {
    sources(&block.meta).iter().map(|source| (*source, block.meta.resolution()))
}

/// The state of a cancellation in one listing.
pub(crate) struct Cancellation<'a> {
    bucket: &'a Bucket,
    id: BlockId,
    inventory: &'a Inventory,
    changes: Changes<'a>,
}

impl<'a> Cancellation<'a> {
    pub(crate) fn new(bucket: &'a Bucket, id: BlockId, inventory: &'a Inventory) -> Self {
        Self { bucket, id, inventory, changes: Changes::of([id], inventory) }
    }

    /// Does the next step. Returns `false` if nothing was left to do.
    pub(crate) async fn advance(&self) -> anyhow::Result<bool> {
        self.check_inputs().with_context(|| format!("cannot restore the blocks of deletion {}", self.id))?;
        let mut has_restored = false;
        for id in self.changes.originals() {
            if let Some(MarkReason::ReplacedBy(Some(successor))) = self.reason(id)
                && self.changes.results.contains_key(successor)
            {
                change::unmark(&self.folder(id), id).await?;
                has_restored = true;
            }
        }
        // Stores must find the old blocks before they ignore the new ones.
        if has_restored {
            return Ok(true);
        }
        let reason = MarkReason::Order(format!("deletion {} was cancelled", self.id));
        for id in self.changes.in_effect().map(|block| block.meta.ulid) {
            change::mark(&self.folder(id), DeletionMark::new(id, &reason, DeletionMark::LONG_AGO)).await?;
        }
        Ok(self.changes.in_effect().next().is_some())
    }

    /// Checks that no result has the only copy of its samples.
    fn check_inputs(&self) -> anyhow::Result<()> {
        let mut failed = BlockKind::ALL.into_iter().flat_map(|kind| &self.inventory.listing(kind).failed);
        if let Some((id, reason)) = failed.next() {
            bail!("cannot read the meta.json of block {id}: {reason}");
        }
        for id in self.changes.inputs() {
            let is_intact = self.inventory.block(id).is_some_and(FetchedBlock::is_intact);
            ensure!(is_intact, "the old block {id} is damaged or has been deleted");
        }
        for id in self.changes.originals() {
            ensure!(
                self.reason(id) != Some(&MarkReason::ReplacedBy(None)),
                "cannot read the deletion mark of block {id}"
            );
        }
        Ok(())
    }

    /// Checks that only compactors that record their inputs have worked on the results.
    fn check_history(&self) -> anyhow::Result<()> {
        for (entry, block) in self.inventory.described() {
            let provenance = Provenance::of(&block.meta);
            let is_recorded = !provenance.removed.contains(&self.id.to_string()) || !provenance.inputs.is_empty();
            ensure!(is_recorded, "a compactor of an older version has rewritten block {}", entry.id);
        }
        for block in self.changes.in_effect() {
            let id = block.meta.ulid;
            let is_own = Provenance::of(&block.meta).result == Some(id);
            ensure!(
                is_own && !matches!(self.reason(id), Some(MarkReason::Order(_))),
                "a tool has rewritten block {id} or marked it for deletion, which would be undone too"
            );
        }
        Ok(())
    }

    fn folder(&self, id: BlockId) -> Bucket {
        self.inventory.get(id).map_or(BlockKind::Series, |entry| entry.kind).folder(self.bucket)
    }

    /// Returns the reason in the deletion mark of a block, if it has one.
    fn reason(&self, id: BlockId) -> Option<&'a MarkReason> {
        self.inventory.block(id)?.objects.mark_reason.as_ref()
    }
}
