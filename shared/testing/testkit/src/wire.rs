//! A slow network connection to a server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;

/// Passes 100 kB a second, for all its connections together.
#[derive(Debug)]
pub struct Wire {
    /// The address for clients.
    pub address: SocketAddr,
    /// Number of bytes after which it stands still.
    left: AtomicI64,
    turn: Mutex<()>,
}

impl Wire {
    /// Opens a port that leads to `server`.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub async fn to(server: String) -> std::io::Result<Arc<Self>> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let this = Arc::new(Self { address: listener.local_addr()?, left: i64::MAX.into(), turn: Mutex::new(()) });
        let wire = Arc::clone(&this);
        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let (wire, Ok(mut far)) = (Arc::clone(&wire), TcpStream::connect(&server).await) else { continue };
                tokio::spawn(async move {
                    let near = near.split();
                    let far = far.split();
                    tokio::try_join!(wire.pass(near.0, far.1), wire.pass(far.0, near.1))
                });
            }
        });
        Ok(this)
    }

    /// Lets the connections stand still after this many further bytes.
    pub fn stop_after(&self, bytes: i64) {
        self.left.store(bytes, Ordering::Relaxed);
    }

    async fn pass(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> std::io::Result<()> {
        let mut packet = [0; 4_000];
        loop {
            let len = from.read(&mut packet).await?;
            if self.left.fetch_sub(len as i64, Ordering::Relaxed) <= 0 {
                std::future::pending::<()>().await;
            }
            if len == 0 {
                return to.shutdown().await;
            }
            let _turn = self.turn.lock().await;
            tokio::time::sleep(Duration::from_micros(10 * len as u64)).await;
            to.write_all(&packet[..len]).await?;
        }
    }
}
