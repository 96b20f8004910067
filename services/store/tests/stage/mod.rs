//! Runs a store within the test process, with a client for it.

pub(crate) mod blocks;

use farview_bootstrap::{App as _, CancellationToken, Process};
use farview_proto::thanos::info::{InfoRequest, info_client::InfoClient};
use farview_series::ChunkSeries;
use farview_store::{App, Config};
use farview_storeapi::{
    CallOptions, EndpointInfo, Frame, LabelsAnswer, LabelsRequest, SelectRequest, StoreClient, StoreError,
};
use farview_telemetry::{Exposition, Readiness, RootRegistry};
use farview_testkit::until;
use futures::StreamExt;
use std::net::SocketAddr;
use tokio::task::JoinHandle;
use tokio_util::sync::DropGuard;
use tonic::transport::{Channel, Endpoint};

/// A running store.
pub(crate) struct Stage {
    pub(crate) channel: Channel,
    readiness: Readiness,
    registry: RootRegistry,
    http: SocketAddr,
    pub(crate) data: tempfile::TempDir,
    run: JoinHandle<anyhow::Result<()>>,
    stop: DropGuard,
}

/// A complete response.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    pub(crate) series: Vec<ChunkSeries>,
    pub(crate) warnings: Vec<String>,
    pub(crate) hints: usize,
}

impl Stage {
    /// Starts a store and waits until it is ready.
    pub(crate) async fn start(objstore: &str, flags: &[&str]) -> Self {
        let stage = Self::start_unready(objstore, flags, tempfile::tempdir().unwrap()).await;
        until("the store is ready", async || stage.readiness.is_ready()).await;
        stage
    }

    fn config(objstore: &str, flags: &[&str], data: &tempfile::TempDir) -> Config {
        let folder = format!("--data-dir={}", data.path().display());
        let objstore = format!("--objstore.config={objstore}");
        let own = [&objstore, "--http-address=127.0.0.1:0", "--grpc-address=127.0.0.1:0", &folder];
        farview_config::parse(own.iter().chain(flags)).unwrap()
    }

    /// Returns the error with which a store with these flags fails to start.
    pub(crate) async fn refused(objstore: &str, flags: &[&str]) -> String {
        let config = Self::config(objstore, flags, &tempfile::tempdir().unwrap());
        let built = App::build(config, Process::for_test("store")).await;
        format!("{:#}", built.err().unwrap())
    }

    /// Starts a store that uses `data` as its data directory.
    pub(crate) async fn start_unready(objstore: &str, flags: &[&str], data: tempfile::TempDir) -> Self {
        let config = Self::config(objstore, flags, &data);
        let process = Process::for_test("store");
        let readiness = process.readiness.clone();
        let registry = process.registry.clone();
        let app = App::build(config, process).await.unwrap();
        let grpc = app.servers.grpc_address().unwrap();
        let http = app.servers.http_address();
        let stop = CancellationToken::new();
        let run = tokio::spawn(app.run(stop.clone()));
        let channel = Endpoint::from_shared(format!("http://{grpc}")).unwrap().connect_lazy();
        Self { channel, readiness, registry, http, data, run, stop: stop.drop_guard() }
    }

    /// Stops the store and returns its data directory.
    pub(crate) async fn into_data(self) -> tempfile::TempDir {
        drop((self.stop, self.channel));
        self.run.await.unwrap().unwrap();
        self.data
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.readiness.is_ready()
    }

    /// Returns the reasons for which the store is not ready, and the notes of `/-/ready`.
    pub(crate) fn report(&self) -> (Vec<String>, Vec<String>) {
        self.readiness.report()
    }

    /// Returns the base URL of the HTTP server.
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.http)
    }

    /// Returns the value of a metric, whose name includes the labels.
    pub(crate) fn metric(&self, name: &str) -> f64 {
        let text = self.registry.render(Exposition::Prometheus);
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.and_then(|value| value.parse().ok()).unwrap_or(0.0)
    }

    /// Returns all series of a response, in the order in which they arrive.
    pub(crate) async fn select(&self, request: &SelectRequest) -> Result<Answer, StoreError> {
        let client = StoreClient::new(self.channel.clone());
        let mut frames = client.select(request, &CallOptions::default()).await?;
        let mut answer = Answer::default();
        while let Some(frame) = frames.next().await {
            match frame?.frame {
                Frame::Series(series) => {
                    assert!(series.len() <= request.batch_size.max(1), "{} series in a frame", series.len());
                    answer.series.extend(series);
                }
                Frame::Warning(notice) => answer.warnings.push(notice.to_string()),
                Frame::Hints(_) => answer.hints += 1,
            }
        }
        Ok(answer)
    }

    /// Returns the label names of a response.
    pub(crate) async fn label_names(&self, request: &LabelsRequest) -> LabelsAnswer {
        StoreClient::new(self.channel.clone()).label_names(request, &CallOptions::default()).await.unwrap()
    }

    /// Returns the label values of a response.
    pub(crate) async fn label_values(&self, request: &LabelsRequest) -> LabelsAnswer {
        self.try_label_values(request).await.unwrap()
    }

    /// Returns the label values of a response, or the error.
    pub(crate) async fn try_label_values(&self, request: &LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        StoreClient::new(self.channel.clone()).label_values(request, &CallOptions::default()).await
    }

    /// Returns what the store announces over the Info API.
    pub(crate) async fn info(&self) -> EndpointInfo {
        let response = InfoClient::new(self.channel.clone()).info(InfoRequest::default()).await.unwrap();
        EndpointInfo::from_proto(response.into_inner())
    }
}
