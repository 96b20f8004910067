//! Computes the recorded series that a rule reads again, for the times of a [late backlog](super::late_backlogs).
//!
//! Stored results cannot be replaced. So the ruler keeps the samples that differ from them, and each reader sends these along with its queries.
//! The query service puts them in the place of the stored ones. For a reader in another ruler, it fetches them through the API, or reads
//! those that were [written](super::written_corrections).
//!
//! For example, a node is cut off from 12:00 to 12:30, and `cluster:errors` is 0 without it. With its backlog, the expression gives 7 at 12:10.
//! The alerting rule `cluster:errors > 0` is evaluated again, and finds that 7.
//!
//! The invariant: a rule is evaluated only with the corrections of all rules that it reads, also after a restart, or else lacks data.

use super::catch_up::MAX_STEPS;
use super::inputs;
use super::rebuild::through_producers;
use super::rule::{MAX_BACKLOG_AGE, RuleRun};
use super::scope::Scope;
use super::unanswered::{NOTICED_WITHIN, Rules};
use crate::book::{Book, may_write};
use crate::client::missing_input::{MissingInput, RESULTS};
use crate::client::{Answer, Failure, Query, selector_text};
use crate::clock::{doubled, now};
use crate::status::corrections::Waiting;
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange, is_stale_nan};
use farview_rules::{AffectedResults, Sample};
use farview_storeapi::SenderInfo;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tokio::time::timeout;

/// The lookback that finds only the results of one evaluation, in ms. The gRPC Query API has only whole seconds.
const ONE_EVALUATION: i64 = 1_000;
/// Time from the arrival of a backlog until rules read its corrections, in ms.
const CORRECTED_WITHIN: i64 = 2 * 60_000;
/// The first and the longest time until the next attempt after one that has lacked data, in ms. Another ruler often needs only seconds.
const RETRY_DELAYS: (i64, i64) = (1_000, 30_000);
/// The share by which a sum can change with the order of its terms.
const ROUNDING: f64 = 1e-9;

/// Returns the recording rules that a rule reads, directly or not. Each comes after those that it reads, unless they form a cycle.
pub(super) fn recorders(book: &Book, reader: usize) -> Vec<usize> {
    let mut ordered = Vec::new();
    let mut seen = HashSet::new();
    let mut open = vec![(reader, false)];
    while let Some((number, has_inputs)) = open.pop() {
        if has_inputs {
            ordered.extend(Some(number).filter(|number| *number != reader));
        } else if seen.insert(number) {
            let entry = &book.rules[number];
            let inputs = entry.producers.iter().chain(&entry.followers).map(|input| *input as usize);
            open.push((number, true));
            open.extend(inputs.filter(|input| book.rules[*input].rule.alerting.is_none()).map(|input| (input, false)));
        }
    }
    ordered
}

/// Returns the times up to `last` at which the results of the rule `number` have to be computed again.
pub(super) fn unchecked_times(scope: &Scope, number: usize, last: i64) -> Vec<i64> {
    let entry = &scope.board.book.rules[number];
    let group = &scope.board.book.groups[entry.group];
    let Some(mut status) = scope.board.rules[number].as_ref().map(|status| status.lock()) else { return Vec::new() };
    let last = (last - scope.group().query_offset + group.query_offset).min(status.visible.until);
    let longest_wait = scope.shared.catch_up.max(MAX_BACKLOG_AGE + entry.needed_past);
    let corrections = &mut status.corrections;
    let due = TimeRange::new(corrections.backlogs_until + 1, now());
    corrections.backlogs_until = due.maxt;
    let backlogs = &scope.shared.client.late_backlogs;
    let late = backlogs.times(due).map(|late| TimeRange::new(late.mint + 1, late.maxt + CORRECTED_WITHIN));
    // The previous process has taken its corrections with it.
    let early = backlogs.early_times(&mut corrections.early_seen);
    let recent = TimeRange::new(now() - MAX_BACKLOG_AGE - entry.needed_past, i64::MAX);
    let own = |times: TimeRange, shift_of_end: i64| {
        let own = TimeRange::new(times.mint + group.query_offset, times.maxt + shift_of_end);
        own.overlaps(recent).then(|| own.intersect(recent))
    };
    let can_be_early = || group.query_offset < NOTICED_WITHIN || Rules::behind(scope, number).may_need_other_ruler();
    let early = early.into_iter().filter(|_| can_be_early()).filter_map(|times| own(times, group.query_offset));
    let late = late.and_then(|times| own(times, group.query_offset.min(NOTICED_WITHIN)));
    early.chain(late).for_each(|times| corrections.add_unchecked(times));
    late.into_iter().for_each(|times| corrections.add_unwritten(times));
    corrections.unchecked.take_if(|times| times.maxt < now() - longest_wait);
    let wanted = corrections.unchecked.map(|times| times.intersect(TimeRange::new(i64::MIN, last)));
    wanted.into_iter().flat_map(|times| group.schedule.times(times.mint, times.maxt)).collect()
}

/// Returns a number that changes whenever results that the rule `reader` reads have to be computed again.
fn rechecks(scope: &Scope, reader: usize) -> u64 {
    let inputs = recorders(&scope.board.book, reader).into_iter().flat_map(|number| &scope.board.rules[number]);
    inputs.map(|status| status.lock().corrections.rechecks).sum()
}

/// Has the results that the rule `reader` reads for these evaluation times computed again.
pub(super) fn recheck_inputs(scope: &Scope, reader: usize, times: TimeRange) {
    let book = &scope.board.book;
    for number in recorders(book, reader) {
        let group = &book.groups[book.rules[number].group];
        let shift = group.query_offset - scope.group().query_offset;
        // A reader may have got the result before the last one.
        let own = TimeRange::new(times.mint + shift - 2 * group.schedule.interval, times.maxt + shift);
        scope.board.rules[number].iter().for_each(|status| status.lock().corrections.add_unchecked(own));
    }
}

/// Corrects the results of some recording rules up to the evaluation time `last`. Returns the data that are missing for this, or `None` if no
/// query service answers.
async fn correct_rules(scope: &Scope, numbers: Vec<usize>, last: i64) -> Option<Vec<MissingInput>> {
    let mut lacked: Vec<(usize, MissingInput)> = Vec::new();
    for number in numbers.into_iter().filter(|number| !unchecked_times(scope, *number, last).is_empty()) {
        let entry = &scope.board.book.rules[number];
        let Some(status) = &scope.board.rules[number] else { continue };
        let turn = Arc::clone(&status.lock().corrections.turn);
        let turn = turn.lock_owned().await;
        // This copy of the rule stores nothing.
        let mut run = RuleRun::new(Arc::clone(&entry.rule));
        run.number = number;
        run.status = Arc::clone(status);
        let times = unchecked_times(scope, number, last);
        let inputs = recorders(&scope.board.book, number);
        let mut of_inputs = Vec::new();
        for (input, missing) in &lacked {
            if inputs.contains(input) && !of_inputs.contains(missing) {
                of_inputs.push(missing.clone());
            }
        }
        let scope = scope.of_group(entry.group);
        // The caller waits only for a part of its interval, which a slow query would never fit into.
        let task = tokio::spawn(async move {
            let _turn = turn;
            run.correct(&scope, &times, of_inputs).await
        });
        lacked.extend(task.await.ok().flatten()?.into_iter().map(|missing| (number, missing)));
    }
    Some(lacked.into_iter().map(|(_, missing)| missing).collect())
}

/// Like [`correct_rules`], for the rules that the rule `reader` reads.
async fn correct_inputs(scope: &Scope, reader: usize, last: i64) -> Option<Vec<MissingInput>> {
    let missing_inputs = correct_rules(scope, recorders(&scope.board.book, reader), last).await?;
    Some(through_producers(scope, reader, &missing_inputs))
}

/// Like [`correct_rules`], for the recording rule `number` and its inputs. `last` is one of its evaluation times.
pub(super) async fn correct_results(scope: &Scope, number: usize, last: i64) -> Option<Vec<MissingInput>> {
    let numbers = [recorders(&scope.board.book, number), vec![number]].concat();
    Some(through_producers(scope, number, &Box::pin(correct_rules(scope, numbers, last)).await?))
}

/// Does that for a reader in another ruler. Returns false if all results may lack corrections. The query of the reader tells it of other
/// missing data, and the results of a late sender are corrected when it has delivered.
pub(crate) async fn correct_for_others(scope: &Scope, number: usize, last: i64) -> bool {
    let Some(missing_inputs) = correct_results(scope, number, last).await else { return false };
    let others = missing_inputs.iter().filter(|input| !input.pattern.source.starts_with(SenderInfo::COMPONENT));
    !inputs::affected(
        &scope.shared,
        &scope.board.book.rules[number],
        others.filter(|input| input.waiting_metric().is_none()),
    )
    .is_total()
}

/// Describes the past results that a rule reads, while their backlog is arriving. Answers no longer mention the silence then, and the results
/// are not corrected yet.
fn arriving_backlog(scope: &Scope, reader: usize) -> Option<MissingInput> {
    let book = &scope.board.book;
    let is_awaited = book.rules[reader].reach > 0
        && scope.shared.client.late_backlogs.is_arriving()
        && !recorders(book, reader).is_empty();
    is_awaited.then(|| MissingInput::of(RESULTS, "a late backlog for the recorded series is arriving"))
}

/// Returns the stored samples of a metric for each evaluation time, unless that query is refused. Returns `None` if no query service answers.
async fn stored_results(scope: &Scope, metric: &str, times: &[i64]) -> Option<Vec<Option<Answer>>> {
    let group = scope.group();
    let text = selector_text(&[Matcher::equal(METRIC_NAME, metric)]);
    let read = |first: i64, count: usize| {
        let query = Query::steps(&text, first - group.query_offset, count, group.schedule.interval);
        scope.shared.client.query_steps(Query { lookback: ONE_EVALUATION, is_uncorrected: true, ..query })
    };
    if let Ok(answers) = read(times[0], times.len()).await {
        return Some(answers.into_iter().map(Some).collect());
    }
    // The answer for all times may be too large.
    let mut answers = Vec::new();
    for time in times {
        answers.push(match read(*time, 1).await {
            Ok(mut steps) => steps.pop(),
            Err(Failure::Rejected(_)) => None,
            Err(Failure::Unavailable(_)) => return None,
        });
    }
    Some(answers)
}

fn is_same_result(a: &Sample, b: &Sample) -> bool {
    let is_close = (a.value - b.value).abs() < ROUNDING * a.value.abs().min(b.value.abs());
    a.histogram == b.histogram && (a.value == b.value || is_close || a.value.is_nan() && b.value.is_nan())
}

/// Compares the results of one rule with the stored ones.
struct Comparison {
    /// The labels that the destination adds to each result. A query returns them without replica labels.
    added: Labels,
}

impl Comparison {
    fn key(&self, labels: &Labels) -> Labels {
        labels.without(|name| self.added.get(name) == labels.get(name))
    }

    /// Returns the `computed` samples that differ from the `stored` ones of the time `t`, and stale markers for the series that should not
    /// exist. These are among the `previous` corrections, or among the stored series that `is_own` accepts.
    fn differences<'a>(
        &self,
        t: i64,
        computed: Vec<Sample>,
        stored: &[Sample],
        previous: impl Iterator<Item = &'a Sample>,
        is_own: impl Fn(&Labels) -> bool,
    ) -> Vec<Sample> {
        let mut left: HashMap<Labels, &Sample> = stored.iter().map(|one| (self.key(&one.labels), one)).collect();
        let previous = previous.filter(|one| !is_stale_nan(one.value)).map(|one| self.key(&one.labels));
        let mut ended = HashSet::<Labels>::from_iter(previous.filter(|key| !left.contains_key(key)));
        let mut found = computed;
        found.retain(|sample| {
            let key = self.key(&sample.labels);
            ended.remove(&key);
            !left.remove(&key).is_some_and(|stored| is_same_result(sample, stored))
        });
        // Another ruler has other values of the added labels.
        let is_of_other_ruler = |key: &Labels| self.added.iter().any(|(name, _)| key.get(name).is_some());
        ended.extend(left.into_keys().filter(|key| !is_of_other_ruler(key) && is_own(&self.added.with(key))));
        found.extend(ended.into_iter().map(|key| Sample::stale(self.added.with(&key), t)));
        found
    }
}

impl RuleRun {
    /// Calls `read` after the results that the rule reads at these evaluation times have been corrected. Also returns the data that
    /// this has lacked.
    pub(super) async fn with_corrections<T, F: Future<Output = T>>(
        &self,
        scope: &Scope,
        times: TimeRange,
        read: impl Fn() -> F,
    ) -> (T, Vec<MissingInput>) {
        let reader = self.number;
        let last = times.maxt;
        let uncorrected =
            || arriving_backlog(scope, reader).into_iter().chain(self.alerts_with_wrong_inputs(scope, times));
        let is_due = || {
            let mut all = recorders(&scope.board.book, reader).into_iter();
            all.any(|number| !unchecked_times(scope, number, last).is_empty())
        };
        let before = rechecks(scope, reader);
        if !is_due() {
            let result = read().await;
            // A backlog that is no longer arriving is due.
            let missing = uncorrected().collect();
            // After a start, only the answer tells of a backlog. Another reader may have made the corrections during the query.
            if !is_due() && rechecks(scope, reader) == before {
                return (result, missing);
            }
        }
        let missing = timeout(scope.time_for_second_query(), Box::pin(correct_inputs(scope, reader, last))).await;
        let unfinished =
            || vec![MissingInput::of(RESULTS, "recorded series are being computed again for a late backlog")];
        let mut missing = missing.ok().flatten().unwrap_or_else(unfinished);
        missing.extend(uncorrected());
        (read().await, missing)
    }

    /// Corrects the results of a recording rule for these times. Returns the same as [`correct_rules`]. `missing_inputs` has the data that the
    /// corrections of its inputs have lacked. With these, the times stay unchecked.
    async fn correct(
        &mut self,
        scope: &Scope,
        mut times: &[i64],
        mut missing_inputs: Vec<MissingInput>,
    ) -> Option<Vec<MissingInput>> {
        let waiting = self.status.lock().corrections.waiting.clone();
        let delay = waiting.as_ref().map_or(RETRY_DELAYS.0, |last| doubled(last.delay, RETRY_DELAYS.1));
        if let Some(last) = waiting.filter(|last| last.since + last.delay > now()) {
            return Some(last.missing_inputs);
        }
        let mut expected = self.status.lock().corrections.unchecked;
        while !times.is_empty() {
            let count = {
                let corrections = &mut self.status.lock().corrections;
                corrections.interruptions = (corrections.interruptions + 1).min(MAX_STEPS.ilog2() + 1);
                (MAX_STEPS as usize >> (corrections.interruptions - 1)).min(times.len())
            };
            missing_inputs.extend(self.correct_times(scope, &times[..count]).await?);
            let corrections = &mut self.status.lock().corrections;
            corrections.interruptions = corrections.interruptions.saturating_sub(2);
            // Another reader may have added a backlog meanwhile.
            if missing_inputs.is_empty() && corrections.unchecked == expected {
                expected = expected.map(|all| TimeRange::new(times[count - 1] + 1, all.maxt));
                expected.take_if(|left| left.is_empty());
                corrections.unchecked = expected;
            }
            times = &times[count..];
        }
        let waiting = || Waiting { missing_inputs: missing_inputs.clone(), since: now(), delay };
        self.status.lock().corrections.waiting = (!missing_inputs.is_empty()).then(waiting);
        Some(missing_inputs)
    }

    /// Corrects the results of consecutive times.
    async fn correct_times(&mut self, scope: &Scope, times: &[i64]) -> Option<Vec<MissingInput>> {
        let shared = &scope.shared;
        let group = scope.group();
        let entry = self.entry(scope);
        let number = self.number;
        let added = shared.history.added_labels(group).await.ok()?;
        let is_own = |labels: &Labels| {
            let may_have_written = |namesake: &&usize| {
                let rule = &scope.board.book.rules[**namesake].rule;
                let value = |name: &String| Matcher::equal(name, labels.get(name).unwrap_or_default());
                rule.alerting.is_none() && may_write(rule, &Vec::from_iter(rule.labels.keys().map(value)))
            };
            entry.namesakes.iter().filter(may_have_written).eq([&number])
        };
        let stored = stored_results(scope, &entry.stored.name, times).await?;
        let answers = self.uncorrected_answers(scope, times).await?;
        let name = Labels::from_pairs([(METRIC_NAME, entry.rule.name.as_str())]);
        if let Some(answer) = answers.iter().flatten().find(|answer| !answer.samples.is_empty() && !added.is_empty()) {
            let of_rule = Labels::from_pairs(&entry.rule.labels).with(&name);
            let result = |sample: &Sample| Sample::float(sample.labels.with(&of_rule), sample.t, sample.value);
            let results = Vec::from_iter(answer.samples.iter().map(result));
            shared.history.find_tenant_label(&results, true, &shared.output, &added).await;
        }
        let stored_labels = |labels: &Labels| shared.history.with_added(labels, &shared.output, &added);
        let common =
            if shared.history.has_tenant_label() { shared.output.stored_labels(&name) } else { stored_labels(&name) };
        let comparison = Comparison { added: common.unwrap_or(name) };
        let mut missing_inputs = Vec::new();
        let mut has_dropped = false;
        for ((&time, answer), stored) in times.iter().zip(answers).zip(stored) {
            // A rule that reads these results would be refused too.
            let (Ok(answer), Some(stored)) = (answer, stored) else { continue };
            let mut missing = inputs::missing_inputs(scope, self.number, time, false);
            missing.extend(answer.missing.into_iter().chain(stored.missing));
            let mut status = self.status.lock();
            // The results in a gap are stored later, with the backlog.
            let gaps = status.visible.gaps.iter().filter(|gap| (gap.first..=gap.last).contains(&time));
            let waiting: AffectedResults = gaps.flat_map(|gap| gap.affected.patterns()).cloned().collect();
            let unknown = inputs::affected(&scope.shared, entry, &missing);
            let affected = waiting.union(&unknown);
            let result =
                self.state.evaluate_partly(&scope.context(time), answer.samples, &affected, &mut |_| Ok(Vec::new()));
            let computed = result.map(|output| output.samples).into_iter().flatten();
            let computed = computed
                .filter(|sample| !is_stale_nan(sample.value))
                .filter_map(|sample| Some(Sample { labels: stored_labels(&sample.labels)?, ..sample }));
            let previous = group.schedule.previous(time);
            let found = comparison.differences(
                time - group.query_offset,
                computed.collect(),
                &stored.samples,
                status.corrections.between(previous, previous).filter(|sample| !affected.affects(&sample.labels)),
                |labels| !affected.affects(labels) && is_own(labels),
            );
            has_dropped |= status.corrections.set(time, found, now());
            if !waiting.covers(&unknown) {
                missing.retain(|input| !missing_inputs.contains(input));
                missing_inputs.extend(missing);
            }
        }
        if has_dropped {
            tracing::warn!(
                group = group.id,
                rule = entry.rule.name,
                "a late backlog changes too many results of a rule; the alerts that read it can lack the oldest ones"
            );
        }
        Some(missing_inputs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::book::tests::book;

    #[test]
    fn each_recording_rule_comes_after_those_that_it_reads() {
        let book = book(
            "groups: [{name: a, rules: [
               {record: a, expr: x}, {record: b, expr: a}, {record: unread, expr: a},
               {alert: A, expr: b + a + later + count(ALERTS)}, {record: later, expr: b or later}]}]",
        );
        assert_eq!(recorders(&book, 3), [0, 1, 4]);
    }

    #[test]
    fn only_the_differences_from_the_stored_results_are_corrections() {
        let labels = |node: &str, more: &[(&str, &str)]| {
            Labels::from_pairs([("node", node), ("ruler", "own")]).with(&Labels::from_pairs(more.iter().copied()))
        };
        let computed = |node, value| Sample::float(labels(node, &[("replica", "a")]), 1, value);
        let stored = |node, value| Sample::float(labels(node, &[]), 1, value);
        let comparison = Comparison { added: Labels::from_pairs([("replica", "a"), ("ruler", "own")]) };
        let found = comparison.differences(
            1,
            vec![computed("same", 0.1 + 0.2), computed("changed", 7.0), computed("new", 1.0)],
            &[
                stored("same", 0.3),
                stored("changed", 0.0),
                stored("false", 1.0),
                stored("of a namesake", 1.0),
                Sample::float(labels("same", &[("ruler", "other")]), 1, 1.0),
            ],
            [computed("new", 1.0), computed("ended", 1.0)].iter(),
            |labels| labels.get("node") != Some("of a namesake"),
        );
        let mut found =
            Vec::from_iter(found.iter().map(|one| (one.labels.get("node").unwrap(), is_stale_nan(one.value))));
        found.sort_unstable();
        assert_eq!(found, [("changed", false), ("ended", true), ("false", true), ("new", false)]);
    }
}
