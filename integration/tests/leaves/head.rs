//! Compares a sidecar that has recent samples in its head cache with one that only uses remote read.

use super::disk::{Sidecars, admin};
use super::fleet::minutes;
use super::stage::{MINUTE, START, Stage};
use farview_integration::remote_write;
use farview_integration::scrapes::{self, Scrapes};
use farview_model::{Labels, METRIC_NAME, Matcher};
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::{poll, until};
use farview_workload::{CPU, DURATION, Mesh, REQUESTS};
use std::ops::Range;

const FLAGS: [&str; 2] = ["--prometheus.get_config_interval=1s", "--log.level=debug"];
const MESH: Mesh = Mesh { classic: false, ..Mesh::SMALL };

async fn push(prometheus: &Prometheus, range: Range<i64>) {
    for minute in range.clone().step_by(20) {
        let series = Vec::from_iter(MESH.series(0, minutes(minute..range.end.min(minute + 20))));
        remote_write::send(&format!("{}/api/v1/write", prometheus.url()), &series).await.unwrap();
    }
}

async fn start(stage: &Stage, version: Version, flag: &str) -> Prometheus {
    let config = "storage: {tsdb: {out_of_order_time_window: 30m}}";
    let builder = stage.with_blocks((version, "a"), &Scrapes::new(), &[], config);
    let prometheus = builder.arg("--enable-feature=native-histograms").arg(flag).start().await.unwrap();
    push(&prometheus, 0..70).await;
    prometheus
}

/// Compares the samples of a metric. Returns their number, and whether they came from the cache.
async fn compare(sidecars: &Sidecars, metric: &str, range: Range<i64>) -> (usize, bool) {
    sidecars.same_matching(&[Matcher::equal(METRIC_NAME, metric)], minutes(range), "head_cache_reads_total").await
}

async fn until_cached(sidecars: &Sidecars, metric: &str, range: Range<i64>) -> usize {
    let read = async || match compare(sidecars, metric, range.clone()).await {
        (count, true) => Ok(count),
        _ => Err(sidecars.with.log()),
    };
    poll("a read from the head cache", read).await.unwrap()
}

#[tokio::test]
async fn each_change_of_prometheus_is_in_the_next_answer() {
    for version in Version::ALL {
        let stage = Stage::new();
        let prometheus = start(&stage, version, "--storage.tsdb.wal-compression").await;
        let sidecars = Sidecars::start_with(&stage, &prometheus, &FLAGS).await;
        let mut known = until_cached(&sidecars, REQUESTS, 7..200).await;
        // Pods are replaced in this time.
        for minute in (70..150).step_by(8) {
            push(&prometheus, minute..minute + 8).await;
            let (count, is_cached) = compare(&sidecars, REQUESTS, 7..200).await;
            assert!(is_cached && count > std::mem::replace(&mut known, count), "{version:?}");
        }
        let matchers =
            [Matcher::equal(METRIC_NAME, REQUESTS), "response_code!~5..".parse().unwrap(), Matcher::equal("x", "")];
        let (count, is_cached) = sidecars.same_matching(&matchers, minutes(29..33), "head_cache_reads_total").await;
        assert!(is_cached && count > 0);
        assert!(!compare(&sidecars, DURATION, 0..200).await.1, "native histograms");

        let labels = Labels::from_pairs([(METRIC_NAME, "late")]);
        for (minute, expected) in [(149, (1, true)), (140, (2, false))] {
            let sample = Scrapes::from([(labels.clone(), vec![(START + minute * MINUTE, 1.0)])]);
            scrapes::push(&prometheus.url(), &sample, minutes(minute..minute + 1)).await.unwrap();
            assert_eq!(compare(&sidecars, "late", 0..200).await, expected, "{version:?}");
        }

        admin(&prometheus, "delete_series", &[("match[]", CPU)]).await;
        assert_eq!(compare(&sidecars, CPU, 0..200).await, (0, false));
        assert_eq!(until_cached(&sidecars, REQUESTS, 7..200).await, known);
        assert_eq!(compare(&sidecars, CPU, 0..200).await, (0, false));
    }
}

#[tokio::test]
async fn the_cache_continues_the_blocks_after_a_checkpoint() {
    let stage = Stage::new();
    let mut prometheus = start(&stage, Version::Three, "--storage.tsdb.wal-compression-type=zstd").await;
    // Each start begins a segment, and a checkpoint needs several.
    for minute in [70, 90, 110, 130] {
        prometheus.restart().await.unwrap();
        push(&prometheus, minute..minute + 20).await;
    }
    let sidecars = Sidecars::start_with(&stage, &prometheus, &FLAGS).await;
    let before = until_cached(&sidecars, REQUESTS, 0..200).await;
    push(&prometheus, 150..190).await;
    let log = prometheus.dir().join("data/wal");
    until("a checkpoint has replaced the first segment", async || !log.join("00000000").exists()).await;
    for sidecars in [&sidecars, &Sidecars::start_with(&stage, &prometheus, &FLAGS).await] {
        assert!(until_cached(sidecars, REQUESTS, 0..200).await > before);
    }
}

#[tokio::test]
async fn a_log_that_lacks_samples_of_prometheus_is_not_used() {
    let stage = Stage::new();
    let mut prometheus = start(&stage, Version::Three, "--no-storage.tsdb.wal-compression").await;
    let segment = prometheus.dir().join("data/wal/00000000");
    let length = segment.metadata().unwrap().len();
    push(&prometheus, 70..90).await;
    prometheus.restart().await.unwrap();
    std::fs::File::options().write(true).open(segment).unwrap().set_len(length).unwrap();
    let sidecars = Sidecars::start_with(&stage, &prometheus, &FLAGS).await;
    until("the comparison", async || sidecars.with.log().contains("the log and Prometheus differ")).await;
    let (count, is_cached) = compare(&sidecars, REQUESTS, 70..90).await;
    assert!(count > 0 && !is_cached);
}
