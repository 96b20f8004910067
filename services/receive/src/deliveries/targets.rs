//! Finds the scrape targets of a stream.
//!
//! An agent writes `up` and four series `scrape_*` for each scrape, all with the same labels and time. They are spread over its queues and
//! over the slots of the receivers. So a member sees most targets although it has only some slots, and a series that is behind the others
//! shows a queue that is stuck.

use super::times::{MAX_INTERVAL, MAX_SKEW, MIN_PAUSE, QUEUE_SPREAD, is_plausible};
use farview_head::record::SeriesId;
use farview_head::{Selection, SeriesRef, Stream};
use farview_model::{Labels, METRIC_NAME, Matcher, Samples, Slots, TimeRange, is_stale_nan};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

pub(super) const OF_SCRAPES: [&str; 5] = [
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
];
/// The metrics that all probers of the blackbox exporter have.
const OF_PROBES: [&str; 4] =
    ["probe_success", "probe_duration_seconds", "probe_dns_lookup_time_seconds", "probe_ip_protocol"];
/// The beginnings of the names of the metrics that agents have about themselves.
const OF_AGENTS: [&str; 4] = ["prometheus_", "vmagent_", "alloy_", "otelcol_"];

/// The labels of a sender, and the name of its shard or an empty string.
pub(super) type Key = (Labels, String);

/// The targets of each sender.
pub(super) type Targets<'a> = BTreeMap<Key, Vec<Target<'a>>>;

#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) stream: &'a Stream,
    /// The series with its newest scrape.
    pub(super) series: SeriesRef<'a>,
    /// The last sample of a series that has stopped although the scrapes go on, in ms.
    pub(super) behind: Option<i64>,
    /// Whether its job consists of probes, which often come from the agent of another cluster.
    pub(super) is_probe: bool,
    /// Whether another replica of its sender has stopped, and may deliver the scrapes that this one misses.
    pub(super) has_silent_replica: bool,
    /// Its series in the order of [`OF_SCRAPES`], as far as this member has them.
    all: [Option<SeriesRef<'a>>; 5],
    id: SeriesId,
    key: u64,
    last: i64,
}

/// Returns the targets of each replica of a sender.
pub(super) fn by_replica<'t, 'a>(all: &'t [Target<'a>]) -> Vec<Vec<&'t Target<'a>>> {
    let mut replicas: BTreeMap<&Labels, Vec<&Target<'a>>> = BTreeMap::new();
    all.iter().for_each(|target| replicas.entry(target.stream.external()).or_default().push(target));
    replicas.into_values().collect()
}

/// Returns the times of the scrapes of each replica of a sender.
pub(super) fn replica_times<'a>(all: &[Target<'a>]) -> BTreeMap<&'a Labels, TimeRange> {
    let mut replicas: BTreeMap<&Labels, TimeRange> = BTreeMap::new();
    for target in all.iter().filter(|target| !target.series.has_ended()) {
        let times = replicas.entry(target.stream.external()).or_insert(TimeRange::EMPTY);
        *times = times.union(TimeRange::new(target.first(), target.last));
    }
    replicas
}

/// Sets [`Target::has_silent_replica`] for the targets of a sender.
pub(super) fn note_silent_replicas(all: &mut [Target<'_>]) {
    let oldest = replica_times(all).values().map(|times| times.maxt).min();
    for target in all {
        target.has_silent_replica = oldest.is_some_and(|last| target.last - last > MIN_PAUSE);
    }
}

pub(super) fn samples_of(stream: &Stream, series: &SeriesId, range: TimeRange) -> Samples {
    let mut samples = Samples::default();
    for chunk in stream.chunks(series, range).iter().flatten().filter_map(|chunk| chunk.raw()) {
        // Queries report a chunk that cannot be decoded.
        let _ = chunk.decode(range, &mut samples);
    }
    samples
}

/// Returns the times of the samples of a series in ms, in order. Each has whether it is a stale marker.
pub(super) fn sample_times(stream: &Stream, series: &SeriesId, range: TimeRange) -> Vec<(i64, bool)> {
    let samples = samples_of(stream, series, range);
    let floats = samples.timestamps.iter().zip(&samples.values).map(|(time, value)| (*time, is_stale_nan(*value)));
    let mut all = Vec::from_iter(floats.chain(samples.histogram_timestamps.iter().map(|time| (*time, false))));
    all.retain(|(time, _)| is_plausible(*time));
    all.sort_unstable();
    all
}

/// Returns the usual time between two of some [`sample_times`], in ms.
pub(super) fn median_interval(times: &[(i64, bool)]) -> Option<i64> {
    let mut intervals = Vec::from_iter(times.array_windows().map(|[a, b]| b.0 - a.0));
    intervals.sort_unstable();
    intervals.get(intervals.len().saturating_sub(1) / 2).copied()
}

/// Returns whether nearly all of some [`sample_times`] have this `interval`, in ms. The gaps of other series do not show missing samples.
pub(super) fn is_regular(times: &[(i64, bool)], interval: i64) -> bool {
    let unusual = times.array_windows().filter(|[a, b]| !a.1 && (b.0 - a.0 - interval).abs() > interval / 4).count();
    unusual <= 1 + times.len() / 5
}

/// Returns the time of the last sample that is not from the future, if there is one. Times are in ms.
fn last_until(stream: &Stream, series: SeriesRef<'_>, now: i64) -> i64 {
    let last = series.range().maxt;
    let since = |mint| samples_of(stream, &series.id(), TimeRange::new(mint, now + MAX_SKEW)).timestamps.pop();
    if last <= now + MAX_SKEW { last } else { since(now - MAX_INTERVAL).or_else(|| since(i64::MIN)).unwrap_or(last) }
}

impl<'a> Target<'a> {
    pub(super) fn job(&self) -> &'a str {
        self.series.get("job").unwrap_or_default()
    }

    pub(super) fn instance(&self) -> &'a str {
        self.series.get("instance").unwrap_or_default()
    }

    /// Returns the time of its first scrape in memory, in ms.
    pub(super) fn first(&self) -> i64 {
        self.series.range().mint
    }

    /// Returns the time of its last scrape, in ms.
    pub(super) fn last(&self) -> i64 {
        self.last
    }

    /// Returns whether its last scrape up to a time in ms has succeeded, if this member can tell.
    pub(super) fn was_up(&self, time: i64) -> Option<bool> {
        let samples = samples_of(self.stream, &self.up()?.id(), TimeRange::new(time - MAX_INTERVAL, time));
        samples.values.last().map(|value| *value > 0.0)
    }

    /// Returns the time of its first scrape after a time that has succeeded or has failed, if this member can tell. Times are in ms.
    pub(super) fn next_scrape(&self, after: i64, has_succeeded: bool) -> Option<i64> {
        let samples = samples_of(self.stream, &self.up()?.id(), TimeRange::new(after + 1, self.last));
        let is_wanted = |value: &f64| if has_succeeded { *value > 0.0 } else { *value == 0.0 };
        Some(samples.timestamps[samples.values.iter().position(is_wanted)?])
    }

    /// Returns its scrapes in a range: the time in ms, and whether it has succeeded if this member can tell.
    pub(super) fn scrapes(&self, range: TimeRange) -> Vec<(i64, Option<bool>)> {
        let samples = samples_of(self.stream, &self.up().unwrap_or(self.series).id(), range);
        let scrapes = samples.timestamps.into_iter().zip(samples.values).filter(|(_, value)| !is_stale_nan(*value));
        scrapes.map(|(time, value)| (time, self.up().map(|_| value > 0.0))).collect()
    }

    /// Returns the number of series in its scrape at a time in ms, and of those that were new to its agent, if this member can tell.
    fn series_counts(&self, time: i64) -> Option<(f64, f64)> {
        let value = |series: Option<SeriesRef<'_>>| {
            samples_of(self.stream, &series?.id(), TimeRange::new(time, time)).values.pop()
        };
        let [.., samples, added] = self.all;
        value(samples).zip(value(added))
    }

    /// Returns whether most of its series were new to its agent in the scrape at a time in ms, as after a restart.
    pub(super) fn has_started_at(&self, time: i64) -> bool {
        self.series_counts(time).is_some_and(|(samples, added)| added > samples / 2.0)
    }

    /// Returns whether a scrape is known to have the same series as the last successful one before it. Times are in ms.
    pub(super) fn has_same_series(&self, before: i64, time: i64) -> bool {
        let counts = self.series_counts(before).zip(self.series_counts(time));
        counts.is_some_and(|((earlier, _), (samples, added))| samples >= earlier && added == 0.0)
    }

    /// Returns an ID that is the same in each round.
    pub(super) fn id(&self) -> SeriesId {
        self.id
    }

    /// Returns a hash of its labels and those of its stream. It does not depend on the slots of this member.
    pub(super) fn key(&self) -> u64 {
        self.key
    }

    /// Returns the target as each of its series shows it, in the order of [`OF_SCRAPES`]. Each series may come through another queue.
    pub(super) fn in_each_series(&self) -> [Option<Self>; 5] {
        self.all.map(|one| one.map(|series| Self { series, last: self.last.min(series.range().maxt), ..*self }))
    }

    fn up(&self) -> Option<SeriesRef<'a>> {
        self.all[0]
    }

    /// Returns the labels of its series `up`.
    pub(super) fn up_labels(&self) -> Labels {
        self.series.labels().with(&Labels::from_pairs([(METRIC_NAME, "up")]))
    }

    /// Returns its series with samples in a range. Another cluster can have a target with the same job and instance.
    pub(super) fn all_series(&self, range: TimeRange) -> Selection {
        let labels = self.series.pairs().filter(|(name, _)| *name != METRIC_NAME);
        self.stream.select(&Vec::from_iter(labels.map(|(name, value)| Matcher::equal(name, value))), range, Slots::ALL)
    }

    /// Returns whether it is an agent, or another container in the pod of its own agent. Such a target ends with that agent.
    pub(super) fn is_agent(&self) -> bool {
        let is_of_agent =
            |series: SeriesRef<'_>| OF_AGENTS.iter().any(|prefix| series.metric_name().starts_with(prefix));
        self.stream.external().iter().any(|(_, replica)| self.series.get("pod") == Some(replica))
            || self.all_series(TimeRange::ALL).iter().any(is_of_agent)
    }

    /// Returns whether it has a stale marker at a time in ms, because it was removed.
    pub(super) fn has_ended_at(&self, time: i64) -> bool {
        samples_of(self.stream, &self.series.id(), TimeRange::new(time, time)).values.into_iter().any(is_stale_nan)
    }

    /// Returns whether it has a sample before a time in ms, and the last of these is no stale marker.
    pub(super) fn was_running_before(&self, time: i64) -> bool {
        let earlier = samples_of(self.stream, &self.series.id(), TimeRange::new(i64::MIN, time - 1));
        earlier.values.last().is_some_and(|value| !is_stale_nan(*value))
    }

    /// Returns the times of its scrapes in a range, in ms.
    pub(super) fn times(&self, range: TimeRange) -> Vec<i64> {
        samples_of(self.stream, &self.series.id(), range).timestamps
    }
}

/// The series from which the targets of a stream are read.
pub(super) struct ScrapeSeries<'a> {
    stream: &'a Stream,
    of_scrapes: [Selection; 5],
    of_probes: [Selection; 4],
}

impl<'a> ScrapeSeries<'a> {
    pub(super) fn select(stream: &'a Stream, slots: Slots) -> Self {
        let select = |name| stream.select(&[Matcher::equal(METRIC_NAME, name)], TimeRange::ALL, slots);
        Self { stream, of_scrapes: OF_SCRAPES.map(select), of_probes: OF_PROBES.map(select) }
    }

    pub(super) fn targets(&self, now: i64) -> impl Iterator<Item = Target<'_>> {
        let probes = self.of_probes.iter().flat_map(Selection::iter);
        let probing_jobs: BTreeSet<_> = probes.map(|series| series.get("job")).collect();
        let last = |series: &SeriesRef<'_>| series.range().maxt;
        let mut by_labels: BTreeMap<u64, [Option<SeriesRef<'_>>; 5]> = BTreeMap::new();
        for (place, selection) in self.of_scrapes.iter().enumerate() {
            for series in selection.iter() {
                let mut hasher = DefaultHasher::new();
                series.pairs().filter(|(name, _)| *name != METRIC_NAME).for_each(|pair| pair.hash(&mut hasher));
                by_labels.entry(hasher.finish()).or_default()[place] = Some(series);
            }
        }
        let of_stream = self.stream.external().hash64();
        by_labels.into_iter().filter_map(move |(hash, all)| {
            let present = || all.into_iter().flatten();
            let oldest = present().min_by_key(last)?;
            // Of several series with the last scrape, this is the first one.
            let newest = present().rev().max_by_key(last)?;
            Some(Target {
                stream: self.stream,
                series: newest,
                behind: Some(last(&oldest)).filter(|end| !oldest.has_ended() && last(&newest) - end > QUEUE_SPREAD),
                is_probe: probing_jobs.contains(&newest.get("job")),
                has_silent_replica: false,
                all,
                id: present().next()?.id(),
                key: hash ^ of_stream,
                last: last_until(self.stream, newest, now),
            })
        })
    }
}
