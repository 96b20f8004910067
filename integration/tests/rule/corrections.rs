//! Tests how rulers correct results that they have stored without late samples, and how replicas treat each other's late alerts.

use super::bucket::{push, push_zeros, scrapes, silent_cluster};
use super::silent_agents::series;
use super::{addresses, arrival, now, rule_arguments, shown_rule, start};
use axum::Form;
use axum::http::{HeaderMap, StatusCode, Uri};
use farview_integration::Farview;
use farview_integration::alerts::{Inbox, Received};
use farview_integration::process::{Answer, http};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Starts a ruler in a folder of its own.
async fn ruler(dir: &Path, (name, label): (&str, &str), rules: &str, query: SocketAddr, inbox: &Inbox) -> Farview {
    let dir = dir.join(name);
    std::fs::create_dir(&dir).unwrap();
    let mut flags = rule_arguments(&dir, rules, inbox);
    flags.extend([format!("--query={query}"), format!("--data-dir={}/data", dir.display())]);
    flags.extend([format!("--label={label}=\"{name}\""), "--alert.label-drop=replica".to_owned()]);
    flags.push(format!("--objstore.config={}", farview_integration::blocks::folder_bucket(&dir.join("bucket"))));
    start(&dir, "rule", addresses(), &flags).await
}

/// Starts a ruler that writes to the receivers with this URL. The tests do not make it an endpoint.
async fn remote_ruler(dir: &Path, rules: &str, url: &str, query: SocketAddr, inbox: &Inbox) -> Farview {
    let mut flags = rule_arguments(dir, rules, inbox);
    flags.extend([format!("--query={query}"), format!("--data-dir={}/remote", dir.display())]);
    flags.extend(["--label=ruler=\"remote\"", "--restore-ignored-label=tenant_id"].map(str::to_owned));
    flags.push(format!("--remote-write.config={{remote_write: [{{url: '{url}/api/v1/receive'}}]}}"));
    start(dir, "rule", addresses(), &flags).await
}

/// A query that has a result when such a ruler has named its rules, and has written its heartbeat.
const IS_ANNOUNCED: &str = "farview_rule_heartbeat and on (farview_writer) farview_rule_corrected_timestamp_seconds";

async fn query_service(dir: &Path, own: (SocketAddr, SocketAddr), endpoints: &[&Farview]) -> Farview {
    let mut flags = Vec::from_iter(endpoints.iter().map(|one| format!("--endpoint={}", one.grpc)));
    flags.push("--query.replica-label=replica".to_owned());
    start(dir, "query", own, &flags).await
}

/// Returns whether a rule lacks data. Its health stays `ok` if it could still have other results.
async fn lacks_data(ruler: &Farview, rule: &str) -> bool {
    shown_rule(ruler, rule).await["lastError"].as_str().is_some_and(|error| error.starts_with("incomplete data:"))
}

fn ones(first: i64, last: i64) -> impl Iterator<Item = (i64, f64)> {
    scrapes(first, last).into_iter().map(|time| (time, 1.0))
}

/// Time for which the samples go on after a node was cut off, in ms.
const AFTER_CUT: i64 = 9 * 60_000;

/// Starts receivers with two nodes, of which one is cut off. Returns them with the URL for remote write, and the time of its last scrape.
/// Rules with an offset of 3 minutes reach that time in 15 to 30 seconds.
async fn cut_off_node(dir: &Path) -> (Farview, String, i64) {
    let (receiver, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let end = (now() - 150_000) / 15_000 * 15_000;
    let first = end - 20 * 60_000;
    // A request is written in parts if it spans two blocks. With only its older part, the whole sender would be late.
    push(&url, &[series("", "up", "healthy", ones(end, end + AFTER_CUT))]).await;
    let healthy = series("", "up", "healthy", ones(first, end));
    push(&url, &[series("", "up", "cut-off", ones(first, end)), healthy]).await;
    (receiver, url, end)
}

/// Returns a rule file with that offset.
fn group(rules: &str) -> String {
    format!("groups: [{{name: a, query_offset: 3m, rules: [{rules}]}}]")
}

/// Pushes the backlog of that node. Its first scrape has an incident.
async fn push_incident(url: &str, end: i64) {
    let backlog = || ones(end + 5_000, end + AFTER_CUT);
    let failed = backlog().map(|(time, _)| (time, f64::from(time == end + 5_000)));
    push(url, &[series("", "up", "cut-off", backlog()), series("", "failed", "cut-off", failed)]).await;
}

/// Does that after a rule has recorded `failures` without it.
async fn deliver_late(query: &Farview, url: &str, end: i64) {
    for seconds in [0, 20] {
        let has_passed = format!("timestamp(failures) > {}", end / 1_000 + seconds);
        query.until(&has_passed, &[], "results without the agent", |answer| !answer.vector().is_empty()).await.unwrap();
    }
    push_incident(url, end).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_in_another_ruler_gets_the_incident_of_a_late_backlog() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let (receiver, url, end) = cut_off_node(dir).await;
    let of_query = addresses();
    let records = group("{record: 'instance:failed', expr: 'max by (cluster, instance) (failed or 0 * up)'}");
    // Its own alert with that name does not stand for that of the next ruler.
    let sums =
        group("{record: failures, expr: 'sum by (cluster) (instance:failed)'}, {alert: Failed, expr: failures > 0}");
    let alerts = group("{alert: Failed, expr: 'max_over_time(failures[5s]) > 0'}");
    let rulers = [
        ruler(dir, ("records", "ruler"), &records, of_query.0, &inbox).await,
        ruler(dir, ("sums", "ruler"), &sums, of_query.0, &inbox).await,
        ruler(dir, ("alerts", "ruler"), &alerts, of_query.0, &inbox).await,
    ];
    let query = query_service(dir, of_query, &[&receiver, &rulers[0], &rulers[1], &rulers[2]]).await;
    deliver_late(&query, &url, end).await;
    let alert = arrival(&inbox, "Failed", 0, |alert| alert.is_firing() && alert.labels["ruler"] == "alerts").await;
    assert!((5_000..10_000).contains(&(alert.starts_at - 180_000 - end)), "{alert:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_gets_the_incident_of_a_late_backlog_from_a_ruler_that_is_no_endpoint() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let (receiver, url, end) = cut_off_node(dir).await;
    let of_query = addresses();
    let records = group(
        "{record: 'instance:failed', expr: 'max by (cluster, instance) (failed or 0 * up)'},
         {record: failures, expr: 'sum by (cluster) (instance:failed)'}",
    );
    let _recorder = remote_ruler(dir, &records, &url, of_query.0, &inbox).await;
    let alerts =
        ruler(dir, ("alerts", "ruler"), &group("{alert: Failed, expr: failures > 0}"), of_query.0, &inbox).await;
    let query = query_service(dir, of_query, &[&receiver, &alerts]).await;
    deliver_late(&query, &url, end).await;
    let alert = arrival(&inbox, "Failed", 0, Received::is_firing).await;
    assert!((5_000..10_000).contains(&(alert.starts_at - 180_000 - end)), "{alert:?}");
    let stored = query.query("max_over_time(failures[1h])", &[]).await.unwrap();
    assert!(stored.infos().concat().contains("has delivered a backlog"), "{stored:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_incident_of_one_cluster_does_not_wait_for_the_outage_of_another_one() {
    const RECORDS: &str = "groups: [{name: a, query_offset: 3m, rules: [
        {record: 'cluster:failed', expr: 'max by (cluster) (failed or 0 * up)'}]}]";
    const ALERTS: &str = "groups: [{name: a, query_offset: 3m, rules: [{alert: Failed, expr: 'cluster:failed > 0'}]}]";
    let run = async |is_endpoint: bool| {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let inbox = Inbox::start(None).await.unwrap();
        let (receiver, url, end) = cut_off_node(dir).await;
        push_zeros(&url, &[("up", "east")], scrapes(end - 25 * 60_000, end - 5 * 60_000)).await;
        let of_query = addresses();
        let recorder = match is_endpoint {
            true => ruler(dir, ("records", "ruler"), RECORDS, of_query.0, &inbox).await,
            false => remote_ruler(dir, RECORDS, &url, of_query.0, &inbox).await,
        };
        let alerts = ruler(dir, ("alerts", "ruler"), ALERTS, of_query.0, &inbox).await;
        let endpoints = Vec::from_iter([&receiver, &alerts].into_iter().chain(is_endpoint.then_some(&recorder)));
        let query = query_service(dir, of_query, &endpoints).await;
        for seconds in [0, 20] {
            let has_passed = format!("timestamp(cluster:failed) > {}", end / 1_000 + seconds);
            let lacks_east =
                |answer: &Answer| !answer.vector().is_empty() && answer.warnings().concat().contains("east");
            query.until(&has_passed, &[], "results without the agent", lacks_east).await.unwrap();
        }
        push_incident(&url, end).await;
        let alert = arrival(&inbox, "Failed", 0, Received::is_firing).await;
        assert_eq!(alert.labels["cluster"], "west");
    };
    tokio::join!(run(true), run(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_gets_the_incident_that_a_ruler_with_remote_write_records_after_its_outage() {
    let run = async |is_endpoint: bool| {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let inbox = Inbox::start(None).await.unwrap();
        let (receiver, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
        push(&url, &[series("", "failed", "a", [(now(), 0.0)].into_iter())]).await;
        let of_query = addresses();
        let records =
            "groups: [{name: a, rules: [{record: failures, expr: 'sum(failed)'}, {alert: First, expr: failed > 0}]}]";
        let mut recorder = remote_ruler(dir, records, &url, of_query.0, &inbox).await;
        let rules = r#"groups: [{name: a, rules: [
            {alert: Failed, expr: failures > 0}, {alert: Second, expr: 'count(ALERTS{alertname="First"})'}]}]"#;
        let alerts = ruler(dir, ("alerts", "ruler"), rules, of_query.0, &inbox).await;
        let endpoints = Vec::from_iter([&receiver, &alerts].into_iter().chain(is_endpoint.then_some(&recorder)));
        let query = query_service(dir, of_query, &endpoints).await;
        let is_known = if is_endpoint { "failures" } else { &format!("failures and on () ({IS_ANNOUNCED})") };
        query
            .until(is_known, &[], "results", |answer| answer.is_complete() && answer.vector().len() == 1)
            .await
            .unwrap();
        recorder.kill().await.unwrap();
        // Without an endpoint, the incident is over before the outage is known.
        let began = now();
        push(&url, &[series("", "failed", "a", [(began, 1.0), (began + 5_000, 0.0)].into_iter())]).await;
        query.until("failures", &[], "a notice", |answer| !answer.is_complete()).await.unwrap();
        farview_testkit::until("the alerting rule lacks data", async || lacks_data(&alerts, "Failed").await).await;
        farview_testkit::until("the incident is over", async || now() > began + 10_000).await;
        recorder.restart().unwrap();
        let alert = arrival(&inbox, "Failed", 0, Received::is_firing).await;
        assert!((0..5_000).contains(&(alert.starts_at - began)), "{alert:?}");
        arrival(&inbox, "Second", 0, Received::is_firing).await;
        query.until("failures", &[], "no notice", Answer::is_complete).await.unwrap();
    };
    tokio::join!(run(true), run(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_rules_have_read_before_the_outage_of_another_ruler_was_known_is_corrected() {
    let run = async |offset: i64, strategy: &str, is_killed: bool| {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let inbox = Inbox::start(None).await.unwrap();
        let (receiver, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
        let of_query = addresses();
        let file =
            |rules: &str| format!("groups: [{{name: a, query_offset: {offset}ms, {strategy} rules: [{rules}]}}]");
        let records =
            file("{record: clock, expr: 'vector(time())'}, {alert: First, expr: 'time() - max(began) > 10 < 15'}");
        let mut own_query = query_service(dir, addresses(), &[&receiver]).await;
        let mut recorder = remote_ruler(dir, &records, &url, own_query.http, &inbox).await;
        let rules = file(
            "{record: age, expr: 'time() - clock'}, {alert: Old, expr: 'max_over_time(age[1h]) > 8'},
             {alert: Short, expr: 'clock >= on () began < on () began + 5'},
             {alert: Second, expr: 'count(ALERTS{alertname=\"First\"})'}",
        );
        let reader = ruler(dir, ("reader", "ruler"), &rules, of_query.0, &inbox).await;
        let query = query_service(dir, of_query, &[&receiver, &reader]).await;
        let is_running = |answer: &Answer| answer.is_complete() && answer.vector().len() == 1;
        query.until(&format!("age and on () ({IS_ANNOUNCED})"), &[], "results", is_running).await.unwrap();
        let stopped = if is_killed { &mut recorder } else { &mut own_query };
        stopped.kill().await.unwrap();
        let began = now() - offset + 1_000;
        push(&url, &[series("", "began", "a", [(began - 1_000, began as f64 / 1_000.0)].into_iter())]).await;
        farview_testkit::until("the recording rule lacks data", async || lacks_data(&reader, "age").await).await;
        farview_testkit::until("the incidents are over", async || now() - offset > began + 20_000).await;
        stopped.restart().unwrap();
        arrival(&inbox, "Short", 0, Received::is_firing).await;
        arrival(&inbox, "Second", 0, Received::is_firing).await;
        let has_info = |answer: &Answer| answer.infos().concat().contains("known to owe samples");
        let stored = query.until("max_over_time(age[1h]) > 8", &[], "the info", has_info).await.unwrap();
        assert_eq!(stored.vector().len(), 1);
        let is_corrected = async || shown_rule(&reader, "Old").await["state"] == "inactive";
        farview_testkit::until("the false alert has ended", is_corrected).await;
    };
    let abort = "partial_response_strategy: abort,";
    tokio::join!(run(0, "", true), run(60_000, abort, true), run(60_000, "", false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_catches_up_although_its_twin_in_another_tenant_has_gone_on() {
    const RULES: &str = "groups: [{name: a, interval: 2s, rules: [{record: one, expr: 'vector(1)'}]}]";
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let (receiver, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let query = query_service(dir, addresses(), &[&receiver]).await;
    let twin = async |tenant: &str| {
        let mut flags = rule_arguments(dir, RULES, &inbox);
        flags.extend([format!("--query={}", query.http), format!("--data-dir={}/{tenant}", dir.display())]);
        let endpoint = format!("{{url: '{url}/api/v1/receive', headers: {{THANOS-TENANT: {tenant}}}}}");
        flags.push(format!("--remote-write.config={{remote_write: [{endpoint}]}}"));
        start(dir, "rule", addresses(), &flags).await
    };
    let _running = twin("a").await;
    let mut stopped = twin("b").await;
    let has_result = |answer: &Answer| !answer.vector().is_empty();
    query.until("min(count_over_time(one[1h])) > 3 and count(one) == 2", &[], "results", has_result).await.unwrap();
    stopped.kill().await.unwrap();
    let difference = r#"sum(count_over_time(one{tenant_id="a"}[1h])) - sum(count_over_time(one{tenant_id="b"}[1h]))"#;
    query.until(&format!("{difference} > 10"), &[], "a gap", has_result).await.unwrap();
    stopped.restart().unwrap();
    query.until(&format!("{difference} < 5"), &[], "the results of the gap", has_result).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_ruler_with_the_same_labels_ends_the_warning_about_a_stopped_one() {
    const RULES: &str = "groups: [{name: a, rules: [{record: one, expr: 'vector(1)'}]}]";
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let (receiver, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let of_query = addresses();
    let mut stopped = remote_ruler(dir, RULES, &url, of_query.0, &inbox).await;
    let mut other = ruler(dir, ("other", "ruler"), RULES, of_query.0, &inbox).await;
    let mut query = query_service(dir, of_query, &[&receiver, &other]).await;
    query.until(IS_ANNOUNCED, &[], "a heartbeat", |answer| !answer.vector().is_empty()).await.unwrap();
    for one in [&mut stopped, &mut other] {
        one.kill().await.unwrap();
    }
    other.restart().unwrap();
    other.ready().await.unwrap();
    let is_reported = |answer: &Answer| {
        answer.infos().concat().contains("has not written since")
            || answer.warnings().concat().contains("has not written since")
    };
    query.until("one", &[], "a notice", is_reported).await.unwrap();

    // Its successor has a further rule, and is an endpoint.
    let more = RULES.replace("[{record", "[{record: two, expr: 'vector(2)'}, {record");
    let successor = remote_ruler(dir, &more, &url, of_query.0, &inbox).await;
    query.kill().await.unwrap();
    let query = query_service(dir, of_query, &[&receiver, &other, &successor]).await;
    let is_continued = |answer: &Answer| !answer.vector().is_empty() && !is_reported(answer);
    query.until("one and on () two", &[], "no notice", is_continued).await.unwrap();
    let running = query.query("farview_rule_heartbeat", &[]).await.unwrap();
    assert_eq!(running.vector().len(), 1, "only the stopped ruler has a heartbeat");
}

#[tokio::test(flavor = "multi_thread")]
async fn early_results_of_a_ruler_that_is_no_endpoint_get_an_info_and_are_corrected_for_others() {
    const RULES: &str = "groups: [{name: a, rules: [
        {record: seen, expr: 'count by (cluster) (present_over_time(up[8s])) or 0 * count by (cluster) (up)'},
        {record: lowest, expr: 'min by (cluster) (up)'}]}]";
    const READER: &str = "groups: [{name: b, rules: [
        {alert: Short, expr: 'lowest == 0'}, {alert: Seen, expr: 'seen > 0'}, {alert: Low, expr: 'min_over_time(seen[1h]) == 0'}]}]";
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let (receiver, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let end = (now() + 30_000) / 5_000 * 5_000;
    push(&url, &[series("a", "up", "a", ones(end - 20 * 60_000, end))]).await;
    let of_query = addresses();
    let _recorder = remote_ruler(dir, RULES, &url, of_query.0, &inbox).await;
    let reader = ruler(dir, ("reader", "ruler"), READER, of_query.0, &inbox).await;
    let query = query_service(dir, of_query, &[&receiver, &reader]).await;
    for seconds in [10, 45, 85] {
        farview_testkit::until("the outage lasts", async || now() > end + seconds * 1_000).await;
    }
    // Its first scrape has failed, before the silence was known.
    let backlog = ones(end + 5_000, end + 9 * 60_000).map(|(time, _)| (time, f64::from(time > end + 5_000)));
    push(&url, &[series("a", "up", "a", backlog)]).await;
    arrival(&inbox, "Short", 0, Received::is_firing).await;
    let has_info = |answer: &Answer| answer.infos().concat().contains("known to owe samples");
    let stored = query.until("min_over_time(seen[1h]) == 0", &[], "the info", has_info).await.unwrap();
    assert_eq!(stored.vector().len(), 1);
    let is_corrected = async || shown_rule(&reader, "Low").await["state"] == "inactive";
    farview_testkit::until("the false alert has ended", is_corrected).await;
    arrival(&inbox, "Seen", now(), Received::is_firing).await;
    assert!(inbox.named("Seen").iter().all(Received::is_firing), "{:#?}", inbox.named("Seen"));
    query.until("seen[5s]", &[], "later results without the info", |answer| !has_info(answer)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn results_from_just_before_an_outage_was_known_are_corrected_and_keep_an_info() {
    const RULES: &str = "groups: [{name: a, rules: [
        {record: 'cluster:seen', expr: 'count by (cluster) (present_over_time(up[8s])) or 0 * count by (cluster) (up)'},
        {alert: Steady, expr: 'min_over_time(cluster:seen[40s]) > 0 and on () vector(time()) > START < END'},
        {alert: Pending, expr: 'present_over_time(up[8s])', for: 1h},
        {alert: Low, expr: 'min_over_time(cluster:seen[1h]) == 0'}]}]";
    const READER: &str = "groups: [{name: b, rules: [{alert: Seen, expr: 'cluster:seen > 0'}]}]";
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let (receiver, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let end = (now() + 25_000) / 5_000 * 5_000;
    push(&url, &[series("a", "up", "a", ones(end - 20 * 60_000, end))]).await;
    // Only the times in the gap can begin the alert. Their range has the results from before that.
    let rules = RULES.replace("START", &(end / 1_000 + 36).to_string()).replace("END", &(end / 1_000 + 45).to_string());
    let of_query = addresses();
    let reader = ruler(dir, ("reader", "ruler"), READER, of_query.0, &inbox).await;
    let mut ruler = ruler(dir, ("only", "ruler"), &rules, of_query.0, &inbox).await;
    let mut query = query_service(dir, of_query, &[&receiver, &ruler, &reader]).await;
    let start_of_pending = async |ruler: &Farview| shown_rule(ruler, "Pending").await["alerts"][0]["activeAt"].clone();
    farview_testkit::until("an alert is pending", async || start_of_pending(&ruler).await.is_string()).await;
    let began = start_of_pending(&ruler).await;
    let lowest = "min_over_time(cluster:seen[1h]) == 0";
    query.until(lowest, &[], "a wrong result", |answer| !answer.vector().is_empty()).await.unwrap();
    for seconds in [45, 85] {
        farview_testkit::until("the outage lasts", async || now() > end + seconds * 1_000).await;
    }
    assert!(inbox.named("Steady").is_empty());
    push(&url, &[series("a", "up", "a", ones(end + 5_000, end + 9 * 60_000))]).await;
    arrival(&inbox, "Steady", 0, Received::is_firing).await;
    let has_info = |answer: &Answer| answer.infos().concat().contains("known to owe samples");
    query.until(lowest, &[], "the info", has_info).await.unwrap();
    let has_start = async || start_of_pending(&ruler).await.as_str().is_some_and(|start| Some(start) <= began.as_str());
    farview_testkit::until("the pending alert has not lost its time", has_start).await;
    arrival(&inbox, "Seen", now(), Received::is_firing).await;
    assert!(inbox.named("Seen").iter().all(Received::is_firing), "{:#?}", inbox.named("Seen"));
    let is_corrected = async || shown_rule(&ruler, "Low").await["state"] == "inactive";
    farview_testkit::until("the false alert has ended", is_corrected).await;
    query.until("cluster:seen[5s]", &[], "later results without the info", |answer| !has_info(answer)).await.unwrap();

    // The ruler stores the times.
    let object = dir.join("only/bucket/farview/journal/rule/declared-gone.json");
    farview_testkit::until("the times are stored", async || object.exists()).await;
    for service in [&mut ruler, &mut query] {
        service.kill().await.unwrap();
        service.restart().unwrap();
        service.ready().await.unwrap();
    }
    query.until("cluster:seen[1h]", &[], "the info after a restart", has_info).await.unwrap();
    // The next process corrects the results again.
    let is_evaluated = async || shown_rule(&ruler, "Low").await["health"] == "ok";
    farview_testkit::until("the rule has all data", is_evaluated).await;
    assert_eq!(shown_rule(&ruler, "Low").await["state"], "inactive");
}

/// Starts a proxy that leaves out the parameters and the headers of responses which only Farview's query service has.
async fn plain_proxy(query: SocketAddr) -> SocketAddr {
    proxy_with_warnings(query, Arc::new(|_, _| false)).await
}

/// Selects a request by its path and its parameters.
type Selects = Arc<dyn Fn(&str, &[(String, String)]) -> bool + Send + Sync>;

/// Like [`plain_proxy`], but the answers to some requests say that they lack data.
async fn proxy_with_warnings(query: SocketAddr, lacks_data: Selects) -> SocketAddr {
    let forward = async move |uri: Uri, mut headers: HeaderMap, Form(mut form): Form<Vec<(String, String)>>| {
        form.retain(|(name, _)| !name.starts_with("farview_"));
        headers.remove("content-length");
        headers.remove("accept-encoding");
        match http().post(format!("http://{query}{}", uri.path())).headers(headers).form(&form).send().await {
            Ok(response) if response.status().is_success() && lacks_data(uri.path(), &form) => {
                let mut answer: serde_json::Value = serde_json::from_slice(&response.bytes().await.unwrap()).unwrap();
                answer["warnings"] = serde_json::json!(["a store does not answer"]);
                (StatusCode::OK, answer.to_string().into())
            }
            Ok(response) => (response.status(), response.bytes().await.unwrap_or_default()),
            Err(_) => (StatusCode::BAD_GATEWAY, Default::default()),
        }
    };
    let listener = tokio::net::TcpListener::bind(addresses().0).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(forward)).await });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_is_corrected_again_if_the_correction_of_its_input_has_lacked_data() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let (receiver, url, end) = cut_off_node(dir).await;
    let of_query = addresses();
    let rules = group(
        "{record: 'instance:failed', expr: 'max by (cluster, instance) (failed or 0 * up)'},
         {record: failures, expr: 'sum by (cluster) (instance:failed)'}, {alert: Failed, expr: failures > 0}",
    );
    // The first correction of the first rule lacks data.
    let fails = Arc::new(AtomicBool::new(false));
    let fails_once = Arc::clone(&fails);
    let is_correction = move |path: &str, form: &[(String, String)]| {
        let is_of_first = form.iter().any(|(name, value)| name == "query" && value.contains("0 * up"));
        path.ends_with("query_range") && is_of_first && fails_once.swap(false, Ordering::SeqCst)
    };
    let proxy = proxy_with_warnings(of_query.0, Arc::new(is_correction)).await;
    let own = ruler(dir, ("a", "replica"), &rules, proxy, &inbox).await;
    let query = query_service(dir, of_query, &[&receiver, &own]).await;
    deliver_late(&query, &url, end).await;
    fails.store(true, Ordering::SeqCst);
    let alert = arrival(&inbox, "Failed", 0, Received::is_firing).await;
    assert!((5_000..10_000).contains(&(alert.starts_at - 180_000 - end)), "{alert:?}");
    assert!(!fails.load(Ordering::SeqCst), "no correction has lacked data");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_does_not_end_on_early_results_if_the_query_service_takes_no_corrections() {
    const RULES: &str = "groups: [{name: a, rules: [
        {record: 'cluster:seen', expr: 'count by (cluster) (present_over_time(up[8s])) or 0 * count by (cluster) (up)'},
        {alert: Own, expr: 'min_over_time(cluster:seen[1h]) > 0'}, {alert: Short, expr: 'max_over_time(cluster:seen[1h]) > 0 and on () failed > 0'}]}]";
    const READER: &str = "groups: [{name: b, rules: [{alert: Other, expr: 'min_over_time(cluster:seen[1h]) > 0'}]}]";
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let (receiver, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let end = (now() + 30_000) / 5_000 * 5_000;
    push(&url, &[series("a", "up", "a", ones(end - 20 * 60_000, end))]).await;
    let of_query = addresses();
    let proxy = plain_proxy(of_query.0).await;
    let own = ruler(dir, ("own", "ruler"), RULES, proxy, &inbox).await;
    let other = ruler(dir, ("other", "ruler"), READER, proxy, &inbox).await;
    let _query = query_service(dir, of_query, &[&receiver, &own, &other]).await;
    for seconds in [10, 45, 85] {
        farview_testkit::until("the outage lasts", async || now() > end + seconds * 1_000).await;
    }
    let incident = [(end + 50_000, 1.0), (end + 55_000, 0.0)].into_iter();
    push(&url, &[series("a", "up", "a", ones(end + 5_000, end + 9 * 60_000)), series("a", "failed", "a", incident)])
        .await;
    arrival(&inbox, "Short", 0, Received::is_firing).await;
    // The first ruler has the corrections itself.
    farview_testkit::until("the rule has all data", async || {
        shown_rule(&own, "Own").await["lastError"].as_str().is_none_or(str::is_empty)
    })
    .await;
    let names_cause =
        async || shown_rule(&other, "Other").await["lastError"].to_string().contains("takes no corrections");
    farview_testkit::until("the rule names the cause", names_cause).await;
    for name in ["Own", "Other"] {
        arrival(&inbox, name, now() + 10_000, Received::is_firing).await;
        assert!(inbox.named(name).iter().all(Received::is_firing), "{:#?}", inbox.named(name));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_on_recorded_series_gets_a_late_backlog_although_the_query_service_takes_no_corrections() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let (receiver, url, end) = cut_off_node(dir).await;
    let of_query = addresses();
    let rules = group(
        "{record: 'instance:failed', expr: 'max by (cluster, instance) (failed or 0 * up)'},
         {record: failures, expr: 'sum by (cluster) (instance:failed)'},
         {alert: Failed, expr: 'min_over_time(failures[2s]) > 0 and on () count(failures) == 1 and on () count(up) > 0'}",
    );
    let proxy = plain_proxy(of_query.0).await;
    let own = ruler(dir, ("a", "replica"), &rules, proxy, &inbox).await;
    let other =
        ruler(dir, ("other", "ruler"), &group("{alert: Other, expr: instance:failed > 0}"), proxy, &inbox).await;
    let query = query_service(dir, of_query, &[&receiver, &own, &other]).await;
    deliver_late(&query, &url, end).await;
    let alert = arrival(&inbox, "Failed", 0, Received::is_firing).await;
    assert!((5_000..10_000).contains(&(alert.starts_at - 180_000 - end)), "{alert:?}");
    let names_cause =
        async || shown_rule(&other, "Other").await["lastError"].to_string().contains("takes no corrections");
    farview_testkit::until("the rule of another ruler says what it lacks", names_cause).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_begins_on_provisional_results_although_the_query_service_takes_no_attached_series() {
    const RULES: &str =
        "groups: [{name: a, rules: [{record: flags, expr: count(flag)}, {alert: Flag, expr: flags > 0}]}]";
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let (receiver, url) = silent_cluster(dir).await;
    push_zeros(&url, &[("flag", "east")], vec![now()]).await;
    let of_query = addresses();
    let ruler = ruler(dir, ("a", "replica"), RULES, plain_proxy(of_query.0).await, &inbox).await;
    let query = query_service(dir, of_query, &[&receiver, &ruler]).await;
    let alert = arrival(&inbox, "Flag", 0, Received::is_firing).await;
    assert!(alert.annotations["missing_data"].is_string(), "{alert:?}");
    assert_eq!(query.query("flags", &[]).await.unwrap().vector(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_does_not_resolve_an_alert_that_another_one_holds() {
    const RULES: &str = "groups: [{name: a, query_offset: 3m, rules: [{alert: Failed, expr: 'failed > 0'}]}]";
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let (receiver, url, end) = cut_off_node(dir).await;
    let of_query = addresses();
    let early = ruler(dir, ("a", "replica"), RULES, of_query.0, &inbox).await;
    let late = ruler(dir, ("b", "replica"), RULES, of_query.0, &inbox).await;
    let query = query_service(dir, of_query, &[&receiver, &early, &late]).await;
    // An incident is held for minutes if it is over 30 seconds late.
    for seconds in [0, 40] {
        let has_passed = format!("farview_rule_evaluated_timestamp_seconds > {}", end / 1_000 + 180 + seconds);
        query.until(&has_passed, &[], "evaluations", |answer| !answer.vector().is_empty()).await.unwrap();
    }
    // One replica evaluates the backlog only after the other one has sent and stored its incident.
    late.signal("STOP").await.unwrap();
    push_incident(&url, end).await;
    arrival(&inbox, "Failed", 0, Received::is_firing).await;
    query
        .until("ALERTS[1h]", &[], "the stored alert", |answer| answer.json.to_string().contains("Failed"))
        .await
        .unwrap();
    late.signal("CONT").await.unwrap();
    // The holder repeats it every 30 seconds.
    for _ in 0..2 {
        arrival(&inbox, "Failed", now() + 5_000, Received::is_firing).await;
    }
    assert!(inbox.named("Failed").iter().all(Received::is_firing), "{:#?}", inbox.named("Failed"));
}
