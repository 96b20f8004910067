//! TCP connections. Nagle's algorithm is disabled, because it would delay small messages by up to 40 ms.

use crate::simulation;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use tokio::io::DuplexStream;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_util::either::Either;

/// A real or a simulated connection.
pub type Stream = Either<TcpStream, DuplexStream>;

/// Opens a connection.
///
/// # Errors
/// The error of the system.
pub async fn connect(address: SocketAddr) -> io::Result<Stream> {
    if let Some(simulation) = simulation() {
        return simulation.connect(address).await.map(Either::Right);
    }
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(Either::Left(stream))
}

/// Returns whether the machine has a route to an address. Connecting a UDP socket looks the route up, and sends nothing.
pub fn has_route(address: SocketAddr) -> bool {
    if simulation().is_some() {
        return true;
    }
    let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    UdpSocket::bind((any, 0)).and_then(|socket| socket.connect(address)).is_ok()
}

/// A bound socket.
#[derive(Debug)]
pub struct Listener {
    socket: Either<TcpListener, Mutex<UnboundedReceiver<DuplexStream>>>,
    address: SocketAddr,
}

impl Listener {
    /// Binds `host:port`.
    ///
    /// # Errors
    /// The error of the system.
    pub async fn bind(address: &str) -> io::Result<Self> {
        if let Some(simulation) = simulation() {
            let address = address.parse().map_err(io::Error::other)?;
            return Ok(Self { socket: Either::Right(Mutex::new(simulation.listen(address))), address });
        }
        let socket = TcpListener::bind(address).await?;
        Ok(Self { address: socket.local_addr()?, socket: Either::Left(socket) })
    }

    /// Returns the bound address, with the port that the system has chosen.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the next connection and the address of its client. Simulated clients have the address of the listener.
    ///
    /// # Errors
    /// The error of the system.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match &self.socket {
            Either::Left(socket) => {
                let (stream, peer) = socket.accept().await?;
                let _ = stream.set_nodelay(true);
                Ok((Either::Left(stream), peer))
            }
            Either::Right(incoming) => {
                let stream = incoming.lock().await.recv().await.ok_or(io::ErrorKind::NotConnected)?;
                Ok((Either::Right(stream), self.address))
            }
        }
    }
}
