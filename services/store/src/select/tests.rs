//! Tests how long requests wait for the bucket, measured with a paused clock, and how much memory they use.

use super::*;
use crate::block::{Access, SizeEstimates};
use crate::cache::Cache;
use crate::header::Headers;
use crate::index_cache::{IndexCache, Items};
use crate::metrics::{CacheMetrics, HeaderMetrics, ReadMetrics};
use farview_block::{BlockId, MetaFetcher};
use farview_objstore::{Bucket, BucketMetrics};
use farview_storeapi::Frame;
use farview_testkit::line::Line;
use std::collections::BTreeMap;
use std::path::Path;

#[allow(dead_code, reason = "shared with the tests of the whole store")]
#[path = "../../tests/stage/blocks.rs"]
mod blocks;

const LATENCY: Duration = Duration::from_millis(50);
/// Bandwidth in bytes per second, equal to 1 Gbit/s. With a much higher one, prefetching would not hide the latency.
const BANDWIDTH: f64 = 125e6;

/// Returns a store without caches over the blocks in a folder, behind a slow connection. Requests may use `budget` bytes of memory.
async fn far(folder: &Path, budget: u64) -> (BucketStore, Arc<Line>) {
    let line = Arc::new(Line::to(folder, LATENCY, BANDWIDTH).unwrap());
    let mut registry = Default::default();
    let bucket = Bucket::over("far", Arc::clone(&line) as _, BucketMetrics::register(&mut registry));
    let items = Items { postings: false, expanded: false, series: None };
    let access = Access {
        headers: Headers::new(&bucket, None, (1 << 30, Duration::ZERO), HeaderMetrics::register(&mut registry)),
        cache: IndexCache::new(Cache::new(0, None), items, CacheMetrics::register(&mut registry)),
        chunks: None,
        bucket: bucket.clone(),
        metrics: ReadMetrics::register(&mut registry),
        reads: Arc::new(Semaphore::new(256)),
        estimates: SizeEstimates::default(),
        memory: Memory::new(budget, 1),
    };
    let fetched = MetaFetcher::new(bucket, None, 32).fetch().await.unwrap();
    let served: BTreeMap<BlockId, Arc<Block>> = fetched
        .blocks
        .iter()
        .map(|(id, block)| (*id, Arc::new(Block::new(block, 0, Arc::new(access.clone())))))
        .collect();
    let blocks = Arc::new(ArcSwap::from_pointee(BlockSet::new(served, Slots::ALL)));
    let store = BucketStore {
        all_blocks: Arc::default(),
        deletions: Deletions::new(Arc::default()),
        successors: Successors::new(Arc::clone(&blocks)),
        blocks,
        status: Arc::default(),
        limits: Limits {
            answer: AnswerLimits::default(),
            downloaded: 0,
            bytes: budget,
            timeout: Duration::from_secs(300),
            min_time: "0000-01-01T00:00:00Z".parse().unwrap(),
            max_time: "9999-12-31T23:59:59Z".parse().unwrap(),
            lazy_config: LazyConfig { enabled: true, ratio: 100.0 },
            series_batch: SERIES_AT_ONCE,
        },
        memory: access.memory,
        gate: Arc::new(Semaphore::new(1)),
        metrics: RequestMetrics::register(&mut registry),
    };
    (store, line)
}

#[tokio::test(start_paused = true)]
async fn latency_is_four_round_trips_for_any_number_of_series() {
    for series in [10, 1_000, 30_000] {
        let root = tempfile::tempdir().unwrap();
        blocks::write(root.path(), 0, series, &[("cluster", "east")]);
        let (store, line) = far(root.path(), 256 << 20).await;
        // Reset the counter after reading the `meta.json` files.
        let _ = line.waits();
        // The first request also fetches the index header.
        for round in ["cold", "warm"] {
            let started = tokio::time::Instant::now();
            let all = vec![Matcher::equal("__name__", "requests_total")];
            let mut frames = store.select(SelectRequest::new(TimeRange::ALL, all)).await.unwrap();
            let mut found = 0;
            let mut first = None;
            while let Some(frame) = frames.next().await {
                let Frame::Series(some) = frame.unwrap() else { panic!("the response has a warning") };
                first.get_or_insert_with(|| started.elapsed());
                found += some.len();
            }
            let (requests, waits) = line.waits();
            println!("{series} series, {round}: {requests} requests, {waits:.2} waits, first after {first:?}");
            assert_eq!(found, series);
            // The transfer itself also takes some time.
            assert!(waits < 4.5, "{series} series, {round}: {waits:.2} waits, {requests} requests");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_limits_apply_within_a_block() {
    let root = tempfile::tempdir().unwrap();
    blocks::write_range(root.path(), 0..12, 1, &[("cluster", "east")]);
    let (mut store, _line) = far(root.path(), 8 << 20).await;
    store.limits.min_time = "1970-01-01T10:00:00Z".parse().unwrap();
    store.limits.max_time = "1970-01-01T12:00:00Z".parse().unwrap();
    let all = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("__name__", "requests_total")]);
    let Some(Ok(Frame::Series(series))) = store.select(all).await.unwrap().next().await else { panic!("no series") };
    let minutes = Vec::from_iter(series[0].chunks.iter().map(|chunk| chunk.mint / 60_000));
    assert_eq!(minutes, [570, 600, 630, 660, 690, 720]);
}

/// The unneeded data between the series are also read, and must count.
#[tokio::test(start_paused = true)]
async fn scattered_series_fit_into_the_memory_of_a_request() {
    let root = tempfile::tempdir().unwrap();
    blocks::write(root.path(), 0, 20_000, &[("cluster", "east")]);
    let (store, _line) = far(root.path(), 8 << 20).await;
    let apart = vec![Matcher::new(farview_model::MatchOp::Regex, "pod", ".*7").unwrap()];
    let mut frames = store.select(SelectRequest::new(TimeRange::ALL, apart)).await.unwrap();
    let mut found = 0;
    while let Some(frame) = frames.next().await {
        match frame.unwrap() {
            Frame::Series(some) => found += some.len(),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(found, 2_000);
}

#[tokio::test(start_paused = true)]
async fn many_blocks_fit_into_the_memory_of_a_request() {
    let root = tempfile::tempdir().unwrap();
    let count = 200;
    let series = 300;
    for number in 0..count {
        blocks::write(root.path(), number, series, &[("cluster", "east")]);
    }
    let (mut store, _line) = far(root.path(), 32 << 20).await;
    let all = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("__name__", "requests_total")]);
    let mut frames = store.select(all.clone()).await.unwrap();
    let mut found = Vec::new();
    while let Some(frame) = frames.next().await {
        match frame.unwrap() {
            Frame::Series(some) => found.extend(some.into_iter().map(|one| one.chunks.len())),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(found, vec![count as usize * 4; series]);
    // Each block takes some memory, even if it has no matching series.
    store.limits.bytes = count as u64 * BLOCK_COST / 2;
    let error = store.select(all).await.err().unwrap();
    assert!(error.message.contains("--store.limits.request-bytes"), "{error:?}");
}

/// The list of a series has an entry for each of its chunks. Compacted blocks have hundreds of them.
#[tokio::test(start_paused = true)]
async fn long_blocks_fit_into_the_memory_of_a_request() {
    let root = tempfile::tempdir().unwrap();
    let blocks = 3;
    let series = 70;
    for block in 0..blocks {
        blocks::write_range(root.path(), block * 84..(block + 1) * 84, series, &[("cluster", "east")]);
    }
    let (store, _line) = far(root.path(), 2 << 20).await;
    let all = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("__name__", "requests_total")]);
    let mut frames = store.select(all).await.unwrap();
    let mut found = Vec::new();
    while let Some(frame) = frames.next().await {
        match frame.unwrap() {
            Frame::Series(some) => {
                // Frames that wait for the client are outside of the budget.
                assert!(some[1..].iter().map(|one| one.size_bytes()).sum::<usize>() < 2 << 20);
                found.extend(some.into_iter().map(|one| one.chunks.len()));
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(found, vec![blocks as usize * 84 * 4; series]);
}

#[tokio::test(start_paused = true)]
async fn hints_select_blocks() {
    let root = tempfile::tempdir().unwrap();
    blocks::write(root.path(), 0, 10, &[("cluster", "east")]);
    let west = blocks::write(root.path(), 0, 20, &[("cluster", "west")]);
    let (store, _line) = far(root.path(), 8 << 20).await;
    for (name, value, wanted) in [
        ("__block_id", west.to_string(), 20),
        ("__block_id", "01ARZ3NDEKTSV4RRFFQ69G5FAV".to_owned(), 0),
        ("cluster", "east".to_owned(), 10),
    ] {
        let matcher = farview_proto::thanos::LabelMatcher { r#type: 0, name: name.to_owned(), value };
        let hints = hintspb::SeriesRequestHints { block_matchers: vec![matcher], enable_query_stats: false };
        let type_url = "type.googleapis.com/hintspb.SeriesRequestHints".to_owned();
        let hints = Some(Any { type_url, value: hints.encode_to_vec() });
        let all = vec![Matcher::equal("__name__", "requests_total")];
        let request = SelectRequest { any_hints: hints.clone(), ..SelectRequest::new(TimeRange::ALL, all.clone()) };
        let mut frames = store.select(request).await.unwrap();
        let mut found = 0;
        while let Some(frame) = frames.next().await {
            match frame.unwrap() {
                Frame::Series(some) => found += some.len(),
                Frame::Hints(_) => {}
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(found, wanted, "{name}");
        let request = LabelsRequest { any_hints: hints, ..LabelsRequest::values("cluster", TimeRange::ALL, all) };
        assert_eq!(store.label_values(request).await.unwrap().values.len(), usize::from(wanted > 0), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn clusters_that_the_merge_takes_in_turn_are_read_at_once() {
    let root = tempfile::tempdir().unwrap();
    let clusters = 24;
    let series = 1_000;
    for number in 0..clusters {
        blocks::write(root.path(), 0, series, &[("a_cluster", &format!("{number:02}"))]);
    }
    let (store, line) = far(root.path(), 256 << 20).await;
    store.label_names(LabelsRequest::values("", TimeRange::ALL, Vec::new())).await.unwrap();
    let _ = line.waits();
    let all = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("__name__", "requests_total")]);
    let frames = store.select(all).await.unwrap();
    let counts = frames.map(|frame| if let Frame::Series(some) = frame.unwrap() { some.len() } else { 0 });
    assert_eq!(counts.collect::<Vec<_>>().await.iter().sum::<usize>(), clusters * series);
    let (requests, waits) = line.waits();
    assert!(requests == 3 * clusters as u64 && waits < 3.5, "{requests} requests, {waits:.2} waits");
}
