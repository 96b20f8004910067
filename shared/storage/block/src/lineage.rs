//! The origin of a block, from its `meta.json`.

use crate::{BlockId, BlockMeta, FetchedBlock, Provenance, Source, is_tombstone};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// External labels by name.
pub type LabelMap = BTreeMap<String, String>;

/// The usual names of replica labels.
pub const REPLICA_LABELS: [&str; 5] =
    ["replica", "prometheus_replica", "rule_replica", "thanos_ruler_replica", "receive_replica"];

/// Returns whether the block is complete and not marked for deletion. A tombstone is not a block.
pub fn is_live(block: &FetchedBlock) -> bool {
    block.objects.deletion_mark.is_none() && block.deletion.is_none() && !is_tombstone(&block.meta)
}

/// Returns the IDs of the blocks in which the data was first uploaded.
pub fn sources(meta: &BlockMeta) -> &[BlockId] {
    match meta.compaction.sources.as_slice() {
        [] => std::slice::from_ref(&meta.ulid),
        sources => sources,
    }
}

/// Returns the external labels.
pub fn labels(meta: &BlockMeta) -> &LabelMap {
    static NONE: LabelMap = LabelMap::new();
    meta.thanos.as_ref().map_or(&NONE, |thanos| &thanos.labels)
}

/// Returns the labels without the replica labels.
pub fn without(labels: &LabelMap, replica_labels: &[String]) -> LabelMap {
    let kept = labels.iter().filter(|(name, _)| !replica_labels.contains(name));
    kept.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns the IDs of the repairs, and of the deletions by a detail label, that have changed the data since they were uploaded.
pub fn edits(meta: &BlockMeta) -> BTreeSet<BlockId> {
    let mut all = Provenance::of(meta).edits;
    let is_rewritten = |source: &str| matches!(source, Source::BUCKET_REPAIR | "bucket.rewrite");
    all.extend(meta.thanos.iter().filter(|thanos| is_rewritten(&thanos.source.0)).map(|_| meta.ulid));
    all
}

/// Returns the sources that a block had before `bucket rewrite` replaced them.
pub fn former_sources(meta: &BlockMeta) -> impl Iterator<Item = BlockId> {
    let rewrites = meta.thanos.iter().filter_map(|thanos| thanos.rest.get("rewrites")?.as_array()).flatten();
    rewrites.filter_map(|rewrite| Vec::<BlockId>::deserialize(rewrite.get("sources")?).ok()).flatten()
}
