//! The series by which a ruler with remote write tells of wrong and missing results. It may be no endpoint, and then nobody can ask it.
//!
//! For example, `errors{cluster="west"}` is stored as 0 for 12:10, and a late backlog makes that 7. The ruler writes the 7 to
//! `farview_rule_correction{cluster="west", farview_metric="errors", farview_version="1"}`, and then advances the [`PROGRESS`] of `errors`.
//! The query service lets the rules of other rulers wait for that progress, and gives them the 7.
//!
//! The invariant: no sample is written twice. A change has a higher version.

use farview_model::{Labels, METRIC_NAME};

/// The metric of the samples that replace stored results.
pub const CORRECTION: &str = "farview_rule_correction";
/// The metric with a series for each recorded metric and each name of an alert. The corrections for all backlogs that have arrived up to its value are written.
pub const PROGRESS: &str = "farview_rule_corrected_timestamp_seconds";
/// The metric with a series for each entry of [early results](crate::SenderInfo::EARLY_RESULTS).
pub const EARLY_RESULTS: &str = "farview_rule_early_results";
/// The metric with a series for each entry of [renamed results](crate::SenderInfo::RENAMED_RESULTS). It has the [`EARLY_LABELS`] too.
pub const RENAMED_RESULTS: &str = "farview_rule_renamed_results";
/// The metric that a ruler writes while it runs and is no endpoint. Its value is the longest `query_offset`, in seconds.
pub const HEARTBEAT: &str = "farview_rule_heartbeat";
/// The time between two samples of [`HEARTBEAT`], in ms.
pub const HEARTBEAT_INTERVAL: i64 = 10_000;

/// The label of [`PROGRESS`] and [`HEARTBEAT`] that tells rulers apart. It has a hash of the labels that a ruler shares with its
/// replicas, a dot, and a hash of the names of its rules.
pub const WRITER_LABEL: &str = "farview_writer";
/// The label with the name of the recorded metric.
pub const METRIC_LABEL: &str = "farview_metric";
/// The label of [`PROGRESS`] with the [ID of the ruler](crate::attached::CORRECTED_FOR).
pub const RULER_LABEL: &str = "farview_ruler";
/// The label of [`PROGRESS`] for a metric that is derived from other recorded ones.
pub const DERIVED_LABEL: &str = "farview_derived";
/// The labels of [`EARLY_RESULTS`] with the labels of the sender, and with the first and the last time in Unix ms.
pub const EARLY_LABELS: [&str; 3] = ["missing_labels", "farview_from", "farview_until"];

/// The label of the series about the progress of rules with their `query_offset`, in ms.
pub const OFFSET_LABEL: &str = "query_offset_ms";
/// The label of such a series with the interval of the rules, in ms.
pub const INTERVAL_LABEL: &str = "interval_ms";
/// The label of such a series with the name that the alerts of a rule still have. It tells of no missing results.
pub const FORMER_LABEL: &str = "former_rule";

const VERSION_LABEL: &str = "farview_version";
const WITHDRAWN_LABEL: &str = "farview_withdrawn";

/// The meaning of a series of [`CORRECTION`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Correction {
    /// For each time, the highest version counts.
    pub version: u64,
    /// Whether the stored results count again at the times of its samples.
    pub is_withdrawn: bool,
    /// The labels of the result.
    pub result: Labels,
}

impl Correction {
    /// Returns the labels of the series.
    pub fn to_labels(&self) -> Labels {
        self.result.with(&Labels::from_pairs([
            (METRIC_NAME, CORRECTION),
            (METRIC_LABEL, self.result.metric_name()),
            (VERSION_LABEL, &self.version.to_string()),
            (WITHDRAWN_LABEL, if self.is_withdrawn { "true" } else { "" }),
        ]))
    }

    /// Reads the labels of a series. Returns `None` for another metric.
    pub fn from_labels(labels: &Labels) -> Option<Self> {
        let metric = labels.get(METRIC_LABEL).filter(|_| labels.metric_name() == CORRECTION)?;
        let result = labels.without(|name| [METRIC_LABEL, VERSION_LABEL, WITHDRAWN_LABEL].contains(&name));
        Some(Self {
            version: labels.get(VERSION_LABEL)?.parse().ok()?,
            is_withdrawn: labels.get(WITHDRAWN_LABEL).is_some(),
            result: result.with(&Labels::from_pairs([(METRIC_NAME, metric)])),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_correction_is_read_back_from_its_labels() {
        let result = Labels::from_pairs([(METRIC_NAME, "errors"), ("cluster", "west")]);
        assert_eq!(Correction::from_labels(&result), None);
        for is_withdrawn in [false, true] {
            let correction = Correction { version: 7, is_withdrawn, result: result.clone() };
            assert_eq!(Correction::from_labels(&correction.to_labels()), Some(correction));
        }
    }
}
