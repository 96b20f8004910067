//! The endpoint file of Thanos: `--endpoint.sd-config` and `--endpoint.sd-config-file`.
//!
//! ```yaml
//! default_client_config: {tls_config: {enabled: true, ca_file: ca.pem}, server_name: stores, compression: none}
//! endpoints:
//!   - {address: "dns+stores.mon.svc.:10901"}
//!   - {address: "10.0.0.1:10901", strict: true}
//!   - {address: "dns+gateways.mon.svc.:10901", group: true, client_config: {…}}
//! ```

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;

use crate::watched::{read, yaml};
use crate::{Error, Target, WatchedFiles};

/// The content of an endpoint file.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EndpointFile {
    /// Default client settings, which also apply to endpoints given by flags.
    pub default_client_config: ClientConfig,
    /// The endpoints.
    pub endpoints: Vec<EndpointEntry>,
}

/// An endpoint or endpoint group.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EndpointEntry {
    /// A static address or a DNS target.
    #[serde(deserialize_with = "target")]
    pub address: Target,
    /// Whether the endpoint stays in the set if it fails. Strict endpoints need a static address, unless they are groups.
    #[serde(default)]
    pub strict: bool,
    /// Whether the addresses belong to interchangeable replicas.
    #[serde(default)]
    pub group: bool,
    /// gRPC service config, only for groups.
    #[serde(default)]
    pub service_config: Option<serde_json::Value>,
    /// Client settings that override the defaults.
    #[serde(default)]
    pub client_config: ClientConfig,
}

/// Client settings for connections to endpoints. Missing values are inherited from the defaults of the file, then from the flags.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClientConfig {
    /// TLS.
    pub tls_config: TlsConfig,
    /// The expected name in the server's certificate. The default is the host of the address.
    pub server_name: Option<String>,
    /// Compression of requests.
    pub compression: Option<Compression>,
}

/// TLS settings in a [`ClientConfig`].
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TlsConfig {
    /// Whether to use TLS. If not set, TLS is used if a file is set or `insecure_skip_verify` is true.
    pub enabled: Option<bool>,
    /// Disables verification of the server's certificate.
    pub insecure_skip_verify: Option<bool>,
    /// File with the client certificate.
    pub cert_file: Option<PathBuf>,
    /// File with the private key of the client certificate.
    pub key_file: Option<PathBuf>,
    /// File with the CA certificates for verifying the server.
    pub ca_file: Option<PathBuf>,
    /// Minimum TLS version, `1.0` to `1.3` or `TLS10` to `TLS13`. Versions below 1.2 are treated as 1.2.
    pub min_version: Option<String>,
}

/// Compression of requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// Snappy.
    Snappy,
}

fn target<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Target, D::Error> {
    let text = String::deserialize(deserializer)?;
    text.parse().map_err(serde::de::Error::custom)
}

impl EndpointFile {
    /// Parses the content of an endpoint file. `origin` names the file in errors.
    ///
    /// # Errors
    /// [`Error::Content`] if the content is not valid YAML, has an unknown key or an invalid address, or combines settings that exclude each other.
    pub fn parse(text: &str, origin: &Path) -> Result<Self, Error> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let file: Self = yaml(origin, text)?;
        for entry in &file.endpoints {
            entry.check().map_err(|problem| Error::Content {
                path: origin.to_owned(),
                problem: format!("endpoint {}: {problem}", entry.address),
            })?;
        }
        Ok(file)
    }

    /// Reads and watches a file. `poll` is `--endpoint.sd-config-reload-interval` of Thanos (5 min). If the file
    /// becomes empty, the previous content stays in use.
    ///
    /// # Errors
    /// See [`WatchedFiles::start`].
    pub fn watch(path: PathBuf, poll: Duration) -> Result<WatchedFiles<Self>, Error> {
        let file = path.clone();
        WatchedFiles::start(&[path], poll, move |before| {
            let text = read(&file)?;
            if before.is_some() && farview_config::yaml::is_blank(&text) {
                // Other programs may truncate the file before writing it. This must not remove all endpoints.
                let problem = "the file became empty; to remove all endpoints, use `endpoints: []`".to_owned();
                return Err(Error::Content { path: file.clone(), problem });
            }
            Self::parse(&text, &file)
        })
    }

    /// Returns the client settings for an endpoint, with the defaults of this file.
    pub fn client_config(&self, entry: &EndpointEntry) -> ClientConfig {
        entry.client_config.clone().over(&self.default_client_config)
    }
}

impl ClientConfig {
    /// Returns the settings with missing values taken from `below`.
    fn over(self, below: &Self) -> Self {
        let tls = self.tls_config;
        let lower = below.tls_config.clone();
        Self {
            tls_config: TlsConfig {
                enabled: tls.enabled.or(lower.enabled),
                insecure_skip_verify: tls.insecure_skip_verify.or(lower.insecure_skip_verify),
                cert_file: tls.cert_file.or(lower.cert_file),
                key_file: tls.key_file.or(lower.key_file),
                ca_file: tls.ca_file.or(lower.ca_file),
                min_version: tls.min_version.or(lower.min_version),
            },
            server_name: self.server_name.or_else(|| below.server_name.clone()),
            compression: self.compression.or(below.compression),
        }
    }

    /// Returns whether to use TLS, or `None` if no setting determines it.
    pub fn speaks_tls(&self) -> Option<bool> {
        let TlsConfig { enabled, insecure_skip_verify, cert_file, key_file, ca_file, .. } = &self.tls_config;
        let is_meant =
            *insecure_skip_verify == Some(true) || [cert_file, key_file, ca_file].iter().any(|f| f.is_some());
        enabled.or(is_meant.then_some(true))
    }
}

impl EndpointEntry {
    fn check(&self) -> Result<(), &'static str> {
        if self.strict && self.address.is_dynamic() && !self.group {
            return Err("strict needs a static address or a group");
        }
        if self.service_config.is_some() && !self.group {
            return Err("service_config is for groups only");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<EndpointFile, String> {
        EndpointFile::parse(text, Path::new("endpoints.yaml")).map_err(|error| error.to_string())
    }

    #[test]
    fn every_key_is_read() {
        let file = parse(
            r#"
default_client_config:
  tls_config: {enabled: true, insecure_skip_verify: false, cert_file: c.pem, key_file: k.pem, ca_file: ca.pem, min_version: "TLS13"}
  server_name: stores
  compression: snappy
endpoints:
  - address: dns+stores.mon.svc.:10901
  - address: 10.0.0.1:10901
    strict: true
    client_config: {tls_config: {enabled: false}, compression: none}
  - address: dns+gateways:10901
    group: true
    strict: true
    service_config: {loadBalancingPolicy: round_robin}
"#,
        )
        .unwrap();
        assert_eq!(file.endpoints.len(), 3);
        let of = |at: usize| file.client_config(&file.endpoints[at]);
        assert_eq!(of(0).compression, Some(Compression::Snappy));
        assert_eq!((of(0).speaks_tls(), of(1).speaks_tls()), (Some(true), Some(false)));
        assert!(file.endpoints[2].group && file.endpoints[2].service_config.is_some());
        assert_eq!(parse("").unwrap(), EndpointFile::default());
        assert_eq!(parse(r#"{"endpoints": [{"address": "a:1"}]}"#).unwrap().endpoints.len(), 1);
    }

    #[test]
    fn endpoints_inherit_missing_client_settings() {
        let of = |default: &str, own: &str| {
            let file = parse(&format!(
                "default_client_config: {default}\nendpoints: [{{address: 'a:1', service_config: '', client_config: {own}}}]"
            ));
            let file = file.unwrap();
            file.client_config(&file.endpoints[0])
        };
        let tls = "{tls_config: {enabled: true, ca_file: ca.pem}, server_name: stores}";
        let own = of(tls, "{compression: none, server_name: other, tls_config: {min_version: TLS13}}");
        assert_eq!((own.speaks_tls(), own.server_name.as_deref()), (Some(true), Some("other")));
        assert_eq!(own.tls_config.ca_file.as_deref(), Some(Path::new("ca.pem")));
        for (default, own, speaks) in [
            ("{tls_config: {ca_file: ca.pem}}", "", Some(true)),
            ("", "{tls_config: {insecure_skip_verify: true}}", Some(true)),
            ("{tls_config: {enabled: false, ca_file: ca.pem}}", "", Some(false)),
            ("{compression: ''}", "{tls_config: {enabled: , ca_file: ''}}", None),
        ] {
            assert_eq!(of(default, own).speaks_tls(), speaks, "{default} {own}");
        }
    }

    #[test]
    fn errors_name_the_problem() {
        for (text, says) in [
            ("endpoints: [{address: dns+a:1, strict: true}]", "dns+a:1: strict needs a static address"),
            ("endpoints: [{address: a:1, service_config: {}}]", "service_config is for groups"),
            ("endpoints: [{address: a}]", "port is missing"),
            ("endpoints: [{strict: true}]", "address"),
            ("endpoints: [{address: a:1, stric: true}]", "stric"),
            ("endpoint: []", "endpoint"),
            ("endpoints: [{", "endpoints.yaml"),
            ("endpoints: [{address: a:1, client_config: {compression: zip}}]", "zip"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(says), "{text}: {error}");
        }
    }
}
