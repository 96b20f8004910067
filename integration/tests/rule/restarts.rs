//! Tests that alerts and series go on after reloads and restarts.

use super::bucket::{empty_bucket, push};
use super::{addresses, arrival, assert_each_second, assert_uninterrupted, now, rule_arguments, shown_rule, start};
use farview_integration::Farview;
use farview_integration::alerts::{Inbox, Received};
use farview_integration::blocks::folder_bucket;
use farview_integration::process::{Answer, http};
use farview_model::{Labels, Series};
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::s3::Fault;
use farview_testkit::until;
use serde_json::json;

const RULES: &str = "groups:
- name: first
  rules:
  - {record: clock, expr: vector(time())}
  - {alert: Firing, expr: vector(1), for: 1s, labels: {severity: page}}
  - {alert: Pending, expr: vector(1), for: 1h}
  - {record: removed, expr: vector(1)}
";

pub(super) async fn reload(ruler: &Farview) -> (u16, String) {
    let response = http().post(format!("{}/-/reload", ruler.url())).send().await.unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

pub(super) async fn pending_since(ruler: &Farview) -> String {
    until("the alert is pending", async || shown_rule(ruler, "Pending").await["state"] == "pending").await;
    shown_rule(ruler, "Pending").await["alerts"][0]["activeAt"].as_str().unwrap().to_owned()
}

/// Kills the ruler, and starts it again when it has missed some evaluations.
async fn interrupt(ruler: &mut Farview) {
    ruler.kill().await.unwrap();
    let killed = now();
    until("evaluations are missed", async || now() > killed + 3_000).await;
    ruler.restart().unwrap();
    ruler.ready().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn state_survives_moved_rules_renamed_files_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let mut args = rule_arguments(dir.path(), RULES, &inbox);
    args.extend([format!("--grpc-query-endpoint={}", of_query.1), format!("--data-dir={}", dir.path().display())]);
    let mut ruler = start(dir.path(), "rule", addresses(), &args).await;
    let query = start(dir.path(), "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    query.until("removed", &[], "a result", |answer| !answer.vector().is_empty()).await.unwrap();
    let began = now();
    let since = pending_since(&ruler).await;
    arrival(&inbox, "Firing", 0, Received::is_firing).await;

    std::fs::write(dir.path().join("invalid.rules"), "groups: [{name: a, rules: [{alert: A, expr: 'up{'}]}]").unwrap();
    let (status, text) = reload(&ruler).await;
    assert!(status == 500 && text.contains("invalid.rules"), "{status} {text}");
    assert_eq!(ruler.metric("thanos_rule_config_last_reload_successful", "").await.unwrap(), 0.0);

    // The ruler notices these changes itself.
    let moved = RULES.replace("  - {alert: Firing", "- name: second\n  rules:\n  - {alert: Firing");
    std::fs::write(dir.path().join("renamed.rules"), moved.replace("record: removed", "record: added")).unwrap();
    ["first.rules", "invalid.rules"].iter().for_each(|name| std::fs::remove_file(dir.path().join(name)).unwrap());
    let has_changed = "added unless removed";
    query.until(has_changed, &[], "a new and a stale series", |answer| !answer.vector().is_empty()).await.unwrap();
    assert_eq!((reload(&ruler).await.0, pending_since(&ruler).await), (200, since.clone()));

    let loaded = async || ruler.metric("thanos_rule_config_last_reload_success_timestamp_seconds", "").await.unwrap();
    let before = loaded().await;
    until("SIGHUP has reloaded the files", async || ruler.signal("HUP").await.is_ok() && loaded().await > before).await;

    interrupt(&mut ruler).await;
    arrival(&inbox, "Firing", now(), Received::is_firing).await;
    assert_eq!(pending_since(&ruler).await, since);
    assert_each_second(&query.url(), "clock", began).await;
    assert_uninterrupted(&inbox.named("Firing"));

    // The results become blocks, which a store serves without the ruler.
    let time = (now() / 1_000 - 2).to_string();
    let flushed = http().post(format!("{}/-/flush", ruler.url())).send().await.unwrap();
    assert_eq!(flushed.status(), 200, "{}", flushed.text().await.unwrap());
    let bucket = format!("--objstore.config={}", folder_bucket(&dir.path().join("bucket")));
    let store =
        start(dir.path(), "store", addresses(), &[bucket, format!("--data-dir={}/store", dir.path().display())]).await;
    let query = start(dir.path(), "query-of-store", addresses(), &[format!("--endpoint={}", store.grpc)]).await;
    let is_stored = |answer: &Answer| answer.vector().first().is_some_and(|(_, value)| *value == time);
    query.until("clock", &[("time", &time)], "a result from a block", is_stored).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_without_storage_continues_from_its_remote_write_endpoint() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let builder = Prometheus::builder().version(Version::Three).arg("--web.enable-remote-write-receiver");
    let prometheus =
        builder.arg("--web.route-prefix=/p").arg("--web.external-url=http://localhost/p").start().await.unwrap();
    let targets = dir.path().join("targets.json");
    std::fs::write(&targets, json!([{"targets": [prometheus.addr()]}]).to_string()).unwrap();
    let queries = json!([{"file_sd_configs": [{"files": [targets]}], "path_prefix": "/p/", "http_config": {}}]);
    let alertmanagers = json!({"alertmanagers": [{"static_configs": [&inbox.url["http://".len()..]], "api_version": "v2", "timeout": "5s"}]});
    let relabel = json!([{"target_label": "added", "replacement": "by relabelling"}]);
    let url = format!("{}/api/v1/write", prometheus.url());
    let writes =
        json!({"remote_write": [{"url": url, "write_relabel_configs": relabel, "queue_config": {"capacity": 10}}]});
    let mut args = rule_arguments(dir.path(), RULES, &inbox);
    args[1] = format!("--alertmanagers.config={alertmanagers}");
    args.extend([format!("--query.config={queries}"), format!("--remote-write.config={writes}")]);
    args.push(format!("--alert.relabel-config={relabel}"));
    let flags = [
        "--query.only-prometheus-params",
        "--query.http-method=GET",
        "--restore-ignored-label=added",
        "--label=ruler=\"a\"",
    ];
    args.extend(flags.map(str::to_owned));
    let mut ruler = start(dir.path(), "rule", addresses(), &args).await;
    let labels = arrival(&inbox, "Firing", 0, Received::is_firing).await.labels;
    assert_eq!(labels, json!({"alertname": "Firing", "severity": "page", "ruler": "a", "added": "by relabelling"}));
    let began = now();
    let since = pending_since(&ruler).await;
    assert_each_second(&prometheus.url(), "clock{ruler='a', added!=''}", began).await;

    interrupt(&mut ruler).await;
    arrival(&inbox, "Firing", now(), Received::is_firing).await;
    assert_eq!(pending_since(&ruler).await, since);
    assert_each_second(&prometheus.url(), "clock", began).await;
    assert_uninterrupted(&inbox.named("Firing"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_incidents_of_a_long_downtime_are_sent_unless_they_were_sent_or_their_group_was_unloaded() {
    const RULES: &str = "groups: [{name: a, interval: 10s, rules: [{alert: Failed, expr: 'failed > 0', for: 30s}]}]";
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let (all, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let began = now() / 10_000 * 10_000;
    let ago = |minutes: i64| began - minutes * 60_000;
    let series = |labels: &[(&str, &str)], samples: &[(i64, f64)]| {
        let (timestamps, values) = samples.iter().copied().unzip();
        Series { labels: Labels::from_pairs(labels.iter().copied()), timestamps, values, ..Series::default() }
    };
    let progress = |group, time: i64| {
        let labels = [("__name__", "farview_rule_evaluated_timestamp_seconds"), ("rule_group", group)];
        series(&labels, &[(time, (time / 1_000) as f64)])
    };
    let incident =
        |id, minutes| series(&[("__name__", "failed"), ("id", id)], &[(ago(minutes), 1.0), (ago(minutes - 2), 0.0)]);
    let past = [
        progress("a", ago(170)),
        incident("unloaded", 160),
        progress("other", ago(140)),
        incident("old", 120),
        incident("sent", 100),
        // A replica of Thanos has fired this alert just after the time at which the ruler would have.
        series(
            &[("__name__", "ALERTS"), ("alertname", "Failed"), ("alertstate", "firing"), ("id", "sent")],
            &Vec::from_iter((0..8).map(|number| (ago(100) + 39_999 + number * 10_000, 1.0))),
        ),
        incident("later", 80),
        incident("recent", 30),
    ];
    push(&url, &past).await;
    all.until("failed", &[("time", &(ago(29) / 1_000).to_string())], "the past", |answer| !answer.vector().is_empty())
        .await
        .unwrap();
    let mut args = rule_arguments(dir, RULES, &inbox);
    args.extend([format!("--query={}", all.url()), format!("--data-dir={}/ruler", dir.display())]);
    args.push(format!("--remote-write.config={}", json!({"remote_write": [{"url": format!("{url}/api/v1/receive")}]})));
    let _ruler = start(dir, "rule", addresses(), &args).await;
    for (id, minutes) in [("recent", 30), ("old", 120), ("later", 80)] {
        let alert = arrival(&inbox, "Failed", 0, |alert| alert.is_firing() && alert.labels["id"] == id).await;
        assert!((30_000..40_000).contains(&(alert.starts_at - ago(minutes))), "{alert:?}");
    }
    let is_unwanted =
        |alert: &Received| alert.is_firing() && ["unloaded", "sent"].iter().any(|id| alert.labels["id"] == *id);
    assert!(!inbox.named("Failed").iter().any(is_unwanted), "{:#?}", inbox.named("Failed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incident_of_the_downtime_has_its_end_in_alerts() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let rules = |from: i64| {
        let failed = format!("absent(unknown) and on () vector(time()) >= {from} < {}", from + 3);
        json!({"groups": [{"name": "a", "interval": "1s", "rules": [{"alert": "Failed", "expr": failed}]}]}).to_string()
    };
    let mut args = rule_arguments(dir, &rules(0), &inbox);
    let server = empty_bucket(dir).await;
    args.extend(["--no-farview.compaction".to_owned(), format!("--objstore.config={}", server.yaml("bucket"))]);
    let (mut all, _) = crate::receive::start_all(dir, &Vec::from_iter(args.iter().map(String::as_str))).await;
    let has_result = |answer: &Answer| answer.is_complete() && !answer.vector().is_empty();
    all.until("farview_rule_evaluated_timestamp_seconds{rule=''}", &[], "the progress", has_result).await.unwrap();
    all.kill().await.unwrap();
    // The query service first asks the ruler while it loads its journal.
    server.inject(|_, _| Some(Fault::Delay(std::time::Duration::from_millis(50))));
    let from = now() / 1_000 + 2;
    rule_arguments(dir, &rules(from), &inbox);
    until("the incident is over", async || now() / 1_000 > from + 8).await;
    all.restart().unwrap();
    arrival(&inbox, "Failed", 0, Received::is_firing).await;
    let count = "count_over_time(ALERTS{alertname='Failed'}[1h])";
    let answer = all.until(count, &[], "the stored alert", has_result).await.unwrap();
    assert_eq!(answer.vector()[0].1, "3");
}
