//! Index headers: created from a few ranged reads of an index, stored on disk, and loaded when a query needs them, within a memory limit.

use crate::error::ReadError;
use crate::metrics::HeaderMetrics;
use bytes::Bytes;
use farview_block::{BlockId, BlockObjects};
use farview_mapped::Mapped;
use farview_objstore::{Bucket, Purpose};
use farview_tsdb::index::{INDEX_HEAD_LEN, IndexHeader, IndexVersion, TOC_LEN, Toc};
use moka::future::Cache;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Minimum and maximum size of the first reads at both ends of an index. They usually contain the symbols and the postings table. Reading
/// up to a megabyte too much takes no longer than waiting for another request.
const FIRST_READ: Range<u64> = 128 << 10..1 << 20;
/// Interval for retrying to store headers after the disk has failed.
const DISK_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Memory for creating headers, in KiB. An index that needs more is processed alone.
const BUILD_MEMORY_KIB: u32 = 16 << 10;

/// The index headers of all blocks.
#[derive(Debug, Clone)]
pub(crate) struct Headers {
    bucket: Bucket,
    folder: Option<PathBuf>,
    loaded: Cache<BlockId, Arc<Loaded>>,
    /// Permits for [`BUILD_MEMORY_KIB`] KiB of memory.
    room: Arc<Semaphore>,
    /// Time of the last failure to store a header, if none has been stored since.
    last_disk_failure: Arc<Mutex<Option<Instant>>>,
    metrics: HeaderMetrics,
}

/// A loaded header. If it is stored on disk, it is memory-mapped, so that only the parts in use take memory.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) header: IndexHeader,
    /// Size in bytes.
    bytes: u32,
}

impl Headers {
    /// Stores headers in `folder`, if there is one. Keeps up to `memory` bytes of headers loaded, each until it has not been used for
    /// `idle`.
    pub(crate) fn new(
        bucket: &Bucket,
        folder: Option<PathBuf>,
        (memory, idle): (u64, Duration),
        metrics: HeaderMetrics,
    ) -> Self {
        let loaded = Cache::builder().weigher(|_, loaded: &Arc<Loaded>| loaded.bytes).max_capacity(memory);
        let loaded = if idle.is_zero() { loaded.build() } else { loaded.time_to_idle(idle).build() };
        let room = Arc::new(Semaphore::new(BUILD_MEMORY_KIB as usize));
        let bucket = bucket.purpose(Purpose::IndexHeader);
        Self { bucket, folder, loaded, room, last_disk_failure: Arc::default(), metrics }
    }

    /// Returns the header of a block. Concurrent requests for the same header share one load.
    pub(crate) async fn get(&self, id: BlockId, objects: &Arc<BlockObjects>) -> Result<Arc<Loaded>, ReadError> {
        let load = self.load(id, objects);
        let loaded = self.loaded.try_get_with(id, load).await.map_err(|error: Arc<ReadError>| error.as_ref().clone());
        self.metrics.header_bytes.set(self.loaded.weighted_size() as i64);
        loaded
    }

    /// Returns the header of a block if it is in memory or on disk.
    pub(crate) async fn local(&self, id: BlockId, objects: &Arc<BlockObjects>) -> Option<Arc<Loaded>> {
        match self.loaded.get(&id).await {
            None if self.path(id)?.exists() => self.get(id, objects).await.ok(),
            loaded => loaded,
        }
    }

    /// Ensures that the header is on disk, without keeping it in memory.
    pub(crate) async fn prepare(&self, id: BlockId, objects: &Arc<BlockObjects>) -> Result<(), ReadError> {
        match self.path(id) {
            Some(path) if path.exists() => Ok(()),
            // While the disk is full, do not create the headers again at every sync.
            Some(_) if self.last_disk_failure.lock().is_some_and(|since| since.elapsed() < DISK_RETRY_INTERVAL) => {
                Ok(())
            }
            Some(_) => self.make(id, objects).await.map(drop),
            None => Ok(()),
        }
    }

    /// Unloads headers that have been idle for too long. The cache would otherwise do it only at the next access.
    pub(crate) async fn clean_up(&self) {
        self.loaded.run_pending_tasks().await;
        self.metrics.header_bytes.set(self.loaded.weighted_size() as i64);
    }

    /// Removes the headers of all blocks except these.
    pub(crate) fn retain(&self, ids: &BTreeSet<BlockId>) {
        for (id, _) in &self.loaded {
            if !ids.contains(&*id) {
                let (loaded, id) = (self.loaded.clone(), *id);
                tokio::spawn(async move { loaded.invalidate(&id).await });
            }
        }
        if let Some(folder) = &self.folder {
            farview_block::remove_others(folder, |id| ids.contains(&id));
        }
    }

    /// Removes the header of a block from memory and disk, because it may be corrupt.
    pub(crate) async fn forget(&self, id: BlockId) {
        self.loaded.invalidate(&id).await;
        if let Some(path) = self.path(id) {
            let _ = std::fs::remove_file(path);
        }
    }

    fn path(&self, id: BlockId) -> Option<PathBuf> {
        Some(self.folder.as_ref()?.join(id.to_string()).join("index-header"))
    }

    async fn load(&self, id: BlockId, objects: &Arc<BlockObjects>) -> Result<Arc<Loaded>, ReadError> {
        if let Some(kept) = self.kept(id).await {
            return Ok(kept);
        }
        let made = self.make(id, objects).await?;
        Ok(self.kept(id).await.unwrap_or(made))
    }

    /// Memory-maps the header on disk, if there is a valid one.
    async fn kept(&self, id: BlockId) -> Option<Arc<Loaded>> {
        let path = self.path(id)?;
        tokio::task::spawn_blocking(move || read(&path)).await.ok().flatten().map(Arc::new)
    }

    /// Creates a header from the bucket and stores it on disk.
    async fn make(&self, id: BlockId, objects: &Arc<BlockObjects>) -> Result<Arc<Loaded>, ReadError> {
        // The data read and the header together are usually no larger than the index. The semaphore is never closed.
        let index = objects.files.get("index").copied().unwrap_or_default();
        let needed = u32::try_from(index >> 10).unwrap_or(BUILD_MEMORY_KIB).clamp(1, BUILD_MEMORY_KIB);
        let _room = self.room.acquire_many(needed).await.ok();
        let bytes: Bytes = self.build(id, objects).await?.into();
        let decode = |bytes: Bytes| {
            let object = format!("{id}/index");
            let len = bytes.len();
            let header =
                IndexHeader::decode(bytes).map_err(|error| ReadError::Corrupt { object, reason: error.to_string() })?;
            Ok::<_, ReadError>(Arc::new(Loaded { header, bytes: u32::try_from(len).unwrap_or(u32::MAX) }))
        };
        let loaded = decode(bytes.clone())?;
        if let Some(path) = self.path(id) {
            self.record_disk_write(farview_mapped::replace(&path, &bytes));
        }
        Ok(loaded)
    }

    /// Logs once when headers can no longer be stored, and once when it works again. In between, they are created on demand.
    fn record_disk_write(&self, kept: std::io::Result<()>) {
        let mut last_disk_failure = self.last_disk_failure.lock();
        match kept {
            Ok(()) if last_disk_failure.take().is_some() => {
                tracing::info!("index headers can be stored in --data-dir again")
            }
            Ok(()) => {}
            Err(error) => {
                self.metrics.disk_failures.inc();
                if last_disk_failure.replace(Instant::now()).is_none() {
                    tracing::warn!(%error, "cannot store index headers in --data-dir, creating them on demand instead");
                }
            }
        }
    }

    /// Creates a header from the index in the bucket. This usually takes two reads, or one for a small index.
    async fn build(&self, id: BlockId, objects: &BlockObjects) -> Result<Vec<u8>, ReadError> {
        let object = format!("{id}/index");
        let corrupt = |error| ReadError::format(object.clone(), error);
        let len = match objects.files.get("index") {
            Some(len) => *len,
            None => self.bucket.size(&object).await?,
        };
        let guess = (len / 3).clamp(FIRST_READ.start, FIRST_READ.end).max(len / 8);
        let (start, end) = if len <= 2 * guess { (0..len, len..len) } else { (0..guess, len - guess..len) };
        let reads = async {
            let first = self.bucket.get_range(&object, start.clone());
            let last = self.bucket.get_range(&object, end.clone());
            tokio::try_join!(first, last)
        };
        let (first, last) = reads.await?;
        let pieces = [(start, first), (end, last)];
        let version = IndexVersion::decode(&self.piece(&object, &pieces, 0..INDEX_HEAD_LEN as u64).await?);
        let version = version.map_err(corrupt)?;
        let toc = self.piece(&object, &pieces, len.saturating_sub(TOC_LEN as u64)..len).await?;
        let toc = Toc::decode(&toc).map_err(corrupt)?;
        let (symbols, table) = tokio::try_join!(
            self.piece(&object, &pieces, clip(toc.symbols_range(), len)),
            self.piece(&object, &pieces, clip(toc.postings_table_range(len), len)),
        )?;
        Ok(IndexHeader::encode(version, toc.postings_table, &symbols, &table))
    }

    /// Returns a range of the index, from the data already read if possible.
    async fn piece(
        &self,
        object: &str,
        pieces: &[(Range<u64>, Bytes)],
        wanted: Range<u64>,
    ) -> Result<Bytes, ReadError> {
        for (range, bytes) in pieces {
            if range.start <= wanted.start && wanted.end <= range.end {
                return Ok(bytes.slice((wanted.start - range.start) as usize..(wanted.end - range.start) as usize));
            }
        }
        Ok(self.bucket.get_range(object, wanted).await?)
    }
}

/// Limits a range to the size of the index. The offsets in a corrupt table of contents are arbitrary.
fn clip(range: Range<u64>, len: u64) -> Range<u64> {
    range.start.min(len)..range.end.min(len).max(range.start.min(len))
}

/// Memory-maps and validates a header on disk. Returns `None` if there is no valid one.
fn read(path: &Path) -> Option<Loaded> {
    let file = Mapped::open(path).ok()?;
    let bytes = file.bytes();
    let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    let header = IndexHeader::decode(bytes);
    // The validation has touched all pages; release them.
    file.release();
    match header {
        Ok(header) => Some(Loaded { header, bytes: len }),
        Err(error) => {
            tracing::warn!(%error, path = %path.display(), "ignoring an invalid index header on disk");
            None
        }
    }
}
