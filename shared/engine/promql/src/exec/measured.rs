//! Measures the cost of operators, and describes them.

use super::{Column, Op, Operator};
use crate::ast::*;
use crate::error::Error;
use crate::profile::{Cost, Entered, Profile};
use crate::run::Run;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

impl Profile {
    /// Ends the building of `op`. If the query is analyzed, the cost of the returned operator is recorded.
    pub(crate) fn leave<'a>(&self, entered: Entered, op: Op<'a>) -> Op<'a> {
        match self.left(entered) {
            Some(cost) => Box::new(Measured { op, cost }),
            None => op,
        }
    }
}

struct Measured<'a> {
    op: Op<'a>,
    cost: Arc<Cost>,
}

impl Operator for Measured<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        let start = Instant::now();
        let batch = self.op.next(run);
        self.cost.nanos.fetch_add(start.elapsed().as_nanos() as u64, Ordering::Relaxed);
        if let Ok(Some(columns)) = &batch {
            self.cost.series.fetch_add(columns.len() as u64, Ordering::Relaxed);
            let samples = columns.iter().map(|column| column.present.count() as u64).sum();
            self.cost.samples.fetch_add(samples, Ordering::Relaxed);
        }
        batch
    }
}

/// Returns the description of an expression's operator.
pub(super) fn name(expr: &Expr) -> String {
    match &expr.node {
        Node::Vector(_) | Node::Matrix(_) => format!("[vectorSelector] {expr}"),
        Node::Subquery(_) => "[subquery]".to_owned(),
        Node::Unary(unary) => format!("[unary] {}", if unary.op == UnaryOp::Minus { "-" } else { "+" }),
        Node::Binary(binary) => format!("[binary] {}", binary.op.text()),
        Node::Aggregate(aggregate) => {
            let labels = aggregate.grouping.join(", ");
            let kind = if aggregate.without { "without" } else { "by" };
            format!("[aggregate] {} {kind} ({labels})", aggregate.op.text())
        }
        Node::Call(call) => match call.args.iter().find(|arg| arg.value_type() == ValueType::Matrix) {
            Some(matrix) => format!("[matrixSelector] {}({matrix})", call.func.name),
            None => format!("[function] {}", call.func.name),
        },
        Node::Number(_) | Node::String(_) => format!("[literal] {expr}"),
        Node::Paren(inner) => name(inner),
    }
}
