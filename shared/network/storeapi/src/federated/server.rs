//! Serves [`FederatedApis`] over gRPC.

use super::{Caller, FederatedApis, WithWarnings, convert};
use crate::request::{matchers_from_proto, partial_response};
use crate::{StoreError, server};
use async_trait::async_trait;
use farview_proto::thanos;
use futures::stream::{self, BoxStream, StreamExt};
use std::sync::Arc;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

/// Implements the gRPC services `thanos.Rules`, `thanos.Targets`, `thanos.Metadata`, `thanos.Exemplars` and `thanos.Status`.
#[derive(Clone)]
pub struct FederatedServer(Arc<dyn FederatedApis>);

impl FederatedServer {
    /// Creates the implementation for a source of data.
    pub fn new(source: Arc<dyn FederatedApis>) -> Self {
        Self(source)
    }
}

type Messages<T> = BoxStream<'static, Result<T, Status>>;

fn caller(metadata: &MetadataMap, strategy: i32) -> Result<Caller, StoreError> {
    Ok(Caller {
        tenant: server::tenant(metadata)?,
        takes_infos: server::takes_infos(metadata),
        partial_response: partial_response(strategy, false),
        restriction: None,
        slots: server::slots(metadata)?,
    })
}

/// Creates a response with a message for each item, followed by the warnings.
fn messages<I, T: Send + 'static>(
    (items, warnings): WithWarnings<impl IntoIterator<Item = I>>,
    item: impl Fn(I) -> T,
    warning: impl Fn(String) -> T,
) -> Response<Messages<T>> {
    let all: Vec<_> = items.into_iter().map(item).chain(warnings.into_iter().map(warning)).map(Ok).collect();
    Response::new(stream::iter(all).boxed())
}

#[async_trait]
impl thanos::rules_server::Rules for FederatedServer {
    type RulesStream = Messages<thanos::RulesResponse>;

    async fn rules(&self, request: Request<thanos::RulesRequest>) -> Result<Response<Self::RulesStream>, Status> {
        use thanos::rules_response::Result as Part;
        let caller = caller(request.metadata(), request.get_ref().partial_response_strategy)?;
        let answer = self.0.rules(caller, convert::filter_from_proto(request.into_inner())).await?;
        let message = |part| thanos::RulesResponse { result: Some(part) };
        Ok(messages(
            answer,
            |group| message(Part::Group(convert::group_to_proto(group))),
            |text| message(Part::Warning(text)),
        ))
    }
}

#[async_trait]
impl thanos::targets_server::Targets for FederatedServer {
    type TargetsStream = Messages<thanos::TargetsResponse>;

    async fn targets(&self, request: Request<thanos::TargetsRequest>) -> Result<Response<Self::TargetsStream>, Status> {
        use thanos::targets_response::Result as Part;
        let caller = caller(request.metadata(), request.get_ref().partial_response_strategy)?;
        let state = convert::target_state(request.into_inner().state());
        let (targets, warnings) = self.0.targets(caller, state).await?;
        let message = |part| thanos::TargetsResponse { result: Some(part) };
        Ok(messages(
            ([targets], warnings),
            |targets| message(Part::Targets(convert::targets_to_proto(targets))),
            |text| message(Part::Warning(text)),
        ))
    }
}

#[async_trait]
impl thanos::metadata_server::Metadata for FederatedServer {
    type MetricMetadataStream = Messages<thanos::MetricMetadataResponse>;

    async fn metric_metadata(
        &self,
        request: Request<thanos::MetricMetadataRequest>,
    ) -> Result<Response<Self::MetricMetadataStream>, Status> {
        use thanos::metric_metadata_response::Result as Part;
        let mut caller = caller(request.metadata(), request.get_ref().partial_response_strategy)?;
        let request = request.into_inner();
        let label = Some(request.farview_tenant_label).filter(|label| !label.is_empty());
        caller.restriction = label.map(|label| farview_model::Matcher::equal(&label, &caller.tenant));
        let (metadata, warnings) = self.0.metadata(caller, request.metric, convert::limit(request.limit)).await?;
        let message = |part| thanos::MetricMetadataResponse { result: Some(part) };
        Ok(messages(
            ([metadata], warnings),
            |metadata| message(Part::Metadata(convert::metadata_to_proto(metadata))),
            |text| message(Part::Warning(text)),
        ))
    }
}

#[async_trait]
impl thanos::exemplars_server::Exemplars for FederatedServer {
    type ExemplarsStream = Messages<thanos::ExemplarsResponse>;

    async fn exemplars(
        &self,
        request: Request<thanos::ExemplarsRequest>,
    ) -> Result<Response<Self::ExemplarsStream>, Status> {
        use thanos::exemplars_response::Result as Part;
        let caller = caller(request.metadata(), request.get_ref().partial_response_strategy)?;
        let range = convert::range(request.get_ref());
        let answer = self.0.exemplars(caller, request.into_inner().query, range).await?;
        let message = |part| thanos::ExemplarsResponse { result: Some(part) };
        Ok(messages(
            answer,
            |series| message(Part::Data(convert::exemplars_to_proto(series))),
            |text| message(Part::Warning(text)),
        ))
    }
}

#[async_trait]
impl thanos::status_server::Status for FederatedServer {
    type TSDBStatisticsStream = Messages<thanos::TsdbStatisticsResponse>;

    async fn tsdb_statistics(
        &self,
        request: Request<thanos::TsdbStatisticsRequest>,
    ) -> Result<Response<Self::TSDBStatisticsStream>, Status> {
        use thanos::tsdb_statistics_response::Result as Part;
        let caller = caller(request.metadata(), request.get_ref().partial_response_strategy)?;
        let request = request.into_inner();
        let matchers = matchers_from_proto(&request.matchers)?;
        let limit = convert::limit(request.limit);
        let answer = self.0.tsdb_status(caller, limit.filter(|limit| *limit > 0), matchers).await?;
        let message = |part| thanos::TsdbStatisticsResponse { result: Some(part) };
        Ok(messages(
            answer,
            |head| {
                let statistics = [(String::new(), convert::tsdb_status_to_proto(head))].into();
                message(Part::Statistics(thanos::TsdbStatistics { statistics }))
            },
            |text| message(Part::Warning(text)),
        ))
    }
}
