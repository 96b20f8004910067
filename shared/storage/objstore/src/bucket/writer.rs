//! Streaming uploads.

use super::Bucket;
use crate::BucketError;
use crate::uploads::NO_PARTS;
use bytes::Bytes;
use object_store::path::Path as Key;
use object_store::{MultipartUpload, ObjectStoreExt, PutPayload};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Maximum number of parts of an object that are uploaded concurrently.
const PARTS_AT_ONCE: usize = 3;

/// Uploads an object while it is being written. The object exists after [`ObjectWriter::finish`] has succeeded. Dropping the writer aborts
/// the upload.
///
/// # Memory
/// Up to four parts: one that is being filled and three that are being uploaded. The whole object if the bucket takes no parts.
#[derive(Debug)]
pub struct ObjectWriter {
    bucket: Bucket,
    key: String,
    location: Key,
    part_size: usize,
    begun: Instant,
    /// The multipart upload, which starts when the first part is full.
    upload: Option<Box<dyn MultipartUpload>>,
    upload_id: Option<String>,
    running: JoinSet<object_store::Result<()>>,
    /// The current part and its size.
    pieces: Vec<Bytes>,
    collected: usize,
    len: u64,
}

impl Bucket {
    /// Starts an upload in parts of `part_size` bytes, or in smaller parts if the bucket is configured so. Smaller objects are uploaded in one request.
    /// S3 requires parts of at least 5 MiB.
    ///
    /// # Errors
    /// [`BucketError`] if the key is invalid. No request is sent yet.
    pub fn writer(&self, key: &str, part_size: u64) -> Result<ObjectWriter, BucketError> {
        let part_size = if self.shared.part_size == NO_PARTS { NO_PARTS } else { part_size.min(self.shared.part_size) };
        Ok(ObjectWriter {
            location: self.key(key)?,
            bucket: self.clone(),
            key: key.to_owned(),
            part_size: usize::try_from(part_size).unwrap_or(usize::MAX).max(1),
            begun: Instant::now(),
            upload: None,
            upload_id: None,
            running: JoinSet::new(),
            pieces: Vec::new(),
            collected: 0,
            len: 0,
        })
    }
}

impl ObjectWriter {
    /// Appends data. Waits while the maximum number of parts is being uploaded.
    ///
    /// # Errors
    /// [`BucketError`] if a part cannot be uploaded. The writer is not usable afterwards.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), BucketError> {
        self.len += bytes.len() as u64;
        while !bytes.is_empty() {
            let piece = bytes.split_to(bytes.len().min(self.part_size - self.collected));
            self.collected += piece.len();
            self.pieces.push(piece);
            if self.collected == self.part_size {
                self.send_part().await?;
            }
        }
        Ok(())
    }

    /// Returns the ID of the upload, with which [`Bucket::abort_upload`] can delete its parts if this process dies. `None` if there are no parts, or if
    /// the bucket deletes them itself.
    pub fn upload_id(&self) -> Option<&str> {
        self.upload_id.as_deref()
    }

    /// Completes the object and returns its size in bytes.
    ///
    /// # Errors
    /// [`BucketError`] if the upload fails. The object does not exist then.
    pub async fn finish(mut self) -> Result<u64, BucketError> {
        let result = self.complete().await;
        let shared = &self.bucket.shared;
        shared.metrics.done(&shared.name, "upload", self.bucket.purpose.name(), self.begun.elapsed(), result.is_ok());
        result.map(|()| self.len)
    }

    async fn complete(&mut self) -> Result<(), BucketError> {
        if self.upload.is_none() {
            let payload: PutPayload = std::mem::take(&mut self.pieces).into_iter().collect();
            let done = self.bucket.shared.store.put(&self.location, payload).await;
            return done.map(drop).map_err(|error| self.error(error));
        }
        if self.collected > 0 {
            self.send_part().await?;
        }
        while !self.running.is_empty() {
            self.part_done().await?;
        }
        if let Some(upload) = &mut self.upload {
            let done = upload.complete().await;
            done.map_err(|error| self.error(error))?;
        }
        self.upload = None;
        Ok(())
    }

    async fn send_part(&mut self) -> Result<(), BucketError> {
        if self.upload.is_none() {
            let started = self.bucket.shared.store.start_upload(&self.location).await;
            let (upload, id) = started.map_err(|error| self.error(error))?;
            (self.upload, self.upload_id) = (Some(upload), id);
        }
        while self.running.len() >= PARTS_AT_ONCE {
            self.part_done().await?;
        }
        let payload = std::mem::take(&mut self.pieces).into_iter().collect();
        self.collected = 0;
        if let Some(upload) = &mut self.upload {
            self.running.spawn(upload.put_part(payload));
        }
        Ok(())
    }

    /// Waits for the upload of a part.
    async fn part_done(&mut self) -> Result<(), BucketError> {
        match self.running.join_next().await {
            None | Some(Ok(Ok(()))) => Ok(()),
            Some(Ok(Err(error))) => Err(self.error(error)),
            Some(Err(error)) => Err(self.bucket.failed("put", &self.key, error.to_string())),
        }
    }

    fn error(&self, error: object_store::Error) -> BucketError {
        self.bucket.error("put", &self.key, error)
    }
}

impl Drop for ObjectWriter {
    fn drop(&mut self) {
        let Some(mut upload) = self.upload.take() else { return };
        let mut running = std::mem::take(&mut self.running);
        // The parts of an unfinished upload would remain in the bucket and cause costs.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                running.shutdown().await;
                if let Err(error) = upload.abort().await {
                    tracing::debug!(%error, "cannot abort an upload");
                }
            });
        }
    }
}
