//! Tests queries over months of data, of which the older part is in a bucket and the newer part in Prometheus.

use farview_integration::history::{self, Metric, SERVICES};
use farview_integration::process::{Answer, QUERY_PAUSE};
use farview_integration::world::{Plan, World};
use farview_integration::{Farview, proof};
use farview_model::TimeRange;
use farview_objstore::{BucketConfig, BucketMetrics};
use farview_testkit::poll;
use farview_testkit::ports::free;

/// Returns the number of Series requests to each store.
async fn requests(world: &World) -> Vec<f64> {
    let mut counts = Vec::new();
    for store in &world.archive.as_ref().unwrap().stores {
        counts.push(store.metric("thanos_bucket_store_series_blocks_queried_count", "").await.unwrap());
    }
    counts
}

/// Checks the responses to a query until the global query service has ejected `count` endpoints, and 20 more.
async fn check_while_ejecting(world: &World, count: usize, query: &str, time: &str, check: impl Fn(&Answer)) {
    let mut left = 20;
    while left > 0 {
        let endpoints = world.global.get("/api/v1/endpoints", &[]).await.unwrap().json["data"]["endpoints"].take();
        let unused = endpoints.as_array().unwrap().iter().filter(|endpoint| endpoint["inUse"] == false);
        left -= usize::from(unused.count() >= count);
        check(&world.global.query(query, &[("time", time)]).await.unwrap());
        tokio::time::sleep(QUERY_PAUSE).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_combine_data_of_buckets_and_prometheus() {
    let dir = tempfile::tempdir().unwrap();
    let plan = Plan { history_days: 12, ..Plan::east_and_west() };
    let mut world = World::start(&farview_integration::binary().unwrap(), dir.path(), plan).await.unwrap();
    // The global query service learns from the next Info request what the clusters' query services have found.
    let both = |answer: &Answer| answer.is_complete() && answer.vector().len() == 2;
    world.global.until("count by (cluster) (up)", &[], "both clusters", both).await.unwrap();
    proof::wait_for_uploads(&world).await.unwrap();
    let checked = proof::history(&world).await.unwrap();
    assert!(checked > 10_000, "{checked}");

    // Both stores have the same blocks, so each query uses only one of them.
    let long_ago = (world.archive.as_ref().unwrap().archived.mint / 1_000 + 86_400).to_string();
    // A slow request is repeated at the other store, so a busy machine may need several attempts.
    let attempt = async || {
        let before = requests(&world).await;
        for _ in 0..10 {
            let answer = world.global.query("count(mesh_requests_total)", &[("time", &long_ago)]).await.unwrap();
            assert!(answer.is_complete(), "{answer:?}");
        }
        let more: Vec<f64> = requests(&world).await.iter().zip(before).map(|(now, before)| now - before).collect();
        if more.iter().sum::<f64>() == 10.0 { Ok(()) } else { Err(format!("{more:?}")) }
    };
    poll("ten queries cause ten requests", attempt).await.unwrap();

    // If one store fails, the other has the same blocks.
    world.archive.as_mut().unwrap().stores[0].kill().await.unwrap();
    let archive = world.archive.as_ref().unwrap();
    let at = (archive.archived.mint + 86_400_000) / 1_000;
    let query = format!("sum(rate({}[1h]))", Metric::Requests.name());
    let expected: f64 = (0..2 * SERVICES).map(|i| Metric::Requests.rate(i, at * 1_000, 3_600_000)).sum();
    let at = at.to_string();
    check_while_ejecting(&world, 1, &query, &at, |answer| {
        let value: f64 = answer.vector()[0].1.parse().unwrap();
        assert!((value - expected).abs() < 1e-6 * expected, "{answer:?}");
        assert!(answer.is_complete() && answer.warnings().is_empty(), "{answer:?}");
    })
    .await;
    // If both fail, responses are incomplete: the sidecars announce the same labels, but not the same time range.
    world.archive.as_mut().unwrap().stores[1].kill().await.unwrap();
    let is_reported = |answer: &Answer| assert!(!answer.is_complete() && !answer.warnings().is_empty(), "{answer:?}");
    check_while_ejecting(&world, 2, &query, &at, is_reported).await;
    // Queries for data in Prometheus are complete without the stores.
    let answer = world.global.query("count by (cluster) (up)", &[]).await.unwrap();
    assert!(answer.is_complete() && answer.vector().len() == 2, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn store_with_a_full_disk_works_from_memory() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = dir.path().join("bucket");
    let data = dir.path().join("data");
    let config = farview_integration::blocks::folder_bucket(&bucket);
    let objects = BucketConfig::parse(&config, "test").unwrap();
    let metrics = BucketMetrics::register(&mut prometheus_client::registry::Registry::default());
    let range = TimeRange::new(1_795_000_000_000, 1_795_400_000_000);
    let labels = [("cluster", "east"), ("replica", "a")];
    let bucket = objects.create(metrics).unwrap();
    let blocks = history::write(&bucket, &dir.path().join("stage"), &labels, 0, range).await.unwrap();
    let args = [format!("--objstore.config={config}"), format!("--data-dir={}", data.display())];
    let addresses = (free().unwrap(), free().unwrap());
    let mut store = Farview::start_with_full_disk(dir.path(), "store", "store", addresses, &args, 0).unwrap();
    store.ready().await.unwrap();
    let args = [format!("--endpoint={}", store.grpc)];
    let addresses = (free().unwrap(), free().unwrap());
    let binary = farview_integration::binary().unwrap();
    let mut query = Farview::start(&binary, dir.path(), "query", "query", addresses, &args).unwrap();
    query.ready().await.unwrap();
    for t in [range.mint + 90_000_000, range.maxt - 90_000_000] {
        let text = format!("sum({})", Metric::Connections.name());
        let answer = query.query(&text, &[("time", &(t / 1_000).to_string())]).await.unwrap();
        // Time of the last scrape before `t`.
        let scraped = t.div_euclid(history::STEP) * history::STEP;
        let expected: f64 = (0..SERVICES).map(|i| Metric::Connections.value(i, scraped)).sum();
        assert!(answer.is_complete() && answer.vector()[0].1 == expected.to_string(), "{expected}: {answer:?}");
    }
    let folders = std::fs::read_dir(&data).unwrap().map(|entry| entry.unwrap().path());
    let kept = folders.flat_map(|folder| std::fs::read_dir(folder).into_iter().flatten()).filter_map(Result::ok);
    let whole = kept.filter(|entry| entry.metadata().is_ok_and(|meta| meta.is_file() && meta.len() > 0)).count();
    assert!(blocks >= 3 && whole == 0, "{blocks} blocks, {whole} files were written to a full disk");
}
