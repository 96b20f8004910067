//! The servers that receive the samples.

use anyhow::{Context, ensure};
use clap::ValueEnum;
use farview_integration::blocks::folder_bucket;
use farview_integration::receivers::Receivers;
use farview_integration::victoria::Victoria;
use farview_integration::{Farview, binary, measure};
use farview_testkit::dns::DnsServer;
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::s3::{Fault, S3Server};
use std::time::Duration;
use tempfile::TempDir;

/// The delays that the local S3 server adds to its responses.
const PUT_DELAY: Duration = Duration::from_millis(50);
const GET_DELAY: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// One receiver with its journal in a folder.
    Folder,
    /// Three receivers with their journal in S3.
    S3,
    /// VictoriaMetrics.
    Victoria,
    /// Prometheus 3.
    Prometheus,
}

pub(crate) enum Server {
    Folder(Farview),
    S3(Receivers, S3Server, DnsServer),
    Victoria(Victoria),
    Prometheus(Box<Prometheus>),
}

pub(crate) struct Subject {
    pub(crate) kind: Kind,
    pub(crate) server: Server,
    url: String,
    clients: Vec<reqwest::Client>,
    dir: TempDir,
}

impl Subject {
    pub(crate) async fn start(kind: Kind) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir()?;
        let (path, bucket) = (dir.path(), dir.path().join("bucket"));
        std::fs::create_dir(&bucket)?;
        let (url, server) = match kind {
            Kind::Folder => {
                let address = free()?;
                let args = [
                    format!("--objstore.config={}", folder_bucket(&bucket)),
                    format!("--tsdb.path={}", path.display()),
                    format!("--remote-write.address={address}"),
                ];
                let mut member = Farview::start(&binary()?, path, "receive", "receive", (free()?, free()?), &args)?;
                member.ready().await?;
                (format!("http://{address}"), Server::Folder(member))
            }
            Kind::S3 => {
                let (s3, dns) = (S3Server::start(path).await?, DnsServer::start().await?);
                s3.create_atomically();
                s3.inject(|method, _| Some(Fault::Delay(if method == "PUT" { PUT_DELAY } else { GET_DELAY })));
                let receivers = Receivers::start(&binary()?, path, &dns, &s3.yaml("bucket"), &[]).await?;
                receivers.settled().await?;
                (receivers.url.clone(), Server::S3(receivers, s3, dns))
            }
            Kind::Victoria => {
                let victoria = Victoria::start(path).await?;
                (victoria.url(), Server::Victoria(victoria))
            }
            Kind::Prometheus => {
                let builder = Prometheus::builder().version(Version::Three).arg("--web.enable-remote-write-receiver");
                let prometheus = builder.start().await?;
                (prometheus.url(), Server::Prometheus(Box::new(prometheus)))
            }
        };
        // Several connections, so that a load balancer can spread them.
        let clients =
            (0..6).map(|_| reqwest::Client::builder().tls_certs_only([]).build()).collect::<Result<_, _>>()?;
        Ok(Self { kind, server, url, clients, dir })
    }

    /// Returns the processes of Farview.
    pub(crate) fn members(&self) -> &[Farview] {
        match &self.server {
            Server::Folder(member) => std::slice::from_ref(member),
            Server::S3(receivers, ..) => &receivers.members,
            _ => &[],
        }
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        match &self.server {
            Server::Victoria(victoria) => Vec::from_iter(victoria.pid()),
            Server::Prometheus(prometheus) => Vec::from_iter(prometheus.pid()),
            _ => self.members().iter().filter_map(Farview::pid).collect(),
        }
    }

    /// Returns the number of copies of each series in memory.
    pub(crate) fn copies(&self) -> usize {
        self.members().len().clamp(1, 2)
    }

    /// Returns the CPU time of all processes, in seconds.
    pub(crate) fn cpu(&self) -> anyhow::Result<f64> {
        self.pids().into_iter().map(measure::cpu).sum()
    }

    /// Returns the present and the peak memory of all processes, in MiB.
    pub(crate) fn memory(&self) -> (f64, f64) {
        (self.pids().into_iter().map(measure::rss).sum(), self.pids().into_iter().map(measure::peak_rss).sum())
    }

    /// Starts a query service for the members.
    pub(crate) async fn query(&self) -> anyhow::Result<Farview> {
        let args = match &self.server {
            Server::S3(receivers, _, dns) => {
                vec![receivers.endpoint.clone(), format!("--farview.dns-server={}", dns.addr())]
            }
            _ => vec![format!("--endpoint={}", self.members().first().context("there is no receiver")?.grpc)],
        };
        let mut query = Farview::start(&binary()?, self.dir.path(), "query", "query", (free()?, free()?), &args)?;
        query.ready().await?;
        Ok(query)
    }

    pub(crate) async fn send(&self, target: usize, body: Vec<u8>) -> anyhow::Result<()> {
        let request = self.clients[target % self.clients.len()].post(format!("{}/api/v1/write", self.url)).body(body);
        let response = request
            .header("Content-Type", "application/x-protobuf")
            .header("Content-Encoding", "snappy")
            .send()
            .await?;
        ensure!(response.status().is_success(), "{:?}: {}", self.kind, response.text().await?);
        Ok(())
    }
}
