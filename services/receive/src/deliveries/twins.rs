//! Finds the scrapes that only the silent agent of a pair may have.
//!
//! The other agent answers for a silent one, and answers have an info that says so. Rules wait where it cannot answer: for a gap in all its
//! scrapes, for a target that it does not have, and for a failure that begins with the silence, as when a zone is cut off. A later failure is
//! probably that of the target, so rules go on. [`super::silences`] checks that when the silent agent delivers.
//!
//! For example, `a` is silent from 12:00 on, and `b` restarts from 12:10 to 12:12. Rules wait for these two minutes until `a` returns.
//!
//! The invariant: a silence is read from the series in memory, so it does not depend on when this member has started.

use super::counterparts::Counterparts;
use super::gaps::{by_job, common_gaps, several_scrapes};
use super::rhythm::{MAX_JOBS, interval_of};
use super::silences::Silence;
use super::targets::{Target, replica_times};
use super::times::{BACKLOG_WITHIN, MAX_INTERVAL, MIN_PAUSE, QUEUE_SPREAD};
use farview_head::record::SeriesId;
use farview_model::{Labels, Slots, TimeRange, TimeSet};
use std::collections::{BTreeMap, BTreeSet};

/// The replicas of a target: the one that has stopped last among the silent ones, and those that run.
struct Replicas<'t, 'a> {
    silent: &'t Target<'a>,
    running: Vec<&'t Target<'a>>,
}

impl Replicas<'_, '_> {
    fn all_fail(&self, time: i64) -> bool {
        self.running.iter().all(|target| target.first() > time || target.was_up(time) == Some(false))
    }

    /// Returns the time by which the silent one should have delivered its next scrape, in ms.
    fn due(&self) -> Option<i64> {
        Some(self.silent.last() + interval_of(self.silent)? + QUEUE_SPREAD)
    }

    /// Returns whether the silent one has reached the target until its silence. Another member may have its series `up`.
    fn was_reached(&self) -> bool {
        let end = self.silent.last();
        self.silent.was_up(end).unwrap_or_else(|| self.running.iter().any(|target| target.was_up(end) == Some(true)))
    }

    /// Returns whether a failure lasts beyond [`Self::due`], and begins by then or after missed scrapes. That of the silent
    /// agent itself does not count.
    fn is_immediate(&self, failure: TimeRange) -> bool {
        let Some(due) = self.due().filter(|due| *due < failure.maxt) else { return false };
        let before = TimeRange::new(self.silent.last() + QUEUE_SPREAD, failure.mint - 1);
        (failure.mint <= due || self.running.iter().all(|target| target.times(before).is_empty()))
            && !self.silent.is_agent()
    }

    /// Returns the first times after the silence at which no replica has reached the target.
    fn first_failure(&self) -> Option<TimeRange> {
        let failures = self.running.iter().filter_map(|target| target.next_scrape(self.silent.last(), false));
        let began = failures.filter(|time| self.all_fail(*time) && self.was_reached()).min()?;
        let ended = self.running.iter().filter_map(|target| target.next_scrape(began, true)).min();
        Some(TimeRange::new(began, ended.unwrap_or(i64::MAX)))
    }
}

/// Returns the targets that have both a running replica and one that is more than [`QUEUE_SPREAD`] behind.
fn divided<'t, 'a>(targets: &'t [Target<'a>], last_scrape: i64) -> Vec<Replicas<'t, 'a>> {
    if replica_times(targets).values().all(|times| last_scrape - times.maxt <= QUEUE_SPREAD) {
        return Vec::new();
    }
    let recent = targets.iter().filter(|target| last_scrape - target.last() <= QUEUE_SPREAD);
    let recent = BTreeSet::from_iter(recent.map(|target| target.stream.external()));
    let divide = |all: Vec<&'t Target<'a>>| {
        let (running, silent): (Vec<_>, Vec<&Target<'_>>) =
            all.into_iter().partition(|one| recent.contains(one.stream.external()));
        let silent = silent.into_iter().max_by_key(|target| target.last()).filter(|one| !one.series.has_ended())?;
        (!running.is_empty()).then_some(Replicas { silent, running })
    };
    Counterparts::of(targets).targets().filter_map(divide).collect()
}

/// Returns the last scrape of a silent replica, if that one has reached a target that the others have failed to reach since then. When a
/// zone is cut off, they begin to fail with their next scrape.
pub(super) fn end_of_only_replica(going: &[Target<'_>], last_scrape: i64) -> Option<i64> {
    let is_alone = |one: &Replicas<'_, '_>| {
        one.all_fail(last_scrape)
            && one.due().is_some_and(|due| last_scrape > due)
            && one.first_failure().is_some_and(|times| times.maxt == i64::MAX && one.is_immediate(times))
    };
    divided(going, last_scrape).into_iter().filter(is_alone).map(|one| one.silent.last()).min()
}

/// Returns whether the next scrape of a replica is overdue. Its last one is `behind` that of the others, in ms.
fn is_silent(replica: &Labels, behind: i64, all: &[Target<'_>]) -> bool {
    let mut jobs = BTreeSet::new();
    let own = all.iter().filter(|target| target.stream.external() == replica && jobs.insert(target.job()));
    let mut intervals = [MAX_INTERVAL].into_iter().chain(own.take(MAX_JOBS).filter_map(interval_of));
    behind > QUEUE_SPREAD && intervals.any(|interval| behind > interval + QUEUE_SPREAD)
}

/// Returns the first minutes of the silence of each silent replica. One that seems to be replaced may only be cut off, and deliver them.
pub(super) fn first_minutes_of_silences(targets: &[Target<'_>], newest: i64) -> Vec<Silence> {
    let silent =
        replica_times(targets).into_iter().filter(|(replica, times)| is_silent(replica, newest - times.maxt, targets));
    silent
        .filter_map(|(replica, times)| Silence::new(replica, times.maxt, newest.min(times.maxt + MAX_INTERVAL)))
        .collect()
}

/// Returns the gaps in the scrapes of the running replicas after a time, in ms.
fn gaps_after(targets: &[Target<'_>], since: i64) -> TimeSet {
    let mut found = TimeSet::default();
    for replicas in by_job(targets, since - MAX_INTERVAL).into_values() {
        let shortest = replicas.iter().map(|target| several_scrapes(target)).min().unwrap_or(i64::MAX);
        let is_missed = |gap: &TimeRange| {
            // A target that is replaced leaves a gap too, but the other ones go on. An agent stops and resumes them within an interval.
            let margin = replicas.iter().filter_map(|target| interval_of(target)).max().unwrap_or(0);
            let middle = TimeRange::new(gap.mint.max(since) + margin, gap.maxt - margin);
            gap.maxt - gap.mint.max(since) > shortest
                && !replicas.iter().any(|target| target.has_ended_at(gap.mint))
                && targets.iter().all(|target| target.times(middle).is_empty())
        };
        for gap in common_gaps(&replicas, since - MAX_INTERVAL).into_iter().filter(is_missed) {
            found.add(TimeRange::new(gap.mint + 1, gap.maxt - 1));
        }
    }
    found
}

/// The replicas of a sender that has a silent twin, each with the times of its scrapes.
pub(super) struct Twins<'t, 'a> {
    targets: &'t [Target<'a>],
    pub(super) silent: BTreeMap<&'a Labels, TimeRange>,
    running: BTreeMap<&'a Labels, TimeRange>,
    /// The last scrape of the twin that has stopped first, in ms.
    pub(super) since: i64,
    /// The last scrape of all replicas, in ms.
    newest: i64,
}

impl<'t, 'a> Twins<'t, 'a> {
    /// Finds the silent replicas that have run beside another one. Any other may only be a predecessor with another name. So may a twin, if as
    /// many replicas run as in its time, and one of them has taken over any of its targets.
    pub(super) fn of(targets: &'t [Target<'a>]) -> Option<Self> {
        let replicas = replica_times(targets);
        let newest = replicas.values().map(|times| times.maxt).max()?;
        let mut running = replicas.clone();
        running.retain(|replica, times| !is_silent(replica, newest - times.maxt, targets));
        // A running replica and its own successor count as one.
        let with_older = |new: &TimeRange| {
            running
                .values()
                .filter(|other| *other == new || other.mint <= new.mint && other.maxt - new.mint >= MIN_PAUSE)
                .count()
        };
        let running_count = running.values().map(with_older).max()?;
        let names = |replica: &'a Labels| {
            targets.iter().filter(move |one| one.stream.external() == replica).map(|one| [one.job(), one.instance()])
        };
        let scraped = std::cell::LazyCell::new(|| BTreeSet::from_iter(running.keys().copied().flat_map(names)));
        let mut silent = replicas.clone();
        silent.retain(|replica, own| {
            let end = TimeRange::new((own.maxt - MAX_INTERVAL).max(own.mint), own.maxt - MIN_PAUSE);
            let count = replicas.values().filter(|other| other.intersect(end) == end).count();
            let is_replaced = || running_count >= count && names(replica).any(|name| scraped.contains(&name));
            !running.contains_key(replica) && !end.is_empty() && count > 1 && !is_replaced()
        });
        drop(scraped);
        let since = silent.values().map(|times| times.maxt).min()?;
        Some(Self { targets, silent, running, since, newest })
    }

    /// Returns the past times for which rules wait.
    pub(super) fn awaited(&self) -> TimeSet {
        let mut awaited = gaps_after(self.targets, self.since);
        for one in divided(self.targets, self.newest) {
            // The sender has a backlog for as long as such a failure lasts.
            if let Some(times) = one.first_failure().filter(|times| times.maxt < i64::MAX && one.is_immediate(*times)) {
                awaited.add(times);
            }
        }
        awaited
    }

    /// Returns the last scrape of a target that only a silent twin has, if the next one was due before `last_scrape`. Times are in ms.
    pub(super) fn end_of_own_target(&self, slots: Slots, last_scrape: i64) -> Option<i64> {
        let is_running = |target: &&Target<'_>| self.running.contains_key(target.stream.external());
        let counterparts = Counterparts::of(self.targets);
        let is_missing = |target: &&Target<'_>| {
            let Some(twin) = self.silent.get(target.stream.external()) else { return false };
            let is_due = |interval: i64| (twin.maxt..last_scrape).contains(&(target.last() + interval + QUEUE_SPREAD));
            !target.series.has_ended()
                // The others may not have found a target that has lived for seconds.
                && target.last() - target.first() >= MIN_PAUSE
                && interval_of(target).is_some_and(is_due)
                && self.running.keys().any(|replica| counterparts.lacks(replica, &target.up_labels(), slots))
                // Each agent may scrape itself under its own address.
                && !target.is_agent()
        };
        let (answered, unanswered): (Vec<_>, Vec<_>) =
            counterparts.targets().partition(|replicas| replicas.iter().any(is_running));
        // The agents of a DaemonSet have no target in common, and end with their nodes.
        let in_pair = BTreeSet::from_iter(answered.iter().flatten().map(|target| target.stream.external()));
        unanswered
            .into_iter()
            .flatten()
            .filter(|target| in_pair.contains(target.stream.external()))
            .find(is_missing)
            .map(Target::last)
    }
}

/// A twin for which rules have waited. When it returns, it may send its new scrapes before its backlog.
pub(super) struct AwaitedTwin {
    pub(super) replica: Labels,
    /// Its last scrape before the silence, in ms.
    since: i64,
    /// The series of one of its targets that has resumed, and the gaps of that.
    series: Option<SeriesId>,
    gaps: Vec<TimeRange>,
    /// The last time at which the gaps have changed, in ms.
    changed: i64,
}

impl AwaitedTwin {
    pub(super) fn new(replica: &Labels, since: i64) -> Self {
        Self { replica: replica.clone(), since, series: None, gaps: Vec::new(), changed: 0 }
    }

    /// Returns the times of the silence that it has not delivered, and whether they may still be arriving at `now`, in ms.
    pub(super) fn backlog(&mut self, targets: &[Target<'_>], now: i64) -> Option<(TimeRange, bool)> {
        let own = targets.iter().filter(|target| *target.stream.external() == self.replica);
        let own = own.filter(|target| self.series.is_none_or(|id| id == target.id()));
        let resumed = own.filter(|target| target.first() <= self.since).max_by_key(|target| target.last())?;
        self.series = Some(resumed.id());
        let mut gaps = common_gaps(&[resumed], self.since - MAX_INTERVAL);
        // Later gaps must not prolong the wait.
        let end = self.gaps.last().map_or(i64::MAX, |gap| gap.maxt);
        gaps.retain(|gap| gap.maxt > self.since && gap.mint < end);
        if gaps != self.gaps {
            self.gaps = gaps;
            self.changed = now;
        }
        Some((self.gaps.iter().copied().reduce(TimeRange::union)?, now - self.changed < BACKLOG_WITHIN))
    }
}
