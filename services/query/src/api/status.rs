//! `/status/*`

use super::Api;
use super::error::ApiError;
use super::params::Params;
use super::raw::Raw;
use super::response;
use crate::api::collector::DEFAULT_TSDB_ENTRIES;
use axum::extract::State;
use axum::response::Response;
use farview_model::time::unix_millis;
use farview_model::{ErrorKind, METRIC_NAME, Matcher, Samples, TimeRange};
use farview_promql::parse;
use farview_telemetry::Exposition;
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// `/status/runtimeinfo`
pub(super) async fn runtime_info(State(api): State<Arc<Api>>) -> Response {
    let start = jiff::Timestamp::try_from(api.started).map(|t| t.to_string()).unwrap_or_default();
    let cwd = std::env::current_dir().map(|path| path.display().to_string()).unwrap_or_default();
    response::local(&json!({
        "startTime": start,
        "CWD": cwd,
        "reloadConfigSuccess": true,
        "lastConfigTime": start,
        "corruptionCount": 0,
        "goroutineCount": 0,
        "GOMAXPROCS": api.engine.engine.options().workers,
        "GOGC": "",
        "GODEBUG": "",
        "storageRetention": retention(&api),
    }))
}

/// Returns the age of the oldest data that an endpoint announces, in whole days. Kiali offers no longer ranges than this.
fn retention(api: &Api) -> String {
    let endpoints = api.endpoints.all();
    let now = unix_millis(farview_host::now());
    let stores = endpoints.iter().filter_map(|endpoint| endpoint.info.as_ref()?.store.as_ref());
    let starts = stores.flat_map(|store| store.tsdbs.iter().map(|tsdb| tsdb.range.mint.max(store.range.mint)));
    let oldest = starts.filter(|start| (1..=now).contains(start)).min();
    oldest.map(|start| format!("{}d", (now - start) / 86_400_000 + 1)).unwrap_or_default()
}

/// Returns the most common interval of some series `up`, in seconds.
async fn scrape_interval(api: Arc<Api>, params: &Params) -> Option<i64> {
    let now = unix_millis(farview_host::now());
    let span = 900_000;
    let raw = Raw::start(api, params, span).await.ok()?;
    let mut selected =
        raw.select(vec![Matcher::equal(METRIC_NAME, "up")], TimeRange::new(now - span, now), 200).ok()?;
    let distances = |_, samples: &Samples| {
        Ok(Vec::from_iter(samples.timestamps.windows(2).map(|pair| (pair[1] - pair[0] + 500) / 1_000)))
    };
    let mut counts = BTreeMap::<i64, f64>::new();
    for series in selected.next(distances).await.ok()?? {
        series.iter().for_each(|seconds| *counts.entry(*seconds).or_default() += 1.0 / series.len() as f64);
    }
    counts.into_iter().max_by(|a, b| a.1.total_cmp(&b.1)).map(|(seconds, _)| seconds.max(1))
}

/// `/status/flags`: all flags. Secrets are hidden.
pub(super) async fn flags(State(api): State<Arc<Api>>) -> Response {
    let flags = api.effective.0.iter().map(|flag| (flag.flag.clone(), json!(flag.value)));
    response::local(&Json::Object(flags.collect::<Map<_, _>>()))
}

/// `/status/config`: the flags that were set explicitly, as YAML. Secrets are hidden. Kiali and OpenCost read the scrape interval here.
pub(super) async fn config(State(api): State<Arc<Api>>, params: Params) -> Response {
    let interval =
        tokio::time::timeout(Duration::from_secs(2), scrape_interval(Arc::clone(&api), &params)).await.ok().flatten();
    let global =
        interval.map(|seconds| format!("global:\n  scrape_interval: {seconds}s # the most common one in the data\n"));
    let lines = api.effective.set().map(|flag| format!("{}: {} # {}\n", flag.flag, json!(flag.value), flag.origin));
    response::local(&json!({ "yaml": lines.chain(global).collect::<String>() }))
}

/// `/status/self_metrics`: the content of `/metrics` as JSON.
pub(super) async fn self_metrics(State(api): State<Arc<Api>>) -> Response {
    response::local(&families(&api.registry.render(Exposition::Prometheus)))
}

/// Converts the text format to JSON: a list of metric families with their samples.
fn families(text: &str) -> Json {
    let mut families = Vec::new();
    let mut help = "";
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest.split_once(' ').map_or("", |(_, help)| help);
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            families.push(json!({ "name": name, "type": kind, "help": std::mem::take(&mut help), "samples": [] }));
        } else if let Some((series, value)) = line.rsplit_once(' ')
            // A series has the syntax of a selector.
            && let Ok(labels) = parse::parse_selector(series)
            && let Some(samples) = families.last_mut().and_then(|family| family["samples"].as_array_mut())
        {
            let labels = labels.iter().map(|label| (label.name().to_owned(), json!(label.value())));
            samples.push(json!({ "labels": labels.collect::<Map<_, _>>(), "value": value }));
        }
    }
    Json::Array(families)
}

/// Default maximum number of queries in the lists of finished queries.
const DEFAULT_QUERIES: usize = 50;

/// Returns the tenant whose queries a request may see, or `None` for those of all tenants.
fn visible(api: &Api, params: &Params) -> Result<Option<String>, ApiError> {
    let run = params.run(&api.settings, api.engine.budget())?;
    Ok(run.tenant.enforced.as_ref().map(|_| run.tenant.id.clone()))
}

/// `/status/active_queries`
pub(super) async fn active_queries(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let tenant = visible(&api, &params)?;
    Ok(response::local(&json!(api.engine.running.running(tenant.as_deref()))))
}

/// `/status/top_queries`
pub(super) async fn top_queries(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let tenant = visible(&api, &params)?;
    let limit = params.limit_or(DEFAULT_QUERIES)?;
    Ok(response::local(&json!(api.engine.running.expensive(tenant.as_deref(), limit))))
}

/// `/status/finished_queries`
pub(super) async fn finished_queries(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let tenant = visible(&api, &params)?;
    let limit = params.limit_or(DEFAULT_QUERIES)?;
    Ok(response::local(&json!(api.engine.running.finished(tenant.as_deref(), limit))))
}

/// `/status/cancel_query`
pub(super) async fn cancel_query(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    if params.grant.as_ref().is_some_and(|grant| grant.sees_everything && !grant.is_admin) {
        return Err(ApiError::parameter(
            "id",
            "cancelling the queries of all users needs 'admin: true' in --farview.access-file",
        ));
    }
    let id = params.get("id").ok_or_else(|| ApiError::parameter("id", "it is missing"))?;
    if !api.engine.running.cancel(id, visible(&api, &params)?.as_deref()) {
        return Err(ApiError::new(ErrorKind::NotFound, "the query is no longer running"));
    }
    Ok(response::local(&json!({ "cancelled": id })))
}

/// `/status/tsdb`. `match[]` selects Prometheus servers by their external labels.
pub(super) async fn tsdb(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let limit = match params.limit()? {
        0 => DEFAULT_TSDB_ENTRIES,
        limit => u32::try_from(limit).unwrap_or(u32::MAX),
    };
    let matchers = params.one_selector("match[]")?;
    let run = api.list_run(&params, api.settings.partial_lists.statistics)?;
    let status = api.collector.tsdb_status(&run, limit, &matchers).await?;
    Ok(response::json(&json!(status), &run.notes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_become_families_with_samples() {
        let text = "# HELP a_total All \"a\".\n# TYPE a_total counter\na_total{x=\"1 \\\"2\\\"\",y=\"\"} 1\na_total 2e+3\n# TYPE b gauge\n";
        let expected = json!([
            { "name": "a_total", "type": "counter", "help": "All \"a\".", "samples": [
                { "labels": { "__name__": "a_total", "x": "1 \"2\"", "y": "" }, "value": "1" },
                { "labels": { "__name__": "a_total" }, "value": "2e+3" },
            ] },
            { "name": "b", "type": "gauge", "help": "", "samples": [] },
        ]);
        assert_eq!(families(text), expected);
    }
}
