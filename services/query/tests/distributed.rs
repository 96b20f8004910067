//! Tests of `--query.mode=distributed`: query services below evaluate aggregations if the result is correct, and all
//! answers equal those of a local evaluation.

use crate::stage;
use crate::stage::{Query, RunningStore, TIMES, answers, encoded, eventually, info, query, store};
use farview_series::{AggrChunk, ChunkData, ChunkSeries};
use farview_storeapi::Frame;
use farview_tsdb::Chunk;

const REPLICA: &str = "--query.replica-label=replica";

fn counter(labels: &[(&str, &str)], from: f64, step: f64) -> ChunkSeries {
    let values: Vec<f64> = (0..TIMES.len()).map(|i| from + i as f64 * step).collect();
    let chunk = Chunk::encode_xor(&TIMES, &values);
    ChunkSeries {
        labels: farview_model::Labels::from_pairs(labels.iter().copied()),
        chunks: vec![AggrChunk { mint: TIMES[0], maxt: TIMES[9], data: ChunkData::Raw(chunk), source: None }],
    }
}

/// Starts a store with one replica of a cluster. It has two jobs, one with two pods and one with a single pod.
async fn store_of_replica(cluster: &str, replica: &str, scale: f64) -> RunningStore {
    let mut series = Vec::new();
    for (job, pod, step) in [("api", "1", 1.0), ("api", "2", 2.5), ("db", "1", 0.1)] {
        let labels = [("__name__", "requests"), ("cluster", cluster), ("job", job), ("pod", pod), ("replica", replica)];
        series.push(counter(&labels, step * 7.0, step * scale));
    }
    let mut info = info(&[("cluster", cluster), ("replica", replica)]);
    // The store does not remove replica labels.
    info.store.as_mut().unwrap().supports_without_replica_labels = false;
    store(info, answers(vec![Frame::Series(series)])).await
}

/// Starts a query service over stores, as an endpoint of another query service.
async fn query_over_stores(stores: &[&RunningStore]) -> Query {
    query(stores, &[REPLICA]).await
}

async fn query_over_queries(queries: &[&Query], flags: &[&str]) -> Query {
    let endpoints: Vec<String> = queries.iter().map(|query| format!("--endpoint={}", query.grpc)).collect();
    let flags: Vec<&str> = endpoints.iter().map(String::as_str).chain(flags.iter().copied()).chain([REPLICA]).collect();
    let above = query(&[], &flags).await;
    eventually("the query services below have announced their labels", async || {
        let json = above.get("/api/v1/endpoints").await.json();
        let all = json["data"]["endpoints"].as_array().cloned().unwrap_or_default();
        all.iter().filter(|endpoint| endpoint["inUse"] == true && endpoint["labelSets"][0].is_object()).count()
            == queries.len()
    })
    .await;
    above
}

const DISTRIBUTED: &str = "--query.mode=distributed";

async fn explained(query: &Query, promql: &str) -> String {
    query.get(&format!("/api/v1/query_explain?time=1050&query={}", encoded(promql))).await.text
}

/// Runs an instant query and a range query on both services. The answers must be equal except for the last digits.
/// Returns the first answer.
async fn assert_same(a: &Query, b: &Query, promql: &str) -> serde_json::Value {
    let mut first = None;
    for path in [
        format!("/api/v1/query?time=1050.123&completeness=true&query={}", encoded(promql)),
        format!("/api/v1/query_range?start=1010.5&end=1090&step=20&query={}", encoded(promql)),
    ] {
        let a = a.get(&path).await;
        let b = b.get(&path).await;
        assert_eq!((a.status, a.is_complete()), (b.status, b.is_complete()), "{promql}: {a:?} {b:?}");
        let a = a.json();
        let b = b.json();
        for field in ["warnings", "infos", "error"] {
            assert_eq!(a[field], b[field], "{promql}");
        }
        for field in ["complete", "missing", "failed"] {
            assert_eq!(a["data"]["completeness"][field], b["data"]["completeness"][field], "{promql}");
        }
        assert_eq!(rounded(&a["data"]["result"]), rounded(&b["data"]["result"]), "{promql}");
        first.get_or_insert(a);
    }
    first.unwrap()
}

/// Formats a result with its numbers rounded to twelve digits.
fn rounded(result: &serde_json::Value) -> String {
    match result {
        serde_json::Value::String(text) => text.parse::<f64>().map_or(text.clone(), |value| format!("{value:.11e}")),
        serde_json::Value::Array(all) => all.iter().map(|one| rounded(one) + ",").collect(),
        serde_json::Value::Object(all) => all.iter().map(|(name, one)| format!("{name}={};", rounded(one))).collect(),
        other => other.to_string(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn distributed_aggregations_equal_local_ones() {
    let stores = [
        store_of_replica("a", "0", 1.0).await,
        store_of_replica("a", "1", 1.0).await,
        store_of_replica("b", "0", 3.0).await,
    ];
    let a = query_over_stores(&[&stores[0], &stores[1]]).await;
    let b = query_over_stores(&[&stores[2]]).await;
    let local = query_over_queries(&[&a, &b], &[]).await;
    let distributed = query_over_queries(&[&a, &b], &[DISTRIBUTED]).await;

    let remote = format!("[remote] {}", a.grpc);
    for (promql, is_remote) in [
        ("sum by (job) (rate(requests[40s]))", true),
        ("sum(requests) / count(requests)", true),
        ("min without (pod) (requests)", true),
        ("max by (cluster, job) (requests > 10)", true),
        ("group by (pod) (requests)", true),
        ("abs(sum by (pod) (requests))", true),
        ("sum(max_over_time(requests[40s:10s]))", true),
        ("sum(sum by (job) (requests offset 10s))", true),
        ("avg(requests)", true),
        ("avg by (job) (rate(requests[40s]))", true),
        ("topk(2, rate(requests[40s]))", true),
        ("bottomk by (job) (1, requests)", true),
        ("max(count_values(\"value\", round(requests, 10)))", true),
        // Each group is in a single cluster.
        ("quantile by (cluster) (0.5, requests)", true),
        ("stddev without (pod) (requests)", true),
        ("topk by (cluster) (1, requests)", true),
        // Matching series are in the same cluster.
        ("sum(requests - on (cluster, job, pod) requests)", true),
        ("sum(rate(requests[40s]) / requests)", true),
        ("max(sum by (cluster) (requests))", true),
        // A single cluster has all selected series and can evaluate any aggregation.
        ("topk(1, requests{cluster=\"a\"})", true),
        ("quantile(0.5, requests{cluster=\"a\"} / on (job, pod) requests{cluster=\"a\"})", true),
        ("stddev(requests)", false),
        ("sum(requests - on (job, pod) group_left () requests{cluster=\"a\"})", false),
        ("sum_over_time(sum(requests)[40s:10s])", true),
        ("requests > 10", true),
        ("requests", false),
    ] {
        let plan = explained(&distributed, promql).await;
        assert_eq!(plan.contains(&remote), is_remote, "{promql}: {plan}");
        assert!(!explained(&local, promql).await.contains("[remote]"), "{promql}");
        let answer = assert_same(&local, &distributed, promql).await;
        assert!(answer["data"]["result"][0].is_object(), "{promql}: {answer}");
    }
    // Annotations have the correct position in the query, and errors are the same.
    let answer = assert_same(&local, &distributed, "1 +\n  sum(rate(requests[40s]))").await;
    assert!(answer["infos"][0].as_str().unwrap().ends_with("\"requests\" (2:12)"), "{answer}");
    assert_same(&local, &distributed, "sum(requests * on () requests)").await;
    // Some results do not determine the result over all series: equal values in topk, and sums that exceed the range of
    // a number. The series are then fetched after all.
    for promql in ["topk(3, requests > bool 0)", "avg(clamp_max(requests, 1) * 1.7e308)"] {
        assert!(explained(&distributed, promql).await.contains(&remote), "{promql}");
        let answer = assert_same(&local, &distributed, promql).await;
        assert!(answer["data"]["result"][0].is_object(), "{promql}: {answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unmatched_duplicates_are_an_error_only_without_pushdown() {
    let stores = [store_of_replica("a", "0", 1.0).await, store_of_replica("b", "0", 3.0).await];
    let a = query_over_stores(&[&stores[0]]).await;
    let b = query_over_stores(&[&stores[1]]).await;
    let local = query_over_queries(&[&a, &b], &["--query.leaves=false"]).await;
    let distributed = query_over_queries(&[&a, &b], &[DISTRIBUTED]).await;
    // The left side has no series in cluster a, and the right side has none in cluster b.
    let promql = "sum((requests > 40) * on (cluster) group_left () requests{cluster=\"a\"})";
    let answer = local.instant(promql, "").await;
    assert!(answer.text.contains("found duplicate series"), "{answer:?}");
    assert_eq!(distributed.instant(promql, "").await.json()["data"]["result"], serde_json::json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_data_are_aggregated_locally() {
    let stores = [
        store_of_replica("a", "0", 1.0).await,
        store_of_replica("a", "1", 1.0).await,
        store_of_replica("b", "0", 3.0).await,
    ];
    let a = query_over_stores(&[&stores[0], &stores[2]]).await;
    let b = query_over_stores(&[&stores[1]]).await;
    let local = query_over_queries(&[&a, &b], &[]).await;
    let distributed = query_over_queries(&[&a, &b], &[DISTRIBUTED]).await;
    let promql = "sum(requests)";
    assert!(!explained(&distributed, promql).await.contains("[remote]"));
    let answer = assert_same(&local, &distributed, promql).await;
    // The two replicas of cluster a are counted once.
    let once = assert_same(&local, &distributed, "sum(requests{cluster=\"a\"}) + sum(requests{cluster=\"b\"})").await;
    assert_eq!(rounded(&answer["data"]["result"][0]["value"]), rounded(&once["data"]["result"][0]["value"]));

    // With `--query.partition-label`, other labels with different values prove nothing.
    let a = query_over_stores(&[&stores[0], &stores[1]]).await;
    let b = query_over_stores(&[&stores[2]]).await;
    let by_region = query_over_queries(&[&a, &b], &[DISTRIBUTED, "--query.partition-label=region"]).await;
    assert!(!explained(&by_region, promql).await.contains("[remote]"));
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_data_cause_the_same_warnings_in_both_modes() {
    let a0 = store_of_replica("a", "0", 1.0).await;
    let b0 = store_of_replica("b", "0", 3.0).await;
    let a = query_over_stores(&[&a0]).await;
    let b = query_over_stores(&[&b0]).await;
    let local = query_over_queries(&[&a, &b], &[]).await;
    let distributed = query_over_queries(&[&a, &b], &[DISTRIBUTED]).await;
    let promql = "sum by (cluster) (requests)";
    assert_eq!(assert_same(&local, &distributed, promql).await["data"]["result"].as_array().unwrap().len(), 2);
    drop(b0);
    eventually("the query service below reports its missing store", async || {
        !b.instant("requests", "").await.is_complete()
    })
    .await;
    for query in [&local, &distributed] {
        eventually("the query services above report it", async || {
            let answer = query.instant(promql, "").await;
            !answer.is_complete() && answer.warnings().contains(&b.grpc.to_string())
        })
        .await;
        let strict = query.instant(promql, "&partial_response=false").await;
        assert_ne!(strict.status, 200, "{strict:?}");
    }
    let without_places = |answer: stage::Answer| answer.json()["data"]["result"].clone();
    assert_eq!(without_places(local.instant(promql, "").await), without_places(distributed.instant(promql, "").await));
}
