//! Builds the store from its parts.

use crate::block::{Access, SizeEstimates};
use crate::cache::config::Caches;
use crate::config::Config;
use crate::header::Headers;
use crate::info::BucketInfo;
use crate::memory::{MAX_CONCURRENT_READS, Memory};
use crate::metrics::{HeaderMetrics, ReadMetrics};
use crate::select::BucketStore;
use crate::siblings::Membership;
use crate::sync::Syncer;
use crate::{facts, needs, pages, siblings};
use anyhow::Context;
use arc_swap::ArcSwap;
use farview_bootstrap::{CancellationToken, GrpcServer, HttpServer, Process, Servers, fit_memory};
use farview_leaf::{LeafLimits, LeafService};
use farview_objstore::{Bucket, BucketConfig, BucketMetrics, Purpose};
use farview_proto::thanos::info::info_server::InfoServer;
use farview_storeapi::{StoreServer, fingerprints};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// A store whose listeners are bound but that does not serve yet.
pub struct App {
    /// The servers, whose addresses are known.
    pub servers: Servers,
}

/// Creates what all blocks share: index headers, caches and the access to the bucket.
pub(crate) fn access(config: &Config, process: &Process, bucket: &Bucket) -> anyhow::Result<Access> {
    let cache = &config.cache;
    let limits = &config.limits;
    let header_folder = cache.keep_headers.then(|| cache.data_dir.clone());
    let header_memory = fit_memory("--store.index-header-memory", cache.header_memory.get(), 15);
    let header_metrics = process.registry.register(HeaderMetrics::register);
    let caches = Caches::new(config, process);
    Ok(Access {
        headers: Headers::new(bucket, header_folder, (header_memory, cache.header_idle.get()), header_metrics),
        cache: caches.index()?,
        chunks: caches.chunks()?,
        bucket: bucket.clone(),
        metrics: process.registry.register(ReadMetrics::register),
        reads: Arc::new(Semaphore::new(MAX_CONCURRENT_READS)),
        estimates: SizeEstimates { series: limits.series_size.get(), chunk: limits.chunk_size.get() },
        memory: Memory::new(fit_memory("--chunk-pool-size", limits.total_bytes.get(), 40), limits.series_concurrency),
    })
}

#[async_trait::async_trait]
impl farview_bootstrap::App for App {
    type Config = Config;

    // Blocking threads are used only for files: a FILESYSTEM bucket and the caches on disk. The number is low because each thread uses
    // memory.
    const BLOCKING_THREADS: usize = 16;

    async fn build(config: Config, process: Process) -> anyhow::Result<Self> {
        let service = config.as_ref();
        let bucket = BucketConfig::read_required(&config.bucket.objstore)?;
        let bucket_id = bucket.id();
        let bucket = bucket.open(process.registry.register(BucketMetrics::register))?;
        let folder = &config.cache.data_dir;
        std::fs::create_dir_all(folder).with_context(|| format!("--data-dir={}", folder.display()))?;
        let access = access(&config, &process, &bucket)?;
        let instance_id = ulid::Ulid::generate().to_string();
        let Membership { division, step_aside } = siblings::watch(&config, &process, bucket.name(), &instance_id)?;
        let (shards, siblings) = division.unzip();
        let blocks = Arc::new(ArcSwap::default());
        let status = Arc::new(ArcSwap::default());
        let store =
            BucketStore::new(&config, &process, Arc::clone(&blocks), Arc::clone(&status), Arc::clone(&access.memory));
        let syncer = Syncer::new(&config, &process, access, &store, shards.clone())?;
        let info = BucketInfo {
            blocks: Arc::clone(&blocks),
            status: Arc::clone(&status),
            limits: store.limits.clone(),
            deletions: store.deletions.clone(),
            early_sync: syncer.early_sync(),
            instance_id,
            bucket_id,
            is_leaf: config.limits.leaf_concurrency > 0,
            shards,
        };
        facts::report_to(&process.facts, &bucket, Arc::clone(&status), store.limits.clone());
        needs::add_to(&step_aside, &bucket, Arc::clone(&blocks), Arc::clone(&status));
        let deletions = store.deletions.clone();
        let interval = config.bucket.deletions_interval.get();
        let limits = LeafLimits {
            concurrency: config.limits.leaf_concurrency,
            budget: Arc::clone(&store.memory.budget),
            request_bytes: store.limits.bytes,
            timeout: store.limits.timeout,
        };
        let store = Arc::new(store);
        let grpc = GrpcServer::builder(farview_proto::FILE_DESCRIPTOR_SET)
            .add_service(LeafService::server(Arc::<BucketStore>::clone(&store), limits))
            .add_service(StoreServer::new(store))
            .add_service(fingerprints::server(Arc::new(info.clone())))
            .add_service(InfoServer::new(info))
            .add_service(step_aside.service())
            .bind(&service.grpc, &process)
            .await?;
        let http = HttpServer::bind(&service.http, pages::routes(&config.web, blocks, status)?, &process).await?;
        if let Some(siblings) = siblings {
            process.tasks.spawn("siblings", move |stop| siblings.run(stop));
        }
        if !interval.is_zero() {
            process
                .tasks
                .spawn("deletions", move |stop| deletions.follow(bucket.purpose(Purpose::Sync), interval, stop));
        }
        process.tasks.spawn("sync", move |stop| syncer.run(stop));
        Ok(Self { servers: Servers::new(process, service, http, Some(grpc)) })
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        self.servers.run(shutdown).await
    }
}
