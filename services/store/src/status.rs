//! The result of the last synchronization with the bucket.

use crate::hash_shard::shard_of;
use farview_block::filter::Excluded;
use farview_block::lineage::{labels, sources};
use farview_block::{BlockId, BlockMeta, Fetched};
use farview_model::time::rfc3339;
use farview_model::{HashSelection, Labels};
use farview_proto::thanos::info::HashShard;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::time::Instant;

/// Time without a successful listing after which answers report that blocks may be missing, in ms.
const OUTDATED_AFTER: i64 = 30 * 60_000;
/// The same if no listing has failed: it hangs, or the store was suspended. Receivers drop samples an hour after their upload.
const OVERDUE_AFTER: i64 = 45 * 60_000;
/// Age up to which samples are still served by the sidecar or receiver that uploads them, in ms.
const FRESH_FOR: i64 = 60 * 60_000;

/// The result of the last sync.
#[derive(Debug, Clone, Default)]
pub(crate) struct Status {
    /// The error of the last listing, if it failed.
    pub(crate) listing_error: Option<String>,
    /// Time of the last successful sync, in ms; 0 if there was none.
    pub(crate) synced: i64,
    /// The same time by two local clocks. The first one stops while a machine is suspended, and the second one can be set back.
    pub(crate) synced_locally: Option<(Instant, SystemTime)>,
    /// See [`farview_storeapi::EndpointInfo::listed_until`].
    pub(crate) listed_until: i64,
    /// Set if listings have failed for a long time: unknown blocks may have samples up to this time, in ms.
    pub(crate) failed_until: Option<i64>,
    /// Blocks that cannot be served, with the reason as text.
    pub(crate) unreadable: Vec<(BlockId, String)>,
    /// Everything that the listing has found.
    pub(crate) fetched: Arc<Fetched>,
    /// The external labels of all blocks in the bucket, and of those that roll-ups were made of.
    pub(crate) streams: Vec<Labels>,
    /// See [`farview_storeapi::EndpointInfo::other_times`].
    pub(crate) other_times: Vec<farview_storeapi::TsdbInfo>,
    /// The part of the blocks that the selector keeps, if it divides them by their IDs.
    pub(crate) hash_shard: Option<HashShard>,
    /// The `hashmod` that selects this part.
    pub(crate) selection: Option<HashSelection>,
    /// Blocks that were filtered out.
    pub(crate) excluded: BTreeMap<BlockId, Excluded>,
    /// Blocks without `meta.json`: they are being uploaded or deleted.
    pub(crate) partial: Vec<BlockId>,
}

impl Status {
    /// Returns the blocks that a `hashmod` leaves to other stores. Other selectors may drop a block for good.
    fn in_other_shards(&self) -> impl Iterator<Item = &BlockMeta> {
        let is_of_others =
            |meta: &&BlockMeta| self.selection.as_ref().is_some_and(|own| !own.kept.contains(&shard_of(own, meta)));
        let ids = self.excluded.iter().filter(|(_, reason)| **reason == Excluded::Label && self.selection.is_some());
        ids.filter_map(|(id, _)| self.fetched.blocks.get(id))
            .filter(|block| block.deletion.is_none())
            .map(|block| &*block.meta)
            .filter(is_of_others)
    }

    /// Returns a test of whether another shard has all series of a block with at most this resolution, in ms.
    pub(crate) fn has_finer_copy(&self, resolution: i64) -> impl Fn(&BlockMeta) -> bool {
        let is_fine =
            |meta: &&BlockMeta| meta.thanos.as_ref().is_some_and(|thanos| thanos.downsample.resolution <= resolution);
        let finer = Vec::from_iter(self.in_other_shards().filter(is_fine));
        move |own| {
            // A retention by metric removes series from the finer block.
            let is_copy =
                |other: &BlockMeta| sources(other) == sources(own) && other.stats.num_series >= own.stats.num_series;
            finer.iter().any(|other| other.range() == own.range() && labels(other) == labels(own) && is_copy(other))
        }
    }

    /// Records that a listing has failed at the time `now`, in ms.
    pub(crate) fn listing_failed(&mut self, error: String, now: i64) {
        self.listing_error = Some(error);
        self.failed_until = (self.synced > 0 && now - self.synced > OUTDATED_AFTER).then_some(now - FRESH_FOR);
    }

    /// Returns the time up to which unknown blocks may have samples if the last listing is outdated, in ms.
    pub(crate) fn unknown_until(&self) -> Option<i64> {
        let age = self
            .synced_locally
            .map(|(steady, wall)| steady.elapsed().max(farview_host::now().duration_since(wall).unwrap_or_default()));
        let age = age.map(|age| age.as_millis() as i64).filter(|age| *age > OVERDUE_AFTER);
        self.failed_until.max(age.map(|age| self.synced + age - FRESH_FOR))
    }

    /// Returns the reason why new blocks are not found, if there is one.
    fn trouble(&self) -> Option<&str> {
        self.listing_error.as_deref().or(self.unknown_until().map(|_| "no listing has finished for a long time"))
    }

    /// Returns the messages for operators.
    pub(crate) fn notices(&self) -> Vec<String> {
        let trouble = self.trouble().map(|why| format!("the bucket cannot be listed, new blocks are not found: {why}"));
        let unreadable = self.unreadable.iter().map(|(_, why)| why.clone());
        trouble.into_iter().chain(unreadable).collect()
    }

    /// Returns messages about data that may be missing from a response whose range begins at `mint`, in ms. The times of an unreadable
    /// block are unknown, but its ULID contains the creation time, which is after all of its samples.
    pub(crate) fn missing_since(&self, mint: i64) -> Vec<String> {
        let may_hold = |id: &BlockId| id.time() >= mint;
        let unreadable = self.unreadable.iter().filter(|(id, _)| may_hold(id)).map(|(_, why)| why.clone());
        let outdated = self.trouble().filter(|_| self.unknown_until().is_some_and(|until| mint <= until));
        let outdated = outdated.map(|why| {
            format!(
                "blocks uploaded since {} are missing, because the bucket cannot be listed: {why}",
                rfc3339(self.synced)
            )
        });
        unreadable.chain(outdated).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outdated_listing_is_reported_for_all_but_fresh_samples() {
        let synced = 100 * FRESH_FOR;
        let mut status = Status { synced, ..Status::default() };
        status.listing_failed("timeout".to_owned(), synced + OUTDATED_AFTER);
        assert!(status.missing_since(0).is_empty());
        let now = synced + 24 * FRESH_FOR;
        status.listing_failed("timeout".to_owned(), now);
        let text =
            "blocks uploaded since 1970-01-05T04:00:00Z are missing, because the bucket cannot be listed: timeout";
        assert_eq!(status.missing_since(now - FRESH_FOR), [text]);
        assert!(status.missing_since(now - 300_000).is_empty());
    }
}
