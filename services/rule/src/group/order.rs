//! Sends the results of a recording rule in order of time after an outage.
//!
//! By default, Prometheus refuses a sample that is older than the last one of its series. One result of the present would then cost all
//! results of the outage. So with remote write, a result joins the gap of its series until that is filled.
//!
//! For example, a cluster returns at 12:30, but the group that a rule reads has not caught up yet. The result of 12:30 is only provisional.
//! At 12:31, the rule stores the outage, then 12:30, and then the present.
//!
//! The invariant: the present waits only for a limited time, because a gap may never be filled.

use super::rule::RuleRun;
use super::scope::Scope;
use crate::client::missing_input::MISSED;
use crate::clock::now;
use farview_rules::{AffectedResults, Strategy};

/// Complete results wait for the earlier ones for three intervals, or for this time if that is longer. In ms.
const MIN_WAIT: i64 = 90_000;

impl RuleRun {
    /// Returns whether complete results still wait for earlier ones.
    pub(super) fn keeps_order(&self, scope: &Scope) -> bool {
        let wait = scope.group().schedule.interval.saturating_mul(3).max(MIN_WAIT);
        self.deferred_since.is_some_and(|since| now() - since < wait)
    }

    /// Returns the results for the time `t` that are not stored yet: the `affected` ones, and those that wait for earlier results.
    pub(super) fn deferred(&mut self, scope: &Scope, t: i64, affected: &AffectedResults) -> AffectedResults {
        let group = scope.group();
        let is_remote = scope.shared.history.recent.is_none();
        // With a failing destination, the gaps stay. Alerts on these results could not end.
        let is_failing =
            !scope.shared.output.problems().is_empty() && self.affected.is_empty() && !self.keeps_order(scope);
        if !is_remote || is_failing || self.state.rule().alerting.is_some() || group.strategy != Strategy::Auto {
            return affected.clone();
        }
        let gaps = self.gaps.iter().filter(|gap| !gap.is_skipped);
        let mut earlier: AffectedResults = gaps.flat_map(|gap| gap.affected.patterns()).cloned().collect();
        if self.is_due(group.schedule.previous(t)) {
            earlier = earlier.union(&AffectedResults::total(MISSED));
        }
        self.deferred_since = (!affected.covers(&earlier)).then(|| self.deferred_since.unwrap_or_else(now));
        if self.keeps_order(scope) { affected.union(&earlier) } else { affected.clone() }
    }
}
