//! Tests the global view over real Prometheus servers found by DNS: responses are complete, or report what is missing.

use farview_integration::Farview;
use farview_integration::process::Answer;
use farview_integration::world::{Plan, World};
use farview_testkit::ports::free;
use farview_testkit::prometheus::ScrapeTarget;

async fn world(dir: &std::path::Path, targets: &[std::net::SocketAddr], flags: &[&str]) -> World {
    let query_args = flags.iter().map(|flag| (*flag).to_owned()).collect();
    let plan = Plan { targets: targets.to_vec(), query_args, ..Plan::east_and_west() };
    World::start(&farview_integration::binary().unwrap(), dir, plan).await.unwrap()
}

/// Repeats a global query until `wanted` accepts the response. `wanted` may panic if a response must never occur.
async fn until(
    world: &World,
    query: &str,
    params: &[(&str, &str)],
    what: &str,
    wanted: impl Fn(&Answer) -> bool,
) -> Answer {
    world.global.until(query, params, what, wanted).await.unwrap()
}

fn clusters(answer: &Answer) -> Vec<String> {
    let mut names: Vec<String> =
        answer.vector().iter().map(|(labels, _)| labels["cluster"].as_str().unwrap_or_default().to_owned()).collect();
    names.sort();
    names.dedup();
    names
}

/// Returns for how many seconds a response says that an endpoint is missing.
fn missing_for(answer: &Answer) -> Option<u64> {
    answer.warnings().concat().split_once("is missing for ")?.1.split_once('s')?.0.parse().ok()
}

/// Returns the number of the target's series in each cluster.
const QUERY: &str = "count by (cluster) (farview_linear)";

#[tokio::test(flavor = "multi_thread")]
async fn responses_are_complete_or_report_missing_data() {
    let dir = tempfile::tempdir().unwrap();
    let target = ScrapeTarget::start(7).await.unwrap();
    let mut world = world(dir.path(), &[target.addr()], &["--farview.probe-interval=1s"]).await;

    // First with deduplication, then with separate replicas.
    let answer =
        until(&world, QUERY, &[], "both clusters", |a| a.is_complete() && clusters(a) == ["east", "west"]).await;
    assert!(answer.vector().iter().all(|(_, count)| count == "7"), "{answer:?}");
    assert!(answer.warnings().is_empty() && answer.infos().is_empty(), "{answer:?}");
    let apart = "count by (cluster, replica) (farview_linear)";
    until(&world, apart, &[("dedup", "false")], "three separate replicas", |a| a.vector().len() == 3).await;

    // The value of every sample is a function of its time.
    let range = world.global.get("/api/v1/query", &[("query", "farview_linear[20s]")]).await.unwrap();
    let mut checked = 0;
    for series in range.json["data"]["result"].as_array().unwrap() {
        let i: usize = series["metric"]["series"].as_str().unwrap().parse().unwrap();
        for point in series["values"].as_array().unwrap() {
            let millis = (point[0].as_f64().unwrap() * 1_000.0).round() as i64;
            let value: f64 = point[1].as_str().unwrap().parse().unwrap();
            assert_eq!(value, ScrapeTarget::value(i, millis), "series {i} at {millis}");
            checked += 1;
        }
    }
    assert!(checked >= 14, "{checked} samples were checked");

    // One replica of the pair fails: the result stays complete, with a message about the replica.
    world.clusters[0].prometheus[0].kill().await.unwrap();
    let said =
        |answer: &Answer, name: &str| [answer.warnings(), answer.infos()].concat().iter().any(|t| t.contains(name));
    until(&world, QUERY, &[], "a message about the lost replica", |answer| {
        assert_eq!(clusters(answer), ["east", "west"], "the other replica still has the data: {answer:?}");
        said(answer, "replica=\"a\"")
    })
    .await;

    // The only replica of the other cluster fails: every incomplete response must have a warning.
    world.clusters[1].prometheus[0].kill().await.unwrap();
    until(&world, QUERY, &[], "a warning about the lost cluster", |answer| {
        let lacks = clusters(answer) == ["east"];
        assert!(!lacks || (said(answer, "west") && !answer.is_complete()), "silently incomplete: {answer:?}");
        lacks
    })
    .await;
    let strict = world.global.query(QUERY, &[("partial_response", "false")]).await.unwrap();
    assert_eq!((strict.status, strict.json["status"].as_str()), (503, Some("error")), "{strict:?}");

    // The warning must not disappear while the cluster is missing, here for five intervals of the probes.
    until(&world, QUERY, &[], "the cluster has been missing for a while", |answer| {
        assert!(said(answer, "west") && !answer.is_complete(), "the warning is missing: {answer:?}");
        missing_for(answer) >= Some(5)
    })
    .await;
    // Queries that cannot match data of the missing cluster have no warning.
    let east = until(&world, "count(farview_linear{cluster=\"east\"})", &[], "east alone", |a| !said(a, "west")).await;
    assert_eq!(east.vector().len(), 1);

    // After both have restarted, responses are complete again.
    world.clusters[0].prometheus[0].restart().await.unwrap();
    world.clusters[1].prometheus[0].restart().await.unwrap();
    until(&world, QUERY, &[], "complete again", |a| a.is_complete() && clusters(a) == ["east", "west"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_endpoints_are_reported_and_ejected() {
    let dir = tempfile::tempdir().unwrap();
    let target = ScrapeTarget::start(3).await.unwrap();
    let mut world = world(dir.path(), &[target.addr()], &[]).await;
    let both = |answer: &Answer| answer.is_complete() && clusters(answer) == ["east", "west"];
    until(&world, QUERY, &[], "both clusters", both).await;
    for frozen in [&world.clusters[1].sidecars[0], &world.clusters[1].query] {
        frozen.signal("STOP").await.unwrap();
        // The first query learns it from the silence, long before any other timeout.
        let answer = world.global.query(QUERY, &[]).await.unwrap();
        assert!(answer.warnings().concat().contains("--farview.silence-timeout"), "{answer:?}");
        // An endpoint that is reported as missing is no longer queried, so responses do not wait for it.
        until(&world, QUERY, &[], "the frozen endpoint is ejected", |answer| {
            assert!(clusters(answer).contains(&"east".to_owned()), "{answer:?}");
            assert!(!answer.is_complete(), "silently incomplete: {answer:?}");
            missing_for(answer).is_some()
        })
        .await;
        frozen.signal("CONT").await.unwrap();
        until(&world, QUERY, &[], "complete again", both).await;
    }
    world.clusters[1].sidecars[0].kill().await.unwrap();
    let answer = until(&world, QUERY, &[], "a warning about the killed sidecar", |a| !a.is_complete()).await;
    assert_eq!(clusters(&answer), ["east"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn query_without_connected_endpoints_makes_responses_above_it_incomplete() {
    let dir = tempfile::tempdir().unwrap();
    let binary = farview_integration::binary().unwrap();
    let start = |name: &str, endpoint: std::net::SocketAddr| {
        let addresses = (free().unwrap(), free().unwrap());
        Farview::start(&binary, dir.path(), name, "query", addresses, &[format!("--endpoint={endpoint}")]).unwrap()
    };
    // Nothing listens at this address.
    let mut below = start("below", free().unwrap());
    below.ready().await.unwrap();
    let mut above = start("above", below.grpc);
    above.ready().await.unwrap();
    let answer = above.query("up", &[]).await.unwrap();
    assert!(!answer.is_complete() && answer.vector().is_empty(), "{answer:?}");
    assert!(answer.warnings().iter().any(|text| text.contains("has not answered yet")), "{answer:?}");
}

#[tokio::test]
async fn sighup_is_ignored_and_simultaneous_signals_shut_down_gracefully() {
    let dir = tempfile::tempdir().unwrap();
    let binary = farview_integration::binary().unwrap();
    let mut query =
        Farview::start(&binary, dir.path(), "query", "query", (free().unwrap(), free().unwrap()), &[]).unwrap();
    query.ready().await.unwrap();
    let pid = query.pid().unwrap();
    // A process may receive several signals when its process group is terminated.
    let signals = format!("kill -HUP {pid}; kill -TERM {pid}; kill -INT {pid}");
    let status = tokio::process::Command::new("sh").args(["-c", &signals]).status().await.unwrap();
    query.ended().await.unwrap();
    let log = query.log();
    assert!(status.success() && log.contains("SIGHUP") && log.trim_end().ends_with("msg=stopped"), "{log}");
}
