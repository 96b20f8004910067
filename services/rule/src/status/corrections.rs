//! The results of a recording rule that differ from the stored ones, because a backlog came too late for these.
//!
//! [`crate::group`] computes them, and the rules that read the series send them along with their queries.

use crate::client::missing_input::MissingInput;
use farview_model::TimeRange;
use farview_rules::Sample;
use farview_storeapi::corrections::Correction;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Maximum number of samples of one rule.
const MAX_SAMPLES: usize = 200_000;

/// Times are evaluation times in ms.
#[derive(Debug, Default)]
pub(crate) struct Corrections {
    /// The samples have the labels with which they are stored.
    by_time: BTreeMap<i64, Vec<Sample>>,
    samples: usize,
    /// For each time, the number of changes that were sent by remote write, and the samples after the last one.
    written: BTreeMap<i64, (u64, Vec<Sample>)>,
    /// The times whose corrections a ruler with remote write still has to send.
    pub(crate) unwritten: Option<TimeRange>,
    /// The time at which the last samples were added.
    added_at: i64,
    /// Held by the task that computes them, so that the readers of a rule do that only once.
    pub(crate) turn: Arc<tokio::sync::Mutex<()>>,
    /// The time up to which late backlogs were added to `unchecked`.
    pub(crate) backlogs_until: i64,
    /// Number of the known times of early results that were added to `unchecked`.
    pub(crate) early_seen: usize,
    /// The times whose stored results may lack a backlog, and have not been computed again.
    pub(crate) unchecked: Option<TimeRange>,
    /// Number of calls of [`Self::add_unchecked`].
    pub(crate) rechecks: u64,
    /// Number of attempts in a row that were interrupted. Each one halves the number of times that are computed at once.
    pub(crate) interruptions: u32,
    pub(crate) waiting: Option<Waiting>,
}

/// The last attempt to compute corrections, if it has lacked data.
#[derive(Debug, Clone)]
pub(crate) struct Waiting {
    pub(crate) missing_inputs: Vec<MissingInput>,
    /// The time of its end, and the time from then until the next attempt. In ms.
    pub(crate) since: i64,
    pub(crate) delay: i64,
}

fn is_same_value(a: &Sample, b: &Sample) -> bool {
    a.value.to_bits() == b.value.to_bits() && a.histogram == b.histogram
}

impl Corrections {
    pub(crate) fn add_unwritten(&mut self, times: TimeRange) {
        self.unwritten = Some(self.unwritten.map_or(times, |known| known.union(times)));
    }

    /// Returns the changes of the [`Self::unwritten`] times since the last call, as samples of [`Correction`].
    pub(crate) fn take_changes(&mut self, first_version: u64) -> Vec<Sample> {
        let Some(times) = self.unwritten.filter(|times| !times.is_empty()) else { return Vec::new() };
        for t in self.by_time.range(times.mint..=times.maxt).map(|(t, _)| *t) {
            self.written.entry(t).or_default();
        }
        let mut changes = Vec::new();
        for (t, (count, written)) in self.written.range_mut(times.mint..=times.maxt) {
            let current = self.by_time.get(t).map_or(&[][..], Vec::as_slice);
            let describe = |sample: &Sample, is_withdrawn| {
                let correction =
                    Correction { version: first_version + *count, is_withdrawn, result: sample.labels.clone() };
                Sample { labels: correction.to_labels(), ..sample.clone() }
            };
            let before = changes.len();
            let mut left = HashMap::<_, _>::from_iter(written.iter().map(|sample| (&sample.labels, sample)));
            let changed =
                current.iter().filter(|new| !left.remove(&new.labels).is_some_and(|old| is_same_value(old, new)));
            changes.extend(changed.map(|sample| describe(sample, false)));
            changes
                .extend(left.into_values().map(|old| describe(&Sample::float(old.labels.clone(), old.t, 0.0), true)));
            if changes.len() > before {
                *count += 1;
                *written = current.to_vec();
            }
        }
        changes
    }

    pub(crate) fn add_unchecked(&mut self, times: TimeRange) {
        self.rechecks += 1;
        self.unchecked = Some(self.unchecked.map_or(times, |known| known.union(times)));
    }

    /// Replaces the corrections of a time. Returns whether it has dropped the oldest ones to make room.
    pub(crate) fn set(&mut self, t: i64, samples: Vec<Sample>, now: i64) -> bool {
        self.added_at = if samples.is_empty() { self.added_at } else { now };
        self.samples += samples.len();
        let replaced = if samples.is_empty() { self.by_time.remove(&t) } else { self.by_time.insert(t, samples) };
        self.samples -= replaced.map_or(0, |samples| samples.len());
        let is_full = self.samples > MAX_SAMPLES;
        while self.samples > MAX_SAMPLES
            && let Some((oldest, samples)) = self.by_time.pop_first()
        {
            self.samples -= samples.len();
            self.written.remove(&oldest);
        }
        is_full
    }

    pub(crate) fn between(&self, first: i64, last: i64) -> impl Iterator<Item = &Sample> {
        self.by_time.range(first..).take_while(move |(t, _)| **t <= last).flat_map(|(_, samples)| samples)
    }

    /// Forgets all corrections if the last ones were made before a time. After a long outage, readers need those of old times.
    pub(crate) fn forget_if_older(&mut self, oldest: i64) {
        if self.added_at < oldest {
            self.by_time.clear();
            self.written.clear();
            self.samples = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_model::Labels;

    #[test]
    fn only_changes_are_written_and_each_one_has_a_higher_version() {
        let sample = |metric, value| Sample::float(Labels::from_pairs([("__name__", metric)]), 1, value);
        let mut corrections = Corrections::default();
        corrections.add_unwritten(TimeRange::new(0, 1));
        let mut changes = |samples| {
            corrections.set(1, samples, 9);
            let all = corrections.take_changes(10).into_iter().filter_map(|one| Correction::from_labels(&one.labels));
            Vec::from_iter(all.map(|one| format!("{} {} {}", one.result.metric_name(), one.version, one.is_withdrawn)))
        };
        assert_eq!(changes(vec![sample("a", 1.0), sample("b", 1.0)]), ["a 10 false", "b 10 false"]);
        assert_eq!(changes(vec![sample("a", 1.0), sample("b", 1.0)]), [""; 0]);
        assert_eq!(changes(vec![sample("b", 2.0)]), ["b 11 false", "a 11 true"]);
        assert_eq!(changes(Vec::new()), ["b 12 true"]);
    }

    #[test]
    fn a_time_has_only_its_last_corrections_and_the_oldest_times_make_room() {
        let samples = |t, count| vec![Sample::float(Labels::empty(), t, 1.0); count];
        let mut corrections = Corrections::default();
        assert!(!corrections.set(1, samples(1, MAX_SAMPLES), 9) && !corrections.set(1, samples(1, 2), 9));
        assert!(!corrections.set(2, samples(2, 3), 9));
        assert_eq!(corrections.between(2, 9).count(), 3);
        assert!(corrections.set(3, samples(3, MAX_SAMPLES - 3), 9));
        assert_eq!(corrections.between(0, 2).count(), 3);
        corrections.forget_if_older(9);
        assert_eq!(corrections.samples, MAX_SAMPLES);
        corrections.forget_if_older(10);
        assert_eq!(corrections.samples, 0);
    }
}
