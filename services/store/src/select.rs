//! StoreAPI over the blocks of a bucket.
//!
//! Each block of a request is read by its own task ([`read_block`]), which [reads ahead](read_ahead). One task merges the series of all
//! blocks ([`Relay`]) and sends the frames. All memory is charged to the request's budget before data are fetched.

mod read_ahead;
mod reading;
mod relay;
mod resolutions;

use crate::block::Block;
use crate::block_set::{BlockSet, Needed};
use crate::config::Config;
use crate::deletions::Deletions;
use crate::downloads::Downloads;
use crate::error::ReadError;
use crate::memory::Memory;
use crate::metrics::RequestMetrics;
use crate::read::labels::{self, Question};
use crate::read::postings::LazyConfig;
use crate::rollups::{self, Matching};
use crate::status::Status;
use crate::successors::Successors;
use arc_swap::ArcSwap;
use async_trait::async_trait;
use farview_block::inventory::needed;
use farview_bootstrap::Process;
use farview_config::TimeOrDuration;
use farview_model::downsampled::Resolutions;
use farview_model::rollup::{Covered, Role, is_internal};
use farview_model::time::{rfc3339, unix_millis};
use farview_model::{BudgetExceeded, ErrorKind, Matcher, Samples, Slots, TimeRange, TimeSet};
use farview_proto::hintspb;
use farview_series::ChunkSeries;
use farview_storeapi::request::matchers_from_proto;
use farview_storeapi::{
    AnswerLimits, AnswerWriter, LabelsAnswer, LabelsRequest, Notice, PartialResponse, SelectRequest, SelectStream,
    Store, StoreError, times,
};
use futures::{StreamExt, stream};
use prost::Message;
use prost_types::Any;
use read_ahead::Window;
use reading::{Request, read_block, read_substitutes};
use relay::{Input, Relay};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Minimum and maximum number of series that are decoded at once.
const MIN_SERIES: usize = 256;
const SERIES_AT_ONCE: usize = 16_384;
/// Memory for reading ahead for each series of a request with a limit, in bytes. Most series of a long block are outside of the time range.
const LIMITED_SERIES_COST: u64 = 64 << 10;
/// Approximate memory that a block takes in a request in addition to its series, in bytes.
const BLOCK_COST: u64 = 12 << 10;
/// Approximate memory of a label value in a response in addition to its text, in bytes.
const VALUE_COST: usize = 48;
/// Maximum number of blocks whose labels are read concurrently.
const LABELS_AT_ONCE: usize = 64;

/// Time beyond `--min-time` and `--max-time` for which chunks are still sent, in ms.
const LIMIT_MARGIN: i64 = 15 * 60_000;

/// Limits for each request.
#[derive(Debug, Clone)]
pub(crate) struct Limits {
    pub(crate) answer: AnswerLimits,
    /// Maximum number of bytes to read; 0 for no limit.
    pub(crate) downloaded: u64,
    /// Maximum memory of a request, in bytes.
    pub(crate) bytes: u64,
    pub(crate) timeout: Duration,
    pub(crate) min_time: TimeOrDuration,
    pub(crate) max_time: TimeOrDuration,
    pub(crate) lazy_config: LazyConfig,
    /// Maximum number of series to read from a block at once.
    pub(crate) series_batch: usize,
}

/// Returns the smaller of two limits, where 0 means no limit.
fn min_limit(a: u64, b: u64) -> u64 {
    if a == 0 || b == 0 { a.max(b) } else { a.min(b) }
}

impl Limits {
    /// Returns the limits that the flags set.
    fn new(config: &Config) -> Self {
        let flags = &config.limits;
        Self {
            answer: AnswerLimits {
                series: min_limit(flags.request_series, flags.touched_series),
                samples: min_limit(flags.request_samples, flags.sample_limit),
            },
            downloaded: flags.downloaded_bytes.as_usize() as u64,
            bytes: flags.request_bytes.as_usize() as u64,
            timeout: flags.request_timeout.into(),
            min_time: config.bucket.min_time,
            max_time: config.bucket.max_time,
            lazy_config: LazyConfig { enabled: flags.lazy_postings, ratio: flags.max_key_series_ratio },
            series_batch: flags.series_batch.clamp(MIN_SERIES, SERIES_AT_ONCE),
        }
    }

    /// Describes the time limits as they are configured. The resolved time of a relative limit differs at every call.
    pub(crate) fn identity(&self) -> String {
        format!("{:?} {:?}", self.min_time, self.max_time)
    }

    /// Returns the time range that is currently served, in ms.
    pub(crate) fn range(&self) -> TimeRange {
        self.range_within(0)
    }

    /// Returns the part of a requested range whose chunks are sent. Query services choose a store by the limits that it has announced some
    /// seconds ago, and the clocks of stores differ, so there is a margin.
    fn with_margin(&self, requested: TimeRange) -> TimeRange {
        let TimeRange { mint, maxt } = self.range();
        requested.intersect(TimeRange::new(mint.saturating_sub(LIMIT_MARGIN), maxt.saturating_add(LIMIT_MARGIN)))
    }

    /// Returns the times that are served now or within the next `span` ms. Relative limits move.
    pub(crate) fn range_within(&self, span: i64) -> TimeRange {
        let now = unix_millis(farview_host::now());
        TimeRange::new(self.min_time.millis(now), self.max_time.millis(now + span))
    }
}

/// Implements [`Store`] for the blocks of a bucket.
#[derive(Clone)]
pub(crate) struct BucketStore {
    pub(crate) blocks: Arc<ArcSwap<BlockSet>>,
    /// The blocks of all slots. They are read for parts of large aggregations.
    pub(crate) all_blocks: Arc<ArcSwap<BlockSet>>,
    pub(crate) status: Arc<ArcSwap<Status>>,
    pub(crate) successors: Successors,
    pub(crate) deletions: Deletions,
    pub(crate) limits: Limits,
    pub(crate) memory: Arc<Memory>,
    pub(crate) gate: Arc<Semaphore>,
    pub(crate) metrics: RequestMetrics,
}

impl BucketStore {
    /// Creates a store for `blocks`, which [`Syncer`](crate::sync::Syncer) keeps up to date, as well as `status`.
    pub(crate) fn new(
        config: &Config,
        process: &Process,
        blocks: Arc<ArcSwap<BlockSet>>,
        status: Arc<ArcSwap<Status>>,
        memory: Arc<Memory>,
    ) -> Self {
        let flags = &config.limits;
        let metrics = process.registry.register(RequestMetrics::register);
        metrics.gate_max.set(flags.series_concurrency as i64);
        let successors = Successors::new(Arc::clone(&blocks));
        Self {
            deletions: Deletions::new(Arc::clone(&successors.asked)),
            successors,
            all_blocks: Arc::default(),
            blocks,
            status,
            limits: Limits::new(config),
            memory,
            gate: Arc::new(Semaphore::new(flags.series_concurrency.max(1))),
            metrics,
        }
    }
}

/// The blocks to read for a request, and warnings about data already known to be missing.
#[derive(Default)]
struct Plan {
    blocks: Vec<(Arc<Block>, Arc<[Matcher]>)>,
    missing: Vec<String>,
    /// The blocks that are needed, and coarser than the request allows.
    too_coarse: Vec<Needed>,
    /// The series that describe roll-ups.
    markers: Vec<ChunkSeries>,
}

impl BucketStore {
    fn plan(
        &self,
        range: TimeRange,
        matchers: &[Matcher],
        resolutions: Resolutions,
        slots: Option<Slots>,
        hints: Option<&Any>,
        covered: &Covered,
    ) -> Result<Plan, StoreError> {
        let wanted = block_matchers(hints)?;
        let range = range.intersect(self.limits.range());
        let mut missing: Vec<String> = self.status.load().missing_since(range.mint);
        let set = self.blocks.load();
        check_slots(&set, slots)?;
        let mut plan = Plan::default();
        // Several blocks may have the same message about the whole bucket.
        let mut skipped: BTreeMap<String, Vec<TimeRange>> = BTreeMap::new();
        let from_rollups = covered.any();
        for needed in set.needed(needed::Question { matchers, range, resolutions }, slots) {
            let block = &needed.block;
            if !matches_block(block, &wanted) || covered.needed(block.external.labels(), needed.times).is_empty() {
                continue;
            }
            if block.resolution > resolutions.max {
                let times = from_rollups.outside(needed.times).hull();
                plan.too_coarse.extend((!times.is_empty()).then_some(Needed { times, ..needed }));
            } else if let Some(why) = block.unreadable() {
                skipped.entry(why).or_default().push(block.range);
            } else {
                plan.blocks.push((needed.block, needed.matchers));
            }
        }
        if !plan.too_coarse.is_empty() {
            let status = self.status.load();
            let has_finer_copy = status.has_finer_copy(resolutions.max);
            plan.too_coarse.retain(|needed| !has_finer_copy(&needed.block.meta));
        }
        missing.extend(skipped.into_iter().map(|(why, gaps)| why + &times::describe(&gaps, range)));
        Ok(Plan { missing, ..plan })
    }

    /// Returns the plan for a request for series or for roll-ups.
    async fn plan_series(
        &self,
        request: &SelectRequest,
        set: &BlockSet,
        rollups: &Matching<'_>,
    ) -> Result<Plan, StoreError> {
        if request.is_for_rollups() {
            check_slots(set, request.slots)?;
            let mut coarse = TimeSet::default();
            if rollups.asks_for(Role::Coarse.name()) {
                let raw = Resolutions::default();
                let plan =
                    self.plan(request.range, &rollups.selector, raw, request.slots, None, &Covered::default())?;
                let found = resolutions::coarser_times(plan.too_coarse, self.limits.lazy_config).await;
                coarse.extend(found.into_iter().map(|(times, _)| times));
            }
            let (blocks, markers) = rollups.choose(&self.deletions.all(), &coarse);
            return Ok(Plan { blocks, markers, ..Plan::default() });
        }
        let hints = request.any_hints.as_ref();
        self.plan(request.range, &request.matchers, resolutions::of(request), request.slots, hints, &request.covered)
    }

    /// Applies the limits of a request for its time and its downloads.
    async fn within_limits<T>(&self, reading: impl Future<Output = T>) -> Result<T, StoreError> {
        let reading = Downloads::new(self.limits.downloaded).of(reading);
        let timeout = self.limits.timeout;
        tokio::time::timeout(timeout, reading).await.map_err(|_| timeout_error(timeout))
    }

    /// Waits for the concurrency limit.
    async fn acquire_permit(&self) -> Result<RequestPermit, StoreError> {
        let asked = Instant::now();
        let gate = Arc::clone(&self.gate).acquire_owned().await;
        self.metrics.gate_duration.observe(asked.elapsed().as_secs_f64());
        let permit = gate.map_err(|_| StoreError::new(ErrorKind::Cancelled, "the store is shutting down"))?;
        self.metrics.gate_in_flight.inc();
        Ok(RequestPermit { _permit: permit, metrics: self.metrics.clone() })
    }

    /// Reads labels within the limits of a request.
    async fn labels(&self, question: Question<'_>, request: &LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        self.within_limits(self.read_labels(question, request)).await?
    }

    async fn read_labels(&self, question: Question<'_>, request: &LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        // Use blocks of any resolution: they have the same labels, and the raw blocks may have been deleted.
        let hints = request.any_hints.as_ref();
        let plan =
            self.plan(request.range, &request.matchers, Resolutions::ANY, request.slots, hints, &Covered::default())?;
        let mut answer = LabelsAnswer::default();
        for why in plan.missing {
            missing(request.partial_response, &mut answer, StoreError::new(ErrorKind::Unavailable, why))?;
        }
        let _permit = self.acquire_permit().await?;
        let lazy_config = self.limits.lazy_config;
        let range = self.limits.with_margin(request.range);
        let started = Instant::now();
        let set = self.blocks.load_full();
        let rollups =
            rollups::for_labels(&set.rollups, request, range.intersect(self.limits.range()), lazy_config).await;
        let reads = plan.blocks.into_iter().chain(rollups).map(|(block, matchers)| async move {
            let mut found = BTreeSet::new();
            let mut read = labels::read(&block, question, &matchers, range, lazy_config, &mut found).await;
            if read.as_ref().is_err_and(ReadError::is_deleted)
                && let Some(next) = self.successors.of(&block).await
            {
                read = labels::read(&next, question, &matchers, range, lazy_config, &mut found).await;
            }
            match &read {
                Ok(()) => block.succeeded(),
                Err(error) => block.failed(error, started).await,
            }
            read.map(|()| found).map_err(|error| error.of_block(block.id))
        });
        let mut reads = stream::iter(reads).buffer_unordered(LABELS_AT_ONCE);
        let mut values = BTreeSet::new();
        let budget = self.memory.budget.child("--store.limits.request-bytes", self.limits.bytes);
        let mut held = budget.reserve(0).map_err(budget_error)?;
        while let Some(read) = reads.next().await {
            match read {
                Ok(found) => {
                    for value in found {
                        let bytes = (value.len() + VALUE_COST) as u64;
                        if values.insert(value) {
                            held.grow(bytes).map_err(budget_error)?;
                        }
                    }
                }
                Err(error) => missing(request.partial_response, &mut answer, error)?,
            }
        }
        let is_hidden =
            |label: &str| is_internal(label) || request.without_replica_labels.iter().any(|name| name == label);
        answer.values = match question {
            Question::Names => values.into_iter().filter(|name| !is_hidden(name)).collect(),
            Question::Values(label) if is_hidden(label) => Vec::new(),
            Question::Values(_) => values.into_iter().collect(),
        };
        if request.limit > 0 {
            answer.values.truncate(request.limit);
        }
        Ok(answer)
    }
}

/// Returns the position of each block in the order of the external labels of the answer. The merge reads blocks with the same ones together.
fn ranks(blocks: &[(Arc<Block>, Arc<[Matcher]>)], request: &SelectRequest) -> Vec<usize> {
    let is_replica = |name: &str| request.without_replica_labels.iter().any(|label| label == name);
    let all = Vec::from_iter(blocks.iter().map(|(block, _)| block.external.labels().without(is_replica)));
    let sorted = Vec::from_iter(BTreeSet::from_iter(&all));
    all.iter().map(|labels| sorted.partition_point(|other| *other < labels)).collect()
}

/// Returns the info for a request whose function may count samples of these blocks twice.
fn two_servers(blocks: &[(Arc<Block>, Arc<[Matcher]>)], request: &SelectRequest) -> Option<Notice> {
    blocks.iter().find(|(block, matchers)| block.two_servers.may_match(matchers))?;
    Samples::two_servers_info(&request.hints.as_ref()?.func).map(Notice::info)
}

/// Returns the info about the times in `range` for which Thanos' compactor has merged the samples of these blocks with others.
fn merged_by_thanos(blocks: &[(Arc<Block>, Arc<[Matcher]>)], range: TimeRange) -> Option<Notice> {
    let all = blocks.iter().map(|(block, _)| block.merged_by_thanos).filter(|times| times.overlaps(range));
    let times = all.reduce(TimeRange::union)?;
    let [from, until] = [times.mint, times.maxt].map(rfc3339);
    Some(Notice::info(format!(
        "the compactor of Thanos has merged blocks of Farview with others between {from} and {until}; depending on its \
         --deduplication flags, samples of these times are missing or doubled, and series are visible after their end"
    )))
}

/// Returns the info about the times in `range` for which these blocks were written without a part of their journal.
fn incomplete(blocks: &[(Arc<Block>, Arc<[Matcher]>)], range: TimeRange) -> Option<Notice> {
    let all = blocks.iter().flat_map(|(block, _)| &block.incomplete).filter(|times| times.overlaps(range));
    let times = all.copied().reduce(TimeRange::union)?;
    let [from, until] = [times.mint, times.maxt].map(rfc3339);
    Some(Notice::info(format!(
        "the bucket has lost an object of the journal; samples between {from} and {until} are missing, unless they were restored from a backup"
    )))
}

fn check_slots(set: &BlockSet, slots: Option<Slots>) -> Result<(), StoreError> {
    let Some(slots) = slots.filter(|slots| !set.slots.contains_all(*slots)) else { return Ok(()) };
    Err(StoreError::new(
        ErrorKind::Unavailable,
        format!("this store no longer serves the slots {}", slots.difference(set.slots)),
    ))
}

/// Combines two times with coarser data, each with its resolution.
fn either(a: (TimeRange, i64), b: (TimeRange, i64)) -> (TimeRange, i64) {
    (a.0.union(b.0), a.1.min(b.1))
}

/// Returns the block matchers in the request's hints. They have the same field number in the hints of all request types.
fn block_matchers(hints: Option<&Any>) -> Result<Vec<Matcher>, StoreError> {
    let Some(hints) = hints else { return Ok(Vec::new()) };
    let hints = hintspb::SeriesRequestHints::decode(&hints.value[..])
        .map_err(|error| StoreError::new(ErrorKind::Invalid, format!("invalid hints in the request: {error}")))?;
    matchers_from_proto(&hints.block_matchers)
}

/// Returns whether the external labels and the `__block_id` of a block match.
fn matches_block(block: &Block, matchers: &[Matcher]) -> bool {
    matchers.iter().all(|matcher| match matcher.name() {
        "__block_id" => matcher.matches(&block.id.to_string()),
        name => matcher.matches(block.external.labels().get(name).unwrap_or_default()),
    })
}

fn budget_error(error: BudgetExceeded) -> StoreError {
    StoreError::new(ErrorKind::LimitExceeded, error.to_string())
}

fn timeout_error(timeout: Duration) -> StoreError {
    StoreError::new(ErrorKind::Timeout, format!("the request took longer than --store.request-timeout={timeout:?}"))
}

/// Adds a warning about missing data, or returns the error if partial responses are disabled.
fn missing(policy: PartialResponse, answer: &mut LabelsAnswer, error: StoreError) -> Result<(), StoreError> {
    if policy == PartialResponse::Abort || error.kind == ErrorKind::LimitExceeded {
        return Err(error);
    }
    answer.warnings.add(error.message);
    Ok(())
}

/// A request in progress. Dropping it admits the next one.
struct RequestPermit {
    _permit: OwnedSemaphorePermit,
    metrics: RequestMetrics,
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.metrics.gate_in_flight.dec();
    }
}

#[async_trait]
impl Store for BucketStore {
    async fn select(&self, request: SelectRequest) -> Result<SelectStream, StoreError> {
        let set = self.blocks.load_full();
        let permit = self.acquire_permit().await?;
        let planning = async {
            let rollups = Matching::new(&set.rollups, &request, self.limits.range(), self.limits.lazy_config).await;
            Ok::<_, StoreError>((self.plan_series(&request, &set, &rollups).await?, rollups.expired().await))
        };
        let (plan, expired) = self.within_limits(planning).await??;
        let coarser = self.within_limits(resolutions::coarser_times(plan.too_coarse, self.limits.lazy_config)).await?;
        let coarser = coarser.into_iter().chain(expired.coarser).reduce(either);
        let infos = coarser.map(|(range, resolution)| farview_storeapi::notice::coarser(range, resolution));
        let of_blocks = [
            two_servers(&plan.blocks, &request),
            merged_by_thanos(&plan.blocks, request.range),
            incomplete(&plan.blocks, request.range),
        ];
        let infos = infos.into_iter().chain(of_blocks.into_iter().flatten()).collect();
        self.metrics.series_blocks_queried.observe(plan.blocks.len() as f64);
        let budget = self.memory.budget.child("--store.limits.request-bytes", self.limits.bytes);
        let held = budget.reserve(BLOCK_COST * plan.blocks.len() as u64).map_err(budget_error)?;
        let limit = if request.limit == 0 {
            u64::MAX
        } else {
            LIMITED_SERIES_COST.saturating_mul(request.limit.max(100) as u64)
        };
        let windows = Window::for_blocks(ranks(&plan.blocks, &request), &self.memory, &budget, limit);
        let sorted_batch =
            (budget.left() / 8 / (plan.blocks.len() + expired.substitutes.len() + 1) as u64).min(4 << 20);
        let (answer, frames) = AnswerWriter::new(&request, self.limits.answer);
        let task = Arc::new(Request {
            // The blocks of roll-ups are chosen by the limits, and have to be read as a whole.
            range: if request.is_for_rollups() { request.range } else { self.limits.with_margin(request.range) },
            select: request,
            started: Instant::now(),
            budget,
            sorted_batch,
            chunk_bytes: AtomicU64::new(0),
            successors: self.successors.clone(),
            limits: self.limits.clone(),
            deletions: self.deletions.all(),
        });
        let downloads = Downloads::new(self.limits.downloaded);
        let mut tasks = JoinSet::new();
        let inputs = plan.blocks.into_iter().zip(windows).map(|((block, matchers), window)| {
            let (sender, batches) = mpsc::channel(1);
            let reading = read_block(Arc::clone(&block), matchers, Arc::clone(&task), window, sender);
            tasks.spawn(Arc::clone(&downloads).of(reading));
            Input { block, batches, held: None, leases: None }
        });
        let mut inputs = Vec::from_iter(inputs);
        for (served, matchers) in expired.substitutes {
            let (sender, batches) = mpsc::channel(1);
            inputs.push(Input { block: Arc::clone(&served.block), batches, held: None, leases: None });
            tasks.spawn(Arc::clone(&downloads).of(read_substitutes(served, matchers, Arc::clone(&task), sender)));
        }
        let relay = Relay {
            inputs,
            missing: plan.missing.into_iter().chain(expired.damaged).collect(),
            infos,
            markers: plan.markers,
            remarks: expired.warning.into_iter().chain(self.deletions.problem()).collect(),
            request: task,
            metrics: self.metrics.clone(),
            answer,
            chunk_bytes: 0,
            merging_since: None,
            _held: held,
        };
        tokio::spawn(relay.run(tasks, permit));
        Ok(frames)
    }

    async fn label_names(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        self.labels(Question::Names, &request).await
    }

    async fn label_values(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        self.labels(Question::Values(&request.label.clone()), &request).await
    }
}

#[cfg(test)]
mod tests;
