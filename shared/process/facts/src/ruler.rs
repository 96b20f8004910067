//! Facts about the way of an alert through a ruler.

use crate::{Labels, Problem};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Interval at which a ruler looks for its results in a query service.
pub const VISIBILITY_INTERVAL: Duration = Duration::from_secs(10);
/// Header with the name of a ruler that does not find its results. The query service reports it to the doctor.
pub const UNSEEN_HEADER: &str = "x-farview-unseen-ruler";
/// Header with the name of a ruler that finds its results. The query service reports it to the doctor.
pub const NAME_HEADER: &str = "x-farview-ruler";
/// Header with a hash of the external labels of a ruler and the metric names that it writes. It confirms an equal announcement, so that
/// the query service need not ask the ruler for other metrics.
pub const METRICS_HEADER: &str = "x-farview-ruler-metrics";
/// Header with the value `false` in the responses of a service that is not ready. A ruler then prefers other query services.
pub const READY_HEADER: &str = "x-farview-ready";
/// A recorded metric that no rule reads or writes. A ruler asks for it to learn of senders and their late backlogs.
pub const PROBE_METRIC: &str = "farview:rule_probe";

/// The state of a ruler.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Ruler {
    /// Its name as a member.
    pub name: String,
    /// The values of `--rule-file` that match no file.
    pub unmatched: Vec<String>,
    /// Number of loaded rules.
    pub rules: usize,
    /// Hashes of the alerting rules that this member evaluates, sorted. Long lists are cut off.
    pub alerting_rules: Vec<u32>,
    /// The labels that it adds to alerts.
    pub alert_labels: Labels,
    /// The addresses of its query services, each with the error of a trial query.
    pub query_services: Vec<(String, Option<String>)>,
    /// The groups with rules that stand still, each with the reason.
    pub stalled_groups: Vec<(String, Problem)>,
    /// The destinations that do not store its results.
    pub failing_destinations: Vec<(String, Problem)>,
    /// Time since which queries do not return its stored results.
    pub unseen_since: Option<i64>,
    /// The URLs of its Alertmanagers, each with the error of a trial request or of the last alerts.
    pub alertmanagers: Vec<(String, Option<Problem>)>,
}
