//! Reads a block: posting lists select series, series refer to chunks, and chunks are returned without decoding.
//!
//! [`postings`] takes one round of reads, [`series`] and [`chunks`] one for each batch. Batches are pipelined, so that the total latency is
//! that of three rounds if the data fit into the memory of the request.

pub(crate) mod chunks;
pub(crate) mod labels;
mod lists;
pub(crate) mod postings;
pub(crate) mod series;
