//! The gRPC APIs of the query service: StoreAPI for the data of all endpoints, Info, the Query API and the federated
//! APIs. A query service can therefore be an endpoint of another one, for a view over several clusters.

mod leaf;
mod lists;
mod query_api;

use crate::api::collector::{Collector, DEFAULT_TSDB_ENTRIES};
use crate::config::Config;
use crate::endpoints::Endpoints;
use crate::endpoints::siblings::LedgerMethod;
use crate::evaluate::QueryEngine;
use crate::request::{QueryRun, Tenancy};
use crate::select::has_pushed_series;
use async_trait::async_trait;
use farview_bootstrap::{GrpcServer, GrpcServerBuilder, JsonServer};
use farview_model::metadata::{ExemplarSeries, MetricMetadata, TsdbStatus};
use farview_model::rules::{RuleFilter, RuleGroup};
use farview_model::targets::{TargetState, Targets};
use farview_model::{ErrorKind, Labels, Matcher, TimeRange, Warnings};
use farview_proto::thanos;
use farview_proto::thanos::info::info_server::{Info, InfoServer};
use farview_proto::thanos::info::{InfoRequest, InfoResponse};
use farview_storeapi::federated::{Caller, FederatedApis, FederatedServer, WithWarnings};
use farview_storeapi::{
    Abandoned, AnswerLimits, AnswerWriter, EndpointInfo, Frame, LabelsAnswer, LabelsRequest, PartialResponse, Role,
    SelectRequest, SelectStream, Stop, Store, StoreError, StoreInfo, StoreServer, TsdbInfo,
};
use farview_storeapi::{fingerprints, server};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

/// State of the gRPC APIs.
pub(crate) struct Grpc {
    pub(crate) engine: Arc<QueryEngine>,
    pub(crate) endpoints: Arc<Endpoints>,
    pub(crate) collector: Arc<Collector>,
    pub(crate) tenancy: Tenancy,
    pub(crate) timeout: Duration,
    pub(crate) replica_labels: Vec<String>,
    pub(crate) instance_id: String,
    pub(crate) limits: AnswerLimits,
    /// A hash of the flags that change answers.
    settings: u64,
    /// Maximum number of aggregations that are evaluated for other query services at a time.
    leaf_concurrency: usize,
}

/// Returns a server with all gRPC APIs.
pub(crate) fn server(grpc: Arc<Grpc>) -> GrpcServerBuilder {
    let services = Services(Arc::clone(&grpc));
    let federated = FederatedServer::new(grpc.clone());
    GrpcServer::builder(farview_proto::FILE_DESCRIPTOR_SET)
        .add_service(JsonServer(LedgerMethod(Arc::clone(&grpc.endpoints))))
        .add_service(fingerprints::server(Arc::<Grpc>::clone(&grpc)))
        .add_service(JsonServer(lists::ListsMethod(Arc::clone(&grpc))))
        .add_service(leaf::server(&grpc))
        .add_service(StoreServer::new(grpc))
        .add_service(InfoServer::new(services.clone()))
        .add_service(thanos::query_server::QueryServer::new(services))
        .add_service(thanos::rules_server::RulesServer::new(federated.clone()))
        .add_service(thanos::targets_server::TargetsServer::new(federated.clone()))
        .add_service(thanos::metadata_server::MetadataServer::new(federated.clone()))
        .add_service(thanos::exemplars_server::ExemplarsServer::new(federated.clone()))
        .add_service(thanos::status_server::StatusServer::new(federated))
}

impl Grpc {
    /// Creates the state with the settings of the flags.
    pub(crate) fn new(
        config: &Config,
        engine: Arc<QueryEngine>,
        endpoints: Arc<Endpoints>,
        collector: Arc<Collector>,
        settings: u64,
    ) -> Self {
        let limits = &config.limits;
        Self {
            engine,
            endpoints,
            collector,
            tenancy: Tenancy::new(&config.web),
            timeout: config.query.timeout.into(),
            replica_labels: config.query.replica_labels.clone(),
            instance_id: ulid::Ulid::generate().to_string(),
            limits: AnswerLimits { series: limits.request_series, samples: limits.request_samples },
            settings,
            leaf_concurrency: config.query.max_concurrent,
        }
    }

    /// Warns if a request gets the default tenant without selecting it, and others have data. Thanos would return all series, so rules above
    /// this service would end their alerts.
    ///
    /// # Errors
    /// Instead of the warning, if the request allows no partial response.
    fn check_tenant(&self, run: &QueryRun, selectors: &[&[Matcher]]) -> Result<(), StoreError> {
        let own = run.tenant.enforced.as_ref().filter(|_| run.tenant.id == self.tenancy.default_tenant);
        let Some(own) = own else { return Ok(()) };
        let is_own = |matcher: &Matcher| matcher.name() == own.name() && matcher.value() == own.value();
        let has_others = |info: &EndpointInfo| {
            let is_other = |tenant: Option<&str>| tenant.map_or(info.role() == Role::Sidecar, |id| id != own.value());
            info.label_sets.iter().map(|set| set.get(own.name())).any(is_other)
        };
        if selectors.iter().all(|matchers| matchers.iter().any(is_own))
            || !self.endpoints.announcements().iter().any(|info| has_others(info))
        {
            return Ok(());
        }
        let text = format!(
            "the request names no tenant, and --query.enforce-tenancy hides the series of all but the default one; name another tenant, \
             add the matcher {own}, or enforce tenancy only in the query service at the top"
        );
        if run.partial_response == PartialResponse::Abort {
            return Err(StoreError::new(ErrorKind::Invalid, text));
        }
        run.warn(text);
        Ok(())
    }

    fn run(&self, partial: PartialResponse, tenant: &str) -> Result<Arc<QueryRun>, StoreError> {
        let tenant = self.tenancy.tenant(tenant)?;
        // Requests for series name their replica labels. All other APIs use those of the flag.
        Ok(QueryRun::new(partial, self.replica_labels.clone(), Vec::new(), tenant, self.timeout, self.engine.budget()))
    }
}

// === StoreAPI ===

#[async_trait]
impl Store for Grpc {
    async fn select(&self, mut request: SelectRequest) -> Result<SelectStream, StoreError> {
        let run = self.run(request.partial_response, &request.tenant)?;
        self.check_tenant(&run, &[&request.matchers])?;
        let (mut answer, frames) = AnswerWriter::new(&request, self.limits);
        let shard = request.shard.take();
        let takes_infos = request.takes_infos;
        // Shards are filtered here, because some stores do not support them. The limit applies to the filtered series.
        if shard.is_some() {
            request.limit = 0;
        }
        // The server needs the sources to combine the shares of receivers for a client of Thanos.
        if !request.sources && self.endpoints.announcements().iter().any(|info| has_pushed_series(info)) {
            request.sources = true;
            // With hints, stores would then mix resolutions.
            request.hints.take_if(|_| request.max_resolution > 0);
        }
        let mut batches = self.engine.fanout.select(&run, request)?;
        tokio::spawn(async move {
            let _cancel = run.cancelled.clone().drop_guard();
            loop {
                let batch = tokio::select! {
                    biased;
                    () = answer.closed() => return,
                    batch = batches.recv() => batch,
                };
                let Some(batch) = batch else { break };
                let sent = match batch {
                    Ok(mut batch) => {
                        if let Some(shard) = &shard {
                            batch.series.retain(|series| shard.matches(&series.labels));
                        }
                        answer.series(batch.series).await
                    }
                    Err(error) => Err(Stop::Failed(error)),
                };
                match sent {
                    Ok(()) => {}
                    Err(Stop::ClientDone) => break,
                    Err(Stop::Failed(error)) => return answer.fail(error).await,
                }
            }
            for notice in run.notices(takes_infos) {
                if answer.frame(Frame::Warning(notice)).await.is_err() {
                    return;
                }
            }
        });
        Ok(frames)
    }

    async fn label_names(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        self.labels(request).await
    }

    async fn label_values(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        self.labels(request).await
    }
}

impl Grpc {
    async fn labels(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        let run = self.run(request.partial_response, &request.tenant)?;
        self.check_tenant(&run, &[&request.matchers])?;
        let _cancel = run.cancelled.clone().drop_guard();
        let limit = request.limit;
        let takes_infos = request.takes_infos;
        let mut values = self.engine.fanout.labels(&run, request).await?;
        if limit > 0 {
            values.truncate(limit);
        }
        let mut warnings = Warnings::default();
        run.grpc_warnings(takes_infos).into_iter().for_each(|text| warnings.add(text));
        Ok(LabelsAnswer { values, warnings })
    }

    /// Takes those entries of a query service above this one that may be about its endpoints.
    fn adopt_abandoned(&self, entries: impl Iterator<Item = Abandoned>) {
        let selector_labels = &self.engine.fanout.selector_labels;
        let mut own = Vec::new();
        for entry in entries.filter(|one| Labels::from_pairs(&one.labels).includes(selector_labels)) {
            // The endpoint may or may not have these labels itself.
            let labels = Labels::from_pairs(&entry.labels).without(|name| selector_labels.get(name).is_some());
            own.extend([Abandoned { labels: labels.to_map(), ..entry.clone() }, entry]);
        }
        if !own.is_empty() && self.tenancy.enforced_label.is_none() {
            self.endpoints.current_ledger().add_abandoned(own, farview_host::now());
        }
    }

    /// Returns the announcement of this service: the labels and times of all available endpoints, and of missing data
    /// that are still expected.
    fn info(&self) -> EndpointInfo {
        let mut info = EndpointInfo {
            component: farview_storeapi::Component::QUERY.to_owned(),
            query: true,
            rules: true,
            targets: true,
            metric_metadata: true,
            exemplars: Some(TimeRange::ALL),
            status: true,
            instance_id: self.instance_id.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..EndpointInfo::default()
        };
        info.missing = self.endpoints.missing_data(&self.replica_labels);
        info.deleting_stores = self.endpoints.deleting_stores();
        info.buckets = self.endpoints.buckets();
        info.rollups = self.endpoints.rollups();
        // The rules above this service have lacked these data too.
        info.senders = self.endpoints.ledger().announced_backlogs();
        info.abandoned = self.endpoints.ledger().abandoned().to_vec();
        let mut range = self.endpoints.ledger().hidden_times();
        let mut tsdbs = Vec::new();
        let endpoints = self.endpoints.all();
        info.data_version = crate::endpoints::timeline::version(&endpoints);
        if info.missing.iter().any(|missing| missing.labels.is_empty()) {
            // An endpoint has not announced its data yet and may hold any. With an empty label set, other query services
            // send every query here and receive a warning.
            range = TimeRange::ALL;
            info.label_sets.push(Labels::empty());
        }
        for endpoint in endpoints {
            let Some(live) = endpoint.live else { continue };
            let below = &live.identity;
            let Some(store) = &below.store else { continue };
            range = range.union(store.range);
            info.label_sets.extend(below.label_sets.iter().filter(|labels| self.endpoints.keeps(labels)).cloned());
            info.notices.extend(below.notices.iter().map(|notice| format!("{}: {notice}", endpoint.address)));
            if store.tsdbs.is_empty() {
                tsdbs.extend(
                    below.label_sets.iter().map(|labels| TsdbInfo { labels: labels.clone(), range: store.range }),
                );
            } else {
                tsdbs.extend(store.tsdbs.iter().cloned());
            }
        }
        // Missing data remain announced. Otherwise, other query services would not send a query here and would not
        // receive the warning.
        for (labels, expected) in self.endpoints.expected() {
            range = range.union(expected);
            if !labels.is_empty() {
                info.label_sets.push(labels.clone());
                tsdbs.push(TsdbInfo { labels, range: expected });
            }
        }
        tsdbs.retain(|tsdb| self.endpoints.keeps(&tsdb.labels));
        let selector_labels = &self.engine.fanout.selector_labels;
        if !selector_labels.is_empty() {
            info.label_sets.iter_mut().for_each(|labels| *labels = labels.with(selector_labels));
            tsdbs.iter_mut().for_each(|tsdb| tsdb.labels = tsdb.labels.with(selector_labels));
            info.missing.iter_mut().for_each(|missing| missing.labels = missing.labels.with(selector_labels));
            info.senders.iter_mut().for_each(|sender| sender.labels = sender.labels.with(selector_labels));
            info.abandoned.iter_mut().for_each(|one| one.labels.extend(selector_labels.to_map()));
            if info.label_sets.is_empty() {
                info.label_sets.push(selector_labels.clone());
            }
            // The stored series do not have these labels, so that aggregations by them must be evaluated in the service
            // above.
            info.query = false;
        }
        // Info has no tenant, so it must not show the names of any.
        if let Some(label) = &self.tenancy.enforced_label {
            let sets = info.label_sets.iter_mut().chain(tsdbs.iter_mut().map(|tsdb| &mut tsdb.labels));
            let sets = sets.chain(info.missing.iter_mut().map(|missing| &mut missing.labels));
            sets.for_each(|labels| *labels = labels.without(|name| name == label));
            info.notices.clear();
            info.buckets.clear();
            info.senders.clear();
            info.abandoned.clear();
            info.deleting_stores.clear();
        }
        info.label_sets.sort_unstable();
        info.label_sets.dedup();
        tsdbs.sort_by(|a, b| a.labels.cmp(&b.labels).then(a.range.mint.cmp(&b.range.mint)));
        tsdbs.dedup();
        info.leaf = self.holdings(&info, range);
        info.store = Some(StoreInfo { range, supports_sharding: true, supports_without_replica_labels: true, tsdbs });
        info
    }
}

/// The Info and Query APIs. They need a type that can be cloned.
#[derive(Clone)]
pub(crate) struct Services(pub(crate) Arc<Grpc>);

#[async_trait]
impl Info for Services {
    async fn info(&self, request: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        self.0.adopt_abandoned(request.into_inner().farview_abandoned.into_iter().map(Abandoned::from_proto));
        Ok(Response::new(self.0.info().to_proto()))
    }
}

/// Returns the tenant ID of a call, and whether its client distinguishes infos from warnings.
fn client_of(metadata: &MetadataMap) -> Result<(String, bool), StoreError> {
    Ok((server::tenant(metadata)?, server::takes_infos(metadata)))
}

// === federated APIs ===

#[async_trait]
impl FederatedApis for Grpc {
    async fn rules(&self, caller: Caller, filter: RuleFilter) -> Result<WithWarnings<Vec<RuleGroup>>, StoreError> {
        let run = self.run(caller.partial_response, &caller.tenant)?;
        let groups = self.collector.rules(&run, filter).await?;
        Ok((groups, run.grpc_warnings(caller.takes_infos)))
    }

    async fn targets(&self, caller: Caller, state: TargetState) -> Result<WithWarnings<Targets>, StoreError> {
        let run = self.run(caller.partial_response, &caller.tenant)?;
        let targets = self.collector.targets(&run, state).await?;
        Ok((targets, run.grpc_warnings(caller.takes_infos)))
    }

    async fn metadata(
        &self,
        caller: Caller,
        metric: String,
        limit: Option<u32>,
    ) -> Result<WithWarnings<BTreeMap<String, Vec<MetricMetadata>>>, StoreError> {
        let mut run = self.run(caller.partial_response, &caller.tenant)?;
        if let Some(run) = Arc::get_mut(&mut run) {
            run.tenant.enforced = run.tenant.enforced.take().or(caller.restriction);
        }
        let metadata = self.collector.metadata(&run, &metric, limit).await?;
        Ok((metadata, run.grpc_warnings(caller.takes_infos)))
    }

    async fn exemplars(
        &self,
        caller: Caller,
        query: String,
        range: TimeRange,
    ) -> Result<WithWarnings<Vec<ExemplarSeries>>, StoreError> {
        let run = self.run(caller.partial_response, &caller.tenant)?;
        let expr = self.engine.engine.parse(&query);
        let expr = expr.map_err(|error| StoreError::new(ErrorKind::Invalid, error.to_string()))?;
        let all = self.collector.exemplars(&run, &expr, range).await?;
        Ok((all, run.grpc_warnings(caller.takes_infos)))
    }

    async fn tsdb_status(
        &self,
        caller: Caller,
        limit: Option<u32>,
        matchers: Vec<Matcher>,
    ) -> Result<WithWarnings<Option<TsdbStatus>>, StoreError> {
        let run = self.run(caller.partial_response, &caller.tenant)?;
        let status = self.collector.tsdb_status(&run, limit.unwrap_or(DEFAULT_TSDB_ENTRIES), &matchers).await?;
        Ok((Some(status), run.grpc_warnings(caller.takes_infos)))
    }
}
