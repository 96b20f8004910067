//! The operations on the bucket that the protocol needs. The simulation has another implementation.

use crate::error::{JournalError, Result};
use crate::segment::MAX_SEGMENT_BYTES;
use async_trait::async_trait;
use bytes::Bytes;
use farview_model::time::unix_millis;
use farview_objstore::{Bucket, Purpose};

pub(crate) const CATALOG: &str = "catalog";
/// The object in the folder of a journal in which receivers keep the times of backlogs that came too late for rules.
pub const LATE_BACKLOGS: &str = "late-backlogs.json";
/// The object in the folder of a journal in which members keep the endpoints and senders that were declared gone.
pub const DECLARED_GONE: &str = "declared-gone.json";

pub(crate) fn log_folder(log: u64) -> String {
    key("logs", log)
}

pub(crate) fn snapshot_folder(cut: u64) -> String {
    key("snapshots", cut)
}

pub(crate) fn key(folder: &str, number: u64) -> String {
    format!("{folder}/{number:010}")
}

/// The objects of a journal, and the clock of their bucket. Keys are relative to the folder of the journal.
#[async_trait]
pub trait Storage: Send + Sync {
    /// Returns the time in ms since the epoch.
    fn now(&self) -> i64;
    /// Returns by how much the clock of the bucket is ahead of the local one, in ms.
    fn ahead(&self) -> i64 {
        0
    }
    /// Fails if an object cannot be written, or may be created twice.
    async fn check(&self) -> Result<()> {
        Ok(())
    }
    /// Reads an object. Returns `None` if it does not exist.
    async fn get(&self, key: &str) -> Result<Option<Bytes>>;
    /// Creates an object unless it exists. Returns whether it has this content afterwards. After an error, it may still be created.
    async fn create(&self, key: &str, bytes: Bytes) -> Result<bool>;
    /// Returns the numbers of the objects in a folder in ascending order, each with the time of its creation in ms.
    async fn list(&self, folder: &str) -> Result<Vec<(u64, i64)>>;
    /// Deletes an object if it exists.
    async fn delete(&self, key: &str) -> Result<()>;
}

/// A journal in a real bucket.
#[derive(Debug)]
pub struct BucketStorage {
    bucket: Bucket,
    folder: String,
}

impl BucketStorage {
    /// Creates the storage of the journal `name`. It sends no request.
    pub fn new(bucket: &Bucket, name: &str) -> Self {
        Self { bucket: bucket.purpose(Purpose::Journal), folder: format!("farview/journal/{name}") }
    }

    /// Returns the folder of the journal as a bucket.
    pub fn folder(&self) -> Bucket {
        self.bucket.within(&self.folder)
    }

    /// Writes, reads and deletes an object, to find out whether the bucket works. `id` is unique to this process.
    ///
    /// # Errors
    /// [`JournalError`] if the object cannot be written or read.
    pub async fn probe(&self, id: &str) -> Result<()> {
        let key = self.key(&format!("probe-{id}"));
        self.bucket.put(&key, Bytes::from_static(b"\n")).await?;
        let read = self.get(&format!("probe-{id}")).await;
        // Samples can be stored without the right to delete.
        let _ = self.bucket.delete(&key).await;
        read.map(drop)
    }

    fn key(&self, key: &str) -> String {
        format!("{}/{key}", self.folder)
    }
}

#[async_trait]
impl Storage for BucketStorage {
    fn now(&self) -> i64 {
        self.bucket.now()
    }

    fn ahead(&self) -> i64 {
        self.now() - unix_millis(farview_host::now())
    }

    async fn check(&self) -> Result<()> {
        if !self.bucket.has_atomic_create(&self.key(&format!("probe-{:032x}", rand::random::<u128>()))).await? {
            return Err(JournalError::Unavailable(format!(
                "bucket {} does not support conditional writes, without which samples could be lost; keep the journal in \
                 another bucket or in a folder with --farview.journal-objstore.config",
                self.bucket.name()
            )));
        }
        Ok(())
    }

    async fn get(&self, key: &str) -> Result<Option<Bytes>> {
        match self.bucket.get(&self.key(key), MAX_SEGMENT_BYTES as u64).await {
            Err(error) if error.is_not_found() => Ok(None),
            result => Ok(Some(result?)),
        }
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<bool> {
        Ok(self.bucket.create(&self.key(key), bytes).await?)
    }

    async fn list(&self, folder: &str) -> Result<Vec<(u64, i64)>> {
        let objects = self.bucket.list(&self.key(folder)).await?;
        Ok(objects
            .iter()
            .filter_map(|object| Some((object.key.rsplit('/').next()?.parse().ok()?, object.modified)))
            .collect())
    }

    async fn delete(&self, key: &str) -> Result<()> {
        Ok(self.bucket.delete(&self.key(key)).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_objstore::BucketMetrics;
    use farview_testkit::line::Line;
    use std::sync::Arc;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_segment_may_take_minutes_to_read() {
        let folder = tempfile::tempdir().unwrap();
        let line = Line::to(folder.path(), Duration::from_millis(50), 100_000.0).unwrap();
        let bucket = Bucket::over("far", Arc::new(line), BucketMetrics::register(&mut Default::default()));
        let storage = BucketStorage::new(&bucket, "a");
        let segment = Bytes::from(vec![1; 8 << 20]);
        assert!(storage.create("1", segment.clone()).await.unwrap());
        assert!(storage.get("1").await.unwrap() == Some(segment));
    }
}
