//! The cleanup of blocks and roll-ups, which also ends the deletions of series.

use super::{Listings, Service};
use crate::cancel::Cancellation;
use crate::deletion::remaining;
use crate::group::DAY;
use crate::schedule::Round;
use crate::storage::Storage;
use farview_block::deletions::Outcome;
use farview_block::inventory::garbage::{Garbage, Policy};
use farview_block::{BlockId, BlockKind, checksums};
use farview_model::error::with_causes;
use std::collections::BTreeMap;

/// Time for which an outcome is kept, ms. A job that has begun before a cancellation must end within this time.
const KEEP_OUTCOMES: i64 = 7 * DAY;

impl Service {
    /// Does one round of cleanup. With `everything`, this includes the cleanup of other compactors. An invalid request counts as a failure.
    pub(super) async fn clean(&self, everything: bool) -> anyhow::Result<Round> {
        let mut listings = self.list().await?;
        if listings.may_be_outdated() && !self.garbage(&listings).is_empty() {
            self.blocks.has_changed();
            self.rollups.has_changed();
            listings = self.list().await?;
        }
        if self.blocks.is_paused(&listings.blocks) {
            return Ok(Round::default());
        }
        let mut round = self.restore(&listings).await;
        let restored = round.done;
        while round.has_progress() {
            listings = self.list().await?;
            round = self.restore(&listings).await;
        }
        round.done += restored;
        self.make_final(&mut listings).await?;
        let was_fresh = !self.blocks.is_stale(&listings.blocks);
        let Some(faults) = self.blocks.stop.run_until_cancelled(self.check_successors(&listings)).await else {
            return Ok(round);
        };
        if was_fresh && self.blocks.is_stale(&listings.blocks) {
            // Reading has taken long. The next round has a new listing, and does not read these blocks again.
            return Ok(Round { again: 1, ..round });
        }
        round.failed += faults.len();
        listings.inventory = listings.inventory.with_faults(&faults);
        let Listings { rollups, blocks, inventory, .. } = &listings;
        let open = &inventory.deletions;
        open.problems.iter().for_each(|problem| tracing::error!("{problem}"));
        round.failed += open.problems.len();
        round = round.plus(self.blocks.clean(blocks, inventory, BlockKind::Series, everything).await);
        round = round.plus(self.rollups.clean(rollups, inventory, BlockKind::Rollup, true).await);
        if !listings.due().is_empty() || !open.outcomes.is_empty() {
            round.done += self.finish_deletions().await?;
        }
        Ok(round)
    }

    fn garbage(&self, listings: &Listings) -> Vec<Garbage> {
        let policy = Policy {
            now: listings.blocks.time,
            delete_delay: self.blocks.pace.delete_delay,
            consistency_delay: 0,
            is_expired: &|_| false,
        };
        let inventory = &listings.inventory;
        let mut garbage = BlockKind::ALL.map(|kind| inventory.garbage(kind, policy).garbage).concat();
        garbage.retain(|one| !listings.blocks.excluded.contains_key(&one.id));
        garbage
    }

    /// Reads the blocks that keep the samples of the garbage. Returns the faults.
    async fn check_successors(&self, listings: &Listings) -> BTreeMap<BlockId, String> {
        let inventory = &listings.inventory;
        let garbage = self.garbage(listings);
        let mut checked = self.checked.lock().await;
        let faults = checksums::check_successors(&self.blocks.worker.bucket, inventory, &garbage, &mut checked).await;
        for (id, fault) in &faults {
            tracing::error!(block = %id, fault, "the blocks that this block was made of are kept");
            self.blocks.has_changed();
            self.rollups.has_changed();
        }
        faults
    }

    /// Does the next step of each cancellation.
    pub(super) async fn restore(&self, listings: &Listings) -> Round {
        let mut round = Round::default();
        for id in listings.inventory.deletions.cancelled() {
            match self.restore_one(listings, id).await {
                Ok(false) => {}
                // The listings are out of date for the other ones.
                Ok(true) => {
                    self.blocks.has_changed();
                    self.rollups.has_changed();
                    return Round { done: 1, ..round };
                }
                Err(error) => {
                    tracing::error!(
                        "{}; to give up the cancellation, remove {}",
                        with_causes(error.as_ref()),
                        Outcome::key(id)
                    );
                    round.failed += 1;
                }
            }
        }
        round
    }

    /// Returns whether marks have changed, or the cancellation has ended.
    async fn restore_one(&self, listings: &Listings, id: BlockId) -> anyhow::Result<bool> {
        let bucket = &self.blocks.worker.bucket;
        let has_changed = Cancellation::new(bucket, id, &listings.inventory).advance().await?;
        if let Some(request) =
            listings.inventory.deletions.requests.iter().find(|request| request.id == id && !has_changed)
        {
            request.finish(bucket, Outcome::Cancelled).await?;
            tracing::info!(%id, "restored the blocks of a cancelled deletion");
            return Ok(true);
        }
        Ok(has_changed)
    }

    /// Ends the time for cancelling those requests for which only the deletion of the old blocks remains.
    async fn make_final(&self, listings: &mut Listings) -> anyhow::Result<()> {
        let blocks = &self.blocks;
        let now = listings.rollups.time;
        let marked_until = listings.blocks.time.saturating_sub(blocks.pace.delete_delay);
        for request in listings.due() {
            if listings.inventory.deletions.outcome(&request).is_none()
                && remaining(&blocks.worker.bucket, &request, &listings.inventory, now, marked_until).await?.is_empty()
                && blocks.storage.create(&Outcome::key(request.id), Outcome::Final.text().into()).await?
            {
                listings.inventory.deletions.outcomes.insert(request.id, (Outcome::Final, now));
            }
        }
        Ok(())
    }

    /// Replaces the requests that are finished with their records, and deletes old outcomes. Returns the number of these requests.
    async fn finish_deletions(&self) -> anyhow::Result<usize> {
        let mut finished = 0;
        let listings = self.list().await?;
        let bucket = &self.blocks.worker.bucket;
        let open = &listings.inventory.deletions;
        let now = listings.rollups.time;
        for request in listings.due().iter().filter(|request| open.outcome(request) == Some(Outcome::Final)) {
            if remaining(bucket, request, &listings.inventory, now, i64::MIN).await?.is_empty() {
                request.finish(bucket, Outcome::Final).await?;
                tracing::info!(id = %request.id, "finished a deletion of series");
                // The blocks that were exempt from it can be merged.
                self.blocks.has_changed();
                finished += 1;
            }
        }
        for (id, (_, time)) in &open.outcomes {
            if now - time > KEEP_OUTCOMES && open.requests.iter().all(|request| request.id != *id) {
                bucket.delete(&Outcome::key(*id)).await?;
            }
        }
        Ok(finished)
    }
}
