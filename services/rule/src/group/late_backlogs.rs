//! Evaluates an alerting rule again for samples that have arrived after it had gone on without them.
//!
//! Rules do not wait for one silent agent of a sender. Its backlog may show that a pending alert had healed, or that an incident has come and
//! gone. So each alerting rule gets a [gap](super::catch_up) for the times of a late backlog. The recorded series that it reads are
//! [corrected](super::corrections) first.
//!
//! For example, a node is cut off from 12:00 to 12:30, and its disk is full from 12:10 to 12:20. That alert is sent at 12:30.
//!
//! The invariant: an incident of these times is sent unless `ALERTS` shows that some process has done so.

use super::early_ends::has_senders;
use super::rule::{EndedPending, MAX_BACKLOG_AGE, RuleRun};
use super::scope::Scope;
use crate::book::selector_text;
use crate::client::Query;
use crate::clock::now;
use crate::status::gaps::Gap;
use farview_model::rules::AlertState;
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange};
use farview_rules::{ALERT_STATE, ALERTS, AffectedResults, Alert, Notification, Strategy};
use std::collections::HashSet;

/// The source of such a gap.
const SOURCE: &str = "late backlog";
/// Time after its first evaluation for which a rule waits until its stored alerts can be read, in ms.
const MAX_WAIT_FOR_ALERTS: i64 = 60_000;
/// Time in which a silence is noticed, or its backlog is evaluated after its end, in ms.
const AROUND_SILENCE: i64 = 5 * 60_000;
/// Maximum number of ended pending alerts that a rule remembers.
const MAX_ENDED: usize = 10_000;

/// The alerts that `ALERTS` shows as firing at some evaluation times.
#[derive(Default)]
pub(super) struct StoredAlerts {
    /// The labels that the ruler and its destination add.
    added: Labels,
    firing: HashSet<(i64, Labels)>,
}

impl StoredAlerts {
    fn key(&self, labels: &Labels) -> Labels {
        labels.without(|name| [METRIC_NAME, ALERT_STATE].contains(&name) || self.added.get(name) == labels.get(name))
    }

    /// Returns whether an alert was firing at the time of its start. Its end is sent in any case, because that pages nobody.
    pub(super) fn has(&self, alert: &Notification) -> bool {
        !alert.resolved && self.firing.contains(&(alert.starts_at, self.key(&alert.labels)))
    }
}

impl RuleRun {
    /// Returns whether a late backlog is among the reasons of a gap. A gap that is joined with another one, or waits for a source, can get
    /// the name of that source.
    fn is_of_backlog(&self, gap: &Gap) -> bool {
        self.backlog_times.overlaps(TimeRange::new(gap.first, gap.last))
            || gap.affected.patterns().iter().any(|pattern| &*pattern.source == SOURCE)
    }

    /// Returns the pending alerts, if a sender can be late.
    pub(super) fn pending_alerts(&self, scope: &Scope) -> Vec<Alert> {
        let mut pending = self.state.alerts().filter(|alert| alert.state == AlertState::Pending).peekable();
        if pending.peek().is_some() && has_senders(scope) { pending.cloned().collect() } else { Vec::new() }
    }

    /// Remembers those of the [`Self::pending_alerts`] that the evaluation for the time `t` has ended.
    pub(super) fn note_ended_pending(&mut self, scope: &Scope, t: i64, pending: Vec<Alert>) {
        let EndedPending { alerts, silent_at } = &mut self.ended_pending;
        if pending.is_empty() && alerts.is_empty() {
            return;
        }
        let active = HashSet::<&Labels>::from_iter(self.state.alerts().map(|alert| &alert.labels));
        let ended = pending.into_iter().filter(|alert| !active.contains(&alert.labels));
        alerts.extend(ended.map(|alert| (t, alert)));
        alerts.truncate(MAX_ENDED);
        if !scope.shared.client.silent_agents.senders().is_empty() {
            *silent_at = t;
        }
        let oldest = t - if t - *silent_at > AROUND_SILENCE { AROUND_SILENCE } else { MAX_BACKLOG_AGE };
        alerts.retain(|(end, _)| *end >= oldest);
    }

    /// Adds a gap for the late backlogs that have arrived since the last call.
    pub(super) fn add_late_backlogs(&mut self, scope: &Scope) {
        let entry = self.entry(scope);
        let group = scope.group();
        let applies = entry.rule.alerting.is_some() && group.strategy != Strategy::Warn;
        let Some(cursor) = self.cursor().filter(|_| applies) else { return };
        let arrival = TimeRange::new(self.backlogs_until + 1, now());
        self.backlogs_until = arrival.maxt;
        if let Some(times) = scope.shared.client.late_backlogs.times(arrival) {
            let first = group.schedule.next((times.mint + group.query_offset).max(cursor - MAX_BACKLOG_AGE));
            let earlier = if self.gaps.is_empty() { TimeRange::EMPTY } else { self.backlog_times };
            self.backlog_times = earlier.union(TimeRange::new(first, cursor));
            self.add_gap(scope, Gap::new(first, cursor, AffectedResults::total(SOURCE)));
            self.has_late_backlog = true;
            let replay = self.replays.entry(first).or_insert_with(|| self.state.rewound(first));
            let ended = self.ended_pending.alerts.iter();
            for (_, alert) in ended.filter(|(end, alert)| alert.active_at < first && first <= *end) {
                replay.take_back(alert.clone());
            }
        }
    }

    /// Returns its stored alerts for consecutive times of a gap, if a late backlog may be its reason. Returns `None` if they cannot be read
    /// just after a start. If that lasts, an incident may be sent twice.
    pub(super) async fn stored_alerts(&self, scope: &Scope, gap: &Gap, times: &[i64]) -> Option<StoredAlerts> {
        let shared = &scope.shared;
        let group = scope.group();
        let Some(first) = times.first().filter(|_| self.is_of_backlog(gap)) else {
            return Some(StoredAlerts::default());
        };
        let rule = self.state.rule();
        let labels = [(METRIC_NAME, ALERTS), ("alertname", &rule.name), (ALERT_STATE, AlertState::Firing.name())];
        let text = selector_text(&labels.map(|(name, value)| Matcher::equal(name, value)));
        let interval = group.schedule.interval;
        // The series of a process that was killed have no stale markers.
        let query =
            Query { lookback: interval, ..Query::steps(&text, first - group.query_offset, times.len(), interval) };
        let added = shared.history.added_labels(group).await.unwrap_or_default();
        let mut stored = StoredAlerts { added: added.with(&shared.external), firing: HashSet::new() };
        let answers = shared.client.query_steps(query).await.unwrap_or_default();
        let is_starting = self.first_time.is_none_or(|first| now() - first < MAX_WAIT_FOR_ALERTS);
        if is_starting && answers.first().is_none_or(|answer| !answer.missing.is_empty()) {
            return None;
        }
        for (time, answer) in times.iter().zip(answers) {
            let keys = Vec::from_iter(answer.samples.iter().map(|sample| (*time, stored.key(&sample.labels))));
            stored.firing.extend(keys);
        }
        Some(stored)
    }
}
