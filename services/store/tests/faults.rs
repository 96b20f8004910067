//! Tests faults of a bucket: no response may be wrong or incomplete without a warning or an error.

use crate::stage::Stage;
use crate::stage::blocks::{self, BLOCK};
use farview_block::BlockId;
use farview_model::{Labels, MatchOp, Matcher, TimeRange};
use farview_series::ChunkSeries;
use farview_storeapi::{LabelsRequest, PartialResponse, SelectRequest};
use farview_testkit::s3::{Fault, S3Server};
use farview_testkit::{seed, until};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Chunks by series.
type Content = BTreeMap<Labels, Vec<String>>;

fn content(series: Vec<ChunkSeries>) -> Content {
    let series = series.into_iter().map(|one| {
        let mut chunks: Vec<String> =
            one.chunks.iter().map(|chunk| format!("{} {} {:?}", chunk.mint, chunk.maxt, chunk.data)).collect();
        chunks.sort();
        (one.labels, chunks)
    });
    series.collect()
}

/// Returns whether all of `found` is correct.
fn is_subset(found: &Content, truth: &Content) -> bool {
    found.iter().all(|(labels, chunks)| {
        truth.get(labels).is_some_and(|right| chunks.iter().all(|chunk| right.binary_search(chunk).is_ok()))
    })
}

fn everything() -> SelectRequest {
    SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("__name__", "requests_total")])
}

fn directory(folder: &Path) -> String {
    format!("type: FILESYSTEM\nconfig: {{directory: {}}}\n", folder.display())
}

/// Creates a bucket of three blocks in a folder.
fn bucket(root: &Path, series: usize) -> Vec<BlockId> {
    (0..3).map(|number| blocks::write(&root.join("bucket"), number, series, &[("cluster", "east")])).collect()
}

/// Requests all series. The response must be correct, and have a warning or an error if it is incomplete. Returns whether it was complete.
async fn is_complete(stage: &Stage, truth: &Content, what: &str) -> bool {
    match stage.select(&everything()).await {
        Ok(answer) => {
            let found = content(answer.series);
            assert!(is_subset(&found, truth), "{what}: wrong samples");
            let whole = found == *truth;
            assert!(whole || !answer.warnings.is_empty(), "{what}: the response is incomplete without a warning");
            whole
        }
        Err(error) => {
            assert!(!error.message.is_empty(), "{what}");
            false
        }
    }
}

/// A pseudo-random number generator (xorshift64).
struct Random(u64);

impl Random {
    fn below(&mut self, n: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % n
    }
}

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { files.extend(files_below(&path)) } else { files.push(path) }
    }
    files.sort();
    files
}

/// Returns the number of bits to flip: `FARVIEW_FLIPS`, or a default that suits every test run.
fn flips() -> u64 {
    std::env::var("FARVIEW_FLIPS").map_or(300, |flips| flips.parse().unwrap())
}

#[tokio::test]
async fn flipped_bit_in_a_block_never_leads_to_a_wrong_sample() {
    let root = tempfile::tempdir().unwrap();
    bucket(root.path(), 12);
    let folder = root.path().join("bucket");
    let truth = content(Stage::start(&directory(&folder), &[]).await.select(&everything()).await.unwrap().series);
    assert_eq!(truth.len(), 12);
    // There is no checksum for meta.json, and tombstones are not read.
    let read = |path: &PathBuf| !path.ends_with("meta.json") && !path.ends_with("tombstones");
    let files: Vec<PathBuf> = files_below(&folder).into_iter().filter(read).collect();
    assert_eq!(files.len(), 6);
    let mut random = Random(0x5eed * seed().max(1));
    let mut detected = 0;
    for round in 0..flips() {
        let file = &files[random.below(files.len() as u64) as usize];
        let good = std::fs::read(file).unwrap();
        let bit = random.below(good.len() as u64 * 8);
        let mut bad = good.clone();
        bad[(bit / 8) as usize] ^= 1 << (bit % 8);
        std::fs::write(file, bad).unwrap();
        let stage = Stage::start(&directory(&folder), &[]).await;
        detected += u64::from(!is_complete(&stage, &truth, &format!("{round}: bit {bit} of {}", file.display())).await);
        std::fs::write(file, good).unwrap();
    }
    println!("{detected} of {} flips were detected, the others were in data that were not read", flips());
    assert!(detected > flips() / 2);
}

/// A process that maps files would be killed by a read behind their new end.
#[tokio::test]
async fn segment_that_is_truncated_while_it_is_served_is_reported() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("bucket");
    let file = folder.join(bucket(root.path(), 200)[1].to_string()).join("chunks/000001");
    let stage = Stage::start(&directory(&folder), &[]).await;
    let truth = content(stage.select(&everything()).await.unwrap().series);
    let good = std::fs::read(&file).unwrap();
    for len in [good.len() / 4, 0] {
        std::fs::File::options().write(true).open(&file).unwrap().set_len(len as u64).unwrap();
        assert!(!is_complete(&stage, &truth, "truncated").await, "{len} bytes");
        std::fs::write(&file, &good).unwrap();
        assert!(is_complete(&stage, &truth, "restored").await, "{len} bytes");
    }
}

const CHUNK_HITS: &str = "thanos_store_bucket_cache_operation_hits_total{config=\"chunks\",operation=\"get_range\"}";

/// Flips bits in index headers, meta.json files, and both caches on disk.
#[tokio::test]
async fn flipped_bit_in_a_cache_is_repaired() {
    const CACHES: [&str; 3] = [
        "--index-cache-size=1B",
        "--index-cache.config={type: DISK, config: {max_size: 1MB}}",
        "--store.caching-bucket.config={type: DISK, config: {max_size: 1MB}}",
    ];
    let root = tempfile::tempdir().unwrap();
    bucket(root.path(), 12);
    let folder = root.path().join("bucket");
    let stage = Stage::start(&directory(&folder), &CACHES).await;
    let truth = content(stage.select(&everything()).await.unwrap().series);
    let headers =
        |stage: &Stage| files_below(stage.data.path()).iter().filter(|path| path.ends_with("index-header")).count();
    until("the index headers are on disk", async || headers(&stage) == 3).await;
    let read = |stage: &Stage| {
        let purposes = ["index_header", "postings", "series", "chunks"].iter();
        purposes.map(|name| stage.metric(&format!("farview_bucket_requests_total{{purpose=\"{name}\"}}"))).sum::<f64>()
    };
    until("all data come from the caches", async || {
        let before = read(&stage);
        is_complete(&stage, &truth, "whole").await && read(&stage) == before
    })
    .await;
    let mut data = stage.into_data().await;
    let mut random = Random(0xca5e * seed().max(1));
    let mut detected = 0;
    for round in 0..flips() / 3 {
        let mut files = files_below(data.path());
        files.retain(|path| !path.ends_with("lock"));
        let file = files[random.below(files.len() as u64) as usize].clone();
        let good = std::fs::read(&file).unwrap();
        let bit = random.below(good.len() as u64 * 8);
        let mut bad = good.clone();
        bad[(bit / 8) as usize] ^= 1 << (bit % 8);
        std::fs::write(&file, bad).unwrap();
        let stage = Stage::start_unready(&directory(&folder), &CACHES, data).await;
        until("the store is ready", async || stage.is_ready()).await;
        let what = format!("{round}: bit {bit} of {}", file.display());
        // The first response may lack the block, the next one must not.
        let whole = is_complete(&stage, &truth, &what).await;
        assert!(whole || is_complete(&stage, &truth, &what).await, "{what}: the second response is still incomplete");
        // The caches on disk are opened in the background.
        let hits = ["thanos_store_index_cache_hits_total{item_type=\"Series\"}", CHUNK_HITS];
        until("both caches are used", async || {
            assert!(is_complete(&stage, &truth, &what).await, "{what}: incomplete");
            hits.iter().all(|name| stage.metric(name) > 0.0)
        })
        .await;
        detected += u64::from(read(&stage) > 0.0);
        data = stage.into_data().await;
        std::fs::write(&file, good).unwrap();
    }
    println!("{detected} of {} flips were detected and the affected data read from the bucket again", flips() / 3);
}

#[tokio::test]
async fn errors_of_the_bucket_are_reported_until_it_recovers() {
    let root = tempfile::tempdir().unwrap();
    bucket(root.path(), 20);
    let server = S3Server::start(root.path()).await.unwrap();
    let stage = Stage::start(&server.yaml("bucket"), &[]).await;
    let truth = content(stage.select(&everything()).await.unwrap().series);
    // The store must cope with temporary overload: every second request for a chunk is rejected with 503.
    let turn = std::sync::atomic::AtomicU64::new(0);
    server.inject(move |_, path| {
        let odd =
            path.contains("/chunks/") && turn.fetch_add(1, std::sync::atomic::Ordering::Relaxed).is_multiple_of(2);
        odd.then_some(Fault::Refuse(503, None))
    });
    assert!(is_complete(&stage, &truth, "temporary overload").await);
    let faults: [(&str, Fault); 4] = [
        ("gone", Fault::NotFound),
        ("forbidden", Fault::Refuse(403, None)),
        ("a byte is missing", Fault::Short(1)),
        ("almost everything is missing", Fault::Short(1 << 20)),
    ];
    for (what, fault) in faults {
        server.inject(move |_, path| path.contains("/chunks/").then(|| fault.clone()));
        assert!(!is_complete(&stage, &truth, what).await, "{what}");
        let strict = SelectRequest { partial_response: PartialResponse::Abort, ..everything() };
        assert!(stage.select(&strict).await.is_err(), "{what}");
        server.heal();
        // The blocks would be quarantined after three consecutive failures.
        assert!(is_complete(&stage, &truth, what).await, "{what}: healed");
    }
}

#[tokio::test]
async fn error_of_a_forbidden_listing_names_bucket_and_solution() {
    const SAYS: &str = "bucket bucket denied access: cannot list objects: check the credentials";
    let root = tempfile::tempdir().unwrap();
    bucket(root.path(), 1);
    let server = S3Server::start(root.path()).await.unwrap();
    let refuse = || server.inject(|_, path| path.contains("list-type").then_some(Fault::Refuse(403, None)));
    refuse();
    let flags = ["--sync-block-duration=100ms"];
    let stage = Stage::start_unready(&server.yaml("bucket"), &flags, tempfile::tempdir().unwrap()).await;
    let page = async || reqwest::get(format!("{}/blocks", stage.url())).await.unwrap().text().await.unwrap();
    until("the readiness report has the reason", async || stage.report().0.concat().contains(SAYS)).await;
    until("the page has the reason", async || page().await.contains(SAYS)).await;
    server.heal();
    until("the store is ready", async || stage.is_ready()).await;
    assert!(!page().await.contains(SAYS));
    refuse();
    until("the store is ready and reports the error as a note", async || stage.report().1.concat().contains(SAYS))
        .await;
    assert!(stage.is_ready() && stage.info().await.notices.concat().contains(SAYS));
}

#[tokio::test]
async fn wrong_range_in_a_response_of_the_bucket_is_detected() {
    let root = tempfile::tempdir().unwrap();
    bucket(root.path(), 200);
    let server = S3Server::start(root.path()).await.unwrap();
    let truth = content(Stage::start(&server.yaml("bucket"), &[]).await.select(&everything()).await.unwrap().series);
    let faults =
        [Fault::Whole, Fault::OtherRange(1, false), Fault::OtherRange(1, true), Fault::OtherRange(1_000, true)];
    for fault in faults {
        for part in ["/index", "/chunks/"] {
            // Wait for the headers, so that only reads of posting lists and series are affected.
            let stage = Stage::start(&server.yaml("bucket"), &["--sync-block-duration=1h"]).await;
            let headers =
                || files_below(stage.data.path()).iter().filter(|path| path.ends_with("index-header")).count();
            until("the index headers are on disk", async || headers() == 3).await;
            let wrong = fault.clone();
            server.inject(move |_, path| path.contains(part).then(|| wrong.clone()));
            let what = format!("{fault:?} of {part}");
            assert!(!is_complete(&stage, &truth, &what).await, "{what}");
            server.heal();
            assert!(is_complete(&stage, &truth, &what).await, "{what}: healed");
        }
    }
}

#[tokio::test]
async fn successor_replaces_a_block_deleted_during_a_request() {
    let root = tempfile::tempdir().unwrap();
    let ids = bucket(root.path(), 1_000);
    let folder = root.path().join("bucket");
    let server = S3Server::start(root.path()).await.unwrap();
    let stage = Stage::start(&server.yaml("bucket"), &["--sync-block-duration=1h"]).await;
    let truth = content(stage.select(&everything()).await.unwrap().series);
    let delete = |id: &BlockId| std::fs::remove_dir_all(folder.join(id.to_string())).unwrap();
    // Simulate a compactor that replaces the first block and deletes it immediately, in the middle of a query.
    let successor = blocks::compact(&folder, ids[0]);
    let first = folder.join(ids[0].to_string());
    server.inject(move |_, path| {
        if path.contains("/chunks/") && first.exists() {
            std::fs::remove_dir_all(&first).unwrap();
        }
        None
    });
    assert!(is_complete(&stage, &truth, "replaced").await);
    assert!(is_complete(&stage, &truth, "replaced, with a known successor").await);
    let labels = stage.label_values(&LabelsRequest::values("pod", TimeRange::ALL, Vec::new())).await;
    assert!(labels.values.len() == 1_000 && labels.warnings.is_empty());
    // The data of a deleted block without a successor are missing with a warning, until the next sync.
    server.heal();
    delete(&successor);
    assert!(!is_complete(&stage, &truth, "deleted").await);
    until("the block is dropped", async || stage.metric("thanos_bucket_store_blocks_loaded") == 2.0).await;
    let answer = stage.select(&everything()).await.unwrap();
    assert!(answer.warnings.is_empty() && is_subset(&content(answer.series), &truth));
}

#[tokio::test]
async fn failing_block_is_quarantined_and_reported() {
    let root = tempfile::tempdir().unwrap();
    let ids = bucket(root.path(), 20);
    let server = S3Server::start(root.path()).await.unwrap();
    let stage = Stage::start(&server.yaml("bucket"), &[]).await;
    let truth = content(stage.select(&everything()).await.unwrap().series);
    let bad = ids[1].to_string();
    let pattern = format!("{bad}/chunks/");
    server.inject(move |_, path| path.contains(&pattern).then_some(Fault::NotFound));
    for round in 0..3 {
        let answer = stage.select(&everything()).await.unwrap();
        assert!(
            answer.warnings.iter().all(|text| text.contains(&bad)) && !answer.warnings.is_empty(),
            "{round}: {:?}",
            answer.warnings
        );
        assert_eq!(answer.series.len(), truth.len(), "the other blocks are still read");
    }
    let before = server.requests();
    let answer = stage.select(&everything()).await.unwrap();
    assert!(
        answer.warnings[0].contains(&bad) && answer.warnings[0].contains("after 3 failures"),
        "{:?}",
        answer.warnings
    );
    let asked_for = server.requests() - before;
    assert!(asked_for <= 4, "a quarantined block is not read: {asked_for}");
    let text = reqwest::get(format!("{}/api/v1/blocks", stage.url())).await.unwrap().text().await.unwrap();
    let page: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(page["data"]["trouble"][0]["ulid"], bad.as_str());
    assert_eq!(page["data"]["trouble"][0]["quarantined"], true);
}

#[tokio::test]
async fn requests_to_a_hanging_bucket_time_out() {
    let root = tempfile::tempdir().unwrap();
    bucket(root.path(), 20);
    let server = S3Server::start(root.path()).await.unwrap();
    let stage = Stage::start(&server.yaml("bucket"), &["--store.request-timeout=1s"]).await;
    let truth = content(Stage::start(&server.yaml("bucket"), &[]).await.select(&everything()).await.unwrap().series);
    server.inject(|_, path| path.contains("/chunks/").then_some(Fault::Hang));
    let error = stage.select(&everything()).await.unwrap_err();
    assert!(error.message.contains("--store.request-timeout"), "{error:?}");
    server.heal();
    // On a busy machine, a request to a healthy bucket can exceed the timeout too.
    until("the response is complete", async || is_complete(&stage, &truth, "healed").await).await;
}

#[tokio::test]
async fn flapping_listing_unloads_no_blocks() {
    let root = tempfile::tempdir().unwrap();
    bucket(root.path(), 5);
    let server = S3Server::start(root.path()).await.unwrap();
    let stage = Stage::start(&server.yaml("bucket"), &["--sync-block-duration=100ms"]).await;
    let truth = content(stage.select(&everything()).await.unwrap().series);
    // Every second listing of the blocks is empty.
    let turn = std::sync::atomic::AtomicU64::new(0);
    server.inject(move |_, path| {
        let odd = path.contains("list-type")
            && !path.contains("farview")
            && turn.fetch_add(1, std::sync::atomic::Ordering::Relaxed).is_multiple_of(2);
        odd.then_some(Fault::EmptyListing)
    });
    let syncs = stage.metric("thanos_blocks_meta_syncs_total");
    until("there were several more listings", async || stage.metric("thanos_blocks_meta_syncs_total") > syncs + 2.0)
        .await;
    assert!(is_complete(&stage, &truth, "flapping").await);
    // If all listings fail, the known blocks are still served.
    server.inject(|_, path| path.contains("list-type").then_some(Fault::Refuse(403, None)));
    until("the failure is counted", async || stage.metric("thanos_blocks_meta_sync_failures_total") > 0.0).await;
    assert!(is_complete(&stage, &truth, "no listing").await);
}

#[tokio::test]
async fn vanished_blocks_are_reported_until_they_are_back() {
    let root = tempfile::tempdir().unwrap();
    bucket(root.path(), 5);
    let folder = root.path().join("bucket");
    let away = root.path().join("away");
    let flags = ["--sync-block-duration=100ms"];
    let stage = Stage::start(&directory(&folder), &flags).await;
    let truth = content(stage.select(&everything()).await.unwrap().series);
    let unmount = || {
        std::fs::rename(&folder, &away).unwrap();
        std::fs::create_dir(&folder).unwrap();
    };
    let mount = || {
        std::fs::remove_dir(&folder).unwrap();
        std::fs::rename(&away, &folder).unwrap();
    };
    let is_reported = async |stage: &Stage| {
        let answer = stage.select(&everything()).await.unwrap();
        assert!(!answer.warnings.is_empty(), "the response is incomplete without a warning");
        answer.warnings.concat().contains("3 blocks have vanished from the bucket")
    };
    unmount();
    until("the response has a warning", async || is_reported(&stage).await).await;
    let strict = SelectRequest { partial_response: PartialResponse::Abort, ..everything() };
    let error = stage.select(&strict).await.unwrap_err();
    assert_eq!(error.kind, farview_model::ErrorKind::Unavailable, "{error:?}");
    let info = stage.info().await;
    assert!(
        info.label_sets.len() == 1 && info.notices.concat().contains("vanished"),
        "the blocks are still announced: {info:?}"
    );
    // A process started in the meantime knows the blocks from the folder of the previous one.
    let data = stage.into_data().await;
    let stage = Stage::start_unready(&directory(&folder), &flags, data).await;
    until("the store is ready", async || stage.is_ready()).await;
    assert!(is_reported(&stage).await);
    assert_eq!(stage.metric("farview_store_blocks_vanished"), 3.0);
    mount();
    until("the response is complete again", async || {
        let answer = stage.select(&everything()).await.unwrap();
        answer.warnings.is_empty() && content(answer.series) == truth
    })
    .await;
}

#[tokio::test]
async fn a_block_that_loses_its_meta_json_is_reported() {
    let root = tempfile::tempdir().unwrap();
    let id = bucket(root.path(), 5)[1];
    let config = directory(&root.path().join("bucket"));
    let flags = ["--sync-block-duration=100ms"];
    let stage = Stage::start(&config, &flags).await;
    let truth = content(stage.select(&everything()).await.unwrap().series);
    let folder = root.path().join(format!("bucket/{id}"));
    let saved = root.path().join("meta.json");
    let warnings = async |stage: &Stage| stage.select(&everything()).await.unwrap().warnings.concat();
    std::fs::rename(folder.join("meta.json"), &saved).unwrap();
    until("the response has a warning", async || warnings(&stage).await.contains("1 blocks have vanished")).await;
    let stage = Stage::start_unready(&config, &flags, stage.into_data().await).await;
    until("the store is ready", async || stage.is_ready()).await;
    assert!(warnings(&stage).await.contains("1 blocks have vanished"), "its folder has the block");

    // A store that has never seen the block cannot tell it from an upload, which may still be running.
    let new = Stage::start(&config, &flags).await;
    let files = std::fs::read_dir(&folder).unwrap().chain(std::fs::read_dir(folder.join("chunks")).unwrap());
    for file in files {
        std::fs::File::open(file.unwrap().path()).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    let text = format!("block {id} is not served: it has no meta.json");
    until("the store names the block", async || warnings(&new).await.contains(&text)).await;
    let strict = SelectRequest { partial_response: PartialResponse::Abort, ..everything() };
    assert!(new.select(&strict).await.is_err());
    let names = new.label_names(&LabelsRequest::names(TimeRange::ALL, Vec::new())).await;
    assert!(names.warnings.iter().any(|warning| warning.contains(&text)));

    std::fs::rename(&saved, folder.join("meta.json")).unwrap();
    for stage in [stage, new] {
        until("the response is complete again", async || {
            let answer = stage.select(&everything()).await.unwrap();
            answer.warnings.is_empty() && content(answer.series) == truth
        })
        .await;
    }
}

#[tokio::test]
async fn deleted_blocks_with_a_deletion_mark_are_not_reported() {
    let root = tempfile::tempdir().unwrap();
    let ids = bucket(root.path(), 5);
    let folder = root.path().join("bucket");
    let marked = |id: &BlockId| {
        let mark =
            format!("{{\"id\":\"{id}\",\"version\":1,\"deletion_time\":{}}}", jiff::Timestamp::now().as_second());
        std::fs::write(folder.join(id.to_string()).join("deletion-mark.json"), mark).unwrap();
    };
    ids.iter().for_each(marked);
    let stage = Stage::start(&directory(&folder), &["--sync-block-duration=100ms"]).await;
    assert_eq!(stage.metric("thanos_bucket_store_blocks_loaded"), 3.0, "marked blocks are served for another day");
    ids.iter().for_each(|id| std::fs::remove_dir_all(folder.join(id.to_string())).unwrap());
    until("the deleted blocks are dropped", async || stage.metric("thanos_bucket_store_blocks_loaded") == 0.0).await;
    let answer = stage.select(&everything()).await.unwrap();
    assert!(answer.series.is_empty() && answer.warnings.is_empty(), "{:?}", answer.warnings);
}

#[tokio::test]
async fn blocks_that_may_have_expired_between_two_listings_are_not_reported() {
    let root = tempfile::tempdir().unwrap();
    let ids = bucket(root.path(), 5);
    let flags = ["--sync-block-duration=100ms", "--ignore-deletion-marks-delay=1ms"];
    let stage = Stage::start(&directory(&root.path().join("bucket")), &flags).await;
    ids[..2].iter().for_each(|id| std::fs::remove_dir_all(root.path().join(format!("bucket/{id}"))).unwrap());
    until("the deleted blocks are dropped", async || stage.metric("thanos_bucket_store_blocks_loaded") == 1.0).await;
    assert_eq!(stage.select(&everything()).await.unwrap().warnings, Vec::<String>::new());
}

#[tokio::test]
async fn errors_of_the_bucket_do_not_quarantine_blocks() {
    let root = tempfile::tempdir().unwrap();
    let ids = bucket(root.path(), 20);
    let server = S3Server::start(root.path()).await.unwrap();
    let stage = Stage::start(&server.yaml("bucket"), &["--sync-block-duration=1h"]).await;
    let truth = content(stage.select(&everything()).await.unwrap().series);
    let send_twenty_requests = async || {
        let request = everything();
        let answers = futures::future::join_all((0..20).map(|_| stage.select(&request))).await;
        answers.into_iter().map(|answer| answer.unwrap().warnings.concat()).collect::<Vec<_>>()
    };
    server.inject(|_, path| path.contains("/chunks/").then_some(Fault::Refuse(403, None)));
    assert!(send_twenty_requests().await.iter().all(|said| said.contains(&ids[0].to_string())));
    server.heal();
    let answer = stage.select(&everything()).await.unwrap();
    assert!(answer.warnings.is_empty() && content(answer.series) == truth, "{:?}", answer.warnings);
    // Missing chunks are a fault of the block, but the failures of twenty concurrent requests count once.
    let bad = format!("{}/chunks/", ids[1]);
    server.inject(move |_, path| path.contains(&bad).then_some(Fault::NotFound));
    assert!(send_twenty_requests().await.iter().all(|said| said.contains(&ids[1].to_string())));
    let strict = SelectRequest { partial_response: PartialResponse::Abort, ..everything() };
    let error = stage.select(&strict).await.unwrap_err();
    assert_eq!(error.kind, farview_model::ErrorKind::Unavailable, "{error:?}");
    assert!(error.message.contains(&ids[1].to_string()), "{error:?}");
    server.heal();
    let answer = stage.select(&everything()).await.unwrap();
    assert!(answer.warnings.is_empty() && content(answer.series) == truth, "{:?}", answer.warnings);
}

#[tokio::test]
async fn invalid_meta_json_files_are_reported() {
    let root = tempfile::tempdir().unwrap();
    let ids = bucket(root.path(), 5);
    let folder = root.path().join("bucket");
    let path = folder.join(ids[1].to_string()).join("meta.json");
    let good = std::fs::read_to_string(&path).unwrap();
    let truth = content(Stage::start(&directory(&folder), &[]).await.select(&everything()).await.unwrap().series);
    let other = BlockId::generate().to_string();
    let kinds = [
        ("empty", String::new()),
        ("cut", good[..good.len() / 2].to_owned()),
        ("null", "null".to_owned()),
        ("a list", "[]".to_owned()),
        ("no times", "{}".to_owned()),
        ("of another block", good.replace(&ids[1].to_string(), &other)),
        ("of another version", good.replacen("\"version\":1", "\"version\":7", 1)),
        ("nested", format!("{}1{}", "[".repeat(100_000), "]".repeat(100_000))),
        ("backwards", good.replace(&format!("\"maxTime\":{}", 2 * BLOCK), "\"maxTime\":-5")),
        ("not text", "\u{0}\u{1}".to_owned()),
    ];
    for (what, text) in kinds {
        assert_ne!(text, good, "{what}");
        std::fs::write(&path, text).unwrap();
        let stage = Stage::start(&directory(&folder), &[]).await;
        let answer = stage.select(&everything()).await.unwrap();
        assert!(answer.warnings.iter().any(|text| text.contains(&ids[1].to_string())), "{what}: {:?}", answer.warnings);
        let found = content(answer.series);
        assert!(is_subset(&found, &truth) && found.len() == 5, "{what}");
        assert_eq!(stage.metric("thanos_bucket_store_blocks_loaded"), 2.0, "{what}");
        // A strict request fails for the times of which the block may have samples, and succeeds for times after its creation.
        let mut whole = SelectRequest { partial_response: PartialResponse::Abort, ..everything() };
        assert!(stage.select(&whole).await.is_err(), "{what}");
        whole.range = TimeRange::new(ids[1].time() + 1, i64::MAX);
        assert!(stage.select(&whole).await.is_ok(), "{what}");
    }
}

#[tokio::test]
async fn error_of_a_request_over_a_limit_names_the_limit() {
    let root = tempfile::tempdir().unwrap();
    bucket(root.path(), 600);
    let directory = directory(&root.path().join("bucket"));
    let limits = [
        "--store.limits.request-series=100",
        "--store.limits.request-samples=5000",
        "--store.grpc.downloaded-bytes-limit=10KB",
        "--store.limits.request-bytes=20KB",
        "--chunk-pool-size=20KB",
    ];
    for flag in limits {
        let stage = Stage::start(&directory, &[flag]).await;
        let error = stage.select(&everything()).await.unwrap_err();
        let name = flag.split('=').next().unwrap();
        assert!(error.message.contains(name), "{flag}: {error:?}");
        assert_eq!(error.kind, farview_model::ErrorKind::LimitExceeded, "{flag}");
        if flag.contains("downloaded-bytes") || flag.contains("request-bytes") {
            let matchers = vec![Matcher::new(MatchOp::NotEqual, "pod", "pod-00003").unwrap()];
            let request = LabelsRequest::values("pod", TimeRange::ALL, matchers);
            let error = stage.try_label_values(&request).await.unwrap_err();
            assert!(error.message.contains(name), "{flag}: {error:?}");
        }
        // The block must not be blamed for a request that exceeds a limit.
        let one = SelectRequest::new(TimeRange::new(0, 60_000), vec![Matcher::equal("pod", "pod-00003")]);
        let answer = stage.select(&one).await.unwrap();
        assert!(answer.series.len() == 1 && answer.warnings.is_empty(), "{flag}: {:?}", answer.warnings);
    }
}

#[tokio::test]
async fn new_blocks_take_few_requests_and_known_ones_none() {
    let root = tempfile::tempdir().unwrap();
    bucket(root.path(), 50);
    let server = S3Server::start(root.path()).await.unwrap();
    let stage =
        Stage::start(&server.yaml("bucket"), &["--sync-block-duration=50ms", "--store.deletions-interval=1h"]).await;
    let headers = |stage: &Stage| {
        files_below(stage.data.path()).iter().filter(|path| path.to_string_lossy().contains("index-header")).count()
    };
    until("the index headers are on disk", async || headers(&stage) == 3).await;
    // Each sync lists the roll-ups and the blocks. The first one also lists the deletions and the states of journals.
    let listings = || 2.0 * stage.metric("thanos_blocks_meta_syncs_total");
    let cost = server.requests() as f64 - listings() - 2.0;
    assert!(cost <= 9.0, "{cost} requests for three blocks");
    let before = listings();
    let requests = server.requests() as f64;
    until("there were five more listings", async || listings() >= before + 10.0).await;
    let more = server.requests() as f64 - requests;
    let listed = listings() - before;
    assert!(more <= listed + 2.0, "{more} requests for {listed} listings without anything new");
    // After a restart, no block is read again.
    let data = stage.into_data().await;
    let requests = server.requests();
    let stage = Stage::start_unready(&server.yaml("bucket"), &["--sync-block-duration=1h"], data).await;
    until("the store is ready", async || stage.is_ready()).await;
    assert_eq!(stage.metric("thanos_bucket_store_blocks_loaded"), 3.0);
    assert_eq!(
        server.requests() - requests,
        4,
        "a restart lists the roll-ups, the blocks, the deletions and the journals"
    );
    stage.select(&everything()).await.unwrap();
}

#[tokio::test]
async fn cached_chunks_are_not_fetched_again() {
    let root = tempfile::tempdir().unwrap();
    bucket(root.path(), 50);
    let server = S3Server::start(root.path()).await.unwrap();
    let plain = Stage::start(&server.yaml("bucket"), &[]).await;
    let expected = plain.select(&everything()).await.unwrap().series;
    for config in ["{type: IN-MEMORY}", "{type: IN-MEMORY, config: {max_size: 1MB}, chunk_subrange_size: 700}"] {
        let cache = format!("--store.caching-bucket.config={config}");
        let stage = Stage::start(&server.yaml("bucket"), &["--sync-block-duration=1h", &cache]).await;
        let chunks = |stage: &Stage| stage.metric("farview_bucket_requests_total{purpose=\"chunks\"}");
        assert_eq!(stage.select(&everything()).await.unwrap().series, expected, "{config}");
        let before = chunks(&stage);
        assert!(before > 0.0, "{config}");
        assert_eq!(stage.select(&everything()).await.unwrap().series, expected, "{config}");
        assert_eq!(chunks(&stage), before, "{config}");
        let some = SelectRequest::new(TimeRange::new(0, 60_000), vec![Matcher::equal("pod", "pod-00003")]);
        assert_eq!(stage.select(&some).await.unwrap().series.len(), 1, "{config}");
        assert_eq!(chunks(&stage), before, "{config}");
    }
}
