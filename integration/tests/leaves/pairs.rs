//! Compares the answers over the sidecars of a pair with those from all samples of both replicas.

use super::fleet::{CODES, TARGETS, minutes, scrape};
use super::stage::{MESH, Stage, Twins, ask, graph, instant};
use farview_integration::Farview;
use farview_integration::differential::Question;
use farview_integration::panels::PANELS;
use farview_testkit::prometheus::{Prometheus, Version};
use farview_workload::Mesh;

const SPARED: &str = "farview_query_pair_spared_series_total";

/// Starts a replica that scrapes every `interval` ms.
async fn replica(stage: &Stage, version: Version, number: usize, interval: i64) -> (Farview, Prometheus) {
    let prometheus = stage.prometheus((version, ["a", "b", "c"][number]), &scrape(number as i64, interval), "").await;
    (stage.beside(&prometheus, &[]).await, prometheus)
}

/// Compares the answers, and returns the number of series whose samples only the first replica has sent.
async fn spared(twins: &Twins, question: &Question) -> i64 {
    let before = twins.with.metric(SPARED, "").await.unwrap();
    let answer = twins.same(question, &[]).await;
    assert!(answer.is_complete() && answer.json["data"]["result"][0].is_object(), "{question}: {answer:?}");
    (twins.with.metric(SPARED, "").await.unwrap() - before) as i64
}

#[tokio::test]
async fn other_replicas_send_only_the_series_in_which_the_first_has_gaps() {
    let stage = Stage::new();
    let ((a, _a), (b, _b), (c, _c)) = tokio::join!(
        replica(&stage, Version::Three, 0, 15_000),
        replica(&stage, Version::Two, 1, 15_000),
        replica(&stage, Version::Three, 2, 15_000)
    );
    let most = TARGETS * CODES * 3 / 4;
    for endpoints in [&[&b, &a][..], &[&b, &c], &[&a, &b, &c]] {
        let twins = stage.twins(endpoints, &[]).await;
        let at_leaf = graph("sum by (job, code) (rate(requests_total[5m]))", 50..119);
        for question in [
            &at_leaf,
            &instant("count(increase(requests_total[10m]) > 100)", 96),
            &graph("max by (instance) (max_over_time(requests_total[7m:1m] offset 3m))", 15..70),
        ] {
            let before = twins.counts().await;
            assert!(spared(&twins, question).await >= most, "{question}");
            assert_eq!(twins.counts().await, (before.0 + 1, 0), "{question}");
        }
        for question in [
            graph("rate(requests_total[5m])", 85..115),
            instant("requests_total[12m]", 97),
            instant("requests_total", 61),
            graph("quantile(0.3, requests_total)", 15..25),
        ] {
            assert!(spared(&twins, &question).await >= most, "{question}");
        }
        let plan = twins.explained(&at_leaf).await;
        assert_eq!(plan[0]["leaves"].as_array().unwrap().len(), endpoints.len(), "{plan:?}");
        assert!(plan[0]["leaves"][1].as_str().unwrap().ends_with(" (fills gaps)"), "{plan:?}");
        let plan = twins.explained(&graph("avg(requests_total)", 50..119)).await;
        assert!(plan[0]["reason"].as_str().unwrap().contains("the others fill its gaps"), "{plan:?}");
    }

    // With little memory, the series are completed in several windows.
    let twins = stage.twins(&[&a, &b], &["--query.max-query-bytes=2MiB"]).await;
    assert!(spared(&twins, &graph("avg by (code) (rate(requests_total[5m]))", 50..119)).await > 0);
    let chunks = async || b.metric("farview_sidecar_chunks_sent_total", "").await.unwrap();
    let (question, before) = (graph("sum(rate(requests_total[5m]))", 85..119), chunks().await);
    ask(&twins.with, "", &question, &[]).await;
    let with = chunks().await - before;
    ask(&twins.without, "", &question, &[]).await;
    assert!(with > 0.0 && 4.0 * with < chunks().await - before - with);

    // Few series do not pay for the additional requests.
    let few = graph("sum(level{job='db'})", 70..119);
    assert!(spared(&twins, &few).await > 0);
    let plan = twins.explained(&few).await;
    assert!(plan[0]["reason"].as_str().unwrap().contains("few series"), "{plan:?}");
}

#[tokio::test]
async fn a_pair_with_a_mesh_in_blocks_and_in_memory_has_the_same_answers() {
    let stage = Stage::new();
    let start = async |version, number: usize| {
        let all = Mesh { native: false, missed_one_in: 1_000, ..MESH }.series(number, minutes(0..120));
        let scrapes = all.map(|one| (one.labels, one.timestamps.into_iter().zip(one.values).collect())).collect();
        let prometheus = stage.prometheus((version, ["a", "b"][number]), &scrapes, "").await;
        (stage.beside(&prometheus, &[]).await, prometheus)
    };
    let ((a, _a), (b, _b)) = tokio::join!(start(Version::Three, 0), start(Version::Two, 1));
    let twins = stage.twins(&[&a, &b], &[]).await;
    let of_floats: Vec<&str> = PANELS.into_iter().filter(|text| !text.contains("milliseconds[")).collect();
    twins.same_panels(&of_floats, 30..120).await;
    assert!(twins.with.metric(SPARED, "").await.unwrap() > 0.0);
}

#[tokio::test]
async fn a_faster_replica_is_still_preferred() {
    let stage = Stage::new();
    let ((a, _a), (b, _b)) =
        tokio::join!(replica(&stage, Version::Three, 0, 60_000), replica(&stage, Version::Three, 1, 30_000));
    let twins = stage.twins(&[&a, &b], &[]).await;
    assert_eq!(spared(&twins, &graph("sum by (job) (count_over_time(requests_total[5m]))", 65..85)).await, 0);
    assert_eq!(twins.counts().await, (0, 1));
}

#[tokio::test]
async fn random_queries_over_a_pair_and_its_store_have_the_same_answers() {
    let stage = Stage::new();
    let [[a_old, a_new], [b_old, b_new]] = [(1, "a"), (2, "b")]
        .map(|(seed, name)| [0..30, 30..120].map(|minutes| stage.block(seed, ("east", name), minutes)));
    let (blocks_a, blocks_b) = ([&a_old, &a_new], [&b_old, &b_new]);
    let ((a, _a), (b, _b)) =
        tokio::join!(stage.sidecar(("east", "a"), &blocks_a, ""), stage.sidecar(("east", "b"), &blocks_b, ""));
    let store = stage.store(&[&a_old, &b_old], &[]).await;
    let twins = stage.twins(&[&a, &b, &store], &[]).await;
    twins.same_with_seed(9).await;
    assert!(twins.with.metric(SPARED, "").await.unwrap() > 0.0);
}

#[tokio::test]
async fn a_replica_answers_for_one_that_is_frozen_or_lost() {
    let stage = Stage::new();
    let (a, b) = tokio::join!(replica(&stage, Version::Three, 0, 15_000), replica(&stage, Version::Two, 1, 15_000));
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
        tokio::join!(replica(&stage, Version::Three, 0, 15_000), replica(&stage, Version::Three, 1, 15_000));
    let question = graph("sum by (job) (rate(requests_total[5m]))", 90..119);
    // The first replica stops after some frames. The second one fails within its list, or when it is asked for samples.
    for (faulty, limit) in [(0, "series=150"), (1, "series=150"), (1, "samples=1")] {
        let limited = stage.beside([&first, &second][faulty], &[&format!("--store.limits.request-{limit}")]).await;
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
