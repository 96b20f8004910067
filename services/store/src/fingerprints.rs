//! The fingerprints of a store: one for each block.

use crate::block::Block;
use crate::block_set::BlockSet;
use crate::info::BucketInfo;
use farview_model::{ErrorKind, Slots, TimeRange};
use farview_storeapi::StoreError;
use farview_storeapi::fingerprints::{
    Fingerprint, FingerprintSource, Fingerprints, FingerprintsRequest, UNSETTLED, hash,
};

/// Returns the blocks that the store announces. `slots` is set if the blocks are divided among stores.
fn announced(set: &BlockSet, slots: Option<Slots>, served: TimeRange) -> impl Iterator<Item = &Block> {
    let blocks = set.blocks.values().map(|block| &**block);
    blocks.filter(move |block| slots.is_none_or(|slots| set.is_in(block, slots)) && block.range.overlaps(served))
}

/// Returns the version of the announcement. It does not change while a relative time limit moves through a block.
pub(crate) fn version(set: &BlockSet, slots: Option<Slots>, served: TimeRange) -> u64 {
    let blocks = announced(set, slots, served).map(|block| (block.id, block.range.intersect(served) == block.range));
    blocks.fold(hash(()), |version, block| hash((version, block)))
}

#[async_trait::async_trait]
impl FingerprintSource for BucketInfo {
    async fn fingerprints(&self, request: FingerprintsRequest) -> Result<Fingerprints, StoreError> {
        // Read the slots first, so that the block set read afterwards has all their blocks.
        let slots = self.shards.as_ref().map(|shards| shards.info().slots);
        let (set, status, served) = (self.blocks.load_full(), self.status.load_full(), self.limits.range());
        let unlisted = (status.synced == 0).then(|| "the bucket has not been listed yet".to_owned());
        if let Some(why) = unlisted.or_else(|| status.missing_since(request.range.mint).pop()) {
            return Err(StoreError::new(ErrorKind::Unavailable, why));
        }
        if set.has_other_slots() {
            return Err(StoreError::new(ErrorKind::Unavailable, "blocks are served in several slots during an update"));
        }
        let mut all = Fingerprints { data_version: version(&set, slots, served), ..Fingerprints::default() };
        for block in announced(&set, slots, served).filter(|block| block.range.overlaps(request.range)) {
            let hash = if block.quarantined().is_some() { UNSETTLED } else { hash(block.content()) };
            let fingerprint = Fingerprint { range: block.range.intersect(served), resolution: block.resolution, hash };
            all.add(&request, block.external.labels(), fingerprint);
        }
        Ok(all)
    }
}
