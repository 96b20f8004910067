//! Serves a single HTTP connection and closes it if the client is too slow or idle.

use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use farview_config::tls::Reloading;
use farview_facts::ruler::READY_HEADER;
use farview_host::Stream;
use futures::TryFutureExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::body::{BoundedBody, LargeBody, Reading, WatchedBody};
use super::request_line::{MAX_URL, RequestLine, Rest};
use super::web_config::WebConfig;
use super::{ClientCertificate, MAX_HTTP1_BUFFER, WholeQuery};
use crate::connections::{InFlight, Slot, Usage};
use crate::flags::HttpFlags;
use crate::listener::handshake;

/// Paths that are also answered on connections beyond the limit.
const HEALTH: [&str; 3] = ["/-/healthy", "/-/ready", "/metrics"];

/// State shared by all connections of a server.
pub(super) struct Shared {
    pub(super) router: Router,
    pub(super) builder: auto::Builder<TokioExecutor>,
    pub(super) flags: HttpFlags,
    pub(super) web: Option<Arc<WebConfig>>,
    /// TLS settings of a server without a web configuration.
    pub(super) tls: Option<Arc<Reloading<ServerConfig>>>,
    /// Time after which a connection is closed as soon as its requests are answered.
    pub(super) max_age: Duration,
    pub(super) stop: CancellationToken,
    pub(super) cut: CancellationToken,
}

/// Serves a connection until it ends, after a TLS handshake if TLS is enabled.
pub(super) async fn serve(shared: &Arc<Shared>, stream: Stream, peer: SocketAddr, slot: &Slot) {
    let Some(tls) = shared.web.as_ref().and_then(|web| web.tls()).or_else(|| shared.tls.clone()) else {
        return serve_http(shared, stream, peer, None, slot).await;
    };
    let stream = tokio::select! {
        shaken = handshake(&tls, stream) => match shaken {
            Ok(stream) => stream,
            Err(error) => return tracing::debug!(error = %error, %peer, "TLS handshake failed"),
        },
        () = shared.stop.cancelled() => return,
        () = slot.usage.must_close() => return,
    };
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let certificate = chain.first().map(|certificate| ClientCertificate(certificate[..].into()));
    serve_http(shared, stream, peer, certificate, slot).await;
}

async fn serve_http<S>(
    shared: &Arc<Shared>,
    stream: S,
    peer: SocketAddr,
    certificate: Option<ClientCertificate>,
    slot: &Slot,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let activity = Arc::new(Activity::new(&slot.usage));
    let io = ObservedStream { io: stream, line: RequestLine::default(), activity: Arc::clone(&activity) };
    let max_connections = slot.is_spare.then(|| slot.max_connections());
    // Cancelled when the client should look for another server.
    let send_away = shared.stop.child_token();
    let service = service_fn({
        let shared = Arc::clone(shared);
        let activity = Arc::clone(&activity);
        let send_away = send_away.clone();
        move |mut request: hyper::Request<Incoming>| {
            if let Some(certificate) = &certificate {
                request.extensions_mut().insert(certificate.clone());
            }
            let response =
                handle(Arc::clone(&shared), Arc::clone(&activity), activity.begin(), request, (peer, max_connections));
            let send_away = send_away.clone();
            response.inspect_ok(move |response| {
                if response.headers().contains_key(READY_HEADER) {
                    send_away.cancel();
                }
            })
        }
    });
    let mut connection = pin!(shared.builder.serve_connection_with_upgrades(TokioIo::new(io), service));
    let mut stopping = false;
    let mut end = pin!(tokio::time::timeout(shared.max_age, send_away.cancelled()));
    let mut watchdog = pin!(activity.watch(&shared.flags));
    loop {
        tokio::select! {
            // Connection errors are caused by the client, for example resets or invalid requests, and need no action.
            _ = connection.as_mut() => return,
            why = watchdog.as_mut() => {
                tracing::debug!(%peer, why, "closing HTTP connection");
                return;
            }
            () = shared.cut.cancelled() => return,
            () = slot.usage.must_close() => {
                return tracing::debug!(%peer, "connection limit reached, closing an idle HTTP connection");
            }
            _ = end.as_mut(), if !stopping => {
                stopping = true;
                connection.as_mut().graceful_shutdown();
            }
        }
    }
}

/// Handles a request. `max_connections` is the connection limit if this connection exceeds it.
async fn handle(
    shared: Arc<Shared>,
    activity: Arc<Activity>,
    in_flight: InFlight,
    mut request: hyper::Request<Incoming>,
    (peer, max_connections): (SocketAddr, Option<usize>),
) -> Result<hyper::Response<Body>, std::convert::Infallible> {
    let mut response = match check_request(&shared.flags, &activity, &mut request, max_connections) {
        Some(refusal) => refusal,
        None => {
            let deadline = Instant::now() + shared.flags.body_timeout.get();
            let largest = shared.flags.max_body_size;
            let mut request = request.map(|body| Body::new(BoundedBody::new(body, deadline, largest)));
            request.extensions_mut().insert(ConnectInfo(peer));
            shared.router.clone().oneshot(request).await?
        }
    };
    if max_connections.is_some() {
        response.headers_mut().insert(header::CONNECTION, header::HeaderValue::from_static("close"));
    }
    let reading = activity.reading();
    Ok(response.map(|body| Body::new(WatchedBody::new(body, Arc::clone(&activity.usage), reading, in_flight))))
}

/// Returns an error response if a limit is exceeded. Otherwise, restores the complete query string of a long URL.
fn check_request(
    flags: &HttpFlags,
    activity: &Activity,
    request: &mut hyper::Request<Incoming>,
    max_connections: Option<usize>,
) -> Option<hyper::Response<Body>> {
    // Taken even if the request is rejected, because it must not be applied to the next request.
    let rest = activity.rest_of_url.lock().take();
    if let Some(limit) = max_connections.filter(|_| !HEALTH.contains(&request.uri().path())) {
        let text = format!("all {limit} connections are busy (--http.max-connections={limit}); try again later\n");
        return Some((StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "1")], text).into_response());
    }
    // hyper reads beyond the size of its buffer if the allocation has room.
    let headers: usize = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    if headers > MAX_HTTP1_BUFFER {
        let text =
            format!("the headers have {headers} bytes, more than {MAX_HTTP1_BUFFER}: send fewer or shorter ones\n");
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        return Some((status, [(header::CONNECTION, "close")], text).into_response());
    }
    let length = request.headers().get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    if length.is_some_and(|length: u64| length > flags.max_body_size.get()) {
        let text = format!("{}\n", LargeBody(flags.max_body_size));
        return Some((StatusCode::PAYLOAD_TOO_LARGE, text).into_response());
    }
    let Rest { text, len } = rest?;
    match request.uri().query().zip(text).map(|(begin, rest)| format!("{begin}{rest}")) {
        Some(whole) => {
            request.extensions_mut().insert(WholeQuery(whole));
            None
        }
        None => {
            let text =
                format!("the URL has {len} bytes, more than {MAX_URL}: send the parameters as a form with POST\n");
            Some((StatusCode::URI_TOO_LONG, text).into_response())
        }
    }
}

/// The activity on a connection, as observed by its watchdog. Times are on the clock of [`Usage`].
struct Activity {
    usage: Arc<Usage>,
    /// The time at which the first byte of an incomplete request header was received; 0 if there is none.
    head_since: AtomicU64,
    read_before: AtomicBool,
    /// HTTP/2 has frames between requests, so received bytes do not mean that a request has started.
    http2: AtomicBool,
    /// The responses that are being read.
    readings: Mutex<Vec<Weak<Reading>>>,
    /// The rest of the URL of the next request, if it is long.
    rest_of_url: Mutex<Option<Rest>>,
}

impl Activity {
    fn new(usage: &Arc<Usage>) -> Self {
        Self {
            usage: Arc::clone(usage),
            head_since: AtomicU64::new(0),
            read_before: AtomicBool::new(false),
            http2: AtomicBool::new(false),
            readings: Mutex::default(),
            rest_of_url: Mutex::default(),
        }
    }

    fn begin(&self) -> InFlight {
        let in_flight = self.usage.begin();
        self.head_since.store(0, Ordering::Relaxed);
        in_flight
    }

    /// Starts tracking how fast a response is read.
    fn reading(&self) -> Arc<Reading> {
        let reading = Arc::default();
        let mut readings = self.readings.lock();
        readings.retain(|reading| reading.strong_count() > 0);
        readings.push(Arc::downgrade(&reading));
        reading
    }

    /// Records received bytes. Returns whether an HTTP/1 request starts with them.
    fn read(&self, data: &[u8]) -> bool {
        if !self.read_before.swap(true, Ordering::Relaxed) && data.starts_with(b"PRI") {
            self.http2.store(true, Ordering::Relaxed);
        }
        self.usage.touch();
        let now = self.usage.now().max(1);
        let begins = !self.usage.is_busy()
            && self.head_since.compare_exchange(0, now, Ordering::Relaxed, Ordering::Relaxed).is_ok();
        begins && !self.http2.load(Ordering::Relaxed)
    }

    /// Waits until the connection has to be closed, and returns the reason.
    async fn watch(&self, flags: &HttpFlags) -> &'static str {
        let header = flags.header_timeout.get();
        let idle = flags.idle_timeout.get();
        let unread = flags.write_timeout.get();
        let opened = self.usage.last();
        let tick = (header.min(idle).min(unread) / 4).max(Duration::from_millis(10));
        let over = |since: u64, limit: Duration| u128::from(self.usage.now().saturating_sub(since)) > limit.as_millis();
        loop {
            tokio::time::sleep(tick).await;
            let now = self.usage.now();
            let is_too_slow = |reading: &Weak<Reading>| reading.upgrade().is_some_and(|r| r.is_too_slow(now, unread));
            if self.readings.lock().iter().any(is_too_slow) {
                return "the client reads the response too slowly";
            }
            if self.usage.is_busy() {
                continue;
            }
            // The header timeout also applies to connections that never send anything.
            let silent = !self.read_before.load(Ordering::Relaxed);
            let head = self.head_since.load(Ordering::Relaxed);
            let began = if silent { opened } else { head };
            if (silent || (head > 0 && !self.http2.load(Ordering::Relaxed))) && over(began, header) {
                return "timeout while receiving the request headers";
            }
            if over(self.usage.last(), idle) {
                return "idle";
            }
        }
    }
}

/// Records the activity of all received bytes.
struct ObservedStream<S> {
    io: S,
    line: RequestLine,
    activity: Arc<Activity>,
}

impl<S: AsyncRead + Unpin> AsyncRead for ObservedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let before = buf.filled().len();
        loop {
            ready!(Pin::new(&mut this.io).poll_read(cx, buf))?;
            if buf.filled().len() == before {
                return Poll::Ready(Ok(()));
            }
            if this.activity.read(&buf.filled()[before..]) {
                this.line.begin();
            }
            if let Some(rest) = this.line.pass(buf, before) {
                *this.activity.rest_of_url.lock() = Some(rest);
            }
            // Returning no bytes would mean the end of the stream, so read again if the whole part of a long URL was removed.
            if buf.filled().len() > before {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ObservedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
