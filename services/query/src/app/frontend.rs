//! `farview query-frontend`: passes all requests on to a query service, for installations that have a frontend of Thanos.
//!
//! The query service has the cache and the queue. Evaluating queries here instead would need its replica labels and other settings, which the
//! flags of a frontend do not have.

mod limits;

use crate::api::error::ApiError;
use crate::api::params::Params;
use crate::config::frontend::FrontendFlags;
use anyhow::Context;
use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, FromRequest, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use clap::Args;
use farview_bootstrap::{CancellationToken, HttpServer, Process, Servers, ServiceFlags, WholeQuery};
use farview_config::tls::TlsClientSection;
use farview_config::{Error, Flags, redact_url};
use farview_httpclient::{HttpClient, HttpClientConfig};
use farview_model::ErrorKind;
use farview_telemetry::spans;
use std::net::SocketAddr;
use std::sync::Arc;
use url::Url;

/// The headers that belong to a connection.
const HOP_HEADERS: [&str; 7] = ["connection", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade", "host"];
/// The headers of a request that are always passed on. A name that ends with a hyphen is a prefix. Any other header may be the one in which
/// the query service expects the tenant.
const FORWARDED_HEADERS: [&str; 29] = [
    "accept",
    "accept-",
    "access-control-",
    "authorization",
    "b3",
    "cache-control",
    "content-",
    "cookie",
    "host",
    "if-",
    "origin",
    "referer",
    "sec-fetch-",
    "traceparent",
    "tracestate",
    "uber-trace-id",
    "user-agent",
    "x-b3-",
    "x-dashboard-uid",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-grafana-user",
    "x-panel-id",
    "x-prometheus-",
    "x-request-id",
    "x-rule-uid",
    "x-thanos-force-tracing",
];
const IDLE_CONNECTIONS: usize = 100;
/// The header in which a query service gets the tenant.
pub(super) const TENANT: &str = "thanos-tenant";
/// Parts of the names of the flags that have an effect here.
const USED_FLAGS: [&str; 7] = [
    "downstream-",
    "forward-header",
    "tenant-header",
    "default-tenant-id",
    "max-query-length",
    "partial-response",
    "default-time-range",
];

/// The part of `--query-frontend.downstream-tripper-config` that has an effect. The other keys tune the connections of Go.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Tripper {
    tls_config: TlsClientSection,
}

/// The flags of Thanos' query frontend.
#[derive(Debug, Args)]
pub struct FrontendConfig {
    #[command(flatten)]
    service: ServiceFlags,
    #[command(flatten)]
    frontend: FrontendFlags,
    /// Do not let pages of other sites read the answers.
    #[arg(long = "web.disable-cors")]
    disable_cors: bool,
    /// Accepted for compatibility with Thanos: only the query service parses queries.
    #[arg(long = "enable-feature", hide = true)]
    features: Vec<String>,
}

impl FrontendConfig {
    fn downstream(&self) -> Result<Url, Error> {
        let text = self.frontend.downstream_url.as_deref().unwrap_or("http://localhost:9090");
        let url = Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
        url.ok_or_else(|| {
            Error::Usage(format!(
                "--query-frontend.downstream-url={}: expected a URL such as http://query:10902",
                redact_url(text)
            ))
        })
    }
}

impl AsRef<ServiceFlags> for FrontendConfig {
    fn as_ref(&self) -> &ServiceFlags {
        &self.service
    }
}

impl Flags for FrontendConfig {
    const SERVICE: &'static str = "query-frontend";
    const ABOUT: &'static str = "Passes requests on to the query service at --query-frontend.downstream-url, which does the work of Thanos' query frontend itself.";
    const COMMON: &'static [&'static str] =
        &["query-frontend.downstream-url", "http-address", "http.config", "log.level"];

    fn validate(&self) -> Result<(), Error> {
        if self.frontend.frontend_certificate_field.as_ref().is_some_and(|field| !field.is_empty()) {
            let text = "--query-frontend.tenant-certificate-field is not supported: use --query-frontend.tenant-header";
            return Err(Error::Usage(text.to_owned()));
        }
        self.downstream().map(drop)
    }
}

/// A frontend whose listener is bound.
pub struct Frontend(Servers);

struct Downstream {
    base: Url,
    client: HttpClient,
    tenant_header: HeaderName,
    default_tenant: Option<HeaderValue>,
    flags: FrontendFlags,
    disable_cors: bool,
}

impl Downstream {
    fn forwards(&self, header: &HeaderName) -> bool {
        let name = header.as_str();
        FORWARDED_HEADERS.iter().any(|known| name == *known || known.ends_with('-') && name.starts_with(known))
            || self.flags.forward_headers.iter().any(|known| known.eq_ignore_ascii_case(name))
    }
}

fn without_hops(mut headers: HeaderMap) -> HeaderMap {
    HOP_HEADERS.into_iter().for_each(|name| drop(headers.remove(name)));
    headers
}

async fn forward(State(downstream): State<Arc<Downstream>>, request: Request) -> Response {
    let (mut head, body) = request.into_parts();
    let mut url = downstream.base.clone();
    url.set_path(&format!("{}{}", url.path().trim_end_matches('/'), head.uri.path()));
    url.set_query(head.extensions.get::<WholeQuery>().map(|whole| whole.0.as_str()).or(head.uri.query()));
    let peer = head
        .extensions
        .get::<ConnectInfo<SocketAddr>>()
        .and_then(|peer| HeaderValue::try_from(peer.ip().to_canonical().to_string()).ok());
    for (name, value) in [("x-forwarded-host", head.headers.get(header::HOST).cloned()), ("x-forwarded-for", peer)] {
        value.into_iter().for_each(|value| _ = head.headers.entry(name).or_insert(value));
    }
    // Only the configured header counts. Any client can send the usual one.
    let tenant = head.headers.get(&downstream.tenant_header).filter(|value| !value.is_empty());
    let is_other = |usual: &HeaderValue| !usual.is_empty() && Some(usual) != downstream.default_tenant.as_ref();
    if tenant.is_none() && head.headers.get(TENANT).is_some_and(is_other) {
        // The client would take the series of the default tenant for its own.
        let own = &downstream.tenant_header;
        let text = format!(
            "the request names its tenant in THANOS-TENANT: use the header {own} (--query-frontend.tenant-header)"
        );
        return ApiError::new(ErrorKind::Invalid, text).into_response();
    }
    let tenant = tenant.or(downstream.default_tenant.as_ref()).cloned();
    let forwarded = head.headers.iter().filter(|(name, _)| downstream.forwards(name));
    head.headers = forwarded.map(|(name, value)| (name.clone(), value.clone())).collect();
    match tenant {
        Some(tenant) => {
            head.headers.insert(downstream.tenant_header.clone(), tenant.clone());
            head.headers.insert(TENANT, tenant)
        }
        None => head.headers.remove(TENANT),
    };
    spans::add_to_headers(&tracing::Span::current(), &mut head.headers);
    // The client would decompress the answer. This service compresses it instead.
    head.headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    // The HTTP server limits the size of the body (--http.max-body-size).
    let body = match axum::body::to_bytes(body, usize::MAX).await {
        Ok(body) => body,
        Err(error) => return (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
    };
    let params = Params::from_request(Request::from_parts(head.clone(), body.clone().into()), &()).await;
    if let Err(error) = params.and_then(|params| limits::apply(&downstream.flags, &params, &mut url)) {
        return error.into_response();
    }
    let request = downstream.client.request(head.method, url).headers(without_hops(head.headers)).body(body);
    match downstream.client.send(request).await {
        Ok(answer) => {
            let mut headers = without_hops(answer.headers().clone());
            if downstream.disable_cors {
                headers.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN);
            }
            (answer.status(), headers, Body::from_stream(answer.bytes_stream())).into_response()
        }
        Err(error) => {
            let error = format!("the query service at --query-frontend.downstream-url does not answer: {error}");
            let body = serde_json::json!({"status": "error", "errorType": "unavailable", "error": error});
            (StatusCode::SERVICE_UNAVAILABLE, axum::Json(body)).into_response()
        }
    }
}

#[async_trait::async_trait]
impl farview_bootstrap::App for Frontend {
    type Config = FrontendConfig;

    async fn build(config: FrontendConfig, process: Process) -> anyhow::Result<Self> {
        let is_of_frontend = |flag: &&str| ["query", "labels.", "cache-"].iter().any(|start| flag.starts_with(start));
        let flags = process.flags.set().map(|one| one.flag.as_str()).filter(is_of_frontend);
        for flag in flags.filter(|flag| !USED_FLAGS.iter().any(|used| flag.contains(used))) {
            tracing::warn!(
                "--{flag} has no effect here; give it to the query service, which accepts the flags of the frontend"
            );
        }
        let mut base = config.downstream()?;
        let settings = HttpClientConfig::default()
            .with_tls(config.frontend.tripper.parse::<Tripper>()?.unwrap_or_default().tls_config)
            .with_idle_connections(IDLE_CONNECTIONS)
            .with_user_of(&mut base)
            .without_redirects();
        let forward = process.http_metrics.instrument("query-frontend", any(forward));
        let tenant_header = config.frontend.frontend_tenant_header.as_deref().unwrap_or(TENANT);
        let default_tenant = config.frontend.frontend_default_tenant.as_deref().map(str::parse).transpose();
        let downstream = Arc::new(Downstream {
            base,
            client: HttpClient::new(settings)?,
            tenant_header: tenant_header.parse().context("--query-frontend.tenant-header")?,
            default_tenant: default_tenant.context("--query-frontend.default-tenant-id")?,
            flags: config.frontend,
            disable_cors: config.disable_cors,
        });
        let routes = Router::new().route("/", forward.clone()).route("/{*path}", forward).with_state(downstream);
        let compression =
            tower_http::compression::CompressionLayer::new().quality(tower_http::CompressionLevel::Fastest);
        let http = HttpServer::bind(&config.service.http, routes.layer(compression), &process).await?;
        Ok(Self(Servers::new(process, &config.service, http, None)))
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        self.0.run(shutdown).await
    }
}
