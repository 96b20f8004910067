//! Tests that an outage stops only the results that it can affect.

use super::{addresses, arrival, assert_each_second, assert_uninterrupted, now, rule_arguments, start};
use farview_integration::Farview;
use farview_integration::alerts::{Inbox, Received};
use farview_testkit::prometheus::{Prometheus, ScrapeTarget};
use std::path::Path;
use std::time::Duration;

/// `Tick` has a new alert for each cluster every 4 s, which ends the previous one.
const RULES: &str = r#"groups:
- name: alerts
  rules:
  - {alert: Tick, expr: "count_values by (cluster) ('period', floor(max by (cluster) (up) * time() / 4))"}
  - {alert: Gone, expr: "absent(up{cluster='edge'})"}
  - {alert: Both, expr: "count(max by (cluster) (up)) == 2", for: 1s}
- name: records
  rules:
  - {record: "cluster:time", expr: "time() * max by (cluster) (up)"}
  - {record: "all:time", expr: "time() * count(max by (cluster) (up)) / 2"}
  - {record: "derived:time", expr: "max(all:time)"}
  - {alert: Half, expr: "derived:time < time() * 0.75"}
"#;

/// Starts a Prometheus, and returns it with its sidecar.
async fn server(dir: &Path, target: &ScrapeTarget, cluster: &str, replica: &str) -> (Prometheus, Farview) {
    let builder = Prometheus::builder().external_label("cluster", cluster).external_label("replica", replica);
    let prometheus = builder.job("app", [target.addr()]).interval(Duration::from_secs(2)).start().await.unwrap();
    let args = [format!("--prometheus.url={}", prometheus.url())];
    let sidecar = start(dir, &format!("sidecar-{cluster}-{replica}"), addresses(), &args).await;
    prometheus.wait_for("up", 1).await.unwrap();
    (prometheus, sidecar)
}

/// Waits until an alert of a cluster begins after now, and ends again.
async fn next_tick(inbox: &Inbox, cluster: &str) {
    let since = now();
    let is_new = |alert: &Received| alert.starts_at > since && alert.labels["cluster"] == cluster;
    let began = arrival(inbox, "Tick", since, is_new).await;
    arrival(inbox, "Tick", since, |alert| alert.labels == began.labels && !alert.is_firing()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_go_on_without_a_replica_a_ruler_and_a_cluster() {
    let (dir, target) = (tempfile::tempdir().unwrap(), ScrapeTarget::start(1).await.unwrap());
    let (dir, inboxes) = (dir.path(), [Inbox::start(None).await.unwrap(), Inbox::start(None).await.unwrap()]);
    let (first, mut second, mut edge) = tokio::join!(
        server(dir, &target, "main", "0"),
        server(dir, &target, "main", "1"),
        server(dir, &target, "edge", "0")
    );
    let (of_query, of_rulers) = (addresses(), [addresses(), addresses()]);
    let endpoints = [first.1.grpc, second.1.grpc, edge.1.grpc, of_rulers[0].1, of_rulers[1].1];
    let mut args = endpoints.map(|address| format!("--endpoint={address}")).to_vec();
    args.push("--query.replica-label=replica".to_owned());
    let (query, mut rulers) = (start(dir, "query", of_query, &args).await, Vec::new());
    for (n, inbox) in inboxes.iter().enumerate() {
        let mut args = rule_arguments(dir, RULES, inbox);
        args.extend([format!("--query={}", of_query.0), format!("--data-dir={}/{n}", dir.display())]);
        args.extend([format!("--label=replica=\"{n}\""), "--label=ruler=\"global\"".to_owned()]);
        rulers.push(start(dir, &format!("rule-{n}"), of_rulers[n], &args).await);
    }
    let inbox = &inboxes[0];
    arrival(inbox, "Both", 0, Received::is_firing).await;
    query.until("derived:time", &[], "results", |answer| !answer.vector().is_empty()).await.unwrap();
    let began = now();

    second.1.kill().await.unwrap();
    rulers[1].kill().await.unwrap();
    next_tick(inbox, "main").await;
    assert_each_second(&query.url(), "all:time", began).await;

    let killed = now();
    edge.1.kill().await.unwrap();
    let gone = arrival(inbox, "Gone", killed, Received::is_firing).await;
    assert!(gone.annotations["missing_data"].to_string().contains("edge"), "{gone:?}");
    // It begins with provisional results. The stored ones are compared below.
    let half = arrival(inbox, "Half", killed, Received::is_firing).await;
    assert!(half.annotations["missing_data"].to_string().contains("edge"), "{half:?}");
    next_tick(inbox, "main").await;
    assert_each_second(&query.url(), "cluster:time{cluster='main'}", began).await;
    let is_of_edge = |alert: &Received| alert.labels["cluster"] == "edge";
    arrival(inbox, "Tick", now(), |alert| is_of_edge(alert) && alert.is_firing()).await;

    edge.1.restart().unwrap();
    for metric in ["cluster:time{cluster='edge'}", "all:time", "derived:time"] {
        assert_each_second(&query.url(), metric, began).await;
    }
    arrival(inbox, "Gone", killed, |alert| !alert.is_firing()).await;
    arrival(inbox, "Half", killed, |alert| !alert.is_firing()).await;
    next_tick(inbox, "edge").await;
    assert_uninterrupted(&inbox.named("Both"));
}
