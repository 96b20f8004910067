//! Keeps the gaps and the usual delay of a [target](super::newcomers), as one of its series shows them.

use super::late::WATCHED_FOR;
use super::rhythm::{interval_of, tolerance};
use super::targets::Target;
use super::times::{DELAYED_AFTER, MIN_PAUSE, QUEUE_SPREAD};
use farview_model::TimeRange;

/// Time after a late backlog in which a shorter delay counts as its rest, in ms.
const REST_WITHIN: i64 = 120_000;
/// Maximum number of gaps after the first scrape.
const MAX_GAPS: usize = 64;

/// A scrape that has arrived in a gap. Times are in ms.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub(super) time: i64,
    /// The scrape before that gap, if one is known.
    pub(super) before_gap: Option<i64>,
}

/// Scrapes that rules have not seen. Times are in ms.
#[derive(Clone, Copy)]
struct LateScrapes {
    /// The time before them.
    after: i64,
    /// The longest time that one of them has taken to arrive.
    delay: i64,
}

/// The scrapes that a target has delivered. Times are in ms.
#[derive(Clone)]
pub(super) struct Progress {
    /// The watched times without a scrape, in order. The first gap has no beginning. The last one has no end while the target is followed.
    gaps: Vec<TimeRange>,
    /// Whether it had scrapes when this member got its slots.
    pub(super) is_loaded: bool,
    /// Whether this member has seen exactly one of its deliveries.
    is_first_delivery: bool,
    /// The lowest age that the oldest scrape of a delivery has had, if this member has seen a delivery.
    usual_delay: Option<i64>,
    /// That age at its last delivery.
    last_delay: i64,
    /// The further delay from which a scrape is late.
    tolerance: i64,
    /// Late scrapes that are not reported yet, because the target may always be so late.
    unreported: Option<LateScrapes>,
    /// The times of the late scrapes for which a replica has answered. That one may turn out to have been [late too](super::unseen).
    answered: TimeRange,
    /// The time at which scrapes were last reported that were later than the tolerance allows.
    reported: Option<i64>,
}

impl Progress {
    /// Begins without scrapes.
    pub(super) fn new() -> Self {
        Self {
            gaps: vec![TimeRange::ALL],
            is_loaded: false,
            is_first_delivery: false,
            usual_delay: None,
            last_delay: 0,
            tolerance: QUEUE_SPREAD,
            unreported: None,
            answered: TimeRange::EMPTY,
            reported: None,
        }
    }

    /// Begins with the scrapes up to a time, which this member has not seen arriving.
    pub(super) fn loaded(target: &Target<'_>, until: i64) -> Self {
        let mut progress = Self { is_loaded: true, ..Self::new() };
        progress.fill(target, until);
        progress
    }

    /// Like [`Self::loaded`], for a steady sender. Its other gaps are [watched](super::gaps) after an outage.
    pub(super) fn loaded_steady(target: &Target<'_>) -> Self {
        Self { gaps: vec![TimeRange::new(i64::MIN, target.first() - 1)], is_loaded: true, ..Self::new() }
    }

    /// Returns whether a gap may have got a scrape.
    pub(super) fn may_change(&self, target: &Target<'_>) -> bool {
        self.gaps.iter().any(|gap| gap.overlaps(TimeRange::new(target.first(), target.last())))
    }

    /// Reads the new scrapes. Returns those that were late at the end of the times that rules have `evaluated`. Earlier ones are history.
    pub(super) fn update(&mut self, target: &Target<'_>, evaluated: TimeRange, now: i64) -> Vec<Arrival> {
        if self.reported.take_if(|time| now - *time >= REST_WITHIN).is_some() {
            // Its delay may have risen for good.
            self.usual_delay = self.usual_delay.max(Some(self.last_delay));
        }
        let mut arrived = self.fill(target, target.last());
        arrived.retain(|scrape| scrape.time >= evaluated.mint);
        let Some(oldest) = arrived.first() else { return arrived };
        let delay = (now - oldest.time).max(0);
        let usual_delay = self.usual_delay.unwrap_or(delay).min(delay);
        self.is_first_delivery = self.usual_delay.replace(usual_delay).is_none();
        self.last_delay = delay;
        let normal_delay = match self.reported {
            Some(_) => QUEUE_SPREAD.min(usual_delay + DELAYED_AFTER),
            None => self.tolerance,
        };
        // Prometheus writes a stale marker only after another interval.
        arrived.retain(|scrape| scrape.time <= evaluated.maxt - normal_delay && !target.has_ended_at(scrape.time));
        arrived
    }

    /// Returns whether it has delivered scrapes as they happened. An import of history does not.
    pub(super) fn has_been_on_time(&self) -> bool {
        self.usual_delay.is_some_and(|delay| delay < MIN_PAUSE)
    }

    /// Removes the scrapes up to a time from the gaps, and returns them.
    fn fill(&mut self, target: &Target<'_>, until: i64) -> Vec<Arrival> {
        let mut arrived = Vec::new();
        for gap in std::mem::take(&mut self.gaps) {
            let read = gap.intersect(TimeRange::new(target.first(), until));
            let mut from = gap.mint;
            for time in if read.is_empty() { Vec::new() } else { target.times(read) } {
                self.gaps.push(TimeRange::new(from, time - 1));
                arrived.push(Arrival { time, before_gap: gap.mint.checked_sub(1) });
                from = time + 1;
            }
            self.gaps.push(TimeRange::new(from, gap.maxt));
        }
        if !arrived.is_empty() {
            self.tolerance = tolerance(interval_of(target));
        }
        let is_watched = |gap: &TimeRange| gap.maxt - self.tolerance > gap.mint && gap.maxt > until - WATCHED_FOR;
        self.gaps.retain(|gap| gap.mint == i64::MIN || is_watched(gap));
        self.gaps.drain(1..self.gaps.len().saturating_sub(MAX_GAPS).max(1));
        arrived
    }

    /// Records a scrape that rules had not seen at a time.
    pub(super) fn note_late(&mut self, scrape: Arrival, time: i64) {
        let new = LateScrapes { after: scrape.before_gap.unwrap_or(scrape.time - 1), delay: time - scrape.time };
        let known = self.unreported.unwrap_or(new);
        self.unreported = Some(LateScrapes { after: known.after.min(new.after), delay: known.delay.max(new.delay) });
    }

    /// Records late scrapes that a replica had delivered before.
    pub(super) fn note_answered(&mut self, scrapes: &[Arrival]) {
        self.answered = scrapes.iter().fold(self.answered, |all, one| all.union(TimeRange::new(one.time, one.time)));
    }

    /// Returns the time before the late scrapes, unless the target is known to be always so late.
    pub(super) fn take_backlog(&mut self, now: i64) -> Option<i64> {
        let tolerance = if self.reported.is_some() { MIN_PAUSE } else { self.tolerance };
        // The target may end before a further delivery shows its usual delay.
        if self.unreported?.delay - self.usual_delay? >= tolerance || self.is_first_delivery {
            self.reported = Some(now);
        }
        self.unreported.take_if(|_| self.reported.is_some()).map(|late| late.after)
    }

    /// Stops watching further scrapes if the target is on time. Its sender is steady, so a later silence is noticed. That does not apply after a
    /// stale marker, which another agent may continue.
    pub(super) fn follow_steady(&mut self, target: &Target<'_>, now: i64) {
        let is_open = self.gaps.last().is_some_and(|gap| gap.maxt == i64::MAX);
        if target.series.has_ended() {
            self.gaps.extend((!is_open).then(|| TimeRange::new(target.last() + 1, i64::MAX)));
        } else if is_open && self.unreported.is_none() && self.reported.is_none() && now - target.last() < QUEUE_SPREAD
        {
            self.gaps.pop();
        }
    }

    /// Returns whether it is known to lack the scrapes of some times, or to have left one of them to a replica.
    pub(super) fn lacks(&self, times: TimeRange) -> bool {
        self.answered.overlaps(times) || self.gaps.iter().any(|gap| gap.intersect(times) == times)
    }
}
