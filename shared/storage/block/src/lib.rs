//! Blocks in a bucket (Thanos `docs/storage.md`, `pkg/block`).
//!
//! A block is a folder named by its [`BlockId`]. It contains chunk segments, an index and `meta.json`, which is uploaded last: a block
//! exists when its [`BlockMeta`] does. [`rollups`] and [`deletions`] are stored beside the blocks.
//!
//! - [`list`] finds the blocks with one listing, and [`MetaFetcher`] reads their metadata.
//! - The [`inventory`] decides which block has which samples, and which may go. Begin there. [`filter`] selects by time, labels and age.
//! - [`upload`] adds a block. A [`Shipper`] uploads those of a Prometheus server, and a [`Backfiller`] those with past samples.
//! - [`change`] marks and deletes blocks, and a [`Mirror`] copies them to another bucket.
//! - [`checksums`] finds flipped bits. [`BlockContent`] finds all faults in a block after its [`download`], and [`rewrite`] changes it.

mod backfiller;
pub mod change;
pub mod checksums;
pub mod compactors;
mod content;
pub mod deletions;
mod download;
mod downsampling;
mod encodings;
mod error;
mod fetcher;
pub mod filter;
pub mod flushed;
mod index_stats;
pub mod inventory;
pub mod lineage;
mod listing;
mod marks;
mod mirror;
mod renamed;
mod restored;
pub mod rewrite;
pub mod rollups;
mod shipper;
mod transfer;

pub use backfiller::{Backfiller, allow_overlap, stats_of};
pub use content::BlockContent;
pub use download::download;
pub use downsampling::{DOWNSAMPLING_STEPS, downsampling_step};
pub use error::BlockError;
pub use farview_localblock::{
    BlockFile, BlockId, BlockMeta, Compaction, Downsample, IndexStats, Parent, Source, Stats, ThanosMeta,
};
pub use fetcher::{Fetched, FetchedBlock, MetaFetcher, remove_others};
pub use inventory::provenance::{Provenance, is_filtered, is_tombstone};
pub use inventory::{BlockKind, BlockState, Holders, Inventory, Lister, MetricSet};
pub use listing::{BlockObjects, JOURNALS, Listing, list};
pub use marks::{DeletionMark, MarkFile, MarkReason, NoCompactMark, NoDownsampleMark};
pub use mirror::{Mirror, Mirrored};
pub use renamed::Renamed;
pub use restored::Restored;
pub use shipper::{
    LeftOut, LeftOutReason, RepeatUploads, Shipped, Shipper, ShipperConfig, ShipperMetrics, record_as_uploaded,
};
pub use transfer::{describe, upload};
