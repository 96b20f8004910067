//! Follows the backlog that a sender has kept after a refused request, whether it sends `up` or not.
//!
//! Some series of the refused requests show how far the sender has come. They are chosen by their IDs, so they are spread over its queues. A
//! series is complete up to its first gap, because some senders deliver their newest samples first.
//!
//! The bucket may be away, so it cannot keep these backlogs across a restart. They are in a [file](super::backlog_file) instead. If the disk
//! is lost too, a query service hands them to the next members. These choose the series again.
//!
//! For example, the bucket fails at 12:00, and the receiver is restarted at 12:05. The bucket returns at 12:10. Answers have a warning until
//! the sender has delivered the ten minutes.
//!
//! The invariant: a backlog ends only if all these series have caught up, or if no samples have arrived for a while although this member
//! could accept them. Its times are then a [past outage](super::past_outages), and the series that have stopped are a [pause](super::pauses).

use super::past_outages::PastOutage;
use super::targets::{is_regular, median_interval, sample_times};
use super::times::{DROPPED_AFTER, MAX_INTERVAL, MIN_PAUSE, QUEUE_SPREAD, is_plausible};
use super::{Deliveries, MAX_FOLLOWED, MAX_SENDERS, Sampled};
use farview_head::record::{self, RecordWriter, SeriesId};
use farview_head::{Head, SeriesRef, Stream};
use farview_model::{Labels, Matcher, Slots, TimeRange};
use farview_storeapi::{RefusedSamples, SenderInfo};
use std::collections::{BTreeMap, BTreeSet};

/// A series has caught up if its next sample is at most this much overdue, in ms.
const CAUGHT_UP_WITHIN: i64 = 10_000;
/// Time without progress after which a series has caught up if it has reached the end of the refusals, in ms.
const IDLE_FOR: i64 = 20_000;

/// A series by which a backlog is followed. Times are in ms.
struct Followed {
    external: Labels,
    /// It is unknown for a series that was found in memory.
    slot: Option<u8>,
    /// The times of its refused samples.
    refused: TimeRange,
    /// The time up to which it has no gap, and its next sample after that.
    complete: i64,
    after_gap: Option<i64>,
    /// The number of its samples between that gap and the last refusal. The sender may have dropped those of the gap.
    beyond_gap: usize,
    /// Its last sample when it was last read, and the usual time between two of its samples.
    last: Option<i64>,
    interval: Option<i64>,
    is_regular: bool,
    /// The shortest delay with which it has been complete.
    shortest_delay: i64,
    /// The age of its first refused sample, if this member has refused it. Its usual delay is at most that long.
    first_delay: Option<i64>,
    has_ended: bool,
    /// It is empty for a series that was found in memory.
    metric: String,
    /// Whether its sender has stopped waiting for an answer. It has a backlog even if that request was stored afterwards.
    is_unanswered: bool,
}

impl Followed {
    fn new(external: Labels, slot: Option<u8>, refused: TimeRange) -> Self {
        Self {
            external,
            slot,
            refused,
            complete: refused.mint - 1,
            after_gap: None,
            beyond_gap: 0,
            last: None,
            interval: None,
            is_regular: true,
            shortest_delay: i64::MAX,
            first_delay: None,
            has_ended: false,
            metric: String::new(),
            is_unanswered: false,
        }
    }

    /// Reads its new samples. Returns whether it has come further.
    fn read(&mut self, stream: &Stream, id: &SeriesId, last_refusal: i64) -> bool {
        let last = stream.last_sample(id);
        let is_first = self.last.is_none();
        if std::mem::replace(&mut self.last, last) == last && self.after_gap.is_none() {
            return false;
        }
        let from = if is_first { i64::MIN } else { self.complete - 2 * MAX_INTERVAL };
        let all = sample_times(stream, id, TimeRange::new(from, i64::MAX));
        self.interval = median_interval(&all).or(self.interval);
        self.is_regular = self.interval.is_none_or(|interval| is_regular(&all, interval));
        if is_first {
            self.go_back(&all[..all.partition_point(|(time, _)| *time <= self.complete)]);
        }
        let before = (self.complete, self.after_gap.take());
        for &(time, is_end) in all.iter().filter(|(time, _)| *time > before.0) {
            if !self.has_ended && self.is_gap(time, last_refusal) {
                self.after_gap = Some(time);
                break;
            }
            self.complete = time;
            self.has_ended = is_end;
        }
        let beyond_gap = all.iter().filter(|(time, _)| self.complete < *time && *time <= last_refusal).count();
        let has_more = beyond_gap > std::mem::replace(&mut self.beyond_gap, beyond_gap);
        // On the far side of a gap, the first sample that arrives may just be the present.
        self.complete > before.0 || has_more || before.1.is_some() && self.after_gap != before.1
    }

    /// Begins at one of its `earlier` samples, each with whether it is a stale marker. The time of a resumed backlog is between two samples.
    /// And another process may have refused older samples, which leaves a gap shortly before the refused ones.
    fn go_back(&mut self, earlier: &[(i64, bool)]) {
        let Some(interval) = self.interval.filter(|_| self.is_regular) else { return };
        let mut next = self.refused.mint;
        for &(time, _) in earlier.iter().rev().take_while(|(_, is_end)| !is_end) {
            let is_gap = next - time > interval + interval / 2;
            if is_gap || next == self.refused.mint && self.slot.is_none() {
                self.complete = time;
            }
            if is_gap || self.refused.mint - time > MIN_PAUSE {
                return;
            }
            next = time;
        }
    }

    /// Returns whether samples are missing before one at this time.
    fn is_gap(&self, time: i64, last_refusal: i64) -> bool {
        let lacks_refused = self.slot.is_some() && self.complete < self.refused.mint && time > self.refused.mint;
        let longest = |interval: i64| match self.complete {
            complete if complete == self.refused.mint - 1 => interval,
            // After the refusals, a short gap is rather a scrape that was missed.
            complete if complete >= last_refusal => interval + QUEUE_SPREAD,
            _ => interval + interval / 2,
        };
        lacks_refused
            || self.is_regular && self.interval.is_some_and(|interval| time - self.complete > longest(interval))
    }

    /// Returns the time up to which it needs samples to cover the refusals of its sender. Each series has its own usual delay.
    fn outage_until(&self, refused: &RefusedSamples, last_refusal: i64) -> i64 {
        last_refusal - (refused.began - self.refused.mint).max(0) - self.interval.unwrap_or(0) - CAUGHT_UP_WITHIN
    }

    /// Returns for how long it is awaited without progress, unless it has caught up. The later results of a rule wait for the end of this
    /// backlog, so they are not awaited. The refused ones get little time, because a ruler that has restarted waits with them too.
    fn patience(&self, is_result: bool, outage_until: i64, now: i64) -> Option<i64> {
        let delay = now - self.complete - self.interval.unwrap_or(0);
        let is_waiting = self.is_unanswered && self.complete <= self.refused.maxt;
        if self.has_ended && self.last == Some(self.complete) {
            None
        } else if is_result {
            (self.last < Some(self.refused.maxt)).then_some(IDLE_FOR)
        } else if is_waiting || self.after_gap.is_some() || self.complete < outage_until.max(self.refused.maxt) {
            Some(DROPPED_AFTER)
        } else {
            (delay > CAUGHT_UP_WITHIN).then_some(IDLE_FOR)
        }
    }
}

/// The samples that a sender has kept after a refusal. Times are in ms.
pub(super) struct Backlog {
    series: BTreeMap<SeriesId, Followed>,
    pub(super) refused: RefusedSamples,
    pub(super) arrived_until: i64,
    /// Whether its series are still to be chosen, for example because it is from another process.
    is_resumed: bool,
    /// The time of the last refusal, and of the last refusal or progress. For a resumed one, they begin when this member has its series.
    last_refusal: Option<i64>,
    active: i64,
    /// The time before its first sample.
    after: i64,
    /// The shortest age with which a sample was refused. The samples of some senders are always old.
    usual_delay: i64,
    /// Whether it was passed on to the bucket.
    is_recorded: bool,
}

impl Backlog {
    fn new(refused: RefusedSamples, arrived_until: i64, is_resumed: bool) -> Self {
        Self {
            series: BTreeMap::new(),
            refused,
            arrived_until,
            is_resumed,
            last_refusal: None,
            active: 0,
            after: arrived_until,
            usual_delay: (refused.began - refused.until).max(0),
            is_recorded: false,
        }
    }

    fn follow(&mut self, id: SeriesId, series: Followed) {
        let known = self.series.remove(&id);
        let refused = known.as_ref().map_or(series.refused, |known| known.refused.union(series.refused));
        let earlier = known.filter(|known| known.refused.mint <= series.refused.mint).unwrap_or(series);
        self.series.insert(id, Followed { refused, ..earlier });
        if self.series.len() > MAX_FOLLOWED {
            self.series.pop_last();
        }
    }

    /// Returns the times of the samples that its sender could not deliver.
    fn outage(&self) -> TimeRange {
        let until = self.last_refusal.map_or(i64::MIN, |time| time - self.usual_delay);
        TimeRange::new(self.after, until.max(self.refused.until).max(self.after))
    }

    /// Describes it for the bucket. `ended` is the time at which the wait has ended, or 0.
    fn for_bucket(&self, ended: i64) -> PastOutage {
        let TimeRange { mint, maxt } = self.outage();
        let has_gap = self.series.values().any(|series| series.after_gap.is_some() && series.complete < maxt);
        PastOutage {
            around: (mint, maxt),
            began: self.refused.began,
            ended,
            ended_in_vain: if ended - self.active >= DROPPED_AFTER { ended } else { 0 },
            ended_with_gap: if has_gap { ended } else { 0 },
        }
    }

    /// Reads the progress. Returns whether samples are still outstanding.
    fn update(&mut self, head: &Head, slots: Slots, is_result: impl Fn(&str) -> bool, now: i64) -> bool {
        let Some(last_refusal) = self.last_refusal.filter(|_| !slots.is_empty() || !self.is_resumed) else {
            self.last_refusal = (!slots.is_empty()).then_some(now);
            self.active = now;
            return true;
        };
        let mut longest_patience = 0;
        let mut has_lost_series = false;
        self.series.retain(|id, series| {
            let has_advanced =
                head.stream(&series.external).is_some_and(|stream| series.read(&stream, id, last_refusal));
            let is_held = slots.is_empty() || series.slot.map_or(series.last.is_some(), |slot| slots.contains(slot));
            let outage_until = series.outage_until(&self.refused, last_refusal);
            has_lost_series |= !is_held;
            let patience = series.patience(is_result(&series.metric), outage_until, now);
            let Some(patience) = patience.filter(|_| is_held) else { return false };
            // A series may always be late. Beyond the outage, it makes progress only if it is later than usual, or its delay shrinks.
            let delay = now - series.complete;
            let is_within_outage = patience > IDLE_FOR || series.complete <= last_refusal;
            let is_unusual =
                series.first_delay.is_some_and(|usual| delay - series.interval.unwrap_or(0) > usual + QUEUE_SPREAD);
            if has_advanced && (is_within_outage || is_unusual || delay < series.shortest_delay - 1_000) {
                series.shortest_delay = series.shortest_delay.min(delay);
                self.active = now;
            }
            longest_patience = longest_patience.max(patience);
            true
        });
        // Their slots have moved to a member that may not know this backlog.
        if has_lost_series && self.series.is_empty() {
            self.is_resumed = true;
            self.active = now;
        }
        if self.is_resumed {
            longest_patience = DROPPED_AFTER;
        }
        let complete = self.series.values().map(|series| series.complete).min();
        self.arrived_until = complete.filter(|_| !self.is_resumed).unwrap_or(self.arrived_until);
        longest_patience > 0 && now - self.active < longest_patience
    }
}

impl Deliveries {
    /// Returns the sender of a series of a request, and the means to follow it, if it is in `slots`.
    fn to_follow(&self, series: &Sampled, slots: Slots) -> Option<(Labels, Followed)> {
        let Sampled { external, key, times } = series;
        let slot = RecordWriter::new(external).slot(key);
        if self.sender_labels.is_none()
            || !slots.contains(slot)
            || ![times.mint, times.maxt].into_iter().all(is_plausible)
        {
            return None;
        }
        let own = record::labels(key).unwrap_or_default();
        let metric = own.metric_name().to_owned();
        let followed = Followed { metric, ..Followed::new(external.clone(), Some(slot), *times) };
        Some((self.sender(external, own.iter()), followed))
    }

    /// Records a request that was refused or held up at a time, in ms. This member holds the series of `slots`.
    pub(crate) fn note_backlog(&self, series: &[Sampled], slots: Slots, now: i64) {
        for one @ Sampled { key, times, .. } in series {
            let Some((sender, followed)) = self.to_follow(one, slots) else { continue };
            let mut backlogs = self.backlogs.lock();
            if backlogs.len() >= MAX_SENDERS && !backlogs.contains_key(&sender) {
                continue;
            }
            let refused = RefusedSamples { began: now, until: times.maxt };
            let backlog = backlogs.entry(sender).or_insert_with(|| Backlog::new(refused, times.mint - 1, false));
            backlog.refused.until = backlog.refused.until.max(times.maxt);
            backlog.after = backlog.after.min(times.mint - 1);
            backlog.usual_delay = backlog.usual_delay.min(now - times.maxt).max(0);
            backlog.last_refusal = Some(now);
            backlog.active = now;
            backlog.follow(record::id(key), Followed { first_delay: Some(now - times.mint), ..followed });
        }
    }

    /// Records series that were refused for good. Their sender does not repeat them, so the `others` of their request replace them. This
    /// member holds the series of `slots`.
    pub(crate) fn note_rejection(&self, rejected: &[Sampled], others: &[Sampled], slots: Slots) {
        if rejected.is_empty() || self.backlogs.lock().is_empty() {
            return;
        }
        let describe = |one: &Sampled| Some((record::id(&one.key), self.to_follow(one, slots)?));
        let [rejected, others] = [rejected, others].map(|all| Vec::from_iter(all.iter().filter_map(describe)));
        let mut backlogs = self.backlogs.lock();
        let mut affected = BTreeSet::new();
        for (id, (sender, _)) in rejected {
            if backlogs.get_mut(&sender).is_some_and(|backlog| backlog.series.remove(&id).is_some()) {
                affected.insert(sender);
            }
        }
        for (id, (sender, followed)) in others.into_iter().filter(|(_, (sender, _))| affected.contains(sender)) {
            backlogs.entry(sender).and_modify(|backlog| backlog.follow(id, followed));
        }
    }

    /// Records whether the sender of some series has got the answer that they are stored.
    pub(crate) fn note_answer(&self, series: &[Sampled], is_answered: bool) {
        if self.backlogs.lock().is_empty() {
            return;
        }
        let identify = |Sampled { external, key, .. }: &Sampled| {
            (self.sender(external, record::labels(key).unwrap_or_default().iter()), record::id(key))
        };
        let all = Vec::from_iter(series.iter().map(identify));
        let mut backlogs = self.backlogs.lock();
        for (sender, id) in all {
            if let Some(followed) = backlogs.get_mut(&sender).and_then(|backlog| backlog.series.get_mut(&id)) {
                followed.is_unanswered = !is_answered;
            }
        }
    }

    /// Records that old samples of a sender have arrived. Returns whether it has a backlog. `now` is in ms.
    pub(super) fn note_progress(&self, sender: &Labels, times: TimeRange, now: i64) -> bool {
        let mut backlogs = self.backlogs.lock();
        let Some(backlog) = backlogs.get_mut(sender) else { return false };
        if backlog.outage().overlaps(times) {
            backlog.active = now;
        }
        true
    }

    /// Continues a backlog that another process has announced. Returns whether it is new to this one.
    pub(crate) fn resume_backlog(&self, sender: &SenderInfo) -> bool {
        let Some((refused, arrived_until)) = sender.refused.zip(sender.backlog_after) else { return false };
        let mut backlogs = self.backlogs.lock();
        let is_valid = [refused.began, refused.until, arrived_until].into_iter().all(is_plausible);
        let has_room = self.sender_labels.is_some() && backlogs.len() < MAX_SENDERS;
        let is_new = is_valid && has_room && !backlogs.contains_key(&sender.labels);
        if is_new {
            backlogs.insert(sender.labels.clone(), Backlog::new(refused, arrived_until, true));
        }
        is_new
    }

    /// Reads the progress of the backlogs from the series in `slots`, and removes those that are over.
    pub(super) fn update_backlogs(&self, head: &Head, slots: Slots, is_steady: impl Fn(&Labels) -> bool, now: i64) {
        let is_blocked = self.bucket.lock().is_failing();
        let mut backlogs = self.backlogs.lock();
        // Just after the beginning of a failure, its series would count as caught up.
        for (sender, backlog) in backlogs.iter_mut().filter(|(_, backlog)| backlog.is_resumed && !is_blocked) {
            let first = backlog.arrived_until + 1;
            for (id, external) in self.running_series(sender, head, slots, first) {
                // It may have had its last refused sample an interval before the others.
                let refused = TimeRange::new(first, (backlog.refused.until - MIN_PAUSE).max(first));
                backlog.follow(id, Followed::new(external, None, refused));
                backlog.is_resumed = false;
            }
        }
        backlogs.retain(|labels, backlog| {
            // A sender may wait for minutes between two attempts.
            if is_blocked {
                backlog.last_refusal = backlog.last_refusal.map(|_| now);
                backlog.active = now;
            }
            let is_outstanding = backlog.update(head, slots, |metric| self.is_result(metric), now);
            // With an entry from its beginning, the next process knows it even if this one loses its disk.
            let is_new = !std::mem::replace(&mut backlog.is_recorded, true);
            if is_new || !is_outstanding {
                let outage = backlog.for_bucket(if is_outstanding { 0 } else { now.max(backlog.refused.began) });
                let sender = self.without_shard(labels);
                // Rules may have waited for a steady sender all the time.
                if is_new && !is_steady(labels) {
                    self.check_repeated(&sender, outage, now);
                }
                self.late.watch_outage(Some(&sender), outage, now);
            }
            is_outstanding
        });
    }

    /// Returns some series of a sender that were still running at a time, in ms, or have begun since. Each has its external labels.
    fn running_series(&self, sender: &Labels, head: &Head, slots: Slots, time: i64) -> Vec<(SeriesId, Labels)> {
        let mut found = Vec::new();
        for stream in head.streams() {
            let external = stream.external();
            if !sender.includes(&self.sender(external, std::iter::empty())) {
                continue;
            }
            let own = self.sender_labels.iter().flatten().filter(|name| external.get(name).is_none());
            let matchers = Vec::from_iter(own.map(|name| Matcher::equal(name, sender.get(name).unwrap_or_default())));
            let selection = stream.select(&matchers, TimeRange::new(time - MAX_INTERVAL, i64::MAX), slots);
            let had_stopped = |series: &SeriesRef<'_>| {
                let silence = time - series.range().maxt;
                let interval = || median_interval(&sample_times(&stream, &series.id(), TimeRange::ALL));
                silence > MIN_PAUSE && interval().is_some_and(|interval| silence > interval + MIN_PAUSE)
            };
            let is_running = |series: &SeriesRef<'_>| {
                !series.has_ended() && !self.is_result(series.metric_name()) && !had_stopped(series)
            };
            let running = selection.iter().filter(is_running).take(MAX_FOLLOWED);
            found.extend(running.map(|series| (series.id(), external.clone())));
        }
        found
    }
}
