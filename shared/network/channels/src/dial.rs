//! Opening connections.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use farview_discovery::{Address, Answer, Lookup};
use farview_facts::query::Protocol;
use farview_host::Stream;
use farview_model::error::with_causes;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;

use crate::connection::{Connection, ConnectionConfig};
use crate::silence::Watchdog;
use crate::tls::{ClientTls, TlsError};
use crate::{Channel, ChannelConfig, Failure};

/// The first bytes of an HTTP/2 client, with an empty SETTINGS frame (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The type of the first frame of an HTTP/2 server.
const SETTINGS_FRAME: u8 = 4;
/// The type of the TLS record with which a server refuses a client.
const TLS_ALERT: u8 = 21;

/// The reason why a connection could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The connection was refused: no process listens at the address.
    #[error("connection refused")]
    Refused,
    /// The attempt exceeded [`ChannelConfig::connect_timeout`].
    #[error("no connection within {0:?}")]
    TimedOut(std::time::Duration),
    /// A network error.
    #[error("connect: {0}")]
    Io(io::Error),
    /// The name has no addresses, or the lookup failed.
    #[error("resolve {name}: {problem}")]
    Resolve {
        /// The name.
        name: String,
        /// The DNS error.
        problem: String,
    },
    /// The TLS handshake failed.
    #[error("TLS: {0}")]
    Tls(String),
    /// The HTTP/2 handshake failed.
    #[error("HTTP/2: {0}")]
    Http(String),
}

impl DialError {
    /// Returns the kind of failure for the endpoint's state machine.
    pub fn failure(&self) -> Failure {
        match self {
            Self::Refused => Failure::Refused,
            Self::TimedOut(_) => Failure::Silent,
            Self::Io(_) | Self::Resolve { .. } | Self::Tls(_) | Self::Http(_) => Failure::Broken,
        }
    }
}

/// Opens connections, with limited concurrency.
pub struct Dialer {
    config: ChannelConfig,
    settings: SettingsByAddress,
    lookup: Arc<dyn Lookup>,
    slots: Semaphore,
}

/// Client settings that can differ between addresses.
#[derive(Clone, Default)]
pub struct ClientSettings {
    /// The TLS client, or `None` for plain text.
    pub tls: Option<Arc<ClientTls>>,
    /// Overrides [`ChannelConfig::snappy`].
    pub snappy: Option<bool>,
}

/// Returns the client settings for an address.
pub type SettingsByAddress = Box<dyn Fn(&Address) -> ClientSettings + Send + Sync>;

trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

impl Dialer {
    /// Creates a dialer. Without `tls`, connections use plain text. `lookup` resolves addresses that are host names.
    pub fn new(config: ChannelConfig, tls: Option<Arc<ClientTls>>, lookup: Arc<dyn Lookup>) -> Self {
        let settings = ClientSettings { tls, snappy: None };
        Self::by_address(config, Box::new(move |_| settings.clone()), lookup)
    }

    /// Creates a dialer that calls `settings` for every connection.
    pub fn by_address(config: ChannelConfig, settings: SettingsByAddress, lookup: Arc<dyn Lookup>) -> Self {
        let slots = Semaphore::new(config.concurrent_dials.max(1));
        Self { config, settings, lookup, slots }
    }

    /// Returns the settings for connections.
    pub fn config(&self) -> &ChannelConfig {
        &self.config
    }

    /// Opens a connection. The time spent waiting for the concurrency limit does not count towards the connect timeout.
    pub(crate) async fn dial(&self, address: &Address) -> Result<Connection, DialError> {
        let _slot = self.slots.acquire().await.map_err(|_| DialError::Io(io::Error::other("dialer is closed")))?;
        let limit = self.config.connect_timeout;
        tokio::time::timeout(limit, self.connect(address)).await.map_err(|_| DialError::TimedOut(limit))?
    }

    /// Opens a connection of its own to any server at an address, without a probe.
    ///
    /// # Errors
    /// If the connection cannot be opened.
    pub async fn open(&self, address: &Address) -> Result<Channel, DialError> {
        self.dial(address).await.map(|connection| Channel::bound(Arc::new(connection)))
    }

    /// Determines the protocol of the server at an address from its response to the preface of HTTP/2. `None` if it sends nothing.
    pub async fn protocol(&self, address: &Address) -> Option<Protocol> {
        let ask = async {
            let (mut tcp, mut start) = (self.tcp(address).await.ok()?, [0; 4]);
            tcp.write_all(PREFACE).await.ok()?;
            tcp.read_exact(&mut start).await.ok()?;
            Some(match start {
                [TLS_ALERT, 3, ..] => Protocol::Tls,
                [0, .., SETTINGS_FRAME] => Protocol::Plain,
                _ => Protocol::Other,
            })
        };
        tokio::time::timeout(self.config.connect_timeout, ask).await.ok()?
    }

    async fn connect(&self, address: &Address) -> Result<Connection, DialError> {
        let tcp = self.tcp(address).await?;
        let ClientSettings { tls, snappy } = (self.settings)(address);
        let io: Box<dyn Io> = match &tls {
            None => Box::new(tcp),
            Some(tls) => Box::new(
                tls.connect(&address.host(), tcp).await.map_err(|e: TlsError| DialError::Tls(with_causes(&e)))?,
            ),
        };
        let (reader, writer) = tokio::io::split(io);
        let (watchdog, reader) = Watchdog::new(reader, self.config.silence_timeout);
        let (sender, driver) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(self.config.stream_window)
            .initial_connection_window_size(self.config.connection_window)
            .max_header_list_size(64 << 10)
            .keep_alive_interval(self.config.ping_interval)
            .keep_alive_timeout(self.config.ping_timeout)
            .keep_alive_while_idle(false)
            .handshake(TokioIo::new(tokio::io::join(reader, writer)))
            .await
            .map_err(|e| DialError::Http(with_causes(&e)))?;
        let config = ConnectionConfig {
            tls: tls.is_some(),
            snappy: snappy.unwrap_or(self.config.snappy),
            max_message: self.config.max_message,
        };
        Ok(Connection::new(address.clone(), config, sender, driver, watchdog))
    }

    /// Connects to an address. If it is a host name, its IP addresses are tried in turn: they count as a single endpoint.
    async fn tcp(&self, address: &Address) -> Result<Stream, DialError> {
        let (name, port) = match address {
            Address::Socket(addr) => return farview_host::connect(*addr).await.map_err(io_error),
            Address::Name(name, port) => (name, *port),
        };
        let unresolved = |problem: String| DialError::Resolve { name: name.to_string(), problem };
        let ips: Vec<IpAddr> = match self.lookup.addresses(name).await {
            Answer::Found { records, .. } => records,
            Answer::Absent => return Err(unresolved("the name has no addresses".to_owned())),
            Answer::Unavailable(why) => return Err(unresolved(why.to_string())),
        };
        let mut last = unresolved("the name has no addresses".to_owned());
        for ip in ips {
            match farview_host::connect(SocketAddr::new(ip, port)).await {
                Ok(stream) => return Ok(stream),
                Err(error) => last = io_error(error),
            }
        }
        Err(last)
    }
}

fn io_error(error: io::Error) -> DialError {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => DialError::Refused,
        _ => DialError::Io(error),
    }
}
