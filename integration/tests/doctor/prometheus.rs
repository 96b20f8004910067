//! The flags and the configuration of Prometheus.

use super::stage::{Stage, finds, finds_one, prometheus};
use farview_testkit::prometheus::{Builder, Prometheus, Version};

const HOME: &[(&str, &str)] = &[("cluster", "home")];
const LATE_SAMPLES: &str =
    "global: {external_labels: {cluster: home}}\nstorage: {tsdb: {out_of_order_time_window: 1h}}\n";

/// Examines a Prometheus whose blocks are uploaded.
async fn uploading(builder: Builder, check: &str, words: &str) {
    let stage = Stage::new();
    let server = builder.start().await.unwrap();
    let sidecar = stage.uploader(&server, &stage.bucket());
    let store = stage.store(&stage.bucket(), &[]);
    finds_one(&stage.query(&[&sidecar, &store], &[]), check, words).await;
}

#[tokio::test]
async fn local_compaction_is_found() {
    let compacting = Prometheus::builder().external_label("cluster", "home");
    uploading(compacting, "prometheus-compacts", "--storage.tsdb.max-block-duration=2h").await;
}

#[tokio::test]
async fn overlapping_compaction_of_late_samples_is_found() {
    let flag = "--no-storage.tsdb.allow-overlapping-compaction";
    uploading(prometheus(HOME).config(LATE_SAMPLES), "prometheus-merges-late-samples", flag).await;
}

#[tokio::test]
async fn a_short_retention_is_found() {
    uploading(prometheus(HOME).arg("--storage.tsdb.retention.time=2h"), "prometheus-retention", "for only 2h").await;
}

#[tokio::test]
async fn a_version_with_a_fault_for_late_samples_is_found() {
    uploading(prometheus(HOME).version(Version::Two).config(LATE_SAMPLES), "prometheus-version", "version 2.49.0")
        .await;
}

#[tokio::test]
async fn a_wrong_data_folder_is_found() {
    let stage = Stage::new();
    let server = prometheus(HOME).start().await.unwrap();
    let sidecar = stage.sidecar(&server, &[&stage.bucket(), &format!("--tsdb.path={}", server.dir().display())]);
    let store = stage.store(&stage.bucket(), &[]);
    finds_one(&stage.query(&[&sidecar, &store], &[]), "data-folder", &format!("{}/data`", server.dir().display()))
        .await;
}

#[tokio::test]
async fn the_admin_api_is_only_a_problem_on_the_network() {
    let stage = Stage::new();
    let builder = prometheus(HOME).arg("--web.enable-admin-api");
    let (local, open) =
        tokio::try_join!(builder.clone().start(), builder.arg("--web.listen-address=:0").start()).unwrap();
    let local = stage.sidecar(&local, &[]);
    let open = stage.sidecar(&open, &[]);
    finds(&stage.query(&[&local], &[]), &[]).await;
    finds_one(&stage.query(&[&open], &[]), "admin-api-open", "--web.enable-admin-api").await;
}

#[tokio::test]
async fn a_failed_reload_and_a_stopped_server_are_found() {
    let stage = Stage::new();
    let mut server = prometheus(HOME).start().await.unwrap();
    let mut sidecar = stage.sidecar(&server, &[]);
    let query = stage.query(&[&sidecar], &[]);
    finds(&query, &[]).await;
    std::fs::write(server.config_file(), "global: [").unwrap();
    assert!(server.reload().await.is_err());
    finds_one(&query, "prometheus-reload", "promtool check config").await;
    server.kill().await.unwrap();
    finds_one(&query, "prometheus-unreachable", "--prometheus.url").await;
    sidecar.kill().await.unwrap();
    finds_one(&query, "endpoint-down", r#"the data of {cluster="home"}"#).await;
}

#[tokio::test]
async fn half_an_installation_is_found() {
    let stage = Stage::new();
    let check = "installation-incomplete";
    let server = prometheus(HOME).arg("--query.lookback-delta=15m").start().await.unwrap();
    let sidecar = stage.sidecar(&server, &[]);
    let store = stage.store(&stage.bucket(), &[]);
    finds_one(&stage.query(&[&store], &[]), check, "only stores").await;
    finds_one(&stage.query(&[&sidecar], &[]), check, "--query.lookback-delta=15m").await;
    finds_one(&stage.query(&[&sidecar, &store], &["--query.lookback-delta=15m"]), check, "no sidecar uploads").await;
}

#[tokio::test]
async fn a_long_scrape_interval_in_a_label_of_a_target_is_found() {
    let target = farview_testkit::prometheus::ScrapeTarget::start(1).await.unwrap();
    let job = serde_json::json!({"job_name": "slow", "static_configs": [{"targets": [target.addr()], "labels": {"__scrape_interval__": "10m"}}]});
    let config = format!("global: {{external_labels: {{cluster: home}}}}\nscrape_configs: [{job}]\n");
    uploading(prometheus(HOME).config(&config), "scrapes-too-rare", "slow is scraped every 10m").await;
}
