//! The metric names and targets by which replicas are compared. A sidecar returns a digest of them, so that equal or unchanged lists need
//! not be transferred.

use crate::{Frame, LabelsRequest, PartialResponse, SelectRequest};
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange};
use std::collections::BTreeSet;

/// The gRPC method that returns the digest, as a JSON number.
pub const DIGEST_PATH: &str = "/farview.Inventory/Digest";

/// The gRPC method that takes a JSON list of metric names, a start and an end in ms. It describes the series that the server has made from
/// its scrapes, or returns null if scrapes do not account for all samples of the metrics.
pub const SCRAPING_PATH: &str = "/farview.Scraping/Digest";

/// A job, an instance, and a value that is equal for replicas with the same series of this target. The value is `None` if the scrapes do
/// not tell when the series have samples.
pub type TargetDigest = (String, String, Option<u64>);

/// Maximum age of a target's last sample, ms. Older targets are ignored.
const TARGET_MAX_AGE: i64 = 300_000;

/// A metric name, or the labels of a target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Item {
    /// The name of a metric.
    Metric(String),
    /// A target.
    Target {
        /// Its label `job`.
        job: String,
        /// Its label `instance`.
        instance: String,
    },
}

/// Returns the request for the metric names at a time in ms.
pub fn metrics(now: i64, matchers: Vec<Matcher>) -> LabelsRequest {
    LabelsRequest::values(METRIC_NAME, TimeRange::new(now.saturating_sub(TARGET_MAX_AGE), now), matchers)
}

/// Returns the request for the targets at a time in ms.
pub fn targets(now: i64) -> SelectRequest {
    let all = SelectRequest::new(
        TimeRange::new(now.saturating_sub(TARGET_MAX_AGE), now),
        vec![Matcher::equal(METRIC_NAME, "up")],
    );
    SelectRequest { skip_chunks: true, partial_response: PartialResponse::Abort, ..all }
}

/// Combines the answers to [`metrics`] and [`targets`].
pub fn items(names: Vec<String>, frames: Vec<Frame>) -> BTreeSet<Item> {
    let series = frames.into_iter().flat_map(|frame| match frame {
        Frame::Series(series) => series,
        Frame::Warning(_) | Frame::Hints(_) => Vec::new(),
    });
    let label = |labels: &Labels, name: &str| labels.get(name).unwrap_or_default().to_owned();
    let targets = series
        .map(|series| Item::Target { job: label(&series.labels, "job"), instance: label(&series.labels, "instance") });
    names.into_iter().map(Item::Metric).chain(targets).collect()
}
