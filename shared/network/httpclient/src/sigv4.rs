//! Signs requests for Amazon Managed Service for Prometheus.

use crate::{HttpClient, HttpClientConfig, MAX_TOKEN_BYTES, TOKEN_TIMEOUT, root_cause, small_body};
use farview_config::{Error, Secret};
use farview_objstore::aws::{AwsKeys, AwsSigner};
use reqwest::{Method, RequestBuilder};
use serde::Deserialize;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Time for which the keys of a role are requested. This is the minimum of `AssumeRole`. They are replaced after half of it.
const ROLE_SECONDS: u64 = 900;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct SigV4Config {
    region: Option<String>,
    access_key: Option<String>,
    secret_key: Option<Secret>,
    profile: Option<String>,
    role_arn: Option<String>,
    external_id: Option<Secret>,
    use_fips_sts_endpoint: bool,
    service_name: Option<String>,
    /// Only Farview has this key. It is named as in the settings of a bucket.
    sts_endpoint: Option<String>,
}

#[derive(Debug)]
pub(crate) struct SigV4 {
    config: SigV4Config,
    region: String,
    own: AwsSigner,
    /// The signer with the keys of the role, and the time at which it is replaced.
    role: Mutex<Option<(AwsSigner, Instant)>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AssumeRoleResponse {
    assume_role_result: AssumeRoleResult,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AssumeRoleResult {
    credentials: Credentials,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Credentials {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
}

impl SigV4 {
    pub(crate) fn new(config: SigV4Config) -> Result<Self, Error> {
        let invalid = |text: &str| Error::Inconsistent(format!("sigv4: {text}"));
        let from_environment = || ["AWS_REGION", "AWS_DEFAULT_REGION"].iter().find_map(|name| std::env::var(name).ok());
        let region =
            config.region.clone().or_else(from_environment).ok_or_else(|| invalid("set region or AWS_REGION"))?;
        let own = match (config.access_key.clone(), config.secret_key.clone()) {
            (Some(id), Some(secret)) => AwsSigner::with_keys(AwsKeys { id, secret, token: None }),
            (None, None) => AwsSigner::from_environment(config.profile.as_deref(), &region)?,
            _ => return Err(invalid("access_key and secret_key must be given together")),
        };
        Ok(Self { config, region, own, role: Mutex::default() })
    }

    pub(crate) async fn sign(&self, request: RequestBuilder) -> Result<RequestBuilder, String> {
        let signer = match &self.config.role_arn {
            None => self.own.clone(),
            Some(role) => self.role(role).await.map_err(|error| format!("cannot assume the role {role}: {error}"))?,
        };
        self.signed(&signer, request, self.config.service_name.as_deref().unwrap_or("aps")).await
    }

    async fn signed(
        &self,
        signer: &AwsSigner,
        request: RequestBuilder,
        service: &str,
    ) -> Result<RequestBuilder, String> {
        let (client, request) = request.build_split();
        let mut request = request.map_err(|error| root_cause(&error.without_url()))?;
        signer.sign(&mut request, service, &self.region).await?;
        Ok(RequestBuilder::from_parts(client, request))
    }

    async fn role(&self, role: &str) -> Result<AwsSigner, String> {
        let mut current = self.role.lock().await;
        if let Some((signer, _)) = current.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Ok(signer.clone());
        }
        let config = &self.config;
        let region = &self.region;
        let seconds = ROLE_SECONDS.to_string();
        let host = if config.use_fips_sts_endpoint { "sts-fips" } else { "sts" };
        let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        let url = config.sts_endpoint.clone().unwrap_or_else(|| format!("https://{host}.{region}.{domain}/"));
        let mut form = vec![("Action", "AssumeRole"), ("Version", "2011-06-15"), ("RoleArn", role)];
        form.extend([("RoleSessionName", "farview"), ("DurationSeconds", &seconds)]);
        form.extend(config.external_id.iter().map(|id| ("ExternalId", id.expose())));
        let mut settings = HttpClientConfig::default();
        settings.proxy_from_environment = true;
        let client = HttpClient::new(settings).map_err(|error| error.to_string())?;
        let request = self.signed(&self.own, client.request(Method::POST, url).form(&form), "sts").await?;
        let response = request.timeout(TOKEN_TIMEOUT).send().await.map_err(|error| root_cause(&error.without_url()))?;
        let body = small_body(response, MAX_TOKEN_BYTES).await?;
        let answer: AssumeRoleResponse =
            quick_xml::de::from_reader(&body[..]).map_err(|_| "the response has no keys")?;
        let Credentials { access_key_id: id, secret_access_key, session_token } = answer.assume_role_result.credentials;
        let keys = AwsKeys { id, secret: Secret::new(secret_access_key), token: Some(Secret::new(session_token)) };
        let until = Instant::now() + Duration::from_secs(ROLE_SECONDS / 2);
        Ok(current.insert((AwsSigner::with_keys(keys), until)).0.clone())
    }
}
