//! The flags of Thanos' query frontend. The defaults leave requests and answers unchanged.

use clap::{Args, ValueEnum};
use farview_config::{ByteSize, PairSpec, PathOrContent, PromDuration};

/// `--query-range.response-cache-config`
#[derive(Debug)]
pub(crate) struct RangeCache;

impl PairSpec for RangeCache {
    const NAME: &'static str = "query-range.response-cache-config";
    const ABOUT: &'static str = "YAML with the cache for range queries: IN-MEMORY, MEMCACHED or REDIS";
    const GROUP: &'static str = "Cache and frontend";
}

/// `--labels.response-cache-config`
#[derive(Debug)]
pub(crate) struct LabelsCache;

impl PairSpec for LabelsCache {
    const NAME: &'static str = "labels.response-cache-config";
    const ABOUT: &'static str = "YAML with the cache for labels and series: IN-MEMORY, MEMCACHED or REDIS";
    const GROUP: &'static str = "Cache and frontend";
}

/// `--cache-compression-type`
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Compression {
    None,
    Snappy,
}

/// The cache, and the other tasks of a query frontend.
#[derive(Debug, Args)]
#[command(next_help_heading = "Cache and frontend")]
pub(crate) struct FrontendFlags {
    /// Memory of the cache: three quarters for range queries, one quarter for labels and series. With 0, only
    /// caches that are configured in YAML are used.
    #[arg(long = "query.cache-size", default_value = "128MiB")]
    pub(crate) cache_size: ByteSize,
    /// Maximum time for an endpoint to report the fingerprints of its data. After it, the times of this endpoint are
    /// neither cached nor left to other endpoints.
    #[arg(long = "query.fingerprint-timeout", default_value = "1s")]
    pub(crate) fingerprint_timeout: PromDuration,
    #[command(flatten)]
    pub(crate) range_cache: PathOrContent<RangeCache>,
    #[command(flatten)]
    pub(crate) labels_cache: PathOrContent<LabelsCache>,
    /// Steps that read more recent samples than this are not cached.
    #[arg(long = "query-range.response-cache-max-freshness", default_value = "1m")]
    pub(crate) range_freshness: PromDuration,
    /// Labels and series of more recent times than this are not cached.
    #[arg(long = "labels.response-cache-max-freshness", default_value = "1m")]
    pub(crate) labels_freshness: PromDuration,
    /// Compression of the entries in memcached and Redis.
    #[arg(long = "cache-compression-type", value_enum, default_value = "none", id = "cache_compression")]
    pub(crate) compression: Compression,
    /// Round start and end of range queries down to a multiple of the step, so that more requests share cached parts.
    #[arg(long = "query-range.align-range-with-step")]
    pub(crate) align: bool,
    /// Maximum time between start and end of a range query. 0s means no limit.
    #[arg(long = "query-range.max-query-length", default_value = "0s")]
    pub(crate) max_length: PromDuration,
    /// Maximum number of retries of a range query that fails because an endpoint is unavailable.
    #[arg(long = "query-range.max-retries-per-request", default_value_t = 0)]
    pub(crate) range_retries: u32,
    /// Maximum number of retries of an instant query that fails because an endpoint is unavailable.
    #[arg(long = "query.max-retries-per-request", default_value_t = 0)]
    pub(crate) instant_retries: u32,
    /// Maximum number of retries of a request for labels or series that fails because an endpoint is unavailable.
    #[arg(long = "labels.max-retries-per-request", default_value_t = 0)]
    pub(crate) labels_retries: u32,
    /// Read downsampled data where finer data have expired, unless the request sets a resolution.
    #[arg(long = "query-range.request-downsampled", default_value_t = true)]
    pub(crate) request_downsampled: bool,
    /// If false, overrides --query.partial-response for queries.
    #[arg(long = "query-range.partial-response", default_value_t = true)]
    pub(crate) query_partial: bool,
    /// If false, overrides --query.partial-response for labels and series.
    #[arg(long = "labels.partial-response", default_value_t = true)]
    pub(crate) labels_partial: bool,
    /// Overrides --query.metadata.default-time-range.
    #[arg(long = "labels.default-time-range")]
    pub(crate) labels_range: Option<PromDuration>,
    /// Overrides --query.log-longer-than. A negative duration means 1ms.
    #[arg(long = "query-frontend.log-queries-longer-than", value_name = "DURATION", value_parser = log_threshold)]
    pub(crate) frontend_log: Option<PromDuration>,
    /// HTTP header with the user, for the log of slow queries and the list of running ones.
    #[arg(long = "query-frontend.slow-query-logs-user-header", value_name = "HEADER")]
    pub(crate) user_header: Option<String>,
    /// Overrides --query.tenant-header.
    #[arg(long = "query-frontend.tenant-header", value_name = "HEADER")]
    pub(crate) frontend_tenant_header: Option<String>,
    /// Overrides --query.default-tenant-id.
    #[arg(long = "query-frontend.default-tenant-id", value_name = "ID")]
    pub(crate) frontend_default_tenant: Option<String>,
    /// Not supported: use --query.tenant-header.
    #[arg(long = "query-frontend.tenant-certificate-field", hide = true)]
    pub(crate) frontend_certificate_field: Option<String>,
    /// HTTP header that identifies an organisation in the log of slow queries. Repeatable.
    #[arg(long = "query-frontend.org-id-header", value_name = "HEADER")]
    pub(crate) org_headers: Vec<String>,
    /// HTTP header that `farview query-frontend` passes on, besides those that the query service reads by default. Repeatable.
    #[arg(long = "query-frontend.forward-header", value_name = "HEADER")]
    pub(crate) forward_headers: Vec<String>,
    /// The same as --query.enable-x-functions.
    #[arg(long = "query-frontend.enable-x-functions")]
    pub(crate) frontend_x_functions: bool,
    /// URL of the query service to which `farview query-frontend` passes requests on. It has no effect on `farview query`.
    #[arg(long = "query-frontend.downstream-url", value_name = "URL")]
    pub(crate) downstream_url: Option<String>,
    #[command(flatten)]
    pub(crate) tripper: PathOrContent<Tripper>,
    #[command(flatten)]
    accepted: AcceptedFrontendFlags,
}

/// `--query-frontend.downstream-tripper-config`
#[derive(Debug)]
pub(crate) struct Tripper;

impl PairSpec for Tripper {
    const NAME: &'static str = "query-frontend.downstream-tripper-config";
    const ABOUT: &'static str = "YAML whose tls_config applies to --query-frontend.downstream-url";
    const GROUP: &'static str = "Cache and frontend";
}

/// Flags of Thanos' query frontend that have no effect in Farview.
#[derive(Debug, Args)]
struct AcceptedFrontendFlags {
    /// Accepted for compatibility with Thanos: responses are compressed if the client accepts it.
    #[arg(long = "query-frontend.compress-responses", hide = true)]
    compress_responses: bool,
    /// Accepted for compatibility with Thanos: the log of slow queries always has their cost.
    #[arg(long = "query-frontend.force-query-stats", hide = true)]
    force_query_stats: bool,
    /// Accepted for compatibility with Thanos: the engine divides the series among its workers.
    #[arg(long = "query-frontend.vertical-shards", hide = true)]
    vertical_shards: Option<u32>,
    /// Accepted for compatibility with Thanos: a cached part has 64 steps.
    #[arg(long = "query-range.split-interval", hide = true)]
    split_interval: Option<PromDuration>,
    /// Accepted for compatibility with Thanos: a cached part has 64 steps.
    #[arg(long = "query-range.min-split-interval", hide = true)]
    min_split_interval: Option<PromDuration>,
    /// Accepted for compatibility with Thanos: a cached part has 64 steps.
    #[arg(long = "query-range.max-split-interval", hide = true)]
    max_split_interval: Option<PromDuration>,
    /// Accepted for compatibility with Thanos: a cached part has 64 steps.
    #[arg(long = "query-range.horizontal-shards", hide = true)]
    horizontal_shards: Option<u32>,
    /// Accepted for compatibility with Thanos: a request has at most three evaluations.
    #[arg(long = "query-range.max-query-parallelism", hide = true)]
    range_parallelism: Option<u32>,
    /// Accepted for compatibility with Thanos: a request has at most three pieces.
    #[arg(long = "labels.split-interval", hide = true)]
    labels_split_interval: Option<PromDuration>,
    /// Accepted for compatibility with Thanos: a request has at most three pieces.
    #[arg(long = "labels.max-query-parallelism", hide = true)]
    labels_parallelism: Option<u32>,
}

fn log_threshold(text: &str) -> Result<PromDuration, <PromDuration as std::str::FromStr>::Err> {
    text.strip_prefix('-')
        .map_or_else(|| text.parse(), |rest| rest.parse::<PromDuration>().map(|_| PromDuration::from_millis(1)))
}
