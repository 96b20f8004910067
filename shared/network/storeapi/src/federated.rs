//! The gRPC APIs for rules, targets, metadata, exemplars and TSDB statistics.
//!
//! A sidecar serves those of its Prometheus, and a query service the merged data of its endpoints. Services implement [`FederatedApis`], and
//! [`FederatedServer`] serves them over gRPC. [`FederatedClient`] sends requests.

mod client;
mod convert;
mod server;

use crate::{PartialResponse, StoreError};
use async_trait::async_trait;
use farview_model::metadata::{ExemplarSeries, MetricMetadata, TsdbStatus};
use farview_model::rules::{RuleFilter, RuleGroup};
use farview_model::targets::{TargetState, Targets};
use farview_model::{Matcher, Slots, TimeRange};
use std::collections::BTreeMap;

pub use client::FederatedClient;
pub use convert::{filter_from_proto, group_from_proto, group_to_proto};
pub use server::FederatedServer;

/// Data, and warnings about missing data in the format of [`Notice`](crate::Notice).
pub type WithWarnings<T> = (T, Vec<String>);

/// Properties of the client that sent a request.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The tenant; empty if there is none.
    pub tenant: String,
    /// See [`SelectRequest::takes_infos`](crate::SelectRequest::takes_infos).
    pub takes_infos: bool,
    /// Whether partial answers are allowed.
    pub partial_response: PartialResponse,
    /// For metadata, the matcher for the series that the tenant may see.
    pub restriction: Option<Matcher>,
    /// For statistics, the slots that a receiver has to count.
    pub slots: Option<Slots>,
}

/// A source of rules, targets, metadata, exemplars and TSDB statistics.
///
/// # Errors
/// All methods return [`StoreError`] if the request fails completely.
#[async_trait]
pub trait FederatedApis: Send + Sync + 'static {
    /// Returns the groups with the selected rules.
    async fn rules(&self, caller: Caller, filter: RuleFilter) -> Result<WithWarnings<Vec<RuleGroup>>, StoreError>;

    /// Returns the scrape targets.
    async fn targets(&self, caller: Caller, state: TargetState) -> Result<WithWarnings<Targets>, StoreError>;

    /// Returns the metadata of one metric, or of all metrics if `metric` is empty.
    async fn metadata(
        &self,
        caller: Caller,
        metric: String,
        limit: Option<u32>,
    ) -> Result<WithWarnings<BTreeMap<String, Vec<MetricMetadata>>>, StoreError>;

    /// Returns the exemplars for the selectors of a PromQL expression.
    async fn exemplars(
        &self,
        caller: Caller,
        query: String,
        range: TimeRange,
    ) -> Result<WithWarnings<Vec<ExemplarSeries>>, StoreError>;

    /// Returns the statistics of the TSDB heads whose external labels match, with at most `limit` entries per table; `None` if there is no
    /// such head.
    async fn tsdb_status(
        &self,
        caller: Caller,
        limit: Option<u32>,
        matchers: Vec<Matcher>,
    ) -> Result<WithWarnings<Option<TsdbStatus>>, StoreError>;
}
