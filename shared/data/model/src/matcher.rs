//! Label matchers, as in `{job="api",code=~"5.."}`.

use crate::METRIC_NAME;
use crate::labels::is_legacy_name;
use crate::pattern::{Pattern, PatternError};
use crate::quote::quote;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::str::FromStr;

/// Operator of a matcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum MatchOp {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `=~`
    Regex,
    /// `!~`
    NotRegex,
}

impl MatchOp {
    /// Returns the operator in PromQL syntax.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Equal => "=",
            Self::NotEqual => "!=",
            Self::Regex => "=~",
            Self::NotRegex => "!~",
        }
    }
}

/// An error while creating a matcher.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MatcherError {
    /// The regular expression is not valid or exceeds a limit.
    #[error("invalid regular expression {pattern:?} in the matcher for label {name:?}: {reason}")]
    Regex {
        /// Label of the matcher.
        name: String,
        /// The expression, truncated if it is long.
        pattern: String,
        /// The reason.
        reason: PatternError,
    },
}

impl MatcherError {
    /// Returns the kind of the error.
    pub fn kind(&self) -> crate::ErrorKind {
        let Self::Regex { reason, .. } = self;
        reason.kind()
    }
}

/// Parses a matcher such as `env=~"dev|test"`, for flags and configuration files. The quotes are optional.
impl FromStr for Matcher {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = || {
            let at = text.find(['=', '!'])?;
            let name = text[..at].trim();
            let rest = &text[at..];
            // `=` is the last one, because others begin with it.
            let operators = [MatchOp::Regex, MatchOp::NotRegex, MatchOp::NotEqual, MatchOp::Equal];
            let (op, value) =
                operators.into_iter().find_map(|op| Some((op, rest.strip_prefix(op.as_str())?.trim())))?;
            let value = value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value);
            (!name.is_empty() && !value.contains('"')).then_some((op, name, value))
        };
        let (op, name, value) =
            parsed().ok_or_else(|| format!("{text:?} is not a matcher such as team=\"payments\""))?;
        Self::new(op, name, value).map_err(|error| error.to_string())
    }
}

/// A test of the value of one label. For a series without the label, the value is empty.
///
/// Regular expressions have the RE2 syntax of Prometheus 3: they are anchored at both ends, and `.` matches newlines.
#[derive(Clone)]
pub struct Matcher {
    op: MatchOp,
    name: String,
    value: String,
    pattern: Option<Pattern>,
}

/// Returns the name of the only metric that a selector matches.
pub fn metric_of(matchers: &[Matcher]) -> Option<&str> {
    matchers.iter().find(|matcher| matcher.name() == METRIC_NAME && matcher.op() == MatchOp::Equal).map(Matcher::value)
}

impl Matcher {
    /// Creates a matcher. Compiles `value` if `op` is a regular-expression operator.
    ///
    /// # Errors
    /// [`MatcherError::Regex`] if the expression is not valid or exceeds a limit.
    pub fn new(op: MatchOp, name: impl Into<String>, value: impl Into<String>) -> Result<Self, MatcherError> {
        let name = name.into();
        let value = value.into();
        let pattern = match op {
            MatchOp::Equal | MatchOp::NotEqual => None,
            MatchOp::Regex | MatchOp::NotRegex => match Pattern::new(&value) {
                Ok(pattern) => Some(pattern),
                Err(reason) => {
                    let pattern = value.chars().take(1_000).collect();
                    return Err(MatcherError::Regex { name, pattern, reason });
                }
            },
        };
        Ok(Self { op, name, value, pattern })
    }

    /// Creates the matcher `name="value"`.
    pub fn equal(name: impl Into<String>, value: impl Into<String>) -> Self {
        Self { op: MatchOp::Equal, name: name.into(), value: value.into(), pattern: None }
    }

    /// Returns the matcher for all other values.
    #[must_use]
    pub fn negated(&self) -> Self {
        let op = match self.op {
            MatchOp::Equal => MatchOp::NotEqual,
            MatchOp::NotEqual => MatchOp::Equal,
            MatchOp::Regex => MatchOp::NotRegex,
            MatchOp::NotRegex => MatchOp::Regex,
        };
        Self { op, ..self.clone() }
    }

    /// Returns the operator.
    pub fn op(&self) -> MatchOp {
        self.op
    }

    /// Returns the label name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the value or pattern.
    pub fn value(&self) -> &str {
        &self.value
    }

    /// Returns whether a label with this value matches.
    #[inline]
    pub fn matches(&self, value: &str) -> bool {
        match &self.pattern {
            None => (self.value == value) == (self.op == MatchOp::Equal),
            Some(pattern) => pattern.is_match(value) == (self.op == MatchOp::Regex),
        }
    }

    /// Returns whether a series without the label matches.
    pub fn matches_empty(&self) -> bool {
        self.matches("")
    }

    /// Returns the values that are equal to the value or match the pattern, sorted, if there are only a few: for `a|b[12]`, these are
    /// `a`, `b1` and `b2`. The operators `=` and `=~` match these values, and `!=` and `!~` match all others.
    pub fn set_matches(&self) -> Option<&[String]> {
        match &self.pattern {
            None => Some(std::slice::from_ref(&self.value)),
            Some(pattern) => pattern.shape().set(),
        }
    }

    /// Returns the common prefix of all values that are equal to the value or match the pattern. It may be empty.
    pub fn prefix(&self) -> &str {
        match &self.pattern {
            None => &self.value,
            Some(pattern) => pattern.shape().prefix(),
        }
    }
}

impl PartialEq for Matcher {
    fn eq(&self, other: &Self) -> bool {
        self.op == other.op && self.name == other.name && self.value == other.value
    }
}

impl Eq for Matcher {}

impl Hash for Matcher {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.op, &self.name, &self.value).hash(state);
    }
}

impl fmt::Debug for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Matcher {
    /// Writes the matcher in PromQL syntax: `name=~"value"`. Names that need UTF-8 support are quoted.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if is_legacy_name(&self.name) {
            f.write_str(&self.name)?;
        } else {
            f.write_str(&quote(&self.name))?;
        }
        write!(f, "{}{}", self.op.as_str(), quote(&self.value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operator_compares_as_documented() {
        for (op, value, passes, fails) in [
            (MatchOp::Equal, "a", "a", "b"),
            (MatchOp::NotEqual, "a", "b", "a"),
            (MatchOp::Regex, "a.c", "abc", "abcd"),
            (MatchOp::NotRegex, "a.c", "abcd", "abc"),
            (MatchOp::Regex, "a|b", "b", ""),
            (MatchOp::NotRegex, ".*", "", ""),
        ] {
            let matcher = Matcher::new(op, "l", value).unwrap();
            assert_eq!(matcher.matches(passes), value != ".*", "{matcher}");
            assert!(!matcher.matches(fails), "{matcher}");
        }
    }

    #[test]
    fn matchers_in_flags_are_parsed() {
        let parse = |text: &str| text.parse::<Matcher>().map(|matcher| matcher.to_string());
        for (text, matcher) in [
            ("a=b", "a=\"b\""),
            ("a=\"b=c\"", "a=\"b=c\""),
            ("a != b", "a!=\"b\""),
            ("a=~\"b|c\"", "a=~\"b|c\""),
            ("a!~b", "a!~\"b\""),
        ] {
            assert_eq!(parse(text).unwrap(), matcher);
        }
        for (text, reason) in
            [("a", "not a matcher"), ("=b", "not a matcher"), ("a=\"b\"c\"", "not a matcher"), ("a=~(", "missing")]
        {
            assert!(parse(text).unwrap_err().contains(reason), "{text}");
        }
    }

    #[test]
    fn matchers_are_written_as_promql() {
        let text = |name: &str, value: &str| Matcher::new(MatchOp::NotEqual, name, value).unwrap().to_string();
        assert_eq!(text("job", "a\"\n\\"), r#"job!="a\"\n\\""#);
        assert_eq!(text("my.label", "ü"), r#""my.label"!="ü""#);
    }

    #[test]
    fn value_sets_and_prefixes_are_found() {
        let matcher = |op, value: &str| Matcher::new(op, "l", value).unwrap();
        assert_eq!(matcher(MatchOp::Regex, "b[12]|a").set_matches().unwrap(), ["a", "b1", "b2"]);
        assert_eq!(matcher(MatchOp::NotEqual, "x").set_matches().unwrap(), ["x"]);
        assert_eq!(matcher(MatchOp::Regex, "a.+").set_matches(), None);
        assert_eq!(matcher(MatchOp::Regex, "api-(a|b).*").prefix(), "api-");
        assert_eq!(matcher(MatchOp::Regex, "api-a.*|api-b.*").prefix(), "api-");
        assert_eq!(matcher(MatchOp::Regex, ".*x").prefix(), "");
    }

    #[test]
    fn errors_name_the_label_and_the_limit() {
        let error = |value: &str| Matcher::new(MatchOp::Regex, "job", value).unwrap_err();
        let text = error("a(").to_string();
        assert!(text.contains("\"job\"") && text.contains("missing closing )"), "{text}");
        let long = error(&".a".repeat(140_000));
        assert!(long.to_string().contains("max pattern size"));
        assert_eq!(long.kind(), crate::ErrorKind::LimitExceeded);
    }

    #[test]
    fn matchers_are_equal_if_their_text_is() {
        let matcher = |op| Matcher::new(op, "l", "a").unwrap();
        let set: std::collections::HashSet<_> =
            [matcher(MatchOp::Regex), matcher(MatchOp::Regex), matcher(MatchOp::Equal)].into();
        assert_eq!(set.len(), 2);
    }
}
