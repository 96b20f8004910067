//! Builds the receiver from its parts.

use crate::config::{Config, JournalFlags, LimitFlags, TenantFlags, WriteFlags};
use crate::grpc::WriteService;
use crate::info::{COMPONENT, ReceiverInfo};
use crate::intake::Rules;
use crate::metadata::Metadata;
use crate::metrics::Metrics;
use crate::receiver::Receiver;
use crate::refusal::Refusal;
use crate::tenants::Tenants;
use anyhow::Context;
use axum::Router;
use axum::routing::{get, post};
use farview_bootstrap::{
    CancellationToken, GrpcServer, HttpFlags, HttpServer, Process, Servers, fit_memory, host_name,
};
use farview_channels::{ClientTls, ClientTlsConfig, ServicePeers};
use farview_config::tls::TlsServerFiles;
use farview_discovery::{DnsMetrics, HickoryConfig, HickoryLookup, Target};
use farview_head::Head;
use farview_journal::{
    BucketBlocks, BucketStorage, Catalog, GrpcPeers, Journal, JournalMetrics, JournalService, JournalStore, Parts,
    Timing,
};
use farview_model::{Budget, Slots};
use farview_objstore::{BucketConfig, BucketMetrics};
use farview_proto::farview::journal_server::JournalServer;
use farview_proto::thanos::exemplars_server::ExemplarsServer;
use farview_proto::thanos::info::info_server::InfoServer;
use farview_proto::thanos::metadata_server::MetadataServer;
use farview_proto::thanos::status_server::StatusServer;
use farview_proto::thanos::writeable_store_server::WriteableStoreServer;
use farview_shards::{Division, Member, Members, Shards};
use farview_storeapi::federated::FederatedServer;
use farview_storeapi::{AnswerLimits, StoreServer};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Number of members that hold each series.
const OWNERS: usize = 2;
/// The default of `--farview.journal-interval` for a folder, in which writes are fast and free.
const FOLDER_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum time for ending the logs at shutdown.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// A receiver whose listeners are bound but that does not serve yet.
pub struct App {
    /// The servers, whose addresses are known.
    pub servers: Servers,
    /// The address for remote write and OTLP.
    pub write_address: SocketAddr,
}

/// Opens the buckets of the journal and of the blocks.
async fn open(
    flags: &JournalFlags,
    process: &Process,
    metrics: &JournalMetrics,
) -> anyhow::Result<(Catalog, BucketBlocks, Timing)> {
    let for_blocks = BucketConfig::read(&flags.objstore)?.unwrap_or_else(|| {
        let folder = flags.path.join("bucket");
        tracing::warn!(
            folder = %folder.display(),
            "no object store is configured, using a folder; to query samples older than an hour, run 'farview store' on it, or use 'farview all --receive'"
        );
        BucketConfig::folder(folder)
    });
    let for_journal = BucketConfig::read(&flags.journal_objstore)?;
    let bucket_metrics = process.registry.register(BucketMetrics::register);
    let bucket = for_blocks.create(bucket_metrics.clone())?;
    let own = for_journal.as_ref().map(|config| config.create(bucket_metrics)).transpose()?;
    let storage =
        BucketStorage::open(own.as_ref().unwrap_or(&bucket), &flags.journal_name).await.context("open the journal")?;
    let catalog = Catalog::open(Arc::new(storage)).await.context("read the journal")?;

    let blocks = BucketBlocks::new(&bucket, flags.path.join("farview-cuts"), COMPONENT, metrics.clone());
    let mut blocks = blocks.with_context(|| format!("--tsdb.path={}", flags.path.display()))?;
    (blocks.start_timestamps, blocks.hash) = (flags.start_timestamps, !flags.hash_func.is_empty());

    let usual =
        if for_journal.unwrap_or(for_blocks).is_folder() { FOLDER_INTERVAL } else { Timing::default().interval };
    let timing = Timing {
        interval: flags.interval.map_or(usual, Into::into),
        write_timeout: flags.timeout.get(),
        ..Timing::default()
    };
    Ok((catalog, blocks, timing))
}

/// Starts to look for the other members, if their service is known.
fn find_peers(config: &Config, process: &Process) -> anyhow::Result<Option<ServicePeers>> {
    let (flags, grpc) = (&config.members, &config.as_ref().grpc);
    if flags.services.is_empty() {
        return Ok(None);
    }
    let services: Result<Vec<Target>, _> = flags.services.iter().map(|text| text.parse()).collect();
    let tls = ClientTlsConfig {
        cert_file: flags.client_cert.clone().or(grpc.tls_cert.clone()),
        key_file: flags.client_key.clone().or(grpc.tls_key.clone()),
        ca_file: flags.member_ca.clone().or(grpc.tls_client_ca.clone()),
        server_name: flags.server_name.clone(),
        insecure_skip_verify: flags.skip_verify,
        ..ClientTlsConfig::default()
    };
    let tls = (flags.secure || grpc.tls_cert.is_some()).then(|| ClientTls::new(tls).map(Arc::new));
    let lookup =
        HickoryLookup::new(HickoryConfig { name_servers: flags.dns_servers.clone(), ..HickoryConfig::default() });
    Ok(Some(ServicePeers::follow(
        services.context("--farview.receive-service")?,
        Arc::new(lookup.context("DNS")?),
        tls.transpose().context("--remote-write.client-tls-*")?,
        process.registry.register(|registry| DnsMetrics::register(registry, &["farview_receive_members"])),
    )))
}

/// Joins the journal, and starts the tasks of a member.
async fn join(config: &Config, process: &Process, instance_id: &str) -> anyhow::Result<(Arc<Journal>, Shards)> {
    let metrics = process.registry.register(JournalMetrics::register);
    let (catalog, blocks, timing) = open(&config.journal, process, &metrics).await?;
    let (id, port) = (catalog.id().to_owned(), config.as_ref().grpc.address.port());
    let name = config.members.name.clone().unwrap_or(format!("{}:{port}", host_name()?));
    tracing::info!(name, journal = id, "joining the journal");
    // Query services recognise pushed series by this prefix.
    let group = format!("journal-{id}");
    let shards = Shards::new(Member { group, name: name.clone(), replicas: OWNERS, hold: config.members.hold.get() });
    let members =
        Members::new(find_peers(config, process)?, shards.clone(), instance_id.to_owned(), "--farview.receive-name");
    let (members, head) = (Arc::new(members), Head::new(config.limits.max_exemplars));
    let peers = Arc::new(GrpcPeers { members: Arc::clone(&members), journal: id });
    let journal =
        Arc::new(Journal::new(Parts { name, catalog, peers, blocks: Arc::new(blocks), head, timing, metrics }));

    let ready = process.readiness.latch("loading the recent series");
    process.tasks.spawn("members", move |stop| async move {
        // A rollout has to wait until this member has its series. If the others lack series too, senders should not wait for that.
        let report = |division: Division| {
            let others = members.siblings().iter().fold(Slots::NONE, |all, sibling| all.union(sibling.slots));
            if division.announced == division.held || others != Slots::ALL {
                ready.open();
            }
        };
        members.run(stop, report).await;
        Ok(())
    });
    let (member, own) = (Arc::clone(&journal), shards.clone());
    process.tasks.spawn("journal", move |stop| async move {
        stop.run_until_cancelled(member.run(own.held(), |slots| own.has_loaded(slots))).await;
        let _ = tokio::time::timeout(END_TIMEOUT, member.end_logs()).await;
        Ok(())
    });
    Ok((journal, shards))
}

pub(crate) fn rules(
    tenants: TenantFlags,
    write: &WriteFlags,
    limits: &LimitFlags,
    metrics: &Metrics,
) -> anyhow::Result<Rules> {
    let max_memory = fit_memory("--farview.write-memory", limits.write_memory.get(), 20);
    Ok(Rules {
        tenants: Tenants::new(tenants, metrics.clone())?,
        relabel: write.relabel.parse()?.unwrap_or_default(),
        max_age: limits.max_age(),
        max_ahead: limits.max_ahead(),
        keeps_exemplars: limits.max_exemplars > 0,
        budget: Budget::root("--farview.write-memory", max_memory),
        max_memory,
    })
}

async fn bind_for_senders(
    flags: WriteFlags,
    http: &HttpFlags,
    routes: Router,
    process: &Process,
) -> anyhow::Result<HttpServer> {
    let (cert, key, ca) = (flags.server_cert.as_ref(), flags.server_key.as_ref(), flags.server_client_ca.as_ref());
    let tls = TlsServerFiles::from_pair("remote-write.server-tls", cert, key, ca)?.map(|files| TlsServerFiles {
        min_version: flags.server_min_version,
        alpn: vec![b"h2".to_vec(), b"http/1.1".to_vec()],
        ..files
    });
    let http = HttpFlags { address: flags.write_address, ..http.clone() };
    let max_age = Some(flags.sender_connection_age.get()).filter(|age| !age.is_zero()).unwrap_or(Duration::MAX);
    HttpServer::bind_additional("remote-write", http, tls, max_age, routes, process).await
}

/// Returns the routes for operators.
fn admin_routes(receiver: Arc<Receiver>) -> Router {
    let journal = Arc::clone(&receiver.journal);
    let flush = move || async move {
        // In a task of its own, an upload is not interrupted if the client disconnects.
        let flushed = tokio::spawn(async move { journal.flush().await }).await.map_err(Refusal::unavailable)?;
        flushed.map(|()| "all acknowledged samples are in blocks\n").map_err(Refusal::unavailable)
    };
    Router::new()
        .route("/-/flush", post(flush))
        .route("/api/v1/status/tsdb", get(crate::status::tsdb))
        .with_state(receiver)
}

#[async_trait::async_trait]
impl farview_bootstrap::App for App {
    type Config = Config;

    // They decode requests, add samples, search series, and access a bucket in a folder.
    const BLOCKING_THREADS: usize = 32;

    async fn build(config: Config, process: Process) -> anyhow::Result<Self> {
        let (service, instance_id) = (config.as_ref().clone(), ulid::Ulid::generate().to_string());
        let (journal, shards) = join(&config, &process, &instance_id).await?;
        let (metrics, limits) = (process.registry.register(Metrics::register), &config.limits);
        let rules = rules(config.tenants, &config.write, limits, &metrics)?;
        let series_memory = fit_memory("--farview.journal-memory", limits.series_memory.get(), 50);
        let receiver = Arc::new(Receiver::new(Arc::clone(&journal), rules, metrics.clone(), series_memory));
        let rules = Arc::clone(&receiver.rules);
        process.tasks.spawn("tenants", move |stop| async move {
            stop.run_until_cancelled(futures::future::join(rules.tenants.watch(), metrics.forget_tenants())).await;
            Ok(())
        });

        let store = JournalStore::new(
            Arc::clone(&journal),
            AnswerLimits { series: limits.request_series, samples: limits.request_samples },
        );
        let metadata = FederatedServer::new(Arc::new(Metadata(Arc::clone(&receiver))));
        let writes = WriteableStoreServer::new(WriteService(Arc::clone(&receiver)));
        let grpc = GrpcServer::builder(farview_proto::FILE_DESCRIPTOR_SET)
            .add_service(StoreServer::new(Arc::new(store)))
            .add_service(InfoServer::new(ReceiverInfo { receiver: Arc::clone(&receiver), shards, instance_id }))
            .add_service(ExemplarsServer::new(metadata.clone()))
            .add_service(MetadataServer::new(metadata.clone()))
            .add_service(StatusServer::new(metadata))
            .add_service(writes.max_decoding_message_size(service.http.max_body_size.as_usize()))
            .add_service(JournalServer::new(JournalService(Arc::clone(&journal))))
            .bind(&service.grpc, &process)
            .await?;
        let http = HttpServer::bind(&service.http, admin_routes(Arc::clone(&receiver)), &process).await?;
        let routes = crate::http::routes(receiver, config.otlp, &process.http_metrics);
        let senders = bind_for_senders(config.write, &service.http, routes, &process).await?;
        let write_address = senders.address();
        tracing::info!(remote_write = %write_address, "accepting remote write at /api/v1/receive and OTLP at /api/v1/otlp");
        Ok(Self { servers: Servers::new(process, &service, http, Some(grpc)).with(senders), write_address })
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        self.servers.run(shutdown).await
    }
}
