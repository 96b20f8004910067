//! Tests the answers over sidecars that are replicas of each other.

use super::fleet::scrape;
use super::stage::{Stage, ask, graph, instant};
use farview_integration::Farview;
use farview_testkit::prometheus::{Prometheus, Version};

/// Starts a replica that scrapes every `interval` ms.
async fn replica(
    stage: &Stage,
    version: Version,
    number: usize,
    interval: i64,
    flags: &[&str],
) -> (Farview, Prometheus) {
    let prometheus = stage.prometheus((version, ["a", "b", "c"][number]), &scrape(number as i64, interval), "").await;
    (stage.beside(&prometheus, flags).await, prometheus)
}

#[tokio::test]
async fn a_faster_replica_is_preferred() {
    let stage = Stage::new();
    let ((a, _a), (b, _b)) =
        tokio::join!(replica(&stage, Version::Three, 0, 60_000, &[]), replica(&stage, Version::Three, 1, 30_000, &[]));
    let twins = stage.twins_over(&[&a, &b], &[&b], &[]).await;
    twins.same(&graph("sum(count_over_time(requests_total{instance='10.0.0.40:80'}[5m]))", 65..85), &[]).await;
}

#[tokio::test]
async fn random_queries_over_a_pair_and_its_store_have_the_same_answers() {
    let stage = Stage::new();
    let [[a_old, a_new], [b_old, b_new]] = [(1, "a"), (2, "b")]
        .map(|(seed, name)| [0..30, 30..120].map(|minutes| stage.block(seed, ("east", name), minutes)));
    let blocks_a = [&a_old, &a_new];
    let blocks_b = [&b_old, &b_new];
    let ((a, _a), (b, _b)) =
        tokio::join!(stage.sidecar(("east", "a"), &blocks_a, ""), stage.sidecar(("east", "b"), &blocks_b, ""));
    let store = stage.store(&[&a_old, &b_old], &[]).await;
    let twins = stage.twins(&[&a, &b, &store], &[]).await;
    twins.expect_plan(&graph("sum(level)", 0..120), &[(25, &[&store]), (15, &[]), (80, &[&a])]).await;
    twins.same_with_seed(9).await;
}

#[tokio::test]
async fn a_replica_answers_for_one_that_is_frozen_or_lost() {
    let stage = Stage::new();
    // With its head cache, a sidecar does not wait for a frozen Prometheus.
    let start = |version, number| replica(&stage, version, number, 15_000, &["--store.head-cache-size=0"]);
    let (a, b) = tokio::join!(start(Version::Three, 0), start(Version::Two, 1));
    let mut replicas = [a, b];
    let questions =
        [graph("sum by (job) (rate(requests_total[5m]))", 90..119), instant("rate(requests_total[5m])", 97)];
    for (faulty, fault) in
        [(0, "frozen Prometheus"), (1, "frozen Prometheus"), (0, "frozen"), (1, "frozen"), (0, "lost"), (1, "lost")]
    {
        let twins = stage
            .twins_over(&[&replicas[0].0, &replicas[1].0], &[&replicas[1 - faulty].0], &["--farview.probe-interval=1h"])
            .await;
        let (sidecar, prometheus) = &mut replicas[faulty];
        match fault {
            "frozen Prometheus" => prometheus.freeze().await.unwrap(),
            "frozen" => sidecar.signal("STOP").await.unwrap(),
            _ => sidecar.kill().await.unwrap(),
        }
        for question in &questions {
            let strict = [("partial_response", "false")];
            let (answer, alone) =
                tokio::join!(ask(&twins.with, "", question, &strict), ask(&twins.without, "", question, &[]));
            assert_eq!(answer.json["data"]["result"], alone.json["data"]["result"], "{fault} {faulty}: {answer:?}");
            let is_reported = answer.infos().concat().contains(&sidecar.grpc.to_string());
            assert!(is_reported && answer.warnings().is_empty(), "{fault} {faulty}: {answer:?}");
        }
        match fault {
            "frozen Prometheus" => prometheus.thaw().await.unwrap(),
            "frozen" => sidecar.signal("CONT").await.unwrap(),
            _ => sidecar.restart().unwrap(),
        }
        sidecar.ready().await.unwrap();
    }
}

#[tokio::test]
async fn replicas_that_fail_within_their_answers_are_reported() {
    let stage = Stage::new();
    let ((a, first), (b, second)) =
        tokio::join!(replica(&stage, Version::Three, 0, 15_000, &[]), replica(&stage, Version::Three, 1, 15_000, &[]));
    let question = graph("sum by (job) (rate(requests_total[5m]))", 90..119);
    // A replica stops after some frames, or before the first one.
    for (faulty, limit) in [(0, "series=150"), (1, "series=150"), (1, "samples=1")] {
        // Both queries must be cut off at the same series, so the head cache must not begin to answer between them.
        let limited = stage
            .beside(
                [&first, &second][faulty],
                &[&format!("--store.limits.request-{limit}"), "--store.head-cache-size=0"],
            )
            .await;
        let twins = stage.twins(&[&limited, [&b, &a][faulty]], &[]).await;
        let (with, without) =
            tokio::join!(ask(&twins.with, "", &question, &[]), ask(&twins.without, "", &question, &[]));
        for answer in [&with, &without] {
            let [warning] = &answer.warnings()[..] else { panic!("{limit}: {answer:?}") };
            assert!(warning.contains(&limited.grpc.to_string()) && warning.contains("--store.limits"), "{warning}");
        }
        assert_eq!(with.json["data"]["result"], without.json["data"]["result"], "{limit}");
    }
}
