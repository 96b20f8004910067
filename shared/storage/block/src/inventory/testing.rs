//! Blocks for tests.

use crate::{BlockId, BlockMeta, BlockObjects, Fetched, FetchedBlock, MarkReason, Source, Stats};
use farview_model::{Labels, TimeRange};
use farview_objstore::Object;
use std::sync::Arc;

pub(crate) fn id(number: u32) -> BlockId {
    format!("{number:026}").parse().unwrap()
}

fn object() -> Option<Object> {
    Some(Object { key: String::new(), size: 1, modified: 0, tag: None })
}

/// Returns a complete raw block. The source `n` has the times from `10 n` to `10 n + 9`.
pub(crate) fn block(number: u32, sources: &[u32]) -> FetchedBlock {
    let times = sources.iter().map(|source| TimeRange::new(10 * i64::from(*source), 10 * i64::from(*source) + 9));
    let range = times.reduce(TimeRange::union).unwrap_or(TimeRange::new(0, -1));
    let mut meta = BlockMeta::new(id(number), range, Stats::default(), &Labels::empty(), Source::default(), Vec::new());
    meta.compaction.sources = sources.iter().map(|source| id(*source)).collect();
    let objects =
        BlockObjects { meta: object(), files: [("index".into(), 1)].into_iter().collect(), ..BlockObjects::default() };
    FetchedBlock { meta: meta.into(), objects: objects.into(), deletion: None }
}

pub(crate) fn changed(mut block: FetchedBlock, change: impl FnOnce(&mut BlockMeta)) -> FetchedBlock {
    change(Arc::make_mut(&mut block.meta));
    block
}

pub(crate) fn coarse(number: u32, sources: &[u32], resolution: i64) -> FetchedBlock {
    changed(block(number, sources), |meta| meta.thanos.get_or_insert_default().downsample.resolution = resolution)
}

pub(crate) fn extended(block: FetchedBlock, extension: &serde_json::Value) -> FetchedBlock {
    let extensions = serde_json::json!({ "farview": extension });
    changed(block, |meta| meta.thanos.get_or_insert_default().extensions = Some(extensions.into()))
}

pub(crate) fn damaged(mut block: FetchedBlock) -> FetchedBlock {
    Arc::make_mut(&mut block.objects).files.clear();
    block
}

pub(crate) fn marked(mut block: FetchedBlock, reason: MarkReason) -> FetchedBlock {
    let objects = Arc::make_mut(&mut block.objects);
    objects.deletion_mark = object().map(Box::new);
    objects.mark_reason = Some(reason);
    FetchedBlock { deletion: Some(0), ..block }
}

pub(crate) fn listing(blocks: impl IntoIterator<Item = FetchedBlock>) -> Fetched {
    Fetched { blocks: blocks.into_iter().map(|block| (block.meta.ulid, block)).collect(), ..Fetched::default() }
}
