//! `/query`, `/query_range`, `/format_query`, `/parse_query`.

mod largest;
mod unstored;
mod written_corrections;

use super::error::ApiError;
use super::params::{Params, time};
use super::response;
use super::retries::Retries;
use super::{Api, MAX_POINTS, Settings};
use crate::evaluate::evaluated::{Details, Evaluated};
use crate::evaluate::querier::ExplainSource;
use crate::evaluate::query::{Query, When};
use crate::request::{Notes, with_reservation};
use axum::extract::State;
use axum::http::HeaderValue;
use axum::response::Response;
use farview_config::PromDuration;
use farview_model::rollup::is_about_expiry;
use farview_model::time::unix_millis;
use farview_model::{ErrorKind, ShardInfo, TimeRange};
use farview_promql::answer_json;
use farview_promql::engine::{Stats, Timings, Value};
use farview_promql::resolution::{Policy, Times};
use farview_storeapi::{Cause, Notice, attached};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Limits the number of threads for explanations, which do not wait in the queue of the queries.
static EXPLAINING: Semaphore = Semaphore::const_new(32);

fn required<'a>(params: &'a Params, name: &str) -> Result<&'a str, ApiError> {
    params.get(name).ok_or_else(|| ApiError::parameter(name, "it is missing"))
}

fn required_time(params: &Params, name: &str) -> Result<i64, ApiError> {
    let text = required(params, name)?;
    time(text).ok_or_else(|| ApiError::parameter(name, format_args!("cannot parse {text:?} to a valid timestamp")))
}

/// Returns the resolutions of a query. `step` is 0 for an instant query, and `range` is the time from its start to its end.
fn resolutions_for(api: &Api, params: &Params, step: i64, range: i64) -> Result<Policy, ApiError> {
    let default = if step == 0 { api.settings.instant_resolution } else { 0 };
    let is_auto = params.get("max_source_resolution").map_or(api.settings.auto_downsampling, |text| text == "auto");
    if !is_auto {
        return Ok(Policy::fixed(params.duration("max_source_resolution")?.unwrap_or(default)));
    }
    let engine = &api.engine.engine;
    let options = engine.options();
    let lookback = params.duration("lookback_delta")?.filter(|delta| *delta > 0).unwrap_or(options.lookback_delta);
    let times = Times { step, range, default_subquery_step: options.default_subquery_step, lookback };
    // The evaluation reports an invalid query.
    let expr = params.get("query").and_then(|text| engine.parse(text).ok()).filter(|_| default == 0);
    Ok(expr.map_or(Policy::fixed(default), |expr| Policy::automatic(&expr, times)))
}

/// Returns a warning for each time at which an evaluation has found only too coarse data.
fn expiry_warnings(notes: &Notes) -> impl Iterator<Item = String> {
    let infos = notes.infos.iter().filter(|text| matches!(Notice::parse(text, 0).cause, Cause::Coarser(_)));
    infos.filter_map(|text| {
        let times = &text[text.rfind("between ")?..text.rfind(';')?];
        Some(format!("PromQL warning: the query needs finer data, but {times}"))
    })
}

/// Reports whether the service chooses the resolution.
fn is_resolution_open(params: &Params) -> bool {
    params.get("max_source_resolution").is_none_or(|resolution| resolution == "auto")
}

/// `/query`
pub(super) async fn instant(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let query = required(&params, "query")?;
    let resolutions = resolutions_for(&api, &params, 0, 0)?;
    answer(&api, &params, query, When::Instant(time_of(&params)?), resolutions).await
}

/// `/query_range`
pub(super) async fn range(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let query = required(&params, "query")?;
    let (start, end, step) = range_of(&api, &params)?;
    let resolutions = resolutions_for(&api, &params, step, end.saturating_sub(start))?;
    answer(&api, &params, query, When::Range { start, end, step }, resolutions).await
}

/// `/query_explain`
pub(super) async fn explain_instant(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let t = time_of(&params)?;
    explain(&api, &params, (t, t, 0)).await
}

/// `/query_range_explain`
pub(super) async fn explain_range(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let times = range_of(&api, &params)?;
    explain(&api, &params, times).await
}

/// Returns the operator tree of a query without evaluating it.
async fn explain(api: &Api, params: &Params, (start, end, step): (i64, i64, i64)) -> Result<Response, ApiError> {
    let engine = Arc::clone(&api.engine.engine);
    let query = required(params, "query")?.to_owned();
    let run = params.run(&api.settings, api.engine.budget())?;
    let _cancel = run.cancelled.clone().drop_guard();
    let resolutions = resolutions_for(api, params, step, end.saturating_sub(start))?;
    let plan = ExplainSource(api.engine.source(&run, resolutions, None, tracing::Span::current()));
    let turn = EXPLAINING.acquire().await;
    let explain = move || {
        let _turn = turn;
        engine.explain(&plan, &query, start, end, step)
    };
    let tree = farview_host::spawn_blocking(explain).await?;
    Ok(response::local(&response::explanation(&tree)))
}

fn time_of(params: &Params) -> Result<i64, ApiError> {
    Ok(params.time("time")?.unwrap_or_else(|| unix_millis(farview_host::now())))
}

/// Returns start, end and step of a range query, ms.
fn range_of(api: &Api, params: &Params) -> Result<(i64, i64, i64), ApiError> {
    let start = required_time(params, "start")?;
    let end = required_time(params, "end")?;
    if end < start {
        return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
    }
    let step = step(params, &api.settings, end.saturating_sub(start))?;
    if end.saturating_sub(start) / step > MAX_POINTS {
        let text = "exceeded maximum resolution of 11,000 points per timeseries. Try decreasing the query resolution (?step=XX)";
        return Err(ApiError::new(ErrorKind::Invalid, text));
    }
    let Settings { max_length, aligns_range, .. } = api.settings;
    super::params::check_length(end - start, max_length)
        .inspect_err(|_| api.engine.metrics.limit_hit("--query-range.max-query-length"))?;
    let align = |t: i64| if aligns_range { t - t.rem_euclid(step) } else { t };
    Ok((align(start), align(end), step))
}

fn step(params: &Params, settings: &Settings, range: i64) -> Result<i64, ApiError> {
    let step = params.duration("step")?.unwrap_or_else(|| (range / 250).max(settings.default_step));
    if step <= 0 {
        let text = "zero or negative query resolution step widths are not accepted. Try a positive integer";
        return Err(ApiError::parameter("step", text));
    }
    Ok(step)
}

async fn answer(api: &Api, params: &Params, text: &str, when: When, resolutions: Policy) -> Result<Response, ApiError> {
    if let Some(engine) = params.get("engine")
        && !matches!(engine, "prometheus" | "thanos")
    {
        return Err(ApiError::parameter("engine", format_args!("unknown engine {engine:?}: prometheus or thanos")));
    }
    api.doctor.note_ruler(&params.headers);
    let limit = params.limit()?;
    let largest = params.get("largest").map(str::parse).transpose();
    let largest = largest.map_err(|_| ApiError::parameter("largest", "it must be a number of series"))?;
    // As in Prometheus, 0 selects the default.
    let lookback_delta = params.duration("lookback_delta")?.filter(|delta| *delta > 0);
    let analyze = params.switch("analyze", false)?;
    let shard = params.get("shard_info").map(|text| {
        let shard: ShardInfo = serde_json::from_str(text).map_err(|error| ApiError::parameter("shard_info", error))?;
        Ok::<_, ApiError>(Some(shard).filter(|shard| shard.total > 0))
    });
    let shard = shard.transpose()?.flatten();
    let asker = params.asker(&api.settings);
    let mut query =
        Query { text: text.to_owned(), when, margin_after: 0, resolutions, lookback_delta, shard, analyze, asker };
    let completeness = params.switch("completeness", false)?;
    let describes_evaluation = analyze || completeness || params.get("stats").is_some();
    let bypass = params.no_store().or(describes_evaluation.then_some("the request asks for details of the evaluation"));
    let (op, attempts) = match when {
        When::Instant(_) => ("query", api.settings.instant),
        When::Range { .. } => ("query_range", api.settings.range),
    };
    let mut request = params.run_with(&api.settings, attempts.partial_response, api.engine.budget())?;
    let of_rulers = unstored::requests(api, params, &query)?;
    let mut about_rulers = Vec::new();
    if let Some(request) = Arc::get_mut(&mut request).filter(|_| !of_rulers.is_empty()) {
        let run = params.run(&api.settings, api.engine.budget())?;
        let results = unstored::results(api, &run, of_rulers).await?;
        about_rulers = Vec::from_iter(results.warnings);
        if results.series.is_empty() {
            let notes = Notes { complete: about_rulers.is_empty(), warnings: about_rulers, ..Notes::default() };
            let kind = if matches!(when, When::Instant(_)) { "vector" } else { "matrix" };
            return Ok(response::json(&json!({"resultType": kind, "result": []}), &notes));
        }
        request.attached = results.series.into_iter().chain(request.attached.iter().cloned()).collect();
    }
    let bypass = bypass.or((!request.attached.is_empty()).then_some("a ruler has attached series"));
    let began = Instant::now();
    let mut retries = Retries::new(attempts.retries);
    let may_be_coarser = is_resolution_open(params) && api.settings.request_downsampled;
    let mut expired = BTreeSet::new();
    let (Evaluated { mut value, memory, notes, annotations, coarser, details }, status) = loop {
        match api.cache.evaluate(&request, &query, bypass).await {
            // Raw data may have expired. Coarse data are better than none, unless the request excludes them.
            Ok(answer) => match answer.0.coarser.filter(|coarser| *coarser > query.resolutions.fallback) {
                Some(coarser) if may_be_coarser => {
                    query.resolutions.fallback = coarser;
                    expired.extend(expiry_warnings(&answer.0.notes));
                }
                _ => break answer,
            },
            Err(error) => retries.wait(&request, error.into()).await?,
        }
    };
    let mut notes = notes.with(&annotations, text);
    notes.complete &= about_rulers.is_empty();
    notes.warnings.extend(about_rulers);
    let length = if let When::Range { start, end, .. } = when { Some(end - start) } else { None };
    api.engine.metrics.observe(length, began.elapsed());
    let duration = |millis: i64| PromDuration::from_millis(millis.unsigned_abs());
    // If only roll-ups remain that cannot answer the query, a warning says so.
    if !notes.warnings.iter().any(|text| is_about_expiry(text)) {
        notes.warnings.extend(expired);
    }
    if let Some(coarser) = coarser.filter(|coarser| *coarser <= query.resolutions.max()) {
        let least = duration(2 * coarser);
        notes.infos.push(format!("functions such as rate need a range of at least {least} for these data"));
    }
    notes.infos.extend(params.tenant_info(&api.settings));
    notes.warnings.extend(params.frontend_warning());
    if truncate(&mut value, limit) {
        notes.warnings.push("results truncated due to limit".to_owned());
    }
    let mut end = String::new();
    if let (Some(count), Value::Matrix(series)) = (largest, &mut value) {
        end.push_str(",\"others\":");
        largest::keep(series, count, &mut end);
    }
    if let Some(Details { run, stats: cost, analysis }) = &details {
        if let Some(wanted) = params.get("stats") {
            end.push_str(&format!(",\"stats\":{}", stats(cost, wanted == "all")));
        }
        if let Some(root) = analysis {
            let mut analysis = response::analysis(root);
            analysis["executionTime"] = json!(format!("{:?}", began.elapsed()));
            analysis["peakSamples"] = json!(cost.peak_samples);
            analysis["totalSamples"] = json!(cost.total_samples);
            analysis["fanout"] = response::fanout(&run.endpoint_stats());
            end.push_str(&format!(",\"analysis\":{analysis}"));
        }
        if let Some(notices) = run.ruler_metrics.map(|_| run.notices(true)).filter(|all| !all.is_empty()) {
            let meanings = notices.into_iter().map(|notice| (notice.text.clone(), notice.encode_meaning()));
            end.push_str(&format!(",\"notices\":{}", json!(BTreeMap::from_iter(meanings))));
        }
        if completeness {
            let (points, margin) = match when {
                When::Instant(t) => (TimeRange::new(t, t), 0),
                When::Range { start, end, .. } => {
                    (TimeRange::new(start, end), api.engine.margin(run, query.resolutions.max()))
                }
            };
            end.push_str(&format!(",\"completeness\":{}", response::completeness(run, points, margin)));
        }
    }
    end.push('}');
    let pieces = with_reservation(answer_json::pieces(value), memory);
    let mut response = response::success(["{".to_owned()].into_iter().chain(pieces).chain([end]), &notes);
    if let Some(names) = (!notes.complete).then(|| request.replica_labels.join(",").parse().ok()).flatten() {
        response.headers_mut().insert(response::REPLICA_LABELS, names);
    }
    if !request.attached.is_empty() {
        response.headers_mut().insert(attached::HEADER, HeaderValue::from_static("true"));
    }
    Ok(api.cache.report(op, status, response))
}

fn truncate(value: &mut Value, limit: usize) -> bool {
    match value {
        Value::Vector(series) | Value::Matrix(series) if limit > 0 && series.len() > limit => {
            series.truncate(limit);
            true
        }
        _ => false,
    }
}

/// Returns the statistics of a query, with the field names of Prometheus.
fn stats(stats: &Stats, all: bool) -> serde_json::Value {
    let Timings { queued, preparation, evaluation, sorting } = stats.timings;
    let evaluated = preparation + evaluation + sorting;
    let mut samples = json!({
        "totalQueryableSamples": stats.total_samples,
        "samplesRead": stats.samples_read,
        "peakSamples": stats.peak_samples,
    });
    if all && !stats.samples_per_step.is_empty() {
        let seconds = |t: i64| if t % 1_000 == 0 { json!(t / 1_000) } else { json!(t as f64 / 1_000.0) };
        let steps = |steps: &[(i64, u64)]| steps.iter().map(|(t, samples)| json!([seconds(*t), samples])).collect();
        samples["totalQueryableSamplesPerStep"] = steps(&stats.samples_per_step);
        samples["samplesReadPerStep"] = steps(&stats.samples_read_per_step);
    }
    json!({
        "timings": {
            "evalTotalTime": evaluated.as_secs_f64(),
            "resultSortTime": sorting.as_secs_f64(),
            "queryPreparationTime": preparation.as_secs_f64(),
            "innerEvalTime": evaluation.as_secs_f64(),
            "execQueueTime": queued.as_secs_f64(),
            "execTotalTime": (queued + evaluated).as_secs_f64(),
        },
        "samples": samples,
    })
}

/// `/format_query`
pub(super) async fn format(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let expr = api.engine.engine.parse(required(&params, "query")?)?;
    Ok(response::local(&json!(farview_promql::pretty::pretty(&expr))))
}

/// `/parse_query`
pub(super) async fn parse(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let expr = api.engine.engine.parse(required(&params, "query")?)?;
    Ok(response::local(&farview_promql::json::tree(&expr)))
}
