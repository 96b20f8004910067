//! Evaluates a rule for past times: those after its cursor, and those in its gaps.
//!
//! A ruler that was down, or that lacked a cluster, would leave holes in recorded series and restart the `for` of alerts. But the data of these
//! times exist or arrive later. So each rule remembers what it has not stored, and evaluates it with range queries.
//!
//! For example, the cluster `west` is away from 12:00 to 12:30. `sum by (cluster) (x)` stores the results of the other clusters on time, and
//! keeps a [`Gap`] for those of `west`. At 12:30, [`RuleRun::fill`] stores only these. After a restart, [`RuleRun::catch_up`] evaluates the
//! times after the cursor, for all results.
//!
//! The invariant: each result of a time up to the cursor is either stored or in a gap. It leaves the gap with complete data, or when it is too old.

use super::evaluation::evaluate;
use super::inputs;
use super::rule::RuleRun;
use super::scope::Scope;
use super::sent::changed_at;
use crate::book::RuleEntry;
use crate::client::{Answer, Failure, Query};
use crate::clock::now;
use crate::notifier::late::GROUP_WAIT;
use crate::status::Health;
use crate::status::gaps::Gap;
use farview_model::rules::AlertState;
use farview_model::{Labels, METRIC_NAME, TimeRange, is_stale_nan};
use farview_rules::{
    ALERT_STATE, ALERTS, AffectedResults, Alert, Notification, Pattern, RuleState, Sample, Strategy, Unknown,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum number of times in one range query.
pub(super) const MAX_STEPS: i64 = 120;
/// Up to this number of times, instant queries are used, which rules can share.
const MAX_INSTANT_STEPS: usize = 2;
/// In ms.
const DELIVERY_MARGIN: i64 = 1_000;
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

pub(super) enum CatchUpOutcome {
    Done,
    /// The group does not accept partial answers, and a time lacks data.
    Incomplete,
    Unavailable,
}

/// Returns whether a rule is evaluated for these times with one range query.
fn has_range_query(entry: &RuleEntry, times: &[i64]) -> bool {
    times.len() > MAX_INSTANT_STEPS && !entry.needs_instant_queries
}

/// Returns whether a series is that of `ALERTS` for a firing alert.
fn is_of_firing(series: &Labels) -> bool {
    series.metric_name() == ALERTS && series.get(ALERT_STATE) == Some(AlertState::Firing.name())
}

/// Returns whether the next evaluation of a rule may read one of its series. Others are not written twice, because Prometheus refuses a
/// whole request if one sample has another value than a stored one.
fn is_fed_back(entry: &RuleEntry, series: &Labels) -> bool {
    entry.has_feedback()
        && match series.metric_name() {
            ALERTS => is_of_firing(series),
            other => entry.rule.query.contains(other),
        }
}

impl RuleRun {
    /// Returns the answer for each time, or the reason why the query is refused. Returns `None` if no query service answers.
    pub(super) async fn answers(&self, scope: &Scope, times: &[i64]) -> Option<Vec<Result<Answer, String>>> {
        let Some((first, last)) = times.first().zip(times.last()) else { return Some(Vec::new()) };
        let read = || Box::pin(self.uncorrected_answers(scope, times));
        let (mut answers, uncorrected) = self.with_corrections(scope, TimeRange::new(*first, *last), read).await;
        answers.iter_mut().flatten().flatten().for_each(|answer| answer.missing.extend(uncorrected.iter().cloned()));
        answers
    }

    /// Like [`Self::answers`], with only those [corrections](super::corrections) that have been made already.
    pub(super) async fn uncorrected_answers(
        &self,
        scope: &Scope,
        times: &[i64],
    ) -> Option<Vec<Result<Answer, String>>> {
        let group = scope.group();
        let entry = self.entry(scope);
        scope.shared.output.wait_for_room().await;
        let Some((first, last)) = times.first().zip(times.last()) else { return Some(Vec::new()) };
        let inputs = inputs::of_past(scope, self.number, *first, *last);
        if has_range_query(entry, times) {
            let prepared = inputs.prepare(scope).await.ok()?;
            let query = Query::steps(
                self.earlier(scope, times[0]).unwrap_or(&entry.rule.expr),
                times[0] - group.query_offset,
                times.len(),
                group.schedule.interval,
            );
            if let Ok(mut steps) = scope.shared.client.query_steps(prepared.add_to(query)).await {
                steps.iter_mut().for_each(|answer| inputs.correct(answer, &prepared, scope));
                return Some(steps.into_iter().map(Ok).collect());
            }
        }
        let mut answers = Vec::new();
        for time in times {
            answers.push(match self.query(scope, *time, &inputs).await {
                Ok(answer) => Ok(answer),
                Err(Failure::Rejected(text)) => Err(text),
                Err(Failure::Unavailable(_)) => return None,
            });
        }
        Some(answers)
    }

    /// Evaluates the times after the cursor up to `last`. Other groups are waited for until `patience`.
    pub(super) async fn catch_up(&mut self, scope: &Scope, last: i64, patience: Instant) -> CatchUpOutcome {
        let schedule = scope.group().schedule;
        let aborts = scope.group().strategy == Strategy::Abort;
        let times: Vec<i64> = schedule.times(self.cursor().unwrap_or(last) + 1, last).collect();
        while !times.is_empty()
            && !aborts
            && Instant::now() < patience
            && inputs::awaits_other_group(scope, self.number, last)
        {
            sleep(CHECK_INTERVAL).await;
        }
        // Results that become visible during the query may not be in its answer.
        let missing_inputs: Vec<_> =
            times.iter().map(|time| inputs::missing_inputs(scope, self.number, *time, false)).collect();
        if aborts && missing_inputs.first().is_some_and(|first| !first.is_empty()) {
            return CatchUpOutcome::Incomplete;
        }
        let Some(answers) = self.answers(scope, &times).await else { return CatchUpOutcome::Unavailable };
        let cause = match &self.status.lock().health {
            Health::Incomplete(cause) if aborts && times.first() == Some(&cause.since) => Some(Arc::clone(cause)),
            _ => None,
        };
        if let Some(cause) = cause
            && answers[0].as_ref().is_ok_and(|answer| answer.missing.is_empty())
        {
            let returned =
                inputs::affected(&scope.shared, self.entry(scope), &cause.missing_inputs).patterns().to_vec();
            self.note_silences(&Gap::new(cause.since, cause.since, returned.iter().cloned().collect()));
            Box::pin(self.correct_early_results(scope, cause.since, returned)).await;
            Box::pin(self.recheck_ends_until(scope, cause.since, cause.since)).await;
        }
        for ((time, answer), mut missing_inputs) in times.into_iter().zip(answers).zip(missing_inputs) {
            let result = answer.map(|answer| {
                missing_inputs.extend(answer.missing);
                answer.samples
            });
            if aborts && !missing_inputs.is_empty() {
                return CatchUpOutcome::Incomplete;
            }
            let affected = self.affected_by(scope, &missing_inputs);
            self.add_outage_so_far(scope, time, &missing_inputs, &affected).await;
            // The status shows only the error of the current time.
            drop(self.apply(scope, time, result, &affected, true).await);
            scope.shared.metrics.caught_up.inc();
        }
        CatchUpOutcome::Done
    }

    /// Returns the gaps whose sources may have returned.
    pub(super) fn wanted_gaps(&self, scope: &Scope) -> impl Iterator<Item = &Gap> {
        let now = now();
        let delivered = self.last_delivered(scope);
        // The results would only fill the queue. A ruler without its journal needs them for the rules that read them.
        let has_room = self.state.rule().alerting.is_some()
            || !scope.shared.output.is_stalled()
            || self.is_rebuilt && scope.shared.output.lost().is_none();
        let has_data = move |gap: &Gap| !self.affected_by_query.covers(&gap.affected) || Some(gap.first) <= delivered;
        // Readers get the rebuilt series of alerts only while their times are a gap.
        let is_in_use = self.state.rule().alerting.is_some() && self.is_input_of_rebuild(scope);
        self.gaps.iter().filter(move |gap| has_room && !is_in_use && gap.retry.0 <= now && has_data(gap))
    }

    /// Returns the last evaluation time for which the senders that are behind have delivered.
    fn last_delivered(&self, scope: &Scope) -> Option<i64> {
        let group = scope.group();
        // A fill also reads the time after its last one, and the margin of a sender may have grown.
        let margin = group.schedule.interval + DELIVERY_MARGIN;
        self.delivered_until.map(|time| time.saturating_add(group.query_offset).saturating_sub(margin))
    }

    /// Lets other rules go on without the gaps that the group has no time to fill. Those whose source is still missing stay as they are.
    pub(super) fn give_up_gaps(&mut self, scope: &Scope) {
        for (first, last) in self.gaps.give_up(&self.affected) {
            scope.metrics.missed(first, last, scope.group().schedule.interval);
        }
        self.publish();
    }

    fn affected_by_inputs(&self, scope: &Scope, t: i64) -> AffectedResults {
        inputs::affected(&scope.shared, self.entry(scope), &inputs::missing_inputs(scope, self.number, t, false))
    }

    /// Returns the first of [`Self::wanted_gaps`] that does not wait for other rules. The times that a slow group has skipped come last.
    pub(super) fn ready_gap(&self, scope: &Scope) -> Option<&Gap> {
        let of_kind = |is_skipped: bool| self.wanted_gaps(scope).filter(move |gap| gap.is_skipped == is_skipped);
        of_kind(false).chain(of_kind(true)).find(|gap| {
            !self.affected_by_inputs(scope, gap.first).covers(&gap.affected)
                && (gap.unseen().is_empty() || !inputs::reads_new_rule(scope, self.number))
        })
    }

    /// Keeps the alerts that were active before the first gap, or else before the time `next`, at which one may begin. An alert that was
    /// pending then may fire within the gap, and the present forgets it when the data return.
    pub(super) fn keep_state_before_gap(&mut self, next: Option<i64>) {
        self.replays.retain(|first, _| self.gaps.iter().any(|gap| gap.first == *first));
        let first = self.gaps.iter().next().map(|gap| gap.first).or(next);
        if let Some(first) = first.filter(|_| self.state.rule().alerting.is_some()) {
            self.replays.entry(first).or_insert_with(|| self.state.rewound(first));
        }
    }

    /// Returns whether a series is that of `ALERTS` for a firing alert, which did not fire when `time` was first evaluated.
    fn is_late_alert(&self, series: &Labels, time: i64) -> bool {
        let known = || self.state.fired_since(&series.without(|name| [METRIC_NAME, ALERT_STATE].contains(&name)), time);
        is_of_firing(series) && known().is_none_or(|alert| alert.fired_at > Some(time))
    }

    /// Sends the alerts that began or ended at a time in a gap, unless the rule knew them. `affected` are the results that still lack data.
    fn send_late(
        &mut self,
        scope: &Scope,
        mut alerts: Vec<Notification>,
        time: i64,
        gap: &Gap,
        affected: &AffectedResults,
    ) {
        let unseen = gap.unseen();
        let period = scope.resend_period();
        // An alert that began only when its data returned may end before Alertmanager has notified anybody.
        let was_brief = |known: &Alert| {
            let fired_at = known.fired_at.unwrap_or(time);
            let fired_at = if self.unsent.contains(fired_at) { self.unsent.maxt } else { fired_at };
            let duration = known.resolved_at.unwrap_or_else(now) - fired_at;
            fired_at - time > GROUP_WAIT && duration < scope.shared.notifier.hold_time(fired_at - time, period)
        };
        let is_new = |alert: &Notification| match self.state.fired_since(&alert.labels, time) {
            Some(known) => !alert.resolved && was_brief(known),
            None => !self.sent.covers(alert),
        };
        // Until the stored past shows otherwise, the previous process has sent the alerts from before an outage.
        let was_sent = |alert: &Notification| self.new_since.is_some() && self.is_from_before_outage(alert);
        alerts.retain(|alert| changed_at(alert) == time && is_new(alert) && !was_sent(alert));
        let is_due = |alert: &Notification| unseen.affects(&alert.labels) && !affected.affects(&alert.labels);
        let (alerts, others): (Vec<_>, Vec<_>) = alerts.into_iter().partition(is_due);
        self.sent.withhold(others);
        let starts = self.sent.add_late(&alerts);
        self.send(scope, starts);
        self.send(scope, alerts);
    }

    /// Holds the alerts that fire in an `earlier` state at a time, and not in the present one. If the present continues such an alert, it is
    /// sent with its old start, and would not count as late. `lacked_data` tells the alerts that no other process can have sent.
    pub(super) fn hold_unsent(
        &self,
        scope: &Scope,
        earlier: &RuleState,
        time: i64,
        lacked_data: impl Fn(&Notification) -> bool,
    ) {
        let notifier = &scope.shared.notifier;
        for alert in earlier.firing(&scope.context(time)) {
            if now() - alert.starts_at > GROUP_WAIT
                && lacked_data(&alert)
                && self.state.fired_since(&alert.labels, time).is_none()
                && let Some(labels) = notifier.labels(&alert.labels)
            {
                notifier.hold(labels.hash64(), now() + notifier.hold_time(0, scope.resend_period()));
            }
        }
    }

    /// Continues the alerts of an `earlier` state, which has evaluated the times up to `until`. A pending alert can turn out to have fired at a
    /// skipped time. It is sent at once, because the next evaluation may end it.
    fn continue_alerts(&mut self, scope: &Scope, earlier: RuleState, until: i64, unknown: Unknown) {
        let has_fired = |state: &RuleState, alert: &Notification| state.fired_since(&alert.labels, until).is_some();
        let mut unsent = earlier.firing(&scope.context(until));
        unsent.retain(|alert| self.skipped_since.is_some_and(|first| first <= alert.starts_at));
        unsent.retain(|alert| !has_fired(&self.state, alert));
        self.state.continue_from(earlier, scope.group().schedule.next(until), unknown);
        unsent.retain(|alert| has_fired(&self.state, alert));
        self.send(scope, unsent);
    }

    /// Fills the times up to `last` of [`Self::ready_gap`].
    pub(super) async fn fill(&mut self, scope: &Scope, last: i64) {
        self.replay_before_silences(scope);
        let Some(gap) = self.ready_gap(scope).filter(|gap| gap.first <= last).cloned() else { return };
        let rule = Arc::clone(self.state.rule());
        let schedule = scope.group().schedule;
        let cursor = self.cursor().unwrap_or(0);
        let with_affected = |time| (time, self.affected_by_inputs(scope, time));
        let delivered = self.last_delivered(scope).filter(|_| self.affected_by_query.covers(&gap.affected));
        let last = delivered.map_or(last, |delivered| delivered.min(last));
        let own = schedule.times(gap.first, gap.last.min(last)).take(MAX_STEPS as usize).map(with_affected);
        let mut steps: Vec<(i64, AffectedResults)> =
            own.take_while(|(_, affected)| !affected.covers(&gap.affected)).collect();
        let (Some(&(first, _)), Some(&(until, _))) = (steps.first(), steps.last()) else {
            // A reload has changed the times of the group.
            return self.gaps.fill(
                &gap,
                vec![(gap.first, AffectedResults::default())],
                schedule.next(gap.first) - gap.first,
                now(),
            );
        };
        let entry = self.entry(scope);
        let earlier = self.replays.get(&first);
        let is_recording = rule.alerting.is_none();
        let ends_gap = schedule.next(until) > gap.last;
        // The times around the gap tell which series end at its first time, and after its last one.
        let before =
            (is_recording && earlier.is_none()).then(|| (schedule.previous(first), AffectedResults::default()));
        let mut state = earlier.map_or_else(|| self.state.rewound(first), RuleState::clone);
        steps.splice(..0, before);
        steps.extend((is_recording && ends_gap && until < cursor).then(|| with_affected(schedule.next(until))));
        let times: Vec<i64> = steps.iter().map(|(time, _)| *time).collect();
        let stored = Box::pin(self.stored_alerts(scope, &gap, &times)).await;
        let sent = has_range_query(entry, &times).then(Instant::now);
        let answers = if stored.is_some() { self.answers(scope, &times).await } else { None };
        let Some((answers, stored)) = answers.zip(stored) else {
            if !is_recording {
                // The later times need the state after these.
                return self.gaps.postpone(&gap, schedule.interval, now());
            }
            let left = schedule.times(first, until).map(|time| (time, gap.affected.clone())).collect();
            return self.gaps.fill(&gap, left, schedule.interval, now());
        };
        if let Some(Ok(answer)) = answers.get(1).filter(|_| is_recording && earlier.is_none()) {
            let lacking = self.affected_by(scope, &answer.missing).union(&steps[1].1);
            let is_back = |pattern: &&Pattern| lacking.patterns().iter().all(|other| other.source != pattern.source);
            let returned = gap.affected.patterns().iter().filter(is_back).cloned().collect();
            Box::pin(self.correct_early_results(scope, first, returned)).await;
        }
        let mut left = Vec::new();
        let mut results = Vec::new();
        // The state of an alert depends on all earlier times. If one of them lacks data, the later ones stay in the gap too.
        let previous = self.gaps.iter().find(|other| !is_recording && schedule.next(other.last) == first);
        let mut unsettled = previous.map(|other| gap.affected.intersection(&other.affected)).unwrap_or_default();
        for ((time, affected), answer) in steps.into_iter().zip(answers) {
            let mut affected = answer
                .as_ref()
                .map_or(AffectedResults::default(), |answer| affected.union(&self.affected_by(scope, &answer.missing)));
            if !is_recording && !unsettled.covers(&gap.affected.intersection(&affected)) {
                self.replays.insert(time, state.clone());
            }
            let cx = scope.context(time);
            let output = match answer {
                Ok(answer) => {
                    evaluate(&mut state, scope, self.number, time, answer.samples, &mut affected, sent).await.ok()
                }
                Err(_) => None,
            };
            let mut samples = output.filter(|_| time >= first).unwrap_or_default().samples;
            if time < first {
                state.add_series(self.outdated_before(first).into_iter().flatten().cloned());
            } else if let Some(ends) = self.outdated_after(until, time).filter(|_| time > until) {
                samples.retain(|sample| is_stale_nan(sample.value) || ends(&sample.labels));
                samples.iter_mut().for_each(|sample| *sample = Sample::stale(sample.labels.clone(), sample.t));
            }
            if !is_recording {
                self.state.refresh(&state);
                let mut alerts = state.notifications(&cx);
                alerts.retain(|alert| !stored.has(scope, alert));
                alerts.retain(|alert| !unsettled.affects(&alert.labels) || !self.sent.lacks_start(alert));
                self.send_late(scope, alerts, time, &gap, &affected);
                unsettled = unsettled.union(&gap.affected.intersection(&affected));
                affected = affected.union(&unsettled);
                let unseen = gap.unseen();
                samples.retain(|Sample { labels, value, .. }| {
                    let is_late =
                        || (unseen.affects(labels) || entry.has_feedback()) && self.is_late_alert(labels, time);
                    let is_input = is_fed_back(entry, labels) && !is_stale_nan(*value);
                    let was_unknown = self.unrestored.contains(time) && unseen.affects(labels) && is_of_firing(labels);
                    !affected.affects(labels) && (self.unwritten.contains(time) || was_unknown || is_input || is_late())
                });
                if time == self.unwritten.maxt {
                    // The first evaluation of this process did not know these series, so it has ended none of them.
                    let end = schedule.next(time) - scope.group().query_offset - 1;
                    let series =
                        state.series().iter().filter(|labels| !affected.affects(labels) && !is_fed_back(entry, labels));
                    samples.extend(series.map(|labels| Sample::stale(labels.clone(), end)));
                }
            }
            samples
                .retain(|sample| gap.affected.affects(&sample.labels) && (time <= until || is_stale_nan(sample.value)));
            results.extend((time >= first).then_some((time, samples)));
            left.extend((first..=until).contains(&time).then(|| (time, gap.affected.intersection(&affected))));
        }
        // An incident that lasts beyond these times may never get an end here.
        let mut firing = state.firing(&scope.context(until));
        firing.retain(|alert| scope.shared.notifier.extend_hold(alert, scope.resend_period()));
        self.send(scope, firing);
        scope.shared.metrics.caught_up.inc_by(left.len() as u64);
        self.gaps.fill(&gap, left, schedule.interval, now());
        let next = schedule.next(until);
        let is_filled = |alert: &&Alert| gap.affected.affects(&alert.labels) && !unsettled.affects(&alert.labels);
        // The later evaluations did not know the alerts of these times, so they could not continue them.
        if ends_gap && entry.has_hysteresis() && state.alerts().any(|alert| is_filled(&alert)) {
            let later = self.gaps.iter().find(|other| other.first >= next);
            let last = later.map_or(cursor, |other| schedule.previous(other.first));
            self.gaps.add(Gap::new(next, last, gap.affected.clone()), 0);
        }
        let begins_gap = |time: i64| !is_recording && self.gaps.iter().any(|gap| gap.first == time);
        self.replays.retain(|time, _| begins_gap(*time));
        self.next_to_fill = (!ends_gap || begins_gap(next)).then_some(next);
        if self.next_to_fill.is_some() {
            self.replays.insert(next, state);
        } else if !is_recording {
            let unseen = gap.unseen();
            let late = state.series().iter().filter(|labels| {
                is_fed_back(entry, labels) && until == cursor
                    || unseen.affects(labels) && self.is_late_alert(labels, next)
            });
            let late = Vec::from_iter(late.cloned());
            if until == cursor {
                self.state.add_series(late);
            } else {
                let stale = late.into_iter().map(|labels| Sample::stale(labels, next - scope.group().query_offset));
                results.push((next, stale.collect()));
            }
            // An alert does not end without its data, but the present may have seen its end before they went missing.
            let has_ended = |labels: &Labels| {
                self.state.fired_since(labels, i64::MIN).is_some_and(|known| known.resolved_at.is_some())
            };
            state.remove_alerts(|labels| unsettled.affects(labels) && has_ended(labels));
            self.hold_unsent(scope, &state, until, |alert| {
                let may_have_ended = unsettled.affects(&alert.labels) && self.is_from_before_outage(alert);
                unseen.affects(&alert.labels) && !may_have_ended
            });
            let is_settled = |labels: &Labels| unseen.affects(labels) && !unsettled.affects(labels);
            // Without the stored past, these times lack the alerts that have been kept firing since then.
            if self.new_since.is_none() || !entry.has_hysteresis() {
                self.state.correct_by(&state, next, until < cursor, is_settled);
            }
            if until == cursor && entry.has_hysteresis() {
                let is_unknown = |labels: &Labels| self.state.fired_since(labels, i64::MAX).is_none();
                let unknown =
                    Vec::from_iter(state.alerts().filter(is_filled).filter(|alert| is_unknown(&alert.labels)));
                self.state.adopt(unknown.into_iter());
            }
            self.continue_alerts(scope, state, until, if until == cursor { Unknown::Offer } else { Unknown::Drop });
        } else if until == cursor {
            self.state.add_series(state.series().iter().filter(|labels| gap.affected.affects(labels)).cloned());
        }
        results.into_iter().for_each(|(time, samples)| self.store(scope, time, samples, true));
        self.publish();
    }
}
