//! Compares the answers of the global query service with the model of the workload.

use crate::installation::{Installation, SCRAPED, TENANTS};
use crate::process::{Answer, Farview};
use anyhow::{Context, ensure};
use farview_model::time::unix_millis;
use farview_model::{Labels, TimeRange, is_stale_nan};
use farview_workload::{DAY, DURATION, HOUR, Mesh, REQUESTS, Requests, Value};
use std::collections::BTreeMap;
use std::time::SystemTime;

/// For each resolution, the largest allowed error of the requests in a day, relative to the truth. `increase` misses the requests at the
/// ends of each pod's life, and it misses more of them with a coarser resolution.
const TOLERANCES: [(&str, f64); 4] = [("0s", 0.01), ("5m", 0.02), ("1h", 0.1), (ROLLUPS, 0.01)];
/// The resolution at which the query may use roll-ups. At the others, it has a matcher for pods.
const ROLLUPS: &str = "auto";

fn seconds(millis: i64) -> String {
    format!("{}.{:03}", millis / 1_000, millis % 1_000)
}

/// Returns the times in ms and the values of each series in a matrix, by its labels without the external ones.
fn matrix(answer: &Answer) -> anyhow::Result<BTreeMap<Labels, Vec<(i64, f64)>>> {
    ensure!(answer.status == 200 && answer.is_complete(), "{answer:?}");
    let series = |series: &serde_json::Value| {
        let labels = series["metric"].as_object()?.iter().filter_map(|(name, value)| Some((name, value.as_str()?)));
        let labels = Labels::from_pairs(labels)
            .without(|name| ["cluster", "prometheus_replica", "receive", "tenant_id"].contains(&name));
        let point = |point: &serde_json::Value| {
            let value = point[1].as_str().or(point[1]["count"].as_str())?;
            Some(((point[0].as_f64()? * 1_000.0).round() as i64, value.parse().ok()?))
        };
        let points = series["values"].as_array().or(series["histograms"].as_array())?;
        Some((labels, points.iter().map(point).collect::<Option<_>>()?))
    };
    let all = answer.json["data"]["result"].as_array().and_then(|all| all.iter().map(series).collect());
    all.with_context(|| format!("no matrix: {}", answer.json))
}

/// Checks the history of the clusters with Prometheus servers.
pub(super) async fn history(installation: &Installation) -> anyhow::Result<()> {
    let global = installation.global();
    let history = installation.history;
    // The last day is partly in the bucket, and partly in Prometheus.
    let last_day = TimeRange::new(history.maxt - DAY + 1, history.maxt).intersect(history);
    let mut count = 0;
    for (cluster, mesh) in SCRAPED {
        for replica in 0..2 {
            count += samples(global, cluster, mesh, replica, last_day).await?;
        }
    }
    println!("{count} samples of the last day are those that each replica has scraped");
    if history.maxt - history.mint < 2 * DAY {
        return Ok(());
    }
    let mut read = Vec::new();
    for (resolution, tolerance) in TOLERANCES {
        let mut error = 0.0_f64;
        let mut samples = 0;
        for (cluster, mesh) in SCRAPED {
            let (own, count) = daily_requests(global, cluster, mesh, history, resolution).await?;
            (error, samples) = (error.max(own), samples + count);
        }
        println!(
            "max_source_resolution={resolution}: {samples} samples give the requests of each day within {:.1} %",
            error * 100.0
        );
        ensure!(error <= tolerance, "the error at {resolution} is above {tolerance}");
        read.push(samples);
    }
    // Only blocks of at least ten days have a resolution of one hour.
    let has_large_blocks = history.maxt - history.mint > 25 * DAY;
    ensure!(
        !has_large_blocks || read[..3].is_sorted_by(|finer, coarser| coarser < finer),
        "not downsampled: {read:?} samples"
    );
    Ok(())
}

/// Checks that a replica has exactly the samples of the model, and returns their number.
async fn samples(
    global: &Farview,
    cluster: &str,
    mesh: Mesh,
    replica: usize,
    range: TimeRange,
) -> anyhow::Result<usize> {
    let length = range.maxt - range.mint + 1;
    let query = format!("{REQUESTS}{{cluster='{cluster}', prometheus_replica='prometheus-{replica}'}}[{length}ms]");
    let found = matrix(&global.query(&query, &[("time", &seconds(range.maxt)), ("dedup", "false")]).await?)?;
    let mut expected = BTreeMap::new();
    let counters = Mesh { classic: false, native: false, ..mesh }.series(replica, range);
    for series in counters.filter(|series| series.labels.metric_name() == REQUESTS) {
        let samples = series.timestamps.into_iter().zip(series.values).filter(|(_, value)| !is_stale_nan(*value));
        expected.insert(series.labels, samples.collect::<Vec<_>>());
    }
    expected.retain(|_, samples| !samples.is_empty());
    let differing = expected.keys().chain(found.keys()).find(|labels| expected.get(labels) != found.get(labels));
    ensure!(
        differing.is_none(),
        "{query}: {:?}",
        differing.map(|labels| (labels, found.get(labels), expected.get(labels)))
    );
    Ok(found.values().map(Vec::len).sum())
}

/// Returns the largest error of the number of requests in a day, and the number of samples that the query has read.
async fn daily_requests(
    global: &Farview,
    cluster: &str,
    mesh: Mesh,
    history: TimeRange,
    resolution: &str,
) -> anyhow::Result<(f64, u64)> {
    // Roll-ups cannot answer a matcher on the value of a detail label.
    let pods = if resolution == ROLLUPS { "" } else { ", pod!='none'" };
    let query = format!("sum(increase({REQUESTS}{{cluster='{cluster}'{pods}}}[1d]))");
    let start = history.mint + DAY;
    let from = seconds(start);
    let until = seconds(history.maxt);
    let times = [("start", &*from), ("end", &until), ("step", "1d")];
    let params = [&times[..], &[("query", &query), ("stats", "all"), ("max_source_resolution", resolution)]].concat();
    // On a busy machine, a store may exceed a timeout while it loads the blocks. The answer then says so.
    let complete = async || match global.get("/api/v1/query_range", &params).await {
        Ok(answer) if answer.is_complete() => Ok(answer),
        other => Err(format!("{other:?}")),
    };
    let answer = farview_testkit::poll("a complete answer about the history", complete).await?;
    let has_rollups = answer.infos().iter().any(|info| info.contains("is read from roll-ups"));
    ensure!(
        has_rollups || resolution != ROLLUPS || history.maxt - history.mint < 7 * DAY,
        "{query} is not read from roll-ups"
    );
    let points = matrix(&answer)?.into_values().next().unwrap_or_default();
    ensure!(
        points.len() as i64 == (history.maxt - start) / DAY + 1,
        "{query} at {resolution} has {} points",
        points.len()
    );
    let errors = points.iter().map(|(t, found)| {
        let truth: Requests = (0..mesh.workloads).map(|workload| mesh.requests(workload, t - DAY, *t)).sum();
        (found / (truth.good + truth.failed) as f64 - 1.0).abs()
    });
    let samples = answer.json["data"]["stats"]["samples"]["totalQueryableSamples"].as_u64().context("no statistics")?;
    Ok((errors.fold(0.0, f64::max), samples))
}

/// Checks the samples that Prometheus servers and agents have scraped since the start, including native histograms.
pub(super) async fn present(installation: &Installation) -> anyhow::Result<()> {
    let global = installation.global();
    let since = installation.history.maxt;
    let scraped = SCRAPED.map(|(name, mesh)| (format!("cluster='{name}'"), mesh));
    let mut count = 0;
    for (matcher, mesh) in scraped.into_iter().chain(TENANTS.map(|(name, mesh)| (format!("tenant_id='{name}'"), mesh)))
    {
        let new = format!("count(max by (app) (timestamp({DURATION}{{{matcher}}})) > {})", seconds(since));
        let has_all = |answer: &Answer| {
            answer.is_complete() && answer.vector().iter().any(|(_, count)| *count == mesh.workloads.to_string())
        };
        global.until(&new, &[], "scrapes of all workloads", has_all).await?;
        let now = unix_millis(SystemTime::now());
        let query = format!("{{__name__=~'istio_.*|container_cpu.*', {matcher}}}[{}ms]", now - since);
        let pods = mesh.pods(TimeRange::new(since - HOUR, now));
        let known: BTreeMap<Labels, _> = pods
            .iter()
            .flat_map(|pod| {
                pod.series()
                    .into_iter()
                    .enumerate()
                    .map(move |(i, labels)| (labels.with(&pod.target_labels()), (pod, i)))
            })
            .collect();
        let found = matrix(&global.query(&query, &[("time", &seconds(now))]).await?)?;
        let answered = unix_millis(SystemTime::now());
        ensure!(found.len() > 20 * mesh.workloads, "{query} has only {} series", found.len());
        for (labels, points) in found {
            let (pod, index) = known.get(&labels).with_context(|| format!("no pod has the series {labels}"))?;
            let true_value = |t: i64| {
                let mut wanted = 0.0;
                pod.values(t, |i, value| match value {
                    Value::Float(value) if i == *index => wanted = value,
                    Value::Histogram(histogram) if i == *index => wanted = histogram.count,
                    _ => {}
                });
                wanted
            };
            for (t, value) in points {
                // The counter was read after the timestamp of the scrape, and before the query returned.
                let bounds = true_value(t)..=true_value(answered);
                ensure!(bounds.contains(&value), "{labels} is {value} at {t}, instead of {bounds:?}");
                count += 1;
            }
        }
    }
    println!("{count} samples that were scraped or pushed since the start have the values of their pods");
    Ok(())
}
