//! Tests that the system recovers after faults, and that unaffected queries are not disturbed.

use farview_integration::Farview;
use farview_integration::history::{self, Metric, SERVICES};
use farview_integration::process::Answer;
use farview_integration::world::{Plan, World};
use farview_model::TimeRange;
use farview_objstore::{BucketConfig, BucketMetrics};
use farview_testkit::poll;
use farview_testkit::ports::free;
use farview_testkit::s3::Fault;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

/// Sends an instant query for time `t`, in ms.
async fn ask(query: &Farview, text: &str, t: i64, strict: bool) -> Answer {
    let time = (t as f64 / 1_000.0).to_string();
    let partial = if strict { "false" } else { "true" };
    query.query(text, &[("time", &time), ("partial_response", partial)]).await.unwrap()
}

/// Repeats a request until `wanted` accepts the response.
async fn until(what: &str, ask: impl AsyncFn() -> Answer, wanted: impl Fn(&Answer) -> bool) {
    let attempt = async || match ask().await {
        answer if wanted(&answer) => Ok(()),
        answer => Err(format!("{answer:?}")),
    };
    poll(what, attempt).await.unwrap();
}

fn now() -> i64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis() as i64
}

#[tokio::test(flavor = "multi_thread")]
async fn system_recovers_after_each_fault() {
    let dir = tempfile::tempdir().unwrap();
    // A query that waits for the timeout of a frozen endpoint never ends.
    let query_args = ["--query.timeout=1h", "--query.first-frame-timeout=1h", "--farview.silence-timeout=0s"]
        .map(str::to_owned)
        .into();
    let plan = Plan { history_days: 3, query_args, ..Plan::east_and_west() };
    let mut world = World::start(&farview_integration::binary().unwrap(), dir.path(), plan).await.unwrap();
    let clusters = |answer: &Answer| answer.vector().len();
    let both = |answer: &Answer| answer.is_complete() && clusters(answer) == 2;
    // Both replicas have this target. A query for a target of only one of them waits for that replica.
    let live = "count by (cluster) (up{job=\"query\"})";
    world.global.until(live, &[], "both clusters", both).await.unwrap();
    let at = world.archive.as_ref().unwrap().archived.mint + 86_400_000;
    let old = format!("sum({})", Metric::Connections.name());
    let whole = ask(&world.global, &old, at, true).await;
    assert!(whole.is_complete() && clusters(&whole) == 1, "{whole:?}");
    let right = |answer: &Answer| {
        // None of these faults may put a block into quarantine, which would delay the recovery.
        assert!(!answer.json.to_string().contains("is not read after"), "{answer:?}");
        answer.is_complete() && answer.vector() == whole.vector()
    };

    // The bucket rejects 40 requests in a row while 20 queries run.
    let server = &world.archive.as_ref().unwrap().server;
    let requests = AtomicUsize::new(0);
    server.inject(move |_, _| (requests.fetch_add(1, Ordering::SeqCst) < 40).then_some(Fault::Refuse(503, None)));
    let queries = (0..20).map(|i| {
        let global = &world.global;
        let old = &old;
        async move { ask(global, old, at + 3_600_000 * i, false).await }
    });
    let answers = futures::future::join_all(queries).await;
    server.heal();
    assert!(answers.iter().all(|answer| answer.is_complete() || !answer.warnings().is_empty()), "{answers:?}");
    until("the bucket accepts requests again", async || ask(&world.global, &old, at, false).await, right).await;

    // The bucket is unavailable for longer than requests are retried.
    server.inject(|_, _| Some(Fault::Refuse(500, None)));
    until(
        "the bucket is unavailable",
        async || ask(&world.global, &old, at, false).await,
        |answer| {
            assert!(right(answer) || !answer.warnings().is_empty(), "{answer:?}");
            !answer.is_complete()
        },
    )
    .await;
    server.heal();
    until("the bucket is available again", async || ask(&world.global, &old, at, false).await, right).await;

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
    // A listing that is under way may still lack the files.
    for store in &world.archive.as_ref().unwrap().stores {
        let listings = async || store.metric("thanos_blocks_meta_syncs_total", "").await.unwrap();
        let before = listings().await;
        let has_listed = async || (listings().await >= before + 3.0).then_some(()).ok_or_else(String::new);
        poll("the store has listed the bucket again", has_listed).await.unwrap();
    }
    until("the chunks are restored", async || ask(&world.global, &old, at, true).await, right).await;

    // Freeze one replica of a pair: first its sidecar, then its Prometheus.
    for sidecar in [true, false] {
        let east = &world.clusters[0];
        match sidecar {
            true => east.sidecars[0].signal("STOP").await.unwrap(),
            false => east.prometheus[0].freeze().await.unwrap(),
        }
        let asked = (0..25).map(|_| ask(&world.global, live, now(), false));
        let others = "count by (cluster) (up{cluster=\"west\",job=\"query\"})";
        let (answers, other) = tokio::join!(futures::future::join_all(asked), ask(&world.global, others, now(), false));
        assert!(answers.iter().all(|answer| clusters(answer) == 2 && answer.warnings().is_empty()), "{answers:?}");
        assert!(other.is_complete() && clusters(&other) == 1, "{other:?}");
        match sidecar {
            true => east.sidecars[0].signal("CONT").await.unwrap(),
            false => east.prometheus[0].thaw().await.unwrap(),
        }
        until("the replica continues", async || ask(&world.global, live, now(), false).await, both).await;
    }

    // The only Prometheus of a cluster is unavailable for a while.
    world.clusters[1].prometheus[0].kill().await.unwrap();
    let asking = async |world: &World| ask(&world.global, live, now(), false).await;
    until(
        "the only Prometheus is killed",
        async || asking(&world).await,
        |answer| answer.warnings().concat().contains("is missing for"),
    )
    .await;
    world.clusters[1].prometheus[0].restart().await.unwrap();
    until("the only Prometheus is restarted", async || asking(&world).await, |answer| clusters(answer) == 2).await;
    until("it has scraped again", async || asking(&world).await, Answer::is_complete).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn store_recovers_from_a_lost_volume_and_an_unwritable_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("bucket");
    let away = dir.path().join("away");
    let data = dir.path().join("data");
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
    farview_testkit::until("five more listings", async || {
        counted("thanos_blocks_meta_syncs_total").await >= syncs + 5.0
    })
    .await;
    assert!(counted("farview_store_data_dir_failures_total").await >= 1.0);
    let said = store.log().matches("cannot store index headers in --data-dir").count();
    assert_eq!(said, 1, "it must be logged once, not for each block and sync:\n{}", store.log());

    std::fs::rename(&folder, &away).unwrap();
    std::fs::create_dir(&folder).unwrap();
    until(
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
    until("the volume is mounted again", async || asking(true).await, right).await;
}
