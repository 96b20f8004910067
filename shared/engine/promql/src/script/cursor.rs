//! A position in a line, with the elements that all notations share.

use crate::duration;
use farview_model::number;

/// A position in a line.
pub(super) struct Cursor<'a> {
    pub(super) text: &'a str,
    pub(super) at: usize,
}

impl<'a> Cursor<'a> {
    pub(super) fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    pub(super) fn byte(&self) -> u8 {
        self.text.as_bytes().get(self.at).copied().unwrap_or(0)
    }

    pub(super) fn error<T>(&self, message: &str) -> Result<T, String> {
        Err(format!("{message} at byte {} of {:?}", self.at + 1, self.text))
    }

    pub(super) fn take(&mut self, text: &str) -> bool {
        let found = self.rest().starts_with(text);
        if found {
            self.at += text.len();
        }
        found
    }

    pub(super) fn spaces(&mut self) -> bool {
        let start = self.at;
        while matches!(self.byte(), b' ' | b'\t') {
            self.at += 1;
        }
        self.at > start
    }

    pub(super) fn take_while(&mut self, keep: impl Fn(u8) -> bool) -> &'a str {
        let len = self.rest().bytes().take_while(|byte| keep(*byte)).count();
        let taken = &self.rest()[..len];
        self.at += len;
        taken
    }

    pub(super) fn word(&mut self) -> &'a str {
        self.take_while(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    }

    /// Parses the sign of a number or between two values.
    pub(super) fn sign(&mut self) -> Option<f64> {
        match self.byte() {
            b'+' => Some(1.0),
            b'-' => Some(-1.0),
            _ => None,
        }
        .inspect(|_| self.at += 1)
    }

    /// Parses a number or a duration with an optional sign. Durations are converted to seconds.
    pub(super) fn number(&mut self) -> Result<f64, String> {
        let sign = self.sign().unwrap_or(1.0);
        for (word, value) in [("nan", f64::NAN), ("inf", f64::INFINITY)] {
            if self.rest().get(..3).is_some_and(|start| start.eq_ignore_ascii_case(word)) {
                self.at += 3;
                return Ok(sign * value);
            }
        }
        let start = self.at;
        self.take_while(|byte| byte.is_ascii_digit() || byte == b'.' || byte == b'_');
        if matches!(self.byte(), b'e' | b'E') {
            self.at += 1;
            self.sign();
            self.take_while(|byte| byte.is_ascii_digit());
        } else {
            self.take_while(|byte| byte.is_ascii_digit() || b"ywdhms".contains(&byte));
        }
        let text = &self.text[start..self.at];
        match number::parse_go(text).or_else(|| duration::parse(text).ok().map(|millis| millis as f64 / 1_000.0)) {
            Some(value) => Ok(sign * value),
            None => self.error("expected a number"),
        }
    }
}
