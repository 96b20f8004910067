//! `farview tools bucket web`: the Blocks page without a compactor.

use super::{Settings, compactor};
use crate::config::{PageFlags, SourceFlags};
use crate::metrics::Metrics;
use crate::schedule::Compactor;
use crate::storage::BucketStorage;
use crate::web::{self, Api};
use crate::worker::BlockWorker;
use clap::Args;
use farview_bootstrap::{App, CancellationToken, HttpServer, Process, Servers, ServiceFlags};
use farview_config::{Error, Flags, PromDuration};
use farview_model::error::with_causes;
use farview_objstore::{BucketMetrics, Purpose};
use std::sync::Arc;
use std::time::Duration;

/// The flags of `web`.
#[derive(Debug, Args)]
pub(crate) struct Config {
    #[command(flatten)]
    service: ServiceFlags,
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    pages: PageFlags,
    #[command(flatten)]
    web: WebFlags,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Web")]
struct WebFlags {
    /// Time between two listings of the bucket.
    #[arg(long = "refresh", default_value = "30m")]
    refresh: PromDuration,
    /// Maximum duration of a listing.
    #[arg(long = "timeout", default_value = "5m")]
    timeout: PromDuration,
    /// External label by which the page groups the blocks.
    #[arg(long = "label", default_value = "")]
    label: String,
    /// Disable marking blocks over the API.
    #[arg(long = "disable-admin-operations")]
    disable_admin: bool,
}

impl AsRef<ServiceFlags> for Config {
    fn as_ref(&self) -> &ServiceFlags {
        &self.service
    }
}

impl Flags for Config {
    const SERVICE: &'static str = "tools-bucket-web";
    const ABOUT: &'static str = "Shows the blocks of a bucket on a web page.";

    fn validate(&self) -> Result<(), Error> {
        self.source.validate()
    }
}

/// The web page, whose listener is bound.
pub(crate) struct Web {
    servers: Servers,
    compactor: Arc<Compactor<BucketStorage, BlockWorker>>,
    refresh: Duration,
    timeout: Duration,
}

#[async_trait::async_trait]
impl App for Web {
    type Config = Config;

    async fn build(config: Config, process: Process) -> anyhow::Result<Self> {
        let bucket = config.source.open(process.registry.register(BucketMetrics::register))?;
        let metrics = process.registry.register(Metrics::register);
        let stop = process.tasks.token();
        let bucket = bucket.purpose(Purpose::Tools);
        let compactor = compactor(&config.source, bucket, Settings::default(), metrics, stop)?;
        let flags = &config.web;
        let compactor = Arc::new(compactor);
        let refresh = flags.refresh.into();
        let timeout = flags.timeout.into();
        let api = Api {
            compactor: Arc::clone(&compactor),
            label: flags.label.clone(),
            is_writable: !flags.disable_admin,
            is_compacting: false,
            refresh,
        };
        let routes = web::serve(&config.pages, api)?;
        let http = HttpServer::bind(&config.service.http, routes, &process).await?;
        tracing::info!("the page is at http://localhost:{}", http.address().port());
        Ok(Self { servers: Servers::new(process, &config.service, http, None), compactor, refresh, timeout })
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        let Self { servers, compactor, refresh, timeout } = self;
        let list = async {
            while !compactor.stop.is_cancelled() {
                match tokio::time::timeout(timeout, compactor.view()).await {
                    Ok(Ok(_)) => {}
                    Ok(Err(error)) => tracing::warn!(error = with_causes(error.as_ref()), "cannot list the bucket"),
                    Err(_) => tracing::warn!(?timeout, "listing the bucket takes too long"),
                }
                tokio::select! {
                    () = compactor.stop.cancelled() => {}
                    () = tokio::time::sleep(refresh) => {}
                }
            }
            Ok(())
        };
        servers.run_while(list, &compactor.stop, shutdown).await
    }
}
