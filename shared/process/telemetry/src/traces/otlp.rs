//! The OTLP exporter settings and connections.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use farview_config::tls::{Clients, Reloading, TlsClientFiles, TlsClientSection};
use farview_config::{PromDuration, Secret};
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use hyper_util::rt::TokioIo;
use opentelemetry_otlp::{Compression, SpanExporter, WithExportConfig, WithTonicConfig};
use rustls_pki_types::ServerName;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tonic::metadata::{MetadataKey, MetadataMap};
use tonic::transport::{Channel, Endpoint};

use super::http::HttpExporter;

/// The keys of the OTLP configuration of Thanos. The settings for retries and reconnecting are accepted, but have no
/// effect, because the exporter handles both itself.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Otlp {
    /// `grpc` or `http`.
    client_type: String,
    pub(super) service_name: String,
    pub(super) resource_attributes: BTreeMap<String, String>,
    endpoint: String,
    insecure: bool,
    timeout: Option<PromDuration>,
    headers: BTreeMap<String, Secret>,
    pub(super) sampler_type: String,
    /// The sampling ratio.
    pub(super) sampler_param: String,
    compression: String,
    tls_config: TlsClientSection,
    url_path: String,
    #[serde(rename = "reconnection_period")]
    _reconnection_period: IgnoredAny,
    #[serde(rename = "retry_config")]
    _retry_config: IgnoredAny,
}

/// Default timeout for sending a batch.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The exporters for the two client types.
#[derive(Debug)]
pub(super) enum Exporter {
    Grpc(SpanExporter),
    Http(HttpExporter),
}

impl Otlp {
    /// Creates the exporter, without connecting. The error names the invalid setting.
    pub(super) fn exporter(&self) -> Result<Exporter, String> {
        let compression = match self.compression.to_ascii_lowercase().as_str() {
            "" | "none" => None,
            "gzip" => Some(Compression::Gzip),
            other => return Err(format!("compression {other:?} is not supported, use gzip or none")),
        };
        let timeout = self.timeout.filter(|timeout| !timeout.is_zero()).map_or(TIMEOUT, PromDuration::get);
        match self.client_type.to_ascii_lowercase().as_str() {
            "" | "grpc" => {}
            "http" => return self.over_http(timeout, compression.is_some()).map(Exporter::Http),
            other => return Err(format!("client_type {other:?} is not known, use grpc or http")),
        }
        let builder = SpanExporter::builder().with_tonic().with_timeout(timeout).with_metadata(self.metadata()?);
        let builder = builder.with_channel(self.channel()?);
        let builder = match compression {
            Some(compression) => builder.with_compression(compression),
            None => builder,
        };
        builder.build().map(Exporter::Grpc).map_err(|error| error.to_string())
    }

    fn over_http(&self, timeout: Duration, gzip: bool) -> Result<HttpExporter, String> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            match (HeaderName::try_from(name), HeaderValue::from_str(value.expose())) {
                (Ok(name), Ok(value)) => headers.insert(name, value),
                _ => return Err(format!("header {name:?} is not valid")),
            };
        }
        let files = self.tls_config.files(b"http/1.1");
        let clients = Clients::new(files.watch().map_err(|error| error.to_string())?, |tls| {
            let builder = reqwest::Client::builder().tls_backend_preconfigured(tls.clone()).no_proxy();
            builder.build().map_err(|error| farview_config::Error::Inconsistent(error.to_string()))
        });
        Ok(HttpExporter {
            runtime: tokio::runtime::Handle::try_current().map_err(|error| error.to_string())?,
            clients: clients.map_err(|error| error.to_string())?,
            url: self.url()?,
            headers,
            gzip,
            timeout,
            resource: Default::default(),
        })
    }

    /// Returns the URL to which spans are posted.
    fn url(&self) -> Result<String, String> {
        let text = if self.endpoint.is_empty() { "localhost:4318" } else { &self.endpoint };
        let scheme = if self.insecure { "http" } else { "https" };
        let full = if text.contains("://") { text.to_owned() } else { format!("{scheme}://{text}") };
        let invalid = || format!("endpoint {text:?} is not host:port, for example localhost:4318");
        let url: Uri = full.parse().map_err(|_| invalid())?;
        let (scheme, authority) = url.scheme_str().zip(url.authority()).ok_or_else(invalid)?;
        let path = match (self.url_path.trim_start_matches('/'), url.path()) {
            ("", "" | "/") => "v1/traces",
            ("", path) => path.trim_start_matches('/'),
            (path, _) => path,
        };
        Ok(format!("{scheme}://{authority}/{path}"))
    }

    fn metadata(&self) -> Result<MetadataMap, String> {
        let mut metadata = MetadataMap::new();
        for (name, value) in &self.headers {
            let key = MetadataKey::from_bytes(name.to_ascii_lowercase().as_bytes());
            match (key, value.expose().parse()) {
                (Ok(key), Ok(value)) => metadata.insert(key, value),
                _ => return Err(format!("header {name:?} is not valid")),
            };
        }
        Ok(metadata)
    }

    /// Returns a channel that connects when the first spans are sent, and reconnects when necessary.
    fn channel(&self) -> Result<Channel, String> {
        let text = if self.endpoint.is_empty() { "localhost:4317" } else { &self.endpoint };
        let (scheme, rest) = text.split_once("://").unwrap_or((if self.insecure { "http" } else { "https" }, text));
        let invalid = |_| format!("endpoint {text:?} is not host:port");
        let uri: Uri = format!("http://{rest}").parse().map_err(invalid)?;
        let (Some(host), Some(port)) = (uri.host().map(str::to_owned), uri.port_u16()) else {
            return Err(format!("endpoint {text:?} is not host:port"));
        };
        let endpoint = Endpoint::from(uri).connect_timeout(Duration::from_secs(5));
        if scheme == "http" {
            return Ok(endpoint.connect_lazy());
        }
        // The expected name is passed to rustls for each connection.
        let files = TlsClientFiles { server_name: None, ..self.tls_config.files(b"h2") };
        let files = files.watch().map_err(|error| error.to_string())?;
        let name = self.tls_config.server_name.clone().unwrap_or_else(|| host.clone());
        let connect = tower::service_fn(move |_: Uri| {
            let files = Arc::clone(&files);
            let name = name.clone();
            let host = host.clone();
            async move { connect(&files, name, &host, port).await.map(TokioIo::new) }
        });
        Ok(endpoint.connect_with_connector_lazy(connect))
    }
}

async fn connect(
    files: &Reloading<ClientConfig>,
    name: String,
    host: &str,
    port: u16,
) -> io::Result<TlsStream<TcpStream>> {
    let name = ServerName::try_from(name).map_err(io::Error::other)?;
    let tcp = TcpStream::connect((host.trim_matches(['[', ']']), port)).await?;
    TlsConnector::from(files.current()).connect(name, tcp).await
}
