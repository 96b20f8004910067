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
pub(crate) struct Wire {
    pub(crate) address: SocketAddr,
    /// Number of bytes after which it stands still.
    left: AtomicI64,
    turn: Mutex<()>,
}

impl Wire {
    pub(crate) async fn to(server: String) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let this =
            Arc::new(Self { address: listener.local_addr().unwrap(), left: i64::MAX.into(), turn: Mutex::new(()) });
        let wire = Arc::clone(&this);
        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let (wire, mut far) = (Arc::clone(&wire), TcpStream::connect(&server).await.unwrap());
                tokio::spawn(async move {
                    let (near, far) = (near.split(), far.split());
                    tokio::try_join!(wire.pass(near.0, far.1), wire.pass(far.0, near.1))
                });
            }
        });
        this
    }

    pub(crate) fn stop_after(&self, bytes: i64) {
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
