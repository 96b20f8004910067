//! The `meta.json` of the blocks that a compactor creates.

use crate::group::{extension, sources};
use crate::overlap::{common_hints, regular_ranges};
use crate::plan::{Kind, Plan, Task};
use farview_block::lineage::{deletions, edits};
use farview_block::{BlockFile, BlockId, BlockMeta, Compaction, FetchedBlock, Parent, Source, ThanosMeta};
use farview_compaction::{Written, describe_downsampled};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the `meta.json` for the result of a plan.
pub(crate) fn describe(plan: &Plan, id: BlockId, written: Written, now: i64) -> BlockMeta {
    let uploaded = jiff::Timestamp::from_millisecond(now).unwrap_or_default().to_string();
    let is_copy = plan.kind == Kind::Downsample || matches!(plan.task, Task::Remove(..));
    let mut meta = match plan.inputs.first().filter(|_| is_copy) {
        Some(input) => describe_downsampled(&input.meta, id, plan.resolution, &written, uploaded),
        None => describe_compacted(plan, id, written, uploaded),
    };
    // Compactors recognise their results by this extension.
    let mut own = json!({"result": id, "regular": regular_ranges(&plan.inputs)});
    let edits: BTreeSet<BlockId> = plan.inputs.iter().flat_map(|block| edits(&block.meta)).collect();
    if !edits.is_empty() {
        own["edits"] = json!(edits);
    }
    if let Some(filters) = plan.inputs.iter().find_map(|block| extension(&block.meta, "filtered")).filter(|_| is_copy) {
        own["filtered"] = filters.clone();
    }
    match &plan.task {
        Task::Plain => {}
        Task::Remove(_, added) => {
            added.iter().for_each(|(key, value)| own[key] = value.clone());
            meta.compaction.sources = plan.inputs.iter().flat_map(|block| sources(&block.meta)).copied().collect();
            if let Some(description) = plan.inputs.iter().find_map(|block| extension(&block.meta, "rollup")) {
                own["rollup"] = description.clone();
            }
        }
        Task::RollUp(_, description) => {
            own = json!({"result": id, "rollup": **description});
            // Roll-ups of different times can have the same blocks, and must not be taken for duplicates.
            meta.compaction = Compaction { level: 1, sources: vec![id], ..Compaction::default() };
        }
        Task::Join(description) => own = json!({"result": id, "rollup": **description}),
    }
    let deletions: BTreeSet<BlockId> = plan.inputs.iter().flat_map(|block| deletions(&block.meta)).collect();
    if !deletions.is_empty() && own.get("deletions").is_none() {
        own["deletions"] = json!(deletions);
    }
    if own.get("deletions").is_some() {
        own["inputs"] = json!(plan.ids());
    }
    let mut extensions = common_extensions(&plan.inputs);
    extensions.insert("farview".to_owned(), own);
    meta.thanos.get_or_insert_default().rest.insert("extensions".to_owned(), extensions.into());
    meta
}

/// Returns the extensions in `meta.json` that have the same value in all blocks.
fn common_extensions(blocks: &[FetchedBlock]) -> serde_json::Map<String, serde_json::Value> {
    let mut all = blocks.iter().map(|block| block.meta.thanos.as_ref()?.rest.get("extensions")?.as_object());
    let mut common = all.next().flatten().cloned().unwrap_or_default();
    for other in all {
        common.retain(|key, value| other.and_then(|other| other.get(key)) == Some(value));
    }
    common
}

fn describe_compacted(plan: &Plan, id: BlockId, written: Written, uploaded: String) -> BlockMeta {
    let metas = || plan.inputs.iter().map(|block| &block.meta);
    let all: BTreeSet<BlockId> = metas().flat_map(|meta| sources(meta).iter().copied()).collect();
    let parent = |meta: &Arc<BlockMeta>| Parent { ulid: meta.ulid, min_time: meta.min_time, max_time: meta.max_time };
    let mut compaction = Compaction {
        level: metas().map(|meta| meta.compaction.level).max().unwrap_or(0) + 1,
        sources: all.into_iter().collect(),
        parents: metas().map(parent).collect(),
        ..Compaction::default()
    };
    let hints = common_hints(&plan.inputs);
    if !hints.is_empty() {
        compaction.rest.insert("hints".to_owned(), json!(hints));
    }
    let mut thanos = ThanosMeta {
        version: 1,
        labels: plan.labels.clone(),
        source: Source("compactor".to_owned()),
        index_stats: written.index_stats,
        upload_time: Some(uploaded),
        ..ThanosMeta::default()
    };
    thanos.downsample.resolution = plan.resolution;
    thanos.set_files(written.files.into_iter().chain([BlockFile::meta_json()]).collect());
    let (min_time, max_time) = plan.range();
    BlockMeta {
        ulid: id,
        min_time,
        max_time,
        stats: written.stats,
        compaction,
        version: 1,
        thanos: Some(thanos),
        rest: serde_json::Map::new(),
    }
}
