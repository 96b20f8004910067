//! Limits, memory, queries, metrics and rules.

use super::stage::{Stage, finds, finds_one, now, prometheus};
use super::{DAY, HOUR};
use farview_integration::{Farview, remote_write};
use farview_model::{Labels, Series};
use farview_testkit::ports;
use farview_testkit::prometheus::{Prometheus, ScrapeTarget};

fn metric(name: &str, count: usize) -> Vec<Labels> {
    (0..count).map(|n| Labels::from_pairs([("__name__", name), ("n", &n.to_string())])).collect()
}

#[tokio::test]
async fn limits_of_the_query_service_and_of_a_store_are_found() {
    let stage = Stage::new();
    stage.block_of(now() - HOUR, HOUR, 0, metric("three", 3));
    let store = stage.store(&stage.bucket(), &[]);
    let limited = stage.store(&stage.bucket(), &["--store.limits.request-series=2"]);
    for (store, flag, words) in [
        (&store, "--query.max-series=2", "--query.max-series=2"),
        (&limited, "--query.max-series=9", "--store.limits.request-series=2"),
    ] {
        let query = stage.query(&[store], &[flag]);
        finds(&query, &[]).await;
        query.query("three[1h]", &[]).await.unwrap();
        finds_one(&query, "limit-reached", words).await;
    }
}

#[tokio::test]
async fn a_receiver_at_its_memory_limit_is_found() {
    let stage = Stage::new();
    let write = ports::free().unwrap();
    let flags =
        [stage.bucket(), format!("--remote-write.address={write}"), format!("--tsdb.path={}", stage.path().display())];
    let receiver = stage.start("receive", &[&flags[0], &flags[1], &flags[2], "--farview.journal-memory=64KiB"]);
    let store = stage.store(&stage.bucket(), &[]);
    let query = stage.query(&[&receiver, &store], &[]);
    finds(&query, &[]).await;
    let series = |labels| Series { labels, timestamps: vec![now()], values: vec![1.0], ..Series::default() };
    remote_write::send(
        &format!("http://{write}/api/v1/receive"),
        &Vec::from_iter(metric("many", 900).into_iter().map(series)),
    )
    .await
    .unwrap();
    finds_one(&query, "memory", "--farview.journal-memory=64KiB").await;
}

#[tokio::test]
async fn a_slow_query_that_is_repeated_is_found() {
    let stage = Stage::new();
    let query = stage.query(&[], &["--query.log-longer-than=1ms"]);
    finds(&query, &[]).await;
    for _ in 0..3 {
        assert_eq!(query.query("sum_over_time(vector(time())[6d:1s])", &[]).await.unwrap().status, 200);
    }
    finds_one(&query, "costly-queries", "sum_over_time(vector(time())[6d:1s])").await;
}

/// Starts a Prometheus with 1,500 series of `large`, and its sidecar.
async fn large(stage: &Stage) -> (ScrapeTarget, Prometheus, Farview) {
    let target =
        ScrapeTarget::saying(&String::from_iter((0..1_500).map(|n| format!("large{{n=\"{n}\"}} 1\n")))).await.unwrap();
    let server = prometheus(&[("cluster", "home")]).job("app", [target.addr()]).start().await.unwrap();
    server.wait_for("large", 1_500).await.unwrap();
    let sidecar = stage.sidecar(&server, &[]);
    (target, server, sidecar)
}

#[tokio::test]
async fn a_metric_that_has_grown_is_found() {
    let stage = Stage::new();
    // A sample every 30 minutes, of which one is five minutes before this time yesterday.
    stage.block_of(now() - DAY - HOUR - 300_000, 2 * HOUR, 0, [metric("large", 100), metric("up", 1)].concat());
    let store = stage.store(&stage.bucket(), &[]);
    let (_target, _server, sidecar) = large(&stage).await;
    finds_one(&stage.query(&[&sidecar, &store], &[]), "growing-metrics", "large has grown from 100 to 1500 series")
        .await;
}

#[tokio::test]
async fn a_metric_is_unused_after_a_month_and_until_somebody_queries_it() {
    let stage = Stage::new();
    stage.block_of(now() - 32 * DAY, 32 * DAY, 0, metric("farview_query_metric_usage_complete", 1));
    let store = stage.store(&stage.bucket(), &[]);
    let (_target, _server, sidecar) = large(&stage).await;
    let query = stage.query(&[&sidecar, &store], &[]);
    finds_one(&query, "unused-metrics", r#"regex: "large""#).await;
    query.query("count(large)", &[]).await.unwrap();
    finds(&query, &[]).await;
}

#[tokio::test]
async fn a_failing_rule_is_found_until_it_is_corrected() {
    let stage = Stage::new();
    let rules = |expr: &str| {
        stage.file(
            "rules.yaml",
            format!(
                "groups: [{{name: a, interval: 1s, rules: [{{record: twice, expr: '{expr}', labels: {{n: '0'}}}}]}}]"
            ),
        )
    };
    let flags = [
        format!("--rule-file={}", rules(r#"vector(1) or label_replace(vector(2), "n", "1", "", "")"#)),
        format!("--remote-write.address={}", ports::free().unwrap()),
    ];
    let all = stage.start("all", &["--receive", &flags[0], &flags[1]]);
    finds_one(&all, "rules-failing", "The rule twice fails").await;
    rules("vector(1)");
    finds(&all, &[]).await;
}
