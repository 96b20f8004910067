//! A leaf is a store or sidecar that evaluates an aggregation over its own series, and returns groups instead of samples.
//!
//! The query service decides which steps a leaf may evaluate, and sends a [`LeafRequest`] with the assumptions of this decision.
//! [`LeafService`] checks them, and returns a complete result or an error. [`series`] has the code by which leaves and query
//! services read series in the same way.

mod client;
pub mod pair;
mod request;
pub mod series;
mod server;
mod simple;
mod source;

pub use client::{LeafAnswer, LeafCall};
pub use request::{LeafRequest, Settings};
pub use server::{LeafLimits, LeafService, LeafStore};
pub use simple::{SimpleAggregation, SimpleAnswer};
