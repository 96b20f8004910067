//! Collects results, and uploads them as a block.

use anyhow::Context;
use farview_block::{Backfiller, BlockId};
use farview_head::point::{put_histogram, put_sample};
use farview_localblock::{BlockSummary, LocalBlockWriter};
use farview_model::{Labels, TimeRange};
use farview_rules::Sample;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use xxhash_rust::xxh3::Xxh3;

/// The content of a block.
#[derive(Default)]
pub(super) struct Draft {
    /// The encoded points of each series.
    series: BTreeMap<Labels, Vec<u8>>,
}

impl Draft {
    pub(super) fn add(&mut self, samples: Vec<Sample>) {
        for Sample { labels, t, value, histogram } in samples {
            let points = self.series.entry(labels).or_default();
            match histogram {
                Some(histogram) => put_histogram(points, t, 0, &histogram),
                None => put_sample(points, t, 0, value),
            }
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.series.values().map(Vec::len).sum()
    }

    fn write(&self, folder: &Path) -> anyhow::Result<BlockSummary> {
        let symbols: BTreeSet<&str> = self.series.keys().flat_map(Labels::iter).flat_map(<[&str; 2]>::from).collect();
        let mut writer = LocalBlockWriter::create(folder, symbols)?;
        for (labels, points) in &self.series {
            writer.add_series(labels, &farview_head::chunks(points, TimeRange::ALL)?)?;
        }
        Ok(writer.finish()?)
    }

    /// Builds the block in a subfolder of `scratch`, and uploads it. Returns the number of samples. An empty draft gives no block.
    pub(super) async fn upload(self, bucket: &Backfiller, scratch: &Path, external: &Labels) -> anyhow::Result<u64> {
        if self.series.is_empty() {
            return Ok(0);
        }
        let folder = std::fs::create_dir_all(scratch).and_then(|()| tempfile::tempdir_in(scratch));
        let folder = folder.with_context(|| format!("--data-dir={}", scratch.display()))?;
        let summary = self.write(folder.path())?;
        let mut hash = Xxh3::new();
        hash.update(bucket.epoch(summary.range).as_bytes());
        hash.update(external.as_bytes());
        for (labels, points) in &self.series {
            hash.update(labels.as_bytes());
            hash.update(points);
        }
        let source = BlockId::from_parts(summary.range.mint, hash.digest128());
        bucket.upload(folder.path(), summary, vec![source]).await?;
        Ok(summary.samples)
    }
}
