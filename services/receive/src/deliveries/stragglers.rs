//! Finds a stuck queue that has none of the series from which [targets](super::targets) are read.
//!
//! Prometheus spreads its series over up to 50 queues. If it has few targets, most queues have neither `up` nor a series `scrape_*`. Such a
//! queue shows only in its *stragglers*: series that have had the times of the scrapes, and lack a later one without a stale marker.
//!
//! For example, a request hangs from 12:00 to 12:02. A tenth of the series stop at 12:00, while `up` goes on. Rules wait for these times.
//!
//! Stragglers may never go on, for example because their agent sends no stale markers. So rules wait only for five minutes, not for a single
//! one, and not again for an hour after a wait in vain. Otherwise stragglers count like the series of a [silent agent](super::stopped) for an
//! hour: answers have an info, and rules keep their alerts. Those that relabelling or a restart of the agent explains have neither effect.
//!
//! If a missing scrape arrives after rules have gone on, it is a [late backlog](super::late). The bucket has some stragglers of each sender, so
//! that this is noticed for days, and after a restart.
//!
//! A failed scrape ends all series of a target. Those that do not return are stragglers too. A change of the target explains them, unless it
//! has as many series as before, and no new one.
//!
//! The invariant: if the scrape of a straggler arrives more than a minute late, then rules have waited for it, a replica has delivered it
//! before, or it is reported.

use super::late::StoredStraggler;
use super::rhythm::interval_of;
use super::scrapes::is_relabelled;
use super::targets::{Key, Target, Targets, by_replica, samples_of};
use super::times::{MAX_INTERVAL, MIN_PAUSE, QUEUE_SPREAD, SEARCH_INTERVAL};
use farview_head::SeriesRef;
use farview_head::record::SeriesId;
use farview_model::{METRIC_NAME, Slots, TimeRange};
use farview_storeapi::SenderInfo;
use std::cell::LazyCell;
use std::collections::{BTreeMap, HashMap, HashSet};

/// Number of targets from which each queue of a sender has one of their series `up` and `scrape_*`.
const MANY_TARGETS: usize = 200;
/// Time for which rules wait for a straggler, in ms.
const AWAITED_FOR: i64 = 5 * 60_000;
/// Time for which a straggler is watched, and for which a wait in vain prevents further ones, in ms.
const WATCHED_FOR: i64 = 3_600_000;
/// Maximum number of stragglers of a scrape, of a target, and of all targets. Those of a scrape stand for the others.
const MAX_OF_SCRAPE: usize = 8;
const MAX_OF_TARGET: usize = 256;
const MAX_STRAGGLERS: usize = 100_000;
/// Maximum number of the stragglers of a sender that are stored within a minute.
const MAX_STORED: usize = 16;

/// Returns whether a ruler writes a metric.
type IsResult<'a> = &'a dyn Fn(&str) -> bool;

/// The time of the last sample of a series in ms, and its ID.
type Stop = (i64, SeriesId);

#[derive(Clone, Copy)]
struct Straggler {
    /// The times of the last scrape for which it is complete, and of the first one that it lacks, in ms.
    after: i64,
    missing: i64,
    /// Whether nothing but a stuck queue explains it.
    is_expected: bool,
    /// Whether no other series of its target has stopped with it. A queue rarely has a single series.
    is_single: bool,
    /// Whether rules have gone on without that scrape.
    is_passed: bool,
    /// Whether a part of its backlog has arrived, and when, in ms.
    advanced: Option<i64>,
    /// Whether it was considered for the bucket.
    is_stored: bool,
}

impl Straggler {
    fn new(after: i64, missing: i64, is_expected: bool) -> Self {
        Self { after, missing, is_expected, is_single: false, is_passed: false, advanced: None, is_stored: false }
    }

    fn is_worth_waiting(&self) -> bool {
        self.is_expected && !self.is_single
    }
}

/// Times are in ms.
#[derive(Default)]
struct Sender {
    /// By the [key](Target::key) of their target.
    stragglers: HashMap<u64, BTreeMap<Stop, Straggler>>,
    /// The last sample of the newest expected straggler that has gone on without its missing scrape, or was forgotten before its time.
    lost_after: Option<i64>,
    /// The last time at which some of its stragglers were stored.
    stored: Option<i64>,
}

impl Sender {
    /// Returns whether it is worth waiting for its stragglers.
    fn is_reliable(&self, now: i64) -> bool {
        let mut oldest = self.stragglers.values().filter_map(|all| oldest(all, Straggler::is_worth_waiting));
        self.lost_after.is_none() && oldest.all(|last| now - last < AWAITED_FOR)
    }

    fn add(&mut self, target: u64, stop: Stop, straggler: Straggler) {
        let all = self.stragglers.entry(target).or_default();
        all.entry(stop).or_insert(straggler);
        if all.len() > MAX_OF_TARGET
            && let Some(((last, _), oldest)) = all.pop_first()
        {
            self.note_loss(last, &oldest);
        }
    }

    fn note_loss(&mut self, last: i64, straggler: &Straggler) {
        self.lost_after = self.lost_after.max(straggler.is_worth_waiting().then_some(last));
    }

    /// Returns whether another replica has all series of a target for a scrape.
    fn has_replica(&self, own: &Target<'_>, targets: &[Target<'_>], scrape: TimeRange) -> bool {
        let is_stuck = |other: &Target<'_>| {
            other.behind.is_some() || self.stragglers.get(&other.key()).is_some_and(|all| !all.is_empty())
        };
        let others = targets.iter().filter(|other| other.stream.external() != own.stream.external());
        let mut others = others.filter(|other| other.instance() == own.instance());
        others.any(|other| other.up_labels() == own.up_labels() && !other.times(scrape).is_empty() && !is_stuck(other))
    }

    /// Removes the stragglers that have gone on. Returns whether there were any, and the time before a late backlog.
    fn remove_arrived(&mut self, targets: &[Target<'_>], now: i64) -> (bool, Option<i64>) {
        let mut has_arrived = false;
        let mut late_after = None;
        for target in targets {
            let Some(all) = self.stragglers.remove(&target.key()) else { continue };
            for ((last, id), straggler) in all {
                let Some(newest) = target.stream.last_sample(&id) else { continue };
                if newest == last {
                    if now - straggler.advanced.unwrap_or(last) < WATCHED_FOR {
                        self.add(target.key(), (last, id), straggler);
                    }
                    continue;
                }
                let scrape = TimeRange::new(last + 1, straggler.missing);
                if samples_of(target.stream, &id, scrape).timestamps.is_empty() {
                    self.note_loss(last, &straggler);
                    continue;
                }
                has_arrived = true;
                if straggler.is_passed && !self.has_replica(target, targets, scrape) {
                    late_after = Some(straggler.after.min(late_after.unwrap_or(i64::MAX)));
                    // The rest of a long backlog is too old for a search.
                    let has_left_memory = newest < target.first();
                    let next = next_scrape(target, newest).or(has_left_memory.then_some(newest + MAX_INTERVAL));
                    if let Some(missing) = next.filter(|next| now - next > QUEUE_SPREAD) {
                        let rest =
                            Straggler { after: newest, missing, advanced: Some(now), is_stored: false, ..straggler };
                        self.add(target.key(), (newest, id), rest);
                    }
                }
            }
        }
        let keys = HashSet::<u64>::from_iter(targets.iter().map(Target::key));
        self.stragglers.retain(|key, _| keys.contains(key));
        self.lost_after.take_if(|last| now - *last >= WATCHED_FOR);
        (has_arrived, late_after)
    }

    fn oldest(&self, target: &Target<'_>, is_wanted: impl Fn(&Straggler) -> bool) -> Option<i64> {
        oldest(self.stragglers.get(&target.key())?, is_wanted)
    }

    /// Marks the stragglers of each replica that relabelling explains.
    fn note_relabelling(&mut self, targets: &[Target<'_>]) {
        for (of_replica, are_single) in by_replica(targets).iter().flat_map(|all| [(all, false), (all, true)]) {
            let is_wanted = |straggler: &Straggler| straggler.is_expected && straggler.is_single == are_single;
            let has_any = of_replica.iter().any(|target| self.oldest(target, is_wanted).is_some());
            if has_any && is_relabelled(of_replica, |target| self.oldest(target, is_wanted)) {
                for target in of_replica {
                    let oldest = self.oldest(target, is_wanted);
                    for (_, straggler) in self.stragglers.get_mut(&target.key()).into_iter().flatten() {
                        straggler.is_expected &= Some(straggler.after) != oldest;
                    }
                }
            }
        }
    }

    /// Returns the stragglers of the targets for which no replica answers: either the expected ones, or the others.
    fn unanswered<'t, 'a>(
        &self,
        targets: &'t [Target<'a>],
        are_expected: bool,
    ) -> Vec<(&'t Target<'a>, Stop, Straggler)> {
        let mut found = Vec::new();
        for target in targets {
            let all = self.stragglers.get(&target.key()).into_iter().flatten();
            let mut wanted = all.filter(|(_, straggler)| straggler.is_expected == are_expected).peekable();
            let Some(((last, _), first)) = wanted.peek() else { continue };
            if !self.has_replica(target, targets, TimeRange::new(last + 1, first.missing)) {
                found.extend(wanted.map(|(stop, straggler)| (target, *stop, *straggler)));
            }
        }
        found
    }
}

/// Returns the time up to which some stragglers are all complete, in ms.
fn oldest(all: &BTreeMap<Stop, Straggler>, is_wanted: impl Fn(&Straggler) -> bool) -> Option<i64> {
    all.values().filter(|straggler| is_wanted(straggler)).map(|straggler| straggler.after).min()
}

/// Returns the scrape after the one at the time `last`, if there are both. Times are in ms.
fn next_scrape(target: &Target<'_>, last: i64) -> Option<i64> {
    let [first, next, ..] = target.times(TimeRange::new(last, last + MAX_INTERVAL))[..] else { return None };
    (first == last).then_some(next)
}

/// Describes a series without a stale marker that has its last sample at a time, in ms.
fn interrupted(target: &Target<'_>, last: i64) -> Option<Straggler> {
    let missing = next_scrape(target, last)?;
    // An agent that has restarted sends no stale markers for the series that it has not seen.
    let is_punctual = interval_of(target).is_some_and(|interval| missing - last <= interval * 3 / 2);
    let is_expected = is_punctual && !target.has_started_at(missing);
    Some(Straggler::new(last, missing, is_expected))
}

/// Describes the series that have not returned with a scrape of a target after the time `since`, by the times of their stale markers. In ms.
fn not_returned(target: &Target<'_>, since: i64, now: i64) -> BTreeMap<i64, Straggler> {
    let scrapes = target.scrapes(TimeRange::new(now - WATCHED_FOR, now));
    let runs = Vec::from_iter(scrapes.chunk_by(|a, b| a.1 == b.1));
    let mut found = BTreeMap::new();
    for [before, failed, next] in runs.array_windows() {
        let missing = next[0].0;
        if failed[0].1 == Some(false) && missing > since {
            let after = failed[failed.len() - 1].0;
            let is_expected = target.has_same_series(before[before.len() - 1].0, missing);
            found.insert(failed[0].0, Straggler::new(after, missing, is_expected));
        }
    }
    found
}

/// Returns whether a series has all labels of a target.
fn is_of(series: SeriesRef<'_>, target: &Target<'_>) -> bool {
    target.series.pairs().all(|(name, value)| name == METRIC_NAME || series.get(name) == Some(value))
}

/// The stragglers of all senders with few targets.
#[derive(Default)]
pub(super) struct Stragglers {
    senders: BTreeMap<Key, Sender>,
    /// The time of the last search, in ms.
    searched: Option<i64>,
    /// The slots of that search.
    slots: Slots,
}

impl Stragglers {
    /// Sets [`Target::behind`] for the targets whose stragglers are awaited. Returns the late backlogs, each with the time before it in ms.
    pub(super) fn update(
        &mut self,
        targets: &mut Targets<'_>,
        slots: Slots,
        is_result: IsResult<'_>,
        now: i64,
    ) -> Vec<(Key, i64)> {
        let mut is_due = self.searched.is_none_or(|time| !(0..SEARCH_INTERVAL).contains(&(now - time)));
        let has_loaded = !std::mem::replace(&mut self.slots, slots).contains_all(slots);
        let mut late = Vec::new();
        self.senders.retain(|key, sender| {
            let is_awaited = sender.is_reliable(now);
            let (has_arrived, after) = sender.remove_arrived(targets.get(key).map_or(&[], Vec::as_slice), now);
            // Other series of that queue may still be behind.
            is_due |= has_arrived && is_awaited;
            late.extend(after.map(|after| (key.clone(), after)));
            !sender.stragglers.is_empty() || sender.lost_after.is_some()
        });
        if is_due || has_loaded {
            self.searched = Some(now);
            self.search(targets, slots, is_result, now - if has_loaded { WATCHED_FOR } else { AWAITED_FOR }, now);
        }
        for (key, sender) in &mut self.senders {
            let Some(all) = targets.get_mut(key) else { continue };
            if has_loaded || is_due && sender.is_reliable(now) {
                sender.note_relabelling(all);
            }
            if !sender.is_reliable(now) {
                continue;
            }
            for target in all {
                let oldest = sender.oldest(target, Straggler::is_worth_waiting);
                let oldest = oldest.filter(|last| target.last() - last > QUEUE_SPREAD);
                target.behind = target.behind.into_iter().chain(oldest).min();
            }
        }
        late
    }

    /// Adds the series that have stopped after the time `since`, in ms.
    fn search(&mut self, targets: &Targets<'_>, slots: Slots, is_result: IsResult<'_>, since: i64, now: i64) {
        let is_running = |target: &&Target<'_>| now - target.last() < AWAITED_FOR;
        let mut streams = BTreeMap::new();
        for (key, all) in targets {
            let is_small = all.iter().filter(is_running).filter(|one| !one.series.has_ended()).count() < MANY_TARGETS;
            for target in all.iter().filter(is_running) {
                let (_, last_scrapes, by_name) = streams
                    .entry(target.stream.external())
                    .or_insert_with(|| (target.stream, HashSet::new(), HashMap::<_, Vec<_>>::new()));
                last_scrapes.insert(target.last());
                if is_small {
                    by_name.entry([target.job(), target.instance()]).or_default().push((key, target));
                }
            }
        }
        let known = self.senders.values().flat_map(|sender| sender.stragglers.values()).map(BTreeMap::len);
        let mut room = MAX_STRAGGLERS.saturating_sub(known.sum());
        let mut found = BTreeMap::new();
        for (stream, last_scrapes, by_name) in streams.values().filter(|(.., by_name)| !by_name.is_empty()) {
            stream.each_stopped(TimeRange::new(now - WATCHED_FOR + 1, now - QUEUE_SPREAD), slots, |series| {
                let TimeRange { mint: first, maxt: last } = series.range();
                let is_old = !series.has_ended() && last <= since;
                // Most series are between two scrapes, and their labels need not be read.
                if is_old || last_scrapes.contains(&last) || first == last {
                    return;
                }
                let name = ["job", "instance"].map(|name| series.get(name).unwrap_or_default());
                let own = by_name.get(&name).into_iter().flatten().filter(|(_, target)| is_of(series, target));
                let Some((key, target)) = own.max_by_key(|(_, target)| target.series.pairs().count()) else { return };
                let (.., stops) = found.entry(target.key()).or_insert((*key, *target, BTreeMap::<_, Vec<_>>::new()));
                let ids = stops.entry((last, series.has_ended())).or_default();
                if ids.len() < MAX_OF_SCRAPE && !is_result(series.metric_name()) {
                    ids.push(series.id());
                }
            });
        }
        for (key, target, stops) in found.into_values() {
            let not_returned = LazyCell::new(|| not_returned(target, since, now));
            // If the whole agent stops, its queues have delivered different parts of the last scrapes.
            let of_agent = targets[key].iter().filter(|other| other.stream.external() == target.stream.external());
            let newest = of_agent.map(Target::last).max().unwrap_or(now).min(now);
            for ((last, has_ended), ids) in stops {
                let straggler = if has_ended { not_returned.get(&last).copied() } else { interrupted(target, last) };
                let Some(mut straggler) = straggler.filter(|one| newest - one.missing > QUEUE_SPREAD) else { continue };
                straggler.is_single = ids.len() == 1;
                for id in ids.into_iter().take(room) {
                    self.senders.entry(key.clone()).or_default().add(target.key(), (last, id), straggler);
                    room -= 1;
                }
            }
        }
    }

    /// Takes a stored straggler of a sender with these targets if it has gone on. Returns whether it has. The next update judges it.
    pub(super) fn restore(&mut self, key: &Key, targets: &[Target<'_>], stored: &StoredStraggler) -> bool {
        let is_own = |target: &&Target<'_>| {
            target.instance() == stored.instance
                && target.job() == stored.job
                && target.stream.external().hash64() == stored.stream
        };
        let has_gone_on = |target: &&Target<'_>| target.stream.last_sample(&stored.series) > Some(stored.last);
        let Some(target) = targets.iter().find(is_own).filter(has_gone_on) else { return false };
        let straggler =
            Straggler { is_passed: true, ..Straggler::new(stored.after, stored.missing, !stored.is_explained) };
        let all = self.senders.entry(key.clone()).or_default().stragglers.entry(target.key()).or_default();
        all.entry((stored.last, stored.series)).or_insert(straggler);
        true
    }

    /// Announces the stragglers of a sender with these targets, unless rules wait for it. Returns some new ones for the bucket.
    pub(super) fn announce(
        &mut self,
        key: &Key,
        info: &mut SenderInfo,
        targets: &[Target<'_>],
        now: i64,
    ) -> Vec<StoredStraggler> {
        let Some(sender) = self.senders.get_mut(key) else { return Vec::new() };
        let mut found = sender.unanswered(targets, true);
        if info.backlog_after.is_none() {
            let times = || found.iter().map(|(.., straggler)| straggler.after);
            info.unanswered_since = times().chain(info.unanswered_since).min();
            info.last_silence = times().chain(info.last_silence).max();
        }
        if sender.stored.is_some_and(|time| (0..MIN_PAUSE).contains(&(now - time))) {
            return Vec::new();
        }
        let is_new = |straggler: &Straggler| straggler.is_passed && !straggler.is_stored;
        found.retain(|(.., straggler)| is_new(straggler));
        // The explanation of the others may be wrong.
        if found.is_empty() && sender.stragglers.values().flat_map(BTreeMap::values).any(is_new) {
            found = sender.unanswered(targets, false);
            found.retain(|(.., straggler)| is_new(straggler));
        }
        if found.is_empty() {
            return Vec::new();
        }
        sender.stored = Some(now);
        for (target, stop, _) in &found {
            let straggler = sender.stragglers.get_mut(&target.key()).and_then(|all| all.get_mut(stop));
            straggler.into_iter().for_each(|straggler| straggler.is_stored = true);
        }
        let describe = |(target, (last, series), straggler): &(&Target<'_>, Stop, Straggler)| StoredStraggler {
            last: *last,
            series: *series,
            stream: target.stream.external().hash64(),
            is_over: false,
            is_explained: !straggler.is_expected,
            job: target.job().to_owned(),
            instance: target.instance().to_owned(),
            after: straggler.after,
            missing: straggler.missing,
        };
        found.iter().step_by(found.len().div_ceil(MAX_STORED)).map(describe).collect()
    }

    /// Takes the result of a round. `awaited_after` returns the time after which rules wait for a sender, in ms.
    pub(super) fn note_waits(&mut self, awaited_after: impl Fn(&Key) -> Option<i64>, now: i64) {
        for (key, sender) in &mut self.senders {
            let awaited_after = awaited_after(key).unwrap_or(i64::MAX);
            for straggler in sender.stragglers.values_mut().flat_map(BTreeMap::values_mut) {
                straggler.is_passed |= now - straggler.missing > MIN_PAUSE && straggler.after < awaited_after;
            }
        }
    }
}
