//! Describes an aggregation for a source that may have it evaluated elsewhere.

use super::parts::Plan;
use crate::ast::*;
use crate::distribute::Distributable;
use crate::divide::{Divisible, Reach};
use crate::error::Error;
use crate::exec::{Grid, scan};
use crate::grid::Windows;
use crate::plan::{self, Enclosing};
use crate::run::Run;
use crate::source::Select;
use farview_model::TimeRange;

/// Describes an aggregation or a filter, or returns the reason why it must be evaluated locally.
pub(super) fn describe(
    run: &Run<'_>,
    expr: &Expr,
    plans: &[Plan],
    grid: Grid,
) -> Result<Result<Divisible, &'static str>, Error> {
    if run.options().delayed_name_removal {
        return Ok(Err("the feature promql-delayed-name-removal is enabled"));
    }
    let mut found = Selectors::default();
    found.collect(run, expr, grid, Reach { first: TimeRange::new(grid.start, grid.start), stride: grid.step })?;
    let Selectors { selects, reaches, obstacle } = found;
    if let Some(obstacle) = obstacle.or(selects.is_empty().then_some("the aggregation selects no series")) {
        return Ok(Err(obstacle));
    }
    let aggregation = Distributable {
        variants: plans.iter().map(Plan::variant).collect(),
        start: run.outer.start,
        end: run.end,
        step: run.step_and_range().0,
        lookback: run.lookback,
        selects,
    };
    Ok(Ok(Divisible { aggregation, grid, reaches }))
}

/// The selectors of an expression.
#[derive(Default)]
struct Selectors {
    selects: Vec<Select>,
    reaches: Vec<Reach>,
    /// The reason why the expression may have another meaning on another endpoint.
    obstacle: Option<&'static str>,
}

impl Selectors {
    /// Adds the selectors of `expr`, which is evaluated over `grid`. `times` has its times for each step of the aggregation.
    fn collect(&mut self, run: &Run<'_>, expr: &Expr, grid: Grid, times: Reach) -> Result<(), Error> {
        let mut add = |selector: &VectorSelector, span: Span, windows: Windows, window: i64| {
            let bounds = |windows| scan::extended_bounds(run, selector.extension, windows);
            let resolutions = run.choices.resolutions(span);
            self.selects.push(plan::select(
                &selector.matchers,
                resolutions,
                bounds(windows),
                window,
                grid,
                &Enclosing::default(),
            ));
            self.reaches.push(reach(times, windows, bounds));
        };
        let mut children: Vec<&Expr> = Vec::new();
        match &expr.node {
            Node::Number(_) | Node::String(_) => {}
            Node::Vector(selector) => add(selector, expr.span, plan::lookback_windows(run, selector, grid)?, 0),
            Node::Matrix(matrix) => {
                let windows = plan::matrix_windows(run, matrix, grid)?;
                add(&matrix.selector, matrix.selector_span, windows, windows.range);
            }
            // The default step depends on the configuration of the endpoint.
            Node::Subquery(subquery) if subquery.step.is_none() => self.obstacle = Some("a subquery has no step"),
            Node::Subquery(subquery) => {
                let (windows, inner) = plan::subquery_grid(run, subquery, grid)?;
                self.collect(run, &subquery.expr, inner, reach(times, windows, Windows::bounds))?;
            }
            Node::Paren(inner) => children.push(inner),
            Node::Unary(unary) => children.push(&unary.expr),
            Node::Binary(binary) => children.extend([&binary.lhs, &binary.rhs]),
            Node::Aggregate(aggregate) => {
                children.extend(aggregate.param.as_deref());
                children.push(&aggregate.expr);
            }
            Node::Call(call) if call.func.name == "info" || call.func.name.starts_with('x') => {
                self.obstacle = Some("info() and the functions of Thanos read more than their selectors show");
            }
            Node::Call(call) => children.extend(&call.args),
        }
        children.into_iter().try_for_each(|child| self.collect(run, child, grid, times))
    }
}

/// Returns the times that `windows` cover if they are evaluated at `times`.
fn reach(times: Reach, windows: Windows, bounds: impl Fn(Windows) -> TimeRange) -> Reach {
    let at = |t| bounds(Windows { grid: Grid::instant(t), ..windows });
    let first = TimeRange::new(at(times.first.mint).mint, at(times.first.maxt).maxt);
    Reach { first, stride: if windows.at.is_some() { 0 } else { times.stride } }
}
