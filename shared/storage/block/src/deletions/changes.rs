//! The blocks that a deletion has changed.
//!
//! The `meta.json` of a rewritten block names the deletion and the old block. So does that of each block that is later merged, downsampled
//! or rolled up from it. All these blocks and their inputs stay in the bucket while the deletion can be cancelled.

use super::Listed;
use crate::lineage::{deletions, inputs};
use crate::{BlockError, BlockId, Fetched, FetchedBlock, MetaFetcher, rollups};
use farview_objstore::Bucket;
use std::collections::{BTreeMap, BTreeSet};

/// Number of `meta.json` files that are read at the same time.
const READS_AT_ONCE: usize = 32;

/// Lists the roll-ups and the blocks of a bucket, in this order.
#[derive(Debug)]
pub struct Listings([MetaFetcher; 2]);

impl Listings {
    /// Prepares the listings of a bucket.
    pub fn new(bucket: &Bucket) -> Self {
        Self([bucket.within(rollups::FOLDER), bucket.clone()].map(|one| MetaFetcher::new(one, None, READS_AT_ONCE)))
    }

    /// Returns the current roll-ups and blocks.
    ///
    /// # Errors
    /// [`BlockError`] if the bucket cannot be listed.
    pub async fn fetch(&mut self) -> Result<[Fetched; 2], BlockError> {
        Ok([self.0[0].fetch().await?, self.0[1].fetch().await?])
    }
}

/// The changes of some deletions.
#[derive(Debug)]
pub struct Changes<'a> {
    /// The blocks and roll-ups that lack the deleted samples, including the marked ones.
    pub results: BTreeMap<BlockId, &'a FetchedBlock>,
}

impl<'a> Changes<'a> {
    /// The time in the deletion mark of a result whose deletion was cancelled, in ms. As with a tombstone, stores ignore the block at
    /// once. They would otherwise prefer it to the restored block for a day.
    pub const DISCARDED: i64 = 1_000;

    /// Finds the changes among the roll-ups and blocks.
    pub fn of(ids: impl IntoIterator<Item = BlockId>, listings: [&'a Fetched; 2]) -> Self {
        let ids = BTreeSet::from_iter(ids);
        let all = listings.into_iter().filter(|_| !ids.is_empty()).flat_map(|listing| listing.blocks.values());
        let results = all.filter(|block| !deletions(&block.meta).is_disjoint(&ids));
        Self { results: results.map(|block| (block.meta.ulid, block)).collect() }
    }

    /// Returns the results that have not been discarded.
    pub fn in_effect(&self) -> impl Iterator<Item = &'a FetchedBlock> {
        self.results.values().copied().filter(|block| block.deletion != Some(Self::DISCARDED))
    }

    /// Returns the IDs of the blocks that the results were made of, and that are not results themselves.
    pub fn originals(&self) -> BTreeSet<BlockId> {
        let all = self.results.values().flat_map(|block| inputs(&block.meta));
        all.filter(|id| !self.results.contains_key(id)).collect()
    }
}

/// Returns the IDs of the blocks and roll-ups that must not be deleted, because they are needed to cancel a deletion. `open` must have
/// been read after the listings.
pub fn kept_blocks(open: &Listed, listings: [&Fetched; 2]) -> BTreeSet<BlockId> {
    let changes = Changes::of(open.reversible(), listings);
    changes.in_effect().flat_map(|block| inputs(&block.meta).into_iter().chain([block.meta.ulid])).collect()
}
