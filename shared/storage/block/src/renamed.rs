//! Detects blocks that were uploaded under other external labels than Prometheus has, because the external labels have changed.
//!
//! As long as Prometheus has such a block too, it returns the same samples under the new labels, and a sum over both counts them twice.

use crate::{BlockError, BlockId, BlockMeta};
use farview_localblock::MAX_META_BYTES;
use farview_model::{ErrorKind, Labels, TimeRange};
use farview_objstore::Bucket;
use futures::{StreamExt, stream};
use std::collections::BTreeMap;

/// Number of `meta.json` files to read at a time.
const READS_AT_ONCE: usize = 8;

/// Blocks that are in the bucket under other external labels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Renamed {
    /// Their external labels in the bucket.
    pub labels: Labels,
    /// Time range from the start of the first block to the end of the last, in ms.
    pub range: TimeRange,
}

/// Caches the external labels of blocks in the bucket.
#[derive(Debug, Default)]
pub(crate) struct KnownLabels(BTreeMap<BlockId, Option<Labels>>);

impl KnownLabels {
    /// Returns those of the uploaded `blocks` whose external labels in the bucket are not `labels`. Each block is read only once.
    pub(crate) async fn others(
        &mut self,
        bucket: &Bucket,
        blocks: &[BlockMeta],
        labels: &Labels,
    ) -> Result<Vec<Renamed>, BlockError> {
        self.0.retain(|id, _| blocks.iter().any(|block| block.ulid == *id));
        let unknown = blocks.iter().map(|block| block.ulid).filter(|id| !self.0.contains_key(id)).collect::<Vec<_>>();
        let reads = unknown.into_iter().map(|id| async move {
            let place = format!("{id}/meta.json");
            let read = bucket.get(&place, MAX_META_BYTES).await.map_err(BlockError::from);
            (id, read.and_then(|bytes| Ok(BlockMeta::parse(&bytes, &place)?)))
        });
        let mut reads = stream::iter(reads).buffer_unordered(READS_AT_ONCE);
        while let Some((id, read)) = reads.next().await {
            let labels = match read {
                Ok(meta) => Some(meta.external_labels().labels().clone()),
                // The block has been compacted and deleted, or its metadata is not valid.
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Corrupt) => None,
                Err(error) => return Err(error),
            };
            self.0.insert(id, labels);
        }
        let mut renamed: Vec<Renamed> = Vec::new();
        for block in blocks {
            let Some(Some(other)) = self.0.get(&block.ulid).filter(|other| other.as_ref() != Some(labels)) else {
                continue;
            };
            let range = block.range();
            match renamed.iter_mut().find(|known| known.labels == *other) {
                Some(known) => known.range = known.range.union(range),
                None => renamed.push(Renamed { labels: other.clone(), range }),
            }
        }
        Ok(renamed)
    }
}
