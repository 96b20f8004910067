//! The objstore YAML in the format of Thanos: `type`, `config`, `prefix`.

mod aws_profile;
mod azure;
mod gcs;
mod s3;

pub(crate) use s3::aws_credentials;

use crate::client::Clock;
use crate::uploads::Client;
use crate::{Bucket, BucketMetrics};
use azure::Azure;
use farview_config::{Error, PairSpec, PathOrContent, trimmed, yaml};
use gcs::Gcs;
use object_store::local::LocalFileSystem;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};
use s3::S3;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Maximum time during which a request is retried.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

static SIMULATED: OnceLock<fn(&Path) -> Bucket> = OnceLock::new();

/// Configuration of a bucket.
#[derive(Debug, Clone)]
pub struct BucketConfig {
    backend: Backend,
    prefix: String,
    hedging: Hedging,
}

#[derive(Debug, Clone)]
enum Backend {
    Filesystem(Filesystem),
    S3(Box<S3>),
    Gcs(Box<Gcs>),
    Azure(Box<Azure>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Head {
    r#type: String,
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    hedging_config: Hedging,
    #[serde(default)]
    config: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Body<T> {
    config: T,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Hedging {
    enabled: bool,
    up_to: u32,
    quantile: f64,
}

impl Default for Hedging {
    fn default() -> Self {
        Self { enabled: true, up_to: 3, quantile: 0.95 }
    }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Filesystem {
    directory: PathBuf,
}

/// Size of the parts in which files are written to a folder, in bytes. Small parts stay in the cache of the CPU.
const FOLDER_PART: u64 = 1 << 20;

const TYPES: [&str; 4] = ["FILESYSTEM", "S3", "GCS", "AZURE"];

/// `--objstore.config` of components that read the blocks of a bucket.
#[derive(Debug)]
pub struct BucketFlag;

impl PairSpec for BucketFlag {
    const NAME: &'static str = "objstore.config";
    const ABOUT: &'static str = "YAML with the configuration of the object store that contains the blocks";
    const GROUP: &'static str = "Bucket";
}

/// `--selector.relabel-config` of components that read the blocks of a bucket.
#[derive(Debug)]
pub struct BlockSelectorFlag;

impl PairSpec for BlockSelectorFlag {
    const NAME: &'static str = "selector.relabel-config";
    const ABOUT: &'static str =
        "YAML with relabelling rules (keep, drop, hashmod) that select blocks by their external labels and __block_id";
    const GROUP: &'static str = "Bucket";
    const VERBATIM: bool = true;
}

impl BucketConfig {
    /// Parses the YAML. `origin` is its name in error messages.
    ///
    /// # Errors
    /// [`Error`] for an unknown type or key, with a suggestion, and for inconsistent settings.
    pub fn parse(text: &str, origin: &str) -> Result<Self, Error> {
        let wrong = |message: String| Error::Yaml { origin: origin.to_owned(), message };
        let head: Head = yaml::from_str(text, origin)?;
        if head.config.is_none() {
            return Err(wrong(format!("type {} needs a config", head.r#type)));
        }
        let backend = match head.r#type.to_ascii_uppercase().as_str() {
            "FILESYSTEM" => Backend::Filesystem(yaml::from_str::<Body<_>>(text, origin)?.config),
            "S3" => Backend::S3(yaml::from_str::<Body<_>>(text, origin)?.config),
            "GCS" => Backend::Gcs(yaml::from_str::<Body<_>>(text, origin)?.config),
            "AZURE" => Backend::Azure(yaml::from_str::<Body<_>>(text, origin)?.config),
            other => {
                let hint = farview_config::nearest(other, TYPES).map(|n| format!(", did you mean {n}?"));
                let known = "supported are FILESYSTEM, S3, GCS and AZURE";
                let other = yaml::redact(other);
                return Err(wrong(format!("unknown type {other} ({known}){}", hint.unwrap_or_default())));
            }
        };
        let prefix = prefix(&head.prefix, matches!(backend, Backend::Filesystem(_))).map_err(wrong)?;
        let config = Self { backend, prefix, hedging: head.hedging_config };
        let bucket = match &config.backend {
            Backend::Filesystem(_) => "directory",
            Backend::S3(s3) => &s3.bucket,
            Backend::Gcs(gcs) => &gcs.bucket,
            Backend::Azure(azure) => &azure.container,
        };
        if bucket.is_empty() {
            return Err(wrong(format!("config has no {}", config.bucket_key())));
        }
        if bucket.contains(|c: char| !(c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '$'))) {
            let key = config.bucket_key();
            let text = format!(
                "config.{key}: expected the name of a {key}, for example metrics; set a folder in it with prefix"
            );
            return Err(wrong(text));
        }
        Ok(config)
    }

    /// Creates the configuration of a local folder.
    pub fn folder(directory: impl Into<PathBuf>) -> Self {
        let backend = Backend::Filesystem(Filesystem { directory: directory.into() });
        Self { backend, prefix: String::new(), hedging: Hedging::default() }
    }

    /// Returns whether the bucket is a local folder.
    pub fn is_folder(&self) -> bool {
        matches!(self.backend, Backend::Filesystem(_))
    }

    fn bucket_key(&self) -> &'static str {
        if matches!(self.backend, Backend::Azure(_)) { "container" } else { "bucket" }
    }

    /// Returns the name of the bucket in messages and metrics.
    pub fn name(&self) -> String {
        match &self.backend {
            Backend::Filesystem(folder) => folder.directory.display().to_string(),
            Backend::S3(s3) => s3.bucket.clone(),
            Backend::Gcs(gcs) => gcs.bucket.clone(),
            Backend::Azure(azure) => azure.container.clone(),
        }
    }

    /// Returns a number that differs between two buckets with the same name, and between two prefixes.
    pub fn id(&self) -> u64 {
        let server = match &self.backend {
            Backend::S3(s3) => s3.endpoint.as_str(),
            Backend::Azure(azure) => &azure.storage_account,
            Backend::Filesystem(_) | Backend::Gcs(_) => "",
        };
        let location = format!("{server}/{}/{}", self.name(), self.prefix.trim_matches('/'));
        xxhash_rust::xxh64::xxh64(location.as_bytes(), 0)
    }

    /// Reads the YAML from a pair of flags. Returns `None` if neither is set.
    ///
    /// # Errors
    /// The errors of [`BucketConfig::parse`], and [`Error`] if the file cannot be read.
    pub fn read<P: PairSpec>(flags: &PathOrContent<P>) -> Result<Option<Self>, Error> {
        flags.read()?.map(|text| Self::parse(text.expose(), &flags.origin())).transpose()
    }

    /// Like [`BucketConfig::read`], for services that need a bucket.
    ///
    /// # Errors
    /// The errors of [`BucketConfig::read`], and [`Error::Usage`] if the configuration is missing or empty.
    pub fn read_required<P: PairSpec>(flags: &PathOrContent<P>) -> Result<Self, Error> {
        flags.require("object store")?;
        Self::read(flags)?.ok_or_else(|| Error::Usage(format!("{} is empty", flags.origin())))
    }

    /// Opens the bucket for writing. A local folder is created if it does not exist.
    ///
    /// # Errors
    /// The errors of [`BucketConfig::open`], and [`Error`] if the folder cannot be created.
    pub fn create(&self, metrics: BucketMetrics) -> Result<Bucket, Error> {
        if let Backend::Filesystem(Filesystem { directory }) = &self.backend {
            std::fs::create_dir_all(directory).map_err(|reason| Error::Read { path: directory.clone(), reason })?;
        }
        self.open(metrics)
    }

    /// Replaces all buckets in folders with the results of `open`, for simulations. Only the first call in a process has an effect.
    pub fn simulate(open: fn(&Path) -> Bucket) {
        SIMULATED.get_or_init(|| open);
    }

    /// Opens the bucket. No requests are sent yet.
    ///
    /// # Errors
    /// [`Error`] if credentials, certificates or addresses are not valid, or if a local folder does not exist: it may not be mounted.
    pub fn open(&self, metrics: BucketMetrics) -> Result<Bucket, Error> {
        if let (Some(open), Backend::Filesystem(folder)) = (SIMULATED.get(), &self.backend) {
            return Ok(open(&folder.directory));
        }
        let clock = Clock::default();
        let (store, part_size): (Client, u64) = match &self.backend {
            Backend::Filesystem(folder) => (Client::in_folder(folder.open()?, folder.directory.clone()), FOLDER_PART),
            Backend::S3(s3) => (s3.open(&clock)?, s3.parts()),
            Backend::Gcs(gcs) => (gcs.open(&clock)?, gcs.chunk_size_bytes.max(16 << 20)),
            Backend::Azure(azure) => (azure.open(&clock)?, 64 << 20),
        };
        let hedging = (self.hedging.enabled && self.hedging.up_to > 1).then_some(self.hedging.quantile);
        Ok(Bucket::new(self.name(), self.prefix.clone(), store, part_size, hedging, metrics).with_clock(clock))
    }
}

fn inconsistent(what: &str, reason: impl std::fmt::Display) -> Error {
    Error::Inconsistent(format!("objstore {what}: {reason}"))
}

fn retry(max_retries: usize) -> RetryConfig {
    let backoff = BackoffConfig {
        init_backoff: Duration::from_millis(100),
        // This also limits how long it takes until a bucket is used again after an outage.
        max_backoff: Duration::from_secs(3),
        ..BackoffConfig::default()
    };
    let max_retries = if max_retries == 0 { 10 } else { max_retries };
    RetryConfig { backoff, max_retries, retry_timeout: RETRY_TIMEOUT }
}

/// Returns the environment variables with a prefix, by their names in lower case. Blank variables count as unset. A trailing line end,
/// which Kubernetes secrets often have, is removed.
fn environment(prefix: &str) -> BTreeMap<String, String> {
    let text = |text: std::ffi::OsString| text.into_string().ok();
    let set = std::env::vars_os().filter_map(|(name, value)| Some((text(name)?, text(value)?)));
    let ours = set.filter(|(name, value)| name.starts_with(prefix) && !trimmed(value).is_empty());
    ours.map(|(name, value)| (name.to_ascii_lowercase(), trimmed(&value).to_owned())).collect()
}

/// Normalises the prefix. In a local folder, `./a//b` is the same as `a/b`. In a bucket it is a different key, which `object_store`
/// cannot read.
fn prefix(text: &str, in_folder: bool) -> Result<String, String> {
    let text = text.trim_matches('/');
    let parts = text.split('/').filter(|part| !(in_folder && matches!(*part, "" | ".")));
    let parts: Vec<&str> = parts.collect();
    if text.is_empty() || !parts.iter().any(|part| matches!(*part, "" | "." | "..")) {
        return Ok(parts.join("/"));
    }
    let plain: Vec<&str> = parts.into_iter().filter(|part| !matches!(*part, "" | "." | "..")).collect();
    Err(format!("prefix: it must not contain empty parts, . or ..; use for example {}", plain.join("/")))
}

impl Filesystem {
    fn open(&self) -> Result<Arc<dyn ObjectStore>, Error> {
        if !self.directory.is_dir() {
            let text = format!("{} is not a folder: create it, mount it or correct the path", self.directory.display());
            return Err(inconsistent("directory", text));
        }
        // Files are read, not mapped. The copy takes 2 % of a query, and a truncated file or a failed NFS server would end the process.
        let store = LocalFileSystem::new_with_prefix(&self.directory).map_err(|e| inconsistent("directory", e))?;
        // fsync prevents incomplete blocks after a crash. The cleanup removes empty folders, which would look like blocks.
        Ok(Arc::new(store.with_fsync(true).with_automatic_cleanup(true)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_are_folders() {
        for (text, in_folder, expected) in [
            ("", false, Some("")),
            ("/", true, Some("")),
            ("/tenants/a/", false, Some("tenants/a")),
            ("./thanos", true, Some("thanos")),
            ("/a//b/", true, Some("a/b")),
            ("./thanos", false, None),
            ("/a//b/", false, None),
            ("../a", true, None),
        ] {
            assert_eq!(prefix(text, in_folder).ok().as_deref(), expected, "{text}");
        }
        assert!(prefix("/a//b/", false).unwrap_err().ends_with("for example a/b"));
    }

    fn error(text: &str) -> String {
        BucketConfig::parse(text, "bucket.yaml").map(|c| panic!("{c:?}")).unwrap_err().to_string()
    }

    /// The examples of Thanos' documentation with all their keys, and a bucket.
    #[test]
    fn all_keys_in_the_documentation_of_thanos_are_accepted() {
        const HTTP: &str = "{idle_conn_timeout: 1m30s, response_header_timeout: 2m, insecure_skip_verify: false, tls_handshake_timeout: 10s, expect_continue_timeout: 1s, max_idle_conns: 100, max_idle_conns_per_host: 100, max_conns_per_host: 0, tls_config: {ca_file: '', cert_file: '', key_file: '', server_name: '', insecure_skip_verify: false}, disable_compression: false}";
        for text in [
            "type: FILESYSTEM\nconfig: {directory: '/tmp'}\nprefix: ''\n".to_owned(),
            format!(
                "type: S3\nconfig:\n  bucket: b\n  endpoint: ''\n  region: ''\n  disable_dualstack: false\n  aws_sdk_auth: false\n  access_key: ''\n  insecure: false\n  signature_version2: false\n  secret_key: ''\n  session_token: ''\n  put_user_metadata: {{}}\n  http_config: {HTTP}\n  trace: {{enable: false}}\n  list_objects_version: ''\n  bucket_lookup_type: auto\n  send_content_md5: true\n  disable_multipart: false\n  part_size: 67108864\n  sse_config: {{type: '', kms_key_id: '', kms_encryption_context: {{}}, encryption_key: ''}}\n  sts_endpoint: ''\n  max_retries: 0\nprefix: ''\n"
            ),
            format!(
                "type: GCS\nconfig: {{bucket: b, service_account: '', use_grpc: false, grpc_conn_pool_size: 0, http_config: {HTTP}, chunk_size_bytes: 0, max_retries: 0}}\nprefix: ''\n"
            ),
            format!(
                "type: AZURE\nconfig:\n  storage_account: a\n  storage_account_key: ''\n  storage_connection_string: ''\n  storage_create_container: true\n  container: b\n  endpoint: ''\n  user_assigned_id: ''\n  max_retries: 0\n  reader_config: {{max_retry_requests: 0}}\n  pipeline_config: {{max_tries: 0, try_timeout: 0s, retry_delay: 0s, max_retry_delay: 0s}}\n  http_config: {HTTP}\nprefix: ''\n"
            ),
        ] {
            let config = BucketConfig::parse(&text, "x").unwrap();
            config.open(BucketMetrics::register(&mut Default::default())).unwrap();
        }
    }

    #[test]
    fn thanos_configurations_are_accepted() {
        let s3 = "type: s3\nconfig:\n  bucket: b\n  endpoint: s3.eu-west-1.amazonaws.com\n  access_key: a\n  secret_key: x\n  http_config:\n    idle_conn_timeout: 1m30s\n    tls_config: {insecure_skip_verify: true}\n  sse_config: {type: SSE-S3}\n  trace: {enable: false}\n  part_size: 67108864\nprefix: /tenants/a/\n";
        let config = BucketConfig::parse(s3, "x").unwrap();
        assert_eq!((config.name().as_str(), config.prefix.as_str()), ("b", "tenants/a"));
        config.open(BucketMetrics::register(&mut Default::default())).unwrap();
        for text in [
            "type: GCS\nconfig: {bucket: b, service_account: ''}\n",
            "type: AZURE\nconfig: {storage_account: a, storage_account_key: 'a2V5', container: c}\n",
            "type: AZURE\nconfig: {storage_connection_string: 'AccountName=a;AccountKey=a2V5;BlobEndpoint=http://h/a', container: c}\n",
        ] {
            BucketConfig::parse(text, "x").unwrap().open(BucketMetrics::register(&mut Default::default())).unwrap();
        }
    }

    #[test]
    fn errors_name_the_problem_and_contain_no_secrets() {
        let text = error("type: S3\nconfig:\n  buckt: b\n  secret_key: hunter2\n");
        assert!(text.contains("buckt") && text.contains("did you mean bucket?") && !text.contains("hunter2"), "{text}");
        assert!(error("type: AZUR\nconfig: {}\n").contains("did you mean AZURE?"));
        assert!(error("type: S3\n").contains("needs a config"));
        assert!(error("type: S3\nconfig: {endpoint: h}\n").contains("config has no bucket"));
        assert!(error("type: S3\nconfig: {bucket: 's3://b/x'}\n").contains("config.bucket: expected the name"));
        let text = error("type: S3\nconfig:\n  bucket: b\n  secret_key:hunter2\n");
        assert!(!text.contains("hunter2"), "{text}");
        assert!(error("type: S3\nconfig: {bucket: b}\nprefx: a\n").contains("prefx"));
    }
}
