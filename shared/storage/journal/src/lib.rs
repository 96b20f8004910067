//! A journal of recent samples in a bucket. Any number of members write it, serve it from memory and turn it into blocks, without a
//! leader, a quorum or a disk that has to survive.
//!
//! A member collects requests, creates them as the next numbered [segment](segment) of one of its logs, and only then acknowledges them
//! ([`writer`]). The [catalog](catalog) lists the logs, also in numbered objects. An object is created only if its number is free, so the
//! first free number is the end, and a [reader](reader) knows whether it has everything. Each member holds the series of its slots in
//! memory ([`owner`]) and answers queries for them ([`store`]).
//!
//! A log has samples of one window of two hours. After the window, its logs are closed and get end markers, and later samples go to new
//! logs. The logs that are closed together are a cut. It becomes [blocks](blocks), and is deleted some hours later ([`upkeep`]).
//!
//! `simulation.rs` tests this protocol with crashes, suspended members, and lost and late requests.

mod batch;
mod blocks;
mod catalog;
mod clocks;
mod compute;
mod error;
mod eviction;
mod grpc;
mod journal;
mod last_segments;
mod merged;
mod metrics;
mod opening;
mod owner;
mod peers;
mod reader;
mod segment;
#[cfg(test)]
mod simulation;
mod sizing;
mod snapshots;
mod storage;
mod store;
mod tails;
mod timeline;
mod timing;
mod upkeep;
mod writer;

pub use batch::{Batch, CompressedRecords, MAX_BATCH_BYTES};
pub use blocks::{Blocks, BucketBlocks, block_source, write_head};
pub use catalog::{Catalog, Cut, entries};
pub use compute::compute;
pub use error::JournalError;
pub use eviction::{Explosion, Growth};
pub use grpc::{GrpcPeers, JournalService};
pub use journal::{Journal, JournalParts};
pub use merged::merge_object;
pub use metrics::JournalMetrics;
pub use peers::{Export, Peers, Recent};
pub use segment::{end_marker, is_damaged, read_any};
pub use storage::{BucketStorage, DECLARED_GONE, LATE_BACKLOGS, Storage};
pub use store::{JournalStore, Remarks};
pub use tails::Form;
pub use timeline::JournalTimeline;
pub use timing::{BLOCK_DURATION, Timing, window_of};
