//! Binary operators. This module handles a vector and a scalar, [`join`] and [`set`] handle two vectors, and [`point`]
//! applies an operator to two samples.

use super::names::Names;
use super::scalar::Params;
use super::{Bits, Column, Grid, Op, Operator, Point, build as build_vector, labels};
use crate::ast::*;
use crate::error::Error;
use crate::plan::{self, Enclosing};
use crate::run::Run;
use farview_model::{Labels, METRIC_NAME};
use point::Operand;

mod join;
mod point;
mod set;

/// Builds a binary expression.
pub(super) fn build<'a>(run: &Run<'_>, span: Span, binary: &'a Binary, grid: Grid) -> Result<Op<'a>, Error> {
    let enclosing = Enclosing::default();
    let is_scalar = |expr: &Expr| expr.value_type() == ValueType::Scalar;
    if is_scalar(&binary.lhs) || is_scalar(&binary.rhs) {
        let scalar_left = is_scalar(&binary.lhs);
        let (number, vector) = if scalar_left { (&binary.lhs, &binary.rhs) } else { (&binary.rhs, &binary.lhs) };
        let op = build_vector(run, vector, grid, &enclosing)?;
        let numbers = Params::build(run, std::iter::once(number), grid)?;
        let names = Names::of(run, keeps_name(binary));
        let inner = WithNumber { op, numbers, scalar_left, binary, span, names };
        return Ok(match names {
            _ if plan::is_nameless(vector) => Box::new(inner),
            Names::Keep => Box::new(inner),
            _ => Box::new(labels::Unique::new(Box::new(inner))),
        });
    }
    let Some(matching) = &binary.matching else {
        return Err(Error::Invalid("a binary expression of two vectors needs vector matching".to_owned()));
    };
    let lhs = build_vector(run, &binary.lhs, grid, &enclosing)?;
    let rhs = build_vector(run, &binary.rhs, grid, &enclosing)?;
    Ok(match binary.op {
        BinaryOp::And | BinaryOp::Or | BinaryOp::Unless => set::build(binary.op, matching, lhs, rhs, grid.count),
        _ => join::build(run, binary, matching, lhs, rhs, grid.count, span),
    })
}

/// Returns whether the result keeps the metric name. Filters keep it, calculations do not.
fn keeps_name(binary: &Binary) -> bool {
    let trims = matches!(binary.op, BinaryOp::TrimLower | BinaryOp::TrimUpper);
    trims || (binary.op.is_comparison() && !binary.return_bool)
}

/// Returns the labels by which the series of both operands are matched.
fn signature(matching: &Matching, labels: &Labels) -> Labels {
    let listed = |name: &str| matching.labels.iter().any(|label| label == name);
    if matching.on { labels.only(listed) } else { labels.without(|name| name == METRIC_NAME || listed(name)) }
}

/// An operation between a vector and a scalar.
struct WithNumber<'a> {
    op: Op<'a>,
    numbers: Params<'a>,
    scalar_left: bool,
    binary: &'a Binary,
    span: Span,
    names: Names,
}

impl Operator for WithNumber<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        let numbers = match self.numbers.values(run)?.first() {
            Some(numbers) => std::sync::Arc::clone(numbers),
            None => return Ok(None),
        };
        let Some(batch) = self.op.next(run)? else { return Ok(None) };
        let columns = batch.into_iter().map(|mut column| {
            if column.histograms.is_some() || matches!(self.binary.op, BinaryOp::TrimLower | BinaryOp::TrimUpper) {
                self.apply_points(run, &mut column, &numbers);
            } else {
                self.apply_floats(&mut column, &numbers);
            }
            self.names.apply(&mut column);
            column
        });
        Ok(Some(columns.filter(|column| !column.present.is_empty()).collect()))
    }
}

impl WithNumber<'_> {
    fn apply_floats(&self, column: &mut Column, numbers: &[f64]) {
        let op = self.binary.op;
        let left = self.scalar_left;
        if op.is_comparison() && !self.binary.return_bool {
            for (k, number) in numbers.iter().enumerate() {
                let value = column.values[k];
                let (x, y) = if left { (*number, value) } else { (value, *number) };
                if !super::scalar::compares(op, x, y) {
                    column.present.clear(k);
                }
            }
        } else if left {
            point::floats(op, &mut column.values, |k| numbers[k], point::Side::Right);
        } else {
            point::floats(op, &mut column.values, |k| numbers[k], point::Side::Left);
        }
    }

    fn apply_points(&self, run: &Run<'_>, column: &mut Column, numbers: &[f64]) {
        let op = self.binary.op;
        let steps: Vec<usize> = column.present.iter().collect();
        for k in steps {
            let Some(sample) = column.point(k) else { continue };
            let vector = Operand::of(&sample);
            let number = Operand::Float(numbers[k]);
            let (x, y) = if self.scalar_left { (number, vector) } else { (vector, number) };
            let mut note = |note: crate::annotations::Note<'_>| {
                // Prometheus drops warnings here but keeps infos.
                if !matches!(note, crate::annotations::Note::IncompatibleBuckets(_)) {
                    run.note(self.span, note);
                }
            };
            let result = point::apply(op, x, y, &mut note);
            column.remove(k);
            match result {
                None => {}
                Some((_, keep)) if self.binary.return_bool => column.set(k, f64::from(u8::from(keep))),
                Some((_, false)) => {}
                // A comparison returns the sample of the vector, whichever side the vector is on.
                Some(_) if op.is_comparison() => column.put(k, sample),
                Some((point, true)) => column.put(k, point),
            }
        }
    }
}
