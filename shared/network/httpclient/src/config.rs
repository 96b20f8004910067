//! The settings of an HTTP client. They have the keys of Prometheus' `http_config` and those of Thanos.

use crate::sigv4::SigV4Config;
use farview_config::tls::TlsClientSection;
use farview_config::{Secret, read_secret};
use reqwest::dns::Resolve;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use url::Url;

/// The settings of an HTTP client. Fields with an underscore are accepted and ignored.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpClientConfig {
    pub(crate) basic_auth: BasicAuth,
    pub(crate) authorization: Authorization,
    pub(crate) bearer_token: Option<Secret>,
    pub(crate) bearer_token_file: Option<PathBuf>,
    pub(crate) oauth2: Option<Box<OAuth2Config>>,
    pub(crate) sigv4: Option<SigV4Config>,
    pub(crate) tls_config: TlsClientSection,
    pub(crate) proxy_url: Option<Secret>,
    pub(crate) no_proxy: String,
    pub(crate) proxy_from_environment: bool,
    pub(crate) proxy_connect_header: BTreeMap<String, Vec<Secret>>,
    pub(crate) http_headers: BTreeMap<String, HeaderValues>,
    pub(crate) follow_redirects: Option<bool>,
    pub(crate) transport_config: TransportConfig,
    #[serde(rename = "enable_http2")]
    _enable_http2: IgnoredAny,
    #[serde(skip)]
    pub(crate) resolver: Option<Resolver>,
}

/// Replaces the resolver of the system.
#[derive(Clone)]
pub(crate) struct Resolver(pub(crate) Arc<dyn Resolve>);

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Resolver")
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct BasicAuth {
    pub(crate) username: Option<Secret>,
    pub(crate) username_file: Option<PathBuf>,
    pub(crate) password: Option<Secret>,
    pub(crate) password_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Authorization {
    pub(crate) r#type: Option<String>,
    pub(crate) credentials: Option<Secret>,
    pub(crate) credentials_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct HeaderValues {
    pub(crate) values: Vec<Secret>,
    pub(crate) secrets: Vec<Secret>,
    pub(crate) files: Vec<PathBuf>,
}

/// Go's transport settings, which Thanos has.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TransportConfig {
    pub(crate) max_idle_conns_per_host: usize,
    #[serde(rename = "max_idle_conns")]
    _max_idle_conns: IgnoredAny,
    #[serde(rename = "idle_conn_timeout")]
    _idle_conn_timeout: IgnoredAny,
    #[serde(rename = "response_header_timeout")]
    _response_header_timeout: IgnoredAny,
    #[serde(rename = "expect_continue_timeout")]
    _expect_continue_timeout: IgnoredAny,
    #[serde(rename = "max_conns_per_host")]
    _max_conns_per_host: IgnoredAny,
    #[serde(rename = "disable_compression")]
    _disable_compression: IgnoredAny,
    #[serde(rename = "tls_handshake_timeout")]
    _tls_handshake_timeout: IgnoredAny,
    #[serde(rename = "dialer_timeout")]
    _dialer_timeout: IgnoredAny,
}

impl HttpClientConfig {
    /// Replaces the TLS settings.
    #[must_use]
    pub fn with_tls(self, tls_config: TlsClientSection) -> Self {
        Self { tls_config, ..self }
    }

    /// Moves user and password from a URL to the settings, because the URL appears in logs and errors.
    #[must_use]
    pub fn with_user_of(mut self, url: &mut Url) -> Self {
        let decoded = |text: &str| Secret::new(percent_encoding::percent_decode_str(text).decode_utf8_lossy());
        if self.basic_auth.username.is_none() && self.basic_auth.username_file.is_none() && !url.username().is_empty() {
            let username = Some(decoded(url.username()));
            let password = url.password().map(decoded);
            self.basic_auth = BasicAuth { username, password, ..BasicAuth::default() };
        }
        // This fails only for URLs without a host, which have no user either.
        let _ = url.set_username("").and_then(|()| url.set_password(None));
        self
    }

    /// Returns redirects to the caller.
    #[must_use]
    pub fn without_redirects(self) -> Self {
        Self { follow_redirects: Some(false), ..self }
    }

    /// Looks up host names with this resolver instead of that of the system.
    #[must_use]
    pub fn with_resolver(self, resolver: Arc<dyn Resolve>) -> Self {
        Self { resolver: Some(Resolver(resolver)), ..self }
    }

    /// Keeps at least `count` idle connections to each host.
    #[must_use]
    pub fn with_idle_connections(mut self, count: usize) -> Self {
        let transport = &mut self.transport_config;
        transport.max_idle_conns_per_host = transport.max_idle_conns_per_host.max(count);
        self
    }
}

/// Returns a secret from the settings or else from its file. Files are read for every request, so that they can be rotated.
pub(crate) fn secret(text: Option<&Secret>, file: Option<&PathBuf>, key: &str) -> Result<Option<Secret>, String> {
    let read = |path: &PathBuf| {
        read_secret(path).map_err(|cause| format!("cannot read {key} from {}: {cause}", path.display()))
    };
    text.cloned().map(Ok).or_else(|| file.map(read)).transpose()
}

/// Adds a header. Its value is not shown in errors.
///
/// # Errors
/// If the name or the value contains an invalid character.
pub fn add_header(headers: &mut HeaderMap, name: &str, value: &str) -> Result<(), String> {
    let header = name.parse::<HeaderName>().ok().zip(value.parse::<HeaderValue>().ok());
    let (name, mut value) = header.ok_or_else(|| format!("the header {name:?} has an invalid name or value"))?;
    value.set_sensitive(true);
    headers.append(name, value);
    Ok(())
}

/// The settings of OAuth 2.0.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct OAuth2Config {
    pub(crate) client_id: String,
    pub(crate) client_secret: Option<Secret>,
    pub(crate) client_secret_file: Option<PathBuf>,
    pub(crate) scopes: Vec<String>,
    pub(crate) token_url: String,
    pub(crate) endpoint_params: BTreeMap<String, Secret>,
    pub(crate) grant_type: Option<String>,
    /// TLS and the proxy for the requests to `token_url`.
    #[serde(rename = "*")]
    pub(crate) client: HttpClientConfig,
}
