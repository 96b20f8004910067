//! Regular expressions with the semantics of Prometheus: RE2 syntax as in Go, implemented with the `regex` crate.
//!
//! Both engines run in linear time and are closely related, but their languages differ. In Go, `\d`, `\w`, `\s` and `\b` are ASCII only,
//! `\Q…\E` and octal escapes exist, classes have no operators, and nested repetition operators and counts above 1000 are not valid.
//! [`translate`] rewrites the differences, and rejects what Go rejects with the same messages.

mod shape;
mod template;
mod translate;

use parking_lot::Mutex;
use regex_syntax::hir::Hir;
pub(crate) use shape::Shape;
use std::collections::BTreeMap;
use std::sync::Arc;
pub use template::Template;

/// Maximum length of a pattern, in bytes. A pattern that only lists names may have any length, because it needs no engine.
pub const MAX_PATTERN_BYTES: usize = 256 << 10;
/// Maximum size of the compiled program, in bytes.
pub const MAX_PROGRAM_BYTES: usize = 10 << 20;
/// Maximum nesting depth, as in Go.
const MAX_DEPTH: u32 = 1_000;
/// Maximum length of an error message, in bytes.
const MAX_ERROR_LEN: usize = 1_000;
/// Maximum count of a repetition, as in Go. It also applies to the product of the counts of nested repetitions.
const MAX_REPEAT: u32 = 1_000;
/// Maximum number of compiled patterns that are kept, and the maximum length of each one in bytes.
const KEPT: (usize, usize) = (256, 256);

/// Recently compiled patterns. Rules and dashboards repeat theirs, and compiling one costs as much as a small query.
static COMPILED: Mutex<BTreeMap<Box<str>, Pattern>> = Mutex::new(BTreeMap::new());

/// An error in a pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// The pattern is not a valid regular expression in Go.
    #[error("error parsing regexp: {0}")]
    Syntax(String),
    /// The pattern is too long.
    #[error("the pattern has {0} bytes, more than the limit max pattern size of {MAX_PATTERN_BYTES} bytes")]
    TooLong(usize),
    /// The compiled program is too large.
    #[error("the compiled pattern is larger than the limit max program size of {MAX_PROGRAM_BYTES} bytes")]
    ProgramTooLarge,
}

impl PatternError {
    /// Returns the kind of the error.
    pub fn kind(&self) -> crate::ErrorKind {
        match self {
            Self::Syntax(_) => crate::ErrorKind::Invalid,
            Self::TooLong(_) | Self::ProgramTooLarge => crate::ErrorKind::LimitExceeded,
        }
    }
}

/// Compiles a pattern for matchers, `label_replace` and relabelling: anchored at both ends, with `.` matching newlines.
///
/// # Errors
/// [`PatternError`] if the pattern is not valid in Go or exceeds a limit.
pub fn compile(pattern: &str) -> Result<regex::Regex, PatternError> {
    let translated = translate_and_parse(pattern)?.0;
    build(&translated)
}

/// Translates a pattern for the `regex` crate and parses it.
fn translate_and_parse(pattern: &str) -> Result<(String, Hir), PatternError> {
    if pattern.len() > MAX_PATTERN_BYTES {
        return Err(PatternError::TooLong(pattern.len()));
    }
    let syntax = |error: &dyn std::fmt::Display| PatternError::Syntax(truncate_error(error.to_string()));
    let translated = translate::translate(pattern).map_err(|error| syntax(&error))?;
    let ast = regex_syntax::ast::parse::ParserBuilder::new()
        .nest_limit(MAX_DEPTH)
        .build()
        .parse(&translated)
        .map_err(|error| syntax(error.kind()))?;
    translate::check_repeats(&ast, MAX_REPEAT).map_err(|error| syntax(&error))?;
    let hir = regex_syntax::hir::translate::TranslatorBuilder::new()
        .dot_matches_new_line(true)
        .build()
        .translate(&translated, &ast)
        .map_err(|error| syntax(error.kind()))?;
    Ok((translated, hir))
}

/// Truncates an error message, because it quotes the pattern, which may be long.
fn truncate_error(mut text: String) -> String {
    if text.len() > MAX_ERROR_LEN {
        text.truncate(text.floor_char_boundary(MAX_ERROR_LEN));
        text.push('…');
    }
    text
}

fn build(translated: &str) -> Result<regex::Regex, PatternError> {
    regex::RegexBuilder::new(&format!("^(?s:{translated})$"))
        .size_limit(MAX_PROGRAM_BYTES)
        .nest_limit(MAX_DEPTH + 2)
        .build()
        .map_err(|error| match error {
            regex::Error::CompiledTooBig(_) => PatternError::ProgramTooLarge,
            other => PatternError::Syntax(other.to_string()),
        })
}

/// An anchored pattern that tests strings in the cheapest possible way.
#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    /// Shared by all clones, because it can contain thousands of names.
    shape: Arc<Shape>,
    /// Only set if the shape alone cannot decide.
    regex: Option<regex::Regex>,
}

impl Pattern {
    pub(crate) fn new(pattern: &str) -> Result<Self, PatternError> {
        if let Some(shape) = Shape::of_names(pattern) {
            return Ok(Self { shape: Arc::new(shape), regex: None });
        }
        if let Some(known) = COMPILED.lock().get(pattern) {
            return Ok(known.clone());
        }
        let (translated, hir) = translate_and_parse(pattern)?;
        let shape = Shape::of(&hir, pattern);
        let regex = if shape.decides() { None } else { Some(build(&translated)?) };
        let this = Self { shape: Arc::new(shape), regex };
        // Counted repetitions and Unicode classes can make a large program of a short pattern.
        if pattern.len() <= KEPT.1 && !["{", r"\p", r"\P"].iter().any(|large| pattern.contains(large)) {
            let mut compiled = COMPILED.lock();
            if compiled.len() >= KEPT.0 {
                compiled.clear();
            }
            compiled.insert(pattern.into(), this.clone());
        }
        Ok(this)
    }

    #[inline]
    pub(crate) fn is_match(&self, text: &str) -> bool {
        self.shape.may_match(text) && self.regex.as_ref().is_none_or(|regex| regex.is_match(text))
    }

    pub(crate) fn shape(&self) -> &Shape {
        &self.shape
    }
}

#[cfg(test)]
mod tests;
