//! The operations on the bucket that the protocol needs. The simulation has another implementation.

use anyhow::Context;
use bytes::Bytes;
use farview_block::change::{MAX_SMALL_OBJECT, Objects};
use farview_block::{BlockError, BlockId, Fetched, MetaFetcher};
use farview_objstore::{Bucket, BucketError, Object};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;

/// Folder of the objects through which compactors coordinate.
pub(crate) const FOLDER: &str = "farview/compact";

/// Number of failed tests after which the bucket counts as one without conditional writes.
const PROBES: usize = 3;

/// Operations on the bucket, its clock, and new block IDs.
pub(crate) trait Storage: Objects + 'static {
    /// Returns the time by the clock of the bucket, ms since the epoch.
    fn now(&self) -> i64;
    /// Returns a new ID, with the time of the bucket.
    fn new_id(&self) -> BlockId;
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send;
    /// Lists all blocks and reads the `meta.json` of the new ones.
    fn blocks(&self) -> impl Future<Output = Result<Fetched, BlockError>> + Send;
    /// Like [`Storage::blocks`], but the marks in a large bucket at rest may be outdated. No deletion may be based on the result.
    fn blocks_at_rest(&self) -> impl Future<Output = Result<Fetched, BlockError>> + Send {
        self.blocks()
    }
    /// Creates an object unless it exists. Returns whether it has this content afterwards.
    fn create(&self, key: &str, bytes: Bytes) -> impl Future<Output = Result<bool, BucketError>> + Send;
    fn put(&self, key: &str, bytes: Bytes) -> impl Future<Output = Result<(), BucketError>> + Send;
    /// Deletes the parts of an unfinished upload.
    fn abort_upload(&self, key: &str, id: &str) -> impl Future<Output = Result<(), BucketError>> + Send;
    /// Records in the metrics of the bucket that a result has become valid.
    fn block_uploaded(&self) {}
    /// See [`Bucket::delete_unfinished`].
    fn delete_unfinished(
        &self,
        _before: impl Fn(&str) -> Option<i64> + Send + 'static,
    ) -> impl Future<Output = Result<usize, BucketError>> + Send {
        async { Ok(0) }
    }
}

/// A real bucket.
#[derive(Debug)]
pub(crate) struct BucketStorage {
    bucket: Bucket,
    fetcher: Mutex<MetaFetcher>,
    /// Whether the bucket is known to create an object at most once.
    is_atomic: AtomicBool,
}

impl BucketStorage {
    pub(crate) fn new(bucket: Bucket, fetcher: MetaFetcher) -> Self {
        Self { bucket, fetcher: Mutex::new(fetcher), is_atomic: AtomicBool::new(false) }
    }

    /// Tests the conditional writes of the bucket, and uses them from then on if they are atomic.
    pub(crate) async fn probe(&self) -> anyhow::Result<bool> {
        let is_atomic = has_atomic_create(&self.bucket).await.context("test the conditional writes of the bucket")?;
        self.set_atomic(is_atomic);
        Ok(is_atomic)
    }

    pub(crate) fn is_atomic(&self) -> bool {
        self.is_atomic.load(Ordering::Relaxed)
    }

    pub(crate) fn set_atomic(&self, is_atomic: bool) {
        self.is_atomic.store(is_atomic, Ordering::Relaxed);
    }
}

impl Objects for BucketStorage {
    async fn list(&self, folder: &str) -> Result<Vec<Object>, BucketError> {
        self.bucket.list(folder).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, BucketError> {
        self.bucket.get(key, MAX_SMALL_OBJECT).await
    }

    async fn delete(&self, key: &str) -> Result<(), BucketError> {
        self.bucket.delete(key).await
    }

    async fn delete_empty_folder(&self, folder: &str) -> Result<(), BucketError> {
        self.bucket.delete_empty_folder(folder).await
    }
}

impl Storage for BucketStorage {
    fn now(&self) -> i64 {
        self.bucket.now()
    }

    fn new_id(&self) -> BlockId {
        BlockId::generate_at(self.bucket.now())
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    async fn blocks(&self) -> Result<Fetched, BlockError> {
        let mut fetcher = self.fetcher.lock().await;
        let fetched = fetcher.fetch().await?;
        fetcher.clean_cache(&fetched);
        Ok(fetched)
    }

    async fn blocks_at_rest(&self) -> Result<Fetched, BlockError> {
        let mut fetcher = self.fetcher.lock().await;
        let fetched = fetcher.refresh().await?;
        fetcher.clean_cache(&fetched);
        Ok(fetched)
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<bool, BucketError> {
        if self.is_atomic() {
            return self.bucket.create(key, bytes).await;
        }
        // Only one compactor works on such a bucket.
        match self.bucket.get(key, MAX_SMALL_OBJECT).await {
            Ok(found) => Ok(found == bytes),
            Err(error) if error.is_not_found() => self.bucket.put(key, bytes).await.map(|()| true),
            Err(error) => Err(error),
        }
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        self.bucket.put(key, bytes).await
    }

    fn block_uploaded(&self) {
        self.bucket.block_uploaded();
    }

    async fn delete_unfinished(
        &self,
        before: impl Fn(&str) -> Option<i64> + Send + 'static,
    ) -> Result<usize, BucketError> {
        self.bucket.delete_unfinished(before).await
    }

    async fn abort_upload(&self, key: &str, id: &str) -> Result<(), BucketError> {
        self.bucket.abort_upload(key, id).await
    }
}

/// Returns whether the bucket creates an object at most once when several clients try at the same time. Fails if objects cannot be written or deleted:
/// a compactor that cannot delete would only add copies of the data.
async fn has_atomic_create(bucket: &Bucket) -> Result<bool, BucketError> {
    // This key is always the same, so that failed deletions leave only one object.
    let plain = format!("{FOLDER}/probe");
    let write_plainly = || async {
        bucket.put(&plain, Bytes::from_static(b"probe\n")).await?;
        bucket.delete(&plain).await
    };
    write_plainly().await?;
    for _ in 0..PROBES {
        match bucket.has_atomic_create(&format!("{plain}-{}", BlockId::generate_at(bucket.now()))).await {
            Ok(is_atomic) => return Ok(is_atomic),
            Err(error) => tracing::warn!(%error, "a conditional write has failed"),
        }
        // Servers refuse conditions with many different errors. If plain writes succeed in between, the condition is the cause.
        write_plainly().await?;
    }
    Ok(false)
}
