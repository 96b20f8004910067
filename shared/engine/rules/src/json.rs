//! Rules and alerts in the JSON format of the HTTP API, which query services and rulers serve.

use farview_model::Labels;
use farview_model::rules::{Alert, Rule, RuleGroup, RuleKind};
use jiff::Timestamp;
use serde_json::{Value as Json, json};

/// Formats a time like Go, whose zero time stands for no time.
pub fn rfc3339(time: Option<Timestamp>) -> String {
    time.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), |time| time.to_string())
}

fn labels(labels: &Labels) -> Json {
    labels.iter().collect()
}

/// Converts an alert.
pub fn alert(alert: &Alert) -> Json {
    json!({
        "labels": labels(&alert.labels),
        "annotations": alert.annotations,
        "state": alert.state.name(),
        "activeAt": rfc3339(alert.active_at),
        "value": alert.value,
        "partialResponseStrategy": "ABORT",
    })
}

fn rule(rule: &Rule, with_alerts: bool) -> Json {
    let mut json = match &rule.kind {
        RuleKind::Alerting(alerting) => json!({
            "type": "alerting",
            "state": alerting.state.name(),
            "name": rule.name,
            "query": rule.query,
            "duration": alerting.duration,
            "keepFiringFor": alerting.keep_firing_for,
            "labels": labels(&rule.labels),
            "annotations": alerting.annotations,
            "alerts": alerting.alerts.iter().filter(|_| with_alerts).map(alert).collect::<Vec<_>>(),
            "health": rule.health,
            "evaluationTime": rule.evaluation_time,
            "lastEvaluation": rfc3339(rule.last_evaluation),
        }),
        RuleKind::Recording => json!({
            "type": "recording",
            "name": rule.name,
            "query": rule.query,
            "labels": labels(&rule.labels),
            "health": rule.health,
            "evaluationTime": rule.evaluation_time,
            "lastEvaluation": rfc3339(rule.last_evaluation),
        }),
    };
    if !rule.last_error.is_empty() {
        json["lastError"] = json!(rule.last_error);
    }
    json
}

/// Converts a group.
pub fn group(group: &RuleGroup, with_alerts: bool) -> Json {
    json!({
        "name": group.name,
        "file": group.file,
        "rules": group.rules.iter().map(|one| rule(one, with_alerts)).collect::<Vec<_>>(),
        "interval": group.interval,
        "limit": group.limit,
        "evaluationTime": group.evaluation_time,
        "lastEvaluation": rfc3339(group.last_evaluation),
        "partialResponseStrategy": "ABORT",
    })
}
