//! The client for the APIs of endpoints.

use super::{WithWarnings, convert};
use crate::client::call;
use crate::request::{matchers_to_proto, strategy, times};
use crate::{CallOptions, PartialResponse, StoreClient, StoreError};
use bytes::Bytes;
use farview_model::metadata::{ExemplarSeries, MetricMetadata, TsdbStatus};
use farview_model::rules::{RuleFilter, RuleGroup};
use farview_model::targets::{TargetState, Targets};
use farview_model::{Matcher, Slots, TimeRange};
use farview_proto::thanos;
use std::collections::BTreeMap;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codegen::StdError;

/// A client for [`FederatedApis`](super::FederatedApis) over any gRPC channel `T`.
#[derive(Debug, Clone)]
pub struct FederatedClient<T> {
    /// The channel.
    pub channel: T,
    /// The tenant; empty if there is none.
    pub tenant: String,
    /// Whether partial answers are allowed.
    pub partial_response: PartialResponse,
    /// See [`Caller::slots`](super::Caller::slots).
    pub slots: Option<Slots>,
    /// Options of each call.
    pub options: CallOptions,
}

/// Calls a method and returns the results of all its messages.
macro_rules! receive {
    ($self:ident, $client:path, $method:ident, $request:expr) => {{
        let max = $self.options.max_message_bytes.unwrap_or(StoreClient::<T>::DEFAULT_MAX_MESSAGE_BYTES);
        let request = call($request, (&$self.tenant, $self.slots), &$self.options)?;
        let mut client = $client($self.channel).max_decoding_message_size(max);
        let mut stream = client.$method(request).await?.into_inner();
        let mut results = Vec::new();
        while let Some(message) = stream.message().await? {
            results.extend(message.result);
        }
        results
    }};
}

impl<T> FederatedClient<T>
where
    T: GrpcService<Body> + Clone,
    T::Error: Into<StdError>,
    T::ResponseBody: http_body::Body<Data = Bytes> + Send + 'static,
    <T::ResponseBody as http_body::Body>::Error: Into<StdError> + Send,
{
    /// Requests rules. Sidecars and rulers of Thanos apply only the type of the filter.
    ///
    /// # Errors
    /// [`StoreError`] if the call fails.
    pub async fn rules(self, filter: RuleFilter) -> Result<WithWarnings<Vec<RuleGroup>>, StoreError> {
        use thanos::rules_response::Result as Part;
        let request = convert::filter_to_proto(filter, strategy(self.partial_response));
        let mut groups = Vec::new();
        let mut warnings = Vec::new();
        for part in receive!(self, thanos::rules_client::RulesClient::new, rules, request) {
            match part {
                Part::Group(group) => groups.push(convert::group_from_proto(group)),
                Part::Warning(text) => warnings.push(text),
            }
        }
        Ok((groups, warnings))
    }

    /// Requests scrape targets.
    ///
    /// # Errors
    /// [`StoreError`] if the call fails.
    pub async fn targets(self, state: TargetState) -> Result<WithWarnings<Targets>, StoreError> {
        use thanos::targets_response::Result as Part;
        let request = thanos::TargetsRequest {
            state: convert::target_state_to_proto(state),
            partial_response_strategy: strategy(self.partial_response),
        };
        let mut all = Targets::default();
        let mut warnings = Vec::new();
        for part in receive!(self, thanos::targets_client::TargetsClient::new, targets, request) {
            match part {
                Part::Targets(targets) => {
                    let targets = convert::targets(targets);
                    all.active_targets.extend(targets.active_targets);
                    all.dropped_targets.extend(targets.dropped_targets);
                }
                Part::Warning(text) => warnings.push(text),
            }
        }
        Ok((all, warnings))
    }

    /// Requests the metadata of one metric, or of all metrics if `metric` is empty.
    ///
    /// # Errors
    /// [`StoreError`] if the call fails.
    pub async fn metadata(
        self,
        metric: String,
        limit: Option<u32>,
        tenant_label: &str,
    ) -> Result<WithWarnings<BTreeMap<String, Vec<MetricMetadata>>>, StoreError> {
        use thanos::metric_metadata_response::Result as Part;
        let request = thanos::MetricMetadataRequest {
            metric,
            limit: convert::limit_to_proto(limit),
            farview_tenant_label: tenant_label.to_owned(),
            partial_response_strategy: strategy(self.partial_response),
        };
        let mut all = BTreeMap::<_, Vec<_>>::new();
        let mut warnings = Vec::new();
        for part in receive!(self, thanos::metadata_client::MetadataClient::new, metric_metadata, request) {
            match part {
                Part::Metadata(metadata) => {
                    for (name, mut metas) in convert::metadata(metadata) {
                        all.entry(name).or_default().append(&mut metas);
                    }
                }
                Part::Warning(text) => warnings.push(text),
            }
        }
        Ok((all, warnings))
    }

    /// Requests the exemplars for the selectors of a PromQL expression.
    ///
    /// # Errors
    /// [`StoreError`] if the call fails.
    pub async fn exemplars(
        self,
        query: String,
        range: TimeRange,
    ) -> Result<WithWarnings<Vec<ExemplarSeries>>, StoreError> {
        use thanos::exemplars_response::Result as Part;
        let (start, end) = times(range);
        let partial_response_strategy = strategy(self.partial_response);
        let request = thanos::ExemplarsRequest { query, start, end, partial_response_strategy };
        let mut all = Vec::new();
        let mut warnings = Vec::new();
        for part in receive!(self, thanos::exemplars_client::ExemplarsClient::new, exemplars, request) {
            match part {
                Part::Data(data) => all.push(convert::exemplars(data)),
                Part::Warning(text) => warnings.push(text),
            }
        }
        Ok((all, warnings))
    }

    /// Requests the statistics of TSDB heads. Receivers of Thanos return one for each tenant.
    ///
    /// # Errors
    /// [`StoreError`] if the call fails.
    pub async fn tsdb_status(
        self,
        limit: Option<u32>,
        matchers: &[Matcher],
    ) -> Result<WithWarnings<Vec<TsdbStatus>>, StoreError> {
        use thanos::tsdb_statistics_response::Result as Part;
        let request = thanos::TsdbStatisticsRequest {
            limit: convert::limit_to_proto(limit),
            partial_response_strategy: strategy(self.partial_response),
            matchers: matchers_to_proto(matchers),
            ..thanos::TsdbStatisticsRequest::default()
        };
        let mut all = Vec::new();
        let mut warnings = Vec::new();
        for part in receive!(self, thanos::status_client::StatusClient::new, tsdb_statistics, request) {
            match part {
                Part::Statistics(heads) => all.extend(heads.statistics.into_values().map(convert::tsdb_status)),
                Part::Warning(text) => warnings.push(text),
            }
        }
        Ok((all, warnings))
    }
}
