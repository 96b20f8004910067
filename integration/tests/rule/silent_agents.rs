//! Tests which alerts end while one agent of a sender is silent.

use super::bucket::{push, scrapes};
use super::{arrival, now, rule_arguments};
use farview_integration::alerts::{Inbox, Received};
use farview_integration::process::http;
use farview_model::{Labels, STALE_NAN_BITS, Series};
use std::collections::BTreeSet;

/// With the offset, the ruler evaluates times whose samples have all been pushed already.
const RULES: &str = "groups: [{name: a, query_offset: 3m, rules: [
    {alert: Hot, expr: 'last_over_time(hot[40s]) > 0'},
    {alert: Pending, expr: 'last_over_time(hot[40s]) > 0', for: 1h},
    {alert: Brief, expr: 'last_over_time(hot{instance=\"cut-off\"}[20s]) > 0'},
    {alert: Healed, expr: 'healed > 0'},
    {alert: Rare, expr: 'rare > 0'},
    {record: 'instance:hot', expr: 'max by (cluster, instance) (last_over_time(hot[40s]))'},
    {alert: Recorded, expr: 'instance:hot > 0'}]}]";

fn series(agent: &str, metric: &str, instance: &str, samples: impl Iterator<Item = (i64, f64)>) -> Series {
    let labels = [
        ("__name__", metric),
        ("cluster", "west"),
        ("instance", instance),
        ("job", "node"),
        ("prometheus_replica", agent),
    ];
    let (timestamps, values) = samples.unzip();
    Series { labels: Labels::from_pairs(labels), timestamps, values, ..Series::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_ends_beside_a_silent_agent_only_if_a_running_one_answers_for_its_series() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let mut flags = rule_arguments(dir.path(), RULES, &inbox);
    flags.extend(["--no-farview.compaction", "--query.replica-label=prometheus_replica"].map(str::to_owned));
    let (all, url) = crate::receive::start_all(dir.path(), &Vec::from_iter(flags.iter().map(String::as_str))).await;
    // The ruler reaches this time in 30 to 45 seconds.
    let end = (now() - 135_000) / 15_000 * 15_000;
    let until = |last: i64| scrapes(end - 20 * 60_000, last).into_iter().map(|time| (time, 1.0));
    let afterwards = |value: f64| scrapes(end + 5_000, end + 9 * 60_000).into_iter().map(move |time| (time, value));
    let removed = || until(end).chain([(end + 5_000, f64::from_bits(STALE_NAN_BITS))]);
    let pushed = [
        // `b` is the silent twin of `a`, and `c` the agent of a node that is cut off.
        series("a", "up", "cooled", until(end).chain(afterwards(1.0))),
        series("a", "hot", "cooled", until(end).chain(afterwards(0.0))),
        series("a", "up", "removed", removed()),
        series("a", "hot", "removed", removed()),
        series("a", "up", "failing", until(end).chain(afterwards(0.0))),
        series("a", "hot", "failing", removed()),
        series("b", "up", "failing", until(end - 120_000)),
        series("b", "hot", "failing", until(end - 120_000)),
        series("c", "up", "cut-off", until(end)),
        series("c", "hot", "cut-off", until(end)),
        series("c", "healed", "cut-off", until(end - 5_000).chain([(end, 0.0)])),
        // Its last sample is older than its alert, and leaves the lookback 30 seconds after the others have stopped.
        series("c", "rare", "cut-off", until(end - 270_000)),
    ];
    push(&url, &pushed).await;
    let end_of = async |name, instance: &str| {
        arrival(&inbox, name, 0, |alert| alert.labels["instance"] == instance && !alert.is_firing()).await
    };
    for name in ["Hot", "Recorded"] {
        end_of(name, "cooled").await;
        let after = end_of(name, "removed").await.arrived;
        for instance in ["failing", "cut-off"] {
            let alert = arrival(&inbox, name, after, |alert: &Received| alert.labels["instance"] == instance).await;
            assert!(alert.is_firing() && alert.annotations["missing_data"].to_string().contains("west"), "{alert:?}");
        }
    }
    let alerts = http().get(format!("{}/rule/api/v1/alerts", all.url())).send().await.unwrap();
    let alerts: serde_json::Value = serde_json::from_str(&alerts.text().await.unwrap()).unwrap();
    let labels = alerts["data"]["alerts"].as_array().unwrap().iter().map(|alert| &alert["labels"]);
    let pending =
        labels.filter(|labels| labels["alertname"] == "Pending").map(|labels| labels["instance"].as_str().unwrap());
    assert_eq!(BTreeSet::from_iter(pending), ["cut-off", "failing"].into());
    // `Brief` ends before its series is overdue, and is reopened.
    for name in ["Rare", "Brief"] {
        arrival(&inbox, name, 0, |alert| alert.is_firing() && alert.annotations.get("missing_data").is_some()).await;
    }
    assert!(inbox.named("Healed").iter().all(|alert| alert.annotations.get("missing_data").is_none()));
    push(&url, &[series("c", "up", "cut-off", afterwards(1.0)), series("c", "hot", "cut-off", afterwards(0.0))]).await;
    for name in ["Hot", "Recorded"] {
        end_of(name, "cut-off").await;
    }
}
