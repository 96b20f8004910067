//! Saves the samples of segments that the bucket has lost, and that a backup still has.
//!
//! Members wait an hour for a lost segment, and `restore` can put it back in that time. Afterwards they write their blocks without it. They
//! do not notice the loss of the last segments of a log, and write the end marker in their place. Such segments become blocks with late samples.
//! So do the logs of a cut whose blocks are lost before a backup has copied them.
//!
//! For example, a backup copies segment 7 at 12:00. The bucket loses it, and the members skip it at 15:00. The next backup writes it as a
//! block of the backup, and fails until `restore` has copied that block.
//!
//! The invariant: a segment leaves a backup only after members have read it and written blocks of its cut, or after it has become a block.

use super::listing::{CONCURRENT_OBJECTS, Journal, damaged, read};
use farview_block::lineage::{former_sources, sources};
use farview_block::{BlockId, FetchedBlock, Inventory};
use farview_journal::{BucketBlocks, Cut, JournalMetrics, block_source, entries, is_damaged};
use farview_model::{Labels, TimeRange};
use farview_objstore::Bucket;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// The `thanos.source` of the blocks that are made from lost segments.
const SOURCE: &str = "bucket.salvage";
/// Size of the segments from which a further block begins, in bytes.
const MAX_BYTES: usize = 32 << 20;

/// The buckets for the blocks of lost segments. The journal may be in another one.
#[derive(Clone, Copy)]
pub(in crate::bucket) struct BlockBuckets<'a> {
    /// The bucket of the services.
    pub(in crate::bucket) live: &'a Bucket,
    pub(in crate::bucket) backup: &'a Bucket,
    /// Whether the blocks are written to the backup.
    pub(in crate::bucket) is_backup: bool,
    /// The names of the journals whose blocks belong there; empty if these are unknown. Installations can share a bucket for journals.
    pub(in crate::bucket) own: &'a BTreeSet<String>,
}

/// The messages about a copy of journals.
#[derive(Default)]
pub(in crate::bucket) struct Report {
    pub(in crate::bucket) notes: Vec<String>,
    pub(in crate::bucket) problems: Vec<String>,
    pub(super) has_added_samples: bool,
}

/// A journal in the bucket of its members, and its copy in a backup.
#[derive(Clone, Copy)]
pub(super) struct Comparison<'a> {
    pub(super) folder: &'a str,
    pub(super) bucket: &'a Bucket,
    pub(super) live: &'a Journal,
    pub(super) backup: &'a Bucket,
    pub(super) saved: &'a Journal,
    pub(super) blocks: BlockBuckets<'a>,
}

/// The keys of the objects of a log, and its cut.
struct Log<'a> {
    keys: Vec<String>,
    cut: &'a Cut,
}

impl<'a> Log<'a> {
    fn of(journal: &Journal, folder: &str, cut: &'a Cut) -> Self {
        Self { keys: journal.objects(folder).cloned().collect(), cut }
    }
}

/// Returns the folder of the log of a segment, with a slash at its end.
fn log_of(key: &str) -> &str {
    key.trim_end_matches(|letter: char| letter.is_ascii_digit())
}

impl Comparison<'_> {
    /// Copies the entries that are lost or damaged before the end of the catalog into the bucket.
    pub(super) async fn put_back_entries(&self, report: &mut Report) -> anyhow::Result<()> {
        // Members delete old entries, and only read the first one of them.
        let count = if self.live.damage.is_some() { usize::MAX } else { 1 };
        let is_intact = |entry: &bytes::Bytes| entries::id(entry).is_some();
        for key in self.saved.catalog.iter().take(count).filter(|key| Some(*key) <= self.live.catalog.last()) {
            if read(self.bucket, key).await?.filter(is_intact).is_none()
                && let Some(entry) = read(self.backup, key).await?.filter(is_intact)
            {
                self.bucket.put(key, entry).await?;
                report.notes.push(format!("{key}: restored"));
            }
        }
        Ok(())
    }

    /// Copies the segments that members still wait for into the bucket.
    pub(super) async fn put_back_segments(&self, report: &mut Report) -> anyhow::Result<()> {
        let keys = self
            .live
            .unflushed
            .keys()
            .flat_map(|log| self.saved.objects(log).filter(|key| !self.live.has_ended_before(log, key)));
        let check = |key: String| async move {
            anyhow::Ok((read(self.bucket, &key).await?.map(|content| is_damaged(&content)), key))
        };
        let checks = stream::iter(Vec::from_iter(keys.cloned())).map(check).buffered(CONCURRENT_OBJECTS);
        for (found, key) in
            checks.try_collect::<Vec<_>>().await?.into_iter().filter(|(damage, _)| *damage != Some(false))
        {
            let Some(content) = intact(self.backup, &key, read(self.backup, &key).await?, report) else { continue };
            match found {
                Some(_) => self.bucket.put(&key, content).await?,
                None => {
                    let is_created = self.bucket.create(&key, content).await?;
                    anyhow::ensure!(is_created, "a member has ended its log at {key}; run the command again");
                }
            }
            report.notes.push(format!("{key}: restored"));
        }
        Ok(())
    }

    /// Reads the entries of the members' catalog that are `wanted`.
    async fn live_entries(&self, wanted: impl Fn(&String) -> bool) -> anyhow::Result<Vec<bytes::Bytes>> {
        let keys = Vec::from_iter(self.live.catalog.iter().filter(|key| wanted(key)).cloned());
        let reads =
            stream::iter(keys).map(|key| async move { read(self.bucket, &key).await }).buffered(CONCURRENT_OBJECTS);
        Ok(reads.try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
    }

    /// Returns the keys of the saved segments that members have gone on without. The backup lacks the `new` entries.
    fn given_up(&self, new: &[bytes::Bytes]) -> BTreeSet<String> {
        let Self { folder, live, saved, .. } = *self;
        let skipped = new.iter().filter_map(|entry| entries::skipped_segment(entry));
        let mut lost =
            BTreeSet::from_iter(skipped.map(|key| format!("{folder}/{key}")).filter(|key| saved.logs.contains(key)));
        for end in live.end_markers.difference(&saved.end_markers) {
            lost.extend(saved.objects(log_of(end)).filter(|key| *key >= end).cloned());
        }
        &lost - &saved.end_markers
    }

    /// Writes the saved samples as blocks that are neither in the journal of the members nor in their blocks.
    pub(super) async fn salvage(&self, report: &mut Report) -> anyhow::Result<()> {
        let is_flushed = |log: &&String| self.live.damage.is_none() && !self.live.unflushed.contains_key(*log);
        let new = self.live_entries(|key| !self.saved.catalog.contains(key)).await?;
        self.salvage_logs(self.saved.unflushed.keys().filter(is_flushed).collect(), &new, report).await?;
        let keys = Vec::from_iter(self.given_up(&new));
        if !keys.is_empty() && self.is_own() {
            let known = self.known_sources().await?;
            for of_log in Vec::from_iter(keys.chunk_by(|a, b| log_of(a) == log_of(b))) {
                self.write_blocks(self.backup, of_log, |source, _| known.contains(&source), report).await?;
            }
        }
        Ok(())
    }

    /// Writes those streams of some saved logs as blocks for which the block of their cut does not exist.
    pub(super) async fn salvage_logs(
        &self,
        logs: Vec<&String>,
        later: &[bytes::Bytes],
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let logs = logs.into_iter().map(|log| Log::of(self.saved, log, &self.saved.unflushed[log])).collect();
        self.write_logs(self.backup, logs, later, report).await
    }

    /// Does the same for the flushed logs that the members still have.
    pub(super) async fn flush_again(&self, times: TimeRange, report: &mut Report) -> anyhow::Result<()> {
        let flushed = self.live.flushed.iter().filter(|(_, cut)| cut.range().overlaps(times));
        let logs = Vec::from_iter(flushed.map(|(log, cut)| Log::of(self.live, log, cut)));
        let first = logs.iter().map(|log| log.cut.number()).min().unwrap_or(u64::MAX);
        let later =
            self.live_entries(|key| key.rsplit('/').next().and_then(|name| name.parse().ok()) > Some(first)).await?;
        self.write_logs(self.bucket, logs, &later, report).await
    }

    /// Writes the lost streams of logs. A log can have many gigabytes. It is not read if one of the `later` entries of the catalog names the
    /// blocks of its cut, and all of these exist.
    async fn write_logs(
        &self,
        from: &Bucket,
        logs: Vec<Log<'_>>,
        later: &[bytes::Bytes],
        report: &mut Report,
    ) -> anyhow::Result<()> {
        if logs.is_empty() || !self.is_own() {
            return Ok(());
        }
        let known = self.known_sources().await?;
        let first = format!("{}/{}", self.folder, entries::first_key());
        let origins = [read(self.bucket, &first).await?, read(self.backup, &first).await?];
        let id = origins[1].as_deref().and_then(entries::id);
        let origins = origins.iter().flatten().filter(|entry| entries::id(entry) == id);
        // Earlier versions take only the ID.
        let origins = Vec::from_iter(origins.filter_map(|entry| entries::origin(entry)).chain(id.clone()));
        let written = BTreeMap::from_iter(later.iter().filter_map(|entry| entries::written_sources(entry)));
        for log in logs {
            let has_block = |external: &Labels| {
                origins.iter().any(|origin| known.contains(&block_source(origin, log.cut, external)))
            };
            if written.get(&log.cut.number()).is_none_or(|sources| !sources.iter().all(|source| known.contains(source)))
            {
                let is_known = |source: BlockId, external: &Labels| known.contains(&source) || has_block(external);
                self.write_blocks(from, &log.keys, is_known, report).await?;
            }
        }
        Ok(())
    }

    fn is_own(&self) -> bool {
        self.blocks.own.is_empty() || self.blocks.own.contains(self.folder.rsplit('/').next().unwrap_or_default())
    }

    async fn known_sources(&self) -> anyhow::Result<BTreeSet<BlockId>> {
        let mut known = stored_sources(&Inventory::read(self.blocks.live).await?);
        known.extend(stored_sources(&Inventory::read(self.blocks.backup).await?));
        Ok(known)
    }

    /// Writes segments of one log as blocks.
    async fn write_blocks(
        &self,
        from: &Bucket,
        keys: &[String],
        is_known: impl Fn(BlockId, &Labels) -> bool,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let target = if self.blocks.is_backup { self.blocks.backup } else { self.blocks.live };
        let scratch = tempfile::tempdir()?;
        let blocks = BucketBlocks::new(target, scratch.path().join("blocks"), SOURCE, JournalMetrics::default())?;
        let mut segments = Vec::new();
        let mut samples = 0;
        for keys in keys.chunks(CONCURRENT_OBJECTS) {
            let found = futures::future::try_join_all(keys.iter().map(|key| read(from, key))).await?;
            segments.extend(keys.iter().zip(found).filter_map(|(key, content)| intact(from, key, content, report)));
            if segments.iter().map(bytes::Bytes::len).sum::<usize>() >= MAX_BYTES {
                samples += blocks.write_segments(&std::mem::take(&mut segments), &is_known).await?;
            }
        }
        samples += blocks.write_segments(&segments, &is_known).await?;
        if samples > 0 {
            report.has_added_samples = true;
            report.notes.push(format!(
                "{}: {samples} lost samples are in new blocks in {}",
                self.folder,
                target.name()
            ));
        }
        Ok(())
    }
}

/// Returns the content of a segment, or reports that it is damaged.
fn intact(from: &Bucket, key: &str, content: Option<bytes::Bytes>, report: &mut Report) -> Option<bytes::Bytes> {
    let content = content.filter(|content| !is_damaged(content));
    report.problems.extend(content.is_none().then(|| format!("{} from {}", damaged(key), from.name())));
    content
}

/// Returns the sources of the intact blocks of a bucket. A block with a deletion mark is not lost, and neither is one that was rewritten.
fn stored_sources(bucket: &Inventory) -> BTreeSet<BlockId> {
    let intact = bucket.described().filter(|(_, block)| block.is_intact()).map(|(_, block)| &block.meta);
    intact.flat_map(|meta| sources(meta).iter().copied().chain(former_sources(meta))).collect()
}

/// Returns whether a block was made from lost segments.
pub(in crate::bucket) fn is_salvaged(block: &FetchedBlock) -> bool {
    block.meta.thanos.as_ref().is_some_and(|thanos| thanos.source.0 == SOURCE)
}

/// Returns those blocks of a backup from lost segments that are `wanted`, and whose samples the bucket lacks.
pub(in crate::bucket) fn unrestored(
    backup: &Inventory,
    bucket: &Inventory,
    wanted: impl Fn(BlockId) -> bool,
) -> BTreeSet<BlockId> {
    let stored = std::cell::LazyCell::new(|| stored_sources(bucket));
    let is_unrestored = |block: &&FetchedBlock| {
        is_salvaged(block)
            && wanted(block.meta.ulid)
            && !sources(&block.meta).iter().all(|source| stored.contains(source))
    };
    backup.blocks.blocks.values().filter(is_unrestored).map(|block| block.meta.ulid).collect()
}
