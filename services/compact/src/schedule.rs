//! Rounds of compaction, downsampling, retention and cleanup. Each has its own loop, so that none has to wait for another.

use crate::claim::{self, Cache};
use crate::cleanup::{Cleanup, Effect, Step, delete_unfinished};
use crate::group::{GroupKey, Groups};
use crate::members::Members;
use crate::metrics::{MarkReason, Metrics};
use crate::plan::{Kind, Obstacle, Oversized, Plan, Planner, Rules};
use crate::status::Status;
use crate::storage::Storage;
use crate::view::{Selection, Vacancy, View};
use crate::work::{Desk, Outcome, Seats, Worker, seats, take_over};
use anyhow::bail;
use farview_block::inventory::garbage::Kept;
use farview_block::{BlockId, BlockKind, Inventory, NoCompactMark};
use farview_bootstrap::CancellationToken;
use farview_model::Slots;
use farview_model::error::with_causes;
use futures::{StreamExt, stream};
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// Maximum age of a listing from which new jobs are started, ms.
const STALE: i64 = 300_000;
/// Maximum age of a listing that several loops share, ms.
const SHARED: i64 = 30_000;
/// Duration of the pause after a compactor other than Farview's has created a block, ms.
const FOREIGN_PAUSE: i64 = 3_600_000;
/// Duration of the same pause with `--farview.yield`. Thanos' compactor creates a block of each stream every 8 hours.
const LONG_FOREIGN_PAUSE: i64 = 24 * FOREIGN_PAUSE;
/// Maximum difference between the clock of the bucket and the times in its listings, ms.
const CLOCKS_DIFFER: i64 = 60_000;
/// Maximum number of steps of a cleanup that run at the same time.
const STEPS_AT_ONCE: usize = 16;
/// Number of rounds after which a compactor also does the cleanup of the others once, in case they are not running.
const HELP_EVERY: u64 = 6;
/// Maximum number of consecutive retries without progress in a single pass.
const FUTILE_ROUNDS: u32 = 3;
/// Maximum number of rounds in a row whose jobs are all given up, before a single run fails.
const MAX_REPEATED_ROUNDS: usize = 100;

/// Intervals, delays and numbers of concurrent jobs.
#[derive(Debug, Clone)]
pub(crate) struct Pace {
    /// Time without a renewal after which others take over a claim.
    pub(crate) patience: Duration,
    /// Time between marking and deleting a block, ms.
    pub(crate) delete_delay: i64,
    pub(crate) compactions: usize,
    pub(crate) downsamplings: usize,
    /// `--farview.yield`: whether blocks that another system's compactor created before the start also cause a pause.
    pub(crate) yields: bool,
}

#[derive(Default)]
struct State {
    claims: Cache,
    view: Mutex<Option<Arc<View>>>,
    /// Time at which this compactor last changed the bucket, ms.
    changed: AtomicI64,
    /// Time at which this compactor listed the bucket for the first time, ms.
    started: AtomicI64,
    /// Time at which the last listing ended, ms. That of a large bucket can take longer than [`SHARED`].
    listed: AtomicI64,
    rounds: AtomicU64,
}

/// The blocks to create, and the problems that prevent more of them.
#[derive(Debug, Default)]
pub(crate) struct Work {
    /// Blocks to create, each with the group of its inputs.
    pub(crate) plans: Vec<(GroupKey, Plan)>,
    pub(crate) obstacles: Vec<Obstacle>,
    oversized: Vec<Oversized>,
}

/// The result of a round.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Round {
    /// Blocks created, marked or deleted.
    pub(crate) done: usize,
    /// Units for which the plan has to be made again.
    pub(crate) again: usize,
    pub(crate) failed: usize,
    /// Units that other compactors work on.
    pub(crate) busy: usize,
}

impl Round {
    /// Returns whether the next round has new work.
    pub(crate) fn has_progress(self) -> bool {
        self.done + self.again > 0
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            done: self.done + other.done,
            again: self.again + other.again,
            failed: self.failed + other.failed,
            busy: self.busy + other.busy,
        }
    }
}

/// A compactor: its [parts](CompactorParts), and its state between rounds.
pub(crate) struct Compactor<S, W> {
    parts: CompactorParts<S, W>,
    state: State,
}

impl<S, W> Deref for Compactor<S, W> {
    type Target = CompactorParts<S, W>;

    fn deref(&self) -> &CompactorParts<S, W> {
        &self.parts
    }
}

/// The settings of a [`Compactor`], and the objects that it works with.
pub(crate) struct CompactorParts<S, W> {
    pub(crate) storage: S,
    pub(crate) worker: W,
    pub(crate) owner: String,
    pub(crate) rules: Rules,
    pub(crate) selection: Selection,
    pub(crate) pace: Pace,
    pub(crate) members: Members,
    pub(crate) metrics: Metrics,
    pub(crate) status: Status,
    pub(crate) stop: CancellationToken,
}

impl<S: Storage, W: Worker> Compactor<S, W> {
    pub(crate) fn new(parts: CompactorParts<S, W>) -> Self {
        parts.metrics.delete_delay.set(parts.pace.delete_delay / 1_000);
        parts.metrics.consistency_delay.set(parts.rules.consistency_delay / 1_000);
        Self { parts, state: State::default() }
    }

    /// Returns a listing of the bucket that is newer than the last change by this compactor.
    pub(crate) async fn view(&self) -> anyhow::Result<Arc<View>> {
        self.view_since(i64::MIN).await
    }

    /// Like [`Compactor::view`], for a listing that was not started before `time`, ms.
    pub(crate) async fn view_since(&self, time: i64) -> anyhow::Result<Arc<View>> {
        let mut last = self.state.view.lock().await;
        let now = self.storage.now();
        if let Some(view) = last.as_ref()
            && view.time > self.state.changed.load(Ordering::Relaxed)
            && view.time >= time
            && (0..SHARED).contains(&(now - self.state.listed.load(Ordering::Relaxed)))
            && !self.is_stale(view)
        {
            return Ok(Arc::clone(view));
        }
        let start = Instant::now();
        let is_idle = last.as_ref().is_some_and(|view| view.time > self.state.changed.load(Ordering::Relaxed));
        self.metrics.syncs.inc();
        let read = tokio::select! {
            biased;
            () = self.stop.cancelled() => bail!("shutting down"),
            read = View::read(&self.storage, &self.state.claims, &self.selection, &self.rules, is_idle) => read,
        };
        let view = read.inspect_err(|error| {
            self.metrics.sync_failures.inc();
            self.status.note(|notes| notes.trouble = Some(error.to_string()));
        })?;
        self.metrics.sync_duration.observe(start.elapsed().as_secs_f64());
        self.metrics.listed(&view, self.rules.consistency_delay);
        let _ = self.state.started.compare_exchange(0, view.time, Ordering::Relaxed, Ordering::Relaxed);
        self.state.listed.store(self.storage.now(), Ordering::Relaxed);
        let view = Arc::new(view);
        *last = Some(Arc::clone(&view));
        self.status.publish(Arc::clone(&view));
        Ok(view)
    }

    /// Returns whether the last listing is older than `age`, or older than the last change by this compactor.
    pub(crate) fn is_outdated(&self, age: Duration) -> bool {
        if self.state.view.try_lock().is_err() {
            // A new listing is in progress.
            return false;
        }
        let oldest = self.storage.now() - age.as_millis() as i64;
        let changed = self.state.changed.load(Ordering::Relaxed);
        self.status.view().is_none_or(|view| view.time < oldest || view.time <= changed)
    }

    /// Records that this compactor has changed the bucket, so that older listings are not used.
    pub(crate) fn has_changed(&self) {
        self.state.changed.fetch_max(self.storage.now(), Ordering::Relaxed);
    }

    /// Returns whether this compactor must pause, because a compactor other than Farview's works on the bucket.
    pub(crate) fn is_paused(&self, view: &View) -> bool {
        let started = self.state.started.load(Ordering::Relaxed) + CLOCKS_DIFFER;
        let (since, pause) = match self.pace.yields {
            true => (view.time - LONG_FOREIGN_PAUSE, "a day"),
            false => (started.max(view.time - FOREIGN_PAUSE), "an hour"),
        };
        let foreign = view.foreign(since);
        let text = foreign.last().map(|block| {
            format!(
                "another compactor works on this bucket: it created block {block}. Samples can be duplicated while both run, so this compactor pauses until \
                 {pause} after the last such block"
            )
        });
        match &text {
            Some(text) if self.pace.yields => tracing::info!("{text}"),
            Some(text) => tracing::error!("{text}. Stop one of them"),
            None => {}
        }
        self.metrics.foreign_blocks.set(if self.pace.yields { 0 } else { foreign.len() as i64 });
        let is_paused = text.is_some();
        let foreign = foreign.last().copied().filter(|_| !self.pace.yields);
        self.status.note(|notes| (notes.paused, notes.foreign) = (text, foreign));
        is_paused
    }

    /// Returns the blocks to create, the most urgent first, and the problems that prevent further ones.
    pub(crate) fn work_of(&self, view: &View, kind: Kind) -> Work {
        let planner = view.planner(&self.rules);
        let mut work = Work::default();
        for key in view.groups.keys() {
            let plans = match kind {
                Kind::Compact => {
                    let found = planner.compactions(key);
                    work.obstacles.extend(found.obstacles);
                    work.oversized.extend(found.oversized);
                    found.plans
                }
                Kind::Downsample => planner.downsamplings(key),
            };
            work.plans.extend(plans.into_iter().map(|plan| (key.clone(), plan)));
        }
        work.plans.sort_by_key(|(_, plan)| std::cmp::Reverse(plan.range().1));
        work
    }

    /// Creates the blocks that are due: one round of compaction or downsampling.
    pub(crate) async fn create(&self, kind: Kind) -> anyhow::Result<Round> {
        let view = self.view().await?;
        if self.is_paused(&view) {
            return Ok(Round::default());
        }
        let mut round = Round::default();
        let Work { plans, obstacles, oversized } = self.work_of(&view, kind);
        if kind == Kind::Compact {
            self.note_problems(obstacles);
            round.done += self.exclude(&oversized).await;
        }
        match kind {
            Kind::Compact => {
                self.metrics.todo_compactions.set(plans.len() as i64);
                let blocks: usize = plans.iter().map(|(_, plan)| plan.inputs.len()).sum();
                self.metrics.todo_compaction_blocks.set(blocks as i64);
            }
            Kind::Downsample => {
                self.metrics.todo_downsample_blocks.set(plans.len() as i64);
            }
        }
        // Each unit has only one job at a time, which continues with the next plan for the unit.
        let mut seen = BTreeSet::new();
        let (slots, members) = self.members.own_slots();
        self.metrics.members.set(members as i64);
        let mut own = Vec::new();
        let mut others = Vec::new();
        for (key, plan) in plans {
            let units = plan.units();
            if units.iter().any(|unit| seen.contains(unit)) {
                continue;
            }
            let is_own = units.first().is_some_and(|unit| slots.contains(unit.slot()));
            let list = if is_own { &mut own } else { &mut others };
            list.push((key, plan));
            seen.extend(units);
        }
        // The jobs of other compactors are started in reverse order, so that two compactors rarely try the same one.
        others.reverse();
        let concurrency = if kind == Kind::Compact { self.pace.compactions } else { self.pace.downsamplings };
        let jobs: Vec<_> = own.into_iter().chain(others).map(|(key, plan)| self.work(&view, key, plan)).collect();
        let done = stream::iter(jobs).buffer_unordered(concurrency.max(1));
        round = done.fold(round, |sum, round| async move { sum.plus(round) }).await;
        if kind == Kind::Compact && round.failed == 0 {
            self.metrics.iterations.inc();
        }
        Ok(round)
    }

    /// Reports the problems that an operator has to resolve.
    fn note_problems(&self, obstacles: Vec<Obstacle>) {
        self.status.note(|notes| notes.obstacles = obstacles);
        let problems = self.status.problems();
        for problem in &problems {
            tracing::error!(block = %problem.block, reason = problem.reason, command = problem.command, "cannot compact; other blocks are not affected");
        }
        self.metrics.units_aside.set(problems.len() as i64);
        self.metrics.halted.set(i64::from(!problems.is_empty()));
    }

    /// Excludes blocks whose index is too large from compaction. Returns the number of new marks.
    async fn exclude(&self, oversized: &[Oversized]) -> usize {
        let mut marked = 0;
        for oversized in oversized {
            let id = oversized.block;
            let mark = NoCompactMark {
                id,
                version: 1,
                details: oversized.details.clone(),
                no_compact_time: self.storage.now().div_euclid(1_000),
                reason: "index-size-exceeding".to_owned(),
            };
            match claim::create_mark(&self.storage, id, &mark).await {
                Ok(_) => {
                    tracing::warn!(block = %id, details = oversized.details, "excluding the block from compaction");
                    self.metrics.marked(MarkReason::IndexSize);
                    self.has_changed();
                    marked += 1;
                }
                Err(error) => tracing::warn!(%error, block = %id, "cannot exclude the block from compaction"),
            }
        }
        marked
    }

    /// Returns the state of the units of a plan if they are free, and otherwise the result of the round.
    async fn seats(&self, view: &View, plan: &Plan) -> Result<Seats, Round> {
        let none = Round::default();
        if self.stop.is_cancelled() {
            return Err(none);
        }
        Err(match seats(view, plan, self.pace.patience.as_millis() as i64) {
            Ok(seats) => return Ok(seats),
            Err((unit, Vacancy::Abandoned(head))) => {
                // The listing is out of date after this, so the plan is made again.
                self.has_changed();
                if let Err(error) = take_over(&self.storage, view, &head).await {
                    tracing::warn!(%error, unit, "cannot take over");
                    return Err(Round { failed: 1, ..none });
                }
                self.metrics.takeovers.inc();
                Round { again: 1, ..none }
            }
            Err((unit, Vacancy::Busy(owner))) => {
                tracing::debug!(unit, owner, "another compactor works on this");
                Round { busy: 1, ..none }
            }
            Err((unit, Vacancy::Unknown(reason))) => {
                tracing::warn!(unit, reason, "cannot tell whether another compactor works on this");
                Round { busy: 1, ..none }
            }
            Err((_, Vacancy::Free { .. })) => none,
        })
    }

    /// Does the work of one plan. `taken` has the claims that this compactor has made since the listing.
    pub(crate) async fn work_once(&self, view: &View, plan: &Plan, taken: &mut Seats) -> Round {
        let mut seats = match self.seats(view, plan).await {
            Ok(seats) => seats,
            Err(round) => return round,
        };
        for (unit, seat) in &mut seats {
            taken.get(unit).into_iter().for_each(|known| seat.clone_from(known));
        }
        let outcome = self.run(plan, &mut seats).await;
        self.has_changed();
        taken.extend(seats);
        match outcome {
            Outcome::Done(_) => Round { done: 1, ..Round::default() },
            Outcome::Lost | Outcome::Void => Round { again: 1, ..Round::default() },
            Outcome::Failed(_) => Round { failed: 1, ..Round::default() },
        }
    }

    /// Works on the units of a plan until nothing is left to do there.
    async fn work(&self, view: &View, key: GroupKey, plan: Plan) -> Round {
        let mut round = Round::default();
        if self.is_stale(view) {
            return Round { again: 1, ..round };
        }
        let mut seats = match self.seats(view, &plan).await {
            Ok(seats) => seats,
            Err(round) => return round,
        };
        let units: BTreeSet<String> = seats.keys().cloned().collect();
        let own = view.groups.iter().filter(|(other, _)| other.labels == key.labels);
        let mut groups: Groups = own.map(|(key, group)| (key.clone(), group.clone())).collect();
        let mut next = Some(plan);
        while let Some(plan) = next {
            let outcome = self.run(&plan, &mut seats).await;
            self.has_changed();
            match outcome {
                Outcome::Done(block) => {
                    round.done += 1;
                    let group = groups.entry(GroupKey { resolution: plan.resolution, ..key.clone() }).or_default();
                    *group = group.with(*block, &plan.inputs, &self.rules.replica_labels);
                }
                Outcome::Lost | Outcome::Void => return Round { again: 1, ..round },
                Outcome::Failed(_) => return Round { failed: 1, ..round },
            }
            if self.stop.is_cancelled() || self.is_stale(view) {
                return round;
            }
            let planner = Planner { groups: &groups, ..view.planner(&self.rules) };
            let plans = match plan.kind {
                Kind::Compact => planner.compactions(&key).plans,
                Kind::Downsample => planner.downsamplings(&key),
            };
            next = plans.into_iter().find(|plan| plan.units().iter().all(|unit| units.contains(&unit.name())));
        }
        round
    }

    async fn run(&self, plan: &Plan, seats: &mut Seats) -> Outcome {
        let start = Instant::now();
        let job = self.status.begin(plan);
        let kind = plan.kind;
        let resolution = plan.resolution;
        self.metrics.started(kind, resolution);
        let desk = Desk {
            storage: &self.storage,
            worker: &self.worker,
            owner: &self.owner,
            renewal: self.pace.patience / 10,
            stop: &self.stop,
        };
        let outcome = desk.work(plan, seats, Arc::clone(&job.progress)).await;
        let seconds = start.elapsed().as_secs_f64();
        match &outcome {
            Outcome::Done(block) => {
                let is_vertical = plan.inputs.windows(2).any(|pair| pair[1].meta.min_time < pair[0].meta.max_time);
                self.metrics.created(kind, resolution, is_vertical, seconds);
                if plan.replaces_inputs() {
                    plan.inputs.iter().for_each(|_| self.metrics.marked(MarkReason::Replaced));
                }
                let labels = crate::group::show(&plan.labels);
                let result = block.meta.ulid;
                let inputs = plan.inputs.len();
                let bytes = plan.bytes();
                tracing::info!(%result, labels, resolution, inputs, bytes, seconds, ?kind, "created {}", plan.noun());
            }
            Outcome::Lost => tracing::debug!("another compactor was faster"),
            Outcome::Void => {
                self.metrics.void_results.inc();
                tracing::warn!("the result does not count: another compactor has taken over");
            }
            Outcome::Failed(failure) => {
                self.metrics.failed(kind, resolution);
                self.metrics.retries.inc();
                let inputs = plan.ids().iter().map(BlockId::to_string).collect::<Vec<_>>().join(",");
                tracing::warn!(reason = failure.reason, inputs, ?kind, "cannot create {}", plan.noun());
            }
        }
        outcome
    }

    pub(crate) fn is_stale(&self, view: &View) -> bool {
        self.storage.now() - view.time > STALE
    }

    /// Marks blocks that are older than their retention: one round of retention.
    pub(crate) async fn expire(&self) -> anyhow::Result<Round> {
        Ok(self.expire_rolled_up(&*self.view().await?, &BTreeSet::new()).await)
    }

    /// Like [`Compactor::expire`], but keeps the blocks that still have to be rolled up.
    pub(crate) async fn expire_rolled_up(&self, view: &View, unrolled: &BTreeSet<BlockId>) -> Round {
        if self.is_paused(view) {
            return Round::default();
        }
        let found = view.planner(&self.rules).expiry().keep_until_rolled_up(unrolled, view.time);
        self.metrics.todo_deletion_blocks.set(found.expired.len() as i64);
        self.metrics.retention_waiting.set(found.waiting.len() as i64);
        for waiting in found.waiting.iter().filter(|waiting| waiting.is_overdue) {
            tracing::warn!("{}", waiting.text);
        }
        let mut round = Round::default();
        for block in &found.expired {
            let id = block.meta.ulid;
            match claim::mark_deleted(&self.storage, id, &farview_block::MarkReason::Expired).await {
                Ok(_) => {
                    tracing::info!(block = %id, "marking the block for deletion because of its retention");
                    self.metrics.marked(MarkReason::Retention);
                    round.done += 1;
                }
                Err(error) => {
                    tracing::warn!(%error, block = %id, "cannot mark the block for deletion");
                    round.failed += 1;
                }
            }
        }
        if round.done > 0 {
            self.has_changed();
        }
        round
    }

    /// Marks replaced blocks and deletes unneeded objects: one round of cleanup. With `everything`, this includes the cleanup of other compactors.
    pub(crate) async fn clean(&self, view: &View, inventory: &Inventory, kind: BlockKind, everything: bool) -> Round {
        if self.is_paused(view) {
            return Round::default();
        }
        self.metrics.cleanup_loops.inc();
        self.metrics.garbage_collections.inc();
        let start = Instant::now();
        let found = Cleanup::plan(view, inventory, kind, &self.rules, self.pace.delete_delay);
        self.metrics.incomplete_results.set(found.incomplete.len() as i64);
        for id in &found.incomplete {
            tracing::error!(block = %id, "the block is damaged, so the blocks that it was made of are kept");
        }
        let (slots, _) = self.members.own_slots();
        let helps = everything || self.state.rounds.fetch_add(1, Ordering::Relaxed) % HELP_EVERY == HELP_EVERY - 1;
        // Every compactor computes the same slot from the ID.
        let is_own = |step: &Step| {
            let slot = |id: BlockId| (id.time() % i64::from(Slots::COUNT)).unsigned_abs() as u8;
            helps || step.block().is_none_or(|id| slots.contains(slot(id)))
        };
        let steps: Vec<Step> = found.steps.into_iter().filter(is_own).collect();
        let runs = steps.iter().map(|step| async move {
            if self.stop.is_cancelled() {
                return (step, Ok(Effect::Skipped));
            }
            (step, step.run(&self.storage, view).await)
        });
        let mut done = stream::iter(runs.collect::<Vec<_>>()).buffer_unordered(STEPS_AT_ONCE);
        let mut round = Round::default();
        while let Some((step, result)) = done.next().await {
            round = round.plus(self.count(step, result));
        }
        delete_unfinished(&self.storage, view).await;
        if !steps.is_empty() {
            self.has_changed();
        }
        self.metrics.garbage_collection_duration.observe(start.elapsed().as_secs_f64());
        let describe = |(id, why): &(BlockId, Kept)| match why {
            Kept::WithoutMeta => format!("block {id} is {why}"),
            _ => format!("block {id} is marked for deletion and {why}"),
        };
        let kept: Vec<String> = found.last_copies.iter().map(describe).collect();
        kept.iter().for_each(|text| tracing::warn!("{text}"));
        self.status.note(|notes| notes.kept = kept);
        round
    }

    fn count(&self, step: &Step, result: Result<Effect, farview_objstore::BucketError>) -> Round {
        match result {
            Ok(Effect::Marked) => {
                self.metrics.garbage_collected.inc();
                self.metrics.marked(MarkReason::Replaced);
            }
            Ok(Effect::Deleted) => _ = self.metrics.blocks_cleaned.inc(),
            Ok(Effect::DeletedUpload) => _ = self.metrics.aborted_uploads.inc(),
            Ok(Effect::Other) => {}
            Ok(Effect::Skipped) => return Round::default(),
            Err(error) => {
                tracing::warn!(%error, ?step, "cleanup failed");
                match step {
                    Step::Mark { .. } => self.metrics.garbage_collection_failures.inc(),
                    _ => self.metrics.cleanup_failures.inc(),
                };
                return Round { failed: 1, ..Round::default() };
            }
        }
        Round { done: 1, ..Round::default() }
    }

    /// Repeats a round until it makes no progress. Returns the last one, with the finished jobs of all.
    pub(crate) async fn exhaust<F: Future<Output = anyhow::Result<Round>>>(
        &self,
        round: impl Fn() -> F,
    ) -> anyhow::Result<Round> {
        let mut futile = 0;
        let mut done = 0;
        let mut repeated = 0;
        loop {
            let round = round().await?;
            done += round.done;
            repeated = if round.done == 0 { repeated + 1 } else { 0 };
            anyhow::ensure!(
                repeated < MAX_REPEATED_ROUNDS,
                "{MAX_REPEATED_ROUNDS} rounds in a row have finished no job; the log names the jobs that were given up"
            );
            match round.has_progress() {
                _ if self.stop.is_cancelled() => return Ok(round),
                true => futile = 0,
                false if round.failed == 0 || futile >= FUTILE_ROUNDS => return Ok(Round { done, ..round }),
                false => futile += 1,
            }
        }
    }

    /// Compacts and downsamples until nothing is due.
    pub(crate) async fn create_all(&self) -> anyhow::Result<Round> {
        self.exhaust(|| async { Ok(self.create(Kind::Compact).await?.plus(self.create(Kind::Downsample).await?)) })
            .await
    }

    /// Repeats rounds until the compactor is stopped. A round that has made progress is followed by the next one immediately.
    pub(crate) async fn repeat<F: Future<Output = anyhow::Result<Round>>>(
        &self,
        interval: Duration,
        round: impl Fn() -> F,
    ) {
        while !self.stop.is_cancelled() {
            match round().await {
                Ok(round) if round.has_progress() => continue,
                Ok(_) => {}
                Err(_) if self.stop.is_cancelled() => return,
                Err(error) => {
                    self.metrics.retries.inc();
                    tracing::warn!(error = with_causes(error.as_ref()), "cannot compact; trying again");
                }
            }
            tokio::select! {
                biased;
                () = self.stop.cancelled() => {}
                () = self.storage.sleep(interval) => {}
            }
        }
    }
}
