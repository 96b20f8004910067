//! Compacts, downsamples and deletes the blocks in a bucket. Any number of compactors can share one bucket.
//!
//! - [`view`]: the state of the bucket, from one listing of the claims and one of the blocks.
//! - [`group`], [`plan`], [`downsampling`], [`expiry`]: plan what to compact, downsample and delete, without I/O.
//! - [`claim`], [`work`]: the protocol that keeps every sample in exactly one block. It decides which compactor works on a unit, and which result is
//!   valid.
//! - [`cleanup`]: marks and deletes blocks and leftovers.
//! - [`schedule`]: repeats compaction, downsampling, retention and cleanup, each in its own loop. [`members`] divides the work among several
//!   compactors.
//! - [`rolling`] plans roll-ups. [`removal`] removes deleted and expired series from blocks, and [`deletion`] and [`admin`] handle the
//!   requests for that. [`cancel`] takes a deletion back. [`service`] combines these with the work on blocks.
//! - [`web`] and [`overview`]: the Blocks page of the web UI, and its HTTP API.
//! - [`tools`]: the bucket tools that do a part of the compactor's work.
//! - [`storage`] and [`worker`] connect the compactor to a bucket and to the library that creates blocks. The tests use a simulation instead.

mod admin;
mod app;
mod cancel;
mod claim;
mod cleanup;
mod config;
mod cut_points;
mod deletion;
mod downsampling;
mod examined;
mod expiry;
mod facts;
mod group;
mod lock;
mod members;
mod metrics;
mod overlap;
mod overview;
mod plan;
mod removal;
mod report;
mod result;
mod retention;
mod rolling;
mod schedule;
mod service;
#[cfg(test)]
mod simulation;
mod status;
mod stepped;
mod storage;
mod streams;
#[cfg(test)]
mod testing;
mod tools;
mod view;
mod web;
mod work;
mod worker;

pub use app::App;
pub use cancel::cancel_deletion;
pub use config::{Config, check_config_file};
pub use stepped::SteppedCompactor;
pub use tools::bucket_tools;
