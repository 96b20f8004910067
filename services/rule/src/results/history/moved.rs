//! Finds the gaps and the late alerts of a rule that was in another group before a restart, or whose group had another name.
//!
//! Their series have the names of the rule and of the group. For example, `{rule="x", rule_group="old"}` tells that `x` waits for a cluster.
//! If no group `old` has a rule `x`, the group that has one continues the gap. If that group is new, it also continues at the progress of `old`.
//! A new group without such series continues where the ruler has last stored the progress of any group.
//!
//! The invariant: no group takes the series of another one that still has the rule.

use super::{EVALUATED, EXPRESSION_LABEL, History, Unreadable, alternatives, any_of, rule_of};
use crate::book::{Book, GroupEntry};
use crate::results::holds::RULE_SUFFIX;
use crate::results::recent::Recent;
use farview_model::{METRIC_NAME, MatchOp, Matcher, TimeRange};
use farview_rules::Sample;
use std::collections::HashSet;

/// Maximum time between the last progress of two groups of a process, beside their intervals. In ms.
const MAX_DISTANCE: i64 = 5 * 60_000;

impl History {
    /// Returns marks that most groups do not have. A query service that lacks a source and finds none does not fail the read.
    async fn optional_marks(
        &self,
        journal: Option<&Recent>,
        matchers: &[Matcher],
        range: TimeRange,
    ) -> Result<Vec<Sample>, Unreadable> {
        match self.marks(journal, matchers, range).await {
            Err(Unreadable::Incomplete(_)) => Ok(Vec::new()),
            other => other,
        }
    }

    /// Returns the last evaluation time that any group has stored before a time, in ms.
    pub(super) async fn last_evaluation(&self, before: i64) -> Result<Option<i64>, Unreadable> {
        let matchers = [Matcher::equal(METRIC_NAME, EVALUATED), Matcher::equal("rule", "")];
        let range = TimeRange::new(before.saturating_sub(self.max_age), before);
        Ok(self.past_of(self.optional_marks(self.recent.as_deref(), &matchers, range).await?, before).evaluated)
    }

    /// Returns the last progress of the groups that are not in the book: those of earlier rule files, or of other rulers with the same labels.
    pub(super) async fn other_groups(
        &self,
        journal: Option<&Recent>,
        book: &Book,
        range: TimeRange,
    ) -> Result<Vec<Sample>, Unreadable> {
        let known = HashSet::<&str>::from_iter(book.groups.iter().map(|group| &*group.id));
        let mut matchers = vec![Matcher::equal(METRIC_NAME, EVALUATED), Matcher::equal("rule", "")];
        // The matcher only saves work. Thousands of names exceed the size of a regular expression.
        matchers.extend(any_of("rule_group", known.iter().copied()).map(|matcher| matcher.negated()));
        let mut marks = self.optional_marks(journal, &matchers, range).await?;
        marks.retain(|mark| !known.contains(mark.labels.get("rule_group").unwrap_or_default()));
        Ok(marks)
    }

    /// Returns the series that other groups have left about the rules of a group. `own` is the time of its last progress, in ms.
    pub(super) async fn moved_marks(
        &self,
        journal: Option<&Recent>,
        (book, group): (&Book, &GroupEntry),
        range: TimeRange,
        own: Option<i64>,
    ) -> Result<Vec<Sample>, Unreadable> {
        let names = alternatives(group.group.rules.iter().map(|rule| &*rule.name));
        let rules = Matcher::new(MatchOp::Regex, "rule", format!("({names})({})?", regex::escape(RULE_SUFFIX)));
        let Ok(rules) = rules else { return Ok(Vec::new()) };
        let matchers = [Matcher::equal(METRIC_NAME, EVALUATED), rules];
        let mut marks = self.optional_marks(journal, &matchers, range).await?;
        marks.retain(|mark| {
            let former = book.groups.iter().find(|other| mark.labels.get("rule_group") == Some(&other.id));
            let Some((former, name)) = former.zip(rule_of(&mark.labels)) else { return true };
            let has_expression = |one: &GroupEntry| {
                let mut rules = one.group.rules.iter().filter(|rule| rule.name == name);
                rules.any(|rule| mark.labels.get(EXPRESSION_LABEL) == Some(&rule.id().to_string()))
            };
            !former.has_rule(name) || has_expression(group) && !has_expression(former)
        });
        if marks.is_empty() {
            return Ok(marks);
        }
        // Older ones are from a process before the last one, which has continued them.
        let newest = match own {
            Some(time) => time,
            None => self.other_groups(journal, book, range).await?.iter().map(|mark| mark.t).max().unwrap_or(0),
        };
        marks.retain(|mark| newest - mark.t <= MAX_DISTANCE + group.schedule.interval);
        Ok(marks)
    }
}
