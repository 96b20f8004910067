//! Caches outside of the process: memcached, Redis and a folder.
//!
//! [`config`] reads the settings from Thanos' YAML and creates an [`Outer`], which has the same interface for all types.

mod breaker;
mod cluster;
pub mod config;
mod disk;
mod memcached;
mod outer;
mod redis;

pub use outer::{Outer, OuterMetrics, Watch};

/// Maximum number of values written at once to a server or to disk.
const SETS_AT_ONCE: usize = 100;
