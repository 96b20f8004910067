//! Blocks and rules for tests.

use crate::group::{Groups, LabelMap};
use crate::plan::{Plan, Planner, Rules};
use crate::streams::Streams;
use farview_block::{BlockId, BlockMeta, BlockObjects, Compaction, FetchedBlock, Source, Stats, ThanosMeta};
use farview_compaction::Written;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) fn id(number: u32) -> BlockId {
    format!("{number:026}").parse().unwrap()
}

/// Returns a raw block that a sidecar uploaded long ago.
pub(crate) fn block(number: u32, min_time: i64, max_time: i64, sources: &[u32]) -> FetchedBlock {
    labelled(number, min_time, max_time, sources, &[("cluster", "east")])
}

pub(crate) fn labelled(
    number: u32,
    min_time: i64,
    max_time: i64,
    sources: &[u32],
    labels: &[(&str, &str)],
) -> FetchedBlock {
    let labels: LabelMap = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let thanos =
        ThanosMeta { version: 1, labels: labels.into(), source: Source("sidecar".to_owned()), ..ThanosMeta::default() };
    let sources = sources.iter().map(|number| id(*number)).collect();
    let meta = BlockMeta {
        ulid: id(number),
        min_time,
        max_time,
        stats: Stats::default(),
        compaction: Compaction { level: 1, sources, ..Compaction::default() },
        version: 1,
        thanos: Some(thanos),
        rest: serde_json::Map::new(),
    };
    let files = [("index".into(), 10), ("chunks/000001".into(), 100)].into_iter().collect();
    let objects = BlockObjects { files, modified: 1, ..BlockObjects::default() };
    FetchedBlock { meta: Arc::new(meta), objects: Arc::new(objects), deletion: None }
}

pub(crate) fn coarse(number: u32, min_time: i64, max_time: i64, sources: &[u32], resolution: i64) -> FetchedBlock {
    change(block(number, min_time, max_time, sources), |meta| {
        meta.thanos.as_mut().unwrap().downsample.resolution = resolution;
    })
}

pub(crate) fn change(mut block: FetchedBlock, change: impl FnOnce(&mut BlockMeta)) -> FetchedBlock {
    change(Arc::make_mut(&mut block.meta));
    block
}

/// Returns the default rules.
pub(crate) fn rules() -> Rules {
    Rules::default()
}

/// Returns a planner for a bucket in which no block is set aside.
pub(crate) fn planner<'a>(groups: &'a Groups, rules: &'a Rules, now: i64) -> Planner<'a> {
    static NONE: BTreeSet<BlockId> = BTreeSet::new();
    let blocks = groups.values().flat_map(|group| &group.blocks);
    let streams = Box::leak(Box::new(Streams::new(groups, blocks, &rules.replica_labels)));
    Planner { groups, streams, rules, aside: &NONE, now }
}

/// Returns the block that a plan creates.
pub(crate) fn result(plan: &Plan, number: u32) -> FetchedBlock {
    let written = Written::default();
    change(block(number, 0, 0, &[]), |meta| *meta = crate::result::describe(plan, id(number), written, 0))
}

pub(crate) fn extended(block: FetchedBlock, extensions: serde_json::Value) -> FetchedBlock {
    change(block, |meta| meta.thanos.as_mut().unwrap().extensions = Some(extensions.into()))
}
