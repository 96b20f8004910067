//! S3 and compatible object stores.

use super::{environment, inconsistent, retry};
use crate::client::{Clock, Connector, HttpConfig};
use crate::settings::Settings;
use crate::signing::{Signing, SigningConnector, metadata_header};
use crate::uploads::{Client, NO_PARTS};
use base64::Engine;
use farview_config::{Error, Secret};
use http::{HeaderMap, HeaderValue};
use object_store::ClientOptions;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredentialProvider};
use object_store::client::HttpConnector;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::OnceCell;

#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct S3 {
    pub(super) bucket: String,
    pub(super) endpoint: String,
    region: String,
    disable_dualstack: bool,
    aws_sdk_auth: bool,
    access_key: Secret,
    secret_key: Secret,
    session_token: Secret,
    insecure: bool,
    signature_version2: bool,
    put_user_metadata: BTreeMap<String, String>,
    http_config: HttpConfig,
    trace: Trace,
    list_objects_version: String,
    bucket_lookup_type: String,
    send_content_md5: bool,
    disable_multipart: bool,
    part_size: u64,
    sse_config: Sse,
    sts_endpoint: String,
    max_retries: usize,
}

impl Default for S3 {
    fn default() -> Self {
        Self {
            bucket: String::new(),
            endpoint: String::new(),
            region: String::new(),
            disable_dualstack: false,
            aws_sdk_auth: false,
            access_key: Secret::default(),
            secret_key: Secret::default(),
            session_token: Secret::default(),
            insecure: false,
            signature_version2: false,
            put_user_metadata: BTreeMap::new(),
            http_config: HttpConfig::default(),
            trace: Trace::default(),
            list_objects_version: String::new(),
            bucket_lookup_type: "auto".to_owned(),
            send_content_md5: true,
            disable_multipart: false,
            part_size: 64 << 20,
            sse_config: Sse::default(),
            sts_endpoint: String::new(),
            max_retries: 0,
        }
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Trace {
    enable: bool,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Sse {
    r#type: String,
    kms_key_id: String,
    kms_encryption_context: BTreeMap<String, String>,
    encryption_key: PathBuf,
}

/// The address of a bucket according to the YAML and the environment.
struct Address {
    /// Scheme and host, or `None` if `object_store` derives them from the region.
    endpoint: Option<String>,
    virtual_hosted: bool,
    region: Option<String>,
}

impl S3 {
    pub(super) fn open(&self, clock: &Clock) -> Result<Client, Error> {
        let env = environment("AWS_");
        let connector = Connector::new(&self.http_config, clock)?;
        let builder = self.builder(&env)?.with_http_connector(connector.for_tokens());
        let address = self.address(&env)?;
        let invalid = |error: object_store::Error| inconsistent("S3", error);
        let credentials = builder.clone().build().map_err(invalid)?.credentials().clone();
        let builder = builder.with_credentials(Arc::clone(&credentials)).with_http_connector(connector.clone());
        let is_on = |key| builder.get_config_value(&key).is_some_and(|value| value == "true");
        // Requests to public buckets are not signed, and directory buckets need signatures of a different kind.
        if is_on(AmazonS3ConfigKey::SkipSignature) || is_on(AmazonS3ConfigKey::S3Express) {
            return Ok(Client::with_uploads(builder.build().map_err(invalid)?));
        }
        let signing = Signing {
            region: OnceCell::new_with(address.region.clone()),
            fallback_region: env.get("aws_region").or_else(|| env.get("aws_default_region")).cloned(),
            bucket_url: self.bucket_url(&address),
            object_headers: self.object_headers()?,
            md5: self.send_content_md5,
            sign_payload: !is_on(AmazonS3ConfigKey::UnsignedPayload),
            request_payer: is_on(AmazonS3ConfigKey::RequestPayer),
            credentials,
        };
        let connector = SigningConnector { connector, signing: Arc::new(signing) };
        let client = connector.connect(&ClientOptions::default()).map_err(invalid)?;
        let builder = builder.with_skip_signature(true).with_http_connector(connector);
        let mut bucket = Client::with_uploads(builder.build().map_err(invalid)?);
        bucket.settings = Some(Settings { client, bucket_url: self.bucket_url(&address) });
        Ok(bucket)
    }

    /// Creates the settings of the client. The environment only provides settings that are not in the YAML: blocks must not be sent to
    /// another server than the configured one.
    fn builder(&self, env: &BTreeMap<String, String>) -> Result<AmazonS3Builder, Error> {
        if self.access_key.is_empty() != self.secret_key.is_empty() {
            return Err(inconsistent("access_key", "set both access_key and secret_key, or neither"));
        }
        for (set, key, instead) in [
            (self.signature_version2, "signature_version2: true", "requests are signed with version 4"),
            (self.list_objects_version == "v1", "list_objects_version: v1", "objects are listed with version 2"),
        ] {
            if set {
                tracing::warn!("objstore: {key} has no effect: {instead}");
            }
        }
        let env = &self.with_usual_names(env);
        let address = self.address(env)?;
        let mut builder = AmazonS3Builder::new();
        for (name, value) in env {
            let Ok(key) = name.parse::<AmazonS3ConfigKey>() else { continue };
            use AmazonS3ConfigKey as Key;
            let is_configured = match key {
                Key::AccessKeyId | Key::SecretAccessKey | Key::Token | Key::SkipSignature => {
                    !self.access_key.is_empty()
                }
                Key::StsEndpoint => !self.sts_endpoint.is_empty(),
                Key::Encryption(_) => !self.sse_config.r#type.is_empty(),
                Key::Bucket
                | Key::Endpoint
                | Key::S3Endpoint
                | Key::Region
                | Key::DefaultRegion
                | Key::VirtualHostedStyleRequest
                | Key::Client(_) => true,
                _ => false,
            };
            if !is_configured {
                builder = builder.with_config(key, value);
            }
        }
        if let Some(endpoint) = &address.endpoint {
            builder =
                builder.with_allow_http(endpoint.starts_with("http://")).with_endpoint(match address.virtual_hosted {
                    true => endpoint.replacen("://", &format!("://{}.", self.bucket), 1),
                    false => endpoint.clone(),
                });
        }
        if !self.sts_endpoint.is_empty() {
            let full = self.sts_endpoint.contains("://");
            let url = if full { self.sts_endpoint.clone() } else { format!("https://{}", self.sts_endpoint) };
            builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, url);
        }
        builder = builder
            .with_bucket_name(&self.bucket)
            .with_region(address.region.as_deref().unwrap_or("us-east-1"))
            .with_virtual_hosted_style_request(address.virtual_hosted)
            .with_retry(retry(self.max_retries))
            // Some servers do not support deleting several objects with one request.
            .with_disable_bulk_delete(true);
        if !self.access_key.is_empty() {
            builder =
                builder.with_access_key_id(self.access_key.expose()).with_secret_access_key(self.secret_key.expose());
            if !self.session_token.is_empty() {
                builder = builder.with_token(self.session_token.expose());
            }
        } else if !self.prefers_environment(env)
            && let Some(profile) = super::aws_profile::Profile::find(env, self.aws_sdk_auth)
                .map_err(|text| inconsistent("AWS_PROFILE", text))?
        {
            builder = builder.with_credentials(Arc::new(profile));
        }
        self.sse_config.apply(builder)
    }

    /// Returns whether the environment has credentials that come before those of a profile. A web identity does so only in the SDK of AWS.
    fn prefers_environment(&self, env: &BTreeMap<String, String>) -> bool {
        env.contains_key("aws_access_key_id") || self.aws_sdk_auth && env.contains_key("aws_web_identity_token_file")
    }

    /// Adds the usual variables for those that are set only with an older name.
    fn with_usual_names(&self, env: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let mut all = env.clone();
        let keys = [("aws_access_key", "aws_access_key_id"), ("aws_secret_key", "aws_secret_access_key")];
        for (old, usual) in keys.into_iter().chain(self.aws_sdk_auth.then_some(("aws_default_profile", "aws_profile")))
        {
            if let Some(value) = env.get(old) {
                all.entry(usual.to_owned()).or_insert_with(|| value.clone());
            }
        }
        all
    }

    /// Returns the size of the parts of an uploaded file, in bytes.
    pub(super) fn parts(&self) -> u64 {
        match self.part_size {
            _ if self.disable_multipart => NO_PARTS,
            0 => 128 << 20,
            size => size.max(5 << 20),
        }
    }

    fn address(&self, env: &BTreeMap<String, String>) -> Result<Address, Error> {
        let from_environment = || ["aws_endpoint_url_s3", "aws_endpoint_url"].iter().find_map(|name| env.get(*name));
        let from_yaml = Some(&self.endpoint).filter(|text| !text.is_empty());
        let text = from_yaml.or_else(from_environment).map_or("", |text| text.trim_end_matches('/'));
        let (scheme, host) = match text.split_once("://") {
            Some((scheme, host)) => (scheme, host),
            None => (if self.insecure { "http" } else { "https" }, text),
        };
        if host.contains('/') || !matches!(scheme, "http" | "https") {
            return Err(inconsistent("endpoint", "expected host or host:port, for example s3.eu-west-1.amazonaws.com"));
        }
        let name = host.split(':').next().unwrap_or_default();
        let amazon = name.is_empty() || name.ends_with(".amazonaws.com") || name.ends_with(".amazonaws.com.cn");
        let virtual_hosted = match self.bucket_lookup_type.as_str() {
            // Wildcard certificates do not cover bucket names with dots.
            "" | "auto" => {
                (amazon || is_aliyun(name) || name == "storage.googleapis.com")
                    && !(scheme == "https" && self.bucket.contains('.'))
            }
            "virtual-hosted" => true,
            "path" => false,
            other => {
                return Err(inconsistent(
                    "bucket_lookup_type",
                    format!("{other:?} is not one of auto, virtual-hosted, path"),
                ));
            }
        };
        let region = Some(self.region.as_str()).filter(|region| !region.is_empty()).or_else(|| region_of(host));
        let endpoint = match host {
            "" if region.is_some_and(|region| region.starts_with("cn-")) => {
                Some(format!("{scheme}://s3.{}.amazonaws.com.cn", region.unwrap_or_default()))
            }
            // With a region, `object_store` builds the address of the region.
            "" | "s3.amazonaws.com" if region.is_some() && scheme == "https" => None,
            "" => Some(format!("{scheme}://s3.amazonaws.com")),
            host => Some(format!("{scheme}://{host}")),
        };
        Ok(Address { endpoint, virtual_hosted, region: region.map(str::to_owned) })
    }

    /// Returns the URL of the bucket to which requests for its region are sent.
    fn bucket_url(&self, address: &Address) -> String {
        let endpoint = address.endpoint.as_deref().unwrap_or("https://s3.amazonaws.com");
        match address.virtual_hosted && (self.bucket_lookup_type == "virtual-hosted" || is_aliyun(endpoint)) {
            true => format!("{}/", endpoint.replacen("://", &format!("://{}.", self.bucket), 1)),
            false => format!("{endpoint}/{}", self.bucket),
        }
    }

    /// Returns the configured headers of new objects.
    fn object_headers(&self) -> Result<HeaderMap, Error> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.put_user_metadata {
            match (metadata_header(name), HeaderValue::from_str(value)) {
                (Some(name), Ok(value)) => headers.insert(name, value),
                _ => return Err(inconsistent("put_user_metadata", format!("{name:?} cannot be sent as a header"))),
            };
        }
        let context = &self.sse_config.kms_encryption_context;
        if !context.is_empty() && self.sse_config.r#type == "SSE-KMS" {
            let json = serde_json::to_vec(context).map_err(|error| inconsistent("kms_encryption_context", error))?;
            let text = base64::engine::general_purpose::STANDARD.encode(json);
            let value = HeaderValue::try_from(text).map_err(|error| inconsistent("kms_encryption_context", error))?;
            headers.insert("x-amz-server-side-encryption-context", value);
        }
        Ok(headers)
    }
}

/// Returns whether an address belongs to Alibaba Cloud, which refuses the name of a bucket in the path.
fn is_aliyun(address: &str) -> bool {
    address.split(':').any(|part| part.ends_with(".aliyuncs.com"))
}

/// Returns the region in a host name of Amazon, such as `s3.eu-west-1.amazonaws.com` or `s3-eu-west-1.amazonaws.com`.
fn region_of(host: &str) -> Option<&str> {
    let is_region = |name: &&str| {
        let mut parts = name.split('-');
        parts.next().is_some_and(|part| part.len() == 2 && part.bytes().all(|byte| byte.is_ascii_lowercase()))
            && parts.next_back().is_some_and(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()))
            && parts.next().is_some()
    };
    let host = host.split(':').next()?;
    let name = host.strip_suffix(".cn").unwrap_or(host).strip_suffix(".amazonaws.com")?;
    name.split('.').map(|part| part.strip_prefix("s3-").unwrap_or(part)).find(is_region)
}

impl Sse {
    fn apply(&self, builder: AmazonS3Builder) -> Result<AmazonS3Builder, Error> {
        Ok(match self.r#type.as_str() {
            "" => builder,
            "SSE-S3" => {
                let key: AmazonS3ConfigKey =
                    "aws_server_side_encryption".parse().map_err(|error| inconsistent("sse_config", error))?;
                builder.with_config(key, "AES256")
            }
            "SSE-KMS" => builder.with_sse_kms_encryption(&self.kms_key_id),
            "SSE-C" => {
                let path = &self.encryption_key;
                let key = std::fs::read(path).map_err(|reason| Error::Read { path: path.clone(), reason })?;
                if key.len() != 32 {
                    let text = format!("{} has {} bytes, expected 32", path.display(), key.len());
                    return Err(inconsistent("sse_config.encryption_key", text));
                }
                builder.with_ssec_encryption(base64::engine::general_purpose::STANDARD.encode(key))
            }
            other => {
                return Err(inconsistent("sse_config.type", format!("{other:?} is not one of SSE-S3, SSE-KMS, SSE-C")));
            }
        })
    }
}

/// Returns the credentials that a bucket without keys in its configuration would have.
pub(crate) fn aws_credentials(profile: Option<&str>, region: &str) -> Result<AwsCredentialProvider, Error> {
    let mut env = environment("AWS_");
    env.extend(profile.map(|profile| ("aws_profile".to_owned(), profile.to_owned())));
    let settings = S3 { bucket: "none".to_owned(), region: region.to_owned(), ..S3::default() };
    let connector = Connector::new(&settings.http_config, &Clock::default())?;
    let store = settings.builder(&env)?.with_http_connector(connector).build();
    Ok(store.map_err(|error| inconsistent("AWS", error))?.credentials().clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_are_found_in_host_names_of_amazon() {
        for (host, region) in [
            ("s3.eu-west-1.amazonaws.com", Some("eu-west-1")),
            ("s3-eu-west-1.amazonaws.com:443", Some("eu-west-1")),
            ("s3.dualstack.us-gov-west-1.amazonaws.com", Some("us-gov-west-1")),
            ("bucket.vpce-0e25-argc85vg.s3.ap-south-1.vpce.amazonaws.com", Some("ap-south-1")),
            ("s3.cn-north-1.amazonaws.com.cn", Some("cn-north-1")),
            ("s3.amazonaws.com", None),
            ("minio.my-eu-1.svc", None),
            ("", None),
        ] {
            assert_eq!(region_of(host), region, "{host}");
        }
    }

    fn s3(text: &str) -> S3 {
        farview_config::yaml::from_str(&format!("{{bucket: b, {text}}}"), "test").unwrap()
    }

    fn env(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| (name.to_lowercase(), (*value).to_owned())).collect()
    }

    #[tokio::test]
    async fn credentials_are_chosen_in_the_order_of_thanos() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            std::fs::write(dir.path().join(name), text).unwrap();
            dir.path().join(name).display().to_string()
        };
        let keys = |id: &str| format!("aws_access_key_id={id}\naws_secret_access_key=s\n");
        let credentials = file("credentials", &format!("[default]\n{}[p]\n{}", keys("file"), keys("profile")));
        let config = file("config", &format!("[profile k]\n{}", keys("config")));
        let process = file("process", "[default]\ncredential_process=keys\n");
        let builder = |is_sdk: bool, more: &[(&str, &str)]| {
            let files = [("AWS_SHARED_CREDENTIALS_FILE", credentials.as_str()), ("AWS_CONFIG_FILE", &config)];
            s3(&format!("aws_sdk_auth: {is_sdk}")).builder(&env(&[&files, more].concat()))
        };
        let key = async |is_sdk, more: &[(&str, &str)]| {
            let store = builder(is_sdk, more).unwrap().build().unwrap();
            store.credentials().get_credential().await.unwrap().key_id.clone()
        };
        assert_eq!(key(false, &[("AWS_ACCESS_KEY", "old"), ("AWS_SECRET_KEY", "s")]).await, "old");
        assert_eq!(key(false, &[("AWS_DEFAULT_PROFILE", "p")]).await, "file");
        assert_eq!(key(true, &[("AWS_DEFAULT_PROFILE", "p")]).await, "profile");
        assert_eq!(key(true, &[("AWS_PROFILE", "k")]).await, "config");
        assert!(builder(true, &[("AWS_SHARED_CREDENTIALS_FILE", &process)]).is_err());
        let web = [("AWS_WEB_IDENTITY_TOKEN_FILE", "token"), ("AWS_ROLE_ARN", "arn")];
        assert_eq!(key(false, &web).await, "file");
        let provider = format!("{:?}", builder(true, &web).unwrap().build().unwrap().credentials());
        assert!(provider.contains("WebIdentity"), "{provider}");
    }

    #[test]
    fn the_environment_does_not_override_the_yaml() {
        let env = env(&[
            ("AWS_ACCESS_KEY_ID", "their"),
            ("AWS_SECRET_ACCESS_KEY", "key"),
            ("AWS_SESSION_TOKEN", "token"),
            ("AWS_ENDPOINT_URL_S3", "http://elsewhere:1"),
            ("AWS_ENDPOINT_URL", "http://elsewhere:2"),
            ("AWS_REGION", "mars-1"),
            ("AWS_BUCKET", "other"),
            ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true"),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_SKIP_SIGNATURE", "true"),
            ("AWS_ROLE_ARN", "arn"),
        ]);
        use AmazonS3ConfigKey as Key;
        let value = |yaml: &str, key: Key| s3(yaml).builder(&env).unwrap().get_config_value(&key);
        let whole = "endpoint: 'minio:9000', access_key: ours, secret_key: s, region: here";
        for (key, expected) in [
            (Key::AccessKeyId, Some("ours")),
            (Key::SecretAccessKey, Some("s")),
            (Key::Token, None),
            (Key::Endpoint, Some("https://minio:9000")),
            (Key::S3Endpoint, None),
            (Key::Region, Some("here")),
            (Key::Bucket, Some("b")),
            (Key::VirtualHostedStyleRequest, Some("false")),
            (Key::SkipSignature, Some("false")),
            (Key::RoleArn, Some("arn")),
        ] {
            assert_eq!(value(whole, key).as_deref(), expected, "{key:?}");
        }
        for (key, expected) in [
            (Key::AccessKeyId, Some("their")),
            (Key::Token, Some("token")),
            (Key::Endpoint, Some("http://elsewhere:1")),
            (Key::SkipSignature, Some("true")),
        ] {
            assert_eq!(value("", key).as_deref(), expected, "{key:?}");
        }
    }

    #[test]
    fn addresses_depend_on_endpoint_region_and_bucket_name() {
        let none = BTreeMap::new();
        for (yaml, endpoint, virtual_hosted, region, bucket_url) in [
            ("region: eu-west-1", None, true, Some("eu-west-1"), "https://s3.amazonaws.com/b"),
            ("endpoint: s3.amazonaws.com", Some("https://s3.amazonaws.com"), true, None, "https://s3.amazonaws.com/b"),
            (
                "endpoint: oss-cn-beijing.aliyuncs.com",
                Some("https://oss-cn-beijing.aliyuncs.com"),
                true,
                None,
                "https://b.oss-cn-beijing.aliyuncs.com/",
            ),
            (
                "endpoint: storage.googleapis.com",
                Some("https://storage.googleapis.com"),
                true,
                None,
                "https://storage.googleapis.com/b",
            ),
            ("endpoint: 'minio:9000/'", Some("https://minio:9000"), false, None, "https://minio:9000/b"),
            ("endpoint: 'minio:9000', insecure: true", Some("http://minio:9000"), false, None, "http://minio:9000/b"),
            ("endpoint: 'http://minio:9000'", Some("http://minio:9000"), false, None, "http://minio:9000/b"),
            (
                "endpoint: oss.example, bucket_lookup_type: virtual-hosted",
                Some("https://oss.example"),
                true,
                None,
                "https://b.oss.example/",
            ),
            (
                "endpoint: s3.eu-west-1.amazonaws.com",
                Some("https://s3.eu-west-1.amazonaws.com"),
                true,
                Some("eu-west-1"),
                "https://s3.eu-west-1.amazonaws.com/b",
            ),
        ] {
            let config = s3(yaml);
            let address = config.address(&none).unwrap();
            assert_eq!((address.endpoint.as_deref(), address.virtual_hosted), (endpoint, virtual_hosted), "{yaml}");
            assert_eq!(
                (address.region.as_deref(), config.bucket_url(&address).as_str()),
                (region, bucket_url),
                "{yaml}"
            );
        }
        let dotted = S3 { bucket: "a.b".to_owned(), region: "eu-west-1".to_owned(), ..S3::default() };
        assert!(!dotted.address(&none).unwrap().virtual_hosted, "no certificate covers a.b.s3.eu-west-1.amazonaws.com");
        assert!(s3("endpoint: 'minio:9000/b'").address(&none).is_err());
    }
}
