//! Compares the scrapes of two replicas.

use farview_model::{Labels, METRIC_NAME, Samples, TimeRange};
use farview_series::{AggrChunk, ChunkSeries};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The metrics that tell whether a scrape has succeeded, and how many samples it has stored.
pub(super) const METRICS: [&str; 2] = ["up", "scrape_samples_post_metric_relabeling"];

/// Reports whether a metric has samples for failed scrapes too.
pub(super) fn is_about_scrape(metric: &str) -> bool {
    metric == "up" || metric.starts_with("scrape_")
}

/// The chunks of each of the [`METRICS`].
type Target = [Vec<AggrChunk>; 2];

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
        let is_up = labels.metric_name() == METRICS[0];
        self.chunks += if is_up { chunks.len() as u64 } else { 0 };
        let targets = self.targets.entry(labels.get("instance").unwrap_or_default().to_owned()).or_default();
        targets.entry(labels.without(|name| name == METRIC_NAME)).or_default()[usize::from(!is_up)].extend(chunks);
    }

    pub(super) fn jobs(&self) -> BTreeSet<&str> {
        self.targets.values().flat_map(BTreeMap::keys).map(|labels| labels.get("job").unwrap_or_default()).collect()
    }

    /// Returns the instances of these jobs that have a successful scrape.
    pub(super) fn scraped_instances(&self, jobs: &BTreeSet<String>, range: TimeRange) -> impl Iterator<Item = &str> {
        let is_scraped = move |(labels, [up, _]): (&Labels, &Target)| {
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
    Some(is_complete && has_same_sizes(&decode(&own[1], range)?, &decode(&theirs[1], range)?))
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

/// Reports whether each scrape of the other replica has as many samples as an own one before or after it, or a number in between.
fn has_same_sizes(own: &Samples, theirs: &Samples) -> bool {
    theirs.timestamps.iter().zip(&theirs.values).filter(|(_, size)| **size > 0.0).all(|(time, size)| {
        let next = own.timestamps.partition_point(|own| own < time);
        let near = &own.values[next.saturating_sub(1)..own.values.len().min(next + 1)];
        near.iter().any(|own| own <= size) && near.iter().any(|own| own >= size)
    })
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
