//! Stands in for a router of Thanos. Every receiver accepts every series, so a router passes each request on as a whole to one of them.
//!
//! A hashring has only gRPC addresses, so the HTTP request travels in a gRPC call. The sender gets the response of the receiver. A router
//! stores nothing, and acknowledges nothing itself. A receiver does the same for the tenants of other hashrings.

use crate::http::{Forwarded, read_body, tenant_of};
use crate::intake::Rules;
use crate::refusal::Refusal;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use farview_bootstrap::{JsonMethod, call_json};
use farview_channels::{ServicePeers, less_busy_first};
use farview_telemetry::Latch;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;
use tower::Service;

/// Maximum time for the response of a receiver.
const TIMEOUT: Duration = Duration::from_secs(25);
/// Maximum number of receivers that get a request. Copies of a sample count once.
const ATTEMPTS: usize = 2;
const NO_RECEIVER: &str =
    "no endpoint of the hashring is a running receiver of Farview; replace the receivers before the routers";

#[derive(Clone, prost::Message)]
pub(crate) struct ForwardedRequest {
    #[prost(string, tag = 1)]
    path: String,
    #[prost(string, tag = 2)]
    tenant: String,
    /// Whether the sender has named no tenant. The access file of the receiver may then choose one.
    #[prost(bool, tag = 5)]
    is_default: bool,
    #[prost(map = "string, string", tag = 3)]
    headers: HashMap<String, String>,
    #[prost(bytes = "bytes", tag = 4)]
    body: Bytes,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ForwardedResponse {
    status: u16,
    headers: HashMap<String, String>,
    body: Vec<u8>,
}

/// Returns the headers that describe the content and the sender.
fn passed_on(headers: &HeaderMap) -> HashMap<String, String> {
    let wanted =
        ["authorization", "content-type", "content-encoding", "retry-after", "x-prometheus-", "x-forwarded-for"];
    let headers = headers.iter().filter(|(name, _)| wanted.iter().any(|start| name.as_str().starts_with(start)));
    headers.filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.to_owned()))).collect()
}

/// The method of a receiver that passes the requests of routers to its HTTP routes.
#[derive(Clone)]
pub(crate) struct ForwardMethod {
    pub(crate) routes: axum::Router,
    pub(crate) tenant_header: String,
}

#[async_trait::async_trait]
impl JsonMethod for ForwardMethod {
    const SERVICE: &'static str = "farview.Receiver";
    const PATH: &'static str = "/farview.Receiver/Forward";
    const MAX_REQUEST_BYTES: usize = 64 << 20;
    type Request = ForwardedRequest;
    type Response = ForwardedResponse;

    async fn call(
        &self,
        ForwardedRequest { path, tenant, is_default, mut headers, body }: ForwardedRequest,
    ) -> Result<ForwardedResponse, Status> {
        headers.extend((!is_default).then(|| (self.tenant_header.clone(), tenant.clone())));
        let request =
            headers.into_iter().fold(Request::post(path), |request, (name, value)| request.header(name, value));
        // A request without a connection would count as one of this process, and need no password.
        let connection = ConnectInfo(SocketAddr::from(([0, 0, 0, 0], 0)));
        let request = request.extension(connection).extension(Forwarded(tenant)).body(Body::from(body));
        let Ok(response) =
            self.routes.clone().call(request.map_err(|error| Status::invalid_argument(error.to_string()))?).await;
        let (head, body) = response.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.map_err(|error| Status::internal(error.to_string()))?;
        Ok(ForwardedResponse { status: head.status.as_u16(), headers: passed_on(&head.headers), body: body.into() })
    }
}

pub(crate) struct Forwarder {
    pub(crate) rules: Arc<Rules>,
    /// By their endpoints in the hashrings.
    pub(crate) receivers: Mutex<BTreeMap<String, Option<ServicePeers>>>,
}

impl Forwarder {
    /// Follows the endpoints of the hashrings until it is dropped. A router is `ready` when a receiver of Farview has answered.
    pub(crate) async fn watch(&self, follow: impl Fn(&String) -> Option<ServicePeers>, ready: Option<Latch>) {
        if let Some(ready) = &ready {
            ready.close(NO_RECEIVER);
        }
        loop {
            let endpoints = Vec::from_iter(self.rules.tenants.other_endpoints());
            self.receivers.lock().retain(|endpoint, _| endpoints.contains(endpoint));
            for endpoint in &endpoints {
                self.receivers.lock().entry(endpoint.clone()).or_insert_with_key(&follow);
            }
            if let Some(ready) = ready.as_ref().filter(|_| !self.available(&endpoints).is_empty()) {
                ready.open();
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    fn available(&self, endpoints: &[String]) -> Vec<farview_channels::Peer<farview_storeapi::EndpointInfo>> {
        let receivers = self.receivers.lock();
        let all = endpoints
            .iter()
            .filter_map(|endpoint| receivers.get(endpoint)?.as_ref())
            .flat_map(|one| one.peers().peers().to_vec());
        all.filter(|peer| peer.live().is_some_and(|live| live.identity.is_journal_member())).collect()
    }
}

/// Passes the requests for the tenants of other hashrings on, and leaves the others to this receiver. No request is passed on twice.
pub(crate) async fn divide(router: State<Arc<Forwarder>>, request: Request, next: Next) -> Response {
    let is_of_others =
        tenant_of(&router.rules, &request).is_ok_and(|tenant| router.rules.tenants.is_of_others(&tenant));
    match is_of_others && request.extensions().get::<Forwarded>().is_none() {
        true => forward(router, request).await.into_response(),
        false => next.run(request).await,
    }
}

pub(crate) async fn forward(State(router): State<Arc<Forwarder>>, request: Request) -> Result<Response, Refusal> {
    let tenant = tenant_of(&router.rules, &request)?;
    router.rules.tenants.external_labels(&tenant)?;
    let mut receivers = router.available(&router.rules.tenants.endpoints_of(&tenant));
    less_busy_first(&mut receivers, |peer| peer.load());
    let flags = &router.rules.tenants.flags;
    let is_default =
        flags.certificate_field.is_none() && request.headers().get(&flags.header).is_none_or(|value| value.is_empty());
    let path = request.uri().path().to_owned();
    let mut headers = passed_on(request.headers());
    if let Some(peer) = request.extensions().get::<ConnectInfo<SocketAddr>>() {
        headers.entry("x-forwarded-for".to_owned()).or_insert(peer.ip().to_canonical().to_string());
    }
    let (body, _memory) = read_body(&router.rules, request).await?;
    let request = ForwardedRequest { path, tenant, is_default, headers, body: body.into() };
    let mut problem = NO_RECEIVER.to_owned();
    for receiver in receivers.iter().take(ATTEMPTS) {
        let _busy = receiver.load().enter();
        let call = call_json(receiver.channel(), ForwardMethod::PATH, request.clone());
        let reason = match tokio::time::timeout(TIMEOUT, call).await {
            Ok(Ok(ForwardedResponse { status, headers, body })) if status != StatusCode::SERVICE_UNAVAILABLE => {
                let response = headers
                    .into_iter()
                    .fold(Response::builder(), |response, (name, value)| response.header(name, value));
                return response.status(status).body(body.into()).map_err(Refusal::unavailable);
            }
            Ok(Ok(refusal)) => String::from_utf8_lossy(&refusal.body).trim().to_owned(),
            Ok(Err(status)) => status.message().to_owned(),
            Err(_) => format!("no response within {TIMEOUT:?}"),
        };
        problem = format!("receiver {}: {reason}", receiver.address());
    }
    Err(Refusal::unavailable(problem))
}
