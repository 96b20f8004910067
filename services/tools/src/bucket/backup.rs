//! `backup`: copies the blocks, roll-ups and journals of a bucket to another one while the services run, and records a dated state.
//!
//! The bucket changes during a run, and a backup must not follow it into an accident. So a run copies first, and records what the bucket needed
//! as a [state](states). [`journals`] has the order for the samples that are not in blocks yet.
//!
//! For example, a wrong retention deletes a block on Tuesday. The state of Monday still names it, so it stays in the backup until that state is
//! removed.
//!
//! The invariant: a run removes a block only if no kept state needs it, and none unless it has copied all blocks and journals.

pub(super) mod journals;
mod losses;
pub(super) mod states;

use super::{BucketFlags, create, metrics};
use anyhow::ensure;
use clap::Args;
use farview_block::deletions::{Changes, Outcome, Request};
use farview_block::inventory::Entry;
use farview_block::{BlockId, BlockKind, BlockState, FetchedBlock, Holders, Inventory, Mirror, change, checksums};
use farview_bootstrap::{Tool, progress};
use farview_config::{Error, Flags, PairSpec, PathOrContent, PromDuration};
use farview_model::time::rfc3339;
use farview_objstore::{Bucket, BucketConfig, Purpose};
use farview_telemetry::logs::LogFlags;
use futures::StreamExt as _;
use journals::lost::BlockBuckets;
use journals::{Direction, JournalCopy};
use losses::{gone, lost_blocks, marked_after_flush};
use states::{State, States};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

/// Receivers count as running for this long after they have uploaded a block, in ms.
const RECENT: i64 = 6 * 3_600_000;
/// The default name of the journal of the rulers.
const RULERS: &str = "rule";

/// `--objstore-backup.config`
#[derive(Debug)]
pub(super) struct BackupFlag;

impl PairSpec for BackupFlag {
    const NAME: &'static str = "objstore-backup.config";
    const ABOUT: &'static str = "YAML with the configuration of the object store or folder that has the backup";
    const GROUP: &'static str = "Bucket";
}

/// `--farview.journal-objstore.config`
#[derive(Debug)]
struct JournalFlag;

impl PairSpec for JournalFlag {
    const NAME: &'static str = "farview.journal-objstore.config";
    const ABOUT: &'static str =
        "YAML with the configuration of the bucket for the journal, if the receivers have this flag";
    const GROUP: &'static str = "Bucket";
}

/// The buckets of `backup` and `restore`.
#[derive(Debug, Args)]
pub(super) struct Buckets {
    #[command(flatten)]
    pub(super) bucket: BucketFlags,
    #[command(flatten)]
    pub(super) backup: PathOrContent<BackupFlag>,
    #[command(flatten)]
    journal: PathOrContent<JournalFlag>,
}

impl Buckets {
    /// The folder of a backup for the journals of another bucket.
    pub(super) const OTHER_JOURNALS: &str = "farview/journal-bucket";

    pub(super) fn validate(&self) -> Result<(), Error> {
        self.bucket.validate().and(self.backup.require("backup"))
    }

    /// Begins to copy the journals of the bucket, and those of the bucket for journals. See [`BlockBuckets::own`].
    pub(super) async fn journals(
        &self,
        bucket: &Bucket,
        backup: &Bucket,
        direction: Direction,
        own: &BTreeSet<String>,
    ) -> anyhow::Result<Vec<JournalCopy>> {
        let mut pairs = vec![(bucket.clone(), backup.clone())];
        if self.journal.is_set() {
            let other = match direction {
                Direction::Backup => {
                    BucketConfig::read_required(&self.journal)?.open(metrics())?.purpose(Purpose::Tools)
                }
                Direction::Restore(_) => create(&self.journal)?,
            };
            pairs.push((other, backup.within(Self::OTHER_JOURNALS)));
        }
        let blocks = BlockBuckets { live: bucket, backup, is_backup: direction == Direction::Backup, own };
        let mut copies = Vec::new();
        for (live, saved) in &pairs {
            copies.push(match direction {
                Direction::Backup => JournalCopy::begin(live, saved, blocks, direction).await?,
                Direction::Restore(_) => JournalCopy::begin(saved, live, blocks, direction).await?,
            });
        }
        Ok(copies)
    }

    pub(super) fn has_journal_bucket(&self) -> bool {
        self.journal.is_set()
    }
}

/// Flags of `backup`.
#[derive(Debug, Args)]
pub(crate) struct Backup {
    #[command(flatten)]
    buckets: Buckets,
    /// Delete the states that are older than --keep, and the blocks that only they have. Without it, the backup keeps everything.
    #[arg(long = "delete")]
    delete: bool,
    /// Time for which --delete keeps a state after the next one. Accidents must be noticed within this time.
    #[arg(long = "keep", default_value = "14d")]
    keep: PromDuration,
    /// The --delete-delay of a compactor that is not Farview's, or does not run all the time. Blocks that vanish sooner count as lost.
    #[arg(long = "delete-delay", default_value = "48h")]
    delete_delay: PromDuration,
}

impl Flags for Backup {
    const SERVICE: &'static str = "tools-bucket-backup";
    const ABOUT: &'static str =
        "Copies all blocks, roll-ups and journals to a backup. A later run copies only what is new.";

    fn validate(&self) -> Result<(), Error> {
        self.buckets.validate()
    }
}

impl AsRef<LogFlags> for Backup {
    fn as_ref(&self) -> &LogFlags {
        self.buckets.bucket.as_ref()
    }
}

impl Tool for Backup {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let bucket = BucketConfig::read_required(&self.buckets.bucket.objstore)?;
        let backup = BucketConfig::read_required(&self.buckets.backup)?;
        ensure!(
            bucket.id() != backup.id(),
            "--objstore-backup.config names the bucket itself; give the backup another bucket or folder"
        );
        let bucket = bucket.open(metrics())?.purpose(Purpose::Tools);
        let backup = backup.create(metrics())?.purpose(Purpose::Tools);
        let members = farview_block::flushed::read(&bucket).await?.journals;
        let own_journals = members.into_iter().map(|(state, _)| state.name).filter(|name| !name.is_empty()).collect();
        let journals = self.buckets.journals(&bucket, &backup, Direction::Backup, &own_journals).await?;
        let source = Inventory::read(&bucket).await?;
        let has_journal = journals.iter().any(|copy| !copy.names.is_empty());
        ensure!(source.entries().next().is_some() || has_journal, "{} has no blocks and no journal", bucket.name());
        let before = Inventory::read(&backup).await?;
        ensure!(
            !is_of_another_bucket(&before, &source),
            "the backup has only blocks with other external labels; give each bucket its own backup"
        );
        let mut states = States::list(&backup).await?;
        if states.times.is_empty() && copied_blocks(&before).next().is_some() {
            states.add(State::of_all(&before)).await?;
        }

        let previous = states.newest().await?;
        let mut new = needed(&source);
        new.retain(|(_, block)| !before.block(block.meta.ulid).is_some_and(FetchedBlock::is_intact));
        let faults = find_faults(&bucket, new).await;
        let source = source.with_faults(&faults);
        let marked = marked_after_flush(&previous, &before, &source);
        let mut wanted = needed(&source);
        wanted.extend(marked.values().map(|block| (BlockKind::Series, *block)));
        let mut copied = copy_blocks(Mirror { from: &bucket, to: &backup }, wanted, &before, out).await?;
        for entry in source.entries() {
            if let BlockState::Damaged(damage) = &entry.state {
                copied.problems.retain(|problem| !problem.starts_with(&entry.id.to_string()));
                copied.problems.push(format!(
                    "{}: the {} in the bucket is damaged: {damage}",
                    entry.id,
                    entry.kind.noun()
                ));
            }
        }
        let Copied { mut blocks, mut problems } = copied;
        let for_earlier_states = blocks.extract_if(.., |id| marked.contains_key(id)).collect();
        // The copy in the backup shows that such a block is no unfinished upload.
        for (id, objects) in source.blocks.partial.iter().chain(&source.rollups.partial) {
            if objects.deletion_mark.is_none() && before.block(*id).is_some() {
                problems.push(format!(
                    "{id}: its meta.json is missing in the bucket; run 'farview tools bucket restore --id={id}'"
                ));
            }
        }
        for id in source.without_meta(bucket.now()).into_iter().filter(|id| before.block(*id).is_none()) {
            problems.push(format!("{id}: has no meta.json in the bucket; restore its times, or remove its folder if it is an interrupted upload"));
        }
        let are_blocks_complete = problems.is_empty();
        let count = gone(&previous, &before, &source).len();
        if !are_blocks_complete {
            // The earlier blocks may have the only readable copy of the samples that are left out.
            blocks.extend(&previous.blocks);
        } else if count > 0 {
            writeln!(
                out,
                "{count} blocks of the previous state have expired or were removed, and no block replaces them"
            )?;
        }
        let is_wanted = |id: BlockId| previous.unrestored.contains(&id) || id.time() >= previous.time;
        let unrestored = journals::lost::unrestored(&before, &source, is_wanted);
        blocks.extend(&unrestored);
        problems.extend(unrestored.iter().map(|id| {
            format!("{id}: has samples of the journal that the bucket lacks; run 'farview tools bucket restore --id={id}', or remove \
                 this folder from the backup if they have expired")
        }));
        let requests = copy_deletions(&source, &backup, &before).await?;
        problems.extend(source.deletions.problems.iter().cloned());
        problems.extend(finish_journals(&journals, out).await?);
        if !self.buckets.has_journal_bucket() && lacks_journal(&source, &journals, bucket.now()) {
            let flag = "set --farview.journal-objstore.config as for the receivers";
            problems
                .push(format!("receivers upload blocks to {}, but their journal is not there; {flag}", bucket.name()));
        }
        let mut state = State::new(backup.now(), blocks, &requests);
        state.unrestored = unrestored;
        state.for_earlier_states = for_earlier_states;
        state.own_journals = own_journals;
        state.open_windows = Some(journals.iter().flat_map(|copy| &copy.open_windows).copied().collect());
        state.lost_blocks =
            lost_blocks(&states, &previous, &before, (&bucket, &source), self.delete_delay.as_millis()).await?;
        problems.extend(state.lacking_blocks().map(|(time, _)| states::describe_loss(*time)));
        for (copy, folder) in journals.iter().zip([String::new(), format!("{}/", Buckets::OTHER_JOURNALS)]) {
            state.journal_ends.extend(copy.ends.iter().map(|key| format!("{folder}{key}")));
        }
        let first_loss = state.lost_blocks.keys().next().copied().unwrap_or(i64::MAX);
        let time = states.add(state).await?;
        writeln!(out, "state: {}", rfc3339(time))?;
        if are_blocks_complete && journals.iter().all(|copy| copy.report.problems.is_empty()) {
            for copy in &journals {
                copy.delete_obsolete().await?;
            }
            if self.delete {
                // The state before a loss may have the last copy of those blocks.
                let since = first_loss.min(time - self.keep.as_millis());
                problems.extend(delete_old(&backup, &states, since, out).await?);
            }
        }
        problems.iter().try_for_each(|problem| writeln!(out, "{problem}"))?;
        Ok(problems.is_empty())
    }
}

/// Returns the blocks of the next state. While a deletion can be cancelled, these are its old blocks and not its results. A restore could
/// otherwise bring back the deletion after its cancellation.
fn needed(bucket: &Inventory) -> Vec<(BlockKind, &FetchedBlock)> {
    let changes = Changes::of(bucket.deletions.reversible(), bucket);
    let originals = BTreeSet::from_iter(changes.inputs().filter(|id| !changes.results.contains_key(id)));
    let has_originals = originals.iter().all(|id| bucket.block(*id).is_some_and(FetchedBlock::is_intact));
    let is_needed = |entry: &Entry| match has_originals {
        true => originals.contains(&entry.id) || entry.state.is_in_use() && !changes.results.contains_key(&entry.id),
        false => entry.state.is_in_use(),
    };
    bucket.described().filter(|(entry, _)| is_needed(entry)).map(|(entry, block)| (entry.kind, block)).collect()
}

/// Returns the blocks that earlier runs have copied. This run may just have made others from lost segments.
fn copied_blocks(backup: &Inventory) -> impl Iterator<Item = &FetchedBlock> {
    backup.described().map(|(_, block)| block).filter(|block| !journals::lost::is_salvaged(block))
}

/// Returns whether a backup and a bucket both have blocks, and share neither a stream nor an upload.
fn is_of_another_bucket(backup: &Inventory, bucket: &Inventory) -> bool {
    use farview_block::lineage::{labels, sources};
    let holders: Holders<'_> = backup.described().map(|(_, block)| &*block.meta).collect();
    let streams = BTreeSet::from_iter(copied_blocks(backup).map(|block| labels(&block.meta)));
    let is_known = |block: &FetchedBlock| {
        streams.iter().any(|stream| labels(&block.meta).iter().all(|(name, value)| stream.get(name) == Some(value)))
            || sources(&block.meta).iter().any(|id| !holders.of(*id).is_empty())
    };
    !streams.is_empty() && bucket.described().next().is_some() && !bucket.described().any(|(_, block)| is_known(block))
}

/// Reads the checksums of those blocks that seem to be intact. Returns the reason for each one that is damaged or cannot be read.
pub(super) async fn find_faults(bucket: &Bucket, blocks: Vec<(BlockKind, &FetchedBlock)>) -> BTreeMap<BlockId, String> {
    let bar = progress::bar(blocks.len(), "reading checksums");
    let mut faults = BTreeMap::new();
    for (kind, block) in blocks.into_iter().filter(|(_, block)| block.is_intact()) {
        let fault = checksums::find_fault(&kind.folder(bucket), block).await;
        faults.extend(fault.unwrap_or_else(|error| Some(error.to_string())).map(|fault| (block.meta.ulid, fault)));
        bar.inc(1);
    }
    bar.finish_and_clear();
    faults
}

/// The result of copying blocks.
pub(super) struct Copied {
    /// The blocks that the target has.
    pub(super) blocks: BTreeSet<BlockId>,
    /// A message for each of the others.
    pub(super) problems: Vec<String>,
}

/// Copies the blocks that the target lacks, and prints their numbers.
pub(super) async fn copy_blocks(
    mirror: Mirror<'_>,
    blocks: Vec<(BlockKind, &FetchedBlock)>,
    target: &Inventory,
    out: &mut dyn Write,
) -> anyhow::Result<Copied> {
    let bar = progress::bar(blocks.len(), "blocks");
    let all: Vec<_> = mirror.copy_missing(blocks, target).inspect(|_| bar.inc(1)).collect().await;
    bar.finish_and_clear();
    for kind in BlockKind::ALL {
        let with =
            |is_new: bool| all.iter().filter(move |one| one.kind == kind && one.result.as_ref().ok() == Some(&is_new));
        let bytes: u64 = with(true).map(|one| one.block.objects.size()).sum();
        writeln!(
            out,
            "{}s: {} copied with {bytes} bytes, {} already there",
            kind.noun(),
            with(true).count(),
            with(false).count()
        )?;
    }
    let mut copied = Copied { blocks: BTreeSet::new(), problems: Vec::new() };
    for one in all {
        let id = one.block.meta.ulid;
        match one.result {
            Ok(_) => _ = copied.blocks.insert(id),
            Err(error) => copied.problems.push(format!("{id}: cannot copy the {}: {error}", one.kind.noun())),
        }
    }
    Ok(copied)
}

/// Copies the catalogs of the journals. Returns the problems.
pub(super) async fn finish_journals(copies: &[JournalCopy], out: &mut dyn Write) -> anyhow::Result<Vec<String>> {
    let mut objects = 0;
    for copy in copies {
        objects += copy.finish().await?;
        copy.report.notes.iter().try_for_each(|note| writeln!(out, "{note}"))?;
    }
    let count: usize = copies.iter().map(|copy| copy.names.len()).sum();
    writeln!(out, "journals: {count}, with {objects} new objects")?;
    Ok(copies.iter().flat_map(|copy| copy.report.problems.clone()).collect())
}

/// Returns whether receivers write to the bucket, and it has no journal that may be theirs.
fn lacks_journal(source: &Inventory, journals: &[JournalCopy], now: i64) -> bool {
    let is_recent = |block: &FetchedBlock| {
        block.meta.thanos.as_ref().is_some_and(|thanos| thanos.source.0 == "receive")
            && now - block.meta.upload_time() < RECENT
    };
    source.blocks.blocks.values().any(is_recent)
        && journals.iter().flat_map(|copy| &copy.names).all(|name| name == RULERS)
}

/// Gives the backup the open requests to delete series, and returns them. It loses those that have been cancelled or finished.
async fn copy_deletions(source: &Inventory, backup: &Bucket, before: &Inventory) -> anyhow::Result<Vec<Request>> {
    let listed = &source.deletions;
    let open = listed.requests.iter().filter(|request| listed.outcome(request) != Some(Outcome::Cancelled));
    // The copy may lack old blocks, so changes cannot be taken back there.
    let open: Vec<Request> = open.map(|request| Request { is_reversible: false, ..request.clone() }).collect();
    let known = &before.deletions.requests;
    for request in open.iter().filter(|request| known.iter().all(|one| one.id != request.id)) {
        request.write(backup).await?;
    }
    for request in known.iter().filter(|request| open.iter().all(|one| one.id != request.id)) {
        request.remove(backup).await?;
    }
    Ok(open)
}

/// Deletes the states that were out of date at the time `since`, and their blocks. Returns the problem that has prevented this, if any.
async fn delete_old(
    backup: &Bucket,
    states: &States,
    since: i64,
    out: &mut dyn Write,
) -> anyhow::Result<Option<String>> {
    let (old, kept) = states.split(since);
    let named = states.blocks(kept).await?;
    let inventory = Inventory::read(backup).await?;
    let garbage = inventory.garbage_of_backup(&named);
    if let Some(id) = named.iter().find(|id| !inventory.block(**id).is_some_and(FetchedBlock::is_intact)) {
        writeln!(
            out,
            "nothing is deleted while a state has the block {id}, which is damaged or missing in the backup"
        )?;
        return Ok(None);
    }
    // A listing does not show a flipped bit. So the blocks that take the place of others are read once, before those go.
    if let Some((id, fault)) =
        checksums::check_successors(backup, &inventory, &garbage, &mut BTreeSet::new()).await.pop_first()
    {
        return Ok(Some(format!("{id}: nothing is deleted, because this block is damaged in the backup: {fault}")));
    }
    for time in old {
        states.delete(*time).await?;
    }
    for one in &garbage {
        change::delete(&one.kind.folder(backup), one).await?;
        writeln!(out, "{}: deleted from the backup", one.id)?;
    }
    Ok(None)
}

#[cfg(test)]
mod tests;
