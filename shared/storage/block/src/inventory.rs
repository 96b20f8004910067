//! The inventory of a bucket: which block has which samples, and which blocks may go.
//!
//! The bucket is the one thing that a user cannot make again. Stores, compactors and tools therefore take these decisions here and nowhere
//! else. Thanos' layout has no manifest, so the inventory is computed from a listing and never stored.
//!
//! # The life of a block
//!
//! Each uploaded block is a *source*. A block that is made from others lists all their sources, so the sources tell which samples a block
//! has. Its time range does not: an import can add one metric to a time that has thousands.
//!
//! A compactor merges the blocks A and B into C:
//!
//! | event | A and B | C |
//! |---|---|---|
//! | the files of C are written | [`Current`](BlockState::Current) | [`Uploading`](BlockState::Uploading) |
//! | its `meta.json` is written | [`Replaced`](BlockState::Replaced) | `Current` |
//! | A and B get deletion marks | [`Retired`](BlockState::Retired), and [`Garbage`] after a delay | `Current` |
//! | C loses a file before that | [`LastCopy`](BlockState::LastCopy): they are served again, and kept | [`Damaged`](BlockState::Damaged) |
//!
//! The invariant: a block is hidden or deleted only if intact blocks have all its sources, or if a retention or an operator says so.
//!
//! - [`state`] gives each block its state, and [`garbage`] proves which may be deleted.
//! - [`needed`] selects the blocks for a query.
//! - [`provenance`] is our extension of `meta.json`, and [`expired`] the part of it about a retention by metric.

pub mod expired;
pub mod garbage;
mod metric_set;
pub mod needed;
pub mod provenance;
pub mod state;

pub use garbage::Garbage;
pub use metric_set::MetricSet;
pub use state::{BlockState, Holders};

use crate::deletions::{self, Listed};
use crate::rollups::{self, Rollup};
use crate::{BlockError, BlockId, Fetched, FetchedBlock, MarkReason, MetaFetcher};
use farview_objstore::Bucket;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Number of `meta.json` files that are read at the same time.
const READS_AT_ONCE: usize = 32;

/// The two kinds of blocks. Each has its own folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BlockKind {
    /// Raw or downsampled series, at the top of the bucket.
    Series,
    /// A [roll-up](rollups).
    Rollup,
}

impl BlockKind {
    /// Both kinds.
    pub const ALL: [Self; 2] = [Self::Series, Self::Rollup];

    /// Returns the folder of these blocks in a bucket.
    pub fn folder(self, bucket: &Bucket) -> Bucket {
        match self {
            Self::Series => bucket.clone(),
            Self::Rollup => bucket.within(rollups::FOLDER),
        }
    }

    /// Returns the name of such a block in messages.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Series => "block",
            Self::Rollup => "roll-up",
        }
    }
}

/// A listed block or roll-up.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Its ID.
    pub id: BlockId,
    /// Its kind.
    pub kind: BlockKind,
    /// Its state.
    pub state: BlockState,
    /// Its metadata and objects, unless `meta.json` is missing or cannot be read.
    pub block: Option<FetchedBlock>,
}

/// The blocks, roll-ups and open deletions of a bucket at one time.
#[derive(Debug, Clone, Default)]
pub struct Inventory {
    /// The listing of the blocks.
    pub blocks: Arc<Fetched>,
    /// The listing of the roll-ups.
    pub rollups: Arc<Fetched>,
    /// The open requests to delete series.
    pub deletions: Listed,
    entries: BTreeMap<BlockId, Entry>,
}

impl Inventory {
    /// Creates the inventory from listings that were made in the order of the arguments. In another order, a new roll-up would seem to have
    /// outlived its blocks, and the old blocks of a new deletion would seem to be garbage.
    pub fn new(rollups: Arc<Fetched>, blocks: Arc<Fetched>, deletions: Listed) -> Self {
        let mut inventory = Self { blocks, rollups, deletions, entries: BTreeMap::new() };
        let unrolled = state::in_damaged_rollups(&inventory.rollups);
        for kind in BlockKind::ALL {
            let listing = Arc::clone(inventory.listing(kind));
            let entry = |(id, state)| (id, Entry { id, kind, state, block: listing.blocks.get(&id).cloned() });
            inventory.entries.extend(state::of_all(&listing, &unrolled).into_iter().map(entry));
        }
        inventory
    }

    /// Lists a bucket once.
    ///
    /// # Errors
    /// [`BlockError`] if the bucket cannot be listed.
    pub fn read(bucket: &Bucket) -> BoxFuture<'_, Result<Self, BlockError>> {
        async { Lister::new(bucket).list().await }.boxed()
    }

    /// Returns the inventory with faults that only reading the blocks reveals.
    #[must_use]
    pub fn with_faults(self, faults: &BTreeMap<BlockId, String>) -> Self {
        if faults.is_empty() {
            return self;
        }
        let add = |mut listing: Arc<Fetched>| {
            for (id, block) in Arc::make_mut(&mut listing).blocks.iter_mut().filter(|(id, _)| faults.contains_key(id)) {
                Arc::make_mut(&mut block.objects).fault = faults.get(id).cloned();
            }
            listing
        };
        Self::new(add(self.rollups), add(self.blocks), self.deletions)
    }

    /// Returns the listing of one kind.
    pub fn listing(&self, kind: BlockKind) -> &Arc<Fetched> {
        match kind {
            BlockKind::Series => &self.blocks,
            BlockKind::Rollup => &self.rollups,
        }
    }

    /// Returns the blocks and roll-ups [without `meta.json`](Fetched::without_meta). `now` is in ms.
    pub fn without_meta(&self, now: i64) -> BTreeSet<BlockId> {
        self.blocks.without_meta(now).chain(self.rollups.without_meta(now)).collect()
    }

    /// Returns all blocks and roll-ups, sorted by ID.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> + Clone {
        self.entries.values()
    }

    /// Returns those with a valid `meta.json`.
    pub fn described(&self) -> impl Iterator<Item = (&Entry, &FetchedBlock)> + Clone {
        self.entries().filter_map(|entry| Some((entry, entry.block.as_ref()?)))
    }

    /// Returns a block or roll-up.
    pub fn get(&self, id: BlockId) -> Option<&Entry> {
        self.entries.get(&id)
    }

    /// Returns the metadata and objects of a block or roll-up.
    pub fn block(&self, id: BlockId) -> Option<&FetchedBlock> {
        self.get(id)?.block.as_ref()
    }

    /// Returns the roll-ups that readers use, compared with the blocks.
    pub fn assess_rollups(&self) -> Vec<Rollup> {
        self.assess_against(&self.blocks.blocks)
    }

    /// Like [`Self::assess_rollups`], for a reader that serves [last copies](BlockState::LastCopy). These have not expired. A listing takes
    /// time, so it can have the marks of merged blocks without their replacement.
    pub fn assess_served_rollups(&self) -> Vec<Rollup> {
        let mut blocks = Cow::Borrowed(&self.blocks.blocks);
        for entry in self.entries().filter(|entry| entry.state == BlockState::LastCopy) {
            if let Some(block) = blocks.to_mut().get_mut(&entry.id)
                && matches!(block.objects.mark_reason, Some(MarkReason::ReplacedBy(_)))
            {
                block.deletion = None;
                Arc::make_mut(&mut block.objects).deletion_mark = None;
            }
        }
        self.assess_against(&blocks)
    }

    fn assess_against(&self, blocks: &BTreeMap<BlockId, FetchedBlock>) -> Vec<Rollup> {
        let in_use = self.described().filter(|(entry, _)| entry.kind == BlockKind::Rollup && entry.state.is_in_use());
        rollups::assess(in_use.map(|(_, block)| block), blocks)
    }
}

/// Lists a bucket repeatedly, and reads only the metadata that have changed.
#[derive(Debug)]
pub struct Lister {
    bucket: Bucket,
    rollups: MetaFetcher,
    blocks: MetaFetcher,
}

impl Lister {
    /// Prepares the listings of a bucket.
    pub fn new(bucket: &Bucket) -> Self {
        let fetcher = |kind: BlockKind| MetaFetcher::new(kind.folder(bucket), None, READS_AT_ONCE);
        Self { bucket: bucket.clone(), rollups: fetcher(BlockKind::Rollup), blocks: fetcher(BlockKind::Series) }
    }

    /// Returns the current inventory.
    ///
    /// # Errors
    /// [`BlockError`] if the bucket cannot be listed.
    pub fn list(&mut self) -> BoxFuture<'_, Result<Inventory, BlockError>> {
        Box::pin(async {
            let rollups = self.rollups.fetch().await?;
            let blocks = self.blocks.fetch().await?;
            let deletions = deletions::read(&self.bucket, deletions::OPEN, &[]).await?;
            Ok(Inventory::new(rollups.into(), blocks.into(), deletions))
        })
    }
}

#[cfg(test)]
pub(crate) mod testing;
