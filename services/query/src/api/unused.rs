//! `/status/unused_metrics`: the metrics that no request and no rule uses.

use super::Api;
use super::error::ApiError;
use super::params::Params;
use super::response;
use crate::evaluate::query::{Query, When};
use crate::request::QueryRun;
use crate::select::usage::{self, COMPLETE, PATTERN, PERIOD, USED};
use axum::extract::State;
use axum::response::Response;
use farview_model::rules::{RuleFilter, RuleGroup};
use farview_model::time::unix_millis;
use farview_model::{METRIC_NAME, MatchOp, Matcher, TimeRange};
use farview_promql::engine::{Engine, Value};
use farview_promql::resolution::Policy;
use farview_storeapi::LabelsRequest;
use serde_json::json;
use std::collections::HashSet;
use std::sync::Arc;

const HOUR: i64 = 3_600_000;

/// Returns the values of [`COMPLETE`] of all query services. Missing values only shorten the time that is known.
async fn scraped(api: &Api, params: &Params, now: i64) -> Result<Vec<(i64, f64)>, ApiError> {
    let query = Query {
        text: format!("min(min_over_time({COMPLETE}[2h]))"),
        when: When::Range { start: now - PERIOD, end: now, step: 2 * HOUR },
        margin_after: 0,
        resolutions: Policy::fixed(HOUR),
        lookback_delta: None,
        shard: None,
        analyze: false,
        asker: params.asker(&api.settings),
    };
    let run = params.run(&api.settings, api.engine.budget())?;
    let Value::Matrix(all) = api.engine.evaluate(&run, query).await?.answer.value else { return Ok(Vec::new()) };
    Ok(all.into_iter().flat_map(|series| series.timestamps.into_iter().zip(series.values)).collect())
}

/// Returns the metrics that neither `used` nor a rule names.
fn unused(engine: &Engine, mut metrics: Vec<String>, mut used: HashSet<String>, groups: &[RuleGroup]) -> Vec<String> {
    let queries: HashSet<&str> = groups.iter().flat_map(|group| &group.rules).map(|rule| rule.query.as_str()).collect();
    for query in queries {
        match engine.parse(query) {
            Ok(expr) => used.extend(expr.selectors().iter().flat_map(|selector| usage::names_in(&selector.matchers))),
            // The server of the rule may have features that are not enabled here.
            Err(_) => metrics.retain(|name| !query.contains(name.as_str())),
        }
    }
    metrics.retain(|name| !used.contains(name));
    let patterns = used.iter().filter_map(|name| name.strip_prefix(PATTERN));
    for matcher in patterns.filter_map(|pattern| Matcher::new(MatchOp::Regex, METRIC_NAME, pattern).ok()) {
        metrics.retain(|name| !matcher.matches(name));
    }
    metrics
}

/// Returns the time since which all uses are known, in ms.
pub(super) async fn known_since(api: &Api, params: &Params, now: i64) -> Result<i64, ApiError> {
    // The uses of tenants are not exposed, so only those that this process has seen are known.
    let is_tenant = params.tenant(&api.settings)?.enforced.is_some();
    let scraped = if is_tenant { Vec::new() } else { scraped(api, params, now).await? };
    Ok(api.engine.fanout.usage.known_since(&scraped, now))
}

/// Returns the metrics without a known use.
pub(super) async fn find(api: &Api, run: &Arc<QueryRun>, now: i64) -> Result<Vec<String>, ApiError> {
    let fanout = &api.engine.fanout;
    let _cancel = run.cancelled.clone().drop_guard();
    let values = |label: &str, matchers| {
        let request = LabelsRequest::values(label, TimeRange::new(now - PERIOD, now), matchers);
        fanout.labels(
            run,
            LabelsRequest { partial_response: run.partial_response, tenant: run.tenant.id.clone(), ..request },
        )
    };
    let (metrics, recorded, groups) = tokio::try_join!(
        values(METRIC_NAME, Vec::new()),
        values(USED.1, vec![Matcher::equal(METRIC_NAME, USED.0)]),
        api.collector.rules(run, RuleFilter::default()),
    )?;
    let used = recorded.into_iter().chain(fanout.usage.used_since(run.tenant.scope(), now - PERIOD)).collect();
    let engine = Arc::clone(&api.engine.engine);
    let metrics = tokio::task::spawn_blocking(move || unused(&engine, metrics, used, &groups)).await;
    Ok(metrics.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic())))
}

/// `/status/unused_metrics`
pub(super) async fn unused_metrics(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let run = params.run(&api.settings, api.engine.budget())?;
    let now = unix_millis(farview_host::now());
    let since = known_since(&api, &params, now).await?;
    let metrics = find(&api, &run, now).await?;
    Ok(response::json(&json!({ "metrics": metrics, "seconds": (now - since) / 1_000 }), &run.notes()))
}
