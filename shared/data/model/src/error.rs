//! Kinds of errors, by what a caller can do about them, and the text of errors with causes.

use std::error::Error;

/// Formats an error and its causes, outermost first. Causes that the text already contains are omitted, because many errors include their
/// cause in their own message.
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    append_causes(&mut text, error);
    text
}

/// Appends the causes of an error to a text that describes the error itself, as in [`with_causes`].
pub fn append_causes(text: &mut String, error: &(dyn Error + 'static)) {
    let mut cause = error.source();
    while let Some(inner) = cause {
        let more = inner.to_string();
        if !text.contains(&more) {
            if !text.is_empty() {
                text.push_str(": ");
            }
            text.push_str(&more);
        }
        cause = inner.source();
    }
}

/// Tells callers how to react to an error, whatever its cause is. Every error type of the workspace has a method `kind()`.
///
/// There are two mappings, each in one file: to gRPC status codes in `storeapi::status`, and to Prometheus' `errorType` and HTTP status
/// codes in `query::api::error`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The request is not valid and must be changed.
    Invalid,
    /// The requested object does not exist.
    NotFound,
    /// A named limit is reached: request less.
    LimitExceeded,
    /// Try again later, or accept a partial response.
    Unavailable,
    /// The operation did not finish in time.
    Timeout,
    /// The caller has cancelled the request.
    Cancelled,
    /// Stored or received data is corrupt: an operator should act.
    Corrupt,
    /// The evaluation of a valid request failed because of the data, for example with many-to-many matching.
    Execution,
    /// A bug in Farview.
    Internal,
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt;

    #[derive(Debug)]
    struct Link(&'static str, Option<Box<Link>>);

    impl fmt::Display for Link {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.0)
        }
    }

    impl Error for Link {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            self.1.as_deref().map(|cause| cause as &(dyn Error + 'static))
        }
    }

    #[test]
    fn each_cause_is_named_once() {
        let refused = Link("refused", None);
        let connect = Link("connect to a:1: refused", Some(Box::new(refused)));
        let error = Link("cannot read", Some(Box::new(connect)));
        assert_eq!(with_causes(&error), "cannot read: connect to a:1: refused");
        let mut text = String::new();
        append_causes(&mut text, &error);
        assert_eq!(text, "connect to a:1: refused");
    }
}
