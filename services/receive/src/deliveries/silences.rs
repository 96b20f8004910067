//! Compares the backlog of a silent agent with the scrapes of its twin, which has answered for it.
//!
//! Nobody knows during a silence which targets that agent finds and reaches. If its backlog has a scrape that no other replica has, the
//! results of rules lack it, so the backlog is [late](super::late).
//!
//! For example, `a` is silent from 12:00 to 12:30. A new pod starts at 12:10, and only `a` reaches it. The results from 12:10 on get the info.
//!
//! The invariant: each part of a backlog is compared when it arrives. If the scrapes of the twin have left the memory, it counts as different.

use super::counterparts::Counterparts;
use super::rhythm::interval_of;
use super::targets::Target;
use super::times::{MIN_PAUSE, QUEUE_SPREAD};
use farview_head::Stream;
use farview_model::time::IN_MEMORY_FOR;
use farview_model::{Labels, Slots, TimeRange};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The end of a silence advances in steps of this time, because each change is stored. In ms.
const STEP: i64 = 30_000;
/// The step in the first two minutes, in ms. A short silence would otherwise end before it is watched.
const FIRST_STEP: i64 = 1_000;
/// Maximum number of targets of a job whose metrics are compared. They all have the same relabelling.
const MAX_COMPARED: usize = 8;

/// Times in which rules have gone on without a replica, in ms.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Silence {
    /// Its external labels.
    replica: BTreeMap<String, String>,
    from: i64,
    pub(super) until: i64,
}

/// The newest version of the samples of a silence in each of the last two rounds. A change is compared twice, because the first round may
/// have selected its targets before that change.
pub(super) type Compared = [Option<u64>; 2];

impl Silence {
    /// Describes the silence of a replica after its last scrape, unless it is very short. `newest` is the last scrape of the others.
    pub(super) fn new(replica: &Labels, last: i64, newest: i64) -> Option<Self> {
        let step = if newest - last < 2 * MIN_PAUSE { FIRST_STEP } else { STEP };
        let until = (newest - QUEUE_SPREAD) / step * step;
        (last < until).then(|| Self { replica: replica.to_map(), from: last + 1, until })
    }

    /// Returns whether the samples of its beginning may have left the memory before its end.
    pub(super) fn is_long(&self) -> bool {
        self.until - self.from >= IN_MEMORY_FOR
    }

    /// Joins the silences that overlap, and sorts the newest ones to the front.
    pub(super) fn join(all: &mut Vec<Self>) {
        all.sort();
        all.dedup_by(|next, kept| {
            let overlaps = next.replica == kept.replica && next.from <= kept.until;
            if overlaps {
                kept.until = kept.until.max(next.until);
            }
            overlaps
        });
        all.sort_by_key(|one| std::cmp::Reverse(one.until));
    }

    /// Returns the time of the first scrape that has newly arrived, and that no other replica has. This member has the series of `slots`.
    pub(super) fn first_unanswered(
        &self,
        targets: &[Target<'_>],
        slots: Slots,
        compared: &mut Compared,
    ) -> Option<i64> {
        let replica = Labels::from_pairs(&self.replica);
        let is_own = |target: &&Target<'_>| *target.stream.external() == replica;
        let mut times = self.changed_times(targets.iter().find(is_own)?.stream, compared)?;
        if !self.is_long() {
            // A backlog stays in memory for longer than the scrapes with which it has been compared.
            times.mint = times.mint.max(targets.iter().filter(|one| !is_own(one)).map(Target::first).min()?);
        }
        let counterparts = Counterparts::of(targets);
        let is_running =
            |stream: &&Stream| !stream.versions(TimeRange::new(times.mint - MIN_PAUSE, i64::MAX)).is_empty();
        let running = counterparts.streams().filter(is_running).map(Stream::external);
        let running = Vec::from_iter(running.filter(|other| **other != replica));
        let mut jobs: BTreeMap<&str, usize> = BTreeMap::new();
        let mut found = Vec::new();
        for replicas in counterparts.targets() {
            let Some(own) = replicas.iter().copied().find(is_own).filter(|own| own.last() >= times.mint) else {
                continue;
            };
            let others = Vec::from_iter(replicas.into_iter().filter(|one| !is_own(one)));
            let first = self.first_of_target(own, &others, times);
            found.extend(first.filter(|_| counterparts.is_comparable(own, &others, &running, slots)));
            let count = jobs.entry(own.job()).or_default();
            if !others.is_empty() && *count < MAX_COMPARED {
                *count += 1;
                let is_lacking = |series: &Labels| running.iter().all(|other| counterparts.lacks(other, series, slots));
                found.extend(self.first_of_own_metric(own, &others, is_lacking));
            }
        }
        found.into_iter().min()
    }

    /// Returns the first time of a metric of a target that the other replicas drop.
    fn first_of_own_metric(
        &self,
        own: &Target<'_>,
        others: &[&Target<'_>],
        is_lacking: impl Fn(&Labels) -> bool,
    ) -> Option<i64> {
        let of_others = Vec::from_iter(others.iter().map(|other| other.all_series(TimeRange::ALL)));
        let known = BTreeSet::from_iter(of_others.iter().flat_map(|all| all.iter()).map(|series| series.metric_name()));
        let silence = TimeRange::new(self.from, self.until);
        let all = own.all_series(silence);
        // Only one agent may see a series that lasts for seconds.
        let mut lasting = all.iter().filter(|series| series.range().maxt - series.range().mint > 2 * MIN_PAUSE);
        let series = lasting.find(|series| !known.contains(series.metric_name()) && is_lacking(&series.labels()))?;
        Some(series.range().mint.max(self.from))
    }

    /// Returns the times for which the replica has delivered samples that are not compared yet.
    fn changed_times(&self, stream: &Stream, compared: &mut Compared) -> Option<TimeRange> {
        let all = TimeRange::new(self.from, self.until);
        let versions = stream.versions(all);
        let changed = versions.iter().filter(|(_, version)| Some(*version) > compared[0]);
        let times = changed.map(|(times, _)| times.intersect(all)).reduce(TimeRange::union);
        *compared = [compared[1], versions.iter().map(|(_, version)| *version).max()];
        times
    }

    fn first_of_target(&self, own: &Target<'_>, others: &[&Target<'_>], times: TimeRange) -> Option<i64> {
        let scrapes = own.scrapes(times);
        scrapes.first()?;
        let interval = interval_of(own).unwrap_or(MIN_PAUSE);
        // The agents find a new target some seconds apart.
        let margin = interval + QUEUE_SPREAD;
        let around = TimeRange::new(times.mint - margin, times.maxt + margin);
        let mut answers = Vec::from_iter(others.iter().flat_map(|other| other.scrapes(around)));
        answers.sort_unstable();
        let near = |time: i64, distance: i64| {
            let later = &answers[answers.partition_point(|(other, _)| *other <= time - distance)..];
            &later[..later.partition_point(|(other, _)| *other < time + distance)]
        };
        // Without its series `up`, only a target that was down before the silence counts as down for this replica.
        let was_down = others.iter().any(|other| other.was_up(self.from) == Some(false));
        let is_unanswered = |(time, is_up): &(i64, Option<bool>)| {
            let next = near(*time, interval);
            let have_failed = !next.is_empty() && next.iter().all(|(_, is_up)| *is_up == Some(false));
            near(*time, margin).is_empty() || have_failed && is_up.unwrap_or(!was_down)
        };
        scrapes.into_iter().find(is_unanswered).map(|(time, _)| time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silence_is_watched_from_its_first_missed_scrape_as_soon_as_it_is_noticed() {
        for last in (0..STEP).step_by(1_000) {
            let missed = last + 10_000;
            let silence = Silence::new(&Labels::empty(), last, missed + QUEUE_SPREAD + 1).unwrap();
            assert!((silence.from..=silence.until).contains(&missed), "{silence:?}");
        }
    }
}
