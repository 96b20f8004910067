//! The blocks with which the installation starts, as if it had been running for months.

use crate::blocks::folder_bucket;
use anyhow::ensure;
use farview_block::{BlockMeta, BlockObjects, rollups, upload};
use farview_model::{Labels, METRIC_NAME, Series, TimeRange};
use farview_objstore::{BucketConfig, BucketMetrics};
use farview_testkit::s3::S3Server;
use farview_workload::blocks::{windows, write_series};
use farview_workload::{DAY, HOUR, MINUTE, Mesh};
use prometheus_client::registry::Registry;
use std::path::Path;

/// The Prometheus servers have at least this much of the history, and their sidecars upload it.
const RECENT: i64 = 4 * HOUR;
/// Durations of the blocks of Prometheus, and of the largest ones of a compactor.
const SMALLEST: i64 = 2 * HOUR;
const LARGEST: i64 = 14 * DAY;
/// Only this much of the bucket's history has histograms. They are nine tenths of the series, and would delay the start by minutes.
const WITH_HISTOGRAMS: i64 = 12 * HOUR;
/// Interval of recorded series. It is below the lookback period, and divides an hour.
const RECORDED_EVERY: i64 = 4 * MINUTE;

/// Returns the times that only the bucket has.
pub(super) fn archived(now: i64, days: u32) -> TimeRange {
    let end = (now - RECENT).div_euclid(SMALLEST) * SMALLEST;
    TimeRange::new(end - i64::from(days) * DAY, end - 1)
}

/// Writes the blocks of both replicas of a cluster into a folder, lets a compactor downsample them there, and uploads them.
pub(super) async fn archive(
    binary: &Path,
    server: &S3Server,
    cluster: &'static str,
    mesh: Mesh,
    range: TimeRange,
) -> anyhow::Result<()> {
    if range.is_empty() {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let scratch = tempfile::tempdir()?;
    let config = folder_bucket(folder.path());
    let bucket = folder.path().to_owned();
    let write = move || {
        let border = range.maxt + 1 - WITH_HISTOGRAMS;
        let older = windows(TimeRange::new(range.mint, border - 1), LARGEST);
        let older = older.map(|window| (window, Mesh { classic: false, native: false, ..mesh }));
        for (window, mesh) in
            older.chain(windows(TimeRange::new(border, range.maxt), LARGEST).map(|window| (window, mesh)))
        {
            let recorded = recorded(mesh, window);
            for replica in 0..2 {
                let labels = [("cluster", cluster), ("prometheus_replica", &format!("prometheus-{replica}"))];
                write_series(&bucket, &labels, window, mesh.series(replica, window).chain(recorded.clone()))?;
            }
        }
        anyhow::Ok(())
    };
    tokio::task::spawn_blocking(write).await??;
    let mut compact = tokio::process::Command::new(binary);
    compact.args(["compact", "--consistency-delay=0s", "--delete-delay=0s", "--http-address=127.0.0.1:0"]);
    compact.args([format!("--objstore.config={config}"), format!("--data-dir={}", scratch.path().display())]);
    let output = compact.kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "the compactor failed: {}", String::from_utf8_lossy(&output.stderr));
    let metrics = BucketMetrics::register(&mut Registry::default());
    let bucket = BucketConfig::parse(&server.yaml(cluster), "the history")?.open(metrics)?;
    for (folder, bucket) in [
        (folder.path().to_owned(), bucket.clone()),
        (folder.path().join(rollups::FOLDER), farview_block::BlockKind::Rollup.folder(&bucket)),
    ] {
        // A short history has no roll-ups.
        for entry in std::fs::read_dir(folder).into_iter().flatten() {
            let block = entry?.path();
            if block.join("meta.json").exists() && !block.join("deletion-mark.json").exists() {
                upload(&bucket, &block, &BlockMeta::read(&block)?, 4, &BlockObjects::default()).await?;
            }
        }
    }
    Ok(())
}

/// Writes blocks into the volumes of the Prometheus servers below the folder of their cluster.
pub(super) fn fill_prometheus(cluster: &Path, mesh: Mesh, range: TimeRange) -> anyhow::Result<()> {
    for window in windows(range, SMALLEST) {
        let recorded = recorded(mesh, window);
        for replica in 0..2 {
            let series: Vec<Series> = mesh.series(replica, window).chain(recorded.clone()).collect();
            // The last window can end before the first scrape in it.
            if !series.is_empty() {
                write_series(&cluster.join(format!("prometheus-{replica}/data")), &[], window, series)?;
            }
        }
    }
    Ok(())
}

/// Returns the hourly error ratio of each service, as the rules of the component `mesh-istio` record it. The SLO page reads it.
fn recorded(mesh: Mesh, range: TimeRange) -> Vec<Series> {
    let timestamps: Vec<i64> =
        windows(range, RECORDED_EVERY).map(|window| window.mint).filter(|t| t % RECORDED_EVERY == 0).collect();
    let of_workload = |workload: usize| {
        let name = Mesh::name(workload);
        let namespace = Mesh::namespace(workload);
        let labels = Labels::from_pairs([
            (METRIC_NAME, "slo:sli_error:ratio_rate1h"),
            ("destination_service_name", &name),
            ("destination_service_namespace", &namespace),
            ("mesh", "istio"),
            ("sloth_id", &format!("{name}.{namespace}-requests-availability")),
            ("sloth_service", &format!("{name}.{namespace}")),
            ("sloth_slo", "requests-availability"),
            ("sloth_window", "1h"),
        ]);
        let ratio = |t: &i64| {
            let requests = mesh.requests(workload, t - HOUR, *t);
            requests.failed as f64 / (requests.good + requests.failed) as f64
        };
        Series {
            labels,
            values: timestamps.iter().map(ratio).collect(),
            timestamps: timestamps.clone(),
            histograms: Vec::new(),
        }
    };
    (0..mesh.workloads).map(of_workload).filter(|series| !series.timestamps.is_empty()).collect()
}
