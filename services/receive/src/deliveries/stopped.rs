//! Finds a silent agent among agents without a replica label.
//!
//! Nothing in their series tells such agents apart. But an agent marks a target stale when it removes it, so a steady target that just stops
//! may be that of a silent agent. A removed scrape job or a rollout without stale markers looks the same, so rules do not wait. They only keep
//! the alerts on these series.
//!
//! For example, each node has an agent, and the node `a` is cut off at 12:00. From 12:01 on, answers have an info. If the scrapes of 12:00
//! arrive later, that is a [late backlog](super::late).
//!
//! The invariant: a steady target of such agents stops unnoticed only if it has a stale marker, or if its instance goes on with other labels.

use super::late::Missed;
use super::rhythm::{STEADY_AFTER, interval_of, tolerance};
use super::targets::Target;
use super::times::{MIN_PAUSE, QUEUE_SPREAD};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of targets of a sender whose backlogs are looked for in one round.
const MAX_WATCHED: usize = 16;
/// Of the targets that stop within this time, the backlog of one is looked for. In ms.
const WATCHED_EVERY: i64 = 10_000;

/// The targets of a sender that have stopped without a stale marker.
pub(super) struct Stopped<'t, 'a> {
    all: &'t [Target<'a>],
    /// The last scrape of the sender, in ms.
    newest: i64,
    /// Each with its scrape interval in ms, the newest first.
    stopped: Vec<(&'t Target<'a>, i64)>,
}

impl<'t, 'a> Stopped<'t, 'a> {
    /// Finds those without a replica label. `newest` is the last scrape of the sender, in ms.
    pub(super) fn of(all: &'t [Target<'a>], newest: i64, has_replica_label: impl Fn(&Target<'_>) -> bool) -> Self {
        let mut intervals = BTreeMap::new();
        let mut seconds = BTreeSet::new();
        let mut stopped = Vec::new();
        for target in all.iter().filter(|target| !target.series.has_ended() && !has_replica_label(target)) {
            let is_overdue = |interval: &i64| newest - target.last() > interval + QUEUE_SPREAD;
            // Reading the interval of each target would cost too much.
            let mut of_job = || *intervals.entry(target.job()).or_insert_with(|| interval_of(target).unwrap_or(0));
            if is_overdue(&0)
                && is_overdue(&of_job())
                && seconds.insert((target.job(), target.last() / 1_000, is_steady(target)))
            {
                stopped.extend(interval_of(target).filter(is_overdue).map(|interval| (target, interval)));
            }
        }
        stopped.sort_by_key(|(target, _)| std::cmp::Reverse(target.last()));
        Self { all, newest, stopped }
    }

    /// Returns the last scrapes of the steady targets that have no successor, in ms.
    pub(super) fn silences(&self) -> Vec<i64> {
        if self.stopped.is_empty() {
            return Vec::new();
        }
        // A renamed job has the same instances. A new target of the same job may be a rollout, but also a node that has joined.
        let beginnings = BTreeSet::from_iter(self.all.iter().map(|target| (target.instance(), target.first())));
        let has_successor = |target: &Target<'a>, interval: i64| {
            let [from, until] =
                [-MIN_PAUSE, interval + MIN_PAUSE].map(|time| (target.instance(), target.last() + time));
            !target.instance().is_empty() && beginnings.range(from..=until).next().is_some()
        };
        let silent =
            self.stopped.iter().filter(|(target, interval)| is_steady(target) && !has_successor(target, *interval));
        silent.map(|(target, _)| target.last()).collect()
    }

    /// Returns the first missed scrape of the targets that have stopped last. One that is new or seems to be replaced may deliver it too.
    pub(super) fn first_missed_scrapes(&self) -> Vec<Missed> {
        let mut times = BTreeSet::new();
        // The newest scrape has waited for its batch too.
        let is_late = |(target, interval): &&(&Target<'_>, i64)| {
            self.newest - target.last() >= interval + tolerance(Some(*interval)).min(MIN_PAUSE)
        };
        let watched =
            self.stopped.iter().filter(is_late).filter(|(target, _)| times.insert(target.last() / WATCHED_EVERY));
        let missed = |(target, interval): &(&Target<'_>, i64)| Missed {
            around: (target.last(), target.last() + interval + QUEUE_SPREAD),
            job: target.job().to_owned(),
            instance: target.instance().to_owned(),
            arrived: 0,
        };
        watched.take(MAX_WATCHED).map(missed).collect()
    }
}

fn is_steady(target: &Target<'_>) -> bool {
    target.last() - target.first() >= STEADY_AFTER
}
