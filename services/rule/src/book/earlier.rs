//! Rewrites an expression so that it does not read the results that later rules of its group have for the same time.
//!
//! In Prometheus, these results do not exist yet when the rule is evaluated. Here they may, because a rule that waits does not hold up the others.

use farview_promql::ast::{Duration, Expr, Node, VectorSelector};

/// Returns `text`, whose syntax tree is `expr`, with the selectors that `is_later` accepts ending 1 ms earlier. Returns `None` if none is changed.
pub(crate) fn without_same_time(text: &str, expr: &Expr, is_later: impl Fn(&VectorSelector) -> bool) -> Option<String> {
    let is_moved = |selector: &VectorSelector| selector.offset.is_none() && selector.at.is_none() && is_later(selector);
    let mut edits = Vec::new();
    let mut left = vec![expr];
    while let Some(expr) = left.pop() {
        let end = expr.span.end as usize;
        match &expr.node {
            Node::Vector(selector) if is_moved(selector) => edits.push((end..end, String::new())),
            Node::Matrix(matrix) if is_moved(&matrix.selector) && text[..end].ends_with(']') => {
                if let Duration::Millis(range @ 2..) = matrix.range {
                    edits.push((matrix.selector_span.end as usize..end, format!("[{}ms]", range - 1)));
                }
            }
            // An offset would change all of its steps.
            Node::Subquery(_) => {}
            _ => left.extend(expr.operands()),
        }
    }
    edits.sort_by_key(|(place, _)| place.start);
    let mut changed = (!edits.is_empty()).then(|| text.to_owned())?;
    for (place, range) in edits.into_iter().rev() {
        changed.replace_range(place, &format!("{range} offset 1ms"));
    }
    Some(changed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_promql::parse::{Options, parse};

    #[test]
    fn only_selectors_that_reach_the_evaluation_time_are_moved() {
        let moved = |text| {
            without_same_time(text, &parse(text, &Options::default()).unwrap(), |one| one.name.as_deref() == Some("r"))
        };
        let expected = "sum(r{a='ä'} offset 1ms) / x + count_over_time(r[59999ms] offset 1ms)";
        assert_eq!(moved("sum(r{a='ä'}) / x + count_over_time(r[1m])").unwrap(), expected);
        assert_eq!(moved("x + r offset 1m + r @ 5 + max_over_time(r[5m:])"), None);
    }
}
