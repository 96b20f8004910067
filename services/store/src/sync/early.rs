//! Lists the bucket before the end of the interval, because a query service knows of blocks that no endpoint serves.

use crate::successors::Successors;
use farview_block::flushed::{self, Flushed, JournalState};
use farview_model::{Labels, Slots, TimeRange};
use farview_objstore::{Bucket, BucketError};
use farview_storeapi::{EndpointInfo, ShardsInfo, StoreInfo};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

/// Maximum time for which an Info request waits for the listing. The next one gets the result of a slower listing.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// Intervals at which the states of the journals are read, in ms.
const READ_INTERVAL: i64 = 15 * 60_000;
const READ_INTERVAL_BESIDE_THANOS: i64 = 10_000;

#[derive(Clone)]
pub(crate) struct EarlySync {
    bucket: Bucket,
    /// The time after which new blocks are served, in ms.
    delay: i64,
    successors: Successors,
    state: Arc<State>,
}

/// The state that all handles share.
#[derive(Default)]
pub(super) struct State {
    /// The latest time for which a sync was started, in Unix ms.
    requested: AtomicI64,
    /// The start of the last attempt to read the states of the journals, in Unix ms.
    tried: AtomicI64,
    /// The last result of [`flushed::read`].
    flushed: Mutex<Flushed>,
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
            let reading = tokio::spawn(self.clone().try_read_flushed());
            let _ = tokio::time::timeout(MAX_WAIT, async { tokio::join!(reading, syncs.changed()) }).await;
        } else {
            self.refresh(time > 0);
        }
    }

    /// Starts a read of the states of the journals if the last one is old. A query service asks for listings only if it knows of Thanos.
    fn refresh(&self, has_thanos: bool) {
        let now = self.bucket.now();
        let interval = if has_thanos { READ_INTERVAL_BESIDE_THANOS } else { READ_INTERVAL };
        let claim = |tried: i64| (tried > 0 && (now - tried).abs() >= interval).then_some(now);
        if self.state.tried.try_update(Ordering::Relaxed, Ordering::Relaxed, claim).is_ok() {
            tokio::spawn(self.clone().try_read_flushed());
        }
    }

    /// Reads the states of the journals. The first sync needs them, because a store that announces none says that there are none.
    pub(super) async fn read_flushed(&self) -> Result<(), BucketError> {
        self.state.tried.store(self.bucket.now(), Ordering::Relaxed);
        let all = flushed::read(&self.bucket).await?;
        let mut known = self.state.flushed.lock();
        // A slow read may end after a later one.
        if !(all.read_at + 1..=self.bucket.now()).contains(&known.read_at) {
            *known = all;
        }
        Ok(())
    }

    async fn try_read_flushed(self) {
        if let Err(error) = self.read_flushed().await {
            tracing::warn!(%error, "cannot list the receivers and rulers that have stopped");
        }
    }

    /// Returns the members whose last blocks were uploaded before a time in Unix ms.
    pub(crate) fn flushed_before(&self, time: i64) -> Vec<String> {
        let flushed = self.state.flushed.lock();
        flushed.ids.iter().filter(|(_, uploaded)| *uploaded <= time).map(|(id, _)| id.clone()).collect()
    }

    /// Describes the journals with samples that a listing at a time in Unix ms has not found in blocks.
    pub(crate) fn unflushed_at(&self, time: i64) -> Vec<EndpointInfo> {
        let flushed = self.state.flushed.lock();
        let describe = |(state, written): &(JournalState, i64)| {
            let [mint, maxt] = state.times.filter(|_| !state.is_flushed || *written > time)?;
            // A member may have renewed the state since the read.
            let may_grow = !state.is_flushed && maxt > flushed.read_at;
            let range = TimeRange::new(mint, if may_grow { i64::MAX } else { maxt });
            Some(EndpointInfo {
                component: state.component.clone(),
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
                    is_leaving: self.bucket.now() - state.running_at > EndpointInfo::JOURNAL_RUNS_FOR,
                    slots: Slots::ALL,
                    identities: vec![0; Slots::ALL.len() as usize],
                    ..ShardsInfo::default()
                }),
                ..EndpointInfo::default()
            })
        };
        flushed.journals.iter().filter_map(describe).collect()
    }
}
