//! Decides by its sources whether a local block is uploaded.

use super::ShipperConfig;
use super::left_out::Reason;
use crate::lineage::former_sources;
use crate::{BlockId, BlockMeta, Fetched, Provenance, Source};
use farview_model::time::BLOCK_DURATION;
use farview_model::{Labels, TimeRange};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The decision about a local block.
pub(super) enum Choice {
    /// The bucket has all its samples.
    Present,
    /// It is uploaded with these external labels.
    Upload(Labels),
    LeaveOut(Reason),
}

/// The blocks in the bucket that may have samples of the local blocks.
pub(super) struct Holdings {
    blocks: Vec<Arc<BlockMeta>>,
    /// The blocks whose samples are in the bucket.
    known: BTreeSet<BlockId>,
}

impl Holdings {
    pub(super) fn new(found: &Fetched, config: &ShipperConfig) -> Self {
        // A block with invalid metadata exists as well and must not be overwritten.
        let known = found.blocks.keys().chain(found.corrupt.keys()).copied().collect();
        let mut this = Self { blocks: Vec::new(), known };
        // A user may restore raw data that have expired. A sidecar must not.
        let restores = config.source.0 == Source::BUCKET_UPLOAD;
        for block in found.blocks.values().filter(|block| block.deletion.is_none()) {
            if block.meta.resolution() == 0 || !restores {
                this.add(Arc::clone(&block.meta));
            }
        }
        this
    }

    pub(super) fn add(&mut self, meta: Arc<BlockMeta>) {
        self.known.insert(meta.ulid);
        self.known.extend(&*meta.compaction.sources);
        self.known.extend(former_sources(&meta));
        self.blocks.push(meta);
    }

    /// Returns whether the bucket has all samples of a block.
    pub(super) fn has(&self, meta: &BlockMeta) -> bool {
        is_covered(meta, &self.known)
    }

    /// Returns whether a compactor has made a block of the server with `labels` for these times. Its sources do not show the blocks that were
    /// rewritten before, and these must not come back.
    pub(super) fn has_compacted(&self, range: TimeRange, labels: &Labels) -> bool {
        let mut compacted =
            self.blocks.iter().filter(|other| other.thanos.as_ref().is_some_and(|own| own.source.rewrites()));
        compacted.any(|other| is_of(other, labels) && other.range().intersect(range) == range)
    }

    /// Returns whether series were deleted from a block of the server with `labels` that has some of these times.
    pub(super) fn lacks_deleted_series(&self, range: TimeRange, labels: &Labels) -> bool {
        let mut own = self.blocks.iter().filter(|other| is_of(other, labels) && other.range().overlaps(range));
        own.any(|other| !Provenance::of(other).deletions.is_empty() || former_sources(other).next().is_some())
    }

    /// Returns the deletions that have removed series from the blocks with sources of a local block. A tool that rewrites blocks has no ID.
    pub(super) fn deletions_from(&self, meta: &BlockMeta) -> BTreeSet<Option<BlockId>> {
        let is_source = |id: &BlockId| meta.compaction.sources.contains(id);
        let mut found = BTreeSet::new();
        for other in self.blocks.iter().filter(|other| other.range().overlaps(meta.range())) {
            if former_sources(other).any(|id| is_source(&id)) {
                found.insert(None);
            } else if other.compaction.sources.iter().any(is_source) {
                found.extend(Provenance::of(other).deletions.into_iter().map(Some));
            }
        }
        found
    }

    /// Decides about a block of a server with the external labels `labels`.
    pub(super) fn choose(&self, meta: &BlockMeta, labels: &Labels, upload_compacted: bool) -> Choice {
        if self.has(meta) {
            return Choice::Present;
        }
        let sources: BTreeSet<&BlockId> = meta.compaction.sources.iter().collect();
        let overlaps = |other: &&Arc<BlockMeta>| other.range().overlaps(meta.range());
        let is_related = |other: &&Arc<BlockMeta>| other.compaction.sources.iter().any(|id| sources.contains(id));
        if let Some(related) = self.blocks.iter().filter(overlaps).filter(is_related).max_by_key(|other| other.max_time)
        {
            // Readers and compactors drop repeated samples only within a stream, so the block stays in the stream of its sources.
            let before = related.external_labels();
            return Choice::Upload(if is_of(related, labels) { labels } else { before.labels() }.clone());
        }
        if !joins_ranges(meta) {
            return Choice::Upload(labels.clone());
        }
        if !upload_compacted && !self.blocks.iter().any(|other| other.min_time < meta.max_time && is_of(other, labels))
        {
            return Choice::LeaveOut(Reason::History);
        }
        match self.blocks.iter().filter(overlaps).find(|other| other.external_labels().labels() == labels) {
            Some(other) => Choice::LeaveOut(Reason::Overlap(other.ulid)),
            None => Choice::Upload(labels.clone()),
        }
    }
}

/// Returns whether a block in the bucket belongs to the server with `labels`. A compactor may have removed the replica labels.
fn is_of(meta: &BlockMeta, labels: &Labels) -> bool {
    meta.thanos.as_ref().is_some_and(|thanos| {
        thanos.labels.iter().all(|(name, value)| labels.get(name) == Some(value.as_str()))
            && (thanos.source.rewrites() || thanos.labels.len() == labels.iter().count())
    })
}

/// Returns whether the blocks in `known` have all samples of a block. After a deletion of series, Prometheus writes a block with a new
/// source, which only its parent connects with the original.
pub(super) fn is_covered(meta: &BlockMeta, known: &BTreeSet<BlockId>) -> bool {
    let sources = &meta.compaction.sources;
    let parents = &meta.compaction.parents;
    known.contains(&meta.ulid)
        || !sources.is_empty() && sources.iter().all(|source| known.contains(source))
        || !parents.is_empty() && parents.iter().all(|parent| known.contains(&parent.ulid))
}

/// Returns whether Prometheus made the block from consecutive blocks. It merges overlapping blocks even if this compaction is off.
pub(super) fn joins_ranges(meta: &BlockMeta) -> bool {
    let mut parents: Vec<_> = meta.compaction.parents.iter().map(|parent| (parent.min_time, parent.max_time)).collect();
    parents.sort_unstable();
    let merges_overlap = parents.windows(2).any(|pair| pair[1].0 < pair[0].1)
        || meta.compaction.sources.len() > 1 && meta.duration() <= BLOCK_DURATION;
    meta.compaction.level > 1 && !merges_overlap
}
