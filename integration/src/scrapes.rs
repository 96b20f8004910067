//! Gives Prometheus the samples of made-up scrapes: as blocks, or through remote write into its memory.

use crate::{blocks, remote_write};
use farview_block::BlockId;
use farview_model::{Labels, Samples, Series, TimeRange};
use farview_series::AggrChunk;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The flag with which Prometheus accepts [`push`].
pub const RECEIVER: &str = "--web.enable-remote-write-receiver";
/// Length of the time ranges that are pushed one after the other, in ms. Prometheus refuses samples an hour before its newest one.
const SLICE: i64 = 30 * 60_000;
/// Number of series in a request.
const BATCH: usize = 1_000;

/// Series with their times, in ms and in ascending order, and values.
pub type Scrapes = BTreeMap<Labels, Vec<(i64, f64)>>;

fn within(scrapes: &Scrapes, range: TimeRange) -> impl Iterator<Item = (&Labels, &[(i64, f64)])> {
    let cut = scrapes.iter().map(move |(labels, all)| {
        (labels, &all[all.partition_point(|(t, _)| *t < range.mint)..all.partition_point(|(t, _)| *t <= range.maxt)])
    });
    cut.filter(|(_, samples)| !samples.is_empty())
}

/// Writes the samples in `range` as a block below `folder`, and returns its path.
///
/// # Errors
/// If the block cannot be written.
pub fn block(folder: &Path, scrapes: &Scrapes, range: TimeRange) -> anyhow::Result<PathBuf> {
    let mut series = Vec::new();
    for (labels, samples) in within(scrapes, range) {
        let (timestamps, values) = samples.iter().copied().unzip();
        series.push((labels.clone(), AggrChunk::pack(&Samples { timestamps, values, ..Samples::default() })?));
    }
    let symbols = scrapes.keys().flat_map(Labels::iter).flat_map(<[&str; 2]>::from).map(str::to_owned).collect();
    let id = BlockId::generate();
    let path = folder.join(id.to_string());
    blocks::write(&path, id, &[], range, symbols, series)?;
    Ok(path)
}

/// Sends the samples in `range` to the Prometheus at `url`.
///
/// # Errors
/// If Prometheus refuses them.
pub async fn push(url: &str, scrapes: &Scrapes, range: TimeRange) -> anyhow::Result<()> {
    for mint in (range.mint..=range.maxt).step_by(SLICE as usize) {
        let slice: Vec<_> = within(scrapes, range.intersect(TimeRange::new(mint, mint + SLICE - 1))).collect();
        for batch in slice.chunks(BATCH) {
            let series: Vec<Series> = batch.iter().map(to_series).collect();
            remote_write::send(&format!("{url}/api/v1/write"), &series).await?;
        }
    }
    Ok(())
}

fn to_series(&(labels, samples): &(&Labels, &[(i64, f64)])) -> Series {
    let (timestamps, values) = samples.iter().copied().unzip();
    Series { labels: labels.clone(), timestamps, values, histograms: Vec::new() }
}
