//! The recorded blocks (`shared/golden` beside the checkout): what Thanos' compactor made of them is made again.

use crate::common;
use crate::common::{chunks, describe_result, input, samples};
use farview_block::{BlockId, BlockMeta};
use farview_compaction::{Input, Options, Overlap, describe_downsampled, downsample, merge};
use farview_series::ChunkData;
use farview_testkit::golden;
use std::path::Path;
use std::sync::Arc;

/// Copies a recorded block into the bucket.
fn copy(from: &Path, to: &Path, id: &str) -> Arc<BlockMeta> {
    for path in ["chunks/000001", "index", "meta.json"] {
        let target = to.join(id).join(path);
        std::fs::create_dir_all(target.parent().unwrap()).unwrap();
        std::fs::write(target, std::fs::read(from.join(id).join(path)).unwrap()).unwrap();
    }
    Arc::new(BlockMeta::read(&to.join(id)).unwrap())
}

#[tokio::test]
#[ignore = "needs ../shared/golden"]
async fn downsampled_blocks_are_those_of_thanos_byte_for_byte() {
    let golden = golden();
    let recorded = golden.join("plain/bucket");
    let folder = tempfile::tempdir().unwrap();
    let bucket = common::bucket(folder.path());
    for (raw, five_minutes, hour) in [
        ("01M830A30E74DHC2W9APKVRBY4", "01M830A3AN068HP1S1VF236FMT", "01M830A3GC7H8MX019H5BNN0J7"),
        ("01M830A33WV9JNEYJHVZ6T194F", "01M830A3DBVBBX8VT2ZR7BK1YV", "01M830A3JFCSSTB6GMKW3EQ0Y5"),
    ] {
        for (from, to, resolution) in [(raw, five_minutes, 300_000), (five_minutes, hour, 3_600_000)] {
            let from = copy(&recorded, folder.path(), from);
            let expected = copy(&recorded, folder.path(), to);
            let id = BlockId::generate();
            let written = downsample(&bucket, Arc::clone(&from), id, resolution, &Options::default(), Arc::default())
                .await
                .unwrap();
            describe_result(folder.path(), id, resolution, &written);
            let ours = chunks(folder.path(), id);
            let theirs = chunks(folder.path(), expected.ulid);
            assert!(ours.keys().eq(theirs.keys()));
            for ((labels, ours), theirs) in ours.iter().zip(theirs.values()) {
                assert_eq!(ours.len(), theirs.len(), "{to} {labels}");
                for (ours, theirs) in ours.iter().zip(theirs) {
                    assert_eq!((ours.mint, ours.maxt), (theirs.mint, theirs.maxt), "{to} {labels}");
                    assert!(ours.data == theirs.data, "{to} {labels} from {}", ours.mint);
                }
            }
            let time = expected.thanos.as_ref().and_then(|thanos| thanos.upload_time.clone()).unwrap();
            let mut described = describe_downsampled(&from, id, resolution, &written, time);
            // Thanos ignores the last chunks of each series when it calculates the sizes.
            let ours = described.thanos.as_mut().unwrap();
            let theirs = expected.thanos.as_ref().unwrap();
            assert!(ours.index_stats.series_max_size >= theirs.index_stats.series_max_size);
            assert!(ours.index_stats.chunk_max_size >= theirs.index_stats.chunk_max_size);
            ours.index_stats = theirs.index_stats.clone();
            assert_eq!(BlockMeta { ulid: expected.ulid, ..described }, *expected);
            for file in ["chunks/000001", "index"] {
                let read = |id: BlockId| std::fs::read(folder.path().join(id.to_string()).join(file)).unwrap();
                assert!(read(id) == read(expected.ulid), "{to} {file}");
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs ../shared/golden"]
async fn replicas_become_one_as_in_thanos() {
    let golden = golden();
    let folder = tempfile::tempdir().unwrap();
    let bucket = common::bucket(folder.path());
    for (a, b, one) in [
        ("01M8306V5SQS8SG5D2E89EC6GZ", "01M8308AVSEBQNATW1KAN3T7X1", "01M830ARGW1EYKWPH3REXAX8ZS"),
        ("01M8306VD2YEC0DCR4RX8TS7AX", "01M8308B4F9G4KGMS4ED5YQ0WQ", "01M830ARN6DBFJWJ1SFHCPYTS0"),
        ("01M8306VMT2NAGC6X16TXSBKB5", "01M8308BD41GFS1R61JB1CWS3K", "01M830ARSDDAQ4W00EXJ1C0NW0"),
        ("01M8306VXSMRXMB9F9F730K3TS", "01M8308BRT589MQTRDVT5BVVYH", "01M830ARWZY91DC93B17PVBH2M"),
    ] {
        let pair = [a, b].map(|id| copy(&golden.join("plain/bucket"), folder.path(), id));
        let expected = copy(&golden.join("dedup/bucket"), folder.path(), one);
        let inputs: Vec<Input> = pair.iter().enumerate().map(|(replica, meta)| input(meta, replica)).collect();
        let id = BlockId::generate();
        let options = Options { overlap: Overlap::Penalty, ..Options::default() };
        let written = merge(&bucket, inputs, id, &options, Arc::default()).await.unwrap();
        let made = describe_result(folder.path(), id, 0, &written);
        let ours = chunks(folder.path(), id);
        let theirs = chunks(folder.path(), expected.ulid);
        assert!(ours.keys().eq(theirs.keys()));
        for ((labels, ours), theirs) in ours.iter().zip(theirs.values()) {
            assert_eq!(samples(ours), samples(theirs), "{one} {labels}");
        }
        assert_eq!(made.stats, expected.stats);
    }
}

#[tokio::test]
#[ignore = "needs ../shared/golden"]
async fn blocks_of_one_source_are_copied_chunk_by_chunk() {
    let golden = golden();
    let folder = tempfile::tempdir().unwrap();
    let bucket = common::bucket(folder.path());
    let ids = ["01M830A30E74DHC2W9APKVRBY4", "01M830A0ZEF4RA2F45QFA33R6Y", "01M830A1APE1BZN33X0HJ2JR81"];
    let metas = ids.map(|id| copy(&golden.join("plain/bucket"), folder.path(), id));
    let id = BlockId::generate();
    let inputs = metas.iter().map(|meta| input(meta, 0)).collect();
    let written = merge(&bucket, inputs, id, &Options::default(), Arc::default()).await.unwrap();
    describe_result(folder.path(), id, 0, &written);
    let mut expected = common::Series::new();
    for (labels, chunks) in metas.iter().flat_map(|meta| chunks(folder.path(), meta.ulid)) {
        expected.entry(labels).or_default().extend(chunks);
    }
    let found = chunks(folder.path(), id);
    assert!(found.keys().eq(expected.keys()));
    for (found, expected) in found.values().flatten().zip(expected.values().flatten()) {
        std::assert_matches!((&found.data, &expected.data), (ChunkData::Raw(a), ChunkData::Raw(b)) if a == b);
    }
    assert_eq!(written.stats.num_samples, metas.iter().map(|meta| meta.stats.num_samples).sum::<u64>());
}
