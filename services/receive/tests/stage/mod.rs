//! A receiver in the process of the test, and messages for it.

use farview_bootstrap::{App as _, CancellationToken, Process};
use farview_model::time::unix_millis;
use farview_model::{Matcher, Samples, TimeRange};
use farview_receive::{App, Config};
use farview_series::ChunkData;
use farview_storeapi::{CallOptions, Frame, SelectRequest, StoreClient};
use farview_testkit::poll;
use futures::TryStreamExt;
use prost::encoding;
use std::net::SocketAddr;
use std::time::SystemTime;
use tonic::transport::Channel;

pub(crate) struct Stage {
    pub(crate) address: SocketAddr,
    pub(crate) http: SocketAddr,
    pub(crate) channel: Channel,
    pub(crate) client: reqwest::Client,
    _dir: tempfile::TempDir,
}

pub(crate) fn now() -> i64 {
    unix_millis(SystemTime::now())
}

pub(crate) fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    encoding::bytes::encode(number, &content.to_vec(), &mut out);
    out
}

/// Returns a sample as a field of a series.
pub(crate) fn sample(time: i64, value: f64) -> Vec<u8> {
    let mut out = Vec::new();
    encoding::double::encode(1, &value, &mut out);
    encoding::int64::encode(2, &time, &mut out);
    field(2, &out)
}

/// Returns a request of version 1.0 with one series, whose labels are given as `a=b,c=d`. Requests can be concatenated.
pub(crate) fn series(labels: impl AsRef<[u8]>, samples: &[u8]) -> Vec<u8> {
    let label = |pair: &[u8]| {
        field(
            1,
            &pair
                .split(|byte| *byte == b'=')
                .zip(1..)
                .flat_map(|(text, number)| field(number, text))
                .collect::<Vec<_>>(),
        )
    };
    field(1, &labels.as_ref().split(|byte| *byte == b',').flat_map(label).chain(samples.to_vec()).collect::<Vec<_>>())
}

pub(crate) fn snappy(body: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(body).unwrap()
}

impl Stage {
    pub(crate) async fn start(args: &[&str]) -> Self {
        Self::try_start(args).await.unwrap()
    }

    pub(crate) async fn try_start(args: &[&str]) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir().unwrap();
        let path = format!("--tsdb.path={}", dir.path().display());
        let own =
            ["--http-address=127.0.0.1:0", "--grpc-address=127.0.0.1:0", "--remote-write.address=127.0.0.1:0", &path];
        let config = farview_config::load::<Config>([&own, args].concat(), |_| None).unwrap().config;
        let app = App::build(config, Process::for_test("receive")).await?;
        let channel =
            Channel::from_shared(format!("http://{}", app.servers.grpc_address().unwrap())).unwrap().connect_lazy();
        let address = app.write_address;
        let http = app.servers.http_address();
        tokio::spawn(app.run(CancellationToken::new()));
        Ok(Self {
            address,
            http,
            channel,
            client: reqwest::Client::builder().tls_certs_only([]).build().unwrap(),
            _dir: dir,
        })
    }

    /// Returns status, headers and body of the response as one text.
    pub(crate) async fn post(&self, path: &str, headers: &[(&str, &str)], body: Vec<u8>) -> String {
        let request = self.client.post(format!("http://{}/api/v1/{path}", self.address)).body(body);
        let response =
            headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).send().await.unwrap();
        format!("{} {:?} ", response.status().as_u16(), response.headers()) + &response.text().await.unwrap()
    }

    pub(crate) async fn write(&self, tenant: &str, body: &[u8]) -> String {
        self.post("receive", &[("THANOS-TENANT", tenant)], snappy(body)).await
    }

    /// Reads all series as the query service of Thanos does, without naming slots.
    pub(crate) async fn read(&self) -> Vec<String> {
        let request = SelectRequest::new(TimeRange::ALL, vec!["tenant_id=~.+".parse::<Matcher>().unwrap()]);
        let frames = StoreClient::new(self.channel.clone()).select(&request, &CallOptions::default()).await.unwrap();
        let mut rows = Vec::new();
        for frame in frames.try_collect::<Vec<_>>().await.unwrap() {
            let Frame::Series(series) = frame.frame else { continue };
            for series in series {
                let mut samples = Samples::default();
                for chunk in series.chunks {
                    let ChunkData::Raw(raw) = chunk.data else { panic!("not raw") };
                    raw.decode(TimeRange::ALL, &mut samples).unwrap();
                }
                let counts = samples.histograms.iter().map(|histogram| histogram.count);
                let values: Vec<f64> = samples.values.iter().copied().chain(counts).collect();
                rows.push(format!("{} {values:?}", series.labels).replace('"', ""));
            }
        }
        rows
    }

    pub(crate) async fn expect(&self, expected: &[&str]) {
        let check = async || match self.read().await {
            rows if rows == expected => Ok(()),
            rows => Err(format!("{rows:#?}")),
        };
        poll("the expected series are served", check).await.unwrap();
    }
}

#[track_caller]
pub(crate) fn check(response: String, status: u16, text: &str) {
    assert!(
        response.starts_with(&status.to_string()) && response.contains(text),
        "expected {status} {text}, got {response}"
    );
}
