//! Tests a global query service over those of several clusters.

use super::stage::{Stage, ask, graph, instant};
use super::{EAST_A, EAST_B, WEST};
use farview_integration::Farview;
use farview_integration::process::Answer;
use farview_testkit::link::{Cut, Link};
use farview_testkit::until;

async fn regional(stage: &Stage, endpoints: &[&Farview]) -> Farview {
    stage.twins(endpoints, &[]).await.with
}

/// All requests for results are on their way before the first byte comes back.
#[tokio::test(flavor = "multi_thread")]
async fn a_query_needs_one_round_trip_for_any_number_of_aggregations() {
    let stage = Stage::new();
    let store = stage.store(&[&stage.block(1, EAST_A, 0..120)], &[]).await;
    let east = regional(&stage, &[&store]).await;
    let link = Link::to(east.grpc).unwrap();
    let flags = vec![format!("--query={}", east.url()), format!("--data-dir={}", stage.folder().display())];
    let ruler = stage.start("rule", flags, &[]).await;
    let endpoints = [link.address, ruler.grpc].map(|address| format!("--endpoint={address}"));
    let patient = [
        "--query.replica-label=replica",
        "--query.timeout=1h",
        "--query.first-frame-timeout=1h",
        "--query.fingerprint-timeout=1h",
        "--farview.probe-interval=1h",
        "--farview.silence-timeout=1h",
    ];
    let global = stage.start("query", endpoints.into(), &patient).await;
    global.until("nothing", &[("time", "1700000000")], "all endpoints", Answer::is_complete).await.unwrap();
    let calls = async |method| global.metric("grpc_client_started_total", method).await.unwrap_or_default();
    let range = [("start", "1700000000"), ("end", "1700003600"), ("step", "60")];
    let sums = "sum(gappy) + sum(requests_total) + sum(level{job='db'}) + sum(level{job='api'})";
    for (path, text, expected) in [("/api/v1/query_range", "sum(level)", 1.0), ("/api/v1/query", sums, 5.0)] {
        let series = calls("Series").await;
        link.cut(Cut::Silence).await;
        let heal = async {
            until("the requests are sent", async || calls("Evaluate").await == expected).await;
            link.heal().unwrap();
        };
        let params = [&[("query", text), ("time", "1700003000")], &range[..]].concat();
        let (answer, ()) = tokio::join!(global.get(path, &params), heal);
        assert!(answer.unwrap().is_complete());
        assert_eq!([calls("Evaluate").await, calls("Series").await], [expected, series]);
    }
}

#[tokio::test]
async fn an_outage_gives_the_same_results_and_notices_as_without_leaves() {
    let stage = Stage::new();
    let start = async |seed, labels| stage.sidecar(labels, &[&stage.block(seed, labels, 0..120)], "").await;
    let mut sidecars = [start(1, EAST_A).await, start(2, EAST_B).await, start(3, WEST).await];
    let east = regional(&stage, &[&sidecars[0].0, &sidecars[1].0]).await;
    let west = regional(&stage, &[&sidecars[2].0]).await;
    let twins = stage.twins(&[&east, &west], &[]).await;
    for (lost, is_complete) in [(0, true), (1, false)] {
        sidecars[lost].0.kill().await.unwrap();
        let address = sidecars[lost].0.grpc.to_string();
        let is_noticed = |answer: &Answer| {
            [answer.infos(), answer.warnings()]
                .concat()
                .iter()
                .any(|text| text.contains(&address) && text.contains("is missing"))
        };
        east.until("level", &[("time", "1700000000")], "the outage", is_noticed).await.unwrap();
        for question in [
            graph("sum by (job) (rate(requests_total[5m]))", 0..120),
            instant("count(level)", 50),
            graph("level > 2", 9..30),
        ] {
            let before = twins.counts().await.0;
            let [with, without] =
                [ask(&twins.with, "", &question, &[]).await, ask(&twins.without, "", &question, &[]).await];
            let bodies = [&with, &without]
                .map(|answer| serde_json::json!({"status": "success", "data": answer.json["data"]}).to_string());
            assert_eq!(
                farview_integration::differential::difference(bodies[0].as_bytes(), bodies[1].as_bytes()).unwrap(),
                None
            );
            for answer in [&with, &without] {
                assert!(is_noticed(answer) && answer.warnings().is_empty() == is_complete, "{question}: {answer:?}");
            }
            assert!(twins.counts().await.0 > before, "{question}");
        }
    }
}
