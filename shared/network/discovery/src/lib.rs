//! Discovers the addresses of endpoints with DNS and files.
//!
//! A [`Target`] is an address as configured, such as `dns+stores.mon.svc.:10901`. A [`Lookup`] queries DNS. It
//! distinguishes three kinds of answers: there are addresses, there are no addresses, or the lookup failed. [`HeldSet`]
//! derives joins and leaves from these answers, without any I/O. [`Discovery`] runs one poller per DNS target and
//! publishes the complete sorted set of addresses on a `watch` channel, so that consumers compare sets and cannot miss
//! a change. A [`Host`] uses the same poller for a name that stays one endpoint.
//! [`FileSd`] and [`EndpointFile`] read targets from files and follow changes.
//!
//! Consumers report the health of addresses through [`Vitals`], so that healthy endpoints are kept for a while if DNS
//! no longer returns them. This crate does not connect to endpoints and does not depend on gRPC.

mod address;
mod discovery;
mod endpoint_file;
mod error;
mod file_sd;
mod hickory;
mod history;
mod hold;
mod host;
mod hub;
mod lookup;
mod metrics;
mod poller;
mod resolve;
mod target;
mod vitals;
mod watched;

pub use address::Address;
pub use discovery::Discovery;
pub use endpoint_file::{ClientConfig, Compression, EndpointEntry, EndpointFile, TlsConfig};
pub use error::Error;
pub use file_sd::{FileSd, TargetGroup};
pub use hickory::{Contact, HickoryConfig, HickoryLookup};
pub use history::{Change, History, JoinReason, LeaveReason, Movement};
pub use hold::{HeldSet, HoldConfig};
pub use host::{Host, Hosts};
pub use hub::{Addresses, DiscoveryConfig};
pub use lookup::{Answer, Gap, Lookup, Service, Unavailable};
pub use metrics::DnsMetrics;
pub use poller::TargetStatus;
pub use resolve::resolve;
pub use target::{Scheme, Target};
pub use vitals::Vitals;
pub use watched::{FileStatus, WatchedFiles};
