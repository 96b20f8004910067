//! Finds the uploaded blocks that the bucket no longer has.
//!
//! A restore brings back the blocks up to the last backup. The later ones are only on the disk of Prometheus, and would expire there. But they
//! must not be uploaded before the restore. The backup may have the same samples with other labels, or without deleted series.
//!
//! For example, the bucket is lost on Tuesday at noon. The sidecar reports its blocks as left out. At 15:00 the state of midnight is restored,
//! and the sidecar uploads its blocks of that morning again.
//!
//! The invariant: if the bucket lacks the newest uploads, these are repeated or reported. Older blocks may have expired, or been removed.

use super::choice::Holdings;
use super::{LeftOut, LeftOutReason, Local, Shipper};
use crate::{BlockError, BlockId, BlockMeta, Restored};
use farview_model::Labels;

/// The time at which a [`Shipper`] repeats the uploads that the bucket lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepeatUploads {
    /// At once and for all blocks, because the state file may be about other buckets.
    AtOnce,
    /// When a backup has been restored.
    AfterRestore,
}

impl Shipper {
    /// Lets it check that the bucket has its uploads: in the first pass, in each pass with a new block, and while some are missing.
    #[must_use]
    pub fn repeating_uploads(self, when: RepeatUploads) -> Self {
        Self { repeats_uploads: Some(when), ..self }
    }

    /// Forgets the uploads that are to be repeated, and returns whether there are any. `is_due` asks for a look at the blocks of the bucket.
    pub(super) async fn review_uploads(
        &mut self,
        local: &[Local],
        labels: &Labels,
        is_due: bool,
    ) -> Result<bool, BlockError> {
        let Some(when) = self.repeats_uploads.filter(|_| is_due || !self.vanished.is_empty()) else { return Ok(false) };
        let uploaded = Vec::from_iter(local.iter().filter(|block| self.uploaded.contains(&block.meta.ulid)).cloned());
        let Some(newest) = uploaded.last().map(|block| block.meta.ulid) else { return Ok(false) };
        let restored = match when {
            RepeatUploads::AtOnce => None,
            RepeatUploads::AfterRestore => Restored::read(&self.bucket).await.filter(|one| Some(*one) != self.restored),
        };
        let restored = restored.filter(|one| uploaded.iter().any(|block| block.meta.ulid.time() <= one.finished));
        let is_routine = restored.is_none() && when == RepeatUploads::AfterRestore;
        if is_routine && (!is_due || self.vanished.is_empty() && self.has_folder(newest).await?) {
            return Ok(false);
        }
        // A compactor may have put the blocks into others.
        self.is_reconciled = false;
        let holdings = Holdings::new(&self.look_up(&uploaded).await?, &self.config);
        let is_held = |meta: &BlockMeta| holdings.has(meta) || holdings.has_compacted(meta.range(), labels);
        let last_held = uploaded.iter().rposition(|block| is_held(&block.meta));
        let reported = std::mem::take(&mut self.vanished);
        let count = self.uploaded.len();
        for (at, Local { meta, .. }) in uploaded.iter().enumerate().filter(|(_, block)| !is_held(&block.meta)) {
            let is_restored = restored.is_some_and(|one| meta.ulid.time() <= one.finished);
            // Prometheus may have merged lost blocks with others, from which the bucket has since removed series.
            let undoes_deletion = holdings.lacks_deleted_series(meta.range(), labels);
            if when == RepeatUploads::AtOnce || is_restored && !undoes_deletion {
                self.forget_upload(meta);
            } else if is_restored || Some(at) > last_held || reported.contains_key(&meta.ulid) {
                let reason = if undoes_deletion { LeftOutReason::UndoesDeletion } else { LeftOutReason::Vanished };
                self.vanished.insert(meta.ulid, LeftOut { block: meta.ulid, range: meta.range(), reason });
            }
        }
        let new = self.vanished.values().filter(|one| !reported.contains_key(&one.block));
        new.for_each(|left_out| tracing::error!("{left_out}"));
        self.restored = restored.or(self.restored);
        Ok(self.uploaded.len() < count)
    }

    async fn has_folder(&self, id: BlockId) -> Result<bool, BlockError> {
        let listing = crate::listing::list_some(&self.bucket, &[id].into()).await?;
        Ok(listing.blocks.get(&id).is_some_and(|objects| objects.meta.is_some()))
    }

    fn forget_upload(&mut self, meta: &BlockMeta) {
        tracing::warn!(block = %meta.ulid, "the bucket lacks a block that was uploaded, uploading it again");
        let parents = meta.compaction.parents.iter().map(|parent| &parent.ulid);
        for id in meta.compaction.sources.iter().chain(parents).chain([&meta.ulid]) {
            self.uploaded.remove(id);
        }
    }
}
