//! Tests rulers whose endpoint of remote write fails, adds labels, or does not get all series.

use super::bucket::{next_tick, tick};
use super::labels::blocking_proxy;
use super::{addresses, arrival, now, rule_arguments, start};
use farview_integration::Farview;
use farview_integration::alerts::{Inbox, Received, start_alertmanager};
use farview_integration::process::Answer;
use farview_integration::scrapes::{self, Scrapes};
use farview_model::{Labels, TimeRange};
use farview_testkit::{poll, until};
use serde_json::{Value, json};
use std::sync::atomic::Ordering;

/// A ruler that writes to a receiver, and a query service for both.
struct Setup {
    inbox: Inbox,
    receiver: Farview,
    ruler: Farview,
    query: Farview,
    /// The address for remote write.
    url: String,
    dir: tempfile::TempDir,
}

impl Setup {
    async fn start(relabel: Value) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        let (receiver, url) = crate::receive::start_all(path, &["--no-farview.compaction"]).await;
        let inbox = Inbox::start(None).await.unwrap();
        let rules = json!([{"record": "level", "expr": "vector(1)"}, {"alert": "High", "expr": "level"}, {"alert": "Always", "expr": "vector(1)"}, tick()]);
        let mut args = rule_arguments(path, &json!({"groups": [{"name": "a", "rules": rules}]}).to_string(), &inbox);
        let of_query = addresses();
        let endpoint = json!({"url": format!("{url}/api/v1/receive"), "write_relabel_configs": relabel});
        args.extend([format!("--query={}", of_query.0), format!("--data-dir={}/ruler", path.display())]);
        args.extend([
            format!("--remote-write.config={}", json!({"remote_write": [endpoint]})),
            "--label=ruler=\"a\"".to_owned(),
        ]);
        let ruler = start(path, "rule", addresses(), &args).await;
        let query =
            start(path, "query", of_query, &[receiver.grpc, ruler.grpc].map(|grpc| format!("--endpoint={grpc}"))).await;
        query
            .until("count_over_time(level[1h]) > 8", &[], "results", |answer| !answer.vector().is_empty())
            .await
            .unwrap();
        Self { inbox, receiver, ruler, query, url, dir }
    }

    /// Restarts the ruler, and checks that an alert goes on with its labels and start.
    async fn assert_restart_keeps(&mut self, name: &str) {
        let before = arrival(&self.inbox, name, now(), Received::is_firing).await;
        self.ruler.kill().await.unwrap();
        let killed = now();
        self.ruler.restart().unwrap();
        next_tick(&self.inbox).await;
        arrival(&self.inbox, name, now() + 4_000, Received::is_firing).await;
        for alert in self.inbox.named(name).iter().filter(|alert| alert.arrived > killed && alert.is_firing()) {
            assert_eq!((&alert.labels, alert.starts_at), (&before.labels, before.starts_at));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_times_that_thanos_has_evaluated_after_a_rollback_are_not_evaluated_again() {
    let mut setup = Setup::start(json!([])).await;
    let has_series = |answer: &Answer| !answer.vector().is_empty();
    for has_volume in [false, true] {
        setup.ruler.kill().await.unwrap();
        let stopped = now() / 1_000 + 2;
        let returned = stopped + 5;
        setup
            .receiver
            .until(&format!("vector(time()) > {returned}"), &[], "the time of Thanos", has_series)
            .await
            .unwrap();
        if has_volume {
            std::fs::create_dir_all(setup.dir.path().join("ruler/wal")).unwrap();
            std::fs::write(setup.dir.path().join("ruler/wal/00000000"), "").unwrap();
        } else {
            let last = setup.receiver.query("timestamp(level)", &[]).await.unwrap().vector().remove(0).1;
            let time = (last.parse::<f64>().unwrap() * 1_000.0).round() as i64 + 4_500;
            let level = Labels::from_pairs([("__name__", "level"), ("ruler", "a")]);
            let of_thanos = Scrapes::from([(level, [(time, 2.0)].into())]);
            scrapes::push(&setup.url, &of_thanos, TimeRange::new(time, time)).await.unwrap();
            let is_there = |answer: &Answer| answer.vector().iter().any(|(_, value)| value == "2");
            setup.query.until("level", &[], "the result of Thanos", is_there).await.unwrap();
        }
        setup.ruler.restart().unwrap();
        let later = format!("timestamp(level) > {}", now() / 1_000 + 8);
        setup.query.until(&later, &[], "new results", has_series).await.unwrap();
        let own = format!("min_over_time(level[5s] @ {returned}) == 1");
        assert_eq!(setup.query.query(&own, &[]).await.unwrap().vector(), [], "{has_volume}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_time_with_thanos_is_found_although_queries_are_slow() {
    let mut setup = Setup::start(json!([])).await;
    let has_series = |answer: &Answer| !answer.vector().is_empty();
    let (proxy, is_slow) = blocking_proxy(setup.query.http).await;
    setup.ruler.kill().await.unwrap();
    let path = setup.dir.path();
    let mut args =
        rule_arguments(path, "groups: [{name: b, rules: [{record: costly, expr: vector(1)}]}]", &setup.inbox);
    args.extend([format!("--query={proxy}"), format!("--data-dir={}/other", path.display())]);
    args.push(format!("--remote-write.config={{remote_write: [{{url: '{}/api/v1/receive'}}]}}", setup.url));
    let mut ruler = start(path, "rule-b", addresses(), &args).await;
    let progress = "farview_rule_evaluated_timestamp_seconds{rule_group='b'}";
    setup.receiver.until(progress, &[], "the progress", has_series).await.unwrap();
    ruler.kill().await.unwrap();
    let returned = now() / 1_000 + 7;
    setup.receiver.until(&format!("vector(time()) > {returned}"), &[], "the time of Thanos", has_series).await.unwrap();
    let time = returned * 1_000 - 2_500;
    let of_thanos = Scrapes::from([(Labels::from_pairs([("__name__", "costly")]), [(time, 2.0)].into())]);
    scrapes::push(&setup.url, &of_thanos, TimeRange::new(time, time)).await.unwrap();
    is_slow.store(true, Ordering::Relaxed);
    ruler.restart().unwrap();
    until("the ruler finds the results", async || ruler.log().contains("Thanos has evaluated the group")).await;
    let later = format!("timestamp(costly) > {}", now() / 1_000 + 2);
    setup.receiver.until(&later, &[], "new results", has_series).await.unwrap();
    let own = format!("min_over_time(costly[5s] @ {returned}) == 1");
    assert_eq!(setup.receiver.query(&own, &[]).await.unwrap().vector(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_time_with_thanos_is_found_by_the_alerts_of_another_pod() {
    let mut setup = Setup::start(json!([])).await;
    let has_series = |answer: &Answer| !answer.vector().is_empty();
    setup.ruler.kill().await.unwrap();
    let path = setup.dir.path();
    let start_pod = async |pod: &str| {
        let mut args =
            rule_arguments(path, "groups: [{name: b, rules: [{alert: Rare, expr: incident}]}]", &setup.inbox);
        args.extend([format!("--query={}", setup.receiver.url()), format!("--data-dir={}/{pod}", path.display())]);
        args.extend([format!("--label=rule_replica=\"{pod}\""), "--alert.label-drop=rule_replica".to_owned()]);
        args.push(format!("--remote-write.config={{remote_write: [{{url: '{}/api/v1/receive'}}]}}", setup.url));
        start(path, &format!("rule-{pod}"), addresses(), &args).await
    };
    let progress = |pod: &str| format!("farview_rule_evaluated_timestamp_seconds{{rule_replica='{pod}'}}");
    let mut first = start_pod("first").await;
    setup.receiver.until(&progress("first"), &[], "the progress", has_series).await.unwrap();
    first.kill().await.unwrap();
    let time = now() + 5_000;
    let is_over = format!("vector(time()) > {}", time / 1_000 + 2);
    setup.receiver.until(&is_over, &[], "the time of Thanos", has_series).await.unwrap();
    let state =
        Labels::from_pairs([("__name__", "ALERTS_FOR_STATE"), ("alertname", "Rare"), ("rule_replica", "thanos")]);
    let samples = || [(time, 1.0), (time + 1_000, f64::from_bits(farview_model::STALE_NAN_BITS))].into();
    let of_thanos = Scrapes::from([(state, samples()), (Labels::from_pairs([("__name__", "incident")]), samples())]);
    scrapes::push(&setup.url, &of_thanos, TimeRange::new(time, time + 1_000)).await.unwrap();
    let second = start_pod("second").await;
    setup.receiver.until(&progress("second"), &[], "the progress", has_series).await.unwrap();
    assert!(second.log().contains("Thanos has evaluated the group"), "{}", second.log());
    assert!(setup.inbox.named("Rare").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_with_an_offset_catches_up_after_a_restart_without_its_receiver() {
    let mut setup = Setup::start(json!([])).await;
    let has_series = |answer: &Answer| !answer.vector().is_empty();
    setup.ruler.kill().await.unwrap();
    let path = setup.dir.path().join("first.rules");
    let delayed = "groups: [{name: b, query_offset: 4s, rules: [{record: delayed, expr: vector(1)}, {alert: Late, expr: vector(1)}]}]";
    std::fs::write(path, delayed).unwrap();
    setup.ruler.restart().unwrap();
    setup.receiver.until("count_over_time(delayed[1m]) > 3", &[], "results", has_series).await.unwrap();
    setup.receiver.kill().await.unwrap();
    let stopped = now() / 1_000;
    arrival(&setup.inbox, "Late", (stopped + 8) * 1_000, Received::is_firing).await;
    setup.ruler.kill().await.unwrap();
    setup.ruler.restart().unwrap();
    until("the ruler goes on", async || setup.ruler.log().contains("evaluating it meanwhile")).await;
    arrival(&setup.inbox, "Late", now() + 2_000, Received::is_firing).await;
    setup.receiver.restart().unwrap();
    let all = format!("count_over_time(delayed[14s] @ {}) == 14", stopped + 9);
    setup.query.until(&all, &[], "a result for each second", has_series).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn results_count_once_if_a_rule_gets_a_label_in_a_quick_restart() {
    let mut setup = Setup::start(json!([])).await;
    let path = setup.dir.path().join("first.rules");
    let rules = std::fs::read_to_string(&path).unwrap();
    setup.ruler.kill().await.unwrap();
    std::fs::write(&path, rules.replace(r#""record":"level""#, r#""record":"level","labels":{"team":"new"}"#)).unwrap();
    setup.ruler.restart().unwrap();
    let later = format!("timestamp(level{{team='new'}}) > {}", now() / 1_000 + 5);
    setup.query.until(&later, &[], "new results", |answer| !answer.vector().is_empty()).await.unwrap();
    let most = setup.query.until("max_over_time(count(level)[10m:1s])", &[], "no warning", Answer::is_complete).await;
    assert_eq!(most.unwrap().vector()[0].1, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_ends_the_progress_of_a_rule_that_was_behind_although_the_receiver_adds_a_label() {
    let mut setup = Setup::start(json!([])).await;
    setup.ruler.kill().await.unwrap();
    let time = now();
    let name = "farview_rule_evaluated_timestamp_seconds";
    let mark = Labels::from_pairs([("__name__", name), ("rule", "level"), ("rule_group", "a"), ("ruler", "a")]);
    let behind = Scrapes::from([(mark, [(time, (time / 1_000 - 3) as f64)].into())]);
    scrapes::push(&setup.url, &behind, TimeRange::new(time, time)).await.unwrap();
    let selector = format!("{name}{{rule='level'}}");
    setup.receiver.until(&selector, &[], "the progress", |answer| !answer.vector().is_empty()).await.unwrap();
    setup.ruler.restart().unwrap();
    let has_ended = |answer: &Answer| answer.vector().is_empty() && answer.is_complete();
    setup.receiver.until(&selector, &[], "its end", has_ended).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn unsent_results_are_missing_and_their_alerts_survive_a_restart() {
    let mut setup = Setup::start(json!([])).await;
    setup.receiver.kill().await.unwrap();
    for (selector, text) in [("level", "ruler@"), ("ALERTS", "ruler@"), ("ALERTS{alertname='High'}", "High")] {
        setup
            .query
            .until(selector, &[], "a warning", |answer| answer.warnings().concat().contains(text))
            .await
            .unwrap();
    }
    setup.assert_restart_keeps("High").await;
    setup.receiver.restart().unwrap();
    setup.query.until("level", &[], "the end of the warning", Answer::is_complete).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_is_restored_without_the_labels_of_the_receiver() {
    Setup::start(json!([])).await.assert_restart_keeps("Always").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_reports_that_relabelling_drops_the_progress() {
    let setup = Setup::start(json!([{"action": "keep", "source_labels": ["__name__"], "regex": "level"}])).await;
    let findings = setup.query.get("/api/v1/doctor", &[("max_age", "0s")]).await.unwrap().json.to_string();
    assert!(findings.contains("write_relabel_configs drops"), "{findings}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_without_data_survives_a_restart_without_disk_and_destination() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path();
    let (mut receiver, url) = crate::receive::start_all(path, &["--no-farview.compaction"]).await;
    let alertmanager = start_alertmanager(path).await.unwrap();
    let inbox = Inbox::start(Some(alertmanager.http)).await.unwrap();
    let query = start(path, "query", addresses(), &[format!("--endpoint={}", receiver.grpc)]).await;
    let rules = "groups: [{name: a, rules: [{alert: Flag (v1.0), expr: flag unless on () over, annotations: {value: '{{ $value }}'}}]}]";
    let name = "Flag (v1.0)";
    let mut args = rule_arguments(path, rules, &inbox);
    args.retain(|flag| !flag.starts_with("--resend-delay"));
    args.extend([format!("--query={}", query.url()), format!("--data-dir={}/ruler", path.display())]);
    args.extend(["--resend-delay=8s", "--label=ruler=\"a\"", "--restore-ignored-label=tenant_id"].map(str::to_owned));
    args.push(format!("--remote-write.config={{remote_write: [{{url: '{url}/api/v1/receive'}}]}}"));
    args.push("--farview.missing-data-for=1s".to_owned());
    let mut ruler = start(path, "rule", addresses(), &args).await;
    super::bucket::push_zeros(&url, &[("flag", "west")], vec![now()]).await;
    let first = arrival(&inbox, name, 0, Received::is_firing).await;
    query
        .until("count_over_time(ALERTS[1h]) > 2", &[], "the state", |answer| !answer.vector().is_empty())
        .await
        .unwrap();
    receiver.kill().await.unwrap();
    let built_in = ["FarviewRuleDataMissing", "FarviewRuleResultsNotStored"];
    let failed = now();
    for name in built_in {
        arrival(&inbox, name, failed, Received::is_firing).await;
    }
    ruler.kill().await.unwrap();
    std::fs::remove_dir_all(path.join("ruler")).unwrap();
    // The new process waits for longer than the alerts of the old one last.
    *args.last_mut().unwrap() = "--farview.missing-data-for=1h".to_owned();
    let _ruler = start(path, "rule", addresses(), &args).await;
    let restarted = now();
    for name in built_in {
        arrival(&inbox, name, restarted, Received::is_firing).await;
    }
    let repeated = arrival(&inbox, name, restarted, Received::is_firing).await;
    assert_eq!((repeated.labels, repeated.annotations), (first.labels, first.annotations));
    super::assert_uninterrupted(&inbox.named(name));

    receiver.restart().unwrap();
    receiver.ready().await.unwrap();
    super::bucket::push_zeros(&url, &[("over", "west")], vec![now()]).await;
    let has_ended =
        async || inbox.named(name).pop().filter(|alert| alert.ends_at <= now()).ok_or("it fires".to_owned());
    poll("the alert ends", has_ended).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn results_are_missing_only_if_the_destination_that_queries_read_lacks_them() {
    let run = async |is_working_one_read: bool| {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        let (receiver, url) = crate::receive::start_all(path, &["--no-farview.compaction"]).await;
        let inbox = Inbox::start(None).await.unwrap();
        let of_query = addresses();
        let mut args = rule_arguments(path, "groups: [{name: a, rules: [{record: level, expr: vector(1)}]}]", &inbox);
        let endpoints =
            [url, format!("http://{}", addresses().0)].map(|url| json!({"url": format!("{url}/api/v1/receive")}));
        args.extend([format!("--query={}", of_query.0), format!("--data-dir={}/ruler", path.display())]);
        args.push(format!("--remote-write.config={}", json!({"remote_write": endpoints})));
        let ruler = start(path, "rule", addresses(), &args).await;
        let read = [ruler.grpc].into_iter().chain(is_working_one_read.then_some(receiver.grpc));
        let query =
            start(path, "query", of_query, &Vec::from_iter(read.map(|grpc| format!("--endpoint={grpc}")))).await;
        let is_expected = |answer: &Answer| match is_working_one_read {
            true => !answer.vector().is_empty() && !answer.json.to_string().contains("ruler@"),
            false => answer.warnings().concat().contains("ruler@"),
        };
        query.until("count_over_time(level[1h]) > 25", &[], "the right notes", is_expected).await.unwrap();
    };
    tokio::join!(run(false), run(true));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_results_that_thanos_has_not_sent_are_sent_from_its_log() {
    let mut setup = Setup::start(json!([])).await;
    setup.ruler.kill().await.unwrap();
    let time = now() - 60_000;
    let volume = crate::takeover::volume_with_log(setup.dir.path(), time).await;
    std::fs::rename(volume.join("default-tenant/wal"), setup.dir.path().join("ruler/wal")).unwrap();
    // The log has 300 results. Thanos has sent the first 100, with a label that the ruler no longer has.
    let labels = Labels::from_pairs([("__name__", "logged"), ("ruler", "earlier")]);
    let sent = Scrapes::from([(labels, (0..100).map(|n| (time - 300 + n, 1.0)).collect())]);
    scrapes::push(&setup.url, &sent, TimeRange::new(time - 300, time)).await.unwrap();
    let count = "sum(count_over_time(logged[1h]))";
    setup.query.until(count, &[], "the sent results", |answer| !answer.vector().is_empty()).await.unwrap();
    setup.ruler.restart().unwrap();
    let is_complete = |answer: &Answer| answer.vector().first().is_some_and(|(_, count)| count == "300");
    setup.query.until(count, &[], "each result once", is_complete).await.unwrap();
    until("the log counts as read", async || setup.dir.path().join("ruler/farview-recovered-wal").exists()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_that_replaces_thanos_while_its_destination_is_down_doubles_no_series_and_leaves_no_gap() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (receiver, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let inbox = Inbox::start(None).await.unwrap();
    let stopped = now() - 10_000;
    let volume = crate::takeover::volume_with_log(dir, stopped).await;
    let labels = Labels::from_pairs([("__name__", "level"), ("ruler", "a")]);
    scrapes::push(&url, &Scrapes::from([(labels, [(stopped, 1.0)].into())]), TimeRange::new(stopped, stopped))
        .await
        .unwrap();
    receiver.until("level", &[], "the result of Thanos", |answer| !answer.vector().is_empty()).await.unwrap();
    let rules =
        json!([{"record": "level", "expr": "vector(1)"}, {"alert": "Twice", "expr": "count(level) > 1"}, tick()]);
    let ruler_with = async |url: &str| {
        let mut args = rule_arguments(dir, &json!({"groups": [{"name": "a", "rules": rules}]}).to_string(), &inbox);
        args.extend([
            format!("--query={}", receiver.url()),
            format!("--data-dir={}/default-tenant", volume.display()),
            format!("--remote-write.config={{remote_write: [{{url: '{url}/api/v1/receive'}}]}}"),
            "--label=ruler=\"a\"".to_owned(),
        ]);
        start(dir, "rule", addresses(), &args).await
    };
    let mut first = ruler_with(&format!("http://{}", farview_testkit::ports::free().unwrap())).await;
    next_tick(&inbox).await;
    next_tick(&inbox).await;
    assert!(inbox.named("Twice").is_empty());
    first.kill().await.unwrap();

    let _second = ruler_with(&url).await;
    let end = now() / 1_000;
    let each_second = format!("count_over_time(level[{0}s] @ {end}) == {0}", end - stopped / 1_000 - 2);
    receiver.until(&each_second, &[], "a result for each second", |answer| !answer.vector().is_empty()).await.unwrap();
}
