//! Signs requests to other services of AWS, with credentials from the same places as for a bucket.

use farview_config::{Error, Secret};
use http::HeaderValue;
use object_store::StaticCredentialProvider;
use object_store::aws::{AwsAuthorizer, AwsCredential, AwsCredentialProvider};
use object_store::client::{HttpRequest, HttpRequestBody};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// An access key.
#[derive(Debug)]
pub struct AwsKeys {
    /// The ID of the key.
    pub id: String,
    /// The secret key.
    pub secret: Secret,
    /// The session token of a temporary key.
    pub token: Option<Secret>,
}

/// Adds signatures of version 4 to requests. Cheap to clone.
#[derive(Debug, Clone)]
pub struct AwsSigner(AwsCredentialProvider);

impl AwsSigner {
    /// Creates a signer with a fixed key.
    pub fn with_keys(AwsKeys { id, secret, token }: AwsKeys) -> Self {
        let secret_key = secret.expose().to_owned();
        let token = token.map(|token| token.expose().to_owned());
        Self(Arc::new(StaticCredentialProvider::new(AwsCredential { key_id: id, secret_key, token })))
    }

    /// Creates a signer with the credentials of the environment, of a profile, or of the pod or machine.
    ///
    /// # Errors
    /// If the environment variables are incomplete.
    pub fn from_environment(profile: Option<&str>, region: &str) -> Result<Self, Error> {
        crate::config::aws_credentials(profile, region).map(Self)
    }

    /// Signs a request whose body is in memory.
    ///
    /// # Errors
    /// If there are no valid credentials.
    pub async fn sign(&self, request: &mut reqwest::Request, service: &str, region: &str) -> Result<(), String> {
        let credential = self.0.get_credential().await.map_err(|error| format!("no credentials for AWS: {error}"))?;
        // The signer panics for texts that cannot be sent in a header.
        let texts = [&credential.key_id, service, region].into_iter().chain(credential.token.as_deref());
        if texts.into_iter().any(|text| HeaderValue::from_str(text).is_err()) {
            return Err("the key, token or region for AWS contains a character that cannot be sent".to_owned());
        }
        let digest = Sha256::digest(request.body().and_then(reqwest::Body::as_bytes).unwrap_or_default());
        let mut head = HttpRequest::new(HttpRequestBody::empty());
        *head.method_mut() = request.method().clone();
        *head.uri_mut() = request.url().as_str().parse().map_err(|_| "the URL cannot be signed")?;
        let signed = AwsAuthorizer::new(&credential, service, region).try_authorize(&mut head, Some(&digest));
        signed.map_err(|error| format!("cannot sign the request: {error}"))?;
        request.headers_mut().extend(std::mem::take(head.headers_mut()));
        Ok(())
    }
}
