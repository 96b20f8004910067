//! Simulates the load balancer of a cloud provider for a Service.

use anyhow::Context;
use std::net::SocketAddr;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// Forwards each connection to one of the ready pods, in turn. A connection stays with its pod until one side closes it.
#[derive(Debug)]
pub struct Balancer {
    /// The address for clients.
    pub address: SocketAddr,
    pods: watch::Sender<Vec<SocketAddr>>,
    task: JoinHandle<()>,
}

impl Balancer {
    /// Starts a load balancer without pods.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn start(address: SocketAddr) -> anyhow::Result<Self> {
        let listener =
            TcpListener::bind(address).await.with_context(|| format!("cannot start a load balancer at {address}"))?;
        let (pods, ready) = watch::channel(Vec::new());
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            let mut turn = 0;
            while let Ok((mut client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                let pods: Vec<SocketAddr> = ready.borrow().clone();
                turn += 1;
                // If no pod is ready, the connection is closed.
                let Some(pod) = pods.get(turn % pods.len().max(1)).copied() else { continue };
                connections.spawn(async move {
                    if let Ok(mut pod) = TcpStream::connect(pod).await {
                        // If one side closes the connection, it is closed for both.
                        let _ = tokio::io::copy_bidirectional(&mut client, &mut pod).await;
                    }
                });
            }
        });
        Ok(Self { address, pods, task })
    }

    /// Sets the pods that are ready.
    pub fn set_pods(&self, pods: Vec<SocketAddr>) {
        self.pods.send_replace(pods);
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.task.abort();
    }
}
