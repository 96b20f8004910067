//! Tests that rules and alerts go on without the bucket.

use super::{addresses, arrival, assert_each_second, now, rule_arguments, start};
use farview_integration::alerts::{Inbox, Received};
use farview_testkit::s3::{Fault, S3Server};

/// `Tick` has a new alert every 4 s, which ends the previous one. The others need the past to fire. Answers about `unknown`
/// are incomplete while the bucket is away.
const RULES: &str = r#"groups:
- name: records
  rules:
  - {record: "own:time", expr: "vector(time())"}
  - {record: "own:period", expr: "floor(own:time / 4)"}
  - {alert: Tick, expr: "count_values('period', own:period)"}
- name: old
  interval: 5s
  rules:
  - {record: "own:one", expr: "vector(1)"}
  - {alert: Old, expr: "vector(1)", for: 1h}
  - {alert: OldRecorded, expr: "min_over_time(own:one[1m])", for: 20m}
  - {record: "own:partial", expr: "absent(unknown)"}
  - {alert: OldPartial, expr: "own:partial", for: 20m}
"#;

/// Waits until an alert begins after now, and ends again.
async fn next_tick(inbox: &Inbox) {
    let since = now();
    let began = arrival(inbox, "Tick", since, |alert| alert.starts_at > since).await;
    arrival(inbox, "Tick", since, |alert| alert.labels == began.labels && !alert.is_firing()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_on_recorded_series_begin_and_end_without_the_bucket_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    std::fs::create_dir(dir.join("bucket")).unwrap();
    let server = S3Server::start(dir).await.unwrap();
    server.create_atomically();
    let inbox = Inbox::start(None).await.unwrap();
    let [of_query, of_ruler] = [addresses(), addresses()];
    let mut args = rule_arguments(dir, RULES, &inbox);
    args.extend([
        format!("--query={}", of_query.0),
        format!("--data-dir={}/data", dir.display()),
        format!("--objstore.config={}", server.yaml("bucket")),
        "--label=ruler=\"global\"".to_owned(),
        "--farview.missing-data-for=2s".to_owned(),
    ]);
    let mut ruler = start(dir, "rule", of_ruler, &args).await;
    let query = start(dir, "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    next_tick(&inbox).await;
    let began = now();

    server.inject(|_, _| Some(Fault::Refuse(503, None)));
    let is_behind = |answer: &farview_integration::process::Answer| !answer.is_complete();
    query.until("own:time", &[], "a warning about the bucket", is_behind).await.unwrap();
    next_tick(&inbox).await;
    assert!(inbox.named("Old").is_empty());

    ruler.kill().await.unwrap();
    let restarted = now();
    ruler.restart().unwrap();
    for name in ["Old", "OldRecorded", "OldPartial", "FarviewRuleResultsNotStored"] {
        arrival(&inbox, name, restarted, Received::is_firing).await;
    }
    next_tick(&inbox).await;
    let from_memory = format!("own:time > {}", restarted / 1_000);
    let answer = query.until(&from_memory, &[], "new results", |answer| !answer.vector().is_empty()).await.unwrap();
    assert!(!answer.is_complete(), "{answer:?}");

    server.heal();
    assert_each_second(&query.url(), "own:time", began).await;
    arrival(&inbox, "FarviewRuleResultsNotStored", restarted, |alert| !alert.is_firing()).await;
    next_tick(&inbox).await;
    assert!(inbox.named("Old").iter().chain(&inbox.named("OldRecorded")).all(Received::is_firing));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_entry_of_an_alertmanager_with_several_users_gets_the_alerts() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    std::fs::write(dir.path().join("rules"), "groups: [{name: a, rules: [{alert: Always, expr: vector(1)}]}]").unwrap();
    let address = inbox.url.trim_start_matches("http://");
    let entry = |user| format!("{{static_configs: ['{address}'], http_config: {{basic_auth: {{username: {user}}}}}}}");
    let args = [
        format!("--rule-file={}/rules", dir.path().display()),
        format!("--data-dir={}/data", dir.path().display()),
        format!("--alertmanagers.config={{alertmanagers: [{}, {}]}}", entry("shop"), entry("bank")),
        "--receive".to_owned(),
        format!("--remote-write.address={}", addresses().0),
        "--eval-interval=1s".to_owned(),
        "--resend-delay=1h".to_owned(),
    ];
    let _all = start(dir.path(), "all", addresses(), &args).await;
    farview_testkit::until("both users have sent the alert", async || inbox.named("Always").len() == 2).await;
}
