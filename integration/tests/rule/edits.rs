//! Tests that rules which are changed during an outage lose no alert and double no series.

use super::bucket::{next_tick, push_zeros, ruler_over, scrapes, silent_cluster, tick};
use super::restarts::reload;
use super::{addresses, arrival, now, rule_arguments, start};
use farview_integration::Farview;
use farview_integration::alerts::{Inbox, Received};
use serde_json::json;
use std::path::Path;

async fn change_rules(ruler: &Farview, dir: &Path, rules: &str) {
    std::fs::write(dir.join("first.rules"), rules).unwrap();
    let (status, text) = reload(ruler).await;
    assert_eq!(status, 200, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_rules_during_an_outage_ends_no_alert_and_loses_no_incident() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = silent_cluster(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules = |team: &str, range: &str, name: &str| {
        let down =
            json!({"alert": "Down", "expr": format!("last_over_time(up[{range}]) == 0"), "labels": {"team": team}});
        let incident = json!({"alert": name, "expr": "last_over_time(flag[2s]) == 0"});
        let lasting = json!({"alert": format!("Lasting{name}"), "expr": "last_over_time(up[2h]) == 0"});
        json!({"groups": [{"name": "a", "rules": [down, incident, lasting, tick()]}]}).to_string()
    };
    let ruler = ruler_over(&all, dir, &rules("old", "1h", "Incident"), &inbox).await;
    arrival(&inbox, "Down", 0, Received::is_firing).await;
    let incident = now();
    next_tick(&inbox).await;
    change_rules(&ruler, dir, &rules("new", "2m", "Renamed")).await;
    next_tick(&inbox).await;
    arrival(&inbox, "Down", now(), |alert| alert.is_firing() && alert.labels["team"] == "old").await;
    arrival(&inbox, "LastingIncident", now(), Received::is_firing).await;

    push_zeros(&url, &[("flag", "west")], vec![incident]).await;
    let backlog = Vec::from_iter((-10..10).map(|minutes| incident + minutes * 60_000));
    push_zeros(&url, &[("search_health", "logs"), ("up", "west")], backlog).await;
    arrival(&inbox, "Renamed", incident, |alert| alert.starts_at < incident + 2_000).await;
    arrival(&inbox, "Down", incident, |alert| alert.is_firing() && alert.labels["team"] == "new").await;
    arrival(&inbox, "Down", incident, |alert| !alert.is_firing() && alert.labels["team"] == "old").await;
    arrival(&inbox, "LastingIncident", incident, |alert| !alert.is_firing()).await;
}

/// Returns recording rules of which one has the version in its name, one in a label, and one in its expression.
fn recording_rules(version: &str) -> String {
    let incident = "last_over_time(flag[2s])";
    let records = json!([
        {"record": format!("flag:{version}"), "expr": incident},
        {"record": "flag:labelled", "expr": incident, "labels": {"version": version}},
        {"record": "up:labelled", "expr": "up", "labels": {"version": version}},
        {"record": "up:computed", "expr": format!("label_replace(up, 'version', '{version}', '', '')")},
    ]);
    let alerts = json!([
        {"alert": "OnName", "expr": format!("flag:{version} == 0")},
        {"alert": format!("OnName_{version}"), "expr": format!("flag:{version} == 0")},
        {"alert": "OnLabel", "expr": "flag:labelled == 0"},
        {"alert": "Down", "expr": "up == 0"},
        tick(),
    ]);
    json!({"groups": [{"name": "records", "interval": "2s", "rules": records}, {"name": "alerts", "rules": alerts}]})
        .to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn reloaded_recording_rules_cover_the_whole_outage_once() {
    change_recording_rules(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recording_rules_that_a_restart_changes_cover_the_whole_outage_once() {
    change_recording_rules(true).await;
}

/// A ruler whose only sender is late.
struct Outage {
    inbox: Inbox,
    ruler: Farview,
    query: Farview,
    receiver: (Farview, String),
    /// The time of the first sample, in ms.
    began: i64,
}

impl Outage {
    /// Sends samples until the query `recorded` has a result. The rules need the alerts `Down` and `Tick`.
    async fn begin(dir: &Path, rules: &str, recorded: &str, has_remote_write: bool) -> Self {
        let (all, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
        let inbox = Inbox::start(None).await.unwrap();
        let of_query = addresses();
        let mut args = rule_arguments(dir, rules, &inbox);
        args.extend([format!("--query={}", of_query.0), format!("--data-dir={}/ruler", dir.display())]);
        args.push("--label=ruler=\"global\"".to_owned());
        if has_remote_write {
            args.push(format!("--remote-write.config={{remote_write: [{{url: '{url}/api/v1/receive'}}]}}"));
            args.push("--restore-ignored-label=tenant_id".to_owned());
        }
        let ruler = start(dir, "rule", addresses(), &args).await;
        let query =
            start(dir, "query", of_query, &[all.grpc, ruler.grpc].map(|grpc| format!("--endpoint={grpc}"))).await;
        let began = now() - 1_200_000;
        let is_recorded = async || {
            push_zeros(&url, &[("up", "west")], scrapes(began, now())).await;
            query.query(recorded, &[]).await.is_ok_and(|answer| !answer.vector().is_empty())
        };
        farview_testkit::until("the series are recorded", is_recorded).await;
        let is_late =
            |alert: &Received| alert.annotations["missing_data"].as_str().is_some_and(|all| all.contains("west"));
        arrival(&inbox, "Down", now(), is_late).await;
        next_tick(&inbox).await;
        Self { inbox, ruler, query, receiver: (all, url), began }
    }
}

async fn change_recording_rules(restarts: bool) {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let Outage { inbox, mut ruler, query, receiver: (_all, url), began } =
        Outage::begin(dir, &recording_rules("old"), "up:labelled and up:computed", false).await;
    let incident = now();
    next_tick(&inbox).await;
    if restarts {
        ruler.signal("TERM").await.unwrap();
        ruler.ended().await.unwrap();
        std::fs::write(dir.join("first.rules"), recording_rules("new")).unwrap();
        ruler.restart().unwrap();
    } else {
        change_rules(&ruler, dir, &recording_rules("new")).await;
    }
    next_tick(&inbox).await;

    push_zeros(&url, &[("flag", "west")], vec![incident]).await;
    push_zeros(&url, &[("up", "west")], scrapes(began, now() + 480_000)).await;
    for name in ["OnName", "OnName_new", "OnLabel"] {
        arrival(&inbox, name, incident, |alert| alert.starts_at < incident + 4_000).await;
    }
    for metric in ["up:labelled", "up:computed"] {
        let earlier = format!("{metric}{{version='new'}} @ {}", incident / 1_000);
        query.until(&earlier, &[], "the new series", |answer| !answer.vector().is_empty()).await.unwrap();
        let most = query.query(&format!("max_over_time(count({metric})[10m:1s])"), &[]).await.unwrap();
        assert_eq!(most.vector()[0].1, "1", "{metric}");
    }
}

/// Records the series of a sender until that is late. Then it reloads the ruler with the second rules, and restarts it with the third.
/// Checks that the outage has one result. With `ends_early`, the backlog arrives while the ruler is down.
async fn restart_during_outage([first, reloaded, restarted]: [&str; 3], has_remote_write: bool, ends_early: bool) {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let rules = |group: &str| {
        format!("groups: [{group}, {{name: alerts, rules: [{{alert: Down, expr: up == 0}}, {}]}}]", tick())
    };
    let Outage { inbox, mut ruler, query, receiver: (_all, url), began } =
        Outage::begin(dir, &rules(first), "copy", has_remote_write).await;
    let outage = now() / 1_000;
    change_rules(&ruler, dir, &rules(reloaded)).await;
    next_tick(&inbox).await;
    ruler.signal("TERM").await.unwrap();
    ruler.ended().await.unwrap();
    std::fs::write(dir.join("first.rules"), rules(restarted)).unwrap();
    if ends_early {
        push_zeros(&url, &[("up", "west")], scrapes(began, now() + 480_000)).await;
        query.until("up", &[], "the end of the outage", |answer| answer.is_complete()).await.unwrap();
    }
    ruler.restart().unwrap();
    next_tick(&inbox).await;

    push_zeros(&url, &[("up", "west")], scrapes(began, now() + 480_000)).await;
    let once = format!("sum(count_over_time(copy[1s] @ {outage})) == 1 and count(copy @ {outage}) == 1");
    query.until(&once, &[], "one result in the outage", |answer| !answer.vector().is_empty()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_a_restart_renames_fills_the_outage_so_far() {
    let old = "{name: old, rules: [{record: copy, expr: up}]}";
    let rules = [old, old, &old.replace("old", "new")];
    tokio::join!(restart_during_outage(rules, false, false), restart_during_outage(rules, true, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_a_restart_moves_fills_an_outage_that_has_ended() {
    let old = "{name: a, rules: [{record: copy, expr: up}]}, {name: b, rules: [{record: other, expr: vector(1)}]}";
    restart_during_outage([old, old, "{name: b, rules: [{record: copy, expr: up}]}"], false, true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn series_that_a_reload_or_a_restart_has_replaced_end_also_with_remote_write() {
    let old = "{name: a, rules: [{record: copy, expr: up, labels: {version: old}}]}";
    let new = old.replace("old", "new");
    tokio::join!(
        restart_during_outage([old, &new, &new], true, false),
        restart_during_outage([old, old, &new], true, false)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_that_a_restart_renames_sends_the_incidents_of_an_outage_that_has_ended() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let rules = |name: &str| {
        let incident = json!({"alert": name, "expr": "last_over_time(flag[2s]) == 0"});
        format!("groups: [{{name: a, rules: [{incident}, {{alert: Down, expr: up == 0}}, {}]}}]", tick())
    };
    let mut outage = Outage::begin(dir, &rules("Old"), "up", false).await;
    let incident = now();
    next_tick(&outage.inbox).await;
    outage.ruler.kill().await.unwrap();
    push_zeros(&outage.receiver.1, &[("flag", "west")], vec![incident]).await;
    push_zeros(&outage.receiver.1, &[("up", "west")], scrapes(outage.began, now() + 480_000)).await;
    outage.query.until("up", &[], "the end of the outage", |answer| answer.is_complete()).await.unwrap();
    std::fs::write(dir.join("first.rules"), rules("New")).unwrap();
    outage.ruler.restart().unwrap();
    arrival(&outage.inbox, "New", incident, |alert| alert.starts_at < incident + 2_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restarts_during_an_outage_end_no_alert_of_a_changed_rule_or_of_one_with_a_namesake() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, _) = silent_cluster(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules = |version: &str, range: &str| {
        let down = |cluster: &str| format!("last_over_time(up{{cluster='{cluster}'}}[{range}]) == 0");
        let rules = json!([
            {"alert": "Twin", "expr": down("east")},
            {"alert": "Twin", "expr": down("west")},
            {"alert": "Labelled", "expr": down("west"), "labels": {"version": version}},
            {"alert": format!("Named_{version}"), "expr": down("west")},
            tick(),
        ]);
        json!({"groups": [{"name": "a", "rules": rules}]}).to_string()
    };
    let mut ruler = ruler_over(&all, dir, &rules("old", "1h"), &inbox).await;
    next_tick(&inbox).await;
    for _ in 0..2 {
        ruler.signal("TERM").await.unwrap();
        ruler.ended().await.unwrap();
        // This range has no samples, as after a long outage.
        std::fs::write(dir.join("first.rules"), rules("new", "1s")).unwrap();
        ruler.restart().unwrap();
        next_tick(&inbox).await;
        for name in ["Twin", "Labelled", "Named_old"] {
            arrival(&inbox, name, now(), Received::is_firing).await;
        }
    }
    // The wait of two minutes counts from the start of the outage.
    let alert = arrival(&inbox, "FarviewRuleDataMissing", 0, Received::is_firing).await;
    assert!(alert.starts_at < inbox.named("Twin")[0].starts_at + 120_000, "{alert:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_that_moves_the_times_of_a_rule_skips_none_of_an_outage() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    // The times of a group depend on its name.
    let rules = |names: [&str; 4]| {
        let group = |(at, name)| {
            format!("{{name: {name}, interval: 3s, rules: [{{record: copy{at}, expr: 'up{{x!=\"{at}\"}}'}}]}}, ")
        };
        let groups = String::from_iter(names.into_iter().enumerate().map(group));
        format!("groups: [{groups}{{name: alerts, rules: [{{alert: Down, expr: up == 0}}, {}]}}]", tick())
    };
    let outage = Outage::begin(dir, &rules(["a", "b", "c", "d"]), "copy0 and copy1 and copy2 and copy3", false).await;
    change_rules(&outage.ruler, dir, &rules(["b", "c", "d", "a"])).await;
    next_tick(&outage.inbox).await;
    let returned = now() / 1_000;
    push_zeros(&outage.receiver.1, &[("up", "west")], scrapes(outage.began, now() + 480_000)).await;
    for at in 0..4 {
        let is_filled = format!("max_over_time((time() - timestamp(copy{at}))[10m:1s] @ {returned}) < 3");
        outage
            .query
            .until(&is_filled, &[], "a result in each interval", |answer| !answer.vector().is_empty())
            .await
            .unwrap();
    }
}
