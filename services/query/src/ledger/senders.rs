//! The senders of pushed samples. One that is [silent or behind](farview_storeapi::lateness) is a missing source, like an endpoint that is away.

use super::{EndpointCriteria, Ledger, Missing, refusals};
use farview_facts::ruler::PROBE_METRIC;
use farview_model::time::unix_millis;
use farview_model::{Labels, METRIC_NAME, TimeRange, metric_of};
use farview_storeapi::lateness::{Lateness, Senders};
use farview_storeapi::{Abandoned, MissingData, Notice, Role, SenderInfo, notice};
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

impl Ledger {
    /// Updates the senders with the announcements of the available receivers.
    pub(super) fn observe_senders(&mut self, now: SystemTime) {
        let now = unix_millis(now);
        self.observe_refusals(now);
        let all = self.present.values().flat_map(|(record, info)| self.unreplicated(record, &info.senders));
        let receivers = self.present.values().filter(|(record, _)| record.role() == Role::Receive);
        let of_receivers = BTreeSet::from_iter(receivers.flat_map(|(_, info)| &info.senders).map(|info| &info.name));
        let (late, current): (Vec<_>, Vec<_>) = all.partition(|info| !info.late_backlogs.is_empty());
        self.late_backlogs = late.into_iter().cloned().collect();
        self.late_backlogs.sort_by(|a, b| (&a.name, &a.labels, a.reach).cmp(&(&b.name, &b.labels, b.reach)));
        self.late_backlogs.dedup();
        let kept = refusals::unannounced(&self.refusals).map(|(_, sender)| sender);
        let current = current.into_iter().chain(kept).filter(|_| !self.expect_for.is_zero());
        self.senders.observe(current, &of_receivers, &mut self.abandoned, now);
        self.forget_senders_of_thanos();
        self.late_backlogs.extend(Vec::from_iter(self.returned_endpoints()));
    }

    /// Forgets the senders whose receivers have all gone back to Thanos. These announce no progress, so the senders would stay silent.
    fn forget_senders_of_thanos(&mut self) {
        let all = || self.present.values().map(|(_, info)| info);
        let (own, of_thanos): (Vec<_>, Vec<_>) =
            all().filter(|info| info.role() == Role::Receive).partition(|info| info.is_journal_member());
        let may_have = |set: &Labels, sender: &Labels| sender.with(set) == set.with(sender);
        let has_tenant = |set: &Labels, sender: &Labels| {
            may_have(set, sender) && set.iter().any(|(name, _)| sender.get(name).is_some())
        };
        let has_gone_back = |name: &str, sender: &Labels| {
            of_thanos.iter().flat_map(|info| &info.label_sets).any(|set| has_tenant(set, sender))
                && !own.iter().flat_map(|info| &info.label_sets).any(|set| may_have(set, sender))
                && all()
                    .flat_map(|info| &info.senders)
                    .all(|other| other.name != name || !other.late_backlogs.is_empty())
        };
        for name in self.senders.forget(has_gone_back) {
            self.refusals.retain(|(_, sender), _| *sender != name);
            tracing::info!(name, "a sender is no longer expected, because only receivers of Thanos have its tenant");
        }
    }

    /// Remembers the outstanding samples of a sender that the declaration with this ID gives up. See [`super::returns`].
    pub(super) fn abandon_sender(&mut self, name: &str, declaration: i64, now: SystemTime) {
        let progress = self.senders.progress_if_late(name, unix_millis(now));
        let given_up = progress.filter(|(_, arrived)| self.gone_at(name) >= Some(*arrived));
        let entry = given_up.map(|(labels, arrived)| Abandoned {
            declaration,
            address: name.to_owned(),
            component: SenderInfo::COMPONENT.to_owned(),
            // Other rules can have read any result of a ruler.
            labels: labels.without(|label| label == METRIC_NAME).to_map(),
            since: arrived,
            ..Abandoned::default()
        });
        self.add_abandoned(Vec::from_iter(entry), now);
    }

    /// Returns the time at which a sender was declared gone, in ms, unless it has delivered more since then.
    fn gone_at(&self, name: &str) -> Option<i64> {
        let declared = self.declaration_id(name);
        let is_current = |one: &&Abandoned| declared <= Some(one.declaration);
        match self.abandoned.iter().find(|one| one.address == name).filter(is_current) {
            Some(one) => one.returned.is_none().then_some(one.declaration),
            None => declared,
        }
    }

    /// Adopts the senders of a sibling, if this service has receivers too.
    pub(super) fn learn_senders(&mut self, senders: &Senders) {
        if self.records().any(|record| record.role() == Role::Receive) {
            self.senders.learn(senders, unix_millis(self.started));
        }
    }

    /// Tells a ruler that there are steady senders, if the request is its probe.
    pub(crate) fn senders_hint(&self, criteria: &EndpointCriteria<'_>) -> Option<Notice> {
        (metric_of(criteria.matchers) == Some(PROBE_METRIC) && self.senders.has_steady())
            .then(|| Notice::info(notice::STEADY_SENDERS))
    }

    /// Returns the senders whose outstanding samples may match a request.
    pub(crate) fn late_senders(&self, criteria: &EndpointCriteria<'_>, now: SystemTime) -> Vec<Missing> {
        let now = unix_millis(now);
        let mut all = self.senders_with(criteria, now, Lateness::Behind);
        let mut of_twins = self.senders_with(criteria, now, Lateness::SilentAgent);
        // Rules go on without a silent agent, and their results can have other labels.
        let any_labels = EndpointCriteria { matchers: &[], ..*criteria };
        let others = self.senders_with(&any_labels, now, Lateness::SilentAgent).into_iter();
        let is_of_tenant =
            |one: &Missing| criteria.may_match(&one.labels.only(|name| self.tenant_label.as_deref() == Some(name)));
        let (own, foreign): (Vec<_>, Vec<_>) =
            others.filter(|one| self.selects_results_of(&one.labels, criteria)).partition(is_of_tenant);
        of_twins.extend(own);
        // Tenants must not learn of each other's senders. Only a ruler can have written their data to another tenant.
        let foreign = foreign.into_iter().min_by_key(|one| one.since);
        of_twins.extend(
            foreign.filter(|_| self.result_names().any(|name| criteria.matches_metric(name))).map(|one| Missing {
                address: SenderInfo::OF_OTHER_TENANT.to_owned(),
                labels: Labels::empty(),
                ..one
            }),
        );
        all.extend(of_twins);
        all
    }

    /// Returns the other senders that may match a request and have an unusual delay, or a gap that a silent agent may fill.
    pub(crate) fn delayed_senders(&self, criteria: &EndpointCriteria<'_>, now: SystemTime) -> Vec<Missing> {
        let now = unix_millis(now);
        let mut all = self.senders_with(criteria, now, Lateness::Delayed);
        all.extend(self.senders_with(criteria, now, Lateness::AwaitedGap));
        all
    }

    /// Describes the senders that are late in one way.
    fn senders_with(&self, criteria: &EndpointCriteria<'_>, now: i64, lateness: Lateness) -> Vec<Missing> {
        let missing = |(data, gap): (MissingData, TimeRange)| Missing {
            address: data.endpoint,
            component: data.component,
            labels: data.labels,
            since: SystemTime::UNIX_EPOCH + Duration::from_millis(data.since.unsigned_abs()),
            problem: data.problem,
            replica_answers: data.replica_answers,
            unknown: false,
            is_journal: false,
            gaps: vec![gap],
            last_scrape: data.last_scrape,
        };
        let request = (criteria.matchers, criteria.range);
        self.senders.outstanding(lateness, request, |name| self.gone_at(name), now).into_iter().map(missing).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::{Member, Name};
    use farview_model::Matcher;
    use farview_storeapi::EndpointInfo;
    use std::sync::Arc;

    const MINUTE: i64 = 60_000;

    fn at(minute: i64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_mins(minute.unsigned_abs())
    }

    fn announce(ledger: &mut Ledger, minute: i64, senders: Vec<SenderInfo>) {
        let shards = Some(farview_storeapi::ShardsInfo::default());
        let info = EndpointInfo { component: "receive".to_owned(), senders, shards, ..EndpointInfo::default() };
        let members = vec![Member::up("r:1", Arc::new(info))];
        ledger.observe(&[Name { name: "r:1".to_owned(), members, ..Name::default() }], at(minute));
    }

    /// Lets a receiver announce the last scrape and the last end of a sender, or nothing. Returns whether the sender is then missing.
    fn is_missing(ledger: &mut Ledger, minute: i64, times: Option<[Option<i64>; 2]>) -> bool {
        let sender = |[last_scrape, last_end]: [Option<i64>; 2]| SenderInfo {
            name: "west".to_owned(),
            labels: Labels::from_pairs([("cluster", "west")]),
            last_scrape: last_scrape.map(|minute| minute * MINUTE),
            last_end: last_end.map(|minute| minute * MINUTE),
            interval: 30_000,
            is_steady: last_scrape.is_some(),
            ..SenderInfo::default()
        };
        announce(ledger, minute, times.map(sender).into_iter().collect());
        !ledger.late_senders(&EndpointCriteria::ALL, at(minute)).is_empty()
    }

    fn ledger(minute: i64) -> Ledger {
        Ledger::new(Duration::from_mins(5), Vec::new(), at(minute))
    }

    #[test]
    fn a_silent_sender_is_missing_for_its_labels_and_times_until_it_is_forgotten() {
        let mut ledger = ledger(0);
        assert_eq!([101, 102].map(|minute| is_missing(&mut ledger, minute, Some([Some(100), None]))), [false, true]);
        let matchers = [Matcher::equal("cluster", "east")];
        let other_cluster = EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL };
        let earlier = EndpointCriteria { range: TimeRange::new(0, 98 * MINUTE), ..EndpointCriteria::ALL };
        assert!([other_cluster, earlier].iter().all(|criteria| ledger.late_senders(criteria, at(102)).is_empty()));
        assert!(is_missing(&mut ledger, 600, None));

        let mut sibling = self::ledger(600);
        assert!(!is_missing(&mut sibling, 600, None));
        sibling.learn(&ledger.share(true, at(600)), at(600));
        assert!(is_missing(&mut sibling, 601, None));
        assert!(!is_missing(&mut ledger, 100 + 36 * 60, None));
    }

    #[test]
    fn a_sender_is_not_missing_after_its_receivers_have_gone_back_to_thanos() {
        for (tenant, is_expected) in [("own", false), ("other", true)] {
            let mut ledger = ledger(0);
            let labels = Labels::from_pairs([("cluster", "west"), ("tenant_id", "own")]);
            announce(&mut ledger, 100, vec![SenderInfo { labels, ..west(100) }]);
            let label_sets = vec![Labels::from_pairs([("receive_replica", "0"), ("tenant_id", tenant)])];
            let info = EndpointInfo { component: "receive".to_owned(), label_sets, ..EndpointInfo::default() };
            let members = vec![Member::up("r:1", Arc::new(info))];
            ledger.observe(&[Name { name: "r:1".to_owned(), members, ..Name::default() }], at(105));
            assert_eq!(!ledger.late_senders(&EndpointCriteria::ALL, at(105)).is_empty(), is_expected);
        }
    }

    #[test]
    fn receivers_can_correct_the_last_scrape_by_a_short_time() {
        for (corrected, is_late) in [(98, true), (50, false)] {
            let mut ledger = ledger(0);
            assert!(!is_missing(&mut ledger, 100, Some([Some(100), None])));
            assert_eq!(is_missing(&mut ledger, 100, Some([Some(corrected), None])), is_late);
        }
    }

    #[test]
    fn a_sender_that_has_ended_its_targets_or_was_declared_gone_is_not_missing() {
        let mut ledger = ledger(0);
        assert!(!is_missing(&mut ledger, 100, Some([Some(100), None])));
        assert!(!is_missing(&mut ledger, 110, Some([None, Some(101)])));
        assert!(is_missing(&mut ledger, 130, Some([Some(120), Some(101)])));
        ledger.forget("west", at(131)).unwrap();
        assert!(!is_missing(&mut ledger, 132, Some([Some(120), Some(101)])));
        assert!(is_missing(&mut ledger, 150, Some([Some(140), Some(101)])));
    }

    #[test]
    fn the_backlog_of_a_sender_that_was_declared_gone_is_late_for_rules() {
        let matchers = [Matcher::equal(METRIC_NAME, "all:errors")];
        let has_info = |ledger: &Ledger, minute: i64| {
            let range = TimeRange::new(minute * MINUTE, minute * MINUTE);
            !ledger.late_backlogs(&EndpointCriteria { matchers: &matchers, range, ..EndpointCriteria::ALL }).is_empty()
        };
        let mut ledger = ledger(0);
        assert!(is_missing(&mut ledger, 110, Some([Some(100), None])));
        ledger.forget("west", at(111)).unwrap();
        assert!(!is_missing(&mut ledger, 115, Some([Some(100), None])) && !has_info(&ledger, 105));
        for (minute, last) in [(120, 105), (121, 121), (122, 122)] {
            assert_eq!(is_missing(&mut ledger, minute, Some([Some(last), None])), last < minute);
        }
        let stored = ledger.unstored_backlogs("r:1");
        let mut restarted = self::ledger(130);
        for ledger in [&mut ledger, &mut restarted] {
            announce(ledger, 130, stored.clone());
            assert_eq!(ledger.unstored_backlogs("r:1"), []);
            assert_eq!([99, 100, 121, 122].map(|minute| has_info(ledger, minute)), [false, true, true, false]);
        }
    }

    #[test]
    fn the_return_of_a_sender_is_noticed_after_all_query_services_have_restarted() {
        let mut first = ledger(0);
        announce(&mut first, 110, vec![west(100)]);
        first.forget("west", at(111)).unwrap();
        let mut restarted = ledger(115);
        restarted.add_abandoned(first.unstored_abandoned("r:1"), at(115));
        for (minute, last) in [(115, 100), (120, 120), (121, 121)] {
            announce(&mut restarted, minute, vec![west(last)]);
            assert_eq!(restarted.late_senders(&EndpointCriteria::ALL, at(minute)), []);
        }
        let times = Vec::from_iter(restarted.returned_endpoints().flat_map(|info| info.late_backlogs));
        assert_eq!(times, [TimeRange::new(100 * MINUTE, 120 * MINUTE)]);
    }

    fn west(minute: i64) -> SenderInfo {
        let last_scrape = Some(minute * MINUTE);
        SenderInfo { name: "west".to_owned(), last_scrape, interval: 30_000, is_steady: true, ..SenderInfo::default() }
    }

    #[test]
    fn a_backlog_that_was_declared_gone_hides_no_later_silence() {
        let mut ledger = ledger(0);
        let is_late = |ledger: &mut Ledger, minute: i64, last: i64| {
            announce(ledger, minute, vec![SenderInfo { backlog_after: Some(80 * MINUTE), ..west(last) }]);
            !ledger.late_senders(&EndpointCriteria::ALL, at(minute)).is_empty()
        };
        assert!(is_late(&mut ledger, 100, 100));
        ledger.forget("west", at(100)).unwrap();
        assert_eq!([110, 115].map(|minute| is_late(&mut ledger, minute, 110)), [false, true]);
    }

    #[test]
    fn a_silent_agent_that_was_declared_gone_hides_no_later_one() {
        let mut ledger = ledger(0);
        let silences = |minute, last: i64| SenderInfo {
            unanswered_since: Some(90 * MINUTE),
            last_silence: Some(last * MINUTE),
            ..west(minute)
        };
        announce(&mut ledger, 100, vec![silences(100, 90)]);
        ledger.forget("west", at(100)).unwrap();
        for (minute, last, count) in [(110, 90, 0), (111, 105, 1)] {
            announce(&mut ledger, minute, vec![silences(minute, last)]);
            assert_eq!(ledger.late_senders(&EndpointCriteria::ALL, at(minute)).len(), count);
        }
    }

    #[test]
    fn results_in_another_tenant_get_the_info_about_a_silent_agent_without_its_name() {
        let mut ledger = ledger(0);
        ledger.tenant_label = Some("tenant".to_owned());
        let labels = Labels::from_pairs([("cluster", "west"), ("tenant", "a")]);
        let sender = SenderInfo { labels, unanswered_since: Some(90 * MINUTE), ..west(100) };
        announce(&mut ledger, 100, vec![sender, SenderInfo::of_result("errors", Some(0))]);
        for (metric, tenant, expected) in [
            ("errors", "a", r#"west {cluster="west", tenant="a"}"#),
            ("errors", "b", "of-another-tenant {}"),
            ("of:prometheus", "b", ""),
        ] {
            let pairs = [(METRIC_NAME, metric), ("cluster", "global"), ("tenant", tenant)];
            let matchers = pairs.map(|(name, value)| Matcher::equal(name, value));
            let found =
                ledger.late_senders(&EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL }, at(100));
            assert_eq!(String::from_iter(found.iter().map(|one| format!("{} {}", one.address, one.labels))), expected);
        }
    }

    #[test]
    fn a_stopped_ruler_is_missing_for_the_metrics_that_none_with_its_labels_records() {
        let metric = |name: &&str| Labels::from_pairs([(METRIC_NAME, *name)]);
        let ruler = |name: &str, minute, metrics: &[&str]| SenderInfo {
            name: name.to_owned(),
            labels: metric(&"heartbeat"),
            other_labels: metrics.iter().map(metric).collect(),
            ..west(minute)
        };
        let mut ledger = ledger(0);
        let endpoint = |name: &str, started: i64, metrics: &[&str]| SenderInfo {
            last_scrape: None,
            last_end: Some(started * MINUTE),
            is_steady: false,
            ..ruler(name, started, metrics)
        };
        let metrics = ["continued", "of_endpoint", "own", "common"];
        let all = vec![
            ruler("ruler@a.1", 90, &metrics),
            ruler("ruler@a.2", 100, &["continued"]),
            endpoint("ruler@a.3", 95, &["of_endpoint"]),
            endpoint("ruler@a.4", 80, &["own"]),
            ruler("ruler@b.1", 100, &["common"]),
            endpoint("ruler@b.2", 95, &["common"]),
        ];
        announce(&mut ledger, 100, all);
        let count = |ledger: &Ledger, name| {
            let matchers = [Matcher::equal(METRIC_NAME, name)];
            ledger.late_senders(&EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL }, at(100)).len()
        };
        assert_eq!(metrics.map(|name| count(&ledger, name)), [0, 0, 1, 1]);
        // The series of all of them have left the receivers.
        announce(&mut ledger, 100, Vec::new());
        assert_eq!(metrics.map(|name| count(&ledger, name)), [0, 0, 1, 1]);
    }

    #[test]
    fn the_results_of_a_ruler_that_was_declared_gone_are_late_for_other_rules() {
        let ruler = |minute| SenderInfo { labels: Labels::from_pairs([(METRIC_NAME, "heartbeat")]), ..west(minute) };
        let mut ledger = ledger(0);
        announce(&mut ledger, 110, vec![ruler(100)]);
        ledger.forget("west", at(111)).unwrap();
        announce(&mut ledger, 120, vec![ruler(120)]);
        let matchers = [Matcher::equal(METRIC_NAME, "all:errors")];
        assert_eq!(ledger.late_backlogs(&EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL }).len(), 1);
    }

    #[test]
    fn a_gap_beside_a_silent_twin_affects_only_its_own_times() {
        let mut ledger = ledger(0);
        let awaited_gaps = vec![TimeRange::new(50 * MINUTE, 52 * MINUTE), TimeRange::new(70 * MINUTE, 72 * MINUTE)];
        announce(&mut ledger, 100, vec![SenderInfo { awaited_gaps, ..west(100) }]);
        let count = |ledger: &Ledger, (from, until): (i64, i64)| {
            let range = TimeRange::new(from * MINUTE, until * MINUTE);
            ledger.delayed_senders(&EndpointCriteria { range, ..EndpointCriteria::ALL }, at(100)).len()
        };
        let ranges = [(0, 45), (40, 100), (55, 65), (71, 71), (75, 100)];
        assert_eq!(ranges.map(|range| count(&ledger, range)), [0, 1, 0, 1, 0]);
        let listed = |ledger: &Ledger| {
            Vec::from_iter(ledger.late_senders(&EndpointCriteria::ALL, at(100)).iter().map(|one| one.replica_answers))
        };
        assert_eq!(listed(&ledger), [true]);
        ledger.forget("west", at(100)).unwrap();
        assert_eq!((count(&ledger, (40, 100)), listed(&ledger).len()), (0, 0));
    }

    #[test]
    fn the_backlog_of_a_ruler_is_outstanding_until_queries_get_it() {
        let labels = Labels::from_pairs([(METRIC_NAME, "errors")]);
        let waiting = SenderInfo { labels: labels.clone(), backlog_after: Some(90 * MINUTE), ..SenderInfo::default() };
        let running = |minute| SenderInfo { labels: labels.clone(), ..west(minute) };
        for (before, after) in [(waiting, None), (running(90), Some(running(100)))] {
            let mut ledger = ledger(0);
            announce(&mut ledger, 100, vec![before]);
            announce(&mut ledger, 100, Vec::from_iter(after));
            let matchers = [Matcher::equal(METRIC_NAME, "errors")];
            let criteria = EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL };
            let counts = [3, 4].map(|seconds| {
                let now = at(100) + Duration::from_secs(seconds);
                ledger.observe_senders(now);
                ledger.delayed_senders(&criteria, now).len()
            });
            assert_eq!(counts, [1, 0]);
        }
    }
}
