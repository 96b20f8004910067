//! Aggregations and filters that other endpoints evaluate for some or all steps, so that only results are transferred.
//!
//! [`parts`] combines results for different parts of the data. The source must guarantee that no series belongs to two
//! parts. If any result cannot be used, in particular after a warning, all steps are evaluated locally.

use super::assembly::Assembly;
use super::parts::{self, Merge, Plan, Rewritten};
use super::{build_here, left_out, offer, rollup};
use crate::annotations::Severity;
use crate::answer::Series;
use crate::ast::*;
use crate::distribute::{Distributable, PartAnswer};
use crate::divide::{Division, Fragment, Placement, Segment};
use crate::error::Error;
use crate::exec::packed::batch_len;
use crate::exec::{Column, Grid, Op, Operator, Ready, binary};
use crate::plan;
use crate::run::{Hold, Run};
use crate::tally::Scope;
use farview_model::time::rfc3339;
use std::sync::atomic::Ordering;

/// An operation that leaves may evaluate.
#[derive(Clone, Copy)]
pub(in crate::exec) enum Operation<'a> {
    Aggregate(&'a Aggregate),
    Binary(&'a Binary),
}

impl<'a> Operation<'a> {
    fn build_here(self, run: &Run<'_>, expr: &'a Expr, grid: Grid) -> Result<Op<'a>, Error> {
        match self {
            Self::Aggregate(aggregate) => build_here(run, expr, aggregate, grid),
            Self::Binary(binary) => binary::build(run, expr.span, binary, grid),
        }
    }
}

/// Builds an operation. It is evaluated remotely if the source supports that for this expression.
pub(in crate::exec) fn build<'a>(
    run: &Run<'_>,
    expr: &'a Expr,
    operation: Operation<'a>,
    grid: Grid,
) -> Result<Op<'a>, Error> {
    match offer(run, expr, operation, grid)? {
        Some(op) => Ok(op),
        None => operation.build_here(run, expr, grid),
    }
}

/// Offers an operation to the source. Returns `None` if it must be evaluated locally.
fn offer<'a>(run: &Run<'_>, expr: &'a Expr, operation: Operation<'a>, grid: Grid) -> Result<Option<Op<'a>>, Error> {
    let Some(text) = run.text.filter(|_| grid.count > 0) else { return Ok(None) };
    let locally = |reason: &str| {
        run.profile.place(|| vec![placement(grid, &Segment { steps: 0..grid.count, leaves: Err(reason.to_owned()) })]);
        Ok(None)
    };
    let plans = match operation {
        Operation::Aggregate(aggregate) => parts::plans(text, expr, aggregate),
        Operation::Binary(binary) => Vec::from_iter(parts::filter_plan(text, expr, binary)),
    };
    if plans.is_empty() {
        return Ok(None);
    }
    let divisible = match offer::describe(run, expr, &plans, grid)? {
        Ok(divisible) => divisible,
        Err(reason) => return locally(reason),
    };
    let selects = &divisible.aggregation.selects;
    if let Operation::Aggregate(aggregate) = operation {
        if let Some(op) = rollup::build(run, expr, aggregate, grid)? {
            return Ok(Some(op));
        }
        if rollup::is_within(run, &aggregate.expr, grid) {
            return locally("an aggregation within it may use roll-ups");
        }
    } else if selects.iter().any(|select| select.resolutions != selects[0].resolutions) {
        return locally("the selectors read different resolutions");
    }
    if let Some(reason) = obstacle_to_leaves(run, expr) {
        return locally(reason);
    }
    let division = run.source.divide(&divisible)?;
    run.profile.place(|| division.segments.iter().map(|segment| placement(grid, segment)).collect());
    let leaves = division.segments.iter().flat_map(|segment| &segment.leaves).filter(|_| division.shows_remotes);
    for place in leaves.flat_map(|leaves| leaves.places()) {
        let entered = run.profile.enter(|| format!("[remote] {place}"));
        run.profile.leave(entered, Box::new(Ready(None)));
    }
    // An explanation has the operators below the aggregation, wherever they run.
    if run.profile.is_recording() || division.segments.iter().all(|segment| segment.leaves.is_err()) {
        return Ok(None);
    }
    let offered = divisible.aggregation;
    let scope = run.tally.scope();
    Ok(Some(Box::new(DistributedAggregate {
        expr,
        operation,
        offered,
        grid,
        plans,
        scope,
        division: Some(division),
        op: None,
    })))
}

/// Returns the reason why a leaf would not return everything that the query needs.
fn obstacle_to_leaves(run: &Run<'_>, expr: &Expr) -> Option<&'static str> {
    let inside = run.statistics.iter().filter(|span| expr.span.start <= span.start && span.end <= expr.span.end);
    if run.query.analyze {
        Some("the query is analyzed")
    } else if run.options().per_step_stats {
        Some("the feature promql-per-step-stats is enabled")
    } else if !inside.eq(&plan::statistics_selectors(expr)) {
        Some("an enclosing function changes how resets of native histograms are detected")
    } else {
        None
    }
}

fn placement(grid: Grid, segment: &Segment) -> Placement {
    Placement {
        from: rfc3339(grid.at(segment.steps.start)),
        to: rfc3339(grid.at(segment.steps.end - 1)),
        steps: segment.steps.len(),
        leaves: segment.leaves.as_ref().map(|leaves| leaves.places()).unwrap_or_default(),
        reason: segment.leaves.as_ref().err().cloned(),
    }
}

struct DistributedAggregate<'a> {
    expr: &'a Expr,
    operation: Operation<'a>,
    offered: Distributable,
    grid: Grid,
    plans: Vec<Plan>,
    scope: Scope,
    division: Option<Division>,
    op: Option<Op<'a>>,
}

impl Operator for DistributedAggregate<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        if let Some(division) = self.division.take() {
            self.op = Some(match self.evaluate(run, division)? {
                Some(result) => Box::new(result),
                None => self.local(run, self.grid)?,
            });
        }
        match &mut self.op {
            Some(op) => op.next(run),
            None => Ok(None),
        }
    }
}

/// Statistics and infos of the remote evaluations. They count only if all results are used.
#[derive(Default)]
struct Remarks {
    is_for_filter: bool,
    infos: Vec<(Span, String)>,
    total_samples: u64,
    samples_read: u64,
    peak_samples: u64,
    series: u64,
}

impl<'a> DistributedAggregate<'a> {
    fn local(&self, run: &Run<'_>, grid: Grid) -> Result<Op<'a>, Error> {
        run.tally.within(|| self.operation.build_here(run, self.expr, grid), |_| self.scope)
    }

    /// Returns the result for all steps, or `None` if they must be evaluated locally.
    fn evaluate(&self, run: &Run<'_>, division: Division) -> Result<Option<Assembly>, Error> {
        let series_before = run.counters.series.load(Ordering::Relaxed);
        let mut remarks =
            Remarks { is_for_filter: matches!(self.operation, Operation::Binary(_)), ..Remarks::default() };
        let mut result = Assembly::new(run, self.grid.count)?;
        // No series are requested before all leaves have answered. A refusal thus leaves no warnings about parts of the time range,
        // and no unread stream occupies a store while its leaf waits.
        let grid_of = |steps: &_| self.grid.part(steps, division.margin);
        let mut local = Vec::new();
        let mut answered = Vec::new();
        for Segment { steps, leaves } in division.segments {
            let Ok(leaves) = leaves else {
                local.push(steps);
                continue;
            };
            let plan = &self.plans[leaves.variant()];
            let Some(answers) = leaves.answers()?.filter(|all| remarks.add(plan, &all.parts)) else { return Ok(None) };
            answered.push((steps, plan, answers));
        }
        for (steps, plan, mut answers) in answered {
            let Distributable { start, end, step, .. } = self.offered;
            let fragment = Fragment { query: plan.variant().query, start, end, step, grid: grid_of(&steps) };
            let evaluate = |matchers: &Vec<_>| left_out::evaluate(run, &fragment, self.offered.resolutions(), matchers);
            let own: Option<Vec<_>> = answers.left_out.iter().map(evaluate).collect();
            let Some(own) = own.filter(|own| remarks.add(plan, own)) else { return Ok(None) };
            answers.parts.extend(own);
            let Some(mut op) = self.joined(run, plan.merge, fragment.grid, answers.parts)? else { return Ok(None) };
            result.add(run, &mut *op, steps.start)?;
        }
        let opened = local.iter().map(|steps| self.local(run, grid_of(steps)));
        for (mut op, steps) in opened.collect::<Result<Vec<_>, _>>()?.into_iter().zip(&local) {
            result.add(run, &mut *op, steps.start)?;
        }
        let series = remarks.series.saturating_add(run.counters.series.load(Ordering::Relaxed) - series_before);
        if division.max_series > 0 && series > division.max_series {
            return Ok(None);
        }
        remarks.apply(run, self.scope);
        if matches!(self.operation, Operation::Binary(_)) {
            result.sort();
        }
        Ok(Some(result))
    }

    /// Combines the results of the parts of a segment.
    fn joined(&self, run: &Run<'_>, merge: Merge, grid: Grid, parts: Vec<PartAnswer>) -> Result<Option<Op<'a>>, Error> {
        let mut series: Vec<Series> = parts.into_iter().flat_map(|part| part.series).collect();
        let points: usize = series.iter().map(|one| one.values.len() + one.histograms.len()).sum();
        let hold =
            run.hold(series.len() as u64 * Column::bytes_for(0) + (points * size_of::<(i64, f64)>()) as u64, 0)?;
        if merge != Merge::None {
            series.sort_by(|a, b| a.labels.cmp(&b.labels));
        }
        let input = Box::new(Answers { series: series.into_iter(), grid, hold });
        match self.operation {
            Operation::Aggregate(aggregate) => parts::join(run, (self.expr, aggregate), grid, merge, input),
            Operation::Binary(_) => Ok(Some(input)),
        }
    }
}

/// Returns the series of leaves as columns, a few at a time.
struct Answers {
    series: std::vec::IntoIter<Series>,
    grid: Grid,
    hold: Hold,
}

impl Operator for Answers {
    fn next(&mut self, _: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        let length = batch_len(self.grid.count).min(self.series.len());
        self.hold.release_share(length, self.series.len());
        Ok((length > 0).then(|| self.series.by_ref().take(length).map(|series| to_column(series, self.grid)).collect()))
    }
}

impl Remarks {
    /// Adds the remarks of a segment. Returns whether its results can be used. They cannot after a warning, because a part may have
    /// omitted samples due to its other series. Annotations that contain details of all series cannot be merged either.
    fn add(&mut self, plan: &Plan, parts: &[PartAnswer]) -> bool {
        // The query for a mean has each selector twice.
        let copies = if plan.merge == Merge::Mean { 2 } else { 1 };
        for PartAnswer { notes, stats, .. } in parts {
            for note in notes {
                // Such an info may be about the filter itself, or about a subquery, which has no position.
                if self.is_for_filter && note.ends_with("(1:1)") {
                    return false;
                }
                let Some((span, text)) = info(&plan.text, note) else { return false };
                self.infos.push((span, text.to_owned()));
            }
            self.total_samples += stats.total_samples / copies;
            self.samples_read += stats.samples_read / copies;
            self.series += stats.series / copies;
            self.peak_samples = self.peak_samples.max(stats.peak_samples);
        }
        true
    }

    fn apply(self, run: &Run<'_>, scope: Scope) {
        self.infos.into_iter().for_each(|(span, text)| run.annotations.info(span, text));
        run.tally.add(scope, self.total_samples, |_| {});
        run.counters.samples_read.fetch_add(self.samples_read, Ordering::Relaxed);
        run.counters.series.fetch_add(self.series, Ordering::Relaxed);
        run.counters.peak.fetch_max(self.peak_samples, Ordering::Relaxed);
    }
}

/// Parses an info in the format of a response, `PromQL info: text (line:column)`. Returns `None` for any other text.
fn info<'n>(query: &Rewritten, note: &'n str) -> Option<(Span, &'n str)> {
    let (text, place) = note.strip_prefix(Severity::Info.prefix())?.strip_suffix(')')?.rsplit_once(" (")?;
    let (line, column) = place.split_once(':')?;
    // This message describes the changes to all series, so messages of several parts cannot be merged.
    let merged = text.contains("needed to be fixed for monotonicity");
    let mut span = query.origin(line.parse().ok()?, column.parse().ok()?)?;
    // An info about a subquery has no position, and is shown at the start of the whole query.
    if place == "1:1" && !text.starts_with("ignored histogram in ") {
        span.start = 0;
    }
    (!merged).then_some((span, text))
}

fn to_column(series: Series, grid: Grid) -> Column {
    let mut column = Column::new(series.labels, grid.count);
    let step = |t: i64| {
        let since = t.checked_sub(grid.start).filter(|since| *since >= 0 && since % grid.step == 0)?;
        usize::try_from(since / grid.step).ok().filter(|k| *k < grid.count)
    };
    // Most samples follow the previous one, and need no division.
    let mut next = 0;
    for (t, value) in series.timestamps.iter().zip(series.values) {
        if let Some(k) = (next < grid.count && grid.at(next) == *t).then_some(next).or_else(|| step(*t)) {
            column.set(k, value);
            next = k + 1;
        }
    }
    for (t, histogram) in series.histograms {
        if let Some(k) = step(t) {
            column.set_histogram(k, histogram);
        }
    }
    column
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_infos_with_a_position_are_accepted() {
        let query = "1 +\n  sum(é)";
        let text = Rewritten::new(query, [(None, Span { start: 6, end: 13 })]);
        let note = "PromQL info: metric \"a (b)\" (1:5)";
        assert_eq!(info(&text, note), Some((Span { start: 10, end: 11 }, "metric \"a (b)\"")));
        for other in ["PromQL warning: x (1:1)", "3 more info annotations omitted", "PromQL info: x"] {
            assert_eq!(info(&text, other), None, "{other}");
        }
    }
}
