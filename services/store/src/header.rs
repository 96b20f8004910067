//! Index headers: created from a few ranged reads of an index, stored on disk, and loaded when a query needs them, within a memory limit.

mod sections;
mod volume;

use crate::error::ReadError;
use crate::metrics::HeaderMetrics;
use farview_block::{BlockId, BlockObjects};
use farview_mapped::Mapped;
use farview_objstore::{Bucket, Purpose};
use farview_tsdb::index::IndexHeader;
use moka::future::Cache;
use parking_lot::Mutex;
use sections::Sections;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Interval for retrying to store headers after the disk has failed.
const DISK_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Memory for creating headers, in KiB.
const BUILD_MEMORY_KIB: u32 = 24 << 10;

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
            // A header that a query needs takes the place of others.
            Some(path) if volume::room(&path) <= 0 => Ok(()),
            Some(_) => self.make(id, objects, false).await.map(drop),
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
                let loaded = self.loaded.clone();
                let id = *id;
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
        Some(self.folder.as_ref()?.join(id.to_string()).join(volume::FILE))
    }

    async fn load(&self, id: BlockId, objects: &Arc<BlockObjects>) -> Result<Arc<Loaded>, ReadError> {
        if let Some(kept) = self.kept(id).await {
            return Ok(kept);
        }
        self.make(id, objects, true).await
    }

    /// Memory-maps the header on disk, if there is a valid one.
    async fn kept(&self, id: BlockId) -> Option<Arc<Loaded>> {
        let path = self.path(id)?;
        tokio::task::spawn_blocking(move || read(&path)).await.ok().flatten().map(Arc::new)
    }

    /// Creates a header from the bucket and stores it on disk. Without a disk, it is held in memory.
    async fn make(&self, id: BlockId, objects: &Arc<BlockObjects>, may_evict: bool) -> Result<Arc<Loaded>, ReadError> {
        let needed = objects.files.get("index").copied().unwrap_or_default().min(sections::MEMORY);
        // The semaphore is never closed.
        let _room = self.room.acquire_many((needed >> 10) as u32 + 1).await.ok();
        let sections = Sections::find(&self.bucket, id, objects).await?;
        if let Some(folder) = &self.folder {
            let lacking = (sections.size() as i64).saturating_sub(volume::room(folder));
            if may_evict && lacking > 0 {
                volume::evict(folder, lacking);
            }
            let own = folder.join(id.to_string());
            let written = match std::fs::create_dir_all(&own).and_then(|()| tempfile::NamedTempFile::new_in(&own)) {
                Ok(mut file) => sections
                    .write(&mut file)
                    .await?
                    .and_then(|()| Ok(file.into_temp_path().persist(own.join(volume::FILE))?)),
                Err(error) => Err(error),
            };
            self.record_disk_write(written);
            if let Some(kept) = self.kept(id).await {
                return Ok(kept);
            }
            let _ = std::fs::remove_file(own.join(volume::FILE));
        }
        let mut bytes = Vec::new();
        // Writing to memory cannot fail.
        let _ = sections.write(&mut bytes).await?;
        let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let header = IndexHeader::decode(bytes.into());
        let header =
            header.map_err(|error| ReadError::Corrupt { object: format!("{id}/index"), reason: error.to_string() })?;
        Ok(Arc::new(Loaded { header, bytes: len }))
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
}

/// Memory-maps and validates a header on disk. Returns `None` if there is no valid one.
fn read(path: &Path) -> Option<Loaded> {
    let file = Mapped::open(path).ok()?;
    // The time of the file decides which headers leave a full volume.
    let _ = std::fs::File::open(path).and_then(|file| file.set_modified(farview_host::now()));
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
