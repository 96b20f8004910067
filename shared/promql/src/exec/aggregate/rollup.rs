//! Aggregations from [roll-ups](farview_model::rollup).
//!
//! The roll-ups are read first. The series with their detail labels are then requested for the remaining times, and contribute in the same
//! way. A source may send more than that, so a window in which a group has a roll-up hides the series of this group.

mod form;
mod found;
mod slots;

use super::{Groups, fold};
use crate::ast::*;
use crate::distribute::Grouping;
use crate::error::Error;
use crate::exec::resolution::ResolutionCheck;
use crate::exec::scan::{self, Instant};
use crate::exec::{Column, Grid, Op, Operator, Ready, collect};
use crate::plan::{self, Enclosing};
use crate::run::{Hold, Run};
use crate::source::{SeriesStream, SourceSeries};
use crate::tally::Scope;
use farview_model::rollup::windows::{Growth, Points};
use farview_model::rollup::{self, COLUMN_LABEL, WINDOW, window_of};
use farview_model::time::rfc3339_seconds;
use farview_model::{Labels, Samples, TimeRange, TimeSet};
use form::{Form, Function};
use found::Found;
use hashbrown::HashMap;
use slots::{Parts, Slots, Table};
use std::cell::LazyCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Number of roll-ups that are decoded at a time.
const BATCH: usize = 32;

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
        Node::Aggregate(aggregate) => matches!(Form::of(run, aggregate, grid), Some(Ok(_))) || within(&aggregate.expr),
    }
}

/// Adds a line to the explanation of the query.
fn explain(run: &Run<'_>, text: impl FnOnce() -> String) {
    let entered = run.profile.enter(text);
    run.profile.leave(entered, Box::new(Ready(None)));
}

/// Builds an aggregation over roll-ups. Returns `None` if none can be used.
pub(super) fn build<'a>(run: &Run<'_>, aggregate: &'a Aggregate, grid: Grid) -> Result<Option<Op<'a>>, Error> {
    let unused = |reason: &str| {
        explain(run, || format!("[noRollup] {reason}"));
        Ok(None)
    };
    let form = match Form::of(run, aggregate, grid) {
        None => return Ok(None),
        Some(Err(reason)) => return unused(reason),
        Some(Ok(form)) => form,
    };
    let found = Found::read(run, &form)?;
    if let Some(reason) = found.obstacle(run, &form) {
        return unused(&reason);
    }
    let describe = |range: TimeRange| {
        format!("from {} to {}", rfc3339_seconds(range.mint), rfc3339_seconds(range.maxt.saturating_add(1)))
    };
    found.used.iter().for_each(|range| explain(run, || format!("[rollup] {}", describe(range))));
    found
        .reasons
        .iter()
        .for_each(|(reason, times)| explain(run, || format!("[noRollup] {}: {reason}", describe(times.hull()))));
    run.annotations
        .info(form.span, format!("{} is read from roll-ups, which have a resolution of 5 minutes", form.metric));
    if !found.partial.is_empty() {
        run.annotations.warn(
            form.span,
            format!("the roll-ups {} lack samples that were uploaded later", describe(found.partial.hull())),
        );
    }
    let (grouping, windows) = (aggregate.grouping.clone(), form.windows);
    let enclosing = Enclosing { func: form.func.to_owned(), grouping, by: !aggregate.without, kept: None };
    let mut select =
        plan::select(&form.selector.matchers, form.details_range(), form.range(), windows.grid, &enclosing);
    select.covered = Arc::new(found.covered.clone());
    let details = run.source.select(&select)?;
    Ok(Some(Box::new(RolledUp { form, scope: run.tally.scope(), inputs: Some((found, details)) })))
}

struct RolledUp<'a> {
    form: Form<'a>,
    scope: Scope,
    /// The roll-ups, and the series for the other times.
    inputs: Option<(Found, Box<dyn SeriesStream>)>,
}

/// The windows for which roll-ups exist, by their labels.
type Masks = HashMap<Labels, TimeSet>;

/// The contribution of one series.
#[derive(Default)]
struct Contribution {
    values: Parts,
    /// The numbers of values, for `avg`.
    counts: Parts,
    /// The windows in which a roll-up has values.
    windows: TimeSet,
    samples: u64,
}

/// The contributions of all series so far, by group.
struct Totals {
    grouping: Grouping,
    values: Table,
    counts: Table,
    hold: Hold,
}

impl Operator for RolledUp<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        let Some((mut found, mut details)) = self.inputs.take() else { return Ok(None) };
        let (form, mut masks, mut spare) = (&self.form, Masks::new(), Vec::new());
        let slots = Slots::new(form.windows, form.function);
        let (values, counts) = (Table::new(&slots, form.combine()), Table::new(&slots, form.combine()));
        let mut totals = Totals { grouping: Grouping::of(form.aggregate), values, counts, hold: run.hold(0, 0)? };
        for batch in std::mem::take(&mut found.series).chunks(BATCH) {
            let all = each(run, batch, &mut spare, |series, samples| {
                of_rollup(form, &slots, &found.ignored, series, samples)
            })?;
            for (series, one) in batch.iter().zip(all) {
                let labels = series.labels.without(rollup::is_internal);
                masks.entry(labels.clone()).or_default().extend(one.windows.iter());
                self.add(run, &mut totals, &labels, one)?;
            }
        }
        let masked = masks.values().fold(TimeRange::EMPTY, |all, mask| all.union(mask.hull()));
        while let Some(batch) = details.next()? {
            let all = each(run, &batch, &mut spare, |series, samples| {
                let key = |list: &Vec<String>| series.labels.without(|name| list.iter().any(|detail| detail == name));
                // Most series begin after the last roll-up.
                let own = LazyCell::new(|| {
                    Vec::from_iter(found.detail_labels.iter().filter_map(|list| masks.get(&key(list))))
                });
                let is_hidden = |t| masked.contains(t) && own.iter().any(|mask| mask.contains(t));
                of_details(run, form, &slots, is_hidden, series, samples)
            })?;
            batch.iter().zip(all).try_for_each(|(series, one)| self.add(run, &mut totals, &series.labels, one))?;
        }
        let Totals { grouping, values, counts, hold: _hold } = totals;
        // Floats and the two kinds of histograms have columns of their own. The usual aggregation warns if they meet.
        let op = if form.combine() == rollup::Column::Sum { AggregateOp::Sum } else { form.aggregate.op };
        let columns = Box::new(Ready(Some(values.into_columns(&slots))));
        let mut op = fold::build(columns, op, Groups::new(grouping), form.windows.grid.count, form.aggregate.expr.span);
        let mut columns = collect(&mut op, run)?.columns;
        let counts: HashMap<Labels, Column> =
            counts.into_columns(&slots).into_iter().map(|column| (column.labels.clone(), column)).collect();
        columns.iter_mut().for_each(|column| form.finish(column, counts.get(&column.labels)));
        Ok(Some(columns))
    }
}

impl RolledUp<'_> {
    fn add(&self, run: &Run<'_>, totals: &mut Totals, labels: &Labels, one: Contribution) -> Result<(), Error> {
        run.counters.series.fetch_add(1, Ordering::Relaxed);
        run.counters.samples_read.fetch_add(one.samples, Ordering::Relaxed);
        run.tally.add(self.scope, one.samples, |_| {});
        let mut key = totals.grouping.key(labels);
        if self.form.function != Function::Selector {
            key = key.without(plan::is_metadata);
        }
        if matches!(self.form.function, Function::Rate | Function::Increase) && !one.values.floats.is_empty() {
            scan::check_counter_name(run, self.form.span, labels);
        }
        let bytes = totals.values.add(&key, one.values) + totals.counts.add(&key, one.counts);
        totals.hold.grow(run, bytes, 0)
    }
}

/// Returns the contributions of series, which the workers compute.
fn each(
    run: &Run<'_>,
    batch: &[SourceSeries],
    spare: &mut Vec<Samples>,
    of: impl Fn(&SourceSeries, &mut Samples) -> Result<Contribution, Error> + Sync,
) -> Result<Vec<Contribution>, Error> {
    run.check()?;
    let bytes: usize = batch.iter().map(|series| series.samples.size_bytes()).sum();
    let mut all = Vec::from_iter(batch.iter().map(|series| (series, Contribution::default())));
    run.in_parallel(&mut all, bytes, spare, |samples, (series, one)| {
        samples.clear();
        *one = of(series, samples)?;
        one.samples = samples.len() as u64;
        Ok(())
    })?;
    Ok(all.into_iter().map(|(_, one)| one).collect())
}

/// Adds the runs of consecutive windows to `out`. `times` are the ends of windows, in ascending order.
fn add_runs(mut times: &[i64], out: &mut TimeSet) {
    while let [first, .., last] | [first @ last] = *times {
        let count = match last - first == (times.len() as i64 - 1) * WINDOW {
            true => times.len(),
            false => 1 + times.array_windows().take_while(|[a, b]| b - a == WINDOW).count(),
        };
        out.add(TimeRange::new(first, times[count - 1]));
        times = &times[count..];
    }
}

/// Returns the contribution of a column of a roll-up, without the `ignored` windows.
fn of_rollup(
    form: &Form<'_>,
    slots: &Slots,
    ignored: &TimeSet,
    series: &SourceSeries,
    samples: &mut Samples,
) -> Result<Contribution, Error> {
    series.samples.read(form.rollups_range(), samples)?;
    let mut one = Contribution::default();
    let is_count =
        form.aggregate.op == AggregateOp::Avg && series.labels.get(COLUMN_LABEL) == Some(rollup::Column::Count.name());
    let parts = if is_count { &mut one.counts } else { &mut one.values };
    add_runs(&samples.timestamps, &mut one.windows);
    add_runs(&samples.histogram_timestamps, &mut one.windows);
    one.windows = one.windows.without(ignored);
    for TimeRange { mint, maxt } in ignored.outside(TimeRange::ALL).iter() {
        let times = &samples.timestamps;
        let used = times.partition_point(|t| *t < mint)..times.partition_point(|t| *t <= maxt);
        slots.float_windows(&times[used.clone()], &samples.values[used], form.combine(), &mut parts.floats);
    }
    let histograms =
        samples.histogram_timestamps.iter().zip(&samples.histograms).filter(|(t, _)| !ignored.contains(**t));
    slots.windows(histograms.map(|(t, value)| (*t, Arc::clone(value))), form.combine(), &mut parts.histograms);
    Ok(one)
}

/// Returns the contribution of a series with detail labels. `is_hidden` tells whether a roll-up has the window that ends at a time.
fn of_details(
    run: &Run<'_>,
    form: &Form<'_>,
    slots: &Slots,
    is_hidden: impl Fn(i64) -> bool,
    series: &SourceSeries,
    samples: &mut Samples,
) -> Result<Contribution, Error> {
    let (range, op, mut one) = (form.details_range(), form.aggregate.op, Contribution::default());
    series.samples.read(range, samples)?;
    ResolutionCheck { func: form.func.to_owned(), range: form.range(), span: form.span }
        .annotate(&run.annotations, samples);
    match form.function {
        Function::Rate | Function::Increase => {
            let (mut floats, mut histograms) = (Vec::with_capacity(samples.values.len() / 4), Vec::new());
            Points::floats(samples).growths(range.maxt, &mut floats);
            Points::histograms(samples).growths(range.maxt, &mut histograms);
            let is_shown = |to| !is_hidden(window_of(to));
            slots.spread(floats.into_iter().filter(|Growth { to, .. }| is_shown(*to)), &mut one.values.floats);
            slots.spread(histograms.into_iter().filter(|Growth { to, .. }| is_shown(*to)), &mut one.values.histograms);
        }
        // A sample that is also in a roll-up changes no minimum or maximum.
        Function::OverTime => {
            let floats = samples.timestamps.iter().zip(&samples.values).filter(|(_, value)| !value.is_nan());
            slots.windows(floats.map(|(t, value)| (*t, *value)), form.combine(), &mut one.values.floats);
        }
        Function::Selector => {
            let mut column = Column::new(Labels::empty(), form.windows.grid.count);
            scan::newest(samples, form.windows, Instant::Newest, &mut column);
            for k in column.present.iter().filter(|k| !is_hidden(slots::last_window(form.windows.end(*k)))) {
                match (op, column.histogram(k)) {
                    (AggregateOp::Count | AggregateOp::Group, _) => one.values.floats.push((k, 1.0)),
                    (AggregateOp::Sum | AggregateOp::Avg, Some(histogram)) => {
                        one.values.histograms.push((k, Arc::clone(histogram)))
                    }
                    (_, Some(_)) => {}
                    (_, None) => one.values.floats.push((k, column.values[k])),
                }
                one.counts.floats.extend((op == AggregateOp::Avg).then_some((k, 1.0)));
            }
        }
    }
    Ok(one)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_window_ends_a_run() {
        let mut runs = TimeSet::default();
        add_runs(&[1, 2, 3, 5, 7, 8, 10].map(|k| k * WINDOW), &mut runs);
        let found: Vec<_> = runs.iter().map(|run| (run.mint / WINDOW, run.maxt / WINDOW)).collect();
        assert_eq!(found, [(1, 3), (5, 5), (7, 8), (10, 10)]);
    }
}
