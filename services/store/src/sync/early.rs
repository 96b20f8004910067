//! Lists the bucket before the end of the interval, because a query service knows of blocks that no endpoint serves.

use crate::successors::Successors;
use farview_block::flushed::{self, Flushed, JournalState};
use farview_model::{Labels, Slots, TimeRange};
use farview_objstore::Bucket;
use farview_storeapi::{EndpointInfo, ShardsInfo, StoreInfo};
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
    state: Arc<State>,
}

/// The state that all handles share.
pub(super) struct State {
    /// The latest time for which a sync was started, in Unix ms. It is negative before the first Info request.
    requested: AtomicI64,
    /// The last result of [`flushed::read`].
    flushed: Mutex<Flushed>,
}

impl Default for State {
    fn default() -> Self {
        Self { requested: AtomicI64::new(-1), flushed: Mutex::default() }
    }
}

impl EarlySync {
    pub(super) fn new(bucket: Bucket, delay: i64, successors: Successors, state: Arc<State>) -> Self {
        Self { bucket, delay, successors, state }
    }

    /// Starts a sync if that can find the blocks that were uploaded before a time in Unix ms, and are newer than `listed_until`.
    /// Each time causes at most one sync.
    pub(crate) async fn request(&self, time: i64, listed_until: i64) {
        if time <= self.bucket.now() - self.delay && self.state.requested.fetch_max(time, Ordering::Relaxed) < time {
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

    /// Reads the states of the journals again, if a query service has ever asked for a listing. It does that only if it knows of Thanos.
    pub(super) async fn refresh(self) {
        if self.state.requested.load(Ordering::Relaxed) > 0 {
            self.read_flushed().await;
        }
    }

    async fn read_flushed(self) {
        match flushed::read(&self.bucket).await {
            Ok(all) => *self.state.flushed.lock() = all,
            Err(error) => tracing::warn!(%error, "cannot list the receivers and rulers that have stopped"),
        }
    }

    /// Returns the members whose last blocks were uploaded before a time in Unix ms.
    pub(crate) fn flushed_before(&self, time: i64) -> Vec<String> {
        self.state
            .flushed
            .lock()
            .ids
            .iter()
            .filter(|(_, uploaded)| *uploaded <= time)
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// Describes the journals with samples that a listing at a time in Unix ms has not found in blocks.
    pub(crate) fn unflushed_at(&self, time: i64) -> Vec<EndpointInfo> {
        let describe = |(state, written): &(JournalState, i64)| {
            let [mint, maxt] = state.times.filter(|_| !state.is_flushed || *written > time)?;
            let range = TimeRange::new(mint, maxt);
            Some(EndpointInfo {
                component: state.component.clone(),
                listed_until: state.running_at,
                label_sets: vec![Labels::from_pairs(&state.labels)],
                metric_names: state.metric_names.iter().cloned().collect(),
                store: Some(StoreInfo {
                    range,
                    supports_sharding: true,
                    supports_without_replica_labels: true,
                    tsdbs: Vec::new(),
                }),
                shards: Some(ShardsInfo {
                    group: state.group.clone(),
                    slots: Slots::ALL,
                    identities: vec![0; Slots::ALL.len() as usize],
                    ..ShardsInfo::default()
                }),
                ..EndpointInfo::default()
            })
        };
        self.state.flushed.lock().journals.iter().filter_map(describe).collect()
    }
}
