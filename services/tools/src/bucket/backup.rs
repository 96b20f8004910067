//! `backup` and `restore`: copy the blocks, roll-ups and journals of a bucket to another one, while the services keep running.
//!
//! The catalog of a journal is listed first, then its logs, and the blocks last. So each log of the copied catalog has at least the segments
//! that it had then, and each cut that is done has its blocks. Snapshots are left out, because they may be newer than the logs.

use super::{BucketFlags, create, fetch, metrics};
use anyhow::{Context, ensure};
use clap::Args;
use farview_block::deletions::{self, Changes, FINISHED, Listings, OPEN, Outcome, Request};
use farview_block::lineage::is_live;
use farview_block::{BlockId, FetchedBlock, JOURNALS, copy, delete, rollups};
use farview_bootstrap::{Tool, progress};
use farview_config::{Error, Flags, PairSpec, PathOrContent};
use farview_objstore::{Bucket, BucketConfig, Purpose};
use farview_telemetry::logs::LogFlags;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

/// Maximum size of an object of a journal, in bytes.
const MAX_OBJECT_BYTES: u64 = 512 << 20;
const CONCURRENT_OBJECTS: usize = 8;
const CONCURRENT_BLOCKS: usize = 2;
/// Maximum number of listings of the journals, if their members delete segments during the copy.
const MAX_LISTINGS: usize = 3;

/// `--objstore-backup.config`
#[derive(Debug)]
struct BackupFlag;

impl PairSpec for BackupFlag {
    const NAME: &'static str = "objstore-backup.config";
    const ABOUT: &'static str = "YAML with the configuration of the object store or folder that has the backup";
    const GROUP: &'static str = "Bucket";
}

/// Flags of `restore`.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    bucket: BucketFlags,
    #[command(flatten)]
    backup: PathOrContent<BackupFlag>,
}

/// Flags of `backup`.
#[derive(Debug, Args)]
pub(crate) struct Backup {
    #[command(flatten)]
    buckets: Restore,
    /// Delete the blocks from the backup that the bucket no longer has. Without it, a restore brings deleted blocks back.
    #[arg(long = "delete")]
    delete: bool,
}

impl Flags for Backup {
    const SERVICE: &'static str = "tools-bucket-backup";
    const ABOUT: &'static str =
        "Copies all blocks, roll-ups and journals to a backup. A later run copies only what is new.";

    fn validate(&self) -> Result<(), Error> {
        self.buckets.validate()
    }
}

impl Flags for Restore {
    const SERVICE: &'static str = "tools-bucket-restore";
    const ABOUT: &'static str =
        "Copies all blocks, roll-ups and journals from a backup to the bucket. Receivers and rulers must be stopped.";

    fn validate(&self) -> Result<(), Error> {
        self.bucket.validate().and(self.backup.require("backup"))
    }
}

impl AsRef<LogFlags> for Backup {
    fn as_ref(&self) -> &LogFlags {
        self.buckets.as_ref()
    }
}

impl AsRef<LogFlags> for Restore {
    fn as_ref(&self) -> &LogFlags {
        self.bucket.as_ref()
    }
}

impl Tool for Backup {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        copy_all(
            &self.buckets.bucket.open()?,
            &create(&self.buckets.backup)?,
            Direction::Backup { deletes: self.delete },
            out,
        )
        .await
    }
}

impl Tool for Restore {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let backup = BucketConfig::read_required(&self.backup)?.open(metrics())?.purpose(Purpose::Tools);
        copy_all(&backup, &self.bucket.create()?, Direction::Restore, out).await
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Backup { deletes: bool },
    Restore,
}

/// The keys of the entries and segments of a journal.
#[derive(Default)]
struct Journal {
    catalog: BTreeSet<String>,
    logs: BTreeSet<String>,
}

/// Returns the journals by their folders. Logs that the catalog does not have yet are left out.
async fn journals(bucket: &Bucket) -> anyhow::Result<BTreeMap<String, Journal>> {
    let mut all: BTreeMap<String, Journal> = BTreeMap::new();
    // A listing of a folder has no order, so the logs are listed again.
    for object in bucket.list(JOURNALS).await? {
        if let Some((folder, _)) = object.key.rsplit_once("/catalog/") {
            all.entry(folder.to_owned()).or_default().catalog.insert(object.key);
        }
    }
    for (folder, journal) in &mut all {
        let (logs, last) = (format!("{folder}/logs"), journal.catalog.last().and_then(|key| key.rsplit('/').next()));
        let keys = bucket.list(&logs).await?.into_iter().map(|object| object.key);
        // All numbers have ten digits.
        journal.logs = keys.filter(|key| key.rsplit('/').nth(1) <= last).collect();
    }
    Ok(all)
}

/// Copies an object. Returns `false` if it has been deleted meanwhile.
async fn copy_object(from: &Bucket, to: &Bucket, key: &str) -> anyhow::Result<bool> {
    match from.get(key, MAX_OBJECT_BYTES).await {
        Err(error) if error.is_not_found() => Ok(false),
        content => Ok(to.put(key, content?).await.map(|()| true)?),
    }
}

/// Returns whether the catalog in `to` is known to be the beginning of that in `from`. Entries of two histories must never be mixed.
///
/// # Errors
/// If it belongs to another history, or may do so and is not a backup.
async fn continues(
    from: (&Bucket, &Journal),
    to: (&Bucket, &Journal),
    folder: &str,
    direction: Direction,
) -> anyhow::Result<bool> {
    let common = from.1.catalog.intersection(&to.1.catalog).last();
    let may_copy = match common {
        _ if to.1.catalog.last() > from.1.catalog.last() => false,
        Some(key) => from.0.get(key, MAX_OBJECT_BYTES).await? == to.0.get(key, MAX_OBJECT_BYTES).await?,
        // The members delete old entries.
        None => to.1.catalog.is_empty() || direction != Direction::Restore,
    };
    ensure!(
        may_copy,
        "{} already has another or a newer journal in {folder}; stop its members and remove it, or use an empty bucket",
        to.0.name()
    );
    Ok(common.is_some())
}

/// The state of a copy of journals after their segments: the catalog entries to copy, and the objects to delete.
#[derive(Default)]
struct Rest {
    journals: usize,
    segments: usize,
    entries: Vec<String>,
    obsolete: Vec<String>,
}

/// Copies the segments of all journals. Returns `None` if one has been deleted meanwhile, so that the listed catalog is out of date.
async fn copy_segments(from: &Bucket, to: &Bucket, direction: Direction) -> anyhow::Result<Option<Rest>> {
    let (sources, mut targets) = (journals(from).await?, journals(to).await?);
    let (mut segments, mut rest) = (Vec::new(), Rest { journals: sources.len(), ..Rest::default() });
    for (folder, source) in &sources {
        let target = targets.remove(folder).unwrap_or_default();
        let is_same = continues((from, source), (to, &target), folder, direction).await?;
        segments.extend(source.logs.iter().filter(|key| !is_same || !target.logs.contains(*key)).cloned());
        rest.entries.extend(source.catalog.difference(&target.catalog).cloned());
        rest.obsolete
            .extend(target.logs.difference(&source.logs).chain(target.catalog.difference(&source.catalog)).cloned());
    }
    let bar = progress::bar(segments.len(), "journals");
    let copies = stream::iter(&segments).map(|key| copy_object(from, to, key)).buffered(CONCURRENT_OBJECTS);
    let copied: Vec<bool> = copies.inspect(|_| bar.inc(1)).try_collect().await?;
    bar.finish_and_clear();
    Ok((!copied.contains(&false)).then_some(Rest { segments: segments.len(), ..rest }))
}

/// The result of copying blocks.
struct Copied {
    /// The number of all blocks, including those that are marked for deletion.
    listed: usize,
    unreadable: usize,
    /// The blocks of the target that the source does not have.
    surplus: Vec<BlockId>,
}

/// Copies the blocks that the target lacks. `name` is their name in the output.
async fn copy_blocks(from: &Bucket, to: &Bucket, name: &'static str, out: &mut dyn Write) -> anyhow::Result<Copied> {
    let (found, mut existing) = (fetch(from).await?, farview_block::list(to).await?.blocks);
    let live: Vec<&FetchedBlock> = found.blocks.values().filter(|block| is_live(block)).collect();
    let is_new = |block: &&FetchedBlock| existing.remove(&block.meta.ulid).is_none_or(|objects| objects.meta.is_none());
    let new: Vec<&FetchedBlock> = live.iter().copied().filter(is_new).collect();
    let bar = progress::bar(new.len(), name);
    let copy =
        async |block: &&FetchedBlock| copy(from, to, block).await.with_context(|| format!("block {}", block.meta.ulid));
    stream::iter(&new)
        .map(copy)
        .buffer_unordered(CONCURRENT_BLOCKS)
        .inspect(|_| bar.inc(1))
        .try_collect::<()>()
        .await?;
    bar.finish_and_clear();
    let (bytes, kept) = (new.iter().map(|block| block.objects.size()).sum::<u64>(), live.len() - new.len());
    writeln!(out, "{name}: {} copied with {bytes} bytes, {kept} already there", new.len())?;
    Ok(Copied {
        listed: found.blocks.len(),
        unreadable: found.corrupt.len() + found.failed.len(),
        surplus: existing.into_keys().collect(),
    })
}

/// Copies the open requests to delete series. A backup loses those that have been cancelled or finished. Returns a message for each
/// object that is left out.
async fn copy_deletions(from: &Bucket, to: &Bucket, direction: Direction) -> anyhow::Result<Vec<String>> {
    let listed = deletions::read(from, OPEN, &[]).await?;
    let open = listed.requests.iter().filter(|request| listed.outcome(request) != Some(Outcome::Cancelled));
    // Marked blocks are not copied, so the changes cannot be taken back in the copy.
    let open: Vec<Request> = open.map(|request| Request { is_reversible: false, ..request.clone() }).collect();
    let known = deletions::read(to, OPEN, &[]).await?.requests;
    for request in open.iter().filter(|request| known.iter().all(|one| one.id != request.id)) {
        request.write(to).await?;
    }
    for request in
        known.iter().filter(|request| direction != Direction::Restore && open.iter().all(|one| one.id != request.id))
    {
        request.remove(to).await?;
    }
    Ok(listed.problems)
}

/// Returns the blocks and roll-ups of a backup that a cancelled deletion has made. They would hide the complete ones after a restore.
async fn cancelled_results(from: &Bucket, backup: &Bucket) -> anyhow::Result<BTreeSet<BlockId>> {
    let mut records = deletions::read(from, FINISHED, &[]).await?.requests;
    records.retain(|record| record.is_cancelled);
    if records.is_empty() {
        return Ok(BTreeSet::new());
    }
    let listings = Listings::new(backup).fetch().await?;
    Ok(Changes::of(records.iter().map(|record| record.id), listings.each_ref()).results.into_keys().collect())
}

async fn copy_all(from: &Bucket, to: &Bucket, direction: Direction, out: &mut dyn Write) -> anyhow::Result<bool> {
    let mut rest = None;
    for _ in 0..MAX_LISTINGS {
        if rest.is_none() {
            rest = copy_segments(from, to, direction).await?;
        }
    }
    let rest = rest.context("segments of a journal were deleted while they were copied; run the command again")?;
    let (blocks, to_rollups) = (copy_blocks(from, to, "blocks", out).await?, to.within(rollups::FOLDER));
    let rollups = copy_blocks(&from.within(rollups::FOLDER), &to_rollups, "roll-ups", out).await?;
    ensure!(blocks.listed + rollups.listed + rest.journals > 0, "{} has no blocks and no journal", from.name());
    let problems = copy_deletions(from, to, direction).await?;
    problems.iter().try_for_each(|problem| writeln!(out, "{problem}"))?;
    // The catalog comes last, so that an interrupted run leaves a journal that has everything it refers to.
    for key in &rest.entries {
        copy_object(from, to, key).await?;
    }
    writeln!(out, "journals: {}, with {} new objects", rest.journals, rest.segments + rest.entries.len())?;
    let unreadable = blocks.unreadable + rollups.unreadable;
    if unreadable > 0 {
        // The old segments may have the only readable copy of their samples.
        writeln!(out, "blocks that are left out because they cannot be read: {unreadable}")?;
        return Ok(false);
    }
    for key in &rest.obsolete {
        to.delete(key).await?;
    }
    if let Direction::Backup { deletes } = direction {
        let cancelled = cancelled_results(from, to).await?;
        let surplus =
            blocks.surplus.iter().map(|id| (to, id)).chain(rollups.surplus.iter().map(|id| (&to_rollups, id)));
        for (bucket, id) in surplus.filter(|(_, id)| deletes || cancelled.contains(id)) {
            delete(bucket, *id).await?;
            writeln!(out, "{id}: deleted from the backup")?;
        }
    }
    Ok(problems.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKUP: Direction = Direction::Backup { deletes: false };

    /// Returns a bucket with a journal. Each object contains `text`.
    async fn journal(dir: &tempfile::TempDir, keys: &[&str], text: &'static str) -> Bucket {
        let bucket = BucketConfig::folder(dir.path()).open(metrics()).unwrap();
        for key in keys {
            bucket.put(&format!("{JOURNALS}/j/{key}"), text.into()).await.unwrap();
        }
        bucket
    }

    #[tokio::test]
    async fn journals_without_a_common_entry_are_not_mixed() {
        let (dirs, shared) = ([(); 2].map(|()| tempfile::tempdir().unwrap()), "logs/0000000001/0000000001");
        let from = journal(&dirs[0], &["catalog/0000000009", shared], "new").await;
        let to = journal(&dirs[1], &["catalog/0000000002", shared, "logs/0000000002/0000000001"], "old").await;
        let refusal = copy_all(&from, &to, Direction::Restore, &mut Vec::new()).await.unwrap_err();
        assert!(refusal.to_string().contains("already has another"), "{refusal}");

        // A block that cannot be read may have the samples of the old segments.
        let broken = format!("{}/meta.json", BlockId::generate());
        from.put(&broken, "{".into()).await.unwrap();
        assert!(!copy_all(&from, &to, BACKUP, &mut Vec::new()).await.unwrap());
        assert_eq!(to.list(JOURNALS).await.unwrap().len(), 4);
        from.delete(&broken).await.unwrap();
        assert!(copy_all(&from, &to, BACKUP, &mut Vec::new()).await.unwrap());
        assert_eq!(to.list(JOURNALS).await.unwrap().len(), 2);
        assert_eq!(to.get(&format!("{JOURNALS}/j/{shared}"), 10).await.unwrap(), "new");
    }
}
