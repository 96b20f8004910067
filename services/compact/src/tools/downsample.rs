//! `farview tools bucket downsample`: downsampling without compaction.

use super::{Settings, compactor};
use crate::config::SourceFlags;
use crate::lock::exclusively;
use crate::metrics::Metrics;
use crate::plan::Kind;
use crate::schedule::Compactor;
use crate::storage::BucketStorage;
use crate::worker::BlockWorker;
use anyhow::{Context, bail};
use axum::Router;
use clap::Args;
use farview_bootstrap::{App, CancellationToken, HttpServer, Process, Servers, ServiceFlags};
use farview_compaction::Options;
use farview_config::{Error, Flags, PromDuration};
use farview_objstore::{BucketMetrics, Purpose};
use std::path::PathBuf;
use std::time::Duration;

/// The flags of `downsample`.
#[derive(Debug, Args)]
pub(crate) struct Config {
    #[command(flatten)]
    service: ServiceFlags,
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    downsampling: DownsamplingFlags,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Downsampling")]
struct DownsamplingFlags {
    /// Time between two runs; 0s runs once.
    #[arg(long = "wait-interval", default_value = "5m")]
    wait_interval: PromDuration,
    /// Number of blocks that are downsampled at the same time.
    #[arg(long = "downsample.concurrency", default_value_t = 1)]
    concurrency: usize,
    /// Accepted for compatibility: blocks are read while they are downsampled.
    #[arg(long = "block-files-concurrency", default_value_t = 1, hide = true)]
    _files_concurrency: usize,
    /// Accepted for compatibility: blocks are not downloaded, so no hashes are needed.
    #[arg(long = "hash-func", default_value = "", value_parser = ["", "SHA256"], hide = true)]
    _hash: String,
    /// Directory for data that does not fit into memory.
    #[arg(long = "data-dir", default_value = "./data")]
    data_dir: PathBuf,
}

impl AsRef<ServiceFlags> for Config {
    fn as_ref(&self) -> &ServiceFlags {
        &self.service
    }
}

impl Flags for Config {
    const SERVICE: &'static str = "tools-bucket-downsample";
    const ABOUT: &'static str = "Downsamples blocks to resolutions of 5 minutes and 1 hour.";

    fn validate(&self) -> Result<(), Error> {
        self.source.validate()
    }
}

/// The tool, whose HTTP listener is bound.
pub(crate) struct Downsample {
    servers: Servers,
    compactor: Compactor<BucketStorage, BlockWorker>,
    interval: Duration,
}

#[async_trait::async_trait]
impl App for Downsample {
    type Config = Config;

    async fn build(config: Config, process: Process) -> anyhow::Result<Self> {
        let flags = config.downsampling;
        std::fs::create_dir_all(&flags.data_dir).with_context(|| format!("--data-dir={}", flags.data_dir.display()))?;
        let bucket = config.source.open(process.registry.register(BucketMetrics::register))?.purpose(Purpose::Tools);
        let settings = Settings {
            options: Options { spill: flags.data_dir, ..Options::default() },
            downsamplings: flags.concurrency,
            ..Settings::default()
        };
        let metrics = process.registry.register(Metrics::register);
        let stop = process.tasks.token();
        let compactor = compactor(&config.source, bucket, settings, metrics, stop)?;
        let http = HttpServer::bind(&config.service.http, Router::new(), &process).await?;
        let servers = Servers::new(process, &config.service, http, None);
        Ok(Self { servers, compactor, interval: flags.wait_interval.into() })
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        let Self { servers, compactor, interval } = self;
        let work = || async {
            if !interval.is_zero() {
                compactor.repeat(interval, || compactor.create(Kind::Downsample)).await;
                return Ok(());
            }
            loop {
                // The second round downsamples the results of the first.
                let round = compactor.create(Kind::Downsample).await?;
                if round.failed > 0 {
                    bail!("some blocks could not be downsampled; the log names them");
                }
                if !round.has_progress() {
                    return Ok(());
                }
            }
        };
        servers.run_while(exclusively(&compactor, !interval.is_zero(), work), &compactor.stop, shutdown).await
    }
}
