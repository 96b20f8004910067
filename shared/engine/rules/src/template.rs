//! Go's `text/template` with the functions of Prometheus.
//!
//! Results and the messages of failed expansions are those of Go, because both end up in labels and annotations. Complex numbers are not
//! supported. Unlike in Go, nesting, steps and the size of results are limited.

mod builtins;
mod exec;
mod function;
mod functions;
mod humanize;
mod lex;
mod parse;
mod printf;
mod time;
mod tree;
mod value;

pub(crate) use function::Environment;
pub use functions::query_escape;
pub(crate) use value::Value;

use std::collections::BTreeMap;
use tree::Node;

/// Maximum nesting depth of blocks, parentheses and calls of templates.
const MAX_DEPTH: usize = 100;
/// Maximum size of a result, and of each string on the way to it.
const MAX_BYTES: usize = 1 << 20;
/// Maximum number of actions, function calls and iterations in an expansion.
const MAX_STEPS: usize = 1_000_000;

/// Returns an error if a string is too long.
fn check_size(bytes: usize) -> Result<(), String> {
    if bytes > MAX_BYTES { Err(format!("exceeded the maximum size of {MAX_BYTES} bytes")) } else { Ok(()) }
}

/// The variables of alerts, and the fields that they refer to.
const ALERT_VARIABLES: [(&str, &str); 4] = [
    ("$labels", "Labels"),
    ("$externalLabels", "ExternalLabels"),
    ("$externalURL", "ExternalURL"),
    ("$value", "Value"),
];

/// The reason why a template cannot be parsed or expanded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("template: {0}")]
pub struct TemplateError(String);

/// A parsed template.
#[derive(Debug, Clone, PartialEq)]
pub struct Template {
    name: String,
    text: String,
    variables: &'static [(&'static str, &'static str)],
    root: Vec<Node>,
    /// The templates of `define` and `block`.
    defined: BTreeMap<String, Vec<Node>>,
    has_queries: bool,
}

impl Template {
    /// Parses a template. `name` is used in errors.
    ///
    /// # Errors
    /// [`TemplateError`] with the line of a syntax error.
    pub fn parse(name: &str, text: &str) -> Result<Self, TemplateError> {
        parse::parse(name, text, &[])
    }

    pub(crate) fn parse_for_alert(alert: &str, text: &str) -> Result<Self, TemplateError> {
        parse::parse(&format!("__alert_{alert}"), text, &ALERT_VARIABLES)
    }

    /// Expands the template for a struct with these fields.
    ///
    /// # Errors
    /// [`TemplateError`] if the template uses another field, or a function fails.
    pub fn expand_fields(&self, fields: &[(&str, &str)]) -> Result<String, TemplateError> {
        let fields = fields.iter().map(|(name, text)| ((*name).to_owned().into(), Value::from(*text)));
        let mut no_query = |_: &str| Err("queries are not available here".to_owned());
        self.expand(&Value::Struct(fields.collect()), &mut Environment::new(0, "", &mut no_query))
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn has_queries(&self) -> bool {
        self.has_queries
    }

    /// Returns the line and column of a byte. Prometheus defines the variables in the first line, which shifts its columns.
    fn position(&self, at: usize) -> (usize, usize) {
        let before = &self.text.as_bytes()[..at.min(self.text.len())];
        let definitions = self.variables.iter().map(|(name, field)| "{{ := .}}".len() + name.len() + field.len());
        let column =
            before.iter().rposition(|byte| *byte == b'\n').map_or(at + definitions.sum::<usize>(), |end| at - end - 1);
        (1 + before.iter().filter(|byte| **byte == b'\n').count(), column)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn expand(text: &str) -> Result<String, String> {
        let template = Template::parse("t", text).map_err(|error| error.to_string())?;
        template.expand_fields(&[("Expr", "é b")]).map_err(|error| error.to_string())
    }

    #[test]
    fn fields_are_expanded() {
        assert_eq!(expand("/graph?g0.expr={{.Expr | urlquery}}").unwrap(), "/graph?g0.expr=%C3%A9+b");
        assert!(expand("{{.Other}}").unwrap_err().contains("can't evaluate field Other"));
    }

    #[test]
    fn functions_of_prometheus_after_3_5_are_available() {
        assert_eq!(
            expand(r#"{{ toDuration 5400.5 }} {{ now }} {{ urlQueryEscape "a b" }}"#).unwrap(),
            "1h30m0.5s 0 a+b"
        );
        assert_eq!(expand(r#"{{ (toTime 60).Add (toDuration -30) }}"#).unwrap(), "1970-01-01 00:00:30 +0000 UTC");
    }

    #[test]
    fn limits_end_an_expansion() {
        for (text, limit) in [
            (r#"{{define "a"}}{{template "a"}}{{end}}{{template "a"}}"#.to_owned(), "depth of 100"),
            (format!("{{{{{}1}}}}", "(".repeat(100_000)), "depth of 100"),
            ("{{if 1}}".repeat(100_000), "depth of 100"),
            ("{{range 9000000000000}}{{end}}".to_owned(), "1000000 steps"),
            ("{{range 90000}}0123456789abcdef{{end}}".to_owned(), "1048576 bytes"),
            (r#"{{$a := "a"}}{{range 99}}{{$a = print $a $a}}{{end}}"#.to_owned(), "1048576 bytes"),
            (r#"{{$a := printf "%99999d" 1}}{{reReplaceAll " " $a $a}}"#.to_owned(), "1048576 bytes"),
            (r#"{{$a := 1}}{{range 9999}}{{$a = args $a $a}}{{end}}{{$a}}"#.to_owned(), "10000 values"),
        ] {
            let error = expand(&text).unwrap_err();
            assert!(error.contains(limit), "{error}");
        }
    }

    #[rustfmt::skip]
    const WORDS: &[&str] = &[
        "{{", "}}", "{{- ", " -}}", "/*", "*/", "(", ")", "|", ".", ".Expr", "$", "$a", ":=", "=", ",", "if", "else", "end", "range", "with",
        "break", "define", "template", "block", "nil", "1", "-1", "1e300", "0x", "'é'", "\"é\"", "\"", "`", "\\", "\"%[2]*.3q%\"", "printf",
        "slice", "index", "len", "and", "eq", "toTime", "humanizeDuration", "title", ".Format", ".AddDate", "stripDomain", "é",
    ];

    proptest! {
        #[test]
        fn no_text_causes_a_panic(words in prop::collection::vec(prop::sample::select(WORDS), 0..8), joint in " ?") {
            let text = words.join(&joint);
            for text in [format!("{{{{{text}}}}}"), text] {
                if let Err(error) = expand(&text) {
                    prop_assert!(error.starts_with("template: t:1"), "{error}");
                }
            }
        }
    }
}
