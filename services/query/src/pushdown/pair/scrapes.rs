//! Compares the scrapes of two replicas.

use farview_model::{Labels, METRIC_NAME, Samples, TimeRange};
use farview_series::{AggrChunk, ChunkSeries};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The metrics that tell whether a scrape has succeeded, how many samples it has stored, and how many of its series were new.
pub(super) const METRICS: [&str; 3] = ["up", "scrape_samples_post_metric_relabeling", "scrape_series_added"];

/// Reports whether a metric has samples for failed scrapes too.
pub(super) fn is_about_scrape(metric: &str) -> bool {
    metric == "up" || metric.starts_with("scrape_")
}

/// The chunks of each of the [`METRICS`].
type Target = [Vec<AggrChunk>; 3];

/// The scrapes of one replica.
#[derive(Default)]
pub(super) struct Scrapes {
    /// By instance, and then by all labels.
    targets: HashMap<String, BTreeMap<Labels, Target>>,
    /// The number of chunks of `up`.
    pub(super) chunks: u64,
}

impl Scrapes {
    pub(super) fn add(&mut self, ChunkSeries { labels, chunks }: ChunkSeries) {
        let Some(metric) = METRICS.iter().position(|name| *name == labels.metric_name()) else { return };
        self.chunks += if metric == 0 { chunks.len() as u64 } else { 0 };
        let targets = self.targets.entry(labels.get("instance").unwrap_or_default().to_owned()).or_default();
        targets.entry(labels.without(|name| name == METRIC_NAME)).or_default()[metric].extend(chunks);
    }

    pub(super) fn jobs(&self) -> BTreeSet<&str> {
        self.targets.values().flat_map(BTreeMap::keys).map(|labels| labels.get("job").unwrap_or_default()).collect()
    }

    /// Returns the instances of these jobs that have a successful scrape.
    pub(super) fn scraped_instances(&self, jobs: &BTreeSet<String>, range: TimeRange) -> impl Iterator<Item = &str> {
        let is_scraped = move |(labels, [up, ..]): (&Labels, &Target)| {
            jobs.contains(labels.get("job").unwrap_or_default())
                && decode(up, range).is_none_or(|up| up.values.contains(&1.0))
        };
        self.targets
            .iter()
            .filter(move |(_, targets)| targets.iter().any(is_scraped))
            .map(|(instance, _)| instance.as_str())
    }

    /// Reports whether this replica lacks nothing that the other one has scraped from an instance.
    pub(super) fn has_all_of(&self, other: &Self, instance: &str, range: TimeRange) -> bool {
        let Some((own, theirs)) = self.targets.get(instance).zip(other.targets.get(instance)) else { return false };
        let has_all = |(labels, theirs)| own.get(labels).and_then(|own| compare(own, theirs, range)) == Some(true);
        // Each replica has its own localhost.
        !instance.starts_with("localhost") && theirs.iter().all(has_all)
    }
}

fn decode(chunks: &[AggrChunk], range: TimeRange) -> Option<Samples> {
    let mut samples = Samples::default();
    chunks.iter().try_for_each(|chunk| chunk.raw()?.decode(range, &mut samples).ok())?;
    Some(samples)
}

fn compare(own: &Target, theirs: &Target, range: TimeRange) -> Option<bool> {
    // A later scrape can bring samples for these times, because targets may set timestamps.
    let last = decode(&theirs[0], TimeRange::new(range.maxt, i64::MAX))?.timestamps.last().copied();
    let range = TimeRange::new(range.mint, last.unwrap_or(range.maxt));
    let up = decode(&own[0], range)?;
    let is_complete = up.values.iter().all(|value| *value == 1.0)
        && has_no_gap(&up.timestamps, &decode(&theirs[0], range)?.timestamps, range)?;
    let sizes = decode(&theirs[1], range)?;
    let added = decode(&theirs[2], range)?;
    let growth = sizes.values.last().zip(sizes.values.first()).map_or(0.0, |(last, first)| last - first);
    // A series that takes the place of another one, as behind a load balancer, can have other times in each replica.
    let has_replaced = added.values.iter().sum::<f64>() > growth.max(0.0);
    Some(
        is_complete
            && !has_replaced
            && has_same_sizes(&decode(&own[1], range)?, &sizes)
            && has_same_changes(&decode(&own[2], range)?, &added),
    )
}

/// Reports whether the scrapes fill the range evenly, and the other replica does not scrape faster.
fn has_no_gap(own: &[i64], theirs: &[i64], range: TimeRange) -> Option<bool> {
    let distances = |times: &[i64]| Vec::from_iter(times.array_windows().map(|[a, b]| b - a));
    let between = distances(own);
    let interval = between.iter().copied().chain(distances(theirs)).min()?;
    let edges = [own.first()?.saturating_sub(range.mint), range.maxt.saturating_sub(*own.last()?)];
    // Deduplication tolerates the same at the edges, and more between two samples.
    Some(
        !between.is_empty()
            && edges.iter().all(|edge| *edge <= interval + interval / 20)
            && between.iter().all(|distance| *distance <= interval + interval / 5),
    )
}

/// Calls `check` for each positive value of the other replica, with the own values before and after it. Reports whether all pass.
fn all_pass(own: &Samples, theirs: &Samples, check: impl Fn(&[f64], f64) -> bool) -> bool {
    theirs.timestamps.iter().zip(&theirs.values).filter(|(_, value)| **value > 0.0).all(|(time, value)| {
        let next = own.timestamps.partition_point(|own| own < time);
        check(&own.values[next.saturating_sub(1)..own.values.len().min(next + 1)], *value)
    })
}

/// Reports whether each scrape of the other replica has as many samples as an own one before or after it, or a number in between.
fn has_same_sizes(own: &Samples, theirs: &Samples) -> bool {
    all_pass(own, theirs, |near, size| near.iter().any(|own| *own <= size) && near.iter().any(|own| *own >= size))
}

/// Reports whether this replica has got new series whenever the other one has. Otherwise they may have the same series at different times.
fn has_same_changes(own: &Samples, theirs: &Samples) -> bool {
    all_pass(own, theirs, |near, _| near.iter().any(|added| *added > 0.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_scrape_a_new_or_ended_target_and_a_faster_replica_are_gaps() {
        let check = |own: &[i64], theirs: &[i64]| has_no_gap(own, theirs, TimeRange::new(0, 400)) == Some(true);
        let even = [50, 150, 251, 350];
        assert!(check(&even, &[20, 120, 320]));
        assert!(!check(&even, &[20, 70, 120]));
        for own in [&[50, 150, 350][..], &even[1..], &even[..3], &[100, 300], &[200], &[]] {
            assert!(!check(own, &[20, 120, 220, 320]), "{own:?}");
        }
    }
}
