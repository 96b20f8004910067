//! Tests of faulty stores: how answers report them.

use crate::stage;
use crate::stage::{NO_TIMEOUTS, RunningStore, answers, eventually, info, query, series, store, streams, verbatim};
use farview_model::{ErrorKind, Labels};
use farview_proto::thanos;
use farview_series::ChunkSeries;
use farview_storeapi::{EndpointInfo, Frame, Notice, StoreError, StoreInfo};
use futures::{StreamExt, stream};
use std::sync::atomic::Ordering;
use std::time::Duration;

const WEST: &[(&str, &str)] = &[("cluster", "west")];

/// Starts a store without faults that has one series of value 1.
async fn healthy_store() -> RunningStore {
    let labels = [("__name__", "up"), ("cluster", "good")];
    store(info(&[("cluster", "good")]), answers(vec![Frame::Series(vec![series(&labels, 1.0)])])).await
}

fn west_series(job: &str) -> ChunkSeries {
    series(&[("__name__", "up"), ("cluster", "west"), ("job", job)], 2.0)
}

/// Queries a good store and a faulty one. The answer must have the data of the good store and a warning that names the
/// faulty one. A strict query must fail.
async fn assert_reported(faulty: RunningStore, flags: &[&str], expected: &str) {
    let healthy = healthy_store().await;
    let query = query(&[&healthy, &faulty], flags).await;
    let answer = query.instant("up", "").await;
    assert_eq!(answer.status, 200, "{answer:?}");
    assert!(answer.values("cluster").contains(&("good".to_owned(), "1".to_owned())), "{answer:?}");
    assert!(answer.warnings().contains(&faulty.address.to_string()), "{answer:?}");
    assert!(answer.warnings().contains(expected), "{answer:?}");
    assert!(!answer.is_complete() && answer.head.contains("cache-control: no-store"), "{answer:?}");
    let strict = query.instant("up", "&partial_response=false").await;
    assert!(strict.status >= 400, "{strict:?}");
    assert!(strict.json()["error"].as_str().unwrap().contains(&faulty.address.to_string()), "{strict:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_complete_answer_has_no_warnings() {
    let one = healthy_store().await;
    let two = store(info(WEST), answers(vec![Frame::Series(vec![west_series("a")])])).await;
    let query = query(&[&one, &two], &[]).await;
    let answer = query.instant("sum(up)", "&completeness=true").await;
    let json = answer.json();
    assert_eq!(json["data"]["result"][0]["value"][1], "3", "{answer:?}");
    assert!(answer.is_complete() && json["warnings"].is_null() && json["infos"].is_null(), "{answer:?}");
    assert_eq!(json["data"]["completeness"]["answered"], 2, "{answer:?}");
    assert_eq!(json["data"]["completeness"]["endpoints"][0]["samples"], 10, "{answer:?}");
    // Characters that are not percent-encoded are accepted.
    let typed = query.get("/api/v1/query?time=1050&query=up{cluster=\"west\"}>1").await;
    assert_eq!(typed.values("job"), [("a".to_owned(), "2".to_owned())], "{typed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_in_the_middle_of_a_stream_is_reported() {
    let frames = || {
        stream::iter([
            Ok(Frame::Series(vec![west_series("a")])),
            Err(StoreError::new(ErrorKind::Corrupt, "block 7 is broken")),
        ])
    };
    assert_reported(store(info(WEST), streams(move || frames().boxed())).await, &[], "block 7 is broken").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_query_is_listed_and_can_be_cancelled() {
    let silent = store(info(WEST), streams(|| stream::pending().boxed())).await;
    let query = query(&[&silent], &NO_TIMEOUTS).await;
    let list = async || query.get("/api/v1/status/active_queries").await.json()["data"].clone();
    let end = async {
        eventually("the query is listed", async || list().await[0]["query"] == "sum(up)").await;
        let id = list().await[0]["id"].as_str().unwrap().to_owned();
        query.send(&format!("POST /api/v1/status/cancel_query?id={id} HTTP/1.0\r\nHost: x\r\n\r\n")).await
    };
    let (answer, ended) = tokio::join!(query.instant("sum(up)", ""), end);
    assert_eq!((ended.status, &answer.json()["errorType"]), (200, &"canceled".into()), "{answer:?}");
    assert_eq!(list().await, serde_json::json!([]));
    let top = query.get("/api/v1/status/top_queries").await.json();
    assert_eq!((&top["data"][0]["query"], &top["data"][0]["count"]), (&"sum(up)".into(), &1.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_of_an_endpoint_is_forwarded() {
    let frames = vec![Frame::Series(vec![west_series("a")]), Frame::Warning(Notice::warning("half of it is missing"))];
    assert_reported(store(info(WEST), answers(frames)).await, &[], "half of it is missing").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_with_unsorted_series_is_ended_and_reported() {
    let frames = vec![Frame::Series(vec![west_series("b")]), Frame::Series(vec![west_series("a")])];
    assert_reported(store(info(WEST), answers(frames)).await, &[], "not sorted").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_with_unannounced_external_labels_is_ended_and_reported() {
    let other = series(&[("__name__", "up"), ("cluster", "good"), ("job", "stolen")], 9.0);
    let faulty = store(info(WEST), answers(vec![Frame::Series(vec![other])])).await;
    let healthy = healthy_store().await;
    let query = query(&[&healthy, &faulty], &[]).await;
    let answer = query.instant("up", "").await;
    assert_eq!(answer.values("job"), [(String::new(), "1".to_owned())], "the series is not used: {answer:?}");
    assert!(answer.warnings().contains("does not announce"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_with_an_unknown_encoding_are_reported() {
    // Encodings start at 0 in StoreAPI and at 1 in Prometheus.
    let chunk = thanos::Chunk { r#type: 8, data: vec![0, 1, 2].into(), hash: 0 };
    let label = |(name, value): (&str, &str)| thanos::Label { name: name.to_owned(), value: value.to_owned() };
    let series = thanos::Series {
        labels: [("__name__", "up"), ("cluster", "west")].map(label).to_vec(),
        chunks: vec![thanos::AggrChunk {
            min_time: 1_000_000,
            max_time: 1_090_000,
            raw: Some(chunk),
            ..Default::default()
        }],
    };
    let message =
        thanos::SeriesResponse { result: Some(thanos::series_response::Result::Series(series)), farview_notice: None };
    assert_reported(verbatim(info(WEST), message).await, &[], "encoding 9 is not known").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_does_not_answer_times_out() {
    let faulty = store(info(WEST), streams(|| stream::pending().boxed())).await;
    let expected = "did not arrive within 2.0s (--query.first-frame-timeout)";
    assert_reported(faulty, &["--query.first-frame-timeout=2s"], expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_stops_during_its_answer_times_out() {
    let frames = || stream::iter([Ok(Frame::Series(vec![west_series("a")]))]).chain(stream::pending());
    let faulty = store(info(WEST), streams(move || frames().boxed())).await;
    assert_reported(faulty, &["--store.response-timeout=2s"], "the next frame").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_stream_ends_at_the_query_timeout() {
    let slow = || {
        stream::unfold(0, |i| async move {
            tokio::time::sleep(Duration::from_millis(100)).await;
            Some((Ok(Frame::Series(vec![west_series(&format!("{i:09}"))])), i + 1))
        })
    };
    let faulty = store(info(WEST), streams(move || slow().boxed())).await;
    let query = query(&[&faulty], &NO_TIMEOUTS).await;
    let answer = query.instant("up", "&timeout=1s").await;
    assert_eq!((answer.status, &answer.json()["errorType"]), (503, &serde_json::json!("timeout")), "{answer:?}");
    let open = &faulty.fake.open;
    eventually("the stream of the store is closed", async || open.load(Ordering::SeqCst) == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn endless_series_reach_the_series_limit() {
    let endless = || stream::iter(0_u64..).map(|i| Ok(Frame::Series(vec![west_series(&format!("{i:012}"))])));
    let faulty = store(info(WEST), streams(move || endless().boxed())).await;
    let query = query(&[&faulty], &["--query.max-series=1000"]).await;
    let answer = query.instant("sum(up)", "").await;
    assert_eq!(answer.status, 422, "{answer:?}");
    assert!(answer.json()["error"].as_str().unwrap().contains("--query.max-series"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endless_series_reaches_the_memory_limit() {
    // An endless series. All of its chunks are different, so that none is dropped as a duplicate.
    let endless = || {
        stream::iter(0_i64..).map(|i| {
            let mut series = west_series("a");
            (series.chunks[0].mint, series.chunks[0].maxt) = (i * 10, i * 10 + 9);
            Ok(Frame::Series(vec![series]))
        })
    };
    let faulty = store(info(WEST), streams(move || endless().boxed())).await;
    let query = query(&[&faulty], &["--query.max-query-bytes=1MiB"]).await;
    let answer = query.instant("sum(up)", "&timeout=60s").await;
    assert_eq!(answer.status, 422, "{answer:?}");
    assert!(answer.json()["error"].as_str().unwrap().contains("--query.max-query-bytes"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_labels_are_removed_for_stores_that_cannot_do_it() {
    let labels = |replica: &'static str, job: &'static str| {
        series(&[("__name__", "up"), ("cluster", "west"), ("a_replica", replica), ("job", job)], 2.0)
    };
    let mut old = info(&[("cluster", "west")]);
    old.store = old.store.map(|store| StoreInfo { supports_without_replica_labels: false, ..store });
    // The series are sorted with the replica label, but not without it.
    let frames = vec![Frame::Series(vec![labels("0", "b"), labels("1", "a"), labels("1", "b")])];
    let old = store(old, answers(frames)).await;
    let query = query(&[&old], &["--query.replica-label=a_replica"]).await;
    let answer = query.instant("up", "").await;
    assert_eq!(
        answer.values("job"),
        [("a".to_owned(), "2".to_owned()), ("b".to_owned(), "2".to_owned())],
        "{answer:?}"
    );
    let apart = query.instant("count(up)", "&dedup=false").await;
    assert_eq!(apart.json()["data"]["result"][0]["value"][1], "3", "{apart:?}");
    assert!(answer.is_complete());
    assert!(old.fake.requests.lock().iter().all(|request| request.without_replica_labels.is_empty()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endless_answer_that_must_be_sorted_reaches_the_memory_limit() {
    let mut old = info(WEST);
    old.store = old.store.map(|store| StoreInfo { supports_without_replica_labels: false, ..store });
    let endless = || stream::iter(0_u64..).map(|i| Ok(Frame::Series(vec![west_series(&format!("{i:012}"))])));
    let old = store(old, streams(move || endless().boxed())).await;
    let query = query(&[&old], &["--query.replica-label=replica", "--query.max-query-bytes=1MiB"]).await;
    let answer = query.instant("sum(up)", "&timeout=60s").await;
    assert_eq!(answer.status, 422, "{answer:?}");
    assert!(answer.json()["error"].as_str().unwrap().contains("--query.max-query-bytes"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_endpoint_is_reported_by_all_matching_queries() {
    let healthy = healthy_store().await;
    let faulty = store(info(WEST), answers(vec![Frame::Series(vec![west_series("a")])])).await;
    let query = query(&[&healthy, &faulty], &["--farview.probe-interval=200ms"]).await;
    assert!(query.instant("up", "").await.is_complete());
    let address = faulty.address.to_string();
    drop(faulty);
    eventually("the endpoint is unavailable", async || {
        query.get("/api/v1/endpoints").await.json()["data"]["endpoints"]
            .as_array()
            .is_some_and(|all| all.iter().any(|endpoint| endpoint["inUse"] == false))
    })
    .await;
    let answer = query.instant("up", "").await;
    assert_eq!(answer.status, 200);
    assert!(answer.warnings().contains(&address) && answer.warnings().contains("west"), "{answer:?}");
    let strict = query.instant("up", "&partial_response=false").await;
    assert_eq!((strict.status, &strict.json()["errorType"]), (503, &serde_json::json!("unavailable")), "{strict:?}");
    // A query that cannot match the missing data is complete.
    let elsewhere = query.instant("up{cluster=\"good\"}", "&partial_response=false").await;
    assert!(elsewhere.status == 200 && elsewhere.is_complete(), "{elsewhere:?}");
    let excluded = query
        .instant(
            "up",
            &format!(
                "&storeMatch[]={}",
                stage::encoded("{__address__!=\"ADDRESS\"}").replace("ADDRESS", &stage::encoded(&address))
            ),
        )
        .await;
    assert!(excluded.is_complete(), "{excluded:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_replica_may_fail_during_its_answer_but_not_both() {
    let east = |replica: &'static str, fails: bool| {
        let labels = [("cluster", "east"), ("replica", replica)];
        let first = series(&[("__name__", "up"), ("cluster", "east"), ("job", "a"), ("replica", replica)], 1.0);
        let second = series(&[("__name__", "up"), ("cluster", "east"), ("job", "b"), ("replica", replica)], 1.0);
        let gone = || Err(StoreError::new(ErrorKind::Unavailable, "Prometheus is gone"));
        let frames = move || {
            let first = Ok(Frame::Series(vec![first.clone()]));
            let second = if fails { gone() } else { Ok(Frame::Series(vec![second.clone()])) };
            stream::iter([first, second]).boxed()
        };
        let without_stripping = StoreInfo { supports_without_replica_labels: false, ..info(&labels).store.unwrap() };
        store(farview_storeapi::EndpointInfo { store: Some(without_stripping), ..info(&labels) }, streams(frames))
    };
    let a = east("a", true).await;
    let b = east("b", false).await;
    let flags = ["--query.replica-label=replica"];
    let pair = query(&[&a, &b], &flags).await;
    for more in ["", "&partial_response=false"] {
        let answer = pair.instant("up", more).await;
        assert_eq!((answer.status, answer.values("job").len()), (200, 2), "{answer:?}");
        let json = answer.json();
        let infos = json["infos"].to_string();
        assert!(json["warnings"].is_null() && !answer.is_complete(), "{answer:?}");
        assert!(infos.contains(&a.address.to_string()) && infos.contains("its replica is queried too"), "{answer:?}");
    }
    // Without deduplication, each replica has data of its own.
    let each = pair.instant("up", "&dedup=false").await;
    assert!(each.warnings().contains("Prometheus is gone"), "{each:?}");
    assert!(pair.instant("up", "&dedup=false&partial_response=false").await.status >= 400);

    let c = east("c", true).await;
    let both = query(&[&a, &c], &flags).await;
    let answer = both.instant("up", "").await;
    assert!(answer.warnings().contains("its data are missing or incomplete"), "{answer:?}");
    assert!(both.instant("up", "&partial_response=false").await.status >= 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_disconnects_cancels_the_calls_to_stores() {
    let faulty = store(info(WEST), streams(|| stream::pending().boxed())).await;
    let query = query(&[&faulty], &NO_TIMEOUTS).await;
    let open = &faulty.fake.open;
    for path in ["/api/v1/query?query=up&time=1050", "/api/v1/series?match[]=up"] {
        let http = query.http;
        let path = path.to_owned();
        let client = tokio::spawn(async move {
            use tokio::io::{AsyncReadExt, AsyncWriteExt};
            let mut stream = tokio::net::TcpStream::connect(http).await.unwrap();
            stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes()).await.unwrap();
            let _ = stream.read_u8().await;
        });
        eventually("the store is queried", async || open.load(Ordering::SeqCst) == 1).await;
        client.abort();
        eventually("the call to the store is cancelled", async || open.load(Ordering::SeqCst) == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_for_a_large_message_names_the_flag() {
    let large = answers(vec![Frame::Series(vec![west_series(&"x".repeat(100_000))])]);
    assert_reported(store(info(WEST), large).await, &["--query.max-message-bytes=64KiB"], "--query.max-message-bytes")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_timeout_is_counted() {
    let faulty = store(info(WEST), streams(|| stream::pending().boxed())).await;
    let query = query(&[&faulty], &["--query.timeout=500ms"]).await;
    let answer = query.instant("up", "").await;
    assert_eq!(answer.status, 503, "{answer:?}");
    assert_eq!(answer.json()["errorType"], "timeout", "{answer:?}");
    let hit = "farview_query_limits_hit_total{limit=\"--query.timeout\"} 1";
    assert!(query.get("/metrics").await.text.contains(hit));
    eventually("the call to the store is cancelled", async || faulty.fake.open.load(Ordering::SeqCst) == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_query_is_in_the_file_of_active_queries() {
    let faulty = store(info(WEST), streams(|| stream::pending().boxed())).await;
    let dir = tempfile::tempdir().unwrap();
    let flag = format!("--query.active-query-path={}", dir.path().display());
    let query = std::sync::Arc::new(query(&[&faulty], &[&flag, NO_TIMEOUTS[0], NO_TIMEOUTS[1]]).await);
    let is_in_file =
        || String::from_utf8_lossy(&std::fs::read(dir.path().join("queries.active")).unwrap()).contains("sum(up)");
    assert!(!is_in_file());
    let waiting = std::sync::Arc::clone(&query);
    let waiting = tokio::spawn(async move { waiting.instant("sum(up)", "").await });
    eventually("the query is in the file", async || is_in_file()).await;
    waiting.abort();
    eventually("the query is removed from the file", async || !is_in_file()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_queries_are_rejected_with_retry_after() {
    let faulty = store(info(WEST), streams(|| stream::pending().boxed())).await;
    let flags = ["--query.max-concurrent=1", "--query.max-queued=0", NO_TIMEOUTS[0], NO_TIMEOUTS[1]];
    let query = std::sync::Arc::new(query(&[&faulty], &flags).await);
    let first = tokio::spawn({
        let query = std::sync::Arc::clone(&query);
        async move { query.instant("up", "").await.status }
    });
    let open = &faulty.fake.open;
    eventually("the first query runs", async || open.load(Ordering::SeqCst) == 1).await;
    let second = query.instant("up", "").await;
    assert_eq!(second.status, 503, "{second:?}");
    assert!(second.head.contains("retry-after: "), "{second:?}");
    assert!(second.json()["error"].as_str().unwrap().contains("1 running (--query.max-concurrent=1)"), "{second:?}");
    first.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_without_endpoints_has_a_warning() {
    let query = query(&[], &[]).await;
    let answer = query.instant("up", "").await;
    assert!(answer.status == 200 && answer.warnings().contains("no endpoint"), "{answer:?}");
    assert_eq!(query.instant("up", "&partial_response=0").await.status, 503);
    // Expressions without selectors need no endpoint. Grafana uses one to test a data source.
    let grafana = query.get("/api/v1/query?query=1%2B1&time=4").await;
    assert_eq!(grafana.json()["data"]["result"], serde_json::json!([4, "2"]), "{grafana:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_data_of_a_lower_query_are_reported() {
    let healthy = healthy_store().await;
    let faulty = store(
        info(WEST),
        streams(|| stream::iter([Err(StoreError::new(ErrorKind::Unavailable, "Prometheus is down"))]).boxed()),
    )
    .await;
    let lower = query(&[&healthy, &faulty], &[]).await;
    let upper = query(&[], &[&format!("--endpoint={}", lower.grpc)]).await;
    eventually("the lower query service is available", async || {
        upper.get("/api/v1/endpoints").await.json()["data"]["endpoints"][0]["inUse"] == true
    })
    .await;
    let answer = upper.instant("up", "&completeness=true").await;
    assert_eq!(answer.values("cluster"), [("good".to_owned(), "1".to_owned())], "{answer:?}");
    assert!(answer.warnings().contains("Prometheus is down") && !answer.is_complete(), "{answer:?}");
    let missing = answer.json()["data"]["completeness"]["lacks"][0].clone();
    assert_eq!(
        (&missing["labels"]["cluster"], &missing["component"]),
        (&"west".into(), &"sidecar".into()),
        "{answer:?}"
    );
    let strict = upper.instant("up", "&partial_response=false").await;
    assert!(strict.status >= 400, "{strict:?}");
    // The lower query service works: strict queries that it cannot answer do not change its health.
    let endpoint = upper.get("/api/v1/endpoints").await.json()["data"]["endpoints"][0].clone();
    assert!(!endpoint["history"].to_string().contains("suspect"), "{endpoint}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_store_with_several_label_sets_is_named_by_a_global_query() {
    // The text of the warning has only three of them.
    let label_sets =
        ["a", "b", "c", "d"].map(|replica| Labels::from_pairs([("cluster", "west"), ("replica", replica)])).to_vec();
    let fails = streams(|| stream::iter([Err(StoreError::new(ErrorKind::Unavailable, "the bucket is gone"))]).boxed());
    let faulty = store(EndpointInfo { component: "store".to_owned(), label_sets, ..info(WEST) }, fails).await;
    let lower = query(&[&faulty], &[]).await;
    let upper = query(&[], &[&format!("--endpoint={}", lower.grpc)]).await;
    eventually("the lower query service is available", async || {
        upper.get("/api/v1/endpoints").await.json()["data"]["endpoints"][0]["inUse"] == true
    })
    .await;
    let answer = upper.instant("up", "&completeness=true").await;
    let missing = &answer.json()["data"]["completeness"]["lacks"][0];
    assert_eq!(missing["labels"], serde_json::json!({"cluster": "west"}), "{answer:?}");
    assert_eq!(missing["endpoint"], faulty.address.to_string(), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_for_labels_goes_to_a_second_store_if_the_first_is_frozen() {
    let same = || EndpointInfo { component: "store".to_owned(), data_identity: "same".to_owned(), ..info(WEST) };
    let stores = [store(same(), answers(vec![])).await, store(same(), answers(vec![])).await];
    let query = query(&[&stores[0], &stores[1]], &NO_TIMEOUTS).await;
    stores[0].fake.is_frozen.store(true, Ordering::SeqCst);
    let asked = || stores[0].fake.label_ranges.lock().len();
    eventually("the frozen store is asked first", async || {
        let before = asked();
        let answer = query.get("/api/v1/label/job/values").await;
        assert!(answer.is_complete() && answer.json()["data"][0] == "of job", "{answer:?}");
        asked() > before
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn notifications_name_missing_data_without_querying_the_sources() {
    let healthy = healthy_store().await;
    let west = store(info(WEST), answers(Vec::new())).await;
    let lower = query(&[&healthy, &west], &["--farview.probe-interval=100ms"]).await;
    let upper = query(&[], &[&format!("--endpoint={}", lower.grpc), "--farview.probe-interval=100ms"]).await;
    let missing = async |query: &stage::Query| {
        let notifications = query.get("/api/v1/notifications").await.json()["data"].clone();
        let all = notifications.as_array().unwrap().iter().map(|one| one["missing"]["labels"]["cluster"].clone());
        all.collect::<Vec<_>>()
    };
    eventually("the lower query service is available", async || {
        upper.get("/api/v1/endpoints").await.json()["data"]["endpoints"][0]["inUse"] == true
    })
    .await;
    assert!(missing(&lower).await.is_empty() && missing(&upper).await.is_empty());
    drop(west);
    for query in [&lower, &upper] {
        eventually("the missing cluster is named", async || missing(query).await == ["west"]).await;
    }
    assert!(healthy.fake.requests.lock().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn tenancy_is_enforced_over_grpc() {
    let store = healthy_store().await;
    let lower = query(&[&store], &["--query.enforce-tenancy"]).await;
    let asked_for = |tenant: &str| {
        let wanted = farview_model::Matcher::equal("tenant_id", tenant);
        let mut requests = store.fake.requests.lock();
        !requests.is_empty() && requests.drain(..).all(|request| request.matchers.contains(&wanted))
    };

    // StoreAPI: a query service without enforced tenancy forwards the tenant ID.
    let upper = query(&[], &[&format!("--endpoint={}", lower.grpc)]).await;
    eventually("the lower query service is available", async || {
        upper.get("/api/v1/endpoints").await.json()["data"]["endpoints"][0]["inUse"] == true
    })
    .await;
    let answer = upper.send("GET /api/v1/query?query=up&time=1050 HTTP/1.0\r\nTHANOS-TENANT: a\r\n\r\n").await;
    assert_eq!(answer.status, 200, "{answer:?}");
    assert!(asked_for("a"));
    upper.instant("up", "").await;
    assert!(asked_for("default-tenant"), "requests without a tenant ID belong to the default tenant");

    // Query API.
    let address = format!("http://{}", lower.grpc);
    let mut client = farview_proto::thanos::query_client::QueryClient::connect(address).await.unwrap();
    let mut request = tonic::Request::new(farview_proto::thanos::QueryRequest {
        query: "up".to_owned(),
        time_seconds: 1_050,
        ..Default::default()
    });
    request.metadata_mut().insert("thanos-tenant", "b".parse().unwrap());
    client.query(request).await.unwrap();
    assert!(asked_for("b"));
    let mut request = tonic::Request::new(farview_proto::thanos::QueryRequest::default());
    request.metadata_mut().insert("thanos-tenant", "../b".parse().unwrap());
    assert_eq!(client.query(request).await.unwrap_err().code(), tonic::Code::InvalidArgument);
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_are_explained_and_analyzed() {
    let healthy = healthy_store().await;
    let query = query(&[&healthy], &[]).await;
    let text = stage::encoded("sum by (cluster) (rate(up[1m])) + 1");
    for path in ["query_explain?time=1050", "query_range_explain?start=1000&end=1090&step=10"] {
        let answer = query.get(&format!("/api/v1/{path}&query={text}")).await;
        let tree = answer.json()["data"].clone();
        assert_eq!(tree["name"], "[binary] +", "{answer:?}");
        assert_eq!(tree["children"][0]["name"], "[aggregate] sum by (cluster)", "{answer:?}");
        assert_eq!(tree["children"][0]["children"][0]["name"], "[matrixSelector] rate(up[1m])", "{answer:?}");
    }
    let answer = query.get(&format!("/api/v1/query?time=1050&analyze=true&query={text}")).await;
    let analysis = answer.json()["data"]["analysis"].clone();
    assert_eq!((&analysis["name"], &analysis["series"]), (&"[binary] +".into(), &1.into()), "{answer:?}");
    let sum = &analysis["children"][0];
    assert_eq!((&sum["series"], &sum["children"][0]["series"]), (&1.into(), &1.into()), "{answer:?}");
    assert!(sum["executionTime"].as_str().unwrap().ends_with('s'), "{answer:?}");
    assert_eq!(analysis["fanout"][0]["samples"], 10, "{answer:?}");
    let answer = query.get("/api/v1/query_explain?query=sum(").await;
    assert_eq!(answer.status, 400, "{answer:?}");
}
