//! The flags of `farview store`: those of Thanos under the same names, and some that only Farview has.

use clap::{Args, ValueEnum};
use farview_block::lineage::REPLICA_LABELS;
use farview_bootstrap::ServiceFlags;
use farview_config::{ByteSize, Error, Flags, PairSpec, PathOrContent, PromDuration, TimeOrDuration};
use farview_objstore::{BlockSelectorFlag, BucketFlag};
use std::path::PathBuf;

/// The configuration of a store.
#[derive(Debug, Args)]
pub struct Config {
    #[command(flatten)]
    service: ServiceFlags,
    #[command(flatten)]
    pub(crate) bucket: BucketFlags,
    #[command(flatten)]
    pub(crate) shards: ShardFlags,
    #[command(flatten)]
    pub(crate) cache: CacheFlags,
    #[command(flatten)]
    pub(crate) limits: LimitFlags,
    #[command(flatten)]
    pub(crate) web: WebFlags,
    #[command(flatten)]
    accepted: AcceptedFlags,
}

impl AsRef<ServiceFlags> for Config {
    fn as_ref(&self) -> &ServiceFlags {
        &self.service
    }
}

const PARQUET: &str = "Farview reads only TSDB blocks; keep a store of Thanos for the bucket with Parquet files";

impl Flags for Config {
    const REMOVED: &'static [(&'static str, &'static str)] =
        &[("objstore-parquet.config", PARQUET), ("objstore-parquet.config-file", PARQUET)];
    const COMMON: &'static [&'static str] = &[
        "objstore.config-file",
        "data-dir",
        "min-time",
        "max-time",
        "index-cache-size",
        "store.shards",
        "farview.store-service",
        "grpc-address",
        "http-address",
        "log.level",
    ];
    const SERVICE: &'static str = "store";
    const ABOUT: &'static str = "Serves the blocks of a bucket over StoreAPI.";

    fn validate(&self) -> Result<(), Error> {
        self.bucket.objstore.require("object store")?;
        if self.shards.replicas == 0 {
            return Err(Error::Usage("--store.replicas=0: at least one store must serve each block".to_owned()));
        }
        Ok(())
    }
}

/// Flags for dividing the blocks among several stores.
#[derive(Debug, Args)]
#[command(next_help_heading = "Shards")]
pub(crate) struct ShardFlags {
    /// Division of the blocks: auto divides them among the stores behind a headless service, with off each store serves all blocks.
    #[arg(long = "store.shards", value_name = "MODE", value_enum, default_value = "off")]
    pub(crate) shards: ShardMode,
    /// Number of stores that serve each block, with --store.shards=auto.
    #[arg(long = "store.replicas", default_value_t = 2)]
    pub(crate) replicas: usize,
    /// External label that distinguishes replicas. With --store.shards=auto, blocks that differ only in such labels are in the same stores.
    /// Repeatable.
    #[arg(long = "store.replica-label", value_name = "NAME", default_values = REPLICA_LABELS)]
    pub(crate) replica_labels: Vec<String>,
    /// Headless service of this store and its siblings, as dns+name:port. Repeatable. A store that is cut off from the bucket leaves the work to
    /// them. Default with --store.shards=auto: the domain of the host name, as set by a StatefulSet, with the gRPC port.
    #[arg(long = "farview.store-service", value_name = "dns+NAME:PORT")]
    pub(crate) services: Vec<String>,
    /// Unique name of this store among its siblings. It must stay the same after a restart. Default: host name and gRPC port.
    #[arg(long = "farview.store-name")]
    pub(crate) name: Option<String>,
    /// Time to wait for a store that has disappeared before the others take over its blocks. Blocks that were handed over are served for
    /// another half of this time.
    #[arg(long = "store.shards-hold", default_value = "1m")]
    pub(crate) hold: PromDuration,
    /// DNS server for looking up --farview.store-service, as host:port, instead of the servers of the system. Repeatable.
    #[arg(long = "farview.dns-server", value_name = "ADDRESS")]
    pub(crate) dns_servers: Vec<std::net::SocketAddr>,
}

/// `--store.shards`
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ShardMode {
    /// The stores divide the blocks.
    Auto,
    /// Each store serves all blocks.
    Off,
}

/// `--index-cache.config`
#[derive(Debug)]
pub(crate) struct IndexCacheConfig;

impl PairSpec for IndexCacheConfig {
    const NAME: &'static str = "index-cache.config";
    const ABOUT: &'static str = "YAML with the configuration of the index cache";
    const GROUP: &'static str = "Caches";
}

/// `--store.caching-bucket.config`
#[derive(Debug)]
pub(crate) struct CachingBucketConfig;

impl PairSpec for CachingBucketConfig {
    const NAME: &'static str = "store.caching-bucket.config";
    const ABOUT: &'static str = "YAML with the configuration of the chunk cache";
    const GROUP: &'static str = "Caches";
}

/// Flags for the bucket and the selection of blocks.
#[derive(Debug, Args)]
#[command(next_help_heading = "Bucket")]
pub(crate) struct BucketFlags {
    #[command(flatten)]
    pub(crate) objstore: PathOrContent<BucketFlag>,
    /// Interval for listing the bucket to find new blocks. Values above 30m are lowered to 30m.
    #[arg(long = "sync-block-duration", default_value = "3m")]
    pub(crate) sync_interval: PromDuration,
    /// Interval for listing the requests to delete series. 0s lists them only together with the blocks.
    #[arg(long = "store.deletions-interval", default_value = "30s", hide = true)]
    pub(crate) deletions_interval: PromDuration,
    /// Number of meta.json files to read concurrently.
    #[arg(long = "block-meta-fetch-concurrency", default_value_t = 32)]
    pub(crate) meta_concurrency: usize,
    /// Number of index headers to create concurrently.
    #[arg(long = "block-sync-concurrency", default_value_t = 20)]
    pub(crate) header_concurrency: usize,
    /// Start of the time range to serve, as an RFC 3339 time or relative to the current time, such as -2w.
    #[arg(long = "min-time", default_value = "0000-01-01T00:00:00Z")]
    pub(crate) min_time: TimeOrDuration,
    /// End of the time range to serve, in the same format as --min-time.
    #[arg(long = "max-time", default_value = "9999-12-31T23:59:59Z")]
    pub(crate) max_time: TimeOrDuration,
    #[command(flatten)]
    pub(crate) selector: PathOrContent<BlockSelectorFlag>,
    /// Minimum age of a block before it is served. Compacted blocks are served at once, and those of receivers and rulers after at most 10m.
    #[arg(long = "consistency-delay", default_value = "0s")]
    pub(crate) consistency_delay: PromDuration,
    /// Time for which a block is still served after it was marked for deletion. Must be shorter than the compactor's --delete-delay.
    #[arg(long = "ignore-deletion-marks-delay", default_value = "24h")]
    pub(crate) deletion_mark_delay: PromDuration,
}

/// Flags for caches.
#[derive(Debug, Args)]
#[command(next_help_heading = "Caches")]
pub(crate) struct CacheFlags {
    /// Directory for index headers and the meta.json files of blocks. It may be deleted while the store is stopped.
    #[arg(long = "data-dir", default_value = "./data")]
    pub(crate) data_dir: PathBuf,
    /// Keep index headers on disk, in --data-dir.
    #[arg(long = "cache-index-header", default_value_t = true)]
    pub(crate) keep_headers: bool,
    /// Maximum memory for index headers in use. The least recently used ones are unloaded first.
    #[arg(long = "store.index-header-memory", default_value = "256MiB")]
    pub(crate) header_memory: ByteSize,
    /// Time at which the index headers of new blocks are created: after each sync (eager), or at the first query that needs them (lazy).
    #[arg(
        long = "store.index-header-lazy-download-strategy",
        value_name = "STRATEGY",
        value_enum,
        default_value = "eager"
    )]
    pub(crate) header_download: HeaderDownload,
    /// Time after which an unused index header is unloaded from memory.
    #[arg(long = "store.index-header-lazy-reader-idle-timeout", default_value = "5m")]
    pub(crate) header_idle: PromDuration,
    /// Maximum memory for the index cache, unless --index-cache.config is set.
    #[arg(long = "index-cache-size", default_value = "250MB")]
    pub(crate) index_cache_size: ByteSize,
    #[command(flatten)]
    pub(crate) index_cache: PathOrContent<IndexCacheConfig>,
    #[command(flatten)]
    pub(crate) caching_bucket: PathOrContent<CachingBucketConfig>,
}

/// `--store.index-header-lazy-download-strategy`
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum HeaderDownload {
    /// After each sync, in the background.
    Eager,
    /// At the first query that needs them.
    Lazy,
}

/// Limits for requests.
#[derive(Debug, Args)]
#[command(next_help_heading = "Limits")]
pub(crate) struct LimitFlags {
    /// Maximum number of concurrent Series requests; further requests wait.
    #[arg(long = "store.grpc.series-max-concurrency", default_value_t = 20)]
    pub(crate) series_concurrency: usize,
    /// Maximum number of series in a response; 0 for no limit.
    #[arg(long = "store.limits.request-series", default_value_t = 0)]
    pub(crate) request_series: u64,
    /// Maximum number of samples in a response, estimated as 120 per chunk; 0 for no limit.
    #[arg(long = "store.limits.request-samples", default_value_t = 0)]
    pub(crate) request_samples: u64,
    /// Maximum number of bytes that one request may read from the bucket and the caches; 0 for no limit.
    #[arg(long = "store.grpc.downloaded-bytes-limit", default_value = "0")]
    pub(crate) downloaded_bytes: ByteSize,
    /// Old name of --store.limits.request-series.
    #[arg(long = "store.grpc.touched-series-limit", default_value_t = 0, hide = true)]
    pub(crate) touched_series: u64,
    /// Old name of --store.limits.request-samples.
    #[arg(long = "store.grpc.series-sample-limit", default_value_t = 0, hide = true)]
    pub(crate) sample_limit: u64,
    /// Maximum memory that one request may use.
    #[arg(long = "store.limits.request-bytes", default_value = "256MiB")]
    pub(crate) request_bytes: ByteSize,
    /// Maximum number of aggregations that are evaluated for query services at the same time. For further ones, the query
    /// service reads the series. 0 disables the evaluation.
    #[arg(long = "store.leaf.max-concurrency", default_value_t = 20)]
    pub(crate) leaf_concurrency: usize,
    /// Maximum memory that all requests together may use.
    #[arg(long = "chunk-pool-size", default_value = "2GB")]
    pub(crate) total_bytes: ByteSize,
    /// Maximum duration of a request.
    #[arg(long = "store.request-timeout", default_value = "5m")]
    pub(crate) request_timeout: PromDuration,
    /// Fetch a posting list only if its size is at most this many times the size of the series that it could exclude.
    #[arg(long = "store.posting-group-max-key-series-ratio", default_value_t = 100.0)]
    pub(crate) max_key_series_ratio: f64,
    /// Maximum number of series to read from a block at once.
    #[arg(long = "debug.series-batch-size", default_value_t = 10_000, hide = true)]
    pub(crate) series_batch: usize,
    /// Estimated size of a series in the index if meta.json does not contain it; 0 for the built-in estimate.
    #[arg(long = "debug.estimated-max-series-size", default_value = "0", hide = true)]
    pub(crate) series_size: ByteSize,
    /// Estimated size of a chunk if meta.json does not contain it; 0 for the built-in estimate.
    #[arg(long = "debug.estimated-max-chunk-size", default_value = "0", hide = true)]
    pub(crate) chunk_size: ByteSize,
    /// Evaluate the matchers with the longest posting lists on the series themselves where that is cheaper than fetching the lists.
    #[arg(long = "store.enable-lazy-expanded-postings", default_value_t = true)]
    pub(crate) lazy_postings: bool,
}

/// Flags for the web pages.
#[derive(Debug, Args)]
#[command(next_help_heading = "Web")]
pub(crate) struct WebFlags {
    /// Disable the web pages and the API about blocks.
    #[arg(long = "web.disable")]
    pub(crate) disable: bool,
    /// Path prefix under which a reverse proxy serves the pages to users. Links begin with it. The proxy must remove it from requests.
    #[arg(long = "web.external-prefix", value_name = "PATH", default_value = "")]
    pub(crate) external_prefix: String,
    /// HTTP header in which a reverse proxy passes the external path prefix. Ignored if --web.external-prefix is set.
    #[arg(long = "web.prefix-header", value_name = "HEADER", default_value = "")]
    pub(crate) prefix_header: String,
    /// Do not send CORS headers.
    #[arg(long = "web.disable-cors")]
    pub(crate) disable_cors: bool,
    /// External label by which the blocks page groups the blocks.
    #[arg(long = "bucket-web-label", default_value = "")]
    pub(crate) label: String,
    /// Accepted for compatibility with Thanos: a store never changes the bucket.
    #[arg(long = "disable-admin-operations")]
    disable_admin: bool,
}

/// Flags for internals of Thanos' store.
#[derive(Debug, Args)]
#[command(next_help_heading = "Accepted for compatibility with Thanos")]
#[allow(dead_code, reason = "accepted so that manifests written for Thanos work")]
pub(crate) struct AcceptedFlags {
    /// Accepted for compatibility with Thanos: a single listing finds all blocks.
    #[arg(long = "block-discovery-strategy", value_name = "STRATEGY", value_enum, default_value = "concurrent")]
    discovery: Discovery,
    /// Accepted for compatibility with Thanos: index headers are always loaded when they are first needed.
    #[arg(long = "store.enable-index-header-lazy-reader")]
    lazy_reader: bool,
    /// Accepted for compatibility with Thanos: the offsets of posting lists are stored compactly, in four bytes per 32 values of a label.
    #[arg(long = "store.index-header-posting-offsets-in-mem-sampling", default_value_t = 32)]
    sampling: usize,
    /// Accepted for compatibility with Thanos: regular expressions are compiled once per request, and the results of matchers are in the index cache.
    #[arg(long = "matcher-cache-size", default_value_t = 0)]
    matcher_cache: usize,
}

/// `--block-discovery-strategy`
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Discovery {
    /// Accepted, without effect.
    Concurrent,
    /// Accepted, without effect.
    Recursive,
}
