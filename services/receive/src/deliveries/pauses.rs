//! Finds the samples that have not arrived after an outage, when rules no longer wait for their sender.
//!
//! A sender without `up` that pauses looks like a job that has ended. A long wait would stop rules for each such job. So these series count
//! like those of a [silent agent](super::stopped): answers have an info, and rules keep the alerts on them. If a series has gone on
//! behind a gap, only answers for the times of the gap have that info.
//!
//! For example, the bucket fails from 12:00 to 12:10, and an SDK repeats its refused request only at 12:30. Rules go on at 12:12. Its alerts
//! keep firing until 12:30. Its samples are then a [late backlog](super::late).
//!
//! The invariant: a series that has stopped in an [outage](super::past_outages) is announced until it goes on, for at most an hour after the
//! wait. That applies if the outage has lasted over a minute, or the wait was in vain. The series of steady agents are an exception, because
//! their scrapes show what is missing.

use super::past_outages::PastOutage;
use super::targets::{Key, Targets, samples_of};
use super::times::{MAX_INTERVAL, MIN_PAUSE, QUEUE_SPREAD, SEARCH_INTERVAL};
use super::{Deliveries, MAX_FOLLOWED, MAX_SENDERS};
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
/// The shard under which the gaps of a sender are announced. Rulers need their end, also while other series have stopped.
const GAPS: &str = "gap";

/// The time of the last sample of a series in ms, its ID, and its external labels.
type Stop = (i64, SeriesId, Labels);

/// The recent outages, each with the labels of its sender. These are empty for an outage of all senders.
type Outages = BTreeMap<Labels, Vec<TimeRange>>;

/// The result of the last search.
#[derive(Default)]
pub(super) struct Pauses {
    /// For each sender, the series that have stopped first.
    stops: BTreeMap<Labels, BTreeSet<Stop>>,
    outages: Outages,
    slots: Slots,
    /// The time of the search, in ms.
    time: i64,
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

fn is_in(outages: &Outages, sender: &Labels, time: i64) -> bool {
    [sender, &Labels::empty()].into_iter().filter_map(|key| outages.get(key)).flatten().any(|one| one.contains(time))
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
        let outages = self.recent_outages(now);
        let mut pauses = self.pauses.lock();
        let last_stop = outages.values().flatten().map(|times| times.maxt).max().unwrap_or(i64::MIN);
        let may_change = !pauses.stops.is_empty() || last_stop > pauses.time - STOPPED_AFTER;
        let is_due = may_change && !(0..SEARCH_INTERVAL).contains(&(now - pauses.time));
        if is_due || outages != pauses.outages || slots != pauses.slots {
            let mut stops = BTreeMap::new();
            for stream in head.streams() {
                let steady = senders.iter().filter(|(_, info)| info.is_steady).flat_map(|(key, _)| &targets[key]);
                let own = steady.filter(|target| target.stream.external() == stream.external());
                let scraped = HashSet::from_iter(own.map(|target| [target.job(), target.instance()]));
                self.add_stops(&mut stops, (&stream, slots), &scraped, &outages, now);
            }
            for (sender, earlier) in pauses.stops.iter().filter(|_| slots == pauses.slots) {
                let (kept, expired): (Vec<_>, Vec<_>) =
                    earlier.iter().partition(|stop| is_in(&outages, sender, stop.0));
                for stop in kept.into_iter().filter(|stop| self.keeps_stop(head, sender, stop, now)) {
                    add(stops.entry(sender.clone()).or_default(), stop.clone());
                }
                if let Some((last, ..)) = expired.first().filter(|(last, ..)| now - last >= ANNOUNCED_FOR) {
                    let last_sample = rfc3339_seconds(*last);
                    tracing::warn!(%sender, last_sample, "series that have stopped in an outage are no longer expected");
                }
            }
            *pauses = Pauses { stops, outages, slots, time: now };
        }
        let describe = |(sender, stops): (&Labels, &BTreeSet<Stop>)| {
            let missing = TimeRange::new(stops.first()?.0, i64::MAX);
            Some(((sender.clone(), String::new()), Pause { missing, last_stop: stops.last()?.0 }))
        };
        let mut all = BTreeMap::from_iter(pauses.stops.iter().filter_map(describe));
        for (sender, missing) in self.recent_gaps(now).into_iter().filter(|(sender, _)| !sender.is_empty()) {
            let pause = all.entry((sender, GAPS.to_owned())).or_insert(Pause { missing, last_stop: missing.mint });
            pause.missing = pause.missing.union(missing);
            pause.last_stop = pause.last_stop.max(missing.mint);
        }
        all
    }

    /// Returns whether the stop of an earlier search still counts. Records the gap of a series that has gone on without its backlog.
    fn keeps_stop(&self, head: &Head, sender: &Labels, (last, id, external): &Stop, now: i64) -> bool {
        // After a long outage, the series leave the memory as soon as the bucket has returned.
        let Some(stream) = head.stream(external).filter(|stream| stream.last_sample(id).is_some()) else { return true };
        let samples = samples_of(&stream, id, TimeRange::new(last - MAX_INTERVAL, i64::MAX));
        let times = || samples.timestamps.iter().chain(&samples.histogram_timestamps);
        let interval = times().filter(|time| *time < last).max().map_or(MAX_INTERVAL, |previous| last - previous);
        let next = times().filter(|time| *time > last).min();
        let Some(next) = next.filter(|next| *next - last > interval + QUEUE_SPREAD) else { return false };
        if self.backlogs.lock().contains_key(sender) {
            return true;
        }
        // A request with the backlog may be on its way. It has to count as later than this end.
        let ended = now - MIN_PAUSE;
        let gap = PastOutage { around: (*last, *next), ended, ended_with_gap: now, ..PastOutage::default() };
        self.late.watch_outage(Some(&self.without_shard(sender)), gap, now);
        false
    }

    /// Returns the times that the last sample of such a series can have.
    fn recent_outages(&self, now: i64) -> Outages {
        let mut all = Outages::new();
        let backlogs = self.backlogs.lock();
        for (sender, outage) in self.late.outages_after(now - ANNOUNCED_FOR) {
            let (after, until) = outage.around;
            let last = match outage.is_awaited() {
                true => backlogs.contains_key(&sender).then_some(i64::MAX),
                false if outage.was_given_up() => Some(outage.ended),
                // The followed series have caught up. A job that has delivered up to the end of the outage may have ended since.
                false => (until.saturating_sub(after) > MIN_PAUSE).then(|| until - QUEUE_SPREAD),
            };
            if let Some(last) = last {
                all.entry(sender).or_default().push(TimeRange::new(after.saturating_sub(STOPPED_AFTER), last));
            }
        }
        all
    }

    /// Adds the series of a stream that have stopped in an outage. `scraped` has the `job` and `instance` of its steady targets.
    fn add_stops(
        &self,
        stops: &mut BTreeMap<Labels, BTreeSet<Stop>>,
        (stream, slots): (&Stream, Slots),
        scraped: &HashSet<[&str; 2]>,
        outages: &Outages,
        now: i64,
    ) {
        let external = stream.external();
        let is_of_agent = !scraped.is_empty() && self.has_replica_label(external);
        let Some(times) = outages.values().flatten().copied().reduce(TimeRange::union).filter(|_| !is_of_agent) else {
            return;
        };
        let is_result = self.results();
        stream.each_stopped(times.intersect(TimeRange::new(i64::MIN, now - STOPPED_AFTER)), slots, |series| {
            let target = ["job", "instance"].map(|name| series.get(name).unwrap_or_default());
            // A ruler shows its own silence.
            let is_of_ruler = |metric: &str| is_result(metric) || metric.starts_with("farview_rule_");
            if series.has_ended() || scraped.contains(&target) || is_of_ruler(series.metric_name()) {
                return;
            }
            let sender = self.sender(external, series.pairs());
            let last = series.range().maxt;
            if is_in(outages, &sender, last) && (stops.len() < MAX_SENDERS || stops.contains_key(&sender)) {
                add(stops.entry(sender).or_default(), (last, series.id(), external.clone()));
            }
        });
    }
}

/// Keeps the first stops, and the last one.
fn add(all: &mut BTreeSet<Stop>, stop: Stop) {
    all.insert(stop);
    if all.len() > MAX_FOLLOWED {
        let last = all.pop_last();
        all.pop_last();
        all.extend(last);
    }
}
