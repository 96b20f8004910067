//! Google credentials that are exchanged for a token: `external_account`, used for workload identity federation, and `authorized_user`,
//! which Google's command line tools create.
//!
//! <https://google.aip.dev/auth/4117>, <https://google.aip.dev/auth/4113>

use crate::bucket::causes;
use crate::client::Connector;
use async_trait::async_trait;
use farview_config::{Error, Secret, read_text, trimmed};
use futures::StreamExt;
use http::Method;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use object_store::client::{HttpClient, HttpConnector, HttpRequest, HttpRequestBody};
use object_store::gcp::GcpCredential;
use object_store::{ClientOptions, CredentialProvider};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
/// Tokens are renewed this long before they expire.
const RENEW_BEFORE: Duration = Duration::from_secs(300);
/// Maximum size of a response with a token, in bytes.
const MAX_RESPONSE_LEN: usize = 1 << 20;

/// Credentials that are exchanged for a token.
#[derive(Debug, Clone, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Account {
    ExternalAccount(Box<External>),
    AuthorizedUser(User),
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct External {
    audience: String,
    subject_token_type: String,
    #[serde(default = "token_exchange")]
    token_url: String,
    credential_source: Source,
    service_account_impersonation_url: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct User {
    client_id: String,
    client_secret: Secret,
    refresh_token: Secret,
    #[serde(default = "token_refresh")]
    token_uri: String,
}

/// Source of the token that proves the identity of this process.
#[derive(Debug, Clone, Deserialize)]
struct Source {
    file: Option<PathBuf>,
    url: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    format: Format,
    environment_id: Option<String>,
    executable: Option<Value>,
}

#[derive(Debug, Clone, Default, Deserialize)]
struct Format {
    #[serde(default)]
    r#type: String,
    subject_token_field_name: Option<String>,
}

fn token_exchange() -> String {
    "https://sts.googleapis.com/v1/token".to_owned()
}

fn token_refresh() -> String {
    "https://oauth2.googleapis.com/token".to_owned()
}

impl Account {
    /// Parses credentials. Returns `None` for credentials that need no exchange.
    pub(super) fn parse(text: &str) -> Option<Result<Self, String>> {
        let value: Value = serde_json::from_str(text).ok()?;
        if !matches!(value.get("type")?.as_str()?, "external_account" | "authorized_user") {
            return None;
        }
        let account = serde_json::from_value::<Self>(value).map_err(|error| match error.to_string() {
            text if text.contains("missing field") => text,
            _ => "the fields do not have the format of Google's credentials".to_owned(),
        });
        Some(account.and_then(|account| match &account {
            Self::ExternalAccount(external)
                if external.credential_source.environment_id.is_some()
                    || external.credential_source.executable.is_some() =>
            {
                Err("credential_source: only file and url are supported, neither AWS nor an executable".to_owned())
            }
            _ => Ok(account),
        }))
    }
}

/// Exchanges credentials for tokens and caches each token until shortly before it expires.
#[derive(Debug)]
pub(super) struct Federated {
    account: Account,
    client: HttpClient,
    token: Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot get a token for Google Cloud: {0}")]
struct TokenError(String);

impl Federated {
    pub(super) fn new(account: Account, connector: &Connector) -> Result<Self, Error> {
        let client = connector.connect(&ClientOptions::default());
        let client = client.map_err(|error| super::inconsistent("service_account", error))?;
        Ok(Self { account, client, token: Mutex::default() })
    }

    /// Sends a request and returns the body of the response.
    async fn send(&self, request: http::request::Builder, body: String) -> Result<String, TokenError> {
        let request: HttpRequest =
            request.body(HttpRequestBody::from(body)).map_err(|error| TokenError(error.to_string()))?;
        let place = request.uri().to_string();
        let failed = |error: &(dyn std::error::Error + 'static)| TokenError(format!("{place}: {}", causes(error)));
        let response = self.client.execute(request).await.map_err(|error| failed(&error))?;
        let status = response.status();
        let mut text = Vec::new();
        let mut body = response.into_body().bytes_stream();
        while let Some(piece) = body.next().await {
            text.extend_from_slice(&piece.map_err(|error| failed(&error))?);
            if text.len() > MAX_RESPONSE_LEN {
                return Err(TokenError(format!("{place}: the response is too long")));
            }
        }
        let text = String::from_utf8_lossy(&text).into_owned();
        if status.is_success() {
            return Ok(text);
        }
        let said: Value = serde_json::from_str(&text).unwrap_or_default();
        let why = ["/error_description", "/error/message", "/error"].iter().find_map(|at| said.pointer(at)?.as_str());
        Err(TokenError(format!("{place} returned {status}: {}", why.unwrap_or_default())))
    }

    async fn form(&self, url: &str, fields: &[(&str, &str)]) -> Result<(String, Duration), TokenError> {
        let body = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let request = http::Request::builder().method(Method::POST).uri(url);
        let text = self.send(request.header(CONTENT_TYPE, "application/x-www-form-urlencoded"), body).await?;
        let answer: Value = serde_json::from_str(&text).unwrap_or_default();
        let token =
            answer["access_token"].as_str().ok_or_else(|| TokenError(format!("{url} returned no access_token")))?;
        Ok((token.to_owned(), Duration::from_secs(answer["expires_in"].as_u64().unwrap_or(3_600))))
    }

    /// Returns a new token and its lifetime.
    async fn renew(&self) -> Result<(String, Duration), TokenError> {
        match &self.account {
            Account::AuthorizedUser(user) => {
                let fields = [
                    ("grant_type", "refresh_token"),
                    ("client_id", &user.client_id),
                    ("client_secret", user.client_secret.expose()),
                    ("refresh_token", user.refresh_token.expose()),
                ];
                self.form(&user.token_uri, &fields).await
            }
            Account::ExternalAccount(account) => {
                let subject = self.subject(&account.credential_source).await?;
                let fields = [
                    ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
                    ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
                    ("audience", &account.audience),
                    ("scope", SCOPE),
                    ("subject_token_type", &account.subject_token_type),
                    ("subject_token", &subject),
                ];
                let (token, valid_for) = self.form(&account.token_url, &fields).await?;
                match &account.service_account_impersonation_url {
                    None => Ok((token, valid_for)),
                    Some(url) => self.impersonate(url, &token).await,
                }
            }
        }
    }

    /// Returns the token that proves the identity of this process.
    async fn subject(&self, source: &Source) -> Result<String, TokenError> {
        let text = match (&source.file, &source.url) {
            (Some(path), _) => {
                read_text(path).map_err(|error| TokenError(format!("cannot read {}: {error}", path.display())))?
            }
            (None, Some(url)) => {
                let request = http::Request::builder().method(Method::GET).uri(url);
                let request = source.headers.iter().fold(request, |request, (name, value)| request.header(name, value));
                self.send(request, String::new()).await?
            }
            (None, None) => return Err(TokenError("credential_source has neither file nor url".to_owned())),
        };
        if source.format.r#type != "json" {
            return Ok(trimmed(&text).to_owned());
        }
        let name = source.format.subject_token_field_name.as_deref().unwrap_or("access_token");
        let value: Value = serde_json::from_str(&text).unwrap_or_default();
        let token = value[name].as_str().map(str::to_owned);
        token.ok_or_else(|| TokenError(format!("credential_source has no field {name}")))
    }

    async fn impersonate(&self, url: &str, token: &str) -> Result<(String, Duration), TokenError> {
        let request = http::Request::builder().method(Method::POST).uri(url).header(CONTENT_TYPE, "application/json");
        let request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        let text = self.send(request, json!({"scope": [SCOPE], "lifetime": "3600s"}).to_string()).await?;
        let answer: Value = serde_json::from_str(&text).unwrap_or_default();
        let token =
            answer["accessToken"].as_str().ok_or_else(|| TokenError(format!("{url} returned no accessToken")))?;
        let ends = answer["expireTime"].as_str().and_then(|time| time.parse::<jiff::Timestamp>().ok());
        let valid_for = ends.map(|ends| ends.duration_since(jiff::Timestamp::now()));
        let valid_for = valid_for.and_then(|time| Duration::try_from(time).ok()).unwrap_or(Duration::from_secs(3_600));
        Ok((token.to_owned(), valid_for))
    }
}

#[async_trait]
impl CredentialProvider for Federated {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let mut token = self.token.lock().await;
        if let Some((credential, until)) = token.as_ref()
            && Instant::now() < *until
        {
            return Ok(Arc::clone(credential));
        }
        let renewed = self.renew().await;
        let (bearer, valid_for) =
            renewed.map_err(|error| object_store::Error::Generic { store: "GCS", source: Box::new(error) })?;
        let credential = Arc::new(GcpCredential { bearer });
        let until = Instant::now() + valid_for.saturating_sub(RENEW_BEFORE).max(valid_for / 2);
        *token = Some((Arc::clone(&credential), until));
        Ok(credential)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_credentials_that_need_an_exchange_are_parsed() {
        assert!(Account::parse(r#"{"type": "service_account", "private_key": "x"}"#).is_none());
        assert!(Account::parse("hunter2").is_none());
        let source = |source: &str| {
            format!(
                r#"{{"type": "external_account", "audience": "a", "subject_token_type": "t", "credential_source": {source}}}"#
            )
        };
        assert!(Account::parse(&source(r#"{"file": "/token"}"#)).unwrap().is_ok());
        let aws = Account::parse(&source(r#"{"environment_id": "aws1"}"#)).unwrap().unwrap_err();
        assert!(aws.contains("neither AWS"), "{aws}");
        let missing = Account::parse(r#"{"type": "authorized_user", "client_id": "hunter2"}"#).unwrap().unwrap_err();
        assert!(missing.contains("client_secret") && !missing.contains("hunter2"), "{missing}");
    }
}
