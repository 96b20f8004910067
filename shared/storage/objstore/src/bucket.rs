//! Reads and writes the objects of a bucket.

mod create;
mod examine;
mod list;
mod unfinished;
mod writer;

pub use examine::Rights;
pub use writer::ObjectWriter;

use crate::client::Clock;
use crate::uploads::Client;
use crate::{BucketError, BucketMetrics, Purpose};
use bytes::{Bytes, BytesMut};
use farview_host::hedge::{Hedge, HedgeConfig};
use farview_model::error::with_causes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path as Key;
use object_store::{GetOptions, GetRange, GetResultPayload, ObjectStore, ObjectStoreExt, PutPayload};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};
use tokio::io::AsyncReadExt;
use tokio::time::Instant;

/// Maximum number of attempts to read an object if the response has the wrong length.
const MAX_ATTEMPTS: usize = 3;
/// Response bodies below this size, in bytes, are copied (see [`joined`]).
const COPY_BELOW: usize = 256 << 10;
/// Number of parts of a file to upload at a time.
const PARTS_AT_ONCE: usize = 4;

const NO_BUCKET: &str = "<Code>NoSuchBucket</Code>";
const NO_CONTAINER: &str = "<Code>ContainerNotFound</Code>";
/// Status codes of denied listings in error messages. `object_store` has no error type for them.
const REFUSED: [&str; 2] = ["status code: 401 ", "status code: 403 "];

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// Its key without the configured prefix.
    pub key: String,
    /// Its size in bytes.
    pub size: u64,
    /// Time of its last change, in ms since the epoch.
    pub modified: i64,
    /// Its ETag, which changes with the content, if the bucket reports one.
    pub tag: Option<String>,
}

/// Maximum size of a range that is read from a folder before the size of its file is known, in bytes.
const MAX_DIRECT_READ: u64 = 8 << 20;
/// Number of times that a write to a folder is repeated.
const FOLDER_RETRIES: u32 = 5;

/// A bucket. Cloning it is cheap. Keys are relative to the configured prefix.
#[derive(Debug, Clone)]
pub struct Bucket {
    shared: Arc<Shared>,
    prefix: Arc<str>,
    purpose: Purpose,
    clock: Clock,
}

#[derive(Debug)]
struct Shared {
    name: String,
    store: Client,
    part_size: u64,
    hedge: Option<Hedge>,
    metrics: BucketMetrics,
    /// Whether a listing has shown a folder as an object.
    lists_folders: AtomicBool,
}

impl Bucket {
    pub(crate) fn new(
        name: String,
        prefix: String,
        store: Client,
        part_size: u64,
        hedging: Option<f64>,
        metrics: BucketMetrics,
    ) -> Self {
        let hedge = hedging.map(hedge_at);
        Self {
            shared: Arc::new(Shared { name, store, part_size, hedge, metrics, lists_folders: false.into() }),
            prefix: prefix.into(),
            purpose: Purpose::Sync,
            clock: Clock::default(),
        }
    }

    pub(crate) fn with_clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }

    /// Replaces the clock behind [`Bucket::now`], for simulations.
    #[must_use]
    pub fn with_time(self, now: impl Fn() -> i64 + Send + Sync + 'static) -> Self {
        self.with_clock(Clock::simulated(now))
    }

    /// Returns the time of the bucket's clock in ms since the epoch, or the local time until the bucket's clock is known.
    pub fn now(&self) -> i64 {
        self.clock.now()
    }

    /// Creates a bucket over any store, for tests that control the store.
    pub fn over(name: &str, store: Arc<dyn ObjectStore>, metrics: BucketMetrics) -> Self {
        Self::new(name.to_owned(), String::new(), store.into(), 64 << 20, None, metrics)
    }

    /// Returns the same bucket with operations that are counted for `purpose`.
    #[must_use]
    pub fn purpose(&self, purpose: Purpose) -> Self {
        Self { purpose, ..self.clone() }
    }

    /// Returns a folder of this bucket as a bucket.
    #[must_use]
    pub fn within(&self, folder: &str) -> Self {
        let prefix = if self.prefix.is_empty() { folder.to_owned() } else { format!("{}/{folder}", self.prefix) };
        Self { prefix: prefix.into(), ..self.clone() }
    }

    /// Returns the name of the bucket.
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    fn key(&self, key: &str) -> Result<Key, BucketError> {
        let full = match &*self.prefix {
            "" => key.to_owned(),
            prefix => format!("{prefix}/{key}"),
        };
        Key::parse(&full).map_err(|error| self.failed("parse key", key, error.to_string()))
    }

    fn failed(&self, operation: &'static str, key: &str, reason: String) -> BucketError {
        BucketError::Failed { bucket: self.shared.name.clone(), operation, key: key.to_owned(), reason }
    }

    fn error(&self, operation: &'static str, key: &str, error: object_store::Error) -> BucketError {
        let bucket = self.shared.name.clone();
        let key = key.to_owned();
        let reason = causes(&error);
        // Error codes of S3 and Google, and of Azure. A missing bucket must not be reported as a missing object.
        if [NO_BUCKET, NO_CONTAINER].iter().any(|code| reason.contains(code)) {
            let reason = "there is no such bucket: create it, or correct its name in the configuration".to_owned();
            return BucketError::Failed { bucket, operation, key, reason };
        }
        match error {
            object_store::Error::NotFound { .. } => BucketError::NotFound { bucket, key },
            object_store::Error::InvalidPath { .. } => BucketError::ForeignKey { bucket, folder: key, reason },
            object_store::Error::PermissionDenied { .. } | object_store::Error::Unauthenticated { .. } => {
                BucketError::Refused { bucket, operation, key, reason }
            }
            _ if REFUSED.iter().any(|status| reason.contains(status)) => {
                BucketError::Refused { bucket, operation, key, reason }
            }
            _ => BucketError::Failed { bucket, operation, key, reason },
        }
    }

    async fn counted<T>(
        &self,
        operation: &'static str,
        work: impl Future<Output = Result<T, BucketError>>,
    ) -> Result<T, BucketError> {
        let start = Instant::now();
        let result = work.await;
        let ok = result.as_ref().err().is_none_or(BucketError::is_not_found);
        self.shared.metrics.done(&self.shared.name, operation, self.purpose.name(), start.elapsed(), ok);
        result
    }

    /// Returns the size of an object in bytes.
    ///
    /// # Errors
    /// [`BucketError`] if the object does not exist or the request fails.
    pub async fn size(&self, key: &str) -> Result<u64, BucketError> {
        let location = self.key(key)?;
        self.counted("attributes", async {
            let meta = self.shared.store.head(&location).await.map_err(|error| self.error("head", key, error))?;
            Ok(meta.size)
        })
        .await
    }

    /// Reads an object of at most `limit` bytes.
    ///
    /// # Errors
    /// [`BucketError`] if the object does not exist, is larger, or cannot be read completely.
    pub async fn get(&self, key: &str, limit: u64) -> Result<Bytes, BucketError> {
        let location = self.key(key)?;
        self.counted("get", async {
            for attempt in 1.. {
                let result = self.shared.store.get(&location).await.map_err(|error| self.error("get", key, error))?;
                let size = result.meta.size;
                if size > limit {
                    let bucket = self.shared.name.clone();
                    let key = key.to_owned();
                    return Err(BucketError::TooLarge { bucket, key, size, limit });
                }
                match self.body("get", key, result, size).await {
                    Err(BucketError::Length { .. }) if attempt < MAX_ATTEMPTS => self.shared.metrics.refetched(),
                    done => return done,
                }
            }
            unreachable!("the last attempt returns")
        })
        .await
    }

    /// Reads a range of an object.
    ///
    /// # Errors
    /// [`BucketError`] if the object does not exist, ends before the range does, or cannot be read.
    pub async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let location = self.key(key)?;
        self.counted("get_range", async {
            for attempt in 1.. {
                match crate::repeat::if_long(|| self.hedged(key, &location, range.clone())).await {
                    Err(BucketError::Length { .. }) if attempt < MAX_ATTEMPTS => self.shared.metrics.refetched(),
                    done => return done,
                }
            }
            unreachable!("the last attempt returns")
        })
        .await
    }

    /// Reads a range, and sends a second request if the first one takes longer than usual.
    async fn hedged(&self, key: &str, location: &Key, range: Range<u64>) -> Result<Bytes, BucketError> {
        let is_repeated = AtomicBool::new(false);
        let read = || {
            if is_repeated.swap(true, std::sync::atomic::Ordering::Relaxed) {
                self.shared.metrics.hedged();
            }
            self.read(key, location, range.clone())
        };
        match &self.shared.hedge {
            Some(hedge) => hedge.run(read).await,
            None => read().await,
        }
    }

    async fn read(&self, key: &str, location: &Key, range: Range<u64>) -> Result<Bytes, BucketError> {
        let wanted = range.end - range.start;
        // `object_store` opens a file in a thread of its own, which costs more than a small read. It still describes any error.
        if let Some(path) = self.shared.store.folder.as_ref().map(|folder| folder.join(location.as_ref()))
            && wanted <= MAX_DIRECT_READ
            && let Ok(bytes) = read_file(|| std::fs::File::open(path), range.clone()).await
            && bytes.len() as u64 == wanted
        {
            self.shared.metrics.fetched(&self.shared.name, "get_range", self.purpose.name(), wanted);
            return Ok(bytes);
        }
        let options = GetOptions { range: Some(GetRange::Bounded(range)), ..GetOptions::default() };
        let result =
            self.shared.store.get_opts(location, options).await.map_err(|error| self.error("get", key, error))?;
        self.body("get_range", key, result, wanted).await
    }

    /// Reads a response body, which must have `wanted` bytes.
    async fn body(
        &self,
        operation: &'static str,
        key: &str,
        result: object_store::GetResult,
        wanted: u64,
    ) -> Result<Bytes, BucketError> {
        let bytes = match result.payload {
            GetResultPayload::File(file, _) => read_file(|| Ok(file), result.range)
                .await
                .map_err(|error| self.failed("get", key, error.to_string()))?,
            GetResultPayload::Stream(stream) => {
                joined(stream, wanted).await.map_err(|error| self.error("get", key, error))?
            }
        };
        self.shared.metrics.fetched(&self.shared.name, operation, self.purpose.name(), bytes.len() as u64);
        if bytes.len() as u64 == wanted {
            return Ok(bytes);
        }
        let bucket = self.shared.name.clone();
        let key = key.to_owned();
        Err(BucketError::Length { bucket, key, wanted, got: bytes.len() as u64 })
    }

    /// Writes a small object.
    ///
    /// # Errors
    /// [`BucketError`] if the object cannot be written. No partial object remains.
    pub async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        let location = self.key(key)?;
        self.counted("upload", async {
            let payload = PutPayload::from_bytes(bytes);
            // In a folder, another process removes the parent folders when it deletes their last file, also during a write.
            let mut retries = if self.shared.store.folder.is_some() { FOLDER_RETRIES } else { 0 };
            loop {
                match self.shared.store.put(&location, payload.clone()).await {
                    Err(_) if retries > 0 => retries -= 1,
                    result => return result.map(|_| ()).map_err(|error| self.error("put", key, error)),
                }
            }
        })
        .await
    }

    /// Uploads a file, in parts if it is large. Returns its size in bytes.
    ///
    /// # Errors
    /// [`BucketError`] if the file cannot be read or the object cannot be written. No partial object remains.
    pub async fn upload(&self, key: &str, file: &Path) -> Result<u64, BucketError> {
        let location = self.key(key)?;
        self.counted("upload", async {
            let unreadable =
                |error: std::io::Error| self.failed("read", &file.display().to_string(), error.to_string());
            let mut source = tokio::fs::File::open(file).await.map_err(unreadable)?;
            let size = source.metadata().await.map_err(unreadable)?.len();
            if size <= self.shared.part_size {
                let mut bytes = Vec::with_capacity(size as usize);
                source.read_to_end(&mut bytes).await.map_err(unreadable)?;
                let payload = PutPayload::from(bytes);
                self.shared.store.put(&location, payload).await.map_err(|error| self.error("put", key, error))?;
                return Ok(size);
            }
            self.upload_parts(key, &location, &mut source, size).await.map(|()| size)
        })
        .await
    }

    async fn upload_parts(
        &self,
        key: &str,
        location: &Key,
        source: &mut tokio::fs::File,
        size: u64,
    ) -> Result<(), BucketError> {
        let failed = |error| self.error("put", key, error);
        let (mut upload, _) = self.shared.store.start_upload(location).await.map_err(failed)?;
        let parts = async {
            let mut running = futures::stream::FuturesUnordered::new();
            let mut left = size;
            while left > 0 {
                if running.len() >= PARTS_AT_ONCE {
                    running.next().await.transpose().map_err(failed)?;
                }
                let len = left.min(self.shared.part_size);
                let mut part = vec![0; len as usize];
                source.read_exact(&mut part).await.map_err(|error| self.failed("read", key, error.to_string()))?;
                running.push(upload.put_part(part.into()));
                left -= len;
            }
            while running.next().await.transpose().map_err(failed)?.is_some() {}
            Ok(())
        }
        .await;
        match parts {
            Ok(()) => upload.complete().await.map(|_| ()).map_err(failed),
            Err(error) => {
                // Incomplete uploads are invisible but cost money. Report the first error, even if the abort fails as well.
                let _ = upload.abort().await;
                Err(error)
            }
        }
    }

    /// Deletes the parts of an upload that another process has started and not finished. A missing upload is not an error.
    ///
    /// # Errors
    /// [`BucketError`] if they cannot be deleted.
    pub async fn abort_upload(&self, key: &str, id: &str) -> Result<(), BucketError> {
        let Some(uploads) = &self.shared.store.uploads else { return Ok(()) };
        let location = self.key(key)?;
        self.counted("delete", async {
            match uploads.abort_multipart(&location, &id.to_owned()).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(self.error("abort the upload of", key, error)),
            }
        })
        .await
    }

    /// Records that a block is complete in the bucket, for the alerts about missing uploads.
    pub fn block_uploaded(&self) {
        self.uploaded_at(SystemTime::now());
    }

    /// Records when an earlier process last uploaded a block, for the alerts about missing uploads.
    pub fn uploaded_at(&self, at: SystemTime) {
        self.shared.metrics.uploaded(&self.shared.name, at);
    }

    /// Deletes an object. A missing object is not an error.
    ///
    /// # Errors
    /// [`BucketError`] if it cannot be deleted.
    pub async fn delete(&self, key: &str) -> Result<(), BucketError> {
        let location = self.key(key)?;
        self.counted("delete", async {
            match self.shared.store.delete(&location).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(self.error("delete", key, error)),
            }
        })
        .await
    }

    /// Returns the number of requests and of fetched bytes for a purpose since the process started.
    pub fn spent(&self, purpose: Purpose) -> (u64, u64) {
        self.shared.metrics.spent(purpose)
    }
}

/// Reads a range of a file at once. As a stream, it would arrive in pieces of 8 KiB, each through another thread. `GetResult::bytes`
/// would fill the memory with zeros first.
async fn read_file(
    open: impl FnOnce() -> io::Result<std::fs::File> + Send + 'static,
    range: Range<u64>,
) -> io::Result<Bytes> {
    // The allocator keeps freed memory for the thread that allocated it, and there are many more blocking threads than others.
    let len = range.end - range.start;
    let mut bytes = Vec::with_capacity(len as usize);
    let read = move || {
        let mut file = open()?;
        file.seek(SeekFrom::Start(range.start))?;
        file.take(len).read_to_end(&mut bytes)?;
        Ok(bytes.into())
    };
    tokio::task::spawn_blocking(read).await?
}

/// Joins the pieces of a body of about `wanted` bytes. Most bodies arrive in few pieces, and a single large piece is not copied.
async fn joined(
    mut pieces: BoxStream<'static, object_store::Result<Bytes>>,
    wanted: u64,
) -> object_store::Result<Bytes> {
    let mut whole: Option<BytesMut> = None;
    let mut first: Option<Bytes> = None;
    while let Some(piece) = pieces.try_next().await? {
        match (&mut whole, first.take()) {
            (Some(whole), _) => whole.extend_from_slice(&piece),
            (None, None) => first = Some(piece),
            (None, Some(before)) => {
                let mut joined = BytesMut::with_capacity((wanted as usize).max(before.len() + piece.len()));
                joined.extend_from_slice(&before);
                joined.extend_from_slice(&piece);
                whole = Some(joined);
            }
        }
    }
    Ok(match (whole, first) {
        (Some(whole), _) => whole.freeze(),
        // The piece is part of the connection's buffer. It would keep the whole buffer in memory, which may be much larger.
        (None, Some(small)) if small.len() < COPY_BELOW => Bytes::copy_from_slice(&small),
        (None, first) => first.unwrap_or_default(),
    })
}

/// Sends a second read for at most one in 20, if the first one takes longer than this quantile of the recent reads.
fn hedge_at(quantile: f64) -> Hedge {
    Hedge::new(HedgeConfig {
        // A new request would hardly be faster.
        after: Duration::from_millis(20),
        quantile: quantile.clamp(0.5, 0.999),
        budget: 0.05,
        burst: 10.0,
        suspects_freeze: false,
        min_calls: 32,
    })
}

/// Removes the signatures from URLs of Azure, because they grant access to anyone who has them.
fn without_signatures(text: &str) -> String {
    let mut parts = text.split("sig=");
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.find(|c: char| !(c.is_ascii_alphanumeric() || matches!(c, '%' | '+' | '/' | '=' | '-' | '_')));
        out.push_str("sig=<secret>");
        out.push_str(&part[rest.unwrap_or(part.len())..]);
    }
    out
}

/// Returns the messages of an error and of its causes, without secrets.
pub(crate) fn causes(error: &(dyn std::error::Error + 'static)) -> String {
    without_signatures(&with_causes(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_in_urls_are_removed() {
        let text = "for url (https://a.test/b?sv=1&sig=ab%2Fc%3D&se=2): refused";
        assert_eq!(without_signatures(text), "for url (https://a.test/b?sv=1&sig=<secret>&se=2): refused");
        assert_eq!(without_signatures("no such host"), "no such host");
    }
}
