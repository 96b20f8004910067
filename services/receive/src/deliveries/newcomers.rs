//! Finds the backlog of a sender that was not steady yet.
//!
//! Nobody waits for such a sender, because it may be a job that has ended. If it was only cut off, rules have gone on without its samples. So
//! each member keeps the gaps of each target, and looks for scrapes that arrive in them. The time after the last scrape is a gap too.
//!
//! For example, an agent starts at 12:00, and loses its network from 12:05 to 12:10. The scrape of 12:05 then arrives five minutes later than
//! those before it. The times from 12:05 to 12:10 are a [late backlog](super::late).
//!
//! The first delivery of a target is its history. A target may always be late, because of its clock or because it collects scrapes. So late
//! scrapes count only if the target has been more punctual, or when it catches up.
//!
//! The gaps are in memory only. A member that loads a target reads them from its series. The first missed scrape is also stored in the bucket,
//! because a member may stop before it has seen the backlog that it has accepted.
//!
//! The invariant: if a scrape of a known target is over a minute later than usual, then rules have waited for it, a replica has delivered it
//! before, or it is reported.

use super::counterparts::Counterparts;
use super::late::Missed;
use super::progress::{Arrival, Progress};
use super::rhythm::{STEADY_AFTER, interval_of};
use super::targets::Target;
use super::times::{MAX_INTERVAL, QUEUE_SPREAD};
use farview_head::Stream;
use farview_model::{Slots, TimeRange};
use std::cell::LazyCell;
use std::collections::HashMap;

/// Time for which a silent target is remembered, in ms. Query services expect a steady sender for as long.
const REMEMBERED_FOR: i64 = 36 * 3_600_000;
/// Number of targets above which those are forgotten that have left the memory.
const MAX_TARGETS: usize = 100_000;
/// Maximum number of missed scrapes of a sender that are stored in one round.
const MAX_STORED: usize = 16;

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

/// The findings of a round about a sender.
#[derive(Default)]
pub(super) struct Findings {
    /// The time of the scrape before a late backlog that has arrived, in ms.
    pub(super) backlog_after: Option<i64>,
    /// Whether that backlog is of a target that has been on time.
    pub(super) is_outage: bool,
    /// The scrapes that have become overdue.
    pub(super) missed: Vec<Missed>,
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
        self.targets.retain(|_, progress| progress.expire(kept_for, now));
    }

    /// Reads the new scrapes of a sender at a time, in ms.
    pub(super) fn update(&mut self, sender: &Sender<'_, '_>, now: i64) -> Findings {
        let mut findings = Findings::default();
        // A backlog that arrives during the start may make the sender steady.
        let was_new = |early: i64| sender.targets.iter().all(|target| early - target.first() < STEADY_AFTER);
        let is_new = !sender.is_steady || sender.early.is_some_and(was_new);
        if !is_new && !sender.targets.iter().any(|target| self.is_followed(target)) {
            return findings;
        }
        // Only one queue of an agent may be stuck.
        let slowest = Vec::from_iter(sender.targets.iter().map(Target::in_slowest_queue));
        for targets in [sender.targets, &slowest] {
            if is_new {
                self.add_targets(targets, sender.early, now);
            }
            self.follow(&Sender { targets, ..*sender }, &mut findings, now);
        }
        findings
    }

    fn is_followed(&self, target: &Target<'_>) -> bool {
        [target.key(), target.in_slowest_queue().key()].iter().any(|key| self.targets.contains_key(key))
    }

    /// Begins to follow the targets that are new to this member.
    fn add_targets(&mut self, targets: &[Target<'_>], early: Option<i64>, now: i64) {
        for target in targets {
            let known_until = target.last().min(early.map_or(i64::MAX, |early| early - 1));
            let is_loaded = self.has_loaded && target.first() <= known_until;
            self.targets.entry(target.key()).or_insert_with(|| match is_loaded {
                true => Progress::loaded(target, known_until, now),
                false => Progress::of_first_delivery(target, now),
            });
        }
    }

    fn follow(&mut self, sender: &Sender<'_, '_>, findings: &mut Findings, now: i64) {
        let unawaited_until = sender.awaited_since.unwrap_or(now);
        let counterparts = LazyCell::new(|| Counterparts::of(sender.targets));
        let replicas = LazyCell::new(|| counterparts.by_target());
        let mut updated = Vec::new();
        for own in sender.targets {
            let Some(mut progress) = self.targets.get(&own.key()).cloned() else { continue };
            let late = progress.update(own, unawaited_until, now);
            if !late.is_empty() {
                let others = &replicas[&own.key()];
                let all = counterparts.streams().map(Stream::external);
                let running = Vec::from_iter(all.filter(|other| *other != own.stream.external()));
                let first = self.first_unanswered(own, others, &late);
                if let Some(first) = first.filter(|_| counterparts.is_comparable(own, others, &running, self.slots)) {
                    progress.note_late(first, unawaited_until);
                }
            }
            if let Some(after) = progress.take_backlog(now) {
                findings.backlog_after = Some(after.min(findings.backlog_after.unwrap_or(i64::MAX)));
                findings.is_outage |= progress.has_been_on_time();
            }
            if sender.is_steady {
                progress.end_at(now);
            } else if findings.missed.len() < MAX_STORED {
                findings.missed.extend(progress.take_missed(own, unawaited_until));
            }
            updated.push((own.key(), progress));
        }
        // Two replicas that deliver in the same round must not answer for each other, so the new progress counts only from here on.
        self.targets.extend(updated);
    }

    /// Returns the first of the late scrapes of a target that its other replicas had not delivered.
    fn first_unanswered(&self, own: &Target<'_>, others: &[&Target<'_>], late: &[Arrival]) -> Option<Arrival> {
        let margin = interval_of(own).unwrap_or(0) + QUEUE_SPREAD;
        let has_answered = |other: &Target<'_>, time: i64| {
            // A replica that is no longer followed had no gap when the sender became steady.
            let has_scrape = match self.targets.get(&other.key()) {
                Some(progress) => progress.has_scrape_near(time, margin),
                None => !other.times(TimeRange::new(time - margin, time + margin)).is_empty(),
            };
            has_scrape && (other.was_up(time) != Some(false) || own.was_up(time) == Some(false))
        };
        late.iter().copied().find(|scrape| !others.iter().any(|other| has_answered(other, scrape.time)))
    }
}
