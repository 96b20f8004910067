//! Finds the largest metrics, with their growth and their use.

use crate::api::error::ApiError;
use crate::api::params::Params;
use crate::api::{Api, cardinality, unused};
use crate::select::usage::{self, PERIOD};
use farview_facts::query::{Metric, Metrics};
use farview_model::{METRIC_NAME, MatchOp, Matcher};
use std::time::Duration;

/// Number of metrics that are examined.
const METRICS: u32 = 20;
/// Metrics with fewer series are left out.
const MIN_SERIES: u64 = 1_000;
const TIMEOUT: Duration = Duration::from_secs(30);
const DAY: i64 = 86_400_000;

/// Returns the metrics, or the reason why they are unknown.
pub(super) async fn largest(api: &Api) -> Result<Metrics, String> {
    let found = tokio::time::timeout(TIMEOUT, find(api)).await.map_err(|_| format!("no result within {TIMEOUT:?}"))?;
    found.map_err(|error| error.to_string())
}

async fn find(api: &Api) -> Result<Metrics, ApiError> {
    let (params, now) = (Params::default(), farview_facts::now());
    let start = || params.run_with(&api.settings, true, api.engine.budget());
    let status = api.federate.tsdb_status(&start()?, METRICS, &[]).await?;
    let large = status.series_count_by_metric_name.iter().filter(|metric| metric.value >= MIN_SERIES);
    let mut largest: Vec<Metric> =
        large.map(|one| Metric { name: one.name.clone(), series: one.value, ..Metric::default() }).collect();
    if !largest.is_empty() {
        // Other metrics than `up` may be new.
        let names = largest.iter().map(|metric| metric.name.as_str()).chain(["up"]);
        let pattern = names.map(regex_syntax::escape).collect::<Vec<_>>().join("|");
        let matchers = Matcher::new(MatchOp::Regex, METRIC_NAME, &pattern).into_iter().chain(usage::survey());
        let run = start()?;
        let counts = cardinality::count(api, &run, &matchers.collect::<Vec<_>>(), &[now, now - DAY], 0).await?;
        let is_comparable = run.is_complete() && counts.of_metric("up")[1] > 0;
        let is_known = unused::known_since(api, &params, now).await? <= now - PERIOD;
        let (run, mut unused) = (start()?, Vec::new());
        if is_known {
            unused = unused::find(api, &run, now).await?;
        }
        for metric in &mut largest {
            // The statistics count each replica, and the comparison counts them once.
            let [current, before] = counts.of_metric(&metric.name);
            metric.day_before = before.saturating_mul(metric.series).checked_div(current).filter(|_| is_comparable);
            metric.is_unused = run.is_complete() && unused.contains(&metric.name);
        }
    }
    Ok(Metrics { series: status.head_stats.map_or(0, |head| head.num_series), largest })
}
