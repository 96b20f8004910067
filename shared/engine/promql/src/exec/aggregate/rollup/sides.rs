//! Lets both sides of a difference or a ratio describe the same time.
//!
//! A roll-up moves a value by up to 5 minutes. That cancels out in `sum(produced) - sum(consumed)`, but not if only one side reads roll-ups:
//! a lag of 50 messages then looks like one of 300,000. So the instant selectors below such an operator all read roll-ups, or none of them
//! does. The same holds for its range selectors.

use super::found::Found;
use super::{Plan, Usage};
use crate::ast::*;
use crate::error::Error;
use crate::exec::Grid;
use crate::plan;
use crate::run::Run;
use farview_model::rollup::WINDOW;
use hashbrown::HashMap;

/// Keeps roll-ups from the selectors whose other side cannot have them.
pub(crate) fn align(run: &Run<'_>, expr: &Expr, grid: Grid) -> Result<(), Error> {
    let policy = run.source.resolutions();
    if !policy.is_automatic || policy.preferred == 0 || run.source.rollups().is_none() {
        return Ok(());
    }
    let mut forms = HashMap::new();
    // By the outermost operator, and by whether they have a range.
    let mut compared = HashMap::<(Span, bool), Vec<Span>>::new();
    let mut left = vec![(expr, grid, None)];
    while let Some((expr, grid, operator)) = left.pop() {
        let mut add = |has_range, span| {
            operator.into_iter().for_each(|at| compared.entry((at, has_range)).or_default().push(span))
        };
        match &expr.node {
            Node::Number(_) | Node::String(_) => {}
            // Roll-ups have the exact values of these steps.
            Node::Vector(selector) if grid.start % WINDOW == 0 && grid.step % WINDOW == 0 && selector.at.is_none() => {}
            Node::Vector(_) => add(false, expr.span),
            Node::Matrix(matrix) => add(true, matrix.selector_span),
            Node::Paren(inner) => left.push((inner, grid, operator)),
            Node::Unary(unary) => left.push((&unary.expr, grid, operator)),
            Node::Call(call) => left.extend(call.args.iter().map(|arg| (arg, grid, operator))),
            Node::Subquery(subquery) => {
                left.extend(
                    plan::subquery_grid(run, subquery, grid).map(|(_, inner)| (&*subquery.expr, inner, operator)),
                );
            }
            Node::Binary(binary) => {
                let operator = operator.or(matches!(binary.op, BinaryOp::Sub | BinaryOp::Div).then_some(expr.span));
                left.extend([(&binary.lhs, grid, operator), (&binary.rhs, grid, operator)]);
            }
            Node::Aggregate(aggregate) => {
                let plan = Plan::of(run, aggregate, grid)
                    .and_then(Result::ok)
                    .filter(|plan| plan.usage(run) == Some(Usage::Always));
                forms.extend(plan.into_iter().flat_map(|plan| plan.forms).map(|form| (form.span, form)));
                left.push((&aggregate.expr, grid, operator));
            }
        }
    }
    let mut excluded = Vec::new();
    for selectors in compared.into_values().filter(|selectors| selectors.len() > 1) {
        let own = Vec::from_iter(selectors.iter().filter_map(|span| forms.get(span)));
        let mut are_usable = own.len() == selectors.len();
        for form in &own {
            // Only the series of a roll-up tell whether `without` keeps one of their detail labels.
            let find = if form.aggregate.without { Found::read } else { Found::markers };
            are_usable = are_usable
                && find(run, form).map(|found| found.obstacle(run, form).is_none() && !found.are_too_few(form))?;
        }
        excluded.extend(selectors.into_iter().filter(|_| !are_usable));
    }
    run.choices.without_rollups.get_or_init(|| excluded);
    Ok(())
}
