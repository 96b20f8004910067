//! The aggregations that roll-ups can answer.

use crate::ast::*;
use crate::exec::{Column, Grid};
use crate::grid::Windows;
use crate::plan;
use crate::run::Run;
use farview_model::downsampled::Resolutions;
use farview_model::rollup::{self, MARGIN, MAX_GAP, WINDOW};
use farview_model::{CounterResetHint, TimeRange};
use std::sync::Arc;

/// The expression within the aggregation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Function {
    Selector,
    Rate,
    Increase,
    /// `min_over_time` in `min`, or `max_over_time` in `max`.
    OverTime,
}

/// An aggregation that roll-ups can answer, unless it needs a detail label.
pub(super) struct Form<'a> {
    pub(super) aggregate: &'a Aggregate,
    pub(super) function: Function,
    /// The name of the function or aggregation that encloses the selector.
    pub(super) func: &'a str,
    pub(super) selector: &'a VectorSelector,
    pub(super) metric: &'a str,
    /// The position of the selector.
    pub(super) span: Span,
    pub(super) windows: Windows,
    pub(super) resolutions: Resolutions,
}

impl<'a> Form<'a> {
    /// Examines an aggregation. Returns `None` if it is not directly over a selector or its function, or if its times have no roll-ups.
    pub(super) fn of(run: &Run<'_>, aggregate: &'a Aggregate, grid: Grid) -> Option<Result<Self, &'static str>> {
        use AggregateOp::{Avg, Count, Group, Max, Min, Sum};
        let (available, inner, op) = (run.source.rollups()?, aggregate.expr.unwrapped(), aggregate.op);
        let (function, func, selector, span, windows) = match &inner.node {
            Node::Vector(selector) => {
                let function = matches!(op, Sum | Count | Avg | Group | Min | Max).then_some(Function::Selector);
                (function, op.text(), selector, inner.span, plan::lookback_windows(run, selector, grid).ok()?)
            }
            Node::Call(call) => {
                let argument = call.args.last()?.unwrapped();
                let Node::Matrix(matrix) = &argument.node else { return None };
                let function = match (op, call.func.name) {
                    (Sum, "rate") => Some(Function::Rate),
                    (Sum, "increase") => Some(Function::Increase),
                    (Min, "min_over_time") | (Max, "max_over_time") => Some(Function::OverTime),
                    _ => None,
                };
                (
                    function,
                    call.func.name,
                    &matrix.selector,
                    matrix.selector_span,
                    plan::matrix_windows(run, matrix, grid).ok()?,
                )
            }
            _ => return None,
        };
        if grid.count == 0 || !available.overlaps(windows.bounds()) {
            return None;
        }
        let Some(function) = function else { return Some(Err("roll-ups do not have this aggregation or function")) };
        let Some(metric) = farview_model::metric_of(&selector.matchers) else {
            return Some(Err("the selector has no metric name"));
        };
        let resolutions = run.choices.resolutions(span);
        let this = Self { aggregate, function, func, selector, metric, span, windows, resolutions };
        Some(this.obstacle(run).map_or(Ok(this), Err))
    }

    fn obstacle(&self, run: &Run<'_>) -> Option<&'static str> {
        let (options, is_selector) = (run.options(), self.function == Function::Selector);
        if !self.columns().iter().all(|column| column.exists_for(self.metric)) {
            Some(match rollup::Column::Sum.exists_for(self.metric) {
                true => "roll-ups of the sums of histograms have no minimum and maximum",
                false => "roll-ups of buckets answer only rate and increase",
            })
        } else if !is_selector && self.windows.range < 2 * WINDOW {
            Some("the range is shorter than 10m")
        } else if is_selector && !(WINDOW..=MAX_GAP).contains(&self.windows.range) {
            Some("the lookback delta is not between 5m and 1h")
        } else if self.selector.extension != Extension::None {
            Some("the selector is anchored or smoothed")
        } else if options.delayed_name_removal || options.start_timestamps || options.per_step_stats {
            Some("a feature of --enable-feature changes the evaluation")
        } else if !run.choices.may_use_rollups(self.span) {
            Some("they are not exact enough for this step, range or enclosing expression")
        } else {
            None
        }
    }

    /// Returns whether the aggregation adds up the growth of counters.
    pub(super) fn is_growth(&self) -> bool {
        matches!(self.function, Function::Rate | Function::Increase)
    }

    /// Returns the columns to read.
    pub(super) fn columns(&self) -> &'static [rollup::Column] {
        use rollup::Column::{Count, Growth, Max, Min, Sum};
        match (self.aggregate.op, self.function) {
            (_, Function::Rate | Function::Increase) => &[Growth],
            (AggregateOp::Min, _) => &[Min],
            (AggregateOp::Max, _) => &[Max],
            (AggregateOp::Count | AggregateOp::Group, _) => &[Count],
            (AggregateOp::Avg, _) => &[Sum, Count],
            _ => &[Sum],
        }
    }

    /// Returns the column whose way to combine values applies: minimum, maximum or sum.
    pub(super) fn combine(&self) -> rollup::Column {
        match self.aggregate.op {
            AggregateOp::Min => rollup::Column::Min,
            AggregateOp::Max => rollup::Column::Max,
            _ => rollup::Column::Sum,
        }
    }

    /// Returns the range of the selector in ms, or 0 for an instant selector.
    pub(super) fn range(&self) -> i64 {
        if self.function == Function::Selector { 0 } else { self.windows.range }
    }

    /// Returns the times for which series with detail labels are read. The first growth needs the sample before it.
    pub(super) fn details_range(&self) -> TimeRange {
        let TimeRange { mint, maxt } = self.windows.bounds();
        TimeRange::new(mint.saturating_sub(WINDOW), maxt)
    }

    /// Returns the times for which roll-ups are read. They show that no series are needed at the ends of the range either.
    pub(super) fn rollups_range(&self) -> TimeRange {
        let TimeRange { mint, maxt } = self.windows.bounds();
        TimeRange::new(mint.saturating_sub(MARGIN), maxt.saturating_add(2 * MARGIN))
    }

    /// Turns the totals of a group into its result. `counts` has the numbers of values for `avg`.
    pub(super) fn finish(&self, column: &mut Column, counts: Option<&Column>) {
        for k in column.present.clone().iter() {
            let divisor = match (self.function, self.aggregate.op) {
                (Function::Rate, _) => self.windows.range as f64 / 1_000.0,
                (_, AggregateOp::Avg) => counts.and_then(|counts| counts.float(k)).unwrap_or(f64::NAN),
                _ => 1.0,
            };
            column.values[k] = if self.aggregate.op == AggregateOp::Group { 1.0 } else { column.values[k] / divisor };
            if let Some(histogram) = column.histograms.as_mut().and_then(|all| all[k].as_mut()).map(Arc::make_mut) {
                histogram.divide_by(divisor);
                histogram.compact();
                histogram.counter_reset_hint = if self.function == Function::Selector {
                    CounterResetHint::Unknown
                } else {
                    CounterResetHint::Gauge
                };
            }
        }
    }
}
