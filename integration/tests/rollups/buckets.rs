//! Tests totals over several buckets, each of which has its own roll-ups and retention.

use super::*;

const TEXT: &str = "sum(memory)";

async fn site(cluster: &str, pod: &str, value: f64) -> Site {
    let site = Site::new();
    let memory = series("memory", &[("pod", pod)], |minute| (minute < 2 * 24 * 60).then_some(value));
    let count = memory.values.len() - 1;
    let memory =
        Series { timestamps: memory.timestamps[..count].into(), values: memory.values[..count].into(), ..memory };
    write_series(&site.bucket, &[("cluster", cluster)], DAYS, [memory]).unwrap();
    site.compact(&[]).await;
    site
}

#[tokio::test(flavor = "multi_thread")]
async fn series_with_the_same_external_labels_in_two_buckets_both_count() {
    let (first, second) = tokio::join!(site("east", "a", 3.0), site("east", "b", 4.0));
    let [store, _query] = first.serve(&[]).await;
    let [_store, query] = second.serve(&[&store]).await;
    let answer = ask(&query, TEXT, DAYS.maxt, "auto").await;
    assert_eq!((values(&answer), answer.warnings()), (vec![7.0; 92], Vec::new()));

    tokio::join!(first.compact(&EXPIRE), second.compact(&EXPIRE));
    let [store, _query] = first.serve(&[]).await;
    let [_store, query] = second.serve(&[&store]).await;
    let answer = ask(&query, TEXT, DAYS.maxt, "auto").await;
    assert!(answer.warnings().iter().any(|text| text.contains("a total for each bucket")), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_only_roll_ups_counts_beside_one_with_raw_data() {
    let (first, second) = tokio::join!(site("east", "a", 1.0), site("west", "a", 10.0));
    first.compact(&EXPIRE).await;
    let [store, _query] = first.serve(&[]).await;
    let [_store, query] = second.serve(&[&store]).await;
    let answer = ask(&query, "sum(memory) > 0", DAYS.maxt, "auto").await;
    assert_eq!(values(&answer), [11.0; 92], "{answer:?}");
    let answer = ask(&query, TEXT, DAYS.maxt, "0s").await;
    assert!(!answer.is_complete(), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_spares_another_bucket_with_the_same_external_labels() {
    let (first, second) = tokio::join!(site("east", "a", 3.0), site("east", "b", 4.0));
    deletion::delete_series(&first, &["--match=memory"]).await;
    let [store, _query] = first.serve(&[]).await;
    let [_store, query] = second.serve(&[&store]).await;
    for resolution in ["0s", "5m"] {
        assert_eq!(values(&ask(&query, TEXT, DAYS.maxt, resolution).await), [4.0; 92]);
    }
    let pods = query.get("/api/v1/label/pod/values", &[]).await.unwrap();
    assert_eq!(pods.json["data"], serde_json::json!(["b"]));
    assert!(pods.infos().concat().contains("until a deletion is final"), "{pods:?}");
}
