//! Access tokens from the client credentials grant of OAuth 2.0 (RFC 6749, section 4.4).

use crate::config::{OAuth2Config, secret};
use crate::{HttpClient, MAX_TOKEN_BYTES, TOKEN_TIMEOUT, root_cause, small_body};
use farview_config::{Error, Secret};
use reqwest::Method;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use url::Url;
use url::form_urlencoded::byte_serialize;

/// Maximum time for which a token is used, in seconds.
const MAX_LIFETIME: u64 = 3_600;

#[derive(Debug)]
pub(crate) struct OAuth2 {
    config: OAuth2Config,
    url: Url,
    client: HttpClient,
    /// The current token, with the time at which it is replaced.
    token: Mutex<Option<(Secret, Instant)>>,
}

impl OAuth2 {
    /// Returns `None` if a template has left the settings blank.
    pub(crate) fn new(config: OAuth2Config) -> Result<Option<Self>, Error> {
        if config.client_id.is_empty() && config.token_url.is_empty() {
            return Ok(None);
        }
        let invalid = |text: &str| Error::Inconsistent(format!("oauth2: {text}"));
        if config.grant_type.as_ref().is_some_and(|grant| grant != "client_credentials") {
            return Err(invalid("only the grant_type client_credentials is supported"));
        }
        let url = Url::parse(&config.token_url).map_err(|_| invalid("token_url must be a URL"))?;
        Ok(Some(Self { client: HttpClient::new(config.client.clone())?, config, url, token: Mutex::default() }))
    }

    pub(crate) async fn token(&self) -> Result<Secret, String> {
        let mut current = self.token.lock().await;
        if let Some((token, _)) = current.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Ok(token.clone());
        }
        let (token, lifetime) = self.request().await.map_err(|error| format!("cannot get an OAuth2 token: {error}"))?;
        *current = Some((token.clone(), Instant::now() + lifetime.mul_f64(0.8)));
        Ok(token)
    }

    /// Drops a token that a server has refused.
    pub(crate) async fn forget(&self) {
        *self.token.lock().await = None;
    }

    async fn request(&self) -> Result<(Secret, Duration), String> {
        let config = &self.config;
        let password = secret(config.client_secret.as_ref(), config.client_secret_file.as_ref(), "client_secret_file")?;
        let password = password.unwrap_or_default();
        let scope = config.scopes.join(" ");
        let mut form = BTreeMap::from([("grant_type", "client_credentials")]);
        form.extend((!scope.is_empty()).then_some(("scope", scope.as_str())));
        form.extend(config.endpoint_params.iter().map(|(name, value)| (name.as_str(), value.expose())));
        let begin = || self.client.request(Method::POST, self.url.clone()).timeout(TOKEN_TIMEOUT);
        let [user, encoded] =
            [&config.client_id, password.expose()].map(|text| String::from_iter(byte_serialize(text.as_bytes())));
        let unsent = |error: reqwest::Error| root_cause(&error.without_url());
        let mut response = begin().basic_auth(user, Some(encoded)).form(&form).send().await.map_err(unsent)?;
        // Servers must accept the credentials in the header, but some only take them in the form.
        if response.status().is_client_error() {
            form.extend([("client_id", config.client_id.as_str()), ("client_secret", password.expose())]);
            response = begin().form(&form).send().await.map_err(unsent)?;
        }
        let answer: Value = serde_json::from_slice(&small_body(response, MAX_TOKEN_BYTES).await?).unwrap_or_default();
        let token = answer["access_token"].as_str().ok_or("the response has no access_token")?;
        let seconds = answer["expires_in"].as_u64().or_else(|| answer["expires_in"].as_str()?.parse().ok());
        Ok((Secret::new(token), Duration::from_secs(seconds.unwrap_or(MAX_LIFETIME).min(MAX_LIFETIME))))
    }
}
