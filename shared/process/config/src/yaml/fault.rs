//! Errors in YAML documents: line, key, and an example of a valid value. They never contain values that may be secret.

use serde::de::{Expected, Unexpected};
use std::fmt;

/// The reason why a document cannot be read.
#[derive(Debug)]
pub struct Fault {
    line: Option<usize>,
    /// The path of keys, innermost first.
    path: Vec<String>,
    text: String,
}

impl Fault {
    /// Returns the line, if it is known.
    pub fn line(&self) -> Option<usize> {
        self.line
    }

    /// Returns the message without line and key.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn new(text: impl ToString) -> Self {
        Self { line: None, path: Vec::new(), text: text.to_string() }
    }

    pub(crate) fn at(line: usize, text: impl ToString) -> Self {
        Self::new(text).with_line(line)
    }

    /// Sets the line number unless a more specific one is already set.
    pub(crate) fn with_line(mut self, line: usize) -> Self {
        self.line.get_or_insert(line);
        self
    }

    /// Adds the parent key to the path.
    pub(crate) fn in_key(mut self, key: &str) -> Self {
        self.path.push(redact(key));
        self
    }

    /// Removes a value that may contain a secret from the message of the type that rejected it.
    pub(crate) fn redacting(mut self, value: &str) -> Self {
        let harmless = value.len() <= 40 && !value.contains([':', '=', '\n', '{']) && value.split(' ').count() <= 2;
        if !harmless {
            self.text = self.text.replace(value, "…");
            // Some types quote only the part of the value that they do not understand.
            if let (Some(from), Some(until)) = (self.text.find('"'), self.text.rfind('"')) {
                self.text.replace_range(from..=until, "…");
            }
        }
        self
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}: ")?;
        }
        if !self.path.is_empty() {
            let path: Vec<&str> = self.path.iter().rev().map(String::as_str).collect();
            write!(f, "{}: ", path.join("."))?;
        }
        f.write_str(&self.text)
    }
}

impl std::error::Error for Fault {}

/// Returns the part of a key or name that cannot be secret. For example, `secret_key:x` is a key and its value with a missing space between them.
pub fn redact(key: &str) -> String {
    let is_name = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.' | '/');
    let name: String = key.chars().take_while(|c| is_name(*c)).take(60).collect();
    if name.len() == key.len() { name } else { format!("{name}…") }
}

/// Returns a description of the expected value, with an example.
fn describe_expected(expected: &dyn Expected) -> String {
    let text = expected.to_string();
    match text.as_str() {
        "a boolean" => "expected true or false".to_owned(),
        "i8" | "i16" | "i32" | "i64" | "isize" | "u8" | "u16" | "u32" | "u64" | "usize" => {
            "expected a whole number, for example 10".to_owned()
        }
        "f32" | "f64" => "expected a number, for example 0.5".to_owned(),
        "a sequence" => "expected a list, for example [a, b]".to_owned(),
        _ if text.starts_with("struct ") || text == "a map" => {
            "expected keys and values, for example {name: value}".to_owned()
        }
        _ => format!("expected {text}"),
    }
}

impl serde::de::Error for Fault {
    fn custom<T: fmt::Display>(text: T) -> Self {
        Self::new(text)
    }

    fn invalid_type(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::new(describe_expected(expected))
    }

    fn invalid_value(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::new(describe_expected(expected))
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        let hint = crate::nearest(variant, expected.iter().copied());
        let hint = hint.map(|name| format!(", did you mean {name}?")).unwrap_or_default();
        Self::new(format!("unknown value {}, valid are {}{hint}", redact(variant), expected.join(", ")))
    }

    fn unknown_field(key: &str, expected: &'static [&'static str]) -> Self {
        let name = redact(key);
        let bare = name.trim_end_matches('…');
        let space = key[bare.len()..].starts_with(':') && expected.contains(&bare);
        let hint = match crate::nearest(bare, expected.iter().copied()) {
            _ if space => format!(": a space is missing after the colon, as in {bare}: value"),
            Some(nearest) => format!(", did you mean {nearest}?"),
            None if expected.is_empty() => String::new(),
            None => format!(", valid are {}", expected.join(", ")),
        };
        Self::new(format!("unknown key {name}{hint}"))
    }

    fn missing_field(key: &'static str) -> Self {
        Self::new(format!("key {key} is missing, for example {key}: value"))
    }

    fn duplicate_field(key: &'static str) -> Self {
        Self::new(format!("key {key} is given twice"))
    }
}
