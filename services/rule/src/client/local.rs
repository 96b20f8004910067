//! Calls the query service of `farview all` without a connection, so that its password and TLS settings do not apply.

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use farview_httpclient::{HttpClient, HttpClientConfig};
use reqwest::{Method, RequestBuilder, Response};
use std::sync::OnceLock;
use tower::ServiceExt;

pub(crate) struct Local {
    /// Returns the routes of the process. They are complete when all services are built.
    get_routes: Box<dyn Fn() -> Router + Send + Sync>,
    routes: OnceLock<Router>,
    prefix: String,
    /// It only builds the requests.
    builder: HttpClient,
}

impl Local {
    pub(crate) fn new(get_routes: impl Fn() -> Router + Send + Sync + 'static, prefix: &str) -> anyhow::Result<Self> {
        let prefix = format!("/{}", prefix.trim_matches('/')).trim_end_matches('/').to_owned();
        let builder = HttpClient::new(HttpClientConfig::default())?;
        Ok(Self { get_routes: Box::new(get_routes), routes: OnceLock::new(), prefix, builder })
    }

    pub(super) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.builder.request(method, format!("http://localhost{}{path}", self.prefix))
    }

    pub(super) async fn send(&self, request: RequestBuilder) -> Result<Response, String> {
        let request =
            request.build().and_then(Request::<reqwest::Body>::try_from).map_err(|error| error.to_string())?;
        let Ok(response) = self.routes.get_or_init(&self.get_routes).clone().oneshot(request.map(Body::new)).await;
        Ok(response.map(|body| reqwest::Body::wrap_stream(body.into_data_stream())).into())
    }
}
