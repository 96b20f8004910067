//! Serves and shuts down a service.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture, join, try_join_all};
use tokio_util::sync::CancellationToken;

use crate::flags::ServiceFlags;
use crate::{GrpcServer, HttpServer, Process};
use farview_model::error::with_causes;

/// Maximum time for background tasks to finish after the servers have stopped. It is long enough for a last upload.
const TASKS_TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum time for which a service waits for others to take over its data.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(90);

/// The bound servers of a service and the settings for stopping them.
pub struct Servers {
    process: Process,
    http: HttpServer,
    additional: Vec<HttpServer>,
    grpc: Option<GrpcServer>,
    drain_delay: Duration,
    http_grace: Duration,
    grpc_grace: Duration,
    handover: Option<BoxFuture<'static, ()>>,
}

impl std::fmt::Debug for Servers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Servers").field("http", &self.http).field("grpc", &self.grpc).finish_non_exhaustive()
    }
}

impl Servers {
    /// Creates the servers of a service.
    pub fn new(process: Process, flags: &ServiceFlags, http: HttpServer, grpc: Option<GrpcServer>) -> Self {
        Self {
            process,
            http,
            additional: Vec::new(),
            grpc,
            drain_delay: flags.shutdown.drain_delay.get(),
            http_grace: flags.http.grace_period.get(),
            grpc_grace: flags.grpc.grace_period.get(),
            handover: None,
        }
    }

    /// Adds a server that starts and stops together with the HTTP server.
    #[must_use]
    pub fn with(mut self, server: HttpServer) -> Self {
        self.additional.push(server);
        self
    }

    /// Runs `handover` at shutdown, and extends the drain delay until it has ended, to at most 90 seconds. Meanwhile, gRPC health checks
    /// still succeed, because clients need this service until others have its data.
    #[must_use]
    pub fn with_handover(mut self, handover: impl Future<Output = ()> + Send + 'static) -> Self {
        self.handover = Some(Box::pin(handover));
        self
    }

    /// Returns the address of the HTTP server.
    pub fn http_address(&self) -> SocketAddr {
        self.http.address()
    }

    /// Returns the address of the gRPC server, if there is one.
    pub fn grpc_address(&self) -> Option<SocketAddr> {
        self.grpc.as_ref().map(GrpcServer::address)
    }

    /// Serves until `shutdown` is cancelled or a background task fails, then shuts down in the order described in the crate documentation.
    ///
    /// # Cancellation
    /// Dropping the future closes HTTP connections immediately and lets gRPC connections finish by themselves. Cancel `shutdown` instead.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        // Boxed for the same reason as the futures of `App`.
        Box::pin(self.serve(shutdown))
    }

    async fn serve(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        let Self { mut process, http, additional, grpc, drain_delay, http_grace, grpc_grace, handover } = self;
        let serves_while_draining = handover.is_some();
        let component = process.component;
        let http_address = http.is_own().then(|| http.address().to_string());
        tracing::info!(
            http = http_address,
            grpc = grpc.as_ref().map(|g| g.address().to_string()),
            component,
            "listening"
        );
        process.is_listening.send_replace(true);
        let stop = CancellationToken::new();
        // Ensures that the servers stop listening however this function ends.
        let _stop_on_drop = stop.clone().drop_guard();
        let http_cut = CancellationToken::new();
        let grpc_cut = CancellationToken::new();
        let http = try_join_all(
            additional.into_iter().chain([http]).map(|server| server.serve(stop.clone(), http_cut.clone())),
        );
        let grpc_stop = (stop.clone(), grpc_cut.clone());
        let grpc = async move {
            match grpc {
                Some(grpc) => grpc.serve(grpc_stop.0, grpc_stop.1, serves_while_draining).await,
                None => Ok(()),
            }
        };
        let mut served = pin!(async { tokio::try_join!(http, grpc) });
        let ended = async {
            let failure = tokio::select! {
                // Servers only end by themselves if they fail.
                served = served.as_mut() => return served.map(|_| ()),
                () = shutdown.cancelled() => None,
                Some(error) = process.failed.recv() => Some(error),
            };
            process.readiness.shut_down();
            match &failure {
                None => tracing::info!(?drain_delay, component, "shutting down"),
                Some(error) => tracing::error!(error = with_causes(error.as_ref()), component, "shutting down"),
            }
            let handover = tokio::time::timeout(HANDOVER_TIMEOUT, OptionFuture::from(handover));
            tokio::select! {
                served = served.as_mut() => return served.map(|_| ()),
                _ = join(tokio::time::sleep(drain_delay), handover) => stop.cancel(),
            }
            let cuts = async {
                tokio::join!(cut_after(http_grace, &http_cut), cut_after(grpc_grace, &grpc_cut));
                std::future::pending().await
            };
            tokio::select! {
                served = served => served?,
                never = cuts => never,
            };
            failure.map_or(Ok(()), Err)
        }
        .await;
        if !process.tasks.stop(TASKS_TIMEOUT).await {
            tracing::warn!("timeout while waiting for background tasks to finish");
        }
        ended
    }

    /// Serves until `work` has ended. At shutdown, `stop` is cancelled first, so that the work can finish while the pages still respond.
    ///
    /// # Errors
    /// The error of `work`, or that of the servers.
    pub async fn run_while(
        self,
        work: impl Future<Output = anyhow::Result<()>>,
        stop: &CancellationToken,
        shutdown: CancellationToken,
    ) -> anyhow::Result<()> {
        let finished = CancellationToken::new();
        let work = async {
            let result = work.await;
            finished.cancel();
            result
        };
        let end = async {
            tokio::select! {
                () = shutdown.cancelled() => stop.cancel(),
                () = finished.cancelled() => {}
            }
        };
        let serve = async {
            let result = self.run(finished.clone()).await;
            stop.cancel();
            result
        };
        let (result, (), served) = tokio::join!(work, end, serve);
        result.and(served)
    }
}

async fn cut_after(grace: Duration, cut: &CancellationToken) {
    tokio::time::sleep(grace).await;
    cut.cancel();
}
