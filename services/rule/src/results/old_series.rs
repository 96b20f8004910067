//! The stale markers that a change of `--label` needs.

use farview_model::{Labels, METRIC_NAME};
use farview_rules::{Rule, Sample};

/// The series that have the earlier labels of the ruler, and no stale markers yet.
#[derive(Debug, Clone)]
pub(crate) struct OldSeries {
    pub(crate) external: Labels,
    pub(crate) markers: Vec<Sample>,
    /// The time until which another member may still write them, in ms.
    pub(super) written_until: i64,
    /// Whether the group has a new name and no progress. The old series then last until its first results.
    pub(super) is_renamed: bool,
}

impl OldSeries {
    /// Returns the series of one rule.
    pub(crate) fn of_rule(&self, rule: &Rule) -> Self {
        let label = if rule.alerting.is_some() { "alertname" } else { METRIC_NAME };
        let markers = self.markers.iter().filter(|marker| marker.labels.get(label) == Some(&rule.name));
        Self { external: self.external.clone(), markers: markers.cloned().collect(), ..*self }
    }

    /// Removes the markers that must be written together with the results for a time. Times are in ms.
    pub(crate) fn take(&mut self, time: i64, interval: i64) -> Self {
        let mut markers = Vec::from_iter(self.markers.extract_if(.., |marker| marker.t < time));
        markers.iter_mut().filter(|_| self.is_renamed).for_each(|marker| marker.t = time - 1);
        if time <= self.written_until {
            self.markers.extend(markers.iter().map(|marker| Sample::stale(marker.labels.clone(), time + interval - 1)));
        }
        Self { external: self.external.clone(), markers, ..*self }
    }
}
