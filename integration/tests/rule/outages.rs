//! Tests that an outage stops only the results that it can affect.

use super::bucket::{empty_bucket, s3_arguments};
use super::{addresses, arrival, assert_each_second, assert_uninterrupted, now, rule_arguments, start};
use farview_integration::Farview;
use farview_integration::alerts::{Inbox, Received, start_alertmanager};
use farview_integration::process::Answer;
use farview_testkit::prometheus::{Prometheus, ScrapeTarget};
use farview_testkit::s3::Fault;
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
    let dir = tempfile::tempdir().unwrap();
    let target = ScrapeTarget::start(1).await.unwrap();
    let dir = dir.path();
    let inboxes = [Inbox::start(None).await.unwrap(), Inbox::start(None).await.unwrap()];
    let (first, mut second, mut edge) = tokio::join!(
        server(dir, &target, "main", "0"),
        server(dir, &target, "main", "1"),
        server(dir, &target, "edge", "0")
    );
    let of_query = addresses();
    let of_rulers = [addresses(), addresses()];
    let endpoints = [first.1.grpc, second.1.grpc, edge.1.grpc, of_rulers[0].1, of_rulers[1].1];
    let mut args = endpoints.map(|address| format!("--endpoint={address}")).to_vec();
    args.push("--query.replica-label=replica".to_owned());
    let query = start(dir, "query", of_query, &args).await;
    let mut rulers = Vec::new();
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

/// A ruler that writes to a Prometheus without an out-of-order window.
struct Writer {
    ruler: Farview,
    destination: Prometheus,
    _others: [Farview; 2],
}

impl Writer {
    async fn start(dir: &Path, sources: &[&Farview], rules: &str, inbox: &Inbox) -> Self {
        let builder = Prometheus::builder().external_label("holds", "results");
        let destination = builder.arg("--web.enable-remote-write-receiver").start().await.unwrap();
        let sidecar = start(dir, "sidecar", addresses(), &[format!("--prometheus.url={}", destination.url())]).await;
        let endpoints = sources.iter().copied().chain([&sidecar]).map(|source| format!("--endpoint={}", source.grpc));
        let query = start(dir, "query", addresses(), &Vec::from_iter(endpoints)).await;
        let mut args = rule_arguments(dir, rules, inbox);
        args.extend([format!("--query={}", query.url()), format!("--data-dir={}/ruler", dir.display())]);
        args.push(format!("--remote-write.config={{remote_write: [{{url: '{}/api/v1/write'}}]}}", destination.url()));
        args.push("--restore-ignored-label=holds".to_owned());
        args.push("--farview.missing-data-for=12s".to_owned());
        Self { ruler: start(dir, "rule", addresses(), &args).await, destination, _others: [sidecar, query] }
    }

    /// Waits until a number of series `clock` reach 15 seconds beyond the present, with a sample in each interval of 3 seconds.
    async fn assert_complete(&self, series: usize) {
        self.destination.wait_for(&format!("clock > {}", now() / 1_000 + 15), series).await.unwrap();
        let query = "(max_over_time(clock[1h]) - min_over_time(clock[1h])) / 3 + 1 == count_over_time(clock[1h])";
        self.destination.wait_for(query, series).await.unwrap_or_else(|error| panic!("{error}: {}", self.ruler.log()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prometheus_that_refuses_samples_out_of_order_gets_the_results_of_an_outage() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let target = ScrapeTarget::start(1).await.unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let (_edge, mut sidecar) = server(dir, &target, "edge", "0").await;
    // The reader has the shorter interval, so it notices the return first.
    let rules = "groups: [{name: a, interval: 6s, rules: [{record: one, expr: max(up)}]},
        {name: b, interval: 3s, rules: [{record: clock, expr: time() * max(one)}]}]";
    let writer = Writer::start(dir, &[&sidecar], rules, &inbox).await;
    writer.destination.wait_for("clock", 1).await.unwrap();
    sidecar.kill().await.unwrap();
    arrival(&inbox, "FarviewRuleDataMissing", now(), Received::is_firing).await;
    sidecar.restart().unwrap();
    writer.assert_complete(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_between_two_outages_ends_no_series_where_the_second_one_begins() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let target = ScrapeTarget::start(1).await.unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let (_east, mut east) = server(dir, &target, "east", "0").await;
    let (_west, mut west) = server(dir, &target, "west", "0").await;
    let rules = "groups: [{name: a, interval: 3s, rules: [{record: clock, expr: time() * max by (cluster) (up)}]}]";
    let mut writer = Writer::start(dir, &[&east, &west], rules, &inbox).await;
    writer.destination.wait_for("clock", 2).await.unwrap();
    for (sidecar, cluster) in [(&mut east, "east"), (&mut west, "west")] {
        sidecar.kill().await.unwrap();
        let is_of_cluster = |alert: &Received| alert.labels["source"].to_string().contains(cluster);
        arrival(&inbox, "FarviewRuleDataMissing", 0, is_of_cluster).await;
    }
    writer.ruler.kill().await.unwrap();
    writer.ruler.restart().unwrap();
    let progress = format!("farview_rule_evaluated_timestamp_seconds{{rule=''}} > {}", now() / 1_000 + 3);
    writer.destination.wait_for(&progress, 1).await.unwrap();
    east.restart().unwrap();
    west.restart().unwrap();
    writer.assert_complete(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relabelled_alert_and_its_series_survive_a_restart_without_disk_bucket_and_data() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let target = ScrapeTarget::start(1).await.unwrap();
    let alertmanager = start_alertmanager(dir).await.unwrap();
    let inbox = Inbox::start(Some(alertmanager.http)).await.unwrap();
    let (_edge, mut sidecar) = server(dir, &target, "edge", "0").await;
    let bucket = empty_bucket(dir).await;
    let of_query = addresses();
    let mut args = rule_arguments(dir, "groups: [{name: a, rules: [{alert: Up, expr: up}]}]", &inbox);
    args.retain(|flag| !flag.starts_with("--resend-delay"));
    args.extend(s3_arguments(dir, &bucket, of_query.0));
    args.push("--resend-delay=10s".to_owned());
    args.push(
        "--alert.relabel-config=[{source_labels: [cluster], target_label: cluster, replacement: k8s-$1}]".to_owned(),
    );
    let mut ruler = start(dir, "rule", addresses(), &args).await;
    let query = start(dir, "query", of_query, &[sidecar.grpc, ruler.grpc].map(|at| format!("--endpoint={at}"))).await;
    let has_series = |answer: &Answer| !answer.vector().is_empty();
    query.until("count_over_time(ALERTS[1h]) > 3", &[], "the state", has_series).await.unwrap();

    sidecar.kill().await.unwrap();
    bucket.inject(|_, _| Some(Fault::Refuse(503, None)));
    ruler.kill().await.unwrap();
    std::fs::remove_dir_all(dir.join("data")).unwrap();
    ruler.restart().unwrap();
    ruler.ready().await.unwrap();
    let restarted = now();
    let repeated = arrival(&inbox, "Up", restarted, Received::is_firing).await;
    assert_eq!(repeated.labels["cluster"], "k8s-edge");

    bucket.inject(|_, _| None);
    query
        .until(&format!("timestamp(ALERTS) > {}", now() / 1_000), &[], "the restored alert", has_series)
        .await
        .unwrap();
    sidecar.restart().unwrap();
    let history = format!("count_over_time(ALERTS[5s] @ {}) == 5", repeated.arrived / 1_000);
    query.until(&history, &[], "the series of the outage", has_series).await.unwrap();
}
