//! Tests of resource limits. Each error has the flag and the value of the limit.

use crate::stage::{
    NO_TIMEOUTS, Query, RunningStore, answers, encoded, eventually, info, query, series, store, streams,
};
use farview_storeapi::Frame;
use farview_testkit::wire::Wire;
use futures::{StreamExt, stream};
use std::sync::atomic::Ordering;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Starts a store of a cluster with `count` series of value 1.
async fn store_with_series(cluster: &str, count: usize) -> RunningStore {
    let one = |i: usize| series(&[("__name__", "up"), ("cluster", cluster), ("i", &format!("{i:05}"))], 1.0);
    store(info(&[("cluster", cluster)]), answers(vec![Frame::Series((0..count).map(one).collect())])).await
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_answers_count_as_memory_until_the_connection_is_closed() {
    let big = store_with_series("big", 500).await;
    let start = async |timeout| query(&[&big], &["--query.max-total-bytes=200MiB", timeout]).await;
    // The answer has about 30 MiB of points and is larger as text, so that it does not fit into the socket buffers.
    let path = "/api/v1/query_range?query=up&start=1000&end=1390&step=0.1";
    let ask = async |query: &Query| {
        let mut stream = TcpStream::connect(query.http).await.unwrap();
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes()).await.unwrap();
        let mut head = [0; 4_096];
        let read = stream.read(&mut head).await.unwrap();
        (stream, String::from_utf8_lossy(&head[..read]).into_owned())
    };
    let query = start("--http.write-timeout=1h").await;
    let mut readers = Vec::new();
    let refused = loop {
        let (stream, head) = ask(&query).await;
        if !head.starts_with("HTTP/1.1 200 ") {
            break head;
        }
        readers.push(stream);
        assert!(readers.len() < 50, "unread answers do not count as memory");
    };
    assert!(refused.starts_with("HTTP/1.1 422 ") && refused.contains("--query.max-total-bytes"), "{refused}");
    // The same clients would fill the memory of this service, if it did not close their connections.
    let query = start("--http.write-timeout=1s").await;
    for reader in &mut readers {
        *reader = ask(&query).await.0;
    }
    eventually("connections with unread answers are closed", async || ask(&query).await.1.starts_with("HTTP/1.1 200 "))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_limit_error_has_the_flag_and_its_value() {
    let good = store_with_series("good", 20).await;
    let asked = [
        ("--query.max-samples=5", "/api/v1/query?time=1050&query=up".to_owned()),
        ("--query.max-depth=3", format!("/api/v1/query?query={}", encoded("((((up))))"))),
        ("--query.max-terms=3", format!("/api/v1/query?query={}", encoded("1+1+1+1+1+1"))),
        ("--query.max-text-bytes=10", "/api/v1/query?query=a_name_of_more_bytes".to_owned()),
        ("--query.max-series=7", "/api/v1/query?time=1050&query=up".to_owned()),
        ("--query.max-query-bytes=1KiB", "/api/v1/query?time=1050&query=up".to_owned()),
    ];
    for (flag, path) in asked {
        let query = query(&[&good], &[flag]).await;
        let answer = query.get(&path).await;
        let error = answer.json()["error"].as_str().unwrap_or_default().to_owned();
        let (name, value) = flag.split_once('=').unwrap();
        let value = if value == "1KiB" { "1024" } else { value };
        assert!((400..500).contains(&answer.status), "{flag}: {answer:?}");
        assert!(error.contains(name) && error.contains(value), "{flag}: {error}");
    }
    let silent = store(info(&[("cluster", "silent")]), streams(|| stream::pending().boxed())).await;
    let query = query(&[&silent], &["--query.timeout=300ms"]).await;
    // The message is that of Prometheus. The endpoint may time out shortly before the query does.
    eventually("a query times out", async || {
        let answer = query.instant("up", "").await.json();
        let error = answer["error"].as_str().unwrap_or_default();
        error.starts_with("query timed out in expression evaluation")
            && error.contains("300ms")
            && error.contains("--query.timeout")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_matcher_can_list_all_pods_of_a_dashboard() {
    let good = store_with_series("good", 1).await;
    let query = query(&[&good], &[]).await;
    let names: Vec<String> = (0..20_000).map(|i| format!("deployment-7c9d8f6b5d-{i:05}")).collect();
    let selector = format!("up{{pod!~\"({})\"}}", names.join("|"));
    let form = |name: &str, text: &str| format!("{name}={}", encoded(text));
    for (path, body) in [
        ("/api/v1/query", form("query", &format!("count({selector})")) + "&time=1050"),
        ("/api/v1/series", form("match[]", &selector)),
        ("/api/v1/labels", form("match[]", &selector)),
    ] {
        let head = "HTTP/1.0\r\nHost: x\r\nContent-Type: application/x-www-form-urlencoded\r\n";
        let answer = query.send(&format!("POST {path} {head}Content-Length: {}\r\n\r\n{body}", body.len())).await;
        assert_eq!(answer.status, 200, "{path}: {:.300}", answer.text);
        assert!(answer.is_complete(), "{path}: {:.300}", answer.text);
        let requests = good.fake.requests.lock();
        let passed_on = requests.iter().flat_map(|request| &request.matchers).any(|m| m.value().len() > 500_000);
        assert!(passed_on || path == "/api/v1/labels", "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_replica_delays_answers_briefly_and_is_reported() {
    // The frozen replicas never time out, so the answers of the working ones must end the wait for all of them.
    let mut frozen = Vec::new();
    let mut working = Vec::new();
    for cluster in ["a", "b", "c", "d"] {
        let up = series(&[("__name__", "up"), ("cluster", cluster), ("replica", "b")], 1.0);
        let info = |replica| info(&[("cluster", cluster), ("replica", replica)]);
        frozen.push(store(info("a"), streams(|| stream::pending().boxed())).await);
        working.push(store(info("b"), answers(vec![Frame::Series(vec![up])])).await);
    }
    let all: Vec<&RunningStore> = frozen.iter().chain(&working).collect();
    let query = query(&all, &["--query.replica-label=replica", NO_TIMEOUTS[0], NO_TIMEOUTS[1]]).await;
    for more in ["", "&partial_response=false"] {
        let answer = query.instant("sum(up)", more).await;
        assert_eq!(answer.json()["data"]["result"][0]["value"][1], "4", "{answer:?}");
        let infos = answer.json()["infos"].to_string();
        assert!(frozen.iter().all(|store| infos.contains(&store.address.to_string())), "{answer:?}");
        assert!(!answer.is_complete(), "{answer:?}");
    }
    eventually("the calls to the frozen stores are cancelled", async || {
        frozen.iter().all(|store| store.fake.open.load(Ordering::SeqCst) == 0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_behind_a_slow_line_is_given_up_only_if_the_line_stands_still() {
    let start = async |replica, count: usize| {
        let one = |n: usize| series(&[("__name__", "up"), ("cluster", "a"), ("n", &format!("{n:0200}"))], 1.0);
        let frames = vec![Frame::Series((0..count).map(one).collect())];
        store(info(&[("cluster", "a"), ("replica", replica)]), answers(frames)).await
    };
    // The answer of the first replica takes 10 s. Meanwhile, a probe times out and causes a second connection.
    let mut far = start("a", 3_500).await;
    let near = start("b", 1).await;
    let wire = Wire::to(far.address.to_string()).await.unwrap();
    far.address = wire.address;
    let query = query(&[&far, &near], &["--query.replica-label=replica"]).await;
    let answer = query.instant("sum(up)", "").await;
    assert!(answer.is_complete() && answer.json()["data"]["result"][0]["value"][1] == "3500", "{answer:?}");
    wire.stop_after(0);
    let answer = query.instant("count(up)", "").await;
    assert!(
        !answer.is_complete() && answer.json()["infos"].to_string().contains(&far.address.to_string()),
        "{answer:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_that_wait_for_a_frozen_endpoint_do_not_delay_others() {
    let frozen = store(info(&[("cluster", "west")]), streams(|| stream::pending().boxed())).await;
    let good = store_with_series("good", 1).await;
    let flags = ["--query.max-concurrent=1", NO_TIMEOUTS[0], NO_TIMEOUTS[1]];
    let query = std::sync::Arc::new(query(&[&frozen, &good], &flags).await);
    let waiting: Vec<_> = (0..3)
        .map(|_| {
            let query = std::sync::Arc::clone(&query);
            tokio::spawn(async move { query.instant("up{cluster=\"west\"}", "").await })
        })
        .collect();
    let open = &frozen.fake.open;
    eventually("all queries wait for the endpoint", async || open.load(Ordering::SeqCst) == 3).await;
    let answer = query.instant("up{cluster=\"good\"}", "").await;
    assert!(answer.status == 200 && answer.is_complete(), "{answer:?}");
    assert_eq!(open.load(Ordering::SeqCst), 3, "the queries still wait");
    waiting.iter().for_each(tokio::task::JoinHandle::abort);
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_are_isolated_and_invalid_tenant_ids_are_rejected() {
    let stores = [
        store(info(&[("cluster", "x"), ("tenant_id", "a")]), answers(Vec::new())).await,
        store(info(&[("cluster", "y"), ("tenant_id", "b")]), answers(Vec::new())).await,
        store(info(&[("cluster", "shared")]), answers(Vec::new())).await,
    ];
    let all: Vec<&RunningStore> = stores.iter().collect();
    let open = query(&all, &[]).await;
    eventually("the metrics have the label sets", async || open.get("/metrics").await.text.contains("tenant_id")).await;
    let mut argv = vec!["--query.enforce-tenancy".to_owned()];
    argv.extend(stores.iter().map(|store| format!("--endpoint={}", store.address)));
    let flags: Vec<&str> = argv.iter().map(String::as_str).collect();
    let query = query(&[], &flags).await;
    let ask = async |path: &str, tenant: &[u8]| {
        let mut stream = TcpStream::connect(query.http).await.unwrap();
        let head = format!("GET {path} HTTP/1.0\r\nHost: x\r\nTHANOS-TENANT: ");
        stream.write_all(&[head.as_bytes(), tenant, b"\r\n\r\n"].concat()).await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        String::from_utf8_lossy(&answer).into_owned()
    };
    eventually("all stores are available", async || {
        query.get("/metrics").await.text.contains("farview_query_endpoints_in_use 3")
    })
    .await;
    for path in ["/api/v1/stores", "/api/v1/endpoints"] {
        let answer = ask(path, b"a").await;
        assert!(answer.contains("\"cluster\":\"x\"") && answer.contains("\"cluster\":\"shared\""), "{answer}");
        assert!(!answer.contains("\"cluster\":\"y\""), "{answer}");
        let nobody = query.get(path).await.text;
        assert!(nobody.contains("shared") && !nobody.contains("tenant_id"), "{nobody}");
    }
    assert!(!query.get("/metrics").await.text.contains("tenant_id"));
    for path in ["/api/v1/query?query=up", "/api/v1/series?match[]=up", "/api/v1/stores", "/api/v1/rules"] {
        for tenant in ["müller".as_bytes(), b"\xff\xfe"] {
            let answer = ask(path, tenant).await;
            assert!(answer.starts_with("HTTP/1.0 400 ") && answer.contains("plain ASCII"), "{path}: {answer}");
        }
    }
}
