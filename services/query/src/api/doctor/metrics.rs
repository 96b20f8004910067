//! Finds the largest metrics, with their growth and their use.

use crate::api::error::ApiError;
use crate::api::params::Params;
use crate::api::{Api, cardinality, unused};
use crate::select::usage::{self, PERIOD};
use farview_facts::query::{Metric, Metrics};
use farview_model::{METRIC_NAME, Matcher};
use farview_storeapi::SelectRequest;
use std::time::Duration;

/// Number of metrics that are examined.
const METRICS: u32 = 20;
/// Metrics with fewer series are left out.
const MIN_SERIES: u64 = 1_000;
/// Maximum number of series of a metric that are listed. Each page of the web UI asks the doctor, so its cost must not grow with the series.
const MAX_LISTED: usize = 2_000;
/// The same for a complete report, which only a person asks for.
const MAX_LISTED_ON_REQUEST: usize = 200_000;
const TIMEOUT: Duration = Duration::from_secs(30);
const DAY: i64 = 86_400_000;

/// Returns the metrics, or the reason why they are unknown.
pub(super) async fn largest(api: &Api, is_complete: bool) -> Result<Metrics, String> {
    let limit = if is_complete { MAX_LISTED_ON_REQUEST } else { MAX_LISTED };
    let found =
        tokio::time::timeout(TIMEOUT, find(api, limit)).await.map_err(|_| format!("no result within {TIMEOUT:?}"))?;
    found.map_err(|error| error.to_string())
}

async fn count(api: &Api, metric: &str, time: i64, limit: usize) -> Result<Option<u64>, ApiError> {
    count_matching(api, Matcher::equal(METRIC_NAME, metric), time, limit).await
}

/// Counts series at a time, up to `limit`. Returns `None` if data are missing.
async fn count_matching(api: &Api, matcher: Matcher, time: i64, limit: usize) -> Result<Option<u64>, ApiError> {
    let run = Params::internal().run_with(&api.settings, true, api.engine.budget())?;
    let _cancel = run.cancelled.clone().drop_guard();
    let matchers = Vec::from_iter([matcher].into_iter().chain(usage::survey()));
    let mut batches =
        api.engine.fanout.select(&run, SelectRequest { limit, ..cardinality::request(&run, &matchers, time, 0) })?;
    let mut count = 0;
    while count < limit
        && let Some(batch) = batches.recv().await
    {
        count += batch?.series.len();
    }
    Ok(run.is_complete().then_some(count.min(limit) as u64))
}

/// Returns the number of series that a metric had a day ago, unless that was half of its present number or of `limit`.
async fn day_before(api: &Api, metric: &Metric, now: i64, limit: usize) -> Result<Option<u64>, ApiError> {
    let too_many = limit.min(metric.series as usize) / 2 + 1;
    let Some(before) = count(api, &metric.name, now - DAY, too_many).await?.filter(|count| *count < too_many as u64)
    else {
        return Ok(None);
    };
    Ok(match count(api, &metric.name, now, limit).await? {
        // The statistics count each replica, and the lists count them once.
        Some(current) if current < limit as u64 => before.saturating_mul(metric.series).checked_div(current),
        current => current.and(Some(before)),
    })
}

async fn find(api: &Api, limit: usize) -> Result<Metrics, ApiError> {
    let params = Params::internal();
    let now = farview_facts::now();
    let start = || params.run_with(&api.settings, true, api.engine.budget());
    let status = api.collector.tsdb_status(&start()?, METRICS, &[]).await?;
    let large = status.series_count_by_metric_name.iter().filter(|metric| metric.value >= MIN_SERIES);
    let mut largest: Vec<Metric> =
        large.map(|one| Metric { name: one.name.clone(), series: one.value, ..Metric::default() }).collect();
    if !largest.is_empty() {
        // Other metrics than `up` may be new.
        let is_comparable = count(api, "up", now - DAY, 1).await? == Some(1);
        let is_known = unused::known_since(api, &params, now).await? <= now - PERIOD;
        let run = start()?;
        let mut unused = Vec::new();
        if is_known {
            unused = unused::find(api, &run, now).await?;
        }
        for metric in &mut largest {
            if is_comparable {
                metric.day_before = day_before(api, metric, now, limit).await?;
            }
            metric.is_unused = run.is_complete() && unused.contains(&metric.name);
        }
    }
    let series = status.head_stats.map_or(0, |head| head.num_series);
    let mut lack_tenant_label = false;
    if let Some(label) = api.settings.tenancy.enforced_label.as_ref().filter(|_| series > 0) {
        // A selector for all metrics may exceed a limit, which shows that series have the label.
        let count = count_matching(api, Matcher::equal(label, "").negated(), now, 1).await;
        lack_tenant_label = matches!(count, Ok(Some(0)));
    }
    Ok(Metrics { series, largest, lack_tenant_label })
}
