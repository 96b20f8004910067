//! `backup` and `restore`: copy the blocks and journals of a bucket to another one, while the services keep running.
//!
//! The catalog of a journal is listed first, then its logs, and the blocks last. So each log of the copied catalog has at least the segments
//! that it had then, and each cut that is done has its blocks. Snapshots are left out, because they may be newer than the logs.

use super::{BucketFlags, create, fetch, metrics};
use anyhow::{Context, ensure};
use clap::Args;
use farview_block::{FetchedBlock, copy, delete, is_tombstone};
use farview_bootstrap::{Tool, progress};
use farview_config::{Error, Flags, PairSpec, PathOrContent};
use farview_objstore::{Bucket, BucketConfig, Purpose};
use farview_telemetry::logs::LogFlags;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

pub(super) const JOURNALS: &str = "farview/journal";
/// Maximum size of an object of a journal, in bytes.
const MAX_OBJECT_BYTES: u64 = 512 << 20;
const CONCURRENT_OBJECTS: usize = 8;
const CONCURRENT_BLOCKS: usize = 2;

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
    const ABOUT: &'static str = "Copies all blocks and journals to a backup. A later run copies only what is new.";

    fn validate(&self) -> Result<(), Error> {
        self.buckets.validate()
    }
}

impl Flags for Restore {
    const SERVICE: &'static str = "tools-bucket-restore";
    const ABOUT: &'static str =
        "Copies all blocks and journals from a backup to the bucket. Receivers and rulers must be stopped.";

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
        copy_all(&self.buckets.bucket.open()?, &create(&self.buckets.backup)?, self.delete, out).await
    }
}

impl Tool for Restore {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let backup = BucketConfig::read_required(&self.backup)?.open(metrics())?.purpose(Purpose::Tools);
        copy_all(&backup, &self.bucket.create()?, false, out).await
    }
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

/// Copies an object, unless it has been deleted meanwhile.
async fn copy_object(from: &Bucket, to: &Bucket, key: &str) -> anyhow::Result<()> {
    match from.get(key, MAX_OBJECT_BYTES).await {
        Err(error) if error.is_not_found() => Ok(()),
        content => Ok(to.put(key, content?).await?),
    }
}

/// Fails unless the catalog in `to` is the beginning of that in `from`. Entries of two histories must never be mixed.
async fn check_history(from: (&Bucket, &Journal), to: (&Bucket, &Journal), folder: &str) -> anyhow::Result<()> {
    let is_behind = to.1.catalog.last() <= from.1.catalog.last();
    let mut is_same = is_behind;
    for key in from.1.catalog.intersection(&to.1.catalog).last().into_iter().filter(|_| is_behind) {
        is_same = from.0.get(key, MAX_OBJECT_BYTES).await? == to.0.get(key, MAX_OBJECT_BYTES).await?;
    }
    ensure!(
        is_same,
        "{} already has another or a newer journal in {folder}; stop its members and remove it, or use an empty bucket",
        to.0.name()
    );
    Ok(())
}

async fn copy_all(from: &Bucket, to: &Bucket, deletes: bool, out: &mut dyn Write) -> anyhow::Result<bool> {
    let (sources, mut targets) = (journals(from).await?, journals(to).await?);
    let (mut segments, mut entries, mut obsolete) = (Vec::new(), Vec::new(), Vec::new());
    for (folder, source) in &sources {
        let target = targets.remove(folder).unwrap_or_default();
        check_history((from, source), (to, &target), folder).await?;
        segments.extend(source.logs.difference(&target.logs).cloned());
        entries.extend(source.catalog.difference(&target.catalog).cloned());
        obsolete
            .extend(target.logs.difference(&source.logs).chain(target.catalog.difference(&source.catalog)).cloned());
    }
    let bar = progress::bar(segments.len(), "journals");
    let copies = stream::iter(&segments).map(|key| copy_object(from, to, key)).buffered(CONCURRENT_OBJECTS);
    copies.inspect(|_| bar.inc(1)).try_collect::<()>().await?;
    bar.finish_and_clear();

    let (found, existing) = (fetch(from).await?, farview_block::list(to).await?);
    ensure!(!found.blocks.is_empty() || !sources.is_empty(), "{} has no blocks and no journal", from.name());
    let is_live = |block: &&FetchedBlock| block.objects.deletion_mark.is_none() && !is_tombstone(&block.meta);
    let live: Vec<&FetchedBlock> = found.blocks.values().filter(is_live).collect();
    let is_new =
        |block: &&&FetchedBlock| existing.blocks.get(&block.meta.ulid).is_none_or(|objects| objects.meta.is_none());
    let new: Vec<&FetchedBlock> = live.iter().filter(is_new).copied().collect();
    let bar = progress::bar(new.len(), "blocks");
    let copy =
        async |block: &&FetchedBlock| copy(from, to, block).await.with_context(|| format!("block {}", block.meta.ulid));
    stream::iter(&new)
        .map(copy)
        .buffer_unordered(CONCURRENT_BLOCKS)
        .inspect(|_| bar.inc(1))
        .try_collect::<()>()
        .await?;
    bar.finish_and_clear();
    let unreadable = found.corrupt.len() + found.failed.len();

    // The catalog comes last, so that an interrupted run leaves a journal that has everything it refers to.
    for key in &entries {
        copy_object(from, to, key).await?;
    }
    for key in &obsolete {
        to.delete(key).await?;
    }
    let (bytes, kept) = (new.iter().map(|block| block.objects.size()).sum::<u64>(), live.len() - new.len());
    writeln!(out, "blocks: {} copied with {bytes} bytes, {kept} already there", new.len())?;
    writeln!(out, "journals: {}, with {} new objects", sources.len(), segments.len() + entries.len())?;
    if unreadable > 0 {
        writeln!(out, "blocks that are left out because they cannot be read: {unreadable}")?;
    } else if deletes {
        let live: BTreeSet<_> = live.iter().map(|block| block.meta.ulid).collect();
        for id in existing.blocks.keys().filter(|id| !live.contains(id)) {
            delete(to, *id).await?;
            writeln!(out, "{id}: deleted from the backup")?;
        }
    }
    Ok(unreadable == 0)
}
