//! The flags of `farview sidecar`: those of Thanos under the same names, and some that only Farview has.

use clap::{Args, ValueEnum};
use farview_bootstrap::ServiceFlags;
use farview_config::{ByteSize, Error, Flags, PairSpec, PathOrContent, PromDuration, TimeOrDuration};
use std::path::PathBuf;
use url::Url;

/// The configuration of a sidecar.
#[derive(Debug, Args)]
pub struct Config {
    #[command(flatten)]
    service: ServiceFlags,
    #[command(flatten)]
    pub(crate) prometheus: PrometheusFlags,
    #[command(flatten)]
    pub(crate) store: StoreFlags,
    #[command(flatten)]
    pub(crate) reloader: ReloaderFlags,
    #[command(flatten)]
    pub(crate) upload: UploadFlags,
}

impl AsRef<ServiceFlags> for Config {
    fn as_ref(&self) -> &ServiceFlags {
        &self.service
    }
}

impl Flags for Config {
    const COMMON: &'static [&'static str] = &[
        "prometheus.url",
        "tsdb.path",
        "objstore.config-file",
        "prometheus.http-client-file",
        "shipper.upload-compacted",
        "reloader.config-file",
        "reloader.config-envsubst-file",
        "reloader.rule-dir",
        "grpc-address",
        "http-address",
        "log.level",
    ];
    const SERVICE: &'static str = "sidecar";
    const ABOUT: &'static str = "Runs next to a Prometheus server: serves its data over StoreAPI, uploads its finished blocks, and renders and reloads its configuration.";

    fn validate(&self) -> Result<(), Error> {
        // `localhost:9090` parses as a URL with the scheme `localhost`.
        match self.prometheus.url.scheme() {
            "http" | "https" => Ok(()),
            other => Err(Error::Usage(format!("--prometheus.url begins with {other}:, expected http:// or https://"))),
        }
    }
}

/// `--prometheus.http-client`
#[derive(Debug)]
pub(crate) struct HttpClient;

impl PairSpec for HttpClient {
    const NAME: &'static str = "prometheus.http-client";
    const ABOUT: &'static str = "YAML with HTTP client settings for connecting to Prometheus: authentication and TLS";
    const GROUP: &'static str = "Prometheus";
}

/// `--objstore.config`
#[derive(Debug)]
pub(crate) struct ObjectStore;

impl PairSpec for ObjectStore {
    const NAME: &'static str = "objstore.config";
    const ABOUT: &'static str = "YAML with the configuration of the object store to upload finished blocks to";
    const GROUP: &'static str = "Upload";
}

/// Flags for the connection to Prometheus.
#[derive(Debug, Args)]
#[command(next_help_heading = "Prometheus")]
pub(crate) struct PrometheusFlags {
    /// URL of Prometheus. For good performance, Prometheus should run on the same machine or in the same pod.
    #[arg(long = "prometheus.url", default_value = "http://localhost:9090")]
    pub(crate) url: Url,
    /// Maximum time to wait for Prometheus to become ready before an error is logged. The sidecar keeps waiting in any case.
    #[arg(long = "prometheus.ready_timeout", default_value = "10m")]
    pub(crate) ready_timeout: PromDuration,
    /// Interval for reading Prometheus' configuration.
    #[arg(long = "prometheus.get_config_interval", default_value = "30s")]
    pub(crate) config_interval: PromDuration,
    /// Timeout for reading Prometheus' configuration.
    #[arg(long = "prometheus.get_config_timeout", default_value = "30s")]
    pub(crate) config_timeout: PromDuration,
    #[command(flatten)]
    pub(crate) http_client: PathOrContent<HttpClient>,
    /// Headless service of this sidecar and its siblings, as dns+name:port. Sidecars with equal external labels are reported. Repeatable.
    #[arg(long = "farview.sidecar-service", value_name = "dns+NAME:PORT")]
    pub(crate) sidecar_services: Vec<String>,
    /// DNS server for looking up --farview.sidecar-service, as host:port, instead of the servers of the system. Repeatable.
    #[arg(long = "farview.dns-server", value_name = "ADDRESS")]
    pub(crate) dns_servers: Vec<std::net::SocketAddr>,
    /// Report an error while Prometheus has no external labels. Without them, its series cannot be distinguished from those of another
    /// Prometheus, and its blocks are not uploaded.
    #[arg(long = "farview.require-external-labels", default_value_t = true)]
    pub(crate) require_external_labels: bool,
    /// Interval for checking whether Prometheus is available.
    #[arg(long = "farview.heartbeat-interval", default_value = "1s")]
    pub(crate) heartbeat: PromDuration,
}

/// Flags for StoreAPI.
#[derive(Debug, Args)]
#[command(next_help_heading = "Store")]
pub(crate) struct StoreFlags {
    /// Start of the time range to serve, as an RFC 3339 time or relative to the current time, such as -2w.
    #[arg(long = "min-time", default_value = "0000-01-01T00:00:00Z")]
    pub(crate) min_time: TimeOrDuration,
    /// Maximum number of series in a response; 0 for no limit.
    #[arg(long = "store.limits.request-series", default_value_t = 0)]
    pub(crate) request_series: u64,
    /// Maximum number of samples in a response, estimated as 120 per chunk; 0 for no limit.
    #[arg(long = "store.limits.request-samples", default_value_t = 0)]
    pub(crate) request_samples: u64,
    /// Maximum memory that one request may use for sorting its series.
    #[arg(long = "store.limits.request-bytes", default_value = "256MiB")]
    pub(crate) request_bytes: ByteSize,
    /// Maximum number of aggregations that are evaluated for query services at the same time. For further ones, the query
    /// service reads the series. 0 disables the evaluation.
    #[arg(long = "store.leaf.max-concurrency", default_value_t = 20)]
    pub(crate) leaf_concurrency: usize,
    /// Follow the write-ahead log in --tsdb.path, so that query services can cache answers about the samples in memory.
    #[arg(long = "store.fingerprints", default_value_t = true)]
    pub(crate) fingerprints: bool,
    /// Read the finished blocks in --tsdb.path from their files, and ask Prometheus only for newer samples.
    #[arg(long = "store.read-blocks", default_value_t = true)]
    pub(crate) read_blocks: bool,
    /// Memory for a copy of the recent samples of small and often requested metrics. It needs --store.read-blocks and
    /// --store.fingerprints. 0 disables it.
    #[arg(long = "store.head-cache-size", default_value = "64MiB")]
    pub(crate) head_cache_size: ByteSize,
    /// Let Prometheus 3 evaluate simple instant aggregations instead of reading its samples.
    #[arg(long = "store.leaf.prometheus-aggregates", default_value_t = true)]
    pub(crate) prometheus_aggregates: bool,
    /// Maximum memory that all requests together may use for sorting their series.
    #[arg(long = "store.limits.total-bytes", default_value = "1GiB")]
    pub(crate) total_bytes: ByteSize,
    /// Timeout for requests to Prometheus whose response is not streamed.
    #[arg(long = "farview.request-timeout", default_value = "2m")]
    pub(crate) request_timeout: PromDuration,
}

/// Flags of the configuration reloader.
#[derive(Debug, Args)]
#[command(next_help_heading = "Reloader")]
pub(crate) struct ReloaderFlags {
    /// Configuration file to watch.
    #[arg(id = "reloader_config_file", long = "reloader.config-file", value_name = "FILE", default_value = "")]
    pub(crate) config_file: String,
    /// Output file for the configuration, with $(VARIABLES) replaced by environment variables.
    #[arg(long = "reloader.config-envsubst-file", value_name = "FILE", default_value = "")]
    pub(crate) envsubst_file: String,
    /// Permissions of the output file, for example 0640. Default: 0600 if only its owner may read the configuration file, otherwise 0644.
    #[arg(long = "reloader.config-envsubst-mode", value_name = "MODE")]
    pub(crate) envsubst_mode: Option<FileMode>,
    /// Directory with rule files to watch, including its subdirectories. Repeatable.
    #[arg(long = "reloader.rule-dir")]
    pub(crate) rule_dirs: Vec<PathBuf>,
    /// Interval for checking the watched files even without a file event; 0 to apply the configuration once and stop.
    #[arg(long = "reloader.watch-interval", default_value = "3m")]
    pub(crate) watch_interval: PromDuration,
    /// Time to wait before a failed reload is retried.
    #[arg(long = "reloader.retry-interval", default_value = "5s")]
    pub(crate) retry_interval: PromDuration,
    /// Method for triggering a reload of Prometheus.
    #[arg(long = "reloader.method", value_enum, default_value = "http")]
    pub(crate) method: ReloadMethod,
    /// Name of the process to signal with --reloader.method=signal.
    #[arg(long = "reloader.process-name", value_name = "NAME", default_value = "prometheus")]
    pub(crate) process_name: String,
}

/// File permissions in octal, as for `chmod`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FileMode(pub(crate) u32);

impl std::str::FromStr for FileMode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mode = u32::from_str_radix(text, 8).ok().filter(|mode| (0o400..=0o777).contains(mode));
        mode.map(Self).ok_or_else(|| {
            "expected octal permissions with which the owner can read the file, for example 0640".to_owned()
        })
    }
}

/// `--reloader.method`
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ReloadMethod {
    /// HTTP request to `/-/reload`.
    Http,
    /// SIGHUP to the Prometheus process.
    Signal,
}

/// Flags for the upload of finished blocks, which needs an object store.
#[derive(Debug, Args)]
#[command(next_help_heading = "Upload")]
pub(crate) struct UploadFlags {
    #[command(flatten)]
    pub(crate) objstore: PathOrContent<ObjectStore>,
    /// Data directory of Prometheus.
    #[arg(long = "tsdb.path", default_value = "./data")]
    pub(crate) tsdb_path: PathBuf,
    /// Name of the state file in the data directory.
    #[arg(long = "shipper.meta-file-name", value_name = "NAME", default_value = "thanos.shipper.json")]
    pub(crate) meta_file_name: String,
    /// Also upload blocks that Prometheus has compacted; for migrating old data.
    #[arg(long = "shipper.upload-compacted")]
    pub(crate) upload_compacted: bool,
    /// Number of files of a block to upload concurrently; 0 for four.
    #[arg(long = "shipper.upload-concurrency", default_value_t = 0)]
    pub(crate) upload_concurrency: usize,
    /// On a graceful shutdown, also upload the samples that Prometheus has not written to a block yet. Prometheus must run with
    /// --web.enable-admin-api and stop after the sidecar. The block that Prometheus later writes from the same samples overlaps this one.
    #[arg(long = "shipper.flush-on-shutdown")]
    pub(crate) flush_on_shutdown: bool,
    /// Before uploading, re-encode blocks with chunks that Thanos' store and compactor cannot read. Prometheus writes such chunks with
    /// start timestamps enabled or with chunk_encoding.floats: xor2. Start timestamps are lost.
    #[arg(long = "shipper.reencode-chunks")]
    pub(crate) reencode_chunks: bool,
    /// Upload blocks even if local compaction is enabled in Prometheus.
    #[arg(long = "shipper.ignore-unequal-block-size", hide = true)]
    pub(crate) ignore_unequal_block_size: bool,
    /// Continue with the other blocks after one has failed.
    #[arg(long = "shipper.allow-out-of-order-uploads", hide = true)]
    pub(crate) allow_out_of_order_uploads: bool,
    /// Skip corrupted blocks.
    #[arg(long = "shipper.skip-corrupted-blocks", hide = true)]
    pub(crate) skip_corrupted_blocks: bool,
    /// Hash function for the files of a block: empty or SHA256.
    #[arg(long = "hash-func", value_name = "FUNCTION", default_value = "", value_parser = ["", "SHA256"])]
    pub(crate) hash_func: String,
}
