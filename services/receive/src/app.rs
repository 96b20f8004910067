//! Builds the receiver from its parts.

use crate::config::{Config, JournalFlags, LimitFlags, TenantFlags, WriteFlags};
use crate::deliveries::BacklogFile;
use crate::grpc::WriteService;
use crate::info::{COMPONENT, ReceiverInfo, all_senders};
use crate::intake::Rules;
use crate::members::CommonLabels;
use crate::memory::Pool;
use crate::metadata::Metadata;
use crate::metrics::Metrics;
use crate::receiver::Receiver;
use crate::refusal::Refusal;
use crate::router::{ForwardMethod, Forwarder, divide, forward};
use crate::tenants::Tenants;
use crate::thanos_peers::ThanosPeers;
use axum::Router;
use axum::extract::Request;
use axum::middleware::from_fn_with_state;
use axum::routing::{get, post};
use farview_bootstrap::{
    Access, CancellationToken, GrpcServer, HttpFlags, HttpServer, Process, Right, Servers, fit_memory,
};
use farview_channels::ClientTlsConfig;
use farview_config::tls::TlsServerFiles;
use farview_journal::{Journal, JournalStore, Timing};
use farview_member::{FOLDER_INTERVAL, JournalSettings, MemberSettings, Membership, WithLateSenders};
use farview_model::error::with_causes;
use farview_objstore::BucketConfig;
use farview_proto::thanos::exemplars_server::ExemplarsServer;
use farview_proto::thanos::info::info_server::InfoServer;
use farview_proto::thanos::metadata_server::MetadataServer;
use farview_proto::thanos::status_server::StatusServer;
use farview_siblings::Siblings;
use farview_storeapi::federated::FederatedServer;
use farview_storeapi::{AnswerLimits, Inherited, Notice};
use farview_telemetry::Latch;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A receiver whose listeners are bound but that does not serve yet.
pub struct App {
    /// The servers, whose addresses are known.
    pub servers: Servers,
    /// The address for remote write and OTLP.
    pub write_address: SocketAddr,
}

fn journal_settings(flags: &JournalFlags, max_exemplars: usize) -> anyhow::Result<JournalSettings> {
    let blocks = BucketConfig::read(&flags.objstore)?.unwrap_or_else(|| {
        let folder = flags.path.join("bucket");
        tracing::warn!(
            folder = %folder.display(),
            "no object store is configured, using a folder; to query samples older than an hour, run 'farview store' on it, or use 'farview all --receive'"
        );
        BucketConfig::folder(folder)
    });
    let journal = BucketConfig::read(&flags.journal_objstore)?;
    let usual =
        if journal.as_ref().unwrap_or(&blocks).is_folder() { FOLDER_INTERVAL } else { Timing::default().interval };
    let timing = Timing {
        interval: flags.interval.map_or(usual, Into::into),
        write_timeout: flags.timeout.get(),
        isolates_writes: true,
        ..Timing::default()
    };
    Ok(JournalSettings {
        name: flags.journal_name.clone(),
        blocks,
        journal,
        folder: (flags.path.clone(), "--tsdb.path"),
        tsdbs: Vec::new(),
        labels: Default::default(),
        source: COMPONENT,
        start_timestamps: flags.start_timestamps,
        hash: !flags.hash_func.is_empty(),
        max_exemplars,
        timing,
        may_join_later: false,
    })
}

fn siblings(config: &Config) -> anyhow::Result<Siblings> {
    let flags = &config.members;
    Ok(Siblings {
        services: farview_siblings::parse_services(&crate::members::services(config)?, "--farview.receive-service")?,
        dns_servers: flags.dns_servers.clone(),
        dns_metrics: "farview_receive_members",
        secure: flags.secure,
        tls: Some(ClientTlsConfig {
            cert_file: flags.client_cert.clone(),
            key_file: flags.client_key.clone(),
            ca_file: flags.member_ca.clone(),
            server_name: flags.server_name.clone(),
            min_version: flags.member_min_version.unwrap_or(ClientTlsConfig::default().min_version),
            insecure_skip_verify: flags.skip_verify,
            ..ClientTlsConfig::default()
        }),
    })
}

/// Joins the journal, and starts the tasks of a member.
async fn join(
    config: &Config,
    tenants: &Tenants,
    process: &Process,
    instance_id: &str,
) -> anyhow::Result<(Arc<Journal>, Membership)> {
    let flags = &config.members;
    let siblings = siblings(config)?;
    let name = flags.name.clone();
    let instance_id = instance_id.to_owned();
    let zone = flags.zone.clone().unwrap_or_default();
    let member = MemberSettings {
        owners: crate::members::owners(config)?,
        name,
        name_flag: "--farview.receive-name",
        instance_id,
        hold: flags.hold.get(),
        zone,
        siblings,
    };
    let settings = journal_settings(&config.journal, config.limits.max_exemplars)?;
    // The other services of `farview all` work without the bucket.
    let is_shared = process.shared_routes().is_some();
    let mut tsdbs = Vec::new();
    if !is_shared {
        tenants.check_takeover(&config.journal.path)?;
        tsdbs = tenants.tsdbs(&config.journal.path);
    }
    let settings =
        JournalSettings { may_join_later: is_shared, tsdbs, labels: config.tenants.common_labels(), ..settings };
    farview_member::join(settings, member, &config.as_ref().grpc, process).await
}

/// Follows the senders, and compares the series with the limits and the labels with those of the other members, until it is dropped.
async fn watch(receiver: Arc<Receiver>, labels: CommonLabels, backlogs: BacklogFile) {
    let backlogs = Arc::new(parking_lot::Mutex::new(backlogs));
    let mut logged = None;
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let problem = labels.problem();
        problem.iter().filter(|_| problem != logged).for_each(|text| tracing::warn!("{text}"));
        logged = problem;
        let due = receiver.admission.verdict.load().explosions(receiver.journal.now());
        if let Some((time, explosions)) = due {
            // After a failure, the next round tries again.
            let _ = tokio::time::timeout(Duration::from_secs(5), receiver.journal.close_early(time, &explosions)).await;
        }
        let receiver = Arc::clone(&receiver);
        let backlogs = Arc::clone(&backlogs);
        let round = move || {
            let Receiver { journal, deliveries, admission, rules, metrics, .. } = &*receiver;
            receiver.follow_senders();
            backlogs.lock().update(deliveries);
            metrics.last_late_backlog.set(deliveries.late.last_arrival().unwrap_or(0) / 1_000);
            admission.round(journal, &rules.tenants);
        };
        let _ = tokio::task::spawn_blocking(round).await;
    }
}

/// Reads the senders from the volume of Thanos in `folder`, when its logs are in blocks. Does not return.
async fn read_senders_of_thanos(receiver: Arc<Receiver>, mut volume: watch::Receiver<Inherited>, folder: PathBuf) {
    drop(volume.wait_for(|volume| !volume.last_times.is_empty()).await);
    let read = move || {
        let tenants = &receiver.rules.tenants;
        let with_new_labels = |(tsdb, _): (PathBuf, _)| {
            let labels = tenants.external_labels(tsdb.file_name()?.to_str()?).ok()?;
            Some((tsdb, labels))
        };
        let tsdbs = Vec::from_iter(tenants.tsdbs(&folder).into_iter().filter_map(with_new_labels));
        receiver.deliveries.read_volume(&tsdbs, receiver.journal.now());
    };
    drop(tokio::task::spawn_blocking(read).await);
    std::future::pending::<()>().await;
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
        memory: Pool::new(max_memory),
    })
}

async fn bind_for_senders(
    flags: WriteFlags,
    http: &HttpFlags,
    routes: Router,
    process: &Process,
) -> anyhow::Result<HttpServer> {
    let cert = flags.server_cert.as_ref();
    let key = flags.server_key.as_ref();
    let ca = flags.server_client_ca.as_ref();
    let tls = TlsServerFiles::from_pair("remote-write.server-tls", cert, key, ca)?.map(|files| TlsServerFiles {
        min_version: flags.server_min_version,
        ciphers: flags.server_ciphers,
        curves: flags.server_curves,
        alpn: vec![b"h2".to_vec(), b"http/1.1".to_vec()],
        ..files
    });
    let http = HttpFlags { address: flags.write_address, ..http.clone() };
    let max_age = Some(flags.sender_connection_age.get()).filter(|age| !age.is_zero()).unwrap_or(Duration::MAX);
    HttpServer::bind_additional("remote-write", http, tls, max_age, routes, process).await
}

/// Starts to follow the receivers to which requests are passed on.
fn forwarder(
    config: &Config,
    siblings: Siblings,
    rules: &Arc<Rules>,
    ready: Option<Latch>,
    process: &Process,
) -> anyhow::Result<Arc<Forwarder>> {
    let follower = siblings.follower(&config.as_ref().grpc, process)?;
    let follow = move |endpoint: &String| {
        let targets = farview_siblings::parse_services(std::slice::from_ref(endpoint), "--receive.hashrings");
        targets.inspect_err(|error| tracing::error!("{}", with_causes(error.as_ref()))).ok().map(&follower)
    };
    let forwarder = Arc::new(Forwarder { rules: Arc::clone(rules), receivers: parking_lot::Mutex::default() });
    let watched = Arc::clone(&forwarder);
    process.tasks.spawn("receivers", move |stop| async move {
        stop.run_until_cancelled(watched.watch(follow, ready)).await;
        Ok(())
    });
    Ok(forwarder)
}

/// Builds a router instead of a receiver.
async fn router(config: Config, rules: Arc<Rules>, access: Option<Access>, process: Process) -> anyhow::Result<App> {
    for (is_set, flags) in [
        (!rules.relabel.is_empty(), "--receive.relabel-config"),
        (config.tenants.limits.is_set(), "--receive.limits-config"),
        (
            config.tenants.split_label.as_ref().is_some_and(|label| !label.is_empty()),
            "--receive.split-tenant-label-name",
        ),
        (process.flags.set().any(|one| one.flag.starts_with("receive.otlp-")), "--receive.otlp-*"),
    ] {
        anyhow::ensure!(
            !is_set,
            "a router does not read the requests that it passes on: move {flags} to the receivers"
        );
    }
    let service = config.as_ref().clone();
    let ready = process.readiness.latch("receivers");
    let handler = post(forward).with_state(forwarder(&config, siblings(&config)?, &rules, Some(ready), &process)?);
    let watched = Arc::clone(&rules);
    process.tasks.spawn("tenants", move |stop| async move {
        stop.run_until_cancelled(watched.tenants.watch()).await;
        Ok(())
    });
    let routes = crate::http::routes([handler.clone(), handler], rules, access, &process.http_metrics);
    let http = HttpServer::bind(&service.http, Router::new(), &process).await?;
    let grpc = GrpcServer::builder(farview_proto::FILE_DESCRIPTOR_SET).bind(&service.grpc, &process).await?;
    let senders = bind_for_senders(config.write, &service.http, routes, &process).await?;
    let write_address = senders.address();
    tracing::info!(remote_write = %write_address, "running as a router, which passes requests on to the endpoints of the hashrings");
    Ok(App { servers: Servers::new(process, &service, http, Some(grpc)).with(senders), write_address })
}

/// Returns the routes for operators.
fn admin_routes(receiver: Arc<Receiver>, access: Option<&Access>) -> Router {
    let journal = Arc::clone(&receiver.journal);
    let flush = move || async move {
        // In a task of its own, an upload is not interrupted if the client disconnects.
        let flushed = tokio::spawn(async move { journal.flush().await }).await.map_err(Refusal::unavailable)?;
        flushed.map(|()| "all acknowledged samples are in blocks\n").map_err(Refusal::unavailable)
    };
    let routes = Router::new()
        .route("/-/flush", post(flush))
        .route("/api/v1/status/tsdb", get(crate::status::tsdb))
        .with_state(receiver);
    let right_for = |request: &Request| if request.method().is_safe() { Right::QueryAll } else { Right::Administer };
    access.iter().fold(routes, |routes, access| access.protect(routes, right_for))
}

#[async_trait::async_trait]
impl farview_bootstrap::App for App {
    type Config = Config;

    // They access a bucket in a folder, and compare the series with the limits.
    const BLOCKING_THREADS: usize = 32;

    async fn build(config: Config, process: Process) -> anyhow::Result<Self> {
        let service = config.as_ref().clone();
        let instance_id = ulid::Ulid::generate().to_string();
        let open = |path| Access::open(path, &config.tenants.header);
        let access = config.write.access_file.as_deref().map(open).transpose()?;
        access.iter().for_each(|access| access.report_to(&process.facts));
        let metrics = process.registry.register(Metrics::register);
        let mut rules = rules(config.tenants.clone(), &config.write, &config.limits, &metrics)?;
        if process.shared_routes().is_none() && crate::members::is_router(&config).await? {
            return router(config, Arc::new(rules), access, process).await;
        }
        let is_in_hashring = config.members.services.is_empty() && config.tenants.hashrings.is_set();
        rules.tenants.own_endpoint = config.members.local_endpoint.clone().filter(|_| is_in_hashring);
        let (journal, membership) = join(&config, &rules.tenants, &process, &instance_id).await?;
        let shards = membership.shards.clone();
        let limits = &config.limits;
        let series_memory = fit_memory("--farview.journal-memory", limits.series_memory.get(), 50);
        let mut receiver = Receiver::new(Arc::clone(&journal), rules, metrics.clone(), series_memory, &process.facts);
        receiver.step_aside = membership.step_aside.clone();
        receiver.deliveries.downtime = Arc::clone(&membership.downtime);
        receiver.thanos_peers = Some(ThanosPeers::new(Arc::clone(&membership.members)));
        let receiver = Arc::new(receiver);
        let labels = CommonLabels {
            own: config.tenants.common_labels(),
            members: Arc::clone(&membership.members),
            journal: Arc::clone(&journal),
            rules: Arc::clone(&receiver.rules),
            pod: config.members.services.is_empty().then(|| shards.info().member),
        };
        let rules = Arc::clone(&receiver.rules);
        let backlogs = BacklogFile::read(&config.journal.path, &receiver.deliveries);
        let watching = watch(Arc::clone(&receiver), labels.clone(), backlogs);
        process.tasks.spawn("tenants", move |stop| async move {
            stop.run_until_cancelled(futures::future::join3(rules.tenants.watch(), metrics.forget_tenants(), watching))
                .await;
            Ok(())
        });

        if let Some(volume) = membership.inherited.clone() {
            let reading = read_senders_of_thanos(Arc::clone(&receiver), volume, config.journal.path.clone());
            process.tasks.spawn("senders of Thanos", move |stop| async move {
                stop.run_until_cancelled(reading).await;
                Ok(())
            });
        }
        if let Some(folder) = membership.folder.clone() {
            let storing = crate::findings::keep(Arc::clone(&receiver), folder);
            process.tasks.spawn("findings", move |stop| async move {
                stop.run_until_cancelled(storing).await;
                Ok(())
            });
        }

        let store = JournalStore::new(
            Arc::clone(&journal),
            AnswerLimits { series: limits.request_series, samples: limits.request_samples },
            farview_bootstrap::memory_share(20),
        );
        let own = Arc::clone(&receiver);
        let common = labels.clone();
        let volume = membership.inherited.clone();
        let store = store.with_labels(labels.own.clone()).with_remarks(Arc::new(move |request, may_have_series| {
            let shared = common.shared_journal().map(Notice::info);
            let peers = own.thanos_peers.as_ref().filter(|_| may_have_series);
            let divided = peers.and_then(|peers| peers.notice(request, || own.journal.complete_from()));
            let of_volume = volume.iter().flat_map(|volume| volume.borrow().warnings(request, own.journal.now()));
            let verdict = own.admission.verdict.load();
            verdict
                .remarks(request)
                .chain(common.notice(request))
                .chain(shared)
                .chain(divided)
                .chain(of_volume)
                .collect()
        }));
        let metadata = FederatedServer::new(Arc::new(Metadata(Arc::clone(&receiver))));
        let writes =
            WriteService { receiver: Arc::clone(&receiver), max_message: service.http.max_body_size.as_usize() };
        let mut handlers = crate::http::handlers(&receiver, config.otlp.clone());
        if receiver.rules.tenants.own_endpoint.is_some() {
            let others = Siblings { dns_metrics: "farview_receive_hashrings", ..siblings(&config)? };
            let forwarder = forwarder(&config, others, &receiver.rules, None, &process)?;
            handlers = handlers.map(|handler| handler.route_layer(from_fn_with_state(Arc::clone(&forwarder), divide)));
        }
        // In `farview all`, the query service checks the rights for the shared port.
        let admin = admin_routes(Arc::clone(&receiver), access.as_ref().filter(|_| process.shared_routes().is_none()));
        let routes = crate::http::routes(handlers, Arc::clone(&receiver.rules), access, &process.http_metrics);
        let announcements = all_senders(Arc::clone(&receiver), Arc::clone(&membership.members));
        let store = WithLateSenders::start(Arc::new(store), announcements, membership.abandoned.clone(), &process);
        let grpc = GrpcServer::builder(farview_proto::FILE_DESCRIPTOR_SET);
        let grpc = farview_member::serve(grpc, store, shards.clone())
            .add_service(InfoServer::new(ReceiverInfo {
                receiver: Arc::clone(&receiver),
                shards,
                labels,
                instance_id,
                bucket_id: membership.bucket_id,
                inherited: membership.inherited.clone(),
                abandoned: membership.abandoned.clone(),
            }))
            .add_service(ExemplarsServer::new(metadata.clone()))
            .add_service(MetadataServer::new(metadata.clone()))
            .add_service(StatusServer::new(metadata))
            .add_service(writes)
            .add_service(farview_bootstrap::JsonServer(ForwardMethod {
                routes: routes.clone(),
                tenant_header: config.tenants.header,
            }))
            .add_service(membership.step_aside.service())
            .bind(&service.grpc, &process)
            .await?;
        let http = HttpServer::bind(&service.http, admin, &process).await?;
        let senders = bind_for_senders(config.write, &service.http, routes, &process).await?;
        let write_address = senders.address();
        tracing::info!(remote_write = %write_address, "accepting remote write at /api/v1/receive and OTLP at /api/v1/otlp");
        let servers = Servers::new(process, &service, http, Some(grpc))
            .with(senders)
            .with_handover(membership.hand_over(service.shutdown.drain_delay.get()));
        Ok(Self { servers, write_address })
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        self.servers.run(shutdown).await
    }
}
