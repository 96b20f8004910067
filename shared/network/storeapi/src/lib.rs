//! Client and server for the gRPC APIs of Thanos.
//!
//! This crate converts between protobuf messages and domain types: requests become [`SelectRequest`] and
//! [`LabelsRequest`], frames become [`ChunkSeries`](farview_series::ChunkSeries), and errors become [`StoreError`]. The
//! encoding of series and chunks is performance-critical and therefore written by hand ([`frame`]): labels are written
//! directly in their packed form, and chunk data stay slices of the received buffer.
//!
//! - Services implement [`Store`], and [`StoreServer`] serves it over gRPC. [`AnswerWriter`] applies the limits of an answer.
//! - [`StoreClient`] sends requests over any gRPC channel. It does not open connections.
//! - [`federated`] has client and server for the APIs of rules, targets, metadata, exemplars and TSDB statistics.
//! - [`query`] has the client for the Query API, which evaluates PromQL.
//! - [`EndpointInfo`] is the information that an endpoint returns about itself.
//! - [`fingerprints`] has client and server for the hashes by which query services validate cached answers.
//! - [`attached`] encodes the series that a ruler sends along with a query.
//! - [`corrections`] names the series by which a ruler with remote write tells of wrong results.
//! - [`lateness`] decides whether a sender of pushed samples is silent or behind.
//! - [`notice`] writes and reads the messages about missing data.
//! - [`status`] defines the mapping between kinds of errors and gRPC codes.

mod abandoned;
mod answer;
pub mod attached;
pub mod client;
pub mod codec;
pub mod corrections;
pub mod encodings;
pub mod error;
pub mod federated;
pub mod fingerprints;
pub mod frame;
pub mod histogram;
mod holding;
pub mod info;
pub mod inventory;
mod labels;
pub mod lateness;
pub mod lists;
mod missing;
pub mod notice;
pub mod query;
pub mod request;
mod sender;
pub mod server;
pub mod status;
pub mod store;
pub mod times;
pub mod wire;

pub use abandoned::{Abandoned, AbandonedKind};
pub use answer::{AnswerLimits, AnswerWriter, Sent, Stop, written_by};
pub use client::{CallOptions, FrameStream, StoreClient};
pub use error::StoreError;
pub use frame::{DecodedFrame, Frame};
pub use holding::{Extent, Holding};
pub use info::{
    Component, EndpointInfo, InfoOptions, Inherited, Role, RuleInputs, RuleSet, ShardsInfo, StoreInfo, TsdbInfo,
};
pub use missing::MissingData;
pub use notice::{Cause, Notice};
pub use request::{LabelsRequest, PartialResponse, QueryHints, SelectRequest, ShardInfo};
pub use sender::{RefusedSamples, SenderInfo};
pub use server::StoreServer;
pub use store::{LabelsAnswer, SelectStream, Store};
pub use wire::FrameError;

/// gRPC metadata key for the tenant.
pub const TENANT_METADATA_KEY: &str = "thanos-tenant";

/// gRPC metadata key for the slots that are requested from a store.
pub const SLOTS_METADATA_KEY: &str = "farview-slots";
