//! Tests that the doctor finds each fault on the way of an alert.

use super::{addresses, rule_arguments, start};
use farview_integration::alerts::Inbox;
use farview_integration::blocks::folder_bucket;
use farview_integration::{binary, doctor};
use farview_testkit::ports::free;
use std::path::Path;

const RULES: &str = "groups: [{name: a, rules: [{alert: Always, expr: vector(1)}]}]";

/// Starts a query service and one ruler for each list of arguments, and waits for the findings. The rulers are endpoints if `are_endpoints`, and else a store is.
async fn expect(rulers: &[&[&str]], are_endpoints: bool, checks: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let dir: &Path = dir.path();
    let of_query = addresses();
    let mut running = Vec::new();
    let mut endpoints = vec!["--query.replica-label=replica".to_owned()];
    for (n, own) in rulers.iter().enumerate() {
        let mut args = rule_arguments(dir, RULES, &inbox);
        args.extend([format!("--query={}", of_query.0), format!("--data-dir={}/{n}", dir.display())]);
        args.retain(|default| own.iter().all(|arg| arg.split('=').next() != default.split('=').next()));
        args.extend(own.iter().map(|arg| (*arg).to_owned()));
        args.extend([format!("--label=replica=\"{n}\""), "--label=ruler=\"global\"".to_owned()]);
        running.push(start(dir, &format!("rule-{n}"), addresses(), &args).await);
        endpoints.extend(are_endpoints.then(|| format!("--endpoint={}", running[n].grpc)));
    }
    if !are_endpoints {
        let args = [
            format!("--objstore.config={}", folder_bucket(&dir.join("0/bucket"))),
            format!("--data-dir={}/store", dir.display()),
        ];
        running.push(start(dir, "store", addresses(), &args).await);
        endpoints.extend(running.last().map(|store| format!("--endpoint={}", store.grpc)));
    }
    let query = start(dir, "query", of_query, &endpoints).await;
    doctor::expect(
        &binary().unwrap(),
        &[&format!("--url={}", query.url()), "--ignore=blocks-unserved,installation-incomplete"],
        checks,
    )
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn faults_of_the_flags_are_found() {
    let nobody = free().unwrap();
    let drop_label = "--alert.label-drop=replica";
    expect(&[&[drop_label], &[drop_label]], true, &[]).await;
    expect(&[&[], &[]], true, &["alerts-sent-twice"]).await;
    expect(&[&["--rule-file=nothing/*.yaml"]], true, &["rule-files-missing"]).await;
    expect(&[&[&format!("--alertmanagers.url=http://{nobody}")]], true, &["alerts-not-delivered"]).await;
    expect(&[&[&format!("--query={nobody}")]], true, &["ruler-queries"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn results_that_are_lost_on_their_way_are_found() {
    let writes = format!("--remote-write.config={{remote_write: [{{url: 'http://{}/write'}}]}}", free().unwrap());
    let unstored: &[&[&str]] = &[&[&writes]];
    tokio::join!(expect(&[&[]], false, &["results-not-visible"]), expect(unstored, true, &["results-not-stored"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_with_remote_write_that_is_no_endpoint_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let (all, url) = crate::receive::start_all(dir.path(), &["--no-farview.compaction"]).await;
    let mut args = rule_arguments(dir.path(), RULES, &inbox);
    args.push(format!("--query={}", all.url()));
    args.push(format!("--remote-write.config={{remote_write: [{{url: '{url}/api/v1/receive'}}]}}"));
    let _ruler = start(dir.path(), "rule", addresses(), &args).await;
    let is_found = async || {
        let findings = all.get("/api/v1/doctor", &[("max_age", "0")]).await.unwrap();
        findings.json.to_string().contains("ruler-not-an-endpoint")
    };
    farview_testkit::until("the finding", is_found).await;
}
