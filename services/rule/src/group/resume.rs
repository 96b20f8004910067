//! Continues a rule where another process has left it, and stores what the next one needs for that.

use super::catch_up::MAX_STEPS;
use super::evaluation::evaluate;
use super::inputs;
use super::rule::RuleRun;
use super::scope::Scope;
use crate::book::MAX_IN_ORDER;
use crate::client::missing_input::MISSED;
use crate::clock::now;
use crate::results::history::{Past, StoredGap, former_labels, gap_labels, progress_labels, rule_of};
use crate::status::Health;
use crate::status::gaps::Gap;
use farview_model::{Labels, TimeRange};
use farview_rules::{AffectedResults, Rule, RuleState, Saved, Unknown};
use farview_storeapi::corrections::{INTERVAL_LABEL, METRIC_LABEL, OFFSET_LABEL};
use std::collections::HashSet;
use std::sync::Arc;

/// Maximum number of past times at which a rule is evaluated again for the annotations of its restored alerts.
const MAX_REPEATED: usize = 8;

impl RuleRun {
    /// Returns whether the stored past of the rule is still worth reading.
    pub(super) fn awaits_past(&mut self, scope: &Scope) -> bool {
        if scope.shared.history.lacks_journal() {
            self.new_since = self.new_since.map(|since| self.first_time.map_or(since, |_| now()));
        }
        let patience = scope.shared.restore.outage_tolerance.max(MAX_IN_ORDER);
        let is_over = |since: &mut i64| self.first_time.is_some() && now() - *since > patience;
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
        self.check_names(scope);
        self.follow_schedule(scope);
        self.end_waiting_series(scope);
        self.follow_offset(scope);
        self.publish();
    }

    /// Returns the last evaluation time whose results the journal may have already, with other labels or from another offset. A rule that
    /// [awaits the journal](Self::awaits_journal) does not store these. It evaluates them again if the journal lacks them.
    pub(super) fn last_uncertain(&self, scope: &Scope) -> i64 {
        // Its first time is always among them, so that a gap ends the series with other labels.
        let span = if self.lacked_journal { (scope.group().query_offset + 1).min(scope.shared.catch_up) } else { 0 };
        self.first_time.map_or(i64::MAX, |first| scope.group().schedule.latest(first + span - 1))
    }

    /// Takes over the cursor, the gaps and the alerts.
    pub(super) fn resume(&mut self, scope: &Scope, past: &Past) {
        let rule = Arc::clone(self.state.rule());
        let began = self.new_since.take().unwrap_or_else(now);
        if self.lacked_journal && rule.alerting.is_none() {
            self.gaps.expire(self.last_uncertain(scope).saturating_add(scope.group().schedule.interval));
            self.replays.clear();
        }
        if let Some(first) = self.first_time {
            self.resume_after(scope, past, first);
        }
        let next = self.first_time.unwrap_or_else(|| self.resume_cursor(scope, past, began));
        self.marks.extend(past.marks.iter().filter(|mark| rule_of(mark) == Some(&rule.name)).cloned());
        self.marks.iter().filter_map(|mark| mark.get(METRIC_LABEL)).for_each(|name| self.add_name(scope, name));
        self.resume_holds(scope, past);
        self.old_series = past.old_series.as_ref().map(|old| Box::new(old.of_rule(&rule)));
        if let Some(first) = self.first_time {
            // The new series exist already, so the old ones have to end at once.
            self.queue(scope, first, Vec::new(), true);
        }
        let former_names = past.former_names(scope.group(), &rule.name);
        self.resume_alerts(scope, (&past.alerts, &former_names), next, self.lacked_journal);
        if rule.alerting.is_none() {
            self.resume_series(scope, past);
        }
        self.follow_offset(scope);
        self.rebuild_unstored(scope, past, next);
    }

    /// Returns the other rules with the same name.
    pub(super) fn namesakes<'a>(&self, scope: &'a Scope) -> Vec<&'a Rule> {
        let others = self.entry(scope).namesakes.iter().filter(|number| **number != self.number);
        others.map(|number| &*scope.board.book.rules[*number].rule).collect()
    }

    /// Forgets the uncertain alerts that another rule has found in its own result. That rule also ends their series.
    pub(super) fn leave_alerts_to_namesakes(&mut self, scope: &Scope, t: i64) {
        if !self.state.alerts().any(|alert| alert.is_uncertain) {
            return;
        }
        for status in self.entry(scope).namesakes.iter().filter_map(|number| scope.board.rules[*number].as_ref()) {
            let status = status.lock();
            let found: HashSet<_> =
                status.alerts.iter().filter(|alert| !alert.is_uncertain).map(|alert| &alert.labels).collect();
            self.state.remove_uncertain(&scope.context(t), |labels| found.contains(labels));
        }
    }

    /// Continues at the stored cursor, or else at the time at which the rule `began`. Returns the next evaluation time.
    fn resume_cursor(&mut self, scope: &Scope, past: &Past, began: i64) -> i64 {
        let schedule = scope.group().schedule;
        let evaluated = past.cursor(&self.state.rule().name);
        let cursor = evaluated.unwrap_or(schedule.latest(past.of_other_groups.unwrap_or(began)));
        self.affected = self.resume_gaps(scope, past, cursor, 0);
        self.affected_by_query = self.affected.clone();
        let unloaded_until = past.unloaded_until.filter(|_| self.state.rule().alerting.is_some());
        let cursor = unloaded_until.map_or(cursor, |time| schedule.latest(time));
        self.status.lock().cursor = Some(cursor);
        self.query_offset = past.query_offset;
        let has_skipped = self.skip(scope, schedule.latest(now()) - scope.shared.catch_up.min(MAX_IN_ORDER) - 1, false);
        if let Some(last) = self.cursor().filter(|_| has_skipped) {
            self.add_unsent_times(scope, schedule.next(cursor), last);
        }
        self.is_taken_over = evaluated.is_some() && !has_skipped && unloaded_until.is_none();
        schedule.next(self.cursor().unwrap_or(cursor))
    }

    /// Makes a gap of the times between the stored results and those of this process, which has evaluated the rule from `first` on.
    fn resume_after(&mut self, scope: &Scope, past: &Past, first: i64) {
        let group = scope.group();
        let evaluated = past.cursor(&self.state.rule().name);
        let change = evaluated.and(past.query_offset).map_or(0, |previous| group.query_offset - previous);
        let stored = evaluated.or(past.of_other_groups).unwrap_or(group.schedule.previous(first)) + change;
        let cursor = self.cursor().unwrap_or(first);
        let is_recording = self.state.rule().alerting.is_none();
        self.resume_gaps(scope, past, if is_recording { stored } else { stored.min(cursor) }, change);
        self.unwritten = TimeRange::new(group.schedule.next(stored), self.last_uncertain(scope).min(cursor));
        self.unrestored = TimeRange::new(first, cursor);
        let last = if self.entry(scope).has_hysteresis() { cursor } else { self.unwritten.maxt };
        self.add_gap(scope, Gap::new(self.unwritten.mint, last, AffectedResults::total(MISSED)));
        // The previous process may have been down in these times.
        self.add_unsent_times(scope, self.unwritten.mint, group.schedule.previous(first));
        let mut status = self.status.lock();
        status.kept.remove_until(stored);
        if stored > cursor {
            self.stored_until = self.stored_until.max(Some(stored - group.query_offset));
            status.cursor = Some(if is_recording { stored } else { cursor });
        }
    }

    /// Takes over the alerts of another process. `next` is the first evaluation time of this one. With `ignores_age`, the bucket has failed
    /// since they were stored. That process may have gone on, so `--for-outage-tolerance` does not apply.
    pub(super) fn resume_alerts(
        &mut self,
        scope: &Scope,
        (saved, former_names): (&Saved, &[&str]),
        next: i64,
        ignores_age: bool,
    ) {
        let mut limits = scope.shared.restore;
        if ignores_age {
            limits.outage_tolerance = i64::MAX;
        }
        let rule = Arc::clone(self.state.rule());
        if !former_names.is_empty()
            || saved
                .states
                .iter()
                .chain(&saved.foreign_states)
                .any(|one| one.labels.get("alertname") == Some(&rule.name))
        {
            let namesakes = self.namesakes(scope);
            let restore = |state: &mut RuleState, next| {
                state.restore(&scope.context(next), saved, &namesakes, &limits);
                state.restore_former(&scope.context(next), saved, &namesakes, former_names, &limits);
            };
            // The times since the last evaluation do not count for the present, but they do when the gap is filled.
            if let Some(first) = self.gaps.iter().next().map(|gap| gap.first) {
                let mut earlier = RuleState::new(Arc::clone(&rule));
                restore(&mut earlier, first);
                let mut state = earlier.rewound(first);
                state.add_series(earlier.series().iter().cloned());
                self.replays.insert(first, state);
            }
            if self.first_time.is_some() {
                let mut earlier = RuleState::new(Arc::clone(&rule));
                restore(&mut earlier, next);
                if !self.gaps.is_empty() && self.entry(scope).has_hysteresis() && !self.entry(scope).has_feedback() {
                    // The gap shows which of the others are still kept firing.
                    earlier.remove_alerts(|labels| !self.affected.affects(labels));
                }
                earlier.restart_keep_firing();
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
    /// `shift` is added to the stored times.
    fn resume_gaps(&mut self, scope: &Scope, past: &Past, cursor: i64, shift: i64) -> AffectedResults {
        let rule = self.state.rule();
        let is_of_namesake = |id: i64| id != rule.id() && self.namesakes(scope).iter().any(|other| other.id() == id);
        let mut starts = Vec::from_iter(past.gaps.iter().filter(|gap| gap.rule == rule.name));
        starts.retain(|gap| !gap.rule_id.is_some_and(is_of_namesake));
        self.is_new &= starts.is_empty();
        if rule.alerting.is_some() {
            let former_names = past.former_names(scope.group(), &rule.name);
            starts.extend(past.gaps.iter().filter(|gap| former_names.contains(&&*gap.rule)));
        }
        starts.sort_by_key(|gap| gap.before);
        let schedule = scope.group().schedule;
        let mut affected = AffectedResults::default();
        for (at, StoredGap { pattern, before, .. }) in starts.iter().enumerate() {
            affected = affected.union(&AffectedResults::from_iter([pattern.clone()]));
            let last = starts.get(at + 1).map_or(cursor, |next| cursor.min(next.before + shift));
            let gap = Gap::new(schedule.next(before + shift), schedule.latest(last), affected.clone());
            self.note_silences(&gap);
            self.add_gap(scope, gap);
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
            drop(
                evaluate(&mut then, scope, self.number, time, answer.samples, &mut AffectedResults::default(), None)
                    .await,
            );
            match rule.alerting {
                None => self.state.add_series(then.series().iter().cloned()),
                Some(_) => self.state.refresh(&then),
            }
        }
        self.is_taken_over = false;
    }

    /// Returns the series that describe what the rule lacks up to `latest`, each with the last time before that. Those that have ended have no time.
    pub(super) fn marks(&mut self, scope: &Scope, latest: i64) -> Vec<(Labels, Option<i64>)> {
        let group = scope.group();
        let name = &self.state.rule().name;
        let entry = self.entry(scope);
        // Receivers announce these marks of a ruler with remote write as a backlog.
        let is_announced = scope.shared.history.recent.is_none();
        let is_waiting = is_announced && self.is_stalled();
        let behind = self
            .cursor()
            .filter(|cursor| *cursor < latest || is_waiting)
            .map(|cursor| (progress_labels(&group.id, name), Some(cursor)));
        // A group is often slow just before its process dies. One that is always slow must not leave more than a query to the next process.
        let recent = latest.saturating_sub(group.schedule.interval.saturating_mul(MAX_STEPS));
        let gaps = self.gaps.iter().filter(|gap| !gap.is_skipped || gap.last >= recent).flat_map(|gap| {
            let before = Some(group.schedule.previous(if gap.is_skipped { gap.first.max(recent) } else { gap.first }));
            let is_labelled = gap.is_skipped && is_announced;
            let skipped =
                Labels::from_pairs(is_labelled.then_some((farview_storeapi::SenderInfo::SKIPPED_LABEL, "true")));
            gap.affected
                .patterns()
                .iter()
                .map(move |pattern| (gap_labels(&group.id, entry, pattern).with(&skipped), before))
        });
        let timing = [(OFFSET_LABEL, group.query_offset), (INTERVAL_LABEL, group.schedule.interval)];
        let timing = timing.into_iter().filter(|(_, millis)| is_announced && *millis > 0);
        let metric = (entry.stored.name != *name).then(|| (METRIC_LABEL, entry.stored.name.clone()));
        let details = Labels::from_pairs(timing.map(|(name, millis)| (name, millis.to_string())).chain(metric));
        let mut marks =
            Vec::from_iter(behind.into_iter().chain(gaps).map(|(labels, time)| (labels.with(&details), time)));
        let waiting = marks.clone();
        for other in &self.status.lock().other_names {
            let metric = Labels::from_pairs([(METRIC_LABEL, other)]);
            marks.extend(waiting.iter().map(|(labels, time)| (labels.with(&metric), *time)));
        }
        let names = self.state.alerts().filter_map(|alert| alert.labels.get("alertname"));
        let mut former_names: HashSet<_> = names.filter(|former| former != name).collect();
        // It has no gap for the alerts of a silent agent, and the next process may have renamed it.
        former_names.extend(self.state.alerts().any(|alert| alert.unanswered.is_some()).then_some(name.as_str()));
        marks.extend(former_names.iter().map(|former| (former_labels(&group.id, name, former), Some(latest))));
        marks.extend(self.hold_marks(scope));
        let before = std::mem::replace(&mut self.marks, marks.iter().map(|(labels, _)| labels.clone()).collect());
        marks.extend(before.into_iter().map(|labels| (labels, None)));
        marks
    }
}
