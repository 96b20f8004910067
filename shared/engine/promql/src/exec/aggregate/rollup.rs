//! Aggregations from [roll-ups](farview_model::rollup).
//!
//! The roll-ups are read first. The series with their detail labels are then requested for the remaining times, and contribute in the same
//! way. A source may send more than that, so a window in which a group has a roll-up hides the series of this group.

mod contribution;
mod form;
mod found;
mod recent;
mod slots;
mod totals;

use super::{Groups, fold};
use crate::ast::*;
use crate::distribute::Grouping;
use crate::error::Error;
use crate::exec::accuracy::ResolutionCheck;
use crate::exec::{Column, Grid, Op, Operator, Ready, collect, explain};
use crate::plan::{self, Enclosing};
use crate::run::Run;
use crate::source::{Select, SeriesStream};
use crate::tally::Scope;
use contribution::{Contribution, each, of_details, of_rollup};
use farview_model::rollup::{self, COLUMN_LABEL, WINDOW};
use farview_model::time::rfc3339_seconds;
use farview_model::{Labels, Samples, TimeRange, TimeSet};
use form::Form;
use found::Found;
use hashbrown::HashMap;
use recent::{Gaps, Recent};
use slots::Slots;
use std::sync::Arc;
use totals::Totals;

/// Number of roll-ups that are decoded at a time.
const BATCH: usize = 128;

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
    let mut select = plan::select(
        &form.selector.matchers,
        form.resolutions,
        form.details_range(),
        form.range(),
        windows.grid,
        &enclosing,
    );
    select.covered = Arc::new(found.covered.clone());
    let recent = Recent::open(run, &form, &found, &select);
    let details = run.source.select(&recent.remaining(&select))?;
    let slots = Slots::new(windows, form.function, recent.borders(windows));
    Ok(Some(Box::new(RolledUp {
        form,
        slots,
        select,
        scope: run.tally.scope(),
        inputs: Some((found, recent, details)),
    })))
}

struct RolledUp<'a> {
    form: Form<'a>,
    slots: Slots,
    /// The request for all series with detail labels.
    select: Select,
    scope: Scope,
    /// The roll-ups, the totals of an earlier query, and the series for the other times.
    inputs: Option<(Found, Recent, Box<dyn SeriesStream>)>,
}

/// The windows for which roll-ups exist.
struct Masks {
    by_labels: HashMap<Labels, TimeSet>,
    /// The lists of the labels that the roll-ups lack.
    detail_labels: Vec<Vec<String>>,
    /// The last of the windows.
    end: i64,
}

impl Masks {
    /// Returns the windows in which roll-ups have the samples of a series with detail labels.
    fn of(&self, labels: &Labels, samples: &Samples) -> TimeSet {
        let first =
            [&samples.timestamps, &samples.histogram_timestamps].into_iter().filter_map(|all| all.first()).min();
        let first = samples.windows.first().map(|window| window.span.mint).into_iter().chain(first.copied()).min();
        // Most series begin after the last roll-up.
        let Some(first) = first.map(|t| t.saturating_sub(WINDOW)).filter(|t| *t <= self.end) else {
            return TimeSet::default();
        };
        let key = |list: &Vec<String>| labels.without(|name| list.iter().any(|detail| detail == name));
        let own = self.detail_labels.iter().filter_map(|list| self.by_labels.get(&key(list)));
        own.flat_map(TimeSet::iter).filter(|range| range.maxt >= first).collect()
    }
}

/// The result for a series with detail labels.
struct Detail {
    hidden: TimeSet,
    contribution: Contribution,
    gaps: Gaps,
}

impl Operator for RolledUp<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        let Some((found, mut recent, mut details)) = self.inputs.take() else { return Ok(None) };
        let (form, slots) = (&self.form, &self.slots);
        let (mut totals, masks) = self.add_rollups(run, found)?;
        let others = loop {
            match self.add_details(run, &masks, &mut recent, details)? {
                Some(others) => break others,
                None => details = run.source.select(&self.select)?,
            }
        };
        recent.keep(slots, &others.values);
        totals.absorb(others);
        let Totals { values, counts, holds: _holds, .. } = totals;
        // Floats and the two kinds of histograms have columns of their own. The usual aggregation warns if they meet.
        let op = if form.combine() == rollup::Column::Sum { AggregateOp::Sum } else { form.aggregate.op };
        let columns = Box::new(Ready(Some(values.into_columns(slots))));
        let mut op = fold::build(
            columns,
            op,
            Groups::new(Grouping::of(form.aggregate)),
            form.windows.grid.count,
            form.aggregate.expr.span,
        );
        let mut columns = collect(&mut op, run)?.columns;
        let counts: HashMap<Labels, Column> =
            counts.into_columns(slots).into_iter().map(|column| (column.labels.clone(), column)).collect();
        columns.iter_mut().for_each(|column| form.finish(column, counts.get(&column.labels)));
        Ok(Some(columns))
    }
}

impl RolledUp<'_> {
    fn add_rollups(&self, run: &Run<'_>, found: Found) -> Result<(Totals, Masks), Error> {
        let (form, slots, mut spare) = (&self.form, &self.slots, Vec::new());
        let mut by_labels = HashMap::<Labels, TimeSet>::new();
        let mut totals = Totals::new(run, form, slots, self.scope)?;
        for batch in found.series.chunks(BATCH) {
            let all = each(run, (batch, form.rollups_range()), &mut spare, |_, samples, twin| {
                twin.cloned().unwrap_or_else(|| Arc::new(of_rollup(form, slots, &found.ignored, samples)))
            })?;
            for (series, one) in batch.iter().zip(all) {
                let labels = series.labels.without(rollup::is_internal);
                let is_count = form.aggregate.op == AggregateOp::Avg
                    && series.labels.get(COLUMN_LABEL) == Some(rollup::Column::Count.name());
                let parts = if is_count { [&one.counts, &one.values] } else { [&one.values, &one.counts] };
                totals.add(run, form, &labels, parts, one.samples)?;
                by_labels.entry(labels).or_default().extend(one.windows.iter());
            }
        }
        let end = by_labels.values().map(|mask| mask.hull().maxt).max().unwrap_or(i64::MIN);
        Ok((totals, Masks { by_labels, detail_labels: found.detail_labels.into_iter().collect(), end }))
    }

    /// Adds up the series with detail labels. Returns `None` if the totals of the earlier query turn out to be incomplete.
    fn add_details(
        &self,
        run: &Run<'_>,
        masks: &Masks,
        recent: &mut Recent,
        mut details: Box<dyn SeriesStream>,
    ) -> Result<Option<Totals>, Error> {
        let (form, slots, mut spare) = (&self.form, &self.slots, Vec::new());
        let mut totals = Totals::new(run, form, slots, self.scope)?;
        let check = ResolutionCheck { func: form.func.to_owned(), range: form.range(), span: form.span };
        let (range, ends) = (recent.remaining(&self.select).range, recent.ends);
        let first_slot = ends.reused.map_or(0, |end| slots.after(end));
        while let Some(batch) = details.next()? {
            let all = each(run, (&batch, range), &mut spare, |labels, samples, twin: Option<&Arc<Detail>>| {
                let hidden = masks.of(labels, samples);
                twin.filter(|twin| twin.hidden == hidden).cloned().unwrap_or_else(|| {
                    check.annotate(&run.annotations, samples);
                    let mut contribution = of_details(form, slots, &hidden, samples);
                    contribution.values.drop_before(first_slot);
                    Arc::new(Detail { hidden, contribution, gaps: ends.gaps(form, samples) })
                })
            })?;
            for (series, Detail { contribution: one, gaps, .. }) in batch.iter().zip(all.iter().map(Arc::as_ref)) {
                if !recent.observe(&series.labels, gaps) {
                    return Ok(None);
                }
                totals.add(run, form, &series.labels, [&one.values, &one.counts], one.samples)?;
            }
        }
        for series in recent.take_reused() {
            totals.add_to(run, &series.labels, [&slots.parts_of(&series), &Default::default()])?;
        }
        Ok(Some(totals))
    }
}
