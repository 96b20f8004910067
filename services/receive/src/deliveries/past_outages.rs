//! Notices the samples of an outage that arrive after rules have stopped waiting for them.
//!
//! A [backlog](super::refusals) is followed by a few series, and only while these make progress. The other series of its sender can be slower,
//! and a sender can pause for a long time. So the bucket keeps the times of each outage, and members compare the old samples of each request
//! with them. Some outages count for [all senders](super::downtime).
//!
//! For example, the bucket fails from 12:00 to 12:10, and a sender repeats its refused request only at 12:20. Rules have gone on at 12:12. The
//! request has a sample of 12:00, so it is a [late backlog](super::late). Rules wait for the rest, and evaluate these times again.
//!
//! The invariant: if a sample of an outage arrives over a minute late, then rules are waiting for its sender, or it is reported. The series of
//! the agents of a steady sender are an exception, because their scrapes show more exactly what is late.

use super::targets::{Key, Targets};
use super::times::MIN_PAUSE;
use super::{Deliveries, MAX_FOLLOWED, Sampled};
use farview_head::{Head, record};
use farview_model::{Labels, METRIC_NAME, Slots, TimeRange};
use farview_storeapi::{RefusedSamples, SenderInfo};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// Maximum number of the outages of a sender. Older ones are joined.
const MAX_OUTAGES: usize = 8;
/// Maximum number of the sources of [`OldSamples`], and of its hashes.
const MAX_SOURCES: usize = 50_000;
/// Time for which old samples are kept, in ms. Their outage may be known only to another member so far.
const KEPT_FOR: i64 = 2 * MIN_PAUSE;

/// The times for which a sender could not deliver, as the bucket has them. Times are in ms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct PastOutage {
    /// Its samples are between these times.
    pub(super) around: (i64, i64),
    /// The times at which rules last began to wait for them, and last stopped.
    #[serde(default)]
    pub(super) began: i64,
    #[serde(default)]
    pub(super) ended: i64,
    /// The last times at which that wait has ended without the samples, and with a gap in a series.
    #[serde(default)]
    pub(super) ended_in_vain: i64,
    #[serde(default)]
    pub(super) ended_with_gap: i64,
}

impl PastOutage {
    pub(super) fn times(&self) -> TimeRange {
        TimeRange::new(self.around.0, self.around.1)
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.began > self.ended
    }

    pub(super) fn was_given_up(&self) -> bool {
        !self.is_awaited() && self.ended_in_vain >= self.ended
    }

    pub(super) fn has_left_gap(&self) -> bool {
        !self.is_awaited() && self.ended_with_gap >= self.ended
    }

    fn include(&mut self, other: Self) {
        self.around = (self.around.0.min(other.around.0), self.around.1.max(other.around.1));
        self.began = self.began.max(other.began);
        self.ended = self.ended.max(other.ended);
        self.ended_in_vain = self.ended_in_vain.max(other.ended_in_vain);
        self.ended_with_gap = self.ended_with_gap.max(other.ended_with_gap);
    }

    /// Sorts outages, joins those that overlap, and applies the limit.
    pub(super) fn join(all: &mut Vec<Self>) {
        all.sort_unstable();
        all.dedup_by(|next, kept| {
            let overlaps = kept.times().overlaps(next.times());
            if overlaps {
                kept.include(*next);
            }
            overlaps
        });
        while all.len() > MAX_OUTAGES {
            let oldest = all.remove(0);
            all[0].include(oldest);
        }
    }
}

/// The origin of some series.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    sender: Labels,
    has_replica_label: bool,
    /// Their `job` and `instance`.
    target: [String; 2],
}

/// The samples that have lately arrived over a minute late.
#[derive(Default)]
pub(super) struct OldSamples {
    /// Each source has their times, and their last arrival in ms.
    sources: BTreeMap<Source, (TimeRange, i64)>,
    /// The hashes of the last ones, with their series. Some senders repeat a sample until there is a newer one.
    seen: HashSet<u64>,
}

impl Deliveries {
    /// Records the old samples of a request that has arrived at a time, in ms, and was accepted.
    pub(crate) fn note_accepted(&self, series: &[Sampled], arrived: i64) {
        for Sampled { external, key, times } in series.iter().filter(|one| is_old(one.times, arrived)) {
            self.note_old(external, &record::labels(key).unwrap_or_default(), *times, arrived);
        }
    }

    /// Like [`Self::note_accepted`], for a segment of a member that has stopped.
    pub(super) fn note_segment(&self, segment: &Head, created: i64) {
        for stream in segment.streams() {
            let old = stream.select(&[], TimeRange::new(i64::MIN, created - MIN_PAUSE), Slots::ALL);
            for series in old.iter().step_by(old.iter().len() / MAX_FOLLOWED + 1) {
                self.note_old(stream.external(), &series.labels(), series.range(), created);
            }
        }
    }

    fn note_old(&self, external: &Labels, own: &Labels, times: TimeRange, arrived: i64) {
        let metric = own.get(METRIC_NAME).unwrap_or_default();
        // A ruler that has waited writes its results late.
        if self.sender_labels.is_none() || self.is_result(metric) {
            return;
        }
        let source = Source {
            sender: self.sender(external, own.iter()),
            has_replica_label: self.has_replica_label(external),
            target: ["job", "instance"].map(|name| own.get(name).unwrap_or_default().to_owned()),
        };
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((external, own, times.mint, times.maxt));
        let times = times.intersect(TimeRange::new(i64::MIN, arrived - MIN_PAUSE));
        let OldSamples { sources, seen } = &mut *self.old_samples.lock();
        if seen.len() >= MAX_SOURCES {
            seen.clear();
        }
        if (sources.len() < MAX_SOURCES || sources.contains_key(&source)) && seen.insert(hash) {
            let known = sources.entry(source).or_insert((times, arrived));
            *known = (known.0.union(times), known.1.max(arrived));
        }
    }

    /// Returns whether old samples have arrived for which this member knows no outage.
    pub(crate) fn has_old_samples(&self) -> bool {
        !self.old_samples.lock().sources.is_empty()
    }

    /// Compares the old samples with the outages. Returns the late backlogs, each with the time before it in ms.
    pub(super) fn check_old_samples(
        &self,
        senders: &BTreeMap<Key, SenderInfo>,
        targets: &Targets<'_>,
        now: i64,
    ) -> Vec<(Key, i64)> {
        let mut all = std::mem::take(&mut self.old_samples.lock().sources);
        let with_old_samples = BTreeSet::from_iter(all.keys().map(|source| source.sender.clone()));
        let mut steady = BTreeMap::<&Labels, SteadySender<'_>>::new();
        for (key, _) in senders.iter().filter(|(key, info)| info.is_steady && with_old_samples.contains(&key.0)) {
            let sender = steady.entry(&key.0).or_default();
            sender.targets.extend(targets[key].iter().map(|target| [target.job(), target.instance()]));
            sender.awaited_since = sender.awaited_since.into_iter().chain(self.waits.lock().since(key)).min();
        }
        let mut late = Vec::new();
        all.retain(|source, (times, arrived)| {
            let is_explained = steady.get(&source.sender).is_some_and(|sender| sender.explains(source, *times));
            if is_explained || self.note_progress(&source.sender, *times, now) {
                return false;
            }
            let key = (source.sender.clone(), String::new());
            let mut outages = self.late.outages(&self.name(&key));
            outages.retain(|outage| outage.times().overlaps(*times));
            let is_over = outages.iter().all(|outage| !outage.is_awaited() && outage.ended < *arrived);
            let Some(outage) = outages.into_iter().min().filter(|_| is_over) else { return now - *arrived < KEPT_FOR };
            let (after, until) = outage.around;
            // With this beginning, the outage does not get longer. Otherwise a series that is always late would be reported for ever.
            let began = now.saturating_sub(until.saturating_sub(after));
            self.resume_outage(&source.sender, RefusedSamples { began, until: after }, after);
            late.push((key, after));
            false
        });
        let kept = &mut self.old_samples.lock().sources;
        for (source, (times, arrived)) in all {
            kept.entry(source).and_modify(|newer| newer.0 = newer.0.union(times)).or_insert((times, arrived));
        }
        late
    }

    /// Continues the backlogs that the bucket has as outstanding.
    pub(super) fn take_over_outages(&self) {
        for (sender, outage) in self.late.outages_after(i64::MAX) {
            let refused = RefusedSamples { began: outage.began, until: outage.around.1 };
            self.resume_outage(&sender, refused, outage.around.0);
        }
    }

    /// Reports the new backlog of a sender as a late one if it has samples for which rules have stopped waiting before. `now` is in ms.
    pub(super) fn check_repeated(&self, sender: &SenderInfo, backlog: PastOutage, now: i64) {
        let is_passed = |outage: &PastOutage| {
            !outage.is_awaited() && outage.ended < backlog.began && is_old(backlog.times(), outage.ended)
        };
        let overlapping =
            self.late.outages(&sender.name).into_iter().filter(|one| one.times().overlaps(backlog.times()));
        if let Some(outage) = overlapping.filter(is_passed).min() {
            self.late.report(sender, outage.around.0, now);
        }
    }

    /// Lets a sender have a backlog after a time in ms, unless it has one.
    pub(super) fn resume_outage(&self, sender: &Labels, refused: RefusedSamples, after: i64) {
        let labels = sender.clone();
        let refused = Some(refused);
        self.resume_backlog(&SenderInfo { labels, refused, backlog_after: Some(after), ..SenderInfo::default() });
    }
}

#[derive(Default)]
struct SteadySender<'a> {
    /// The `job` and `instance` of each target.
    targets: BTreeSet<[&'a str; 2]>,
    /// The time after which rules lack its scrapes, in ms.
    awaited_since: Option<i64>,
}

impl SteadySender<'_> {
    /// Returns whether old samples are from one of its agents, or rules have waited for them. An SDK can have the same sender as the agents.
    fn explains(&self, source: &Source, times: TimeRange) -> bool {
        source.has_replica_label
            || self.targets.contains(&source.target.each_ref().map(String::as_str))
            || self.awaited_since.is_some_and(|since| since - MIN_PAUSE <= times.mint)
    }
}

fn is_old(times: TimeRange, arrived: i64) -> bool {
    times.mint <= arrived - MIN_PAUSE
}
