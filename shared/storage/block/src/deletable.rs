//! Selects the blocks that can be deleted.

use crate::{BlockId, Fetched, FetchedBlock, TOMBSTONE_LIFETIME, is_tombstone};
use farview_model::time::rfc3339;

/// Age in ms after which a block without `meta.json` counts as an aborted upload (Thanos' `PartialUploadThresholdAge`).
pub const MAX_UPLOAD_DURATION: i64 = 2 * 86_400_000;

/// Delays before blocks are deleted, in ms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeletionDelays {
    /// Time between marking a block for deletion and deleting it. Stores need this time to load its replacement.
    pub marked: i64,
    /// Minimum age of an incomplete block.
    pub consistency: i64,
}

/// Returns the blocks that can be deleted, with the reasons: those that are marked for deletion, and the remains of aborted uploads and
/// deletions. `now` is the time of the bucket in ms. With the time of this machine, blocks could be deleted too early.
pub fn deletable(fetched: &Fetched, now: i64, delays: DeletionDelays) -> Vec<(BlockId, String)> {
    let mut all = Vec::new();
    for (id, block) in &fetched.blocks {
        if is_tombstone(&block.meta) {
            let written = block.objects.meta.as_ref().map_or(now, |object| object.modified);
            if now - written > TOMBSTONE_LIFETIME {
                all.push((*id, format!("tombstone of a compactor, written at {}", rfc3339(written))));
            }
        } else if let Some(marked) = block.deletion.filter(|marked| now - marked > delays.marked)
            && !has_only_damaged_replacements(block, fetched)
        {
            all.push((*id, format!("marked for deletion at {}", rfc3339(marked))));
        }
    }
    for (id, objects) in &fetched.partial {
        // A deletion mark without meta.json is the remains of an interrupted deletion.
        let age = now - objects.modified;
        if objects.deletion_mark.is_some() && age > delays.consistency {
            all.push((*id, "its deletion was interrupted".to_owned()));
        } else if age > MAX_UPLOAD_DURATION.max(delays.consistency) {
            all.push((*id, format!("partial upload, last written at {}", rfc3339(objects.modified))));
        }
    }
    all
}

/// Returns whether other blocks were made from a block, and all of them lack files. The block is then the only copy of its data.
fn has_only_damaged_replacements(block: &FetchedBlock, fetched: &Fetched) -> bool {
    let (meta, wanted) = (&block.meta, &block.meta.compaction.sources);
    let replaces = |other: &&FetchedBlock| {
        other.deletion.is_none()
            && other.meta.resolution() == meta.resolution()
            && other.meta.range().overlaps(meta.range())
            && wanted.iter().all(|source| other.meta.compaction.sources.contains(source))
    };
    let mut replacements = fetched.blocks.values().filter(replaces).peekable();
    !wanted.is_empty() && replacements.peek().is_some() && replacements.all(|other| other.missing_file().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BlockMeta, BlockObjects};
    use farview_objstore::Object;
    use serde_json::json;

    #[test]
    fn tombstones_stay_for_thirty_days_and_blocks_with_their_extension_do_not() {
        let id = BlockId::generate();
        let is_deleted = |max_time: i64, sources: &[BlockId], days: i64| {
            let meta = json!({"ulid": id, "minTime": 0, "maxTime": max_time, "version": 1,
                "compaction": {"sources": sources}, "thanos": {"extensions": {"farview": {"aborted": "late"}}}});
            let meta: BlockMeta = serde_json::from_value(meta).unwrap();
            let object = Object { key: String::new(), size: 1, modified: 0, tag: None };
            let objects = BlockObjects { meta: Some(object), ..BlockObjects::default() };
            let block = FetchedBlock { meta: meta.into(), objects: objects.into(), deletion: Some(0) };
            let fetched = Fetched { blocks: [(id, block)].into(), ..Fetched::default() };
            !deletable(&fetched, days * 86_400_000, DeletionDelays { marked: 0, consistency: 0 }).is_empty()
        };
        assert!(!is_deleted(0, &[], 30) && is_deleted(0, &[], 31));
        assert!(is_deleted(1, &[], 1) && is_deleted(0, &[id], 1));
    }

    #[test]
    fn a_marked_block_stays_while_its_replacement_lacks_files() {
        let (input, result) = (BlockId::generate(), BlockId::generate());
        let block = |id: BlockId, files: &[&str], deletion| {
            let meta =
                json!({"ulid": id, "minTime": 0, "maxTime": 9, "version": 1, "compaction": {"sources": [input]}});
            let meta: BlockMeta = serde_json::from_value(meta).unwrap();
            let files = files.iter().map(|file| ((*file).to_owned(), 1)).collect();
            let objects = BlockObjects { files, ..BlockObjects::default() };
            (id, FetchedBlock { meta: meta.into(), objects: objects.into(), deletion })
        };
        for (files, deleted) in [(&["index"][..], 1), (&[], 0)] {
            let blocks = [block(input, &["index"], Some(0)), block(result, files, None)].into();
            let fetched = Fetched { blocks, ..Fetched::default() };
            assert_eq!(deletable(&fetched, 1, DeletionDelays { marked: 0, consistency: 0 }).len(), deleted);
        }
    }
}
