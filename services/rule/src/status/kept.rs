//! The last results of a rule that other rules read.
//!
//! Rules read each other's results through a query service. That fails for two kinds of results: those that wait for their destination, and
//! provisional ones, which are never stored. The reader therefore sends both along with its query. For example, while a cluster is away,
//! `sum(errors)` is not recorded. An alert on the recorded series gets the sum of the other clusters, and may begin with it.
//! For a reader in another ruler, the query service fetches these results.
//!
//! Provisional results are only returned for a gap. The reader lacks data for that gap, so its own results are provisional too.

use super::gaps::Gap;
use farview_model::{Labels, Series, is_stale_nan};
use farview_rules::Sample;
use std::collections::{BTreeMap, HashSet, VecDeque};

/// Maximum number of samples of one rule.
const MAX_SAMPLES: usize = 100_000;
/// Maximum number of samples of all rules that only other rulers may read.
const MAX_FOR_OTHERS: usize = 500_000;
/// Results within this time before the last one are kept while the destination works, in ms. Queries may not have got them when it fails.
const RECENT: i64 = 30_000;

/// The results for one evaluation time.
#[derive(Debug)]
struct Evaluation {
    t: i64,
    samples: Vec<Sample>,
    is_provisional: bool,
}

/// Times are evaluation times in ms.
#[derive(Debug, Default)]
pub(crate) struct Kept {
    /// In order of time.
    evaluations: VecDeque<Evaluation>,
    samples: usize,
    /// The series of the last results that are known to be stored.
    stored: Vec<Labels>,
    /// The last time whose results were removed although they may not be stored.
    pub(crate) lost_until: Option<i64>,
    /// The last time whose results were removed for any reason, unless they were provisional.
    pub(crate) removed_until: Option<i64>,
}

impl Kept {
    /// Provisional results replace earlier ones for the same time, which may have lacked the results of other rules.
    pub(crate) fn add(&mut self, t: i64, samples: Vec<Sample>, is_provisional: bool) {
        self.samples += samples.len();
        let at = self.evaluations.partition_point(|other| other.t <= t);
        let mut same_time = self.evaluations.range_mut(..at).rev().take_while(|other| other.t == t);
        if let Some(earlier) = same_time.find(|other| is_provisional && other.is_provisional) {
            self.samples -= std::mem::replace(&mut earlier.samples, samples).len();
            return;
        }
        self.evaluations.insert(at, Evaluation { t, samples, is_provisional });
    }

    /// Removes the results before `oldest`, and those that are stored. `is_behind` tells that the destination fails.
    /// `shared_by` is the number of rules that share [`MAX_FOR_OTHERS`], or 1.
    pub(crate) fn trim(&mut self, oldest: i64, is_behind: bool, shared_by: usize) {
        let limit = MAX_SAMPLES.min(MAX_FOR_OTHERS / shared_by);
        if !is_behind {
            let last = self.evaluations.back().map_or(0, |last| last.t);
            let is_stored = |one: &Evaluation| !one.is_provisional && last - one.t > RECENT;
            if let Some(removed) = self.evaluations.iter_mut().rfind(|one| is_stored(one)) {
                self.removed_until = self.removed_until.max(Some(removed.t));
                self.stored = std::mem::take(&mut removed.samples).into_iter().map(|sample| sample.labels).collect();
            }
            self.evaluations.retain(|one| !is_stored(one));
            self.samples = self.evaluations.iter().map(|one| one.samples.len()).sum();
            self.lost_until = None;
        }
        while let Some(first) = self.evaluations.front() {
            let is_last = self.evaluations.back().is_some_and(|last| last.t == first.t);
            if is_last || first.t >= oldest && self.samples <= limit {
                break;
            }
            self.samples -= first.samples.len();
            self.lost_until = self.lost_until.max((is_behind && !first.is_provisional).then_some(first.t));
            self.removed_until = self.removed_until.max((!first.is_provisional).then_some(first.t));
            self.evaluations.pop_front();
        }
    }

    /// Notes that the destination has accepted the results before a time.
    pub(crate) fn note_stored_before(&mut self, t: i64) {
        if let Some(last) = self.evaluations.iter().rfind(|one| !one.is_provisional && one.t < t) {
            self.stored = last.samples.iter().map(|sample| sample.labels.clone()).collect();
        }
    }

    /// Removes the results up to a time, because another process has stored its own, or the rule did not exist.
    pub(crate) fn remove_until(&mut self, last: i64) {
        self.evaluations.retain(|one| one.is_provisional || one.t > last);
        self.samples = self.evaluations.iter().map(|one| one.samples.len()).sum();
    }

    /// Returns the first time whose results it has.
    pub(crate) fn first(&self) -> Option<i64> {
        self.evaluations.iter().find(|one| !one.is_provisional).map(|one| one.t)
    }

    /// Returns the samples from the time `first` on that were handed to the destination.
    pub(crate) fn written(&self, first: i64) -> impl Iterator<Item = &Sample> {
        self.evaluations.iter().filter(move |one| !one.is_provisional && one.t >= first).flat_map(|one| &one.samples)
    }

    /// Returns the series of [`Self::written`] that the destination did not have before it began to refuse results. Limits refuse only new series.
    pub(crate) fn new_series(&self, first: i64) -> impl Iterator<Item = &Labels> {
        let mut known = HashSet::<&Labels>::from_iter(&self.stored);
        self.written(first).map(|sample| &sample.labels).filter(move |labels| known.insert(labels))
    }

    /// Returns the provisional samples from the time `first` on for the results that a gap lacks.
    pub(crate) fn provisional<'a>(&'a self, first: i64, gap: &'a Gap) -> impl Iterator<Item = &'a Sample> {
        let times = gap.first.max(first)..=gap.last;
        let own = self.evaluations.iter().filter(move |one| one.is_provisional && times.contains(&one.t));
        own.flat_map(|one| &one.samples).filter(|sample| gap.affected.affects(&sample.labels))
    }

    /// Returns the samples of the last provisional evaluation.
    pub(crate) fn last_provisional(&self) -> &[Sample] {
        self.evaluations.iter().rfind(|one| one.is_provisional).map_or(&[], |one| &one.samples)
    }
}

/// Returns samples as series with the labels that they get in their destination.
pub(crate) fn as_series(samples: &[Sample], stored_labels: impl Fn(&Labels) -> Option<Labels>) -> Vec<Series> {
    let mut by_labels: BTreeMap<&Labels, BTreeMap<i64, &Sample>> = BTreeMap::new();
    for sample in samples {
        let known = by_labels.entry(&sample.labels).or_default().entry(sample.t).or_insert(sample);
        // Another rule has taken over the series.
        if is_stale_nan(known.value) {
            *known = sample;
        }
    }
    let series = |(labels, samples): (&Labels, BTreeMap<i64, &Sample>)| {
        let labels = stored_labels(labels)?;
        let mut series = Series { labels, ..Series::default() };
        for (t, sample) in samples {
            match &sample.histogram {
                Some(histogram) => series.histograms.push((t, histogram.clone())),
                None => {
                    series.timestamps.push(t);
                    series.values.push(sample.value);
                }
            }
        }
        Some(series)
    };
    by_labels.into_iter().filter_map(series).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_rules::AffectedResults;

    fn kept(is_provisional: bool) -> Kept {
        let mut kept = Kept::default();
        for t in (0..10).map(|minute| minute * 60_000) {
            kept.add(t, vec![Sample::float(Labels::empty(), t, 1.0)], is_provisional);
        }
        kept
    }

    #[test]
    fn many_rules_share_the_memory_and_keep_their_last_results() {
        for (rules, expected) in [(MAX_FOR_OTHERS / 3, 3), (2 * MAX_FOR_OTHERS, 1)] {
            let mut kept = kept(false);
            kept.trim(0, true, rules);
            assert_eq!(kept.written(0).count(), expected);
        }
    }

    #[test]
    fn results_stay_while_the_destination_fails_and_a_loss_is_known() {
        let mut kept = kept(false);
        kept.trim(120_000, true, 1);
        assert_eq!((kept.written(0).count(), kept.lost_until), (8, Some(60_000)));
        kept.trim(120_000, false, 1);
        assert_eq!((kept.written(0).count(), kept.lost_until), (1, None));
    }

    #[test]
    fn series_that_were_stored_before_a_refusal_are_not_new() {
        let mut kept = kept(false);
        kept.trim(0, false, 1);
        let new = Labels::from_pairs([("id", "new")]);
        for t in [600_000, 660_000] {
            kept.add(t, [Labels::empty(), new.clone()].map(|labels| Sample::float(labels, t, 1.0)).into(), false);
            kept.trim(0, true, 1);
        }
        assert_eq!(Vec::from_iter(kept.new_series(0)), [&new]);
        kept.note_stored_before(660_000);
        assert_eq!(kept.new_series(0).count(), 0);
    }

    #[test]
    fn provisional_results_are_returned_only_for_a_gap() {
        let mut kept = kept(true);
        kept.trim(0, false, 1);
        let gap = Gap::new(60_000, 180_000, AffectedResults::total("west"));
        assert_eq!((kept.written(0).count(), kept.provisional(0, &gap).count()), (0, 3));
    }
}
