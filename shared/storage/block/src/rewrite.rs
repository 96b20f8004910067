//! Writes a downloaded block again with changed series, and repairs blocks in this way.

use crate::backfiller::stats_of;
use crate::content::{BlockContent, decode};
use crate::inventory::provenance::{Provenance, id_in_place_of, merged_by_thanos};
use crate::lineage::sources;
use crate::{BlockError, BlockMeta, Source, describe};
use farview_localblock::{LocalBlock, LocalBlockWriter, LocalSeries};
use farview_model::{FloatHistogram, Labels, Samples, TimeRange};
use farview_series::{AggrChunk, ChunkData};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// A block to write again.
#[derive(Debug, Clone, Copy)]
pub struct Rewrite<'a> {
    /// The folder with its files.
    pub from: &'a Path,
    /// The folder for the new block.
    pub into: &'a Path,
    /// Its metadata in the bucket.
    pub old: &'a BlockMeta,
}

impl Rewrite<'_> {
    /// Writes the new block. `relabel` returns the new labels of a series, or `None` to drop it. `change` gets the new labels, and the old labels
    /// and chunks of all series that have them, and returns the new chunks.
    ///
    /// Returns a `meta.json` with which the new block takes the place of the old one, or `None` if no series is left.
    ///
    /// # Errors
    /// If the block cannot be read or written, or a function fails.
    pub fn run<E: From<BlockError>>(
        self,
        component: &str,
        mut relabel: impl FnMut(&Labels) -> Result<Option<Labels>, E>,
        mut change: impl FnMut(&Labels, Vec<(&Labels, Vec<AggrChunk>)>) -> Result<Vec<AggrChunk>, E>,
    ) -> Result<Option<BlockMeta>, E> {
        let block = LocalBlock::open(self.from).map_err(BlockError::from)?;
        let mut all: Vec<(Labels, LocalSeries)> = Vec::new();
        for series in block.series(&[], TimeRange::ALL, usize::MAX).map_err(BlockError::from)? {
            all.extend(relabel(&series.labels)?.map(|labels| (labels, series)));
        }
        all.sort_by(|a, b| a.0.cmp(&b.0));
        let symbols: BTreeSet<&str> =
            all.iter().flat_map(|(labels, _)| labels.iter()).flat_map(<[&str; 2]>::from).collect();
        let mut writer = LocalBlockWriter::create(self.into, symbols).map_err(BlockError::from)?;
        for same in all.chunk_by(|a, b| a.0 == b.0) {
            let old = same.iter().map(|(_, series)| Ok((&series.labels, block.chunks(series)?)));
            let chunks = change(&same[0].0, old.collect::<Result<_, BlockError>>()?)?;
            if !chunks.is_empty() {
                writer.add_series(&same[0].0, &chunks).map_err(BlockError::from)?;
            }
        }
        let written = writer.finish().map_err(BlockError::from)?;
        if written.series == 0 {
            return Ok(None);
        }
        let mut new = BlockMeta { ulid: id_in_place_of(self.old.ulid), stats: stats_of(&written), ..self.old.clone() };
        new.compaction.sources = sources(self.old).to_vec().into();
        // The new block no longer shows that it is a result of Thanos' compactor.
        let merged = merged_by_thanos(self.old);
        if !merged.is_empty() {
            Provenance { merged_by_thanos: Some((merged.mint, merged.maxt)), ..Provenance::of(self.old) }
                .store(&mut new);
        }
        let thanos = new.thanos.get_or_insert_default();
        thanos.source = Source(component.to_owned());
        thanos.set_files(describe(self.into, false)?);
        thanos.upload_time = Some(jiff::Timestamp::now().to_string());
        Ok(Some(new))
    }

    /// Writes all samples that are within the time range of the block, sorted and without duplicates. Verifies the new block and returns its
    /// `meta.json`.
    ///
    /// # Errors
    /// [`BlockError`] if the block cannot be read or written, has downsampled data, or would be empty.
    pub fn repair(self) -> Result<BlockMeta, BlockError> {
        if self.old.resolution() != 0 {
            return Err(BlockError::Content("only blocks with raw samples can be rewritten".to_owned()));
        }
        let new = self.run(
            Source::BUCKET_REPAIR,
            |labels| Ok(Some(labels.clone())),
            |_, same| in_order(same.into_iter().flat_map(|(_, chunks)| chunks).collect(), self.old.range()),
        )?;
        let new = new.ok_or_else(|| BlockError::Content("no sample is within the block's time range".to_owned()))?;
        let path = self.into.join("meta.json");
        std::fs::write(&path, BlockMeta { thanos: None, ..new.clone() }.to_json()).map_err(BlockError::io(&path))?;
        BlockContent::read(self.into)?.compare(&new)?;
        Ok(new)
    }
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
