//! Evaluates the series that no leaf has taken, as one more part of an aggregation.

use crate::annotations::Severity;
use crate::answer::Value;
use crate::distribute::PartAnswer;
use crate::divide::Fragment;
use crate::error::SourceError;
use crate::resolution::Policy;
use crate::run::Run;
use crate::source::{Queryable, Select, SeriesStream};
use farview_model::Matcher;
use farview_model::downsampled::Resolutions;

/// The series of a source that have some further matchers.
struct Restricted<'a> {
    source: &'a dyn Queryable,
    matchers: &'a [Matcher],
    resolutions: Resolutions,
}

impl Queryable for Restricted<'_> {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        self.source.select(&Select { matchers: [&select.matchers, self.matchers].concat(), ..select.clone() })
    }

    fn resolutions(&self) -> Policy {
        Policy { fallback: self.resolutions.max, ..Policy::fixed(self.resolutions.preferred) }
    }
}

/// Returns `None` after an error. The evaluation over all series then reports it with the right position.
pub(super) fn evaluate(
    run: &Run<'_>,
    fragment: &Fragment,
    resolutions: Resolutions,
    matchers: &[Matcher],
) -> Option<PartAnswer> {
    let source = Restricted { source: run.source, matchers, resolutions };
    let answer = run.engine.evaluate_fragment(run.query, &source, fragment).ok()?;
    let notes = [Severity::Warning, Severity::Info].map(|severity| answer.annotations.texts(severity, &fragment.query));
    let Value::Matrix(series) = answer.value else { return None };
    Some(PartAnswer { series, notes: notes.concat(), stats: answer.stats })
}
