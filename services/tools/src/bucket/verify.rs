//! `verify`: checks the blocks and journals of a bucket for faults, and optionally repairs the blocks.

use super::backup::states::States;
use super::backup::{Buckets, journals};
use super::{BucketFlags, create, time};
use anyhow::Context;
use clap::{Args, ValueEnum};
use farview_block::inventory::Entry;
use farview_block::inventory::garbage::Policy;
use farview_block::rewrite::Rewrite;
use farview_block::{
    BlockContent, BlockError, BlockId, BlockKind, BlockObjects, BlockState, DeletionMark, FetchedBlock, Holders,
    Inventory, MarkReason, Mirror, change, checksums, download, upload,
};
use farview_bootstrap::Tool;
use farview_bootstrap::progress;
use farview_config::{Error, Flags, PairSpec, PathOrContent, PromDuration};
use farview_model::Labels;
use farview_model::error::with_causes;
use farview_model::number::counted;
use farview_objstore::Bucket;
use farview_telemetry::logs::LogFlags;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

/// Flags of `verify`.
#[derive(Debug, Args)]
pub(crate) struct Verify {
    #[command(flatten)]
    bucket: BucketFlags,
    /// Repair faults: mark blocks for deletion whose data are in intact ones, and rewrite blocks with samples that are out of order,
    /// duplicated, or outside of the block's time range.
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
        let mut inventory = Inventory::read(&bucket).await?;
        // The states of a backup have different blocks with the same samples, for example from before and after a deletion.
        let compares_blocks = States::list(&bucket).await?.times.is_empty();
        inventory.deletions.problems.iter().try_for_each(|problem| writeln!(out, "{problem}"))?;
        let mut found = inventory.deletions.problems.len();
        for id in
            self.ids.iter().filter(|id| inventory.get(**id).is_none_or(|entry| entry.state == BlockState::Uploading))
        {
            writeln!(out, "{id}: no such block")?;
            found += 1;
        }
        for id in inventory.without_meta(bucket.now()).into_iter().filter(|_| self.ids.is_empty()) {
            writeln!(out, "{id}: has no meta.json; restore it, or remove its folder if it is an interrupted upload")?;
            found += 1;
        }
        let checked = self.selected(&inventory).filter(|entry| entry.block.is_some()).count();
        // Repairs are planned when all damage is known. Otherwise, the good one of two copies could be marked.
        let mut faults = BTreeMap::new();
        if self.issues.contains(&Issue::Index) || self.repair {
            faults = self.read_all(&bucket, &inventory).await?;
            inventory = inventory.with_faults(&faults);
        }
        for entry in self.selected(&inventory) {
            let damage = entry.block.as_ref().and_then(FetchedBlock::damage);
            let (fault, replacement) = match &entry.state {
                BlockState::Damaged(damage) => (damage.clone(), None),
                BlockState::Replaced { by } if damage.is_some() => (damage.unwrap_or_default(), Some(*by)),
                BlockState::Replaced { by }
                    if compares_blocks
                        && self.issues.contains(&Issue::Duplicated)
                        && is_copy(entry, *by, &inventory) =>
                {
                    (format!("compacted from the same blocks as {by}"), Some(*by))
                }
                _ => continue,
            };
            let done = match entry.block.as_ref().filter(|_| self.repair) {
                None => String::new(),
                Some(block) => format!("; {}", self.mend(&repairs, &inventory, block, replacement).await?),
            };
            writeln!(out, "{}: {fault}{done}", entry.id)?;
            found += 1;
        }
        if compares_blocks && self.issues.contains(&Issue::Overlapped) {
            // The inputs of a compaction overlap its result. They have no marks in a backup.
            let is_input =
                |entry: &Entry| matches!(entry.state, BlockState::Replaced { by } if !is_copy(entry, by, &inventory));
            let series = self.selected(&inventory).filter(|entry| entry.kind == BlockKind::Series && !is_input(entry));
            let blocks =
                series.filter(|entry| !faults.contains_key(&entry.id)).filter_map(|entry| entry.block.as_ref());
            found += check_overlaps(&Vec::from_iter(blocks), out)?;
        }
        if self.ids.is_empty() && self.issues.contains(&Issue::Index) {
            found += check_journals_and_states(&bucket, out).await?;
        }
        writeln!(out, "{} checked, {} found", counted(checked, "block"), counted(found, "fault"))?;
        Ok(found == 0)
    }
}

/// Reports the missing and damaged objects of journals, and the missing blocks of the states of a backup. Returns their number.
async fn check_journals_and_states(bucket: &Bucket, out: &mut dyn Write) -> anyhow::Result<usize> {
    let mut faults = journals::find_faults(bucket).await?;
    faults.extend(journals::find_faults(&bucket.within(Buckets::OTHER_JOURNALS)).await?);
    let states = States::list(bucket).await?;
    faults.extend(states.lost_journal_ends().await?);
    faults.extend(states.lost_blocks().await?);
    faults.iter().try_for_each(|fault| writeln!(out, "{fault}"))?;
    Ok(faults.len())
}

/// Returns whether a block has the same sources as its replacement. Other replaced blocks are the inputs of a compaction.
fn is_copy(entry: &Entry, replacement: BlockId, inventory: &Inventory) -> bool {
    let count = |block: Option<&FetchedBlock>| block.map(|block| block.meta.compaction.sources.len());
    count(entry.block.as_ref()) == count(inventory.block(replacement))
}

/// Downloads a block into `folder`, and reads every series and every chunk. Returns the fault, if it has one.
async fn read(folder: &Path, bucket: &Bucket, block: &FetchedBlock) -> anyhow::Result<Option<String>> {
    let path = folder.to_owned();
    let content = match download(bucket, block, folder).await {
        Ok(()) => tokio::task::spawn_blocking(move || BlockContent::read(&path)).await?,
        Err(error @ BlockError::Content(_)) => Err(error),
        // A request that fails or a full disk says nothing about the block.
        Err(error) => return Err(error).with_context(|| format!("cannot download block {}", block.meta.ulid)),
    };
    match content.and_then(|content| content.compare(&block.meta)) {
        // Reading all series needs only one of the posting lists.
        Ok(()) => Ok(checksums::find_fault(bucket, block).await?),
        Err(error) => Ok(Some(relative_to(folder, &error.to_string()))),
    }
}

/// Names the files in a message by their paths within the block. `folder` has a temporary copy, which is gone when the message is read.
fn relative_to(folder: &Path, message: &str) -> String {
    message.replace(&format!("{}/", folder.display()), "")
}

fn temporary_folder() -> anyhow::Result<tempfile::TempDir> {
    tempfile::tempdir().context("cannot create a temporary folder for the block")
}

impl Verify {
    fn deletes_immediately(&self) -> bool {
        self.delete_delay.is_some_and(|delay| delay.as_millis() == 0)
    }

    /// Returns the blocks and roll-ups to check.
    fn selected<'a>(&self, inventory: &'a Inventory) -> impl Iterator<Item = &'a Entry> {
        let is_needed = |entry: &&Entry| entry.state.is_in_use() || matches!(entry.state, BlockState::Replaced { .. });
        inventory.entries().filter(is_needed).filter(|entry| self.ids.is_empty() || self.ids.contains(&entry.id))
    }

    /// Reads the selected blocks and those that replace them. Returns their faults.
    async fn read_all(&self, bucket: &Bucket, inventory: &Inventory) -> anyhow::Result<BTreeMap<BlockId, String>> {
        let mut blocks = BTreeMap::new();
        for entry in self.selected(inventory) {
            let replacement = if let BlockState::Replaced { by } = entry.state { inventory.get(by) } else { None };
            let all = replacement.into_iter().chain([entry]);
            blocks.extend(all.filter_map(|entry| Some((entry.id, (entry.kind, entry.block.as_ref()?)))));
        }
        let bar = progress::bar(blocks.len(), "reading");
        let mut faults = BTreeMap::new();
        for (id, (kind, block)) in blocks {
            bar.set_message(id.to_string());
            let fault = read(temporary_folder()?.path(), &kind.folder(bucket), block).await?;
            faults.extend(fault.map(|fault| (id, fault)));
            bar.inc(1);
        }
        bar.finish_and_clear();
        Ok(faults)
    }

    /// Repairs a damaged or duplicate block, and describes the result.
    async fn mend(
        &self,
        repairs: &Repairs<'_>,
        inventory: &Inventory,
        block: &FetchedBlock,
        replacement: Option<BlockId>,
    ) -> anyhow::Result<String> {
        let kind = inventory.get(block.meta.ulid).map_or(BlockKind::Series, |entry| entry.kind);
        let usable = inventory
            .described()
            .filter(|(entry, other)| entry.kind == kind && entry.state.is_in_use() && other.is_intact());
        let holders: Holders<'_> = usable.clone().map(|(_, other)| &*other.meta).collect();
        if replacement.is_none() && !holders.have_copy_of(&block.meta) {
            return Ok(match self.dry_run {
                true => "would be rewritten if that repairs it".to_owned(),
                false => match repairs.rewrite(kind, block).await {
                    Ok(new) => format!("rewritten as {new}"),
                    Err(error) => {
                        // With the mark, the next backup or restore copies the block again.
                        let folder = kind.folder(repairs.bucket);
                        if block.missing_file().is_none()
                            && let Some(fault) = checksums::find_fault(&folder, block).await?
                        {
                            checksums::mark_damaged(&folder, block.meta.ulid, &fault).await?;
                        }
                        format!(
                            "not repaired: {}; 'farview tools bucket restore --id' takes it from a backup",
                            with_causes(error.as_ref())
                        )
                    }
                },
            });
        }
        if self.dry_run {
            return Ok("would be marked for deletion".to_owned());
        }
        // The inputs of a damaged block take its place again, and the compactor merges them anew.
        let own: Holders<'_> = [&*block.meta].into_iter().collect();
        for (entry, _) in
            usable.filter(|(entry, input)| entry.state == BlockState::LastCopy && own.have_copy_of(&input.meta))
        {
            change::unmark(&kind.folder(repairs.bucket), entry.id).await?;
        }
        Ok(repairs.retire(kind, block, replacement).await?.to_owned())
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
    /// Backs up a block whose data are in others, and deletes it or marks it for deletion. Returns which of the two was done.
    async fn retire(&self, kind: BlockKind, block: &FetchedBlock, by: Option<BlockId>) -> anyhow::Result<&'static str> {
        let id = block.meta.ulid;
        if let Some(backup) = &self.backup {
            Mirror { from: self.bucket, to: backup }.copy_as_it_is(kind, block).await?;
        }
        let folder = kind.folder(self.bucket);
        // Stores cannot see all damage in a listing, and would prefer the block to its inputs.
        let time = if block.is_intact() || by.is_some() { self.bucket.now() } else { DeletionMark::LONG_AGO };
        change::mark(&folder, DeletionMark::new(id, &MarkReason::ReplacedBy(by), time)).await?;
        if self.at_once {
            let policy = Policy { now: i64::MAX / 2, delete_delay: 0, consistency_delay: 0, is_expired: &|_| false };
            let plan = Inventory::read(self.bucket).await?.garbage(kind, policy);
            if let Some(garbage) = plan.garbage.iter().find(|garbage| garbage.id == id)
                && change::delete(&folder, garbage).await?
            {
                return Ok("deleted");
            }
        }
        Ok("marked for deletion")
    }

    /// Uploads a repaired copy of a block, and removes the old one.
    async fn rewrite(&self, kind: BlockKind, block: &FetchedBlock) -> anyhow::Result<BlockId> {
        let folder = kind.folder(self.bucket);
        let from = temporary_folder()?;
        let into = temporary_folder()?;
        download(&folder, block, from.path()).await?;
        let paths = [&from, &into].map(|folder| folder.path().to_owned());
        let old = Arc::clone(&block.meta);
        let repair = move || Rewrite { from: &paths[0], into: &paths[1], old: &old }.repair();
        let new = tokio::task::spawn_blocking(repair).await?.map_err(|error| {
            let message = relative_to(from.path(), &error.to_string());
            // The paths of the new block stay, because they show which disk is full.
            anyhow::Error::msg(message)
        })?;
        upload(&folder, into.path(), &new, FILES_AT_ONCE, &BlockObjects::default()).await?;
        self.retire(kind, block, Some(new.ulid)).await?;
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
                let id = block.meta.ulid;
                let from = time(block.meta.min_time);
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
