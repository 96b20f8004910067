//! Copies the parts of an index that make its header, with constant memory.

use crate::error::ReadError;
use bytes::Bytes;
use farview_block::{BlockId, BlockObjects};
use farview_objstore::Bucket;
use farview_tsdb::index::{INDEX_HEAD_LEN, IndexHeader, IndexVersion, TOC_LEN, Toc};
use futures::{StreamExt, TryStreamExt, stream};
use std::io::Write;
use std::ops::Range;

/// Minimum and maximum size of the first reads at both ends of an index. They usually contain the symbols and the postings table. Reading
/// up to a megabyte too much takes no longer than waiting for another request.
const FIRST_READ: Range<u64> = 128 << 10..1 << 20;
/// Size and number of the further reads that run at the same time.
const PART: u64 = 2 << 20;
const PARTS_AT_ONCE: usize = 3;
/// Maximum memory for one header, in bytes.
pub(super) const MEMORY: u64 = 2 * FIRST_READ.end + PARTS_AT_ONCE as u64 * PART;

/// An index whose table of contents is known.
pub(super) struct Sections<'a> {
    bucket: &'a Bucket,
    object: String,
    /// The first reads.
    ends: [(Range<u64>, Bytes); 2],
    version: IndexVersion,
    symbols: Range<u64>,
    table: Range<u64>,
}

impl<'a> Sections<'a> {
    /// Reads both ends of the index of a block. A small index takes one read.
    pub(super) async fn find(bucket: &'a Bucket, id: BlockId, objects: &BlockObjects) -> Result<Self, ReadError> {
        let object = format!("{id}/index");
        let corrupt = |error| ReadError::format(object.clone(), error);
        let len = match objects.files.get("index") {
            Some(len) => *len,
            None => bucket.size(&object).await?,
        };
        let guess = (len / 3).clamp(FIRST_READ.start, FIRST_READ.end);
        let [start, end] = if len <= 2 * guess { [0..len, len..len] } else { [0..guess, len - guess..len] };
        let (first, last) =
            tokio::try_join!(bucket.get_range(&object, start.clone()), bucket.get_range(&object, end.clone()))?;
        let version = IndexVersion::decode(&first[..first.len().min(INDEX_HEAD_LEN)]).map_err(corrupt)?;
        let tail = if last.is_empty() { &first } else { &last };
        let toc = Toc::decode(&tail[tail.len().saturating_sub(TOC_LEN)..]).map_err(corrupt)?;
        // The offsets in a corrupt table of contents are arbitrary.
        let [symbols, table] =
            [toc.symbols_range(), toc.postings_table_range(len)].map(|range| range.start.min(len)..range.end.min(len));
        Ok(Self { bucket, object, ends: [(start, first), (end, last)], version, symbols, table })
    }

    /// Returns the approximate size of the header, in bytes.
    pub(super) fn size(&self) -> u64 {
        self.symbols.end - self.symbols.start + self.table.end - self.table.start
    }

    async fn read(&self, wanted: Range<u64>) -> Result<Bytes, ReadError> {
        match self.ends.iter().find(|(range, _)| range.start <= wanted.start && wanted.end <= range.end) {
            Some((range, bytes)) => {
                Ok(bytes.slice((wanted.start - range.start) as usize..(wanted.end - range.start) as usize))
            }
            None => Ok(self.bucket.get_range(&self.object, wanted).await?),
        }
    }

    /// Writes the header. The inner error is that of `out`.
    pub(super) async fn write(&self, out: &mut (dyn Write + Send)) -> Result<std::io::Result<()>, ReadError> {
        let mut parts = Vec::new();
        for section in [&self.symbols, &self.table] {
            parts.extend(section.clone().step_by(PART as usize).map(|start| start..section.end.min(start + PART)));
        }
        let mut reads = stream::iter(parts).map(|part| self.read(part)).buffered(PARTS_AT_ONCE);
        let mut written = out.write_all(&IndexHeader::head(self.version, self.table.start));
        while written.is_ok()
            && let Some(bytes) = reads.try_next().await?
        {
            written = out.write_all(&bytes);
        }
        Ok(written.and_then(|()| out.write_all(&IndexHeader::tail(self.symbols.end - self.symbols.start))))
    }
}
