//! Evaluates a term from roll-ups.
//!
//! The roll-ups are read first. The series with their detail labels are then requested for the remaining times, and contribute in the same
//! way. A source may send more than that, so a window in which a group has a roll-up hides the series of this group.

use super::contribution::{Contribution, Rolled, TOLERANCE, each, of_details, of_rollup};
use super::form::Form;
use super::found::Found;
use super::slots::Slots;
use super::totals::Totals;
use crate::ast::AggregateOp;
use crate::distribute::Grouping;
use crate::error::Error;
use crate::exec::accuracy::ResolutionCheck;
use crate::exec::aggregate::{Groups, fold};
use crate::exec::{Column, Ready, collect};
use crate::plan::{self, Enclosing};
use crate::run::Run;
use crate::source::SeriesStream;
use crate::tally::Scope;
use farview_model::rollup::{self, Covered, MARGIN, WINDOW};
use farview_model::{Labels, Samples, TimeRange, TimeSet};
use hashbrown::HashMap;
use std::sync::Arc;

/// Number of roll-ups that are decoded at a time.
const BATCH: usize = 128;

/// The roll-ups of a term, and the series for the other times.
pub(super) struct Reading<'a> {
    pub(super) form: Form<'a>,
    pub(super) found: Found,
    details: Box<dyn SeriesStream>,
    scope: Scope,
}

/// The result of a term.
pub(super) struct Outcome {
    pub(super) columns: Vec<Column>,
    /// The steps at which a group may lack the growth across a gap, in ascending order.
    pub(super) uncertain: Vec<usize>,
    /// The times at which roll-ups and series do not fit together well enough for this range.
    pub(super) borders: TimeSet,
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
    /// Returns the windows of the roll-ups to which a series with detail labels belongs.
    fn all_of(&self, labels: &Labels) -> TimeSet {
        let key = |list: &Vec<String>| labels.without(|name| list.iter().any(|detail| detail == name));
        self.detail_labels.iter().filter_map(|list| self.by_labels.get(&key(list))).flat_map(TimeSet::iter).collect()
    }

    /// Returns those of these windows that may have its samples.
    fn of(&self, labels: &Labels, samples: &Samples) -> TimeSet {
        let first =
            [&samples.timestamps, &samples.histogram_timestamps].into_iter().filter_map(|all| all.first()).min();
        let first = samples.windows.first().map(|window| window.span.mint).into_iter().chain(first.copied()).min();
        // Most series begin after the last roll-up.
        let Some(first) = first.map(|t| t.saturating_sub(WINDOW)).filter(|t| *t <= self.end) else {
            return TimeSet::default();
        };
        self.all_of(labels).iter().filter(|range| range.maxt >= first).collect()
    }
}

/// Adds the windows next to those of a group in which its roll-ups are complete and have no growth. Downsampled data can have the same growth
/// in a later window than the roll-up, and it would count twice.
fn close_holes(mask: &mut TimeSet, labels: &Labels, covered: &Covered) {
    // The group lacks the replica labels.
    let mut streams = HashMap::<Labels, TimeSet>::new();
    for (external, times) in &covered.0 {
        if external.iter().all(|(name, value)| labels.get(name).is_none_or(|own| own == value)) {
            let whole = times.iter().map(|range| TimeRange::new(range.mint, range.maxt.saturating_add(MARGIN)));
            streams.entry(external.only(|name| labels.get(name).is_some())).or_default().extend(whole);
        }
    }
    let Some((_, complete)) = streams.iter().max_by_key(|(external, _)| (external.len(), *external)) else { return };
    let near: TimeSet =
        mask.iter().map(|range| TimeRange::new(range.mint, range.maxt.saturating_add(MARGIN))).collect();
    mask.extend(near.without(&complete.outside(TimeRange::ALL)).iter());
}

impl<'a> Reading<'a> {
    /// Requests the series for the times without roll-ups.
    pub(super) fn open(run: &Run<'_>, form: Form<'a>, found: Found) -> Result<Self, Error> {
        let grouping = form.aggregate.grouping.clone();
        let enclosing = Enclosing { func: form.func.to_owned(), grouping, by: !form.aggregate.without, kept: None };
        let mut select = plan::select(
            &form.selector.matchers,
            form.resolutions,
            form.details_range(),
            form.details_window(),
            form.windows.grid,
            &enclosing,
        );
        select.covered = Arc::new(found.covered.clone());
        Ok(Self { details: run.source.select(&select)?, form, found, scope: run.tally.scope() })
    }

    pub(super) fn evaluate(&mut self, run: &Run<'_>) -> Result<Outcome, Error> {
        let form = self.form;
        let slots = Slots::new(form.windows, form.function);
        let mut totals = Totals::new(run, &form, &slots, self.scope)?;
        let masks = self.add_rollups(run, &slots, &mut totals)?;
        let borders = self.add_details(run, &slots, &masks, &mut totals)?;
        let Totals { values, counts, gaps, uncertain, hold: _hold, .. } = totals;
        let steps = Slots::of_steps(form.windows);
        let mut parts = values.into_columns(&slots);
        parts.extend(gaps.into_columns(&steps));
        // Floats and the two kinds of histograms have columns of their own. The usual aggregation warns if they meet.
        let op = if form.combine() == rollup::Column::Sum { AggregateOp::Sum } else { form.op };
        let mut columns = combine(run, &form, op, parts)?;
        let uncertain = uncertain_steps(&columns, &uncertain.into_columns(&steps));
        let counts = counts.into_columns(&slots);
        let counts = by_labels(&counts);
        columns.iter_mut().for_each(|column| form.finish(column, counts.get(&column.labels).copied()));
        Ok(Outcome { columns, uncertain, borders })
    }

    fn add_rollups(&mut self, run: &Run<'_>, slots: &Slots, totals: &mut Totals) -> Result<Masks, Error> {
        let form = &self.form;
        let mut spare = Vec::new();
        let mut by_labels = HashMap::<Labels, TimeSet>::new();
        let mut starts = Vec::new();
        for batch in std::mem::take(&mut self.found.series).chunks(BATCH) {
            let ignored = &self.found.ignored;
            let all =
                each(run, (batch, form.rollups_range()), &mut spare, |labels, samples, twin: Option<&Arc<(_, _)>>| {
                    let column = rollup::Column::of(labels);
                    let twin = twin.filter(|twin| twin.0 == column).cloned();
                    twin.unwrap_or_else(|| Arc::new((column, of_rollup(form, slots, column, ignored, samples))))
                })?;
            for (series, (_, one)) in batch.iter().zip(all.iter().map(Arc::as_ref)) {
                let labels = series.labels.without(rollup::is_internal);
                totals.add(run, form, &labels, one)?;
                starts.extend((!one.starts.is_empty()).then(|| (labels.clone(), one.starts.clone())));
                by_labels.entry(labels).or_default().extend(one.windows.iter());
            }
        }
        for (labels, starts) in starts {
            totals.add_starts(run, form, &labels, &starts, &by_labels[&labels])?;
        }
        for (labels, mask) in by_labels.iter_mut().filter(|_| form.is_growth()) {
            close_holes(mask, labels, &self.found.covered);
        }
        let end = by_labels.values().map(|mask| mask.hull().maxt).max().unwrap_or(i64::MIN);
        Ok(Masks { by_labels, detail_labels: self.found.detail_labels.iter().cloned().collect(), end })
    }

    /// Returns the [`Outcome::borders`].
    fn add_details(
        &mut self,
        run: &Run<'_>,
        slots: &Slots,
        masks: &Masks,
        totals: &mut Totals,
    ) -> Result<TimeSet, Error> {
        let mut borders = TimeSet::default();
        let form = &self.form;
        let mut spare = Vec::new();
        let check = ResolutionCheck { func: form.func.to_owned(), range: form.details_window(), span: form.span };
        let skipped = self.found.covered.any();
        while let Some(batch) = self.details.next()? {
            let contribution = |labels: &Labels, samples: &Samples, twin: Option<&Arc<(TimeSet, Contribution)>>| {
                let hidden = masks.of(labels, samples);
                twin.filter(|twin| twin.0 == hidden).cloned().unwrap_or_else(|| {
                    check.annotate(&run.annotations, samples);
                    let one = of_details(form, slots, Rolled { hidden: &hidden, skipped: &skipped }, samples);
                    Arc::new((hidden, one))
                })
            };
            let all = each(run, (&batch, form.details_range()), &mut spare, contribution)?;
            for (series, (_, one)) in batch.iter().zip(all.iter().map(Arc::as_ref)) {
                totals.add(run, form, &series.labels, one)?;
                borders.extend(one.borders.iter());
                if !one.starts.is_empty() {
                    totals.add_starts(run, form, &series.labels, &one.starts, &masks.all_of(&series.labels))?;
                }
            }
        }
        Ok(borders)
    }
}

/// Aggregates the columns of each group.
pub(super) fn combine(
    run: &Run<'_>,
    form: &Form<'_>,
    op: AggregateOp,
    parts: Vec<Column>,
) -> Result<Vec<Column>, Error> {
    let groups = Groups::new(Grouping::of(form.aggregate));
    let mut op =
        fold::build(Box::new(Ready(Some(parts))), op, groups, form.windows.grid.count, form.aggregate.expr.span);
    Ok(collect(&mut op, run)?.columns)
}

pub(super) fn by_labels(columns: &[Column]) -> HashMap<&Labels, &Column> {
    columns.iter().map(|column| (&column.labels, column)).collect()
}

/// Returns the steps at which the `uncertain` growth of a group is more than a small part of its known one.
fn uncertain_steps(known: &[Column], uncertain: &[Column]) -> Vec<usize> {
    let known = by_labels(if uncertain.is_empty() { &[] } else { known });
    let mut steps = Vec::new();
    for column in uncertain {
        let own = known.get(&column.labels);
        let growth = |k| own.and_then(|own| own.float(k).or_else(|| Some(own.histogram(k)?.count))).unwrap_or(0.0);
        steps.extend(column.present.iter().filter(|k| column.values[*k] > TOLERANCE * growth(*k)));
    }
    steps.sort_unstable();
    steps.dedup();
    steps
}
