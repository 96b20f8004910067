//! Counts the bytes that a request reads from the bucket and the caches, across all of its tasks.

use crate::error::ReadError;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

tokio::task_local! {
    static CURRENT: Arc<Downloads>;
}

/// The byte counter of one request.
#[derive(Debug)]
pub(crate) struct Downloads {
    read: AtomicU64,
    /// The part of them that are series of indexes.
    series: AtomicU64,
    /// Maximum number of bytes; 0 for no limit.
    limit: u64,
}

impl Downloads {
    pub(crate) fn new(limit: u64) -> Arc<Self> {
        Arc::new(Self { read: AtomicU64::new(0), series: AtomicU64::new(0), limit })
    }

    /// Runs `work` and counts its reads for this request.
    pub(crate) async fn of<T>(self: Arc<Self>, work: impl Future<Output = T>) -> T {
        CURRENT.scope(self, work).await
    }
}

/// Wraps work that is to be spawned as a task, so that its reads still count for the current request.
pub(crate) fn follow<T>(work: impl Future<Output = T>) -> impl Future<Output = T> {
    let current = CURRENT.try_with(Arc::clone);
    async move {
        match current {
            Ok(current) => current.of(work).await,
            Err(_) => work.await,
        }
    }
}

/// Counts bytes before they are read. Fails if the limit would be exceeded.
pub(crate) fn count(bytes: u64) -> Result<(), ReadError> {
    let counted = CURRENT.try_with(|current| {
        let before = current.read.fetch_add(bytes, Ordering::Relaxed);
        let limit = current.limit;
        if limit == 0 || before + bytes <= limit {
            return Ok(());
        }
        Err(ReadError::Limit(format!(
            "--store.grpc.downloaded-bytes-limit of {limit} bytes reached: {before} bytes were read and {bytes} more are needed"
        )))
    });
    counted.unwrap_or(Ok(()))
}

/// Counts bytes of series, and returns how many the request has read before.
pub(crate) fn count_series(bytes: u64) -> u64 {
    CURRENT.try_with(|current| current.series.fetch_add(bytes, Ordering::Relaxed)).unwrap_or(0)
}
