//! Evaluates an alerting rule again for samples that have arrived after it had gone on without them.
//!
//! Rules do not wait for one silent agent of a sender. Its backlog may show that a pending alert had healed, or that an incident has come and
//! gone. So each alerting rule gets a [gap](super::catch_up) for the times of a late backlog. The recorded series that it reads are
//! [corrected](super::corrections) first.
//!
//! For example, a node is cut off from 12:00 to 12:30, and its disk is full from 12:10 to 12:20. That alert is sent at 12:30.
//!
//! The invariant: an incident of these times is sent unless `ALERTS` shows that some process has done so.

use super::rule::{MAX_BACKLOG_AGE, RuleRun};
use super::scope::Scope;
use crate::book::MAX_IN_ORDER;
use crate::client::missing_input::MissingInput;
use crate::client::{Answer, Query, selector_text};
use crate::clock::now;
use crate::status::gaps::Gap;
use farview_model::rules::AlertState;
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange};
use farview_rules::{ALERT_STATE, ALERTS, AffectedResults, Notification, Strategy};
use std::collections::HashSet;

/// The source of such a gap, and of one for [unsent times](RuleRun::add_unsent_times).
const SOURCE: &str = "late backlog";
/// Time after its first evaluation for which a rule waits until its stored alerts can be read, in ms.
const MAX_WAIT_FOR_ALERTS: i64 = 60_000;

/// The alerts that `ALERTS` shows as firing at some evaluation times.
#[derive(Default)]
pub(super) struct StoredAlerts {
    /// The labels that the ruler and its destination add.
    added: Labels,
    /// A query service may not know all of these.
    replica_labels: Vec<String>,
    /// The first time that this process has evaluated, in ms.
    own_from: i64,
    firing: HashSet<(i64, Labels)>,
}

impl StoredAlerts {
    fn key(&self, labels: &Labels) -> Labels {
        let is_replica = |name: &str| self.replica_labels.iter().any(|one| one == name);
        labels.without(|name| {
            [METRIC_NAME, ALERT_STATE].contains(&name) || is_replica(name) || self.added.get(name) == labels.get(name)
        })
    }

    /// Returns whether some process has sent this start of an alert, or the alert that has this end.
    pub(super) fn has(&self, scope: &Scope, alert: &Notification) -> bool {
        // In the journal, the labels of this ruler replace those that an alert has from the series of another one.
        let is_in_journal = scope.shared.history.recent.is_some();
        let key = self.key(&if is_in_journal { alert.labels.with(&self.added) } else { alert.labels.clone() });
        let was_firing = |time| self.firing.contains(&(time, key.clone()));
        if !alert.resolved {
            // Thanos evaluates at other times, so the next time is the first one that shows its alert.
            let next = scope.group().schedule.next(alert.starts_at);
            return was_firing(alert.starts_at) || next < self.own_from && was_firing(next);
        }
        // An end pages nobody, but it would resolve an alert that a replica holds.
        let notifier = &scope.shared.notifier;
        scope.shared.history.has_replicas()
            && was_firing(scope.group().schedule.previous(alert.ends_at))
            && notifier.labels(&alert.labels).is_none_or(|labels| notifier.held_until(labels.hash64()).is_none())
    }
}

impl RuleRun {
    /// Returns whether a late backlog is among the reasons of a gap. A gap that is joined with another one, or waits for a source, can get
    /// the name of that source.
    fn is_of_backlog(&self, gap: &Gap) -> bool {
        self.backlog_times.overlaps(TimeRange::new(gap.first, gap.last))
            || gap.affected.patterns().iter().any(|pattern| &*pattern.source == SOURCE)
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
            let first = (times.mint + group.query_offset).max(cursor - MAX_BACKLOG_AGE);
            self.replay_since(scope, first, AffectedResults::total(SOURCE));
            self.has_late_backlog = true;
        }
    }

    /// Treats missed times like those of a late backlog, if the catch-up has not reached them before the present. Their incidents are then
    /// sent unless another process has done so.
    pub(super) fn add_unsent_times(&mut self, scope: &Scope, first: i64, last: i64) {
        // Without its past, the state before these times would replace the alerts that are restored or rebuilt later.
        let has_past = self.new_since.is_none() && self.rebuild.is_none();
        if self.state.rule().alerting.is_some() && has_past {
            self.add_gap(scope, Gap::new(first, last, AffectedResults::total(SOURCE)));
        }
    }

    /// Does the same for the times of the last hour that a slow group has skipped, if it is fast again. Doing it earlier would keep it slow.
    pub(super) fn add_skipped_times(&mut self, scope: &Scope) {
        let is_ready = !self.is_slow && self.new_since.is_none() && self.rebuild.is_none();
        if let Some(first) = self.skipped_since.take_if(|_| is_ready) {
            let oldest = now() - scope.shared.catch_up.min(MAX_IN_ORDER);
            self.replay_since(scope, first.max(oldest) - 1, AffectedResults::total(SOURCE));
            self.has_late_backlog = true;
        }
    }

    /// Returns whether a replica may have sent the incidents from the time `first` on, before this process has started.
    async fn may_be_sent_by_replica(&self, scope: &Scope, gap: &Gap, first: i64) -> bool {
        let rule = self.state.rule();
        rule.alerting.is_some()
            && scope.shared.history.has_replicas()
            && !gap.unseen().is_empty()
            && self.first_time.is_none_or(|own| first < own)
            && scope.has_progress(|past| past.has_sent(&rule.name, first)).await
    }

    /// Returns its stored alerts for consecutive times of a gap, if it cannot know itself which incidents were sent. Returns `None` if those
    /// of a late backlog cannot be read just after a start. If that lasts, an incident may be sent twice.
    pub(super) async fn stored_alerts(&self, scope: &Scope, gap: &Gap, times: &[i64]) -> Option<StoredAlerts> {
        let shared = &scope.shared;
        let group = scope.group();
        let is_of_backlog = self.is_of_backlog(gap);
        let is_alerting = self.state.rule().alerting.is_some();
        let is_of_predecessor = is_alerting && self.lacked_journal && self.first_time > Some(times[0]);
        if !is_of_backlog && !is_of_predecessor && !self.may_be_sent_by_replica(scope, gap, times[0]).await {
            return Some(StoredAlerts::default());
        }
        let own_from = self.first_time.unwrap_or_else(now);
        let next = times.last().map(|last| group.schedule.next(*last)).filter(|next| *next < own_from);
        let times = [&[group.schedule.previous(times[0])], times, next.as_slice()].concat();
        let first = times[0];
        let rule = self.state.rule();
        let labels = [(METRIC_NAME, ALERTS), ("alertname", &rule.name), (ALERT_STATE, AlertState::Firing.name())];
        let text = selector_text(&labels.map(|(name, value)| Matcher::equal(name, value)));
        let interval = group.schedule.interval;
        // The series of a process that was killed have no stale markers.
        let query =
            Query { lookback: interval, ..Query::steps(&text, first - group.query_offset, times.len(), interval) };
        let added = shared.history.added_labels(group).await.unwrap_or_default();
        let mut stored = StoredAlerts {
            added: added.with(&shared.external),
            replica_labels: shared.history.replica_labels.clone(),
            own_from,
            firing: HashSet::new(),
        };
        let answers = shared.client.query_steps(query).await.unwrap_or_default();
        let is_starting = self.first_time.is_none_or(|first| now() - first < MAX_WAIT_FOR_ALERTS);
        let is_complete = |answer: &Answer| answer.missing.iter().all(MissingInput::is_silent_scraper);
        if is_of_backlog && is_starting && !answers.first().is_some_and(is_complete) {
            return None;
        }
        for (time, answer) in times.iter().zip(answers) {
            let keys = Vec::from_iter(answer.samples.iter().map(|sample| (*time, stored.key(&sample.labels))));
            stored.firing.extend(keys);
        }
        Some(stored)
    }
}
