//! A service that is started from its flags on a machine of its own.

use crate::bucket::{Fault, Line};
use crate::site::Site;
use crate::temporary_folder;
use anyhow::Context;
use farview_bootstrap::{App, CancellationToken, Process};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;

pub(crate) const GRPC: u16 = 10901;
pub(crate) const HTTP: u16 = 10902;
pub(crate) const REMOTE_WRITE: u16 = 19291;

/// Dropping it kills the process.
pub(crate) struct Service {
    pub(crate) ip: IpAddr,
    pub(crate) line: Line,
    /// The name under which it divides slots with others.
    pub(crate) member: String,
    pub(crate) disk: Arc<TempDir>,
    site: Arc<Site>,
    stop: CancellationToken,
    task: Option<JoinHandle<anyhow::Result<()>>>,
}

pub(crate) struct Response {
    pub(crate) head: String,
    pub(crate) body: Vec<u8>,
}

impl Response {
    pub(crate) fn is_success(&self) -> bool {
        self.head.split(' ').nth(1).is_some_and(|status| status.starts_with('2'))
    }
}

impl Service {
    /// Creates a machine behind a DNS name. Nothing runs on it yet.
    pub(crate) fn machine(site: &Arc<Site>, name: &'static str) -> Self {
        let ip = site.network.add(name);
        let line = Line::of_service(&site.storage);
        let disk = Arc::new(temporary_folder());
        Self { ip, line, member: ip.to_string(), disk, site: Arc::clone(site), stop: Default::default(), task: None }
    }

    /// Returns the flags for its listeners and its shutdown, followed by `flags`.
    pub(crate) fn flags(&self, flags: &[String]) -> Vec<String> {
        let grpc = self.address();
        let http = SocketAddr::new(self.ip, HTTP);
        let own = [format!("--grpc-address={grpc}"), format!("--http-address={http}")];
        let grace = ["--grpc-grace-period=0s", "--http-grace-period=0s"].map(str::to_owned);
        own.into_iter().chain(grace).chain(flags.iter().cloned()).collect()
    }

    pub(crate) async fn start<A: App + 'static>(self, component: &'static str, flags: &[String]) -> Self {
        let app = A::build(farview_config::parse(self.flags(flags)).unwrap(), Process::for_test(component)).await;
        self.run(|stop| app.unwrap().run(stop))
    }

    pub(crate) fn run<F>(mut self, serve: impl FnOnce(CancellationToken) -> F) -> Self
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        self.task = Some(tokio::spawn(serve(self.stop.clone())));
        self
    }

    /// Returns the address of its gRPC server.
    pub(crate) fn address(&self) -> String {
        SocketAddr::new(self.ip, GRPC).to_string()
    }

    pub(crate) fn is_impaired(&self) -> bool {
        self.site.network.is_impaired(self.ip)
    }

    /// Fails if the service has ended by itself.
    pub(crate) async fn check_running(&mut self) -> anyhow::Result<()> {
        let Some(task) = self.task.take_if(|task| task.is_finished()) else { return Ok(()) };
        anyhow::bail!("{} has ended: {:?}", self.address(), task.await)
    }

    /// Sends a request from the machine itself. `start` has the method and the path.
    pub(crate) async fn call(&self, port: u16, start: &str, headers: &str, body: &[u8]) -> anyhow::Result<Response> {
        let mut stream = self.site.network.connect_locally(SocketAddr::new(self.ip, port))?;
        // In HTTP/1.0, a response has no chunks and ends with the connection.
        let head = format!("{start} HTTP/1.0\r\nContent-Length: {}\r\n{headers}\r\n", body.len());
        stream.write_all(&[head.as_bytes(), body].concat()).await?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").context("the response has no body")?;
        let body = response.split_off(end + 4);
        Ok(Response { head: String::from_utf8(response)?, body })
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.line.fail(Fault::Down, i64::MAX);
        self.site.network.remove(self.ip);
        self.stop.cancel();
    }
}
