//! Tests that the system recovers quickly after faults, and that unaffected queries are not disturbed.
//!
//! The time limits allow for busy machines; `docs/faults.md` states the expected times. The measured times are printed.

use farview_integration::Farview;
use farview_integration::history::{self, Metric, SERVICES};
use farview_integration::process::Answer;
use farview_integration::world::{Plan, World};
use farview_model::TimeRange;
use farview_objstore::{BucketConfig, BucketMetrics};
use farview_testkit::ports::free;
use farview_testkit::s3::Fault;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

/// Time limits for recoveries that are expected within one second (`SOON`) and within five seconds (`LATER`).
const SOON: Duration = Duration::from_secs(10);
const LATER: Duration = Duration::from_secs(20);
/// Default of `--query.first-frame-timeout`: the longest time that a query waits for an endpoint.
const FROZEN_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends an instant query for time `t`, in ms.
async fn ask(query: &Farview, text: &str, t: i64, strict: bool) -> Answer {
    let time = (t as f64 / 1_000.0).to_string();
    let partial = if strict { "false" } else { "true" };
    query.query(text, &[("time", &time), ("partial_response", partial)]).await.unwrap()
}

/// Repeats a request until `wanted` accepts the response.
async fn within(bound: Duration, what: &str, ask: impl AsyncFn() -> Answer, wanted: impl Fn(&Answer) -> bool) {
    let began = Instant::now();
    loop {
        let answer = ask().await;
        if wanted(&answer) {
            return println!("{what}: after {:.1?}", began.elapsed());
        }
        assert!(began.elapsed() < bound, "{what}: no expected response within {bound:?}: {answer:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn now() -> i64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis() as i64
}

#[tokio::test(flavor = "multi_thread")]
async fn system_recovers_soon_after_each_fault() {
    let dir = tempfile::tempdir().unwrap();
    let plan = Plan { history_days: 3, ..Plan::east_and_west() };
    let mut world = World::start(&farview_integration::binary().unwrap(), dir.path(), plan).await.unwrap();
    let clusters = |answer: &Answer| answer.vector().len();
    let both = |answer: &Answer| answer.is_complete() && clusters(answer) == 2;
    let live = "count by (cluster) (up{job=\"prometheus\"})";
    world.global.until(live, &[], "both clusters", both).await.unwrap();
    let at = world.archive.as_ref().unwrap().archived.mint + 86_400_000;
    let old = format!("sum({})", Metric::Connections.name());
    let whole = ask(&world.global, &old, at, true).await;
    assert!(whole.is_complete() && clusters(&whole) == 1, "{whole:?}");
    let right = |answer: &Answer| answer.is_complete() && answer.vector() == whole.vector();

    // The bucket rejects all requests for a second while 20 queries run.
    let server = &world.archive.as_ref().unwrap().server;
    server.inject(|_, _| Some(Fault::Refuse(503, None)));
    let queries = (0..20).map(|i| {
        let (global, old) = (&world.global, &old);
        async move { ask(global, old, at + 3_600_000 * i, false).await }
    });
    let refused = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        server.heal();
    };
    let (answers, ()) = tokio::join!(futures::future::join_all(queries), refused);
    assert!(answers.iter().all(|answer| answer.is_complete() || !answer.warnings().is_empty()), "{answers:?}");
    within(
        SOON,
        "the bucket rejected requests for a second",
        async || ask(&world.global, &old, at, false).await,
        right,
    )
    .await;

    // The bucket is unavailable for longer than requests are retried.
    server.inject(|_, _| Some(Fault::Refuse(500, None)));
    within(
        Duration::from_secs(60),
        "the bucket is unavailable",
        async || ask(&world.global, &old, at, false).await,
        |answer| {
            assert!(right(answer) || !answer.warnings().is_empty(), "{answer:?}");
            !answer.is_complete()
        },
    )
    .await;
    server.heal();
    within(LATER, "the bucket is available again", async || ask(&world.global, &old, at, false).await, right).await;

    // If a chunk file is missing, the error of a strict query names the block.
    let blocks = dir.path().join("s3/blocks");
    let files: Vec<_> = std::fs::read_dir(&blocks)
        .unwrap()
        .map(|block| block.unwrap().path().join("chunks/000001"))
        .filter(|file| file.is_file())
        .collect();
    let away = |file: &Path| file.with_extension("away");
    files.iter().for_each(|file| std::fs::rename(file, away(file)).unwrap());
    let answer = ask(&world.global, &old, at, true).await;
    let error = answer.json["error"].to_string();
    let named = files.iter().any(|file| error.contains(file.iter().rev().nth(2).unwrap().to_str().unwrap()));
    assert!(answer.status == 503 && named, "{answer:?}");
    files.iter().for_each(|file| std::fs::rename(away(file), file).unwrap());
    within(SOON, "the chunks are restored", async || ask(&world.global, &old, at, true).await, right).await;

    // Freeze one replica of a pair: first its sidecar, then its Prometheus.
    for sidecar in [true, false] {
        let east = &world.clusters[0];
        match sidecar {
            true => east.sidecars[0].signal("STOP").await.unwrap(),
            false => east.prometheus[0].freeze().await.unwrap(),
        }
        let began = Instant::now();
        let asked = (0..25).map(|_| ask(&world.global, live, now(), false));
        let others = "count by (cluster) (up{cluster=\"west\",job=\"prometheus\"})";
        let (answers, other) = tokio::join!(futures::future::join_all(asked), ask(&world.global, others, now(), false));
        assert!(answers.iter().all(|answer| clusters(answer) == 2 && answer.warnings().is_empty()), "{answers:?}");
        assert!(other.is_complete() && clusters(&other) == 1, "{other:?}");
        // An answer within a second is expected. On any machine, no query may wait until the frozen replica times out.
        println!("one replica is frozen: 25 responses after {:.1?}", began.elapsed());
        assert!(began.elapsed() < FROZEN_TIMEOUT, "took {:?}", began.elapsed());
        match sidecar {
            true => east.sidecars[0].signal("CONT").await.unwrap(),
            false => east.prometheus[0].thaw().await.unwrap(),
        }
        within(LATER, "the replica continues", async || ask(&world.global, live, now(), false).await, both).await;
    }

    // Freeze endpoints without a replica. The first query learns it from the silence, long before any other timeout.
    for frozen in [&world.clusters[1].sidecars[0], &world.clusters[1].query] {
        frozen.signal("STOP").await.unwrap();
        let began = Instant::now();
        let answer = ask(&world.global, live, now(), false).await;
        println!("an endpoint without a replica is frozen: response after {:.1?}", began.elapsed());
        frozen.signal("CONT").await.unwrap();
        assert!(answer.warnings().concat().contains("--farview.silence-timeout"), "{answer:?}");
        within(LATER, "the endpoint continues", async || ask(&world.global, live, now(), false).await, both).await;
    }

    // The only Prometheus of a cluster is unavailable for a while.
    world.clusters[1].prometheus[0].kill().await.unwrap();
    let asking = async |world: &World| ask(&world.global, live, now(), false).await;
    within(LATER, "the only Prometheus is killed", async || asking(&world).await, |answer| !answer.is_complete()).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    world.clusters[1].prometheus[0].restart().await.unwrap();
    within(SOON, "the only Prometheus is restarted", async || asking(&world).await, |answer| clusters(answer) == 2)
        .await;
    within(LATER, "it has scraped again", async || asking(&world).await, Answer::is_complete).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn store_recovers_from_a_lost_volume_and_an_unwritable_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let (folder, away, data) = (dir.path().join("bucket"), dir.path().join("away"), dir.path().join("data"));
    let config = farview_integration::blocks::folder_bucket(&folder);
    let metrics = BucketMetrics::register(&mut prometheus_client::registry::Registry::default());
    let bucket = BucketConfig::parse(&config, "test").unwrap().create(metrics).unwrap();
    let range = TimeRange::new(1_795_000_000_000, 1_795_900_000_000);
    let labels = [("cluster", "east"), ("replica", "a")];
    let count = history::write(&bucket, &dir.path().join("stage"), &labels, 0, range).await.unwrap();
    assert!(count >= 4);
    // Files with the names of the blocks' folders prevent the store from writing to its data directory.
    std::fs::create_dir(&data).unwrap();
    for block in std::fs::read_dir(&folder).unwrap() {
        std::fs::write(data.join(block.unwrap().file_name()), "").unwrap();
    }
    let binary = farview_integration::binary().unwrap();
    let start = |name: &str, args: &[String]| {
        let addresses = (free().unwrap(), free().unwrap());
        Farview::start(&binary, dir.path(), name, name, addresses, args).unwrap()
    };
    let flags = [format!("--objstore.config={config}"), format!("--data-dir={}", data.display())];
    let mut store = start("store", &[&flags[..], &["--sync-block-duration=300ms".to_owned()]].concat());
    store.ready().await.unwrap();
    let mut query = start("query", &[format!("--endpoint={}", store.grpc)]);
    query.ready().await.unwrap();
    let at = range.mint + 90_000_000;
    let old = format!("sum({})", Metric::Connections.name());
    let expected: f64 =
        (0..SERVICES).map(|i| Metric::Connections.value(i, at.div_euclid(history::STEP) * history::STEP)).sum();
    let right = |answer: &Answer| answer.is_complete() && answer.vector()[0].1 == expected.to_string();
    let asking = async |strict| ask(&query, &old, at, strict).await;
    assert!(right(&asking(true).await));

    let counted = async |name: &str| store.metric(name, "").await.unwrap();
    let syncs = counted("thanos_blocks_meta_syncs_total").await;
    let began = Instant::now();
    while counted("thanos_blocks_meta_syncs_total").await < syncs + 5.0 {
        assert!(began.elapsed() < LATER);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(counted("farview_store_data_dir_failures_total").await >= 1.0);
    let said = store.log().matches("cannot store index headers in --data-dir").count();
    assert_eq!(said, 1, "it must be logged once, not for each block and sync:\n{}", store.log());

    std::fs::rename(&folder, &away).unwrap();
    std::fs::create_dir(&folder).unwrap();
    within(
        LATER,
        "the blocks have vanished",
        async || asking(false).await,
        |answer| {
            assert!(!answer.is_complete(), "{answer:?}");
            answer.warnings().concat().contains("have vanished from the bucket")
        },
    )
    .await;
    let strict = asking(true).await;
    assert!(strict.status == 503 && strict.json["error"].to_string().contains("vanished"), "{strict:?}");
    std::fs::remove_dir(&folder).unwrap();
    std::fs::rename(&away, &folder).unwrap();
    within(LATER, "the volume is mounted again", async || asking(true).await, right).await;
}
