//! Tests the strategies `abort` and `warn` while data are missing.

use super::{addresses, arrival, assert_each_second, assert_uninterrupted, now, rule_arguments, shown_rule, start};
use farview_integration::alerts::{Inbox, Received};
use farview_testkit::prometheus::{Prometheus, ScrapeTarget};

const RULES: &str = r#"groups:
- name: strict
  partial_response_strategy: abort
  rules:
  - {record: "west:time", expr: "time() * max(up{cluster='west'})"}
  - {record: "own:time", expr: "vector(time())"}
  - {alert: Up, expr: "up{cluster='west'} == 1", annotations: {value: "{{ $value }}"}}
- name: derived
  partial_response_strategy: abort
  rules:
  - {alert: Fresh, expr: "time() - west:time{cluster='global'} < 6"}
- name: lenient
  partial_response_strategy: warn
  rules:
  - {alert: Gone, expr: "absent(up{cluster='west'})"}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn missing_data_keep_alerts_as_they_are_and_are_made_up() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let target = ScrapeTarget::start(1).await.unwrap();
    let builder = Prometheus::builder().external_label("cluster", "west").job("app", [target.addr()]);
    let prometheus = builder.interval(std::time::Duration::from_secs(2)).start().await.unwrap();
    let mut sidecar =
        start(dir.path(), "sidecar", addresses(), &[format!("--prometheus.url={}", prometheus.url())]).await;
    prometheus.wait_for("up", 1).await.unwrap();
    let of_query = addresses();
    let of_ruler = addresses();
    let mut args = rule_arguments(dir.path(), RULES, &inbox);
    args.extend([format!("--query={}", of_query.0), format!("--data-dir={}", dir.path().display())]);
    args.extend(
        [
            "--farview.missing-data-for=5s",
            "--farview.missing-data-label=team=\"a\"",
            "--label=cluster=\"global\"",
            "--alert.label-drop=cluster",
        ]
        .map(str::to_owned),
    );
    let ruler = start(dir.path(), "rule", of_ruler, &args).await;
    let query =
        start(dir.path(), "query", of_query, &[sidecar.grpc, ruler.grpc].map(|at| format!("--endpoint={at}"))).await;
    arrival(&inbox, "Fresh", 0, Received::is_firing).await;
    let link = arrival(&inbox, "Up", 0, Received::is_firing).await.link;
    assert!(link.starts_with(&format!("{}/graph?g0.expr=up%7Bcluster", query.url())), "{link}");

    let killed = now();
    sidecar.kill().await.unwrap();
    let names_all = |alert: &Received| alert.annotations["groups"] == "derived, lenient, strict";
    let alert = arrival(&inbox, "FarviewRuleDataMissing", killed + 3_000, names_all).await;
    assert_eq!(
        (&alert.annotations["rules"], &alert.labels["team"]),
        (&"Fresh, Gone, Up, west:time".into(), &"a".into())
    );
    assert!(alert.annotations["missing"].to_string().contains(&sidecar.grpc.to_string()), "{alert:?}");
    arrival(&inbox, "Gone", killed, Received::is_firing).await;
    assert_eq!(arrival(&inbox, "Up", now(), Received::is_firing).await.annotations["value"], "1");
    assert_each_second(&query.url(), "own:time{cluster='global'}", killed).await;
    let shown = shown_rule(&query, "Up").await;
    assert_eq!((&shown["health"], &shown["state"]), (&"err".into(), &"firing".into()));
    assert!(shown["lastError"].as_str().unwrap().starts_with("incomplete data: "), "{shown}");
    assert!(shown_rule(&ruler, "Up").await["missing"][0].is_string());

    sidecar.restart().unwrap();
    assert_each_second(&query.url(), "west:time", killed).await;
    arrival(&inbox, "Gone", killed, |alert| !alert.is_firing()).await;
    arrival(&inbox, "FarviewRuleDataMissing", killed, |one| one.labels == alert.labels && !one.is_firing()).await;
    arrival(&inbox, "Fresh", now(), Received::is_firing).await;
    assert_uninterrupted(&inbox.named("Up"));
    assert_uninterrupted(&inbox.named("Fresh"));
    assert!(ruler.metric("farview_rule_queries_total", "catch_up").await.unwrap() > 0.0);
}
