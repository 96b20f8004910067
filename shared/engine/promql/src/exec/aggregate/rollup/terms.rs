//! Rewrites an aggregation as totals of selectors, which roll-ups have.
//!
//! | aggregation | terms | equal |
//! |---|---|---|
//! | `sum(8 * rate(a[1h]))` | 8 × `sum(rate(a[1h]))` | always |
//! | `sum(sum by (pod) (a))` | `sum(a)` | always |
//! | `sum(max by (pod) (a))` | `sum(a)` | if each pod has one series |
//! | `sum(a + b)` | `sum(a)` + `sum(b)` | if each series has a partner |
//! | `avg(rate(a[1h]))` | `sum(rate(a[1h]))` / `count(a)` | if the series are the same throughout the range |
//!
//! Roll-ups cannot check these conditions. Such an *estimate* is therefore used only where the series have expired, and has a warning.

use crate::ast::*;

/// An aggregation directly over a selector or its function.
#[derive(Clone, Copy)]
pub(super) struct Term<'a> {
    pub(super) op: AggregateOp,
    pub(super) expr: &'a Expr,
    /// The constant by which its result is multiplied, if there is any arithmetic.
    pub(super) factor: Option<f64>,
}

/// An aggregation as the sum of terms.
pub(super) struct Terms<'a> {
    pub(super) summands: Vec<Term<'a>>,
    /// The term by which the sum is divided.
    pub(super) divisor: Option<Term<'a>>,
    /// The assumption under which the terms equal the aggregation, if there is one.
    pub(super) assumption: Option<&'static str>,
}

const SAME_SERIES: &str = "that the series at each step are those of its whole range";

impl<'a> Terms<'a> {
    pub(super) fn of(aggregate: &'a Aggregate) -> Self {
        use AggregateOp::{Avg, Count, Group, Sum};
        let mut all = Self { summands: Vec::new(), divisor: None, assumption: None };
        let direct = Term { op: aggregate.op, expr: aggregate.expr.unwrapped(), factor: None };
        let term = direct.without_constants();
        let is_growth =
            matches!(&term.expr.node, Node::Call(call) if ["rate", "irate", "increase"].contains(&call.func.name));
        match aggregate.op {
            Sum => all.add(aggregate, term),
            Avg if is_growth => {
                all.summands.push(Term { op: Sum, ..term });
                all.divisor = Some(Term { op: Count, factor: Some(1.0), ..term });
                all.assumption = Some(SAME_SERIES);
            }
            Count | Group if is_growth => {
                all.summands.push(Term { factor: Some(1.0), ..term });
                all.assumption = Some(SAME_SERIES);
            }
            Avg => all.summands.push(term),
            _ => all.summands.push(direct),
        }
        all
    }

    /// Adds the summands of a term within the sum `outer`.
    fn add(&mut self, outer: &Aggregate, term: Term<'a>) {
        let inner = |expr: &'a Expr, factor| Term { expr: expr.unwrapped(), factor, ..term }.without_constants();
        let factor = term.factor.unwrap_or(1.0);
        match &term.expr.node {
            Node::Binary(binary) if matches!(binary.op, BinaryOp::Add | BinaryOp::Sub) && is_one_to_one(binary) => {
                self.assumption = Some("that each series has a partner on the other side of the operator");
                self.add(outer, inner(&binary.lhs, Some(factor)));
                self.add(outer, inner(&binary.rhs, Some(if binary.op == BinaryOp::Add { factor } else { -factor })));
            }
            Node::Aggregate(aggregate) if is_by_pod(outer, aggregate) => {
                if aggregate.op != AggregateOp::Sum {
                    self.assumption = Some("that each group of the inner aggregation has only one series");
                }
                self.add(aggregate, inner(&aggregate.expr, term.factor));
            }
            _ => self.summands.push(term),
        }
    }
}

impl Term<'_> {
    /// Moves the signs and constant factors of the expression into the factor of the term.
    fn without_constants(mut self) -> Self {
        loop {
            let (expr, factor) = match &self.expr.node {
                Node::Unary(unary) if unary.op == UnaryOp::Minus => (&*unary.expr, -1.0),
                Node::Binary(binary) => match (binary.op, constant(&binary.lhs), constant(&binary.rhs)) {
                    (BinaryOp::Mul, Some(factor), None) => (&binary.rhs, factor),
                    (BinaryOp::Mul, None, Some(factor)) => (&binary.lhs, factor),
                    (BinaryOp::Div, None, Some(divisor)) => (&binary.lhs, 1.0 / divisor),
                    _ => return self,
                },
                _ => return self,
            };
            // The product with zero or infinity depends on each single value.
            if !factor.is_normal() {
                return self;
            }
            self.expr = expr.unwrapped();
            self.factor = Some(self.factor.unwrap_or(1.0) * factor);
        }
    }
}

/// Returns the value of a number, or of a product or power of two numbers.
fn constant(expr: &Expr) -> Option<f64> {
    let number =
        |expr: &Expr| if let Node::Number(number) = &expr.unwrapped().node { Some(number.value) } else { None };
    match &expr.unwrapped().node {
        Node::Binary(binary) if binary.op == BinaryOp::Mul => Some(number(&binary.lhs)? * number(&binary.rhs)?),
        Node::Binary(binary) if binary.op == BinaryOp::Pow => Some(number(&binary.lhs)?.powf(number(&binary.rhs)?)),
        _ => number(expr),
    }
}

/// Returns whether an operator combines the series with equal labels of two vectors.
fn is_one_to_one(binary: &Binary) -> bool {
    binary.matching.as_ref().is_some_and(|matching| {
        !matching.on && matching.labels.is_empty() && matching.fill_left.or(matching.fill_right).is_none()
    })
}

/// Returns whether an inner aggregation has a group for each pod, and keeps all labels that the outer one needs.
fn is_by_pod(outer: &Aggregate, inner: &Aggregate) -> bool {
    use AggregateOp::{Avg, Max, Min, Sum};
    matches!(inner.op, Sum | Avg | Min | Max)
        && !outer.without
        && !inner.without
        && inner.grouping.iter().any(|label| label == "pod")
        && outer.grouping.iter().all(|label| inner.grouping.contains(label))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::{Options, parse};

    #[test]
    fn linear_forms_are_rewritten_and_estimates_are_marked() {
        for (query, expected) in [
            ("sum(-(8 * rate(a[1h])) / (2 * 2))", "-2 sum rate(a[1h])"),
            ("sum(a / 0)", "1 sum a / 0"),
            ("sum(1 / a)", "1 sum 1 / a"),
            ("max(-a)", "1 max -a"),
            ("sum by (job) (sum by (job, pod) (a))", "1 sum a"),
            ("sum by (job) (sum by (pod) (a))", "1 sum sum by (pod) (a)"),
            ("sum(max by (pod) (a))", "about 1 sum a"),
            ("sum(2 * (a - b))", "about 2 sum a, -2 sum b"),
            ("sum(a + on (pod) b)", "1 sum a + on (pod) b"),
            ("sum(a + 1)", "1 sum a + 1"),
            ("avg(8 * rate(a[1h]))", "about 8 sum rate(a[1h]), 1 count rate(a[1h])"),
        ] {
            let expr = parse(query, &Options::default()).unwrap();
            let Node::Aggregate(aggregate) = &expr.node else { panic!("{query}") };
            let terms = Terms::of(aggregate);
            let describe = |term: &Term<'_>| format!("{} {} {}", term.factor.unwrap_or(1.0), term.op.text(), term.expr);
            let found = Vec::from_iter(terms.summands.iter().chain(&terms.divisor).map(describe)).join(", ");
            assert_eq!(terms.assumption.map_or("", |_| "about ").to_owned() + &found, expected, "{query}");
        }
    }
}
