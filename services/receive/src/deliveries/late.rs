//! Finds a backlog that arrives after its sender has counted as caught up.
//!
//! A sender that keeps its backlog for later looks like one that has lost it. Rules cannot wait for ever, so they evaluate these times without
//! the sender. Stored results cannot be replaced, but answers can say that they are incomplete.
//!
//! For example, `up` has a gap from 12:00 to 12:30, and rules fill their series at 12:31. The samples of 12:10 arrive at 12:40. The results
//! from 12:00 to 12:40 may lack them.
//!
//! Query services do not know the rules of a ruler that is not their endpoint. Nor do they remember a rule that was removed, or a sender
//! that has returned after it was declared gone. All of these are therefore kept here.
//!
//! The members keep their findings in one object of the bucket. Each adds its own ones to it, until the object has them all.
//!
//! The invariant: the times of a late backlog are never forgotten. Beyond a limit, they are joined with those of the next one.

use super::past_outages::PastOutage;
use super::silences::{Compared, Silence};
use super::targets::Target;
use farview_head::record::SeriesId;
use farview_journal::LATE_BACKLOGS;
use farview_model::{Labels, Slots, TimeRange};
use farview_objstore::{Bucket, BucketError};
use farview_storeapi::{SenderInfo, notice};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::SetOnce;

/// Time for which a gap is watched, in ms. By default, receivers refuse older samples.
pub(super) const WATCHED_FOR: i64 = 7 * 24 * 3_600_000;
/// Time for which the doctor is told of a late backlog, in ms.
const REPORTED_FOR: i64 = 3 * 3_600_000;
/// Maximum number of senders with watched gaps, and of those with their own outages.
const MAX_SENDERS: usize = 1_000;
/// Number of entries from which new silences and the entries of query services are ignored.
const MAX_ENTRIES: usize = 10_000;
/// Maximum number of the findings of one kind about a sender.
const MAX_TIMES: usize = 64;
/// Maximum number of the stragglers of a sender that have probably ended. They are common, and must not make the object large.
const MAX_EXPLAINED: usize = 16;
/// Maximum number of metric names in the entry [`RESULTS`].
const MAX_RESULTS: usize = 5_000;
/// The name of the entry for the results of rules.
const RESULTS: &str = SenderInfo::RESULTS;
/// The name of the entry for the outages of all senders.
const ALL_SENDERS: &str = "all senders";

/// Scrapes of a target that no replica has delivered.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Missed {
    /// The times of the scrapes around them, in ms.
    pub(super) around: (i64, i64),
    pub(super) job: String,
    pub(super) instance: String,
    /// The number of scrapes of all replicas that have arrived for these times.
    pub(super) arrived: usize,
}

impl Missed {
    fn is_same(&self, other: &Self) -> bool {
        self.around == other.around && self.job == other.job && self.instance == other.instance
    }

    fn count_arrived<'a>(&self, targets: impl Iterator<Item = &'a Target<'a>>) -> usize {
        let inside = TimeRange::new(self.around.0 + 1, self.around.1 - 1);
        let own = targets.filter(|target| target.instance() == self.instance && target.job() == self.job);
        own.map(|target| target.times(inside).len()).sum()
    }
}

/// A [straggler](super::stragglers) that rules have passed, as the bucket has it. Times are in ms. The fields are in the order by which equal ones are joined.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct StoredStraggler {
    /// The time of its last sample.
    pub(super) last: i64,
    #[serde(with = "hex")]
    pub(super) series: SeriesId,
    /// The hash of its external labels.
    pub(super) stream: u64,
    /// Whether it has gone on.
    pub(super) is_over: bool,
    /// Whether it has probably ended, for example with a change of its target.
    #[serde(default)]
    pub(super) is_explained: bool,
    pub(super) job: String,
    pub(super) instance: String,
    pub(super) after: i64,
    pub(super) missing: i64,
}

impl StoredStraggler {
    fn is_same(&self, other: &Self) -> bool {
        self.last == other.last && self.series == other.series && self.stream == other.stream
    }
}

/// The findings about one sender.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Sender {
    labels: BTreeMap<String, String>,
    /// See [`SenderInfo::other_labels`].
    other_labels: BTreeSet<BTreeMap<String, String>>,
    gaps: Vec<Missed>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    silences: Vec<Silence>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stragglers: Vec<StoredStraggler>,
    #[serde(skip_serializing_if = "Vec::is_empty", alias = "given_up")]
    outages: Vec<PastOutage>,
    /// For each late backlog, the time of the scrape before it and the time of its arrival, in ms.
    late: Vec<(i64, i64)>,
    /// In the entry [`RESULTS`], the metrics for which a ruler has waited.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    metrics: BTreeSet<String>,
    /// In the entry [`RESULTS`], the metrics that rulers and query services have named, each with its [`SenderInfo::reach`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    reaches: BTreeMap<String, i64>,
}

impl Sender {
    /// Sorts the findings, joins equal ones, and applies the limits.
    fn normalize(&mut self, now: i64) {
        self.gaps.retain(|gap| now - gap.around.1 < WATCHED_FOR);
        self.gaps.sort_by(|a, b| b.cmp(a));
        self.gaps.dedup_by(|a, b| a.is_same(b));
        self.gaps.truncate(MAX_TIMES);
        self.silences.retain(|silence| now - silence.until < WATCHED_FOR);
        Silence::join(&mut self.silences);
        self.silences.truncate(MAX_TIMES);
        self.stragglers.retain(|straggler| now.saturating_sub(straggler.last) < WATCHED_FOR);
        self.stragglers.sort_by(|a, b| b.cmp(a));
        self.stragglers.dedup_by(|a, b| a.is_same(b));
        self.stragglers.sort_by_key(|straggler| straggler.is_explained);
        let expected = self.stragglers.partition_point(|straggler| !straggler.is_explained);
        self.stragglers.truncate(MAX_TIMES.min(expected + MAX_EXPLAINED));
        self.outages.retain(|outage| now.saturating_sub(outage.around.1) < WATCHED_FOR);
        PastOutage::join(&mut self.outages);
        self.late.sort_unstable();
        self.late.dedup_by(|next, kept| {
            let overlaps = next.0 <= kept.1;
            if overlaps {
                kept.1 = kept.1.max(next.1);
            }
            overlaps
        });
        while self.late.len() > MAX_TIMES {
            self.late[0].1 = self.late.remove(1).1;
        }
    }

    /// Keeps the longest reach of a metric. Returns whether it has changed.
    fn add_reach(&mut self, metric: String, reach: i64) -> bool {
        let is_longer = self.reaches.get(&metric).is_none_or(|known| *known < reach);
        if is_longer {
            self.reaches.insert(metric, reach);
        }
        is_longer
    }

    fn is_watched(&self) -> bool {
        !self.gaps.is_empty() || !self.silences.is_empty() || !self.stragglers.is_empty() || !self.outages.is_empty()
    }

    fn times(&self) -> impl Iterator<Item = TimeRange> {
        self.late.iter().map(|(from, until)| TimeRange::new(*from, *until))
    }
}

/// The senders by their names.
type Senders = BTreeMap<String, Sender>;

fn add(all: &mut Senders, others: Senders, now: i64) {
    for (name, other) in others {
        let own = all.entry(name).or_default();
        own.labels = other.labels;
        own.other_labels.extend(other.other_labels);
        own.gaps.extend(other.gaps);
        own.silences.extend(other.silences);
        own.stragglers.extend(other.stragglers);
        own.outages.extend(other.outages);
        own.late.extend(other.late);
        own.metrics.extend(other.metrics);
        for (metric, reach) in other.reaches {
            own.add_reach(metric, reach);
        }
    }
    all.retain(|_, sender| {
        sender.normalize(now);
        sender.is_watched() || !sender.late.is_empty() || !sender.metrics.is_empty() || !sender.reaches.is_empty()
    });
}

#[derive(Default)]
struct State {
    senders: Senders,
    /// Whether the bucket is known to have all of them.
    is_stored: bool,
    /// Whether the last attempt to store them has failed.
    has_failed: bool,
    /// For each sender with silences, the slots in which these were last compared, and how far.
    compared: BTreeMap<String, (Slots, BTreeMap<Silence, Compared>)>,
}

/// The gaps that outages have left, and those that have got samples afterwards.
#[derive(Default)]
pub(crate) struct LateBacklogs {
    state: Mutex<State>,
    /// Set when those of the bucket have been read.
    pub(crate) read: SetOnce<()>,
}

impl LateBacklogs {
    /// Watches the gaps of an outage that has ended at a time, in ms. `targets` are those of the sender.
    pub(super) fn watch(&self, sender: &SenderInfo, mut gaps: Vec<Missed>, targets: &[Target<'_>], now: i64) {
        if let Some(known) = self.state.lock().senders.get(&sender.name) {
            gaps.retain(|gap| !known.gaps.iter().any(|other| other.is_same(gap)));
        }
        if gaps.is_empty() {
            return;
        }
        gaps.iter_mut().for_each(|gap| gap.arrived = gap.count_arrived(targets.iter()));
        self.start_watching(sender, Sender { gaps, ..Sender::default() }, now);
    }

    /// Watches the times in which a twin of a sender is silent.
    pub(super) fn watch_silence(&self, sender: &SenderInfo, silence: Silence, now: i64) {
        let known = self.state.lock().senders.get(&sender.name).map(|known| known.silences.clone()).unwrap_or_default();
        let mut silences = known.clone();
        silences.push(silence);
        Silence::join(&mut silences);
        silences.truncate(MAX_TIMES);
        if silences != known {
            self.start_watching(sender, Sender { silences, ..Sender::default() }, now);
        }
    }

    /// Watches some series of a sender that lack scrapes.
    pub(super) fn watch_stragglers(&self, sender: &SenderInfo, stragglers: Vec<StoredStraggler>, now: i64) {
        if !stragglers.is_empty() {
            self.start_watching(sender, Sender { stragglers, ..Sender::default() }, now);
        }
    }

    /// Stops watching those stragglers of a sender for which `has_gone_on` returns true.
    pub(super) fn end_stragglers(&self, name: &str, mut has_gone_on: impl FnMut(&StoredStraggler) -> bool) {
        let State { senders, is_stored, .. } = &mut *self.state.lock();
        for straggler in senders.get_mut(name).into_iter().flat_map(|sender| &mut sender.stragglers) {
            if !straggler.is_over && has_gone_on(straggler) {
                straggler.is_over = true;
                *is_stored = false;
            }
        }
    }

    /// Watches an outage of a sender, or of all senders.
    pub(super) fn watch_outage(&self, sender: Option<&SenderInfo>, outage: PastOutage, now: i64) {
        let State { senders, is_stored, .. } = &mut *self.state.lock();
        let has_outages = |sender: &Sender| !sender.outages.is_empty();
        let has_room = |sender: &&SenderInfo| {
            senders.get(&sender.name).is_some_and(has_outages)
                || senders.len() < MAX_ENTRIES && senders.values().filter(|one| has_outages(one)).count() < MAX_SENDERS
        };
        let entry = match sender.filter(has_room) {
            Some(sender) => {
                let entry = senders.entry(sender.name.clone()).or_default();
                entry.labels = sender.labels.to_map();
                entry
            }
            // Rules do not wait for all senders.
            None if outage.is_awaited() => return,
            None => senders.entry(ALL_SENDERS.to_owned()).or_default(),
        };
        entry.outages.push(outage);
        entry.normalize(now);
        *is_stored = false;
    }

    /// Returns the outages that have affected a sender.
    pub(super) fn outages(&self, name: &str) -> Vec<PastOutage> {
        let senders = &self.state.lock().senders;
        [name, ALL_SENDERS]
            .into_iter()
            .filter_map(|name| senders.get(name))
            .flat_map(|one| one.outages.clone())
            .collect()
    }

    /// Returns the outages that are awaited, or have ended after a time in ms. Each has the labels of its sender.
    pub(super) fn outages_after(&self, time: i64) -> Vec<(Labels, PastOutage)> {
        let senders = &self.state.lock().senders;
        let all = senders.values().flat_map(|sender| sender.outages.iter().map(move |outage| (sender, outage)));
        let recent = all.filter(|(_, outage)| outage.is_awaited() || outage.ended > time);
        recent.map(|(sender, outage)| (Labels::from_pairs(&sender.labels), *outage)).collect()
    }

    fn start_watching(&self, sender: &SenderInfo, times: Sender, now: i64) {
        let labels = sender.labels.to_map();
        let other_labels = sender.other_labels.iter().map(Labels::to_map).collect();
        let mut state = self.state.lock();
        let others = state.senders.iter().filter(|(name, other)| **name != sender.name && !other.gaps.is_empty());
        if !times.gaps.is_empty() && others.count() >= MAX_SENDERS {
            tracing::warn!(
                sender = sender.name,
                "over {MAX_SENDERS} senders have gaps, so a late backlog is not noticed"
            );
            return;
        }
        if state.senders.len() >= MAX_ENTRIES && !state.senders.contains_key(&sender.name) && times.gaps.is_empty() {
            return;
        }
        let new = Sender { labels, other_labels, ..times };
        add(&mut state.senders, Senders::from([(sender.name.clone(), new)]), now);
        state.is_stored = false;
    }

    /// Looks for new samples in the gaps and silences of a sender, which has these targets in `slots`.
    pub(super) fn update(&self, name: &str, targets: &[Target<'_>], slots: Slots, now: i64) {
        let State { senders, is_stored, compared, .. } = &mut *self.state.lock();
        let earlier = compared.remove(name).filter(|(read, _)| *read == slots).unwrap_or_default().1;
        let Some(sender) = senders.get_mut(name) else { return };
        // For each backlog, the times for which it has arrived.
        let mut found = Vec::new();
        for silence in &sender.silences {
            let mut versions = earlier.get(silence).copied().unwrap_or_default();
            let times = silence.first_unanswered(targets, slots, &mut versions).map(|first| (first - 1, silence.until));
            found.extend(times.filter(|times| !sender.late.iter().any(|late| late.0 <= times.0 && times.1 <= late.1)));
            compared.entry(name.to_owned()).or_insert((slots, BTreeMap::new())).1.insert(silence.clone(), versions);
        }
        let instances = BTreeSet::from_iter(sender.gaps.iter().map(|gap| gap.instance.as_str()));
        let watched = Vec::from_iter(targets.iter().filter(|target| instances.contains(target.instance())));
        for gap in &mut sender.gaps {
            let arrived = gap.count_arrived(watched.iter().copied());
            if arrived > gap.arrived {
                gap.arrived = arrived;
                found.push(gap.around);
            }
        }
        for (from, until) in found {
            if sender.late.iter().all(|(_, arrival)| *arrival < until) {
                tracing::warn!("{}", notice::late_backlog(name, TimeRange::new(from, now), now).text);
            }
            sender.late.push((from, now));
            *is_stored = false;
        }
        sender.normalize(now);
    }

    /// Records a late backlog of a sender. It begins after a scrape, and a part of it has just arrived. Times are in ms.
    pub(super) fn report(&self, sender: &SenderInfo, after: i64, now: i64) {
        let times = TimeRange::new(after, now);
        if !self.times(&sender.name).iter().any(|known| known.overlaps(times)) {
            tracing::warn!("{}", notice::late_backlog(&sender.name, times, now).text);
        }
        self.start_watching(sender, Sender { late: vec![(after, now)], ..Sender::default() }, now);
    }

    /// Returns the times of the late backlogs of a sender.
    pub(super) fn times(&self, name: &str) -> Vec<TimeRange> {
        self.state.lock().senders.get(name).into_iter().flat_map(Sender::times).collect()
    }

    /// Records a metric that rules may store without a backlog. See [`SenderInfo::reach`].
    pub(super) fn note_result(&self, metric: &str, reach: Option<i64>) {
        let State { senders, is_stored, .. } = &mut *self.state.lock();
        let results = senders.entry(RESULTS.to_owned()).or_default();
        let count = |results: &Sender| results.metrics.len() + results.reaches.len();
        if count(results) >= MAX_RESULTS {
            return;
        }
        let is_new = match reach {
            Some(reach) => results.add_reach(metric.to_owned(), reach),
            None => results.metrics.insert(metric.to_owned()),
        };
        *is_stored &= !is_new;
        if count(results) == MAX_RESULTS {
            tracing::warn!(
                "{MAX_RESULTS} recorded metrics are known; further ones get the info about a late backlog only \
                 while an endpoint of the query services has their rule"
            );
        }
    }

    /// Returns the metrics of [`Self::note_result`].
    pub(super) fn recorded_metrics(&self) -> BTreeSet<String> {
        let senders = &self.state.lock().senders;
        senders.get(RESULTS).into_iter().flat_map(|all| all.metrics.iter().chain(all.reaches.keys())).cloned().collect()
    }

    /// Returns whether a metric is one of [`Self::recorded_metrics`].
    pub(super) fn is_recorded(&self, metric: &str) -> bool {
        let senders = &self.state.lock().senders;
        senders.get(RESULTS).is_some_and(|all| all.metrics.contains(metric) || all.reaches.contains_key(metric))
    }

    /// Records an entry that a query service or a ruler has sent. It has the same form as those of [`Self::announced`].
    pub(crate) fn adopt(&self, entry: &SenderInfo, now: i64) {
        if entry.name == RESULTS {
            return self.note_result(entry.labels.metric_name(), entry.reach);
        }
        let State { senders, is_stored, .. } = &mut *self.state.lock();
        let is_known = |times: &TimeRange| {
            senders.get(&entry.name).is_some_and(|sender| sender.times().any(|known| known.union(*times) == known))
        };
        let has_room = senders.len() < MAX_ENTRIES || senders.contains_key(&entry.name);
        if has_room && !entry.late_backlogs.iter().all(is_known) {
            let late = entry.late_backlogs.iter().map(|times| (times.mint, times.maxt)).collect();
            let new = Sender { labels: entry.labels.to_map(), late, ..Sender::default() };
            add(senders, Senders::from([(entry.name.clone(), new)]), now);
            *is_stored = false;
        }
    }

    /// Returns the senders with late backlogs, for query services. If there are any, the metrics of [`RESULTS`] follow.
    pub(crate) fn announced(&self) -> Vec<SenderInfo> {
        let describe = |(name, sender): (&String, &Sender)| SenderInfo {
            name: name.clone(),
            labels: Labels::from_pairs(&sender.labels),
            other_labels: sender.other_labels.iter().map(Labels::from_pairs).collect(),
            late_backlogs: sender.times().collect(),
            ..SenderInfo::default()
        };
        let senders = &self.state.lock().senders;
        let mut all = Vec::from_iter(senders.iter().filter(|(_, sender)| !sender.late.is_empty()).map(describe));
        if let Some(results) = senders.get(RESULTS).filter(|_| !all.is_empty()) {
            all.extend(results.metrics.iter().map(|metric| SenderInfo::of_result(metric, None)));
            // Query services recognise the other metrics by their names.
            let unusual = results.reaches.iter().filter(|(metric, reach)| **reach > 0 || !metric.contains(':'));
            all.extend(unusual.map(|(metric, reach)| SenderInfo::of_result(metric, Some(*reach))));
        }
        all
    }

    /// Describes the late backlogs of the last hours, for the doctor. `now` is in ms.
    pub(crate) fn problems(&self, now: i64) -> Vec<String> {
        let describe = |(name, sender): (&String, &Sender)| {
            let times = sender.times().last().filter(|times| now - times.maxt < REPORTED_FOR)?;
            Some(notice::late_backlog(name, times, times.maxt).text)
        };
        self.state.lock().senders.iter().filter_map(describe).take(3).collect()
    }

    /// Returns the time at which the last late backlog has arrived, in ms.
    pub(crate) fn last_arrival(&self) -> Option<i64> {
        let senders = &self.state.lock().senders;
        // The outage before which rules have stored early results has had its own alert.
        let late = senders.iter().filter(|(name, _)| !SenderInfo::names_early_results(name));
        late.filter_map(|(_, sender)| Some(sender.times().last()?.maxt)).max()
    }

    /// Returns whether the bucket is known to have all findings.
    pub(crate) fn is_stored(&self) -> bool {
        self.state.lock().is_stored
    }

    /// Returns whether the last [`Self::sync`] has failed. It shows that the bucket refuses writes also while no sender tries.
    pub(crate) fn has_failed(&self) -> bool {
        self.state.lock().has_failed
    }

    /// Reads the findings of all members from the folder of the journal, and adds those of this one. Another member may overwrite them at the
    /// same moment, so they count as stored only after the next call.
    pub(crate) async fn sync(&self, folder: &Bucket, now: i64) -> Result<(), BucketError> {
        self.state.lock().is_stored = false;
        let merge = |read: Senders| {
            let mut stored = Senders::new();
            add(&mut stored, read, now);
            let mut state = self.state.lock();
            add(&mut state.senders, stored.clone(), now);
            state.is_stored = state.senders == stored;
            let _ = self.read.set(());
            (!state.is_stored).then(|| state.senders.clone())
        };
        let result = farview_journal::merge_object(folder, LATE_BACKLOGS, merge).await;
        self.state.lock().has_failed = result.is_err();
        result.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_late_backlogs_are_joined_and_a_second_copy_changes_nothing() {
        let late = Vec::from_iter((0..200).map(|number| (number * 10, number * 10 + 5)));
        let found = Senders::from([("west".to_owned(), Sender { late: late.clone(), ..Sender::default() })]);
        let mut all = Senders::new();
        add(&mut all, found.clone(), i64::MAX);
        let once = all.clone();
        add(&mut all, found, i64::MAX);
        assert_eq!(all, once);
        assert_eq!(all["west"].late.len(), MAX_TIMES);
        assert!(late.iter().all(|(from, _)| all["west"].times().any(|times| times.contains(*from))));
    }

    #[test]
    fn the_samples_that_an_earlier_version_has_given_up_are_an_outage() {
        let text = r#"{"west": {"given_up": [{"around": [1, 9], "series": "00", "stream": 7, "has_arrived": false}]}}"#;
        let read: Senders = serde_json::from_str(text).unwrap();
        assert_eq!(read["west"].outages, [PastOutage { around: (1, 9), ..PastOutage::default() }]);
    }

    #[test]
    fn the_names_of_results_are_announced_only_beside_a_late_backlog() {
        let backlogs = LateBacklogs::default();
        ["job:up:sum", "targets_up"].into_iter().for_each(|metric| backlogs.note_result(metric, None));
        assert_eq!(backlogs.announced(), []);
        let found = Senders::from([("west".to_owned(), Sender { late: vec![(0, 5)], ..Sender::default() })]);
        add(&mut backlogs.state.lock().senders, found, 0);
        let announced = backlogs.announced();
        assert_eq!(
            Vec::from_iter(announced.iter().map(|info| info.labels.metric_name())),
            ["", "job:up:sum", "targets_up"]
        );
    }

    #[test]
    fn the_entries_of_a_query_service_are_announced_with_their_longest_reach() {
        let backlogs = LateBacklogs::default();
        let late_backlogs = vec![TimeRange::new(0, 5)];
        let west = SenderInfo { name: "west@1".to_owned(), late_backlogs, ..SenderInfo::default() };
        let hourly = |reach| SenderInfo::of_result("hourly", Some(reach));
        [hourly(5), west.clone(), hourly(60), hourly(0)].iter().for_each(|entry| backlogs.adopt(entry, 0));
        assert_eq!(backlogs.announced(), [west, hourly(60)]);
    }
}
