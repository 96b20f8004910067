//! Subqueries: the inner expression is evaluated on its own grid, and the resulting columns are used as series.

use super::names::Names;
use super::range_fn;
use super::scalar::Params;
use super::scan::RangeWork;
use super::{Column, Grid, Op, Operator, labels};
use crate::error::Error;
use crate::run::{Hold, Run};
use crate::tally::Scope;
use farview_model::{CounterResetHint, FloatHistogram, Samples};
use std::sync::Arc;

/// Builds a range function over the windows of a subquery. `op` evaluates the inner expression on the grid `inner`.
pub(super) fn range<'a>(
    run: &Run<'_>,
    op: Op<'a>,
    inner: Grid,
    work: RangeWork,
    params: Params<'a>,
    names: Names,
) -> Op<'a> {
    let scope = run.tally.scope();
    let scan = Subquery { op, params, leaf: Leaf { inner, work, names, scope }, hold: None };
    if names == Names::Keep {
        Box::new(scan)
    } else {
        Box::new(labels::Unique::after_range_function(Box::new(scan), None))
    }
}

struct Subquery<'a> {
    op: Op<'a>,
    params: Params<'a>,
    leaf: Leaf,
    hold: Option<Hold>,
}

/// The evaluation of one column. The worker threads share it.
struct Leaf {
    inner: Grid,
    work: RangeWork,
    names: Names,
    scope: Scope,
}

impl Operator for Subquery<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        run.check()?;
        self.hold = None;
        self.leaf.work.ready(run, &mut self.params)?;
        let Some(mut batch) = self.op.next(run)? else { return Ok(None) };
        let leaf = &self.leaf;
        let steps = leaf.work.task.windows.grid.count;
        let columns = batch.len() as u64 * Column::bytes_for(steps);
        let samples = 16 * leaf.inner.count as u64 * run.options().workers as u64;
        self.hold = Some(run.hold(columns + samples, 0)?);
        let bytes = batch.len() * Column::bytes_for(leaf.inner.count + steps) as usize;
        run.in_parallel(&mut batch, bytes, &mut Vec::new(), |scratch, column| {
            leaf.evaluate_series(run, scratch, column).map(|result| *column = result)
        })?;
        batch.retain(|column| !column.present.is_empty());
        Ok(Some(batch))
    }
}

impl Leaf {
    fn evaluate_series(&self, run: &Run<'_>, scratch: &mut Scratch, inner: &Column) -> Result<Column, Error> {
        let (samples, values) = scratch;
        to_samples(inner, self.inner, samples);
        let mut column = Column::new(inner.labels.clone(), self.work.task.windows.grid.count);
        column.drop_name = inner.drop_name;
        let seen = self.work.evaluate(run, &inner.labels, samples, values, &mut column)?;
        run.tally.add(self.scope, seen, |each| range_fn::samples_per_step(self.work.task.windows, samples, each));
        self.names.apply(&mut column);
        Ok(column)
    }
}

/// Buffers that a worker reuses for the next series.
type Scratch = (Samples, range_fn::Buffers);

/// Converts a column to samples. Counter reset hints of histograms are removed, because they refer to neighbouring
/// samples of the source, not to the steps of the subquery.
fn to_samples(column: &Column, grid: Grid, samples: &mut Samples) {
    samples.clear();
    if column.histograms.is_none() && column.present.is_full(column.len()) {
        samples.timestamps.extend((0..grid.count).map(|k| grid.at(k)));
        samples.values.extend_from_slice(&column.values);
        return range_fn::drop_stale(samples);
    }
    for k in column.present.iter() {
        match column.histogram(k) {
            Some(histogram) => samples.push_histogram(grid.at(k), without_hint(histogram)),
            None => samples.push(grid.at(k), column.values[k]),
        }
    }
    range_fn::drop_stale(samples);
}

fn without_hint(histogram: &Arc<FloatHistogram>) -> Arc<FloatHistogram> {
    match histogram.counter_reset_hint {
        CounterResetHint::Unknown | CounterResetHint::Gauge => Arc::clone(histogram),
        CounterResetHint::Reset | CounterResetHint::NotReset => {
            let mut histogram = FloatHistogram::clone(histogram);
            histogram.counter_reset_hint = CounterResetHint::Unknown;
            Arc::new(histogram)
        }
    }
}
