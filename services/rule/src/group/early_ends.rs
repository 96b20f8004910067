//! Takes back the end of an alert whose sender turns out to be silent.
//!
//! A rate falls as soon as a scrape is overdue, but answers mention a silence only some seconds later. So Alertmanager gets the end of an alert
//! with a range only after that time. If a silence has been reported by then, the alert goes on.
//!
//! For example, the last scrape of `west` is that of 12:00:00. Its rate of errors falls below the threshold at 12:00:20. The evaluation at
//! 12:00:50 gets the info that `west` is late, and reopens the alert. Alertmanager would have resolved it at 12:01:25.
//!
//! The invariant: an alert is resolved in Alertmanager only after an evaluation that would know of a silence at the time of its end.

use super::rule::RuleRun;
use super::scope::Scope;
use super::unanswered::Rules;
use crate::client::missing_input::MissingInput;
use crate::notifier::late::USUAL_LATENESS;
use farview_rules::{AffectedResults, Alert, Notification, RuleState, Strategy};
use farview_storeapi::SenderInfo;

/// Maximum time from an overdue scrape until answers mention the silence of its agent, in ms.
pub(super) const NOTICED_WITHIN: i64 = 45_000;

/// Returns the alerts that may have ended before a silence was known. `t` is the time of the evaluation, in ms.
pub(super) fn just_resolved<'a>(state: &'a RuleState, scope: &Scope, t: i64) -> impl Iterator<Item = &'a Alert> {
    let resolved = state.resolved_since(t - scope.group().schedule.interval - NOTICED_WITHIN);
    resolved.filter(move |alert| alert.unanswered.is_none() && alert.resolved_at < Some(t))
}

impl RuleRun {
    fn may_end_early(&self, scope: &Scope) -> bool {
        let group = scope.group();
        // With a longer offset, a silence is known in time.
        group.strategy != Strategy::Warn
            && group.query_offset < NOTICED_WITHIN
            && Rules::behind(scope, self.number).has_range()
    }

    /// Puts off the end of the alerts that the evaluation for the time `t` has resolved, if a later one may reopen them.
    pub(super) fn hold_early_ends(&self, scope: &Scope, t: i64, alerts: &[Notification]) {
        let group = scope.group();
        let client = &scope.shared.client;
        let notifier = &scope.shared.notifier;
        let ended = Vec::from_iter(alerts.iter().filter(|alert| alert.resolved && alert.ends_at == t));
        let may_be_silent = || client.late_backlogs.are_possible() || !client.silent_agents.senders().is_empty();
        if !ended.is_empty() && may_be_silent() && self.may_end_early(scope) {
            let until = group.schedule.next(t + NOTICED_WITHIN - 1) + USUAL_LATENESS;
            for labels in ended.into_iter().filter_map(|alert| notifier.labels(&alert.labels)) {
                notifier.hold(labels.hash64(), until);
            }
        }
    }

    /// Reopens the `affected` alerts that have just ended, if a missing sender had not delivered the samples for that.
    pub(super) fn reopen_early_ends(
        &mut self,
        scope: &Scope,
        t: i64,
        missing_inputs: &[MissingInput],
        affected: &AffectedResults,
    ) {
        // The gap of another rule does not tell the time.
        let senders = missing_inputs.iter().filter(|input| input.pattern.source.starts_with(SenderInfo::COMPONENT));
        let Some(delivered) = senders.map(|input| input.complete_until).min() else { return };
        let is_early = |alert: &&Alert| {
            affected.affects(&alert.labels)
                && !self.affected.affects(&alert.labels)
                && delivered < alert.resolved_at.map(|end| end - scope.group().query_offset)
        };
        let early = Vec::from_iter(just_resolved(&self.state, scope, t).filter(is_early).cloned());
        if !early.is_empty() && self.may_end_early(scope) {
            early.into_iter().for_each(|alert| self.state.reopen(alert));
            let mut status = self.status.lock();
            status.alerts = self.state.alerts().cloned().collect();
            status.resend_at = 0;
        }
    }
}
