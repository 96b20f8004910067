//! Takes back the end of an alert whose sender turns out to be silent.
//!
//! A rate falls as soon as a scrape is overdue, but answers mention a silence only some seconds later. So Alertmanager gets the end of an alert
//! with a range only after that time. If a silence has been reported by then, the alert goes on.
//!
//! For example, the last scrape of `west` is that of 12:00:00. Its rate of errors falls below the threshold at 12:00:20. The evaluation at
//! 12:00:50 gets the info that `west` is late, and reopens the alert. Alertmanager would have resolved it at 12:01:25.
//!
//! A pending alert gets its start back when the sender has delivered, because the rule then evaluates the times before the silence again. That
//! also finds an incident which was over before the silence was known.
//!
//! A shorter silence is never reported. So the ruler also evaluates the time of each such end again, when these samples have arrived.
//!
//! The invariant: an alert is resolved in Alertmanager only after its end has been confirmed, and no silence has been reported for that time.

use super::catch_up::MAX_STEPS;
use super::corrections::recheck_inputs;
use super::evaluation::evaluate;
use super::inputs;
use super::rule::RuleRun;
use super::scope::Scope;
use super::unanswered::{NOTICED_WITHIN, Rules, just_resolved};
use crate::client::missing_input::{MissingInput, RESULTS};
use crate::clock::now;
use crate::notifier::late::USUAL_LATENESS;
use crate::status::gaps::Gap;
use farview_model::rules::AlertState;
use farview_model::{Labels, TimeRange};
use farview_rules::{AffectedResults, Alert, Notification, Pattern, RuleState, Strategy};
use farview_storeapi::SenderInfo;
use std::collections::HashSet;
use std::sync::Arc;
use tokio::time::timeout;

fn has_senders(scope: &Scope) -> bool {
    let client = &scope.shared.client;
    client.late_backlogs.are_possible() || !client.silent_agents.senders().is_empty()
}

/// Returns whether a group waits for missing data, but evaluates the first times of a silence before that is known.
fn notices_late(scope: &Scope) -> bool {
    let group = scope.group();
    group.strategy != Strategy::Warn && group.query_offset < NOTICED_WITHIN
}

impl RuleRun {
    /// Returns for how long the rule goes on without a source before that is known to be missing, in ms. An offset does not help if
    /// another ruler stops, which can have the same one.
    pub(super) fn unnoticed_for(&self, scope: &Scope, missing: &Pattern) -> i64 {
        match &*missing.source {
            _ if scope.group().strategy == Strategy::Warn => 0,
            RESULTS if Rules::behind(scope, self.number).may_need_other_ruler() => NOTICED_WITHIN,
            source if source.starts_with(SenderInfo::COMPONENT) => (NOTICED_WITHIN - scope.group().query_offset).max(0),
            _ => 0,
        }
    }

    /// Returns whether its results can change before the silence of a sender is known.
    fn may_be_early(&self, scope: &Scope) -> bool {
        notices_late(scope) && Rules::behind(scope, self.number).has_range()
    }

    /// Returns the alerts that the evaluation for the time `t` could end too early.
    pub(super) fn alerts_to_recheck(&self, scope: &Scope, t: i64) -> Vec<Alert> {
        let applies = now() - t < NOTICED_WITHIN
            && self.state.alerts().next().is_some()
            && has_senders(scope)
            && self.may_be_early(scope)
            && !Rules::behind(scope, self.number).may_lag(scope);
        self.state.alerts().filter(|_| applies).cloned().collect()
    }

    /// Remembers those of the [`Self::alerts_to_recheck`] that the evaluation has ended.
    pub(super) fn note_ends(&mut self, t: i64, mut alerts: Vec<Alert>) {
        if !alerts.is_empty() {
            let active = HashSet::<&Labels>::from_iter(self.state.alerts().map(|alert| &alert.labels));
            alerts.retain(|alert| !active.contains(&alert.labels));
            self.recent_ends.extend((!alerts.is_empty()).then_some((t, alerts)));
        }
    }

    /// Continues the alerts whose end was only due to late samples. `t` is the time that is evaluated next.
    pub(super) async fn recheck_ends(&mut self, scope: &Scope, t: i64) {
        // With `abort`, that waits until the data are back.
        if scope.group().strategy != Strategy::Abort || !self.is_stalled() {
            self.recheck_ends_until(scope, t - NOTICED_WITHIN, t).await;
        }
    }

    /// Does that for the ends up to the time `last`.
    pub(super) async fn recheck_ends_until(&mut self, scope: &Scope, last: i64, t: i64) {
        while let Some(end) = self.recent_ends.keys().next().copied().filter(|end| *end <= last) {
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
            drop(evaluate(&mut state, scope, self.number, *time, samples, &mut AffectedResults::default(), None).await);
            all.push(state.alerts().map(|alert| alert.labels.clone()).collect());
        }
        all
    }

    /// Remembers since when the senders of a gap are missing, or the results of other rulers.
    pub(super) fn note_silences(&mut self, gap: &Gap) {
        let is_of_sender = |source: &str| source.starts_with(SenderInfo::COMPONENT) || source == RESULTS;
        for pattern in gap.affected.patterns().iter().filter(|pattern| is_of_sender(&pattern.source)) {
            self.silent_since.entry(pattern.clone()).or_insert(gap.first);
        }
    }

    /// Has the times before a silence evaluated again, when its source has returned and the rules that it reads have corrected these. A pending
    /// alert may have ended then for lack of samples, or a short incident may have been missed.
    pub(super) fn replay_before_silences(&mut self, scope: &Scope) {
        let is_over = |pattern: &Pattern, first: &mut i64| {
            let of_inputs = inputs::missing_inputs(scope, self.number, *first, false);
            let mut missing = self.affected.patterns().iter().chain(of_inputs.iter().map(|input| &input.pattern));
            missing.all(|other| other.source != pattern.source)
        };
        let ended = Vec::from_iter(self.silent_since.extract_if(.., is_over));
        let Some(first) = ended.iter().map(|(_, first)| *first).min() else { return };
        if notices_late(scope) || ended.iter().any(|(pattern, _)| self.unnoticed_for(scope, pattern) > 0) {
            self.replay_since(scope, first - NOTICED_WITHIN, ended.into_iter().map(|(pattern, _)| pattern).collect());
        }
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
        // The gap of another rule does not tell the time, and neither do the results for which another ruler waits.
        let delivered = |input: &MissingInput| match input.waiting_metric() {
            Some(_) => Some(None),
            None => input.pattern.source.starts_with(SenderInfo::COMPONENT).then_some(input.complete_until),
        };
        let Some(delivered) = missing_inputs.iter().filter_map(delivered).min() else { return };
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
