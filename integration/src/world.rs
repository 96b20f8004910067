//! Starts the processes of several clusters, which find each other by DNS.

use crate::history::{self, SERVICES};
use crate::process::Farview;
use crate::receivers::Receivers;
use crate::rulers::Rulers;
use crate::services;
use anyhow::Context;
use farview_model::TimeRange;
use farview_objstore::{Bucket, BucketConfig, BucketMetrics};
use farview_testkit::dns::DnsServer;
use farview_testkit::ports;
use farview_testkit::prometheus::{Prometheus, ScrapeTarget, Version};
use farview_testkit::s3::S3Server;
use prometheus_client::registry::Registry;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tokio::task::JoinSet;

/// A cluster: Prometheus servers with the same targets, a sidecar for each, and a query service.
#[derive(Debug)]
pub struct Cluster {
    /// Name, which is also the value of the external label `cluster`.
    pub name: String,
    /// The Prometheus servers, with the external label `replica`: `a`, `b`, ….
    pub prometheus: Vec<Prometheus>,
    /// The sidecars, in the order of the Prometheus servers.
    pub sidecars: Vec<Farview>,
    /// The query service of the cluster.
    pub query: Farview,
    /// The scrape targets of the cluster.
    _targets: Vec<ScrapeTarget>,
}

/// The cluster `edge`, which has only an agent.
pub struct Edge {
    /// The agent, which scrapes itself and the receivers.
    pub agent: Prometheus,
    /// The receivers to which it pushes.
    pub receivers: Receivers,
}

impl Edge {
    async fn start(binary: &Path, dir: &Path, dns: &DnsServer, server: &S3Server) -> anyhow::Result<Self> {
        let receivers = Receivers::start(binary, dir, dns, &server.yaml(BUCKET), &[]).await?;
        let own = ports::free()?;
        let agent = Prometheus::builder()
            .agent()
            .port(own.port())
            .external_label("cluster", "edge")
            .job("prometheus", [own])
            .job("receive", receivers.members.iter().map(|member| member.http))
            .interval(Duration::from_secs(3))
            .remote_write(&receivers.write_url(), "");
        Ok(Self { agent: agent.start().await?, receivers })
    }
}

/// Several clusters and a global query service.
pub struct World {
    /// The DNS server.
    pub dns: DnsServer,
    /// The clusters.
    pub clusters: Vec<Cluster>,
    /// The bucket and the stores, if there are historical data.
    pub archive: Option<Archive>,
    /// The cluster that pushes, if there are receivers.
    pub edge: Option<Edge>,
    /// The rulers for the global view, if there are any.
    pub rulers: Option<Rulers>,
    /// The query service above the query services of all clusters and the stores.
    pub global: Farview,
    binary: PathBuf,
    dir: PathBuf,
    sidecar_port: u16,
}

/// Returns the address of a process. Clusters and their Prometheus servers are numbered from 1; number 0 is the cluster's query service.
fn address(cluster: usize, member: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(127, 0, 10 + cluster as u8, 1 + member as u8))
}

/// Returns the services of a cluster. The first two clusters have different ones.
pub fn services_of(cluster: usize) -> Range<usize> {
    let first = cluster % 2 * SERVICES;
    first..first + SERVICES
}

/// The configuration of a [`World`].
#[derive(Debug, Clone)]
pub struct Plan {
    /// Name and number of replicas of each cluster.
    pub clusters: Vec<(String, usize)>,
    /// Additional scrape targets of each Prometheus.
    pub targets: Vec<SocketAddr>,
    /// Additional arguments of every query service.
    pub query_args: Vec<String>,
    /// HTTP address of the global query service; port 0 selects a free port.
    pub global_http: SocketAddr,
    /// Days of historical data in a bucket; 0 for no bucket and no stores.
    pub history_days: i64,
    /// Additional arguments of every store.
    pub store_args: Vec<String>,
    /// Whether a compactor works on the bucket.
    pub has_compactor: bool,
    /// Whether a further cluster pushes to receivers. They need the bucket.
    pub has_receivers: bool,
    /// The arguments of three rulers that use the global query service, if they run. They need the bucket.
    pub ruler_args: Option<Vec<String>>,
    /// Additional arguments of every Prometheus server.
    pub prometheus_args: Vec<String>,
    /// Rules for every Prometheus server, as YAML.
    pub rules: Option<String>,
    /// Interval of scrapes and rules.
    pub interval: Duration,
    /// Interval at which the stores and the compactor list the bucket.
    pub bucket_interval: Duration,
    /// Whether the services that the historical data are about run in each cluster, together with a target that is down.
    pub has_services: bool,
}

impl Plan {
    /// Returns a plan with two clusters: `east` with two replicas and `west` with one.
    pub fn east_and_west() -> Self {
        Self {
            clusters: vec![("east".to_owned(), 2), ("west".to_owned(), 1)],
            targets: Vec::new(),
            query_args: Vec::new(),
            global_http: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            history_days: 0,
            store_args: Vec::new(),
            has_compactor: false,
            has_receivers: false,
            ruler_args: None,
            prometheus_args: Vec::new(),
            rules: None,
            // This is also the timeout of a scrape. Shorter intervals would keep a core busy.
            interval: Duration::from_secs(1),
            bucket_interval: Duration::from_secs(2),
            has_services: false,
        }
    }

    /// Returns a plan for the web UI: two clusters with services, rules and historical data.
    pub fn with_services(history_days: i64) -> Self {
        Self {
            history_days,
            has_compactor: true,
            prometheus_args: vec!["--enable-feature=native-histograms,exemplar-storage".to_owned()],
            rules: Some(services::rules()),
            // Listing the bucket costs the S3 server noticeable CPU time.
            bucket_interval: Duration::from_secs(300),
            has_services: true,
            ..Self::east_and_west()
        }
    }
}

/// A bucket on an S3-compatible server with the historical data of all clusters.
pub struct Archive {
    /// The server.
    pub server: S3Server,
    /// The bucket.
    pub bucket: Bucket,
    /// Time range of the data in the bucket, in ms.
    pub archived: TimeRange,
    /// Time range of the historical data in the Prometheus servers, in ms. The sidecars upload them.
    pub recent: TimeRange,
    /// The stores, which serve the same blocks.
    pub stores: Vec<Farview>,
    /// The gRPC port of all stores.
    pub store_port: u16,
    /// The compactor, if there is one.
    pub compactor: Option<Farview>,
}

/// Name of the bucket.
const BUCKET: &str = "blocks";
/// Duration of the historical data in the Prometheus servers, in ms.
const RECENT: i64 = 6 * 3_600_000;
/// Blocks of Prometheus start at multiples of this duration, in ms.
const TWO_HOURS: i64 = 7_200_000;

impl Archive {
    /// Starts the server with an empty bucket.
    async fn start(dir: &Path, plan: &Plan) -> anyhow::Result<Self> {
        let root = dir.join("s3");
        std::fs::create_dir_all(root.join(BUCKET))?;
        let server = S3Server::start(&root).await?;
        if plan.has_receivers || plan.ruler_args.is_some() {
            server.create_atomically();
        }
        let metrics = BucketMetrics::register(&mut Registry::default());
        let bucket = BucketConfig::parse(&server.yaml(BUCKET), "the archive")?.open(metrics)?;
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_millis() as i64;
        let border = (now - RECENT).div_euclid(TWO_HOURS) * TWO_HOURS;
        let archived = TimeRange::new(border - plan.history_days * 86_400_000, border - 1);
        let recent = TimeRange::new(border, now);
        Ok(Self { server, bucket, archived, recent, stores: Vec::new(), store_port: 0, compactor: None })
    }

    /// Uploads the historical data of all clusters in the background.
    fn upload(&self, dir: &Path, plan: &Plan) -> JoinSet<anyhow::Result<usize>> {
        let folder = dir.join("blocks");
        let archived = self.archived;
        let mut uploads = JoinSet::new();
        for (c, (name, replicas)) in plan.clusters.iter().enumerate() {
            for r in 0..*replicas {
                let bucket = self.bucket.clone();
                let folder = folder.clone();
                let name = name.clone();
                let replica = replica_name(r);
                uploads.spawn(async move {
                    let labels = [("cluster", name.as_str()), ("replica", replica.as_str())];
                    history::write_services(&bucket, &folder, &labels, services_of(c), r, archived).await
                });
            }
        }
        uploads
    }

    /// Starts the stores and the compactor.
    async fn serve(&mut self, binary: &Path, dir: &Path, dns: &DnsServer, plan: &Plan) -> anyhow::Result<()> {
        let addresses: Vec<IpAddr> = (1..=2).map(|n| IpAddr::V4(Ipv4Addr::new(127, 0, 9, n))).collect();
        self.store_port = ports::common(&addresses)?;
        dns.set_addresses("stores.test.", addresses.iter().copied());
        for (n, ip) in addresses.into_iter().enumerate() {
            let mut args = vec![
                format!("--objstore.config={}", self.server.yaml(BUCKET)),
                format!("--data-dir={}", dir.join(format!("store-{n}-data")).display()),
                format!("--sync-block-duration={}s", plan.bucket_interval.as_secs()),
            ];
            args.extend(plan.store_args.iter().cloned());
            let addresses = (ports::free_on(ip)?, SocketAddr::new(ip, self.store_port));
            self.stores.push(Farview::start(binary, dir, &format!("store-{n}"), "store", addresses, &args)?);
        }
        if plan.has_compactor {
            let args = [
                format!("--objstore.config={}", self.server.yaml(BUCKET)),
                format!("--data-dir={}", dir.join("compact-data").display()),
                "--wait".to_owned(),
                format!("--wait-interval={}s", plan.bucket_interval.as_secs()),
                "--consistency-delay=0s".to_owned(),
            ];
            let addresses = (ports::free()?, ports::free()?);
            self.compactor = Some(Farview::start(binary, dir, "compact", "compact", addresses, &args)?);
        }
        Ok(())
    }
}

fn replica_name(r: usize) -> String {
    char::from(b'a' + r as u8).to_string()
}

impl World {
    /// Starts all processes and waits until they are ready. Their logs are in `dir`.
    ///
    /// # Errors
    /// If a process does not become ready. The error includes its log.
    pub async fn start(binary: &Path, dir: &Path, plan: Plan) -> anyhow::Result<Self> {
        let dns = DnsServer::start().await?;
        let mut archive = if plan.history_days > 0 { Some(Archive::start(dir, &plan).await?) } else { None };
        let all: Vec<IpAddr> = plan
            .clusters
            .iter()
            .enumerate()
            .flat_map(|(c, (_, replicas))| (0..=*replicas).map(move |member| address(c + 1, member)))
            .collect();
        let sidecar_port = ports::common(&all)?;
        let query_port = ports::common(&all)?;
        // Replicas are recognised by the path of their rule files.
        let rule_file = dir.join("rules.yml");
        if let Some(rules) = &plan.rules {
            std::fs::write(&rule_file, rules)?;
        }
        // The history is written and all Prometheus servers start at the same time.
        let mut uploads = archive.as_ref().map(|archive| archive.upload(dir, &plan)).unwrap_or_default();
        let mut starting = Vec::new();
        for (c, (name, replicas)) in plan.clusters.iter().enumerate() {
            let mut targets = Vec::new();
            let mut scrape_configs = String::new();
            if plan.has_services {
                let mesh = ScrapeTarget::openmetrics(move |t| services::metrics(services_of(c), t)).await?;
                let down = ScrapeTarget::unavailable().await?;
                scrape_configs = services::scrape_configs(mesh.addr(), down.addr());
                targets = vec![mesh, down];
            }
            let query_http = ports::free_on(address(c + 1, 0))?;
            let sidecar_http: Vec<SocketAddr> =
                (0..*replicas).map(|r| ports::free_on(address(c + 1, r + 1))).collect::<Result<_, _>>()?;
            let mut servers = Vec::new();
            for r in 0..*replicas {
                let version = Version::ALL[r % Version::ALL.len()];
                let own = ports::free()?;
                let mut builder = Prometheus::builder();
                if let Some(archive) = &archive {
                    // Uploads require that local compaction is disabled.
                    builder = builder
                        .openmetrics(&services::history(services_of(c), archive.recent, r))
                        .arg("--storage.tsdb.min-block-duration=2h")
                        .arg("--storage.tsdb.max-block-duration=2h");
                }
                builder = plan.prometheus_args.iter().fold(builder, |builder, arg| builder.arg(arg));
                if plan.rules.is_some() {
                    builder = builder.rule_file(&rule_file);
                }
                // All replicas have the same targets, except that each Prometheus also scrapes itself.
                let builder = builder
                    .version(version)
                    .port(own.port())
                    .external_label("cluster", name)
                    .external_label("replica", &replica_name(r))
                    .job("prometheus", [own])
                    .job("sidecar", sidecar_http.iter().copied())
                    .job("query", [query_http])
                    .job("world", plan.targets.iter().copied())
                    .scrape_configs(&scrape_configs)
                    .interval(plan.interval);
                servers.push(tokio::spawn(builder.start()));
            }
            starting.push((targets, query_http, sidecar_http, servers));
        }
        let mut clusters = Vec::new();
        for (c, (targets, query_http, sidecar_http, servers)) in starting.into_iter().enumerate() {
            let name = &plan.clusters[c].0;
            let mut prometheus = Vec::new();
            let mut sidecars = Vec::new();
            for (r, server) in servers.into_iter().enumerate() {
                let replica = replica_name(r);
                let server = server.await?.with_context(|| format!("Prometheus {replica} of {name}"))?;
                let ip = address(c + 1, r + 1);
                let addresses = (sidecar_http[r], SocketAddr::new(ip, sidecar_port));
                let mut args = vec![format!("--prometheus.url={}", server.url())];
                if let Some(archive) = &archive {
                    args.push(format!("--objstore.config={}", archive.server.yaml(BUCKET)));
                    args.push(format!("--tsdb.path={}", server.dir().join("data").display()));
                }
                let process = format!("{name}-sidecar-{replica}");
                sidecars.push(Farview::start(binary, dir, &process, "sidecar", addresses, &args)?);
                prometheus.push(server);
            }
            dns.set_addresses(&format!("sidecars.{name}.test."), sidecars.iter().map(|sidecar| sidecar.grpc.ip()));
            let ip = address(c + 1, 0);
            let mut args = vec![
                format!("--endpoint=dns+sidecars.{name}.test.:{sidecar_port}"),
                "--query.replica-label=replica".to_owned(),
                format!("--farview.dns-server={}", dns.addr()),
            ];
            args.extend(plan.query_args.iter().cloned());
            let addresses = (query_http, SocketAddr::new(ip, query_port));
            let query = Farview::start(binary, dir, &format!("{name}-query"), "query", addresses, &args)?;
            dns.set_addresses(&format!("query.{name}.test."), [ip]);
            clusters.push(Cluster { name: name.clone(), prometheus, sidecars, query, _targets: targets });
        }
        while let Some(written) = uploads.join_next().await {
            written??;
        }
        let mut args = vec!["--query.replica-label=replica".to_owned(), format!("--farview.dns-server={}", dns.addr())];
        args.extend(plan.clusters.iter().map(|(name, _)| format!("--endpoint=dns+query.{name}.test.:{query_port}")));
        args.extend(plan.query_args.iter().cloned());
        let edge = match archive.as_ref().filter(|_| plan.has_receivers) {
            Some(archive) => Some(Edge::start(binary, dir, &dns, &archive.server).await?),
            None => None,
        };
        args.extend(edge.iter().map(|edge| edge.receivers.endpoint.clone()));
        if let Some(archive) = &mut archive {
            archive.serve(binary, dir, &dns, &plan).await?;
            args.push(format!("--endpoint=dns+stores.test.:{}", archive.store_port));
            args.extend(archive.compactor.iter().map(|compactor| format!("--web.blocks-url={}", compactor.url())));
        }
        let http = if plan.global_http.port() == 0 { ports::free_on(plan.global_http.ip())? } else { plan.global_http };
        let rulers = archive.as_ref().zip(plan.ruler_args.as_ref()).map(|(archive, own)| {
            let common = [format!("--query={http}"), format!("--alert.query-url=http://{http}")];
            Rulers::start(binary, dir, &dns, &archive.server.yaml(BUCKET), &[own, &common[..]].concat())
        });
        let rulers = rulers.transpose()?;
        args.extend(rulers.iter().map(|rulers| rulers.endpoint.clone()));
        let grpc = ports::free()?;
        let global = Farview::start(binary, dir, "global-query", "query", (http, grpc), &args)?;
        let mut world = Self {
            dns,
            clusters,
            archive,
            edge,
            rulers,
            global,
            binary: binary.to_owned(),
            dir: dir.to_owned(),
            sidecar_port,
        };
        world.ready().await?;
        Ok(world)
    }

    /// Waits until every process is ready.
    ///
    /// # Errors
    /// If a process does not become ready.
    pub async fn ready(&mut self) -> anyhow::Result<()> {
        for cluster in &mut self.clusters {
            for sidecar in &mut cluster.sidecars {
                sidecar.ready().await?;
            }
            cluster.query.ready().await?;
        }
        if let Some(archive) = &mut self.archive {
            for service in archive.stores.iter_mut().chain(&mut archive.compactor) {
                service.ready().await?;
            }
        }
        for member in self.edge.iter_mut().flat_map(|edge| &mut edge.receivers.members) {
            member.ready().await?;
        }
        for member in self.rulers.iter_mut().flat_map(|rulers| &mut rulers.members) {
            member.ready().await?;
        }
        self.global.ready().await
    }

    /// Returns the binary of the processes.
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// Returns the folder with the logs.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the gRPC port of all sidecars.
    pub fn sidecar_port(&self) -> u16 {
        self.sidecar_port
    }
}
