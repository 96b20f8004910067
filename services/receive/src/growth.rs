//! Finds the series that have caused the growth of a tenant.
//!
//! The newest quarter of its series count as new. A target has grown if it has added more than a quarter to its series. A new target has
//! grown if it has more than twice the series that the targets of its job usually have, so a rollout is no growth.

use farview_head::SeriesRef;
use farview_journal::Growth;
use farview_model::{METRIC_NAME, TimeRange};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// Maximum number of targets that are restricted one by one. If more have grown, the cause is common to all targets.
const MAX_TARGETS: usize = 100;
/// Maximum number of series of a metric whose labels are compared.
const MAX_COMPARED: usize = 2_000;
/// The first samples of series that have always existed are spread over this time, in ms.
const SCRAPE_SPREAD: i64 = 60_000;
/// A target is live if it has a sample within this time before the last one of its tenant, in ms.
const LIVE_FOR: i64 = 90_000;

/// The values of `job`, `instance`, `pod` and `cluster`. The pod is set only without an instance.
type Target<'a> = [&'a str; 4];

/// Series that have grown.
#[derive(Debug, PartialEq)]
pub(crate) struct Cause<'a> {
    /// The labels of their target. Empty for all targets.
    pub(crate) target: Vec<(&'a str, &'a str)>,
    pub(crate) series: Growth,
    /// The label with the most new values, and its metric. The metric is empty if the label is `__name__`.
    pub(crate) label: (String, String),
}

#[derive(Default)]
struct SeriesByAge<'a> {
    old: Vec<SeriesRef<'a>>,
    new: Vec<SeriesRef<'a>>,
}

fn target(series: SeriesRef<'_>) -> Target<'_> {
    let value = |name| series.get(name).unwrap_or_default();
    let instance = value("instance");
    [value("job"), instance, if instance.is_empty() { value("pod") } else { "" }, value("cluster")]
}

fn median(mut sizes: Vec<usize>) -> Option<usize> {
    sizes.sort_unstable();
    sizes.get(sizes.len().checked_sub(1)? / 2).copied()
}

/// Returns the time at which the newest quarter of the series begins.
fn start_of_newest(series: &[SeriesRef<'_>]) -> Option<i64> {
    let mut starts: Vec<i64> = series.iter().map(|one| one.range().mint).collect();
    let rank = starts.len().checked_sub(1)? * 3 / 4;
    Some(*starts.select_nth_unstable(rank).1)
}

/// Returns the number of series whose targets still send samples. Those that a rollout has left without stale markers do not count.
///
/// It takes some time to see that a target has ended. New targets may therefore be the successors of the others of their job, and only the
/// larger part of each job counts. That does not apply to the successors of targets whose series have `ended`.
pub(crate) fn count_live(series: &[SeriesRef<'_>], ended: &[SeriesRef<'_>]) -> usize {
    let mut targets: HashMap<Target<'_>, (usize, TimeRange)> = HashMap::new();
    for one in series {
        let (count, times) = targets.entry(target(*one)).or_insert((0, one.range()));
        *count += 1;
        *times = times.union(one.range());
    }
    let newest = targets.values().map(|(_, times)| times.maxt).max().unwrap_or(0);
    let is_recent = |time: i64| newest.saturating_sub(time) <= LIVE_FOR;
    let mut jobs: HashMap<[&str; 2], Job> = HashMap::new();
    for own @ [job, .., cluster] in ended.iter().filter(|one| is_recent(one.range().maxt)).map(|one| target(*one)) {
        jobs.entry([job, cluster]).or_default().ended += usize::from(!targets.contains_key(&own));
    }
    for ([job, .., cluster], (count, times)) in targets.into_iter().filter(|(_, (_, times))| is_recent(times.maxt)) {
        let job = jobs.entry([job, cluster]).or_default();
        if is_recent(times.mint) { job.new.push((count, times)) } else { job.old += count }
    }
    jobs.values().map(Job::count_live).sum()
}

/// Returns the number of series that agents have left behind when they were replaced by ones with another replica label. `replicas` has the
/// number of active series of each agent, and the times of their samples. One that goes on beside a new one was not replaced.
pub(crate) fn count_replaced(mut replicas: Vec<(usize, TimeRange)>) -> usize {
    replicas.sort_by_key(|(_, times)| times.mint);
    let mut earlier: Vec<(usize, TimeRange)> = Vec::new();
    let mut replaced = 0;
    for (count, times) in replicas {
        let is_predecessor =
            |other: &TimeRange| other.mint + LIVE_FOR < times.mint && other.maxt < times.mint + LIVE_FOR;
        let candidates = earlier.iter().enumerate().filter(|(_, (_, other))| is_predecessor(other));
        if let Some((at, _)) = candidates.min_by_key(|(_, (size, other))| (size.abs_diff(count), other.maxt)) {
            replaced += earlier.swap_remove(at).0.min(count);
        }
        earlier.push((count, times));
    }
    replaced
}

/// The numbers of series of the recent targets of a job.
#[derive(Default)]
struct Job {
    old: usize,
    ended: usize,
    /// Those of each new target, with the times of its samples.
    new: Vec<(usize, TimeRange)>,
}

impl Job {
    fn count_live(&self) -> usize {
        // New targets can replace each other, as in a rollback. Those with a single scrape do not show how long they last.
        let (single, lasting): (Vec<_>, Vec<_>) = self.new.iter().partition(|(_, times)| times.mint == times.maxt);
        let changes =
            |(count, times): &(usize, TimeRange)| [(times.mint, *count as i64), (times.maxt + 1, -(*count as i64))];
        let mut changes = Vec::from_iter(lasting.iter().flat_map(changes));
        changes.sort_unstable();
        let mut sum = 0;
        let at_once = changes.iter().map(|(_, change)| {
            sum += change;
            sum
        });
        let new = single.iter().map(|(count, _)| count).sum::<usize>().max(at_once.max().unwrap_or(0) as usize);
        new.max(self.old + new.min(self.ended))
    }
}

/// Returns the series of the targets that are not new. A rollout can hide that one of these has grown before it.
pub(crate) fn without_new_targets<'a>(series: &[SeriesRef<'a>]) -> Vec<SeriesRef<'a>> {
    let since = start_of_newest(series).unwrap_or(0).saturating_sub(SCRAPE_SPREAD);
    let old: HashSet<_> = series.iter().filter(|one| one.range().mint < since).map(|one| target(*one)).collect();
    series.iter().copied().filter(|one| old.contains(&target(*one))).collect()
}

/// Returns the targets that have grown most, if they have added at least `min_growth` series together. The `ended` series tell the usual
/// size of a job whose targets are all new.
pub(crate) fn grown_targets<'a>(
    series: &[SeriesRef<'a>],
    ended: &[SeriesRef<'a>],
    min_growth: usize,
) -> Vec<Cause<'a>> {
    let oldest = series.iter().map(|one| one.range().mint).min().unwrap_or(0);
    let since = start_of_newest(series).unwrap_or(0).max(oldest.saturating_add(SCRAPE_SPREAD));
    let mut targets: BTreeMap<Target<'a>, SeriesByAge<'a>> = BTreeMap::new();
    for one in series {
        let parts = targets.entry(target(*one)).or_default();
        if one.range().mint < since { &mut parts.old } else { &mut parts.new }.push(*one);
    }
    let mut sizes: HashMap<&str, Vec<usize>> = HashMap::new();
    for ([job, ..], parts) in targets.iter().filter(|(_, parts)| !parts.old.is_empty()) {
        sizes.entry(job).or_default().push(parts.old.len());
    }
    let of_tenant = median(sizes.values().flatten().copied().collect()).unwrap_or(0);
    let mut predecessors: HashMap<Target<'a>, usize> = HashMap::new();
    for one in ended.iter().filter(|one| one.range().mint < since && !sizes.contains_key(target(**one)[0])) {
        *predecessors.entry(target(*one)).or_default() += 1;
    }
    predecessors.into_iter().for_each(|([job, ..], size)| sizes.entry(job).or_default().push(size));
    let usual: HashMap<&str, usize> = sizes.into_iter().filter_map(|(job, all)| Some((job, median(all)?))).collect();
    let has_grown = |([job, ..], parts): &(Target<'a>, SeriesByAge<'a>)| match parts.old.len() {
        0 => parts.new.len() > 2 * usual.get(job).unwrap_or(&of_tenant),
        old => parts.new.len() > old / 4,
    };
    let mut grown: Vec<_> = targets.into_iter().filter(has_grown).collect();
    let largest = grown.iter().map(|(_, parts)| parts.new.len()).max().unwrap_or(0);
    grown.retain(|(_, parts)| parts.new.len() >= largest / 10);
    if grown.iter().map(|(_, parts)| parts.new.len()).sum::<usize>() < min_growth {
        return Vec::new();
    }
    if grown.len() > MAX_TARGETS {
        let old = series.iter().copied().filter(|one| one.range().mint < since).collect();
        let new = grown.into_iter().flat_map(|(_, parts)| parts.new).collect();
        return Vec::from_iter(SeriesByAge { old, new }.common_cause());
    }
    let cause = |([job, instance, pod, cluster], parts): (Target<'a>, SeriesByAge<'a>)| {
        let pod = instance.is_empty().then_some(("pod", pod));
        let cluster = (!cluster.is_empty()).then_some(("cluster", cluster));
        parts.cause([("job", job), ("instance", instance)].into_iter().chain(pod).chain(cluster).collect())
    };
    grown.into_iter().filter_map(cause).collect()
}

/// Returns the cause for a tenant that is too large although no target has grown.
pub(crate) fn of_all_targets<'a>(series: &[SeriesRef<'a>]) -> Option<Cause<'a>> {
    let since = start_of_newest(series)?;
    let (old, new) = series.iter().partition(|one| one.range().mint < since);
    SeriesByAge { old, new }.common_cause()
}

impl<'a> SeriesByAge<'a> {
    /// Describes the new series of many targets. If one job has most of them, for example with an ID in `instance`, the others are spared.
    fn common_cause(mut self) -> Option<Cause<'a>> {
        let mut counts: HashMap<&'a str, usize> = HashMap::new();
        self.new.iter().filter_map(|one| one.get("job")).for_each(|job| *counts.entry(job).or_default() += 1);
        let job = counts.into_iter().find(|(_, count)| count * 2 > self.new.len()).map(|(job, _)| job);
        for part in [&mut self.old, &mut self.new] {
            part.retain(|one| job.is_none() || one.get("job") == job);
        }
        self.cause(Vec::from_iter(job.map(|job| ("job", job))))
    }

    /// Describes the new series as narrowly as possible: as those of one metric, as those of new metrics, or as all.
    fn cause(&self, target: Vec<(&'a str, &'a str)>) -> Option<Cause<'a>> {
        let mut metrics: HashMap<&str, Vec<SeriesRef<'a>>> = HashMap::new();
        self.new.iter().for_each(|one| metrics.entry(one.metric_name()).or_default().push(*one));
        let (metric, largest) = metrics.iter().max_by_key(|(name, all)| (all.len(), Reverse(**name)))?;
        let label = ((*metric).to_owned(), most_varied(largest));
        if largest.len() * 2 >= self.new.len() {
            let series = Growth::Label { metric: label.0.clone(), label: label.1.clone() };
            return Some(Cause { target, series, label });
        }
        let known: BTreeSet<&str> = self.old.iter().map(|one| one.metric_name()).collect();
        let in_new_metrics: usize =
            metrics.iter().filter(|(name, _)| !known.contains(*name)).map(|(_, all)| all.len()).sum();
        if in_new_metrics * 2 < self.new.len() || metrics.len() < largest.len() {
            return Some(Cause { target, series: Growth::Names(BTreeSet::new()), label });
        }
        let series = Growth::Names(known.into_iter().map(str::to_owned).collect());
        Some(Cause { target, series, label: (String::new(), METRIC_NAME.to_owned()) })
    }
}

/// Returns the label with the most values.
fn most_varied(series: &[SeriesRef<'_>]) -> String {
    let mut values: BTreeMap<&str, HashSet<&str>> = BTreeMap::new();
    for (name, value) in series.iter().step_by(series.len().div_ceil(MAX_COMPARED)).flat_map(|one| one.pairs()) {
        values.entry(name).or_default().insert(value);
    }
    values.iter().max_by_key(|(_, values)| values.len()).map_or(METRIC_NAME, |(name, _)| name).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_head::record::{RecordWriter, key};
    use farview_head::{Head, Selection, point};
    use farview_model::{Labels, Slots, TimeRange};
    use std::ops::Range;

    const LATER: i64 = 600_000;

    /// Returns series of some pods with a sample at one time. `metric` gives the name for each value of the label `id`.
    fn pods(pods: Range<usize>, ids: Range<usize>, time: i64, metric: fn(usize) -> String) -> Vec<(Labels, i64)> {
        let labels = |pod: usize, id| [(METRIC_NAME, metric(id)), ("pod", pod.to_string()), ("id", id.to_string())];
        pods.flat_map(|pod| ids.clone().map(move |id| (Labels::from_pairs(labels(pod, id)), time))).collect()
    }

    fn requests(_: usize) -> String {
        "requests".to_owned()
    }

    fn select(parts: &[Vec<(Labels, i64)>]) -> Selection {
        let head = Head::new(0);
        let mut out = RecordWriter::new(&Labels::empty());
        for (labels, time) in parts.iter().flatten() {
            let mut points = Vec::new();
            point::put_sample(&mut points, *time, 0, 1.0);
            out.series(&key(labels), &points);
        }
        head.add(0, &out.finish(), Slots::ALL).unwrap();
        head.streams()[0].select(&[], TimeRange::ALL, Slots::ALL)
    }

    #[test]
    fn a_larger_rollout_at_the_same_time_is_not_the_cause() {
        let old = pods(0..300, 0..10, 0, requests);
        let all = select(&[old, pods(300..360, 0..10, LATER, requests), pods(7..8, 10..400, LATER, requests)]);
        let causes = grown_targets(&Vec::from_iter(all.iter()), &[], 100);
        let series = Growth::Label { metric: "requests".to_owned(), label: "id".to_owned() };
        assert_eq!((causes.len(), &causes[0].series), (1, &series));
        assert_eq!(causes[0].target, [("job", ""), ("instance", ""), ("pod", "7")]);
    }

    #[test]
    fn a_rollout_without_stale_markers_is_no_growth() {
        let all = select(&[pods(0..100, 0..10, 0, requests), pods(100..200, 0..10, LATER, requests)]);
        let all = Vec::from_iter(all.iter());
        assert_eq!((grown_targets(&all, &[], 1).len(), count_live(&all, &[])), (0, 1_000));
    }

    #[test]
    fn an_agent_with_a_new_name_replaces_one_that_does_not_go_on() {
        let replaced = |old: &[i64], until: i64| {
            let old = old.iter().map(|last| (700, TimeRange::new(0, *last)));
            count_replaced(old.chain([(600, TimeRange::new(LATER, until))]).collect())
        };
        assert_eq!(replaced(&[LATER, LATER], LATER), 600);
        assert_eq!(replaced(&[LATER, 2 * LATER], 2 * LATER), 600);
        assert_eq!(replaced(&[2 * LATER], 2 * LATER), 0);
        assert_eq!(count_replaced(vec![(700, TimeRange::new(0, 0)), (700, TimeRange::new(1, 1))]), 0);
    }

    #[test]
    fn the_successor_of_the_only_target_of_a_job_may_have_its_size() {
        let large = |pod: usize, time: i64| {
            let all = pods(pod..pod + 1, 0..400, time, requests).into_iter();
            Vec::from_iter(all.map(|(labels, time)| (labels.with(&Labels::from_pairs([("job", "large")])), time)))
        };
        let active = select(&[pods(0..3, 0..10, 0, requests), large(9, LATER)]);
        let ended = select(&[large(8, 0)]);
        let count = |ended: &[SeriesRef<'_>]| grown_targets(&Vec::from_iter(active.iter()), ended, 100).len();
        assert_eq!([count(&[]), count(&Vec::from_iter(ended.iter()))], [1, 0]);
    }

    #[test]
    fn new_targets_are_added_to_the_others_only_when_those_go_on() {
        let count = |times: &[i64]| {
            let old = [0].iter().chain(times).map(|time| pods(0..7, 0..10, *time, requests));
            let new = times.iter().map(|time| pods(7..11, 0..10, *time, requests));
            count_live(&Vec::from_iter(select(&Vec::from_iter(old.chain(new))).iter()), &[])
        };
        assert_eq!([count(&[LATER]), count(&[LATER, LATER + 2 * LIVE_FOR])], [70, 110]);
    }

    #[test]
    fn a_rollback_without_stale_markers_needs_no_room() {
        let scrapes =
            [(0, 0), (0, LATER), (1, LATER + 15_000), (1, LATER + 30_000), (2, LATER + 45_000), (2, LATER + 60_000)];
        for count in [5, 6] {
            let all = scrapes[..count].iter().map(|(set, time)| pods(set * 8..set * 8 + 8, 0..10, *time, requests));
            assert_eq!(count_live(&Vec::from_iter(select(&Vec::from_iter(all)).iter()), &[]), 80);
        }
    }

    #[test]
    fn an_id_in_the_names_of_metrics_is_one_cause() {
        let all = select(&[pods(0..300, 0..10, 0, requests), pods(0..1, 0..1_000, LATER, |id| format!("job_{id}"))]);
        let causes = grown_targets(&Vec::from_iter(all.iter()), &[], 100);
        assert_eq!((causes.len(), &causes[0].series), (1, &Growth::Names(["requests".to_owned()].into())));
    }

    #[test]
    fn growth_in_very_many_targets_is_one_cause_for_all_of_them() {
        let all = select(&[pods(0..300, 0..10, 0, requests), pods(0..300, 10..400, LATER, requests)]);
        let causes = grown_targets(&Vec::from_iter(all.iter()), &[], 100);
        assert_eq!((causes.len(), causes[0].target.len(), &*causes[0].label.1), (1, 0, "id"));
    }

    #[test]
    fn an_id_in_the_instances_of_a_job_counts_at_once_and_spares_the_other_jobs() {
        let of_job = |job: &'static str, instances: usize, time: i64| {
            let labels =
                |at: usize| [(METRIC_NAME, "m".to_owned()), ("job", job.to_owned()), ("instance", at.to_string())];
            Vec::from_iter((0..instances).map(|at| (Labels::from_pairs(labels(at)), time)))
        };
        let all = select(&[of_job("good", 600, 0), of_job("good", 600, LATER), of_job("bad", 450, LATER)]);
        let all = Vec::from_iter(all.iter());
        let cause = of_all_targets(&all).unwrap();
        assert_eq!((count_live(&all, &[]), cause.target, &*cause.label.1), (1_050, vec![("job", "bad")], "instance"));
    }
}
