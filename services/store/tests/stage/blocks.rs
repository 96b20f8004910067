//! Writes test blocks into a folder.

use farview_block::{BlockId, BlockMeta, Source, Stats, describe};
use farview_localblock::LocalBlockWriter;
use farview_model::{Labels, TimeRange};
use farview_series::{AggrChunk, ChunkData};
use farview_tsdb::Chunk;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

/// Duration of a block, in ms.
pub(crate) const BLOCK: i64 = 7_200_000;
/// Interval between samples, in ms.
const STEP: i64 = 15_000;
/// Number of samples in a chunk.
const CHUNK: usize = 120;

/// Writes a block with `series` series into `bucket`, which covers [`BLOCK`] ms from `number * BLOCK` on.
pub(crate) fn write(bucket: &Path, number: i64, series: usize, labels: &[(&str, &str)]) -> BlockId {
    write_range(bucket, number..number + 1, series, labels)
}

/// Writes a single block with the data of several numbers.
pub(crate) fn write_range(bucket: &Path, numbers: Range<i64>, series: usize, labels: &[(&str, &str)]) -> BlockId {
    let range = TimeRange::new(numbers.start * BLOCK, numbers.end * BLOCK - 1);
    let id = BlockId::generate();
    let folder = bucket.join(id.to_string());
    let pods: Vec<String> = (0..series).map(|pod| format!("pod-{pod:05}")).collect();
    let mut symbols = BTreeSet::from(["__name__".to_owned(), "pod".to_owned(), "requests_total".to_owned()]);
    symbols.extend(pods.iter().cloned());
    let mut writer = LocalBlockWriter::create(&folder, symbols).unwrap();
    let times: Vec<i64> = (range.mint..=range.maxt).step_by(STEP as usize).collect();
    for (pod, name) in pods.iter().enumerate() {
        let chunks = times.chunks(CHUNK).map(|times| {
            let values: Vec<f64> = times.iter().map(|t| (t / 1_000 * (pod as i64 + 1)) as f64).collect();
            let data = ChunkData::Raw(Chunk::encode_xor(times, &values));
            AggrChunk { mint: times[0], maxt: times[times.len() - 1], data, source: None }
        });
        let series = Labels::from_pairs([("__name__", "requests_total"), ("pod", name)]);
        writer.add_series(&series, &chunks.collect::<Vec<_>>()).unwrap();
    }
    let summary = writer.finish().unwrap();
    let stats = Stats {
        num_samples: summary.samples,
        num_series: summary.series,
        num_chunks: summary.chunks,
        ..Stats::default()
    };
    let source = Source(Source::SIDECAR.to_owned());
    let files = describe(&folder, false).unwrap();
    let meta = BlockMeta::new(id, range, stats, &Labels::from_pairs(labels.iter().copied()), source, files);
    std::fs::write(folder.join("meta.json"), serde_json::to_vec(&meta).unwrap()).unwrap();
    id
}

/// Simulates the compaction of a single block: writes a new block with the same content.
pub(crate) fn compact(bucket: &Path, id: BlockId) -> BlockId {
    let from = bucket.join(id.to_string());
    let new = BlockId::generate();
    let to = bucket.join(new.to_string());
    std::fs::create_dir_all(to.join("chunks")).unwrap();
    for file in ["chunks/000001", "index"] {
        std::fs::copy(from.join(file), to.join(file)).unwrap();
    }
    let mut meta = BlockMeta::read(&from).unwrap();
    (meta.ulid, meta.compaction.level) = (new, 2);
    std::fs::write(to.join("meta.json"), serde_json::to_vec(&meta).unwrap()).unwrap();
    new
}
