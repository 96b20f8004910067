//! Tests that rules and alerts go on without the bucket.

use super::{addresses, arrival, assert_each_second, now, rule_arguments, start};
use farview_integration::Farview;
use farview_integration::alerts::{Inbox, Received, start_alertmanager_with};
use farview_integration::process::Answer;
use farview_model::{Labels, Series};
use farview_testkit::s3::{Fault, S3Server};
use farview_workload::remote_write::Request;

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
  - {alert: Escalated, expr: "count(ALERTS{alertname='Old'})", for: 5m}
  - {record: "own:partial", expr: "absent(unknown)"}
  - {alert: OldPartial, expr: "own:partial", for: 20m}
"#;

/// Starts an S3 server with an empty bucket and conditional writes.
pub(crate) async fn empty_bucket(dir: &std::path::Path) -> S3Server {
    std::fs::create_dir(dir.join("bucket")).unwrap();
    let server = S3Server::start(dir).await.unwrap();
    server.create_atomically();
    server
}

/// Returns the arguments of a ruler with its journal in an [`empty_bucket`].
pub(super) fn s3_arguments(dir: &std::path::Path, server: &S3Server, query: std::net::SocketAddr) -> [String; 4] {
    [
        format!("--query={query}"),
        format!("--data-dir={}/data", dir.display()),
        format!("--objstore.config={}", server.yaml("bucket")),
        "--label=ruler=\"global\"".to_owned(),
    ]
}

/// Returns a rule with a new alert every 4 s.
pub(super) fn tick() -> serde_json::Value {
    serde_json::json!({"alert": "Tick", "expr": "count_values('period', floor(vector(time()) / 4))"})
}

/// Waits until an alert begins after now, and ends again.
pub(super) async fn next_tick(inbox: &Inbox) {
    let since = now();
    let began = arrival(inbox, "Tick", since, |alert| alert.starts_at > since).await;
    arrival(inbox, "Tick", since, |alert| alert.labels == began.labels && !alert.is_firing()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_on_recorded_series_begin_and_end_without_the_bucket_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = empty_bucket(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let [of_query, of_ruler] = [addresses(), addresses()];
    let mut args = rule_arguments(dir, RULES, &inbox);
    args.extend(s3_arguments(dir, &server, of_query.0));
    args.push("--farview.missing-data-for=2s".to_owned());
    let mut ruler = start(dir, "rule", of_ruler, &args).await;
    let query = start(dir, "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    next_tick(&inbox).await;
    // The first alerts can arrive before the first progress is stored. The next process would then take the group for a new one.
    let progress = "farview_rule_evaluated_timestamp_seconds{rule_group=~'.*records', rule=''}";
    let is_stored = |answer: &farview_integration::process::Answer| answer.is_complete() && !answer.vector().is_empty();
    query.until(progress, &[], "the progress of the group", is_stored).await.unwrap();
    let began = now();

    server.inject(|_, _| Some(Fault::Refuse(503, None)));
    let is_behind = |answer: &farview_integration::process::Answer| !answer.is_complete();
    query.until("own:time", &[], "a warning about the bucket", is_behind).await.unwrap();
    next_tick(&inbox).await;
    assert!(inbox.named("Old").is_empty());

    ruler.kill().await.unwrap();
    let restarted = now();
    ruler.restart().unwrap();
    for name in ["Old", "Escalated", "OldRecorded", "OldPartial", "FarviewRuleResultsNotStored"] {
        arrival(&inbox, name, restarted, Received::is_firing).await;
    }
    next_tick(&inbox).await;
    let from_memory = format!("own:time > {}", restarted / 1_000);
    let answer = query.until(&from_memory, &[], "new results", |answer| !answer.vector().is_empty()).await.unwrap();
    assert!(!answer.is_complete(), "{answer:?}");
    // Another member would continue at this progress, and leave out the times before the restart.
    let progress = format!("farview_rule_evaluated_timestamp_seconds{{rule=''}} > {}", restarted / 1_000);
    assert_eq!(query.query(&progress, &[]).await.unwrap().vector(), []);

    server.heal();
    assert_each_second(&query.url(), "own:time", began).await;
    // Each second has the alert of its period, and no other one.
    let ticks = "count(ALERTS{alertname='Tick'}) * count(count_values('period', own:period) and on (period) ALERTS)";
    let errors =
        format!("max_over_time(abs(({ticks} or vector(0)) - 1)[{}ms:1s] @ {})", restarted - began, restarted / 1_000);
    let is_zero = |answer: &Answer| answer.vector().first().is_some_and(|(_, value)| value == "0");
    query.until(&errors, &[], "ALERTS for the time before the restart", is_zero).await.unwrap();
    arrival(&inbox, "FarviewRuleResultsNotStored", restarted, |alert| !alert.is_firing()).await;
    next_tick(&inbox).await;
    assert!(inbox.named("Old").iter().chain(&inbox.named("OldRecorded")).all(Received::is_firing));
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_that_hold_themselves_survive_a_restart_without_disk_and_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = empty_bucket(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    // Only the first process has a condition that can begin the alerts.
    let rules = |start: &str| {
        let flapping = format!("{start} or vector(time()) % 4 < 2");
        let own = format!("{start} or count(ALERTS{{alertname='Latched'}})");
        let flapping = serde_json::json!({"alert": "Flapping", "expr": flapping, "for": "4s", "keep_firing_for": "8s"});
        let ended = serde_json::json!({"alert": "Ended", "expr": start, "keep_firing_for": "5s"});
        serde_json::json!({"groups": [
            {"name": "a", "rules": [flapping, ended, tick()]},
            {"name": "b", "interval": "5s", "rules": [{"alert": "Latched", "expr": own}]},
        ]})
        .to_string()
    };
    let mut args = rule_arguments(dir, &rules("vector(1)"), &inbox);
    args.extend(s3_arguments(dir, &server, of_query.0));
    let mut ruler = start(dir, "rule", addresses(), &args).await;
    let query = start(dir, "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    let firing = "count_over_time(ALERTS{alertstate='firing', alertname!='Tick'}[1h]) > 2";
    query.until(firing, &[], "the stored alerts", |answer| answer.vector().len() == 3).await.unwrap();
    server.inject(|_, _| Some(Fault::Refuse(503, None)));
    ruler.kill().await.unwrap();
    std::fs::remove_dir_all(dir.join("data")).unwrap();
    rule_arguments(dir, &rules("vector(0) > 1"), &inbox);
    ruler.restart().unwrap();
    next_tick(&inbox).await;
    next_tick(&inbox).await;
    server.heal();
    let healed = now();
    for name in ["Flapping", "Latched"] {
        arrival(&inbox, name, healed + 25_000, |alert| alert.annotations["missing_data"].is_null()).await;
        assert!(inbox.named(name).iter().all(Received::is_firing), "{:?}", inbox.named(name));
    }
    assert!(!inbox.named("Ended").iter().any(|alert| alert.arrived > healed && alert.is_firing()));
}

#[tokio::test(flavor = "multi_thread")]
async fn keep_firing_for_holds_an_alert_that_began_in_a_backlog() {
    let dir = tempfile::tempdir().unwrap();
    let (all, url) = silent_cluster(dir.path()).await;
    let inbox = Inbox::start(None).await.unwrap();
    let kept = serde_json::json!({"alert": "Kept", "expr": "last_over_time(flag[2s])", "keep_firing_for": "1h"});
    let rules = serde_json::json!({"groups": [{"name": "a", "rules": [kept, tick()]}]}).to_string();
    let ruler = ruler_over(&all, dir.path(), &rules, &inbox).await;
    next_tick(&inbox).await;
    let incident = now();
    next_tick(&inbox).await;
    push_zeros(&url, &[("flag", "west")], vec![incident]).await;
    push_zeros(&url, &[("search_health", "logs"), ("up", "west")], scrapes(now() - 600_000, now() + 480_000)).await;
    arrival(&inbox, "Kept", 0, Received::is_firing).await;
    next_tick(&inbox).await;
    assert_eq!(super::shown_rule(&ruler, "Kept").await["state"], "firing");
}

/// Sends a series for each pair of a metric and a cluster.
pub(crate) async fn push_zeros(url: &str, names: &[(&str, &str)], timestamps: Vec<i64>) {
    let series = names.iter().map(|(metric, cluster)| {
        let labels = Labels::from_pairs([("__name__", metric), ("cluster", cluster)]);
        Series { labels, values: vec![0.0; timestamps.len()], timestamps: timestamps.clone(), ..Series::default() }
    });
    push(url, &Vec::from_iter(series)).await;
}

pub(super) async fn push(url: &str, series: &[Series]) {
    try_push(url, series).await.error_for_status().unwrap();
}

pub(super) async fn try_push(url: &str, series: &[Series]) -> reqwest::Response {
    let request = farview_integration::process::http().post(format!("{url}/api/v1/receive"));
    let request = request.header("Content-Encoding", "snappy").header("Content-Type", "application/x-protobuf");
    request.body(Request::new(series).body).send().await.unwrap()
}

/// Returns the times of scrapes every 5 seconds.
pub(super) fn scrapes(from: i64, until: i64) -> Vec<i64> {
    Vec::from_iter((from / 5_000..=until / 5_000).map(|scrape| scrape * 5_000))
}

/// Starts receivers and a query service over them. The cluster `west` sent its last samples ten minutes ago. Returns them with the URL for remote write.
pub(super) async fn silent_cluster(dir: &std::path::Path) -> (Farview, String) {
    let (all, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let timestamps = Vec::from_iter((10..40).rev().map(|minutes| now() - minutes * 60_000));
    push_zeros(&url, &[("search_health", "logs"), ("up", "west")], timestamps).await;
    all.until("up", &[], "a warning about the sender", |answer| !answer.warnings().is_empty()).await.unwrap();
    (all, url)
}

/// Starts one of several rulers that differ in their label `ruler`. `rules` are those of its only group.
pub(super) async fn numbered_ruler(
    dir: &std::path::Path,
    number: usize,
    rules: &str,
    query: std::net::SocketAddr,
    inbox: &Inbox,
) -> Farview {
    let mut args = rule_arguments(dir, &format!("groups: [{{name: only, rules: [{rules}]}}]"), inbox);
    args.extend([
        format!("--query={query}"),
        format!("--data-dir={}/data", dir.display()),
        format!("--label=ruler=\"{number}\""),
    ]);
    start(dir, "rule", addresses(), &args).await
}

/// Starts a ruler with its journal in a folder.
pub(super) async fn ruler_over(query: &Farview, dir: &std::path::Path, rules: &str, inbox: &Inbox) -> Farview {
    let mut args = rule_arguments(dir, rules, inbox);
    args.extend([format!("--query={}", query.url()), format!("--data-dir={}/ruler", dir.display())]);
    args.push("--label=ruler=\"global\"".to_owned());
    start(dir, "rule", addresses(), &args).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_without_its_bucket_finds_the_alerts_of_a_silent_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = silent_cluster(dir).await;
    let scraped = all.query("max_over_time(timestamp(up)[1h:1m])", &[]).await.unwrap().json;
    let last_scrape: f64 = scraped["data"]["result"][0]["value"][1].as_str().unwrap().parse().unwrap();
    // These incidents have ended with the last scrape, and a minute before it.
    let incidents = [("last", 0), ("earlier", 60_000)].map(|(name, before)| {
        let labels = Labels::from_pairs([("__name__", "flag"), ("cluster", "west"), ("incident", name)]);
        let end = (last_scrape * 1_000.0).round() as i64 - before;
        Series { labels, values: vec![1.0, 0.0], timestamps: vec![end - 120_000, end], ..Series::default() }
    });
    push(&url, &incidents).await;
    let server = S3Server::start(dir).await.unwrap();
    server.inject(|_, _| Some(Fault::Refuse(503, None)));
    let inbox = Inbox::start(None).await.unwrap();
    let rules = "groups: [{name: a, interval: 5s, rules: [{alert: Ended, expr: flag == 1}, {alert: Down, expr: up == 0, for: 2m},
        {record: 'cluster:up', expr: sum by (cluster) (up)}, {alert: Recorded, expr: 'cluster:up == 0'}]},
        {name: b, interval: 5s, partial_response_strategy: abort, rules: [{alert: Strict, expr: up == 0}]}]";
    let mut args = rule_arguments(dir, rules, &inbox);
    args.extend([
        format!("--query={}", all.url()),
        format!("--data-dir={}/data", dir.display()),
        format!("--objstore.config={}", server.yaml("away")),
        "--label=ruler=\"global\"".to_owned(),
    ]);
    let _ruler = start(dir, "rule", addresses(), &args).await;
    for name in ["Down", "Recorded", "Strict"] {
        assert_eq!(arrival(&inbox, name, 0, Received::is_firing).await.labels["cluster"], "west");
    }
    arrival(&inbox, "Down", now(), Received::is_firing).await;
    let returned = now();
    let backlog = scrapes(returned - 600_000, returned + 480_000);
    let values = vec![0.0; backlog.len()];
    push(&url, &incidents.map(|one| Series { values: values.clone(), timestamps: backlog.clone(), ..one })).await;
    push_zeros(&url, &[("search_health", "logs"), ("up", "west")], backlog).await;
    let complete = arrival(&inbox, "Down", returned, |alert| alert.annotations["missing_data"].is_null()).await;
    arrival(&inbox, "Down", complete.arrived, Received::is_firing).await;
    assert!(!inbox.named("Ended").iter().any(Received::is_firing));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_with_remote_write_keeps_the_tenant_of_an_alert_whose_data_are_missing() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = silent_cluster(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let arguments = |expr: &str| {
        let mut args =
            rule_arguments(dir, &format!("groups: [{{name: a, rules: [{{alert: Down, expr: '{expr}'}}]}}]"), &inbox);
        args.extend([
            format!("--query={}", all.url()),
            format!("--data-dir={}", tempfile::tempdir_in(dir).unwrap().keep().display()),
            format!("--remote-write.config={{remote_write: [{{url: '{url}/api/v1/receive'}}]}}"),
            "--restore-ignored-label=tenant_id".to_owned(),
            "--label=ruler=\"global\"".to_owned(),
        ]);
        args
    };
    let mut ruler = start(dir, "rule", addresses(), &arguments("last_over_time(up[1h]) == 0")).await;
    let labels = arrival(&inbox, "Down", 0, Received::is_firing).await.labels;
    assert_eq!(labels["tenant_id"], "default-tenant");
    for stored in ["ALERTS_FOR_STATE", "farview_rule_evaluated_timestamp_seconds"] {
        all.until(stored, &[], "the state of the alert", |answer| !answer.vector().is_empty()).await.unwrap();
    }
    ruler.kill().await.unwrap();
    let restarted = now();
    let _ruler = start(dir, "rule", addresses(), &arguments("up == 0")).await;
    let alert = arrival(&inbox, "Down", restarted, |_| true).await;
    assert_eq!((alert.is_firing(), alert.labels), (true, labels));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_without_its_remote_write_endpoint_doubles_no_alert_and_rebuilds_them_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (mut all, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let query = start(dir, "query", addresses(), &[format!("--endpoint={}", all.grpc)]).await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules = "groups: [{name: a, rules: [{record: one, expr: vector(1)}, {alert: Recorded, expr: one},
        {alert: Old, expr: vector(1), for: 10m}, {alert: Tick, expr: 'count_values(\"period\", floor(vector(time()) / 4))'}]}]";
    let mut args = rule_arguments(dir, rules, &inbox);
    args.extend([
        format!("--query={}", query.url()),
        format!("--data-dir={}/none", dir.display()),
        format!("--remote-write.config={{remote_write: [{{url: '{url}/api/v1/receive'}}]}}"),
        "--restore-ignored-label=tenant_id".to_owned(),
    ]);
    let mut ruler = start(dir, "rule", addresses(), &args).await;
    arrival(&inbox, "Recorded", 0, Received::is_firing).await;
    next_tick(&inbox).await;
    all.kill().await.unwrap();
    for _ in 0..3 {
        next_tick(&inbox).await;
    }
    assert!(inbox.named("Recorded").iter().all(|alert| alert.labels["tenant_id"] == "default-tenant"));

    ruler.kill().await.unwrap();
    let restarted = now();
    ruler.restart().unwrap();
    arrival(&inbox, "Old", restarted, Received::is_firing).await;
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

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_on_pushed_samples_survives_a_restart_of_everything_without_the_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = empty_bucket(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let address = addresses().0;
    let mut args =
        rule_arguments(dir, "groups: [{name: a, rules: [{alert: Down, expr: 'last_over_time(up[1h]) == 0'}]}]", &inbox);
    args.extend([
        format!("--data-dir={}/data", dir.display()),
        format!("--objstore.config={}", server.yaml("bucket")),
        "--receive".to_owned(),
        format!("--remote-write.address={address}"),
    ]);
    let mut all = start(dir, "all", addresses(), &args).await;
    all.until("up", &[], "all services", Answer::is_complete).await.unwrap();
    push_zeros(&format!("http://{address}"), &[("up", "west")], vec![now()]).await;
    let before = arrival(&inbox, "Down", 0, Received::is_firing).await;
    let is_saved =
        async || ["data", "data/rule"].iter().any(|folder| dir.join(folder).join("farview-alerts.json").exists());
    farview_testkit::until("the alert is saved", is_saved).await;

    server.inject(|_, _| Some(Fault::Refuse(503, None)));
    all.kill().await.unwrap();
    let restarted = now();
    all.restart().unwrap();
    let after = arrival(&inbox, "Down", restarted, |alert| alert.annotations.get("missing_data").is_some()).await;
    assert_eq!((after.labels, after.starts_at), (before.labels, before.starts_at));
    assert!(inbox.named("Down").iter().all(Received::is_firing));
}

#[tokio::test(flavor = "multi_thread")]
async fn series_with_their_own_cluster_are_missing_with_their_sender() {
    let dir = tempfile::tempdir().unwrap();
    let (all, _) = silent_cluster(dir.path()).await;
    let answer = all.query("search_health", &[]).await.unwrap();
    assert!(answer.warnings().iter().any(|text| text.contains("logs")), "{answer:?}");
    all.until("search_health{cluster='other'}", &[], "no warning", |answer| answer.is_complete()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_without_an_offset_lacks_data_as_soon_as_its_sender_is_late() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules = "groups: [{name: a, rules: [{alert: Down, expr: 'last_over_time(up[45s]) == 0'}]}]";
    let _ruler = ruler_over(&all, dir, rules, &inbox).await;
    let last = now();
    push_zeros(&url, &[("up", "west")], Vec::from_iter((0..240).rev().map(|scrape| last - scrape * 5_000))).await;
    let names = |text: &'static str| {
        move |alert: &Received| alert.annotations["missing_data"].as_str().is_some_and(|all| all.contains(text))
    };
    arrival(&inbox, "Down", last, names("west")).await;
    all.until("up", &[], "a warning about the sender", |answer| !answer.warnings().is_empty()).await.unwrap();
    arrival(&inbox, "Down", now(), Received::is_firing).await;
    assert!(inbox.named("Down").iter().all(Received::is_firing));
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_on_recorded_series_end_without_the_bucket_in_one_process_without_labels() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = empty_bucket(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let prometheus = farview_testkit::prometheus::Prometheus::builder().start().await.unwrap();
    let mut args = rule_arguments(dir, RULES, &inbox);
    args.extend([
        format!("--prometheus.url={}", prometheus.url()),
        format!("--tsdb.path={}/data", prometheus.dir().display()),
        format!("--data-dir={}/data", dir.display()),
        format!("--objstore.config={}", server.yaml("bucket")),
    ]);
    let all = start(dir, "all", addresses(), &args).await;
    next_tick(&inbox).await;
    server.inject(|_, _| Some(Fault::Refuse(503, None)));
    all.until("own:time", &[], "a warning about the bucket", |answer| !answer.is_complete()).await.unwrap();
    next_tick(&inbox).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_that_has_fired_only_within_a_backlog_is_sent_late_also_by_the_next_process() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = silent_cluster(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules = "groups: [{name: a, rules: [{alert: Incident, expr: 'last_over_time(flag[2s]) == 0'},
        {alert: Tick, expr: 'count_values(\"period\", floor(vector(time()) / 4))'}]}]";
    let mut ruler = ruler_over(&all, dir, rules, &inbox).await;
    next_tick(&inbox).await;
    let incident = now();
    arrival(&inbox, "Tick", incident, |alert| alert.starts_at > incident + 32_000).await;
    assert!(inbox.named("Incident").is_empty());

    push_zeros(&url, &[("flag", "west")], vec![incident]).await;
    let backlog = Vec::from_iter((-10..5).map(|minutes| incident + minutes * 60_000));
    push_zeros(&url, &[("search_health", "logs"), ("up", "west")], backlog).await;
    farview_testkit::until("its start and its end are sent", async || inbox.named("Incident").len() > 1).await;
    // Alertmanager notifies nobody of an alert that is resolved at once.
    let [alert, end, ..] = &inbox.named("Incident")[..] else { unreachable!() };
    assert!(end.ends_at >= alert.ends_at, "{end:?}");
    assert!((incident..incident + 2_000).contains(&alert.starts_at), "{alert:?}");

    let query = start(dir, "query", addresses(), &[format!("--endpoint={}", ruler.grpc)]).await;
    let seconds = "count_over_time(ALERTS{alertname='Incident', alertstate='firing'}[1h:1s])";
    let is_complete = |answer: &Answer| answer.vector().first().is_some_and(|(_, count)| count == "2");
    query.until(seconds, &[], "the incident in ALERTS", is_complete).await.unwrap();

    let stored = "{late_alert!='', rule=~'Incident.*'} unless on () {missing_source!='', rule='Incident'}";
    query.until(stored, &[], "the hold without a gap", |answer| !answer.vector().is_empty()).await.unwrap();
    ruler.kill().await.unwrap();
    let killed = now();
    let changed = "groups: [{name: renamed, rules: [{alert: Incident, expr: other, labels: {team: new}}]}]";
    std::fs::write(dir.join("first.rules"), changed).unwrap();
    ruler.restart().unwrap();
    let repeated = arrival(&inbox, "Incident", killed, Received::is_firing).await;
    assert_eq!((&repeated.labels, repeated.starts_at), (&alert.labels, alert.starts_at));
    assert!(repeated.ends_at >= end.ends_at, "{repeated:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incident_is_found_although_its_backlog_arrives_in_parts_beside_another_one() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let senders = [("up", "east"), ("up", "west")];
    let outage = now() / 5_000 * 5_000 - 300_000;
    push_zeros(&url, &senders, scrapes(outage - 1_200_000, outage)).await;
    all.until("up", &[], "a warning about each sender", |answer| answer.warnings().len() == 2).await.unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    // The incidents of `east` show how far the rule has got. That of `west` is pending at the end of the first part, whose last minute
    // does not count as delivered.
    let incidents = [("east", 5), ("east", 180), ("west", 70)].map(|(cluster, second)| {
        format!("timestamp(up{{cluster='{cluster}'}}) - {} >= 0 < 100", outage / 1_000 + second)
    });
    let incident = serde_json::json!({"alert": "Incident", "expr": incidents.join(" or "), "for": "90s"});
    let rules = format!("groups: [{{name: a, rules: [{incident}, {}]}}]", tick());
    let _ruler = ruler_over(&all, dir, &rules, &inbox).await;
    next_tick(&inbox).await;
    push_zeros(&url, &senders, scrapes(outage, outage + 175_000)).await;
    arrival(&inbox, "Incident", 0, |alert| alert.labels["cluster"] == "east").await;
    push_zeros(&url, &senders[..1], scrapes(outage, now() + 480_000)).await;
    arrival(&inbox, "Incident", 0, |alert| alert.starts_at >= outage + 270_000).await;
    push_zeros(&url, &senders[1..], scrapes(outage, now() + 480_000)).await;
    let alert = arrival(&inbox, "Incident", 0, |alert| alert.labels["cluster"] == "west").await;
    assert!((160_000..161_000).contains(&(alert.starts_at - outage)), "{alert:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incident_is_sent_although_it_begins_in_the_gap_of_another_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = silent_cluster(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules = format!(
        "groups: [{{name: a, rules: [{{alert: Incident, expr: 'last_over_time(flag[6s]) == 0'}}, {}]}}]",
        tick()
    );
    let _ruler = ruler_over(&all, dir, &rules, &inbox).await;
    next_tick(&inbox).await;
    let began = now() / 5_000 * 5_000 + 5_000;
    let silence = began + 40_000;
    push_zeros(&url, &[("up", "east")], scrapes(began - 1_200_000, silence)).await;
    for time in [silence, silence + 30_000] {
        arrival(&inbox, "Tick", time, |alert| alert.starts_at > time).await;
    }

    // No receiver knows that the first of these samples are late. The incident ends while both clusters are missing.
    push_zeros(&url, &[("flag", "east")], scrapes(began, silence + 20_000)).await;
    let backlog = scrapes(began - 600_000, began + 480_000);
    push_zeros(&url, &[("search_health", "logs"), ("up", "east"), ("up", "west")], backlog).await;
    let alert = arrival(&inbox, "Incident", 0, |_| true).await;
    assert!(alert.is_firing(), "{alert:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_alert_is_not_cut_short_by_a_second_incident_or_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = silent_cluster(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules = "groups: [{name: a, rules: [
        {alert: Twice, expr: 'last_over_time(flag[2s]) or last_over_time(again[1h]) unless on () last_over_time(over[1h])'},
        {alert: Tick, expr: 'count_values(\"period\", floor(vector(time()) / 4))'}]}]";
    let mut ruler = ruler_over(&all, dir, rules, &inbox).await;
    next_tick(&inbox).await;
    let incident = now();
    arrival(&inbox, "Tick", incident, |alert| alert.starts_at > incident + 32_000).await;

    push_zeros(&url, &[("flag", "west")], vec![incident]).await;
    let backlog = Vec::from_iter((-10..10).map(|minutes| incident + minutes * 60_000));
    push_zeros(&url, &[("search_health", "logs"), ("up", "west")], backlog).await;
    arrival(&inbox, "Twice", incident, Received::is_firing).await;
    push_zeros(&url, &[("again", "west"), ("again", "east")], vec![now()]).await;
    arrival(&inbox, "Twice", incident, |alert| alert.starts_at > incident + 10_000).await;
    next_tick(&inbox).await;
    next_tick(&inbox).await;
    ruler.kill().await.unwrap();
    ruler.restart().unwrap();
    arrival(&inbox, "Twice", now(), Received::is_firing).await;
    push_zeros(&url, &[("over", "west")], vec![now()]).await;
    let has_ended = async || !ruler.get("/api/v1/alerts", &[]).await.unwrap().json.to_string().contains("Twice");
    farview_testkit::until("the alert has ended", has_ended).await;
    next_tick(&inbox).await;
    // The alert of the other cluster was on time.
    arrival(&inbox, "Twice", incident, |alert| alert.labels["cluster"] == "east" && !alert.is_firing()).await;
    let mut received = inbox.named("Twice");
    received.retain(|alert| alert.labels["cluster"] == "west");
    assert!(received.iter().all(|alert| alert.ends_at >= incident + 6 * 60_000), "{received:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_incident_is_held_although_its_alert_began_before_the_data_were_complete() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = silent_cluster(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules =
        "groups: [{name: a, rules: [{alert: Old, expr: 'last_over_time(flag[1h]) unless last_over_time(over[1h])'},
        {alert: Tick, expr: 'count_values(\"period\", floor(vector(time()) / 4))'}]}]";
    let ruler = ruler_over(&all, dir, rules, &inbox).await;
    next_tick(&inbox).await;
    let incident = now();
    arrival(&inbox, "Tick", incident, |alert| alert.starts_at > incident + 33_000).await;

    push_zeros(&url, &[("flag", "west")], vec![incident]).await;
    let provisional = arrival(&inbox, "Old", incident, Received::is_firing).await;
    assert!(provisional.starts_at > incident + 32_000, "{provisional:?}");
    let backlog = Vec::from_iter((-10..10).map(|minutes| incident + minutes * 60_000));
    push_zeros(&url, &[("search_health", "logs"), ("up", "west")], backlog).await;
    let late = arrival(&inbox, "Old", incident, |alert| alert.starts_at < incident + 2_000).await;
    push_zeros(&url, &[("over", "west")], vec![now()]).await;
    let has_ended = async || !ruler.get("/api/v1/alerts", &[]).await.unwrap().json.to_string().contains("Old");
    farview_testkit::until("the alert has ended", has_ended).await;
    next_tick(&inbox).await;
    let last = inbox.named("Old").pop().unwrap();
    assert!(last.ends_at > late.arrived + 5 * 60_000, "{last:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ruler_reads_how_long_alertmanager_waits() {
    let dir = tempfile::tempdir().unwrap();
    let route = "route: {receiver: nobody, routes: [{matchers: ['team=\"shop\"'], group_interval: 90m}]}";
    let alertmanager = start_alertmanager_with(dir.path(), route).await.unwrap();
    let args = [
        format!("--alertmanagers.url={}", alertmanager.url()),
        format!("--query={}", addresses().0),
        format!("--data-dir={}/data", dir.path().display()),
    ];
    let ruler = Farview::start(&farview_integration::binary().unwrap(), dir.path(), "rule", "rule", addresses(), &args)
        .unwrap();
    let has_read =
        async || ruler.log().lines().any(|line| line.contains("longest_wait_seconds") && line.contains("5400"));
    farview_testkit::until("the ruler logs the interval", has_read).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_does_not_end_while_the_query_in_its_label_lacks_data() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let ruler =
        async |number: usize, rules: &str| numbered_ruler(dirs[number].path(), number, rules, of_query.0, &inbox).await;
    let alerts =
        r#"{alert: Owned, expr: vector(1), labels: {team: '{{ range query "owner" }}{{ .Labels.team }}{{ end }}'}}"#;
    let mut rulers = [ruler(0, "{record: owner, expr: vector(1), labels: {team: db}}").await, ruler(1, alerts).await];
    let endpoints = rulers.each_ref().map(|one| format!("--endpoint={}", one.grpc));
    let _query = start(dirs[0].path(), "query", of_query, &endpoints).await;
    let is_owned = |alert: &Received| alert.labels["team"] == "db";
    arrival(&inbox, "Owned", 0, is_owned).await;
    rulers[0].kill().await.unwrap();
    arrival(&inbox, "Owned", now(), |alert| is_owned(alert) && alert.annotations["missing_data"].is_string()).await;
    assert!(inbox.named("Owned").iter().filter(|alert| is_owned(alert)).all(Received::is_firing));
}

#[tokio::test(flavor = "multi_thread")]
async fn results_count_once_for_their_readers_after_a_change_of_labels_without_the_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = empty_bucket(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let of_ruler = addresses();
    let rules =
        "groups: [{name: a, rules: [{record: clock, expr: vector(time())}, {record: total, expr: sum(clock)}]}]";
    let mut args = rule_arguments(dir, rules, &inbox);
    args.extend(s3_arguments(dir, &server, of_query.0));
    let mut ruler = start(dir, "rule", of_ruler, &args).await;
    let query = start(dir, "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    let has_result = |answer: &Answer| !answer.vector().is_empty();
    query
        .until("total and on () farview_rule_evaluated_timestamp_seconds", &[], "the progress", has_result)
        .await
        .unwrap();

    server.inject(|_, _| Some(Fault::Refuse(503, None)));
    query.until("total", &[], "a warning about the bucket", |answer| !answer.is_complete()).await.unwrap();
    ruler.kill().await.unwrap();
    let restarted = now();
    args.push("--label=region=\"eu\"".to_owned());
    let _ruler = start(dir, "rule", of_ruler, &args).await;
    query.until("total{region='eu'}", &[], "results from memory", has_result).await.unwrap();
    server.heal();
    query.until("total", &[], "the journal", Answer::is_complete).await.unwrap();
    assert_each_second(&query.url(), "total{region='eu'}", restarted).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_time_has_one_result_after_a_change_of_the_offset_and_the_labels_without_the_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = empty_bucket(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let names = ["raised", "same", "lowered"];
    let write_rules = |version: &str, offsets: [u32; 3]| {
        let group = |(name, offset)| {
            format!(
                "{{name: {name}, query_offset: {offset}s, rules: [{{record: {name}, expr: vector(time()), labels: {{version: {version}}}}},
                {{alert: {name}, expr: '{name} < 0', for: 1m}}]}}"
            )
        };
        let groups = Vec::from_iter(names.into_iter().zip(offsets).map(group));
        rule_arguments(dir, &format!("groups: [{}]", groups.join(", ")), &inbox)
    };
    let mut args = write_rules("old", [0, 5, 20]);
    args.extend(s3_arguments(dir, &server, of_query.0));
    let mut ruler = start(dir, "rule", addresses(), &args).await;
    let query = start(dir, "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    let has_result = |answer: &Answer| !answer.vector().is_empty();
    let progress = "count(count_over_time(farview_rule_evaluated_timestamp_seconds{rule=''}[1h]) > 3) == 3";
    query.until(progress, &[], "the progress", has_result).await.unwrap();

    server.inject(|_, _| Some(Fault::Refuse(503, None)));
    ruler.kill().await.unwrap();
    let killed = now() / 1_000;
    write_rules("new", [25, 5, 0]);
    ruler.restart().unwrap();
    query
        .until("count_over_time(lowered{version='new'}[1h]) > 3", &[], "results from memory", has_result)
        .await
        .unwrap();
    server.heal();
    for name in names {
        let seconds = format!("max(max_over_time({name}[1h])) - min(min_over_time({name}[1h])) + 1");
        let is_right = format!(
            "{seconds} == sum(count_over_time({name}[1h])) and max_over_time(count({name})[10m:1s]) == 1
            and max({name}) > {killed} and count(last_over_time({name}[1h])) == 2"
        );
        let found = query.until(&is_right, &[], name, |answer| answer.is_complete() && has_result(answer)).await;
        assert!(found.is_ok(), "{}", query.query(&format!("{name}[1h]"), &[]).await.unwrap().json);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_takes_over_the_groups_of_another_one_without_the_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = empty_bucket(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let all = [(); 2].map(|()| addresses());
    let rules = "groups: [{name: a, rules: [{record: clock, expr: vector(time())}, {alert: Always, expr: vector(1)},
        {alert: Tick, expr: 'count_values(\"period\", floor(clock / 4))'}]}]";
    let mut members = Vec::new();
    for (number, own) in all.into_iter().enumerate() {
        let mut args = rule_arguments(dir, rules, &inbox);
        args.extend(s3_arguments(&dir.join(format!("member-{number}")), &server, of_query.0));
        // The outage is longer.
        args.push("--for-outage-tolerance=3s".to_owned());
        args.extend(all.map(|(_, grpc)| format!("--farview.rule-service={grpc}")));
        members.push(start(dir, &format!("rule-{number}"), own, &args).await);
    }
    let query = start(dir, "query", of_query, &all.map(|(_, grpc)| format!("--endpoint={grpc}"))).await;
    let has_group =
        async |member: &Farview| member.get("/api/v1/alerts", &[]).await.unwrap().json.to_string().contains("Always");
    next_tick(&inbox).await;
    farview_testkit::until("one member has the group", async || {
        has_group(&members[0]).await != has_group(&members[1]).await
    })
    .await;
    next_tick(&inbox).await;
    let began = now();
    let before = arrival(&inbox, "Always", began, Received::is_firing).await;

    server.inject(|_, _| Some(Fault::Refuse(503, None)));
    query.until("clock", &[], "a warning about the bucket", |answer| !answer.is_complete()).await.unwrap();
    let owner = usize::from(has_group(&members[1]).await);
    members[owner].kill().await.unwrap();
    let killed = now();
    arrival(&inbox, "Tick", killed, |alert| alert.starts_at > killed).await;
    assert_eq!(arrival(&inbox, "Always", now(), Received::is_firing).await.starts_at, before.starts_at);

    server.heal();
    assert_each_second(&query.url(), "clock", began).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn results_on_a_volume_of_thanos_are_missed_while_a_ruler_opens_its_journal_late() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let time = now() - 72 * 3_600_000;
    let volume = crate::takeover::volume_with_log(dir, time).await;
    std::fs::rename(volume.join("default-tenant"), dir.join("data")).unwrap();
    let server = empty_bucket(dir).await;
    server.inject(|_, _| Some(Fault::Refuse(503, None)));
    let inbox = Inbox::start(None).await.unwrap();
    let [of_query, of_ruler] = [addresses(), addresses()];
    let mut args = rule_arguments(dir, "groups: []", &inbox);
    args.extend(s3_arguments(dir, &server, of_query.0));
    let ruler = start(dir, "rule", of_ruler, &args).await;
    let args = [format!("--endpoint={}", ruler.grpc), "--farview.probe-interval=1h".to_owned()];
    let query = start(dir, "query", of_query, &args).await;
    let logged = format!("logged @ {}", time / 1_000 + 1);
    let is_closed =
        |answer: &farview_integration::process::Answer| answer.warnings().concat().contains("cannot be opened");
    query.until(&logged, &[], "a warning about the journal", is_closed).await.unwrap();

    // The query service still has the first announcement, and no store has the blocks.
    server.inject(|_, _| None);
    let answer = query.until(&logged, &[], "an open journal", |answer| !is_closed(answer)).await.unwrap();
    assert!(!answer.warnings().is_empty(), "{}", answer.json);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_stored_that_counts_the_rebuilt_results_of_a_rule() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = empty_bucket(dir).await;
    server.inject(|_, _| Some(Fault::Refuse(503, None)));
    let inbox = Inbox::start(None).await.unwrap();
    let [of_query, of_ruler] = [addresses(), addresses()];
    let rules = serde_json::json!({"groups": [{"name": "a", "rules": [
        {"record": "one", "expr": "vector(1)"}, {"record": "seen", "expr": "count_over_time(one[2m])"}, tick()]}]});
    let mut args = rule_arguments(dir, &rules.to_string(), &inbox);
    args.extend(s3_arguments(dir, &server, of_query.0));
    let ruler = start(dir, "rule", of_ruler, &args).await;
    let query = start(dir, "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    next_tick(&inbox).await;
    next_tick(&inbox).await;
    server.inject(|_, _| None);
    let is_stored = |answer: &Answer| answer.is_complete() && !answer.vector().is_empty();
    query.until(&format!("timestamp(seen) > {}", now() / 1_000 + 2), &[], "new results", is_stored).await.unwrap();
    let excess = query.until("max_over_time(seen[1h]) - count_over_time(one[1h])", &[], "results", is_stored).await;
    assert!(excess.as_ref().unwrap().vector()[0].1.parse::<f64>().unwrap() <= 0.0, "{excess:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_alert_that_still_fires_does_not_expire_with_its_hold_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = silent_cluster(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules = serde_json::json!([{"alert": "Lasting", "expr": "last_over_time(flag[1h])"}, tick()]);
    let mut args =
        rule_arguments(dir, &serde_json::json!({"groups": [{"name": "a", "rules": rules}]}).to_string(), &inbox);
    args.retain(|flag| !flag.starts_with("--resend-delay"));
    args.extend([format!("--query={}", all.url()), format!("--data-dir={}/ruler", dir.display())]);
    let mut ruler = start(dir, "rule", addresses(), &args).await;
    next_tick(&inbox).await;
    let incident = now();
    arrival(&inbox, "Tick", incident, |alert| alert.starts_at > incident + 14_000).await;
    push_zeros(&url, &[("flag", "west")], vec![incident]).await;
    let backlog = Vec::from_iter((-10..10).map(|minutes| incident + minutes * 60_000));
    push_zeros(&url, &[("search_health", "logs"), ("up", "west")], backlog).await;
    arrival(&inbox, "Lasting", incident, Received::is_firing).await;
    next_tick(&inbox).await;
    ruler.kill().await.unwrap();
    ruler.restart().unwrap();
    next_tick(&inbox).await;
    let received = inbox.named("Lasting");
    assert!(received.iter().all(|alert| alert.ends_at > alert.arrived + 60_000), "{received:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incident_of_the_downtime_is_sent_after_a_start_without_the_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = empty_bucket(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let rules = |from: i64| {
        let failed = format!("vector(time()) >= {from} < {}", from + 3);
        let failed = serde_json::json!({"alert": "Failed", "expr": failed, "for": "1s"});
        serde_json::json!({"groups": [{"name": "a", "rules": [failed, tick()]}]}).to_string()
    };
    let mut args = rule_arguments(dir, &rules(0), &inbox);
    args.extend(s3_arguments(dir, &server, of_query.0));
    let mut ruler = start(dir, "rule", addresses(), &args).await;
    let query = start(dir, "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    let is_stored = |answer: &Answer| answer.is_complete() && !answer.vector().is_empty();
    query.until("farview_rule_evaluated_timestamp_seconds{rule=''}", &[], "the progress", is_stored).await.unwrap();
    server.inject(|_, _| Some(Fault::Refuse(503, None)));
    ruler.kill().await.unwrap();
    let from = now() / 1_000 + 2;
    rule_arguments(dir, &rules(from), &inbox);
    let is_over = format!("vector(time()) > {}", from + 6);
    query.until(&is_over, &[], "the end of the incident", |answer| !answer.vector().is_empty()).await.unwrap();
    ruler.restart().unwrap();
    next_tick(&inbox).await;
    server.heal();
    assert_eq!(arrival(&inbox, "Failed", 0, Received::is_firing).await.starts_at, (from + 1) * 1_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_that_selects_the_recorded_series_of_one_cluster_ends_while_another_one_is_away() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = silent_cluster(dir).await;
    push_zeros(&url, &[("load", "east")], scrapes(now() - 10_000, now() + 4 * 60_000)).await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules = r#"groups: [{name: a, rules: [{record: 'cluster:load', expr: 'sum by (cluster) (load)'},
        {alert: Tick, expr: 'count_values("period", floor((cluster:load{cluster="east"} + time()) / 4))'}]}]"#;
    let mut args = rule_arguments(dir, rules, &inbox);
    args.extend([format!("--query={}", all.url()), format!("--data-dir={}/ruler", dir.display())]);
    let endpoint = serde_json::json!({"remote_write": [{"url": format!("{url}/api/v1/receive")}]});
    args.push(format!("--remote-write.config={endpoint}"));
    let _ruler = start(dir, "rule", addresses(), &args).await;
    next_tick(&inbox).await;
}
