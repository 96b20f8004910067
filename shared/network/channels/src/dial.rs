//! Opening connections.
//!
//! The IP addresses of an endpoint are tried one after the other, but an attempt does not wait for the end of the previous one (RFC 8305).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use farview_discovery::{Address, Hosts};
use farview_facts::query::Protocol;
use farview_host::Stream;
use farview_model::error::with_causes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use crate::connection::{Connection, ConnectionConfig};
use crate::silence::Watchdog;
use crate::tls::{ClientTls, TlsError};
use crate::{Channel, ChannelConfig, Failure, Route};

/// The first bytes of an HTTP/2 client, with an empty SETTINGS frame (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The type of the first frame of an HTTP/2 server.
const SETTINGS_FRAME: u8 = 4;
/// The type of the TLS record with which a server refuses a client.
const TLS_ALERT: u8 = 21;
/// Time after which the next IP address of an endpoint is tried too (RFC 8305, 5).
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);
/// Timeout for the connections that examine an endpoint for a person who waits.
const EXAMINATION_TIMEOUT: Duration = Duration::from_secs(4);

/// The reason why a connection could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The connection was refused: no process listens at the address.
    #[error("connection refused")]
    Refused,
    /// The attempt took too long.
    #[error("no connection within {0:.0?}")]
    TimedOut(Duration),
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
    /// Returns how far the attempt has come. Of the errors of several IP addresses, the furthest one is reported.
    fn progress(&self) -> u8 {
        match self {
            Self::Resolve { .. } | Self::Io(_) | Self::TimedOut(_) => 0,
            Self::Refused => 1,
            Self::Tls(_) | Self::Http(_) => 2,
        }
    }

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
    hosts: Hosts,
    slots: Arc<Semaphore>,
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

/// Returns the factor for the windows of HTTP/2 that keeps a stream at 100 MB/s up to a round trip of 160 ms. The adaptive window of hyper
/// is as large for one stream as for the connection, so a stream that is not read would stop all others.
fn window_scale(round_trip: Duration) -> u32 {
    round_trip.as_millis().div_ceil(40).clamp(1, 4) as u32
}

impl Dialer {
    /// Creates a dialer. Without `tls`, connections use plain text. `hosts` resolves addresses that are host names.
    pub fn new(config: ChannelConfig, tls: Option<Arc<ClientTls>>, hosts: Hosts) -> Self {
        let settings = ClientSettings { tls, snappy: None };
        Self::by_address(config, Box::new(move |_| settings.clone()), hosts)
    }

    /// Creates a dialer that calls `settings` for every connection.
    pub fn by_address(config: ChannelConfig, settings: SettingsByAddress, hosts: Hosts) -> Self {
        let slots = Arc::new(Semaphore::new(config.concurrent_dials.max(1)));
        Self { config, settings, hosts, slots }
    }

    /// Returns the settings for connections.
    pub fn config(&self) -> &ChannelConfig {
        &self.config
    }

    /// Returns the route to an address. `found_by` is the DNS name that has led to it.
    pub(crate) fn route(&self, address: Address, found_by: Option<Arc<str>>) -> Route {
        Route::new(address, found_by, &self.hosts)
    }

    /// Waits for the first lookup of a host name, and then for the concurrency limit. Neither counts towards the connect timeout.
    pub(crate) async fn turn(&self, route: &Route) -> Result<Turn, DialError> {
        sockets(route).await?;
        let slot = Arc::clone(&self.slots).acquire_owned().await;
        slot.map(Turn).map_err(|_| DialError::Io(io::Error::other("dialer is closed")))
    }

    /// Opens a connection. A slow attempt gives up its turn, so that dead endpoints do not delay the others.
    pub(crate) async fn dial(&self, route: &Route, turn: Turn) -> Result<Connection, DialError> {
        let limit = self.config.connect_timeout;
        let connect = timeout(limit, self.connect(route));
        tokio::pin!(connect);
        let quick = timeout(self.config.slow_connect, &mut connect).await;
        drop(turn.0);
        let connected = match quick {
            Ok(connected) => connected,
            Err(_) => connect.await,
        };
        connected.map_err(|_| DialError::TimedOut(limit))?
    }

    /// Opens a connection of its own to any server at the end of a route, without a probe.
    ///
    /// # Errors
    /// If the connection cannot be opened within a few seconds.
    pub async fn open(&self, route: &Route) -> Result<Channel, DialError> {
        let dial = self.dial(route, self.turn(route).await?);
        let connection =
            timeout(EXAMINATION_TIMEOUT, dial).await.map_err(|_| DialError::TimedOut(EXAMINATION_TIMEOUT))?;
        Ok(Channel::bound(Arc::new(connection?)))
    }

    /// Determines the protocol of a server from its response to the preface of HTTP/2. `None` if it sends nothing.
    pub async fn protocol(&self, route: &Route) -> Option<Protocol> {
        let ask = async {
            let mut tcp = first_success(route, tcp).await.ok()?;
            let mut start = [0; 4];
            tcp.write_all(PREFACE).await.ok()?;
            tcp.read_exact(&mut start).await.ok()?;
            Some(match start {
                [TLS_ALERT, 3, ..] => Protocol::Tls,
                [0, .., SETTINGS_FRAME] => Protocol::Plain,
                _ => Protocol::Other,
            })
        };
        timeout(EXAMINATION_TIMEOUT, ask).await.ok()?
    }

    async fn connect(&self, route: &Route) -> Result<Connection, DialError> {
        let ClientSettings { tls, snappy } = (self.settings)(route.address());
        let began = tokio::time::Instant::now();
        let io = first_success(route, |socket| transport(route, socket, tls.as_deref())).await?;
        let scale = window_scale(began.elapsed() / if tls.is_some() { 2 } else { 1 });
        let (reader, writer) = tokio::io::split(io);
        let (watchdog, reader) = Watchdog::new(reader, self.config.silence_timeout);
        let (sender, driver) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(self.config.stream_window.saturating_mul(scale))
            .initial_connection_window_size(self.config.connection_window.saturating_mul(scale))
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
        Ok(Connection::new(route, config, sender, driver, watchdog))
    }
}

/// The permission to begin a connection.
pub(crate) struct Turn(OwnedSemaphorePermit);

async fn sockets(route: &Route) -> Result<Vec<SocketAddr>, DialError> {
    route.sockets().await.map_err(|problem| DialError::Resolve { name: route.host(), problem })
}

/// Tries the IP addresses of an endpoint, and returns the first success. Starts again if DNS returns a new address meanwhile.
async fn first_success<T, F>(route: &Route, attempt: impl Fn(SocketAddr) -> F) -> Result<T, DialError>
where
    F: Future<Output = Result<T, DialError>>,
{
    loop {
        let sockets = sockets(route).await?;
        let mut waiting = route.order(sockets.len());
        let mut running = FuturesUnordered::new();
        let mut errors = Vec::new();
        loop {
            let next = waiting.next();
            if let Some(position) = next {
                let attempt = attempt(sockets[position]);
                running.push(async move { (position, attempt.await) });
            }
            tokio::select! {
                biased;
                ended = running.next() => match ended {
                    None => return Err(errors.into_iter().max_by_key(DialError::progress).unwrap_or(DialError::Refused)),
                    Some((position, Ok(success))) => {
                        route.connected(position);
                        return Ok(success);
                    }
                    Some((_, Err(error))) => errors.push(error),
                },
                () = sleep(NEXT_ADDRESS_DELAY), if next.is_some() => {}
                () = route.moved(&sockets) => break,
            }
        }
    }
}

/// Opens a TCP connection, with TLS if there is a client for it.
async fn transport(route: &Route, socket: SocketAddr, tls: Option<&ClientTls>) -> Result<Box<dyn Io>, DialError> {
    let Some(tls) = tls else { return Ok(Box::new(tcp(socket).await?)) };
    let handshake = async |host: &str| {
        let stream = tls.connect(host, tcp(socket).await?).await;
        stream.map_err(|error: TlsError| DialError::Tls(with_causes(&error)))
    };
    let name = route.host();
    let address = route.address().host();
    let stream = match handshake(&name).await {
        // The certificate of an address from DNS may be issued for that address instead of the name.
        Err(error @ DialError::Tls(_)) if name != address && !tls.has_server_name() => {
            handshake(&address).await.or(Err(error))
        }
        stream => stream,
    };
    Ok(Box::new(stream?))
}

async fn tcp(socket: SocketAddr) -> Result<Stream, DialError> {
    farview_host::connect(socket).await.map_err(|error| match error.kind() {
        io::ErrorKind::ConnectionRefused => DialError::Refused,
        _ => DialError::Io(error),
    })
}
