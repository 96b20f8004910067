//! Copies the journals of receivers and rulers while their members run.
//!
//! The catalog of a journal is listed first, then its logs, and the blocks last. So each log of the copied catalog has at least the segments
//! that it had then, and each cut that is done has its blocks. Snapshots are left out, because they may be newer than the logs.
//!
//! The objects of a log have no gaps until its samples are in blocks, so a gap is a lost segment. Only an earlier copy shows that the last one is
//! lost: the backup for the bucket, and the state for the backup.

pub(super) mod lost;

use anyhow::Context;
use farview_block::JOURNALS;
use farview_bootstrap::progress;
use farview_journal::{BucketStorage, Catalog, DECLARED_GONE, JournalError, LATE_BACKLOGS};
use farview_objstore::Bucket;
use futures::{StreamExt, TryStreamExt, stream};
use lost::BlockBuckets;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum size of an object of a journal, in bytes.
const MAX_OBJECT_BYTES: u64 = 512 << 20;
const CONCURRENT_OBJECTS: usize = 8;
/// Maximum number of listings of the journals, if their members delete segments during the copy.
const MAX_LISTINGS: usize = 3;
/// Maximum number of lost segments that are named for one log.
const MAX_GAPS: usize = 20;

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
    /// Those of `logs` that end their log.
    end_markers: BTreeSet<String>,
    /// The folders of the logs whose samples are not in blocks yet, each with a slash at its end.
    unflushed: Vec<String>,
    /// The reason why members cannot read the catalog.
    damage: Option<String>,
}

impl Journal {
    /// Returns the keys of the objects in the folder of a log.
    fn objects<'a>(&'a self, log: &'a str) -> impl Iterator<Item = &'a String> {
        self.logs.range(log.to_owned()..).take_while(move |key| key.starts_with(log))
    }

    /// Returns whether a log has its end marker before a key.
    fn has_ended_before(&self, log: &str, key: &str) -> bool {
        self.end_markers.range(log.to_owned()..key.to_owned()).next().is_some()
    }

    /// Returns the keys that the unflushed logs lack before their last object, or before the last one of an `earlier` copy.
    fn gaps(&self, earlier: &Self) -> Vec<String> {
        let mut gaps = Vec::new();
        for log in &self.unflushed {
            let numbers = self.objects(log).chain(earlier.objects(log).filter(|key| !self.has_ended_before(log, key)));
            let last = numbers.filter_map(|key| key[log.len()..].parse::<u64>().ok()).max().unwrap_or(0);
            let expected = (1..=last).map(|number| format!("{log}{number:010}"));
            gaps.extend(expected.filter(|key| !self.logs.contains(key)).take(MAX_GAPS));
        }
        gaps
    }

    /// Describes the objects that it has lost in `bucket`.
    fn losses(&self, bucket: &Bucket, earlier: &Self) -> Vec<String> {
        self.gaps(earlier).iter().map(|key| missing(bucket, key)).chain(self.damage.clone()).collect()
    }

    /// Returns the keys whose loss would leave no gap.
    fn last_objects(&self) -> impl Iterator<Item = &String> {
        self.unflushed.iter().filter_map(|log| self.objects(log).last()).chain(self.catalog.last())
    }
}

fn missing(bucket: &Bucket, key: &str) -> String {
    format!("{key}: it is missing in {}, so samples of the journal cannot be read there", bucket.name())
}

fn damaged(key: &str) -> String {
    format!("{key}: its checksum is wrong, so its samples cannot be read")
}

async fn exists(bucket: &Bucket, key: &str) -> anyhow::Result<bool> {
    match bucket.size(key).await {
        Err(error) if error.is_not_found() => Ok(false),
        size => Ok(size.map(|_| true)?),
    }
}

/// Describes those of the last objects of a state's journals that a backup has lost.
pub(in crate::bucket) async fn lost_ends(backup: &Bucket, keys: &[String]) -> anyhow::Result<Vec<String>> {
    let mut lost = Vec::new();
    for key in keys {
        if !exists(backup, key).await? {
            lost.push(missing(backup, key));
        }
    }
    Ok(lost)
}

/// Reads the segments of a bucket whose samples are not in blocks yet. Describes those that are missing or damaged.
pub(in crate::bucket) async fn find_faults(bucket: &Bucket) -> anyhow::Result<Vec<String>> {
    let mut faults = Vec::new();
    for journal in journals(bucket).await?.values() {
        faults.extend(journal.losses(bucket, &Journal::default()));
        let keys = Vec::from_iter(journal.unflushed.iter().flat_map(|log| journal.objects(log)).cloned());
        let check = |key: String| async move {
            let content = read(bucket, &key).await?;
            anyhow::Ok(content.filter(|content| farview_journal::is_damaged(content)).map(|_| damaged(&key)))
        };
        let found: Vec<_> = stream::iter(keys).map(check).buffered(CONCURRENT_OBJECTS).try_collect().await?;
        faults.extend(found.into_iter().flatten());
    }
    Ok(faults)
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
    // Each segment is larger.
    let marker_size = farview_journal::end_marker().len() as u64;
    for (folder, journal) in &mut all {
        let (logs, last) = (format!("{folder}/logs"), journal.catalog.last().and_then(|key| key.rsplit('/').next()));
        // All numbers have ten digits.
        for object in bucket.list(&logs).await?.into_iter().filter(|object| object.key.rsplit('/').nth(1) <= last) {
            journal.end_markers.extend((object.size == marker_size).then(|| object.key.clone()));
            journal.logs.insert(object.key);
        }
        // No member has deleted a segment of a log that is still unflushed after the listing.
        let name = folder.strip_prefix(JOURNALS).unwrap_or_default().trim_start_matches('/');
        match Catalog::new(Arc::new(BucketStorage::new(bucket, name))).unflushed_logs().await {
            Ok(numbers) => journal.unflushed = numbers.iter().map(|log| format!("{logs}/{log:010}/")).collect(),
            Err(error @ JournalError::Damaged { .. }) => {
                journal.damage = Some(format!("{folder} in {}: {error}", bucket.name()));
            }
            Err(error) => return Err(error.into()),
        }
        // A listing of a folder can miss a new segment, and show the next one.
        for key in journal.gaps(&Journal::default()) {
            if exists(bucket, &key).await? {
                journal.logs.insert(key);
            }
        }
    }
    Ok(all)
}

async fn read(bucket: &Bucket, key: &str) -> anyhow::Result<Option<bytes::Bytes>> {
    match bucket.get(key, MAX_OBJECT_BYTES).await {
        Err(error) if error.is_not_found() => Ok(None),
        content => Ok(Some(content?)),
    }
}

/// Copies an object. Returns whether it is no valid segment, or `None` if it no longer exists.
async fn copy_object(from: &Bucket, to: &Bucket, key: &str) -> anyhow::Result<Option<bool>> {
    let Some(content) = read(from, key).await? else { return Ok(None) };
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
    /// Messages about journals that stay in the target because they have later samples, and about their repair.
    pub(in crate::bucket) notes: Vec<String>,
    /// Messages about journals that cannot be copied.
    pub(in crate::bucket) problems: Vec<String>,
    /// The keys of the last entry and the last segments of each journal that is copied.
    pub(in crate::bucket) ends: Vec<String>,
    segments: Vec<String>,
    entries: Vec<String>,
    obsolete: Vec<String>,
    /// The objects that members replace. They need not exist.
    replaced: Vec<String>,
}

impl JournalCopy {
    /// Copies the segments. Those that members have [given up](lost) become blocks.
    pub(in crate::bucket) async fn begin(
        from: &Bucket,
        to: &Bucket,
        blocks: BlockBuckets<'_>,
        direction: Direction,
    ) -> anyhow::Result<Self> {
        let mut complete = None;
        for _ in 0..MAX_LISTINGS {
            let mut copy = Self::prepare(from, to, blocks, direction).await?;
            let bar = progress::bar(copy.segments.len(), "journals");
            let copies =
                stream::iter(&copy.segments).map(|key| copy_object(from, to, key)).buffered(CONCURRENT_OBJECTS);
            let copied: Vec<Option<bool>> = copies.inspect(|_| bar.inc(1)).try_collect().await?;
            bar.finish_and_clear();
            // Without one of its segments, the listed catalog is out of date.
            if !copied.contains(&None) {
                for (key, _) in copy.segments.iter().zip(copied).filter(|(_, is_damaged)| *is_damaged == Some(true)) {
                    copy.problems.push(damaged(key));
                }
                complete = Some(copy);
                break;
            }
        }
        complete.context("segments of a journal were deleted while they were copied; run the command again")
    }

    /// Saves the lost segments, and finds the objects to copy.
    async fn prepare(
        from: &Bucket,
        to: &Bucket,
        blocks: BlockBuckets<'_>,
        direction: Direction,
    ) -> anyhow::Result<Self> {
        let sources = journals(from).await?;
        let mut targets = journals(to).await?;
        let mut copy = Self {
            from: from.clone(),
            to: to.clone(),
            names: sources.keys().filter_map(|folder| folder.rsplit('/').next()).map(str::to_owned).collect(),
            notes: Vec::new(),
            problems: Vec::new(),
            ends: Vec::new(),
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
                    copy.notes.push(format!("{folder} stays, because {name} has the same or a newer journal"));
                    if !source.catalog.is_disjoint(&target.catalog) {
                        let repaired = lost::put_back(from, to, &target, source).await?;
                        copy.notes.extend(repaired.iter().map(|key| format!("{key}: restored")));
                        copy.salvage(from, lost::given_up(to, folder, &target, source).await?, blocks).await?;
                    }
                }
                Relation::Conflicts => copy.problems.push(format!(
                    "{folder} is left out, because {name} already has another journal there; use an empty bucket"
                )),
                relation => {
                    if direction == Direction::Backup && relation == Relation::Continues {
                        copy.salvage(to, lost::given_up(from, folder, source, &target).await?, blocks).await?;
                    }
                    let is_new = |key: &&String| {
                        let known = if source.end_markers.contains(*key) { &target.end_markers } else { &target.logs };
                        relation == Relation::Replaced || !known.contains(*key)
                    };
                    copy.segments.extend(source.logs.iter().filter(is_new).cloned());
                    copy.entries.extend(source.catalog.difference(&target.catalog).cloned());
                    copy.replaced.extend([LATE_BACKLOGS, DECLARED_GONE].map(|name| format!("{folder}/{name}")));
                    copy.ends.extend(source.last_objects().cloned());
                    let earlier = if relation == Relation::Continues { &target } else { &Journal::default() };
                    copy.problems.extend(source.losses(from, earlier));
                    let surplus =
                        target.logs.difference(&source.logs).chain(target.catalog.difference(&source.catalog));
                    copy.obsolete.extend(surplus.filter(|_| direction == Direction::Backup).cloned());
                }
            }
        }
        Ok(copy)
    }

    async fn salvage(
        &mut self,
        backup: &Bucket,
        keys: BTreeSet<String>,
        blocks: BlockBuckets<'_>,
    ) -> anyhow::Result<()> {
        let (samples, unreadable) = lost::salvage(backup, &keys, blocks).await?;
        if samples > 0 {
            self.notes.push(format!("{samples} samples that the journal has lost are in new blocks"));
        }
        self.problems.extend(unreadable.iter().map(|key| damaged(key)));
        Ok(())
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

    /// Deletes the objects of a backup that the members have deleted. Their samples must be in blocks of the backup, and there
    /// must be no [problems](Self::problems).
    pub(in crate::bucket) async fn delete_obsolete(&self) -> anyhow::Result<()> {
        for key in &self.obsolete {
            self.to.delete(key).await?;
        }
        Ok(())
    }
}
