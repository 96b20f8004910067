//! The flags of `farview receive`: those of Thanos under the same names, and some that only Farview has.

mod accepted;

use clap::{Args, ValueEnum};
use farview_bootstrap::{ListenAddress, ServiceFlags, tls_version};
use farview_config::tls::TlsVersion;
use farview_config::{ByteSize, Error, Flags, PairSpec, PathOrContent, PromDuration};
use farview_model::Labels;
use farview_model::labels::parse_pair;
use farview_objstore::BucketFlag;
use std::path::PathBuf;

/// The configuration of a receiver.
#[derive(Debug, Args)]
pub struct Config {
    #[command(flatten)]
    service: ServiceFlags,
    #[command(flatten)]
    pub(crate) write: WriteFlags,
    #[command(flatten)]
    pub(crate) otlp: OtlpFlags,
    #[command(flatten)]
    pub(crate) tenants: TenantFlags,
    #[command(flatten)]
    pub(crate) journal: JournalFlags,
    #[command(flatten)]
    pub(crate) members: MemberFlags,
    #[command(flatten)]
    pub(crate) limits: LimitFlags,
    #[command(flatten)]
    accepted: accepted::AcceptedFlags,
}

impl AsRef<ServiceFlags> for Config {
    fn as_ref(&self) -> &ServiceFlags {
        &self.service
    }
}

impl Flags for Config {
    const COMMON: &'static [&'static str] = &[
        "objstore.config-file",
        "remote-write.address",
        "label",
        "tsdb.path",
        "farview.receive-service",
        "receive.limits-config-file",
        "farview.journal-memory",
        "farview.access-file",
        "grpc-address",
        "http-address",
        "log.level",
    ];
    const SERVICE: &'static str = "receive";
    const ABOUT: &'static str =
        "Accepts remote write and OTLP, stores the samples in a bucket, and serves the recent ones over StoreAPI.";

    fn validate(&self) -> Result<(), Error> {
        let tenants = &self.tenants;
        let name = &self.journal.journal_name;
        let problem = if let Err(reason) = check_tenant(&tenants.default_tenant) {
            format!("--receive.default-tenant-id: {reason}")
        } else if tenants.label_name.is_empty() {
            "--receive.tenant-label-name must not be empty".to_owned()
        } else if tenants.common_labels().get(&tenants.label_name).is_some() {
            format!("--label sets {}, the label of the tenant; use --receive.default-tenant-id", tenants.label_name)
        } else if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            format!("--farview.journal-name={name}: use only letters, digits, '-' and '_'")
        } else if self.journal.interval.map_or(0, PromDuration::as_millis) >= self.journal.timeout.as_millis() {
            "--farview.journal-timeout must be longer than --farview.journal-interval".to_owned()
        } else if tenants.certificate_field.is_some() && self.write.server_client_ca.is_none() {
            "--receive.tenant-certificate-field needs --remote-write.server-tls-client-ca".to_owned()
        } else if !self.members.services.is_empty() && !self.journal.objstore.is_set() {
            "--farview.receive-service needs --objstore.config-file, the bucket that the members share".to_owned()
        } else {
            return Ok(());
        };
        Err(Error::Usage(problem))
    }
}

/// Flags of the listener for senders.
#[derive(Debug, Args)]
#[command(next_help_heading = "Remote write")]
pub(crate) struct WriteFlags {
    /// Address to listen on for remote write and OTLP, as host:port.
    #[arg(long = "remote-write.address", value_name = "ADDRESS", default_value = "0.0.0.0:19291")]
    pub(crate) write_address: ListenAddress,
    /// File with the TLS certificate for remote write. TLS is disabled if it is not set. Reloaded when it changes.
    #[arg(long = "remote-write.server-tls-cert")]
    pub(crate) server_cert: Option<PathBuf>,
    /// File with the TLS key for remote write. Reloaded when it changes.
    #[arg(long = "remote-write.server-tls-key")]
    pub(crate) server_key: Option<PathBuf>,
    /// File with the CA certificates for verifying senders. Senders are not verified if it is not set.
    #[arg(long = "remote-write.server-tls-client-ca")]
    pub(crate) server_client_ca: Option<PathBuf>,
    /// Minimum TLS version for remote write. Versions below 1.2 are raised to 1.2.
    #[arg(long = "remote-write.server-tls-min-version", value_name = "VERSION", default_value = "1.3", value_parser = tls_version())]
    pub(crate) server_min_version: TlsVersion,
    /// TLS cipher suites for remote write, comma-separated, by their IANA names. The default is that of the TLS library.
    #[arg(long = "remote-write.server-tls-ciphers", value_delimiter = ',')]
    pub(crate) server_ciphers: Vec<String>,
    /// TLS curves for remote write, comma-separated, by their names in Go. The default is that of the TLS library.
    #[arg(long = "remote-write.server-tls-curves", value_delimiter = ',')]
    pub(crate) server_curves: Vec<String>,
    /// Maximum age of a sender's connection. The sender then opens a new one, which a load balancer can send to a new member.
    #[arg(long = "farview.sender-connection-age", default_value = "5m")]
    pub(crate) sender_connection_age: PromDuration,
    /// File with users, their passwords or tokens, and the tenants that each may write and query. Reloaded when it changes.
    #[arg(long = "farview.access-file", value_name = "FILE")]
    pub(crate) access_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) relabel: PathOrContent<RelabelFlag>,
}

/// Flags for the conversion of OTLP metrics.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "OTLP")]
pub(crate) struct OtlpFlags {
    /// Store the attributes of each resource as the metric target_info.
    #[arg(long = "receive.otlp-enable-target-info", default_value_t = true)]
    pub(crate) target_info: bool,
    /// Attribute of resources that becomes a label of all their series. Repeatable, or a comma-separated list.
    #[arg(long = "receive.otlp-promote-resource-attributes", value_delimiter = ',', value_name = "ATTRIBUTE")]
    pub(crate) promoted: Vec<String>,
    /// Add the name, version and attributes of each instrumentation scope to its series, as labels that begin with otel_scope_.
    #[arg(long = "receive.otlp-promote-scope-metadata")]
    pub(crate) scope_labels: bool,
    /// Conversion of the names of metrics and attributes, as in Prometheus.
    #[arg(
        long = "receive.otlp-translation-strategy",
        value_name = "STRATEGY",
        value_enum,
        default_value = "UnderscoreEscapingWithSuffixes"
    )]
    pub(crate) strategy: Strategy,
    /// Spelling of unusual attributes and units, such as _a and a..b. Without this flag it is that of Prometheus, and the doctor reports them.
    #[arg(long = "farview.otlp-spelling", value_name = "SYSTEM", value_enum)]
    pub(crate) spelling: Option<Spelling>,
}

/// `--farview.otlp-spelling`
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Spelling {
    /// They become `key_a` and `a__b`.
    Prometheus,
    /// They become `_a` and `a_b`, as in Thanos 0.41.
    Thanos,
}

/// `--receive.otlp-translation-strategy`
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "verbatim")]
pub(crate) enum Strategy {
    /// Dots become underscores, and metrics get suffixes for their unit and type.
    UnderscoreEscapingWithSuffixes,
    /// Dots become underscores.
    UnderscoreEscapingWithoutSuffixes,
    /// Dots stay, and metrics get suffixes for their unit and type.
    #[value(name = "NoUTF8EscapingWithSuffixes")]
    NoEscapingWithSuffixes,
    /// Names stay as they are.
    NoTranslation,
}

/// Flags for tenants and their external labels.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Tenants of senders")]
pub(crate) struct TenantFlags {
    /// External label of all received series. Repeatable. It must be the same for all members, unless it is in --farview.member-labels.
    #[arg(long = "label", value_name = "NAME=\"VALUE\"", value_parser = |text: &str| parse_pair(text).ok_or("expected name=\"value\""))]
    pub(crate) labels: Vec<(String, String)>,
    /// Names in --label whose values differ between the members. They are left out, because all members write the same series.
    #[arg(long = "farview.member-labels", value_delimiter = ',', value_name = "LABEL", default_values = ["receive_replica", "replica"])]
    member_labels: Vec<String>,
    /// Label in which senders with the same series differ. It becomes an external label, so that the compactor can deduplicate their
    /// blocks. Repeatable, or a comma-separated list.
    #[arg(long = "receive.replica-label", value_delimiter = ',', value_name = "LABEL", default_values = ["prometheus_replica", "__replica__"])]
    pub(crate) replica_labels: Vec<String>,
    /// Label that tells the senders of a tenant apart. Answers have a warning while one of them is silent or behind. Repeatable, or a
    /// comma-separated list.
    #[arg(long = "farview.sender-label", value_delimiter = ',', value_name = "LABEL", default_values = ["cluster"])]
    pub(crate) sender_labels: Vec<String>,
    /// Treat a sender that is silent or behind as a missing source.
    #[arg(long = "farview.expect-senders", default_value_t = true)]
    pub(crate) expects_senders: bool,
    /// HTTP header with the tenant of a request.
    #[arg(long = "receive.tenant-header", default_value = "THANOS-TENANT")]
    pub(crate) header: String,
    /// Field of the sender's certificate with the tenant. If it is set, the header is ignored.
    #[arg(long = "receive.tenant-certificate-field", value_name = "FIELD", value_enum)]
    pub(crate) certificate_field: Option<CertificateField>,
    /// Tenant of requests that name none.
    #[arg(long = "receive.default-tenant-id", value_name = "TENANT", default_value = "default-tenant")]
    pub(crate) default_tenant: String,
    /// External label with the tenant.
    #[arg(long = "receive.tenant-label-name", value_name = "LABEL", default_value = "tenant_id")]
    pub(crate) label_name: String,
    /// Label of series with their tenant. It overrides the tenant of the request, and is removed.
    #[arg(long = "receive.split-tenant-label-name", value_name = "LABEL")]
    pub(crate) split_label: Option<String>,
    #[command(flatten)]
    pub(crate) hashrings: PathOrContent<HashringsFlag>,
    #[command(flatten)]
    pub(crate) limits: PathOrContent<LimitsFlag>,
}

impl TenantFlags {
    /// Returns the external labels that all tenants have.
    pub(crate) fn common_labels(&self) -> Labels {
        Labels::from_pairs(self.labels.iter().filter(|(name, _)| !self.member_labels.contains(name)).cloned())
    }
}

/// `--receive.tenant-certificate-field`
#[derive(Debug, Clone, Copy, ValueEnum)]
#[value(rename_all = "camelCase")]
pub(crate) enum CertificateField {
    /// The first O of the subject.
    Organization,
    /// The first OU of the subject.
    OrganizationalUnit,
    /// The CN of the subject.
    CommonName,
}

/// Flags for the journal and its blocks.
#[derive(Debug, Args)]
#[command(next_help_heading = "Journal")]
pub(crate) struct JournalFlags {
    /// Folder in which blocks are built before their upload. Without an object store, its subfolder "bucket" has the journal and the blocks.
    #[arg(long = "tsdb.path", default_value = "./data")]
    pub(crate) path: PathBuf,
    /// Name of the journal. Receivers with the same bucket and name are members of one journal.
    #[arg(long = "farview.journal-name", value_name = "NAME", default_value = "receive")]
    pub(crate) journal_name: String,
    /// Minimum time between two writes to the journal. A longer time saves requests and delays responses. Default: 250ms, for a folder 50ms.
    #[arg(long = "farview.journal-interval")]
    pub(crate) interval: Option<PromDuration>,
    /// Maximum time that a request waits for the journal. The sender then gets the status 503.
    #[arg(long = "farview.journal-timeout", default_value = "20s")]
    pub(crate) timeout: PromDuration,
    /// Keep start timestamps in the blocks of received samples. Thanos and older versions of Prometheus cannot read such blocks.
    #[arg(long = "farview.start-timestamps")]
    pub(crate) start_timestamps: bool,
    /// Hash function for the files of a block, whose results are stored in meta.json.
    #[arg(long = "hash-func", value_name = "FUNCTION", default_value = "", value_parser = ["", "SHA256"])]
    pub(crate) hash_func: String,
    #[command(flatten)]
    pub(crate) journal_objstore: PathOrContent<JournalBucketFlag>,
    #[command(flatten)]
    pub(crate) objstore: PathOrContent<BucketFlag>,
}

/// Flags for dividing the series among several members.
#[derive(Debug, Args)]
#[command(next_help_heading = "Members")]
pub(crate) struct MemberFlags {
    /// Headless service of all members with their gRPC port. Repeatable. Without it, each member holds all series.
    #[arg(long = "farview.receive-service", value_name = "dns+NAME:PORT")]
    pub(crate) services: Vec<String>,
    /// Address of this member in the hashring of Thanos. Without --farview.receive-service, the members are the pods of the StatefulSet in
    /// this address, or else the endpoints of the hashrings.
    #[arg(long = "receive.local-endpoint", value_name = "ADDRESS")]
    pub(crate) local_endpoint: Option<String>,
    /// If the hashrings have at most this number of endpoints, each member holds all series, as in Thanos. Otherwise, and with
    /// --farview.receive-service, two members hold each series.
    #[arg(long = "receive.replication-factor", default_value_t = 1, value_name = "NUMBER")]
    pub(crate) replication_factor: usize,
    /// Unique name of this member. Default: host name and gRPC port.
    #[arg(long = "farview.receive-name")]
    pub(crate) name: Option<String>,
    /// Zone of this member. If all members have one, the two copies of each series are in different zones.
    #[arg(long = "farview.receive-zone", value_name = "ZONE")]
    pub(crate) zone: Option<String>,
    /// Time to wait for a member that has disappeared before the others take over its series. Series that were handed over are served for
    /// another half of this time.
    #[arg(long = "farview.receive-hold", default_value = "30s")]
    pub(crate) hold: PromDuration,
    /// DNS server for looking up --farview.receive-service, as host:port, instead of the servers of the system. Repeatable.
    #[arg(long = "farview.dns-server", value_name = "ADDRESS")]
    pub(crate) dns_servers: Vec<std::net::SocketAddr>,
    /// Use TLS for calls to other members. --grpc-server-tls-cert also enables it.
    #[arg(long = "remote-write.client-tls-secure")]
    pub(crate) secure: bool,
    /// Do not verify the certificates of other members.
    #[arg(long = "remote-write.client-tls-skip-verify")]
    pub(crate) skip_verify: bool,
    /// File with the certificate for calls to other members. Default: --grpc-server-tls-cert.
    #[arg(long = "remote-write.client-tls-cert")]
    pub(crate) client_cert: Option<PathBuf>,
    /// File with the key for calls to other members. Default: --grpc-server-tls-key.
    #[arg(long = "remote-write.client-tls-key")]
    pub(crate) client_key: Option<PathBuf>,
    /// File with the CA certificates for verifying other members. Default: --grpc-server-tls-client-ca.
    #[arg(long = "remote-write.client-tls-ca")]
    pub(crate) member_ca: Option<PathBuf>,
    /// Minimum TLS version for calls to other members. Versions below 1.2 are raised to 1.2.
    #[arg(long = "remote-write.client-tls-min-version", value_name = "VERSION", value_parser = tls_version())]
    pub(crate) member_min_version: Option<TlsVersion>,
    /// Host name that the certificates of other members must have.
    #[arg(long = "remote-write.client-server-name", value_name = "NAME")]
    pub(crate) server_name: Option<String>,
}

/// Limits that apply to all tenants.
#[derive(Debug, Args)]
#[command(next_help_heading = "Limits")]
pub(crate) struct LimitFlags {
    /// Maximum age of a received sample. Values below 1d mean 7d, because Thanos accepts a backlog of any age with them.
    #[arg(long = "tsdb.out-of-order.time-window", default_value = "7d")]
    max_age: PromDuration,
    /// Maximum time that a received sample may be in the future. 0 means 1h.
    #[arg(long = "tsdb.too-far-in-future.time-window", default_value = "1h")]
    max_ahead: PromDuration,
    /// Maximum number of exemplars that a member keeps for each tenant. With 0, exemplars are dropped.
    #[arg(long = "tsdb.max-exemplars", default_value_t = 0)]
    pub(crate) max_exemplars: usize,
    /// Maximum memory for the series of this member, at most half of the memory limit of the process. Near it, new series of the metrics that have
    /// grown are refused. Beyond it, the largest tenants get the status 503.
    #[arg(long = "farview.journal-memory", default_value = "16GiB")]
    pub(crate) series_memory: ByteSize,
    /// Maximum memory for requests that wait for the journal, at most a fifth of the memory limit of the process. Beyond it, senders get
    /// the status 503.
    #[arg(long = "farview.write-memory", default_value = "512MiB")]
    pub(crate) write_memory: ByteSize,
    /// Maximum number of series in a response; 0 for no limit.
    #[arg(long = "store.limits.request-series", default_value_t = 0)]
    pub(crate) request_series: u64,
    /// Maximum number of samples in a response, estimated as 120 per chunk; 0 for no limit.
    #[arg(long = "store.limits.request-samples", default_value_t = 0)]
    pub(crate) request_samples: u64,
}

const HOUR: i64 = 3_600_000;

impl LimitFlags {
    /// Returns the maximum age of a sample, in ms.
    pub(crate) fn max_age(&self) -> i64 {
        Some(self.max_age.as_millis()).filter(|age| *age >= 24 * HOUR).unwrap_or(7 * 24 * HOUR)
    }

    /// Returns the maximum time that a sample may be in the future, in ms.
    pub(crate) fn max_ahead(&self) -> i64 {
        if self.max_ahead.is_zero() { HOUR } else { self.max_ahead.as_millis() }
    }
}

/// `--receive.relabel-config`
#[derive(Debug)]
pub(crate) struct RelabelFlag;

impl PairSpec for RelabelFlag {
    const NAME: &'static str = "receive.relabel-config";
    const ABOUT: &'static str = "YAML with relabelling rules for received series";
    const GROUP: &'static str = "Remote write";
    const VERBATIM: bool = true;
}

/// `--receive.hashrings`
#[derive(Debug)]
pub(crate) struct HashringsFlag;

impl PairSpec for HashringsFlag {
    const NAME: &'static str = "receive.hashrings";
    const ABOUT: &'static str =
        "JSON with the hashrings of Thanos, of which the tenants, their external labels and the endpoints are used";
    const GROUP: &'static str = "Tenants of senders";
    const EXPAND_ENV: bool = false;
}

/// `--receive.limits-config`
#[derive(Debug)]
pub(crate) struct LimitsFlag;

impl PairSpec for LimitsFlag {
    const NAME: &'static str = "receive.limits-config";
    const ABOUT: &'static str = "YAML with the limits of the tenants";
    const GROUP: &'static str = "Tenants of senders";
}

/// `--farview.journal-objstore.config`
#[derive(Debug)]
pub(crate) struct JournalBucketFlag;

impl PairSpec for JournalBucketFlag {
    const NAME: &'static str = "farview.journal-objstore.config";
    const ABOUT: &'static str = "YAML with the object store for the journal, if it is not that of the blocks";
    const GROUP: &'static str = "Journal";
}

/// Maximum size of the name of a tenant, in bytes.
const MAX_NAME_BYTES: usize = 255;

/// Checks the name of a tenant. Thanos uses it as the name of a folder, so other names would prevent a move back.
pub(crate) fn check_tenant(tenant: &str) -> Result<(), String> {
    let is_invalid = tenant.len() > MAX_NAME_BYTES
        || ["", ".", ".."].contains(&tenant)
        || tenant.contains(|c: char| c.is_control() || ['/', '\\', '"'].contains(&c));
    if is_invalid {
        return Err(format!(
            "invalid tenant {:?}: a name has 1 to {MAX_NAME_BYTES} bytes without slashes, double quotes and control characters, and is not . or ..",
            &tenant[..tenant.floor_char_boundary(MAX_NAME_BYTES)]
        ));
    }
    Ok(())
}
