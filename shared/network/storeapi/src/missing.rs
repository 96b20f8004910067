//! Describes data that a query service lacks, in announcements and in notices.

use crate::labels::{labels_from_proto, labels_to_proto};
use farview_model::Labels;
use farview_proto::thanos::info;

/// Data that are missing from answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingData {
    /// The component that held the data: `sidecar`, `store`, …
    pub component: String,
    /// The address of the endpoint.
    pub endpoint: String,
    /// The external labels of the data.
    pub labels: Labels,
    /// The time since which the data are missing, Unix ms.
    pub since: i64,
    /// The reason why they are missing.
    pub problem: String,
    /// Whether a replica with the same data answers.
    pub replica_answers: bool,
    /// The time of the last scrape, if the source is a sender that is silent and had no backlog. `since` is earlier by a margin. Unix ms.
    pub last_scrape: Option<i64>,
}

impl MissingData {
    pub(crate) fn from_proto(missing: info::FarviewMissingData) -> Self {
        Self {
            component: missing.component,
            endpoint: missing.endpoint,
            labels: missing.labels.as_ref().map(labels_from_proto).unwrap_or_default(),
            since: missing.since,
            problem: missing.problem,
            replica_answers: missing.replica_answers,
            last_scrape: missing.last_scrape,
        }
    }

    pub(crate) fn to_proto(&self) -> info::FarviewMissingData {
        info::FarviewMissingData {
            component: self.component.clone(),
            endpoint: self.endpoint.clone(),
            labels: Some(labels_to_proto(&self.labels)),
            since: self.since,
            problem: self.problem.clone(),
            replica_answers: self.replica_answers,
            last_scrape: self.last_scrape,
        }
    }
}
