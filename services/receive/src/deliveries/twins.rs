//! Finds the scrapes that only the silent agent of a pair may have.
//!
//! The other agent answers for a silent one, except where it has missed scrapes itself or has failed to reach a target. Rules wait for a gap
//! in all its scrapes, and for a failure that begins with the silence, as when a zone is cut off. A later failure is probably that of the
//! target. Rules go on then, but answers have an info.
//!
//! For example, `a` is silent from 12:00 on, and `b` restarts from 12:10 to 12:12. Rules wait for these two minutes until `a` returns.
//!
//! The invariant: all this is read from the series in memory, so it does not depend on when this member has started.

use super::gaps::{by_job, common_gaps, several_scrapes};
use super::late::Missed;
use super::rhythm::interval_of;
use super::targets::{Target, replica_times};
use super::times::{MAX_INTERVAL, MIN_PAUSE, QUEUE_SPREAD};
use farview_model::{TimeRange, TimeSet};
use std::collections::{BTreeMap, BTreeSet};

/// The replicas of a target: the one that has stopped last among the silent ones, and those that run.
struct Replicas<'t, 'a> {
    silent: &'t Target<'a>,
    running: Vec<&'t Target<'a>>,
}

impl Replicas<'_, '_> {
    fn all_fail(&self, time: i64) -> bool {
        self.running.iter().all(|target| target.was_up(time) == Some(false))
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

    /// Returns whether a failure lasts beyond [`Self::due`], and begins by then or after missed scrapes.
    fn is_immediate(&self, failure: TimeRange) -> bool {
        let Some(due) = self.due().filter(|due| *due < failure.maxt) else { return false };
        let before = TimeRange::new(self.silent.last() + QUEUE_SPREAD, failure.mint - 1);
        failure.mint <= due || self.running.iter().all(|target| target.times(before).is_empty())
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
    if replica_times(targets).iter().all(|times| last_scrape - times.maxt <= QUEUE_SPREAD) {
        return Vec::new();
    }
    let recent = targets.iter().filter(|target| last_scrape - target.last() <= QUEUE_SPREAD);
    let recent = BTreeSet::from_iter(recent.map(|target| target.stream.external()));
    let mut replicas: BTreeMap<[&str; 2], Vec<&Target<'_>>> = BTreeMap::new();
    targets.iter().for_each(|target| replicas.entry([target.job(), target.instance()]).or_default().push(target));
    let divide = |all: Vec<&'t Target<'a>>| {
        let (running, silent): (Vec<_>, Vec<&Target<'_>>) =
            all.into_iter().partition(|one| recent.contains(one.stream.external()));
        let silent = silent.into_iter().max_by_key(|target| target.last()).filter(|one| !one.series.has_ended())?;
        (!running.is_empty()).then_some(Replicas { silent, running })
    };
    replicas.into_values().filter_map(divide).collect()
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

/// Returns the last scrape of a silent replica that has run beside another one, in ms. Any other may only be a predecessor with another name.
/// So may a twin, if as many replicas run as in its time.
fn twin_silent_since(all: &[Target<'_>]) -> Option<i64> {
    all.iter().find(|target| target.has_silent_replica)?;
    let replicas = replica_times(all);
    let newest = replicas.iter().map(|times| times.maxt).max()?;
    let (silent, running): (Vec<TimeRange>, Vec<_>) =
        replicas.iter().partition(|times| newest - times.maxt > MIN_PAUSE);
    let is_twin = |own: &&TimeRange| {
        let end = TimeRange::new(own.maxt - MAX_INTERVAL, own.maxt - MIN_PAUSE);
        let count = replicas.iter().filter(|other| other.intersect(end) == end).count();
        own.mint <= end.mint && running.len() < count
    };
    silent.iter().filter(is_twin).map(|times| times.maxt).min()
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

/// The scrapes that only a silent twin may have.
pub(super) struct Unanswered {
    /// The times for which rules wait.
    pub(super) awaited: TimeSet,
    /// The first failed scrape. If the twin delivers one for that time, results of rules may lack its samples.
    pub(super) first_failure: Option<Missed>,
}

impl Unanswered {
    /// Reads them from the targets of a sender, if it has a silent twin.
    pub(super) fn of(targets: &[Target<'_>]) -> Option<Self> {
        let mut awaited = gaps_after(targets, twin_silent_since(targets)?);
        let mut first_failure = None;
        let going = targets.iter().filter(|target| !target.series.has_ended());
        for one in divided(targets, going.map(Target::last).max()?) {
            let Some((times, interval)) = one.first_failure().zip(interval_of(one.silent)) else { continue };
            // The sender has a backlog for as long as such a failure lasts.
            if times.maxt < i64::MAX && one.is_immediate(times) {
                awaited.add(times);
            }
            let around = (times.mint - 1, times.mint + interval + QUEUE_SPREAD);
            let [job, instance] = [one.silent.job(), one.silent.instance()].map(str::to_owned);
            first_failure = first_failure.into_iter().chain([Missed { around, job, instance, arrived: 0 }]).min();
        }
        Some(Self { awaited, first_failure })
    }

    /// Returns the first of their times, in ms.
    pub(super) fn since(&self) -> Option<i64> {
        let failure = self.first_failure.iter().map(|failure| failure.around.0);
        self.awaited.iter().map(|times| times.mint).chain(failure).min()
    }
}
