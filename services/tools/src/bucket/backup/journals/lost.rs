//! Saves the samples of segments that the bucket has lost, and that a backup still has.
//!
//! Members wait an hour for a lost segment, and `restore` can put it back in that time. Afterwards they write their blocks without it. They
//! do not notice the loss of the last segments of a log, and write the end marker in their place. Such segments become blocks with late samples.
//!
//! For example, a backup copies segment 7 at 12:00. The bucket loses it, and the members skip it at 15:00. The next backup writes it as a
//! block of the backup, and fails until `restore` has copied that block.
//!
//! The invariant: a backup deletes its copy of a segment only if the samples are in one of its blocks.

use super::{CONCURRENT_OBJECTS, Journal, read};
use farview_block::lineage::sources;
use farview_block::{BlockId, FetchedBlock, Inventory};
use farview_journal::{BucketBlocks, JournalMetrics, is_damaged, skipped_segment};
use farview_objstore::Bucket;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;

/// The `thanos.source` of the blocks that are made from lost segments.
const SOURCE: &str = "bucket.salvage";
/// Size of the segments from which a further block begins, in bytes.
const MAX_BYTES: usize = 16 << 20;

/// The buckets for the blocks of lost segments. The journal may be in another one.
#[derive(Clone, Copy)]
pub(in crate::bucket) struct BlockBuckets<'a> {
    /// The bucket of the services.
    pub(in crate::bucket) live: &'a Bucket,
    /// The backup, if the blocks are written there instead.
    pub(in crate::bucket) backup: Option<&'a Bucket>,
}

/// Returns the folder of the log of a segment, with a slash at its end.
fn log_of(key: &str) -> &str {
    key.trim_end_matches(|letter: char| letter.is_ascii_digit())
}

/// Returns the keys of the segments of a `saved` journal that the members of the `live` one in `bucket` will not read any more.
pub(super) async fn given_up(
    bucket: &Bucket,
    folder: &str,
    live: &Journal,
    saved: &Journal,
) -> anyhow::Result<BTreeSet<String>> {
    let keys = Vec::from_iter(live.catalog.difference(&saved.catalog).cloned());
    let entries = stream::iter(keys).map(|key| async move { read(bucket, &key).await }).buffered(CONCURRENT_OBJECTS);
    let entries: Vec<_> = entries.try_collect().await?;
    let skipped =
        entries.iter().flatten().filter_map(|entry| skipped_segment(entry)).map(|key| format!("{folder}/{key}"));
    let mut lost = BTreeSet::from_iter(skipped.filter(|key| saved.logs.contains(key)));
    for end in live.end_markers.difference(&saved.end_markers) {
        lost.extend(saved.objects(log_of(end)).filter(|key| *key >= end).cloned());
    }
    Ok(&lost - &saved.end_markers)
}

/// Copies the segments that members still wait for from a backup into their bucket. Returns their keys.
pub(super) async fn put_back(
    backup: &Bucket,
    bucket: &Bucket,
    live: &Journal,
    saved: &Journal,
) -> anyhow::Result<Vec<String>> {
    let keys = live.unflushed.iter().flat_map(|log| saved.objects(log).filter(|key| !live.has_ended_before(log, key)));
    let repair = |key: String| async move {
        let found = read(bucket, &key).await?;
        if found.as_ref().is_some_and(|content| !is_damaged(content)) {
            return anyhow::Ok(None);
        }
        let Some(content) = read(backup, &key).await?.filter(|content| !is_damaged(content)) else { return Ok(None) };
        match found {
            Some(_) => bucket.put(&key, content).await?,
            None => {
                let is_created = bucket.create(&key, content).await?;
                anyhow::ensure!(is_created, "a member has ended its log at {key}; run the command again");
            }
        }
        Ok(Some(key))
    };
    let repairs = stream::iter(Vec::from_iter(keys.cloned())).map(repair).buffered(CONCURRENT_OBJECTS);
    Ok(repairs.try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
}

/// Returns the sources of the blocks that a bucket serves.
fn served_sources(bucket: &Inventory) -> BTreeSet<BlockId> {
    let served = bucket.described().filter(|(entry, block)| entry.state.is_in_use() && block.is_intact());
    served.flat_map(|(_, block)| sources(&block.meta)).copied().collect()
}

/// Writes segments of a backup as blocks, unless these exist. Returns the number of samples, and the keys that cannot be read.
pub(super) async fn salvage(
    backup: &Bucket,
    keys: &BTreeSet<String>,
    buckets: BlockBuckets<'_>,
) -> anyhow::Result<(u64, Vec<String>)> {
    let mut samples = 0;
    let mut unreadable = Vec::new();
    if keys.is_empty() {
        return Ok((samples, unreadable));
    }
    let mut known = BTreeSet::new();
    for bucket in buckets.backup.into_iter().chain([buckets.live]) {
        known.extend(served_sources(&Inventory::read(bucket).await?));
    }
    let target = buckets.backup.unwrap_or(buckets.live);
    let scratch = tempfile::tempdir()?;
    let blocks = BucketBlocks::new(target, scratch.path().join("blocks"), SOURCE, JournalMetrics::default())?;
    let mut segments = Vec::new();
    let mut keys = keys.iter().peekable();
    while let Some(key) = keys.next() {
        match read(backup, key).await?.filter(|content| !is_damaged(content)) {
            Some(content) => segments.push(content),
            None => unreadable.push(key.clone()),
        }
        let is_full = segments.iter().map(bytes::Bytes::len).sum::<usize>() >= MAX_BYTES;
        if is_full || keys.peek().is_none_or(|next| log_of(next) != log_of(key)) {
            samples += blocks.write_segments(&std::mem::take(&mut segments), |source| known.contains(&source)).await?;
        }
    }
    Ok((samples, unreadable))
}

/// Returns those blocks of a backup from lost segments that are `wanted`, and whose samples the bucket lacks.
pub(in crate::bucket) fn unrestored(
    backup: &Inventory,
    bucket: &Inventory,
    wanted: impl Fn(BlockId) -> bool,
) -> BTreeSet<BlockId> {
    let served = std::cell::LazyCell::new(|| served_sources(bucket));
    let is_unrestored = |block: &&FetchedBlock| {
        block.meta.thanos.as_ref().is_some_and(|thanos| thanos.source.0 == SOURCE)
            && wanted(block.meta.ulid)
            && !sources(&block.meta).iter().all(|source| served.contains(source))
    };
    backup.blocks.blocks.values().filter(is_unrestored).map(|block| block.meta.ulid).collect()
}
