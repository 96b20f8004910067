//! Finds a silent agent among agents without a replica label.
//!
//! Nothing in their series tells such agents apart. But an agent marks a target stale when it removes it, so a steady target that just stops
//! may be that of a silent agent. A removed scrape job looks the same, so rules do not wait. They only keep the alerts on these series.
//!
//! For example, each node has an agent, and the node `a` is cut off at 12:00. From 12:01 on, answers have an info. If the scrapes of 12:00
//! arrive later, that is a [late backlog](super::late).
//!
//! The invariant: a steady target of such agents stops unnoticed only if it has a stale marker or a successor.

use super::late::Missed;
use super::rhythm::{Rhythm, STEADY_AFTER, interval_of};
use super::targets::Target;
use super::times::{MAX_INTERVAL, MIN_PAUSE, QUEUE_SPREAD};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of silences of a sender whose backlogs are looked for in one round.
const MAX_WATCHED: usize = 8;

/// A target that has stopped, with its scrape interval in ms.
pub(super) struct Stopped<'t, 'a> {
    pub(super) target: &'t Target<'a>,
    interval: i64,
}

/// Returns one target for each second in which some have stopped, the oldest first. `newest` is the last scrape of the sender, in ms.
pub(super) fn find<'t, 'a>(
    targets: &'t [Target<'a>],
    newest: i64,
    has_replica_label: impl Fn(&Target<'_>) -> bool,
) -> Vec<Stopped<'t, 'a>> {
    let mut intervals = BTreeMap::new();
    let mut is_overdue = |target: &Target<'a>| {
        let interval = intervals.entry(target.job()).or_insert_with(|| interval_of(target));
        newest - target.last() > interval.unwrap_or(0) + QUEUE_SPREAD
    };
    let candidates = targets.iter().filter(|target| {
        target.last() - target.first() >= STEADY_AFTER
            && newest - target.last() > QUEUE_SPREAD
            && !target.series.has_ended()
            && !has_replica_label(target)
            && is_overdue(target)
    });
    let beginnings = std::cell::LazyCell::new(|| {
        let names = |target: &Target<'a>| [target.job(), target.instance()].map(|name| (name, target.first()));
        BTreeSet::from_iter(targets.iter().flat_map(names).filter(|(name, _)| !name.is_empty()))
    });
    // A rollout starts a target of the same job. A renamed job has the same instances.
    let has_successor = |target: &Target<'a>, interval: i64| {
        let times = |name| (name, target.last() - MIN_PAUSE)..=(name, target.last() + interval + MIN_PAUSE);
        [target.job(), target.instance()].into_iter().any(|name| beginnings.range(times(name)).next().is_some())
    };
    let mut found = BTreeMap::new();
    for target in candidates {
        let second = target.last() / 1_000;
        if found.contains_key(&second) || has_successor(target, 0) {
            continue;
        }
        let interval = Rhythm::of(target).and_then(|rhythm| rhythm.interval).filter(|time| *time <= MAX_INTERVAL);
        let interval =
            interval.filter(|time| newest - target.last() > time + QUEUE_SPREAD && !has_successor(target, *time));
        found.extend(interval.map(|interval| (second, Stopped { target, interval })));
    }
    found.into_values().collect()
}

/// Returns the first missed scrape of the newest silences, unless their delay is still normal.
pub(super) fn first_missed_scrapes(stopped: &[Stopped<'_, '_>], newest: i64) -> Vec<Missed> {
    let missed = stopped.iter().rev().filter_map(|Stopped { target, interval }| {
        let end = target.last() + interval + MIN_PAUSE;
        (newest > end).then(|| Missed {
            around: (target.last(), end),
            job: target.job().to_owned(),
            instance: target.instance().to_owned(),
            arrived: 0,
        })
    });
    // The targets of one agent stop within a scrape interval.
    let mut minutes = BTreeSet::new();
    missed.filter(|one| minutes.insert(one.around.0 / MIN_PAUSE)).take(MAX_WATCHED).collect()
}
