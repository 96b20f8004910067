//! `restore`: brings the samples of a state of a backup back into a bucket, which may be in use. It removes no samples from the bucket.

mod plan;

use super::backup::journals::{Direction, JournalCopy};
use super::backup::states::{State, States};
use super::backup::{Buckets, copy_blocks, find_faults, finish_journals};
use super::metrics;
use anyhow::{Context, bail, ensure};
use clap::Args;
use farview_block::deletions::{self, FINISHED, Request};
use farview_block::{
    BlockId, BlockKind, DeletionMark, Inventory, JOURNALS, MarkReason, Mirror, Restored, change, checksums,
};
use farview_bootstrap::Tool;
use farview_config::{Error, Flags, TimeOrDuration};
use farview_model::TimeRange;
use farview_model::time::{rfc3339, rfc3339_seconds};
use farview_objstore::{Bucket, BucketConfig, Purpose};
use farview_telemetry::logs::LogFlags;
use plan::Plan;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

/// Time in which a restored deletion can be cancelled, in ms.
const GRACE: i64 = 24 * 3_600_000;

/// Flags of `restore`.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    buckets: Buckets,
    /// Restore the last state that is not later than this: RFC 3339, or relative to the current time, such as -1d. Default: the newest.
    #[arg(long = "state", value_name = "TIME", allow_hyphen_values = true)]
    state: Option<TimeOrDuration>,
    /// Restore only this block or roll-up, of any state. Its files are copied even if the bucket seems to have them. Repeatable.
    #[arg(long = "id", value_name = "ULID", conflicts_with_all = ["state", "min_time", "max_time"])]
    ids: Vec<BlockId>,
    /// Restore only the blocks, roll-ups and journals with samples from this time on.
    #[arg(long = "min-time", allow_hyphen_values = true)]
    min_time: Option<TimeOrDuration>,
    /// Restore only the blocks, roll-ups and journals with samples until this time.
    #[arg(long = "max-time", allow_hyphen_values = true)]
    max_time: Option<TimeOrDuration>,
    /// Only list the states, and print what would be restored.
    #[arg(long = "dry-run")]
    dry_run: bool,
}

impl Flags for Restore {
    const SERVICE: &'static str = "tools-bucket-restore";
    const ABOUT: &'static str =
        "Copies the blocks, roll-ups and journals that a bucket has lost from a backup. The services may run.";

    fn validate(&self) -> Result<(), Error> {
        self.buckets.validate()
    }
}

impl AsRef<LogFlags> for Restore {
    fn as_ref(&self) -> &LogFlags {
        self.buckets.bucket.as_ref()
    }
}

impl Tool for Restore {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let backup = BucketConfig::read_required(&self.buckets.backup)?.open(metrics())?.purpose(Purpose::Tools);
        let bucket = self.buckets.bucket.create()?;
        let has_journals = self.ids.is_empty() && !self.dry_run;
        let range = self.range(bucket.now());
        let states = States::list(&backup).await?;
        // A wrong `--state` must fail before anything is written. The blocks are listed after the journals, as a backup may be running.
        if self.state.is_some() {
            self.choose(&states, &Inventory::read(&backup).await?, bucket.now()).await?;
        }
        let mut journals = Vec::new();
        if has_journals {
            let own = states.newest().await.map(|state| state.own_journals).unwrap_or_default();
            journals = self.buckets.journals(&bucket, &backup, Direction::Restore(range), &own).await?;
        }
        let saved = Inventory::read(&backup).await?;
        let is_any = saved.entries().next().is_some() || !backup.list(JOURNALS).await?.is_empty();
        let has_other_journals = !backup.list(Buckets::OTHER_JOURNALS).await?.is_empty();
        ensure!(is_any || has_other_journals, "{} has no blocks and no journal", backup.name());
        let state = self.choose(&states, &saved, bucket.now()).await?;
        let target = Inventory::read(&bucket).await?;
        let damaged = self.damaged(&bucket, &target, range).await?;
        let target = target.with_faults(&damaged);
        let flushed = states.flushed_after(&state, &saved).await?;
        let mut plan = Plan::new(&state.blocks, &flushed, range, &saved, &target);
        ensure!(
            plan.wanted > 0
                || !plan.problems.is_empty()
                || range == TimeRange::ALL
                || journals.iter().any(|copy| !copy.names.is_empty()),
            "this state has no block between --min-time and --max-time"
        );
        if self.ids.is_empty() {
            plan.keep_expired(state.time, range, &target);
        }
        let is_open = |(time, ids): &(&i64, &BTreeSet<BlockId>)| {
            states.times.contains(time) && (ids.is_empty() || ids.iter().any(|id| target.block(*id).is_none()))
        };
        let lost = state.lacking_blocks().filter(is_open).filter(|_| self.state.is_none());
        let lost = Vec::from_iter(lost.map(|(time, _)| super::backup::states::describe_loss(*time)));
        // A preview is the way to find the right state.
        match self.dry_run {
            true => lost.iter().try_for_each(|loss| writeln!(out, "{loss}"))?,
            false => plan.problems.extend(lost.iter().cloned()),
        }
        let added = plan.added().filter_map(|block| Some((saved.get(block.meta.ulid)?.kind, block))).collect();
        for (id, fault) in find_faults(&backup, added).await {
            if !self.ids.is_empty() {
                // These files would replace others that may be good.
                bail!("{id}: damaged in the backup, so nothing is restored: {fault}");
            }
            plan.problems.push(format!("{id}: damaged in the backup, so it is restored with this fault: {fault}"));
            plan.discarded.clear();
        }
        for (id, fault) in damaged.iter().filter(|_| self.ids.is_empty()) {
            writeln!(out, "{id}: damaged in the bucket: {fault}")?;
        }
        let mut problems = plan.problems.clone();
        if self.dry_run {
            states.times.iter().try_for_each(|time| writeln!(out, "state: {}", rfc3339(*time)))?;
            plan.describe(out)?;
            if self.ids.is_empty() {
                writeln!(
                    out,
                    "a restore also brings back what the journals have lost; this preview does not compare them"
                )?;
            }
        }
        let adds_journal = journals.iter().any(JournalCopy::is_needed);
        let adds_samples = |range| adds_journal || plan.may_add_samples(range);
        let finished = deletions::read(&bucket, FINISHED, &[]).await?.requests;
        // A new bucket does not know the deletions that later states have seen.
        for request in states.deletions_after(&state).await {
            let is_known = finished.iter().chain(&target.deletions.requests).any(|known| known.id == request.id);
            if !is_known && adds_samples(request.deletion.range) {
                writeln!(
                    out,
                    "the later deletion {} is undone; if it was intended, delete those series again",
                    request.id
                )?;
            }
        }
        for request in finished.iter().filter(|one| !one.is_cancelled && plan.may_undo(one)) {
            let id = request.id;
            writeln!(out, "the finished deletion {id} may be undone; if it was intended, delete those series again")?;
            if let Some(time) = states.last_with(id, &state).await? {
                writeln!(
                    out,
                    "a later state has more of the samples that {id} has deleted; restore it with --state={}",
                    rfc3339(time)
                )?;
            }
        }
        for request in missing_deletions(&state, adds_samples, &finished, &target, bucket.now()) {
            let id = request.id;
            let due = rfc3339_seconds(request.due);
            writeln!(
                out,
                "deletion {id} was open in this state, so it applies again; until {due}, 'farview tools bucket delete-series --cancel={id}' takes it back"
            )?;
            if !self.dry_run {
                request.write(&bucket).await?;
            }
        }
        if !self.dry_run {
            let failures = apply(&plan, Mirror { from: &backup, to: &bucket }, &target, out).await?;
            if failures.is_empty() && lost.is_empty() && self.ids.is_empty() && range == TimeRange::ALL {
                Restored { finished: bucket.now() }.write(&bucket).await?;
            }
            problems.extend(failures);
        }
        if has_journals {
            problems.extend(finish_journals(&journals, out).await?);
            problems.extend(states.lost_journal_ends().await?);
            let text =
                "the backup has journals of another bucket; set --farview.journal-objstore.config as for the receivers";
            problems.extend((has_other_journals && !self.buckets.has_journal_bucket()).then(|| text.to_owned()));
        }
        if self.ids.is_empty() {
            let is_later = |id: BlockId| state.deletions().all(|known| known.id != id);
            let open =
                target.deletions.requests.iter().filter(|one| is_later(one.id) && one.deletion.range.overlaps(range));
            problems.extend(open.map(|request| {
                let id = request.id;
                format!("deletion {id} is not finished, so its series stay hidden; if it is a mistake, run 'farview tools bucket delete-series --cancel={id}'")
            }));
            let earlier = states.times.iter().filter(|time| **time < state.time).count();
            write!(out, "this restore uses the backup's state of {}", rfc3339(state.time))?;
            if earlier > 0 && self.state.is_none() {
                write!(out, "; to choose an earlier state, use --state")?;
            }
            writeln!(out)?;
        }
        problems.iter().try_for_each(|problem| writeln!(out, "{problem}"))?;
        Ok(problems.is_empty())
    }
}

impl Restore {
    fn range(&self, now: i64) -> TimeRange {
        let time = |time: Option<TimeOrDuration>, default| time.map_or(default, |time| time.millis(now));
        TimeRange::new(time(self.min_time, i64::MIN), time(self.max_time, i64::MAX))
    }

    /// Returns the blocks of the bucket that are damaged although they have all their files.
    async fn damaged(
        &self,
        bucket: &Bucket,
        target: &Inventory,
        range: TimeRange,
    ) -> anyhow::Result<BTreeMap<BlockId, String>> {
        if !self.ids.is_empty() {
            // The operator may know of damage that checksums do not show.
            return Ok(self.ids.iter().map(|id| (*id, "it is restored".to_owned())).collect());
        }
        let mut faults = BTreeMap::new();
        for (entry, block) in
            target.described().filter(|(_, block)| block.is_intact() && block.meta.range().overlaps(range))
        {
            let folder = entry.kind.folder(bucket);
            let fault = match checksums::find_fault(&folder, block).await {
                Ok(None) => continue,
                Ok(Some(fault)) if !self.dry_run => {
                    checksums::mark_damaged(&folder, entry.id, &fault).await.map(|()| fault)?
                }
                Ok(Some(fault)) => fault,
                Err(error) => error.to_string(),
            };
            faults.insert(entry.id, fault);
        }
        Ok(faults)
    }

    /// Returns the state to restore.
    async fn choose(&self, states: &States, saved: &Inventory, now: i64) -> anyhow::Result<State> {
        if !self.ids.is_empty() {
            return Ok(State::new(now, self.ids.iter().copied().collect(), &[]));
        }
        let all = State::of_all(saved);
        let wanted = self.state.map_or(i64::MAX, |time| time.millis(now));
        let oldest = states.times.first().copied().unwrap_or(all.time);
        let refusal = || format!("--state: the oldest state of the backup is that of {}", rfc3339(oldest));
        if states.times.is_empty() {
            return Some(all).filter(|all| all.time <= wanted).with_context(refusal);
        }
        let mut state = states.read(*states.times.iter().rfind(|time| **time <= wanted).with_context(refusal)?).await?;
        if self.state.is_none() {
            // An interrupted run has copied blocks without recording a state, and the journal may depend on them.
            let is_later =
                |id: &BlockId| saved.block(*id).is_some_and(|block| block.objects.modified > state.time + 1_000);
            let later: Vec<BlockId> = all.blocks.into_iter().filter(is_later).collect();
            state.blocks.extend(later);
        }
        Ok(state)
    }
}

/// Carries out a plan. Returns the problems.
async fn apply(
    plan: &Plan<'_>,
    mirror: Mirror<'_>,
    target: &Inventory,
    out: &mut dyn Write,
) -> anyhow::Result<Vec<String>> {
    let bucket = mirror.to;
    // A compactor must not delete a block while its files are copied.
    for (kind, block) in plan.blocks.iter().filter(|(_, block)| plan.marked.contains(&block.meta.ulid)) {
        change::unmark(&kind.folder(bucket), block.meta.ulid).await?;
    }
    let mut problems = copy_blocks(mirror, plan.blocks.clone(), target, out).await?.problems;
    writeln!(
        out,
        "{} are no longer marked for deletion, and {} are in later blocks",
        plan.marked.len(),
        plan.contained
    )?;
    for (block, meta) in &plan.renamed {
        match mirror.copy(BlockKind::Series, block, Some(meta.clone())).await {
            Ok(()) => writeln!(
                out,
                "{}: added as {}, which the compactor merges with the later blocks",
                block.meta.ulid, meta.ulid
            )?,
            Err(error) => problems.push(format!("{}: cannot copy the block: {error}", block.meta.ulid)),
        }
    }
    // Stores must find the restored blocks before they ignore the others.
    let reason = MarkReason::Order("a restored block has the series that it lacks".to_owned());
    for (kind, id) in plan.discarded.iter().filter(|_| problems.is_empty()) {
        change::mark(&kind.folder(bucket), DeletionMark::new(*id, &reason, DeletionMark::LONG_AGO)).await?;
        writeln!(out, "{id}: marked for deletion, because it lacks series that are restored")?;
    }
    Ok(problems)
}

/// Returns the requests that were open at the time of a state, and whose samples the restored blocks may have. A request that the bucket has
/// finished or cancelled stays so. The others may have been cancelled in a bucket that is lost, so their grace period begins again.
fn missing_deletions(
    state: &State,
    adds_samples: impl Fn(TimeRange) -> bool,
    finished: &[Request],
    target: &Inventory,
    now: i64,
) -> Vec<Request> {
    let is_known = |id: BlockId| target.deletions.requests.iter().chain(finished).any(|known| known.id == id);
    let is_missing = |request: &Request| !is_known(request.id) && adds_samples(request.deletion.range);
    let postponed = |request: Request| Request { due: request.due.max(now + GRACE), ..request };
    state.deletions().filter(is_missing).map(postponed).collect()
}
