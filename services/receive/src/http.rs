//! The HTTP routes for senders: headers and responses.

use crate::compression::{BUFFER_COPIES, decompress};
use crate::config::{CertificateField, OtlpFlags, Spelling};
use crate::intake::{Intake, Outcome, Rules};
use crate::otlp;
use crate::receiver::{Receiver, check_limit};
use crate::refusal::Refusal;
use crate::remote_write::{self, Version};
use crate::senders::Sender;
use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn, map_request_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, post};
use bytes::Bytes;
use farview_bootstrap::{Access, ClientCertificate, Right};
use farview_telemetry::HttpMetrics;
use futures::StreamExt;
use std::net::SocketAddr;
use std::sync::Arc;

const PROTOBUF: &str = "application/x-protobuf";
const JSON: &str = "application/json";
/// The only path at which Thanos accepts OTLP.
const OTLP_OF_THANOS: &str = "/api/v1/otlp";
/// The paths of Mimir and Cortex, whose senders name their tenant in the header `X-Scope-OrgID`.
const MIMIR_PATHS: [&str; 3] = ["/api/v1/push", "/api/prom/push", "/otlp/v1/metrics"];

/// The default tenant of a request that comes from a router. It is an extension of the request.
#[derive(Clone)]
pub(crate) struct Forwarded(pub(crate) String);

/// Returns the handlers of a receiver for remote write and for OTLP.
pub(crate) fn handlers(receiver: &Arc<Receiver>, flags: OtlpFlags) -> [MethodRouter; 2] {
    [post(write), post(move |receiver, request| export(receiver, flags, request))]
        .map(|handler| handler.with_state(Arc::clone(receiver)))
}

pub(crate) fn routes(
    [write, export]: [MethodRouter; 2],
    rules: Arc<Rules>,
    access: Option<Access>,
    metrics: &HttpMetrics,
) -> Router {
    let write = metrics.instrument("receive", write);
    let export = metrics.instrument("otlp", export);
    let unknown = "unknown path: send remote write to /api/v1/receive and OTLP metrics to /api/v1/otlp; queries go to a query service, by default at port 10902\n";
    let routes = Router::new()
        .route("/api/v1/receive", write.clone())
        .route(OTLP_OF_THANOS, export.clone())
        // The paths of Prometheus, and the one that OTLP exporters append to an endpoint.
        .route("/api/v1/write", write.clone())
        .route("/api/v1/otlp/v1/metrics", export.clone())
        .route("/v1/metrics", export.clone())
        .route(MIMIR_PATHS[0], write.clone())
        .route(MIMIR_PATHS[1], write)
        .route(MIMIR_PATHS[2], export)
        .fallback((StatusCode::NOT_FOUND, unknown));
    let routes = access.iter().fold(routes, |routes, access| access.protect(routes, |_| Right::Write));
    routes.layer(map_request_with_state(rules, other_tenant_headers)).layer(from_fn(close_after_failure))
}

/// Without the configured header, that of Mimir counts on its paths, and the default one of Thanos on all paths.
async fn other_tenant_headers(State(rules): State<Arc<Rules>>, mut request: Request) -> Request {
    let of_mimir = request.headers().get("x-scope-orgid").filter(|_| MIMIR_PATHS.contains(&request.uri().path()));
    if let Some(tenant) = of_mimir.or(request.headers().get("thanos-tenant")).cloned()
        && let Ok(header) = rules.tenants.flags.header.parse::<HeaderName>()
    {
        request.headers_mut().entry(header).or_insert(tenant);
    }
    request
}

/// After a 503, the sender has to open a new connection, which a load balancer can pass to a member that works.
async fn close_after_failure(request: Request, next: Next) -> Response {
    let is_http_1 = request.version() < axum::http::Version::HTTP_2;
    let mut response = next.run(request).await;
    if is_http_1 && response.status() == StatusCode::SERVICE_UNAVAILABLE {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Returns a header in lower case, without spaces and quotes.
fn normalised(request: &Request, name: HeaderName) -> Option<String> {
    Some(String::from_utf8_lossy(request.headers().get(name)?.as_bytes()).to_lowercase().replace([' ', '"'], ""))
}

async fn write(State(receiver): State<Arc<Receiver>>, request: Request) -> Result<Response, Refusal> {
    // Thanos accepts any media type, and some senders rely on that.
    let content_type = normalised(&request, header::CONTENT_TYPE).unwrap_or_default();
    let version = match content_type.split(';').find_map(|parameter| parameter.strip_prefix("proto=")) {
        None | Some("prometheus.writerequest") => Version::V1,
        Some("io.prometheus.write.v2.request") => Version::V2,
        Some(_) => {
            return Err(Refusal::unsupported(
                "Content-Type",
                &content_type,
                "proto=prometheus.WriteRequest or proto=io.prometheus.write.v2.Request",
            ));
        }
    };
    let outcome = accept(&receiver, request, "snappy", move |body, intake| remote_write::decode(version, body, intake))
        .await
        .inspect_err(|refusal| receiver.note(refusal))?;
    let written = [
        ("X-Prometheus-Remote-Write-Samples-Written", outcome.floats),
        ("X-Prometheus-Remote-Write-Histograms-Written", outcome.histograms),
        ("X-Prometheus-Remote-Write-Exemplars-Written", outcome.exemplars),
    ];
    Ok(((version == Version::V2).then_some(written), outcome.refusal().map_or(Ok(()), Err)).into_response())
}

async fn export(
    State(receiver): State<Arc<Receiver>>,
    mut flags: OtlpFlags,
    request: Request,
) -> Result<Response, Refusal> {
    if request.uri().path() != OTLP_OF_THANOS {
        flags.spelling.get_or_insert(Spelling::Prometheus);
    }
    let content_type = normalised(&request, header::CONTENT_TYPE).unwrap_or_default();
    let (format, media_type) = match content_type.split(';').next() {
        Some(PROTOBUF) => (otlp::Format::Protobuf, PROTOBUF),
        Some(JSON) => (otlp::Format::Json, JSON),
        _ => return Err(Refusal::unsupported("Content-Type", &content_type, &format!("{PROTOBUF} or {JSON}"))),
    };
    let decode = move |body: &Bytes, intake: &mut Intake| otlp::decode(format, body, &flags, intake);
    let (head, body) = match accept(&receiver, request, "identity", decode).await {
        Ok(outcome) => (().into_response(), otlp::response(format, &outcome)),
        Err(refusal) => {
            receiver.note(&refusal);
            (refusal.clone().into_response(), otlp::failure(format, refusal))
        }
    };
    Ok((head.into_parts().0, [(header::CONTENT_TYPE, media_type)], body).into_response())
}

/// Reads, decompresses and stores a request.
async fn accept(
    receiver: &Receiver,
    request: Request,
    default_encoding: &str,
    decode: impl FnOnce(&Bytes, &mut Intake) -> Result<(), Refusal> + Send + 'static,
) -> Result<Outcome, Refusal> {
    let tenants = &receiver.rules.tenants;
    let tenant = tenant_of(&receiver.rules, &request)?;
    let forwarded = request
        .headers()
        .get("x-forwarded-for")
        .and_then(|value| value.to_str().ok()?.split(',').next()?.trim().parse().ok());
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|peer| peer.ip().to_canonical());
    let address = forwarded.or(peer).map(|address| address.to_string()).unwrap_or_default();
    let sender =
        Sender { tenant: tenant.clone(), address, grant: request.extensions().get().cloned(), is_relabelled: false };
    let encoding = normalised(&request, header::CONTENT_ENCODING).unwrap_or_else(|| default_encoding.to_owned());
    let (body, memory) = read_body(&receiver.rules, request).await?;
    let limit = tenants.limits(&tenant).bytes;
    let decode = move |intake: &mut Intake| {
        let body = decompress(&encoding, body, &mut intake.memory)?;
        check_limit(&tenant, "size_bytes_limit", limit, body.len() as u64)?;
        decode(&body.into(), intake)
    };
    receiver.store(sender, memory, decode).await
}

pub(crate) fn tenant_of(Rules { tenants, .. }: &Rules, request: &Request) -> Result<String, Refusal> {
    match (request.extensions().get(), tenants.flags.certificate_field) {
        (Some(Forwarded(tenant)), _) if !request.headers().contains_key(&tenants.flags.header) => {
            tenants.or_default(tenant)
        }
        (None, Some(field)) => tenants.or_default(&certified_tenant(request, field)?),
        _ => tenants.of_request(request.headers()),
    }
}

pub(crate) async fn read_body(rules: &Rules, request: Request) -> Result<(Vec<u8>, crate::memory::Memory), Refusal> {
    let mut memory = rules.memory.request()?;
    let mut body = Vec::new();
    let mut pieces = request.into_body().into_data_stream();
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(|error| match error.to_string() {
            text if text.contains("--http.max-body-size") => Refusal::too_large(text),
            // The sender must repeat a request that was interrupted.
            text => Refusal::unavailable(format!("cannot read the request: {text}")),
        })?;
        memory.add(piece.len() * BUFFER_COPIES)?;
        body.extend_from_slice(&piece);
    }
    Ok((body, memory))
}

fn certified_tenant(request: &Request, field: CertificateField) -> Result<String, Refusal> {
    let read = |certificate: &ClientCertificate| {
        let (_, certificate) = x509_parser::parse_x509_certificate(&certificate.0).ok()?;
        let subject = certificate.subject();
        let value = match field {
            CertificateField::Organization => subject.iter_organization().next(),
            CertificateField::OrganizationalUnit => subject.iter_organizational_unit().next(),
            CertificateField::CommonName => subject.iter_common_name().next(),
        };
        value?.as_str().ok().filter(|name| !name.is_empty()).map(str::to_owned)
    };
    let missing = || format!("the certificate of the sender has no {field:?} (--receive.tenant-certificate-field)");
    request.extensions().get().and_then(read).ok_or_else(|| Refusal::invalid(missing()))
}
