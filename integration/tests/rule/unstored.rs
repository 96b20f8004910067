//! Tests alerts whose inputs or state are not stored, because they are provisional or were refused.

use super::bucket::{push, push_zeros, ruler_over, scrapes, silent_cluster};
use super::{addresses, arrival, now, rule_arguments, start};
use crate::receive::start_all;
use farview_integration::Farview;
use farview_integration::alerts::{Inbox, Received};
use farview_integration::process::Answer;
use farview_model::{Labels, Series};
use serde_json::json;
use std::path::Path;

/// Starts a ruler that writes the results of one group to `url`.
async fn remote_ruler(dir: &Path, rules: &str, query: &Farview, url: &str, inbox: &Inbox) -> Farview {
    let mut args = rule_arguments(dir, &format!("groups: [{{name: a, rules: [{rules}]}}]"), inbox);
    args.extend([format!("--query={}", query.url()), format!("--data-dir={}/ruler", dir.display())]);
    args.push(format!("--remote-write.config={}", json!({"remote_write": [{"url": format!("{url}/api/v1/receive")}]})));
    args.extend(["--label=ruler=\"a\"".to_owned(), "--restore-ignored-label=tenant_id".to_owned()]);
    start(dir, "rule", addresses(), &args).await
}

/// Returns a series with zeros at these times.
fn zeros(labels: &[(&str, &str)], timestamps: Vec<i64>) -> Series {
    let labels = Labels::from_pairs(labels.iter().copied());
    Series { labels, values: vec![0.0; timestamps.len()], timestamps, ..Series::default() }
}

fn set_limit(dir: &Path, series: usize) {
    std::fs::write(dir.join("limits.yaml"), json!({"write": {"default": {"head_series_limit": series}}}).to_string())
        .unwrap();
}

/// Starts receivers that refuse new series of a metric with the label `id`. Returns them with the URL for remote write.
async fn refusing(dir: &Path, metric: &str) -> (Farview, String) {
    set_limit(dir, 500);
    let limits = format!("--receive.limits-config-file={}/limits.yaml", dir.display());
    let (all, url) = start_all(dir, &["--no-farview.compaction", &limits]).await;
    let flood = (0..1_000).map(|id| zeros(&[("__name__", metric), ("id", &id.to_string())], vec![now()]));
    push(&url, &Vec::from_iter(flood)).await;
    let is_refused = |answer: &Answer| [answer.infos(), answer.warnings()].concat().concat().contains("are refused");
    all.until(&format!("count({metric})"), &[], "the restriction", is_refused).await.unwrap();
    (all, url)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_of_provisional_results_reaches_back_beyond_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = silent_cluster(dir).await;
    let inbox = Inbox::start(None).await.unwrap();
    push_zeros(&url, &[("flag", "east")], vec![now()]).await;
    // The value of the alert is the first time that the second rule has a result for.
    let rules = "groups: [{name: a, rules: [{record: first, expr: count(flag) * time()}, {record: second, expr: sum(first)},
        {alert: Oldest, expr: 'min_over_time(second[10m]) and count_over_time(second[10m]) > 3',
         annotations: {value: '{{ $value | printf \"%.0f\" }}', at: '{{ query \"time()\" | first | value | printf \"%.0f\" }}'}}]}]";
    let mut ruler = ruler_over(&all, dir, rules, &inbox).await;
    arrival(&inbox, "Oldest", 0, Received::is_firing).await;
    ruler.signal("TERM").await.unwrap();
    ruler.ended().await.unwrap();
    let stopped = now() / 1_000;
    ruler.restart().unwrap();
    let number =
        |alert: &Received, name: &str| alert.annotations[name].as_str().unwrap_or_default().parse::<i64>().ok();
    let is_new = |alert: &Received| number(alert, "at") > Some(stopped + 8);
    arrival(&inbox, "Oldest", 0, |alert| {
        is_new(alert) && number(alert, "value").is_some_and(|first| first < stopped - 2)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_provisional_result_has_the_tenant_under_which_it_is_stored() {
    let run = async |label: &str, flags: &[&str], expected: &str| {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let (all, url) = start_all(dir, &[&["--no-farview.compaction"], flags].concat()).await;
        let inbox = Inbox::start(None).await.unwrap();
        push_zeros(&url, &[("flag", "east")], vec![now()]).await;
        let rules = &format!(
            "{{record: total, expr: count(flag), labels: {{{label}: ops}}}}, {{alert: High, expr: total > 0}}"
        );
        let _ruler = remote_ruler(dir, rules, &all, &url, &inbox).await;
        arrival(&inbox, "High", 0, Received::is_firing).await;
        push_zeros(&url, &[("up", "west")], Vec::from_iter((10..40).rev().map(|minutes| now() - minutes * 60_000)))
            .await;
        let waiting = arrival(&inbox, "High", 0, |alert| alert.annotations["missing_data"].is_string()).await;
        arrival(&inbox, "High", waiting.arrived + 6_000, Received::is_firing).await;
        // The results from before the silence was noticed are corrected when the sender is back.
        push_zeros(&url, &[("up", "west")], scrapes(now() - 595_000, now())).await;
        let is_complete = |alert: &Received| alert.annotations["missing_data"].is_null();
        let complete = arrival(&inbox, "High", now(), is_complete).await;
        arrival(&inbox, "High", complete.arrived + 6_000, Received::is_firing).await;
        assert!(
            inbox.named("High").iter().all(|alert| alert.labels["tenant_id"] == expected),
            "{:#?}",
            inbox.named("High")
        );
    };
    tokio::join!(
        run("tenant_id", &["--receive.split-tenant-label-name=tenant_id"], "ops"),
        run("team", &["--receive.split-tenant-label-name=team"], "ops"),
        run("tenant_id", &[], "default-tenant")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_on_provisional_results_is_pending_from_a_time_that_the_ruler_has_missed() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = start_all(dir, &["--no-farview.compaction"]).await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules = "{record: flags, expr: count by (cluster) (flag)}, {record: total, expr: sum(flags)},
        {alert: Chained, expr: total > 0, for: 1h}, {alert: Direct, expr: count(flag) > 0, for: 1h}";
    let mut ruler = remote_ruler(dir, rules, &all, &url, &inbox).await;
    let has_series = |answer: &Answer| !answer.vector().is_empty();
    push_zeros(&url, &[("up", "west")], Vec::from_iter((10..40).rev().map(|minutes| now() - minutes * 60_000))).await;
    let gap = "farview_rule_evaluated_timestamp_seconds{rule='total'}";
    all.until(gap, &[], "results that wait", has_series).await.unwrap();
    ruler.kill().await.unwrap();
    let began = now() + 1_000;
    push_zeros(&url, &[("flag", "east")], vec![began]).await;
    farview_testkit::until("the ruler has missed some times", async || now() > began + 5_000).await;
    ruler.restart().unwrap();
    ruler.ready().await.unwrap();
    let start = async |name| super::shown_rule(&ruler, name).await["alerts"][0]["activeAt"].clone();
    for name in ["Direct", "Chained"] {
        farview_testkit::until("the alert is pending", async || start(name).await.is_string()).await;
    }
    assert_eq!(start("Chained").await, start("Direct").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_begins_and_survives_a_restart_although_its_recorded_series_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = refusing(dir, "level").await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules =
        "{record: level, expr: vector(1), labels: {id: new}}, {alert: High, expr: 'count_over_time(level[1m]) > 12'}";
    let mut ruler = remote_ruler(dir, rules, &all, &url, &inbox).await;
    assert_eq!(arrival(&inbox, "High", 0, Received::is_firing).await.labels["id"], "new");
    assert_eq!(all.query("level > 0", &[]).await.unwrap().vector(), []);
    let is_stored = |answer: &Answer| !answer.vector().is_empty();
    all.until("ALERTS{alertname='High'}", &[], "the other results", is_stored).await.unwrap();
    ruler.signal("TERM").await.unwrap();
    ruler.ended().await.unwrap();
    ruler.restart().unwrap();
    ruler.ready().await.unwrap();
    arrival(&inbox, "High", now() + 15_000, Received::is_firing).await;
    assert!(inbox.named("High").iter().all(Received::is_firing), "{:#?}", inbox.named("High"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_survives_a_restart_although_its_state_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = refusing(dir, "ALERTS_FOR_STATE").await;
    let inbox = Inbox::start(None).await.unwrap();
    let times = Vec::from_iter((0..20).rev().map(|minutes| now() - minutes * 60_000));
    push(&url, &[zeros(&[("__name__", "flag"), ("job", "shop"), ("id", "new")], times)]).await;
    // The first process has a shorter `for`, so that the test need not wait.
    let rules = |hold: &str| format!("{{alert: Down, expr: 'max by (id) (flag)', for: {hold}}}");
    let mut ruler = remote_ruler(dir, &rules("1s"), &all, &url, &inbox).await;
    arrival(&inbox, "Down", 0, Received::is_firing).await;
    assert_eq!(all.query("ALERTS_FOR_STATE{id='new'}", &[]).await.unwrap().vector(), []);
    ruler.signal("TERM").await.unwrap();
    ruler.ended().await.unwrap();
    let stopped = now();
    std::fs::remove_dir_all(dir.join("ruler")).unwrap();
    let _ruler = remote_ruler(dir, &rules("10m"), &all, &url, &inbox).await;
    arrival(&inbox, "Down", stopped + 2_000, Received::is_firing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_with_the_label_that_names_its_tenant_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = start_all(dir, &["--no-farview.compaction", "--receive.split-tenant-label-name=team"]).await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules = "{alert: Down, expr: vector(1), labels: {team: ops}}";
    let mut ruler = remote_ruler(dir, rules, &all, &url, &inbox).await;
    let first = arrival(&inbox, "Down", 0, Received::is_firing).await;
    let is_stored = |answer: &Answer| !answer.vector().is_empty();
    all.until("count_over_time(ALERTS{tenant_id='ops', team=''}[1m]) > 2", &[], "results", is_stored).await.unwrap();
    ruler.signal("TERM").await.unwrap();
    ruler.ended().await.unwrap();
    std::fs::remove_dir_all(dir.join("ruler")).unwrap();
    let _ruler = remote_ruler(dir, rules, &all, &url, &inbox).await;
    let later = arrival(&inbox, "Down", now() + 6_000, Received::is_firing).await;
    assert_eq!((later.labels, later.starts_at), (first.labels, first.starts_at));
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_results_that_a_range_needs_are_stored_when_the_limit_is_raised() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = refusing(dir, "level").await;
    let inbox = Inbox::start(None).await.unwrap();
    let rules = "{record: level, expr: time(), labels: {id: new}},
        {alert: High, expr: 'count_over_time(level{id=\"new\"}[1h]) > 5'}";
    let _ruler = remote_ruler(dir, rules, &all, &url, &inbox).await;
    let refused_until = arrival(&inbox, "High", 0, Received::is_firing).await.arrived / 1_000;
    set_limit(dir, 100_000);
    let early = format!("min_over_time(level{{id='new'}}[1h]) < {refused_until} - 4");
    all.until(&early, &[], "the refused results", |answer| !answer.vector().is_empty()).await.unwrap();
    assert!(inbox.named("High").iter().all(Received::is_firing), "{:#?}", inbox.named("High"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_lacks_data_when_its_refused_results_exceed_the_memory() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = refusing(dir, "wide").await;
    let inbox = Inbox::start(None).await.unwrap();
    let copy = |number| format!("label_replace(wide{{copy=''}}, 'id', '{number}-$1', 'id', '(.*)')");
    let copies = Vec::from_iter((0..20).map(copy)).join(" or ");
    let rules = format!(
        "{{record: wide, expr: \"{copies}\", labels: {{copy: c}}}}, {{alert: Wide, expr: 'count(max_over_time(wide[1h]))'}}"
    );
    let ruler = remote_ruler(dir, &rules, &all, &url, &inbox).await;
    let has_overflowed = async || {
        let rules = Answer::get(&ruler.url(), "/api/v1/rules", &[]).await.unwrap().json.to_string();
        if rules.contains("the memory does not have them") { Ok(()) } else { Err(rules) }
    };
    arrival(&inbox, "Wide", 0, Received::is_firing).await;
    farview_testkit::poll("the reader lacks data", has_overflowed).await.unwrap();
    arrival(&inbox, "Wide", 0, |alert| alert.is_firing() && alert.annotations["missing_data"].is_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_results_reach_their_readers_after_a_restart_beside_a_silent_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = refusing(dir, "level").await;
    let inbox = Inbox::start(None).await.unwrap();
    let minutes = |range: std::ops::Range<i64>| Vec::from_iter(range.rev().map(|minutes| now() - minutes * 60_000));
    push_zeros(&url, &[("up", "west")], minutes(10..40)).await;
    push_zeros(&url, &[("flag", "east")], minutes(0..10)).await;
    all.until("up", &[], "a warning about the sender", |answer| !answer.warnings().is_empty()).await.unwrap();
    // Only the evaluation after the restart gives results for the times before the first start.
    let rules = "{record: level, expr: 'max by (cluster) (flag)', labels: {id: new}},
        {alert: Running, expr: 'count_over_time(level{id=\"new\"}[2m]) > 3'},
        {alert: Rebuilt, expr: 'count_over_time(level{id=\"new\"}[2m]) > 110'}";
    let mut ruler = remote_ruler(dir, rules, &all, &url, &inbox).await;
    arrival(&inbox, "Running", 0, Received::is_firing).await;
    ruler.signal("TERM").await.unwrap();
    ruler.ended().await.unwrap();
    let stopped = now();
    ruler.restart().unwrap();
    let rebuilt = arrival(&inbox, "Rebuilt", stopped, Received::is_firing).await;
    assert_eq!(rebuilt.labels["cluster"], "east");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_of_another_ruler_begins_on_refused_results() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = refusing(dir, "level").await;
    let inbox = Inbox::start(None).await.unwrap();
    let [own, other] = ["own", "other"].map(|name| dir.join(name));
    [&own, &other].into_iter().for_each(|folder| std::fs::create_dir(folder).unwrap());
    let recording = remote_ruler(&own, "{record: level, expr: vector(1), labels: {id: new}}", &all, &url, &inbox).await;
    let endpoints = [all.grpc, recording.grpc].map(|address| format!("--endpoint={address}"));
    let query = start(dir, "query", addresses(), &endpoints).await;
    let mut args = rule_arguments(&other, "groups: [{name: b, rules: [{alert: High, expr: level > 0}]}]", &inbox);
    args.extend([format!("--query={}", query.url()), format!("--data-dir={}", other.display())]);
    let _alerting = start(&other, "rule", addresses(), &args).await;
    assert_eq!(arrival(&inbox, "High", 0, Received::is_firing).await.labels["id"], "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_gets_the_incident_of_an_outage_through_remote_write_although_that_replaces_labels() {
    let run = async |flags: &[&str], relabel: serde_json::Value, metric: &str| {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let (all, url) = start_all(dir, &["--no-farview.compaction"]).await;
        let end = (now() - 120_000) / 5_000 * 5_000;
        push_zeros(&url, &[("up", "west")], scrapes(end - 20 * 60_000, end)).await;
        all.until("up", &[], "a warning about the sender", |answer| !answer.warnings().is_empty()).await.unwrap();
        let inbox = Inbox::start(None).await.unwrap();
        std::fs::create_dir(dir.join("target")).unwrap();
        let (target, target_url) =
            start_all(&dir.join("target"), &[&["--no-farview.compaction"], flags].concat()).await;
        let endpoints = [all.grpc, target.grpc].map(|grpc| format!("--endpoint={grpc}"));
        let query = start(dir, "query", addresses(), &endpoints).await;
        let rules = "groups: [{name: a, rules: [
            {record: 'job:failed', expr: 'sum without (instance) (last_over_time(failed[3s]))'}, {alert: Failed, expr: 'METRIC'}]}]";
        let mut args = rule_arguments(dir, &rules.replace("METRIC", metric), &inbox);
        let endpoint = json!({"url": format!("{target_url}/api/v1/receive"), "write_relabel_configs": relabel});
        args.extend([format!("--query={}", query.url()), format!("--data-dir={}/ruler", dir.display())]);
        args.push(format!("--remote-write.config={}", json!({"remote_write": [endpoint]})));
        let _ruler = start(dir, "rule", addresses(), &args).await;
        let progress = "farview_rule_evaluated_timestamp_seconds{rule=''}";
        query.until(progress, &[], "an evaluation", |answer| !answer.vector().is_empty()).await.unwrap();
        let incident = now() + 3_000;
        let is_over = format!("{progress} > {}", incident / 1_000 + 6);
        query.until(&is_over, &[], "later evaluations", |answer| !answer.vector().is_empty()).await.unwrap();
        let is_announced = |answer: &Answer| answer.warnings().concat().contains(&format!("__name__=\"{metric}\""));
        query.until(metric, &[], "a warning about the results that wait", is_announced).await.unwrap();
        push_zeros(&url, &[("failed", "west")], vec![incident]).await;
        push_zeros(&url, &[("up", "west")], scrapes(end + 5_000, end + 9 * 60_000)).await;
        arrival(&inbox, "Failed", 0, Received::is_firing).await;
    };
    let replace =
        |label, from, to| json!([{"source_labels": [label], "regex": from, "target_label": label, "replacement": to}]);
    tokio::join!(
        // The last result of the gap is a stale marker.
        run(&[], json!([]), "job:failed"),
        run(&["--receive.default-tenant-id=rules"], json!([]), "job:failed"),
        run(&[], replace("cluster", "(.+)", "eu-$1"), "job:failed"),
        run(&[], replace("__name__", "job:(.+)", "team:$1"), "team:failed"),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_get_the_incident_of_an_outage_although_remote_write_renames_results_by_their_labels() {
    let run = async |is_name_known: bool| {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let (all, url) = start_all(dir, &["--no-farview.compaction"]).await;
        let end = (now() - 120_000) / 5_000 * 5_000;
        push_zeros(&url, &[("up", "west")], scrapes(end - 20 * 60_000, end)).await;
        if is_name_known {
            push_zeros(&url, &[("failed", "east")], scrapes(end, end + 9 * 60_000)).await;
        }
        all.until("up", &[], "a warning about the sender", |answer| !answer.warnings().is_empty()).await.unwrap();
        let inbox = Inbox::start(None).await.unwrap();
        let ruler = async |name: &str, rules: &str| {
            let dir = dir.join(name);
            std::fs::create_dir(&dir).unwrap();
            let alert = format!("{{alert: Failed_{name}, expr: 'failures{{cluster=\"west\"}}'}}");
            let mut args =
                rule_arguments(&dir, &format!("groups: [{{name: {name}, rules: [{rules}{alert}]}}]"), &inbox);
            let relabel = json!([{"source_labels": ["__name__", "cluster"], "regex": "job:failed;.+",
                "target_label": "__name__", "replacement": "failures"}]);
            let endpoint = json!({"url": format!("{url}/api/v1/receive"), "write_relabel_configs": relabel});
            args.extend([format!("--query={}", all.url()), format!("--data-dir={}/ruler", dir.display())]);
            args.push(format!("--remote-write.config={}", json!({"remote_write": [endpoint]})));
            args.push(format!("--label=ruler=\"{name}\""));
            start(&dir, "rule", addresses(), &args).await
        };
        let record = "{record: 'job:failed', expr: 'sum without (instance) (last_over_time(failed[6s]))'}, ";
        let _rulers = [ruler("records", record).await, ruler("other", "").await];
        let progress = "farview_rule_evaluated_timestamp_seconds{rule=''}";
        all.until(progress, &[], "evaluations", |answer| answer.vector().len() == 2).await.unwrap();
        let incident = now() + 3_000;
        let is_over = format!("{progress} > {}", incident / 1_000 + 9);
        all.until(&is_over, &[], "later evaluations", |answer| answer.vector().len() == 2).await.unwrap();
        if is_name_known {
            let is_announced = |answer: &Answer| answer.warnings().concat().contains("__name__=\"failures\"");
            all.until("failures", &[], "a warning about the results that wait", is_announced).await.unwrap();
        }
        push_zeros(&url, &[("failed", "west")], vec![incident]).await;
        push_zeros(&url, &[("up", "west")], scrapes(end + 5_000, end + 9 * 60_000)).await;
        for name in ["records", "other"] {
            arrival(&inbox, &format!("Failed_{name}"), 0, Received::is_firing).await;
        }
    };
    tokio::join!(run(true), run(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_reads_its_renamed_results_through_another_rule_fills_an_outage() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (all, url) = start_all(dir, &["--no-farview.compaction"]).await;
    let end = (now() - 120_000) / 5_000 * 5_000;
    push_zeros(&url, &[("up", "west")], scrapes(end - 20 * 60_000, end)).await;
    all.until("up", &[], "a warning about the sender", |answer| !answer.warnings().is_empty()).await.unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let rules = "groups: [{name: g, rules: [{record: 'job:earlier', expr: 'max by (cluster) (peak)'}, \
                 {record: 'job:peak', expr: 'max by (cluster) (up or job:earlier)'}]}]";
    let mut args = rule_arguments(dir, rules, &inbox);
    let relabel = json!([{"source_labels": ["__name__", "cluster"], "regex": "job:peak;.+",
        "target_label": "__name__", "replacement": "peak"}]);
    let endpoint = json!({"url": format!("{url}/api/v1/receive"), "write_relabel_configs": relabel});
    args.extend([format!("--query={}", all.url()), format!("--data-dir={}/ruler", dir.display())]);
    args.push(format!("--remote-write.config={}", json!({"remote_write": [endpoint]})));
    let _ruler = start(dir, "rule", addresses(), &args).await;
    let later = format!("farview_rule_evaluated_timestamp_seconds{{rule=''}} > {}", now() / 1_000 + 25);
    all.until(&later, &[], "evaluations in the outage", |answer| answer.vector().len() == 1).await.unwrap();
    push_zeros(&url, &[("up", "west")], scrapes(end + 5_000, end + 9 * 60_000)).await;
    let is_complete = |answer: &Answer| answer.vector().len() == 1 && answer.warnings().is_empty();
    all.until("count_over_time(job:earlier[5m])", &[], "complete results", is_complete).await.unwrap();
}
