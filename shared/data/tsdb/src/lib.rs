//! The data formats of Prometheus' TSDB.
//!
//! Chunks of every encoding ([`Chunk`]) are decoded to columns ([`farview_model::Samples`]) and encoded from them. The index ([`index`])
//! and the chunk segments ([`segment`]) of a block can be decoded from partial reads. This crate works on byte slices only: it does no
//! I/O and reads no clock.

#![warn(clippy::disallowed_methods)]

pub mod aggr;
mod bits;
pub mod chunk;
mod encoding;
mod format;
mod histogram;
pub mod index;
pub mod segment;
mod start;
mod tombstones;
mod varbit;
mod xor;
mod xor2;

pub use chunk::{Chunk, ChunkError, Encoding, MAX_SAMPLES};
pub use format::{FormatError, FormatFault, Section};
pub use histogram::EncodeError;
pub use tombstones::Tombstones;
pub use xor::XorAppender;
