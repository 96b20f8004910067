//! External labels and replica labels.

use super::HOUR;
use super::stage::{Stage, finds, finds_one, now, prometheus, scraping};
use farview_testkit::until;

#[tokio::test]
async fn a_pair_is_healthy_until_its_replica_label_is_unknown() {
    let stage = Stage::new();
    let [a, b] = ["a", "b"].map(|name| scraping(prometheus(&[("cluster", "home"), ("ha", name)]), "app"));
    let (a, b) = tokio::join!(a, b);
    let sidecars = [stage.sidecar(&a, &[]), stage.sidecar(&b, &[])];
    let right = stage.query(&[&sidecars[0], &sidecars[1]], &["--query.replica-label=ha"]);
    assert_eq!(finds(&right, &[]).await, "No problems found in 3 services.\n");
    finds_one(&stage.query(&[&right], &[]), "replica-label-unknown", "`--query.replica-label=ha`").await;
}

#[tokio::test]
async fn missing_labels_are_the_reason_for_a_sidecar_that_does_not_serve() {
    let stage = Stage::new();
    let server = prometheus(&[]).start().await.unwrap();
    let sidecar = stage.sidecar(&server, &[]);
    finds_one(&stage.query(&[&sidecar], &[]), "labels-missing", &sidecar.grpc.to_string()).await;
}

#[tokio::test]
async fn equal_labels_are_duplicates_in_one_cluster_and_a_shared_name_in_two() {
    let stage = Stage::new();
    let [a, b] = ["x", "y"].map(|target| scraping(prometheus(&[("cluster", "home")]), target));
    let (a, b) = tokio::join!(a, b);
    let first = stage.sidecar(&a, &[]);
    let again = stage.sidecar(&a, &[]);
    let second = stage.sidecar(&b, &[]);
    finds(&stage.query(&[&first, &again], &[]), &[]).await;
    finds_one(&stage.query(&[&first, &second], &[]), "labels-duplicate", r#"{cluster="home"}"#).await;
    let clusters = [stage.query(&[&first], &[]), stage.query(&[&second], &[])];
    finds_one(&stage.query(&[&clusters[0], &clusters[1]], &[]), "cluster-name-shared", r#"{cluster="home"}"#).await;
}

#[tokio::test]
async fn shards_are_no_replicas() {
    let stage = Stage::new();
    let [a, b] = ["a", "b"].map(|name| scraping(prometheus(&[("cluster", "home"), ("replica", name)]), name));
    let (a, b) = tokio::join!(a, b);
    let sidecars = [stage.sidecar(&a, &[]), stage.sidecar(&b, &[])];
    finds_one(&stage.query(&[&sidecars[0], &sidecars[1]], &[]), "not-replicas", "`--query.replica-label=replica`")
        .await;
}

#[tokio::test]
async fn changed_labels_are_found_in_the_uploaded_blocks() {
    let stage = Stage::new();
    let start = (now() - 8 * HOUR) / (2 * HOUR) * 7_200;
    let history = format!("old 1 {start}\nold 2 {}", start + 3_600);
    let mut server = prometheus(&[("cluster", "old")]).openmetrics(&history).start().await.unwrap();
    let mut sidecar = stage.uploader(&server, &stage.bucket());
    until("the block is uploaded", async || {
        sidecar.metric("thanos_shipper_uploads_total", "").await.is_ok_and(|count| count > 0.0)
    })
    .await;
    sidecar.kill().await.unwrap();
    server.set_external_labels(&[("cluster", "new")]).unwrap();
    server.reload().await.unwrap();
    sidecar.restart().unwrap();
    let store = stage.store(&stage.bucket(), &[]);
    finds_one(&stage.query(&[&sidecar, &store], &[]), "labels-changed", r#"from {cluster="old"} to {cluster="new"}"#)
        .await;
}
