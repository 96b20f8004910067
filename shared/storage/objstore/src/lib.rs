//! Object storage buckets, configured with Thanos' objstore YAML.
//!
//! [`BucketConfig`] parses the YAML and opens a store of the `object_store` crate. The rest of Farview uses it through [`Bucket`], which
//! adds the configured prefix to keys, checks the length of responses, uploads large files in parts and counts every operation.
//!
//! `object_store` retries refused connections and the status codes 5xx, 408 and 429 for up to [`RETRY_TIMEOUT`]. If a server is
//! overloaded, the client waits as long as `Retry-After` requests and sends fewer requests at a time (`client`, `pace`). [`Bucket`]
//! repeats reads if the response has the wrong length, and sends a second read if the first one takes longer than most. A request fails
//! if it stands still (`standstill`). Callers limit the total time by dropping the future.
//!
//! No other crate creates object stores.

pub mod aws;
mod bucket;
mod client;
mod config;
mod error;
mod folder_objects;
mod metrics;
mod pace;
mod purpose;
mod repeat;
mod settings;
mod signing;
mod standstill;
mod uploads;

pub use bucket::{Bucket, Object, ObjectWriter, Rights};
pub use config::{BlockSelectorFlag, BucketConfig, BucketFlag, RETRY_TIMEOUT};
pub use error::BucketError;
pub use metrics::BucketMetrics;
pub use purpose::Purpose;
