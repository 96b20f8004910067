//! Blocks in a bucket (Thanos `docs/storage.md`, `pkg/block`).
//!
//! A block is a folder named by its [`BlockId`]. It contains chunk segments, an index and `meta.json`, which is uploaded last: a block
//! exists when its [`BlockMeta`] does. [`list`] finds the blocks with one listing, [`MetaFetcher`] reads their metadata, and [`filter`]
//! selects the blocks to use. [`upload`] adds a block, [`download`] and [`copy`] read it, and [`delete`] removes it. [`BlockContent`]
//! finds faults in a downloaded block, and [`repair`] rewrites it. [Marks](DeletionMark) request the deletion of a block or
//! exclude it from compaction or downsampling. A [`Shipper`] uploads the blocks of a Prometheus server.
//! [`rollups`] and [`deletions`] are stored beside the blocks.

mod content;
mod deletable;
pub mod deletions;
mod download;
mod downsampling;
mod encodings;
mod error;
mod fetcher;
pub mod filter;
mod index_stats;
pub mod lineage;
mod listing;
mod marks;
mod renamed;
mod repair;
pub mod rollups;
mod shipper;
mod tombstone;
mod transfer;

pub use content::BlockContent;
pub use deletable::{DeletionDelays, MAX_UPLOAD_DURATION, deletable};
pub use download::{copy, download};
pub use downsampling::{DOWNSAMPLING_STEPS, downsampling_step};
pub use error::BlockError;
pub use farview_localblock::{
    BlockFile, BlockId, BlockMeta, Compaction, Downsample, IndexStats, Parent, Source, Stats, ThanosMeta,
};
pub use fetcher::{Fetched, FetchedBlock, MetaFetcher, remove_others};
pub use listing::{BlockObjects, JOURNALS, Listing, list};
pub use marks::{DeletionMark, MarkFile, NoCompactMark, NoDownsampleMark, mark_for_deletion};
pub use renamed::Renamed;
pub use repair::repair;
pub use shipper::{LeftOut, LeftOutReason, Shipped, Shipper, ShipperConfig, ShipperMetrics};
pub use tombstone::{TOMBSTONE_LIFETIME, is_tombstone};
pub use transfer::{delete, deletion_order, describe, upload};
