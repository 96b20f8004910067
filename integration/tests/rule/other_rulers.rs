//! Tests rulers that read or continue the results of other rulers.

use super::bucket::{numbered_ruler, push_zeros, silent_cluster};
use super::{addresses, arrival, now, rule_arguments, start};
use farview_integration::alerts::{Inbox, Received};
use farview_integration::process::Answer;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_on_the_results_of_another_ruler_knows_that_they_wait() {
    let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let ruler =
        async |number: usize, rules: &str| numbered_ruler(dirs[number].path(), number, rules, of_query.0, &inbox).await;
    let mut rulers = [
        ruler(0, "{record: level, expr: vector(1)}").await,
        ruler(1, "{record: total, expr: sum(level)}").await,
        ruler(2, "{alert: High, expr: total > 0}").await,
        // Its own rule with that name has no results.
        ruler(3, "{record: total, expr: sum(none)}, {alert: Namesake, expr: total > 0}").await,
    ];
    let query =
        start(dirs[0].path(), "query", of_query, &rulers.each_ref().map(|one| format!("--endpoint={}", one.grpc)))
            .await;
    arrival(&inbox, "High", 0, Received::is_firing).await;
    rulers[0].kill().await.unwrap();
    query.until("total", &[], "an info", |answer| answer.infos().concat().contains("ruler@")).await.unwrap();
    for selector in ["total", "{__name__=~'tot.*'}"] {
        query.until(selector, &[], "a warning", |answer| answer.warnings().concat().contains("ruler@")).await.unwrap();
    }
    arrival(&inbox, "High", now(), |alert| alert.annotations["missing_data"].is_string()).await;
    arrival(&inbox, "Namesake", now(), |alert| alert.annotations["missing_data"].is_string()).await;
    // The next process knows since when its results wait.
    let in_outage = ((now() - 10_000) / 1_000).to_string();
    rulers[1].signal("TERM").await.unwrap();
    rulers[1].ended().await.unwrap();
    rulers[1].restart().unwrap();
    rulers[1].ready().await.unwrap();
    let since = now();
    arrival(&inbox, "High", since + 6_000, Received::is_firing).await;
    let waits = |answer: &Answer| answer.warnings().concat().contains("ruler@");
    query.until("total", &[("time", &in_outage)], "a warning about the earlier times", waits).await.unwrap();
    rulers[0].restart().unwrap();
    query.until("total", &[], "the end of the warning", Answer::is_complete).await.unwrap();
    assert!(inbox.named("High").iter().all(Received::is_firing));
}

/// The rulers differ in a label of their own, or only in the replica label, as with the Prometheus Operator.
#[tokio::test(flavor = "multi_thread")]
async fn the_results_of_a_stopped_ruler_are_missing_although_another_one_serves_its_journal() {
    let run = async |label| {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let inbox = Inbox::start(None).await.unwrap();
        let of_query = addresses();
        let bucket = farview_integration::blocks::folder_bucket(&dirs[0].path().join("bucket"));
        let mut rulers = Vec::new();
        let alert = "{alert: Reads, expr: first > 0}";
        for (dir, (name, more)) in dirs.iter().zip([("first", ""), ("second", alert)]) {
            let rules = format!("groups: [{{name: same, rules: [{{record: {name}, expr: vector(time())}}, {more}]}}]");
            let mut args = rule_arguments(dir.path(), &rules, &inbox);
            args.extend([format!("--query={}", of_query.0), format!("--data-dir={}/data", dir.path().display())]);
            args.extend([format!("--label={label}=\"{name}\""), format!("--objstore.config={bucket}")]);
            rulers.push(start(dir.path(), "rule", addresses(), &args).await);
        }
        let mut args = Vec::from_iter(rulers.iter().map(|one| format!("--endpoint={}", one.grpc)));
        args.push("--query.replica-label=thanos_ruler_replica".to_owned());
        let query = start(dirs[0].path(), "query", of_query, &args).await;
        query
            .until("count_over_time(first[1h]) > 6", &[], "results", |answer| !answer.vector().is_empty())
            .await
            .unwrap();
        arrival(&inbox, "Reads", 0, Received::is_firing).await;
        // The rulers have started before the query service, and announce that time as a backlog.
        query.until("second", &[], "the end of the backlog", Answer::is_complete).await.unwrap();
        rulers[0].kill().await.unwrap();
        let address = rulers[0].grpc.to_string();
        query.until("first", &[], "a warning", |answer| answer.warnings().concat().contains(&address)).await.unwrap();
        let answer = query.query("second", &[]).await.unwrap();
        assert!(answer.is_complete(), "{answer:?}");
        arrival(&inbox, "Reads", now(), |alert| alert.annotations["missing_data"].is_string()).await;
        rulers[0].restart().unwrap();
        let answer = query.until("first", &[], "the end of the warning", Answer::is_complete).await.unwrap();
        assert_eq!(answer.vector().len(), 1);
    };
    tokio::join!(run("ruler"), run("thanos_ruler_replica"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_on_the_results_of_another_ruler_begins_while_a_cluster_is_away() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (all, url) = silent_cluster(dirs[2].path()).await;
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let recorder = numbered_ruler(dirs[0].path(), 0, "{record: total, expr: count(flag)}", of_query.0, &inbox).await;
    let rules = "{alert: High, expr: total > 0}, {record: copy, expr: total}";
    let reader = numbered_ruler(dirs[1].path(), 1, rules, of_query.0, &inbox).await;
    let endpoints = [&all, &recorder, &reader].map(|one| format!("--endpoint={}", one.grpc));
    let query = start(dirs[2].path(), "query", of_query, &endpoints).await;
    push_zeros(&url, &[("flag", "east")], vec![now()]).await;
    let alert = arrival(&inbox, "High", 0, Received::is_firing).await;
    assert!(alert.annotations["missing_data"].is_string(), "{alert:?}");
    arrival(&inbox, "High", alert.arrived, Received::is_firing).await;
    let stored = query.query("total or copy", &[]).await.unwrap();
    assert!(stored.vector().is_empty(), "{stored:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_continues_an_alert_that_lacks_data_under_any_name() {
    let run = async |has_remote_write: bool| {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let (all, url) = silent_cluster(dir).await;
        let inbox = Inbox::start(None).await.unwrap();
        let flags = [format!("--endpoint={}", all.grpc), "--query.replica-label=pod".to_owned()];
        let query = start(dir, "query", addresses(), &flags).await;
        let destination = match has_remote_write {
            true => {
                format!("--remote-write.config={}", json!({"remote_write": [{"url": format!("{url}/api/v1/receive")}]}))
            }
            false => format!("--objstore.config={}", farview_integration::blocks::folder_bucket(&dir.join("results"))),
        };
        // Only the first process finds the alert in the data.
        for (number, (pod, metric)) in [("a", "up"), ("a", "none"), ("b", "none")].into_iter().enumerate() {
            let rules =
                format!("groups: [{{name: a, rules: [{{alert: Down, expr: 'last_over_time({metric}[1h])'}}]}}]");
            let mut args = rule_arguments(dir, &rules, &inbox);
            args.extend([format!("--query={}", query.url()), format!("--data-dir={}/{number}", dir.display())]);
            args.extend([destination.clone(), format!("--label=pod=\"{pod}\""), "--alert.label-drop=pod".to_owned()]);
            args.push("--restore-ignored-label=tenant_id".to_owned());
            let mut ruler = start(dir, "rule", addresses(), &args).await;
            let first = arrival(&inbox, "Down", now(), Received::is_firing).await;
            arrival(&inbox, "Down", first.arrived + 2_000, Received::is_firing).await;
            ruler.signal("TERM").await.unwrap();
            ruler.ended().await.unwrap();
        }
        assert!(inbox.named("Down").iter().all(Received::is_firing));
    };
    tokio::join!(run(false), run(true));
}
