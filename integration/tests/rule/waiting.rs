//! Tests that the ruler never waits for ever, and that changed rules do not disturb others.

use super::{addresses, arrival, assert_uninterrupted, now, rule_arguments, shown_rule, start};
use axum::{Form, Json};
use farview_integration::alerts::{Inbox, Received};
use farview_integration::process::http;
use farview_integration::{Farview, binary};
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::until;
use serde_json::json;
use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

/// Starts a ruler whose query service has these routes.
async fn ruler_with_query_service(dir: &Path, rules: &str, inbox: &Inbox, routes: axum::Router) -> Farview {
    let listener = tokio::net::TcpListener::bind(addresses().0).await.unwrap();
    let mut args = rule_arguments(dir, rules, inbox);
    args.push(format!("--query={}", listener.local_addr().unwrap()));
    args.push(format!("--data-dir={}", dir.display()));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    start(dir, "rule", addresses(), &args).await
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_read_results_that_are_stored_under_other_labels() {
    let builder = Prometheus::builder().version(Version::Three).arg("--web.enable-remote-write-receiver");
    let prometheus = builder.start().await.unwrap();
    let drop_label = json!([{"action": "labeldrop", "regex": "ruler_replica"}]);
    for (name, label, relabel) in [("dropped", "ruler_replica", drop_label), ("kept", "region", json!([]))] {
        let dir = tempfile::tempdir().unwrap();
        let inbox = Inbox::start(None).await.unwrap();
        let rules = json!({"groups": [{"name": name, "rules": [
            {"record": name, "expr": "vector(7)", "labels": {"region": "north"}},
            {"alert": "Errors", "expr": format!("{name} > 0")},
        ]}]});
        let url = format!("{}/api/v1/write", prometheus.url());
        // Templates leave values blank, and the Prometheus Operator writes the last three settings.
        let writes = json!({"remote_write": [{
            "url": url, "write_relabel_configs": relabel, "bearer_token": "token\n", "basic_auth": {"username": "", "password": ""},
            "tls_config": {"ca_file": "", "min_version": "TLS12"}, "proxy_from_environment": false, "http_headers": {"X-Team": {"values": ["shop"]}},
        }]});
        let mut args = rule_arguments(dir.path(), &rules.to_string(), &inbox);
        args.extend([format!("--query={}", prometheus.url()), format!("--remote-write.config={writes}")]);
        args.push(format!("--data-dir={}", dir.path().display()));
        args.push(format!("--label={label}=\"central\""));
        let _ruler = start(dir.path(), "rule", addresses(), &args).await;
        arrival(&inbox, "Errors", 0, Received::is_firing).await;
    }
}

fn rules(owner: u32, hold: &str) -> String {
    let annotations = json!({"value": "{{ $value }}"});
    let groups = json!([
        {"name": "facts", "rules": [{"record": "site:racks", "expr": "vector(10)", "labels": {"owner": owner.to_string()}}]},
        {"name": "totals", "rules": [
            {"record": "racks:sum", "expr": "sum(site:racks)"},
            {"alert": "Recorded", "expr": "racks:sum > 0", "for": "1s", "annotations": annotations},
            {"alert": "Noisy", "expr": "vector(1)", "for": hold},
        ]},
    ]);
    json!({"groups": groups}).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_on_a_recorded_series_survives_restarts_and_changed_labels() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let mut args = rule_arguments(dir.path(), &rules(0, "1s"), &inbox);
    args.extend([format!("--query={}", of_query.0), format!("--data-dir={}", dir.path().display())]);
    args.push("--label=ruler=\"global\"".to_owned());
    let mut ruler = start(dir.path(), "rule", addresses(), &args).await;
    let query = start(dir.path(), "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    arrival(&inbox, "Recorded", 0, Received::is_firing).await;
    let stored = "ALERTS{alertname='Recorded', alertstate='firing'}";
    query.until(stored, &[], "the stored alert", |answer| !answer.vector().is_empty()).await.unwrap();
    ruler.signal("TERM").await.unwrap();
    ruler.ended().await.unwrap();
    ruler.restart().unwrap();
    ruler.ready().await.unwrap();
    assert_eq!(arrival(&inbox, "Recorded", now(), Received::is_firing).await.annotations["value"], "10");

    for owner in 1..=3 {
        std::fs::write(dir.path().join("first.rules"), rules(owner, "1h")).unwrap();
        assert_eq!(http().post(format!("{}/-/reload", ruler.url())).send().await.unwrap().status(), 200);
        let later = format!("timestamp(racks:sum) > {} and on () site:racks{{owner='{owner}'}}", now() / 1_000 + 2);
        query.until(&later, &[], "later results", |answer| !answer.vector().is_empty()).await.unwrap();
    }
    assert_eq!(query.query("max_over_time(racks:sum[1h])", &[]).await.unwrap().vector()[0].1, "10");
    assert_uninterrupted(&inbox.named("Recorded"));
    until("a longer `for` makes the alert pending", async || shown_rule(&ruler, "Noisy").await["state"] == "pending")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_survives_a_restart_before_the_query_service_knows_the_new_rules() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let mut args = rule_arguments(dir.path(), "groups: [{name: a, rules: [{record: first, expr: vector(1)}]}]", &inbox);
    args.extend([format!("--query={}", of_query.0), format!("--data-dir={}", dir.path().display())]);
    args.push("--label=ruler=\"global\"".to_owned());
    let mut ruler = start(dir.path(), "rule", addresses(), &args).await;
    let query = start(dir.path(), "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    query.until("first", &[], "results", |answer| !answer.vector().is_empty()).await.unwrap();
    std::fs::write(dir.path().join("first.rules"), rules(0, "1s")).unwrap();
    assert_eq!(http().post(format!("{}/-/reload", ruler.url())).send().await.unwrap().status(), 200);
    arrival(&inbox, "Recorded", 0, Received::is_firing).await;
    ruler.signal("TERM").await.unwrap();
    ruler.ended().await.unwrap();
    // The query service notices that the ruler is away, and waits before it connects again.
    query.until("first", &[], "a warning", |answer| !answer.warnings().is_empty()).await.unwrap();
    let since = now();
    ruler.restart().unwrap();
    arrival(&inbox, "Recorded", since + 3_000, Received::is_firing).await;
    assert_uninterrupted(&inbox.named("Recorded"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_an_alert_does_not_resolve_another_one_that_is_sent_with_the_same_labels() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let rules =
        "groups: [{name: a, rules: [{alert: Same, expr: \"count_values('period', floor(vector(time()) / 2))\"}]}]";
    let mut args = rule_arguments(dir.path(), rules, &inbox);
    args.extend(["--alert.label-drop=period".to_owned(), format!("--data-dir={}", dir.path().display())]);
    let _all = Farview::start(&binary().unwrap(), dir.path(), "all", "all", addresses(), &args).unwrap();
    let first = arrival(&inbox, "Same", 0, Received::is_firing).await;
    arrival(&inbox, "Same", 0, |alert| alert.starts_at > first.starts_at + 4_000).await;
    assert!(inbox.named("Same").iter().all(Received::is_firing));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_process_needs_no_password_for_its_own_rules() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let web = dir.path().join("web.yml");
    std::fs::write(&web, "basic_auth_users: {user: '$2b$04$n3VptnmFgem4kpn5c0E13uRbp2SlnJSj2PPjZtqga6zbRNMpw3/2S'}")
        .unwrap();
    // Prometheus takes no label from a name with two matchers, in whatever order they are.
    let rules = json!({"groups": [{"name": "a", "rules": [{"alert": "Gone", "expr": "absent(m{job='shop', job!~'.*test'})"}]}]});
    let mut args = rule_arguments(dir.path(), &rules.to_string(), &inbox);
    args.extend([format!("--http.config={}", web.display()), format!("--data-dir={}", dir.path().display())]);
    let all = Farview::start(&binary().unwrap(), dir.path(), "all", "all", addresses(), &args).unwrap();
    assert_eq!(arrival(&inbox, "Gone", 0, Received::is_firing).await.labels.get("job"), None);
    assert_eq!(http().get(format!("{}/api/v1/rules", all.url())).send().await.unwrap().status(), 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_group_skips_times_and_reaches_the_present() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    // Each time of the costly rule takes three intervals, also as a step of a range query.
    let answer = async |Form(form): Form<HashMap<String, String>>| {
        let time = |name: &str| form.get(name).map_or(0.0, |text| text.parse::<f64>().unwrap());
        if form["query"] == "costly" {
            tokio::time::sleep(Duration::from_secs_f64(3.0 * (1.0 + time("end") - time("start")))).await;
        }
        let sample = json!({"metric": {"at": form.get("time")}, "value": [time("time"), "1"]});
        let result = Vec::from_iter((form["query"] == "cheap" && form.contains_key("time")).then_some(sample));
        let kind = if form.contains_key("time") { "vector" } else { "matrix" };
        Json(json!({"status": "success", "data": {"resultType": kind, "result": result}}))
    };
    let rules = "groups: [{name: a, rules: [{alert: Cheap, expr: cheap}, {record: copy, expr: costly}]}]";
    let ruler = ruler_with_query_service(dir.path(), rules, &inbox, axum::Router::new().fallback(answer)).await;
    let missed = async || ruler.metric("prometheus_rule_group_iterations_missed_total", "").await.unwrap_or(0.0);
    until("times are skipped", async || missed().await > 0.0).await;
    for _ in 0..3 {
        let since = now();
        arrival(&inbox, "Cheap", since, |alert| alert.starts_at > since).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_group_sends_the_incident_of_an_outage() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    // The times at which the data were missing. Only the first one has the incident.
    let missing = std::sync::Arc::new(parking_lot::Mutex::new(Vec::new()));
    let answer = async move |Form(form): Form<HashMap<String, String>>| {
        let time = |name: &str| form.get(name).map(|text| text.parse::<f64>().unwrap());
        let is_rule = form["query"] == "failed";
        if is_rule {
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
        let mut missing = missing.lock();
        let lacks_data = is_rule && missing.len() < 4;
        missing.extend(time("time").filter(|_| lacks_data));
        let times = time("time").or(time("start"))..=time("time").or(time("end"));
        let incident = missing.first().copied().filter(|time| is_rule && !lacks_data && times.contains(&Some(*time)));
        let (kind, result) = match time("time") {
            Some(_) => ("vector", incident.map(|time| json!({"metric": {}, "value": [time, "1"]}))),
            None => ("matrix", incident.map(|time| json!({"metric": {}, "values": [[time, "1"]]}))),
        };
        let warnings = Vec::from_iter(lacks_data.then_some("a store does not answer"));
        Json(
            json!({"status": "success", "warnings": warnings, "data": {"resultType": kind, "result": Vec::from_iter(result)}}),
        )
    };
    let ruler = ruler_with_query_service(
        dir.path(),
        "groups: [{name: a, rules: [{alert: Failed, expr: failed}]}]",
        &inbox,
        axum::Router::new().fallback(answer),
    )
    .await;
    arrival(&inbox, "Failed", 0, Received::is_firing).await;
    assert!(ruler.metric("prometheus_rule_group_iterations_missed_total", "").await.unwrap() > 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_is_fast_again_sends_the_incident_of_a_skipped_time() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    // The evaluated times. The first three are slow, and the incident is just after the second one.
    let evaluated = std::sync::Arc::new(parking_lot::Mutex::new(Vec::new()));
    let answer = async move |Form(form): Form<HashMap<String, String>>| {
        let time = |name: &str| form.get(name).map(|text| text.parse::<f64>().unwrap());
        let is_rule = form["query"] == "failed";
        evaluated.lock().extend(time("time").filter(|_| is_rule));
        if is_rule && evaluated.lock().len() <= 3 {
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
        let incident = evaluated.lock().get(1).map(|time| time + 1.0);
        let incident = incident.filter(|incident| is_rule && (time("start")..=time("end")).contains(&Some(*incident)));
        let result = Vec::from_iter(incident.map(|time| json!({"metric": {}, "values": [[time, "1"]]})));
        let kind = if time("time").is_some() { "vector" } else { "matrix" };
        Json(json!({"status": "success", "data": {"resultType": kind, "result": result}}))
    };
    let rules = "groups: [{name: a, rules: [{alert: Failed, expr: failed}]}]";
    let _ruler = ruler_with_query_service(dir.path(), rules, &inbox, axum::Router::new().fallback(answer)).await;
    arrival(&inbox, "Failed", 0, Received::is_firing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incident_is_sent_although_the_catch_up_is_too_slow_to_come_before_the_present() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    // The time of the incident. The query service is away for five seconds from then on, and its first range query does not end.
    let state = std::sync::Arc::new(parking_lot::Mutex::new((None, false)));
    let answer = async move |Form(form): Form<HashMap<String, String>>| {
        let time = |name: &str| form.get(name).map(|text| text.parse::<f64>().unwrap());
        let mut result = Vec::new();
        if form["query"] == "failed" {
            let incident = *state.lock().0.get_or_insert(time("time").unwrap_or(0.0) + 2.0);
            if (incident..incident + 5.0).contains(&(now() as f64 / 1_000.0)) {
                return Err(axum::http::StatusCode::SERVICE_UNAVAILABLE);
            }
            if time("start").is_some() && !std::mem::replace(&mut state.lock().1, true) {
                std::future::pending::<()>().await;
            }
            let has_incident = (time("start")..=time("end")).contains(&Some(incident));
            result.extend(has_incident.then(|| json!({"metric": {}, "values": [[incident, "1"]]})));
        }
        let kind = if time("time").is_some() { "vector" } else { "matrix" };
        Ok(Json(json!({"status": "success", "data": {"resultType": kind, "result": result}})))
    };
    let _ruler = ruler_with_query_service(
        dir.path(),
        "groups: [{name: a, rules: [{alert: Failed, expr: failed}]}]",
        &inbox,
        axum::Router::new().fallback(answer),
    )
    .await;
    arrival(&inbox, "Failed", 0, Received::is_firing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_keeps_its_start_if_the_ruler_stops_during_its_first_evaluation() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    // This query service does not have the results of the ruler, like one that has not noticed its restart yet.
    let answer = async |Form(form): Form<HashMap<String, String>>| {
        if form["query"] == "endless" {
            std::future::pending::<()>().await;
        }
        let time = form.get("time").map(|text| text.parse::<f64>().unwrap());
        let sample = time.filter(|_| form["query"] == "firing").map(|time| json!({"metric": {}, "value": [time, "1"]}));
        let kind = if time.is_some() { "vector" } else { "matrix" };
        Json(json!({"status": "success", "data": {"resultType": kind, "result": Vec::from_iter(sample)}}))
    };
    let rules = "groups: [{name: a, rules: [{alert: Firing, expr: firing}, {record: copy, expr: endless}]}]";
    let mut ruler = ruler_with_query_service(dir.path(), rules, &inbox, axum::Router::new().fallback(answer)).await;
    let first = arrival(&inbox, "Firing", 0, Received::is_firing).await;
    ruler.signal("TERM").await.unwrap();
    ruler.ended().await.unwrap();
    let since = now();
    ruler.restart().unwrap();
    assert_eq!(arrival(&inbox, "Firing", since, Received::is_firing).await.starts_at, first.starts_at);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_is_repeated_if_its_answer_may_have_a_part_of_a_write_request() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let asked = std::sync::Arc::new(parking_lot::Mutex::new(std::collections::HashSet::new()));
    // At every second time, the first answer has the info.
    let answer = async move |Form(form): Form<HashMap<String, String>>| {
        let time = form.get("time").map(|text| text.parse::<f64>().unwrap());
        let second = time.map(|time| time as i64).filter(|second| form["query"] == "latency" && second % 2 == 0);
        let is_first = second.is_some_and(|second| asked.lock().insert(second));
        let sample = second.map(|_| json!({"metric": {"first": is_first.to_string()}, "value": [time, "1"]}));
        let infos = Vec::from_iter(is_first.then(|| farview_storeapi::notice::parts_of_writes().text));
        let kind = if time.is_some() { "vector" } else { "matrix" };
        Json(
            json!({"status": "success", "infos": infos, "data": {"resultType": kind, "result": Vec::from_iter(sample)}}),
        )
    };
    let _ruler = ruler_with_query_service(
        dir.path(),
        "groups: [{name: a, rules: [{alert: Slow, expr: latency}]}]",
        &inbox,
        axum::Router::new().fallback(answer),
    )
    .await;
    arrival(&inbox, "Slow", 0, |alert| alert.labels["first"] == "false").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_reports_a_rule_that_reads_expired_series() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let answer = async |Form(form): Form<HashMap<String, String>>| {
        let warning = farview_model::rollup::expired_series("old", 0, "their roll-ups remain");
        let warnings = Vec::from_iter((form["query"] == "old").then_some(warning));
        Json(json!({"status": "success", "data": {"resultType": "vector", "result": []}, "warnings": warnings}))
    };
    let ruler = ruler_with_query_service(
        dir.path(),
        "groups: [{name: a, rules: [{record: copy, expr: old}]}]",
        &inbox,
        axum::Router::new().fallback(answer),
    )
    .await;
    let query = start(dir.path(), "query", addresses(), &[format!("--endpoint={}", ruler.grpc)]).await;
    let findings = async || query.get("/api/v1/doctor", &[("max_age", "0s")]).await.unwrap().json.to_string();
    until("the doctor names the metric", async || findings().await.contains("series of old have expired")).await;
}
