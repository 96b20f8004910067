//! The HTTP client for Prometheus, query services, Alertmanagers and remote write. It has the settings of Prometheus and Thanos.

mod config;
mod oauth2;
mod sigv4;
#[cfg(test)]
mod tests;

pub use config::{HttpClientConfig, add_header};

use config::secret;
use farview_config::tls::Clients;
use farview_config::{Error, Secret, redact_url};
use oauth2::OAuth2;
use reqwest::header::HeaderMap;
use reqwest::redirect::Policy;
use reqwest::{IntoUrl, Method, NoProxy, Proxy, RequestBuilder, Response};
use rustls::ClientConfig;
use sigv4::SigV4;
use std::time::Duration;

/// Minimum number of idle connections that are kept open to each host.
const IDLE_PER_HOST: usize = 2;
/// Maximum duration of a request for a token or for temporary keys.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of the answer to such a request.
const MAX_TOKEN_BYTES: usize = 1 << 20;

/// An HTTP client with its credentials. It notices when its TLS files change.
#[derive(Debug)]
pub struct HttpClient {
    config: HttpClientConfig,
    clients: Clients<reqwest::Client>,
    oauth2: Option<Box<OAuth2>>,
    sigv4: Option<SigV4>,
}

impl HttpClient {
    /// Creates a client. It does not connect yet.
    ///
    /// # Errors
    /// If the settings are invalid, or their files cannot be read.
    pub fn new(mut config: HttpClientConfig) -> Result<Self, Error> {
        let oauth2 = config.oauth2.take().map(|own| OAuth2::new(*own)).transpose()?.flatten().map(Box::new);
        let sigv4 = config.sigv4.take().map(SigV4::new).transpose()?;
        let files = config.tls_config.files(b"http/1.1").watch()?;
        let settings = config.clone();
        let this = Self { clients: Clients::new(files, move |tls| connector(&settings, tls))?, config, oauth2, sigv4 };
        let mut values = this.config.http_headers.iter().flat_map(|(name, all)| {
            all.values
                .iter()
                .chain(&all.secrets)
                .map(move |value| add_header(&mut HeaderMap::new(), name, value.expose()))
        });
        values
            .try_for_each(|checked| checked.map_err(|error| Error::Inconsistent(format!("http_headers: {error}"))))?;
        drop(values);
        Ok(this)
    }

    /// Begins a request. It needs [`HttpClient::send`] or [`HttpClient::authorize`].
    pub fn request(&self, method: Method, url: impl IntoUrl) -> RequestBuilder {
        self.clients.current().request(method, url)
    }

    /// Adds the configured headers and the credentials to a request that is otherwise complete.
    ///
    /// # Errors
    /// If a file cannot be read, or a token cannot be obtained.
    pub async fn authorize(&self, request: RequestBuilder) -> Result<RequestBuilder, String> {
        let config = &self.config;
        let mut headers = HeaderMap::new();
        for (name, all) in &config.http_headers {
            let files = all.files.iter().filter_map(|path| secret(None, Some(path), "http_headers").transpose());
            for value in all.values.iter().chain(&all.secrets).cloned().map(Ok).chain(files) {
                add_header(&mut headers, name, value?.expose())?;
            }
        }
        let request = request.headers(headers);
        if let Some(sigv4) = &self.sigv4 {
            return Box::pin(sigv4.sign(request)).await;
        }
        if let Some(oauth2) = &self.oauth2 {
            return Ok(request.bearer_auth(Box::pin(oauth2.token()).await?.expose()));
        }
        let basic = &config.basic_auth;
        let user = secret(basic.username.as_ref(), basic.username_file.as_ref(), "basic_auth.username_file")?;
        let password = secret(basic.password.as_ref(), basic.password_file.as_ref(), "basic_auth.password_file")?;
        if user.is_some() || password.is_some() {
            return Ok(request.basic_auth(user.unwrap_or_default().expose(), password.as_ref().map(Secret::expose)));
        }
        let own = &config.authorization;
        let token = match secret(own.credentials.as_ref(), own.credentials_file.as_ref(), "credentials_file")? {
            None => secret(config.bearer_token.as_ref(), config.bearer_token_file.as_ref(), "bearer_token_file")?,
            token => token,
        };
        let scheme = own.r#type.as_deref().unwrap_or("Bearer");
        let mut headers = HeaderMap::new();
        token.map_or(Ok(()), |token| {
            add_header(&mut headers, "authorization", &format!("{scheme} {}", token.expose()))
        })?;
        Ok(request.headers(headers))
    }

    /// Authorizes and sends a request.
    ///
    /// # Errors
    /// If there is no response. The text does not contain the URL.
    pub async fn send(&self, request: RequestBuilder) -> Result<Response, String> {
        let response = self.authorize(request).await?.send().await.map_err(|error| root_cause(&error.without_url()))?;
        if let Some(oauth2) = self.oauth2.as_ref().filter(|_| response.status().as_u16() == 401) {
            oauth2.forget().await;
        }
        Ok(response)
    }
}

fn connector(config: &HttpClientConfig, tls: &ClientConfig) -> Result<reqwest::Client, Error> {
    // Credentials must not be sent to another host after a redirect.
    let same_host = Policy::custom(|attempt| {
        let first = attempt.previous().first().map(|url| (url.host_str().map(str::to_owned), url.port()));
        let next = (attempt.url().host_str().map(str::to_owned), attempt.url().port());
        if attempt.previous().len() > 5 || first != Some(next) { attempt.stop() } else { attempt.follow() }
    });
    let invalid = |error: reqwest::Error| Error::Inconsistent(redact_url(&error.to_string()));
    let builder = reqwest::Client::builder()
        .redirect(if config.follow_redirects.unwrap_or(true) { same_host } else { Policy::none() })
        .tls_backend_preconfigured(tls.clone())
        .connect_timeout(Duration::from_secs(5))
        .pool_idle_timeout(Duration::from_secs(90))
        .pool_max_idle_per_host(config.transport_config.max_idle_conns_per_host.max(IDLE_PER_HOST))
        .tcp_nodelay(true);
    let builder = config.resolver.iter().fold(builder, |builder, resolver| builder.dns_resolver(resolver.0.clone()));
    let mut headers = HeaderMap::new();
    for (name, value) in
        config.proxy_connect_header.iter().flat_map(|(name, all)| all.iter().map(move |one| (name, one)))
    {
        add_header(&mut headers, name, value.expose()).map_err(Error::Inconsistent)?;
    }
    let builder = match &config.proxy_url {
        Some(url) => {
            let proxy = Proxy::all(url.expose()).map_err(invalid)?.no_proxy(NoProxy::from_string(&config.no_proxy));
            builder.proxy(if headers.is_empty() { proxy } else { proxy.headers(headers) })
        }
        None if config.proxy_from_environment => builder,
        None => builder.no_proxy(),
    };
    builder.build().map_err(invalid)
}

/// Returns the innermost cause of an error. The outer ones of a failed request only say that it has failed.
pub fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

/// Returns the status of a response with the beginning of its body.
pub async fn describe(mut response: Response) -> String {
    let chunk = response.chunk().await.ok().flatten().unwrap_or_default();
    format!("{}: {}", response.status(), String::from_utf8_lossy(&chunk[..chunk.len().min(300)]).trim())
}

/// Returns the body of a successful response.
///
/// # Errors
/// If the status is no success, or the body cannot be read or is larger than `max_bytes`.
pub async fn small_body(mut response: Response, max_bytes: usize) -> Result<Vec<u8>, String> {
    if !response.status().is_success() {
        return Err(describe(response).await);
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| root_cause(&error))? {
        body.extend_from_slice(&chunk);
        if body.len() > max_bytes {
            return Err(format!("the response exceeds {max_bytes} bytes"));
        }
    }
    Ok(body)
}
