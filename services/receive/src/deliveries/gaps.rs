//! Follows a backlog that arrives beside new scrapes.
//!
//! Prometheus sends each series in order of time, so its last sample tells how far it has come. vmagent and Fluent Bit can send the present
//! at once, and the outage beside it. Their `up` then has a gap that shrinks. The gap of a sender that has lost its queue does not.
//!
//! For example, `up` has arrived until 12:00 and from 12:30 on. A second later, it has arrived until 12:01. The sender has a backlog.
//!
//! The invariant: a gap counts as a backlog only for [`BACKLOG_WITHIN`], or if it has shrunk within [`DROPPED_AFTER`].

use super::late::Missed;
use super::rhythm::{MAX_JOBS, interval_of};
use super::targets::Target;
use super::times::{BACKLOG_WITHIN, DROPPED_AFTER, MIN_PAUSE};
use farview_model::TimeRange;
use std::collections::BTreeMap;

/// Maximum number of jobs whose gaps are watched after an outage. The jobs of a sender usually have the same ones.
const WATCHED_JOBS: usize = 3;

/// Number of gaps in the minutes before an outage from which such gaps are usual for a job.
const USUAL_FROM: usize = 3;

/// Scrapes of a job that no replica has delivered.
struct Gap {
    /// The times of the scrapes around them.
    around: TimeRange,
    /// A target that lacks them.
    instance: String,
    /// The last time at which it has shrunk, in ms.
    shrunk: Option<i64>,
    /// Whether it lacks several scrapes, and another replica is silent.
    is_beside_silent_replica: bool,
}

impl Gap {
    fn length(&self) -> i64 {
        self.around.maxt - self.around.mint
    }
}

/// The gaps of a sender, by job.
#[derive(Default)]
pub(super) struct Gaps(BTreeMap<String, Vec<Gap>>);

/// Returns the gaps that the replicas of a target have in common after a time, in ms.
pub(super) fn common_gaps(replicas: &[&Target<'_>], since: i64) -> Vec<TimeRange> {
    let interval = replicas.iter().filter_map(|target| interval_of(target)).max().unwrap_or(MIN_PAUSE);
    let mut times =
        Vec::from_iter(replicas.iter().flat_map(|target| target.times(TimeRange::new(since, target.last()))));
    times.sort_unstable();
    let all = times.array_windows().filter(|[a, b]| b - a > interval + interval / 2);
    all.map(|[a, b]| TimeRange::new(*a, *b)).collect()
}

/// Returns the oldest target that each replica has of each job, among those with scrapes after a time in ms.
pub(super) fn by_job<'t, 'a>(targets: &'t [Target<'a>], since: i64) -> BTreeMap<&'a str, Vec<&'t Target<'a>>> {
    let mut going = Vec::from_iter(targets.iter().filter(|target| !target.series.has_ended() && target.last() > since));
    let newest = going.iter().map(|target| target.last()).max().unwrap_or(since);
    // The backlog of a target that has been replaced meanwhile arrives at its end, and leaves no gap.
    going.sort_by_key(|target| (newest - target.last() > MIN_PAUSE, target.first()));
    let mut jobs: BTreeMap<&str, Vec<&Target<'_>>> = BTreeMap::new();
    for target in going {
        if jobs.len() < MAX_JOBS || jobs.contains_key(target.job()) {
            let replicas = jobs.entry(target.job()).or_default();
            let is_new = replicas.iter().all(|other| other.stream.external() != target.stream.external());
            replicas.extend(is_new.then_some(target));
        }
    }
    jobs
}

/// Returns the length from which a gap of a target lacks several scrapes, in ms.
pub(super) fn several_scrapes(target: &Target<'_>) -> i64 {
    interval_of(target).map_or(i64::MAX, |interval| interval / 2 * 5)
}

impl Gaps {
    /// Reads the gaps after a time from the oldest target that each replica has of each job. Times are in ms.
    pub(super) fn update(&mut self, targets: &[Target<'_>], since: i64, now: i64) {
        let follow = |job: &str, replicas: &[&Target<'_>], around: TimeRange| {
            let mut earlier = self.0.get(job).into_iter().flatten();
            let shrunk =
                earlier.find(|gap| gap.around.mint < around.maxt && around.mint < gap.around.maxt).and_then(|gap| {
                    let is_smaller = gap.around != around && gap.around.union(around) == gap.around;
                    if is_smaller { Some(now) } else { gap.shrunk }
                });
            let is_beside_silent_replica = replicas
                .iter()
                .any(|target| target.has_silent_replica && around.maxt - around.mint > several_scrapes(target));
            Gap { around, instance: replicas[0].instance().to_owned(), shrunk, is_beside_silent_replica }
        };
        let of_job = |(job, replicas): (&str, Vec<&Target<'_>>)| {
            (
                job.to_owned(),
                common_gaps(&replicas, since).into_iter().map(|around| follow(job, &replicas, around)).collect(),
            )
        };
        self.0 = by_job(targets, since).into_iter().map(of_job).collect();
    }

    /// Returns the gaps of some jobs that end after a time, in ms.
    pub(super) fn missed(&self, since: i64) -> Vec<Missed> {
        let of_job = |(job, gaps): (&String, &Vec<Gap>)| {
            let missed = gaps.iter().filter(|gap| gap.around.maxt > since).map(|gap| Missed {
                around: (gap.around.mint, gap.around.maxt),
                job: job.clone(),
                instance: gap.instance.clone(),
                arrived: 0,
            });
            Vec::from_iter(missed)
        };
        self.0.iter().map(of_job).filter(|all| !all.is_empty()).take(WATCHED_JOBS).flatten().collect()
    }

    /// Returns the start of the gaps of an outage, while the backlog of one of them may still begin. Times are in ms.
    ///
    /// Some senders miss scrapes all the time. Their rules must not wait for ever, so their usual gaps do not count. Nor do gaps after the
    /// outage, unless a replica may fill them.
    pub(super) fn awaited_after(&self, outage: TimeRange, now: i64) -> Option<i64> {
        let of_job = |gaps: &Vec<Gap>| {
            let (earlier, own) = gaps.split_at(gaps.partition_point(|gap| gap.around.maxt <= outage.mint));
            let is_usual =
                |gap: &Gap| earlier.iter().filter(|other| other.length() >= gap.length() / 4 * 3).count() >= USUAL_FROM;
            let is_awaited =
                |gap: &Gap| gap.is_beside_silent_replica || gap.around.mint < outage.maxt && !is_usual(gap);
            let mut recent = own.iter().filter(|gap| now - gap.around.maxt < BACKLOG_WITHIN);
            own.first().filter(|_| recent.any(is_awaited)).map(|gap| gap.around.mint)
        };
        self.0.values().filter_map(of_job).min()
    }

    /// Returns the time up to which the backlog has arrived, if one is arriving. Times are in ms.
    pub(super) fn backlog_after(&self, now: i64) -> Option<i64> {
        let arriving =
            self.0.values().flatten().filter(|gap| gap.shrunk.is_some_and(|time| now - time < DROPPED_AFTER));
        arriving.map(|gap| gap.around.mint).min()
    }
}
