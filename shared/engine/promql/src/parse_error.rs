//! Errors in the text of a query.

use crate::ast::Span;

/// The reason why a query is invalid. It is formatted as in Prometheus: `1:5: parse error: …`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: parse error: {message}", self.position())]
pub struct ParseError {
    /// The position in the text.
    pub span: Span,
    /// Description of the error.
    pub message: String,
    /// Line of the start, beginning at 1; 0 if the text is empty.
    pub line: usize,
    /// Byte offset of the start in its line, beginning at 1.
    pub column: usize,
    /// The limit that the query exceeds, if that is the reason.
    pub limit: Option<Limit>,
}

/// The limits on the size of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// [`Limits::bytes`]
    Bytes,
    /// [`Limits::depth`]
    Depth,
    /// [`Limits::height`]
    Height,
}

impl ParseError {
    pub(crate) fn new(span: Span, message: impl Into<String>) -> Self {
        Self { span, message: message.into(), line: 1, column: 1, limit: None }
    }

    pub(crate) fn of_limit(self, limit: Limit) -> Self {
        Self { limit: Some(limit), ..self }
    }

    pub(crate) fn with_position(mut self, text: &str) -> Self {
        (self.line, self.column) = if text.is_empty() { (0, 0) } else { line_and_column(text, self.span.start) };
        self
    }

    fn position(&self) -> String {
        match self.line {
            0 => "unknown position".to_owned(),
            line => format!("{line}:{}", self.column),
        }
    }
}

/// Returns the line and column of a byte, both beginning at 1. Columns count bytes.
pub fn line_and_column(text: &str, at: u32) -> (usize, usize) {
    let before = &text.as_bytes()[..(at as usize).min(text.len())];
    let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
    let column = before.iter().rev().take_while(|byte| **byte != b'\n').count() + 1;
    (line, column)
}
