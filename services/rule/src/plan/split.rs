//! Splits an expression into the parts that read series, and a remainder that the ruler evaluates itself.

use farview_model::{METRIC_NAME, MatchOp, Matcher};
use farview_promql::ast::{AggregateOp, Duration, Expr, Extension, Node, ValueType, VectorSelector};
use std::collections::HashMap;
use std::sync::Arc;

/// Deeper expressions are sent as they are.
const MAX_DEPTH: usize = 24;
/// Minimum range whose older part is kept, in ms.
const LONG_RANGE: i64 = 24 * 3_600_000;

/// Functions whose result for a series depends on that series alone and has its labels. Functions with a range are added by their type.
const PER_SERIES: &[&str] = &[
    "abs",
    "ceil",
    "clamp",
    "clamp_max",
    "clamp_min",
    "exp",
    "floor",
    "histogram_avg",
    "histogram_count",
    "histogram_sum",
    "ln",
    "log10",
    "log2",
    "round",
    "sgn",
    "sqrt",
    "timestamp",
];

/// An expression without the matchers of its only selector, except the metric name.
#[derive(Debug)]
pub(crate) struct Shape {
    pub(crate) text: String,
    expr: Expr,
}

impl Shape {
    /// Returns the expression with these matchers.
    pub(super) fn with(&self, matchers: Vec<Matcher>) -> Expr {
        let mut expr = self.expr.clone();
        if let Some(selector) = selector_of(&mut expr, 0) {
            selector.matchers = selector.matchers.iter().cloned().chain(matchers).collect();
        }
        expr
    }
}

/// An aggregation of which the query service evaluates a finer one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Aggregation {
    pub(super) op: AggregateOp,
    pub(super) grouping: Vec<String>,
    pub(super) without: bool,
}

impl Aggregation {
    /// Returns whether the result can be computed from the results of finer groups.
    pub(super) fn can_merge(&self) -> bool {
        use AggregateOp::{Count, Group, Max, Min, Sum};
        matches!(self.op, Sum | Count | Min | Max | Group)
    }
}

/// An expression with one selector, which treats each series separately and may then aggregate them.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) shape: Arc<Shape>,
    pub(super) aggregation: Option<Arc<Aggregation>>,
    /// The matchers that require one value, sorted by name.
    pub(super) equal: Box<[Arc<Matcher>]>,
    /// The other matchers.
    pub(super) filters: Box<[Arc<Matcher>]>,
}

/// A function over a long range that can be computed from pieces of the range.
#[derive(Debug, Clone)]
pub(crate) struct LongRange {
    pub(super) function: &'static str,
    pub(super) selector: String,
    /// In ms.
    pub(super) range: i64,
    /// In ms.
    pub(super) offset: i64,
}

#[derive(Debug)]
pub(crate) enum Subexpression {
    Selection(Selection),
    Long(LongRange),
}

/// An expression whose selectors were replaced by `p0`, `p1`, … for its parts.
#[derive(Debug)]
pub(crate) struct Split {
    pub(super) remainder: Arc<Expr>,
    pub(crate) parts: Box<[Subexpression]>,
}

/// Splits expressions. Generated rules have much in common, so equal pieces share their memory.
#[derive(Default)]
pub(crate) struct Splitter {
    shapes: HashMap<String, Arc<Shape>>,
    remainders: HashMap<String, Arc<Expr>>,
    matchers: HashMap<Matcher, Arc<Matcher>>,
    aggregations: HashMap<Aggregation, Arc<Aggregation>>,
}

impl Splitter {
    /// Returns `None` if the expression is better evaluated as a whole.
    pub(crate) fn split(&mut self, mut expr: Expr) -> Option<Split> {
        let mut parts = Vec::new();
        self.replace(&mut expr, &mut parts, 0)?;
        // The operands of a join may be much larger than its result.
        let is_small =
            |part: &Subexpression| matches!(part, Subexpression::Selection(Selection { aggregation: Some(_), .. }));
        let is_worthwhile = matches!(expr.node, Node::Vector(_))
            || parts.iter().all(is_small)
            || parts.iter().any(|part| matches!(part, Subexpression::Long(_)));
        if parts.is_empty() || !is_worthwhile {
            return None;
        }
        let remainder = Arc::clone(self.remainders.entry(expr.to_string()).or_insert_with(|| Arc::new(expr)));
        Some(Split { remainder, parts: parts.into() })
    }

    fn replace(&mut self, expr: &mut Expr, parts: &mut Vec<Subexpression>, depth: usize) -> Option<()> {
        if depth > MAX_DEPTH {
            return None;
        }
        let part = long_range(expr)
            .map(Subexpression::Long)
            .or_else(|| self.selection(expr, None).map(Subexpression::Selection));
        if let Some(part) = part {
            expr.node = placeholder(parts, part);
            return Some(());
        }
        match &mut expr.node {
            Node::Number(_) | Node::String(_) => Some(()),
            Node::Vector(_) | Node::Matrix(_) | Node::Subquery(_) => None,
            // These depend on the selector itself, or read further series.
            Node::Call(call) if matches!(call.func.name, "absent" | "timestamp" | "info") => None,
            Node::Call(call) => call.args.iter_mut().try_for_each(|arg| self.replace(arg, parts, depth + 1)),
            Node::Paren(inner) => self.replace(inner, parts, depth + 1),
            Node::Unary(unary) => self.replace(&mut unary.expr, parts, depth + 1),
            Node::Binary(binary) => {
                self.replace(&mut binary.lhs, parts, depth + 1)?;
                self.replace(&mut binary.rhs, parts, depth + 1)
            }
            Node::Aggregate(aggregate) => {
                let op = aggregate.op;
                let grouping = aggregate.grouping.clone();
                let without = aggregate.without;
                let is_plain = aggregate.param.is_none() && !grouping.iter().any(|label| label == METRIC_NAME);
                let aggregation = Aggregation { op, grouping, without };
                // If groups cannot be merged, each one is a single series of the answer, and its sum is its value.
                let merge = if op == AggregateOp::Count || !aggregation.can_merge() { AggregateOp::Sum } else { op };
                if is_plain && let Some(selection) = self.selection(&aggregate.expr, Some(aggregation)) {
                    (aggregate.op, aggregate.expr.node) =
                        (merge, placeholder(parts, Subexpression::Selection(selection)));
                    return Some(());
                }
                aggregate.param.iter_mut().try_for_each(|param| self.replace(param, parts, depth + 1))?;
                self.replace(&mut aggregate.expr, parts, depth + 1)
            }
        }
    }

    fn selection(&mut self, expr: &Expr, aggregation: Option<Aggregation>) -> Option<Selection> {
        if expr.value_type() != ValueType::Vector || expr.selectors().len() != 1 {
            return None;
        }
        let mut expr = expr.clone();
        let selector = selector_of(&mut expr, 0)?;
        let (name, others): (Vec<_>, Vec<_>) = selector.matchers.iter().cloned().partition(|m| m.name() == METRIC_NAME);
        if !matches!(&name[..], [name] if name.op() == MatchOp::Equal) {
            return None;
        }
        selector.matchers = name.into();
        let mut others: Vec<_> = others.into_iter().map(|matcher| interned(&mut self.matchers, matcher)).collect();
        others.sort_by_cached_key(|matcher| (matcher.name().to_owned(), matcher.to_string()));
        let is_equal = |matcher: &Arc<Matcher>| matcher.op() == MatchOp::Equal && !matcher.value().is_empty();
        let (equal, filters): (Vec<_>, Vec<_>) = others.into_iter().partition(is_equal);
        let new = |text: &String| Arc::new(Shape { text: text.clone(), expr: expr.clone() });
        let shape = Arc::clone(self.shapes.entry(expr.to_string()).or_insert_with_key(new));
        let aggregation = aggregation.map(|aggregation| interned(&mut self.aggregations, aggregation));
        Some(Selection { shape, aggregation, equal: equal.into(), filters: filters.into() })
    }
}

fn interned<T: Clone + Eq + std::hash::Hash>(known: &mut HashMap<T, Arc<T>>, value: T) -> Arc<T> {
    Arc::clone(known.entry(value).or_insert_with_key(|value| Arc::new(value.clone())))
}

fn placeholder(parts: &mut Vec<Subexpression>, part: Subexpression) -> Node {
    let name = format!("p{}", parts.len());
    parts.push(part);
    let matchers = [Matcher::equal(METRIC_NAME, &name)].into();
    Node::Vector(VectorSelector { name: Some(name), matchers, offset: None, at: None, extension: Extension::None })
}

/// Returns the selector of an expression that has only one, if it treats each series separately.
fn selector_of(expr: &mut Expr, depth: usize) -> Option<&mut VectorSelector> {
    if depth > MAX_DEPTH || long_range(expr).is_some() {
        return None;
    }
    let inner = match &mut expr.node {
        Node::Vector(selector) => return Some(selector),
        Node::Matrix(matrix) => return Some(&mut matrix.selector),
        Node::Number(_) | Node::String(_) | Node::Aggregate(_) => return None,
        Node::Subquery(subquery) => &mut subquery.expr,
        Node::Paren(inner) => inner,
        Node::Unary(unary) => &mut unary.expr,
        Node::Binary(binary) => match (binary.lhs.value_type(), binary.rhs.value_type()) {
            (ValueType::Vector, ValueType::Scalar) => &mut binary.lhs,
            (ValueType::Scalar, ValueType::Vector) => &mut binary.rhs,
            _ => return None,
        },
        Node::Call(call) => {
            let has_range = call.func.args.contains(&ValueType::Matrix) && call.func.name != "absent_over_time";
            let is_separate = has_range || PER_SERIES.contains(&call.func.name);
            call.args.iter_mut().find(|arg| is_separate && arg.value_type() != ValueType::Scalar)?
        }
    };
    selector_of(inner, depth + 1)
}

fn long_range(expr: &Expr) -> Option<LongRange> {
    let Node::Call(call) = &expr.node else { return None };
    let function = call.func.name.strip_suffix("_over_time")?;
    let Node::Matrix(matrix) = &call.args.first()?.node else { return None };
    let selector = &matrix.selector;
    let (&Duration::Millis(range), &Duration::Millis(offset)) =
        (&matrix.range, selector.offset.as_ref().unwrap_or(&Duration::Millis(0)))
    else {
        return None;
    };
    let is_plain = selector.name.is_some() && selector.at.is_none() && selector.extension == Extension::None;
    if !is_plain || range < LONG_RANGE || !matches!(function, "sum" | "count" | "avg" | "min" | "max") {
        return None;
    }
    let selector = Expr { span: expr.span, node: Node::Vector(VectorSelector { offset: None, ..selector.clone() }) };
    Some(LongRange { function, selector: selector.to_string(), range, offset })
}
