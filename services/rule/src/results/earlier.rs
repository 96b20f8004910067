//! Keeps a time from getting results under two sets of labels when a process evaluates it again.
//!
//! Results are stored before the progress of their group. A process that is killed during a catch-up has therefore stored more than its
//! progress tells, and the next one evaluates these times again. That is harmless unless the labels have changed. So the next process reads
//! at which times the series have samples, and leaves these times to them.
//!
//! For example, the progress is 12:00, and `x{team="a"}` has samples up to 12:20. The next process has the label `team="b"`. It stores
//! nothing up to 12:20. At 12:21, it ends the old series and begins the new one.
//!
//! The invariant: a result is left out only if that time has a stored result which depends on the same missing sources.

use crate::results::old_series::OldSeries;
use farview_model::{Labels, Samples, TimeRange, is_stale_nan};
use farview_rules::{AffectedResults, Sample};
use std::collections::{HashMap, HashSet};

/// Maximum number of sets of missing results that are told apart.
const MAX_OUTAGES: usize = 1_000;

/// The recorded series that a previous process has stored for times which may be evaluated again.
#[derive(Debug, Clone, Default)]
pub(crate) struct EarlierResults {
    /// The labels of that process.
    pub(super) external: Labels,
    /// Whether this process has other ones.
    pub(super) is_relabelled: bool,
    /// The names of the labels that `series` lack.
    pub(super) ignored: Vec<String>,
    /// The periods in which each series has a sample in every interval.
    pub(super) series: HashMap<Labels, Vec<TimeRange>>,
    /// The time of the last sample, in ms.
    pub(super) until: i64,
    /// The results that depend on each source which has been missing.
    pub(super) outages: Vec<AffectedResults>,
}

/// Returns the periods in which there is a sample in every interval.
pub(super) fn periods(samples: &Samples, interval: i64) -> Vec<TimeRange> {
    let mut periods: Vec<TimeRange> = Vec::new();
    for (time, _) in samples.timestamps.iter().zip(&samples.values).filter(|(_, value)| !is_stale_nan(**value)) {
        match periods.last_mut().filter(|last| time - last.maxt <= interval) {
            Some(last) => last.maxt = *time,
            None => periods.push(TimeRange::new(*time, *time)),
        }
    }
    periods
}

impl EarlierResults {
    /// Returns the series of one metric, if there are any.
    pub(crate) fn of_metric(&self, name: &str) -> Option<Box<Self>> {
        let own = self.series.iter().filter(|(labels, _)| labels.metric_name() == name);
        let series = HashMap::from_iter(own.map(|(labels, periods)| (labels.clone(), periods.clone())));
        let until = series.values().flatten().map(|period| period.maxt).max()?;
        let external = self.external.clone();
        Some(Box::new(Self { external, ignored: self.ignored.clone(), series, until, outages: Vec::new(), ..*self }))
    }

    /// Returns whether the results for a time can meet these. Both arguments are in ms.
    pub(crate) fn reach(&self, time: i64, interval: i64) -> bool {
        time - interval <= self.until
    }

    /// Notes results that are stored independently of the others, because their data were missing.
    pub(crate) fn add_outages(&mut self, affected: &AffectedResults) {
        for pattern in affected.patterns() {
            if self.outages.len() < MAX_OUTAGES && !self.outages.iter().any(|known| known.patterns()[0] == *pattern) {
                self.outages.push(AffectedResults::from_iter([pattern.clone()]));
            }
        }
    }

    /// Returns the outages that affect a series. Results with the same ones are always stored together.
    fn outages_of(&self, labels: &Labels) -> Vec<usize> {
        (0..self.outages.len()).filter(|at| self.outages[*at].affects(labels)).collect()
    }

    fn period(&self, labels: &Labels, times: TimeRange) -> Option<TimeRange> {
        self.series.get(labels)?.iter().find(|period| period.overlaps(times)).copied()
    }

    fn key(&self, sample: &Sample) -> Labels {
        sample.labels.without(|name| self.ignored.iter().any(|ignored| ignored == name))
    }

    /// Returns the outages of the `results` that are stored under other labels in an interval.
    fn stored_otherwise(
        &self,
        results: &HashSet<Labels>,
        times: TimeRange,
        is_own: impl Fn(&Labels) -> bool,
    ) -> HashSet<Vec<usize>> {
        let mut others = HashMap::new();
        for labels in self.series.keys().filter(|labels| !results.contains(*labels) && is_own(labels)) {
            if let Some(period) = self.period(labels, times) {
                let since = others.entry(self.outages_of(labels)).or_insert(period.mint);
                *since = period.mint.min(*since);
            }
        }
        // A series that has existed beside the stored ones does not replace them. They may be those of a rule that was removed.
        for labels in results.iter().filter(|labels| self.period(labels, times).is_none()) {
            let outages = self.outages_of(labels);
            if others
                .get(&outages)
                .is_some_and(|since| self.period(labels, TimeRange::new(*since, times.maxt)).is_some())
            {
                others.remove(&outages);
            }
        }
        others.into_keys().collect()
    }

    /// Replaces the results for a time by stale markers if they are stored under other labels. Returns the markers for the old series that
    /// the remaining ones replace. `is_own` is false for the series of other rules with the same name. Times are in ms.
    pub(crate) fn remove_repeated(
        &self,
        samples: &mut Vec<Sample>,
        (time, interval): (i64, i64),
        is_own: impl Fn(&Labels) -> bool,
    ) -> OldSeries {
        let times = TimeRange::new(time, time + interval - 1);
        let results =
            samples.iter().filter(|sample| !is_stale_nan(sample.value)).map(|sample| self.key(sample)).collect();
        let stored_otherwise = self.stored_otherwise(&results, times, &is_own);
        let mut written = HashSet::new();
        let mut written_outages = HashSet::new();
        samples.retain_mut(|sample| {
            let key = self.key(sample);
            let outages = self.outages_of(&key);
            let stored = self.period(&key, times);
            let is_stored = stored.is_some();
            written.insert(key);
            if is_stale_nan(sample.value) {
                return self.is_relabelled || !is_stored;
            }
            let is_repeated = if is_stored { self.is_relabelled } else { stored_otherwise.contains(&outages) };
            if is_repeated {
                // The series may have begun in a gap before this time.
                *sample = Sample::stale(sample.labels.clone(), time - 1);
            } else {
                written_outages.insert(outages);
            }
            // A group with other times has a sample of the series in this interval.
            is_repeated || stored.is_none_or(|period| (period.maxt - time) % interval == 0)
        });
        let has_ended = |labels: &&Labels| {
            self.period(labels, TimeRange::new(time - interval, time - 1)).is_some()
                && self.period(labels, times).is_none()
                && if written.contains(*labels) { self.is_relabelled } else { is_own(labels) }
                && written_outages.contains(&self.outages_of(labels))
        };
        let markers = self.series.keys().filter(has_ended).map(|labels| Sample::stale(labels.clone(), time - 1));
        OldSeries {
            external: self.external.clone(),
            markers: markers.collect(),
            written_until: i64::MIN,
            is_renamed: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_rules::Pattern;

    fn labels(name: &str) -> Labels {
        Labels::from_pairs(["cluster", "team"].into_iter().zip(name.split('/')))
    }

    /// The cluster `west` has been missing.
    fn earlier(periods: &[(&str, i64, i64)]) -> EarlierResults {
        let mut earlier = EarlierResults::default();
        for (name, first, last) in periods {
            earlier.series.entry(labels(name)).or_default().push(TimeRange::new(*first, *last));
        }
        let west = Pattern { labels: labels("west"), is_exact: true, source: "west".into() };
        earlier.add_outages(&AffectedResults::from_iter([west]));
        earlier
    }

    /// Returns the results that are stored for a time, and the old series that end.
    fn evaluate(earlier: &EarlierResults, time: i64, results: &[&str]) -> [String; 2] {
        let mut samples = Vec::from_iter(results.iter().map(|name| Sample::float(labels(name), time, 1.0)));
        let ended = earlier.remove_repeated(&mut samples, (time, 10), |_| true);
        samples.retain(|sample| !is_stale_nan(sample.value));
        let name = |sample: &Sample| Vec::from_iter(sample.labels.iter().map(|(_, value)| value)).join("/");
        [samples, ended.markers].map(|all| Vec::from_iter(all.iter().map(name)).join(" "))
    }

    #[test]
    fn each_cluster_changes_its_labels_where_its_results_end() {
        for (is_relabelled, [east, west]) in [(false, ["east/b", "west/b"]), (true, ["east/a", "west/a"])] {
            let stored = earlier(&[("east/a", 0, 50), ("west/a", 0, 20), ("west/a", 50, 60)]);
            let stored = EarlierResults { is_relabelled, ..stored };
            assert_eq!(
                [20, 30, 40, 50, 60].map(|time| evaluate(&stored, time, &[east, west])),
                [["", ""], [west, "west/a"], [west, ""], ["", ""], [east, "east/a"]]
            );
        }
    }

    #[test]
    fn an_unchanged_rule_completes_its_results() {
        assert_eq!(evaluate(&earlier(&[("east/a", 0, 50)]), 50, &["east/a", "east/b"]), ["east/a east/b", ""]);
        assert_eq!(evaluate(&earlier(&[("east/a", 0, 50)]), 49, &["east/a", "east/b"]), ["east/b", ""]);
    }

    #[test]
    fn a_series_replaces_its_successor_but_not_one_that_existed_beside_it() {
        assert_eq!(evaluate(&earlier(&[("east/a", 0, 10), ("east/b", 20, 50)]), 30, &["east/a"]), ["", ""]);
        assert_eq!(evaluate(&earlier(&[("east/a", 0, 10), ("east/b", 0, 50)]), 30, &["east/a"]), ["east/a", ""]);
    }
}
