//! The state that a service shares with its process.

use std::net::SocketAddr;

use farview_config::Effective;
use farview_facts::Reporter;
use farview_telemetry::{BuildInfo, HttpMetrics, Panics, Readiness, RequestLog, RootRegistry, TlsMetrics};
use tokio::sync::{mpsc, watch};

use crate::parts::SharedListeners;
use crate::{TaskGroup, facts};

/// Returns the current HTTP routes of all services in a process.
pub type SharedRoutes = Box<dyn Fn() -> axum::Router + Send + Sync>;

/// The argument of [`crate::App::build`]: everything that exists once per process.
#[derive(Debug)]
pub struct Process {
    /// The name of the service, such as `query` or `sidecar`.
    pub component: &'static str,
    /// The metrics registry, on which components register their metrics.
    pub registry: RootRegistry,
    /// The readiness, to which components add latches.
    pub readiness: Readiness,
    /// Set when the servers run. All latches of the readiness exist by then.
    pub is_listening: watch::Sender<bool>,
    /// The group of background tasks.
    pub tasks: TaskGroup,
    /// Metrics for HTTP handlers.
    pub http_metrics: HttpMetrics,
    /// Build information for `/api/v1/status/buildinfo`.
    pub build: BuildInfo,
    /// All flags with their origins, for `/api/v1/status/flags`.
    pub flags: Effective,
    /// Metrics about TLS certificates. Components add the certificates that they use.
    pub tls_metrics: TlsMetrics,
    /// The reporter for the doctor, to which components add their facts.
    pub facts: Reporter,
    /// Changes when the process receives SIGHUP.
    pub hangups: watch::Sender<()>,
    /// The plain-text gRPC addresses of the services in the same process that started before this one.
    pub neighbours: Vec<SocketAddr>,
    /// The listeners of the service, if it shares the process with others.
    pub(crate) shared_listeners: Option<SharedListeners>,
    pub(crate) request_log: RequestLog,
    pub(crate) panics: Panics,
    pub(crate) failed: mpsc::UnboundedReceiver<anyhow::Error>,
}

impl Process {
    /// Creates the state of a process, including the metrics that every process has. Requests are logged as configured in `request_log`.
    pub fn new(component: &'static str, build: BuildInfo, flags: Effective, request_log: RequestLog) -> Self {
        let registry = RootRegistry::new(&build);
        let readiness = Readiness::new();
        registry.register(|r| readiness.register(r, component));
        let http_metrics = registry.register(|r| HttpMetrics::register(r, request_log.clone()));
        let panics = registry.register(Panics::register);
        let tls_metrics = registry.register(TlsMetrics::register);
        let (tasks, failed) = TaskGroup::new();
        Self {
            facts: facts::reporter(&facts::identity(&build, &flags), component, &readiness, &tls_metrics),
            hangups: watch::Sender::default(),
            component,
            registry,
            readiness,
            is_listening: watch::Sender::new(false),
            tasks,
            http_metrics,
            build,
            flags,
            tls_metrics,
            neighbours: Vec::new(),
            shared_listeners: None,
            request_log,
            panics,
            failed,
        }
    }

    /// Creates the state of one of several services in this process. Its metrics have the label `component`, and the
    /// process is only ready if the service is.
    pub(crate) fn part(
        &self,
        component: &'static str,
        shared_listeners: SharedListeners,
        neighbours: Vec<SocketAddr>,
    ) -> Self {
        let registry = self.registry.part(component);
        let readiness = self.readiness.part(component);
        self.registry.register(|r| readiness.register(r, component));
        let http_metrics = registry.register(|r| HttpMetrics::register(r, self.request_log.clone()));
        let (tasks, failed) = TaskGroup::new();
        Self {
            facts: facts::reporter(self.facts.identity(), component, &readiness, &self.tls_metrics),
            hangups: self.hangups.clone(),
            component,
            registry,
            readiness,
            is_listening: watch::Sender::new(false),
            tasks,
            http_metrics,
            build: self.build,
            flags: self.flags.clone(),
            tls_metrics: self.tls_metrics.clone(),
            neighbours,
            shared_listeners: Some(shared_listeners),
            request_log: self.request_log.clone(),
            panics: self.panics.clone(),
            failed,
        }
    }

    /// Returns the address of the HTTP server that the services of this process share, if there are several.
    pub fn shared_http_address(&self) -> Option<SocketAddr> {
        self.shared_listeners.as_ref().map(|listeners| listeners.http)
    }

    /// Returns the routes of the services in this process, if there are several. Calls to them need no credentials.
    pub fn shared_routes(&self) -> Option<SharedRoutes> {
        let routes = std::sync::Arc::clone(&self.shared_listeners.as_ref()?.routes);
        Some(Box::new(move || routes.lock().clone()))
    }

    /// Changes the routes of the services in this process that were built before this one.
    pub fn change_other_routes(&self, change: impl FnOnce(axum::Router) -> axum::Router) {
        if let Some(listeners) = &self.shared_listeners {
            let mut routes = listeners.routes.lock();
            *routes = change(std::mem::take(&mut *routes));
        }
    }

    /// Creates the state for a service that is started in a test.
    pub fn for_test(component: &'static str) -> Self {
        Self::new(component, BuildInfo::UNKNOWN, Effective::default(), RequestLog::default())
    }
}
