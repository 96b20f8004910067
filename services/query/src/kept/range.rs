//! Answers a range query from kept parts, and from evaluations of the other steps.

use super::entry::{Entry, cut};
use super::parts::{Part, Steps, outside};
use super::proof::Proof;
use super::reach::Reach;
use super::storage::Storage;
use super::{Kept, Status, blocking};
use crate::api::response::Notes;
use crate::engine::QueryError;
use crate::evaluated::Evaluated;
use crate::query::{Query, When};
use crate::run::QueryRun;
use farview_leaf::series::memory_size;
use farview_model::{Labels, Reservation, Series, TimeRange};
use farview_promql::divide::Grid;
use farview_promql::engine::Value;
use farview_series::DedupFunc;
use farview_storeapi::fingerprints::FingerprintsRequest;
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::ops::Range;

/// Annotations about the expression, which are kept with each part. Others are about certain steps, and prevent that parts are kept.
const ABOUT_THE_EXPRESSION: [&str; 2] =
    ["PromQL info: metric might not be a counter", "PromQL warning: sort is ineffective"];

/// An entry, and the steps that an answer takes from it.
type UsedEntry = (Entry, Vec<Range<i64>>);

/// An entry that will be made from an answer: its key, steps and annotations.
type NewEntry = (String, Range<i64>, Notes);

/// The division of a query.
struct Plan {
    steps: Steps,
    reach: Reach,
    request: FingerprintsRequest,
    proof: Proof,
    parts: Vec<Part>,
    /// Whether the query is kept only as a whole.
    is_undivided: bool,
    /// The time before and after its windows on which the value of a step may depend, in ms.
    margin: i64,
}

impl Plan {
    fn read_by(&self, steps: &Range<i64>) -> TimeRange {
        self.reach.read_by(self.steps.times(steps), self.margin)
    }

    /// Returns the first consecutive steps of a part that read only settled data up to the time `newest`.
    fn settled(&self, part: &Part, newest: i64) -> Range<i64> {
        let mut unsettled = self.proof.unsettled(self.read_by(&part.steps));
        unsettled.push(TimeRange::new(newest.saturating_add(1), i64::MAX));
        let is_settled = |k: &i64| {
            let read = self.read_by(&(*k..k + 1));
            !unsettled.iter().any(|range| range.overlaps(read))
        };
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

impl Kept {
    /// Answers a query. `bypass` is a reason not to use the cache.
    pub(crate) async fn evaluate(
        &self,
        run: &QueryRun,
        query: &Query,
        bypass: Option<&'static str>,
    ) -> Result<(Evaluated, Status), QueryError> {
        let mut status = Status::Off;
        if let (Some(storage), When::Range { start, end, step }) = (&self.ranges, query.when) {
            let steps = Steps { start, step, count: (end - start) / step + 1 };
            let plan = match bypass {
                Some(reason) => Err(reason),
                None => self.plan(run, query, steps, end).await,
            };
            status = match plan {
                Err(reason) => Status::Bypass(reason),
                Ok(plan) => match self.answer(storage, run, query, plan).await? {
                    Some(answer) => return Ok(answer),
                    None => Status::Bypass("the kept parts exceed a limit"),
                },
            };
        }
        Ok((Evaluated::of(&self.engine, run, query.clone()).await?, status))
    }

    async fn plan(&self, run: &QueryRun, query: &Query, steps: Steps, end: i64) -> Result<Plan, &'static str> {
        let engine = &self.engine;
        let lookback = query.lookback_delta.or_else(|| engine.lookback(query.max_resolution));
        let lookback = lookback.unwrap_or(engine.engine.options().lookback_delta);
        let reach = {
            let expr = engine.engine.parse(&query.text).map_err(|_| "the query is invalid")?;
            Reach::of(&expr, TimeRange::new(steps.start, end), lookback, query.max_resolution)?
        };
        let range = reach.read_by(steps.times(&steps.of_whole_parts()), Grid::MARGIN);
        let request = FingerprintsRequest { range, selectors: reach.selectors.clone(), labels_only: false };
        let proof = self.prove(run, &request).await?;
        let read = reach.read_by(steps.times(&(0..steps.count)), Grid::MARGIN);
        let margin = if proof.has_several_sources(read, &run.replica_labels) { Grid::MARGIN } else { 0 };
        let is_undivided = reach.depends_on_range
            || steps.count <= 4 * steps.covering(margin)
            // The extrapolation of a rate depends on whether the series has several resolutions in the whole time range.
            || proof.has_downsampled(read, query.max_resolution)
            // The other algorithms stay with a replica, so that their choice depends on all earlier samples.
            || margin > 0 && engine.dedup != DedupFunc::Fill && !run.replica_labels.is_empty();
        let parts = if is_undivided { steps.undivided(end) } else { steps.parts(steps.covering(margin)) };
        Ok(Plan { steps, reach, request, proof, parts, is_undivided, margin })
    }

    /// Returns `None` if the query has to be evaluated as a whole, so that the engine applies its limits.
    async fn answer(
        &self,
        storage: &Storage,
        run: &QueryRun,
        query: &Query,
        plan: Plan,
    ) -> Result<Option<(Evaluated, Status)>, QueryError> {
        let (steps, Query { text, max_resolution, lookback_delta, shard, .. }) = (plan.steps, query);
        let key = self.keys(run, format_args!("{} {max_resolution} {lookback_delta:?} {shard:?} {text}", steps.step));
        let keys: Vec<String> = plan.parts.iter().map(|part| key(&part.name)).collect();
        let is_valid =
            |entry: &Entry| entry.has_digest(plan.proof.digest(plan.reach.read_by(entry.times(), plan.margin)));
        let (entries, held) = storage.get(&keys, &run.budget, is_valid).await;
        let kept = plan.parts.iter().zip(&entries);
        let kept: Vec<Range<i64>> = kept
            .map(|(part, entry)| entry.as_ref().map_or(0..0, |entry| steps.within(&part.steps, entry.times())))
            .collect();
        let window = plan.read_by(&(0..1));
        let runs = steps.runs(
            kept.iter().filter(|kept| !kept.is_empty()).cloned(),
            steps.covering(window.maxt.saturating_sub(window.mint)),
        );
        let evaluated: i64 = runs.iter().map(|run| run.end - run.start).sum();
        self.metrics.steps.inc_by(steps.count as u64);
        self.metrics.kept_steps.inc_by((steps.count - evaluated) as u64);
        let old_notes: Vec<Option<Notes>> = entries.iter().map(|entry| entry.as_ref().map(notes_of)).collect();

        let (mut answer, fresh_notes, status) = if evaluated == steps.count {
            drop((entries, held));
            let answer = Evaluated::of(&self.engine, run, query.clone()).await?;
            let notes = answer.notes.clone();
            (answer, notes, Status::Miss)
        } else {
            self.record_use(run, &plan.reach.selectors);
            let used = entries.into_iter().zip(&kept).filter_map(|(entry, kept)| Some((entry?, outside(kept, &runs))));
            let used: Vec<_> = used.filter(|(_, pieces)| !pieces.is_empty()).collect();
            let Some((answer, notes)) = self.combine(run, query, &plan, (used, held), &runs).await? else {
                return Ok(None);
            };
            (answer, notes, if runs.is_empty() { Status::Hit } else { Status::Partial })
        };

        let is_general =
            |text: &String| plan.is_undivided || ABOUT_THE_EXPRESSION.iter().any(|start| text.starts_with(start));
        if !fresh_notes.complete || !fresh_notes.warnings.iter().chain(&fresh_notes.infos).all(is_general) {
            return Ok(Some((answer, status)));
        }
        let (mut new, newest) = (Vec::new(), storage.newest());
        for (((part, key), kept), old_notes) in plan.parts.iter().zip(keys).zip(kept).zip(old_notes) {
            let settled = if kept == part.steps { 0..0 } else { plan.settled(part, newest) };
            if settled.end - settled.start > (kept.end - kept.start).max(0) {
                new.push((key, settled, Notes::merged(old_notes.into_iter().chain([fresh_notes.clone()]))));
            }
        }
        if !new.is_empty() {
            answer.value = Value::Matrix(self.keep(storage, run, plan, new, matrix(answer.value)).await);
        }
        Ok(Some((answer, status)))
    }

    /// Keeps parts of the series, unless their data have changed during the evaluation. Returns the series.
    async fn keep(
        &self,
        storage: &Storage,
        run: &QueryRun,
        plan: Plan,
        new: Vec<NewEntry>,
        series: Vec<Series>,
    ) -> Vec<Series> {
        let Ok(after) = self.prove(run, &plan.request).await else { return series };
        let storage = storage.clone();
        blocking(move || {
            storage.put(new.into_iter().filter_map(|(key, steps, notes)| {
                let (times, read) = (plan.steps.times(&steps), plan.read_by(&steps));
                let digest = plan.proof.digest(read).filter(|before| after.digest(read) == Some(*before))?;
                let mut entry =
                    Entry::new(times, plan.steps.step, digest, series.iter().filter_map(|one| cut(one, times)));
                (entry.warnings, entry.infos) = (notes.warnings, notes.infos);
                Some((key, entry))
            }));
            series
        })
        .await
    }

    /// Evaluates the runs, and joins them with the given steps of entries. Also returns the notes of the runs alone.
    async fn combine(
        &self,
        run: &QueryRun,
        query: &Query,
        plan: &Plan,
        (used, held): (Vec<UsedEntry>, Vec<Reservation>),
        runs: &[Range<i64>],
    ) -> Result<Option<(Evaluated, Notes)>, QueryError> {
        let (steps, margin) = (plan.steps, plan.steps.covering(plan.margin));
        let evaluate = |own: &Range<i64>| {
            let times = steps.times(&((own.start - margin).max(0)..(own.end + margin).min(steps.count)));
            let when = When::Range { start: times.mint, end: times.maxt, step: steps.step };
            Evaluated::of(&self.engine, run, Query { when, ..query.clone() })
        };
        let fresh = match try_join_all(runs.iter().map(evaluate)).await {
            // The entries may have taken the memory that the runs need.
            Err(error) if matches!(error.limit(), Some("--query.max-query-bytes" | "--query.max-total-bytes")) => {
                return Ok(None);
            }
            fresh => fresh?,
        };
        let fresh_notes = Notes::merged(fresh.iter().map(|one| one.notes.clone()));
        let notes = Notes::merged(used.iter().map(|(entry, _)| notes_of(entry)).chain([fresh_notes.clone()]));
        let coarser = fresh.iter().filter_map(|one| one.coarser).max();
        let (fresh, memory): (Vec<_>, Vec<_>) = fresh.into_iter().map(|one| (matrix(one.value), one.memory)).unzip();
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
        let answer = |memory| Evaluated { value: Value::Matrix(series), memory, notes, coarser, details: None };
        Ok(memory.map(|memory| (answer(memory), fresh_notes)))
    }
}
