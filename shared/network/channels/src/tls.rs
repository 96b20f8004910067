//! TLS connections to endpoints. The `farview_config::tls` module reads and reloads the files. This module adds the
//! expected server name, and checks the files for changes when a handshake fails.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use farview_config::tls::{Reloading, TlsClientFiles, TlsState, TlsVersion};
use farview_host::Stream;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls_pki_types::{InvalidDnsNameError, ServerName};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// TLS settings for connections to endpoints. All files are in PEM format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientTlsConfig {
    /// CAs for verifying servers. The default is the CAs of the system.
    pub ca_file: Option<PathBuf>,
    /// Certificate chain of the client, for servers that require one. Needs `key_file`.
    pub cert_file: Option<PathBuf>,
    /// Private key of the client certificate.
    pub key_file: Option<PathBuf>,
    /// The expected name in the server's certificate. The default is the DNS name of the endpoint, or else its IP address.
    pub server_name: Option<String>,
    /// Disables verification of the server's certificate, which allows man-in-the-middle attacks.
    pub insecure_skip_verify: bool,
    /// Accepts a certificate of the CAs for any name.
    pub any_name: bool,
    /// The minimum TLS version. The default is 1.2.
    pub min_version: TlsVersion,
    /// Maximum time since the last check of the files before a handshake. Default 10 s. After a failed handshake, the
    /// files are checked immediately.
    pub follow: Duration,
}

impl Default for ClientTlsConfig {
    fn default() -> Self {
        Self {
            ca_file: None,
            cert_file: None,
            key_file: None,
            server_name: None,
            insecure_skip_verify: false,
            any_name: false,
            min_version: TlsVersion::V1_2,
            follow: farview_config::tls::POLL,
        }
    }
}

/// The reason why a TLS connection failed.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The expected server name is invalid.
    #[error("{name:?} is not a server name")]
    Name {
        /// The name.
        name: String,
        /// The parser's error.
        source: InvalidDnsNameError,
    },
    /// The handshake failed.
    #[error("handshake")]
    Handshake(#[source] io::Error),
}

/// A TLS client whose certificate, key and CAs are reloaded when their files change, in any order. If the new files are
/// invalid, the error is logged and the previous ones stay in use.
#[derive(Debug)]
pub struct ClientTls {
    files: Arc<Reloading<ClientConfig>>,
    server_name: Option<String>,
    follow: Duration,
    last_check: Mutex<Instant>,
}

impl ClientTls {
    /// Reads the files and watches them for changes. Needs a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the files cannot be used.
    pub fn new(config: ClientTlsConfig) -> Result<Self, farview_config::Error> {
        let files = TlsClientFiles {
            ca: config.ca_file.map(Into::into),
            cert: config.cert_file.map(Into::into),
            key: config.key_file.map(Into::into),
            server_name: None,
            skip_verify: config.insecure_skip_verify,
            any_name: config.any_name,
            min_version: config.min_version,
            only_1_2: false,
            alpn: vec![b"h2".to_vec()],
        };
        let last_check = Mutex::new(Instant::now());
        Ok(Self { files: files.watch()?, server_name: config.server_name, follow: config.follow, last_check })
    }

    /// Returns the state of the files for metrics.
    pub fn state(&self) -> Arc<TlsState> {
        self.files.state()
    }

    pub(crate) fn has_server_name(&self) -> bool {
        self.server_name.is_some()
    }

    pub(crate) async fn connect(&self, host: &str, tcp: Stream) -> Result<TlsStream<Stream>, TlsError> {
        self.check_files(self.follow).await;
        let name = self.server_name.as_deref().unwrap_or(host);
        let server =
            ServerName::try_from(name.to_owned()).map_err(|source| TlsError::Name { name: name.to_owned(), source })?;
        let connected = TlsConnector::from(self.files.current()).connect(server, tcp).await;
        if connected.is_err() {
            // The server may have switched to new certificates already. Reload the files so that the next attempt can use them.
            self.check_files(Duration::ZERO).await;
        }
        connected.map_err(TlsError::Handshake)
    }

    /// Checks the files for changes, unless this happened less than `age` ago.
    async fn check_files(&self, age: Duration) {
        {
            let mut last_check = self.last_check.lock();
            if last_check.elapsed() < age {
                return;
            }
            *last_check = Instant::now();
        }
        let files = Arc::clone(&self.files);
        if let Err(error) = tokio::task::spawn_blocking(move || files.refresh()).await {
            tracing::error!(%error, "failed to check TLS files");
        }
    }
}
