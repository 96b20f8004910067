//! Listening sockets and TLS handshakes.

use std::net::SocketAddr;

use std::io;
use std::time::{Duration, Instant};

use farview_config::tls::Reloading;
use farview_host::Stream;
use parking_lot::Mutex;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::flags::ListenAddress;

/// A bound socket and its address.
#[derive(Debug)]
pub(crate) struct Listener {
    socket: farview_host::Listener,
    pub(crate) address: SocketAddr,
}

impl Listener {
    pub(crate) async fn bind(what: &str, address: &ListenAddress) -> anyhow::Result<Self> {
        let mut last = None;
        for candidate in address.candidates() {
            match farview_host::Listener::bind(&candidate).await {
                Ok(socket) => return Ok(Self { address: socket.address(), socket }),
                Err(e) => last = Some(e),
            }
        }
        let error = last.unwrap_or_else(|| io::Error::other("no address"));
        let hint = match error.kind() {
            io::ErrorKind::AddrInUse => format!(" (choose another address with --{}-address)", what.to_lowercase()),
            _ => String::new(),
        };
        Err(anyhow::Error::from(error).context(format!("cannot listen on {address} for {what}{hint}")))
    }

    /// Accepts the next connection.
    ///
    /// Errors, such as a lack of file descriptors, do not stop the server: it tries again after a short delay.
    pub(crate) async fn accept(&self) -> (Stream, SocketAddr) {
        loop {
            match self.socket.accept().await {
                Ok(accepted) => return accepted,
                Err(e) => {
                    tracing::debug!(error = &e as &dyn std::error::Error, "accept failed");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
    }
}

/// Timeout for the TLS handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Performs a TLS handshake with the current certificates.
pub(crate) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    tls: &Reloading<ServerConfig>,
    stream: S,
) -> io::Result<TlsStream<S>> {
    let acceptor = TlsAcceptor::from(tls.current());
    tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await?.inspect_err(log_refused_certificate)
}

/// Logs at most once a minute that the certificate of a client is invalid. The client learns only that the connection has failed.
fn log_refused_certificate(error: &io::Error) {
    static LOGGED: Mutex<Option<Instant>> = Mutex::new(None);
    let Some(rustls::Error::InvalidCertificate(reason)) = error.get_ref().and_then(|cause| cause.downcast_ref()) else {
        return;
    };
    let mut logged = LOGGED.lock();
    if logged.is_none_or(|time| time.elapsed() >= Duration::from_mins(1)) {
        *logged = Some(Instant::now());
        tracing::warn!(%reason, "refused the certificate of a client");
    }
}
