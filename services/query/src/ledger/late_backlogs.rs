//! Tells which answers may depend on a backlog that came too late for rules.
//!
//! Receivers announce the times of such backlogs. The samples themselves are complete, so only requests for results of rules get an info.
//!
//! For example, `west` has delivered late. `cluster:up{cluster="west"}` gets the info, and so does `up:sum{cluster="global"}`, because a rule
//! can give its results any labels. `cluster:up{cluster="east"}` gets none if `east` is another sender or has a sidecar.
//!
//! A rule that reads `cluster:up[1h]` carries the error for another hour. Rulers announce what their rules read, so its results get the info
//! for that much longer. The ranges of a ruler that is no endpoint are unknown, so the info about its results has no end.
//!
//! The invariant: the info lasts as long as the results, also if their rule is removed. A query service has no storage. It hands the names and
//! ranges of the rules to the receivers, which store them with the times. They also get the times of a sender or an endpoint that returns
//! after it was declared gone, and those of the results that a ruler has stored before an outage was known.

use super::rulers::ALERTS;
use super::{EndpointCriteria, Ledger};
use farview_facts::ruler::PROBE_METRIC;
use farview_model::{Labels, METRIC_NAME, TimeRange, TimeSet, metric_of};
use farview_storeapi::{EndpointInfo, Notice, Role, SenderInfo, notice};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of senders that one selector reports.
const MAX_NOTICES: usize = 3;

/// For each metric that rules write, the results of rules that these read, with the time by which they reach into their past in ms.
type Inputs<'a> = BTreeMap<&'a str, Vec<(&'a str, i64)>>;

/// Returns the time for which each result can depend on earlier results, in ms.
fn total_reaches<'a>(inputs: &Inputs<'a>) -> BTreeMap<&'a str, i64> {
    let mut found: BTreeMap<&str, i64> = BTreeMap::new();
    // Each result is visited before and after its inputs. The first visit ends a cycle, which therefore counts once.
    let mut open = Vec::from_iter(inputs.keys().map(|result| (*result, false)));
    while let Some((result, has_inputs)) = open.pop() {
        let own = inputs.get(result).into_iter().flatten();
        if has_inputs {
            let total = own.map(|(input, reach)| reach.saturating_add(found[input])).max();
            found.insert(result, total.unwrap_or(0));
        } else if let Entry::Vacant(entry) = found.entry(result) {
            entry.insert(0);
            open.push((result, true));
            open.extend(own.map(|(input, _)| (*input, false)));
        }
    }
    found
}

/// Returns the metrics of rules among the entries of receivers, each with its [`SenderInfo::reach`].
fn stored_results(entries: &[SenderInfo]) -> impl Iterator<Item = (&str, Option<i64>)> {
    let late = entries.iter().filter(|info| !info.late_backlogs.is_empty());
    late.filter_map(|info| Some((info.labels.get(METRIC_NAME)?, info.reach)))
}

impl Ledger {
    /// Returns the entries about backlogs that the endpoint at an address should take over, if it is a receiver.
    pub(crate) fn unstored_backlogs(&self, address: &str) -> Vec<SenderInfo> {
        let is_receiver = |info: &EndpointInfo| info.role() == Role::Receive && info.is_journal_member();
        let Some((_, info)) = self.present.get(address).filter(|(_, info)| is_receiver(info)) else {
            return Vec::new();
        };
        let is_stored = |name: &str, times: &TimeRange| {
            let mut stored =
                info.senders.iter().filter(|other| other.name == name).flat_map(|other| &other.late_backlogs);
            stored.any(|stored| stored.union(*times) == *stored)
        };
        // These include the endpoints of the query services below this one.
        let endpoints = self.late_backlogs.iter().filter(|info| SenderInfo::address_in(&info.name).is_some());
        let mut all = Vec::from_iter(self.returned_endpoints().chain(endpoints.cloned()));
        all.retain(|sender| !sender.late_backlogs.iter().all(|times| is_stored(&sender.name, times)));
        all.extend(self.refusals_for(info).cloned());
        if info.senders.iter().all(|sender| sender.late_backlogs.is_empty()) {
            return all;
        }
        let stored = BTreeSet::from_iter(stored_results(&info.senders));
        let inputs = self.records().flat_map(|record| &record.rules).flat_map(|rules| rules.inputs.keys());
        for result in BTreeSet::from_iter(inputs.map(|(result, _)| result.as_str())) {
            let reach = Some(self.derived_results.get(result).copied().unwrap_or(0)).filter(|reach| *reach < i64::MAX);
            let is_recognised = reach == Some(0) && (result == ALERTS || result.contains(':'));
            let longest = reach.map(|_| i64::MAX);
            if !is_recognised && stored.range((result, reach)..=(result, longest)).next().is_none() {
                all.push(SenderInfo::of_result(result, reach));
            }
        }
        all
    }

    /// Returns the late backlogs for a query service above this one, with one entry for each sender. Only that may know the names of its rules.
    pub(crate) fn announced_backlogs(&self) -> Vec<SenderInfo> {
        let mut all: BTreeMap<&str, SenderInfo> = BTreeMap::new();
        for sender in self.late_backlogs.iter().filter(|info| info.labels.get(METRIC_NAME).is_none()) {
            let known = all.entry(&sender.name).or_insert_with(|| sender.clone());
            let times = TimeSet::from_iter(known.late_backlogs.iter().chain(&sender.late_backlogs).copied());
            known.late_backlogs = times.iter().collect();
        }
        all.into_values().collect()
    }

    /// Returns the results that rules derive from earlier results, each with the time for which it depends on them, in ms.
    pub(super) fn find_derived_results(&self) -> BTreeMap<String, i64> {
        if !self.has_late_backlogs() {
            return BTreeMap::new();
        }
        let names = BTreeSet::from_iter(self.result_names().chain([ALERTS, ""]));
        let mut inputs = Inputs::new();
        for ((result, input), reach) in self.records().flat_map(|record| &record.rules).flat_map(|rules| &rules.inputs)
        {
            if input.contains(':') || names.contains(input.as_str()) {
                inputs.entry(result).or_default().push((input, *reach));
            }
        }
        let known = BTreeSet::from_iter(self.rule_names());
        for (result, reach) in stored_results(&self.late_backlogs) {
            let reach = reach.or((!known.contains(result)).then_some(i64::MAX));
            inputs.entry(result).or_default().extend(reach.map(|reach| ("", reach)));
        }
        let derived = total_reaches(&inputs).into_iter().filter(|(_, reach)| *reach > 0);
        derived.map(|(result, reach)| (result.to_owned(), reach)).collect()
    }

    fn has_late_backlogs(&self) -> bool {
        self.late_backlogs.iter().any(|info| info.name != SenderInfo::RESULTS)
    }

    /// Describes the backlogs that the selected series may lack.
    pub(crate) fn late_backlogs(&self, criteria: &EndpointCriteria<'_>) -> Vec<Notice> {
        if !self.has_late_backlogs() || !self.may_select_results(criteria) {
            return Vec::new();
        }
        let derived = self.derived_results.iter().filter(|(name, _)| criteria.matches_metric(name));
        let reach = derived.map(|(_, reach)| *reach).max().unwrap_or(0);
        let extended = |sender: &SenderInfo, times: TimeRange| match reach {
            // Rules have read their corrections from the start, and each outage would add an info without an end.
            i64::MAX if SenderInfo::names_early_results(&sender.name) => times,
            i64::MAX if sender.name == SenderInfo::RENAMED_RESULTS => times,
            i64::MAX => TimeRange::new(times.mint, times.maxt.max(criteria.range.maxt)),
            reach => TimeRange::new(times.mint, times.maxt.saturating_add(reach)),
        };
        let mut found: BTreeMap<&str, (TimeRange, i64)> = BTreeMap::new();
        for sender in self.late_backlogs.iter().filter(|info| info.labels.get(METRIC_NAME).is_none()) {
            let times = sender.late_backlogs.iter().map(|times| extended(sender, *times));
            let times = times.filter(|times| times.overlaps(criteria.range));
            if let Some(times) = times.reduce(TimeRange::union).filter(|_| self.may_depend_on(sender, criteria)) {
                let tenant = sender.labels.only(|name| self.tenant_label.as_deref() == Some(name));
                let name = match () {
                    () if SenderInfo::names_early_results(&sender.name) => SenderInfo::EARLY_RESULTS,
                    () if criteria.may_match(&tenant) => &sender.name,
                    () => "of another tenant",
                };
                let (all, arrived) = found.entry(name).or_insert((times, i64::MIN));
                *all = all.union(times);
                *arrived = sender.late_backlogs.iter().map(|times| times.maxt).fold(*arrived, i64::max);
            }
        }
        let early = found.remove_entry(SenderInfo::EARLY_RESULTS).map(|(name, backlog)| (name.to_owned(), backlog));
        let mut found = Vec::from_iter(found.into_iter().map(|(name, backlog)| (name.to_owned(), backlog)));
        // Rulers need the times of all of them.
        let others = found.split_off(found.len().min(MAX_NOTICES));
        if let Some((name, (all, last))) = found.last_mut().filter(|_| !others.is_empty()) {
            *name = format!("{name} (and {} more)", others.len());
            for (_, (times, arrived)) in others {
                *all = all.union(times);
                *last = arrived.max(*last);
            }
        }
        found
            .into_iter()
            .chain(early)
            .map(|(name, (times, arrived))| notice::late_backlog(&name, times, arrived))
            .collect()
    }

    /// Tells a ruler the recorded metrics without a colon in their name, if the request is its probe.
    pub(crate) fn results_hint(&self, criteria: &EndpointCriteria<'_>) -> Option<Notice> {
        if metric_of(criteria.matchers) != Some(PROBE_METRIC) {
            return None;
        }
        let inputs = self.records().flat_map(|record| &record.rules).flat_map(|rules| rules.inputs.keys());
        let names =
            inputs.map(|(result, _)| result.as_str()).chain(stored_results(&self.late_backlogs).map(|(name, _)| name));
        let shown =
            |name: &str| if self.tenant_label.is_some() { notice::hidden_metric(name) } else { name.to_owned() };
        let names = BTreeSet::from_iter(names.filter(|name| *name != ALERTS && !name.contains(':')).map(shown));
        (!names.is_empty()).then(|| notice::recorded_metrics(&Vec::from_iter(names.iter().map(String::as_str))))
    }

    /// Reports whether a request selects results that may be derived from a sender with these labels, although it does not match them.
    pub(super) fn selects_results_of(&self, labels: &Labels, criteria: &EndpointCriteria<'_>) -> bool {
        !criteria.may_match(labels)
            && self.may_select_results(criteria)
            && self.may_depend_on(&SenderInfo { labels: labels.clone(), ..SenderInfo::default() }, criteria)
    }

    fn rule_names(&self) -> impl Iterator<Item = &str> {
        self.records().flat_map(|record| &record.rules).flat_map(|rules| &rules.names).map(String::as_str)
    }

    /// Returns the names of the rules and results that rulers and receivers announce.
    pub(super) fn result_names(&self) -> impl Iterator<Item = &str> {
        self.rule_names().chain(stored_results(&self.late_backlogs).map(|(result, _)| result))
    }

    /// Reports whether a request can select results of rules. Those of unknown or removed rules have a colon in their name, or the receivers
    /// announce that name.
    fn may_select_results(&self, criteria: &EndpointCriteria<'_>) -> bool {
        let mut of_name = criteria.matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME);
        !criteria.matchers.is_empty()
            && (criteria.matches_metric(ALERTS)
                || of_name.any(|matcher| matcher.value().contains(':'))
                || self.result_names().any(|name| criteria.matches_metric(name)))
    }

    /// Reports whether the selected results may be derived from the samples of a sender.
    fn may_depend_on(&self, sender: &SenderInfo, criteria: &EndpointCriteria<'_>) -> bool {
        if sender.other_labels.iter().chain([&sender.labels]).any(|labels| criteria.may_match(labels)) {
            return true;
        }
        let excluded = sender.labels.only(|name| !criteria.may_match(&sender.labels.only(|own| own == name)));
        let is_selected =
            |other: &Labels| excluded.iter().all(|(name, _)| other.get(name).is_some()) && criteria.may_match(other);
        // Rulers announce their waiting results as senders with a metric name.
        let senders = self.senders.labels().filter(|labels| labels.get(METRIC_NAME).is_none());
        let sidecars = self.records().filter(|record| matches!(record.role(), Role::Sidecar | Role::Query));
        let mut rulers = self.records().flat_map(|record| &record.rules).map(|rules| &rules.labels);
        rulers.any(is_selected) || !senders.chain(sidecars.flat_map(|record| record.data.keys())).any(is_selected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::{Member, Name};
    use farview_model::Matcher;
    use farview_storeapi::{RuleInputs, RuleSet, ShardsInfo};
    use std::sync::Arc;
    use std::time::{Duration, SystemTime};

    #[test]
    fn results_that_are_derived_over_a_range_get_the_info_for_that_long() {
        let ruler = |address: &str, inputs: &[(&str, &str, i64)]| {
            let inputs = inputs.iter().map(|(result, input, reach)| ((result.to_string(), input.to_string()), *reach));
            let inputs = RuleInputs::from_iter(inputs);
            let names = inputs.keys().map(|(result, _)| result.clone()).collect();
            let rules = Some(RuleSet { names, inputs, ..RuleSet::default() });
            let shards = Some(ShardsInfo { group: address.to_owned(), rules, ..ShardsInfo::default() });
            let info = EndpointInfo { component: "rule".to_owned(), shards, ..EndpointInfo::default() };
            Member::up(address, Arc::new(info))
        };
        let senders = vec![SenderInfo { late_backlogs: vec![TimeRange::new(10, 20)], ..SenderInfo::default() }];
        let receiver = EndpointInfo { component: "receive".to_owned(), senders, ..EndpointInfo::default() };
        let members = vec![
            Member::up("r:1", Arc::new(receiver)),
            ruler("a:1", &[("errors", "errors_total", 300), ("hourly", "errors", 100), ("own", "own", 7)]),
            ruler("b:1", &[("daily", "hourly", 1_000), ("percent", "daily", 0), (ALERTS, "hourly", 0)]),
        ];
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000);
        let mut ledger = Ledger::new(Duration::from_mins(5), Vec::new(), now);
        ledger.observe(&[Name { name: "all:1".to_owned(), members, ..Name::default() }], now);
        for (metric, last) in [("errors", 20), ("hourly", 120), ("percent", 1_120), (ALERTS, 120), ("own", 27)] {
            let matchers = [Matcher::equal(METRIC_NAME, metric)];
            let count = |time| {
                let range = TimeRange::new(time, time);
                ledger.late_backlogs(&EndpointCriteria { matchers: &matchers, range, ..EndpointCriteria::ALL }).len()
            };
            assert_eq!([count(last), count(last + 1)], [1, 0], "{metric}");
        }
    }

    #[test]
    fn a_ruler_learns_of_the_metrics_of_one_that_is_no_endpoint_and_a_tenant_only_of_their_hashes() {
        let mut ledger = Ledger::new(Duration::from_mins(5), Vec::new(), SystemTime::UNIX_EPOCH);
        ledger.late_backlogs = ["errors", "job:up:sum"].map(|name| SenderInfo::of_result(name, Some(0))).to_vec();
        let matchers = [Matcher::equal(METRIC_NAME, PROBE_METRIC)];
        let probe = EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL };
        for (tenant_label, name) in [(None, "errors".to_owned()), (Some("tenant"), notice::hidden_metric("errors"))] {
            ledger.tenant_label = tenant_label.map(str::to_owned);
            let hint = ledger.results_hint(&probe).unwrap();
            assert_eq!(Vec::from_iter(notice::parse_recorded_metrics(&hint.text)), [&name]);
        }
    }

    #[test]
    fn the_info_about_renamed_results_has_an_end() {
        let mut ledger = Ledger::new(Duration::from_mins(5), Vec::new(), SystemTime::UNIX_EPOCH);
        ledger.late_backlogs =
            vec![SenderInfo::of_renamed_results(TimeRange::new(10, 20)), SenderInfo::of_result("a_errors", None)];
        ledger.derived_results = ledger.find_derived_results();
        let matchers = [Matcher::equal(METRIC_NAME, "a_errors")];
        let count = |time| {
            let range = TimeRange::new(time, time);
            ledger.late_backlogs(&EndpointCriteria { matchers: &matchers, range, ..EndpointCriteria::ALL }).len()
        };
        assert_eq!([20, 21].map(count), [1, 0]);
    }

    #[test]
    fn the_last_notice_has_the_times_of_all_further_senders() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000);
        let mut ledger = Ledger::new(Duration::from_mins(5), Vec::new(), now);
        let sender = |number: i64| SenderInfo {
            name: format!("sender-{number}"),
            late_backlogs: vec![TimeRange::new(10 - number, 20 + number)],
            ..SenderInfo::default()
        };
        ledger.late_backlogs = (0..5).map(sender).collect();
        let matchers = [Matcher::equal(METRIC_NAME, "job:up:sum")];
        let found = ledger.late_backlogs(&EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL });
        assert_eq!(Vec::from_iter(found.iter().map(|notice| notice.times.maxt)), [20, 21, 24]);
        assert_eq!((found[2].times.mint, &found[2].cause), (6, &farview_storeapi::Cause::LateBacklog(24)));
    }

    #[test]
    fn a_late_backlog_is_reported_for_the_results_that_may_lack_it() {
        let named = |name: &str| SenderInfo {
            name: name.to_owned(),
            labels: Labels::from_pairs([("cluster", name)]),
            ..SenderInfo::default()
        };
        let senders = vec![
            SenderInfo { late_backlogs: vec![TimeRange::new(10, 20)], ..named("west") },
            SenderInfo {
                labels: Labels::from_pairs([(METRIC_NAME, "targets_up")]),
                late_backlogs: vec![TimeRange::ALL],
                ..SenderInfo::default()
            },
            SenderInfo { last_scrape: Some(1_000_000_000), is_steady: true, ..named("east") },
        ];
        let info = EndpointInfo { component: "receive".to_owned(), senders, ..EndpointInfo::default() };
        let members = vec![Member::up("r:1", Arc::new(info))];
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000);
        let mut ledger = Ledger::new(Duration::from_mins(5), Vec::new(), now);
        ledger.observe(&[Name { name: "r:1".to_owned(), members, ..Name::default() }], now);
        for (metric, cluster, since, is_reported) in [
            ("job:up:sum", "west", 15, true),
            ("job:up:sum", "global", 15, true),
            ("ALERTS", "west", 15, true),
            ("targets_up", "west", 15, true),
            ("targets_up", "west", 21, true),
            ("up", "west", 15, false),
            ("job:up:sum", "east", 15, false),
            ("job:up:sum", "west", 21, false),
        ] {
            let matchers = [Matcher::equal(METRIC_NAME, metric), Matcher::equal("cluster", cluster)];
            let range = TimeRange::new(since, 30);
            let found = ledger.late_backlogs(&EndpointCriteria { matchers: &matchers, range, ..EndpointCriteria::ALL });
            assert_eq!(found.iter().any(Notice::is_hint), is_reported, "{metric} {cluster} {since}");
        }
        ledger.tenant_label = Some("cluster".to_owned());
        let matchers = [Matcher::equal(METRIC_NAME, "job:up:sum"), Matcher::equal("cluster", "global")];
        let found = ledger.late_backlogs(&EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL });
        assert!(found[0].text.starts_with("the sender of another tenant has"), "{found:?}");
        assert!(ledger.late_senders(&EndpointCriteria::ALL, now).is_empty());
    }
}
