//! Runs a sidecar within the test process, with a client for it and a proxy that interrupts connections.

use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use farview_bootstrap::{App as _, CancellationToken, Process};
use farview_model::{Labels, Samples};
use farview_proto::prometheus::{Chunk, ChunkedReadResponse};
use farview_proto::thanos::info::{InfoRequest, info_client::InfoClient};
use farview_series::ChunkSeries;
use farview_sidecar::{App, Config};
use farview_storeapi::{CallOptions, EndpointInfo, Frame, LabelsRequest, SelectRequest, StoreClient, StoreError};
use farview_telemetry::Readiness;
use farview_testkit::until;
use farview_tsdb::Encoding;
use futures::StreamExt;
use prost::Message;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::DropGuard;
use tonic::transport::{Channel, Endpoint};

/// A running sidecar.
pub(crate) struct Stage {
    channel: Channel,
    readiness: Readiness,
    stop: DropGuard,
    run: tokio::task::JoinHandle<anyhow::Result<()>>,
}

impl Stage {
    /// Starts a sidecar and waits until it is ready.
    pub(crate) async fn start(prometheus: &str, flags: &[&str]) -> Self {
        let stage = Self::start_unready(prometheus, flags).await;
        stage.ready().await;
        stage
    }

    /// Starts a sidecar.
    pub(crate) async fn start_unready(prometheus: &str, flags: &[&str]) -> Self {
        Self::start_at("127.0.0.1:0", prometheus, flags).await
    }

    /// Starts a sidecar whose gRPC server listens on `address`.
    pub(crate) async fn start_at(address: &str, prometheus: &str, flags: &[&str]) -> Self {
        let address = format!("--grpc-address={address}");
        let url = format!("--prometheus.url={prometheus}");
        let own = [&url, "--http-address=127.0.0.1:0", &address, "--farview.heartbeat-interval=100ms"];
        let config: Config = farview_config::parse(own.iter().chain(flags)).unwrap();
        let process = Process::for_test("sidecar");
        let readiness = process.readiness.clone();
        let app = App::build(config, process).await.unwrap();
        let addr = app.servers.grpc_address().unwrap();
        let stop = CancellationToken::new();
        let run = tokio::spawn(app.run(stop.clone()));
        let channel = Endpoint::from_shared(format!("http://{addr}")).unwrap().connect_lazy();
        Self { channel, readiness, stop: stop.drop_guard(), run }
    }

    /// Shuts the sidecar down gracefully.
    pub(crate) async fn stop(self) {
        drop((self.stop, self.channel));
        self.run.await.unwrap().unwrap();
    }

    /// Waits until the sidecar is ready.
    pub(crate) async fn ready(&self) {
        until("the sidecar is ready", async || self.readiness.is_ready()).await;
    }

    /// Returns whether the sidecar is ready, and the reasons if it is not.
    pub(crate) fn readiness(&self) -> (bool, String) {
        (self.readiness.is_ready(), self.readiness.report().0.join("\n"))
    }

    /// Returns the notes of `/-/ready`.
    pub(crate) fn notes(&self) -> String {
        self.readiness.report().1.join("\n")
    }

    /// Returns the gRPC connection to the sidecar, for other clients.
    pub(crate) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Returns all series of a response, in the order and in the parts in which they arrive.
    pub(crate) async fn select(&self, request: &SelectRequest) -> Result<Vec<ChunkSeries>, StoreError> {
        let client = StoreClient::new(self.channel.clone());
        let mut frames = client.select(request, &CallOptions::default()).await?;
        let mut all = Vec::new();
        while let Some(frame) = frames.next().await {
            match frame?.frame {
                Frame::Series(series) => {
                    assert!(series.len() <= request.batch_size.max(1), "{} series in a frame", series.len());
                    all.extend(series);
                }
                // This one follows each restart for a moment, and has a test of its own.
                Frame::Warning(notice) if notice.text.contains("has not scraped all targets yet") => {}
                other => panic!("{other:?}"),
            }
        }
        Ok(all)
    }

    /// Returns the label names of a response.
    pub(crate) async fn label_names(&self, request: &LabelsRequest) -> Vec<String> {
        StoreClient::new(self.channel.clone()).label_names(request, &CallOptions::default()).await.unwrap().values
    }

    /// Returns the label values of a response.
    pub(crate) async fn label_values(&self, request: &LabelsRequest) -> Vec<String> {
        StoreClient::new(self.channel.clone()).label_values(request, &CallOptions::default()).await.unwrap().values
    }

    /// Returns what the sidecar announces over the Info API.
    pub(crate) async fn info(&self) -> EndpointInfo {
        let response = InfoClient::new(self.channel.clone()).info(InfoRequest::default()).await.unwrap();
        EndpointInfo::from_proto(response.into_inner())
    }
}

/// Returns the distinct values of a label.
pub(crate) fn values(series: &[ChunkSeries], label: &str) -> Vec<String> {
    let mut values: Vec<String> = series.iter().map(|s: &ChunkSeries| of(&s.labels, label)).collect();
    values.sort_unstable();
    values.dedup();
    values
}

fn of(labels: &Labels, label: &str) -> String {
    labels.get(label).unwrap_or_default().to_owned()
}

/// Changes the encoding of a chunk to an unknown one.
pub(crate) fn set_unknown_encoding(chunk: &mut Chunk) {
    chunk.r#type += 6;
}

/// Re-encodes a chunk with start timestamps five seconds before each sample, as Prometheus 3.14 can write it.
pub(crate) fn add_start_timestamps(chunk: &mut Chunk) {
    let encoding = Encoding::from_byte(chunk.r#type as u8).unwrap();
    let mut samples = Samples::default();
    let old = farview_tsdb::Chunk { encoding, data: chunk.data.clone() };
    old.decode(farview_model::TimeRange::ALL, &mut samples).unwrap();
    let starts = |times: &[i64]| -> Vec<i64> { times.iter().map(|t| t - 5_000).collect() };
    let times = &samples.histogram_timestamps;
    let histograms = &samples.histograms;
    let new = match encoding {
        Encoding::Xor => {
            farview_tsdb::Chunk::encode_xor2(&samples.timestamps, &samples.values, &starts(&samples.timestamps))
        }
        Encoding::Histogram => {
            farview_tsdb::Chunk::encode_histograms_st(times, histograms, &starts(times)).unwrap().remove(0)
        }
        _ => farview_tsdb::Chunk::encode_float_histograms_st(times, histograms, &starts(times)).unwrap().remove(0),
    };
    (chunk.r#type, chunk.data) = (new.encoding as u32, new.data);
}

/// Starts a proxy for the Prometheus at `upstream` that applies `change` to the chunks of each remote-read response, from the series number
/// `from` on.
pub(crate) async fn proxy_with_changed_chunks(upstream: String, from: usize, change: fn(&mut Chunk)) -> SocketAddr {
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let answer = move |request: Request| {
        let client = client.clone();
        let upstream = upstream.clone();
        async move {
            let url = format!("{upstream}{}", request.uri());
            let (head, body) = request.into_parts();
            let body = to_bytes(body, usize::MAX).await.unwrap();
            let answer = client.request(head.method, url).headers(head.headers).body(body).send().await.unwrap();
            let status = answer.status();
            let kind = answer.headers().get("content-type").cloned();
            let mut body = answer.bytes().await.unwrap();
            if kind.as_ref().is_some_and(|kind| kind.as_bytes().starts_with(b"application/x-streamed-protobuf")) {
                body = changed(body, from, change);
            }
            let headers: HeaderMap = kind.into_iter().map(|kind| (CONTENT_TYPE, kind)).collect();
            (status, headers, body).into_response()
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(answer)).await });
    addr
}

fn changed(mut stream: Bytes, from: usize, change: fn(&mut Chunk)) -> Bytes {
    let mut out = BytesMut::new();
    let mut seen = 0;
    while stream.has_remaining() {
        let len = prost::encoding::decode_varint(&mut stream).unwrap() as usize;
        stream.advance(4);
        let mut frame = ChunkedReadResponse::decode(stream.split_to(len)).unwrap();
        for series in &mut frame.chunked_series {
            if seen >= from {
                series.chunks.iter_mut().for_each(change);
            }
            seen += 1;
        }
        let frame = frame.encode_to_vec();
        prost::encoding::encode_varint(frame.len() as u64, &mut out);
        out.put_u32(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &frame) as u32);
        out.put_slice(&frame);
    }
    out.freeze()
}

/// A proxy that closes the connection after a number of bytes of a remote-read response.
pub(crate) struct InterruptingProxy {
    addr: SocketAddr,
    after: Arc<AtomicUsize>,
    last: Arc<AtomicUsize>,
}

impl InterruptingProxy {
    /// Starts a proxy to `upstream`.
    pub(crate) async fn start(upstream: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let after = Arc::new(AtomicUsize::new(usize::MAX));
        let last = Arc::new(AtomicUsize::new(0));
        let shared = (after.clone(), last.clone());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(pass(client, upstream, shared.0.clone(), shared.1.clone()));
            }
        });
        Self { addr, after, last }
    }

    /// Returns the address of the proxy.
    pub(crate) fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Sets the number of bytes after which the connection is closed; `None` for never.
    pub(crate) fn after(&self, bytes: Option<usize>) {
        self.after.store(bytes.unwrap_or(usize::MAX), Ordering::SeqCst);
    }

    /// Returns the size of the remote-read response to a request, in bytes.
    pub(crate) async fn response_size(&self, stage: &Stage, request: &SelectRequest) -> usize {
        stage.select(request).await.unwrap();
        self.last.load(Ordering::SeqCst)
    }
}

/// Forwards one connection, on which one request is processed at a time, as in HTTP/1.
async fn pass(mut client: TcpStream, upstream: SocketAddr, after: Arc<AtomicUsize>, last: Arc<AtomicUsize>) {
    let Ok(mut server) = TcpStream::connect(upstream).await else { return };
    let mut up = vec![0; 1 << 16];
    let mut down = vec![0; 1 << 16];
    // Number of bytes forwarded of the current remote-read response; `None` during other requests.
    let mut passed: Option<usize> = None;
    loop {
        tokio::select! {
            read = client.read(&mut up) => match read {
                Ok(0) | Err(_) => return,
                Ok(len) => {
                    if up[..len].starts_with(b"POST /api/v1/read") {
                        passed = Some(0);
                    } else if up[..len].starts_with(b"GET ") || up[..len].starts_with(b"POST ") {
                        passed = None;
                    }
                    if server.write_all(&up[..len]).await.is_err() { return }
                }
            },
            read = server.read(&mut down) => match read {
                Ok(0) | Err(_) => return,
                Ok(len) => {
                    let limit = after.load(Ordering::SeqCst);
                    let len = match &mut passed {
                        Some(passed) => {
                            let len = len.min(limit.saturating_sub(*passed));
                            *passed += len;
                            last.store(*passed, Ordering::SeqCst);
                            len
                        }
                        None => len,
                    };
                    if client.write_all(&down[..len]).await.is_err() || passed.is_some_and(|passed| passed >= limit) {
                        return;
                    }
                }
            },
        }
    }
}
