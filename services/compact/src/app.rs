//! Builds the compactor from its configuration and runs it.

use crate::admin;
use crate::config::Config;
use crate::facts::Publisher;
use crate::lock;
use crate::members::{self, Members};
use crate::metrics::Metrics;
use crate::plan::{Rules, ranges};
use crate::schedule::{Compactor, CompactorParts, Pace};
use crate::service::{BucketCompactor, Service};
use crate::status::Status;
use crate::storage::BucketStorage;
use crate::web;
use crate::worker::BlockWorker;
use anyhow::{Context, bail};
use farview_block::{BlockKind, MetaFetcher};
use farview_bootstrap::{CancellationToken, HttpServer, Process, Servers, fit_memory, host_name};
use farview_compaction::Options;
use farview_discovery::{DnsMetrics, HickoryConfig, HickoryLookup};
use farview_objstore::{Bucket, BucketMetrics, Purpose};
use prometheus_client::registry::Registry;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

/// Limits for the size of the parts in which files are uploaded, bytes. An index can have 64 GiB, and an upload 10,000 parts.
const SMALLEST_PART: u64 = 7 << 20;
const LARGEST_PART: u64 = 16 << 20;

/// Whether the process keeps running, and how often it looks for work.
enum Mode {
    /// List the work and exit.
    DryRun,
    /// Do everything that is due and exit.
    Once,
    /// Keep running.
    Wait { interval: Duration, cleanup: Duration },
}

/// A compactor whose listener is bound, but which is not working yet.
pub struct App {
    /// The servers, whose addresses are known.
    pub servers: Servers,
    service: Service,
    mode: Mode,
}

fn join_members(config: &Config, process: &Process, host: &str) -> anyhow::Result<Members> {
    let flags = &config.sharing;
    let (own, services) = members::find(&flags.services, &config.as_ref().http.address.to_string(), host)?;
    if services.is_empty() {
        return Ok(Members::alone());
    }
    tracing::info!(own, ?services, "sharing the work with the other compactors of the service");
    let hickory = HickoryConfig { name_servers: flags.dns_servers.clone(), ..HickoryConfig::default() };
    let lookup = Arc::new(HickoryLookup::new(hickory).context("DNS")?);
    let dns = process.registry.register(|registry| DnsMetrics::register(registry, &["farview_compact_members"]));
    Ok(Members::follow(own, services, lookup, dns))
}

fn rules(config: &Config) -> anyhow::Result<Rules> {
    let compaction = &config.compaction;
    let downsampling = !config.deletion.no_downsampling;
    let jobs = (config.schedule.compactions.max(1) + config.schedule.downsamplings.max(1)) as u64;
    let memory = fit_memory("--farview.compact-memory", config.compaction.memory.get() * jobs, 70) / jobs;
    Ok(Rules {
        memory,
        ranges: ranges(compaction.max_level),
        replica_labels: compaction.replica_labels(),
        vertical: compaction.vertical,
        consistency_delay: config.bucket.consistency_delay.as_millis(),
        max_index: compaction.max_index.get(),
        downsampling,
        retention: config.retention.read(downsampling)?,
        #[cfg(test)]
        ignores_fit: false,
        #[cfg(test)]
        choice: None,
    })
}

fn mode(config: &Config) -> Mode {
    let flags = &config.schedule;
    match (flags.dry_run, flags.wait) {
        (true, _) => Mode::DryRun,
        (false, false) => Mode::Once,
        (false, true) => Mode::Wait { interval: flags.wait_interval.into(), cleanup: flags.cleanup_interval.into() },
    }
}

/// Builds a compactor without sending a request to the bucket.
pub(crate) fn service(config: &Config, process: &Process, bucket: Bucket, members: Members) -> anyhow::Result<Service> {
    let bucket = bucket.purpose(Purpose::Compaction);
    let rules = rules(config)?;
    let delay = config.deletion.delete_delay;
    if delay.as_millis() < 24 * crate::group::HOUR {
        tracing::warn!(
            "--delete-delay={delay} is shorter than the 24h for which stores use marked blocks by default: queries can miss data until all stores \
                 have found the new blocks"
        );
    }
    let settings = config.rollups.read(&rules.replica_labels)?;
    for text in rules.retention.outliving_rollups(rules.downsampling).filter(|_| settings.is_some()) {
        tracing::warn!("{text}; set --retention.rollups if all data must expire");
    }
    // Roll-ups are merged by a planner of their own.
    let retention = rules.retention.of_rollups();
    let replica_labels = Vec::new();
    let of_rollups =
        Rules { ranges: ranges(1), downsampling: false, vertical: true, retention, replica_labels, ..rules.clone() };
    let metrics = Metrics::register(&mut Registry::default());
    let rollups = compactor(
        config,
        process,
        (BlockKind::Rollup.folder(&bucket), "rollup"),
        of_rollups,
        Members::alone(),
        metrics,
    )?;
    // A store in the same process has a cache of its own.
    let blocks =
        compactor(config, process, (bucket, "compact"), rules, members, process.registry.register(Metrics::register))?;
    Ok(Service::new(blocks, rollups, settings))
}

/// Builds the compactor for a bucket, which has a name for the folder of its cached metadata.
fn compactor(
    config: &Config,
    process: &Process,
    (bucket, name): (Bucket, &str),
    rules: Rules,
    members: Members,
    metrics: Metrics,
) -> anyhow::Result<BucketCompactor> {
    let folder = config.bucket.data_dir.clone();
    std::fs::create_dir_all(&folder).with_context(|| format!("--data-dir={}", folder.display()))?;
    let host = host_name()?;
    let fetcher = MetaFetcher::new(
        bucket.purpose(Purpose::Sync),
        Some(folder.join(format!("{name}-meta-syncer"))),
        config.bucket.meta_concurrency,
    );
    let storage = BucketStorage::new(bucket.clone(), fetcher);
    let memory = rules.memory;
    let options = Options {
        overlap: config.compaction.dedup.into(),
        memory,
        spill: folder,
        part_size: (memory / 16).clamp(SMALLEST_PART, LARGEST_PART),
    };
    Ok(Compactor::new(CompactorParts {
        storage,
        worker: BlockWorker { bucket, options },
        owner: config.sharing.name.clone().unwrap_or(host),
        rules,
        selection: config.bucket.source.selection()?,
        pace: Pace {
            patience: config.sharing.claim_timeout.into(),
            delete_delay: config.deletion.delete_delay.as_millis(),
            compactions: config.schedule.compactions,
            downsamplings: config.schedule.downsamplings,
            yields: config.sharing.yields,
        },
        members,
        metrics,
        status: Status::default(),
        stop: process.tasks.token(),
    }))
}

#[async_trait::async_trait]
impl farview_bootstrap::App for App {
    type Config = Config;

    // Each job occupies a thread. The other threads read and write files.
    const BLOCKING_THREADS: usize = 32;

    async fn build(config: Config, process: Process) -> anyhow::Result<Self> {
        let bucket = config.bucket.source.open(process.registry.register(BucketMetrics::register))?;
        let members = join_members(&config, &process, &host_name()?)?;
        let service = service(&config, &process, bucket.clone(), members)?;
        let compactor = &service.blocks;
        let publisher =
            Publisher::new(&process.facts, &compactor.owner, bucket.purpose(Purpose::Tools), compactor.status.clone());
        let admin = admin::routes(&config.web, bucket.purpose(Purpose::Tools));
        // `farview all` also has these routes at the paths of Prometheus.
        process.change_other_routes(|others| others.merge(admin.clone()));
        let mut routes = web::routes(&config.web, Arc::clone(compactor))?.merge(admin);
        if !config.web.disable {
            routes = routes.merge(publisher.routes());
        }
        if config.schedule.wait {
            process.tasks.spawn("report", move |stop| publisher.run(stop));
        }
        let mut flags = config.as_ref().http.clone();
        if config.schedule.dry_run {
            // A list that is printed needs no pages, and the usual port may belong to a running compactor.
            flags.address = std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into();
        }
        let http = HttpServer::bind(&flags, routes, &process).await?;
        Ok(Self { servers: Servers::new(process, config.as_ref(), http, None), service, mode: mode(&config) })
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        let Self { servers, service, mode } = self;
        if let Mode::DryRun = mode {
            let report = service.report().await?;
            return Ok(std::io::stdout().write_all(report.as_bytes())?);
        }
        let work = lock::exclusively(&service.blocks, matches!(mode, Mode::Wait { .. }), || work(&service, &mode));
        servers.run_while(work, &service.blocks.stop, shutdown).await
    }
}

/// Works until everything is done, or until the compactor is stopped.
async fn work(service: &Service, mode: &Mode) -> anyhow::Result<()> {
    service.rollups.storage.set_atomic(service.blocks.storage.is_atomic());
    match mode {
        Mode::Wait { interval, cleanup } => service.repeat(*interval, *cleanup).await,
        Mode::DryRun | Mode::Once if service.pass().await? => tracing::info!("everything is done"),
        Mode::DryRun | Mode::Once => bail!("some blocks could not be processed; the log names them"),
    }
    Ok(())
}
