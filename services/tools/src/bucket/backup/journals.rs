//! Copies the journals of receivers and rulers while their members run.
//!
//! The catalog of a journal is listed first, then its logs, and the blocks last. So each log of the copied catalog has at least the segments
//! that it had then, and each cut that is done has its blocks. Snapshots are left out, because they may be newer than the logs.

mod listing;
pub(super) mod lost;

pub(in crate::bucket) use listing::{find_faults, lost_ends};

use anyhow::Context;
use farview_bootstrap::progress;
use farview_journal::{DECLARED_GONE, LATE_BACKLOGS, entries};
use farview_model::TimeRange;
use farview_objstore::Bucket;
use futures::{StreamExt, TryStreamExt, stream};
use listing::{CONCURRENT_OBJECTS, Journal, damaged, journals, read};
use lost::{BlockBuckets, Comparison, Report};

/// Maximum number of listings of the journals, if their members delete segments during the copy.
const MAX_LISTINGS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::bucket) enum Direction {
    Backup,
    /// Restores the journals that can have samples of these times.
    Restore(TimeRange),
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
    pub(in crate::bucket) report: Report,
    /// The keys of the last entry and the last segments of each journal that is copied.
    pub(in crate::bucket) ends: Vec<String>,
    /// The starts of the windows whose samples these journals have not written to blocks, in ms.
    pub(in crate::bucket) open_windows: Vec<i64>,
    segments: Vec<String>,
    entries: Vec<String>,
    obsolete: Vec<String>,
    /// The objects that members replace. They need not exist.
    replaced: Vec<String>,
    /// The keys of the first entries of the journals that go back to the state of their backup.
    restored: Vec<String>,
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
                    copy.report.problems.push(damaged(key));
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
        let mut sources = journals(from).await?;
        if let Direction::Restore(times) = direction
            && times.maxt < i64::MAX
        {
            sources.retain(|_, journal| journal.unflushed.values().any(|cut| cut.range().overlaps(times)));
        }
        let mut targets = journals(to).await?;
        let mut copy = Self {
            from: from.clone(),
            to: to.clone(),
            names: sources.keys().filter_map(|folder| folder.rsplit('/').next()).map(str::to_owned).collect(),
            report: Report::default(),
            restored: Vec::new(),
            ends: Vec::new(),
            open_windows: Vec::new(),
            segments: Vec::new(),
            entries: Vec::new(),
            obsolete: Vec::new(),
            replaced: Vec::new(),
        };
        for (folder, source) in &sources {
            let target = targets.remove(folder).unwrap_or_default();
            match direction {
                Direction::Backup => {
                    let both = Comparison { folder, bucket: from, live: source, backup: to, saved: &target, blocks };
                    copy.prepare_backup(both).await?;
                }
                Direction::Restore(times) => {
                    let both = Comparison { folder, bucket: to, live: &target, backup: from, saved: source, blocks };
                    copy.prepare_restore(both, times).await?;
                }
            }
        }
        Ok(copy)
    }

    async fn prepare_backup(&mut self, both: Comparison<'_>) -> anyhow::Result<()> {
        let Comparison { folder, live, saved, .. } = both;
        match self.relation(live, saved, Direction::Backup).await? {
            Relation::Continues => {
                both.flush_again(TimeRange::ALL, &mut self.report).await?;
                both.salvage(&mut self.report).await?;
                self.add(folder, live, saved);
                self.add_changed(live, saved).await?;
            }
            Relation::Replaced => {
                both.flush_again(TimeRange::ALL, &mut self.report).await?;
                self.add(folder, live, &Journal::default());
            }
            Relation::InUse | Relation::Conflicts => {
                self.report.problems.push(format!(
                    "{folder} is left out, because the backup has another or a newer journal there; run 'farview tools bucket restore' \
                     if the bucket has lost it"
                ));
                return Ok(());
            }
        }
        self.obsolete.extend(saved.logs.difference(&live.logs).chain(saved.catalog.difference(&live.catalog)).cloned());
        Ok(())
    }

    async fn prepare_restore(&mut self, both: Comparison<'_>, times: TimeRange) -> anyhow::Result<()> {
        let Comparison { folder, bucket, live, saved, .. } = both;
        let name = bucket.name();
        let relation = self.relation(saved, live, Direction::Restore(times)).await?;
        if relation == Relation::Conflicts {
            both.salvage_logs(saved.unflushed.keys().collect(), &[], &mut self.report).await?;
            self.report.problems.push(format!(
                "{folder}: {name} already has another journal there, so the samples of this one are restored as blocks; remove this \
                 folder from the backup, so that the next backup can copy the other journal"
            ));
            return Ok(());
        }
        both.put_back_entries(&mut self.report).await?;
        let live = &journals(bucket).await?.remove(folder).unwrap_or_default();
        let both = Comparison { live, ..both };
        both.put_back_segments(&mut self.report).await?;
        if relation != Relation::InUse {
            self.add(folder, saved, live);
            self.restored.push(format!("{folder}/{}", entries::first_key()));
            return Ok(());
        }
        self.report.notes.push(format!("{folder} stays, because {name} has the same or a newer journal"));
        if live.damage.is_none() {
            both.flush_again(times, &mut self.report).await?;
            both.salvage(&mut self.report).await?;
        }
        let repaired = journals(bucket).await?.remove(folder).unwrap_or_default();
        self.report.problems.extend(repaired.losses(bucket, &Journal::default()));
        Ok(())
    }

    /// Adds the objects of a journal that an `earlier` state of it lacks.
    fn add(&mut self, folder: &str, source: &Journal, earlier: &Journal) {
        self.segments.extend(source.logs.difference(&earlier.logs).cloned());
        self.entries.extend(source.catalog.difference(&earlier.catalog).cloned());
        self.replaced.extend([LATE_BACKLOGS, DECLARED_GONE].map(|name| format!("{folder}/{name}")));
        self.ends.extend(source.last_objects().cloned());
        self.open_windows.extend(source.unflushed.values().map(|cut| cut.range().mint));
        self.report.problems.extend(source.losses(&self.from, earlier));
    }

    /// Adds the objects that have another size in the backup, unless they are damaged in the bucket.
    async fn add_changed(&mut self, live: &Journal, saved: &Journal) -> anyhow::Result<()> {
        for (key, size) in &live.sizes {
            if saved.sizes.get(key).is_none_or(|other| other == size) {
                continue;
            }
            if read(&self.from, key).await?.is_none_or(|content| !farview_journal::is_damaged(&content)) {
                self.segments.push(key.clone());
            } else if live.unflushed.keys().any(|log| key.starts_with(log)) {
                self.report.problems.push(damaged(key));
            }
        }
        Ok(())
    }

    /// Returns whether the last entry that is readable in both journals is the same one, if there is such an entry.
    async fn have_one_history(&self, source: &Journal, target: &Journal) -> anyhow::Result<Option<bool>> {
        for key in source.catalog.iter().rev().filter(|key| target.catalog.contains(*key)) {
            let both = [read(&self.from, key).await?, read(&self.to, key).await?];
            if let [Some(own), Some(other)] = both.map(|entry| entries::id(&entry?)) {
                return Ok(Some(own == other));
            }
        }
        Ok(None)
    }

    async fn relation(&self, source: &Journal, target: &Journal, direction: Direction) -> anyhow::Result<Relation> {
        let common = self.have_one_history(source, target).await?;
        if common == Some(false) {
            return Ok(Relation::Conflicts);
        }
        let age = target.catalog.last().cmp(&source.catalog.last());
        Ok(match direction {
            Direction::Restore(_) if age.is_ge() && common.is_some() => Relation::InUse,
            Direction::Backup if age.is_gt() => Relation::Conflicts,
            _ if common.is_some() => Relation::Continues,
            // The members delete old entries.
            _ if target.catalog.is_empty() || direction == Direction::Backup => Relation::Replaced,
            _ => Relation::Conflicts,
        })
    }

    /// Returns whether the target lacks a part of the journals.
    pub(in crate::bucket) fn is_needed(&self) -> bool {
        !self.entries.is_empty() || self.report.has_added_samples
    }

    /// Copies the catalogs. They come last, so that an interrupted run leaves a journal that has everything it refers to. Returns the number
    /// of all copied objects.
    pub(in crate::bucket) async fn finish(&self) -> anyhow::Result<usize> {
        for key in &self.restored {
            if let Some(first) = read(&self.from, key).await?.and_then(|first| entries::restored(&first, self.to.now()))
            {
                self.to.put(key, first).await?;
            }
        }
        for key in self.replaced.iter().chain(&self.entries).filter(|key| !self.restored.contains(key)) {
            copy_object(&self.from, &self.to, key).await?;
        }
        Ok(self.segments.len() + self.entries.len())
    }

    /// Deletes the objects of a backup that the members have deleted. Their samples must be in blocks of the backup, and there
    /// must be no [problems](Report::problems).
    pub(in crate::bucket) async fn delete_obsolete(&self) -> anyhow::Result<()> {
        for key in &self.obsolete {
            self.to.delete(key).await?;
        }
        Ok(())
    }
}
