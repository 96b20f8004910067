//! Keeps the alerts whose series only a silent agent may still have.
//!
//! Rules go on while one agent of a sender is silent, because the others answer for it. But they may lack one of its targets or metrics, or
//! fail to reach a target. Waiting for these would stop the rules of a cluster whenever a node with an agent is removed. So the ruler looks for
//! such series only when an alert is about to end, and keeps only that alert.
//!
//! For example, each node has an agent, and `DiskFull` fires for the node `a`. That node is cut off at 12:00, and its series stop without stale
//! markers. At 12:05 they leave the lookback. The alert goes on until they resume, or until answers no longer mention the agent. An alert
//! that has [ended too early](super::early_ends) is reopened.
//!
//! Receivers announce a stuck queue, and a sender that pauses after an outage, in the same way if rules do not wait for them.
//! When the agent delivers its backlog, [`super::late_backlogs`] corrects the alerts.
//!
//! The invariant: beside a silent agent, an alert ends only if each series that it has read has a newer sample, or was ended by a running
//! agent for another reason than a failed scrape.

use super::scope::{Scope, Shared};
use crate::book::{LOOKBACK, RuleEntry, reachable};
use crate::client::{Query, seconds, selector_text};
use crate::clock::now;
use farview_model::rules::AlertState;
use farview_model::{Labels, Matcher, TimeRange};
use farview_rules::{ALERTS, AffectedResults, Alert, Pattern, RuleState, Strategy};
use farview_storeapi::SenderInfo;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use tokio::time::{Instant, timeout};

/// Maximum time from an overdue scrape until answers mention the silence of its agent, in ms.
pub(super) const NOTICED_WITHIN: i64 = 45_000;
/// Age from which a sample may be the last one of a silent agent, in ms. With a longer scrape interval, an alert ends with the next scrape.
const OVERDUE_AFTER: i64 = 30_000;
/// Maximum time from the announced beginning of a silence to the last scrape of its agent, in ms.
const LAST_SCRAPE_WITHIN: i64 = 3 * 60_000;
/// Maximum time for which an alert is kept after its series have resumed, in ms. Rates need two samples, and recorded series an evaluation.
const MAX_GRACE: i64 = 2 * 60_000;
/// Number of past evaluation times after which the series of a kept alert are searched again.
const PAST_TIMES_PER_SEARCH: i64 = 10;
/// Maximum number of later stops that one query compares with the scrapes.
const MAX_COMPARED: usize = 32;
/// The label with the position of a stop in that query.
const STOP_LABEL: &str = "farview_stop";
const TARGET_LABELS: [&str; 2] = ["job", "instance"];

/// Returns the alerts that may have ended before a silence was known. `t` is the time of the evaluation, in ms.
pub(super) fn just_resolved<'a>(state: &'a RuleState, scope: &Scope, t: i64) -> impl Iterator<Item = &'a Alert> {
    let resolved = state.resolved_since(t - scope.group().schedule.interval - NOTICED_WITHIN);
    resolved.filter(move |alert| alert.unanswered.is_none() && alert.resolved_at < Some(t))
}

/// Returns whether [`keep`] has to check the evaluation of a rule for the time `t`.
pub(super) fn may_apply(state: &RuleState, scope: &Scope, t: i64) -> bool {
    scope.group().strategy != Strategy::Warn
        && state.alerts().chain(just_resolved(state, scope, t)).next().is_some()
        && (state.alerts().any(|alert| alert.unanswered.is_some())
            || !scope.shared.client.silent_agents.senders().is_empty())
}

/// Returns the alerts that the evaluation of the rule `number` for the time `t` must not end, or that begin to fire on series which have
/// stopped. Marks them in the state `before`. See [`super::evaluation::evaluate`] for `sent`.
pub(super) async fn keep(
    before: &mut RuleState,
    after: &RuleState,
    scope: &Scope,
    number: usize,
    t: i64,
    sent: Option<Instant>,
) -> AffectedResults {
    let rules = Rules::behind(scope, number);
    let active = HashSet::<&Labels>::from_iter(after.alerts().map(|alert| &alert.labels));
    // A pending alert on a total would fire with the next short incident of any other target.
    let is_of_target = |alert: &Alert| rules.keeps("instance") && alert.labels.get("instance").is_some();
    let firing = after.alerts().filter(|alert| alert.state == AlertState::Firing);
    let firing = HashSet::<&Labels>::from_iter(firing.map(|alert| &alert.labels));
    let is_doubtful = |alert: &&mut Alert| match active.contains(&alert.labels) {
        true => firing.contains(&alert.labels) && (alert.state == AlertState::Pending || alert.unanswered.is_some()),
        false => alert.state == AlertState::Firing || is_of_target(alert),
    };
    let has_range = rules.has_range();
    let resolved = just_resolved(before, scope, t).filter(|alert| has_range && !active.contains(&alert.labels));
    let mut resolved = Vec::from_iter(resolved.cloned());
    let mut doubtful = Vec::from_iter(before.alerts_mut().filter(is_doubtful).chain(&mut resolved));
    let offset = scope.group().query_offset;
    let first_end = |alert: &Alert| {
        alert.unanswered.as_ref().map(|(_, times)| times.mint).or(alert.resolved_at).map_or(t, |end| end.min(t))
    };
    // With a long offset, the next scrapes have arrived. They show that a series has stopped before it is overdue, and so before its rate falls.
    let looks_ahead = |alert: &Alert| has_range && offset >= NOTICED_WITHIN && t - first_end(alert) <= OVERDUE_AFTER;
    let previous = scope.group().schedule.previous(t);
    // The results of past times are read together. A search for each of them would be slow, and could find a backlog that they lack.
    let skips_search = now() - t > NOTICED_WITHIN && t / scope.group().schedule.interval % PAST_TIMES_PER_SEARCH != 0;
    let senders = scope.shared.client.silent_agents.senders();
    for ((sender, since), is_ahead) in
        senders.iter().flat_map(|sender| [(sender.clone(), false), (sender.clone(), true)])
    {
        // A series counts if the alert can have read it. Its last sample may be the one with which the alert began.
        let times =
            |alert: &Alert| TimeRange::new((alert.active_at - offset).max(since) - LOOKBACK, first_end(alert) - offset);
        let of_sender = rules.results_of(&sender.labels, &sender);
        let mut alerts = Vec::from_iter(doubtful.iter_mut().filter(|alert| {
            of_sender.matches(&alert.labels) && looks_ahead(alert) == is_ahead && !times(alert).is_empty()
        }));
        // A search finds only the series that have stopped, not those that have gone on behind a gap.
        let end_of_gap = scope.shared.client.silent_agents.end_of_gap(&sender, sent);
        let reads_gap = end_of_gap.is_some_and(|end| (t - offset).saturating_sub(rules.longest_range()) < end);
        alerts.retain_mut(|alert| {
            let is_continued = skips_search && alert.unanswered.as_ref().is_some_and(|(_, kept)| kept.maxt == previous);
            let is_kept =
                (is_continued || reads_gap && alert.state == AlertState::Firing) && !active.contains(&alert.labels);
            if is_kept {
                alert.unanswered = Some((Arc::clone(&sender.source), TimeRange::new(first_end(alert), t)));
            }
            !is_kept
        });
        let Some(from) = alerts.iter().map(|alert| times(alert).mint).min() else { continue };
        let is_common = |name: &str| alerts.iter().all(|alert| alert.labels.get(name) == alerts[0].labels.get(name));
        // An alert can have other labels from an earlier version of its rule.
        let common =
            alerts[0].labels.only(|name| TARGET_LABELS.contains(&name) && rules.keeps(name) && is_common(name));
        let search = Search {
            sender: &sender,
            since,
            alerts: alerts.iter().map(|alert| alert.labels.clone()).collect(),
            labels: common.with(&sender.labels),
            times: TimeRange::new(from, t - offset + if is_ahead { OVERDUE_AFTER } else { 0 }),
        };
        let found = match sender.source.ends_with(SenderInfo::OF_OTHER_TENANT) {
            // This ruler cannot read its series, but the other one may.
            true if rules.reads_other_ruler => Some(BTreeMap::from([(of_sender.clone(), vec![since])])),
            true => continue,
            false => timeout(scope.time_for_second_query(), search.run(scope, &rules)).await.ok().flatten(),
        };
        for alert in alerts {
            let is_input = |(results, stops): (&Pattern, &Vec<i64>)| {
                results.matches(&alert.labels) && stops.iter().any(|time| times(alert).contains(*time))
            };
            if found.as_ref().map_or(alert.resolved_at.is_none(), |found| found.iter().any(is_input)) {
                alert.unanswered = Some((Arc::clone(&sender.source), TimeRange::new(first_end(alert), t)));
            }
        }
    }
    let kept = |alert: &mut Alert| {
        let (source, times) = alert.unanswered.clone()?;
        let grace = if active.contains(&alert.labels) { 0 } else { (times.maxt - times.mint).min(MAX_GRACE) };
        (t <= times.maxt + grace).then(|| Pattern { labels: alert.labels.clone(), is_exact: true, source })
    };
    let kept = doubtful.into_iter().filter_map(kept).collect();
    resolved.into_iter().filter(|alert| alert.unanswered.is_some()).for_each(|alert| before.reopen(alert));
    kept
}

/// An alerting rule, and the rules whose results it reads directly or through others.
pub(super) struct Rules<'a> {
    shared: &'a Shared,
    /// The alerting rule comes last.
    all: Vec<&'a RuleEntry>,
    /// Whether they read recorded series of another ruler, which may be derived from any series in any way.
    pub(super) reads_other_ruler: bool,
}

impl<'a> Rules<'a> {
    pub(super) fn behind(scope: &'a Scope, number: usize) -> Self {
        let all = &scope.board.book.rules;
        let inputs = |at: usize| all[at].producers.iter().chain(&all[at].followers).map(|input| *input as usize);
        let all = Vec::from_iter(reachable(number, inputs).into_iter().chain([number]).map(|at| &all[at]));
        let foreign = all.iter().flat_map(|entry| &entry.selectors).filter(|one| one.recorded.is_none());
        let reads_other_ruler =
            foreign.flat_map(|one| &one.metric).any(|metric| scope.shared.client.late_backlogs.is_recorded(metric));
        Self { shared: &scope.shared, all, reads_other_ruler }
    }

    /// Returns whether a result changes as soon as a scrape is overdue. Without a range, the last samples count for the whole lookback.
    pub(super) fn has_range(&self) -> bool {
        self.reads_other_ruler
            || self.all.iter().flat_map(|entry| &entry.selectors).any(|selector| selector.reach > 0)
            || self.all.iter().any(|entry| entry.rule.query.contains("timestamp("))
    }

    /// Returns whether they read results that may be stored with a longer offset. A later query for the same time then gets newer ones.
    pub(super) fn may_lag(&self, scope: &Scope) -> bool {
        let offset = |entry: &&RuleEntry| scope.board.book.groups[entry.group].query_offset;
        self.reads_other_ruler || self.all.iter().map(offset).max() > Some(scope.group().query_offset)
    }

    /// Returns whether the outage of another ruler can change their results.
    pub(super) fn may_need_other_ruler(&self) -> bool {
        let mut selectors = self.all.iter().flat_map(|entry| &entry.selectors);
        self.reads_other_ruler || selectors.any(|one| one.metric.as_deref().is_none_or(|metric| metric == ALERTS))
    }

    /// Returns the time by which their ranges and offsets together reach into the past of recorded series, in ms, unless it is zero.
    pub(super) fn reach(&self) -> Option<i64> {
        let of_rule = |entry: &&RuleEntry| {
            let foreign = entry.selectors.iter().filter(|one| self.reads_other_ruler && one.recorded.is_none());
            foreign.map(|one| one.reach).fold(entry.reach, i64::max)
        };
        Some(self.all.iter().map(of_rule).fold(0, i64::saturating_add)).filter(|reach| *reach > 0)
    }

    /// Returns the time by which their ranges and offsets together reach into the past of any series, in ms.
    fn longest_range(&self) -> i64 {
        let of_rule = |entry: &&RuleEntry| entry.selectors.iter().map(|one| one.reach).fold(entry.reach, i64::max);
        self.all.iter().map(of_rule).fold(0, i64::saturating_add)
    }

    pub(super) fn keeps(&self, label: &str) -> bool {
        self.all.iter().all(|entry| entry.kept.keeps(label))
    }

    /// Returns the alerts that may depend on series with these labels.
    fn results_of(&self, labels: &Labels, sender: &Pattern) -> Pattern {
        // The other ruler may have removed any label, and may write to another tenant.
        let is_kept = |name: &str| self.keeps(name) && !(self.reads_other_ruler && name.contains("tenant"));
        let inputs = self.all.iter().rev().skip(1);
        let labels = inputs.fold(labels.only(is_kept), |labels, input| self.shared.as_stored(input, &labels));
        Pattern { labels, is_exact: sender.is_exact && !self.reads_other_ruler, ..sender.clone() }
    }

    /// Returns the selectors of scraped series. `up` stands for those of several metrics, which `timestamp` does not accept, and for
    /// the inputs of other rulers.
    fn selectors(&self) -> BTreeSet<&'a str> {
        let scraped = self.all.iter().flat_map(|entry| &entry.selectors).filter(|one| one.recorded.is_none());
        let selectors = scraped.map(|one| if one.metric.is_some() { one.text.as_str() } else { UP });
        selectors.chain(self.reads_other_ruler.then_some(UP)).collect()
    }
}

const UP: &str = r#"{__name__="up"}"#;

/// Returns a selector that also requires these labels.
fn narrowed(selector: &str, labels: &Labels) -> String {
    let required = selector_text(&Vec::from_iter(labels.iter().map(|(name, value)| Matcher::equal(name, value))));
    format!("{},{}", &selector[..selector.len() - 1], &required[1..])
}

/// A search for the series of a sender for which no running agent answers. Times are in ms.
struct Search<'a> {
    sender: &'a Pattern,
    /// The beginning of the silence.
    since: i64,
    /// The labels of the alerts that are in doubt.
    alerts: Vec<Labels>,
    /// The labels of the wanted series.
    labels: Labels,
    /// The times at which they may have stopped, up to that of the query.
    times: TimeRange,
}

impl Search<'_> {
    /// Returns the alerts that these series affect, with the times at which the series have stopped. Returns `None` if that is unknown.
    async fn run(&self, scope: &Scope, rules: &Rules<'_>) -> Option<BTreeMap<Pattern, Vec<i64>>> {
        let mut found: BTreeMap<Pattern, Vec<i64>> = BTreeMap::new();
        let lookback = self.times.maxt - self.times.mint + 2 * OVERDUE_AFTER;
        // The alerts on the series that have stopped later, by that time and their target.
        let mut later: BTreeMap<(i64, Labels), BTreeSet<Pattern>> = BTreeMap::new();
        for selector in rules.selectors() {
            for (labels, time) in times_of(scope, &self.query(selector, lookback), self.times.maxt, lookback).await? {
                let results = rules.results_of(&labels, self.sender);
                if time >= 0 {
                    found.entry(results).or_default().push(time);
                } else if self.alerts.iter().any(|alert| results.matches(alert)) {
                    let target = labels.only(|name| TARGET_LABELS.contains(&name));
                    later.entry((-time, target)).or_default().insert(results);
                }
            }
        }
        // Another queue may have got stuck since. Its series have the times of their scrapes.
        for stops in Vec::from_iter(later).chunks(MAX_COMPARED) {
            let last_scrape = |(number, ((time, target), _)): (usize, &((i64, Labels), _))| {
                let up = narrowed(UP, &target.with(&self.sender.labels));
                format!(r#"label_replace(timestamp({up} @ {}), "{STOP_LABEL}", "{number}", "", "")"#, seconds(*time))
            };
            let text = Vec::from_iter(stops.iter().enumerate().map(last_scrape)).join(" or ");
            for (labels, scrape) in times_of(scope, &text, self.times.maxt, OVERDUE_AFTER).await? {
                let ((time, _), results) = stops.get(labels.get(STOP_LABEL)?.parse::<usize>().ok()?)?;
                for results in results.iter().filter(|_| scrape == *time) {
                    found.entry(results.clone()).or_default().push(scrape);
                }
            }
        }
        Some(found)
    }

    /// Returns a query for the time at which each series has stopped. With its long `lookback`, only a stale marker hides a series.
    /// The time is negative if it is neither that of the silence nor that of the end of its target.
    fn query(&self, selector: &str, lookback: i64) -> String {
        let series = narrowed(selector, &self.labels);
        let up = narrowed(UP, &self.sender.labels);
        let overdue = seconds(self.times.maxt - OVERDUE_AFTER);
        let last_scrape = seconds(self.since + LAST_SCRAPE_WITHIN);
        // Series with their own timestamps end without stale markers too. So they must have stopped with the agent or with their target.
        // A sender without `up` shows neither.
        let stopped = format!("timestamp({series}) < {overdue}");
        let with_target = format!("{stopped} and on (job, instance) timestamp({up}) < {overdue}");
        let silent = format!("{stopped} < {last_scrape} or {with_target} or {stopped} unless on () {up}");
        let last_success =
            format!("max by (job, instance) (max_over_time(timestamp({up} == 1)[{lookback}ms:15s]) and {up} == 0)");
        let ended = format!("present_over_time({series}[{lookback}ms]) unless timestamp({series}) >= {overdue}");
        format!("({silent}) or ({ended}) * on (job, instance) group_left {last_success} or -({stopped})")
    }
}

/// Runs a query whose values are times. Returns `None` if it fails. All times are in ms.
async fn times_of(scope: &Scope, text: &str, time: i64, lookback: i64) -> Option<Vec<(Labels, i64)>> {
    let query = Query { lookback, resolution: Some(0), ..Query::instant("silent_agent", text, time) };
    let answer = scope.shared.client.query(query).await;
    let answer =
        answer.inspect_err(|error| tracing::warn!(%error, "cannot search for the series of a silent agent")).ok()?;
    Some(answer.samples.into_iter().map(|sample| (sample.labels, (sample.value * 1_000.0).round() as i64)).collect())
}
