//! Describes the progress of a sender by the scrapes of its targets.

use super::rhythm::{MAX_JOBS, Rhythm, STEADY_AFTER, interval_of};
use super::targets::{Target, by_replica};
use super::times::{BACKLOG_WITHIN, MAX_INTERVAL, MAX_SKEW, MIN_PAUSE, QUEUE_SPREAD, SCRAPE_TIMEOUT};
use super::twins::end_of_only_replica;
use farview_model::TimeRange;
use farview_storeapi::SenderInfo;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

/// Time after which metrics that have stopped as a whole count as dropped by relabelling, in ms.
const RELABELLED_AFTER: i64 = 15 * 60_000;
/// Maximum number of targets whose series tell a stuck queue from relabelling, both of those that are behind and of the others.
const MAX_COMPARED: usize = 8;
/// Number of series that must have stopped beside the first one of their metric to show relabelling. A queue rarely has all of them.
const RELABELLED_FROM: usize = 3;

/// Returns the time at which a part of the jobs has stopped, if the rest comes from another agent with the same labels. That is assumed
/// if the rest is less than a quarter, or has other replica labels and has run beside them.
fn end_of_agent(going: &[Target<'_>]) -> Option<i64> {
    let mut newest = going.to_vec();
    newest.sort_by_key(|target| std::cmp::Reverse(target.last()));
    let mut jobs = BTreeSet::new();
    newest.retain(|target| jobs.insert(target.job()));
    let last = newest.first()?.last();
    let is_running = |target: &&Target<'_>| {
        let behind = last - target.last();
        behind <= QUEUE_SPREAD
            || behind <= MIN_PAUSE && interval_of(target).is_none_or(|interval| behind <= interval + QUEUE_SPREAD)
    };
    let (running, rest) = newest.split_at(newest.iter().take_while(is_running).count());
    let latest = rest.first()?;
    let end = latest.last();
    let is_overdue =
        |target: &&Target<'_>| interval_of(target).is_some_and(|interval| last - target.last() > 2 * interval);
    let mut of_replica = going.iter().filter(|target| target.stream.external() == latest.stream.external());
    let is_other_agent = running.iter().any(|target| target.first() < end - MIN_PAUSE)
        && of_replica.all(|target| running.iter().all(|other| other.job() != target.job()));
    let mut stopped = rest.iter().take_while(|target| end - target.last() <= MIN_PAUSE).filter(is_overdue);
    stopped.nth(if is_other_agent { 0 } else { 3 * running.len() }).map(|_| end)
}

/// Returns whether relabelling explains the series of these targets of one replica that have stopped at the times `end_of`, in ms. A queue has
/// some series of each metric, whereas relabelling drops whole metrics of a job. Metrics with a single series fit both.
pub(super) fn is_relabelled(targets: &[&Target<'_>], end_of: impl Fn(&Target<'_>) -> Option<i64>) -> bool {
    let (behind, others): (Vec<&Target<'_>>, Vec<_>) = targets.iter().partition(|target| end_of(target).is_some());
    let last_end = behind.iter().filter_map(|target| end_of(target)).max();
    let jobs = BTreeSet::from_iter(behind.iter().map(|target| target.job()));
    let others = others.into_iter().filter(|target| jobs.contains(target.job()));
    let mut stopped: BTreeMap<String, usize> = BTreeMap::new();
    let mut going = BTreeSet::new();
    for target in behind.into_iter().take(MAX_COMPARED).chain(others.take(MAX_COMPARED)) {
        let found = target.all_series(TimeRange::ALL);
        for series in found.iter() {
            let last = series.range().maxt;
            // A dropped metric has no later stale markers, but all others have when a scrape fails.
            if series.has_ended() && Some(last) <= last_end {
                continue;
            }
            if Some(last) == end_of(target) {
                *stopped.entry(series.metric_name().to_owned()).or_default() += 1;
            } else if target.last() - last <= MAX_INTERVAL {
                going.insert(series.metric_name().to_owned());
            }
        }
    }
    stopped.keys().all(|metric| !going.contains(metric))
        && stopped.values().map(|count| count - 1).sum::<usize>() >= RELABELLED_FROM
}

/// Returns the time up to which all queues of one replica have delivered, if one of them is stuck.
fn end_of_queue(targets: &[&Target<'_>], now: i64) -> Option<i64> {
    let current = Vec::from_iter(targets.iter().copied().filter(|one| now - one.last() <= MAX_INTERVAL + MIN_PAUSE));
    let old_end = |target: &Target<'_>| target.behind.filter(|end| now - end >= RELABELLED_AFTER);
    let is_dropped = LazyCell::new(|| is_relabelled(&current, old_end));
    let stopped = current.iter().filter_map(|target| Some((*target, target.behind?)));
    let stuck = stopped.filter(|(_, end)| now - end < RELABELLED_AFTER || !*is_dropped);
    let (target, end) = stuck.min_by_key(|(_, end)| *end)?;
    // The series of one scrape arrive some seconds apart.
    let interval = interval_of(target)?;
    let newest = targets.iter().map(|target| target.last()).max()?.min(now);
    (now - end > interval + MIN_PAUSE || newest - end > interval + QUEUE_SPREAD).then_some(end)
}

/// Returns the time up to which the best replica has delivered, if that one has a queue that is stuck.
fn stuck_at(going: &[Target<'_>], now: i64) -> Option<i64> {
    going.iter().find_map(|target| target.behind)?;
    let replicas = by_replica(going);
    let last = going.iter().map(Target::last).max()?;
    let running = replicas.iter().filter(|all| all.iter().any(|target| last - target.last() <= MIN_PAUSE));
    running.map(|all| end_of_queue(all, now)).collect::<Option<Vec<_>>>()?.into_iter().max()
}

/// Returns the time by which the scrape after the one at `last_scrape` should have ended. `intervals` has those of the jobs, in ms.
fn next_scrape(going: &[Target<'_>], intervals: &BTreeMap<&str, i64>, last_scrape: i64) -> Option<i64> {
    let due = going.iter().filter_map(|target| Some(target.last() + intervals.get(target.job())?));
    // A target that has been overtaken was removed, or has a slow queue.
    let next = due.filter(|due| *due > last_scrape).min()?;
    Some((next + SCRAPE_TIMEOUT).min(last_scrape + intervals.values().min()?))
}

/// Describes a sender by its targets. For the time of its last scrape, `began_at_thanos` returns that of its first one before a move. In ms.
pub(super) fn describe(all: &[Target<'_>], began_at_thanos: impl Fn(i64) -> Option<i64>, now: i64) -> SenderInfo {
    let (ended, mut going): (Vec<Target<'_>>, Vec<_>) = all.iter().partition(|target| target.series.has_ended());
    // A stray sample from the future must not hide that the scrapes have stopped.
    let is_single = |target: &Target<'_>| target.first() == target.last();
    let singles = going.iter().filter(|target| is_single(target)).count();
    let is_regular = |target: &Target<'_>| (singles > 1 || !is_single(target)) && target.last() <= now + MAX_SKEW;
    if going.iter().any(is_regular) {
        going.retain(is_regular);
    }
    if let Some(end) = end_of_agent(&going) {
        going.retain(|target| target.last() <= end);
    }
    let last = |all: &[Target<'_>]| all.iter().map(Target::last).max();
    let mut info = SenderInfo { last_scrape: last(&going), last_end: last(&ended), ..SenderInfo::default() };
    let Some(last_scrape) = info.last_scrape else { return info };
    let end_of_replica = end_of_only_replica(&going, last_scrape);
    going.retain(|target| last_scrape - target.last() <= MAX_INTERVAL);
    let stuck_at = stuck_at(&going, now).into_iter().chain(end_of_replica).min();
    // Jobs differ in their intervals. Each is judged by its oldest target.
    going.sort_by_key(Target::first);
    // The oldest one may be that of a replica which has stopped before it was steady.
    let running = going.iter().find(|target| last_scrape - target.last() <= MIN_PAUSE).and_then(Rhythm::of);
    let mut jobs = BTreeSet::new();
    let oldest = Vec::from_iter(going.iter().filter(|target| jobs.len() < MAX_JOBS && jobs.insert(target.job())));
    let rhythms = BTreeMap::from_iter(oldest.iter().filter_map(|target| Some((target.job(), Rhythm::of(target)?))));
    // The targets may be the successors of steady ones, for example after the agent has got another replica label.
    let began = going.first().map_or(last_scrape, Target::first);
    let earlier = all.iter().filter(|target| target.first() < began && target.last() >= began - MIN_PAUSE);
    let predecessor = earlier.min_by_key(|target| target.first()).and_then(Rhythm::of);
    info.is_steady = rhythms.values().chain(&predecessor).chain(&running).any(|one| one.is_steady);
    info.is_steady = info.is_steady || !rhythms.is_empty() && oldest.into_iter().any(was_steady);
    info.is_steady |= began_at_thanos(last_scrape).is_some_and(|first| last_scrape - first >= STEADY_AFTER);
    info.backlog_after = stuck_at.filter(|_| info.is_steady);
    let intervals = BTreeMap::from_iter(rhythms.iter().filter_map(|(job, one)| Some((*job, one.interval?))));
    info.interval = intervals.values().copied().min().unwrap_or(0);
    info.next_scrape = next_scrape(&going, &intervals, last_scrape);
    // After an outage, the newest scrape may overtake the backlog.
    let open_pause = |one: &Rhythm| one.pause.filter(|pause| now - pause.maxt < BACKLOG_WITHIN);
    if let Some(pauses) = rhythms.values().map(open_pause).collect::<Option<Vec<_>>>()
        && let Some(before) = pauses.iter().map(|pause| pause.mint).max()
    {
        info.last_scrape = Some(before);
        info.next_scrape = None;
        info.last_end = None;
    }
    info
}

/// Reports whether a target was steady before an earlier outage, or in another series than that with its newest scrape.
fn was_steady(target: &Target<'_>) -> bool {
    let is_long = |run: &[i64]| run[run.len() - 1] - run[0] >= STEADY_AFTER;
    let mut old = target.in_each_series().into_iter().flatten().filter(|one| one.last() - one.first() >= STEADY_AFTER);
    old.any(|series| series.times(TimeRange::ALL).chunk_by(|a, b| b - a <= MAX_INTERVAL).any(is_long))
}

/// Reports whether the next scrape of a target was due at a time, in ms.
pub(super) fn was_due(target: &Target<'_>, time: i64) -> bool {
    Rhythm::of(target).is_some_and(|rhythm| time - target.last() >= rhythm.interval.unwrap_or(0))
}
