//! Continues a rule where another process has left it, and stores what the next one needs for that.

use super::inputs;
use super::rule::{MAX_IN_ORDER, RuleRun};
use super::scope::Scope;
use crate::client::missing_input::MISSED;
use crate::clock::now;
use crate::notifier::late::GROUP_WAIT;
use crate::results::history::{Past, gap_labels, hold_labels, progress_labels, rule_of};
use crate::status::Health;
use crate::status::gaps::Gap;
use farview_model::{Labels, TimeRange};
use farview_rules::{AffectedResults, Rule, RuleState, Saved, Unknown};
use std::sync::Arc;

/// Maximum number of past times at which a rule is evaluated again for the annotations of its restored alerts.
const MAX_REPEATED: usize = 8;

impl RuleRun {
    /// Returns whether the stored past of the rule is still worth reading.
    pub(super) fn awaits_past(&mut self, scope: &Scope) -> bool {
        if scope.shared.history.lacks_journal() {
            self.new_since = self.new_since.map(|since| self.first_time.map_or(since, |_| now()));
        }
        let is_over =
            |since: &mut i64| self.first_time.is_some() && now() - *since > scope.shared.restore.outage_tolerance;
        self.new_since.take_if(is_over);
        self.new_since.is_some()
    }

    /// Returns whether it has begun without the journal, and has not read its past yet.
    pub(super) fn awaits_journal(&self) -> bool {
        self.lacked_journal && self.new_since.is_some()
    }

    /// Lets a rule without a past begin with the first time after its arrival.
    pub(super) fn begin(&mut self, scope: &Scope) {
        let cursor = scope.group().schedule.latest(self.new_since.unwrap_or_else(now));
        self.status.lock().cursor.get_or_insert(cursor);
        self.follow_offset(scope);
        self.publish();
    }

    /// Takes over the cursor, the gaps and the alerts. If the rule has been evaluated meanwhile, the times in between become a gap.
    pub(super) fn resume(&mut self, scope: &Scope, past: &Past) {
        let schedule = scope.group().schedule;
        let rule = Arc::clone(self.state.rule());
        let began = self.new_since.take().unwrap_or_else(now);
        let evaluated = past.cursor(&rule.name);
        let cursor = evaluated.unwrap_or(schedule.latest(began));
        let affected = self.resume_gaps(scope, past, cursor);
        self.is_new &= affected.is_empty();
        let next = if let Some(first) = self.first_time {
            self.unwritten = TimeRange::new(schedule.next(cursor), schedule.previous(first));
            self.add_gap(
                scope,
                Gap::new(schedule.next(cursor), schedule.previous(first), AffectedResults::total(MISSED)),
            );
            first
        } else {
            self.status.lock().cursor = Some(cursor);
            self.query_offset = past.query_offset;
            let has_skipped =
                self.skip(scope, schedule.latest(now()) - scope.shared.catch_up.min(MAX_IN_ORDER) - 1, false);
            (self.is_taken_over, self.affected_by_query, self.affected) =
                (evaluated.is_some() && !has_skipped, affected.clone(), affected);
            schedule.next(self.cursor().unwrap_or(cursor))
        };
        self.marks.extend(past.marks.iter().filter(|mark| rule_of(mark) == Some(&rule.name)).cloned());
        for (_, id, until) in past.held.iter().filter(|(name, ..)| *name == rule.name) {
            scope.shared.notifier.hold(*id, *until);
            self.held.insert(*id);
        }
        self.old_series = past.old_series.as_ref().map(|old| Box::new(old.of_rule(&rule)));
        if let Some(first) = self.first_time {
            // The new series exist already, so the old ones have to end at once.
            self.queue(scope, first, Vec::new(), true);
        }
        self.resume_alerts(scope, &past.alerts, next);
        if self.first_time.is_none() && self.entry(scope).is_sole_recorder {
            self.resume_series(past);
        }
        self.follow_offset(scope);
    }

    /// Takes over the alerts of another process. `next` is the first evaluation time of this one.
    pub(super) fn resume_alerts(&mut self, scope: &Scope, saved: &Saved, next: i64) {
        let rule = Arc::clone(self.state.rule());
        if saved.states.iter().chain(&saved.foreign_states).any(|one| one.labels.get("alertname") == Some(&rule.name)) {
            let others = scope.board.book.rules.iter().enumerate().filter(|(number, _)| *number != self.number);
            let namesakes: Vec<&Rule> = others.map(|(_, other)| &*other.rule).filter(|o| o.name == rule.name).collect();
            let restore = |state: &mut RuleState, next| {
                state.restore(&scope.context(next), saved, &namesakes, &scope.shared.restore);
            };
            // The times since the last evaluation do not count for the present, but they do when the gap is filled.
            if let Some(first) = self.gaps.iter().next().map(|gap| gap.first) {
                let mut earlier = RuleState::new(Arc::clone(&rule));
                restore(&mut earlier, first);
                let mut state = earlier.rewound(first);
                state.add_series(earlier.series().iter().cloned());
                self.replay = Some(Box::new((scope.group().schedule.previous(first), state)));
            }
            if self.first_time.is_some() {
                let mut earlier = RuleState::new(Arc::clone(&rule));
                restore(&mut earlier, next);
                self.state.continue_from(earlier, next, Unknown::Keep);
            } else {
                restore(&mut self.state, next);
            }
        }
        self.publish_restored(scope);
    }

    /// Shows and sends the alerts, even if the rule cannot be evaluated yet.
    pub(super) fn publish_restored(&mut self, scope: &Scope) {
        self.publish();
        let mut status = self.status.lock();
        status.alerts = self.state.alerts().cloned().collect();
        if self.first_time.is_none() {
            // The first evaluation gets some time, because the previous member may have resolved an alert without storing that.
            (status.health, status.resend_at) = (Health::Unknown, now().saturating_add(scope.resend_period()));
        }
    }

    /// Adds the stored gaps, and returns the results that they lack. Only their first times are stored, so they are taken to last until `cursor`.
    fn resume_gaps(&mut self, scope: &Scope, past: &Past, cursor: i64) -> AffectedResults {
        let mut starts: Vec<_> = past.gaps.iter().filter(|(rule, ..)| *rule == self.state.rule().name).collect();
        starts.sort_by_key(|(.., before)| *before);
        let (schedule, mut affected) = (scope.group().schedule, AffectedResults::default());
        for (at, (_, pattern, before)) in starts.iter().enumerate() {
            affected = affected.union(&AffectedResults::from_iter([pattern.clone()]));
            let last = starts.get(at + 1).map_or(cursor, |(.., next)| *next.min(&cursor));
            self.add_gap(scope, Gap::new(schedule.next(*before), last, affected.clone()));
        }
        affected
    }

    /// Finds out what is not stored about the last evaluation of another process: the series that need stale markers, and the annotations of alerts.
    pub(super) async fn repeat_last_evaluation(&mut self, scope: &Scope) {
        let rule = self.replaced.take().unwrap_or_else(|| Arc::clone(self.state.rule()));
        let cursor = self.cursor().unwrap_or(0);
        let times = match &rule.alerting {
            None => [cursor].into(),
            Some(alerting) if alerting.annotations.is_empty() => [].into(),
            Some(_) => self.state.restored_times(cursor, scope.group().schedule.interval),
        };
        for time in times.into_iter().rev().take(MAX_REPEATED).rev() {
            let inputs = inputs::of_past(scope, self.number, time, time);
            let (Ok(answer), mut then) = (self.query(scope, time, &inputs).await, RuleState::new(Arc::clone(&rule)))
            else {
                break;
            };
            drop(Self::evaluate(&mut then, scope, time, answer.samples, &mut AffectedResults::default()).await);
            match rule.alerting {
                None => self.state.add_series(then.series().iter().cloned()),
                Some(_) => self.state.refresh(&then),
            }
        }
        self.is_taken_over = false;
    }

    /// Returns the series that describe what the rule lacks up to `latest`, each with the last time before that. Those that have ended have no time.
    pub(super) fn marks(&mut self, scope: &Scope, latest: i64) -> Vec<(Labels, Option<i64>)> {
        let (group, name) = (scope.group(), &self.state.rule().name);
        let behind = self
            .cursor()
            .filter(|cursor| *cursor < latest)
            .map(|cursor| (progress_labels(&group.id, name), Some(cursor)));
        self.late_gap.take_if(|late| now() - late.1 > 2 * GROUP_WAIT);
        let gaps = self
            .gaps
            .iter()
            .chain(self.late_gap.as_deref().map(|(gap, _)| gap))
            .filter(|gap| !gap.is_skipped)
            .flat_map(|gap| {
                let before = Some(group.schedule.previous(gap.first));
                gap.affected.patterns().iter().map(move |pattern| (gap_labels(&group.id, name, pattern), before))
            });
        let mut marks: Vec<_> = behind.into_iter().chain(gaps).collect();
        self.held.retain(|id| {
            let until = scope.shared.notifier.held_until(*id);
            marks.extend(until.map(|until| (hold_labels(&group.id, name, *id), Some(until))));
            until.is_some()
        });
        let before = std::mem::replace(&mut self.marks, marks.iter().map(|(labels, _)| labels.clone()).collect());
        marks.extend(before.into_iter().map(|labels| (labels, None)));
        marks
    }
}
