//! The description of a roll-up: the labels that it lacks, and the blocks that it was made of.

use crate::lineage::{LabelMap, edits, former_sources, labels, sources};
use crate::{BlockId, BlockMeta};
use farview_model::rollup::Column;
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

/// The labels that change with a pod. By default they are removed too, but only from the series of pods.
const PLACEMENT_LABELS: [&str; 8] =
    ["host_ip", "image", "image_id", "image_spec", "kubernetes_node", "node", "node_name", "nodename"];
/// A series with one of these labels belongs to a pod, unless its metric is about a server.
const POD_LABELS: [&str; 3] = ["kubernetes_pod_name", "pod", "pod_name"];
/// The beginnings of the names of metrics about servers. Their exporters often run in a pod.
const SERVER_METRICS: [&str; 7] = ["instance:", "instance_", "kube_node_", "kubelet_", "machine_", "node:", "node_"];

/// The labels that roll-ups remove. This is also the format of `--rollups.config`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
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
        Self {
            detail_labels: DETAIL_LABELS.into_iter().chain(PLACEMENT_LABELS).map(str::to_owned).collect(),
            metrics: BTreeMap::new(),
        }
    }
}

impl Details {
    /// Returns the detail labels of a metric.
    pub fn of(&self, metric: &str) -> &BTreeSet<String> {
        self.metrics.get(metric).unwrap_or(&self.detail_labels)
    }

    /// Returns whether all series of a metric lose a label.
    pub fn always_removes(&self, metric: &str, name: &str) -> bool {
        self.of(metric).contains(name) && (self.metrics.contains_key(metric) || !PLACEMENT_LABELS.contains(&name))
    }

    /// Returns the labels by which a series of a metric belongs to a pod, and loses all detail labels.
    pub fn pod_labels(&self, metric: &str) -> impl Iterator<Item = &'static str> {
        let is_of_server = SERVER_METRICS.iter().any(|start| metric.starts_with(start)) && !metric.contains("_pod_");
        POD_LABELS.into_iter().filter(move |name| !is_of_server && self.of(metric).contains(*name))
    }

    /// Returns the detail labels of all metrics.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.metrics.values().flatten().chain(&self.detail_labels)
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

/// The way in which a roll-up was made. Only roll-ups with equal ones can be merged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Schema {
    /// The version of the rules by which it was made. The first roll-ups have none.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub format: u32,
    /// The names of its columns. The first roll-ups do not name them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
    /// The labels that were removed.
    pub details: Details,
    /// The external labels by which its blocks were deduplicated.
    pub replica_labels: Vec<String>,
    /// The coarsest resolution of its blocks, in ms.
    pub resolution: i64,
}

impl Schema {
    /// Returns whether the roll-up has a column.
    pub fn has(&self, column: Column) -> bool {
        self.columns.iter().any(|name| name == column.name()) || self.format == 0 && column < Column::Gap
    }
}

/// The extension `farview.rollup` in the `meta.json` of a roll-up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// Its format and its labels.
    #[serde(flatten)]
    pub schema: Schema,
    /// The sources of the blocks in its time.
    pub sources: BTreeSet<BlockId>,
    /// The other sources of the blocks before its time, on which the first windows depend.
    pub margin: BTreeSet<BlockId>,
    /// The [`edits`] of these blocks.
    pub edits: BTreeSet<BlockId>,
    /// Whether totals with expired series were taken over after a deletion, so that they may include deleted series too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_have_deleted: bool,
    /// Whether a retention by metric had removed series from these blocks. That happens if the first roll-up of their time is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_expired: bool,
    /// Their external labels and times.
    pub streams: Vec<Stream>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl Description {
    /// The current format. Since format 1, gaps have their own columns, and replicas are also deduplicated by labels of the series.
    /// Since format 2, the growth of rarely scraped counters is carried across the borders.
    pub const FORMAT: u32 = 2;

    /// Creates the description of a roll-up in the current format, without blocks.
    pub fn new(details: Details, replica_labels: Vec<String>, resolution: i64) -> Self {
        let columns = Column::ALL.map(|column| column.name().to_owned()).into();
        Self {
            schema: Schema { format: Self::FORMAT, columns, details, replica_labels, resolution },
            ..Self::default()
        }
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
        self.may_have_deleted |= other.may_have_deleted;
        self.lacks_expired |= other.lacks_expired;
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
    pub fn is_within<'a>(&self, blocks: impl Iterator<Item = &'a BlockMeta>) -> bool {
        have_sources(blocks, &self.sources)
    }

    pub(super) fn knows(&self, source: &BlockId) -> bool {
        self.sources.contains(source) || self.margin.contains(source)
    }
}

pub(super) fn have_sources<'a, 'b>(
    blocks: impl Iterator<Item = &'a BlockMeta>,
    wanted: impl IntoIterator<Item = &'b BlockId>,
) -> bool {
    let held: HashSet<BlockId> =
        blocks.flat_map(|meta| sources(meta).iter().copied().chain(former_sources(meta))).collect();
    wanted.into_iter().all(|source| held.contains(source))
}

impl Stream {
    /// Returns the times.
    pub fn ranges(&self) -> impl Iterator<Item = TimeRange> {
        self.times.iter().map(|(mint, maxt)| TimeRange::new(*mint, *maxt))
    }
}
