//! Rewrites blocks with samples that are out of order, duplicated, or outside of the block's time range.

use crate::content::{BlockContent, decode};
use crate::{BlockError, BlockId, BlockMeta, Source, Stats, describe};
use farview_localblock::{LocalBlock, LocalBlockWriter};
use farview_model::{FloatHistogram, Samples, TimeRange};
use farview_series::{AggrChunk, ChunkData};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// Writes a new block to the folder `into` with all samples of the old one that are within its time range, sorted and without duplicates.
/// `from` is the folder of the old block, and `old` its metadata in the bucket. Verifies the new block and returns its `meta.json`.
///
/// # Errors
/// [`BlockError`] if the block cannot be read or written, has downsampled data, or would be empty.
pub fn repair(from: &Path, into: &Path, old: &BlockMeta) -> Result<BlockMeta, BlockError> {
    if old.resolution() != 0 {
        return Err(BlockError::Content("only blocks with raw samples can be rewritten".to_owned()));
    }
    let block = LocalBlock::open(from)?;
    let mut all = block.series(&[], TimeRange::ALL, usize::MAX)?;
    all.sort_by(|a, b| a.labels.cmp(&b.labels));
    let symbols = all.iter().flat_map(|series| series.labels.iter()).flat_map(|(name, value)| [name, value]);
    let symbols: BTreeSet<&str> = symbols.collect();
    let mut writer = LocalBlockWriter::create(into, symbols)?;
    for series in &all {
        let chunks = in_order(block.chunks(series)?, old.range())?;
        if !chunks.is_empty() {
            writer.add_series(&series.labels, &chunks)?;
        }
    }
    let written = writer.finish()?;
    if written.samples == 0 {
        return Err(BlockError::Content("no sample is within the block's time range".to_owned()));
    }
    let mut new = old.clone();
    new.ulid = BlockId::generate();
    new.stats = Stats {
        num_samples: written.samples,
        num_series: written.series,
        num_chunks: written.chunks,
        ..Stats::default()
    };
    let path = into.join("meta.json");
    std::fs::write(&path, BlockMeta { thanos: None, ..new.clone() }.to_json()).map_err(BlockError::io(&path))?;
    BlockContent::read(into)?.compare(&new)?;
    let files = describe(into, false)?;
    let thanos = new.thanos.get_or_insert_default();
    thanos.source = Source(Source::BUCKET_REPAIR.to_owned());
    thanos.set_files(files);
    thanos.upload_time = Some(jiff::Timestamp::now().to_string());
    Ok(new)
}

enum Value {
    Float(f64),
    Histogram(Arc<FloatHistogram>),
}

/// Returns the chunks unchanged if they are in order and within `range`. Otherwise re-encodes their samples.
fn in_order(chunks: Vec<AggrChunk>, range: TimeRange) -> Result<Vec<AggrChunk>, BlockError> {
    let inside = chunks.iter().all(|chunk| range.mint <= chunk.mint && chunk.maxt <= range.maxt);
    if inside && chunks.is_sorted_by(|a, b| a.maxt < b.mint) {
        return Ok(chunks);
    }
    let mut all = BTreeMap::new();
    for chunk in &chunks {
        let mut samples = Samples::default();
        let decoded = match &chunk.data {
            ChunkData::Raw(raw) => raw.decode(range, &mut samples),
            ChunkData::Aggregated(_) => decode(chunk),
        };
        decoded.map_err(|error| BlockError::Content(error.to_string()))?;
        for (i, t) in samples.timestamps.iter().enumerate() {
            all.entry(*t).or_insert((Value::Float(samples.values[i]), samples.start_timestamp(i)));
        }
        for (i, t) in samples.histogram_timestamps.iter().enumerate() {
            let value = Value::Histogram(Arc::clone(&samples.histograms[i]));
            all.entry(*t).or_insert((value, samples.histogram_start_timestamp(i)));
        }
    }
    let mut samples = Samples::default();
    for (t, (value, start)) in all {
        match value {
            Value::Float(value) => samples.push_with_start(t, value, start),
            Value::Histogram(histogram) => samples.push_histogram_with_start(t, histogram, start),
        }
    }
    AggrChunk::pack(&samples).map_err(|error| BlockError::Content(error.to_string()))
}
