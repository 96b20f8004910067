//! The flags of `farview rule`: those of Thanos under the same names, and some that only Farview has.

use clap::Args;
use farview_bootstrap::{GrpcClientFlags, ServiceFlags};
use farview_config::{ByteSize, Error, Flags, PairSpec, PathOrContent, PromDuration};
use farview_discovery::Target;
use farview_model::Labels;
use farview_model::labels::parse_pair;
use farview_objstore::BucketFlag;
use farview_rules::Strategy;
use std::num::NonZeroUsize;
use std::path::PathBuf;

/// The configuration of a ruler.
#[derive(Debug, Args)]
pub struct Config {
    #[command(flatten)]
    pub(crate) service: ServiceFlags,
    #[command(flatten)]
    pub(crate) rules: RuleFlags,
    #[command(flatten)]
    pub(crate) query: QueryFlags,
    #[command(flatten)]
    pub(crate) alerts: AlertFlags,
    #[command(flatten)]
    pub(crate) results: ResultFlags,
    #[command(flatten)]
    pub(crate) members: MemberFlags,
    #[command(flatten)]
    pub(crate) grpc_client: GrpcClientFlags,
    #[command(flatten)]
    pub(crate) web: WebFlags,
    #[command(flatten)]
    _accepted: AcceptedFlags,
}

impl AsRef<ServiceFlags> for Config {
    fn as_ref(&self) -> &ServiceFlags {
        &self.service
    }
}

impl Flags for Config {
    const COMMON: &'static [&'static str] = &[
        "rule-file",
        "query",
        "alertmanagers.url",
        "label",
        "objstore.config-file",
        "data-dir",
        "eval-interval",
        "alert.query-url",
        "farview.rule-service",
        "grpc-address",
        "http-address",
        "log.level",
    ];
    const SERVICE: &'static str = "rule";
    const ABOUT: &'static str =
        "Evaluates recording and alerting rules over the global view, stores their results, and sends alerts.";

    fn validate(&self) -> Result<(), Error> {
        let Self { rules, query, alerts, results, members, .. } = self;
        let name = &results.journal;
        let problem = if let Some(problem) = query.problem() {
            problem
        } else if !alerts.urls.is_empty() && alerts.alertmanagers.is_set() {
            "--alertmanagers.config cannot be combined with --alertmanagers.url"
        } else if rules.interval.is_zero() {
            "--eval-interval must be longer than 0"
        } else if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            "--farview.rule-journal: use only letters, digits, '-' and '_'"
        } else if !members.services.is_empty() && !results.objstore.is_set() && !results.remote_write.is_set() {
            "--farview.rule-service needs --objstore.config-file or --remote-write.config-file, because the members share their results"
        } else {
            return Ok(());
        };
        Err(Error::Usage(problem.to_owned()))
    }
}

impl Config {
    /// Returns the external labels of series and alerts. Members that divide the groups must have the same ones.
    pub(crate) fn external_labels(&self) -> Labels {
        let differs = |name: &String| !self.members.services.is_empty() && self.members.member_labels.contains(name);
        Labels::from_pairs(self.results.labels.iter().filter(|(name, _)| !differs(name)).cloned())
    }

    /// Returns the names of the external labels in which replicas differ. Alertmanager joins their alerts only if these are dropped.
    pub(crate) fn replica_labels(&self) -> Vec<String> {
        let external = self.external_labels();
        self.alerts.dropped_labels.iter().filter(|name| external.get(name).is_some()).cloned().collect()
    }
}

/// Parses the value of a flag for a label.
pub(crate) fn label(text: &str) -> Result<(String, String), &'static str> {
    parse_pair(text).ok_or("expected name=\"value\"")
}

/// Flags for the rules and their evaluation.
#[derive(Debug, Args)]
#[command(next_help_heading = "Rules")]
pub(crate) struct RuleFlags {
    /// Rule files, as a path or a glob pattern. Repeatable. They are reloaded when they change.
    #[arg(long = "rule-file", value_name = "PATTERN", default_values = ["rules/"])]
    pub(crate) files: Vec<String>,
    /// Interval of groups that do not set one.
    #[arg(long = "eval-interval", default_value = "1m")]
    pub(crate) interval: PromDuration,
    /// Time by which queries are moved into the past, for groups that do not set query_offset.
    #[arg(long = "rule-query-offset", default_value = "0s")]
    pub(crate) query_offset: PromDuration,
    /// Maximum number of independent rules of a group that are evaluated at a time.
    #[arg(long = "rule-concurrent-evaluation", default_value_t = 1)]
    pub(crate) concurrency: usize,
    /// Maximum age of the state from which alerts are restored.
    #[arg(long = "for-outage-tolerance", default_value = "1h")]
    pub(crate) outage_tolerance: PromDuration,
    /// Minimum time for which a restored alert stays pending, if the missed evaluations cannot be made up.
    #[arg(long = "for-grace-period", default_value = "10m")]
    pub(crate) grace_period: PromDuration,
    /// Label of ALERTS_FOR_STATE that is ignored when alerts are restored, such as one that a receiver adds. Repeatable.
    #[arg(long = "restore-ignored-label", value_name = "LABEL")]
    pub(crate) ignored_labels: Vec<String>,
    /// Maximum age of a missed evaluation that is made up. With 0, none are made up.
    #[arg(long = "farview.rule-catch-up", default_value = "36h")]
    pub(crate) catch_up: PromDuration,
    /// Behaviour of groups without partial_response_strategy while data are missing: auto uses the results that cannot depend on them, abort none, and warn all.
    #[arg(long = "farview.rule-partial-response", value_name = "STRATEGY", default_value = "auto")]
    pub(crate) strategy: Strategy,
    /// Combine the queries of rules with similar selectors, and keep the older part of ranges of a day or more.
    #[arg(long = "farview.rule-sharing", default_value_t = true)]
    pub(crate) sharing: bool,
    /// PromQL feature to enable, such as promql-experimental-functions. Repeatable, or a comma-separated list.
    #[arg(long = "enable-feature", value_delimiter = ',', value_name = "FEATURE")]
    pub(crate) features: Vec<String>,
    /// Allow the functions xrate, xincrease and xdelta.
    #[arg(long = "query.enable-x-functions")]
    pub(crate) x_functions: bool,
}

/// Flags for the query services.
#[derive(Debug, Args)]
#[command(next_help_heading = "Queries of rules")]
pub(crate) struct QueryFlags {
    /// HTTP address or URL of a query service. Repeatable. The prefixes dns+, dnssrv+ and dnssrvnoa+ look it up in DNS.
    #[arg(long = "query", value_name = "ADDRESS")]
    pub(crate) addresses: Vec<String>,
    /// File with HTTP addresses of query services, in the format of Prometheus' file_sd. Repeatable, and may contain a '*'.
    #[arg(long = "query.sd-files", value_name = "PATTERN")]
    pub(crate) sd_files: Vec<String>,
    /// Interval at which --query.sd-files are read even if no change was noticed.
    #[arg(long = "query.sd-interval", default_value = "5m")]
    pub(crate) sd_interval: PromDuration,
    /// Maximum interval between DNS lookups of query services.
    #[arg(long = "query.sd-dns-interval", default_value = "30s")]
    pub(crate) dns_interval: PromDuration,
    /// HTTP method of queries.
    #[arg(long = "query.http-method", value_name = "METHOD", default_value = "POST", value_parser = ["POST", "GET"])]
    pub(crate) method: String,
    /// gRPC address of a query service. Repeatable. It is used if no HTTP address answers, and for results with native histograms.
    #[arg(long = "grpc-query-endpoint", value_name = "ADDRESS")]
    pub(crate) grpc: Vec<Target>,
    /// Send only parameters that Prometheus knows.
    #[arg(long = "query.only-prometheus-params")]
    pub(crate) only_prometheus_params: bool,
    /// Maximum number of queries that this ruler sends at a time.
    #[arg(long = "farview.rule-max-queries", default_value = "16")]
    pub(crate) max_queries: NonZeroUsize,
    /// Maximum duration of a query of a rule.
    #[arg(long = "farview.rule-query-timeout", default_value = "2m")]
    pub(crate) timeout: PromDuration,
    /// Maximum size of the answer to a query of a rule.
    #[arg(long = "farview.rule-max-answer", default_value = "256MiB")]
    pub(crate) max_answer: ByteSize,
    /// Path prefix of the query service in the same process, which is used if no other one is configured. 'farview all' sets it.
    #[arg(long = "farview.query-in-process", value_name = "PATH", hide = true)]
    pub(crate) in_process: Option<String>,
    #[command(flatten)]
    pub(crate) config: PathOrContent<QueryConfigFlag>,
}

impl QueryFlags {
    /// Describes a contradiction between the flags.
    pub(crate) fn problem(&self) -> Option<&'static str> {
        match (!(self.addresses.is_empty() && self.sd_files.is_empty() && self.grpc.is_empty()), self.config.is_set()) {
            (false, false) if self.in_process.is_none() => Some(
                "no query service is configured; set --query, --query.sd-files, --grpc-query-endpoint or --query.config-file",
            ),
            (true, true) => {
                Some("--query.config cannot be combined with --query, --query.sd-files or --grpc-query-endpoint")
            }
            _ => None,
        }
    }
}

/// Flags for the alerts and their receivers.
#[derive(Debug, Args)]
#[command(next_help_heading = "Alerts")]
pub(crate) struct AlertFlags {
    /// URL of an Alertmanager. Repeatable. The prefixes dns+, dnssrv+ and dnssrvnoa+ look its host up in DNS. All of them get all alerts.
    #[arg(long = "alertmanagers.url", value_name = "URL")]
    pub(crate) urls: Vec<String>,
    /// Maximum duration of a request to an Alertmanager.
    #[arg(long = "alertmanagers.send-timeout", default_value = "10s")]
    pub(crate) send_timeout: PromDuration,
    /// Maximum interval between DNS lookups of Alertmanagers.
    #[arg(long = "alertmanagers.sd-dns-interval", default_value = "30s")]
    pub(crate) lookup_interval: PromDuration,
    /// Minimum time before a firing alert is sent again.
    #[arg(long = "resend-delay", default_value = "1m")]
    pub(crate) resend_delay: PromDuration,
    /// External URL of a query service, for the links in alerts. Default: the first query service.
    #[arg(long = "alert.query-url", value_name = "URL", default_value = "")]
    pub(crate) query_url: String,
    /// Template for the path of the link in an alert. {{.Expr}} is the expression of its rule.
    #[arg(long = "alert.query-template", value_name = "TEMPLATE", default_value = "/graph?g0.expr={{.Expr}}&g0.tab=1")]
    pub(crate) query_template: String,
    /// Label that is removed from alerts, such as a replica label. Repeatable.
    #[arg(long = "alert.label-drop", value_name = "LABEL")]
    pub(crate) dropped_labels: Vec<String>,
    /// Time for which rules must lack the data of a source before the alert FarviewRuleDataMissing is sent. With 0, it is never sent.
    #[arg(long = "farview.missing-data-for", default_value = "2m")]
    pub(crate) missing_for: PromDuration,
    /// Label of the alert FarviewRuleDataMissing, such as severity="critical". Repeatable.
    #[arg(long = "farview.missing-data-label", value_name = "NAME=\"VALUE\"", value_parser = label)]
    pub(crate) missing_labels: Vec<(String, String)>,
    /// Maximum number of alerts that wait for an Alertmanager. Beyond it, the oldest are dropped.
    #[arg(long = "farview.alert-queue", default_value = "50000")]
    pub(crate) queue: NonZeroUsize,
    #[command(flatten)]
    pub(crate) alertmanagers: PathOrContent<AlertmanagersFlag>,
    #[command(flatten)]
    pub(crate) relabel: PathOrContent<AlertRelabelFlag>,
}

/// Flags for storing the results.
#[derive(Debug, Args)]
#[command(next_help_heading = "Results of rules")]
pub(crate) struct ResultFlags {
    /// External label of all series and alerts. Repeatable.
    #[arg(long = "label", value_name = "NAME=\"VALUE\"", value_parser = label)]
    labels: Vec<(String, String)>,
    /// Folder in which blocks are built before their upload. Without an object store, its subfolder "bucket" has the journal and the blocks.
    #[arg(long = "data-dir", default_value = "data/")]
    pub(crate) data_dir: PathBuf,
    /// Name of the journal of the results. Rulers with the same bucket and name are members of one journal.
    #[arg(long = "farview.rule-journal", value_name = "NAME", default_value = "rule")]
    pub(crate) journal: String,
    /// Maximum memory for results that wait for the bucket or a remote write endpoint. Beyond it, the oldest are dropped.
    #[arg(long = "farview.rule-buffer", default_value = "256MiB")]
    pub(crate) buffer: ByteSize,
    /// Hash function for the files of a block, whose results are stored in meta.json.
    #[arg(long = "hash-func", value_name = "FUNCTION", default_value = "", value_parser = ["", "SHA256"])]
    pub(crate) hash_func: String,
    /// Maximum number of series in a response; 0 for no limit.
    #[arg(long = "store.limits.request-series", default_value_t = 0)]
    pub(crate) request_series: u64,
    /// Maximum number of samples in a response, estimated as 120 per chunk; 0 for no limit.
    #[arg(long = "store.limits.request-samples", default_value_t = 0)]
    pub(crate) request_samples: u64,
    #[command(flatten)]
    pub(crate) remote_write: PathOrContent<RemoteWriteFlag>,
    #[command(flatten)]
    pub(crate) objstore: PathOrContent<BucketFlag>,
}

/// Flags for dividing the groups among several members.
#[derive(Debug, Args)]
#[command(next_help_heading = "Members")]
pub(crate) struct MemberFlags {
    /// Headless service of all members with their gRPC port. Repeatable. Without it, each ruler evaluates all groups.
    #[arg(long = "farview.rule-service", value_name = "dns+NAME:PORT")]
    pub(crate) services: Vec<Target>,
    /// Unique name of this member. Default: host name and gRPC port.
    #[arg(long = "farview.rule-name")]
    pub(crate) name: Option<String>,
    /// Time to wait for a member that has disappeared before the others load its series. They take over its groups without waiting.
    #[arg(long = "farview.rule-hold", default_value = "30s")]
    pub(crate) hold: PromDuration,
    /// Names in --label whose values differ between the members. With --farview.rule-service, they are left out of series and alerts.
    #[arg(long = "farview.member-labels", value_delimiter = ',', value_name = "LABEL", default_values = ["thanos_ruler_replica", "rule_replica", "replica"])]
    pub(crate) member_labels: Vec<String>,
    /// DNS server to use instead of the servers of the system, as host:port. Repeatable.
    #[arg(long = "farview.dns-server", value_name = "ADDRESS")]
    pub(crate) dns_servers: Vec<std::net::SocketAddr>,
}

/// Flags for the HTTP API and the pages.
#[derive(Debug, Args)]
#[command(next_help_heading = "Web")]
pub(crate) struct WebFlags {
    /// Path prefix of the HTTP API and the web UI.
    #[arg(long = "web.route-prefix", default_value = "")]
    pub(crate) route_prefix: String,
    /// Path prefix under which a reverse proxy exposes the HTTP API and the web UI.
    #[arg(long = "web.external-prefix", default_value = "")]
    pub(crate) external_prefix: String,
    /// Do not allow requests of pages from other origins.
    #[arg(long = "web.disable-cors")]
    pub(crate) disable_cors: bool,
}

/// Flags of `thanos rule` that have no effect.
#[derive(Debug, Args)]
struct AcceptedFlags {
    /// Accepted for compatibility with Thanos: all links of the pages are relative.
    #[arg(long = "web.prefix-header", hide = true)]
    _prefix_header: Option<String>,
    /// Accepted for compatibility with Thanos: the query service sets the step of subqueries.
    #[arg(long = "query.default-step", hide = true)]
    _default_step: Option<String>,
    /// Accepted for compatibility with Thanos: there is one resolver.
    #[arg(long = "query.sd-dns-resolver", hide = true)]
    _resolver: Option<String>,
    /// Accepted for compatibility with Thanos: blocks have two hours.
    #[arg(long = "tsdb.block-duration", hide = true)]
    _block_duration: Option<String>,
    /// Accepted for compatibility with Thanos: stores serve the blocks, and the compactor deletes them.
    #[arg(long = "tsdb.retention", hide = true)]
    _retention: Option<String>,
    /// Accepted for compatibility with Thanos: there is no local TSDB.
    #[arg(long = "tsdb.wal-compression", hide = true)]
    _wal_compression: bool,
    /// Accepted for compatibility with Thanos: there is no local TSDB.
    #[arg(long = "tsdb.no-lockfile", hide = true)]
    _no_lockfile: bool,
    /// Accepted for compatibility with Thanos: native histograms are always stored.
    #[arg(long = "tsdb.enable-native-histograms", hide = true)]
    _native_histograms: bool,
    /// Accepted for compatibility with Thanos: there are no local blocks.
    #[arg(long = "shipper.upload-compacted", hide = true)]
    _upload_compacted: bool,
    /// Accepted for compatibility with Thanos: there are no local blocks.
    #[arg(long = "shipper.ignore-unequal-block-size", hide = true)]
    _unequal_blocks: bool,
    /// Accepted for compatibility with Thanos: there are no local blocks.
    #[arg(long = "shipper.allow-out-of-order-uploads", hide = true)]
    _out_of_order: bool,
    /// Accepted for compatibility with Thanos: there are no local blocks.
    #[arg(long = "shipper.skip-corrupted-blocks", hide = true)]
    _skip_corrupted: bool,
    /// Accepted for compatibility with Thanos: there are no local blocks.
    #[arg(long = "shipper.meta-file-name", hide = true)]
    _meta_file: Option<String>,
    /// Accepted for compatibility with Thanos: there are no local blocks.
    #[arg(long = "shipper.upload-concurrency", hide = true)]
    _upload_concurrency: Option<String>,
}

/// `--query.config`
#[derive(Debug)]
pub(crate) struct QueryConfigFlag;

impl PairSpec for QueryConfigFlag {
    const NAME: &'static str = "query.config";
    const ABOUT: &'static str = "YAML with the addresses and credentials of query services";
    const GROUP: &'static str = "Queries of rules";
}

/// `--alertmanagers.config`
#[derive(Debug)]
pub(crate) struct AlertmanagersFlag;

impl PairSpec for AlertmanagersFlag {
    const NAME: &'static str = "alertmanagers.config";
    const ABOUT: &'static str = "YAML with the addresses and credentials of Alertmanagers";
    const GROUP: &'static str = "Alerts";
}

/// `--alert.relabel-config`
#[derive(Debug)]
pub(crate) struct AlertRelabelFlag;

impl PairSpec for AlertRelabelFlag {
    const NAME: &'static str = "alert.relabel-config";
    const ABOUT: &'static str = "YAML with relabelling rules for alerts";
    const GROUP: &'static str = "Alerts";
    const VERBATIM: bool = true;
}

/// `--remote-write.config`
#[derive(Debug)]
pub(crate) struct RemoteWriteFlag;

impl PairSpec for RemoteWriteFlag {
    const NAME: &'static str = "remote-write.config";
    const ABOUT: &'static str = "YAML with remote write endpoints, which get the results instead of the bucket";
    const GROUP: &'static str = "Results of rules";
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(arguments: &[&str]) -> Result<Config, String> {
        farview_config::load::<Config>(arguments, |_| None).map(|loaded| loaded.config).map_err(|e| e.to_string())
    }

    #[test]
    fn arguments_of_the_prometheus_operator_are_accepted() {
        let config = load(&[
            "--data-dir=/thanos/data",
            "--eval-interval=15s",
            "--tsdb.retention=24h",
            "--rule-query-offset=30s",
            "--rule-concurrent-evaluation=4",
            "--for-outage-tolerance=1h",
            "--for-grace-period=10m",
            "--resend-delay=1m",
            "--enable-feature=promql-experimental-functions",
            "--label=thanos_ruler_replica=\"ruler-0\"",
            "--alert.label-drop=thanos_ruler_replica",
            "--http-address=localhost:10902",
            "--log.level=debug",
            "--log.format=json",
            "--rule-file=/etc/thanos/rules/*/*.yaml",
            "--remote-write.config-file=/etc/thanos/config/remote-write-config/remote-write.yaml",
            "--query=dnssrv+_http._tcp.query.monitoring.svc.cluster.local",
            "--alertmanagers.config-file=/etc/thanos/config/alertmanager-config/config.yaml",
            "--objstore.config-file=/etc/thanos/config/objstorage-config/thanos.yaml",
            "--tracing.config-file=/etc/thanos/config/tracing-config/tracing.yaml",
            "--alert.relabel-config-file=/etc/thanos/config/alertrelabel-config/relabel.yaml",
            "--web.external-prefix=/ruler",
            "--web.route-prefix=/",
            "--alert.query-url=https://query.example.com",
            "--http.config=/etc/thanos/web_config/web-config.yaml",
        ]);
        assert_eq!(config.unwrap().external_labels().get("thanos_ruler_replica"), Some("ruler-0"));
    }

    #[test]
    fn members_have_the_same_external_labels() {
        let member = ["--query=q:1", "--label=replica=\"a\"", "--label=ruler=\"global\"", "--farview.rule-service=a:1"];
        assert!(load(&member).unwrap_err().contains("--objstore.config-file"));
        let config = load(&[&member[..], &["--objstore.config-file=bucket.yaml"]].concat()).unwrap();
        assert_eq!(config.external_labels(), Labels::from_pairs([("ruler", "global")]));
    }

    #[test]
    fn query_services_are_configured_in_one_way() {
        assert!(load(&[]).unwrap_err().contains("no query service"));
        assert!(load(&["--query=q:1", "--query.config=[]"]).unwrap_err().contains("cannot be combined"));
    }
}
