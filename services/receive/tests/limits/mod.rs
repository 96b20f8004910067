//! Tests that a sender harms only itself.

use crate::stage::{Stage, check, field, now, sample, series, snappy};
use farview_receive::Decoders;
use farview_testkit::until;

fn many(labels: &str, numbers: std::ops::Range<usize>, time: i64) -> Vec<u8> {
    numbers.flat_map(|number| series(format!("{labels}={number}"), &sample(time, 1.0))).collect()
}

#[tokio::test]
async fn at_the_limit_of_a_tenant_only_new_series_of_the_metric_that_grew_are_refused() {
    let flags = [
        "--receive.limits-config=write: {default: {head_series_limit: 100}}",
        "--receive.split-tenant-label-name=team",
    ];
    let stage = Stage::start(&flags).await;
    let start = now() - 60_000;
    let quiet = "__name__=bad,team=quiet,id";
    let good = "__name__=good,team=noisy,pod";
    let bad = "__name__=bad,team=noisy,id";
    check(stage.write("", &[many(quiet, 0..5, start), many(good, 0..50, start)].concat()).await, 200, "");
    check(stage.write("", &many(bad, 0..200, start + 1)).await, 200, "");
    let new = async || stage.write("", &many(bad, now() as usize..now() as usize + 1, start + 1)).await;
    until("the limit is reached", async || new().await.starts_with("429")).await;
    check(new().await, 429, r#"the label "id" of the metric "bad" has too many values"#);
    let all = [many(quiet, 0..10, start + 2), many(good, 0..55, start + 2), many(bad, 100..300, start + 2)];
    check(stage.write("", &all.concat()).await, 400, "samples stored: 165, rejected: 100");
    check(stage.write("", &many("__name__=bad,team=noisy,path", 0..3, start + 2)).await, 200, "");
    let repeated = async || stage.read().await.iter().filter(|row| row.ends_with("[1.0, 1.0]")).count();
    until("the known series have both samples", async || repeated().await == 155).await;
}

#[tokio::test]
async fn a_tenant_that_fills_the_memory_does_not_stop_the_others() {
    let stage = Stage::start(&["--farview.journal-memory=1MiB"]).await;
    check(stage.write("quiet", &many("__name__=up,pod", 0..5, now() - 1000)).await, 200, "");
    check(stage.write("noisy", &many("__name__=m,id", 0..5_000, now())).await, 200, "");
    until("the memory is full", async || {
        stage.write("noisy", &many("__name__=m,id", 0..1, now())).await.starts_with("503")
    })
    .await;
    check(stage.write("quiet", &many("__name__=up,pod", 0..10, now())).await, 200, "");
}

#[tokio::test]
async fn small_requests_that_would_take_much_memory_or_time_are_refused() {
    let stage = Stage::start(&["--farview.write-memory=16MiB"]).await;
    let protobuf = ("Content-Type", "application/x-protobuf");
    let json = ("Content-Type", "application/json");
    let empty_metrics = field(1, &field(2, &field(2, &[]).repeat(200_000)));
    let in_json =
        format!(r#"{{"resourceMetrics":[{{"scopeMetrics":[{{"metrics":[{}{{}}]}}]}}]}}"#, "{},".repeat(200_000));
    let symbols = [field(4, &[]), field(4, b"a"), field(4, &vec![b'x'; 500_000])].concat();
    let shared_label = [symbols, field(5, &field(1, &[1, 2])).repeat(600_000)].concat();
    let version_2 = ("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request");
    for (path, header, body) in
        [("otlp", protobuf, empty_metrics), ("otlp", json, in_json.into_bytes()), ("receive", version_2, shared_label)]
    {
        check(
            stage.post(path, &[header, ("Content-Encoding", "snappy")], snappy(&body)).await,
            413,
            "--farview.write-memory",
        );
    }
}

#[test]
fn long_labels_and_other_encodings_give_the_same_records() {
    let decoders = Decoders::new().unwrap();
    let one = sample(now(), 1.0);
    let long = "ü".repeat(100);
    let label = |name: &str, value: &str| field(1, &[field(2, value.as_bytes()), field(1, name.as_bytes())].concat());
    let reversed = field(1, &[label("a", "é"), one.clone(), label("b", &long), label("c", "3")].concat());
    let usual = decoders.decode(0, &series(format!("a=é,b={long},c=3"), &one));
    assert!(usual.as_ref().is_some_and(|records| records.len() > 200) && usual == decoders.decode(0, &reversed));
}

#[tokio::test]
async fn users_write_only_their_tenants() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let users = |token: &str| {
        format!(
            "\u{feff}users:\r\n- {{name: eu, token: {token}, write: [paris, rome]}}\r\n- {{name: viewer, token: v, query: ['*']}}\r\n"
        )
    };
    std::fs::write(&file, users("e")).unwrap();
    let flag = format!("--farview.access-file={}", file.path().display());
    let stage = Stage::start(&[&flag, "--receive.split-tenant-label-name=team"]).await;
    let time = now();
    let send = async |token: &str, tenant: &str, labels: &str| {
        let headers = [("Authorization", &*format!("Bearer {token}")), ("THANOS-TENANT", tenant)];
        stage.post("receive", &headers, snappy(&series(labels, &sample(time, 1.0)))).await
    };
    check(stage.write("paris", &series("a=1", &sample(time, 1.0))).await, 401, "password or token");
    for (token, tenant, labels, status) in [
        ("x", "paris", "a=1", 401),
        ("v", "", "a=1", 403),
        ("e", "tokyo", "a=1", 403),
        ("e", "*", "a=1", 403),
        ("e", "", "a=1,team=tokyo", 403),
        ("e", "", "a=2", 200),
        ("e", "rome", "a=3", 200),
    ] {
        check(send(token, tenant, labels).await, status, "");
    }
    stage.expect(&["{a=2, tenant_id=paris} [1.0]", "{a=3, tenant_id=rome} [1.0]"]).await;
    std::fs::write(&file, users("new")).unwrap();
    until("the old token is refused", async || send("e", "", "a=2").await.starts_with("401")).await;
    check(send("new", "", "a=2").await, 200, "");
}

#[tokio::test]
async fn an_explosion_in_one_pod_spares_the_other_pods_with_the_same_metric_and_other_tenants() {
    let stage = Stage::start(&["--farview.journal-memory=4MiB"]).await;
    let pod = |name: usize, time| many(&format!("__name__=requests,pod=web-{name},host"), 0..10, time);
    check(stage.write("", &Vec::from_iter((0..50).flat_map(|name| pod(name, now() - 120_000)))).await, 200, "");
    let gateway = "__name__=requests,pod=gateway,host";
    check(stage.write("", &many(gateway, 0..2_000, now())).await, 200, "");
    let new = async || stage.write("", &many(gateway, now() as usize..now() as usize + 1, now())).await;
    until("the limit is reached", async || new().await.starts_with("400")).await;
    check(new().await, 400, r#"its new series from {pod="gateway"} are refused"#);
    check(stage.write("", &pod(50, now())).await, 200, "");
    check(stage.write("shop", &many(gateway, 0..500, now())).await, 200, "");
}

#[tokio::test]
async fn a_configured_limit_holds_although_no_target_has_grown() {
    let stage = Stage::start(&["--receive.limits-config=write: {default: {head_series_limit: 100}}"]).await;
    let pod = |name: i64| {
        Vec::from_iter((0..10).flat_map(|n| series(format!("__name__=m{n},pod={name}"), &sample(now(), 1.0))))
    };
    check(stage.write("", &Vec::from_iter((0..11).flat_map(pod))).await, 200, "");
    until("the limit is reached", async || stage.write("", &pod(now())).await.starts_with("429")).await;
    check(stage.write("", &pod(3)).await, 200, "");
}

#[tokio::test]
async fn a_request_with_two_tenants_is_repeated_if_one_of_them_finds_no_memory() {
    let stage = Stage::start(&["--farview.journal-memory=1MiB", "--receive.split-tenant-label-name=team"]).await;
    let both =
        |time| [many("__name__=m,team=quiet,id", 0..1, time), many("__name__=m,team=noisy,id", 0..1, time)].concat();
    check(stage.write("", &[both(now()), many("__name__=m,team=noisy,id", 1..5_000, now())].concat()).await, 200, "");
    let repeat = async || {
        let response = stage.write("", &both(now())).await;
        assert!(!response.starts_with("400"), "{response}");
        response.starts_with("503")
    };
    until("the memory is full", repeat).await;
}
