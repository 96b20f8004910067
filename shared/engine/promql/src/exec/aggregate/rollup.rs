//! Aggregations from [roll-ups](farview_model::rollup).
//!
//! A long query would read every pod that has ever run, and the pods may have expired. Roll-ups have their totals. This module decides which
//! steps of an aggregation are taken from them ([`Usage`]); the other steps are evaluated as usual. [`terms`] rewrites the aggregation as totals
//! of selectors, [`form`] says which columns they need, and [`reading`] evaluates them.
//!
//! For example, `sum(irate(m[5m]))` over a year with 90 days of raw data takes the first 275 days from roll-ups, with a warning.
//!
//! The invariant: while raw data exist, the result is theirs within the bounds of `docs/reference/promql.md`. So a step whose roll-ups may lack
//! the growth across a gap is evaluated from series, too. The same applies to a short range across the end of the roll-ups.

mod contribution;
mod form;
mod found;
mod reading;
pub(crate) mod sides;
mod slots;
mod terms;
mod totals;

use super::assembly::Assembly;
use crate::ast::*;
use crate::error::Error;
use crate::exec::{Column, Grid, Op, Operator, Ready, explain};
use crate::grid::Windows;
use crate::plan;
use crate::run::Run;
use crate::tally::Scope;
use farview_model::rollup::{WINDOW, expired_series};
use farview_model::time::rfc3339_seconds;
use farview_model::{TimeRange, TimeSet};
use form::{Form, Function};
use found::Found;
use reading::{Reading, by_labels, combine};
use std::ops::Range;
use std::sync::Arc;
use terms::Terms;

/// The steps that an aggregation takes from roll-ups.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    /// All of them, because the planner or the user has chosen roll-ups.
    Always,
    /// Those whose raw samples have expired.
    WithoutRawData,
    /// Those whose series have expired in all resolutions.
    WithoutSeries,
}

/// The [`Terms`] of an aggregation, all of which roll-ups can answer.
struct Plan<'a> {
    /// The summands, followed by the divisor.
    forms: Vec<Form<'a>>,
    has_divisor: bool,
    assumption: Option<&'static str>,
}

impl<'a> Plan<'a> {
    /// Returns `None` if roll-ups are out of the question, and an error if they may exist but cannot answer.
    fn of(run: &Run<'_>, aggregate: &'a Aggregate, grid: Grid) -> Option<Result<Self, &'static str>> {
        run.source.rollups()?;
        let Terms { summands, divisor, assumption } = Terms::of(aggregate);
        let forms = summands.into_iter().chain(divisor).map(|term| Form::of(run, aggregate, term, grid));
        let forms: Result<Vec<_>, _> = forms.collect::<Option<_>>()?;
        let has_long_lookback = |form: &Form<'_>| form.function == Function::Selector && run.lookback > WINDOW;
        Some(forms.map(|forms| {
            let frequent =
                forms.iter().any(has_long_lookback).then_some("that each series has a sample every 5 minutes");
            Self { forms, has_divisor: divisor.is_some(), assumption: assumption.or(frequent) }
        }))
    }

    fn usage(&self, run: &Run<'_>) -> Option<Usage> {
        if self.assumption.is_some() {
            Some(Usage::WithoutSeries)
        } else if self.forms.iter().all(|form| run.choices.may_use_rollups(form.span)) {
            Some(Usage::Always)
        } else {
            (run.source.resolutions().fallback >= WINDOW).then_some(Usage::WithoutRawData)
        }
    }

    /// Returns the steps from the first to the last one that lacks the data for another evaluation, and the last time without these data.
    fn lacking_steps(&self, run: &Run<'_>, usage: Usage) -> Result<Option<(Range<usize>, i64)>, Error> {
        let mut lacking = TimeSet::default();
        for form in &self.forms {
            let found = Found::markers(run, form)?;
            lacking.extend(found.expired.iter());
            lacking.extend(found.coarse.iter().filter(|_| usage == Usage::WithoutRawData));
        }
        let steps = self.forms.iter().flat_map(|form| steps_within(form, &lacking));
        Ok(hull(steps).map(|steps| (steps, lacking.hull().maxt)))
    }
}

/// Returns the steps that would read series at some of these times.
fn steps_within(form: &Form<'_>, times: &TimeSet) -> impl Iterator<Item = usize> {
    let windows = Windows { range: form.written_range, ..form.windows };
    (0..windows.grid.count).filter(move |k| {
        let end = windows.end(*k);
        times.overlaps(TimeRange::new(end.saturating_sub(windows.range), end))
    })
}

fn hull(steps: impl Iterator<Item = usize>) -> Option<Range<usize>> {
    steps.map(|k| k..k + 1).reduce(|a, b| a.start.min(b.start)..a.end.max(b.end))
}

fn describe(range: TimeRange) -> String {
    format!("from {} to {}", rfc3339_seconds(range.mint), rfc3339_seconds(range.maxt.saturating_add(1)))
}

/// Returns whether an expression contains an aggregation that may be answered from roll-ups.
pub(super) fn is_within(run: &Run<'_>, expr: &Expr, grid: Grid) -> bool {
    let within = |inner: &Expr| is_within(run, inner, grid);
    match &expr.node {
        Node::Number(_) | Node::String(_) | Node::Vector(_) | Node::Matrix(_) => false,
        Node::Paren(inner) => within(inner),
        Node::Unary(unary) => within(&unary.expr),
        Node::Binary(binary) => within(&binary.lhs) || within(&binary.rhs),
        Node::Call(call) => call.args.iter().any(within),
        Node::Subquery(subquery) => {
            plan::subquery_grid(run, subquery, grid).is_ok_and(|(_, grid)| is_within(run, &subquery.expr, grid))
        }
        Node::Aggregate(aggregate) => {
            let is_likely = |plan: Plan<'_>| match plan.usage(run) {
                Some(Usage::Always | Usage::WithoutRawData) => true,
                Some(Usage::WithoutSeries) | None => false,
            };
            Plan::of(run, aggregate, grid).is_some_and(|plan| plan.is_ok_and(is_likely)) || within(&aggregate.expr)
        }
    }
}

/// Builds an aggregation over roll-ups. Returns `None` if none are used.
pub(super) fn build<'a>(
    run: &Run<'_>,
    expr: &'a Expr,
    aggregate: &'a Aggregate,
    grid: Grid,
) -> Result<Option<Op<'a>>, Error> {
    let unused = |reason: &str| {
        explain(run, || format!("[noRollup] {reason}"));
        Ok(None)
    };
    let plan = match Plan::of(run, aggregate, grid) {
        None => return Ok(None),
        Some(Err(reason)) => return unused(reason),
        Some(Ok(plan)) => plan,
    };
    let lacking = match plan.usage(run) {
        Some(Usage::Always) => Some((0..grid.count, None)),
        Some(usage) => plan.lacking_steps(run, usage)?.map(|(steps, until)| (steps, Some(until))),
        None => None,
    };
    let Some((steps, lacking_until)) = lacking else {
        return unused("they are not exact enough for this step, range or enclosing expression");
    };
    let mut all = Vec::new();
    for form in plan.forms.iter().map(|form| form.part(grid.part(&steps, 0))) {
        let found = Found::read(run, &form)?;
        if let Some(reason) = found.obstacle(run, &form) {
            return unused(&reason);
        }
        if lacking_until.is_none() && found.are_too_few(&form) {
            return unused("they cover less than half of the time");
        }
        all.push((form, found));
    }
    let mut readings = Vec::new();
    for (form, found) in all {
        annotate(run, &form, &found, plan.assumption, lacking_until);
        readings.push(Reading::open(run, form, found)?);
    }
    let mut others = Vec::new();
    for part in [0..steps.start, steps.end..grid.count].into_iter().filter(|part| !part.is_empty()) {
        // A margin would reach into the expired times.
        others.push((part.start, super::build(run, expr, aggregate, grid.part(&part, 0))?));
    }
    let scope = run.tally.scope();
    Ok(Some(Box::new(RolledUp {
        result: Assembly::new(run, grid.count)?,
        expr,
        aggregate,
        grid,
        steps,
        readings,
        has_divisor: plan.has_divisor,
        others,
        scope,
    })))
}

/// Says for which times a term is read from roll-ups, and how that changes its result.
fn annotate(run: &Run<'_>, form: &Form<'_>, found: &Found, assumption: Option<&str>, lacking_until: Option<i64>) {
    let Form { metric, span, .. } = *form;
    found.used.iter().for_each(|range| explain(run, || format!("[rollup] {}", describe(range))));
    for (reason, times) in &found.reasons {
        explain(run, || format!("[noRollup] {}: {reason}", describe(times.hull())));
    }
    run.annotations.info(span, format!("{metric} is read from roll-ups, which have a resolution of 5 minutes"));
    for limit in &found.limits {
        run.annotations.info(span, format!("only the roll-ups of {metric} remain for some times, and {limit}"));
    }
    if !found.partial.is_empty() {
        let times = describe(found.partial.hull());
        run.annotations.warn(span, format!("the roll-ups {times} lack samples that were uploaded later"));
    }
    let last_window = "each point is the rate of the last 5 minutes";
    match (lacking_until, assumption) {
        (Some(until), Some(assumption)) => {
            let outcome = format!("the result for that time is an estimate from roll-ups, which assumes {assumption}");
            run.annotations.warn(span, expired_series(metric, until, &outcome));
        }
        (Some(until), None) if form.is_last_window => {
            let until = rfc3339_seconds(until.saturating_add(1));
            run.annotations
                .warn(span, format!("raw samples of {metric} have expired before {until}; until then, {last_window}"));
        }
        (None, _) if form.is_last_window => run.annotations.info(span, format!("with roll-ups, {last_window}")),
        _ => {}
    }
}

struct RolledUp<'a> {
    result: Assembly,
    expr: &'a Expr,
    aggregate: &'a Aggregate,
    grid: Grid,
    /// The steps that are taken from roll-ups.
    steps: Range<usize>,
    /// One for each of the [`Plan::forms`].
    readings: Vec<Reading<'a>>,
    has_divisor: bool,
    /// The operators for the other steps, each with its first step.
    others: Vec<(usize, Op<'a>)>,
    scope: Scope,
}

impl Operator for RolledUp<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        let Some(form) = self.readings.first().map(|reading| reading.form) else { return self.result.next(run) };
        let mut terms = Vec::new();
        let mut uncertain = Vec::new();
        let mut from_series = Vec::new();
        let mut first_with_series = 0;
        for mut reading in std::mem::take(&mut self.readings) {
            let outcome = reading.evaluate(run)?;
            uncertain.extend(steps_for_series(run, &reading, &outcome.uncertain));
            from_series.extend(steps_within(&reading.form, &outcome.borders));
            first_with_series = first_with_series.max(first_step_with_series(&reading));
            terms.push(outcome.columns);
        }
        from_series.retain(|k| *k >= first_with_series);
        from_series.extend(hull(uncertain.into_iter()).unwrap_or_default());
        from_series.sort_unstable();
        let divisor = terms.pop_if(|_| self.has_divisor);
        let mut columns = match terms.len() {
            1 => terms.remove(0),
            _ => combine(run, &form, AggregateOp::Sum, terms.into_iter().flatten().collect())?,
        };
        if let Some(divisor) = divisor {
            divide(&mut columns, &divisor);
        }
        for steps in from_series.chunk_by(|a, b| b - a <= 1).filter_map(|steps| hull(steps.iter().copied())) {
            for column in &mut columns {
                steps.clone().for_each(|k| column.remove(k));
            }
            let steps = self.steps.start + steps.start..self.steps.start + steps.end;
            let grid = self.grid.part(&steps, 0);
            let op = run.tally.within(|| super::build_here(run, self.expr, self.aggregate, grid), |_| self.scope)?;
            self.others.push((steps.start, op));
        }
        columns.retain(|column| !column.present.is_empty());
        self.result.add(run, &mut Ready(Some(columns)), self.steps.start)?;
        for (first, mut op) in std::mem::take(&mut self.others) {
            self.result.add(run, &mut *op, first)?;
        }
        self.result.next(run)
    }
}

/// Returns the step after the last one whose series have expired.
fn first_step_with_series(reading: &Reading<'_>) -> usize {
    steps_within(&reading.form, &reading.found.expired).last().map_or(0, |last| last + 1)
}

/// Returns the `uncertain` steps that can be evaluated from series. The others get a warning.
fn steps_for_series(run: &Run<'_>, reading: &Reading<'_>, uncertain: &[usize]) -> Vec<usize> {
    let form = &reading.form;
    let first = first_step_with_series(reading);
    let (expired, others) = uncertain.split_at(uncertain.partition_point(|k| *k < first));
    if let Some(steps) = hull(expired.iter().copied()) {
        let [from, until] = [steps.start, steps.end - 1].map(|k| rfc3339_seconds(form.windows.grid.at(k)));
        let text = "counters appear far above zero, and their growth during a gap before that would be missing";
        run.annotations.warn(form.span, format!("{} may be too low from {from} to {until}: {text}", form.metric));
    }
    others.to_vec()
}

/// Divides the values of each group by those of the same group in `divisors`.
fn divide(columns: &mut [Column], divisors: &[Column]) {
    let divisors = by_labels(divisors);
    for column in columns {
        let own = divisors.get(&column.labels);
        for k in column.present.clone().iter() {
            let Some(divisor) = own.and_then(|own| own.float(k)) else {
                column.remove(k);
                continue;
            };
            column.values[k] /= divisor;
            if let Some(histogram) = column.histograms.as_mut().and_then(|all| all[k].as_mut()) {
                Arc::make_mut(histogram).divide_by(divisor);
            }
        }
    }
}
