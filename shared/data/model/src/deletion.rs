//! Requests to delete series.

use crate::{Labels, MatchOp, Matcher, TimeRange, rollup};

/// Returns whether a selector matches a series. It does not match a roll-up that has been added up over one of its labels.
pub fn selects(matchers: &[Matcher], labels: &Labels) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default()))
        && !rollup::details_of(labels).any(|name| matchers.iter().any(|matcher| matcher.name() == name))
}

/// Returns whether two selectors certainly have no series in common.
pub fn excludes(one: &[Matcher], other: &[Matcher]) -> bool {
    let rules_out =
        |a: &Matcher, b: &Matcher| a.op() == MatchOp::Equal && a.name() == b.name() && !b.matches(a.value());
    one.iter().any(|a| other.iter().any(|b| rules_out(a, b) || rules_out(b, a)))
}

/// The samples of a selector within a time range, which are being deleted.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Deletion {
    /// The selector. It also applies to external labels.
    pub matchers: Vec<Matcher>,
    /// The times, in ms.
    pub range: TimeRange,
}

impl Deletion {
    /// Returns whether samples of this series are deleted.
    pub fn matches(&self, labels: &Labels) -> bool {
        selects(&self.matchers, labels)
    }

    /// Returns the times that are deleted in a series. A sample of a roll-up represents the five minutes before it.
    pub fn range_in(&self, labels: &Labels) -> TimeRange {
        match labels.get(rollup::COLUMN_LABEL) {
            Some(_) => TimeRange::new(self.range.mint, rollup::window_of(self.range.maxt)),
            None => self.range,
        }
    }

    /// Returns whether a selector may read samples that are deleted.
    pub fn may_affect(&self, matchers: &[Matcher], range: TimeRange) -> bool {
        self.range.overlaps(range) && !excludes(&self.matchers, matchers)
    }
}

/// A deletion that has been requested and is not finished, as a store announces it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenDeletion {
    /// The ID of the request. It is empty if the store is of an older version.
    pub id: String,
    /// The samples.
    pub deletion: Deletion,
}

impl OpenDeletion {
    const EXEMPT: &str = "exempt from ";

    /// Returns the name that a store gives to the source of chunks to which the deletions with these IDs do not apply.
    pub fn exempt_source(ids: impl Iterator<Item = String>) -> Option<String> {
        ids.reduce(|all, id| format!("{all},{id}")).map(|all| format!("{}{all}", Self::EXEMPT))
    }

    /// Returns whether a source is exempt from any deletion. It must then not be mixed with others.
    pub fn is_exempt_source(source: &str) -> bool {
        source.starts_with(Self::EXEMPT)
    }

    /// Returns whether the chunks of a source were written after the request, so that they stay.
    pub fn exempts(&self, source: &str) -> bool {
        source.strip_prefix(Self::EXEMPT).is_some_and(|ids| ids.split(',').any(|id| id == self.id))
    }
}
