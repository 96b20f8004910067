//! The task that evaluates a group.
//!
//! Each rule has a cursor: the last time for which it is evaluated. In each interval, the task makes passes over the rules until all
//! cursors have reached the current time or the interval is over. A rule that waits does not hold up the others.
//!
//! Missed times are evaluated in order before the current one, but only for a part of the interval. The remaining ones become
//! [gaps](crate::status::gaps), and so do results that depend on missing data. Gaps are filled between two evaluations. An [overloaded](overload)
//! group has no time there, and pauses its evaluations for them.
//!
//! The task can be dropped at any point and started again with the same rules.
//!
//! For example, `west` is missing from 12:00 to 12:10. A rule with `sum by (cluster)` stores its results for `east` as usual, and gets a gap for
//! `west`. From 12:10 on, the task fills that gap after each current evaluation.
//!
//! The invariant: each result up to the cursor of a rule is either handed to the output or in a gap, unless the ruler has counted its time as
//! missed.

mod catch_up;
mod corrections;
mod early_ends;
mod early_results;
mod edits;
mod evaluation;
mod held;
mod inputs;
mod late_backlogs;
mod lost_results;
mod offset;
mod order;
mod other_rulers;
mod overlap;
mod overload;
mod rebuild;
pub(crate) mod refused;
mod renamed;
mod resume;
mod rule;
mod scope;
mod sent;
mod unanswered;
mod uncorrected;
mod visibility;
mod written_corrections;

pub(crate) use corrections::correct_for_others;
pub(crate) use inputs::affected;
pub(crate) use overlap::shared_progress;
pub(crate) use rule::RuleRun;
pub(crate) use scope::{Scope, Shared};
pub(crate) use written_corrections::write_all_corrections;

use crate::client::missing_input::{MissingInput, RESULTS};
use crate::clock::{doubled, duration, now};
use crate::results::history::{CATCHING_UP, Past, Unreadable, WITHOUT_ALERTMANAGER, WITHOUT_PAST, progress_labels};
use catch_up::{CatchUpOutcome, MAX_STEPS};
use farview_model::{Labels, METRIC_NAME};
use farview_rules::Sample;
use futures::future::join_all;
use rule::{Pass, Step};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The first and the longest delay between two passes, in ms.
const RETRY_DELAYS: (i64, i64) = (200, 30_000);
/// Maximum time for which a rule waits for data that have just gone missing, in ms. It is at most half of the interval.
const MAX_PATIENCE: i64 = 10_000;
/// Missed times may delay the present by half of the interval, or by this time if that is longer. In ms.
const MIN_CATCH_UP: i64 = 5_000;
/// Maximum time for which missed times wait until the query service has reached a new process, in ms.
const MAX_REACH_WAIT: i64 = 10_000;
/// A group is slow after this number of evaluations in a row that took longer than its interval. It then skips missed times, as in Prometheus.
const SLOW_AFTER: u32 = 3;
/// Maximum time for which a starting group waits for its past while the journal is loaded, in ms.
const MAX_LOAD_WAIT: i64 = 60_000;
/// The longest delay between two attempts during that time, in ms.
const MAX_LOAD_DELAY: i64 = 1_000;
/// Number of attempts to read the past while other queries succeed, before a group begins without it.
const MAX_FAILED_READS: u32 = 3;

pub(crate) struct GroupRun {
    pub(crate) scope: Scope,
    pub(crate) rules: Vec<RuleRun>,
    /// Number of evaluations in a row that took longer than the interval.
    overruns: u32,
    /// Whether the last evaluation took so long that missed times have no room before the present. They are then skipped.
    is_hurried: bool,
    /// The duration of the last evaluation in ms, or 0 if it has left rules behind.
    last_duration: i64,
    /// Number of intervals in a row whose rest was too short to fill any gap.
    starved: u32,
    /// Number of times that are filled at once. It shrinks if they do not fit between two evaluations.
    steps: i64,
    /// The same number for a [pause](overload).
    steps_in_pause: i64,
    /// Whether an evaluation or a fill has begun since the progress was written.
    has_progressed: bool,
    /// The running read of the past. With a distant bucket, it can take longer than the time between two evaluations.
    reading: JoinSet<Result<Past, Unreadable>>,
}

impl GroupRun {
    pub(crate) fn new(scope: Scope, rules: Vec<RuleRun>) -> Self {
        Self {
            scope,
            rules,
            overruns: 0,
            is_hurried: false,
            last_duration: 0,
            starved: 0,
            steps: MAX_STEPS,
            steps_in_pause: MAX_STEPS,
            has_progressed: false,
            reading: JoinSet::new(),
        }
    }

    /// Evaluates the group at each of its times. Does not return.
    pub(crate) async fn run(&mut self) {
        // Boxed, because the task of each group would otherwise keep room for it.
        Box::pin(self.begin()).await;
        let schedule = self.scope.group().schedule;
        // The time of the last restore after another member had got ahead.
        let mut restored = None;
        loop {
            if self.is_overtaken(restored).await {
                tracing::info!(
                    group = self.scope.group().id,
                    "another member has evaluated the group, continuing its state"
                );
                self.rules.iter_mut().for_each(RuleRun::reset);
                // The last evaluation was long only because this process was frozen.
                self.overruns = 0;
                self.is_hurried = false;
                self.last_duration = 0;
                restored = Some(now());
                Box::pin(self.begin()).await;
            }
            let t = schedule.latest(now());
            if self.rules.iter().any(|rule| rule.is_due(t)) {
                self.has_progressed = true;
                self.iterate(t).await;
                self.has_progressed = false;
            }
            if self.rules.iter().any(RuleRun::has_work) {
                let spare = duration((schedule.next(t) - now()).min(schedule.interval));
                self.starved = self.starved.saturating_add(1);
                if timeout(spare, Box::pin(self.use_spare_time())).await.is_ok() {
                    self.starved = 0;
                } else if self.starved >= SLOW_AFTER {
                    Box::pin(self.fill_in_pause()).await;
                }
            }
            if self.rules.iter().any(|rule| rule.may_end_held_alert(&self.scope)) {
                let spare = duration((schedule.next(t) - now()).min(schedule.interval));
                drop(timeout(spare, Box::pin(held::adopt_from_replicas(&self.scope))).await);
            }
            // The clock of the system may be changed meanwhile.
            while (t..schedule.next(t)).contains(&now()) {
                sleep(duration((schedule.next(t) - now()).clamp(1, 10_000))).await;
            }
        }
    }

    /// Returns whether the group has missed times, and another member has evaluated one of them after the time `since`.
    async fn is_overtaken(&self, since: Option<i64>) -> bool {
        let schedule = self.scope.group().schedule;
        let cursor = self.rules.iter().filter_map(RuleRun::cursor).max();
        self.scope.shared.history.is_divided
            && cursor.is_some_and(|cursor| cursor < schedule.previous(schedule.latest(now())))
            && self.scope.has_progress(|past| past.evaluated > cursor.max(since)).await
    }

    /// Records the progress of an evaluation that was interrupted. Its alerts may have been sent, and the next process must find them.
    pub(crate) fn shut_down(&mut self) {
        if self.has_progressed {
            self.write_progress();
        }
    }

    /// Waits a short time for the past of a group that is new to this member. New rules begin without it otherwise.
    async fn begin(&mut self) {
        self.reading = JoinSet::new();
        let began = now();
        let interval = self.scope.group().schedule.interval;
        let mut delay = RETRY_DELAYS.0;
        let mut failed_reads = 0;
        while self.rules.iter().all(|rule| rule.cursor().is_none())
            && let Err(error) = self.restore().await
        {
            let patience = match error {
                // Without a query service, no rule could be evaluated either.
                Unreadable::Unavailable(_) => {
                    failed_reads = if rebuild::outages(&self.scope).await.is_some() { failed_reads + 1 } else { 0 };
                    if failed_reads < MAX_FAILED_READS { i64::MAX } else { interval.max(MIN_CATCH_UP) }
                }
                // It ends within an interval. Results under both labels would count twice.
                Unreadable::Predecessor(_) => i64::MAX,
                Unreadable::Loading(_) => MAX_LOAD_WAIT,
                Unreadable::NoJournal(_) => {
                    self.resume_last_known().await;
                    if let Some(outages) = rebuild::outages(&self.scope).await {
                        tracing::warn!(group = self.scope.group().id, %error, "rebuilding the alerts from the data");
                        self.rules.iter_mut().for_each(|rule| rule.begin_rebuild(&self.scope, &outages));
                        break;
                    }
                    i64::MAX
                }
                Unreadable::Incomplete(_) | Unreadable::Refused(_) => interval.max(MIN_CATCH_UP),
            };
            let text = format!("the earlier state of the group cannot be read: {error}");
            if now() - began > patience {
                tracing::warn!(group = self.scope.group().id, "{text}; evaluating it meanwhile");
                self.resume_last_known().await;
                // A firing alert would otherwise be pending again, and expire.
                let outages = rebuild::outages(&self.scope).await.unwrap_or_default();
                self.rules.iter_mut().for_each(|rule| rule.begin_rebuild(&self.scope, &outages));
                break;
            }
            self.rules
                .iter_mut()
                .for_each(|rule| rule.set_incomplete(vec![MissingInput::of(RESULTS, &text)], began, false));
            sleep(duration(delay)).await;
            // The announcement of a loaded journal waits for the groups.
            let longest = if matches!(error, Unreadable::Loading(_) | Unreadable::Predecessor(_)) {
                MAX_LOAD_DELAY
            } else {
                RETRY_DELAYS.1
            };
            delay = doubled(delay, (interval / 3).clamp(RETRY_DELAYS.0, longest));
        }
        // The stored results are newer than the file if another member has had the group.
        self.scope.shared.checkpoint.take(&self.scope.board.book, self.scope.group());
        self.rules.iter_mut().for_each(|rule| rule.begin(&self.scope));
        drop(timeout(duration(MAX_REACH_WAIT), Box::pin(self.wait_until_reached())).await);
    }

    /// Waits until the query service has reached this process, if the group has missed times. All their answers would be incomplete, so
    /// that `ALERTS` would show no end of an incident.
    async fn wait_until_reached(&self) {
        let schedule = self.scope.group().schedule;
        let missed = schedule.previous(schedule.latest(now()));
        let is_behind = self.rules.iter().any(|rule| rule.is_due(missed));
        while is_behind && self.scope.shared.history.unreached().await.is_some() {
            sleep(duration(RETRY_DELAYS.0)).await;
        }
    }

    /// Continues the alerts that were firing in the previous process on this machine, or else in another member when the bucket failed.
    async fn resume_last_known(&mut self) {
        let group = self.scope.group();
        let mut saved = self.scope.shared.checkpoint.take(&self.scope.board.book, group);
        let is_from_journal = saved.states.is_empty();
        if is_from_journal {
            saved = self.scope.shared.history.last_known_alerts(group).await.unwrap_or_default();
        }
        for rule in self.rules.iter_mut().filter(|_| !saved.states.is_empty()) {
            rule.resume_alerts(
                &self.scope,
                (&saved, &[]),
                group.schedule.next(now()),
                is_from_journal && self.scope.shared.history.lacks_journal(),
            );
        }
    }

    /// Continues the rules that are new to this member where any member has left them.
    async fn restore(&mut self) -> Result<(), Unreadable> {
        let Self { scope, rules, reading, .. } = self;
        let new: Vec<&mut RuleRun> =
            rules.iter_mut().filter_map(|rule| rule.awaits_past(scope).then_some(rule)).collect();
        if new.is_empty() {
            return Ok(());
        }
        // Later samples are those of this member.
        let until = new.iter().filter_map(|rule| rule.first_time).min().map_or(now(), |first| first - 1);
        if reading.is_empty() {
            let since = new.iter().filter_map(|rule| rule.new_since).fold(until, i64::min);
            let shared = Arc::clone(&scope.shared);
            let board = Arc::clone(&scope.board);
            let number = scope.number;
            reading
                .spawn(async move { shared.history.read(&board.book, &board.book.groups[number], since, until).await });
        }
        let read = reading.join_next().await.and_then(Result::ok);
        let past = read.ok_or_else(|| Unreadable::Loading("the read was interrupted".to_owned()))??;
        new.into_iter().for_each(|rule| rule.resume(scope, &past));
        Ok(())
    }

    async fn use_spare_time(&mut self) {
        // A read from a bucket that hangs would take all the time.
        let limit = if self.scope.shared.history.lacks_journal() { 0 } else { self.scope.group().schedule.interval };
        drop(timeout(duration(limit), self.restore()).await);
        self.confirm_all().await;
        for rule in &mut self.rules {
            while rule.continue_rebuild(&self.scope).await {
                self.starved = 0;
            }
        }
        if self.rules.iter().any(|rule| rule.ready_gap(&self.scope).is_some()) {
            // The present of other groups needs the connections to the query services too.
            let shared = Arc::clone(&self.scope.shared);
            let _turn = shared.fillers.acquire().await;
            self.mark_catch_up();
            while self.fill().await {
                self.starved = 0;
            }
            // The rules of other rulers wait until the progress has no gaps.
            if self.scope.shared.history.writes_own_series() && self.rules.iter().all(|rule| rule.gaps.is_empty()) {
                self.write_progress();
            }
        }
        // The recording rules have filled their skipped times by now.
        self.rules.iter_mut().for_each(|rule| rule.add_skipped_times(&self.scope));
    }

    async fn iterate(&mut self, t: i64) {
        let began = now();
        let interval = self.scope.group().schedule.interval;
        let is_slow = self.overruns >= SLOW_AFTER || self.is_hurried;
        self.rules.iter_mut().for_each(|rule| rule.begin_interval(&self.scope, t, is_slow));
        // Data that have been missing for a whole interval rarely return within moments.
        let is_lasting = self.rules.iter().any(RuleRun::is_stalled);
        let longest = (interval / 3).clamp(RETRY_DELAYS.0, RETRY_DELAYS.1);
        let mut delay = if is_lasting { longest } else { RETRY_DELAYS.0 };
        let mut seconds = None;
        let mut samples = 0;
        let mut has_told = false;
        loop {
            if self.rules.iter().any(RuleRun::awaits_journal) && !self.scope.shared.history.lacks_journal() {
                // The rules that read results wait for this.
                drop(timeout(duration(interval.min(MAX_PATIENCE) / 10), Box::pin(self.restore())).await);
            }
            // The last pass needs some time too.
            let is_last = now() + delay + interval / 10 >= t.saturating_add(interval);
            let is_patient = !is_last && now() + delay + self.last_duration - began <= (interval / 2).min(MAX_PATIENCE);
            // An attempt that cannot finish would only delay the present.
            let may_catch_up = !self.is_hurried && self.last_duration < self.catch_up_limit();
            let (count, spent) = self.pass(t, Pass { is_last, is_patient, may_catch_up }).await;
            let seconds = *seconds.get_or_insert(spent);
            samples += count;
            if let Some(attempt) = &self.scope.board.groups[self.scope.number] {
                *attempt.lock() = crate::status::Attempt { began: Some(began), seconds };
            }
            if is_last || !self.rules.iter().any(|rule| rule.is_due(t)) {
                self.scope.metrics.iterated(began, seconds, samples);
                let is_evaluated = !self.rules.iter().any(|rule| rule.is_due(t));
                self.last_duration = if is_evaluated { (seconds * 1_000.0) as i64 } else { 0 };
                let has_overrun = self.last_duration > interval;
                self.is_hurried = has_overrun && seconds * 2_000.0 > MIN_CATCH_UP as f64;
                self.overruns = if has_overrun { self.overruns.saturating_add(1) } else { 0 };
                break;
            }
            // The rules of other rulers must not take the last results for current until the interval ends.
            if !has_told && now() + delay - began > MAX_PATIENCE && self.scope.shared.history.writes_own_series() {
                has_told = true;
                self.write_progress();
            }
            sleep(duration(delay)).await;
            delay = doubled(delay, longest);
        }
        self.rules.iter_mut().for_each(|rule| rule.end_interval(&self.scope, t));
        self.write_progress();
    }

    /// Tries once to evaluate each rule that is due. Returns the number of samples, and the duration without missed times in seconds.
    async fn pass(&mut self, t: i64, mut pass: Pass) -> (usize, f64) {
        let mut first = 0;
        let mut samples = 0;
        let mut began = Instant::now();
        while first < self.rules.len() {
            let independent = (first + 1..self.rules.len()).take_while(|at| self.scope.inputs_in_group(*at).is_empty());
            let end = first + 1 + independent.take(self.scope.shared.concurrency.saturating_sub(1)).count();
            self.confirm_inputs(first).await;
            let Self { scope, rules, .. } = self;
            let mut running = Vec::new();
            for rule in rules[first..end].iter_mut().filter(|rule| rule.is_due(t)) {
                running.push(Box::pin(rule.advance(scope, t, pass)));
            }
            let mut returned: Option<Vec<Arc<str>>> = None;
            for step in join_all(running).await {
                match step {
                    Step::Done(count) => samples += count,
                    Step::Later => {}
                    Step::CatchUp(sources) => returned.get_or_insert_default().extend(sources),
                }
            }
            let Some(returned) = returned else {
                first = end;
                continue;
            };
            rules.iter_mut().for_each(|rule| rule.forget(&returned));
            let clock = Instant::now();
            let limit = duration(self.catch_up_limit());
            let is_answered = timeout(limit, Box::pin(self.catch_up(t, clock + limit / 2))).await.unwrap_or(true);
            began += clock.elapsed();
            if !is_answered && !pass.is_last {
                break;
            }
            pass.may_catch_up = false;
        }
        let seconds = began.elapsed().as_secs_f64();
        self.confirm_all().await;
        (samples, seconds)
    }

    /// Returns the time by which missed times may delay the present, in ms.
    fn catch_up_limit(&self) -> i64 {
        (self.scope.group().schedule.interval / 2).max(MIN_CATCH_UP)
    }

    /// Evaluates the times before `t` in order, because a remote write endpoint may refuse a sample after a newer one. Other groups are waited for
    /// until `patience`. Returns false if no query service answers.
    async fn catch_up(&mut self, t: i64, patience: Instant) -> bool {
        if self.scope.shared.history.recent.is_none() {
            // The times that the previous process has left come first.
            drop(timeout_at(patience, self.restore()).await);
        }
        self.mark_catch_up();
        while self.fill().await {}
        let schedule = self.scope.group().schedule;
        let mut behind: Vec<usize> = (0..self.rules.len()).collect();
        loop {
            behind.retain(|at| self.rules[*at].is_due(schedule.previous(t)));
            let Some(cursor) = behind.iter().filter_map(|at| self.rules[*at].cursor()).min() else { return true };
            // One rule after the other for many times gives the same results as one time after the other, unless a rule reads a later one.
            let has_followers = behind.iter().any(|at| !self.rules[*at].entry(&self.scope).followers.is_empty());
            let steps = if has_followers { 1 } else { MAX_STEPS };
            let last = (schedule.latest(cursor) + steps * schedule.interval).min(schedule.previous(t));
            for at in behind.clone() {
                self.confirm_inputs(at).await;
                match self.rules[at].catch_up(&self.scope, last, patience).await {
                    CatchUpOutcome::Done => {}
                    CatchUpOutcome::Incomplete => behind.retain(|other| *other != at),
                    CatchUpOutcome::Unavailable => return false,
                }
                self.store_new_holds();
            }
            self.confirm_all().await;
        }
    }

    /// Fills the oldest times of the gaps whose data have returned. Returns false if there are none.
    async fn fill(&mut self) -> bool {
        let steps = self.steps;
        let Some(last) = self.end_of_fill(steps) else { return false };
        self.steps = (steps / 2).max(1);
        self.fill_until(last).await;
        self.steps = (steps * 2).min(MAX_STEPS);
        self.confirm_all().await;
        true
    }

    /// Returns the last time of a fill with at most this number of times, if the data of some gap have returned.
    fn end_of_fill(&self, steps: i64) -> Option<i64> {
        let Self { scope, rules, .. } = self;
        let ready = rules.iter().filter_map(|rule| rule.ready_gap(scope));
        let first = ready.min_by_key(|gap| (gap.is_skipped, gap.first))?.first;
        let interval = scope.group().schedule.interval;
        // A later rule must not get ahead of a reader from which its results cannot be hidden.
        let with_followers =
            rules.iter().filter(|rule| !rule.entry(scope).followers.is_empty() && rule.entry(scope).earlier.is_none());
        let ends = with_followers
            .flat_map(|rule| rule.wanted_gaps(scope))
            .filter(|gap| gap.last >= first)
            .map(|gap| gap.first - interval);
        Some(ends.fold(first + (steps - 1) * interval, i64::min).max(first))
    }

    async fn fill_until(&mut self, last: i64) {
        self.has_progressed = true;
        for at in 0..self.rules.len() {
            self.confirm_inputs(at).await;
            self.rules[at].fill(&self.scope, last).await;
            self.store_new_holds();
        }
    }

    async fn confirm_inputs(&mut self, at: usize) {
        for input in self.scope.inputs_in_group(at) {
            self.rules[input].confirm(&self.scope).await;
        }
    }

    async fn confirm_all(&mut self) {
        for rule in &mut self.rules {
            rule.confirm(&self.scope).await;
        }
    }

    /// Tells the next process to look for [earlier results](crate::results::earlier), unless the progress is written first.
    fn mark_catch_up(&self) {
        let labels = Labels::from_pairs([(METRIC_NAME, CATCHING_UP), ("rule_group", &self.scope.group().id)]);
        // The progress can have the current millisecond.
        self.scope.shared.output.push(vec![Sample::float(labels, now() + 1, 1.0)], false);
    }

    /// Records how far the rules are evaluated, so that any member can continue there.
    fn write_progress(&mut self) {
        let Self { scope, rules, .. } = self;
        rules.iter_mut().for_each(|rule| rule.has_new_hold = false);
        let Some(latest) = rules.iter().filter(|rule| rule.first_time.is_some()).filter_map(RuleRun::cursor).max()
        else {
            return;
        };
        // The progress in the journal must stay the newest one until it has been read. It tells since when results are missing.
        // After a change of `query_offset`, it tells which times have results.
        let keeps_previous = rules.iter().any(|rule| rule.awaits_journal() || rule.repeats_times(scope));
        let mut marks = BTreeMap::new();
        // Rules with the same name share their marks.
        for (labels, time) in rules.iter_mut().filter(|_| !keeps_previous).flat_map(|rule| rule.marks(scope, latest)) {
            let earliest: &mut Option<i64> = marks.entry(labels).or_default();
            *earliest = earliest.iter().copied().chain(time).min();
        }
        if !keeps_previous {
            marks.insert(scope.shared.history.rule_set_labels(scope.group()), Some(latest));
        }
        if scope.shared.history.has_replicas() && scope.shared.notifier.is_failing() {
            marks.insert(progress_labels(&scope.group().id, WITHOUT_ALERTMANAGER), Some(latest));
        }
        let now = now();
        let samples = marks.into_iter().map(|(labels, time)| match time {
            Some(time) => Sample::float(labels, now, time as f64 / 1_000.0),
            None => Sample::stale(labels, now),
        });
        let progress = Sample::float(
            progress_labels(&scope.group().id, if keeps_previous { WITHOUT_PAST } else { "" }),
            now,
            latest as f64 / 1_000.0,
        );
        let ticket = scope.shared.output.push(samples.chain([progress.clone()]).collect(), false);
        *scope.shared.last_progress.lock() = ticket.zip(Some(progress));
    }
}
