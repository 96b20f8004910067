//! `/rules`, `/alerts`, `/targets`, `/metadata` and `/query_exemplars`, with Prometheus' JSON formats.

use super::Api;
use super::error::ApiError;
use super::params::Params;
use super::response;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use farview_model::rules::{RuleFilter, RuleGroup, RuleKind, RuleType};
use farview_model::targets::TargetState;
use farview_model::{ErrorKind, Labels, Matcher, TimeRange, number};
use farview_rules::json::{alert, group, rfc3339};
use farview_storeapi::lists::{self, ListRequest};
use farview_storeapi::request::matchers_to_proto;
use serde_json::{Map, Value as Json, json};
use std::sync::Arc;

/// Maximum number of entries of a [list](lists). The metadata of all targets would take gigabytes in a large Prometheus.
const MAX_ENTRIES: u32 = 5_000;

/// Pagination of rule groups: at most `group_limit` groups, starting with the one that `group_next_token` identifies.
struct Page<'a> {
    limit: usize,
    from: &'a str,
}

impl<'a> Page<'a> {
    fn of(params: &'a Params) -> Result<Self, ApiError> {
        let from = params.get("group_next_token").unwrap_or_default();
        let limit = match params.get("group_limit") {
            Some(text) => text
                .parse()
                .ok()
                .filter(|limit| *limit > 0)
                .ok_or_else(|| ApiError::parameter("group_limit", "group_limit needs to be greater than 0"))?,
            None if !from.is_empty() => {
                let text = "group_limit needs to be paired with group_next_token";
                return Err(ApiError::parameter("group_next_token", text));
            }
            None => usize::MAX,
        };
        Ok(Self { limit, from })
    }

    /// Keeps the groups of this page. Returns the token of the next page, if there is one.
    fn cut(&self, groups: &mut Vec<RuleGroup>) -> Result<Option<String>, ApiError> {
        let token = |group: &RuleGroup| {
            format!("{:016x}", xxhash_rust::xxh64::xxh64(format!("{};{}", group.file, group.name).as_bytes(), 0))
        };
        if !self.from.is_empty() {
            let Some(first) = groups.iter().position(|group| token(group) == self.from) else {
                let text = format!("invalid group_next_token '{}'. were rule groups changed?", self.from);
                return Err(ApiError::parameter("group_next_token", text));
            };
            groups.drain(..first);
        }
        let next = groups.get(self.limit).map(token);
        groups.truncate(self.limit);
        Ok(next)
    }
}

/// `/rules`
pub(super) async fn rules(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let rule_type = match params.get("type").map(str::to_ascii_lowercase).as_deref() {
        None | Some("all") => None,
        Some("alert") => Some(RuleType::Alerting),
        Some("record") => Some(RuleType::Recording),
        Some(other) => return Err(ApiError::parameter("type", format_args!("not supported value {other:?}"))),
    };
    let list = |name: &str| params.all(name).map(str::to_owned).collect::<Vec<_>>();
    let selectors = params.selectors("match[]")?;
    let page = Page::of(&params)?;
    let with_alerts = !params.switch("exclude_alerts", false)?;
    let run = api.list_run(&params, api.settings.partial_lists.rules)?;
    let filter = RuleFilter {
        rule_type,
        names: list("rule_name[]"),
        groups: list("rule_group[]"),
        files: list("file[]"),
        selectors: list("match[]"),
    };
    let mut groups = api.collector.rules(&run, filter).await?;
    if !selectors.is_empty() {
        let matches = |labels: &Labels, set: &Vec<Matcher>| {
            set.iter().all(|matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default()))
        };
        for group in &mut groups {
            group.rules.retain(|rule| selectors.iter().any(|set| matches(&rule.labels, set)));
        }
        groups.retain(|group| !group.rules.is_empty());
    }
    let next = page.cut(&mut groups)?;
    let groups = groups.iter().map(|one| group(one, with_alerts));
    let mut data = json!({ "groups": groups.collect::<Vec<_>>() });
    if let Some(next) = next {
        data["groupNextToken"] = json!(next);
    }
    Ok(response::json(&data, &run.notes()))
}

/// `/alerts`
pub(super) async fn alerts(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let run = api.list_run(&params, api.settings.partial_lists.rules)?;
    let filter = RuleFilter { rule_type: Some(RuleType::Alerting), ..RuleFilter::default() };
    let groups = api.collector.rules(&run, filter).await?;
    let alerts = groups.iter().flat_map(|group| &group.rules).filter_map(|rule| match &rule.kind {
        RuleKind::Alerting(alerting) => Some(alerting.alerts.iter().map(alert)),
        RuleKind::Recording => None,
    });
    Ok(response::json(&json!({ "alerts": alerts.flatten().collect::<Vec<_>>() }), &run.notes()))
}

/// `/targets`
pub(super) async fn targets(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let state = match params.get("state").map(str::to_ascii_lowercase).as_deref() {
        None | Some("any") => TargetState::Any,
        Some("active") => TargetState::Active,
        Some("dropped") => TargetState::Dropped,
        Some(other) => return Err(ApiError::parameter("state", format_args!("not supported value {other:?}"))),
    };
    let run = api.list_run(&params, api.settings.partial_lists.targets)?;
    let mut targets = api.collector.targets(&run, state).await?;
    if let Some(pool) = params.get("scrapePool").filter(|pool| !pool.is_empty()) {
        targets.active_targets.retain(|target| target.scrape_pool == pool);
        // Dropped targets have no scrape pool, but their `job` label has the same value.
        targets.dropped_targets.retain(|target| target.discovered_labels.get("job") == Some(pool));
    }
    let active = targets.active_targets.iter().map(|target| {
        json!({
            "discoveredLabels": response::labels(&target.discovered_labels),
            "labels": response::labels(&target.labels),
            "scrapePool": target.scrape_pool,
            "scrapeUrl": target.scrape_url,
            "globalUrl": target.global_url,
            "lastError": target.last_error,
            "lastScrape": rfc3339(target.last_scrape),
            "lastScrapeDuration": target.last_scrape_duration,
            "health": target.health.name(),
        })
    });
    let dropped = targets
        .dropped_targets
        .iter()
        .map(|target| json!({ "discoveredLabels": response::labels(&target.discovered_labels) }));
    let data = json!({
        "activeTargets": active.collect::<Vec<_>>(),
        "droppedTargets": dropped.collect::<Vec<_>>(),
    });
    Ok(response::json(&data, &run.notes()))
}

/// `/scrape_pools`. Endpoints of Thanos lack the list, so their pools are taken from their active targets.
pub(super) async fn scrape_pools(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let run = api.list_run(&params, api.settings.partial_lists.targets)?;
    let targets = api.collector.targets(&run, TargetState::Active).await?.active_targets;
    let list = lists::SCRAPE_POOLS.to_owned();
    let request = ListRequest { metric: list.clone(), list, limit: MAX_ENTRIES, ..ListRequest::default() };
    let listed = api.collector.list(&run, request).await?;
    let of_targets = targets.iter().map(|target| target.scrape_pool.as_str());
    let pools = std::collections::BTreeSet::from_iter(of_targets.chain(listed.iter().filter_map(Json::as_str)));
    Ok(response::json(&json!({ "scrapePools": pools }), &run.notes()))
}

/// `/alertmanagers`
pub(super) async fn alertmanagers(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let run = api.list_run(&params, api.settings.partial_lists.targets)?;
    let request = ListRequest { list: lists::ALERTMANAGERS.to_owned(), limit: MAX_ENTRIES, ..ListRequest::default() };
    let active = api.collector.list(&run, request).await?;
    Ok(response::json(&json!({ "activeAlertmanagers": active, "droppedAlertmanagers": [] }), &run.notes()))
}

/// `/targets/metadata`
pub(super) async fn target_metadata(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let run = api.list_run(&params, api.settings.partial_lists.metadata)?;
    let request = ListRequest {
        list: lists::TARGET_METADATA.to_owned(),
        targets: matchers_to_proto(&params.matchers("match_target")?),
        metric: params.get("metric").unwrap_or_default().to_owned(),
        limit: limit(&params)?.unwrap_or(MAX_ENTRIES).min(MAX_ENTRIES),
        ..ListRequest::default()
    };
    let entries = api.collector.list(&run, request).await?;
    if entries.len() == MAX_ENTRIES as usize {
        run.warn(format!("results truncated to {MAX_ENTRIES} entries; narrow the request with match_target or metric"));
    }
    Ok(response::json(&Json::Array(entries), &run.notes()))
}

/// Returns the parameter `limit`. A negative one is no limit.
fn limit(params: &Params) -> Result<Option<u32>, ApiError> {
    let limit = params.get("limit").map_or(Ok(-1), str::parse::<i32>);
    Ok(limit.map_err(|_| ApiError::parameter("limit", "limit must be a number"))?.try_into().ok())
}

/// `/metadata`
pub(super) async fn metadata(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let limit = limit(&params)?;
    let run = api.list_run(&params, api.settings.partial_lists.metadata)?;
    let metadata = api.collector.metadata(&run, params.get("metric").unwrap_or_default(), limit).await?;
    let take = limit.map_or(usize::MAX, |limit| limit as usize);
    let data = metadata.into_iter().take(take).map(|(name, metas)| {
        let metas =
            metas.into_iter().map(|meta| json!({ "type": meta.metric_type, "help": meta.help, "unit": meta.unit }));
        (name, Json::Array(metas.collect()))
    });
    Ok(response::json(&Json::Object(data.collect::<Map<_, _>>()), &run.notes()))
}

/// `/query_exemplars`
pub(super) async fn exemplars(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let query = params.get("query").ok_or_else(|| ApiError::parameter("query", "it is missing"))?;
    let expr = api.engine.engine.parse(query)?;
    let range = TimeRange::new(
        params.time("start")?.unwrap_or(i64::MIN / 1_000_000),
        params.time("end")?.unwrap_or(i64::MAX / 1_000_000),
    );
    if range.is_empty() {
        return Err(ApiError::new(ErrorKind::Invalid, "end timestamp must not be before start time"));
    }
    if expr.selectors().is_empty() {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let run = api.list_run(&params, api.settings.partial_lists.exemplars)?;
    let all = api.collector.exemplars(&run, &expr, range).await?;
    let data = all.iter().map(|series| {
        let exemplars = series.exemplars.iter().map(|exemplar| {
            let mut value = String::new();
            number::push_json(&mut value, exemplar.value);
            json!({ "labels": response::labels(&exemplar.labels), "value": value, "timestamp": exemplar.timestamp as f64 / 1_000.0 })
        });
        json!({ "seriesLabels": response::labels(&series.series_labels), "exemplars": exemplars.collect::<Vec<_>>() })
    });
    Ok(response::json(&Json::Array(data.collect()), &run.notes()))
}
