//! The blocks that imports and backfills add to a bucket, and their relation to deletions of series.

use crate::deletions::{self, FINISHED, OPEN, Request};
use crate::{BlockError, BlockId, BlockMeta, BlockObjects, Provenance, Source, Stats, describe, upload};
use farview_localblock::BlockSummary;
use farview_model::time::rfc3339;
use farview_model::{Labels, TimeRange};
use farview_objstore::Bucket;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::path::Path;
use std::time::Duration;

/// Time after a request in which all stores and query services learn of it, in ms.
const HIDDEN_AFTER: i64 = 60_000;
/// Number of files of a block to upload at a time.
const FILES_AT_ONCE: usize = 2;

/// Adds past samples to a bucket. The deletions that were requested before it was created do not apply to them.
#[derive(Debug)]
pub struct Backfiller {
    bucket: Bucket,
    external: Labels,
    component: Source,
    /// The open and the finished deletions.
    deletions: Vec<Request>,
}

/// Returns the statistics of a written block for its `meta.json`.
pub fn stats_of(summary: &BlockSummary) -> Stats {
    Stats { num_samples: summary.samples, num_series: summary.series, num_chunks: summary.chunks, ..Stats::default() }
}

/// Adds the hint with which the compactor merges a block with others of the same labels and time.
pub fn allow_overlap(meta: &mut BlockMeta) {
    meta.compaction.rest.insert("hints".to_owned(), serde_json::json!(["from-out-of-order"]));
}

impl Backfiller {
    /// Reads the deletions of the bucket. `external` and `component` are for the `meta.json` of the blocks.
    ///
    /// # Errors
    /// [`BlockError`] if the bucket cannot be read.
    pub fn start(bucket: Bucket, external: Labels, component: &str) -> BoxFuture<'_, Result<Self, BlockError>> {
        Box::pin(async move {
            let mut deletions = deletions::read(&bucket, OPEN, &[]).await?.requests;
            deletions.extend(deletions::read(&bucket, FINISHED, &[]).await?.requests);
            deletions.retain(|request| !request.is_cancelled);
            deletions.sort_by_key(|request| request.id);
            deletions.dedup_by_key(|request| request.id);
            Ok(Self { bucket, external, component: Source(component.to_owned()), deletions })
        })
    }

    fn deletions(&self, range: TimeRange) -> impl Iterator<Item = &Request> {
        self.deletions.iter().filter(move |request| request.deletion.range.overlaps(range))
    }

    /// Returns the time until queries hide the samples of all deletions in `range`.
    pub fn time_until_hidden(&self, range: TimeRange) -> Duration {
        let open = self.deletions(range).filter(|request| request.finished.is_none());
        let left = open.map(|request| request.id.time() + HIDDEN_AFTER - self.bucket.now()).max();
        Duration::from_millis(left.unwrap_or(0).clamp(0, HIDDEN_AFTER).unsigned_abs())
    }

    /// Returns a text that changes with each deletion in `range`, and is empty without any. It belongs into the hash from which a source is
    /// made. Otherwise, samples that are written again after a deletion would be taken for a duplicate of the block that has lost them.
    pub fn epoch(&self, range: TimeRange) -> String {
        self.deletions(range).map(|request| format!(" {}", request.id)).collect()
    }

    /// Uploads the block in `folder`. Without `sources`, it is its own source. Returns its ID.
    ///
    /// # Errors
    /// [`BlockError`] if a file cannot be read or written.
    pub fn upload<'a>(
        &'a self,
        folder: &'a Path,
        summary: BlockSummary,
        sources: Vec<BlockId>,
    ) -> BoxFuture<'a, Result<BlockId, BlockError>> {
        async move {
            let now = self.bucket.now();
            let id =
                sources.first().map_or_else(|| BlockId::generate_at(now), |source| BlockId::generate_for(*source, now));
            let component = self.component.clone();
            let mut meta = BlockMeta::new(id, summary.range, stats_of(&summary), &self.external, component, Vec::new());
            let thanos = meta.thanos.get_or_insert_default();
            thanos.set_files(describe(folder, false)?);
            thanos.upload_time = Some(rfc3339(now));
            if !sources.is_empty() {
                meta.compaction.sources = sources.into();
            }
            allow_overlap(&mut meta);
            let open = self.deletions(summary.range).filter(|request| request.finished.is_none());
            let provenance = Provenance { exempt: open.map(|request| request.id).collect(), ..Provenance::default() };
            if !provenance.exempt.is_empty() {
                provenance.store(&mut meta);
            }
            upload(&self.bucket, folder, &meta, FILES_AT_ONCE, &BlockObjects::default()).await?;
            Ok(id)
        }
        .boxed()
    }
}
