//! Finds out on which series and times the results of an expression depend, without evaluating it.

use crate::ast::{AggregateOp, BinaryOp, Duration, Expr, Node, ValueType, VectorSelector};
use crate::distribute::Grouping;

/// The labels by which the results of an expression stay apart.
///
/// If the expression keeps a label, a result depends only on series that have the same value of this label. Series with another value may then
/// be missing without changing the result.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeptLabels(Vec<Grouping>);

impl KeptLabels {
    /// Analyses an expression.
    pub fn of(expr: &Expr) -> Self {
        let mut groupings = Vec::new();
        let mut left = vec![expr];
        while let Some(expr) = left.pop() {
            groupings.extend(narrow(expr, &mut left));
        }
        groupings.dedup();
        Self(groupings)
    }

    /// Returns the labels of an expression that keeps none.
    pub fn none() -> Self {
        Self(vec![only([])])
    }

    /// Excludes labels that the caller replaces in the results.
    pub fn exclude(&mut self, names: impl IntoIterator<Item = String>) {
        self.0.push(all_but(names));
    }

    /// Returns whether the expression keeps a label.
    pub fn keeps(&self, name: &str) -> bool {
        self.0.iter().all(|grouping| grouping.keeps(name))
    }
}

fn only(names: impl IntoIterator<Item = String>) -> Grouping {
    Grouping { labels: names.into_iter().collect(), without: false }
}

fn all_but(names: impl IntoIterator<Item = String>) -> Grouping {
    Grouping { labels: names.into_iter().collect(), without: true }
}

fn text(expr: Option<&Expr>) -> Option<String> {
    match &expr?.unwrapped().node {
        Node::String(text) => Some(String::from_utf8_lossy(&text.value).into_owned()),
        _ => None,
    }
}

/// Returns the labels that the top node of an expression keeps, and adds its operands to `left`.
fn narrow<'a>(expr: &'a Expr, left: &mut Vec<&'a Expr>) -> Vec<Grouping> {
    let reads = |expr: &Expr| !expr.selectors().is_empty();
    match &expr.node {
        Node::Number(_) | Node::String(_) | Node::Vector(_) | Node::Matrix(_) => {}
        Node::Paren(inner) => left.push(inner),
        Node::Unary(unary) => left.push(&unary.expr),
        Node::Subquery(subquery) => left.push(&subquery.expr),
        Node::Aggregate(aggregate) => {
            left.extend(aggregate.param.as_deref().into_iter().chain([&*aggregate.expr]));
            let counted = text(aggregate.param.as_deref()).filter(|_| aggregate.op == AggregateOp::CountValues);
            return vec![Grouping::of(aggregate), all_but(counted)];
        }
        Node::Binary(binary) => {
            // A condition such as `and on () hour() < 18` treats all series alike.
            if matches!(binary.op, BinaryOp::And | BinaryOp::Unless) && !reads(&binary.rhs) {
                left.push(&binary.lhs);
                return Vec::new();
            }
            left.extend([&binary.lhs, &binary.rhs]);
            let matched = binary.matching.iter().map(|on| Grouping { labels: on.labels.clone(), without: !on.on });
            return matched.collect();
        }
        Node::Call(call) => {
            left.extend(&call.args);
            let name = call.func.name;
            let joins_all = name.starts_with("absent") || name == "info" || call.func.returns == ValueType::Scalar;
            return match name {
                _ if joins_all && reads(expr) => vec![only([])],
                "label_replace" | "label_join" => vec![all_but(text(call.args.get(1)))],
                "histogram_quantiles" => vec![all_but(text(call.args.get(1)).into_iter().chain(["le".to_owned()]))],
                "histogram_quantile" | "histogram_fraction" => vec![all_but(["le".to_owned()])],
                _ => Vec::new(),
            };
        }
    }
    Vec::new()
}

/// Returns each selector with the longest time by which its ranges and offsets reach into the past, in ms. The lookback is not included. The
/// time is `i64::MAX` if it is unknown.
pub fn reaches(expr: &Expr) -> Vec<(&VectorSelector, i64)> {
    let millis = |duration: Option<&Duration>| match duration {
        None => 0,
        Some(Duration::Millis(millis)) => (*millis).max(0),
        Some(Duration::Expr(_)) => i64::MAX,
    };
    let own = |range, offset, is_fixed| if is_fixed { i64::MAX } else { millis(range).saturating_add(millis(offset)) };
    let mut found = Vec::new();
    let mut left = vec![(expr, 0_i64)];
    while let Some((expr, outer)) = left.pop() {
        let (selector, range) = match &expr.node {
            Node::Vector(selector) => (selector, None),
            Node::Matrix(matrix) => (&matrix.selector, Some(&matrix.range)),
            Node::Subquery(subquery) => {
                let own = own(Some(&subquery.range), subquery.offset.as_ref(), subquery.at.is_some());
                left.push((&subquery.expr, outer.saturating_add(own)));
                continue;
            }
            _ => {
                left.extend(expr.operands().into_iter().map(|operand| (operand, outer)));
                continue;
            }
        };
        found.push((selector, outer.saturating_add(own(range, selector.offset.as_ref(), selector.at.is_some()))));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Engine, EngineOptions, QueryContext, Value};
    use crate::memory::MemoryStorage;
    use crate::parse::{Options, parse};
    use farview_model::{Labels, Samples};
    use std::collections::BTreeMap;

    /// Evaluates a query over some clusters, and returns the results that do not belong to the cluster `far`.
    fn near_results(query: &str, clusters: &[(&str, f64)]) -> BTreeMap<Labels, u64> {
        let mut storage = MemoryStorage::default();
        for (cluster, value) in clusters {
            for (name, le) in [("x", "1"), ("x", "+Inf"), ("y", "1")] {
                let mut samples = Samples::default();
                (0..10).for_each(|minute| samples.push(minute * 60_000, value * (minute + le.len() as i64) as f64));
                storage.add(Labels::from_pairs([("__name__", name), ("cluster", cluster), ("le", le)]), samples);
            }
        }
        let engine = Engine::new(EngineOptions { workers: 1, ..EngineOptions::default() }).unwrap();
        let answer = engine.instant(&QueryContext::default(), &storage, query, 540_000).unwrap();
        let Value::Vector(series) = answer.value else { panic!("{query} returns no vector") };
        let near = series.into_iter().filter(|one| one.labels.get("cluster") != Some("far"));
        near.map(|one| (one.labels, one.values[0].to_bits())).collect()
    }

    #[test]
    fn a_label_is_kept_exactly_if_other_values_of_it_change_no_result() {
        for query in [
            "x > 1",
            "-(rate(x[5m]) * 2)",
            "max_over_time(sum by (cluster) (x)[5m:1m])",
            "sum without (le) (x) / on (cluster) y",
            "x / ignoring (le) group_left y",
            "histogram_quantile(0.1, x)",
            "topk by (cluster) (1, x)",
            "x and on () hour() < 24",
            "label_replace(x, 'other', 'a', '', '')",
            "x or vector(0)",
            "x * time()",
            "sum(x)",
            "sum without (cluster) (x)",
            "topk(1, x)",
            "x / scalar(sum(y))",
            "x unless on (le) y > 20",
            "x unless ignoring (cluster) y > 20",
            "absent(y > 20)",
            "label_replace(y > 20, 'cluster', 'near', '', '')",
            "count_values by (cluster) ('cluster', y)",
            "quantile by (cluster) (scalar(count(y)) / 2, x)",
        ] {
            let is_same = near_results(query, &[("near", 1.0)]) == near_results(query, &[("near", 1.0), ("far", 5.0)]);
            assert_eq!(
                KeptLabels::of(&parse(query, &Options::default()).unwrap()).keeps("cluster"),
                is_same,
                "{query}"
            );
        }
    }

    #[test]
    fn ranges_and_offsets_add_up() {
        let expr =
            parse("a + rate(b[1s] offset 2s) + max_over_time(rate(c[1s])[4s:]) + d @ 5", &Options::default()).unwrap();
        let found: BTreeMap<_, _> =
            reaches(&expr).into_iter().map(|(one, reach)| (one.name.as_deref().unwrap(), reach)).collect();
        assert_eq!(found, BTreeMap::from([("a", 0), ("b", 3_000), ("c", 5_000), ("d", i64::MAX)]));
    }
}
