//! Follows the other series of a sender whose `up` is late.
//!
//! `up` does not tell two things. A series can have its own label `cluster`, as those of Elasticsearch do, so that its labels do not name its
//! sender. And after an outage, one queue of a sender can deliver `up` long before another queue delivers the rest. Both show in the series that
//! have stopped together with `up`, without a stale marker. They are searched only during an outage.

use super::gaps::Gaps;
use super::late::Missed;
use super::targets::Target;
use super::times::{DELAYED_AFTER, DROPPED_AFTER, MAX_INTERVAL, MIN_PAUSE};
use farview_model::{Labels, TimeRange};
use farview_storeapi::SenderInfo;
use std::collections::{BTreeMap, BTreeSet};

/// Delay beyond the scrape interval from which a sender is late, in ms. Query services report it only after [`MIN_PAUSE`].
const LATE_AFTER: i64 = 45_000;
/// Maximum number of other label sets of a sender.
const MAX_OTHERS: usize = 16;

/// The numbers of series without a stale marker, by the second of their last sample in ms.
pub(super) type LastSamples = BTreeMap<i64, u64>;

/// The interrupted series of all senders, by the labels of the sender that they name, and then by their job and instance.
pub(super) type Interrupted = BTreeMap<Labels, BTreeMap<[String; 2], LastSamples>>;

/// The outage of a sender. Times are in ms.
pub(super) struct Outage {
    /// Its last scrape before the outage.
    began: i64,
    /// [`LATE_AFTER`] or [`DELAYED_AFTER`].
    late_after: i64,
    /// Whether the start of this receiver may have caused it.
    is_after_start: bool,
    /// The scrape interval at its beginning.
    interval: i64,
    /// The last time at which `up` was late.
    late_at: i64,
    other_labels: BTreeSet<Labels>,
    /// The series that have not reached the end of the outage.
    outstanding: LastSamples,
    /// The last time at which these have made progress.
    active: i64,
    gaps: Gaps,
    /// The time after which gaps count if that is before its beginning, because this member has just got the series.
    earlier_gaps: Option<i64>,
}

/// Returns the age of its last scrape beyond which a sender is late, in ms. `late_after` is [`LATE_AFTER`] or [`DELAYED_AFTER`].
fn longest_silence(info: &SenderInfo, late_after: i64) -> i64 {
    late_after + if late_after == DELAYED_AFTER { info.time_to_next_scrape() } else { info.interval }
}

impl Outage {
    /// Returns the outage of a steady sender that is late. `early` is its oldest sample that has arrived while this member started.
    pub(super) fn of(info: &SenderInfo, has_started: bool, early: Option<i64>, now: i64) -> Option<Self> {
        let began = info.last_scrape.filter(|_| info.is_steady)?.min(early.unwrap_or(i64::MAX));
        let is_after_start = has_started && now - began <= info.interval + MIN_PAUSE;
        let is_brief = now - began <= info.interval + LATE_AFTER;
        let late_after = if is_after_start || is_brief { DELAYED_AFTER } else { LATE_AFTER };
        let outage = Self { began, late_after, is_after_start, ..Self::new(info, now) };
        (now - began > longest_silence(info, late_after)).then_some(outage)
    }

    /// Creates one for a sender that is not late.
    pub(super) fn new(info: &SenderInfo, now: i64) -> Self {
        Self {
            began: info.last_scrape.unwrap_or(now),
            late_after: DELAYED_AFTER,
            is_after_start: false,
            interval: info.interval,
            late_at: now,
            other_labels: BTreeSet::new(),
            outstanding: LastSamples::new(),
            active: now,
            gaps: Gaps::default(),
            earlier_gaps: None,
        }
    }

    /// Follows a [late backlog](super::newcomers) after a scrape, so that rules evaluate its times again only when all of it has arrived.
    pub(super) fn add_backlog(&mut self, after: i64, now: i64) {
        self.began = self.began.min(after);
        self.late_after = LATE_AFTER;
        self.late_at = now;
        self.active = now;
    }

    /// Lets the gaps count that have ended in the last minutes, however long they are.
    pub(super) fn take_over_gaps(&mut self, now: i64) {
        self.earlier_gaps = Some(self.gaps_after().min(now - MAX_INTERVAL));
    }

    fn gaps_after(&self) -> i64 {
        self.earlier_gaps.unwrap_or(self.began)
    }

    /// Returns whether it is only a delay so far. Query services have an info about that, and need its other labels.
    pub(super) fn is_brief(&self) -> bool {
        self.late_after == DELAYED_AFTER && !self.is_after_start
    }

    fn is_late(&self, info: &SenderInfo, now: i64) -> bool {
        // The usual delay of a sender may be longer than `DELAYED_AFTER`.
        let limit = if info.last_scrape == Some(self.began) { self.late_after } else { LATE_AFTER };
        info.last_scrape.is_some_and(|last| now - last > longest_silence(info, limit))
    }

    /// Returns whether a search is needed. `is_due` tells that the last one is some seconds ago.
    pub(super) fn needs_search(&self, info: &SenderInfo, is_due: bool, now: i64) -> bool {
        let is_changing = info.last_scrape != Some(self.began) || now - self.began < 2 * MAX_INTERVAL;
        is_due && is_changing || !self.is_late(info, now) && !self.is_brief()
    }

    /// Returns the time of the last scrape before it.
    pub(super) fn began(&self) -> i64 {
        self.began
    }

    /// Returns the times of the last samples that a search has to find.
    pub(super) fn times(&self) -> TimeRange {
        // The series of other senders must not count between two of their scrapes.
        let overdue_after = self.late_after + if self.is_brief() { self.interval } else { 0 };
        TimeRange::new(self.began - MAX_INTERVAL, self.late_at - overdue_after)
    }

    /// Takes the result of a search. `is_other` tells whether series with some labels, job, instance and last samples may be its own.
    /// `tenant` has the labels that all of them share.
    pub(super) fn update(
        &mut self,
        info: &SenderInfo,
        found: &Interrupted,
        tenant: &Labels,
        mut is_other: impl FnMut(&Labels, [&str; 2], &LastSamples) -> bool,
        now: i64,
    ) {
        // A sender can deliver a part of its backlog and stop again. While it is late, each search corrects the previous one.
        let stop = info.last_scrape.filter(|_| self.is_late(info, now));
        let mut previous = if stop.is_some() { std::mem::take(&mut self.other_labels) } else { BTreeSet::new() };
        previous.retain(|_| stop != Some(self.began));
        let stops = [self.began, stop.unwrap_or(self.began)];
        let stopped_with_it = |times: &LastSamples| {
            let mut near = stops.iter().map(|stop| stop - MAX_INTERVAL..=stop + info.interval + MIN_PAUSE);
            near.any(|range| times.range(range).next().is_some())
        };
        let behind =
            TimeRange::new(self.began - info.interval - MIN_PAUSE, self.late_at - info.interval - self.late_after);
        let mut outstanding = LastSamples::new();
        for (labels, targets) in found {
            let own = targets
                .iter()
                .filter(|([job, instance], times)| *labels == info.labels || is_other(labels, [job, instance], times));
            for ([job, _], times) in own {
                if *labels != info.labels {
                    let job = Labels::from_pairs([("job", job)]);
                    let own = labels.with(&job);
                    if !self.other_labels.contains(&own) {
                        if !stopped_with_it(times) && !previous.iter().any(|labels| own.includes(labels)) {
                            continue;
                        }
                        self.other_labels.insert(match self.other_labels.len() / MAX_OTHERS {
                            0 => own,
                            1 => tenant.with(&job),
                            _ => tenant.clone(),
                        });
                    }
                }
                for (time, count) in times.iter().filter(|(time, _)| behind.contains(**time)) {
                    *outstanding.entry(*time).or_default() += count;
                }
            }
        }
        if outstanding != self.outstanding {
            self.outstanding = outstanding;
            self.active = now;
        }
    }

    /// Returns the gaps that it has left.
    pub(super) fn missed(&self) -> Vec<Missed> {
        self.gaps.missed(self.gaps_after())
    }

    /// Adds the findings to the announcement of the sender. Returns whether the outage goes on.
    pub(super) fn announce(&mut self, info: &mut SenderInfo, targets: &[Target<'_>], now: i64) -> bool {
        if targets.iter().any(|target| target.last() > self.gaps_after()) {
            let since = if self.earlier_gaps.is_some() { i64::MIN } else { self.began - MAX_INTERVAL };
            self.gaps.update(targets, since, now);
        }
        let is_late = self.is_late(info, now);
        if is_late {
            self.late_at = now;
            if self.is_brief() && now - self.began > info.interval + LATE_AFTER {
                self.late_after = LATE_AFTER;
            }
        }
        // Some series never go on, because their pods have ended while the sender was down.
        let is_delivering = info.last_scrape > Some(self.began) && now - self.active < DROPPED_AFTER;
        let was_reported = self.late_at - self.began > info.interval + MIN_PAUSE;
        let has_backlog = match was_reported {
            true => is_delivering,
            false => self.is_after_start && now - self.active < LATE_AFTER,
        };
        let backlog = self.outstanding.keys().next().copied().filter(|_| has_backlog);
        info.backlog_after = backlog.into_iter().chain(self.gaps.backlog_after(now)).chain(info.backlog_after).min();
        if info.backlog_after.is_none() {
            info.backlog_after = self.gaps.awaited_after(TimeRange::new(self.gaps_after(), self.late_at), now);
            info.is_backlog_new = info.backlog_after.is_some();
        }
        info.other_labels = self.other_labels.iter().cloned().collect();
        if info.last_scrape == Some(self.began) {
            self.active = now;
        }
        is_late || info.backlog_after.is_some()
    }
}
