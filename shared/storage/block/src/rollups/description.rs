//! The description of a roll-up: the labels that it lacks, and the blocks that it was made of.

use crate::lineage::{LabelMap, edits, former_sources, labels, sources};
use crate::{BlockId, BlockMeta};
use farview_model::{TimeRange, TimeSet};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// The labels that roll-ups remove unless they are configured.
const DETAIL_LABELS: [&str; 11] = [
    "container_id",
    "controller_revision_hash",
    "id",
    "instance",
    "kubernetes_pod_name",
    "name",
    "pod",
    "pod_ip",
    "pod_name",
    "pod_template_hash",
    "uid",
];

/// The labels that roll-ups remove. This is also the format of `--rollups.config`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Details {
    /// The names for all metrics that are not in `metrics`.
    pub detail_labels: BTreeSet<String>,
    /// The names for single metrics.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub metrics: BTreeMap<String, BTreeSet<String>>,
}

impl Default for Details {
    fn default() -> Self {
        Self { detail_labels: DETAIL_LABELS.map(str::to_owned).into(), metrics: BTreeMap::new() }
    }
}

impl Details {
    /// Returns the detail labels of a metric.
    pub fn of(&self, metric: &str) -> &BTreeSet<String> {
        self.metrics.get(metric).unwrap_or(&self.detail_labels)
    }

    /// Removes the names of external labels, which roll-ups always keep.
    #[must_use]
    pub fn besides(mut self, external: &LabelMap) -> Self {
        let lists = self.metrics.values_mut().chain([&mut self.detail_labels]);
        lists.for_each(|names| names.retain(|name| !external.contains_key(name)));
        self
    }
}

/// The blocks with the same external labels from which a roll-up was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    /// External labels, including replica labels.
    pub labels: LabelMap,
    /// First and last times of the blocks, in ms.
    pub times: Vec<(i64, i64)>,
}

/// The extension `farview.rollup` in the `meta.json` of a roll-up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// The labels that were removed.
    pub details: Details,
    /// The external labels by which its blocks were deduplicated.
    pub replica_labels: Vec<String>,
    /// The coarsest resolution of its blocks, in ms.
    pub resolution: i64,
    /// The sources of the blocks in its time.
    pub sources: BTreeSet<BlockId>,
    /// The other sources of the blocks before its time, on which the first windows depend.
    pub margin: BTreeSet<BlockId>,
    /// The [`edits`] of these blocks.
    pub edits: BTreeSet<BlockId>,
    /// Their external labels and times.
    pub streams: Vec<Stream>,
}

impl Description {
    /// Returns whether two roll-ups were made in the same way, so that they can be merged.
    pub fn is_like(&self, other: &Self) -> bool {
        (&self.details, &self.replica_labels, self.resolution)
            == (&other.details, &other.replica_labels, other.resolution)
    }

    /// Records that the roll-up for `range` has the samples of a block.
    pub fn add_block(&mut self, block: &BlockMeta, range: TimeRange) {
        let list = if block.range().overlaps(range) { &mut self.sources } else { &mut self.margin };
        list.extend(sources(block));
        self.edits.extend(edits(block));
        self.add_times(labels(block), [block.range().intersect(range)]);
    }

    /// Adds the description of a roll-up that is merged with this one.
    pub fn add(&mut self, other: &Self) {
        self.sources.extend(&other.sources);
        self.margin.extend(&other.margin);
        self.margin.retain(|id| !self.sources.contains(id));
        self.edits.extend(&other.edits);
        other.streams.iter().for_each(|stream| self.add_times(&stream.labels, stream.ranges()));
    }

    /// Records that the roll-up has the samples with these external labels at some times.
    pub fn add_times(&mut self, labels: &LabelMap, ranges: impl IntoIterator<Item = TimeRange>) {
        let known = self.streams.iter().position(|stream| stream.labels == *labels).map(|at| self.streams.remove(at));
        let times: TimeSet = known.iter().flat_map(Stream::ranges).chain(ranges).collect();
        if !times.is_empty() {
            self.streams.push(Stream {
                labels: labels.clone(),
                times: times.iter().map(|range| (range.mint, range.maxt)).collect(),
            });
        }
    }

    /// Returns whether these blocks have all its sources.
    pub(super) fn is_within<'a>(&self, blocks: impl Iterator<Item = &'a BlockMeta>) -> bool {
        let held: HashSet<BlockId> =
            blocks.flat_map(|meta| sources(meta).iter().copied().chain(former_sources(meta))).collect();
        self.sources.iter().all(|source| held.contains(source))
    }

    pub(super) fn knows(&self, source: &BlockId) -> bool {
        self.sources.contains(source) || self.margin.contains(source)
    }
}

impl Stream {
    /// Returns the times.
    pub fn ranges(&self) -> impl Iterator<Item = TimeRange> {
        self.times.iter().map(|(mint, maxt)| TimeRange::new(*mint, *maxt))
    }
}
