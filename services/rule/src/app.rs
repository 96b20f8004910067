//! Builds the ruler from its parts.

pub(crate) mod connect;
mod unsent;

use crate::api::facts::Facts;
use crate::api::info::RulerInfo;
use crate::api::{Api, success};
use crate::app::connect::{connect, query_configs};
use crate::book::Defaults;
use crate::config::Config;
use crate::group::Shared;
use crate::manager::missing::MissingSources;
use crate::manager::{Manager, Reload, RuleFiles};
use crate::metrics::Metrics;
use crate::notifier::Notifier;
use crate::results::checkpoint::Checkpoint;
use crate::results::flush::Flusher;
use crate::results::history::{EarlierLabels, History, progress_labels};
use crate::results::output::{Destination, Output, RemoteWrite, RemoteWriteFile};
use crate::results::recent::Recent;
use crate::results::volume::Volume;
use crate::servers::{Finder, ServersConfig};
use anyhow::Context;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::{get, post};
use farview_bootstrap::{CancellationToken, GrpcServer, HttpServer, Process, Servers, fit_memory, host_name};
use farview_discovery::{DnsMetrics, HickoryConfig, HickoryLookup, Lookup};
use farview_journal::{Journal, JournalStore, Timing};
use farview_member::{FOLDER_INTERVAL, JournalSettings, MemberSettings, Membership};
use farview_model::Labels;
use farview_objstore::BucketConfig;
use farview_promql::engine::{Engine, EngineOptions};
use farview_proto::thanos::info::info_server::InfoServer;
use farview_proto::thanos::rules_server::RulesServer;
use farview_rules::Restore;
use farview_siblings::{Siblings, client_tls};
use farview_storeapi::{AnswerLimits, Notice};
use farview_webui::Pages;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tower_http::cors::CorsLayer;

/// The interval at which several members read a journal in a folder. Rules that read the results of others wait for it.
const FOLDER_ROUND: Duration = Duration::from_millis(200);
/// Maximum number of groups that fill gaps at a time.
const FILLERS: usize = 4;
/// Maximum time for which the groups wait for the [`unsent`] results of Thanos. A destination may refuse these after newer ones.
const MAX_WAIT_FOR_LOG: Duration = Duration::from_secs(10);

/// A ruler whose listeners are bound but that does not evaluate or serve yet.
pub struct App {
    /// The servers, whose addresses are known.
    pub servers: Servers,
    manager: Manager,
    reloads: mpsc::Receiver<Reload>,
    /// Set with remote write.
    sender_of_log: Option<Arc<Shared>>,
}

/// Joins the other members, and their journal unless the results are sent elsewhere.
async fn join(
    config: &Config,
    process: &Process,
    instance_id: &str,
    has_journal: bool,
) -> anyhow::Result<(Option<Arc<Journal>>, Membership)> {
    let flags = &config.members;
    let results = &config.results;
    let grpc = &config.as_ref().grpc;
    let member = MemberSettings {
        owners: farview_member::OWNERS,
        name: flags.name.clone(),
        name_flag: "--farview.rule-name",
        instance_id: instance_id.to_owned(),
        hold: flags.hold.get(),
        zone: String::new(),
        siblings: Siblings {
            services: flags.services.clone(),
            dns_servers: flags.dns_servers.clone(),
            dns_metrics: "farview_rule_members",
            secure: false,
            tls: Some(client_tls(&config.grpc_client)),
        },
    };
    if !has_journal {
        let membership = Membership::new(format!("rule{}", config.external_labels()), member, grpc, process)?;
        let Membership { shards, members, .. } = membership.clone();
        process.tasks.spawn("members", move |stop| async move {
            members.run(stop, |division| shards.has_loaded(division.held)).await;
            Ok(())
        });
        return Ok((None, membership));
    }
    let blocks = BucketConfig::read(&results.objstore)?.unwrap_or_else(|| {
        let folder = results.data_dir.join("bucket");
        tracing::warn!(
            folder = %folder.display(),
            "no object store is configured, using a folder; to query results older than an hour, run 'farview store' on it"
        );
        BucketConfig::folder(folder)
    });
    // A single member reads the journal when one of its rules waits.
    let round = if config.members.services.is_empty() { Timing::default().round } else { FOLDER_ROUND };
    let in_folder = Timing { interval: FOLDER_INTERVAL, round, ..Timing::default() };
    let settings = JournalSettings {
        name: results.journal.clone(),
        timing: if blocks.is_folder() { in_folder } else { Timing::default() },
        blocks,
        journal: None,
        folder: (results.data_dir.clone(), "--data-dir"),
        tsdbs: vec![(results.data_dir.clone(), config.external_labels())],
        labels: config.external_labels(),
        source: "ruler",
        start_timestamps: false,
        hash: !results.hash_func.is_empty(),
        max_exemplars: 0,
        may_join_later: true,
    };
    let (journal, membership) = farview_member::join(settings, member, grpc, process).await?;
    Ok((Some(journal), membership))
}

/// Returns the URL of a query service for the links in alerts. Alertmanager and its receivers cannot use a relative one.
fn external_url(config: &Config, process: &Process) -> anyhow::Result<String> {
    let own = || {
        let port = process.shared_http_address().map_or(10902, |address| address.port());
        let host = config.query.grpc.first().map(|target| target.host().to_owned()).or_else(|| host_name().ok());
        let prefix = config.query.in_process.as_deref().unwrap_or_default().trim_matches('/');
        format!("http://{}:{port}/{prefix}", host.as_deref().unwrap_or("localhost"))
    };
    let url = match config.alerts.query_url.trim() {
        "" => query_configs(&config.query)?.iter().find_map(ServersConfig::link).unwrap_or_else(own),
        given if given.contains("://") || given.starts_with('/') => given.to_owned(),
        host => format!("http://{host}"),
    };
    Ok(url.trim_end_matches('/').to_owned())
}

fn engine_options(config: &Config) -> anyhow::Result<EngineOptions> {
    // The engine only gets recorded series and the results of parts of rules.
    let mut options = EngineOptions { workers: 1, ..EngineOptions::default() };
    options.parse.x_functions = config.rules.x_functions;
    for feature in &config.rules.features {
        options.enable(feature).map_err(|error| anyhow::anyhow!("--enable-feature={error}"))?;
    }
    Ok(options)
}

/// Requests a reload for each SIGHUP. The manager logs the result.
async fn reload_on_hangup(mut hangups: watch::Receiver<()>, reloads: mpsc::Sender<Reload>) {
    while hangups.changed().await.is_ok() && reloads.send(oneshot::channel().0).await.is_ok() {}
}

/// Writes all stored results as blocks.
async fn flush(flusher: Option<Arc<Flusher>>) -> (StatusCode, String) {
    let Some(flusher) = flusher else {
        return (StatusCode::NOT_FOUND, "the results are sent by remote write\n".to_owned());
    };
    // In a task of its own, an upload is not interrupted if the client disconnects.
    match tokio::spawn(async move { flusher.flush().await }).await {
        Ok(Ok(())) => (StatusCode::OK, "all stored results are in blocks\n".to_owned()),
        Ok(Err(error)) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

fn routes(config: &Config, api: Api, flusher: Option<Arc<Flusher>>, process: &Process) -> anyhow::Result<Router> {
    let flags: serde_json::Map<_, _> = process.flags.0.iter().map(|one| (one.flag.clone(), json!(one.value))).collect();
    let build = process.build;
    let build = json!({"version": build.version, "revision": build.revision, "branch": build.branch, "buildDate": build.build_date});
    let reporter = process.facts.clone();
    let facts = async move || success(&json!(reporter.report(Default::default()).await));
    let mut routes = api
        .routes(&process.http_metrics)
        .route("/api/v1/status/flags", get(async move || success(&flags.into())))
        .route("/api/v1/status/buildinfo", get(async move || success(&build)))
        .route("/api/v1/doctor/facts", get(facts))
        .route("/-/flush", post(move || flush(flusher)))
        .merge(farview_webui::router(Pages::Rule));
    if !config.web.disable_cors {
        routes = routes.layer(CorsLayer::permissive());
    }
    farview_webui::mount(Pages::Rule, routes, &config.web.route_prefix, &config.web.external_prefix)
}

#[async_trait::async_trait]
impl farview_bootstrap::App for App {
    type Config = Config;

    // They evaluate the remainders of expressions, decode large answers, expand templates, and access a bucket in a folder.
    const BLOCKING_THREADS: usize = 16;

    async fn build(config: Config, process: Process) -> anyhow::Result<Self> {
        let service = config.as_ref();
        let rules = &config.rules;
        let results = &config.results;
        let external = config.external_labels();
        let instance_id = ulid::Ulid::generate().to_string();
        let metrics = process.registry.register(Metrics::register);
        let options = engine_options(&config)?;
        let mut destinations = Vec::new();
        let mut relabelling = Vec::new();
        let mut tenants = 0;
        for endpoint in results.remote_write.parse::<RemoteWriteFile>()?.unwrap_or_default().remote_write {
            let (name, remote) = RemoteWrite::new(endpoint, external.clone()).context("--remote-write.config")?;
            relabelling.push(remote.relabel.clone());
            tenants = remote.tenant_hash().wrapping_add(tenants);
            destinations.push((name, Destination::Remote(Box::new(remote))));
        }
        let (journal, membership) = join(&config, &process, &instance_id, destinations.is_empty()).await?;
        destinations
            .extend(journal.clone().map(|one| ("journal".to_owned(), Destination::Journal(one, external.clone()))));
        let limits = AnswerLimits { series: results.request_series, samples: results.request_samples };
        let replica_labels = [config.replica_labels(), config.members.member_labels.clone()].concat();
        let common_labels =
            external.without(|name| name.ends_with("replica") || replica_labels.iter().any(|label| label == name));
        let labels_hash = common_labels.hash64() as u32;
        let volume = membership.inherited.clone().map(|state| Volume::new(config.results.data_dir.clone(), state));
        let store = journal.clone().map(|journal| {
            let own = common_labels.clone();
            let volume = volume.clone();
            let store = JournalStore::new(Arc::clone(&journal), limits, farview_bootstrap::memory_share(20));
            Arc::new(store.with_labels(external.clone()).with_remarks(Arc::new(move |request, _| {
                let shared = journal.other_writers(&own, "--farview.rule-journal").map(Notice::info);
                volume.iter().flat_map(|volume| volume.warnings(request, journal.now())).chain(shared).collect()
            })))
        });

        let dns = HickoryConfig { name_servers: config.members.dns_servers.clone(), ..HickoryConfig::default() };
        let lookup: Arc<dyn Lookup> = Arc::new(HickoryLookup::new(dns).context("DNS")?);
        let dns = |prefix| process.registry.register(|registry| DnsMetrics::register(registry, &[prefix]));
        let flags = (&config.query, &config.grpc_client.beside(&config.service.grpc));
        let parse = options.parse;
        let engine = Engine::new(options).context("start the engine")?;
        let mut client = connect(flags, &lookup, engine, &metrics, dns, (&process.tasks, process.shared_routes()))?;
        client.ruler = external.clone();
        let client = Arc::new(client);
        let dns = dns("thanos_rule_alertmanagers");
        let finder = Finder { lookup, interval: config.alerts.lookup_interval.get(), metrics: dns, connections: 1 };
        let catch_up = rules.catch_up.as_millis();
        let outage_tolerance = rules.outage_tolerance.as_millis();
        let members = Arc::clone(&membership.members);
        let progress = progress_labels("group", "");
        let is_divided = !config.members.services.is_empty();
        let recent = |(journal, store)| Recent {
            journal,
            store,
            members: Arc::clone(&members),
            is_divided,
            partial_response: farview_storeapi::PartialResponse::Abort,
            caught_up: Default::default(),
        };
        // Relabelling may remove external labels, and add others.
        let stored = destinations.iter().find_map(|(_, destination)| destination.stored_labels(&progress));
        if stored.is_none() {
            tracing::warn!("{}", crate::results::history::DROPPED_PROGRESS);
        }
        // With remote write, the ruler also works on a read-only file system.
        if let Err(error) = std::fs::create_dir_all(&results.data_dir) {
            tracing::info!(%error, "cannot create --data-dir, so firing alerts are not saved on this machine");
        }
        let abandoned = membership.abandoned.clone();
        let earlier = Arc::new(EarlierLabels::open(&results.data_dir, &external, replica_labels));
        let history = History {
            earlier,
            notices: Arc::default(),
            stores_progress: stored.is_some(),
            tenants,
            folder: results.data_dir.clone(),
            recent: journal
                .clone()
                .zip(store.as_ref().map(|store| Arc::new(store.without_limits())))
                .map(recent)
                .map(Arc::new),
            replica_labels: config.replica_labels(),
            volume: volume.clone(),
            unsent_log: Default::default(),
            client: Arc::clone(&client),
            external: stored.map_or(external.clone(), |labels| labels.without(|name| progress.get(name).is_some())),
            is_reached: Default::default(),
            added: Default::default(),
            removed: Default::default(),
            saved_added: Default::default(),
            tenant_label: Default::default(),
            ignored: rules.ignored_labels.clone(),
            is_divided,
            outage_tolerance,
            max_age: catch_up.saturating_add(outage_tolerance),
        };
        let defaults = Defaults {
            interval: rules.interval.as_millis(),
            query_offset: rules.query_offset.as_millis(),
            sharing: rules.sharing,
            parse,
            strategy: rules.strategy,
            label_names: external.iter().map(|(name, _)| name.to_owned()).collect(),
            common_labels,
            relabelling,
        };
        let buffer = fit_memory("--farview.rule-buffer", results.buffer.get(), 25) as usize;
        let external_url = external_url(&config, &process)?;
        let shared = Arc::new(Shared {
            client: Arc::clone(&client),
            history,
            checkpoint: Checkpoint::open(&results.data_dir),
            output: Output::start(destinations, buffer, &metrics, &process),
            notifier: Notifier::start(
                &config.alerts,
                (external.clone(), &external_url),
                (&finder, metrics.clone()),
                &process,
            )?,
            metrics,
            external: external.clone(),
            external_url,
            restore: Restore { outage_tolerance, grace_period: rules.grace_period.as_millis() },
            resend_delay: config.alerts.resend_delay.as_millis(),
            catch_up,
            concurrency: rules.concurrency,
            fillers: Semaphore::new(FILLERS),
            last_progress: Default::default(),
            labels_hash,
            abandoned,
            asked_at: Default::default(),
        });
        let sender_of_log = journal.is_none().then(|| Arc::clone(&shared));
        let step_aside = membership.step_aside.clone();
        let needed = Arc::clone(&shared);
        step_aside.add(move || {
            let mut needs = needed.notifier.needs();
            needs.extend(needed.output.needs());
            needs.push(needed.client.need());
            needs
        });
        let files = RuleFiles { patterns: rules.files.clone(), defaults };
        let shards = membership.shards.clone();
        let bucket_id = membership.bucket_id;
        let manager = Manager::new(Arc::clone(&shared), files, membership).await?;

        let board = manager.board();
        let files = manager.files_status();
        let name = shards.info().member;
        let facts =
            Arc::new(Facts { shared: Arc::clone(&shared), board, files, name, unseen_since: Default::default() });
        facts.report_to(&process.facts);
        let missing_for = config.alerts.missing_for.as_millis();
        let labels = Labels::from_pairs(config.alerts.missing_labels.clone());
        let lists = farview_bootstrap::JsonServer(crate::api::lists::ListsMethod {
            shared: Arc::clone(&shared),
            board: manager.board(),
        });
        let missing =
            MissingSources { shared: Arc::clone(&shared), board: manager.board(), members, missing_for, labels };
        process.tasks.spawn("missing data", async move |stop: CancellationToken| {
            let expiring = crate::manager::expiring::run(&facts.shared, facts.board.clone());
            let client = &facts.shared.client;
            let backlogs = client.late_backlogs.watch(client);
            let corrections = crate::group::write_all_corrections(&facts.shared, facts.board.clone());
            let heartbeat = crate::manager::heartbeat::run(&facts.shared, facts.board.clone());
            let all = async {
                tokio::join!(facts.watch_results(), missing.run(), expiring, backlogs, corrections, heartbeat)
            };
            stop.run_until_cancelled(all).await;
            Ok(())
        });
        let (requests, reloads) = mpsc::channel(1);
        let hangups = process.hangups.subscribe();
        let on_hangup = requests.clone();
        process.tasks.spawn("SIGHUP", async move |stop: CancellationToken| {
            stop.run_until_cancelled(reload_on_hangup(hangups, on_hangup)).await;
            Ok(())
        });
        let api =
            Api { board: manager.board(), reloads: requests, external: external.clone(), member: shards.info().member };
        let waiting = crate::api::info::waiting_results(Arc::clone(&shared), manager.board());
        let store = store
            .map(|store| farview_member::WithLateSenders::start(store, waiting, shared.abandoned.clone(), &process));
        let mut grpc = GrpcServer::builder(farview_proto::FILE_DESCRIPTOR_SET)
            .add_service(InfoServer::new(RulerInfo {
                shared,
                volume,
                journal: journal.clone(),
                shards: shards.clone(),
                external,
                instance_id,
                bucket_id,
                catch_up,
                board: manager.board(),
                has_started: Default::default(),
            }))
            .add_service(step_aside.service())
            .add_service(lists)
            .add_service(RulesServer::new(api.clone()));
        if let Some(store) = store {
            grpc = farview_member::serve(grpc, store, shards);
        }
        let grpc = grpc.bind(&service.grpc, &process).await?;
        if client.local.is_some() {
            client.address.get_or_init(|| grpc.address().to_string());
        }
        let flusher = journal.map(|journal| Flusher::start(journal, manager.board(), &results.data_dir, &process));
        let http = HttpServer::bind(&service.http, routes(&config, api, flusher, &process)?, &process).await?;
        Ok(Self { servers: Servers::new(process, service, http, Some(grpc)), manager, reloads, sender_of_log })
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        let stop = CancellationToken::new();
        let evaluate = async {
            let mut sending = JoinSet::from_iter(self.sender_of_log.map(unsent::send));
            stop.run_until_cancelled(timeout(MAX_WAIT_FOR_LOG, sending.join_next())).await;
            self.manager.run(self.reloads, stop.clone()).await
        };
        self.servers.run_while(evaluate, &stop, shutdown).await
    }
}
