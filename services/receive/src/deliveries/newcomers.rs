//! Finds the backlog of a new sender or target.
//!
//! Nobody waits for a sender that is not steady, because it may be a job that has ended. Nor can anybody wait for an agent that has never
//! delivered. If these were only cut off, rules have gone on without their samples. So each member keeps the gaps of each target, and looks
//! for scrapes that arrive in them. The time before the first scrape is a gap. So is the time after the last one, until the sender is steady, and
//! after a stale marker.
//!
//! For example, an agent starts at 12:00, and loses its network from 12:05 to 12:10. The scrape of 12:05 then arrives five minutes later than
//! those before it. The times from 12:05 to 12:10 are a [late backlog](super::late). It is the same if the agent starts only at 12:05.
//!
//! A target may always be late, because of its clock or because it collects scrapes. So after its first delivery, late scrapes count only if
//! it has been more punctual, or when it catches up. Scrapes from before the first start of the receivers are history, because no rule has lacked them.
//!
//! The gaps are in memory only. A member that loads a target reads them from its series, and a target that has left the memory is new again.
//! A member may stop before it has seen a backlog that it has accepted. The next one finds these [scrapes](super::unseen) in the journal.
//!
//! The invariant: if a scrape arrives in a gap, and is later than usual by more than a scrape can take, then rules have
//! [waited](super::waits) for it, a replica has delivered it before, or it is reported.

use super::counterparts::Counterparts;
use super::progress::{Arrival, Progress};
use super::rhythm::{STEADY_AFTER, interval_of, tolerance};
use super::targets::Target;
use super::times::{MIN_PAUSE, QUEUE_SPREAD};
use super::unseen::{Unseen, UnseenScrapes};
use farview_head::Stream;
use farview_model::{Slots, TimeRange};
use std::cell::LazyCell;
use std::collections::HashMap;

/// The [key](Target::key) of a target, and the place of one of its [series](Target::in_each_series).
type SeriesKey = (u64, usize);

/// A sender in one round. Times are in ms.
#[derive(Clone, Copy)]
pub(super) struct Sender<'t, 'a> {
    /// Its targets in the slots of this member.
    pub(super) targets: &'t [Target<'a>],
    pub(super) is_steady: bool,
    /// The last round in which it was not steady.
    pub(super) new_until: Option<i64>,
    /// The time since which rules wait for it.
    pub(super) awaited_since: Option<i64>,
}

/// The findings of a round about a sender.
#[derive(Default)]
pub(super) struct Findings {
    /// The time before a late backlog that has arrived, in ms.
    pub(super) backlog_after: Option<i64>,
    /// Whether that backlog is of a new sender, and of a target that has been on time. Rules do not wait for one agent of a steady sender.
    pub(super) is_outage: bool,
}

#[derive(Default)]
pub(super) struct Newcomers {
    /// The slots of the last round.
    slots: Slots,
    /// Whether this round has further slots.
    has_loaded: bool,
    /// The time of the first start of the receivers, in ms.
    history_until: i64,
    /// The number of this round.
    round: u64,
    /// Each with the last round in which it was in memory.
    series: HashMap<SeriesKey, (Progress, u64)>,
}

impl Newcomers {
    /// Begins a round over `slots`. `history_until` is the time of the first start of the receivers, in ms. The targets that are
    /// [`ahead`](super::clocks) are not late, and must not look new when their clock is corrected.
    pub(super) fn begin_round(&mut self, slots: Slots, history_until: i64, ahead: &[Target<'_>]) {
        self.has_loaded = !std::mem::replace(&mut self.slots, slots).contains_all(slots);
        self.history_until = history_until;
        self.series.retain(|_, (_, round)| *round == self.round);
        self.round += 1;
        let known = ahead.iter().flat_map(series_of);
        self.series.extend(known.map(|(key, series)| (key, (Progress::loaded_steady(&series), self.round))));
    }

    /// Reads the new scrapes of a sender at a time, in ms.
    pub(super) fn update(&mut self, sender: Sender<'_, '_>, now: i64) -> Findings {
        for (key, series) in sender.targets.iter().flat_map(series_of) {
            let begin = || match (self.has_loaded, sender.is_steady) {
                (true, true) => Progress::loaded_steady(&series),
                (true, false) => Progress::loaded(&series, series.last()),
                (false, _) => Progress::new(),
            };
            self.series.entry(key).or_insert_with(|| (begin(), 0)).1 = self.round;
        }
        let findings = self.read_scrapes(sender, now);
        for (key, series) in sender.targets.iter().filter(|_| sender.is_steady).flat_map(series_of) {
            self.series.entry(key).and_modify(|(progress, _)| progress.follow_steady(&series, now));
        }
        findings
    }

    /// Lets the `unseen` scrapes of a sender arrive after [`Self::update`], unless they are in its `reported` backlogs. Returns the time before a
    /// late backlog. Times are in ms.
    pub(super) fn read_unseen(
        &mut self,
        mut sender: Sender<'_, '_>,
        unseen: &Unseen,
        reported: &[TimeRange],
        now: i64,
    ) -> Option<i64> {
        let all = sender.targets.iter().flat_map(series_of);
        let loaded = all.filter(|(key, _)| self.progress(*key).is_some_and(|progress| progress.is_loaded));
        let mut found = Vec::from_iter(loaded.filter_map(|(key, series)| Some((key, series, unseen.of(&series)?))));
        let oldest = found.iter().map(|(.., scrapes)| scrapes.oldest).min()?;
        // The unseen scrapes may have made the sender steady.
        let steady = sender.targets.iter().filter(|target| oldest - target.first() >= STEADY_AFTER);
        let last_of_steady = steady.map(Target::last).max().filter(|_| sender.is_steady);
        let is_continued = |(_, series, scrapes): &mut (_, Target<'_>, UnseenScrapes)| {
            last_of_steady.is_some() && series.was_running_before(scrapes.oldest)
        };
        let continued = Vec::from_iter(found.extract_if(.., is_continued).map(|(.., scrapes)| scrapes));
        found.retain(|(_, series, scrapes)| {
            let is_reported = |times: &TimeRange| times.contains(scrapes.oldest) && times.maxt >= scrapes.last_arrival;
            scrapes.longest_delay >= tolerance(interval_of(series)) && !reported.iter().any(is_reported)
        });
        // If the other targets of a steady sender were late too, rules have waited for it.
        let arrived = found.iter().map(|(.., scrapes)| scrapes.last_arrival).min()?;
        let with_them =
            continued.iter().filter(|scrapes| scrapes.last_arrival > arrived - MIN_PAUSE).map(|scrapes| scrapes.oldest);
        sender.awaited_since = with_them.chain(last_of_steady).chain(sender.awaited_since).min();
        let rewound = found.iter().map(|(key, series, scrapes)| (*key, Progress::loaded(series, scrapes.oldest - 1)));
        self.series.extend(rewound.map(|(key, progress)| (key, (progress, self.round))));
        self.read_scrapes(sender, now).backlog_after
    }

    fn read_scrapes(&mut self, sender: Sender<'_, '_>, now: i64) -> Findings {
        let mut findings = Findings::default();
        let unawaited_until = sender.awaited_since.unwrap_or(now);
        let counterparts = LazyCell::new(|| Counterparts::of(sender.targets));
        let replicas = LazyCell::new(|| counterparts.by_target());
        let mut updated = Vec::new();
        for (key, own) in sender.targets.iter().flat_map(series_of) {
            let Some(progress) = self.progress(key).filter(|progress| progress.may_change(&own)) else { continue };
            let mut progress = progress.clone();
            let late = progress.update(&own, TimeRange::new(self.history_until, unawaited_until), now);
            if !late.is_empty() {
                let others = &replicas[&own.key()];
                let all = counterparts.streams().map(Stream::external);
                let running = Vec::from_iter(all.filter(|other| *other != own.stream.external()));
                let first = self.first_unanswered(&own, others, &late);
                if first.is_none() {
                    progress.note_answered(&late);
                }
                if let Some(first) = first.filter(|_| counterparts.is_comparable(&own, others, &running, self.slots)) {
                    progress.note_late(first, unawaited_until);
                }
            }
            if let Some(after) = progress.take_backlog(now) {
                findings.backlog_after = Some(after.min(findings.backlog_after.unwrap_or(i64::MAX)));
                let was_new = !sender.is_steady || sender.new_until >= Some(after);
                findings.is_outage |= was_new && progress.has_been_on_time();
            }
            updated.push((key, (progress, self.round)));
        }
        // Two replicas that deliver in the same round must not answer for each other, so the new progress counts only from here on.
        self.series.extend(updated);
        findings
    }

    fn progress(&self, key: SeriesKey) -> Option<&Progress> {
        self.series.get(&key).map(|(progress, _)| progress)
    }

    /// Returns the first of the late scrapes of a target that its other replicas had not delivered.
    fn first_unanswered(&self, own: &Target<'_>, others: &[&Target<'_>], late: &[Arrival]) -> Option<Arrival> {
        let margin = interval_of(own).unwrap_or(0) + QUEUE_SPREAD;
        let has_answered = |other: &Target<'_>, time: i64| {
            let around = TimeRange::new(time - margin, time + margin);
            let had_scrape = |(key, series): (SeriesKey, Target<'_>)| {
                self.progress(key).is_some_and(|progress| !progress.lacks(around)) && !series.times(around).is_empty()
            };
            series_of(other).any(had_scrape) && (other.was_up(time) != Some(false) || own.was_up(time) == Some(false))
        };
        late.iter().copied().find(|scrape| !others.iter().any(|other| has_answered(other, scrape.time)))
    }
}

/// Returns a target as each of its series shows it, because only one queue of an agent may be stuck.
fn series_of<'a>(target: &Target<'a>) -> impl Iterator<Item = (SeriesKey, Target<'a>)> + use<'a> {
    let key = target.key();
    target.in_each_series().into_iter().enumerate().filter_map(move |(place, one)| Some(((key, place), one?)))
}
