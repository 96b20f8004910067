//! The flags of `farview query`: those of Thanos with the same names, and some that only Farview has.

pub(crate) mod frontend;

use clap::{Args, ValueEnum};
use farview_bootstrap::{GrpcClientFlags, ServiceFlags};
use farview_config::{ByteSize, Error, Flags, PairSpec, PathOrContent, PromDuration};
use frontend::FrontendFlags;
use std::path::PathBuf;

/// The configuration of a query service.
#[derive(Debug, Args)]
pub struct Config {
    #[command(flatten)]
    pub(crate) service: ServiceFlags,
    #[command(flatten)]
    pub(crate) client: GrpcClientFlags,
    #[command(flatten)]
    pub(crate) endpoint: EndpointFlags,
    #[command(flatten)]
    pub(crate) query: QueryFlags,
    #[command(flatten)]
    pub(crate) limits: LimitFlags,
    #[command(flatten)]
    pub(crate) web: WebFlags,
    #[command(flatten)]
    pub(crate) frontend: FrontendFlags,
    #[command(flatten)]
    accepted: AcceptedFlags,
}

impl Config {
    /// Applies the flags of Thanos' query frontend that override those of the query service.
    pub(crate) fn with_frontend_overrides(mut self) -> Self {
        let Self { frontend, query, web, .. } = &mut self;
        query.metadata_range = frontend.labels_range.unwrap_or(query.metadata_range);
        query.log_longer_than = frontend.frontend_log.unwrap_or(query.log_longer_than);
        web.enforce_tenancy |= web.access_file.is_some();
        query.x_functions |= frontend.frontend_x_functions;
        web.tenant_header = frontend.frontend_tenant_header.clone().unwrap_or(web.tenant_header.clone());
        web.default_tenant = frontend.frontend_default_tenant.take().unwrap_or(web.default_tenant.clone());
        web.tenant_certificate_field =
            frontend.frontend_certificate_field.take().or(web.tenant_certificate_field.take());
        self
    }
}

impl AsRef<ServiceFlags> for Config {
    fn as_ref(&self) -> &ServiceFlags {
        &self.service
    }
}

impl Flags for Config {
    const COMMON: &'static [&'static str] = &[
        "endpoint",
        "query.replica-label",
        "query.auto-downsampling",
        "query.partial-response",
        "query.timeout",
        "query.max-concurrent",
        "query.cache-size",
        "web.external-prefix",
        "farview.access-file",
        "http.config",
        "grpc-address",
        "http-address",
        "log.level",
    ];
    const SERVICE: &'static str = "query";
    const ABOUT: &'static str = "Evaluates PromQL over many endpoints and serves Prometheus' HTTP API.";
    const REMOVED: &'static [(&'static str, &'static str)] = &[
        ("store", "use --endpoint"),
        ("rule", "use --endpoint"),
        ("metadata", "use --endpoint"),
        ("exemplar", "use --endpoint"),
        ("target", "use --endpoint"),
        ("store-strict", "use --endpoint-strict"),
    ];

    fn validate(&self) -> Result<(), Error> {
        Ok(())
    }
}

/// `--endpoint.sd-config`
#[derive(Debug)]
pub(crate) struct EndpointConfig;

impl PairSpec for EndpointConfig {
    const NAME: &'static str = "endpoint.sd-config";
    const ABOUT: &'static str = "YAML with a list of endpoints and their client settings, reloaded when it changes";
    const GROUP: &'static str = "Endpoints";
}

/// `--selector.relabel-config`
#[derive(Debug)]
pub(crate) struct SelectorConfig;

impl PairSpec for SelectorConfig {
    const NAME: &'static str = "selector.relabel-config";
    const ABOUT: &'static str = "YAML with relabelling rules that select the external label sets to query";
    const GROUP: &'static str = "Endpoints";
    const VERBATIM: bool = true;
}

/// The endpoints to query.
#[derive(Debug, Args)]
#[command(next_help_heading = "Endpoints")]
pub(crate) struct EndpointFlags {
    /// Address of a gRPC endpoint: host:port, or a DNS name with the prefix dns+, dnssrv+ or dnssrvnoa+. Repeatable.
    #[arg(long = "endpoint", value_name = "ADDRESS")]
    pub(crate) endpoints: Vec<String>,
    /// Like --endpoint, but expected even with --farview.expect-for=0s. DNS prefixes are not allowed. Repeatable.
    #[arg(long = "endpoint-strict", value_name = "ADDRESS")]
    pub(crate) strict: Vec<String>,
    /// DNS name whose addresses are replicas with the same data. Repeatable.
    #[arg(long = "endpoint-group", value_name = "ADDRESS")]
    pub(crate) groups: Vec<String>,
    /// Like --endpoint-group, but expected even with --farview.expect-for=0s. Repeatable.
    #[arg(long = "endpoint-group-strict", value_name = "ADDRESS")]
    pub(crate) strict_groups: Vec<String>,
    #[command(flatten)]
    pub(crate) file: PathOrContent<EndpointConfig>,
    /// Interval for rereading the endpoint file, in addition to rereading it when it changes.
    #[arg(long = "endpoint.sd-config-reload-interval", default_value = "5m")]
    pub(crate) reload_interval: PromDuration,
    /// Path or pattern of files in Prometheus' file_sd format with endpoint addresses. Repeatable.
    #[arg(long = "store.sd-files", value_name = "PATH")]
    pub(crate) sd_files: Vec<String>,
    /// Interval for rereading the files of --store.sd-files.
    #[arg(long = "store.sd-interval", default_value = "5m")]
    pub(crate) sd_interval: PromDuration,
    /// Interval between DNS lookups of the same name, with a jitter of 20%.
    #[arg(long = "store.sd-dns-interval", default_value = "10s")]
    pub(crate) dns_interval: PromDuration,
    /// Accepted for compatibility with Thanos: the timelines of the endpoints show where their data overlap.
    #[arg(long = "query.distributed-with-overlapping-interval", hide = true)]
    distributed_with_overlap: bool,
    /// Accepted for compatibility with Thanos: there is only one resolver.
    #[arg(long = "store.sd-dns-resolver", default_value = "miekgdns", hide = true)]
    dns_resolver: String,
    /// DNS server to use instead of those of the system, host:port. Repeatable.
    #[arg(long = "farview.dns-server", value_name = "ADDRESS")]
    pub(crate) dns_servers: Vec<std::net::SocketAddr>,
    /// Timeout of the Info request that asks an endpoint for its type, labels and time range. An endpoint that fails
    /// several times in a row is not queried until it answers again.
    #[arg(long = "endpoint.info-timeout", default_value = "5s")]
    pub(crate) info_timeout: PromDuration,
    /// Interval between Info requests to an endpoint, with a jitter of 20%.
    #[arg(long = "farview.probe-interval", default_value = "5s")]
    pub(crate) probe_interval: PromDuration,
    /// Time for which data are still expected after their endpoint was removed from the configuration, or has stopped
    /// announcing them. Configured endpoints are expected without a time limit. 0s forgets unavailable endpoints
    /// immediately, as Thanos does, unless they are strict.
    #[arg(long = "farview.expect-for", default_value = "15m")]
    pub(crate) expect_for: PromDuration,
    /// At least the --tsdb.out-of-order.time-window of the receivers of Thanos. They do not announce samples from before
    /// the first one of a tenant. Queries for that much earlier are sent to them too, and are not cached.
    #[arg(long = "farview.thanos-out-of-order-window", default_value = "1d")]
    pub(crate) out_of_order_window: PromDuration,
    /// gRPC address or DNS name of the query services with the same endpoints as this one. They tell each other which
    /// data are expected, and which endpoints are gone for good. Repeatable.
    #[arg(long = "farview.query-service", value_name = "ADDRESS")]
    pub(crate) query_services: Vec<String>,
    /// Time after which requests stop waiting for an endpoint that sends nothing and does not answer a health check.
    /// 0s disables this limit.
    #[arg(long = "farview.silence-timeout", default_value = "3s")]
    pub(crate) silence_timeout: PromDuration,
    /// Accepted for compatibility with Thanos: use --farview.expect-for.
    #[arg(long = "store.unhealthy-timeout", default_value = "5m", hide = true)]
    unhealthy_timeout: PromDuration,
    /// Label that this query service announces for all its series on its StoreAPI, name="value". Repeatable.
    #[arg(long = "selector-label", value_name = "NAME=\"VALUE\"")]
    pub(crate) selector_labels: Vec<String>,
    #[command(flatten)]
    pub(crate) selector: PathOrContent<SelectorConfig>,
}

/// Evaluation of queries.
#[derive(Debug, Args)]
#[command(next_help_heading = "Queries")]
pub(crate) struct QueryFlags {
    /// Label that distinguishes replicas. It is removed when replicas are deduplicated. Repeatable, or a
    /// comma-separated list.
    #[arg(long = "query.replica-label", value_delimiter = ',', value_name = "LABEL")]
    pub(crate) replica_labels: Vec<String>,
    /// Algorithm for deduplicating replicas.
    #[arg(long = "deduplication.func", value_enum, default_value = "fill")]
    pub(crate) dedup: Dedup,
    /// Maximum query duration.
    #[arg(long = "query.timeout", default_value = "2m")]
    pub(crate) timeout: PromDuration,
    /// Maximum number of queries that are evaluated at the same time. Further queries wait in a queue.
    #[arg(long = "query.max-concurrent", default_value_t = 20)]
    pub(crate) max_concurrent: usize,
    /// Folder for the file queries.active, which lists running queries. Queries that were interrupted by a crash are
    /// logged at the next start.
    #[arg(long = "query.active-query-path", value_name = "DIR")]
    pub(crate) active_query_path: Option<PathBuf>,
    /// Maximum number of metric names whose use is recorded, so that the web UI can mark unused metrics. Each is a series
    /// of farview_query_metric_used. 0 disables the record.
    #[arg(long = "query.max-used-metrics", default_value_t = 10_000)]
    pub(crate) max_used_metrics: usize,
    /// Log queries that take longer than this, with their origin and cost. 0s disables the log.
    #[arg(long = "query.log-longer-than", default_value = "10s")]
    pub(crate) log_longer_than: PromDuration,
    /// Accepted for compatibility with Thanos: all selectors of a query are fetched at the same time, within its memory
    /// limit.
    #[arg(long = "query.max-concurrent-select", default_value_t = 4)]
    max_concurrent_select: usize,
    /// Accepted for compatibility with Thanos: both values select Farview's engine.
    #[arg(long = "query.promql-engine", value_enum, default_value = "prometheus")]
    promql_engine: PromqlEngine,
    /// With `distributed`, endpoints also evaluate small queries, --query.leaves cannot turn that off, and --query.partition-label
    /// applies.
    #[arg(long = "query.mode", value_enum, default_value = "local")]
    pub(crate) mode: Mode,
    /// External label whose different values prove that query services hold different data, for --query.mode=distributed.
    /// By default, any external label does. Repeatable, or a comma-separated list.
    #[arg(long = "query.partition-label", value_delimiter = ',', value_name = "LABEL")]
    pub(crate) partition_labels: Vec<String>,
    /// Let one Prometheus of a pair evaluate large aggregations for the targets of which it has all scrapes.
    #[arg(long = "query.pairs", default_value_t = true)]
    pub(crate) pairs: bool,
    /// Let endpoints evaluate aggregations over their own series where the answer is the same.
    #[arg(long = "query.leaves", default_value_t = true)]
    pub(crate) leaves: bool,
    /// Queries that read fewer chunks are evaluated from their series in one run, because dividing their steps costs more than it saves.
    /// A chunk has about 120 samples. 0 treats all queries as large.
    #[arg(long = "query.small-query-chunks", default_value_t = 500)]
    pub(crate) small_query_chunks: u64,
    /// Maximum age of the sample that an instant selector returns. 5m if not set.
    #[arg(long = "query.lookback-delta")]
    pub(crate) lookback_delta: Option<PromDuration>,
    /// Increase the lookback delta for downsampled data.
    #[arg(long = "query.dynamic-lookback-delta", default_value_t = true, hide = true)]
    pub(crate) dynamic_lookback: bool,
    /// Choose the resolution for requests without max_source_resolution: for each selector the coarsest that gives the answer of raw data.
    #[arg(long = "query.auto-downsampling")]
    pub(crate) auto_downsampling: bool,
    /// Return partial answers with warnings if endpoints are unavailable, instead of an error.
    #[arg(long = "query.partial-response", default_value_t = true)]
    pub(crate) partial_response: bool,
    #[command(flatten)]
    pub(crate) partial_lists: PartialLists,
    /// Default time range of label and series requests. 0s selects all data.
    #[arg(long = "query.metadata.default-time-range", default_value = "0s")]
    pub(crate) metadata_range: PromDuration,
    /// Default step of subqueries.
    #[arg(long = "query.default-evaluation-interval", default_value = "1m")]
    pub(crate) default_interval: PromDuration,
    /// Minimum step of range queries without the parameter step.
    #[arg(long = "query.default-step", default_value = "1s")]
    pub(crate) default_step: PromDuration,
    /// Default max_source_resolution of instant queries.
    #[arg(long = "query.instant.default.max_source_resolution", default_value = "0s", hide = true)]
    pub(crate) instant_resolution: PromDuration,
    /// PromQL feature to enable, with the name that Prometheus uses. Repeatable, or a comma-separated list.
    #[arg(long = "enable-feature", value_delimiter = ',')]
    pub(crate) features: Vec<String>,
    /// Enable the functions xrate, xincrease and xdelta.
    #[arg(long = "query.enable-x-functions")]
    pub(crate) x_functions: bool,
    /// Number of threads for decoding and evaluation. 0 uses one thread per core.
    #[arg(long = "query.workers", default_value_t = 0)]
    pub(crate) workers: usize,
}

/// Resource limits of queries.
#[derive(Debug, Args)]
#[command(next_help_heading = "Limits")]
pub(crate) struct LimitFlags {
    /// Maximum number of queries in the queue. Further queries are rejected with 503.
    #[arg(long = "query.max-queued", default_value_t = 1_000)]
    pub(crate) max_queued: usize,
    /// Maximum time in the queue while no other query starts or finishes.
    #[arg(long = "query.max-queue-time", default_value = "10s")]
    pub(crate) max_queue_time: PromDuration,
    /// Maximum size of a query's text outside of quotes, in bytes. The whole text may be 16 times as long.
    #[arg(long = "query.max-text-bytes", default_value_t = 64 << 10)]
    pub(crate) max_text_bytes: usize,
    /// Maximum nesting depth of a query.
    #[arg(long = "query.max-depth", default_value_t = 128)]
    pub(crate) max_depth: usize,
    /// Maximum number of terms in a chain of binary operators.
    #[arg(long = "query.max-terms", default_value_t = 2_000)]
    pub(crate) max_terms: usize,
    /// Maximum number of samples that a query holds in memory at the same time.
    #[arg(long = "query.max-samples", default_value_t = 50_000_000)]
    pub(crate) max_samples: usize,
    /// Maximum number of series per selector. 0 means no limit.
    #[arg(long = "query.max-series", default_value_t = 0)]
    pub(crate) max_series: u64,
    /// Maximum memory of a query.
    #[arg(long = "query.max-query-bytes", default_value = "1GiB")]
    pub(crate) max_query_bytes: ByteSize,
    /// Maximum memory of all queries together.
    #[arg(long = "query.max-total-bytes", default_value = "4GiB")]
    pub(crate) max_total_bytes: ByteSize,
    /// Maximum size of a gRPC message from an endpoint.
    #[arg(long = "query.max-message-bytes", default_value = "64MiB")]
    pub(crate) max_message_bytes: ByteSize,
    /// Maximum time until an endpoint sends the first frame of its answer.
    #[arg(long = "query.first-frame-timeout", default_value = "30s")]
    pub(crate) first_frame: PromDuration,
    /// Maximum time between two frames of an endpoint's answer. 0ms means 30s.
    #[arg(long = "store.response-timeout", default_value = "0ms")]
    pub(crate) response_timeout: PromDuration,
    /// Maximum number of series in an answer of this service's StoreAPI. 0 means no limit.
    #[arg(long = "store.limits.request-series", default_value_t = 0)]
    pub(crate) request_series: u64,
    /// Maximum number of samples in an answer of this service's StoreAPI. 0 means no limit.
    #[arg(long = "store.limits.request-samples", default_value_t = 0)]
    pub(crate) request_samples: u64,
}

/// The HTTP API, the web UI and tenancy.
#[derive(Debug, Args)]
#[command(next_help_heading = "Web")]
pub(crate) struct WebFlags {
    /// Path prefix of the HTTP API and the web UI.
    #[arg(long = "web.route-prefix", default_value = "")]
    pub(crate) route_prefix: String,
    /// Path prefix under which a reverse proxy exposes the HTTP API and the web UI. Without --web.route-prefix they are
    /// also served under this prefix.
    #[arg(long = "web.external-prefix", default_value = "")]
    pub(crate) external_prefix: String,
    /// Accepted for compatibility with Thanos: all links of the UI are relative, so that a proxy may remove any prefix.
    #[arg(long = "web.prefix-header", default_value = "")]
    prefix_header: String,
    /// URL at which browsers reach the Blocks page of a compactor. The web UI links to it.
    #[arg(long = "web.blocks-url", value_name = "URL", default_value = "", value_parser = link)]
    blocks_url: String,
    /// Disable CORS headers.
    #[arg(long = "web.disable-cors")]
    pub(crate) disable_cors: bool,
    /// Accepted for compatibility with Thanos: alerts link to the pages of this service.
    #[arg(long = "alert.query-url", default_value = "")]
    alert_query_url: String,
    /// HTTP header with the tenant ID.
    #[arg(long = "query.tenant-header", default_value = "THANOS-TENANT")]
    pub(crate) tenant_header: String,
    /// Tenant ID of requests without the tenant header.
    #[arg(long = "query.default-tenant-id", default_value = "default-tenant")]
    pub(crate) default_tenant: String,
    /// Field of the client certificate with the tenant ID. Not supported: use --query.tenant-header.
    #[arg(long = "query.tenant-certificate-field")]
    pub(crate) tenant_certificate_field: Option<String>,
    /// Restrict each tenant to its own series.
    #[arg(long = "query.enforce-tenancy")]
    pub(crate) enforce_tenancy: bool,
    /// File with users, their passwords or tokens, and the tenants that each may write and query. It enables --query.enforce-tenancy.
    /// Reloaded when it changes.
    #[arg(long = "farview.access-file", value_name = "FILE")]
    pub(crate) access_file: Option<std::path::PathBuf>,
    /// Label of a series with its tenant ID.
    #[arg(long = "query.tenant-label-name", default_value = "tenant_id")]
    pub(crate) tenant_label: String,
}

/// Flags of Thanos that have no effect in Farview. They are accepted so that existing manifests work.
#[derive(Debug, Args)]
#[command(next_help_heading = "Accepted")]
struct AcceptedFlags {
    /// Accepted for compatibility with Thanos: there is no other engine to fall back to.
    #[arg(long = "query.disable-fallback", hide = true)]
    disable_fallback: bool,
    /// Accepted for compatibility with Thanos: the number of buffered frames is fixed.
    #[arg(long = "grpc.proxy-strategy", default_value = "eager", hide = true)]
    proxy_strategy: String,
    /// Accepted for compatibility with Thanos: the number of buffered frames is fixed.
    #[arg(long = "query.lazy-retrieval-max-buffered-responses", default_value_t = 20, hide = true)]
    lazy_buffered: usize,
    /// Accepted for compatibility with Thanos: connections are always counted by external labels and component.
    #[arg(long = "query.conn-metric.label", hide = true)]
    conn_metric_labels: Vec<String>,
    /// Accepted for compatibility with Thanos: the histogram buckets are fixed.
    #[arg(long = "query.telemetry.request-duration-seconds-quantiles", hide = true)]
    telemetry_duration: Vec<f64>,
    /// Accepted for compatibility with Thanos: the histogram buckets are fixed.
    #[arg(long = "query.telemetry.request-samples-quantiles", hide = true)]
    telemetry_samples: Vec<f64>,
    /// Accepted for compatibility with Thanos: the histogram buckets are fixed.
    #[arg(long = "query.telemetry.request-series-seconds-quantiles", hide = true)]
    telemetry_series: Vec<f64>,
    /// Accepted for compatibility with Thanos: regular expressions are compiled once per query.
    #[arg(long = "matcher-cache-size", default_value_t = 0, hide = true)]
    matcher_cache_size: usize,
}

/// `--deduplication.func`
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Dedup {
    /// Use the first replica and fill its gaps from the others.
    Fill,
    /// Use the penalty algorithm of Thanos: switch to another replica when the current one has a gap.
    Penalty,
    /// Merge the samples of all replicas.
    Chain,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum PromqlEngine {
    Prometheus,
    Thanos,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    /// Evaluate everything in this service.
    Local,
    /// Evaluate aggregations in the query services below this one.
    Distributed,
}

/// Accepts the target of a link in the web UI. A browser would take `host:port` for a scheme and a path.
fn link(text: &str) -> Result<String, &'static str> {
    let is_valid = text.is_empty() || ["http://", "https://", "/"].iter().any(|start| text.starts_with(start));
    is_valid.then(|| text.to_owned()).ok_or("it must begin with http://, https:// or /")
}

/// The APIs besides queries and labels that may return partial answers.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct PartialLists {
    /// If false, overrides --query.partial-response for rules and alerts.
    #[arg(long = "rule.partial-response", default_value_t = true)]
    pub(crate) rules: bool,
    /// If false, overrides --query.partial-response for targets and Alertmanagers.
    #[arg(long = "target.partial-response", default_value_t = true)]
    pub(crate) targets: bool,
    /// If false, overrides --query.partial-response for metadata.
    #[arg(long = "metric-metadata.partial-response", default_value_t = true)]
    pub(crate) metadata: bool,
    /// If false, overrides --query.partial-response for exemplars.
    #[arg(long = "exemplar.partial-response", default_value_t = true)]
    pub(crate) exemplars: bool,
    /// If false, overrides --query.partial-response for TSDB statistics.
    #[arg(long = "status.partial-response", default_value_t = true)]
    pub(crate) statistics: bool,
}
