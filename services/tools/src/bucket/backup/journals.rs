//! Copies the journals of receivers and rulers while their members run.
//!
//! The catalog of a journal is listed first, then its logs, and the blocks last. So each log of the copied catalog has at least the segments
//! that it had then, and each cut that is done has its blocks. Snapshots are left out, because they may be newer than the logs.

use anyhow::Context;
use farview_block::JOURNALS;
use farview_bootstrap::progress;
use farview_objstore::Bucket;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum size of an object of a journal, in bytes.
const MAX_OBJECT_BYTES: u64 = 512 << 20;
const CONCURRENT_OBJECTS: usize = 8;
/// Maximum number of listings of the journals, if their members delete segments during the copy.
const MAX_LISTINGS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::bucket) enum Direction {
    Backup,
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

/// Copies an object. Returns whether it is damaged, or `None` if it no longer exists.
async fn copy_object(from: &Bucket, to: &Bucket, key: &str) -> anyhow::Result<Option<bool>> {
    let content = match from.get(key, MAX_OBJECT_BYTES).await {
        Err(error) if error.is_not_found() => return Ok(None),
        content => content?,
    };
    to.put(key, content.clone()).await?;
    Ok(Some(farview_journal::is_damaged(&content)))
}

/// The relation of the journal in the target to that in the source. Entries of two histories must never be mixed.
#[derive(PartialEq, Eq)]
enum Relation {
    /// Its catalog is the beginning of the other one.
    Continues,
    /// It does not exist, or is an old backup that the other one replaces.
    Replaced,
    /// Members have it, and it is not older than the backup.
    InUse,
    Conflicts,
}

/// A copy of the journals of one bucket. Their segments have been copied, and their catalogs follow after the blocks.
pub(in crate::bucket) struct JournalCopy {
    from: Bucket,
    to: Bucket,
    /// The names of the journals that the source has.
    pub(in crate::bucket) names: Vec<String>,
    /// Messages about journals that stay as they are in the target, because they have later samples.
    pub(in crate::bucket) notes: Vec<String>,
    /// Messages about journals that cannot be copied.
    pub(in crate::bucket) problems: Vec<String>,
    segments: Vec<String>,
    entries: Vec<String>,
    obsolete: Vec<String>,
    /// The objects that members replace. They need not exist.
    replaced: Vec<String>,
}

impl JournalCopy {
    /// Copies the segments.
    pub(in crate::bucket) async fn begin(from: &Bucket, to: &Bucket, direction: Direction) -> anyhow::Result<Self> {
        let mut complete = None;
        for _ in 0..MAX_LISTINGS {
            let mut copy = Self::plan(from, to, direction).await?;
            let bar = progress::bar(copy.segments.len(), "journals");
            let copies =
                stream::iter(&copy.segments).map(|key| copy_object(from, to, key)).buffered(CONCURRENT_OBJECTS);
            let copied: Vec<Option<bool>> = copies.inspect(|_| bar.inc(1)).try_collect().await?;
            bar.finish_and_clear();
            // Without one of its segments, the listed catalog is out of date.
            if !copied.contains(&None) {
                for (key, _) in copy.segments.iter().zip(copied).filter(|(_, is_damaged)| *is_damaged == Some(true)) {
                    copy.problems.push(format!("{key}: its checksum is wrong, so its samples cannot be read"));
                }
                complete = Some(copy);
                break;
            }
        }
        complete.context("segments of a journal were deleted while they were copied; run the command again")
    }

    async fn plan(from: &Bucket, to: &Bucket, direction: Direction) -> anyhow::Result<Self> {
        let sources = journals(from).await?;
        let mut targets = journals(to).await?;
        let mut copy = Self {
            from: from.clone(),
            to: to.clone(),
            names: sources.keys().filter_map(|folder| folder.rsplit('/').next()).map(str::to_owned).collect(),
            notes: Vec::new(),
            problems: Vec::new(),
            segments: Vec::new(),
            entries: Vec::new(),
            obsolete: Vec::new(),
            replaced: Vec::new(),
        };
        for (folder, source) in &sources {
            let target = targets.remove(folder).unwrap_or_default();
            let name = to.name();
            match copy.relation(source, &target, direction).await? {
                Relation::InUse => {
                    copy.notes.push(format!("{folder} stays, because {name} has the same or a newer journal"))
                }
                Relation::Conflicts => copy.problems.push(format!(
                    "{folder} is left out, because {name} already has another journal there; use an empty bucket"
                )),
                relation => {
                    let is_new = |key: &&String| relation == Relation::Replaced || !target.logs.contains(*key);
                    copy.segments.extend(source.logs.iter().filter(is_new).cloned());
                    copy.entries.extend(source.catalog.difference(&target.catalog).cloned());
                    copy.replaced.push(format!("{folder}/{}", farview_journal::LATE_BACKLOGS));
                    let surplus =
                        target.logs.difference(&source.logs).chain(target.catalog.difference(&source.catalog));
                    copy.obsolete.extend(surplus.filter(|_| direction == Direction::Backup).cloned());
                }
            }
        }
        Ok(copy)
    }

    async fn relation(&self, source: &Journal, target: &Journal, direction: Direction) -> anyhow::Result<Relation> {
        let common = source.catalog.intersection(&target.catalog).last();
        if let Some(key) = common
            && self.from.get(key, MAX_OBJECT_BYTES).await? != self.to.get(key, MAX_OBJECT_BYTES).await?
        {
            return Ok(Relation::Conflicts);
        }
        let age = target.catalog.last().cmp(&source.catalog.last());
        Ok(match direction {
            Direction::Restore if age.is_ge() => Relation::InUse,
            Direction::Backup if age.is_gt() => Relation::Conflicts,
            _ if common.is_some() => Relation::Continues,
            // The members delete old entries.
            _ if target.catalog.is_empty() || direction == Direction::Backup => Relation::Replaced,
            _ => Relation::Conflicts,
        })
    }

    /// Returns whether the target lacks a part of the journals.
    pub(in crate::bucket) fn is_needed(&self) -> bool {
        !self.entries.is_empty()
    }

    /// Copies the catalogs. They come last, so that an interrupted run leaves a journal that has everything it refers to. Returns the number
    /// of all copied objects.
    pub(in crate::bucket) async fn finish(&self) -> anyhow::Result<usize> {
        for key in self.replaced.iter().chain(&self.entries) {
            copy_object(&self.from, &self.to, key).await?;
        }
        Ok(self.segments.len() + self.entries.len())
    }

    /// Deletes the objects of a backup that the members have deleted. Their samples must be in blocks of the backup.
    pub(in crate::bucket) async fn delete_obsolete(&self) -> anyhow::Result<()> {
        for key in &self.obsolete {
            self.to.delete(key).await?;
        }
        Ok(())
    }
}
