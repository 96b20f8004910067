//! Buckets without atomic conditional writes, on which only one compactor can work at a time.

use crate::claim;
use crate::schedule::Compactor;
use crate::storage::{BucketStorage, Storage};
use crate::worker::BlockWorker;
use anyhow::bail;
use farview_block::change::Objects as _;
use farview_model::error::with_causes;
use serde_json::json;
use std::time::Duration;

/// Maximum time for other compactors to write the lock of a bucket.
const SETTLING: Duration = Duration::from_secs(5);

/// Maximum time between two attempts to start working on a bucket.
const RETRY: Duration = Duration::from_secs(60);

/// Runs `work`. If the bucket has no atomic conditional writes, `work` runs only while no other compactor works on the bucket. With `waits`, errors
/// lead to another attempt, because other services may run in the same process.
pub(crate) async fn exclusively<F: Future<Output = anyhow::Result<()>>>(
    compactor: &Compactor<BucketStorage, BlockWorker>,
    waits: bool,
    work: impl Fn() -> F,
) -> anyhow::Result<()> {
    let mut pause = Duration::from_secs(1);
    loop {
        pause = farview_model::backoff(pause, 1, RETRY);
        let error = match attempt(compactor, work()).await {
            Err(error) if waits => with_causes(error.as_ref()),
            result => return result,
        };
        if !compactor.stop.is_cancelled() {
            let text = "the compactor waits until it can write and delete objects in the bucket";
            tracing::warn!(error, "{text}");
            compactor.metrics.retries.inc();
            compactor
                .status
                .note(|notes| (notes.paused, notes.refused) = (Some(format!("{text}: {error}")), Some(error)));
        }
        if compactor.stop.run_until_cancelled(compactor.storage.sleep(pause)).await.is_none() {
            return Ok(());
        }
    }
}

async fn attempt(
    compactor: &Compactor<BucketStorage, BlockWorker>,
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let Some(is_atomic) = compactor.stop.run_until_cancelled(compactor.storage.probe()).await else { return Ok(()) };
    let is_atomic = is_atomic?;
    compactor.status.note(|notes| (notes.has_conditional_writes, notes.refused) = (Some(is_atomic), None));
    if is_atomic {
        return work.await;
    }
    let lock = Lock { compactor };
    lock.acquire().await?;
    tokio::select! {
        result = work => result,
        lost = lock.keep() => lost,
    }
}

/// The object that names the compactor that may work on the bucket.
struct Lock<'a> {
    compactor: &'a Compactor<BucketStorage, BlockWorker>,
}

impl Lock<'_> {
    fn key() -> String {
        format!("{}/owner", claim::FOLDER)
    }

    fn content(&self) -> bytes::Bytes {
        json!({"version": 1, "owner": self.compactor.owner, "process": std::process::id()}).to_string().into()
    }

    /// Waits until no other compactor works.
    async fn acquire(&self) -> anyhow::Result<()> {
        let storage = &self.compactor.storage;
        let patience = self.compactor.pace.patience;
        loop {
            let listed = storage.list(claim::FOLDER).await?;
            let lock = listed.into_iter().find(|object| object.key == Self::key());
            if lock.is_some_and(|lock| storage.now() - lock.modified < patience.as_millis() as i64) {
                let owner = storage.get(&Self::key()).await.unwrap_or_default();
                let owner = String::from_utf8_lossy(&owner).into_owned();
                tracing::warn!(
                    owner,
                    "this bucket has no atomic conditional writes, so only one compactor can work; waiting for it to stop"
                );
                self.pause(patience / 10).await?;
                continue;
            }
            storage.put(&Self::key(), self.content()).await?;
            // If several compactors start at the same time, the last one to write the lock gets it. The pause is short enough that the lock does not
            // expire.
            self.pause(SETTLING.min(patience / 3)).await?;
            if storage.get(&Self::key()).await? == self.content() {
                tracing::warn!("this bucket has no atomic conditional writes, so only this compactor can work");
                return Ok(());
            }
        }
    }

    /// Renews the lock. Returns when another compactor has taken it.
    async fn keep(&self) -> anyhow::Result<()> {
        let storage = &self.compactor.storage;
        loop {
            tokio::time::sleep(self.compactor.pace.patience / 10).await;
            match storage.get(&Self::key()).await {
                Ok(found) if found != self.content() => bail!("another compactor works on this bucket"),
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, "cannot check the lock of the bucket"),
            }
            if let Err(error) = storage.put(&Self::key(), self.content()).await {
                tracing::warn!(%error, "cannot renew the lock of the bucket");
            }
        }
    }

    async fn pause(&self, duration: Duration) -> anyhow::Result<()> {
        tokio::select! {
            () = self.compactor.stop.cancelled() => bail!("shutting down"),
            () = tokio::time::sleep(duration) => Ok(()),
        }
    }
}
