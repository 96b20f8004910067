//! Aggregations. Most functions process series one by one, in order, without keeping the input ([`fold`]). Aggregations
//! that select series keep only the candidates ([`choose`]). Others need all values of a group and keep those
//! ([`values`]).

use super::range_fn::RangeFn;
use super::scalar::Params;
use super::{Column, Grid, Op, build as build_vector};
use crate::annotations::Note;
use crate::ast::*;
use crate::distribute::Grouping;
use crate::error::Error;
use crate::plan::Enclosing;
use crate::run::Run;
use farview_model::Labels;
use hashbrown::HashMap;

mod assembly;
mod choose;
pub(super) mod distributed;
mod fold;
mod left_out;
mod offer;
mod parts;
pub(super) mod rollup;
mod values;

/// The groups of an aggregation, numbered in order of first appearance. The key of every series is written to a reused
/// buffer, and labels are allocated only for a new group.
#[derive(Debug)]
struct Groups {
    grouping: Grouping,
    index: HashMap<String, usize>,
    key: String,
    /// The labels of the previous series, and its group. Many series are equal in the labels that a source keeps.
    last: Option<(Labels, usize)>,
}

impl Groups {
    fn new(grouping: Grouping) -> Self {
        Self { grouping, index: HashMap::new(), key: String::new(), last: None }
    }

    /// Returns the memory for the labels of a group and for their copy in the index, in bytes.
    fn bytes_for(labels: &Labels) -> u64 {
        2 * labels.size_bytes() as u64 + 100
    }

    /// Returns the index of the group of a series, and its labels if the group is new.
    fn of(&mut self, column: &Column) -> (usize, Option<Labels>) {
        if let Some((_, at)) = self.last.as_ref().filter(|(labels, _)| *labels == column.labels) {
            return (*at, None);
        }
        column.labels.write_key(|name| self.grouping.keeps(name), &mut self.key);
        if let Some(at) = self.index.get(&self.key) {
            self.last = Some((column.labels.clone(), *at));
            return (*at, None);
        }
        let next = self.index.len();
        self.index.insert(self.key.clone(), next);
        (next, Some(self.grouping.key(&column.labels)))
    }
}

/// Builds an aggregation. It is evaluated remotely if the source supports that for this expression.
pub(super) fn build<'a>(run: &Run<'_>, expr: &'a Expr, aggregate: &'a Aggregate, grid: Grid) -> Result<Op<'a>, Error> {
    distributed::build(run, expr, distributed::Operation::Aggregate(aggregate), grid)
}

fn build_here<'a>(run: &Run<'_>, expr: &'a Expr, aggregate: &'a Aggregate, grid: Grid) -> Result<Op<'a>, Error> {
    let func = aggregate.op.text().to_owned();
    let kept = reads_only_grouping(aggregate).then(|| aggregate.grouping.clone());
    let enclosing = Enclosing { func, grouping: aggregate.grouping.clone(), by: !aggregate.without, kept };
    let input = build_vector(run, &aggregate.expr, grid, &enclosing)?;
    over(run, expr, aggregate, grid, input)
}

/// Returns whether an aggregation gets the series of a selector directly or from a range function, and reads only the labels of `by`.
fn reads_only_grouping(aggregate: &Aggregate) -> bool {
    use AggregateOp::{BottomK, CountValues, LimitK, LimitRatio, TopK};
    let is_direct = match &aggregate.expr.unwrapped().node {
        Node::Vector(_) => true,
        Node::Call(call) => RangeFn::find(call.func.name).is_some(),
        _ => false,
    };
    is_direct && !aggregate.without && !matches!(aggregate.op, TopK | BottomK | LimitK | LimitRatio | CountValues)
}

/// Builds an aggregation of the given input.
fn over<'a>(
    run: &Run<'_>,
    expr: &'a Expr,
    aggregate: &'a Aggregate,
    grid: Grid,
    input: Op<'a>,
) -> Result<Op<'a>, Error> {
    let op = aggregate.op;
    let grouping = Grouping::of(aggregate);
    let param = aggregate.param.as_deref();
    let scalar = param.filter(|param| param.value_type() == ValueType::Scalar);
    let params = Params::build(run, scalar.into_iter(), grid)?;
    let param_span = param.map_or(expr.span, |param| param.unwrapped().span);
    let groups = Groups::new(grouping);
    Ok(match op {
        AggregateOp::TopK | AggregateOp::BottomK => {
            choose::top(input, params, groups, op == AggregateOp::TopK, grid.count, expr.span)
        }
        AggregateOp::LimitK => choose::limit(input, params, groups, grid.count),
        AggregateOp::LimitRatio => choose::ratio(input, params, param_span),
        AggregateOp::Quantile => values::quantile(input, params, groups, grid.count, param_span, aggregate.expr.span),
        AggregateOp::CountValues => {
            let Some(Node::String(label)) = param.map(|param| &param.unwrapped().node) else {
                return Err(Error::Invalid("count_values expects a label name as a string literal".to_owned()));
            };
            let label = match std::str::from_utf8(&label.value) {
                Ok(label) if !label.is_empty() => label.to_owned(),
                _ => {
                    let name = crate::quote::quote_bytes(&label.value);
                    return Err(Error::Execution(format!("invalid label name {name}")));
                }
            };
            values::count(input, groups.grouping, label, grid.count)
        }
        _ => fold::build(input, op, groups, grid.count, aggregate.expr.span),
    })
}

/// Adds warnings for invalid quantiles: only for the smallest and the largest value, not for each step.
fn check_quantiles(run: &Run<'_>, quantiles: &[f64], span: Span) {
    let note = |q| run.note(span, Note::QuantileOutOfRange(q));
    if quantiles.iter().any(|q| q.is_nan()) {
        note(f64::NAN);
    }
    let numbers = || quantiles.iter().copied().filter(|q| !q.is_nan());
    numbers().min_by(f64::total_cmp).filter(|q| *q < 0.0).into_iter().for_each(note);
    numbers().max_by(f64::total_cmp).filter(|q| *q > 1.0).into_iter().for_each(note);
}
