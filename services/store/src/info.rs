//! Tells query services what the store serves: the Info API, and a fingerprint for each block.

use crate::block_set::BlockSet;
use crate::deletions::Deletions;
use crate::select::Limits;
use crate::status::Status;
use crate::sync::early::EarlySync;
use crate::{announced, leaf};
use arc_swap::ArcSwap;
use farview_block::filter::Excluded;
use farview_model::{ErrorKind, Labels, Slots, TimeRange, metric_of, rollup};
use farview_proto::thanos::info::{HashShard, InfoRequest, InfoResponse, info_server::Info};
use farview_shards::Shards;
use farview_storeapi::fingerprints::{
    Fingerprint, FingerprintSource, Fingerprints, FingerprintsRequest, UNSETTLED, hash,
};
use farview_storeapi::{Component, EndpointInfo, StoreError, StoreInfo, TsdbInfo};
use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use tonic::{Request, Response, Status as GrpcStatus, async_trait};

/// Implements the Info API.
#[derive(Clone)]
pub(crate) struct BucketInfo {
    pub(crate) blocks: Arc<ArcSwap<BlockSet>>,
    pub(crate) status: Arc<ArcSwap<Status>>,
    pub(crate) limits: Limits,
    pub(crate) deletions: Deletions,
    pub(crate) early_sync: EarlySync,
    pub(crate) instance_id: String,
    pub(crate) bucket_id: u64,
    /// Whether the store evaluates aggregations.
    pub(crate) is_leaf: bool,
    /// Set if the blocks are divided among stores.
    pub(crate) shards: Option<Shards>,
}

#[async_trait]
impl Info for BucketInfo {
    async fn info(&self, request: Request<InfoRequest>) -> Result<Response<InfoResponse>, GrpcStatus> {
        let list_after = request.get_ref().farview_list_after;
        self.early_sync.request(list_after, self.status.load().listed_until).await;
        // Read the slots first, so that the block set read afterwards has all their blocks.
        let mut shards = self.shards.as_ref().map(Shards::info);
        let status = self.status.load_full();
        let set = self.blocks.load_full();
        if status.synced == 0 {
            let why = status.listing_error.clone().unwrap_or_else(|| "the bucket has not been listed yet".to_owned());
            return Err(StoreError::new(ErrorKind::Unavailable, why).into());
        }
        let served = self.limits.range();
        let tsdbs: Vec<TsdbInfo> = set
            .tsdbs(shards.as_ref().map_or(Slots::ALL, |shards| shards.slots))
            .into_iter()
            .map(|tsdb| TsdbInfo { range: tsdb.range.intersect(served), ..tsdb })
            .filter(|tsdb| !tsdb.range.is_empty())
            .collect();
        // A store has to get the requests for which it may lack blocks, so that it can report them.
        let unknown = status.unknown_until().map(|until| TimeRange::new(0, until).intersect(served));
        let unknown = unknown.filter(|range| !range.is_empty()).unwrap_or(TimeRange::EMPTY);
        let range = tsdbs.iter().fold(unknown, |range, tsdb| range.union(tsdb.range));
        let mut notices = status.notices();
        notices.extend(set.announced().filter_map(|block| block.quarantined()));
        let mut hasher = DefaultHasher::new();
        set.announced().for_each(|block| block.id.hash(&mut hasher));
        let limits = self.limits.identity();
        limits.hash(&mut hasher);
        if let Some(shards) = &mut shards {
            shards.identities = set.identities(shards.slots, &limits);
        }
        // With a notice, the store may lack blocks whose times it does not know.
        let slots = shards.as_ref().map(|shards| shards.slots);
        // An extent has only one slot.
        let is_leaf = self.is_leaf && notices.is_empty() && !set.has_other_slots();
        let leaf = is_leaf.then(|| leaf::holdings(&set, slots, served)).flatten();
        let rollups = set.rollups.iter().map(|one| one.block.range.intersect(served)).filter(|range| !range.is_empty());
        let listed_until = status.listed_until.min(served.maxt);
        let deletions = self.deletions.all();
        let drops_labels = status.excluded.values().any(|reason| *reason == Excluded::Label);
        let mut hash_shard = status.hash_shard.clone();
        if let Some(HashShard { group, streams, .. }) = &mut hash_shard {
            *group = format!("{:016x} {limits}{group}", self.bucket_id);
            for stream in streams {
                stream.min_time = stream.min_time.max(served.mint);
                stream.max_time = stream.max_time.min(served.maxt);
            }
        }
        let info = EndpointInfo {
            other_times: status.other_times.clone(),
            rollups: rollups.reduce(TimeRange::union),
            bucket_streams: if deletions.is_empty() && !drops_labels { Vec::new() } else { status.streams.clone() },
            deletions,
            bucket_id: self.bucket_id,
            hash_shard,
            listed_until,
            flushed_members: self.early_sync.flushed_before(listed_until),
            journals: self.early_sync.unflushed_at(status.listed_until),
            label_sets: tsdbs.iter().map(|tsdb| tsdb.labels.clone()).collect(),
            component: Component::STORE.to_owned(),
            store: Some(StoreInfo { range, supports_sharding: true, supports_without_replica_labels: true, tsdbs }),
            instance_id: self.instance_id.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            // Stores with the same blocks and limits return the same data.
            data_identity: format!("blocks-{:016x}", hasher.finish()),
            data_version: announced::version(&set, slots, served),
            notices,
            shards,
            leaf,
            ..EndpointInfo::default()
        };
        Ok(Response::new(info.to_proto()))
    }
}

#[async_trait]
impl FingerprintSource for BucketInfo {
    async fn fingerprints(&self, request: FingerprintsRequest) -> Result<Fingerprints, StoreError> {
        // Read the slots first, so that the block set read afterwards has all their blocks.
        let slots = self.shards.as_ref().map(|shards| shards.info().slots);
        let set = self.blocks.load_full();
        let status = self.status.load_full();
        let served = self.limits.range();
        let unlisted = (status.synced == 0).then(|| "the bucket has not been listed yet".to_owned());
        if let Some(why) = unlisted.or_else(|| status.missing_since(request.range.mint).pop()) {
            return Err(StoreError::new(ErrorKind::Unavailable, why));
        }
        if set.has_other_slots() {
            return Err(StoreError::new(ErrorKind::Unavailable, "blocks are served in several slots during an update"));
        }
        let mut all = Fingerprints { data_version: announced::version(&set, slots, served), ..Fingerprints::default() };
        for block in announced::blocks(&set, slots, served).filter(|block| block.range.overlaps(request.range)) {
            let hash = if block.quarantined().is_some() { UNSETTLED } else { hash(block.content()) };
            let resolution = if set.blocks.contains_key(&block.id) { block.resolution } else { rollup::WINDOW };
            let fingerprint = Fingerprint { range: block.range.intersect(served), resolution, hash };
            all.add(&request, block.external.labels(), fingerprint);
        }
        let names = request.selectors.iter().map(|matchers| metric_of(matchers).filter(|name| !name.is_empty()));
        if let Some(names) = names.collect::<Option<Vec<_>>>() {
            let streams = streams_with(&set, &all, &names, request.range).await;
            all.sets.retain(|labels, _| streams.contains(labels));
        }
        Ok(all)
    }
}

/// Returns those external labels of `all` whose blocks may have one of the metrics within a time range.
async fn streams_with<'a>(
    set: &'a BlockSet,
    all: &Fingerprints,
    names: &[&str],
    range: TimeRange,
) -> HashSet<&'a Labels> {
    let mut found = HashSet::new();
    for block in set.announced().filter(|block| block.range.overlaps(range)) {
        let labels = block.external.labels();
        if all.sets.contains_key(labels) && !found.contains(labels) && block.may_have(names).await {
            found.insert(labels);
        }
    }
    found
}
