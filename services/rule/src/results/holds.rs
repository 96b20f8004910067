//! The series in which the progress of a group has the alerts that were sent late.

use farview_model::Labels;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The end of the label `rule` in these series.
pub(super) const RULE_SUFFIX: &str = " (late alerts)";
/// The label with the ID of the alert. The names of the other labels about the alert begin with it.
pub(super) const ID_LABEL: &str = "late_alert";
/// The JSON of an alert is split into labels, because endpoints of remote write often limit their length and number.
const LABEL_BYTES: usize = 1_024;
const MAX_LABELS: usize = 16;

/// An alert as Alertmanager gets it, without its end. The progress of a group stores it in this format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct PostedAlert {
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) annotations: BTreeMap<String, String>,
    /// In ms.
    pub(crate) starts_at: i64,
    pub(crate) link: String,
}

/// An alert that was sent late.
#[derive(Debug, PartialEq)]
pub(crate) struct Hold {
    pub(crate) rule: String,
    pub(crate) id: u64,
    /// Earlier versions have not stored it.
    pub(crate) alert: Option<PostedAlert>,
    /// The time until which it must fire, in ms.
    pub(crate) until: i64,
}

fn json_label(number: usize) -> String {
    format!("{ID_LABEL}_json_{number}")
}

/// Returns an alert as JSON. If that is too long, it leaves out the link, and then the longest annotations.
fn short_json(mut alert: PostedAlert) -> String {
    loop {
        let json = serde_json::to_string(&alert).unwrap_or_default();
        if json.len() <= LABEL_BYTES * MAX_LABELS {
            return json;
        }
        if std::mem::take(&mut alert.link).is_empty() {
            let longest = alert.annotations.iter().max_by_key(|(_, text)| text.len());
            let Some(name) = longest.map(|(name, _)| name.clone()) else { return json };
            alert.annotations.remove(&name);
        }
    }
}

impl Hold {
    /// Returns the labels that its series has beside those of the progress. The value is the end of the hold.
    pub(crate) fn into_labels(self) -> Labels {
        let id = format!("{:016x}", self.id);
        let json = self.alert.map(short_json).unwrap_or_default();
        let mut rest = json.as_str();
        let mut pairs = Vec::new();
        while !rest.is_empty() {
            let length = rest.floor_char_boundary(LABEL_BYTES);
            pairs.push((json_label(pairs.len()), &rest[..length]));
            rest = &rest[length..];
        }
        pairs.push((ID_LABEL.to_owned(), &id));
        let rule = format!("{}{RULE_SUFFIX}", self.rule);
        pairs.push(("rule".to_owned(), &rule));
        Labels::from_pairs(pairs)
    }

    pub(super) fn parse(labels: &Labels, until: i64) -> Option<Self> {
        let id = u64::from_str_radix(labels.get(ID_LABEL)?, 16).ok()?;
        let rule = labels.get("rule")?.strip_suffix(RULE_SUFFIX)?.to_owned();
        let json: String = (0..labels.len()).filter_map(|number| labels.get(&json_label(number))).collect();
        Some(Self { rule, id, alert: serde_json::from_str(&json).ok(), until })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hold(annotations: &[(&str, usize)]) -> Hold {
        let alert = PostedAlert {
            labels: [("alertname".to_owned(), "Down".to_owned())].into(),
            annotations: annotations.iter().map(|(name, count)| ((*name).to_owned(), "€\"".repeat(*count))).collect(),
            starts_at: 1,
            link: String::new(),
        };
        Hold { rule: "Down".to_owned(), id: 7, alert: Some(alert), until: 2 }
    }

    #[test]
    fn an_alert_is_stored_in_short_labels_with_the_annotations_that_fit() {
        let labels = hold(&[("long", 3_000), ("huge", 10_000)]).into_labels();
        assert!(labels.iter().all(|(_, value)| value.len() <= LABEL_BYTES));
        assert_eq!(Hold::parse(&labels, 2), Some(hold(&[("long", 3_000)])));
    }

    #[test]
    fn the_hold_of_an_earlier_version_is_read() {
        let pairs = [("late_alert", "07"), ("late_alert_start_ms", "1"), ("rule", "Down (late alerts)")];
        assert_eq!(Hold::parse(&Labels::from_pairs(pairs), 2), Some(Hold { alert: None, ..hold(&[]) }));
    }
}
