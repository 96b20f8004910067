//! Chooses the resolution of an instant query by its ranges.

use farview_model::Resolution;
use farview_promql::ast::{Duration, Expr, Node};

/// Minimum number of windows in a range. Data of 5 minutes are used from 6 hours on, and those of an hour from 3 days on.
const WINDOWS_IN_RANGE: i64 = 72;

/// Returns the coarsest resolution that is fine enough for all selectors of an instant query, in ms.
pub(crate) fn for_instant(expr: &Expr) -> i64 {
    let millis = |duration: &Duration| if let Duration::Millis(millis) = duration { *millis } else { 0 };
    let (mut left, mut finest, mut has_selector) = (vec![expr], None::<i64>, false);
    let mut allow = |resolution: i64| finest = Some(finest.map_or(resolution, |finest| finest.min(resolution)));
    while let Some(expr) = left.pop() {
        match &expr.node {
            Node::Number(_) | Node::String(_) => {}
            Node::Vector(_) => has_selector = true,
            Node::Matrix(matrix) => allow(millis(&matrix.range) / WINDOWS_IN_RANGE),
            // Its expression is evaluated like a range query.
            Node::Subquery(subquery) => {
                allow((millis(&subquery.range) / WINDOWS_IN_RANGE).min(subquery.step.as_ref().map_or(0, millis) / 5))
            }
            Node::Paren(inner) => left.push(inner),
            Node::Unary(unary) => left.push(&unary.expr),
            Node::Binary(binary) => left.extend([&binary.lhs, &binary.rhs]),
            Node::Aggregate(aggregate) => left.extend(aggregate.param.as_deref().into_iter().chain([&*aggregate.expr])),
            Node::Call(call) => left.extend(&call.args),
        }
    }
    let five_minutes = Resolution::FiveMinutes.millis();
    match finest.filter(|finest| *finest >= five_minutes) {
        // A query that returns a range vector reads raw samples.
        _ if matches!(expr.unwrapped().node, Node::Matrix(_)) => 0,
        // A coarser resolution would lengthen the lookback delta.
        Some(_) if has_selector => five_minutes,
        finest => finest.unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_promql::parse::{Options, parse};

    #[test]
    fn the_shortest_range_decides() {
        for (query, minutes) in [
            ("up", 0),
            ("up[30d]", 0),
            ("rate(m[5h])", 0),
            ("rate(m[6h])", 5),
            ("sum(increase(m[3d]))", 60),
            ("rate(m[30d]) > 1 and rate(m[1h]) > 1", 0),
            ("increase(m[30d]) * on (job) objective", 5),
            ("avg_over_time(sum(rate(m[5m]))[30d:5m])", 0),
            ("max_over_time(sum(m)[30d:1h])", 12),
        ] {
            assert_eq!(for_instant(&parse(query, &Options::default()).unwrap()), minutes * 60_000, "{query}");
        }
    }
}
