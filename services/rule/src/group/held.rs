//! Hands the alerts that were [sent late](crate::notifier::late) to the next process.
//!
//! Alertmanager forgets its alerts when it restarts, so a late alert is repeated until somebody can have been notified. Its incident is
//! over, and the state of the rule no longer has it. The progress of the group therefore has its ID, its start and the end of its hold.
//!
//! For example, an incident of 12:00 is sent at 14:00, and held until 14:06. The ruler is down from 14:02 to 14:03. The next process
//! evaluates the rule for 12:00, finds the alert with that ID, and repeats it until 14:07.
//!
//! The invariant: some process repeats a late alert for its whole hold.

use super::rule::{HeldAlert, RuleRun};
use super::scope::Scope;
use crate::clock::now;
use crate::notifier::late::MARGIN;
use crate::results::history::{Hold, Past};
use farview_model::Labels;
use farview_rules::{Notification, RuleState};
use std::collections::BTreeSet;
use std::sync::Arc;

impl RuleRun {
    /// Sends alerts, and remembers those that are held.
    pub(super) fn send(&mut self, scope: &Scope, alerts: Vec<Notification>) {
        for (id, starts_at) in scope.shared.notifier.push(alerts, &self.state.rule().query, scope.resend_period()) {
            let fired_at = Some(starts_at - scope.group().query_offset);
            self.held.insert(id, HeldAlert { fired_at, needs_repeat: false });
        }
    }

    /// Returns the series that describe the held alerts, each with the end of its hold.
    pub(super) fn hold_marks(&mut self, scope: &Scope) -> Vec<(Labels, Option<i64>)> {
        let mut marks = Vec::new();
        self.held.retain(|id, alert| {
            let Some(until) = scope.shared.notifier.held_until(*id) else { return false };
            let hold = Hold { rule: self.state.rule().name.clone(), id: *id, fired_at: alert.fired_at, until };
            marks.push((hold.labels(&scope.group().id), Some(until)));
            true
        });
        marks
    }

    /// Continues the holds of another process. The time since its last evaluation does not count, unless a hold was about to end.
    pub(super) fn resume_holds(&mut self, scope: &Scope, past: &Past) {
        for hold in past.held.iter().filter(|hold| hold.rule == self.state.rule().name) {
            let left = hold.until - past.evaluated.unwrap_or_else(now);
            let is_ending = left <= scope.group().schedule.interval.max(MARGIN);
            scope.shared.notifier.hold(hold.id, if is_ending { hold.until } else { now() + left });
            self.held.entry(hold.id).or_insert(HeldAlert { fired_at: hold.fired_at, needs_repeat: true });
        }
    }

    /// Sends the held alerts of another process. Those whose data are missing are left for the next call.
    pub(super) async fn repeat_held(&mut self, scope: &Scope) {
        let waiting = self.held.values().filter(|alert| alert.needs_repeat);
        for fired_at in BTreeSet::from_iter(waiting.filter_map(|alert| alert.fired_at)) {
            let time = fired_at + scope.group().query_offset;
            let Some(Ok(answer)) = self.answers(scope, &[time]).await.and_then(|mut all| all.pop()) else { return };
            let mut then = RuleState::new(Arc::clone(self.state.rule()));
            let mut affected = self.affected_by(scope, &answer.missing);
            drop(Self::evaluate(&mut then, scope, time, answer.samples, &mut affected).await);
            let is_due = |alert: &HeldAlert| alert.needs_repeat && alert.fired_at == Some(fired_at);
            let is_wanted = |labels: &Labels| {
                let held = scope.shared.notifier.labels(labels).and_then(|sent| self.held.get(&sent.hash64()));
                held.is_some_and(is_due) && self.state.fired_since(labels, i64::MAX).is_none()
            };
            // The notifier puts off their ends.
            let ended = then.alerts().filter(|alert| is_wanted(&alert.labels)).map(|alert| Notification {
                labels: alert.labels.clone(),
                annotations: alert.annotations.clone(),
                starts_at: time.min(now()),
                ends_at: now(),
                resolved: true,
            });
            self.send(scope, ended.collect());
            for alert in self.held.values_mut().filter(|alert| is_due(alert)) {
                alert.needs_repeat = !answer.missing.is_empty();
            }
        }
    }
}
