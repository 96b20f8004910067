//! Writes blocks with Thanos' extension of `meta.json`.

use crate::Mesh;
use farview_block::{BlockId, BlockMeta, Source, Stats, describe};
use farview_localblock::LocalBlockWriter;
use farview_model::{Labels, Samples, Series, TimeRange};
use farview_series::AggrChunk;
use std::collections::BTreeSet;
use std::path::Path;

impl Mesh {
    /// Writes the samples of a replica in `range` as blocks with the external labels `labels`. Each block is a folder in `folder`, which
    /// can be a bucket or the data folder of a Prometheus. Blocks end at multiples of `duration`. All times are in ms.
    ///
    /// # Errors
    /// If a block cannot be written.
    pub fn write_blocks(
        &self,
        folder: &Path,
        labels: &[(&str, &str)],
        replica: usize,
        range: TimeRange,
        duration: i64,
    ) -> anyhow::Result<Vec<BlockMeta>> {
        windows(range, duration)
            .map(|window| write_series(folder, labels, window, self.series(replica, window)))
            .collect()
    }
}

/// Divides `range` at the multiples of `duration`.
pub fn windows(range: TimeRange, duration: i64) -> impl Iterator<Item = TimeRange> {
    let numbers = range.mint.div_euclid(duration)..=range.maxt.div_euclid(duration);
    numbers.map(move |number| TimeRange::new(number * duration, (number + 1) * duration - 1).intersect(range))
}

/// Writes series as a new block below `folder`. They can be in any order, and their samples must be within `range`, in ms. The ID of the
/// block has the time of its end, so that no consistency delay applies to old data.
///
/// # Errors
/// If the block cannot be written.
pub fn write_series(
    folder: &Path,
    labels: &[(&str, &str)],
    range: TimeRange,
    series: impl IntoIterator<Item = Series>,
) -> anyhow::Result<BlockMeta> {
    write_packed(folder, labels, range, series.into_iter().map(pack).collect::<Result<_, _>>()?)
}

/// Encodes the samples of a series as chunks.
///
/// # Errors
/// If a histogram is invalid.
pub fn pack(Series { labels, timestamps, values, histograms }: Series) -> anyhow::Result<(Labels, Vec<AggrChunk>)> {
    let (histogram_timestamps, histograms) = histograms.into_iter().unzip();
    let samples = Samples { timestamps, values, histogram_timestamps, histograms, ..Samples::default() };
    Ok((labels, AggrChunk::pack(&samples)?))
}

/// Does the same as [`write_series`] for series with chunks.
///
/// # Errors
/// If the block cannot be written.
pub fn write_packed(
    folder: &Path,
    labels: &[(&str, &str)],
    range: TimeRange,
    mut packed: Vec<(Labels, Vec<AggrChunk>)>,
) -> anyhow::Result<BlockMeta> {
    packed.sort_by(|a, b| a.0.cmp(&b.0));
    let mut texts = BTreeSet::new();
    texts.extend(packed.iter().flat_map(|(labels, _)| labels.iter()).flat_map(<[&str; 2]>::from));
    let id = BlockId::generate_at(range.maxt);
    let symbols = texts.into_iter().map(str::to_owned).collect();
    write(&folder.join(id.to_string()), id, labels, range, symbols, packed)
}

/// Writes the block `id` with the external labels `labels` into `folder`. `series` must be sorted by labels, and their chunks must be
/// within `range`, in ms. `symbols` has all label names and values.
///
/// # Errors
/// If the block cannot be written.
pub fn write(
    folder: &Path,
    id: BlockId,
    labels: &[(&str, &str)],
    range: TimeRange,
    symbols: BTreeSet<String>,
    series: impl IntoIterator<Item = (Labels, Vec<AggrChunk>)>,
) -> anyhow::Result<BlockMeta> {
    let mut writer = LocalBlockWriter::create(folder, symbols)?;
    for (labels, chunks) in series {
        writer.add_series(&labels, &chunks)?;
    }
    let summary = writer.finish()?;
    let stats = Stats {
        num_samples: summary.samples,
        num_series: summary.series,
        num_chunks: summary.chunks,
        ..Stats::default()
    };
    let source = Source(Source::BUCKET_UPLOAD.to_owned());
    let files = describe(folder, false)?;
    let meta = BlockMeta::new(id, range, stats, &Labels::from_pairs(labels.iter().copied()), source, files);
    std::fs::write(folder.join("meta.json"), meta.to_json())?;
    Ok(meta)
}
