//! Uploads of blocks that Thanos cannot read: unchanged and counted, or re-encoded.

use farview_block::{BlockMeta, Shipper, ShipperConfig, ShipperMetrics, Source};
use farview_localblock::LocalBlock;
use farview_model::{Labels, Samples, TimeRange};
use farview_objstore::{Bucket, BucketConfig, BucketMetrics};
use farview_series::ChunkData;
use farview_testkit::golden;
use prometheus_client::registry::Registry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

fn bucket(folder: &Path) -> Bucket {
    std::fs::create_dir_all(folder).unwrap();
    let yaml = format!("type: FILESYSTEM\nconfig: {{directory: {}}}\n", folder.display());
    BucketConfig::parse(&yaml, "test").unwrap().open(BucketMetrics::register(&mut Registry::default())).unwrap()
}

/// Returns the encodings and the samples of each series, without start timestamps.
fn content(folder: &Path) -> (BTreeSet<u8>, BTreeMap<Labels, Samples>) {
    let block = LocalBlock::open(folder).unwrap();
    let mut encodings = BTreeSet::new();
    let mut all = BTreeMap::new();
    for series in block.series(&[], TimeRange::ALL, usize::MAX).unwrap() {
        let mut samples = Samples::default();
        for chunk in block.chunks(&series).unwrap() {
            let ChunkData::Raw(raw) = &chunk.data else { panic!("the blocks are raw") };
            encodings.insert(raw.encoding as u8);
            raw.decode(chunk.range(), &mut samples).unwrap();
        }
        samples.start_timestamps.clear();
        samples.histogram_start_timestamps.clear();
        // The upload adds the external label `cluster`.
        let labels = series.labels.without(|name| name == "cluster");
        all.insert(labels, samples);
    }
    (encodings, all)
}

/// Compares values by their bits, because NaN is not equal to itself.
fn same(a: &Samples, b: &Samples) -> bool {
    let bits = |samples: &Samples| samples.values.iter().map(|value| value.to_bits()).collect::<Vec<_>>();
    let times = |samples: &Samples| (samples.timestamps.clone(), samples.histogram_timestamps.clone());
    times(a) == times(b) && bits(a) == bits(b) && a.histograms == b.histograms
}

#[tokio::test]
#[ignore = "needs ../shared/golden"]
async fn blocks_that_thanos_cannot_read_are_counted_or_reencoded() {
    let golden = golden();
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let mut blocks: Vec<PathBuf> = Vec::new();
    for entry in std::fs::read_dir(golden.join("chunk-encodings/blocks")).unwrap() {
        let from = entry.unwrap().path();
        let folder = data.join(from.file_name().unwrap());
        std::fs::create_dir_all(folder.join("chunks")).unwrap();
        for file in ["meta.json", "index", "chunks/000001"] {
            std::fs::write(folder.join(file), std::fs::read(from.join(file)).unwrap()).unwrap();
        }
        blocks.push(folder);
    }
    for reencode in [false, true] {
        let into = dir.path().join(format!("bucket-{reencode}"));
        let config = ShipperConfig {
            folder: data.clone(),
            state_file: None,
            upload_compacted: false,
            allow_out_of_order: false,
            skip_corrupted: false,
            concurrency: 0,
            hash: false,
            reencode,
            source: Source(Source::SIDECAR.to_owned()),
        };
        let mut registry = Registry::default();
        let mut shipper = Shipper::new(bucket(&into), config, ShipperMetrics::register(&mut registry));
        let shipped = shipper.pass(&Labels::from_pairs([("cluster", "a")])).await.unwrap();
        assert_eq!(shipped.uploaded.len(), 3);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let counted = |name: &str| text.lines().any(|line| line == format!("farview_shipper_{name}_total 3"));
        assert_eq!([counted("new_encoding_blocks"), counted("reencoded_blocks")], [!reencode, reencode], "{text}");
        for block in &blocks {
            let uploaded = into.join(block.file_name().unwrap());
            let (_, before) = content(block);
            let (encodings, after) = content(&uploaded);
            assert_eq!(encodings.iter().any(|number| *number > 3), !reencode, "{encodings:?}");
            assert!(before.keys().eq(after.keys()));
            for (labels, samples) in &after {
                assert!(same(samples, &before[labels]), "{labels}");
            }
            let meta = BlockMeta::read(&uploaded).unwrap();
            let old = BlockMeta::read(block).unwrap();
            assert_eq!((meta.stats.num_samples, meta.stats.num_series), (old.stats.num_samples, old.stats.num_series));
            for file in meta.thanos.unwrap().files.iter().filter(|file| file.size_bytes > 0) {
                assert_eq!(std::fs::metadata(uploaded.join(&file.rel_path)).unwrap().len(), file.size_bytes);
            }
        }
        assert!(!data.join("thanos/upload").read_dir().is_ok_and(|mut left| left.next().is_some()));
    }
}
