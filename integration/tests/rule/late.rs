//! Tests which alerts are sent late, with a query service whose outage lasts for exact evaluation times.

use super::bucket::{empty_bucket, push_zeros, ruler_over, scrapes, silent_cluster};
use super::{addresses, arrival, now, rule_arguments, start};
use axum::{Form, Json};
use farview_integration::Farview;
use farview_integration::alerts::{Inbox, Received};
use farview_integration::process::Answer;
use farview_testkit::s3::Fault;
use farview_testkit::until;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The seconds of the outage. They count from the first evaluation.
const OUTAGE: std::ops::Range<i64> = 3..15;

/// Returns the labels of the result of a query at a second, if there is one.
fn result(query: &str, second: i64) -> Option<Value> {
    match query {
        "early" => (second < 10).then(|| json!({})),
        "reachable" => (5..8).contains(&second).then(|| json!({})),
        "owner" => Some(json!({"team": "db"})),
        _ => None,
    }
}

/// The parameters of a query to a mock.
struct Asked(HashMap<String, String>);

impl Asked {
    fn query(&self) -> &str {
        &self.0["query"]
    }

    fn is_instant(&self) -> bool {
        self.0.contains_key("time")
    }

    /// Returns its first and its last second.
    fn seconds(&self) -> [i64; 2] {
        ["start", "end"].map(|name| self.0.get("time").or(self.0.get(name)).unwrap().parse::<f64>().unwrap() as i64)
    }

    /// Returns an answer with at most one series. `labels_at` returns its labels for the seconds at which it exists.
    fn answer(&self, labels_at: impl Fn(i64) -> Option<Value>, warnings: &[String]) -> Json<Value> {
        let [first, last] = self.seconds();
        let found = (first..=last).filter_map(|time| Some((labels_at(time)?, json!([time, "1"]))));
        let (labels, values): (Vec<Value>, Vec<Value>) = found.unzip();
        let series = labels.first().map(|labels| match self.is_instant() {
            true => json!({"metric": labels, "value": values[0]}),
            false => json!({"metric": labels, "values": values}),
        });
        let kind = if self.is_instant() { "vector" } else { "matrix" };
        let data = json!({"resultType": kind, "result": Vec::from_iter(series)});
        Json(json!({"status": "success", "warnings": warnings, "data": data}))
    }
}

/// Runs a ruler with one rule over a mock of a query service, until `is_wanted` accepts an alert. Returns the second at which that has begun.
async fn start_over_mock(rule: Value, mock: axum::Router, is_wanted: impl Fn(&Received) -> bool) -> i64 {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let listener = tokio::net::TcpListener::bind(addresses().0).await.unwrap();
    let mut args = rule_arguments(dir.path(), &json!({"groups": [{"name": "a", "rules": [rule]}]}).to_string(), &inbox);
    args.push(format!("--query={}", listener.local_addr().unwrap()));
    args.push(format!("--data-dir={}", dir.path().display()));
    tokio::spawn(async move { axum::serve(listener, mock).await });
    let _ruler = start(dir.path(), "rule", addresses(), &args).await;
    arrival(&inbox, "Late", 0, is_wanted).await.starts_at / 1_000
}

/// Like [`start_over_mock`], with the [`OUTAGE`]. The seconds count from the first evaluation.
async fn start_of_alert(rule: Value, is_wanted: impl Fn(&Received) -> bool) -> i64 {
    let origin = Arc::new(OnceLock::new());
    let shared_origin = Arc::clone(&origin);
    let answer = async move |Form(form): Form<HashMap<String, String>>| {
        let asked = Asked(form);
        let query = asked.query();
        let [first, last] = asked.seconds();
        let is_of_rule = ["early", "reachable", "owner"].contains(&query);
        let origin = if is_of_rule { *shared_origin.get_or_init(|| first) } else { 0 };
        let is_away = OUTAGE.contains(&(now() / 1_000 - origin)) && query != "reachable";
        let lacks_data = is_away && last - origin >= OUTAGE.start;
        let warnings = Vec::from_iter(lacks_data.then(|| "a store is away".to_owned()));
        asked.answer(|time| result(query, time - origin).filter(|_| !lacks_data), &warnings)
    };
    start_over_mock(rule, axum::Router::new().fallback(answer), is_wanted).await - origin.get().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_incident_of_a_cluster_is_found_over_several_intervals_while_another_one_stays_away() {
    let incident = now() / 1_000 - 20;
    let evaluations = Arc::new(AtomicUsize::new(0));
    let has_turn = Arc::new(AtomicBool::new(false));
    let answer = async move |Form(form): Form<HashMap<String, String>>| {
        let asked = Asked(form);
        if asked.query() != "errors" {
            return asked.answer(|_| None, &[]);
        }
        if asked.is_instant() {
            evaluations.fetch_add(1, Ordering::SeqCst);
            has_turn.store(true, Ordering::SeqCst);
        } else if asked.seconds()[0] <= incident && !has_turn.swap(false, Ordering::SeqCst) {
            // Only one query about the outage fits between two evaluations.
            std::future::pending::<()>().await;
        }
        let is_back = evaluations.load(Ordering::SeqCst) > 10;
        let seconds = now() / 1_000 - incident + 200;
        let warn = |name| {
            format!(
                "sidecar {name}:1 with {{cluster=\"{name}\"}} is missing for {seconds}s, its data are not in this answer"
            )
        };
        let warnings = Vec::from_iter(["west"].into_iter().chain((!is_back).then_some("east")).map(warn));
        let is_failing = |time| is_back && (incident..incident + 5).contains(&time);
        asked.answer(|time| is_failing(time).then(|| json!({"cluster": "east"})), &warnings)
    };
    let rule = json!({"alert": "Late", "expr": "errors"});
    assert_eq!(start_over_mock(rule, axum::Router::new().fallback(answer), |_| true).await, incident);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_that_was_pending_before_an_outage_fires_within_it() {
    assert_eq!(start_of_alert(json!({"alert": "Late", "expr": "early", "for": "8s"}), |_| true).await, 8);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_whose_label_lacked_data_is_sent_again_with_it() {
    let labels = json!({"team": "{{ range query \"owner\" }}{{ .Labels.team }}{{ end }}"});
    let rule = json!({"alert": "Late", "expr": "reachable", "labels": labels});
    assert_eq!(start_of_alert(rule, |alert| alert.labels["team"] == "db").await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_that_gets_an_old_start_from_a_part_of_a_backlog_is_held() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = silent_cluster(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    // While the second endpoint is unknown, all results lack data. Its arrival lets the ruler evaluate the outage again.
    let of_store = addresses();
    let query =
        start(dir, "query", addresses(), &[all.grpc, of_store.1].map(|grpc| format!("--endpoint={grpc}"))).await;
    let rules = "groups: [{name: a, rules: [{alert: Flag, expr: 'last_over_time(flag[1h])', for: 5m}, {alert: On, expr: vector(1)}]}]";
    let _ruler = ruler_over(&query, dir, rules, &inbox).await;
    let first = arrival(&inbox, "On", 0, Received::is_firing).await;
    arrival(&inbox, "On", first.arrived, Received::is_firing).await;
    push_zeros(&url, &[("flag", "west")], vec![now() - 8 * 60_000]).await;
    std::fs::create_dir(dir.join("empty")).unwrap();
    let bucket = format!("--objstore.config={}", farview_integration::blocks::folder_bucket(&dir.join("empty")));
    let _store = start(dir, "store", of_store, &[bucket, format!("--data-dir={}/store", dir.display())]).await;
    let alert = arrival(&inbox, "Flag", 0, Received::is_firing).await;
    assert!(alert.ends_at - alert.arrived > 5 * 60_000, "{alert:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_alert_stays_held_if_the_ruler_is_killed_before_its_next_evaluation() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let inbox = Inbox::start(None).await.unwrap();
    // The query service of the ruler does not have its results, so the last rule waits for those of the first one.
    let rules = "groups: [{name: a, interval: 15s, rules: [{alert: Incident, expr: 'last_over_time(flag[15s])'},
        {alert: On, expr: vector(1)}, {alert: Reader, expr: 'ALERTS{alertname=\"Incident\"} > 1'}]}]";
    let mut ruler = ruler_over(&all, dir, rules, &inbox).await;
    let query = start(dir, "query", addresses(), &[format!("--endpoint={}", ruler.grpc)]).await;
    let incident = arrival(&inbox, "On", 0, Received::is_firing).await.starts_at;
    arrival(&inbox, "On", incident + 45_000, Received::is_firing).await;
    // A new sender delivers its first scrapes late.
    push_zeros(&url, &[("flag", "west")], vec![incident + 1_000]).await;
    push_zeros(&url, &[("up", "west")], scrapes(incident, now())).await;
    let alert = arrival(&inbox, "Incident", 0, Received::is_firing).await;
    let is_stored = |answer: &Answer| !answer.vector().is_empty();
    query.until("count_over_time(ALERTS{alertname='Incident'}[1h])", &[], "the incident", is_stored).await.unwrap();
    ruler.kill().await.unwrap();
    let killed = now();
    std::fs::write(dir.join("first.rules"), "groups: [{name: a, rules: [{alert: Incident, expr: other}]}]").unwrap();
    ruler.restart().unwrap();
    let repeated = arrival(&inbox, "Incident", killed, |_| true).await;
    assert!(repeated.ends_at >= alert.ends_at, "{alert:?} {repeated:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn results_that_may_lack_a_late_backlog_have_an_info_also_from_the_cache_and_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let rules = dir.path().join("hourly.rules");
    let rule = "{record: hourly, expr: 'avg_over_time(cluster:up[1h])'}";
    std::fs::write(&rules, format!("groups: [{{name: a, rules: [{rule}]}}]")).unwrap();
    let flags = ["--no-farview.compaction", &format!("--rule-file={}", rules.display())];
    let (mut all, url) = crate::receive::start_all(dir.path(), &flags).await;
    let began = now();
    let push = async |metric: &str, minutes: std::ops::Range<i64>| {
        push_zeros(&url, &[(metric, "west")], minutes.map(|minute| began + minute * 60_000).collect()).await;
    };
    push("cluster:up", -40..0).await;
    push("up", -40..-10).await;
    all.until("up", &[], "a warning about the sender", |answer| !answer.warnings().is_empty()).await.unwrap();
    push("up", -5..20).await;
    all.until("up", &[], "the end of the outage", Answer::is_complete).await.unwrap();
    let has_info = async |all: &Farview, query: &str| {
        let [start, end] = [30, 6].map(|minutes| (began / 60_000 * 60 - minutes * 60).to_string());
        let params = [("query", query), ("start", &start), ("end", &end), ("step", "60")];
        let answer = all.get("/api/v1/query_range", &params).await.unwrap();
        answer.infos().iter().any(|text| text.contains("has delivered a backlog"))
    };
    assert!(!has_info(&all, "cluster:up").await);

    push("up", -10..-5).await;
    until("the info", async || has_info(&all, "cluster:up").await).await;
    assert!(!has_info(&all, "up").await);
    let object = dir.path().join("bucket/farview/journal/receive/late-backlogs.json");
    for part in ["\"late\":[[", "\"hourly\":36"] {
        until(part, async || std::fs::read_to_string(&object).is_ok_and(|text| text.contains(part))).await;
    }
    all.kill().await.unwrap();
    std::fs::write(&rules, "groups: []").unwrap();
    all.restart().unwrap();
    all.ready().await.unwrap();
    until("the info after the restart", async || has_info(&all, "cluster:up").await).await;
    assert!(has_info(&all, "hourly").await, "the results of a removed rule keep it");
    assert!(has_info(&all, "hourly offset -50m").await, "for as long as the range of that rule");
    assert!(!has_info(&all, "cluster:up offset -50m").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_answer_looks_complete_before_a_receiver_has_read_the_late_backlogs() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = empty_bucket(dir).await;
    let flags = ["--no-farview.compaction", &format!("--objstore.config={}", server.yaml("bucket"))];
    let (mut all, url) = crate::receive::start_all(dir, &flags).await;
    let began = now();
    push_zeros(&url, &[("cluster:up", "west")], vec![began]).await;
    all.kill().await.unwrap();
    let stored = json!({"west@1": {"labels": {"cluster": "west"}, "late": [[began - 60_000, began]]}});
    std::fs::write(dir.join("bucket/farview/journal/receive/late-backlogs.json"), stored.to_string()).unwrap();
    server.inject(|_, path| path.contains("late-backlogs.json").then_some(Fault::Delay(Duration::from_secs(8))));
    all.restart().unwrap();
    all.ready().await.unwrap();
    let has_result = |answer: &Answer| answer.warnings().is_empty() && !answer.vector().is_empty();
    let answer = all.until("cluster:up", &[], "the result", has_result).await.unwrap();
    assert!(answer.infos().concat().contains("has delivered a backlog"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_declaration_outlasts_all_services_so_that_the_return_of_its_data_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, url) = silent_cluster(dir.path()).await;
    let warning = all.query("up", &[]).await.unwrap().warnings().remove(0);
    let request = farview_integration::process::http().post(format!("{}/api/v1/endpoints/gone", all.url()));
    let address = warning.split(' ').nth(1).unwrap();
    request.form(&[("address", address)]).send().await.unwrap().error_for_status().unwrap();
    let object = dir.path().join("bucket/farview/journal/receive/declared-gone.json");
    until("the declaration is stored", async || object.exists()).await;
    all.kill().await.unwrap();
    all.restart().unwrap();
    all.ready().await.unwrap();
    let has_info = |answer: &Answer| answer.infos().iter().any(|text| text.contains("has delivered a backlog"));
    assert!(!has_info(&all.query("cluster:up[1h]", &[]).await.unwrap()));
    let backlog = Vec::from_iter((0..10).rev().map(|minutes| now() - minutes * 60_000));
    push_zeros(&url, &[("search_health", "logs"), ("up", "west")], backlog).await;
    all.until("cluster:up[1h]", &[], "the info", has_info).await.unwrap();
}
