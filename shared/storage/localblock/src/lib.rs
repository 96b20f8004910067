//! Blocks in local folders.
//!
//! [`LocalBlock`] reads a block written by Prometheus or Thanos with positioned reads: of its index, only the symbols and the postings
//! offset table are held in memory. [`LocalBlockWriter`] writes a block. [`BlockMeta`] is the content of `meta.json`.

mod block;
mod error;
mod extensions;
mod id;
mod meta;
mod postings;
mod shared;
mod writer;

pub use block::{LocalBlock, LocalSeries, ReadAhead};
pub use error::LocalBlockError;
pub use extensions::Extensions;
pub use id::BlockId;
pub use meta::{
    BlockFile, BlockMeta, Compaction, Downsample, IndexStats, MAX_META_BYTES, Parent, Source, Stats, ThanosMeta,
    nullable,
};
pub use shared::Shared;
pub use writer::{BlockSummary, LocalBlockWriter};
