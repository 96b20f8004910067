//! Decides from the announcements of receivers and rulers whether a sender is silent or behind.
//!
//! Each receiver announces what the series in its slots show. The furthest progress counts, and a steady sender is remembered after its
//! series have left the receivers.
//!
//! A delay of under a minute causes no warning. But `rate(x[1m])` is empty by then, and would end an alert. A scrape that takes longer to
//! arrive than those before it is therefore reported at once as an info, which rulers treat as missing data. The measure is the shortest
//! delay of the last minutes, so a link that stalls again and again is reported each time. The delay counts from the next scrape of any
//! target. With 20 targets and an interval of a minute, one of them is due every three seconds.

use crate::{Abandoned, MissingData, SenderInfo};
use farview_model::time::{IN_MEMORY_FOR, rfc3339_seconds};
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange, TimeSet};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Delay beyond the scrape interval that is normal, in ms.
const NORMAL_DELAY: i64 = 60_000;
/// A sender that was behind has caught up at this delay beyond its scrape interval, or after [`NORMAL_DELAY`]. In ms.
const CAUGHT_UP_AT: i64 = 15_000;
/// A delay is unusual if it exceeds the shortest one of the last minutes by this time, in ms.
const UNUSUAL_BY: i64 = 10_000;
/// Time after which a silent sender is forgotten, in ms. By default, rulers make up missed evaluations for this time.
pub const EXPECTED_FOR: i64 = 36 * 3_600_000;
/// Maximum time by which the last scrape of a sender can turn out to be earlier, in ms.
const MAX_CORRECTION: i64 = 3 * 60_000;
/// Maximum time from the announcement of samples by a receiver until queries get them, in ms.
const VISIBLE_WITHIN: i64 = 4_000;
/// A name that only a selector for all metrics matches.
const UNUSED_METRIC: &str = "?";

/// A sender that is steady, has a backlog, or has paused. Times are in Unix ms.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Sender {
    #[serde(serialize_with = "as_map")]
    labels: Labels,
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
    /// See [`SenderInfo::pause`].
    #[serde(skip)]
    pause: Option<TimeRange>,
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
        self.pause = announced.iter().filter_map(|info| info.pause()).reduce(TimeRange::union);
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
        let first = self
            .unanswered_since
            .into_iter()
            .chain(self.pause.map(|times| times.mint))
            .filter(|time| Some(*time) > gone)
            .min();
        let arrived = first.into_iter().chain(later).chain(gaps).find(|time| Some(*time) > gone)?;
        let (until, problem) = match self.pause.filter(|_| self.unanswered_since.is_none()) {
            Some(times) => (
                times.maxt,
                "some of its samples have not arrived after an outage of the receivers or their bucket; \
                 if it has dropped them or its jobs have ended, declare the sender gone",
            ),
            None => (
                i64::MAX,
                "one of its agents is silent, has a stuck queue, or has dropped series without stale markers; \
                 samples that only this one has are missing",
            ),
        };
        self.behind(gone, now).is_none().then(|| Outstanding { arrived, until, problem: problem.to_owned() })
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

/// The ways in which samples of a sender can be outstanding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lateness {
    /// It is silent or has a backlog.
    Behind,
    /// Its delay is unusual, but too short for a warning.
    Delayed,
    /// One of its agents is silent, and the others answer.
    SilentAgent,
    /// Its running agents have a gap that a silent one may fill.
    AwaitedGap,
}

/// The senders that are steady, have a backlog, or have paused, by their names. Times are in Unix ms.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Senders(BTreeMap<String, Sender>);

impl Senders {
    /// Updates the senders with the current announcements. `of_receivers` has the names that receivers announce. Marks the `abandoned` senders
    /// that have returned.
    pub fn observe<'a>(
        &mut self,
        current: impl IntoIterator<Item = &'a SenderInfo>,
        of_receivers: &BTreeSet<&String>,
        abandoned: &mut [Abandoned],
        now: i64,
    ) {
        let mut announced: BTreeMap<&str, Vec<&SenderInfo>> = BTreeMap::new();
        for info in current {
            announced.entry(&info.name).or_default().push(info);
            let is_recent = info.last_scrape.is_some_and(|last| now.saturating_sub(last) < EXPECTED_FOR);
            let is_expected = info.is_steady && is_recent || info.backlog_after.is_some() || info.pause().is_some();
            if is_expected && !self.0.contains_key(&info.name) {
                self.0.insert(info.name.clone(), Sender { labels: info.labels.clone(), ..Sender::default() });
            }
        }
        self.0.retain(|name, sender| {
            let before = sender.progress();
            sender.is_remote_ruler |= sender.labels.get(METRIC_NAME).is_some() && of_receivers.contains(name);
            sender.update(announced.get(name.as_str()).map_or(&[], Vec::as_slice), now);
            sender.remove_continued_results(name, &announced);
            for one in abandoned.iter_mut().filter(|one| one.address == *name) {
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
            sender.progress().is_some() || sender.returning.is_some() || sender.pause.is_some()
        });
    }

    /// Adopts the senders that another process knows and this one has not seen, because they had been silent for hours when it `started`.
    pub fn learn(&mut self, others: &Self, started: i64) {
        for (name, sender) in others.0.iter().filter(|(_, sender)| sender.behind_at.is_some()) {
            if sender.last_scrape.is_some_and(|last| last < started) {
                self.0.entry(name.clone()).or_insert_with(|| sender.clone());
            }
        }
    }

    /// Forgets the senders whose name and labels `is_gone` accepts. Returns their names.
    pub fn forget(&mut self, is_gone: impl Fn(&str, &Labels) -> bool) -> Vec<String> {
        self.0.extract_if(.., |name, sender| is_gone(name, &sender.labels)).map(|(name, _)| name).collect()
    }

    /// Returns whether a sender has this name.
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Returns the labels of all senders. Those of a ruler have a metric name.
    pub fn labels(&self) -> impl Iterator<Item = &Labels> {
        self.0.values().map(|sender| &sender.labels)
    }

    /// Returns whether some sender pushes scrapes steadily.
    pub fn has_steady(&self) -> bool {
        self.0.values().any(|sender| sender.last_scrape.is_some() && sender.labels.get(METRIC_NAME).is_none())
    }

    /// Returns the labels of a sender that is behind or delayed, and the time up to which it has delivered.
    pub fn progress_if_late(&self, name: &str, now: i64) -> Option<(&Labels, i64)> {
        let sender = self.0.get(name)?;
        let outstanding = sender.behind(None, now).or_else(|| sender.delayed(None, now))?;
        Some((&sender.labels, outstanding.arrived))
    }

    /// Describes the outstanding samples that a request may select, each with their times. `gone_at` returns the time at which a sender was
    /// declared gone.
    pub fn outstanding(
        &self,
        lateness: Lateness,
        (matchers, range): (&[Matcher], TimeRange),
        gone_at: impl Fn(&str) -> Option<i64>,
        now: i64,
    ) -> Vec<(MissingData, TimeRange)> {
        let selects_all_metrics = may_select(matchers, &Labels::from_pairs([(METRIC_NAME, UNUSED_METRIC)]));
        let mut all = Vec::new();
        for (name, sender) in &self.0 {
            let gone = gone_at(name);
            let outstanding = match lateness {
                Lateness::Behind => sender.behind(gone, now),
                Lateness::Delayed => sender.delayed(gone, now),
                Lateness::SilentAgent => sender.unanswered(gone, now),
                Lateness::AwaitedGap => sender.awaited_gap(range, gone),
            };
            let Some(Outstanding { arrived, until, problem }) = outstanding else { continue };
            // The other targets, and the other shards of its queue, may not have got that far.
            let spread = (now.saturating_sub(arrived) / 4).clamp(0, NORMAL_DELAY);
            // With whole seconds, the selectors of a query get the same warning.
            let margin = sender.interval.saturating_add(spread / 1_000 * 1_000);
            let complete = arrived.saturating_sub(margin).max(0);
            let gap = range.intersect(TimeRange::new(complete + 1, until));
            // Rules that select all metrics would wait for each other's results.
            let is_ruler = sender.labels.get(METRIC_NAME).is_some();
            if gap.is_empty() || gone >= Some(arrived) || is_ruler && selects_all_metrics {
                continue;
            }
            let describe = |labels| MissingData {
                component: SenderInfo::COMPONENT.to_owned(),
                endpoint: name.clone(),
                labels,
                since: complete,
                problem: problem.clone(),
                replica_answers: lateness == Lateness::SilentAgent,
                last_scrape: sender.last_scrape.filter(|last| *last == arrived && sender.backlog_after.is_none()),
            };
            let sets = [sender.labels.clone()].into_iter().chain(sender.other_labels.iter().map(Labels::from_pairs));
            let wanted = sets.filter(|labels| may_select(matchers, labels) && !is_unnamed_alert(matchers, labels));
            all.extend(wanted.map(|labels| (describe(labels), gap)));
        }
        all
    }
}

/// Returns whether matchers may select series that have these labels and further ones.
pub fn may_select(matchers: &[Matcher], labels: &Labels) -> bool {
    matchers.iter().all(|matcher| labels.get(matcher.name()).is_none_or(|value| matcher.matches(value)))
}

/// Returns whether matchers select an alert by its name. A rule that reads all alerts does not wait for them.
pub fn names_alert(matchers: &[Matcher], name: &str) -> bool {
    matchers.iter().any(|one| one.name() == "alertname" && !one.matches("") && one.matches(name))
}

fn is_unnamed_alert(matchers: &[Matcher], labels: &Labels) -> bool {
    labels.metric_name() == "ALERTS" && labels.get("alertname").is_some_and(|name| !names_alert(matchers, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;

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
