//! The gRPC server of a service, with health checks, reflection, metrics and limits for clients.

mod calls;
mod incoming;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use farview_config::tls::{Reloading, TlsServerFiles};
use farview_snappy::SnappyLayer;
use farview_telemetry::{GrpcMetrics, Readiness};
use rustls::ServerConfig;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::service::{Routes, RoutesBuilder};
use tonic::transport::Server;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use tower::Service;

use crate::flags::GrpcFlags;
use crate::listener::Listener;
use crate::parts::SharedListeners;
use crate::{FactsMethod, JsonServer, Process};

/// Maximum size of the metadata of a call in bytes.
const MAX_HEADER_LIST: u32 = 16 << 10;
/// Interval of pings that detect dead connections.
const PING_INTERVAL: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// A gRPC server whose listener is bound, but which is not serving yet.
pub struct GrpcServer {
    listener: Listener,
    routes: Routes,
    names: Vec<&'static str>,
    flags: GrpcFlags,
    tls: Option<Arc<Reloading<ServerConfig>>>,
    metrics: GrpcMetrics,
    health: HealthReporter,
    readiness: Readiness,
}

impl std::fmt::Debug for GrpcServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GrpcServer").field("address", &self.listener.address).finish_non_exhaustive()
    }
}

/// Collects the services of a [`GrpcServer`].
pub struct GrpcServerBuilder {
    routes: RoutesBuilder,
    names: Vec<&'static str>,
    descriptors: &'static [u8],
}

impl std::fmt::Debug for GrpcServerBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GrpcServerBuilder").field("services", &self.names).finish_non_exhaustive()
    }
}

impl GrpcServer {
    /// Creates a builder. `descriptors` is the encoded file descriptor set of all services that will be added. It is
    /// used for reflection and for the method names in metrics.
    pub fn builder(descriptors: &'static [u8]) -> GrpcServerBuilder {
        GrpcServerBuilder { routes: RoutesBuilder::default(), names: Vec::new(), descriptors }
    }

    /// Returns the address of the listener. If the configured port is 0, it contains the port chosen by the system.
    pub fn address(&self) -> SocketAddr {
        self.listener.address
    }

    /// Serves until `stop` is cancelled, then waits for calls to finish. Closes the remaining connections when `cut` is cancelled.
    pub(crate) async fn serve(
        self,
        stop: CancellationToken,
        cut: CancellationToken,
        while_draining: bool,
    ) -> anyhow::Result<()> {
        let health = report_health(self.health, self.names, self.readiness, while_draining, stop.clone());
        let incoming = incoming::accept(self.listener, &self.flags, self.tls, stop.clone(), cut.clone());
        let age = self.flags.max_connection_age.get();
        let mut server = Server::builder()
            .max_concurrent_streams(self.flags.max_concurrent_streams)
            .http2_keepalive_interval(Some(PING_INTERVAL))
            .http2_keepalive_timeout(Some(PING_TIMEOUT))
            .http2_max_header_list_size(MAX_HEADER_LIST);
        if !age.is_zero() {
            // If a grace period were set, tonic would close the connection instead of sending GOAWAY.
            server = server.max_connection_age(age);
        }
        let serve = server
            .layer(calls::CountCalls)
            .layer(SnappyLayer)
            .layer(self.metrics)
            .add_routes(self.routes)
            .serve_with_incoming_shutdown(incoming, async move { stop.cancelled().await });
        tokio::select! {
            served = serve => Ok(served?),
            () = cut.cancelled() => Ok(()),
            never = health => match never {},
        }
    }
}

impl GrpcServerBuilder {
    /// Adds a generated service.
    ///
    /// Message limits are settings of the service: call `max_decoding_message_size` before adding it (the default of tonic is 4 MiB).
    #[must_use]
    pub fn add_service<S>(mut self, service: S) -> Self
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
    {
        self.names.push(S::NAME);
        self.routes.add_service(service);
        self
    }

    /// Binds the address in `flags` and adds the services for health checks, reflection and the doctor.
    pub async fn bind(mut self, flags: &GrpcFlags, process: &Process) -> anyhow::Result<GrpcServer> {
        let tls = flags.tls()?.map(TlsServerFiles::watch).transpose()?;
        if let Some(tls) = &tls {
            process.tls_metrics.add("grpc", tls.state());
        }
        let listener = match process.shared_listeners.as_ref().and_then(SharedListeners::grpc) {
            Some(listener) => listener,
            None => Listener::bind("gRPC", &flags.address).await?,
        };
        let (health, health_service) = tonic_health::server::health_reporter();
        self.routes.add_service(health_service);
        self.routes.add_service(JsonServer(FactsMethod(process.facts.clone())));
        let reflection = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(self.descriptors)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        };
        self.routes.add_service(reflection().build_v1()?);
        self.routes.add_service(reflection().build_v1alpha()?);
        let descriptors = [
            self.descriptors,
            tonic_health::pb::FILE_DESCRIPTOR_SET,
            tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
            tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
        ];
        let metrics = process.registry.register(|r| GrpcMetrics::server(r, &descriptors, process.request_log.clone()));
        Ok(GrpcServer {
            listener,
            routes: self.routes.routes(),
            names: self.names,
            flags: flags.clone(),
            tls,
            metrics,
            health,
            readiness: process.readiness.clone(),
        })
    }
}

/// Keeps the gRPC health status of the server and of each service equal to the readiness of the process. Ends all `Watch` calls when `stop` is cancelled,
/// because the server would otherwise wait for their clients. With `while_draining`, the status stays SERVING until then.
async fn report_health(
    mut health: HealthReporter,
    names: Vec<&'static str>,
    readiness: Readiness,
    while_draining: bool,
    stop: CancellationToken,
) -> Infallible {
    let mut ready = readiness.subscribe_serving();
    let mut is_serving = false;
    let names = || std::iter::once("").chain(names.iter().copied());
    loop {
        let is_ready = *ready.borrow_and_update();
        is_serving = is_ready || is_serving && while_draining && readiness.is_shutting_down();
        let status = if is_serving { ServingStatus::Serving } else { ServingStatus::NotServing };
        for name in names() {
            health.set_service_status(name, status).await;
        }
        tokio::select! {
            Ok(()) = ready.changed() => {}
            () = stop.cancelled() => break,
        }
    }
    // A client that has just seen NOT_SERVING can begin another `Watch` call before it receives GOAWAY.
    loop {
        for name in names() {
            health.clear_service_status(name).await;
            // A service without a status counts as healthy.
            health.set_service_status(name, ServingStatus::NotServing).await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_client::HealthClient;

    #[tokio::test(start_paused = true)]
    async fn a_watch_that_begins_during_the_shutdown_ends() {
        let (health, service) = tonic_health::server::health_reporter();
        let stop = CancellationToken::new();
        stop.cancel();
        let mut reporter =
            Box::pin(tokio::task::unconstrained(report_health(health, Vec::new(), Readiness::new(), false, stop)));
        assert!(futures::poll!(&mut reporter).is_pending());
        tokio::spawn(reporter);
        let mut statuses = HealthClient::new(service).watch(HealthCheckRequest::default()).await.unwrap().into_inner();
        assert!(statuses.message().await.unwrap().is_some());
        let end = tokio::time::timeout(Duration::from_secs(10), statuses.message()).await;
        assert!(matches!(end, Ok(Ok(None))), "{end:?}");
    }
}
