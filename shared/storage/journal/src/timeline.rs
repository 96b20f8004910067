//! Tells query services at which times a member has samples for some selectors, and whether these have changed.

use crate::JournalStore;
use crate::timing::local_now;
use farview_model::Slots;
use farview_shards::Shards;
use farview_storeapi::StoreError;
use farview_storeapi::fingerprints::{
    Fingerprint, FingerprintSource, Fingerprints, FingerprintsRequest, UNSETTLED, hash,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The fingerprints of a member. A stream without a matching series has none.
pub struct JournalTimeline {
    store: Arc<JournalStore>,
    shards: Shards,
    /// A random value, because the versions of streams are unique only within a process.
    salt: u64,
}

impl JournalTimeline {
    /// Creates the timeline of the series in the slots that the member announces.
    pub fn new(store: Arc<JournalStore>, shards: Shards) -> Self {
        Self { store, shards, salt: hash((farview_host::seed(), farview_host::now())) }
    }

    /// Returns the version of an announcement with these slots.
    pub fn version(slots: Slots) -> u64 {
        hash(slots.to_string())
    }
}

#[async_trait::async_trait]
impl FingerprintSource for JournalTimeline {
    async fn fingerprints(&self, request: FingerprintsRequest) -> Result<Fingerprints, StoreError> {
        let slots = self.shards.info().slots;
        let streams = self.store.streams_with(&request.selectors, request.range, slots).await?;
        let mut all = Fingerprints { data_version: Self::version(slots), sets: BTreeMap::new() };
        for stream in streams {
            for (range, version) in stream.versions(request.range) {
                all.add(&request, stream.external(), Fingerprint::raw(range, hash((self.salt, version))));
            }
            for range in stream.unsettled(local_now()) {
                all.add(&request, stream.external(), Fingerprint::raw(range, UNSETTLED));
            }
        }
        Ok(all)
    }
}
