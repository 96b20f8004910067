//! Moves one rule forward: evaluates it for the current time, and first for the times that it has missed.

use super::probe::Probe;
use super::{Scope, context};
use crate::book::RuleEntry;
use crate::client::{Answer, Failure, Query};
use crate::history::Past;
use crate::now;
use crate::plan::{Plan, Unusable};
use crate::status::{Attempt, Health, Incomplete, RuleStatus};
use farview_rules::{EvalError, Output, Rule, RuleState, Sample, Strategy};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::time::Instant;

/// Maximum number of missed evaluations in one range query.
const MAX_STEPS: usize = 120;
/// Up to this number of missed evaluations, instant queries are used, which rules can share.
const MAX_INSTANT_STEPS: usize = 2;

pub(crate) struct RuleRun {
    /// Its number in the book.
    pub(crate) number: usize,
    pub(crate) state: RuleState,
    pub(crate) plan: Option<Plan>,
    pub(crate) status: Arc<Mutex<RuleStatus>>,
    /// Whether the stored progress of the group lists the rule as behind.
    pub(super) is_marked_behind: bool,
    /// Whether another process has written the last results, so that it is unknown which series need a stale marker.
    lacks_series: bool,
    /// Set until queries are known to have the last results.
    unconfirmed: Option<Box<Probe>>,
}

impl RuleRun {
    pub(crate) fn new(rule: Arc<Rule>) -> Self {
        Self {
            number: 0,
            state: RuleState::new(rule),
            plan: None,
            status: Arc::new(Mutex::new(RuleStatus { visible_until: Some(i64::MIN), ..RuleStatus::default() })),
            is_marked_behind: false,
            lacks_series: false,
            unconfirmed: None,
        }
    }

    pub(crate) fn cursor(&self) -> Option<i64> {
        self.status.lock().cursor
    }

    pub(super) fn is_due(&self, t: i64) -> bool {
        self.cursor().is_some_and(|cursor| cursor < t)
    }

    pub(super) fn is_incomplete(&self) -> bool {
        matches!(self.status.lock().health, Health::Incomplete(_))
    }

    fn entry<'a>(&self, scope: &'a Scope) -> &'a RuleEntry {
        &scope.board.book.rules[self.number]
    }

    /// Takes over the cursor and the alerts. Without a past, the rule begins after `began`.
    pub(super) fn resume(&mut self, scope: &Scope, past: &Past, began: i64) {
        let (schedule, rule) = (scope.group().schedule, Arc::clone(self.state.rule()));
        let behind = past.behind.get(&rule.name).copied();
        let evaluated = behind.or(past.evaluated);
        let cursor = evaluated.unwrap_or(schedule.latest(began));
        let cursor = cursor.max(schedule.latest(now().saturating_sub(scope.shared.catch_up)) - schedule.interval);
        if past.alerts.iter().any(|saved| saved.labels.get("alertname") == Some(&rule.name)) {
            let others = scope.board.book.rules.iter().enumerate().filter(|(number, _)| *number != self.number);
            let namesakes: Vec<&Rule> = others.map(|(_, other)| &*other.rule).filter(|o| o.name == rule.name).collect();
            self.state.restore(&scope.context(schedule.next(cursor)), &past.alerts, &namesakes, &scope.shared.restore);
        }
        (self.is_marked_behind, self.lacks_series) = (behind.is_some(), evaluated.is_some() && rule.alerting.is_none());
        let mut status = self.status.lock();
        (status.cursor, status.visible_until, status.health) = (Some(cursor), Some(cursor), Health::Unknown);
        status.alerts = self.state.alerts().cloned().collect();
        // The first evaluation gets some time, because the previous member may have resolved an alert without storing that.
        status.resend_at = now().saturating_add(schedule.interval.max(scope.shared.resend_delay));
    }

    pub(super) fn set_incomplete(&mut self, missing: Vec<String>, since: i64, is_evaluated: bool) {
        let mut status = self.status.lock();
        let since = if let Health::Incomplete(before) = &status.health { before.since } else { since };
        status.health = Health::Incomplete(Arc::new(Incomplete { missing, since, is_evaluated }));
    }

    /// Describes a rule whose results this one reads, if queries lack them for time `t`.
    fn waits_for(&self, scope: &Scope, t: i64) -> Option<String> {
        let (board, entry) = (&scope.board, self.entry(scope));
        if !entry.producers.is_empty() && scope.shared.output.is_stalled() {
            return Some("the results of the rules that it reads cannot be stored".to_owned());
        }
        entry.producers.iter().find_map(|number| {
            let (producer, status) = (&board.book.rules[*number as usize], board.rules[*number as usize].as_ref()?);
            let group = &board.book.groups[producer.group];
            // Another group may be evaluating the same time.
            let needed =
                if producer.group == entry.group { t } else { group.schedule.latest(t) - group.schedule.interval };
            let status = status.lock();
            status.visible_until.filter(|until| *until < needed)?;
            let name = &producer.rule.name;
            Some(match &status.health {
                Health::Incomplete(cause) if !cause.is_evaluated => {
                    format!("the rule {name} is not evaluated: {}", cause.missing.first().map_or("", String::as_str))
                }
                _ => format!("the query service does not have the latest results of the rule {name}"),
            })
        })
    }

    async fn query(&self, scope: &Scope, t: i64) -> Result<Answer, Failure> {
        let (shared, t) = (&scope.shared, t - scope.group().query_offset);
        if let Some(plan) = &self.plan {
            match plan.evaluate(&shared.client, &shared.engine, t).await {
                Ok(samples) => return Ok(Answer { samples, ..Answer::default() }),
                Err(Unusable::Unavailable(text)) => return Err(Failure::Unavailable(text)),
                Err(Unusable::Separately | Unusable::Lasting) => {}
            }
        }
        shared.client.query(Query::instant("rule", &self.state.rule().query, t)).await
    }

    /// Tries to evaluate the rule up to time `t`. Returns the number of samples for that time.
    pub(super) async fn advance(&mut self, scope: &Scope, t: i64, is_last_pass: bool) -> usize {
        let (began, clock) = (now(), Instant::now());
        let samples = self.try_advance(scope, t, is_last_pass).await;
        let seconds = clock.elapsed().as_secs_f64();
        scope.shared.metrics.evaluation_duration.observe(seconds);
        self.status.lock().attempt = Attempt { began: Some(began), seconds };
        samples.unwrap_or_else(|missing| {
            self.keep_state(scope, t, missing);
            0
        })
    }

    async fn try_advance(&mut self, scope: &Scope, t: i64, is_last_pass: bool) -> Result<usize, Vec<String>> {
        // Waiting in each interval of a long outage would only delay the alerts.
        let was_partial = matches!(&self.status.lock().health, Health::Incomplete(cause) if cause.is_evaluated);
        let accepts_partial = scope.group().group.strategy == Strategy::Warn && (is_last_pass || was_partial);
        let waiting = self.waits_for(scope, t);
        if let Some(reason) = waiting.clone().filter(|_| !accepts_partial) {
            return Err(vec![reason]);
        }
        let check = |answer: Result<Answer, Failure>| match answer {
            Err(Failure::Unavailable(text)) => Err(vec![text]),
            Ok(answer) if !answer.missing.is_empty() && !accepts_partial => Err(answer.missing),
            other => Ok(other),
        };
        // The current time comes first: while it lacks data, the earlier ones are not worth a query.
        let mut answer = check(self.query(scope, t).await)?;
        let is_late = self.make_up(scope, t).await?;
        if is_late && self.entry(scope).reads_itself {
            answer = check(self.query(scope, t).await)?;
        }
        let mut missing: Vec<String> = waiting.into_iter().collect();
        if let Ok(answer) = &mut answer {
            if !answer.missing.is_empty() || answer.has_promql_warnings() {
                scope.metrics.with_warnings.inc();
            }
            missing.append(&mut answer.missing);
        }
        let result = answer.map(|answer| answer.samples).map_err(|error| error.to_string());
        let applied = self.apply(scope, t, result, false).await;
        let interval = scope.group().schedule.interval;
        self.status.lock().resend_at = match applied {
            // As in Prometheus, the alerts of a rule that fails are not sent again, and expire.
            Err(_) => i64::MAX,
            Ok(_) if is_late => 0,
            Ok(_) => t.saturating_add(interval).saturating_add(interval / 2),
        };
        match applied {
            Ok(count) if missing.is_empty() => {
                self.status.lock().health = Health::Ok;
                Ok(count)
            }
            Ok(count) => {
                self.set_incomplete(missing, t, true);
                Ok(count)
            }
            Err(error) => {
                let health = std::mem::replace(&mut self.status.lock().health, Health::Failed(error.as_str().into()));
                if !matches!(health, Health::Failed(before) if *before == *error) {
                    tracing::warn!(group = scope.group().id, rule = self.state.rule().name, error, "a rule has failed");
                }
                Ok(0)
            }
        }
    }

    /// Evaluates the times between the cursor and `t`. Returns whether there were any.
    async fn make_up(&mut self, scope: &Scope, t: i64) -> Result<bool, Vec<String>> {
        let (group, entry) = (scope.group(), self.entry(scope));
        if let Some(cursor) = self.cursor().filter(|_| self.lacks_series) {
            if let Ok(answer) = self.query(scope, cursor).await {
                drop(self.state.evaluate(&scope.context(cursor), answer.samples, &mut |_| Ok(Vec::new())));
            }
            self.lacks_series = false;
        }
        self.give_up(scope, t.saturating_sub(scope.shared.catch_up) - 1);
        let first = group.schedule.next(self.cursor().unwrap_or(t));
        let times: Vec<i64> = (first..t).step_by(group.schedule.interval as usize).collect();
        for times in times.chunks(MAX_STEPS) {
            scope.shared.output.wait_for_room().await;
            let has_range = times.len() > MAX_INSTANT_STEPS && !entry.needs_instant_queries && !entry.reads_itself;
            let mut steps = if has_range { self.query_range(scope, times).await } else { None }.map(Vec::into_iter);
            for &time in times {
                let answer = match steps.as_mut().and_then(Iterator::next) {
                    Some(samples) => Ok(Answer { samples, ..Answer::default() }),
                    None => self.query(scope, time).await,
                };
                let result = match answer {
                    Err(Failure::Unavailable(text)) => return Err(vec![text]),
                    Err(Failure::Rejected(text)) => Err(text),
                    Ok(answer) if answer.missing.is_empty() || group.group.strategy == Strategy::Warn => {
                        Ok(answer.samples)
                    }
                    // Later times have all data, so this one probably never will.
                    Ok(_) => {
                        self.give_up(scope, time);
                        continue;
                    }
                };
                // The status shows only the error of the current time.
                drop(self.apply(scope, time, result, true).await);
                scope.shared.metrics.made_up.inc();
                if entry.reads_itself {
                    self.confirm(scope).await;
                }
            }
        }
        Ok(!times.is_empty())
    }

    /// Returns the samples for each of the times, or `None` if they need instant queries.
    async fn query_range(&self, scope: &Scope, times: &[i64]) -> Option<Vec<Vec<Sample>>> {
        let (step, offset) = (scope.group().schedule.interval, scope.group().query_offset);
        let (start, end) = (times.first()? - offset, times.last()? - offset);
        let query =
            Query { end, step, resolution: Some(0), ..Query::instant("catch_up", &self.state.rule().query, start) };
        let answer = scope.shared.client.query(query).await.ok().filter(|answer| answer.missing.is_empty())?;
        let mut steps = vec![Vec::new(); times.len()];
        for sample in answer.samples {
            // A query frontend may have moved the steps.
            let distance = sample.t.checked_sub(start).filter(|distance| distance % step == 0)?;
            steps.get_mut(usize::try_from(distance / step).ok()?)?.push(sample);
        }
        Some(steps)
    }

    async fn evaluate(&mut self, scope: &Scope, t: i64, samples: Vec<Sample>) -> Result<Output, EvalError> {
        if samples.is_empty() || !self.state.rule().has_template_queries() {
            return self.state.evaluate(&scope.context(t), samples, &mut |_| Ok(Vec::new()));
        }
        let (shared, board, number) = (Arc::clone(&scope.shared), Arc::clone(&scope.board), scope.number);
        let (mut state, runtime) = (self.state.clone(), tokio::runtime::Handle::current());
        let evaluate = move || {
            let mut query = |text: &str| {
                let answer = runtime.block_on(shared.client.query(Query::instant("template", text, t)));
                answer.map(|answer| answer.samples).map_err(|failure| failure.to_string())
            };
            (state.evaluate(&context(&shared, &board.book.groups[number], t), samples, &mut query), state)
        };
        let output;
        (output, self.state) = crate::blocking(evaluate).await;
        output
    }

    /// Evaluates the rule with the result of its query, and moves the cursor to `t`. Returns the number of samples.
    async fn apply(
        &mut self,
        scope: &Scope,
        t: i64,
        result: Result<Vec<Sample>, String>,
        is_past: bool,
    ) -> Result<usize, String> {
        let output = match result {
            Ok(samples) => self.evaluate(scope, t, samples).await.map_err(|error| error.to_string()),
            Err(error) => Err(error),
        };
        let (shared, entry, interval) = (&scope.shared, self.entry(scope), scope.group().schedule.interval);
        scope.metrics.evaluations.inc();
        let mut status = self.status.lock();
        let before = status.cursor.replace(t);
        status.alerts = self.state.alerts().cloned().collect();
        let samples = output.as_ref().map_or(&[][..], |output| &output.samples);
        let is_awaited =
            entry.is_read_in_group || entry.reads_itself || entry.is_read && status.visible_until.is_some();
        let probe = is_awaited.then(|| Probe::of(samples, &shared.external)).flatten().map(Box::new);
        self.unconfirmed = probe.or(self.unconfirmed.take());
        status.visible_until = status.visible_until.or(before).filter(|_| self.unconfirmed.is_some());
        drop(status);
        let output = output.inspect_err(|_| _ = scope.metrics.failures.inc())?;
        shared.metrics.template_expansions.inc_by(output.template_expansions);
        shared.metrics.template_failures.inc_by(output.template_errors.len() as u64);
        if let Some(error) = output.template_errors.first() {
            tracing::warn!(group = scope.group().id, rule = entry.rule.name, error, "a template has failed");
        }
        let mut notifications = self.state.notifications(&scope.context(t));
        // Of the past, only changes are sent. The alerts that still fire are sent when the rule has reached the present.
        notifications.retain(|alert| !is_past || alert.resolved || alert.starts_at >= t);
        shared.notifier.push(notifications, &entry.rule.query, interval.max(shared.resend_delay));
        let count = output.samples.len();
        shared.output.push([output.samples, self.state.details(&scope.context(t))].concat());
        Ok(count)
    }

    /// Waits until queries have the last results, if other rules need them.
    pub(super) async fn confirm(&mut self, scope: &Scope) {
        let Some(probe) = &self.unconfirmed else { return };
        if Box::pin(probe.wait(&scope.shared.client)).await {
            let mut status = self.status.lock();
            let is_behind = matches!(&status.health, Health::Incomplete(cause) if !cause.is_evaluated);
            (self.unconfirmed, status.visible_until) = (None, status.cursor.filter(|_| is_behind));
        }
    }

    /// Records that the rule lacks data. Its alerts stay as they are.
    fn keep_state(&mut self, scope: &Scope, t: i64, missing: Vec<String>) {
        let since = self.cursor().map_or(t, |cursor| scope.group().schedule.next(cursor));
        self.set_incomplete(missing, since, false);
        let mut status = self.status.lock();
        status.visible_until = status.visible_until.or(status.cursor);
    }

    /// Ends an interval in which the rule could not be evaluated.
    pub(super) fn end_interval(&mut self, scope: &Scope, t: i64) {
        scope.metrics.evaluations.inc();
        scope.metrics.failures.inc();
        self.give_up(scope, t.saturating_sub(scope.shared.catch_up));
    }

    /// Gives up the missed evaluations up to `until`. The state of the alerts is stored for the last of them.
    fn give_up(&mut self, scope: &Scope, until: i64) {
        let schedule = scope.group().schedule;
        let t = schedule.latest(until.max(0));
        let Some(cursor) = self.cursor().filter(|cursor| *cursor < t) else { return };
        scope.shared.output.push(self.state.abort(&scope.context(t)).samples);
        scope.metrics.missed(schedule.next(cursor), t, schedule.interval);
        self.status.lock().cursor = Some(t);
    }
}
