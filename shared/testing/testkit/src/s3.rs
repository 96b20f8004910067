//! An S3-compatible server (s3s with files in a folder) whose responses can be modified by faults.
//!
//! Google's XML API differs mainly in the names of some headers, so the server can also simulate Google Cloud Storage.

mod listing;

use anyhow::Context as _;
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use s3s::auth::SimpleAuth;
use s3s::service::{S3Service, S3ServiceBuilder};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The access key that the server accepts.
pub const ACCESS_KEY: &str = "farview";
/// The secret key that the server accepts.
pub const SECRET_KEY: &str = "farview-secret";

/// A fault of the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// Returns an error with this status and, optionally, a `Retry-After` header in seconds.
    Refuse(u16, Option<u64>),
    /// Removes this number of bytes from the end of the body and adjusts the `Content-Length` header.
    Short(usize),
    /// Flips the bit at this position of the body, modulo its length.
    Flip(u64),
    /// Returns the whole object although a range was requested.
    Whole,
    /// Returns a range shifted by this number of bytes. If the second field is true, the `Content-Range` header
    /// contains the requested range instead.
    OtherRange(u64, bool),
    /// Returns 404.
    NotFound,
    /// Returns an empty listing.
    EmptyListing,
    /// Delays the response.
    Delay(Duration),
    /// Answers correctly, with a clock that is ahead by this time.
    Ahead(Duration),
    /// Never answers.
    Hang,
    /// Performs the request, but never answers.
    Mute,
}

/// Selects the fault for a request by its method, and its path with query string.
pub type Faults = dyn Fn(&str, &str) -> Option<Fault> + Send + Sync;

struct Shared {
    service: S3Service,
    google: bool,
    faults: Mutex<Option<Arc<Faults>>>,
    requests: AtomicU64,
    methods: Mutex<BTreeMap<String, u64>>,
    has_atomic_create: AtomicBool,
    creating: tokio::sync::Mutex<()>,
}

/// A running server, which stops when this is dropped.
pub struct S3Server {
    address: SocketAddr,
    shared: Arc<Shared>,
    _stop: DropGuard,
}

impl S3Server {
    /// Starts a server on a free port. The folders in `root` are its buckets.
    ///
    /// # Errors
    /// Fails if the folder or the port is not available.
    pub async fn start(root: &Path) -> anyhow::Result<Self> {
        Self::start_as(root, false).await
    }

    /// Starts a server that simulates Google Cloud Storage without authentication.
    ///
    /// # Errors
    /// The same as for [`S3Server::start`].
    pub async fn start_google(root: &Path) -> anyhow::Result<Self> {
        Self::start_as(root, true).await
    }

    /// Returns a boxed future, so that the server is compiled once and not in each test.
    fn start_as(root: &Path, google: bool) -> BoxFuture<'_, anyhow::Result<Self>> {
        Box::pin(Self::bind(root, google))
    }

    async fn bind(root: &Path, google: bool) -> anyhow::Result<Self> {
        let files = s3s_fs::FileSystem::new(root).map_err(|error| anyhow::anyhow!("{}: {error:?}", root.display()))?;
        let mut builder = S3ServiceBuilder::new(files);
        if !google {
            builder.set_auth(SimpleAuth::from_single(ACCESS_KEY, SECRET_KEY));
            builder.set_route(listing::FolderListing(root.to_owned()));
        }
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.context("bind the S3 server")?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared {
            service: builder.build(),
            google,
            faults: Mutex::default(),
            requests: AtomicU64::new(0),
            methods: Mutex::default(),
            has_atomic_create: AtomicBool::new(false),
            creating: tokio::sync::Mutex::default(),
        });
        let stop = CancellationToken::new();
        tokio::spawn(serve(listener, Arc::clone(&shared), stop.clone()));
        Ok(Self { address, shared, _stop: stop.drop_guard() })
    }

    /// Returns the address of the server.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the objstore YAML for a bucket on this server.
    pub fn yaml(&self, bucket: &str) -> String {
        if self.shared.google {
            let account = format!(
                r#"{{"gcs_base_url": "http://{}", "disable_oauth": true, "client_email": "", "private_key": "", "private_key_id": ""}}"#,
                self.address
            );
            return format!("type: GCS\nconfig:\n  bucket: {bucket}\n  service_account: '{account}'\n");
        }
        format!(
            "type: S3\nconfig:\n  bucket: {bucket}\n  endpoint: {}\n  region: us-east-1\n  insecure: true\n  access_key: {ACCESS_KEY}\n  secret_key: {SECRET_KEY}\n",
            self.address
        )
    }

    /// Sets the function that selects the faults of subsequent requests.
    pub fn inject(&self, faults: impl Fn(&str, &str) -> Option<Fault> + Send + Sync + 'static) {
        *self.shared.faults.lock() = Some(Arc::new(faults));
    }

    /// Disables faults.
    pub fn heal(&self) {
        *self.shared.faults.lock() = None;
    }

    /// Creates each object at most once, as Amazon S3 does. By default, the server checks the condition and writes the object in two steps, so that
    /// two simultaneous requests can both succeed.
    pub fn create_atomically(&self) {
        self.shared.has_atomic_create.store(true, Ordering::Relaxed);
    }

    /// Returns the number of requests so far.
    pub fn requests(&self) -> u64 {
        self.shared.requests.load(Ordering::Relaxed)
    }

    /// Returns the number of requests so far by method.
    pub fn methods(&self) -> BTreeMap<String, u64> {
        self.shared.methods.lock().clone()
    }
}

async fn serve(listener: TcpListener, shared: Arc<Shared>, stop: CancellationToken) {
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let Ok((socket, _)) = accepted else { continue };
        let shared = Arc::clone(&shared);
        let stop = stop.clone();
        tokio::spawn(async move {
            let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
            let service = service_fn(move |request| answer(Arc::clone(&shared), request));
            tokio::select! {
                () = stop.cancelled() => {}
                // Connection errors are ignored: clients may disconnect at any time.
                _ = builder.serve_connection(TokioIo::new(socket), service) => {}
            }
        });
    }
}

async fn answer(shared: Arc<Shared>, mut request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    shared.requests.fetch_add(1, Ordering::Relaxed);
    let method = request.method().to_string();
    *shared.methods.lock().entry(method.clone()).or_default() += 1;
    let path = request.uri().to_string();
    let faults = shared.faults.lock().clone();
    let fault = faults.and_then(|faults| faults(&method, &path));
    match fault {
        Some(Fault::Refuse(status, after)) => return Ok(error_response(status, after)),
        Some(Fault::NotFound) => return Ok(error_response(404, None)),
        Some(Fault::EmptyListing) => return Ok(Response::new(Full::new(Bytes::from_static(EMPTY_LISTING)))),
        Some(Fault::Delay(time)) => tokio::time::sleep(time).await,
        Some(Fault::Hang) => std::future::pending().await,
        Some(Fault::Whole) => _ = request.headers_mut().remove("range"),
        _ => {}
    }
    let range =
        request.headers().get("range").and_then(|range| range.to_str().ok()?.strip_prefix("bytes=")?.split_once('-'));
    let range = range.and_then(|(start, end)| Some((start.parse::<u64>().ok()?, end.parse::<u64>().ok()?)));
    if let (Some(Fault::OtherRange(by, _)), Some((start, end))) = (&fault, range) {
        let other = format!("bytes={}-{}", start + by, end + by);
        request.headers_mut().insert("range", other.parse().expect("digits are a header"));
    }
    if shared.google {
        // s3s would reject Google's token as an invalid signature.
        request.headers_mut().remove("authorization");
    }
    let is_condition = request.headers().contains_key("if-none-match");
    let creating = match shared.has_atomic_create.load(Ordering::Relaxed) && is_condition {
        true => Some(shared.creating.lock().await),
        false => None,
    };
    let response = match shared.service.call(request.map(s3s::Body::from)).await {
        Ok(response) => response,
        Err(_) => return Ok(error_response(500, None)),
    };
    drop(creating);
    let (mut parts, body) = response.into_parts();
    if shared.google
        && let Some(tag) = parts.headers.get("etag").cloned()
    {
        // Clients detect changed objects by this header.
        parts.headers.insert("x-goog-generation", tag);
    }
    let mut bytes = match body.collect().await {
        Ok(body) => body.to_bytes(),
        Err(_) => return Ok(error_response(500, None)),
    };
    match fault {
        Some(Fault::Mute) => std::future::pending().await,
        Some(Fault::Ahead(by)) => {
            let date = (jiff::Timestamp::now() + by).strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
            parts.headers.insert("date", date.parse().expect("a date is a header"));
        }
        Some(Fault::Short(by)) => {
            bytes.truncate(bytes.len().saturating_sub(by));
            parts.headers.insert("content-length", bytes.len().into());
        }
        Some(Fault::OtherRange(by, true)) => {
            let said = parts.headers.get("content-range").and_then(|said| said.to_str().ok()).unwrap_or_default();
            let asked = range
                .map(|(start, end)| said.replace(&format!("{}-{}", start + by, end + by), &format!("{start}-{end}")));
            parts.headers.insert("content-range", asked.unwrap_or_default().parse().expect("digits are a header"));
        }
        Some(Fault::Flip(place)) if !bytes.is_empty() => {
            let mut changed = bytes.to_vec();
            let at = (place / 8) as usize % changed.len();
            changed[at] ^= 1 << (place % 8);
            bytes = changed.into();
        }
        _ => {}
    }
    Ok(Response::from_parts(parts, Full::new(bytes)))
}

/// The response of `ListObjectsV2` for an empty bucket (Amazon S3 API Reference).
const EMPTY_LISTING: &[u8] = br#"<?xml version="1.0" encoding="UTF-8"?>
<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Name>bucket</Name><Prefix></Prefix><KeyCount>0</KeyCount><MaxKeys>1000</MaxKeys><IsTruncated>false</IsTruncated></ListBucketResult>"#;

fn error_response(status: u16, after: Option<u64>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::new()));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    if let Some(after) = after {
        response.headers_mut().insert("retry-after", after.into());
    }
    response
}
