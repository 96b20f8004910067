//! Stores the data that were declared gone on behalf of the query services, which have no storage.
//!
//! Each member adds the entries that it gets to one object of its journal.

use farview_journal::DECLARED_GONE;
use farview_model::{Labels, TimeRange};
use farview_objstore::{Bucket, BucketError};
use farview_proto::thanos::info::FarviewAbandoned;
use farview_storeapi::{Abandoned, AbandonedKind, SenderInfo};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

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
        self.add(new.into_iter().map(Abandoned::from_proto), now);
        self.entries.lock().clone()
    }

    /// Returns the time at which a sender was last declared gone, in Unix ms.
    pub(crate) fn declared_at(&self, name: &str) -> Option<i64> {
        self.entries.lock().iter().filter(|one| one.address == name).map(|one| one.declaration).max()
    }

    /// Returns the entries of [`SenderInfo::EARLY_RESULTS`].
    pub(crate) fn early_results(&self) -> Vec<SenderInfo> {
        let entries = self.entries.lock();
        let early = entries.iter().filter(|one| one.kind() == AbandonedKind::EarlyResults);
        let times = |one: &Abandoned| TimeRange::new(one.since, one.declaration);
        early.map(|one| SenderInfo::of_early_results(Labels::from_pairs(&one.labels), times(one))).collect()
    }

    /// Adds entries at a time in Unix ms.
    pub fn add(&self, new: impl IntoIterator<Item = Abandoned>, now: i64) {
        let mut entries = self.entries.lock();
        let before = entries.clone();
        Abandoned::merge(&mut entries, new, now);
        if *entries != before {
            self.changed.notify_one();
        }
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
        let merge = |mut stored: Vec<Abandoned>| {
            let now = folder.now();
            let mut entries = self.entries.lock();
            Abandoned::merge(&mut stored, [], now);
            Abandoned::merge(&mut entries, stored.clone(), now);
            (*entries != stored).then(|| entries.clone())
        };
        farview_journal::merge_object(folder, DECLARED_GONE, merge).await
    }
}
