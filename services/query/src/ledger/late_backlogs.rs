//! Tells which answers may depend on a backlog that came too late for rules.
//!
//! Receivers announce the times of such backlogs. The samples themselves are complete, so only requests for results of rules get an info.
//!
//! For example, `west` has delivered late. `cluster:up{cluster="west"}` gets the info, and so does `up:sum{cluster="global"}`, because a rule
//! can give its results any labels. `cluster:up{cluster="east"}` gets none if `east` is another sender or has a sidecar.

use super::rulers::ALERTS;
use super::{EndpointCriteria, Ledger};
use farview_model::{Labels, METRIC_NAME, TimeRange};
use farview_storeapi::{Notice, Role, SenderInfo, notice};
use std::collections::BTreeMap;

/// Maximum number of senders that one selector reports.
const MAX_NOTICES: usize = 3;

impl Ledger {
    /// Describes the backlogs that the selected series may lack.
    pub(crate) fn late_backlogs(&self, criteria: &EndpointCriteria<'_>) -> Vec<Notice> {
        if self.late_backlogs.is_empty() || !self.may_select_results(criteria) {
            return Vec::new();
        }
        let mut found: BTreeMap<&str, TimeRange> = BTreeMap::new();
        for sender in self.late_backlogs.iter().filter(|info| info.labels.get(METRIC_NAME).is_none()) {
            let times = sender.late_backlogs.iter().copied().filter(|times| times.overlaps(criteria.range));
            if let Some(times) = times.reduce(TimeRange::union).filter(|_| self.may_depend_on(sender, criteria)) {
                let tenant = sender.labels.only(|name| self.tenant_label.as_deref() == Some(name));
                let name = if criteria.may_match(&tenant) { &sender.name } else { "of another tenant" };
                found.entry(name).and_modify(|all| *all = all.union(times)).or_insert(times);
            }
        }
        found.into_iter().take(MAX_NOTICES).map(|(name, times)| notice::late_backlog(name, times)).collect()
    }

    /// Reports whether a request can select results of rules. Those of unknown or removed rules have a colon in their name, or the receivers
    /// announce that name.
    fn may_select_results(&self, criteria: &EndpointCriteria<'_>) -> bool {
        let mut of_name = criteria.matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME);
        let of_rulers = self.records().flat_map(|record| &record.rules).flat_map(|rules| &rules.names);
        let of_receivers = self.late_backlogs.iter().filter_map(|info| info.labels.get(METRIC_NAME));
        let mut names = of_rulers.map(String::as_str).chain(of_receivers);
        !criteria.matchers.is_empty()
            && (criteria.matches_metric(ALERTS)
                || of_name.any(|matcher| matcher.value().contains(':'))
                || names.any(|name| criteria.matches_metric(name)))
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
        let senders =
            self.senders.values().map(|other| &other.labels).filter(|labels| labels.get(METRIC_NAME).is_none());
        let sidecars = self.records().filter(|record| record.role() == Role::Sidecar);
        let mut rulers = self.records().flat_map(|record| &record.rules).map(|rules| &rules.labels);
        rulers.any(is_selected) || !senders.chain(sidecars.flat_map(|record| record.data.keys())).any(is_selected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::{Member, Name};
    use farview_model::Matcher;
    use farview_storeapi::EndpointInfo;
    use std::sync::Arc;
    use std::time::{Duration, SystemTime};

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
            ("targets_up", "west", 21, false),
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
