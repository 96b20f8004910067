//! Takes back the end of an alert whose sender turns out to be silent.
//!
//! A rate falls as soon as a scrape is overdue, but answers mention a silence only some seconds later. So Alertmanager gets the end of an alert
//! with a range only after that time. If a silence has been reported by then, the alert goes on.
//!
//! For example, the last scrape of `west` is that of 12:00:00. Its rate of errors falls below the threshold at 12:00:20. The evaluation at
//! 12:00:50 gets the info that `west` is late, and reopens the alert. Alertmanager would have resolved it at 12:01:25.
//!
//! A shorter silence is never reported. So the ruler also evaluates the time of each such end again, when these samples have arrived.
//!
//! The invariant: an alert is resolved in Alertmanager only after its end has been confirmed, and no silence has been reported for that time.

use super::catch_up::MAX_STEPS;
use super::corrections::recheck_inputs;
use super::evaluation::evaluate;
use super::rule::RuleRun;
use super::scope::Scope;
use super::unanswered::{NOTICED_WITHIN, Rules, just_resolved};
use crate::client::missing_input::MissingInput;
use crate::clock::now;
use crate::notifier::late::USUAL_LATENESS;
use farview_model::rules::AlertState;
use farview_model::{Labels, TimeRange};
use farview_rules::{AffectedResults, Alert, Notification, RuleState, Strategy};
use farview_storeapi::SenderInfo;
use std::collections::HashSet;
use std::sync::Arc;
use tokio::time::timeout;

pub(super) fn has_senders(scope: &Scope) -> bool {
    let client = &scope.shared.client;
    client.late_backlogs.are_possible() || !client.silent_agents.senders().is_empty()
}

impl RuleRun {
    /// Returns whether its results can change before the silence of a sender is known.
    pub(super) fn may_be_early(&self, scope: &Scope) -> bool {
        let group = scope.group();
        // With a longer offset, a silence is known in time.
        group.strategy != Strategy::Warn
            && group.query_offset < NOTICED_WITHIN
            && Rules::behind(scope, self.number).has_range()
    }

    /// Returns the active alerts, if a late sender could end them.
    pub(super) fn alerts_to_watch(&self, scope: &Scope) -> Vec<Alert> {
        let applies = self.state.alerts().next().is_some() && has_senders(scope);
        self.state.alerts().filter(|_| applies).cloned().collect()
    }

    /// Returns those of these alerts that are no longer active.
    pub(super) fn ended_among(&self, mut alerts: Vec<Alert>) -> Vec<Alert> {
        if !alerts.is_empty() {
            let active = HashSet::<&Labels>::from_iter(self.state.alerts().map(|alert| &alert.labels));
            alerts.retain(|alert| !active.contains(&alert.labels));
        }
        alerts
    }

    /// Remembers the alerts that the evaluation for the time `t` has ended, if that may have been too early.
    pub(super) fn note_ends(&mut self, scope: &Scope, t: i64, ended: Vec<Alert>) {
        if !ended.is_empty() && now() - t < NOTICED_WITHIN && self.may_be_early(scope) {
            self.recent_ends.insert(t, ended);
        }
    }

    /// Continues the alerts whose end was only due to late samples. `t` is the time that is evaluated next.
    pub(super) async fn recheck_ends(&mut self, scope: &Scope, t: i64) {
        while let Some(end) = self.recent_ends.keys().next().copied().filter(|end| t - end >= NOTICED_WITHIN) {
            let times = Vec::from_iter(scope.group().schedule.times(end, t - 1).take(MAX_STEPS as usize));
            let found = timeout(scope.time_for_second_query(), Box::pin(self.active_at(scope, &times))).await;
            let found = found.unwrap_or_default();
            for alert in self.recent_ends.remove(&end).into_iter().flatten() {
                // A firing alert ends again if a later time was right. A pending one must not fire on a condition that had a break.
                let needed = if alert.state == AlertState::Firing { 1 } else { times.len() };
                if found.get(..needed).is_some_and(|found| found.iter().all(|active| active.contains(&alert.labels))) {
                    self.state.take_back(alert);
                }
            }
        }
    }

    /// Returns the alerts whose condition holds at each of these times, as far as that is known.
    async fn active_at(&self, scope: &Scope, times: &[i64]) -> Vec<HashSet<Labels>> {
        let Some((first, last)) = times.first().zip(times.last()) else { return Vec::new() };
        recheck_inputs(scope, self.number, TimeRange::new(*first, *last));
        let mut all = Vec::new();
        for (time, answer) in times.iter().zip(self.answers(scope, times).await.unwrap_or_default()) {
            let mut state = RuleState::new(Arc::clone(self.state.rule()));
            let samples = answer.map(|answer| answer.samples).unwrap_or_default();
            drop(evaluate(&mut state, scope, self.number, *time, samples, &mut AffectedResults::default()).await);
            all.push(state.alerts().map(|alert| alert.labels.clone()).collect());
        }
        all
    }

    /// Puts off the end of the alerts that the evaluation for the time `t` has resolved, if a later one may reopen them.
    pub(super) fn hold_early_ends(&self, scope: &Scope, t: i64, alerts: &[Notification]) {
        let group = scope.group();
        let notifier = &scope.shared.notifier;
        let ended = Vec::from_iter(alerts.iter().filter(|alert| alert.resolved && alert.ends_at == t));
        if !ended.is_empty() && has_senders(scope) && self.may_be_early(scope) {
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
        if !early.is_empty() && self.may_be_early(scope) {
            early.into_iter().for_each(|alert| self.state.reopen(alert));
            let mut status = self.status.lock();
            status.alerts = self.state.alerts().cloned().collect();
            status.resend_at = 0;
        }
    }
}
