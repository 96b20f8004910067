//! All work of a compactor: on the blocks, on the roll-ups, and for deletions.
//!
//! The folder of the roll-ups is a bucket of its own for a second [`Compactor`], so that claims, cleanup and retention are the same there.

mod cleanup;

use crate::cancel::needed_for_rollups;
use crate::claim::mark_deleted;
use crate::cut_points;
use crate::examined::may_contain;
use crate::group::HOUR;
use crate::plan::{Kind, Plan, Task};
use crate::removal::Due;
use crate::rolling::{Roller, Rolling, Settings};
use crate::schedule::{Compactor, Round};
use crate::storage::{BucketStorage, Storage};
use crate::view::View;
use crate::work::Seats;
use crate::worker::BlockWorker;
use farview_block::deletions::{self, Outcome, Request};
use farview_block::rollups::{Description, Details, Rollup, State};
use farview_block::{BlockId, Inventory, MarkReason};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Time between two searches for expired blocks.
const RETENTION_INTERVAL: Duration = Duration::from_secs(300);
/// Time after which a roll-up that has failed is tried again, ms.
const RETRY: i64 = HOUR;

/// Maximum number of times that a single run marks and deletes blocks. Two or three are enough, unless others add work all the time.
const MAX_ROUNDS: usize = 10;

/// A compactor for a real bucket.
pub(crate) type BucketCompactor = Compactor<BucketStorage, BlockWorker>;

/// The compactors of the blocks and of the roll-ups.
pub(crate) struct Service {
    pub(crate) blocks: Arc<BucketCompactor>,
    pub(crate) rollups: BucketCompactor,
    /// `None` if no roll-ups are made. The existing ones still expire, and deletions apply to them.
    settings: Option<Settings>,
    /// The time of the last failure for the inputs of a roll-up, ms.
    failures: Mutex<BTreeMap<Vec<BlockId>, i64>>,
    requests: Mutex<Vec<Request>>,
    /// The blocks whose checksums the cleanup has read, while it deletes the blocks that they replace.
    checked: tokio::sync::Mutex<BTreeSet<BlockId>>,
}

/// The listings of a round, and the work on roll-ups that follows from them.
pub(crate) struct Listings {
    pub(crate) rollups: Arc<View>,
    pub(crate) blocks: Arc<View>,
    pub(crate) rolling: Rolling,
    pub(crate) inventory: Inventory,
}

impl Listings {
    fn may_be_outdated(&self) -> bool {
        self.blocks.fetched.may_be_outdated || self.rollups.fetched.may_be_outdated
    }

    /// See [`Due::remade`]. A final roll-up may have taken totals over from an earlier one.
    fn remade(&self) -> BTreeSet<(BlockId, BlockId)> {
        let current = self.inventory.assess_rollups().into_iter().filter(|rollup| rollup.state == State::Current);
        let pairs = |rollup: Rollup| {
            let id = rollup.block.meta.ulid;
            rollup.edits.into_iter().map(move |edit| (id, edit))
        };
        current.flat_map(pairs).collect()
    }

    /// Returns the requests whose grace period has ended, and that have not been cancelled.
    fn due(&self) -> Vec<Request> {
        let open = &self.inventory.deletions;
        let due = open.requests.iter().filter(|request| request.due <= self.blocks.time);
        due.filter(|request| open.outcome(request) != Some(Outcome::Cancelled)).cloned().collect()
    }
}

impl Service {
    pub(crate) fn new(blocks: BucketCompactor, rollups: BucketCompactor, settings: Option<Settings>) -> Self {
        Self {
            blocks: Arc::new(blocks),
            rollups,
            settings,
            failures: Mutex::default(),
            requests: Mutex::default(),
            checked: Default::default(),
        }
    }

    pub(crate) fn makes_rollups(&self) -> bool {
        self.settings.is_some()
    }

    /// Lists the roll-ups before the blocks. In the opposite order, a new roll-up would seem to have outlived its blocks.
    pub(crate) async fn list(&self) -> anyhow::Result<Listings> {
        let rollups = self.rollups.view().await?;
        let blocks = self.blocks.view_since(rollups.time).await?;
        let rules = &self.rollups.rules;
        let source = &self.blocks.worker.bucket;
        let known = self.requests.lock().clone();
        let open = deletions::read(source, deletions::OPEN, &known).await?;
        if !open.requests.is_empty() && (blocks.fetched.may_be_outdated || rollups.fetched.may_be_outdated) {
            // Deletions and their cancellations depend on marks.
            self.blocks.has_changed();
            self.rollups.has_changed();
            return Box::pin(self.list()).await;
        }
        self.blocks.metrics.open_deletions.set(open.requests.len() as i64);
        self.requests.lock().clone_from(&open.requests);
        let inventory = Inventory::new(Arc::clone(&rollups.fetched), Arc::clone(&blocks.fetched), open);
        let inventory = inventory.with_faults(&blocks.corrupt);
        let plan = |settings| {
            Roller { blocks: &blocks, rollups: &rollups, inventory: &inventory, settings, rules, source }.plan()
        };
        let mut rolling = self.settings.as_ref().map(plan).unwrap_or_default();
        // With the mark, an operator has accepted that a block is damaged.
        for plan in
            rolling.plans.iter().filter(|plan| is_marked(plan) && self.failures.lock().contains_key(&plan.ids()))
        {
            plan.ids().iter().for_each(|id| _ = rolling.unrolled.remove(id));
        }
        rolling.unrolled.extend(needed_for_rollups(&inventory));
        rolling.unrolled.extend(cut_points::needed(&inventory));
        Ok(Listings { rollups, blocks, rolling, inventory })
    }

    /// Removes deleted and expired series, and makes and merges roll-ups: one round.
    async fn refine(&self) -> anyhow::Result<Round> {
        let listings = self.list().await?;
        if self.blocks.is_paused(&listings.blocks) {
            return Ok(Round::default());
        }
        let restored = self.restore(&listings).await;
        if restored.has_progress() {
            return Ok(restored);
        }
        let requests = listings.due();
        let remade = if requests.is_empty() { BTreeSet::new() } else { listings.remade() };
        let Listings { rollups, blocks, rolling, .. } = listings;
        let bucket = &self.blocks.worker.bucket;
        let edits = self.edits(&requests, &rollups, &blocks);
        let due = Due { bucket, requests: &requests, edits: &edits, unrolled: &rolling.unrolled, remade: &remade };
        let round = self.blocks.remove(&blocks, &due).await;
        if round.has_progress() {
            return Ok(round);
        }
        let round = round.plus(self.roll_up(&rollups, &rolling, &requests).await?);
        if round.has_progress() {
            return Ok(round);
        }
        let none = BTreeSet::new();
        Ok(round.plus(self.rollups.remove(&rollups, &Due { edits: &none, unrolled: &none, ..due }).await))
    }

    /// Returns the IDs of the requests that cannot be applied to roll-ups: those that select by a label which roll-ups lack, and those with a
    /// start, because counters keep their growth across the gap. An end can cut through points, which finer blocks can replace.
    fn edits(&self, requests: &[Request], rollups: &View, blocks: &View) -> BTreeSet<BlockId> {
        let existing = rollups
            .fetched
            .blocks
            .values()
            .filter(|_| !requests.is_empty())
            .filter_map(|block| Description::of(&block.meta));
        let names = |details: &Details, replica_labels: &[String]| {
            Vec::from_iter(details.names().chain(replica_labels).cloned())
        };
        let future = self.settings.iter().flat_map(|settings| names(&settings.details, &settings.replica_labels));
        let lacking: BTreeSet<String> =
            existing.flat_map(|one| names(&one.schema.details, &one.schema.replica_labels)).chain(future).collect();
        let names_one =
            |request: &&Request| request.deletion.matchers.iter().any(|matcher| lacking.contains(matcher.name()));
        let leaves_gap = |request: &Request| request.deletion.range.mint > 0;
        let cuts_point = |request: &Request| {
            let mut cut = rollups
                .fetched
                .blocks
                .values()
                .filter(|one| cut_points::widened(&one.meta, &request.deletion).is_some());
            let live = || blocks.groups.values().flat_map(|group| &group.blocks);
            cut.any(|rollup| live().any(|block| cut_points::is_finer_input(&block.meta, &rollup.meta)))
        };
        let edits = requests.iter().filter(|request| names_one(request) || leaves_gap(request) || cuts_point(request));
        edits.map(|request| request.id).collect()
    }

    async fn roll_up(&self, view: &View, rolling: &Rolling, requests: &[Request]) -> anyhow::Result<Round> {
        let compactor = &self.rollups;
        let metrics = &self.blocks.metrics;
        let mut round = Round::default();
        let mut taken = Seats::new();
        for id in &rolling.outdated {
            mark_deleted(&compactor.storage, *id, &MarkReason::Outdated).await?;
            compactor.has_changed();
        }
        metrics.todo_rollups.set(rolling.plans.len() as i64);
        self.failures.lock().retain(|inputs, _| rolling.plans.iter().any(|plan| plan.ids() == *inputs));
        for plan in &rolling.plans {
            let has_deleted = |block| requests.iter().any(|request| may_contain(block, request));
            if matches!(plan.task, Task::RollUp(..)) && plan.inputs.iter().any(has_deleted) {
                continue;
            }
            if compactor.is_stale(view) {
                return Ok(Round { again: 1, ..round });
            }
            let now = compactor.storage.now();
            let is_waiting = self.failures.lock().get(&plan.ids()).is_some_and(|failed| now - failed < RETRY);
            let step = if is_waiting {
                Round { failed: 1, ..Round::default() }
            } else {
                compactor.work_once(view, plan, &mut taken).await
            };
            metrics.rollups.inc_by(step.done as u64);
            if step.failed > 0 && !is_waiting {
                metrics.rollup_failures.inc();
                self.failures.lock().insert(plan.ids(), now);
            }
            round = round.plus(Round { failed: if is_marked(plan) { 0 } else { step.failed }, ..step });
        }
        Ok(round)
    }

    /// Marks the blocks and the roll-ups that are older than their retention.
    pub(crate) async fn expire(&self) -> anyhow::Result<Round> {
        let Listings { blocks, rolling, .. } = self.list().await?;
        Ok(self.blocks.expire_rolled_up(&blocks, &rolling.unrolled).await.plus(self.rollups.expire().await?))
    }

    /// Does everything that is due. Returns `false` if something has failed or an operator has to resolve a problem.
    pub(crate) async fn pass(&self) -> anyhow::Result<bool> {
        let blocks = &self.blocks;
        let mut last = Round::default();
        for _ in 0..MAX_ROUNDS {
            let created = blocks.create_all().await?;
            let mut changes = Round::default();
            if !blocks.stop.is_cancelled() {
                changes = blocks.exhaust(|| self.refine()).await?;
            }
            if blocks.stop.is_cancelled() {
                return Ok(true);
            }
            // These changes can make further work due, such as the merging of roll-ups that have become final.
            changes = changes.plus(self.expire().await?).plus(self.clean(true).await?);
            last = created.plus(changes);
            if !changes.has_progress() {
                break;
            }
        }
        if last.busy > 0 {
            tracing::warn!(units = last.busy, "other compactors work on a part of the blocks, which is left to them");
        }
        Ok(last.failed == 0 && blocks.status.problems().is_empty())
    }

    /// Repeats all rounds until the compactor is stopped.
    pub(crate) async fn repeat(&self, interval: Duration, cleanup: Duration) {
        let blocks = &self.blocks;
        // One round of marking or deletion handles all blocks, so the next round does not have to follow immediately.
        let calm = |round: anyhow::Result<Round>| round.map(|round| Round { done: 0, again: 0, ..round });
        // Both take turns, so that roll-ups need no memory of their own.
        let coarsen = || async {
            let downsampled = blocks.create(Kind::Downsample).await?;
            if downsampled.has_progress() { Ok(downsampled) } else { self.refine().await }
        };
        tokio::join!(
            blocks.repeat(interval, || blocks.create(Kind::Compact)),
            blocks.repeat(interval, coarsen),
            blocks.repeat(RETENTION_INTERVAL, || async { calm(self.expire().await) }),
            blocks.repeat(cleanup, || async { calm(self.clean(false).await) }),
        );
    }
}

fn is_marked(plan: &Plan) -> bool {
    plan.inputs.iter().any(|block| block.objects.no_compact_mark.is_some())
}
