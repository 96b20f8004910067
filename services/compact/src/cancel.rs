//! Takes back the [changes](Changes) of a deletion.
//!
//! The old blocks lose their deletion marks, and the blocks that were made without the deleted samples get one. No data are written. The
//! compactor then merges, downsamples and rolls up again, and applies other deletions and the retention again.
//!
//! Each step follows from a listing, and can be repeated. Compactors therefore finish an interrupted cancellation, and also take back a
//! block that was being written during it.

use crate::expiry::EXPIRED;
use crate::group::{extension, is_complete, is_live, sources};
use crate::removal::was_rewritten_for;
use crate::rolling::OUTDATED;
use crate::storage::{BucketStorage, Storage};
use crate::work::REPLACED_BY;
use anyhow::{Context, bail, ensure};
use farview_block::deletions::{self, Changes, Listed, Listings, OPEN, Outcome, Request};
use farview_block::lineage::inputs;
use farview_block::{BlockId, DeletionMark, Fetched, FetchedBlock, MarkFile, MetaFetcher, rollups};
use farview_objstore::Bucket;
use std::collections::BTreeSet;

/// A compactor may have read a request this long before it is due, ms.
const LAST_CALL: i64 = 60_000;
/// Maximum size of a deletion mark, bytes.
const MAX_MARK_BYTES: u64 = 1 << 20;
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
        return Ok(request.remove(bucket).await?);
    }
    let mut listings = Listings::new(bucket);
    if open.outcome(request) != Some(Outcome::Cancelled) {
        let decided = decide(bucket, &open, request, listings.fetch().await?.each_ref()).await;
        decided.with_context(|| format!("deletion {id} cannot be cancelled"))?;
    }
    while Cancellation::new(bucket, id, listings.fetch().await?.each_ref()).advance().await? {}
    Ok(request.finish(bucket, Outcome::Cancelled).await?)
}

/// Records that a request is cancelled, if all its changes can be taken back.
async fn decide(bucket: &Bucket, open: &Listed, request: &Request, listings: [&Fetched; 2]) -> anyhow::Result<()> {
    ensure!(request.is_reversible, "it is from an older version or from a backup, and its grace period has ended");
    ensure!(open.outcome(request).is_none(), TOO_LATE);
    let cancellation = Cancellation::new(bucket, request.id, listings);
    cancellation.check_inputs()?;
    cancellation.check_history().await?;
    let storage = BucketStorage::new(bucket.clone(), MetaFetcher::new(bucket.clone(), None, 1));
    storage.probe().await?;
    ensure!(storage.create(&Outcome::key(request.id), Outcome::Cancelled.text().into()).await?, TOO_LATE);
    Ok(())
}

/// Returns the live blocks that must not expire, because a cancellation would have to roll them up again.
pub(crate) fn needed_for_rollups(open: &Listed, listings @ [rollups, blocks]: [&Fetched; 2]) -> Vec<BlockId> {
    let changes = Changes::of(open.reversible(), listings);
    let changed = changes.in_effect().filter(|block| rollups.blocks.contains_key(&block.meta.ulid));
    let rolled = changed.flat_map(|block| inputs(&block.meta)).filter_map(|id| blocks.blocks.get(&id));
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
    /// The roll-ups and the blocks.
    listings: [&'a Fetched; 2],
    changes: Changes<'a>,
}

impl<'a> Cancellation<'a> {
    pub(crate) fn new(bucket: &'a Bucket, id: BlockId, listings: [&'a Fetched; 2]) -> Self {
        Self { bucket, id, listings, changes: Changes::of([id], listings) }
    }

    /// Does the next step. Returns `false` if nothing was left to do.
    pub(crate) async fn advance(&self) -> anyhow::Result<bool> {
        self.check_inputs().with_context(|| format!("cannot restore the blocks of deletion {}", self.id))?;
        let mut has_restored = false;
        for id in self.changes.originals() {
            let successor = self.reason(id).await?.and_then(|text| text.strip_prefix(REPLACED_BY)?.parse().ok());
            if successor.is_some_and(|successor| self.changes.results.contains_key(&successor)) {
                self.bucket.delete(&self.mark_key(id)).await?;
                has_restored = true;
            }
        }
        // Stores must find the old blocks before they ignore the new ones.
        if has_restored {
            return Ok(true);
        }
        for id in self.changes.in_effect().map(|block| block.meta.ulid) {
            let details = format!("deletion {} was cancelled", self.id);
            let mark = DeletionMark { id, version: 1, details, deletion_time: Changes::DISCARDED / 1_000 };
            self.bucket.put(&self.mark_key(id), serde_json::to_vec(&mark)?.into()).await?;
        }
        Ok(self.changes.in_effect().next().is_some())
    }

    /// Checks that no result has the only copy of its samples.
    fn check_inputs(&self) -> anyhow::Result<()> {
        if let Some((id, reason)) = self.listings.iter().find_map(|listing| listing.failed.first_key_value()) {
            bail!("cannot read the meta.json of block {id}: {reason}");
        }
        for id in self.changes.in_effect().flat_map(|block| inputs(&block.meta)) {
            ensure!(self.block(id).is_some_and(is_complete), "the old block {id} is damaged or has been deleted");
        }
        Ok(())
    }

    /// Checks that only compactors that record their inputs have worked on the results.
    async fn check_history(&self) -> anyhow::Result<()> {
        for (id, block) in self.listings.iter().flat_map(|listing| &listing.blocks) {
            let is_recorded =
                !was_rewritten_for(block, &self.id.to_string()) || extension(&block.meta, "inputs").is_some();
            ensure!(is_recorded, "a compactor of an older version has rewritten block {id}");
        }
        for (id, block) in self.changes.in_effect().map(|block| (block.meta.ulid, block)) {
            let is_routine =
                |reason: String| [REPLACED_BY, EXPIRED, OUTDATED].iter().any(|text| reason.starts_with(text));
            let is_own = extension(&block.meta, "result").is_some_and(|result| *result == id.to_string());
            ensure!(
                is_own && self.reason(id).await?.is_none_or(is_routine),
                "a tool has rewritten block {id} or marked it for deletion, which would be undone too"
            );
        }
        Ok(())
    }

    fn block(&self, id: BlockId) -> Option<&'a FetchedBlock> {
        self.listings.iter().find_map(|listing| listing.blocks.get(&id))
    }

    fn mark_key(&self, id: BlockId) -> String {
        match self.listings[0].blocks.contains_key(&id) {
            true => format!("{}/{id}/{}", rollups::FOLDER, DeletionMark::NAME),
            false => format!("{id}/{}", DeletionMark::NAME),
        }
    }

    /// Returns the text in the deletion mark of a block, if it has one.
    async fn reason(&self, id: BlockId) -> anyhow::Result<Option<String>> {
        if self.block(id).is_none_or(is_live) {
            return Ok(None);
        }
        match self.bucket.get(&self.mark_key(id), MAX_MARK_BYTES).await {
            Ok(bytes) => {
                Ok(Some(serde_json::from_slice(&bytes).map_or(String::new(), |mark: DeletionMark| mark.details)))
            }
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
