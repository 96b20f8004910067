//! One rule of a running group, and its evaluation for the current time.

use super::evaluation::evaluate;
use super::inputs::{self, Inputs};
use super::other_rulers;
use super::refused;
use super::scope::Scope;
use super::sent::SentAlerts;
use super::visibility::Visibility;
use crate::book::{LOOKBACK, MAX_IN_ORDER, RuleEntry};
use crate::client::missing_input::{MISSED, MissingInput, QUERY_SERVICE};
use crate::client::{Answer, Failure, Query};
use crate::clock::now;
use crate::notifier::late::AlertId;
use crate::plan::{Plan, Unusable};
use crate::results::earlier::EarlierResults;
use crate::results::holds::PostedAlert;
use crate::results::old_series::OldSeries;
use crate::status::gaps::{Gap, Gaps};
use crate::status::{Attempt, Health, Incomplete, RuleStatus, Visible};
use farview_model::{Labels, TimeRange, is_stale_nan};
use farview_rules::{AffectedResults, Alert, Output, Pattern, Rule, RuleState, Sample, Strategy};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use tokio::time::Instant;

/// Maximum time for which a rule waits for an answer without parts of write requests, in ms. A receiver may stay overloaded.
const MAX_WAIT_FOR_WRITES: i64 = 30_000;

/// The circumstances of a pass over the rules.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pass {
    /// Whether the interval has no time for another pass.
    pub(super) is_last: bool,
    /// Whether there is still time to wait for data that have just gone missing.
    pub(super) is_patient: bool,
    pub(super) may_catch_up: bool,
}

/// The outcome of an attempt to evaluate the current time.
pub(super) enum Step {
    /// With the number of samples.
    Done(usize),
    Later,
    /// The past comes first. These sources have returned.
    CatchUp(Vec<Arc<str>>),
}

/// Maximum age of the times that are evaluated again for a late backlog, in ms. Receivers know of a silent agent for no longer.
pub(super) const MAX_BACKLOG_AGE: i64 = 3 * 3_600_000;

/// The evaluation times that a [rebuild](super::rebuild) has left, in ms, and the state after those before.
pub(super) struct Rebuild {
    pub(super) next: i64,
    pub(super) last: i64,
    pub(super) state: RuleState,
    /// The sources whose samples end at some time.
    pub(super) outages: Vec<MissingInput>,
    /// Whether it adds to the stored past. Otherwise it stands in for that, and ends when that has been read.
    pub(super) adds_to_past: bool,
}

/// The series that a recording rule had when it was [changed](super::edits) with gaps. Its expression no longer tells them.
pub(super) struct Outdated {
    /// The last evaluation time before the change, in ms.
    pub(super) until: i64,
    /// The gaps at that time.
    pub(super) gaps: Gaps,
    pub(super) series: HashSet<Labels>,
    /// Whether those that waited for their data have got stale markers.
    pub(super) is_marked: bool,
}

pub(crate) struct RuleRun {
    /// Its number in the book.
    pub(crate) number: usize,
    pub(crate) state: RuleState,
    pub(crate) plan: Option<Plan>,
    pub(crate) status: Arc<Mutex<RuleStatus>>,
    pub(super) gaps: Gaps,
    pub(super) sent: SentAlerts,
    /// The alerts that it has sent late, and that must not be resolved yet.
    pub(super) held: HashMap<AlertId, Option<PostedAlert>>,
    /// Whether the stored progress lacks one of these.
    pub(super) has_new_hold: bool,
    /// The last time at which it has got a gap for missing data, in ms.
    pub(super) lacked_data_at: Option<i64>,
    /// The results that may be wrong in the last evaluation.
    pub(super) affected: AffectedResults,
    /// The results for which the last query itself lacked data. Gaps of these are not worth a query.
    pub(super) affected_by_query: AffectedResults,
    /// The time up to which the data have arrived that the last query lacked, if all of them are those of senders. In ms.
    pub(super) delivered_until: Option<i64>,
    /// The last time whose results the destination has lost and that has become a gap, in ms.
    pub(super) lost_until: i64,
    /// See [`Visible::repeated_until`].
    pub(super) repeated_until: i64,
    /// The time without a refusal after which it sends [refused](super::refused) results again, in ms.
    pub(super) repeat_delay: i64,
    /// The states with which gaps begin, by their first times.
    pub(super) replays: HashMap<i64, RuleState>,
    /// The time at which an unfinished fill goes on, in ms. The times before it may still be a gap for another source.
    pub(super) next_to_fill: Option<i64>,
    /// The time since which it waits for the state that another process has left, in ms.
    pub(super) new_since: Option<i64>,
    /// The first time that this process has evaluated, in ms.
    pub(super) first_time: Option<i64>,
    /// Whether another process has made the last evaluation, so that the state lacks what is not stored.
    pub(super) is_taken_over: bool,
    /// The recording rule whose place it has taken before that was evaluated. The last results of the other process have its labels.
    pub(super) replaced: Option<Arc<Rule>>,
    pub(super) outdated: Option<Box<Outdated>>,
    pub(super) old_series: Option<Box<OldSeries>>,
    pub(super) earlier_results: Option<Box<EarlierResults>>,
    /// The interval to which the gaps refer, in ms.
    pub(super) interval: Option<i64>,
    /// The offset to which the cursor and the gaps refer, in ms.
    pub(super) query_offset: Option<i64>,
    /// The time of the last result with another [offset](super::offset), in ms.
    pub(super) stored_until: Option<i64>,
    /// The evaluation times between the stored progress and the start of this process. They have no samples of `ALERTS`.
    pub(super) unwritten: TimeRange,
    /// The times that this process has evaluated without the stored alerts. `ALERTS` lacks those whose data were missing.
    pub(super) unrestored: TimeRange,
    /// The times from the start of an outage to the end of the rebuild. Alerts that began then were first sent at the end.
    pub(super) unsent: TimeRange,
    /// The last times for which it has reported results with [names](super::renamed) that were not announced.
    pub(super) unannounced: TimeRange,
    /// See [`Visible::is_new`].
    pub(super) is_new: bool,
    /// Whether it has begun without its past.
    pub(super) is_rebuilt: bool,
    /// Whether the reason for that was a journal that could not be read.
    pub(super) lacked_journal: bool,
    pub(super) rebuild: Option<Box<Rebuild>>,
    /// Whether the last evaluation has not sent its firing alerts, because its time was over.
    holds_alerts: bool,
    /// The series about this rule that the stored progress of the group has.
    pub(super) marks: Vec<Labels>,
    pub(super) visibility: Visibility,
    /// The time since which complete results wait for [earlier ones](super::order), in ms.
    pub(super) deferred_since: Option<i64>,
    /// The time up to which it has got gaps for the [late backlogs](super::late_backlogs), in ms.
    pub(super) backlogs_until: i64,
    /// The times of the last gaps that it [evaluates again](Self::replay_since).
    pub(super) backlog_times: TimeRange,
    /// Whether such a gap is new. It is filled before the present, in which a pending alert could fire although it had healed.
    pub(super) has_late_backlog: bool,
    /// The alerts that may have [ended too early](super::early_ends), by the times of their ends.
    pub(super) recent_ends: BTreeMap<i64, Vec<Alert>>,
    /// The first time at which each of the missing senders has had a gap, in ms.
    pub(super) silent_since: BTreeMap<Pattern, i64>,
    pub(super) is_slow: bool,
    /// The first time that it has skipped in a slow group, if it is an alerting rule. In ms.
    pub(super) skipped_since: Option<i64>,
    /// The time since which each answer may have had a part of a write request, in ms.
    parts_since: Option<i64>,
}

impl RuleRun {
    pub(crate) fn new(rule: Arc<Rule>) -> Self {
        Self {
            number: 0,
            state: RuleState::new(rule),
            plan: None,
            status: Arc::default(),
            gaps: Gaps::default(),
            sent: SentAlerts::default(),
            held: HashMap::new(),
            has_new_hold: false,
            lacked_data_at: None,
            affected: AffectedResults::default(),
            affected_by_query: AffectedResults::default(),
            delivered_until: None,
            lost_until: 0,
            repeated_until: 0,
            repeat_delay: 0,
            replays: HashMap::new(),
            next_to_fill: None,
            new_since: Some(now()),
            first_time: None,
            is_taken_over: false,
            replaced: None,
            outdated: None,
            old_series: None,
            earlier_results: None,
            interval: None,
            query_offset: None,
            stored_until: None,
            unwritten: TimeRange::EMPTY,
            unrestored: TimeRange::EMPTY,
            unsent: TimeRange::EMPTY,
            unannounced: TimeRange::EMPTY,
            is_new: true,
            is_rebuilt: false,
            lacked_journal: false,
            rebuild: None,
            holds_alerts: false,
            marks: Vec::new(),
            visibility: Visibility::default(),
            deferred_since: None,
            // The previous owner of its group may not have seen the last ones.
            backlogs_until: now() - 60_000,
            backlog_times: TimeRange::EMPTY,
            has_late_backlog: false,
            recent_ends: BTreeMap::new(),
            silent_since: BTreeMap::new(),
            is_slow: false,
            skipped_since: None,
            parts_since: None,
        }
    }

    /// Drops the state, so that it is restored as after a start.
    pub(super) fn reset(&mut self) {
        *self.status.lock() = RuleStatus::default();
        let number = self.number;
        let plan = self.plan.take();
        let status = Arc::clone(&self.status);
        *self = Self { number, plan, status, ..Self::new(Arc::clone(self.state.rule())) };
    }

    pub(crate) fn cursor(&self) -> Option<i64> {
        self.status.lock().cursor
    }

    pub(super) fn is_due(&self, t: i64) -> bool {
        self.cursor().is_some_and(|cursor| cursor < t)
    }

    /// Returns whether it has something to do between two evaluations.
    pub(super) fn has_work(&self) -> bool {
        !self.gaps.is_empty()
            || self.new_since.is_some()
            || self.rebuild.is_some()
            || self.visibility.is_pending()
            || self.skipped_since.is_some()
    }

    /// Returns whether the last attempt has left the rule behind.
    pub(super) fn is_stalled(&self) -> bool {
        let status = self.status.lock();
        matches!(&status.health, Health::Incomplete(cause) if !cause.is_evaluated && status.cursor < Some(cause.since))
    }

    pub(super) fn entry<'a>(&self, scope: &'a Scope) -> &'a RuleEntry {
        &scope.board.book.rules[self.number]
    }

    pub(super) fn set_incomplete(&mut self, missing_inputs: Vec<MissingInput>, since: i64, is_evaluated: bool) {
        let mut status = self.status.lock();
        let since = if let Health::Incomplete(before) = &status.health { before.since } else { since };
        status.health = Health::Incomplete(Arc::new(Incomplete { missing_inputs, since, is_evaluated }));
    }

    /// Assumes that these sources have returned.
    pub(super) fn forget(&mut self, sources: &[Arc<str>]) {
        for affected in [&mut self.affected, &mut self.affected_by_query].into_iter().filter(|_| !sources.is_empty()) {
            *affected =
                affected.patterns().iter().filter(|pattern| !sources.contains(&pattern.source)).cloned().collect();
            self.gaps.wake();
        }
    }

    pub(super) async fn query(&self, scope: &Scope, t: i64, inputs: &Inputs) -> Result<Answer, Failure> {
        let shared = &scope.shared;
        let earlier = self.earlier(scope, t);
        let t = t - scope.group().query_offset;
        let prepared = inputs.prepare(scope).await?;
        let is_plain = earlier.is_none() && prepared.is_empty() && !inputs.reads_unlisted;
        if let Some(plan) = self.plan.as_ref().filter(|_| is_plain) {
            match plan.evaluate(&shared.client, t).await {
                Ok(samples) => return Ok(Answer { samples, ..Answer::default() }),
                Err(Unusable::Unavailable(text)) => return Err(Failure::Unavailable(text)),
                Err(Unusable::Separately | Unusable::Lasting) => {}
            }
        }
        let query = Query::instant("rule", earlier.unwrap_or(&self.state.rule().expr), t);
        let mut answer = shared.client.query(prepared.add_to(query)).await?;
        inputs.correct(&mut answer, &prepared, scope);
        Ok(answer)
    }

    /// Returns the expression to use instead of that of the rule, if a later rule that it reads has been evaluated for the time `t`.
    pub(super) fn earlier<'a>(&self, scope: &'a Scope, t: i64) -> Option<&'a str> {
        let entry = &scope.board.book.rules[self.number];
        let mut followers = entry.followers.iter().filter_map(|number| scope.board.rules[*number as usize].as_ref());
        entry
            .earlier
            .as_deref()
            .filter(|_| followers.any(|status| status.lock().cursor >= Some(t)) || self.is_taken_over)
    }

    /// Tries to evaluate the rule for the current time `t`.
    pub(super) async fn advance(&mut self, scope: &Scope, t: i64, pass: Pass) -> Step {
        let began = now();
        let clock = Instant::now();
        let step = self.try_advance(scope, t, pass).await;
        if !matches!(step, Ok(Step::CatchUp(_))) {
            let seconds = clock.elapsed().as_secs_f64();
            scope.shared.metrics.evaluation_duration.observe(seconds);
            self.status.lock().attempt = Attempt { began: Some(began), seconds };
        }
        step.unwrap_or_else(|missing_inputs| {
            self.set_incomplete(
                missing_inputs,
                self.cursor().map_or(t, |cursor| scope.group().schedule.next(cursor)),
                false,
            );
            Step::Later
        })
    }

    async fn try_advance(&mut self, scope: &Scope, t: i64, pass: Pass) -> Result<Step, Vec<MissingInput>> {
        let group = scope.group();
        let entry = self.entry(scope);
        let may_catch_up = pass.may_catch_up && self.is_due(group.schedule.previous(t));
        let (is_healthy, was_partial) = match &self.status.lock().health {
            Health::Incomplete(cause) => (false, cause.is_evaluated),
            health => (matches!(health, Health::Ok), false),
        };
        if may_catch_up && is_healthy || pass.may_catch_up && std::mem::take(&mut self.has_late_backlog) {
            return Ok(Step::CatchUp(Vec::new()));
        }
        if group.strategy == Strategy::Abort {
            let missing_inputs = inputs::missing_inputs(scope, self.number, t, true);
            if !missing_inputs.is_empty() {
                return Err(missing_inputs);
            }
        }
        self.recheck_ends(scope, t).await;
        let this = &*self;
        let read = || async move {
            let inputs = inputs::of_present(scope, this.number, t);
            (this.query(scope, t, &inputs).await, inputs)
        };
        let ((answer, mut inputs), uncorrected) = self.with_corrections(scope, TimeRange::new(t, t), read).await;
        let mut missing_inputs = [std::mem::take(&mut inputs.missing_inputs), uncorrected].concat();
        let (mut result, missing, has_warnings) = match answer {
            Err(Failure::Unavailable(text)) => {
                self.delivered_until = None;
                self.affected_by_query = AffectedResults::total(QUERY_SERVICE);
                return Err(vec![MissingInput::of(QUERY_SERVICE, text)]);
            }
            Err(Failure::Rejected(text)) => (Err(text), Vec::new(), false),
            Ok(answer) => {
                // A part of a request can give any quantile. After the loss of a receiver, that is over within seconds.
                let parts = answer.parts_of_writes();
                self.parts_since = parts.map(|_| self.parts_since.unwrap_or_else(now));
                if let Some(text) = parts.filter(|_| self.parts_since > Some(now() - MAX_WAIT_FOR_WRITES)) {
                    return Err(vec![MissingInput::of(QUERY_SERVICE, text)]);
                }
                let has_warnings = !answer.missing.is_empty() || answer.has_promql_warnings();
                (Ok(answer.samples), answer.missing, has_warnings)
            }
        };
        self.affected_by_query = self.affected_by(scope, &missing);
        self.delivered_until = missing.iter().map(MissingInput::delivered_until).min().flatten();
        missing_inputs.splice(..0, missing);
        let mut affected = self.affected_by(scope, &missing_inputs);
        // The outage seems to be over as long as a renamed input has no results.
        if !self.affected.is_empty() && inputs::reads_new_rule(scope, self.number) {
            affected = affected.union(&self.affected);
        }
        self.reopen_early_ends(scope, t, &missing_inputs, &affected);
        // Waiting in each interval of a long outage would only delay the alerts.
        let waits = match group.strategy {
            Strategy::Auto => pass.is_patient && !self.affected.covers(&affected),
            Strategy::Abort => !missing_inputs.is_empty(),
            Strategy::Warn => !missing_inputs.is_empty() && !pass.is_last && !was_partial,
        };
        if waits {
            return Err(missing_inputs);
        }
        let sources = self.affected.patterns().iter().map(|pattern| &pattern.source);
        let returned: Vec<_> =
            sources.filter(|source| affected.patterns().iter().all(|one| one.source != **source)).cloned().collect();
        if may_catch_up
            || pass.may_catch_up && (!returned.is_empty() || self.keeps_order(scope)) && !self.gaps.is_empty()
        {
            return Ok(Step::CatchUp(returned));
        }
        self.forget(&returned);
        scope.metrics.with_warnings.inc_by(has_warnings.into());
        let is_late = !pass.may_catch_up || self.is_due(group.schedule.previous(t));
        let selectors = other_rulers::selectors(entry, &missing_inputs);
        if let Ok(samples) = &mut result
            && !affected.is_empty()
            && !selectors.is_empty()
        {
            Box::pin(other_rulers::update(samples, scope, (entry, &selectors), t, &inputs, &affected)).await;
        }
        self.add_outage_so_far(scope, t, &missing_inputs, &affected).await;
        let applied = self.apply(scope, t, result, &affected, false).await;
        self.plan_resend(scope, t, applied.is_ok(), is_late);
        let unseen = inputs::unseen(scope, self.number, t);
        let is_evaluated = !affected.is_total() && unseen.is_empty();
        missing_inputs.extend(unseen.into_iter().chain(self.describe_wrong_inputs(scope, t)));
        self.affected = affected;
        self.replay_before_silences(scope);
        match &applied {
            Ok(_) if missing_inputs.is_empty() => self.status.lock().health = Health::Ok,
            Ok(_) => {
                scope.metrics.failures.inc_by((!is_evaluated).into());
                self.set_incomplete(missing_inputs, t, is_evaluated);
            }
            Err(error) => {
                let health = std::mem::replace(&mut self.status.lock().health, Health::Failed(error.as_str().into()));
                if !matches!(health, Health::Failed(before) if *before == **error) {
                    tracing::warn!(group = group.id, rule = entry.rule.name, error, "a rule has failed");
                }
            }
        }
        Ok(Step::Done(applied.unwrap_or(0)))
    }

    /// Sets the time at which the firing alerts are sent without an evaluation. `is_late` tells that times before `t` were missed.
    ///
    /// The result of a time that is already over is held back for a moment. Another member may have resolved the alert during a handover.
    fn plan_resend(&mut self, scope: &Scope, t: i64, is_applied: bool, is_late: bool) {
        let interval = scope.group().schedule.interval;
        let now = now();
        let period = scope.resend_period();
        let is_over = now - t >= interval;
        let was_held = std::mem::replace(&mut self.holds_alerts, is_over);
        let mut status = self.status.lock();
        status.resend_at = if !is_applied {
            // As in Prometheus, the alerts of a rule that fails are not sent again, and expire.
            i64::MAX
        } else if is_over {
            now.saturating_add(period / 2).min(if was_held { status.resend_at } else { i64::MAX })
        } else if is_late || was_held {
            0
        } else {
            t.saturating_add(period).saturating_add(period / 2)
        };
    }

    /// Returns the results that the strategy of the group does not use without these data.
    pub(super) fn affected_by(&self, scope: &Scope, missing_inputs: &[MissingInput]) -> AffectedResults {
        match (scope.group().strategy, missing_inputs.first()) {
            (Strategy::Warn, _) | (_, None) => AffectedResults::default(),
            (Strategy::Abort, Some(first)) => AffectedResults::total(&first.pattern.source),
            (Strategy::Auto, _) => inputs::affected(&scope.shared, self.entry(scope), missing_inputs),
        }
    }

    /// Evaluates the rule with the result of its query, and moves the cursor to `t`. Returns the number of samples.
    pub(super) async fn apply(
        &mut self,
        scope: &Scope,
        t: i64,
        result: Result<Vec<Sample>, String>,
        affected: &AffectedResults,
        is_past: bool,
    ) -> Result<usize, String> {
        if self.is_taken_over {
            Box::pin(self.repeat_last_evaluation(scope)).await;
        }
        let is_over = || is_past || now() - t >= scope.group().schedule.interval;
        // This is asked first, because the task must not be dropped between a change of the state and its notifications.
        let is_sent = self.state.rule().alerting.is_some()
            && (is_past || scope.shared.history.is_divided && is_over())
            && scope.has_progress(|past| past.has_sent(&self.state.rule().name, t)).await;
        self.leave_alerts_to_namesakes(scope, t);
        let missed = self.cursor().map(|cursor| scope.group().schedule.next(cursor)).filter(|next| *next < t);
        self.keep_state_before_gap(
            missed.or((!affected.is_empty() || self.state.rule().has_label_queries()).then_some(t)),
        );
        let affected = &self.deferred(scope, t, affected);
        let mut with_labels = affected.clone();
        let active = self.alerts_to_recheck(scope, t);
        let output = match result {
            Ok(samples) => evaluate(&mut self.state, scope, self.number, t, samples, &mut with_labels, None)
                .await
                .map_err(|error| error.to_string()),
            Err(error) => Err(error),
        };
        self.note_ends(t, active);
        if with_labels != *affected {
            self.affected_by_query = self.affected_by_query.union(&with_labels);
            self.delivered_until = None;
        }
        let shared = &scope.shared;
        let entry = self.entry(scope);
        let schedule = scope.group().schedule;
        self.skip(scope, schedule.previous(t), false);
        missed.into_iter().for_each(|first| self.add_unsent_times(scope, first, schedule.previous(t)));
        let gap = Gap::new(t, t, with_labels);
        self.note_silences(&gap);
        self.add_gap(scope, gap);
        self.first_time.get_or_insert(t);
        scope.metrics.evaluations.inc();
        let mut status = self.status.lock();
        (status.cursor, status.alerts) = (Some(t), self.state.alerts().cloned().collect());
        drop(status);
        let Output { mut samples, provisional, template_errors, template_expansions } = output.inspect_err(|_| {
            scope.metrics.failures.inc();
            scope.metrics.errors.inc();
            self.publish();
        })?;
        shared.metrics.template_expansions.inc_by(template_expansions);
        shared.metrics.template_failures.inc_by(template_errors.len() as u64);
        if let Some(error) = template_errors.first() {
            tracing::warn!(group = scope.group().id, rule = entry.rule.name, error, "a template has failed");
        }
        let mut notifications = self.state.notifications(&scope.context(t));
        if notifications.iter().any(|alert| alert.resolved) {
            // External labels and relabelling can give two alerts the same labels. The end of one must not resolve the other.
            let firing = self.state.alerts().filter(|alert| alert.fired_at.is_some());
            let firing: HashSet<_> = firing.map(|alert| shared.notifier.labels(&alert.labels)).collect();
            notifications.retain(|alert| !alert.resolved || !firing.contains(&shared.notifier.labels(&alert.labels)));
        }
        self.hold_early_ends(scope, t, &notifications);
        if !self.gaps.is_empty() {
            self.sent.add(&notifications);
        }
        // Of the past, only changes are sent. The alerts that still fire are sent when the rule has reached the present.
        let is_over = is_over();
        notifications.retain(|alert| !is_sent && (!is_over || alert.resolved || alert.starts_at >= t));
        self.send(scope, notifications);
        let count = samples.len();
        samples.extend(self.state.details(&scope.context(t)));
        samples.extend(self.state.owners(&scope.context(t), &self.namesakes(scope)));
        self.remove_repeated(&mut samples);
        if entry.rule.alerting.is_none() && !affected.is_empty() {
            self.keep_provisional(scope, t, provisional, affected);
        }
        self.store(scope, t, samples, is_past);
        self.publish();
        Ok(count)
    }

    /// Keeps the provisional results for the time `t`, with stale markers for the series that they no longer have.
    fn keep_provisional(&self, scope: &Scope, t: i64, mut samples: Vec<Sample>, affected: &AffectedResults) {
        self.learn_names(scope, &samples);
        let kept = &mut self.status.lock().kept;
        let previous = kept.last_provisional().iter().filter(|sample| !is_stale_nan(sample.value));
        let mut ended: HashSet<&Labels> = previous.map(|sample| &sample.labels).chain(self.state.series()).collect();
        samples.iter().for_each(|sample| _ = ended.remove(&sample.labels));
        let ended = ended.into_iter().filter(|labels| affected.affects(labels));
        samples.extend(ended.map(|labels| Sample::stale(labels.clone(), t - scope.group().query_offset)));
        kept.add(t, samples, true);
    }

    /// Queues the samples of the time `t`. Other rules get to know of them when queries have them.
    pub(super) fn store(&mut self, scope: &Scope, t: i64, mut samples: Vec<Sample>, is_past: bool) {
        let entry = self.entry(scope);
        if entry.rule.alerting.is_some() {
            samples.iter_mut().for_each(|sample| scope.shared.history.save_ignored_labels(sample));
        }
        self.keep_earlier_results(scope, t, &mut samples);
        let is_behind = scope.shared.output.is_behind();
        let is_wanted = self.is_input_of_rebuild(scope);
        let mut status = self.status.lock();
        let oldest = if is_wanted { 0 } else { status.cursor.unwrap_or(t) - entry.needed_past - LOOKBACK };
        let refusal = refused::in_memory(&scope.shared.output, entry, &status);
        let is_behind = is_behind || refusal.is_some_and(|one| one.times.maxt + scope.group().query_offset >= oldest);
        refusal.inspect(|one| status.kept.note_stored_before(one.times.mint + scope.group().query_offset));
        // Another ruler may read any recorded series.
        if entry.is_read || is_behind && entry.rule.alerting.is_none() {
            status.kept.add(t, samples.clone(), false);
        } else if self.gaps.is_empty() {
            status.kept = Default::default();
        }
        status.kept.trim(oldest, is_behind, if entry.is_read { 1 } else { scope.board.book.rules.len() });
        status.corrections.forget_if_older(now() - entry.needed_past - MAX_BACKLOG_AGE - LOOKBACK);
        drop(status);
        if !self.awaits_journal() || t > self.last_uncertain(scope) {
            self.queue(scope, t, samples, is_past);
        }
    }

    /// Passes the samples of the time `t` to the destination, with the stale markers of the old series that they replace.
    pub(super) fn queue(&mut self, scope: &Scope, t: i64, samples: Vec<Sample>, is_past: bool) {
        let entry = self.entry(scope);
        let group = scope.group();
        if self.learn_names(scope, &samples) && is_past {
            self.report_unannounced(scope, t);
        }
        let ended = self.old_series.as_mut().map(|old| old.take(t - group.query_offset, group.schedule.interval));
        self.old_series.take_if(|old| old.markers.is_empty());
        if entry.is_read {
            self.visibility.store(&scope.shared, samples, ended, is_past, is_past || entry.is_read_in_group);
        } else {
            scope.shared.output.replace(samples, ended, is_past);
        }
    }

    /// Waits until queries have the last results, if other rules need them.
    pub(super) async fn confirm(&mut self, scope: &Scope) {
        if self.visibility.is_pending() {
            Box::pin(self.visibility.wait(&scope.shared)).await;
            self.publish();
        }
    }

    /// Tells the rules that read the results how far they are, unless queries may lack some.
    pub(super) fn publish(&self) {
        if !self.visibility.is_pending() {
            let mut status = self.status.lock();
            let gaps = self.gaps.clone();
            let is_unseen = self.visibility.is_unseen();
            let until = status.cursor.unwrap_or(0);
            status.visible = Visible {
                until,
                gaps,
                is_slow: self.is_slow,
                is_unseen,
                is_new: self.is_new,
                awaits_journal: self.awaits_journal(),
                first_time: self.first_time,
                repeated_until: self.repeated_until,
            };
        }
    }

    /// Returns the age up to which gaps are filled, in ms.
    fn memory(&self, scope: &Scope) -> i64 {
        let catch_up = scope.shared.catch_up;
        let interval = scope.group().schedule.interval;
        let lacks_samples = self.gaps.iter().any(|gap| gap.first <= self.unwritten.maxt);
        let alerting =
            self.state.rule().alerting.as_ref().filter(|_| !lacks_samples && !self.entry(scope).has_hysteresis());
        alerting.map_or(catch_up, |alerting| catch_up.min(alert_memory(&self.gaps, alerting.hold, interval)))
    }

    pub(super) fn add_gap(&mut self, scope: &Scope, gap: Gap) {
        let is_alerting = self.state.rule().alerting.is_some();
        if !gap.unseen().is_empty() {
            self.lacked_data_at = Some(now());
        }
        if !is_alerting || self.memory(scope) > 0 && !gap.is_skipped {
            self.gaps.cover(gap, scope.group().schedule.interval);
        }
        if is_alerting {
            // An alert depends on all earlier times, so a source that returns is evaluated from the first gap on.
            self.gaps.join_all(self.next_to_fill);
        }
    }

    /// Has an alerting rule evaluate the times from `first` on again. The times before these tell the start of its pending alerts.
    pub(super) fn replay_since(&mut self, scope: &Scope, first: i64, affected: AffectedResults) {
        let Some((cursor, alerting)) = self.cursor().zip(self.state.rule().alerting.as_ref()) else { return };
        let first = scope.group().schedule.next(first - alerting.hold.min(MAX_BACKLOG_AGE));
        let earlier = if self.gaps.is_empty() { TimeRange::EMPTY } else { self.backlog_times };
        self.backlog_times = earlier.union(TimeRange::new(first, cursor));
        self.add_gap(scope, Gap::new(first, cursor, affected));
        self.replays.entry(first).or_insert_with(|| self.state.rewound(first));
    }

    /// Moves the cursor to `until` without evaluating the times before. Returns whether there were any.
    pub(super) fn skip(&mut self, scope: &Scope, until: i64, is_slow: bool) -> bool {
        let schedule = scope.group().schedule;
        let last = schedule.latest(until.max(0));
        let Some(first) = self.cursor().filter(|cursor| *cursor < last).map(|cursor| schedule.next(cursor)) else {
            return false;
        };
        if is_slow {
            scope.metrics.missed(first, last, schedule.interval);
            self.skipped_since = self.skipped_since.or(self.state.rule().alerting.as_ref().map(|_| first));
        }
        self.add_gap(scope, Gap { is_skipped: is_slow, ..Gap::new(first, last, AffectedResults::total(MISSED)) });
        self.status.lock().cursor = Some(last);
        true
    }

    /// Makes a gap of the times that are too old for an evaluation before `t`.
    pub(super) fn begin_interval(&mut self, scope: &Scope, t: i64, is_slow: bool) {
        let schedule = scope.group().schedule;
        let has_changed = std::mem::replace(&mut self.is_slow, is_slow) != is_slow;
        let oldest = if is_slow { t } else { t - scope.shared.catch_up.min(MAX_IN_ORDER) };
        let before = self.cursor();
        let has_skipped = self.skip(scope, oldest - 1, is_slow);
        if let Some((before, cursor)) = before.zip(self.cursor()).filter(|_| has_skipped && !is_slow) {
            self.add_unsent_times(scope, schedule.next(before), cursor);
            // The state of the alerts has to be stored, or it would soon be too old for a restore.
            scope.shared.output.push(self.state.abort(&scope.context(cursor)).samples, true);
        }
        let has_lost = self.add_lost_results(scope) | self.add_refused_results(scope);
        self.add_late_backlogs(scope);
        let expired = self.gaps.expire(schedule.next(t - self.memory(scope) - 1));
        self.outdated.take_if(|_| self.gaps.is_empty());
        let next = self.gaps.iter().map(|gap| gap.first).chain(self.cursor()).min().unwrap_or(0);
        self.earlier_results.take_if(|earlier| !earlier.reach(next - scope.group().query_offset, schedule.interval));
        self.sent.forget_before(self.gaps.iter().next().map_or(i64::MAX, |gap| gap.first));
        for (first, last) in expired.iter().filter(|_| self.state.rule().alerting.is_none()) {
            scope.metrics.missed(*first, schedule.latest(*last), schedule.interval);
        }
        if has_changed || has_skipped || has_lost || !expired.is_empty() {
            self.publish();
        }
    }

    /// Counts an interval in which the rule could not be evaluated.
    pub(super) fn end_interval(&self, scope: &Scope, t: i64) {
        if self.is_due(t) {
            scope.metrics.evaluations.inc();
            scope.metrics.failures.inc();
        }
    }
}

/// Returns the age up to which an alerting rule needs its gaps, in ms. They tell since when its alerts have been active. If a source was
/// missing, they also tell which alerts have fired without being sent.
fn alert_memory(gaps: &Gaps, hold: i64, interval: i64) -> i64 {
    if gaps.iter().any(|gap| !gap.unseen().is_empty()) {
        return i64::MAX;
    }
    hold.saturating_add(MAX_IN_ORDER.max(2 * interval))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alerting_rule_keeps_all_times_of_a_missing_source() {
        const DAY: i64 = 24 * MAX_IN_ORDER;
        let first_kept = |source: &str| {
            let mut gaps = Gaps::default();
            gaps.add(Gap::new(0, DAY, AffectedResults::total(source)), 10_000);
            gaps.expire(DAY - alert_memory(&gaps, 60_000, 10_000));
            gaps.iter().next().unwrap().first
        };
        assert_eq!(first_kept("west"), 0);
        assert_eq!(first_kept(MISSED), DAY - MAX_IN_ORDER - 60_000);
    }
}
