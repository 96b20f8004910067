//! The origin of a block, from its `meta.json`.

use crate::{BlockId, BlockMeta, FetchedBlock, Source, is_tombstone};
use farview_model::deletion::excludes;
use farview_model::{METRIC_NAME, Matcher};
use serde::{Deserialize, Serialize};
use serde_json::Value;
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

/// Returns a value that Farview has added to the `meta.json` of a block.
pub fn extension<'a>(meta: &'a BlockMeta, key: &str) -> Option<&'a Value> {
    meta.thanos.as_ref()?.rest.get("extensions")?.get("farview")?.get(key)
}

/// Returns whether the block lacks series whose retention has ended.
pub fn is_filtered(meta: &BlockMeta) -> bool {
    extension(meta, "filtered").is_some()
}

/// A selector of the retention that was applied to a block, in the extension `filtered`. The first one that matches a series has decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    /// The matchers, as in PromQL.
    pub matchers: Vec<String>,
    /// Whether its series have been removed.
    pub expired: bool,
}

/// The [`Filter`]s of a block, parsed.
#[derive(Debug, Clone)]
pub(crate) struct Filters(Vec<(Vec<Matcher>, bool)>);

impl Filters {
    pub(crate) fn of(meta: &BlockMeta) -> Self {
        let all = extension(meta, "filtered")
            .and_then(|filters| Vec::<Filter>::deserialize(filters).ok())
            .unwrap_or_default();
        let parse =
            |filter: &Filter| (filter.matchers.iter().filter_map(|text| text.parse().ok()).collect(), filter.expired);
        Self(all.iter().map(parse).collect())
    }

    /// Returns the names of the labels by which they select.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|(matchers, _)| matchers).map(Matcher::name)
    }

    /// Returns whether they may have removed series of a selector that `other` has not removed.
    pub(crate) fn remove_more(&self, other: &Self, selector: &[Matcher]) -> bool {
        let mut own =
            self.0.iter().filter(|filter| !(filter.1 && other.0.contains(filter) || excludes(&filter.0, selector)));
        let has_all = |matchers: &[Matcher]| {
            matchers.iter().all(|matcher| matcher.name() == METRIC_NAME || selector.contains(matcher))
        };
        own.find(|(matchers, expired)| *expired || has_all(matchers)).is_some_and(|(_, expired)| *expired)
    }
}

/// Returns the IDs of the repairs, and of the deletions by a detail label, that have changed the data since they were uploaded.
pub fn edits(meta: &BlockMeta) -> BTreeSet<BlockId> {
    let mut all = ids(meta, "edits");
    let is_rewritten = |source: &str| matches!(source, Source::BUCKET_REPAIR | "bucket.rewrite");
    all.extend(meta.thanos.iter().filter(|thanos| is_rewritten(&thanos.source.0)).map(|_| meta.ulid));
    all
}

/// Returns the sources that a block had before `bucket rewrite` replaced them.
pub fn former_sources(meta: &BlockMeta) -> impl Iterator<Item = BlockId> {
    let rewrites = meta.thanos.iter().filter_map(|thanos| thanos.rest.get("rewrites")?.as_array()).flatten();
    rewrites.filter_map(|rewrite| Vec::<BlockId>::deserialize(rewrite.get("sources")?).ok()).flatten()
}

/// Returns the IDs of the deletions that have removed samples from a block, or from the blocks that it was made of.
pub fn deletions(meta: &BlockMeta) -> BTreeSet<BlockId> {
    ids(meta, "deletions")
}

/// Returns the IDs of the blocks that a block with [`deletions`] was made of.
pub fn inputs(meta: &BlockMeta) -> BTreeSet<BlockId> {
    ids(meta, "inputs")
}

fn ids(meta: &BlockMeta, key: &str) -> BTreeSet<BlockId> {
    extension(meta, key).and_then(|ids| BTreeSet::deserialize(ids).ok()).unwrap_or_default()
}
