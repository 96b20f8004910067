//! The HTTP server of a service, with its routes, `/metrics` and health checks, and with limits for slow, idle and excessive clients.

mod access;
mod auth;
mod body;
mod connection;
mod cross_site;
mod draining;
mod request_line;
mod web_config;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::DefaultBodyLimit;
use axum::http::{Response, StatusCode, Uri};
use axum::middleware::{from_fn, from_fn_with_state, map_response_with_state};
use axum::response::IntoResponse;
use farview_config::tls::{Reloading, TlsServerFiles};
use farview_telemetry::admin_router;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower_http::catch_panic::CatchPanicLayer;

use crate::Process;
use crate::connections::Connections;
use crate::flags::HttpFlags;
use crate::listener::Listener;
pub use access::{Access, Grant, Right, check_access_file};
use web_config::WebConfig;
pub use web_config::check_web_config;

/// Maximum size of the headers of an HTTP/2 request in bytes.
const MAX_HEADER_LIST: u32 = 16 << 10;
/// Maximum size of hyper's buffer for an HTTP/1 connection in bytes, which also limits the headers of a request.
const MAX_HTTP1_BUFFER: usize = 64 << 10;
/// Maximum number of headers in a request.
const MAX_HEADERS: usize = 100;
/// Maximum number of concurrent requests per HTTP/2 connection.
const MAX_STREAMS: u32 = 256;

/// The complete query string of a URL that is too long for the HTTP parser. In this case, the URI contains only its beginning.
#[derive(Debug, Clone)]
pub struct WholeQuery(pub String);

/// The certificate with which the client of a request has authenticated, in DER.
#[derive(Debug, Clone)]
pub struct ClientCertificate(pub Arc<[u8]>);

/// An HTTP server whose listener is bound, but which is not serving yet.
pub struct HttpServer {
    address: SocketAddr,
    /// `None` if another HTTP server in the same process serves the routes.
    own: Option<Own>,
}

struct Own {
    listener: Listener,
    router: Router,
    flags: HttpFlags,
    web: Option<Arc<WebConfig>>,
    tls: Option<Arc<Reloading<ServerConfig>>>,
    max_age: Duration,
}

impl std::fmt::Debug for HttpServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpServer").field("address", &self.address).finish_non_exhaustive()
    }
}

impl HttpServer {
    /// Binds the address in `flags` and adds `/metrics`, `/-/healthy` and `/-/ready` to `router`. TLS, authentication
    /// and headers from `--http.config` apply to all routes. If the service shares its process with others, its routes
    /// are added to the shared HTTP server instead.
    pub async fn bind(flags: &HttpFlags, router: Router, process: &Process) -> anyhow::Result<Self> {
        if let Some(listeners) = &process.shared_listeners {
            return Ok(Self { address: listeners.mount(process.component, router), own: None });
        }
        Self::on(Listener::bind("HTTP", &flags.address).await?, flags, router, process)
    }

    /// Like [`HttpServer::bind`], with a listener that is already bound.
    pub(crate) fn on(listener: Listener, flags: &HttpFlags, router: Router, process: &Process) -> anyhow::Result<Self> {
        let web = flags.web_config.as_ref().map(|path| WebConfig::open(path, &process.tls_metrics)).transpose()?;
        let admin = admin_router(&process.registry, &process.readiness, &process.http_metrics);
        let router = router
            .merge(admin)
            .fallback(async |uri: Uri| (StatusCode::NOT_FOUND, unknown_path(uri.path()) + "\n"))
            .layer(from_fn(cross_site::refuse))
            .layer(map_response_with_state(process.readiness.clone(), draining::close))
            // The limit of `--http.max-body-size` applies instead of axum's default limit of 2 MB.
            .layer(DefaultBodyLimit::disable())
            .layer(CatchPanicLayer::custom(panicked));
        let router = match &web {
            Some(web) => router.layer(from_fn_with_state(Arc::clone(web), web_config::guard)),
            None => router,
        };
        let address = listener.address;
        Ok(Self {
            address,
            own: Some(Own { listener, router, flags: flags.clone(), web, tls: None, max_age: Duration::MAX }),
        })
    }

    /// Binds a further listener of a service, which serves only `router`. `name` is used in messages and metrics. Clients have to
    /// open a new connection after `max_age`, so that a load balancer can send them to another server.
    pub async fn bind_additional(
        name: &'static str,
        flags: HttpFlags,
        tls: Option<TlsServerFiles>,
        max_age: Duration,
        router: Router,
        process: &Process,
    ) -> anyhow::Result<Self> {
        let tls = tls.map(TlsServerFiles::watch).transpose()?;
        if let Some(tls) = &tls {
            process.tls_metrics.add(name, tls.state());
        }
        let listener = Listener::bind(name, &flags.address).await?;
        let router = router
            .layer(from_fn(cross_site::refuse))
            .layer(map_response_with_state(process.readiness.clone(), draining::close))
            .layer(DefaultBodyLimit::disable())
            .layer(CatchPanicLayer::custom(panicked));
        Ok(Self { address: listener.address, own: Some(Own { listener, router, flags, web: None, tls, max_age }) })
    }

    /// Returns the address of the listener. If the configured port is 0, it contains the port chosen by the system.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns whether the server has its own listener.
    pub(crate) fn is_own(&self) -> bool {
        self.own.is_some()
    }

    /// Serves until `stop` is cancelled, then waits for requests to finish. Closes the remaining connections when `cut` is cancelled.
    pub(crate) async fn serve(self, stop: CancellationToken, cut: CancellationToken) -> anyhow::Result<()> {
        let Some(Own { listener, router, flags, web, tls, max_age }) = self.own else {
            stop.cancelled().await;
            return Ok(());
        };
        let open = Connections::new(flags.max_connections);
        let connections = TaskTracker::new();
        let shared = Arc::new(connection::Shared {
            router,
            builder: builder(),
            flags,
            web,
            tls,
            max_age,
            stop: stop.clone(),
            cut,
        });
        loop {
            let accepted = async {
                let accepted = listener.accept().await;
                (open.reserve().await, accepted)
            };
            let (slot, (stream, peer)) = tokio::select! {
                () = stop.cancelled() => break,
                accepted = accepted => accepted,
            };
            let shared = Arc::clone(&shared);
            connections.spawn(async move { connection::serve(&shared, stream, peer, &slot).await });
        }
        drop(listener);
        connections.close();
        connections.wait().await;
        Ok(())
    }
}

/// Returns the message for a path that an HTTP port does not have. It names the right place if there is one.
pub fn unknown_path(path: &str) -> String {
    let is_write = ["/write", "/receive", "/push", "/otlp", "/v1/metrics"].iter().any(|end| path.ends_with(end));
    let hint = match path.contains("/api") {
        _ if is_write => "; send samples to --remote-write.address of a receiver, by default at port 19291",
        true => "; Prometheus' API is below /api/v1 of a query service, and /api/v1/openapi.yaml lists its paths",
        false => "",
    };
    format!("path not found: {path}{hint}")
}

fn builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        // The watchdog enforces the header timeout. hyper's own timeout would also close idle connections.
        .header_read_timeout(None)
        .max_buf_size(MAX_HTTP1_BUFFER)
        .max_headers(MAX_HEADERS);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(MAX_HEADER_LIST)
        .max_concurrent_streams(MAX_STREAMS)
        .keep_alive_interval(Duration::from_secs(60))
        .keep_alive_timeout(Duration::from_secs(20));
    builder
}

/// Returns the response for a request whose handler panicked. The panic hook has already logged and counted the panic.
fn panicked(_: Box<dyn std::any::Any + Send>) -> Response<Body> {
    (StatusCode::INTERNAL_SERVER_ERROR, "internal error: the handler of this request panicked\n").into_response()
}
