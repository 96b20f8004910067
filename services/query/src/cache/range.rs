//! Answers a range query from cached parts, and from evaluations of the other steps.

use super::entry::{Entry, cut};
use super::parts::{CachedSteps, Steps, outside};
use super::storage::Storage;
use super::{Cache, Status, earlier};
use crate::endpoints::Endpoint;
use crate::endpoints::timeline::Timeline;
use crate::evaluate::QueryError;
use crate::evaluate::evaluated::Evaluated;
use crate::evaluate::query::{Query, When};
use crate::request::Notes;
use crate::request::QueryRun;
use crate::select::Fanout;
use crate::select::reach::Reach;
use crate::select::sizes::Size;
use farview_host::blocking;
use farview_leaf::series::memory_size;
use farview_model::time::unix_millis;
use farview_model::{Labels, Reservation, Series, TimeRange};
use farview_promql::annotations::{Annotations, Raised};
use farview_promql::divide::Grid;
use farview_promql::engine::Value;
use farview_series::DedupFunc;
use farview_storeapi::Role;
use farview_storeapi::fingerprints::FingerprintsRequest;
use futures::FutureExt as _;
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Reading this time range from Prometheus costs about as much as reading a few minutes of it, in ms.
const SHORT_RANGE: i64 = 3 * 3_600_000;
/// A query that ends within this time before now has steps that cannot be cached, in ms.
const RECENT: i64 = 15 * 60_000;
/// An entry is replaced only to make it complete, or longer by this time, in ms. Each replacement needs another timeline.
const MIN_GAIN: i64 = 5 * 60_000;

/// An entry, and the steps that an answer takes from it.
type UsedEntry = (Entry, Vec<Range<i64>>);

/// An entry that will be made from an answer: its key, steps and annotations.
type NewEntry = (String, Range<i64>, Notes);

/// The steps of a query, and the times that they read.
#[derive(Clone)]
struct Scope {
    steps: Steps,
    /// The requested end, in ms.
    end: i64,
    reach: Reach,
    request: FingerprintsRequest,
    /// Whether the query ends at about the current time.
    is_recent: bool,
}

/// An answer that is right if the timeline of its plan is current.
struct Draft {
    answer: Evaluated,
    status: Status,
    /// The times on which its cached steps depend.
    trusted: Vec<TimeRange>,
    /// The entries that are worth storing, and the annotations of their steps.
    new: Vec<NewEntry>,
    raised: Vec<Raised>,
}

/// The division of a query.
struct Plan {
    steps: Steps,
    reach: Reach,
    request: FingerprintsRequest,
    timeline: Arc<Timeline>,
    parts: Vec<CachedSteps>,
    /// Whether the query is cached only as a whole.
    is_undivided: bool,
    /// The time before and after its windows on which the value of a step may depend, in ms.
    margin: i64,
    /// Whether the query ends at about the current time.
    is_recent: bool,
}

impl Plan {
    fn read_by(&self, steps: &Range<i64>) -> TimeRange {
        self.reach.read_by(self.steps.times(steps), self.margin)
    }

    /// Returns the times on which an entry with the steps within `times` depends. The last steps of a query have no margin after them.
    fn read_by_entry(&self, times: TimeRange) -> TimeRange {
        let is_last = times.maxt == self.steps.times(&(0..self.steps.count)).maxt;
        let end = self.reach.read_by(times, if is_last { 0 } else { self.margin }).maxt;
        TimeRange::new(self.reach.read_by(times, self.margin).mint, end)
    }

    /// Returns the first consecutive steps of a part that read only settled data up to the time `newest`.
    fn settled(&self, part: &CachedSteps, newest: i64) -> Range<i64> {
        let mut unsettled = self.timeline.unsettled(self.read_by(&part.steps));
        unsettled.push(TimeRange::new(newest.saturating_add(1), i64::MAX));
        let are_settled = |steps: &Range<i64>| {
            let read = self.read_by_entry(self.steps.times(steps));
            !unsettled.iter().any(|range| range.overlaps(read))
        };
        if are_settled(&part.steps) {
            return part.steps.clone();
        }
        let is_settled = |k: &i64| are_settled(&(*k..k + 1));
        let start = part.steps.clone().find(is_settled).unwrap_or(part.steps.end);
        let settled = start..(start..part.steps.end).find(|k| !is_settled(k)).unwrap_or(part.steps.end);
        if self.is_undivided && settled != part.steps { 0..0 } else { settled }
    }
}

/// Joins series that are given for consecutive time ranges.
fn join(mut pieces: Vec<(TimeRange, Vec<Series>)>) -> Vec<Series> {
    pieces.sort_by_key(|(times, _)| times.mint);
    let mut all: BTreeMap<Labels, Series> = BTreeMap::new();
    for (times, series) in pieces {
        for piece in series.into_iter().filter_map(|series| cut(&series, times)) {
            let whole =
                all.entry(piece.labels.clone()).or_insert_with(|| Series { labels: piece.labels, ..Series::default() });
            whole.timestamps.extend(piece.timestamps);
            whole.values.extend(piece.values);
            whole.histograms.extend(piece.histograms);
        }
    }
    all.into_values().collect()
}

fn matrix(value: Value) -> Vec<Series> {
    if let Value::Matrix(series) = value { series } else { Vec::new() }
}

fn notes_of(entry: &Entry) -> Notes {
    Notes { warnings: entry.warnings.clone(), infos: entry.infos.clone(), complete: true }
}

/// Keeps parts of the series, unless their data have changed during the evaluation. Returns the series.
async fn keep(
    fanout: Arc<Fanout>,
    storage: Storage,
    run: Arc<QueryRun>,
    plan: Plan,
    new: Vec<NewEntry>,
    series: Vec<Series>,
    raised: Vec<Raised>,
) -> Vec<Series> {
    let Ok(after) = earlier::current(&fanout, &run, &plan.request).await else { return series };
    blocking(move || {
        storage.put(new.into_iter().filter_map(|(key, steps, notes)| {
            let times = plan.steps.times(&steps);
            let read = plan.read_by_entry(times);
            let digest = plan.timeline.digest(read).filter(|before| after.digest(read) == Some(*before))?;
            let mut entry = Entry::new(times, plan.steps.step, digest, series.iter().filter_map(|one| cut(one, times)));
            (entry.warnings, entry.infos) = (notes.warnings, notes.infos);
            entry.set_raised(&raised);
            Some((key, entry))
        }));
        series
    })
    .await
}

impl Cache {
    /// Answers a query. `bypass` is a reason not to use the cache.
    pub(crate) async fn evaluate(
        &self,
        run: &Arc<QueryRun>,
        query: &Query,
        bypass: Option<&'static str>,
    ) -> Result<(Evaluated, Status), QueryError> {
        let (Some(storage), When::Range { start, end, step }) = (&self.ranges, query.when) else {
            return self.without_cache(run, query, Status::Off).await;
        };
        let steps = Steps { start, step, count: (end - start) / step + 1 };
        let scope = match bypass.map_or_else(|| self.scope(run, query, steps, end), Err) {
            Ok(scope) => scope,
            Err(reason) => return self.without_cache(run, query, Status::Bypass(reason)).await,
        };
        let endpoints = self.engine.fanout.endpoints.all();
        let is_query =
            |endpoint: &&Endpoint| endpoint.live.as_ref().is_some_and(|live| live.identity.role() == Role::Query);
        if !self.earlier.are_near(endpoints.iter().filter(is_query).map(|endpoint| endpoint.address.as_str())) {
            return Box::pin(self.in_one_round_trip(storage, run, query, scope)).await;
        }
        let timeline = self.timeline(run, &scope.request).await;
        self.with_plan(storage, run, query, timeline.map(|timeline| self.plan(run, query, scope, Arc::new(timeline))))
            .await
    }

    async fn without_cache(
        &self,
        run: &Arc<QueryRun>,
        query: &Query,
        status: Status,
    ) -> Result<(Evaluated, Status), QueryError> {
        Ok((Evaluated::of(&self.engine, run, query.clone()).await?, status))
    }

    /// Answers a query by a plan for the current timeline.
    async fn with_plan(
        &self,
        storage: &Storage,
        run: &Arc<QueryRun>,
        query: &Query,
        plan: Result<Plan, &'static str>,
    ) -> Result<(Evaluated, Status), QueryError> {
        let plan = match plan {
            Ok(plan) => plan,
            Err(reason) => return self.without_cache(run, query, Status::Bypass(reason)).await,
        };
        // Leaves are chosen by the same timeline, so that the entries have the data that their fingerprints stand for.
        let confirmed = run.fork_with(Some(Arc::clone(&plan.timeline)));
        let Some(Draft { mut answer, status, new, raised, .. }) = self.draft(storage, &confirmed, query, &plan).await?
        else {
            return self.without_cache(run, query, Status::Bypass("the cached parts exceed a limit")).await;
        };
        if !new.is_empty() {
            let fanout = Arc::clone(&self.engine.fanout);
            answer.value =
                Value::Matrix(keep(fanout, storage.clone(), confirmed, plan, new, matrix(answer.value), raised).await);
        }
        Ok((answer, status))
    }

    /// Answers a query by the [`earlier`] timeline, and again if its cached steps turn out to be outdated.
    async fn in_one_round_trip(
        &self,
        storage: &Storage,
        run: &Arc<QueryRun>,
        query: &Query,
        scope: Scope,
    ) -> Result<(Evaluated, Status), QueryError> {
        let question = self.keys_of(run, query, scope.steps)("");
        let asking = run.fork();
        let current = async { Ok(self.timeline(&asking, &scope.request).await.map(Arc::new)) };
        let Some(timeline) = self.earlier.get(&question).await else {
            let (current, (answer, status)) = tokio::try_join!(current, self.without_cache(run, query, Status::Miss))?;
            self.earlier.set(question, current.clone().ok(), None).await;
            return Ok((answer, current.err().map_or(status, Status::Bypass)));
        };
        let plan = self.plan(run, query, scope.clone(), timeline);
        let (current, draft) = tokio::try_join!(current, self.draft(storage, run, query, &plan))?;
        let timeline = current.clone().ok();
        let current = current.map(|timeline| self.plan(run, query, scope, timeline));
        let alike =
            current.as_ref().ok().filter(|current| current.parts == plan.parts && current.margin == plan.margin);
        let is_unchanged = |times: &TimeRange| {
            alike.is_some_and(|current| current.timeline.digest(*times) == plan.timeline.digest(*times))
        };
        let Some(Draft { answer, status, new, raised, .. }) =
            draft.filter(|draft| draft.trusted.iter().all(is_unchanged))
        else {
            self.earlier.set(question, timeline, None).await;
            return self.with_plan(storage, run, query, current).await;
        };
        let mut storing = None;
        if let Value::Matrix(series) = &answer.value
            && alike.is_some()
            && !new.is_empty()
            && let Ok(held) = run.budget.reserve(answer.memory.bytes())
        {
            let kept =
                keep(Arc::clone(&self.engine.fanout), storage.clone(), asking, plan, new, series.clone(), raised);
            storing = Some(tokio::spawn(kept.map(|_| drop(held))).map(drop).boxed().shared());
        }
        self.earlier.set(question, timeline, storing).await;
        Ok((answer, current.err().map_or(status, Status::Bypass)))
    }

    fn keys_of(&self, run: &QueryRun, query: &Query, steps: Steps) -> impl Fn(&str) -> String + use<> {
        let Query { text, resolutions, lookback_delta, shard, .. } = query;
        self.keys(run, format_args!("{} {resolutions:?} {lookback_delta:?} {shard:?} {text}", steps.step))
    }

    fn scope(&self, run: &QueryRun, query: &Query, steps: Steps, end: i64) -> Result<Scope, &'static str> {
        let engine = &self.engine;
        let lookback = query.lookback_delta.or_else(|| engine.lookback(query.resolutions));
        let lookback = lookback.unwrap_or(engine.engine.options().lookback_delta);
        let reach = {
            let expr = engine.engine.parse(&query.text).map_err(|_| "the query is invalid")?;
            Reach::of(&expr, TimeRange::new(steps.start, end), lookback, query.resolutions.max())?
        };
        let widest = Grid::margin(query.resolutions.max());
        let range = reach.read_by(steps.times(&steps.of_whole_parts()), widest);
        let read = reach.read_by(steps.times(&(0..steps.count)), widest);
        let is_recent = end > unix_millis(farview_host::now()) - RECENT;
        if is_recent && end - steps.start < SHORT_RANGE {
            let selectors: Vec<_> = reach.selectors.iter().map(|matchers| run.tenant.restrict(matchers)).collect();
            if engine.fanout.sizes.of(selectors.iter().map(|matchers| (&matchers[..], read))) != Size::Large {
                return Err("the query is short, recent and not known to be large");
            }
        }
        let request = FingerprintsRequest { range, selectors: reach.selectors.clone(), labels_only: false };
        Ok(Scope { steps, end, reach, request, is_recent })
    }

    fn plan(&self, run: &QueryRun, query: &Query, scope: Scope, timeline: Arc<Timeline>) -> Plan {
        let Scope { steps, end, reach, request, is_recent } = scope;
        let engine = &self.engine;
        let widest = Grid::margin(query.resolutions.max());
        let read = reach.read_by(steps.times(&(0..steps.count)), widest);
        let margin = if timeline.has_downsampled(read, query.resolutions.max()) {
            widest
        } else if timeline.has_several_sources(read, &run.replica_labels) {
            Grid::MARGIN
        } else {
            0
        };
        let is_undivided = reach.depends_on_range
            || steps.count <= 4 * steps.covering(margin)
            // The info about roll-ups is for all steps, so such an answer has no reusable parts. A recent one cannot be kept as a whole either.
            || !is_recent && margin > Grid::MARGIN && engine.fanout.endpoints.rollups().is_some_and(|times| times.overlaps(read))
            // The other algorithms stay with a replica, so that their choice depends on all earlier samples.
            || margin > 0 && engine.dedup != DedupFunc::Fill && !run.replica_labels.is_empty();
        let parts = if is_undivided { steps.undivided(end) } else { steps.parts(steps.covering(margin)) };
        Plan { steps, reach, request, timeline, parts, is_undivided, margin, is_recent }
    }

    /// Returns `None` if the query has to be evaluated as a whole, so that the engine applies its limits.
    async fn draft(
        &self,
        storage: &Storage,
        run: &Arc<QueryRun>,
        query: &Query,
        plan: &Plan,
    ) -> Result<Option<Draft>, QueryError> {
        let steps = plan.steps;
        let text = &query.text;
        let key = self.keys_of(run, query, steps);
        let keys: Vec<String> = plan.parts.iter().map(|part| key(&part.name)).collect();
        let is_valid = |entry: &Entry| entry.has_digest(plan.timeline.digest(plan.read_by_entry(entry.times())));
        let (entries, held) = storage.get(&keys, &run.budget, is_valid).await;
        let cached = plan.parts.iter().zip(&entries);
        let cached: Vec<Range<i64>> = cached
            .map(|(part, entry)| entry.as_ref().map_or(0..0, |entry| steps.within(&part.steps, entry.times())))
            .collect();
        let window = plan.read_by(&(0..1));
        let distance = window.maxt.saturating_sub(window.mint).max(if plan.is_recent { SHORT_RANGE } else { 0 });
        let runs = steps.runs(cached.iter().filter(|cached| !cached.is_empty()).cloned(), steps.covering(distance));
        let evaluated: i64 = runs.iter().map(|run| run.end - run.start).sum();
        self.metrics.steps.inc_by(steps.count as u64);
        self.metrics.step_hits.inc_by((steps.count - evaluated) as u64);
        let old_notes: Vec<Option<Notes>> = entries.iter().map(|entry| entry.as_ref().map(notes_of)).collect();

        let trusted = Vec::from_iter(entries.iter().flatten().map(|entry| plan.read_by_entry(entry.times())));
        let (answer, status) = if evaluated == steps.count {
            drop((entries, held));
            (Evaluated::of(&self.engine, run, query.clone()).await?, Status::Miss)
        } else {
            self.record_use(run, &plan.reach.selectors);
            let used =
                entries.into_iter().zip(&cached).filter_map(|(entry, cached)| Some((entry?, outside(cached, &runs))));
            let used: Vec<_> = used.filter(|(_, pieces)| !pieces.is_empty()).collect();
            let Some(answer) = self.combine(run, query, plan, (used, held), &runs).await? else { return Ok(None) };
            (answer, if runs.is_empty() { Status::Hit } else { Status::Partial })
        };
        let mut draft = Draft { answer, status, trusted, new: Vec::new(), raised: Vec::new() };
        let answer = &draft.answer;
        if !answer.notes.complete {
            return Ok(Some(draft));
        }

        let (notes, raised) = match answer.annotations.by_step() {
            _ if plan.is_undivided => (Notes::COMPLETE.with(&answer.annotations, text), Vec::new()),
            // The times within a subquery are not those of the steps.
            Some(raised) if raised.is_empty() || !plan.reach.has_subquery => {
                (Notes::COMPLETE.with(&answer.annotations.about_the_expression(), text), raised)
            }
            // The annotations would be wrong for another range.
            _ => return Ok(Some(draft)),
        };
        let mut new = Vec::new();
        let mut is_worthwhile = false;
        let newest = storage.newest();
        for (((part, key), cached), old_notes) in plan.parts.iter().zip(keys).zip(cached).zip(old_notes) {
            let settled = if cached == part.steps { 0..0 } else { plan.settled(part, newest) };
            let gain = settled.end - settled.start - (cached.end - cached.start).max(0);
            if gain > 0 {
                is_worthwhile |= cached.is_empty() || settled == part.steps || gain >= steps.covering(MIN_GAIN);
                new.push((key, settled, Notes::merged(old_notes.into_iter().chain([notes.clone()]))));
            }
        }
        if is_worthwhile {
            draft.new = new;
            draft.raised = raised;
        }
        Ok(Some(draft))
    }

    /// Evaluates the runs, and joins them with the given steps of entries.
    async fn combine(
        &self,
        run: &Arc<QueryRun>,
        query: &Query,
        plan: &Plan,
        (used, held): (Vec<UsedEntry>, Vec<Reservation>),
        runs: &[Range<i64>],
    ) -> Result<Option<Evaluated>, QueryError> {
        let steps = plan.steps;
        let evaluate = |own: &Range<i64>| {
            let times = steps.times(own);
            let margin_after = plan.margin.min((steps.count - own.end) * steps.step);
            let when = When::Range { start: times.mint, end: times.maxt, step: steps.step };
            Evaluated::of(&self.engine, run, Query { when, margin_after, ..query.clone() })
        };
        let fresh = match try_join_all(runs.iter().map(evaluate)).await {
            // The entries may have taken the memory that the runs need.
            Err(error) if matches!(error.limit(), Some("--query.max-query-bytes" | "--query.max-total-bytes")) => {
                return Ok(None);
            }
            fresh => fresh?,
        };
        let notes = used.iter().map(|(entry, _)| notes_of(entry));
        let notes = Notes::merged(notes.chain(fresh.iter().map(|one| one.notes.clone())));
        let coarser = fresh.iter().filter_map(|one| one.coarser).max();
        let annotations = Annotations::default();
        for (entry, ranges) in &used {
            ranges.iter().flat_map(|range| entry.raised(steps.times(range))).for_each(|one| annotations.raise(one));
        }
        let take = |one: Evaluated| {
            annotations.absorb(one.annotations);
            (matrix(one.value), one.memory)
        };
        let (fresh, memory): (Vec<_>, Vec<_>) = fresh.into_iter().map(take).unzip();
        let mut pieces: Vec<_> = runs.iter().map(|own| steps.times(own)).zip(fresh).collect();
        let joined = blocking(move || {
            let _held = (held, memory);
            for (entry, ranges) in used {
                for range in ranges {
                    pieces.push((steps.times(&range), entry.series(steps.step)?));
                }
            }
            Some(join(pieces))
        });
        let Some(series) = joined.await else { return Ok(None) };
        let samples: usize = series.iter().map(|one| one.values.len() + one.histograms.len()).sum();
        let memory = run.budget.reserve(series.iter().map(memory_size).sum()).ok();
        let memory = memory.filter(|_| samples <= self.engine.engine.options().max_samples);
        Ok(memory.map(|memory| Evaluated {
            value: Value::Matrix(series),
            memory,
            notes,
            annotations,
            coarser,
            details: None,
        }))
    }
}
