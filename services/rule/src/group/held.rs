//! Hands the alerts that were [sent late](crate::notifier::late) to the next process.
//!
//! Alertmanager forgets its alerts when it restarts, so a late alert is repeated until somebody can have been notified. Its incident is
//! over, and the state of the rule no longer has it. The progress of the group therefore has the alert as it was sent, and the end of its hold.
//!
//! For example, an incident of 12:00 is sent at 14:00, and held until 14:06. The ruler is down from 14:02 to 14:03. The next process
//! repeats the alert until 14:07, also if it has other rules or labels, or if the data are missing again.
//!
//! A replica that knows the incident would resolve such an alert again and again. So after an outage, replicas also adopt each other's holds.
//!
//! The invariant: some process repeats a late alert for its whole hold.

use super::GroupRun;
use super::overlap::shared_progress;
use super::rule::RuleRun;
use super::scope::Scope;
use crate::clock::now;
use crate::notifier::late::MARGIN;
use crate::results::history::{Past, progress_labels};
use crate::results::holds::Hold;
use farview_model::Labels;
use farview_rules::Notification;

/// Time after a lack of data in which a replica may hold late alerts, in ms.
const WATCHED_FOR: i64 = 2 * 3_600_000;

/// Puts off the ends of the alerts that a replica holds.
pub(super) async fn adopt_from_replicas(scope: &Scope) {
    for hold in shared_progress(&scope.shared.history, scope.group()).await.held {
        scope.shared.notifier.hold(hold.id, hold.until);
    }
}

impl GroupRun {
    /// Stores new holds together with the results of a catch-up. The next process does not send an incident that `ALERTS` has, and would
    /// send its end at once.
    pub(super) fn store_new_holds(&mut self) {
        if self.rules.iter().any(|rule| rule.has_new_hold) {
            self.write_progress();
            self.mark_catch_up();
        }
    }
}

impl RuleRun {
    /// Returns whether it may send the end of an alert that a replica has sent late.
    pub(super) fn may_end_held_alert(&self, scope: &Scope) -> bool {
        scope.shared.history.has_replicas()
            && self.lacked_data_at.is_some_and(|time| now() - time < WATCHED_FOR)
            && (self.state.alerts().any(|alert| alert.fired_at.is_some())
                || self.state.resolved_since(i64::MIN).next().is_some())
    }

    /// Sends alerts, and remembers those that are held.
    pub(super) fn send(&mut self, scope: &Scope, alerts: Vec<Notification>) {
        for (id, alert) in scope.shared.notifier.push(alerts, &self.state.rule().query, scope.resend_period()) {
            self.has_new_hold |= !self.held.contains_key(&id);
            // Annotations can change with each evaluation, and each change would make a new series.
            self.held.entry(id).or_default().get_or_insert(alert);
        }
    }

    /// Takes over the held alerts of a rule that a reload has removed.
    pub(crate) fn adopt_holds(&mut self, old: &mut Self) {
        self.held.extend(old.held.drain());
    }

    /// Returns the series that describe the held alerts, each with the end of its hold.
    pub(super) fn hold_marks(&mut self, scope: &Scope) -> Vec<(Labels, Option<i64>)> {
        let mut marks = Vec::new();
        self.held.retain(|id, alert| {
            let Some(until) = scope.shared.notifier.held_until(*id) else { return false };
            let hold = Hold { rule: self.state.rule().name.clone(), id: *id, alert: alert.clone(), until };
            marks.push((progress_labels(&scope.group().id, "").with(&hold.into_labels()), Some(until)));
            true
        });
        marks
    }

    /// Continues the holds of another process. The time since its last evaluation does not count, unless a hold was about to end.
    pub(super) fn resume_holds(&mut self, scope: &Scope, past: &Past) {
        let group = scope.group();
        let notifier = &scope.shared.notifier;
        // The first rule of a group stands in for those that the restart has removed.
        let stands_in = |name: &str| self.number == group.rules.start && !group.has_rule(name);
        for hold in past.held.iter().filter(|hold| hold.rule == self.state.rule().name || stands_in(&hold.rule)) {
            let left = hold.until - past.evaluated.unwrap_or_else(now);
            let until = if left <= group.schedule.interval.max(MARGIN) { hold.until } else { now() + left };
            notifier.hold(hold.id, until);
            self.held.entry(hold.id).or_insert_with(|| hold.alert.clone());
            hold.alert.iter().for_each(|alert| notifier.repeat(hold.id, alert, scope.resend_period()));
        }
    }
}
