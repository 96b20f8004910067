//! `verify`: checks the blocks of a bucket for faults, and optionally repairs them.

use super::{BucketFlags, create, fetch, time};
use anyhow::Context;
use clap::{Args, ValueEnum};
use farview_block::{BlockContent, BlockId, BlockObjects, FetchedBlock, copy, delete, download, mark_for_deletion};
use farview_block::{repair, upload};
use farview_bootstrap::Tool;
use farview_bootstrap::progress;
use farview_config::{Error, Flags, PairSpec, PathOrContent, PromDuration};
use farview_model::Labels;
use farview_objstore::Bucket;
use farview_telemetry::logs::LogFlags;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

/// Flags of `verify`.
#[derive(Debug, Args)]
pub(crate) struct Verify {
    #[command(flatten)]
    bucket: BucketFlags,
    /// Repair faults: mark duplicate blocks for deletion, and rewrite blocks with samples that are out of order, duplicated, or outside of
    /// the block's time range.
    #[arg(long = "repair", short = 'r')]
    repair: bool,
    #[command(flatten)]
    backup: PathOrContent<BackupFlag>,
    /// With 0s, --repair deletes replaced blocks immediately, which requires a backup. Otherwise they are marked for deletion, so that
    /// stores have time to drop them.
    #[arg(long = "delete-delay")]
    delete_delay: Option<PromDuration>,
    /// Issues to check for. Repeatable.
    #[arg(long = "issues", short = 'i', value_enum, value_delimiter = ',',
        default_values = ["index_known_issues", "duplicated_compaction", "overlapped_blocks"])]
    issues: Vec<Issue>,
    /// Block to check. Repeatable. By default, all blocks are checked.
    #[arg(long = "id", value_name = "ULID")]
    ids: Vec<BlockId>,
    /// Only print what --repair would change.
    #[arg(long = "dry-run")]
    dry_run: bool,
}

/// `--objstore-backup.config`
#[derive(Debug)]
struct BackupFlag;

impl PairSpec for BackupFlag {
    const NAME: &'static str = "objstore-backup.config";
    const ABOUT: &'static str =
        "YAML with the configuration of the object store for backups of the blocks that --repair replaces";
    const GROUP: &'static str = "Bucket";
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Issue {
    /// Faults found by reading every series and every chunk.
    #[value(name = "index_known_issues")]
    Index,
    /// Blocks with equal external labels and resolution that were compacted from the same blocks.
    #[value(name = "duplicated_compaction")]
    Duplicated,
    /// Blocks with equal external labels and resolution that overlap in time.
    #[value(name = "overlapped_blocks")]
    Overlapped,
}

impl Flags for Verify {
    const SERVICE: &'static str = "tools-bucket-verify";
    const ABOUT: &'static str = "Checks the blocks of a bucket for faults, and optionally repairs them.";

    fn validate(&self) -> Result<(), Error> {
        if self.deletes_immediately() && !self.backup.is_set() {
            return Err(Error::Usage("--delete-delay=0s requires a backup: set --objstore-backup.config".to_owned()));
        }
        self.bucket.validate()
    }
}

impl AsRef<LogFlags> for Verify {
    fn as_ref(&self) -> &LogFlags {
        self.bucket.as_ref()
    }
}

impl Tool for Verify {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let bucket = self.bucket.open()?;
        let backup = if self.backup.is_set() { Some(create(&self.backup)?) } else { None };
        let repairs = Repairs { bucket: &bucket, backup, at_once: self.deletes_immediately() };
        let fetched = fetch(&bucket).await?;
        let is_selected = |id: &BlockId| self.ids.is_empty() || self.ids.contains(id);
        let mut found = 0;
        for (id, why) in fetched.corrupt.iter().chain(&fetched.failed).filter(|(id, _)| is_selected(id)) {
            writeln!(out, "{id}: cannot read meta.json: {why}")?;
            found += 1;
        }
        for id in self.ids.iter().filter(|id| !fetched.blocks.contains_key(id) && !fetched.corrupt.contains_key(id)) {
            writeln!(out, "{id}: no such block")?;
            found += 1;
        }
        let mut blocks: Vec<&FetchedBlock> = fetched
            .blocks
            .iter()
            .filter(|(id, block)| {
                is_selected(id) && block.deletion.is_none() && !farview_block::is_tombstone(&block.meta)
            })
            .map(|(_, block)| block)
            .collect();
        let checked = blocks.len();
        for issue in &self.issues {
            found += match issue {
                Issue::Index => self.check_content(&repairs, &mut blocks, out).await?,
                Issue::Duplicated => self.check_duplicates(&repairs, &blocks, out).await?,
                Issue::Overlapped => check_overlaps(&blocks, out)?,
            };
        }
        writeln!(out, "{checked} blocks checked, {found} faults found")?;
        Ok(found == 0)
    }
}

impl Verify {
    fn deletes_immediately(&self) -> bool {
        self.delete_delay.is_some_and(|delay| delay.as_millis() == 0)
    }

    /// Reads every series and every chunk of all blocks. Blocks that were replaced are removed from `blocks`.
    async fn check_content(
        &self,
        repairs: &Repairs<'_>,
        blocks: &mut Vec<&FetchedBlock>,
        out: &mut dyn Write,
    ) -> anyhow::Result<usize> {
        let bar = progress::bar(blocks.len(), "reading");
        let (mut found, mut replaced) = (0, BTreeSet::new());
        for block in blocks.iter() {
            let id = block.meta.ulid;
            bar.set_message(id.to_string());
            let folder = tempfile::tempdir().context("cannot create a temporary folder for the block")?;
            let downloaded = download(repairs.bucket, block, folder.path()).await;
            let there = downloaded.is_ok();
            let verdict = match downloaded {
                Ok(()) => {
                    let path = folder.path().to_owned();
                    tokio::task::spawn_blocking(move || BlockContent::read(&path)).await?
                }
                Err(error) => Err(error),
            };
            if let Err(error) = verdict.and_then(|content| content.compare(&block.meta)) {
                found += 1;
                let done = match (self.repair && there, self.dry_run) {
                    (false, _) => String::new(),
                    (true, true) => "; would be rewritten if that repairs it".to_owned(),
                    (true, false) => match repairs.rewrite(block, folder.path()).await {
                        Ok(new) => {
                            replaced.insert(id);
                            format!("; rewritten as {new}")
                        }
                        Err(error) => format!("; not repaired: {error:#}"),
                    },
                };
                writeln!(out, "{id}: {error}{done}")?;
            }
            bar.inc(1);
        }
        bar.finish_and_clear();
        blocks.retain(|block| !replaced.contains(&block.meta.ulid));
        Ok(found)
    }

    async fn check_duplicates(
        &self,
        repairs: &Repairs<'_>,
        blocks: &[&FetchedBlock],
        out: &mut dyn Write,
    ) -> anyhow::Result<usize> {
        let mut same: BTreeMap<(Labels, i64, BTreeSet<BlockId>), Vec<&FetchedBlock>> = BTreeMap::new();
        // For blocks without sources, it is unknown what they were compacted from.
        for block in blocks.iter().filter(|block| !block.meta.compaction.sources.is_empty()) {
            let sources: BTreeSet<BlockId> = block.meta.compaction.sources.iter().copied().collect();
            let key = (block.meta.external_labels().labels().clone(), block.meta.resolution(), sources);
            same.entry(key).or_default().push(block);
        }
        let mut found = 0;
        for mut group in same.into_values().filter(|group| group.len() > 1) {
            // Keep the block with the most samples, and of equal ones the newest.
            group.sort_by_key(|block| std::cmp::Reverse((block.meta.stats.num_samples, block.meta.ulid)));
            let (kept, range) = (group[0].meta.ulid, group[0].meta.range());
            for block in group[1..].iter().filter(|block| block.meta.range().overlaps(range)) {
                let id = block.meta.ulid;
                found += 1;
                if !self.repair {
                    writeln!(out, "{id}: compacted from the same blocks as {kept}")?;
                } else if self.dry_run {
                    writeln!(out, "{id}: compacted from the same blocks as {kept}; would be marked for deletion")?;
                } else {
                    let done = repairs.retire(block, format!("compacted from the same blocks as {kept}")).await?;
                    writeln!(out, "{id}: compacted from the same blocks as {kept}; {done}")?;
                }
            }
        }
        Ok(found)
    }
}

/// Maximum number of files uploaded concurrently.
const FILES_AT_ONCE: usize = 4;

/// The settings for repairs.
struct Repairs<'a> {
    bucket: &'a Bucket,
    /// Bucket for copies of the replaced blocks.
    backup: Option<Bucket>,
    /// Whether replaced blocks are deleted immediately instead of being marked for deletion.
    at_once: bool,
}

impl Repairs<'_> {
    /// Backs up a block, and deletes it or marks it for deletion. Returns which of the two was done.
    async fn retire(&self, block: &FetchedBlock, details: String) -> anyhow::Result<&'static str> {
        let id = block.meta.ulid;
        if let Some(backup) = &self.backup {
            copy(self.bucket, backup, block).await?;
        }
        if self.at_once {
            delete(self.bucket, id).await?;
            return Ok("deleted");
        }
        mark_for_deletion(self.bucket, id, details).await?;
        Ok("marked for deletion")
    }

    /// Uploads a repaired copy of the block whose files are in `folder`, and removes the old block.
    async fn rewrite(&self, block: &FetchedBlock, folder: &Path) -> anyhow::Result<BlockId> {
        let into = tempfile::tempdir()?;
        let (from, to, meta) = (folder.to_owned(), into.path().to_owned(), Arc::clone(&block.meta));
        let new = tokio::task::spawn_blocking(move || repair(&from, &to, &meta)).await??;
        upload(self.bucket, into.path(), &new, FILES_AT_ONCE, &BlockObjects::default()).await?;
        self.retire(block, format!("rewritten as {}", new.ulid)).await?;
        Ok(new.ulid)
    }
}

/// Reports blocks with equal external labels and resolution that overlap in time.
fn check_overlaps(blocks: &[&FetchedBlock], out: &mut dyn Write) -> anyhow::Result<usize> {
    let mut groups: BTreeMap<(Labels, i64), Vec<&FetchedBlock>> = BTreeMap::new();
    for block in blocks {
        groups.entry((block.meta.external_labels().labels().clone(), block.meta.resolution())).or_default().push(block);
    }
    let mut found = 0;
    for mut group in groups.into_values() {
        group.sort_by_key(|block| (block.meta.min_time, block.meta.ulid));
        // Compare each block with the earlier one that ends last, which has the largest overlap.
        let mut furthest: Option<&FetchedBlock> = None;
        for block in group {
            if let Some(other) = furthest.filter(|other| other.meta.range().overlaps(block.meta.range())) {
                let (id, from) = (block.meta.ulid, time(block.meta.min_time));
                let until = time(block.meta.max_time.min(other.meta.max_time));
                writeln!(out, "{id}: overlaps {} from {from} until {until}", other.meta.ulid)?;
                found += 1;
            }
            if furthest.is_none_or(|other| other.meta.max_time < block.meta.max_time) {
                furthest = Some(block);
            }
        }
    }
    Ok(found)
}
