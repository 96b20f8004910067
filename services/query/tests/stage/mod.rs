//! Runs a query service in the test process, with fake StoreAPI servers on loopback addresses as its endpoints.

use farview_bootstrap::{App as _, CancellationToken, Process};
use farview_model::{Labels, TimeRange};
use farview_proto::thanos;
use farview_proto::thanos::info::info_server::{Info, InfoServer};
use farview_proto::thanos::info::{InfoRequest, InfoResponse};
use farview_query::{App, Config};
use farview_series::{AggrChunk, ChunkData, ChunkSeries};
use farview_storeapi::{
    EndpointInfo, Frame, LabelsAnswer, LabelsRequest, SelectRequest, SelectStream, Store, StoreError, StoreInfo,
    StoreServer,
};
use farview_tsdb::Chunk;
use futures::StreamExt;
use parking_lot::Mutex;
use serde_json::Value as Json;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tonic::service::Routes;
use tonic::transport::{Server, server::TcpIncoming};
use tonic::{Request, Response, Status};

/// Times of all samples, ms: ten samples with an interval of ten seconds.
pub(crate) const TIMES: [i64; 10] =
    [1_000_000, 1_010_000, 1_020_000, 1_030_000, 1_040_000, 1_050_000, 1_060_000, 1_070_000, 1_080_000, 1_090_000];

/// Flags with which a query waits for an endpoint for longer than any test runs.
pub(crate) const NO_TIMEOUTS: [&str; 2] = ["--query.timeout=1h", "--query.first-frame-timeout=1h"];

type Script = Arc<dyn Fn(&SelectRequest) -> Result<SelectStream, StoreError> + Send + Sync>;

/// The announcement and answers of a fake store, and the requests that it received.
pub(crate) struct FakeStore {
    pub(crate) info: Mutex<EndpointInfo>,
    script: Mutex<Script>,
    /// Whether Info requests fail, so that the probes of the store fail.
    pub(crate) fails_probes: AtomicBool,
    /// Whether requests for label values get no answer.
    pub(crate) is_frozen: AtomicBool,
    /// Number of open streams.
    pub(crate) open: Arc<AtomicUsize>,
    pub(crate) requests: Mutex<Vec<SelectRequest>>,
    /// Metric names of the store, and the time ranges of requests for label values.
    pub(crate) metrics: Mutex<Vec<String>>,
    pub(crate) label_ranges: Mutex<Vec<TimeRange>>,
}

/// A running fake store. It stops when this value is dropped.
pub(crate) struct RunningStore {
    pub(crate) fake: Arc<FakeStore>,
    pub(crate) address: SocketAddr,
    /// The store has its own runtime, so that its connections break when it stops.
    runtime: Option<Runtime>,
}

impl Drop for RunningStore {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Returns a series with ten samples of the value `value`.
pub(crate) fn series(labels: &[(&str, &str)], value: f64) -> ChunkSeries {
    let chunk = Chunk::encode_xor(&TIMES, &[value; 10]);
    ChunkSeries {
        labels: Labels::from_pairs(labels.iter().copied()),
        chunks: vec![AggrChunk { mint: TIMES[0], maxt: TIMES[9], data: ChunkData::Raw(chunk), source: None }],
    }
}

/// Returns the announcement of a store with the external labels `labels`.
pub(crate) fn info(labels: &[(&str, &str)]) -> EndpointInfo {
    EndpointInfo {
        label_sets: vec![Labels::from_pairs(labels.iter().copied())],
        component: "sidecar".to_owned(),
        store: Some(StoreInfo {
            range: TimeRange::new(0, i64::MAX),
            supports_sharding: true,
            supports_without_replica_labels: true,
            tsdbs: Vec::new(),
        }),
        ..EndpointInfo::default()
    }
}

/// Answers every request with `frames`.
pub(crate) fn answers(frames: Vec<Frame>) -> Script {
    Arc::new(move |_| Ok(futures::stream::iter(frames.clone().into_iter().map(Ok)).boxed()))
}

/// Answers every request with a new stream.
pub(crate) fn streams(
    stream: impl Fn() -> futures::stream::BoxStream<'static, Result<Frame, StoreError>> + Send + Sync + 'static,
) -> Script {
    Arc::new(move |_| Ok(stream()))
}

struct OpenStreamGuard(Arc<AtomicUsize>);

impl Drop for OpenStreamGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

struct FakeService(Arc<FakeStore>);

#[async_trait::async_trait]
impl Store for FakeService {
    async fn select(&self, request: SelectRequest) -> Result<SelectStream, StoreError> {
        let script = Arc::clone(&self.0.script.lock());
        let stream = script(&request)?;
        self.0.requests.lock().push(request);
        self.0.open.fetch_add(1, Ordering::SeqCst);
        let count = OpenStreamGuard(Arc::clone(&self.0.open));
        Ok(Box::pin(stream.map(move |frame| {
            let _open = &count;
            frame
        })))
    }

    async fn label_names(&self, _: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        Ok(LabelsAnswer { values: vec!["job".to_owned()], ..LabelsAnswer::default() })
    }

    async fn label_values(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        self.0.label_ranges.lock().push(request.range);
        if self.0.is_frozen.load(Ordering::SeqCst) {
            return std::future::pending().await;
        }
        let metrics = self.0.metrics.lock().clone();
        if request.label == "__name__" && !metrics.is_empty() {
            return Ok(LabelsAnswer { values: metrics, ..LabelsAnswer::default() });
        }
        Ok(LabelsAnswer { values: vec![format!("of {}", request.label)], ..LabelsAnswer::default() })
    }
}

#[async_trait::async_trait]
impl Info for FakeService {
    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        if self.0.fails_probes.load(Ordering::SeqCst) {
            return Err(Status::unavailable("unwell"));
        }
        let mut info = self.0.info.lock().to_proto();
        // Thanos does not send Farview's fields.
        info.farview = info.farview.filter(|farview| *farview != Default::default());
        Ok(Response::new(info))
    }
}

/// Starts a store that announces `info` and answers with `script`.
pub(crate) async fn store(info: EndpointInfo, script: Script) -> RunningStore {
    serve(info, script, |fake| Routes::new(StoreServer::new(Arc::new(FakeService(fake)))))
}

/// A store that answers every series request with the same message. Farview itself may never send such a message.
struct Verbatim(thanos::SeriesResponse);

#[async_trait::async_trait]
impl thanos::store_server::Store for Verbatim {
    type SeriesStream = futures::stream::BoxStream<'static, Result<thanos::SeriesResponse, Status>>;

    async fn series(&self, _: Request<thanos::SeriesRequest>) -> Result<Response<Self::SeriesStream>, Status> {
        Ok(Response::new(futures::stream::iter([Ok(self.0.clone())]).boxed()))
    }

    async fn label_names(
        &self,
        _: Request<thanos::LabelNamesRequest>,
    ) -> Result<Response<thanos::LabelNamesResponse>, Status> {
        Ok(Response::new(Default::default()))
    }

    async fn label_values(
        &self,
        _: Request<thanos::LabelValuesRequest>,
    ) -> Result<Response<thanos::LabelValuesResponse>, Status> {
        Ok(Response::new(Default::default()))
    }
}

/// Starts a store that announces `info` and answers every series request with `message`.
pub(crate) async fn verbatim(info: EndpointInfo, message: thanos::SeriesResponse) -> RunningStore {
    serve(info, answers(vec![]), |_| Routes::new(thanos::store_server::StoreServer::new(Verbatim(message))))
}

fn serve(info: EndpointInfo, script: Script, store: impl FnOnce(Arc<FakeStore>) -> Routes) -> RunningStore {
    let fake = Arc::new(FakeStore {
        info: Mutex::new(info),
        script: Mutex::new(script),
        fails_probes: AtomicBool::new(false),
        is_frozen: AtomicBool::new(false),
        open: Arc::default(),
        requests: Mutex::default(),
        metrics: Mutex::default(),
        label_ranges: Mutex::default(),
    });
    // The port is reserved, so that no other test listens on it after the store has stopped.
    let listener = std::net::TcpListener::bind(farview_testkit::ports::free().unwrap()).unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    let routes = store(Arc::clone(&fake)).add_service(InfoServer::new(FakeService(Arc::clone(&fake))));
    let server = Server::builder().add_routes(routes);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.spawn(async move {
        let listener = TcpListener::from_std(listener).unwrap();
        server.serve_with_incoming(TcpIncoming::from(listener)).await.unwrap();
    });
    RunningStore { fake, address, runtime: Some(runtime) }
}

/// A running query service. It stops when this value is dropped.
pub(crate) struct Query {
    pub(crate) http: SocketAddr,
    pub(crate) grpc: SocketAddr,
    shutdown: CancellationToken,
}

impl Drop for Query {
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}

/// An HTTP response.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) text: String,
}

impl Answer {
    pub(crate) fn json(&self) -> Json {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Returns all warnings, joined.
    pub(crate) fn warnings(&self) -> String {
        self.json()["warnings"].as_array().map(|all| all.iter().map(|w| w.to_string()).collect()).unwrap_or_default()
    }

    /// Returns the values of a label and of the sample, for every series of a vector.
    pub(crate) fn values(&self, label: &str) -> Vec<(String, String)> {
        let json = self.json();
        let result = json["data"]["result"].as_array().unwrap_or_else(|| panic!("no result: {self:?}"));
        let one = |s: &Json| {
            let value = s["value"][1].as_str().unwrap_or_default().to_owned();
            (s["metric"][label].as_str().unwrap_or_default().to_owned(), value)
        };
        result.iter().map(one).collect()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.head.contains("x-farview-complete: true")
    }
}

/// Starts a query service with these stores as endpoints, and waits until all of them are available.
pub(crate) async fn query(stores: &[&RunningStore], flags: &[&str]) -> Query {
    let mut argv = vec!["--http-address=127.0.0.1:0".to_owned(), "--grpc-address=127.0.0.1:0".to_owned()];
    argv.extend(stores.iter().map(|store| format!("--endpoint={}", store.address)));
    argv.extend(flags.iter().map(|flag| (*flag).to_owned()));
    let config: Config = farview_config::parse(argv).unwrap();
    let app = App::build(config, Process::for_test("query")).await.unwrap();
    let shutdown = CancellationToken::new();
    let http = app.servers.http_address();
    let grpc = app.servers.grpc_address().unwrap();
    let query = Query { http, grpc, shutdown: shutdown.clone() };
    tokio::spawn(app.run(shutdown));
    let expected = stores.len();
    eventually("every store is available", async || {
        let json = query.get("/api/v1/endpoints").await.json();
        let all = json["data"]["endpoints"].as_array().cloned().unwrap_or_default();
        all.iter().filter(|endpoint| endpoint["inUse"] == true).count() >= expected
    })
    .await;
    query
}

impl Query {
    /// Sends a raw HTTP request and returns the response.
    pub(crate) async fn send(&self, request: &str) -> Answer {
        let mut stream = TcpStream::connect(self.http).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut bytes = Vec::new();
        let _ = stream.read_to_end(&mut bytes).await;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or_default();
        Answer { status, head: head.to_ascii_lowercase(), text: body.to_owned() }
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        // With HTTP/1.0, the end of the connection is the end of the body.
        self.send(&format!("GET {path} HTTP/1.0\r\nHost: x\r\n\r\n")).await
    }

    /// Runs an instant query in the middle of the samples. `more` has further parameters.
    pub(crate) async fn instant(&self, promql: &str, more: &str) -> Answer {
        self.get(&format!("/api/v1/query?time=1050&query={}{more}", encoded(promql))).await
    }
}

/// Percent-encodes all characters except letters and digits.
pub(crate) fn encoded(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => char::from(byte).to_string(),
            _ => format!("%{byte:02X}"),
        })
        .collect()
}

/// Waits for a condition.
pub(crate) async fn eventually(what: &str, condition: impl AsyncFn() -> bool) {
    farview_testkit::until(what, condition).await;
}
