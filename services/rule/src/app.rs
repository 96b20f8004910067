//! Builds the ruler from its parts.

use crate::api::{Api, success};
use crate::book::Defaults;
use crate::client::Client;
use crate::config::{Config, QueryFlags};
use crate::group::Shared;
use crate::history::{History, Recent};
use crate::info::RulerInfo;
use crate::manager::{Manager, Reload, RuleFiles};
use crate::metrics::Metrics;
use crate::notifier::Notifier;
use crate::output::{Destination, Output, RemoteWrite, RemoteWriteFile};
use crate::servers::{self, FilesConfig, Finder, ServersConfig};
use anyhow::Context;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::{get, post};
use farview_bootstrap::{CancellationToken, GrpcClientFlags, GrpcServer, HttpServer, Process, Servers, fit_memory};
use farview_channels::{ClientTls, ClientTlsConfig, ServicePeers};
use farview_discovery::{DnsMetrics, HickoryConfig, HickoryLookup, Lookup, Target};
use farview_journal::{Journal, JournalService, JournalStore, Timing};
use farview_member::{FOLDER_INTERVAL, JournalSettings, MemberSettings, Membership};
use farview_objstore::BucketConfig;
use farview_promql::engine::{Engine, EngineOptions};
use farview_proto::farview::journal_server::JournalServer;
use farview_proto::thanos::info::info_server::InfoServer;
use farview_proto::thanos::rules_server::RulesServer;
use farview_rules::Restore;
use farview_storeapi::{AnswerLimits, StoreServer};
use farview_webui::Pages;
use serde_json::json;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tower_http::cors::CorsLayer;

/// The interval at which a journal in a folder is read. Rules that read the results of others wait for it.
const FOLDER_ROUND: Duration = Duration::from_millis(200);
/// Results may be this much older than `--farview.rule-catch-up`, because of a `query_offset`. In ms.
const MAX_OFFSET: i64 = 24 * 3_600_000;

/// A ruler whose listeners are bound but that does not evaluate or serve yet.
pub struct App {
    /// The servers, whose addresses are known.
    pub servers: Servers,
    manager: Manager,
    reloads: mpsc::Receiver<Reload>,
}

fn tls_config(flags: &GrpcClientFlags) -> ClientTlsConfig {
    ClientTlsConfig {
        ca_file: flags.ca.clone(),
        cert_file: flags.cert.clone(),
        key_file: flags.key.clone(),
        server_name: flags.server_name.clone(),
        insecure_skip_verify: flags.skip_verify,
        min_version: flags.min_version,
        ..ClientTlsConfig::default()
    }
}

/// Joins the other members, and their journal unless the results are sent elsewhere.
async fn join(
    config: &Config,
    process: &Process,
    instance_id: &str,
    has_journal: bool,
) -> anyhow::Result<(Option<Arc<Journal>>, Membership)> {
    let (flags, results, grpc) = (&config.members, &config.results, &config.as_ref().grpc);
    let member = MemberSettings {
        name: flags.name.clone(),
        name_flag: "--farview.rule-name",
        instance_id: instance_id.to_owned(),
        services: flags.services.clone(),
        hold: flags.hold.get(),
        dns_servers: flags.dns_servers.clone(),
        dns_metrics: "farview_rule_members",
        secure: false,
        tls: tls_config(&config.grpc_client),
    };
    if !has_journal {
        let membership = Membership::new(format!("rule{}", config.external_labels()), member, grpc, process)?;
        let Membership { shards, members } = membership.clone();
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
    let in_folder = Timing { interval: FOLDER_INTERVAL, round: FOLDER_ROUND, ..Timing::default() };
    let settings = JournalSettings {
        name: results.journal.clone(),
        timing: if blocks.is_folder() { in_folder } else { Timing::default() },
        blocks,
        journal: None,
        folder: (results.data_dir.clone(), "--data-dir"),
        source: "ruler",
        start_timestamps: false,
        hash: !results.hash_func.is_empty(),
        max_exemplars: 0,
    };
    let (journal, membership) = farview_member::join(settings, member, grpc, process).await?;
    Ok((Some(journal), membership))
}

fn query_configs(flags: &QueryFlags, own: Option<SocketAddr>) -> anyhow::Result<Vec<ServersConfig>> {
    let mut configs: Vec<ServersConfig> = flags.config.parse()?.unwrap_or_default();
    for address in &flags.addresses {
        configs.push(ServersConfig::from_flag(address, 10902).context("--query")?);
    }
    if !flags.sd_files.is_empty() {
        let files = FilesConfig { files: flags.sd_files.clone(), refresh_interval: Some(flags.sd_interval) };
        configs.push(ServersConfig { file_sd_configs: vec![files], ..ServersConfig::default() });
    }
    if configs.is_empty() && flags.grpc.is_empty() {
        let (mut address, prefix) =
            own.zip(flags.in_process.as_ref()).context("--query.config has no query service")?;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        configs.push(ServersConfig::from_flag(&format!("{address}/{prefix}"), 0)?);
    }
    Ok(configs)
}

fn client(config: &Config, lookup: &Arc<dyn Lookup>, metrics: &Metrics, process: &Process) -> anyhow::Result<Client> {
    let flags = &config.query;
    let dns = |prefix| process.registry.register(|registry| DnsMetrics::register(registry, &[prefix]));
    let finder = Finder {
        lookup: Arc::clone(lookup),
        interval: flags.dns_interval.get(),
        metrics: dns("thanos_rule_query_apis"),
        connections: flags.max_queries.get(),
    };
    let (mut http, mut targets) = (Vec::new(), flags.grpc.clone());
    for mut entry in query_configs(flags, process.shared_http_address())? {
        for address in entry.grpc_config.take().unwrap_or_default().endpoint_addresses {
            targets.push(address.parse::<Target>().context("--query.config: endpoint_addresses")?);
        }
        http.push(servers::Servers::start(entry, &finder, process).context("query services")?);
    }
    let tls = config.grpc_client.secure.then(|| ClientTls::new(tls_config(&config.grpc_client)).map(Arc::new));
    let tls = tls.transpose().context("--grpc-client-tls-*")?;
    let follow = |targets| ServicePeers::follow(targets, Arc::clone(lookup), tls, dns("thanos_rule_endpoints"));
    Ok(Client::new(http, Some(targets).filter(|targets| !targets.is_empty()).map(follow), flags, metrics.clone()))
}

fn engine_options(config: &Config) -> anyhow::Result<EngineOptions> {
    // The engine only gets the small results of aggregations.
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
async fn flush(journal: Option<Arc<Journal>>) -> (StatusCode, String) {
    let Some(journal) = journal else {
        return (StatusCode::NOT_FOUND, "the results are sent by remote write\n".to_owned());
    };
    // In a task of its own, an upload is not interrupted if the client disconnects.
    match tokio::spawn(async move { journal.flush().await }).await {
        Ok(Ok(())) => (StatusCode::OK, "all stored results are in blocks\n".to_owned()),
        Ok(Err(error)) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

fn routes(config: &Config, api: Api, journal: Option<Arc<Journal>>, process: &Process) -> anyhow::Result<Router> {
    let flags: serde_json::Map<_, _> = process.flags.0.iter().map(|one| (one.flag.clone(), json!(one.value))).collect();
    let build = process.build;
    let build = json!({"version": build.version, "revision": build.revision, "branch": build.branch, "buildDate": build.build_date});
    let mut routes = api
        .routes(&process.http_metrics)
        .route("/api/v1/status/flags", get(async move || success(&flags.into())))
        .route("/api/v1/status/buildinfo", get(async move || success(&build)))
        .route("/-/flush", post(move || flush(journal)))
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
        let (service, rules, results) = (config.as_ref(), &config.rules, &config.results);
        let (external, instance_id) = (config.external_labels(), ulid::Ulid::generate().to_string());
        let (metrics, options) = (process.registry.register(Metrics::register), engine_options(&config)?);
        let mut destinations = Vec::new();
        for endpoint in results.remote_write.parse::<RemoteWriteFile>()?.unwrap_or_default().remote_write {
            let (name, remote) = RemoteWrite::new(endpoint, external.clone()).context("--remote-write.config")?;
            destinations.push((name, Destination::Remote(Box::new(remote))));
        }
        let (journal, membership) = join(&config, &process, &instance_id, destinations.is_empty()).await?;
        destinations
            .extend(journal.clone().map(|one| ("journal".to_owned(), Destination::Journal(one, external.clone()))));
        let limits = AnswerLimits { series: results.request_series, samples: results.request_samples };
        let store = journal.clone().map(|journal| Arc::new(JournalStore::new(journal, limits)));

        let dns = HickoryConfig { name_servers: config.members.dns_servers.clone(), ..HickoryConfig::default() };
        let lookup: Arc<dyn Lookup> = Arc::new(HickoryLookup::new(dns).context("DNS")?);
        let client = Arc::new(client(&config, &lookup, &metrics, &process)?);
        let dns = process.registry.register(|registry| DnsMetrics::register(registry, &["thanos_rule_alertmanagers"]));
        let finder = Finder { lookup, interval: config.alerts.lookup_interval.get(), metrics: dns, connections: 1 };
        let (catch_up, outage_tolerance) = (rules.catch_up.as_millis(), rules.outage_tolerance.as_millis());
        let members = Arc::clone(&membership.members);
        let history = History {
            recent: journal.clone().zip(store.clone()).map(|(journal, store)| Recent { journal, store, members }),
            client: Arc::clone(&client),
            external: external.clone(),
            ignored: rules.ignored_labels.clone(),
            max_age: outage_tolerance.max(catch_up.saturating_mul(2)),
        };
        let defaults = Defaults {
            interval: rules.interval.as_millis(),
            query_offset: rules.query_offset.as_millis(),
            sharing: rules.sharing,
            parse: options.parse,
        };
        let buffer = fit_memory("--farview.rule-buffer", results.buffer.get(), 25) as usize;
        let shared = Shared {
            client,
            engine: Arc::new(Engine::new(options).context("start the engine")?),
            history,
            output: Output::start(destinations, buffer, &metrics, &process),
            notifier: Notifier::start(&config.alerts, external.clone(), (&finder, metrics.clone()), &process)?,
            metrics,
            external: external.clone(),
            external_url: config.alerts.query_url.clone(),
            restore: Restore { outage_tolerance, grace_period: rules.grace_period.as_millis() },
            resend_delay: config.alerts.resend_delay.as_millis(),
            catch_up,
            concurrency: rules.concurrency,
        };
        let (files, shards) = (RuleFiles { patterns: rules.files.clone(), defaults }, membership.shards.clone());
        let manager = Manager::new(shared, files, membership, config.alerts.missing_for.as_millis()).await?;

        let board = manager.board();
        process.facts.add_known(move |own| own.failed_rules = board.borrow().failed_rules());
        let (requests, reloads) = mpsc::channel(1);
        let (hangups, on_hangup) = (process.hangups.subscribe(), requests.clone());
        process.tasks.spawn("SIGHUP", async move |stop: CancellationToken| {
            stop.run_until_cancelled(reload_on_hangup(hangups, on_hangup)).await;
            Ok(())
        });
        let api =
            Api { board: manager.board(), reloads: requests, external: external.clone(), member: shards.info().member };
        let max_age = catch_up.saturating_add(MAX_OFFSET);
        let mut grpc = GrpcServer::builder(farview_proto::FILE_DESCRIPTOR_SET)
            .add_service(InfoServer::new(RulerInfo {
                journal: journal.clone(),
                shards,
                external,
                instance_id,
                max_age,
            }))
            .add_service(RulesServer::new(api.clone()));
        if let Some((journal, store)) = journal.clone().zip(store) {
            grpc = grpc.add_service(StoreServer::new(store)).add_service(JournalServer::new(JournalService(journal)));
        }
        let grpc = grpc.bind(&service.grpc, &process).await?;
        let http = HttpServer::bind(&service.http, routes(&config, api, journal, &process)?, &process).await?;
        Ok(Self { servers: Servers::new(process, service, http, Some(grpc)), manager, reloads })
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        let stop = CancellationToken::new();
        self.servers.run_while(self.manager.run(self.reloads, stop.clone()), &stop, shutdown).await
    }
}
