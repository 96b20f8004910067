//! A leaf is an endpoint that evaluates an aggregation over its own series, and returns groups instead of samples.
//!
//! The query service decides which steps a leaf may evaluate, and sends a [`LeafRequest`] with the assumptions of this decision.
//! [`LeafService`] checks them, and returns a complete result or an error. [`series`] has the code by which leaves and query
//! services read series in the same way.

mod client;
mod column;
mod request;
pub mod series;
mod server;
mod simple;
mod source;
mod store;

pub use client::{LeafAnswer, LeafCall};
pub use request::{LeafRequest, Settings};
pub use server::{LeafLimits, LeafService};
pub use simple::{SimpleAggregation, SimpleAnswer};
pub use store::LeafStore;
