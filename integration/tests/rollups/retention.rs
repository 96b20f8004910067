//! Tests the retention of single series.

use super::*;

const PODS: &str = "sum by (pod) (container_memory_working_set_bytes)";
const CPU: &str = "sum(rate(container_cpu_usage_seconds_total[1h]))";

#[tokio::test(flavor = "multi_thread")]
async fn totals_stay_when_all_blocks_have_expired() {
    let site = Site::with_pair();
    let [_store, query] = site.serve(&[]).await;
    let before = points(&ask(&query, MEMORY, DAYS.maxt, "0s").await);
    site.compact(&[
        "--retention.resolution-raw=30d",
        "--retention.resolution-5m=30d",
        "--retention.resolution-1h=30d",
        "--delete-delay=0s",
    ])
    .await;
    assert_eq!((blocks(&site.bucket).len(), site.rollups().len()), (0, 1));
    let [_store, query] = site.serve(&[]).await;
    let totals = ask(&query, MEMORY, DAYS.maxt, "auto").await;
    assert!(totals.is_complete(), "{totals:?}");
    assert_close(MEMORY, &points(&totals), &before, EXACT);
    for text in [
        PODS,
        "rate(container_memory_working_set_bytes{pod='a'}[1h])",
        "sum without (id, instance, name) (container_memory_working_set_bytes)",
    ] {
        let warnings = ask(&query, text, DAYS.maxt, "auto").await.warnings().join("\n");
        assert!(
            warnings.contains("the label pod of container_memory_working_set_bytes has expired before 2023-11-25"),
            "{text}: {warnings}"
        );
    }
    for text in [
        "container_memory_working_set_bytes",
        "stddev(container_memory_working_set_bytes)",
        "max(rate(istio_requests_total[1h]))",
        "max(istio_request_duration_milliseconds_sum)",
        "sum(istio_request_duration_milliseconds_bucket)",
        "sum by (replica) (container_memory_working_set_bytes)",
    ] {
        let warnings = ask(&query, text, DAYS.maxt, "auto").await.warnings().join("\n");
        assert_eq!(warnings.matches("have expired before 2023-11-25").count(), 1, "{text}: {warnings}");
    }
    let short = ask(&query, "rate(istio_requests_total[5m])", DAYS.maxt, "auto").await;
    assert!(short.json["infos"].to_string().contains("need a range of at least 10m"), "{short:?}");
    for text in [MEMORY, "never_scraped", "istio_requests_total{response_code='418'}"] {
        assert_eq!(ask(&query, text, DAYS.maxt, "auto").await.warnings(), [""; 0], "{text}");
    }
    // A query that asks for no resolution gets the only one that is left.
    let time = (START + DAY) / 1_000;
    let instant = query.query(MEMORY, &[("time", &time.to_string())]).await.unwrap();
    assert_eq!(
        points(&instant).values().next().unwrap()[&time],
        points(&totals).values().next().unwrap()[&time],
        "{instant:?}"
    );

    let backup = format!("--objstore-backup.config={}", folder_bucket(&site.dir.path().join("backup")));
    assert!(crate::moving::tools(&site.bucket, &["bucket", "backup", &backup]).await.1.contains("roll-ups: 1 copied"));
    let (is_done, said) = site.replicate().await;
    assert!(!is_done && said.contains("the roll-ups in farview/rollups whose blocks have expired"), "{said}");
    site.compact(&["--retention.rollups=30d"]).await;
    assert!(site.rollups().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_entry_that_matches_a_series_decides() {
    let site = Site::with_pair();
    site.compact(&[]).await;
    let [_store, query] = site.serve(&[]).await;
    let memory = ask(&query, MEMORY, DAYS.maxt, "auto").await;
    let pods = "sum by (pod) (rate(istio_requests_total[1h]))";
    let requests = ask(&query, pods, DAYS.maxt, "0s").await;
    let config = "--retention.config=
- {series: istio_requests_total, raw: 0d, 5m: 0d, 1h: 0d}
- {series: container_cpu_usage_seconds_total, raw: 30d, 5m: 30d, 1h: 30d, rollups: 30d}
- {series: '{pod!=\"\"}', raw: 90d, 5m: 90d, 1h: 90d}";
    let size = || blocks(&site.bucket).iter().map(|block| block.join("index").metadata().unwrap().len()).max().unwrap();
    let before = blocks(&site.bucket);
    let whole = size();
    let plan = site.compact(&[config, "--dry-run"]).await;
    assert!(plan.contains("retention entry 1 {__name__=\"istio_requests_total\"}: removes 0 series"), "{plan}");
    assert!(
        plan.contains("retention entry 3 {pod!=\"\"}: removes ") && plan.matches("removes 0 series").count() == 1,
        "{plan}"
    );
    assert_eq!(blocks(&site.bucket), before);

    site.compact(&[config]).await;
    assert!(size() * 4 < whole, "{} of {whole}", size());
    assert!(!site.compact(&[config]).await.contains("created"));
    let [_store, query] = site.serve(&[]).await;
    let kept = ask(&query, pods, DAYS.maxt, "0s").await;
    assert!(kept.is_complete() && points(&kept) == points(&requests), "{:?}", kept.warnings());
    assert_close(MEMORY, &points(&ask(&query, MEMORY, DAYS.maxt, "auto").await), &points(&memory), EXACT);
    for resolution in ["0s", "5m", "1h"] {
        for text in [CPU, PODS] {
            assert!(points(&ask(&query, text, DAYS.maxt, resolution).await).is_empty(), "{text} {resolution}");
        }
    }
    assert!(ask(&query, PODS, DAYS.maxt, "auto").await.warnings().join("").contains("the label pod of"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_metrics_with_the_labels_of_an_expired_selector_get_a_warning() {
    let site = Site::new();
    site.upload(&MESH, 0, DAYS);
    site.compact(&[
        "--downsampling.disable",
        "--retention.config=[{series: '{pod!=\"\", response_code!=\"\"}', raw: 30d}]",
    ])
    .await;
    let [store, query] = site.serve(&[]).await;
    let cached = query_with(site.dir.path(), &[&store], &["--query.cache-size=16MiB"]).await;
    let global = query_with(site.dir.path(), &[&cached], &["--query.cache-size=16MiB"]).await;
    for (metric, count) in [("container_memory_working_set_bytes", 0), ("istio_requests_total", 1)] {
        for (number, service) in [&query, &cached, &cached, &global, &global].into_iter().enumerate() {
            let answer = ask(service, &format!("stddev({metric})"), DAYS.maxt, "auto").await;
            assert_eq!(
                (answer.warnings().len(), points(&answer).len()),
                (count, 1 - count),
                "{number}: {:?}",
                answer.warnings()
            );
            let totals = ask(service, &format!("sum({metric})"), DAYS.maxt, "auto").await;
            assert!(uses_rollups(&totals) && totals.warnings().is_empty(), "{number}: {:?}", totals.warnings());
        }
        let raw = ask(&query, &format!("sum({metric})"), DAYS.maxt, "0s").await;
        assert_eq!(raw.json["infos"].as_array().map_or(0, Vec::len), count, "{}", raw.json["infos"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn series_that_expire_or_are_lost_change_no_answer_about_others() {
    let site = Site::new();
    site.upload(&MESH, 0, DAYS);
    let second = site.upload(&MESH, 1, TimeRange::new(START, START + 8 * HOUR - 1));
    let config = "--retention.config=
- {series: container_memory_working_set_bytes, rollups: 30d}
- {series: '{response_code=\"503\"}', raw: 30d, 5m: 30d, 1h: 30d, rollups: 30d}";
    let [_store, query] = site.serve(&[]).await;
    let memory = points(&ask(&query, MEMORY, DAYS.maxt, "0s").await);
    site.compact(&["--downsampling.disable"]).await;
    std::fs::remove_dir_all(&second[0]).unwrap();
    site.compact(&["--downsampling.disable", config]).await;
    let [_store, query] = site.serve(&[]).await;
    // The roll-up has lost this metric, and the blocks have it.
    let found = ask(&query, MEMORY, DAYS.maxt, "auto").await;
    assert!(!uses_rollups(&found));
    assert_close(MEMORY, &points(&found), &memory, [0.003, 0.5]);
    assert!(uses_rollups(&ask(&query, TRAFFIC, DAYS.maxt, "auto").await));
    let pods = ask(&query, "sum by (pod) (rate(istio_requests_total[1h]))", DAYS.maxt, "auto").await;
    assert!(pods.is_complete() && pods.warnings().is_empty(), "{:?}", pods.warnings());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retention_tool_keeps_blocks_until_they_are_in_a_roll_up() {
    let site = Site::new();
    site.upload(&MESH, 0, TimeRange::new(START, START + 8 * HOUR - 1));
    site.compact(&["--downsampling.disable"]).await;
    let (is_done, said) = site.replicate().await;
    assert!(is_done, "a compactor can make the roll-ups of the copy: {said}");
    site.upload(&MESH, 0, TimeRange::new(START + 8 * HOUR, START + 16 * HOUR - 1));
    let flags = ["--retention.resolution-raw=30d", "--downsampling.disable", "--consistency-delay=0s", "--dry-run"];
    // The first windows of the next roll-up need the end of the first block.
    for (more, marked) in [("--no-rollups.disable", 0), ("--rollups.disable", 2), ("--retention.rollups=30d", 2)] {
        let args = [&["bucket", "retention", more], &flags[..]].concat();
        let (is_done, said) = crate::moving::tools(&site.bucket, &args).await;
        assert!(is_done && said.contains(&format!("{marked} of 2 blocks would be marked")), "{more}: {said}");
        assert_eq!(said.contains("is kept until it is in a roll-up"), marked == 0, "{more}: {said}");
    }
}
