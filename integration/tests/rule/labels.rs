//! Tests that a ruler finds its own past in a journal: after a change of its labels, and beside other rulers.

use super::restarts::pending_since;
use super::{addresses, arrival, assert_each_second, now, rule_arguments, start};
use farview_integration::alerts::Inbox;
use farview_integration::blocks::folder_bucket;
use farview_integration::process::Answer;
use farview_integration::{Farview, binary};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const RULES: &str = "groups:
- name: only
  rules:
  - {record: clock, expr: vector(time())}
  - {record: total, expr: sum(clock)}
  - {alert: Pending, expr: vector(1), for: 1h}
";

#[tokio::test(flavor = "multi_thread")]
async fn results_count_once_and_alerts_go_on_when_a_label_is_added_changed_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let of_ruler = addresses();
    let of_query = addresses();
    let mut query = None;
    let mut first = None;
    // Only the change of a value needs the previous folder.
    for (folder, region) in [("a", ""), ("b", "eu"), ("b", "us"), ("c", "")] {
        let mut args = arguments(dir, folder, RULES, of_query.0, &inbox);
        args.extend((!region.is_empty()).then(|| format!("--label=region=\"{region}\"")));
        std::fs::write(dir.join(folder).join("invalid.rules"), "groups: 7").unwrap();
        let mut failed = Farview::start(&binary().unwrap(), dir, "failed", "rule", addresses(), &args).unwrap();
        assert!(failed.ready().await.is_err());
        std::fs::remove_file(dir.join(folder).join("invalid.rules")).unwrap();
        let mut ruler = start(dir, "rule", of_ruler, &args).await;
        if query.is_none() {
            query = Some(start(dir, "query", of_query, &[format!("--endpoint={}", of_ruler.1)]).await);
        }
        let query = query.as_ref().unwrap();
        let later = format!("total{{region='{region}'}} > {}", now() / 1_000 + 3);
        query.until(&later, &[], "new results", |answer| !answer.vector().is_empty()).await.unwrap();
        let since = pending_since(&ruler).await;
        let (began, first_since) = first.get_or_insert((now(), since.clone()));
        assert_eq!(since, *first_since);
        let errors = format!(
            "max_over_time(abs((sum(total) or vector(0)) - time())[{}ms:1s] @ {})",
            now() - *began + 1_000,
            now() / 1_000
        );
        let is_zero = |answer: &Answer| answer.vector().first().is_some_and(|(_, value)| value == "0");
        query.until(&errors, &[], "one result for each second", is_zero).await.unwrap();
        assert_eq!(query.query("ALERTS", &[]).await.unwrap().vector().len(), 1);
        ruler.signal("TERM").await.unwrap();
        ruler.ended().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_that_only_keep_firing_for_holds_goes_on_with_other_labels() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let of_ruler = addresses();
    let of_query = addresses();
    let with_expression = |expr: &str| {
        let rules = format!("groups: [{{name: a, rules: [{{alert: Kept, expr: '{expr}', keep_firing_for: 1h}}]}}]");
        arguments(dir, "a", &rules, of_query.0, &inbox)
    };
    let mut ruler = start(dir, "rule", of_ruler, &with_expression("vector(1)")).await;
    let _query = start(dir, "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    let before = arrival(&inbox, "Kept", 0, |_| true).await;
    ruler.signal("TERM").await.unwrap();
    ruler.ended().await.unwrap();
    let mut args = with_expression("vector(1) > 2");
    args.push("--label=region=\"eu\"".to_owned());
    let _ruler = start(dir, "rule", of_ruler, &args).await;
    let after = arrival(&inbox, "Kept", 0, |alert| alert.labels["region"] == "eu").await;
    assert_eq!((after.is_firing(), after.starts_at), (true, before.starts_at));
}

/// Returns the arguments of a ruler with its own folder in `dir`, and the bucket of all others.
fn arguments(dir: &Path, name: &str, rules: &str, query: SocketAddr, inbox: &Inbox) -> Vec<String> {
    let own = dir.join(name);
    std::fs::create_dir_all(&own).unwrap();
    let mut args = rule_arguments(&own, rules, inbox);
    args.extend([format!("--query={query}"), format!("--data-dir={}", own.display())]);
    args.push(format!("--objstore.config={}", folder_bucket(&dir.join("bucket"))));
    args.push("--label=ruler=\"global\"".to_owned());
    args
}

/// Checks that each second has exactly one result of `clock`.
async fn assert_one_clock(query: &Farview) {
    let most =
        query.until("max_over_time(count(clock)[10m:1s])", &[], "no warning", Answer::is_complete).await.unwrap();
    assert_eq!(most.vector()[0].1, "1");
    let holes = "max(max_over_time(clock[1h])) - min(min_over_time(clock[1h])) + 1 - sum(count_over_time(clock[1h]))";
    let is_zero = |answer: &Answer| answer.vector().first().is_some_and(|(_, value)| value == "0");
    query.until(holes, &[], "one result for each second", is_zero).await.unwrap();
}

async fn wait_for_results(query: &Farview, selector: &str) {
    let later = format!("{selector} > {}", now() / 1_000 + 4);
    query.until(&later, &[], "later results", |answer| !answer.vector().is_empty()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_does_not_take_the_progress_of_one_that_runs_beside_it() {
    let run = async |label: Option<&str>, metric: &str, selector: &str| {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let inbox = Inbox::start(None).await.unwrap();
        let of_query = addresses();
        let mut ruler = start(dir, "rule-a", addresses(), &arguments(dir, "a", RULES, of_query.0, &inbox)).await;
        let rules = format!("groups: [{{name: only, rules: [{{record: {metric}, expr: vector(time())}}]}}]");
        let mut args = arguments(dir, "b", &rules, of_query.0, &inbox);
        args.extend(label.map(str::to_owned));
        let other = start(dir, "rule-b", addresses(), &args).await;
        let query =
            start(dir, "query", of_query, &[&ruler, &other].map(|one| format!("--endpoint={}", one.grpc))).await;
        wait_for_results(&query, selector).await;
        let progress = "count_over_time(farview_rule_set_evaluated_timestamp_seconds[1h]) > 3";
        query.until(progress, &[], "the progress of both", |answer| answer.vector().len() == 2).await.unwrap();
        let began = now();
        ruler.kill().await.unwrap();
        wait_for_results(&query, selector).await;
        ruler.restart().unwrap();
        assert_each_second(&query.url(), "clock{team=''}", began).await;
        assert_each_second(&query.url(), selector, began).await;
    };
    tokio::join!(run(Some("--label=team=\"shop\""), "clock", "clock{team='shop'}"), run(None, "other", "other"));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_change_their_labels_when_the_last_old_one_stops() {
    let run = async |new_group: &str| {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let inbox = Inbox::start(None).await.unwrap();
        let of_query = addresses();
        let all = [(); 2].map(|()| addresses());
        let member = async |at: usize, region: &str, group: &str| {
            let mut args = arguments(dir, region, &RULES.replace("only", group), of_query.0, &inbox);
            args.extend([format!("--label=region=\"{region}\""), format!("--farview.rule-name={region}")]);
            args.extend(all.map(|(_, grpc)| format!("--farview.rule-service={grpc}")));
            start(dir, &format!("rule-{region}"), all[at], &args).await
        };
        let mut old = member(0, "eu", "only").await;
        let mut new = member(1, "us", new_group).await;
        let query = start(dir, "query", of_query, &all.map(|(_, grpc)| format!("--endpoint={grpc}"))).await;
        wait_for_results(&query, "total").await;
        // The rollout is undone, and tried again.
        new.signal("TERM").await.unwrap();
        new.ended().await.unwrap();
        wait_for_results(&query, "total").await;
        new.restart().unwrap();
        new.ready().await.unwrap();
        wait_for_results(&query, "total").await;
        assert!(query.query("count_over_time(clock{region='us'}[1h])", &[]).await.unwrap().vector().is_empty());
        old.signal("TERM").await.unwrap();
        old.ended().await.unwrap();
        wait_for_results(&query, "total{region='us'}").await;
        let most =
            query.until("max_over_time(count(total)[10m:1s])", &[], "no warning", Answer::is_complete).await.unwrap();
        assert_eq!(most.vector()[0].1, "1");
    };
    tokio::join!(run("only"), run("renamed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn results_count_once_when_the_offset_changes_together_with_a_change_of_labels() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let write_rules = |offset: u32| {
        let rules = RULES.replace("  rules:", &format!("  query_offset: {offset}s\n  rules:"));
        let rules = rules.replace("record: clock,", &format!("record: clock, labels: {{version: '{offset}'}},"));
        arguments(dir, "a", &rules, of_query.0, &inbox)
    };
    let mut ruler = start(dir, "rule", addresses(), &write_rules(0)).await;
    let query = start(dir, "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    wait_for_results(&query, "clock").await;
    let since = pending_since(&ruler).await;

    write_rules(5);
    ruler.signal("HUP").await.unwrap();
    wait_for_results(&query, "clock{version='5'}").await;
    ruler.signal("TERM").await.unwrap();
    ruler.ended().await.unwrap();
    write_rules(15);
    ruler.restart().unwrap();
    wait_for_results(&query, "clock{version='15'}").await;
    write_rules(2);
    ruler.signal("HUP").await.unwrap();
    wait_for_results(&query, "clock{version='2'}").await;

    assert_one_clock(&query).await;
    assert_eq!(pending_since(&ruler).await, since);
}

/// Starts a proxy for a query service. While the flag is set, it does not answer queries for the metric `blocked` and range queries
/// for `ranged`, and delays those for `costly`.
pub(super) async fn blocking_proxy(query: SocketAddr) -> (SocketAddr, Arc<AtomicBool>) {
    let is_blocked = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_blocked);
    let forward = async move |uri: axum::http::Uri, body: String| {
        let is_range = body.contains("ranged") && uri.path().ends_with("query_range");
        if (is_range || body.contains("blocked")) && flag.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        if body.contains("costly") && flag.load(Ordering::Relaxed) {
            tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        }
        let request = farview_integration::process::http().post(format!("http://{query}{uri}"));
        let response = request.header("content-type", "application/x-www-form-urlencoded").body(body).send().await;
        match response {
            Ok(response) => (response.status(), response.bytes().await.unwrap_or_default()),
            Err(_) => (axum::http::StatusCode::BAD_GATEWAY, Default::default()),
        }
    };
    let address = addresses().0;
    let listener = tokio::net::TcpListener::bind(address).await.unwrap();
    tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(forward)).await });
    (address, is_blocked)
}

#[tokio::test(flavor = "multi_thread")]
async fn results_count_once_if_the_labels_change_after_a_kill_during_a_catch_up() {
    let run = async |changes_rule: bool, has_remote_write: bool, is_renamed: bool| {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let inbox = Inbox::start(None).await.unwrap();
        let of_ruler = addresses();
        let of_query = addresses();
        let (proxy, is_blocked) = blocking_proxy(of_query.0).await;
        let rules = "groups: [{name: a, rules: [{record: clock, expr: vector(time()), labels: {}}, {record: x, expr: blocked + clock}]}]";
        // With remote write, a chain of rules takes about as long as the interval, and a slow group skips times.
        let rules = &rules.replace(" + clock", if has_remote_write { "" } else { " + clock" });
        let removed = "[{name: removed, rules: [{record: y, expr: vector(1)}]}, ";
        let first_rules = match is_renamed {
            true => rules.replace("name: a", "name: old"),
            false => rules.replacen('[', if changes_rule { removed } else { "[" }, 1),
        };
        let mut args = arguments(dir, "a", &first_rules, proxy, &inbox);
        let mut endpoints = vec![format!("--endpoint={}", of_ruler.1)];
        let mut receiver = None;
        if has_remote_write {
            let (all, url) = receiver.insert(crate::receive::start_all(dir, &["--no-farview.compaction"]).await);
            endpoints.push(format!("--endpoint={}", all.grpc));
            args.retain(|flag| !flag.starts_with("--objstore"));
            args.push(format!("--remote-write.config={{remote_write: [{{url: '{url}/api/v1/receive'}}]}}"));
            args.push("--restore-ignored-label=tenant_id".to_owned());
        }
        let mut ruler = start(dir, "rule", of_ruler, &args).await;
        let query = start(dir, "query", of_query, &endpoints).await;
        wait_for_results(&query, "clock").await;
        wait_for_results(&query, "farview_rule_evaluated_timestamp_seconds{rule='', rule_group!='removed'}").await;
        ruler.kill().await.unwrap();
        wait_for_results(&query, "vector(time())").await;
        if is_renamed {
            // The group is killed before it has stored any progress.
            arguments(dir, "a", rules, proxy, &inbox);
        }
        is_blocked.store(true, Ordering::Relaxed);
        let caught_up = format!("clock >= {}", now() / 1_000 - 1);
        ruler.restart().unwrap();
        query.until(&caught_up, &[], "the missed results", |answer| !answer.vector().is_empty()).await.unwrap();
        ruler.kill().await.unwrap();

        is_blocked.store(false, Ordering::Relaxed);
        if changes_rule {
            arguments(dir, "a", &rules.replace("{}", "{team: new}"), proxy, &inbox);
        } else {
            args.push("--label=team=\"new\"".to_owned());
        }
        let _ruler = start(dir, "rule", of_ruler, &args).await;
        wait_for_results(&query, "clock{team='new'}").await;
        assert_one_clock(&query).await;
    };
    tokio::join!(run(false, false, false), run(true, false, false), run(true, true, false));
    tokio::join!(run(true, false, true), run(true, true, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_tell_of_missed_times_until_a_slow_catch_up_has_stored_them() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let (proxy, is_blocked) = blocking_proxy(of_query.0).await;
    let rules = "groups: [{name: a, rules: [{record: clock, expr: ranged or vector(time())}]}]";
    let mut ruler = start(dir, "rule", addresses(), &arguments(dir, "a", rules, proxy, &inbox)).await;
    let query = start(dir, "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    wait_for_results(&query, "clock").await;
    wait_for_results(&query, "farview_rule_evaluated_timestamp_seconds{rule=''}").await;
    ruler.kill().await.unwrap();
    is_blocked.store(true, Ordering::Relaxed);
    let returned = now() + 6_000;
    farview_testkit::until("some times are missed", async || now() > returned).await;
    ruler.restart().unwrap();
    // The announcement from before the first evaluation has been replaced by then.
    let later = format!("max_over_time(clock[1h]) > {}", returned / 1_000 + 15);
    let answer = query.until(&later, &[], "later results", |answer| !answer.vector().is_empty()).await.unwrap();
    assert!([answer.infos(), answer.warnings()].concat().concat().contains("backlog"), "{answer:?}");
    is_blocked.store(false, Ordering::Relaxed);
    assert_one_clock(&query).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_process_evaluates_the_times_that_a_slow_group_has_just_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let (proxy, is_slow) = blocking_proxy(of_query.0).await;
    let rules = "groups: [{name: a, rules: [{record: clock, expr: costly or vector(time())}]}]";
    let mut ruler = start(dir, "rule", addresses(), &arguments(dir, "a", rules, proxy, &inbox)).await;
    let query = start(dir, "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    wait_for_results(&query, "clock").await;
    is_slow.store(true, Ordering::Relaxed);
    wait_for_results(&query, "farview_rule_evaluated_timestamp_seconds{rule=''}").await;
    assert!(ruler.metric("prometheus_rule_group_iterations_missed_total", "").await.unwrap() > 0.0);
    ruler.kill().await.unwrap();
    is_slow.store(false, Ordering::Relaxed);
    ruler.restart().unwrap();
    assert_one_clock(&query).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_for_queries_do_not_keep_a_ruler_from_its_past() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let rules = "groups: [{name: a, rules: [{record: clock, expr: vector(time())}, {record: x, expr: vector(1)}]}]";
    let mut args = arguments(dir, "a", rules, of_query.0, &inbox);
    args.push("--store.limits.request-series=1".to_owned());
    let mut ruler = start(dir, "rule", addresses(), &args).await;
    let query = start(dir, "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    wait_for_results(&query, "clock").await;
    let began = now();
    ruler.kill().await.unwrap();
    wait_for_results(&query, "vector(time())").await;
    ruler.restart().unwrap();
    assert_each_second(&query.url(), "clock", began).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_group_continues_after_the_last_stored_results() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inbox = Inbox::start(None).await.unwrap();
    let of_query = addresses();
    let mut ruler = start(dir, "rule", addresses(), &arguments(dir, "a", RULES, of_query.0, &inbox)).await;
    let query = start(dir, "query", of_query, &[format!("--endpoint={}", ruler.grpc)]).await;
    wait_for_results(&query, "clock").await;
    ruler.kill().await.unwrap();
    wait_for_results(&query, "vector(time())").await;
    std::fs::write(dir.join("a/first.rules"), RULES.replace("only", "renamed")).unwrap();
    ruler.restart().unwrap();
    wait_for_results(&query, "clock").await;
    assert_one_clock(&query).await;
}

/// Starts two replicas with an alerting rule, and a query service. Kills the first replica when it has results.
async fn pair_without_first(
    dir: &Path,
    rule: &str,
    inboxes: &[Inbox],
    source: Option<&Farview>,
) -> (Vec<Farview>, Farview) {
    let of_query = addresses();
    let rules = format!("groups: [{{name: a, rules: [{{record: clock, expr: vector(time())}}, {rule}]}}]");
    let mut rulers = Vec::new();
    for (name, inbox) in ["a", "b"].into_iter().zip(inboxes) {
        let mut args = arguments(dir, name, &rules, of_query.0, inbox);
        args.extend([format!("--label=replica=\"{name}\""), "--alert.label-drop=replica".to_owned()]);
        rulers.push(start(dir, &format!("rule-{name}"), addresses(), &args).await);
    }
    let endpoints = Vec::from_iter(rulers.iter().chain(source).map(|one| format!("--endpoint={}", one.grpc)));
    let query = start(dir, "query", of_query, &endpoints).await;
    wait_for_results(&query, "clock{replica='a'}").await;
    rulers[0].kill().await.unwrap();
    (rulers, query)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_returns_sends_an_incident_only_if_the_other_one_could_not() {
    let run = async |is_cut_off: bool| {
        let dir = tempfile::tempdir().unwrap();
        let closed = is_cut_off.then(|| addresses().0);
        let inboxes = [Inbox::start(None).await.unwrap(), Inbox::start(closed).await.unwrap()];
        let rule = "{alert: Brief, expr: vector(time()) % 5 == 0}";
        let (mut rulers, query) = pair_without_first(dir.path(), rule, &inboxes, None).await;
        let missed = (now() / 5_000 + 1) * 5_000;
        let later = format!("clock{{replica='b'}} > {}", missed / 1_000 + 9);
        query.until(&later, &[], "later results", |answer| !answer.vector().is_empty()).await.unwrap();
        rulers[0].restart().unwrap();
        let restarted = now();
        super::arrival(&inboxes[0], "Brief", restarted, |alert| alert.starts_at > restarted).await;
        super::arrival(&inboxes[usize::from(!is_cut_off)], "Brief", 0, |alert| alert.starts_at == missed).await;
        assert_eq!(inboxes[0].named("Brief").iter().any(|alert| alert.starts_at == missed), is_cut_off);
    };
    tokio::join!(run(false), run(true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_returns_during_an_outage_continues_the_alerts_of_the_other() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let inboxes = [Inbox::start(None).await.unwrap(), Inbox::start(None).await.unwrap()];
    let (mut source, url) = crate::receive::start_all(dir, &["--no-farview.compaction"]).await;
    let (mut rulers, query) = pair_without_first(dir, "{alert: New, expr: flag}", &inboxes, Some(&source)).await;
    super::bucket::push_zeros(&url, &[("flag", "west")], vec![now()]).await;
    let began = super::arrival(&inboxes[1], "New", 0, |alert| alert.is_firing()).await.starts_at;
    source.kill().await.unwrap();
    wait_for_results(&query, "clock{replica='b'}").await;
    rulers[0].restart().unwrap();
    assert_eq!(super::arrival(&inboxes[0], "New", 0, |alert| alert.is_firing()).await.starts_at, began);
}
