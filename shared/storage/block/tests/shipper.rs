//! Uploads the blocks of a real Prometheus server to a real S3-compatible server.

use farview_block::deletions::Request;
use farview_block::{
    BlockId, BlockMeta, LeftOutReason, MetaFetcher, Parent, Provenance, RepeatUploads, Restored, Shipper,
    ShipperConfig, ShipperMetrics, Source, list,
};
use farview_model::{Deletion, Labels, Matcher, TimeRange};
use farview_objstore::{Bucket, BucketConfig, BucketMetrics};
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::s3::{Fault, S3Server};
use farview_tsdb::segment;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const START: i64 = 1_700_000_000_000;

struct Setup {
    folder: tempfile::TempDir,
    server: S3Server,
    data: PathBuf,
    // Its data folder is removed when it is dropped.
    _prometheus: Prometheus,
}

async fn setup() -> Setup {
    setup_with_hours(6).await
}

/// Returns a Prometheus server with blocks of two hours, made by promtool, and an empty bucket.
async fn setup_with_hours(hours: i64) -> Setup {
    let mut text = String::from("# TYPE m gauge\n");
    for t in 0..hours * 240 {
        text += &format!("m{{a=\"1\"}} {t} {}\n", (START + t * 15_000) / 1_000);
    }
    let prometheus = Prometheus::builder().version(Version::Two).openmetrics(&text).start().await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("blocks")).unwrap();
    let server = S3Server::start(folder.path()).await.unwrap();
    Setup { data: prometheus.dir().join("data"), folder, server, _prometheus: prometheus }
}

impl Setup {
    fn bucket(&self) -> Bucket {
        self.bucket_counted_in(&mut Registry::default())
    }

    fn bucket_counted_in(&self, registry: &mut Registry) -> Bucket {
        let metrics = BucketMetrics::register(registry);
        let yaml = self.server.yaml("blocks").replace("  insecure", "  max_retries: 1\n  insecure");
        BucketConfig::parse(&yaml, "test").unwrap().open(metrics).unwrap()
    }

    fn shipper(&self, change: impl FnOnce(&mut ShipperConfig)) -> Shipper {
        self.shipper_to(self.bucket(), change)
    }

    fn shipper_to(&self, bucket: Bucket, change: impl FnOnce(&mut ShipperConfig)) -> Shipper {
        let mut config = ShipperConfig {
            folder: self.data.clone(),
            state_file: Some("thanos.shipper.json".to_owned()),
            upload_compacted: false,
            allow_out_of_order: false,
            skip_corrupted: false,
            concurrency: 0,
            hash: true,
            reencode: false,
            source: Source(Source::SIDECAR.to_owned()),
        };
        change(&mut config);
        Shipper::new(bucket, config, ShipperMetrics::default())
    }

    fn local(&self) -> Vec<BlockMeta> {
        let mut metas: Vec<BlockMeta> =
            blocks_in(&self.data).iter().map(|path| BlockMeta::read(path).unwrap()).collect();
        metas.sort_by_key(|meta| meta.min_time);
        metas
    }

    /// Checks that every block in the bucket that has a `meta.json` has all its files, byte for byte. Returns the number of these blocks.
    fn check_visible_blocks(&self) -> usize {
        let visible: Vec<PathBuf> = blocks_in(&self.folder.path().join("blocks"))
            .into_iter()
            .filter(|path| path.join("meta.json").exists())
            .collect();
        for block in &visible {
            let meta = BlockMeta::read(block).unwrap();
            let thanos = meta.thanos.as_ref().unwrap();
            assert_eq!(*thanos.labels, BTreeMap::from([("cluster".to_owned(), "a".to_owned())]));
            assert_eq!((thanos.source.0.as_str(), thanos.version), ("sidecar", 1));
            assert!(thanos.files.len() >= 3 && *thanos.segment_files == ["000001"]);
            // Determine the largest chunk independently, by reading the segment.
            let segment: bytes::Bytes = std::fs::read(block.join("chunks/000001")).unwrap().into();
            let mut at = segment::SEGMENT_HEAD_LEN;
            let mut largest = 0;
            while at < segment.len() {
                let len = segment::read(&segment, at).unwrap().stored().len();
                (at, largest) = (at + len, largest.max(len));
            }
            let stats = &thanos.index_stats;
            assert!(stats.chunk_max_size == largest as u64 && stats.series_max_size > 10, "{stats:?} {largest}");
            for file in thanos.files.iter().filter(|file| file.rel_path != "meta.json") {
                let there = std::fs::read(block.join(&file.rel_path)).unwrap();
                let here = std::fs::read(self.data.join(meta.ulid.to_string()).join(&file.rel_path)).unwrap();
                assert!(there == here && there.len() as u64 == file.size_bytes, "{}", file.rel_path);
            }
        }
        visible.len()
    }
}

fn blocks_in(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap());
    entries.filter(|entry| entry.file_name().to_string_lossy().parse::<BlockId>().is_ok()).map(|e| e.path()).collect()
}

fn labels() -> Labels {
    Labels::from_pairs([("cluster", "a")])
}

#[tokio::test]
async fn blocks_are_uploaded_once_oldest_first_and_passes_without_new_blocks_send_no_requests() {
    let setup = setup().await;
    let local = setup.local();
    assert!(local.len() >= 3, "{}", local.len());
    let mut shipper = setup.shipper(|_| {});
    let shipped = shipper.pass(&labels()).await.unwrap();
    assert_eq!(shipped.uploaded, local.iter().map(|meta| meta.ulid).collect::<Vec<_>>());
    assert_eq!(shipped.backlog, 0);
    assert_eq!(setup.check_visible_blocks(), local.len());
    let requests = setup.server.requests();
    assert!(shipper.pass(&labels()).await.unwrap().uploaded.is_empty());
    // A new process with the state file sends no requests either. Without the state file, it lists the bucket once and reads each
    // `meta.json`.
    assert!(setup.shipper(|_| {}).pass(&labels()).await.unwrap().uploaded.is_empty());
    assert_eq!(setup.server.requests(), requests);
    std::fs::remove_file(setup.data.join("thanos.shipper.json")).unwrap();
    assert!(setup.shipper(|_| {}).pass(&labels()).await.unwrap().uploaded.is_empty());
    assert_eq!(setup.server.requests(), requests + 1 + local.len() as u64);
    assert!(!setup.data.join("thanos/upload").read_dir().is_ok_and(|mut left| left.next().is_some()));
    let fetched = MetaFetcher::new(setup.bucket(), None, 4).fetch().await.unwrap();
    assert_eq!(fetched.blocks.len(), local.len());
}

#[tokio::test]
async fn the_time_of_the_last_upload_survives_a_restart() {
    let setup = setup().await;
    setup.shipper(|_| {}).pass(&labels()).await.unwrap();
    let mut registry = Registry::default();
    let mut restarted = setup.shipper_to(setup.bucket_counted_in(&mut registry), |_| {});
    assert!(restarted.pass(&labels()).await.unwrap().uploaded.is_empty());
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    let line = text.lines().find(|line| line.starts_with("thanos_objstore_bucket_last_successful_upload_time{"));
    let time: f64 = line.and_then(|line| line.rsplit(' ').next()).unwrap().parse().unwrap();
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs_f64();
    assert!((now - 600.0..=now).contains(&time), "{time} at {now}");
}

#[tokio::test]
async fn interrupted_uploads_leave_no_partial_block_and_are_resumed() {
    let setup = setup().await;
    let blocks = setup.local().len();
    // `step` counts the writes of all uploads: after that many writes, the bucket refuses all others. The next pass is that of a new
    // process.
    for step in 0..blocks as u64 * 3 {
        let writes = Arc::new(AtomicU64::new(0));
        let seen = Arc::clone(&writes);
        setup.server.inject(move |method, _| {
            (method == "PUT" && seen.fetch_add(1, Ordering::SeqCst) >= step).then_some(Fault::Refuse(403, None))
        });
        let before = setup.check_visible_blocks();
        let result = setup.shipper(|_| {}).pass(&labels()).await;
        let visible = setup.check_visible_blocks();
        assert!(visible >= before);
        assert_eq!(result.is_ok(), visible == blocks, "step {step}: {result:?}");
    }
    setup.server.heal();
    setup.shipper(|_| {}).pass(&labels()).await.unwrap();
    assert_eq!(setup.check_visible_blocks(), blocks);
}

#[tokio::test]
async fn files_that_are_deleted_during_an_upload_are_uploaded_again() {
    let setup = setup().await;
    let blocks = setup.local().len();
    // A compactor takes the files of the first block for leftovers.
    let folder = setup.folder.path().join("blocks");
    let is_done = AtomicU64::new(0);
    setup.server.inject(move |method, path| {
        if method == "PUT" && path.contains("/meta.json") && is_done.swap(1, Ordering::SeqCst) == 0 {
            let block = blocks_in(&folder).pop().unwrap();
            std::fs::remove_file(block.join("index")).unwrap();
        }
        None
    });
    let error = setup.shipper(|_| {}).pass(&labels()).await.unwrap_err().to_string();
    assert!(error.contains("index of block"), "{error}");
    assert_eq!(setup.check_visible_blocks(), 0);
    setup.shipper(|_| {}).pass(&labels()).await.unwrap();
    assert_eq!(setup.check_visible_blocks(), blocks);
}

#[tokio::test]
async fn an_unreadable_block_stops_the_pass_or_is_skipped() {
    let setup = setup().await;
    let local = setup.local();
    let broken = setup.data.join(local[0].ulid.to_string());
    std::fs::write(broken.join("meta.json"), "{").unwrap();
    let error = setup.shipper(|_| {}).pass(&labels()).await.unwrap_err().to_string();
    assert!(error.contains(&local[0].ulid.to_string()), "{error}");
    assert_eq!(list(&setup.bucket()).await.unwrap().blocks.len(), 0);
    let shipped = setup.shipper(|config| config.skip_corrupted = true).pass(&labels()).await.unwrap();
    assert_eq!(shipped.uploaded.len(), local.len() - 1);
}

#[tokio::test]
async fn a_block_is_not_uploaded_again_while_its_metadata_cannot_be_read() {
    let setup = setup().await;
    setup.shipper(|_| {}).pass(&labels()).await.unwrap();
    std::fs::remove_file(setup.data.join("thanos.shipper.json")).unwrap();
    let writes = Arc::new(AtomicU64::new(0));
    let seen = Arc::clone(&writes);
    setup.server.inject(move |method, path| {
        seen.fetch_add(u64::from(method == "PUT"), Ordering::SeqCst);
        (method == "GET" && path.contains("meta.json")).then_some(Fault::Refuse(403, None))
    });
    let error = setup.shipper(|_| {}).pass(&labels()).await.unwrap_err();
    assert!(error.to_string().contains("cannot be read"), "{error}");
    setup.server.heal();
    let shipped = setup.shipper(|_| {}).pass(&labels()).await.unwrap();
    assert_eq!((shipped.uploaded.len(), writes.load(Ordering::SeqCst)), (0, 0));
}

#[tokio::test]
async fn compacted_blocks_are_uploaded_only_on_request_and_never_twice() {
    let setup = setup().await;
    let local = setup.local();
    let change = |id: BlockId, change: &dyn Fn(&mut BlockMeta)| {
        let folder = setup.data.join(id.to_string());
        let mut meta = BlockMeta::read(&folder).unwrap();
        change(&mut meta);
        std::fs::write(folder.join("meta.json"), meta.to_json()).unwrap();
    };
    let first = local[0].ulid;
    let second = local[1].ulid;
    change(first, &|meta| meta.compaction.level = 2);
    let shipped = setup.shipper(|_| {}).pass(&labels()).await.unwrap();
    assert_eq!(shipped.uploaded.len(), local.len() - 1);
    let shipped = setup.shipper(|config| config.upload_compacted = true).pass(&labels()).await.unwrap();
    assert_eq!(shipped.uploaded, [first]);
    // If Prometheus compacts blocks that are in the bucket, the result counts as uploaded, whatever its ID is. Newer blocks are still
    // uploaded.
    let last = local[local.len() - 2].ulid;
    let youngest = local[local.len() - 1].ulid;
    crate::delete(&setup.bucket(), youngest).await;
    crate::delete(&setup.bucket(), last).await;
    std::fs::remove_file(setup.data.join("thanos.shipper.json")).unwrap();
    change(last, &|meta| {
        (meta.compaction.level, meta.compaction.sources) = (2, vec![first, second].into());
        meta.min_time = local[0].min_time;
    });
    let shipped = setup.shipper(|config| config.upload_compacted = true).pass(&labels()).await.unwrap();
    assert_eq!((shipped.uploaded, shipped.backlog), (vec![youngest], 0));
    // A block that overlaps with a block in the bucket and contains more data is rejected. The error names the other block.
    std::fs::remove_file(setup.data.join("thanos.shipper.json")).unwrap();
    crate::delete(&setup.bucket(), first).await;
    change(first, &|meta| meta.max_time += 60_000);
    crate::delete(&setup.bucket(), youngest).await;
    let refused = setup.shipper(|config| config.upload_compacted = true).pass(&labels()).await.unwrap_err().to_string();
    assert!(refused.contains(&second.to_string()), "{refused}");
    assert!(list(&setup.bucket()).await.unwrap().blocks.contains_key(&youngest), "newer blocks are still uploaded");
}

#[tokio::test]
async fn all_blocks_are_uploaded_oldest_first_after_a_day_without_the_bucket() {
    let setup = setup_with_hours(24).await;
    let day = setup.local();
    assert!(day.len() >= 12, "{}", day.len());
    // Prometheus cuts one block after the other.
    let uncut = setup.folder.path().join("uncut");
    std::fs::create_dir(&uncut).unwrap();
    let path = |folder: &Path, meta: &BlockMeta| folder.join(meta.ulid.to_string());
    day.iter().for_each(|meta| std::fs::rename(path(&setup.data, meta), path(&uncut, meta)).unwrap());
    setup.server.inject(|_, _| Some(Fault::Refuse(403, None)));
    let mut shipper = setup.shipper(|_| {});
    for (cut, meta) in day.iter().enumerate() {
        std::fs::rename(path(&uncut, meta), path(&setup.data, meta)).unwrap();
        if cut == day.len() / 2 {
            shipper = setup.shipper(|_| {});
        }
        assert!(shipper.pass(&labels()).await.is_err(), "{cut}");
    }
    setup.server.heal();
    let shipped = shipper.pass(&labels()).await.unwrap();
    assert_eq!(shipped.uploaded, day.iter().map(|meta| meta.ulid).collect::<Vec<_>>());
    assert_eq!((shipped.backlog, setup.check_visible_blocks()), (0, day.len()));
}

#[tokio::test]
async fn other_shippers_leave_the_staging_folder_of_a_sidecar_alone() {
    let setup = setup().await;
    let id = setup.local()[0].ulid;
    let staged = setup.data.join(format!("thanos/upload/{id}/chunks"));
    std::fs::create_dir_all(&staged).unwrap();
    for state_file in [None, Some("second.json".to_owned())] {
        let shipped = setup.shipper(|config| config.state_file = state_file).pass(&labels()).await.unwrap();
        assert!(shipped.uploaded.contains(&id) && staged.exists());
        crate::delete(&setup.bucket(), id).await;
    }
}

/// Replaces a local block with a new one that also has the source `other`, as Prometheus does with late samples.
fn merge(setup: &Setup, block: &BlockMeta, other: BlockId) -> BlockMeta {
    let mut merged = BlockMeta { ulid: BlockId::generate(), ..block.clone() };
    merged.compaction.level += 1;
    merged.compaction.sources.push(other);
    let parent = |ulid| Parent { ulid, min_time: block.min_time, max_time: block.max_time };
    merged.compaction.parents = vec![parent(block.ulid), parent(other)];
    replace(&setup.data, block, &merged);
    merged
}

fn replace(root: &Path, old: &BlockMeta, new: &BlockMeta) {
    let folder = root.join(new.ulid.to_string());
    std::fs::rename(root.join(old.ulid.to_string()), &folder).unwrap();
    std::fs::write(folder.join("meta.json"), new.to_json()).unwrap();
}

#[tokio::test]
async fn late_samples_are_uploaded_each_time_that_prometheus_merges_them() {
    for upload_compacted in [false, true] {
        let setup = setup().await;
        let mut shipper = setup.shipper(|config| config.upload_compacted = upload_compacted);
        let first = merge(&setup, &setup.local()[0], BlockId::generate());
        assert!(shipper.pass(&labels()).await.unwrap().uploaded.contains(&first.ulid));
        let second = merge(&setup, &first, BlockId::generate());
        assert_eq!(shipper.pass(&labels()).await.unwrap().uploaded, [second.ulid]);
        // Under the new labels, the older samples of the block would count twice.
        let third = merge(&setup, &second, BlockId::generate());
        assert_eq!(shipper.pass(&Labels::from_pairs([("cluster", "b")])).await.unwrap().uploaded, [third.ulid]);
        let mut blocks = MetaFetcher::new(setup.bucket(), None, 4).fetch().await.unwrap().blocks;
        farview_block::filter::by_duplication(&mut blocks, &mut BTreeMap::new());
        assert!(blocks.len() == setup.local().len() && blocks.contains_key(&third.ulid));
        assert_eq!(shipper.left_out().count(), 0);
    }
}

#[tokio::test]
async fn sources_that_the_bucket_has_in_other_blocks_are_not_uploaded_again() {
    let setup = setup().await;
    let local = setup.local();
    let mut shipper = setup.shipper(|_| {});
    shipper.pass(&labels()).await.unwrap();
    // Prometheus merges two uploaded blocks, and rewrites one after a deletion of series.
    merge(&setup, &local[0], local[1].ulid);
    let mut cleaned = BlockMeta { ulid: BlockId::generate(), ..local[2].clone() };
    cleaned.compaction.sources = vec![cleaned.ulid].into();
    cleaned.compaction.parents = vec![Parent { ulid: local[2].ulid, min_time: 0, max_time: 0 }];
    replace(&setup.data, &local[2], &cleaned);
    let requests = setup.server.requests();
    shipper.pass(&labels()).await.unwrap();
    shipper.for_snapshot(setup.data.clone()).pass(&labels()).await.unwrap();
    assert_eq!(setup.server.requests(), requests);
    // A compactor replaces a block in the bucket, and the state file is lost.
    replace(
        &setup.folder.path().join("blocks"),
        &local[1],
        &BlockMeta { ulid: BlockId::generate(), ..local[1].clone() },
    );
    std::fs::remove_file(setup.data.join("thanos.shipper.json")).unwrap();
    assert_eq!(setup.shipper(|_| {}).pass(&labels()).await.unwrap().uploaded, []);
}

#[tokio::test]
async fn blocks_that_do_not_reach_the_bucket_are_named() {
    let setup = setup().await;
    let mut local = setup.local();
    let mut shipper = setup.shipper(|_| {});
    // Only the first of these compacted blocks is older than the first upload.
    for at in [0, 3] {
        local[at].compaction.level = 2;
        replace(&setup.data, &local[at], &local[at]);
    }
    setup.server.inject(|_, _| Some(Fault::Refuse(403, None)));
    shipper.pass(&labels()).await.unwrap_err();
    std::fs::remove_dir_all(setup.data.join(local[1].ulid.to_string())).unwrap();
    let merged = merge(&setup, &local[2], BlockId::generate());
    setup.server.heal();
    assert_eq!(shipper.pass(&labels()).await.unwrap().uploaded, [merged.ulid, local[3].ulid]);
    let requests = setup.server.requests();
    shipper.pass(&labels()).await.unwrap();
    assert_eq!(setup.server.requests(), requests);
    let named: Vec<_> = shipper.left_out().map(|left| (left.block, left.reason)).collect();
    assert_eq!(named, [(local[1].ulid, LeftOutReason::Deleted), (local[0].ulid, LeftOutReason::History)]);
}

#[tokio::test]
async fn a_block_that_was_left_out_is_not_blamed_on_the_bucket() {
    let setup = setup().await;
    let mut oldest = setup.local().remove(0);
    oldest.compaction.level = 2;
    replace(&setup.data, &oldest, &oldest);
    let mut shipper = setup.shipper(|_| {});
    assert_eq!(shipper.pass(&labels()).await.unwrap().compacted, 1);
    std::fs::remove_dir_all(setup.data.join(oldest.ulid.to_string())).unwrap();
    shipper.pass(&labels()).await.unwrap();
    assert!(shipper.left_out().all(|left| left.reason != LeftOutReason::Deleted));
}

#[tokio::test]
async fn blocks_that_are_deleted_while_no_shipper_runs_are_named() {
    let setup = setup().await;
    let local = setup.local();
    for (deleted, is_lost) in [(1, false), (2, true)] {
        // Prometheus writes a block an hour after its end.
        let uploaded = BlockId::from_parts(local[0].max_time + 3_600_000, 1);
        let state = format!(r#"{{"version": 1, "uploaded": ["{uploaded}"]}}"#);
        std::fs::write(setup.data.join("thanos.shipper.json"), state).unwrap();
        std::fs::remove_dir_all(setup.data.join(local[deleted - 1].ulid.to_string())).unwrap();
        let mut shipper = setup.shipper(|_| {});
        shipper.pass(&labels()).await.unwrap();
        let named: Vec<_> = shipper.left_out().map(|left| (left.reason, left.range.mint, left.range.maxt)).collect();
        let gap = (LeftOutReason::Gap, local[0].max_time, local[2].min_time - 1);
        assert_eq!(named, Vec::from_iter(is_lost.then_some(gap)));
    }
}

fn remove_from_bucket(setup: &Setup, ids: &[BlockId]) {
    ids.iter().for_each(|id| std::fs::remove_dir_all(setup.folder.path().join(format!("blocks/{id}"))).unwrap());
}

#[tokio::test]
async fn all_uploads_to_another_bucket_are_repeated_at_once() {
    let setup = setup().await;
    let ids = Vec::from_iter(setup.local().iter().map(|meta| meta.ulid));
    let start = || setup.shipper(|_| {}).repeating_uploads(RepeatUploads::AtOnce);
    assert_eq!(start().pass(&labels()).await.unwrap().uploaded, ids);
    for lacking in [&ids[..1], &ids[2..], &[]] {
        remove_from_bucket(&setup, lacking);
        assert_eq!(start().pass(&labels()).await.unwrap().uploaded, lacking);
    }

    // The first two blocks are rewritten, and then merged.
    let folder = setup.folder.path().join("blocks");
    let mut merged = BlockMeta::read(&folder.join(ids[0].to_string())).unwrap();
    merged.ulid = BlockId::generate();
    merged.max_time = setup.local()[1].max_time;
    merged.compaction.sources = vec![BlockId::generate(), BlockId::generate()].into();
    merged.thanos.as_mut().unwrap().source = Source("compactor".to_owned());
    let place = folder.join(merged.ulid.to_string());
    std::fs::rename(folder.join(ids[0].to_string()), &place).unwrap();
    std::fs::write(place.join("meta.json"), merged.to_json()).unwrap();
    remove_from_bucket(&setup, &ids[1..2]);
    assert!(start().pass(&labels()).await.unwrap().uploaded.is_empty());
}

#[tokio::test]
async fn lost_uploads_are_reported_until_a_restore_and_repeated_after_it() {
    for restarts in [false, true] {
        let setup = setup().await;
        let ids = Vec::from_iter(setup.local().iter().map(|meta| meta.ulid));
        let start = || setup.shipper(|_| {}).repeating_uploads(RepeatUploads::AfterRestore);
        let (newest, older) = ids.split_last().unwrap();
        let hidden = setup.data.join("hidden");
        std::fs::rename(setup.data.join(newest.to_string()), &hidden).unwrap();
        let mut shipper = start();
        assert_eq!(shipper.pass(&labels()).await.unwrap().uploaded, older);
        let requests = setup.server.requests();
        shipper.pass(&labels()).await.unwrap();
        assert_eq!(setup.server.requests(), requests);

        // A running shipper notices the loss when it has a new block.
        remove_from_bucket(&setup, older);
        std::fs::rename(hidden, setup.data.join(newest.to_string())).unwrap();
        assert_eq!(shipper.pass(&labels()).await.unwrap().uploaded, [*newest]);
        assert!(shipper.pass(&labels()).await.unwrap().uploaded.is_empty());
        assert_eq!(shipper.left_out().filter(|left| left.reason == LeftOutReason::Vanished).count(), older.len());

        let bucket = setup.bucket();
        Restored { finished: bucket.now() + 2_000 }.write(&bucket).await.unwrap();
        if restarts {
            shipper = start();
        }
        assert_eq!(shipper.pass(&labels()).await.unwrap().uploaded, older);
        assert_eq!((shipper.left_out().count(), setup.check_visible_blocks()), (0, ids.len()));

        // The oldest block expires, and the restore is long ago.
        remove_from_bucket(&setup, &ids[..1]);
        Restored { finished: 1 }.write(&bucket).await.unwrap();
        let mut shipper = start();
        assert!(shipper.pass(&labels()).await.unwrap().uploaded.is_empty() && shipper.left_out().next().is_none());
    }
}

#[tokio::test]
async fn a_merged_block_does_not_bring_back_deleted_series_after_a_restore() {
    for is_deleted in [false, true] {
        let setup = setup().await;
        let local = setup.local();
        let start = || setup.shipper(|_| {}).repeating_uploads(RepeatUploads::AfterRestore);
        let mut shipper = start();
        shipper.pass(&labels()).await.unwrap();
        // Prometheus merges the first two blocks, and the backup has only the first one.
        std::fs::remove_dir_all(setup.data.join(local[1].ulid.to_string())).unwrap();
        let merged = merge(&setup, &BlockMeta { max_time: local[1].max_time, ..local[0].clone() }, local[1].ulid);
        shipper.pass(&labels()).await.unwrap();
        remove_from_bucket(&setup, &[local[1].ulid]);
        if is_deleted {
            let blocks = setup.folder.path().join("blocks");
            let old = BlockMeta::read(&blocks.join(local[0].ulid.to_string())).unwrap();
            let mut new = BlockMeta { ulid: BlockId::generate(), ..old.clone() };
            Provenance { deletions: [BlockId::generate()].into(), ..Provenance::default() }.store(&mut new);
            replace(&blocks, &old, &new);
        }
        let bucket = setup.bucket();
        Restored { finished: bucket.now() + 2_000 }.write(&bucket).await.unwrap();

        let mut shipper = start();
        let uploaded = shipper.pass(&labels()).await.unwrap().uploaded;
        assert_eq!(uploaded, Vec::from_iter((!is_deleted).then_some(merged.ulid)));
        shipper.pass(&labels()).await.unwrap();
        let named: Vec<_> = shipper.left_out().map(|left| (left.block, left.reason)).collect();
        assert_eq!(named, Vec::from_iter(is_deleted.then_some((merged.ulid, LeftOutReason::UndoesDeletion))));

        // The message tells the user to do this.
        std::fs::remove_file(setup.data.join("thanos.shipper.json")).unwrap();
        let uploaded = start().pass(&labels()).await.unwrap().uploaded;
        assert_eq!(uploaded, Vec::from_iter(is_deleted.then_some(merged.ulid)));
    }
}

#[tokio::test]
async fn late_samples_do_not_bring_back_the_series_of_a_finished_deletion() {
    for is_open in [false, true] {
        let setup = setup().await;
        let bucket = setup.bucket();
        let first = setup.local().remove(0);
        let mut shipper = setup.shipper(|_| {});
        shipper.pass(&labels()).await.unwrap();
        let request = Request::new(Deletion { matchers: vec![Matcher::equal("a", "b")], range: TimeRange::ALL }, 1, 1);
        if is_open {
            request.write(&bucket).await.unwrap();
        }
        let blocks = setup.folder.path().join("blocks");
        let old = BlockMeta::read(&blocks.join(first.ulid.to_string())).unwrap();
        let mut new = BlockMeta { ulid: BlockId::generate(), ..old.clone() };
        Provenance { deletions: [request.id].into(), ..Provenance::default() }.store(&mut new);
        replace(&blocks, &old, &new);

        let merged = merge(&setup, &first, BlockId::generate());
        assert_eq!(shipper.pass(&labels()).await.unwrap().uploaded, Vec::from_iter(is_open.then_some(merged.ulid)));
        let mut restarted = setup.shipper(|_| {});
        assert!(restarted.pass(&labels()).await.unwrap().uploaded.is_empty());
        let named: Vec<_> = restarted.left_out().map(|left| (left.block, left.reason)).collect();
        assert_eq!(named, Vec::from_iter((!is_open).then_some((merged.ulid, LeftOutReason::UndoesDeletion))));

        std::fs::remove_file(setup.data.join("thanos.shipper.json")).unwrap();
        let uploaded = setup.shipper(|_| {}).pass(&labels()).await.unwrap().uploaded;
        assert_eq!(uploaded, Vec::from_iter((!is_open).then_some(merged.ulid)));
    }
}
