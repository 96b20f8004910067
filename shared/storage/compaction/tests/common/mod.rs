//! Blocks in a folder that serves as a bucket.
#![allow(dead_code, reason = "not every test uses everything")]

use farview_block::{BlockFile, BlockId, BlockMeta, Downsample, Source, Stats, ThanosMeta, describe};
use farview_compaction::{Input, Written};
use farview_localblock::{LocalBlock, LocalBlockWriter};
use farview_model::{Labels, Samples, TimeRange};
use farview_objstore::{Bucket, BucketConfig, BucketMetrics};
use farview_series::{AggrChunk, DedupFunc, SeriesReader};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// The chunks of each series.
pub(crate) type Series = BTreeMap<Labels, Vec<AggrChunk>>;

pub(crate) fn bucket(folder: &Path) -> Bucket {
    BucketConfig::folder(folder).open(BucketMetrics::register(&mut Default::default())).unwrap()
}

/// Writes a block into the bucket.
pub(crate) fn write(folder: &Path, series: &Series) -> Arc<BlockMeta> {
    let id = BlockId::generate();
    let block = folder.join(id.to_string());
    let symbols: BTreeSet<&str> =
        series.keys().flat_map(Labels::iter).flat_map(|(name, value)| [name, value]).collect();
    let mut writer = LocalBlockWriter::create(&block, symbols).unwrap();
    for (labels, chunks) in series {
        writer.add_series(labels, chunks).unwrap();
    }
    let summary = writer.finish().unwrap();
    let files = describe(&block, false).unwrap();
    let stats = Stats { num_samples: summary.samples, num_series: summary.series, ..Stats::default() };
    let labels = Labels::from_pairs([("cluster", "c")]);
    let range = if summary.range.is_empty() { TimeRange::new(0, 0) } else { summary.range };
    let meta = BlockMeta::new(id, range, stats, &labels, Source(Source::SIDECAR.to_owned()), files);
    std::fs::write(block.join("meta.json"), meta.to_json()).unwrap();
    Arc::new(meta)
}

/// Writes the description of a result, so that it can be read.
pub(crate) fn describe_result(folder: &Path, id: BlockId, resolution: i64, written: &Written) -> Arc<BlockMeta> {
    let labels = Labels::from_pairs([("cluster", "c")]);
    let range = written.range.unwrap_or(TimeRange::new(0, 0));
    let source = Source("compactor".to_owned());
    let mut meta = BlockMeta::new(id, range, written.stats.clone(), &labels, source, written.files.clone());
    let thanos = meta.thanos.take().unwrap_or_default();
    meta.thanos = Some(ThanosMeta { downsample: Downsample { resolution }, ..thanos });
    // An empty block has no segments.
    std::fs::create_dir_all(folder.join(id.to_string()).join("chunks")).unwrap();
    std::fs::write(folder.join(id.to_string()).join("meta.json"), meta.to_json()).unwrap();
    let sizes = |files: &[BlockFile]| -> Vec<(String, u64)> {
        files.iter().map(|file| (file.rel_path.clone(), file.size_bytes)).filter(|(_, size)| *size > 0).collect()
    };
    let on_disk = describe(&folder.join(id.to_string()), false).unwrap();
    assert_eq!(sizes(&written.files), sizes(&on_disk));
    Arc::new(meta)
}

/// Reads all chunks of a block; labels without those of its source.
pub(crate) fn chunks(folder: &Path, id: BlockId) -> Series {
    let block = LocalBlock::open(&folder.join(id.to_string())).unwrap();
    let series = block.series(&[], TimeRange::ALL, usize::MAX).unwrap().into_iter();
    let external = |name: &str| ["cluster", "replica"].contains(&name);
    series.map(|series| (series.labels.without(external), block.chunks(&series).unwrap())).collect()
}

/// Reads the samples of chunks that do not overlap.
pub(crate) fn samples(chunks: &[AggrChunk]) -> Samples {
    assert!(chunks.is_sorted_by(|a, b| a.maxt < b.mint), "chunks overlap");
    let mut samples = Samples::default();
    SeriesReader::new("", DedupFunc::Chain).read(chunks, TimeRange::ALL, &mut samples).unwrap();
    samples
}

pub(crate) fn input(meta: &Arc<BlockMeta>, replica: usize) -> Input {
    Input { meta: Arc::clone(meta), replica }
}
