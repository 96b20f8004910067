//! Conditional creation of objects.

use super::Bucket;
use crate::BucketError;
use bytes::Bytes;
use farview_model::backoff;
use futures::future::join_all;
use object_store::{PutMode, PutOptions};
use std::time::Duration;

/// Maximum number of requests. S3 rejects a request that conflicts with a concurrent one for the same key, even if the object does not exist yet.
const ATTEMPTS: u32 = 6;
/// Delay after the first conflict. It doubles with each further conflict.
const FIRST_WAIT: Duration = Duration::from_millis(50);
/// Number of simultaneous requests to create the same object, exactly one of which must succeed.
const PROBES: usize = 32;

impl Bucket {
    /// Creates an object if it does not exist. Returns whether the object has the content `bytes` afterwards. If several callers create the
    /// same object with different contents, exactly one of them gets `true`.
    ///
    /// If the response was lost, the content of the object determines the result.
    ///
    /// # Errors
    /// [`BucketError`] if the outcome is unknown or the bucket does not support conditional writes. The object may still be created later.
    pub async fn create(&self, key: &str, bytes: Bytes) -> Result<bool, BucketError> {
        for attempt in 1.. {
            let Err(error) = self.create_once(key, bytes.clone()).await? else { return Ok(true) };
            let exists = matches!(error, object_store::Error::AlreadyExists { .. });
            match self.get(key, bytes.len() as u64).await {
                Ok(found) => return Ok(found == bytes),
                Err(BucketError::TooLarge { .. }) => return Ok(false),
                Err(BucketError::NotFound { .. }) if exists && attempt < ATTEMPTS => {
                    tokio::time::sleep(backoff(FIRST_WAIT, attempt - 1, Duration::MAX)).await;
                }
                Err(BucketError::NotFound { .. }) => return Err(self.error("create", key, error)),
                Err(unreadable) => return Err(unreadable),
            }
        }
        unreachable!("the last attempt returns")
    }

    /// Returns whether the bucket creates an object at most once when several clients try at the same time. Some servers check and write in
    /// two steps, or ignore the condition. The test creates and deletes `key`, which must be new.
    ///
    /// # Errors
    /// [`BucketError`] if the result is unknown.
    pub async fn has_atomic_create(&self, key: &str) -> Result<bool, BucketError> {
        let create = |number: usize| self.create(key, Bytes::from(format!("{number:04}\n")));
        let mut results = join_all((0..PROBES).map(create)).await;
        results.push(create(PROBES).await);
        self.delete(key).await?;
        let winners = results.iter().filter(|result| matches!(result, Ok(true))).count();
        let is_unsupported = |error: &BucketError| error.to_string().to_lowercase().contains("implement");
        match results.into_iter().find_map(Result::err) {
            // If no request succeeded, the result is unknown, unless the error says that the server does not implement conditions.
            Some(error) if winners == 0 && !is_unsupported(&error) => Err(error),
            _ => Ok(winners == 1),
        }
    }

    /// Sends one request. After the inner error, the object may or may not exist.
    async fn create_once(&self, key: &str, bytes: Bytes) -> Result<Result<(), object_store::Error>, BucketError> {
        let location = self.key(key)?;
        self.counted("upload", async {
            let options = PutOptions::from(PutMode::Create);
            match self.shared.store.put_opts(&location, bytes.into(), options).await {
                Ok(_) => Ok(Ok(())),
                Err(
                    error @ (object_store::Error::NotImplemented { .. }
                    | object_store::Error::PermissionDenied { .. }
                    | object_store::Error::Unauthenticated { .. }
                    | object_store::Error::InvalidPath { .. }),
                ) => Err(self.error("create", key, error)),
                Err(error) => Ok(Err(error)),
            }
        })
        .await
    }
}
