//! A single HTTP/2 connection, which is never re-established.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use farview_discovery::Address;
use farview_model::error::with_causes;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderValue, Request, Uri};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use crate::silence::{OpenCall, Watchdog};
use crate::status::TransportError;
use crate::{Event, Failure, Route};

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// The result of a call, reported to the peer that owns the connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Report {
    /// The ID of the connection. The peer ignores reports about previous connections.
    pub(crate) connection: u64,
    pub(crate) event: Event,
}

/// A call that received no response.
pub(crate) enum CallError {
    /// The connection ended before the response. The call can be repeated on a new connection.
    Retryable(tonic::Status),
    /// Repeating the call on another connection would not help.
    Failed(tonic::Status),
}

impl CallError {
    pub(crate) fn into_status(self) -> tonic::Status {
        match self {
            Self::Retryable(status) | Self::Failed(status) => status,
        }
    }
}

/// Returns whether a call that was in progress when its connection ended can be repeated on a new one. This is the case
/// if the server reported that it did not process the call (RFC 9113, 6.8 and 8.7). It is also the case if the
/// connection was closed without such a report, because a server that shuts down gracefully can close the connection
/// before the report arrives. Repeating is safe because all calls only read data.
fn is_retryable(error: &hyper::Error) -> bool {
    use std::io::{Error, ErrorKind};
    let is_closed = |error: &Error| matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset);
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<h2::Error>() {
            let ended = error.is_go_away() && error.is_remote() && error.reason() == Some(h2::Reason::NO_ERROR);
            return ended
                || error.get_io().is_some_and(is_closed)
                || error.reason() == Some(h2::Reason::REFUSED_STREAM);
        }
        if let Some(error) = error.downcast_ref::<Error>() {
            return is_closed(error);
        }
        cause = error.source();
    }
    // hyper cancels the calls that it has queued when the connection ends.
    error.is_canceled()
}

/// The settings of a connection that calls depend on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConnectionConfig {
    pub(crate) tls: bool,
    /// Whether requests are compressed with Snappy.
    pub(crate) snappy: bool,
    /// Maximum size of a message in bytes.
    pub(crate) max_message: usize,
}

/// An open connection. It is closed when the last reference is dropped and its streams have ended.
#[derive(Debug)]
pub(crate) struct Connection {
    id: u64,
    address: Address,
    scheme: Scheme,
    authority: Authority,
    config: ConnectionConfig,
    sender: http2::SendRequest<Body>,
    closed: CancellationToken,
    reports: OnceLock<mpsc::Sender<Report>>,
    /// Number of open calls.
    calls: watch::Sender<usize>,
    watchdog: Watchdog,
}

impl Connection {
    pub(crate) fn new<T>(
        route: &Route,
        config: ConnectionConfig,
        sender: http2::SendRequest<Body>,
        driver: http2::Connection<T, Body, hyper_util::rt::TokioExecutor>,
        watchdog: Watchdog,
    ) -> Self
    where
        T: hyper::rt::Read + hyper::rt::Write + Send + Unpin + 'static,
    {
        let address = route.address().clone();
        let closed = CancellationToken::new();
        let ended = closed.clone().drop_guard();
        let whom = address.clone();
        tokio::spawn(async move {
            let _ended = ended;
            if let Err(error) = driver.await {
                tracing::debug!(address = %whom, error = %with_causes(&error), "connection ended");
            }
        });
        let authority = route.authority().parse().unwrap_or_else(|_| Authority::from_static("endpoint"));
        let scheme = if config.tls { Scheme::HTTPS } else { Scheme::HTTP };
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let calls = watch::Sender::new(0);
        let checker = sender.clone();
        let uri = health_uri(&scheme, &authority);
        tokio::spawn(watchdog.clone().run(calls.subscribe(), move || check_health(checker.clone(), uri.clone())));
        Self { id, address, scheme, authority, config, sender, closed, reports: OnceLock::new(), calls, watchdog }
    }

    pub(crate) fn is_congested(&self) -> bool {
        self.watchdog
            .congestion
            .is_congested(|| check_health(self.sender.clone(), health_uri(&self.scheme, &self.authority)))
    }

    /// Marks the beginning of a call. The server must show signs of life until the result is dropped.
    pub(crate) fn open_call(&self) -> OpenCall {
        OpenCall::new(&self.calls)
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    pub(crate) fn config(&self) -> ConnectionConfig {
        self.config
    }

    /// Starts reporting the results of calls to the peer. Probes are sent before that, because their results are evaluated directly.
    pub(crate) fn report_to(&self, reports: mpsc::Sender<Report>) {
        let _ = self.reports.set(reports);
    }

    /// Waits until the connection has ended.
    pub(crate) async fn ended(&self) {
        self.closed.cancelled().await;
    }

    /// Returns whether the connection was ended because its server is silent.
    pub(crate) fn is_frozen(&self) -> bool {
        self.watchdog.verdict().is_some()
    }

    pub(crate) fn is_ended(&self) -> bool {
        self.closed.is_cancelled() || self.sender.is_closed()
    }

    /// Reports the result of a call. If the queue is full, the report is dropped, because the queue then already contains enough evidence.
    pub(crate) fn report(&self, event: Event) {
        if let Some(reports) = self.reports.get() {
            let _ = reports.try_send(Report { connection: self.id, event });
        }
    }

    pub(crate) async fn send(
        self: &Arc<Self>,
        mut request: Request<Body>,
    ) -> Result<http::Response<Incoming>, CallError> {
        let path = request.uri().path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
        let uri = Uri::builder().scheme(self.scheme.clone()).authority(self.authority.clone()).path_and_query(path);
        let internal = |e: http::Error| CallError::Failed(tonic::Status::internal(format!("request URI: {e}")));
        *request.uri_mut() = uri.build().map_err(internal)?;
        let agent = HeaderValue::from_static(concat!("farview/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().entry(http::header::USER_AGENT).or_insert(agent);
        let mut sender = self.sender.clone();
        let _call = self.open_call();
        // A call that is queued at the moment at which the connection ends may get no error from hyper.
        let result = tokio::select! {
            biased;
            result = sender.try_send_request(request) => result,
            problem = self.watchdog.abandoned() => {
                let error = TransportError { whom: self.address.to_string(), problem, unsent: false };
                return Err(CallError::Failed(error.into_status()));
            }
        };
        match result {
            Ok(response) => Ok(response),
            Err(mut error) => {
                let is_returned = error.take_message().is_some();
                let error = error.into_error();
                // The end of the connection is detected separately and does not count as a failure of the endpoint.
                Err(match is_returned || is_retryable(&error) {
                    true => CallError::Retryable(self.status(&error, is_returned)),
                    false => CallError::Failed(self.broken(&error)),
                })
            }
        }
    }

    /// Converts a connection failure to a status and reports it.
    pub(crate) fn broken(&self, error: &hyper::Error) -> tonic::Status {
        self.report(Event::CallFailed(Failure::Broken));
        self.status(error, false)
    }

    fn status(&self, error: &hyper::Error, unsent: bool) -> tonic::Status {
        // hyper does not tell queued calls why the connection has ended.
        let problem = self.watchdog.verdict().unwrap_or_else(|| with_causes(error));
        TransportError { whom: self.address.to_string(), problem, unsent }.into_status()
    }
}

fn health_uri(scheme: &Scheme, authority: &Authority) -> String {
    format!("{scheme}://{authority}/grpc.health.v1.Health/Check")
}

/// Sends a health check with an empty message and waits for any answer.
async fn check_health(mut sender: http2::SendRequest<Body>, uri: String) {
    let request = Request::post(uri).header("content-type", "application/grpc").header("te", "trailers");
    if let Ok(request) = request.body(Body::new(Full::new(bytes::Bytes::from_static(&[0; 5]))))
        && let Ok(mut response) = sender.send_request(request).await
    {
        while let Some(Ok(_)) = response.frame().await {}
    }
}
