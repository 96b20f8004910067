//! The gRPC side of a sidecar: the product's servers for StoreAPI and leaves, over a model of what a sidecar reads from Prometheus.

use crate::service::Service;
use crate::site::Site;
use async_trait::async_trait;
use farview_bootstrap::{GrpcServer, HttpServer, Process, Servers};
use farview_leaf::{LeafLimits, LeafService, LeafStore};
use farview_model::{Budget, Labels, Matcher, Slots, metric_of};
use farview_proto::thanos::info::info_server::{Info, InfoServer};
use farview_proto::thanos::info::{InfoRequest, InfoResponse};
use farview_series::{ChunkSeries, LabelRewriter};
use farview_storeapi::{
    EndpointInfo, Frame, Holding, LabelsAnswer, LabelsRequest, SelectRequest, SelectStream, Store, StoreError,
    StoreServer,
};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

const MEMORY: u64 = 1 << 30;
/// Duration of a request for the metric `slow`.
const SLOW_READ: Duration = Duration::from_secs(4);

/// The state of a Prometheus as its sidecar sees it.
#[derive(Default)]
pub(crate) struct View {
    pub(crate) info: EndpointInfo,
    /// Without the external labels.
    pub(crate) series: Vec<ChunkSeries>,
}

#[derive(Clone, Default)]
pub(crate) struct Sidecar(pub(crate) Arc<Mutex<View>>);

impl Sidecar {
    pub(crate) async fn start(&self, site: &Arc<Site>, name: &'static str) -> Service {
        let machine = Service::machine(site, name);
        let process = Process::for_test("sidecar");
        // All services have the same flags for their servers.
        let config: farview_query::Config = farview_config::parse(machine.flags(&[])).unwrap();
        let flags = config.as_ref();
        let budget = Budget::root("sidecar", MEMORY);
        let limits = LeafLimits { concurrency: 4, budget, request_bytes: MEMORY, timeout: Duration::from_secs(60) };
        let grpc = GrpcServer::builder(farview_proto::FILE_DESCRIPTOR_SET)
            .add_service(LeafService::server(Arc::new(self.clone()), limits))
            .add_service(StoreServer::new(Arc::new(self.clone())))
            .add_service(InfoServer::new(self.clone()));
        let grpc = grpc.bind(&flags.grpc, &process).await.unwrap();
        let http = HttpServer::bind(&flags.http, axum::Router::new(), &process).await.unwrap();
        machine.run(|stop| Servers::new(process, flags, http, Some(grpc)).run(stop))
    }
}

#[async_trait]
impl Info for Sidecar {
    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        Ok(Response::new(self.0.lock().info.to_proto()))
    }
}

#[async_trait]
impl Store for Sidecar {
    async fn select(&self, request: SelectRequest) -> Result<SelectStream, StoreError> {
        if metric_of(&request.matchers) == Some("slow") {
            tokio::time::sleep(SLOW_READ).await;
        }
        let view = self.0.lock();
        let budget = Budget::root("sidecar", MEMORY);
        let mut found = Vec::new();
        let external = &view.info.label_sets[0];
        let matches = |labels: &Labels, matcher: &Matcher| {
            matcher.matches(external.get(matcher.name()).or(labels.get(matcher.name())).unwrap_or_default())
        };
        let mut rewriter = LabelRewriter::new(external, &request.without_replica_labels, |_| false, &budget)?;
        for series in view.series.iter().filter(|series| request.matchers.iter().all(|it| matches(&series.labels, it)))
        {
            let mut series = series.clone();
            series.chunks.retain(|chunk| chunk.mint <= request.range.maxt && chunk.maxt >= request.range.mint);
            if !series.chunks.is_empty() {
                series.chunks.retain(|_| !request.skip_chunks);
                rewriter.push(series, &mut found).unwrap();
            }
        }
        rewriter.finish(&mut found);
        Ok(Box::pin(futures::stream::iter((!found.is_empty()).then_some(Ok(Frame::Series(found))))))
    }

    async fn label_names(&self, _: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        Ok(LabelsAnswer::default())
    }

    async fn label_values(&self, _: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        Ok(LabelsAnswer::default())
    }
}

impl LeafStore for Sidecar {
    fn has_blocks(&self, _: &Holding, _: Option<Slots>) -> bool {
        false
    }
}
