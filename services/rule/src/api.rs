//! The Rules API over gRPC and HTTP, and `/-/reload`. A member shows the groups that it evaluates.

pub(crate) mod facts;
pub(crate) mod info;
pub(crate) mod lists;
mod waiting;

use crate::manager::Reload;
use crate::status::{Board, Health, INCOMPLETE, RuleStatus};
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use farview_model::rules::{Alert, AlertState, AlertingRule, Rule, RuleFilter, RuleGroup, RuleKind, RuleType};
use farview_model::time::rfc3339;
use farview_model::{Labels, Matcher, number};
use farview_promql::parse::{Options, parse};
use farview_proto::thanos::{self, rules_server::Rules};
use farview_rules::{Strategy, json};
use farview_storeapi::federated::{filter_from_proto, group_to_proto};
use farview_telemetry::HttpMetrics;
use futures::stream::{self, BoxStream, StreamExt};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot, watch};

#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) board: watch::Receiver<Arc<Board>>,
    pub(crate) reloads: mpsc::Sender<Reload>,
    pub(crate) external: Labels,
    pub(crate) member: String,
}

/// A group, with the fields that only the HTTP API of a ruler has for each rule.
struct Shown {
    group: RuleGroup,
    strategy: Strategy,
    extras: Vec<(Vec<String>, Option<i64>)>,
}

fn time(millis: Option<i64>) -> Option<Timestamp> {
    Timestamp::from_millisecond(millis?).ok()
}

fn seconds(millis: i64) -> f64 {
    millis as f64 / 1_000.0
}

impl Api {
    fn alert(&self, alert: &farview_rules::Alert) -> Alert {
        let mut value = String::new();
        number::push_exponent(&mut value, alert.value);
        let labels = alert.labels.with(&self.external);
        let annotations = alert.annotations.clone();
        Alert { labels, annotations, state: alert.state, active_at: time(Some(alert.active_at)), value }
    }

    fn rule(&self, rule: &farview_rules::Rule, status: &RuleStatus, interval: i64) -> Rule {
        let (health, last_error) = match &status.health {
            _ if let Some(problem) = status.standstill(interval, crate::clock::now()) => ("err", problem.error),
            Health::Unknown => ("unknown", String::new()),
            Health::Ok => ("ok", String::new()),
            Health::Failed(error) => ("err", error.to_string()),
            Health::Incomplete(cause) => ("ok", format!("{INCOMPLETE}{}", cause.texts().join("; "))),
        };
        let alerting = rule.alerting.as_ref().map(|alerting| AlertingRule {
            state: status.alerts.iter().map(|alert| alert.state).max().unwrap_or(AlertState::Inactive),
            duration: seconds(alerting.hold),
            keep_firing_for: seconds(alerting.keep_firing_for),
            annotations: alerting.annotations.clone(),
            alerts: status.alerts.iter().map(|alert| self.alert(alert)).collect(),
        });
        Rule {
            name: rule.name.clone(),
            query: rule.query.clone(),
            labels: Labels::from_pairs(&rule.labels).with(&self.external),
            health: health.to_owned(),
            last_error,
            evaluation_time: status.attempt.seconds,
            last_evaluation: time(status.attempt.began),
            kind: alerting.map_or(RuleKind::Recording, RuleKind::Alerting),
        }
    }

    /// Returns the selected groups. The error describes an invalid selector.
    fn groups(&self, filter: &RuleFilter) -> Result<Vec<Shown>, String> {
        let matchers = |text: &String| {
            let expr = parse(text, &Options::default()).map_err(|error| format!("match[]: {error}"))?;
            Ok(expr.selectors().into_iter().flat_map(|selector| selector.matchers.to_vec()).collect())
        };
        let selectors: Vec<Vec<Matcher>> = filter.selectors.iter().map(matchers).collect::<Result<_, String>>()?;
        let is_selected = |rule: &Rule| {
            let kind = if rule.kind == RuleKind::Recording { RuleType::Recording } else { RuleType::Alerting };
            let matches = |set: &Vec<Matcher>| set.iter().all(|m| m.matches(rule.labels.get(m.name()).unwrap_or("")));
            filter.rule_type.is_none_or(|wanted| wanted == kind)
                && filter.selects_name(&rule.name)
                && (selectors.is_empty() || selectors.iter().any(matches))
        };
        let board = Arc::clone(&self.board.borrow());
        let show = |number: usize| {
            let entry = &board.book.groups[number];
            let attempt = *board.groups[number].as_ref()?.lock();
            let mut group = RuleGroup {
                name: entry.group.name.clone(),
                file: entry.group.file.clone(),
                rules: Vec::new(),
                interval: seconds(entry.schedule.interval),
                limit: entry.group.limit as i64,
                evaluation_time: attempt.seconds,
                last_evaluation: time(attempt.began),
            };
            let mut extras = Vec::new();
            for (rule, status) in filter.selects_group(&group).then(|| board.rules_of(number))? {
                let status = status.lock();
                let rule = self.rule(&board.book.rules[rule].rule, &status, entry.schedule.interval);
                if is_selected(&rule) {
                    let missing =
                        if let Health::Incomplete(cause) = &status.health { cause.texts() } else { Vec::new() };
                    extras.push((missing, status.cursor));
                    group.rules.push(rule);
                }
            }
            (!group.rules.is_empty() || entry.rules.is_empty()).then_some(Shown {
                group,
                strategy: entry.strategy,
                extras,
            })
        };
        Ok(board.own_groups().filter_map(show).collect())
    }

    /// Returns the routes of the HTTP API.
    pub(crate) fn routes(self, metrics: &HttpMetrics) -> Router {
        Router::new()
            .route("/api/v1/rules", metrics.instrument("rules", get(rules)))
            .route("/api/v1/alerts", metrics.instrument("alerts", get(alerts)))
            .route("/-/reload", post(reload))
            .with_state(self)
    }
}

pub(crate) fn success(data: &Value) -> Response {
    Json(json!({"status": "success", "data": data})).into_response()
}

fn bad_request(error: &str) -> Response {
    (StatusCode::BAD_REQUEST, Json(json!({"status": "error", "errorType": "bad_data", "error": error}))).into_response()
}

async fn rules(State(api): State<Api>, Query(parameters): Query<Vec<(String, String)>>) -> Response {
    let all = |name: &str| -> Vec<String> {
        parameters
            .iter()
            .filter(|(key, value)| key == name && !value.is_empty())
            .map(|(_, value)| value.clone())
            .collect()
    };
    let rule_type = match all("type").concat().to_ascii_lowercase().as_str() {
        "" | "all" => None,
        "alert" => Some(RuleType::Alerting),
        "record" => Some(RuleType::Recording),
        other => return bad_request(&format!("type: {other:?} is neither alert nor record")),
    };
    let names = all("rule_name[]");
    let groups = all("rule_group[]");
    let files = all("file[]");
    let selectors = all("match[]");
    let with_alerts = all("exclude_alerts").concat() != "true";
    let to_json = |Shown { group, strategy, extras }| {
        let mut group = json::group(&group, with_alerts);
        group["member"] = json!(api.member);
        group["partialResponseStrategy"] = json!(Strategy::name(strategy).to_ascii_uppercase());
        for (rule, (missing, cursor)) in group["rules"].as_array_mut().into_iter().flatten().zip(extras) {
            rule["evaluatedUntil"] = json!(Option::map(cursor, rfc3339));
            if !Vec::<String>::is_empty(&missing) {
                rule["missing"] = json!(missing);
            }
        }
        group
    };
    match api.groups(&RuleFilter { rule_type, names, groups, files, selectors }) {
        Ok(groups) => success(&json!({"groups": groups.into_iter().map(to_json).collect::<Vec<_>>()})),
        Err(error) => bad_request(&error),
    }
}

async fn alerts(State(api): State<Api>) -> Response {
    let board = Arc::clone(&api.board.borrow());
    let of_rule = |status: &Arc<parking_lot::Mutex<RuleStatus>>| -> Vec<Value> {
        status.lock().alerts.iter().map(|alert| json::alert(&api.alert(alert))).collect()
    };
    success(&json!({"alerts": board.rules.iter().flatten().flat_map(of_rule).collect::<Vec<_>>()}))
}

async fn reload(State(api): State<Api>) -> (StatusCode, String) {
    let (reply, result) = oneshot::channel();
    let _ = api.reloads.send(reply).await;
    match result.await {
        Ok(Ok(())) => (StatusCode::OK, String::new()),
        Ok(Err(error)) => (StatusCode::INTERNAL_SERVER_ERROR, error + "\n"),
        Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "the ruler is shutting down\n".to_owned()),
    }
}

#[tonic::async_trait]
impl Rules for Api {
    type RulesStream = BoxStream<'static, Result<thanos::RulesResponse, tonic::Status>>;

    async fn rules(
        &self,
        request: tonic::Request<thanos::RulesRequest>,
    ) -> Result<tonic::Response<Self::RulesStream>, tonic::Status> {
        let groups = self.groups(&filter_from_proto(request.into_inner())).map_err(tonic::Status::invalid_argument)?;
        let message = |Shown { group, strategy, .. }| {
            let mut group = group_to_proto(group);
            if strategy == Strategy::Warn {
                group.set_partial_response_strategy(thanos::PartialResponseStrategy::Warn);
            }
            Ok(thanos::RulesResponse { result: Some(thanos::rules_response::Result::Group(group)) })
        };
        Ok(tonic::Response::new(stream::iter(groups).map(message).boxed()))
    }
}
