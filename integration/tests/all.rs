//! Tests `farview all` with a real Prometheus, as used on a single machine.

use farview_integration::process::{Answer, Farview, http};
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, ScrapeTarget, Version};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;

fn start(dir: &Path, name: &str, arguments: &[String]) -> Farview {
    let binary = farview_integration::binary().unwrap();
    Farview::start(&binary, dir, name, "all", (free().unwrap(), free().unwrap()), arguments).unwrap()
}

/// Returns status and body of a page.
async fn page(farview: &Farview, path: &str) -> (u16, String) {
    let response = http().get(format!("{}{path}", farview.url())).send().await.unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

/// Waits until `wanted` accepts a page, and returns its body.
async fn page_until(farview: &Farview, path: &str, what: &str, wanted: impl Fn(u16, &str) -> bool) -> String {
    let began = Instant::now();
    loop {
        let (status, text) = page(farview, path).await;
        if wanted(status, &text) {
            return text;
        }
        assert!(
            began.elapsed() < Duration::from_secs(60),
            "timed out after a minute waiting until {what}: {text}\n{}",
            farview.log()
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Checks metrics with promtool.
async fn check_metrics(text: &str) {
    let mut promtool = tokio::process::Command::new(Version::Two.promtool().unwrap())
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    promtool.stdin.take().unwrap().write_all(text.as_bytes()).await.unwrap();
    let output = promtool.wait_with_output().await.unwrap();
    // Status 3 means that the linter rejects a name, such as some of Thanos.
    assert!(matches!(output.status.code(), Some(0 | 3)), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread")]
async fn all_works_with_only_the_address_of_prometheus() {
    let dir = tempfile::tempdir().unwrap();
    let target = ScrapeTarget::start(3).await.unwrap();
    let mut prometheus = Prometheus::builder().job("job", [target.addr()]).start().await.unwrap();
    prometheus.wait_for("up", 1).await.unwrap();
    let mut farview = start(dir.path(), "all", &[format!("--prometheus.url={}", prometheus.url())]);
    farview.ready().await.unwrap();

    let answer = farview.until("up", &[], "a result", |answer: &Answer| !answer.vector().is_empty()).await.unwrap();
    assert!(answer.is_complete() && answer.warnings().is_empty(), "{answer:?}");
    let own = prometheus.query("up", None).await.unwrap();
    assert_eq!(
        answer.json["data"]["result"][0]["metric"], own[0]["metric"],
        "the series are the same as in Prometheus"
    );
    let targets = farview.get("/api/v1/targets", &[]).await.unwrap();
    assert_eq!(targets.json["data"]["activeTargets"].as_array().map(Vec::len), Some(1), "{targets:?}");

    let (_, metrics) = page(&farview, "/metrics").await;
    check_metrics(&metrics).await;
    for line in [
        "thanos_sidecar_prometheus_up{component=\"sidecar\"} 1",
        "thanos_status{check=\"ready\",component=\"sidecar\"} 1",
        "thanos_status{check=\"ready\",component=\"all\"} 1",
        "farview_query_endpoints_in_use{component=\"query\"} 1",
    ] {
        assert!(metrics.lines().any(|known| known == line), "{line} is not in\n{metrics}");
    }
    assert_eq!(metrics.matches("# TYPE grpc_server_handled_total ").count(), 1);

    // Another Prometheus without external labels cannot be distinguished from the first one.
    let endpoint = format!("--endpoint={}", farview.grpc);
    let mut second = start(dir.path(), "second", &[format!("--prometheus.url={}", prometheus.url()), endpoint]);
    second.ready().await.unwrap();
    let warns = |answer: &Answer| answer.warnings().iter().any(|text| text.contains("have no external labels"));
    second.until("up", &[], "a warning about missing external labels", warns).await.unwrap();
    drop(second);

    prometheus.kill().await.unwrap();
    let missing = |status, text: &str| status == 503 && text.contains("sidecar: Prometheus: ");
    page_until(&farview, "/-/ready", "/-/ready reports that Prometheus is unavailable", missing).await;
    let answer = farview.query("up", &[]).await.unwrap();
    assert!(!answer.is_complete() && answer.warnings().iter().any(|text| text.contains("sidecar")), "{answer:?}");

    farview.signal("TERM").await.unwrap();
    farview.ended().await.unwrap();
    let log = farview.log();
    assert!(log.contains("msg=stopped") && !log.contains("panic"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_uploads_blocks_and_queries_them_from_the_bucket() {
    const START: i64 = 1_700_006_400;
    let dir = tempfile::tempdir().unwrap();
    let bucket = dir.path().join("bucket");
    std::fs::create_dir(&bucket).unwrap();
    let samples = (0..48).map(|i| format!("old_requests_total {} {}\n", i * 7, START + i * 300));
    let mut prometheus = Prometheus::builder()
        .openmetrics(&(String::from("# TYPE old_requests counter\n") + &samples.collect::<String>()))
        .arg("--storage.tsdb.min-block-duration=2h")
        .arg("--storage.tsdb.max-block-duration=2h")
        .start()
        .await
        .unwrap();
    let mut farview = start(
        dir.path(),
        "all",
        &[
            format!("--prometheus.url={}", prometheus.url()),
            "--prometheus.get_config_interval=100ms".to_owned(),
            format!("--tsdb.path={}", prometheus.dir().join("data").display()),
            format!("--data-dir={}", dir.path().join("store").display()),
            format!("--objstore.config={{type: FILESYSTEM, config: {{directory: {}}}}}", bucket.display()),
            "--sync-block-duration=1s".to_owned(),
        ],
    );
    farview.ready().await.unwrap();
    let (_, endpoints) = page(&farview, "/api/v1/stores").await;
    let is_served = |kind: &str| endpoints.contains(&format!("\"{kind}\":[{{"));
    assert!(is_served("sidecar") && is_served("store") && !is_served("unknown"), "{endpoints}");

    // Queries need no external labels, but uploads do.
    let time = (START + 600).to_string();
    let at = [("time", time.as_str())];
    let has_sample = |answer: &Answer| answer.vector().iter().any(|(_, value)| value == "14");
    farview.until("old_requests_total", &at, "the old samples, from Prometheus", has_sample).await.unwrap();
    let has_reason = |_, text: &str| text.contains("Prometheus has no external labels; add unique ones");
    page_until(&farview, "/-/ready", "/-/ready reports what uploads need", has_reason).await;

    prometheus.set_external_labels(&[("cluster", "home")]).unwrap();
    prometheus.reload().await.unwrap();
    // A sidecar checks for blocks when it starts, and then every 30 seconds.
    farview.signal("TERM").await.unwrap();
    farview.ended().await.unwrap();
    farview.restart().unwrap();
    farview.ready().await.unwrap();
    let is_uploaded = |_, text: &str| text.matches("\"ulid\"").count() >= 2;
    page_until(&farview, "/store/api/v1/blocks", "the store has the blocks", is_uploaded).await;
    let (status, blocks) = page(&farview, "/store").await;
    assert!(status == 200 && blocks.contains("blocks are served"), "{status} {blocks}");
    prometheus.kill().await.unwrap();
    let from_store =
        |answer: &Answer| answer.vector().iter().any(|(labels, value)| value == "14" && labels["cluster"] == "home");
    farview.until("old_requests_total", &at, "the old samples, from the bucket", from_store).await.unwrap();

    farview.signal("TERM").await.unwrap();
    farview.ended().await.unwrap();
    let log = farview.log();
    let place = |component: &str| {
        let line = |line: &&str| line.contains("shutting down") && line.contains(&format!("component={component}"));
        log.lines()
            .position(|text| line(&text))
            .unwrap_or_else(|| panic!("{component} did not shut down gracefully:\n{log}"))
    };
    assert!(place("query") < place("store") && place("store") < place("sidecar"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn address_in_use_is_reported_with_its_flag() {
    let dir = tempfile::tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    for (flag, addresses) in
        [("--http-address", (address, free().unwrap())), ("--grpc-address", (free().unwrap(), address))]
    {
        let binary = farview_integration::binary().unwrap();
        let mut farview = Farview::start(&binary, dir.path(), &flag[2..], "all", addresses, &[]).unwrap();
        farview.ended().await.unwrap();
        let log = farview.log();
        assert!(log.contains(&format!("listen on {address}")) && log.contains(flag), "{log}");
    }
}
