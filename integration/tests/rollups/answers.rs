//! Compares the answers from roll-ups with those from raw data.

use super::*;
use farview_integration::remote_write;
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, Version};

const ELIGIBLE: [(&str, [f64; 2]); 17] = [
    ("sum(8 * rate(istio_requests_total{pod=~'.*', instance!=''}[1h]))", RATES),
    ("sum(sum by (pod) (container_memory_working_set_bytes) / 1024)", EXACT),
    (TRAFFIC, RATES),
    ("sum(increase(istio_requests_total{response_code='200'}[1d] offset 1h))", RATES),
    ("sum without (instance, pod, id, name) (rate(container_cpu_usage_seconds_total[1h]))", RATES),
    ("topk(1, sum by (cluster) (rate(istio_requests_total[1h])))", RATES),
    ("histogram_quantile(0.9, sum by (le) (rate(istio_request_duration_milliseconds_bucket[1h])))", RATES),
    ("histogram_quantile(0.9, sum(rate(istio_request_duration_milliseconds[1h])))", RATES),
    ("sum(rate(istio_request_duration_milliseconds[1h]))", RATES),
    ("sum(istio_request_duration_milliseconds)", EXACT),
    (MEMORY, EXACT),
    ("avg by (__name__, namespace) (container_memory_working_set_bytes)", EXACT),
    ("count(istio_requests_total)", EXACT),
    ("group by (response_code) (istio_requests_total)", EXACT),
    ("max(max_over_time(container_memory_working_set_bytes[1h]))", EXACT),
    ("min by (namespace) (min_over_time(container_memory_working_set_bytes[1h]))", EXACT),
    ("max_over_time(sum(container_memory_working_set_bytes)[2h:30m])", EXACT),
];

/// Queries that must not use roll-ups, with the reason in their explanation.
const OTHERS: [(&str, &str); 10] = [
    ("sum by (pod) (rate(istio_requests_total[1h]))", "the query needs the label pod"),
    ("sum(rate(istio_requests_total{instance!='a'}[1h]))", "the query needs the label instance"),
    ("sum without (instance) (rate(istio_requests_total[1h]))", "the query needs the label pod"),
    ("sum(rate(istio_requests_total{replica='0'}[1h]))", "the query needs the replica label replica"),
    ("max(max_over_time(istio_requests_total[5m]))", "the range is shorter than 10m"),
    ("sum(delta(istio_requests_total[1h]))", "roll-ups do not have this aggregation or function"),
    ("avg(rate(istio_requests_total[1h]))", "they are not exact enough"),
    ("count(istio_request_duration_milliseconds_bucket)", "roll-ups of buckets answer only rate and increase"),
    ("max(istio_request_duration_milliseconds_sum)", "roll-ups of the sums of histograms have no minimum and maximum"),
    ("sum({__name__=~'container_memory.*'})", "the selector has no metric name"),
];

async fn explain(query: &Farview, text: &str, more: &[(&str, &str)]) -> String {
    let [start, end] = [START + 2 * HOUR, DAYS.maxt].map(|time| (time / 1_000).to_string());
    let params = [&[("query", text), ("start", &start), ("end", &end), ("step", "30m")], more].concat();
    query.get("/api/v1/query_range_explain", &params).await.unwrap().json.to_string()
}

async fn compare(query: &Farview, text: &str, end: i64, bounds: [f64; 2]) {
    let rolled = ask(query, text, end, "auto").await;
    let raw = ask(query, text, end, "0s").await;
    assert!(uses_rollups(&rolled) && !uses_rollups(&raw), "{text}: {}", explain(query, text, &[]).await);
    assert!(rolled.is_complete() && rolled.warnings().is_empty(), "{text}: {:?}", rolled.warnings());
    assert_close(text, &points(&rolled), &points(&raw), bounds);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_eligible_queries_use_roll_ups_and_get_the_answers_of_raw_data() {
    let site = Site::with_pair();
    site.compact(&[]).await;
    assert_eq!(site.rollups().len(), 1);
    assert!(!site.compact(&[]).await.contains("created"));
    // The newest hours have no roll-up.
    let end = DAYS.maxt + 6 * HOUR;
    (0..2).for_each(|replica| drop(site.upload(&MESH, replica, TimeRange::new(DAYS.maxt + 1, end))));
    let [_store, query] = site.serve(&[]).await;
    let global = query_over(site.dir.path(), &[&query]).await;
    for (text, bounds) in ELIGIBLE {
        compare(&query, text, end, bounds).await;
        compare(&global, text, end, bounds).await;
    }
    assert!(explain(&query, TRAFFIC, &[]).await.contains("[rollup] from 2023-11-23T01:00:00Z to 2023-11-24T23:30:00Z"));
    for (text, reason) in OTHERS {
        assert!(!uses_rollups(&ask(&query, text, end, "auto").await), "{text}");
        let explained = explain(&query, text, &[("max_source_resolution", "5m")]).await;
        assert!(explained.contains(&format!("[noRollup] {reason}")), "{text}: {explained}");
    }
    assert!(
        explain(&query, TRAFFIC, &[("dedup", "false")]).await.contains("does not deduplicate by the label replica")
    );

    // An instant query chooses its resolution by its range.
    let text = "sum(increase(istio_requests_total[2d]))";
    let time = (end / 1_000).to_string();
    let rolled = query.query(text, &[("time", &time)]).await.unwrap();
    let raw = query.query(text, &[("time", &time), ("max_source_resolution", "0s")]).await.unwrap();
    assert!(uses_rollups(&rolled) && !uses_rollups(&raw));
    assert_close(text, &points(&rolled), &points(&raw), [0.003; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_block_is_answered_before_and_after_its_roll_up_is_made_again() {
    let site = Site::new();
    // Each run rolls up eight hours. They are so old that they are merged with the earlier ones at once.
    for (number, range) in farview_workload::blocks::windows(DAYS, 8 * HOUR).enumerate() {
        site.upload(&MESH, 0, range);
        let log = site.compact(&["--downsampling.disable"]).await;
        assert_eq!((log.matches("created a roll-up").count(), site.rollups().len()), (2.min(number + 1), 1), "{log}");
    }
    let first = site.rollups();
    let [_store, query] = site.serve(&[]).await;
    compare(&query, TRAFFIC, DAYS.maxt, RATES).await;
    compare(&query, MEMORY, DAYS.maxt, EXACT).await;
    let before = points(&ask(&query, MEMORY, DAYS.maxt, "auto").await);

    site.upload(&Mesh { seed: 2, ..MESH }, 1, TimeRange::new(START + 8 * HOUR, START + 16 * HOUR - 1));
    let [_store, query] = site.serve(&[]).await;
    let late = ask(&query, MEMORY, DAYS.maxt, "auto").await;
    assert!(!uses_rollups(&late) && points(&late) != before);
    assert!(explain(&query, MEMORY, &[]).await.contains("blocks have been added or changed"));

    site.compact(&["--downsampling.disable"]).await;
    assert!(site.rollups().len() == 1 && site.rollups() != first);
    let [_store, query] = site.serve(&[]).await;
    compare(&query, MEMORY, DAYS.maxt, EXACT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn history_that_is_only_downsampled_is_rolled_up() {
    let site = Site::with_pair();
    let [_store, query] = site.serve(&[]).await;
    let traffic = ask(&query, TRAFFIC, DAYS.maxt, "0s").await;
    let memory = ask(&query, MEMORY, DAYS.maxt, "0s").await;
    site.compact(&["--rollups.disable", "--retention.resolution-raw=2d", "--delete-delay=0s"]).await;
    site.compact(&[]).await;
    let [_store, query] = site.serve(&[]).await;
    for (text, raw, bounds) in [(TRAFFIC, traffic, [0.003, 0.05]), (MEMORY, memory, [0.015, 0.5])] {
        let rolled = ask(&query, text, DAYS.maxt, "auto").await;
        assert!(uses_rollups(&rolled), "{text}");
        assert_close(text, &points(&rolled), &points(&raw), bounds);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sidecars_send_only_the_hours_without_roll_ups() {
    let site = Site::new();
    let newest = TimeRange::new(DAYS.maxt + 1, DAYS.maxt + 2 * HOUR);
    let mut servers = Vec::new();
    for (replica, version) in Version::ALL.into_iter().enumerate() {
        let mut folders = site.upload(&MESH, replica, DAYS);
        let local = MESH.write_blocks(site.dir.path(), &[], replica, newest, 2 * HOUR).unwrap();
        folders.push(site.dir.path().join(local[0].ulid.to_string()));
        let builder = Prometheus::builder()
            .version(version)
            .external_label("cluster", "east")
            .external_label("replica", &replica.to_string());
        let prometheus = folders.iter().fold(builder, |builder, folder| builder.blocks(folder)).start().await.unwrap();
        let dir = tempfile::tempdir_in(site.dir.path()).unwrap().keep();
        servers.push((start(&dir, "sidecar", &[format!("--prometheus.url={}", prometheus.url())]).await, prometheus));
    }
    // The blocks lose the labels of their sidecars.
    site.compact(&["--deduplication.replica-label=replica"]).await;
    let [_store, query] = site.serve(&[&servers[0].0, &servers[1].0]).await;
    compare(&query, TRAFFIC, newest.maxt, RATES).await;
    let text = "sum(increase(istio_requests_total[2d]))";
    let time = (newest.maxt / 1_000).to_string();
    let samples = async |resolution| {
        let answer = query
            .query(text, &[("time", &time), ("analyze", "true"), ("max_source_resolution", resolution)])
            .await
            .unwrap();
        let all = answer.json["data"]["analysis"]["fanout"].as_array().unwrap().clone();
        all.iter().find(|one| one["endpointAddr"] == servers[0].0.grpc.to_string()).unwrap()["samples"]
            .as_u64()
            .unwrap()
    };
    let rolled = samples("auto").await;
    let raw = samples("0s").await;
    assert!(rolled > 0 && rolled * 8 < raw, "{rolled} of {raw}");
}

#[tokio::test(flavor = "multi_thread")]
async fn late_samples_in_a_receiver_are_not_hidden_by_a_roll_up() {
    let site = Site::new();
    let end = (crate::receive::now() / (8 * HOUR) - 4) * 8 * HOUR;
    site.upload(&MESH, 0, TimeRange::new(end - DAY, end - 1));
    site.compact(&["--downsampling.disable"]).await;
    let address = free().unwrap();
    let flags = [
        site.bucket_flag(),
        format!("--tsdb.path={}", site.dir.path().join("receive").display()),
        format!("--remote-write.address={address}"),
        "--label=cluster=\"east\"".to_owned(),
        "--tsdb.out-of-order.time-window=7d".to_owned(),
    ];
    let receiver = start(site.dir.path(), "receive", &flags).await;
    let [_store, query] = site.serve(&[&receiver]).await;
    let labels = Labels::from_pairs([("__name__", farview_workload::MEMORY), ("pod", "late")]);
    let late = Series { labels, timestamps: vec![end - 5 * HOUR], values: vec![1e15], ..Series::default() };
    remote_write::send(&format!("http://{address}/api/v1/receive"), &[late]).await.unwrap();
    let text = "max_over_time(sum(container_memory_working_set_bytes)[1d:1h])";
    let time = (end / 1_000 - 1).to_string();
    let params = [("time", time.as_str()), ("max_source_resolution", "0s")];
    let raw = query.until(text, &params, "the sample", |answer| answer.json.to_string().contains("\"10000"));
    let raw = raw.await.unwrap();
    let rolled = query.query(text, &[("time", &time)]).await.unwrap();
    assert!(uses_rollups(&rolled), "{rolled:?}");
    assert_close(text, &points(&rolled), &points(&raw), EXACT);
}
