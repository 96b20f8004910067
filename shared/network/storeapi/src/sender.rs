//! The progress of a sender of pushed samples, as a receiver announces it.

use crate::labels::{labels_from_proto, labels_to_proto};
use farview_model::{Labels, METRIC_NAME, TimeRange};
use farview_proto::thanos::info::{FarviewRefusedSamples, FarviewSender};
use serde::{Deserialize, Serialize};

/// The samples that a receiver has refused for the time being. Times are in Unix ms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedSamples {
    /// The time of the first refusal.
    pub began: i64,
    /// The time of the last refused sample.
    pub until: i64,
}

/// The progress of a sender, as one receiver sees it in its own series. Times are in Unix ms.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SenderInfo {
    /// A name without spaces that is equal in all receivers.
    pub name: String,
    /// The labels that all of its series have.
    pub labels: Labels,
    /// The time of its last `up` in a series that has not ended.
    pub last_scrape: Option<i64>,
    /// The time by which the next scrape of one of its targets should have ended. Earlier versions do not announce it.
    pub next_scrape: Option<i64>,
    /// The time of the last stale marker that ends a series `up`.
    pub last_end: Option<i64>,
    /// The scrape interval, in ms.
    pub interval: i64,
    /// Whether it has sent `up` for long enough to be expected.
    pub is_steady: bool,
    /// Set while it delivers a backlog: the time up to which that has arrived.
    pub backlog_after: Option<i64>,
    /// Set while it has a backlog because requests were refused, and during a [`Self::pause`]. Earlier versions do not
    /// announce it.
    pub refused: Option<RefusedSamples>,
    /// Whether the backlog has only just begun. Answers then have an info instead of a warning.
    pub is_backlog_new: bool,
    /// Set while it is late: the labels of those of its series that have their own value for one of its labels.
    pub other_labels: Vec<Labels>,
    /// The times that all running replicas have missed, and that a silent one may deliver.
    pub awaited_gaps: Vec<TimeRange>,
    /// The last scrape of a silent replica, for which the others answer. Rules wait only for the [`Self::awaited_gaps`].
    pub unanswered_since: Option<i64>,
    /// The last scrape of the agent that has fallen silent last. Earlier versions do not announce it.
    pub last_silence: Option<i64>,
    /// The times of the results of rules that may lack its samples, because these came too late.
    pub late_backlogs: Vec<TimeRange>,
    /// In an entry of [`Self::of_result`]: the time for which the metric depends on earlier results, in ms, if that is known.
    pub reach: Option<i64>,
}

fn ranges_from_proto(times: &[i64]) -> Vec<TimeRange> {
    times.as_chunks().0.iter().map(|[from, until]| TimeRange::new(*from, *until)).collect()
}

fn ranges_to_proto(ranges: &[TimeRange]) -> Vec<i64> {
    ranges.iter().flat_map(|times| [times.mint, times.maxt]).collect()
}

impl SenderInfo {
    /// The component of a sender in [`MissingData`](crate::MissingData).
    pub const COMPONENT: &'static str = "sender";

    /// The name of the entries of [`Self::of_result`]. That of each sender contains `@`.
    pub const RESULTS: &'static str = "results";

    /// The start of the names of the entries about results that a ruler has stored before the silence of a sender was known. The name of
    /// a sender has no slash.
    pub const EARLY_RESULTS: &'static str = "results/early@";

    /// The name of the entry about past results that a ruler has stored under a metric name which it had not announced.
    pub const RENAMED_RESULTS: &'static str = "renamed-results@ruler";

    /// The name under which a tenant learns of the senders of other tenants.
    pub const OF_OTHER_TENANT: &'static str = "of-another-tenant";

    /// The label by which a ruler marks the times that a slow group has skipped. Prometheus would lack them too, so they are no backlog.
    pub const SKIPPED_LABEL: &'static str = "skipped";

    /// Creates the entry for a metric that rules write. Queries for it get the info about the late backlogs of all senders.
    pub fn of_result(metric: &str, reach: Option<i64>) -> Self {
        let labels = Labels::from_pairs([(METRIC_NAME, metric)]);
        Self { name: Self::RESULTS.to_owned(), labels, late_backlogs: vec![TimeRange::ALL], reach, ..Self::default() }
    }

    /// Creates the entry for the [`Self::EARLY_RESULTS`] of a sender with these labels.
    pub fn of_early_results(labels: Labels, times: TimeRange) -> Self {
        let name = format!("{}{:08x}", Self::EARLY_RESULTS, labels.hash64() as u32);
        Self { name, labels, late_backlogs: vec![times], ..Self::default() }
    }

    /// Creates the entry for some [`Self::RENAMED_RESULTS`]. They can have any labels.
    pub fn of_renamed_results(times: TimeRange) -> Self {
        Self { name: Self::RENAMED_RESULTS.to_owned(), late_backlogs: vec![times], ..Self::default() }
    }

    /// Returns whether an entry with this name is one of [`Self::EARLY_RESULTS`].
    pub fn names_early_results(name: &str) -> bool {
        name.starts_with(Self::EARLY_RESULTS)
    }

    /// Returns the address in the name of an entry that is about an endpoint. The name of a sender has no colon.
    pub fn address_in(name: &str) -> Option<&str> {
        Some(name.rsplit_once('@')?.0).filter(|address| address.contains(':'))
    }

    /// Returns the times of the samples that have not arrived after an outage, if rules no longer wait for them. These times have no end
    /// if a series has not gone on.
    pub fn pause(&self) -> Option<TimeRange> {
        self.refused
            .filter(|_| self.backlog_after.is_none())
            .map(|refused| TimeRange::new(refused.began, refused.until))
    }

    /// Returns the time from its last scrape until the next one is due, in ms. With several targets, that is less than the interval.
    pub fn time_to_next_scrape(&self) -> i64 {
        self.next_scrape.zip(self.last_scrape).map_or(self.interval, |(next, last)| next.saturating_sub(last))
    }

    /// Converts the protobuf message.
    pub fn from_proto(sender: FarviewSender) -> Self {
        Self {
            name: sender.name,
            labels: sender.labels.as_ref().map(labels_from_proto).unwrap_or_default(),
            last_scrape: sender.last_scrape,
            next_scrape: sender.next_scrape,
            last_end: sender.last_end,
            interval: sender.interval,
            is_steady: sender.is_steady,
            backlog_after: sender.backlog_after,
            refused: sender.refused.map(|FarviewRefusedSamples { began, until }| RefusedSamples { began, until }),
            is_backlog_new: sender.is_backlog_new,
            other_labels: sender.other_labels.iter().map(labels_from_proto).collect(),
            awaited_gaps: ranges_from_proto(&sender.awaited_gaps),
            late_backlogs: ranges_from_proto(&sender.late_backlogs),
            reach: sender.reach,
            unanswered_since: sender.unanswered_since,
            last_silence: sender.last_silence,
        }
    }

    pub(crate) fn to_proto(&self) -> FarviewSender {
        FarviewSender {
            name: self.name.clone(),
            labels: Some(labels_to_proto(&self.labels)),
            last_scrape: self.last_scrape,
            next_scrape: self.next_scrape,
            last_end: self.last_end,
            interval: self.interval,
            is_steady: self.is_steady,
            backlog_after: self.backlog_after,
            refused: self.refused.map(|RefusedSamples { began, until }| FarviewRefusedSamples { began, until }),
            is_backlog_new: self.is_backlog_new,
            other_labels: self.other_labels.iter().map(labels_to_proto).collect(),
            awaited_gaps: ranges_to_proto(&self.awaited_gaps),
            late_backlogs: ranges_to_proto(&self.late_backlogs),
            reach: self.reach,
            unanswered_since: self.unanswered_since,
            last_silence: self.last_silence,
        }
    }
}
