//! Stores the data that were declared gone on behalf of the query services, which have no storage.
//!
//! Each member adds the entries that it gets to one object of its journal. Another member may overwrite that object at the same moment, so
//! entries count as stored only when they have been read back.

use farview_journal::DECLARED_GONE;
use farview_objstore::{Bucket, BucketError};
use farview_proto::thanos::info::FarviewAbandoned;
use farview_storeapi::Abandoned;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Maximum size of the object, in bytes.
const MAX_BYTES: u64 = 64 << 20;
/// Time between two attempts to read and write the object.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The [`Abandoned`] entries of a member. Without a journal, they stay in memory.
#[derive(Clone, Default)]
pub struct AbandonedList {
    entries: Arc<Mutex<Vec<Abandoned>>>,
    changed: Arc<Notify>,
}

impl AbandonedList {
    /// Adds the entries of a query service at a time in Unix ms, and returns all entries.
    pub fn exchange(&self, new: Vec<FarviewAbandoned>, now: i64) -> Vec<Abandoned> {
        let mut entries = self.entries.lock();
        let before = entries.clone();
        Abandoned::merge(&mut entries, new.into_iter().map(Abandoned::from_proto), now);
        if *entries != before {
            self.changed.notify_one();
        }
        entries.clone()
    }

    /// Reads the entries from the folder of the journal, and stores each change. Does not return.
    pub(crate) async fn keep_stored(&self, folder: &Bucket) {
        loop {
            // The journal reports that its bucket fails.
            let is_stored = self.sync(folder).await.inspect_err(|error| {
                tracing::debug!(%error, "cannot read or write {DECLARED_GONE}, retrying");
            });
            match is_stored {
                Ok(true) => self.changed.notified().await,
                _ => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Merges the entries with the stored ones. Returns whether the object already had all of them.
    async fn sync(&self, folder: &Bucket) -> Result<bool, BucketError> {
        let mut stored = match folder.get(DECLARED_GONE, MAX_BYTES).await {
            Err(error) if error.is_not_found() => Vec::new(),
            content => serde_json::from_slice(&content?).unwrap_or_else(|error| {
                tracing::error!(%error, "{DECLARED_GONE} of the journal is damaged, so its entries are lost");
                Vec::new()
            }),
        };
        let now = folder.now();
        Abandoned::merge(&mut stored, [], now);
        Abandoned::merge(&mut self.entries.lock(), stored.clone(), now);
        let entries = self.entries.lock().clone();
        if entries != stored {
            folder.put(DECLARED_GONE, serde_json::to_vec(&entries).unwrap_or_default().into()).await?;
        }
        Ok(entries == stored)
    }
}
