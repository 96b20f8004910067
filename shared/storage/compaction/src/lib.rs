//! Creates blocks of a bucket from other blocks: [`merge`] combines several blocks, [`downsample`] reduces the resolution of a block,
//! [`roll_up`] adds up series over pods, and [`remove`] leaves out deleted and expired series.
//!
//! All data is streamed: the inputs are read sequentially, and the result is uploaded while it is written. Only one series and some buffers are in memory,
//! and no block is stored on the local disk. Chunks are copied unless they overlap.
//!
//! The caller writes `meta.json`, which makes the result visible.

mod downsample;
mod error;
mod estimate;
mod input;
mod job;
mod join;
mod merge;
mod options;
mod output;
mod queue;
mod remove;
mod roll_up;
mod spool;
mod steps;
mod symbols;
mod twins;
mod window;

pub use downsample::downsample;
pub use error::CompactionError;
pub use estimate::{Estimate, estimate};
pub use merge::merge;
pub use options::{Input, Options, Overlap, Progress, Written};
pub use remove::{Findings, Matched, Removal, examine, remove};
pub use roll_up::{Previous, RollUp, roll_up};
pub use steps::describe_downsampled;
