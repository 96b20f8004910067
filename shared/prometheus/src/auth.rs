//! Authentication and TLS for HTTP requests, in Thanos' format. The ruler uses them too.

use crate::error;
use farview_config::tls::{Clients, TlsClientSection};
use farview_config::{Error, Secret, read_secret, redact_url};
use farview_model::ErrorKind;
use farview_storeapi::StoreError;
use rustls::ClientConfig;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::path::PathBuf;
use std::time::Duration;
use url::Url;

/// The YAML of `--prometheus.http-client(-file)`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpClientConfig {
    /// User and password.
    pub basic_auth: Option<BasicAuth>,
    /// The bearer token.
    pub bearer_token: Option<Secret>,
    /// The file with the bearer token.
    pub bearer_token_file: Option<PathBuf>,
    /// The URL of a proxy.
    pub proxy_url: Option<String>,
    /// The TLS files.
    pub tls_config: TlsClientSection,
    /// The settings for connections.
    pub transport_config: TransportConfig,
}

/// User and password.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BasicAuth {
    username: String,
    password: Option<Secret>,
    password_file: Option<PathBuf>,
}

/// Go's HTTP transport settings. Fields with an underscore are accepted for compatibility and ignored.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TransportConfig {
    /// 0 means 2, as in Go.
    max_idle_conns_per_host: usize,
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

/// Default number of idle connections that are kept open.
const IDLE_PER_HOST: usize = 2;

/// Credentials for Prometheus. Credential files are read for every request, so that they can be rotated.
#[derive(Debug, Clone, Default)]
pub struct Auth {
    config: HttpClientConfig,
}

fn read(path: &std::path::Path, what: &str) -> Result<Secret, StoreError> {
    read_secret(path)
        .map_err(|cause| error(ErrorKind::Unavailable, format!("cannot read {what} from {}: {cause}", path.display())))
}

impl BasicAuth {
    /// Returns whether any field is set. Templates may leave all of them blank.
    fn is_given(&self) -> bool {
        !self.username.is_empty() || self.password.is_some() || self.password_file.is_some()
    }
}

impl Auth {
    /// Creates the credentials of a configuration.
    pub fn new(config: HttpClientConfig) -> Self {
        let basic_auth = config.basic_auth.filter(BasicAuth::is_given);
        Self { config: HttpClientConfig { basic_auth, ..config } }
    }

    /// Keeps at least `count` idle connections to each host.
    #[must_use]
    pub fn with_idle_connections(mut self, count: usize) -> Self {
        let transport = &mut self.config.transport_config;
        transport.max_idle_conns_per_host = transport.max_idle_conns_per_host.max(count);
        self
    }

    /// Moves user and password from the URL to the credentials, because the URL appears in logs and errors.
    pub fn with_user_of(mut self, url: &mut Url) -> Self {
        let decoded = |text: &str| percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned();
        if self.config.basic_auth.is_none() && !url.username().is_empty() {
            let (username, password) = (decoded(url.username()), url.password().map(|text| Secret::new(decoded(text))));
            self.config.basic_auth = Some(BasicAuth { username, password, password_file: None });
        }
        // This fails only for URLs without a host, which have no user either.
        let _ = url.set_username("").and_then(|()| url.set_password(None));
        self
    }

    /// Creates two clients, one for general use and one for remote read. Both are replaced when their TLS files change.
    pub fn clients(&self) -> Result<Clients<(reqwest::Client, reqwest::Client)>, Error> {
        let this = self.clone();
        let files = self.config.tls_config.files(b"http/1.1").watch()?;
        Clients::new(files, move |tls| Ok((this.client(tls)?, this.client(tls)?)))
    }

    fn client(&self, tls: &ClientConfig) -> Result<reqwest::Client, Error> {
        // Credentials must not be sent to another host after a redirect.
        let same_host = reqwest::redirect::Policy::custom(|attempt| {
            let first = attempt.previous().first().map(|url| (url.host_str().map(str::to_owned), url.port()));
            let next = (attempt.url().host_str().map(str::to_owned), attempt.url().port());
            if attempt.previous().len() > 5 || first != Some(next) { attempt.stop() } else { attempt.follow() }
        });
        let invalid = |error: reqwest::Error| Error::Inconsistent(redact_url(&error.to_string()));
        let mut builder = reqwest::Client::builder()
            .redirect(same_host)
            .tls_backend_preconfigured(tls.clone())
            .connect_timeout(Duration::from_secs(5))
            .pool_idle_timeout(Duration::from_secs(90))
            .tcp_nodelay(true);
        builder = match &self.config.proxy_url {
            Some(proxy) => builder.proxy(reqwest::Proxy::all(proxy.as_str()).map_err(invalid)?),
            None => builder.no_proxy(),
        };
        let per_host = match self.config.transport_config.max_idle_conns_per_host {
            0 => IDLE_PER_HOST,
            number => number,
        };
        builder.pool_max_idle_per_host(per_host).build().map_err(invalid)
    }

    /// Adds the credentials to a request.
    pub fn authorize(&self, request: reqwest::RequestBuilder) -> Result<reqwest::RequestBuilder, StoreError> {
        if let Some(basic) = &self.config.basic_auth {
            let password = match (&basic.password, &basic.password_file) {
                (Some(password), _) => Some(password.clone()),
                (None, Some(path)) => Some(read(path, "basic_auth.password_file")?),
                (None, None) => None,
            };
            return Ok(request.basic_auth(&basic.username, password.as_ref().map(Secret::expose)));
        }
        if let Some(token) = &self.config.bearer_token {
            return Ok(request.bearer_auth(token.expose()));
        }
        if let Some(path) = &self.config.bearer_token_file {
            return Ok(request.bearer_auth(read(path, "bearer_token_file")?.expose()));
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(yaml: &str) -> Option<String> {
        let auth = Auth::new(farview_config::yaml::from_str(yaml, "test").unwrap());
        auth.clients().unwrap();
        let request = reqwest::Client::new().get("http://prometheus.test");
        let request = auth.authorize(request).unwrap().build().unwrap();
        request.headers().get("authorization").map(|value| value.to_str().unwrap().to_owned())
    }

    #[tokio::test]
    async fn blank_credentials_are_ignored() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        std::io::Write::write_all(&mut file, b"secret\n").unwrap();
        let file = file.path().display();
        for (yaml, header) in [
            (
                format!("basic_auth: {{username: alice, password: '', password_file: {file}}}"),
                Some("Basic YWxpY2U6c2VjcmV0"),
            ),
            (format!("{{bearer_token: '', bearer_token_file: {file}}}"), Some("Bearer secret")),
            (
                "{basic_auth: {username: '', password: '', password_file: ''}, bearer_token: tok}".to_owned(),
                Some("Bearer tok"),
            ),
            ("{basic_auth: , bearer_token: \"tok\\n\"}".to_owned(), Some("Bearer tok")),
            (
                "{proxy_url: '', tls_config: {ca_file: '', cert_file: '', key_file: '', server_name: ''}}".to_owned(),
                None,
            ),
            ("transport_config: {max_idle_conns_per_host: 0, idle_conn_timeout: 90000000000}".to_owned(), None),
        ] {
            assert_eq!(sent(&yaml).as_deref(), header, "{yaml}");
        }
    }
}
