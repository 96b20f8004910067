//! Copies blocks between buckets, for backups, restores and replication. It copies no damaged block, and mends damaged copies.

use crate::download::PART;
use crate::listing::DAMAGE_MARK;
use crate::{BlockError, BlockKind, BlockMeta, FetchedBlock, Inventory};
use farview_objstore::Bucket;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture};

/// Number of blocks that are copied at the same time.
const BLOCKS_AT_ONCE: usize = 2;

/// Two buckets.
#[derive(Debug, Clone, Copy)]
pub struct Mirror<'a> {
    /// The bucket that has the blocks.
    pub from: &'a Bucket,
    /// The bucket that gets them.
    pub to: &'a Bucket,
}

/// The result for one block.
#[derive(Debug)]
pub struct Mirrored<'a> {
    /// Its kind.
    pub kind: BlockKind,
    /// The block in the first bucket.
    pub block: &'a FetchedBlock,
    /// Whether it was copied. If not, the other bucket had an intact copy.
    pub result: Result<bool, BlockError>,
}

impl<'a> Mirror<'a> {
    /// Copies those of `blocks` of which `target` has no intact copy. A block that cannot be copied does not stop the others.
    pub fn copy_missing(
        self,
        blocks: Vec<(BlockKind, &'a FetchedBlock)>,
        target: &'a Inventory,
    ) -> BoxStream<'a, Mirrored<'a>> {
        let mut copies = Vec::new();
        for (kind, block) in blocks {
            copies.push(async move {
                let result = self.copy_unless_intact(kind, block, target.block(block.meta.ulid)).await;
                Mirrored { kind, block, result }
            });
        }
        stream::iter(copies).buffered(BLOCKS_AT_ONCE).boxed()
    }

    async fn copy_unless_intact(
        self,
        kind: BlockKind,
        block: &'a FetchedBlock,
        copy: Option<&FetchedBlock>,
    ) -> Result<bool, BlockError> {
        if copy.is_some_and(FetchedBlock::is_intact) {
            return Ok(false);
        }
        self.copy(kind, block, None).await?;
        // The times in a listing may be too coarse to show that the files are newer than the mark.
        if copy.is_some_and(|copy| copy.objects.fault.is_some()) {
            kind.folder(self.to).delete(&format!("{}/{DAMAGE_MARK}", block.meta.ulid)).await?;
        }
        Ok(true)
    }

    /// Copies a block, or makes it the block `renamed`. `meta.json` is copied last, because it marks the block as complete.
    ///
    /// # Errors
    /// [`BlockError`] if the block is damaged, or an object cannot be read or written.
    pub fn copy(
        self,
        kind: BlockKind,
        block: &'a FetchedBlock,
        renamed: Option<BlockMeta>,
    ) -> BoxFuture<'a, Result<(), BlockError>> {
        async move {
            match block.damage() {
                Some(damage) => Err(BlockError::Content(format!("it is damaged: {damage}"))),
                None => copy_objects(&kind.folder(self.from), &kind.folder(self.to), block, renamed).await,
            }
        }
        .boxed()
    }

    /// Copies whatever a block has, so that a repair can be examined afterwards.
    ///
    /// # Errors
    /// [`BlockError`] if an object cannot be read or written.
    pub fn copy_as_it_is(self, kind: BlockKind, block: &'a FetchedBlock) -> BoxFuture<'a, Result<(), BlockError>> {
        async move { copy_objects(&kind.folder(self.from), &kind.folder(self.to), block, None).await }.boxed()
    }
}

async fn copy_objects(
    from: &Bucket,
    to: &Bucket,
    block: &FetchedBlock,
    renamed: Option<BlockMeta>,
) -> Result<(), BlockError> {
    let id = block.meta.ulid;
    let new_id = renamed.as_ref().map_or(id, |meta| meta.ulid);
    for (path, size) in &block.objects.files {
        let mut writer = to.writer(&format!("{new_id}/{path}"), PART)?;
        let mut at = 0;
        while at < *size {
            let end = (at + PART).min(*size);
            writer.write(from.get_range(&format!("{id}/{path}"), at..end).await?).await?;
            at = end;
        }
        writer.finish().await?;
    }
    // A deletion mark is not copied, because the other bucket may lack the block that replaces this one.
    let marks = block.objects.no_compact_mark.iter().chain(&block.objects.no_downsample_mark);
    for mark in marks.filter(|_| new_id == id) {
        to.put(&mark.key, from.get(&mark.key, PART).await?).await?;
    }
    let meta = match renamed {
        Some(meta) => meta.to_json().into(),
        None => from.get(&format!("{id}/meta.json"), PART).await?,
    };
    to.put(&format!("{new_id}/meta.json"), meta).await?;
    to.block_uploaded();
    Ok(())
}
