//! Reads the checksums of a block in a bucket, with constant memory and without a disk.
//!
//! A listing shows missing and truncated files, but not a flipped bit. A block is therefore read before the other copies of its samples are
//! deleted. A block with a wrong checksum gets the mark [`DAMAGE_MARK`], by which all later listings know that it is damaged.

use crate::inventory::Garbage;
use crate::listing::DAMAGE_MARK;
use crate::{BlockError, BlockId, FetchedBlock, Inventory};
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use farview_objstore::Bucket;
use farview_tsdb::index::{INDEX_HEAD_LEN, IndexVersion, TOC_LEN, Toc};
use farview_tsdb::segment::{SEGMENT_HEAD_LEN, check_head};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Size of one read, in bytes.
const PART: u64 = 8 << 20;

/// An object that is read from front to back.
struct Reader<'a> {
    folder: &'a Bucket,
    key: String,
    size: u64,
    at: u64,
    /// The bytes that were read last, which begin at `start`.
    buffer: Bytes,
    start: u64,
}

impl Reader<'_> {
    fn fault(&self, text: impl std::fmt::Display) -> BlockError {
        BlockError::Content(format!("{} near byte {}: {text}", self.key, self.at))
    }

    /// Returns the next `count` bytes.
    async fn take(&mut self, count: usize) -> Result<&[u8], BlockError> {
        let end = self.at.saturating_add(count as u64);
        if end > self.size {
            return Err(self.fault("an entry ends after the file"));
        }
        if self.at < self.start || end > self.start + self.buffer.len() as u64 {
            self.start = if self.size <= PART { 0 } else { self.at };
            self.buffer =
                self.folder.get_range(&self.key, self.start..self.size.min(self.start + PART)).boxed().await?;
        }
        let offset = (self.at - self.start) as usize;
        self.at = end;
        Ok(&self.buffer[offset..offset + count])
    }

    async fn fixed(&mut self) -> Result<u64, BlockError> {
        Ok(self.take(4).await?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    async fn varint(&mut self) -> Result<u64, BlockError> {
        let mut bytes = [0x80; 5];
        for at in 0..bytes.len() {
            bytes[at] = self.take(1).await?[0];
            if let Some((number, _)) = farview_model::varint::decode(bytes) {
                return Ok(number);
            }
        }
        Err(self.fault("a length is invalid"))
    }

    /// Compares the next `len` bytes with the checksum after them.
    async fn entry(&mut self, mut len: u64) -> Result<(), BlockError> {
        let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
        while len > 0 {
            let count = len.min(PART / 64);
            digest.update(self.take(count as usize).await?);
            len -= count;
        }
        if self.fixed().await? == digest.finalize() { Ok(()) } else { Err(self.fault("the checksum is wrong")) }
    }

    /// Checks an entry of an index that has a length of four bytes.
    async fn framed(&mut self, at: u64) -> Result<(), BlockError> {
        self.at = at;
        match self.fixed().await? {
            0 => Err(self.fault("an entry is empty")),
            len => self.entry(len).await,
        }
    }

    async fn series(&mut self, range: Range<u64>, version: IndexVersion) -> Result<(), BlockError> {
        let alignment = if version == IndexVersion::V1 { 1 } else { 16 };
        self.at = range.start;
        // The section may end with padding.
        while self.at.next_multiple_of(alignment) + 4 < range.end {
            self.at = self.at.next_multiple_of(alignment);
            match self.varint().await? {
                0 => return Err(self.fault("a series is empty")),
                len => self.entry(len).await?,
            }
        }
        Ok(())
    }

    async fn index(&mut self) -> Result<(), BlockError> {
        self.at = self.size.saturating_sub(TOC_LEN as u64);
        let toc = Toc::decode(self.take(TOC_LEN).await?).map_err(|error| self.fault(error))?;
        self.at = 0;
        let version = IndexVersion::decode(self.take(INDEX_HEAD_LEN).await?).map_err(|error| self.fault(error))?;
        self.framed(toc.symbols).await?;
        if toc.series < toc.postings && toc.series != toc.label_indices {
            self.series(toc.series_range(), version).await?;
        }
        // Prometheus aligns the posting lists to four bytes. Readers also accept others, so the first list is tried both ways.
        match self.framed(toc.postings.next_multiple_of(4)).await {
            Err(BlockError::Content(_)) => self.framed(toc.postings).await?,
            result => result?,
        }
        while self.at + 4 < toc.postings_end() {
            self.framed(self.at).await?;
        }
        self.framed(toc.postings_table).await
    }

    async fn segment(&mut self) -> Result<(), BlockError> {
        check_head(self.take(SEGMENT_HEAD_LEN).await?).map_err(|error| self.fault(error))?;
        while self.at < self.size {
            // The length does not include the encoding.
            let len = self.varint().await? + 1;
            self.entry(len).await?;
        }
        Ok(())
    }
}

/// Returns the first wrong checksum of a block in `folder`, if it has one.
///
/// # Errors
/// [`BlockError`] if a request fails, which says nothing about the block.
pub fn find_fault<'a>(
    folder: &'a Bucket,
    block: &'a FetchedBlock,
) -> BoxFuture<'a, Result<Option<String>, BlockError>> {
    Box::pin(async move {
        let is_segment = |path: &str| path.strip_prefix("chunks/").is_some_and(|name| name.parse::<u32>().is_ok());
        for (path, size) in &block.objects.files {
            if path != "index" && !is_segment(path) {
                continue;
            }
            // A response can also be damaged on its way.
            for is_repeated in [false, true] {
                let key = format!("{}/{path}", block.meta.ulid);
                let mut reader = Reader { folder, key, size: *size, at: 0, buffer: Bytes::new(), start: 0 };
                match if path == "index" { reader.index().await } else { reader.segment().await } {
                    Ok(()) => break,
                    Err(BlockError::Content(fault)) if is_repeated => return Ok(Some(fault)),
                    Err(BlockError::Content(_)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(None)
    })
}

/// Records a wrong checksum in the bucket. The mark counts until a file of the block is written again.
///
/// # Errors
/// [`BlockError`] if the mark cannot be written.
pub async fn mark_damaged(folder: &Bucket, id: BlockId, fault: &str) -> Result<(), BlockError> {
    let json = serde_json::json!({"id": id, "version": 1, "details": fault});
    Ok(folder.put(&format!("{id}/{DAMAGE_MARK}"), json.to_string().into()).await?)
}

/// Reads the blocks that keep the samples of `garbage`, and marks the damaged ones. Returns the reason for each block that a cleanup must not
/// rely on. `intact` has those that an earlier call for this garbage has read, and is updated.
pub fn check_successors<'a>(
    bucket: &'a Bucket,
    inventory: &'a Inventory,
    garbage: &'a [Garbage],
    intact: &'a mut BTreeSet<BlockId>,
) -> BoxFuture<'a, BTreeMap<BlockId, String>> {
    Box::pin(async move {
        let successors = inventory.successors(garbage);
        intact.retain(|id| successors.contains(id));
        let mut faults = BTreeMap::new();
        for id in &successors - intact {
            let Some((entry, block)) = inventory.get(id).zip(inventory.block(id)) else { continue };
            let folder = entry.kind.folder(bucket);
            match find_fault(&folder, block).await {
                Ok(None) => _ = intact.insert(id),
                Ok(Some(fault)) => {
                    if let Err(error) = mark_damaged(&folder, id, &fault).await {
                        tracing::warn!(%error, block = %id, "cannot mark the block as damaged");
                    }
                    faults.insert(id, fault);
                }
                Err(error) => _ = faults.insert(id, format!("cannot read the checksums: {error}")),
            }
        }
        faults
    })
}
