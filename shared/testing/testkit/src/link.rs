//! A network connection to a server that can be distant or cut.

use parking_lot::Mutex;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

/// The way in which a link is cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// Connections are closed, and new ones are refused.
    Refusal,
    /// No bytes arrive until the link is healed.
    Silence,
}

/// A port that leads to a server, until this is dropped.
#[derive(Debug)]
pub struct Link {
    /// The address for clients.
    pub address: SocketAddr,
    server: SocketAddr,
    round_trip: Duration,
    is_silent: watch::Sender<bool>,
    /// The task that has the listener and the connections. There is none during a refusal.
    task: Mutex<JoinSet<()>>,
}

impl Link {
    /// Opens a port that leads to `server`. Needs a Tokio runtime.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub fn to(server: SocketAddr) -> anyhow::Result<Self> {
        Self::distant(server, Duration::ZERO)
    }

    /// Like [`Link::to`], with a delay. The first bytes wait for one more round trip, as for the handshake of TCP.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub fn distant(server: SocketAddr, round_trip: Duration) -> anyhow::Result<Self> {
        let address = crate::ports::free()?;
        let this = Self { address, server, round_trip, is_silent: watch::Sender::new(false), task: Mutex::default() };
        this.heal()?;
        Ok(this)
    }

    /// Cuts the link.
    pub async fn cut(&self, cut: Cut) {
        match cut {
            Cut::Silence => _ = self.is_silent.send_replace(true),
            Cut::Refusal => {
                let mut task = std::mem::take(&mut *self.task.lock());
                task.shutdown().await;
            }
        }
    }

    /// Ends a cut.
    ///
    /// # Errors
    /// Fails if the port cannot be bound again.
    pub fn heal(&self) -> anyhow::Result<()> {
        self.is_silent.send_replace(false);
        let mut task = self.task.lock();
        if task.is_empty() {
            let listener = listen(self.address, 1024)?;
            task.spawn(serve(listener, self.server, self.round_trip, self.is_silent.subscribe()));
        }
        Ok(())
    }
}

fn listen(address: SocketAddr, backlog: u32) -> std::io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(backlog)
}

async fn serve(listener: TcpListener, server: SocketAddr, round_trip: Duration, is_silent: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let is_silent = is_silent.clone();
        connections.spawn(async move {
            sleep(round_trip).await;
            let far = TcpStream::connect(server).await?;
            near.set_nodelay(true)?;
            far.set_nodelay(true)?;
            let near = near.into_split();
            let far = far.into_split();
            let forth = carry(near.0, far.1, round_trip / 2, is_silent.clone());
            tokio::try_join!(forth, carry(far.0, near.1, round_trip / 2, is_silent))
        });
    }
}

async fn carry(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    delay: Duration,
    mut is_silent: watch::Receiver<bool>,
) -> std::io::Result<()> {
    let (sender, mut packets) = mpsc::channel(256);
    let read = async move {
        let mut buffer = vec![0; 16 << 10];
        loop {
            // An empty packet ends the connection.
            let length = from.read(&mut buffer).await.unwrap_or(0);
            if sender.send((Instant::now() + delay, buffer[..length].to_vec())).await.is_err() || length == 0 {
                return Ok(());
            }
        }
    };
    let write = async {
        while let Some((due, packet)) = packets.recv().await {
            if !delay.is_zero() {
                sleep_until(due).await;
            }
            let _ = is_silent.wait_for(|is_silent| !is_silent).await;
            if packet.is_empty() {
                return to.shutdown().await;
            }
            to.write_all(&packet).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}

/// An address that drops the packets of new connections, as a firewall does, until this is dropped.
#[derive(Debug)]
pub struct BlackHole {
    _listener: TcpListener,
    _queued: TcpStream,
}

impl BlackHole {
    /// Fills the queue of a socket. Linux then ignores further clients.
    ///
    /// # Errors
    /// Fails if the address cannot be bound.
    pub async fn at(address: SocketAddr) -> std::io::Result<Self> {
        Ok(Self { _listener: listen(address, 0)?, _queued: TcpStream::connect(address).await? })
    }
}
