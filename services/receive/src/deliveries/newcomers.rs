//! Finds the backlog of a sender that was not steady yet.
//!
//! Nobody waits for such a sender, because it may be a job that has ended. If it was only cut off, rules have gone on without its samples. So
//! each member keeps the gaps of each target, and looks for scrapes that arrive in them. The time after the last scrape is a gap too.
//!
//! For example, an agent starts at 12:00, and loses its network from 12:05 to 12:10. The scrape of 12:05 then arrives five minutes later than
//! those before it. The times from 12:05 to 12:10 are a [late backlog](super::late).
//!
//! The first delivery of a target is its history, and shows its usual delay. A member that loads a target cannot know that, and assumes none.
//!
//! The invariant: if a scrape of a known target is over a minute later than usual, then rules have waited for it, a replica has delivered it
//! before, or it is reported.

use super::counterparts::Counterparts;
use super::rhythm::{STEADY_AFTER, interval_of};
use super::targets::Target;
use super::times::{MAX_INTERVAL, MIN_PAUSE, QUEUE_SPREAD};
use farview_head::Stream;
use farview_model::{Slots, TimeRange};
use std::collections::HashMap;

/// Time for which a gap is watched after the scrapes have resumed, in ms.
const GAP_WATCHED_FOR: i64 = 3_600_000;
/// Time for which a silent target is remembered, in ms. Query services expect a steady sender for as long.
const REMEMBERED_FOR: i64 = 36 * 3_600_000;
/// Number of targets above which those are forgotten that have left the memory.
const MAX_TARGETS: usize = 100_000;

/// A sender in one round. Times are in ms.
pub(super) struct Sender<'t, 'a> {
    /// Its targets in the slots of this member.
    pub(super) targets: &'t [Target<'a>],
    pub(super) is_steady: bool,
    /// The time since which rules wait for it, because a request was refused.
    pub(super) awaited_since: Option<i64>,
    /// Its oldest sample that has arrived while this member started.
    pub(super) early: Option<i64>,
}

/// A scrape that has arrived in a gap. Times are in ms.
struct Arrival {
    time: i64,
    before_gap: i64,
}

/// The scrapes that a target has delivered. Times are in ms.
#[derive(Clone)]
struct Progress {
    first_scrape: i64,
    /// The times without a scrape, in order. The last one is open until the sender is steady.
    gaps: Vec<TimeRange>,
    /// The lowest age that its newest scrape has had.
    usual_delay: i64,
    /// The time of the last round in which it was in memory.
    seen: i64,
}

impl Progress {
    /// Begins with the scrapes up to a time.
    fn new(target: &Target<'_>, until: i64, usual_delay: i64) -> Self {
        let gaps = vec![TimeRange::new(target.first() + 1, i64::MAX)];
        let mut progress = Self { first_scrape: target.first(), gaps, usual_delay, seen: 0 };
        progress.fill(target, until);
        progress
    }

    /// Removes the scrapes up to a time from the gaps. Returns them.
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

    /// Returns whether it has a scrape within a margin around a time.
    fn has_scrape_near(&self, time: i64, margin: i64) -> bool {
        let around = TimeRange::new(time - margin, time + margin);
        self.first_scrape <= around.maxt && self.gaps.iter().all(|gap| gap.intersect(around) != around)
    }
}

fn is_long(gap: &TimeRange) -> bool {
    gap.maxt - MIN_PAUSE > gap.mint
}

#[derive(Default)]
pub(super) struct Newcomers {
    /// The slots of the last round.
    slots: Slots,
    /// Whether this round has further slots.
    has_loaded: bool,
    /// By [`Target::key`].
    targets: HashMap<u64, Progress>,
}

impl Newcomers {
    /// Begins a round over `slots` at a time, in ms.
    pub(super) fn begin_round(&mut self, slots: Slots, now: i64) {
        self.has_loaded = !std::mem::replace(&mut self.slots, slots).contains_all(slots);
        let kept_for = if self.targets.len() > MAX_TARGETS { MAX_INTERVAL } else { REMEMBERED_FOR };
        self.targets.retain(|_, progress| {
            progress.gaps.retain(|gap| gap.maxt > now - GAP_WATCHED_FOR);
            !progress.gaps.is_empty() && now - progress.seen < kept_for
        });
    }

    /// Reads the new scrapes of a sender. If they are a late backlog, returns the time of the scrape before it. Times are in ms.
    pub(super) fn update(&mut self, sender: &Sender<'_, '_>, now: i64) -> Option<i64> {
        self.add_targets(sender, now);
        let mut updated = Vec::new();
        let mut late = HashMap::new();
        for target in sender.targets {
            let Some(mut progress) = self.targets.get(&target.key()).cloned() else { continue };
            let late_before = sender.awaited_since.unwrap_or(now) - progress.usual_delay - MIN_PAUSE;
            let mut arrived = progress.fill(target, target.last());
            arrived.retain(|scrape| scrape.time <= late_before);
            late.extend((!arrived.is_empty()).then_some((target.key(), arrived)));
            progress.usual_delay = progress.usual_delay.min((now - target.last()).max(0));
            progress.seen = now;
            if sender.is_steady {
                // Rules wait for its later scrapes.
                progress.gaps.iter_mut().for_each(|gap| gap.maxt = gap.maxt.min(now));
                progress.gaps.retain(is_long);
            }
            updated.push((target.key(), progress));
        }
        let found = if late.is_empty() { None } else { self.start_of_backlog(sender.targets, &late) };
        // Two replicas that deliver in the same round must not answer for each other, so the new progress counts only from here on.
        self.targets.extend(updated);
        found
    }

    /// Begins to follow the targets that are new to this member.
    fn add_targets(&mut self, sender: &Sender<'_, '_>, now: i64) {
        // A backlog that arrives during the start may make the sender steady.
        let was_new = |early: i64| sender.targets.iter().all(|target| early - target.first() < STEADY_AFTER);
        if sender.is_steady && !sender.early.is_some_and(was_new) {
            return;
        }
        for target in sender.targets {
            let known_until = target.last().min(sender.early.map_or(i64::MAX, |early| early - 1));
            let is_loaded = self.has_loaded && target.first() <= known_until;
            self.targets.entry(target.key()).or_insert_with(|| match is_loaded {
                true => Progress::new(target, known_until, 0),
                false => Progress::new(target, target.last(), (now - target.last()).max(0)),
            });
        }
    }

    /// Compares the late scrapes of some targets with their replicas. Returns the earliest result of [`Self::first_unanswered`].
    fn start_of_backlog(&self, targets: &[Target<'_>], late: &HashMap<u64, Vec<Arrival>>) -> Option<i64> {
        let counterparts = Counterparts::of(targets);
        let mut found = Vec::new();
        for replicas in counterparts.targets() {
            for own in &replicas {
                let Some(arrived) = late.get(&own.key()) else { continue };
                let others = Vec::from_iter(replicas.iter().copied().filter(|other| other.key() != own.key()));
                let all = counterparts.streams().map(Stream::external);
                let running = Vec::from_iter(all.filter(|other| *other != own.stream.external()));
                if counterparts.is_comparable(own, &others, &running, self.slots) {
                    found.extend(self.first_unanswered(own, &others, arrived));
                }
            }
        }
        found.into_iter().min()
    }

    /// Returns the scrape before the first gap that has got a scrape which the other replicas had not delivered. Times are in ms.
    fn first_unanswered(&self, own: &Target<'_>, others: &[&Target<'_>], arrived: &[Arrival]) -> Option<i64> {
        let margin = interval_of(own).unwrap_or(0) + QUEUE_SPREAD;
        let has_answered = |other: &Target<'_>, time: i64| {
            // A replica that is no longer followed had no gap when the sender became steady.
            let has_scrape = match self.targets.get(&other.key()) {
                Some(progress) => progress.has_scrape_near(time, margin),
                None => !other.times(TimeRange::new(time - margin, time + margin)).is_empty(),
            };
            has_scrape && (other.was_up(time) != Some(false) || own.was_up(time) == Some(false))
        };
        let first = arrived.iter().find(|scrape| !others.iter().any(|other| has_answered(other, scrape.time)));
        first.map(|scrape| scrape.before_gap)
    }
}
