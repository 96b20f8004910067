//! Lists the bucket before the end of the interval, because a query service knows of blocks that no endpoint serves.

use crate::successors::Successors;
use farview_block::flushed;
use farview_objstore::Bucket;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

/// Maximum time for which an Info request waits for the listing. The next one gets the result of a slower listing.
const MAX_WAIT: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(crate) struct EarlySync {
    bucket: Bucket,
    /// The time after which new blocks are served, in ms.
    delay: i64,
    successors: Successors,
    /// The latest time for which a sync was started, in Unix ms.
    requested: Arc<AtomicI64>,
    /// The last result of [`flushed::read`].
    flushed: Arc<Mutex<Vec<(String, i64)>>>,
}

impl EarlySync {
    pub(super) fn new(bucket: Bucket, delay: i64, successors: Successors) -> Self {
        Self { bucket, delay, successors, requested: Arc::default(), flushed: Arc::default() }
    }

    /// Starts a sync if that can find the blocks that were uploaded before a time in Unix ms, and are newer than `listed_until`.
    /// Each time causes at most one sync.
    pub(crate) async fn request(&self, time: i64, listed_until: i64) {
        if time <= self.bucket.now() - self.delay && self.requested.fetch_max(time, Ordering::Relaxed) < time {
            let mut syncs = self.successors.syncs.subscribe();
            if listed_until < time {
                self.successors.asked.notify_one();
            } else {
                syncs.mark_changed();
            }
            let reading = tokio::spawn(self.clone().read_flushed());
            let _ = tokio::time::timeout(MAX_WAIT, async { tokio::join!(reading, syncs.changed()) }).await;
        }
    }

    async fn read_flushed(self) {
        match flushed::read(&self.bucket).await {
            Ok(all) => *self.flushed.lock() = all,
            Err(error) => tracing::warn!(%error, "cannot list the receivers and rulers that have stopped"),
        }
    }

    /// Returns the members whose last blocks were uploaded before a time in Unix ms.
    pub(crate) fn flushed_before(&self, time: i64) -> Vec<String> {
        self.flushed.lock().iter().filter(|(_, uploaded)| *uploaded <= time).map(|(id, _)| id.clone()).collect()
    }
}
