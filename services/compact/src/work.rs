//! One job, from the claim to the commit.
//!
//! The order of these requests keeps every sample in exactly one block, even if other compactors interfere, clocks are wrong or requests are
//! repeated:
//!
//! 1. Create the claim. Only one compactor can create the one with this number.
//! 2. Look for later claims: the plan may be older than the work of another compactor.
//! 3. Write the files of the result under a new ID, and renew the claim meanwhile.
//! 4. Create `meta.json`. This fails if another compactor has taken over and created a tombstone there.
//! 5. Mark the inputs for deletion.

use crate::claim::{self, Aside, Claim};
use crate::group::labels;
use crate::plan::{Plan, Task};
use crate::result::describe;
use crate::storage::Storage;
use crate::view::{TAKEN_OVER, Vacancy, View, mark_command};
use bytes::Bytes;
use farview_block::inventory::provenance::id_in_place_of;
use farview_block::{BlockId, BlockObjects, FetchedBlock, MarkReason};
use farview_bootstrap::CancellationToken;
use farview_compaction::{Progress, Written};
use farview_objstore::{BucketError, Object};
use futures::future::{Either, select};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// Creates the files of a block from others.
pub(crate) trait Worker: Send + Sync + 'static {
    /// Writes the chunks and the index of block `id`. Dropping the future stops the work.
    fn run(
        &self,
        plan: &Plan,
        id: BlockId,
        progress: Arc<Progress>,
    ) -> impl Future<Output = Result<Written, Failure>> + Send;
}

/// The reason why a block could not be created.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    pub(crate) reason: String,
}

/// The cause of a failure, which determines the advice to the operator.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Cause {
    /// The next attempt may succeed.
    Temporary,
    /// An input cannot be merged. The text is for its no-compact mark.
    Input(BlockId, &'static str),
    /// The result would exceed a limit of the index format.
    IndexSize,
    /// This memory limit is too low, bytes.
    Memory(u64),
    Unknown,
}

impl Failure {
    /// Returns the block to set aside if the same plan will fail again. If no input is at fault, this is the `largest` one.
    fn aside(&self, largest: BlockId, now: i64) -> Option<Aside> {
        let (block, command) = match self.cause {
            Cause::Temporary => return None,
            Cause::Input(block, details) => (block, mark_command(block, details)),
            Cause::IndexSize => (largest, mark_command(largest, "index-size")),
            Cause::Memory(_) => (largest, "farview compact --farview.compact-memory=256MiB".to_owned()),
            Cause::Unknown => (largest, "farview tools bucket verify".to_owned()),
        };
        let memory = if let Cause::Memory(limit) = self.cause { Some(limit) } else { None };
        Some(Aside { block, reason: self.reason.clone(), command, since: now.div_euclid(1_000), memory })
    }
}

impl From<BucketError> for Failure {
    fn from(error: BucketError) -> Self {
        Self { cause: Cause::Temporary, reason: error.to_string() }
    }
}

/// The result of a job.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The result is valid.
    Done(Box<FetchedBlock>),
    /// Another compactor was faster, or the plan was out of date.
    Lost,
    /// Another compactor took over during the work, so the result is not valid.
    Void,
    /// The job failed. The unit is free again.
    Failed(Failure),
}

/// The claims of a compactor on the units of one plan.
struct Held {
    /// Units with the number of the claim.
    claims: Vec<(String, u64)>,
    claim: Claim,
    /// Start of the time range of the result, ms.
    start: i64,
    /// The largest input. A plan without this block may succeed.
    largest: Option<BlockId>,
}

impl Held {
    async fn write<S: Storage>(&self, storage: &S, claim: &Claim) -> Result<(), BucketError> {
        for (unit, number) in &self.claims {
            storage.put(&claim::key(unit, *number), claim.to_json()).await?;
        }
        Ok(())
    }
}

/// The objects that a job works with, in addition to its plan.
pub(crate) struct Desk<'a, S, W> {
    pub(crate) storage: &'a S,
    pub(crate) worker: &'a W,
    pub(crate) owner: &'a str,
    /// Time between two renewals of a claim.
    pub(crate) renewal: Duration,
    pub(crate) stop: &'a CancellationToken,
}

/// For each unit of a plan: the number of the last claim, the number of the attempt, and the blocks that were set aside.
pub(crate) type Seats = BTreeMap<String, (u64, u32, Vec<Aside>)>;

/// Frees the unit of a compactor that has not renewed its claim for a long time. The result of that compactor can then no longer become valid, unless
/// it already is.
pub(crate) async fn take_over<S: Storage>(storage: &S, view: &View, head: &claim::Listed) -> Result<(), BucketError> {
    let Ok(claim) = &head.claim else { return Ok(()) };
    let reason = format!("{TAKEN_OVER}{}", claim.owner);
    let was_aborted = claim::abort(storage, claim, view.start_of(claim), &reason).await?;
    let unit = &head.unit;
    let owner = &claim.owner;
    let result = claim.result;
    match was_aborted {
        true => tracing::warn!(unit, owner, %result, "taking over from a compactor that has not renewed its claim"),
        false => tracing::info!(unit, owner, %result, "the other compactor had finished its result"),
    }
    Ok(())
}

/// Returns the state of the units of a plan if all of them are free. Otherwise, returns the first unit that is not.
pub(crate) fn seats(view: &View, plan: &Plan, patience: i64) -> Result<Seats, (String, Vacancy)> {
    let mut seats = Seats::new();
    for unit in plan.units() {
        let name = unit.name();
        match view.vacancy(&name, patience) {
            Vacancy::Free { number, attempt, aside } => seats.insert(name, (number, attempt, aside)),
            // A tombstone would delete its files.
            Vacancy::Abandoned(head) if head.claim.as_ref().is_ok_and(|claim| view.may_be_last_copy(claim, plan)) => {
                seats.insert(name, (head.number, 0, Vec::new()))
            }
            other => return Err((name, other)),
        };
    }
    Ok(seats)
}

impl<S: Storage, W: Worker> Desk<'_, S, W> {
    /// Does the work of a plan. If the result is valid, `seats` is updated, so that the caller can continue with the next plan for the same units.
    pub(crate) async fn work(&self, plan: &Plan, seats: &mut Seats, progress: Arc<Progress>) -> Outcome {
        let id = match (&plan.task, plan.inputs.first()) {
            (Task::Remove(..), Some(input)) => id_in_place_of(input.meta.ulid),
            _ => self.storage.new_id(),
        };
        let attempt = seats.values().map(|(_, attempt, _)| attempt + 1).max().unwrap_or(1);
        let aside = seats.values().flat_map(|(_, _, aside)| aside.clone()).collect();
        let claim = claim::new(plan, id, self.owner, attempt, aside);
        let largest = plan.inputs.iter().max_by_key(|block| block.objects.size()).map(|block| block.meta.ulid);
        let mut held = Held { claims: Vec::new(), claim, start: plan.range().0, largest };
        for unit in plan.units() {
            let name = unit.name();
            let number = seats.get(&name).map_or(0, |(number, _, _)| *number) + 1;
            match self.claim(&mut held, name, number).await {
                Ok(true) => {}
                Ok(false) if held.claims.is_empty() => return Outcome::Lost,
                Ok(false) => return self.give_up(held, "another compactor was faster", Outcome::Lost).await,
                // The claim may be in the bucket although the request failed.
                Err(error) => return self.fail(held, error.into()).await,
            }
        }
        let written = match self.write(plan, &held, id, progress).await {
            Ok(Some(written)) => written,
            Ok(None) => return Outcome::Void,
            Err(failure) => return self.fail(held, failure).await,
        };
        match self.commit(plan, id, written).await {
            Ok(Some(block)) => {
                for (unit, number) in &held.claims {
                    seats.insert(unit.clone(), (*number, 0, held.claim.aside.clone()));
                }
                if plan.replaces_inputs() {
                    self.mark_inputs(plan, id).await;
                }
                Outcome::Done(Box::new(block))
            }
            Ok(None) => Outcome::Void,
            Err(failure) => self.fail(held, failure).await,
        }
    }

    /// Claims a unit. Returns `false` if another compactor has claimed it before or since.
    async fn claim(&self, held: &mut Held, unit: String, number: u64) -> Result<bool, BucketError> {
        let key = claim::key(&unit, number);
        if !self.storage.create(&key, held.claim.to_json()).await? {
            return Ok(false);
        }
        let listed = self.storage.list(&claim::folder(&unit)).await?;
        let numbers: BTreeSet<u64> =
            listed.iter().filter_map(|object| Some(claim::parse_key(&object.key)?.1)).collect();
        held.claims.push((unit.clone(), number));
        if numbers.last().is_some_and(|last| *last > number) {
            return Ok(false);
        }
        for old in numbers.range(..number) {
            self.storage.delete(&claim::key(&unit, *old)).await?;
        }
        Ok(true)
    }

    /// Writes the files of the result and renews the claims meanwhile. Returns `None` if another compactor takes over.
    async fn write(
        &self,
        plan: &Plan,
        held: &Held,
        id: BlockId,
        progress: Arc<Progress>,
    ) -> Result<Option<Written>, Failure> {
        let mut uploads = progress.uploads();
        let renewal = pin!(async {
            loop {
                // A compactor that takes over has to know the uploads, to delete their parts.
                {
                    let changed = pin!(async {
                        if uploads.changed().await.is_err() {
                            std::future::pending().await
                        }
                    });
                    select(pin!(self.storage.sleep(self.renewal)), changed).await;
                }
                let claim = Claim { uploads: uploads.borrow_and_update().clone(), ..held.claim.clone() };
                if let Err(error) = held.write(self.storage, &claim).await {
                    tracing::warn!(%error, "cannot renew the claim; another compactor will take over if this goes on");
                }
                if self.storage.get(&format!("{id}/meta.json")).await.is_ok() {
                    return;
                }
            }
        });
        let work = pin!(self.worker.run(plan, id, progress));
        let stopped = pin!(self.stop.cancelled());
        let result = match select(work, select(renewal, stopped)).await {
            Either::Left((written, _)) => written,
            Either::Right((Either::Left(_), _)) => return Ok(None),
            Either::Right((Either::Right(_), _)) => {
                Err(Failure { cause: Cause::Temporary, reason: "shutting down".to_owned() })
            }
        };
        result.map(Some)
    }

    /// Creates `meta.json`, which makes the result valid. Returns `None` if another compactor has taken over.
    async fn commit(&self, plan: &Plan, id: BlockId, written: Written) -> Result<Option<FetchedBlock>, Failure> {
        let listed = self.storage.list(&id.to_string()).await?;
        let files = sizes(&listed, id);
        for file in &written.files {
            if files.get(&file.rel_path) != Some(&file.size_bytes) {
                let reason =
                    format!("{id}/{} does not have the {} bytes that were written", file.rel_path, file.size_bytes);
                return Err(Failure { cause: Cause::Temporary, reason });
            }
        }
        if let (Task::Remove(..), Some(input)) = (&plan.task, plan.inputs.first()) {
            self.copy_marks(input, id).await?;
        }
        let now = self.storage.now();
        let meta = describe(plan, id, written, now);
        let json: Bytes = meta.to_json().into();
        let key = format!("{id}/meta.json");
        let size = json.len() as u64;
        if !self.storage.create(&key, json).await? {
            return Ok(None);
        }
        self.storage.block_uploaded();
        let object = Object { key, size, modified: now, tag: None };
        let files = files.into_iter().map(|(path, size)| (path.into(), size)).collect();
        let objects = BlockObjects { meta: Some(object), files, modified: now, ..BlockObjects::default() };
        Ok(Some(FetchedBlock { meta: Arc::new(meta), objects: Arc::new(objects), deletion: None }))
    }

    /// Gives block `id` the marks that exclude `input` from compaction and downsampling.
    async fn copy_marks(&self, input: &FetchedBlock, id: BlockId) -> Result<(), BucketError> {
        for object in [&input.objects.no_compact_mark, &input.objects.no_downsample_mark].into_iter().flatten() {
            let old = input.meta.ulid.to_string();
            let new = id.to_string();
            let mark = String::from_utf8_lossy(&self.storage.get(&object.key).await?).replacen(&old, &new, 1);
            self.storage.put(&object.key.replacen(&old, &new, 1), mark.into()).await?;
        }
        Ok(())
    }

    /// Marks the inputs of a valid result for deletion. If this fails, the cleanup marks them later.
    async fn mark_inputs(&self, plan: &Plan, id: BlockId) {
        for input in plan.ids() {
            if let Err(error) = claim::mark_deleted(self.storage, input, &MarkReason::ReplacedBy(Some(id))).await {
                tracing::warn!(%error, block = %input, "cannot mark a compacted block for deletion; the cleanup will do it");
            }
        }
    }

    /// Ends a failed job and notes the input that is at fault.
    async fn fail(&self, mut held: Held, failure: Failure) -> Outcome {
        if let Some(aside) = held.largest.and_then(|largest| failure.aside(largest, self.storage.now())) {
            let block = aside.block;
            held.claim.aside.retain(|aside| aside.block != block);
            held.claim.aside.push(aside);
            if let Err(error) = held.write(self.storage, &held.claim).await {
                tracing::warn!(%error, %block, "cannot note in the claim that the block failed; it will be tried again");
            }
        }
        let reason = format!("{} failed: {}", self.owner, failure.reason);
        self.give_up(held, &reason, Outcome::Failed(failure)).await
    }

    /// Frees the units immediately. If that fails, others take over after a while.
    async fn give_up(&self, held: Held, reason: &str, outcome: Outcome) -> Outcome {
        match claim::abort(self.storage, &held.claim, held.start, reason).await {
            Ok(true) => {}
            Ok(false) => {
                tracing::info!(result = %held.claim.result, "the result counts although its last request failed")
            }
            Err(error) => tracing::warn!(%error, "cannot give up the claim; another compactor will take over later"),
        }
        outcome
    }
}

fn sizes(listed: &[Object], id: BlockId) -> BTreeMap<String, u64> {
    let folder = format!("{id}/");
    listed.iter().filter_map(|object| Some((object.key.strip_prefix(&folder)?.to_owned(), object.size))).collect()
}

/// Numbers the replicas among the inputs of a plan. Blocks that differ only in replica labels have different numbers.
pub(crate) fn replicas(plan: &Plan) -> Vec<usize> {
    let distinct: BTreeSet<_> = plan.inputs.iter().map(|block| labels(&block.meta)).collect();
    let number = |block: &FetchedBlock| distinct.iter().position(|known| *known == labels(&block.meta));
    plan.inputs.iter().map(|block| number(block).unwrap_or_default()).collect()
}
