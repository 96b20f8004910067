//! The terms that roll-ups can answer.

use super::terms::Term;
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

/// A term that roll-ups can answer, unless it needs a detail label.
#[derive(Clone, Copy)]
pub(super) struct Form<'a> {
    /// The aggregation whose grouping applies.
    pub(super) aggregate: &'a Aggregate,
    pub(super) op: AggregateOp,
    pub(super) function: Function,
    /// The name of the function or aggregation that encloses the selector.
    pub(super) func: &'a str,
    pub(super) selector: &'a VectorSelector,
    pub(super) metric: &'a str,
    /// The position of the selector.
    pub(super) span: Span,
    /// The times that each step takes from roll-ups.
    pub(super) windows: Windows,
    /// The time that each step would read from series, in ms.
    pub(super) written_range: i64,
    /// Whether the result is the rate of about one window, because the range is too short for roll-ups or the function is `irate`.
    pub(super) is_last_window: bool,
    /// See [`Term::factor`].
    pub(super) factor: Option<f64>,
    pub(super) resolutions: Resolutions,
}

impl<'a> Form<'a> {
    /// Examines a term. Returns `None` if it is not directly over a selector or its function, or if its times have no roll-ups.
    pub(super) fn of(
        run: &Run<'_>,
        aggregate: &'a Aggregate,
        Term { op, expr, factor }: Term<'a>,
        grid: Grid,
    ) -> Option<Result<Self, &'static str>> {
        use AggregateOp::{Avg, Count, Group, Max, Min, Sum};
        let available = run.source.rollups()?;
        let (name, selector, span, mut windows) = match &expr.node {
            Node::Vector(selector) => ("", selector, expr.span, plan::lookback_windows(run, selector, grid).ok()?),
            Node::Call(call) => {
                let Node::Matrix(matrix) = &call.args.last()?.unwrapped().node else { return None };
                (call.func.name, &matrix.selector, matrix.selector_span, plan::matrix_windows(run, matrix, grid).ok()?)
            }
            _ => return None,
        };
        if grid.count == 0 || !available.overlaps(windows.bounds()) {
            return None;
        }
        let function = match (op, name) {
            (Sum | Count | Avg | Group | Min | Max, "") | (Count | Group, "rate" | "irate" | "increase") => {
                Function::Selector
            }
            (Sum, "rate" | "irate") => Function::Rate,
            (Sum, "increase") => Function::Increase,
            (Min, "min_over_time") | (Max, "max_over_time") => Function::OverTime,
            _ => return Some(Err("roll-ups do not have this aggregation or function")),
        };
        let Some(metric) = farview_model::metric_of(&selector.matchers) else {
            return Some(Err("the selector has no metric name"));
        };
        let written_range = windows.range;
        let is_growth = matches!(function, Function::Rate | Function::Increase);
        let is_last_window = is_growth && (name == "irate" || written_range < 2 * WINDOW);
        let func = match function {
            Function::Selector => op.text(),
            Function::Rate => "rate",
            _ => name,
        };
        windows.range = match function {
            Function::Selector => run.lookback,
            _ if name == "irate" => WINDOW,
            _ if is_growth => written_range.max(WINDOW),
            _ => written_range,
        };
        let resolutions = run.choices.resolutions(span);
        let this = Self {
            aggregate,
            op,
            function,
            func,
            selector,
            metric,
            span,
            windows,
            written_range,
            is_last_window,
            factor,
            resolutions,
        };
        Some(this.obstacle(run).map_or(Ok(this), Err))
    }

    /// Returns the same term for some of the steps.
    pub(super) fn part(self, grid: Grid) -> Self {
        Self { windows: Windows { grid, ..self.windows }, ..self }
    }

    fn obstacle(&self, run: &Run<'_>) -> Option<&'static str> {
        let options = run.options();
        let is_selector = self.function == Function::Selector;
        if !self.columns().iter().all(|column| column.exists_for(self.metric)) {
            Some(match rollup::Column::Sum.exists_for(self.metric) {
                true => "roll-ups of the sums of histograms have no minimum and maximum",
                false => "roll-ups of buckets answer only rate and increase",
            })
        } else if self.function == Function::OverTime && self.windows.range < 2 * WINDOW {
            Some("the range is shorter than 10m")
        } else if is_selector && !(WINDOW..=MAX_GAP).contains(&self.windows.range) {
            Some("the lookback delta is not between 5m and 1h")
        } else if self.selector.extension != Extension::None {
            Some("the selector is anchored or smoothed")
        } else if options.delayed_name_removal || options.start_timestamps || options.per_step_stats {
            Some("a feature of --enable-feature changes the evaluation")
        } else {
            None
        }
    }

    /// Returns whether the aggregation adds up the growth of counters.
    pub(super) fn is_growth(&self) -> bool {
        matches!(self.function, Function::Rate | Function::Increase)
    }

    /// Returns whether a range can contain a gap whose first sample a roll-up does not know.
    pub(super) fn may_lack_growth(&self) -> bool {
        self.is_growth() && self.windows.range > MAX_GAP
    }

    /// Returns the columns to read.
    pub(super) fn columns(&self) -> &'static [rollup::Column] {
        use rollup::Column::{Count, Gap, Growth, Max, Min, Start, Sum};
        match (self.op, self.function) {
            (_, Function::Rate | Function::Increase) if self.may_lack_growth() => &[Growth, Gap, Start],
            (_, Function::Rate | Function::Increase) => &[Growth, Gap],
            (AggregateOp::Min, _) => &[Min],
            (AggregateOp::Max, _) => &[Max],
            (AggregateOp::Count | AggregateOp::Group, _) => &[Count],
            (AggregateOp::Avg, _) => &[Sum, Count],
            _ => &[Sum],
        }
    }

    /// Returns the column whose way to combine values applies: minimum, maximum or sum.
    pub(super) fn combine(&self) -> rollup::Column {
        match self.op {
            AggregateOp::Min => rollup::Column::Min,
            AggregateOp::Max => rollup::Column::Max,
            _ => rollup::Column::Sum,
        }
    }

    /// Returns the range of the selector in ms, or 0 if it does not limit the resolution of the data.
    pub(super) fn range(&self) -> i64 {
        if self.function == Function::Selector || self.is_last_window { 0 } else { self.windows.range }
    }

    /// Like [`Form::range`], for the series with detail labels.
    pub(super) fn details_window(&self) -> i64 {
        if self.is_last_window { 2 * WINDOW } else { self.range() }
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
            let divisor = match (self.function, self.op) {
                (Function::Rate, _) => self.windows.range as f64 / 1_000.0,
                (Function::Increase, _) => self.windows.range as f64 / self.written_range as f64,
                (_, AggregateOp::Avg) => counts.and_then(|counts| counts.float(k)).unwrap_or(f64::NAN),
                _ => 1.0,
            } / self.factor.unwrap_or(1.0);
            column.values[k] = if self.op == AggregateOp::Group { 1.0 } else { column.values[k] / divisor };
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
