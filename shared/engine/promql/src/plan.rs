//! Everything that is known about a query before samples are read: durations in milliseconds, the times of `@`, which
//! expressions have the same value at every step, the windows and the grids of subqueries, and the request of each
//! selector.

use crate::ast::*;
use crate::error::Error;
use crate::grid::{Grid, Windows};
use crate::parse::durations;
use crate::run::Run;
use crate::select::Select;
use farview_model::downsampled::Resolutions;
use farview_model::{METRIC_NAME, Matcher, TimeRange};

/// The operators that enclose a selector, up to the next binary operator.
#[derive(Debug, Clone, Default)]
pub(crate) struct Enclosing {
    pub(crate) func: String,
    pub(crate) grouping: Vec<String>,
    pub(crate) by: bool,
    /// The only labels that they read, apart from the metric name. Set if an aggregation combines the series of the selector at once.
    pub(crate) kept: Option<Vec<String>>,
}

impl Enclosing {
    /// Describes the enclosing function `name`.
    pub(crate) fn named(name: &str) -> Self {
        Self { func: name.to_owned(), ..Self::default() }
    }
}

/// Returns a duration in milliseconds and evaluates it if it is an expression. If `positive` is set, it must be greater
/// than 0.
pub(crate) fn millis(run: &Run<'_>, duration: &Duration, positive: bool) -> Result<i64, Error> {
    let expr = match duration {
        Duration::Millis(millis) => return Ok(*millis),
        Duration::Expr(expr) => expr,
    };
    let (step, range) = run.step_and_range();
    let at = |message: &str| Error::Invalid(format!("{}:{}: {message}", expr.span.start, expr.span.end));
    let millis = durations::fold(expr, step, range).map_err(|error| at(&error.message))?;
    if positive && millis <= 0 {
        return Err(at("duration must be greater than 0"));
    }
    Ok(millis)
}

/// Returns an `offset` in milliseconds; 0 if there is none.
pub(crate) fn offset(run: &Run<'_>, offset: Option<&Duration>) -> Result<i64, Error> {
    offset.map_or(Ok(0), |offset| millis(run, offset, false))
}

/// Returns the fixed time of an `@` modifier, if there is one.
pub(crate) fn fixed_time(run: &Run<'_>, at: Option<At>) -> Option<i64> {
    at.map(|at| match at {
        At::Timestamp(t) => t,
        At::Start => run.outer.start,
        At::End => run.end,
    })
}

/// Returns the windows of an instant selector. Their length is the lookback delta.
pub(crate) fn lookback_windows(run: &Run<'_>, selector: &VectorSelector, grid: Grid) -> Result<Windows, Error> {
    let offset = offset(run, selector.offset.as_ref())?;
    Ok(Windows { grid, at: fixed_time(run, selector.at), offset, range: run.lookback })
}

/// Returns the windows of a range selector.
pub(crate) fn matrix_windows(run: &Run<'_>, matrix: &MatrixSelector, grid: Grid) -> Result<Windows, Error> {
    let offset = offset(run, matrix.selector.offset.as_ref())?;
    let range = millis(run, &matrix.range, true)?;
    Ok(Windows { grid, at: fixed_time(run, matrix.selector.at), offset, range })
}

/// Returns the windows of a subquery and the grid for its inner expression. The grid consists of absolute multiples of
/// the inner step and does not depend on the outer steps. Grids that exceed the sample limit are rejected before
/// anything is evaluated.
pub(crate) fn subquery_grid(run: &Run<'_>, subquery: &Subquery, grid: Grid) -> Result<(Windows, Grid), Error> {
    let offset = offset(run, subquery.offset.as_ref())?;
    let range = millis(run, &subquery.range, true)?;
    let default = run.options().default_subquery_step;
    let step = subquery.step.as_ref().map_or(Ok(default), |step| millis(run, step, true))?;
    let windows = Windows { grid, at: fixed_time(run, subquery.at), offset, range };
    let bounds = windows.bounds();
    // The first multiple of the step after the start of the window, which is exclusive. 128-bit integers avoid an
    // overflow near the limits of timestamps.
    let wide = i128::from(step);
    let from = i128::from(bounds.mint) - 1;
    let to = i128::from(bounds.maxt);
    let first = from.div_euclid(wide) * wide + wide;
    let count = if to < first { 0 } else { (to - first) / wide + 1 };
    match (i64::try_from(first), usize::try_from(count)) {
        (Ok(start), Ok(count)) if count <= run.options().max_samples => {
            // Scalars get a value for each step without a reservation.
            run.hold(count.saturating_mul(size_of::<f64>()) as u64, 0)?;
            Ok((windows, Grid { start, step, count, margins: windows.margins() }))
        }
        _ => Err(Error::TooManySamples),
    }
}

/// Creates the request that a selector sends to the source.
pub(crate) fn select(
    matchers: &[Matcher],
    resolutions: Resolutions,
    range: TimeRange,
    window: i64,
    grid: Grid,
    enclosing: &Enclosing,
) -> Select {
    Select {
        resolutions,
        matchers: matchers.to_vec(),
        range,
        step: if grid.count > 1 { grid.step } else { 0 },
        window,
        func: enclosing.func.clone(),
        grouping: enclosing.grouping.clone(),
        by: enclosing.by,
        // Series of several metrics can become equal without their names, which is an error.
        kept: enclosing
            .kept
            .as_ref()
            .filter(|_| has_one_name(matchers))
            .map(|kept| [kept, &[METRIC_NAME.to_owned()][..]].concat()),
        labels_only: false,
        limit: 0,
        covered: Default::default(),
    }
}

/// Returns whether all series that match have the same metric name.
pub(crate) fn has_one_name(matchers: &[Matcher]) -> bool {
    farview_model::metric_of(matchers).is_some()
}

/// Returns whether a label describes the metric and is removed together with the metric name.
pub(crate) fn is_metadata(name: &str) -> bool {
    matches!(name, METRIC_NAME | "__type__" | "__unit__")
}

/// Returns whether the series of a vector can never have a metric name or metadata labels. Dropping these labels then
/// has no effect and cannot make different series equal.
pub(crate) fn is_nameless(expr: &Expr) -> bool {
    match &expr.node {
        Node::Paren(inner) => is_nameless(inner),
        Node::Unary(unary) => unary.op == UnaryOp::Minus || is_nameless(&unary.expr),
        Node::Aggregate(aggregate) => {
            let folds = !matches!(
                aggregate.op,
                AggregateOp::TopK
                    | AggregateOp::BottomK
                    | AggregateOp::LimitK
                    | AggregateOp::LimitRatio
                    | AggregateOp::CountValues
            );
            folds && !aggregate.without && !aggregate.grouping.iter().any(|label| is_metadata(label))
        }
        Node::Call(call) => !NAME_KEEPING.contains(&call.func.name) && !call.func.name.starts_with("histogram_"),
        Node::Binary(binary) => {
            let included = |matching: &Matching| matching.include.iter().any(|label| is_metadata(label));
            !binary.op.is_comparison()
                && !binary.op.is_set()
                && !matches!(binary.op, BinaryOp::TrimLower | BinaryOp::TrimUpper)
                && !binary.matching.as_ref().is_some_and(included)
        }
        _ => false,
    }
}

/// Functions that keep metric names or can create them.
const NAME_KEEPING: [&str; 9] = [
    "first_over_time",
    "info",
    "label_join",
    "label_replace",
    "last_over_time",
    "sort",
    "sort_by_label",
    "sort_by_label_desc",
    "sort_desc",
];

/// Functions whose value depends on the step even if their arguments do not.
const STEP_DEPENDENT: [&str; 14] = [
    "day_of_month",
    "day_of_week",
    "day_of_year",
    "days_in_month",
    "end",
    "hour",
    "minute",
    "month",
    "predict_linear",
    "range",
    "start",
    "step",
    "time",
    "year",
];

/// Returns whether an expression has the same value at every step.
pub(crate) fn is_invariant(expr: &Expr) -> bool {
    match &expr.node {
        Node::Number(_) | Node::String(_) => true,
        Node::Vector(selector) => selector.at.is_some(),
        Node::Matrix(matrix) => matrix.selector.at.is_some(),
        Node::Subquery(subquery) => subquery.at.is_some(),
        Node::Paren(inner) => is_invariant(inner),
        Node::Unary(unary) => is_invariant(&unary.expr),
        Node::Binary(binary) => is_invariant(&binary.lhs) && is_invariant(&binary.rhs),
        Node::Aggregate(aggregate) => {
            is_invariant(&aggregate.expr) && aggregate.param.as_ref().is_none_or(|param| is_invariant(param))
        }
        Node::Call(call) => is_invariant_call(call),
    }
}

fn is_invariant_call(call: &Call) -> bool {
    match call.func.name {
        "timestamp" => matches!(&call.args[0].unwrapped().node, Node::Vector(selector) if selector.at.is_some()),
        name => !STEP_DEPENDENT.contains(&name) && call.args.iter().all(is_invariant),
    }
}

/// Returns the position of an argument for annotations. Prometheus ignores the parentheses around an argument, except
/// if the argument is evaluated once for all steps and the call at each step.
pub(crate) fn argument_span(call: &Call, argument: &Expr) -> Span {
    if matches!(argument.unwrapped().node, Node::Subquery(_)) && (!is_invariant(argument) || is_invariant_call(call)) {
        // Prometheus replaces a subquery by a selector without a position.
        return Span { start: 0, ..argument.span };
    }
    if is_invariant(argument) && !is_invariant_call(call) { argument.span } else { argument.unwrapped().span }
}

/// The parts of native histograms that the enclosing functions need.
#[derive(Clone, Copy, PartialEq)]
enum Needs {
    /// Not determined yet.
    Any,
    /// Only counts and sums.
    Statistics,
    /// Buckets too.
    Buckets,
}

/// Returns the positions of the selectors for which only counts and sums of histograms are needed.
pub(crate) fn statistics_selectors(expr: &Expr) -> Vec<Span> {
    let mut found = Vec::new();
    let mut left = vec![(expr, Needs::Any)];
    while let Some((expr, needs)) = left.pop() {
        match &expr.node {
            Node::Number(_) | Node::String(_) => {}
            Node::Vector(_) if needs == Needs::Statistics => found.push(expr.span),
            Node::Matrix(matrix) if needs == Needs::Statistics => found.push(matrix.selector_span),
            Node::Vector(_) | Node::Matrix(_) => {}
            Node::Subquery(subquery) => left.push((&subquery.expr, Needs::Buckets)),
            Node::Unary(unary) => left.push((&unary.expr, needs)),
            Node::Binary(binary) => left.extend([(&binary.rhs, Needs::Any), (&binary.lhs, Needs::Any)]),
            Node::Aggregate(aggregate) => {
                left.push((&aggregate.expr, needs));
                left.extend(aggregate.param.as_deref().map(|param| (param, needs)));
            }
            Node::Call(call) => {
                let needs = match call.func.name {
                    _ if needs == Needs::Buckets => needs,
                    "histogram_count" | "histogram_sum" | "histogram_avg" => Needs::Statistics,
                    "histogram_quantile" | "histogram_quantiles" | "histogram_fraction" => Needs::Buckets,
                    _ => needs,
                };
                left.extend(call.args.iter().map(|arg| (arg, needs)));
            }
            Node::Paren(inner) => left.push((inner, needs)),
        }
    }
    found
}
