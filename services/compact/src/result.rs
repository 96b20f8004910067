//! The `meta.json` of the blocks that a compactor creates.

use crate::group::sources;
use crate::overlap::{common_hints, regular_ranges};
use crate::plan::{Kind, Plan, Task};
use farview_block::inventory::provenance::Operation;
use farview_block::{BlockFile, BlockId, BlockMeta, Compaction, FetchedBlock, Parent, Provenance, Source, ThanosMeta};
use farview_compaction::{Written, describe_downsampled};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the `meta.json` for the result of a plan.
pub(crate) fn describe(plan: &Plan, id: BlockId, written: Written, now: i64) -> BlockMeta {
    let uploaded = jiff::Timestamp::from_millisecond(now).unwrap_or_default().to_string();
    let two_servers = written.two_servers.clone();
    let is_copy = plan.kind == Kind::Downsample || matches!(plan.task, Task::Remove(..));
    let mut meta = match plan.inputs.first().filter(|_| is_copy) {
        Some(input) => describe_downsampled(&input.meta, id, plan.resolution, &written, uploaded),
        None => describe_compacted(plan, id, written, uploaded),
    };
    let mut inputs: Vec<&BlockMeta> = plan.inputs.iter().map(|block| &*block.meta).collect();
    let mut previous = None;
    let operation = match &plan.task {
        Task::Plain if is_copy => Operation::Downsample,
        Task::Plain => Operation::Merge,
        Task::Remove(_, removed) => {
            meta.compaction.sources = inputs.iter().flat_map(|input| sources(input)).copied().collect();
            Operation::Remove(removed.clone())
        }
        Task::RollUp(what, description) => {
            previous = what.previous.as_ref().map(|previous| &*previous.meta);
            // Roll-ups of different times can have the same blocks, and must not be taken for duplicates.
            let own = previous.iter().flat_map(|previous| sources(previous)).copied().chain([id]);
            meta.compaction = Compaction { level: 1, sources: own.collect(), ..Compaction::default() };
            Operation::RollUp((**description).clone())
        }
        Task::Join(description) => Operation::RollUp((**description).clone()),
    };
    inputs.extend(previous);
    let mut provenance = Provenance::derive(id, &inputs, operation);
    provenance.two_servers.extend(two_servers);
    if provenance.rollup.is_none() {
        provenance.regular = Some(regular_ranges(&plan.inputs));
    }
    if let Some(previous) = previous {
        provenance.filtered = Provenance::of(previous).filtered;
    }
    meta.thanos.get_or_insert_default().extensions =
        Some(serde_json::Value::Object(common_extensions(&plan.inputs)).into());
    provenance.store(&mut meta);
    meta
}

/// Returns the extensions in `meta.json` that have the same value in all blocks.
fn common_extensions(blocks: &[FetchedBlock]) -> serde_json::Map<String, serde_json::Value> {
    let parsed =
        Vec::from_iter(blocks.iter().map(|block| Some(block.meta.thanos.as_ref()?.extensions.as_ref()?.value())));
    let mut all = parsed.iter().map(|value| value.as_ref()?.as_object());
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
        labels: plan.labels.clone().into(),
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
