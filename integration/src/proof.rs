//! Checks the results of a [`World`] for its [historical data](crate::history) against the expected values.

use crate::history::Metric;
use crate::world::{World, services_of};
use anyhow::{Context, bail, ensure};
use farview_block::Source;
use serde_json::Value;
use std::time::{Duration, Instant};

/// Maximum time for the sidecars to upload all blocks.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Waits until every sidecar has uploaded the blocks of its Prometheus. Returns the number of blocks.
///
/// # Errors
/// If the uploads take too long, or the world has no bucket.
pub async fn wait_for_uploads(world: &World) -> anyhow::Result<usize> {
    let archive = world.archive.as_ref().context("there is no archive")?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut fetcher = farview_block::MetaFetcher::new(archive.bucket.clone(), None, 8);
        let fetched = fetcher.fetch().await?;
        let by_sidecars: Vec<_> = fetched
            .blocks
            .values()
            .filter(|block| block.meta.thanos.as_ref().is_some_and(|thanos| thanos.source.0 == Source::SIDECAR))
            .collect();
        let whole = |cluster: &str, replica: usize| {
            let replica = char::from(b'a' + replica as u8).to_string();
            let mine = by_sidecars.iter().filter(|block| {
                let labels = block.meta.external_labels();
                labels.labels().get("cluster") == Some(cluster) && labels.labels().get("replica") == Some(&replica)
            });
            // The last block may end up to one scrape interval early.
            let until = mine.map(|block| block.meta.max_time).max().unwrap_or(i64::MIN);
            until + 120_000 > archive.recent.maxt
        };
        if world.clusters.iter().all(|cluster| (0..cluster.prometheus.len()).all(|r| whole(&cluster.name, r))) {
            return Ok(by_sidecars.len());
        }
        if Instant::now() > deadline {
            let logs: Vec<String> = world.clusters[0].sidecars.iter().map(crate::process::Farview::log).collect();
            bail!("the sidecars uploaded only {} blocks within {TIMEOUT:?}\n{}", by_sidecars.len(), logs.join("\n"));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Queries all historical data, as raw samples and as rates, and compares them with the expected values. Returns the number of compared
/// values.
///
/// # Errors
/// If a value differs.
pub async fn history(world: &World) -> anyhow::Result<usize> {
    let archive = world.archive.as_ref().context("there is no archive")?;
    let from = archive.archived.mint;
    let until = archive.recent.maxt;
    Ok(samples(world, from, until).await? + rates(world, from, until).await?)
}

/// Checks that one series of each metric has exactly the expected samples.
async fn samples(world: &World, from: i64, until: i64) -> anyhow::Result<usize> {
    let mut compared = 0;
    let days = (until - from) / 86_400_000;
    for metric in Metric::ALL {
        // Query one day at a time, as a user would. Some ranges include data from both the bucket and Prometheus.
        for day in 0..=days {
            let end = (from + (day + 1) * 86_400_000).min(until);
            let labels = metric.labels(1).into_iter().map(|(label, value)| format!("{label}={value:?}"));
            let selector = format!("{}{{{}}}", metric.name(), labels.collect::<Vec<_>>().join(","));
            let query = format!("{selector}[1d]");
            let time = seconds(end);
            let answer = world.global.query(&query, &[("time", &time)]).await?;
            ensure!(answer.is_complete(), "{query} at {time}: {:?}", answer.warnings());
            let all = answer.json["data"]["result"].as_array().context("no result")?.clone();
            ensure!(all.len() == world.clusters.len(), "{query} at {time}: {} series", all.len());
            for series in all {
                let service = services_of(cluster_of(world, &series)?).start + 1;
                let points = series["values"].as_array().context("no values")?;
                let mut before = i64::MIN;
                for point in points {
                    let t = (point[0].as_f64().unwrap_or_default() * 1_000.0).round() as i64;
                    let value: f64 = point[1].as_str().unwrap_or_default().parse()?;
                    let expected = metric.value(service, t);
                    ensure!(value == expected, "{query}: {value} at {t}, expected {expected}");
                    ensure!(t > before, "{query}: {t} after {before}");
                    // Gaps of one replica are filled by the other, so no gap is longer than a scrape interval plus the offset between the
                    // two.
                    ensure!(before == i64::MIN || t - before <= 75_000, "{query}: gap from {before} to {t}");
                    before = t;
                    compared += 1;
                }
                let first = points.first().and_then(|point| point[0].as_f64()).unwrap_or_default() * 1_000.0;
                let wanted = (end - 86_400_000).max(from) as f64;
                ensure!(first - wanted <= 75_000.0, "{query}: starts at {first}, requested from {wanted}");
                ensure!(end - before <= 75_000, "{query}: ends at {before}, requested until {end}");
            }
        }
    }
    Ok(compared)
}

/// Returns the index of the cluster that a series is from.
fn cluster_of(world: &World, series: &Value) -> anyhow::Result<usize> {
    let name = series["metric"]["cluster"].as_str().unwrap_or_default();
    world.clusters.iter().position(|cluster| cluster.name == name).with_context(|| format!("{series} has no cluster"))
}

/// Checks the rates of all services.
async fn rates(world: &World, from: i64, until: i64) -> anyhow::Result<usize> {
    let mut compared = 0;
    for metric in [Metric::Requests, Metric::Errors] {
        let query = format!("sum by (cluster) (rate({}[30m]))", metric.name());
        let start = seconds(from + 3_600_000);
        let end = seconds(until);
        let params = [("query", query.as_str()), ("start", &start), ("end", &end), ("step", "1h")];
        let answer = world.global.get("/api/v1/query_range", &params).await?;
        ensure!(answer.is_complete() && answer.status == 200, "{query}: {} {:?}", answer.status, answer.warnings());
        let all = answer.json["data"]["result"].as_array().context("no result")?.clone();
        ensure!(all.len() == world.clusters.len(), "{query}: {} series", all.len());
        for series in all {
            let services = services_of(cluster_of(world, &series)?);
            let points = series["values"].as_array().context("no values")?;
            let steps = (until - from - 3_600_000) / 3_600_000;
            ensure!(points.len() as i64 >= steps, "{query}: {} points, expected {steps}", points.len());
            for point in points {
                let value: f64 = point[1].as_str().unwrap_or_default().parse()?;
                let t = (point[0].as_f64().unwrap_or_default() * 1_000.0) as i64;
                let expected: f64 = services.clone().map(|i| metric.rate(i, t, 1_800_000)).sum();
                ensure!(
                    (value - expected).abs() < 1e-6 * expected,
                    "{query}: {point} of {}, expected {expected}, {from} to {until}",
                    series["metric"]
                );
                compared += 1;
            }
        }
    }
    Ok(compared)
}

fn seconds(millis: i64) -> String {
    format!("{}.{:03}", millis / 1_000, millis % 1_000)
}
