//! Formats queries for readability, like `format_query` in Prometheus. An expression of up to 100 bytes stays on one
//! line. Longer ones are split at operators, parentheses and arguments, and each level is indented by two spaces.

use crate::ast::*;
use crate::print::{AggregateHead, BinaryHead, SubqueryTime};
use std::fmt::{self, Display, Write};

/// Maximum length of an expression that is not split, in bytes.
const LINE: usize = 100;

/// Formats an expression.
pub fn pretty(expr: &Expr) -> String {
    let mut out = String::new();
    layout(expr, 0, &mut out);
    out
}

fn layout(expr: &Expr, level: usize, out: &mut String) {
    let split = is_long(expr);
    // Prometheus does not indent a subquery that fits on the line, and never splits a leaf.
    match &expr.node {
        Node::Aggregate(aggregate) if split => {
            indent(level, out);
            push(out, format_args!("{}(\n", AggregateHead(aggregate)));
            if let Some(param) = &aggregate.param {
                layout(param, level + 1, out);
                out.push_str(",\n");
            }
            layout(&aggregate.expr, level + 1, out);
            close(level, out);
        }
        Node::Binary(binary) if split => {
            layout(&binary.lhs, level + 1, out);
            out.push('\n');
            indent(level, out);
            push(out, format_args!("{}\n", BinaryHead(binary)));
            layout(&binary.rhs, level + 1, out);
        }
        Node::Call(call) if split && !call.args.is_empty() => {
            indent(level, out);
            push(out, format_args!("{}(\n", call.func.name));
            for (i, arg) in call.args.iter().enumerate() {
                if i > 0 {
                    out.push_str(",\n");
                }
                layout(arg, level + 1, out);
            }
            close(level, out);
        }
        Node::Paren(inner) if split => {
            indent(level, out);
            out.push_str("(\n");
            layout(inner, level + 1, out);
            close(level, out);
        }
        Node::Subquery(subquery) if split => {
            layout(&subquery.expr, level, out);
            push(out, SubqueryTime(subquery));
        }
        Node::Unary(unary) => {
            indent(level, out);
            out.push_str(unary.op.text());
            let start = out.len();
            layout(&unary.expr, level, out);
            let spaces = out[start..].len() - out[start..].trim_start().len();
            out.replace_range(start..start + spaces, "");
        }
        _ => {
            if !matches!(expr.node, Node::Subquery(_)) {
                indent(level, out);
            }
            push(out, expr);
        }
    }
}

fn close(level: usize, out: &mut String) {
    out.push('\n');
    indent(level, out);
    out.push(')');
}

fn indent(level: usize, out: &mut String) {
    for _ in 0..level {
        out.push_str("  ");
    }
}

fn push(out: &mut String, text: impl Display) {
    write!(out, "{text}").expect("writing to a string cannot fail");
}

/// A writer that counts bytes and fails beyond [`LINE`], which keeps the length check at every level cheap.
struct Ruler(usize);

impl Write for Ruler {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0 += text.len();
        if self.0 > LINE { Err(fmt::Error) } else { Ok(()) }
    }
}

fn is_long(expr: &Expr) -> bool {
    write!(Ruler(0), "{expr}").is_err()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::{Options, parse};

    #[test]
    fn only_long_expressions_are_split() {
        let text = "sum by (job)(rate(http_requests_total{code=~\"5..\"}[5m]))/sum by (job)(rate(http_requests_total[5m])) > 0.1";
        let expr = parse(text, &Options::all()).unwrap();
        let expected = "    sum by (job) (rate(http_requests_total{code=~\"5..\"}[5m]))\n  /\n    sum by (job) (rate(http_requests_total[5m]))\n>\n  0.1";
        assert_eq!(pretty(&expr), expected);
        assert_eq!(pretty(&parse("-  (a+b)", &Options::all()).unwrap()), "-(a + b)");
    }

    #[test]
    fn calls_aggregations_and_parentheses_are_indented() {
        let name = "metric_".to_owned() + &"x".repeat(80);
        let text = format!("topk(3, -(label_replace({name} offset 5m, 'a', 'b', 'c', 'd')))");
        let expected =
            format!("topk(\n  3,\n  -(\n    label_replace({name} offset 5m, \"a\", \"b\", \"c\", \"d\")\n  )\n)");
        let expected = expected.replace(
            &format!("label_replace({name} offset 5m, \"a\", \"b\", \"c\", \"d\")"),
            &format!(
                "label_replace(\n      {name} offset 5m,\n      \"a\",\n      \"b\",\n      \"c\",\n      \"d\"\n    )"
            ),
        );
        assert_eq!(pretty(&parse(&text, &Options::all()).unwrap()), expected);
    }
}
