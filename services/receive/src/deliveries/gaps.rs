//! Follows a backlog that arrives beside new scrapes.
//!
//! Prometheus sends each series in order of time, so its last sample tells how far it has come. vmagent and Fluent Bit can send the present
//! at once, and the outage beside it. Their `up` then has a gap that shrinks. The gap of a sender that has lost its queue does not.
//!
//! For example, `up` has arrived until 12:00 and from 12:30 on. A second later, it has arrived until 12:01. The sender has a backlog.
//!
//! The invariant: a gap counts as a backlog only if it has shrunk within [`DROPPED_AFTER`].

use super::scrapes::{MAX_JOBS, interval_of};
use super::targets::Target;
use super::times::{DROPPED_AFTER, MIN_PAUSE};
use farview_head::record::SeriesId;
use farview_model::{Labels, TimeRange};
use std::collections::BTreeMap;

/// Scrapes of a job that no replica has delivered.
pub(super) struct Gap {
    /// The times of the scrapes around them.
    pub(super) around: TimeRange,
    /// The series that lack them, with their external labels.
    pub(super) series: Vec<(Labels, SeriesId)>,
    /// The last time at which it has shrunk, in ms.
    shrunk: Option<i64>,
}

/// The gaps of a sender, by job.
#[derive(Default)]
pub(super) struct Gaps(BTreeMap<String, Vec<Gap>>);

/// Returns the gaps that the replicas of a target have in common after a time, in ms.
fn common_gaps(replicas: &[&Target<'_>], since: i64) -> Vec<TimeRange> {
    let interval = replicas.iter().filter_map(|target| interval_of(target)).max().unwrap_or(MIN_PAUSE);
    let mut times =
        Vec::from_iter(replicas.iter().flat_map(|target| target.times(TimeRange::new(since, target.last()))));
    times.sort_unstable();
    let all = times.array_windows().filter(|[a, b]| b - a > interval + interval / 2);
    all.map(|[a, b]| TimeRange::new(*a, *b)).collect()
}

impl Gaps {
    /// Reads the gaps after a time from the oldest target that each replica has of each job. Times are in ms.
    pub(super) fn update(&mut self, targets: &[Target<'_>], since: i64, now: i64) {
        let mut going =
            Vec::from_iter(targets.iter().filter(|target| !target.series.has_ended() && target.last() > since));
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
        let follow = |job: &str, replicas: &[&Target<'_>], around: TimeRange| {
            let mut earlier = self.0.get(job).into_iter().flatten();
            let shrunk =
                earlier.find(|gap| gap.around.mint < around.maxt && around.mint < gap.around.maxt).and_then(|gap| {
                    let is_smaller = gap.around != around && gap.around.union(around) == gap.around;
                    if is_smaller { Some(now) } else { gap.shrunk }
                });
            let series = replicas.iter().map(|target| (target.stream.external().clone(), target.series.id())).collect();
            Gap { around, series, shrunk }
        };
        let of_job = |(job, replicas): (&str, Vec<&Target<'_>>)| {
            (
                job.to_owned(),
                common_gaps(&replicas, since).into_iter().map(|around| follow(job, &replicas, around)).collect(),
            )
        };
        self.0 = jobs.into_iter().map(of_job).collect();
    }

    pub(super) fn into_all(self) -> impl Iterator<Item = Gap> {
        self.0.into_values().flatten()
    }

    /// Returns the time up to which the backlog has arrived, if one is arriving. Times are in ms.
    pub(super) fn backlog_after(&self, now: i64) -> Option<i64> {
        let arriving =
            self.0.values().flatten().filter(|gap| gap.shrunk.is_some_and(|time| now - time < DROPPED_AFTER));
        arriving.map(|gap| gap.around.mint).min()
    }
}
