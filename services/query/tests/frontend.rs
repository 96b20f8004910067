//! Tests of the flags of Thanos' query frontend.

use crate::stage::{RunningStore, answers, info, query, series, store, streams};
use farview_bootstrap::{App as _, Process};
use farview_model::ErrorKind;
use farview_query::{App, Config};
use farview_storeapi::{Frame, StoreError};
use futures::StreamExt;
use std::sync::atomic::{AtomicUsize, Ordering};

const WEST: &[(&str, &str)] = &[("cluster", "west")];
const GRAPH: &str = "/api/v1/query_range?query=up&start=1003&end=1088&step=10";

fn up() -> Frame {
    Frame::Series(vec![series(&[("__name__", "up"), ("cluster", "west")], 1.0)])
}

/// Starts a store whose first answers break off.
async fn failing(times: usize) -> RunningStore {
    let calls = AtomicUsize::new(0);
    let script = streams(move || {
        let error = StoreError::new(ErrorKind::Unavailable, "restarting");
        futures::stream::iter([if calls.fetch_add(1, Ordering::SeqCst) < times { Err(error) } else { Ok(up()) }])
            .boxed()
    });
    store(info(WEST), script).await
}

#[tokio::test]
async fn all_flags_of_the_query_frontend_are_accepted() {
    let flags = "--query-frontend.downstream-url=http://query:9090 --query-frontend.downstream-tripper-config={} \
        --query-range.split-interval=12h --query-range.min-split-interval=1h --query-range.max-split-interval=96h \
        --query-range.horizontal-shards=4 --query-range.align-range-with-step --query-range.max-retries-per-request=10 \
        --query.max-retries-per-request=5 --query-range.max-query-parallelism=14 --query-range.max-query-length=0 \
        --query-range.response-cache-max-freshness=1m --cache-compression-type=snappy --labels.split-interval=12h \
        --labels.max-retries-per-request=10 --labels.max-query-parallelism=14 --labels.response-cache-max-freshness=1m \
        --labels.default-time-range=24h --labels.partial-response --no-query-range.request-downsampled \
        --query-frontend.vertical-shards=2 --query-range.partial-response --query-frontend.log-queries-longer-than=-1s \
        --query-frontend.force-query-stats --query-frontend.slow-query-logs-user-header=X-User \
        --query-frontend.forward-header=Authorization --query-frontend.tenant-header=X-Scope-OrgID \
        --query-frontend.default-tenant-id=anonymous --query-frontend.org-id-header=X-Org \
        --query-frontend.compress-responses --web.disable-cors --query-frontend.enable-x-functions";
    let yaml = "\"config\":\n  \"max_size\": \"0\"\n  \"max_size_items\": 2048\n  \"validity\": \"6h\"\n\"type\": \"in-memory\"\n";
    let caches = ["query-range", "labels"].map(|kind| format!("--{kind}.response-cache-config={yaml}"));
    let west = store(info(WEST), answers(vec![up()])).await;
    let service = query(&[&west], &flags.split(' ').chain(caches.iter().map(String::as_str)).collect::<Vec<_>>()).await;

    let headers = "X-Scope-OrgID: team\r\nX-User: ann\r\nX-Org: shop";
    let answer = service.send(&format!("GET {GRAPH} HTTP/1.0\r\nHost: x\r\n{headers}\r\n\r\n")).await.json();
    let times: Vec<_> = answer["data"]["result"][0]["values"]
        .as_array()
        .unwrap()
        .iter()
        .map(|point| point[0].as_i64().unwrap())
        .collect();
    assert_eq!(times, (1_000..=1_080).step_by(10).collect::<Vec<_>>());
    assert_eq!(service.instant("xrate(up[1m])", "").await.status, 200);
    let tenants: Vec<_> = west.fake.requests.lock().iter().map(|request| request.tenant.clone()).collect();
    assert_eq!(tenants, ["team", "anonymous"]);
    assert!(service.get("/api/v1/status/finished_queries").await.text.contains("user=ann org=shop"));
    service.get("/api/v1/label/job/values").await;
    let range = *west.fake.label_ranges.lock().last().unwrap();
    assert_eq!(range.maxt - range.mint, 86_400_000);
}

#[tokio::test]
async fn nothing_is_kept_of_endpoints_without_fingerprints() {
    let west = store(info(WEST), answers(vec![up()])).await;
    let service = query(&[&west], &[]).await;
    for calls in 1..=3 {
        assert!(service.get(GRAPH).await.head.contains("cache-status: farview; fwd=miss"));
        assert_eq!(west.fake.requests.lock().len(), calls);
    }
}

#[tokio::test]
async fn failed_requests_are_retried_up_to_the_limit() {
    let strict = ["--no-query-range.partial-response", "--no-labels.partial-response"];
    for (path, flag) in [
        (GRAPH, "--query-range.max-retries-per-request=2"),
        ("/api/v1/query?query=up&time=1050", "--query.max-retries-per-request=2"),
        ("/api/v1/series?match[]=up", "--labels.max-retries-per-request=2"),
    ] {
        for (failures, status) in [(2, 200), (3, 503)] {
            let west = failing(failures).await;
            let answer = query(&[&west], &[strict[0], strict[1], flag]).await.get(path).await;
            assert_eq!((answer.status, answer.is_complete()), (status, status == 200), "{path}: {answer:?}");
            assert_eq!(west.fake.requests.lock().len(), 3, "{path}");
        }
    }
}

#[tokio::test]
async fn the_flag_of_a_list_makes_only_that_list_strict() {
    let west = store(info(WEST), answers(vec![up()])).await;
    let lists = [("rule", "rules"), ("target", "targets"), ("metric-metadata", "metadata")];
    for (flag, strict) in lists {
        let flags = [&format!("--no-{flag}.partial-response"), "--endpoint=127.0.0.1:1"];
        let service = query(&[&west], &flags).await;
        for (_, path) in lists {
            let answer = service.get(&format!("/api/v1/{path}")).await;
            assert_eq!(answer.status, if path == strict { 503 } else { 200 }, "{flag}: {answer:?}");
        }
    }
}

#[tokio::test]
async fn a_range_beyond_the_maximum_length_is_refused() {
    let west = store(info(WEST), answers(vec![up()])).await;
    assert_eq!(query(&[&west], &["--query-range.max-query-length=85s"]).await.get(GRAPH).await.status, 200);
    let answer = query(&[&west], &["--query-range.max-query-length=84s"]).await.get(GRAPH).await;
    assert!(
        answer.status == 400 && answer.text.contains("limit: 1m24s) (--query-range.max-query-length)"),
        "{answer:?}"
    );
}

#[tokio::test]
async fn errors_name_the_invalid_setting_of_a_response_cache() {
    for (yaml, expected) in [
        ("type: MEMCACHE", "did you mean MEMCACHED?"),
        ("type: REDIS", "addr is not set"),
        ("\u{feff}type: IN-MEMORY\r\nconfig:\r\n  validity:\r\n  max_items: 5\r\n", "max_items"),
    ] {
        let config: Config = farview_config::parse([format!("--labels.response-cache-config={yaml}")]).unwrap();
        let error = format!("{:#}", App::build(config, Process::for_test("query")).await.err().unwrap());
        assert!(error.contains("labels.response-cache-config") && error.contains(expected), "{error}");
    }
}
