//! Finds the samples that have not arrived after an outage, when rules no longer wait for their sender.
//!
//! A sender without `up` that pauses looks like a job that has ended. A long wait would stop rules for each such job. So these series count
//! like those of a [silent agent](super::stopped): answers have an info, and rules keep the alerts on them. If a series has gone on
//! behind a gap, only answers for the times of the gap have that info.
//!
//! For example, the bucket fails from 12:00 to 12:10, and an SDK repeats its refused request only at 12:30. Rules go on at 12:12. Its alerts
//! keep firing until 12:30. Its samples are then a [late backlog](super::late).
//!
//! The invariant: each series that has run in an [outage](super::past_outages) is read until it has passed these times. If it stops within
//! them or has a gap, that is announced for at most an hour after the wait. That applies if the outage has lasted over a minute, or the wait
//! was in vain. The series of steady agents are an exception, because their scrapes show what is missing.

use super::past_outages::PastOutage;
use super::targets::{Key, Targets, is_regular, median_interval, sample_times};
use super::times::{MAX_INTERVAL, MIN_PAUSE, QUEUE_SPREAD, SEARCH_INTERVAL};
use super::{Deliveries, MAX_SENDERS};
use farview_head::record::SeriesId;
use farview_head::{Head, Stream};
use farview_model::time::rfc3339_seconds;
use farview_model::{Labels, Slots, TimeRange};
use farview_storeapi::SenderInfo;
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Time after an outage for which its series are announced, in ms.
const ANNOUNCED_FOR: i64 = 3_600_000;
/// Time without a sample after which a series has stopped, in ms. SDKs send once a minute by default.
const STOPPED_AFTER: i64 = MIN_PAUSE + QUEUE_SPREAD;
/// Maximum number of series whose samples are read in one round. A longer round would delay the announcements of all senders.
const READS_PER_ROUND: usize = 20_000;
/// The shard under which the gaps of a sender are announced. Rulers need their end, also while other series have stopped.
const GAPS: &str = "gap";

/// The recent outages, each with the labels of its sender. These are empty for an outage of all senders.
type Outages = BTreeMap<Labels, Vec<TimeRange>>;

/// A series that has not passed the outages of its sender. Times are in ms.
struct Unfinished {
    /// The time up to which it has no gap. Before the first read, that of its last sample, or the maximum if it has ended.
    complete: i64,
    interval: Option<i64>,
    /// The pass in which its samples were last read.
    pass: Option<u64>,
}

enum Progress {
    /// It has no later sample.
    Stopped,
    /// Its next sample has this time in ms, and earlier ones are missing.
    Gap(i64),
    /// It has passed the outages, or has ended.
    Finished,
}

impl Unfinished {
    /// Reads its samples in a pass. `outages` are those of its sender.
    fn read(&mut self, stream: &Stream, id: &SeriesId, outages: &[TimeRange], pass: u64) -> Progress {
        let times = outages.iter().copied().reduce(TimeRange::union).unwrap_or(TimeRange::EMPTY);
        let is_first = self.pass.replace(pass).is_none();
        let from = if is_first { times.mint } else { self.complete };
        let all = sample_times(stream, id, TimeRange::new(from.saturating_sub(2 * MAX_INTERVAL), i64::MAX));
        self.interval = median_interval(&all).or(self.interval);
        let new = &all[all.partition_point(|(time, _)| *time < from)..];
        if let Some((first, _)) = new.first().filter(|_| is_first) {
            self.complete = *first;
        }
        let longest =
            self.interval.filter(|usual| is_regular(&all, *usual)).map_or(i64::MAX, |usual| usual + QUEUE_SPREAD);
        let mut has_ended = false;
        for &(time, is_end) in new {
            if !has_ended && time - self.complete > longest && is_in(outages, self.complete) {
                return Progress::Gap(time);
            }
            self.complete = time;
            has_ended = is_end;
        }
        if has_ended || self.complete > times.maxt { Progress::Finished } else { Progress::Stopped }
    }
}

/// The series that may lack samples of an outage.
#[derive(Default)]
pub(super) struct Pauses {
    /// By their sender, and then by their external labels.
    series: BTreeMap<Labels, BTreeMap<Labels, BTreeMap<SeriesId, Unfinished>>>,
    /// The waits for which the series were listed, each with its sender, its beginning and its end in ms. One that has left a gap has no end.
    waits: BTreeSet<(Labels, i64, Option<i64>)>,
    slots: Slots,
    /// The number of the current pass over the series, and its beginning in ms.
    pass: u64,
    pass_began: i64,
    is_pass_unfinished: bool,
    /// For each sender, the last samples of the series that have stopped.
    stops: BTreeMap<Labels, TimeRange>,
}

impl Pauses {
    /// Returns the senders whose series have stopped.
    pub(super) fn senders(&self) -> BTreeSet<Labels> {
        self.stops.keys().cloned().collect()
    }
}

/// The samples that a sender has not delivered. Times are in ms.
pub(super) struct Pause {
    /// See [`SenderInfo::pause`].
    pub(super) missing: TimeRange,
    /// The last time at which one of its series has stopped.
    pub(super) last_stop: i64,
}

fn of_sender(outages: &Outages, sender: &Labels) -> Vec<TimeRange> {
    [sender, &Labels::empty()].into_iter().filter_map(|key| outages.get(key)).flatten().copied().collect()
}

fn is_in(outages: &[TimeRange], time: i64) -> bool {
    outages.iter().any(|one| one.contains(time))
}

fn include(all: &mut Option<TimeRange>, times: TimeRange) {
    *all = Some(all.map_or(times, |all| all.union(times)));
}

impl Deliveries {
    /// Returns the senders whose backlogs have lately ended with a gap, each with the times of that outage. `now` is in ms.
    pub(crate) fn recent_gaps(&self, now: i64) -> Vec<(Labels, TimeRange)> {
        let all = self.late.outages_after(now - ANNOUNCED_FOR).into_iter().filter(|(_, outage)| outage.has_left_gap());
        all.map(|(sender, outage)| (sender, outage.times())).collect()
    }

    /// Returns the pauses of the senders. This member holds the series of `slots`. `now` is in ms.
    pub(super) fn follow_pauses(
        &self,
        head: &Head,
        slots: Slots,
        (senders, targets): (&BTreeMap<Key, SenderInfo>, &Targets<'_>),
        now: i64,
    ) -> BTreeMap<Key, Pause> {
        let recent = self.late.outages_after(now - ANNOUNCED_FOR);
        let outages = self.times_of_stops(&recent);
        let mut pauses = self.pauses.lock();
        if slots != pauses.slots {
            *pauses = Pauses { slots, ..Pauses::default() };
        }
        let waits = recent.into_iter().filter(|(sender, _)| outages.contains_key(sender));
        let waits = BTreeSet::from_iter(
            waits.map(|(sender, outage)| (sender, outage.began, (!outage.has_left_gap()).then_some(outage.ended))),
        );
        // A gap prolongs its outage. Another list for it would have the jobs that have ended meanwhile.
        let is_known = |sender: &Labels, began: i64| {
            pauses.waits.iter().any(|known| known.0 == *sender && known.1 == began || known.0.is_empty() && began == 0)
        };
        let changed = waits.difference(&pauses.waits).filter(|wait| wait.2.is_some() || !is_known(&wait.0, wait.1));
        let changed = BTreeSet::from_iter(changed.map(|(sender, ..)| sender.clone()));
        pauses.waits = waits;
        if !changed.is_empty() {
            self.list_series(&mut pauses, head, (senders, targets), &outages, &changed);
        }
        if !pauses.is_pass_unfinished
            && (!changed.is_empty() || !(0..SEARCH_INTERVAL).contains(&(now - pauses.pass_began)))
        {
            pauses.pass += 1;
            pauses.pass_began = now;
            pauses.is_pass_unfinished = true;
        }
        if pauses.is_pass_unfinished {
            self.read_series(&mut pauses, head, &outages, now);
        }
        let describe = |(sender, stops): (&Labels, &TimeRange)| {
            let pause = Pause { missing: TimeRange::new(stops.mint, i64::MAX), last_stop: stops.maxt };
            ((sender.clone(), String::new()), pause)
        };
        let mut all = BTreeMap::from_iter(pauses.stops.iter().map(describe));
        for (sender, missing) in self.recent_gaps(now).into_iter().filter(|(sender, _)| !sender.is_empty()) {
            let pause = all.entry((sender, GAPS.to_owned())).or_insert(Pause { missing, last_stop: missing.mint });
            pause.missing = pause.missing.union(missing);
            pause.last_stop = pause.last_stop.max(missing.mint);
        }
        all
    }

    /// Returns the times that the last sample before a pause or a gap can have.
    fn times_of_stops(&self, outages: &[(Labels, PastOutage)]) -> Outages {
        let mut all = Outages::new();
        let backlogs = self.backlogs.lock();
        for (sender, outage) in outages {
            let (after, until) = outage.around;
            let last = match outage.is_awaited() {
                true => backlogs.contains_key(sender).then_some(i64::MAX),
                false if outage.was_given_up() => Some(outage.ended),
                // The followed series have caught up. A job that has delivered up to the end of the outage may have ended since.
                false => (until.saturating_sub(after) > MIN_PAUSE).then(|| until - QUEUE_SPREAD),
            };
            if let Some(last) = last {
                all.entry(sender.clone()).or_default().push(TimeRange::new(after.saturating_sub(STOPPED_AFTER), last));
            }
        }
        all
    }

    /// Adds the series that have run in the outages of the `changed` senders.
    fn list_series(
        &self,
        pauses: &mut Pauses,
        head: &Head,
        (senders, targets): (&BTreeMap<Key, SenderInfo>, &Targets<'_>),
        outages: &Outages,
        changed: &BTreeSet<Labels>,
    ) {
        let is_of_all = changed.contains(&Labels::empty());
        let first = outages.values().flatten().map(|times| times.mint).min().unwrap_or(i64::MAX);
        let is_result = self.results();
        // The `job` and `instance` of the steady targets, by their external labels.
        let mut scraped = BTreeMap::<&Labels, HashSet<[&str; 2]>>::new();
        for target in senders.iter().filter(|(_, info)| info.is_steady).flat_map(|(key, _)| &targets[key]) {
            scraped.entry(target.stream.external()).or_default().insert([target.job(), target.instance()]);
        }
        for stream in head.streams() {
            let external = stream.external();
            let scraped = scraped.get(external);
            let tenant = self.sender(external, std::iter::empty());
            let is_of_agent = scraped.is_some() && self.has_replica_label(external);
            if is_of_agent || !is_of_all && !changed.iter().any(|sender| sender.includes(&tenant)) {
                continue;
            }
            stream.each_stopped(TimeRange::new(first, i64::MAX), pauses.slots, |series| {
                let target = ["job", "instance"].map(|name| series.get(name).unwrap_or_default());
                // A ruler shows its own silence.
                if scraped.is_some_and(|all| all.contains(&target)) || is_result(series.metric_name()) {
                    return;
                }
                let sender = self.sender(external, series.pairs());
                let has_room = pauses.series.len() < MAX_SENDERS || pauses.series.contains_key(&sender);
                let has_run = || of_sender(outages, &sender).iter().any(|times| times.overlaps(series.range()));
                if has_room && (is_of_all || changed.contains(&sender)) && has_run() {
                    let all = pauses.series.entry(sender).or_default().entry(external.clone()).or_default();
                    // A series with a stale marker has not stopped, but it can have a gap.
                    let complete = if series.has_ended() { i64::MAX } else { series.range().maxt };
                    all.entry(series.id()).or_insert(Unfinished { complete, interval: None, pass: None });
                }
            });
        }
    }

    /// Continues the current pass. Finds the series that have stopped, and records the gaps of those that have gone on.
    fn read_series(&self, pauses: &mut Pauses, head: &Head, outages: &Outages, now: i64) {
        let Pauses { series, stops, pass, is_pass_unfinished, .. } = pauses;
        let mut reads = 0;
        *is_pass_unfinished = false;
        let earlier = std::mem::take(stops);
        series.retain(|sender, streams| {
            let outages = of_sender(outages, sender);
            if outages.is_empty() {
                if let Some(stops) = earlier.get(sender).filter(|stops| now - stops.mint >= ANNOUNCED_FOR) {
                    let last_sample = rfc3339_seconds(stops.mint);
                    tracing::warn!(%sender, last_sample, "series that have stopped in an outage are no longer expected");
                }
                return false;
            }
            let has_backlog = self.backlogs.lock().contains_key(sender);
            let mut stopped = None;
            let mut gaps = None;
            streams.retain(|external, all| {
                let stream = head.stream(external);
                all.retain(|id, series| {
                    // A series that has left the memory stays as it was.
                    let has_news = |stream: &&Stream| {
                        stream.last_sample(id).is_some_and(|last| series.pass.is_none() || last != series.complete)
                    };
                    let progress = match stream.as_deref().filter(|_| series.pass != Some(*pass)).filter(has_news) {
                        Some(stream) if reads < READS_PER_ROUND => {
                            reads += 1;
                            series.read(stream, id, &outages, *pass)
                        }
                        unread => {
                            *is_pass_unfinished |= unread.is_some();
                            Progress::Stopped
                        }
                    };
                    // Only the arrival of samples that are over a minute late is noticed, and ends the info about a gap.
                    let first_missing = series.complete.saturating_add(series.interval.unwrap_or(0));
                    let is_overdue = now - first_missing >= MIN_PAUSE;
                    match progress {
                        Progress::Finished => return false,
                        Progress::Gap(next) if is_overdue && !has_backlog => {
                            include(&mut gaps, TimeRange::new(first_missing - 1, next));
                            return false;
                        }
                        _ if now - series.complete >= STOPPED_AFTER && is_in(&outages, series.complete) => {
                            include(&mut stopped, TimeRange::new(series.complete, series.complete));
                        }
                        _ => {}
                    }
                    true
                });
                !all.is_empty()
            });
            stops.extend(stopped.map(|times| (sender.clone(), times)));
            gaps.into_iter().for_each(|times| self.record_gap(sender, times, now));
            !streams.is_empty()
        });
    }

    /// Records the times of the gaps of a sender, unless they are announced. `now` is in ms.
    fn record_gap(&self, sender: &Labels, times: TimeRange, now: i64) {
        if !self.recent_gaps(now).iter().any(|(other, known)| other == sender && known.union(times) == *known) {
            // A request with the backlog may be on its way. It has to count as later than this end.
            let ended = now - MIN_PAUSE;
            let gap =
                PastOutage { around: (times.mint, times.maxt), ended, ended_with_gap: now, ..PastOutage::default() };
            self.late.watch_outage(Some(&self.without_shard(sender)), gap, now);
        }
    }
}
