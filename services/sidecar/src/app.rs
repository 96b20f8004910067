//! Builds the sidecar from its parts.

use crate::config::Config;
use crate::facts::PrometheusFacts;
use crate::head::HeadCache;
use crate::heartbeat::Heartbeat;
use crate::info::SidecarInfo;
use crate::metrics::{Metrics, ReloaderMetrics};
use crate::proxy::Proxy;
use crate::reloader::Reloader;
use crate::scraping::{ScrapingMethod, TargetSeries};
use crate::siblings::{LocalSidecar, Siblings};
use crate::state::CurrentSnapshot;
use crate::store::{Limits, PrometheusStore};
use crate::timeline::Timeline;
use crate::upload::{Upload, UploadChecks};
use axum::Router;
use farview_block::{RepeatUploads, Shipper, ShipperConfig, ShipperMetrics, Source};
use farview_bootstrap::{CancellationToken, GrpcServer, HttpServer, Process, Servers, fit_memory};
use farview_httpclient::HttpClientConfig;
use farview_leaf::{LeafLimits, LeafService};
use farview_model::Budget;
use farview_objstore::{BucketConfig, BucketMetrics, Purpose, Rights};
use farview_prometheus::Prometheus;
use farview_proto::thanos::{self, info::info_server::InfoServer};
use farview_storeapi::federated::FederatedServer;
use farview_storeapi::{AnswerLimits, StoreServer, fingerprints};
use std::sync::Arc;
use std::time::Duration;

/// A sidecar whose listeners are bound but that does not serve yet.
pub struct App {
    /// The servers, whose addresses are known.
    pub servers: Servers,
}

/// Watches the other sidecars, if `--farview.sidecar-service` is set.
fn siblings(
    config: &Config,
    process: &Process,
    heartbeat: &Heartbeat,
    instance_id: String,
) -> anyhow::Result<Option<Siblings>> {
    let flags = &config.prometheus;
    if flags.sidecar_services.is_empty() {
        return Ok(None);
    }
    let siblings = farview_siblings::Siblings {
        services: farview_siblings::parse_services(&flags.sidecar_services, "--farview.sidecar-service")?,
        dns_servers: flags.dns_servers.clone(),
        dns_metrics: "farview_sidecar_siblings",
        ..Default::default()
    };
    let state = Arc::clone(&heartbeat.state);
    let metrics = heartbeat.metrics.clone();
    let own = LocalSidecar { state, metrics, readiness: process.readiness.clone(), instance_id };
    Ok(Some(Siblings { peers: siblings.follow(&config.as_ref().grpc, process)?, own }))
}

/// Creates the uploader, if an object store is configured.
fn upload(config: &Config, process: &Process, heartbeat: &Heartbeat) -> anyhow::Result<Option<Upload>> {
    let flags = &config.upload;
    let Some(bucket) = BucketConfig::read(&flags.objstore)? else { return Ok(None) };
    let bucket = bucket.create(process.registry.register(BucketMetrics::register))?;
    bucket.report_to(&process.facts, Rights::Write);
    let shipper = ShipperConfig {
        folder: flags.tsdb_path.clone(),
        state_file: Some(flags.meta_file_name.clone()),
        upload_compacted: flags.upload_compacted,
        allow_out_of_order: flags.allow_out_of_order_uploads,
        skip_corrupted: flags.skip_corrupted_blocks,
        concurrency: flags.upload_concurrency,
        hash: !flags.hash_func.is_empty(),
        reencode: flags.reencode_chunks,
        source: Source(Source::SIDECAR.to_owned()),
    };
    let metrics = process.registry.register(ShipperMetrics::register);
    let bucket = bucket.purpose(Purpose::Upload);
    let flush = flags.flush_on_shutdown.then(|| flags.tsdb_path.clone());
    Ok(Some(Upload {
        shipper: Shipper::new(bucket, shipper, metrics).repeating_uploads(RepeatUploads::AfterRestore),
        flush,
        prometheus: heartbeat.prometheus.clone(),
        state: Arc::clone(&heartbeat.state),
        readiness: process.readiness.clone(),
        rules: UploadChecks::new(flags),
        timeout: config.prometheus.config_timeout.into(),
    }))
}

/// Creates the timeline. It follows the data folder only if something uses the result.
fn timeline(config: &Config, process: &Process, prometheus: &Prometheus, metrics: &Metrics) -> Arc<Timeline> {
    let flags = &config.store;
    let path = config.upload.tsdb_path.clone();
    let interval = config.prometheus.config_interval.into();
    let timeout = config.prometheus.config_timeout.into();
    let blocks = if flags.read_blocks { metrics.disk_blocks.clone() } else { Default::default() };
    let timeline = Timeline::new(prometheus.clone(), timeout, path, flags.fingerprints, blocks);
    if flags.fingerprints || flags.read_blocks || flags.leaf_concurrency > 0 {
        let timeline = Arc::clone(&timeline);
        process.tasks.spawn("timeline", move |stop| timeline.run(interval, stop));
    }
    timeline
}

#[async_trait::async_trait]
impl farview_bootstrap::App for App {
    type Config = Config;

    async fn build(config: Config, process: Process) -> anyhow::Result<Self> {
        let client: HttpClientConfig = config.prometheus.http_client.parse()?.unwrap_or_default();
        let prometheus = Prometheus::new(config.prometheus.url.clone(), client)?;
        let state = Arc::new(CurrentSnapshot::default());
        let metrics = process.registry.register(Metrics::register);
        let timeout = Duration::from(config.store.request_timeout);
        let min_time = config.store.min_time;
        let timeline = timeline(&config, &process, &prometheus, &metrics);
        let flags = &config.store;
        let size = if flags.read_blocks && flags.fingerprints { flags.head_cache_size.get() } else { 0 };
        let head = Arc::new(HeadCache {
            timeline: Arc::clone(&timeline),
            prometheus: prometheus.clone(),
            timeout: config.prometheus.config_timeout.into(),
            folder: config.upload.tsdb_path.join("wal"),
            max_bytes: fit_memory("--store.head-cache-size", size, 15) as usize,
            metrics: metrics.clone(),
            loaded: Default::default(),
        });
        if size > 0 {
            let head = Arc::clone(&head);
            process.tasks.spawn("head cache", move |stop| head.run(stop));
        }
        let store = Arc::new(PrometheusStore {
            head,
            prometheus: prometheus.clone(),
            state: Arc::clone(&state),
            limits: Limits {
                answer: AnswerLimits { series: config.store.request_series, samples: config.store.request_samples },
                min_time,
                request_bytes: config.store.request_bytes.as_usize() as u64,
                timeout,
            },
            budget: Budget::root(
                "--store.limits.total-bytes",
                fit_memory("--store.limits.total-bytes", config.store.total_bytes.get(), 70),
            ),
            gate: Arc::new(tokio::sync::Semaphore::new(crate::store::MAX_CONCURRENT_REQUESTS)),
            metrics: metrics.clone(),
            timeline: Arc::clone(&timeline),
            reads_blocks: config.store.read_blocks,
            aggregates: config.store.prometheus_aggregates,
        });
        let instance_id = ulid::Ulid::generate().to_string();
        let is_leaf = config.store.leaf_concurrency > 0;
        let bucket_id = BucketConfig::read(&config.upload.objstore)?.map_or(0, |bucket| bucket.id());
        let info = SidecarInfo {
            state: Arc::clone(&state),
            timeline,
            instance_id: instance_id.clone(),
            bucket_id,
            min_time,
            is_leaf,
        };
        let proxy = Proxy { prometheus: prometheus.clone(), state: Arc::clone(&state), timeout };
        let proxy = FederatedServer::new(Arc::new(proxy));
        let service = config.as_ref();
        let limits = LeafLimits {
            concurrency: config.store.leaf_concurrency,
            budget: Arc::clone(&store.budget),
            request_bytes: store.limits.request_bytes,
            timeout,
        };
        let series = TargetSeries::new(Arc::clone(&store.timeline), store.head.folder.clone());
        let grpc = GrpcServer::builder(farview_proto::FILE_DESCRIPTOR_SET)
            .add_service(LeafService::server(Arc::<PrometheusStore>::clone(&store), limits))
            .add_service(farview_bootstrap::JsonServer(crate::inventory::DigestMethod(Arc::clone(&store))))
            .add_service(farview_bootstrap::JsonServer(crate::lists::ListsMethod(Arc::clone(&store))))
            .add_service(farview_bootstrap::JsonServer(ScrapingMethod::new(Arc::clone(&store), series)))
            .add_service(StoreServer::new(store))
            .add_service(InfoServer::new(info.clone()))
            .add_service(fingerprints::server(Arc::new(info)))
            .add_service(thanos::rules_server::RulesServer::new(proxy.clone()))
            .add_service(thanos::targets_server::TargetsServer::new(proxy.clone()))
            .add_service(thanos::metadata_server::MetadataServer::new(proxy.clone()))
            .add_service(thanos::exemplars_server::ExemplarsServer::new(proxy.clone()))
            .add_service(thanos::status_server::StatusServer::new(proxy))
            .bind(&service.grpc, &process)
            .await?;
        let http = HttpServer::bind(&service.http, Router::new(), &process).await?;
        let latch = process.readiness.latch("Prometheus");
        latch.close("it has not been contacted yet");
        let heartbeat = Heartbeat {
            prometheus,
            state,
            metrics,
            latch,
            require_external_labels: config.prometheus.require_external_labels,
            interval: config.prometheus.heartbeat.into(),
            config_interval: config.prometheus.config_interval.into(),
            config_timeout: config.prometheus.config_timeout.into(),
            ready_timeout: config.prometheus.ready_timeout.into(),
        };
        if let Some(siblings) = siblings(&config, &process, &heartbeat, instance_id)? {
            siblings.peers.report_to(&process.facts);
            process.tasks.spawn("siblings", move |stop| siblings.run(stop));
        }
        let reloader_metrics = process.registry.register(ReloaderMetrics::register);
        if let Some(reloader) = Reloader::new(&config.reloader, heartbeat.prometheus.clone(), reloader_metrics) {
            process.tasks.spawn("reloader", move |stop| reloader.run(stop));
        }
        let upload = upload(&config, &process, &heartbeat)?;
        let prometheus = heartbeat.prometheus.clone();
        let state = Arc::clone(&heartbeat.state);
        let folder = config.upload.tsdb_path.clone();
        let is_uploaded = upload.is_some();
        PrometheusFacts { prometheus, state, folder, is_uploaded }.report_to(&process.facts);
        if let Some(upload) = upload {
            process.tasks.spawn("upload", move |stop| upload.run(stop));
        }
        process.tasks.spawn("heartbeat", move |stop| heartbeat.run(stop));
        Ok(Self { servers: Servers::new(process, service, http, Some(grpc)) })
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        self.servers.run(shutdown).await
    }
}
