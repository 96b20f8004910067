//! Rebuilds the state of alerts from the data, for a ruler that has started, or taken over a group, without its journal.
//!
//! An alert with `for: 1h` fires if its expression has been true for the last hour, so the ruler evaluates that hour. The recording rules
//! that it reads are evaluated before it. During an outage of the bucket most answers are incomplete, so their results are only
//! [provisional](crate::status::kept). The times stay a gap, which is filled when complete data are back.
//!
//! An alert does not end while its data are missing. So if pushed samples ended at 12:00, the evaluation begins an hour before that.
//! An alert whose condition has ended by the last scrape stays ended, as it has in the previous process.
//!
//! A ruler that has read its past rebuilds only what that lacks: provisional results, and the results and alerts that a receiver has refused.

use super::catch_up::MAX_STEPS;
use super::evaluation::evaluate;
use super::inputs;
use super::refused;
use super::rule::{Rebuild, RuleRun};
use super::scope::Scope;
use super::unanswered::Rules;
use crate::book::MAX_NEEDED_PAST;
use crate::client::missing_input::{MISSED, MissingInput};
use crate::client::{Failure, Query};
use crate::clock::now;
use crate::results::history::Past;
use crate::results::output::Refusal;
use crate::status::gaps::Gap;
use farview_model::TimeRange;
use farview_rules::{AffectedResults, Notification, RuleState, Sample, Strategy, Unknown};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum age of the last scrape of a silent sender at which it can end an alert, in ms. Its samples must be within the lookback.
const MAX_AGE_OF_SCRAPE: i64 = 60_000;

/// Returns the sources whose samples end at some time. The selector has no series, and any source could have some. Returns `None` if no query
/// service answers.
pub(super) async fn outages(scope: &Scope) -> Option<Vec<MissingInput>> {
    let mut missing_inputs =
        match scope.shared.client.query(Query::instant("probe", "up{instance='farview-rule-probe'}", now())).await {
            Ok(answer) => answer.missing,
            Err(Failure::Unavailable(_)) => return None,
            Err(Failure::Rejected(_)) => Vec::new(),
        };
    missing_inputs.retain(|input| input.complete_until >= Some(now() - MAX_NEEDED_PAST));
    Some(missing_inputs)
}

/// Removes the labels from the outages that the rules which a rule reads, directly or not, do not keep.
pub(super) fn through_producers(scope: &Scope, reader: usize, outages: &[MissingInput]) -> Vec<MissingInput> {
    let rules = &scope.board.book.rules;
    let mut outages = outages.to_vec();
    let mut left = rules[reader].producers.to_vec();
    let mut seen = BTreeSet::new();
    while let Some(number) = left.pop() {
        if seen.insert(number) {
            let producer = &rules[number as usize];
            for MissingInput { pattern, .. } in &mut outages {
                pattern.labels =
                    scope.shared.as_stored(producer, &pattern.labels.only(|name| producer.kept.keeps(name)));
            }
            left.extend(producer.producers.iter());
        }
    }
    outages
}

/// Returns the evaluation times from the start of the first of these outages until now.
fn since_outage(scope: &Scope, outages: &[MissingInput]) -> TimeRange {
    let first = outages.iter().filter_map(MissingInput::ends_at).min();
    first.map_or(TimeRange::EMPTY, |time| TimeRange::new(time + scope.group().query_offset + 1, now()))
}

impl RuleRun {
    pub(super) fn begin_rebuild(&mut self, scope: &Scope, outages: &[MissingInput]) {
        let schedule = scope.group().schedule;
        let last = schedule.latest(self.new_since.unwrap_or_else(now));
        let entry = self.entry(scope);
        let complete = outages.iter().filter_map(|input| input.complete_until).fold(last, i64::min);
        let first = schedule.latest((complete - entry.needed_past).max(last - scope.shared.catch_up));
        self.is_rebuilt = true;
        self.lacked_journal = scope.shared.history.lacks_journal();
        self.is_new = false;
        self.unsent = since_outage(scope, outages);
        if first < last && (entry.is_read || entry.rule.alerting.is_some()) {
            self.add_gap(scope, Gap::new(first, last, AffectedResults::total(MISSED)));
            self.rebuild_times(first, last, through_producers(scope, self.number, outages), false);
        }
    }

    /// Begins to rebuild what the stored past lacks. `next` is the first evaluation time of this process, in ms.
    pub(super) fn rebuild_unstored(&mut self, scope: &Scope, past: &Past, next: i64) {
        let schedule = scope.group().schedule;
        let entry = self.entry(scope);
        let is_alerting = entry.rule.alerting.is_some();
        let last = if is_alerting { schedule.previous(next) } else { schedule.latest(now()) };
        let first = if past.lacks_refused {
            (is_alerting || entry.is_read).then_some(0)
        } else {
            let is_wanted = !is_alerting && entry.is_read && scope.group().strategy == Strategy::Auto;
            self.gaps.iter().find(|gap| is_wanted && !gap.unseen().is_empty()).map(|gap| gap.first)
        };
        let needed = schedule.latest(last - entry.needed_past.min(scope.shared.catch_up));
        if let Some(first) = first.map(|first| first.max(needed)).filter(|first| *first < last) {
            if past.lacks_refused {
                let times = TimeRange::new(first - scope.group().query_offset, last - scope.group().query_offset);
                scope
                    .shared
                    .output
                    .refusals
                    .lock()
                    .add(entry.metric(), Refusal { times, at: now(), is_at_limit: true });
            }
            self.rebuild_times(first, last, Vec::new(), true);
        }
    }

    fn rebuild_times(&mut self, next: i64, last: i64, outages: Vec<MissingInput>, adds_to_past: bool) {
        let state = RuleState::new(Arc::clone(self.state.rule()));
        self.rebuild = Some(Box::new(Rebuild { next, last, state, outages, adds_to_past }));
        self.status.lock().is_rebuilding = true;
    }

    /// Evaluates the next times. Returns false if there are none, or if they have to wait.
    pub(super) async fn continue_rebuild(&mut self, scope: &Scope) -> bool {
        let Some(&Rebuild { next, last, adds_to_past, .. }) = self.rebuild.as_deref() else { return false };
        if self.new_since.is_none() && !adds_to_past {
            // The journal has arrived.
            self.end_rebuild();
            return false;
        }
        if inputs::awaits_rebuild(scope, self.number, last) {
            return false;
        }
        let schedule = scope.group().schedule;
        let times = Vec::from_iter(schedule.times(next, last).take(MAX_STEPS as usize));
        let Some(answers) = self.answers(scope, &times).await else { return false };
        let Some(mut rebuild) = self.rebuild.take() else { return false };
        let is_alerting = self.state.rule().alerting.is_some();
        // The first evaluation after the last scrape sees its values. A rate would already have fallen.
        let has_range = Rules::behind(scope, self.number).has_range();
        let until_last_scrape_counts = if has_range { 0 } else { schedule.interval.min(MAX_AGE_OF_SCRAPE) };
        for (time, answer) in times.into_iter().zip(answers) {
            rebuild.next = schedule.next(time);
            let Ok(answer) = answer else { continue };
            // The warning of a range query is about all of its steps.
            let lacking =
                answer.missing.iter().filter(|input| input.complete_until < Some(time - scope.group().query_offset));
            let lacking = self.affected_by(scope, &Vec::from_iter(lacking.cloned()));
            // Other warnings apply to all times. With them, no alert that has ever begun would end.
            let has_begun = |input: &&MissingInput| {
                let margin = if input.is_silent_scraper() { until_last_scrape_counts } else { 0 };
                is_alerting && input.ends_at() < Some(time - scope.group().query_offset - margin)
            };
            let mut affected =
                self.affected_by(scope, &Vec::from_iter(rebuild.outages.iter().filter(has_begun).cloned()));
            // The annotations come from the next evaluation, but the labels tell which alert it is.
            let output = match self.state.rule().has_label_queries() {
                true => {
                    evaluate(&mut rebuild.state, scope, self.number, time, answer.samples, &mut affected, None).await
                }
                false => rebuild
                    .state
                    .evaluate_partly(&scope.context(time), answer.samples, &affected, &mut |_| Ok(Vec::new())),
            };
            if let Some(output) = output.ok().filter(|_| !is_alerting || self.entry(scope).is_read) {
                let gap = self.gaps.iter().find(|gap| (gap.first..=gap.last).contains(&time));
                let refusal = refused::in_memory(&scope.shared.output, self.entry(scope), &self.status.lock());
                let may_be_refused = adds_to_past && refusal.is_some();
                let waits = |sample: &Sample| gap.map_or(&lacking, |gap| &gap.affected).affects(&sample.labels);
                let (provisional, written): (Vec<_>, Vec<_>) =
                    output.samples.into_iter().partition(|sample| !may_be_refused || waits(sample));
                if may_be_refused && gap.is_none() && !is_alerting {
                    self.add_gap(scope, Gap::new(time, time, lacking));
                }
                let kept = &mut self.status.lock().kept;
                kept.add(time, provisional, true);
                if !written.is_empty() {
                    kept.add(time, written, false);
                }
            }
        }
        if rebuild.next <= last && rebuild.next > next {
            self.rebuild = Some(rebuild);
            return true;
        }
        if is_alerting {
            self.unsent = since_outage(scope, &rebuild.outages);
            // An alert from incomplete data may be false. It is held only if the filled gap confirms it.
            let affected = self.affected_by(scope, &rebuild.outages);
            self.hold_unsent(scope, &rebuild.state, last, |alert| {
                self.unsent.contains(alert.starts_at) && !affected.affects(&alert.labels)
            });
            self.state.continue_from(rebuild.state, schedule.next(last), Unknown::Keep);
            self.publish_restored(scope);
        }
        self.publish();
        self.end_rebuild();
        true
    }

    /// Returns whether an alert has begun before the outage that the rebuild has found, and not in the times of a late backlog.
    pub(super) fn is_from_before_outage(&self, alert: &Notification) -> bool {
        !self.unsent.is_empty() && alert.starts_at < self.unsent.mint && !self.backlog_times.contains(alert.starts_at)
    }

    /// Returns whether a rule that is being rebuilt may still need the rebuilt results of this one.
    pub(super) fn is_input_of_rebuild(&self, scope: &Scope) -> bool {
        self.entry(scope).is_read
            && self.is_rebuilt
            && self.new_since.is_some()
            && scope.board.rules.iter().flatten().any(|status| status.lock().is_rebuilding)
    }

    fn end_rebuild(&mut self) {
        self.rebuild = None;
        self.status.lock().is_rebuilding = false;
    }
}
