//! The store gateway: serves the blocks of a bucket over StoreAPI. It never writes to the bucket.
//!
//! - [`sync`] keeps the set of served blocks ([`block_set`]) up to date. Of each [`block`], only `meta.json` is always in memory; its
//!   [index header](header) is loaded when a request needs it.
//! - [`select`] answers requests. [`read`] resolves matchers to posting lists, series and chunks; chunk bytes are sent without decoding.
//! - [`memory`] divides the memory for requests.
//! - [`cache`] holds data read from the bucket, used by [`index_cache`] for index entries and by [`pieces`] for ranges of files.
//! - [`info`] announces what the store serves, and [`pages`] shows it in a browser.
//! - [`rollups`] selects the roll-ups for a request, and [`deletions`] follows the requests to delete series.
//! - [`siblings`] divides the blocks among several stores.

mod announced;
mod app;
mod block;
mod block_set;
mod cache;
mod config;
mod deletions;
mod downloads;
mod error;
mod facts;
mod hash_shard;
mod header;
mod index_cache;
mod info;
mod leaf;
mod memory;
mod metrics;
mod needs;
mod pages;
mod pieces;
mod ranges;
mod read;
mod refs;
mod rollups;
mod select;
mod siblings;
mod status;
mod successors;
mod sync;

pub use app::App;
pub use cache::config::check_cache_config;
pub use config::Config;
