//! Tests what senders and members of receivers can do to each other, with a query service and the doctor.

use crate::receive::{COUNT, SERIES, count, now, push, start, start_all, wait_for_pushes};
use farview_integration::blocks::folder_bucket;
use farview_integration::process::{Answer, http};
use farview_integration::receivers::{Receivers, settled};
use farview_integration::{Farview, binary};
use farview_testkit::dns::DnsServer;
use farview_testkit::ports::free;
use farview_testkit::{poll, until};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;

const STRICT: &[(&str, &str)] = &[("partial_response", "false")];

async fn three(dir: &Path, dns: &DnsServer, args: &[&str]) -> (Receivers, Farview) {
    std::fs::create_dir(dir.join("bucket")).unwrap();
    let receivers =
        Receivers::start(&binary().unwrap(), dir, dns, &folder_bucket(&dir.join("bucket")), args).await.unwrap();
    receivers.settled().await.unwrap();
    let flags = [
        &receivers.endpoint,
        &format!("--farview.dns-server={}", dns.addr()),
        "--query.small-query-chunks=0",
        "--query.replica-label=agent",
    ];
    let query = start(dir, "query", &flags.map(str::to_owned)).await;
    (receivers, query)
}

/// Returns a request with a gauge that has a series for each of the labels.
fn gauge(name: &str, time: i64, labels: impl Iterator<Item = (&'static str, String)>) -> Value {
    let point = |(key, value)| json!({"timeUnixNano": time * 1_000_000, "asInt": 1, "attributes": [{"key": key, "value": {"stringValue": value}}]});
    request(json!({"name": name, "gauge": {"dataPoints": Vec::from_iter(labels.map(point))}}))
}

fn request(metric: Value) -> Value {
    json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]})
}

/// Returns status and body of the response.
async fn send(url: &str, headers: &[(&str, &str)], body: &Value) -> String {
    // A new connection lets the load balancer choose another member.
    let request = http().post(format!("{url}/api/v1/otlp")).header("Connection", "close").json(body);
    let response =
        headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).send().await.unwrap();
    format!("{} {}", response.status().as_u16(), response.text().await.unwrap())
}

async fn wait_for_finding(query: &Farview, text: &str) {
    let find = async || {
        let findings = query.get("/api/v1/doctor", &[("max_age", "0")]).await.unwrap().json.to_string();
        if findings.contains(text) { Ok(()) } else { Err(findings) }
    };
    poll(text, find).await.unwrap();
}

#[tokio::test]
async fn every_member_accepts_the_known_series_of_an_exploding_metric_and_its_label_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let dns = DnsServer::start().await.unwrap();
    let (receivers, query) =
        three(dir.path(), &dns, &["--receive.limits-config=write: {default: {head_series_limit: 200}}"]).await;
    let start = now() - 60_000;
    let requests = |time, ids: std::ops::Range<i64>| gauge("bad", time, ids.map(|id| ("request", id.to_string())));
    push(&receivers.url, start).await;
    assert_eq!(send(&receivers.url, &[], &requests(start + 1, 0..400)).await, "200 {}");
    let is_named = |member: &Farview| member.log().contains("has too many values");
    until("all members log the cause", async || receivers.members.iter().all(is_named)).await;
    for round in 2..8 {
        let response = send(&receivers.url, &[], &requests(start + round, 0..500)).await;
        assert!(response.contains("samples stored: 400, rejected: 100"), "{response}");
        push(&receivers.url, start + round).await;
    }
    wait_for_pushes(&query, 7).await;
    let cause = r#"the label \"request\" of the metric \"bad\" has too many values"#;
    let answer = query
        .until("sum(count_over_time(bad[1h]))", STRICT, "all known series", |answer| count(answer) == 2_800)
        .await
        .unwrap();
    assert!(answer.json["infos"].to_string().contains(cause), "{}", answer.json);
    wait_for_finding(&query, cause).await;
}

#[tokio::test]
async fn three_members_are_leaves_and_add_up_repeated_deltas() {
    let dir = tempfile::tempdir().unwrap();
    let dns = DnsServer::start().await.unwrap();
    let (receivers, query) = three(dir.path(), &dns, &[]).await;
    let start = (now() / 1_000 - 600) * 1_000;
    for step in (0..30).chain([7, 7, 20]) {
        let [from, to] = [step, step + 1].map(|step| (start + step * 10_000) * 1_000_000);
        let point = |n: i64| json!({"startTimeUnixNano": from, "timeUnixNano": to, "asInt": 1 + step % 3, "attributes": [{"key": "n", "value": {"intValue": n}}]});
        let sum =
            json!({"isMonotonic": true, "aggregationTemporality": 1, "dataPoints": Vec::from_iter((0..20).map(point))});
        assert_eq!(send(&receivers.url, &[], &request(json!({"name": "orders", "sum": sum}))).await, "200 {}");
    }
    let end = (start / 1_000 + 300).to_string();
    let at_end = [("time", &*end), STRICT[0]];
    query
        .until("round(sum(increase(orders_total[1h])), 0.001)", &at_end, "the sum of all deltas", |answer| {
            // The sum has a fraction while a member lacks the last delta.
            answer.vector().first().is_some_and(|(_, sum)| sum == "1200")
        })
        .await
        .unwrap();
    assert!(query.metric("farview_query_leaf_answers_total", "").await.unwrap() >= 3.0);

    // Related series, and replicas with a label that the receivers do not know, are in different slots.
    send(&receivers.url, &[], &gauge("up", start + 300_000, (0..20).map(|n| ("agent", n.to_string())))).await;
    for (text, expected) in [
        ("count(orders_total - on (n) 2 * orders_total)", 20),
        ("count(sum without (n) (orders_total))", 1),
        ("sum(up)", 1),
    ] {
        query.until(text, &at_end, "the result of all series", |answer| count(answer) == expected).await.unwrap();
    }
}

#[tokio::test]
async fn strict_queries_succeed_while_two_of_three_members_shut_down() {
    let dir = tempfile::tempdir().unwrap();
    let dns = DnsServer::start().await.unwrap();
    let (mut receivers, query) = three(dir.path(), &dns, &["--farview.drain-delay=8s"]).await;
    push(&receivers.url, now()).await;
    wait_for_pushes(&query, 1).await;
    // Each member reads new samples at its own time, and the next query may ask the other owner.
    until("both owners have each series", async || {
        let series = receivers.members.iter().map(|member| member.metric("prometheus_tsdb_head_series", ""));
        futures::future::try_join_all(series).await.unwrap().iter().sum::<f64>() >= (2 * SERIES) as f64
    })
    .await;
    let ask = async || {
        let answer = query.query(COUNT, STRICT).await.unwrap();
        assert_eq!(count(&answer), SERIES, "{}", answer.json);
    };
    let stopped = futures::future::try_join_all(receivers.members[..2].iter_mut().map(async |member| {
        member.signal("TERM").await?;
        member.ended().await
    }));
    let asking = until("the members have stopped", async || {
        ask().await;
        false
    });
    tokio::select! {
        stopped = stopped => drop(stopped.unwrap()),
        () = asking => {}
    }
    ask().await;
}

/// Starts the receiver `r{n}` with its addresses for remote write and gRPC. Its bucket is `dir`.
fn start_member(dir: &Path, n: usize, (writes, grpc): (SocketAddr, SocketAddr), args: &[String]) -> Farview {
    let name = format!("r{n}");
    let own = [
        format!("--objstore.config={}", folder_bucket(dir)),
        format!("--tsdb.path={}", dir.join(&name).display()),
        format!("--remote-write.address={writes}"),
    ];
    Farview::start(&binary().unwrap(), dir, &name, "receive", (free().unwrap(), grpc), &[&own, args].concat()).unwrap()
}

#[tokio::test]
async fn series_that_a_member_has_handed_over_are_found_or_reported() {
    let dir = tempfile::tempdir().unwrap();
    let ports = [(); 4].map(|()| free().unwrap());
    let senders = [(); 4].map(|()| free().unwrap());
    let member = |n: usize, journal: &str, siblings: &[SocketAddr]| {
        let mut own = vec![
            format!("--farview.journal-name={journal}"),
            format!("--farview.receive-name=r{n}"),
            "--farview.receive-hold=4s".to_owned(),
        ];
        own.extend(siblings.iter().map(|port| format!("--farview.receive-service={port}")));
        start_member(dir.path(), n, (senders[n], ports[n]), &own)
    };
    // Two receivers may have the same series, so that the query service asks them which one does.
    let [mut other, mut first] = [member(0, "other", &[]), member(1, "shared", &ports[1..])];
    let time = now();
    for (n, receiver) in [&mut other, &mut first].into_iter().enumerate() {
        receiver.ready().await.unwrap();
        push(&format!("http://{}", senders[n]), time - 60_000 * n as i64).await;
    }
    // The query service does not learn that two members join.
    let [a, b, ..] = ports.map(|port| format!("--endpoint={port}"));
    let flags = [&a, &b, "--farview.probe-interval=1h", "--query.small-query-chunks=0"];
    let query = start(dir.path(), "query", &flags.map(str::to_owned)).await;
    wait_for_pushes(&query, 2).await;
    let members = [first, member(2, "shared", &ports[1..]), member(3, "shared", &ports[1..])];
    settled(&members).await.unwrap();
    for n in 0..SERIES {
        let text = format!("sum(count_over_time(pushed{{n=\"{n}\"}}[1d]))");
        let answer = query.query(&text, &[]).await.unwrap();
        assert!(count(&answer) == 2 || !answer.is_complete(), "{text}: {}", answer.json);
    }
}

#[tokio::test]
async fn answers_say_that_members_have_different_labels() {
    let dir = tempfile::tempdir().unwrap();
    let ports = [free().unwrap(), free().unwrap()];
    let senders = [free().unwrap(), free().unwrap()];
    let member = |n: usize| {
        let own = [format!("--label=receiver=\"r{n}\""), format!("--farview.receive-service={}", ports[1 - n])];
        start_member(dir.path(), n, (senders[n], ports[n]), &own)
    };
    let _members = [member(0), member(1)];
    let flags = [
        format!("--endpoint={}", ports[0]),
        format!("--endpoint={}", ports[1]),
        "--query.replica-label=receiver".to_owned(),
    ];
    let query = start(dir.path(), "query", &flags).await;
    for sender in senders {
        push(&format!("http://{sender}"), now()).await;
    }
    let is_named = |answer: &Answer| answer.warnings().concat().contains("--farview.member-labels=receiver");
    query.until(COUNT, &[], "a warning", is_named).await.unwrap();
}

#[tokio::test]
async fn the_doctor_names_senders_with_equal_labels_and_unknown_replicas() {
    let dir = tempfile::tempdir().unwrap();
    let (all, url) = start_all(dir.path(), &[]).await;
    let time = now();
    for (address, time) in [("192.0.2.1", time), ("192.0.2.2", time - 700)] {
        let replicas = ["a", "b"].into_iter().map(|name| ("agent_replica", name.to_owned()));
        assert_eq!(send(&url, &[("X-Forwarded-For", address)], &gauge("up", time, replicas)).await, "200 {}");
    }
    for text in [
        "192.0.2.1 and 192.0.2.2 both write",
        "--query.replica-label=agent_replica",
        "--receive.replica-label=agent_replica",
    ] {
        wait_for_finding(&all, text).await;
    }
}

#[tokio::test]
async fn users_of_one_process_see_only_their_tenants() {
    let dir = tempfile::tempdir().unwrap();
    // The password of the second user is "2".
    let users = "users:\n- {name: one, token: '1', write: [a], query: [a]}\n\
        - {name: two, password_hash: '$2b$04$QXb9xZYdy2U3Ha1PdMq0xuGsg6gxfJGTflAOhUjhnA0aTwAshV.rm', write: [b], query: [b]}\n";
    std::fs::write(dir.path().join("access.yml"), users).unwrap();
    let (all, url) =
        start_all(dir.path(), &[&format!("--farview.access-file={}", dir.path().join("access.yml").display())]).await;
    let one = "Bearer 1";
    let two = "Basic dHdvOjI=";
    for (user, help) in [(one, "of a"), (two, "of b")] {
        let metric = json!({"name": "m", "description": help, "gauge": {"dataPoints": [{"timeUnixNano": now() * 1_000_000, "asInt": 1}]}});
        assert_eq!(send(&url, &[("Authorization", user)], &request(metric)).await, "200 {}");
    }
    let get = async |user: &str, tenant: &str, path: &str| {
        let request =
            http().get(format!("{}{path}", all.url())).header("Authorization", user).header("THANOS-TENANT", tenant);
        let response = request.send().await.unwrap();
        format!("{} {}", response.status().as_u16(), response.text().await.unwrap())
    };
    until("the second tenant has its metric", async || get(two, "", "/api/v1/metadata").await.contains("of b")).await;
    let metadata = get(one, "", "/api/v1/metadata").await;
    let tenants = get(one, "", "/api/v1/label/tenant_id/values").await;
    assert!(
        metadata.contains("of a") && !metadata.contains("of b") && tenants.contains(r#"["a"]"#),
        "{metadata} {tenants}"
    );
    for (user, tenant, path, status) in [
        (one, "b", "/api/v1/query?query=m", "403"),
        (one, "", "/receive/api/v1/status/tsdb?all_tenants=true", "403"),
        ("Basic dHdvOndyb25n", "", "/api/v1/query?query=m", "401"),
        ("", "", "/-/ready", "200"),
    ] {
        assert!(get(user, tenant, path).await.starts_with(status), "{path}");
    }
    let flush = http()
        .post(format!("{}/receive/-/flush", all.url()))
        .header("Origin", "http://other.test")
        .send()
        .await
        .unwrap();
    assert!(flush.text().await.unwrap().contains("other web sites"));
}

#[tokio::test]
async fn a_silent_cluster_is_missing_until_it_returns_or_is_declared_gone() {
    let dir = tempfile::tempdir().unwrap();
    let (all, url) = start_all(dir.path(), &["--no-farview.compaction"]).await;
    let began = now();
    let scrape = async |cluster: &str, minutes: std::ops::Range<i64>| {
        for minute in minutes {
            let up = gauge("up", began + minute * 60_000, [("cluster", cluster.to_owned())].into_iter());
            assert_eq!(send(&url, &[], &up).await, "200 {}");
        }
    };
    // The first cluster goes on for the time of the test, and the second one has never been steady. Its history must be complete before
    // others are silent, because a part of it may look like their series.
    for (cluster, minutes) in [("east", -20..20), ("job", -10..-3), ("west", -20..-3), ("north", -20..-3)] {
        scrape(cluster, minutes).await;
    }
    let names = |answer: &Answer, cluster: &str| answer.warnings().iter().any(|text| text.contains(cluster));
    let names_both = |answer: &Answer| names(answer, "west") && names(answer, "north");
    let answer = all.until("sum(up)", &[], "warnings", names_both).await.unwrap();
    assert_eq!(answer.warnings().len(), 2, "{answer:?}");
    assert!(all.query("up{cluster='east'}", STRICT).await.unwrap().is_complete());
    let earlier = (began / 1_000 - 600).to_string();
    assert!(all.query("sum(up)", &[("time", &earlier)]).await.unwrap().is_complete());
    wait_for_finding(&all, "The sender west@").await;

    scrape("north", -3..20).await;
    let only_west = |answer: &Answer| answer.warnings().len() == 1 && names(answer, "west");
    let answer = all.until("sum(up)", &[], "one warning", only_west).await.unwrap();
    let warning = answer.warnings().remove(0);
    let address = warning.split(' ').nth(1).unwrap();
    let gone = http().post(format!("{}/api/v1/endpoints/gone", all.url())).form(&[("address", address)]).send();
    assert_eq!(gone.await.unwrap().status(), 200);
    assert!(all.query("sum(up)", STRICT).await.unwrap().is_complete());
}

#[tokio::test]
async fn a_query_over_three_members_has_all_of_a_request_or_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let dns = DnsServer::start().await.unwrap();
    let (receivers, query) = three(dir.path(), &dns, &[]).await;
    let start = now() - 60_000;
    let pushes = async {
        for round in 0..60 {
            push(&receivers.url, start + round).await;
        }
    };
    let has_all = |answer: &Answer| {
        let names_a_part = answer.infos().iter().any(|text| text.contains("included only in part"));
        assert!(count(answer).is_multiple_of(SERIES) || names_a_part, "{answer:?}");
        count(answer) == 60 * SERIES && !names_a_part
    };
    // The first one is evaluated in the members, and the second one in the query service.
    let of_series = "sum(count_over_time(pushed[1d]) and pushed)";
    let (_, first, second) = tokio::join!(
        pushes,
        query.until(COUNT, STRICT, "all samples", has_all),
        query.until(of_series, STRICT, "all samples", has_all)
    );
    first.and(second).unwrap();
}
