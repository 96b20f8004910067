//! The reference workload: an Istio service mesh whose pods are replaced.
//!
//! Each pod is called by some other workloads. For each caller and status code (200, 503), it has `istio_requests_total` and a histogram of
//! the request duration, with 30 or 31 labels. These series begin with their first request. Each pod also has `up` and the CPU and memory
//! usage of its container. A release replaces the pods of a workload one by one, and their series end with a stale marker. Some scrapes are
//! late, and some are missed.
//!
//! All values are functions of the seed and the time, so any time range can be generated on its own and in any order.
//!
//! | result | function |
//! |---|---|
//! | the samples of a Prometheus replica | [`Mesh::series`] |
//! | blocks | [`Mesh::write_blocks`] |
//! | requests for remote write | [`Mesh::remote_write`] |
//! | responses of scrape targets | [`Mesh::pods`], [`exposition`] |
//! | the true number of requests | [`Mesh::requests`] |

pub mod blocks;
mod durations;
pub mod exposition;
mod labels;
mod mesh;
mod pod;
mod random;
pub mod remote_write;
mod scrapes;
mod traffic;

pub use mesh::{Mesh, Requests};
pub use pod::{Pod, Value};
pub use traffic::FAILING_WORKLOAD;

/// A minute, in ms.
pub const MINUTE: i64 = 60_000;
/// An hour, in ms.
pub const HOUR: i64 = 60 * MINUTE;
/// A day, in ms.
pub const DAY: i64 = 24 * HOUR;

/// Name of the counter of requests.
pub const REQUESTS: &str = "istio_requests_total";
/// Name of the native histogram of request durations. The series of the classic histogram append `_bucket`, `_sum` and `_count`.
pub const DURATION: &str = "istio_request_duration_milliseconds";
/// Name of the counter of CPU time.
pub const CPU: &str = "container_cpu_usage_seconds_total";
/// Name of the gauge of memory usage.
pub const MEMORY: &str = "container_memory_working_set_bytes";
