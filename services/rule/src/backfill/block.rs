//! Collects results, and uploads them as a block.

use anyhow::Context;
use farview_block::{BlockId, BlockMeta, BlockObjects, Source, Stats, describe, upload};
use farview_head::point::{put_histogram, put_sample};
use farview_localblock::{BlockSummary, LocalBlockWriter};
use farview_model::time::rfc3339;
use farview_model::{Labels, TimeRange};
use farview_objstore::Bucket;
use farview_rules::Sample;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use xxhash_rust::xxh3::Xxh3;

/// Number of files of a block to upload at a time.
const CONCURRENT_UPLOADS: usize = 2;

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
    pub(super) async fn upload(self, bucket: &Bucket, scratch: &Path, external: &Labels) -> anyhow::Result<u64> {
        if self.series.is_empty() {
            return Ok(0);
        }
        let folder = std::fs::create_dir_all(scratch).and_then(|()| tempfile::tempdir_in(scratch));
        let folder = folder.with_context(|| format!("--data-dir={}", scratch.display()))?;
        let (summary, now, mut hash) = (self.write(folder.path())?, bucket.now(), Xxh3::new());
        let stats = Stats {
            num_samples: summary.samples,
            num_series: summary.series,
            num_chunks: summary.chunks,
            ..Stats::default()
        };
        let mut meta = BlockMeta::new(
            BlockId::generate_at(now),
            summary.range,
            stats,
            external,
            Source("ruler".to_owned()),
            Vec::new(),
        );
        if let Some(thanos) = &mut meta.thanos {
            thanos.set_files(describe(folder.path(), false)?);
            thanos.upload_time = Some(rfc3339(now));
        }
        hash.update(external.as_bytes());
        for (labels, points) in &self.series {
            hash.update(labels.as_bytes());
            hash.update(points);
        }
        meta.compaction.sources = vec![BlockId::from_parts(summary.range.mint, hash.digest128())];
        // The block may overlap those of the ruler. With this hint, the compactor merges them.
        meta.compaction.rest.insert("hints".to_owned(), serde_json::json!(["from-out-of-order"]));
        upload(bucket, folder.path(), &meta, CONCURRENT_UPLOADS, &BlockObjects::default()).await?;
        Ok(summary.samples)
    }
}
