//! Signs requests to S3. Unlike the signatures of `object_store`, these cover additional headers and use the region that the bucket
//! reports.

use crate::client::Connector;
use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use farview_model::backoff;
use futures::StreamExt;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::{Method, StatusCode, Uri};
use http_body::Body;
use md5::Md5;
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};
use sha2::{Digest, Sha256};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::sync::OnceCell;

/// Region of buckets that report none or an empty one. Requests for the location of a bucket are signed for it as well.
const DEFAULT_REGION: &str = "us-east-1";
/// Number of attempts to determine the region of the bucket before a request fails.
const ATTEMPTS: u32 = 5;
/// Maximum size of the response to a request for the region, in bytes.
const MAX_RESPONSE_LEN: usize = 64 << 10;
/// Bodies of at least this size, in bytes, are hashed on a blocking thread.
const MIN_BLOCKING_LEN: usize = 1 << 20;
/// Host of Amazon S3 for all regions.
const GLOBAL_HOST: &str = "s3.amazonaws.com";

/// Settings for signing the requests to a bucket.
#[derive(Debug)]
pub(crate) struct Signing {
    pub(crate) credentials: AwsCredentialProvider,
    /// Region of the bucket. If it is not configured, the first request determines it.
    pub(crate) region: OnceCell<String>,
    /// Region to use if the bucket does not report one.
    pub(crate) fallback_region: Option<String>,
    /// URL of the bucket.
    pub(crate) bucket_url: String,
    /// Headers of requests that create an object.
    pub(crate) object_headers: HeaderMap,
    /// Whether bodies are sent with their MD5, which buckets with Object Lock require.
    pub(crate) md5: bool,
    pub(crate) sign_payload: bool,
    pub(crate) request_payer: bool,
}

/// Creates clients that sign their requests.
#[derive(Debug)]
pub(crate) struct SigningConnector {
    pub(crate) connector: Connector,
    pub(crate) signing: Arc<Signing>,
}

impl HttpConnector for SigningConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = self.connector.connect(options)?;
        Ok(HttpClient::new(Signer { client, signing: Arc::clone(&self.signing) }))
    }
}

#[derive(Debug)]
struct Signer {
    client: HttpClient,
    signing: Arc<Signing>,
}

#[derive(Debug, thiserror::Error)]
enum SigningError {
    #[error("the {0} contains a character that cannot be sent, such as a line end")]
    Unsendable(&'static str),
    #[error("credentials: {0}")]
    Credentials(String),
    #[error("cannot determine the region of the bucket: {0}; set region in the configuration")]
    Region(String),
    #[error("cannot sign the request: {0}")]
    Signature(String),
}

impl From<SigningError> for HttpError {
    fn from(error: SigningError) -> Self {
        Self::new(HttpErrorKind::Request, error)
    }
}

#[async_trait]
impl HttpService for Signer {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let signing = &self.signing;
        let region = signing.region.get_or_try_init(|| self.locate()).await?;
        let query = request.uri().query().unwrap_or_default();
        let has = |name: &str| query.split('&').any(|part| part.split('=').next() == Some(name));
        let makes_object = match *request.method() {
            Method::PUT => !has("partNumber"),
            Method::POST => has("uploads"),
            _ => false,
        };
        if makes_object {
            request.headers_mut().extend(signing.object_headers.clone());
            // The objects and the state of a journal are small and short-lived. Other classes charge for a minimum size and duration.
            if ["/farview/journal/", "/farview/flushed/"].iter().any(|folder| request.uri().path().contains(folder)) {
                request.headers_mut().remove("x-amz-storage-class");
            }
        }
        crate::folder_objects::restore_slash(&mut request);
        self.sign(&mut request, region).await?;
        self.client.execute(request).await
    }
}

impl Signer {
    async fn sign(&self, request: &mut HttpRequest, region: &str) -> Result<(), HttpError> {
        let signing = &self.signing;
        let credential = signing.credentials.get_credential().await;
        let credential = credential.map_err(|error| SigningError::Credentials(error.to_string()))?;
        let token = credential.token.as_deref().unwrap_or_default();
        for (text, name) in [(credential.key_id.as_str(), "access key"), (token, "session token")] {
            if HeaderValue::from_str(text).is_err() {
                return Err(SigningError::Unsendable(name).into());
            }
        }
        if let Some(uri) = regional_url(request.uri(), region) {
            *request.uri_mut() = uri;
        }
        let with_md5 = signing.md5 && request.method() == Method::PUT && !request.headers().contains_key("content-md5");
        let body = request.body().clone();
        let hash = move || hashes(body, with_md5);
        let (sha256, md5) = match request.body().content_length() {
            0..MIN_BLOCKING_LEN => hash(),
            _ => tokio::task::spawn_blocking(hash).await.map_err(|error| SigningError::Signature(error.to_string()))?,
        };
        if let Some(md5) = md5.and_then(|md5| HeaderValue::try_from(STANDARD.encode(md5)).ok()) {
            request.headers_mut().insert("content-md5", md5);
        }
        AwsAuthorizer::new(&credential, "s3", region)
            .with_sign_payload(signing.sign_payload)
            .with_request_payer(signing.request_payer)
            .try_authorize(request, Some(&sha256[..]))
            .map_err(|error| SigningError::Signature(error.to_string()).into())
    }

    /// Determines the region of the bucket.
    async fn locate(&self) -> Result<String, HttpError> {
        let mut last = String::new();
        for attempt in 0..ATTEMPTS {
            match self.find_region().await {
                Ok(region) => {
                    tracing::debug!(region, bucket = self.signing.bucket_url, "found the region of the bucket");
                    return Ok(region);
                }
                Err(error) => last = crate::bucket::causes(&error),
            }
            tokio::time::sleep(backoff(Duration::from_millis(100), attempt, Duration::MAX)).await;
        }
        Err(SigningError::Region(last).into())
    }

    async fn find_region(&self) -> Result<String, HttpError> {
        if let Some(region) = self.request_region("location=", DEFAULT_REGION).await? {
            return Ok(region);
        }
        // Policies often allow listing the bucket, but not requesting its location. The error for a wrong region contains the right one.
        let assumed = self.signing.fallback_region.as_deref().unwrap_or(DEFAULT_REGION);
        let region = self.request_region("list-type=2&max-keys=1", assumed).await?;
        Ok(region.unwrap_or_else(|| assumed.to_owned()))
    }

    /// Sends a request that is signed for a region. Returns the region that the response contains, if any.
    async fn request_region(&self, query: &str, signed_for: &str) -> Result<Option<String>, HttpError> {
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = format!("{}?{query}", self.signing.bucket_url)
            .parse()
            .map_err(|error: http::uri::InvalidUri| SigningError::Region(error.to_string()))?;
        self.sign(&mut request, signed_for).await?;
        let response = self.client.execute(request).await?;
        let status = response.status();
        // Some servers do not implement requests for the location.
        if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED {
            return Err(SigningError::Region(format!("the server returned {status}")).into());
        }
        let header = response.headers().get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
        let header = header.map(str::to_owned);
        let mut text = Vec::new();
        let mut body = response.into_body().bytes_stream();
        while let Some(piece) = body.next().await {
            text.extend_from_slice(&piece?);
            if text.len() > MAX_RESPONSE_LEN {
                break;
            }
        }
        Ok(header.or_else(|| region_in(&String::from_utf8_lossy(&text))))
    }
}

/// Finds the region in the response to `GetBucketLocation`, or in the error for a request that was signed for another region.
fn region_in(text: &str) -> Option<String> {
    let between = |tag: &str| {
        let (_, rest) = text.split_once(&format!("<{tag}"))?;
        let (_, rest) = rest.split_once('>')?;
        Some(rest.split_once(&format!("</{tag}>"))?.0.trim())
    };
    // Amazon returns an empty location for its default region.
    let location = text.contains("<LocationConstraint").then(|| between("LocationConstraint").unwrap_or_default());
    let location = location.map(|name| if name.is_empty() { DEFAULT_REGION } else { name });
    let region = location.or_else(|| between("Region").filter(|region| !region.is_empty()))?;
    // `EU` is the old name of this region.
    Some(if region == "EU" { "eu-west-1" } else { region }.to_owned())
}

/// Returns the URL for a region if the request goes to the host for all regions.
fn regional_url(uri: &Uri, region: &str) -> Option<Uri> {
    let host = uri.host().filter(|_| region != DEFAULT_REGION)?;
    let bucket = host.strip_suffix(GLOBAL_HOST).filter(|bucket| bucket.is_empty() || bucket.ends_with('.'))?;
    let end = if region.starts_with("cn-") { ".cn" } else { "" };
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    format!("{}://{bucket}s3.{region}.amazonaws.com{end}{path}", uri.scheme_str()?).parse().ok()
}

/// Returns the SHA-256 of a body, and its MD5 if `with_md5` is set.
fn hashes(mut body: HttpRequestBody, with_md5: bool) -> ([u8; 32], Option<[u8; 16]>) {
    let mut sha256 = Sha256::new();
    let mut md5 = Md5::new();
    // The whole body is in memory, so that polling it never has to wait.
    let mut context = Context::from_waker(Waker::noop());
    while let std::task::Poll::Ready(Some(Ok(frame))) = Pin::new(&mut body).poll_frame(&mut context) {
        if let Some(data) = frame.data_ref() {
            sha256.update(data);
            if with_md5 {
                md5.update(data);
            }
        }
    }
    (sha256.finalize().into(), with_md5.then(|| md5.finalize().into()))
}

/// Returns the header for an entry of `put_user_metadata`. Headers that S3 defines keep their names.
pub(crate) fn metadata_header(name: &str) -> Option<HeaderName> {
    const KNOWN: [&str; 6] =
        ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];
    let name = name.to_ascii_lowercase();
    let is_known = name.starts_with("x-amz-") || KNOWN.contains(&name.as_str());
    HeaderName::try_from(if is_known { name } else { format!("x-amz-meta-{name}") }).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::PutPayload;

    #[test]
    fn the_region_is_found_in_every_form_of_response() {
        for (text, region) in [
            (
                r#"<?xml version="1.0"?><LocationConstraint xmlns="http://s3.amazonaws.com/doc/2006-03-01/">eu-north-1</LocationConstraint>"#,
                Some("eu-north-1"),
            ),
            ("<LocationConstraint>EU</LocationConstraint>", Some("eu-west-1")),
            (r#"<LocationConstraint xmlns="x"></LocationConstraint>"#, Some("us-east-1")),
            (r#"<LocationConstraint xmlns="x"/>"#, Some("us-east-1")),
            ("<Error><Code>AuthorizationHeaderMalformed</Code><Region>garage</Region></Error>", Some("garage")),
            ("<Error><Code>AccessDenied</Code></Error>", None),
            ("", None),
        ] {
            assert_eq!(region_in(text).as_deref(), region, "{text}");
        }
    }

    #[test]
    fn the_global_host_is_replaced_by_the_regional_one() {
        let to = |uri: &str, region| regional_url(&uri.parse().unwrap(), region).map(|uri| uri.to_string());
        let expected = "https://b.s3.eu-west-1.amazonaws.com/key?x=1".to_owned();
        assert_eq!(to("https://b.s3.amazonaws.com/key?x=1", "eu-west-1"), Some(expected));
        assert_eq!(
            to("https://s3.amazonaws.com/b.c/key", "cn-north-1").unwrap(),
            "https://s3.cn-north-1.amazonaws.com.cn/b.c/key"
        );
        for other in
            ["https://minio:9000/b/key", "https://s3.eu-west-1.amazonaws.com/b", "https://nots3.amazonaws.com/"]
        {
            assert_eq!(to(other, "eu-west-1"), None);
        }
    }

    #[test]
    fn bodies_are_hashed_completely() {
        let body = || HttpRequestBody::from(PutPayload::from_iter([&b"ab"[..], b"c"].map(bytes::Bytes::from_static)));
        let (sha256, md5) = hashes(body(), true);
        assert_eq!(sha256, <[u8; 32]>::from(Sha256::digest(b"abc")));
        assert_eq!(md5, Some(Md5::digest(b"abc").into()));
        assert_eq!(hashes(body(), false).1, None);
    }

    #[test]
    fn metadata_headers_have_the_names_that_s3_expects() {
        for (name, header) in
            [("X-Amz-Acl", "x-amz-acl"), ("Owner", "x-amz-meta-owner"), ("Content-Type", "content-type")]
        {
            assert_eq!(metadata_header(name).unwrap().as_str(), header);
        }
        assert!(metadata_header("a b").is_none());
    }
}
