//! Keeps the gaps and the usual delay of one target of a [sender that is not steady](super::newcomers).

use super::late::Missed;
use super::rhythm::interval_of;
use super::targets::Target;
use super::times::{MIN_PAUSE, QUEUE_SPREAD};
use farview_model::TimeRange;

/// Time for which a gap is watched after the scrapes have resumed, in ms.
const GAP_WATCHED_FOR: i64 = 3_600_000;
/// Time after a late backlog in which a shorter delay counts as its rest, in ms.
const REST_WITHIN: i64 = 120_000;

/// A scrape that has arrived in a gap. Times are in ms.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub(super) time: i64,
    before_gap: i64,
}

/// Scrapes that rules have not seen. Times are in ms.
#[derive(Clone, Copy)]
struct LateScrapes {
    /// The scrape before them.
    after: i64,
    /// The longest time that one of them has taken to arrive.
    delay: i64,
}

/// The scrapes that a target has delivered. Times are in ms.
#[derive(Clone)]
pub(super) struct Progress {
    first_scrape: i64,
    /// The times without a scrape, in order. The last one is open until the sender is steady.
    gaps: Vec<TimeRange>,
    /// The lowest age that the oldest scrape of a delivery has had, if this member has seen a delivery.
    usual_delay: Option<i64>,
    /// The lowest age that its newest scrape has had.
    lowest_age: i64,
    /// Late scrapes that are not reported yet, because the target may always be so late.
    unreported: Option<LateScrapes>,
    /// The time at which scrapes were last reported that were a minute later than usual.
    reported: Option<i64>,
    /// The scrape after which the last result of [`Self::take_missed`] begins.
    missed_after: Option<i64>,
    /// The time of the last round in which it was in memory.
    seen: i64,
}

impl Progress {
    /// Begins with the scrapes up to a time, which this member has not seen arriving.
    pub(super) fn loaded(target: &Target<'_>, until: i64, now: i64) -> Self {
        let mut progress = Self {
            first_scrape: target.first(),
            gaps: vec![TimeRange::new(target.first() + 1, i64::MAX)],
            usual_delay: None,
            lowest_age: i64::MAX,
            unreported: None,
            reported: None,
            missed_after: None,
            seen: now,
        };
        progress.fill(target, until);
        progress
    }

    /// Begins with scrapes that have just arrived.
    pub(super) fn of_first_delivery(target: &Target<'_>, now: i64) -> Self {
        Self { usual_delay: Some((now - target.first()).max(0)), ..Self::loaded(target, target.last(), now) }
    }

    /// Reads the new scrapes. Returns those that were late at the time up to which rules have gone on.
    pub(super) fn update(&mut self, target: &Target<'_>, unawaited_until: i64, now: i64) -> Vec<Arrival> {
        let normal_delay =
            if self.is_catching_up(now) { QUEUE_SPREAD } else { self.usual_delay.unwrap_or(0) + MIN_PAUSE };
        let late_until = unawaited_until - normal_delay;
        let mut arrived = self.fill(target, target.last());
        let delay = arrived.first().map(|oldest| (now - oldest.time).max(0));
        self.usual_delay = delay.into_iter().chain(self.usual_delay).min();
        self.lowest_age = self.lowest_age.min((now - target.last()).max(0));
        self.seen = now;
        arrived.retain(|scrape| scrape.time <= late_until);
        arrived
    }

    /// Returns whether it has delivered scrapes as they happened. An import of history does not.
    pub(super) fn has_been_on_time(&self) -> bool {
        self.usual_delay.is_some_and(|delay| delay < MIN_PAUSE)
    }

    fn is_catching_up(&self, now: i64) -> bool {
        self.reported.is_some_and(|time| now - time < REST_WITHIN)
    }

    /// Removes the scrapes up to a time from the gaps, and returns them.
    fn fill(&mut self, target: &Target<'_>, until: i64) -> Vec<Arrival> {
        let mut arrived = Vec::new();
        for gap in std::mem::take(&mut self.gaps) {
            let read = TimeRange::new(gap.mint, gap.maxt.min(until));
            let mut from = gap.mint;
            for time in if read.is_empty() { Vec::new() } else { target.times(read) } {
                self.gaps.push(TimeRange::new(from, time - 1));
                arrived.push(Arrival { time, before_gap: gap.mint - 1 });
                from = time + 1;
            }
            self.gaps.push(TimeRange::new(from, gap.maxt));
        }
        self.gaps.retain(is_long);
        arrived
    }

    /// Records a scrape that rules had not seen at a time.
    pub(super) fn note_late(&mut self, scrape: Arrival, time: i64) {
        let new = LateScrapes { after: scrape.before_gap, delay: time - scrape.time };
        let known = self.unreported.unwrap_or(new);
        self.unreported = Some(LateScrapes { after: known.after.min(new.after), delay: known.delay.max(new.delay) });
    }

    /// Returns the scrape before the late ones, once the target has shown that it can be a minute earlier, or if they are the rest of a backlog.
    pub(super) fn take_backlog(&mut self, now: i64) -> Option<i64> {
        if self.unreported?.delay - MIN_PAUSE >= self.lowest_age {
            self.reported = Some(now);
        }
        let is_backlog = self.is_catching_up(now);
        self.unreported.take_if(|_| is_backlog).map(|late| late.after)
    }

    /// Returns its first missed scrape, once that would be late at a time. It returns each one only once.
    pub(super) fn take_missed(&mut self, target: &Target<'_>, time: i64) -> Option<Missed> {
        let last = target.last();
        let late_until = time - self.usual_delay? - MIN_PAUSE;
        if late_until <= last || self.missed_after == Some(last) || target.series.has_ended() {
            return None;
        }
        let until = Some(last + interval_of(target)? / 2 * 3).filter(|until| *until <= late_until)?;
        self.missed_after = Some(last);
        Some(Missed {
            around: (last, until),
            job: target.job().to_owned(),
            instance: target.instance().to_owned(),
            arrived: 0,
        })
    }

    /// Stops watching the scrapes after a time, because rules wait for them.
    pub(super) fn end_at(&mut self, time: i64) {
        self.gaps.iter_mut().for_each(|gap| gap.maxt = gap.maxt.min(time));
        self.gaps.retain(is_long);
    }

    /// Forgets old gaps. Returns whether some are left, and the target has been in memory within the time `kept_for`.
    pub(super) fn expire(&mut self, kept_for: i64, now: i64) -> bool {
        self.gaps.retain(|gap| gap.maxt > now - GAP_WATCHED_FOR);
        !self.gaps.is_empty() && now - self.seen < kept_for
    }

    /// Returns whether it has a scrape within a margin around a time.
    pub(super) fn has_scrape_near(&self, time: i64, margin: i64) -> bool {
        let around = TimeRange::new(time - margin, time + margin);
        self.first_scrape <= around.maxt && self.gaps.iter().all(|gap| gap.intersect(around) != around)
    }
}

fn is_long(gap: &TimeRange) -> bool {
    gap.maxt - MIN_PAUSE > gap.mint
}
