//! Chooses for each selector which data can answer it: roll-ups, downsampled data or raw samples.
//!
//! A user who has not chosen a resolution expects the answer of raw data. Whether a summary gives it depends on the whole path from the
//! selector to the result. In `sum(rate(x[1h]))` a small error stays small. In `rate(x[1h]) > 5` it does not. The average of a window never
//! stands for a sample: a series that exists for one minute of it would count for five.
//!
//! The planner therefore walks down the expression with a [`Need`], which each operator can only make stricter. The invariant: it has a
//! list of the forms that are known to be right, and any other form reads the finest data. `docs/reference/promql.md` has their bounds.

use crate::ast::*;
use crate::parse::durations;
use farview_model::Resolution;
use farview_model::downsampled::Resolutions;
use farview_model::rollup::WINDOW;
use std::collections::HashMap;

/// Minimum number of windows in a step.
const WINDOWS_IN_STEP: i64 = 5;
/// Minimum number of windows in a range. The windows at its ends can belong to it only in part.
const WINDOWS_IN_RANGE: i64 = 12;
/// The same for an instant query, or for a step that has too few windows.
const WINDOWS_IN_LONG_RANGE: i64 = 72;
/// The same for any step below a subtraction, which magnifies the error, as in `1 - availability`.
const WINDOWS_IN_DIFFERENCE: i64 = 720;

/// Functions of a range that the aggregates of its windows give.
const OF_WINDOWS: [&str; 8] = [
    "avg_over_time",
    "count_over_time",
    "increase",
    "max_over_time",
    "min_over_time",
    "present_over_time",
    "rate",
    "sum_over_time",
];

/// Functions whose result changes little if their argument does.
const CONTINUOUS: [&str; 34] = [
    "abs",
    "avg_over_time",
    "ceil",
    "clamp",
    "clamp_max",
    "clamp_min",
    "exp",
    "floor",
    "histogram_avg",
    "histogram_count",
    "histogram_fraction",
    "histogram_quantile",
    "histogram_quantiles",
    "histogram_stddev",
    "histogram_stdvar",
    "histogram_sum",
    "label_join",
    "label_replace",
    "last_over_time",
    "ln",
    "log10",
    "log2",
    "max_over_time",
    "min_over_time",
    "quantile_over_time",
    "round",
    "scalar",
    "sort",
    "sort_by_label",
    "sort_by_label_desc",
    "sort_desc",
    "sqrt",
    "sum_over_time",
    "vector",
];

/// The resolutions that a query may read. All are in ms, and 0 stands for raw data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Policy {
    /// The coarsest resolution to read where finer data exist.
    pub preferred: i64,
    /// The coarsest resolution to read where they have expired.
    pub fallback: i64,
    /// Whether the planner chooses a finer resolution than `preferred` for the selectors that need it.
    pub is_automatic: bool,
}

impl Policy {
    /// Returns the policy for a resolution that the user has chosen.
    pub fn fixed(preferred: i64) -> Self {
        Self { preferred, ..Self::default() }
    }

    /// Returns the policy in which the planner chooses.
    pub fn automatic(expr: &Expr, times: Times) -> Self {
        let all = Choices::of(expr, times, Self { preferred: i64::MAX, fallback: 0, is_automatic: true });
        let coarsest = |choice: &Choice| choice.resolution.max(if choice.may_use_rollups { WINDOW } else { 0 });
        Self { preferred: all.by_position.values().map(coarsest).max().unwrap_or(0), ..all.policy }
    }

    /// Returns the coarsest resolution that any selector reads.
    pub fn max(self) -> i64 {
        self.preferred.max(self.fallback)
    }
}

/// The durations of a query, in ms.
#[derive(Debug, Clone, Copy)]
pub struct Times {
    /// Its step; 0 for an instant query.
    pub step: i64,
    /// The time from its start to its end.
    pub range: i64,
    /// The step of subqueries that have none.
    pub default_subquery_step: i64,
    /// The lookback delta.
    pub lookback: i64,
}

/// The accuracy that the enclosing operators require of an expression.
#[derive(Debug, Clone, Copy)]
enum Need {
    /// Values that are close to the true ones, such as a rate or a total of a roll-up.
    CloseValues,
    /// The true values, for this operator.
    ExactValues(&'static str),
}

impl Need {
    /// Returns the stricter of two needs.
    fn and(self, other: Self) -> Self {
        if matches!(self, Self::CloseValues) { other } else { self }
    }

    fn of_binary(op: BinaryOp) -> Self {
        use BinaryOp::{Add, And, Div, Mul, Or, Pow, Sub, Unless};
        match op {
            Or | And | Unless | Add | Sub | Mul | Div | Pow => Self::CloseValues,
            op if op.is_comparison() => Self::ExactValues("a comparison"),
            op => Self::ExactValues(op.text()),
        }
    }

    fn of_aggregation(op: AggregateOp) -> Self {
        if op == AggregateOp::CountValues { Self::ExactValues(op.text()) } else { Self::CloseValues }
    }

    fn of_function(name: &'static str) -> Self {
        if CONTINUOUS.contains(&name) { Self::CloseValues } else { Self::ExactValues(name) }
    }
}

/// The reason why a selector reads no coarser data.
#[derive(Debug, Clone, Copy)]
enum Limit {
    Operator(&'static str),
    Step,
    Range,
    Averages,
    Aggregation,
    Coarsest,
}

/// The data for one selector.
#[derive(Debug, Clone, Copy)]
struct Choice {
    /// In ms.
    resolution: i64,
    limit: Limit,
    /// Whether its aggregation may read roll-ups, if they have that aggregation.
    may_use_rollups: bool,
}

impl Choice {
    fn raw(limit: Limit) -> Self {
        Self { resolution: 0, limit, may_use_rollups: false }
    }

    /// Returns a choice whose windows divide all offsets of the query. Otherwise, `x - x offset 2m` would subtract a window from itself.
    fn for_offsets(self, offsets: &[i64]) -> Self {
        let divides = |window: i64| offsets.iter().all(|offset| offset % window == 0);
        let limit = Limit::Operator("an offset");
        match self.resolution {
            _ if !divides(WINDOW) => Self::raw(limit),
            resolution if resolution > 0 && !divides(resolution) => Self { resolution: WINDOW, limit, ..self },
            _ => self,
        }
    }

    fn of_instant(need: Need, step: i64) -> Self {
        // Roll-ups have the values at the ends of their windows, and no averages.
        let may_use_rollups = step >= WINDOW;
        match need {
            Need::ExactValues(operator) => Self::raw(Limit::Operator(operator)),
            Need::CloseValues => Self { may_use_rollups, ..Self::raw(Limit::Averages) },
        }
    }

    fn of_range(function: &'static str, need: Need, Visit { step, is_subtracted, .. }: Visit<'_>, range: i64) -> Self {
        if let Need::ExactValues(operator) = need {
            return Self::raw(Limit::Operator(operator));
        }
        if !OF_WINDOWS.contains(&function) {
            return Self::raw(Limit::Operator(function));
        }
        let by_range = range / if is_subtracted { WINDOWS_IN_DIFFERENCE } else { WINDOWS_IN_RANGE };
        let by_long_range = range / if is_subtracted { WINDOWS_IN_DIFFERENCE } else { WINDOWS_IN_LONG_RANGE };
        let longest = by_range.min(step / WINDOWS_IN_STEP).max(by_long_range);
        let stored = [Resolution::OneHour, Resolution::FiveMinutes].map(Resolution::millis);
        let resolution = stored.into_iter().find(|window| *window <= longest).unwrap_or(0);
        let limit = match resolution {
            _ if resolution == stored[0] => Limit::Coarsest,
            _ if step > 0 && longest < by_range => Limit::Step,
            _ => Limit::Range,
        };
        // Roll-ups have the growth within each window, so they need few windows.
        let is_growth = matches!(function, "rate" | "increase");
        Self {
            resolution,
            limit,
            may_use_rollups: resolution > 0 || is_growth && step >= WINDOW && range >= 2 * WINDOW,
        }
    }
}

/// The data for all selectors of a query.
#[derive(Debug, Default)]
pub(crate) struct Choices {
    policy: Policy,
    by_position: HashMap<Span, Choice>,
    /// The selectors that are compared with one which roll-ups cannot answer. Only the data tell that.
    pub(crate) without_rollups: std::sync::OnceLock<Vec<Span>>,
}

/// An expression that the planner has yet to visit.
#[derive(Clone, Copy)]
struct Visit<'a> {
    expr: &'a Expr,
    need: Need,
    /// The step at which it is evaluated, in ms.
    step: i64,
    /// Whether it is on either side of a subtraction.
    is_subtracted: bool,
    /// The operator that directly encloses it.
    parent: &'static str,
    /// The position of its outermost aggregation.
    aggregation: Option<Span>,
}

impl Choices {
    pub(crate) fn of(expr: &Expr, times: Times, policy: Policy) -> Self {
        let millis = |duration: &Duration| match duration {
            Duration::Millis(millis) => *millis,
            // The evaluation reports an invalid duration.
            Duration::Expr(expr) => durations::fold(expr, times.step, times.range).unwrap_or(0),
        };
        let root = Visit {
            expr,
            need: Need::CloseValues,
            step: times.step,
            is_subtracted: false,
            parent: "",
            aggregation: None,
        };
        let mut left = Vec::from_iter(policy.is_automatic.then_some(root));
        let mut found = Vec::new();
        let mut offsets = Vec::new();
        let mut reads_clock = false;
        while let Some(visit) = left.pop() {
            offsets.extend(offset_of(visit.expr).map(millis));
            reads_clock |=
                matches!(&visit.expr.node, Node::Call(call) if matches!(call.func.name, "time" | "timestamp"));
            let below = |expr, need, parent| Visit { expr, need: visit.need.and(need), parent, ..visit };
            match &visit.expr.node {
                Node::Number(_) | Node::String(_) => {}
                Node::Vector(selector) => {
                    // Summaries have no stale markers. They show a series as long as the default lookback delta would.
                    let need = match times.lookback {
                        WINDOW => visit.need,
                        _ => Need::ExactValues("the lookback delta"),
                    };
                    let mut choice = Choice::of_instant(for_selector(need, selector), visit.step);
                    // Roll-ups have the extremes of whole windows.
                    choice.may_use_rollups &= !matches!(visit.parent, "min" | "max");
                    found.push((visit.expr.span, visit.aggregation, choice));
                }
                Node::Matrix(matrix) => {
                    let need = for_selector(visit.need, &matrix.selector);
                    let function = if visit.parent.is_empty() { "a range vector" } else { visit.parent };
                    let choice = Choice::of_range(function, need, visit, millis(&matrix.range));
                    found.push((matrix.selector_span, visit.aggregation, choice));
                }
                Node::Subquery(subquery) => {
                    let step = subquery.step.as_ref().map_or(times.default_subquery_step, millis);
                    let need =
                        if visit.parent.is_empty() { Need::CloseValues } else { Need::of_function(visit.parent) };
                    left.push(Visit { step, ..below(&subquery.expr, need, "") });
                }
                Node::Paren(inner) => left.push(Visit { expr: inner, ..visit }),
                Node::Unary(unary) => left.push(below(&unary.expr, Need::CloseValues, "")),
                Node::Binary(binary) => {
                    let need = Need::of_binary(binary.op);
                    let is_subtracted = visit.is_subtracted || binary.op == BinaryOp::Sub;
                    let sides = [below(&binary.lhs, need, ""), below(&binary.rhs, need, "")];
                    left.extend(sides.map(|side| Visit { is_subtracted, ..side }));
                }
                Node::Aggregate(aggregate) => {
                    let name = aggregate.op.text();
                    let inner = below(&aggregate.expr, Need::of_aggregation(aggregate.op), name);
                    let param = aggregate.param.as_deref().map(|param| below(param, Need::ExactValues(name), ""));
                    let aggregation = visit.aggregation.or(Some(visit.expr.span));
                    left.extend(param.into_iter().chain([inner]).map(|one| Visit { aggregation, ..one }));
                }
                Node::Call(call) => left.extend(call.args.iter().map(|arg| {
                    // A range vector decides by the name of its function.
                    let is_range = arg.value_type() == ValueType::Matrix;
                    below(
                        arg,
                        if is_range { Need::CloseValues } else { Need::of_function(call.func.name) },
                        call.func.name,
                    )
                })),
            }
        }
        for (.., choice) in &mut found {
            // In `time() - last_success`, a tiny error of the timestamp is a large error of the age.
            *choice = if reads_clock { Choice::raw(Limit::Operator("time")) } else { choice.for_offsets(&offsets) };
        }
        Self { policy, by_position: with_one_resolution_in_each_aggregation(&found), ..Self::default() }
    }

    fn get(&self, selector: Span) -> Choice {
        match self.policy.is_automatic {
            true => self.by_position.get(&selector).copied().unwrap_or(Choice::raw(Limit::Aggregation)),
            false => Choice {
                resolution: self.policy.preferred,
                limit: Limit::Coarsest,
                may_use_rollups: self.policy.preferred >= WINDOW,
            },
        }
    }

    /// Returns the resolutions for the selector at a position.
    pub(crate) fn resolutions(&self, selector: Span) -> Resolutions {
        let preferred = self.get(selector).resolution.min(self.policy.preferred);
        Resolutions { preferred, max: preferred.max(self.policy.fallback) }
    }

    /// Returns whether the aggregation of a selector may read roll-ups although its series exist.
    pub(crate) fn may_use_rollups(&self, selector: Span) -> bool {
        self.get(selector).may_use_rollups && self.without_rollups.get().is_none_or(|all| !all.contains(&selector))
    }

    /// Describes the choice for a selector, if the planner has made it.
    pub(crate) fn explain(&self, selector: Span) -> Option<String> {
        let Choice { resolution, limit, .. } = self.by_position.get(&selector)?;
        let reason = match limit {
            Limit::Operator(name) => format!(", because of {name}"),
            Limit::Step => ", because of the step".to_owned(),
            Limit::Range => ", because of the range".to_owned(),
            Limit::Averages => ", because downsampled data have only averages".to_owned(),
            Limit::Aggregation => ", because of another selector of the aggregation".to_owned(),
            Limit::Coarsest => String::new(),
        };
        let name = match *resolution {
            0 => "raw",
            WINDOW => "5m",
            _ => "1h",
        };
        Some(format!("[resolution] {name}{reason}"))
    }
}

fn offset_of(expr: &Expr) -> Option<&Duration> {
    match &expr.node {
        Node::Vector(selector) => selector.offset.as_ref(),
        Node::Matrix(matrix) => matrix.selector.offset.as_ref(),
        Node::Subquery(subquery) => subquery.offset.as_ref(),
        _ => None,
    }
}

/// Returns the need for the samples of a selector.
fn for_selector(need: Need, selector: &VectorSelector) -> Need {
    if selector.extension == Extension::None { need } else { Need::ExactValues("anchored or smoothed") }
}

/// Gives all selectors of an aggregation the finest of their resolutions. A leaf that evaluates some of its steps gets only one.
fn with_one_resolution_in_each_aggregation(all: &[(Span, Option<Span>, Choice)]) -> HashMap<Span, Choice> {
    let mut finest: HashMap<Span, i64> = HashMap::new();
    for (_, aggregation, choice) in all {
        if let Some(known) = aggregation.map(|span| finest.entry(span).or_insert(i64::MAX)) {
            *known = choice.resolution.min(*known);
        }
    }
    let limited = |(selector, aggregation, choice): &(Span, Option<Span>, Choice)| {
        let finer = aggregation.map(|span| finest[&span]).filter(|finest| *finest < choice.resolution);
        (*selector, finer.map_or(*choice, |resolution| Choice { resolution, limit: Limit::Aggregation, ..*choice }))
    };
    all.iter().map(limited).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::{Options, parse};

    /// Returns the resolution of each selector in minutes, with a plus if it may read roll-ups.
    fn choose(query: &str, step_in_minutes: i64) -> String {
        choose_with_lookback(query, step_in_minutes, WINDOW)
    }

    fn choose_with_lookback(query: &str, step_in_minutes: i64, lookback: i64) -> String {
        let expr = parse(query, &Options::default()).unwrap();
        let times = Times { step: step_in_minutes * 60_000, range: 0, default_subquery_step: 60_000, lookback };
        let choices = Choices::of(&expr, times, Policy::automatic(&expr, times));
        let mut positions = Vec::from_iter(choices.by_position.keys().copied());
        positions.sort_by_key(|span| span.start);
        let describe = |span: Span| {
            let mark = if choices.may_use_rollups(span) { "+" } else { "" };
            format!("{}{mark}", choices.resolutions(span).preferred / 60_000)
        };
        Vec::from_iter(positions.into_iter().map(describe)).join(" ")
    }

    #[test]
    fn averages_never_stand_for_samples() {
        for (query, expected) in [
            ("m", "0+"),
            ("100 * (1 - sum(a) / sum(b)) or vector(0)", "0+ 0+"),
            ("m == bool 200", "0"),
            ("sum(m) > 1", "0"),
            ("count(m)", "0+"),
            ("max(m)", "0"),
            ("a * b", "0+ 0+"),
            ("a / on (pod) b", "0+ 0+"),
            ("a and b > 1", "0+ 0"),
            ("m - m offset 2m", "0 0"),
            ("m - m offset 1w", "0+ 0+"),
            ("rate(m[1d]) / rate(m[1d] offset 30m)", "5+ 5+"),
            ("timestamp(m)", "0"),
            ("time() - m", "0"),
            ("timestamp(a) - sum(b)", "0 0"),
            ("last_over_time(m[1d])", "0"),
            ("avg_over_time(m[1d:1m])", "0"),
            ("avg_over_time(m[1d:1h])", "0+"),
            ("max_over_time(m[1d:1h])", "0+"),
            ("count_over_time(m[1d:1h])", "0"),
        ] {
            assert_eq!(choose(query, 720), expected, "{query}");
        }
    }

    #[test]
    fn another_lookback_delta_needs_raw_samples_for_instant_selectors() {
        for lookback in [60_000, 3 * WINDOW] {
            assert_eq!(choose_with_lookback("sum(a) + sum(rate(b[1d]))", 720, lookback), "0 60+");
        }
    }

    #[test]
    fn a_range_has_many_windows() {
        for (query, step, expected) in [
            ("rate(m[12h])", 720, "60+"),
            ("rate(m[11h])", 720, "5+"),
            ("rate(m[12h])", 60, "5+"),
            ("rate(m[15m])", 15, "0+"),
            ("rate(m[15m])", 5, "0+"),
            ("rate(m[15m])", 4, "0"),
            ("rate(m[5m])", 15, "0"),
            ("max_over_time(m[15m])", 720, "0"),
            ("histogram_quantile(0.9, sum by (le) (rate(m[1d])))", 720, "60+"),
            ("max_over_time(rate(m[5m])[1d:5m])", 720, "0"),
            ("deriv(m[30d])", 720, "0"),
            ("m[30d]", 0, "0"),
            ("rate(m[5h])", 0, "0"),
            ("rate(m[6h])", 0, "5+"),
            ("increase(m[3d]) * on (job) objective", 0, "60+ 0"),
            ("sum(increase(m[3d]) * on (job) objective)", 0, "0+ 0"),
            ("increase(m[30d]) > 1", 0, "0"),
            ("1 - rate(m[1h])", 720, "0+"),
            ("1 - rate(m[1d])", 0, "0"),
            ("1 - rate(m[28d])", 0, "5+"),
        ] {
            assert_eq!(choose(query, step), expected, "{query}");
        }
    }
}
