//! Tests of a service in this process through its sockets.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::flood::Flood;
use axum::Router;
use axum::routing::{get, post};
use farview_bootstrap::{App, CancellationToken, GrpcServer, HttpServer, Process, Servers, ServiceFlags, WholeQuery};
use farview_config::{Flags, parse};
use farview_telemetry::{Latch, Readiness};
use farview_testkit::prometheus::Version;
use farview_testkit::{ports, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tonic::transport::Channel;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{FILE_DESCRIPTOR_SET, HealthCheckRequest};
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;

#[derive(Debug, clap::Args)]
struct Config {
    #[command(flatten)]
    service: ServiceFlags,
}

impl Flags for Config {
    const SERVICE: &'static str = "example";
    const ABOUT: &'static str = "Serves an example.";
}

impl AsRef<ServiceFlags> for Config {
    fn as_ref(&self) -> &ServiceFlags {
        &self.service
    }
}

struct Example {
    servers: Servers,
    latch: Latch,
    readiness: Readiness,
    requests: Arc<AtomicUsize>,
}

#[async_trait::async_trait]
impl App for Example {
    type Config = Config;

    async fn build(config: Config, process: Process) -> anyhow::Result<Self> {
        let requests = Arc::new(AtomicUsize::new(0));
        let begun = |requests: &Arc<AtomicUsize>| {
            let requests = Arc::clone(requests);
            move || requests.fetch_add(1, Ordering::SeqCst)
        };
        let slow = begun(&requests);
        let never = begun(&requests);
        let slow = move || async move {
            slow();
            tokio::time::sleep(Duration::from_millis(600)).await;
            "slow"
        };
        let never = move || async move {
            never();
            std::future::pending::<()>().await;
        };
        let router: Router = Router::new()
            .route("/slow", get(slow))
            .route("/never", get(never))
            .route("/large", get(|| async { vec![b'x'; LARGE] }))
            .route("/url", get(url_len))
            .route("/panic", get(|| async { panic!("on purpose") as () }))
            .route("/echo", post(|body: String| async { body }));
        let latch = process.readiness.latch("example");
        let readiness = process.readiness.clone();
        let http = HttpServer::bind(&config.service.http, router, &process).await?;
        let grpc = GrpcServer::builder(FILE_DESCRIPTOR_SET).bind(&config.service.grpc, &process).await?;
        Ok(Self { servers: Servers::new(process, &config.service, http, Some(grpc)), latch, readiness, requests })
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        self.servers.run(shutdown).await
    }
}

/// Size of a large response in bytes, which exceeds the socket buffers.
const LARGE: usize = 32 << 20;

/// Returns the length of the URL's query string.
async fn url_len(request: axum::extract::Request) -> String {
    let whole = request.extensions().get::<WholeQuery>().map(|WholeQuery(query)| query.len());
    whole.unwrap_or(request.uri().query().unwrap_or_default().len()).to_string()
}

struct Running {
    http: SocketAddr,
    grpc: SocketAddr,
    latch: Latch,
    readiness: Readiness,
    requests: Arc<AtomicUsize>,
    shutdown: CancellationToken,
    served: JoinHandle<anyhow::Result<()>>,
}

async fn start(extra: &[&str]) -> Running {
    // The ports are reserved, so that no other test listens on them after the shutdown.
    let own = ["http", "grpc"].map(|server| format!("--{server}-address={}", ports::free().unwrap()));
    let mut argv = vec![own[0].as_str(), &own[1]];
    argv.extend(extra);
    let app = Example::build(parse(argv).unwrap(), Process::for_test("example")).await.unwrap();
    let shutdown = CancellationToken::new();
    Running {
        http: app.servers.http_address(),
        grpc: app.servers.grpc_address().unwrap(),
        latch: app.latch.clone(),
        readiness: app.readiness.clone(),
        requests: Arc::clone(&app.requests),
        served: tokio::spawn(app.run(shutdown.clone())),
        shutdown,
    }
}

/// Sends bytes and returns the response after the server has closed the connection.
async fn talk(address: SocketAddr, bytes: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;
    String::from_utf8_lossy(&answer).into_owned()
}

async fn fetch(address: SocketAddr, path: &str) -> String {
    talk(address, &format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")).await
}

async fn channel(address: SocketAddr) -> Channel {
    Channel::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
}

async fn health(address: SocketAddr) -> ServingStatus {
    let mut client = HealthClient::new(channel(address).await);
    client.check(HealthCheckRequest::default()).await.unwrap().into_inner().status()
}

#[tokio::test]
async fn readiness_is_the_same_over_http_and_grpc() {
    let running = start(&[]).await;
    assert!(fetch(running.http, "/-/ready").await.starts_with("HTTP/1.1 503 "));
    assert_eq!(health(running.grpc).await, ServingStatus::NotServing);
    running.latch.open();
    assert!(fetch(running.http, "/-/ready").await.starts_with("HTTP/1.1 200 "));
    until("health serves", async || health(running.grpc).await == ServingStatus::Serving).await;
    let metrics = fetch(running.http, "/metrics").await;
    let counted = "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Check\",grpc_service=\"grpc.health.v1.Health\",grpc_type=\"unary\"}";
    assert!(metrics.contains(counted), "{metrics}");
    running.shutdown.cancel();
    running.served.await.unwrap().unwrap();
}

#[tokio::test]
async fn promtool_accepts_the_metrics() {
    let running = start(&[]).await;
    health(running.grpc).await;
    fetch(running.http, "/panic").await;
    let answer = fetch(running.http, "/metrics").await;
    let (_, metrics) = answer.split_once("\r\n\r\n").unwrap();
    let mut promtool = std::process::Command::new(Version::Two.promtool().unwrap())
        .args(["check", "metrics"])
        .stdin(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    std::io::Write::write_all(&mut promtool.stdin.take().unwrap(), metrics.as_bytes()).unwrap();
    let output = promtool.wait_with_output().unwrap();
    assert!(output.status.success(), "{}\n{metrics}", String::from_utf8_lossy(&output.stderr));
    assert!(metrics.contains("process_resident_memory_bytes ") && metrics.contains("thanos_build_info{"), "{metrics}");
}

#[tokio::test]
async fn on_shutdown_open_requests_finish_and_new_connections_are_refused() {
    let running = start(&[]).await;
    let slow = tokio::spawn(fetch(running.http, "/slow"));
    in_flight(&running).await;
    running.shutdown.cancel();
    assert!(slow.await.unwrap().ends_with("slow"));
    running.served.await.unwrap().unwrap();
    assert!(TcpStream::connect(running.http).await.is_err());
    assert!(TcpStream::connect(running.grpc).await.is_err());
}

#[tokio::test]
async fn while_draining_requests_are_served_and_readiness_fails() {
    let running = start(&["--farview.drain-delay=1h"]).await;
    running.latch.open();
    running.shutdown.cancel();
    until("not ready", async || !running.readiness.is_ready()).await;
    assert!(fetch(running.http, "/-/ready").await.contains("shutting down"));
    until("health stops serving", async || health(running.grpc).await == ServingStatus::NotServing).await;
    assert!(fetch(running.http, "/slow").await.ends_with("slow"));
    let kept = talk(running.http, "GET /-/healthy HTTP/1.1\r\nHost: x\r\n\r\n").await;
    assert!(kept.contains("connection: close"), "clients must not send another request on this connection: {kept}");
    running.served.abort();
}

#[tokio::test]
async fn open_connections_are_closed_after_the_grace_period() {
    let running = start(&["--http-grace-period=200ms", "--grpc-grace-period=100ms"]).await;
    let never = tokio::spawn(fetch(running.http, "/never"));
    in_flight(&running).await;
    let mut endless = ServerReflectionClient::new(channel(running.grpc).await);
    let mut endless = endless.server_reflection_info(tokio_stream::pending()).await.unwrap().into_inner();
    running.shutdown.cancel();
    tokio::time::timeout(Duration::from_secs(20), running.served).await.unwrap().unwrap().unwrap();
    assert_eq!(never.await.unwrap(), "");
    assert!(tokio::time::timeout(Duration::from_secs(20), endless.message()).await.unwrap().is_err());
}

#[tokio::test]
async fn clients_that_watch_the_health_do_not_delay_the_shutdown() {
    let running = start(&["--grpc-grace-period=1h"]).await;
    let mut client = HealthClient::new(channel(running.grpc).await);
    let mut watch = client.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(watch.message().await.unwrap().unwrap().status(), ServingStatus::NotServing);
    running.shutdown.cancel();
    tokio::time::timeout(Duration::from_secs(20), running.served).await.unwrap().unwrap().unwrap();
}

#[tokio::test]
async fn a_panic_only_fails_its_own_request() {
    let running = start(&[]).await;
    assert!(fetch(running.http, "/panic").await.starts_with("HTTP/1.1 500 "));
    assert!(fetch(running.http, "/-/healthy").await.ends_with("OK"));
}

#[tokio::test]
async fn slow_idle_and_excessive_clients_are_disconnected() {
    // Each case has a server on which only the named timeouts can end.
    let answer = async |short: &[&str], bytes: &str| {
        let timeouts = ["header", "body", "idle"]
            .map(|name| format!("--http.{name}-timeout={}", if short.contains(&name) { "400ms" } else { "1h" }));
        let running = start(&[&timeouts[0], &timeouts[1], &timeouts[2], "--http.max-body-size=1KiB"]).await;
        talk(running.http, bytes).await
    };
    let post = |length: usize, body: &str| {
        format!("POST /echo HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}")
    };
    assert_eq!(answer(&["header", "idle"], "").await, "", "silent");
    assert_eq!(answer(&["header"], "GET / HTTP/1.1\r\nHost").await, "", "slow head");
    assert!(answer(&["body"], &post(10, "abc")).await.starts_with("HTTP/1.1 400 "), "slow body");
    let large = answer(&[], &post(2000, &"x".repeat(2000))).await;
    assert!(large.starts_with("HTTP/1.1 413 ") && large.contains("--http.max-body-size=1KiB"), "large body: {large}");
    let head = format!("GET / HTTP/1.1\r\nHost: x\r\nA: {}\r\n\r\n", "x".repeat(70_000));
    assert!(answer(&[], &head).await.starts_with("HTTP/1.1 431 "));

    // The server runs in this thread, so the request is there before it accepts the connection.
    let running = start(&["--http.header-timeout=1h", "--http.idle-timeout=400ms"]).await;
    let mut stream = std::net::TcpStream::connect(running.http).unwrap();
    std::io::Write::write_all(&mut stream, b"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    let kept = tokio::task::spawn_blocking(|| std::io::read_to_string(stream)).await.unwrap().unwrap();
    assert!(kept.ends_with("slow"), "a connection with a slow response is not idle: {kept}");
}

#[tokio::test]
async fn only_clients_that_stop_reading_are_disconnected() {
    let running = start(&["--http.write-timeout=2s", "--http.idle-timeout=1h"]).await;
    let ask = async || {
        let mut stream = TcpStream::connect(running.http).await.unwrap();
        stream.write_all(b"GET /large HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await.unwrap();
        stream
    };
    let mut idle = ask().await;
    let mut steady = ask().await;
    let mut read = 0;
    // Reads a tenth of the response every 300 ms, which takes longer than the timeout in total.
    let mut part = vec![0; LARGE / 10];
    while let Ok(()) = steady.read_exact(&mut part).await.map(|_| ()) {
        read += part.len();
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    assert!(read > LARGE / 10 * 9, "{read}");
    let mut rest = Vec::new();
    let end = tokio::time::timeout(Duration::from_secs(20), idle.read_to_end(&mut rest)).await.expect("cut off");
    assert!(end.is_err() || rest.len() < LARGE, "{} bytes came", rest.len());
}

#[tokio::test]
async fn at_the_connection_limit_idle_connections_are_closed_and_health_checks_answered() {
    let running = start(&["--http.max-connections=3", "--http.idle-timeout=1h"]).await;
    running.latch.open();
    let mut idle = Vec::new();
    for _ in 0..3 {
        let mut stream = TcpStream::connect(running.http).await.unwrap();
        stream.write_all(b"GET /-/healthy HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        assert!(stream.read(&mut [0; 1_000]).await.unwrap() > 0);
        idle.push(stream);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let bounded = |path: &'static str| async move {
        tokio::time::timeout(Duration::from_secs(20), fetch(running.http, path)).await.expect("an answer")
    };
    assert!(bounded("/slow").await.ends_with("slow"));
    assert_eq!(idle[0].read(&mut [0; 10]).await.unwrap(), 0, "closed");
    // All connections are busy: only health checks and metrics are answered, and other requests get an error with the reason.
    let busy: Vec<_> = (0..3).map(|_| tokio::spawn(fetch(running.http, "/never"))).collect();
    until("all are busy", async || running.requests.load(Ordering::SeqCst) == 4).await;
    for path in ["/-/ready", "/-/healthy", "/metrics"] {
        assert!(bounded(path).await.starts_with("HTTP/1.1 200 "), "{path}");
    }
    let refused = bounded("/slow").await;
    assert!(refused.starts_with("HTTP/1.1 503 ") && refused.contains("--http.max-connections=3"), "{refused}");
    busy.iter().for_each(JoinHandle::abort);
    until("there is room again", async || bounded("/slow").await.ends_with("slow")).await;
}

#[tokio::test]
async fn idle_grpc_connections_are_closed_at_the_limit() {
    let running = start(&["--grpc-server-max-connections=2"]).await;
    let mut watches = Vec::new();
    for _ in 0..2 {
        let mut client = HealthClient::new(channel(running.grpc).await);
        client.check(HealthCheckRequest::default()).await.unwrap();
        watches.push(client);
    }
    // Both connections are idle and are closed one after the other.
    for _ in 0..5 {
        health(running.grpc).await;
    }
    // Both connections are busy: health checks are still answered, and other calls get an error with the reason.
    let mut busy = Vec::new();
    for _ in 0..2 {
        let mut client = HealthClient::new(channel(running.grpc).await);
        busy.push((client.watch(HealthCheckRequest::default()).await.unwrap(), client));
    }
    health(running.grpc).await;
    let mut other =
        tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient::new(channel(running.grpc).await);
    let refused = other.server_reflection_info(futures::stream::empty()).await.unwrap_err();
    assert!(refused.message().contains("--grpc-server-max-connections=2"), "{refused:?}");
}

#[tokio::test]
async fn urls_are_accepted_up_to_one_megabyte() {
    let running = start(&[]).await;
    for len in [0, 100, 40_000, 70_000, 900_000] {
        let answer = fetch(running.http, &format!("/url?{}", "x".repeat(len))).await;
        assert!(answer.ends_with(&format!("\r\n{len}")), "{len}: {answer:.300}");
    }
    let answer = fetch(running.http, &format!("/url?{}", "x".repeat(2 << 20))).await;
    assert!(answer.starts_with("HTTP/1.1 414 ") && answer.contains("POST"), "{answer:.300}");
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_clients_do_not_affect_others() {
    let running = start(&[]).await;
    let mut slow = Vec::new();
    for i in 0..500 {
        let mut stream = TcpStream::connect(running.http).await.unwrap();
        // Half of the clients never complete their headers, the others never read the response.
        let request = if i % 2 == 0 { "GET /slow HTTP/1.1\r\nHos" } else { "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n" };
        stream.write_all(request.as_bytes()).await.unwrap();
        slow.push(stream);
    }
    let others: Vec<_> = (0..500).map(|_| tokio::spawn(fetch(running.http, "/-/healthy"))).collect();
    for other in others {
        assert!(other.await.unwrap().ends_with("OK"));
    }
    drop(slow);
}

/// Returns the memory of this process in bytes, which includes the flooding client.
fn resident() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
    statm.split(' ').nth(1).unwrap().parse::<u64>().unwrap() * 4096
}

#[tokio::test(flavor = "multi_thread")]
async fn http2_floods_do_not_affect_other_clients() {
    let running = start(&[]).await;
    let before = resident();
    for server in [running.http, running.grpc] {
        for flood in Flood::ALL {
            let flooding = tokio::spawn(flood.run(server));
            while !flooding.is_finished() {
                let answers = async { (fetch(running.http, "/-/healthy").await, health(running.grpc).await) };
                let (http, _) =
                    tokio::time::timeout(Duration::from_secs(10), answers).await.expect("others are served");
                assert!(http.ends_with("OK"), "{flood:?}: {http}");
            }
            let ended = flooding.await.unwrap();
            assert!(ended || !flood.must_be_closed(), "{flood:?} does not end at {server}");
            let grown = resident().saturating_sub(before);
            assert!(grown < 64 << 20, "{flood:?} cost {grown} bytes");
        }
    }
}

#[tokio::test]
async fn a_failed_background_task_ends_the_service() {
    let process = Process::for_test("example");
    let tasks = process.tasks.clone();
    let config: Config = parse(["--http-address=127.0.0.1:0", "--grpc-address=127.0.0.1:0"]).unwrap();
    let app = Example::build(config, process).await.unwrap();
    tasks.spawn("refresh", |_| async { anyhow::bail!("no more") });
    let error = app.run(CancellationToken::new()).await.unwrap_err();
    assert_eq!(format!("{error:#}"), "background task refresh: no more");
}

/// Waits until the server is handling a request.
async fn in_flight(running: &Running) {
    until("request is in flight", async || running.requests.load(Ordering::SeqCst) > 0).await;
}
