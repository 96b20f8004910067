//! Facts about a Prometheus server.

use crate::{Labels, Range};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

/// Maximum number of hashes in [`Prometheus::targets`].
pub const MAX_TARGETS: usize = 64;

/// A Prometheus server, as its sidecar sees it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Prometheus {
    /// Distinguishes it from other servers. Two sidecars of one server report the same value.
    pub id: String,
    /// Its version; empty if it is unknown.
    pub version: String,
    /// Time of its start, if it runs.
    pub started: Option<i64>,
    /// Its external labels.
    pub labels: Labels,
    /// Its flags for the storage and the web server; empty if they are unknown.
    pub flags: BTreeMap<String, String>,
    /// Maximum age of the late samples that it accepts.
    pub out_of_order_window: i64,
    /// The external labels that its alerts have after relabelling, if it has rules and Alertmanagers.
    pub alert_labels: Option<Labels>,
    /// The longest scrape interval, and its job.
    pub slowest_job: Option<(i64, String)>,
    /// Whether its last reload has failed.
    pub reload_failed: bool,
    /// Difference between its clock and that of the sidecar.
    pub clock_ahead: i64,
    /// The smallest hashes of its targets, sorted. Targets on its own machine are left out, because other servers have the same addresses.
    pub targets: Vec<u32>,
    /// The age of its oldest sample, if it has deleted blocks because of their size.
    pub kept_by_size: Option<i64>,
    /// Whether the sidecar has a bucket for its blocks.
    pub is_uploaded: bool,
    /// The reason why `--tsdb.path` of the sidecar is not its data folder.
    pub wrong_folder: Option<String>,
    /// Other external labels that some of its blocks have in the bucket, with the time range of these blocks.
    pub renamed: Vec<(Labels, Range)>,
}

impl Prometheus {
    /// Returns the value of a flag, which is empty if it is unknown.
    pub fn flag(&self, name: &str) -> &str {
        self.flags.get(name).map_or("", String::as_str)
    }
}

/// Returns whether a Prometheus with these flags delays the compaction of a block until the state file of the sidecar lists it, which it can
/// since version 3.9. `state_file` is the name of that file.
pub fn waits_for_upload(flags: &BTreeMap<String, String>, state_file: &str) -> bool {
    let path = |name: &str| Path::new(flags.get(name).map_or("", String::as_str));
    let a = path("storage.tsdb.path").join(state_file);
    let b = path("storage.tsdb.delay-compact-file.path");
    let parts = |path: &Path| path.components().filter(|part| *part != Component::CurDir).collect::<PathBuf>();
    // The folder that relative paths start from is unknown.
    if a.is_absolute() == b.is_absolute() { parts(&a) == parts(b) } else { a.file_name() == b.file_name() }
}

/// Returns [`pushed_targets`](crate::Service::pushed_targets) for one series of each target.
pub fn pushed_targets(series: impl Iterator<Item = farview_model::Labels>) -> Vec<(u32, Labels)> {
    let mut found = Vec::from_iter(series.filter_map(|labels| Some((target_hash(&labels)?, labels))));
    found.sort_unstable();
    found.truncate(4 * MAX_TARGETS);
    found.iter().map(|(hash, labels)| (*hash, labels.without(|name| name == "instance").to_map())).collect()
}

/// Returns the hash by which the target of a series is compared between servers. Each server has its own `localhost`, so that has none.
pub fn target_hash(labels: &farview_model::Labels) -> Option<u32> {
    let instance = labels.get("instance").unwrap_or_default();
    let is_local = ["localhost:", "127.0.0.1:", "[::1]:"].iter().any(|host| instance.starts_with(host));
    (!is_local).then(|| labels.only(|name| ["job", "instance"].contains(&name)).hash64() as u32)
}
