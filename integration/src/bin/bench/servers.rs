//! Starts the measured programs. Dropping a process ends it.

use crate::Run;
use crate::builds::Build;
use farview_integration::Farview;
use farview_integration::blocks::folder_bucket;
use farview_integration::process::http;
use farview_testkit::ports::free;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Returns a new folder in `dir`.
pub(crate) fn folder(dir: &Path, name: &str) -> anyhow::Result<PathBuf> {
    Ok(tempfile::Builder::new().prefix(&format!("{name}-")).tempdir_in(dir)?.keep())
}

/// Starts a service, and waits until it is ready.
pub(crate) async fn service(build: &Build, dir: &Path, name: &str, flags: &[String]) -> anyhow::Result<Farview> {
    service_at(build, dir, name, free()?, flags).await
}

async fn service_at(
    build: &Build,
    dir: &Path,
    name: &str,
    http: SocketAddr,
    flags: &[String],
) -> anyhow::Result<Farview> {
    let mut process = Farview::start(&build.binary, &folder(dir, name)?, name, name, (http, free()?), flags)?;
    process.ready().await?;
    Ok(process)
}

pub(crate) async fn store(build: &Build, dir: &Path, bucket: &Path) -> anyhow::Result<Farview> {
    let data = format!("--data-dir={}", folder(dir, "headers")?.display());
    service(build, dir, "store", &[format!("--objstore.config={}", folder_bucket(bucket)), data]).await
}

pub(crate) async fn sidecar(build: &Build, dir: &Path, prometheus: &Prometheus) -> anyhow::Result<Farview> {
    service(build, dir, "sidecar", &prometheus.sidecar_flags()).await
}

/// Starts a query service. It has no cache unless `flags` set its size.
pub(crate) async fn query(
    build: &Build,
    dir: &Path,
    endpoints: &[&Farview],
    flags: &[&str],
) -> anyhow::Result<Farview> {
    query_at(build, dir, free()?, endpoints, flags).await
}

async fn query_at(
    build: &Build,
    dir: &Path,
    http: SocketAddr,
    endpoints: &[&Farview],
    flags: &[&str],
) -> anyhow::Result<Farview> {
    let usual =
        ["--query.replica-label=replica", "--query.timeout=10m"].iter().chain(flags).map(|flag| (*flag).to_owned());
    let flags: Vec<String> = endpoints.iter().map(|it| format!("--endpoint={}", it.grpc)).chain(usual).collect();
    let process = service_at(build, dir, "query", http, &flags).await?;
    if build.is_thanos() {
        // It can be ready before it has asked its endpoints, which it does every 5 s.
        tokio::time::sleep(Duration::from_secs(6)).await;
    }
    Ok(process)
}

/// Starts a query service, and a ruler that uses it and is one of its endpoints.
pub(crate) async fn query_and_ruler(
    build: &Build,
    dir: &Path,
    endpoints: &[&Farview],
    query_flags: &[&str],
    ruler_flags: &[String],
) -> anyhow::Result<[Farview; 2]> {
    let http = free()?;
    let data = folder(dir, "results")?;
    let own =
        [format!("--query={http}"), format!("--data-dir={}", data.display()), "--label=ruler=\"global\"".to_owned()];
    let ruler = service(build, dir, "rule", &[&own, ruler_flags].concat()).await?;
    Ok([query_at(build, dir, http, &[endpoints, &[&ruler]].concat(), query_flags).await?, ruler])
}

async fn peer(
    binary: &Path,
    dir: &Path,
    name: &str,
    address: SocketAddr,
    flags: Vec<String>,
) -> anyhow::Result<Farview> {
    let mut process = Farview::start_as(binary, dir, name, (address, address), flags, BTreeMap::new())?;
    process.ready().await?;
    Ok(process)
}

/// Returns the URL for remote write of Prometheus or VictoriaMetrics.
pub(crate) fn write_url(process: &Farview) -> String {
    format!("{}/api/v1/write", process.url())
}

pub(crate) struct Prometheus {
    pub(crate) process: Farview,
    data: PathBuf,
}

impl Prometheus {
    pub(crate) fn sidecar_flags(&self) -> Vec<String> {
        vec![format!("--prometheus.url={}", self.process.url()), format!("--tsdb.path={}", self.data.display())]
    }

    /// Starts a server with links to `blocks`. `config` is an object with further top-level keys of its configuration.
    pub(crate) async fn start(
        run: &Run,
        dir: &Path,
        replica: usize,
        blocks: &[PathBuf],
        mut config: Value,
    ) -> anyhow::Result<Self> {
        let dir = folder(dir, "prometheus")?;
        let address = free()?;
        let data = dir.join("data");
        let file = dir.join("prometheus.yml");
        blocks.iter().try_for_each(|block| farview_integration::blocks::link(block, &data))?;
        config["global"]["external_labels"] = json!({SERVER.0: SERVER.1, "replica": replica.to_string()});
        std::fs::write(&file, config.to_string())?;
        let flags = vec![
            format!("--config.file={}", file.display()),
            format!("--storage.tsdb.path={}", data.display()),
            format!("--web.listen-address={address}"),
            "--storage.tsdb.retention.time=10y".to_owned(),
            "--storage.tsdb.max-block-duration=2h".to_owned(),
            "--web.enable-remote-write-receiver".to_owned(),
            "--query.max-samples=2000000000".to_owned(),
            "--query.timeout=10m".to_owned(),
        ];
        Ok(Self { process: peer(&run.args.prometheus, &dir, "prometheus", address, flags).await?, data })
    }
}

/// Starts VictoriaMetrics without its cache for answers.
pub(crate) async fn victoria(run: &Run, dir: &Path) -> anyhow::Result<Farview> {
    let dir = folder(dir, "victoria")?;
    let address = free()?;
    let flags = vec![
        format!("-httpListenAddr={address}"),
        format!("-storageDataPath={}", dir.join("data").display()),
        "-retentionPeriod=100y".to_owned(),
        "-search.disableCache".to_owned(),
        "-search.maxQueryDuration=10m".to_owned(),
        "-search.maxUniqueTimeseries=10000000".to_owned(),
        "-search.maxSamplesPerQuery=0".to_owned(),
    ];
    peer(&run.args.victoriametrics, &dir, "victoria", address, flags).await
}

/// Makes the samples that VictoriaMetrics has received visible to queries.
pub(crate) async fn flush(victoria: &Farview) -> anyhow::Result<()> {
    http().get(format!("{}/internal/force_flush", victoria.url())).send().await?.error_for_status()?;
    Ok(())
}

/// The external label of all Prometheus servers, beside `replica`. It is not `cluster`, because dashboards select by that label and a
/// plain Prometheus would lack it.
pub(crate) const SERVER: (&str, &str) = ("prometheus", "mesh");
