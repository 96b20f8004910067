//! The description of missing data, and its text in warnings.

use farview_model::time::unix_millis;
use farview_model::{Labels, TimeRange};
use farview_storeapi::{MissingData, notice};
use std::time::SystemTime;

/// Data that are missing from an answer.
#[derive(Debug, Clone, PartialEq)]
pub struct Missing {
    /// Address of the endpoint that held them.
    pub address: String,
    /// Component of the endpoint: `sidecar`, `store`, …
    pub component: String,
    /// External labels of the data.
    pub labels: Labels,
    /// Time since which they are missing.
    pub since: SystemTime,
    /// Reason, if it is known.
    pub problem: String,
    /// Whether a replica answers. Only gaps in the data of that replica affect the answer. Also set for a new
    /// member of a name whose other members are known. Requests that accept no partial answers succeed in both cases.
    pub replica_answers: bool,
    /// Whether the endpoint has never announced its data.
    pub unknown: bool,
    /// Whether these are the samples of a journal without members.
    pub is_journal: bool,
    /// Parts of the requested time range for which no endpoint has the data.
    pub gaps: Vec<TimeRange>,
    /// See [`MissingData::last_scrape`].
    pub last_scrape: Option<i64>,
}

impl Missing {
    /// Returns the message for the answer.
    pub fn text(&self, now: SystemTime) -> String {
        notice::missing(&self.into(), !self.unknown, unix_millis(now))
    }
}

impl From<&Missing> for MissingData {
    fn from(missing: &Missing) -> Self {
        Self {
            component: missing.component.clone(),
            endpoint: missing.address.clone(),
            labels: missing.labels.clone(),
            since: unix_millis(missing.since),
            problem: missing.problem.clone(),
            replica_answers: missing.replica_answers,
            last_scrape: missing.last_scrape,
        }
    }
}
