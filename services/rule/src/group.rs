//! The task that evaluates a group.
//!
//! Each rule has a cursor: the last time for which it is evaluated. In each interval, the task makes passes over the rules until all
//! cursors have reached the current time or the interval is over. A rule without complete data keeps its cursor and does not hold up the
//! others. The task can be dropped at any point and started again with the same rules.

mod probe;
mod rule;

pub(crate) use rule::RuleRun;

use crate::book::GroupEntry;
use crate::client::Client;
use crate::history::{History, Past, progress_labels};
use crate::metrics::{GroupMetrics, Metrics};
use crate::notifier::Notifier;
use crate::output::Output;
use crate::status::{Attempt, Board};
use crate::{duration, now};
use farview_model::Labels;
use farview_promql::engine::Engine;
use farview_rules::{Context, Restore, Sample};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::{Instant, sleep};

/// The first and the longest delay between two passes, in ms.
const RETRY_DELAYS: (i64, i64) = (200, 30_000);
/// Maximum time for which a group waits for its past, in ms. Then its alerts begin anew.
const MAX_RESTORE_WAIT: i64 = 5 * 60_000;

/// The clients and settings that all groups share.
pub(crate) struct Shared {
    pub(crate) client: Arc<Client>,
    pub(crate) engine: Arc<Engine>,
    pub(crate) history: History,
    pub(crate) output: Output,
    pub(crate) notifier: Notifier,
    pub(crate) metrics: Metrics,
    pub(crate) external: Labels,
    pub(crate) external_url: String,
    pub(crate) restore: Restore,
    /// `--resend-delay`, in ms.
    pub(crate) resend_delay: i64,
    /// `--farview.rule-catch-up`, in ms.
    pub(crate) catch_up: i64,
    /// `--rule-concurrent-evaluation`
    pub(crate) concurrency: usize,
}

/// The context that the rules of one group share.
pub(crate) struct Scope {
    pub(crate) shared: Arc<Shared>,
    pub(crate) board: Arc<Board>,
    /// The number of the group in the book.
    pub(crate) number: usize,
    pub(crate) metrics: GroupMetrics,
}

impl Scope {
    fn group(&self) -> &GroupEntry {
        &self.board.book.groups[self.number]
    }

    fn context(&self, t: i64) -> Context<'_> {
        context(&self.shared, self.group(), t)
    }
}

fn context<'a>(shared: &'a Shared, group: &GroupEntry, t: i64) -> Context<'a> {
    Context {
        t,
        interval: group.schedule.interval,
        query_offset: group.query_offset,
        limit: group.group.limit,
        resend_delay: shared.resend_delay,
        external_labels: &shared.external,
        external_url: &shared.external_url,
    }
}

pub(crate) struct GroupRun {
    pub(crate) scope: Scope,
    pub(crate) rules: Vec<RuleRun>,
}

impl GroupRun {
    /// Evaluates the group at each of its times. Does not return.
    pub(crate) async fn run(&mut self) {
        // Boxed, because the task of each group would otherwise keep room for it.
        Box::pin(self.resume()).await;
        let schedule = self.scope.group().schedule;
        loop {
            let t = schedule.latest(now());
            if self.rules.iter().any(|rule| rule.is_due(t)) {
                self.iterate(t).await;
            }
            // The clock of the system may be changed meanwhile.
            while (t..schedule.next(t)).contains(&now()) {
                sleep(duration((schedule.next(t) - now()).clamp(1, 10_000))).await;
            }
        }
    }

    /// Continues the rules that are new to this member where any member has left them.
    async fn resume(&mut self) {
        let Self { scope, rules } = self;
        let mut new: Vec<&mut RuleRun> = rules.iter_mut().filter(|rule| rule.cursor().is_none()).collect();
        if new.is_empty() {
            return;
        }
        let (group, began, mut delay) = (scope.group(), now(), RETRY_DELAYS.0);
        let alerts = group.group.rules.iter().filter(|rule| rule.alerting.is_some()).map(|rule| rule.name.as_str());
        let alerts: Vec<&str> = alerts.collect();
        let past = loop {
            match scope.shared.history.read(&group.id, &alerts, group.schedule.interval, group.query_offset).await {
                Ok(past) => break past,
                Err(error) if now() - began > MAX_RESTORE_WAIT => {
                    tracing::warn!(
                        group = group.id,
                        error,
                        "cannot restore the state of the group, its alerts begin anew"
                    );
                    break Past::default();
                }
                Err(error) => {
                    let missing = vec![format!("the earlier state of the group cannot be read: {error}")];
                    new.iter_mut().for_each(|rule| rule.set_incomplete(missing.clone(), began, false));
                    sleep(duration(delay)).await;
                    delay = (2 * delay).min(group.schedule.interval.clamp(RETRY_DELAYS.0, RETRY_DELAYS.1));
                }
            }
        };
        // A group without a past begins with its first time after the start of this task.
        new.into_iter().for_each(|rule| rule.resume(scope, &past, began));
    }

    async fn iterate(&mut self, t: i64) {
        let (began, clock, interval) = (now(), Instant::now(), self.scope.group().schedule.interval);
        // Data that have been missing for a whole interval rarely return within moments.
        let is_lasting = self.rules.iter().any(RuleRun::is_incomplete);
        let longest = (interval / 3).clamp(RETRY_DELAYS.0, RETRY_DELAYS.1);
        let mut delay = if is_lasting { longest } else { RETRY_DELAYS.0 };
        let (mut seconds, mut samples) = (None, 0);
        loop {
            // The last pass needs some time too.
            let is_last = now() + delay + interval / 10 >= t.saturating_add(interval);
            samples += self.pass(t, is_last).await;
            let seconds = *seconds.get_or_insert(clock.elapsed().as_secs_f64());
            if let Some(attempt) = &self.scope.board.groups[self.scope.number] {
                *attempt.lock() = Attempt { began: Some(began), seconds };
            }
            if is_last || !self.rules.iter().any(|rule| rule.is_due(t)) {
                self.scope.metrics.iterated(began, seconds, samples);
                break;
            }
            sleep(duration(delay)).await;
            delay = (2 * delay).min(longest);
        }
        let Self { scope, rules } = self;
        rules.iter_mut().filter(|rule| rule.is_due(t)).for_each(|rule| rule.end_interval(scope, t));
        self.write_progress();
    }

    /// Tries once to evaluate each rule that is due. Returns the number of samples.
    async fn pass(&mut self, t: i64, is_last: bool) -> usize {
        let Self { scope, rules } = self;
        let (own, entries) = (scope.group().rules.clone(), &scope.board.book.rules);
        let producers = |at: usize| {
            let all = entries[own.start + at].producers.iter().map(|producer| *producer as usize);
            all.filter(|producer| own.contains(producer)).map(|producer| producer - own.start).collect::<Vec<_>>()
        };
        let (mut first, mut samples) = (0, 0);
        while first < rules.len() {
            let independent = (first + 1..rules.len()).take_while(|at| producers(*at).is_empty());
            let end = first + 1 + independent.take(scope.shared.concurrency.saturating_sub(1)).count();
            for producer in producers(first) {
                rules[producer].confirm(scope).await;
            }
            let mut running = Vec::new();
            for rule in rules[first..end].iter_mut().filter(|rule| rule.is_due(t)) {
                running.push(Box::pin(rule.advance(scope, t, is_last)));
            }
            samples += join_all(running).await.into_iter().sum::<usize>();
            first = end;
        }
        for rule in rules {
            rule.confirm(scope).await;
        }
        samples
    }

    /// Records how far the rules are evaluated, so that any member can continue there.
    fn write_progress(&mut self) {
        let Some(latest) = self.rules.iter().filter_map(RuleRun::cursor).max() else { return };
        let mut behind: BTreeMap<String, Option<i64>> = BTreeMap::new();
        for rule in &mut self.rules {
            let cursor = rule.cursor().filter(|cursor| *cursor < latest);
            if std::mem::replace(&mut rule.is_marked_behind, cursor.is_some()) || cursor.is_some() {
                let earliest = behind.entry(rule.state.rule().name.clone()).or_default();
                *earliest = earliest.iter().copied().chain(cursor).min();
            }
        }
        let (group, now) = (&self.scope.group().id, now());
        let marks = behind.into_iter().chain([(String::new(), Some(latest))]).map(|(rule, cursor)| match cursor {
            Some(cursor) => Sample::float(progress_labels(group, &rule), now, cursor as f64 / 1_000.0),
            None => Sample::stale(progress_labels(group, &rule), now),
        });
        self.scope.shared.output.push(marks.collect());
    }
}
