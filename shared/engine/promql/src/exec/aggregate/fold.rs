//! Aggregations that process each series once: `sum`, `avg`, `min`, `max`, `count`, `group`, `stddev`, `stdvar`.

use super::Groups;
use crate::annotations::{Note, Operation};
use crate::ast::{AggregateOp, Span};
use crate::error::Error;
use crate::exec::packed::{batch_len, widen};
use crate::exec::{Bits, Column, Op, Operator};
use crate::run::{Hold, Run};
use farview_model::histogram::{HistogramMean, HistogramSum};
use farview_model::sum::{Mean, kahan_add};
use farview_model::{FloatHistogram, HistogramError, Labels, vectorized};
use std::ops::Range;
use std::sync::Arc;

pub(super) fn build<'a>(input: Op<'a>, function: AggregateOp, groups: Groups, count: usize, span: Span) -> Op<'a> {
    Box::new(Fold { input: Some(input), function, groups, count, span, folded: None })
}

struct Fold<'a> {
    input: Option<Op<'a>>,
    function: AggregateOp,
    groups: Groups,
    count: usize,
    /// The aggregated expression.
    span: Span,
    /// The groups that have not been returned, and their memory.
    folded: Option<(std::vec::IntoIter<Group>, Hold)>,
}

impl Operator for Fold<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        if let Some(input) = self.input.take() {
            self.folded = Some(self.fold(run, input)?);
        }
        let Some((groups, _)) = &mut self.folded else { return Ok(None) };
        let columns =
            groups.take(batch_len(self.count)).map(|group| group.finish(run, self.function, self.count, self.span));
        let columns = columns.filter(|column| !column.present.is_empty()).collect();
        self.folded.take_if(|(groups, _)| groups.len() == 0);
        Ok(Some(columns))
    }
}

impl Fold<'_> {
    fn fold(&mut self, run: &Run<'_>, mut input: Op<'_>) -> Result<(std::vec::IntoIter<Group>, Hold), Error> {
        // The consumer of the result counts its samples again.
        let mut samples = run.hold(0, 0)?;
        let mut hold = run.hold(0, 0)?;
        let mut groups: Vec<Group> = Vec::new();
        let mut add = |column: &Column| {
            let (at, new) = self.groups.of(column);
            if let Some(labels) = new {
                hold.grow(run, (self.count / 8 + 2 * size_of::<Group>()) as u64 + Groups::bytes_for(&labels), 0)?;
                groups.push(Group::new(labels, self.count));
            }
            let group = &mut groups[at];
            group.drop_name |= column.drop_name;
            if group.steps.len() < self.count
                && let Some(steps) = column.present.hull()
            {
                let added = group.cover(self.function, steps);
                hold.grow(run, Group::bytes_for(self.function, added), 0)?;
                samples.grow(run, 0, added as u64)?;
            }
            group.add(self.function, column);
            if column.has_histograms() {
                group.add_histograms(run, self, column, &mut hold)?;
            }
            Ok(())
        };
        while input.visit(run, &mut add)? {
            run.check()?;
        }
        Ok((groups.into_iter(), hold))
    }
}

/// The intermediate state of a group. Columns that the function does not need are empty.
struct Group {
    labels: Labels,
    drop_name: bool,
    /// Steps with at least one float.
    present: Bits,
    /// The steps that the following columns have. Others take no memory.
    steps: Range<usize>,
    values: Vec<f64>,
    /// The compensation of sums, or the running mean of variances.
    extra: Vec<f64>,
    counts: Vec<f64>,
    means: Vec<Mean>,
    histograms: Option<Box<Histograms>>,
}

/// The histograms of a group at each step.
struct Histograms {
    at: Vec<Option<Accumulated>>,
    /// Steps at which exponential and custom buckets were mixed, which have no result.
    incompatible: Bits,
}

enum Accumulated {
    Sum(HistogramSum),
    Mean(HistogramMean),
}

impl Accumulated {
    fn new(function: AggregateOp, first: &FloatHistogram) -> Self {
        match function {
            AggregateOp::Avg => Self::Mean(HistogramMean::new(first)),
            _ => Self::Sum(HistogramSum::new(first)),
        }
    }

    fn add(&mut self, next: &FloatHistogram) -> Result<(), HistogramError> {
        match self {
            Self::Sum(sum) => sum.add(next),
            Self::Mean(mean) => mean.add(next),
        }
    }

    /// Returns the result, whether counter reset hints conflicted, and whether custom bounds were reconciled.
    fn finish(&self) -> (FloatHistogram, bool, bool) {
        match self {
            Self::Sum(sum) => (sum.histogram(), sum.conflicting_resets(), sum.bounds_reconciled()),
            Self::Mean(mean) => (mean.histogram(), mean.conflicting_resets(), mean.bounds_reconciled()),
        }
    }
}

impl Group {
    fn bytes_for(function: AggregateOp, count: usize) -> u64 {
        use AggregateOp::{Avg, Stddev, Stdvar, Sum};
        let columns = match function {
            Sum => 2,
            Stddev | Stdvar => 3,
            Avg => 1 + size_of::<Mean>() / 8,
            _ => 1,
        };
        (count * 8 * columns) as u64
    }

    fn new(labels: Labels, count: usize) -> Self {
        Self {
            labels,
            drop_name: false,
            present: Bits::none(count),
            steps: 0..0,
            values: Vec::new(),
            extra: Vec::new(),
            counts: Vec::new(),
            means: Vec::new(),
            histograms: None,
        }
    }

    /// Makes room for these steps. Returns the number of new ones.
    fn cover(&mut self, function: AggregateOp, wanted: Range<usize>) -> usize {
        use AggregateOp::{Avg, Stddev, Stdvar, Sum};
        let from = if self.steps.is_empty() { wanted.start..wanted.start } else { self.steps.clone() };
        self.steps = from.start.min(wanted.start)..from.end.max(wanted.end);
        if self.steps == from {
            return 0;
        }
        widen(&mut self.values, &from, &self.steps, 0.0);
        if matches!(function, Sum | Stddev | Stdvar) {
            widen(&mut self.extra, &from, &self.steps, 0.0);
        }
        match function {
            Stddev | Stdvar => widen(&mut self.counts, &from, &self.steps, 0.0),
            Avg => widen(&mut self.means, &from, &self.steps, Mean::new(0.0)),
            _ => {}
        }
        self.steps.len() - from.len()
    }

    /// Adds the floats of a series.
    fn add(&mut self, function: AggregateOp, column: &Column) {
        match function {
            AggregateOp::Sum => {
                // Adding to an initial zero is exact, except that it loses the sign of -0. So does adding the compensation.
                if column.histograms.is_none()
                    && let Some(steps) = column.present.as_range()
                {
                    self.present.add(&column.present);
                    let first = steps.start - self.steps.start;
                    let sums = self.values[first..].iter_mut().zip(&mut self.extra[first..]);
                    let pairs = sums.zip(&column.values[steps]);
                    return vectorized(
                        #[inline(always)]
                        || {
                            for ((sum, c), value) in pairs {
                                (*sum, *c) = kahan_add(*value, *sum, *c);
                            }
                        },
                    );
                }
                self.each(column, |group, k, value, _| {
                    (group.values[k], group.extra[k]) = kahan_add(value, group.values[k], group.extra[k]);
                });
            }
            AggregateOp::Avg => {
                self.each(
                    column,
                    |group, k, value, first| {
                        if first { group.means[k] = Mean::new(value) } else { group.means[k].add(value) }
                    },
                )
            }
            AggregateOp::Min if self.is_dense(column) => self.keep_best(column, |value, least| value < least),
            AggregateOp::Max if self.is_dense(column) => self.keep_best(column, |value, most| value > most),
            AggregateOp::Min => self.each(column, |group, k, value, first| {
                let least = group.values[k];
                if first || value < least || least.is_nan() {
                    group.values[k] = value;
                }
            }),
            AggregateOp::Max => self.each(column, |group, k, value, first| {
                let most = group.values[k];
                if first || value > most || most.is_nan() {
                    group.values[k] = value;
                }
            }),
            AggregateOp::Count => {
                column.present.iter().for_each(|k| self.values[k - self.steps.start] += 1.0);
                self.present.add(&column.present);
            }
            AggregateOp::Group => {
                column.present.iter().for_each(|k| self.values[k - self.steps.start] = 1.0);
                self.present.add(&column.present);
            }
            _ => self.each(column, |group, k, value, first| {
                group.counts[k] += 1.0;
                if first {
                    group.extra[k] = value;
                    group.values[k] = if value.is_finite() { 0.0 } else { f64::NAN };
                    return;
                }
                let delta = value - group.extra[k];
                group.extra[k] += delta / group.counts[k];
                group.values[k] += delta * (value - group.extra[k]);
            }),
        }
    }

    /// Returns whether both the group and the column have a float at every step. Loops over them can be vectorized.
    fn is_dense(&self, column: &Column) -> bool {
        column.histograms.is_none() && column.present.is_full(column.len()) && self.present.is_full(column.len())
    }

    /// Updates the minimum or maximum with a dense column.
    fn keep_best(&mut self, column: &Column, better: impl Fn(f64, f64) -> bool) {
        for (best, value) in self.values.iter_mut().zip(&column.values) {
            *best = if better(*value, *best) || best.is_nan() { *value } else { *best };
        }
    }

    /// Calls `fold` with the position and value of every float. Its last argument is true for the first float of the group at that
    /// step.
    #[inline(always)]
    fn each(&mut self, column: &Column, fold: impl Fn(&mut Self, usize, f64, bool)) {
        for k in column.present.iter() {
            if column.histogram(k).is_some() {
                continue;
            }
            let first = !self.present.get(k);
            self.present.set(k);
            fold(self, k - self.steps.start, column.values[k], first);
        }
    }

    /// Adds the histograms of a series, or adds an annotation if the function ignores them.
    fn add_histograms(
        &mut self,
        run: &Run<'_>,
        fold: &Fold<'_>,
        column: &Column,
        hold: &mut Hold,
    ) -> Result<(), Error> {
        match fold.function {
            AggregateOp::Sum | AggregateOp::Avg => {}
            AggregateOp::Count | AggregateOp::Group => return Ok(()),
            function => {
                run.note(fold.span, Note::IgnoredInAggregation(function.text()));
                return Ok(());
            }
        }
        let count = column.len();
        let slots = self.histograms.get_or_insert_with(|| {
            Box::new(Histograms { at: (0..count).map(|_| None).collect(), incompatible: Bits::none(count) })
        });
        for k in column.present.iter() {
            let Some(histogram) = column.histogram(k) else { continue };
            match &mut slots.at[k] {
                Some(accumulated) => {
                    if !slots.incompatible.get(k) && accumulated.add(histogram).is_err() {
                        slots.incompatible.set(k);
                        run.note(fold.span, Note::MixedSchemas(column.labels.metric_name()));
                    }
                }
                none => {
                    hold.grow(run, 2 * histogram.size_bytes() as u64, 0)?;
                    *none = Some(Accumulated::new(fold.function, histogram));
                }
            }
        }
        Ok(())
    }

    fn finish(mut self, run: &Run<'_>, function: AggregateOp, count: usize, span: Span) -> Column {
        match function {
            AggregateOp::Sum => self.values.iter_mut().zip(&self.extra).for_each(|(sum, c)| *sum += c),
            AggregateOp::Avg => {
                self.values.iter_mut().zip(&self.means).for_each(|(value, mean)| *value = mean.value());
            }
            AggregateOp::Stdvar | AggregateOp::Stddev => {
                for (value, count) in self.values.iter_mut().zip(&self.counts) {
                    *value /= count;
                    if function == AggregateOp::Stddev {
                        *value = value.sqrt();
                    }
                }
            }
            _ => {}
        }
        widen(&mut self.values, &self.steps, &(0..count), 0.0);
        let mut column = Column {
            labels: self.labels,
            drop_name: self.drop_name,
            values: self.values,
            present: self.present,
            histograms: None,
        };
        for (k, accumulated) in self.histograms.into_iter().flat_map(|slots| slots.finish()) {
            if column.present.get(k) {
                run.note(span, Note::MixedTypesInAggregation);
                column.remove(k);
                continue;
            }
            let Some(accumulated) = accumulated else { continue };
            let (histogram, conflicting, reconciled) = accumulated.finish();
            if conflicting {
                run.note(span, Note::ConflictingResets(Operation::Aggregation));
            }
            if reconciled {
                run.note(span, Note::Reconciled(Operation::Aggregation));
            }
            column.set_histogram(k, Arc::new(histogram));
        }
        column
    }
}

impl Histograms {
    /// Iterates over the steps with histograms. Steps with incompatible histograms have `None`.
    fn finish(self) -> impl Iterator<Item = (usize, Option<Accumulated>)> {
        let Self { at, incompatible } = self;
        let steps = at.into_iter().enumerate().filter(|(_, slot)| slot.is_some());
        steps.map(move |(k, slot)| (k, slot.filter(|_| !incompatible.get(k))))
    }
}
