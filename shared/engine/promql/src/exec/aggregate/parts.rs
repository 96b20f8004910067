//! Decides which aggregations can be evaluated over separate parts of the data, and combines the results.
//!
//! The series of different parts differ in a label, for example `cluster`. If all operations below the aggregation only
//! combine series with the same value of that label, each part can be evaluated independently ([`groupings`]). If the
//! aggregation keeps the label too, every group belongs to one part, and the results are simply concatenated. Otherwise
//! the partial results of each group are combined, for example by adding counts or taking the minimum of minimums.

use super::choose::counts;
use super::{Groups, fold, over};
use crate::ast::*;
use crate::distribute::{Grouping, Variant};
use crate::error::Error;
use crate::exec::scalar::Params;
use crate::exec::{Column, Grid, Op, Ready, collect};
use crate::run::Run;
use farview_model::{FloatHistogram, Labels, metric_of};
use hashbrown::HashMap;
use std::sync::Arc;

/// The label that distinguishes the counts of an `avg` from its sums.
const PART_LABEL: &str = "__part__";

/// The method that combines the results of several parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Merge {
    /// They are concatenated, because no group belongs to two parts.
    None,
    /// They are added.
    Sum,
    /// The same aggregation is applied to them, for example the minimum of minimums.
    Reapply,
    /// The same aggregation is applied to them, but each part returns one more series than requested. If the additional
    /// series has the same value as the last requested one, all series are needed to decide which of them is selected.
    Best,
    /// The sums are divided by the counts.
    Mean,
}

/// A query for remote evaluation, and how its results are combined.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) merge: Merge,
    pub(super) text: Rewritten,
    /// See [`Variant::apart_in`].
    apart_in: Option<Vec<Grouping>>,
}

impl Plan {
    pub(super) fn variant(&self) -> Variant {
        Variant { query: self.text.text.clone(), apart_in: self.apart_in.clone() }
    }
}

/// Returns the queries that can evaluate an aggregation remotely, the preferred one first.
pub(super) fn plans(query: &str, expr: &Expr, aggregate: &Aggregate) -> Vec<Plan> {
    let mut below = Vec::new();
    let divisible = groupings(&aggregate.expr, &mut below) && aggregate.param.as_deref().is_none_or(is_plain);
    // count_values may overwrite the label that distinguishes the parts.
    let overwritten =
        aggregate.param.as_deref().and_then(text).map(|label| Grouping { labels: vec![label], without: true });
    let own = [Grouping::of(aggregate)].into_iter().chain(overwritten);
    let whole_groups = divisible.then(|| below.iter().cloned().chain(own).collect());
    let span = expr.span;
    let whole = || Rewritten::new(query, [(None, span)]);
    let mut plans = vec![Plan { merge: Merge::None, text: whole(), apart_in: whole_groups }];
    if !divisible {
        return plans;
    }
    let (merge, text) = match (aggregate.op, &aggregate.param) {
        (AggregateOp::Sum | AggregateOp::Count | AggregateOp::CountValues, _) => (Merge::Sum, whole()),
        // `limitk` selects series by their order and `limit_ratio` by their labels, so both can be applied again.
        (
            AggregateOp::Min | AggregateOp::Max | AggregateOp::Group | AggregateOp::LimitK | AggregateOp::LimitRatio,
            _,
        ) => (Merge::Reapply, whole()),
        (AggregateOp::TopK | AggregateOp::BottomK, Some(k)) => {
            let before = Span { end: k.span.start, ..span };
            let after = Span { start: k.span.end, ..span };
            // Request one more series, but none if k is less than 1.
            let plus = (Some(") + (("), k.span);
            let end = (Some(") >= bool 1)"), k.span);
            let own = (None, k.span);
            let one_more = [(None, before), (Some("("), k.span), own, plus, own, end, (None, after)];
            (Merge::Best, Rewritten::new(query, one_more))
        }
        // The sums must not have the label that marks the counts.
        (AggregateOp::Avg, _) if !aggregate.grouping.iter().any(|label| label == PART_LABEL) => {
            let rest = Span { start: span.start + AggregateOp::Avg.text().len() as u32, ..span };
            let end = format!(", \"{PART_LABEL}\", \"count\", \"\", \"\")");
            let both = [
                (Some("sum"), span),
                (None, rest),
                (Some(" or label_replace(count"), span),
                (None, rest),
                (Some(&end), span),
            ];
            (Merge::Mean, Rewritten::new(query, both))
        }
        _ => return plans,
    };
    plans.push(Plan { merge, text, apart_in: Some(below) });
    plans
}

/// Returns the query that evaluates a filter such as `x > 5` remotely. Other operators would return as many series as they read.
pub(super) fn filter_plan(query: &str, expr: &Expr, binary: &Binary) -> Option<Plan> {
    let mut below = Vec::new();
    let is_filter = binary.op.is_comparison() && !binary.return_bool && is_sorted(expr) && groupings(expr, &mut below);
    is_filter.then(|| Plan {
        merge: Merge::None,
        text: Rewritten::new(query, [(None, expr.span)]),
        apart_in: Some(below),
    })
}

/// Returns whether the series of an expression are in the order of their labels, so that the results of parts can be put in that order.
fn is_sorted(expr: &Expr) -> bool {
    let keeps_order = match &expr.node {
        Node::Vector(selector) => metric_of(&selector.matchers).is_some(),
        Node::Matrix(matrix) => metric_of(&matrix.selector.matchers).is_some(),
        Node::Aggregate(_) => false,
        Node::Binary(binary) => {
            binary.op != BinaryOp::Or
                && binary.matching.iter().all(|matching| !matching.on && matching.labels.is_empty())
        }
        Node::Call(call) => !["sort", "label_", "histogram_"].iter().any(|start| call.func.name.starts_with(start)),
        _ => true,
    };
    keeps_order && expr.operands().into_iter().all(is_sorted)
}

/// Functions whose result for a series depends on other series.
const NEEDS_OTHER_SERIES: [&str; 3] = ["absent", "absent_over_time", "info"];

/// Collects the groupings of all operations that combine series. The label that distinguishes the parts of the data
/// must be kept by each of them. Returns `false` if the expression needs all data.
fn groupings(expr: &Expr, to: &mut Vec<Grouping>) -> bool {
    let all_but = |labels: Vec<String>| Grouping { labels, without: true };
    if !matches!(expr.value_type(), ValueType::Vector | ValueType::Matrix) {
        return false;
    }
    match &expr.node {
        Node::Vector(_) | Node::Matrix(_) => true,
        Node::Paren(inner) => groupings(inner, to),
        Node::Unary(unary) => groupings(&unary.expr, to),
        Node::Subquery(subquery) => groupings(&subquery.expr, to),
        Node::Binary(binary) => match &binary.matching {
            Some(matching) => {
                to.push(Grouping { labels: matching.labels.clone(), without: !matching.on });
                groupings(&binary.lhs, to) && groupings(&binary.rhs, to)
            }
            None => {
                is_plain(&binary.lhs) && groupings(&binary.rhs, to)
                    || groupings(&binary.lhs, to) && is_plain(&binary.rhs)
            }
        },
        Node::Aggregate(aggregate) => {
            to.push(Grouping::of(aggregate));
            // The label set by count_values may overwrite the one that distinguishes the parts.
            aggregate.op != AggregateOp::CountValues
                && aggregate.param.as_deref().is_none_or(is_plain)
                && groupings(&aggregate.expr, to)
        }
        Node::Call(call) => {
            // The label that the function removes or overwrites.
            let label = call.args.get(1).and_then(text);
            match call.func.name {
                "label_replace" | "label_join" => to.push(all_but(label.into_iter().collect())),
                "histogram_quantile" | "histogram_fraction" => to.push(all_but(vec!["le".to_owned()])),
                "histogram_quantiles" => to.push(all_but(label.into_iter().chain(["le".to_owned()]).collect())),
                _ => {}
            }
            let mut series = false;
            let divisible = call.args.iter().all(|arg| {
                is_plain(arg) || {
                    series = true;
                    groupings(arg, to)
                }
            });
            series && divisible && !NEEDS_OTHER_SERIES.contains(&call.func.name)
        }
        Node::Number(_) | Node::String(_) => false,
    }
}

fn text(expr: &Expr) -> Option<String> {
    match &expr.unwrapped().node {
        Node::String(text) => Some(String::from_utf8_lossy(&text.value).into_owned()),
        _ => None,
    }
}

/// Returns whether an expression is a number or a string that does not depend on any series.
fn is_plain(expr: &Expr) -> bool {
    matches!(expr.value_type(), ValueType::Scalar | ValueType::String) && expr.selectors().is_empty()
}

/// A part of the query with inserted text. Positions in the new text can be mapped to positions in the original query.
#[derive(Debug)]
pub(super) struct Rewritten {
    text: String,
    mappings: Vec<Mapping>,
}

/// A position in the new text, and the part of the query that the text from there on copies or replaces.
#[derive(Debug)]
struct Mapping {
    at: usize,
    span: Span,
    verbatim: bool,
}

impl Rewritten {
    /// Concatenates parts of the query. Each part is copied, or replaced by the given text.
    pub(super) fn new<'w>(query: &str, parts: impl IntoIterator<Item = (Option<&'w str>, Span)>) -> Self {
        let mut rewritten = Self { text: String::new(), mappings: Vec::new() };
        for (word, span) in parts {
            rewritten.mappings.push(Mapping { at: rewritten.text.len(), span, verbatim: word.is_none() });
            rewritten.text.push_str(word.unwrap_or(&query[span.start as usize..span.end as usize]));
        }
        rewritten
    }

    /// Returns the position in the original query for a line and column of the new text, both beginning at 1.
    pub(super) fn origin(&self, line: usize, column: usize) -> Option<Span> {
        let before: usize = self.text.split_inclusive('\n').take(line.checked_sub(1)?).map(str::len).sum();
        let at = before + column.checked_sub(1)?;
        let mapping = self.mappings.iter().rfind(|mapping| mapping.at <= at)?;
        let start = mapping.span.start + if mapping.verbatim { u32::try_from(at - mapping.at).ok()? } else { 0 };
        (start < mapping.span.end).then_some(Span { start, end: start + 1 })
    }
}

/// Combines the results of several parts, whose series are sorted by labels. Returns `None` if the results are not
/// sufficient for that.
pub(super) fn join<'a>(
    run: &Run<'_>,
    (expr, aggregate): (&'a Expr, &'a Aggregate),
    grid: Grid,
    merge: Merge,
    mut input: Op<'a>,
) -> Result<Option<Op<'a>>, Error> {
    let ready = |columns| -> Op<'a> { Box::new(Ready(Some(columns))) };
    let sum = |input| {
        let mut grouping = Grouping::of(aggregate);
        if !aggregate.without {
            // The results of count_values have an additional label.
            grouping.labels.extend(aggregate.param.as_deref().and_then(text));
        }
        fold::build(input, AggregateOp::Sum, Groups::new(grouping), grid.count, aggregate.expr.span)
    };
    Ok(match merge {
        Merge::None => Some(input),
        Merge::Sum => Some(sum(input)),
        Merge::Reapply => Some(over(run, expr, aggregate, grid, input)?),
        Merge::Best => {
            let columns = collect(&mut input, run)?.columns;
            is_unambiguous(run, aggregate, grid, &columns)?
                .then(|| over(run, expr, aggregate, grid, ready(columns)))
                .transpose()?
        }
        Merge::Mean => {
            let columns = collect(&mut input, run)?.columns;
            let (counts, sums): (Vec<Column>, Vec<Column>) =
                columns.into_iter().partition(|column| column.labels.get(PART_LABEL).is_some());
            // With `without`, a series may bring the label of the counts itself. Its sum then has no count.
            if sums.iter().any(has_infinite) || sums.len() != counts.len() {
                return Ok(None);
            }
            let sums = collect(&mut sum(ready(sums)), run)?;
            let counts = collect(&mut sum(ready(counts)), run)?;
            means(sums.columns, &counts.columns).map(ready)
        }
    })
}

/// Returns whether the k best series of every group do not depend on the order of equal values.
fn is_unambiguous(run: &Run<'_>, aggregate: &Aggregate, grid: Grid, columns: &[Column]) -> Result<bool, Error> {
    let k = counts(&mut Params::build(run, aggregate.param.as_deref().into_iter(), grid)?, run)?;
    let mut groups = Groups::new(Grouping::of(aggregate));
    let mut members: Vec<Vec<&Column>> = Vec::new();
    for column in columns {
        let (group, _) = groups.of(column);
        members.resize(members.len().max(group + 1), Vec::new());
        members[group].push(column);
    }
    let worst_first = aggregate.op == AggregateOp::BottomK;
    let mut values = Vec::new();
    for group in members {
        for (step, k) in k.iter().copied().enumerate().filter(|(_, k)| *k > 0) {
            values.clear();
            values.extend(group.iter().filter_map(|column| column.float(step)));
            if values.len() <= k {
                continue;
            }
            // NaN is worse than any other value for both topk and bottomk.
            let goodness = |value: f64| match value {
                value if value.is_nan() => f64::NEG_INFINITY,
                value if worst_first => -value,
                value => value,
            };
            values.sort_by(|a, b| goodness(*b).total_cmp(&goodness(*a)));
            if goodness(values[k - 1]) == goodness(values[k]) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Returns whether any sum is infinite. The mean may be finite nevertheless.
fn has_infinite(sums: &Column) -> bool {
    let histograms = sums.histograms.iter().flatten().flatten();
    sums.present.iter().filter_map(|step| sums.float(step)).any(f64::is_infinite)
        || histograms.into_iter().any(|histogram| histogram.count.is_infinite() || histogram.sum.is_infinite())
}

/// Divides sums by counts. Returns `None` if a sum has no count or is infinite.
fn means(mut sums: Vec<Column>, counts: &[Column]) -> Option<Vec<Column>> {
    let counts: HashMap<Labels, &Column> =
        counts.iter().map(|column| (column.labels.without(|name| name == PART_LABEL), column)).collect();
    for sum in &mut sums {
        let count = counts.get(&sum.labels)?;
        if has_infinite(sum) {
            return None;
        }
        for step in sum.present.clone().iter() {
            let count = count.float(step)?;
            match sum.histogram(step) {
                Some(histogram) => {
                    let mut mean = FloatHistogram::clone(histogram);
                    mean.divide_by(count);
                    sum.set_histogram(step, Arc::new(mean));
                }
                None => sum.set(step, sum.values[step] / count),
            }
        }
    }
    Some(sums)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::{Options, parse};

    /// Returns which of the labels `cluster`, `pod` and `le` may distinguish the parts, for complete groups and for
    /// merged results.
    fn dividing(query: &str) -> (String, String) {
        let expr = parse(query, &Options::all()).unwrap();
        let Node::Aggregate(aggregate) = &expr.node else { panic!("{query}") };
        let plans = plans(query, &expr, aggregate);
        let labels = |plan: Option<&Plan>| {
            let apart_in = plan.and_then(|plan| plan.apart_in.as_ref());
            let keep = |label: &&str| apart_in.is_some_and(|all| all.iter().all(|grouping| grouping.keeps(label)));
            ["cluster", "pod", "le"].into_iter().filter(keep).collect::<Vec<_>>().join(" ")
        };
        (labels(plans.first()), labels(plans.get(1)))
    }

    #[test]
    fn parts_may_differ_in_labels_that_all_operations_keep() {
        for (query, whole, merged) in [
            ("sum(a)", "", "cluster pod le"),
            ("sum by (cluster) (rate(a[5m]))", "cluster", "cluster pod le"),
            ("avg without (pod) (2 * (time() - a) > 5)", "cluster le", "cluster pod le"),
            ("quantile by (cluster) (0.5, a)", "cluster", ""),
            ("topk(scalar(b), a)", "", ""),
            ("sum(histogram_quantile(0.9, rate(a[5m])))", "", "cluster pod"),
            ("max(max_over_time(rate(a[5m])[1h:1m]))", "", "cluster pod le"),
            ("sum(a / b)", "", "cluster pod le"),
            ("sum(a * on (cluster, pod) group_left (version) b)", "", "cluster pod"),
            ("sum(a and ignoring (cluster) b)", "", "pod le"),
            ("sum(a * on () b)", "", ""),
            ("max(sum by (cluster) (a))", "", "cluster"),
            ("max(label_replace(a, \"pod\", \"$1\", \"b\", \"(.*)\"))", "", "cluster le"),
            ("sum(a * scalar(b))", "", ""),
            ("sum(absent_over_time(a[5m]))", "", ""),
            ("sum(vector(1))", "", ""),
            ("sum(hour())", "", ""),
            ("sum(clamp_max(a, scalar(b)))", "", ""),
            ("sum(count_values(\"cluster\", a))", "", ""),
            ("count_values without (pod) (\"cluster\", a)", "le", "cluster pod le"),
            ("avg by (__part__, pod) (a)", "pod", ""),
        ] {
            assert_eq!(dividing(query), (whole.to_owned(), merged.to_owned()), "{query}");
        }
    }

    #[test]
    fn positions_in_rewritten_queries_map_to_the_original() {
        let query = "1 +\n  avg({\"é\"})";
        let expr = parse(query, &Options::all()).unwrap();
        let Node::Binary(binary) = &expr.node else { panic!() };
        let Node::Aggregate(aggregate) = &binary.rhs.node else { panic!() };
        let plans = plans(query, &binary.rhs, aggregate);
        let text = &plans[1].text;
        assert_eq!(text.text, r#"sum({"é"}) or label_replace(count({"é"}), "__part__", "count", "", "")"#);
        let at = |start| Some(Span { start, end: start + 1 });
        let places = [(1, at(6)), (5, at(10)), (12, at(6)), (36, at(10)), (43, at(6))];
        places.into_iter().for_each(|(column, origin)| assert_eq!(text.origin(1, column), origin, "{column}"));
        assert_eq!(plans[0].text.origin(1, 5), at(10));
        assert_eq!(plans[0].text.origin(1, 50), None);
    }
}
