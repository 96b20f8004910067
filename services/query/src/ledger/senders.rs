//! The senders of pushed samples. One that is silent or behind is a missing source, like an endpoint that is away.
//!
//! Each receiver announces what the series in its slots show. The ledger takes the furthest progress, and remembers a steady sender after
//! its series have left the receivers.
//!
//! A delay of under a minute causes no warning. But `rate(x[1m])` is empty by then, and would end an alert. A scrape that takes longer to
//! arrive than those before it is therefore reported at once as an info, which rulers treat as missing data. The measure is the shortest
//! delay of the last minutes, so a link that stalls again and again is reported each time. The delay counts from the next scrape of any
//! target. With 20 targets and an interval of a minute, one of them is due every three seconds.

use super::{EndpointCriteria, Ledger, Missing};
use farview_facts::ruler::PROBE_METRIC;
use farview_model::time::{IN_MEMORY_FOR, rfc3339_seconds, unix_millis};
use farview_model::{Labels, METRIC_NAME, TimeRange, TimeSet, metric_of};
use farview_storeapi::{Abandoned, Notice, SenderInfo, notice};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// Delay beyond the scrape interval that is normal, in ms.
const NORMAL_DELAY: i64 = 60_000;
/// A sender that was behind has caught up at this delay beyond its scrape interval, or after [`NORMAL_DELAY`]. In ms.
const CAUGHT_UP_AT: i64 = 15_000;
/// A delay is unusual if it exceeds the shortest one of the last minutes by this time, in ms.
const UNUSUAL_BY: i64 = 10_000;
/// Time after which a silent sender is forgotten, in ms. By default, rulers make up missed evaluations for this time.
const EXPECTED_FOR: i64 = 36 * 3_600_000;
/// Maximum time by which the last scrape of a sender can turn out to be earlier, in ms.
const MAX_CORRECTION: i64 = 3 * 60_000;
/// Maximum time from the announcement of samples by a receiver until queries get them, in ms.
const VISIBLE_WITHIN: i64 = 4_000;
/// A name that only a selector for all metrics matches.
const UNUSED_METRIC: &str = "?";

/// A sender that is steady or has a backlog. Times are in Unix ms.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Sender {
    #[serde(serialize_with = "as_map")]
    pub(super) labels: Labels,
    /// See [`SenderInfo::other_labels`].
    other_labels: BTreeSet<BTreeMap<String, String>>,
    /// The time of its last `up`, if it is expected to send more.
    last_scrape: Option<i64>,
    interval: i64,
    /// The last time at which its delay was not normal.
    behind_at: Option<i64>,
    #[serde(skip)]
    backlog_after: Option<i64>,
    /// See [`SenderInfo::is_backlog_new`].
    #[serde(skip)]
    is_backlog_new: bool,
    /// See [`SenderInfo::awaited_gaps`].
    #[serde(skip)]
    awaited_gaps: TimeSet,
    /// See [`SenderInfo::unanswered_since`].
    #[serde(skip)]
    unanswered_since: Option<i64>,
    /// See [`SenderInfo::last_silence`].
    #[serde(skip)]
    last_silence: Option<i64>,
    /// The start of the current minute, and the shortest ages of its last scrape in the last three minutes. The current one is the last.
    #[serde(skip)]
    ages: Option<(i64, [i64; 3])>,
    /// Whether its delay was unusual at the last announcement.
    #[serde(skip)]
    is_delayed: bool,
    /// The number of endpoints that have made that announcement.
    #[serde(skip)]
    announcers: usize,
    /// Whether it is a ruler that receivers announce.
    #[serde(skip)]
    is_remote_ruler: bool,
    /// The time at which such a ruler has caught up, and its progress before that. It is set until queries get its backlog.
    #[serde(skip)]
    returning: Option<(i64, i64)>,
}

/// Samples that a sender has not delivered. Times are in Unix ms.
struct Outstanding {
    /// The time up to which its samples have arrived.
    arrived: i64,
    /// The last time that they can have.
    until: i64,
    problem: String,
}

fn as_map<S: serde::Serializer>(labels: &Labels, out: S) -> Result<S::Ok, S::Error> {
    out.collect_map(labels.iter())
}

impl Sender {
    fn update(&mut self, announced: &[&SenderInfo], now: i64) {
        let previous = self.last_scrape;
        let owed = self.progress().filter(|_| self.is_remote_ruler && self.is_late());
        self.backlog_after = announced.iter().filter_map(|info| info.backlog_after).min();
        self.is_backlog_new = announced.iter().all(|info| info.is_backlog_new || info.backlog_after.is_none());
        self.awaited_gaps = announced.iter().flat_map(|info| &info.awaited_gaps).copied().collect();
        self.unanswered_since = announced.iter().filter_map(|info| info.unanswered_since).min();
        self.last_silence = announced.iter().filter_map(|info| info.last_silence).max();
        let last_scrape = announced.iter().filter_map(|info| info.last_scrape).max();
        let last_end = announced.iter().filter_map(|info| info.last_end).max();
        let interval = announced.iter().map(|info| info.interval).filter(|interval| *interval > 0).min();
        self.interval = interval.unwrap_or(self.interval);
        if self.last_scrape.is_some() || announced.iter().any(|info| info.is_steady) {
            // Receivers notice only afterwards that one of several agents has stopped. A larger step back means that they have lost series.
            let is_correction = |last: &i64| self.last_scrape < Some(last.saturating_add(MAX_CORRECTION));
            self.last_scrape = last_scrape.filter(is_correction).or(self.last_scrape);
        }
        // Its targets were removed. A series from before a restart of the sender may have no stale marker.
        let has_ended = last_end > self.last_scrape
            && last_scrape.is_none_or(|last| last_end > Some(last.saturating_add(2 * self.interval)));
        if has_ended {
            self.last_scrape = None;
        }
        if self.delay(now) > NORMAL_DELAY {
            self.behind_at = Some(now);
        }
        // A receiver that has not seen the last scrape still waits for it, or for an earlier one.
        let caught_up = announced.iter().filter(|info| info.last_scrape == self.last_scrape);
        let time_to_next = caught_up.map(|info| info.time_to_next_scrape()).filter(|time| *time > 0).min();
        let has_same_announcers = std::mem::replace(&mut self.announcers, announced.len()) == announced.len();
        let has_advanced = has_same_announcers && self.last_scrape > previous;
        self.is_delayed = self.record_delay(time_to_next.unwrap_or(self.interval), has_advanced, now);
        self.await_backlog(owed, now);
        // Receivers correct their guess when other senders turn out to have stopped too. The series leave them after an hour or more.
        let is_known = last_scrape.is_some() && (NORMAL_DELAY..IN_MEMORY_FOR).contains(&self.delay(now));
        let others = Vec::from_iter(announced.iter().flat_map(|info| &info.other_labels));
        if is_known || self.behind(None, now).is_none() && !self.is_delayed {
            self.other_labels.clear();
        }
        self.other_labels.extend(others.into_iter().map(Labels::to_map));
    }

    fn is_late(&self) -> bool {
        self.backlog_after.is_some() || self.is_delayed
    }

    /// Keeps the results after the time `owed` outstanding for a moment, if they have just arrived. Other rulers catch up at once.
    fn await_backlog(&mut self, owed: Option<i64>, now: i64) {
        self.returning = self.returning.or(owed.filter(|_| !self.is_late()).map(|owed| (now, owed)));
        self.returning.take_if(|(since, _)| !(0..VISIBLE_WITHIN).contains(&(now - *since)));
    }

    /// Removes the results of a ruler that another one with the same labels has written later. The part of its name after the dot changes with
    /// its rules. A ruler that is an endpoint shows its start by the end of its heartbeat.
    fn remove_continued_results(&mut self, name: &str, announced: &BTreeMap<&str, Vec<&SenderInfo>>) {
        let Some((of_labels, _)) = name.split_once('.').filter(|_| self.labels.get(METRIC_NAME).is_some()) else {
            return;
        };
        let is_later =
            |infos: &&Vec<&SenderInfo>| infos.iter().any(|info| info.last_scrape.max(info.last_end) > self.last_scrape);
        let others = announced.iter().filter(|(other, _)| **other != name && other.starts_with(of_labels));
        let continued = others.map(|(_, infos)| infos).filter(is_later).flatten().flat_map(|info| &info.other_labels);
        for results in continued {
            self.other_labels.remove(&results.to_map());
        }
    }

    /// Returns the time up to which it has delivered.
    fn progress(&self) -> Option<i64> {
        self.backlog_after.or(self.last_scrape)
    }

    fn delay(&self, now: i64) -> i64 {
        self.last_scrape.map_or(0, |last| now.saturating_sub(last).saturating_sub(self.interval))
    }

    /// Returns whether the current delay is unusual. `time_to_next` is the time from the last scrape until the next one is due, in ms.
    fn record_delay(&mut self, time_to_next: i64, has_advanced: bool, now: i64) -> bool {
        let Some(last) = self.last_scrape else { return false };
        let age = now.saturating_sub(last).max(0);
        // A sender may have been silent when this service started. Only its next scrape shows the usual delay.
        if self.ages.is_none() && !has_advanced {
            return age.saturating_sub(time_to_next) > UNUSUAL_BY;
        }
        let (began, shortest) = self.ages.get_or_insert((now, [age; 3]));
        if !(0..NORMAL_DELAY).contains(&(now - *began)) {
            *began = now;
            *shortest = [shortest[1], shortest[2], age];
        }
        shortest[2] = shortest[2].min(age);
        let usual = shortest.iter().copied().fold(age, i64::min);
        age.saturating_sub(time_to_next) > usual.saturating_add(UNUSUAL_BY)
    }

    fn last_arrival(&self) -> Option<Outstanding> {
        let arrived = self.last_scrape?;
        let time = rfc3339_seconds(arrived);
        let problem = match self.labels.get(METRIC_NAME) {
            Some(_) => format!("this ruler has not written since {time}; if you have removed it, declare it gone"),
            None => format!("its last scrape that has arrived is that of {time}"),
        };
        Some(Outstanding { arrived, until: i64::MAX, problem })
    }

    /// A backlog from before the time `gone`, at which it was declared gone, may never end. It must not hide a later silence.
    fn backlog(&self, gone: Option<i64>) -> Option<Outstanding> {
        let arrived = self.backlog_after.filter(|arrived| Some(*arrived) > gone)?;
        let mut problem = format!("it has a backlog, which it has delivered up to {}", rfc3339_seconds(arrived));
        if self.unanswered_since.is_some() {
            problem += "; one of its agents is silent, so check that the others reach all targets of that agent";
        }
        Some(Outstanding { arrived, until: i64::MAX, problem })
    }

    /// Returns the first of the [`Self::awaited_gaps`] in a range that it has got after the time `gone`.
    fn awaited_gap(&self, range: TimeRange, gone: Option<i64>) -> Option<Outstanding> {
        // Its other targets have resumed up to an interval later.
        let until = |gap: &TimeRange| gap.maxt.saturating_add(self.interval);
        let gap = self.awaited_gaps.iter().find(|gap| Some(gap.mint) > gone && until(gap) >= range.mint)?;
        let [from, to] = [gap.mint, gap.maxt].map(rfc3339_seconds);
        let problem =
            format!("one of its agents is silent, and the others have missed the scrapes from {from} to {to}");
        Some(Outstanding { arrived: gap.mint, until: until(&gap), problem })
    }

    /// Returns the samples that only a silent agent may have, unless the whole sender is behind.
    fn unanswered(&self, gone: Option<i64>, now: i64) -> Option<Outstanding> {
        // A gap after the time `gone` can stop rules again.
        let gaps = self.awaited_gaps.iter().map(|gap| gap.mint);
        // Another agent may have fallen silent since that time.
        let later = gone.filter(|gone| self.last_silence > Some(*gone)).map(|gone| gone + 1);
        let arrived = self.unanswered_since.into_iter().chain(later).chain(gaps).find(|time| Some(*time) > gone)?;
        let problem =
            "one of its agents is silent, or has dropped targets without stale markers; scrapes that only this one \
                       has are missing"
                .to_owned();
        self.behind(gone, now).is_none().then_some(Outstanding { arrived, until: i64::MAX, problem })
    }

    /// Returns the same as [`Self::behind`] for a delay that is unusual, but too short for a warning.
    fn delayed(&self, gone: Option<i64>, now: i64) -> Option<Outstanding> {
        let progress = self.backlog(gone).or_else(|| self.is_delayed.then(|| self.last_arrival())?);
        let returning = || {
            let problem = "its backlog has just arrived".to_owned();
            Some(Outstanding { arrived: self.returning?.1, until: i64::MAX, problem })
        };
        progress.or_else(returning).filter(|_| self.behind(gone, now).is_none())
    }

    /// Returns its outstanding samples, unless their delay is normal.
    fn behind(&self, gone: Option<i64>, now: i64) -> Option<Outstanding> {
        let was_behind = self.behind_at.is_some_and(|time| now - time < NORMAL_DELAY);
        let limit = if was_behind { CAUGHT_UP_AT } else { NORMAL_DELAY };
        let backlog = self.backlog(gone).filter(|_| !self.is_backlog_new);
        backlog.or_else(|| (self.delay(now) > limit).then(|| self.last_arrival())?)
    }
}

impl Ledger {
    /// Updates the senders with the announcements of the available receivers.
    pub(super) fn observe_senders(&mut self, now: SystemTime) {
        let now = unix_millis(now);
        let mut announced: BTreeMap<&str, Vec<&SenderInfo>> = BTreeMap::new();
        let all = self.present.values().flat_map(|(record, info)| self.unreplicated(record, &info.senders));
        let receivers = self.present.values().filter(|(record, _)| record.role() == farview_storeapi::Role::Receive);
        let of_receivers = BTreeSet::from_iter(receivers.flat_map(|(_, info)| &info.senders).map(|info| &info.name));
        let (late, current): (Vec<_>, Vec<_>) = all.partition(|info| !info.late_backlogs.is_empty());
        self.late_backlogs = late.into_iter().cloned().collect();
        self.late_backlogs.sort_by(|a, b| (&a.name, &a.labels, a.reach).cmp(&(&b.name, &b.labels, b.reach)));
        self.late_backlogs.dedup();
        for info in current.into_iter().filter(|_| !self.expect_for.is_zero()) {
            announced.entry(&info.name).or_default().push(info);
            let is_recent = info.last_scrape.is_some_and(|last| now.saturating_sub(last) < EXPECTED_FOR);
            if (info.is_steady && is_recent || info.backlog_after.is_some()) && !self.senders.contains_key(&info.name) {
                self.senders.insert(info.name.clone(), Sender { labels: info.labels.clone(), ..Sender::default() });
            }
        }
        self.senders.retain(|name, sender| {
            let before = sender.progress();
            sender.is_remote_ruler |= sender.labels.get(METRIC_NAME).is_some() && of_receivers.contains(name);
            sender.update(announced.get(name.as_str()).map_or(&[], Vec::as_slice), now);
            sender.remove_continued_results(name, &announced);
            for one in self.abandoned.iter_mut().filter(|one| one.address == *name) {
                // Receivers can differ by a scrape in what they take for its progress.
                let has_delivered = sender.progress() > Some(one.since.saturating_add(sender.interval));
                let is_catching_up = before.is_some_and(|time| time <= one.declaration) && sender.progress() > before;
                if has_delivered && (one.returned.is_none() || is_catching_up) {
                    one.returned = Some(now);
                }
            }
            if let Some(last) = sender.last_scrape.take_if(|last| now.saturating_sub(*last) >= EXPECTED_FOR) {
                let last_scrape = rfc3339_seconds(last);
                tracing::warn!(name, labels = %sender.labels, last_scrape, "a silent sender is no longer expected");
            }
            sender.progress().is_some() || sender.returning.is_some()
        });
        self.late_backlogs.extend(Vec::from_iter(self.returned_endpoints()));
    }

    /// Remembers the outstanding samples of a sender that the declaration with this ID gives up. See [`super::returns`].
    pub(super) fn abandon_sender(&mut self, name: &str, declaration: i64, now: SystemTime) {
        let Some(sender) = self.senders.get(name) else { return };
        let outstanding = sender.behind(None, unix_millis(now)).or_else(|| sender.delayed(None, unix_millis(now)));
        let entry = outstanding.filter(|one| self.is_gone(name, one.arrived)).map(|one| Abandoned {
            declaration,
            address: name.to_owned(),
            component: SenderInfo::COMPONENT.to_owned(),
            // Other rules can have read any result of a ruler.
            labels: sender.labels.without(|label| label == METRIC_NAME).to_map(),
            since: one.arrived,
            ..Abandoned::default()
        });
        self.add_abandoned(Vec::from_iter(entry), now);
    }

    /// Reports whether a sender was declared gone after it had delivered up to a time, in ms.
    fn is_gone(&self, name: &str, arrived: i64) -> bool {
        self.gone_at(name) >= Some(arrived)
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

    /// Adopts the senders of a sibling that this service has not seen, because they had been silent for hours when it started.
    pub(super) fn learn_senders(&mut self, senders: &BTreeMap<String, Sender>) {
        let is_from_receivers = self.records().any(|record| record.role() == farview_storeapi::Role::Receive);
        for (name, sender) in senders.iter().filter(|(_, sender)| is_from_receivers && sender.behind_at.is_some()) {
            if sender.last_scrape.is_some_and(|last| last < unix_millis(self.started)) {
                self.senders.entry(name.clone()).or_insert_with(|| sender.clone());
            }
        }
    }

    /// Tells a ruler that there are steady senders, if the request is its probe.
    pub(crate) fn senders_hint(&self, criteria: &EndpointCriteria<'_>) -> Option<Notice> {
        let is_steady = |sender: &Sender| sender.last_scrape.is_some() && sender.labels.get(METRIC_NAME).is_none();
        (metric_of(criteria.matchers) == Some(PROBE_METRIC) && self.senders.values().any(is_steady))
            .then(|| Notice::info(notice::STEADY_SENDERS))
    }

    /// Returns the senders whose outstanding samples may match a request.
    pub(crate) fn late_senders(&self, criteria: &EndpointCriteria<'_>, now: SystemTime) -> Vec<Missing> {
        let now = unix_millis(now);
        let mut all = self.senders_with(criteria, now, |sender, gone| sender.behind(gone, now));
        let mut of_twins = self.senders_with(criteria, now, |sender, gone| sender.unanswered(gone, now));
        // Rules go on without a silent agent, and their results can have other labels.
        let any_labels = EndpointCriteria { matchers: &[], ..*criteria };
        let others = self.senders_with(&any_labels, now, |sender, gone| sender.unanswered(gone, now)).into_iter();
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
        all.extend(of_twins.into_iter().map(|missing| Missing { replica_answers: true, ..missing }));
        all
    }

    /// Returns the other senders that may match a request and have an unusual delay, or a gap that a silent agent may fill.
    pub(crate) fn delayed_senders(&self, criteria: &EndpointCriteria<'_>, now: SystemTime) -> Vec<Missing> {
        let now = unix_millis(now);
        let mut all = self.senders_with(criteria, now, |sender, gone| sender.delayed(gone, now));
        all.extend(self.senders_with(criteria, now, |sender, gone| sender.awaited_gap(criteria.range, gone)));
        all
    }

    /// Describes the senders with `outstanding` samples. That function also gets the time at which a sender was declared gone.
    fn senders_with(
        &self,
        criteria: &EndpointCriteria<'_>,
        now: i64,
        outstanding: impl Fn(&Sender, Option<i64>) -> Option<Outstanding>,
    ) -> Vec<Missing> {
        let missing = |(name, sender): (&String, &Sender)| {
            let Outstanding { arrived, until, problem } = outstanding(sender, self.gone_at(name))?;
            // These are the results of a ruler. Rules that select all metrics would wait for each other.
            if sender.labels.get(METRIC_NAME).is_some() && criteria.matches_metric(UNUSED_METRIC) {
                return None;
            }
            // The other targets, and the other shards of its queue, may not have got that far.
            let margin = sender.interval.saturating_add((now.saturating_sub(arrived) / 4).clamp(0, NORMAL_DELAY));
            let complete = arrived.saturating_sub(margin).max(0);
            let gap = criteria.range.intersect(TimeRange::new(complete + 1, until));
            (!gap.is_empty() && !self.is_gone(name, arrived)).then(|| Missing {
                address: name.clone(),
                component: SenderInfo::COMPONENT.to_owned(),
                labels: sender.labels.clone(),
                since: SystemTime::UNIX_EPOCH + Duration::from_millis(complete.unsigned_abs()),
                problem,
                replica_answers: false,
                unknown: false,
                is_journal: false,
                gaps: vec![gap],
            })
        };
        let mut all = Vec::new();
        for (own, sender) in self.senders.iter().filter_map(|entry| Some((missing(entry)?, entry.1))) {
            let sets = [sender.labels.clone()].into_iter().chain(sender.other_labels.iter().map(Labels::from_pairs));
            let is_unnamed_alert = |labels: &Labels| {
                labels.metric_name() == "ALERTS"
                    && labels.get("alertname").is_some_and(|name| !criteria.names_alert(name))
            };
            let wanted = sets.filter(|labels| criteria.may_match(labels) && !is_unnamed_alert(labels));
            all.extend(wanted.map(|labels| Missing { labels, ..own.clone() }));
        }
        all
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
    fn the_gap_of_a_restart_does_not_become_the_usual_delay() {
        let mut sender = Sender::default();
        for second in 0..=315 {
            let last =
                [200..230, 300..316].into_iter().find(|gap| gap.contains(&second)).map_or(second, |gap| gap.start);
            let backlog_after = (230..290).contains(&second).then_some(200_000);
            let last_scrape = Some(last * 1_000);
            let info = SenderInfo {
                last_scrape,
                is_steady: true,
                backlog_after,
                is_backlog_new: true,
                ..SenderInfo::default()
            };
            sender.update(&[&info], second * 1_000);
        }
        assert!(sender.is_delayed);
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
    fn the_other_labels_of_a_silent_sender_are_corrected_but_not_forgotten() {
        let mut sender = Sender::default();
        let mut count = |minute: i64, clusters: &[&str]| {
            let other_labels = clusters.iter().map(|name| Labels::from_pairs([("cluster", *name)])).collect();
            let info = SenderInfo { last_scrape: Some(0), is_steady: true, other_labels, ..SenderInfo::default() };
            sender.update(&[&info], minute * MINUTE);
            sender.other_labels.len()
        };
        assert_eq!([count(2, &["east", "logs"]), count(3, &["logs"]), count(120, &[])], [2, 1, 1]);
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
    fn a_delay_of_under_a_minute_is_reported_only_if_it_is_unusual() {
        for (usual, batch) in [(0, 5), (40, 5), (40, 15)] {
            let mut sender = Sender::default();
            let mut is_delayed = |second: i64, last: i64| {
                let last_scrape = Some((last - last % batch - usual) * 1_000);
                let info = SenderInfo { last_scrape, interval: 15_000, is_steady: true, ..SenderInfo::default() };
                sender.update(&[&info], second * 1_000);
                sender.is_delayed || sender.behind(None, second * 1_000).is_some()
            };
            let reported = Vec::from_iter((600..=1_200).step_by(5).filter(|second| is_delayed(*second, *second)));
            // Until the second batch, a long delay could be a silence.
            let unknown = Vec::from_iter((600..600 + batch).step_by(5).filter(|_| usual > 0));
            assert_eq!(reported, unknown, "{usual} {batch}");
            let silence = Vec::from_iter((5..300).step_by(5).filter(|seconds| !is_delayed(1_200 + seconds, 1_200)));
            assert!(silence.iter().all(|seconds| *seconds <= 25), "{usual} {batch}: {silence:?}");
        }
    }

    #[test]
    fn a_sender_that_is_silent_at_the_start_is_reported_at_once() {
        let announced =
            |last| SenderInfo { last_scrape: Some(last), interval: 10_000, is_steady: true, ..SenderInfo::default() };
        let mut sender = Sender::default();
        sender.update(&[&announced(0)], 35_000);
        assert!(sender.is_delayed);
        // A second receiver has answered.
        sender.update(&[&announced(0), &announced(1_000)], 36_000);
        assert!(sender.is_delayed);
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

    #[test]
    fn a_stall_counts_from_the_next_scrape_of_any_target() {
        let announced = |last: i64, next: Option<i64>| SenderInfo {
            last_scrape: Some(last),
            next_scrape: next,
            interval: MINUTE,
            is_steady: true,
            ..SenderInfo::default()
        };
        for (next, reported_at) in [(Some(13_000), 24), (None, 71)] {
            let mut sender = Sender::default();
            let first = (0..100).find(|second| {
                sender.update(&[&announced(0, next), &announced(-9_000, Some(1_000))], second * 1_000);
                sender.is_delayed
            });
            assert_eq!(first, Some(reported_at));
        }
    }

    #[test]
    fn each_stall_of_a_link_is_reported() {
        let mut sender = Sender::default();
        for second in 0..3_600 {
            let last_scrape = Some((second - second % 45) * 1_000);
            let info = SenderInfo { last_scrape, interval: 15_000, is_steady: true, ..SenderInfo::default() };
            sender.update(&[&info], second * 1_000);
            assert_eq!(sender.is_delayed, second % 45 > 25, "{second}");
        }
    }
}
