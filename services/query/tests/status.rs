//! Tests of the API for the web UI: growth of series, unused metrics, and the times of missing data.

use crate::stage::{answers, info, query, series, store};
use farview_model::{ErrorKind, Labels, TimeRange};
use farview_storeapi::{Extent, Frame, Holding, Notice, StoreError, TsdbInfo};
use serde_json::json;
use std::sync::Arc;

const WEST: &[(&str, &str)] = &[("cluster", "west")];

#[tokio::test(flavor = "multi_thread")]
async fn series_are_ranked_by_their_change() {
    let all = [("big", "1"), ("big", "2"), ("big", "3"), ("new", "1"), ("new", "4")];
    let all = all.map(|(name, pod)| series(&[("__name__", name), ("cluster", "west"), ("pod", pod)], 1.0));
    let west = store(
        info(WEST),
        Arc::new(move |request| {
            let count = if request.range.maxt == 1_090_000 { 5 } else { 3 };
            answers(vec![Frame::Series(all[..count].to_vec())])(request)
        }),
    )
    .await;
    let query = query(&[&west], &[]).await;
    let get = async |more: &str| query.get(&format!("/api/v1/status/cardinality?time=1090&limit=1&{more}")).await;
    let expected = json!({
        "series": { "count": 5, "before": 3 },
        "metrics": [{ "name": "new", "count": 2, "before": 0 }],
        "labels": [{ "name": "pod", "count": 4, "before": 3 }],
        "pairs": [{ "name": "cluster", "value": "west", "count": 5, "before": 3 }],
    });
    let answer = get("offset=1m").await;
    assert_eq!(answer.json()["data"], expected, "{answer:?}");
    assert_eq!(get("").await.json()["data"]["metrics"], json!([{ "name": "big", "count": 3 }]));
    for wrong in ["offset=soon", "match[]=a&match[]=b"] {
        assert_eq!(get(wrong).await.status, 400, "{wrong}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_that_no_query_service_has_used_are_listed() {
    let west = store(info(WEST), answers(Vec::new())).await;
    // The store answers "of metric" when it is asked for the uses that were scraped.
    *west.fake.metrics.lock() = ["counted", "idle", "node_a", "of metric", "up"].map(str::to_owned).into();
    let query = query(&[&west], &[]).await;
    query.instant("up + {__name__=~'node_.+'} + {job='a'}", "").await;
    query.get("/api/v1/status/cardinality?match[]=counted").await;
    assert_eq!(query.get("/api/v1/status/unused_metrics").await.json()["data"]["metrics"], json!(["counted", "idle"]));
    assert!(query.get("/metrics").await.text.contains("farview_query_metric_used{metric=\"=~node_.+\"} 1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_see_only_their_own_queries_and_uses() {
    let west = store(info(WEST), answers(Vec::new())).await;
    *west.fake.metrics.lock() = vec!["salaries".to_owned()];
    let query = query(&[&west], &["--query.enforce-tenancy"]).await;
    query.send("GET /api/v1/query?query=salaries HTTP/1.0\r\nHost: x\r\nTHANOS-TENANT: a\r\n\r\n").await;
    assert_eq!(query.get("/api/v1/status/finished_queries").await.json()["data"], json!([]));
    assert_eq!(query.get("/api/v1/status/unused_metrics").await.json()["data"]["metrics"], json!(["salaries"]));
    assert!(!query.get("/metrics").await.text.contains("salaries"));
}

#[tokio::test(flavor = "multi_thread")]
async fn gaps_of_a_sidecar_below_exclude_the_times_that_stores_have() {
    let warning = "sidecar a:1 with {cluster=\"west\"} is missing for 5s, its data are not in this answer: refused; missing from 1970-01-01T00:20:00Z";
    let below = store(info(&[("region", "eu")]), answers(vec![Frame::Warning(Notice::parse(warning, 0))])).await;
    let mut bucket = info(WEST);
    "store".clone_into(&mut bucket.component);
    let uploaded = TsdbInfo { labels: Labels::from_pairs(WEST.iter().copied()), range: TimeRange::new(0, 1_800_000) };
    bucket.store.as_mut().unwrap().tsdbs.push(uploaded);
    let bucket = store(bucket, answers(Vec::new())).await;
    for (stores, from) in [(vec![&below], 1_200_000), (vec![&below, &bucket], 1_800_000)] {
        let path = "/api/v1/query_range?query=up&start=600&end=3000&step=60&completeness=true";
        let answer = query(&stores, &[]).await.get(path).await.json();
        assert_eq!(answer["data"]["completeness"]["gaps"][0]["minTime"], from, "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sidecar_that_fails_during_a_request_names_the_times_that_the_bucket_may_lack() {
    let labels = Labels::from_pairs(WEST.iter().copied());
    let uploaded = TimeRange::new(0, 1_800_000);
    let mut bucket = info(WEST);
    "store".clone_into(&mut bucket.component);
    bucket.store.as_mut().unwrap().tsdbs.push(TsdbInfo { labels: labels.clone(), range: uploaded });
    let bucket = store(bucket, answers(Vec::new())).await;
    // In the second case, Prometheus accepts late samples for the time of its block.
    for (open_from, first_gap, end) in
        [(1_800_000, 1_800_000, "; missing from 1970-01-01T00:30:00Z"), (0, 600_000, "gone")]
    {
        let extents = [uploaded, TimeRange::new(open_from, i64::MAX)].map(Extent::raw).into();
        let mut sidecar = info(WEST);
        sidecar.leaf = Some(vec![Holding { labels: labels.clone(), extents }]);
        let sidecar = store(sidecar, Arc::new(|_| Err(StoreError::new(ErrorKind::Unavailable, "gone")))).await;
        let path = "/api/v1/query_range?query=up&start=600&end=3000&step=60&completeness=true";
        let answer = query(&[&sidecar, &bucket], &[]).await.get(path).await.json();
        assert!(answer["warnings"][0].as_str().unwrap().ends_with(end), "{answer}");
        assert_eq!(answer["data"]["completeness"]["gaps"][0]["minTime"], first_gap, "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn series_with_equal_samples_count_like_others() {
    let mut found = Vec::new();
    for values in [[1.0; 3], [1.0, 2.0, 3.0]] {
        let one = |(pod, value)| series(&[("__name__", "m_total"), ("cluster", "west"), ("pod", pod)], value);
        let west =
            store(info(WEST), answers(vec![Frame::Series(["a", "b", "c"].into_iter().zip(values).map(one).collect())]))
                .await;
        let query = query(&[&west], &["--enable-feature=promql-per-step-stats"]).await;
        for text in ["count(m_total)", "count(rate(m_total[25s]))", "count+by(__name__)(rate(m_total[1m]))"] {
            let answer = query
                .get(&format!("/api/v1/query_range?query={text}&start=1030&end=1090&step=30&stats=all"))
                .await
                .json();
            assert_eq!(
                answer["data"]["result"],
                json!([{"metric": {}, "values": [[1030, "3"], [1060, "3"], [1090, "3"]]}])
            );
            found.push(answer["data"]["stats"]["samples"].clone());
        }
    }
    assert_eq!(found[1]["totalQueryableSamples"], 27);
    assert_eq!(found[..3], found[3..]);
}
