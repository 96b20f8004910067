//! Tests which alerts end while one agent of a sender is silent.

use super::bucket::{empty_bucket, push, s3_arguments, scrapes, try_push};
use super::{addresses, arrival, now, rule_arguments, start};
use farview_integration::alerts::{Inbox, Received, start_alertmanager};
use farview_integration::process::{Answer, http};
use farview_model::{Labels, STALE_NAN_BITS, Series};
use farview_testkit::s3::Fault;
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

pub(super) fn series(agent: &str, metric: &str, instance: &str, samples: impl Iterator<Item = (i64, f64)>) -> Series {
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
    // `Brief` would end before its series is overdue.
    for name in ["Rare", "Brief"] {
        arrival(&inbox, name, 0, |alert| alert.is_firing() && alert.annotations.get("missing_data").is_some()).await;
    }
    assert!(inbox.named("Brief").iter().all(Received::is_firing));
    assert!(inbox.named("Healed").iter().all(|alert| alert.annotations.get("missing_data").is_none()));
    push(&url, &[series("c", "up", "cut-off", afterwards(1.0)), series("c", "hot", "cut-off", afterwards(0.0))]).await;
    for name in ["Hot", "Recorded"] {
        end_of(name, "cut-off").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_on_a_stuck_queue_goes_on_although_rules_do_not_wait_for_it() {
    const RULES: &str =
        "groups: [{name: a, query_offset: 1m, rules: [{alert: Hot, expr: 'last_over_time(hot[40s])'}]}]";
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let mut flags = rule_arguments(dir.path(), RULES, &inbox);
    flags.push("--no-farview.compaction".to_owned());
    let (_all, url) = crate::receive::start_all(dir.path(), &Vec::from_iter(flags.iter().map(String::as_str))).await;
    // The samples leave the range in 25 to 40 seconds.
    let end = (now() - 60_000) / 15_000 * 15_000;
    let until = |last: i64| scrapes(end - 30 * 60_000, last).into_iter().map(|time| (time, 1.0));
    let mut pushed = vec![
        series("", "up", "stuck", until(end + 6 * 60_000)),
        // Another series has stopped long before.
        series("", "other", "stuck", until(end - 3 * 60_000)),
        series("", "hot", "stuck", until(end)),
    ];
    // The ruler needs more than one query to compare their last samples with the scrapes.
    for node in (0..33).map(|number| format!("own-times-{number}")) {
        pushed.push(series("", "up", &node, until(end + 6 * 60_000)));
        pushed.push(series("", "hot", &node, until(end).map(|(time, value)| (time + 1, value))));
    }
    push(&url, &pushed).await;
    let is_end = |alert: &Received| alert.labels["instance"] == "own-times-0" && !alert.is_firing();
    let after = arrival(&inbox, "Hot", 0, is_end).await.arrived;
    let alert = arrival(&inbox, "Hot", after, |alert: &Received| alert.labels["instance"] == "stuck").await;
    assert!(alert.is_firing() && alert.annotations["missing_data"].to_string().contains("west"), "{alert:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_goes_on_while_a_sender_without_up_pauses_after_an_outage() {
    const RULES: &str = "groups: [{name: a, query_offset: 2m, rules: [
        {alert: Hot, expr: 'last_over_time(vllm:hot[10s]) > 0'},
        {alert: Total, expr: 'sum(sum_over_time(vllm:hot{instance=\"paused\"}[2m])) > 12'}]}]";
    let dir = tempfile::tempdir().unwrap();
    let server = empty_bucket(dir.path()).await;
    let inbox = Inbox::start(None).await.unwrap();
    let mut flags = rule_arguments(dir.path(), RULES, &inbox);
    flags.push(format!("--objstore.config={}", server.yaml("bucket")));
    flags.extend(["--no-farview.compaction", "--farview.journal-timeout=1s"].map(str::to_owned));
    let (all, url) = crate::receive::start_all(dir.path(), &Vec::from_iter(flags.iter().map(String::as_str))).await;
    // The last sample of `paused` leaves the range in 45 seconds.
    let end = now() / 5_000 * 5_000 - 85_000;
    let outage = end - 240_000;
    let hot = |instance, from, until, value: f64| {
        series("", "vllm:hot", instance, scrapes(from, until).into_iter().map(|time| (time, value)))
    };
    let before = |instance, last| hot(instance, outage - 60_000, last, 1.0);
    push(&url, &[before("running", outage), before("ended", outage), before("paused", end)]).await;
    arrival(&inbox, "Hot", 0, |alert| alert.labels["instance"] == "paused").await;
    server.inject(|method, _| (method == "PUT").then_some(Fault::Refuse(403, None)));
    let running = |last| [hot("running", outage + 5_000, end + 10_000, 1.0), hot("running", end + 15_000, last, 0.0)];
    assert_eq!(try_push(&url, &running(end + 30_000)).await.status(), 503);
    server.heal();
    let rest = running(end + 540_000);
    farview_testkit::until("the backlog is accepted", async || try_push(&url, &rest).await.status().is_success()).await;

    let after = arrival(&inbox, "Hot", 0, |alert| alert.labels["instance"] == "running" && !alert.is_firing()).await;
    let is_paused = |alert: &Received| alert.labels["instance"] == "paused";
    let alert = arrival(&inbox, "Hot", after.arrived, is_paused).await;
    assert!(alert.annotations["missing_data"].to_string().contains("west"), "{alert:?}");
    assert!(inbox.named("Hot").iter().filter(|alert| is_paused(alert)).all(Received::is_firing));
    let answer = all.query("vllm:hot", &[]).await.unwrap();
    assert!(answer.warnings().is_empty() && format!("{answer:?}").contains("have not arrived after"), "{answer:?}");
    let findings = all.get("/api/v1/doctor", &[("max_age", "0s")]).await.unwrap().json.to_string();
    assert!(findings.contains("Alerts on that part do not end"), "{findings}");

    // It goes on without its backlog. With that, `Total` would still fire.
    push(&url, &[hot("paused", end + 75_000, end + 540_000, 0.0)]).await;
    let has_gap = |answer: &Answer| format!("{answer:?}").contains("missing until");
    all.until("count_over_time(vllm:hot[1h])", &[], "the info about the gap", has_gap).await.unwrap();
    for seconds in [45, 80] {
        farview_testkit::until("the gap enters the range", async || now() - 120_000 > end + seconds * 1_000).await;
    }
    arrival(&inbox, "Total", now(), |alert| alert.annotations.get("missing_data").is_some()).await;
    assert!(inbox.named("Total").iter().all(Received::is_firing));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backlog_of_an_agent_without_a_replica_label_corrects_the_alerts() {
    const RULES: &str = "groups: [{name: a, query_offset: 3m, rules: [
        {alert: Hot, expr: 'last_over_time(hot[40s]) > 0'},
        {alert: Pending, expr: 'hot > 0', for: 1h},
        {alert: Stale, expr: 'hot > 0 and on () vector(time()) > END', for: 35s},
        {alert: Total, expr: 'sum by (cluster) (last_over_time(up{instance=\"cut-off\"}[20s])) > 0', for: 1h},
        {alert: Unseen, expr: 'failed > 0'},
        {alert: Seen, expr: 'brief > 0'},
        {record: 'instance:failed', expr: 'max by (cluster, instance) (failed or 0 * up)'},
        {record: 'cluster:failed', expr: 'sum by (cluster) (instance:failed)'},
        {alert: UnseenRecorded, expr: 'cluster:failed > 0'}]},
        {name: b, query_offset: 3m, rules: [
        {record: 'cluster:failed_in_range', expr: 'max_over_time(cluster:failed[1h])'},
        {alert: UnseenInRange, expr: 'cluster:failed_in_range > 0'}]}]";
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    // The ruler reaches this time in 15 to 30 seconds.
    let end = (now() - 150_000) / 15_000 * 15_000;
    let mut flags = rule_arguments(dir.path(), &RULES.replace("END", &(end / 1_000).to_string()), &inbox);
    flags.push("--no-farview.compaction".to_owned());
    let (mut all, url) = crate::receive::start_all(dir.path(), &Vec::from_iter(flags.iter().map(String::as_str))).await;
    let last = end + 9 * 60_000;
    let steady = |last: i64| scrapes(end - 20 * 60_000, last).into_iter().map(|time| (time, 1.0));
    let of_node = ["up", "hot"].map(|metric| series("", metric, "cut-off", steady(end)));
    let brief = series("", "brief", "healthy", [(end + 5_000, 1.0), (end + 10_000, 0.0)].into_iter());
    push(&url, &[&of_node[..], &[series("", "up", "healthy", steady(last)), brief]].concat()).await;
    let is_annotated = |alert: &Received| alert.is_firing() && alert.annotations.get("missing_data").is_some();
    arrival(&inbox, "Hot", end + 3 * 60_000, Received::is_firing).await;
    arrival(&inbox, "Hot", 0, is_annotated).await;
    assert!(is_annotated(&arrival(&inbox, "Stale", 0, |_| true).await));
    assert!(inbox.named("Hot").iter().all(Received::is_firing));

    // A rule that is renamed keeps the alert, because its new one cannot begin.
    let file = dir.path().join("first.rules");
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("alert: Hot", "alert: Warm")).unwrap();
    all.signal("HUP").await.unwrap();
    let is_loaded = async || all.get("/rule/api/v1/rules", &[]).await.unwrap().json.to_string().contains("Warm");
    farview_testkit::until("the rule is renamed", is_loaded).await;
    assert!(is_annotated(&arrival(&inbox, "Hot", now() + 1_000, |_| true).await));

    // One scrape of the silence was cool, and had another incident.
    let backlog = |metric, values: [f64; 2]| {
        let samples = scrapes(end + 5_000, last).into_iter().enumerate();
        series("", metric, "cut-off", samples.map(|(at, time)| (time, values[usize::from(at > 0)])))
    };
    let pushed = now();
    push(&url, &[backlog("up", [1.0, 1.0]), backlog("hot", [0.0, 1.0]), backlog("failed", [1.0, 0.0])]).await;
    for name in ["Unseen", "UnseenRecorded", "UnseenInRange"] {
        assert!(arrival(&inbox, name, 0, Received::is_firing).await.arrived >= pushed);
    }
    // The present reads the corrected results too.
    let goes_on = format!("timestamp(ALERTS{{alertname='UnseenInRange'}}) > {}", now() / 1_000 - 175);
    all.until(&goes_on, &[], "the alert over a range", |answer| !answer.vector().is_empty()).await.unwrap();
    let start_of = async |name: &str| {
        let alerts = all.get("/rule/api/v1/alerts", &[]).await.unwrap().json;
        let pending = alerts["data"]["alerts"].as_array().unwrap().iter();
        let mut starts = pending.filter(|alert| alert["labels"]["alertname"] == name);
        let start: jiff::Timestamp = starts.next()?["activeAt"].as_str().unwrap().parse().unwrap();
        Some(start.as_millisecond())
    };
    let has_restarted = async || start_of("Pending").await.unwrap() > end + 3 * 60_000;
    farview_testkit::until("the pending alert has begun again", has_restarted).await;
    let has_continued = async || start_of("Total").await.is_some_and(|start| start < end + 3 * 60_000);
    farview_testkit::until("the alert that has lacked the agent has its first start", has_continued).await;
    let arrived = all.metric("farview_receive_last_late_backlog_timestamp_seconds", "").await.unwrap();
    assert!(arrived >= (pushed / 1_000) as f64, "{arrived}");

    // The next process evaluates these times once more, and knows from `ALERTS` what was sent.
    all.signal("TERM").await.unwrap();
    all.ended().await.unwrap();
    let restarted = now();
    all.restart().unwrap();
    all.ready().await.unwrap();
    arrival(&inbox, "Seen", restarted, |alert| !alert.is_firing()).await;
    assert!(inbox.named("Seen").iter().all(|alert| !alert.is_firing() || alert.arrived < pushed));
    // It reads the corrected results from its first evaluation on.
    arrival(&inbox, "UnseenInRange", now() + 4_000, Received::is_firing).await;
    let began = BTreeSet::from_iter(inbox.named("UnseenInRange").iter().map(|alert| alert.starts_at));
    let lowest = async || {
        let text = format!("min_over_time(cluster:failed_in_range[{}ms] offset 3m)", now() - restarted);
        all.query(&text, &[]).await.unwrap().vector()
    };
    farview_testkit::until("a new result is stored", async || !lowest().await.is_empty()).await;
    assert_eq!(lowest().await[0].1, "1");
    assert!(began.iter().all(|time| *time < restarted), "{began:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_incident_of_a_new_agent_is_sent_although_the_receiver_restarts_while_it_is_cut_off() {
    const RULES: &str = "groups: [{name: a, rules: [{alert: Failed, expr: 'failed > 0'}, {alert: On, expr: up}]}]";
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let mut flags = rule_arguments(dir.path(), RULES, &inbox);
    flags.push("--no-farview.compaction".to_owned());
    let (mut all, url) = crate::receive::start_all(dir.path(), &Vec::from_iter(flags.iter().map(String::as_str))).await;
    let began = now() - 2 * 60_000;
    let cut_off = now();
    let incident = cut_off + 5_000..cut_off + 15_000;
    let of_node = |node: &str, until: i64| {
        let times = scrapes(began, until);
        let failed = |time: &i64| (*time, f64::from(node == "cut-off" && incident.contains(time)));
        [
            series("", "up", node, times.iter().map(|time| (*time, 1.0))),
            series("", "failed", node, times.iter().map(failed)),
        ]
    };
    push(&url, &[of_node("cut-off", cut_off), of_node("healthy", cut_off + 5 * 60_000)].concat()).await;
    arrival(&inbox, "On", 0, Received::is_firing).await;
    all.kill().await.unwrap();
    let restarted = now();
    all.restart().unwrap();
    all.ready().await.unwrap();
    arrival(&inbox, "On", restarted, Received::is_firing).await;
    farview_testkit::until("the agent has a backlog", async || now() > cut_off + 35_000).await;
    push(&url, &of_node("cut-off", now())).await;
    assert!(incident.contains(&arrival(&inbox, "Failed", 0, Received::is_firing).await.starts_at));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_on_a_range_is_not_resolved_before_the_silence_of_its_sender_can_be_known() {
    const RULES: &str = "groups: [{name: a, rules: [{alert: Hot, expr: 'last_over_time(hot[6s]) > 0'}]}]";
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let (receiver, url) = crate::receive::start_all(dir.path(), &["--no-farview.compaction"]).await;
    let began = now();
    let history = || scrapes(began - 20 * 60_000, began).into_iter().map(|time| (time, 1.0));
    push(&url, &["cooled", "hot"].map(|instance| series("a", "up", instance, history()))).await;
    let is_steady = |answer: &Answer| answer.json["infos"].to_string().contains("scrapes are pushed");
    receiver.until("farview:rule_probe", &[], "a steady sender", is_steady).await.unwrap();
    let mut flags = rule_arguments(dir.path(), RULES, &inbox);
    flags.extend([format!("--query={}", receiver.http), format!("--data-dir={}/ruler", dir.path().display())]);
    let _ruler = start(dir.path(), "rule", addresses(), &flags).await;
    let scrape = async |cooled: f64| {
        let time = now();
        let values = [("up", "cooled", 1.0), ("up", "hot", 1.0), ("hot", "cooled", cooled), ("hot", "hot", 1.0)];
        push(&url, &values.map(|(metric, instance, value)| series("a", metric, instance, [(time, value)].into_iter())))
            .await;
    };
    let of = |instance: &str| {
        Vec::from_iter(inbox.named("Hot").into_iter().filter(|one| one.labels["instance"] == instance))
    };
    let fires = async || {
        scrape(1.0).await;
        !of("hot").is_empty() && !of("cooled").is_empty()
    };
    farview_testkit::until("both alerts fire", fires).await;
    // An alert that has ended rightly is resolved while the sender goes on.
    let has_ended = async || {
        scrape(0.0).await;
        of("cooled").iter().any(|alert| !alert.is_firing())
    };
    farview_testkit::until("one alert has ended", has_ended).await;
    let stopped = now();
    for time in [stopped + 35_000, stopped + 70_000] {
        arrival(&inbox, "Hot", time, |alert| alert.labels["instance"] == "hot").await;
    }
    assert!(of("hot").iter().all(Received::is_firing), "{:?}", of("hot"));
    assert!(of("cooled").iter().all(|alert| alert.arrived < stopped || !alert.is_firing()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_keeps_its_start_through_a_silence_that_is_too_short_to_be_noticed() {
    const RULES: &str = "groups: [{name: a, rules: [
        {alert: Written, expr: 'last_over_time(hot[3s]) > 0', for: 1h},
        {record: 'instance:hot', expr: 'last_over_time(hot[3s])'},
        {alert: Recorded, expr: 'instance:hot > 0', for: 1h}]}]";
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let (receiver, url) = crate::receive::start_all(dir.path(), &["--no-farview.compaction"]).await;
    let began = now();
    let ones = |first: i64, last: i64| (first..last).step_by(1_000).map(|time| (time, 1.0));
    let up = scrapes(began - 20 * 60_000, began + 5 * 60_000).into_iter().map(|time| (time, 1.0));
    push(&url, &[series("a", "up", "a", up), series("a", "hot", "a", ones(began, began + 20_000))]).await;
    let is_steady = |answer: &Answer| answer.json["infos"].to_string().contains("scrapes are pushed");
    receiver.until("farview:rule_probe", &[], "a steady sender", is_steady).await.unwrap();
    let mut flags = rule_arguments(dir.path(), RULES, &inbox);
    let of_query = addresses();
    flags.extend([format!("--query={}", of_query.0), format!("--data-dir={}/ruler", dir.path().display())]);
    let ruler = start(dir.path(), "rule", addresses(), &flags).await;
    let _query =
        start(dir.path(), "query", of_query, &[receiver.grpc, ruler.grpc].map(|grpc| format!("--endpoint={grpc}")))
            .await;
    let starts = async || {
        let alerts = ruler.get("/api/v1/alerts", &[]).await.unwrap().json;
        let all = alerts["data"]["alerts"].as_array().into_iter().flatten();
        let mut starts = Vec::from_iter(all.map(|alert| alert["activeAt"].to_string()));
        starts.sort();
        starts
    };
    farview_testkit::until("both alerts are pending", async || starts().await.len() == 2).await;
    let first = starts().await;
    farview_testkit::until("the samples are overdue", async || starts().await.is_empty()).await;
    push(&url, &[series("a", "hot", "a", ones(began + 20_000, began + 5 * 60_000))]).await;
    farview_testkit::until("the alerts have their first start", async || starts().await == first).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_of_a_silent_agent_survives_a_restart_without_disk_and_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let alertmanager = start_alertmanager(dir).await.unwrap();
    let inbox = Inbox::start(Some(alertmanager.http)).await.unwrap();
    let flags = ["--no-farview.compaction", "--query.replica-label=prometheus_replica"];
    let of_receiver = tempfile::tempdir().unwrap();
    let (all, url) = crate::receive::start_all(of_receiver.path(), &flags).await;
    let end = now() - 90_000;
    let ones = |last: i64| scrapes(end - 20 * 60_000, last).into_iter().map(|time| (time, 1.0));
    let pushed = [series("a", "up", "healthy", ones(now() + 5 * 60_000)), series("b", "up", "cut-off", ones(end))];
    push(&url, &pushed).await;
    let bucket = empty_bucket(dir).await;
    // The alert begins shortly before the samples leave its range.
    let expr = format!("last_over_time(up{{instance=\"cut-off\"}}[{}ms])", now() - end + 25_000);
    let mut args =
        rule_arguments(dir, &format!("groups: [{{name: a, rules: [{{alert: Up, expr: '{expr}'}}]}}]"), &inbox);
    args.retain(|flag| !flag.starts_with("--resend-delay"));
    args.extend(s3_arguments(dir, &bucket, all.http));
    args.push("--resend-delay=10s".to_owned());
    let mut ruler = start(dir, "rule", addresses(), &args).await;
    arrival(&inbox, "Up", 0, Received::is_firing).await;
    let is_annotated = |alert: &Received| alert.annotations.get("missing_data").is_some();
    arrival(&inbox, "Up", 0, is_annotated).await;
    bucket.inject(|_, _| Some(Fault::Refuse(503, None)));
    ruler.kill().await.unwrap();
    std::fs::remove_dir_all(dir.join("data")).unwrap();
    ruler.restart().unwrap();
    ruler.ready().await.unwrap();
    arrival(&inbox, "Up", now(), Received::is_firing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_incident_of_an_agent_that_is_cut_off_from_its_start_is_sent_after_a_crash() {
    const RULES: &str = "groups: [{name: a, rules: [{alert: Failed, expr: 'failed > 0'}]}]";
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let mut flags = rule_arguments(dir.path(), RULES, &inbox);
    flags.push("--no-farview.compaction".to_owned());
    let (mut all, url) = crate::receive::start_all(dir.path(), &Vec::from_iter(flags.iter().map(String::as_str))).await;
    let began = now() + 5_000;
    farview_testkit::until("the agent has a backlog", async || now() > began + 30_000).await;
    let times = scrapes(began, now());
    let failed = times.iter().map(|time| (*time, f64::from(*time == times[1])));
    push(&url, &[series("", "up", "new", times.iter().map(|time| (*time, 1.0))), series("", "failed", "new", failed)])
        .await;
    all.kill().await.unwrap();
    all.restart().unwrap();
    let alert = arrival(&inbox, "Failed", 0, Received::is_firing).await;
    assert!((times[1]..times[2]).contains(&alert.starts_at), "{alert:?}");
}
