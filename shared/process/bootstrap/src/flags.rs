//! Groups of flags for several services, with the same names as in Thanos.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use farview_config::tls::{TlsServerFiles, TlsVersion};
use farview_config::{ByteSize, PromDuration};
use farview_telemetry::{LogFlags, RequestLoggingFlags, TracingFlags};

/// An address to listen on, in the format of Go: `0.0.0.0:10902`, `[::]:10902`, `:10902` for all addresses,
/// `localhost:0`. IPv4 addresses may also be in brackets, because Prometheus Operator uses `[$(POD_IP)]:10901` for both
/// families.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenAddress(String);

impl ListenAddress {
    /// Returns the port.
    pub fn port(&self) -> u16 {
        self.0.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or_default()
    }

    /// Returns the addresses to try: `:port` listens on both IPv6 and IPv4 if possible.
    pub(crate) fn candidates(&self) -> Vec<String> {
        match self.0.strip_prefix(':') {
            // Binding `[::]` fails on machines without IPv6.
            Some(port) => vec![format!("[::]:{port}"), format!("0.0.0.0:{port}")],
            None => vec![self.0.clone()],
        }
    }
}

impl FromStr for ListenAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let wrong = || "expected host:port or :port, for example 0.0.0.0:10902".to_owned();
        let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
        port.parse::<u16>().map_err(|_| wrong())?;
        match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(bare) if !bare.contains(':') => Ok(Self(format!("{bare}:{port}"))),
            _ => Ok(Self(text.to_owned())),
        }
    }
}

impl From<SocketAddr> for ListenAddress {
    fn from(addr: SocketAddr) -> Self {
        Self(addr.to_string())
    }
}

impl std::fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// `--http*`.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "HTTP server")]
pub struct HttpFlags {
    /// Address to listen on for HTTP, as host:port.
    #[arg(id = "http_address", long = "http-address", default_value = "0.0.0.0:10902")]
    pub address: ListenAddress,
    /// Maximum time to wait for running HTTP requests during a graceful shutdown.
    #[arg(id = "http_grace_period", long = "http-grace-period", default_value = "2m")]
    pub grace_period: PromDuration,
    /// Path to the configuration file that can enable TLS or authentication for all HTTP endpoints, in the format of
    /// Prometheus' exporter-toolkit. It is reloaded when it changes.
    #[arg(id = "http_config", long = "http.config")]
    pub web_config: Option<PathBuf>,
    /// Maximum number of open HTTP connections. When it is reached, the connection that has been idle longest is
    /// closed; if all are busy, only health checks and metrics are answered.
    #[arg(id = "http_max_connections", long = "http.max-connections", default_value_t = 1024)]
    pub max_connections: usize,
    /// Timeout for receiving the headers of a request.
    #[arg(id = "http_header_timeout", long = "http.header-timeout", default_value = "10s")]
    pub header_timeout: PromDuration,
    /// Timeout for receiving the body of a request.
    #[arg(id = "http_body_timeout", long = "http.body-timeout", default_value = "30s")]
    pub body_timeout: PromDuration,
    /// Maximum time for a client to read each 512 KiB of a response. Slower clients are disconnected.
    #[arg(id = "http_write_timeout", long = "http.write-timeout", default_value = "30s")]
    pub write_timeout: PromDuration,
    /// Time after which a connection without requests is closed.
    #[arg(id = "http_idle_timeout", long = "http.idle-timeout", default_value = "2m")]
    pub idle_timeout: PromDuration,
    /// Maximum size of a request body.
    #[arg(id = "http_max_body", long = "http.max-body-size", default_value = "32MiB")]
    pub max_body_size: ByteSize,
}

/// `--grpc-*` of the server.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "gRPC server")]
pub struct GrpcFlags {
    /// Address to listen on for gRPC, as host:port. Other services must be able to reach it.
    #[arg(id = "grpc_address", long = "grpc-address", default_value = "0.0.0.0:10901")]
    pub address: ListenAddress,
    /// Maximum time to wait for running gRPC calls during a graceful shutdown.
    #[arg(id = "grpc_grace_period", long = "grpc-grace-period", default_value = "2m")]
    pub grace_period: PromDuration,
    /// Maximum age of a gRPC connection. Clients then open a new one, with a new TLS handshake.
    #[arg(long = "grpc-server-max-connection-age", default_value = "60m")]
    pub max_connection_age: PromDuration,
    /// Maximum number of concurrent calls per connection.
    #[arg(long = "grpc-server-max-concurrent-streams", default_value_t = 256)]
    pub max_concurrent_streams: u32,
    /// Maximum number of open gRPC connections. When it is reached, the connection that has been idle longest is
    /// closed; if all are busy, only health checks are answered.
    #[arg(long = "grpc-server-max-connections", default_value_t = 4096)]
    pub max_connections: usize,
    /// File with the TLS certificate of the gRPC server. TLS is disabled if it is not set. Reloaded when it changes.
    #[arg(id = "grpc_tls_cert", long = "grpc-server-tls-cert")]
    pub tls_cert: Option<PathBuf>,
    /// File with the TLS key of the gRPC server, required with --grpc-server-tls-cert. Reloaded when it changes.
    #[arg(id = "grpc_tls_key", long = "grpc-server-tls-key")]
    pub tls_key: Option<PathBuf>,
    /// File with the CA certificates for verifying gRPC clients. Clients are not verified if it is not set.
    #[arg(id = "grpc_tls_client_ca", long = "grpc-server-tls-client-ca")]
    pub tls_client_ca: Option<PathBuf>,
    /// Minimum TLS version of the gRPC server. Versions below 1.2 are raised to 1.2.
    #[arg(id = "grpc_tls_min_version", long = "grpc-server-tls-min-version", value_parser = tls_version(), default_value = "1.3")]
    pub tls_min_version: TlsVersion,
    /// TLS cipher suites for the gRPC server, comma-separated, by their IANA names. The default is that of the TLS library.
    #[arg(id = "grpc_tls_ciphers", long = "grpc-server-tls-ciphers", value_delimiter = ',')]
    pub tls_ciphers: Vec<String>,
    /// TLS curves for the gRPC server, comma-separated, by their names in Go. The default is that of the TLS library.
    #[arg(id = "grpc_tls_curves", long = "grpc-server-tls-curves", value_delimiter = ',')]
    pub tls_curves: Vec<String>,
    /// Step of adding TLS to a running installation. The gRPC server then also accepts connections without TLS.
    #[arg(long = "farview.tls-rollout", value_enum)]
    pub tls_rollout: Option<TlsRollout>,
}

/// The steps between gRPC without TLS and with it. Services of neighbouring steps work together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum TlsRollout {
    /// Call other services without TLS.
    Accept,
    /// Call other services as the flags say.
    Send,
}

impl GrpcFlags {
    /// Returns whether other services may still lack TLS, so that calls must not use it.
    pub fn defers_tls(&self) -> bool {
        self.tls_rollout == Some(TlsRollout::Accept)
    }

    /// Returns the TLS settings of the server, or `None` if TLS is disabled.
    pub fn tls(&self) -> Result<Option<TlsServerFiles>, farview_config::Error> {
        let cert = self.tls_cert.as_ref();
        let key = self.tls_key.as_ref();
        let ca = self.tls_client_ca.as_ref();
        let files = TlsServerFiles::from_pair("grpc-server-tls", cert, key, ca)?;
        Ok(files.map(|files| TlsServerFiles {
            min_version: self.tls_min_version,
            ciphers: self.tls_ciphers.clone(),
            curves: self.tls_curves.clone(),
            alpn: vec![b"h2".to_vec()],
            ..files
        }))
    }
}

/// Parses a minimum TLS version. 1.0 and 1.1 are raised to 1.2.
pub fn tls_version() -> impl TypedValueParser<Value = TlsVersion> {
    PossibleValuesParser::new(["1.0", "1.1", "1.2", "1.3"]).map(|version| match version.as_str() {
        "1.3" => TlsVersion::V1_3,
        _ => TlsVersion::V1_2,
    })
}

/// `--grpc-client-*` and `--grpc-compression`: settings for calling other gRPC servers.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "gRPC client")]
pub struct GrpcClientFlags {
    /// Use TLS for connections to gRPC servers.
    #[arg(id = "grpc_client_secure", long = "grpc-client-tls-secure")]
    pub secure: bool,
    /// Do not verify the TLS certificates of gRPC servers.
    #[arg(id = "grpc_client_skip_verify", long = "grpc-client-tls-skip-verify")]
    pub skip_verify: bool,
    /// File with the TLS certificate that identifies this client to gRPC servers. Reloaded when it changes.
    #[arg(id = "grpc_client_cert", long = "grpc-client-tls-cert")]
    pub cert: Option<PathBuf>,
    /// File with the TLS key of the client certificate. Reloaded when it changes.
    #[arg(id = "grpc_client_key", long = "grpc-client-tls-key")]
    pub key: Option<PathBuf>,
    /// File with the CA certificates for verifying gRPC servers. Reloaded when it changes.
    #[arg(id = "grpc_client_ca", long = "grpc-client-tls-ca")]
    pub ca: Option<PathBuf>,
    /// Host name that the certificates of gRPC servers must have, instead of the name in the address.
    #[arg(id = "grpc_client_server_name", long = "grpc-client-server-name")]
    pub server_name: Option<String>,
    /// Minimum TLS version for connections to gRPC servers. Versions below 1.2 are raised to 1.2.
    #[arg(id = "grpc_client_min", long = "grpc-client-tls-min-version", value_parser = tls_version(), default_value = "1.3")]
    pub min_version: TlsVersion,
    /// Compression of gRPC requests to other servers and of their responses.
    #[arg(id = "grpc_compression", long = "grpc-compression", value_enum, default_value = "none")]
    pub compression: Compression,
}

/// The compression of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Compression {
    /// No compression.
    None,
    /// Snappy.
    Snappy,
}

/// Shutdown settings.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "General")]
pub struct ShutdownFlags {
    /// Time between reporting that the process is not ready and refusing new connections, so that load balancers and
    /// DNS clients can stop using it first.
    #[arg(long = "farview.drain-delay", default_value = "0s")]
    pub drain_delay: PromDuration,
}

/// The flags of every service.
#[derive(Debug, Clone, Args)]
pub struct ServiceFlags {
    /// Memory that the process may use. Caches and requests each get a share of it. 0 means the limit of its container, if it has one.
    #[arg(long = "farview.memory-limit", default_value = "0", help_heading = "General")]
    pub memory_limit: ByteSize,
    /// Logging.
    #[command(flatten)]
    pub log: LogFlags,
    /// Tracing.
    #[command(flatten)]
    pub tracing: TracingFlags,
    /// Request logging.
    #[command(flatten)]
    pub request_logging: RequestLoggingFlags,
    /// HTTP server.
    #[command(flatten)]
    pub http: HttpFlags,
    /// gRPC server.
    #[command(flatten)]
    pub grpc: GrpcFlags,
    /// Shutdown.
    #[command(flatten)]
    pub shutdown: ShutdownFlags,
}

impl GrpcClientFlags {
    /// Returns the settings in effect in a service with this gRPC server.
    #[must_use]
    pub fn beside(&self, server: &GrpcFlags) -> Self {
        Self { secure: self.secure && !server.defers_tls(), ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_addresses_are_parsed_as_in_go() {
        for (text, binds) in [
            ("[127.0.0.1]:10901", "127.0.0.1:10901"),
            (" 0.0.0.0:1\n", "0.0.0.0:1"),
            ("[::1]:1", "[::1]:1"),
            ("[localhost]:1", "localhost:1"),
            ("[]:1", "[::]:1"),
            (":1", "[::]:1"),
        ] {
            assert_eq!(text.parse::<ListenAddress>().unwrap().candidates()[0], binds, "{text}");
        }
        for wrong in ["", "10901", "a:", "a:b", "[$(POD_IP)]"] {
            assert!(wrong.parse::<ListenAddress>().is_err(), "{wrong}");
        }
    }
}
