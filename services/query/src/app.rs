//! Builds a query service from its configuration.

pub(crate) mod frontend;

use crate::api::collector::Collector;
use crate::api::doctor::Doctor;
use crate::api::grpc::Grpc;
use crate::api::{self, Api, Settings};
use crate::cache::Cache;
use crate::config::Config;
use crate::endpoints::siblings::Siblings;
use crate::endpoints::{EndpointCriteria, Endpoints};
use crate::evaluate::QueryEngine;
use crate::metrics::Metrics;
use crate::select::Fanout;
use anyhow::Context;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::CACHE_CONTROL;
use axum::http::{HeaderName, HeaderValue};
use axum::middleware::map_request_with_state;
use axum::routing::get;
use farview_bootstrap::{Access, CancellationToken, HttpServer, Process, Right, Servers};
use farview_discovery::Contact;
use farview_telemetry::{GrpcMetrics, Latch};
use farview_webui::Pages;
use std::sync::Arc;
use std::time::Duration;
use tower_http::CompressionLevel;
use tower_http::compression::CompressionLayer;
use tower_http::cors::CorsLayer;
use tower_http::set_header::SetResponseHeaderLayer;

/// A query service whose sockets are bound.
pub struct App {
    /// The servers, whose addresses are known.
    pub servers: Servers,
}

/// Maximum time that the service waits for all endpoints to answer before it reports ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which a service that is not ready checks whether a name server has answered.
const DNS_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Without the configured header, the usual one names the tenant.
async fn usual_tenant_header(State(header): State<HeaderName>, mut request: Request) -> Request {
    let headers = request.headers_mut();
    if headers.get(&header).is_none_or(HeaderValue::is_empty)
        && let Some(tenant) = headers.get(frontend::TENANT).cloned()
    {
        headers.insert(header, tenant);
    }
    request
}

/// Returns the routes of the HTTP API and the web UI.
fn routes(config: &Config, api: Arc<Api>, process: &Process) -> anyhow::Result<Router> {
    let mut routes = Router::new()
        .merge(farview_webui::router(Pages::Query))
        .route("/version", get(api::about::version).with_state(Arc::clone(&api)))
        .route(
            "/federate",
            process.http_metrics.instrument("federate", get(api::federate::federate)).with_state(Arc::clone(&api)),
        )
        .nest("/api/v1", api::router(api, &process.http_metrics))
        // Better compression would save a tenth of the size, but make large answers four times as slow.
        .layer(CompressionLayer::new().gzip(true).quality(CompressionLevel::Fastest));
    if let Some(path) = &config.web.access_file {
        let access = Access::open(path, &config.web.tenant_header)?;
        access.report_to(&process.facts);
        // A shared cache, such as that of Thanos' query frontend, would give an answer to other users without asking for their rights.
        let uncached = SetResponseHeaderLayer::if_not_present(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        routes = access.protect(routes, api::right_for).layer(uncached);
        process.change_other_routes(|others| {
            access
                .protect(others, |request| if request.method().is_safe() { Right::QueryAll } else { Right::Administer })
        });
    }
    // The frontend of Thanos renames its header to the usual one. In the role of a frontend, only the configured header counts.
    if config.frontend.frontend_tenant_header.is_none() {
        let header = config.web.tenant_header.parse().context("--query.tenant-header")?;
        routes = routes.layer(map_request_with_state(header, usual_tenant_header));
    }
    if !config.web.disable_cors {
        routes = routes.layer(CorsLayer::permissive());
    }
    farview_webui::mount(Pages::Query, routes, &config.web.route_prefix, &config.web.external_prefix)
}

#[async_trait::async_trait]
impl farview_bootstrap::App for App {
    type Config = Config;

    async fn build(config: Config, process: Process) -> anyhow::Result<Self> {
        let config = config.with_frontend_overrides();
        if config.web.tenant_certificate_field.is_some() {
            anyhow::bail!("--query.tenant-certificate-field is not supported: use --query.tenant-header");
        }
        let service = config.as_ref();
        let calls = process.registry.register(|r| GrpcMetrics::client(r, &[farview_proto::FILE_DESCRIPTOR_SET]));
        let endpoints = Arc::new(Endpoints::start(&config, &process, calls.clone())?);
        let limits = process.facts.limits.clone();
        let metrics =
            process.registry.register(|registry| Metrics::register(registry, config.query.max_concurrent, limits));
        let fanout = Arc::new(Fanout::new(&config, Arc::clone(&endpoints), calls)?);
        // Tenants may be able to read the metrics of this service, and must not learn what others query.
        if !config.web.enforce_tenancy && config.query.max_used_metrics > 0 {
            process.registry.register(|registry| registry.register_collector(Box::new(fanout.usage.clone())));
        }
        let engine = Arc::new(QueryEngine::new(&config, Arc::clone(&fanout), metrics.clone())?);
        api::facts::report_to(&process.facts, Arc::clone(&engine));
        if config.web.enforce_tenancy {
            process.facts.withhold("it reports no facts, because it has --query.enforce-tenancy");
        }
        let collector = Arc::new(Collector { fanout });
        let cache = Arc::new(Cache::new(&config, &process, Arc::clone(&engine))?);
        let grpc =
            Grpc::new(&config, Arc::clone(&engine), Arc::clone(&endpoints), Arc::clone(&collector), cache.settings);
        let step_aside = Siblings::start(&config, &process, Arc::clone(&endpoints), grpc.instance_id.clone())?;
        let grpc =
            api::grpc::server(Arc::new(grpc)).add_service(step_aside.service()).bind(&service.grpc, &process).await?;
        let api = Arc::new(Api {
            engine,
            cache,
            endpoints: Arc::clone(&endpoints),
            collector,
            doctor: Doctor::new(process.facts.clone()),
            settings: Settings::new(&config),
            effective: process.flags.clone(),
            build: process.build,
            readiness: process.readiness.clone(),
            registry: process.registry.clone(),
            started: farview_host::now(),
        });
        let http = HttpServer::bind(&service.http, routes(&config, api, &process)?, &process).await?;

        let latch = process.readiness.latch("first contact with all endpoints");
        // With enforced tenancy, tenants may be able to read the metrics. These must not contain the labels of other
        // tenants.
        let shows_labels = !config.web.enforce_tenancy;
        let neighbours = process.neighbours.iter().map(ToString::to_string).collect();
        process.tasks.spawn("endpoints", move |stop| {
            watch_endpoints(endpoints, neighbours, latch, (metrics, shows_labels), stop)
        });
        Ok(Self { servers: Servers::new(process, service, http, Some(grpc)) })
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        self.servers.run(shutdown).await
    }
}

/// Reports the service as ready when every endpoint has been contacted and those in the same process, `neighbours`, are
/// in use, or after a timeout. It is never ready before a name server has answered, because a rollout would then replace
/// the services that know their endpoints. Keeps the metrics of endpoints up to date; `shows_labels` tells whether they contain
/// external labels.
async fn watch_endpoints(
    endpoints: Arc<Endpoints>,
    neighbours: Vec<String>,
    latch: Latch,
    (metrics, shows_labels): (Metrics, bool),
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let mut changes = endpoints.changes();
    let timeout = tokio::time::sleep(READY_TIMEOUT);
    tokio::pin!(timeout);
    let mut has_timed_out = false;
    let mut is_ready = false;
    loop {
        let all = endpoints.all();
        let in_use = all.iter().filter(|endpoint| endpoint.live.is_some()).count();
        metrics.set_endpoints(all.len(), in_use, endpoints.matching(&EndpointCriteria::ALL).missing.len());
        let live = all.iter().filter_map(|endpoint| Some(&*endpoint.live.as_ref()?.identity));
        metrics.set_connections(live, shows_labels);
        let has_neighbours =
            all.iter().all(|endpoint| endpoint.live.is_some() || !neighbours.contains(&endpoint.address));
        let lacks_dns = match endpoints.lookup.contact() {
            Contact::Unasked | Contact::Answered => false,
            Contact::Silent => true,
            // The name server may work, and report that the zone of an unreachable cluster does not.
            Contact::Failed => in_use == 0,
        };
        if !is_ready && lacks_dns {
            latch.close("no name server has answered for any name of the endpoints");
        } else if is_ready || endpoints.is_tried() && has_neighbours || has_timed_out {
            // The first request must find the answers of the endpoints in the ledger.
            if !std::mem::replace(&mut is_ready, true) {
                drop(endpoints.current_ledger());
            }
            latch.open();
        } else {
            latch.close(format!("{in_use} of {} endpoints have answered", all.len()));
        }
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            changed = changes.changed() => if changed.is_err() { return Ok(()) },
            () = &mut timeout, if !has_timed_out => has_timed_out = true,
            () = tokio::time::sleep(DNS_CHECK_INTERVAL), if !is_ready => {}
        }
    }
}
