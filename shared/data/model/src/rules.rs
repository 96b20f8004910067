//! Rules and alerts, as Prometheus' HTTP API returns them.

use crate::Labels;
use crate::time::api_time;
use jiff::Timestamp;
use serde::Deserialize;
use std::collections::BTreeMap;

/// Selects rules. An empty list selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuleFilter {
    /// The type of the rules; `None` for both.
    pub rule_type: Option<RuleType>,
    /// Names of rules.
    pub names: Vec<String>,
    /// Names of groups.
    pub groups: Vec<String>,
    /// Rule files.
    pub files: Vec<String>,
    /// Selectors for the labels of rules, as text.
    pub selectors: Vec<String>,
}

/// A type of rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RuleType {
    /// Alerting rules.
    Alerting,
    /// Recording rules.
    Recording,
}

impl RuleFilter {
    /// Returns whether the filter selects rules of this group.
    pub fn selects_group(&self, group: &RuleGroup) -> bool {
        selects(&self.groups, &group.name) && selects(&self.files, &group.file)
    }

    /// Returns whether the filter selects rules of this name.
    pub fn selects_name(&self, name: &str) -> bool {
        selects(&self.names, name)
    }

    /// Returns whether the filter selects groups, files or names.
    pub fn has_names(&self) -> bool {
        !(self.names.is_empty() && self.groups.is_empty() && self.files.is_empty())
    }
}

fn selects(list: &[String], name: &str) -> bool {
    list.is_empty() || list.iter().any(|item| item == name)
}

/// A group of rules that are evaluated one after the other.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RuleGroup {
    /// The name, which is unique in its file.
    pub name: String,
    /// The rule file.
    #[serde(default)]
    pub file: String,
    /// The rules.
    pub rules: Vec<Rule>,
    /// Evaluation interval in seconds.
    #[serde(default)]
    pub interval: f64,
    /// Maximum number of alerts or series of a rule; 0 for no limit.
    #[serde(default)]
    pub limit: i64,
    /// Duration of the last evaluation in seconds.
    #[serde(default)]
    pub evaluation_time: f64,
    /// Time of the last evaluation.
    #[serde(default, deserialize_with = "api_time")]
    pub last_evaluation: Option<Timestamp>,
}

/// A rule.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rule {
    /// Name of the alert or of the recorded series.
    pub name: String,
    /// The expression.
    pub query: String,
    /// Labels that are added to alerts or recorded series.
    #[serde(default)]
    pub labels: Labels,
    /// `ok`, `err` or `unknown`.
    #[serde(default)]
    pub health: String,
    /// Error of the last evaluation; empty if it succeeded.
    #[serde(default)]
    pub last_error: String,
    /// Duration of the last evaluation in seconds.
    #[serde(default)]
    pub evaluation_time: f64,
    /// Time of the last evaluation.
    #[serde(default, deserialize_with = "api_time")]
    pub last_evaluation: Option<Timestamp>,
    /// The fields of one type of rules.
    #[serde(flatten)]
    pub kind: RuleKind,
}

/// The fields that only one type of rules has.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum RuleKind {
    /// An alerting rule.
    Alerting(AlertingRule),
    /// A recording rule.
    #[serde(other)]
    Recording,
}

/// The fields of an alerting rule.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AlertingRule {
    /// The most severe state of its alerts.
    pub state: AlertState,
    /// Time in seconds for which the condition must hold (`for`).
    pub duration: f64,
    /// Time in seconds for which an alert keeps firing after its condition has ended (`keep_firing_for`).
    pub keep_firing_for: f64,
    /// Annotations, which can have templates.
    pub annotations: BTreeMap<String, String>,
    /// The active alerts.
    pub alerts: Vec<Alert>,
}

/// An active alert.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Alert {
    /// Labels of the series and of the rule.
    pub labels: Labels,
    /// Annotations.
    pub annotations: BTreeMap<String, String>,
    /// The state.
    pub state: AlertState,
    /// Time at which the condition began to hold.
    #[serde(deserialize_with = "api_time")]
    pub active_at: Option<Timestamp>,
    /// The value of the expression, as text.
    pub value: String,
}

/// State of an alert, in ascending order of severity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(from = "String")]
pub enum AlertState {
    /// The rule has not been evaluated yet.
    #[default]
    Unknown,
    /// The condition does not hold.
    Inactive,
    /// The condition holds, but not yet for long enough.
    Pending,
    /// The alert is sent.
    Firing,
}

impl From<String> for AlertState {
    fn from(name: String) -> Self {
        let all = [Self::Inactive, Self::Pending, Self::Firing];
        all.into_iter().find(|state| state.name() == name).unwrap_or_default()
    }
}

impl AlertState {
    /// Returns the name in Prometheus' API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Inactive => "inactive",
            Self::Pending => "pending",
            Self::Firing => "firing",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_of_both_types_are_read() {
        let group: RuleGroup = serde_json::from_str(
            r#"{"name": "g", "file": "f", "interval": 15, "limit": 0, "evaluationTime": 0.5, "rules": [
                {"type": "recording", "name": "a:b", "query": "up", "health": "ok", "lastEvaluation": "0001-01-01T00:00:00Z"},
                {"type": "alerting", "name": "Down", "query": "up == 0", "duration": 60, "state": "firing", "labels": {"severity": "page"},
                 "lastEvaluation": "2026-01-02T03:04:05.5+01:00",
                 "alerts": [{"labels": {"job": "x"}, "state": "firing", "activeAt": "2026-01-02T03:04:05Z", "value": "0e+00"}]}]}"#,
        )
        .unwrap();
        assert_eq!(
            (group.interval, &group.rules[0].kind, group.rules[0].last_evaluation),
            (15.0, &RuleKind::Recording, None)
        );
        let RuleKind::Alerting(alerting) = &group.rules[1].kind else { panic!("{group:?}") };
        assert_eq!((alerting.duration, alerting.state, alerting.alerts.len()), (60.0, AlertState::Firing, 1));
        assert_eq!(group.rules[1].labels.get("severity"), Some("page"));
        assert_eq!(group.rules[1].last_evaluation.unwrap().to_string(), "2026-01-02T02:04:05.5Z");
        assert_eq!(alerting.alerts[0].active_at.unwrap().as_second(), 1_767_323_045);
    }
}
