//! Runs several services in one process.
//!
//! The services share one HTTP listener, whose `/metrics` and `/-/ready` cover the whole process. The last service is
//! the public one: its routes are at the root, and its gRPC server uses the configured address. The routes of the other
//! services are below their name. Their gRPC servers listen on ports of the loopback interface, which the following
//! services get from [`Process::neighbours`].

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::flags::ListenAddress;
use crate::listener::Listener;
use crate::{App, HttpServer, Process, Servers, ServiceFlags};

/// Builds a service from its configuration.
pub(crate) type Build = Box<dyn FnOnce(Process) -> BoxFuture<'static, anyhow::Result<Run>> + Send>;

/// Runs a service that has been built.
pub(crate) type Run = Box<dyn FnOnce(CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> + Send>;

/// One of the services of a process.
pub struct EmbeddedService {
    name: &'static str,
    build: Build,
}

impl EmbeddedService {
    /// Creates the service from its configuration.
    pub fn new<A: App + 'static>(config: A::Config) -> Self
    where
        A::Config: 'static,
    {
        let build = |process: Process| -> BoxFuture<'static, anyhow::Result<Run>> {
            Box::pin(async move {
                let app = A::build(config, process).await?;
                let run = |shutdown: CancellationToken| -> BoxFuture<'static, anyhow::Result<()>> {
                    Box::pin(app.run(shutdown))
                };
                Ok(Box::new(run) as Run)
            })
        };
        Self { name: <A::Config as farview_config::Flags>::SERVICE, build: Box::new(build) }
    }
}

impl std::fmt::Debug for EmbeddedService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EmbeddedService").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The listeners of a service that shares its process with others.
#[derive(Debug)]
pub(crate) struct SharedListeners {
    /// The address of the shared HTTP listener.
    pub(crate) http: SocketAddr,
    /// The routes of all services that have been built, without authentication.
    pub(crate) routes: Arc<Mutex<Router>>,
    /// `None` for the public service, which binds the configured address itself.
    grpc: Arc<Mutex<Option<Listener>>>,
    public: bool,
}

impl SharedListeners {
    /// Takes the gRPC listener that was bound for the service, if there is one.
    pub(crate) fn grpc(&self) -> Option<Listener> {
        self.grpc.lock().take()
    }

    /// Adds the routes of the service to the shared HTTP server. Returns its address.
    pub(crate) fn mount(&self, component: &str, router: Router) -> SocketAddr {
        let mut routes = self.routes.lock();
        let others = std::mem::take(&mut *routes);
        *routes = if self.public {
            others.merge(router)
        } else {
            // The redirect adds a final slash, without which relative links would be resolved incorrectly.
            let redirect = get(Redirect::temporary(&format!("{component}/")));
            others.route(&format!("/{component}"), redirect).nest_service(&format!("/{component}/"), router)
        };
        self.http
    }
}

/// The services of a process, which are built, but not serving yet.
pub struct EmbeddedServices {
    servers: Servers,
    parts: Vec<(&'static str, Run)>,
}

impl EmbeddedServices {
    /// Binds the HTTP listener and builds the services in the given order. `flags` are those of the process.
    ///
    /// # Errors
    /// Fails if an address cannot be bound or a service cannot be built.
    pub async fn build(parts: Vec<EmbeddedService>, flags: &ServiceFlags, process: Process) -> anyhow::Result<Self> {
        let http = Listener::bind("HTTP", &flags.http.address).await?;
        let routes = Arc::new(Mutex::new(Router::new()));
        let mut neighbours = Vec::new();
        let mut built = Vec::new();
        let last = parts.len() - 1;
        for (number, EmbeddedService { name, build }) in parts.into_iter().enumerate() {
            let public = number == last;
            let loopback = ListenAddress::from(SocketAddr::from(([127, 0, 0, 1], 0)));
            let grpc = if public { None } else { Some(Listener::bind("gRPC", &loopback).await?) };
            let address = grpc.as_ref().map(|listener| listener.address);
            let grpc = Arc::new(Mutex::new(grpc));
            let listeners =
                SharedListeners { http: http.address, routes: Arc::clone(&routes), grpc: Arc::clone(&grpc), public };
            let run = build(process.part(name, listeners, neighbours.clone())).await.context(name)?;
            // Services without a gRPC server do not take the listener.
            neighbours.extend(address.filter(|_| grpc.lock().take().is_none()));
            built.push((name, run));
        }
        let own = routes.lock().clone();
        let names = Vec::from_iter(built.iter().map(|(name, _)| *name));
        let for_all = post({
            let own = own.clone();
            move |request| for_all(own, names, request)
        });
        let routes = own.route("/-/flush", for_all.clone()).route("/-/reload", for_all);
        let http = HttpServer::on(http, &flags.http, routes, &process)?;
        Ok(Self { servers: Servers::new(process, flags, http, None), parts: built })
    }

    /// Returns the address of the HTTP listener.
    pub fn http_address(&self) -> SocketAddr {
        self.servers.http_address()
    }

    /// Serves until `shutdown` is cancelled or a service fails. The public service and the HTTP server stop first,
    /// because they depend on the others, which then stop in reverse order.
    ///
    /// # Errors
    /// The first error.
    pub async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        // Cancelled when the first service or server ends.
        let stop = shutdown.child_token();
        let public = self.parts.len().saturating_sub(1);
        let mut running: Vec<(CancellationToken, JoinHandle<anyhow::Result<()>>)> = Vec::new();
        for (at, (name, run)) in self.parts.into_iter().enumerate() {
            let own = if at == public { stop.clone() } else { CancellationToken::new() };
            let run = run(own.clone());
            let ended = stop.clone().drop_guard();
            running.push((
                own,
                tokio::spawn(async move {
                    let _ended = ended;
                    run.await.context(name)
                }),
            ));
        }
        let mut result = self.servers.run(stop.clone()).await;
        stop.cancel();
        for (own, task) in running.into_iter().rev() {
            own.cancel();
            result = result.and(task.await.context("a service panicked").flatten());
        }
        result
    }
}

/// Passes a request on to each service that has its path. Returns the first failure, or else the last response.
async fn for_all(routes: Router, services: Vec<&'static str>, request: Request) -> Response {
    let head = request.into_parts().0;
    let mut last = None;
    for service in services {
        let mut request = Request::from_parts(head.clone(), Body::empty());
        *request.uri_mut() = format!("/{service}{}", head.uri.path()).parse().unwrap_or_default();
        let Ok(response) = routes.clone().oneshot(request).await;
        match response.status() {
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {}
            status if status.is_success() => last = Some(response),
            _ => return response,
        }
    }
    last.unwrap_or_else(|| {
        (StatusCode::NOT_FOUND, "this process has no receiver or ruler with this path\n").into_response()
    })
}

impl std::fmt::Debug for EmbeddedServices {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EmbeddedServices").field("servers", &self.servers).finish_non_exhaustive()
    }
}
