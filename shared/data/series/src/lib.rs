//! Merges sorted streams of series and combines the samples of replicas.
//!
//! A [`ChunkSeries`] is a series with its compressed chunks. The query service merges streams of them from many
//! endpoints and the store merges those of its blocks; both use the same code to combine replicas. This crate does no
//! I/O, reads no clock and needs no async runtime.

#![warn(clippy::disallowed_methods)]

pub mod chunk_series;
pub mod combine;
pub mod counter;
pub mod cut;
pub mod dedup;
pub mod downsample;
pub mod label_rewriter;
pub mod merge;
pub mod numbered;
pub mod precedence;
pub mod reader;
mod reading;
mod source;

pub use chunk_series::{AggrChunk, ChunkData, ChunkSeries};
pub use combine::{Combined, combine, combine_replicas, combine_shares, has_shares, merge_overlaps};
pub use counter::CounterTotal;
pub use dedup::DedupFunc;
pub use label_rewriter::{LabelRewriteError, LabelRewriter};
pub use merge::{Merge, OrderError};
pub use reader::SeriesReader;
pub use reading::Reading;
pub use source::Source;
