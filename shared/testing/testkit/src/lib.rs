//! Real servers for tests: Prometheus, DNS, object stores (including one with faults and one with simulated latency),
//! memcached and Redis. Also issues certificates.

pub mod caches;
pub mod clouds;
pub mod dns;
mod golden;
pub mod line;
pub mod link;
pub mod ports;
pub mod prometheus;
pub mod s3;
mod seed;
pub mod signal;
pub mod tls;
mod wait;
pub mod wire;

pub use golden::{corrected, golden, raw_answer};
pub use seed::{seed, seeds};
pub use wait::{NEVER, poll, until};
